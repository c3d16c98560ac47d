/**
 * All client connections of a node, those from its own process too. Knows the limits that they share, and looks for those
 * that have vanished or hold others up. Does not know what happens on one of them (gateway).
 */
import { Seldom } from '../seldom.js'
import { ClientLine } from './client-line.js'
import { Gateway, type AcceptedClient, type GatewaysOptions, type Incoming } from './gateway.js'
import { UnsentAnswers } from './unsent-answers.js'

/** Who has taken no rows for so long does not count as a reader at `incomingBytesMax`. */
const hoardingMsDefault = 1000

export class Gateways {
  readonly #options: GatewaysOptions
  readonly #gateways = new Set<Gateway>()
  readonly #incoming: Incoming = { bytes: 0, makeRoom: () => this.#makeRoom() }
  readonly #line: ClientLine
  readonly #unsent: UnsentAnswers
  readonly #timer: NodeJS.Timeout
  #isClosed = false
  readonly #limitWarning = new Seldom()
  readonly #roomWarning = new Seldom()

  constructor(options: GatewaysOptions) {
    this.#options = options
    // As much again for reading, decoding and answering as for the statements.
    this.#line = new ClientLine(2 * options.limits.statementBudgetMs)
    this.#unsent = new UnsentAnswers(options.limits.outgoingBytesMax)
    const look = (): void => {
      for (const gateway of this.#gateways) {
        gateway.endIfVanished()
        gateway.endIfIdleWriter()
      }
    }
    const { vanishedMs, idleTransactionMsMax } = options.limits
    this.#timer = setInterval(look, Math.min(vanishedMs, idleTransactionMsMax) / 2).unref()
  }

  get connections(): number {
    return this.#gateways.size
  }

  /** The listener has counted sockets only: with the connections of this process they may be too many all the same. */
  accept(client: AcceptedClient): void {
    if (this.#isClosed || this.#gateways.size >= this.#options.limits.connectionsMax) {
      client.socket.on('error', () => client.socket.destroy())
      client.socket.destroy()
      if (!this.#isClosed) this.#warnOfLimit()
      return
    }
    const gateway = new Gateway(client, this.#options, this.#incoming, this.#line, this.#unsent, () =>
      this.#gateways.delete(gateway),
    )
    this.#gateways.add(gateway)
    gateway.start(client.rest)
  }

  /** At the cost of those who keep a large request and do not take its rows, the longest first: that has no other end. */
  #makeRoom(): boolean {
    const { limits, hoardingMs = hoardingMsDefault } = this.#options
    const hasRoom = (): boolean => this.#incoming.bytes <= limits.incomingBytesMax
    const beforeMs = performance.now() - hoardingMs
    const hoarding = [...this.#gateways].filter(({ hoardsSinceMs = Infinity }) => hoardsSinceMs <= beforeMs)
    for (const gateway of hoarding.sort((a, b) => a.hoardsSinceMs! - b.hoardsSinceMs!)) if (!hasRoom()) gateway.drop()
    if (this.#roomWarning.isDue(performance.now()))
      this.#options.onWarning?.(
        `a client was disconnected: requests under way take more than ${limits.incomingBytesMax} bytes; send fewer or smaller ones, or raise incomingBytesMax`,
      )
    return hasRoom()
  }

  #warnOfLimit(): void {
    if (!this.#limitWarning.isDue(performance.now())) return
    this.#options.onWarning?.(
      `a client was refused: ${this.connections} are connected; close some, or raise connectionsMax`,
    )
  }

  /**
   * Ends every connection; resolves when what they had open is closed. Twice is fine. After the driver's stop, which answers the
   * writes that the addon has run by itself: no gateway knows of those.
   */
  async closeAll(): Promise<void> {
    this.#isClosed = true
    clearInterval(this.#timer)
    await Promise.all([...this.#gateways].map((gateway) => gateway.close()))
  }
}
