/**
 * Shows a request to the addon before JavaScript serves it, as a plain socket does by itself (decision 46): for connections with TLS,
 * and those within the process. Does not know what a request means, which ones the addon answers, or where an answer goes.
 */
import { engineAddon, type NativeAsker } from './addon-engine.js'

interface Recipient {
  answer(message: Uint8Array): void
  /** There is no memory for the answer, though the request has been served. */
  abort(error: unknown): void
}

export class Asker {
  /** For the commit of a write. */
  isWaiting = false
  readonly #recipient: Recipient
  readonly #native: NativeAsker
  #answerer: object | undefined

  constructor(recipient: Recipient) {
    this.#recipient = recipient
    this.#native = new engineAddon.Asker(this.#deliver)
  }

  /** Requests are shown to `answerer`, an object of the addon's, until one comes that it does not answer. */
  offer(answerer: object): void {
    this.#answerer = answerer
  }

  /** True: the recipient gets its answer, within the call or later, and asks nothing until then. False: nothing has happened. */
  ask({ type, schema, body }: { readonly type: number; readonly schema: number; readonly body: Uint8Array }): boolean {
    if (this.#answerer === undefined) return false
    const bytes = this.#native.ask(this.#answerer, type, schema, body)
    if (bytes === 0) this.#answerer = undefined
    else if (bytes > 0) this.#deliver(bytes)
    else this.isWaiting = true
    return bytes !== 0
  }

  readonly #deliver = (bytes: number): void => {
    this.isWaiting = false
    let message: Buffer
    try {
      message = Buffer.allocUnsafe(bytes)
    } catch (error) {
      return this.#recipient.abort(error)
    }
    this.#native.take(message)
    this.#recipient.answer(message)
  }
}
