/**
 * What a connection holds that others may wait for: a transaction with its view, the writer's turn, what SQLite has committed and the
 * log has not got yet, a place in the drain. Knows when each is given back. Does not know requests, nor what they are answered.
 */
import type { Statement } from '../engine/connection.js'
import type { AnswerGate } from './answer-gate.js'
import { ClientTransaction } from './client-transaction.js'
import type { DatabaseHandle } from './database-handle.js'
import type { Work } from './drain.js'
import type { Executor } from './executor.js'
import { ViewKeeper } from './view-keeper.js'

export class Holdings {
  readonly transaction: ClientTransaction
  readonly view: ViewKeeper
  /** The chain that this connection has seen is void: nothing captured here may be appended any more (C1.3). */
  isAbandoned = false
  readonly #handle: DatabaseHandle
  readonly #executor: Executor
  readonly #gate: AnswerGate
  /** The drain knows of a transaction, a text of several statements or an answer of several parts here. */
  #holdsDrain = false

  constructor(handle: DatabaseHandle, executor: Executor, gate: AnswerGate) {
    this.transaction = new ClientTransaction(handle.connection)
    this.view = new ViewKeeper(handle, gate)
    this.#handle = handle
    this.#executor = executor
    this.#gate = gate
  }

  /** The transaction that the addon has begun, if any (decision 45). */
  adopt(): void {
    const adopted = this.#handle.connection.adoptTransaction()
    if (adopted === undefined) return
    this.transaction.refresh()
    this.view.onAdopted(adopted)
    this.#holdsDrain = this.#executor.drain.begin(this, 'transaction', adopted.ageMs) === undefined
  }

  /** The addon may see through those that begin with this query, if they only read, and nobody waits for all to end. */
  delegateIfBeginsReaders(statement: Statement): void {
    const { lane, connection } = this.#handle
    if (!this.transaction.isOpen || !this.view.beginsReaders(statement)) return
    if (!this.#executor.drain.isUnderWay && lane.checkpointer.restarting === undefined)
      connection.allowTransactions(statement)
  }

  /** As `Drain.begin`. */
  holdDrain(work: Work): Promise<void> | undefined {
    if (this.#holdsDrain || this.#handle.isAtFollower) return undefined
    const over = this.#executor.drain.begin(this, work)
    this.#holdsDrain = over === undefined
    return over
  }

  releaseDrain(): void {
    if (!this.#holdsDrain) return
    this.#holdsDrain = false
    this.#executor.drain.end(this)
  }

  /** Gives the log what SQLite has committed. False: it refuses. */
  capture(): boolean {
    const { lane } = this.#handle
    if (lane.holder !== this.#handle) return true
    // One, as a rule. Were a second one left, every later answer would wait for the transaction before its own.
    for (let bytes; (bytes = lane.database.announceCaptured()) !== 0;) {
      if (this.isAbandoned) continue // dropped with the rest of the chain
      const index = lane.replicator.propose(lane.database, bytes)
      if (typeof index === 'string') return false
      lane.onAppended(index, Math.abs(bytes))
      this.#gate.onAppended(index)
    }
    return true
  }

  /** After a statement, however it has ended: gives back the turn and the view, unless a transaction needs them. */
  refresh(): void {
    const { lane, connection } = this.#handle
    this.transaction.refresh()
    if (lane.holder === this.#handle && !(this.transaction.isOpen && connection.isWriting)) lane.release(this.#handle)
    this.view.afterStatement()
  }

  rollBack(): void {
    if (!this.transaction.isOpen) return
    this.transaction.rollBack()
    this.refresh()
  }

  /** It is being closed: what can be given up while a worker may still have the connection. */
  leave(): void {
    this.#handle.lane.forget(this.#handle)
    this.view.forecast.onEnd()
    this.releaseDrain()
  }

  /** And the rest, when none has. `running` may be in the middle of its rows. Never rejects. */
  async close(running: Statement | undefined): Promise<void> {
    const { lane, connection, statements, isAtFollower } = this.#handle
    if (this.#executor.usesWorkers && connection.inTransaction && connection.hasWrittenMuch)
      await this.transaction.rollBackOnWorker(running).catch(lane.onInternalError)
    try {
      // Closing frees the statements and undoes what is half done, a statement that yields rows included.
      await this.#executor.closeConnection(connection, isAtFollower)
    } catch (error) {
      lane.onInternalError(error)
    } finally {
      statements.clear() // not before: the collector would free those of all waiting connections in one turn
      lane.onClosed(this.#handle)
    }
  }
}
