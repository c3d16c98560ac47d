/**
 * Calls and transactions as OpenTelemetry spans, through its API package: the entry point `dqlite/opentelemetry`. Knows the
 * semantic conventions for databases. Listens to the channels and to nothing else, so that nothing has to be patched, and a
 * process without it pays nothing.
 *
 * @module dqlite/opentelemetry
 */
import { context, type Span, SpanKind, SpanStatusCode, trace, type Tracer } from '@opentelemetry/api'
import { AsyncLocalStorage } from 'node:async_hooks'
import { queryChannel, transactionChannel, type QueryTrace, type TransactionTrace } from '../channels.js'
import { DqliteError } from '../errors.js'
import { refuseUnknown } from '../options.js'
import { errorWithoutValues, withoutValues } from '../redact.js'

export interface InstrumentOptions {
  /** Default: that of the global tracer provider, named `dqlite`. */
  readonly tracer?: Tracer
}

type Attributes = Parameters<Span['setAttributes']>[0]

/** The running transaction, and the span that was active when it began. */
interface Enclosing {
  readonly told: TransactionTrace
  readonly outer: Span | undefined
}

const ignore = (): void => undefined

/** Begins to make spans of every client in this process. What it gives ends it. */
export function instrument(options: InstrumentOptions = {}): () => void {
  refuseUnknown('instrument', options, { tracer: true })
  const { tracer = trace.getTracer('dqlite') } = options
  if (typeof (tracer as Partial<Tracer> | null)?.startSpan !== 'function')
    throw new DqliteError('BAD_OPTION', 'option tracer must be a Tracer, as getTracer() of a provider gives one')
  /** Those that have not ended. */
  const spans = new Map<QueryTrace | TransactionTrace, Span>()
  const enclosing = new AsyncLocalStorage<Enclosing | undefined>()

  /** Below the transaction, unless the application has begun a span of its own in it. */
  const parent = (): ReturnType<typeof context.active> => {
    const active = context.active()
    const transaction = enclosing.getStore()
    if (transaction === undefined || trace.getSpan(active) !== transaction.outer) return active
    const span = spans.get(transaction.told) // a timer that it has set may outlive it
    return span === undefined ? active : trace.setSpan(active, span)
  }

  const begin = (told: QueryTrace | TransactionTrace, operation: string, kind: SpanKind, more: Attributes): Span => {
    const { database } = told
    const attributes = { 'db.system.name': 'sqlite', 'db.operation.name': operation, 'db.namespace': database, ...more }
    const span = tracer.startSpan(
      database === undefined ? operation : `${operation} ${database}`,
      { kind, attributes },
      parent(),
    )
    spans.set(told, span)
    return span
  }

  const end = (told: QueryTrace | TransactionTrace): void => {
    spans.get(told)?.end()
    spans.delete(told)
  }

  const onError = (message: unknown): void => {
    const told = message as QueryTrace | TransactionTrace
    const { error } = told
    const span = spans.get(told)
    // A transaction may throw anything, and what is thrown here ends the process.
    const text: unknown = error instanceof Error ? error.message : error
    const shown = typeof text === 'string' ? errorWithoutValues(text, 'sql' in told ? withoutValues(told.sql) : '') : ''
    span?.setStatus({ code: SpanStatusCode.ERROR, message: shown })
    if (!(error instanceof DqliteError))
      return void span?.setAttribute('error.type', error instanceof Error ? error.name : '_OTHER')
    span?.setAttribute('error.type', error.code)
    if (error.wire !== undefined) span?.setAttribute('db.response.status_code', String(error.wire))
  }

  const query = {
    start: (message: unknown): void => {
      const told = message as QueryTrace
      const { sql, batchSize } = told
      const operation =
        batchSize === undefined ? (/[a-z]+/i.exec(withoutValues(sql))?.[0] ?? 'QUERY').toUpperCase() : 'BATCH'
      begin(told, operation, SpanKind.CLIENT, {
        'db.query.text': withoutValues(sql),
        ...(batchSize !== undefined && { 'db.operation.batch.size': batchSize }),
      })
    },
    end: ignore,
    asyncStart: ignore,
    error: onError,
    asyncEnd: (message: unknown): void => {
      const told = message as QueryTrace
      const span = spans.get(told)
      if (span === undefined) return // began before us
      const [, host, port] = /^(.*):(\d+)$/.exec(told.address ?? '') ?? []
      if (told.address !== undefined) span.setAttribute('server.address', host ?? told.address)
      if (port !== undefined) span.setAttribute('server.port', Number(port))
      if (Array.isArray(told.result) && told.batchSize === undefined)
        span.setAttribute('db.response.returned_rows', told.result.length)
      end(told)
    },
  }
  const transaction = {
    start: ignore, // see bindStore
    end: ignore,
    asyncStart: ignore,
    error: onError,
    asyncEnd: (message: unknown): void => end(message as TransactionTrace),
  }

  queryChannel.subscribe(query)
  transactionChannel.subscribe(transaction)
  transactionChannel.start.bindStore(enclosing, (told) => {
    const outer = trace.getSpan(context.active())
    begin(told, 'TRANSACTION', SpanKind.INTERNAL, {})
    return { outer, told }
  })
  return () => {
    queryChannel.unsubscribe(query)
    transactionChannel.unsubscribe(transaction)
    transactionChannel.start.unbindStore(enclosing)
    enclosing.disable() // or each promise of the process would go on carrying it
    for (const told of spans.keys()) end(told)
  }
}
