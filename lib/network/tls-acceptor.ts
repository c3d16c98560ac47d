/**
 * The server's end of TLS handshakes. Knows how many run at once, and whose turn it is. Does not know what becomes of
 * one who is not welcome (`whyUnauthorized`), nor what is said inside.
 */
import assert from 'node:assert/strict'
import type net from 'node:net'
import type tls from 'node:tls'
import { minimumVersion, type Credentials, type Shown } from './credentials.js'
import { nodeCrypto, nodeTls } from './openssl.js'
import { Reputation } from './reputation.js'
import { limitHandshakes, shownBytesMax } from './tls-limits.js'
import { explain, passOnClose } from './tls.js'

/** Handshakes at once, each milliseconds of the loop; more wait. */
const lanesMax = 64
/** Each begins with a signature; more wait for the next turn of the loop. */
const beginsPerTurnMax = 4
/** While others wait, a handshake that has not come to an end by then gives way. */
const patienceMs = 1000
/** An address that has begun so many, of which none was welcome, is suspect. No fewer than may run at once: a crowd may come from one. */
const vainTriesMax = lanesMax
/** All suspects pause for about five times what each one's handshake costs the loop: a signature, and to read what it shows. */
const suspectsPauseMs = { perHandshake: 5, perKiB: 1.5 }
/** A suspect whose certificate has been mended waits, too. Long enough for all lanes that end at once. */
const suspectsPauseMsMax = 2000
/** Addresses that have been welcome come before all others until together they have so many lanes: they may be proxies. */
const welcomeLanesMax = lanesMax / 2

export interface Accepting {
  /** The IP address it comes from. */
  readonly from: string | undefined
  /** Shows a certificate or none, from our authorities or not: `whyUnauthorized` says. */
  readonly onSecure: (socket: tls.TLSSocket) => void
  /** The connection has been closed. Not called for who soon hangs up himself, as a client does that has found the leader elsewhere. */
  readonly onFailed: (why: string) => void
}

interface Waiting extends Accepting {
  readonly raw: net.Socket
}

/** How many may wait, and for how long in all, is the caller's to limit. */
export class TlsAcceptor {
  readonly #credentials: Shown
  readonly #idle: Lane[] = []
  readonly #busy = new Map<Lane, Accepting['from']>()
  readonly #waiting = new Set<Waiting>()
  readonly #reputation = new Reputation()
  #begunInTurn = 0
  #suspectsPause: NodeJS.Timeout | undefined
  /** Follows that one. */
  #nextPauseMs = 0

  constructor(credentials: Shown) {
    this.#credentials = credentials
  }

  accept(raw: net.Socket, accepting: Accepting): void {
    const waiting: Waiting = { raw, ...accepting }
    this.#waiting.add(waiting)
    raw.once('close', () => this.#waiting.delete(waiting))
    if (this.#lacksLanes()) for (const lane of this.#busy.keys()) if (lane.giveWay()) break
    this.#next()
  }

  /** Somebody from there has shown a good certificate. */
  hasWelcomed(from: Accepting['from']): boolean {
    return this.#reputation.isWelcome(from)
  }

  readonly #isSuspect = ({ from }: Pick<Accepting, 'from'>): boolean =>
    this.#reputation.vainTriesOf(from) >= vainTriesMax

  /** Those that are free now may be taken by who waits for the next turn. Suspects take one at a time. */
  #lacksLanes(): boolean {
    const suspects = [...this.#waiting].filter(this.#isSuspect).length
    return this.#busy.size + this.#waiting.size - Math.max(0, suspects - 1) > lanesMax
  }

  #next(): void {
    while (this.#waiting.size > 0 && this.#busy.size < lanesMax && this.#begunInTurn < beginsPerTurnMax) {
      const waiting = this.#firstInLine()
      const isSuspect = this.#isSuspect(waiting)
      if (isSuspect && this.#suspectsPause !== undefined) return
      this.#waiting.delete(waiting)
      if (waiting.raw.destroyed) continue
      if (this.#begunInTurn++ === 0) setImmediate(this.#onTurn)
      if (isSuspect) this.#pauseSuspects(suspectsPauseMs.perHandshake)
      this.#begin(waiting)
    }
  }

  readonly #onTurn = (): void => {
    this.#begunInTurn = 0
    this.#next()
  }

  #pauseSuspects(ms: number): void {
    if (this.#suspectsPause !== undefined) this.#nextPauseMs = Math.min(suspectsPauseMsMax, this.#nextPauseMs + ms)
    else if (ms >= 1) this.#suspectsPause = setTimeout(this.#onPauseOver, ms).unref()
  }

  readonly #onPauseOver = (): void => {
    const ms = this.#nextPauseMs
    this.#suspectsPause = undefined
    this.#nextPauseMs = 0
    this.#pauseSuspects(ms)
    this.#next()
  }

  /**
   * The newest from a welcome address with the fewest lanes, or from another with the fewest vain tries: in mere order, each 64 that
   * stall would cost all behind them a second.
   * Suspects last; their addresses take turns, for one may have had its certificate mended.
   */
  #firstInLine(): Waiting {
    const lanes = new Map<Accepting['from'], number>()
    let welcomeLanes = 0
    for (const from of this.#busy.values()) {
      lanes.set(from, (lanes.get(from) ?? 0) + 1)
      if (this.hasWelcomed(from)) welcomeLanes++
    }
    const headStart = welcomeLanes < welcomeLanesMax ? lanesMax : 1
    const rankOf = ({ from }: Waiting): number => {
      if (this.hasWelcomed(from)) return (lanes.get(from) ?? 0) - headStart
      if (this.#isSuspect({ from })) return vainTriesMax + this.#reputation.lastTryOf(from)
      return this.#reputation.vainTriesOf(from)
    }
    return [...this.#waiting].reduce((first, other) => (rankOf(other) <= rankOf(first) ? other : first))
  }

  #begin({ raw, from, onSecure, onFailed }: Waiting): void {
    const { pem } = this.#credentials.current
    let lane = this.#idle.pop()
    // New certificates are for new connections.
    if (lane?.pem !== pem) {
      this.#idle.length = 0
      lane = new Lane(pem)
    }
    this.#busy.set(lane, from)
    this.#reputation.onBegun(from)
    const done = lane
    lane.begin(
      raw,
      () => this.#lacksLanes(),
      (socket, why) => {
        this.#busy.delete(done)
        this.#idle.push(done)
        if (socket?.authorized === true) this.#reputation.onWelcome(from)
        else if (this.#isSuspect({ from }))
          this.#pauseSuspects((suspectsPauseMs.perKiB * Math.min(raw.bytesRead, shownBytesMax)) / 1024)
        if (socket !== undefined) onSecure(socket)
        else if (why !== undefined) onFailed(why)
        this.#next()
      },
    )
  }
}

type Done = (socket: tls.TLSSocket | undefined, why?: string) => void

/**
 * One handshake at a time. A `tls.Server` does not say which connection has become which TLS connection; with one at a
 * time there is no question.
 */
class Lane {
  readonly pem: Credentials['current']['pem']
  readonly #server: tls.Server
  #raw: net.Socket | undefined
  #timer: NodeJS.Timeout | undefined
  #pace: 'quick' | 'slow' | 'given way' = 'quick'
  #done: Done = () => undefined

  constructor(pem: Credentials['current']['pem']) {
    this.pem = pem
    this.#server = nodeTls().createServer({
      ...pem,
      minVersion: minimumVersion,
      requestCert: true,
      // Whoever is not welcome is told why, and nothing else: `whyUnauthorized`.
      rejectUnauthorized: false,
      // Every connection shows its certificate: a ticket of an earlier one would not.
      secureOptions: nodeCrypto().constants.SSL_OP_NO_TICKET,
    })
    // Nobody promises that name.
    const { _sharedCreds: context } = this.#server as { readonly _sharedCreds?: tls.SecureContext }
    limitHandshakes(context, 'accepting')
    this.#server.on('secureConnection', (socket) => this.#end(socket))
    this.#server.on('tlsClientError', (error: NodeJS.ErrnoException) => {
      if (error.code !== 'ECONNRESET') this.#end(undefined, explain(error))
      else this.#end(undefined, this.#pace === 'quick' ? undefined : 'it took too long')
    })
  }

  begin(raw: net.Socket, isAwaited: () => boolean, done: Done): void {
    assert(this.#raw === undefined)
    this.#raw = raw
    this.#done = done
    this.#pace = 'quick'
    this.#timer = setTimeout(() => {
      this.#pace = 'slow'
      if (isAwaited()) this.giveWay()
    }, patienceMs)
    passOnClose(raw)
    // Exactly one of the server's two events follows, also when `raw` is destroyed.
    this.#server.emit('connection', raw)
  }

  /** True: its handshake took too long, and is over. Once: the lane is free only later in the turn, and for one. */
  giveWay(): boolean {
    if (this.#pace !== 'slow') return false
    this.#pace = 'given way'
    this.#raw?.destroy()
    return true
  }

  #end(socket: tls.TLSSocket | undefined, why?: string): void {
    clearTimeout(this.#timer)
    assert(this.#raw !== undefined)
    if (socket === undefined) this.#raw.destroy()
    this.#raw = undefined
    this.#done(socket, why)
  }
}
