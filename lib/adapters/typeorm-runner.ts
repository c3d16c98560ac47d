/**
 * TypeORM's query runner: a connection of its own, with the log and the events that TypeORM expects around each statement.
 * Knows that TypeORM only counts its transactions, and ends whichever is the innermost: where that would be the wrong one, or
 * one cannot be rolled back, all are undone and the runner is released. Does not know entities.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { QueryFailedError, QueryResult, QueryRunnerAlreadyReleasedError, TransactionNotStartedError } from 'typeorm'
import type { AbstractSqliteDriver } from 'typeorm/driver/sqlite-abstract/AbstractSqliteDriver.js'
import { AbstractSqliteQueryRunner } from 'typeorm/driver/sqlite-abstract/AbstractSqliteQueryRunner.js'
import type { IsolationLevel } from 'typeorm/driver/types/IsolationLevel.js'
import { Broadcaster } from 'typeorm/subscriber/Broadcaster.js'
import { BroadcasterResult } from 'typeorm/subscriber/BroadcasterResult.js'
import { DateUtils } from 'typeorm/util/DateUtils.js'
import type { Client } from '../client/client.js'
import type { Row } from '../client/row-shape.js'
import { foreignKeysOff } from '../client/session-state.js'
import { writesRows, yieldsRows } from '../client/sql-text.js'
import { dateText, isDate } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { nothing, plain, raw, type Answer } from './adapter-connection.js'
import { LentConnection } from './lent-connection.js'
import { refuseLossOfKeys, refuseLossOfRows, type Rebuild } from './rebuild.js'
import { GivenIds } from './typeorm-ids.js'

/** Of a row of RETURNING: how many its statement gave, and the ids of its transaction. TypeORM hands them to its driver one by one. */
export const writeOf = new WeakMap<Row, { readonly rows: number; readonly ids: GivenIds | undefined }>()

const outOfOrder = (): DqliteError =>
  new DqliteError(
    'SQLITE_ERROR',
    'another transaction of this query runner is still open: await each before the next, and before the end',
  )

const howToRebuild = 'do it by runMigrations(), or call beforeMigration() before it begins'

// A rebuild as TypeORM writes it, into the migrations that it generates too. To undo one, it first sets the original aside.
const setsAside = /^\s*ALTER TABLE "([^"]+)"\s+RENAME TO "temporary_\1"[\s;]*$/
const drops = /^\s*DROP TABLE "([^"]+)"[\s;]*$/
function rebuildOf(sql: string): Rebuild | undefined {
  if (!sql.includes('"temporary_')) return undefined
  const [, copy, original] = /^\s*INSERT INTO "([^"]+)".*\sFROM "([^"]+)"[\s;]*$/s.exec(sql) ?? []
  if (copy === undefined || original === undefined) return undefined
  return copy === `temporary_${original}` || original === `temporary_${copy}` ? { copy, original } : undefined
}

/** The callback of a transaction. */
interface Callback {
  readonly runner: DqliteQueryRunner
  readonly depth: number
  outcome?: 'done' | 'failed'
}

/**
 * Those that a statement comes from, also after their end. All of a runner have the same manager: what a failed one has left running, as
 * after a `Promise.all`, would be committed by itself, or with the transaction around it.
 */
const origins = new AsyncLocalStorage<readonly Callback[]>({ defaultValue: [] })

/** Without those that will refuse nothing: a job may begin its next run from within its transaction, for ever. */
const originsWith = (own: Callback): Callback[] => [
  ...origins.getStore()!.filter(({ runner, outcome }) => !runner.isReleased && outcome !== 'done'),
  own,
]

export class DqliteQueryRunner extends AbstractSqliteQueryRunner {
  readonly #connection: LentConnection
  readonly #inTransaction: Set<DqliteQueryRunner>
  /** Of two saves at once one commits when it likes. The other one goes on behind that, or fails with it. */
  #committing: Promise<Answer> | undefined
  /** While a transaction begins or ends: the depth that TypeORM still says. */
  #staleDepth: number | undefined
  /** Of the transactions whose callbacks have not ended, the innermost last. */
  readonly #callbacks: Callback[] = []
  /** Why the transaction is gone. Every statement fails with it, until TypeORM has rolled back and all callbacks have ended. */
  #failure: DqliteError | undefined
  /** Between its copy and its DROP. */
  #rebuild: Rebuild | undefined
  #ids = new GivenIds()
  /** What errors have said of the open transaction: it may be tried again, or its COMMIT may have happened. */
  #fate: 'retryable' | 'inDoubt' | undefined

  /** It is in `inTransaction` for as long as it is in one. */
  constructor(driver: AbstractSqliteDriver, database: Client, inTransaction: Set<DqliteQueryRunner>) {
    super()
    this.#inTransaction = inTransaction
    this.driver = driver
    this.dataSource = driver.dataSource
    this.broadcaster = new Broadcaster(this)
    this.#connection = new LentConnection(database, raw)
  }

  override async release(): Promise<void> {
    if (this.isReleased) return
    // What TypeORM has begun it has not meant to outlast the runner.
    if (this.isTransactionActive) return this.destroy()
    this.isReleased = true
    this.#inTransaction.delete(this)
    await this.#connection.release('transaction() or createQueryRunner()')
  }

  /** As `release`, without a complaint. */
  async destroy(): Promise<void> {
    this.isReleased = true
    this.#inTransaction.delete(this)
    if (this.#committing === undefined) this.#onEnd({ isUndone: true })
    await this.#connection.close()
  }

  /** After a rollback of the program's own, entities stay as with TypeORM's driver. */
  #onEnd({ isUndone }: { isUndone: boolean }): void {
    if (isUndone && this.#fate === 'retryable') this.#ids.takeBack()
    this.#ids = new GivenIds()
    this.#fate = undefined
  }

  override async beforeMigration(): Promise<void> {
    await this.query('PRAGMA foreign_keys = OFF')
  }

  override async afterMigration(): Promise<void> {
    await this.query('PRAGMA foreign_keys = ON')
  }

  /** TypeORM does not expect that BEGIN fails, and would take what follows for a transaction. */
  override async startTransaction(isolationLevel?: IsolationLevel): Promise<void> {
    if (!this.isReleased) this.#inTransaction.add(this)
    try {
      await this.#changeDepth(() => super.startTransaction(isolationLevel))
    } finally {
      this.isTransactionActive = this.transactionDepth > 0
    }
  }

  override async commitTransaction(): Promise<void> {
    if (this.#wouldEndAnother()) throw await this.#abandon(outOfOrder())
    await this.#changeDepth(() => super.commitTransaction())
  }

  /** TypeORM ignores that it fails, as it does when a subscriber throws: all that follows would be put into what nobody ends. */
  override async rollbackTransaction(): Promise<void> {
    if (this.#wouldEndAnother()) throw await this.#abandon(outOfOrder())
    const depth = this.transactionDepth
    try {
      await this.#changeDepth(() => (this.#fate === 'inDoubt' ? this.#leaveInDoubt() : super.rollbackTransaction()))
    } catch (cause) {
      if (depth > 0 && this.transactionDepth === depth)
        await this.#abandon(new DqliteError('SQLITE_ERROR', 'a transaction could not be undone alone', { cause }))
      throw cause
    }
  }

  /** Without an event: subscribers would undo what belongs to rows that may be committed. */
  async #leaveInDoubt(): Promise<void> {
    await this.query('ROLLBACK')
    this.isTransactionActive = false
    this.transactionDepth = 0
  }

  /** TypeORM's ends whichever transaction is the innermost, and takes that for its own. Here all fail if it is another. */
  async transaction<T>(isolationLevel: IsolationLevel | undefined, callback: () => Promise<T>): Promise<T> {
    if (this.transactionDepth === this.#staleDepth) throw outOfOrder()
    this.#forgetFailure()
    const own: Callback = { runner: this, depth: this.transactionDepth + 1 }
    this.#callbacks.push(own)
    try {
      let result: T
      try {
        await this.startTransaction(isolationLevel)
        result = await origins.run(originsWith(own), callback)
      } finally {
        // Nothing is awaited between this look and the end: another one could begin there.
        const isInnermost = this.#callbacks.at(-1) === own && this.transactionDepth <= own.depth
        this.#callbacks.splice(this.#callbacks.indexOf(own), 1)
        if (!isInnermost) await this.#abandon(outOfOrder())
      }
      if (this.#failure !== undefined) throw new QueryFailedError('COMMIT', [], this.#failure)
      if (this.transactionDepth < own.depth) throw new TransactionNotStartedError()
      await this.commitTransaction()
      own.outcome = 'done'
      return result
    } catch (error) {
      own.outcome = 'failed'
      if (this.transactionDepth >= own.depth) await this.rollbackTransaction().catch(() => undefined) // the first error is the reason
      throw error
    }
  }

  async #changeDepth(change: () => Promise<void>): Promise<void> {
    const depth = (this.#staleDepth = this.transactionDepth)
    try {
      await change()
    } finally {
      if (this.#staleDepth === depth) this.#staleDepth = undefined
    }
  }

  /** As a `save` would, in which a transaction has begun. The outermost callback may end its own: migrations do. */
  #wouldEndAnother(): boolean {
    if (this.transactionDepth === this.#staleDepth) return true
    return this.#callbacks.some(({ depth }) => depth > 1 && depth >= this.transactionDepth)
  }

  /** TypeORM has lost count, and the runner is of no more use. Gives the first reason. */
  async #abandon(reason: DqliteError): Promise<DqliteError> {
    const failure = (this.#failure ??= reason)
    await this.destroy()
    return failure
  }

  #forgetFailure(): void {
    if (this.#callbacks.length === 0 && !this.#connection.isInTransaction) this.#failure = undefined
  }

  override async query<T>(sql: string, parameters?: unknown[], isStructured = false): Promise<T> {
    if (this.isReleased) throw new QueryRunnerAlreadyReleasedError()
    const { logger, options } = this.dataSource
    logger.logQuery(sql, parameters, this)
    await this.broadcaster.broadcast('BeforeQuery', sql, parameters)
    const listeners = new BroadcasterResult()
    const beganMs = performance.now()
    try {
      const ids = this.#connection.isInTransaction ? this.#ids : undefined
      const result = resultOf(sql, await this.#execute(sql, parameters ?? []), ids)
      const durationMs = performance.now() - beganMs
      if (options.maxQueryExecutionTime && durationMs > options.maxQueryExecutionTime)
        logger.logQuerySlow(durationMs, sql, parameters, this)
      this.broadcaster.broadcastAfterQueryEvent(listeners, sql, parameters, true, durationMs, result.raw, undefined)
      return (isStructured ? result : result.raw) as T
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      logger.logQueryError(error, sql, parameters, this)
      this.broadcaster.broadcastAfterQueryEvent(listeners, sql, parameters, false, undefined, undefined, error)
      throw new QueryFailedError(sql, parameters, error)
    } finally {
      await listeners.wait()
    }
  }

  async #execute(sql: string, given: readonly unknown[]): Promise<Answer> {
    if (!Array.isArray(given)) throw new DqliteError('BAD_PARAMETER', 'the values of a query are an array')
    const parameters = given.map(asStored)
    // How TypeORM asks for an isolation level. Each is met.
    if (/^PRAGMA read_uncommitted = \w+$/.test(sql)) return nothing()
    if (this.#committing !== undefined) await this.#committing
    if (origins.getStore()!.some(({ runner, outcome }) => runner === this && outcome === 'failed'))
      throw new DqliteError('CLOSED', 'the transaction that this statement belongs to has failed')
    this.#forgetFailure()
    if (sql === 'ROLLBACK' && this.#callbacks.length > 0)
      this.#failure ??= new DqliteError('CLOSED', 'the transaction was rolled back')
    try {
      if (this.#failure !== undefined && sql !== 'ROLLBACK') throw this.#failure
      const aside = setsAside.exec(sql)?.[1]
      if (aside !== undefined) return await this.#setAside(sql, aside)
      const rebuild = this.#rebuild
      if (rebuild !== undefined && drops.exec(sql)?.[1] === rebuild.original) return await this.#drop(sql, rebuild)
      const answer = await this.#send(sql, parameters)
      this.#rebuild = rebuildOf(sql) ?? this.#rebuild
      return answer
    } catch (error) {
      if (!(error instanceof DqliteError) || !/^(ROLLBACK TO )?SAVEPOINT typeorm_/.test(sql)) throw error
      // What cannot be undone alone takes all with it, and so is undone: TypeORM would try the same savepoint for ever.
      this.#failure ??= error
      await this.#connection.end()
      if (sql.startsWith('ROLLBACK')) return nothing()
      throw error
    }
  }

  /** The keys of other tables would follow it to its new name, and refer to nothing once it is dropped. */
  async #setAside(sql: string, table: string): Promise<Answer> {
    const connection = this.#connection
    if (!connection.isInTransaction) {
      connection.admit()
      await connection.calls.exec(`${foreignKeysOff}; PRAGMA legacy_alter_table = ON; ${sql}`)
      return nothing()
    }
    if (connection.enforcesForeignKeys) await refuseLossOfKeys(connection, table, howToRebuild)
    await this.#send('PRAGMA legacy_alter_table = ON', [])
    try {
      return await this.#send(sql, [])
    } finally {
      await this.#send('PRAGMA legacy_alter_table = OFF', [])
    }
  }

  /** TypeORM switches foreign keys off only for the transactions of its migrations. */
  async #drop(sql: string, rebuild: Rebuild): Promise<Answer> {
    const connection = this.#connection
    this.#rebuild = undefined
    if (!connection.enforcesForeignKeys) return this.#send(sql, [])
    if (connection.isInTransaction) {
      await refuseLossOfRows(connection, rebuild, howToRebuild)
      return this.#send(sql, [])
    }
    // For this one alone, not for those that come while it runs.
    connection.setForeignKeys(false)
    const answer = this.#send(sql, [])
    connection.setForeignKeys(true)
    return answer
  }

  async #send(sql: string, parameters: readonly unknown[]): Promise<Answer> {
    this.#connection.admit()
    if (sql === 'ROLLBACK') this.#onEnd({ isUndone: true }) // now: other statements may end before it does
    const answer = this.#connection.execute(sql, parameters)
    if (sql === 'COMMIT') this.#committing = answer
    if (this.#connection.isInTransaction) this.#inTransaction.add(this)
    try {
      return await (sql === 'ROLLBACK' ? this.#connection.admitNothingDuring(answer) : answer)
    } catch (error) {
      if (error instanceof DqliteError && sql === 'COMMIT' && error.outcome === 'unknown') this.#fate = 'inDoubt'
      else if (error instanceof DqliteError && error.retryable) this.#fate ??= 'retryable'
      throw error
    } finally {
      if (sql === 'COMMIT') this.#committing = undefined
      if (!this.#connection.isInTransaction) {
        this.#inTransaction.delete(this)
        this.#onEnd({ isUndone: false })
      }
    }
  }
}

function resultOf(sql: string, { rows, changes, lastInsertRowid }: Answer, ids: GivenIds | undefined): QueryResult {
  const result = new QueryResult()
  if (!yieldsRows(sql)) return Object.assign(result, { affected: changes ?? 0, raw: lastInsertRowid })
  result.raw = result.records = plain(rows)
  if (writesRows(sql)) {
    result.affected = rows.length
    const write = { rows: rows.length, ids }
    for (const row of rows) writeOf.set(row, write)
  }
  return result
}

/** The client's text for a Date would not be equal to what TypeORM has stored. One that has none is the client's to refuse. */
const asStored = (value: unknown): unknown =>
  isDate(value) && dateText(value) !== undefined ? DateUtils.mixedDateToUtcDatetimeString(value) : value
