/**
 * The network between simulated processes: connections that behave as TCP's do where it matters. Bytes of one connection
 * arrive in order or the connection ends; everything else may happen to them: they are late, cut into other pieces, stuck
 * behind a partition in one direction, lost with their connection, or given to a peer that has stopped reading. Knows
 * streams of bytes; does not know what they say. Behind the streams, whole messages may come twice and out of order.
 */
import net from 'node:net'
import type { Random } from './random.js'
import type { Process, World } from './world.js'

export interface NetworkOptions {
  readonly latencyMinMs: number
  readonly latencyMaxMs: number
  /** Chance that a piece must be sent again, which TCP does after a while. */
  readonly loss: number
  /** Chance that a piece arrives in two. */
  readonly splitting: number
  /** Chance that a connection attempt is refused although somebody listens. */
  readonly refusal: number
  /** Chance that a piece between members arrives with one bit turned. */
  readonly corruption: number
  /** Chance that a message between members comes once more, later. */
  readonly duplication: number
  /** Chance that it is held back while others pass. */
  readonly reordering: number
  /** Bytes under way in one direction of a connection; at it, writers wait. */
  readonly windowBytes: number
}

/** Nothing is lost, refused, changed, repeated or overtaken. */
export const faultless = { loss: 0, refusal: 0, corruption: 0, duplication: 0, reordering: 0 } as const

/** A machine on the network, whatever runs on it. */
export interface Station {
  readonly address: string
  /** No power: nobody answers, nobody says good-bye. */
  isPowered: boolean
  /** What each connection brings to it at most. */
  bytesPerMs: number
  /** Who listens there. */
  listener: { readonly process: Process; readonly accept: (socket: SimSocket) => void } | undefined
}

const retransmitMinMs = 200
const retransmitMaxMs = 1500
/** On a narrow link bytes arrive in pieces that take so long each. */
const narrowPieceMs = 100

function reset(): Error {
  return Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' })
}

export class Network {
  readonly world: World
  options: NetworkOptions
  readonly #random: Random
  readonly #stations = new Map<string, Station>()
  /** Links `from>to` on which nothing passes; how many reasons there are for it. */
  readonly #cuts = new Map<string, number>()
  /** Extra delay by link. */
  readonly #clogs = new Map<string, number>()
  /** Bytes per millisecond by link. */
  readonly #narrowLinks = new Map<string, number>()
  readonly #held = new Map<string, (() => void)[]>()
  /** The open ones, by whose they are. */
  readonly #sockets = new Map<Process, Set<SimSocket>>()
  readonly counts = {
    connections: 0,
    refused: 0,
    resets: 0,
    retransmissions: 0,
    turnedBits: 0,
    duplicates: 0,
    heldBack: 0,
    bytes: 0,
  }
  /** Told of what a socket gives to its kernel at once. */
  onSent: ((from: string, to: string, bytes: number) => void) | undefined

  constructor(world: World, options: NetworkOptions) {
    this.world = world
    this.options = options
    this.#random = world.random.fork()
  }

  station(address: string): Station {
    return this.#stations.getOrInsert(address, { address, isPowered: true, bytesPerMs: Infinity, listener: undefined })
  }

  socketsOf(process: Process): number {
    return this.#sockets.get(process)?.size ?? 0
  }

  #onOpen(socket: SimSocket): void {
    this.#sockets.getOrInsert(socket.process, new Set()).add(socket)
  }

  onClosed(socket: SimSocket): void {
    this.#sockets.get(socket.process)?.delete(socket)
  }

  // --------------------------------------------------------------------------------------------------- faults

  cut(from: string, to: string): void {
    const link = `${from}>${to}`
    this.#cuts.set(link, (this.#cuts.get(link) ?? 0) + 1)
  }

  heal(from: string, to: string): void {
    const link = `${from}>${to}`
    const left = (this.#cuts.get(link) ?? 0) - 1
    if (left > 0) {
      this.#cuts.set(link, left)
      return
    }
    this.#cuts.delete(link)
    const held = this.#held.get(link) ?? []
    this.#held.delete(link)
    for (const go of held) go()
  }

  clog(from: string, to: string, delayMs: number): void {
    if (delayMs === 0) this.#clogs.delete(`${from}>${to}`)
    else this.#clogs.set(`${from}>${to}`, delayMs)
  }

  narrow(to: string, bytesPerMs: number): void {
    this.station(to).bytesPerMs = bytesPerMs
  }

  narrowLink(from: string, to: string, bytesPerMs: number): void {
    if (bytesPerMs === Infinity) this.#narrowLinks.delete(`${from}>${to}`)
    else this.#narrowLinks.set(`${from}>${to}`, bytesPerMs)
  }

  bytesPerMs(from: string, to: string): number {
    const ofLink = this.#narrowLinks.size > 0 ? this.#narrowLinks.get(`${from}>${to}`) : undefined
    return ofLink ?? this.#stations.get(to)?.bytesPerMs ?? Infinity
  }

  get hasSlowLinks(): boolean {
    return this.#clogs.size + this.#narrowLinks.size > 0
  }

  isCut(from: string, to: string): boolean {
    return this.#cuts.size > 0 && this.#cuts.has(`${from}>${to}`)
  }

  /** Connections of this station break, as a middlebox or a pulled cable would have it. */
  breakConnections(address: string, chance: number): void {
    for (const socket of [...this.#sockets.values()].flatMap((sockets) => [...sockets])) {
      if (socket.localName !== address || !this.#random.chance(chance)) continue
      this.counts.resets++
      socket.onReset(this.#random.between(0, 50))
      socket.peer.onReset(this.#random.between(0, 50))
    }
  }

  /** The kernel closes what a dead process had open; without power nobody does. */
  onProcessEnd(process: Process, tellsPeers: boolean): void {
    for (const socket of this.#sockets.get(process) ?? []) {
      if (tellsPeers) socket.tellEnd(true)
      else socket.losePower()
    }
    this.#sockets.delete(process)
  }

  // -------------------------------------------------------------------------------------------------- passage

  latencyMs(from: string, to: string): number {
    return this.travelMs(from, to) + this.retransmissionMs()
  }

  travelMs(from: string, to: string): number {
    const { latencyMinMs, latencyMaxMs } = this.options
    const ms = latencyMinMs + this.#random.next() * (latencyMaxMs - latencyMinMs)
    // Asked for every piece: a name is made only where there is something to look up.
    return this.#clogs.size > 0 ? ms + (this.#clogs.get(`${from}>${to}`) ?? 0) : ms
  }

  /** How long it takes its sender to send it once more than it is lost. */
  retransmissionMs(): number {
    let ms = 0
    for (let tries = 0; tries < 6 && this.#random.chance(this.options.loss); tries++) {
      this.counts.retransmissions++
      ms += retransmitMinMs * 2 ** tries
    }
    return ms
  }

  /** Calls `go` with the moment when a packet sent now would arrive; waits for the end of a partition. */
  pass(from: string, to: string, go: (arrival: number) => void): void {
    if (this.isCut(from, to)) this.whenHealed(from, to, () => this.pass(from, to, go))
    else go(this.world.now + this.latencyMs(from, to))
  }

  /** What was lost is sent again some time after the partition has ended; `go` gets the moment. */
  whenHealed(from: string, to: string, go: (at: number) => void): void {
    this.#hold(from, to, () => {
      const pauseMs = this.#random.between(retransmitMinMs, retransmitMaxMs)
      this.world.after(this.#wire, pauseMs, () => go(this.world.now))
    })
  }

  #hold(from: string, to: string, go: () => void): void {
    this.#held.getOrInsert(`${from}>${to}`, []).push(go)
  }

  /** Clients are spared: nothing protects what they say but TLS. */
  corrupt(from: string, to: string, bytes: Buffer): void {
    if (!this.#stations.has(from) || !this.#stations.has(to) || !this.#random.chance(this.options.corruption)) return
    this.counts.turnedBits++
    const bit = this.#random.below(bytes.length * 8)
    bytes[bit >> 3]! ^= 1 << (bit & 7)
  }

  /**
   * `take` gives a whole message of a member to `process`. Within one connection nothing comes twice or overtakes; across two, and
   * through a proxy, it may, and Raft is to bear it (dissertation §3.3).
   */
  disorder(process: Process, take: () => void): void {
    const { duplication, reordering } = this.options
    if (this.#random.chance(duplication)) {
      this.counts.duplicates++
      this.#takeLate(process, take)
    }
    if (!this.#random.chance(reordering)) return take()
    this.counts.heldBack++
    this.#takeLate(process, take)
  }

  #takeLate(process: Process, take: () => void): void {
    this.world.after(process, this.#random.interval(this.#random.pick([5, 200, 4000])), take)
  }

  split(length: number): number {
    return length > 1 && this.#random.chance(this.options.splitting) ? this.#random.between(1, length - 1) : length
  }

  // -------------------------------------------------------------------------------------------------- dialling

  dial(process: Process, from: string, to: string, signal: AbortSignal | undefined): Promise<SimSocket> {
    return new Promise((resolve, reject) => {
      let isSettled = false
      signal?.addEventListener('abort', () => {
        if (isSettled) return
        isSettled = true
        reject(new Error('aborted'))
      })
      const answer = (act: () => void, abandon: () => void = () => undefined): void =>
        this.pass(to, from, (arrival) => {
          this.world.after(process, arrival - this.world.now, () => {
            if (isSettled) return abandon()
            isSettled = true
            act()
          })
        })
      this.pass(from, to, (arrival) => {
        // A task of the network itself: who is there is known only when the packet is.
        this.world.after(this.#wire, arrival - this.world.now, () => {
          const station = this.#stations.get(to)
          if (station === undefined || !station.isPowered) return
          const { listener } = station
          if (listener === undefined || this.#random.chance(this.options.refusal)) {
            this.counts.refused++
            answer(() => reject(Object.assign(new Error(`connect ECONNREFUSED ${to}`), { code: 'ECONNREFUSED' })))
            return
          }
          this.counts.connections++
          const here = new SimSocket(this, process, from, to)
          const there = new SimSocket(this, listener.process, to, from)
          here.peer = there
          there.peer = here
          this.#onOpen(there)
          this.world.after(listener.process, 0, () => listener.accept(there))
          answer(
            () => {
              if (there.isGone) {
                reject(reset())
                return
              }
              this.#onOpen(here)
              resolve(here)
            },
            () => here.destroy(),
          )
        })
      })
    })
  }

  #wireProcess: Process | undefined
  get #wire(): Process {
    return this.#wireProcess!
  }
  /** On whose behalf packets travel that belong to nobody. */
  set wire(process: Process) {
    this.#wireProcess = process
  }
}

/** Bytes, the end of the stream, or the end of the connection. */
type Piece = Buffer | null | 'reset'

/** At the mark writers are told to wait, and nothing more is read. Not Node's own, which changes with its version. */
const socketOptions = { allowHalfOpen: false, highWaterMark: 16 * 1024 }

export class SimSocket extends net.Socket {
  readonly process: Process
  readonly localName: string
  readonly remoteName: string
  readonly #network: Network
  peer!: SimSocket
  isGone = false
  /** Its machine lost power: it says nothing any more. */
  isLost = false
  /** Sent and not yet taken by the other side. */
  #underWayBytes = 0
  #onRoom: (() => void) | undefined
  /** What the other side has taken, and when we hear of it: looked at only when it matters, for it is every piece. */
  #taken: { readonly bytes: number; readonly at: number }[] = []
  /** Given to the network and not yet there, in order; `leaves`: when it is sent for the last time. */
  readonly #underWay: { readonly piece: Piece; leaves: number; readonly arrival: number }[] = []
  /** Arrived and not yet read. */
  readonly #arrived: (Buffer | null)[] = []
  #mayPush = true
  #timeoutMs = 0
  #timeoutGeneration = 0

  constructor(network: Network, process: Process, localName: string, remoteName: string) {
    super(socketOptions)
    this.#network = network
    this.process = process
    this.localName = localName
    this.remoteName = remoteName
    // As the product's own dial and listener do: an error before the owner listens is told by 'close'.
    this.on('error', () => undefined)
  }

  // ------------------------------------------------------------------------------------------------------ out

  override _write(chunk: Buffer | string, _encoding: string, done: () => void): void {
    this.#send([chunk], done)
  }

  override _writev(chunks: { chunk: Buffer | string }[], done: () => void): void {
    this.#send(
      chunks.map(({ chunk }) => chunk),
      done,
    )
  }

  override _final(done: () => void): void {
    this.#transmit(null)
    done()
  }

  #send(chunks: readonly (Buffer | string)[], done: () => void): void {
    this.#touch()
    // A copy: the caller may use its memory again as soon as it is told so.
    const bytes =
      chunks.length === 1
        ? Buffer.from(chunks[0]!)
        : Buffer.concat(chunks.map((chunk) => (typeof chunk === 'string' ? Buffer.from(chunk) : chunk)))
    this.#network.counts.bytes += bytes.length
    this.#network.onSent?.(this.localName, this.remoteName, bytes.length)
    if (bytes.length === 0) return done()
    this.#hearOfTaken()
    this.#underWayBytes += bytes.length
    this.#network.corrupt(this.localName, this.remoteName, bytes)
    this.#transmit(bytes)
    if (this.#underWayBytes < this.#network.options.windowBytes) done()
    else {
      this.#onRoom = done
      for (const { at } of this.#taken) this.#wakeAt(at)
    }
  }

  #transmit(bytes: Buffer | null): void {
    const { peer } = this
    if (peer.isLost ? this.#network.station(this.remoteName).isPowered : peer.isGone) {
      // Whoever sends to a closed end is told so.
      if (bytes !== null) this.onReset(this.#network.latencyMs(this.remoteName, this.localName))
      return
    }
    const bytesPerMs = this.#network.bytesPerMs(this.localName, this.remoteName)
    if (bytes !== null && bytesPerMs < Infinity) return this.#trickle(bytes, bytesPerMs)
    const first = bytes === null ? 0 : this.#network.split(bytes.length)
    if (bytes === null || first === bytes.length) this.#enqueue(bytes)
    else {
      this.#enqueue(bytes.subarray(0, first))
      this.#enqueue(bytes.subarray(first))
    }
  }

  #trickle(bytes: Buffer, bytesPerMs: number): void {
    const pieceBytes = bytesPerMs * narrowPieceMs
    for (let at = 0; at < bytes.length; at += pieceBytes) {
      const piece = bytes.subarray(at, at + pieceBytes)
      this.#enqueue(piece, piece.length / bytesPerMs)
    }
  }

  /** One after the other: what is behind waits for what is before, however late that is. */
  #enqueue(piece: Piece, takesMs = 0): void {
    const { world } = this.#network
    const last = this.#underWay.at(-1)?.arrival ?? 0
    const travelMs = this.#network.travelMs(this.localName, this.remoteName)
    const leaves = world.now + this.#network.retransmissionMs()
    const arrival = Math.max(last, leaves + travelMs) + takesMs
    this.#underWay.push({ piece, leaves, arrival })
    if (this.#underWay.length === 1) this.#deliverAt(arrival)
  }

  #deliverAt(arrival: number): void {
    const { world } = this.#network
    world.after(this.peer.process, Math.max(0, arrival - world.now), () => {
      const first = this.#underWay[0]
      if (first === undefined) return
      if (this.#network.isCut(this.localName, this.remoteName)) {
        first.leaves = Infinity
        if (this.isLost) this.losePower()
        else this.#network.whenHealed(this.localName, this.remoteName, (at) => this.#deliverAt(at))
        return
      }
      const { piece } = this.#underWay.shift()!
      const next = this.#underWay[0]
      if (next !== undefined) this.#deliverAt(next.arrival)
      if (piece === 'reset') {
        if (!this.peer.isGone) this.peer.destroy(reset())
      } else this.peer.#receive(piece)
    })
  }

  #onTaken(bytes: number): void {
    this.#network.pass(this.remoteName, this.localName, (at) => {
      this.#taken.push({ bytes, at })
      if (this.#onRoom !== undefined) this.#wakeAt(at)
    })
  }

  #hearOfTaken(): void {
    const { now } = this.#network.world
    this.#taken = this.#taken.filter(({ bytes, at }) => {
      if (at > now) return true
      this.#underWayBytes -= bytes
      return false
    })
  }

  /** Whoever waits for room goes on if there is some by then. */
  #wakeAt(at: number): void {
    const { world } = this.#network
    world.after(this.process, Math.max(0, at - world.now), () => {
      this.#hearOfTaken()
      this.#touch()
      const onRoom = this.#onRoom
      if (onRoom === undefined || this.#underWayBytes >= this.#network.options.windowBytes) return
      this.#onRoom = undefined
      onRoom()
    })
  }

  // ------------------------------------------------------------------------------------------------------- in

  #receive(piece: Buffer | null): void {
    if (this.isGone) return
    this.#arrived.push(piece)
    this.#feed()
  }

  override _read(): void {
    this.#mayPush = true
    this.#feed()
  }

  #feed(): void {
    while (this.#mayPush && this.#arrived.length > 0 && !this.isGone) {
      const piece = this.#arrived.shift()!
      this.#touch()
      if (piece === null) {
        this.push(null)
        return
      }
      this.peer.#onTaken(piece.length)
      this.#mayPush = this.push(piece)
    }
  }

  // ------------------------------------------------------------------------------------------------------ end

  /** The other side, or something between, has ended the connection without a word. */
  onReset(delayMs: number): void {
    const { world } = this.#network
    world.after(this.process, delayMs, () => {
      if (!this.isGone) this.destroy(reset())
    })
  }

  /** Nobody is left to send what has not left yet, and without it nobody takes what is behind it. */
  losePower(): void {
    this.isLost = true
    const at = this.#underWay.findIndex(({ leaves }) => leaves > this.#network.world.now)
    if (at >= 0) this.#underWay.length = at
  }

  /** Tells the other side; it learns of it after what was sent. */
  tellEnd(isAbrupt: boolean): void {
    if (this.isGone) return
    this.isGone = true
    this.#enqueue(isAbrupt ? 'reset' : null)
  }

  override _destroy(error: Error | null, done: (error?: Error | null) => void): void {
    this.#network.onClosed(this)
    const isAbrupt = error !== null || this.#arrived.length > 0 || this.readableLength > 0
    this.tellEnd(isAbrupt)
    this.isGone = true
    this.#onRoom = undefined
    super._destroy(error, done)
  }

  override setTimeout(ms: number, onTimeout?: () => void): this {
    this.#timeoutMs = ms
    if (onTimeout !== undefined) this.once('timeout', onTimeout)
    this.#touch()
    return this
  }

  /** As in Node: activity of either direction begins the time anew. Coarse, one timer at a time. */
  #touch(): void {
    const generation = ++this.#timeoutGeneration
    if (this.#timeoutMs === 0 || this.isTimed) return
    this.isTimed = true
    this.#arm(generation)
  }
  isTimed = false

  #arm(seen: number): void {
    this.#network.world.after(this.process, this.process.toWorldMs(this.#timeoutMs), () => {
      if (this.isGone || this.#timeoutMs === 0) {
        this.isTimed = false
        return
      }
      if (seen === this.#timeoutGeneration) this.emit('timeout')
      this.#arm(this.#timeoutGeneration)
    })
  }
}
