/**
 * The log on disk: appends, cuts its end, forgets its beginning, and reads entries back from their segments. Knows which
 * file holds which entry; does not know why entries are cut (Raft's rules are raft/'s).
 */
import assert from 'node:assert/strict'
import path from 'node:path'
import { closedSegmentName } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Entry, Index } from '../raft/types.js'
import { TurnwiseCrc } from '../turnwise-crc.js'
import { crc32 } from './addon-storage.js'
import {
  type AppendWriter,
  type Disk,
  diskFailed,
  isMissing,
  readFully,
  readWhole,
  writeNew,
  unlessMissing,
} from './disk.js'
import type { Room } from './room.js'
import { SegmentWriter } from './segment-writer.js'
import { type Segment, cutSegment, entryAt } from './segment.js'
import { UsedFiles } from './used-files.js'

/** One read of a segment file; a single entry may be larger. */
const readPieceBytesMax = 4 * 1024 * 1024
/** Old segments kept for reuse, 8 GiB; further ones are freed. A busy log takes them all until the next snapshot. */
const usedSegmentsMax = 1024

export interface LogStore {
  /** Resolves when durable, in the order of calls. After a failure everything is refused. */
  append(entries: readonly Entry[]): Promise<void>
  /** Forgets the entries above `index`. Later appends wait for it. */
  truncateAfter(index: Index): Promise<void>
  /** Entries from `first` on, up to `last` or `bytesMax`, at least one, all with data. */
  read(first: Index, last: Index, bytesMax: number): Promise<Entry[]>
  /** A snapshot makes the entries below `upTo` superfluous: segments that hold nothing else are deleted. */
  compact(upTo: Index): Promise<void>
  /** An installed snapshot replaces the log: drops all entries and continues at `next`. */
  reset(next: Index): Promise<void>
  readonly lastIndex: Index
  /** On disk, and what they take there. */
  readonly entries: number
  readonly bytes: number
  /** It is in far more files than its size needs: each run that has written leaves one, and a start reads them all. */
  readonly isFragmented: boolean
  /** That the disk has answered; a large entry takes many. */
  readonly writes: number
  /** Grows while a read comes forward, however long all of it takes. */
  readonly readSteps: number
}

/** Beyond it the log is fragmented. */
const smallSegmentsMax = 500

export interface LogStoreOptions {
  readonly disk: Disk
  readonly dir: string
  readonly device: AppendWriter
  readonly segmentBytes: number
  /** Closed segments, contiguous, in order. */
  readonly segments: readonly Segment[]
  /** Closed segments before them that belong to no contiguous log; deleted with the next compaction. */
  readonly stale: readonly string[]
  readonly next: Index
  readonly room: Room
  readonly onWarning: (text: string) => void
}

export class DiskLogStore implements LogStore {
  readonly #disk: Disk
  readonly #dir: string
  readonly #segmentBytes: number
  readonly #room: Room
  readonly #writer: SegmentWriter
  readonly #usedSegments: UsedFiles
  /** Being read, by how many: their files must stay what they are. */
  readonly #readers = new Map<Segment, number>()
  /** Under way. A truncation waits for them: it moves entries that stay to another file. */
  readonly #reads = new Set<Promise<unknown>>()
  #readSteps = 0
  readonly #onWarning: (text: string) => void
  /** Contiguous, in order; open ones at the end. */
  #segments: Segment[]
  readonly #open = new Set<Segment>()
  #stale: string[]
  #lastIndex: Index
  /** Ends when the last truncation or reset asked for has: appends go behind it. `undefined`: none runs. */
  #gate: Promise<void> | undefined
  /** Truncations, resets and compactions, one after the other. */
  #maintenance: Promise<void> = Promise.resolve()
  #failed: DqliteError | undefined

  constructor(options: LogStoreOptions) {
    this.#disk = options.disk
    this.#dir = options.dir
    this.#onWarning = options.onWarning
    this.#segments = [...options.segments]
    this.#stale = [...options.stale]
    this.#lastIndex = options.next - 1
    this.#segmentBytes = options.segmentBytes
    this.#room = options.room
    this.#usedSegments = new UsedFiles({
      ...options,
      leftovers: options.room.leftovers,
      kind: 'old-segment',
      filesMax: usedSegmentsMax,
    })
    this.#room.addSweeper(() => this.#usedSegments.giveUp())
    this.#writer = new SegmentWriter({
      ...options,
      usedSegments: this.#usedSegments,
      onOpened: (segment) => {
        this.#segments.push(segment)
        this.#open.add(segment)
      },
      onClosed: (segment) => this.#open.delete(segment),
      onFailed: (error) => this.#fail(error),
    })
  }

  /** Begins to prepare segments. */
  start(): void {
    this.#writer.start()
  }

  get lastIndex(): Index {
    return this.#lastIndex
  }

  get entries(): number {
    return this.#segments.reduce((sum, segment) => sum + segment.count, 0)
  }

  get readSteps(): number {
    return this.#readSteps
  }

  readonly #onReadStep = (): void => void this.#readSteps++

  get writes(): number {
    return this.#writer.writes
  }

  get bytes(): number {
    return this.#segments.reduce((sum, segment) => sum + segment.bytes, 0)
  }

  get isFragmented(): boolean {
    return this.#segments.filter(({ bytes }) => bytes < this.#segmentBytes / 16).length > smallSegmentsMax
  }

  append(entries: readonly Entry[]): Promise<void> {
    if (this.#failed !== undefined) return Promise.reject(this.#failed)
    for (const [i, entry] of entries.entries())
      assert.equal(entry.index, this.#lastIndex + 1 + i, 'entries follow the end of the log')
    this.#lastIndex += entries.length
    if (this.#gate === undefined) return this.#writer.append(entries)
    // Behind a truncation the entries are encoded when it is done; what is asked for later goes behind them.
    let written: Promise<void> = Promise.resolve()
    const submitted = this.#gate.then(() => {
      written = this.#writer.append(entries)
      written.catch(() => undefined) // told below
    })
    this.#setGate(submitted)
    return submitted.then(() => written)
  }

  /** Every entry appended so far will be in a closed segment, which a snapshot needs (disk-format §7.1). */
  async barrier(): Promise<void> {
    await this.#gate
    await this.#writer.barrier()
  }

  get isCloseHeldUp(): boolean {
    return this.#writer.isCloseHeldUp
  }

  /** Every entry appended so far will be durable. */
  async drain(): Promise<void> {
    await this.#gate
    await this.#writer.drain()
  }

  truncateAfter(index: Index): Promise<void> {
    if (this.#failed !== undefined) return Promise.reject(this.#failed)
    if (index >= this.#lastIndex) return this.#gate ?? Promise.resolve()
    assert(index >= 0)
    this.#lastIndex = index
    return this.#exclusively(`truncate the log after entry ${index}`, () => this.#truncate(index))
  }

  reset(next: Index): Promise<void> {
    if (this.#failed !== undefined) return Promise.reject(this.#failed)
    assert(next >= 1)
    this.#lastIndex = next - 1
    return this.#exclusively(`empty the log for entry ${next}`, async () => {
      while (this.#segments.length > 0) await this.#unlinkLast()
      await this.#room.insist('delete old segments', () => this.#unlinkStale())
      this.#writer.continueAt(next)
    })
  }

  async compact(upTo: Index): Promise<void> {
    if (this.#failed !== undefined) throw this.#failed
    await this.#inTurn(async () => {
      const old = new Map<string, Segment>()
      try {
        // The newest closed segment stays: the index of an open one's first entry is that of the closed one before it,
        // or the snapshot's, which may be another (disk-format §4.3).
        while (this.#segments.length > 1 && this.#segments[0]!.last < upTo && this.#isFollowedByClosed()) {
          const segment = this.#segments.shift()!
          old.set(path.join(this.#dir, segment.name), segment)
        }
        await this.#usedSegments.put([...old.keys()], (file) => this.#isReusable(old.get(file)!))
        await this.#unlinkStale()
      } catch (cause) {
        // Those that are still there go the next time. Forgotten, they would be the log of a later start.
        this.#stale.push(...[...old.values()].map(({ name }) => name))
        throw diskFailed('delete old segments', cause)
      }
    })
  }

  read(first: Index, last: Index, bytesMax: number): Promise<Entry[]> {
    const read = this.#read(first, last, bytesMax)
    this.#reads.add(read)
    return read.finally(() => this.#reads.delete(read))
  }

  async #read(first: Index, last: Index, bytesMax: number): Promise<Entry[]> {
    assert(first >= 1 && first <= last)
    await this.#gate
    assert(last <= this.#lastIndex, `entry ${last} is not in the log`)
    if (last > this.#writer.durable) await this.#writer.drain()
    const entries: Entry[] = []
    const crc = new TurnwiseCrc(crc32, this.#onReadStep)
    let bytes = 0
    for (let index = first; index <= last;) {
      const segment = this.#segmentOf(index)
      const from = segment.place(index)
      if (entries.length > 0 && bytes + from.byteLength > bytesMax) break
      // As much of this segment as is wanted, in one read.
      let end = from.offset + from.byteLength
      let until = index
      bytes += from.byteLength
      for (const lastHere = Math.min(last, segment.last); until < lastHere; until++) {
        const next = segment.place(until + 1)
        const nextEnd = next.offset + next.byteLength
        if (bytes + next.byteLength > bytesMax || nextEnd - from.offset > readPieceBytesMax) break
        bytes += next.byteLength
        end = nextEnd
      }
      const data = await this.#readRange(segment, from.offset, end)
      for (; index <= until; index++) {
        const place = segment.place(index)
        const offset = place.offset - from.offset
        crc.value = place.crcBefore
        await crc.add(data, offset, offset + place.byteLength)
        if (crc.value !== place.crcAfter)
          throw new DqliteError('DATA_CORRUPT', `entry ${index} in ${segment.name} fails its checksum`)
        entries.push(entryAt(index, place, data, offset))
      }
    }
    return entries
  }

  /** Waits for what runs, closes open segments, removes prepared ones. */
  async close(): Promise<void> {
    await this.#maintenance
    await Promise.allSettled(this.#reads) // told to who asked
    await this.#writer.close()
    await this.#usedSegments.close()
    this.#failed ??= new DqliteError('CLOSED', 'the log is closed')
  }

  // ---------------------------------------------------------------------------------------------------- internals

  #fail(error: DqliteError): void {
    this.#failed ??= error
  }

  /** Runs `job` after every maintenance asked for before. */
  #inTurn(job: () => Promise<void>): Promise<void> {
    const run = this.#maintenance.then(async () => {
      if (this.#failed !== undefined) throw this.#failed
      await job()
    })
    this.#maintenance = run.catch(() => undefined) // told to who asked
    return run
  }

  /** As inTurn, with everything durable, closed and read before, and appends and reads waiting until after. */
  #exclusively(what: string, job: () => Promise<void>): Promise<void> {
    // The writes asked for before this call reach the writer before it is drained: they hang on the older gate.
    const before = this.#gate ?? Promise.resolve()
    // Later ones wait for us.
    const reads = Promise.allSettled(this.#reads)
    const run = before.then(() =>
      this.#inTurn(async () => {
        try {
          await this.#writer.drain()
          await this.#writer.barrier()
          await reads
          await job()
        } catch (cause) {
          const error = diskFailed(what, cause)
          this.#fail(error)
          throw error
        }
      }),
    )
    this.#setGate(run)
    return run
  }

  #setGate(gate: Promise<void>): void {
    this.#gate = gate
    const clear = (): void => {
      if (this.#gate === gate) this.#gate = undefined
    }
    gate.then(clear, clear)
  }

  /** Entries above `index` go. At every moment the files are a contiguous log, cut or not (disk-format §4.6). */
  async #truncate(index: Index): Promise<void> {
    const keeper = this.#segments.find((segment) => segment.first <= index && index < segment.last)
    let cut: Segment | undefined
    if (keeper !== undefined) {
      const bytes = await readWhole(this.#disk, path.join(this.#dir, keeper.name), Number.MAX_SAFE_INTEGER - 1)
      if (bytes === undefined) throw new Error(`${keeper.name} is missing`)
      const name = closedSegmentName(keeper.first, index)
      const short = cutSegment(bytes, keeper, { last: index, name, crc32 })
      await this.#room.insist(`cut ${keeper.name}`, () => writeNew(this.#disk, this.#dir, name, short.pieces))
      cut = short.segment
    }
    // What comes next takes its number from the last closed segment, and that must not be one of these.
    if (this.#stale.length > 0) await this.#room.insist('delete old segments', () => this.#unlinkStale())
    // From the end, each made durable before the next: what remains is contiguous whichever unlinks survive a crash.
    while (this.#segments.length > 0 && this.#segments.at(-1)!.last > index) await this.#unlinkLast()
    if (cut !== undefined) this.#segments.push(cut)
    this.#writer.continueAt(index + 1)
  }

  async #unlinkLast(): Promise<void> {
    const segment = this.#segments.at(-1)!
    // Even that takes room, where the file system copies what it changes.
    await this.#room.insist(`delete ${segment.name}`, () => this.#disk.unlink(path.join(this.#dir, segment.name)))
    await this.#disk.syncDirectory(this.#dir)
    this.#segments.pop()
  }

  async #unlinkStale(): Promise<void> {
    for (const name of this.#stale) {
      await this.#disk.unlink(path.join(this.#dir, name)).catch(unlessMissing)
    }
    if (this.#stale.length > 0) {
      await this.#disk.syncDirectory(this.#dir)
      this.#onWarning(`${this.#stale.length} old segments that belonged to no log were deleted`)
    }
    this.#stale = []
  }

  /** Nobody reads it, and it is not one that grew for a large batch. */
  #isReusable(segment: Segment): boolean {
    return !this.#readers.has(segment) && segment.bytes <= this.#segmentBytes
  }

  /** The second segment is closed. */
  #isFollowedByClosed(): boolean {
    return !this.#open.has(this.#segments[0]!) && !this.#open.has(this.#segments[1]!)
  }

  #segmentOf(index: Index): Segment {
    let low = 0
    let high = this.#segments.length
    while (high - low > 1) {
      const middle = (low + high) >>> 1
      if (this.#segments[middle]!.first <= index) low = middle
      else high = middle
    }
    const segment = this.#segments[low]
    if (segment === undefined || index < segment.first || index > segment.last)
      throw new DqliteError('NOT_FOUND', `entry ${index} is not in the log any more`)
    return segment
  }

  async #readRange(segment: Segment, start: number, end: number): Promise<Buffer> {
    this.#readers.set(segment, (this.#readers.get(segment) ?? 0) + 1)
    try {
      const file = await this.#openForReading(segment)
      try {
        const bytes = Buffer.allocUnsafe(end - start)
        const n = await readFully(file, bytes, start, this.#onReadStep)
        if (n < bytes.byteLength)
          throw new DqliteError('DATA_CORRUPT', `${segment.name} ends at ${start + n}, before its last entry`)
        return bytes
      } finally {
        await file.close()
      }
    } catch (cause) {
      if (isMissing(cause) && !this.#segments.includes(segment))
        throw new DqliteError('NOT_FOUND', `entry ${segment.first} is not in the log any more`, { cause })
      throw diskFailed(`read ${segment.name}`, cause)
    } finally {
      const others = this.#readers.get(segment)! - 1
      if (others > 0) this.#readers.set(segment, others)
      else this.#readers.delete(segment)
    }
  }

  async #openForReading(segment: Segment): ReturnType<Disk['open']> {
    for (;;) {
      const name = segment.name
      try {
        return await this.#disk.open(path.join(this.#dir, name), 'read')
      } catch (error) {
        if (!isMissing(error)) throw error
        // Perhaps it is being closed: the file has its new name a moment before the segment has.
        await this.#writer.closing
        if (segment.name === name) throw error
      }
    }
  }
}
