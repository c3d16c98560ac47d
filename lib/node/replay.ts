/**
 * Reads committed entries that have left the memory back from the log, ahead of their applying. A read takes four turns of the
 * loop: with one at a time, a follower whose turns are long would apply less than it receives, for good. Does not know what entries
 * hold, nor files.
 */
import { hasData, type Entry, type Index } from '../raft/types.js'

/** No further read begins while so many are ahead, or so many bytes. */
const readsAheadMax = 6
const bytesAheadMax = 6 * 1024 * 1024
/** Nor after a slower one: several that share a slow disk would pass for one that hangs. */
const quickReadMsMax = 500

export interface ReplayOptions {
  /** As many as are applied at once; none behind the last one that is committed. */
  readonly committedFrom: (first: Index) => readonly Entry[]
  /** At least the first. */
  readonly readLog: (first: Index, last: Index) => Promise<readonly Entry[]>
}

interface Read {
  readonly first: Index
  readonly last: Index
  readonly bytes: number
  readonly entries: Promise<readonly Entry[]>
}

export class Replay {
  readonly #options: ReplayOptions
  /** Contiguous. */
  #ahead: Read[] = []
  #isQuick = false

  constructor(options: ReplayOptions) {
    this.#options = options
  }

  /** `first`, and any number of those up to `last`. One call at a time, in the order of the log. */
  async read(first: Index, last: Index): Promise<readonly Entry[]> {
    const ahead = await this.#ahead.find((read) => read.first <= first && first <= read.last)?.entries
    let entries: readonly Entry[] = ahead?.filter(({ index }) => first <= index && index <= last) ?? []
    // Also where that has ended early: entries that others have written may take more bytes on the disk than Raft counts.
    if (entries.length === 0) {
      this.forget()
      entries = await this.#read(first, last)
    }
    this.#readOn(first + entries.length)
    return entries
  }

  /** What is ahead will not be asked for. */
  forget(): void {
    this.#ahead = []
  }

  #readOn(next: Index): void {
    const ahead = (this.#ahead = this.#ahead.filter(({ last }) => last >= next))
    while (this.#isQuick && ahead.length < readsAheadMax) {
      const first = ahead.length > 0 ? ahead.at(-1)!.last + 1 : next
      const batch = this.#options.committedFrom(first)
      // Those behind it may not be on the disk yet.
      const last = batch.findLast((entry) => !hasData(entry))?.index
      if (last === undefined || ahead.reduce((sum, { bytes }) => sum + bytes, 0) >= bytesAheadMax) return
      const entries = this.#read(first, last)
      entries.catch(() => undefined) // told when they are asked for
      ahead.push({ first, last, entries, bytes: batch.reduce((sum, { byteLength }) => sum + byteLength, 0) })
    }
  }

  async #read(first: Index, last: Index): Promise<readonly Entry[]> {
    const beganMs = performance.now()
    const entries = await this.#options.readLog(first, last)
    this.#isQuick = performance.now() - beganMs <= quickReadMsMax
    return entries
  }
}
