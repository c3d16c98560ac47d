/**
 * Turns a database as a member dumps it into one plain SQLite file: the transactions of its write-ahead log go into the
 * main file, and the header says that it needs no log. Knows SQLite's published file format. Opens no files.
 *
 *   WAL: header of 32 bytes ─ 0 magic · 8 page size · 16 salts · 24 checksum of these 24 bytes
 *        then frames ─ 0 page · 4 size in pages after a commit, else 0 · 8 salts · 16 checksum so far · 24 the page
 */
import { DqliteError } from '../errors.js'

const headerBytes = 32
const frameHeaderBytes = 24
const magicLittle = 0x377f0682
/** Bytes 18 and 19 of the main file: 2 means that there is a WAL, 1 that there is none. */
const writeVersionAt = 18
const withoutWal = 0x0101
const magicText = 'SQLite format 3\0'

/** Throws DATA_CORRUPT. Gives `main` itself, changed, where it is long enough. */
export function mergeWal(main: Uint8Array, wal: Uint8Array): Buffer {
  let file = Buffer.from(main.buffer, main.byteOffset, main.byteLength)
  if (wal.byteLength > 0) file = applyWal(file, Buffer.from(wal.buffer, wal.byteOffset, wal.byteLength))
  if (file.length === 0) return file
  checkSize(file)
  file.writeUInt16BE(withoutWal, writeVersionAt)
  return file
}

function checkSize(file: Buffer): void {
  if (file.length < 512 || file.toString('latin1', 0, 16) !== magicText)
    throw new DqliteError('DATA_CORRUPT', 'what the member sent is no SQLite database')
  const pageBytes = pageBytesOf(file)
  const pages = file.readUInt32BE(28)
  if (pages * pageBytes !== file.length)
    throw new DqliteError(
      'DATA_CORRUPT',
      `the database has ${pages} pages of ${pageBytes} bytes by its header, but ${file.length} bytes`,
    )
}

/** 1 means 65536. */
export const pageBytesOf = (file: Buffer): number => (file.readUInt16BE(16) === 1 ? 65_536 : file.readUInt16BE(16))

function applyWal(main: Buffer, wal: Buffer): Buffer {
  const broken = (why: string): DqliteError =>
    new DqliteError('DATA_CORRUPT', `the write-ahead log that the member sent ${why}`)
  if (wal.length < headerBytes) throw broken('has no header')
  const magic = wal.readUInt32BE(0)
  if (magic !== magicLittle && magic !== magicLittle + 1) throw broken('begins with a wrong number')
  const isLittle = magic === magicLittle
  const pageBytes = wal.readUInt32BE(8)
  if (pageBytes < 512 || pageBytes > 65_536 || (pageBytes & (pageBytes - 1)) !== 0)
    throw broken(`has pages of ${pageBytes} bytes`)
  const sum = new WalChecksum(isLittle)
  sum.add(wal, 0, 24)
  if (!sum.is(wal, 24)) throw broken('has a header with a wrong checksum')
  const salts = wal.subarray(16, 24)
  const committed = new Map<number, number>()
  let open: [page: number, at: number][] = []
  let sizePages: number | undefined
  for (let at = headerBytes; at + frameHeaderBytes + pageBytes <= wal.length; at += frameHeaderBytes + pageBytes) {
    sum.add(wal, at, 8)
    sum.add(wal, at + frameHeaderBytes, pageBytes)
    if (!salts.equals(wal.subarray(at + 8, at + 16))) {
      // The end of the log, as SQLite finds it: what follows is of an older one. Unless the sum, which leaves the salts out, goes on.
      if (sum.is(wal, at + 16)) throw broken('has a frame with a wrong salt')
      break
    }
    // For SQLite an interrupted write, and the end, too. A member's log is in memory and has none: commits would be left out.
    if (!sum.is(wal, at + 16)) throw broken('has a frame with a wrong checksum')
    open.push([wal.readUInt32BE(at), at + frameHeaderBytes])
    const pagesAfterCommit = wal.readUInt32BE(at + 4)
    if (pagesAfterCommit === 0) continue
    for (const [page, from] of open) committed.set(page, from)
    open = []
    sizePages = pagesAfterCommit
  }
  if (sizePages === undefined) return main
  // As SQLite's checkpoint has it: every page comes from one of the two, but for that of the locks, which is never written.
  if ((sizePages - 1) * pageBytes > main.length + wal.length)
    throw broken(`announces ${sizePages} pages, more than were sent`)
  const file = Buffer.alloc(sizePages * pageBytes)
  main.copy(file, 0, 0, Math.min(main.length, file.length))
  for (const [page, from] of committed)
    if (page >= 1 && page <= sizePages) wal.copy(file, (page - 1) * pageBytes, from, from + pageBytes)
  return file
}

/** The two running sums of SQLite's log; the magic says how words are read, sums are stored big-endian. */
class WalChecksum {
  readonly #isLittle: boolean
  #s0 = 0
  #s1 = 0

  constructor(isLittle: boolean) {
    this.#isLittle = isLittle
  }

  add(bytes: Buffer, from: number, length: number): void {
    const view = new DataView(bytes.buffer, bytes.byteOffset + from, length)
    for (let i = 0; i < length; i += 8) {
      this.#s0 = (this.#s0 + view.getUint32(i, this.#isLittle) + this.#s1) >>> 0
      this.#s1 = (this.#s1 + view.getUint32(i + 4, this.#isLittle) + this.#s0) >>> 0
    }
  }

  is(bytes: Buffer, at: number): boolean {
    return bytes.readUInt32BE(at) === this.#s0 && bytes.readUInt32BE(at + 4) === this.#s1
  }
}
