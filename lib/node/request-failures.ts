/**
 * What the node itself says when a request for SQL fails, and what that promises a client. Where C dqlite has the same failure,
 * code and text are the same (client-protocol §8.3). Does not know when which one is due.
 */
import { DqliteError, errorKinds } from '../errors.js'

/** The body of a FAILURE. */
export interface Failure {
  readonly code: number
  readonly message: string
}

// SQLite's own codes, which have no line in `errorKinds`.
const sqliteOk = 0
const sqliteReadOnly = 8
const sqliteInterrupt = 9

const failure = (code: number, message: string): Failure => ({ code, message })
const sqlError = (message: string): Failure => failure(errorKinds.SQLITE_ERROR.wire, message)

export const failures = {
  emptyStatement: failure(sqliteOk, 'empty statement'),
  statementTail: sqlError('nonempty statement tail'),
  valuesLeft: sqlError('bind parameters'),
  rowsForExec: sqlError('rows yielded when none expected for EXEC request'),
  boundaryInBatch: sqlError('a batch is one transaction: it takes no BEGIN, COMMIT or ROLLBACK'),
  tooManyStatements: failure(
    errorKinds.TOO_BIG.wire,
    'too many prepared statements on this connection: close those that are no longer needed',
  ),
  internal: failure(errorKinds.IO_ERROR.wire, 'leader exec failed'),
  locked: failure(errorKinds.BUSY.wire, 'database is locked'),
  noThread: failure(
    errorKinds.BUSY.wire,
    'no thread was free for the query: too many heavy ones run; try again later, or raise busyTimeoutMs',
  ),
  notLeader: failure(errorKinds.NOT_LEADER.wire, 'not leader'),
  leadershipLost: failure(errorKinds.LEADERSHIP_LOST.wire, 'leadership lost'),
  onlyQueries: failure(sqliteReadOnly, 'a member that does not lead answers only queries'),
  dismissed: failure(
    errorKinds.NOT_LEADER.wire,
    'this member has stopped answering queries: it leads now, gets a snapshot or stops, or the database is deleted',
  ),
  endedReading: failure(
    sqliteInterrupt,
    'interrupted: the query, or its transaction, held back the write-ahead log, which has reached oldPagesBytesMax or walFramesMax',
  ),
  failedBefore: (why: string) =>
    failure(
      sqliteInterrupt,
      `interrupted: the statement before had failed, and its transaction is rolled back: ${why}`,
    ),
  full: (why: string) => failure(errorKinds.DATABASE_FULL.wire, why),
} as const

// The same, for who throws or rejects.
export const notLeader = (): DqliteError => new DqliteError('NOT_LEADER', failures.notLeader.message)
export const leadershipLost = (): DqliteError => new DqliteError('LEADERSHIP_LOST', failures.leadershipLost.message)
export const noRoomToLead = (): DqliteError =>
  new DqliteError(
    'DATABASE_FULL',
    'database or disk is full: a new leader serves nothing, not even reads, until a majority has room for its first entry',
  )
export const noRoomForPages = (): DqliteError =>
  new DqliteError(
    'DATABASE_FULL',
    'database or disk is full: the leader has no room for the pages of what is in its log, and serves nothing, not even reads; ' +
      'free as much as the databases are large, or raise databaseMemoryBytesMax',
  )

/** These mean "nothing has happened" to clients, who then send the whole request again. */
const refusals: ReadonlyMap<number, string> = new Map([
  [errorKinds.BUSY.wire, 'another client held the database for too long'],
  [errorKinds.BUSY_SNAPSHOT.wire, 'another client had written meanwhile'],
  [errorKinds.NOT_LEADER.wire, 'another member leads'],
])

/** What to say once the first statements of a text are committed: anything but a refusal. */
export function afterCommits(failed: Failure): Failure {
  const reason = failed.message === failures.noThread.message ? failed.message : refusals.get(failed.code)
  if (reason === undefined) return failed
  return failure(
    errorKinds.INCOMPLETE.wire,
    `the first statements of the text are committed, the rest is not: ${reason}`,
  )
}
