/**
 * Before a leader leaves that still serves its clients, what is half done may end. What has not begun every client takes to the next
 * leader by itself; half a transaction only its program can. Knows who is in the middle of something, and since when; neither SQL
 * nor Raft.
 *
 *   1. what is open ends        new transactions wait; requests go on, for an open transaction may be waiting for one
 *   2. these requests end       new ones wait, too
 *   3. the leader leaves        if that fails, all go on
 */

/** `request`: one of several statements, or with an answer of several parts. Others are never half done, and do not ask. */
export type Work = 'transaction' | 'request'

export class Drain {
  readonly #drainMsMax: number
  /** Until when each is waited for. Counted from its own beginning, so that one that has been open for an hour delays nobody. */
  readonly #open = new Map<object, { readonly untilMs: number; onEnd?: () => void }>()
  #admitsRequests = false
  /** Both are set from the start of a drain until all who wanted to leave have done so, or failed to. Neither rejects. */
  #drained: Promise<void> | undefined
  #over: Promise<void> | undefined
  /** The last moment at which what has begun without asking can be told to `begin`. */
  onStart: () => void = () => undefined

  constructor(drainMsMax: number) {
    this.#drainMsMax = drainMsMax
  }

  get isUnderWay(): boolean {
    return this.#over !== undefined
  }

  /** `undefined`: it begins, and `end` follows. Else ask again when the promise is resolved. */
  begin(owner: object, work: Work, agoMs = 0): Promise<void> | undefined {
    const over = work === 'request' && this.#admitsRequests ? undefined : this.#over
    if (over === undefined) this.#open.set(owner, { untilMs: performance.now() - agoMs + this.#drainMsMax })
    return over
  }

  end(owner: object): void {
    this.#open.get(owner)?.onEnd?.()
    this.#open.delete(owner)
  }

  /** Calls `leave` when nothing is waited for any more: at once if nothing is open, after twice `drainMsMax` at most. */
  before(leave: () => Promise<void>): Promise<void> {
    if (this.#drainMsMax === 0) return leave()
    this.onStart()
    if (this.#open.size > 0) this.#drained ??= this.#drain()
    const left = this.#drained?.then(leave) ?? leave()
    const over = Promise.allSettled([this.#over, left]).then(() => {
      if (this.#over === over) this.#over = this.#drained = undefined
    })
    this.#over = over
    return left
  }

  async #drain(): Promise<void> {
    this.#admitsRequests = true
    await this.#whenEnded()
    this.#admitsRequests = false
    await this.#whenEnded()
  }

  /** What is open now. */
  #whenEnded(): Promise<unknown> {
    const nowMs = performance.now()
    const ends = [...this.#open.values()]
      .filter(({ untilMs }) => untilMs > nowMs)
      .map(async (open) => {
        let timer: NodeJS.Timeout | undefined
        await new Promise<void>((resolve) => {
          open.onEnd = resolve
          timer = setTimeout(resolve, open.untilMs - nowMs)
        })
        clearTimeout(timer)
      })
    return Promise.all(ends)
  }
}
