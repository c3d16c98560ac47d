/**
 * The open databases of a node: a `Lane` for each that has connections, what all of them share of the loop, and the end of
 * everything when leadership is lost. Does not know who writes next (`Lane`), nor what a statement does (`DatabaseHandle`).
 */
import assert from 'node:assert/strict'
import { type Connection, RowsBuffer } from '../engine/connection.js'
import type { Database } from '../engine/database.js'
import type { NodeLimits } from '../options.js'
import { ClientLine } from './client-line.js'
import { DatabaseHandle } from './database-handle.js'
import type { Drain } from './drain.js'
import { KeptAnswers } from './kept-answers.js'
import { Lane, type LaneOptions } from './lane.js'
import { notLeader } from './request-failures.js'
import type { Readers } from './state-machine.js'

export interface ExecutorOptions extends LaneOptions {
  readonly drain: Drain
  readonly limits: LaneOptions['limits'] & Pick<NodeLimits, 'statementsMax' | 'rowsBatchBytes' | 'outgoingBytesMax'>
  /** False: every statement runs on the loop, however long it takes, so that a simulation replays. */
  readonly usesWorkers?: boolean
}

/** Connections that all end at once are closed for this long in a turn of the loop: a thousand take 200 ms. */
const closingSliceMs = 4

/** Row buffers kept for workers; more are made when more work at once. */
const workerRowsKept = 4

/** A database without a commit for so long, or up to twice as long, is at rest. */
const restMs = 5000

export class Executor implements Readers {
  readonly drain: Drain
  /** The batch that is being produced on the loop; copied out before anything else runs. */
  readonly rows: RowsBuffer
  readonly usesWorkers: boolean
  readonly keptAnswers: KeptAnswers
  readonly #options: ExecutorOptions
  readonly #lanes = new Map<string, Lane>()
  readonly #workerRows: RowsBuffer[] = []
  readonly #closingLine = new ClientLine(closingSliceMs)
  #restTimer: NodeJS.Timeout | undefined
  #isTurnSpent = false
  #isStopping = false
  #isClosed = false

  constructor(options: ExecutorOptions) {
    this.#options = options
    this.drain = options.drain
    this.drain.onStart = () => this.#handles.forEach((handle) => handle.reclaimTransactions())
    this.usesWorkers = options.usesWorkers ?? true
    this.keptAnswers = new KeptAnswers(options.limits.outgoingBytesMax)
    this.rows = new RowsBuffer(options.limits.rowsBatchBytes)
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
    if (this.isStopping) throw notLeader()
    const database = this.#options.engine.database(name)
    let lane = this.#lanes.get(name)
    if (lane?.database !== database) {
      assert(lane === undefined || lane.handles.size === 0)
      lane = new Lane(this, database, this.#options)
      this.#lanes.set(name, lane)
    }
    if (lane.isVoid) throw notLeader()
    const handle = new DatabaseHandle(this, lane, database.connect(), this.#options.limits.statementsMax, isAtFollower)
    database.serveWrites(lane.takeWrite)
    lane.handles.add(handle)
    return handle
  }

  get lanes(): Iterable<Lane> {
    return this.#lanes.values()
  }

  get #handles(): DatabaseHandle[] {
    return [...this.#lanes.values()].flatMap((lane) => [...lane.handles])
  }

  async dismiss(database?: Database): Promise<void> {
    if (database !== undefined) return this.#lanes.get(database.name)?.abandonHandles()
    await Promise.all(this.#handles.filter(({ isAtFollower }) => isAtFollower).map((handle) => handle.abandon()))
  }

  onInTheWay(database: Database): void {
    this.#lanes.get(database.name)?.checkpointer.onReadersInTheWay()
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

  /** This turn of the loop has used up its budget: whatever goes through rows starts on a worker. */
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
