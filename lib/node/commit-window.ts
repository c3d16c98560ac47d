/**
 * How many bytes may be uncommitted, so that they are committed in time (decision 39). A write that its client has given up stays in
 * the log, and the next try gets in line behind it: once that line is longer than clients wait, everything is committed for nobody. Knows the
 * pace of commits; not what sets it, disks or links.
 */

/** Where each commit is slow, however small, a few transactions still share it. */
const bytesMin = 64 * 1024

export class CommitWindow {
  bytes: number
  readonly #bytesMax: number
  readonly #msMax: number

  constructor(limits: { readonly pipelineBytesMax: number; readonly pipelineMsMax: number }) {
    this.bytes = this.#bytesMax = limits.pipelineBytesMax
    this.#msMax = limits.pipelineMsMax
  }

  /** `bytes` are committed together. The last of them has taken so long, in a line of `backlogBytes`. */
  onCommitted(bytes: number, backlogBytes: number, tookMs: number): void {
    const possibleBytes = Math.max(bytesMin, (backlogBytes * this.#msMax) / tookMs)
    if (tookMs > this.#msMax) this.bytes = Math.min(this.bytes, possibleBytes)
    // At most twice as much for each round: what is throttled lets a little through at any pace.
    else if (possibleBytes > this.bytes) this.bytes = Math.min(possibleBytes, this.bytes + bytes, this.#bytesMax)
  }
}
