/**
 * Deletes files that nobody needs, and goes on trying where that fails: a file system that copies on write needs room even for this,
 * and so refuses just when the room of these files is wanted. Does not know what they held.
 */
import path from 'node:path'
import { type Disk, diskFailed, unlessMissing } from './disk.js'
import { Turns } from './turns.js'

export const leftoversPauseMs = 10_000

export class Leftovers {
  readonly #disk: Disk
  readonly #dir: string
  readonly #onWarning: (text: string) => void
  /** No more than there are files. */
  readonly #left = new Set<readonly string[]>()
  readonly #sweeps = new Turns()
  #timer: NodeJS.Timeout | undefined
  #isClosed = false

  constructor({ disk, dir, onWarning }: { disk: Disk; dir: string; onWarning: (text: string) => void }) {
    this.#disk = disk
    this.#dir = dir
    this.#onWarning = onWarning
  }

  /** Their names must never be used again. Each stays as long as the one before it does. True: all have gone. Never rejects. */
  async discard(...files: string[]): Promise<boolean> {
    try {
      return await this.#remove(files)
    } catch (cause) {
      // Once for a spell of failures.
      if (this.#left.size === 0) this.#onWarning(diskFailed(`delete ${path.basename(files[0]!)}`, cause).message)
      this.#left.add(files)
      this.#sweepLater()
      return false
    }
  }

  /** True: some have gone. */
  sweep(): Promise<boolean> {
    return this.#sweeps.take(async () => {
      let isAnyGone = false
      for (const files of this.#isClosed ? [] : [...this.#left]) {
        const [removed] = await Promise.allSettled([this.#remove(files)])
        if (removed.status === 'rejected') continue
        this.#left.delete(files)
        isAnyGone ||= removed.value
      }
      this.#sweepLater()
      return isAnyGone
    })
  }

  /** What is left then is the next start's, which may give the same names to other files. */
  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#timer)
    await this.#sweeps.settled
  }

  /** False: the rest is the next start's, for a sync that has failed here is not asked again (decision 13). */
  async #remove(files: readonly string[]): Promise<boolean> {
    for (const [i, file] of files.entries()) {
      if (i > 0 && !(await this.#syncBefore(file))) return false
      await this.#disk.unlink(file).catch(unlessMissing)
    }
    return true
  }

  async #syncBefore(file: string): Promise<boolean> {
    try {
      await this.#disk.syncDirectory(this.#dir)
      return true
    } catch (cause) {
      this.#onWarning(diskFailed(`delete ${path.basename(file)} before the next start`, cause).message)
      return false
    }
  }

  #sweepLater(): void {
    if (this.#isClosed || this.#left.size === 0 || this.#timer !== undefined) return
    this.#timer = setTimeout(() => {
      this.#timer = undefined
      void this.sweep()
    }, leftoversPauseMs)
    this.#timer.unref()
  }
}
