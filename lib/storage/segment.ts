/**
 * One segment file as memory knows it: which entries it holds and where. Reads the bytes of a whole segment into such
 * an index. Does not open files.
 */
import assert from 'node:assert/strict'
import type { Crc32 } from '../codec/bytes.js'
import {
  batchHeaderBytes,
  batchPreambleBytes,
  beginsWrite,
  diskFormat,
  entryHeaderBytes,
  formatOf,
  isMisplaced,
  isNewerFormat,
  isPlaced,
  readBatchHeader,
  readEntryHeader,
  segmentHeaderBytes,
} from '../codec/data-directory.js'
import { decodeConfiguration, entryFromParts, entryTypeCodes } from '../codec/log-entry.js'
import { messageOf } from '../errors.js'
import type { Configuration, Entry, Index, Term } from '../raft/types.js'
import { newerFormat } from './advice.js'

/** Segments are 8 MiB, or as long as one huge entry; a file beyond is not read. */
export const segmentBytesMax = 2 ** 32 - 2

export interface EntryPlace {
  readonly term: Term
  readonly typeCode: number
  /** Of the data, in the file. */
  readonly offset: number
  readonly byteLength: number
  /** The batch's data checksum before and after this entry: an entry can be checked without its batch. */
  readonly crcBefore: number
  readonly crcAfter: number
}

/** So few are in V8's own heap, and cost no call of the allocator. */
const entriesAtFirst = 8

/** About 33 bytes per entry, in arrays that grow by doubling. */
export class Segment {
  readonly first: Index
  /** Changes when an open segment is closed. */
  name: string
  #count = 0
  #terms = new Float64Array(entriesAtFirst)
  #typeCodes = new Uint8Array(entriesAtFirst)
  #offsets = new Float64Array(entriesAtFirst)
  #byteLengths = new Uint32Array(entriesAtFirst)
  #crcsBefore = new Uint32Array(entriesAtFirst)
  #crcsAfter = new Uint32Array(entriesAtFirst)

  constructor(name: string, first: Index) {
    this.name = name
    this.first = first
  }

  get count(): number {
    return this.#count
  }

  /** `first - 1` while it is empty. */
  get last(): Index {
    return this.first + this.#count - 1
  }

  /** Of the file, up to its last entry. */
  get bytes(): number {
    const last = this.#count - 1
    return last < 0 ? 0 : this.#offsets[last]! + this.#byteLengths[last]!
  }

  push(place: EntryPlace): void {
    const at = this.#count
    if (at === this.#terms.length) this.#grow()
    this.#terms[at] = place.term
    this.#typeCodes[at] = place.typeCode
    this.#offsets[at] = place.offset
    this.#byteLengths[at] = place.byteLength
    this.#crcsBefore[at] = place.crcBefore
    this.#crcsAfter[at] = place.crcAfter
    this.#count = at + 1
  }

  /** For a batch whose checksum is computed after its place is known. */
  setCrcs(index: Index, crcBefore: number, crcAfter: number): void {
    const at = this.#at(index)
    this.#crcsBefore[at] = crcBefore
    this.#crcsAfter[at] = crcAfter
  }

  place(index: Index): EntryPlace {
    const at = this.#at(index)
    return {
      term: this.#terms[at]!,
      typeCode: this.#typeCodes[at]!,
      offset: this.#offsets[at]!,
      byteLength: this.#byteLengths[at]!,
      crcBefore: this.#crcsBefore[at]!,
      crcAfter: this.#crcsAfter[at]!,
    }
  }

  #at(index: Index): number {
    assert(index >= this.first && index <= this.last, 'an entry is looked for in another segment')
    return index - this.first
  }

  #grow(): void {
    const wider = <A extends Float64Array | Uint32Array | Uint8Array>(from: A, to: A): A => {
      to.set(from)
      return to
    }
    const length = this.#terms.length * 2
    this.#terms = wider(this.#terms, new Float64Array(length))
    this.#typeCodes = wider(this.#typeCodes, new Uint8Array(length))
    this.#offsets = wider(this.#offsets, new Float64Array(length))
    this.#byteLengths = wider(this.#byteLengths, new Uint32Array(length))
    this.#crcsBefore = wider(this.#crcsBefore, new Uint32Array(length))
    this.#crcsAfter = wider(this.#crcsAfter, new Uint32Array(length))
  }
}

/** The entry at `place`, with its data as a view of `bytes` at `offset`. Checks nothing. */
export function entryAt(index: Index, place: EntryPlace, bytes: Uint8Array, offset: number): Entry {
  return entryFromParts(index, place.term, place.typeCode, bytes.subarray(offset, offset + place.byteLength))
}

/** Why the rest of a segment could not be read. */
export interface Damage {
  /** Where the batch begins that is not good. */
  readonly offset: number
  readonly problem: string
  /**
   * `torn`: what an interrupted write may leave. `durable`: it was whole once, for a later write follows. `foreign`:
   * checksums are right, but the content is not known, or belongs to another place.
   */
  readonly kind: 'torn' | 'durable' | 'foreign'
}

export interface ScannedSegment {
  readonly segment: Segment
  /** Good ones. */
  readonly batches: number
  /** Where the last good batch ends; 0: not even the format word is there. */
  readonly goodBytes: number
  readonly damage: Damage | undefined
  /** Good batches are followed by nothing but zeros. */
  readonly isTailZero: boolean
}

const zeros = Buffer.alloc(64 * 1024)
const knownTypeCodes: ReadonlySet<number> = new Set(Object.values(entryTypeCodes))

export const viewOf = (bytes: Buffer): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)

export function isAllZero(bytes: Buffer, from: number): boolean {
  for (let at = from; at < bytes.byteLength; at += zeros.byteLength) {
    const piece = bytes.subarray(at, at + zeros.byteLength)
    if (!piece.equals(zeros.subarray(0, piece.byteLength))) return false
  }
  return true
}

/** What no member writes, though its checksums are right. */
function strangeness(
  { term, typeCode, offset, byteLength }: Omit<EntryPlace, 'crcBefore' | 'crcAfter'>,
  bytes: Buffer,
): string | undefined {
  if (!Number.isSafeInteger(term)) return 'an entry of a term beyond 2^53'
  if (byteLength % 8 !== 0 || !knownTypeCodes.has(typeCode))
    return `an entry of type ${typeCode} with ${byteLength} bytes`
  if (typeCode !== entryTypeCodes.configuration) return undefined
  try {
    decodeConfiguration(bytes.subarray(offset, offset + byteLength))
    return undefined
  } catch (cause) {
    return `an entry that holds no configuration: ${messageOf(cause)}`
  }
}

function isWholeBatch(bytes: Buffer, offset: number, crc32: Crc32): boolean {
  const batch = readBatchHeader(bytes, viewOf(bytes), offset, crc32)
  return !('problem' in batch) && crc32(bytes, batch.dataOffset, batch.end, 0) === batch.dataCrc
}

/** No interrupted write leaves that: the first batch begins in the same sector. */
export const lacksOnlyFormat = (bytes: Buffer, { goodBytes }: ScannedSegment, crc32: Crc32): boolean =>
  goodBytes === 0 && isWholeBatch(bytes, segmentHeaderBytes, crc32)

/** It has entries, and does not confirm their numbers, as none of C dqlite's does (decision 26). */
export const isUnplaced = (bytes: Buffer, { segment }: ScannedSegment): boolean =>
  segment.count > 0 && !isPlaced(viewOf(bytes), segment.first)

/** Whether the entries of one segment are the first ones of another, in whatever batches. */
export function isBeginningOf(part: Segment, partBytes: Buffer, whole: Segment, wholeBytes: Buffer): boolean {
  for (let index = part.first; index <= part.last; index++) {
    if (index > whole.last) return false
    const [one, other] = [part.place(index), whole.place(index)]
    if (one.term !== other.term || !dataOf(one, partBytes).equals(dataOf(other, wholeBytes))) return false
  }
  return true
}

const dataOf = ({ offset, byteLength }: EntryPlace, bytes: Buffer): Buffer =>
  bytes.subarray(offset, offset + byteLength)

/** Whether behind the bad batch at `offset` there is a whole one that was written after it was durable. */
function isWrittenLater(bytes: Buffer, view: DataView, offset: number, crc32: Crc32): boolean {
  // The first batch is written with the format word.
  const from = Math.max(offset, segmentHeaderBytes) + 8
  for (let at = from; at + batchHeaderBytes(1) <= bytes.byteLength; at += 8) {
    if (beginsWrite(view, at) && isWholeBatch(bytes, at, crc32)) return true
  }
  return false
}

/**
 * The newest configuration in the whole batches behind the good ones: a hint at who the members were, no part of a log. Its
 * index is too low by the entries whose headers are lost.
 */
export function configurationBehind(
  bytes: Buffer,
  { segment, goodBytes }: ScannedSegment,
  crc32: Crc32,
): { readonly index: Index; readonly configuration: Configuration } | undefined {
  const view = viewOf(bytes)
  let newest: ReturnType<typeof configurationBehind>
  let index = segment.last
  for (let at = goodBytes; at < bytes.byteLength;) {
    const batch = readBatchHeader(bytes, view, at, crc32)
    if ('problem' in batch) {
      at += 8
      continue
    }
    const isWhole = crc32(bytes, batch.dataOffset, batch.end, 0) === batch.dataCrc
    at = batch.dataOffset
    for (let i = 0; i < batch.entries; i++) {
      const place = { ...readEntryHeader(view, batch.headersOffset + i * entryHeaderBytes), offset: at }
      at += place.byteLength
      index++
      if (isWhole && place.typeCode === entryTypeCodes.configuration && strangeness(place, bytes) === undefined)
        newest = { index, configuration: decodeConfiguration(bytes.subarray(place.offset, at)) }
    }
  }
  return newest
}

/**
 * Behind damage: the whole batches that follow each other up to the last byte, whose `entries` may be 0. `counted`: the entries of the
 * file, unless headers are lost.
 */
export function wholeEnd(
  bytes: Buffer,
  { segment, goodBytes }: ScannedSegment,
  crc32: Crc32,
): { readonly offset: number; readonly entries: number; readonly counted: number | undefined } {
  const view = viewOf(bytes)
  let offset = Math.max(goodBytes, segmentHeaderBytes)
  let entries = 0
  let counted: number | undefined = segment.count
  for (let at = offset; at < bytes.byteLength;) {
    const batch = readBatchHeader(bytes, view, at, crc32)
    const hasHeader = !('problem' in batch)
    at = hasHeader ? batch.end : at + 8
    counted = hasHeader && counted !== undefined ? counted + batch.entries : undefined
    if (hasHeader && crc32(bytes, batch.dataOffset, batch.end, 0) === batch.dataCrc) entries += batch.entries
    else [offset, entries] = [at, 0]
  }
  return { offset, entries, counted }
}

/** `isOurs`: it is known not to be of C dqlite. Throws DIRECTORY_FOREIGN if a newer dqlite wrote the segment. */
export function scanSegment(bytes: Buffer, name: string, first: Index, crc32: Crc32, isOurs = false): ScannedSegment {
  const segment = new Segment(name, first)
  let batches = 0
  const view = viewOf(bytes)
  const torn = (offset: number, problem: string): ScannedSegment => {
    const isTailZero = isAllZero(bytes, offset)
    const kind = !isTailZero && isWrittenLater(bytes, view, offset, crc32) ? 'durable' : 'torn'
    return { segment, batches, goodBytes: offset, damage: { offset, problem, kind }, isTailZero }
  }
  if (bytes.byteLength < segmentHeaderBytes) return torn(0, 'the file is too short for its format')
  const format = formatOf(bytes)
  if (isNewerFormat(format)) throw newerFormat(name, format)
  if (format !== BigInt(diskFormat)) return torn(0, `the file begins with format ${format.toString()}`)
  let offset = segmentHeaderBytes
  let saysOtherPlace = false
  while (offset < bytes.byteLength) {
    const batch = readBatchHeader(bytes, view, offset, crc32)
    if ('problem' in batch) return torn(offset, batch.problem)
    if (batches === 0) saysOtherPlace = isMisplaced(view, first)
    if (saysOtherPlace && (isOurs || (batches > 0 && beginsWrite(view, offset)))) {
      const problem = `it does not begin with entry ${first}, so a file before it is gone, or it is another one`
      const damage: Damage = { offset: segmentHeaderBytes, problem, kind: 'foreign' }
      const nothing = new Segment(name, first)
      return { segment: nothing, batches: 0, goodBytes: segmentHeaderBytes, damage, isTailZero: false }
    }
    let crc = 0
    let dataAt = batch.dataOffset
    const places: EntryPlace[] = []
    for (let i = 0; i < batch.entries; i++) {
      const { term, typeCode, byteLength } = readEntryHeader(view, batch.headersOffset + i * entryHeaderBytes)
      const crcAfter = crc32(bytes, dataAt, dataAt + byteLength, crc)
      places.push({ term, typeCode, offset: dataAt, byteLength, crcBefore: crc, crcAfter })
      crc = crcAfter
      dataAt += byteLength
    }
    if (crc !== batch.dataCrc) return torn(offset, 'the data of a batch fails its checksum')
    for (const place of places) {
      const problem = strangeness(place, bytes)
      if (problem !== undefined)
        return { segment, batches, goodBytes: offset, damage: { offset, problem, kind: 'foreign' }, isTailZero: false }
    }
    for (const place of places) segment.push(place)
    offset = batch.end
    batches++
  }
  return { segment, batches, goodBytes: offset, damage: undefined, isTailZero: true }
}

/**
 * The file's content without the entries above `last`, as pieces, and its index. Whole batches stay as they are; of
 * the batch that is cut the checksum is known, because checksums are chained entry by entry.
 */
export function cutSegment(
  bytes: Buffer,
  segment: Segment,
  options: { readonly last: Index; readonly name: string; readonly crc32: Crc32 },
): { readonly pieces: Uint8Array[]; readonly segment: Segment } {
  const { last, name, crc32 } = options
  assert(last >= segment.first && last < segment.last)
  const view = viewOf(bytes)
  const kept = new Segment(name, segment.first)
  let offset = segmentHeaderBytes
  for (let index = segment.first; ;) {
    const batch = readBatchHeader(bytes, view, offset, crc32)
    assert(!('problem' in batch), `${segment.name} was good when it was loaded`)
    const entries = Math.min(batch.entries, last - index + 1)
    if (entries === batch.entries) {
      for (let i = 0; i < entries; i++) kept.push(segment.place(index + i))
      index += entries
      offset = batch.end
      if (index > last) return { pieces: [bytes.subarray(0, offset)], segment: kept }
      continue
    }
    // The headers become shorter, so the data moves up.
    const header = Buffer.from(bytes.subarray(offset, offset + batchPreambleBytes + entries * entryHeaderBytes))
    const moved = (batch.entries - entries) * entryHeaderBytes
    let dataEnd = batch.dataOffset
    let dataCrc = 0
    for (let i = 0; i < entries; i++) {
      const place = segment.place(index + i)
      kept.push({ ...place, offset: place.offset - moved })
      dataEnd = place.offset + place.byteLength
      dataCrc = place.crcAfter
    }
    header.writeBigUInt64LE(BigInt(entries), 8)
    header.writeUInt32LE(crc32(header, 8, header.byteLength, 0), 0)
    header.writeUInt32LE(dataCrc, 4)
    return { pieces: [bytes.subarray(0, offset), header, bytes.subarray(batch.dataOffset, dataEnd)], segment: kept }
  }
}
