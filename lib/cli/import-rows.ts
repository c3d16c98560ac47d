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
/** Ours get more, as each statement is a round trip: up to so much, which fits the least `requestBytesMax`. */
const statementBytesMax = 56 * 1024
/** Its mark in the text, its type, its padding. */
const bytesBesideCell = 14
/** A statement that was refused is tried again as about so many. */
const pieces = 100

const withoutTitle = 'remove what stands above the names'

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
  const [head] = all
  if (head === undefined)
    throw new DqliteError('BAD_PARAMETER', 'the file is empty: its first line must name the columns')
  if (head.length > valuesMax)
    throw new DqliteError('BAD_PARAMETER', `${head.length} columns; at most ${valuesMax} can be imported`)
  const named = new Set<string>()
  const columns = head.map((name, i) => {
    if (name === null)
      throw new DqliteError(
        'BAD_PARAMETER',
        `the first line must name the columns; column ${i + 1} has no name: give it one, or ${withoutTitle}`,
      )
    // SQLite would take the first and drop the other without a word. It knows no case beyond ASCII.
    const folded = foldedName(name)
    if (named.has(folded)) throw new DqliteError('BAD_PARAMETER', `the first line names the column ${name} twice`)
    named.add(folded)
    return quoted(name)
  })
  const rows: CsvRow[] = []
  for (const row of all.slice(1)) {
    if (row.length === head.length) rows.push(row)
    else if (!isBlank(row))
      throw new DqliteError(
        'BAD_PARAMETER',
        `line ${lineOf(all, row)} has ${row.length} cells, the first line names ${head.length}${head.length === 1 ? `: put a cell with commas in quotes, or ${withoutTitle}` : ''}`,
      )
  }
  const marks = `(${columns.map(() => '?').join(', ')})`
  const insert = (tx: Calls, some: readonly CsvRow[]): Promise<unknown> =>
    tx.exec(
      `INSERT INTO ${quoted(table)} (${columns.join(', ')}) VALUES ${some.map(() => marks).join(', ')}`,
      some.flat(),
      { signal },
    )
  let dangling: Dangling | undefined
  const act = async (tx: Transaction, search: Search): Promise<void> => {
    // IF NOT EXISTS does not see a temporary table, which would get the rows beside an empty one that stays.
    if ((await tx.query(temporaryTables, [table], { signal })).length === 0)
      await tx.exec(
        `CREATE TABLE IF NOT EXISTS ${quoted(table)} (${columns.map((name) => `${name} TEXT`).join(', ')})`,
        [],
        { signal },
      )
    // A row may refer to one of a later statement. COMMIT checks that, and ends the setting; in somebody else's transaction
    // it would hold for their statements too, and to end it sooner makes SQLite forget what is wrong.
    const refersToItself = (await tx.query(selfReferences, [table, table], { signal })).length > 0
    const defers = refersToItself && !(target instanceof Transaction)
    if (defers) await tx.exec(deferForeignKeys, [], { signal })
    const room = tx.isWithOurs ? statementBytesMax - Buffer.byteLength(columns.join()) : 0
    for (let at = 0; at < rows.length;) {
      const fitting = Math.max(Math.floor(valuesMax / columns.length), rowsWithin(room, rows, at))
      const some = rows.slice(at, at + Math.min(fitting, at < search.from ? search.from - at : search.rowsMax))
      await insert(tx, some).catch((cause: unknown) => {
        if (!isRefusal(cause)) throw withNameInQuotes(cause)
        if (some.length > 1)
          throw new SomeRefused({ from: at, rowsMax: Math.ceil(Math.min(some.length, search.rowsMax) / pieces) })
        const hint =
          refersToItself && isDangling(cause) ? `; if it refers to a later line, say ${deferForeignKeys} first` : ''
        throw new DqliteError('BAD_PARAMETER', `line ${lineOf(all, some[0]!)}: ${cause.message}${hint}`, { cause })
      })
      at += some.length
    }
    // No refusal by itself: it may have been there before.
    if (defers) [dangling] = await tx.query<Dangling>(firstDangling, [table], { integers: 'bigint', signal })
  }
  const attempt = async (search: Search): Promise<void> => {
    try {
      if (target instanceof Transaction) await target.transaction((tx) => act(tx, search))
      else await target.transaction((tx) => act(tx, search), { signal })
    } catch (error) {
      if (!(error instanceof SomeRefused)) throw error
      // From the start: ON CONFLICT FAIL has kept some of them, ROLLBACK no row at all.
      await attempt(error.search)
    }
  }
  try {
    await attempt({ from: 0, rowsMax: Infinity })
  } catch (cause) {
    if (!isDangling(cause) || dangling === undefined) throw cause
    const row = dangling.rowid === null ? 'a row' : `the row with rowid ${dangling.rowid}`
    throw new DqliteError('BAD_PARAMETER', `${cause.message}: ${row} refers to none of ${dangling.parent}`, { cause })
  }
  return rows.length
}

/** How many of them fit. */
function rowsWithin(bytes: number, rows: readonly CsvRow[], from: number): number {
  let to = from
  for (; to < rows.length; to++) {
    for (const cell of rows[to]!) bytes -= Buffer.byteLength(cell ?? '') + bytesBesideCell
    if (bytes < 0) break
  }
  return to - from
}

/** For the row that is at fault: from there on statements are smaller. */
interface Search {
  readonly from: number
  readonly rowsMax: number
}

/** One of the rows of a statement. */
class SomeRefused extends Error {
  constructor(readonly search: Search) {
    super('a row was refused')
  }
}

const temporaryTables = "SELECT 1 FROM sqlite_temp_master WHERE type IN ('table', 'view') AND name = ? COLLATE NOCASE"
const deferForeignKeys = 'PRAGMA defer_foreign_keys = ON'
const selfReferences =
  'SELECT 1 FROM pragma_foreign_keys, pragma_foreign_key_list(?) WHERE foreign_keys AND "table" = ? COLLATE NOCASE'
const firstDangling = 'SELECT rowid, parent FROM pragma_foreign_key_check(?) LIMIT 1'
type Dangling = { rowid: bigint | null; parent: string }

const isDangling = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && error.code === 'SQLITE_CONSTRAINT_FOREIGNKEY'

/** Not asked in a file of one column: there an empty line is NULL. */
const isBlank = (row: CsvRow): boolean => row.length === 1 && (row[0] ?? '').trim() === ''

/** In SQLite's words nobody sees a space beside the name. */
function withNameInQuotes(error: unknown): unknown {
  const found = error instanceof DqliteError && /^(table .+?) has no column named (.+)$/s.exec(error.message)
  if (!found) return error
  return new DqliteError(
    'BAD_PARAMETER',
    `the first line names the column ${JSON.stringify(found[2])}, which ${found[1]} does not have`,
  )
}

/** Of a row: a constraint, or a value of the wrong type. */
const isRefusal = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && (error.code === 'SQLITE' || error.code.startsWith('SQLITE_CONSTRAINT'))

/** As SQLite compares names: only ASCII has cases. */
export const foldedName = (name: string): string => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase())
