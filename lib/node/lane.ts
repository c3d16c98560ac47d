/**
 * Who writes next to one database: a FIFO of writers, the turn, and the tip of the chain of captured transactions. Knows when a
 * statement may start. Does not know what a statement does (`DatabaseHandle`), nor requests and sockets.
 *
 * One writer at a time runs to SQLite's commit, its frames are proposed, and the turn passes on in the same turn of the
 * loop: everything captured in it leaves as one disk write and one message per follower (pipelined group commit).
 */
import assert from 'node:assert/strict'
import type { SlowStatement } from '../channels.js'
import { encodeResponse } from '../codec/client-protocol.js'
import type { Database } from '../engine/database.js'
import type { Engine } from '../engine/engine.js'
import { errorKinds, type DqliteError } from '../errors.js'
import type { NodeLimits } from '../options.js'
import type { Index } from '../raft/types.js'
import { Checkpointer, type CheckpointLimits } from './checkpointer.js'
import type { DatabaseHandle } from './database-handle.js'
import { Forecast, Habits } from './forecast.js'
import { isTakenFor } from './name-prefixes.js'
import type { Replicator } from './replicator.js'
import { type Failure, failures } from './request-failures.js'
import { Reservation } from './reservation.js'

export interface LaneOptions {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly limits: CheckpointLimits &
    Pick<NodeLimits, 'slowStatementMs' | 'busyTimeoutMs' | 'reservationMsMax' | 'writersQueuedMax'>
  /** Told of failures that no client can be blamed for. */
  readonly onInternalError: (error: unknown) => void
  /** A write that had no request in the gateway has taken `slowStatementMs` or longer. */
  readonly onSlow?: (statement: SlowStatement) => void
}

interface Owner {
  readonly isStopping: boolean
  readonly lanes: Iterable<Lane>
  /** It has no connections left. */
  onLaneIdle(lane: Lane): void
}

/** Queued writers are served for this long, then timers and sockets (heartbeats among them) get their turn. */
const writersSliceMs = 4

/** With busyTimeoutMs 0 nobody waits for another writer; the node's own pauses (pipeline, checkpoint) are not BUSY at once. */
const pauseMsMax = 1000

type Admission = 'taken' | 'queued' | Failure

export class Lane {
  readonly database: Database
  readonly replicator: Replicator
  readonly checkpointer: Checkpointer
  readonly onInternalError: (error: unknown) => void
  readonly #owner: Owner
  readonly #engine: Engine
  readonly #limits: LaneOptions['limits']
  readonly #onSlow: LaneOptions['onSlow']

  readonly handles = new Set<DatabaseHandle>()
  /** Has the turn: runs a writing statement, or has a write transaction open. */
  holder: DatabaseHandle | undefined
  /** When a writer last asked for the turn, and did not get it at once. */
  wantedAtMs = -Infinity
  /** The newest entry of this database; what the speculative view stands on. */
  tip: Index = 0
  /** Each is called once, in the middle of somebody's work: when `tip` has moved, or when the handles are abandoned. */
  readonly watchers = new Set<() => void>()

  /** Writers, and those that wait for the reservation. Insertion order is the order of service. */
  readonly #queue = new Set<DatabaseHandle>()
  readonly #reservation: Reservation<DatabaseHandle>
  readonly #habits = new Habits()
  #timer: NodeJS.Timeout | undefined
  #isAdvancing = false
  #isAdvanceDue = false
  #waitsForRoom = false
  #waitsForHandover = false

  /** The chain ends in a transaction that the log refused: nothing starts until it is dropped (C1.3). */
  #isVoid = false
  /** The newest entry with writes that have no request. */
  #awaitedWrite: Index = 0
  /** No later entry has changed the schema. Infinity: the holder of the turn may be doing so. */
  #schemaTip: Index = 0

  constructor(owner: Owner, database: Database, options: LaneOptions) {
    this.#owner = owner
    this.#engine = options.engine
    this.database = database
    this.replicator = options.replicator
    this.onInternalError = options.onInternalError
    this.#limits = options.limits
    this.#onSlow = options.onSlow
    this.#reservation = new Reservation(options.limits, this.#onLapse)
    this.checkpointer = new Checkpointer(this, options.limits)
    this.#habits.onDoubt = () => this.handles.forEach(({ connection }) => connection.forbidTransactions())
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
  get nameClash(): Failure | undefined {
    if (!this.#isNew || !this.replicator.leadsC) return undefined
    const { name } = this.database
    const refused = `database ${JSON.stringify(name)} is not created`
    const longer = this.#engine.databases().find((other) => isTakenFor(name, other.name))
    if (longer !== undefined) {
      const message = `${refused}: a member of C dqlite would take it for ${JSON.stringify(longer.name)}; choose a name with which no other begins`
      return { code: errorKinds.CANNOT_OPEN.wire, message }
    }
    // Its writers have passed here before this one was opened.
    const shorter = [...this.#owner.lanes].find(
      (other) => other !== this && name.startsWith(other.database.name) && other.#isNew && other.#hasWriters,
    )
    if (shorter === undefined) return undefined
    const message = `${refused} before ${JSON.stringify(shorter.database.name)} is, which a member of C dqlite would take for it; try again`
    return { code: errorKinds.BUSY.wire, message }
  }

  get #isNew(): boolean {
    return this.tip === 0 && this.database.pages <= 1
  }

  get #hasWriters(): boolean {
    return this.holder !== undefined || this.writersQueued > 0
  }

  // -------------------------------------------------------------------------------------------------- the turn

  /** For a writing statement of a connection that does not hold the turn. 'queued': `takeTurn` or `refuseTurn` follows. */
  acquire(handle: DatabaseHandle): Admission {
    const wasReserved = this.#reservation.end(handle)
    // Who has begun goes on: what is prepared is for that, and half a request could not be answered truly.
    if (this.#outOfRoom !== undefined && !handle.hasAppended) return failures.full(this.#outOfRoom)
    const isNext = this.#queue.size === 0 || handle.hasAppended || wasReserved || this.#isRestartingLog
    if (isNext && this.#admits() && this.#isWelcome(handle)) {
      this.holder = handle
      return 'taken'
    }
    if (!this.#mayLead() || this.#isVoid) return failures.notLeader
    this.wantedAtMs = performance.now()
    if (this.#limits.busyTimeoutMs === 0 && this.holder !== undefined) return failures.locked
    if (this.writersQueued >= this.#limits.writersQueuedMax) return failures.locked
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
  #refuse(handle: DatabaseHandle, failure: Failure): void {
    this.#queue.delete(handle)
    if (this.#reservation.stopWaiting(handle)) handle.readWithoutTurn()
    else handle.refuseTurn(failure)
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
    if (!this.#admits() || this.#isRestartingLog) return 0
    const announced = database.runWrite()
    if (announced === 0) return 0
    const index = replicator.propose(database, announced)
    assert(typeof index === 'number', 'a leader with room appends')
    this.onAppended(index, Math.abs(announced))
    if (index !== this.#awaitedWrite) {
      this.#awaitedWrite = index
      replicator.holdWriter(index, this.#onWritten)
    }
    return index
  }

  readonly #onWritten = (error: DqliteError | undefined): void => {
    const { database, replicator } = this
    if (error !== undefined) database.failWrites(encodeResponse.failure(error.wire!, error.message))
    const index = error === undefined ? replicator.lastApplied : this.tip
    database.releaseWrites(index, this.#limits.slowStatementMs, (sql, durationMs) =>
      this.#onSlow?.({ database: database.name, sql, durationMs, error: error?.message }),
    )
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
          this.advanceLater()
          return
        }
        const next = this.#queue.values().find(this.#isWelcome)
        if (next === undefined) return
        this.#queue.delete(next)
        if (!this.#reservation.passTo(next)) this.holder = next
        next.takeTurn()
      }
    } finally {
      this.#isAdvancing = false
    }
  }

  advanceLater(): void {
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
    if (this.#isVoid || this.checkpointer.isEndingReaders) return false
    if (!this.replicator.isLeader) {
      if (this.#mayLead()) this.#waitForHandover()
      else this.refuseQueued()
      return false
    }
    if (this.replicator.pipelineFull) {
      this.#waitForRoom()
      return false
    }
    return this.checkpointer.admitsWriter()
  }

  /** Readers have a moment to end, or are being ended (`Checkpointer.onReadersInTheWay`). */
  get #isRestartingLog(): boolean {
    return this.checkpointer.restarting !== undefined
  }

  /** Some of those have to write before they end. Any other writer would be one more to wait for. */
  readonly #isWelcome = (handle: DatabaseHandle): boolean => !this.#isRestartingLog || handle.connection.isReading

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
    for (const handle of this.#queue) this.#refuse(handle, failures.notLeader)
  }

  /** While leadership is handed over everybody waits for the next leader, who may have room. */
  get #outOfRoom(): string | undefined {
    return this.replicator.isLeader ? this.replicator.outOfRoom : undefined
  }

  #refuseNew(text: string): void {
    for (const handle of this.#queue) if (!handle.hasAppended) this.#refuse(handle, failures.full(text))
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
      this.#refuse(handle, failures.locked)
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
    this.checkpointer.onAppended(commandBytes)
    if (this.watchers.size > 0) this.#wakeWatchers()
  }

  #wakeWatchers(): void {
    const watchers = [...this.watchers]
    this.watchers.clear()
    for (const wake of watchers) wake()
  }

  /** The log has refused a captured transaction (a transfer has begun): close what has seen it, then drop it. */
  voidTail(): void {
    if (this.#isVoid || this.#owner.isStopping || !(this.replicator.isLeader || this.replicator.isTransferring)) return
    this.#isVoid = true
    this.refuseQueued()
    this.#wakeWatchers()
    const tip = this.tip
    const closed = Promise.all([...this.handles].map((handle) => handle.abandonVoid()))
    this.replicator.refusesUntil(closed)
    void closed.then(() => {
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
    this.#owner.onLaneIdle(this) // its handles were closed while it was void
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

  onClosed(handle: DatabaseHandle): void {
    this.handles.delete(handle)
    if (this.holder === handle) {
      this.release(handle)
      this.advance()
    } else if (this.#reservation.end(handle)) this.advance()
    if (this.handles.size === 0) this.#owner.onLaneIdle(this)
  }

  /** How long a query waits for a thread. A short wait is a pause of the node's own: few start at once. */
  get threadWaitMsMax(): number {
    return Math.max(this.#limits.busyTimeoutMs, pauseMsMax)
  }

  stopTimer(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }
}
