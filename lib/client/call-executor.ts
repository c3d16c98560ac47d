/**
 * What a call tells whoever lends it a session, and what that makes of its errors. Does not know what runs on the session, nor
 * where it comes from.
 */
import { queryChannel, type QueryTrace } from '../channels.js'
import type { RowOptions } from '../codec/tuple.js'
import { doneInPart, type DqliteError, toldToCaller } from '../errors.js'
import type { Calls } from './calls.js'
import { nothingHappened, outcomeUnknown, type Deadline } from './deadline.js'
import type { PreparedText, Session } from './session.js'
import { keepsRowsOnConflict } from './sql-text.js'
import { tracedCall } from './tracing.js'

export interface Call {
  /** For error texts. */
  readonly what: string
  /** The text, where there is one. */
  readonly sql?: string
  /** Statements of a batch. */
  readonly batchSize?: number
  /** Repeating it does no harm, whatever became of it before. */
  readonly isRepeatable: boolean
  /** It changes nothing: however it ends, nothing has happened. */
  readonly isRead: boolean
  /** One query that only reads, and so nothing for the leader alone. */
  readonly mayAskFollower?: boolean
  /** It keeps the session beyond the first answer, while the program works. */
  readonly holdsSession?: boolean
  /** An error of the server may come after a part of it was committed. */
  readonly isSeveral?: boolean
  readonly retryBusy?: boolean | undefined
  readonly timeoutMs?: number | undefined
  readonly signal?: AbortSignal | undefined
  /** Of a stream: its reader has left, though it may not have ended yet. */
  readonly isLeft?: () => boolean
  /** Ends it as `signal` does, unless a transaction would go with its session. */
  readonly givenUp?: AbortSignal | undefined
}

/** May a part of this call stay, whatever the server says of the rest? Nothing of a batch does. */
export function isPartial(error: DqliteError, { isSeveral, batchSize, sql = '' }: Call): boolean {
  if (isSeveral === true) return error.wire !== undefined
  return batchSize === undefined && error.code.startsWith('SQLITE_CONSTRAINT') && keepsRowsOnConflict(sql)
}

/** The error with the outcome that it has for this call. */
export function withOutcome(error: DqliteError, call: Call): DqliteError {
  if (call.isRead) return nothingHappened(error)
  if (isPartial(error, call)) return call.isSeveral === true ? outcomeUnknown(error) : doneInPart(error)
  // Not the server refuses it, but who asked: after the fact.
  return error.code === 'UNSAFE_INTEGER' ? outcomeUnknown(error, 'the statement has been executed') : error
}

/** Stands still when nobody asks any more. */
export interface Progress {
  readonly given: number
  /** Its session is closed, and nobody may ever ask again. */
  readonly letGo: (reason?: DqliteError) => void
}

export interface Lease<T> {
  readonly value: T
  readonly session: Session
  readonly deadline: Deadline
  /** How long a result that nobody wants may take to end, before its connection is closed instead. */
  readonly drainMs: number
  /** What the caller should see of an error that came after the lease began. */
  judge(error: unknown): unknown
  /** The program has something to work on, and takes it piece by piece; until `wake`. */
  rest(progress: Progress): void
  wake(): void
  release(): void
}

export interface Executor {
  readonly database: string | undefined
  readonly rowDefaults: RowOptions
  /** Runs `act` on a session, again on another one where that is safe. The lease must be released. */
  lease<T>(call: Call, act: (session: Session, deadline: Deadline) => Promise<T>): Promise<Lease<T>>
  /** A statement was made; sessions prepare it when they first need it. */
  remember(text: PreparedText): void
  /** A statement was closed: sessions need not keep it. */
  forget(text: PreparedText): void
  /** As `run`; if `act` is refused with PARSE, `instead` runs in a transaction. Absent where one is open already. */
  transact?<T>(call: Call, act: Act<T>, instead: (tx: Calls) => Promise<T>): Promise<T>
}

export async function run<T>(
  executor: Pick<Executor, 'database' | 'lease'>,
  call: Call,
  act: (session: Session, deadline: Deadline) => Promise<T>,
): Promise<T> {
  try {
    if (queryChannel.hasSubscribers && call.sql !== undefined)
      return await tracedCall(executor.database, call, async (trace) => {
        const lease = await executor.lease(call, noting(trace, act))
        lease.release()
        return lease.value
      })
    const lease = await executor.lease(call, act)
    lease.release()
    return lease.value
  } catch (error) {
    throw toldToCaller(error)
  }
}

export type Act<T> = (session: Session, deadline: Deadline) => Promise<T>

export function noting<T>(trace: QueryTrace, act: Act<T>): Act<T> {
  return (session, deadline) => {
    trace.address = session.address
    return act(session, deadline)
  }
}
