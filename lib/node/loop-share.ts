/**
 * How much of the event loop one request may have (decision 5): which statements do not even begin on it, and when others have
 * their turn. Does not know how a statement gets to a worker, or how a request pauses.
 */
import type { Connection, Statement } from '../engine/connection.js'

/** Rows, or the statements of a text, are executed for this long before other work of the loop gets its turn. */
const sliceMs = 4
const notStarted = Infinity

/** Text and values of a statement that is written inline where its budget cannot be kept. */
const inlineValuesBytes = 1024 * 1024

/** See `Executor`. */
interface Loop {
  readonly usesWorkers: boolean
  readonly isTurnSpent: boolean
}

export class LoopShare {
  readonly #loop: Loop
  readonly #connection: Connection
  #sliceEndMs = notStarted

  constructor(loop: Loop, connection: Connection) {
    this.#loop = loop
    this.#connection = connection
  }

  startsOnWorker(statement: Statement, inputBytes: number, inTransaction: boolean): boolean {
    if (!this.#loop.usesWorkers) return false
    if (!statement.isBound || statement.isVacuum || statement.hasLongStep) return true
    if (this.#loop.isTurnSpent && statement.prefersWorker) return true
    if (!inTransaction) return false
    // But for a trial it could not be interrupted and started again on a worker: SQLite would roll the client's transaction back.
    if (statement.isTransaction) return this.#connection.hasWrittenMuch
    return statement.mayWrite && (inputBytes > inlineValuesBytes || statement.needsWorker)
  }

  /** The slice begins with the first question: most requests are over before, and ask no clock. */
  isSliceOver(): boolean {
    const nowMs = performance.now()
    if (this.#sliceEndMs === notStarted) this.#sliceEndMs = nowMs + sliceMs
    return nowMs > this.#sliceEndMs
  }

  renewSlice(): void {
    this.#sliceEndMs = notStarted
  }

  endSlice(): void {
    this.#sliceEndMs = -Infinity
  }
}
