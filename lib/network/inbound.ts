/**
 * The stream on which one member speaks to us (raft-wire §1.3, §1.4): its messages one by one, and a snapshot's content as
 * its reader asks for it. Knows time limits for what has begun. Does not know what a message is for, nor how we answer.
 */
import assert from 'node:assert/strict'
import type { Crc32 } from '../codec/bytes.js'
import { headerBytesMax, payloadBytesMax, PeerMessageStream } from '../codec/peer-protocol.js'
import { DqliteError } from '../errors.js'
import type { ClusterId, InstallSnapshot, Message, ServerId, Term } from '../raft/types.js'
import { type Wire, whenClosed } from './dial.js'
import { DirectSocket } from './direct-socket.js'
import type { PeerConnection } from './listener.js'

const messageTimeoutMsDefault = 30_000
/** Of a message that has begun this much must come in that time, or all of it. */
const progressBytes = 64 * 1024

export interface ReceivingOptions {
  /** Of what members of ours send to us. */
  readonly crc32: Crc32
  /** Without a byte moving for this long, a snapshot is given up. */
  readonly progressTimeoutMs: number
  /** In this time a message that has begun must be complete, or go on by 64 KiB. */
  readonly messageTimeoutMs?: number
  readonly onMessage: (from: ServerId, address: string, message: Message, cluster: ClusterId | undefined) => void
  /** While the data of one AppendEntries, or a snapshot, read or not, goes on arriving, `tell` is called every so often. */
  readonly arriving?: {
    readonly everyMs: number
    readonly tell: (from: ServerId, address: string, term: Term) => void
  }
  /**
   * The content must be read, or given up by ending the iteration; the peer's later messages wait behind it. It
   * throws CONNECTION_LOST if it ends early.
   */
  readonly onSnapshot: (
    from: ServerId,
    address: string,
    message: InstallSnapshot,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
  ) => void
  /** The connection was closed because of what came. */
  readonly onWarning?: (text: string) => void
}

export interface InboundOptions extends ReceivingOptions {
  /** Our own. */
  readonly id: ServerId
  /** Asked before each chunk, and when the peer has said its cluster. False: the connection ends. */
  readonly isAdmitted: (cluster: ClusterId | undefined) => boolean
  readonly onBytes: () => void
  /** More has come of a message that `isAmidLarge`. */
  readonly onLarge: () => void
}

/** Messages of one peer. While a snapshot's content is read, the socket gives only what its reader asks for. */
export class Inbound {
  readonly closed: Promise<void>
  readonly #peer: Pick<PeerConnection, 'id' | 'address'> & { readonly socket: Wire }
  readonly #options: InboundOptions
  readonly #stream: PeerMessageStream
  #content: InboundContent | undefined
  /** Runs while a message has begun and is not complete. */
  #timer: NodeJS.Timeout | undefined
  /** Of that message: when it began, or was last told of. */
  #toldAtMs = 0
  #receivedBytes = 0
  /** `#receivedBytes` when the last message was complete. */
  #wholeAtBytes = 0

  constructor(peer: PeerConnection, options: InboundOptions) {
    const { id, address } = peer
    const socket = DirectSocket.over(peer.socket)
    if (socket instanceof DirectSocket) socket.readLargeChunks((bytes) => this.#stream.placeFor(bytes))
    this.#peer = { id, address, socket }
    this.#options = options
    this.#stream = new PeerMessageStream({
      headerBytesMax,
      payloadBytesMax,
      sender: { id, address, crc32: options.crc32 },
      receiver: options.id,
    })
    this.closed = whenClosed(peer.socket)
  }

  start(rest: Uint8Array): void {
    const { socket } = this.#peer
    socket.on('error', () => socket.destroy())
    socket.on('close', () => {
      clearTimeout(this.#timer)
      this.#content?.onClose()
    })
    this.#receive(rest)
    socket.on('data', (chunk) => this.#receive(chunk))
    if (this.#content === undefined) socket.resume()
  }

  get isDestroyed(): boolean {
    return this.#peer.socket.destroyed
  }

  /** A message has begun of which much is in memory. */
  get isAmidLarge(): boolean {
    return this.#timer !== undefined && !this.isDestroyed && this.#receivedBytes - this.#wholeAtBytes > progressBytes
  }

  get isOfC(): boolean {
    return this.#stream.isOfC
  }

  destroy(): void {
    this.#peer.socket.destroy()
  }

  #receive(chunk: Uint8Array): void {
    if (!this.#options.isAdmitted(this.#stream.cluster)) return this.destroy()
    this.#options.onBytes()
    this.#receivedBytes += chunk.length
    this.#stream.push(chunk)
    if (this.#content !== undefined) this.#content.onBytes()
    else this.#deliver()
  }

  #deliver(): void {
    const { id, address, socket } = this.#peer
    while (this.#content === undefined && !socket.destroyed) {
      const before = this.#stream.cluster
      const received = this.#next()
      const { cluster } = this.#stream
      if (cluster !== before && !this.#options.isAdmitted(cluster)) return this.destroy()
      if (received === undefined) return this.#awaitRest()
      if (this.#timer !== undefined) this.#stopTimer()
      this.#wholeAtBytes = this.#receivedBytes
      const { message } = received
      if (message.type !== 'installSnapshot') {
        this.#options.onMessage(id, address, message, cluster)
        continue
      }
      const contentBytes = received.content?.byteLength ?? 0
      this.#toldAtMs = -Infinity
      this.#content = new InboundContent(this.#stream, socket, this.#options.progressTimeoutMs, {
        everyMs: this.#options.arriving?.everyMs,
        progress: () => this.#tellArriving(message.term),
        end: () => {
          this.#content = undefined
          socket.resume()
          this.#deliver()
        },
      })
      this.#options.onSnapshot(id, address, message, contentBytes, this.#content)
    }
  }

  #awaitRest(): void {
    if (!this.#stream.hasBegun || this.#peer.socket.destroyed) return
    const term = this.#stream.arrivingTerm
    if (this.#timer === undefined) {
      this.#toldAtMs = performance.now()
      this.#limitTime()
    } else if (term !== undefined) this.#tellArriving(term)
    if (this.isAmidLarge) this.#options.onLarge()
  }

  #tellArriving(term: Term): void {
    const { arriving } = this.#options
    const nowMs = performance.now()
    if (arriving === undefined || nowMs - this.#toldAtMs < arriving.everyMs) return
    this.#toldAtMs = nowMs
    arriving.tell(this.#peer.id, this.#peer.address, term)
  }

  #limitTime(): void {
    const { id, address, socket } = this.#peer
    const timeoutMs = this.#options.messageTimeoutMs ?? messageTimeoutMsDefault
    const before = this.#receivedBytes
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      if (this.#receivedBytes - before >= progressBytes) return this.#limitTime()
      this.#options.onWarning?.(
        `the connection from server ${id.toString()} at ${address} was closed: a message was not complete after ${timeoutMs} ms`,
      )
      socket.destroy()
    }, timeoutMs)
  }

  #stopTimer(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #next(): ReturnType<PeerMessageStream['next']> {
    try {
      return this.#stream.next()
    } catch (cause) {
      const { id, address, socket } = this.#peer
      socket.destroy()
      if (!(cause instanceof DqliteError)) throw cause
      this.#options.onWarning?.(
        `the connection from server ${id.toString()} at ${address} was closed: ${cause.message}`,
      )
      return undefined
    }
  }
}

interface ContentEvents {
  readonly everyMs: number | undefined
  /** A piece was read, or thrown away; and every so often while the sender waits for the reader, who may be at its disk. */
  readonly progress: () => void
  readonly end: () => void
}

/**
 * The content of a snapshot on its way in: for one reader, once. Ended early, the rest is received and thrown away,
 * so that the stream stays in step. Without progress, of the peer or of the reader, the connection ends.
 */
class InboundContent implements AsyncIterable<Uint8Array>, AsyncIterator<Uint8Array> {
  readonly #stream: PeerMessageStream
  readonly #socket: Wire
  readonly #on: ContentEvents
  readonly #timer: NodeJS.Timeout
  readonly #pulse: NodeJS.Timeout | undefined
  #isDiscarding = false
  #hasEnded = false
  #whyCut = 'the connection ended before the snapshot was complete'
  #wake: (() => void) | undefined

  constructor(stream: PeerMessageStream, socket: Wire, progressTimeoutMs: number, on: ContentEvents) {
    this.#stream = stream
    this.#socket = socket
    this.#on = on
    this.#timer = setTimeout(() => {
      const who = this.#wake === undefined ? 'the disk of this member took' : 'its sender sent'
      this.#whyCut = `${who} nothing of the snapshot for ${progressTimeoutMs} ms (installSnapshotTimeoutMs)`
      socket.destroy()
    }, progressTimeoutMs)
    // Else one slow sync would cost a leader that needs us its office, and the next one would begin from the first byte.
    this.#pulse = on.everyMs === undefined ? undefined : setInterval(this.#onPulse, on.everyMs)
    socket.pause()
  }

  /** No progress for `#timer`: a disk that hangs still ends it. */
  readonly #onPulse = (): void => {
    if (this.#wake === undefined && !this.#isDiscarding && !this.#socket.destroyed) this.#on.progress()
  }

  #stopTimers(): void {
    clearTimeout(this.#timer)
    clearInterval(this.#pulse)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async next(): Promise<IteratorResult<Uint8Array, undefined>> {
    assert(this.#wake === undefined, 'a snapshot has one reader')
    for (;;) {
      if (this.#hasEnded || this.#stream.contentRemaining === 0) {
        this.#end()
        return { done: true, value: undefined }
      }
      const piece = this.#take()
      if (piece !== undefined) {
        this.#progress()
        return { done: false, value: piece }
      }
      // The checksum behind it was read, and nothing else is there to be waited for.
      if (this.#stream.contentRemaining === 0) continue
      if (this.#socket.destroyed) throw new DqliteError('CONNECTION_LOST', this.#whyCut)
      this.#socket.resume()
      await new Promise<void>((resolve) => (this.#wake = resolve))
    }
  }

  return(): Promise<IteratorResult<Uint8Array, undefined>> {
    if (!this.#hasEnded) {
      this.#isDiscarding = true
      this.#discard()
    }
    return Promise.resolve({ done: true, value: undefined })
  }

  #take(): Uint8Array | undefined {
    try {
      return this.#stream.takeContent()
    } catch (cause) {
      this.#socket.destroy()
      throw cause
    }
  }

  #discard(): void {
    try {
      while (this.#take() !== undefined) this.#progress()
    } catch (cause) {
      // Nobody wanted it.
      if (!(cause instanceof DqliteError)) throw cause
      return
    }
    if (this.#stream.contentRemaining === 0) this.#end()
    else this.#socket.resume()
  }

  #progress(): void {
    // A cleared timer must stay so: what is buffered may be read after the connection ended.
    if (!this.#socket.destroyed) this.#timer.refresh()
    this.#on.progress()
  }

  onBytes(): void {
    if (this.#isDiscarding) return this.#discard()
    this.#socket.pause()
    this.#awake()
  }

  onClose(): void {
    this.#stopTimers()
    this.#awake()
  }

  #awake(): void {
    this.#wake?.()
    this.#wake = undefined
  }

  #end(): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    this.#stopTimers()
    // Not from within the reader: what the next messages do is none of its business.
    queueMicrotask(this.#on.end)
  }
}
