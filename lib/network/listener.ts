/**
 * Where connections to a node arrive, on its listening socket or from whoever else listens for it: accepts, tells clients from peers by their first bytes (raft-wire §1.1,
 * client-protocol §1.2), hands them over. Does not know what either says afterwards.
 *
 *   accepted → TLS, if we have it → word (8 bytes, in time) → type of the first message → client
 *                                                                                     └→ CONNECT (whole, in time) → peer
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { stat, unlink } from 'node:fs/promises'
import net from 'node:net'
import type tls from 'node:tls'
import { ByteQueue, ByteReader, malformed } from '../codec/bytes.js'
import {
  connectBytesMax,
  connectCode,
  decodeRequest,
  encodeResponse,
  handshakeBytes,
  legacyProtocolVersion,
  protocolVersion,
} from '../codec/client-protocol.js'
import { MessageStream } from '../codec/message-stream.js'
import { DqliteError, errorKinds } from '../errors.js'
import type { ServerId } from '../raft/types.js'
import { Seldom } from '../seldom.js'
import type { Credentials } from './credentials.js'
import { parseAddress, type ParsedAddress } from './dial.js'
import { acceptNext, limitUnsentBytes } from './direct-socket.js'
import { nodeCrypto } from './openssl.js'
import { TlsAcceptor } from './tls-acceptor.js'
import { whyUnauthorized } from './tls.js'

/** A client after its protocol word. `rest` is what has been read behind it; the socket is not read until somebody does. */
export interface ClientConnection {
  readonly socket: net.Socket
  readonly protocol: bigint
  readonly rest: Uint8Array
}

/** A peer after its CONNECT: raft-wire messages follow, `rest` first. The socket is not read until somebody does. */
export interface PeerConnection {
  readonly id: ServerId
  readonly address: string
  readonly socket: net.Socket
  readonly rest: Uint8Array
}

export interface ListenerOptions {
  /** `host:port`, `[v6]:port`, `/path`, `@abstract`; port 0 and `@` alone let the system choose. False: no socket. */
  readonly bind: string | false
  /** Called with clients whose first message has begun. The socket is the callee's: errors, closing, everything. */
  readonly onClient: (client: ClientConnection) => void
  readonly onPeer: (peer: PeerConnection) => void
  /** The listening socket itself failed, e.g. out of file descriptors; it goes on. */
  readonly onError?: (error: Error) => void
  /** Everybody speaks TLS, with a certificate from our authorities. Without: nobody does. */
  readonly credentials?: Credentials
  /** Somebody was refused. At most once a minute: anybody can make us say it. */
  readonly onWarning?: (text: string) => void
  /** Clients at once, those that have sent nothing but their protocol word included; one more is closed at once. */
  readonly connectionsMax: number
  /** Those from one IP address. */
  readonly connectionsPerAddressMax?: number
  /** Peer streams at once; one more is closed at once. */
  readonly peersMax?: number
  /** Connections that have not sent their protocol word, or only a part of a CONNECT; one more, and the oldest of those who have most is closed. */
  readonly arrivalsMax?: number
  /** For the TLS handshake and the protocol word, and for the rest of a CONNECT that has begun. */
  readonly handshakeTimeoutMs?: number
  /** For the beginning of the first message, counted from the word. */
  readonly firstRequestTimeoutMs?: number
}

const peersMaxDefault = 1024
const arrivalsMaxDefault = 1024
const handshakeTimeoutMsDefault = 10_000
const firstRequestTimeoutMsDefault = 300_000
/**
 * The others wait for the next turn of the loop. libuv takes one since 1.45: where turns are 10 ms long, those who come to a new
 * leader together would wait for longer than they wait for an answer, and come again behind each other. Members too.
 * More would hold the loop: sixteen for 4 ms longer on a slow processor.
 */
const acceptsPerTurnMax = 4
/**
 * With TLS a crowd must wait with us, where the newest goes first. In the system's queue the oldest does: once that is longer than
 * clients wait, every handshake is for one who has given up, and has come again behind the others.
 */
const tlsAcceptsPerTurnMax = 32
/** Connections that the system keeps until they are accepted, if it allows as many. One more is unanswered, and tries after a second. */
const backlogConnectionsMax = 4096
/**
 * How long an address that somebody has is asked for again. One that was given up just now may still seem taken: a child
 * process that another thread is starting keeps copies of all descriptors until its own program runs.
 */
const bindPatienceMs = 500
const bindRetryMs = 10
/** Whoever is silent is asked by TCP whether it is still there; `vanishedMs` of a node is longer. */
const keepAliveDelayMs = 5_000
/**
 * In the system, for a client that does not read; then its socket is full. Linux would take up to 4 MiB for each, which no limit
 * of ours sees: a few hundred have all that the machine allows TCP, and the streams of members are throttled with theirs.
 */
const clientUnsentBytesMax = 256 * 1024
/** Who is refused after a longer handshake is not waited for: his certificates take up to thirty times their size, until he is gone. */
const lingeringBytesMax = 8 * 1024
/** Word, and the header of the first message up to its type. */
const typeOffset = handshakeBytes + 4
/** What every TLS connection begins with, and no dqlite one: a handshake record (RFC 8446 §5.1). */
const tlsHandshakeRecord = 0x16

/** Why a connection that begins so is refused, if it is what a proxy or its health check sends when it is set up wrongly. */
function mistakeIn(first: Uint8Array): string | undefined {
  const text = String.fromCharCode(...first.subarray(0, handshakeBytes))
  // Versions 1 and 2.
  if (text.startsWith('PROXY ') || text === '\r\n\r\n\0\r\nQ')
    return 'it begins with the PROXY protocol, which a member does not speak: turn that off in the proxy'
  if (/^(GET|HEAD|OPTIONS) /.test(text))
    return 'it is HTTP, which a member does not speak: check health by connecting and closing'
  return undefined
}

export class Listener {
  readonly #server: net.Server | undefined
  readonly #census: Census
  readonly #door: Door
  #address = ''
  #closing: Promise<void> | undefined

  private constructor(options: ListenerOptions) {
    this.#census = new Census(
      {
        stranger: options.arrivalsMax ?? arrivalsMaxDefault,
        client: options.connectionsMax,
        peer: options.peersMax ?? peersMaxDefault,
      },
      options.connectionsPerAddressMax ?? Infinity,
    )
    const { credentials } = options
    const warning = new Seldom()
    this.#door = {
      options,
      census: this.#census,
      acceptor: credentials === undefined ? undefined : new TlsAcceptor(credentials),
      refused: (from, why) => {
        if (!warning.isDue(performance.now())) return
        // One of a Unix socket has no address, nor one that was reset before it was accepted.
        options.onWarning?.(`a connection${from === undefined ? '' : ` from ${from}`} was refused: ${why}`)
      },
    }
    if (options.bind !== false) this.#server = net.createServer((socket) => this.#acceptWaiting(socket))
  }

  /** Rejects with ADDRESS_IN_USE or BAD_OPTION, both naming the address. */
  static async listen(options: ListenerOptions): Promise<Listener> {
    const listener = new Listener(options)
    const server = listener.#server
    if (options.bind === false || server === undefined) return listener
    const bind = options.bind
    const parsed = parseAddress(bind)
    const target = parsed.kind === 'unix' && parsed.path === '\0' ? { ...parsed, path: abstractName() } : parsed
    await listen(server, target).catch((cause: unknown) => {
      throw bindError(bind, cause)
    })
    server.on('error', (error) => options.onError?.(error))
    listener.#address = actualAddress(server.address())
    return listener
  }

  /** Where it listens, in the grammar that `dial` reads; empty: it has no socket of its own. */
  get address(): string {
    return this.#address
  }

  /**
   * Takes over a connection that somebody else accepted, e.g. for an HTTP upgrade (client-protocol §12.6): from its
   * protocol word on, of which `head` has been read already. From now on the socket is ours.
   */
  accept(socket: net.Socket, head: Uint8Array): void {
    // Its 'close' may be over, and with it our only way to hear of it.
    if (socket.destroyed) return
    socket.setTimeout(0)
    // HTTP servers let a connection live when the other end has said good-bye; a stream of ours is over then.
    socket.allowHalfOpen = false
    if (head.byteLength > 0) socket.unshift(head)
    this.#accept(socket)
  }

  /** Stops listening and closes what has not been handed over. Connections handed over belong to others. */
  close(): Promise<void> {
    return (this.#closing ??= this.#close())
  }

  async #close(): Promise<void> {
    // The server's own 'close' waits for connections that are not ours any more; its socket is closed at once.
    this.#server?.close()
    const arriving = [...this.#census.arriving]
    for (const arrival of arriving) arrival.destroy()
    await Promise.all(arriving.map((arrival) => arrival.gone))
  }

  #acceptWaiting(first: net.Socket): void {
    this.#accept(first)
    const countMax = this.#door.acceptor === undefined ? acceptsPerTurnMax : tlsAcceptsPerTurnMax
    for (let count = 1; count < countMax; count++) {
      const socket = acceptNext(this.#server!)
      if (socket === undefined) return
      this.#accept(socket)
    }
  }

  #accept(socket: net.Socket): void {
    socket.setNoDelay(true)
    socket.setKeepAlive(true, keepAliveDelayMs)
    // Stays with the socket: a reset between our hands and the next owner's must not end the process.
    socket.on('error', () => socket.destroy())
    if (this.#closing !== undefined) {
      socket.destroy()
      return
    }
    new Arrival(socket, this.#door)
  }
}

/** Of an arrival from an address that has shown a good certificate: many addresses that flood each keep fewer waiting than its pool. */
const poolWeight = 1 / 32
/** Of all places. More is a flood, too, as through a proxy. */
const poolShareMax = 1 / 4

type Stage = 'stranger' | 'client' | 'peer'

/** What all arrivals share. */
interface Door {
  readonly options: ListenerOptions
  readonly census: Census
  readonly acceptor: TlsAcceptor | undefined
  readonly refused: (from: string | undefined, why: string) => void
}

/** Counts connections by what they are and where they come from, and knows those that are still ours. */
class Census {
  /** Oldest first. */
  readonly arriving = new Set<Arrival>()
  readonly #counts: Record<Stage, number> = { stranger: 0, client: 0, peer: 0 }
  readonly #clientsFrom = new Map<string, number>()
  readonly #max: Readonly<Record<Stage, number>>
  readonly #clientsPerAddressMax: number

  constructor(max: Readonly<Record<Stage, number>>, clientsPerAddressMax: number) {
    this.#max = max
    this.#clientsPerAddressMax = clientsPerAddressMax
  }

  /** False: there is no room. */
  move(from: Stage | undefined, to: Stage, address: string | undefined): boolean {
    if (this.#counts[to] >= this.#max[to] && !(to === 'stranger' && this.#makeRoom())) return false
    if (to === 'client' && address !== undefined) {
      const count = this.#clientsFrom.get(address) ?? 0
      if (count >= this.#clientsPerAddressMax) return false
      this.#clientsFrom.set(address, count + 1)
    }
    this.#counts[to]++
    if (from !== undefined) this.leave(from, address)
    return true
  }

  /** After `move` has refused one. */
  get whyNoClient(): string {
    return this.#counts.client >= this.#max.client
      ? `${this.#counts.client} clients are connected; close some, or raise connectionsMax`
      : `it has ${this.#clientsPerAddressMax} already; close some, or raise connectionsPerAddressMax`
  }

  leave(stage: Stage, address: string | undefined): void {
    this.#counts[stage]--
    assert(this.#counts[stage] >= 0)
    if (stage !== 'client' || address === undefined) return
    const count = this.#clientsFrom.get(address)! - 1
    assert(count >= 0)
    if (count === 0) this.#clientsFrom.delete(address)
    else this.#clientsFrom.set(address, count)
  }

  /** Who keeps many connections waiting pays for it, not who comes next. */
  #makeRoom(): boolean {
    const strangers = this.arriving.values().filter(({ isStranger }) => isStranger)
    const byAddress = Map.groupBy(strangers, ({ from }) => from)
    let [most, oldest]: [number, Arrival | undefined] = [0, undefined]
    for (const those of byAddress.values()) {
      const isPool = those[0]!.isFromWelcomeAddress && those.length <= poolShareMax * this.#max.stranger
      const weight = those.length * (isPool ? poolWeight : 1)
      if (weight > most) [most, oldest] = [weight, those[0]]
    }
    oldest?.giveUpPlace()
    return oldest !== undefined
  }
}

/** A connection until it is known who it is. */
class Arrival {
  /** The IP address it comes from. */
  readonly from: string | undefined
  readonly gone: Promise<void>
  readonly #door: Door
  #socket: net.Socket
  readonly #bytes = new ByteQueue()
  #timer: NodeJS.Timeout | undefined
  readonly #onReadable = (): void => this.#read()
  readonly #onFirstByte = (): void => this.#readFirstByte()
  #stage: Stage | undefined
  #connect: MessageStream | undefined

  constructor(socket: net.Socket, door: Door) {
    this.#socket = socket
    this.#door = door
    this.from = socket.remoteAddress
    door.census.arriving.add(this)
    this.gone = new Promise((resolve) => {
      socket.once('close', () => {
        this.#release()
        this.#leave()
        resolve()
      })
    })
    // Reading by 'readable' leaves the socket as if nobody had read it, for whoever gets it next.
    socket.on('readable', door.acceptor === undefined ? this.#onReadable : this.#onFirstByte)
    this.#limitTime(door.options.handshakeTimeoutMs ?? handshakeTimeoutMsDefault)
    if (!this.#become('stranger')) this.destroy()
  }

  get isFromWelcomeAddress(): boolean {
    return this.#door.acceptor?.hasWelcomed(this.from) === true
  }

  get isStranger(): boolean {
    return this.#stage === 'stranger'
  }

  destroy(): void {
    this.#socket.destroy()
  }

  giveUpPlace(): void {
    this.#leave()
    this.destroy()
  }

  #leave(): void {
    if (this.#stage !== undefined) this.#door.census.leave(this.#stage, this.from)
    this.#stage = undefined
  }

  /** Whoever is behind the proxy only sees its connection closed: this is the one place where it can be read why. */
  #tellsOfMistake(first: Uint8Array): boolean {
    const why = mistakeIn(first)
    if (why !== undefined) this.#door.refused(this.from, why)
    return why !== undefined
  }

  #limitTime(timeoutMs: number): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => this.destroy(), timeoutMs)
  }

  // ------------------------------------------------------------------------------------------------------ TLS

  #readFirstByte(): void {
    const socket = this.#socket
    const acceptor = this.#door.acceptor!
    const chunk = socket.read() as Buffer | null
    if (chunk === null) return
    socket.off('readable', this.#onFirstByte)
    if (this.#tellsOfMistake(chunk)) return this.destroy()
    if (chunk[0] !== tlsHandshakeRecord) return this.#refuse('this node speaks TLS only')
    socket.unshift(chunk)
    acceptor.accept(socket, {
      from: this.from,
      onSecure: (secure) => this.#secured(secure),
      onFailed: (why) => this.#door.refused(this.from, `its TLS handshake failed: ${why}`),
    })
  }

  #secured(socket: tls.TLSSocket): void {
    const { bytesRead } = this.#socket
    // The end of one is the end of the other, and is counted at the first.
    this.#socket = socket
    socket.on('error', () => socket.destroy())
    // Who was authorized by one certificate must not go on with another.
    socket.disableRenegotiation()
    const why = whyUnauthorized(socket)
    if (why === undefined) {
      socket.on('readable', this.#onReadable)
      return this.#read()
    }
    this.#refuse(why)
    if (bytesRead > lingeringBytesMax) socket.destroySoon()
  }

  /** Says why in a way that every client understands, and hears no more of it. Its time is still limited. */
  #refuse(why: string): void {
    this.#door.refused(this.from, why)
    // Read on: bytes that nobody has read make the system throw away what we said.
    this.#socket.resume()
    this.#socket.end(encodeResponse.failure(errorKinds.NOT_AUTHORIZED.wire, why))
  }

  // ------------------------------------------------------------------------------------------------------ dqlite

  #become(stage: Stage): boolean {
    if (this.#stage === stage) return true
    if (!this.#door.census.move(this.#stage, stage, this.from)) return false
    this.#stage = stage
    return true
  }

  #read(): void {
    const chunk = this.#socket.read() as Buffer | null
    if (chunk === null) return
    if (this.#connect !== undefined) this.#connect.push(chunk)
    else this.#bytes.push(chunk)
    let handOver: (() => void) | undefined
    try {
      handOver = this.#identify()
    } catch (cause) {
      if (!(cause instanceof DqliteError)) throw cause
      // Nothing is answered to a broken handshake (client-protocol §1.5).
      this.#socket.destroy()
    }
    handOver?.()
  }

  /** Who it is, as what to do then; undefined while that is not known. */
  #identify(): (() => void) | undefined {
    if (this.#connect !== undefined) return this.#identifyPeer(this.#connect)
    if (this.#bytes.length < handshakeBytes) return undefined
    const head = this.#bytes.peek(Math.min(this.#bytes.length, typeOffset + 1))
    const protocol = new ByteReader(head).u64()
    if (protocol !== protocolVersion && protocol !== legacyProtocolVersion) {
      this.#tellsOfMistake(head)
      throw malformed('an unknown protocol word')
    }
    if (head.byteLength <= typeOffset) {
      // A silent client is legal. While there is no room for clients it may still turn out to be a peer.
      if (this.#stage === 'stranger' && this.#become('client'))
        this.#limitTime(this.#door.options.firstRequestTimeoutMs ?? firstRequestTimeoutMsDefault)
      return undefined
    }
    this.#bytes.take(handshakeBytes)
    const rest = this.#bytes.take(this.#bytes.length)
    if (head[typeOffset] !== connectCode) {
      if (!this.#become('client')) {
        // The client only sees its connection closed: this is the one place where it can be read why.
        this.#door.refused(this.from, this.#door.census.whyNoClient)
        throw new DqliteError('BUSY', 'no room for another client')
      }
      this.#release()
      limitUnsentBytes(this.#socket, clientUnsentBytesMax)
      return () => this.#door.options.onClient({ socket: this.#socket, protocol, rest })
    }
    // A stranger until its CONNECT is whole: nobody displaces a peer, so slow ones would keep members out.
    if (!this.#become('stranger')) throw new DqliteError('BUSY', 'no room for another stranger')
    this.#limitTime(this.#door.options.handshakeTimeoutMs ?? handshakeTimeoutMsDefault)
    this.#connect = new MessageStream({ bodyBytesMax: connectBytesMax })
    this.#connect.push(rest)
    return this.#identifyPeer(this.#connect)
  }

  #identifyPeer(stream: MessageStream): (() => void) | undefined {
    const message = stream.next()
    if (message === undefined) return undefined
    const request = decodeRequest(message)
    assert(request.type === 'connect')
    if (!this.#become('peer')) {
      this.#door.refused(this.from, 'it says that it is a member, and too many others do')
      throw new DqliteError('BUSY', 'no room for another peer')
    }
    this.#release()
    const { id, address } = request
    return () => this.#door.options.onPeer({ id, address, socket: this.#socket, rest: stream.takeRest() })
  }

  #release(): void {
    clearTimeout(this.#timer)
    this.#socket.off('readable', this.#onReadable)
    this.#door.census.arriving.delete(this)
  }
}

// -------------------------------------------------------------------------------------------------------- binding

/** Rejects when somebody else has had the address for `bindPatienceMs`. The kernel tells nobody when one is given up. */
async function listen(server: net.Server, target: ParsedAddress): Promise<void> {
  for (let waitedMs = 0; ; waitedMs += bindRetryMs) {
    try {
      // exclusive: in a cluster of processes every node still has its own socket.
      const where = target.kind === 'unix' ? { path: target.path } : target
      server.listen({ ...where, exclusive: true, backlog: backlogConnectionsMax })
      await once(server, 'listening')
      return
    } catch (cause) {
      if (!isAddressInUse(cause)) throw cause
      if (target.kind === 'unix' && (await removeStale(target.path))) continue
      if (waitedMs >= bindPatienceMs) throw cause
    }
    await new Promise((resolve) => setTimeout(resolve, bindRetryMs))
  }
}

const isAddressInUse = (cause: unknown): boolean => (cause as NodeJS.ErrnoException).code === 'EADDRINUSE'

function bindError(bind: string, cause: unknown): DqliteError {
  return isAddressInUse(cause)
    ? new DqliteError('ADDRESS_IN_USE', `cannot listen on ${bind}: the address is in use`, { cause })
    : new DqliteError('BAD_OPTION', `cannot listen on ${bind}: ${(cause as Error).message}`, { cause })
}

/** What a kernel does for C nodes that bind `@`: a name that nobody has. */
const abstractName = (): string => `\0dqlite-${nodeCrypto().randomBytes(8).toString('hex')}`

/** A Unix socket whose listener died stays in the file system. True if it was one and is gone. */
async function removeStale(path: string): Promise<boolean> {
  if (path.startsWith('\0')) return false
  const refused = await new Promise<boolean>((resolve) => {
    const probe = net.connect({ path })
    probe.once('connect', () => {
      probe.destroy()
      resolve(false)
    })
    probe.once('error', (error: NodeJS.ErrnoException) => resolve(error.code === 'ECONNREFUSED'))
  })
  // What is no socket refuses, too.
  if (!refused || !(await stat(path)).isSocket()) return false
  await unlink(path)
  return true
}

function actualAddress(address: net.AddressInfo | string | null): string {
  assert(address !== null)
  if (typeof address === 'string') return address.startsWith('\0') ? `@${address.slice(1)}` : address
  return address.family === 'IPv6' ? `[${address.address}]:${address.port}` : `${address.address}:${address.port}`
}
