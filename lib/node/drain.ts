/**
 * Before a leader leaves because it was asked to: transactions that are open may end, and no new ones begin. A BEGIN that is
 * refused every client takes to the next leader by itself; half a transaction only its program can. A text of several
 * statements counts as one, and so does an answer of several parts. Knows who is in one, and since when; neither SQL nor Raft.
 *
 * Single statements go on meanwhile: a handover fails none of them, and an open transaction may be waiting for one.
 */
export class Drain {
  readonly #drainMsMax: number
  /** Until when each is waited for. Counted from its own beginning, so that one that has been open for an hour delays nobody. */
  readonly #open = new Map<object, number>()
  #awaited: { readonly owner: object; readonly goOn: () => void } | undefined
  /** Both are set from the start of a drain until all who wanted to leave have done so, or failed to. Neither rejects. */
  #drained: Promise<void> | undefined
  #over: Promise<unknown> | undefined

  constructor(drainMsMax: number) {
    this.#drainMsMax = drainMsMax
  }

  /** `undefined`: the transaction begins, and `end` follows. Else ask again when the promise is resolved. */
  begin(owner: object): Promise<unknown> | undefined {
    if (this.#over === undefined) this.#open.set(owner, performance.now() + this.#drainMsMax)
    return this.#over
  }

  end(owner: object): void {
    this.#open.delete(owner)
    if (this.#awaited?.owner === owner) this.#awaited.goOn()
  }

  /** Calls `leave` when no transaction is waited for any more: after `drainMsMax` at most, at once if there is none. */
  before(leave: () => Promise<void>): Promise<void> {
    if (this.#drainMsMax === 0) return leave()
    if (this.#open.size > 0) this.#drained ??= this.#drain()
    const left = this.#drained?.then(leave) ?? leave()
    const over = Promise.allSettled([this.#over, left]).then(() => {
      if (this.#over === over) this.#over = this.#drained = undefined
    })
    this.#over = over
    return left
  }

  async #drain(): Promise<void> {
    for (const [owner, untilMs] of this.#open) {
      const leftMs = untilMs - performance.now()
      if (leftMs <= 0) continue
      let timer: NodeJS.Timeout | undefined
      await new Promise<void>((goOn) => {
        this.#awaited = { owner, goOn }
        timer = setTimeout(goOn, leftMs)
      })
      clearTimeout(timer)
    }
    this.#awaited = undefined
  }
}
