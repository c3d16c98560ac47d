/**
 * Voters that ask a follower for its vote while it hears a leader: they are alive, and that leader does not reach them. To the
 * leader they look dead, unless it is told (decision 37). Does not know what it makes of that.
 */
import { isVoter } from './configuration.js'
import type { Configuration, ServerId } from './types.js'

export class Strays {
  readonly #seen = new Map<ServerId, { askedTick: number; unreachedTick: number }>()
  /** The longest wait between two campaigns of a server that is set like this one. */
  readonly #keptTicks: number

  constructor({ electionTimeoutTicks }: { electionTimeoutTicks: number }) {
    this.#keptTicks = 2 * electionTimeoutTicks
  }

  onAsked(by: ServerId, configuration: Configuration, tick: number): void {
    if (isVoter(configuration, by))
      this.#seen.set(by, { unreachedTick: -Infinity, ...this.#seen.get(by), askedTick: tick })
  }

  /** Who can only speak, as behind a firewall, would help no other leader either. */
  onUnreachable(id: ServerId, tick: number): void {
    const seen = this.#seen.get(id)
    if (seen !== undefined) seen.unreachedTick = tick
  }

  countAt(tick: number): number {
    if (this.#seen.size === 0) return 0
    let count = 0
    for (const [id, { askedTick, unreachedTick }] of this.#seen) {
      if (tick - askedTick > this.#keptTicks) this.#seen.delete(id)
      // Twice: it takes the next question, and the time of a dial, to find that out again.
      else if (tick - unreachedTick > 2 * this.#keptTicks) count++
    }
    return count
  }

  /** The next leader may reach them. */
  forget(): void {
    this.#seen.clear()
  }
}
