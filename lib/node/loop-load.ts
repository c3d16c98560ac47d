/**
 * For how much of the time this thread's event loop is at work. Does not know with what: an application's own work counts,
 * as it leaves as little time for ours.
 */

/** For how long the loop has waited for events since it began. */
export const loopIdleMs = (): number => performance.eventLoopUtilization().idle

export interface LoopLoadOptions {
  readonly clock: () => number
  readonly loopIdleMs: () => number
}

export class LoopLoad {
  readonly #options: LoopLoadOptions
  #sinceMs: number
  #idleMs: number

  constructor(options: LoopLoadOptions) {
    this.#options = options
    this.#sinceMs = options.clock()
    this.#idleMs = options.loopIdleMs()
  }

  /** Of the time since the last call. `workShare`: from 0 to 1. */
  take(): { readonly ms: number; readonly workShare: number } {
    const [nowMs, idleMs] = [this.#options.clock(), this.#options.loopIdleMs()]
    const ms = nowMs - this.#sinceMs
    const workShare = ms > 0 ? 1 - (idleMs - this.#idleMs) / ms : 0
    this.#sinceMs = nowMs
    this.#idleMs = idleMs
    return { ms, workShare }
  }
}
