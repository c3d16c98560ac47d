/**
 * How much of one turn of the loop all clients together may have, and who is next: members and timers have the rest. Knows
 * time and order; does not know what the work is. Sockets that the addon reads have a line before this one
 * (native/socket_binding.cc), for what never comes here.
 */

/** Those who wait share the slice, but each has this long: enough for some answers in one write. */
const shareMsMin = 0.1
/** Less is carried into the next turn: a client that is alone does not pay for an immediate with each request. */
const carriedMsMax = 0.5

export class ClientLine {
  /** Beyond it work waits for a later turn, first come first served. What has begun is not stopped for it. */
  readonly sliceMs: number
  /** Insertion order is the order of service. */
  readonly #waiting = new Set<() => void>()
  #spentMs = 0
  /** Of the work that runs. */
  #shareEndMs: number | undefined
  #isTurnDue = false

  constructor(sliceMs: number) {
    this.sliceMs = sliceMs
  }

  /** The work that runs should leave off, and `join` with what is left. */
  get isShareOver(): boolean {
    return performance.now() > (this.#shareEndMs ?? Infinity)
  }

  /** False: it has not run, because others wait or the slice is used up. Within other work it is a part of that. */
  tryNow(work: () => void): boolean {
    if (this.#shareEndMs !== undefined) work()
    else if (this.#waiting.size === 0 && this.#spentMs < this.sliceMs) this.#run(work)
    else return false
    return true
  }

  /** `work` runs behind all who wait, and not within this call. What waits already keeps its place. */
  join(work: () => void): void {
    this.#waiting.add(work)
    this.#awaitTurn()
  }

  #run(work: () => void): void {
    const startMs = performance.now()
    this.#shareEndMs = startMs + Math.max(shareMsMin, (this.sliceMs - this.#spentMs) / (this.#waiting.size + 1))
    try {
      work()
    } finally {
      this.#shareEndMs = undefined
    }
    this.#spentMs += performance.now() - startMs
    if (this.#spentMs > carriedMsMax) this.#awaitTurn()
  }

  #awaitTurn(): void {
    if (this.#isTurnDue) return
    this.#isTurnDue = true
    setImmediate(this.#onTurn)
  }

  readonly #onTurn = (): void => {
    this.#isTurnDue = false
    this.#spentMs = 0
    let left = this.#waiting.size // who joins meanwhile waits for the next turn
    try {
      for (const work of this.#waiting) {
        if (left-- === 0 || this.#spentMs >= this.sliceMs) return
        this.#waiting.delete(work)
        this.#run(work)
      }
    } finally {
      if (this.#waiting.size > 0) this.#awaitTurn() // an application may outlive what is thrown
    }
  }
}
