/**
 * What our disk is like, and what follows: whether new writes are refused, what the others are told, whether somebody else
 * should lead, and when what found no room is tried again. Knows times that it is told; does not know clocks, files or
 * how leadership moves.
 *
 * A leader's disk is compared with those of the others, not with a stopwatch: what a majority of the others has stored and
 * acknowledged, over the same network and the same busy event loop, ours has at most `slowDiskMs` later. A machine that is
 * merely busy is late with both; then the acknowledgements wait in the same queue as our own completions. Only a disk that does not
 * answer at all is judged by a stopwatch (decision 37).
 */
import type { DiskState } from '../codec/node-metrics.js'
import { DqliteError, isAllocationFailure } from '../errors.js'
import type { NodeLimits } from '../options.js'
import type { Index } from '../raft/types.js'
import { isFull, isMissing } from '../storage/disk.js'
import type { DiskCall } from '../storage/watched-disk.js'
import { Standstill } from './standstill.js'

/** So many times in a row, or once for so many times as long. */
export const lateMax = 3
/** In time again: below this part of the limit. In between nothing is concluded. */
const inTimeFraction = 0.5
/** A disk that was slow is believed to be for this long: a follower's cannot be compared. */
const slowForMs = 10 * 60_000
/** A tick that comes so many ticks late, and half the limit, says that the process stood still, and nothing about the disk. */
const lateTicks = 3

/** A disk that has not answered for so long has stalled. Far more than a slow one is given: all members may be as late. */
export const stallMsOf = (limits: Pick<NodeLimits, 'slowDiskMs' | 'electionTimeoutMs'>): number =>
  Math.max(10 * limits.slowDiskMs, limits.electionTimeoutMs)

/** A snapshot that found no room, own or received: the next attempt. */
const snapshotPauseMinMs = 2000
const takePauseMaxMs = 300_000
/** Less, for the cluster may commit nothing until this member has it. */
const receivePauseMaxMs = 60_000
/** Leadership goes elsewhere because of the disk: the next time. In election timeouts, and in ms. */
const handoverPauseMinTimeouts = 4
const handoverPauseMaxMs = 600_000
/** So long after a pause, the reason for the next one is taken for a new trouble. */
const pauseForgottenMs = 600_000

/** Doubles each time, from the least to the most, until it is reset or forgotten. */
export class GrowingPause {
  readonly #leastMs: number
  readonly #mostMs: number
  #nextMs: number
  #untilMs = -Infinity
  #forgottenAtMs = -Infinity

  constructor(leastMs: number, mostMs: number) {
    this.#leastMs = leastMs
    this.#mostMs = mostMs
    this.#nextMs = leastMs
  }

  /** Gives its length. */
  begin(nowMs: number): number {
    const ms = nowMs < this.#forgottenAtMs ? this.#nextMs : this.#leastMs
    this.#untilMs = nowMs + ms
    this.#forgottenAtMs = this.#untilMs + pauseForgottenMs
    this.#nextMs = Math.min(this.#mostMs, ms * 2)
    return ms
  }

  isOver(nowMs: number): boolean {
    return nowMs >= this.#untilMs
  }

  /** This one only: the next is as long as it would have been. */
  end(): void {
    this.#untilMs = -Infinity
  }

  reset(): void {
    this.#nextMs = this.#leastMs
    this.end()
  }
}

export function pauseBetweenHandovers(electionTimeoutMs: number): GrowingPause {
  const leastMs = electionTimeoutMs * handoverPauseMinTimeouts
  return new GrowingPause(leastMs, Math.max(leastMs, handoverPauseMaxMs))
}

export class SlowDiskDetector {
  readonly #slowDiskMs: number
  readonly #tickMs: number
  #tickedAtMs = -Infinity
  /** What a majority of the others has and our disk has not: since when. */
  #behind: { readonly index: Index; sinceMs: number } | undefined
  #commitIndex: Index = 0
  #late = 0
  #slowUntilMs = -Infinity

  constructor(options: { readonly slowDiskMs: number; readonly tickMs: number }) {
    this.#slowDiskMs = options.slowDiskMs
    this.#tickMs = options.tickMs
  }

  isSlow(nowMs: number): boolean {
    return nowMs < this.#slowUntilMs
  }

  /** At every tick of a leader. True: the disk turns out to be slow. */
  observe(nowMs: number, { commitIndex, lastPersisted }: { commitIndex: Index; lastPersisted: Index }): boolean {
    const stillMs = Math.max(lateTicks * this.#tickMs, this.#slowDiskMs * inTimeFraction)
    const stoodStill = nowMs - this.#tickedAtMs > stillMs
    this.#tickedAtMs = nowMs
    const hasMoved = commitIndex > this.#commitIndex
    this.#commitIndex = commitIndex
    const behind = this.#behind
    if (behind === undefined) {
      if (commitIndex > lastPersisted) this.#behind = { index: commitIndex, sinceMs: nowMs }
      else if (hasMoved) this.#late = 0
      return false
    }
    if (stoodStill) {
      behind.sinceMs = nowMs
      return false
    }
    const lagMs = nowMs - behind.sinceMs
    const isThere = lastPersisted >= behind.index
    const late = this.#late + Math.floor(lagMs / this.#slowDiskMs)
    if (isThere) {
      this.#behind = commitIndex > lastPersisted ? { index: commitIndex, sinceMs: nowMs } : undefined
      if (lagMs < this.#slowDiskMs * inTimeFraction) this.#late = 0
      else this.#late = late
    }
    if (late < lateMax) return false
    this.#late = 0
    if (this.#behind !== undefined) this.#behind.sinceMs = nowMs
    const isNews = !this.isSlow(nowMs)
    this.#slowUntilMs = nowMs + slowForMs
    return isNews
  }

  /** It leads no more: nobody to compare with. */
  rest(): void {
    this.#behind = undefined
    this.#late = 0
    this.#tickedAtMs = -Infinity
  }
}

/** What a leader knows of the disks: its own log, and whether the others can commit. */
export interface LeaderView {
  readonly commitIndex: Index
  readonly lastIndex: Index
  readonly lastPersisted: Index
  readonly hasMajorityWithRoom: boolean
}

export interface DiskHealthOptions {
  readonly dir: string
  readonly room: { readonly isFull: boolean }
  readonly limits: Pick<NodeLimits, 'slowDiskMs' | 'electionTimeoutMs' | 'heartbeatMs'>
  readonly tickMs: number
  readonly onWarning: (text: string) => void
}

export class DiskHealth {
  /** Snapshots of our own, and received ones, that found no room; leadership that went elsewhere. */
  readonly takePause = new GrowingPause(snapshotPauseMinMs, takePauseMaxMs)
  readonly receivePause = new GrowingPause(snapshotPauseMinMs, receivePauseMaxMs)
  readonly handoverPause: GrowingPause
  /** Why new writers are refused, in words for a client. */
  outOfRoom: string | undefined
  readonly #log: Standstill
  readonly #call: Standstill
  readonly #commits: Standstill
  readonly #snapshot: Standstill
  readonly #options: DiskHealthOptions
  readonly #slowDisk: SlowDiskDetector
  /** Why the last received snapshot was not stored. */
  #lackedRoom = false
  #saysFull = false
  #saysSlow = false
  #saysStalled = false

  constructor(options: DiskHealthOptions) {
    const { limits, tickMs } = options
    this.#options = options
    this.#slowDisk = new SlowDiskDetector({ slowDiskMs: limits.slowDiskMs, tickMs })
    this.handoverPause = pauseBetweenHandovers(limits.electionTimeoutMs)
    this.#log = new Standstill(limits.heartbeatMs)
    this.#call = new Standstill(limits.heartbeatMs)
    this.#commits = new Standstill(limits.heartbeatMs)
    this.#snapshot = new Standstill(limits.heartbeatMs)
  }

  /** For how long entries had waited at the last tick, with nothing written meanwhile, and not for room. */
  get waitMs(): number {
    return Math.round(this.#log.ms)
  }

  /** That, or for how long any other call had. */
  get longestWaitMs(): number {
    return Math.max(this.#log.ms, this.#call.ms)
  }

  get isStalled(): boolean {
    return this.longestWaitMs >= stallMsOf(this.#options.limits)
  }

  /** We lead, room is lacking, and what is prepared or in reserve has not helped: entries have waited for an election timeout. */
  get commitsNothing(): boolean {
    return this.#commits.ms >= this.#options.limits.electionTimeoutMs
  }

  /** Entries have waited for a snapshot for an election timeout: the disk counts as full until that is done. */
  get isOutrun(): boolean {
    return this.#snapshot.ms >= this.#options.limits.electionTimeoutMs
  }

  get #isFull(): boolean {
    return this.#options.room.isFull || this.isOutrun
  }

  get state(): DiskState {
    if (this.isStalled) return 'stalled'
    // Also without room for a snapshot that it needs: it stores nothing then, and the others are told so.
    if (this.#isFull || (this.#saysFull && this.#lackedRoom)) return 'full'
    return this.#saysSlow ? 'slow' : 'good'
  }

  /** Room again: whatever has to be tried again may be, at once. */
  onRoomChange(): void {
    if (this.#options.room.isFull) return
    this.#lackedRoom = false
    for (const pause of [this.takePause, this.receivePause, this.handoverPause]) pause.reset()
  }

  /** A received snapshot was not stored. The leader is told "full" in any case: it has no other word for "not now". Gives for how long. */
  pauseReceiving(nowMs: number, { lackedRoom }: { lackedRoom: boolean }): number {
    this.#lackedRoom = lackedRoom
    return this.receivePause.begin(nowMs)
  }

  refusesSnapshots(nowMs: number): boolean {
    return this.#isFull || !this.receivePause.isOver(nowMs)
  }

  /** At every tick, before `look`: a member whose disk stands still answers heartbeats like any other. */
  measureWait(
    nowMs: number,
    { lastIndex, lastPersisted }: { lastIndex: Index; lastPersisted: Index },
    { oldestCall, logWrites }: { oldestCall: DiskCall | undefined; logWrites: number },
  ): void {
    const { dir, room, limits, onWarning } = this.#options
    const wasStalled = this.isStalled
    this.#log.look(nowMs, lastPersisted < lastIndex && !room.isFull ? logWrites : undefined)
    this.#call.look(nowMs, oldestCall)
    if (this.isStalled === wasStalled) return
    if (wasStalled) return onWarning(`the disk of ${dir} answers again`)
    const what = this.#call.ms >= this.#log.ms ? oldestCall!.what : `write its log in ${dir}`
    onWarning(
      `the disk has stalled: this member has waited ${stallMsOf(limits)} ms to ${what}. Unless it lacks file descriptors, look at dmesg and iostat`,
    )
  }

  /** At every tick, before `look`. `awaited`: the snapshot for whose sake entries are kept out of the log. */
  measureSnapshot(nowMs: number, awaited: object | undefined): void {
    const { dir, room, onWarning } = this.#options
    const wasOutrun = this.isOutrun
    this.#snapshot.look(nowMs, awaited)
    if (this.isOutrun === wasOutrun || room.isFull) return
    if (wasOutrun) this.handoverPause.reset()
    onWarning(
      wasOutrun
        ? `entries no longer wait for a snapshot in ${dir}: this node takes writes again`
        : `the disk is full, but for the room of a snapshot in ${dir}: this node takes no writes until that is written; free some`,
    )
  }

  /** After each step. Until the next `look` a write would be refused for no reason, or get in and wait for room with an unknown outcome. */
  whileLeading(leader: LeaderView): void {
    this.outOfRoom = this.#whyOutOfRoom(leader)
  }

  /** At every tick; `leader`: what it knows, if we lead. What the others are to be told, if that has changed. */
  look(
    nowMs: number,
    leader: LeaderView | undefined,
  ): { isFull: boolean; isSlow: boolean; isStalled: boolean } | undefined {
    const { dir, limits, onWarning } = this.#options
    if (leader === undefined) this.#slowDisk.rest()
    else if (this.#slowDisk.observe(nowMs, leader))
      onWarning(
        `the disk of ${dir} is slow: what the other members had stored it had not ${limits.slowDiskMs} ms later, ` +
          'several times in a row; leadership goes to another member if there is one',
      )
    this.outOfRoom = this.#whyOutOfRoom(leader)
    this.#commits.look(nowMs, leader !== undefined && this.#waitsForRoom(leader) ? leader.commitIndex : undefined)
    // A snapshot that found no room is not to be sent again at once.
    const isFull = this.refusesSnapshots(nowMs)
    const { isStalled } = this
    const isSlow = isStalled || this.#slowDisk.isSlow(nowMs)
    if (isFull === this.#saysFull && isSlow === this.#saysSlow && isStalled === this.#saysStalled) return undefined
    this.#saysFull = isFull
    this.#saysSlow = isSlow
    this.#saysStalled = isStalled
    return { isFull, isSlow, isStalled }
  }

  shouldNotLead(nowMs: number): boolean {
    return (this.#isFull || this.#saysSlow) && this.handoverPause.isOver(nowMs)
  }

  /** A full leader that has stored its entries may only be waiting for followers that catch up. */
  #waitsForRoom({ commitIndex, lastIndex, lastPersisted, hasMajorityWithRoom }: LeaderView): boolean {
    return commitIndex < lastIndex && (!hasMajorityWithRoom || (this.#options.room.isFull && lastPersisted < lastIndex))
  }

  #whyOutOfRoom(leader: LeaderView | undefined): string | undefined {
    const { dir } = this.#options
    if (leader === undefined) return undefined
    if (this.#isFull) return `database or disk is full: no room in ${dir} of the leader; nothing was written`
    if (leader.hasMajorityWithRoom) return undefined
    // Which of the two it is the others do not say (`pauseReceiving`).
    return (
      'database or disk is full: nothing can be committed, for too many members have no room, do not answer, or pause after ' +
      'a snapshot that they could not install (their logs say which); nothing was written'
    )
  }
}

/** Why a node takes no part any more: the operator is told file and remedy. */
export function diskFailure(error: unknown, dir: string): DqliteError {
  if (!(error instanceof DqliteError))
    return new DqliteError('DISK_FAILED', `the node stops taking part: ${String(error)}`, { cause: error })
  if (error.code !== 'DISK_FAILED') return error
  const text = `${error.message}. This node takes no part any more${remedyFor(error.cause, dir)}`
  return new DqliteError('DISK_FAILED', text, { cause: error })
}

/** Why a node does not start. Other errors of a disk say by themselves what is wrong, as with a path or a permission. */
export function startFailure(error: unknown, dir: string): unknown {
  if (!(error instanceof DqliteError) || (error.cause as NodeJS.ErrnoException | undefined)?.code !== 'EIO')
    return error
  return new DqliteError(error.code, error.message + remedyFor(error.cause, dir), { cause: error.cause })
}

function remedyFor(cause: unknown, dir: string): string {
  if ((cause as NodeJS.ErrnoException | undefined)?.code === 'EFBIG')
    return ': start it again where files may be larger (ulimit -f, LimitFSIZE)'
  if (isFull(cause)) return `: make room in ${dir}, and start it again` // as an fsync has said it, it is not waited for
  if (isAllocationFailure(cause)) return '; its disk is not at fault: start it again with more memory'
  const first = isMissing(cause)
    ? `: files of ${dir} were removed or moved while it ran. If it was only renamed, start the node on it (not on a copy)`
    : `; nothing is acknowledged that its disk does not hold. Look at the disk of ${dir} (dmesg, smartctl); when it works start the node again`
  return `${first}, otherwise remove this member and add one with a new id and an empty directory (if it is the only one, restore a backup)`
}
