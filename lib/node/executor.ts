/**
 * Who writes next. One lane per database: a FIFO of writers, the turn, the tip of the chain of captured transactions,
 * checkpoints, and the end of everything when leadership is lost. Knows when a statement may start.
 * Does not know what a statement does (`DatabaseHandle`), nor requests and sockets.
 *
 * One writer at a time runs to SQLite's commit, its frames are proposed, and the turn passes on in the same turn of the
 * loop: everything captured in it leaves as one disk write and one message per follower (pipelined group commit).
 */
import assert from 'node:assert/strict'
import type { SlowStatement } from '../channels.js'
import { encodeResponse } from '../codec/client-protocol.js'
import { type Connection, RowsBuffer } from '../engine/connection.js'
import {
  type CheckpointProgress,
  type Database,
  type Engine,
  framesPerCheckpointPart,
  pageBytes,
} from '../engine/database.js'
import { DqliteError, errorKinds } from '../errors.js'
import type { NodeLimits } from '../options.js'
import type { Index } from '../raft/types.js'
import { ClientLine } from './client-line.js'
import { DatabaseHandle } from './database-handle.js'
import { Drain } from './drain.js'
import { Forecast, Habits } from './forecast.js'
import type { Replicator } from './replicator.js'
import { Reservation } from './reservation.js'
import type { Readers } from './state-machine.js'

export interface ExecutorOptions {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly limits: ExecutorLimits
  /** False: every statement runs on the loop, however long it takes, so that a simulation replays. */
  readonly usesWorkers?: boolean
  /** Told of failures that no client can be blamed for. */
  readonly onInternalError: (error: unknown) => void
  /** A write that had no request in the gateway has taken `slowStatementMs` or longer. */
  readonly onSlow?: (statement: SlowStatement) => void
}

export type ExecutorLimits = Pick<
  NodeLimits,
  | 'slowStatementMs'
  | 'busyTimeoutMs'
  | 'reservationMsMax'
  | 'drainMsMax'
  | 'writersQueuedMax'
  | 'checkpointFrames'
  | 'walFramesMax'
  | 'statementsMax'
  | 'rowsBatchBytes'
>

/** Queued writers are served for this long, then timers and sockets (heartbeats among them) get their turn. */
const writersSliceMs = 4
/** The same for connections that are all closed at once, each with its schema and statements: a thousand take 200 ms. */
const closingSliceMs = 4

/** With busyTimeoutMs 0 nobody waits for another writer; the node's own pauses (pipeline, checkpoint) are not BUSY at once. */
const pauseMsMax = 1000

/**
 * Where there is always a transaction in flight, the log begins again only if writers wait for that. They do when it has
 * grown to so many times `checkpointFrames`. Each time the pipeline runs empty; a longer log costs no pages, only a look
 * into one more table for each 4,000 frames.
 */
const drainFactor = 16

/**
 * At `walFramesMax` everybody waits for so long, or so many parts of a checkpoint. Then they go on, and it is tried again: a
 * reader may be in a step that cannot be interrupted, and one of an hour leaves hundreds of parts.
 */
const restartMsMax = 250
const restartPartsMax = 16
/** However long a turn of the loop takes: one to end the readers, one for their workers to come back, one to find them gone. */
const restartTurnsMin = 3

/** Row buffers kept for workers; more are made when more work at once. */
const workerRowsKept = 4

type Admission = 'taken' | 'queued' | 'refused' | 'notLeader' | 'full'

export class Lane {
  readonly database: Database
  readonly replicator: Replicator
  readonly drain: Drain
  /** The batch that is being produced on the loop; copied out before anything else runs. */
  readonly rows: RowsBuffer
  readonly onInternalError: (error: unknown) => void
  readonly usesWorkers: boolean
  readonly #executor: Executor
  readonly #engine: Engine
  readonly #limits: ExecutorLimits
  readonly #onSlow: ExecutorOptions['onSlow']

  readonly handles = new Set<DatabaseHandle>()
  /** Has the turn: runs a writing statement, or has a write transaction open. */
  holder: DatabaseHandle | undefined
  /** When a writer last asked for the turn, and did not get it at once. */
  wantedAtMs = -Infinity
  /** The newest entry of this database; what the speculative view stands on. */
  tip: Index = 0
  /** Each is called once, in the middle of somebody's work: when `tip` has moved, or when the handles are abandoned. */
  readonly watchers = new Set<() => void>()
  /** See `restartLog`. Never rejects. */
  restarting: Promise<void> | undefined

  /** Writers, and those that wait for the reservation. Insertion order is the order of service. */
  readonly #queue = new Set<DatabaseHandle>()
  readonly #reservation: Reservation<DatabaseHandle>
  readonly #habits = new Habits()
  #timer: NodeJS.Timeout | undefined
  #isAdvancing = false
  #isAdvanceDue = false
  #waitsForRoom = false
  #waitsForHandover = false

  #framesEstimate = 0
  #checkpointAt: number
  #drainsForCheckpoint = false

  /** The chain ends in a transaction that the log refused: nothing starts until it is dropped (C1.3). */
  #isVoid = false
  /** The newest entry with writes that have no request. */
  #awaitedWrite: Index = 0
  /** No later entry has changed the schema. Infinity: the holder of the turn may be doing so. */
  #schemaTip: Index = 0

  constructor(executor: Executor, database: Database, options: ExecutorOptions, rows: RowsBuffer) {
    this.#executor = executor
    this.#engine = options.engine
    this.database = database
    this.replicator = options.replicator
    this.drain = executor.drain
    this.rows = rows
    this.onInternalError = options.onInternalError
    this.usesWorkers = options.usesWorkers ?? true
    this.#limits = options.limits
    this.#onSlow = options.onSlow
    this.#reservation = new Reservation(options.limits, this.#onLapse)
    this.#checkpointAt = options.limits.checkpointFrames
    this.#framesEstimate = database.walFrames
  }

  get writersQueued(): number {
    return this.#queue.size - this.#reservation.waiting
  }

  get isVoid(): boolean {
    return this.#isVoid
  }

  /**
   * Why nothing may be written to this database, if it is new. C 1.11 applies an entry to the first database whose name
   * begins with the entry's.
   */
  get nameClash(): string | undefined {
    if (this.tip > 0 || !this.replicator.leadsC || this.database.livePages > 1) return undefined
    const { name } = this.database
    const longer = this.#engine.databases().find((other) => other.name !== name && other.name.startsWith(name))
    if (longer === undefined) return undefined
    const [ours, theirs] = [JSON.stringify(name), JSON.stringify(longer.name)]
    return `database ${ours} is not created: a member of C dqlite would take it for ${theirs}; choose a name with which no other begins`
  }

  // -------------------------------------------------------------------------------------------------- the turn

  /** For a writing statement of a connection that does not hold the turn. 'queued': `takeTurn` or `refuseTurn` follows. */
  acquire(handle: DatabaseHandle): Admission {
    const wasReserved = this.#reservation.end(handle)
    // Who has begun goes on: what is prepared is for that, and half a request could not be answered truly.
    if (this.#outOfRoom !== undefined && !handle.hasAppended) return 'full'
    if ((this.#queue.size === 0 || handle.hasAppended || wasReserved) && this.#admits()) {
      this.holder = handle
      return 'taken'
    }
    if (!this.#mayLead() || this.#isVoid) return 'notLeader'
    this.wantedAtMs = performance.now()
    if (this.#limits.busyTimeoutMs === 0 && this.holder !== undefined) return 'refused'
    if (this.writersQueued >= this.#limits.writersQueuedMax) return 'refused'
    this.#enqueue(handle, this.wantedAtMs)
    return 'queued'
  }

  #enqueue(handle: DatabaseHandle, nowMs: number): void {
    handle.queuedUntilMs = nowMs + (this.#limits.busyTimeoutMs || pauseMsMax)
    this.#queue.add(handle)
    this.#armTimer()
  }

  newForecast(): Forecast {
    return new Forecast(this.#habits, this.#reservation.patienceMs)
  }

  /** For the first read of a transaction that is expected to write. True: it waits; `takeTurn` or `readWithoutTurn` follows. */
  reserve(handle: DatabaseHandle): boolean {
    if (this.#queue.size === 0 && this.#admits()) {
      this.#reservation.take(handle)
      return false
    }
    if (!this.replicator.isLeader) return false
    this.#reservation.wait(handle)
    this.#enqueue(handle, performance.now())
    return true
  }

  /** It has no use for one any more. The caller calls `advance`, as after `release`. */
  endReservation(handle: DatabaseHandle): void {
    this.#reservation.end(handle)
  }

  readonly #onLapse = (waiting: readonly DatabaseHandle[]): void => {
    for (const handle of waiting) {
      this.#queue.delete(handle)
      handle.readWithoutTurn()
    }
    this.advance()
  }

  /** A read needs no turn. */
  #refuse(handle: DatabaseHandle, code: number, text: string): void {
    this.#queue.delete(handle)
    if (this.#reservation.stopWaiting(handle)) handle.readWithoutTurn()
    else handle.refuseTurn(code, text)
  }

  /** The holder's transaction is over. The caller calls `advance` once its own request is in order. */
  release(handle: DatabaseHandle): void {
    assert(this.holder === handle)
    this.holder = undefined
    this.#schemaTip = Math.min(this.#schemaTip, this.tip)
  }

  /** The connection is closed by its client, or the request was interrupted: no turn for it. */
  forget(handle: DatabaseHandle): void {
    this.#queue.delete(handle)
    this.#reservation.stopWaiting(handle)
  }

  /**
   * A write that the addon runs by itself asks here (`Database.serveWrites`). It has no request, so it may neither wait nor
   * fail here: with anything in the way it takes the usual way. Its answer leaves with the entry that it is in.
   */
  readonly takeWrite = (): Index => {
    const { replicator, database } = this
    if (this.#queue.size > 0 || replicator.needsBarrier || this.#outOfRoom !== undefined) return 0
    if (!this.#admits()) return 0
    const announced = database.runWrite()
    if (announced === 0) return 0
    const index = replicator.propose(database, announced)
    assert(typeof index === 'number', 'a leader with room appends')
    this.onAppended(index, Math.abs(announced))
    if (index !== this.#awaitedWrite) {
      this.#awaitedWrite = index
      replicator.hold(index, this.#onWritten)
    }
    return index
  }

  readonly #onWritten = (error: DqliteError | undefined): void => {
    const { database, replicator } = this
    if (error !== undefined) database.failWrites(encodeResponse.failure(error.wire!, error.message))
    else database.releaseWrites(replicator.lastApplied, this.#limits.slowStatementMs, this.#onSlowWrite)
  }

  readonly #onSlowWrite = (sql: string, durationMs: number): void => {
    this.#onSlow?.({ database: this.database.name, sql, durationMs, error: undefined })
  }

  /** Hands the turn to queued writers, one after the other, never deeper in the stack. */
  advance(): void {
    if (this.#queue.size === 0 || this.#isAdvancing || this.#isAdvanceDue) return
    this.#isAdvancing = true
    try {
      const sliceEndMs = performance.now() + writersSliceMs
      for (;;) {
        if (this.#outOfRoom !== undefined) this.#refuseNew(this.#outOfRoom)
        if (this.#queue.size === 0 || !this.#admits()) return
        if (performance.now() > sliceEndMs) {
          this.#advanceLater()
          return
        }
        const [next] = this.#queue
        this.#queue.delete(next!)
        if (!this.#reservation.passTo(next!)) this.holder = next
        next!.takeTurn()
      }
    } finally {
      this.#isAdvancing = false
    }
  }

  #advanceLater(): void {
    if (this.#isAdvanceDue) return
    this.#isAdvanceDue = true
    setImmediate(this.#onAdvanceDue)
  }

  readonly #onAdvanceDue = (): void => {
    this.#isAdvanceDue = false
    this.advance()
  }

  /** May a new writer start now? If not for a reason of our own, `advance` is called when it is gone. */
  #admits(): boolean {
    if (this.holder !== undefined || this.#reservation.isTaken) return false
    if (this.#isVoid || this.restarting !== undefined) return false
    if (!this.replicator.isLeader) {
      if (this.#mayLead()) this.#waitForHandover()
      else this.refuseQueued()
      return false
    }
    if (this.replicator.pipelineFull) {
      this.#waitForRoom()
      return false
    }
    return this.#framesEstimate < this.#checkpointAt || this.#checkpointed()
  }

  /** It leads, or hands over: whoever waits then learns of a failed transfer by its turn, of another by a refusal. */
  #mayLead(): boolean {
    return this.replicator.isLeader || this.replicator.isTransferring
  }

  #waitForHandover(): void {
    if (this.#waitsForHandover) return
    this.#waitsForHandover = true
    this.replicator.afterHandover(() => {
      this.#waitsForHandover = false
      this.advance()
    })
  }

  #waitForRoom(): void {
    if (this.#waitsForRoom) return
    this.#waitsForRoom = true
    void this.replicator.whenPipelineHasRoom().then(() => {
      this.#waitsForRoom = false
      this.advance()
    }) // never rejects
  }

  /** Not leader any more: nothing of theirs has happened. */
  refuseQueued(): void {
    // Not over a copy: a refusal may come back here and refuse the rest.
    for (const handle of this.#queue) this.#refuse(handle, errorKinds.NOT_LEADER.wire, 'not leader')
  }

  /** While leadership is handed over everybody waits for the next leader, who may have room. */
  get #outOfRoom(): string | undefined {
    return this.replicator.isLeader ? this.replicator.outOfRoom : undefined
  }

  #refuseNew(text: string): void {
    for (const handle of this.#queue) if (!handle.hasAppended) this.#refuse(handle, errorKinds.DATABASE_FULL.wire, text)
  }

  #armTimer(): void {
    if (this.#timer !== undefined) return
    const [first] = this.#queue
    if (first === undefined) return
    this.#timer = setTimeout(this.#onTimer, Math.max(1, Math.ceil(first.queuedUntilMs - performance.now())))
    this.#timer.unref()
  }

  /** All wait equally long, so the first in the queue is the first to give up. */
  readonly #onTimer = (): void => {
    this.#timer = undefined
    const now = performance.now()
    for (const handle of this.#queue) {
      if (handle.queuedUntilMs > now) break
      this.#refuse(handle, errorKinds.BUSY.wire, 'database is locked')
    }
    this.#armTimer()
  }

  // -------------------------------------------------------------------------------------------------- the chain

  /** See `Chain`: a worker has committed, and the loop has not heard of it. */
  get nextEntry(): Promise<void> | undefined {
    const working = this.holder?.working
    return working !== undefined && this.database.hasUnannounced ? working : undefined
  }

  /** The holder of the turn is about to run such a statement. */
  beforeSchemaChange(): void {
    this.#schemaTip = Infinity
  }

  /** Both views have the same one. */
  get isSchemaCommitted(): boolean {
    return this.#schemaTip <= this.replicator.lastApplied
  }

  onAppended(index: Index, commandBytes: number): void {
    assert(index >= this.tip)
    this.tip = index
    this.#framesEstimate += Math.ceil(commandBytes / pageBytes)
    if (this.watchers.size > 0) this.#wakeWatchers()
  }

  #wakeWatchers(): void {
    const watchers = [...this.watchers]
    this.watchers.clear()
    for (const wake of watchers) wake()
  }

  /**
   * True: go on. The WAL moves into the database up to the oldest reader, a part for each writer. For it to begin again
   * new writers wait until both views meet, which takes one commit (C5.18). Readers in the way only postpone that: nobody
   * waits for them, until the WAL has reached its limit. Then they are ended.
   *
   * After more frames than a part makes up for, writers wait for further parts, one in a turn of the loop: else old pages would
   * come faster than they go.
   */
  #checkpointed(): boolean {
    const frames = this.database.walFrames
    this.#framesEstimate = frames
    // The WAL of a database that has shrunk begins again without us.
    this.#checkpointAt = Math.min(this.#checkpointAt, frames + this.#limits.checkpointFrames)
    if (frames < this.#checkpointAt) return true
    const isBehind = frames > this.#checkpointAt + framesPerCheckpointPart
    switch (this.database.checkpoint()) {
      case 'done':
        this.#onLogEmpty()
        return true
      case 'more':
        if (isBehind) return this.#waitForPart()
        this.#checkpointAt = frames
        return true
      case 'readers':
        if (isBehind && frames < this.#limits.walFramesMax) return this.#waitForPart()
        this.#checkpointAt = frames + Math.min(this.#limits.checkpointFrames, framesPerCheckpointPart)
        if (frames < this.#limits.walFramesMax) return true
        this.restartLog()
        return false
      case 'speculative':
        if (frames < this.#limits.checkpointFrames * drainFactor) {
          this.#checkpointAt = frames + this.#limits.checkpointFrames
          return true
        }
        if (!this.#drainsForCheckpoint) {
          this.#drainsForCheckpoint = true
          this.replicator.hold(this.tip, this.#onDrained)
        }
        return false
    }
  }

  /**
   * The WAL has reached its limit, and readers are in its way: they are ended. Until it has begun again neither writers nor
   * requests begin, or each query that is ended might be followed by another before the next checkpoint, for ever.
   */
  restartLog(): void {
    this.restarting ??= this.#restartLog()
      .catch(this.onInternalError)
      .finally(() => {
        this.restarting = undefined
        this.advance()
      })
  }

  async #restartLog(): Promise<void> {
    const endMs = performance.now() + restartMsMax
    // In a turn of its own: a request that ends hands the turn on.
    await new Promise(setImmediate)
    let progress: CheckpointProgress | undefined
    for (let turns = 1, parts = 0; parts < restartPartsMax && this.handles.size > 0; turns++) {
      progress = this.database.checkpoint()
      if (progress === 'done') return this.#onLogEmpty()
      if (progress === 'readers') for (const handle of this.handles) handle.endReading()
      if (progress === 'more') parts++
      if (turns >= restartTurnsMin && performance.now() > endMs) break
      await new Promise((resolve) => (progress === 'more' ? setImmediate(resolve) : setTimeout(resolve, 1)))
    }
    // Only a slow commit is in the way. Writers wait for it, or the next readers would be ended in vain, too.
    if (progress === 'speculative') this.#checkpointAt = Math.min(this.#checkpointAt, this.#framesEstimate)
  }

  #onLogEmpty(): void {
    this.#framesEstimate = 0
    this.#checkpointAt = this.#limits.checkpointFrames
  }

  /** Only until what was written is made up for: the whole of a long WAL takes hundreds of turns. */
  #waitForPart(): false {
    this.#checkpointAt += framesPerCheckpointPart
    this.#advanceLater()
    return false
  }

  readonly #onDrained = (): void => {
    this.#drainsForCheckpoint = false
    this.#advanceLater()
  }

  /** The log has refused a captured transaction (a transfer has begun): close what has seen it, then drop it. */
  voidTail(): void {
    if (this.#isVoid || this.#executor.isStopping || !(this.replicator.isLeader || this.replicator.isTransferring))
      return
    this.#isVoid = true
    this.refuseQueued()
    this.#wakeWatchers()
    const tip = this.tip
    void Promise.all([...this.handles].map((handle) => handle.abandonVoid())).then(() => {
      this.replicator.hold(tip, (error) => {
        if (error === undefined) setImmediate(this.#dropVoidTail) // else the driver drops it
      })
    })
  }

  readonly #dropVoidTail = (): void => {
    if (!this.#isVoid) return
    try {
      this.database.dropSpeculative()
    } catch (error) {
      this.onInternalError(error)
    }
    this.#isVoid = false
    this.#executor.onLaneIdle(this) // its handles were closed while it was void
  }

  async abandonHandles(): Promise<void> {
    this.#wakeWatchers()
    await Promise.all([...this.handles].map((handle) => handle.abandon()))
  }

  /** The end of this lane. The driver drops the chain, a void one too. */
  onLeadershipLost(): void {
    this.stopTimer()
    this.#isVoid = false
  }

  // -------------------------------------------------------------------------------------------------- handles

  closeConnection(connection: Connection, isAtFollower: boolean): Promise<void> {
    return this.#executor.closeConnection(connection, isAtFollower)
  }

  onClosed(handle: DatabaseHandle): void {
    this.handles.delete(handle)
    if (this.holder === handle) {
      this.release(handle)
      this.advance()
    } else if (this.#reservation.end(handle)) this.advance()
    if (this.handles.size === 0) this.#executor.onLaneIdle(this)
  }

  /** This turn of the loop has used up its budget: whatever goes through rows starts on a worker. */
  get isTurnSpent(): boolean {
    return this.#executor.isTurnSpent
  }

  spendTurn(): void {
    this.#executor.spendTurn()
  }

  /** How long a query waits for a thread. A short wait is a pause of the node's own: few start at once. */
  get threadWaitMsMax(): number {
    return Math.max(this.#limits.busyTimeoutMs, pauseMsMax)
  }

  takeWorkerRows(): RowsBuffer {
    return this.#executor.takeWorkerRows()
  }

  giveWorkerRows(rows: RowsBuffer): void {
    this.#executor.giveWorkerRows(rows)
  }

  stopTimer(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }
}

/** A database without a commit for so long, or up to twice as long, is at rest. */
const restMs = 5000

export class Executor implements Readers {
  readonly drain: Drain
  readonly #options: ExecutorOptions
  readonly #lanes = new Map<string, Lane>()
  readonly #rows: RowsBuffer
  readonly #workerRows: RowsBuffer[] = []
  readonly #closingLine = new ClientLine(closingSliceMs)
  #restTimer: NodeJS.Timeout | undefined
  #isTurnSpent = false
  #isStopping = false
  #isClosed = false

  constructor(options: ExecutorOptions) {
    this.#options = options
    this.drain = new Drain(options.limits.drainMsMax)
    this.#rows = new RowsBuffer(options.limits.rowsBatchBytes)
    options.replicator.onLeadershipLost(() => this.#onLeadershipLost())
    this.#tidyLater()
  }

  #tidyLater(): void {
    if (this.#isClosed) return
    this.#restTimer = setTimeout(() => void this.#tidy().catch(this.#options.onInternalError), restMs).unref()
  }

  /** One after the other: thousands may come to rest together. */
  async #tidy(): Promise<void> {
    const { engine, limits } = this.#options
    for (const database of engine.databases()) if (!this.#isClosed) await database.tidyIfAtRest(limits.checkpointFrames)
    this.#tidyLater()
  }

  /** Connections of a term that is over are being closed; nothing new starts. */
  get isStopping(): boolean {
    return this.#isStopping || this.#isClosed
  }

  /**
   * A connection to the database of that name, which is created if unknown. `isAtFollower`: for queries, while another member
   * leads. Throws CANNOT_OPEN, NOT_LEADER.
   */
  open(name: string, isAtFollower = false): DatabaseHandle {
    if (this.isStopping) throw new DqliteError('NOT_LEADER', 'not leader')
    const database = this.#options.engine.database(name)
    let lane = this.#lanes.get(name)
    if (lane?.database !== database) {
      assert(lane === undefined || lane.handles.size === 0)
      lane = new Lane(this, database, this.#options, this.#rows)
      this.#lanes.set(name, lane)
    }
    if (lane.isVoid) throw new DqliteError('NOT_LEADER', 'not leader')
    const handle = new DatabaseHandle(lane, database.connect(), this.#options.limits.statementsMax, isAtFollower)
    database.serveWrites(lane.takeWrite)
    lane.handles.add(handle)
    return handle
  }

  async dismiss(database?: Database): Promise<void> {
    if (database !== undefined) return this.#lanes.get(database.name)?.abandonHandles()
    const handles = [...this.#lanes.values()].flatMap((lane) => [...lane.handles])
    await Promise.all(handles.filter(({ isAtFollower }) => isAtFollower).map((handle) => handle.abandon()))
  }

  onInTheWay(database: Database): void {
    if (database.walFrames >= this.#options.limits.walFramesMax) this.#lanes.get(database.name)?.restartLog()
  }

  /** Statements that wait for their turn, of all databases. */
  get writersQueued(): number {
    let sum = 0
    for (const lane of this.#lanes.values()) sum += lane.writersQueued
    return sum
  }

  async #onLeadershipLost(): Promise<void> {
    this.#isStopping = true
    try {
      const lanes = [...this.#lanes.values()]
      // Queued writers first: a handle that closes hands its turn on.
      for (const lane of lanes) lane.refuseQueued()
      await Promise.all(lanes.map((lane) => lane.abandonHandles()))
      for (const lane of lanes) lane.onLeadershipLost()
      this.#lanes.clear()
    } finally {
      this.#isStopping = false
    }
  }

  /** Ends every request, closes every connection. Twice is fine. */
  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#restTimer)
    const lanes = [...this.#lanes.values()]
    for (const lane of lanes) {
      lane.stopTimer()
      lane.refuseQueued()
    }
    await Promise.all(lanes.map((lane) => lane.abandonHandles()))
  }

  /**
   * Of a handle that is closed. Where all are, the election that follows does not wait for SQLite to free them; nor do the first
   * heartbeats of a follower that has come to lead.
   */
  closeConnection(connection: Connection, isAtFollower: boolean): Promise<void> {
    if (!this.#isStopping && !isAtFollower) return connection.close()
    return new Promise((resolve) => {
      const close = (): void => resolve(connection.close())
      if (!this.#closingLine.tryNow(close)) this.#closingLine.join(close)
    })
  }

  /** Without connections a lane keeps nothing but its tip, which matters only while it is not applied. */
  onLaneIdle(lane: Lane): void {
    if (lane.isVoid || this.isStopping) return
    const { replicator } = this.#options
    if (lane.tip > replicator.lastApplied) {
      replicator.hold(lane.tip, (error) => {
        if (error === undefined) setImmediate(() => this.#forget(lane))
      })
      return
    }
    this.#forget(lane)
  }

  #forget(lane: Lane): void {
    const { database } = lane
    if (this.isStopping || lane.handles.size > 0 || this.#lanes.get(database.name) !== lane) return
    // Somebody has come, written and left since.
    if (lane.isVoid || lane.tip > this.#options.replicator.lastApplied) return
    lane.stopTimer()
    this.#lanes.delete(database.name)
    this.#options.engine.dropIfUnused(database.name)
  }

  get isTurnSpent(): boolean {
    return this.#isTurnSpent
  }

  /** A statement has used up its budget. Twenty of them in one turn would hold the loop for twenty budgets. */
  spendTurn(): void {
    if (this.#isTurnSpent) return
    this.#isTurnSpent = true
    setImmediate(() => (this.#isTurnSpent = false))
  }

  takeWorkerRows(): RowsBuffer {
    return this.#workerRows.pop() ?? new RowsBuffer(this.#options.limits.rowsBatchBytes)
  }

  giveWorkerRows(rows: RowsBuffer): void {
    if (this.#workerRows.length < workerRowsKept) this.#workerRows.push(rows)
  }
}
