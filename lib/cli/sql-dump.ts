/**
 * A database as SQL that makes it again. Reads through any client or transaction; of rows a batch at a time is in memory.
 */
import { isUtf8 } from 'node:buffer'
import type { Calls } from '../client/calls.js'
import { outline, quoted, withoutComments } from '../client/sql-text.js'

interface Entry {
  readonly type: string
  readonly name: string
  readonly sql: string
  readonly tbl_name: string
}

/** Up to its first NUL. */
const text = (column: string): string => `substr(${column} || '', 1)`

/**
 * `sqlite_master` as SQLite reads it: it takes a blob for a text, and `Table` for `table`, and its checks say nothing of either.
 * Without `lower`, which members may have replaced.
 */
export const schemaRows = `(SELECT rowid AS place, rootpage, ${text('sql')} AS sql, ${text('tbl_name')} AS tbl_name, ${text('name')} COLLATE NOCASE AS name,
  CASE ${text('type')} COLLATE NOCASE WHEN 'table' THEN 'table' WHEN 'index' THEN 'index' WHEN 'view' THEN 'view' ELSE 'trigger' END AS type
  FROM sqlite_master)`

export const schemaQuery = `SELECT type, name, sql, tbl_name FROM ${schemaRows}
  WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY type = 'table' DESC, place`

// The functions of PRAGMAs are in every schema: in `main` a table may have the same name.

/** Columns that can be written: generated ones are not among them. */
const columnsQuery = "SELECT name FROM temp.pragma_table_xinfo(?, 'main') WHERE hidden = 0 ORDER BY cid"

/** Is the rowid a value of its own? Not where it is the key, which then has no index, nor WITHOUT ROWID. */
const ownRowidQuery = `SELECT NOT EXISTS (SELECT 1 FROM temp.pragma_table_info(?1, 'main') WHERE pk)
  OR EXISTS (SELECT 1 FROM temp.pragma_index_list(?1, 'main') i, temp.pragma_index_xinfo(i.name, 'main') c
    WHERE i.origin = 'pk' AND c.cid = -1)`
const takenNamesQuery = "SELECT lower(name) FROM temp.pragma_table_xinfo(?, 'main')"
export const rowidNames = ['rowid', '_rowid_', 'oid']

/** The quote() of older members says Inf, which is a name in SQL; and a text ends for it with a NUL. */
const literalOf = (column: string): string =>
  `CASE typeof(${column}) WHEN 'real' THEN replace(quote(${column}), 'Inf', '9e999') ` +
  `WHEN 'text' THEN iif(instr(${column}, char(0)), 'CAST(x''' || hex(${column}) || ''' AS TEXT)', quote(${column})) ` +
  `ELSE quote(${column}) END`

/** With commas between them. In halves: SQLite takes no expression that is deeper than 1000. */
export function joined(literals: readonly string[]): string {
  if (literals.length === 1) return literals[0]!
  const half = literals.length >> 1
  return `(${joined(literals.slice(0, half))} || ',' || ${joined(literals.slice(half))})`
}

/** Literals from their bytes. SQLite keeps texts that are not UTF-8, which no string can hold. */
function exactly(literals: Uint8Array): string {
  const bytes = Buffer.from(literals)
  if (isUtf8(bytes)) return bytes.toString()
  const text = bytes.toString('latin1')
  let exact = ''
  let at = 0
  // By hand: a pattern would need stack for each doubled quote.
  for (let start; (start = text.indexOf("'", at)) >= 0;) {
    exact += text.slice(at, start)
    at = start
    while (text[at] === "'") at = text.indexOf("'", at + 1) + 1 || text.length
    const literal = text.slice(start, at)
    exact += /[\x80-\xff]/.test(literal)
      ? `CAST(x'${Buffer.from(literal.slice(1, -1).replaceAll("''", "'"), 'latin1').toString('hex')}' AS TEXT)`
      : literal
  }
  return exact + text.slice(at)
}

/** A dump is for a database in UTF-8: so must be the bytes that `literalOf` gives for a text. Within a text quotes are doubled. */
const fromUtf16 = (literals: string, isBigEndian: boolean): string =>
  literals.replace(/(?<=CAST\(x')[0-9A-F]+(?=' AS TEXT\))/g, (hex) => {
    const bytes = Buffer.from(hex, 'hex')
    return Buffer.from((isBigEndian ? bytes.swap16() : bytes).toString('utf16le')).toString('hex')
  })

export const createsVirtualTable = (sql: string): boolean => /^create\s+virtual\b/i.test(sql)
const isVirtual = ({ type, sql }: Entry): boolean => type === 'table' && createsVirtualTable(sql)
/** Made and filled by the modules of virtual tables, or only named as if they were. */
const shadowsQuery = "SELECT name FROM temp.pragma_table_list WHERE type = 'shadow' AND schema = 'main'"
/** Where AUTOINCREMENT goes on. It outlives the last such table, and nothing else makes it. */
const sequences = 'sqlite_sequence'
const sequencesQuery = `SELECT count(*) FROM ${schemaRows} WHERE name = '${sequences}'`

/** At either an INSERT ends: each is a round trip when the dump is read. A longer row has one of its own. */
const insertRowsMax = 100
const insertCharactersMax = 16 * 1024 // fit the least `requestBytesMax`

/** At either a part is committed. A row is a line, and may change a page of each index. */
const partLinesMax = 100
const partCharactersMax = 1024 * 1024

/** `isInParts`: as many small transactions instead of one. */
export async function* sqlDump(
  target: Calls,
  signal: AbortSignal | undefined,
  isInParts: boolean,
): AsyncGenerator<string> {
  let [lines, characters] = [0, 0]
  for await (const sql of dumpStatements(target, signal, isInParts)) {
    if (isInParts && (lines >= partLinesMax || characters >= partCharactersMax)) {
      yield 'COMMIT;\nBEGIN;\n'
      lines = characters = 0
    }
    lines += sql.split('\n', partLinesMax + 1).length - 1
    characters += sql.length
    yield sql
  }
}

/** `hasIndexesFirst`: slower to read again, but no statement writes a whole index. */
async function* dumpStatements(
  target: Calls,
  signal: AbortSignal | undefined,
  hasIndexesFirst: boolean,
): AsyncGenerator<string> {
  const firstColumn = async <T>(sql: string, values: readonly string[] = []): Promise<T[]> =>
    (await target.query<[T]>(sql, values, { rowMode: 'array', signal })).map(([value]) => value)
  const schema = await target.query<Entry & Record<string, never>>(schemaQuery, [], { signal })
  // After the schema, with which a connection learns the encoding.
  const [letterA] = await firstColumn<string>("SELECT hex('a')")
  const rowType = letterA === '61' ? 'BLOB' : 'TEXT' // or it is in UTF-16
  async function* rowsOf(name: string): AsyncGenerator<string> {
    const columns = (await firstColumn<string>(columnsQuery, [name])).map(quoted)
    // Others may refer to rowids: an index of words does, and would find the wrong rows.
    if ((await firstColumn<number>(ownRowidQuery, [name]))[0]) {
      const taken = await firstColumn<string>(takenNamesQuery, [name])
      const rowid = rowidNames.find((each) => !taken.includes(each))
      if (rowid !== undefined) columns.unshift(rowid)
    }
    const values = joined(columns.map(literalOf))
    // With its schema, as in all questions about it: a temporary table may have the same name.
    const select = `SELECT CAST(${values} AS ${rowType}) FROM main.${quoted(name)}`
    const rows = target.stream<[string | Uint8Array]>(select, [], { rowMode: 'array', signal })
    const into = `INSERT INTO ${quoted(name)} (${columns.join(',')}) VALUES`
    let [list, count] = ['', 0]
    for await (const [row] of rows) {
      const literals = typeof row === 'string' ? fromUtf16(row, letterA === '0061') : exactly(row)
      if (count === insertRowsMax || (count > 0 && list.length + literals.length > insertCharactersMax)) {
        yield `${into}${list};\n`
        count = 0
      }
      list = count++ === 0 ? `(${literals})` : `${list},\n(${literals})`
    }
    if (count > 0) yield `${into}${list};\n`
  }

  const virtual = schema.filter(isVirtual)
  const shadows = new Set(virtual.length === 0 ? [] : await firstColumn<string>(shadowsQuery))
  const isShadow = ({ type, name }: Entry): boolean => type === 'table' && shadows.has(name) // a trigger may be named alike
  const plain = schema.filter((entry) => !isVirtual(entry) && !isShadow(entry))
  const last = new Set(plain.filter(({ type }) => type !== 'table' && type !== 'view'))
  yield 'PRAGMA foreign_keys=OFF;\nBEGIN;\n'
  for (const { name, sql } of plain.filter(({ type }) => type === 'table')) {
    yield statement(sql)
    for (const entry of hasIndexesFirst ? last : []) {
      if (entry.type !== 'index' || entry.tbl_name !== name) continue
      last.delete(entry)
      yield statement(entry.sql)
    }
    yield* rowsOf(name)
  }
  // FTS4 may take its columns from one.
  for (const { sql } of plain.filter(({ type }) => type === 'view')) yield statement(sql)
  // They make their shadow tables, which then get what was in them.
  for (const { sql } of virtual) yield statement(sql)
  for (const { sql } of schema.filter(isShadow)) yield statement(sql.replace(/^CREATE TABLE/, '$& IF NOT EXISTS'))
  const hasSequences =
    schema.some(({ sql }) => /\bautoincrement\b/i.test(outline(sql))) &&
    (await firstColumn<number>(sequencesQuery))[0]! > 0
  for (const name of hasSequences ? [...shadows, sequences] : shadows) {
    yield `DELETE FROM ${quoted(name)};\n`
    yield* rowsOf(name)
  }
  for (const { sql } of last) yield statement(sql)
  for (const pragma of ['user_version', 'application_id']) {
    const [value] = await firstColumn<number>(`PRAGMA ${pragma}`)
    if (value !== 0) yield `PRAGMA ${pragma}=${value};\n`
  }
  yield 'COMMIT;\n'
}

/** A comment at its end would swallow the semicolon; SQLite keeps one that was never closed, too. */
export function statement(sql: string): string {
  const end = [';', '\n;'].find((each) => withoutComments(sql + each).endsWith(';')) ?? ' */;'
  return `${sql}${end}\n`
}
