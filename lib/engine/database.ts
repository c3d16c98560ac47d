/**
 * A database: its content, the transactions captured from SQLite, and the two views of them.
 *
 * Knows what may be done to it when. Does not know Raft: the caller says when a transaction is
 * committed (`publish`), lost (`dropSpeculative`) or comes from another leader (`apply`). The rules are constraints C1
 * to C8 of pipelined commit; the mechanism is native/vfs.h.
 */
import assert from 'node:assert/strict'
import { DqliteError, errorFromWire } from '../errors.js'
import { nativeProgress } from './addon-engine.js'
import { Connection } from './connection.js'
import type { PageFile } from './page-file.js'
import type { Reclaimer } from './reclaimer.js'
import type { CacheBudget } from './statement-cache.js'
import type { NativeConnection, NativeDatabase, NativeImage, NativeRestore } from './addon-engine.js'

export type CheckpointProgress = (typeof nativeProgress)[number]

/** What a follower looks at after each entry. */
export interface Applied {
  readonly walFrames: number
  /**
   * As `Database.isDeleted`. No connection that is open may be used again: the next database of this name counts the versions of
   * its schema from 0, and SQLite would take one with the same number for the one that it knows.
   */
  readonly isDeleted: boolean
}

/** Of every database, as in C dqlite. */
export const pageBytes = 4096

export const checksumLimit = 2 ** 48

/** All pages of any command. */
const pagesMax = 0xffffffff
/** Pages of a large command that are applied at once: about a millisecond, in fresh memory. */
const applyPartPages = 128
/** After a quicker part another follows in that turn. A follower receives as much as one in a turn, and must not fall behind. */
const quickPartMsMax = 1.5
/** Images that nobody looks at any more, freed in one turn of the loop: well under a millisecond. */
const freePartImages = 1024
/** Frames of a checkpoint in one turn of the loop: about a millisecond. */
export const checkpointPartFrames = 4096
/**
 * A part of a checkpoint makes up for so many frames written. It looks at four times as many: to find those that no reader
 * sees it goes through those that it has kept, too.
 */
export const framesPerCheckpointPart = checkpointPartFrames / 4
/** Given back to the system in one turn of the loop: each may be a call of its own. */
const trimPartImages = 256
/** So many freed ones a database keeps for its next transactions while it is written, which may be once a second for years. */
const freedImagesMax = 8192
/** So many databases may have a whole WAL whatever their size; more share that. */
const wholeWalsMax = 8
/** A database that has lost so many pages does not wait for `checkpointFrames`: after a VACUUM they may never come. */
const shrunkPagesMin = 1024

/** Commands are encoded into slabs of this size; a larger one gets its own memory. */
const commandSlabBytes = 256 * 1024

/** The one that is being filled, for all databases: one each would stay for ever, and a few bytes in the log's cache keep a whole one. */
export interface CommandSlab {
  bytes: Buffer | undefined
  used: number
}

/** What all databases of an engine have in common. */
export interface OfEngine {
  readonly pageFile: PageFile | undefined
  readonly slab: CommandSlab
  readonly reclaimer: Reclaimer
  readonly cacheBudget: CacheBudget
  readonly pageOutFramesMin: number
  readonly all: ReadonlyMap<string, Database>
}

export class Database {
  readonly name: string
  /** It was made for a snapshot, or a large entry, that has not brought all of it yet: what it holds is no state that it ever had. */
  isArriving = false
  /** That of all databases. Undefined: all pages are in memory. */
  readonly pageFile: PageFile | undefined
  readonly #native: NativeDatabase
  readonly #connections = new Set<Connection>()
  readonly #slab: CommandSlab
  readonly #reclaimer: Reclaimer
  readonly #cacheBudget: CacheBudget
  readonly #pageOutFramesMin: number
  readonly #all: OfEngine['all']
  #isFreeing = false
  /** The last checkpoint has left pages that were due for the page file, and the next one follows in the next turn. */
  #isAmidPaging = false
  /** The most that it has had since the WAL was empty, all of which are in memory until it is again. */
  #pagesKept = 0
  #isCheckpointDue = false
  /** Nothing was committed since `tidyIfAtRest` was called last. */
  #isAtRest = false
  #isHalfApplied = false
  #isLocal = true

  /** Made by `Engine.database` or `Engine.replicated`. */
  constructor(
    name: string,
    native: NativeDatabase,
    readonly isOpenable: boolean,
    { slab, reclaimer, cacheBudget, pageOutFramesMin, pageFile, all }: OfEngine,
  ) {
    this.name = name
    this.#cacheBudget = cacheBudget
    this.#slab = slab
    this.pageFile = pageFile
    this.#reclaimer = reclaimer
    this.#pageOutFramesMin = pageOutFramesMin
    this.#all = all
    this.#native = native
  }

  connect(): Connection {
    assert(this.isOpenable)
    const native = this.#native.connect()
    if (Array.isArray(native)) {
      const [code, message] = native as readonly [number, string]
      throw errorFromWire(code, message)
    }
    const connection: Connection = new Connection(native as NativeConnection, this.#cacheBudget, () => {
      this.#connections.delete(connection)
      this.#reclaimer.onClosed()
      if (this.#connections.size === 0) this.#native.endSharing()
    })
    this.#connections.add(connection)
    this.#reclaimer.onOpened()
    return connection
  }

  /**
   * Says whether it has this table, or this column of it, as an idle connection knows the schema; false if there is none to ask.
   * For use at once: one is chosen for all questions, as there may be thousands of each.
   */
  names(): (table: string, column?: string) => boolean {
    const asked = this.#connections
      .values()
      .find((each) => !each.isBusy && !each.isClosed && each.hasName('sqlite_master') !== undefined)
    return (table, column) => asked?.hasName(table, column) ?? false
  }

  get connections(): number {
    return this.#connections.size
  }

  /**
   * From now on, until the last connection is closed, clients' writes of one statement that were asked for before
   * (`Connection.remember`) run without a request: only `turn` is called. If a writer may begin now it calls `runWrite`, once,
   * and returns the index of the entry that has what was captured; else 0, and the request takes its usual way. The caller
   * keeps `turn`: nobody else does.
   */
  serveWrites(turn: () => number): void {
    this.#native.serveWrites(turn)
  }

  /** Runs the write that `turn` was called for. As `announceCaptured`; 0: it has changed nothing. */
  runWrite(): number {
    return this.#native.runWrite()
  }

  /** What is up to `index` is committed: the answers to these writes leave. Those that took `slowMs` or longer are told. */
  releaseWrites(index: number, slowMs: number, onSlow: (sql: string, durationMs: number) => void): void {
    const slow = this.#native.releaseWrites(index, slowMs)
    if (slow === undefined) return
    for (let i = 0; i < slow.length; i += 2) onSlow(slow[i] as string, slow[i + 1] as number)
  }

  /** None of them will be known to be committed: this message is the answer to all, when they are released. */
  failWrites(message: Uint8Array): void {
    this.#native.failWrites(message)
  }

  /** Waits for workers, which it interrupts. */
  async closeConnections(): Promise<void> {
    await Promise.all([...this.#connections].map((connection) => connection.close()))
  }

  // ------------------------------------------------------------------------------------------ leader

  /** Transactions that are captured and neither published nor dropped. */
  get speculative(): number {
    return this.#native.speculative()
  }

  /** The speculative view has a transaction that was not announced yet: a worker's, whose job is about to end. */
  get hasUnannounced(): boolean {
    return this.#native.hasUnannounced()
  }

  /**
   * Has SQLite committed a transaction that was not announced yet? To be asked after every statement that could have,
   * whatever its outcome. The bytes of its command at most; 0: none; negative: its command is not to be shared, because
   * pages may be gone that an earlier one has written.
   */
  announceCaptured(): number {
    return this.#native.announceCaptured()
  }

  /**
   * One FRAMES command (raft-wire §5.1) for the oldest `count` transactions that nobody has taken yet; `undefined`: there
   * are not so many. Of several it has the last image of each page only: whoever applies it makes all of them, or none.
   */
  takeCaptured(count = 1): Uint8Array | undefined {
    const slab = this.#slab
    slab.bytes ??= Buffer.allocUnsafeSlow(commandSlabBytes)
    const taken = this.#native.takeCaptured(slab.bytes, slab.used, count)
    if (typeof taken !== 'number') {
      this.#reclaimer.moved(taken.byteLength)
      return taken
    }
    if (taken === 0) return undefined
    let bytes = taken
    if (taken < 0) {
      const needed = -taken
      if (needed > commandSlabBytes / 4) {
        const own = Buffer.allocUnsafeSlow(needed)
        this.#reclaimer.moved(needed)
        assert(this.#native.takeCaptured(own, 0, count) === needed)
        return own
      }
      slab.bytes = Buffer.allocUnsafeSlow(commandSlabBytes)
      slab.used = 0
      this.#reclaimer.moved(commandSlabBytes)
      assert(this.#native.takeCaptured(slab.bytes, 0, count) === needed)
      bytes = needed
    }
    const command = slab.bytes.subarray(slab.used, slab.used + bytes)
    slab.used += bytes
    return command
  }

  /** The oldest captured transactions become part of the committed view. */
  publish(count = 1): void {
    assert(this.#native.publish(count), 'so many are not captured')
    this.#isLocal = this.#isAtRest = false
    this.#checkpointIfDue()
  }

  /** Forgets what is captured and not published. Every connection that saw it must be closed before (C4.15). */
  dropSpeculative(): void {
    assert(this.#native.dropSpeculative(), 'a connection is writing')
    this.#startFreeing()
  }

  // ------------------------------------------------------------------------------------------ follower

  /**
   * Applies the data of a FRAMES entry by the rules of raft-wire §5.2. Nothing may be speculative. Throws DATA_DIVERGED, and
   * changes nothing, if the entry says that its leader had another `checksum`.
   */
  apply(command: Uint8Array): Applied {
    this.#reclaimer.moved(command.byteLength)
    const applied = this.#applyPart(command, 0, pagesMax)
    const isDeleted = applied % 2 === 1
    return { walFrames: (applied - Number(isDeleted)) / 2, isDeleted }
  }

  /**
   * The same for a large one, a part or two in a turn of the loop. Nothing may be done to the database until it resolves, except
   * reading what was committed before.
   */
  async applyInParts(command: Uint8Array): Promise<void> {
    this.#reclaimer.moved(command.byteLength)
    for (let from = 0; ;) {
      const beganMs = performance.now()
      from = -this.#applyPart(command, from, applyPartPages)
      if (from > 0 && performance.now() - beganMs < quickPartMsMax)
        from = -this.#applyPart(command, from, applyPartPages)
      if (from <= 0) return
      await new Promise(setImmediate)
    }
  }

  #applyPart(command: Uint8Array, from: number, pages: number): number {
    this.#isLocal = this.#isAtRest = false
    const applied = this.#native.apply(command, from, pages)
    this.#isHalfApplied = typeof applied === 'number' && applied < 0
    if (applied === 'diverged')
      throw new DqliteError('DATA_DIVERGED', `database ${this.name} differs from the leader's`)
    if (typeof applied !== 'number') throw notTaken(`apply a command to database ${this.name}`, applied)
    this.#checkpointIfDue()
    return applied
  }

  // ------------------------------------------------------------------------------------------ maintenance

  get walFrames(): number {
    return this.#native.walFrames()
  }

  /** After so many a checkpoint is due: `framesMax`, but for a small one among many, whose WALs would take far more memory than they do. */
  framesUntilCheckpoint(framesMax: number): number {
    const share = Math.ceil((framesMax * wholeWalsMax) / this.#all.size)
    return share >= framesMax ? framesMax : Math.min(framesMax, Math.max(share, this.pages))
  }

  /** Of the committed view, below `checksumLimit`; 0 while it is empty. Undefined: it has none (native/checksum.h). */
  get checksum(): number | undefined {
    return this.#native.checksum()
  }

  /** `PRAGMA delete_database` was the last transaction: to be dropped once it has no connections (raft-wire §5.2). */
  get isDeleted(): boolean {
    // Dropped between two parts of the next one, it would take that one with it.
    return !this.#isHalfApplied && this.#native.isDeleted()
  }

  /** `applyInParts` is between two parts. */
  get isHalfApplied(): boolean {
    return this.#isHalfApplied
  }

  /** It was only opened: nothing of it is committed, and no other member knows of it. */
  get isLocal(): boolean {
    return this.#isLocal
  }

  /** Of the committed view. */
  get pages(): number {
    return this.#native.pages()
  }

  /** Page images: those of the database, and older and newer ones of the WAL. */
  get livePages(): number {
    return this.#native.livePages()
  }

  /** Those of `livePages` that are kept for readers other than the oldest, as the last checkpoints have found. */
  get pagesForReaders(): number {
    return this.#native.pagesForReaders()
  }

  /**
   * Each reader keeps the versions that it sees. Up to its present size they are a database's due: two readers are no crowd, however
   * large it is, unless it shrinks under them. Those databases whose readers keep more share `bytesMax`.
   */
  keepsTooManyOldPages(bytesMax: number): boolean {
    const excessOf = ({ pagesForReaders, pages }: Database): number => (pagesForReaders - pages) * pageBytes
    if (excessOf(this) <= 0) return false
    const sharers = this.#all.values().reduce((count, each) => count + Number(excessOf(each) > 0), 0)
    return excessOf(this) * sharers > bytesMax
  }

  /** Those of `livePages` that are in the page file. */
  get pagesOnDisk(): number {
    return this.#native.pagesOnDisk()
  }

  /** After a checkpoint: it has not given the page file all pages that are due. More should wait, or the WAL never begins again. */
  get outrunsPageFile(): boolean {
    return this.pageFile !== undefined && this.#native.framesToPageOut() > 0
  }

  /**
   * Moves the WAL into the main pages, as far as the oldest reader allows, and frees what no reader sees any more: so many
   * frames at most that the loop does not notice. 'done': the WAL is empty. 'more': call again.
   */
  checkpoint(): CheckpointProgress {
    const progress = nativeProgress[this.#native.checkpoint(checkpointPartFrames)]!
    this.#isAmidPaging = this.outrunsPageFile && !this.#isHalfApplied
    if (progress === 'done') this.#pagesKept = this.#native.pages()
    else if (this.#isAmidPaging) this.#checkpointIfDue(progress)
    this.#startFreeing()
    return progress
  }

  /**
   * If nothing was committed since the last call: the checkpoint that the next writer would bring, until which each changed page is in
   * memory twice; then freed pages go back to the system. Else only those beyond `freedImagesMax` do. A part in a turn of the loop.
   */
  async tidyIfAtRest(checkpointFrames: number): Promise<void> {
    const hasRested = this.#isAtRest
    this.#isAtRest = true
    let isDue = hasRested && (this.walFrames >= this.framesUntilCheckpoint(checkpointFrames) || this.#hasShrunk())
    for (;;) {
      const rests = hasRested && this.#isAtRest
      // Behind a backlog it is left to the next call: the writers of all databases wait for what is queued.
      if (isDue && rests) isDue = this.pageFile?.backlog() === undefined && this.checkpoint() === 'more'
      else if (!this.#native.trim(trimPartImages, rests ? 0 : freedImagesMax)) return
      await new Promise(setImmediate)
    }
  }

  #hasShrunk(): boolean {
    const pages = this.#native.pages()
    this.#pagesKept = Math.max(this.#pagesKept, pages)
    return this.#pagesKept - pages >= shrunkPagesMin
  }

  /**
   * A part in a turn of the loop, while the database has shrunk or frames wait for the page file: a leader's usual checkpoint comes
   * with the next writer, who may never come. With somebody in the way of the former, again after the next transaction.
   */
  #checkpointIfDue(before: CheckpointProgress = 'more'): void {
    this.#isAmidPaging &&= !this.#isHalfApplied
    if (this.#isHalfApplied) return
    const hasShrunk = this.#hasShrunk() && before === 'more'
    const framesMin = this.#isAmidPaging ? 1 : this.#pageOutFramesMin
    const hasFramesWaiting = framesMin < Infinity && this.#native.framesToPageOut() >= framesMin
    if (this.#isCheckpointDue || !(hasShrunk || hasFramesWaiting)) return
    this.#isCheckpointDue = true
    setImmediate(this.#onCheckpointDue)
  }

  readonly #onCheckpointDue = (): void => {
    // The writers of all databases wait for what is queued.
    const backlog = this.pageFile?.backlog()
    if (backlog !== undefined) return void backlog.then(() => setImmediate(this.#onCheckpointDue))
    this.#isCheckpointDue = false
    this.#checkpointIfDue(this.checkpoint())
  }

  readonly #startFreeing = (): void => {
    if (!this.#isFreeing) this.#freeUnused()
  }

  /** Pages that nobody looks at any more, a part in a turn of the loop. */
  readonly #freeUnused = (): void => {
    this.#isFreeing = this.#native.freeUnused(freePartImages) > 0
    if (this.#isFreeing) setImmediate(this.#freeUnused)
  }

  openImage(): DatabaseImage {
    return new DatabaseImage(this.name, this.#native.openImage(), this.#startFreeing)
  }

  /** New content, collected beside the old until `finish`. No connection may be open then. */
  restore(byteLength: number): DatabaseRestore {
    this.#isLocal = false
    this.#pagesKept = byteLength / pageBytes
    this.#reclaimer.moved(byteLength)
    return new DatabaseRestore(this.name, this.#native, this.#native.restore(byteLength))
  }
}

/** The committed view of one instant. What is replaced or cut off before it was read is kept for it. */
export class DatabaseImage {
  readonly #name: string
  readonly #native: NativeImage
  readonly #onClosed: () => void
  readonly byteLength: number

  constructor(name: string, native: NativeImage, onClosed: () => void) {
    this.#onClosed = onClosed
    this.#name = name
    this.#native = native
    this.byteLength = native.byteLength()
  }

  /** At most, of pages that were replaced and that it has yet to give. Other images may share them. */
  get keptBytes(): number {
    return this.#native.keptBytes()
  }

  /**
   * The next bytes; fewer than asked for at the end, then 0. Throws DISK_FAILED if the page file has, and DATA_CORRUPT instead of
   * the last ones if all together do not have the database's checksum.
   */
  read(target: Uint8Array): number {
    const bytes = this.#native.read(target)
    if (bytes >= 0) return bytes
    if (bytes === -1)
      throw new DqliteError('DISK_FAILED', 'the file of database pages has failed: a page cannot be read')
    throw new DqliteError(
      'DATA_CORRUPT',
      `database ${this.#name} has changed in memory without a write: test the memory of this machine, and the native code in this ` +
        'process. A start makes it anew from the files',
    )
  }

  close(): void {
    this.#native.close()
    this.#onClosed()
  }
}

export class DatabaseRestore {
  readonly #name: string
  readonly #database: NativeDatabase
  #native: NativeRestore | undefined

  constructor(name: string, database: NativeDatabase, native: NativeRestore) {
    this.#name = name
    this.#database = database
    this.#native = native
  }

  /** Chunks of any size, in order. */
  write(chunk: Uint8Array): void {
    assert(this.#native !== undefined, 'finished or aborted')
    this.#check(this.#native.write(chunk))
  }

  finish(): void {
    assert(this.#native !== undefined, 'finished or aborted')
    const native = this.#native
    this.#native = undefined
    this.#check(this.#database.finishRestore(native))
  }

  abort(): void {
    this.#native = undefined
  }

  #check(problem: string | undefined): void {
    if (problem !== undefined) throw notTaken(`restore database ${this.#name}`, problem)
  }
}

/** Who hears of damage may give up a directory. */
function notTaken(what: string, problem: string): DqliteError {
  if (problem !== 'no memory') return new DqliteError('DATA_CORRUPT', `cannot ${what}: ${problem}`)
  return new DqliteError('OUT_OF_MEMORY', `cannot ${what}: no memory; allow the process more (ulimit -v, ulimit -d)`)
}
