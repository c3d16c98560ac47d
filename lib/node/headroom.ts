/**
 * Whether the disk still has room for the next snapshot, and for the log that comes while that is written (decision 41). A log
 * that has taken this room can never be cut. Knows sizes; does not know how room is made, nor how entries wait for it.
 */
import type { Raft } from '../raft/raft.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { GrowingPause } from './disk-health.js'

/** For entries that get in although they do not fit, and for the segments that they begin. */
const marginSegments = 4

/** However short room is, snapshots write at most so many times what the log does. */
const amplificationMax = 4

/** What others have taken within this time may not be seen yet. */
const lookPauseMs = 1000

type Directory = Pick<OpenedDirectory, 'room' | 'freeBytes' | 'segmentBytes'>
type Backlog = Pick<Raft, 'unappliedBytes' | 'unpersistedBytes'>
type Pause = Pick<GrowingPause, 'end'>

export class Headroom {
  /** Of entries that are kept out of the log until room is made; 0: none. */
  wantedBytes = 0
  readonly #directory: Directory
  readonly #databases: { readonly bytes: number }
  readonly #backlog: Backlog
  /** Since the start; and until the last measurement began. */
  #appliedBytes = 0
  #measuredBytes = 0
  /** Of what was applied at once. Of late: it is halved for each segment. */
  #largestBytes = 0
  #isMeasuring = false
  #lookAtMs = -Infinity
  /** At the last measurement; and what the log could then grow by, beside a snapshot. */
  #databaseBytes = 0
  #slackBytes = Infinity
  /** `takenBytes` at which no slack may be left. */
  #takenBytesMax = Infinity
  #isWritingSnapshot = false
  /** Pauses that end with so many free bytes. */
  readonly #missing = new Map<Pause, number>()

  constructor(directory: Directory, databases: { readonly bytes: number }, backlog: Backlog) {
    this.#directory = directory
    this.#databases = databases
    this.#backlog = backlog
  }

  /**
   * While a snapshot is written the log may grow by as much (`Pace`). And a disk may be full whatever was measured: by a quota, or by
   * others' files.
   */
  get isShort(): boolean {
    return this.#expectedSlackBytes < this.#databaseBytes || this.#isExhausted
  }

  get #isExhausted(): boolean {
    return this.#directory.room.isFull || (this.wantedBytes > 0 && !this.fits(this.wantedBytes))
  }

  /** A segment is as large as its entry, and more such may follow. For that guess room is made sooner, so that they need not wait. */
  get #expectedSlackBytes(): number {
    return this.#slackBytes - marginSegments * Math.max(0, this.#largestBytes - this.#directory.segmentBytes)
  }

  /** Of all entries since the start, applied or not. */
  get takenBytes(): number {
    return this.#appliedBytes + this.#backlog.unappliedBytes
  }

  /** So many more bytes of entries leave the room of a snapshot. */
  fits(bytes: number): boolean {
    return this.takenBytes + bytes <= this.#takenBytesMax
  }

  /** A snapshot is due after so much log: room is short, and the log has had half of what there was for it. */
  callsForSnapshot(logBytes: number): boolean {
    return this.isShort && this.isWorthSnapshot(logBytes) && (this.#isExhausted || logBytes >= this.#expectedSlackBytes)
  }

  /** For a snapshot of this size, and the log beside it. */
  neededBytes(snapshotBytes: number): number {
    return snapshotBytes + marginSegments * this.#directory.segmentBytes
  }

  isWorthSnapshot(logBytes: number): boolean {
    return logBytes >= Math.max(this.#directory.segmentBytes, this.#databaseBytes / amplificationMax)
  }

  /** What is measured meanwhile counts it twice: as room that is needed, and as room that is gone. */
  async during(snapshot: Promise<void>): Promise<void> {
    this.#isWritingSnapshot = true
    await snapshot.finally(() => (this.#isWritingSnapshot = false))
  }

  /** A leader's snapshot has not fitted, which may be far larger than our databases. Counts until the next measurement. */
  onNoRoom(): void {
    this.#slackBytes = -Infinity
  }

  /** Once, when so much has become free; never if it seems to be already, as under a quota. Never rejects. */
  async endWhenFree(pause: Pause, bytes: number): Promise<void> {
    if ((await this.#directory.freeBytes()) < bytes) this.#missing.set(pause, bytes)
    else this.#missing.delete(pause)
  }

  /** Measures once for each segment. Raft knows of them already. */
  countApplied(bytes: number): void {
    this.#appliedBytes += bytes
    if (this.#appliedBytes - this.#measuredBytes >= this.#directory.segmentBytes && !this.#isMeasuring) {
      this.#largestBytes /= 2
      void this.measure()
    }
    this.#largestBytes = Math.max(this.#largestBytes, bytes)
  }

  /** Others take room, too. That only changes what `fits`: while nothing is written there is no reason to make some. */
  onTick(nowMs: number): void {
    if (nowMs < this.#lookAtMs || this.#isMeasuring) return
    this.#lookAtMs = Infinity
    const grownBytesMax = this.#appliedBytes - this.#measuredBytes
    void this.#look(this.#databaseBytes + grownBytesMax).then(() => (this.#lookAtMs = nowMs + lookPauseMs))
  }

  /** Never rejects. */
  async measure(): Promise<void> {
    this.#isMeasuring = true
    this.#measuredBytes = this.#appliedBytes
    this.#databaseBytes = this.#databases.bytes
    this.#slackBytes = await this.#look(this.#databaseBytes)
    this.#isMeasuring = false
  }

  /** Renews what `fits`, and returns the slack. */
  async #look(databaseBytes: number): Promise<number> {
    const { unappliedBytes, unpersistedBytes } = this.#backlog
    const takenBytes = this.takenBytes
    const formerBytes = this.#isWritingSnapshot ? this.#takenBytesMax : -Infinity
    const neededBytes = this.neededBytes(databaseBytes)
    const freeBytes = await this.#directory.freeBytes()
    for (const [pause, bytes] of this.#missing) if (freeBytes >= bytes && this.#missing.delete(pause)) pause.end()
    const slackBytes = freeBytes - neededBytes
    // An entry takes its size when it is stored, and may add as much to the databases when it is applied.
    const moreBytes = (slackBytes - unpersistedBytes - unappliedBytes) / 2
    // What a snapshot has written is no loss, see `during`. More than all of it is.
    const floorBytes = Math.min(formerBytes, takenBytes + moreBytes + databaseBytes / 2)
    this.#takenBytesMax = Math.max(floorBytes, takenBytes + moreBytes)
    return slackBytes
  }
}
