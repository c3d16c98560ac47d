/**
 * The writer's turn, kept free for a deferred transaction between its first read and its first write: whoever wrote meanwhile would
 * make it fail with 517 (decision 35). It is no lock. The program has asked for none, and may itself be waiting for a writer, or a
 * writer for it; so where nothing moves it lapses, and all go on as if there were no such thing. Knows for whom it is, who waits
 * for it, and since when. Does not know the order of writers (`Lane` does).
 */
import type { NodeLimits } from '../options.js'

export class Reservation<Reader> {
  /** Of standstill; then it lapses. */
  readonly patienceMs: number
  readonly #waitMsMax: number
  readonly #onLapse: (waiting: readonly Reader[]) => void
  #owner: Reader | undefined
  /** Since when. */
  readonly #waiting = new Map<Reader, number>()
  #timer: NodeJS.Timeout | undefined

  /** The time limits are parts of `busyTimeoutMs`, of which a writer behind all of them shall have some left. */
  constructor(
    { reservationMsMax, busyTimeoutMs }: Pick<NodeLimits, 'reservationMsMax' | 'busyTimeoutMs'>,
    onLapse: (waiting: readonly Reader[]) => void,
  ) {
    this.patienceMs = Math.min(reservationMsMax, Math.floor(busyTimeoutMs / 8))
    this.#waitMsMax = busyTimeoutMs / 2
    this.#onLapse = onLapse
  }

  get isTaken(): boolean {
    return this.#owner !== undefined
  }

  get waiting(): number {
    return this.#waiting.size
  }

  take(reader: Reader): void {
    this.#owner = reader
    this.#watch()
  }

  wait(reader: Reader): void {
    this.#waiting.set(reader, performance.now())
    this.#watch()
  }

  /** The line has moved. True: `next` is one that waited here. It is its own now, unless it has waited too long. */
  passTo(next: Reader): boolean {
    this.#timer?.refresh()
    const sinceMs = this.#waiting.get(next)
    if (sinceMs === undefined) return false
    if (performance.now() - sinceMs < this.#waitMsMax) this.#owner = next
    return this.stopWaiting(next)
  }

  /** False: it did not wait. */
  stopWaiting(reader: Reader): boolean {
    if (!this.#waiting.delete(reader)) return false
    this.#watch()
    return true
  }

  /** False: it is not its own. */
  end(reader: Reader): boolean {
    if (this.#owner !== reader) return false
    this.#owner = undefined
    this.#timer?.refresh()
    this.#watch()
    return true
  }

  #watch(): void {
    if (this.isTaken || this.#waiting.size > 0) this.#timer ??= setTimeout(this.#lapse, this.patienceMs).unref()
    else {
      clearTimeout(this.#timer)
      this.#timer = undefined
    }
  }

  readonly #lapse = (): void => {
    const waiting = [...this.#waiting.keys()]
    this.#waiting.clear()
    this.#owner = this.#timer = undefined
    this.#onLapse(waiting)
  }
}
