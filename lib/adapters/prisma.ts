/**
 * A driver adapter for Prisma 7 over the database API. Compiling is Prisma's own for SQLite; here are its transactions and
 * its errors. Does not know how statements reach the cluster.
 *
 * @module dqlite/prisma
 */
import {
  DriverAdapterError,
  type MappedError,
  type SqlDriverAdapter,
  type SqlDriverAdapterFactory,
  type SqlQuery,
  type SqlQueryable,
  type Transaction as PrismaTransaction,
} from '@prisma/driver-adapter-utils'
import type { Client } from '../client/client.js'
import { quoted, writesRows } from '../client/sql-text.js'
import type { Transaction } from '../client/transaction.js'
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { refuseUnknown } from '../options.js'
import { checkDatabase, Connection, execute, refuseLoneForeignKeysOff, type Answer } from './adapter-connection.js'
import { parameterOf, resultSetOf, storedValues, timestampFormats, type TimestampFormat } from './prisma-values.js'

export { migrate, type MigrateOptions } from './prisma-migrate.js'

export interface PrismaDqliteOptions {
  /**
   * How a DateTime is written, as for Prisma's own adapters: `iso8601` (default), or `unixepoch-ms` for a database that Prisma 6
   * has filled. Both are read, but SQL compares only like with like.
   */
  readonly timestampFormat?: 'iso8601' | 'unixepoch-ms'
}

/** SQLite's default, which a leader of C dqlite may have; Prisma would assume 999. Beyond, it splits the query, or says P2029. */
const valuesMax = 32766

/** For `new PrismaClient({ adapter })`. */
export class PrismaDqlite implements SqlDriverAdapterFactory {
  readonly provider = 'sqlite'
  readonly adapterName = 'dqlite'
  readonly #database: Client
  readonly #timestampFormat: TimestampFormat

  /** `database` is `app.db(name)` or what `connect` gave. It stays yours: `$disconnect()` does not close it. Throws BAD_OPTION. */
  constructor(database: Client, options: PrismaDqliteOptions = {}) {
    checkDatabase(database)
    refuseUnknown('PrismaDqlite', options, { timestampFormat: true })
    const { timestampFormat = 'iso8601' } = options
    if (!timestampFormats.includes(timestampFormat))
      throw new DqliteError(
        'BAD_OPTION',
        `option timestampFormat is ${timestampFormat}; it must be ${timestampFormats.join(' or ')}`,
      )
    this.#database = database
    this.#timestampFormat = timestampFormat
  }

  /** Prisma calls it. */
  async connect(): Promise<SqlDriverAdapter> {
    return {
      ...this.#queryable(this.#database),
      executeScript: (script) => inPrismasWords(this.#database.exec(script)).then(() => undefined),
      // Whichever isolation level is asked for, it is met.
      startTransaction: () => this.#begin(),
      getConnectionInfo: () => ({ maxBindValues: valuesMax, supportsRelationJoins: false }),
      dispose: () => Promise.resolve(),
    }
  }

  async #begin(): Promise<PrismaTransaction> {
    const connection = new Connection(this.#database)
    await inPrismasWords(connection.begin())
    // Not the connection, on which a statement that comes after the end would be committed by itself.
    const { calls } = connection
    const say = (words: string) => async (name: string) => {
      await inPrismasWords(calls.exec(`${words} ${quoted(name)}`))
    }
    // Prisma only counts its transactions. When one fails around a nested one it ends each in turn, and while it waited for that the nested
    // callback could return: its commit would be that of the outermost. So these are only put in line, and the commit hears of a failure.
    let savepointsEnded: Promise<unknown> = Promise.resolve()
    const queue = (words: string) => async (name: string) => {
      savepointsEnded = Promise.all([savepointsEnded, say(words)(name)]).then(() => undefined)
      savepointsEnded.catch(() => undefined) // a rollback may come in place of the commit
    }
    const commit = async (): Promise<void> => {
      await savepointsEnded.catch(async (error: unknown) => {
        await connection.rollback()
        throw error
      })
      await inPrismasWords(connection.commit())
    }
    return {
      ...this.#queryable(calls),
      // COMMIT and ROLLBACK come as these calls, not as texts.
      options: { usePhantomQuery: true },
      commit,
      rollback: () => connection.rollback(),
      createSavepoint: say('SAVEPOINT'),
      rollbackToSavepoint: queue('ROLLBACK TO'),
      releaseSavepoint: queue('RELEASE'),
    }
  }

  #queryable(calls: Client | Transaction): SqlQueryable {
    const run = async ({ sql, args, argTypes }: SqlQuery): Promise<Answer<SqlValue[]>> => {
      refuseLoneForeignKeysOff(calls, sql, 'db.exec')
      const parameters = args.map((value, i) => parameterOf(value, argTypes[i]?.scalarType, this.#timestampFormat))
      return execute<SqlValue[]>(calls, sql, parameters, storedValues)
    }
    return {
      provider: this.provider,
      adapterName: this.adapterName,
      queryRaw: async (query) => resultSetOf((await inPrismasWords(run(query))).rows),
      executeRaw: async (query) => {
        const { changes, rows } = await inPrismasWords(run(query))
        return changes ?? (writesRows(query.sql) ? rows.length : 0)
      },
    }
  }
}

/**
 * What SQLite refuses gets Prisma's codes. For what happens to a cluster it has none that says whether a write was done: of such
 * an error it hands on `code` and `meta`.
 */
async function inPrismasWords<T>(call: Promise<T>): Promise<T> {
  try {
    return await call
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    const { code, message, outcome, retryable } = error
    if (!code.startsWith('SQLITE') || outcome !== 'none') throw Object.assign(error, { meta: { outcome, retryable } })
    throw new DriverAdapterError({ ...kindOf(error), originalCode: code, originalMessage: message })
  }
}

function kindOf({ code, message, wire = 1 }: DqliteError): MappedError {
  // "UNIQUE constraint failed: pet.owner, pet.name"
  const subject = message.slice(message.indexOf(': ') + 2)
  const columns = subject.split(', ').map((name) => name.split('.'))
  const constraint = { fields: columns.map((parts) => parts.at(-1)!) }
  if (code === 'SQLITE_CONSTRAINT_UNIQUE' || code === 'SQLITE_CONSTRAINT_PRIMARYKEY')
    return { kind: 'UniqueConstraintViolation', constraint, table: columns[0]!.slice(0, -1).join('.') }
  if (code === 'SQLITE_CONSTRAINT_NOTNULL') return { kind: 'NullConstraintViolation', constraint }
  // By the text: ON DELETE RESTRICT has the code of a trigger.
  if (message.startsWith('FOREIGN KEY constraint failed'))
    return { kind: 'ForeignKeyConstraintViolation', constraint: { foreignKey: {} } }
  if (message.startsWith('no such table: ')) return { kind: 'TableDoesNotExist', table: subject }
  const column = /(?:^no such column:| has no column named) (.*)/.exec(message)?.[1]
  return column === undefined ? { kind: 'sqlite', extendedCode: wire, message } : { kind: 'ColumnNotFound', column }
}
