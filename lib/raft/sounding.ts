/**
 * Whether the way to one server and back takes too long for a leader (decision 38). That answers come steadily does not tell: they may
 * be minutes old. So one question at a time is timed; one connection keeps the order, and its answer comes behind all that was sent
 * before it. Does not know what follows from that.
 */

/** What a leader expects of its way to a voter. */
export interface LinkOptions {
  /** While it is empty. */
  readonly roundTripTicksMax: number
  /** What was sent before a question gets its time at this pace. */
  readonly bytesPerTickMin: number
}

export class Sounding {
  /** It was heard while its answer was overdue; or the last two have been. Who is silent is not late, but away. */
  isLate = false
  #lateInARow = 0
  /** Since the last question that is timed has left. */
  #sentBytes = 0
  #open: { readonly question: number; readonly dueTick: number } | undefined

  /** Infinity: a snapshot, whose size the core does not know. */
  onSent(bytes: number): void {
    this.#sentBytes += bytes
  }

  onAsked(question: number, tick: number, { roundTripTicksMax, bytesPerTickMin }: LinkOptions): void {
    if (this.#open !== undefined) return
    this.#open = { question, dueTick: tick + roundTripTicksMax + this.#sentBytes / bytesPerTickMin }
    this.#sentBytes = 0
  }

  /** `answered`: the newest question that it has answered. A later one will do: ours may have been lost with its connection. */
  onHeard(answered: number, tick: number): void {
    if (this.#open === undefined) return
    const isOverdue = tick > this.#open.dueTick
    if (answered >= this.#open.question) {
      this.#lateInARow = isOverdue ? this.#lateInARow + 1 : 0
      // After one hiccup the next question may rightly wait long, behind a large entry.
      this.isLate = this.#lateInARow >= 2
      this.#open = undefined
    } else this.isLate ||= isOverdue
  }
}
