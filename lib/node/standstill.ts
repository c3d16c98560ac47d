/**
 * For how long the same thing has been waited for. Only time counts in which this process has run: one that was stopped has had no
 * chance. Does not know a clock, nor what is too long.
 */

export class Standstill {
  /** At the last look. */
  ms = 0
  readonly #pauseMsMax: number
  #awaited: unknown
  #lookedAtMs = 0

  /** `pauseMsMax`: between two looks; what is more does not count. */
  constructor(pauseMsMax: number) {
    this.#pauseMsMax = pauseMsMax
  }

  /** `awaited`: another value is progress; undefined: nothing. */
  look(nowMs: number, awaited: unknown): number {
    const isSame = awaited !== undefined && awaited === this.#awaited
    this.ms = isSame ? this.ms + Math.min(nowMs - this.#lookedAtMs, this.#pauseMsMax) : 0
    this.#awaited = awaited
    this.#lookedAtMs = nowMs
    return this.ms
  }
}
