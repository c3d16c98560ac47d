/**
 * A TypeORM data source over the database API. Compiling and the schema are TypeORM's own for SQLite; here is what differs:
 * many connections, inserted ids, migrators in several processes. Does not know how statements reach the cluster.
 *
 * @module dqlite/typeorm
 */
import {
  DataSource,
  EntityManager,
  InsertQueryBuilder,
  MigrationExecutor,
  SelectQueryBuilder,
  type DeepPartial,
  type EntityMetadata,
  type EntityTarget,
  type Migration,
  type ObjectLiteral,
  type QueryRunner,
} from 'typeorm'
import type { BaseDataSourceOptions } from 'typeorm/data-source/BaseDataSourceOptions.js'
import { BetterSqlite3Driver } from 'typeorm/driver/better-sqlite3/BetterSqlite3Driver.js'
import type { IsolationLevel } from 'typeorm/driver/types/IsolationLevel.js'
import { PlainObjectToDatabaseEntityTransformer } from 'typeorm/query-builder/transformer/PlainObjectToDatabaseEntityTransformer.js'
import { OrmUtils } from 'typeorm/util/OrmUtils.js'
import type { Client } from '../client/client.js'
import type { Row } from '../client/row-shape.js'
import { checkCallback } from '../client/transaction.js'
import { DqliteError } from '../errors.js'
import { refuseUnknown } from '../options.js'
import { checkDatabase } from './adapter-connection.js'
import type { GivenIds } from './typeorm-ids.js'
import { DqliteQueryRunner, writeOf } from './typeorm-runner.js'

/** What TypeORM takes for any database, without `type`. */
export interface DqliteDataSourceOptions extends Omit<BaseDataSourceOptions, 'type' | 'poolSize' | 'extra'> {
  /** `app.db(name)` or what `connect` gave. It stays yours: `destroy()` does not close it. */
  readonly database: Client
}

/** The compiler says when one is missing. */
const optionNames: Readonly<Record<keyof DqliteDataSourceOptions, true>> = {
  database: true,
  entities: true,
  subscribers: true,
  isolationLevel: true,
  migrations: true,
  migrationsTableName: true,
  migrationsTransactionMode: true,
  metadataTableName: true,
  namingStrategy: true,
  logging: true,
  logger: true,
  maxQueryExecutionTime: true,
  synchronize: true,
  migrationsRun: true,
  dropSchema: true,
  entityPrefix: true,
  entitySkipConstructor: true,
  relationLoadStrategy: true,
  typename: true,
  cache: true,
  isolateWhereStatements: true,
  invalidWhereValuesBehavior: true,
}

/** In place of `new DataSource(options)`. Throws BAD_OPTION. */
export class DqliteDataSource extends DataSource {
  constructor(options: DqliteDataSourceOptions) {
    refuseUnknown('DqliteDataSource', options, optionNames)
    checkDatabase(options.database)
    // TypeORM chooses its SQL by `type`, and knows no drivers but its own. With `driver` that one loads nothing.
    super({ ...options, type: 'better-sqlite3', database: 'dqlite', driver: {} })
    this.driver = new DqliteDriver(this, options.database)
  }

  /** @internal */
  override createQueryBuilder<Entity extends ObjectLiteral>(
    entity: EntityTarget<Entity>,
    alias: string,
    runner?: QueryRunner,
  ): SelectQueryBuilder<Entity>
  /** @internal */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- as TypeORM's
  override createQueryBuilder(runner?: QueryRunner): SelectQueryBuilder<any>
  override createQueryBuilder(...given: unknown[]): SelectQueryBuilder<ObjectLiteral> {
    return new FirstBuilder<ObjectLiteral>(super.createQueryBuilder(...(given as [QueryRunner])))
  }

  /** @internal */
  override createEntityManager(runner?: QueryRunner): EntityManager {
    return new DqliteEntityManager(this, runner)
  }

  /** With the default, one transaction for all, several processes may call it at once: each migration runs once. */
  override async runMigrations(options?: Parameters<DataSource['runMigrations']>[0]): Promise<Migration[]> {
    const mode = options?.transaction ?? this.options.migrationsTransactionMode ?? 'all'
    if (mode !== 'all' || !this.isInitialized) return super.runMigrations(options)
    return this.#migrate(options?.fake, (executor) => executor.executePendingMigrations())
  }

  /** Foreign keys are off meanwhile: a table that is rebuilt keeps the rows that refer to it. */
  override async undoLastMigration(options?: Parameters<DataSource['undoLastMigration']>[0]): Promise<void> {
    if (options?.transaction === 'none' || !this.isInitialized) return super.undoLastMigration(options)
    return this.#migrate(options?.fake, (executor) => executor.undoLastMigration())
  }

  /** By itself TypeORM looks what has run before it has the write lock; and when it undoes, switches foreign keys off too late. */
  async #migrate<T>(fake = false, act: (executor: MigrationExecutor) => Promise<T>): Promise<T> {
    const runner = this.createQueryRunner()
    try {
      await runner.beforeMigration()
      return await runner.manager.transaction(() => act(Object.assign(new MigrationExecutor(this, runner), { fake })))
    } finally {
      await runner.release()
    }
  }
}

type Callback<T> = (manager: EntityManager) => Promise<T>

/** Of what an insert in a transaction has generated, on its way into entities. */
const idsOf = new WeakMap<object, GivenIds>()

class DqliteEntityManager extends EntityManager {
  /**
   * Here too: typeorm-transactional replaces the data source's method by one that calls that of `DataSource`. Entities would get no ids,
   * and each `save` would insert them anew.
   */
  override createQueryBuilder<Entity extends ObjectLiteral>(...given: unknown[]): SelectQueryBuilder<Entity> {
    const builder = super.createQueryBuilder(...(given as [QueryRunner])) as SelectQueryBuilder<Entity>
    return builder.constructor === SelectQueryBuilder ? new FirstBuilder(builder) : builder
  }

  override merge<Entity extends ObjectLiteral>(
    target: EntityTarget<Entity>,
    entity: Entity,
    ...values: DeepPartial<Entity>[]
  ): Entity {
    const merge = (): Entity => super.merge(target, entity, ...values)
    const ids = idsOf.get(values[0] as object)
    if (ids === undefined) return merge()
    ids.give(this.dataSource.getMetadata(target), entity, merge)
    return entity
  }

  override async transaction<T>(first: IsolationLevel | Callback<T>, second?: Callback<T>): Promise<T> {
    const [isolationLevel, callback] = typeof first === 'function' ? [undefined, first] : [first, second!]
    checkCallback(callback)
    const runner = (this.queryRunner ?? this.dataSource.createQueryRunner()) as DqliteQueryRunner
    try {
      return await runner.transaction(isolationLevel, () => callback(runner.manager))
    } finally {
      if (runner !== this.queryRunner) await runner.release()
    }
  }

  /** TypeORM's reads on another connection: to save what it gives would undo what the transaction has written. */
  override async preload<Entity extends ObjectLiteral>(
    target: EntityTarget<Entity>,
    changes: DeepPartial<Entity>,
  ): Promise<Entity | undefined> {
    const loader = new PlainObjectToDatabaseEntityTransformer(this)
    const found = await loader.transform(changes, this.dataSource.getMetadata(target))
    return found && this.merge(target, found as Entity, changes)
  }
}

class DqliteDriver extends BetterSqlite3Driver {
  /** Each is met. */
  override supportedIsolationLevels: IsolationLevel[] = [
    'READ UNCOMMITTED',
    'READ COMMITTED',
    'REPEATABLE READ',
    'SERIALIZABLE',
  ]
  readonly #database: Client
  readonly #inTransaction = new Set<DqliteQueryRunner>()

  constructor(dataSource: DataSource, database: Client) {
    super(dataSource)
    this.#database = database
  }

  override async connect(): Promise<void> {
    // The client connects by itself.
  }

  /** The client is the caller's. */
  override async disconnect(): Promise<void> {
    await Promise.all([...this.#inTransaction].map((runner) => runner.destroy()))
  }

  /** Another database would be attached. */
  override buildTableName(table: string, _schema?: string, database?: string): string {
    if (!database || database === this.database) return table
    throw new DqliteError('BAD_OPTION', `${table} is of the database ${database}: each needs a data source of its own`)
  }

  /** Runners cost nothing: the client has the sessions. */
  override createQueryRunner(): QueryRunner {
    return new DqliteQueryRunner(this, this.#database, this.#inTransaction)
  }

  /** Without it TypeORM counts back from the last rowid of the session, which after an upsert is of any row of anybody's. */
  override isReturningSqlSupported(statement?: string): boolean {
    return statement === 'insert'
  }

  override createGeneratedMap(
    metadata: EntityMetadata,
    row: Row,
    _index: number,
    entities: number,
  ): ObjectLiteral | undefined {
    // Where some were ignored nothing tells whose rows the others are.
    const write = writeOf.get(row)
    if (write?.rows !== entities) return undefined
    const values = metadata.columns
      .filter(({ databaseName }) => Object.hasOwn(row, databaseName))
      .map((column) => {
        const value = row[column.databaseName]
        // As TypeORM's own driver: `save` converts an id itself.
        return column.createValueMap(column.isGenerated ? value : this.prepareHydratedValue(value, column))
      })
    const generated: ObjectLiteral = OrmUtils.mergeDeep({}, ...values)
    if (write.ids !== undefined) idsOf.set(generated, write.ids)
    return generated
  }
}

/** Each of TypeORM's queries begins as a SELECT. */
class FirstBuilder<Entity extends ObjectLiteral> extends SelectQueryBuilder<Entity> {
  override insert(): InsertQueryBuilder<Entity> {
    return new ReturningInsertBuilder<Entity>(super.insert())
  }
}

/** TypeORM writes RETURNING only for databases of which it knows that they have it. */
class ReturningInsertBuilder<Entity extends ObjectLiteral> extends InsertQueryBuilder<Entity> {
  protected override createInsertExpression(): string {
    const insert = super.createInsertExpression()
    // The row says which UUID it has: after a conflict not the one that was made for it.
    const { onUpdate, onIgnore } = this.expressionMap
    if (onUpdate !== undefined || onIgnore) this.expressionMap.locallyGenerated = {}
    const columns = this.#returned()
    return columns === '' ? insert : `${insert} RETURNING ${columns}`
  }

  /** As a SELECT has them: JSONB as text, and names as the entity writes them. */
  #returned(): string {
    const { returning, extraReturningColumns } = this.expressionMap
    if (typeof returning === 'string') return returning
    const driver = this.dataSource.driver as DqliteDriver
    return Array.from(new Set([...this.getReturningColumns(), ...extraReturningColumns]), (column) => {
      const name = this.escape(column.databaseName)
      return `${driver.wrapWithJsonFunction(name, column)} AS ${name}`
    }).join(', ')
  }
}
