/**
 * What a leader has captured and not yet seen committed, in order: the entries that transactions share, the answers that
 * are held for them, and the writers who wait for room. Knows neither Raft nor the disk; raft-driver.ts tells it what is
 * applied, and when leadership is gone.
 */
import type { Database } from '../engine/database.js'
import type { DqliteError } from '../errors.js'
import type { Index } from '../raft/types.js'
import { CommitWindow } from './commit-window.js'

/** One entry of captured transactions, of one database. */
export interface CapturedEntry {
  readonly index: Index
  readonly database: Database
  transactions: number
  /** At most; those that share it write some pages more than once. */
  bytes: number
  /** Its own, and those that were uncommitted before it. */
  backlogBytes: number
  readonly mayBeShared: boolean
  readonly capturedMs: number
  /** When it entered the log. */
  appendedMs: number
  /** The most transactions that were uncommitted at once while it was gathered. */
  writers: number
}

export type Release = (error: DqliteError | undefined) => void

export interface PipelineLimits {
  readonly pipelineEntriesMax: number
  readonly pipelineBytesMax: number
  readonly pipelineMsMax: number
}

/** Transactions that together have more bytes do not share an entry: a follower applies it in one turn of the loop. */
const sharedEntryBytesMax = 1024 * 1024

/**
 * So many share the cost of their entries well enough, unless there are more than twice as many writers: then half of those. One
 * half is on its way to the disks while the other one runs.
 */
const companyTransactions = 8
/** Fewer wait for nobody when nothing is under way: so many meet by chance, and one of them may write without a pause. */
const companyWritersMin = 4
/** Fewer wait for the end of the turn: with eight, sixteen writers gained nothing, and their slowest commits took longer. */
const urgentTransactions = 16

export class Pipeline {
  readonly #limits: PipelineLimits
  /** By ascending index; those of `#gathered` are not in the log yet. */
  #uncommitted: CapturedEntry[] = []
  #uncommittedBytes = 0
  #uncommittedTransactions = 0
  #gathered: CapturedEntry[] = []
  #gatheredBytes = 0
  #gatheredTransactions = 0
  /** Somebody waits for what is gathered who has not written it, and may keep other writers waiting meanwhile. */
  #isGatheredInTheWay = false
  /** The most transactions that were uncommitted at once, less one for each commit that had fewer beside it: writers that leave are forgotten. */
  #writers = 0
  /** By ascending index. */
  #held: { readonly index: Index; readonly release: Release }[] = []
  #roomWaiters: (() => void)[] = []
  #window: CommitWindow
  /** The oldest entry is late: what got in behind it would be later. */
  #isOverdue = false
  #isShut = false
  #pauses = 0
  #refusedBytes = 0
  #commitMs = 0

  constructor(limits: PipelineLimits) {
    this.#limits = limits
    this.#window = new CommitWindow(limits)
  }

  get entries(): number {
    return this.#uncommitted.length
  }

  get bytes(): number {
    return this.#uncommittedBytes
  }

  /** From the log to its commit: how long the last entry took. */
  get commitMs(): number {
    return this.#commitMs
  }

  /** New writers wait. */
  get isFull(): boolean {
    if (this.#isShut || this.#pauses > 0 || this.#refusedBytes > 0 || this.#isOverdue) return true
    return this.#uncommitted.length >= this.#limits.pipelineEntriesMax || this.#uncommittedBytes >= this.#window.bytes
  }

  /** At every tick, so that no writer pays for a look at the clock. */
  lookAtOldest(): void {
    const oldest = this.#uncommitted[0]
    this.#isOverdue = oldest !== undefined && performance.now() - oldest.capturedMs > this.#limits.pipelineMsMax
  }

  /** Of the newest entry that is not committed. */
  get lastIndex(): Index | undefined {
    return this.#uncommitted.at(-1)?.index
  }

  /** There is no room any more, for good: the node stops. */
  shut(): void {
    this.#isShut = true
  }

  /** There is no room until each of these has had its `resume`: what is under way runs out. */
  pause(): void {
    this.#pauses++
  }

  resume(): void {
    this.#pauses--
    if (!this.isFull) this.wakeRoomWaiters()
  }

  /** What the log is to have room for: that which is gathered; else as much as it last had none for, and had to take. */
  get wantedBytes(): number {
    return this.#gatheredBytes || this.#refusedBytes
  }

  /** Whether it has. Until then new writers wait. */
  onAdmission(isAdmitted: boolean): void {
    const wasRefused = this.#refusedBytes > 0
    this.#refusedBytes = isAdmitted ? 0 : this.wantedBytes
    if (wasRefused && !this.isFull) this.wakeRoomWaiters()
  }

  /** What is gathered waits for that. */
  get isHeldBack(): boolean {
    return this.#refusedBytes > 0 && this.#gatheredBytes > 0
  }

  /** What is gathered should not wait for the end of the turn. */
  get isGatheredUrgent(): boolean {
    return this.#hasGathered(urgentTransactions)
  }

  /** Little is gathered, and an entry of ours is under way, before which theirs cannot be committed: others may join them. */
  get hasTimeForCompany(): boolean {
    return this.#gathered.length < this.#uncommitted.length && !this.#hasGathered(companyTransactions)
  }

  /** Of several writers some have nothing in what is gathered yet, and nothing keeps them from joining it. */
  get lacksWriters(): boolean {
    if (this.#gathered.length === 0 || this.#writers < companyWritersMin) return false
    if (this.#isGatheredInTheWay || this.#isGatheredFull) return false
    return this.#gatheredTransactions < Math.min(companyTransactions, this.#writers)
  }

  /** They have had their time. Those who overlapped with what is gathered may only be waiting for it, as in a `Promise.all`. */
  forgetAbsentWriters(): void {
    if (this.lacksWriters) this.#writers = this.#gathered.at(-1)!.writers
  }

  /** So many, and half of the writers; or all that there is room for. */
  #hasGathered(transactions: number): boolean {
    return this.#gatheredTransactions >= Math.max(transactions, this.#writers / 2) || this.#isGatheredFull
  }

  get #isGatheredFull(): boolean {
    return this.#gatheredBytes >= sharedEntryBytesMax || (this.#gathered.length > 0 && this.isFull)
  }

  /**
   * A transaction that `database` has announced (`Database.announceCaptured`, as it is). Returns the index of its entry,
   * which follows `lastIndex` and what else was gathered, or is that of an entry that has room for it.
   */
  gather(database: Database, announced: number, lastIndex: Index): Index {
    const bytes = Math.abs(announced)
    const mayBeShared = announced > 0
    this.#uncommittedBytes += bytes
    this.#uncommittedTransactions += 1
    this.#gatheredBytes += bytes
    this.#gatheredTransactions += 1
    this.#writers = Math.max(this.#writers, this.#uncommittedTransactions)
    const newest = this.#gathered.findLast((entry) => entry.database === database)
    if (newest?.mayBeShared === true && mayBeShared && newest.bytes + bytes <= sharedEntryBytesMax) {
      newest.transactions += 1
      newest.bytes += bytes
      newest.backlogBytes += bytes
      newest.writers = Math.max(newest.writers, this.#uncommittedTransactions)
      return newest.index
    }
    const index = lastIndex + this.#gathered.length + 1
    const backlogBytes = this.#uncommittedBytes
    const entry = {
      index,
      database,
      transactions: 1,
      bytes,
      backlogBytes,
      mayBeShared,
      capturedMs: performance.now(),
      appendedMs: NaN,
      writers: this.#uncommittedTransactions,
    }
    this.#gathered.push(entry)
    this.#uncommitted.push(entry)
    return index
  }

  /** Entries that are to enter the log now. */
  takeGathered(): readonly CapturedEntry[] {
    if (this.#gathered.length === 0) return noEntries
    const gathered = this.#gathered
    for (const entry of gathered) entry.appendedMs = performance.now()
    this.#gathered = []
    this.#gatheredBytes = this.#gatheredTransactions = 0
    this.#isGatheredInTheWay = false
    return gathered
  }

  /** Somebody else than its writers waits for the entry at `index`. True: that is not in the log yet, and waits for them no more. */
  hurry(index: Index): boolean {
    if (this.#gathered.length === 0 || index < this.#gathered[0]!.index) return false
    return (this.#isGatheredInTheWay = true)
  }

  /** `release` is called once, in order of index: without an error when `index` is applied, else by `abandon`. */
  hold(index: Index, release: Release): void {
    const held = this.#held
    let at = held.length
    while (at > 0 && held[at - 1]!.index > index) at -= 1
    if (at === held.length) held.push({ index, release })
    else held.splice(at, 0, { index, release })
  }

  /** Everything up to `index` is applied: answers leave, writers get room. Returns what of ours is committed by it. */
  applied(index: Index): readonly CapturedEntry[] {
    const uncommitted = this.#uncommitted
    const bytesBefore = this.#uncommittedBytes
    let count = 0
    while (count < uncommitted.length && uncommitted[count]!.index <= index) {
      this.#uncommittedBytes -= uncommitted[count]!.bytes
      this.#uncommittedTransactions -= uncommitted[count]!.transactions
      count += 1
    }
    const committed = count > 0 ? uncommitted.splice(0, count) : noEntries
    if (count > 0) {
      const { backlogBytes, capturedMs, appendedMs, writers } = committed.at(-1)!
      this.#writers = Math.max(this.#writers - 1, writers, this.#uncommittedTransactions)
      const nowMs = performance.now()
      this.#commitMs = nowMs - appendedMs
      this.#window.onCommitted(bytesBefore - this.#uncommittedBytes, backlogBytes, nowMs - capturedMs)
      if (this.#isOverdue) this.lookAtOldest()
    }
    const held = this.#held
    let due = 0
    while (due < held.length && held[due]!.index <= index) due += 1
    if (due > 0) for (const { release } of held.splice(0, due)) release(undefined)
    if (!this.isFull) this.wakeRoomWaiters()
    return committed
  }

  /** Resolves when there is room, or nothing to wait for any more: look again. */
  whenRoom(): Promise<void> {
    if (!this.isFull) return Promise.resolve()
    return new Promise((resolve) => this.#roomWaiters.push(resolve))
  }

  /** Leadership is lost: what becomes of these entries is the next leader's affair, and nobody waits for them here. */
  abandon(error: () => DqliteError): void {
    const held = this.#held
    this.#held = []
    this.#uncommitted = []
    this.#uncommittedBytes = 0
    this.#uncommittedTransactions = 0
    this.#window = new CommitWindow(this.#limits)
    this.#isOverdue = false
    this.#refusedBytes = 0
    this.takeGathered()
    for (const { release } of held) release(error())
    this.wakeRoomWaiters()
  }

  wakeRoomWaiters(): void {
    if (this.#roomWaiters.length === 0) return
    const waiters = this.#roomWaiters
    this.#roomWaiters = []
    // The first may take all the room, and then they wait again in this order: it would be the same database's for ever.
    waiters.push(waiters.shift()!)
    for (const wake of waiters) wake()
  }
}

const noEntries: readonly CapturedEntry[] = []
