/**
 * Whether a deferred transaction will write. Its BEGIN does not say, and go-dqlite knows no other; but programs repeat themselves,
 * so it is taken to go on as those did that began with the same query (decision 35). Knows shapes of statements and times; does
 * not know what follows from a forecast. A wrong one costs time or a 517, never a wrong answer.
 */

/** `other`: it came to its write late, was refused the turn, or wrote only to temporary tables. */
type Course = 'reads' | 'writes' | 'other'

/**
 * So many in a row make a habit: where none has ever taken another course, and where one has. Few for writers, who starve until
 * then. Many for readers: one that writes against its forecast may fail, where it would have waited.
 */
const runsMin = {
  writes: { first: 1, later: 4 },
  reads: { first: 8, later: 1000 },
  other: { first: 1, later: 1 },
} as const

/** Shapes kept for a connection, and for a database; the one unused for longest goes. */
const ownShapesMax = 64
const commonShapesMax = 1024

/** What transactions have done, by the shape of their first query. */
export class Habits {
  readonly #streaks = new Map<number, { readonly course: Course; runsLeft: number }>()
  readonly #shapesMax: number
  /** Of some shape it is no longer expected that its transactions only read. */
  onDoubt: () => void = () => undefined

  constructor(shapesMax = commonShapesMax) {
    this.#shapesMax = shapesMax
  }

  /** `undefined`: none is known. */
  of(shape: number): Course | undefined {
    const streak = this.#streaks.get(shape)
    return streak !== undefined && streak.runsLeft > 0 ? 'other' : streak?.course
  }

  add(shape: number, course: Course): void {
    const streaks = this.#streaks
    if (course !== 'reads') this.#doubt(shape)
    let streak = streaks.get(shape)
    if (streak?.course !== course)
      streak = { course, runsLeft: runsMin[course][streak === undefined ? 'first' : 'later'] }
    streak.runsLeft--
    streaks.delete(shape)
    streaks.set(shape, streak)
    if (streaks.size <= this.#shapesMax) return
    const oldest = streaks.keys().next().value!
    this.#doubt(oldest)
    streaks.delete(oldest)
  }

  #doubt(shape: number): void {
    if (this.of(shape) === 'reads') this.onDoubt()
  }
}

/** For one connection. */
export class Forecast {
  readonly #own = new Habits(ownShapesMax)
  readonly #common: Habits
  readonly #soonMs: number
  /** The open transaction, from its first read until its course is known. */
  #open: { readonly shape: number; readonly readAtMs: number; askedAtMs?: number } | undefined

  /** `soonMs`: a write that comes later after the first read is not foretold. 0: nothing is. */
  constructor(common: Habits, soonMs: number) {
    this.#common = common
    this.#soonMs = soonMs
  }

  /** Where this connection has seen none, as a new one of a pool, those of all count. */
  willWrite(shape: number): boolean {
    return (this.#own.of(shape) ?? this.#common.of(shape)) === 'writes'
  }

  willOnlyRead(shape: number): boolean {
    return this.#common.of(shape) === 'reads'
  }

  onFirstRead(shape: number, agoMs = 0): void {
    if (this.#soonMs > 0) this.#open = { shape, readAtMs: performance.now() - agoMs }
  }

  /** That query has looked at no table. */
  forgetFirstRead(): void {
    this.#open = undefined
  }

  onTurnAsked(): void {
    if (this.#open !== undefined) this.#open.askedAtMs ??= performance.now()
  }

  /** It has got the write lock, or 517. */
  onWrite(): void {
    if (this.#open?.askedAtMs === undefined) return
    this.#learn(this.#open.askedAtMs - this.#open.readAtMs < this.#soonMs ? 'writes' : 'other')
  }

  onEnd(): void {
    if (this.#open !== undefined) this.#learn(this.#open.askedAtMs === undefined ? 'reads' : 'other')
  }

  #learn(course: Course): void {
    const { shape } = this.#open!
    this.#open = undefined
    this.#own.add(shape, course)
    this.#common.add(shape, course)
  }
}
