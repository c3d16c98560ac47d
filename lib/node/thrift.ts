/**
 * When entries go to the members that no commit waits for (decision 27). A message and a synchronous write cost about the same
 * for one small entry as for twenty, so while entries follow each other quickly those members get several at once. Knows time
 * and bytes; which members these are is Raft's to say.
 *
 *   entries          x           x x x x x x x x x
 *   the majority     x           x x x x x x x x x
 *   the others       x           x       4       4
 *                                |-------| delayMsMax
 */

export interface ThriftOptions {
  /** No entry waits longer; 0: none waits. */
  readonly delayMsMax: number
  /** At it, all that waits leaves. */
  readonly bytesMax: number
  readonly clock: () => number
  /** Entries have waited long enough, and no later one took them along. */
  readonly onDue: () => void
}

export class Thrift {
  readonly #options: ThriftOptions
  /** Until then entries wait: everybody got some `delayMsMax` before. */
  #dueAtMs = -Infinity
  #waitingBytes = 0
  #timer: NodeJS.Timeout | undefined

  constructor(options: ThriftOptions) {
    this.#options = options
  }

  /** Of entries that are proposed now. False: they go to everybody, and those that wait go with them. */
  mayWait(bytes: number): boolean {
    const nowMs = this.#options.clock()
    this.#waitingBytes += bytes
    if (nowMs >= this.#dueAtMs || this.#waitingBytes >= this.#options.bytesMax) {
      this.#beginAgain()
      return false
    }
    this.#timer ??= setTimeout(this.#onTimer, Math.ceil(this.#dueAtMs - nowMs))
    return true
  }

  stop(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  readonly #onTimer = (): void => {
    this.#beginAgain()
    this.#options.onDue()
  }

  #beginAgain(): void {
    this.stop()
    this.#waitingBytes = 0
    this.#dueAtMs = this.#options.clock() + this.#options.delayMsMax
  }
}
