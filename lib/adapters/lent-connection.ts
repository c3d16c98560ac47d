/**
 * A connection that a library takes for one query, or for a transaction, and then gives back. Knows what must not run
 * any more, and what would be forgotten without a word. Does not know which library it is.
 */
import { DqliteError } from '../errors.js'
import { Connection } from './adapter-connection.js'

export class LentConnection extends Connection {
  #statements = 0
  #isEnding = false
  #isReleased = false

  /** Before each statement of the library's. Throws CLOSED. */
  admit(): void {
    if (this.#isEnding) throw new DqliteError('CLOSED', 'the transaction has ended')
    if (this.#isReleased) throw new DqliteError('CLOSED', 'the transaction, or the connection, has ended')
    this.#statements++
  }

  /**
   * Libraries say COMMIT or ROLLBACK ahead of statements that are still to come, as after a `Promise.all` of which one has failed,
   * and let them through until they have the answer: each would be committed by itself. Refused, they are all gone within this turn.
   */
  async admitNothingDuring<T>(ending: Promise<T>): Promise<T> {
    this.#isEnding = true
    return ending.finally(async () => {
      await new Promise((resolve) => setImmediate(resolve))
      this.#isEnding = false
    })
  }

  /** What is open is rolled back, and nothing is admitted any more. */
  async close(): Promise<void> {
    this.#isReleased = true
    await this.end()
  }

  /**
   * A query by itself has a connection by itself, which shows only now. Who is not told goes on to drop a table, and loses the
   * rows that refer to it, or to write what no ROLLBACK takes back. `instead`: the library's calls that keep a connection.
   */
  async release(instead: string): Promise<void> {
    const wasInVain = this.#statements === 1 && (this.isInTransaction || !this.enforcesForeignKeys)
    await this.close()
    if (wasInVain)
      throw new DqliteError(
        'SQLITE_ERROR',
        `BEGIN and PRAGMA foreign_keys end with their connection, and the next query has another: use ${instead}`,
      )
  }
}
