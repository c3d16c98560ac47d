/**
 * How much of a large result or batch is worked on in one turn of the event loop. That loop may be a member's, and Node reads 2 MiB
 * from a socket before it looks at anything else. Counts values, and asks no clock. Does not know what is done with them.
 */

/** Decoding so many takes a few milliseconds; then timers and other sockets have their turn. */
export const stintValuesMax = 16_384

export class Stint {
  #values = 0
  /** Watched from half of the values on: small calls need no immediate, and what comes slowly anyway never waits. */
  #nextTurn: Promise<void> | undefined

  add(values: number): void {
    this.#values += values
    if (2 * this.#values >= stintValuesMax) this.#nextTurn ??= this.#endWithTurn()
  }

  /** To be awaited before more is done. Mostly there is none: an `await` for each row would cost more than the row. */
  get pause(): Promise<void> | undefined {
    return this.#values >= stintValuesMax ? this.#nextTurn : undefined
  }

  async #endWithTurn(): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve))
    this.#values = 0
    this.#nextTurn = undefined
  }
}
