/**
 * Virtual time for code that was not written for it. Everything that runs on behalf of a simulated process sees the timers,
 * clocks and `Math.random` of this world instead of the real ones; the world runs one task after the other, by time, and
 * lets all microtasks of a task end before the next one begins. So a run depends on its seed alone. Knows processes and
 * their clocks; does not know nodes, networks or disks.
 */
import { Agenda, type Task } from './agenda.js'
import { Random } from './random.js'

const real = {
  setTimeout: globalThis.setTimeout,
  clearTimeout: globalThis.clearTimeout,
  setInterval: globalThis.setInterval,
  clearInterval: globalThis.clearInterval,
  setImmediate: globalThis.setImmediate,
  clearImmediate: globalThis.clearImmediate,
  now: performance.now.bind(performance),
  dateNow: Date.now.bind(Date),
  random: Math.random.bind(Math),
  rss: process.memoryUsage.rss.bind(process.memoryUsage),
}

export const realNowMs = (): number => real.now()

/** Tasks that the loop of the real process takes in one round. */
const batch = 64
/** The smallest step: an immediate is a turn of a loop, which takes time. */
const turnMs = 0.002
/** Where virtual time begins for `Date.now`. Ahead of SQLite's clock, which is the real one: the keys of writes store the later. */
const epochMs = Date.UTC(2201, 0)

/** One life of a simulated process: with it die its timers and what was to happen to it. */
export class Process {
  readonly name: string
  readonly world: World
  readonly random: Random
  isAlive = true
  #isPaused = false
  #waiting: (() => void)[] = []
  /** Its clock's milliseconds per real one; and where it stood when. */
  #rate = 1
  #since = 0
  #reading: number

  constructor(world: World, name: string, random: Random, clock: { rate: number; startMs: number }) {
    this.world = world
    this.name = name
    this.random = random
    this.#rate = clock.rate
    this.#since = world.now
    this.#reading = clock.startMs
  }

  /** What its monotonic clock says. */
  get clockMs(): number {
    return this.#reading + (this.world.now - this.#since) * this.#rate
  }

  setRate(rate: number): void {
    this.#reading = this.clockMs
    this.#since = this.world.now
    this.#rate = rate
  }

  /** Real milliseconds until its clock has gone on by these. */
  toWorldMs(ms: number): number {
    return ms / this.#rate
  }

  kill(): void {
    this.isAlive = false
    this.#waiting = []
  }

  /** As SIGSTOP: nothing of it happens, all of it happens later. */
  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    if (!this.#isPaused) return
    this.#isPaused = false
    const waiting = this.#waiting
    this.#waiting = []
    for (const run of waiting) this.world.after(this, 0, run)
  }

  /** Called by the world when a task of this process is due. */
  admit(run: () => void): boolean {
    if (!this.isAlive) return false
    if (!this.#isPaused) return true
    this.#waiting.push(run)
    return false
  }
}

/** Stands for NodeJS.Timeout and NodeJS.Immediate. */
class Timer {
  readonly #process: Process
  readonly #run: () => void
  readonly #delayMs: number
  readonly #repeats: boolean
  #task: Task | undefined

  constructor(process: Process, run: () => void, delayMs: number, repeats: boolean) {
    this.#process = process
    this.#run = run
    this.#delayMs = delayMs
    this.#repeats = repeats
    this.#arm()
  }

  #arm(): void {
    this.close()
    const task = this.#process.world.after(this.#process, this.#process.toWorldMs(this.#delayMs), () => {
      if (task.isCancelled) return // while its process was paused
      if (this.#repeats) this.#arm()
      this.#run()
    })
    this.#task = task
  }

  refresh(): this {
    this.#arm()
    return this
  }
  close(): this {
    if (this.#task !== undefined) this.#task.isCancelled = true
    return this
  }
  ref(): this {
    return this
  }
  unref(): this {
    return this
  }
  hasRef(): boolean {
    return true
  }
}

type Run = (...args: unknown[]) => void
const withArguments = (run: Run, args: unknown[]): (() => void) => (args.length === 0 ? run : () => run(...args))

export class World {
  readonly random: Random
  /** Virtual milliseconds. */
  now = 0
  /** Tasks done so far: a finer clock, which never stands still. */
  events = 0
  /** On whose behalf code runs now. */
  current: Process | undefined
  /** Looks at the world between two tasks; `ran` is whose task it was. A throw ends the run. */
  afterEvent: ((ran: Process) => void) | undefined
  /** FNV-1a over the order, the time and the owner of every task, and whatever `trace` is told. */
  hash = 0x811c9dc5
  onTrace: ((line: string) => void) | undefined
  /** Asked between two tasks; while the promise that it gives is open, this world stands still. */
  interlude: (() => Promise<void> | undefined) | undefined
  readonly #agenda = new Agenda()
  #failure: { readonly error: unknown } | undefined

  constructor(seed: number) {
    this.random = new Random(seed)
  }

  /** `run` happens as a task of `process`, unless that is dead by then. */
  after(process: Process, delayMs: number, run: () => void): Task {
    return this.#agenda.add(this.now + delayMs, () => {
      if (!process.admit(run)) return
      this.current = process
      run()
    })
  }

  trace(line: string): void {
    let hash = this.hash
    for (let i = 0; i < line.length; i++) hash = Math.imul(hash ^ line.charCodeAt(i), 0x01000193)
    this.hash = hash >>> 0
    this.onTrace?.(`${(this.now / 1000).toFixed(3).padStart(9)}  ${line}`)
  }

  /** Ends the run with this error after the present task. */
  fail(error: unknown): void {
    this.#failure ??= { error }
  }

  /** Lets the world go on until `isOver`, looked at between two tasks, or for this long. False: time was up. */
  run(forMs: number, isOver: () => boolean = () => false): Promise<boolean> {
    const end = this.now + forMs
    return new Promise((resolve, reject) => {
      let isDone = false
      let scheduled = 0
      let isWaiting = false
      const stop = (settle: () => void): void => {
        isDone = true
        this.current = undefined
        settle()
      }
      const turn = (): void => {
        scheduled--
        if (isDone || isWaiting) return
        const ran = this.current
        this.current = undefined
        try {
          if (ran !== undefined) this.afterEvent?.(ran)
          if (this.#failure !== undefined) throw this.#failure.error
          if (isOver()) return stop(() => resolve(true))
          const pause = this.interlude?.()
          if (pause !== undefined) {
            isWaiting = true
            pause.then(
              () => {
                isWaiting = false
                schedule()
              },
              (error: unknown) => stop(() => reject(error instanceof Error ? error : new Error(String(error)))),
            )
            return
          }
          const next = this.#agenda.nextTime
          if (next === undefined || next > end) {
            this.now = end
            return stop(() => resolve(false))
          }
          this.now = Math.max(this.now, next)
          this.events++
          this.#agenda.take()!.run()
          const who = this.current as Process | undefined
          if (who !== undefined) this.#note(who)
        } catch (error) {
          return stop(() => reject(error instanceof Error ? error : new Error(String(error))))
        }
        if (scheduled === 0) schedule()
      }
      // Node lets nextTicks and microtasks run to their end between two immediates.
      const schedule = (): void => {
        for (; scheduled < batch; scheduled++) real.setImmediate(turn)
      }
      schedule()
    })
  }

  #note(who: Process): void {
    let hash = Math.imul(this.hash ^ ((this.now * 1000) | 0), 0x01000193)
    hash = Math.imul(hash ^ who.name.length ^ (who.name.charCodeAt(who.name.length - 1) << 8), 0x01000193)
    this.hash = hash >>> 0
  }

  // ------------------------------------------------------------------------------------------------- globals

  /** From now on simulated processes get this world's time. Call what it gives to end that. */
  install(): () => void {
    const timer = (run: Run, ms: unknown, args: unknown[], repeats: boolean): Timer => {
      const delayMs = typeof ms === 'number' && ms >= 1 ? ms : 1
      return new Timer(this.current!, withArguments(run, args), delayMs, repeats)
    }
    const replaced: Record<string, unknown> = {
      setTimeout: (run: Run, ms?: number, ...args: unknown[]) =>
        this.current === undefined ? real.setTimeout(run, ms, ...args) : timer(run, ms, args, false),
      setInterval: (run: Run, ms?: number, ...args: unknown[]) =>
        this.current === undefined ? real.setInterval(run, ms, ...args) : timer(run, ms, args, true),
      setImmediate: (run: Run, ...args: unknown[]) =>
        this.current === undefined
          ? real.setImmediate(run, ...args)
          : new Timer(this.current, withArguments(run, args), turnMs, false),
      clearTimeout: (it: unknown) => (it instanceof Timer ? void it.close() : real.clearTimeout(it as NodeJS.Timeout)),
      clearInterval: (it: unknown) =>
        it instanceof Timer ? void it.close() : real.clearInterval(it as NodeJS.Timeout),
      clearImmediate: (it: unknown) =>
        it instanceof Timer ? void it.close() : real.clearImmediate(it as NodeJS.Immediate),
    }
    const before: Record<string, unknown> = {}
    const globals = globalThis as unknown as Record<string, unknown>
    for (const [name, value] of Object.entries(replaced)) {
      before[name] = globals[name]
      globals[name] = value
    }
    performance.now = () => this.current?.clockMs ?? real.now()
    Date.now = () => (this.current === undefined ? real.dateNow() : Math.floor(epochMs + this.current.clockMs))
    Math.random = () => (this.current === undefined ? real.random() : this.current.random.next())
    // It is in the metrics that members send, whose length would depend on it.
    process.memoryUsage.rss = () => (this.current === undefined ? real.rss() : 0)
    return () => {
      process.memoryUsage.rss = real.rss
      Object.assign(globals, before)
      performance.now = real.now
      Date.now = real.dateNow
      Math.random = real.random
    }
  }
}
