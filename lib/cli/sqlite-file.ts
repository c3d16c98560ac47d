/**
 * A plain SQLite file, opened in memory with the engine's SQLite: whether it is whole, and its rows. Knows which files the
 * engine can take. Changes nothing on disk, and knows no cluster.
 */
import { createReadStream } from 'node:fs'
import { realpath, stat } from 'node:fs/promises'
import { literal, quoted } from '../client/sql-text.js'
import type { SqlValue } from '../codec/tuple.js'
import type { Connection } from '../engine/connection.js'
import { pageBytes as enginePageBytes } from '../engine/database.js'
import { Engine } from '../engine/engine.js'
import { DqliteError } from '../errors.js'
import { rowsOf } from '../node/local-rows.js'
import { schemaRows } from './sql-dump.js'
import { pageBytesOf } from './wal-merge.js'

/** The last is what SQLite says of a key whose collation it lacks. */
const needsMore =
  /^(?:unknown|no such) function: |\(\) failed: only the members have it$|^no such (?:module|collation sequence): |^no query solution$/
/** All that it says of an index of words without its tokenizer, or without its content or what that needs; of a damaged one, too. */
const vague = /^SQL logic error$|^no such table: /
const mayNeedMore = /\b(?:tokenize|content)\s*=/i

/** Its rows: name, whether it is built in, `s` for a scalar one, encoding, number of values, flags. It needs no schema. */
export const functionsQuery = 'PRAGMA function_list'
export type MembersFunctions = () => Promise<readonly (readonly SqlValue[])[]>
const deterministic = 1

/** Of a file, which may be larger than readFile takes. */
const partBytes = 16 * 1024 * 1024
/** SQLite's: no database is shorter. */
const pageBytesMin = 512

/** A row that a CHECK would refuse now is no damage, and comes back like any other: the CHECK may look at the clock. */
export const checksOff = 'PRAGMA ignore_check_constraints = ON'

/** By an expression, with a condition, or of a generated column that is not stored. */
const computedIndexesQuery = `SELECT i.name, i.partial FROM sqlite_master t, temp.pragma_index_list(t.name) i, temp.pragma_index_xinfo(i.name) c
  WHERE t.type = 'table' AND t.rootpage > 0
    AND (i.partial OR c.cid = -2 OR c.cid IN (SELECT cid FROM temp.pragma_table_xinfo(t.name) WHERE hidden = 2))`
const indexDiffers =
  /^row \d+ (?:missing|values differ) from index (.*)$|^index (.*) stores an imprecise floating-point /s
/** Computing explains that only for an index with a condition. */
const countDiffers = /^wrong # of entries in index (.*)$/s

/**
 * Declares every tree of the file an index that promises nothing, of a new table. SQLite then checks pages, cells, overflow chains and
 * the free list without a function or collation. Never committed.
 */
const asBareTrees = [
  'BEGIN',
  'PRAGMA writable_schema = ON',
  'CREATE TABLE sqlite_trees (a)',
  "UPDATE sqlite_master SET rowid = -1 WHERE name = 'sqlite_trees'", // before its indexes
  'DELETE FROM sqlite_master WHERE NOT ifnull(rootpage, 0)',
  `UPDATE sqlite_master SET type = 'index', name = 'tree' || rowid, tbl_name = 'sqlite_trees',
    sql = 'CREATE INDEX tree' || rowid || ' ON sqlite_trees (a) WHERE a' WHERE rowid >= 0`,
  'PRAGMA writable_schema = RESET',
]

export class SqliteFile {
  readonly #engine: Engine
  #connection: Connection

  private constructor(engine: Engine, connection: Connection) {
    this.#engine = engine
    this.#connection = connection
  }

  /** The bytes of the file, in parts, or a sentence about why they cannot be used. */
  static async read(file: string): Promise<readonly Buffer[]> {
    const log = await logBeside(file)
    if (log !== undefined)
      throw new DqliteError(
        'BAD_PARAMETER',
        `${log} holds a part of the database: end what uses it, and make them one file: sqlite3 ${file} 'PRAGMA journal_mode=PERSIST; PRAGMA journal_mode=DELETE'`,
      )
    try {
      const parts: Buffer[] = []
      const stream: AsyncIterable<Buffer> = createReadStream(file, { highWaterMark: partBytes })
      for await (const part of stream) {
        // A pipe may bring the header in pieces.
        if (parts.length === 1 && parts[0]!.length < pageBytesMin) parts[0] = Buffer.concat([parts[0]!, part])
        else parts.push(part)
      }
      return parts
    } catch (cause) {
      throw new DqliteError('BAD_PARAMETER', `cannot read ${file}`, { cause })
    }
  }

  /**
   * The file's bytes in parts, the first of which has the header; none is looked at after the next was asked for. Throws a
   * sentence that names the file.
   */
  static async open(
    file: string,
    byteLength: number,
    parts: Iterable<Buffer> | AsyncIterable<Buffer>,
  ): Promise<SqliteFile> {
    const engine = Engine.create()
    try {
      const database = engine.database('file')
      const restore = database.restore(byteLength)
      let isFirst = true
      for await (const part of parts) {
        if (isFirst) {
          checkHeader(file, part)
          // In memory it has a log.
          const header = Buffer.from(part.subarray(0, 100))
          header.writeUInt16BE(0x0202, 18)
          restore.write(header)
        }
        restore.write(isFirst ? part.subarray(100) : part)
        isFirst = false
      }
      if (isFirst) checkHeader(file, Buffer.alloc(0))
      if (byteLength % enginePageBytes !== 0)
        throw new DqliteError(
          'BAD_PARAMETER',
          `${file} ends amid a page: it is cut short, or else VACUUM INTO makes a copy that does not`,
        )
      restore.finish()
      return new SqliteFile(engine, database.connect())
    } catch (cause) {
      await engine.close()
      if (!(cause instanceof DqliteError) || cause.code === 'BAD_PARAMETER' || cause.code === 'OUT_OF_MEMORY')
        throw cause
      throw new DqliteError('DATA_CORRUPT', `${file} cannot be opened`, { cause })
    }
  }

  /**
   * What SQLite finds wrong with it; undefined: nothing. A table whose schema needs what only the members have is not compared
   * with its indexes; of one that is stored in the order of their collation only the pages are checked, not the rows.
   *
   * A function of theirs that has the name of one of SQLite's is not missed here: SQLite takes its own, and finds an index
   * damaged, or the schema. So if anything is found, `membersFunctions` is asked for their rows of `functionsQuery`.
   */
  async problem(membersFunctions?: MembersFunctions): Promise<string | undefined> {
    const found = await this.#problem()
    if (found === undefined || membersFunctions === undefined) return found
    const ours: SqlValue[][] = []
    try {
      for await (const row of this.rows(functionsQuery)) ours.push(row)
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      return found // too damaged to be looked at
    }
    let theirs
    try {
      theirs = await membersFunctions()
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      return `${found}; unless the members have replaced a function of SQLite's, which they could not be asked: ${error.message}`
    }
    const names = new Set(ours.map(([name]) => name))
    const same = new Set(ours.map(String))
    const replaced = theirs.filter(
      (row) => names.has(row[0]) && Number(row[1]) === 0 && row[2] === 's' && !same.has(String(row)),
    )
    if (replaced.length === 0) return found
    const call = (): never => {
      throw new Error('only the members have it')
    }
    this.#engine.addFunctions(
      replaced.map(([name, , , , count]) => ({
        name: String(name),
        arguments: Math.max(-1, Number(count)),
        flags: deterministic,
        call,
      })),
    )
    this.#connection = this.#engine.database('file').connect()
    return this.#problem()
  }

  /**
   * A sentence, if all of the `problem` is that indexes hold other results than are computed here. Versions of SQLite differ in
   * `round()` and in the digits of a REAL as a text, so a healthy database of C dqlite may have such.
   */
  async mereDoubt(): Promise<string | undefined> {
    const computed = new Map<SqlValue | undefined, { readonly isPartial: boolean }>()
    const differing = new Set<string | undefined>()
    try {
      for await (const [name, partial] of this.rows(computedIndexesQuery))
        computed.set(name, { isPartial: partial === 1n })
      if (computed.size === 0) return undefined
      for await (const [finding] of this.rows(`PRAGMA integrity_check(${2 ** 31 - 1})`)) {
        const match = indexDiffers.exec(String(finding))
        const name = match?.[1] ?? match?.[2] ?? countDiffers.exec(String(finding))?.[1]
        const index = computed.get(name)
        if (index === undefined || (match === null && !index.isPartial)) return undefined
        differing.add(name)
      }
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      return undefined // the problem stands
    }
    return `index ${[...differing].join(', ')} holds other results than our SQLite computes from the rows: another version has made it, or it or a row is damaged`
  }

  async #problem(): Promise<string | undefined> {
    const found = (await this.#check(checksOff)) ?? (await this.#check('PRAGMA integrity_check(3)'))
    if (found === undefined || !(needsMore.test(found) || vague.test(found))) return found
    const tables: SqlValue[][] = []
    for await (const row of this.rows(`SELECT name, rootpage, sql FROM ${schemaRows} WHERE type = 'table'`))
      tables.push(row)
    for (const [table, rootPage, sql] of tables) {
      const name = String(table)
      const alone = await this.#check(`PRAGMA integrity_check(${literal(name)})`)
      if (alone === undefined || (vague.test(alone) && mayNeedMore.test(String(sql)))) continue
      if (!needsMore.test(alone)) return vague.test(alone) ? `table ${name}: ${alone}` : alone
      if (rootPage === 0n) continue // virtual: what it stores is in tables of its own
      const problem = await this.#checkRecords(name)
      if (problem !== undefined && !needsMore.test(problem)) return problem
    }
    return this.#checkTrees()
  }

  /** To tell the types of a row SQLite reads all of its header, and compares that with its length. */
  async #checkRecords(table: string): Promise<string | undefined> {
    const types: string[] = []
    for await (const [, name, , , , , hidden] of this.rows(`PRAGMA table_xinfo(${literal(table)})`))
      if (hidden !== 2n) types.push(`typeof(${quoted(String(name))})`)
    return this.#check(`SELECT 'ok' FROM ${quoted(table)} NOT INDEXED WHERE 'none' IN (${types.join()})`)
  }

  async #checkTrees(): Promise<string | undefined> {
    const connection = this.#engine.database('file').connect()
    try {
      for (const sql of asBareTrees) {
        const problem = await this.#check(sql, connection)
        if (problem !== undefined) return problem
      }
      return await this.#check('PRAGMA quick_check(3)', connection)
    } finally {
      await connection.close()
    }
  }

  /** What the query says, or fails with, other than ok. */
  async #check(sql: string, connection = this.#connection): Promise<string | undefined> {
    const found: string[] = []
    try {
      for await (const [text] of rowsOf(connection, sql, {})) if (text !== 'ok') found.push(String(text))
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      found.push(error.message) // too damaged to be looked at
    }
    return found.length === 0
      ? undefined
      : found.join('\n').replace('*** in database main ***\n', '').replaceAll('\n', '; ')
  }

  rows(sql: string): AsyncGenerator<SqlValue[]> {
    return rowsOf(this.#connection, sql, { integers: 'bigint', dates: 'raw' })
  }

  async close(): Promise<void> {
    await this.#engine.close()
  }
}

/** A log or journal that SQLite would apply to a file of this name. It keeps them beside the file that a link leads to. */
export async function logBeside(file: string): Promise<string | undefined> {
  const real = await realpath(file).catch(() => file) // who needs the file says why it is not there
  for (const log of [`${real}-wal`, `${real}-journal`]) {
    const found = await stat(log).catch((cause: NodeJS.ErrnoException) => {
      if (['ENOENT', 'ENOTDIR', 'ENAMETOOLONG'].includes(cause.code ?? '')) return undefined
      throw new DqliteError('DISK_FAILED', `cannot tell whether there is a ${log}: ${cause.message}`, { cause })
    })
    if (found !== undefined && found.size > 0) return log
  }
  return undefined
}

function checkHeader(file: string, header: Buffer): void {
  if (header.length < pageBytesMin || header.toString('latin1', 0, 15) !== 'SQLite format 3')
    throw new DqliteError(
      'BAD_PARAMETER',
      `${file} is no SQLite database; unpack it if it is compressed, and read SQL with dqlite shell … DATABASE < ${file}`,
    )
  if (pageBytesOf(header) !== enginePageBytes)
    throw new DqliteError(
      'BAD_PARAMETER',
      `${file} has pages of ${pageBytesOf(header)} bytes, dqlite's have ${enginePageBytes}: run PRAGMA journal_mode=DELETE; PRAGMA page_size=${enginePageBytes}; VACUUM on a copy`,
    )
}
