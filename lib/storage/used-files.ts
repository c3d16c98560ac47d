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
import type { Leftovers } from './leftovers.js'

/** As many files as lay here all this time were not needed: whoever looks at the directory wants the room. */
const periodMs = 30_000
/** Freed at a time. */
const stepBytes = 1024 * 1024
/** Freeing takes at most this part of the disk's time. */
const timeShare = 0.1
/** A step that took far longer met a disk, or a process, that stood still. */
const pauseMsMax = 1000

export interface UsedFilesOptions {
  readonly disk: Disk
  readonly dir: string
  /** Part of the temporary names. */
  readonly kind: string
  /** At it, the next file is freed. */
  readonly filesMax: number
  readonly leftovers: Pick<Leftovers, 'discard'>
  readonly onWarning: (text: string) => void
}

export class UsedFiles {
  readonly #options: UsedFilesOptions
  /** Paths, the newest last. */
  readonly #kept: string[] = []
  readonly #surplus: string[] = []
  /** Of one file, which is in neither list. */
  #freeing: Promise<void> | undefined
  /** What is left of that goes at once. */
  #isHurried = false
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
      if (renamed.length > 0) await this.#syncOrRemove(renamed.map(({ to }) => to))
      for (const { from, to } of renamed)
        if (!isFree(from) || (disk.isOwn !== undefined && !(await disk.isOwn(to)))) await this.#remove(to)
        else if (this.#kept.length < filesMax) this.#kept.push(to)
        else this.#surplus.push(to)
    }
    this.#timer ??= this.#startPeriod()
    this.#free()
  }

  /** After a power loss they may have their old names again: so they may be neither written nor cut, only deleted. */
  async #syncOrRemove(renamed: readonly string[]): Promise<void> {
    try {
      await this.#options.disk.syncDirectory(this.#options.dir)
    } catch (error) {
      for (const file of renamed) await this.#remove(file)
      throw error
    }
  }

  /**
   * A file with unknown content, now the caller's. The last one put: what the system knows of it is still warm. Else one that waits
   * to be freed, or those would pile up where the log is written faster than that goes.
   */
  take(): string | undefined {
    const file = this.#kept.pop() ?? this.#surplus.pop()
    this.#keptMin = Math.min(this.#keptMin, this.#kept.length)
    return file
  }

  /** The disk is full: frees everything at once. False: there was nothing. */
  async giveUp(): Promise<boolean> {
    const [files, freeing] = [[...this.#kept.splice(0), ...this.#surplus.splice(0)], this.#freeing]
    this.#keptMin = 0
    this.#isHurried = true
    this.#wake?.()
    for (const file of files) await this.#remove(file)
    await freeing
    return files.length > 0 || freeing !== undefined
  }

  /** Frees everything at once. */
  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#timer)
    await this.giveUp()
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
    if (this.#isClosed || this.#freeing !== undefined) return
    const file = this.#surplus.shift()
    if (file === undefined) return
    this.#isHurried = false
    this.#freeing = this.#shrink(file)
      .catch((cause: unknown) => this.#warnUnlessMissing(file, cause))
      .then(() => this.#remove(file))
      .finally(() => {
        this.#freeing = undefined
        this.#free()
      })
  }

  async #shrink(name: string): Promise<void> {
    const { disk } = this.#options
    const file = await disk.open(name, 'write')
    try {
      for (let size = await file.size(); size > 0 && !this.#isHurried;) {
        size = Math.max(0, size - stepBytes)
        const beganMs = performance.now()
        await file.truncate(size)
        const pauseMs = Math.min(pauseMsMax, (performance.now() - beganMs) * (1 / timeShare - 1))
        // Nobody would end a pause that begins afterwards.
        if (!this.#isHurried) await this.#pause(pauseMs)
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
    await this.#options.leftovers.discard(file)
  }

  #warnUnlessMissing(file: string, cause: unknown): void {
    if (!isMissing(cause)) this.#options.onWarning(diskFailed(`delete ${path.basename(file)}`, cause).message)
  }
}
