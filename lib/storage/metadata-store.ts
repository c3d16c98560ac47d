/**
 * Keeps term and vote, in two files that alternate, so that a torn write never harms the last good state
 * (disk-format §3). Does not know why they change.
 */
import assert from 'node:assert/strict'
import path from 'node:path'
import { type Metadata, encodeMetadata, metadataFileName, metadataSlot } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { ServerId, Term } from '../raft/types.js'
import { type Disk, type DiskFile, diskFailed, writeAll, writeNew } from './disk.js'
import type { Room } from './room.js'
import { Turns } from './turns.js'

export interface MetadataStore {
  /** Resolves when durable, in the order of calls. After a failure everything is refused. */
  save(state: { readonly term: Term; readonly votedFor: ServerId | undefined }): Promise<void>
}

export class DiskMetadataStore implements MetadataStore {
  readonly #disk: Disk
  readonly #dir: string
  readonly #room: Room | undefined
  /** What the disk holds. Version 0: nothing yet. */
  #current: Metadata
  readonly #exists: { 1: boolean; 2: boolean }
  readonly #files: { 1?: DiskFile; 2?: DiskFile } = {}
  readonly #turns = new Turns()
  #failed: DqliteError | undefined

  /** `room`: where a save waits if the disk is full, else it fails. */
  constructor(options: { disk: Disk; dir: string; current: Metadata; slots: ReadonlySet<1 | 2>; room?: Room }) {
    this.#room = options.room
    this.#disk = options.disk
    this.#dir = options.dir
    this.#current = options.current
    this.#exists = { 1: options.slots.has(1), 2: options.slots.has(2) }
  }

  save(state: { readonly term: Term; readonly votedFor: ServerId | undefined }): Promise<void> {
    return this.#turns.take(async () => {
      if (this.#failed !== undefined) throw this.#failed
      if (state.term === this.#current.term && state.votedFor === this.#current.votedFor) return
      assert(state.term >= this.#current.term, 'terms only grow')
      const next = { version: this.#current.version + 1, term: state.term, votedFor: state.votedFor }
      try {
        // The other file holds the last good state whatever becomes of this one, and all of it is written again.
        if (this.#room === undefined) await this.#write(next)
        else await this.#room.insist(`write ${metadataFileName(metadataSlot(next.version))}`, () => this.#write(next))
      } catch (cause) {
        this.#failed = diskFailed(`write ${metadataFileName(metadataSlot(next.version))}`, cause)
        throw this.#failed
      }
      this.#current = next
    })
  }

  async #write(metadata: Metadata): Promise<void> {
    const slot = metadataSlot(metadata.version)
    const isNew = !this.#exists[slot]
    const name = path.join(this.#dir, metadataFileName(slot))
    let file: DiskFile
    try {
      file = this.#files[slot] ??= await this.#disk.open(name, isNew ? 'create' : 'write')
    } catch (error) {
      if (isNew || (error as NodeJS.ErrnoException).code !== 'EACCES') throw error
      // A start writes only the newer file, and so has not noticed that this one may only be read.
      return writeNew(this.#disk, this.#dir, metadataFileName(slot), [encodeMetadata(metadata)])
    }
    await writeAll(file, encodeMetadata(metadata), 0)
    if (isNew) {
      await file.sync()
      await this.#disk.syncDirectory(this.#dir)
      this.#exists[slot] = true
    } else {
      await file.dataSync()
    }
  }

  /** Rejects with DISK_FAILED if a file cannot be closed; it keeps no other open, and what it holds is durable. */
  async close(): Promise<void> {
    await this.#turns.settled
    this.#failed ??= new DqliteError('CLOSED', 'the data directory is closed')
    const ends = await Promise.allSettled(Object.values(this.#files).map((file) => file.close()))
    for (const end of ends)
      if (end.status === 'rejected') throw diskFailed(`close the metadata of ${this.#dir}`, end.reason)
  }
}
