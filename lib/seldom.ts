/**
 * Keeps a warning that others can bring about at will from filling the log. Knows when it was last given. Does not know what
 * it says, nor a clock.
 */

export const warningPauseMs = 60_000

export class Seldom {
  #lastMs = -Infinity

  /** True the first time, and then not again for `warningPauseMs`. */
  isDue(nowMs: number): boolean {
    if (nowMs - this.#lastMs < warningPauseMs) return false
    this.#lastMs = nowMs
    return true
  }
}
