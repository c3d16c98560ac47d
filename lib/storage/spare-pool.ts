/**
 * Open segments ready for use: created and preallocated before entries come (disk-format §4.3). Where there is no room for
 * another, those that are ready serve the last entries, and who needs more waits until there is. Does not know entries.
 *
 * Counters are used in order without gaps: the loader takes open segments in the order of their counters.
 */
import assert from 'node:assert/strict'
import path from 'node:path'
import { openSegmentName } from '../codec/data-directory.js'
import {
  type Disk,
  type DiskFile,
  type AppendWriter,
  createAnew,
  diskFailed,
  isMissing,
  isNoRoom,
  tidy,
  writeAll,
} from './disk.js'
import type { Room } from './room.js'
import type { UsedFiles } from './used-files.js'

/** Kept ready besides the one in use, as C dqlite does. */
const sparesMax = 2
/** One write of zeros; short, so that it does not stand in the way of the log. */
const zeroPieceBytes = 64 * 1024

interface Spare {
  readonly counter: number
  readonly file: DiskFile
}

export interface SparePoolOptions {
  readonly disk: Disk
  readonly dir: string
  readonly device: AppendWriter
  readonly segmentBytes: number
  /** Old segments, which become new ones. */
  readonly usedSegments: UsedFiles
  readonly room: Room
  readonly onWarning: (text: string) => void
}

export class SparePool {
  readonly #disk: Disk
  readonly #dir: string
  readonly #device: AppendWriter
  readonly #segmentBytes: number
  readonly #usedSegments: UsedFiles
  readonly #room: Room
  readonly #onWarning: (text: string) => void
  readonly #spares: Spare[] = []
  /** Those who need a segment now, in the order of their counters. */
  readonly #waiting: { resolve: (spare: Spare) => void; reject: (cause: unknown) => void }[] = []
  #created = 0
  #handedOut = 0
  #working: Promise<void> | undefined
  #isClosed = false
  /** There was no room for another: the room says when to look again. */
  #waitsForRoom = false

  constructor(options: SparePoolOptions) {
    this.#disk = options.disk
    this.#dir = options.dir
    this.#device = options.device
    this.#segmentBytes = options.segmentBytes
    this.#usedSegments = options.usedSegments
    this.#room = options.room
    this.#onWarning = options.onWarning
    this.#room.addPreparer(
      () => this.#prepare(),
      (bytesMin) => this.#unprepare(bytesMin),
    )
  }

  nextCounter(): number {
    return this.#handedOut + 1
  }

  /** The file of the segment `counter`, which must be the next. Its directory entry is durable. */
  async take(counter: number): Promise<DiskFile> {
    this.#handedOut = counter
    const ready = this.#spares.shift()
    const next =
      ready ??
      (await new Promise<Spare>((resolve, reject) => {
        this.#waiting.push({ resolve, reject })
        this.fill()
      }))
    assert.equal(next.counter, counter)
    this.fill()
    return next.file
  }

  /** Prepares in the background what is missing. */
  fill(): void {
    if (this.#waitsForRoom && !this.#isClosed) return
    this.#working ??= this.#work().finally(this.#onWorked)
  }

  readonly #onWorked = (): void => {
    this.#working = undefined
    if (this.#waiting.length > 0) this.fill()
  }

  /** There may be room again. True: everything is there that should be. */
  async #prepare(): Promise<boolean> {
    if (this.#waitsForRoom) await this.#working // spares are being removed
    this.#waitsForRoom = false
    this.fill()
    await this.#working
    return !this.#waitsForRoom
  }

  async #unprepare(bytesMin: number): Promise<void> {
    if (this.#working !== undefined || this.#spares.length * this.#segmentBytes < bytesMin) return
    this.#waitsForRoom = true
    this.#created -= this.#spares.length
    this.#working = this.#removeSpares().finally(this.#onWorked)
    await this.#working
  }

  async #work(): Promise<void> {
    for (;;) {
      if (this.#isClosed) {
        for (const { reject } of this.#waiting.splice(0)) reject(new Error('the log is closed'))
        return
      }
      if (this.#waiting.length === 0 && this.#spares.length >= sparesMax) return
      try {
        const spare = await this.#create()
        const first = this.#waiting.shift()
        if (first === undefined) this.#spares.push(spare)
        else first.resolve(spare)
      } catch (cause) {
        if (isNoRoom(cause) && !this.#room.isClosed) {
          // Nobody can be refused what has been taken on: who needs one waits. The reserve is for smaller things.
          if (await this.#room.relieve({ withReserve: false, isAwaited: this.#waiting.length > 0 })) continue
          // Closed meanwhile, it would never say when to look again.
          if (this.#room.isClosed) continue
          this.#waitsForRoom = true
          this.#room.declareFull('prepare a log segment')
          return
        }
        // Whoever needs one is told; a spare for later is made anew when it is needed.
        if (this.#waiting.length === 0 && !this.#room.isClosed)
          this.#onWarning(diskFailed('prepare a log segment', cause).message)
        for (const { reject } of this.#waiting.splice(0)) reject(cause)
        return
      }
    }
  }

  async #create(): Promise<Spare> {
    const counter = this.#created + 1
    const name = path.join(this.#dir, openSegmentName(counter))
    const reused = await this.#reuse(name)
    const file = reused ?? (await createAnew(this.#disk, name, () => this.#device.create(name)))
    try {
      if (reused === undefined && !(await file.allocate(this.#segmentBytes))) await this.#fillWithZeros(file)
      await this.#disk.syncDirectory(this.#dir)
    } catch (error) {
      await Promise.allSettled([file.close()])
      await Promise.allSettled([this.#disk.unlink(name)])
      throw error
    }
    this.#created = counter
    return { counter, file }
  }

  /** An old segment under the name of a new one, if there is one and the file system can make it zero. */
  async #reuse(name: string): Promise<DiskFile | undefined> {
    const used = this.#usedSegments.take()
    if (used === undefined) return undefined
    let file: DiskFile | undefined
    try {
      file = await this.#device.reopen(used)
      if (await file.allocateZeroed(this.#segmentBytes)) {
        // Before it is an open segment: what it held reads as entries.
        await file.sync()
        await this.#disk.rename(used, name)
        return file
      }
    } catch (error) {
      await Promise.allSettled([file?.close()])
      // Somebody has made room with it.
      if (isMissing(error)) return undefined
      await this.#room.leftovers.discard(used)
      throw error
    }
    await file.close()
    await this.#room.leftovers.discard(used)
    return undefined
  }

  /** Takes the room on a file system without fallocate. */
  async #fillWithZeros(file: DiskFile): Promise<void> {
    const zeros = this.#disk.alignedBuffer(Math.min(zeroPieceBytes, this.#segmentBytes))
    for (let at = 0; at < this.#segmentBytes && !this.#isClosed; at += zeros.length)
      await writeAll(file, zeros.subarray(0, this.#segmentBytes - at), at)
    await file.sync()
  }

  /** Removes the spares: a clean stop leaves closed segments only. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#working
    await this.#removeSpares()
  }

  async #removeSpares(): Promise<void> {
    for (const { counter, file } of this.#spares.splice(0)) {
      const name = path.join(this.#dir, openSegmentName(counter))
      await tidy(`close ${name}`, file.close(), this.#onWarning)
      await tidy(`remove ${name}`, this.#disk.unlink(name), this.#onWarning)
    }
    await tidy(`sync ${this.#dir}`, this.#disk.syncDirectory(this.#dir), this.#onWarning)
  }
}
