/**
 * The snapshots of one node: when it takes one of its databases, which entries wait for that, and what becomes of one that a
 * leader sends. Knows sizes and the disk's moods. Does not know roles, nor what Raft makes of a snapshot: it is told
 * by who owns this.
 */
import assert from 'node:assert/strict'
import { DqliteError, messageOf } from '../errors.js'
import { nodeOptions, type NodeLimits, type SnapshotStrategy } from '../options.js'
import type { Raft } from '../raft/raft.js'
import type { Index, SnapshotDescription } from '../raft/types.js'
import { Seldom } from '../seldom.js'
import { isFull, isNoRoom } from '../storage/disk.js'
import type { OpenedDirectory } from '../storage/open.js'
import { SnapshotGivenUp, type ReceivedSnapshot } from '../storage/snapshot-store.js'
import type { DiskHealth } from './disk-health.js'
import { Headroom } from './headroom.js'
import type { PageKeeper } from './page-keeper.js'
import { ReturningRoom, stepPauseMsMax } from './returning-room.js'
import type { StateMachine } from './state-machine.js'

/**
 * A snapshot costs what it is large; the log written since must be this many times as much. Drawn anew each time, so
 * that the members, who all apply the same, do not all write snapshots at the same moment.
 */
const growthMin = 6
const growthMax = 12

/** Few large entries fill a disk as many small ones do: so much log counts as `snapshotThreshold` entries. */
const manyEntriesBytes = 128 * 1024 * 1024

/**
 * Who is quicker than the writers is at most so many snapshots' worth of log further behind when he has got one: one for its way,
 * one for loading it. For a member that lags by more than this and the log between two snapshots, nothing is kept.
 */
const catchUpFactor = 2

/** Databases of this size that lose half of it get a snapshot: a start and a new member would need room for what is gone. */
const shrinkingBytesMin = 32 * 1024 * 1024
const shrinkLookPauseMs = 1000

/**
 * Of leaders, being written at once: those of former leaders end only at their timeout. On a disk that hangs each try of a leader would
 * add one, with a file and a thread. More are given up unread.
 */
const arrivingSnapshotsMax = 3

const ifNoRoomComes =
  'If this repeats, free some; failing that, and if the other members are well, remove this one, and add it with a new id and an empty directory'

const inMiB = (bytes: number): number => Math.ceil(bytes / 2 ** 20)

/** All is as before the snapshot; any other error ends the node. */
const isHarmless = (error: unknown): error is Error => isNoRoom(error) || error instanceof SnapshotGivenUp

export interface TakenSnapshot {
  readonly snapshot: SnapshotDescription
  readonly contentBytes: number
  readonly durationMs: number
}

/** A member may run short of room for months, and work. */
const shortageWarningPauseMs = 3_600_000

export interface SnapshotKeeperOptions {
  readonly directory: OpenedDirectory
  /** Where the databases come from; undefined: from the log alone. */
  readonly newest: SnapshotDescription | undefined
  readonly stateMachine: StateMachine
  /** Undefined: all pages are in memory. */
  readonly pages?: PageKeeper | undefined
  readonly disk: DiskHealth
  readonly limits: NodeLimits
  readonly strategy: SnapshotStrategy
  readonly raft: Omit<Raft, 'step' | 'ready'>
  /** Milliseconds; the disk's pauses are counted by it. */
  readonly clock: () => number
  readonly random: () => number
  /** The node has neither stopped nor failed. */
  readonly isRunning: () => boolean
  /** Raft is to forget the entries that this snapshot holds, but for the last `trailing`. */
  readonly trimLog: (snapshot: SnapshotDescription, trailing: number) => void
  readonly onTaken: (taken: TakenSnapshot) => void
  /** What `admits` has refused may be offered again. */
  readonly onRoomMade: () => void
  /** The disk has failed. */
  readonly onFailure: (error: unknown) => void
  readonly onWarning: (text: string) => void
}

export class SnapshotKeeper {
  readonly #options: SnapshotKeeperOptions
  /** End of the newest. */
  #lastIndex: Index
  /** Bytes of entries applied since the newest one began, and the size of that one. */
  #bytesSince = 0
  #contentBytes: number
  #growth: number
  /** One found no room, or was given up. */
  #isOwed = false
  /** `#bytesSince` when the last one failed; Infinity: not for lack of room. */
  #bytesAtNoRoom = Infinity
  /** Or the log is being cut. */
  #taking: Promise<void> | undefined
  readonly #headroom: Headroom
  readonly #returning: ReturningRoom
  /** End of the newest whose trailing entries have gone. */
  #cutAt: Index = 0
  /** The last cut has found no room, which a rename or an unlink may need. */
  #cutAgainAtMs = Infinity
  /** At the start, or after the last cut. */
  #isFragmented: boolean
  /** At the newest one. */
  #databaseBytes: number
  #shrinkLookAtMs = -Infinity
  #arriving = 0
  #received: ReceivedSnapshot | undefined
  /** A peer may send what cannot be stored as fast as it likes. */
  readonly #notStoredWarning = new Seldom()
  readonly #notCutWarning = new Seldom()
  readonly #droppedWarning = new Seldom(shortageWarningPauseMs)
  readonly #shortageWarning = new Seldom(shortageWarningPauseMs)

  constructor(options: SnapshotKeeperOptions) {
    this.#options = options
    this.#headroom = new Headroom(options.directory, options.stateMachine, options.raft)
    this.#isFragmented = options.directory.log.isFragmented
    this.#contentBytes = this.#databaseBytes = options.directory.snapshots.newestBytes
    this.#lastIndex = options.newest?.last.index ?? 0
    this.#growth = this.#drawGrowth()
    void this.#headroom.measure() // a leader may send much before any of it is applied
    this.#returning = this.#keepReturningRoom()
  }

  #keepReturningRoom(): ReturningRoom {
    const { directory, pages, disk, raft, clock, onWarning } = this.#options
    const warning = new Seldom()
    const onStep = (missingBytes: number): void => {
      disk.takePause.end() // databases that compress well may fit already
      if (warning.isDue(clock()))
        onWarning(
          `room is kept for a snapshot in ${directory.dir}, as the last that came has gone to the log: free up to ${inMiB(missingBytes)} MiB more. ` +
            `Writers get what there is after ${stepPauseMsMax} ms in which no more comes, or after a restart`,
        )
    }
    const returning = new ReturningRoom({ directory, log: this.#headroom, raft, clock, onStep })
    // Pages that wait for room hold up every read.
    directory.room.addPreparer(
      async () => !(await returning.isComing(pages?.awaitsRoom === true ? 0 : this.#owedBytes)),
    )
    return returning
  }

  #drawGrowth(): number {
    return growthMin + this.#options.random() * (growthMax - growthMin)
  }

  // -------------------------------------------------------------------------------------------- our own

  /** So many bytes of entries were applied. */
  countApplied(bytes: number): void {
    this.#bytesSince += bytes
    this.#headroom.countApplied(bytes)
  }

  onTick(nowMs: number): void {
    this.#headroom.onTick(nowMs)
  }

  /** Between two applies. */
  takeIfDue(applied: Index): void {
    const { directory, clock, isRunning } = this.#options
    if (this.#taking !== undefined || !isRunning()) return
    const needsCut = this.#headroom.isShort || this.#isFragmented
    if (needsCut && (this.#cutAt < this.#lastIndex || clock() >= this.#cutAgainAtMs))
      return this.#begin(this.#cutTrailing())
    const entries = applied - this.#lastIndex
    if (entries <= 0 || !(this.#isDue(entries) || this.#isDueSooner())) return
    // A leader's disk may be behind the others' at every apply. It is enough that the log has been given the entry: a snapshot
    // gets its name when all of that is in closed segments.
    if (applied > directory.log.lastIndex || this.#isPausing) return
    const snapshot = this.#describe(applied)
    if (snapshot !== undefined) this.#begin(this.#take(snapshot))
  }

  #begin(work: Promise<void>): void {
    this.#taking = work.finally(() => {
      this.#taking = undefined
      if (this.isAwaited) this.#options.onRoomMade()
    })
  }

  /**
   * Raft-wire §6.6: after an apply, once enough was applied since the last one. But not before the log has
   * grown by several times what the last snapshot was large: a large database under load would be written over and over,
   * a small one in a hurry as well. The room for the log is bounded all the same.
   */
  #isDue(entries: number): boolean {
    const { limits } = this.#options
    const isMuch = this.#bytesSince >= Math.min(manyEntriesBytes, limits.snapshotLogBytesMax)
    return (entries >= limits.snapshotThreshold || isMuch) && (this.#bytesSince >= this.#logBytes || this.#isOwed)
  }

  /** Whatever the options say (decision 41). */
  #isDueSooner(): boolean {
    return this.#isFragmented || this.#headroom.callsForSnapshot(this.#bytesSince) || this.#hasShrunk()
  }

  #hasShrunk(): boolean {
    const { clock, stateMachine } = this.#options
    if (this.#databaseBytes < shrinkingBytesMin || clock() < this.#shrinkLookAtMs) return false
    this.#shrinkLookAtMs = clock() + shrinkLookPauseMs
    return stateMachine.bytes < this.#databaseBytes / 2
  }

  /** Of log between two snapshots. */
  get #logBytes(): number {
    const { snapshotLogBytesMin, snapshotLogBytesMax } = this.#options.limits
    const few = (this.#growth / growthMin) * snapshotLogBytesMin
    return Math.min(Math.max(this.#growth * this.#contentBytes, few), snapshotLogBytesMax)
  }

  #describe(applied: Index): SnapshotDescription | undefined {
    const { raft, directory } = this.#options
    const term = raft.termAt(applied)
    assert(term !== undefined, 'a just applied entry is in the log')
    // The entry of a recovery has term 1 (disk-format §5): a snapshot that ended with it would count as an old one.
    if (term < (directory.snapshots.newest?.last.term ?? 0)) return undefined
    const { configuration, index: configurationIndex } = raft.configurationAt(applied)
    return { last: { index: applied, term }, configuration, configurationIndex }
  }

  /** Its first part, up to the image, runs within the call: between two applies. */
  async #take(snapshot: SnapshotDescription): Promise<void> {
    const { directory, stateMachine, disk, isRunning } = this.#options
    const applied = snapshot.last.index
    const logBytes = this.#bytesSince
    const beganMs = performance.now()
    try {
      // Exactly the state at `applied`, never the speculative view (vfs constraint 20).
      const image = stateMachine.openImage()
      const { contentBytes } = image
      const databaseBytes = Math.min(contentBytes, stateMachine.bytes) // a page that was never written is only in the image
      this.#bytesSince = 0
      this.#contentBytes = contentBytes
      this.#growth = this.#drawGrowth()
      try {
        if (this.#deservesReserve(contentBytes, logBytes)) await this.#giveReserve(contentBytes)
        // Where room is short it is not paced: the log must not get there first.
        const grownBytes = (): number => (this.#headroom.isShort ? Infinity : this.#bytesSince)
        await this.#headroom.during(directory.snapshots.take(snapshot, contentBytes, image.content(), grownBytes))
      } finally {
        image.close()
      }
      disk.takePause.reset()
      this.#oweNone()
      this.#databaseBytes = databaseBytes
      if (!isRunning() || this.#lastIndex >= applied) return
      this.#lastIndex = applied
      const wanted = this.#wantedByOthers(applied, logBytes + catchUpFactor * contentBytes)
      const trailing = Math.max(wanted, this.#trailing(applied, logBytes))
      const used = Math.max(wanted, this.#usedOf(trailing, applied, contentBytes))
      this.#options.trimLog(snapshot, used)
      this.#options.onTaken({ snapshot, contentBytes, durationMs: performance.now() - beganMs })
      // Not at the next apply: by then one more entry has taken room.
      if (this.#headroom.isShort) await this.#cutTrailing()
      else if (applied > trailing) await directory.log.compact(applied - trailing + 1)
    } catch (error) {
      if (!isHarmless(error)) return this.#options.onFailure(error)
      // It is removed, the log stays as it is.
      this.#bytesSince += logBytes
      this.#isOwed = true
      if (isRunning() && !(isFull(error) && (await this.#dropOlder()))) this.#postpone(error)
    }
  }

  /** On a full disk: the snapshot fits into it, and the log that goes then gives it back. */
  #deservesReserve(contentBytes: number, logBytes: number): boolean {
    const { directory, limits } = this.#options
    return directory.room.isFull && contentBytes <= limits.diskReserveBytes && logBytes > 2 * limits.diskReserveBytes
  }

  /**
   * If that has not been enough, the spare segments too. Only for one that is sure to fit then: others' files may take what it leaves, and
   * without a segment a new leader answers no read.
   */
  async #giveReserve(contentBytes: number): Promise<void> {
    const { room, freeBytes } = this.#options.directory
    await room.relieve({ withReserve: true })
    if (this.#isOwed) await room.unprepare(contentBytes - (await freeBytes()))
  }

  /** What the log keeps before the newest snapshot is for others, and for bad luck: without room there is no next snapshot. */
  async #cutTrailing(): Promise<void> {
    const { directory, raft, limits, trimLog, isRunning, clock, onFailure, onWarning } = this.#options
    const { log, room, snapshots, dir, segmentBytes } = directory
    // Each of the last few may be as large as the databases.
    const trailing = Math.max(1, raft.entriesWithin(this.#lastIndex, nodeOptions.snapshotTrailing.min, segmentBytes))
    this.#cutAt = this.#lastIndex
    this.#cutAgainAtMs = Infinity
    try {
      trimLog(snapshots.newest!, trailing)
      if (this.#headroom.isShort && this.#shortageWarning.isDue(clock()))
        onWarning(
          `room is short in ${dir}: while that lasts snapshots come sooner, and the log before them is not kept; free some`,
        )
      await log.compact(this.#cutAt - trailing + 1)
      this.#isFragmented = log.isFragmented
      await room.sweep()
      if (isRunning()) await this.#headroom.measure()
    } catch (error) {
      if (!isNoRoom(error)) return onFailure(error)
      this.#cutAgainAtMs = clock() + limits.diskRetryMs
      if (this.#notCutWarning.isDue(clock())) onWarning(messageOf(error))
    }
  }

  /** True: there is more room now. Only once the log is cut, without which that snapshot cannot replace the newest anyway. */
  async #dropOlder(): Promise<boolean> {
    const { directory, clock, onWarning } = this.#options
    if (this.#cutAt < this.#lastIndex || !(await directory.snapshots.dropOlder())) return false
    if (this.#droppedWarning.isDue(clock()))
      onWarning(
        `the older of two snapshots is deleted: the next one found no room beside it in ${directory.dir}; free some`,
      )
    return true
  }

  /**
   * No entry waits meanwhile: the log would take what room comes, and then no snapshot fits ever again. So a pause for lack of room
   * also ends when enough is free; and, as a quota does not tell, nor how well the databases compress, when the log has grown.
   */
  get #isPausing(): boolean {
    const { disk, clock } = this.#options
    return !disk.takePause.isOver(clock()) && !this.#headroom.isWorthSnapshot(this.#bytesSince - this.#bytesAtNoRoom)
  }

  #oweNone(): void {
    this.#isOwed = false
    this.#returning.onSnapshot()
  }

  /** What a snapshot needs that has found no room, if one has. Segments and the reserve come first. */
  get #owedBytes(): number {
    if (!this.#isOwed || this.#bytesAtNoRoom === Infinity) return 0
    return this.#headroom.neededBytes(this.#contentBytes) + this.#options.limits.diskReserveBytes
  }

  #postpone(error: Error): void {
    const { disk, directory, clock, onWarning } = this.#options
    const fate = isFull(error) ? 'found no room' : 'was given up'
    const pauseMs = disk.takePause.begin(clock())
    this.#bytesAtNoRoom = isFull(error) ? this.#bytesSince : Infinity
    if (isFull(error)) void this.#headroom.endWhenFree(disk.takePause, this.#contentBytes)
    onWarning(
      `a snapshot of ${this.#contentBytes} bytes ${fate} in ${directory.dir}, so the log is not cut: ` +
        `${error.message}; the next attempt comes within ${pauseMs} ms` +
        (isFull(error) ? `. Free ${inMiB(this.#owedBytes)} MiB at once: less may go to the log` : ''),
    )
  }

  /**
   * The configured number (disk-format §7.1), of which what is in memory still counts; but not more than the log since the
   * snapshot before, without which that one could not replace a damaged one, or than `manyEntriesBytes`: whoever needs more is
   * brought up sooner by the snapshot.
   */
  #trailing(applied: Index, logBytes: number): number {
    const { limits, raft } = this.#options
    const bytesMax = Math.max(logBytes, Math.min(manyEntriesBytes, limits.snapshotLogBytesMax))
    return Math.max(nodeOptions.snapshotTrailing.min, raft.entriesWithin(applied, limits.snapshotTrailing, bytesMax))
  }

  /**
   * How many entries up to `applied` the member lacks that is furthest behind, of those that lack at most so many bytes. Without
   * them it would be sent this snapshot, and the next one, for as long as one takes it longer than us (decision 50).
   */
  #wantedByOthers(applied: Index, bytesMax: number): number {
    const { raft } = this.#options
    const lacks = raft.resumePoints.map((index) => applied - index)
    const countMax = raft.entriesWithin(applied, Math.max(0, ...lacks), bytesMax)
    return Math.max(0, ...lacks.filter((count) => count <= countMax))
  }

  /** Raft-wire §6.6, strategy "dynamic": of these only as many as fit in the size of the snapshot, but some in any case. */
  #usedOf(trailing: number, applied: Index, contentBytes: number): number {
    const { limits, strategy, raft } = this.#options
    if (strategy === 'static') return trailing
    return Math.min(trailing, Math.max(limits.snapshotThreshold, raft.entriesWithin(applied, trailing, contentBytes)))
  }

  // -------------------------------------------------------------------------------------------- entries that wait

  /** Entries were not admitted. */
  get isAwaited(): boolean {
    return this.#headroom.wantedBytes > 0
  }

  /** The snapshot that they wait for, or the cut. */
  get awaitedWork(): Promise<void> | undefined {
    return this.isAwaited ? this.#taking : undefined
  }

  /**
   * Whether so many bytes may enter the log now. They wait if they might take the room of the next snapshot, and if waiting makes
   * room (decision 43). `soonBytes`: of those before them that are going to be applied without them. Begins nothing: `takeIfDue` does.
   */
  admits(bytes: number, soonBytes: number): boolean {
    const { raft, disk, directory } = this.#options
    const isTaking = this.#taking !== undefined
    // The margin is for a trickle; and for what was under way when writers began to be refused.
    const graceBytes = (disk.isOutrun ? 2 : 1) * directory.segmentBytes
    const isMuch = (isTaking ? this.#bytesSince : 0) + raft.unappliedBytes + bytes > graceBytes
    const waits = isMuch && !this.#headroom.fits(bytes) && this.#canMakeRoom(soonBytes)
    if (waits) this.#headroom.wantedBytes = bytes
    else if (!isTaking || this.#headroom.fits(this.#headroom.wantedBytes)) this.#headroom.wantedBytes = 0
    return !waits
  }

  #canMakeRoom(soonBytes: number): boolean {
    const { raft, directory } = this.#options
    // Too late: a snapshot may itself be waiting for the log (decision 13).
    if (directory.room.isFull) return false
    if (this.#taking !== undefined || this.#cutAt < this.#lastIndex) return true
    if (this.#isPausing || !this.#headroom.isWorthSnapshot(this.#bytesSince + soonBytes)) return false
    return soonBytes > 0 || this.#describe(raft.lastApplied) !== undefined
  }

  // -------------------------------------------------------------------------------------------- a leader's

  /**
   * Stores what a leader sends in a temporary file. When it is whole, `onWhole` tells Raft, which asks for it by
   * `takeReceived`, once what it handed out before is applied; or does not want it.
   */
  async receive(
    snapshot: SnapshotDescription,
    from: string,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
    onWhole: () => void,
  ): Promise<void> {
    const { directory, disk, clock, isRunning, raft, onWarning } = this.#options
    // It would take the room that the pages of its twin wait for.
    const isKnown = snapshot.last.index <= (raft.installingSnapshot?.last.index ?? 0)
    const isBusy = this.#received !== undefined || this.#arriving >= arrivingSnapshotsMax
    if (!isRunning() || isKnown || isBusy || disk.refusesSnapshots(clock())) {
      // Given up unread; the leader tries again.
      await content[Symbol.asyncIterator]().return?.()
      return
    }
    let received: ReceivedSnapshot
    try {
      this.#arriving++
      received = await directory.snapshots.receive(snapshot, contentBytes, content).finally(() => this.#arriving--)
    } catch (error) {
      // It may not have been begun to read: then nothing else of this leader would be.
      await content[Symbol.asyncIterator]().return?.()
      if (error instanceof DqliteError && error.code === 'DISK_FAILED' && !isHarmless(error))
        return this.#options.onFailure(error)
      // The connection broke or the disk is full: the leader sends it again.
      const notStored = `snapshot ${snapshot.last.index} from ${from} was not stored: ${messageOf(error)}`
      if (!isFull(error)) return this.#notStoredWarning.isDue(clock()) ? onWarning(notStored) : undefined
      const pauseMs = disk.pauseReceiving(clock(), { lackedRoom: true })
      onWarning(`${notStored}; the next one is taken in ${pauseMs} ms. ${ifNoRoomComes}`)
      this.#headroom.onNoRoom()
      void this.#headroom.endWhenFree(disk.receivePause, contentBytes)
      return
    }
    if (!isRunning() || this.#hasReceived()) {
      await received.discard()
      return
    }
    this.#received = received
    onWhole()
    const wanted = raft.awaitedSnapshot?.last
    const { last } = received.description
    if (this.#received === received && (wanted?.index !== last.index || wanted.term !== last.term)) {
      this.#received = undefined
      await received.discard()
    }
  }

  /** As a call, because it may have changed while something was waited for. */
  #hasReceived(): boolean {
    return this.#received !== undefined
  }

  /** What was received, for Raft has asked for it: the next `install`, or `discard`, is of this one. */
  takeReceived(snapshot: SnapshotDescription): ReceivedSnapshot {
    const received = this.#received
    assert(received !== undefined, 'Raft asked for a snapshot that was not received')
    assert.equal(received.description.last.index, snapshot.last.index)
    this.#received = undefined
    return received
  }

  /** Log and databases become the snapshot's. False: it found no room or was given up, and nothing has changed. */
  async install(received: ReceivedSnapshot): Promise<boolean> {
    const { directory, stateMachine, disk, clock, isRunning, onWarning } = this.#options
    const { index } = received.description.last
    await this.#settle()
    try {
      await received.install()
    } catch (error) {
      if (!isHarmless(error) || !isRunning()) throw error
      onWarning(`snapshot ${index} was not installed: ${error.message}`)
      disk.pauseReceiving(clock(), { lackedRoom: isFull(error) })
      return false
    }
    disk.receivePause.reset()
    await directory.log.reset(index + 1)
    const stored = await directory.snapshots.openNewest()
    assert(stored?.description.last.index === index)
    try {
      await stateMachine.restore(this.#options.pages?.paced(stored.content, { waits: true }) ?? stored.content)
    } finally {
      await stored.close()
    }
    this.#lastIndex = index
    this.#contentBytes = this.#databaseBytes = stored.contentBytes
    this.#bytesSince = 0
    this.#oweNone()
    void this.#headroom.measure()
    return true
  }

  async #settle(): Promise<void> {
    this.#options.directory.snapshots.hurry()
    await this.#taking
  }

  /** Waits for one that is being taken, and drops one that nobody asks for any more. */
  async close(): Promise<void> {
    await this.#settle()
    if (this.#received !== undefined) await this.#received.discard()
  }
}
