/**
 * Room on the disk, and what happens when there is none. Keeps a reserve: a file that holds blocks for what must be
 * written even then (term and vote, a truncation, the end of a segment). Knows who can give room back and who waits for
 * it; does not know what is written.
 *
 *   there is room ── ENOSPC ──► full: the reserve is given up to who must write, everybody else waits
 *         ▲                      │ every `retryMs`: is the reserve there again, is everything prepared that should be?
 *         └────── all of it ─────┘
 *
 * "No room" is an answer to a write, an allocation, a new length or name: nothing has happened, and the same may be asked again. A
 * failed fsync is never asked again, whatever its reason: see decision 13.
 */
import path from 'node:path'
import { temporaryPrefix } from '../codec/data-directory.js'
import { type Disk, createAnew, diskFailed, isNoRoom, tidy, unlessMissing } from './disk.js'
import { Leftovers } from './leftovers.js'
import { Turns } from './turns.js'

/** A temporary name: the next start deletes it, C dqlite's too, and has that much room to start with (disk-format §5). */
export const reserveFileName = `${temporaryPrefix}reserve`

/** After a failure for another reason than room. */
const reserveAgainMs = 60_000

export interface RoomOptions {
  readonly disk: Disk
  readonly dir: string
  /** 0: no reserve. */
  readonly reserveBytes: number
  readonly retryMs: number
  readonly onWarning: (text: string) => void
}

export class Room {
  readonly leftovers: Leftovers
  readonly #options: RoomOptions
  readonly #reservePath: string
  /** Delete files that nobody misses; true if there were any. */
  readonly #sweepers: (() => Promise<boolean>)[] = []
  /** Give back what is not needed; true if something was. The reserve comes after all of them. */
  readonly #relievers: (() => Promise<boolean>)[] = []
  /** Give back what would free more room, could it be finished; true if something was. Only for who has to wait otherwise. */
  readonly #lastResorts: (() => Promise<boolean>)[] = []
  /** Prepare what should be there; true if it is. */
  readonly #preparers: (() => Promise<boolean>)[] = []
  readonly #undoers: ((bytesMin: number) => Promise<void>)[] = []
  #isReserved = false
  #isFull = false
  #isClosed = false
  #isLooking = false
  /** Since the last look began: what that has found prepared may be missing again. */
  #hasLackedRoom = false
  /** Only the first failure is told. */
  #hasReserveFailed = false
  #reserveTimer: NodeJS.Timeout | undefined
  #timer: NodeJS.Timeout | undefined
  /** The reserve and the relief, one after the other. */
  readonly #turns = new Turns()
  /** Nothing is prepared before it has settled. */
  #lent: Promise<unknown> | undefined
  #waiting: (() => void)[] = []
  /** Unlike those who wait to write, these come after the reserve. */
  #untilNotFull: (() => void)[] = []
  /** Told when `isFull` changes. */
  onChange: (() => void) | undefined

  constructor(options: RoomOptions) {
    this.#options = options
    this.#reservePath = path.join(options.dir, reserveFileName)
    this.leftovers = new Leftovers(options)
    this.addSweeper(() => this.leftovers.sweep())
  }

  /** True: nothing new can be prepared. What was prepared before, and the reserve, serve what must be written. */
  get isFull(): boolean {
    return this.#isFull
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  /** It is a reliever, too. */
  addSweeper(sweep: () => Promise<boolean>): void {
    this.#sweepers.push(sweep)
    this.addReliever(sweep)
  }

  addReliever(relieve: () => Promise<boolean>): void {
    this.#relievers.push(relieve)
  }

  addLastResort(giveUp: () => Promise<boolean>): void {
    this.#lastResorts.push(giveUp)
  }

  /** `undo`: see `unprepare`. */
  addPreparer(prepare: () => Promise<boolean>, undo?: (bytesMin: number) => Promise<void>): void {
    this.#preparers.push(prepare)
    if (undo !== undefined) this.#undoers.push(undo)
  }

  /** Sets the reserve aside, in the background. */
  start(): void {
    void this.#turns.take(() => this.#reserve())
  }

  /** `act`, again and again while the disk is full, until it is not or the directory is closed. Other failures are thrown. */
  async insist<T>(what: string, act: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await act()
      } catch (cause) {
        await this.wait(what, cause)
      }
    }
  }

  /** After a failure: resolves when it is worth to try again. Rejects with the failure if it is another, or at the end. */
  async wait(what: string, cause: unknown): Promise<void> {
    if (!isNoRoom(cause) || this.#isClosed) throw diskFailed(what, cause)
    this.declareFull(what)
    const isRelieved = await this.relieve({ withReserve: true, isAwaited: true })
    // A look that was under way may have found room meanwhile, and then no other would follow.
    this.declareFull(what)
    if (isRelieved) return
    if (!this.#isClosed) await new Promise<void>((resolve) => this.#waiting.push(resolve))
  }

  /** Or the directory is closed. */
  async whenNotFull(): Promise<void> {
    if (this.#isFull && !this.#isClosed) await new Promise<void>((resolve) => this.#untilNotFull.push(resolve))
  }

  /** So many bytes are being written. On a full disk they may have been given the reserve, which a spare segment must not take. */
  lend(bytes: number, written: Promise<unknown>): void {
    if (this.#isFull && bytes <= this.#options.reserveBytes) this.#lent = Promise.allSettled([written])
  }

  /**
   * On a full disk what is prepared goes, if that frees so many bytes; the next look prepares it again. It comes before the reserve, at
   * a start too: so it may have the reserve's room.
   */
  async unprepare(bytesMin: number): Promise<void> {
    // A look that has found everything prepared may be the last one.
    if (this.#isFull && !this.#isLooking) await Promise.all(this.#undoers.map((undo) => undo(bytesMin)))
  }

  /** As `relieve`, but disturbs nothing that is being written. */
  async sweep(): Promise<void> {
    for (const sweep of this.#sweepers) await this.#turns.take(sweep)
  }

  /** Gives back whatever is not needed now; `isAwaited`: something cannot be written without. True: try again at once. */
  relieve({
    withReserve,
    isAwaited = false,
  }: {
    readonly withReserve: boolean
    readonly isAwaited?: boolean
  }): Promise<boolean> {
    return this.#turns
      .take(async () => {
        let isRelieved = false
        for (const relieve of this.#relievers) isRelieved = (await relieve()) || isRelieved
        if (!isRelieved && withReserve && this.#isReserved) {
          await this.#options.disk.unlink(this.#reservePath).catch(unlessMissing)
          this.#isReserved = false
          return true
        }
        if (isAwaited) for (const giveUp of this.#lastResorts) isRelieved ||= await giveUp()
        return isRelieved
      })
      .catch((cause: unknown) => {
        this.#options.onWarning(diskFailed('give room back', cause).message)
        return false
      })
  }

  declareFull(what: string): void {
    if (this.#isClosed) return
    this.#hasLackedRoom = true
    if (!this.#isFull) {
      this.#isFull = true
      const { dir, retryMs, onWarning } = this.#options
      onWarning(
        `the disk is full, cannot ${what} in ${dir}: this node takes no writes until there is room; ` +
          `free some, it looks every ${retryMs} ms`,
      )
      this.onChange?.()
    }
    this.#timer ??= setTimeout(this.#onTimer, this.#options.retryMs)
  }

  /**
   * Nobody waits any longer: what was insisted on fails, at once. On a full disk the reserve stays: the next start has it to
   * start with.
   */
  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    clearTimeout(this.#timer)
    clearTimeout(this.#reserveTimer)
    this.#wake()
    // Who waits for them learns that there is none.
    if (this.#isFull) for (const prepare of this.#preparers) await prepare()
    await this.#turns.take(async () => {
      const { disk, onWarning } = this.#options
      await this.leftovers.close()
      if (this.#isReserved && !this.#isFull)
        await tidy(`remove ${this.#reservePath}`, disk.unlink(this.#reservePath), onWarning)
    })
  }

  readonly #onTimer = (): void => {
    this.#isLooking = true
    this.#hasLackedRoom = false
    void this.#retry().then((hasAll) => {
      this.#isLooking = false
      this.#timer = undefined
      if (this.#isClosed) return
      if (hasAll && !this.#hasLackedRoom) {
        this.#isFull = false
        this.#options.onWarning(`there is room again in ${this.#options.dir}: this node takes writes again`)
        this.onChange?.()
      } else this.#timer = setTimeout(this.#onTimer, this.#options.retryMs)
      this.#wake()
    })
  }

  async #retry(): Promise<boolean> {
    await this.#lent
    if (this.#isClosed) return false
    for (const prepare of this.#preparers) if (!(await prepare())) return false
    // Who waits comes before the reserve.
    if (this.#waiting.length > 0) return false
    return this.#turns.take(() => this.#reserve())
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve()
    if (!this.#isFull || this.#isClosed) for (const resolve of this.#untilNotFull.splice(0)) resolve()
  }

  /** True if it is set aside, or if this file system cannot do that. */
  async #reserve(): Promise<boolean> {
    const { disk, reserveBytes, onWarning } = this.#options
    if (reserveBytes === 0 || this.#isReserved) return true
    if (this.#isClosed) return false
    try {
      const file = await createAnew(disk, this.#reservePath)
      this.#isReserved = true
      try {
        await file.allocate(reserveBytes)
      } finally {
        await file.close()
      }
      return true
    } catch (cause) {
      if (this.#isReserved) await Promise.allSettled([disk.unlink(this.#reservePath)])
      this.#isReserved = false
      if (isNoRoom(cause)) {
        this.declareFull(`set ${reserveBytes} bytes aside`)
        return false
      }
      if (!this.#hasReserveFailed) onWarning(diskFailed(`set ${reserveBytes} bytes aside`, cause).message)
      this.#hasReserveFailed = true
      this.#reserveLater()
      return true
    }
  }

  #reserveLater(): void {
    clearTimeout(this.#reserveTimer)
    if (this.#isClosed) return
    // A full disk has its own looks, and others come first there.
    this.#reserveTimer = setTimeout(() => this.#isFull || this.start(), reserveAgainMs)
    this.#reserveTimer.unref()
  }
}
