/** Spans of the real SDK, as an exporter gets them. */
import { context, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { InMemorySpanExporter, type ReadableSpan, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'
import test from 'ava'
import { AsyncResource } from 'node:async_hooks'
import { instrument } from '../../lib/monitoring/opentelemetry.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { until } from '../support/wire.js'

const exporter = new InMemorySpanExporter()
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] })
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
trace.setGlobalTracerProvider(provider)

const spansOf = (database: string): ReadableSpan[] =>
  exporter.getFinishedSpans().filter(({ attributes }) => attributes['db.namespace'] === database)

test.serial('a call is a span with the attributes of the conventions, without values', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'calls' })
  const stop = instrument()
  await client.exec("CREATE TABLE a AS SELECT 'secret' AS x")
  await client.query("SELECT x FROM a WHERE x <> 'other'")
  await t.throwsAsync(client.query('SELECT missing'))
  await client.batch(['DELETE FROM a', 'SELECT 1'])
  stop()
  await client.query('SELECT 2')
  const [create, select, failed, batch, ...others] = spansOf('calls')
  t.deepEqual(others, [], 'it has stopped')
  t.is(select!.name, 'SELECT calls')
  t.is(select!.kind, SpanKind.CLIENT)
  const [host, port] = node!.address.split(':')
  t.like(select!.attributes, {
    'db.system.name': 'sqlite',
    'db.namespace': 'calls',
    'db.operation.name': 'SELECT',
    'db.query.text': 'SELECT x FROM a WHERE x <> ?',
    'db.response.returned_rows': 1,
    'server.address': host,
    'server.port': Number(port),
  })
  t.is(create!.attributes['db.query.text'], 'CREATE TABLE a AS SELECT ? AS x')
  t.like(failed!.status, { code: SpanStatusCode.ERROR, message: 'no such column: missing' })
  t.like(failed!.attributes, { 'error.type': 'SQLITE_ERROR', 'db.response.status_code': '1' })
  t.like(batch!.attributes, { 'db.operation.name': 'BATCH', 'db.operation.batch.size': 2 })
})

test.serial('what a transaction has set going is no part of it once it has ended', async (t) => {
  const client = clientOf(t, await startNodes(t, 1), { database: 'later' })
  t.teardown(instrument())
  const later = await client.transaction(() => Promise.resolve(AsyncResource.bind(() => client.query('SELECT 1'))))
  await later()
  t.like(spansOf('later').at(-1), { name: 'SELECT later', parentSpanContext: undefined })
})

test.serial('calls belong to their transaction, and both to what the application does', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'nested' })
  const stop = instrument()
  t.teardown(stop)
  const tracer = trace.getTracer('application')
  await tracer.startActiveSpan('request', async (request) => {
    await client.transaction(async (tx) => {
      await tx.exec('CREATE TABLE a (x)')
      await tracer.startActiveSpan('step', async (step) => {
        await tx.exec('INSERT INTO a VALUES (1)')
        step.end()
      })
    })
    await client.query('SELECT 1')
    request.end()
  })
  const spans = [
    ...spansOf('nested'),
    ...exporter.getFinishedSpans().filter(({ name }) => /^(request|step)$/.test(name)),
  ]
  const parentOf = (name: string): string | undefined => {
    const span = spans.find((each) => each.name === name)!
    return spans.find((each) => each.spanContext().spanId === span.parentSpanContext?.spanId)?.name
  }
  t.is(parentOf('TRANSACTION nested'), 'request')
  t.is(parentOf('CREATE nested'), 'TRANSACTION nested')
  t.is(parentOf('INSERT nested'), 'step')
  t.is(parentOf('SELECT nested'), 'request')
})

test.serial('what runs when it is stopped ends as a span', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'stopped' })
  const stop = instrument()
  await client.transaction(async (tx) => {
    await tx.query('SELECT 1')
    stop()
  })
  t.deepEqual(
    spansOf('stopped').map(({ name }) => name),
    ['SELECT stopped', 'TRANSACTION stopped'],
  )
})

test.serial('a write with a key is one span, and a success each time', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'keyed' })
  await client.exec('CREATE TABLE a (x)')
  const stop = instrument()
  for (let i = 0; i < 2; i++) await client.exec('INSERT INTO a VALUES (1)', [], { key: 'mine' })
  stop()
  const spans = spansOf('keyed')
  t.deepEqual(
    spans.map(({ name, status }) => [name, status.code]),
    [
      ['INSERT keyed', SpanStatusCode.UNSET],
      ['INSERT keyed', SpanStatusCode.UNSET],
    ],
  )
  t.is(spans[1]!.attributes['server.port'], Number(node!.address.split(':')[1]))
})

test.serial('an error says nothing of what stands in quotes', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'quotes' })
  const stop = instrument()
  for (const sql of ['SELECT \'sec"ret', "SELECT 1 AS a 'secret'", "SELECT json_extract('{}', 'secret')"])
    await t.throwsAsync(client.query(sql), { message: /ret/ })
  stop()
  t.deepEqual(
    spansOf('quotes').map(({ status }) => status.message),
    ['unrecognized token: ?', 'near ?: syntax error', 'bad JSON path: ?'],
  )
})

test.serial('nor of what MATCH looks for; a column that the statement names stays', async (t) => {
  const client = clientOf(t, await startNodes(t, 1), { database: 'words' })
  await client.exec('CREATE VIRTUAL TABLE five USING fts5(a); CREATE VIRTUAL TABLE four USING fts4(a)')
  t.teardown(instrument())
  for (const [table, words] of [
    ['five', 'anna-secret'],
    ['five', '*secret'],
    ['four', '(secret'],
  ] as const)
    await t.throwsAsync(client.query(`SELECT * FROM ${table} WHERE ${table} MATCH ?`, [words]), { message: /secret/ })
  await t.throwsAsync(client.query('SELECT five.missing FROM five'))
  t.deepEqual(
    spansOf('words').map(({ status }) => status.message),
    ['no such column: ?', 'unknown special query: ?', 'malformed MATCH expression: ?', 'no such column: five.missing'],
  )
})

test.serial('a stream that its client has closed has failed, unless all its rows had come', async (t) => {
  const client = clientOf(t, await startNodes(t, 1), { database: 'cut' })
  t.teardown(instrument())
  await client.stream('WITH RECURSIVE c (x) AS (VALUES (1) UNION ALL SELECT x FROM c) SELECT x FROM c').next()
  await client.stream('VALUES (1), (2)').next()
  await client.close({ timeoutMs: 0 })
  await until(() => spansOf('cut').length === 2)
  t.deepEqual(Object.fromEntries(spansOf('cut').map(({ name, attributes }) => [name, attributes['error.type']])), {
    'WITH cut': 'ABORTED',
    'VALUES cut': undefined,
  })
})

test.serial('so has one whose transaction is aborted', async (t) => {
  const client = clientOf(t, await startNodes(t, 1), { database: 'cut-within' })
  t.teardown(instrument())
  const stop = new AbortController()
  const aborted = client.transaction(
    async (tx) => {
      await tx.stream('WITH RECURSIVE c (x) AS (VALUES (1) UNION ALL SELECT x FROM c) SELECT x FROM c').next()
      stop.abort()
      await new Promise(() => undefined)
    },
    { signal: stop.signal },
  )
  await t.throwsAsync(aborted, { code: 'ABORTED' })
  const span = (): ReadableSpan | undefined => spansOf('cut-within').find(({ name }) => name.startsWith('WITH'))
  await until(() => span() !== undefined)
  t.is(span()!.attributes['error.type'], 'ABORTED')
})

test.serial('an integer that is too large for a number is not shown', async (t) => {
  const client = clientOf(t, await startNodes(t, 1), { database: 'large' })
  t.teardown(instrument())
  await t.throwsAsync(client.query('SELECT ? AS card', [6011000990139424123n]), { code: 'UNSAFE_INTEGER' })
  t.regex(spansOf('large')[0]!.status.message!, /^column card \D+$/)
})

test.serial('what makes no spans is refused as a tracer', (t) => {
  for (const tracer of [provider, 'dqlite', null])
    t.throws(() => instrument({ tracer: tracer as never })(), { code: 'BAD_OPTION', message: /option tracer/ })
})

test.serial(
  'whatever a transaction throws reaches its caller, and of a long text a span has the beginning',
  async (t) => {
    const client = clientOf(t, await startNodes(t, 1), { database: 'thrown' })
    t.teardown(instrument())
    const errors = [
      Object.create(null) as Error,
      Object.assign(new Error(), { message: ['no', 'text'] }),
      new Error(`bad:${' "secret'.repeat(1000)}`),
    ]
    for (const error of errors)
      t.is(await client.transaction(() => Promise.reject(error)).catch((thrown: unknown) => thrown), error)
    const transactions = spansOf('thrown').filter(({ name }) => name.startsWith('TRANSACTION'))
    t.deepEqual(
      transactions.map(({ status }) => status.message ?? ''),
      ['', '', 'bad: ? …'],
    )
  },
)

test.serial('every call that a closed client refuses is one span', async (t) => {
  const client = clientOf(t, await startNodes(t, 1), { database: 'closed' })
  await client.close()
  t.teardown(instrument())
  await t.throwsAsync(client.exec('DELETE FROM a'))
  await t.throwsAsync(client.batch(['DELETE FROM a', 'SELECT 1']))
  await t.throwsAsync(client.query('INSERT INTO a VALUES (1) RETURNING x'))
  t.deepEqual(
    spansOf('closed').map(({ name, attributes }) => [name, attributes['error.type']]),
    ['DELETE', 'BATCH', 'INSERT'].map((word) => [`${word} closed`, 'CLOSED']),
  )
})
