/**
 * The CRC-32 of much data, a part in each turn of the loop: 100 MB at once would hold it for 10 to 50 ms. Knows bytes and
 * turns; does not know what is summed, nor where the sum goes.
 */
import type { Crc32 } from './codec/bytes.js'

/** Summed in one turn, by each of those who sum: under a millisecond, also of memory that no cache has. */
export const turnBytesMax = 1024 * 1024

export class TurnwiseCrc {
  readonly #crc32: Crc32
  readonly #onNextTurn: (() => void) | undefined
  /** Of everything that was added. Set, it is that of what comes before the next. */
  value = 0
  #inThisTurn = 0

  constructor(crc32: Crc32, onNextTurn?: () => void) {
    this.#crc32 = crc32
    this.#onNextTurn = onNextTurn
  }

  /** The bytes must not change until it resolves. */
  async add(bytes: Uint8Array, start = 0, end = bytes.length): Promise<void> {
    for (let at = start; at < end;) {
      if (this.#inThisTurn === turnBytesMax) {
        await new Promise((resolve) => setImmediate(resolve))
        this.#inThisTurn = 0
        this.#onNextTurn?.()
      }
      const until = Math.min(at + turnBytesMax - this.#inThisTurn, end)
      this.value = this.#crc32(bytes, at, until, this.value)
      this.#inThisTurn += until - at
      at = until
    }
  }
}
