/**
 * Followers that are back again and again, and get no further: one that dies of what it is sent, and is started again at once, is
 * never away for long, nor does it live to call its disk stalled (decision 37). Sees only what it is shown at each look; does not
 * know what follows from it.
 */
import type { Index, ServerId, Term } from '../raft/types.js'

/** Fewer may be a restart, or an accident. */
const breaksMax = 3

export interface Laggard {
  readonly id: ServerId
  readonly matchIndex: Index
  /** Connections to it that were lost after it had been heard, ever. */
  readonly breaks: number
}

export class Setbacks {
  #term: Term = 0
  /** As each was when it was first seen at its `matchIndex`. */
  #first = new Map<ServerId, Laggard>()

  /** `laggards`: all who lack something that is committed. Gives those of them who are stuck. */
  look(term: Term, laggards: readonly Laggard[]): ServerId[] {
    const before = term === this.#term ? this.#first : undefined
    const firstOf = (now: Laggard): Laggard => {
      const first = before?.get(now.id)
      return first?.matchIndex === now.matchIndex ? first : now
    }
    this.#term = term
    this.#first = new Map(laggards.map((now) => [now.id, firstOf(now)]))
    return laggards.filter((now) => now.breaks - firstOf(now).breaks >= breaksMax).map(({ id }) => id)
  }
}
