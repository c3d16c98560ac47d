/**
 * The rest of a server that begins term after term, while nobody else gets to lead (decision 38). Each of its terms makes the others
 * wait anew; if its timeouts are shorter than theirs, and than its way to them, none of them ever comes to campaign. Does not know why its
 * terms end.
 */
import type { ServerId, Term } from './types.js'

interface BackoffOptions {
  readonly electionTimeoutTicks: number
  readonly restTicksMax?: number
}

/** Votes are split now and then: so many terms in a row mean nothing. */
const termsWithoutRest = 2
/** In election timeouts: twice the longest wait of a server that is set like this one. */
const firstRestTimeouts = 4

export class Backoff {
  /** No campaign before this tick. From the beginning of the last term: who has led for longer owes nothing. */
  untilTick = 0
  readonly #firstTicks: number
  readonly #ticksMax: number
  #terms = 0
  #stepDowns = 0

  constructor({ electionTimeoutTicks, restTicksMax = 0 }: BackoffOptions) {
    this.#firstTicks = firstRestTimeouts * electionTimeoutTicks
    this.#ticksMax = Math.max(restTicksMax, this.#firstTicks)
  }

  /** `chanceTicks`: or two that have split the vote would rest, and split it, in step. */
  onTermBegun(tick: number, chanceTicks: number): void {
    const excess = ++this.#terms - termsWithoutRest
    if (excess > 0) this.untilTick = tick + chanceTicks + this.#restAfter(excess - 1)
  }

  /** To make way. With the longest log, or the shortest timeout, it would be the likeliest to win. */
  onSteppedDown(tick: number): void {
    this.untilTick = Math.max(this.untilTick, tick + this.#restAfter(this.#stepDowns++))
  }

  #restAfter(rests: number): number {
    return Math.min(2 ** rests * this.#firstTicks, this.#ticksMax)
  }

  /** Another one leads, and commits. */
  reset(): void {
    this.untilTick = this.#terms = this.#stepDowns = 0
  }
}

/** The same rest, kept by a voter for whom it has followed last: one that dies whenever it leads, and is started again, forgets its own. */
export class Incumbent {
  readonly #backoff: Backoff
  #id: ServerId | undefined
  #term: Term = 0

  constructor(options: BackoffOptions) {
    this.#backoff = new Backoff(options)
  }

  onLeader(id: ServerId, term: Term, tick: number): void {
    if (term === this.#term) return
    if (id !== this.#id) this.#backoff.reset()
    this.#id = id
    this.#term = term
    this.#backoff.onTermBegun(tick, 0)
  }

  /** Ours was won by nobody: it may be the only one who can. */
  onRoundLost(): void {
    this.#backoff.untilTick = 0
  }

  shouldRest(id: ServerId, tick: number): boolean {
    return id === this.#id && tick < this.#backoff.untilTick
  }
}
