/**
 * The ticks that Raft counts time by. Most change nothing on an idle node: it sleeps through those, and tells of them together,
 * when something happens or at the first that matters. Knows a clock; does not know what ticks are for.
 *
 *   |·····|·····|·····|·····|·····|   one timer for all that are planned
 *   #fromMs         ▲             ▲
 *      an event: two have passed  the last one is always the timer's
 */

/** A timer that is more ticks late says that this process stood still, and not how long others were silent. */
const lateTicksMax = 2

/** Of a timer. */
export interface Lateness {
  readonly ms: number
  /** They have passed, and are never told. */
  readonly lostTicks: number
}

export interface RaftClockOptions {
  readonly tickMs: number
  /** Ticks that are told together at most: the host has things to look after, too. */
  readonly togetherMax: number
  /** Milliseconds that pass while the process is stopped, too. */
  readonly clock: () => number
  /** The first tick from now that may change anything: 1, the next, or a later one. */
  readonly nextTickThatMatters: () => number
  /** So many have passed and changed nothing. */
  readonly onPassed: (ticks: number, nowMs: number) => void
  /** The same, but the last of them may have changed something. */
  readonly onDue: (ticks: number, nowMs: number, late: Lateness) => void
}

export class RaftClock {
  readonly #options: RaftClockOptions
  #timer: NodeJS.Timeout | undefined
  #isRunning = false
  #fromMs = 0
  #planned = 0
  #told = 0

  constructor(options: RaftClockOptions) {
    this.#options = options
  }

  start(): void {
    this.#isRunning = true
    this.#plan(this.#options.clock())
  }

  stop(): void {
    this.#isRunning = false
    clearTimeout(this.#timer)
  }

  /** Before anything happens, so that it happens at the present time. */
  catchUp(): void {
    const left = this.#planned - this.#told
    if (left <= 1) return
    const { clock, tickMs, onPassed } = this.#options
    const nowMs = clock()
    const passed = Math.min(left - 1, Math.floor((nowMs - this.#fromMs) / tickMs) - this.#told)
    if (passed <= 0) return
    this.#told += passed
    onPassed(passed, nowMs)
  }

  /** After something has happened, which may have made an earlier tick matter. */
  review(): void {
    const left = this.#planned - this.#told
    if (left <= 1 || !this.#isRunning || this.#options.nextTickThatMatters() >= left) return
    clearTimeout(this.#timer)
    this.#plan(this.#fromMs + this.#told * this.#options.tickMs)
  }

  #plan(fromMs: number, togetherMax = this.#options.togetherMax): void {
    const { clock, tickMs, nextTickThatMatters } = this.#options
    this.#fromMs = fromMs
    this.#told = 0
    this.#planned = Math.min(togetherMax, nextTickThatMatters())
    const dueMs = fromMs + this.#planned * tickMs
    this.#timer = setTimeout(() => this.#onTimer(dueMs), Math.max(1, Math.ceil(dueMs - clock())))
  }

  #onTimer(dueMs: number): void {
    const { clock, tickMs, onDue } = this.#options
    const nowMs = clock()
    // What was sent to a process that stood still is read before it takes anybody for silent.
    const stoodStill = nowMs - dueMs > lateTicksMax * tickMs
    const ticks = stoodStill ? 1 : this.#planned - this.#told
    const lostTicks = Math.max(0, Math.floor((nowMs - this.#fromMs) / tickMs) - this.#told - ticks)
    this.#told = this.#planned
    onDue(ticks, nowMs, { ms: nowMs - dueMs, lostTicks })
    // A tick lasts `tickMs` at least, and others count on that: from now if it is late, and a timer may be a little early.
    // After a late one no long sleep: that would hide for how much of the time the loop is held.
    if (this.#isRunning) this.#plan(Math.max(nowMs, dueMs), stoodStill ? 1 : undefined)
  }
}
