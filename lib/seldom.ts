/**
 * Keeps a warning that others can bring about at will from filling the log. Knows when it was last given. Does not know what
 * it says, nor a clock.
 */

export const warningPauseMs = 60_000

export class Seldom {
  readonly #pauseMs: number
  #lastMs = -Infinity

  constructor(pauseMs = warningPauseMs) {
    this.#pauseMs = pauseMs
  }

  /** True the first time, and then not again for its pause. */
  isDue(nowMs: number): boolean {
    if (nowMs - this.#lastMs < this.#pauseMs) return false
    this.#lastMs = nowMs
    return true
  }
}
