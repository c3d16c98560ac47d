/**
 * How many TLS handshakes each IP address has begun without one that was welcome, and in which order. Knows addresses and counts; does not
 * know what a handshake is, nor what follows from a count.
 */

/** Addresses of each kind; with one more the oldest is forgotten. Apart, so that strangers cannot push out those who were welcome. */
const addressesMax = 4096

/** An address is undefined where there is none, as with a Unix socket: nothing is counted then. */
export class Reputation {
  readonly #welcome = new Set<string>()
  readonly #tries = new Map<string, { readonly count: number; readonly last: number }>()
  #allTries = 0

  /** Anybody from there has been: behind a proxy all have one address. */
  isWelcome(from: string | undefined): boolean {
    return from !== undefined && this.#welcome.has(from)
  }

  /** 0 once it is welcome. */
  vainTriesOf(from: string | undefined): number {
    return from === undefined ? 0 : (this.#tries.get(from)?.count ?? 0)
  }

  /** The later its last vain one began, the higher. */
  lastTryOf(from: string | undefined): number {
    return from === undefined ? 0 : (this.#tries.get(from)?.last ?? 0)
  }

  onBegun(from: string | undefined): void {
    if (from === undefined || this.#welcome.has(from)) return
    trim(this.#tries.set(from, { count: this.vainTriesOf(from) + 1, last: ++this.#allTries }))
  }

  onWelcome(from: string | undefined): void {
    if (from === undefined) return
    this.#tries.delete(from)
    this.#welcome.delete(from) // to be the newest
    trim(this.#welcome.add(from))
  }
}

function trim(addresses: Set<string> | Map<string, unknown>): void {
  if (addresses.size > addressesMax) addresses.delete(addresses.keys().next().value!)
}
