/**
 * When leadership moves towards `leaderDomain`: once a member there has been fit for a while, and ever more rarely if it does not
 * stay there. Knows times that it is told; who is fit is `roles`, and how leadership moves it does not know.
 *
 * Nobody can tell why leadership has come back: a disk that is slow only under a leader's load, a member that crashes when it
 * leads, another `leaderDomain` over there. So each move doubles the pause before the next, whatever came of it.
 */
import type { ServerId } from '../raft/types.js'
import type { MemberState } from './roles.js'

const pauseMinMs = 1000
const pauseMaxMs = 3_600_000
/** Without a move for so long the pauses begin anew. Longer than any of them, or they would not stay long. */
const forgetAfterMs = 2 * pauseMaxMs

export class Placement {
  readonly #settleMs: number
  /** Who was a candidate at the last look: since when, and what the leader had committed at that look. */
  #watched = new Map<ServerId, { readonly sinceMs: number; readonly commitIndex: number }>()
  #movedAtMs = -Infinity
  #pauseMs = 0

  /** `settleMs`: for how long a member must have been fit, and the first pause. */
  constructor(settleMs: number) {
    this.#settleMs = settleMs
  }

  /** What is left of the pause after the last move. */
  restMs(nowMs: number): number {
    return Math.max(0, this.#movedAtMs + this.#pauseMs - nowMs)
  }

  /** Looks are missed, so nobody is known to have been fit all the time. The pause stays. */
  lookAway(): void {
    this.#watched.clear()
  }

  /** One look, at the best candidate first; `commitIndex` is the leader's. Who is chosen counts as a move. */
  choose(nowMs: number, candidates: readonly MemberState[], commitIndex: number): MemberState | undefined {
    if (this.restMs(nowMs) > 0) return undefined
    const before = this.#watched
    this.#watched = new Map(
      candidates.map(({ id }) => [id, { sinceMs: before.get(id)?.sinceMs ?? nowMs, commitIndex }]),
    )
    const chosen = candidates.find(({ id, role, health }) => {
      const seen = before.get(id)
      if (seen === undefined || health === undefined) return false
      // It may have started again between two looks.
      if (Math.min(nowMs - seen.sinceMs, health.uptimeMs) < this.#settleMs) return false
      // Under load nobody has all. Writes wait until the next leader has; who is given a vote catches up while they go on.
      return role !== 'voter' || Math.min(health.lastPersisted, health.lastApplied) >= seen.commitIndex
    })
    if (chosen === undefined) return undefined
    const doubledMs = nowMs - this.#movedAtMs < forgetAfterMs ? 2 * this.#pauseMs : 0
    this.#pauseMs = Math.min(pauseMaxMs, Math.max(pauseMinMs, this.#settleMs, doubledMs))
    this.#movedAtMs = nowMs
    this.lookAway()
    return chosen
  }
}
