/**
 * All entries that a start has read so far, with the data of the newest ones, and the memory that these point into. Does not know
 * which segments make the log.
 */
import type { Entry } from '../raft/types.js'
import { corrupt } from './advice.js'
import { type Segment, entryAt } from './segment.js'

export class EntryCache {
  readonly #bytesMax: number
  #entries: Entry[] = []
  #bytes = 0
  /** Commands before this position have lost their data. */
  #evicted = 0
  /** Oldest first. No entry from position `end` on points into it. */
  #allocated: { readonly memory: Buffer; end: number }[] = []

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get entries(): Entry[] {
    return this.#entries
  }

  /**
   * For the next segment; only entries that were taken may still point into an earlier one. Used again when those have lost their
   * data: gigabytes in fresh memory would wait for the garbage collector, and a start need more than the node ever does.
   */
  readonly allocate = (bytes: number): Buffer => {
    const last = this.#allocated.at(-1)
    if (last !== undefined) last.end = this.#entries.length
    let memory: Buffer | undefined
    while ((this.#allocated[0]?.end ?? Infinity) <= this.#evicted) {
      const free = this.#allocated.shift()!.memory
      // A far larger one would be kept for the sake of a few entries.
      if (bytes <= free.byteLength && free.byteLength <= 2 * bytes) memory = free
    }
    memory ??= Buffer.allocUnsafe(bytes)
    this.#allocated.push({ memory, end: Infinity })
    return memory.subarray(0, bytes)
  }

  take(segment: Segment, bytes: Buffer): void {
    for (let index = segment.first; index <= segment.last; index++) {
      const place = segment.place(index)
      let entry: Entry
      try {
        entry = entryAt(index, place, bytes, place.offset)
      } catch (cause) {
        throw corrupt(segment.name, `entry ${index} does not decode`, cause)
      }
      this.#entries.push(entry)
      if (entry.type === 'command') this.#bytes += entry.byteLength
    }
    this.#evict()
  }

  #evict(): void {
    for (; this.#bytes > this.#bytesMax; this.#evicted++) {
      const entry = this.#entries[this.#evicted]!
      if (entry.type !== 'command') continue
      this.#entries[this.#evicted] = { ...entry, data: undefined }
      this.#bytes -= entry.byteLength
    }
  }

  clear(): void {
    this.#entries = []
    this.#bytes = 0
    this.#evicted = 0
    this.#allocated = []
  }
}
