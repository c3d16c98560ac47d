/**
 * A database that does not fit into one transaction, and yet comes as a whole: its tables and indexes are filled under names of their own,
 * in as many transactions as it takes, and one short transaction gives them their real names. Whoever fails, or is killed,
 * leaves nothing but such tables, which the next restore drops. Does not know when that is necessary.
 */
import { randomBytes } from 'node:crypto'
import type { Client } from '../client/client.js'
import { foreignKeysOff } from '../client/session-state.js'
import { quoted, withIndexName } from '../client/sql-text.js'
import type { Transaction } from '../client/transaction.js'
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { foldedName } from './import-rows.js'
import { tell } from './output.js'
import {
  copyRows,
  finish,
  inEmptyTarget,
  storedRows,
  type RestorePlan,
  type RestoreWork,
  type RowTarget,
  type TablePlan,
} from './restore-plan.js'
import { checksOff, type SqliteFile } from './sqlite-file.js'

const partPrefix = 'dqlite_restore_'
/** Number of the table, and which restore has made it. Any other name is somebody's own. */
const partName = new RegExp(`^${partPrefix}[1-9]\\d*_[0-9a-f]{8}$`)
export const isPart = (table: string): boolean => partName.test(table)
/** Of values in one transaction; their pages take more. */
const transactionBytesMax = 8 * 1024 * 1024
/** An index of a large table is one statement. */
const indexMs = 3_600_000
/** By an overflow, as RAISE is only for triggers. A RENAME would rewrite what others have made meanwhile, too. */
const failUnlessEmpty = `SELECT 0 < abs(-9223372036854775807 - EXISTS (
  SELECT 1 FROM sqlite_master WHERE name NOT GLOB 'sqlite_*' AND tbl_name NOT GLOB '${partPrefix}*'))`

export async function restoreInParts(
  source: SqliteFile,
  plan: RestorePlan,
  client: Client,
  work: RestoreWork,
): Promise<void> {
  const { signal, onFinished } = work
  const changeSchema = (statements: readonly string[], timeoutMs?: number): Promise<unknown> =>
    client.batch([failUnlessEmpty, ...statements], { timeoutMs, signal }).catch(async (error: unknown) => {
      if (error instanceof DqliteError && error.code === 'SQLITE_ERROR') await work.checkTarget(client) // in its words
      throw error
    })
  // A second restore drops these tables as leftovers: its own, which may be half filled, must not pass for them.
  const run = randomBytes(4).toString('hex')
  const parts = new Map(plan.tables.map((table, i) => [table.name, `${partPrefix}${i + 1}_${run}`]))
  const target = new Transactions(client, signal)
  const fill = async (table: TablePlan, part: string): Promise<void> => {
    const indexes = plan.indexes
      .filter((index) => foldedName(index.table) === foldedName(table.name))
      .map(({ name, sql }) => withIndexName(sql, hiddenIndex(name, run)))
    const hide = rename(table.name, part)
    await withoutForeignKeys(client)
    await changeSchema([table.sql, hide])
    await copyRows(source, table, target, work, part)
    try {
      for (const sql of indexes) await changeSchema([rename(part, table.name), sql, hide], indexMs)
    } catch (error) {
      if (!isTooBig(error)) throw error
      // An index that no transaction can hold has to grow with the rows, as it once did. That writes its pages many times.
      await withoutForeignKeys(client)
      await changeSchema([`DROP TABLE ${quoted(part)}`, table.sql, ...indexes, hide], indexMs).catch(tooBig)
      const toldAlready = { onRow: () => undefined, onRecomputed: () => undefined }
      await copyRows(source, table, target, toldAlready, part)
    }
  }
  try {
    for (const table of plan.tables) await fill(table, parts.get(table.name)!)
    await inEmptyTarget(client, work, async (tx) => {
      for (const [table, part] of parts) await tx.exec(rename(part, table))
      await nameIndexes(plan, run, tx)
      await finish(plan, tx)
      onFinished()
    })
  } catch (error) {
    await dropParts(client, work.answerMs, run).catch((cause: Error) =>
      tell(`warning: tables ${partPrefix}… may be left, which the next restore drops: ${cause.message}`),
    )
    throw error
  }
}

/** Or a program's CREATE UNIQUE INDEX IF NOT EXISTS would find ours, and leave its own table without. */
const hiddenIndex = (name: string, run: string): string => `${partPrefix}${run}_${name}`

/** SQLite has no statement for it. Other connections notice, as their tables have just been renamed. */
async function nameIndexes({ indexes }: RestorePlan, run: string, tx: Transaction): Promise<void> {
  if (indexes.length === 0) return
  await tx.exec('PRAGMA writable_schema = ON')
  for (const { name, sql } of indexes)
    await tx.exec('UPDATE sqlite_master SET name = ?, sql = ? WHERE name = ?', [name, sql, hiddenIndex(name, run)])
  await tx.exec('PRAGMA writable_schema = RESET')
}

/** What a restore has left that was cut short. No VACUUM: members of C dqlite 1.11 do not survive one. */
export async function dropParts(client: Client, answerMs: number, run = ''): Promise<void> {
  // The newest first: under auto_vacuum the later ones would move into the gap, all in one transaction.
  const tables = await client.query<{ name: string }>(
    "SELECT name FROM sqlite_master WHERE type = 'table' ORDER BY rowid DESC",
    [],
    { timeoutMs: answerMs },
  )
  const parts = tables.filter(({ name }) => isPart(name) && name.endsWith(run))
  if (parts.length === 0) return
  await withoutForeignKeys(client)
  for (const { name } of parts) await client.exec(`DROP TABLE ${quoted(name)}`)
}

/** Of the one session that the client has. */
export const withoutForeignKeys = (client: Client): Promise<unknown> => client.exec(foreignKeysOff)

/**
 * Tables and indexes are made under the table's real name, which a CHECK or a WHERE may use, and renamed in the same
 * transaction: SQLite knows every place where a name stands.
 */
const rename = (from: string, to: string): string => `ALTER TABLE ${quoted(from)} RENAME TO ${quoted(to)}`

const isTooBig = (error: unknown): boolean => error instanceof DqliteError && error.code === 'TOO_BIG'

function tooBig(error: unknown): never {
  if (!isTooBig(error)) throw error
  throw new DqliteError(
    'TOO_BIG',
    'a single row, or one statement, needs more than the members allow; start them with a larger transactionBytesMax, or a larger requestBytesMax',
    { cause: error },
  )
}

/** Statements in transactions of a limited size. */
class Transactions implements RowTarget {
  /** Where members allow little, it is by statements that transactions become smaller. With its text one fits the least `requestBytesMax`. */
  readonly statementBytesMax = 32 * 1024
  /** When all members are restarted in turn, each may lead once. */
  readonly readsMax = 8
  readonly #client: Client
  readonly #signal: AbortSignal
  #statements: [string, readonly SqlValue[]][] = []
  #bytes = 0

  constructor(client: Client, signal: AbortSignal) {
    this.#client = client
    this.#signal = signal
  }

  async exec(sql: string, values: readonly SqlValue[]): Promise<void> {
    this.#statements.push([sql, values])
    for (const value of values) this.#bytes += value instanceof Uint8Array ? value.byteLength : 8
    if (this.#bytes >= transactionBytesMax) await this.flush()
  }

  stream(sql: string): AsyncIterable<readonly SqlValue[]> {
    return this.#client.stream<readonly SqlValue[]>(sql, [], { ...storedRows, signal: this.#signal })
  }

  async flush(): Promise<void> {
    const statements = this.#statements
    this.#statements = []
    this.#bytes = 0
    if (statements.length > 0) await this.#commit(statements)
  }

  /** Members may allow less than we think: then in halves. */
  async #commit(statements: readonly [string, readonly SqlValue[]][]): Promise<void> {
    await withoutForeignKeys(this.#client)
    try {
      await this.#client.batch([checksOff, ...statements], { signal: this.#signal })
    } catch (error) {
      if (statements.length === 1) tooBig(error)
      if (!isTooBig(error)) throw error
      const half = statements.length >> 1
      await this.#commit(statements.slice(0, half))
      await this.#commit(statements.slice(half))
    }
  }
}
