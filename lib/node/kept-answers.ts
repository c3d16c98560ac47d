/**
 * How much the batches of all databases keep of answers until their commits. Knows bytes; does not know what becomes of a batch that
 * has too many.
 */
import { ordinaryBytesMax } from './unsent-answers.js'

/** Of one batch. */
const ownBytesMax = 64 * 1024 * 1024

export class KeptAnswers {
  readonly #bytesMax: number
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** A batch keeps `more`, and `own` with those. Says why it may not. Only the others count: alone it has its own limit. */
  add(more: number, own: number): string | undefined {
    this.#bytes += more
    if (own > ownBytesMax) return `the answers of the batch take more than ${ownBytesMax} bytes`
    if (own <= ordinaryBytesMax || this.#bytes - own <= this.#bytesMax) return undefined
    return `too big for now: the answers of other batches take more than ${this.#bytesMax} bytes (outgoingBytesMax); run it again when the others have ended`
  }

  release(bytes: number): void {
    this.#bytes -= bytes
  }
}
