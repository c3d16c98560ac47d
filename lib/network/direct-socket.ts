/**
 * A plain socket of a client or a member, read and written by the addon instead of Node's streams: half the work for each
 * small message, and a request that an answerer knows costs no JavaScript at all (native/direct_requests.h). Knows
 * back-pressure and ends, as `ServerWire` promises them; does not know what is said, nor who answers.
 *
 * Node's own socket stays as it is, but is not read or written any more: it counts where connections are counted, and
 * closes with this one.
 */
import { EventEmitter } from 'node:events'
import { Socket, type Server } from 'node:net'
import { constants } from 'node:os'
import { getSystemErrorName } from 'node:util'
import { addon } from '../addon.js'
import type { ServerWire } from './dial.js'

interface NativeSocket {
  read(isOn: boolean): void
  readLargeChunks(): void
  shareTurns(sliceMs: number): void
  isInLine(): boolean
  take(target: Uint8Array): void
  write(bytes: Uint8Array, bytesMax: number): number
  writeAll(chunks: readonly Uint8Array[], bytesMax: number): number
  awaitWritable(): void
  offer(answerer: object): void
  end(): void
  close(): void
}

type NativeSocketClass = new (fd: number, onEvent: (event: number, value: number) => void) => NativeSocket

/** Absent where the addon was compiled without libuv's header. */
const { DirectSocket: NativeSocket } = addon as { readonly DirectSocket?: NativeSocketClass }
const { silenceMs, accept, limitUnsent } = addon as {
  readonly silenceMs: (fd: number) => number
  readonly accept: (fd: number) => number
  readonly limitUnsent: (fd: number, bytes: number) => void
}

/** In the order of native/socket_binding.cc. */
const socketEvents = { data: 0, unsent: 1, writable: 2, end: 3, error: 4 } as const

/** Bytes that the system has not taken; beyond, the writer is asked to wait for 'drain'. */
const highWaterBytes = 64 * 1024
/** The same: each takes hundreds of bytes, however small it is. */
const highWaterChunks = 256

/** The system takes bytes for as long as the other end reads them. What is beyond waits for the next turn of the loop. */
const sendBytesMax = 512 * 1024

/** Of Node's socket: as old as Node, but nobody promises it. Where it is not as we know it, the socket stays Node's. */
interface Handle {
  readonly fd?: number
  reading?: boolean
  readStop?(): number
  readStart?(): number
}

/** Undefined: it has none, or not any more. */
function descriptorOf(owner: object): number | undefined {
  const fd = (owner as { readonly _handle?: Handle | null })._handle?.fd
  return fd !== undefined && fd >= 0 ? fd : undefined
}

/** Of what is written and the other end has no room for, the system keeps about `bytesMax`. The rest waits with the writer. */
export function limitUnsentBytes(socket: Socket, bytesMax: number): void {
  const fd = descriptorOf(socket)
  if (fd !== undefined) limitUnsent(fd, bytesMax)
}

/** The next connection that waits at this server, which Node would take in a later turn of the loop. Undefined: none does. */
export function acceptNext(server: Server): Socket | undefined {
  const listening = descriptorOf(server)
  const fd = listening === undefined ? -1 : accept(listening)
  return fd < 0 ? undefined : new Socket({ fd, readable: true, writable: true })
}

type Done = (error?: Error | null) => void

type PlaceFor = (bytes: number) => Buffer | undefined

interface Unsent {
  /** What is left of it. */
  chunk: Uint8Array
  readonly done: Done | undefined
}

export class DirectSocket extends EventEmitter implements ServerWire {
  readonly #socket: Socket
  readonly #handle: Handle
  readonly #native: NativeSocket
  destroyed = false
  writableNeedDrain = false
  #isPaused = true
  #corked: Uint8Array[] | undefined
  readonly #unsent: Unsent[] = []
  #unsentBytes = 0
  #endsWhenSent = false
  #placeFor: PlaceFor | undefined

  private constructor(socket: Socket, handle: Handle, Native: NativeSocketClass) {
    super()
    this.#socket = socket
    this.#handle = handle
    this.#native = new Native(handle.fd!, (event, value) => {
      try {
        this.#onEvent(event, value)
      } catch (error) {
        this.destroy() // bytes may be lost, and an application may survive this
        throw error
      }
    })
    // The stream goes on believing that it reads: it would begin again.
    handle.reading = true
    handle.readStop!()
    socket.once('close', () => {
      this.destroy()
      this.emit('close')
    })
  }

  /** The same connection without Node's streams where that is possible, else the socket itself. Nobody reads it yet. */
  static over(socket: Socket): DirectSocket | Socket {
    const handle = (socket as unknown as { readonly _handle?: Handle | null })._handle
    const isPlain = !('encrypted' in socket) && !socket.destroyed && !socket.readableEnded
    const isEmpty = socket.readableLength === 0 && socket.writableLength === 0
    const isKnown = typeof handle?.readStop === 'function' && typeof handle.readStart === 'function'
    if (NativeSocket === undefined || !isPlain || !isEmpty || !isKnown || !(handle.fd! >= 0)) return socket
    try {
      return new DirectSocket(socket, handle, NativeSocket)
    } catch {
      return socket // no descriptor is left for a second one
    }
  }

  /**
   * For how long the machine at the other end has sent nothing at all, not even the acknowledgements that TCP asks it for.
   * Infinity: it has hung up. Undefined where nobody can tell: a Unix socket, a connection without one of ours.
   */
  static silenceMs(wire: ServerWire): number | undefined {
    const fd = descriptorOf(wire instanceof DirectSocket ? wire.#socket : wire)
    const ms = fd === undefined ? -1 : silenceMs(fd)
    return ms < 0 ? undefined : ms
  }

  /** Gives the connection back to Node's streams, for who needs them. Nothing is unsent. */
  release(): Socket {
    this.destroyed = true
    this.#native.close()
    this.#handle.readStart!()
    return this.#socket
  }

  /**
   * Of up to 512 KiB instead of 64: most messages of a leader then come in one, and need not be put together. `placeFor` may say
   * where a chunk of so many bytes belongs; else it gets memory of its own.
   */
  readLargeChunks(placeFor?: PlaceFor): void {
    this.#placeFor = placeFor
    this.#native.readLargeChunks()
  }

  /** It is a client's: all those together have `sliceMs` of each turn of the loop, and beyond it wait in line. */
  shareTurns(sliceMs: number): void {
    this.#native.shareTurns(sliceMs)
  }

  /** Something has come, or there is room again, and it waits for its turn to tell. */
  get isInLine(): boolean {
    return !this.destroyed && this.#native.isInLine()
  }

  /** Requests are shown to `answerer`, an object of the addon's, until one comes that it does not answer. */
  offer(answerer: object): void {
    if (!this.destroyed && this.#unsent.length === 0) this.#native.offer(answerer)
  }

  // ---------------------------------------------------------------------------------------------- in

  #onEvent(event: number, value: number): void {
    switch (event) {
      case socketEvents.data: {
        const chunk = this.#take(value, this.#placeFor?.(value))
        if (chunk !== undefined) this.emit('data', chunk)
        return
      }
      case socketEvents.unsent: {
        const rest = this.#take(value)
        if (rest !== undefined) this.#keep(rest, undefined)
        return
      }
      case socketEvents.writable:
        this.#sendRest()
        return
      case socketEvents.end:
        this.emit('end')
        this.destroySoon()
        return
      case socketEvents.error:
        this.#fail(value)
        return
    }
  }

  /** Undefined: there is no memory for them, and the connection has ended, or its stream would have a hole. */
  #take(bytes: number, chunk?: Buffer): Buffer | undefined {
    try {
      chunk ??= Buffer.allocUnsafe(bytes)
    } catch {
      this.#fail(constants.errno.ENOMEM)
      return undefined
    }
    this.#native.take(chunk)
    return chunk
  }

  #fail(errno: number): void {
    if (this.destroyed) return
    const code = getSystemErrorName(-errno)
    const error = Object.assign(new Error(`the connection failed: ${code}`), { code, errno: -errno })
    if (this.listenerCount('error') > 0) this.emit('error', error)
    this.destroy()
  }

  /** Told later, as by any socket. After ENOBUFS the system would take the next bytes, and the stream would have a hole. */
  #failToSend(errno: number): void {
    this.#native.end()
    setImmediate(() => this.#fail(errno))
  }

  pause(): this {
    this.#isPaused = true
    if (!this.destroyed) this.#native.read(false)
    return this
  }

  resume(): this {
    this.#isPaused = false
    if (!this.destroyed) this.#native.read(true)
    return this
  }

  isPaused(): boolean {
    return this.#isPaused
  }

  // ---------------------------------------------------------------------------------------------- out

  /** Bytes that the system has not taken yet. */
  get writableLength(): number {
    return this.#unsentBytes
  }

  write(chunk: Uint8Array, done?: Done): boolean {
    if (this.destroyed || this.#endsWhenSent) {
      if (done !== undefined) setImmediate(done, new Error('the connection is closed'))
      return false
    }
    if (this.#corked !== undefined) {
      if (done === undefined) {
        this.#corked.push(chunk)
        return !this.writableNeedDrain
      }
      this.uncork()
    }
    if (this.#unsent.length > 0) {
      this.#keep(chunk, done)
      return !this.writableNeedDrain
    }
    const sent = this.#native.write(chunk, sendBytesMax)
    if (sent < 0) {
      this.#failToSend(-sent)
      if (done !== undefined) setImmediate(done, new Error('the connection failed'))
      return false
    }
    if (sent === chunk.byteLength) {
      if (done !== undefined) setImmediate(done)
      return true
    }
    this.#keep(chunk.subarray(sent), done)
    return !this.writableNeedDrain
  }

  /** The system takes it later. The chunk is not copied: whoever wants its memory back says so with `done`. */
  #keep(chunk: Uint8Array, done: Done | undefined): void {
    if (this.#unsent.length === 0) this.#awaitWritable()
    this.#unsent.push({ chunk, done })
    this.#unsentBytes += chunk.byteLength
    if (this.#unsentBytes > highWaterBytes || this.#unsent.length > highWaterChunks) this.writableNeedDrain = true
  }

  #awaitWritable(): void {
    this.#native.awaitWritable()
    // Something has moved, or begins to wait: whoever limits the socket's idle time counts from here.
    const { timeout } = this.#socket
    if (timeout !== undefined && timeout > 0) this.#socket.setTimeout(timeout)
  }

  /** Together: a client that asks ahead and reads late has thousands of small answers waiting. */
  #sendRest(): void {
    const unsent = this.#unsent
    const chunks: Uint8Array[] = []
    for (let bytes = 0; bytes < sendBytesMax && chunks.length < unsent.length;) {
      const { chunk } = unsent[chunks.length]!
      chunks.push(chunk)
      bytes += chunk.byteLength
    }
    let sent = this.#native.writeAll(chunks, sendBytesMax)
    if (sent < 0) return this.#fail(-sent)
    this.#unsentBytes -= sent
    let whole = 0
    while (whole < chunks.length && sent >= chunks[whole]!.byteLength) sent -= chunks[whole++]!.byteLength
    if (sent > 0) unsent[whole]!.chunk = chunks[whole]!.subarray(sent)
    for (const { done } of unsent.splice(0, whole)) done?.()
    if (this.destroyed) return
    if (unsent.length > 0) return this.#awaitWritable()
    if (this.#endsWhenSent) return this.#end()
    if (!this.writableNeedDrain) return
    this.writableNeedDrain = false
    this.emit('drain')
  }

  cork(): void {
    this.#corked ??= []
  }

  uncork(): void {
    const corked = this.#corked
    if (corked === undefined) return
    this.#corked = undefined
    if (corked.length === 1) this.write(corked[0]!)
    else if (corked.length > 1) this.#writeAll(corked)
  }

  /** One system call for all of them. */
  #writeAll(chunks: readonly Uint8Array[]): void {
    if (this.destroyed || this.#endsWhenSent) return
    let sent = this.#unsent.length > 0 ? 0 : this.#native.writeAll(chunks, sendBytesMax)
    if (sent < 0) return this.#failToSend(-sent)
    for (const chunk of chunks) {
      const rest = chunk.byteLength - sent
      if (rest > 0) this.#keep(sent === 0 ? chunk : chunk.subarray(sent), undefined)
      sent = Math.max(0, -rest)
    }
  }

  // ---------------------------------------------------------------------------------------------- end

  destroySoon(): void {
    if (this.destroyed || this.#endsWhenSent) return
    this.#endsWhenSent = true
    if (this.#unsent.length === 0) this.#end()
  }

  #end(): void {
    this.#native.end()
    this.destroy()
  }

  destroy(): this {
    if (this.destroyed) return this
    this.destroyed = true
    this.#native.close()
    const unsent = this.#unsent.splice(0)
    for (const { done } of unsent) if (done !== undefined) setImmediate(done, new Error('the connection is closed'))
    this.#socket.destroy()
    return this
  }
}
