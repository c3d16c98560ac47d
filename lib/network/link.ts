/**
 * A connection without a socket: two ends in one process, bytes passed from hand to hand. For clients beside the node
 * that they ask. What is written arrives within the call, unless the loop has not had its turn for a while: answers that
 * arrive at once would otherwise let a loop of awaits keep timers and sockets waiting for ever. Knows back-pressure and
 * ends; does not know what is said.
 */
import { EventEmitterAsyncResource } from 'node:events'
import type { ServerWire, Wire } from './dial.js'

/** Bytes that the other end has not taken; beyond, the writer is asked to wait for 'drain'. */
const highWaterBytes = 64 * 1024
/** Deliveries at once in one turn of the loop, and for how long; then the loop has its turn. */
const turnDeliveriesMax = 64
const turnMs = 2

/** What all links of this process have delivered since the loop had its turn. */
const turn = { deliveries: 0, startMs: 0 }

const newTurn = (): void => {
  turn.deliveries = 0
}

function mayDeliverNow(): boolean {
  if (turn.deliveries === 0) {
    turn.startMs = performance.now()
    setImmediate(newTurn)
  }
  turn.deliveries++
  return turn.deliveries <= turnDeliveriesMax && performance.now() - turn.startMs < turnMs
}

/**
 * Both ends of a new link. Bytes from the first to the second are what the loop is spared: questions, not answers. They wait
 * for its next turn also when the second end `mayBeAsked` not now, which is looked at within each write.
 */
export function createLink(mayBeAsked: () => boolean = () => true): [Wire, ServerWire] {
  const near = new End(() => mayDeliverNow() && mayBeAsked())
  const far = new End(() => true)
  near.other = far
  far.other = near
  return [near, far]
}

type Done = (error?: Error | null) => void

const closed = (): Error => new Error('the link is closed')

/** As a socket's, its listeners run in the asynchronous context in which it was made, not in that of who writes. */
class End extends EventEmitterAsyncResource implements ServerWire {
  other!: End
  /** False: what this end says waits for the loop's next turn. */
  readonly #mayDeliver: () => boolean
  destroyed = false
  writableNeedDrain = false
  /** The other end has them at once. */
  readonly writableLength = 0
  /** Nobody has asked for data yet, or nobody wants any. */
  #isFlowing = false
  #hasPaused = false
  #hasEnded = false
  #endTold = false
  #isDelivering = false
  #isDue = false
  #isCorked = false
  #arrived: Uint8Array[] = []
  #arrivedBytes = 0
  /** Told when the other end has taken everything. */
  #untold: Done[] = []

  constructor(mayDeliver: () => boolean) {
    super({ name: 'dqlite:link' })
    this.#mayDeliver = mayDeliver
  }

  override on(event: string, listener: (...args: never[]) => void): this {
    super.on(event, listener as (...args: unknown[]) => void)
    if (event === 'data' && !this.#hasPaused) this.resume()
    return this
  }

  /** With `done` the bytes are copied: whoever takes them here keeps them, and does not know what becomes of the originals. */
  write(chunk: Uint8Array, done?: Done): boolean {
    const { other } = this
    if (this.destroyed || other.destroyed) {
      if (done !== undefined) setImmediate(done, closed())
      return false
    }
    other.#arrived.push(done === undefined ? chunk : Buffer.from(chunk))
    if (done !== undefined) this.#untold.push(done)
    other.#arrivedBytes += chunk.byteLength
    if (!this.#isCorked) this.#send()
    return !this.writableNeedDrain
  }

  #send(): void {
    const { other } = this
    if (other.#isFlowing && !other.#isDue) {
      if (this.#mayDeliver()) other.#deliver()
      else other.#deliverLater()
    }
    if (other.#arrivedBytes > highWaterBytes) this.writableNeedDrain = true
    else if (other.#arrivedBytes === 0) this.#tellDone()
  }

  #tellDone(error?: Error): void {
    if (this.#untold.length === 0) return
    const untold = this.#untold
    this.#untold = []
    setImmediate(() => {
      for (const done of untold) this.asyncResource.runInAsyncScope(done, undefined, error)
    })
  }

  /** There are no packets to be spared. But what the first chunk brings about must not come between it and the second. */
  cork(): void {
    this.#isCorked = true
  }

  uncork(): void {
    this.#isCorked = false
    this.#send()
  }

  pause(): this {
    this.#isFlowing = false
    this.#hasPaused = true
    return this
  }

  resume(): this {
    this.#isFlowing = true
    this.#hasPaused = false
    if (this.#arrived.length > 0 || this.#hasEnded) this.#deliverLater()
    return this
  }

  isPaused(): boolean {
    return this.#hasPaused
  }

  /** What was written still arrives. */
  destroySoon(): void {
    if (this.destroyed) return
    this.other.#hasEnded = true
    this.other.#deliverLater()
    this.destroy()
  }

  destroy(): this {
    if (this.destroyed) return this
    this.destroyed = true
    this.#arrived = []
    this.#arrivedBytes = 0
    const { other } = this
    other.#hasEnded = true
    this.#tellDone(closed())
    other.#tellDone(closed())
    // As of a socket: not within the call.
    setImmediate(() => {
      this.emit('close')
      other.#deliverLater()
    })
    return this
  }

  #deliverLater(): void {
    if (this.#isDue) return
    this.#isDue = true
    setImmediate(() => {
      this.#isDue = false
      this.#deliver()
    })
  }

  #deliver(): void {
    if (this.#isDelivering) return
    this.#isDelivering = true
    try {
      while (this.#isFlowing && this.#arrived.length > 0) {
        const chunk = this.#arrived.shift()!
        this.#arrivedBytes -= chunk.byteLength
        this.emit('data', chunk)
      }
    } finally {
      this.#isDelivering = false
    }
    const { other } = this
    if (this.#arrivedBytes === 0) other.#tellDone()
    if (other.writableNeedDrain && this.#arrivedBytes === 0 && !other.destroyed) {
      other.writableNeedDrain = false
      other.emit('drain')
    }
    if (this.#hasEnded && !this.#endTold && !this.destroyed && this.#arrived.length === 0) {
      this.#endTold = true
      this.emit('end')
    }
  }
}
