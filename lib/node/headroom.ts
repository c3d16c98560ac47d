/**
 * Whether the disk still has room for the next snapshot, and for the log that comes while that is written (decision 41). A log
 * that has taken this room can never be cut. Knows sizes, and stops writes before that; does not know how room is made.
 */
import type { OpenedDirectory } from '../storage/open.js'

/** For what is written between two measurements, and ahead of what is applied. */
const marginSegments = 4

/** However short room is, snapshots write at most so many times what the log does. */
const amplificationMax = 4

type Directory = Pick<OpenedDirectory, 'room' | 'log' | 'freeBytes' | 'segmentBytes'>

export class Headroom {
  readonly #directory: Directory
  readonly #databases: { readonly bytes: number }
  #unmeasuredBytes = 0
  /** Of what was applied at once. Of late: it is halved for each segment. */
  #largestBytes = 0
  #isMeasuring = false
  /** At the last measurement; and what the log could then grow by, beside a snapshot. */
  #databaseBytes = 0
  #slackBytes = Infinity
  /** While a snapshot is written: the size of the log at which it begins to take that one's room. */
  #logBytesMax = Infinity

  constructor(directory: Directory, databases: { readonly bytes: number }) {
    this.#directory = directory
    this.#databases = databases
    directory.room.addPreparer(() => Promise.resolve(!this.#isOutrun))
  }

  /**
   * While a snapshot is written the log may grow by as much (`Pace`). And a disk may be full whatever was measured: by a quota, or by
   * others' files.
   */
  get isShort(): boolean {
    return this.#expectedSlackBytes < this.#databaseBytes || this.#directory.room.isFull
  }

  /** A segment is as large as its entry, and more such may follow. For that guess room is made sooner, but no write is refused. */
  get #expectedSlackBytes(): number {
    return this.#slackBytes - marginSegments * Math.max(0, this.#largestBytes - this.#directory.segmentBytes)
  }

  /** A snapshot is due after so much log: room is short, and the log has had half of what there was for it. */
  callsForSnapshot(logBytes: number): boolean {
    if (!this.isShort) return false
    const { segmentBytes, room } = this.#directory
    return (
      logBytes >=
      Math.max(segmentBytes, this.#databaseBytes / amplificationMax, room.isFull ? 0 : this.#expectedSlackBytes)
    )
  }

  /** Should the log grow faster than `snapshot` is written, the disk counts as full until that is done. */
  async keepFor(snapshot: Promise<void>): Promise<void> {
    const { log, segmentBytes } = this.#directory
    this.#logBytesMax = log.bytes + Math.max(this.#slackBytes, segmentBytes)
    try {
      await snapshot
    } finally {
      this.#logBytesMax = Infinity
    }
  }

  get #isOutrun(): boolean {
    return this.#slackBytes < 0 && this.#directory.log.bytes > this.#logBytesMax
  }

  /** A leader's snapshot has not fitted, which may be far larger than our databases. Counts until the next measurement. */
  onNoRoom(): void {
    this.#slackBytes = -Infinity
  }

  /** Measures once for each segment. */
  countApplied(bytes: number): void {
    this.#unmeasuredBytes += bytes
    if (this.#unmeasuredBytes >= this.#directory.segmentBytes && !this.#isMeasuring) {
      this.#largestBytes /= 2
      void this.measure()
    }
    this.#largestBytes = Math.max(this.#largestBytes, bytes)
    if (this.#isOutrun) this.#directory.room.declareFull('let the log grow before a snapshot is done')
  }

  /** Never rejects. */
  async measure(): Promise<void> {
    this.#isMeasuring = true
    this.#unmeasuredBytes = 0
    this.#databaseBytes = this.#databases.bytes
    const neededBytes = this.#databaseBytes + marginSegments * this.#directory.segmentBytes
    this.#slackBytes = (await this.#directory.freeBytes()) - neededBytes
    this.#isMeasuring = false
  }
}
