/**
 * What a client needs to read at a member that does not lead (dissertation §6.4, decision 29): the leader's position, of which one
 * serves many reads, and whom to ask. Does not know sessions, nor what is read.
 *
 *   reads       a   b c        d
 *   questions   ├─ a ─┤├─ b c ─┤├─ d ─┤      an answer serves who came before it was asked for, or within `staleMsMax` after
 */
import type { Position } from '../codec/client-protocol.js'
import { backoffMs } from './deadline.js'

/** Where queries outside of transactions are run. */
export type ReadFrom = 'leader' | 'follower'

export interface FollowersOptions {
  /** Asks the leader. */
  readonly ask: () => Promise<Position>
  readonly staleMsMax: number
  /** Address of the member in this process. */
  readonly neighbour: string | undefined
}

/** Of a leader that has no such thing. */
export const nobodyFollows: Position = { term: 0, index: 0, followers: [] }

/** For so long a leader that has named nobody is not asked again: it answers the reads itself, which is never wrong. */
const nobodyMs = 1000
/** How long a follower that has failed is left alone; longer each time. */
const shunBackoff = { firstMs: 500, maxMs: 30_000 }
/** For so long one has to be named before clients leave another for it: their reads would wait at each lapse of one that comes and goes. */
const backMs = 60_000

interface Question {
  readonly askedMs: number
  /** The steady clock stands still while the machine sleeps. */
  readonly askedDateMs: number
  readonly answer: Promise<Position>
  position?: Position
  /** Something has been written since it was asked. */
  isOutdated: boolean
}

const ageMsOf = ({ askedMs, askedDateMs }: Question): number =>
  Math.max(performance.now() - askedMs, Date.now() - askedDateMs)

export class Followers {
  readonly #options: FollowersOptions
  #answered: Question | undefined
  #open: Question | undefined
  /** Is asked when the open one has ended. */
  #next: Promise<Position> | undefined
  /** With `staleMsMax` it is kept as long as it answers: then no read shows less than the one before. */
  #chosen: string | undefined
  /** Of those that were able at the last choice. */
  readonly #backAtMs = new Map<string, number>()
  /** Only of those that the leader names. */
  readonly #shunned = new Map<string, { readonly failures: number; readonly untilMs: number }>()

  constructor(options: FollowersOptions) {
    this.#options = options
  }

  /** For a read that begins now. */
  position(): Position | Promise<Position> {
    const { staleMsMax } = this.#options
    const answered = this.#answered
    if (answered?.position !== undefined) {
      const ageMs = ageMsOf(answered)
      if (answered.position.followers.length === 0 && ageMs < nobodyMs) return answered.position
      if (!answered.isOutdated && ageMs < staleMsMax) {
        // Ahead of time, so that reads which keep coming never wait for the leader.
        if (ageMs >= staleMsMax / 2 && this.#open === undefined && this.#next === undefined) void this.#ask()
        return answered.position
      }
    }
    const open = this.#open
    if (open !== undefined && !open.isOutdated && ageMsOf(open) < staleMsMax) return open.answer
    if (this.#next !== undefined) return this.#next
    if (open === undefined) return this.#ask()
    const askNext = (): Promise<Position> => {
      this.#next = undefined
      return this.#ask()
    }
    this.#next = open.answer.then(askNext, askNext)
    this.#next.catch(() => undefined) // perhaps nobody waits
    return this.#next
  }

  #ask(): Promise<Position> {
    const times = { askedMs: performance.now(), askedDateMs: Date.now() }
    const question: Question = { answer: this.#options.ask(), isOutdated: false, ...times }
    this.#open = question
    question.answer.then(
      (position) => {
        question.position = position
        this.#answered = question
        this.#open = undefined
        for (const address of this.#shunned.keys())
          if (!position.followers.includes(address)) this.#shunned.delete(address)
      },
      () => (this.#open = undefined), // told to those who wait for it
    )
    return question.answer
  }

  /** The client has written, or has heard of a change: its next read must show that. */
  outdate(): void {
    if (this.#answered !== undefined) this.#answered.isOutdated = true
    if (this.#open !== undefined) this.#open.isOutdated = true
  }

  /** Undefined: nobody, the leader has to answer. */
  choose({ followers }: Position): string | undefined {
    const nowMs = performance.now()
    const able = followers.filter((address) => (this.#shunned.get(address)?.untilMs ?? nowMs) <= nowMs)
    const { neighbour, staleMsMax } = this.#options
    if (neighbour !== undefined && able.includes(neighbour)) return (this.#chosen = neighbour)
    const isKept = this.#chosen !== undefined && able.includes(this.#chosen)
    // One that is back gets its share: else all clients would be with the same one after a rolling restart.
    const back = staleMsMax > 0 ? [] : this.#takeBack(able, nowMs)
    if (isKept && back.length === 0) return this.#chosen
    const drawn = able[Math.floor(Math.random() * able.length)]
    if (!isKept || back.includes(drawn!)) this.#chosen = drawn
    return this.#chosen
  }

  /** Those that have been able for `backMs` by now: each is given once. */
  #takeBack(able: readonly string[], nowMs: number): string[] {
    for (const address of this.#backAtMs.keys()) if (!able.includes(address)) this.#backAtMs.delete(address)
    const back = able.filter((address) => this.#backAtMs.getOrInsert(address, nowMs + backMs) <= nowMs)
    for (const address of back) this.#backAtMs.set(address, Infinity)
    return back
  }

  onAnswered(address: string): void {
    this.#shunned.delete(address)
  }

  onFailed(address: string): void {
    this.outdate() // it may be of a term that is over
    const nowMs = performance.now()
    const { failures, untilMs } = this.#shunned.get(address) ?? { failures: 0, untilMs: nowMs }
    // Those that fail together count once.
    if (untilMs <= nowMs)
      this.#shunned.set(address, { failures: failures + 1, untilMs: nowMs + backoffMs(failures, shunBackoff) })
  }
}
