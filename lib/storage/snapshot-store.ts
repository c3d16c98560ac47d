/**
 * Snapshots: metadata and an LZ4 frame of the state machine's content, the two newest kept (disk-format §6, §7). Content
 * is streamed in bounded pieces, never held whole. Knows the outer structure of content, to refuse what cannot be one;
 * does not know databases.
 */
import assert from 'node:assert/strict'
import { constants as osConstants } from 'node:os'
import path from 'node:path'
import {
  ContentDecoder,
  type SnapshotName,
  compareSnapshotNames,
  decodeSnapshotMeta,
  encodeSnapshotMeta,
  formatOf,
  isNewerFormat,
  snapshotFileName,
  snapshotMetaFileName,
  temporaryPrefix,
} from '../codec/data-directory.js'
import { DqliteError, isAllocationFailure, messageOf } from '../errors.js'
import type { SnapshotDescription } from '../raft/types.js'
import { crc32, storageAddon } from './addon-storage.js'
import { newerFormat } from './advice.js'
import {
  diskFailed,
  isFull,
  isMissing,
  readBytesMax,
  readFully,
  readWhole,
  systemError,
  tidy,
  writeAll,
  writeNew,
  type Disk,
  type DiskFile,
  unlessMissing,
} from './disk.js'
import { Pace } from './pace.js'
import type { Room } from './room.js'
import { Turns } from './turns.js'
import { UsedFiles } from './used-files.js'

/** Content is compressed and decompressed in pieces of this: well under a millisecond of the loop each. */
const pieceBytes = 256 * 1024
const snapshotsKept = 2
const metaBytesMax = 1024 * 1024 + 32
const headBytes = 19

/** Nothing has come of a snapshot, and nothing is wrong with the disk: another one may be tried. */
export class SnapshotGivenUp extends DqliteError {}

const noRoomBesideLog = (): Error => systemError(osConstants.errno.ENOSPC, 'make room for the log')

/** As LZ4 says it, or Node of a buffer. */
const isNoMemory = (error: unknown): boolean =>
  messageOf(error) === 'ERROR_allocation_failed' || isAllocationFailure(error)

/** NFS and others say only at an fsync that they are full. Here that is no worse than at a write: the file is thrown away. */
function contentFailed(cause: unknown): DqliteError {
  const error = diskFailed('write a snapshot', cause)
  return isFull(cause) ? new SnapshotGivenUp(error.code, error.message, { cause }) : error
}

export interface ReceivedSnapshot {
  readonly description: SnapshotDescription
  /** Makes it the newest one. The caller then resets the log to the entry after it. */
  install(): Promise<void>
  /** Never rejects. */
  discard(): Promise<void>
}

export interface OpenedSnapshot {
  readonly description: SnapshotDescription
  readonly contentBytes: number
  /** Read once, each piece before the next is asked for. Throws DATA_CORRUPT where the file is damaged. */
  readonly content: AsyncIterable<Uint8Array>
  close(): Promise<void>
}

export interface SnapshotStore {
  readonly newest: SnapshotDescription | undefined
  /** Of its content, uncompressed; 0: there is none. */
  readonly newestBytes: number
  /** A snapshot of our own. `content` yields exactly `contentBytes`; `logBytes` is what the log has grown by since. */
  take(
    description: SnapshotDescription,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
    logBytes: () => number,
  ): Promise<void>
  openNewest(): Promise<OpenedSnapshot | undefined>
  /** A leader's snapshot, to a temporary file. Throws MALFORMED for content that cannot be one. */
  receive(
    description: SnapshotDescription,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
  ): Promise<ReceivedSnapshot>
  /** Somebody waits for what is being written: its rate is not limited any more. */
  hurry(): void
  /** Frees all but the newest, at once. False: there is no other, or none could be deleted. Never rejects. */
  dropOlder(): Promise<boolean>
}

/** Pieces are collected up to this before they are written: each write costs a turn of the loop, and wakes a thread. */
const writeBytes = 1024 * 1024
/** Written to the disk, not only to the system, at a time. */
const portionBytes = 4 * 1024 * 1024
/** At a low rate one for each portion would be so long that the sender takes it for a standstill. */
const pausesPerSecond = 32

export interface StoredSnapshot {
  readonly name: SnapshotName
  readonly description: SnapshotDescription
  readonly contentBytes: number
}

export interface VerifiedSnapshot extends StoredSnapshot {
  readonly databases: readonly { readonly name: string; readonly mainBytes: number; readonly walBytes: number }[]
}

interface Log {
  /** Every entry so far gets into a closed segment (disk-format §7.1). */
  barrier(): Promise<void>
  /** And before that onto the disk. */
  drain(): Promise<void>
  /** A segment waits for room to be closed. */
  readonly isCloseHeldUp: boolean
}

export interface SnapshotStoreOptions {
  readonly disk: Disk
  readonly dir: string
  /** Good ones, the newest last. */
  readonly snapshots: readonly StoredSnapshot[]
  /** Names of older ones, which were not looked into. */
  readonly older: readonly SnapshotName[]
  readonly log: Log
  readonly room: Room
  /** A rate at which the disk still has time for the log. */
  readonly bytesPerSecondMax: number
  readonly onWarning: (text: string) => void
}

export class DiskSnapshotStore implements SnapshotStore {
  readonly #disk: Disk
  readonly #dir: string
  readonly #log: Log
  readonly #room: Room
  readonly #bytesPerSecondMax: number
  readonly #onWarning: (text: string) => void
  /** All that are kept, oldest first. */
  #names: SnapshotName[]
  #newest: StoredSnapshot | undefined
  /** Writers of snapshots, one after the other. */
  readonly #turns = new Turns()
  #written = 0
  #failedTimestampMs = -Infinity
  /** Snapshots of our own that are being written; and how often they were to make room for the log. */
  readonly #taking = new Set<Promise<unknown>>()
  #yields = 0
  /** Set while a snapshot of our own waits for the barrier. True: its file is gone. */
  #giveWay: (() => Promise<boolean>) | undefined
  /** Of what is being written. */
  readonly #paces = new Set<Pace>()
  /** The content of the last one that was replaced: the next is written over it. */
  readonly #usedContent: UsedFiles
  /** Being read, by how many: their files must stay what they are. */
  readonly #readers = new Map<string, number>()

  constructor(options: SnapshotStoreOptions) {
    this.#usedContent = new UsedFiles({
      ...options,
      leftovers: options.room.leftovers,
      kind: 'old-snapshot',
      filesMax: 1,
    })
    this.#disk = options.disk
    this.#dir = options.dir
    this.#log = options.log
    this.#room = options.room
    this.#bytesPerSecondMax = options.bytesPerSecondMax
    this.#onWarning = options.onWarning
    options.room.addSweeper(() => this.#usedContent.giveUp())
    options.room.addReliever(() => this.#yield())
    options.room.addLastResort(async () => (await this.#giveWay?.()) === true)
    this.#newest = options.snapshots.at(-1)
    this.#names = [...options.older, ...options.snapshots.map((s) => s.name)]
  }

  get newest(): SnapshotDescription | undefined {
    return this.#newest?.description
  }

  get newestBytes(): number {
    return this.#newest?.contentBytes ?? 0
  }

  async take(
    description: SnapshotDescription,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
    logBytes: () => number,
  ): Promise<void> {
    const writing = this.#writeContent(contentBytes, content, logBytes)
    this.#taking.add(writing)
    this.#room.lend(contentBytes, writing)
    let temporary: string
    try {
      temporary = await writing
    } finally {
      this.#taking.delete(writing)
    }
    const published: Promise<void> = this.#publish(description, contentBytes, temporary, () =>
      this.#barrierThatGivesWay(published),
    )
    await published
  }

  /** The barrier may wait for the room that the snapshot has. Entries behind it do not count: they are about to get more. */
  #barrierThatGivesWay(published: Promise<void>): Promise<unknown> {
    let isDrained = false
    return new Promise((resolve, reject) => {
      this.#giveWay = async () => {
        if (isDrained && !this.#log.isCloseHeldUp) return false
        reject(noRoomBesideLog())
        await Promise.allSettled([published])
        return true
      }
      Promise.all([this.#log.barrier(), this.#log.drain().then(() => (isDrained = true))]).then(resolve, reject)
    }).finally(() => (this.#giveWay = undefined))
  }

  /** A snapshot that is being written may be what has filled the disk: it can come later, entries cannot. */
  async #yield(): Promise<boolean> {
    this.#yields++
    this.hurry()
    const taking = [...this.#taking]
    await Promise.allSettled(taking)
    return taking.length > 0
  }

  async receive(
    description: SnapshotDescription,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
  ): Promise<ReceivedSnapshot> {
    const temporary = await this.#writeContent(contentBytes, content, () => 0)
    return {
      description,
      install: () => this.#install(description, contentBytes, temporary),
      discard: async () => void (await this.#room.leftovers.discard(temporary)),
    }
  }

  async #install(description: SnapshotDescription, contentBytes: number, temporary: string): Promise<void> {
    const { term } = description.last
    const newestTerm = this.#names.at(-1)?.term ?? 0
    if (term >= newestTerm) return this.#publish(description, contentBytes, temporary)
    // The entry of a recovery has term 1 (disk-format §5). A start would take a snapshot that ends with it for an old one.
    await this.#room.leftovers.discard(temporary)
    throw new SnapshotGivenUp('MALFORMED', `it ends in term ${term}, and an earlier one here in term ${newestTerm}`)
  }

  async openNewest(): Promise<OpenedSnapshot | undefined> {
    const newest = this.#newest
    if (newest === undefined) return undefined
    const { description, contentBytes } = newest
    const name = snapshotFileName(newest.name)
    try {
      this.#readers.set(name, (this.#readers.get(name) ?? 0) + 1)
      const file = await this.#disk.open(path.join(this.#dir, name), 'read')
      let isOpen = true
      const close = async (): Promise<void> => {
        if (!isOpen) return
        isOpen = false
        await tidy(`close ${name}`, file.close(), this.#onWarning) // it was only read
        this.#doneReading(name)
      }
      return { description, contentBytes, content: decodeContent(file, name), close }
    } catch (cause) {
      this.#doneReading(name)
      throw diskFailed(`open ${name}`, cause)
    }
  }

  #doneReading(name: string): void {
    const others = this.#readers.get(name)! - 1
    if (others > 0) this.#readers.set(name, others)
    else this.#readers.delete(name)
  }

  hurry(): void {
    for (const pace of this.#paces) pace.end()
  }

  dropOlder(): Promise<boolean> {
    return this.#turns.take(async () => {
      if (this.#names.length < 2) return false
      const isAnyGone = await this.#removeOld(1)
      await this.#usedContent.giveUp()
      return isAnyGone
    })
  }

  async close(): Promise<void> {
    this.hurry()
    await this.#turns.settled
    await this.#usedContent.close()
  }

  /** The content as a frame in a durable temporary file, whose path it gives. */
  async #writeContent(
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
    logBytes: () => number,
  ): Promise<string> {
    assert(contentBytes > 0)
    const pace = new Pace({ bytesPerSecondMax: this.#bytesPerSecondMax, logBytes })
    this.#paces.add(pace)
    try {
      return await this.#writeAtPace(contentBytes, content, pace)
    } finally {
      this.#paces.delete(pace)
    }
  }

  async #writeAtPace(contentBytes: number, content: AsyncIterable<Uint8Array>, pace: Pace): Promise<string> {
    const yields = this.#yields
    const temporary = path.join(this.#dir, `${temporaryPrefix}snapshot-content-${++this.#written}`)
    const used = this.#usedContent.take()
    const isUsed = used !== undefined && (await this.#claim(used, temporary))
    const file = await this.#disk.open(temporary, isUsed ? 'write' : 'create').catch(async (cause: unknown) => {
      if (isUsed) await this.#room.leftovers.discard(temporary)
      throw diskFailed('create a snapshot', cause)
    })
    try {
      const frame = new storageAddon.SnapshotFrameWriter(contentBytes)
      const pauseBytes = Math.min(portionBytes, Math.ceil(this.#bytesPerSecondMax / pausesPerSecond))
      const collectedBytesMax = Math.min(writeBytes, pauseBytes, contentBytes)
      const target = Buffer.allocUnsafe(collectedBytesMax + storageAddon.SnapshotFrameWriter.bound(pieceBytes))
      const structure = new ContentDecoder()
      let seen = 0
      let position = 0
      let synced = 0
      let paced = 0
      let collected = frame.begin(target)
      const write = async (): Promise<void> => {
        try {
          if (this.#yields !== yields) throw noRoomBesideLog()
          await writeAll(file, target.subarray(0, collected), position)
        } catch (cause) {
          throw contentFailed(cause)
        }
        position += collected
        collected = 0
        // In small portions: a disk that is handed a whole snapshot at its end has no time for the log meanwhile.
        if (position - synced >= portionBytes) {
          synced = position
          await file.dataSync().catch((cause: unknown) => {
            throw contentFailed(cause)
          })
          // The databases are in memory already. The next portion gets the same pages, which costs less than fresh ones.
          await file.uncache?.()
        }
        if (position - paced < pauseBytes) return
        paced = position
        await pace.after(position)
      }
      await write() // a disk without any room says so before content is asked for
      for await (const chunk of content) {
        seen += chunk.byteLength
        if (seen > contentBytes) throw new DqliteError('MALFORMED', `snapshot content beyond ${contentBytes} bytes`)
        for (const part of structure.push(chunk)) void part // pulled for its checks
        for (let at = 0; at < chunk.byteLength; at += pieceBytes) {
          collected += frame.update(chunk.subarray(at, at + pieceBytes), target.subarray(collected))
          if (collected >= collectedBytesMax || this.#yields !== yields) await write()
        }
      }
      if (seen < contentBytes)
        throw new DqliteError('MALFORMED', `snapshot content ends after ${seen} of ${contentBytes} bytes`)
      structure.finish()
      collected += frame.end(target.subarray(collected))
      await write()
      try {
        if (isUsed) await file.truncate(position)
        await file.sync()
        await file.close()
      } catch (cause) {
        throw contentFailed(cause)
      }
    } catch (error) {
      await Promise.allSettled([file.close()])
      await this.#room.leftovers.discard(temporary)
      throw isNoMemory(error) ? new SnapshotGivenUp('DISK_FAILED', 'no memory to write a snapshot') : error
    }
    return temporary
  }

  /** Under its old name, whoever needs room may delete it at any time. False: somebody has. */
  async #claim(used: string, name: string): Promise<boolean> {
    try {
      await this.#disk.rename(used, name)
      return true
    } catch (cause) {
      if (isMissing(cause)) return false
      await this.#room.leftovers.discard(used)
      throw diskFailed('create a snapshot', cause)
    }
  }

  /**
   * Metadata first, then the content under its name: from then on the snapshot exists (disk-format §7.1). Until then the content
   * waits under a name that says whose it is: by that a start tells an interruption from content that was lost.
   */
  #publish(
    description: SnapshotDescription,
    contentBytes: number,
    temporary: string,
    barrier = (): Promise<unknown> => this.#log.barrier(),
  ): Promise<void> {
    return this.#turns.take(async () => {
      const { index, term } = description.last
      const before = this.#names.at(-1)
      // Never the name of one that has failed, which may yet be deleted.
      let timestampMs = Math.max(this.#disk.monotonicMs(), this.#failedTimestampMs + 1)
      // The clock starts again with the machine; what must be the newest is named so.
      if (before !== undefined && before.term === term && before.index === index)
        timestampMs = Math.max(timestampMs, before.timestampMs + 1)
      const name = { term, index, timestampMs }
      assert(before === undefined || compareSnapshotNames(before, name) < 0, 'a snapshot is newer than all before it')
      const content = path.join(this.#dir, snapshotFileName(name))
      const waiting = path.join(this.#dir, temporaryPrefix + snapshotFileName(name))
      try {
        await barrier()
        await this.#disk.rename(temporary, waiting)
        await this.#disk.syncDirectory(this.#dir)
        await writeNew(this.#disk, this.#dir, snapshotMetaFileName(name), [encodeSnapshotMeta(description, crc32)])
        await this.#disk.rename(waiting, content)
        await this.#disk.syncDirectory(this.#dir)
      } catch (cause) {
        this.#failedTimestampMs = timestampMs
        // Back the way it came, from wherever it is by now: either half alone would look like the rest of something lost.
        await Promise.allSettled([this.#disk.rename(content, waiting)])
        const meta = snapshotMetaFileName(name)
        await this.#room.leftovers.discard(content, path.join(this.#dir, meta), waiting)
        for (const file of [temporary, path.join(this.#dir, temporaryPrefix + meta)])
          await this.#room.leftovers.discard(file)
        const error = diskFailed(`write ${snapshotFileName(name)}`, cause)
        // Somebody has made room with a temporary file. Should it be the whole directory, the next one cannot be created.
        throw isMissing(cause) ? new SnapshotGivenUp(error.code, error.message, { cause }) : error
      }
      this.#names.push(name)
      this.#newest = { name, description, contentBytes }
      await this.#removeOld(snapshotsKept)
    })
  }

  /** True: some have gone. */
  async #removeOld(kept: number): Promise<boolean> {
    let isAnyGone = false
    for (const old of this.#names.splice(0, this.#names.length - kept))
      isAnyGone = (await this.#remove(old)) || isAnyGone
    return isAnyGone
  }

  /** Metadata first: without it the content is no snapshot, and a start cleans halves. False: the rest is a leftover. */
  async #remove(old: SnapshotName): Promise<boolean> {
    const name = snapshotFileName(old)
    const [meta, content] = [path.join(this.#dir, snapshotMetaFileName(old)), path.join(this.#dir, name)]
    try {
      await this.#disk.unlink(meta).catch(unlessMissing)
      await this.#usedContent.put([content], () => !this.#readers.has(name)).catch(unlessMissing)
      return true
    } catch (cause) {
      this.#onWarning(diskFailed('delete an old snapshot', cause).message)
      return this.#room.leftovers.discard(meta, content)
    }
  }
}

// ------------------------------------------------------------------------------------------------------- reading

/**
 * Each read costs a turn of the loop, which may be long in an application. So they double, from one piece up to `readBytesMax`; but only while
 * they are quick, or a slow disk would pass for one that has stalled, and the receiver of a snapshot would give up.
 */
const quickReadMsMax = 250
/** For so long pieces follow each other, with what their taker does; then others have the loop. */
const sliceMs = 2

/** The file in chunks, each valid until the next is asked for, which is read meanwhile. However it ends, no read is left running. */
async function* readAhead(file: DiskFile, name: string): AsyncGenerator<Buffer, void, void> {
  const buffers = [Buffer.alloc(0), Buffer.alloc(0)]
  let position = 0
  let nextBytes = pieceBytes
  function otherBuffer(): Buffer {
    buffers.reverse()
    if (buffers[0]!.byteLength < nextBytes) buffers[0] = Buffer.allocUnsafeSlow(nextBytes)
    return buffers[0]!.subarray(0, nextBytes)
  }
  /** Never rejects: nobody may be waiting for it yet. */
  async function read(target: Buffer): Promise<{ chunk: Buffer; isLast: boolean } | DqliteError> {
    const [bytes, beganMs] = [target.byteLength, performance.now()]
    try {
      const chunk = target.subarray(0, await readFully(file, target, position))
      position += bytes
      nextBytes = performance.now() - beganMs > quickReadMsMax ? pieceBytes : Math.min(2 * bytes, readBytesMax)
      return { chunk, isLast: chunk.byteLength < bytes }
    } catch (cause) {
      return diskFailed(`read ${name}`, cause)
    }
  }
  let reading = read(otherBuffer())
  try {
    for (;;) {
      const result = await reading
      if (result instanceof DqliteError) throw result
      if (result.isLast) return yield result.chunk
      reading = read(otherBuffer())
      yield result.chunk
    }
  } finally {
    await reading
  }
}

/**
 * The uncompressed bytes of a snapshot file, raw or a frame, in pieces that are valid until the next one is asked for: a
 * gigabyte in buffers of its own would keep the garbage collector busy, and the loop with it. Who takes them need not pause for
 * the loop's sake. Throws DATA_CORRUPT. Closes nothing.
 */
export async function* decodeContent(file: DiskFile, name: string): AsyncGenerator<Uint8Array, void, void> {
  const target = Buffer.allocUnsafeSlow(pieceBytes)
  const step = new Uint32Array(2)
  let reader: InstanceType<typeof storageAddon.SnapshotFrameReader> | undefined
  let sliceEndMs = -Infinity // one pause in any case, also where the clock is a simulation's
  for await (const source of readAhead(file, name)) {
    for (let at = 0; at < source.byteLength;) {
      try {
        reader ??= new storageAddon.SnapshotFrameReader(source.subarray(0, headBytes))
        reader.update(source.subarray(at), target, step)
      } catch (cause) {
        throw notDecoded(name, cause)
      }
      at += step[0]!
      if (step[1]! > 0) yield target.subarray(0, step[1])
      else if (step[0] === 0) throw damaged(name, 'the frame does not go on')
      if (performance.now() < sliceEndMs) continue
      await new Promise(setImmediate)
      sliceEndMs = performance.now() + sliceMs
    }
  }
  // What was taken in may not have been given out yet.
  for (;;) {
    if (reader === undefined || reader.isComplete) break
    try {
      reader.update(target.subarray(0, 0), target, step)
    } catch (cause) {
      throw notDecoded(name, cause)
    }
    if (step[1] === 0) throw damaged(name, 'the frame ends early')
    yield target.subarray(0, step[1])
  }
}

const damaged = (name: string, why: string, cause?: unknown): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${name} is damaged: ${why}`, cause === undefined ? {} : { cause })

/** LZ4 asks for memory, too. To get none says nothing of the file, which must not be set aside for it. */
const notDecoded = (name: string, cause: unknown): DqliteError =>
  isNoMemory(cause)
    ? diskFailed(`read ${name}`, systemError(osConstants.errno.ENOMEM, 'decompress'))
    : damaged(name, messageOf(cause), cause)

/** What its metadata says. Throws as `verifySnapshot`. */
export async function readDescription(disk: Disk, dir: string, name: SnapshotName): Promise<SnapshotDescription> {
  const metaName = snapshotMetaFileName(name)
  const metaBytes = await readWhole(disk, path.join(dir, metaName), metaBytesMax).catch((cause: unknown) => {
    throw diskFailed(`read ${metaName}`, cause)
  })
  if (metaBytes === undefined) throw damaged(metaName, 'it is missing')
  if (metaBytes.byteLength >= 8 && isNewerFormat(formatOf(metaBytes))) throw newerFormat(metaName, formatOf(metaBytes))
  try {
    return { last: { index: name.index, term: name.term }, ...decodeSnapshotMeta(metaBytes, crc32) }
  } catch (cause) {
    throw damaged(metaName, messageOf(cause), cause)
  }
}

/**
 * Reads a snapshot completely and checks it: metadata, frame, checksums, structure. Throws DATA_CORRUPT that names the
 * file, DIRECTORY_FOREIGN for a newer format.
 */
export async function verifySnapshot(disk: Disk, dir: string, name: SnapshotName): Promise<VerifiedSnapshot> {
  return { name, description: await readDescription(disk, dir, name), ...(await verifyContent(disk, dir, name)) }
}

export async function verifyContent(
  disk: Disk,
  dir: string,
  name: SnapshotName,
): Promise<Pick<VerifiedSnapshot, 'contentBytes' | 'databases'>> {
  const contentName = snapshotFileName(name)
  const file = await disk.open(path.join(dir, contentName), 'read').catch((cause: unknown) => {
    throw diskFailed(`open ${contentName}`, cause)
  })
  try {
    const structure = new ContentDecoder()
    const databases: { name: string; mainBytes: number; walBytes: number }[] = []
    let contentBytes = 0
    for await (const piece of decodeContent(file, contentName)) {
      if (contentBytes === 0 && piece.byteLength >= 8 && isNewerFormat(formatOf(piece)))
        throw newerFormat(contentName, formatOf(piece))
      contentBytes += piece.byteLength
      try {
        for (const part of structure.push(piece)) {
          if (part.type !== 'database') continue // pulled for its checks
          databases.push({ name: part.name, mainBytes: part.mainBytes, walBytes: part.walBytes })
        }
      } catch (cause) {
        throw damaged(contentName, messageOf(cause), cause)
      }
    }
    try {
      structure.finish()
    } catch (cause) {
      throw damaged(contentName, messageOf(cause), cause)
    }
    return { contentBytes, databases }
  } finally {
    await file.close().catch((cause: unknown) => {
      throw diskFailed(`close ${contentName}`, cause)
    })
  }
}
