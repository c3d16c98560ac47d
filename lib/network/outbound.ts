/**
 * The stream on which we speak to one member (raft-wire §1.2): what waits for it, the connection and its time limits, and a
 * snapshot's turn on it. Does not know who else there is, nor what is said in return: that comes on another stream.
 */
import assert from 'node:assert/strict'
import type net from 'node:net'
import type { Crc32 } from '../codec/bytes.js'
import { encodeChecksumOf, encodeConnect } from '../codec/peer-protocol.js'
import { DqliteError, messageOf } from '../errors.js'
import type { ClusterId, ServerId } from '../raft/types.js'
import { Breaks } from './breaks.js'
import { type Dial, dial, type ServerWire, unsentBelowTls, whenClosed } from './dial.js'
import { DirectSocket } from './direct-socket.js'
import { alertOf } from './tls.js'

const silenceTimeoutMsDefault = 10_000
/** TCP may hold an acknowledgement back for 40 ms, and the system counts the time since the last one in ticks of up to 10 ms. */
const acknowledgementDelayMs = 60
/** Nothing is sent to a member that was removed: only TCP's own questions notice that its machine is gone. */
const keepAliveDelayMs = 60_000
const backoffStartMs = 50
/** While there is no connection only the newest messages wait: older ones are stale when it comes (C keeps 3). */
const messagesWithoutConnectionMax = 8
/** For each of hundreds who are no members. They get only short answers, which take several times their bytes. */
const strangerQueueBytesMax = 64 * 1024
/** A member that stops or starts makes one or two attempts fail in other ways than by a refusal. */
const failuresBeforeWarning = 3

/** What a stream between members needs of a connection. */
interface PeerWire extends ServerWire {
  /** Bytes that the system has not taken yet. */
  readonly writableLength: number
}

/** The system's word that nobody listens there; a `dial` of the application may bring it as a cause, too. */
function isRefusal(error: unknown): boolean {
  for (let cause = error; Error.isError(cause); cause = cause.cause) {
    const { code } = cause as NodeJS.ErrnoException
    if (code === 'ECONNREFUSED' || code === 'ENOENT') return true
  }
  return false
}

export interface SendingOptions {
  readonly id: ServerId
  /** What our CONNECT announces: where replies to us go. */
  readonly address: string
  /** Of what we send to members of ours, and what they send to us. */
  readonly crc32: Crc32
  /** Ours, as each new connection announces it. */
  readonly cluster?: { readonly id: ClusterId | undefined }
  readonly dial?: Dial
  /** Bytes waiting for one peer, besides the largest message since none waited; a message above it is dropped, and as a rule takes them along. */
  readonly sendQueueBytesMax: number
  readonly connectTimeoutMs: number
  /** Upper bound of the pause between attempts. */
  readonly reconnectMs: number
  /** Without a byte moving for this long, a snapshot or a blocked stream is given up. */
  readonly progressTimeoutMs: number
  /** A peer to which we send, and which says nothing for this long, gets a new connection. */
  readonly silenceTimeoutMs?: number
  /**
   * A peer whose machine has not acknowledged what we sent for this long, or up to twice as long, gets one sooner. Default:
   * it does not.
   */
  readonly stallTimeoutMs?: number
}

export interface OutboundOptions extends SendingOptions {
  /** Who is meant: whoever else has got the address refuses the stream. */
  readonly to: ServerId
  /** Default: it is a member. */
  readonly isStranger?: () => boolean
  /** A message was lost. May be called from within `queue` and `flush`. */
  readonly onLost: () => void
  /** Nobody listens at the peer's address any more. */
  readonly onRefused: () => void
  /** Attempts to connect keep failing, and not because nobody listens. Once until there has been a connection. */
  readonly onFailing?: (why: string) => void
  /** What must have settled before all is closed. */
  readonly track: (promise: Promise<unknown>) => void
}

/**
 *            send                connected
 *   idle ──────────→ connecting ───────────→ connected
 *    ↑                   │ failed                │ lost
 *    │    time is up,    ↓                       │
 *    └──────────────── pausing ←─────────────────┘      any → closed
 *      (at once connecting again if something waits)
 */
type OutboundState =
  | { readonly name: 'idle' }
  /** `before`: a connection that may still work. It rests until the new one is there, and goes on if there is none. */
  | { readonly name: 'connecting'; readonly abort: AbortController; readonly before: Connected | undefined }
  | Connected
  | { readonly name: 'pausing'; readonly timer: NodeJS.Timeout }
  | { readonly name: 'closed' }

interface Connected {
  readonly name: 'connected'
  readonly socket: PeerWire
  readonly since: number
  /** What it has announced. */
  readonly cluster: ClusterId | undefined
}

/** A snapshot that waits for a connection. Once it is on one, the connection's end is its end too. */
interface SnapshotTurn {
  readonly start: (socket: PeerWire) => void
  readonly fail: (error: DqliteError) => void
}

export class Outbound {
  readonly address: string
  /** The last attempt to connect. */
  hasFailed = false
  /** Only while the peer is there. */
  readonly breaks = new Breaks()
  readonly #options: OutboundOptions
  #state: OutboundState = { name: 'idle' }
  #backoffMs = backoffStartMs
  /** Since the last connection; refusals do not count. */
  #failures = 0
  /** When a lost connection was last made again without a pause. */
  #triedAtOnceSince = -Infinity
  /** A process that is killed may lose its connections before its listener: unless that attempt is refused, one more follows a pause. */
  #triesOnceMore = false
  /** Messages in pieces, waiting for a connection, the end of a snapshot, or the end of the caller's turn. */
  #waiting: Uint8Array[][] = []
  #waitingBytes = 0
  #largestBytes = 0
  #snapshot: SnapshotTurn | undefined
  /** When we first sent something after the peer was last heard. */
  #unansweredSince: number | undefined
  /** When we sent something that TCP may not have brought there. */
  #unacknowledgedSince: number | undefined
  /** When the peer last made a connection to us. */
  #peerCameAtMs = -Infinity
  /** Since the last break: a proxy takes connections, and ends them, also for a member that is down. */
  #isHeard = false

  constructor(address: string, options: OutboundOptions) {
    this.address = address
    this.#options = options
  }

  // ------------------------------------------------------------------------------------------------- messages

  queue(pieces: Uint8Array[]): void {
    this.#noticeEnd()
    const bytes = byteLength(pieces)
    const queued = this.queuedBytes
    // One entry may be larger than the queue, and has heartbeats before and behind it.
    const largest = queued === 0 ? bytes : Math.max(bytes, this.#largestBytes)
    if (this.#isTooMuch(queued + bytes - largest)) return this.#overflow()
    this.#largestBytes = largest
    this.#waiting.push(pieces)
    this.#waitingBytes += bytes
  }

  #isTooMuch(bytes: number): boolean {
    const { sendQueueBytesMax, isStranger } = this.#options
    return bytes > sendQueueBytesMax || (bytes > strangerQueueBytesMax && isStranger?.() === true)
  }

  /**
   * A leader that hears of a loss sends all again that is not acknowledged. Behind what is still queued that would overflow the queue
   * once more, and so on: the link would carry everything twice for good. So that is given up, too. Not a large message, which
   * the small ones behind it could cut off each time.
   */
  #overflow(): void {
    const { onLost, sendQueueBytesMax, isStranger } = this.#options
    onLost()
    const isLarge = this.#snapshot !== undefined || this.#largestBytes > sendQueueBytesMax / 2
    if (!isLarge && isStranger?.() !== true) this.dropBacklog()
  }

  /** Lets out what waits, as far as it may leave. */
  flush(): void {
    switch (this.#state.name) {
      case 'idle':
        this.#trim()
        this.#connect()
        return
      case 'connecting':
      case 'pausing':
        this.#trim()
        return
      case 'connected':
        if (this.#isOutdated(this.#state) || this.#isSilent(this.#state.socket) || this.#isStalled(this.#state.socket))
          return this.#replaceConnection(this.#state.socket)
        if (this.#snapshot === undefined) this.#write(this.#state.socket)
        return
      case 'closed':
        this.#drop()
    }
  }

  /** The peer said something, so our connection to it is worth keeping. */
  heard(): void {
    this.#unansweredSince = undefined
    this.#isHeard = true
  }

  /**
   * The peer has made a new connection, as it does when we seem silent. That we hear it does not show that it hears us, and a proxy
   * acknowledges also what it passes on to nobody. So ours is made anew, too, unless one of the two was young: or each new
   * connection would cause the next.
   */
  onPeerConnected(): void {
    const state = this.#state
    const nowMs = performance.now()
    const cameBeforeMs = this.#peerCameAtMs
    this.#peerCameAtMs = nowMs
    if (state.name !== 'connected' || this.#snapshot !== undefined || state.socket.writableNeedDrain) return
    const youngMs = (this.#options.silenceTimeoutMs ?? silenceTimeoutMsDefault) / 2
    if (nowMs - Math.max(state.since, cameBeforeMs) <= youngMs) return
    this.#options.onLost()
    this.#connect(state)
  }

  /** What waits here is given up; a message that has begun to leave takes its connection with it. */
  dropBacklog(): void {
    this.#drop()
    if (this.#snapshot !== undefined) this.endSnapshot()
    else if (this.#state.name === 'connected' && this.#state.socket.writableNeedDrain)
      this.#replaceConnection(this.#state.socket)
  }

  get queuedBytes(): number {
    return this.#waitingBytes + (this.#state.name === 'connected' ? this.#state.socket.writableLength : 0)
  }

  #trim(): void {
    let dropped = false
    while (this.#waiting.length > messagesWithoutConnectionMax) {
      this.#waitingBytes -= byteLength(this.#waiting.shift()!)
      dropped = true
    }
    if (dropped) this.#options.onLost()
  }

  #drop(): void {
    if (this.#waiting.length > 0) this.#options.onLost()
    this.#waiting = []
    this.#waitingBytes = 0
  }

  #write(socket: PeerWire): void {
    if (this.#waiting.length === 0) return
    const waiting = this.#waiting
    this.#waiting = []
    this.#waitingBytes = 0
    // Corked: the system gets one list of pieces, whatever the number of messages.
    socket.cork()
    for (const pieces of waiting) for (const piece of pieces) socket.write(piece)
    socket.uncork()
    this.#unansweredSince ??= performance.now()
    this.#unacknowledgedSince ??= performance.now()
  }

  /**
   * After a partition TCP repeats lost segments in growing intervals, minutes in the end; a new connection is there
   * at once. Peers answer everything we send, so silence says that nothing arrives (or that they are stopped).
   */
  #isSilent(socket: PeerWire): boolean {
    // A member of C says nothing before a message is whole. Bytes that do not move have `progressTimeoutMs`.
    // A few say nothing: with TLS every write counts as waiting until the end of the turn.
    if (socket.writableNeedDrain) this.#unansweredSince = undefined
    const since = this.#unansweredSince
    const timeoutMs = this.#options.silenceTimeoutMs ?? silenceTimeoutMsDefault
    return this.#snapshot === undefined && since !== undefined && performance.now() - since > timeoutMs
  }

  /**
   * The same, but known from TCP: somebody who is only slow acknowledges. A partition of some seconds is otherwise followed by
   * as many of waiting, and by more if we hear the peer, whose own connection has recovered.
   */
  #isStalled(socket: PeerWire): boolean {
    const { stallTimeoutMs = Infinity } = this.#options
    if (this.#snapshot !== undefined || this.#unacknowledgedSince === undefined) return false
    const sinceMs = performance.now() - this.#unacknowledgedSince
    if (sinceMs < stallTimeoutMs) return false
    if ((DirectSocket.silenceMs(socket) ?? 0) > sinceMs + acknowledgementDelayMs) return true
    // Something came after we had sent that, or just before: the next message will tell.
    this.#unacknowledgedSince = undefined
    return false
  }

  /** We have learned our cluster since: a member of another one would go on listening. No snapshot is sent before a message. */
  #isOutdated({ cluster }: Connected): boolean {
    return cluster !== this.#options.cluster?.id
  }

  #replaceConnection(socket: PeerWire): void {
    this.#unansweredSince = undefined
    this.#options.onLost()
    this.#state = { name: 'idle' }
    socket.destroy()
    this.flush()
  }

  // ----------------------------------------------------------------------------------------------- connection

  #connect(before?: Connected): void {
    const abort = new AbortController()
    const state: OutboundState = { name: 'connecting', abort, before }
    this.#state = state
    const connect = this.#options.dial ?? dial
    const attempt = connect(this.address, { timeoutMs: this.#options.connectTimeoutMs, signal: abort.signal }).then(
      (socket) => {
        before?.socket.destroy()
        if (this.#state !== state) socket.destroy()
        else this.#connected(socket)
      },
      (cause: unknown) => {
        if (this.#state !== state) return
        if (before !== undefined && this.#isOutdated(before)) before.socket.destroy()
        if (before?.socket.destroyed === false) return this.#goOn(before)
        this.hasFailed = true
        const why = messageOf(cause)
        if (isRefusal(cause)) {
          this.#triesOnceMore = false
          this.#options.onRefused()
        } else this.#countFailure(why)
        this.#lost(new DqliteError('NO_CONNECTION', `no connection to ${this.address}: ${why}`, { cause }))
      },
    )
    this.#options.track(attempt)
  }

  #countFailure(why: string): void {
    if (++this.#failures === failuresBeforeWarning) this.#options.onFailing?.(why)
  }

  #goOn(state: Connected): void {
    this.#state = state
    this.#write(state.socket)
    this.#snapshot?.start(state.socket)
  }

  #connected(connection: net.Socket): void {
    connection.setKeepAlive?.(true, keepAliveDelayMs) // a dial may give any stream
    const socket: PeerWire = DirectSocket.over(connection)
    const state: OutboundState = {
      name: 'connected',
      socket,
      since: performance.now(),
      cluster: this.#options.cluster?.id,
    }
    this.#state = state
    this.hasFailed = false
    const failuresBefore = this.#failures
    this.#failures = 0
    this.#unansweredSince = undefined
    this.#unacknowledgedSince = undefined
    this.#options.track(whenClosed(connection))
    // What goes wrong with the socket ends in 'close'; dial's own listener keeps its errors from being unhandled.
    socket.on('error', (cause: Error) => {
      // With TLS 1.3 our handshake is over before the other end has looked at our certificate.
      const refusal = this.#state === state ? alertOf(cause) : undefined
      if (refusal !== undefined) {
        this.hasFailed = true
        this.#failures = failuresBefore
        this.#countFailure(refusal)
      }
      socket.destroy()
    })
    socket.on('close', () => {
      if (this.#state !== state) return
      this.#lost(this.#connectionLost())
      // Has the process ended, or only the connection? Trying at once tells; Raft wants to know (`onGone`).
      if (performance.now() - this.#triedAtOnceSince > this.#options.reconnectMs)
        this.#connectNow({ andOnceMore: true })
    })
    // A write counts as activity while the system takes bytes of it: this fires when a peer has stopped reading.
    // Not as the callback of setTimeout, which is called once: between followers a stream is idle for long.
    connection.setTimeout(this.#options.progressTimeoutMs)
    let unsentBytes: number | undefined
    connection.on('timeout', () => {
      const before = unsentBytes
      unsentBytes = unsentBelowTls(connection)
      if (socket.writableLength === 0) return
      if (unsentBytes === before) socket.destroy()
      else connection.setTimeout(this.#options.progressTimeoutMs)
    })
    // Nothing comes on this stream (raft-wire §1.2), but its end must be noticed.
    socket.resume()
    if (socket.destroyed) return
    const { id, address, crc32, to } = this.#options
    socket.cork()
    socket.write(encodeConnect(id, address, crc32, to, state.cluster))
    this.#write(socket)
    socket.uncork()
    this.#snapshot?.start(socket)
  }

  readonly #connectionLost = (): DqliteError =>
    new DqliteError('NO_CONNECTION', `the connection to ${this.address} was lost`)

  /** A destroyed socket says 'close' only later; what is sent until then must not go there. */
  #noticeEnd(): void {
    if (this.#state.name === 'connected' && this.#state.socket.destroyed) this.#lost(this.#connectionLost())
  }

  #lost(error: DqliteError): void {
    const state = this.#state
    if (state.name === 'connected' && this.#isHeard) {
      this.breaks.count()
      this.#isHeard = false
    }
    // A connection that lasted was a good one; one that ends at once is not made again at once.
    if (state.name === 'connected' && performance.now() - state.since > this.#options.reconnectMs)
      this.#backoffMs = backoffStartMs
    this.#options.onLost()
    this.#waiting = []
    this.#waitingBytes = 0
    const pauseMs = this.#backoffMs
    this.#backoffMs = Math.min(pauseMs * 2, Math.max(this.#options.reconnectMs, backoffStartMs))
    const timer = setTimeout(() => {
      if (this.#triesOnceMore) return this.#connectNow({ andOnceMore: false })
      this.#state = { name: 'idle' }
      // Only what was sent since then asks for another attempt.
      if (this.#waiting.length > 0 || this.#snapshot !== undefined) this.#connect()
    }, pauseMs)
    this.#state = { name: 'pausing', timer }
    this.#snapshot?.fail(error)
  }

  #connectNow({ andOnceMore }: { readonly andOnceMore: boolean }): void {
    if (this.#state.name !== 'pausing') return
    clearTimeout(this.#state.timer)
    this.#triedAtOnceSince = performance.now()
    this.#triesOnceMore = andOnceMore
    this.#connect()
  }

  destroy(): void {
    const state = this.#state
    this.#state = { name: 'closed' }
    if (state.name === 'connecting') {
      state.abort.abort()
      state.before?.socket.destroy()
    }
    if (state.name === 'connected') state.socket.destroy()
    if (state.name === 'pausing') clearTimeout(state.timer)
    this.#waiting = []
    this.#waitingBytes = 0
    this.#snapshot?.fail(new DqliteError('CLOSED', `the stream to ${this.address} was closed`))
  }

  // ------------------------------------------------------------------------------------------------- snapshot

  endSnapshot(): void {
    if (this.#snapshot === undefined) return
    this.#snapshot.fail(new DqliteError('CLOSED', `the snapshot for ${this.address} was given up`))
    if (this.#state.name === 'connected') this.#state.socket.destroy()
  }

  async sendSnapshot(header: Buffer, contentBytes: number, chunks: AsyncIterator<Uint8Array>): Promise<void> {
    if (this.#snapshot !== undefined)
      throw new DqliteError('NO_CONNECTION', `a snapshot is already on its way to ${this.address}`)
    if (this.#state.name === 'closed') throw new DqliteError('CLOSED', `the stream to ${this.address} was closed`)
    this.#noticeEnd()
    try {
      const socket = await new Promise<PeerWire>((resolve, reject) => {
        this.#snapshot = { start: resolve, fail: reject }
        if (this.#state.name === 'connected') resolve(this.#state.socket)
        else this.flush()
      })
      await this.#writeSnapshot(socket, header, contentBytes, chunks)
    } finally {
      this.#snapshot = undefined
      this.#unansweredSince = undefined
      this.#unacknowledgedSince = undefined
      if (this.#waiting.length > 0) this.flush()
    }
  }

  async #writeSnapshot(
    socket: PeerWire,
    header: Buffer,
    contentBytes: number,
    chunks: AsyncIterator<Uint8Array>,
  ): Promise<void> {
    const { crc32 } = this.#options
    try {
      let left = contentBytes
      let crc = 0
      await write(socket, header)
      for (;;) {
        const chunk: IteratorResult<Uint8Array, unknown> = await chunks.next()
        if (chunk.done === true) break
        left -= chunk.value.byteLength
        assert(left >= 0, 'a snapshot is longer than announced')
        crc = crc32(chunk.value, 0, chunk.value.length, crc)
        await write(socket, chunk.value)
      }
      assert(left === 0, 'a snapshot is shorter than announced')
      socket.write(encodeChecksumOf(crc, crc32))
      // The writable side is empty once everything is with the system.
      await drained(socket)
    } catch (cause) {
      // Half a snapshot cannot be followed by a message.
      socket.destroy()
      throw cause
    }
  }
}

/** Resolves when the system has the bytes: memory stays at one chunk, whatever the snapshot, and the chunk may be reused. */
async function write(socket: PeerWire, bytes: Uint8Array): Promise<void> {
  if (socket.destroyed) throw lostDuringSnapshot()
  socket.write(bytes)
  await drained(socket)
}

function drained(socket: PeerWire): Promise<void> {
  return new Promise((resolve, reject) => {
    if (socket.destroyed) return reject(lostDuringSnapshot())
    if (socket.writableLength === 0) return resolve()
    const settle = (): void => {
      socket.off('close', onClose)
      socket.off('drain', onDrain)
    }
    const onDrain = (): void => {
      settle()
      resolve()
    }
    const onClose = (): void => {
      settle()
      reject(lostDuringSnapshot())
    }
    socket.on('close', onClose)
    if (socket.writableNeedDrain) socket.on('drain', onDrain)
    else
      socket.write(nothing, (error) => {
        if (!error) onDrain()
      })
  })
}

/** Written to hear when all before it is with the system. */
const nothing = new Uint8Array(0)

const lostDuringSnapshot = (): DqliteError =>
  new DqliteError('NO_CONNECTION', 'the connection was lost while a snapshot was sent')

const byteLength = (pieces: readonly Uint8Array[]): number => pieces.reduce((sum, piece) => sum + piece.length, 0)
