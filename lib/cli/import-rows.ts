/**
 * Rows of a CSV file into a table, in one transaction: all or none, and the line that is at fault. Knows how many values one
 * statement may have. Does not know how the file is read.
 */
import type { Calls } from '../client/calls.js'
import type { Client } from '../client/client.js'
import { quoted } from '../client/sql-text.js'
import { Transaction } from '../client/transaction.js'
import { DqliteError } from '../errors.js'
import { lineOf, type CsvRow } from './csv.js'

/** What servers before 1.12 take in one statement (client-protocol §4.2). */
export const valuesMax = 255

/**
 * The first row names the columns; a table that does not exist is made, of texts. Gives the number of other rows. An error
 * names the line of the file.
 */
export async function importRows(
  target: Client | Transaction,
  table: string,
  all: readonly CsvRow[],
  signal: AbortSignal | undefined,
): Promise<number> {
  const [head, ...rows] = all
  if (head === undefined)
    throw new DqliteError('BAD_PARAMETER', 'the file is empty: its first line must name the columns')
  if (head.length > valuesMax)
    throw new DqliteError('BAD_PARAMETER', `${head.length} columns; at most ${valuesMax} can be imported`)
  const named = new Set<string>()
  const columns = head.map((name) => {
    if (name === null)
      throw new DqliteError('BAD_PARAMETER', 'the first line must name the columns; one of them has no name')
    // SQLite would take the first and drop the other without a word. It knows no case beyond ASCII.
    const folded = name.replace(/[A-Z]/g, (letter) => letter.toLowerCase())
    if (named.has(folded)) throw new DqliteError('BAD_PARAMETER', `the first line names the column ${name} twice`)
    named.add(folded)
    return quoted(name)
  })
  for (const [i, row] of rows.entries())
    if (row.length !== head.length)
      throw new DqliteError(
        'BAD_PARAMETER',
        `line ${lineOf(all, i + 1)} has ${row.length} cells, the first line names ${head.length}`,
      )
  const marks = `(${columns.map(() => '?').join(', ')})`
  const insert = (tx: Calls, some: readonly CsvRow[]): Promise<unknown> =>
    tx.exec(
      `INSERT INTO ${quoted(table)} (${columns.join(', ')}) VALUES ${some.map(() => marks).join(', ')}`,
      some.flat(),
      { signal },
    )
  const act = async (tx: Calls): Promise<void> => {
    await tx.exec(
      `CREATE TABLE IF NOT EXISTS ${quoted(table)} (${columns.map((name) => `${name} TEXT`).join(', ')})`,
      [],
      { signal },
    )
    const rowsAtOnce = Math.floor(valuesMax / columns.length)
    for (let at = 0; at < rows.length; at += rowsAtOnce) {
      const some = rows.slice(at, at + rowsAtOnce)
      try {
        await insert(tx, some)
      } catch (error) {
        if (!isRefusal(error)) throw error
        // Which of them it is, each says for itself.
        for (const [i, row] of some.entries())
          await insert(tx, [row]).catch((cause: unknown) => {
            if (!isRefusal(cause)) throw cause
            throw new DqliteError('BAD_PARAMETER', `line ${lineOf(all, at + i + 1)}: ${cause.message}`, { cause })
          })
      }
    }
  }
  await (target instanceof Transaction ? target.transaction(act) : target.transaction(act, { signal }))
  return rows.length
}

/** Of a row: a constraint, or a value of the wrong type. */
const isRefusal = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && (error.code === 'SQLITE' || error.code.startsWith('SQLITE_CONSTRAINT'))
