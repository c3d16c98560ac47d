/**
 * A Kysely dialect over the database API. Compiling and introspection are Kysely's own for SQLite; here is what
 * differs: many connections, transactions across them, inserted ids, streams. Does not know how statements reach the
 * cluster.
 *
 * @module dqlite/kysely
 */
import {
  CompiledQuery,
  SqliteAdapter,
  SqliteIntrospector,
  SqliteQueryCompiler,
  type DatabaseConnection,
  type DatabaseIntrospector,
  type Dialect,
  type Driver,
  type Kysely,
  type QueryCompiler,
  type QueryResult,
  type TransactionSettings,
} from 'kysely'
import { Client } from '../client/client.js'
import { hear, stopHearing } from '../client/deadline.js'
import { quoted } from '../client/sql-text.js'
import { DqliteError } from '../errors.js'
import { refuseUnknown } from '../options.js'
import { checkDatabase, nothing } from './adapter-connection.js'
import { LentConnection } from './lent-connection.js'

export interface DqliteDialectOptions {
  /** `app.db(name)` or what `connect` gave. It stays yours: `destroy()` does not close it. */
  readonly database: Client
}

export class DqliteDialect implements Dialect {
  readonly #database: Client

  constructor(options: DqliteDialectOptions) {
    // As the other adapters take it.
    if (options instanceof Client)
      throw new DqliteError('BAD_OPTION', 'DqliteDialect takes options, not a database: give { database: db }')
    refuseUnknown('DqliteDialect', options, { database: true })
    checkDatabase(options.database)
    this.#database = options.database
  }

  createAdapter(): SqliteAdapter {
    return new DqliteAdapter(this.#database)
  }

  createDriver(): Driver {
    return new DqliteDriver(this.#database)
  }

  createIntrospector(database: Kysely<unknown>): DatabaseIntrospector {
    return new SqliteIntrospector(database)
  }

  createQueryCompiler(): QueryCompiler {
    return new SqliteQueryCompiler()
  }
}

/** The end of the last migration through each client that was begun without a transaction around it. */
const migrations = new WeakMap<Client, Promise<void>>()

class DqliteAdapter extends SqliteAdapter {
  readonly #database: Client
  #endMigration: (() => void) | undefined

  constructor(database: Client) {
    super()
    this.#database = database
  }

  /** Kysely gives out one connection at a time for SQLite's, and a query beside a transaction would wait for ever. */
  override get supportsMultipleConnections(): boolean {
    return true
  }

  /** Migrations run in one transaction, which holds the database's write lock: that keeps two migrators apart. */
  override get supportsTransactionalDdl(): boolean {
    return true
  }

  /**
   * For `disableTransactions`: migrators of this process go one after the other, as on the one connection of SQLite's
   * dialect. Not inside a transaction of the caller's, which has the write lock that the one before us may need.
   */
  override async acquireMigrationLock(db: Kysely<unknown>): Promise<void> {
    if (db.isTransaction) return
    const before = migrations.get(this.#database)
    const { promise: ended, resolve: end } = Promise.withResolvers<void>()
    migrations.set(this.#database, ended)
    await before
    this.#endMigration = end
  }

  override async releaseMigrationLock(db: Kysely<unknown>): Promise<void> {
    if (!db.isTransaction) this.#endMigration?.()
  }
}

/** Connections cost nothing: the client has the sessions, and their number its limits. */
class DqliteDriver implements Driver {
  readonly #database: Client

  constructor(database: Client) {
    this.#database = database
  }

  async init(): Promise<void> {
    // The client connects by itself.
  }

  async acquireConnection(): Promise<DqliteConnection> {
    return new DqliteConnection(this.#database)
  }

  // Said as texts, which the connection understands: so that Kysely's `log` shows them.

  /** Every isolation level is at most what there is: serializable. What only reads need not wait for writers. */
  async beginTransaction(connection: DqliteConnection, { accessMode }: TransactionSettings): Promise<void> {
    await connection.say(accessMode === 'read only' ? 'begin deferred' : 'begin')
  }

  async commitTransaction(connection: DqliteConnection): Promise<void> {
    await connection.endTransaction('commit')
  }

  async rollbackTransaction(connection: DqliteConnection): Promise<void> {
    await connection.endTransaction('rollback')
  }

  async savepoint(connection: DqliteConnection, name: string): Promise<void> {
    await connection.say(`savepoint ${quoted(name)}`)
  }

  async rollbackToSavepoint(connection: DqliteConnection, name: string): Promise<void> {
    await connection.say(`rollback to ${quoted(name)}`)
  }

  async releaseSavepoint(connection: DqliteConnection, name: string): Promise<void> {
    await connection.say(`release ${quoted(name)}`)
  }

  async releaseConnection(connection: DqliteConnection): Promise<void> {
    await connection.inner.release('db.transaction() or db.connection()')
  }

  async destroy(): Promise<void> {
    // The client is the caller's.
  }
}

class DqliteConnection implements DatabaseConnection {
  readonly inner: LentConnection
  #running = new AbortController()
  /** Ours, which are waited for: they are not cancelled with a query before them, and its failure may be theirs. */
  readonly #said = new WeakSet<CompiledQuery>()

  constructor(database: Client) {
    this.inner = new LentConnection(database)
  }

  /** For `inflightQueryAbortStrategy: 'cancel query'`, by which Kysely ends a query whose signal was aborted. */
  async cancelQuery(): Promise<void> {
    this.#running.abort()
    this.#running = new AbortController()
  }

  async endTransaction(word: 'commit' | 'rollback'): Promise<void> {
    await this.inner.admitNothingDuring(this.say(word))
  }

  async say(sql: string): Promise<void> {
    const query = CompiledQuery.raw(sql)
    this.#said.add(query)
    await this.executeQuery(query)
  }

  async executeQuery<R>(query: CompiledQuery): Promise<QueryResult<R>> {
    this.inner.admit()
    const signal = this.#said.has(query) ? undefined : this.#running.signal
    const { rows, changes, lastInsertRowid } = await this.inner
      .execute<R>(query.sql, query.parameters, signal)
      .catch((error: unknown) => {
        if (isCancelled(error, signal)) return nothing()
        throw error
      })
    return {
      rows,
      ...(changes !== undefined && { numAffectedRows: BigInt(changes) }),
      ...(lastInsertRowid !== undefined && { insertId: BigInt(lastInsertRowid) }),
    }
  }

  /** Kysely reads no further once the signal is aborted. */
  async *streamQuery<R>(
    { sql, parameters }: CompiledQuery,
    chunkRows = 1,
    { signal }: { readonly signal?: AbortSignal | undefined } = {},
  ): AsyncIterableIterator<QueryResult<R>> {
    if (!(Number.isInteger(chunkRows) && chunkRows > 0))
      throw new DqliteError('BAD_OPTION', `the chunk size of a stream is ${chunkRows}; it must be a positive integer`)
    this.inner.admit()
    let rows: R[] = []
    // A transaction would be lost with a query that is aborted.
    const inTime = this.inner.isInTransaction ? undefined : signal
    const source = this.inner.stream(sql, parameters, inTime)
    // There it is left instead, and at once: Kysely says COMMIT without waiting for this generator.
    const leave = (): void => void source[Symbol.asyncIterator]().return?.()
    if (signal !== undefined && inTime === undefined) hear(signal, leave)
    try {
      for await (const row of source) {
        if (rows.push(row as R) < chunkRows) continue
        yield { rows }
        rows = []
      }
    } catch (error) {
      if (isCancelled(error, signal)) return
      throw error
    } finally {
      if (signal !== undefined) stopHearing(signal, leave)
    }
    if (rows.length > 0) yield { rows }
  }
}

/** Nobody waits for a cancelled query any more, and Kysely prints what such a one throws. */
const isCancelled = (error: unknown, signal: AbortSignal | undefined): boolean =>
  signal?.aborted === true && error instanceof DqliteError && error.code === 'ABORTED'
