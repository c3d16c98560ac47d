/**
 * The calls that a client, a transaction and a statement have in common: exec, query, stream, prepare. They say what
 * runs on a session; whose session it is and what may be repeated is the business of the `Executor` behind them.
 */
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { checkedFlag, ownOptions, refuseUnknown } from '../options.js'
import { run, type Act, type Call, type Executor } from './call-executor.js'
import {
  callOptionNames,
  checkCount,
  checkNames,
  checkText,
  execOptionNames,
  queryOptionNames,
  statementOptionNames,
  type CallOptions,
  type ExecOptions,
  type QueryOptions,
} from './call-options.js'
import { copyOf } from './own-values.js'
import { rowOptionsOf, type Row, type RowList } from './row-shape.js'
import { RowStream } from './row-stream.js'
import {
  collect,
  collectAtC,
  execAndTidy,
  execOn,
  queryCall,
  type Command,
  type ExecResult,
  type Parameters,
} from './session-commands.js'
import type { PreparedText } from './session.js'
import { anyOpensTransaction, mayBeSeveralStatements, opensTransaction, transactionWordIn } from './sql-text.js'
import { Sql } from './template.js'

/** What clients and transactions can do with SQL. */
export abstract class Calls {
  protected abstract readonly executor: Executor
  /** True where the session goes to others afterwards. */
  protected abstract readonly sharesSessions: boolean

  /** A statement with its values in place: awaited it is a query; `exec`, `stream` and `batch` take it as it is, too. */
  sql<R = Row>(strings: TemplateStringsArray, ...values: readonly (SqlValue | Sql<unknown>)[]): Sql<R> {
    return new Sql<R>(this, strings, values)
  }

  /**
   * Runs every statement of the text, one after the other; none may yield rows. One round trip. Each commits by itself,
   * and stays when a later one fails, whose error has `outcome` `'unknown'` therefore: for all or nothing use `batch` or
   * `transaction`. The values go to the `?` of all
   * statements, from left to right.
   */
  async exec(sql: string, parameters: Parameters = [], options: ExecOptions = {}): Promise<ExecResult> {
    checkText('exec', sql, parameters)
    checkCount('the statement', sql, parameters)
    refuseUnknown('exec', options, execOptionNames)
    if (!this.sharesSessions) checkInTransaction(sql)
    this.checkSessionState(sql)
    if (options.key !== undefined) return this.execOnce(options.key, sql, parameters, options)
    const values = copyOf(parameters)
    const { rowDefaults } = this.executor
    const tidy = this.sharesSessions && anyOpensTransaction(sql)
    const call = execCall(sql, options, { isSeveral: mayBeSeveralStatements(sql) })
    return run(this.executor, call, (session, deadline) =>
      (tidy ? execAndTidy : execOn)(session, sql, values, rowDefaults, deadline),
    )
  }

  /**
   * All rows of one statement, which may also write (`… RETURNING`). `R` is what the caller knows of a row's shape; it
   * is not checked.
   */
  query<R extends readonly SqlValue[] = SqlValue[]>(
    sql: string,
    parameters: Parameters | undefined,
    options: QueryOptions & { readonly rowMode: 'array' },
  ): Promise<RowList<R>>
  query<R = Row>(sql: string, parameters?: Parameters, options?: QueryOptions): Promise<RowList<R>>
  async query<R>(sql: string, parameters: Parameters = [], options: QueryOptions = {}): Promise<RowList<R>> {
    checkText('query', sql, parameters)
    checkCount('the statement', sql, parameters)
    options = ownOptions('query', options, queryOptionNames)
    this.#check(sql)
    return queryWith(this.executor, sql, copyOf(parameters), options)
  }

  /** The rows of one statement as they arrive, for `for await`. Nothing is sent before the first row is asked for. */
  stream<R extends readonly SqlValue[] = SqlValue[]>(
    sql: string,
    parameters: Parameters | undefined,
    options: QueryOptions & { readonly rowMode: 'array' },
  ): RowStream<R>
  stream<R = Row>(sql: string, parameters?: Parameters, options?: QueryOptions): RowStream<R>
  stream<R>(sql: string, parameters: Parameters = [], options: QueryOptions = {}): RowStream<R> {
    checkText('stream', sql, parameters)
    checkCount('the statement', sql, parameters)
    options = ownOptions('stream', options, queryOptionNames)
    this.#check(sql)
    return new RowStream(this.executor, sql, copyOf(parameters), options)
  }

  /** A statement to run often. Close it, or let `await using` do so. */
  async prepare(sql: string, options: CallOptions = {}): Promise<Statement> {
    checkText('prepare', sql, [])
    checkNames('the statement', sql)
    refuseUnknown('prepare', options, callOptionNames)
    this.#check(sql)
    const text: PreparedText = { sql, isClosed: false }
    const call = { what: 'prepare', isRead: true, isRepeatable: true, ...callOptions(options) }
    const { parameterCount } = await run(this.executor, call, (session, deadline) => session.prepare(text, deadline))
    this.executor.remember(text)
    return new Statement(this.executor, text, parameterCount)
  }

  /** Throws BAD_PARAMETER where the text counts on what its session will not do or keep. */
  protected abstract checkSessionState(sql: string): void

  /** Where writes can have keys. */
  protected abstract execOnce(
    key: string,
    sql: string,
    parameters: Parameters,
    options: ExecOptions,
  ): Promise<ExecResult>

  /** A transaction that outlives its call would be found by whoever gets the session next. */
  #check(sql: string): void {
    this.checkSessionState(sql)
    if (!this.sharesSessions) checkInTransaction(sql)
    else if (opensTransaction(sql))
      throw new DqliteError('SQLITE_ERROR', 'use transaction() for transactions that span calls')
  }
}

/** After a COMMIT of its own, what the callback does next would be committed statement by statement. */
function checkInTransaction(sql: string): void {
  const word = transactionWordIn(sql)
  if (word !== undefined)
    throw new DqliteError(
      'BAD_PARAMETER',
      `${word.toUpperCase()} in a transaction: it is committed when its callback returns, and rolled back when that throws`,
    )
}

/** A prepared statement. It survives a change of leader: sessions that do not know it yet prepare it first. */
export class Statement {
  readonly sql: string
  /** How many values each call must have; another number is refused with BAD_PARAMETER. */
  readonly parameterCount: number
  readonly #executor: Executor
  readonly #text: PreparedText

  constructor(executor: Executor, text: PreparedText, parameterCount: number) {
    this.#executor = executor
    this.#text = text
    this.sql = text.sql
    this.parameterCount = parameterCount
  }

  /** Runs it; it must not yield rows. */
  async exec(parameters: Parameters = [], options: ExecOptions = {}): Promise<ExecResult> {
    this.#check()
    checkText('exec', this.sql, parameters)
    refuseUnknown('exec of a statement', options, statementOptionNames)
    const { rowDefaults } = this.#executor
    const values = copyOf(parameters)
    return run(this.#executor, execCall(this.sql, options, { isSeveral: false }), (session, deadline) =>
      execOn(session, this.#text, values, rowDefaults, deadline),
    )
  }

  /** All its rows. */
  query<R extends readonly SqlValue[] = SqlValue[]>(
    parameters: Parameters | undefined,
    options: QueryOptions & { readonly rowMode: 'array' },
  ): Promise<RowList<R>>
  query<R = Row>(parameters?: Parameters, options?: QueryOptions): Promise<RowList<R>>
  async query<R>(parameters: Parameters = [], options: QueryOptions = {}): Promise<RowList<R>> {
    this.#check()
    checkText('query', this.sql, parameters)
    options = ownOptions('query', options, queryOptionNames)
    return queryWith(this.#executor, this.#text, copyOf(parameters), options)
  }

  /** Its rows as they arrive. */
  stream<R extends readonly SqlValue[] = SqlValue[]>(
    parameters: Parameters | undefined,
    options: QueryOptions & { readonly rowMode: 'array' },
  ): RowStream<R>
  stream<R = Row>(parameters?: Parameters, options?: QueryOptions): RowStream<R>
  stream<R>(parameters: Parameters = [], options: QueryOptions = {}): RowStream<R> {
    this.#check()
    checkText('stream', this.sql, parameters)
    options = ownOptions('stream', options, queryOptionNames)
    return new RowStream(this.#executor, this.#text, copyOf(parameters), options)
  }

  /** Twice is fine. */
  close(): Promise<void> {
    if (!this.#text.isClosed) {
      this.#text.isClosed = true
      this.#executor.forget(this.#text)
    }
    return Promise.resolve()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #check(): void {
    if (this.#text.isClosed) throw new DqliteError('CLOSED', 'the statement is closed')
  }
}

function queryWith<R>(
  executor: Executor,
  command: Command,
  parameters: Parameters,
  options: QueryOptions,
): Promise<RowList<R>> {
  const rowOptions = rowOptionsOf(executor, options)
  const call = queryCall(command, options)
  const act: Act<RowList<R>> = (session, deadline) =>
    call.isRead || session.replicatesQueries
      ? collect(session, command, parameters, options, rowOptions, deadline)
      : collectAtC(executor, session, command, parameters, options, rowOptions, deadline)
  if (call.isRead || executor.transact === undefined) return run(executor, call, act)
  return executor.transact(call, act, (tx) => tx.query<R>(call.sql, parameters, options))
}

function execCall(sql: string, options: ExecOptions, { isSeveral }: { isSeveral: boolean }): Call {
  return {
    what: 'the statement',
    sql,
    isRead: false,
    isRepeatable: checkedFlag('idempotent', options.idempotent) === true,
    retryBusy: checkedFlag('retryBusy', options.retryBusy),
    isSeveral,
    timeoutMs: options.timeoutMs,
    signal: options.signal,
  }
}

const callOptions = ({ timeoutMs, signal }: CallOptions): CallOptions => ({ timeoutMs, signal })
