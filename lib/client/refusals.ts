/**
 * What the few words of a FAILURE mean to who called, also where a version of C dqlite has chosen the wrong ones. Does not know
 * connections, nor what may be sent a second time.
 */
import type { Response, ResponseType } from '../codec/client-protocol.js'
import { DqliteError, errorKinds } from '../errors.js'
import { mayBeSeveralStatements } from './sql-text.js'

type Failure = Extract<Response, { readonly type: 'failure' }>

const sqliteInterrupt = 9
/** As a failure: the statement has come to its first row, and so has written all that it writes. */
export const sqliteRow = 100

/** So C 1.11 refuses a query that can have no rows, as a PRAGMA that sets something. EXEC takes it. */
export const isRefusedAsQuery = (error: unknown): boolean =>
  error instanceof DqliteError && error.message === 'not an error'
export const tailText = 'nonempty statement tail'

export const lockHint =
  'another transaction has the write lock, or commits are behind. In the callback of a transaction use its tx, not the client'

/** What servers say in as few words as C dqlite does, and what it means to who called. */
const hints: ReadonlyMap<string, string> = new Map([
  ['database is locked', lockHint],
  ['not authorized', 'a replicated database refuses this statement'],
  ['rows yielded when none expected for EXEC request', 'use query, not exec, for a statement that gives rows'],
  [tailText, 'there is more than one statement, which only exec takes'],
  ['bind parameters', 'the statement has not as many parameters as there are values'],
  [
    'a configuration change is already in progress',
    'a member is being added, removed or brought up to date; try again when that is done',
  ],
  ['not leader', 'another member leads, or none does'],
  ['leadership lost', 'the member that led has stopped, or was replaced, before it could answer'],
])

export function inWords({ code, message }: Failure): string {
  // SQLite says of a snapshot that is too old that the database is locked: nobody need have the lock.
  if (code === errorKinds.BUSY_SNAPSHOT.wire) return message
  const hint = hints.get(message.replace(/^statement \d+ of \d+: /, ''))
  return hint === undefined ? message : `${message}: ${hint}`
}

/** Where C dqlite says one thing and means another. `querySql`: of the request, if that was a query with a text. */
export function meantByC(
  { code, message }: Failure,
  expected: ResponseType,
  querySql: string | undefined,
): DqliteError | undefined {
  // 1.18.7, of all that runs or waits when it loses the lead. No write was seen to stay, but nothing promises that.
  if (code === sqliteInterrupt)
    return new DqliteError('LEADERSHIP_LOST', `${message}: ${hints.get('leadership lost')!}`, { wire: code })
  // 1.18.7, of a query that has not got the write lock (client-protocol §9.3).
  if (message === tailText && querySql !== undefined && !mayBeSeveralStatements(querySql))
    return new DqliteError('BUSY', `database is locked: ${lockHint}`)
  // 1.18.1 and cowsql run a query that may write as if it had come by EXEC.
  if (code === sqliteRow && expected === 'rows')
    return new DqliteError(
      'SQLITE',
      'this version of C dqlite gives no rows of a statement that may write (RETURNING, PRAGMA journal_mode)',
      { wire: code },
    )
  return undefined
}
