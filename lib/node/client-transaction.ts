/**
 * Whether a connection is in a transaction, and whether its client still believes in one that has been rolled back. Knows how to
 * roll back; does not know when, nor the writer's turn.
 */
import type { Connection, Statement } from '../engine/connection.js'
import type { Failure } from './request-failures.js'

const rollbackSql = Buffer.from('ROLLBACK')

export class ClientTransaction {
  readonly #connection: Connection
  #isOpen = false
  /** It has been rolled back since the last request began. */
  #loss: { readonly failure: Failure; isTold: boolean } | undefined

  constructor(connection: Connection) {
    this.#connection = connection
  }

  /** As SQLite's autocommit flag said at the last `refresh`. */
  get isOpen(): boolean {
    return this.#isOpen
  }

  /** There is none, and the next request may be meant for one. */
  get isLost(): boolean {
    return this.#loss !== undefined
  }

  /** After each statement, however it has ended. */
  refresh(): void {
    this.#isOpen = this.#connection.inTransaction
  }

  /** It was rolled back, and the client had not asked for that. `isTold`: an answer says so. */
  onLost(failure: Failure, isTold: boolean): void {
    this.#loss = { failure, isTold }
  }

  /** Who sends INTERRUPT discards all up to EMPTY (client-protocol §9.7), also the news of a rollback. */
  onAnswerSkipped(): void {
    if (this.#loss !== undefined) this.#loss.isTold = false
  }

  /** A request begins. If it is meant for a lost transaction it would be committed by itself: then what to refuse it with. */
  takeRefusal(): Failure | undefined {
    // The refusal may be skipped, too.
    this.#loss = this.#loss?.isTold === false ? { failure: this.#loss.failure, isTold: true } : undefined
    return this.#loss?.failure
  }

  rollBack(): void {
    const statement = this.#prepareRollback()
    statement?.execute()
    statement?.finalize()
  }

  /** Before the connection is closed, which frees the statement. `running` may be in the middle of its rows. */
  async rollBackOnWorker(running: Statement | undefined): Promise<void> {
    running?.reset()
    await this.#prepareRollback()?.executeOnWorker()
  }

  /** `undefined`: it was refused the memory, and that has rolled the transaction back. */
  #prepareRollback(): Statement | undefined {
    try {
      return this.#connection.prepare(rollbackSql).statement
    } catch (error) {
      if (this.#connection.inTransaction) throw error
      return undefined
    }
  }
}
