/**
 * Calls and transactions on the channels `dqlite:query` and `dqlite:transaction`. Called only if somebody listens; what
 * listeners throw is the process's business (node:diagnostics_channel), never the call's. Does not know sessions.
 */
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { EventEmitter, once } from 'node:events'
import { queryChannel, transactionChannel, type QueryTrace, type TransactionTrace } from '../channels.js'
import type { Call } from './call-executor.js'

/** The call that the running ones are parts of. */
const whole = new AsyncLocalStorage<QueryTrace>()

/** `act` says in the trace whom it asks. */
export function tracedCall<T>(
  database: string | undefined,
  { sql = '', batchSize }: Pick<Call, 'sql' | 'batchSize'>,
  act: (trace: QueryTrace) => Promise<T>,
): Promise<T> {
  const outer = whole.getStore()
  // What a call has set going may outlive it, and is then no part of it any more.
  if (outer !== undefined && outer.durationMs === undefined) return act(outer)
  const trace: QueryTrace = { database, sql, batchSize, address: undefined, durationMs: undefined }
  return queryChannel.tracePromise(() => timed(trace, () => act(trace)), trace)
}

/** One call of the program that takes several of ours: those are not told. */
export function tracedWhole<T>(
  database: string | undefined,
  call: Pick<Call, 'sql' | 'batchSize'>,
  act: () => Promise<T>,
): Promise<T> {
  return tracedCall(database, call, (trace) => whole.run(trace, act))
}

export function tracedTransaction<T>(database: string | undefined, mode: string, act: () => Promise<T>): Promise<T> {
  const trace: TransactionTrace = { database, mode, durationMs: undefined }
  return transactionChannel.tracePromise(() => timed(trace, act), trace)
}

async function timed<T>(trace: QueryTrace | TransactionTrace, act: () => Promise<T>): Promise<T> {
  const startMs = performance.now()
  try {
    return await act()
  } finally {
    trace.durationMs = performance.now() - startMs
  }
}

/** A stream ends when its reader is done with it: `end` is called then, the first time counts. */
export function tracedStream(
  database: string | undefined,
  call: Call,
): { readonly trace: QueryTrace; end(error?: unknown): void } {
  const ending = new EventEmitter()
  let trace: QueryTrace | undefined
  tracedCall(database, call, async (own) => {
    trace = own
    const [error] = (await once(ending, 'end')) as [unknown]
    if (error !== undefined) throw error as Error
  }).catch(() => undefined) // thrown to who reads
  assert(trace !== undefined, 'a call begins at once')
  return { trace, end: (error) => void ending.emit('end', error) }
}
