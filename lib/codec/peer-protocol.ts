/**
 * The messages between members (raft-wire §1.1, §2): each layout once, with the length variants that members of
 * other versions write, and the checksums that members of ours add. Does not know what Raft makes of a message.
 */
import assert from 'node:assert/strict'
import type {
  ClusterId,
  AppendEntries,
  AppendEntriesResult,
  Entry,
  InstallSnapshot,
  Message,
  RequestVote,
  RequestVoteResult,
  ServerId,
  TimeoutNow,
} from '../raft/types.js'
import { ByteQueue, ByteReader, ByteWriter, type Crc32, asBuffer, malformed, u32At } from './bytes.js'
import { encodeHandshake, encodeRequest } from './client-protocol.js'
import {
  configurationBytes,
  decodeConfiguration,
  encodeConfiguration,
  entryData,
  decodeCommand,
  entryFromParts,
  entryTypeCode,
} from './log-entry.js'

// Types 7 to 13 have names in C's sources and no codec anywhere: receiving one closes the connection.
const typeCodes = {
  appendEntries: 1,
  appendEntriesResult: 2,
  requestVote: 3,
  requestVoteResult: 4,
  installSnapshot: 5,
  timeoutNow: 6,
} as const satisfies Record<Message['type'], number>

/** Above it C members close the connection. */
export const headerBytesMax = 4 * 1024 * 1024
/** Above it C members close the connection; for a snapshot's content too. */
export const payloadBytesMax = 500 * 1024 * 1024

/**
 * What a peer's stream begins with: the protocol word and CONNECT. There is no answer; messages follow at once. With `crc32` it
 * announces checksums, for whom it is (`to`), and of which cluster; 0: it does not say.
 */
export function encodeConnect(
  id: ServerId,
  address: string,
  crc32?: Crc32,
  to: ServerId = 0n,
  cluster: ClusterId = 0,
): Buffer {
  const connect = Buffer.concat([encodeHandshake(), encodeRequest({ type: 'connect', id, address })])
  if (crc32 === undefined) return connect
  return Buffer.concat([connect, encodeChecksumOf(crcOf(connect, crc32), crc32, addresseeOf(to), cluster)])
}

// ------------------------------------------------------------------------------------------------------ encoding

//  preamble:  u64 type, the upper 48 bits zero · u64 length of the header
const preambleBytes = 16

const disruptLeaderBit = 1n
const preVoteBit = 2n
const resultOfPreVoteBit = 1n

/** Entry data below this is copied beside its neighbours: a piece of the gather list costs more than the copy. */
const copyBelowBytes = 512

/**
 * The message in pieces, to be written in order; the data of large entries is not copied. `from`: a RequestVote says
 * the candidate. Every command's data must be in memory. With `crc32` it has its checksums; `dataCrc`: that of the entries'
 * data, if it is known.
 */
export function encodeMessage(
  message: Exclude<Message, InstallSnapshot>,
  from: ServerId,
  crc32?: Crc32,
  dataCrc?: number,
): Uint8Array[] {
  const pieces = encodePlain(message, from)
  return crc32 === undefined ? pieces : withChecksums(pieces, crc32, dataCrc)
}

function encodePlain(message: Exclude<Message, InstallSnapshot>, from: ServerId): Uint8Array[] {
  switch (message.type) {
    case 'requestVote':
      return [encodeHeader('requestVote', 40, (w) => writeRequestVote(w, message, from))]
    case 'requestVoteResult':
      return [encodeHeader('requestVoteResult', 24, (w) => writeRequestVoteResult(w, message))]
    case 'appendEntries':
      return encodeAppendEntries(message)
    case 'appendEntriesResult':
      return [encodeHeader('appendEntriesResult', 32, (w) => writeAppendEntriesResult(w, message))]
    case 'timeoutNow':
      return [encodeHeader('timeoutNow', 24, (w) => writeTimeoutNow(w, message))]
  }
}

/**
 * Everything before the content, which is `contentBytes` of the uncompressed state machine (disk-format §8). With `crc32`
 * it has its checksum, and `encodeChecksumOf` the content must follow that.
 */
export function encodeInstallSnapshotHeader(message: InstallSnapshot, contentBytes: number, crc32?: Crc32): Buffer {
  const headerBytes = 48 + configurationBytes(message.snapshot.configuration)
  if (crc32 === undefined)
    return encodeHeader('installSnapshot', headerBytes, (w) => writeInstallSnapshot(w, message, contentBytes))
  const header = encodeHeader('installSnapshot', headerBytes + junkBytes, (w) => {
    writeInstallSnapshot(w, message, contentBytes)
    w.u64(0)
  })
  writeHeaderChecksum(header, crc32)
  return header
}

function startHeader(type: Message['type'], headerBytes: number): ByteWriter {
  return new ByteWriter(preambleBytes + headerBytes).u64(typeCodes[type]).u64(headerBytes)
}

function encodeHeader(type: Message['type'], headerBytes: number, write: (writer: ByteWriter) => void): Buffer {
  const writer = startHeader(type, headerBytes)
  write(writer)
  assert.equal(writer.length, preambleBytes + headerBytes)
  return writer.finish()
}

function encodeAppendEntries(message: AppendEntries): Uint8Array[] {
  const headerBytes = appendEntriesHeaderBytes(message.entries.length) + junkBytes
  const head = startHeader('appendEntries', headerBytes)
  writeAppendEntries(head, message)
  assert.equal(head.length, preambleBytes + headerBytes)
  const pieces = new Pieces(head)
  for (const entry of message.entries) pieces.add(entryData(entry))
  return pieces.finish()
}

/**
 * Small data is copied together. Large data is not copied; and what a leader captures in one turn lies in one slab, one
 * command behind the other, and becomes one piece.
 */
class Pieces {
  readonly #pieces: Uint8Array[] = []
  #copied: ByteWriter | undefined
  #run: { readonly first: Uint8Array; readonly buffer: ArrayBufferLike; bytes: number; end: number } | undefined

  constructor(head: ByteWriter) {
    this.#copied = head
  }

  add(data: Uint8Array): void {
    if (data.length < copyBelowBytes) {
      this.#endRun()
      this.#copied ??= new ByteWriter()
      this.#copied.raw(data)
      return
    }
    this.#endCopied()
    const { buffer, byteOffset } = data
    if (this.#run?.buffer !== buffer || this.#run.end !== byteOffset) {
      this.#endRun()
      this.#run = { first: data, buffer, bytes: 0, end: byteOffset }
    }
    this.#run.bytes += data.length
    this.#run.end += data.length
  }

  finish(): Uint8Array[] {
    this.#endCopied()
    this.#endRun()
    return this.#pieces
  }

  #endCopied(): void {
    if (this.#copied !== undefined) this.#pieces.push(this.#copied.finish())
    this.#copied = undefined
  }

  #endRun(): void {
    if (this.#run === undefined) return
    const { first, buffer, bytes, end } = this.#run
    this.#pieces.push(bytes === first.length ? first : Buffer.from(buffer, end - bytes, bytes))
    this.#run = undefined
  }
}

// ----------------------------------------------------------------------------------------------------- checksums

// The format has none, and a bit that turns on the way, past TCP's own sum, would become a vote or a row. So members of
// ours put CRC-32s where members of C write zeros or garbage and read nothing:
//
//   the last 4 bytes of every header    of the preamble and the header before them
//   the 4 bytes before, AppendEntries   of the entries' data
//
// CONNECT, TimeoutNow and the content of a snapshot have no such place. Behind them comes a *checksum message*: an
// AppendEntriesResult of term 0, which everybody ignores, with the CRC-32 of what it follows as last index. The one
// behind CONNECT says that all others will be there. Without it the sender is C's: its messages have none.
//
// Nor does the format say for whom a stream is, and the address of a member that is gone may have become that of another one,
// of any cluster. So that first checksum message has the lower 52 bits of the receiver's id as its rejected index; or 0.
// As its features it has the id of the sender's cluster (decision 36); or 0.
const checksumBytes = 4
const checksumMessageBytes = preambleBytes + 32

const crcOf = (bytes: Uint8Array, crc32: Crc32, seed = 0): number => crc32(bytes, 0, bytes.length, seed)

/** An index must be a safe integer. */
const addresseeOf = (id: ServerId): number => Number(BigInt.asUintN(52, id))

/** The checksum message for what had this CRC-32. */
export function encodeChecksumOf(crc: number, crc32: Crc32, addressee = 0, cluster: ClusterId = 0): Buffer {
  const message = {
    type: 'appendEntriesResult',
    term: 0,
    rejected: addressee,
    lastLogIndex: crc,
    features: cluster,
  } as const
  const bytes = encodeHeader('appendEntriesResult', 32, (w) => writeAppendEntriesResult(w, message))
  writeHeaderChecksum(bytes, crc32)
  return bytes
}

const isChecksumOf = (crc: number, message: Message): message is AppendEntriesResult =>
  message.type === 'appendEntriesResult' && message.term === 0 && message.lastLogIndex === crc

/** `bytes` begins with the preamble. */
function writeHeaderChecksum(bytes: Buffer, crc32: Crc32): void {
  const at = preambleBytes + bytes.readUInt32LE(8) - checksumBytes
  bytes.writeUInt32LE(crc32(bytes, 0, at, 0), at)
}

function crcOfData(pieces: readonly Uint8Array[], at: number, crc32: Crc32): number {
  let crc = crc32(pieces[0]!, at, pieces[0]!.length, 0)
  for (let i = 1; i < pieces.length; i++) crc = crcOf(pieces[i]!, crc32, crc)
  return crc
}

/** Of a whole message in pieces: the first has all of the header. */
function withChecksums(pieces: Uint8Array[], crc32: Crc32, dataCrc?: number): Uint8Array[] {
  const first = asBuffer(pieces[0]!)
  const typeCode = first.readUInt32LE(0)
  if (typeCode === typeCodes.timeoutNow) return [...pieces, encodeChecksumOf(crcOf(first, crc32), crc32)]
  if (typeCode === typeCodes.appendEntries) {
    const payloadAt = preambleBytes + first.readUInt32LE(8)
    first.writeUInt32LE(dataCrc ?? crcOfData(pieces, payloadAt, crc32), payloadAt - 2 * checksumBytes)
  }
  writeHeaderChecksum(first, crc32)
  return pieces
}

// ------------------------------------------------------------------------------------------------------- layouts

// RequestVote, 40 bytes; 32 from members that have no flags:
//   0: u64 term · 8: u64 candidate · 16: u64 last index · 24: u64 last term · 32: u64 flags
function writeRequestVote(w: ByteWriter, message: RequestVote, from: ServerId): void {
  w.u64(message.term).u64(from).u64(message.last.index).u64(message.last.term)
  w.u64((message.disruptLeader ? disruptLeaderBit : 0n) | (message.preVote ? preVoteBit : 0n))
}
function readRequestVote(r: ByteReader): RequestVote {
  const term = r.index()
  // Who asks is who connected (raft-wire §1.2).
  r.u64()
  const index = r.index()
  const last = { index, term: r.index() }
  const flags = r.remaining === 0 ? 0n : r.u64()
  const disruptLeader = (flags & disruptLeaderBit) !== 0n
  return { type: 'requestVote', term, last, disruptLeader, preVote: (flags & preVoteBit) !== 0n }
}

// RequestVoteResult, 24 bytes; 16 from members that have no flags, which is not the same as flags 0:
//   0: u64 term · 8: u64 granted · 16: u64 flags
function writeRequestVoteResult(w: ByteWriter, message: RequestVoteResult): void {
  w.u64(message.term)
    .u64(message.granted ? 1 : 0)
    .u64(message.preVote === true ? resultOfPreVoteBit : 0n)
}
function readRequestVoteResult(r: ByteReader): RequestVoteResult {
  const term = r.index()
  const granted = r.u64() === 1n
  const preVote = r.remaining === 0 ? undefined : (r.u64() & resultOfPreVoteBit) !== 0n
  return { type: 'requestVoteResult', term, granted, preVote }
}

// AppendEntries, 40 + 16 n bytes, and 8 that mean nothing and that may be missing:
//   0: u64 term · 8: u64 previous index · 16: u64 previous term · 24: u64 commit index · 32: u64 n
//   40: n × (u64 term · u8 type · 3 bytes any · u32 length)
// Then the data of the entries, back to back.
const junkBytes = 8
const appendEntriesHeaderBytes = (n: number): number => 40 + 16 * n

function writeAppendEntries(w: ByteWriter, message: AppendEntries): void {
  w.u64(message.term).u64(message.prev.index).u64(message.prev.term).u64(message.commitIndex)
  w.u64(message.entries.length)
  for (const entry of message.entries) {
    assert(entry.byteLength % 8 === 0)
    // The type and its three bytes as one number.
    w.u64(entry.term).u32(entryTypeCode(entry.type)).u32(entry.byteLength)
  }
  w.u64(0)
}

interface EntryHead {
  readonly term: number
  readonly typeCode: number
  readonly byteLength: number
}

interface AppendEntriesHead {
  readonly message: AppendEntries
  readonly heads: readonly EntryHead[]
  readonly payloadBytes: number
  /** Undefined: the sender has no checksums. */
  readonly payloadCrc: number | undefined
}

function readAppendEntries(r: ByteReader, payloadCrc: number | undefined): AppendEntriesHead {
  const term = r.index()
  const index = r.index()
  const prev = { index, term: r.index() }
  const commitIndex = r.index()
  const n = r.index()
  if (n > r.remaining / 16) throw malformed(`${n} entries in a header with ${r.remaining} bytes left`)
  const heads: EntryHead[] = []
  let payloadBytes = 0
  for (let i = 0; i < n; i++) {
    const term = r.index()
    const typeCode = r.u32() & 0xff // behind it three bytes of any value
    const byteLength = r.u32()
    if (byteLength % 8 !== 0) throw malformed(`an entry of ${byteLength} bytes, not a multiple of 8`)
    heads.push({ term, typeCode, byteLength })
    payloadBytes += byteLength
  }
  const message: AppendEntries = { type: 'appendEntries', term, prev, commitIndex, entries: [] }
  return { message, heads, payloadBytes, payloadCrc }
}

/** C leaders send all that a member lacks in one message, however much (raft-wire §6.4). What is not taken comes again. */
function beginningOf(append: AppendEntriesHead, bytesMax: number): AppendEntriesHead {
  let [count, payloadBytes] = [append.heads.length, append.payloadBytes]
  while (payloadBytes > bytesMax) payloadBytes -= append.heads[--count]!.byteLength
  if (count === 0 || append.payloadCrc !== undefined)
    throw malformed(`${append.payloadBytes} bytes of entries; at most ${bytesMax} are accepted`)
  return { ...append, heads: append.heads.slice(0, count), payloadBytes }
}

/** Entries as views of the one payload. */
function withEntries({ message, heads }: AppendEntriesHead, payload: Uint8Array): AppendEntries {
  const { type, term, prev, commitIndex } = message
  let at = 0
  const entries = heads.map((head, i): Entry => {
    const data = payload.subarray(at, at + head.byteLength)
    at += head.byteLength
    return entryFromParts(prev.index + 1 + i, head.term, head.typeCode, data)
  })
  return { type, term, prev, commitIndex, entries }
}

// AppendEntriesResult, 32 bytes; 24 from members that have no features:
//   0: u64 term · 8: u64 rejected · 16: u64 last index · 24: u64 features
function writeAppendEntriesResult(w: ByteWriter, message: AppendEntriesResult): void {
  w.u64(message.term).u64(message.rejected).u64(message.lastLogIndex).u64(message.features)
}
function readAppendEntriesResult(r: ByteReader, isOfC: boolean): AppendEntriesResult {
  const term = r.index()
  const rejected = r.index()
  const lastLogIndex = r.index()
  // Bits beyond those we know cannot matter to us. Nor can those of others: cowsql's would read as a lease of hours.
  const features = isOfC || r.remaining === 0 ? 0 : Number(r.u64() & 0xffff_ffffn)
  return { type: 'appendEntriesResult', term, rejected, lastLogIndex, features }
}

// InstallSnapshot, 48 + C bytes, and up to raft 0.15 another 8 that mean nothing:
//   0: u64 term · 8: u64 last index · 16: u64 last term · 24: u64 index of the configuration
//   32: u64 C · 40: configuration · 40 + C: u64 length of the content
function writeInstallSnapshot(w: ByteWriter, { term, snapshot }: InstallSnapshot, contentBytes: number): void {
  const configuration = encodeConfiguration(snapshot.configuration)
  w.u64(term).u64(snapshot.last.index).u64(snapshot.last.term).u64(snapshot.configurationIndex)
  w.u64(configuration.length).raw(configuration).u64(contentBytes)
}
function readInstallSnapshot(r: ByteReader): { message: InstallSnapshot; contentBytes: number } {
  const term = r.index()
  const index = r.index()
  const last = { index, term: r.index() }
  const configurationIndex = r.index()
  const configurationLength = r.index()
  if (configurationLength > r.remaining) throw malformed(`a configuration of ${configurationLength} bytes`)
  const configuration = decodeConfiguration(r.bytes(configurationLength))
  const contentBytes = r.index()
  return {
    message: { type: 'installSnapshot', term, snapshot: { last, configuration, configurationIndex } },
    contentBytes,
  }
}

// TimeoutNow, 24 bytes:
//   0: u64 term · 8: u64 last index · 16: u64 last term
function writeTimeoutNow(w: ByteWriter, message: TimeoutNow): void {
  w.u64(message.term).u64(message.last.index).u64(message.last.term)
}
function readTimeoutNow(r: ByteReader): TimeoutNow {
  const term = r.index()
  const index = r.index()
  return { type: 'timeoutNow', term, last: { index, term: r.index() } }
}

/** Of headers that do not say themselves how long they are. */
const headerLengths: Readonly<Record<number, readonly number[]>> = {
  [typeCodes.requestVote]: [32, 40],
  [typeCodes.requestVoteResult]: [16, 24],
  [typeCodes.appendEntriesResult]: [24, 32],
  [typeCodes.timeoutNow]: [24],
}
/** The others begin with five numbers; the last of them counts entries, or the bytes of a configuration. */
const countedHeaderBytes = 40
/** Behind what is counted; real members write 8 at most. */
const junkBytesMax = 64

/**
 * Throws if the header cannot be so long. Asked before the rest of it has come: a length that grew on the way would swallow
 * everything behind it. `start`: its first 40 bytes, if it has them.
 */
function checkHeaderLength(typeCode: number, headerBytes: number, start: Uint8Array | undefined): void {
  const lengths = headerLengths[typeCode]
  if (lengths !== undefined) {
    if (lengths.includes(headerBytes)) return
    throw malformed(`a header of ${headerBytes} bytes where ${lengths.join(' or ')} are possible`)
  }
  if (headerBytes < countedHeaderBytes)
    throw malformed(`a header of ${headerBytes} bytes; it has ${countedHeaderBytes} at least`)
  if (start === undefined) return
  const count = new ByteReader(start.subarray(countedHeaderBytes - 8)).index()
  const least = typeCode === typeCodes.appendEntries ? appendEntriesHeaderBytes(count) : 48 + count
  if (headerBytes < least || headerBytes > least + junkBytesMax)
    throw malformed(`a header of ${headerBytes} bytes where ${least} are needed`)
}

// ------------------------------------------------------------------------------------------------------ decoding

export interface ReceivedMessage {
  readonly message: Message
  /** After an InstallSnapshot: so many bytes come out of `takeContent` before the next message. */
  readonly content?: { readonly byteLength: number }
}

/** Far above any snapshot that fits a machine; a length above it is not a length. */
const contentBytesMaxDefault = 2 ** 44

export interface PeerStreamOptions {
  readonly headerBytesMax: number
  readonly payloadBytesMax: number
  readonly contentBytesMax?: number
  /** What CONNECT said. With it checksums are looked at, and commands where the sender has none. */
  readonly sender?: { readonly id: ServerId; readonly address: string; readonly crc32: Crc32 }
  /** Who reads: a stream that says it is for somebody else is refused. */
  readonly receiver?: ServerId
}

interface Preamble {
  readonly typeCode: number
  readonly headerBytes: number
  /** Of the preamble itself. */
  readonly crc: number
}

const damaged = (what: string): Error => malformed(`${what} was damaged on the way: its checksum is wrong`)

/**
 * Cuts a peer's messages out of chunks of any size. `push` a chunk, then `next` until undefined; after an
 * InstallSnapshot with content, `takeContent` until `contentRemaining` is 0. What is kept is less than one message.
 * Anything wrong throws MALFORMED, again at every call: the stream cannot be trusted from there on.
 */
export class PeerMessageStream {
  readonly #options: PeerStreamOptions
  readonly #crc32: Crc32 | undefined
  readonly #queue = new ByteQueue()
  // What of the running message has been read, in this order.
  #preamble: Preamble | undefined
  #append: AppendEntriesHead | undefined
  /** Of its data, as far as it is summed: what arrives in a turn is summed in it, or the end would hold the loop. */
  #dataCrc = 0
  #dataSummed = 0
  /** Of its entries that are too many, still to be skipped. */
  #surplusBytes = 0
  #contentRemaining = 0
  /** Of the content so far, until the checksum message behind it has been read. */
  #contentCrc: number | undefined
  /** What the next message, a checksum message, must confirm: CONNECT, or a TimeoutNow that waits for it. */
  #unconfirmed: { readonly crc: number; readonly received?: ReceivedMessage } | undefined
  /** Undefined before the first message. */
  #hasChecksums: boolean | undefined
  #cluster: ClusterId | undefined
  /** Of the last TimeoutNow. */
  #headerCrc = 0
  #failure: Error | undefined

  constructor(options: PeerStreamOptions) {
    this.#options = options
    if (options.sender === undefined) return
    const { id, address, crc32 } = options.sender
    this.#crc32 = crc32
    this.#unconfirmed = { crc: crcOf(encodeConnect(id, address), crc32) }
  }

  push(chunk: Uint8Array): void {
    this.#queue.push(chunk)
  }

  /** As `ByteQueue.placeFor`. */
  placeFor(bytes: number): Buffer | undefined {
    return this.#queue.placeFor(bytes)
  }

  /** After `next` gave undefined: a part of a message is here. */
  get hasBegun(): boolean {
    return this.#queue.length + this.#surplusBytes > 0 || this.#preamble !== undefined || this.#append !== undefined
  }

  /** Of the sender, if it has said so: it does before its first message. */
  get cluster(): ClusterId | undefined {
    return this.#cluster
  }

  /** The sender is known to be no member of ours. */
  get isOfC(): boolean {
    return this.#hasChecksums === false
  }

  /** Of the AppendEntries whose header is here, and not yet all of its data. */
  get arrivingTerm(): number | undefined {
    return this.#append?.message.term
  }

  next(): ReceivedMessage | undefined {
    return this.#guarded(() => this.#next())
  }

  #guarded<T>(read: () => T): T {
    if (this.#failure !== undefined) throw this.#failure
    try {
      return read()
    } catch (cause) {
      this.#failure = cause as Error
      throw cause
    }
  }

  #next(): ReceivedMessage | undefined {
    if (this.contentRemaining > 0) return undefined
    const received = this.#read()
    if (received === undefined || this.#hasChecksums !== true) return received
    const unconfirmed = this.#unconfirmed
    this.#unconfirmed = undefined
    if (unconfirmed !== undefined) {
      const { message } = received
      if (!isChecksumOf(unconfirmed.crc, message)) throw damaged(unconfirmed.received?.message.type ?? 'CONNECT')
      this.#checkAddressee(message.rejected)
      if (message.features !== 0) this.#cluster ??= message.features
      return unconfirmed.received ?? this.#next()
    }
    if (received.message.type !== 'timeoutNow') return received
    this.#unconfirmed = { crc: this.#headerCrc, received }
    return this.#next()
  }

  #checkAddressee(addressee: number): void {
    const { receiver } = this.#options
    if (addressee === 0 || receiver === undefined || addressee === addresseeOf(receiver)) return
    throw malformed(
      `it is meant for another member, whose address leads to this one (${receiver}): in the cluster of that server correct the ` +
        'address, or remove that member',
    )
  }

  #read(): ReceivedMessage | undefined {
    if (this.#append !== undefined) return this.#appendWithPayload(this.#append)
    while (this.#surplusBytes > 0 && this.#queue.length > 0)
      this.#surplusBytes -= this.#queue.takeSome(this.#surplusBytes)!.byteLength
    const preamble = (this.#preamble ??= this.#readPreamble())
    if (preamble === undefined) return undefined
    const { typeCode, headerBytes } = preamble
    if (this.#queue.length < headerBytes) {
      if (this.#queue.length >= countedHeaderBytes)
        checkHeaderLength(typeCode, headerBytes, this.#queue.peek(countedHeaderBytes))
      return undefined
    }
    this.#preamble = undefined
    const header = this.#queue.take(headerBytes)
    if (headerBytes >= countedHeaderBytes) checkHeaderLength(typeCode, headerBytes, header)
    if (this.#crc32 !== undefined) this.#checkHeader(preamble, header, this.#crc32)
    return this.#readHeader(typeCode, header)
  }

  #readPreamble(): Preamble | undefined {
    if (this.#queue.length < preambleBytes) return undefined
    const bytes = this.#queue.take(preambleBytes)
    const typeCode = u32At(bytes, 0) & 0xffff
    const headerBytes = new ByteReader(bytes, 8).index()
    if (!isTypeCode(typeCode)) throw malformed(`message type ${typeCode}`)
    const { headerBytesMax } = this.#options
    if (headerBytes === 0 || headerBytes > headerBytesMax)
      throw malformed(`a header of ${headerBytes} bytes; at most ${headerBytesMax} are accepted`)
    checkHeaderLength(typeCode, headerBytes, undefined)
    return { typeCode, headerBytes, crc: this.#crc32 === undefined ? 0 : crcOf(bytes, this.#crc32) }
  }
  #checkHeader({ typeCode, crc }: Preamble, header: Uint8Array, crc32: Crc32): void {
    const at = header.length - checksumBytes
    const stated = u32At(header, at)
    // Members of C write zeros there in answers of 32 bytes; in those of 24 it is half of an index. Nobody asks for a vote in term 0:
    // that is the announcement, with a bit of its type turned.
    this.#hasChecksums ??=
      typeCode === typeCodes.requestVote
        ? new ByteReader(header).u64() === 0n
        : typeCode === typeCodes.appendEntriesResult && header.length === 32 && stated !== 0
    if (!this.#hasChecksums) return
    if (typeCode === typeCodes.timeoutNow) this.#headerCrc = crcOf(header, crc32, crc)
    else if (crc32(header, 0, at, crc) !== stated) throw damaged(`a message of type ${typeCode}`)
  }

  #readHeader(typeCode: number, header: Uint8Array): ReceivedMessage | undefined {
    const reader = new ByteReader(header)
    switch (typeCode) {
      case typeCodes.appendEntries: {
        const payloadCrc = this.#hasChecksums === true ? u32At(header, header.length - 2 * checksumBytes) : undefined
        const append = readAppendEntries(reader, payloadCrc)
        const { payloadBytesMax } = this.#options
        this.#append = append.payloadBytes > payloadBytesMax ? beginningOf(append, payloadBytesMax) : append
        this.#surplusBytes = append.payloadBytes - this.#append.payloadBytes
        return this.#appendWithPayload(this.#append)
      }
      case typeCodes.appendEntriesResult:
        return { message: readAppendEntriesResult(reader, this.isOfC) }
      case typeCodes.requestVote:
        return { message: readRequestVote(reader) }
      case typeCodes.requestVoteResult:
        return { message: readRequestVoteResult(reader) }
      case typeCodes.timeoutNow:
        return { message: readTimeoutNow(reader) }
      case typeCodes.installSnapshot: {
        const { message, contentBytes } = readInstallSnapshot(reader)
        const contentBytesMax = this.#options.contentBytesMax ?? contentBytesMaxDefault
        if (contentBytes > contentBytesMax)
          throw malformed(`a snapshot of ${contentBytes} bytes; at most ${contentBytesMax} are accepted`)
        this.#contentRemaining = contentBytes
        if (this.#hasChecksums === true) this.#contentCrc = 0
        return { message, content: { byteLength: contentBytes } }
      }
      default:
        throw malformed(`message type ${typeCode}`)
    }
  }

  #appendWithPayload(append: AppendEntriesHead): ReceivedMessage | undefined {
    const { payloadBytes, payloadCrc } = append
    if (this.#queue.length < payloadBytes) {
      this.#queue.gather(payloadBytes)
      if (payloadCrc !== undefined) this.#sumData(this.#queue.gathered)
      return undefined
    }
    this.#append = undefined
    const payload = this.#queue.take(payloadBytes)
    if (payloadCrc !== undefined) {
      this.#sumData(payload)
      if (this.#dataCrc !== payloadCrc) throw damaged('the data of entries')
      this.#dataCrc = this.#dataSummed = 0
    }
    const message = withEntries(append, payload)
    // Of a member of C. A command that cannot be would stop this node when it is applied, and at each start from then on.
    if (this.#crc32 !== undefined && payloadCrc === undefined)
      for (const entry of message.entries) if (entry.type === 'command') decodeCommand(entryData(entry))
    return { message }
  }

  #sumData(begun: Uint8Array | undefined): void {
    if (begun === undefined) return
    this.#dataCrc = this.#crc32!(begun, this.#dataSummed, begun.length, this.#dataCrc)
    this.#dataSummed = begun.length
  }

  /** Bytes of the running content that have not been taken, with those of the checksum behind it. */
  get contentRemaining(): number {
    return this.#contentRemaining + (this.#contentCrc === undefined ? 0 : checksumMessageBytes)
  }

  /** The next piece of the running content, never more than is buffered; undefined: finished, or wait for more. */
  takeContent(): Uint8Array | undefined {
    return this.contentRemaining === 0 ? undefined : this.#guarded(() => this.#takeContent())
  }

  #takeContent(): Uint8Array | undefined {
    if (this.#contentRemaining === 0) return this.#confirmContent()
    const piece = this.#queue.takeSome(this.#contentRemaining)
    if (piece === undefined) return undefined
    this.#contentRemaining -= piece.byteLength
    if (this.#contentCrc !== undefined) this.#contentCrc = crcOf(piece, this.#crc32!, this.#contentCrc)
    return piece
  }

  #confirmContent(): undefined {
    if (this.#queue.length < checksumMessageBytes) return
    const received = this.#read()
    if (received === undefined || !isChecksumOf(this.#contentCrc!, received.message))
      throw damaged('the content of a snapshot')
    this.#contentCrc = undefined
  }
}

function isTypeCode(code: number): boolean {
  return code >= typeCodes.appendEntries && code <= typeCodes.timeoutNow
}
