/**
 * Who may have one of a client's sessions, and who is next. What keeps its session while the program works (a
 * transaction, a stream) always leaves some for the calls that the program makes meanwhile; what may wait for the
 * database's lock always leaves one for reads, which need no lock. Of a single session everybody takes turns, of two the
 * held one leaves the other. Does not know sessions.
 *
 *   of 8 sessions   transactions, streams ├─────── 6
 *                        and single writes ├──────── 7
 *                                and reads ├───────── 8
 */
import assert from 'node:assert/strict'
import { DqliteError } from '../errors.js'
import type { Deadline } from './deadline.js'

/** What a session is wanted for. `beside`: a question of the client's own, one at a time; it needs no place, and takes none. */
export type Use = Placed | 'beside'
type Placed = 'hold' | 'write' | 'read'

interface Waiter {
  /** Grows with every one who comes. */
  readonly number: number
  readonly deadline: Deadline
  readonly enter: () => void
  readonly refuse: (error: DqliteError) => void
  /** In its line. */
  ahead: Waiter | undefined
  behind: Waiter | undefined
}

/** Not a Set: to find the first of that, V8 goes through those who have left. */
class Line {
  first: Waiter | undefined
  #last: Waiter | undefined

  add(waiter: Waiter): void {
    this.#link(this.#last, waiter)
    this.#link(waiter, undefined)
  }

  delete(waiter: Waiter): void {
    this.#link(waiter.ahead, waiter.behind)
    waiter.ahead = waiter.behind = undefined // an error's stack may keep it, and would keep all who came later
  }

  #link(ahead: Waiter | undefined, behind: Waiter | undefined): void {
    if (ahead === undefined) this.first = behind
    else ahead.behind = behind
    if (behind === undefined) this.#last = ahead
    else behind.ahead = ahead
  }
}

const uses = ['hold', 'write', 'read'] as const

const isLate = ({ remainingMs, timeoutMs }: Deadline): boolean => remainingMs < timeoutMs / 2

export class Places {
  readonly #sessionsMax: number
  readonly #waitersMax: number
  readonly #heldMax: number
  readonly #heldOrWritingMax: number
  readonly #taken: Record<Placed, number> = { hold: 0, write: 0, read: 0 }
  readonly #waiters: Readonly<Record<Placed, Line>> = { hold: new Line(), write: new Line(), read: new Line() }
  #waiting = 0
  #came = 0
  /** Of the calls that got their place with less than half of their time. */
  readonly #late = new WeakSet<Deadline>()
  /**
   * The longest time limit that one of those has run out of since the line was short. If more come than are served, it grows until each
   * gets its place just before its end, and loses its session with it: none would succeed any more (decision 39).
   */
  #overrunMs = 0

  constructor({ sessionsMax, waitersMax }: { readonly sessionsMax: number; readonly waitersMax: number }) {
    this.#sessionsMax = sessionsMax
    this.#waitersMax = waitersMax
    this.#heldMax = Math.max(1, sessionsMax - 2)
    this.#heldOrWritingMax = Math.min(sessionsMax, this.#heldMax + 1)
  }

  get taken(): number {
    return this.#taken.hold + this.#taken.write + this.#taken.read
  }

  /** True: the place is the caller's until he leaves it. False: he may wait for one. */
  take(use: Use): boolean {
    if (use === 'beside') return true
    // Where there is room nobody waits for it: whoever leaves calls the next one.
    if (!this.#hasRoom(use)) return false
    this.#taken[use]++
    return true
  }

  /** Resolves with a place, in the order of those who want one for the same use. */
  wait(use: Use, deadline: Deadline): Promise<void> {
    assert(use !== 'beside')
    if (this.#waiting >= this.#waitersMax)
      throw new DqliteError('BUSY', `${this.#waitersMax} calls wait for one of ${this.#sessionsMax} sessions already`)
    return new Promise((resolve, reject) => {
      const end = (): void => {
        this.#waiters[use].delete(waiter)
        if (--this.#waiting === 0) this.#overrunMs = 0
        deadline.unlisten()
      }
      const waiter: Waiter = {
        number: this.#came++,
        deadline,
        ahead: undefined,
        behind: undefined,
        enter: () => {
          end()
          this.#taken[use]++
          resolve()
        },
        refuse: (error) => {
          end()
          reject(error)
        },
      }
      this.#waiters[use].add(waiter)
      this.#waiting++
      deadline.listen((error) => waiter.refuse(error.code === 'TIMEOUT' ? this.#tooLong(deadline) : error))
    })
  }

  /** `failed`: of the call, if that has failed on its session. */
  leave(use: Use, failed?: Deadline): void {
    if (use === 'beside') return
    this.#taken[use]--
    if (this.#waiting === 0) return
    if (failed?.error?.code === 'TIMEOUT' && this.#late.has(failed))
      this.#overrunMs = Math.max(this.#overrunMs, failed.timeoutMs)
    else if (this.#overrunMs > 0 && this.#isShort) this.#overrunMs = 0
    for (let next = this.#next(); next !== undefined; next = this.#next()) {
      if (isLate(next.deadline)) {
        if (next.deadline.timeoutMs <= this.#overrunMs) {
          next.refuse(this.#tooMany(next.deadline))
          continue
        }
        this.#late.add(next.deadline)
      }
      return next.enter()
    }
  }

  refuseWaiters(error: DqliteError): void {
    for (const line of Object.values(this.#waiters)) while (line.first !== undefined) line.first.refuse(error)
  }

  /** With more steady callers than sessions it is never empty. */
  get #isShort(): boolean {
    const firsts = uses.flatMap((use) => this.#waiters[use].first?.deadline ?? [])
    return firsts.every(({ timeoutMs, remainingMs }) => timeoutMs - remainingMs < this.#overrunMs / 8)
  }

  #hasRoom(use: Placed): boolean {
    const { hold, write } = this.#taken
    if (this.taken >= this.#sessionsMax) return false
    if (use === 'read') return true
    return hold + write < this.#heldOrWritingMax && (use === 'write' || hold < this.#heldMax)
  }

  /** Who has waited longest of those for whom there is room: one, as one has left. */
  #next(): Waiter | undefined {
    let next: Waiter | undefined
    for (const use of uses) {
      const { first } = this.#waiters[use]
      if (first && this.#hasRoom(use) && !(next && next.number < first.number)) next = first
    }
    return next
  }

  #tooMany({ what, timeoutMs }: Deadline): DqliteError {
    return new DqliteError(
      'BUSY',
      `more calls come than ${this.#sessionsMax} sessions (sessionsMax) get done: ${what} has waited for more than half of its ` +
        `${timeoutMs} ms, and was not sent`,
    )
  }

  #tooLong({ what, timeoutMs }: Deadline): DqliteError {
    const { hold, write, read } = this.#taken
    return new DqliteError(
      'TIMEOUT',
      `${what} has waited ${timeoutMs} ms for one of ${this.#sessionsMax} sessions (sessionsMax): open transactions and ` +
        `streams hold ${hold}, which may be ${this.#heldMax}, writes ${write}, reads ${read}`,
      { retry: 'safe' },
    )
  }
}
