/**
 * Answers that their clients have not taken, of all connections together. A connection holds one batch of rows, but a
 * row may be as large as SQLite allows, and so may the values of the query that waits to make the next one.
 * Knows sockets and bytes; does not know what was asked.
 */
import type { ServerWire } from '../network/dial.js'

/** So much of answers every connection may hold, whatever the others do. */
export const ordinaryBytesMax = 256 * 1024

export class UnsentAnswers {
  readonly #bytesMax: number
  /** Who has let one wait longest comes first. */
  readonly #bySocket = new Map<ServerWire, number>()
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /**
   * `socket` had no room for these, and its query keeps `valueBytes` until it has. Beyond the limit others are closed: this
   * client may be one that reads.
   */
  add(socket: ServerWire, messages: readonly Uint8Array[], valueBytes: number): void {
    const bytes = messages.reduce((sum, { length }) => sum + length, valueBytes)
    const own = (this.#bySocket.get(socket) ?? 0) + bytes
    this.#bytes += bytes
    this.#bySocket.set(socket, own)
    if (own <= ordinaryBytesMax) return
    for (const [other, theirs] of this.#bySocket) {
      if (this.#bytes <= this.#bytesMax) return
      if (other === socket || theirs <= ordinaryBytesMax) continue
      this.forget(other)
      other.destroy()
    }
  }

  /** It has drained, or is closed. */
  forget(socket: ServerWire): void {
    this.#bytes -= this.#bySocket.get(socket) ?? 0
    this.#bySocket.delete(socket)
  }
}
