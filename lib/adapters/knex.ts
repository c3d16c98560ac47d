/**
 * A Knex client over the database API. Compiling, schema building and migrations are Knex's own for SQLite; here is
 * what differs: connections, transactions, streams. Does not know how statements reach the cluster.
 *
 * @module dqlite/knex
 */
import { createRequire } from 'node:module'
import { Readable, type Writable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Knex } from 'knex'
import type { Client } from '../client/client.js'
import { aboutForeignKeys } from '../client/sql-text.js'
import { DqliteError, errorKinds } from '../errors.js'
import { checkDatabase, Connection, ownCopy } from './adapter-connection.js'
import { refuseLossOfRows } from './rebuild.js'

/** What we use of Knex's own client for SQLite, which comes without types. */
interface KnexTransaction {
  readonly readOnly?: boolean
  query(connection: Connection, sql: string): Promise<unknown>
  begin(connection: Connection): Promise<unknown>
  savepoint(connection: Connection): Promise<unknown>
  readonly transactor: Knex.Transaction
  readonly trxClient: Knex.Client
  outerTx: KnexTransaction | null
  /** Ours: it has no callback that works in it. A nested one is a savepoint then, which nobody has to release. */
  isHandedOut?: boolean
  isCompleted(): boolean
  /** The first ends the outermost one, the others a nested one. */
  commit(connection: KnexConnection, value: unknown): Promise<unknown>
  release(connection: KnexConnection, value: unknown): Promise<unknown>
  rollbackTo(connection: KnexConnection, error: unknown): Promise<unknown>
}
interface SqliteClient extends Knex.Client {
  /** It is the client of one transaction. */
  readonly transacting?: boolean
  /** What rebuilds a table. */
  ddl(...args: unknown[]): { isForeignCheckEnabled(): Promise<boolean> }
  transaction(...args: unknown[]): Knex.Transaction & KnexTransaction
}

/** A query on its way through Knex; what comes of it is put there. */
interface KnexQuery {
  readonly sql?: string
  readonly bindings?: readonly unknown[]
  readonly method?: string
  response?: unknown
  context?: { readonly lastID: unknown; readonly changes: unknown }
}

class KnexConnection extends Connection {
  /** Taken from a pool, and not named by anybody since: the next query of whoever uses one may get another. */
  isAnonymous = false
  /** What stands for it in its pool, until it is given back. */
  place: Connection | undefined
  /** It is a stream that gives it back in this moment, not who has taken it: he may have a transaction on it. */
  isOfClosingStream = false
  /** Knex's mark: a query has run beyond its `timeout`, and nobody waits for it any more. */
  declare __knex__disposed?: unknown
  readonly givenUp = new AbortController()
  /** Nested transactions that have begun; some may have ended. */
  nested: KnexTransaction[] = []
}

/** What is said of foreign keys on an anonymous connection holds for its pool, which with Knex's own clients is one connection. */
const foreignKeysOfPool = new WeakMap<object, boolean>()

const SqliteBase = createRequire(import.meta.url)('knex/lib/dialects/sqlite3/index.js') as new (
  config: Knex.Config,
) => SqliteClient

/** Knex changes a column by copying its table and dropping the original; in a transaction with foreign keys on. */
const copiesForRebuild = /^INSERT INTO "(_knex_temp_alter\d+)" SELECT .* FROM "(.+)";$/s

const howToRebuild = 'do it outside of one; a migration exports config = { transaction: false }'

/**
 * The migrator looks for its tables, and for the row that is its lock, and makes them, all without a lock. Of processes that start
 * together all but one would fail; or each would add a row, and with two of them it takes the lock for held, for good.
 */
function onlyIfMissing(sql: string, config: Knex.MigratorConfig | undefined): string {
  const tableName = config?.tableName ?? 'knex_migrations'
  if (!sql.includes(tableName)) return sql
  const schema = config?.schemaName ? `\`${config.schemaName}\`.` : ''
  const [record, lock] = ['', '_lock'].map((suffix) => `${schema}\`${tableName}${suffix}\``)
  if ([record, lock].some((table) => sql.startsWith(`create table ${table} (`)))
    return sql.replace('table', 'table if not exists')
  const insert = `insert into ${lock} (\`is_locked\`)`
  return sql === `${insert} values (?)` ? `${insert} select ? where not exists (select 1 from ${lock})` : sql
}

/** Objection tells violated constraints by the message of an error that has this, as those of `sqlite3` do. */
const withErrno = (error: unknown): unknown =>
  error instanceof DqliteError && error.code.startsWith('SQLITE_CONSTRAINT')
    ? Object.assign(error, { errno: errorKinds.SQLITE_CONSTRAINT.wire })
    : error

type Callback = (transactor: Knex.Transaction) => unknown

/**
 * `await knex.transaction()` and Objection's `startTransaction` have a callback that only resolves a promise with the transaction,
 * which that promise asks for its `then`.
 */
const noticingHandOut =
  (callback: Callback, onHandedOut: () => void): Callback =>
  (transactor) => {
    let isAsked = false
    Object.defineProperty(transactor, 'then', { configurable: true, get: () => void (isAsked = true) })
    try {
      const result = callback(transactor)
      if (isAsked && result === undefined) onHandedOut()
      return result
    } finally {
      Reflect.deleteProperty(transactor, 'then')
    }
  }

/**
 * Knex's `commit()` resolves whatever became of it, and rejects the promise of the transaction, which nobody has who gave no
 * callback: he would take for written what went with a leader.
 */
function tellOfFailedCommit(transaction: Knex.Transaction & KnexTransaction, isNested: boolean): void {
  const [ends, undoes] = isNested ? (['release', 'rollbackTo'] as const) : (['commit', 'rollback'] as const)
  const commit = transaction[ends].bind(transaction) as (...args: unknown[]) => Promise<unknown>
  const rollback = transaction[undoes].bind(transaction) as (...args: unknown[]) => Promise<unknown>
  let isRolledBack = false
  const noted = (...args: unknown[]): Promise<unknown> => {
    isRolledBack ||= !transaction.isCompleted()
    return rollback(...args)
  }
  const told = (...args: unknown[]): Promise<unknown> => {
    const ended = commit(...args).then(async (response) => {
      await transaction.transactor.executionPromise // which a rollback without a reason resolves
      if (isRolledBack) throw new DqliteError('CLOSED', 'the transaction was rolled back')
      return response
    })
    ended.catch(() => undefined) // he may wait for `executionPromise` instead
    return ended
  }
  Object.assign(transaction, { [ends]: told, [undoes]: noted })
}

/** By the client that Knex has made for it. */
const transactionOf = new WeakMap<object, KnexTransaction>()

const isWithin = ({ outerTx }: KnexTransaction, outer: KnexTransaction): boolean =>
  outerTx !== null && (outerTx === outer || isWithin(outerTx, outer))

/** Knex would commit what a nested transaction has done so far, and refuse it the rest. */
function refuseEndAroundOpen(transaction: KnexTransaction, end: 'commit' | 'release'): void {
  const asKnexDoes = transaction[end].bind(transaction)
  transaction[end] = (connection, value) =>
    connection.nested.some(
      (inner) => !inner.isCompleted() && inner.isHandedOut !== true && isWithin(inner, transaction),
    )
      ? transaction.transactor.rollback(new DqliteError('SQLITE_ERROR', 'a nested transaction is still open'))
      : asKnexDoes(connection, value)
}

/**
 * The client for `knex({ client: dqlite(database) })`. The database, `app.db(name)` or what `connect` gave, stays
 * yours: `destroy()` does not close it.
 */
export function dqlite(database: Client): typeof Knex.Client {
  checkDatabase(database)
  class DqliteClient extends SqliteBase {
    constructor(config: Knex.Config) {
      // Knex makes no pool without a connection, and its SQLite wants a file; SQLite has no DEFAULT in VALUES.
      super({ useNullAsDefault: true, ...config, connection: { filename: 'dqlite' } })
    }

    /** Nothing to load. */
    _driver(): object {
      return {}
    }

    /** A connection is a name for work under way; sessions are the client's business. */
    override poolDefaults(): ReturnType<Knex.Client['poolDefaults']> {
      return { min: 0, max: 10, propagateCreateError: true }
    }

    override acquireRawConnection(): Promise<Connection> {
      return Promise.resolve(new KnexConnection(database))
    }

    override async destroyRawConnection(connection: Connection): Promise<void> {
      await connection.end()
    }

    /**
     * Another one each time. A stream gives its connection back twice, when its query ends and when it closes: the second time
     * would take it from whoever has it by then, in the middle of a transaction perhaps.
     */
    override async acquireConnection(): Promise<Connection> {
      const place = (await super.acquireConnection()) as Connection & { readonly __knexUid: string }
      const connection = new KnexConnection(database)
      connection.setForeignKeys(foreignKeysOfPool.get(this.pool!) ?? place.enforcesForeignKeys)
      return Object.assign(connection, { __knexUid: place.__knexUid, place, isAnonymous: true })
    }

    override async releaseConnection(connection: KnexConnection): Promise<void> {
      const { place, isOfClosingStream } = connection
      connection.place = undefined
      connection.isOfClosingStream = false
      if (!isOfClosingStream && connection.__knex__disposed !== undefined) connection.givenUp.abort()
      if (!isOfClosingStream) await connection.end()
      if (place !== undefined) await super.releaseConnection(place)
    }

    /** Knex calls it for `.connection(connection)`; without one, where it only shows the commands of a rebuild. */
    processPassedConnection(connection: KnexConnection | undefined): void {
      if (connection !== undefined) connection.isAnonymous = false
    }

    /** What only reads need not wait for writers; isolation is always the highest. */
    override transaction(callback: unknown, ...rest: unknown[]): ReturnType<SqliteClient['transaction']> {
      const onHandedOut = (): void => {
        transaction.isHandedOut = true
        tellOfFailedCommit(transaction, this.transacting === true)
      }
      const transaction = super.transaction(noticingHandOut(callback as Callback, onHandedOut), ...rest)
      // Knex does not tell the one around a rebuild where it is. That would go on behind a ROLLBACK, a commit for each statement.
      transaction.outerTx ??= transactionOf.get(this) ?? null
      const begun = async (statement: Promise<unknown>): Promise<void> => {
        transactionOf.set(transaction.trxClient, transaction)
        await statement
        // Knex has rejected it with the reason, and would hand it out all the same, before that is heard.
        if (transaction.isCompleted()) throw new DqliteError('CLOSED', 'the transaction has not begun')
      }
      const savepoint = (transaction as KnexTransaction).savepoint.bind(transaction)
      const beginNested = (connection: KnexConnection): Promise<void> => {
        connection.nested = [...connection.nested.filter((other) => !other.isCompleted()), transaction]
        return begun(savepoint(connection))
      }
      Object.assign(transaction, { savepoint: beginNested })
      transaction.begin = (connection) =>
        begun(transaction.query(connection, transaction.readOnly === true ? 'BEGIN DEFERRED' : 'BEGIN IMMEDIATE'))
      for (const end of ['commit', 'release'] as const) refuseEndAroundOpen(transaction, end)
      return transaction
    }

    /** In a transaction it shall not try to switch foreign keys off, which is refused: see `refuseLossOfRows`. */
    override ddl(...args: unknown[]): ReturnType<SqliteClient['ddl']> {
      const ddl = super.ddl(...args)
      if (this.transacting === true) ddl.isForeignCheckEnabled = () => Promise.resolve(false)
      return ddl
    }

    async _query(connection: KnexConnection, query: KnexQuery): Promise<KnexQuery> {
      if (!query.sql) throw new Error('The query is empty')
      const { rows, changes, lastInsertRowid } = await connection
        .execute(onlyIfMissing(query.sql, this.config.migrations), query.bindings, connection.givenUp.signal)
        .catch(async (error: unknown) => {
          // Knex says no ROLLBACK after a COMMIT that failed, and gives the connection to others.
          if (query.sql === 'COMMIT;') await connection.rollback()
          throw withErrno(ownCopy(error)) // Knex writes the query and its values into the message
        })
      const copied = copiesForRebuild.exec(query.sql)
      if (copied !== null && connection.enforcesForeignKeys)
        await refuseLossOfRows(connection, { copy: copied[1]!, original: copied[2]! }, howToRebuild)
      if (this.transacting !== true && connection.isAnonymous) await this.settle(connection, query.sql)
      const isRaw = query.method === undefined || query.method === 'raw'
      query.response = isRaw && changes !== undefined ? { changes, lastInsertRowid } : rows
      query.context = { lastID: lastInsertRowid, changes }
      return query
    }

    /** What a statement has left on a connection that goes to anybody next. */
    private async settle(connection: Connection, sql: string): Promise<void> {
      const pragma = aboutForeignKeys(sql)
      if (pragma === 'on' || pragma === 'off') foreignKeysOfPool.set(this.pool!, pragma === 'on')
      if (!connection.isInTransaction) return
      await connection.rollback()
      throw new DqliteError('SQLITE_ERROR', 'the next query may get another connection: use knex.transaction()')
    }

    /** Outside of a transaction as the consumer reads; who leaves early ends the query. */
    async _stream(connection: KnexConnection, query: KnexQuery, stream: Writable): Promise<void> {
      if (!query.sql) throw new Error('The query is empty')
      const { sql, bindings } = query
      if (this.transacting !== true) stream.prependOnceListener('close', () => (connection.isOfClosingStream = true))
      // A query in the loop that reads a transaction's rows would find their stream open.
      const rows = connection.isInTransaction
        ? connection.streamAtOnce(sql, bindings)
        : connection.stream(sql, bindings)
      // Our pipeline and the consumer's together have more listeners than Node.js expects.
      stream.setMaxListeners(2 * stream.getMaxListeners())
      await pipeline(Readable.from(rows), stream)
    }
  }
  return DqliteClient as unknown as typeof Knex.Client
}
