/**
 * The members that we speak to and that speak to us, each on a stream of its own (raft-wire §1.2). Knows who has which, and
 * who gets the same bytes. Does not know what Raft wants to send, nor when to send it again: a message that cannot leave is
 * dropped and reported.
 */
import assert from 'node:assert/strict'
import { entryData } from '../codec/log-entry.js'
import { encodeInstallSnapshotHeader, encodeMessage } from '../codec/peer-protocol.js'
import type { BrokenWay } from '../codec/node-metrics.js'
import { DqliteError } from '../errors.js'
import type { ClusterId, Entry, Envelope, InstallSnapshot, Message, Server, ServerId } from '../raft/types.js'
import { warningPauseMs } from '../seldom.js'
import { TurnwiseCrc } from '../turnwise-crc.js'
import { dial } from './dial.js'
import { Inbound, type ReceivingOptions } from './inbound.js'
import type { PeerConnection } from './listener.js'
import { Outbound, type SendingOptions } from './outbound.js'
import { Ways } from './ways.js'

export interface TransportOptions extends SendingOptions, ReceivingOptions {
  /** Why whoever said CONNECT is not listened to; undefined: it is. Asked again whenever bytes come. Default: everybody is. */
  readonly whyNotPeer?: (peer: PeerConnection, cluster?: ClusterId) => string | undefined
  /** The servers of the configuration. Default: none, and as much may wait for anybody as for a member. */
  readonly members?: () => readonly { readonly id: ServerId }[]
  /** Something to this peer was lost. Never called from within `send`; once for all that was lost in a turn. */
  readonly onUnreachable: (to: ServerId) => void
  /** A connection to this peer has ended, and at its address nobody listens any more. */
  readonly onGone?: (id: ServerId) => void
  /** A peer's connection was closed because of what it sent, or none can be made. At most once a minute per peer, however often it comes. */
  readonly onWarning?: (text: string) => void
}

/** Peers at once in each direction, besides the members; beyond, the one that has been idle for longest loses its connection. */
const peersMax = 256
/**
 * Of those, in the middle of a large message, which may take hundreds of megabytes; beyond, the one that began first loses its
 * connection. A leader whom this member does not know yet sends such, and for a moment the one before it.
 */
const largeStrangersMax = 2

export type WhoseBacklogs = 'all' | 'all but C'

export class Transport {
  readonly #options: TransportOptions
  readonly #outbound = new Map<ServerId, Outbound>()
  readonly #inbound = new Map<ServerId, Inbound>()
  /** Where each came from, and the one that was still open then. */
  readonly #origins = new WeakMap<Inbound, { readonly origin: string; readonly displaced: string | undefined }>()
  /** Everything that `close` waits for. */
  readonly #running = new Set<Promise<unknown>>()
  readonly #unreachable = new Set<ServerId>()
  /** Those who are no members, and were last seen amid a large message; the first that began comes first. */
  readonly #largeStrangers = new Set<ServerId>()
  readonly #warnedAtMs = new Map<ServerId | string, number>()
  readonly #ways: Ways
  #closing: Promise<void> | undefined

  /** Large entries that are being summed. */
  #summing: { readonly entries: readonly Entry[]; readonly crc: Promise<number> } | undefined
  /** How often `dropBacklogs` was called: what was being summed then is not sent. */
  #backlogDrops = 0

  constructor(options: TransportOptions) {
    this.#options = options
    this.#ways = new Ways(options.dial ?? dial)
  }

  /** With fewer than there are members, each round of a leader would end the connections that it has just begun. */
  get #streamsMax(): number {
    return peersMax + (this.#options.members?.().length ?? 0)
  }

  /** `id`: or an address that we dial, whose warning must not hide what a peer's own connection causes. */
  #warn(id: ServerId | string, text: string): void {
    const nowMs = performance.now()
    for (const [each, atMs] of this.#warnedAtMs) if (nowMs - atMs >= warningPauseMs) this.#warnedAtMs.delete(each)
    // Whoever connects chooses his id.
    if (this.#warnedAtMs.has(id) || this.#warnedAtMs.size >= peersMax) return
    this.#warnedAtMs.set(id, nowMs)
    this.#options.onWarning?.(text)
  }

  /** Messages of one call to one peer leave in one write. The data of every command must be in memory. */
  send(envelopes: readonly Envelope[]): void {
    this.#send(envelopes)
  }

  /**
   * As `send`, for entries whose checksum would hold the loop: it leaves some turns later. Followers that keep pace get the
   * same entries, which are summed once.
   */
  async sendLarge(envelope: Envelope): Promise<void> {
    const { message } = envelope
    assert(message.type === 'appendEntries')
    const { entries } = message
    if (this.#summing === undefined || !areSame(this.#summing.entries, entries)) {
      const summing = { entries, crc: this.#sum(entries) }
      this.#summing = summing
      const clear = (): void => {
        if (this.#summing === summing) this.#summing = undefined
      }
      summing.crc.then(clear, clear)
    }
    const drops = this.#backlogDrops
    const crc = await this.#summing.crc
    if (drops === this.#backlogDrops) this.#send([envelope], crc)
  }

  async #sum(entries: readonly Entry[]): Promise<number> {
    const crc = new TurnwiseCrc(this.#options.crc32)
    for (const entry of entries) await crc.add(entryData(entry))
    return crc.value
  }

  #send(envelopes: readonly Envelope[], dataCrc?: number): void {
    if (this.#closing !== undefined) return
    const touched = new Set<Outbound>()
    let before: { readonly message: Message; readonly pieces: Uint8Array[] } | undefined
    for (const { to, address, message } of envelopes) {
      assert(message.type !== 'installSnapshot', 'snapshots go through sendSnapshot')
      const outbound = this.#reach(to, address)
      touched.add(outbound)
      // Followers that keep pace get the same bytes: made once.
      const pieces =
        before !== undefined && isSameAppend(before.message, message)
          ? before.pieces
          : encodeMessage(this.#asToldTo(to, message), this.#options.id, this.#options.crc32, dataCrc)
      before = { message, pieces }
      outbound.queue(pieces)
    }
    for (const outbound of touched) outbound.flush()
  }

  /** Our features are for members of ours. C dqlite ignores them, but cowsql reads them as the room on a disk: none. */
  #asToldTo(to: ServerId, message: Exclude<Message, InstallSnapshot>): Exclude<Message, InstallSnapshot> {
    return message.type === 'appendEntriesResult' && this.#inbound.get(to)?.isOfC
      ? { ...message, features: 0 }
      : message
  }

  /** Waiting for all peers together. */
  get queuedBytes(): number {
    let sum = 0
    for (const outbound of this.#outbound.values()) sum += outbound.queuedBytes
    return sum
  }

  /** That peer is there, and connections to it do not last. */
  keepsBreaking(to: ServerId): boolean {
    return this.#outbound.get(to)?.breaks.areFrequent === true
  }

  /** How many connections to that peer were lost after it had been heard. */
  breaksOf(to: ServerId): number {
    return this.#outbound.get(to)?.breaks.total ?? 0
  }

  /** Peers that were to be told something and could not be connected to, the last time that was tried. */
  get unreached(): ServerId[] {
    return [...this.#outbound].filter(([, { hasFailed }]) => hasFailed).map(([id]) => id)
  }

  /** Those of them to which no new connection can be made now. Their streams are left alone. */
  findBrokenWays(others: readonly Server[]): Promise<BrokenWay[]> {
    return this.#ways.findBroken(this.#closing === undefined ? others : [])
  }

  /**
   * Resolves when the last byte has been handed to the system. Once the snapshot is on the stream, messages wait
   * behind it. Rejects with NO_CONNECTION, CLOSED or what reading the content threw; the content is always ended.
   */
  sendSnapshot(envelope: Envelope, contentBytes: number, content: AsyncIterable<Uint8Array>): Promise<void> {
    const { to, address, message } = envelope
    assert(message.type === 'installSnapshot')
    return this.#track(this.#sendSnapshot(to, address, message, contentBytes, content))
  }

  /** Those on their way fail; the others' connections stay. */
  endSnapshots(): void {
    for (const outbound of this.#outbound.values()) outbound.endSnapshot()
  }

  /** What waits for these is lost, snapshots too; the connections of those who have kept pace stay. */
  dropBacklogs(whose: WhoseBacklogs): void {
    this.#backlogDrops++
    for (const [to, outbound] of this.#outbound)
      if (whose === 'all' || this.#inbound.get(to)?.isOfC !== true) outbound.dropBacklog()
  }

  async #sendSnapshot(
    to: ServerId,
    address: string,
    message: InstallSnapshot,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const chunks = content[Symbol.asyncIterator]()
    try {
      if (this.#closing !== undefined) throw new DqliteError('CLOSED', 'the transport is closed')
      await this.#reach(to, address).sendSnapshot(
        encodeInstallSnapshotHeader(message, contentBytes, this.#options.crc32),
        contentBytes,
        chunks,
      )
    } finally {
      await chunks.return?.()
    }
  }

  /** Takes over a connection on which a peer has said CONNECT. */
  accept(peer: PeerConnection): void {
    const { id, socket } = peer
    // Nobody may speak for us, and 0 is nobody.
    if (this.#closing !== undefined || id === 0n || id === this.#options.id) {
      socket.destroy()
      const why =
        id === 0n
          ? 'which nobody has'
          : 'as this member does: one is a copy, of another cluster, or has a wrong id or address'
      if (this.#closing === undefined)
        this.#warn(id, `a peer at ${peer.address} announced the id ${id.toString()}, ${why}`)
      return
    }
    if (!this.#admits(peer)) {
      socket.destroy()
      return
    }
    const inbound: Inbound = new Inbound(peer, {
      ...this.#options,
      onWarning: (text) => this.#warn(id, text),
      isAdmitted: (cluster) => this.#admits(peer, cluster),
      onLarge: () => this.#noteLarge(id),
      onBytes: () => {
        if (this.#inbound.get(id) !== inbound) return
        this.#outbound.get(id)?.heard()
        // To the end of the map, as in `#reach`.
        this.#inbound.delete(id)
        this.#inbound.set(id, inbound)
      },
    })
    void this.#track(inbound.closed).then(() => {
      if (this.#inbound.get(id) === inbound) this.#inbound.delete(id)
    })
    inbound.start(peer.rest)
    // One for another member, or of another cluster, says so in its first bytes, and must not take the place of ours.
    if (inbound.isDestroyed) return
    this.#outbound.get(id)?.heard()
    this.#outbound.get(id)?.onPeerConnected()
    this.#noteOrigin(peer, inbound)
    // A peer has one connection to us; an older one is what a lost connection left behind.
    this.#inbound.get(id)?.destroy()
    this.#inbound.delete(id)
    if (this.#inbound.size >= this.#streamsMax) evictOldest(this.#inbound)
    this.#inbound.set(id, inbound)
  }

  #noteLarge(id: ServerId): void {
    const large = this.#largeStrangers
    if (large.has(id) || this.#options.members?.().some((member) => member.id === id) === true) return
    for (const each of large) if (this.#inbound.get(each)?.isAmidLarge !== true) large.delete(each)
    const [first] = large.add(id)
    if (large.size <= largeStrangersMax) return
    large.delete(first!)
    this.#inbound.get(first!)!.destroy()
    this.#warn(
      first!,
      `the connection from server ${first!.toString()} was closed: too many who are no members send large messages at once`,
    )
  }

  /** A member that has moved displaces its old connection once. Two with one id do so to each other, and neither gets far. */
  #noteOrigin({ id, address, socket: { remoteAddress } }: PeerConnection, inbound: Inbound): void {
    const origin = remoteAddress === undefined ? address : `${address} (from ${remoteAddress})`
    const older = this.#inbound.get(id)
    const before = older && this.#origins.get(older)
    this.#origins.set(inbound, { origin, displaced: before?.origin })
    if (before?.displaced === origin && before.origin !== origin)
      this.#warn(
        id,
        `server ${id.toString()} connects in turn as ${origin} and as ${before.origin}: if one runs on a copy of the ` +
          "other's directory, stop the copy. Two with one id can vote twice",
      )
  }

  #admits(peer: PeerConnection, cluster?: ClusterId): boolean {
    const { id, address } = peer
    const why = this.#options.whyNotPeer?.(peer, cluster)
    if (why !== undefined)
      this.#warn(id, `the connection from server ${id.toString()} at ${address} was refused: ${why}`)
    return why === undefined
  }

  /** Ends everything and waits for it. What has not been handed to the system is lost. */
  close(): Promise<void> {
    return (this.#closing ??= this.#close())
  }

  async #close(): Promise<void> {
    for (const outbound of this.#outbound.values()) outbound.destroy()
    for (const inbound of this.#inbound.values()) inbound.destroy()
    await Promise.allSettled([...this.#running, this.#ways.close()])
  }

  /** The stream to a server at an address; a new address is a new stream (raft-wire §1.2). */
  #reach(to: ServerId, address: string): Outbound {
    assert(to !== this.#options.id, 'a message to oneself')
    let outbound = this.#outbound.get(to)
    if (outbound?.address !== address) {
      outbound?.destroy()
      if (outbound === undefined && this.#outbound.size >= this.#streamsMax) evictOldest(this.#outbound)
      outbound = new Outbound(address, {
        ...this.#options,
        to,
        isStranger: () => this.#options.members?.().every(({ id }) => id !== to) === true,
        onLost: () => this.#reportUnreachable(to),
        onRefused: () => this.#options.onGone?.(to),
        onFailing: (why) => this.#warn(address, `server ${to.toString()} at ${address} is not reached: ${why}`),
        track: (promise) => void this.#track(promise),
      })
    } else this.#outbound.delete(to)
    // Insertion order is order of use: the first of the map is the one to evict.
    this.#outbound.set(to, outbound)
    return outbound
  }

  #reportUnreachable(to: ServerId): void {
    if (this.#unreachable.size === 0)
      queueMicrotask(() => {
        const lost = [...this.#unreachable]
        this.#unreachable.clear()
        if (this.#closing === undefined) for (const id of lost) this.#options.onUnreachable(id)
      })
    this.#unreachable.add(to)
  }

  #track<T>(promise: Promise<T>): Promise<T> {
    this.#running.add(promise)
    const done = (): void => void this.#running.delete(promise)
    promise.then(done, done)
    return promise
  }
}

/** Equal AppendEntries, made from one log: entries are compared by identity. */
function isSameAppend(one: Message, other: Message): boolean {
  if (one.type !== 'appendEntries' || other.type !== 'appendEntries') return false
  return (
    one.term === other.term &&
    one.commitIndex === other.commitIndex &&
    one.prev.index === other.prev.index &&
    one.prev.term === other.prev.term &&
    areSame(one.entries, other.entries)
  )
}

const areSame = (one: readonly Entry[], other: readonly Entry[]): boolean =>
  one.length === other.length && one.every((entry, i) => entry === other[i])

function evictOldest(peers: Map<ServerId, { destroy(): void }>): void {
  for (const [id, peer] of peers) {
    peers.delete(id)
    peer.destroy()
    return
  }
}
