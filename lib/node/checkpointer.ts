/**
 * When the write-ahead log of a database with connections moves into it, and who waits or is ended for that. Knows numbers of
 * frames. Does not know how pages move (`Database.checkpoint`), nor the order of writers (`Lane`).
 */
import { type CheckpointProgress, type Database, framesPerCheckpointPart, pageBytes } from '../engine/database.js'
import type { NodeLimits } from '../options.js'
import type { Index } from '../raft/types.js'
import type { Replicator } from './replicator.js'

export type CheckpointLimits = Pick<
  NodeLimits,
  'checkpointFrames' | 'walFramesMax' | 'oldPagesBytesMax' | 'busyTimeoutMs'
>

interface LaneOfWriters {
  readonly database: Database
  readonly replicator: Replicator
  /** The newest entry. */
  readonly tip: Index
  readonly handles: ReadonlySet<{ reclaimTransactions(): void; endReading(): void }>
  readonly onInternalError: (error: unknown) => void
  /** Writers that were not admitted ask again: now, or in a turn of their own. */
  advance(): void
  advanceLater(): void
}

/**
 * Where there is always a transaction in flight, the log begins again only if writers wait for that. They do when it has
 * grown to so many times `checkpointFrames`. Each time the pipeline runs empty; a longer log costs no pages, only a look
 * into one more table for each 4,000 frames.
 */
const drainFactor = 16

/**
 * At `walFramesMax` new requests first wait for so long that those under way may end by themselves: short ones keep the log from
 * beginning again just as well as a long one, if they always overlap. Never for more than half of `busyTimeoutMs`.
 */
const graceMsMax = 500
/** None is given for so long after a reader has outlasted a restart: one that cannot be interrupted would cost it again and again. */
const gracePauseMs = 5000

/**
 * After that everybody waits for so long, or so many parts of a checkpoint. Then they go on, and it is tried again: a
 * reader may be in a step that cannot be interrupted, and one of an hour leaves hundreds of parts.
 */
const restartMsMax = 250
const restartPartsMax = 16
/** However long a turn of the loop takes: one to end the readers, one for their workers to come back, one to find them gone. */
const restartTurnsMin = 3

export class Checkpointer {
  /** See `onReadersInTheWay`. Never rejects. */
  restarting: Promise<void> | undefined
  /** The second part of that, in which no writer is admitted. */
  isEndingReaders = false

  readonly #lane: LaneOfWriters
  readonly #limits: CheckpointLimits
  #framesEstimate: number
  #checkpointAt: number
  #drainsForCheckpoint = false
  #graceFromMs = -Infinity
  #awaitedBacklog: Promise<void> | undefined

  constructor(lane: LaneOfWriters, limits: CheckpointLimits) {
    this.#lane = lane
    this.#limits = limits
    this.#framesEstimate = lane.database.walFrames
    this.#checkpointAt = this.#frames
  }

  /** Between two checkpoints. */
  get #frames(): number {
    return this.#lane.database.framesUntilCheckpoint(this.#limits.checkpointFrames)
  }

  onAppended(commandBytes: number): void {
    this.#framesEstimate += Math.ceil(commandBytes / pageBytes)
  }

  /**
   * True: go on. The WAL moves into the database up to the oldest reader, a part for each writer. For it to begin again
   * new writers wait until both views meet, which takes one commit (C5.18). Readers in the way only postpone that: nobody
   * waits for them, until the WAL has reached its limit. Then they are ended.
   *
   * After more frames than a part makes up for, writers wait for further parts, one in a turn of the loop: else old pages would
   * come faster than they go.
   */
  admitsWriter(): boolean {
    if (this.#waitsForPageFile()) return false
    if (this.#framesEstimate < this.#checkpointAt) return true
    const frames = this.#lane.database.walFrames
    this.#framesEstimate = frames
    // The WAL of a database that has shrunk begins again without us.
    this.#checkpointAt = Math.min(this.#checkpointAt, frames + this.#frames)
    if (frames < this.#checkpointAt) return true
    const isBehind = frames > this.#checkpointAt + framesPerCheckpointPart
    const progress = this.#lane.database.checkpoint()
    if (this.#lane.database.outrunsPageFile) {
      this.#lane.advanceLater()
      return false
    }
    switch (progress) {
      case 'done':
        this.#onLogEmpty()
        return true
      case 'more':
        if (isBehind) return this.#waitForPart()
        this.#checkpointAt = frames
        return true
      case 'readers':
        if (isBehind && !this.#isAtLimit) return this.#waitForPart()
        this.#checkpointAt = frames + Math.min(this.#frames, framesPerCheckpointPart)
        this.onReadersInTheWay()
        return !this.isEndingReaders
      case 'speculative':
        if (frames < this.#limits.checkpointFrames * drainFactor) {
          this.#checkpointAt = frames + this.#frames
          return true
        }
        if (!this.#drainsForCheckpoint) {
          this.#drainsForCheckpoint = true
          this.#lane.replicator.hold(this.#lane.tip, this.#onDrained)
        }
        return false
    }
  }

  /**
   * Nothing happens below the limit of the WAL. At it the readers have a moment to end, in which they may still write, and
   * then they are ended. Until it has begun again no other writers begin, nor requests outside of a transaction, or each query that
   * ends might be followed by another before the next checkpoint, for ever.
   */
  onReadersInTheWay(): void {
    if (!this.#isAtLimit) return
    this.restarting ??= this.#restartLog()
      .catch(this.#lane.onInternalError)
      .finally(() => {
        this.restarting = undefined
        this.isEndingReaders = false
        this.#lane.advance()
      })
  }

  async #restartLog(): Promise<void> {
    for (const handle of this.#lane.handles) handle.reclaimTransactions()
    if (performance.now() >= this.#graceFromMs) await this.#giveGrace()
    if (!this.#isAtLimit) return
    this.isEndingReaders = true
    const endMs = performance.now() + restartMsMax
    // In a turn of its own: a request that ends hands the turn on.
    await new Promise(setImmediate)
    let progress: CheckpointProgress | undefined
    for (let turns = 1, parts = 0; parts < restartPartsMax && this.#lane.handles.size > 0; turns++) {
      progress = this.#lane.database.checkpoint()
      if (progress === 'done') return this.#onLogEmpty()
      if (progress === 'readers') for (const handle of this.#lane.handles) handle.endReading()
      if (progress === 'more') parts++
      if (turns >= restartTurnsMin && performance.now() > endMs) break
      await new Promise((resolve) => (progress === 'more' ? setImmediate(resolve) : setTimeout(resolve, 1)))
    }
    if (progress === 'readers') this.#graceFromMs = performance.now() + gracePauseMs
    // Only a slow commit is in the way. Writers wait for it, or the next readers would be ended in vain, too.
    if (progress === 'speculative') this.#checkpointAt = 0
  }

  get #isAtLimit(): boolean {
    const { database } = this.#lane
    const { walFramesMax, oldPagesBytesMax } = this.#limits
    return database.walFrames >= walFramesMax || database.keepsTooManyOldPages(oldPagesBytesMax)
  }

  async #giveGrace(): Promise<void> {
    const { database, handles } = this.#lane
    const endMs = performance.now() + Math.min(graceMsMax, this.#limits.busyTimeoutMs / 2 || Infinity)
    while (performance.now() < endMs) {
      await new Promise((resolve) => setTimeout(resolve, 1))
      if (handles.size === 0 || !this.#isAtLimit) return
      const progress = database.checkpoint()
      if (progress === 'done') return this.#onLogEmpty()
      if (progress === 'speculative') return
    }
  }

  /** Whatever the WAL has: it may have been emptied into that queue. Writers go on at once, before checkpoints fill it again. */
  #waitsForPageFile(): boolean {
    const backlog = this.#lane.database.pageFile?.backlog()
    if (backlog !== this.#awaitedBacklog) void backlog?.then(() => this.#lane.advance()) // never rejects
    this.#awaitedBacklog = backlog
    return backlog !== undefined
  }

  #onLogEmpty(): void {
    this.#framesEstimate = 0
    this.#graceFromMs = -Infinity
    this.#checkpointAt = this.#frames
  }

  /** Only until what was written is made up for: the whole of a long WAL takes hundreds of turns. */
  #waitForPart(): false {
    this.#checkpointAt += framesPerCheckpointPart
    this.#lane.advanceLater()
    return false
  }

  readonly #onDrained = (): void => {
    this.#drainsForCheckpoint = false
    this.#lane.advanceLater()
  }
}
