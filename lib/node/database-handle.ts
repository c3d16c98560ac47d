/**
 * One client's open database: its SQLite connection, its prepared statements and the one request that runs on it
 * (client-protocol §9.1: all session state lives here). Knows the steps of a request from barrier to held response.
 * Does not know sockets, message headers of requests, how the turn of writers is handed on (`Lane` does), what a
 * statement sees (`ViewKeeper`), how a text becomes statements (`StatementCursor`), what may run on the loop (`LoopShare`),
 * what stays from one request to the next (`Holdings`), or what a held response waits for (`AnswerGate`).
 */
import assert from 'node:assert/strict'
import { encodeResponse, messageHeader, responseCodes, statementCodes } from '../codec/client-protocol.js'
import type { Connection, Prepared, RowsBuffer, Statement, StepOutcome } from '../engine/connection.js'
import { DqliteError, errorKinds } from '../errors.js'
import { Lifecycle } from '../lifecycle.js'
import { AnswerGate } from './answer-gate.js'
import type { ClientTransaction } from './client-transaction.js'
import type { Work } from './drain.js'
import type { Executor } from './executor.js'
import { Holdings } from './holdings.js'
import type { Lane } from './lane.js'
import { LoopShare } from './loop-share.js'
import { afterCommits, type Failure, failures } from './request-failures.js'
import { moves, type RequestState } from './request-states.js'
import { onlyEmpty, type Responder, tell, tellError } from './responder.js'
import { hasStatementAfter } from './sql-bytes.js'
import { type Owner, StatementCursor } from './statement-cursor.js'
import { StatementTable } from './statement-table.js'

type Kind = 'prepare' | 'exec' | 'execSql' | 'query' | 'querySql'

const noBytes = new Uint8Array(0)

const resultBodyBytes = 16
const resultHeader = messageHeader(responseCodes.result, resultBodyBytes)
const resultMessageBytes = resultHeader.length + resultBodyBytes

const noThread: StepOutcome = { kind: 'error', ...failures.noThread }

export class DatabaseHandle {
  readonly lane: Lane
  readonly connection: Connection
  /** It is only for queries of the committed view, and is closed when this member comes to lead (decision 29). */
  readonly isAtFollower: boolean

  /** What PREPARE has left here; gone with the connection. */
  readonly statements: StatementTable

  readonly #executor: Executor
  readonly #life = new Lifecycle<RequestState>(moves, 'idle')
  #closing: Promise<void> | undefined
  /** Settles after the worker's outcome was looked at, also when the handle has been closed meanwhile. */
  #working: Promise<void> | undefined
  readonly #holdings: Holdings
  readonly #transaction: ClientTransaction
  #onNextWorker: (() => void) | undefined

  /** When the wait for the writer's turn ends in BUSY; set by the lane. */
  queuedUntilMs = 0

  // The running request. Fields rather than closures: one request at a time, thousands per second.
  #kind: Kind = 'exec'
  #responder: Responder | undefined
  #barrier: Promise<void> | undefined
  readonly #cursor: StatementCursor
  #onWorker = false
  #interrupted = false
  #batchSent = false
  readonly #gate: AnswerGate
  /** What waits at the gate. */
  #held: Uint8Array | Failure = noBytes
  readonly #share: LoopShare
  /** The query on a worker has been interrupted for the sake of the WAL. */
  #isEndingRead = false

  constructor(executor: Executor, lane: Lane, connection: Connection, statementsMax: number, isAtFollower: boolean) {
    this.isAtFollower = isAtFollower
    this.#executor = executor
    this.lane = lane
    this.connection = connection
    this.statements = new StatementTable(statementsMax)
    this.#cursor = new StatementCursor(connection, executor.usesWorkers)
    this.#share = new LoopShare(executor, connection)
    this.#gate = new AnswerGate(lane, isAtFollower)
    this.#holdings = new Holdings(this, executor, this.#gate)
    this.#transaction = this.#holdings.transaction
  }

  get isClosed(): boolean {
    return this.#life.is('closed')
  }

  get isIdle(): boolean {
    return this.#life.is('idle')
  }

  /** While a worker has a job of this connection. Resolves when its outcome has been looked at. */
  get working(): Promise<void> | undefined {
    return this.#working
  }

  /** Others may be waiting for its lock, also that of a write whose rows are still being read. */
  get mayHoldOthersUp(): boolean {
    return this.#transaction.isOpen || this.lane.holder === this
  }

  /** A write that is a transaction of its own ends with its last row: until then every other writer waits. */
  get writesAlone(): boolean {
    return !this.#transaction.isOpen && this.lane.holder === this
  }

  /** Of a request that has come so far. */
  get #statement(): Statement {
    return this.#cursor.statement!
  }

  /** Not at its BEGIN, which fails in a transaction of the client. */
  get #isTransactionOfBatch(): boolean {
    return this.#responder?.isInBatch === true || this.#responder?.mustFinish === true
  }

  get #wantsRows(): boolean {
    return this.#kind === 'query' || this.#kind === 'querySql'
  }

  /** Between two requests: the next one may be one that the addon can answer. */
  offer(socket: { offer(answerer: object): void }): void {
    if (this.#life.is('idle') && !this.#transaction.isLost)
      this.connection.offer(socket, this.#holdings.view.isCommitted)
  }

  /** One that the addon has begun goes on as if its requests had come here (decision 45). */
  adoptTransaction(): void {
    if (this.isIdle) this.#holdings.adopt()
  }

  /** And the next ones come here, where they can be made to wait. */
  reclaimTransactions(): void {
    this.connection.forbidTransactions()
    this.adoptTransaction()
  }

  // ------------------------------------------------------------------------------------------ requests

  /** PREPARE: answers STMT. Schema 0 takes exactly one statement, schema 1 says where the next one begins (§7.4). */
  prepare(responder: Responder, sql: Uint8Array, schema: 0 | 1): void {
    this.#begin('prepare', responder, sql, sql, sql.length, schema)
  }

  exec(responder: Responder, statement: Statement, message: Uint8Array, params: number, schema: 0 | 1): void {
    this.#begin('exec', responder, statement, message, params, schema)
  }

  execSql(responder: Responder, sql: Uint8Array, message: Uint8Array, params: number, schema: 0 | 1): void {
    this.#begin('execSql', responder, sql, message, params, schema)
  }

  query(responder: Responder, statement: Statement, message: Uint8Array, params: number, schema: 0 | 1): void {
    this.#begin('query', responder, statement, message, params, schema)
  }

  querySql(responder: Responder, sql: Uint8Array, message: Uint8Array, params: number, schema: 0 | 1): void {
    this.#begin('querySql', responder, sql, message, params, schema)
  }

  #begin(
    kind: Kind,
    responder: Responder,
    source: Uint8Array | Statement,
    message: Uint8Array,
    params: number,
    schema: 0 | 1,
  ): void {
    assert(this.#life.is('idle'))
    this.adoptTransaction()
    this.#kind = kind
    this.#responder = responder
    this.#cursor.open(source, message, params, schema)
    this.#interrupted = false
    this.#isEndingRead = false
    this.#batchSent = false
    this.#gate.reset()
    this.#share.renewSlice()
    const replicator = this.lane.replicator
    const refusal = this.#transaction.takeRefusal()
    if (refusal !== undefined) return tell(this.#end(), refusal)
    if (this.#transaction.isOpen) return this.#goOn(this.#startInTransaction)
    // §9.4: a fresh leader's state machine may lag behind what the previous leader acknowledged.
    const barrier = replicator.needsBarrier ? replicator.barrier() : this.lane.checkpointer.restarting
    if (barrier === undefined) return this.#goOn(this.#start)
    this.#awaitBarrier(barrier, this.#start)
  }

  #awaitBarrier(barrier: Promise<void>, step: () => void): void {
    this.#life.move('barrier')
    this.#barrier = barrier
    barrier.then(() => {
      // That of a request which was interrupted may be an earlier one than this request needs.
      if (this.#life.is('barrier') && barrier === this.#barrier) this.#goOn(step)
    }, this.#onBarrierFailed)
  }

  readonly #onBarrierFailed = (error: unknown): void => {
    if (!this.#life.is('barrier')) return
    this.#life.move('idle')
    tellError(this.#end(), error)
  }

  /**
   * The one way into SQLite: runs the request until it waits or ends. What a step throws answers the request (§8.3), never the
   * process. A turn that it has given back is handed on here, when the request is in order again.
   */
  #goOn(step: () => void): void {
    this.#life.move('running')
    try {
      step()
    } catch (error) {
      this.#onThrown(error)
    }
    this.lane.advance()
  }

  /** `step` follows a worker's job, unless the handle has been closed meanwhile. */
  #awaitWorker<T>(state: 'worker' | 'compiling', job: Promise<T>, step: (outcome: T) => void): void {
    const goOn = (next: () => void): void => {
      this.#working = undefined
      if (!this.isClosed) this.#goOn(next)
      // The client went away, or leadership did. What SQLite has committed is in the chain and must be appended, or dropped.
      else if (!this.#holdings.capture()) this.lane.voidTail()
    }
    const onFailed = (error: unknown): void => {
      if (this.isClosed) this.lane.onInternalError(error)
      goOn(() => this.#onThrown(error))
    }
    this.#life.move(state)
    this.#working = job.then((outcome) => goOn(() => step(outcome)), onFailed).catch(this.lane.onInternalError)
    if (this.#onNextWorker !== undefined) setImmediate(this.#onNextWorker)
    this.#onNextWorker = undefined
  }

  /** A read may wait for its thread behind queries without end: then it is BUSY. A writer always has one. */
  #awaitStatement(job: Promise<StepOutcome>, step: (outcome: StepOutcome) => void): void {
    if (this.lane.holder === this) return this.#awaitWorker('worker', job, step)
    let isWithdrawn = false
    const tooLong = setTimeout(() => (isWithdrawn = this.connection.withdraw()), this.lane.threadWaitMsMax)
    const stopTimer = (): void => clearTimeout(tooLong)
    job.then(stopTimer, stopTimer)
    this.#awaitWorker('worker', job, (outcome) => step(isWithdrawn ? noThread : outcome))
  }

  #onThrown(error: unknown): void {
    if (!this.#life.is('running')) {
      // Answered already, or nobody is left to be answered.
      this.lane.onInternalError(error)
      return
    }
    const code = error instanceof DqliteError ? error.wire : undefined
    if (code === undefined) {
      if (this.connection.inTransaction) return this.#abort(error)
      this.lane.onInternalError(error)
    }
    try {
      if (code === undefined) this.#cursor.statement?.reset() // this may commit, which must be while it has the turn
      if (!this.#afterFailure(error instanceof Error ? error.message : '')) return
    } catch (second) {
      this.lane.onInternalError(second)
    }
    this.#failure(code === undefined ? failures.internal : { code, message: (error as Error).message })
  }

  /**
   * Such as no memory for the answer, when the statement has run. After a failure the client would take it that it has not: for a
   * BEGIN, write on into a transaction that nobody commits. And were that rolled back, its later statements would be committed alone.
   */
  #abort(error: unknown): void {
    const responder = this.#end()
    void this.close()
    responder?.abort(error)
  }

  readonly #startInTransaction = (): void => {
    const error = this.connection.unseenError()
    if (error !== undefined) throw error // it is that of this request, which would now run outside
    this.#start()
  }

  readonly #start = (): void => {
    switch (this.#kind) {
      case 'prepare':
        this.#prepareForClient()
        return
      case 'execSql':
        this.#nextStatement()
        return
      case 'querySql':
        this.#onlyStatement()
        return
      case 'exec':
      case 'query':
        this.#enter()
        return
    }
  }

  #prepareForClient(): void {
    if (this.statements.isFull) return this.#failure(failures.tooManyStatements)
    const { sql, schema } = this.#cursor
    const prepared = this.#prepareNext('client')
    if (prepared === undefined) return
    if (this.lane.isSchemaCommitted) this.#gate.forgetLook() // it shows no rows
    this.#gate.needsProof = false // only "no such table" and its like say what there is now
    const { statement, tail } = prepared
    if (statement === undefined) return this.#failure(failures.emptyStatement)
    if (schema === 0 && hasStatementAfter(sql, tail)) {
      statement.finalize()
      return this.#failure(failures.statementTail)
    }
    const id = this.statements.add(statement, sql.subarray(0, tail))
    const message = encodeResponse.stmt({
      databaseId: 0,
      statementId: id,
      parameterCount: statement.parameterCount,
      tail: schema === 1 ? tail : undefined,
    })
    this.#finish(message)
  }

  /** EXEC_SQL: the next statement of the text, after the one before has run (it may have created what this one uses). */
  #nextStatement(): void {
    for (;;) {
      const prepared = this.#prepareNext(this.#cursor.nextOwner)
      if (prepared === undefined) return
      this.#gate.forgetLook()
      if (prepared.statement === undefined) return this.#finish(this.#result())
      this.#cursor.advance(prepared.statement, prepared.tail)
      if (!this.#enter()) return
      // It ran to its end at once: go on here rather than deeper in the stack.
      if (!this.#cursor.hasMore) return this.#finish(this.#result())
      if (this.#share.isSliceOver()) return this.#pause(this.#start)
    }
  }

  /**
   * The next statement. `undefined`: a worker has to compile it, and `#start` comes again when it has. That it compiles,
   * or why not, tells of the schema: it is the gate's last look.
   */
  #prepareNext(owner: Owner): Prepared | undefined {
    this.#gate.lookAtSchema()
    const prepared = this.#cursor.prepare(owner)
    if (prepared === undefined) {
      this.#gate.forgetLook()
      this.#awaitWorker('compiling', this.#cursor.prepareOnWorker(), this.#onCompiled)
    }
    return prepared
  }

  readonly #onCompiled = (): void => {
    if (!this.#interrupted) return this.#start()
    // A failure counts all the same: if memory was refused, the transaction is rolled back.
    this.#cursor.prepare('request')?.statement?.finalize()
    this.#finish(noBytes)
  }

  /** `step` follows when other clients have had their part of the loop. */
  #pause(step: () => void): void {
    this.#life.move('pausing')
    this.#responder!.later(() => {
      if (!this.#life.is('pausing')) return
      this.#share.renewSlice()
      this.#goOn(step)
    })
  }

  #onlyStatement(): void {
    const prepared = this.#prepareNext('cache')
    if (prepared === undefined) return
    const { statement, tail } = prepared
    if (statement === undefined) return this.#failure(failures.emptyStatement)
    this.#cursor.advance(statement, tail)
    if (this.#cursor.hasMore) return this.#failure(failures.statementTail)
    this.#gate.forgetLook()
    this.#enter()
  }

  // ------------------------------------------------------------------------------------------ the writer's turn

  /** Earlier statements of the running request are in the log. */
  get hasAppended(): boolean {
    return this.#gate.hasAppended
  }

  /** True: an EXEC_SQL statement has ended well and the next one may follow. */
  #enter(): boolean {
    const statement = this.#statement
    const lane = this.lane
    // A write lock would stop the member at the next entry, and a transaction its checkpoints.
    if (this.isAtFollower && (!statement.isReadOnly || !statement.isCacheable || statement.isTransaction)) {
      this.#failure(failures.onlyQueries)
      return false
    }
    if (statement.isBoundary && this.#responder?.isInBatch === true) {
      this.#failure(failures.boundaryInBatch)
      return false
    }
    if (lane.holder === this) {
      // Only a commit needs room in the pipeline, which on a full disk may never come.
      const mayCommit = statement.mayCommit || !this.#transaction.isOpen
      if (mayCommit && lane.replicator.pipelineFull) return this.#waitForRoom()
      return this.#run()
    }
    if (this.#holdings.view.wantsReservation(statement) && lane.reserve(this)) {
      this.#life.move('queued')
      return false
    }
    if (!statement.needsWriteTurn) return this.#runInOrder()
    this.#holdings.view.forecast.onTurnAsked()
    const { nameClash } = lane
    if (nameClash !== undefined) {
      this.#failure(nameClash)
      return false
    }
    const admission = lane.acquire(this)
    if (admission === 'taken') return this.#runInOrder()
    if (admission === 'queued') this.#life.move('queued')
    else this.#failure(admission)
    return false
  }

  /** The lane says: the turn is ours. A read only has it reserved. */
  takeTurn(): void {
    assert((this.lane.holder === this) === this.#statement.needsWriteTurn)
    this.#goOn(this.#onTurn)
  }

  /** The lane says: no reservation. It may say so to a thousand at once, and in the middle of its own work. */
  readWithoutTurn(): void {
    this.#pause(this.#onTurn)
  }

  readonly #onTurn = (): void => {
    if (this.#runInOrder()) this.#continueText()
  }

  /** As `#run`. VACUUM, which rewrites every page, waits for what is in flight. */
  #runInOrder(): boolean {
    const statement = this.#statement
    return statement.isVacuum || this.#holdings.view.wouldGoBack(statement) ? this.#waitForCommits() : this.#run()
  }

  #continueText(): void {
    if (this.#cursor.hasMore) this.#nextStatement()
    else this.#finish(this.#result())
  }

  /** The lane says: not in time, or not any more. Nothing has happened. */
  refuseTurn(failure: Failure): void {
    // What it has only seen goes with its connection, when all are closed.
    if (this.#executor.isStopping ? this.#gate.hasAppended : this.#gate.isEntangled) {
      // The refusal of a later statement must not overtake the commit of what the earlier ones have written or seen.
      this.#life.move('running')
      return this.#failure(failure)
    }
    this.#life.move('idle')
    this.#cursor.giveBack()
    tell(this.#end(), failure)
  }

  #waitForRoom(): boolean {
    this.#life.move('room')
    void this.lane.replicator.whenPipelineHasRoom().then(this.#onRoom) // never rejects
    return false
  }

  readonly #onRoom = (): void => {
    if (!this.#life.is('room')) return
    this.#goOn(() => {
      if (!this.lane.replicator.isLeader) {
        this.#holdings.refresh() // VACUUM has taken the turn without one
        this.#failure(failures.notLeader)
      } else if (this.lane.replicator.pipelineFull) this.#waitForRoom()
      else this.#onTurn()
    })
  }

  /** For what is in flight of this database. */
  #waitForCommits(): boolean {
    if (this.lane.database.speculative === 0) return this.#run()
    this.#life.move('room')
    this.lane.replicator.hold(this.lane.tip, this.#onCommitted)
    return false
  }

  // Released in the middle of the driver's work: the statement waits for a turn of its own.
  readonly #onCommitted = (error: DqliteError | undefined): void => {
    if (error === undefined) setImmediate(this.#onRoom)
  }

  // ------------------------------------------------------------------------------------------ the drain

  /** False: the leader is about to leave, and the statement would begin what no client can take to the next one. It waits. */
  #passDrain(statement: Statement): boolean {
    if (!statement.isTransaction && !this.#cursor.hasMore) return true
    const over = this.#holdDrain(statement.isTransaction ? 'transaction' : 'request')
    if (over === undefined) return true
    this.#holdings.refresh() // an open transaction may need the turn
    this.#awaitBarrier(over, () => {
      if (this.#enter()) this.#continueText()
    })
    return false
  }

  /** As `Drain.begin`. */
  #holdDrain(work: Work): Promise<void> | undefined {
    return this.#responder?.isRepeatable === true ? undefined : this.#holdings.holdDrain(work)
  }

  // ------------------------------------------------------------------------------------------ execution

  /** True: an EXEC_SQL statement has ended well and the next one may follow. */
  #run(): boolean {
    const statement = this.#statement
    if (!this.#passDrain(statement)) return false
    this.#holdings.view.beforeStatement(statement)
    if (statement.mayChangeSchema) this.lane.beforeSchemaChange()
    if (!this.#bind()) return false
    this.#onWorker = this.#share.startsOnWorker(statement, this.#cursor.inputBytes, this.#transaction.isOpen)
    if (this.#wantsRows) {
      this.#produce()
      return false
    }
    if (this.#onWorker) return this.#onExecuted({ kind: 'overBudget' })
    const outcome = statement.execute()
    const mayBeDirect = this.#cursor.isOnlyStatement && (!this.#transaction.isOpen || statement.isBoundary)
    if (outcome.kind === 'done' && mayBeDirect) this.#remember()
    return this.#onExecuted(outcome)
  }

  #bind(): boolean {
    let valuesLeft: number
    try {
      valuesLeft = this.#cursor.bind()
    } catch (error) {
      // Nothing was executed; a text that does not decode is worded by the protocol, not by SQLite (§8.3).
      if (!(error instanceof DqliteError) || error.wire === undefined) throw error
      this.#onFailed({ code: error.wire, message: error.message })
      return false
    }
    if (valuesLeft > 0 && this.#wantsRows) {
      this.#afterStatement()
      this.#failure(failures.valuesLeft)
      return false
    }
    return true
  }

  /** EXEC, EXEC_SQL. True: the statement has ended well and, in a text, the next one may follow. */
  #onExecuted(outcome: StepOutcome): boolean {
    if (this.#isEndingRead && !this.#isAlreadyDone(outcome)) return false
    switch (outcome.kind) {
      case 'overBudget':
        this.#executor.spendTurn()
        this.#awaitStatement(this.#statement.executeOnWorker(this.#cursor.takeUnbound()), this.#onExecutedByWorker)
        return false
      case 'done': {
        const wasInTransaction = this.#transaction.isOpen
        if (!this.#afterStatement()) return false
        // BEGIN has shown nothing of the speculative view: its answer does not wait.
        if (!wasInTransaction && this.#transaction.isOpen) this.#gate.forgetLook()
        if (this.#interrupted || this.#kind === 'exec') {
          this.#finish(this.#result())
          return false
        }
        this.#cursor.giveBack()
        return true
      }
      case 'row':
        if (!this.#afterStatement()) return false
        this.#failure(failures.rowsForExec)
        return false
      case 'error':
        this.#onFailed(outcome)
        return false
      case 'part':
        return assert.fail('EXEC produces no batches')
    }
  }

  readonly #onExecutedByWorker = (outcome: StepOutcome): void => {
    if (this.#onExecuted(outcome)) this.#continueText()
  }

  // ------------------------------------------------------------------------------------------ rows

  #produce(): void {
    const { rows } = this.#executor
    const statement = this.#statement
    while (!this.#onWorker) if (!this.#onRows(statement.rows(rows), rows)) return
    const target = this.#executor.takeWorkerRows()
    this.#awaitStatement(statement.rowsOnWorker(target, this.#cursor.takeUnbound()), (outcome) => {
      const goesOn = this.#onRows(outcome, target)
      this.#executor.giveWorkerRows(target)
      if (goesOn) this.#produce()
    })
  }

  /** True: produce the next batch now. */
  #onRows(outcome: StepOutcome, target: RowsBuffer): boolean {
    if (this.#isEndingRead && !this.#isAlreadyDone(outcome)) return false
    switch (outcome.kind) {
      case 'overBudget':
        this.#executor.spendTurn()
        this.#onWorker = true
        return true
      case 'part':
        if (this.#interrupted || this.#responder!.hasHadEnough === true) {
          this.#stop()
          return false
        }
        // One batch was quick; how far it is to the next row nobody knows (architecture: the loop stays free).
        if (this.#executor.usesWorkers && this.#statement.isReadOnly) this.#onWorker = true
        return this.#sendPart(target.take())
      case 'done':
        if (!this.#batchSent && !this.#onWorker) this.#remember()
        if (this.#afterStatement()) this.#finish(target.take())
        return false
      case 'error':
        // The batch that was begun is forgotten: a clean FAILURE, not one behind rows (§7.6).
        this.#onFailed(outcome)
        return false
      case 'row':
        return assert.fail('QUERY yields batches')
    }
  }

  /**
   * It was quick, and its answer is one message: the next time it may be answered without us. What has columns then answers with
   * rows and all else with a result, so it is nothing for the former by EXEC, nor for the latter by QUERY.
   */
  #remember(): void {
    if (this.#responder?.sendsMessages !== true || this.#kind === 'prepare' || this.isAtFollower) return
    const statement = this.#statement
    if (this.#wantsRows !== (statement.isReadOnly ? !statement.isBoundary : statement.columnCount > 0)) return
    this.#cursor.remember(statementCodes[this.#kind])
    if (this.#wantsRows) this.#holdings.delegateIfBeginsReaders(statement)
  }

  #sendPart(message: Uint8Array): boolean {
    this.#batchSent = true
    // Who has no rows yet can ask the next leader. A write does not wait: it would keep the turn.
    const refused = this.#holdDrain('request')
    const over = this.#statement.isReadOnly ? refused : undefined
    if (over === undefined && this.#mayPass(message)) return this.#passPart(message)
    this.#held = message
    this.#life.move('holdingPart')
    if (over === undefined) this.#gate.wait(this.#onPartReleased)
    else void over.then(this.#onLeaderStays)
    return false
  }

  readonly #onLeaderStays = (): void => {
    if (this.isClosed) return
    const message = this.#takeHeld() as Uint8Array
    this.#goOn(() => {
      if (this.#interrupted) this.#stop()
      else if (this.#sendPart(message)) this.#produce()
    })
  }

  #passPart(message: Uint8Array): boolean {
    this.connection.disownRows()
    if (!this.#responder!.part(message, this.#resume)) {
      if (this.#life.is('running')) this.#life.move('sending') // the socket may have failed and closed this handle
      return false
    }
    if (!this.#share.isSliceOver()) return true
    this.#life.move('sending')
    setImmediate(this.#resume)
    return false
  }

  readonly #onPartReleased = (error: DqliteError | undefined): void => {
    const message = this.#takeHeld() as Uint8Array
    this.#life.move('running')
    if (error !== undefined) {
      // Only closing undoes a write that has begun to yield rows.
      const responder = this.#end()
      void this.abandon()
      tellError(responder, error)
      return
    }
    this.#share.endSlice() // at most this one batch inside the driver's release; the rest in a turn of its own
    if (this.#interrupted) {
      this.#life.move('sending')
      setImmediate(this.#resume)
    } else this.#passPart(message)
  }

  readonly #resume = (): void => {
    if (!this.#life.is('sending')) return
    this.#share.renewSlice()
    this.#goOn(() => (this.#interrupted ? this.#stop() : this.#produce()))
  }

  /**
   * INTERRUPT between batches. A read stops here; a writing statement has made all of its changes at its first step, and
   * keeps them (§9.7).
   */
  #stop(): void {
    // Its commit may be large, or FTS may write, and that comes with the last row: a worker makes the rest, which nobody gets.
    if (this.#onWorker && this.#batchSent && !this.#statement.isReadOnly) return this.#produce()
    const outcome = this.#statement.reset()
    if (outcome.kind === 'error') this.#onFailed(outcome) // it may have ended the transaction
    else if (this.#afterStatement()) this.#finish(noBytes)
  }

  // ------------------------------------------------------------------------------------------ the end of a request

  #onFailed(failure: Failure): void {
    if (failure.code === errorKinds.BUSY_SNAPSHOT.wire) this.#holdings.view.forecast.onWrite()
    if (!this.#afterFailure(failure.message)) return
    // A batch is undone anyway: it need not keep the turn while its failure waits for the commits before it.
    if (this.#isTransactionOfBatch && this.#gate.isAhead && !this.connection.hasWrittenMuch) this.#holdings.rollBack()
    this.#failure(failure)
  }

  /** SQLite may have rolled everything back, also for a read: one that needs room in the cache writes what was there. */
  #afterFailure(text: string): boolean {
    const wasInTransaction = this.#transaction.isOpen
    if (!this.#afterStatement()) return false
    // What follows a batch is not meant for its transaction.
    if (wasInTransaction && !this.#transaction.isOpen && !this.#isTransactionOfBatch)
      this.#transaction.onLost(failures.failedBefore(text), !this.#interrupted)
    return true
  }

  /** Looks at what SQLite has committed, and gives the turn back. False: the chain is void, the request is answered. */
  #afterStatement(): boolean {
    if (!this.#holdings.capture()) {
      this.#holdings.refresh()
      // The chain ends before us; earlier statements of this text may be in it.
      const appended = this.#gate.hasAppended
      this.#life.move('idle')
      this.#cursor.giveBack()
      const responder = this.#end()
      this.lane.voidTail()
      tell(responder, appended ? failures.leadershipLost : failures.notLeader)
      return false
    }
    this.#holdings.refresh()
    return true
  }

  #result(): Uint8Array {
    const message = Buffer.allocUnsafe(resultMessageBytes)
    message.set(resultHeader, 0)
    this.connection.writeResult(message, resultHeader.length)
    return message
  }

  #mayPass(message: Uint8Array): boolean {
    return this.#responder?.holdsAnswer?.(message.byteLength) === true || this.#gate.mayLeave()
  }

  #finish(message: Uint8Array): void {
    this.#cursor.giveBack()
    this.#conclude(message, this.#mayPass(message))
  }

  #failure(failure: Failure): void {
    this.#cursor.giveBack()
    this.#conclude(this.#gate.hasAppended ? afterCommits(failure) : failure, this.#gate.mayLeave())
  }

  #conclude(answer: Uint8Array | Failure, mayLeave: boolean): void {
    this.#life.move(mayLeave ? 'idle' : 'holding')
    if (mayLeave) return tell(this.#end(), answer)
    this.#held = answer
    this.#gate.wait(this.#onReleased)
  }

  readonly #onReleased = (error: DqliteError | undefined): void => {
    if (!this.isClosed) this.#life.move('idle') // see `abandonVoid`
    const answer = this.#takeHeld()
    if (error === undefined) tell(this.#end(), answer)
    else tellError(this.#end(), error)
  }

  #takeHeld(): Uint8Array | Failure {
    const held = this.#held
    this.#held = noBytes
    return held
  }

  /** Forgets the request; its responder is asked for an answer by the caller, last of all. */
  #end(): Responder | undefined {
    const responder = this.#responder
    this.#responder = undefined
    this.#cursor.forgetBytes()
    this.connection.disownRows()
    if (!this.#transaction.isOpen) this.#holdings.releaseDrain()
    return responder !== undefined && this.#interrupted ? onlyEmpty(responder) : responder
  }

  // ------------------------------------------------------------------------------------------ interrupt, close

  /**
   * INTERRUPT while a request runs (§9.7). True: that request will be answered by the one EMPTY that is owed. False: it
   * cannot be stopped now (see `whenOnWorker`); it is answered as usual and INTERRUPT after it.
   */
  interrupt(): boolean {
    if (this.#interrupted) return false // one EMPTY for each
    if (this.#responder?.mustFinish === true) return false
    switch (this.#life.state) {
      case 'idle':
      case 'closed':
      case 'holding':
      case 'running':
      case 'pausing':
        return false
      case 'compiling':
        // In a transaction it may be what is not stopped on a worker either.
        if (this.#gate.hasAppended || (this.#transaction.isOpen && this.#kind !== 'prepare')) return false
        this.#interrupted = true
        this.connection.interrupt()
        return true
      case 'barrier':
      case 'queued':
      case 'room':
        if (this.#gate.isEntangled || this.#life.is('room')) return false
        this.lane.forget(this)
        this.#life.move('idle')
        this.#cursor.giveBack()
        tell(this.#end(), encodeResponse.empty())
        return true
      case 'sending':
      case 'holdingPart':
        this.#interrupted = true
        if (this.#life.is('sending')) this.#resume()
        return true
      case 'worker':
        // SQLite would roll the client's whole transaction back: let a write in it end by itself, and a COMMIT.
        if (this.#transaction.isOpen && (!this.#statement.isReadOnly || this.#statement.isTransaction)) return false
        this.#interrupted = true
        // So it would for a read that FTS5 writes for: that one is only stopped after this batch.
        if (this.#transaction.isOpen && this.#statement.mayWriteOnWorker) return true
        // A write that has yielded rows keeps its changes: it is only stopped after this batch.
        if (!this.#batchSent || this.#statement.isReadOnly) this.connection.interrupt()
        return true
    }
  }

  /** `run` is called once, in a turn of its own, when a worker has got its next job: only there a statement may have no end. */
  whenOnWorker(run: () => void): void {
    this.#onNextWorker = run
  }

  /**
   * The WAL has reached its limit and this connection may be looking at its beginning: what reads ends with an error, and
   * with it the transaction it is in. Whoever writes is left alone: it waits for nobody, and holds the turn.
   */
  endReading(): void {
    if (this.lane.holder === this || this.#isEndingRead) return
    switch (this.#life.state) {
      case 'worker':
        if (!this.#statement.isReadOnly) return
        this.#isEndingRead = true
        this.connection.interrupt()
        return
      case 'sending':
        if (!this.#statement.isReadOnly) return
        this.#goOn(this.#failEnded)
        return
      case 'idle':
      case 'queued':
        if (!this.#transaction.isOpen || !this.connection.isReading) return
        this.#holdings.rollBack()
        this.#transaction.onLost(failures.endedReading, this.#life.is('queued'))
        if (this.#life.is('idle')) return this.#holdings.releaseDrain()
        this.lane.forget(this)
        this.refuseTurn(failures.endedReading)
        return
      case 'closed':
      case 'barrier':
      case 'room':
      case 'running':
      case 'compiling':
      case 'pausing':
      case 'holdingPart':
      case 'holding': // ends by itself, within a turn, a commit or a handover
        return
    }
  }

  /** It had come to its end before it could be interrupted; else that is answered here. */
  #isAlreadyDone(outcome: StepOutcome): boolean {
    this.#isEndingRead = false
    if (outcome.kind !== 'done') this.#failEnded()
    return outcome.kind === 'done'
  }

  readonly #failEnded = (): void => {
    const wasInTransaction = this.#transaction.isOpen // the query may have failed by itself, and ended it
    this.#statement.reset()
    if (!this.#afterStatement()) return
    if (wasInTransaction) this.#transaction.onLost(failures.endedReading, !this.#interrupted)
    this.#holdings.rollBack()
    this.#failure(failures.endedReading)
  }

  /** As `ClientTransaction.onAnswerSkipped`. */
  onAnswerSkipped(): void {
    this.#transaction.onAnswerSkipped()
  }

  /**
   * Leadership was lost, or see `abandonVoid` and `Readers.dismiss`: ends the running request with what is known of its outcome (§9.5), closes
   * the connection, and appends nothing any more.
   */
  abandon(): Promise<void> {
    this.#holdings.isAbandoned = true
    if (this.isClosed) return this.close()
    const failure = this.#failureIfAbandoned()
    const responder = this.#end()
    const closing = this.close()
    tell(responder, failure)
    return closing
  }

  #failureIfAbandoned(): Failure {
    if (this.isAtFollower) return failures.dismissed
    const { statement } = this.#cursor
    // SQLite calls a COMMIT read-only.
    const isQuery = statement?.isReadOnly === true && !statement.isTransaction
    const isReading = isQuery && (this.#life.is('worker') || this.#life.is('sending'))
    return this.#gate.hasAppended || isReading || this.#isHeldForLog ? failures.leadershipLost : failures.notLeader
  }

  /**
   * The chain is void behind what is in the log, which is still committed here. An answer that only waits for that needs no
   * connection any more, and leaves as it would have.
   */
  abandonVoid(): Promise<void> {
    return this.#isHeldForLog ? this.#endSession() : this.abandon()
  }

  get #isHeldForLog(): boolean {
    return this.#life.is('holding') && !this.#gate.awaitsEntry
  }

  /** Rolls back, frees everything, gives the turn away; resolves when the SQLite connection is gone. Never rejects. */
  close(): Promise<void> {
    if (this.#closing !== undefined) return this.#closing
    this.#gate.close()
    this.#end()
    this.#held = noBytes
    return this.#endSession()
  }

  #endSession(): Promise<void> {
    if (this.connection.isBusy) this.connection.interrupt()
    this.#holdings.leave()
    this.#life.move('closed')
    const close = (): Promise<void> => this.#holdings.close(this.#cursor.takeStatement())
    return (this.#closing = this.#working?.then(close) ?? close())
  }
}
