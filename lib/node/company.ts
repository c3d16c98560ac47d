/**
 * For how long the transactions that a busy leader has gathered wait for the other writers (decision 48). That costs no throughput as
 * long as the loop has other work; where it stands idle instead, nobody waits for a while. Knows time; does not know who is expected,
 * nor what an entry is.
 */
import { LoopLoad, type LoopLoadOptions } from './loop-load.js'

/** No wait is longer than so many commits take: where these are quick, writers that come by chance are not worth it. */
const commitsMax = 2
/** A wait of this length, in which the loop had work for less than this share of the time, was in vain. */
const vainMsMin = 1
const vainWorkShareMax = 0.25
/** After such a one nobody waits for so many times as long: a tenth of the time is lost at most. */
const restFactor = 9

export interface CompanyOptions extends LoopLoadOptions {
  /** No wait is longer; 0: there is none. */
  readonly delayMsMax: number
  /** Those who were expected have not come. */
  readonly onDue: () => void
}

export class Company {
  readonly #options: CompanyOptions
  readonly #load: LoopLoad
  /** From the beginning of a wait until its `end`. */
  #timer: NodeJS.Timeout | undefined
  #isDue = false
  #restsUntilMs = -Infinity

  constructor(options: CompanyOptions) {
    this.#options = options
    this.#load = new LoopLoad(options)
  }

  /** Of what is gathered now. The first time that it says yes, the wait begins. `commitMs`: how long one takes. */
  mayWait(commitMs: number): boolean {
    if (this.#timer !== undefined) return !this.#isDue
    const { delayMsMax, clock } = this.#options
    const delayMs = Math.min(delayMsMax, Math.floor(commitsMax * commitMs))
    if (delayMs === 0 || clock() < this.#restsUntilMs) return false
    this.#load.take()
    this.#timer = setTimeout(this.#onTimer, delayMs)
    return true
  }

  /** What was gathered has left, or is given up. */
  end(): void {
    if (this.#timer === undefined) return
    if (!this.#isDue) this.#judge()
    clearTimeout(this.#timer)
    this.#timer = undefined
    this.#isDue = false
  }

  readonly #onTimer = (): void => {
    this.#isDue = true
    this.#judge()
    this.#options.onDue()
  }

  #judge(): void {
    const { ms, workShare } = this.#load.take()
    if (ms >= vainMsMin && workShare < vainWorkShareMax) this.#restsUntilMs = this.#options.clock() + restFactor * ms
  }
}
