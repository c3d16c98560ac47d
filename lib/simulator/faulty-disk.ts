/**
 * A disk in memory that loses what was not synced, and fails where it is told to. Everything follows from the seed and
 * the order of calls, so that a failure repeats. Models what POSIX promises, not what a file system happens to do:
 *
 * - A write is durable after fsync or fdatasync of its file, or when it was an append writer's and has called back. Until
 *   then a crash keeps it, drops it, or keeps some of its 512-byte sectors, each write on its own.
 * - Creating, renaming and removing a name, that of a directory too, is durable after the fsync of the directory it is in.
 *   Until then a crash keeps or drops each of them on its own, and with a directory all that is in it.
 * - fsync of a file does not make its name durable.
 * - After an append or an fsync that has failed everybody reads what was written, as from a page cache, but the disk has
 *   some of it or none, and no later fsync changes that: only who writes it again does.
 */
import assert from 'node:assert/strict'
import path from 'node:path'
import { makeDirectories } from '../directories.js'
import { type AppendWriter, type Disk, type DiskFile, type DiskLock, blockBytes, systemError } from '../storage/disk.js'
import { FileImage } from './file-image.js'

export const sectorBytes = 512
const EIO = 5
const ENOSPC = 28

export type DiskOperationKind =
  | 'create'
  | 'read'
  | 'write'
  | 'append'
  | 'truncate'
  | 'allocate'
  | 'sync'
  | 'rename'
  | 'unlink'
  | 'syncDirectory'

export interface DiskOperation {
  readonly kind: DiskOperationKind
  readonly path: string
  /** Counts every operation but reads, from 1. */
  readonly number: number
}

/** `crash`: this operation and all after it fail until `crash()`. `short`: a write that takes only a part. */
export type Fault = 'EIO' | 'ENOSPC' | 'short' | 'crash'

export interface FaultyDiskOptions {
  readonly seed: number
  /** How completions of append writes come back; setImmediate by default. */
  readonly defer?: (complete: () => void) => void
  /** Milliseconds since boot; counts calls by default. */
  readonly monotonicMs?: () => number
  /** Asked before every operation. */
  readonly fault?: (operation: DiskOperation) => Fault | undefined
  /** Bytes of all files together; beyond it ENOSPC. */
  readonly capacityBytes?: number
}

/** Is told of everything that changes, in order: what a crash may leave can be worked out from it later. */
export interface DiskRecorder {
  onName(change: NameChange): void
  onChange(content: Content, change: ContentChange): void
  /** These are durable now. */
  onDurable(content: Content, changes: readonly ContentChange[]): void
  onDirectorySync(dir: string): void
  /** A crash has been; the files are what it left, all durable. */
  onCrash(files: ReadonlyMap<string, Content>): void
}

/** Small, fast, good enough: mulberry32. */
function seededRandom(seed: number): () => number {
  let state = seed >>> 0
  return () => {
    state = (state + 0x6d2b79f5) >>> 0
    let t = state
    t = Math.imul(t ^ (t >>> 15), t | 1)
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61)
    return ((t ^ (t >>> 14)) >>> 0) / 2 ** 32
  }
}

export interface ContentChange {
  /** `undefined`: only the size changes. */
  readonly bytes: Buffer | undefined
  readonly offset: number
  readonly size: number | undefined
  isDurable: boolean
}

export class Content {
  readonly isDirectory: boolean
  /** What a crash leaves at least. */
  durable = new FileImage()
  current = new FileImage()
  changes: ContentChange[] = []

  constructor(isDirectory = false) {
    this.isDirectory = isDirectory
  }

  apply(change: ContentChange): void {
    apply(this.current, change)
    this.changes.push(change)
  }

  /** Durable changes at the front need not be remembered one by one. */
  fold(): void {
    while (this.changes[0]?.isDurable === true) apply(this.durable, this.changes.shift()!)
  }

  sync(): void {
    for (const change of this.changes) apply(this.durable, change)
    this.changes = []
  }

  crash(random: () => number): void {
    this.lose(random)
    this.current = this.durable.copy()
  }

  /** What is not durable now has reached the disk by chance, or never will. */
  lose(random: () => number): void {
    // Some crashes lose a suffix of what was written, others anything.
    const inOrder = random() < 0.3 ? Math.floor(random() * (this.changes.length + 1)) : undefined
    for (const [i, change] of this.changes.entries()) {
      if (change.isDurable) apply(this.durable, change)
      else if (inOrder !== undefined) {
        if (i < inOrder) apply(this.durable, change)
      } else {
        const fate = random()
        if (fate < 0.4) apply(this.durable, change)
        else if (fate < 0.7 && change.bytes !== undefined) tear(this.durable, change, () => random() < 0.5)
      }
    }
    this.changes = []
  }
}

export function apply(image: FileImage, { bytes, offset, size }: ContentChange): void {
  if (bytes === undefined) image.resize(size!)
  else image.write(bytes, offset)
}

/** Whole sectors of the file are written or not; `keeps` is asked by their place in the write. */
export function tear(image: FileImage, { bytes, offset }: ContentChange, keeps: (sector: number) => boolean): void {
  for (let at = 0, sector = 0; at < bytes!.byteLength; sector++) {
    const end = Math.min(bytes!.byteLength, at + sectorBytes - ((offset + at) % sectorBytes))
    if (keeps(sector)) image.write(bytes!.subarray(at, end), offset + at)
    at = end
  }
}

export type NameChange =
  | { readonly type: 'create'; readonly path: string; readonly content: Content }
  | { readonly type: 'rename'; readonly path: string; readonly to: string; readonly content: Content }
  | { readonly type: 'unlink'; readonly path: string; readonly content: Content }

function applyName(names: Map<string, Content>, change: NameChange): void {
  switch (change.type) {
    case 'create':
      names.set(change.path, change.content)
      break
    case 'rename':
      if (names.get(change.path) === change.content) names.delete(change.path)
      names.set(change.to, change.content)
      break
    case 'unlink':
      if (names.get(change.path) === change.content) names.delete(change.path)
      break
  }
}

/** Its directories are all there. */
export function hasDirectories(names: ReadonlyMap<string, unknown>, file: string): boolean {
  const dir = path.dirname(file)
  return dir === '/' || (names.has(dir) && hasDirectories(names, dir))
}

export class FaultyDisk implements Disk {
  readonly #options: FaultyDiskOptions
  readonly #random: () => number
  #names = new Map<string, Content>()
  #durableNames = new Map<string, Content>()
  #nameChanges: NameChange[] = []
  readonly #locks = new Set<string>()
  /** Handles of an earlier life fail. */
  #life = 0
  #hasCrashed = false
  #operations = 0
  #clock = 0
  fault: FaultyDiskOptions['fault']
  recorder: DiskRecorder | undefined
  capacityBytes: number

  constructor(options: FaultyDiskOptions) {
    this.#options = options
    this.#random = seededRandom(options.seed)
    this.fault = options.fault
    this.capacityBytes = options.capacityBytes ?? Infinity
  }

  /** So far, reads not counted. */
  get operations(): number {
    return this.#operations
  }

  /** The machine loses power and starts again: unsynced changes are lost or not, locks are free, handles are dead. */
  crash(): void {
    this.#life++
    this.#hasCrashed = false
    this.#locks.clear()
    const names = this.#durableNames
    const inOrder = this.#random() < 0.3 ? Math.floor(this.#random() * (this.#nameChanges.length + 1)) : undefined
    for (const [i, change] of this.#nameChanges.entries())
      if (inOrder === undefined ? this.#random() < 0.5 : i < inOrder) applyName(names, change)
    this.#nameChanges = []
    for (const name of [...names.keys()]) if (!hasDirectories(names, name)) names.delete(name)
    for (const content of new Set(names.values())) content.crash(this.#random)
    this.#names = new Map(names)
    this.#durableNames = names
    this.recorder?.onCrash(names)
  }

  /** The process ends, the machine does not: nothing is lost. */
  kill(): void {
    this.#life++
    this.#hasCrashed = false
    this.#locks.clear()
  }

  /** The content of a file now, for assertions. */
  peek(file: string): Buffer | undefined {
    return this.#names.get(file)?.current.toBuffer()
  }

  /** What a crash leaves of it at least, for assertions. */
  peekDurable(file: string): Buffer | undefined {
    return this.#durableNames.get(file)?.durable.toBuffer()
  }

  /** Replaces a file, durably, without counting. Its directories are made. */
  poke(file: string, bytes: Uint8Array | FileImage | undefined): void {
    for (let dir = path.dirname(file); dir !== '/'; dir = path.dirname(dir)) {
      const content = this.#names.getOrInsertComputed(dir, () => new Content(true))
      this.#durableNames.set(dir, content)
    }
    const before = this.#names.get(file)
    // What its name still waits for must not bring back what is replaced.
    for (const change of this.#nameChanges) if (change.content === before) applyName(this.#durableNames, change)
    this.#nameChanges = this.#nameChanges.filter((change) => change.content !== before)
    if (bytes === undefined) {
      this.#names.delete(file)
      this.#durableNames.delete(file)
      return
    }
    const content = new Content()
    content.current = bytes instanceof FileImage ? bytes.copy() : FileImage.of(bytes)
    content.durable = content.current.copy()
    this.#names.set(file, content)
    this.#durableNames.set(file, content)
  }

  get contents(): ReadonlyMap<string, Content> {
    return this.#names
  }

  /** Of all files. */
  paths(): string[] {
    return [...this.#names].flatMap(([name, { isDirectory }]) => (isDirectory ? [] : [name])).sort()
  }

  // ------------------------------------------------------------------------------------------------------ Disk

  async createDirectory(dir: string): Promise<void> {
    await makeDirectories(dir, {
      exists: (one) => one === '/' || this.#names.has(one),
      make: async (one) => {
        this.#begin('create', one)
        this.#rename({ type: 'create', path: one, content: new Content(true) })
      },
      syncName: (one) => this.syncDirectory(path.dirname(one)),
    })
  }

  async list(dir: string): Promise<string[]> {
    this.#begin('read', dir)
    return [...this.#names.keys()].filter((name) => path.dirname(name) === dir).map((name) => path.basename(name))
  }

  async syncDirectory(dir: string): Promise<void> {
    this.#begin('syncDirectory', dir)
    const [here, elsewhere] = [[] as NameChange[], [] as NameChange[]]
    for (const change of this.#nameChanges) (path.dirname(change.path) === dir ? here : elsewhere).push(change)
    for (const change of here) applyName(this.#durableNames, change)
    this.#nameChanges = elsewhere
    this.recorder?.onDirectorySync(dir)
  }

  async open(file: string, mode: 'read' | 'write' | 'create'): Promise<DiskFile> {
    return this.#open(file, mode)
  }

  #open(file: string, mode: 'read' | 'write' | 'create'): MemoryFile {
    const existing = this.#names.get(file)
    if (mode === 'create') {
      this.#begin('create', file)
      if (existing !== undefined) throw systemError(17, `open ${file}`)
      if (!hasDirectories(this.#names, file)) throw systemError(2, `open ${file}`)
      const content = new Content()
      this.#rename({ type: 'create', path: file, content })
      return this.#file(file, content)
    }
    this.#begin('read', file)
    if (existing === undefined) throw systemError(2, `open ${file}`)
    return this.#file(file, existing)
  }

  async rename(from: string, to: string): Promise<void> {
    this.#begin('rename', from)
    const content = this.#names.get(from)
    if (content === undefined) throw systemError(2, `rename ${from}`)
    this.#rename({ type: 'rename', path: from, to, content })
  }

  async unlink(file: string): Promise<void> {
    this.#begin('unlink', file)
    const content = this.#names.get(file)
    if (content === undefined) throw systemError(2, `unlink ${file}`)
    this.#rename({ type: 'unlink', path: file, content })
  }

  #rename(change: NameChange): void {
    applyName(this.#names, change)
    this.#nameChanges.push(change)
    this.recorder?.onName(change)
  }

  async lock(file: string): Promise<DiskLock | undefined> {
    const isNew = !this.#names.has(file)
    if (isNew) this.#open(file, 'create')
    if (this.#locks.has(file)) return undefined
    this.#locks.add(file)
    const life = this.#life
    return {
      isNew,
      release: async () => {
        if (life === this.#life) this.#locks.delete(file)
      },
    }
  }

  async isLocked(file: string): Promise<boolean> {
    return this.#locks.has(file)
  }

  async appendWriter(dir: string): Promise<AppendWriter> {
    this.#begin('read', dir)
    return new MemoryAppendWriter(this, this.#options.defer ?? ((complete) => void setImmediate(complete)))
  }

  alignedBuffer(bytes: number): Buffer {
    return Buffer.alloc(bytes)
  }

  monotonicMs(): number {
    return this.#options.monotonicMs?.() ?? ++this.#clock
  }

  // -------------------------------------------------------------------------------------------- for the two below

  #file(file: string, content: Content): MemoryFile {
    const life = this.#life
    return new MemoryFile(content, {
      begin: (kind) => {
        if (life !== this.#life) throw systemError(EIO, `${kind} ${file} after a crash`)
        return this.#begin(kind, file)
      },
      grow: (bytes) => {
        if (bytes > 0 && this.capacityBytes < Infinity && this.#totalBytes() + bytes > this.capacityBytes)
          throw systemError(ENOSPC, `write ${file}`)
      },
      isAlive: () => life === this.#life && !this.#hasCrashed,
      random: this.#random,
      recorder: () => this.recorder,
    })
  }

  createAppendFile(file: string): MemoryFile {
    return this.#open(file, 'create')
  }

  /** Of all files together. */
  get usedBytes(): number {
    return this.#totalBytes()
  }

  freeBytes(): Promise<number> {
    return Promise.resolve(Math.max(0, this.capacityBytes - this.usedBytes))
  }

  #totalBytes(): number {
    let total = 0
    for (const content of new Set(this.#names.values())) total += content.current.byteLength
    return total
  }

  #begin(kind: DiskOperationKind, file: string): Fault | undefined {
    if (this.#hasCrashed) throw systemError(EIO, `${kind} ${file}: the disk is gone`)
    if (kind !== 'read') this.#operations++
    const fault = this.fault?.({ kind, path: file, number: this.#operations })
    if (fault === 'crash') {
      this.#hasCrashed = true
      throw systemError(EIO, `${kind} ${file}: the disk is gone`)
    }
    if (fault === 'EIO') throw systemError(EIO, `${kind} ${file}`)
    if (fault === 'ENOSPC') throw systemError(ENOSPC, `${kind} ${file}`)
    return fault
  }
}

interface Hooks {
  readonly begin: (kind: DiskOperationKind) => Fault | undefined
  readonly grow: (bytes: number) => void
  readonly isAlive: () => boolean
  readonly random: () => number
  readonly recorder: () => DiskRecorder | undefined
}

/** Most of what is written at once is room made ready for a log. */
const zeros = Buffer.alloc(256 * 1024)

/** A copy: the caller may use its memory again. */
function kept(bytes: Uint8Array): Buffer {
  const same = zeros.subarray(0, bytes.byteLength)
  return same.equals(bytes) ? same : Buffer.from(bytes)
}

class MemoryFile implements DiskFile {
  readonly content: Content
  readonly hooks: Hooks

  constructor(content: Content, hooks: Hooks) {
    this.content = content
    this.hooks = hooks
  }

  async read(target: Uint8Array, position: number): Promise<number> {
    const isShort = this.hooks.begin('read') === 'short'
    const { current } = this.content
    return current.read(isShort ? target.subarray(0, Math.ceil(target.byteLength / 2)) : target, position)
  }

  async write(source: Uint8Array, position: number): Promise<number> {
    const isShort = this.hooks.begin('write') === 'short'
    return this.put(source, isShort ? Math.ceil(source.byteLength / 2) : source.byteLength, position).bytes!.byteLength
  }

  /** Visible at once, durable later. */
  put(source: Uint8Array, length: number, position: number): ContentChange {
    this.hooks.grow(position + length - this.content.current.byteLength)
    const bytes = kept(source.subarray(0, length))
    const change = { bytes, offset: position, size: undefined, isDurable: false }
    this.#apply(change)
    return change
  }

  #apply(change: ContentChange): void {
    this.content.apply(change)
    this.hooks.recorder()?.onChange(this.content, change)
  }

  async size(): Promise<number> {
    this.hooks.begin('read')
    return this.content.current.byteLength
  }

  async truncate(bytes: number): Promise<void> {
    this.hooks.begin('truncate')
    this.#apply({ bytes: undefined, offset: 0, size: bytes, isDurable: false })
  }

  async allocate(bytes: number): Promise<boolean> {
    this.hooks.begin('allocate')
    const more = bytes - this.content.current.byteLength
    this.hooks.grow(more)
    if (more > 0) this.#apply({ bytes: undefined, offset: 0, size: bytes, isDurable: false })
    return true
  }

  async allocateZeroed(bytes: number): Promise<boolean> {
    this.hooks.begin('allocate')
    this.hooks.grow(bytes - this.content.current.byteLength)
    this.#apply({ bytes: undefined, offset: 0, size: 0, isDurable: false })
    this.#apply({ bytes: undefined, offset: 0, size: bytes, isDurable: false })
    return true
  }

  async dataSync(): Promise<void> {
    return this.sync()
  }

  async sync(): Promise<void> {
    try {
      this.hooks.begin('sync')
    } catch (error) {
      this.fail()
      throw error
    }
    const { changes } = this.content
    this.content.sync()
    this.hooks.recorder()?.onDurable(this.content, changes)
  }

  /** The disk has refused to make durable what was written, this too. */
  fail(write?: Pick<ContentChange, 'bytes' | 'offset'>): void {
    if (!this.hooks.isAlive()) return
    if (write !== undefined) this.#apply({ ...write, size: undefined, isDurable: false })
    this.content.lose(this.hooks.random)
  }

  async close(): Promise<void> {
    // Nothing to give back.
  }
}

class MemoryAppendWriter implements AppendWriter {
  readonly method = 'memory'
  readonly #disk: FaultyDisk
  readonly #defer: (complete: () => void) => void
  #isBusy = false

  constructor(disk: FaultyDisk, defer: (complete: () => void) => void) {
    this.#disk = disk
    this.#defer = defer
  }

  async create(file: string): Promise<DiskFile> {
    return this.#disk.createAppendFile(file)
  }

  async reopen(file: string): Promise<DiskFile> {
    return this.#disk.open(file, 'write')
  }

  write(target: DiskFile, bytes: Buffer, length: number, position: number, done: (result: number) => void): void {
    assert(!this.#isBusy, 'one write in flight')
    assert(length > 0 && length % blockBytes === 0 && position % blockBytes === 0)
    this.#isBusy = true
    const file = target as MemoryFile
    let result: number
    let change: ContentChange | undefined
    try {
      const isShort = file.hooks.begin('append') === 'short'
      result = isShort ? Math.ceil(length / 2) : length
      change = file.put(bytes, result, position)
    } catch (error) {
      result = (error as NodeJS.ErrnoException).errno ?? -EIO
      if (result === -EIO) file.fail({ bytes: kept(bytes.subarray(0, length)), offset: position })
    }
    this.#defer(() => {
      this.#isBusy = false
      if (change !== undefined) {
        if (file.hooks.isAlive()) {
          change.isDurable = true
          file.content.fold()
          file.hooks.recorder()?.onDurable(file.content, [change])
        } else {
          result = -EIO
        }
      }
      done(result)
    })
  }

  async close(): Promise<void> {
    // Nothing to give back.
  }
}
