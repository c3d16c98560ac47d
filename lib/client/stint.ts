/**
 * How much of a large result or batch is worked on in one turn of the event loop. That loop may be a member's, and Node reads 2 MiB
 * from a socket before it looks at anything else. Counts values, and times only its pauses. Does not know what is done with them.
 */

/** Decoding so many takes a few milliseconds; then timers and other sockets have their turn. */
export const stintValuesMax = 16_384
/**
 * Where turns are long anyway, a hundred pauses would take the time of a call: for each so many milliseconds that others have
 * held the loop, a stint is as long again. It stays a fraction of the turn.
 */
const pauseMsPerStint = 16
/** Longer it gets on no loop: that is about what one read of a socket brings. */
const stintsPerTurnMax = 8

/** By all stints of this thread. They must not take each other for a busy loop, or all would grow. */
let valuesOfAll = 0

export class Stint {
  #values = 0
  #valuesMax = stintValuesMax
  #mayGrow = true
  /** Watched from half of the values on: small calls need no immediate, and what comes slowly anyway never waits. */
  #nextTurn: Promise<void> | undefined
  #pausedAt: { readonly ms: number; readonly valuesOfAll: number } | undefined

  /** Where the caller works on each value, and takes any time for it: that would pass for a busy loop, and be multiplied. */
  keepShort(): this {
    this.#mayGrow = false
    return this
  }

  add(values: number): void {
    this.#values += values
    valuesOfAll += values
    if (2 * this.#values >= stintValuesMax) this.#nextTurn ??= this.#endWithTurn()
    if (this.#values >= this.#valuesMax) this.#pausedAt ??= { ms: performance.now(), valuesOfAll }
  }

  /** To be awaited before more is done. Mostly there is none: an `await` for each row would cost more than the row. */
  get pause(): Promise<void> | undefined {
    return this.#values >= this.#valuesMax ? this.#nextTurn : undefined
  }

  async #endWithTurn(): Promise<void> {
    await new Promise((resolve) => setImmediate(resolve))
    if (this.#mayGrow && this.#pausedAt !== undefined) {
      const { ms, valuesOfAll: before } = this.#pausedAt
      const earned = ((performance.now() - ms) / pauseMsPerStint) * stintValuesMax - (valuesOfAll - before)
      // At most twice the last: one long turn may have been a collection of garbage.
      const most = Math.min(2 * this.#valuesMax, stintsPerTurnMax * stintValuesMax)
      this.#valuesMax = Math.max(stintValuesMax, Math.min(earned, most))
    }
    this.#values = 0
    this.#nextTurn = this.#pausedAt = undefined
  }
}
