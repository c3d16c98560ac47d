/**
 * Whether a deferred transaction will write. Its BEGIN does not say, and go-dqlite knows no other; but programs repeat themselves,
 * so it is taken to go on as those did that began with the same query (decision 34). Knows shapes of statements and times; does
 * not know what follows from a forecast. A wrong one costs time or a 517, never a wrong answer.
 */

/** Of the transactions that began alike. A number: so many have only read since the last one that wrote. */
type Habit = 'writes' | number

/** After so many the next one is expected to do the same. One that writes against that may fail, where it would have waited. */
const readsInRowMin = 8

/** Habits kept for a connection, and for a database; the one unused for longest goes. */
const ownHabitsMax = 64
const commonHabitsMax = 1024

/** By the shape of the first query. */
export class Habits {
  readonly #habits = new Map<number, Habit>()
  readonly #habitsMax: number

  constructor(habitsMax = commonHabitsMax) {
    this.#habitsMax = habitsMax
  }

  get(shape: number): Habit | undefined {
    return this.#habits.get(shape)
  }

  set(shape: number, habit: Habit): void {
    const habits = this.#habits
    habits.delete(shape)
    habits.set(shape, habit)
    if (habits.size > this.#habitsMax) habits.delete(habits.keys().next().value!)
  }
}

const afterRead = (habit: Habit = 0): Habit => (habit === 'writes' ? 1 : habit + 1)

/** For one connection. Where it has no habit of its own, as a new one of a pool, those of all count. */
export class Forecast {
  readonly #own = new Habits(ownHabitsMax)
  readonly #common: Habits
  readonly #soonMs: number
  /** Of the open transaction, until it writes. */
  #firstRead: { readonly shape: number; readonly atMs: number } | undefined

  /** `soonMs`: a write that comes later after the first read is not foretold. */
  constructor(common: Habits, soonMs: number) {
    this.#common = common
    this.#soonMs = soonMs
  }

  of(shape: number): 'writes' | 'reads' | undefined {
    const habit = this.#habitOf(shape) ?? 0
    if (habit === 'writes') return 'writes'
    return habit >= readsInRowMin ? 'reads' : undefined
  }

  onFirstRead(shape: number): void {
    this.#firstRead = { shape, atMs: performance.now() }
  }

  /** That query has looked at no table. */
  forgetFirstRead(): void {
    this.#firstRead = undefined
  }

  /** Also one that fails. */
  onWrite(): void {
    if (this.#firstRead === undefined) return
    const { shape, atMs } = this.#firstRead
    const habit = performance.now() - atMs < this.#soonMs ? 'writes' : 0
    this.#learn(shape, habit, habit)
  }

  onEnd(): void {
    if (this.#firstRead === undefined) return
    const { shape } = this.#firstRead
    this.#learn(shape, afterRead(this.#habitOf(shape)), afterRead(this.#common.get(shape)))
  }

  #habitOf(shape: number): Habit | undefined {
    return this.#own.get(shape) ?? this.#common.get(shape)
  }

  #learn(shape: number, own: Habit, common: Habit): void {
    this.#own.set(shape, own)
    this.#common.set(shape, common)
    this.#firstRead = undefined
  }
}
