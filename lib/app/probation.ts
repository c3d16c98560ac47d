/**
 * Who has let the leader down, and has not been there for long enough since: such a member gets no vote that the
 * cluster can do without. Knows times that it is told; what lets a leader down it does not know.
 *
 * One that crashes again and again would hold a vote while it is down, and one that never catches up would keep every other change waiting.
 */
import type { ServerId } from '../raft/types.js'
import type { MemberState } from './roles.js'

/** After the second time: longer than between two looks. Twice as long after each further one. */
const lengthMinMs = 2000
const lengthMaxMs = 300_000
/** So long after the last time. Longer than any probation and a promotion that fails, or they would not stay long. */
const forgetAfterMs = 4 * lengthMaxMs

interface Period {
  readonly letDownAtMs: number
  readonly lengthMs: number
  beganMs: number
}

export class Probation {
  readonly #periods = new Map<ServerId, Period>()

  /** Once is no reason: every machine is restarted, and every answer may be lost. Unless other changes have waited for that, `lostMs`. */
  onLetDown(nowMs: number, id: ServerId, lostMs = 0): void {
    const before = this.#periods.get(id)
    const grownMs = before === undefined ? 0 : Math.max(lengthMinMs, 2 * before.lengthMs)
    const lengthMs = Math.min(lengthMaxMs, Math.max(grownMs, lostMs))
    this.#periods.set(id, { letDownAtMs: nowMs, lengthMs, beganMs: nowMs })
  }

  /** One look. For who does not answer it begins anew. */
  mark(nowMs: number, states: readonly MemberState[]): MemberState[] {
    for (const [id, { letDownAtMs }] of this.#periods)
      if (nowMs - letDownAtMs >= forgetAfterMs) this.#periods.delete(id)
    return states.map((state) => {
      const period = this.#periods.get(state.id)
      if (period === undefined) return state
      if (state.metadata === undefined) period.beganMs = Infinity
      else period.beganMs = Math.min(period.beganMs, nowMs)
      const isOnProbation = state.metadata !== undefined && nowMs - period.beganMs < period.lengthMs
      return { ...state, isOnProbation }
    })
  }
}
