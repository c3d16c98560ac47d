/**
 * Little-endian bytes to values and back: the primitives of client-protocol §2, which the disk and the peers share.
 * Knows when bytes run out. Does not know what any field means.
 *
 * Of bytes we ask `length`, which V8 compiles to a load, never `byteLength`, which is a call of some 200 instructions.
 */
import assert from 'node:assert/strict'
import { DqliteError } from '../errors.js'

const wordBytes = 8
const two32 = 2 ** 32
/** A Buffer's own methods count in 31 bits: a dump is longer. */
const bufferOffsetMax = 2 ** 31 - 1
/** To call a search takes as long as to look through twice as many. */
const shortTextBytesMax = 32
/** V8 keeps so much within the object, for nothing: an id or a hash that the caller keeps does not keep 64 KiB of Node's pool. */
const inlineBytesMax = 64
/** Up to here memory of its own would make a row take half as long again. Node would put up to 32 KiB into its pool. */
const pooledBytesMax = 4096

/** Bytes from `n` up to the next whole word. */
export const pad8 = (n: number): number => Math.ceil(n / wordBytes) * wordBytes

const scratch = new DataView(new ArrayBuffer(8))
// A key that decodes to the same string as another one would name somebody else's database: fatal, and no BOM eaten.
const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function malformed(what: string, cause?: unknown): DqliteError {
  return new DqliteError('MALFORMED', what, cause === undefined ? {} : { cause })
}

/** A Buffer over the same memory. */
export const asBuffer = (bytes: Uint8Array): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)

/** CRC-32 of disk-format §2 over `bytes[start, end)`, continuing from `seed`. */
export type Crc32 = (bytes: Uint8Array, start: number, end: number, seed: number) => number

export const u32At = (b: Uint8Array, at: number): number =>
  (b[at]! | (b[at + 1]! << 8) | (b[at + 2]! << 16) | (b[at + 3]! << 24)) >>> 0

/** Reads from the front; every method throws MALFORMED if the bytes end first. Blobs and bytes are views. */
export class ByteReader {
  readonly #bytes: Uint8Array
  #buffer: Buffer | undefined
  offset: number

  constructor(bytes: Uint8Array, offset = 0) {
    assert(offset >= 0 && offset <= bytes.length)
    this.#bytes = bytes
    this.offset = offset
  }

  get remaining(): number {
    return this.#bytes.length - this.offset
  }

  /** Another reader, at the same place. */
  copy(): ByteReader {
    return new ByteReader(this.#bytes, this.offset)
  }

  #take(n: number): number {
    const at = this.offset
    if (n > this.#bytes.length - at) throw malformed(`${n} bytes expected, ${this.#bytes.length - at} left`)
    this.offset = at + n
    return at
  }

  u8(): number {
    return this.#bytes[this.#take(1)]!
  }

  u16(): number {
    const at = this.#take(2)
    return this.#bytes[at]! | (this.#bytes[at + 1]! << 8)
  }

  u32(): number {
    return u32At(this.#bytes, this.#take(4))
  }

  u64(): bigint {
    if (this.remaining < 8) this.#take(8)
    const low = this.u32()
    const high = this.u32()
    // To make a BigInt costs a call; most ids of databases are 0.
    if (high === 0) return low === 0 ? 0n : BigInt(low)
    return (BigInt(high) << 32n) | BigInt(low)
  }

  /** A u64 that counts something here: terms, indexes, lengths. Above 2^53 it cannot be true. */
  index(): number {
    if (this.remaining < 8) this.#take(8)
    const low = this.u32()
    const high = this.u32()
    if (high >= 2 ** 21) throw malformed('a number beyond 2^53')
    return high * two32 + low
  }

  i64(): bigint {
    return BigInt.asIntN(64, this.u64())
  }

  /** An i64 without the cost of a BigInt. Exact if it is a safe integer. */
  roundedI64(): number {
    const at = this.#take(8)
    return (u32At(this.#bytes, at + 4) | 0) * two32 + u32At(this.#bytes, at)
  }

  f64(): number {
    if (this.remaining < 8) this.#take(8)
    scratch.setUint32(0, this.u32(), true)
    scratch.setUint32(4, this.u32(), true)
    return scratch.getFloat64(0, true)
  }

  #nextNul(): number {
    const bytes = this.#bytes
    const nearEnd = Math.min(this.offset + shortTextBytesMax, bytes.length)
    for (let at = this.offset; at < nearEnd; at++) if (bytes[at] === 0) return at
    // A Buffer's own search is much faster.
    const at =
      bytes.length <= bufferOffsetMax
        ? bytes.indexOf(0, this.offset)
        : Uint8Array.prototype.indexOf.call(bytes, 0, this.offset)
    if (at < 0) throw malformed('a text without NUL')
    return at
  }

  /** The bytes of a text without its NUL and padding. No NUL in what is left: malformed (client-protocol §2). */
  textBytes(): Uint8Array {
    return this.#bytes.subarray(this.offset, this.skipText())
  }

  /** Gives where its NUL is. */
  skipText(): number {
    const end = this.#nextNul()
    // The padding must be there, whatever it holds.
    this.#take(pad8(end - this.offset + 1))
    return end
  }

  /** For people: bytes that are not UTF-8 become U+FFFD. */
  text(): string {
    if (this.#bytes.length > bufferOffsetMax) return asBuffer(this.textBytes()).toString('utf8')
    // A view costs more than a short string.
    return (this.#buffer ??= asBuffer(this.#bytes)).toString('utf8', this.offset, this.skipText())
  }

  /** For comparing: database names and addresses. Bytes that are not UTF-8 are malformed. */
  name(): string {
    return decodeName(this.textBytes())
  }

  /** The name of a replicated database: what others have committed cannot be refused. See `decodeKey`. */
  key(): string {
    return decodeKey(this.textBytes())
  }

  blob(): Uint8Array {
    const length = this.index()
    const at = this.#take(pad8(length))
    return this.#bytes.subarray(at, at + length)
  }

  /** For who keeps it: a view would keep the whole message alive. */
  blobCopy(): Buffer {
    const length = this.index()
    const at = this.#take(pad8(length))
    const isPooled = length > inlineBytesMax && length <= pooledBytesMax
    const copy = isPooled ? Buffer.allocUnsafe(length) : Buffer.allocUnsafeSlow(length)
    // To make a view takes longer than to copy a few bytes.
    if (length <= inlineBytesMax) for (let i = 0; i < length; i++) copy[i] = this.#bytes[at + i]!
    else copy.set(this.#bytes.subarray(at, at + length))
    return copy
  }

  bytes(n: number): Uint8Array {
    assert(Number.isSafeInteger(n) && n >= 0)
    const at = this.#take(n)
    return this.#bytes.subarray(at, at + n)
  }

  /** Gives where they began. */
  skip(n: number): number {
    return this.#take(n)
  }

  /** Bytes up to the next NUL, which is skipped; no padding. */
  nulTerminated(): Uint8Array {
    const start = this.offset
    const end = this.#nextNul()
    this.offset = end + 1
    return this.#bytes.subarray(start, end)
  }
}

/** Bytes as a string that no other bytes decode to. */
export function decodeName(bytes: Uint8Array): string {
  try {
    return strictUtf8.decode(bytes)
  } catch (cause) {
    throw malformed('a name that is not UTF-8', cause)
  }
}

/**
 * A name of any bytes as a string, one to one: UTF-8, or NUL and a character per byte where it is not UTF-8. C members
 * take such names from their clients; ours does not (NUL is in no name that it accepts).
 */
export function decodeKey(bytes: Uint8Array): string {
  try {
    return strictUtf8.decode(bytes)
  } catch {
    return `\0${asBuffer(bytes).toString('latin1')}`
  }
}

export const encodeKey = (key: string): Buffer =>
  key.startsWith('\0') ? Buffer.from(key.slice(1), 'latin1') : Buffer.from(key)

function putU32(b: Uint8Array, at: number, v: number): void {
  b[at] = v
  b[at + 1] = v >>> 8
  b[at + 2] = v >>> 16
  b[at + 3] = v >>> 24
}

const empty = Buffer.alloc(0)

/** Behind a large value: for its padding and some small ones, all would be copied again, to twice the memory. */
const spareBytes = 256

/** Grows as it is written; `finish` gives the memory away without a copy. */
export class ByteWriter {
  #buffer: Buffer
  #length = 0

  constructor(initialBytes = 128) {
    this.#buffer = Buffer.allocUnsafe(initialBytes)
  }

  get length(): number {
    return this.#length
  }

  #room(n: number): number {
    const at = this.#length
    if (at + n > this.#buffer.length) {
      const larger = Buffer.allocUnsafe(Math.max(at + n + spareBytes, this.#buffer.length * 2))
      this.#buffer.copy(larger, 0, 0, at)
      this.#buffer = larger
    }
    this.#length = at + n
    return at
  }

  u8(v: number): this {
    const at = this.#room(1)
    this.#buffer.writeUInt8(v, at)
    return this
  }

  u16(v: number): this {
    const at = this.#room(2)
    this.#buffer.writeUInt16LE(v, at)
    return this
  }

  u32(v: number): this {
    const at = this.#room(4)
    this.#buffer.writeUInt32LE(v, at)
    return this
  }

  u64(v: number | bigint): this {
    if (typeof v === 'number') assert(Number.isSafeInteger(v) && v >= 0, 'a u64 is a whole number from 0 to 2^53')
    const at = this.#room(8)
    if (typeof v === 'number') {
      putU32(this.#buffer, at, v >>> 0)
      putU32(this.#buffer, at + 4, (v / two32) >>> 0)
    } else this.#buffer.writeBigUInt64LE(v, at)
    return this
  }

  i64(v: bigint): this {
    const at = this.#room(8)
    this.#buffer.writeBigInt64LE(v, at)
    return this
  }

  f64(v: number): this {
    const at = this.#room(8)
    this.#buffer.writeDoubleLE(v, at)
    return this
  }

  /** The bytes of the text up to its first NUL (the wire cannot say more), one NUL, zeros up to a whole word. */
  text(s: string | Uint8Array): this {
    if (typeof s !== 'string') {
      const nul = s.indexOf(0)
      const bytes = nul < 0 ? s : s.subarray(0, nul)
      this.raw(bytes)
      return this.zeros(pad8(bytes.length + 1) - bytes.length)
    }
    const nul = s.indexOf('\0')
    const text = nul < 0 ? s : s.slice(0, nul)
    const byteLength = Buffer.byteLength(text)
    const at = this.#room(byteLength)
    this.#buffer.write(text, at, byteLength, 'utf8')
    return this.zeros(pad8(byteLength + 1) - byteLength)
  }

  blob(b: Uint8Array): this {
    this.u64(b.length)
    this.raw(b)
    return this.zeros(pad8(b.length) - b.length)
  }

  raw(b: Uint8Array): this {
    const at = this.#room(b.length)
    this.#buffer.set(b, at)
    return this
  }

  zeros(n: number): this {
    const at = this.#room(n)
    // Padding, nearly always: a call of `fill` costs more.
    if (n <= 8) for (let i = at; i < at + n; i++) this.#buffer[i] = 0
    else this.#buffer.fill(0, at, at + n)
    return this
  }

  /** A byte that was written before it was known. */
  patch(at: number, v: number): void {
    assert(at < this.#length)
    this.#buffer[at] = v
  }

  finish(): Buffer {
    const result = this.#length === this.#buffer.length ? this.#buffer : this.#buffer.subarray(0, this.#length)
    this.#buffer = empty
    this.#length = 0
    return result
  }
}

/** Bytes in order. Mostly there is one piece. */
export type Pieces = readonly Buffer[]

export const joined = (pieces: Pieces): Buffer => (pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces))

export const lengthOf = (pieces: readonly Uint8Array[]): number => pieces.reduce((sum, { length }) => sum + length, 0)

/** Fewer cost less to copy than to send on their own. */
export const lentBytesMin = 256 * 1024

/**
 * Does not copy large bytes: they become pieces of the result, and must stay as they are for as long as that is used. `length` and
 * `patch` count only what was copied.
 */
export class GatherWriter extends ByteWriter {
  #lent: { readonly at: number; readonly bytes: Buffer }[] | undefined

  override raw(b: Uint8Array): this {
    if (b.length < lentBytesMin) return super.raw(b)
    this.#lent ??= []
    this.#lent.push({ at: this.length, bytes: asBuffer(b) })
    return this
  }

  /** None is empty, unless it is the only one. */
  finishInPieces(): Pieces {
    const copied = super.finish()
    if (this.#lent === undefined) return [copied]
    const pieces: Buffer[] = []
    let from = 0
    for (const { at, bytes } of this.#lent.splice(0)) {
      pieces.push(copied.subarray(from, at), bytes)
      from = at
    }
    pieces.push(copied.subarray(from))
    return pieces.filter(({ length }) => length > 0)
  }

  override finish(): Buffer {
    return joined(this.finishInPieces())
  }
}

// Chunks below this are copied together, so that a peer who sends single bytes costs bytes and not objects.
const smallChunkBytes = 1024
const blockBytes = 16 * 1024
// From here on a message is put together while it arrives: to do it at its end would hold the loop.
const gatherBytesMin = 1024 * 1024
const gatherFraction = 64

/**
 * Received chunks in order, taken from the front in any sizes. What lies within one chunk is taken as a view; what
 * spans several is copied once, when all of it is there. Takes ownership of the chunks pushed.
 */
export class ByteQueue {
  #chunks: Uint8Array[] = []
  #head = 0
  #offset = 0
  #length = 0
  #block = Buffer.alloc(0)
  #blockUsed = 0
  /** The front of the queue, while there is one: whole when `#gathered` is its length. */
  #gather: Buffer | undefined
  #gathered = 0

  get length(): number {
    return this.#length
  }

  push(chunk: Uint8Array): void {
    const n = chunk.length
    if (n === 0) return
    const gather = this.#gather
    if (gather !== undefined && this.#gathered < gather.length) return this.#pushGathered(gather, chunk)
    if (this.#length > 0 && n < smallChunkBytes) this.#pushSmall(chunk)
    else this.#chunks.push(chunk)
    this.#length += n
  }

  /**
   * The next `n` bytes will be taken at once, and have not all come yet: a large piece gets its memory as soon as some of
   * it is there. The system gives memory page by page, so that who announces much and sends little costs little.
   */
  gather(n: number): void {
    if (n < gatherBytesMin || this.#gather !== undefined || this.#length < n / gatherFraction) return
    assert(this.#length < n)
    const gather = Buffer.allocUnsafeSlow(n)
    const before = this.#length
    // Not by `take`, which would put megabytes together in fresh memory first.
    for (let at = 0; at < before; at = before - this.#length) gather.set(this.takeSome(before)!, at)
    this.#gather = gather
    this.#gathered = this.#length = before
  }

  /** What has come of the piece that `gather` has announced; undefined: nothing is put together yet. */
  get gathered(): Uint8Array | undefined {
    return this.#gather?.subarray(0, this.#gathered)
  }

  /**
   * Where the next `n` bytes belong, if they are all of that piece. Who puts them there, and pushes this view, spares a copy and
   * as much garbage as the piece is large.
   */
  placeFor(n: number): Buffer | undefined {
    const end = this.#gathered + n
    return this.#gather !== undefined && end <= this.#gather.length
      ? this.#gather.subarray(this.#gathered, end)
      : undefined
  }

  #pushGathered(gather: Buffer, chunk: Uint8Array): void {
    const part = chunk.subarray(0, gather.length - this.#gathered)
    if (part.buffer !== gather.buffer) gather.set(part, this.#gathered)
    this.#gathered += part.byteLength
    this.#length += part.byteLength
    this.push(chunk.subarray(part.byteLength))
  }

  #pushSmall(chunk: Uint8Array): void {
    const n = chunk.length
    if (this.#blockUsed + n > this.#block.length) {
      this.#block = Buffer.allocUnsafeSlow(blockBytes)
      this.#blockUsed = 0
    }
    const start = this.#blockUsed
    this.#block.set(chunk, start)
    this.#blockUsed = start + n
    // Bytes behind the last piece of this block lengthen that piece; views handed out before keep theirs.
    const last = this.#chunks.at(-1)
    if (start > 0 && last !== undefined && last.buffer === this.#block.buffer)
      this.#chunks[this.#chunks.length - 1] = this.#block.subarray(last.byteOffset - this.#block.byteOffset, start + n)
    else this.#chunks.push(this.#block.subarray(start, start + n))
  }

  /** The next `n` bytes without taking them. */
  peek(n: number): Uint8Array {
    assert(n <= this.#length)
    if (this.#gather !== undefined) {
      assert(n <= this.#gathered)
      return this.#gather.subarray(0, n)
    }
    const head = this.#chunks[this.#head]
    if (head !== undefined && head.length - this.#offset >= n) return head.subarray(this.#offset, this.#offset + n)
    const result = Buffer.allocUnsafe(n)
    let at = 0
    let offset = this.#offset
    for (let i = this.#head; at < n; i++) {
      const chunk = this.#chunks[i]!
      const part = Math.min(n - at, chunk.length - offset)
      result.set(chunk.subarray(offset, offset + part), at)
      at += part
      offset = 0
    }
    return result
  }

  /** The word at the front, without a view of it. */
  peekWord(): { readonly low: number; readonly high: number } {
    const head = this.#chunks[this.#head]
    if (head === undefined || head.length - this.#offset < wordBytes) {
      const bytes = this.peek(wordBytes)
      return { low: u32At(bytes, 0), high: u32At(bytes, 4) }
    }
    return { low: u32At(head, this.#offset), high: u32At(head, this.#offset + 4) }
  }

  take(n: number): Uint8Array {
    const result = this.peek(n)
    this.skip(n)
    return result
  }

  /** At most `n` bytes, as much as one chunk has: never copies. */
  takeSome(n: number): Uint8Array | undefined {
    if (this.#gather !== undefined) return this.take(Math.min(n, this.#gathered))
    const head = this.#chunks[this.#head]
    if (head === undefined || n === 0) return undefined
    return this.take(Math.min(n, head.length - this.#offset))
  }

  skip(n: number): void {
    assert(n <= this.#length)
    this.#length -= n
    if (this.#gather !== undefined) {
      // Taken whole, or given up with all that has come of it.
      assert(n === this.#gathered)
      this.#gather = undefined
      this.#gathered = 0
      return
    }
    let left = n
    while (left > 0) {
      const rest = this.#chunks[this.#head]!.length - this.#offset
      if (left < rest) {
        this.#offset += left
        return
      }
      left -= rest
      this.#offset = 0
      this.#chunks[this.#head++] = empty // no limit counts it any more
    }
    if (this.#head === this.#chunks.length) {
      this.#chunks = []
      this.#head = 0
    } else if (this.#head > 64 && this.#head * 2 > this.#chunks.length) {
      this.#chunks.splice(0, this.#head)
      this.#head = 0
    }
  }
}
