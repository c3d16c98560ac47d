/**
 * What of a plain SQLite file goes into a cluster, and how its rows become statements. Does not know which transactions they
 * are in.
 */
import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import type { Calls } from '../client/calls.js'
import { leaderLost } from '../client/pool.js'
import type { Client } from '../client/client.js'
import { createsTemporary, literal, quoted, statementsOf } from '../client/sql-text.js'
import type { Transaction } from '../client/transaction.js'
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { foldedName, valuesMax } from './import-rows.js'
import { createsVirtualTable, joined, rowidNames, schemaQuery, schemaRows } from './sql-dump.js'
import type { SqliteFile } from './sqlite-file.js'

// ---------------------------------------------------------------------------------------------------- what to copy

export interface TablePlan {
  readonly name: string
  readonly sql: string
  /** In quotes, those that can be written; the rowid among them where a name is left for it. */
  readonly columns: readonly string[]
  /** Generated columns that are stored, in quotes. The leader computes them, perhaps with another SQLite or function. */
  readonly stored: readonly string[]
  /** The end of a SELECT that gives the rows as they are stored, whichever indexes there are. */
  readonly order: string
  readonly rows: number
}

export interface RestorePlan {
  /** Of tables, indexes, views and triggers. */
  readonly names: readonly string[]
  /** Also those in which virtual tables keep what they have. */
  readonly tables: readonly TablePlan[]
  readonly virtualTables: readonly { readonly name: string; readonly sql: string }[]
  /** After the rows, which is quicker. */
  readonly indexes: readonly { readonly name: string; readonly sql: string; readonly table: string }[]
  /** Views and triggers: after the rows, so that no trigger fires. */
  readonly afterwards: readonly string[]
  readonly sequences: readonly SqlValue[][]
  /** Also those that are 0: a database whose tables were dropped has its own. */
  readonly pragmas: readonly { readonly name: string; readonly value: number }[]
  /** Not copied: only a VACUUM sets it, which members of C dqlite 1.11 do not survive. */
  readonly autoVacuum: number
  /** Not copied either: names that SQLite keeps for itself, and somebody has written into the schema. */
  readonly reserved: readonly string[]
  readonly rows: number
}

/** Of a result, in SQLite. */
const columnsMax = 2000
const sequencesQuery = `SELECT 1 FROM ${schemaRows} WHERE name = 'sqlite_sequence'`
const reservedQuery = `SELECT name FROM ${schemaRows} WHERE sql IS NOT NULL AND name LIKE 'sqlite\\_%' ESCAPE '\\'
  AND name NOT IN ('sqlite_sequence', 'sqlite_stat1', 'sqlite_stat2', 'sqlite_stat3', 'sqlite_stat4')`
/** Only a table that counts makes it, and it outlives that. */
function makeSequences({ names }: RestorePlan): string {
  let unused = 'dqlite_counts'
  while (names.some((name) => foldedName(name) === unused)) unused += '_'
  return `CREATE TABLE ${unused} (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE ${unused}`
}

const listOf = (source: SqliteFile, sql: string): Promise<SqlValue[][]> => Array.fromAsync(source.rows(sql))

export async function planOf(source: SqliteFile, file: string): Promise<RestorePlan> {
  const [[encoding] = []] = await listOf(source, 'PRAGMA encoding')
  if (encoding !== 'UTF-8')
    throw new DqliteError(
      'BAD_PARAMETER',
      `${file} is not in UTF-8; copy it into a database that is, with sqlite3's .dump`,
    )
  const tables: TablePlan[] = []
  const virtualTables: { name: string; sql: string }[] = []
  const indexes: { name: string; sql: string; table: string }[] = []
  const afterwards: string[] = []
  // A string cannot hold it: a DEFAULT or a CHECK would arrive as another.
  for await (const [name, sql] of source.rows('SELECT name, CAST(sql AS BLOB) FROM sqlite_master'))
    if (sql instanceof Uint8Array && !isUtf8(sql))
      throw new DqliteError(
        'BAD_PARAMETER',
        `in ${file} the definition of ${String(name)} is not UTF-8: change it in a copy`,
      )
  const schema = await listOf(source, schemaQuery)
  for (const [type, entryName, entrySql, entryTable] of schema) {
    const [name, sql] = [String(entryName), String(entrySql)]
    // SQLite reads only the first. The others would run behind the comparison of the rows.
    if ([...statementsOf(sql)].length > 1)
      throw new DqliteError(
        'BAD_PARAMETER',
        `${file} is damaged: statements are hidden behind the definition of ${name}`,
      )
    // In a file SQLite overlooks the word. The leader would not, and all of it would go with our connection.
    if (createsTemporary(sql))
      throw new DqliteError('BAD_PARAMETER', `${file} is damaged: the definition of ${name} says that it is temporary`)
    if (type !== 'table') {
      if (type === 'index') indexes.push({ name, sql, table: String(entryTable) })
      else afterwards.push(sql)
      continue
    }
    if (createsVirtualTable(sql)) {
      virtualTables.push({ name, sql })
      continue
    }
    const text = literal(name)
    // Not the functions of these PRAGMAs: a table of the file may have their names.
    // table_xinfo: cid name type notnull default pk hidden · table_list: schema name type ncol wr
    const columns = (await listOf(source, `PRAGMA main.table_xinfo(${text})`)).map((row) => [row[1], row[6]])
    const isWithoutRowid = (await listOf(source, `PRAGMA main.table_list(${text})`))[0]?.[4]
    const taken = columns.map(([column]) => String(column).toLowerCase())
    const rowid = isWithoutRowid === 0n ? rowidNames.find((each) => !taken.includes(each)) : undefined
    // An index may need a collation that only the members have.
    const [[rows] = []] = await listOf(source, `SELECT count(*) FROM ${quoted(name)} NOT INDEXED`)
    const ofKind = (kind: bigint): string[] =>
      columns.filter(([, hidden]) => hidden === kind).map(([column]) => quoted(String(column)))
    const [names, stored] = [ofKind(0n), ofKind(3n)]
    const order = isWithoutRowid === 0n ? 'NOT INDEXED' : await orderOfKey(source, text)
    if (rowid !== undefined) names.unshift(rowid)
    // One is for the kinds of the values.
    if (names.length >= columnsMax)
      throw new DqliteError(
        'BAD_PARAMETER',
        `table ${name} of ${file} has too many columns, and comes only as SQL: sqlite3 ${file} .dump | dqlite shell … NAME`,
      )
    tables.push({ name, sql, columns: names, stored, order, rows: Number(rows) })
  }
  const hasSequences = (await listOf(source, sequencesQuery)).length > 0
  const pragmas: { name: string; value: number }[] = []
  for (const pragma of ['user_version', 'application_id']) {
    const [[value] = []] = await listOf(source, `PRAGMA ${pragma}`)
    pragmas.push({ name: pragma, value: Number(value) })
  }
  const [[autoVacuum] = []] = await listOf(source, 'PRAGMA auto_vacuum')
  return {
    names: schema.map(([, name]) => String(name)),
    tables,
    virtualTables,
    indexes,
    afterwards,
    sequences: hasSequences ? await listOf(source, 'SELECT name, seq FROM sqlite_sequence') : [],
    pragmas,
    autoVacuum: Number(autoVacuum),
    reserved: (await listOf(source, reservedQuery)).map(([name]) => String(name)),
    rows: tables.reduce((sum, { rows }) => sum + rows, 0),
  }
}

/** SQLite reads a table without rowid through an index that has all its columns, in spite of NOT INDEXED. */
async function orderOfKey(source: SqliteFile, tableText: string): Promise<string> {
  // Of such a table it describes the primary key: seqno cid name desc coll key.
  const columns = await listOf(source, `PRAGMA main.index_xinfo(${tableText})`)
  const key = columns.filter(([, , , , , isKey]) => isKey === 1n)
  const terms = key.map(
    ([, , column, descends, collation]) =>
      `${quoted(String(column))} COLLATE ${quoted(String(collation))} ${descends === 0n ? 'ASC' : 'DESC'}`,
  )
  return `ORDER BY ${terms.join(', ')}`
}

/** Who waits is told of each row, and may end every call but a COMMIT. */
export interface RestoreWork {
  readonly signal: AbortSignal
  /** After so long without an answer to a small query the cluster counts as dead. */
  readonly answerMs: number
  /** Rejects if others have filled the database. */
  readonly checkTarget: (target: Client | Transaction) => Promise<void>
  readonly onRow: () => void
  /** Its `stored` columns have other values than in the file. */
  readonly onRecomputed: (table: TablePlan) => void
  /** Only the last COMMIT is left to do. */
  readonly onFinished: () => void
}

/** The transaction that gives tables their names: until it has the lock, others may fill the database. */
export async function inEmptyTarget(
  client: Client,
  { signal, checkTarget }: RestoreWork,
  act: (tx: Transaction) => Promise<void>,
): Promise<void> {
  const beforeCommit = new AbortController()
  const abort = (): void => beforeCommit.abort(signal.reason)
  const listen = (): void => {
    signal.throwIfAborted()
    signal.addEventListener('abort', abort)
  }
  const stopListening = (): void => signal.removeEventListener('abort', abort)
  const run = async (tx: Transaction): Promise<void> => {
    listen() // again, after a COMMIT that was refused
    await checkTarget(tx)
    await act(tx)
    stopListening()
  }
  listen()
  await client.transaction(run, { signal: beforeCommit.signal }).finally(stopListening)
}

// ---------------------------------------------------------------------------------------------------- rows

/**
 * First the kind of each value, then the values, texts as their bytes: a text may have NUL or be no UTF-8, and no
 * declared type may change a value on its way.
 */
function selectOf({ name, columns, order }: TablePlan): string {
  const kinds = joined(columns.map((column) => `substr(typeof(${column}), 1, 1)`))
  const values = columns.map(
    (column) => `CASE typeof(${column}) WHEN 'text' THEN CAST(${column} AS BLOB) ELSE ${column} END`,
  )
  return `SELECT ${kinds}, ${values.join(', ')} FROM ${quoted(name)} ${order}`
}

/** Rows as they are stored. */
export const storedRows = { rowMode: 'array', integers: 'bigint', dates: 'raw' } as const

/** What comes last, after tables, rows and indexes, and is quick. */
export async function finish(plan: RestorePlan, tx: Transaction): Promise<void> {
  // The rows have made counters, also where the file has none.
  if ((await tx.query(sequencesQuery)).length > 0) await tx.exec('DELETE FROM sqlite_sequence')
  else if (plan.sequences.length > 0) await tx.exec(makeSequences(plan))
  for (const pair of plan.sequences) await tx.exec('INSERT INTO sqlite_sequence (name, seq) VALUES (?, ?)', pair)
  if (plan.virtualTables.length > 0) await declareVirtualTables(plan, tx)
  for (const sql of plan.afterwards) await tx.exec(sql)
  await probeVirtualTables(plan, tx)
  for (const { name, value } of plan.pragmas) await tx.exec(`PRAGMA ${name} = ${value}`)
}

/**
 * As SQLite's VACUUM does it, by rows of the schema: their own tables are there and filled, which CREATE VIRTUAL TABLE would make
 * anew. So nothing need be known of a module, and an index that holds no content comes too.
 */
async function declareVirtualTables({ virtualTables }: RestorePlan, tx: Transaction): Promise<void> {
  // Such rows do not tell other connections that the schema has changed, and the file may have nothing else.
  const unused = quoted(virtualTables[0]!.name)
  await tx.exec(`CREATE VIEW ${unused} AS SELECT 1; DROP VIEW ${unused}`)
  await tx.exec('PRAGMA writable_schema = ON')
  for (const { name, sql } of virtualTables)
    await tx.exec("INSERT INTO sqlite_master (type, name, tbl_name, rootpage, sql) VALUES ('table', ?, ?, 0, ?)", [
      name,
      name,
      sql,
    ])
  await tx.exec('PRAGMA writable_schema = RESET')
}

/** Without its module one could not even be dropped. It may take its columns from a view. */
async function probeVirtualTables({ virtualTables }: RestorePlan, tx: Transaction): Promise<void> {
  for (const { name, sql } of virtualTables)
    await tx.query(probeOf(quoted(name), sql)).catch((cause: unknown) => {
      if (!(cause instanceof DqliteError) || cause.code !== 'SQLITE_ERROR') throw cause
      throw new DqliteError(
        'BAD_PARAMETER',
        `the leader cannot open the virtual table ${name}: ${cause.message}; nothing was restored: give the members its extension, or drop it in a copy of the file`,
        { cause },
      )
    })
}

/** FTS5 looks for its tokenizer only when it needs it. */
const probeOf = (table: string, sql: string): string =>
  /\busing\s+fts5\s*\(/i.test(sql) ? `SELECT 1 FROM ${table}('x') LIMIT 1` : `PRAGMA table_info(${table})`

/** Where rows go: a transaction, or several. What `exec` was given `stream` can read after `flush`. */
export interface RowTarget {
  /** Of values in one statement, unless it is one row. */
  readonly statementBytesMax: number
  /** Their number. Default: what every server takes. */
  readonly valuesMax?: number
  /** How often `stream` may begin, where the next leader has the rows, too. Default: once. */
  readonly readsMax?: number
  exec(sql: string, values: readonly SqlValue[]): Promise<unknown>
  flush?(): Promise<void>
  stream(sql: string): AsyncIterable<readonly SqlValue[]>
}

/** All rows of a table, into `to`, which has its columns; then reads them again. Throws DATA_CORRUPT if they are others. */
export async function copyRows(
  source: SqliteFile,
  table: TablePlan,
  target: RowTarget,
  { onRow, onRecomputed }: Pick<RestoreWork, 'onRow' | 'onRecomputed'>,
  to: string = table.name,
): Promise<void> {
  const digest = new RowsDigest()
  const rows = new Inserts(target, { ...table, name: to })
  for await (const row of source.rows(selectOf(table))) {
    digest.add(row)
    await rows.add(row)
    onRow()
  }
  await rows.flush()
  await target.flush?.()
  if (digest.end() !== (await digestAt(target, selectOf({ ...table, name: to }), onRow)))
    throw new DqliteError(
      'DATA_CORRUPT',
      `table ${table.name} did not arrive as it is in the file; nothing was restored`,
    )
  if (table.stored.length === 0) return
  const computed = { ...table, columns: table.stored }
  const there = await digestAt(target, selectOf({ ...computed, name: to }))
  if (there !== (await digestOf(source.rows(selectOf(computed))))) onRecomputed(table)
}

async function digestOf(rows: AsyncIterable<readonly SqlValue[]>, onRow?: () => void): Promise<string> {
  const digest = new RowsDigest()
  for await (const row of rows) {
    digest.add(row)
    onRow?.()
  }
  return digest.end()
}

/** A large table takes longer to read than a leader waits that hands over. */
async function digestAt(target: RowTarget, sql: string, onRow?: () => void): Promise<string> {
  for (let reads = 1; ; reads++) {
    try {
      return await digestOf(target.stream(sql), reads === 1 ? onRow : undefined)
    } catch (error) {
      const isLost = error instanceof DqliteError && leaderLost.has(error.code)
      if (!isLost || reads === (target.readsMax ?? 1)) throw error
    }
  }
}

/** Whether each table of the file has its rows, and no others, in the cluster. */
export async function hasSameRows(source: SqliteFile, plan: RestorePlan, target: Calls): Promise<boolean> {
  for (const sql of plan.tables.map(selectOf))
    if ((await digestOf(source.rows(sql))) !== (await digestOf(target.stream(sql, [], storedRows)))) return false
  return true
}

/** Of a file without tables they are all that there is to see. */
export async function hasSamePragmas(plan: RestorePlan, target: Calls): Promise<boolean> {
  for (const { name, value } of plan.pragmas) {
    const [row] = await target.query<[number]>(`PRAGMA ${name}`, [], { rowMode: 'array' })
    if (row?.[0] !== value) return false
  }
  return true
}

/** By kind: a text travels as its bytes, and 2.0 as INTEGER, as the client binds every whole number. */
const marks: Readonly<Record<string, string>> = { t: 'CAST(? AS TEXT)', r: 'CAST(? AS REAL)' }

/** Rows become statements of as many as fit. */
class Inserts {
  readonly #target: RowTarget
  readonly #into: string
  readonly #rowsMax: number
  #marks: string[] = []
  #values: SqlValue[] = []
  #bytes = 0

  constructor(target: RowTarget, { name, columns }: TablePlan) {
    this.#target = target
    this.#into = `INSERT INTO ${quoted(name)} (${columns.join(', ')}) VALUES`
    this.#rowsMax = Math.max(1, Math.floor((target.valuesMax ?? valuesMax) / columns.length))
  }

  async add([kinds, ...values]: readonly SqlValue[]): Promise<void> {
    let bytes = 0
    for (const value of values) bytes += value instanceof Uint8Array ? value.byteLength : 8
    if (this.#marks.length === this.#rowsMax || this.#bytes + bytes > this.#target.statementBytesMax) await this.flush()
    this.#marks.push(
      `(${String(kinds)
        .split(',')
        .map((kind) => marks[kind] ?? '?')
        .join(', ')})`,
    )
    this.#values.push(...values)
    this.#bytes += bytes
  }

  async flush(): Promise<void> {
    if (this.#marks.length === 0) return
    const [sql, values] = [`${this.#into} ${this.#marks.join(', ')}`, this.#values]
    this.#marks = []
    this.#values = []
    this.#bytes = 0
    await this.#target.exec(sql, values)
  }
}

/** The same for the same rows in the same order. */
class RowsDigest {
  readonly #hash = createHash('sha256')

  add(row: readonly SqlValue[]): void {
    for (const value of row) {
      const bytes = value instanceof Uint8Array ? value : Buffer.from(Object.is(value, -0) ? '-0' : String(value))
      this.#hash.update(`${bytes.byteLength}:`).update(bytes)
    }
  }

  end(): string {
    return this.#hash.digest('hex')
  }
}
