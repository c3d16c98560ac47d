/**
 * A database as SQL that makes it again. Reads through any client or transaction; of rows a batch at a time is in memory.
 */
import { isUtf8 } from 'node:buffer'
import type { Calls } from '../client/calls.js'
import { quoted } from '../client/sql-text.js'

interface Entry {
  readonly type: string
  readonly name: string
  readonly sql: string
}

export const schemaQuery =
  "SELECT type, name, sql, tbl_name FROM sqlite_master WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY type = 'table' DESC, rowid"

/** Columns that can be written: generated ones are not among them. */
export const columnsQuery = 'SELECT name FROM pragma_table_xinfo(?) WHERE hidden = 0 ORDER BY cid'

/** The quote() of older members says Inf, which is a name in SQL; and a text ends for it with a NUL. */
const literalOf = (column: string): string =>
  `CASE typeof(${column}) WHEN 'real' THEN replace(quote(${column}), 'Inf', '9e999') ` +
  `WHEN 'text' THEN iif(instr(${column}, char(0)), 'CAST(x''' || hex(${column}) || ''' AS TEXT)', quote(${column})) ` +
  `ELSE quote(${column}) END`

/** Literals from their bytes. SQLite keeps texts that are not UTF-8, which no string can hold. */
function exactly(literals: Uint8Array): string {
  const bytes = Buffer.from(literals)
  if (isUtf8(bytes)) return bytes.toString()
  return bytes.toString('latin1').replace(/(?:'[^']*')+/g, (literal) => {
    if (!/[\x80-\xff]/.test(literal)) return literal
    return `CAST(x'${Buffer.from(literal.slice(1, -1).replaceAll("''", "'"), 'latin1').toString('hex')}' AS TEXT)`
  })
}

const isVirtual = ({ type, sql }: Entry): boolean => type === 'table' && /^create\s+virtual\b/i.test(sql)
/** Made and filled by the modules of virtual tables. */
const shadowsQuery = "SELECT name FROM pragma_table_list WHERE type = 'shadow' AND schema = 'main'"
/** Where AUTOINCREMENT goes on. */
const sequences = 'sqlite_sequence'
const sequencesQuery = `SELECT count(*) FROM sqlite_master WHERE name = '${sequences}'`

export async function* sqlDump(target: Calls, signal: AbortSignal | undefined): AsyncGenerator<string> {
  const firstColumn = async <T>(sql: string, values: readonly string[] = []): Promise<T[]> =>
    (await target.query<[T]>(sql, values, { rowMode: 'array', signal })).map(([value]) => value)
  const rowType = (await firstColumn<string>("SELECT hex('a')"))[0] === '61' ? 'BLOB' : 'TEXT' // or it is in UTF-16
  async function* rowsOf(name: string): AsyncGenerator<string> {
    const columns = (await firstColumn<string>(columnsQuery, [name])).map(quoted)
    const values = columns.map(literalOf).join(` || ',' || `)
    const rows = target.stream<[string | Uint8Array]>(`SELECT CAST(${values} AS ${rowType}) FROM ${quoted(name)}`, [], {
      rowMode: 'array',
      signal,
    })
    const into = `INSERT INTO ${quoted(name)} (${columns.join(',')}) VALUES`
    for await (const [row] of rows) yield `${into}(${typeof row === 'string' ? row : exactly(row)});\n`
  }

  const schema = await target.query<Entry & Record<string, never>>(schemaQuery, [], { signal })
  const virtual = schema.filter(isVirtual)
  const shadows = new Set(virtual.length === 0 ? [] : await firstColumn<string>(shadowsQuery))
  const plain = schema.filter((entry) => !isVirtual(entry) && !shadows.has(entry.name))
  yield 'PRAGMA foreign_keys=OFF;\nBEGIN;\n'
  for (const { name, sql } of plain.filter(({ type }) => type === 'table')) {
    yield statement(sql)
    yield* rowsOf(name)
  }
  // They make their shadow tables, which then get what was in them.
  for (const { sql } of virtual) yield statement(sql)
  const filled = (await firstColumn<number>(sequencesQuery))[0]! > 0 ? [...shadows, sequences] : shadows
  for (const name of filled) {
    yield `DELETE FROM ${quoted(name)};\n`
    yield* rowsOf(name)
  }
  for (const { sql } of plain.filter(({ type }) => type !== 'table')) yield statement(sql)
  yield 'COMMIT;\n'
}

/** A comment at its end would swallow the semicolon. */
const statement = (sql: string): string => (/--[^\n]*$/.test(sql) ? `${sql}\n;\n` : `${sql};\n`)
