/**
 * Applies what is committed to the state machine, in order, without holding the loop: small entries at once, large ones in
 * parts, those that are no longer in memory from the log. Does not know why an entry is committed, nor who waits for it.
 */
import { hasData, type Entry, type Index } from '../raft/types.js'
import type { PageKeeper } from './page-keeper.js'
import type { StateMachine } from './state-machine.js'

export interface ApplierOptions {
  readonly stateMachine: StateMachine
  /** Bytes of one turn of the loop. */
  readonly committedBytesMax: number
  /** At least the first. */
  readonly readLog: (first: Index, last: Index) => Promise<readonly Entry[]>
  /** Nothing is applied until it has resolved. */
  readonly pause: () => Promise<void> | undefined
  /** Undefined: all pages are in memory. */
  readonly pages?: Pick<PageKeeper, 'isOverflowing' | 'whenRoom'> | undefined
  readonly isRunning: () => boolean
  /** Everything up to `index` is applied; `bytes` since the last call. */
  readonly onApplied: (index: Index, bytes: number) => void
  readonly onFailure: (error: unknown) => void
}

export class Applier {
  readonly #options: ApplierOptions
  /** Committed and not yet applied, in order. */
  #queue: Entry[] = []
  /** A loop that waits now and then empties the queue. One at a time. */
  #isDraining = false
  #waitsForRoom = false
  #bytesInTurn = 0

  constructor(options: ApplierOptions) {
    this.#options = options
  }

  /** Something may be half applied. */
  get isDraining(): boolean {
    return this.#isDraining
  }

  /** For the pages of the next entry. */
  get waitsForRoom(): boolean {
    return this.#waitsForRoom
  }

  get isIdle(): boolean {
    return this.#queue.length === 0
  }

  beginTurn(): void {
    this.#bytesInTurn = 0
  }

  apply(entries: readonly Entry[]): void {
    for (const entry of entries) this.#queue.push(entry)
    if (this.#isDraining) return
    if (this.#options.pause() === undefined && entries.every(this.#isQuick) && this.#fitsInTurn(entries))
      this.#applyNow()
    else this.#drain()
  }

  /** Raft hands the next entries out as soon as these are applied: a follower that catches up would hold the loop. */
  #fitsInTurn(entries: readonly Entry[]): boolean {
    const { stateMachine, committedBytesMax } = this.#options
    const before = this.#bytesInTurn
    for (const entry of entries) this.#bytesInTurn += stateMachine.bytesToApply(entry)
    return before === 0 || this.#bytesInTurn <= committedBytesMax
  }

  readonly #isQuick = (entry: Entry): boolean =>
    hasData(entry) && !this.#options.stateMachine.isLarge(entry) && !this.#lacksRoom(entry)

  /** What was captured here has its pages already, and a barrier has none: a leader goes on answering. */
  #lacksRoom(entry: Entry): boolean {
    const { pages, stateMachine } = this.#options
    if (pages === undefined) return false
    return entry.type === 'command' && stateMachine.bytesToApply(entry) > 0 && pages.isOverflowing
  }

  #applyNow(): void {
    const queue = this.#queue
    this.#queue = []
    let bytes = 0
    try {
      this.#options.stateMachine.applyAll(queue)
    } catch (error) {
      this.#options.onFailure(error)
      return
    }
    for (const { byteLength } of queue) bytes += byteLength
    const last = queue.at(-1)
    if (last !== undefined) this.#options.onApplied(last.index, bytes)
  }

  /** The rare way: entries are large, many, come back from disk, find no room, or connections of a lost leadership are being closed. */
  #drain(): void {
    const { isRunning, onFailure } = this.#options
    this.#isDraining = true
    this.#applyQueued()
      .catch(onFailure)
      .finally(() => {
        this.#isDraining = false
        if (this.#queue.length > 0 && isRunning()) this.#drain()
      })
  }

  async #applyQueued(): Promise<void> {
    const { stateMachine, readLog, pause, isRunning, onApplied } = this.#options
    await pause()
    while (this.#queue.length > 0 && isRunning()) {
      const head = this.#queue[0]!
      if (!hasData(head)) {
        const last = this.#queue.at(-1)!.index
        const read = await readLog(head.index, last)
        for (const [at, entry] of read.entries()) this.#queue[at] = entry
        await pause()
      } else if (this.#lacksRoom(head)) {
        this.#waitsForRoom = true
        await this.#options.pages!.whenRoom().finally(() => (this.#waitsForRoom = false))
        await pause()
      } else if (this.#fitsInTurn([head])) {
        this.#queue.shift()
        if (stateMachine.isLarge(head)) await stateMachine.applyInParts(head)
        else stateMachine.apply(head)
        onApplied(head.index, head.byteLength)
      } else {
        await new Promise(setImmediate)
        this.#bytesInTurn = 0
      }
    }
  }
}
