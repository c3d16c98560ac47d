/**
 * A disk of a simulated machine: what `FaultyDisk` keeps and loses, with the time that a disk takes. Each operation has
 * its effect at some moment after it was asked for, so operations that run at once may overtake each other, as they do in
 * a kernel. Knows latency and whose operation it is; does not know what a file holds.
 */
import type { AppendWriter, Disk, DiskFile, DiskLock } from '../storage/disk.js'
import { FaultyDisk } from './faulty-disk.js'
import type { Random } from './random.js'
import type { Process } from './world.js'

export interface DiskTiming {
  readonly readMs: number
  readonly writeMs: number
  readonly syncMs: number
}

export class SlowDisk implements Disk {
  readonly platters: FaultyDisk
  readonly #random: Random
  timing: DiskTiming
  /** It never says that more is free. */
  freeBytesMax = Infinity
  #process: Process | undefined
  /** While it is frozen: what would have been done. */
  #frozen: (() => void)[] | undefined

  constructor(random: Random, timing: DiskTiming) {
    this.#random = random.fork()
    this.timing = timing
    this.platters = new FaultyDisk({
      seed: random.below(2 ** 31),
      defer: (complete) => this.#after(this.timing.syncMs, complete),
      monotonicMs: () => Math.floor(this.#process?.clockMs ?? 0),
    })
  }

  /** From now on operations are this process's; the handles of others are dead. */
  attach(process: Process): void {
    this.#process = process
  }

  #after(meanMs: number, complete: () => void): void {
    const process = this.#process!
    process.world.after(process, meanMs * (0.5 + this.#random.next()), () => {
      if (this.#frozen === undefined) complete()
      else this.#frozen.push(() => process.world.after(process, 0, complete))
    })
  }

  /** No operation ends, and none fails, until `thaw`. */
  freeze(): void {
    this.#frozen ??= []
  }

  thaw(): void {
    for (const goOn of this.#frozen ?? []) goOn()
    this.#frozen = undefined
  }

  #wait(meanMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#after(meanMs, resolve)
    })
  }

  async #slow<T>(meanMs: number, act: () => Promise<T>): Promise<T> {
    await this.#wait(meanMs)
    return act()
  }

  readonly #wrap = (file: DiskFile): SlowFile => new SlowFile(file, this.#slow.bind(this), () => this.timing)

  async createDirectory(dir: string): Promise<void> {
    await this.platters.createDirectory(dir)
  }
  list(dir: string): Promise<string[]> {
    return this.#slow(this.timing.readMs, () => this.platters.list(dir))
  }
  syncDirectory(dir: string): Promise<void> {
    return this.#slow(this.timing.syncMs, () => this.platters.syncDirectory(dir))
  }
  async open(path: string, mode: 'read' | 'write' | 'create'): Promise<DiskFile> {
    return this.#wrap(await this.#slow(this.timing.readMs, () => this.platters.open(path, mode)))
  }
  rename(from: string, to: string): Promise<void> {
    return this.#slow(this.timing.writeMs, () => this.platters.rename(from, to))
  }
  unlink(path: string): Promise<void> {
    return this.#slow(this.timing.writeMs, () => this.platters.unlink(path))
  }
  async freeBytes(): Promise<number> {
    return Math.min(this.freeBytesMax, await this.platters.freeBytes())
  }
  lock(path: string): Promise<DiskLock | undefined> {
    return this.platters.lock(path)
  }
  isLocked(path: string): Promise<boolean> {
    return this.platters.isLocked(path)
  }
  async appendWriter(dir: string): Promise<AppendWriter> {
    const inner = await this.platters.appendWriter(dir)
    return {
      method: inner.method,
      reopen: async (path) => this.#wrap(await this.#slow(this.timing.readMs, () => inner.reopen(path))),
      create: async (path) => this.#wrap(await this.#slow(this.timing.writeMs, () => inner.create(path))),
      write: (file, bytes, length, position, done) =>
        inner.write((file as SlowFile).inner, bytes, length, position, done),
      close: () => inner.close(),
    }
  }
  alignedBuffer(bytes: number): Buffer {
    return Buffer.alloc(bytes)
  }
  monotonicMs(): number {
    return this.platters.monotonicMs()
  }
}

class SlowFile implements DiskFile {
  readonly inner: DiskFile
  readonly #slow: <T>(meanMs: number, act: () => Promise<T>) => Promise<T>
  readonly #timing: () => DiskTiming

  constructor(
    inner: DiskFile,
    slow: <T>(meanMs: number, act: () => Promise<T>) => Promise<T>,
    timing: () => DiskTiming,
  ) {
    this.inner = inner
    this.#slow = slow
    this.#timing = timing
  }
  read(target: Uint8Array, position: number): Promise<number> {
    return this.#slow(this.#timing().readMs, () => this.inner.read(target, position))
  }
  write(source: Uint8Array, position: number): Promise<number> {
    return this.#slow(this.#timing().writeMs, () => this.inner.write(source, position))
  }
  size(): Promise<number> {
    return this.inner.size()
  }
  truncate(bytes: number): Promise<void> {
    return this.#slow(this.#timing().writeMs, () => this.inner.truncate(bytes))
  }
  allocate(bytes: number): Promise<boolean> {
    return this.#slow(this.#timing().writeMs, () => this.inner.allocate(bytes))
  }
  allocateZeroed(bytes: number): Promise<boolean> {
    return this.#slow(this.#timing().writeMs, () => this.inner.allocateZeroed(bytes))
  }
  dataSync(): Promise<void> {
    return this.#slow(this.#timing().syncMs, () => this.inner.dataSync())
  }
  sync(): Promise<void> {
    return this.#slow(this.#timing().syncMs, () => this.inner.sync())
  }
  close(): Promise<void> {
    return this.inner.close()
  }
}
