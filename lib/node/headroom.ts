/**
 * Whether the disk still has room for the next snapshot, and for the log that comes while that is written (decision 41). A log
 * that has taken this room can never be cut. Knows sizes; does not know what is done about it.
 */
import type { OpenedDirectory } from '../storage/open.js'

/** For what is written between two measurements, and ahead of what is applied. */
const marginSegments = 4

/** However short room is, snapshots write at most so many times what the log does. */
const amplificationMax = 4

type Directory = Pick<OpenedDirectory, 'room' | 'freeBytes' | 'segmentBytes'>

export class Headroom {
  readonly #directory: Directory
  readonly #databases: { readonly bytes: number }
  #unmeasuredBytes = 0
  #isMeasuring = false
  /** At the last measurement; and what the log could then grow by, beside a snapshot. */
  #databaseBytes = 0
  #slackBytes = Infinity

  constructor(directory: Directory, databases: { readonly bytes: number }) {
    this.#directory = directory
    this.#databases = databases
  }

  /**
   * While a snapshot is written the log may grow by as much (`Pace`). And a disk may be full whatever was measured: by a quota, or by
   * others' files.
   */
  get isShort(): boolean {
    return this.#slackBytes < this.#databaseBytes || this.#directory.room.isFull
  }

  /** A snapshot is due after so much log: room is short, and the log has had half of what there was for it. */
  callsForSnapshot(logBytes: number): boolean {
    if (!this.isShort) return false
    const { segmentBytes, room } = this.#directory
    return (
      logBytes >= Math.max(segmentBytes, this.#databaseBytes / amplificationMax, room.isFull ? 0 : this.#slackBytes)
    )
  }

  /** Measures once for each segment. */
  countApplied(bytes: number): void {
    this.#unmeasuredBytes += bytes
    if (this.#unmeasuredBytes >= this.#directory.segmentBytes && !this.#isMeasuring) void this.measure()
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
