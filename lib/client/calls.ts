/**
 * The calls that a client, a transaction and a statement have in common: exec, query, stream, prepare. They say what
 * runs on a session; whose session it is and what may be repeated is the business of the `Executor` behind them.
 */
import { encodeParameters, parametersMax, type RowOptions, type Rows, type SqlValue } from '../codec/tuple.js'
import type { ClientRequest, Schema } from '../codec/client-protocol.js'
import { queryChannel, type QueryTrace } from '../channels.js'
import { DqliteError, toldToCaller } from '../errors.js'
import { checkedFlag, refuseUnknown } from '../options.js'
import {
  callOptionNames,
  checkCount,
  checkText,
  copyOf,
  execOptionNames,
  queryOptionNames,
  statementOptionNames,
  wrongCount,
  type CallOptions,
  type ExecOptions,
  type QueryOptions,
} from './call-options.js'
import { afterSending, knownNotSent, nothingHappened, outcomeUnknown, type Deadline } from './deadline.js'
import type { Prepared, PreparedText, Result, Session } from './session.js'
import {
  anyOpensTransaction,
  anyReturnsRows,
  keepsRowsOnConflict,
  mayBeSeveralStatements,
  mayLeaveTransactionOpen,
  mayOpenTransaction,
  onlyReads,
  opensTransaction,
  transactionWordIn,
  writesRows,
} from './sql-text.js'
import { Sql } from './template.js'
import { tracedCall, tracedStream } from './tracing.js'

// ------------------------------------------------------------------------------------------------ public words

/** What came of a write. */
export interface ExecResult {
  /** A bigint where a number would lie, and always with `integers: 'bigint'`. */
  readonly lastInsertRowid: number | bigint
  /** Rows changed by the last INSERT, UPDATE or DELETE. Other statements repeat what the one before them said. */
  readonly changes: number
}

/** The values of a statement, for its `?` in order. */
export type Parameters = readonly SqlValue[]
/**
 * A row by the names of its columns. Of two columns with one name the later one is kept; `rowMode: 'array'` has both.
 */
export type Row = Record<string, SqlValue>

/** Rows with the names of their columns, which are there even without rows. */
export type RowList<R> = R[] & { readonly columns: readonly string[] }

export type { CallOptions, ExecOptions, QueryOptions }

// ------------------------------------------------------------------------------------------------ sessions on loan

export interface Call {
  /** For error texts. */
  readonly what: string
  /** The text, where there is one. */
  readonly sql?: string
  /** Statements of a batch. */
  readonly batchSize?: number
  /** Repeating it does no harm, whatever became of it before. */
  readonly isRepeatable: boolean
  /** It changes nothing: however it ends, nothing has happened. */
  readonly isRead: boolean
  /** One query that only reads, and so nothing for the leader alone. */
  readonly mayAskFollower?: boolean
  /** It keeps the session beyond the first answer, while the program works. */
  readonly holdsSession?: boolean
  /** An error of the server may come after a part of it was committed. */
  readonly isSeveral?: boolean
  readonly retryBusy?: boolean | undefined
  readonly timeoutMs?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** May a part of this call stay, whatever the server says of the rest? Nothing of a batch does. */
export function isPartial(error: DqliteError, { isSeveral, batchSize, sql = '' }: Call): boolean {
  if (isSeveral === true) return error.wire !== undefined
  return batchSize === undefined && error.code.startsWith('SQLITE_CONSTRAINT') && keepsRowsOnConflict(sql)
}

/** In SQLite's words alone, as with other drivers: programs read the constraint from them. */
export const doneInPart = (error: DqliteError): DqliteError =>
  new DqliteError(error.code, error.message, { cause: error, retry: 'unknown', wire: error.wire! })

/** The error with the outcome that it has for this call. */
export function withOutcome(error: DqliteError, call: Call): DqliteError {
  if (call.isRead) return nothingHappened(error)
  if (isPartial(error, call)) return call.isSeveral === true ? outcomeUnknown(error) : doneInPart(error)
  // Not the server refuses it, but who asked: after the fact.
  return error.code === 'UNSAFE_INTEGER' ? outcomeUnknown(error, 'the statement has been executed') : error
}

/** Stands still when nobody asks any more. */
export interface Progress {
  readonly given: number
}

export interface Lease<T> {
  readonly value: T
  readonly session: Session
  readonly deadline: Deadline
  /** How long a result that nobody wants may take to end, before its connection is closed instead. */
  readonly drainMs: number
  /** What the caller should see of an error that came after the lease began. */
  judge(error: unknown): unknown
  /** The program has something to work on, and takes it piece by piece; until `wake`. */
  rest(progress: Progress): void
  wake(): void
  release(): void
}

export interface Executor {
  readonly database: string | undefined
  readonly rowDefaults: RowOptions
  /** Runs `act` on a session, again on another one where that is safe. The lease must be released. */
  lease<T>(call: Call, act: (session: Session, deadline: Deadline) => Promise<T>): Promise<Lease<T>>
  /** A statement was made; sessions prepare it when they first need it. */
  remember(text: PreparedText): void
  /** A statement was closed: sessions need not keep it. */
  forget(text: PreparedText): void
  /** Runs `act` in a transaction, as it has met with `refusal` outside. Where one is open already there is no need to. */
  transact?<T>(act: (tx: Calls) => Promise<T>, options: CallOptions, refusal: DqliteError): Promise<T>
}

export async function run<T>(
  executor: Pick<Executor, 'database' | 'lease'>,
  call: Call,
  act: (session: Session, deadline: Deadline) => Promise<T>,
): Promise<T> {
  try {
    if (queryChannel.hasSubscribers && call.sql !== undefined)
      return await tracedCall(executor.database, call, async (trace) => {
        const lease = await executor.lease(call, noting(trace, act))
        lease.release()
        return lease.value
      })
    const lease = await executor.lease(call, act)
    lease.release()
    return lease.value
  } catch (error) {
    throw toldToCaller(error)
  }
}

type Act<T> = (session: Session, deadline: Deadline) => Promise<T>

function noting<T>(trace: QueryTrace, act: Act<T>): Act<T> {
  return (session, deadline) => {
    trace.address = session.address
    return act(session, deadline)
  }
}

// ------------------------------------------------------------------------------------------------ what runs

/** A text to be run at once, or one that sessions prepare. */
type Command = string | PreparedText

const textOf = (command: Command): string => (typeof command === 'string' ? command : command.sql)

/** The same, as a session takes it. */
type Ready = string | Prepared

function readyOn(session: Session, command: Command, parameters: Parameters): Ready | undefined {
  if (!session.takesValues(parameters.length)) return undefined
  return typeof command === 'string' ? command : session.prepared(command)
}

async function prepareFirst(
  session: Session,
  command: Command,
  parameters: Parameters,
  deadline: Deadline,
): Promise<Ready> {
  try {
    if (!session.takesValues(parameters.length)) await session.checkManyValues(deadline)
    return typeof command === 'string' ? command : await session.prepare(command, deadline)
  } catch (error) {
    throw knownNotSent(error)
  }
}

function requestFor(verb: 'exec' | 'query', session: Session, ready: Ready, parameters: Parameters): ClientRequest {
  const schema: Schema = parameters.length > parametersMax[0] ? 1 : 0
  const params = encodeParameters(parameters, schema)
  if (typeof ready === 'string') {
    const type = verb === 'exec' ? 'execSql' : 'querySql'
    return { type, schema, databaseId: BigInt(session.databaseId), sql: ready, params }
  }
  // Old servers would use the values of the last execution in place of missing ones (client-protocol §4.2).
  if (parameters.length !== ready.parameterCount)
    throw wrongCount('the statement', ready.parameterCount, parameters.length)
  return { type: verb, schema, databaseId: session.databaseId, statementId: ready.id, params }
}

/** C dqlite refuses it when it has written: a transaction keeps those rows, and outside of one the leader aborts. So nothing is sent. */
function checkNoReturning(session: Session, command: Command): void {
  if (!session.replicatesQueries && anyReturnsRows(textOf(command)))
    throw new DqliteError('BAD_PARAMETER', 'use query, not exec, for a statement with RETURNING')
}

export async function execOn(
  session: Session,
  command: Command,
  parameters: Parameters,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<ExecResult> {
  checkNoReturning(session, command)
  const ready = readyOn(session, command, parameters) ?? (await prepareFirst(session, command, parameters, deadline))
  const result = await session.request(requestFor('exec', session, ready, parameters), 'result', deadline)
  return execResult(result, rowOptions)
}

/** For sessions that others use next: whatever transaction the text leaves open is rolled back behind it. */
async function execAndTidy(
  session: Session,
  sql: string,
  parameters: Parameters,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<ExecResult> {
  checkNoReturning(session, sql)
  const ready = readyOn(session, sql, parameters) ?? (await prepareFirst(session, sql, parameters, deadline))
  const rollback = requestFor('exec', session, 'ROLLBACK', [])
  const request = requestFor('exec', session, ready, parameters)
  const [answer, rolledBack] = await session.requests([request, rollback], ['result', 'result'], deadline)
  // Code 1 is "no transaction is active". After another refusal there may be one, which nobody will commit.
  const mayBeOpen = rolledBack instanceof DqliteError && rolledBack.code !== 'SQLITE_ERROR' && anyOpensTransaction(sql)
  if (mayBeOpen) session.close()
  if (answer instanceof DqliteError) throw answer
  if (!(rolledBack instanceof DqliteError))
    throw new DqliteError(
      'SQLITE_ERROR',
      'the text left a transaction open; it has been rolled back. Use transaction() for transactions that span calls',
    )
  if (mayBeOpen && mayLeaveTransactionOpen(sql))
    throw outcomeUnknown(rolledBack, 'a transaction that the text has left open, if any, is rolled back')
  return execResult(answer, rowOptions)
}

export function execResult(
  { lastInsertRowid, rowsAffected }: { lastInsertRowid: bigint; rowsAffected: bigint },
  { integers }: RowOptions,
): ExecResult {
  const rowid = Number(lastInsertRowid)
  // The write has been done: an error about its rowid would hide that.
  const isNumber = integers !== 'bigint' && Number.isSafeInteger(rowid)
  return { lastInsertRowid: isNumber ? rowid : lastInsertRowid, changes: Number(rowsAffected) }
}

/** With its first rows: what a server that does not lead says comes in their place. */
async function startQuery(
  session: Session,
  command: Command,
  parameters: Parameters,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<{ result: Result; first: Rows }> {
  const ready = readyOn(session, command, parameters) ?? (await prepareFirst(session, command, parameters, deadline))
  const result = session.query(requestFor('query', session, ready, parameters), rowOptions, deadline)
  try {
    // A write is committed behind its last row: who left before would not hear that this has failed.
    return { result, first: await (writesRows(textOf(command)) ? allRows(result) : result.next()) }
  } catch (error) {
    await endQuietly(result)
    throw error
  }
}

async function allRows(result: Result): Promise<Rows> {
  const rows: SqlValue[][] = []
  for (;;) {
    const batch = await result.next()
    for (const row of batch.rows) rows.push(row)
    if (batch.done) return { ...batch, rows }
  }
}

/** Another error is on its way, or nobody wants the rest. A session that cannot be tidied up has closed itself. */
async function endQuietly(result: Result): Promise<void> {
  try {
    await result.cancel()
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
  }
}

/**
 * C dqlite 1.11 replicates what a query writes only with a COMMIT, and without one its leader aborts at the next write. So nothing
 * is sent.
 */
function checkReplicated(executor: Executor, session: Session, command: Command): void {
  if (executor.transact !== undefined && !session.replicatesQueries && writesRows(textOf(command)))
    throw new DqliteError('PARSE', 'C dqlite does not replicate what a query writes outside of a transaction')
}

// ------------------------------------------------------------------------------------------------ rows

const unsafeNames = new Set(['__proto__'])

export function shaper(columns: readonly string[], rowMode: QueryOptions['rowMode']): (row: SqlValue[]) => unknown {
  if (rowMode === 'array') return (row) => row
  if (columns.some((name) => unsafeNames.has(name)))
    return (row) => {
      const object = {}
      columns.forEach((name, i) => {
        Object.defineProperty(object, name, { value: row[i], enumerable: true, writable: true, configurable: true })
      })
      return object
    }
  return (row) => {
    const object: Row = {}
    for (let i = 0; i < columns.length; i++) object[columns[i]!] = row[i]!
    return object
  }
}

/** Rows that have arrived, and how many of them were given to the consumer. */
interface Arrived {
  readonly rows: readonly SqlValue[][]
  readonly shape: (row: SqlValue[]) => unknown
  readonly deadline: Deadline
  given: number
}

/**
 * Rows as they arrive: at most one batch is in memory, the server produces the next one when the socket has room.
 * Leaving the loop early cancels the rest. A statement that writes is done, and all its rows are in memory, before the first is given.
 */
export class RowStream<R> implements AsyncIterableIterator<R> {
  readonly #batches: AsyncGenerator<Arrived, undefined, undefined>
  #arrived: Arrived | undefined
  #columns: readonly string[] | undefined
  /** Set while somebody waits for a batch: who asks meanwhile comes after him. */
  #tail: Promise<void> | undefined
  /** How it ended at its signal, until somebody asks. */
  #end: Promise<IteratorResult<Arrived, undefined>> | undefined

  constructor(executor: Executor, command: Command, parameters: Parameters, options: QueryOptions) {
    this.#batches = this.#receive(executor, command, parameters, options)
  }

  /** Known from the first `next()` on. */
  get columns(): readonly string[] | undefined {
    return this.#columns
  }

  next(): Promise<IteratorResult<R, undefined>> {
    // A generator of rows would cost each of them three turns of the queue of promises instead of one.
    const row = this.#tail === undefined ? this.#take() : undefined
    if (row !== undefined) return Promise.resolve(row)
    return this.#inTurn()
  }

  async #inTurn(): Promise<IteratorResult<R, undefined>> {
    const before = this.#tail
    let done!: () => void
    const tail = new Promise<void>((resolve) => (done = resolve))
    this.#tail = tail
    try {
      if (before !== undefined) await before
      return await this.#await()
    } finally {
      if (this.#tail === tail) this.#tail = undefined
      done()
    }
  }

  #take(): IteratorYieldResult<R> | undefined {
    const arrived = this.#arrived
    if (arrived === undefined || arrived.given === arrived.rows.length || arrived.deadline.error) return undefined
    return { done: false, value: arrived.shape(arrived.rows[arrived.given++]!) as R }
  }

  async #await(): Promise<IteratorResult<R, undefined>> {
    for (;;) {
      const row = this.#take()
      if (row !== undefined) return row
      const next = this.#end ?? this.#batches.next()
      this.#end = undefined
      const { done, value } = await next
      if (done === true) return { done, value }
      this.#arrived = value
    }
  }

  async return(): Promise<IteratorResult<R, undefined>> {
    await this.#batches.return(undefined)
    this.#arrived = undefined // also what came for a next() that was waiting
    this.#end = undefined
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }

  async *#receive(
    executor: Executor,
    command: Command,
    parameters: Parameters,
    options: QueryOptions,
  ): AsyncGenerator<Arrived, undefined, undefined> {
    const rowOptions = rowOptionsOf(executor, options)
    const call = { ...queryCall(command, options), holdsSession: true }
    const traced = queryChannel.hasSubscribers ? tracedStream(executor.database, call) : undefined
    const start: Act<Awaited<ReturnType<typeof startQuery>>> = (session, deadline) => {
      checkReplicated(executor, session, command)
      return startQuery(session, command, parameters, rowOptions, deadline)
    }
    const lease = await executor
      .lease(call, traced === undefined ? start : noting(traced.trace, start))
      .catch((error: unknown) => {
        traced?.end(error)
        throw toldToCaller(error)
      })
    const { deadline, value } = lease
    // Who has aborted need not come back: the session is given up now. The deadline has heard of it before us.
    const onAbort = (): void => {
      this.#end = this.#batches.next()
      this.#end.catch(() => undefined) // told to who asks
    }
    let batch = value.first
    try {
      for (;;) {
        this.#columns = batch.columns
        const arrived = { rows: batch.rows, shape: shaper(batch.columns, options.rowMode), deadline, given: 0 }
        deadline.pause()
        lease.rest(arrived)
        call.signal?.addEventListener('abort', onAbort)
        try {
          yield arrived
        } finally {
          call.signal?.removeEventListener('abort', onAbort)
          lease.wake()
        }
        if (arrived.given < arrived.rows.length && deadline.error)
          throw lease.judge(call.isRead ? deadline.error : afterSending(deadline.error))
        if (batch.done) return undefined
        deadline.restart()
        try {
          batch = await value.result.next()
        } catch (error) {
          throw lease.judge(error)
        }
      }
    } catch (error) {
      traced?.end(error)
      throw toldToCaller(error)
    } finally {
      deadline.restart(lease.drainMs)
      await endQuietly(value.result)
      lease.release()
      traced?.end()
    }
  }
}

async function collect<R>(
  session: Session,
  command: Command,
  parameters: Parameters,
  options: QueryOptions,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<RowList<R>> {
  const ready = readyOn(session, command, parameters) ?? (await prepareFirst(session, command, parameters, deadline))
  const result = session.query(requestFor('query', session, ready, parameters), rowOptions, deadline)
  const rows: unknown[] = []
  try {
    for (;;) {
      const batch = await result.next()
      const shape = shaper(batch.columns, options.rowMode)
      for (const row of batch.rows) rows.push(shape(row))
      if (!batch.done) continue
      Object.defineProperty(rows, 'columns', { value: batch.columns }) // not enumerable: the list is its rows
      return rows as RowList<R>
    }
  } catch (error) {
    await endQuietly(result)
    throw error
  }
}

function queryCall(command: Command, options: QueryOptions): Call & { readonly sql: string } {
  const isRead = onlyReads(textOf(command))
  return {
    what: 'the query',
    sql: textOf(command),
    isRead,
    mayAskFollower: isRead,
    isRepeatable: checkedFlag('idempotent', options.idempotent) === true || isRead,
    retryBusy: checkedFlag('retryBusy', options.retryBusy),
    timeoutMs: options.timeoutMs,
    signal: options.signal,
  }
}

const rowChoices = { integers: ['number', 'bigint'], dates: ['date', 'raw'], rowMode: ['object', 'array'] } as const

/** Throws BAD_OPTION. */
export function checkRowOptions(options: Pick<QueryOptions, keyof typeof rowChoices>): void {
  for (const name of ['integers', 'dates', 'rowMode'] as const) {
    const value = options[name]
    const choices: readonly unknown[] = rowChoices[name]
    if (value !== undefined && !choices.includes(value))
      throw new DqliteError('BAD_OPTION', `option ${name} is ${String(value)}; it must be ${choices.join(' or ')}`)
  }
}

export function rowOptionsOf(executor: Executor, options: RowOptions): RowOptions {
  checkRowOptions(options)
  return { ...executor.rowDefaults, ...pick(options) }
}

function pick({ integers, dates }: RowOptions): RowOptions {
  return { ...(integers && { integers }), ...(dates && { dates }) }
}

// ------------------------------------------------------------------------------------------------ the calls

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
    if (options.key !== undefined) return this.execOnce(options.key, sql, parameters, options)
    const values = copyOf(parameters)
    const { rowDefaults } = this.executor
    const tidy = this.sharesSessions && mayOpenTransaction(sql)
    const call = { ...execCall(sql, options), isSeveral: mayBeSeveralStatements(sql) }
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
    refuseUnknown('query', options, queryOptionNames)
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
    refuseUnknown('stream', options, queryOptionNames)
    this.#check(sql)
    return new RowStream(this.executor, sql, copyOf(parameters), options)
  }

  /** A statement to run often. Close it, or let `await using` do so. */
  async prepare(sql: string, options: CallOptions = {}): Promise<Statement> {
    checkText('prepare', sql, [])
    refuseUnknown('prepare', options, callOptionNames)
    this.#check(sql)
    const text: PreparedText = { sql, isClosed: false }
    const call = { what: 'prepare', isRead: true, isRepeatable: true, ...callOptions(options) }
    const { parameterCount } = await run(this.executor, call, (session, deadline) => session.prepare(text, deadline))
    this.executor.remember(text)
    return new Statement(this.executor, text, parameterCount)
  }

  /** Where writes can have keys. */
  protected abstract execOnce(
    key: string,
    sql: string,
    parameters: Parameters,
    options: ExecOptions,
  ): Promise<ExecResult>

  /** A transaction that outlives its call would be found by whoever gets the session next. */
  #check(sql: string): void {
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
    return run(this.#executor, execCall(this.sql, options), (session, deadline) =>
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
    refuseUnknown('query', options, queryOptionNames)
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
    refuseUnknown('stream', options, queryOptionNames)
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
  const answer = run(executor, call, (session, deadline) => {
    checkReplicated(executor, session, command)
    return collect<R>(session, command, parameters, options, rowOptions, deadline)
  })
  if (call.isRead) return answer
  return answer.catch((error: unknown) => {
    if (!(error instanceof DqliteError && error.code === 'PARSE') || executor.transact === undefined) throw error
    return executor.transact((tx) => tx.query<R>(call.sql, parameters, options), callOptions(options), error)
  })
}

function execCall(sql: string, options: ExecOptions): Call {
  return {
    what: 'the statement',
    sql,
    isRead: false,
    isRepeatable: checkedFlag('idempotent', options.idempotent) === true,
    retryBusy: checkedFlag('retryBusy', options.retryBusy),
    ...callOptions(options),
  }
}

const callOptions = ({ timeoutMs, signal }: CallOptions): CallOptions => ({ timeoutMs, signal })
