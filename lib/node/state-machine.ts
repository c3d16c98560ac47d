/**
 * The databases as Raft sees them: committed entries in, snapshots out and in. On a leader an entry that this node
 * captured is published, everywhere else its pages are applied. Does not know why an entry is committed.
 */
import { strict as assert } from 'node:assert'

import {
  ContentDecoder,
  databaseHeaderBytes,
  encodeContentHeader,
  encodeDatabaseHeader,
} from '../codec/data-directory.js'
import { CommandDatabases, isStamped } from '../codec/log-entry.js'
import {
  checksumLimit,
  framesPerCheckpointPart,
  pageBytes,
  type Applied,
  type CheckpointProgress,
  type Database,
} from '../engine/database.js'
import type { Engine } from '../engine/engine.js'
import { DqliteError } from '../errors.js'
import type { Entry, Index } from '../raft/types.js'
import { isTakenFor, sayMadeByC, sayMadeByOurs } from './name-prefixes.js'
import { WalImageReader } from './wal-image.js'

/**
 * A pinned state: `content()` may be read once, in pieces that are valid until the next one is asked for; `close()`
 * releases the pins, also half-way.
 */
export interface StateImage {
  readonly contentBytes: number
  content(): AsyncGenerator<Uint8Array>
  close(): void
}

/** The clients that read here while entries of another leader are applied (decision 29). */
export interface Readers {
  /**
   * Ends their requests and closes their connections. With a database: all that it has, also those that a new leader has opened
   * before it has applied its log. Never rejects.
   */
  dismiss(database?: Database): Promise<void>
  /** They keep its WAL from beginning again. */
  onInTheWay(database: Database): void
}

/** Bytes of a piece of snapshot content: small enough not to hold the loop, large enough for LZ4. */
const pieceBytes = 256 * 1024

/** A larger entry is applied in several turns of the loop. */
const largeEntryBytes = 1024 * 1024

export class StateMachine {
  /** Set by who lets them in. */
  readers: Readers = { dismiss: () => Promise.resolve(), onInTheWay: () => undefined }
  /**
   * Told of names that C 1.11 confuses, by who has made the later database. Without a listener nobody looks: that goes through
   * all databases for each new one.
   */
  onConfusedNames: Partial<Record<'madeByC' | 'madeByOurs', (text: string) => void>> = {}
  /** The entry that was refused with DATA_DIVERGED (decision 47). */
  divergedAt: Index | undefined
  readonly #engine: Engine
  readonly #checkpointFrames: number
  /** Transactions captured on this leader and not yet committed, in log order. */
  #captured: { readonly index: Index; readonly database: Database; readonly transactions: number }[] = []
  #capturedHead = 0
  readonly #names = new CommandDatabases()
  /** Deleted by their last entry. One stays while it has connections, and may get new ones. */
  readonly #deleted = new WeakSet<Database>()

  constructor(engine: Engine, options: { readonly checkpointFrames: number }) {
    this.#engine = engine
    this.#checkpointFrames = options.checkpointFrames
  }

  /** The entry at `index` is the oldest captured `transactions` of `database` that were not named here yet. */
  captured(index: Index, database: Database, transactions: number): void {
    this.#captured.push({ index, database, transactions })
  }

  /** Too large to be applied in one turn of the loop: `applyInParts`. */
  isLarge(entry: Entry): boolean {
    return entry.byteLength > largeEntryBytes && this.#captured[this.#capturedHead]?.index !== entry.index
  }

  /** Bytes that applying it moves: what was captured here is only published. */
  bytesToApply(entry: Entry): number {
    const head = this.#captured[this.#capturedHead]
    return head !== undefined && entry.index >= head.index ? 0 : entry.byteLength
  }

  /** As `apply`; nothing else is applied until it resolves. */
  async applyInParts(entry: Entry): Promise<void> {
    if (entry.type !== 'command') return
    assert(entry.data !== undefined, 'evicted entries are read back before they are applied')
    const name = this.#names.of(entry.data)
    if (name === undefined) return
    const database = this.#targetOf(name, entry.data)
    database.isArriving = database.isLocal
    await database.applyInParts(entry.data).catch((error: unknown) => this.#refuse(entry, error))
    database.isArriving = false
    this.#noticeDeletion(database, false)
    let frames = entry.byteLength / pageBytes
    const dueFrames = database.framesUntilCheckpoint(this.#checkpointFrames)
    for (; database.walFrames >= dueFrames; frames -= framesPerCheckpointPart) {
      const progress = this.#checkpoint(database)
      // Beside readers it only frees what they do not see, and must keep up with what comes.
      const isBehind = progress === 'readers' && (frames > 0 || database.outrunsPageFile)
      if (progress !== 'more' && !isBehind) return
      await new Promise(setImmediate)
    }
  }

  #targetOf(name: string, command: Uint8Array): Database {
    const database = this.#engine.replicated(name)
    if (!database.isLocal) return database
    const { madeByC, madeByOurs } = this.onConfusedNames
    const [tell, say] = isStamped(command) ? [madeByOurs, sayMadeByOurs] : [madeByC, sayMadeByC]
    const longer = tell && this.#engine.databases().find((other) => isTakenFor(name, other.name) && !other.isLocal)
    if (longer !== undefined) tell!(say(name, longer.name))
    return database
  }

  #refuse({ index }: Entry, error: unknown): never {
    if (error instanceof DqliteError && error.code === 'DATA_DIVERGED') this.divergedAt = index
    throw error
  }

  /** After all of an entry. The next database of a name counts its schemas anew: who has seen it empty might never look again. */
  #noticeDeletion(database: Database, isDeleted: boolean): void {
    const wasDeleted = this.#deleted.delete(database)
    if (isDeleted) this.#deleted.add(database)
    if (wasDeleted || isDeleted) void this.readers.dismiss(database)
  }

  #checkpoint(database: Database): CheckpointProgress {
    const progress = database.checkpoint()
    if (progress === 'readers') this.readers.onInTheWay(database)
    return progress
  }

  /** As `apply`, for entries in order. */
  applyAll(entries: readonly Entry[]): void {
    for (let at = 0; at < entries.length;) {
      const published = this.#publishFrom(entries, at)
      if (published === 0) this.apply(entries[at]!)
      at += Math.max(published, 1)
    }
  }

  /** Publishes what was captured of one database and commits now, in one step. How many entries that were. */
  #publishFrom(entries: readonly Entry[], from: number): number {
    const database = this.#captured[this.#capturedHead]?.database
    let count = 0
    let transactions = 0
    for (; from + count < entries.length; count++) {
      const captured = this.#captured[this.#capturedHead + count]
      if (captured?.index !== entries[from + count]!.index || captured.database !== database) break
      transactions += captured.transactions
    }
    if (count > 0) this.#publish(database!, count, transactions)
    return count
  }

  #publish(database: Database, count: number, transactions: number): void {
    database.publish(transactions)
    this.#capturedHead += count
    // Amortised: the queue moves only when half of it is history. Not later: history keeps databases that are deleted.
    if (this.#capturedHead * 2 >= this.#captured.length) {
      this.#captured = this.#captured.slice(this.#capturedHead)
      this.#capturedHead = 0
    }
  }

  /** Throws DATA_CORRUPT, DATA_DIVERGED or OUT_OF_MEMORY if a committed entry cannot be applied: the node must stop. */
  apply(entry: Entry): void {
    if (entry.type !== 'command') return
    const head = this.#captured[this.#capturedHead]
    if (head?.index === entry.index) {
      this.#publish(head.database, 1, head.transactions)
      return
    }
    assert(head === undefined || head.index > entry.index, 'captured transactions commit in order')
    assert(entry.data !== undefined, 'evicted entries are read back before they are applied')
    const name = this.#names.of(entry.data)
    // OPEN, UNDO and CHECKPOINT come from old logs and mean nothing to this engine (raft-wire §5).
    if (name === undefined) return
    const database = this.#targetOf(name, entry.data)
    let applied: Applied
    try {
      applied = database.apply(entry.data)
    } catch (error) {
      this.#refuse(entry, error)
    }
    const { walFrames, isDeleted } = applied
    this.#noticeDeletion(database, isDeleted)
    // A deleted database is forgotten with its last connection (raft-wire §5.2); here there is none.
    if (isDeleted && database.connections === 0) {
      this.#engine.drop(name)
      return
    }
    if (walFrames >= database.framesUntilCheckpoint(this.#checkpointFrames)) this.#checkpoint(database)
  }

  /** Forgets what was captured and not committed. Every connection that saw it must be closed. */
  dropSpeculative(): void {
    this.#captured = []
    this.#capturedHead = 0
    for (const database of this.#engine.databases()) {
      if (database.speculative > 0) database.dropSpeculative()
      this.#engine.dropIfUnused(database.name)
    }
  }

  /** Pins the committed state of every database at this instant (disk-format §8, the merged form). */
  openImage(): StateImage {
    const images = this.#engine
      .databases()
      .filter(({ isLocal, isDeleted }) => !isLocal && !isDeleted)
      .map((database) => ({ name: database.name, image: database.openImage() }))
    // C 1.11 would restore "db1" into "db10", were that there first.
    images.sort((a, b) => a.name.length - b.name.length)
    let contentBytes = encodeContentHeader(images.length).byteLength
    for (const { name, image } of images) contentBytes += databaseHeaderBytes(name) + image.byteLength
    async function* content(): AsyncGenerator<Uint8Array> {
      // One for all: with one each, thousands of small databases cost several collections of the whole heap.
      const buffer = Buffer.allocUnsafeSlow(pieceBytes)
      yield encodeContentHeader(images.length)
      // Small databases share a turn of the loop. The first piece has what is left of this one.
      let bytesInTurn = pieceBytes
      for (const { name, image } of images) {
        yield encodeDatabaseHeader(name, image.byteLength, 0)
        for (let bytes = image.read(buffer); bytes > 0; bytes = image.read(buffer)) {
          yield buffer.subarray(0, bytes)
          if ((bytesInTurn += bytes) < pieceBytes) continue
          await new Promise(setImmediate)
          bytesInTurn = 0
        }
      }
    }
    return { contentBytes, content, close: () => images.forEach(({ image }) => image.close()) }
  }

  /** What a snapshot would take: neither older images in the WALs, nor pages that were never written. */
  get bytes(): number {
    return (
      this.#engine.databases().reduce((sum, { pages, livePages }) => sum + Math.min(pages, livePages), 0) * pageBytes
    )
  }

  /** Of all databases, in hexadecimal digits: the same on members that have applied the same. Undefined: one has none. */
  get checksum(): string | undefined {
    let sum = 0
    for (const { checksum } of this.#engine.databases()) {
      if (checksum === undefined) return undefined
      sum = (sum + checksum) % checksumLimit
    }
    return sum.toString(16).padStart(12, '0')
  }

  /**
   * Replaces everything by the content of a snapshot, which leaves the loop to others now and then (`decodeContent`). Databases
   * that it does not name are dropped, and deleted ones that C 1.11 has kept.
   */
  async restore(content: AsyncIterable<Uint8Array>): Promise<void> {
    await this.readers.dismiss()
    const decoder = new ContentDecoder()
    const restored = new Set<string>()
    let longestName = 0
    let target: RestoreTarget | undefined
    try {
      for await (const piece of content) {
        for (const part of decoder.push(piece)) {
          if (part.type === 'database') {
            target?.finish()
            // Ours have the shorter names first.
            const earlier = part.name.length < longestName ? [...restored] : []
            const longer = earlier.find((other) => isTakenFor(part.name, other))
            if (longer !== undefined) this.onConfusedNames.madeByC?.(sayMadeByC(part.name, longer))
            longestName = Math.max(longestName, part.name.length)
            restored.add(part.name)
            // First, or a member would need twice the memory that it runs in. Nobody reads meanwhile, and a failure is its end.
            if (this.#engine.find(part.name) !== undefined) this.#engine.drop(part.name)
            target = new RestoreTarget(this.#engine.replicated(part.name), part.mainBytes, part.walBytes)
          } else if (part.type === 'main') target!.main(part.bytes)
          else target!.wal(part.bytes)
        }
      }
      decoder.finish()
      target?.finish()
    } catch (cause) {
      target?.abort()
      if (cause instanceof DqliteError && cause.code === 'MALFORMED')
        throw new DqliteError('DATA_CORRUPT', `the content of a snapshot cannot be restored: ${cause.message}`, {
          cause,
        })
      throw cause
    }
    for (const { name, isDeleted } of this.#engine.databases())
      if (isDeleted || !restored.has(name)) this.#engine.drop(name)
  }
}

/** One database being restored: main pages first, then the transactions of an embedded WAL (the form before 1.17). */
class RestoreTarget {
  readonly #database: Database
  readonly #restore: ReturnType<Database['restore']>
  readonly #wal: WalImageReader | undefined
  #mainBytesLeft: number
  #isOpen = true

  constructor(database: Database, mainBytes: number, walBytes: number) {
    this.#database = database
    if (database.isLocal) database.isArriving = true
    this.#restore = database.restore(mainBytes)
    this.#mainBytesLeft = mainBytes
    this.#wal = walBytes > 0 ? new WalImageReader(database.name) : undefined
  }

  main(bytes: Uint8Array): void {
    this.#restore.write(bytes)
    this.#mainBytesLeft -= bytes.byteLength
    if (this.#mainBytesLeft > 0) return
    this.#restore.finish()
    this.#isOpen = false
  }

  wal(bytes: Uint8Array): void {
    assert(this.#wal !== undefined)
    for (const command of this.#wal.push(bytes)) this.#database.apply(command)
  }

  finish(): void {
    if (this.#mainBytesLeft !== 0)
      throw new DqliteError('DATA_CORRUPT', `database ${this.#database.name} is cut short in the snapshot`)
    this.#wal?.finish()
    this.#database.isArriving = false
  }

  abort(): void {
    if (this.#isOpen) this.#restore.abort()
    this.#isOpen = false
  }
}
