/**
 * A Drizzle driver over the database API: its own session and transactions, with Drizzle's dialect for SQLite and the
 * mapping of rows from its remote driver. Does not know how statements reach the cluster.
 *
 * @module dqlite/drizzle
 */
import {
  createTableRelationsHelpers,
  DefaultLogger,
  entityKind,
  extractTablesRelationalConfig,
  sql,
  type DrizzleConfig,
  type ExtractTablesWithRelations,
  type Query,
  type RelationalSchemaConfig,
  type TablesRelationalConfig,
} from 'drizzle-orm'
import type { BatchItem, BatchResponse } from 'drizzle-orm/batch'
import { NoopCache, type Cache } from 'drizzle-orm/cache/core'
import { NoopLogger, type Logger } from 'drizzle-orm/logger'
import { readMigrationFiles, type MigrationConfig } from 'drizzle-orm/migrator'
import {
  BaseSQLiteDatabase,
  SQLiteAsyncDialect,
  SQLiteSession,
  SQLiteTransaction,
  type SQLiteTransactionConfig,
} from 'drizzle-orm/sqlite-core'
import { RemotePreparedQuery, type RemoteCallback } from 'drizzle-orm/sqlite-proxy'
import type { Row } from '../client/row-shape.js'
import type { Client } from '../client/client.js'
import { countsChanges, onlyReads } from '../client/sql-text.js'
import { Transaction } from '../client/transaction.js'
import { DqliteError } from '../errors.js'
import { refuseUnknown } from '../options.js'
import {
  checkDatabase,
  execute,
  hasInserted,
  plain,
  raw,
  refuseLoneForeignKeysOff,
  valuesOf,
  type Answer,
} from './adapter-connection.js'
import { pastCache } from './drizzle-cache.js'
import { inMigration } from './sql-migrations.js'

/** Drizzle's own; the compiler says when one is missing. */
const optionNames: Readonly<Record<keyof DrizzleConfig, true>> = {
  logger: true,
  schema: true,
  casing: true,
  cache: true,
}
const transactionOptionNames: Readonly<Record<keyof SQLiteTransactionConfig, true>> = { behavior: true }

/** What came of a write. */
export interface RunResult {
  readonly changes: number
  /** Undefined where nothing was inserted. */
  readonly lastInsertRowid: number | bigint | undefined
}

/** What every item of a batch is; Drizzle's types keep it to itself. */
type Preparable = BatchItem<'sqlite'> & { _prepare(): PreparedQuery }
interface PreparedQuery {
  getQuery(): Query & { readonly method?: string }
}

type Schema = Record<string, unknown>
type Relations = TablesRelationalConfig
type PrepareArguments = Parameters<SQLiteSession<'async', RunResult, Schema, Relations>['prepareQuery']>

/** Where nothing is counted, a session says again what its last write changed; RETURNING has a row for each that it changed. */
function runResult(sql: string, { rows, changes = 0, lastInsertRowid }: Answer<unknown>): RunResult {
  if (!countsChanges(sql)) return { changes: onlyReads(sql) ? 0 : rows.length, lastInsertRowid: undefined }
  return { changes, lastInsertRowid: hasInserted(sql, changes) ? lastInsertRowid : undefined }
}

/** A cache has one entry for a query, whether all its rows are asked for or the first: so both get all. */
class DqlitePreparedQuery extends RemotePreparedQuery {
  static override readonly [entityKind]: string = 'DqlitePreparedQuery'
  /** For a batch, which goes past Drizzle's way to the cache. */
  writtenTables: string[] = []

  override mapGetResult(rows: unknown[]): unknown {
    return super.mapGetResult(rows[0])
  }
}

// ------------------------------------------------------------------------------------------------ the session

class DqliteSession<F extends Schema, S extends Relations> extends SQLiteSession<'async', RunResult, F, S> {
  static override readonly [entityKind]: string = 'DqliteSession'
  readonly #calls: Client | Transaction
  readonly #dialect: SQLiteAsyncDialect
  readonly #schema: RelationalSchemaConfig<S> | undefined
  readonly #logger: Logger
  readonly #cache: Cache

  constructor(
    calls: Client | Transaction,
    dialect: SQLiteAsyncDialect,
    schema: RelationalSchemaConfig<S> | undefined,
    options: { readonly logger: Logger; readonly cache: Cache },
  ) {
    super(dialect)
    this.#calls = calls
    this.#dialect = dialect
    this.#schema = schema
    this.#logger = options.logger
    this.#cache = options.cache
  }

  override prepareQuery(
    query: Query,
    fields: PrepareArguments[1],
    method: PrepareArguments[2],
    isInArrayMode: boolean,
    mapper?: PrepareArguments[4],
    metadata?: PrepareArguments[5],
    cacheConfig?: PrepareArguments[6],
  ): RemotePreparedQuery {
    const isMapped = fields !== undefined || mapper !== undefined
    const { run, logger, cache } = { run: this.#callback(isMapped), logger: this.#logger, cache: this.#cache }
    const prepared = new DqlitePreparedQuery(
      run,
      query,
      logger,
      cache,
      metadata,
      cacheConfig,
      fields,
      method,
      isInArrayMode,
      mapper,
    )
    if (metadata !== undefined && metadata.type !== 'select') prepared.writtenTables = metadata.tables
    return prepared
  }

  /** Drizzle maps rows from arrays; what it does not map its users see, and they expect objects. */
  #callback(isMapped: boolean): RemoteCallback {
    return async (sql, parameters: unknown[], method) => {
      refuseLoneForeignKeysOff(this.#calls, sql, '$client.exec')
      const rowMode = isMapped || method === 'values' ? 'array' : 'object'
      const answer = await execute<Row>(this.#calls, sql, parameters, { rowMode, ...raw })
      if (method === 'run') return runResult(sql, answer) as unknown as { rows: never[] }
      return { rows: plain(answer.rows) }
    }
  }

  /** All or nothing, in one round trip. */
  async batch(queries: readonly BatchItem<'sqlite'>[]): Promise<unknown[]> {
    const prepared = queries.map((query, i) => {
      const { _prepare } = (query ?? {}) as Partial<Preparable>
      if (_prepare !== undefined) return _prepare.call(query)
      throw new DqliteError(
        'BAD_PARAMETER',
        `item ${i + 1} of the batch is no query: give it the query itself, neither awaited nor prepared`,
      )
    })
    const items = prepared.map((each) => {
      const { sql, params } = each.getQuery()
      return [sql, valuesOf(params)] as const
    })
    const tables = prepared.flatMap((each) => (each instanceof DqlitePreparedQuery ? each.writtenTables : []))
    const results = await pastCache(this.#cache, (bypass) => {
      bypass.note(tables)
      return this.#calls.batch<unknown[]>(items, { rowMode: 'array', ...raw })
    })
    return results.map((result, i) => {
      const { rows } = result
      const each = prepared[i]!
      const { sql, method } = each.getQuery()
      if (method === 'run') return runResult(sql, result)
      plain(rows)
      if (each instanceof DqlitePreparedQuery) return each.mapResult(rows)
      if (method === 'values') return rows
      const objects = rows.map((row) => Object.fromEntries(rows.columns.map((name, k) => [name, row[k]])))
      return method === 'get' ? objects[0] : objects
    })
  }

  /** In a transaction a nested one. The outermost runs again where nothing can have been committed. */
  override async transaction<T>(
    callback: (tx: DqliteTransaction<F, S>) => Promise<T>,
    config: SQLiteTransactionConfig = {},
  ): Promise<T> {
    refuseUnknown('transaction', config, transactionOptionNames)
    const { behavior = 'immediate' } = config
    const calls = this.#calls
    let wrapper: { readonly error: Error; readonly cause: DqliteError } | undefined
    const inner = async (tx: Transaction, cache: Cache): Promise<T> => {
      try {
        const done = callback(new DqliteTransaction(this.#on(tx, cache), this.#dialect, this.#schema))
        // As it is written for better-sqlite3: Drizzle would run nothing of it.
        if (typeof (done as Partial<Promise<T>> | undefined)?.then !== 'function')
          throw new DqliteError('BAD_PARAMETER', 'transaction takes an async function that awaits its queries')
        return await done
      } catch (error) {
        // Drizzle wraps the client's errors, but not those of savepoints and batches; the client knows its own.
        if (error instanceof DqliteError || !(error instanceof Error && error.cause instanceof DqliteError)) throw error
        wrapper = { error, cause: tx.undone(error.cause) }
        throw wrapper.cause
      }
    }
    try {
      return await (calls instanceof Transaction
        ? calls.transaction((tx) => inner(tx, this.#cache))
        : pastCache(this.#cache, (bypass) => calls.transaction((tx) => inner(tx, bypass), { mode: behavior })))
    } catch (error) {
      if (wrapper === undefined || wrapper.cause !== error) throw error
      // No assignment, which throws: it may be the program's own, and frozen.
      Reflect.set(wrapper.error, 'cause', error)
      throw wrapper.error
    }
  }

  /** @internal */
  async migrate(migrations: ReturnType<typeof readMigrationFiles>, config: MigrationConfig): Promise<void> {
    // Before the lock is taken: others may run more until then, never less.
    const last = await this.#lastMigration(config)
    const due = migrations.filter(({ folderMillis }) => folderMillis > last).flatMap(({ sql }) => sql)
    if (last > 0 && due.length === 0) return
    await inMigration(this.#calls as Client, due, (calls) => this.#dialect.migrate(migrations, this.#on(calls), config))
  }

  /** When the last one that has run was generated, as Drizzle keeps it. */
  async #lastMigration({ migrationsTable = '__drizzle_migrations' }: MigrationConfig): Promise<number> {
    const columns = await this.values(sql`select 1 from pragma_table_info(${migrationsTable})`)
    if (columns.length === 0) return 0
    const [row] = await this.values<[number | null]>(
      sql`select max(created_at) from ${sql.identifier(migrationsTable)}`,
    )
    return row![0] ?? 0
  }

  #on(calls: Client | Transaction, cache = this.#cache): DqliteSession<F, S> {
    return new DqliteSession(calls, this.#dialect, this.#schema, { logger: this.#logger, cache })
  }
}

export class DqliteTransaction<F extends Schema, S extends Relations> extends SQLiteTransaction<
  'async',
  RunResult,
  F,
  S
> {
  static override readonly [entityKind]: string = 'DqliteTransaction'
  readonly #session: DqliteSession<F, S>

  /** @internal */
  constructor(
    session: DqliteSession<F, S>,
    dialect: SQLiteAsyncDialect,
    schema: ConstructorParameters<typeof SQLiteTransaction<'async', RunResult, F, S>>[3],
  ) {
    super('async', dialect, session, schema)
    this.#session = session
  }

  /** A transaction in this one: what it did is undone alone when its callback throws. */
  override transaction<T>(callback: (tx: DqliteTransaction<F, S>) => Promise<T>): Promise<T> {
    return this.#session.transaction(callback)
  }
}

// ------------------------------------------------------------------------------------------------ the database

export class DqliteDatabase<F extends Schema = Record<string, never>> extends BaseSQLiteDatabase<
  'async',
  RunResult,
  F
> {
  static override readonly [entityKind]: string = 'DqliteDatabase'
  readonly $client: Client
  readonly #session: DqliteSession<F, ExtractTablesWithRelations<F>>

  /** @internal */
  constructor(client: Client, config: DrizzleConfig<F>) {
    const dialect = new SQLiteAsyncDialect(config.casing === undefined ? {} : { casing: config.casing })
    const schema = relationsOf(config.schema)
    const { logger = false, cache = new NoopCache() } = config
    const options = { logger: loggerOf(logger), cache }
    const session = new DqliteSession<F, ExtractTablesWithRelations<F>>(client, dialect, schema, options)
    super('async', dialect, session, schema)
    this.$client = client
    this.$cache = { invalidate: (change) => cache.onMutate(change) }
    this.#session = session
  }

  /** All of these queries in one transaction and one round trip, or none of them. */
  async batch<U extends BatchItem<'sqlite'>, T extends Readonly<[U, ...U[]]>>(queries: T): Promise<BatchResponse<T>> {
    return (await this.#session.batch(queries)) as BatchResponse<T>
  }

  /** @internal */
  migrate(config: MigrationConfig): Promise<void> {
    return this.#session.migrate(readMigrationFiles(config), config)
  }
}

function loggerOf(logger: boolean | Logger): Logger {
  if (typeof logger === 'object') return logger
  return logger ? new DefaultLogger() : new NoopLogger()
}

function relationsOf<F extends Schema>(
  fullSchema: F | undefined,
): { fullSchema: F; schema: ExtractTablesWithRelations<F>; tableNamesMap: Record<string, string> } | undefined {
  if (fullSchema === undefined) return undefined
  const { tables, tableNamesMap } = extractTablesRelationalConfig<ExtractTablesWithRelations<F>>(
    fullSchema,
    createTableRelationsHelpers,
  )
  return { fullSchema, schema: tables, tableNamesMap }
}

/** What Drizzle's own drivers take, too: the client among the options. */
export type DqliteDrizzleConfig<F extends Schema> = DrizzleConfig<F> & { readonly client: Client }

/** `client` is `app.db(name)` or what `connect` gave; it stays yours to close. `drizzle({ client, … })` does the same. */
export function drizzle<F extends Schema = Record<string, never>>(
  client: Client,
  config?: DrizzleConfig<F>,
): DqliteDatabase<F>
export function drizzle<F extends Schema = Record<string, never>>(config: DqliteDrizzleConfig<F>): DqliteDatabase<F>
export function drizzle<F extends Schema>(
  given: Client | DqliteDrizzleConfig<F>,
  more: DrizzleConfig<F> = {},
): DqliteDatabase<F> {
  const isConfig = typeof given === 'object' && given !== null && 'client' in given
  const { client, ...config } = isConfig ? given : { client: given, ...more }
  checkDatabase(client)
  refuseUnknown('drizzle', config, optionNames)
  return new DqliteDatabase(client, config)
}

/** Runs what drizzle-kit generated and has not run yet: all of it or nothing, and one migrator at a time. */
export async function migrate<F extends Schema>(database: DqliteDatabase<F>, config: MigrationConfig): Promise<void> {
  await database.migrate(config)
}
