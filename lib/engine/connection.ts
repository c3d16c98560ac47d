/**
 * SQLite connections and statements, on wire bytes: parameters come as the request's body, rows leave as ROWS messages.
 * The one place where native error codes become exceptions or outcomes.
 *
 * Knows which calls exist and what they mean for the caller. Does not know Raft, turns of writers or sockets. The rules
 * of views and transactions are in native/statement.h. In short: a connection has one statement in progress at most;
 * a read-only statement outside a transaction sees the committed view, everything else the speculative one; after any
 * outcome, an error too (`INSERT OR FAIL`), SQLite may have committed, so `Database.takeCaptured` is asked each time.
 */
import assert from 'node:assert/strict'
import { DqliteError, errorFromWire } from '../errors.js'
import { nativeInTransaction, nativeOutcome, nativeScope } from './addon-engine.js'
import type { NativeConnection, NativeStatement, Unbound } from './addon-engine.js'
import { type CacheBudget, StatementCache } from './statement-cache.js'

export type StepOutcome =
  | { readonly kind: 'done' | 'row' | 'part' | 'overBudget' }
  | { readonly kind: 'error'; readonly code: number; readonly message: string }

export interface Prepared {
  /** `undefined`: the text holds no statement. */
  readonly statement: Statement | undefined
  /** Byte offset behind the statement. */
  readonly tail: number
}

/** A transaction that the addon has begun by itself. It has not written. */
export interface Adopted {
  readonly ageMs: number
  /** With it the transaction has got the committed view. */
  readonly firstRead: { readonly shape: number; readonly ageMs: number } | undefined
}

const done: StepOutcome = { kind: 'done' }
const row: StepOutcome = { kind: 'row' }
const part: StepOutcome = { kind: 'part' }
const overBudget: StepOutcome = { kind: 'overBudget' }

/** Who finalizes a larger statement may want its memory back, and gets it. */
const recycledBytesMax = 64 * 1024

/** The addon remembers only so many statements: one that keeps coming here may have been pushed out. */
const remindEveryRuns = 16

const rowsBufferBytes = 64 * 1024
/** `rows` gives bytes × this + outcome. */
const rowsFactor = 2 * nativeInTransaction

/**
 * Where ROWS messages are made, one behind the other, and taken from: `take` gives the bytes away, so a message is
 * copied once and many share one allocation.
 */
export class RowsBuffer {
  /** Size of a batch after the first (client-protocol §9.8; for the first see `Statement::Rows`). */
  readonly batchBytes: number
  #bytes: Buffer
  #used = 0
  #length = 0
  #given: Uint8Array | undefined

  constructor(batchBytes: number = rowsBufferBytes) {
    this.batchBytes = batchBytes
    this.#bytes = Buffer.allocUnsafeSlow(rowsBufferBytes)
  }

  get bytes(): Buffer {
    return this.#bytes
  }

  /** Where the next message goes. */
  get offset(): number {
    return this.#used
  }

  /** Room for a message of this size at `offset`. */
  reserve(bytes: number): void {
    if (this.#bytes.length - this.#used >= bytes) return
    this.#bytes = Buffer.allocUnsafeSlow(Math.max(rowsBufferBytes, bytes))
    this.#used = 0
  }

  /** The native side has put a message of this size at `offset`. */
  filled(bytes: number): void {
    this.#given = undefined
    this.#length = bytes
  }

  /** A large message comes with memory of its own: copying it would hold the loop. */
  replace(message: Uint8Array): void {
    this.#given = message
  }

  /** The last message. It belongs to the caller. */
  take(): Uint8Array {
    const given = this.#given
    if (given !== undefined) {
      this.#given = undefined
      return given
    }
    const message = this.#bytes.subarray(this.#used, this.#used + this.#length)
    this.#used += this.#length
    this.#length = 0
    return message
  }
}

export class Connection {
  readonly #native: NativeConnection
  readonly #onClosed: () => void
  readonly #cache: StatementCache<Statement>
  #running: Promise<unknown> | undefined
  #closing: Promise<void> | undefined
  #inTransaction = false
  #hasRemembered = false
  #hasGivenRows = false
  #wasOffered = false
  #hasAllowedTransactions = false
  #scope: number = nativeScope.outside

  /** Made by `Database.connect`. */
  constructor(native: NativeConnection, cacheBudget: CacheBudget, onClosed: () => void) {
    this.#cache = new StatementCache(cacheBudget, () => native.isMemoryShort())
    this.#native = native
    this.#onClosed = onClosed
  }

  /** The first statement at or after `offset`. Throws SQLite's error. */
  prepare(sql: Uint8Array, offset = 0): Prepared {
    this.assertIdle()
    return this.#prepared(this.#native.prepare(sql, offset, false), offset)
  }

  /** As `prepare`. `undefined`: it would keep the loop too long, and nothing has happened. */
  prepareWithinBudget(sql: Uint8Array, offset: number): Prepared | undefined {
    this.assertIdle()
    const native = this.#native.prepare(sql, offset, true)
    return native === false ? undefined : this.#prepared(native, offset)
  }

  /**
   * As `prepare`, for a text that would keep the loop too long. Resolves when `takePrepared` can give what it found. A NUL right
   * behind the text is read as its end, and must stay until then: that of a message does, a byte of Node's pool of buffers does not.
   */
  async prepareOnWorker(sql: Uint8Array, offset: number): Promise<void> {
    this.assertIdle()
    await this.during(this.#native.prepareOnWorker(sql, offset))
  }

  /** After `prepareOnWorker`, with the same offset: what `prepare` would have given, or thrown. */
  takePrepared(offset: number): Prepared {
    this.assertIdle()
    return this.#prepared(this.#native.takePrepared(), offset)
  }

  #prepared(native: NativeStatement | null | undefined, offset: number): Prepared {
    if (native === undefined) throw this.error()
    const tail = offset + this.#native.tail()
    if (native === null) return { statement: undefined, tail }
    const statement = new Statement(this, native)
    statement.prepared = { statement, tail }
    return statement.prepared
  }

  /** What was given to `keep` for this text, if it is still there and not in use. `Statement.release` gives it back. */
  lend(sql: Uint8Array): Prepared | undefined {
    this.assertIdle()
    return this.#cache.lend(sql)?.prepared
  }

  /** For the first statement of this text, just prepared: it counts as lent, if it is one that may be kept. */
  keep(sql: Uint8Array, { statement }: Prepared): void {
    // Its old program would take the write lock for an IF NOT EXISTS, and a REINDEX that has once found nothing would never look again.
    if (statement?.isCacheable === true && !statement.mayChangeSchema)
      statement.isCached = this.#cache.add(sql, statement)
  }

  /** As `lend`, for good: what `prepare` would give. */
  reuse(sql: Uint8Array): Prepared | undefined {
    this.assertIdle()
    const statement = this.#cache.take(sql)
    if (statement === undefined) return undefined
    statement.isCached = false
    statement.forgetIn(this.#native)
    if (statement.isAsNew) return statement.prepared
    statement.finalize()
    return undefined
  }

  /** In place of `Statement.finalize`, for the first statement of this text: some programs prepare it anew for each use. */
  recycle(sql: Uint8Array, statement: Statement): void {
    statement.forgetIn(this.#native)
    if (statement.memoryBytes <= recycledBytesMax) this.keep(sql, statement.prepared!)
    statement.release()
  }

  /**
   * This statement was over at once. Requests of this type whose body begins with the same bytes, up to the parameters, ask
   * for it again: from now on a socket that has been offered this connection answers them with hardly any JavaScript.
   */
  remember(type: number, body: Uint8Array, bytes: number, statement: Statement): void {
    if (statement.rememberIn(this.#native, type, body, bytes)) this.#hasRemembered = true
  }

  /**
   * For a connection that is idle. Within a transaction only reads are answered, and only if it `hasCommittedView`; else the offer
   * is still worth that requests come in one piece.
   */
  offer(socket: { offer(answerer: object): void }, hasCommittedView: boolean): void {
    this.#wasOffered = true
    this.#setScope(hasCommittedView)
    if (this.#hasRemembered || this.#inTransaction) socket.offer(this.#native)
  }

  #setScope(hasCommittedView: boolean): void {
    const scope = !this.#inTransaction ? nativeScope.outside : hasCommittedView ? nativeScope.view : nativeScope.nothing
    if (scope !== this.#scope) this.#native.setScope(scope)
    this.#scope = scope
  }

  /**
   * From now on the addon begins deferred transactions by itself, and sees those through that begin with a query of this shape, and
   * only read (decision 45). `inTransaction` knows of one only after `adoptTransaction`, which must come before any other use.
   */
  allowTransactions(firstRead: Statement): void {
    if (!this.#wasOffered) return
    this.#hasAllowedTransactions = true
    firstRead.allowAsFirstIn(this.#native)
  }

  /** Takes that back for all shapes. One that is open stays so. */
  forbidTransactions(): void {
    if (this.#hasAllowedTransactions) this.#native.forbidTransactions()
  }

  /** `undefined`: the addon has none open. */
  adoptTransaction(): Adopted | undefined {
    if (!this.#hasAllowedTransactions || this.#inTransaction) return undefined
    const course = this.#native.adoptTransaction()
    if (course === undefined) return undefined
    const [ageMs, firstReadAgeMs, shape] = course
    const hasView = this.isReading
    this.#inTransaction = true
    // Now, as the socket may keep its offer. One that has ended is for `unseenError`.
    this.#setScope(hasView || !this.#native.inTransaction())
    return { ageMs, firstRead: hasView ? { shape, ageMs: firstReadAgeMs } : undefined }
  }

  /** While `inTransaction`: that of a read which the addon has tried, and which has taken the transaction with it. */
  unseenError(): DqliteError | undefined {
    return this.#scope === nativeScope.view && !this.#native.inTransaction() ? this.error() : undefined
  }

  /** An explicit transaction is open, as of the last outcome or error; but see `unseenError` and `allowTransactions`. */
  get inTransaction(): boolean {
    return this.#inTransaction
  }

  /** The open transaction, which has not read yet, sees the committed view instead of the speculative one. Throws SQLite's error. */
  openCommitted(): void {
    this.assertIdle()
    if (!this.#native.openCommitted()) throw this.error()
  }

  /** Holds the database's write lock. */
  get isWriting(): boolean {
    return this.#native.isWriting()
  }

  /** To commit or roll back would hold the loop. Not while a worker has the connection. */
  get hasWrittenMuch(): boolean {
    return this.#native.hasWrittenMuch()
  }

  /** What a query that is between two batches keeps of values, also of those that are in no row. Else 0. */
  get valueBytes(): number {
    return this.#native.valueBytes()
  }

  /** Holds a view of the database, which the write-ahead log has to keep. Not while a worker has the connection. */
  get isReading(): boolean {
    return this.#native.isReading()
  }

  /** A worker runs a statement: until it has ended, only `interrupt`, `withdraw` and `close` may be called. */
  get isBusy(): boolean {
    return this.#running !== undefined
  }

  get isClosed(): boolean {
    return this.#closing !== undefined
  }

  /** The body of RESULT: last_insert_rowid, int64 · changes, uint64. */
  writeResult(target: Uint8Array, offset: number): void {
    this.assertIdle()
    assert(offset + 16 <= target.length)
    this.#native.writeResult(target, offset)
  }

  /**
   * From now on rows say NULL in every column. Else one in a BOOLEAN column is false, and in a DATETIME column an empty
   * text, as C dqlite's clients expect (client-protocol §4.4). And the code of an error may have `keptChanges` in it.
   */
  serveOurClient(): void {
    this.#native.serveOurClient()
  }

  /** The schema has this table, or this column of it. `undefined`: this connection has not read it. */
  hasName(table: string, column = ''): boolean | undefined {
    this.assertIdle()
    return this.#native.hasName(table, column)
  }

  /**
   * From now on double quotes are only for names. Else a name that nothing has is a text, to SQLite as to C dqlite's clients:
   * a misspelt column of a query builder would give its own name in each row.
   */
  refuseQuotedTexts(): void {
    this.#native.refuseQuotedTexts()
  }

  /** What runs, on a worker or between two batches, ends with SQLITE_INTERRUPT. */
  interrupt(): void {
    this.#native.interrupt()
  }

  /** As `interrupt`, for a query that still waits for a thread. False: there is none, and nothing has happened. */
  withdraw(): boolean {
    return this.#native.withdraw()
  }

  /** Rolls back what is open. Waits for a worker, which it interrupts. Twice is fine. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    if (this.#running !== undefined) {
      this.#native.interrupt()
      await this.#running
    }
    this.disownRows()
    this.#cache.clear()
    this.#native.close()
    this.#onClosed()
  }

  /** For Statement: the error of the call that has just failed. */
  error(): DqliteError {
    this.#inTransaction = this.#native.inTransaction() // it has ended if memory was refused
    return errorFromWire(this.#native.errorCode(), this.#native.errorMessage())
  }

  /** For Statement: the outcome behind a native number. */
  outcome(code: number): StepOutcome {
    const wasInTransaction = this.#inTransaction
    this.#inTransaction = code >= nativeInTransaction
    switch (code % nativeInTransaction) {
      case nativeOutcome.done:
        return done
      case nativeOutcome.row:
        return row
      case nativeOutcome.part:
        return part
      case nativeOutcome.overBudget:
        // It has also failed, and taken its transaction with it: run again it would succeed, and nobody would know.
        if (wasInTransaction && !this.#inTransaction) break
        return overBudget
    }
    return { kind: 'error', code: this.#native.errorCode(), message: this.#native.errorMessage() }
  }

  /** For Statement: a worker has the connection until `running` resolves. */
  async during(running: number | Promise<number>): Promise<number> {
    if (typeof running === 'number') return running
    this.#running = running
    try {
      return await running
    } finally {
      this.#running = undefined
    }
  }

  /** The last batch was handed on, or dropped. A large one counts as the memory of SQL until then. */
  disownRows(): void {
    if (this.#hasGivenRows) this.#native.disownRows()
    this.#hasGivenRows = false
  }

  /** For Statement: moves the message that a worker has made. */
  takeRows(target: RowsBuffer): void {
    this.disownRows()
    const given = this.#native.giveRows()
    this.#hasGivenRows = given !== undefined
    if (given !== undefined) return target.replace(given)
    const bytes = this.#native.rowsBytes()
    target.reserve(bytes)
    this.#native.takeRows(target.bytes, target.offset)
    target.filled(bytes)
  }

  /** For Statement: nothing may be called on a closed connection, or while a worker has it. */
  assertIdle(): void {
    if (this.#closing !== undefined) throw new DqliteError('CLOSED', 'the connection is closed')
    assert(this.#running === undefined, 'a worker runs a statement of this connection')
  }
}

export class Statement {
  readonly #connection: Connection
  readonly #native: NativeStatement
  readonly #mayHaveLongStep: boolean
  readonly isReadOnly: boolean
  readonly isVacuum: boolean
  /** BEGIN, COMMIT, ROLLBACK, SAVEPOINT, RELEASE: as quick as the open transaction is small. */
  readonly isTransaction: boolean
  /** One of those, and not about a savepoint. */
  readonly isBoundary: boolean
  /** One of those: COMMIT or RELEASE. */
  readonly mayCommit: boolean
  /** It writes anything else than rows of tables other than `sqlite_schema`. */
  readonly mayChangeSchema: boolean
  readonly parameterCount: number
  /** For Connection: running it again does the same as preparing and running its text again. */
  readonly isCacheable: boolean
  /** For Connection: the cache owns it. */
  isCached = false
  /** For the cache: until `release`. */
  isLent = false
  /** A batch has been made and more may follow. (Another statement may have ended it since: a reset does no harm.) */
  #isHalfway = false
  /** For Connection: what `lend` answers. */
  prepared: Prepared | undefined
  #quickRuns = 0
  #shape: number | undefined
  /** `mayWrite` when it went to a worker: SQLite cannot be asked while it is there. */
  mayWriteOnWorker = false
  /** By the last `bind`. */
  isBound = true

  constructor(connection: Connection, native: NativeStatement) {
    this.#connection = connection
    this.#native = native
    const info = native.info()
    this.isReadOnly = (info & 1) !== 0
    this.isVacuum = (info & 2) !== 0
    this.isCacheable = (info & 4) !== 0
    this.isTransaction = (info & 8) !== 0
    this.#mayHaveLongStep = (info & 16) !== 0
    this.isBoundary = (info & 32) !== 0
    this.mayChangeSchema = !this.isReadOnly && !this.isTransaction && (info & 64) === 0
    this.mayCommit = (info & 128) !== 0
    this.parameterCount = info >> 8
  }

  /** For the cache: of its text, its program and the values that are bound. */
  get memoryBytes(): number {
    return this.#native.memoryBytes()
  }

  /** For Connection. False: it was remembered lately, or may not be. */
  rememberIn(connection: NativeConnection, type: number, body: Uint8Array, bytes: number): boolean {
    if (!this.isCacheable || (this.isTransaction && !this.isBoundary)) return false
    if (this.#quickRuns++ % remindEveryRuns !== 0) return false
    return connection.remember(type, body, bytes, this.#native)
  }

  /** For Connection. */
  allowAsFirstIn(connection: NativeConnection): void {
    connection.allowTransactions(this.#native)
  }

  /** For Connection: what has named it may come to name another one. */
  forgetIn(connection: NativeConnection): void {
    if (this.#quickRuns > 0) connection.forget(this.#native)
    this.#quickRuns = 0
  }

  /** For Connection: its text would compile now, and to the same. */
  get isAsNew(): boolean {
    return this.#native.isAsNew()
  }

  /** DML, DDL, BEGIN IMMEDIATE and EXCLUSIVE: only one connection of a database at a time (client-protocol §9.3). */
  get needsWriteTurn(): boolean {
    return !this.isReadOnly
  }

  /** A read, too, of a virtual table in a transaction that has written: FTS5 may first write what it has kept in memory. */
  get mayWrite(): boolean {
    return !this.isReadOnly || this.#native.mayWrite()
  }

  /** A hash, the same for texts that differ only in their values. */
  get shape(): number {
    return (this.#shape ??= this.#native.shape())
  }

  get columnCount(): number {
    return this.#native.columnCount()
  }

  /**
   * Goes through all pages of a table or an index in one step of SQLite's, which no budget can interrupt, and the database
   * is large: DROP, DELETE without a condition, count(*) in a write. Or it has thousands of values.
   */
  get hasLongStep(): boolean {
    return this.#mayHaveLongStep && this.#native.hasLongStep()
  }

  /** May run long: goes through rows, also in a trigger, builds an index, or was slow the last time. */
  get prefersWorker(): boolean {
    return this.#native.prefersWorker(false)
  }

  /** Of a write inside an explicit transaction: it may run long, and is not worth a trial or cannot have one (decision 44). */
  get needsWorker(): boolean {
    return this.#native.prefersWorker(true)
  }

  /**
   * Binds from wire bytes, at `params` of `message` (client-protocol §4.2), without the first `skip` values; parameters
   * without a value are NULL. Returns how many values the tuple has. If its own have more than `bytesMax` they are only checked:
   * then it is not `isBound`, and must start on a worker, with the other arguments.
   */
  bind(message: Uint8Array, params: number, schema: 0 | 1, skip: number, bytesMax = message.length): number {
    this.#connection.assertIdle()
    if (this.#isHalfway) this.reset()
    const packed = this.#native.bind(message, params, schema, skip, bytesMax)
    this.isBound = packed % 2 === 0
    if (packed >= 0) return Math.floor(packed / 2)
    if (packed === -1) throw new DqliteError('SQLITE_ERROR', 'bind parameters')
    throw this.#connection.error()
  }

  /** EXEC: to the end. `row`: it yielded one, and nothing of it remains. */
  execute(): StepOutcome {
    this.#connection.assertIdle()
    return this.#connection.outcome(this.#native.execute())
  }

  async executeOnWorker(unbound: Unbound = []): Promise<StepOutcome> {
    this.#connection.assertIdle()
    this.mayWriteOnWorker = this.mayWrite
    return this.#connection.outcome(await this.#connection.during(this.#native.executeOnWorker(...unbound)))
  }

  /** QUERY: the next batch as a whole ROWS message, in `target`. After an error, and after `overBudget`, there is none. */
  rows(target: RowsBuffer): StepOutcome {
    this.#connection.assertIdle()
    const packed = this.#native.rows(target.bytes, target.offset, target.batchBytes)
    const code = packed % rowsFactor
    const bytes = (packed - code) / rowsFactor
    const outcome = this.#ended(code) // first: there may be no memory for the rows
    if (bytes > target.bytes.length - target.offset) this.#connection.takeRows(target)
    else target.filled(bytes)
    return outcome
  }

  async rowsOnWorker(target: RowsBuffer, unbound: Unbound = []): Promise<StepOutcome> {
    this.#connection.assertIdle()
    this.mayWriteOnWorker = this.mayWrite
    const outcome = this.#ended(await this.#connection.during(this.#native.rowsOnWorker(target.batchBytes, ...unbound)))
    if (outcome.kind === 'done' || outcome.kind === 'part') this.#connection.takeRows(target)
    return outcome
  }

  /** Ends it early. A read stops; a write that has yielded rows has made all its changes: it commits. */
  reset(): StepOutcome {
    this.#connection.assertIdle()
    return this.#ended(this.#native.reset())
  }

  #ended(code: number): StepOutcome {
    const outcome = this.#connection.outcome(code)
    this.#isHalfway = outcome.kind === 'part'
    return outcome
  }

  /** For a statement of `lend` or `keep`: gives it back. */
  release(): void {
    if (this.#connection.isClosed) return
    if (this.#isHalfway) this.reset()
    if (this.isCached) this.isLent = false
    else this.finalize()
  }

  finalize(): void {
    this.#native.finalize()
  }
}
