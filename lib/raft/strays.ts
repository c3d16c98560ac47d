/**
 * Voters that ask a follower for its vote while it hears a leader: they are alive, and that leader does not reach them. To the
 * leader they look dead, unless it is told (decision 37). Does not know what it makes of that.
 */
import { isVoter } from './configuration.js'
import type { Configuration, ServerId } from './types.js'

export class Strays {
  /** When each has asked last. */
  readonly #ticks = new Map<ServerId, number>()
  /** The longest wait between two campaigns of a server that is set like this one. */
  readonly #keptTicks: number

  constructor({ electionTimeoutTicks }: { electionTimeoutTicks: number }) {
    this.#keptTicks = 2 * electionTimeoutTicks
  }

  onAsked(by: ServerId, configuration: Configuration, tick: number): void {
    if (isVoter(configuration, by)) this.#ticks.set(by, tick)
  }

  countAt(tick: number): number {
    if (this.#ticks.size === 0) return 0
    for (const [id, asked] of this.#ticks) if (tick - asked > this.#keptTicks) this.#ticks.delete(id)
    return this.#ticks.size
  }

  /** The next leader may reach them. */
  forget(): void {
    this.#ticks.clear()
  }
}
