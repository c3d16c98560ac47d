/**
 * What a start changes in a data directory: steps that are noted while it is read, and done in that order when nothing was refused.
 * Each is durable before the next. Does not know why a file goes.
 */
import path from 'node:path'
import {
  type Metadata,
  encodeMetadata,
  metadataFileName,
  metadataSlot,
  setAsidePrefix,
} from '../codec/data-directory.js'
import { type Disk, diskFailed, writeAll } from './disk.js'
import { type Tail, keepTail } from './tails.js'

export class Repair {
  readonly #disk: Disk
  readonly #dir: string
  readonly #onWarning: (text: string) => void
  readonly #steps: { readonly what: string; readonly work: () => Promise<void> }[] = []
  /** What is cut off an open segment. At most one: nothing may follow it. */
  tail: Tail | undefined

  constructor(options: { disk: Disk; dir: string; onWarning: (text: string) => void }) {
    this.#disk = options.disk
    this.#dir = options.dir
    this.#onWarning = options.onWarning
  }

  async run(): Promise<void> {
    for (const { what, work } of this.#steps) {
      try {
        await work()
        await this.#disk.syncDirectory(this.#dir)
      } catch (cause) {
        throw diskFailed(what, cause)
      }
    }
    // Last: it takes no room that a step needs, and has what they have freed.
    if (this.tail !== undefined)
      await keepTail({ disk: this.#disk, dir: this.#dir, onWarning: this.#onWarning }, this.tail)
  }

  unlink(names: readonly string[]): void {
    if (names.length === 0) return
    this.#note(`delete ${names.join(', ')}`, async () => {
      for (const name of names) await this.#disk.unlink(path.join(this.#dir, name))
    })
  }

  setAside(names: readonly string[]): void {
    if (names.length === 0) return
    this.#note(`rename ${names.join(', ')}`, async () => {
      const prefix = setAsidePrefix(Date.now())
      for (const name of names) await this.#disk.rename(path.join(this.#dir, name), path.join(this.#dir, prefix + name))
    })
  }

  /**
   * The process before us may have ended between a write and its sync, or with a sync that failed: readers see what the
   * disk does not have. Who acts on it after a start would forget it in a power loss. Written again, not only synced: a
   * second sync of what failed once says nothing. Names that nobody has synced yet become durable with it.
   */
  settle(metadata: Metadata): void {
    const name = metadataFileName(metadataSlot(metadata.version))
    this.#note(`write ${name}`, async () => {
      const file = await this.#disk.open(path.join(this.#dir, name), 'write')
      try {
        await writeAll(file, encodeMetadata(metadata), 0)
        await file.sync()
      } finally {
        await file.close()
      }
    })
  }

  /**
   * Each made durable before the next: an open segment has no index of its own (disk-format §4.3). Written again like term
   * and vote, for its last write may have failed. Closed segments have been synced without an error.
   */
  close(name: string, closedName: string, content: Uint8Array): void {
    this.#note(`close ${name}`, async () => {
      const file = await this.#disk.open(path.join(this.#dir, name), 'write')
      try {
        await writeAll(file, content, 0)
        await file.truncate(content.byteLength)
        await file.sync()
      } finally {
        await file.close()
      }
      await this.#disk.rename(path.join(this.#dir, name), path.join(this.#dir, closedName))
    })
  }

  #note(what: string, work: () => Promise<void>): void {
    this.#steps.push({ what, work })
  }
}
