/**
 * One error class, one table of stable codes. Context (which file, which peer, which option) is added once, at the
 * door where an outside failure enters. Does not know who catches.
 */
import { constants } from 'node:os'

/**
 * What a code means to a caller:
 * `retry: 'safe'` — nothing happened, the same request may be sent again (elsewhere or later);
 * `retry: 'unknown'` — it may or may not have happened: only an idempotent request may be repeated;
 * `retry: 'no'` — sending it again will fail again.
 */
export interface ErrorKind {
  /** The FAILURE code of the client protocol, where the error travels on the wire. */
  readonly wire?: number
  readonly retry: 'safe' | 'unknown' | 'no'
  /** One sentence. */
  readonly meaning: string
}

/** Every code there is, and what it means. */
export const errorKinds = {
  // Wire codes: client protocol §8.1.
  SQLITE_ERROR: { wire: 1, retry: 'no', meaning: 'SQL or request error; the text says which' },
  INCOMPLETE: { wire: 4, retry: 'unknown', meaning: 'of several statements only the first ones were committed' },
  BUSY: {
    wire: 5,
    retry: 'safe',
    meaning:
      'a writer, a query that needs a thread, a call that needs a session or a configuration change did not get its turn in time',
  },
  BUSY_SNAPSHOT: { wire: 517, retry: 'safe', meaning: 'a read transaction tried to write after somebody else had' },
  IO_ERROR: { wire: 10, retry: 'unknown', meaning: 'the node could not see the request through' },
  NOT_FOUND: { wire: 12, retry: 'no', meaning: 'no database opened, or no statement with that id' },
  DATABASE_FULL: {
    wire: 13,
    retry: 'no',
    meaning: 'the disk is full; nothing was written; reads go on, unless the leader is new',
  },
  CANNOT_OPEN: { wire: 14, retry: 'no', meaning: 'not a name a database can have' },
  PROTOCOL: { wire: 15, retry: 'no', meaning: 'a request field has a value that does not exist' },
  TOO_BIG: { wire: 18, retry: 'no', meaning: 'larger than a limit allows' },
  NOT_AUTHORIZED: {
    wire: 23,
    retry: 'no',
    meaning: 'a statement that a replicated database refuses, or a connection that a node with TLS refuses',
  },
  UNKNOWN_DATABASE: { wire: 1002, retry: 'no', meaning: 'no database of that name' },
  PARSE: { wire: 1005, retry: 'no', meaning: 'unknown request type, format or schema' },
  NOT_LEADER: { wire: 10250, retry: 'safe', meaning: 'another member leads, or none does' },
  LEADERSHIP_LOST: { wire: 10506, retry: 'unknown', meaning: 'leadership changed while the request was in flight' },
  // Constraints: by SQLite's names, as Node's other drivers say them.
  SQLITE_CONSTRAINT_UNIQUE: { wire: 2067, retry: 'no', meaning: 'a value that must be there once is there already' },
  SQLITE_CONSTRAINT_PRIMARYKEY: { wire: 1555, retry: 'no', meaning: 'a row with this primary key is there already' },
  SQLITE_CONSTRAINT_FOREIGNKEY: { wire: 787, retry: 'no', meaning: 'a row would refer to one that is not there' },
  SQLITE_CONSTRAINT_NOTNULL: { wire: 1299, retry: 'no', meaning: 'NULL where a value must be' },
  SQLITE_CONSTRAINT_CHECK: { wire: 275, retry: 'no', meaning: 'a value that a CHECK refuses' },
  SQLITE_CONSTRAINT_TRIGGER: {
    wire: 1811,
    retry: 'no',
    meaning: 'a trigger refuses it, by RAISE; or a foreign key, by RESTRICT',
  },
  SQLITE_CONSTRAINT_DATATYPE: { wire: 3091, retry: 'no', meaning: 'a value of the wrong type for a STRICT table' },
  SQLITE_CONSTRAINT: { wire: 19, retry: 'no', meaning: 'another constraint; `wire` says which' },
  /** Any other SQLite result, with its extended code in `DqliteError.wire`. */
  SQLITE: { retry: 'no', meaning: "SQLite's own code and text" },

  // Client side.
  NO_LEADER: { retry: 'safe', meaning: 'no member named a leader in time' },
  CONNECTION_LOST: { retry: 'unknown', meaning: 'the connection ended before the answer came' },
  TIMEOUT: { retry: 'unknown', meaning: 'the time limit passed before the answer came' },
  ABORTED: { retry: 'unknown', meaning: "the caller's signal ended the request" },
  CLOSED: { retry: 'no', meaning: 'the client, transaction, statement or node is closed' },
  UNSAFE_INTEGER: { retry: 'no', meaning: 'an integer beyond 2^53 and the policy is number' },
  BAD_PARAMETER: { retry: 'no', meaning: 'a value that has no SQL type' },
  BAD_RESPONSE: { retry: 'unknown', meaning: 'the server sent bytes that the protocol does not allow' },

  // Node side.
  BAD_OPTION: { retry: 'no', meaning: 'an option has a value that cannot be; nothing was started' },
  ADDRESS_IN_USE: { retry: 'no', meaning: 'somebody else listens there' },
  DIRECTORY_LOCKED: {
    retry: 'no',
    meaning: 'another process, or another node of this one, uses the data directory, or that of which it is a copy',
  },
  DIRECTORY_FOREIGN: {
    retry: 'no',
    meaning:
      'a directory of a newer format, or with a file that was renamed; to a tool, also one that is no data directory',
  },
  DATA_CORRUPT: {
    retry: 'no',
    meaning: 'a file, or a database in memory, fails its checks; the message names it and what resolves it',
  },
  DATA_DIVERGED: {
    retry: 'no',
    meaning: "this member's data are not those of its leader; it takes no part until somebody has chosen whose count",
  },
  OTHER_CLUSTER: {
    retry: 'no',
    meaning: 'members of another cluster take this one for theirs; it takes no part any more',
  },
  DISK_FAILED: { retry: 'no', meaning: 'the operating system refused a disk operation' },
  OUT_OF_MEMORY: { retry: 'no', meaning: 'the operating system refused the memory for a database; no file is damaged' },
  MALFORMED: { retry: 'no', meaning: 'bytes that do not decode; the connection is closed' },
  NO_CONNECTION: { retry: 'safe', meaning: 'a peer could not be reached' },
} as const satisfies Record<string, ErrorKind>

/** A stable name for what went wrong: docs/errors.md. */
export type ErrorCode = keyof typeof errorKinds

export interface DqliteErrorOptions extends ErrorOptions {
  /** The wire code, where it differs from the table's (SQLite's extended codes). */
  readonly wire?: number
  /** What is known here beyond the code: a time limit that passed before anything was sent is `'safe'`. */
  readonly retry?: ErrorKind['retry']
}

/** Every operating error of this package. Its message says what happened, to what, and where possible what to do. */
export class DqliteError extends Error {
  override readonly name = 'DqliteError'
  /** Stable; the message is not. */
  readonly code: ErrorCode
  /** SQLite's extended code, or the protocol's; `undefined` for errors that did not come from a server. */
  readonly wire: number | undefined
  readonly #retry: ErrorKind['retry']

  /** @internal */
  constructor(code: ErrorCode, message: string, options: DqliteErrorOptions = {}) {
    super(message, options)
    this.code = code
    this.wire = options.wire ?? (errorKinds[code] as ErrorKind).wire
    this.#retry = options.retry ?? errorKinds[code].retry
  }

  /** True if nothing happened and the same request may be sent again. */
  get retryable(): boolean {
    return this.#retry === 'safe'
  }

  /** `'unknown'`: the request may have taken effect. `'none'`: it has not. */
  get outcome(): 'unknown' | 'none' {
    return this.#retry === 'unknown' ? 'unknown' : 'none'
  }
}

const byWire = new Map<number, ErrorCode>(
  Object.entries(errorKinds as Record<ErrorCode, ErrorKind>)
    .filter(([, kind]) => kind.wire !== undefined)
    .map(([code, kind]) => [kind.wire as number, code as ErrorCode]),
)

/** Of SQLite's extended codes that have no line in the table. */
const byPrimaryCode = new Map<number, ErrorCode>([
  [errorKinds.BUSY.wire, 'BUSY'],
  [errorKinds.SQLITE_CONSTRAINT.wire, 'SQLITE_CONSTRAINT'],
])

/**
 * In the code of a FAILURE, above SQLite's bits: the statement has kept what it had changed until then. A schema can ask for that
 * (`ON CONFLICT FAIL`, `RAISE(FAIL, …)`), which no client sees in its text. Only for who has sent `asksForFeatures`.
 */
export const keptChanges = 1 << 16

/**
 * The error that a FAILURE response stands for. 8202 and 8458 are the oldest servers' words for 10250 and 10506. A leader
 * of 1.11 that hands over says 7, its Raft's number for "not leader", with whatever SQLite said last; SQLite's own 7 is
 * out of memory, and always says so, in a batch behind the number of the statement.
 */
export function errorFromWire(wire: number, message: string): DqliteError {
  if (wire === 8202 || (wire === 7 && !message.endsWith('out of memory')))
    return new DqliteError('NOT_LEADER', message, { wire })
  if (wire === 8458) return new DqliteError('LEADERSHIP_LOST', message, { wire })
  if ((wire & keptChanges) !== 0) return doneInPart(errorFromWire(wire & ~keptChanges, message))
  const code = byWire.get(wire) ?? byPrimaryCode.get(wire & 0xff) ?? 'SQLITE'
  // A leader of C dqlite whose disk fails says so of a write that it has sent to the others, who may commit it.
  const isDiskError = code === 'SQLITE' && (wire & 0xff) === errorKinds.IO_ERROR.wire
  return new DqliteError(code, message, isDiskError ? { wire, retry: 'unknown' } : { wire })
}

/** In SQLite's words alone, as with other drivers: programs read the constraint from them. */
export const doneInPart = (error: DqliteError): DqliteError =>
  new DqliteError(error.code, error.message, { cause: error, retry: 'unknown', wire: error.wire! })

/** For work that a node gives up because it stops. */
export const shuttingDown = (): DqliteError =>
  new DqliteError('CLOSED', 'server is shutting down', { wire: errorKinds.SQLITE_ERROR.wire })

/** Of whatever was thrown. */
export function messageOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message : error)
  } catch {
    return 'something that has no text' // as an object without a prototype
  }
}

const errnoNames = new Map(Object.entries(constants.errno).map(([name, number]) => [number, name]))

/** Of either sign. libuv, and so `util.getSystemErrorName`, does not know all: EDQUOT for one. */
export const errnoName = (errno: number): string => errnoNames.get(Math.abs(errno)) ?? `E${Math.abs(errno)}`

/** As V8 says it of a buffer, or Node from 24 on of one that is not filled with zeros. */
export const isAllocationFailure = (error: unknown): boolean =>
  error instanceof RangeError &&
  (error.message === 'Array buffer allocation failed' ||
    (error as NodeJS.ErrnoException).code === 'ERR_MEMORY_ALLOCATION_FAILED')

/** For a question that may well go unanswered. Undefined: it has failed with an error of ours. */
export async function ifAnswered<T>(answer: Promise<T>): Promise<T | undefined> {
  try {
    return await answer
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    return undefined
  }
}

/** Between who asked and who noticed: the client, and a query builder. */
const framesBetween = 10

/**
 * The same error, whose stack leads to who called, and not through the network: of that there are so many frames that nobody
 * would see his own line. To be called where the call ends.
 */
export function toldToCaller(error: unknown): unknown {
  if (!(error instanceof DqliteError)) return error
  const { stackTraceLimit } = Error
  // With `node --frozen-intrinsics` an assignment would throw.
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit + framesBetween)
  Error.captureStackTrace(error, toldToCaller)
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  return error
}
