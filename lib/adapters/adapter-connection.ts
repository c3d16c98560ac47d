/**
 * A connection as query builders think of one: statements one after the other, transactions that begin and end with
 * calls, or with texts. Behind it is the client, whose transactions are functions: such a function is kept waiting from
 * BEGIN to COMMIT, with the session that it holds. Savepoints are SQLite's. Knows no query builder.
 *
 *   no transaction ── begin ─► open ── commit ─┬─► no transaction
 *          ▲                    │              └─► failed: nothing is accepted
 *          └───── rollback ─────┴───────────────────────┘
 */
import type { RowOptions, SqlValue } from '../codec/tuple.js'
import type { Row, RowList } from '../client/row-shape.js'
import type { Parameters } from '../client/session-commands.js'
import type { Client } from '../client/client.js'
import { checkSelfContained, switchesOfForeignKeys } from '../client/session-state.js'
import {
  aboutForeignKeys,
  countsChanges,
  firstWord,
  mayBeSeveralStatements,
  onlyInserts,
  onlyReads,
  opensTransaction,
  writesRows,
  yieldsRows,
} from '../client/sql-text.js'
import { Transaction, type TransactionMode } from '../client/transaction.js'
import { DqliteError } from '../errors.js'

/** Refuses what a JavaScript caller may have given instead of a database, before it becomes a riddle. */
export function checkDatabase(database: unknown): void {
  const given = database as Partial<Client & { db: unknown }> | null | undefined
  if (typeof given?.query === 'function' && typeof given.transaction === 'function') return
  const hint = typeof given?.db === 'function' ? '; this is an App, which has many' : ''
  throw new DqliteError('BAD_OPTION', `an adapter needs a database, what app.db(name) or connect() gives${hint}`)
}

/**
 * SQLite goes on naming the last row that was inserted, into whichever table, whatever else is written. Of an upsert it
 * does not say whether it inserted.
 */
export const hasInserted = (sql: string, changes: number): boolean => changes > 0 && onlyInserts(sql)

/** As the client would, with a remedy for users of a builder. `exec`: how users reach the client's. */
export function refuseLoneForeignKeysOff(calls: Client | Transaction, sql: string, exec: string): void {
  if (!(calls instanceof Transaction) && aboutForeignKeys(sql) === 'off')
    throw new DqliteError(
      'SQLITE_ERROR',
      `foreign keys would be on again for the next statement: switch them off in a migration, or give ${exec} one text with all that needs it`,
    )
}

/** For who changes its message. One error may end many calls: all of a transaction that is lost, all of a client that closes. */
export function ownCopy(error: unknown, prefix = ''): unknown {
  if (!(error instanceof DqliteError)) return error
  const { code, message, cause, wire, stack } = error
  const retry = error.retryable ? 'safe' : error.outcome === 'unknown' ? 'unknown' : 'no'
  const options = { retry, ...(cause !== undefined && { cause }), ...(wire !== undefined && { wire }) } as const
  return Object.assign(new DqliteError(code, prefix + message, options), {
    stack: stack?.replace(message, () => prefix + message),
  })
}

/** What came of one statement. */
export interface Answer<R = Row> {
  readonly rows: R[]
  /** Of what writes and answers without rows. Other statements would repeat what the session's last write said. */
  readonly changes: number | undefined
  /** Of INSERT and REPLACE that certainly inserted something. */
  readonly lastInsertRowid: number | bigint | undefined
}

export type AnswerOptions = RowOptions & {
  readonly rowMode?: 'object' | 'array'
  /** Ends the statement with ABORTED. */
  readonly signal?: AbortSignal | undefined
}

/**
 * Those of the client, which refuses what has no SQL type, by its position. Undefined is NULL to the libraries' own drivers
 * for SQLite, and so to their users.
 */
export const valuesOf = (parameters: readonly unknown[]): Parameters =>
  parameters.map((value) => value ?? null) as Parameters

/**
 * A mapper converts values by the columns of its tables, and expects them as SQLite has them: dates and booleans would be
 * one conversion too many. Its integers are numbers, where they can be, also for a client that gives bigints.
 */
export const raw = { dates: 'raw' } as const

/** The same rows, be they objects or arrays. */
export function plain<R extends Row | unknown[]>(rows: R[]): R[] {
  for (const row of rows as Row[])
    for (const name of Object.keys(row)) {
      const value = row[name]
      if (typeof value === 'boolean' || (typeof value === 'bigint' && Number.isSafeInteger(Number(value))))
        row[name] = Number(value)
    }
  return rows
}

export async function execute<R = Row>(
  calls: Client | Transaction,
  sql: string,
  parameters: readonly unknown[],
  options: AnswerOptions = {},
): Promise<Answer<R>> {
  const values = valuesOf(parameters)
  if (yieldsRows(sql)) {
    const rows = (await calls.query(sql, values, options)) as unknown as RowList<R>
    return { rows, changes: undefined, lastInsertRowid: undefined }
  }
  const { changes, lastInsertRowid } = await calls.exec(sql, values, { signal: options.signal })
  return {
    rows: [],
    changes: countsChanges(sql) ? changes : undefined,
    lastInsertRowid: countsChanges(sql) && hasInserted(sql, changes) ? lastInsertRowid : undefined,
  }
}

// ------------------------------------------------------------------------------------------------ one transaction

interface Open {
  readonly tx: Transaction
  readonly commit: () => Promise<void>
  readonly rollback: () => Promise<void>
}

type Run = (callback: (tx: Transaction) => Promise<void>) => Promise<void>

/** Resolves inside the transaction, which then waits to be told how it ends. */
function open(run: Run): Promise<Open> {
  return new Promise((resolve, reject) => {
    const ended: Promise<void> = run(
      (tx) =>
        new Promise((leave, fail) => {
          resolve({
            tx,
            commit: () => {
              leave()
              return ended
            },
            rollback: async () => {
              fail(new DqliteError('CLOSED', 'the transaction was rolled back'))
              await ended.catch(() => undefined) // whatever ended it, nothing of it is left
            },
          })
        }),
    )
    ended.catch(reject) // it could not begin; once it has, this changes nothing
  })
}

// ------------------------------------------------------------------------------------------------ the connection

/** BEGIN and its like, as builders and their users write them. */
const control =
  /^\s*(?:(?<begin>begin)(?:\s+(?<mode>deferred|immediate|exclusive))?(?:\s+transaction)?|(?<commit>commit|end)(?:\s+transaction)?|(?<rollback>rollback)(?:\s+transaction)?)\s*;?\s*$/i

/** And has no use for a transaction: a read would wait for the write lock, VACUUM fail, and a savepoint be gone without a word. */
const ignoresForeignKeys = (sql: string): boolean =>
  onlyReads(sql) || ((firstWord(sql) === 'vacuum' || opensTransaction(sql)) && !mayBeSeveralStatements(sql))

export class Connection {
  readonly #database: Client
  readonly #rowOptions: RowOptions
  /** Also after a COMMIT that failed: what comes next was to be part of it, and must not be committed alone. */
  #open: Open | undefined
  /** A BEGIN waits for the write lock. What comes meanwhile waits for it, and fails with it. */
  #beginning: Promise<void> | undefined
  /** What PRAGMA foreign_keys says: of this connection, while the sessions behind it are everybody's. */
  #foreignKeys = true

  constructor(database: Client, rowOptions: RowOptions = {}) {
    this.#database = database
    this.#rowOptions = rowOptions
  }

  /** Where statements go now. */
  get calls(): Client | Transaction {
    return this.#open?.tx ?? this.#database
  }

  get isInTransaction(): boolean {
    return this.#open !== undefined || this.#beginning !== undefined
  }

  async execute<R = Row>(sql: string, parameters: readonly unknown[] = [], signal?: AbortSignal): Promise<Answer<R>> {
    if (this.#beginning !== undefined) await this.#beginning
    const words = control.exec(sql)?.groups
    if (words !== undefined) {
      await this.#control(words)
      return nothing()
    }
    const pragma = aboutForeignKeys(sql)
    if (pragma !== undefined) return this.#foreignKeysAnswer(pragma) as Answer<R>
    if (!this.isInTransaction) this.#refuseUnheardSwitch(sql)
    const run = (calls: Client | Transaction) => execute<R>(calls, sql, parameters, { signal, ...this.#rowOptions })
    // Only a transaction is without foreign keys.
    if (this.#foreignKeys || this.isInTransaction || ignoresForeignKeys(sql)) return run(this.calls)
    checkSelfContained(sql)
    // Not on this connection, where statements that come meanwhile would get into it.
    return this.#database.transaction(run, { foreignKeys: false })
  }

  stream(sql: string, parameters: readonly unknown[] = [], signal?: AbortSignal): AsyncIterable<Row> {
    // Only a transaction is without foreign keys. The rows of what writes are all in memory either way.
    if (this.#beginning !== undefined || (!this.#foreignKeys && writesRows(sql)))
      return this.streamAtOnce(sql, parameters, signal)
    return this.calls.stream(sql, valuesOf(parameters), { signal, ...this.#rowOptions })
  }

  /** The statement is over before the first row is given. It begins now: when that is asked for, its transaction may be over. */
  streamAtOnce(sql: string, parameters?: readonly unknown[], signal?: AbortSignal): AsyncIterable<Row> {
    const answer = this.execute(sql, parameters, signal)
    answer.catch(() => undefined) // told to who reads
    return (async function* () {
      yield* (await answer).rows
    })()
  }

  get enforcesForeignKeys(): boolean {
    return this.#foreignKeys
  }

  /** Enforced again by default. As in SQLite it changes nothing while a transaction is open. */
  setForeignKeys(enforced: boolean): void {
    if (!this.isInTransaction) this.#foreignKeys = enforced
  }

  async begin(mode: TransactionMode = 'immediate'): Promise<void> {
    if (this.isInTransaction) throw new DqliteError('SQLITE_ERROR', 'a transaction is open on this connection already')
    try {
      await (this.#beginning = this.#begin(mode))
    } finally {
      this.#beginning = undefined
    }
  }

  async #begin(mode: TransactionMode): Promise<void> {
    // Once: what a builder has run so far in a transaction it does not run again.
    const options = { mode, runsMax: 1, foreignKeys: this.#foreignKeys }
    this.#open = await open((callback) => this.#database.transaction(callback, options))
  }

  async commit(): Promise<void> {
    await this.#openFor('COMMIT').commit()
    this.#open = undefined
  }

  /** Harmless where nothing is open. */
  async rollback(): Promise<void> {
    const transaction = this.#open
    this.#open = undefined
    await transaction?.rollback()
  }

  /** Of the connection: what was left open is rolled back, and what was to be part of it is refused from then on. */
  async end(): Promise<void> {
    if (this.#beginning !== undefined) await this.#beginning.catch(() => undefined) // told to who began
    await this.#open?.rollback()
  }

  async #control({ begin, mode, commit }: Readonly<Record<string, string | undefined>>): Promise<void> {
    if (begin !== undefined) await this.begin(mode?.toLowerCase() as TransactionMode | undefined)
    else if (commit !== undefined) await this.commit()
    else {
      this.#openFor('ROLLBACK')
      await this.rollback()
    }
  }

  #foreignKeysAnswer(pragma: 'asks' | 'on' | 'off'): Answer<Record<string, SqlValue>> {
    if (pragma === 'asks') return { ...nothing(), rows: [{ foreign_keys: this.#foreignKeys ? 1 : 0 }] }
    // Dropping a table would go on to delete the rows that refer to it.
    if (pragma === 'off' && this.#foreignKeys && this.isInTransaction)
      throw new DqliteError(
        'SQLITE_ERROR',
        'foreign keys cannot be switched off in a transaction: do it before; a migration can where it runs without one (Kysely: disableTransactions; Knex: transaction: false)',
      )
    this.setForeignKeys(pragma === 'on')
    return nothing()
  }

  /** Only the session would hear it: what is switched off would be on for the next statement, what is switched on stay off. */
  #refuseUnheardSwitch(sql: string): void {
    const switches = switchesOfForeignKeys(sql)
    if (this.#foreignKeys ? switches.at(-1) === 'off' : switches.includes('on'))
      throw new DqliteError(
        'SQLITE_ERROR',
        'among other statements PRAGMA foreign_keys does not change the connection: send it by itself',
      )
  }

  #openFor(word: string): Open {
    if (this.#open !== undefined) return this.#open
    throw new DqliteError('SQLITE_ERROR', `cannot ${word.toLowerCase()} - no transaction is active`)
  }
}

export const nothing = (): Answer<never> => ({ rows: [], changes: undefined, lastInsertRowid: undefined })
