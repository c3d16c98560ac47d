/**
 * The answers of one client on their way to its socket: gathered, written together, and counted until they are taken.
 * Knows when that socket is full. Does not know what was asked, nor whose turn it is.
 */
import { Socket } from 'node:net'
import type { ServerWire } from '../network/dial.js'
import type { UnsentAnswers } from './unsent-answers.js'

/** Answers to requests that came together share a write. At so many bytes they leave: only then it shows whether they are taken. */
const gatheredBytesMax = 64 * 1024
/** Or at so many: a small one takes far more memory than it has bytes. */
const gatheredAnswersMax = 256

export interface OutboxOptions {
  readonly socket: ServerWire
  readonly unsent: UnsentAnswers
  /** What the client's query keeps while it waits to make its next rows. */
  readonly valueBytes: () => number
  /** It was full of small answers, of whose leaving no 'drain' tells. */
  readonly onRoom: () => void
}

export class Outbox {
  readonly #options: OutboxOptions
  #gathered: Uint8Array[] = []
  #gatheredBytes = 0
  /** Written to a socket of Node's since it was last seen empty: that counts only their bytes. */
  #keptAnswers = 0

  constructor(options: OutboxOptions) {
    this.#options = options
  }

  get isEmpty(): boolean {
    return this.#gathered.length === 0
  }

  /** No more are to be gathered before a flush. */
  get isDue(): boolean {
    return this.#gatheredBytes >= gatheredBytesMax || this.#gathered.length >= gatheredAnswersMax
  }

  /** No request starts until the socket's 'drain', or `onRoom`. */
  get isFull(): boolean {
    return this.#options.socket.writableNeedDrain || this.#keptAnswers >= gatheredAnswersMax
  }

  add(message: Uint8Array): void {
    this.#gathered.push(message)
    this.#gatheredBytes += message.byteLength
  }

  /** All that was gathered leaves in one write. */
  flush(): void {
    const { socket, unsent, valueBytes } = this.#options
    const out = this.#gathered
    this.clear()
    if (socket instanceof Socket) this.#keptAnswers = out.length + (socket.writableLength > 0 ? this.#keptAnswers : 0)
    const onTaken = this.#keptAnswers >= gatheredAnswersMax ? this.#onTaken : undefined
    if (out.length === 1) socket.write(out[0]!, onTaken)
    else {
      socket.cork()
      out.forEach((message, i) => socket.write(message, i === out.length - 1 ? onTaken : undefined))
      socket.uncork()
    }
    if (socket.writableNeedDrain) unsent.add(socket, out, valueBytes())
  }

  clear(): void {
    this.#gathered = []
    this.#gatheredBytes = 0
  }

  readonly #onTaken = (error?: Error | null): void => {
    if (error) return // the connection ends
    this.#keptAnswers = 0
    this.#options.onRoom()
  }
}
