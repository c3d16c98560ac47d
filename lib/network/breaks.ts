/**
 * Whether connections are lost too often for a restart or an accident (decision 38).
 * Does not know whose they are, nor what follows from it.
 */

/** So many within so long are frequent; no more are remembered. */
const breaksMax = 4
const periodMs = 15_000

export class Breaks {
  total = 0
  /** Newest first. */
  #timesMs: readonly number[] = []

  count(): void {
    this.total++
    this.#timesMs = [performance.now(), ...this.#timesMs].slice(0, breaksMax)
  }

  get areFrequent(): boolean {
    return this.#timesMs.length === breaksMax && performance.now() - this.#timesMs.at(-1)! < periodMs
  }
}
