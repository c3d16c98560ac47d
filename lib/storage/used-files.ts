/**
 * Files that are of no use any more, kept under temporary names to be written again, because on many disks freeing blocks
 * costs more than the log's own writes (a millisecond for each MiB on a file system mounted with `discard`, and every
 * other write waits meanwhile). What was not needed for a while is freed in small steps. Does not know what the files held,
 * nor what they become.
 *
 * A temporary name is cleaned away by the next start, of C dqlite too (disk-format §5).
 */
import path from 'node:path'
import { temporaryPrefix } from '../codec/data-directory.js'
import { type Disk, diskFailed, isMissing } from './disk.js'

/** As many files as lay here all this time were not needed: whoever looks at the directory wants the room. */
const periodMs = 30_000
/** Freed at a time. */
const stepBytes = 1024 * 1024
/** Freeing takes at most this part of the disk's time. */
const timeShare = 0.1

export interface UsedFilesOptions {
  readonly disk: Disk
  readonly dir: string
  /** Part of the temporary names. */
  readonly kind: string
  /** At it, the next file is freed. */
  readonly filesMax: number
  readonly onWarning: (text: string) => void
}

export class UsedFiles {
  readonly #options: UsedFilesOptions
  /** Paths, the newest last. */
  readonly #kept: string[] = []
  readonly #surplus: string[] = []
  #freeing: Promise<void> | undefined
  #count = 0
  #isClosed = false
  #timer: NodeJS.Timeout | undefined
  /** The fewest that were kept in this period. */
  #keptMin = 0
  /** Ends the pause between two steps. */
  #wake: (() => void) | undefined

  constructor(options: UsedFilesOptions) {
    this.#options = options
  }

  /**
   * Takes files out of their names, in order. Durable when resolved; then `isFree` says which of them nobody reads any
   * more: those may be written again. The others keep their content for who has them open, and only lose their name. So does
   * one that has another name, as part of a copy by hard or symbolic links, and one that may only be read.
   */
  async put(files: readonly string[], isFree: (file: string) => boolean): Promise<void> {
    if (files.length === 0) return
    const { disk, dir, kind, filesMax } = this.#options
    const renamed: { from: string; to: string }[] = []
    try {
      for (const from of files) {
        const to = path.join(dir, `${temporaryPrefix}${kind}-${++this.#count}`)
        await disk.rename(from, to)
        renamed.push({ from, to })
      }
    } finally {
      if (renamed.length > 0) await disk.syncDirectory(dir)
      for (const { from, to } of renamed)
        if (!isFree(from) || (disk.isOwn !== undefined && !(await disk.isOwn(to)))) await this.#remove(to)
        else if (this.#kept.length < filesMax) this.#kept.push(to)
        else this.#surplus.push(to)
    }
    this.#timer ??= this.#startPeriod()
    this.#free()
  }

  /** A file with unknown content, now the caller's. The last one put: what the system knows of it is still warm. */
  take(): string | undefined {
    const file = this.#kept.pop()
    this.#keptMin = Math.min(this.#keptMin, this.#kept.length)
    return file
  }

  /** The disk is full: frees everything at once. False: there was nothing. */
  async giveUp(): Promise<boolean> {
    // The first of the surplus may be about to go in any case.
    const files = [...this.#kept.splice(0), ...this.#surplus.splice(1)]
    this.#keptMin = 0
    for (const file of files) await this.#remove(file)
    return files.length > 0
  }

  /** Frees everything at once. */
  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#timer)
    this.#wake?.()
    await this.#freeing
    for (const file of [...this.#kept.splice(0), ...this.#surplus.splice(0)]) await this.#remove(file)
  }

  #startPeriod(): NodeJS.Timeout | undefined {
    if (this.#isClosed || this.#kept.length === 0) return undefined
    this.#keptMin = this.#kept.length
    const timer = setTimeout(() => {
      this.#surplus.push(...this.#kept.splice(0, this.#keptMin))
      this.#timer = this.#startPeriod()
      this.#free()
    }, periodMs)
    timer.unref()
    return timer
  }

  #free(): void {
    if (this.#isClosed) return
    this.#freeing ??= this.#freeSurplus().finally(() => {
      this.#freeing = undefined
      if (this.#surplus.length > 0) this.#free()
    })
  }

  async #freeSurplus(): Promise<void> {
    for (let file = this.#surplus[0]; file !== undefined && !this.#isClosed; file = this.#surplus[0]) {
      try {
        await this.#shrink(file)
      } catch (cause) {
        if (!isMissing(cause)) this.#warn(file, cause)
      }
      if (this.#isClosed) return
      this.#surplus.shift()
      await this.#remove(file)
    }
  }

  async #shrink(name: string): Promise<void> {
    const { disk } = this.#options
    const file = await disk.open(name, 'write')
    try {
      for (let size = await file.size(); size > 0 && !this.#isClosed;) {
        size = Math.max(0, size - stepBytes)
        const beganMs = performance.now()
        await file.truncate(size)
        // Nobody would end a pause that begins while the files are being closed.
        if (!this.#isClosed) await this.#pause((performance.now() - beganMs) * (1 / timeShare - 1))
      }
    } finally {
      await file.close()
    }
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms)
      timer.unref()
      this.#wake = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }

  async #remove(file: string): Promise<void> {
    await this.#options.disk.unlink(file).catch((cause: unknown) => {
      if (!isMissing(cause)) this.#warn(file, cause)
    })
  }

  /** It costs room until the next start, which cleans temporary names. */
  #warn(file: string, cause: unknown): void {
    this.#options.onWarning(diskFailed(`delete ${path.basename(file)}`, cause).message)
  }
}
