/**
 * Where `PRAGMA foreign_keys = OFF` would do nothing, it is refused: the DROP TABLE that follows it in a migration would delete
 * all rows that refer to that table, without a word. Knows texts; does not know what is set on a session.
 */
import { DqliteError } from '../errors.js'
import { aroundForeignKeysOff, firstWord, mayLeaveTransactionOpen } from './sql-text.js'

export const foreignKeysOff = 'PRAGMA foreign_keys = OFF'

export const switchesForeignKeysOff = (sql: string): boolean => aroundForeignKeysOff(sql) !== undefined

const inVain = (where: string): DqliteError =>
  new DqliteError(
    'BAD_PARAMETER',
    `${foreignKeysOff} ${where}; a program can use transaction(…, { foreignKeys: false })`,
  )

const inTransaction = 'must come before BEGIN: it does nothing in a transaction, a batch or a write with a key'

/** For a text in a transaction that enforces them. */
export function refuseForeignKeysOff(sql: string): void {
  if (switchesForeignKeysOff(sql)) throw inVain(inTransaction)
}

/** For a text whose session is closed behind it. */
export function refuseIdleForeignKeysOff(sql: string): void {
  const around = aroundForeignKeysOff(sql)
  if (around === undefined) return
  if (mayLeaveTransactionOpen(around.before.join(';'))) throw inVain(inTransaction)
  if (around.behind.map(firstWord).every((word) => word === '' || word === 'pragma'))
    throw inVain('ends with its call, and the next one would enforce them again')
}
