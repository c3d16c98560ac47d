/**
 * What the time between a member's ticks says of its event loop, which is the application's (decision 37). Does not know what holds
 * that, nor who should lead instead.
 */
import type { NodeLimits } from '../options.js'
import { Seldom } from '../seldom.js'

/** A tick that is later finds the loop held: a write takes three such turns. */
const lateMsMin = 250
/** Held for so much longer than it was free, it is no single job that will soon be done. */
const heldMsMax = 10_000
/** No hold counts for more, however long: all members may have been paused. Beyond it a member is busy, well before its leader looks for an heir. */
const oneHoldMsMax = 2500

export interface LoopHoldsOptions {
  readonly limits: Pick<NodeLimits, 'electionTimeoutMs'>
  /** It has become so, or ceased to be. */
  readonly onBusy: (isBusy: boolean) => void
  readonly onWarning: (text: string) => void
}

export class LoopHolds {
  readonly #options: LoopHoldsOptions
  readonly #warning = new Seldom()
  #tickedAtMs: number | undefined
  /** At that tick. */
  #led = false
  /** Less the time in which it was free. */
  #heldMs = 0
  /** The last hold that was long enough for an election. */
  #long = { ms: 0, endMs: -Infinity }

  constructor(options: LoopHoldsOptions) {
    this.#options = options
  }

  /** Of late the loop has been held most of the time, also just now. */
  get areConstant(): boolean {
    return this.#heldMs === heldMsMax
  }

  onTick(nowMs: number, lateMs: number, leads: boolean): void {
    const { electionTimeoutMs } = this.#options.limits
    const ms = nowMs - (this.#tickedAtMs ?? nowMs)
    const heldMs = lateMs > lateMsMin ? lateMs : 0
    this.#count(Math.min(heldMs, oneHoldMsMax) - Math.max(0, ms - heldMs))
    if (this.#led && ms >= electionTimeoutMs) this.#long = { ms, endMs: nowMs }
    if (this.#led && !leads && nowMs - this.#long.endMs <= electionTimeoutMs) this.#warnOfLoss(nowMs)
    this.#tickedAtMs = nowMs
    this.#led = leads
  }

  #count(changeMs: number): void {
    const wasBusy = this.#heldMs > oneHoldMsMax
    this.#heldMs = Math.min(Math.max(0, this.#heldMs + changeMs), heldMsMax)
    const isBusy = this.#heldMs > oneHoldMsMax
    if (isBusy !== wasBusy) this.#options.onBusy(isBusy)
  }

  /** The others have only seen a leader that was silent, and whoever reads their logs looks at the network. */
  #warnOfLoss(nowMs: number): void {
    if (!this.#warning.isDue(nowMs)) return
    this.#options.onWarning(
      `this member has lost its leadership after its event loop stood still for up to ${Math.round(this.#long.ms)} ms: look for long ` +
        'synchronous work in its process, or a machine that swaps or was paused; or raise electionTimeoutMs on all members',
    )
  }
}
