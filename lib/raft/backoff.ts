/**
 * The rest of a server that begins term after term, while nobody else gets to lead (decision 38). Each of its terms makes the others
 * wait anew; if its timeouts are shorter than theirs, and than its way to them, none of them ever comes to campaign. Does not know why its
 * terms end.
 */

/** Votes are split now and then: so many terms in a row mean nothing. */
const termsWithoutRest = 2
/** In election timeouts: twice the longest wait of a server that is set like this one. */
const firstRestTimeouts = 4

export class Backoff {
  /** From the beginning of the last term: who has led for longer owes nothing. */
  #untilTick = 0
  /** The same for what it did before its start, which is a guess. */
  #guessedUntilTick = 0
  readonly #firstTicks: number
  readonly #ticksMax: number
  #terms = 0
  #stepDowns = 0

  constructor({ electionTimeoutTicks, restTicksMax = 0 }: { electionTimeoutTicks: number; restTicksMax?: number }) {
    this.#firstTicks = firstRestTimeouts * electionTimeoutTicks
    this.#ticksMax = Math.max(restTicksMax, this.#firstTicks)
  }

  /** No campaign before this tick. */
  get untilTick(): number {
    return Math.max(this.#untilTick, this.#guessedUntilTick)
  }

  /** `terms` in a row have come to nothing, and it led the last. It may fail whenever it leads, and be started again at once. */
  onStarted(terms: number): void {
    const excess = terms - termsWithoutRest
    if (excess > 0) this.#guessedUntilTick = this.#restAfter(excess - 1)
  }

  /** Somebody campaigns who cannot have its vote: a guess must not keep back the only one who can win. */
  onRefused(tick: number): void {
    this.#guessedUntilTick = Math.min(this.#guessedUntilTick, tick + this.#firstTicks / firstRestTimeouts)
  }

  /** `chanceTicks`: or two that have split the vote would rest, and split it, in step. */
  onTermBegun(tick: number, chanceTicks: number): void {
    const excess = ++this.#terms - termsWithoutRest
    if (excess > 0) this.#untilTick = tick + chanceTicks + this.#restAfter(excess - 1)
  }

  /** To make way. With the longest log, or the shortest timeout, it would be the likeliest to win. */
  onSteppedDown(tick: number): void {
    this.#untilTick = Math.max(this.#untilTick, tick + this.#restAfter(this.#stepDowns++))
  }

  #restAfter(rests: number): number {
    return Math.min(2 ** rests * this.#firstTicks, this.#ticksMax)
  }

  /** Another one leads, and commits. */
  reset(): void {
    this.#untilTick = this.#guessedUntilTick = this.#terms = this.#stepDowns = 0
  }
}
