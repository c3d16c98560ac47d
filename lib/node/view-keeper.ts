/**
 * What the statements of one connection see: the committed view, or the speculative one up to some entry. Chooses for a deferred
 * transaction by its forecast (decision 35), and tells the gate. Does not know requests, or how an answer is held.
 */
import type { Adopted, Statement } from '../engine/connection.js'
import type { Index } from '../raft/types.js'
import type { AnswerGate } from './answer-gate.js'
import type { DatabaseHandle } from './database-handle.js'
import type { Forecast } from './forecast.js'

export class ViewKeeper {
  readonly forecast: Forecast
  readonly #handle: DatabaseHandle
  readonly #gate: AnswerGate
  /** The open transaction has its view, which shows no later entry. Its reads wait for nobody who has written since. */
  #viewTip: Index | undefined

  constructor(handle: DatabaseHandle, gate: AnswerGate) {
    this.forecast = handle.lane.newForecast()
    this.#handle = handle
    this.#gate = gate
  }

  /** The open transaction has a view, of which all is committed, and has not written: its reads need nothing from here. */
  get isCommitted(): boolean {
    const { lane } = this.#handle
    return this.#viewTip !== undefined && this.#viewTip <= lane.replicator.lastApplied && lane.holder !== this.#handle
  }

  /** It is the first read of a transaction that is expected to write. */
  wantsReservation(statement: Statement): boolean {
    return this.#isFirstRead(statement) && this.forecast.willWrite(statement.shape)
  }

  /** It would look at the committed view, where what its own text has seen or written is not yet. */
  wouldGoBack({ needsWriteTurn, isTransaction }: Statement): boolean {
    const { lane, connection } = this.#handle
    if (needsWriteTurn || isTransaction || !this.#gate.isAhead) return false
    // While another may commit on a worker, also between two batches of its rows, the addon gives that view to a transaction that has none.
    return !connection.inTransaction || (!connection.isReading && lane.holder !== undefined)
  }

  /** A transaction that begins with it would get the committed view, and no reservation. */
  beginsReaders({ shape }: Statement): boolean {
    return this.forecast.willOnlyRead(shape) && !this.forecast.willWrite(shape)
  }

  onAdopted({ firstRead }: Adopted): void {
    if (firstRead === undefined) return
    this.forecast.onFirstRead(firstRead.shape, firstRead.ageMs)
    this.#viewTip = 0
  }

  /** Throws SQLite's error if the view cannot be opened. */
  beforeStatement(statement: Statement): void {
    if (this.#isFirstRead(statement)) this.#choose(statement)
    this.#look(statement)
  }

  /** However it has ended, and when a turn that is not needed any more has been given back. */
  afterStatement(): void {
    const { lane, connection } = this.#handle
    if (lane.holder === this.#handle) this.forecast.onWrite()
    if (!connection.inTransaction || !connection.isReading) this.#onNoView()
    else if (lane.nextEntry === undefined) this.#viewTip ??= lane.tip
  }

  #onNoView(): void {
    const { lane, connection } = this.#handle
    this.#viewTip = undefined
    lane.endReservation(this.#handle)
    if (connection.inTransaction) this.forecast.forgetFirstRead()
    else this.forecast.onEnd()
  }

  /** It is about to choose the view of a deferred transaction. */
  #isFirstRead({ isReadOnly, isCacheable, isTransaction }: Statement): boolean {
    const { connection } = this.#handle
    if (!connection.inTransaction || this.#viewTip !== undefined) return false
    return isReadOnly && isCacheable && !isTransaction && !connection.isReading
  }

  /** The speculative view is for the sake of a write that may follow; its price is to wait for what is in flight (C3.11). */
  #choose({ shape }: Statement): void {
    const { lane, connection } = this.#handle
    this.forecast.onFirstRead(shape)
    // Then a write would be refused, and what is in flight may wait for days.
    const isFull = lane.replicator.outOfRoom !== undefined
    if (!isFull && this.forecast.willWrite(shape)) return
    lane.endReservation(this.#handle) // those before it in the line may have changed the forecast
    if (!(isFull || this.forecast.willOnlyRead(shape)) || lane.database.speculative === 0) return
    // What is in flight may have been seen already: by its own text, or at a follower.
    if (this.#gate.isAhead || lane.replicator.needsBarrier) return
    connection.openCommitted()
    this.#viewTip = 0
  }

  /** Tells the gate what the statement is about to see (C2.5, C2.6). */
  #look({ isCacheable, isReadOnly, isTransaction }: Statement): void {
    const { lane, connection } = this.#handle
    // Some PRAGMAs have their answer from the schema that they were compiled with.
    if (!isCacheable) this.#gate.lookAtSchema(isReadOnly ? 0 : lane.tip)
    else if (!connection.inTransaction) this.#gate.look(isReadOnly ? 0 : lane.tip)
    else if (isReadOnly && this.#viewTip !== undefined) this.#gate.look(this.#viewTip)
    else if (isReadOnly && isTransaction && !connection.isReading) this.#gate.look(0)
    // To compile a statement a virtual table may read, and so open the view wherever the schema is.
    else if (lane.nextEntry !== undefined && connection.isReading) this.#gate.lookAtSchema(lane.tip)
    else this.#gate.look(lane.tip)
  }
}
