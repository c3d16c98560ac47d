/**
 * The end of a call: its time limit and its signals, whichever comes first. Everything the client awaits is awaited
 * under one of these, so nothing can hang. Knows nothing of requests; its errors say "nothing happened", and whoever
 * had already sent something says so instead.
 */
import assert from 'node:assert/strict'
import { DqliteError, errorKinds } from '../errors.js'
import { shown } from '../options.js'

export interface DeadlineOptions {
  readonly timeoutMs: number
  readonly signals?: readonly (AbortSignal | undefined)[]
  /** What took too long, for the error's text. */
  readonly what: string
}

const timeoutMsMax = 2 ** 31 - 1 // setTimeout fires at once beyond

/** Throws BAD_OPTION. */
export function checkedTimeout(timeoutMs: number): number {
  if (!(typeof timeoutMs === 'number' && timeoutMs >= 0))
    throw new DqliteError('BAD_OPTION', `option timeoutMs is ${shown(timeoutMs)}; it must be a number of ms from 0 on`)
  return timeoutMs
}

/**
 * The reason of a signal of our own, which speaks for itself: a client that closes, a command that is interrupted. Any other error
 * is only the cause of ABORTED, also one of ours: what another call has failed with would be taken for what became of this one.
 */
export class AbortReason extends DqliteError {}

/** One listener for all calls of a signal: Node goes through its listeners for each that comes or goes, and warns of eleven. */
const audiences = new WeakMap<AbortSignal, { readonly calls: Set<() => void>; readonly tell: () => void }>()

/** They are told in the order in which they came. */
export function hear(signal: AbortSignal, onAbort: () => void): void {
  const known = audiences.get(signal)
  if (known !== undefined) return void known.calls.add(onAbort)
  const calls = new Set([onAbort])
  const tell = (): void => calls.forEach((call) => call())
  audiences.set(signal, { calls, tell })
  signal.addEventListener('abort', tell)
}

export function stopHearing(signal: AbortSignal, onAbort: () => void): void {
  const audience = audiences.get(signal)
  if (audience?.calls.delete(onAbort) !== true || audience.calls.size > 0) return
  audiences.delete(signal)
  signal.removeEventListener('abort', audience.tell)
}

/** `act` gets a signal that follows these until it has ended. One of `AbortSignal.any` would stay in their memory (Node 26.0). */
export async function untilAny<T>(
  signals: readonly (AbortSignal | undefined)[],
  act: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const given = signals.filter((signal) => signal !== undefined)
  const any = new AbortController()
  const follow = (): void => {
    const first = given.find(({ aborted }) => aborted)
    if (first !== undefined) any.abort(first.reason)
  }
  follow()
  for (const signal of given) hear(signal, follow)
  try {
    return await act(any.signal)
  } finally {
    for (const signal of given) stopHearing(signal, follow)
  }
}

export class Deadline {
  readonly what: string
  readonly timeoutMs: number
  readonly #signals: readonly AbortSignal[]
  #expiresAtMs: number
  #timer: NodeJS.Timeout | undefined
  #error: DqliteError | undefined
  #listener: ((error: DqliteError) => void) | undefined

  /** Throws BAD_OPTION: what it is given is what callers gave. */
  constructor({ timeoutMs, signals, what }: DeadlineOptions) {
    for (const signal of signals ?? [])
      if (signal !== undefined && typeof (signal as AbortSignal | null)?.addEventListener !== 'function')
        throw new DqliteError('BAD_OPTION', 'option signal must be an AbortSignal')
    this.what = what
    this.timeoutMs = Math.min(Math.ceil(checkedTimeout(timeoutMs)), timeoutMsMax)
    this.#signals = (signals ?? []).filter((signal) => signal !== undefined)
    this.#expiresAtMs = performance.now() + this.timeoutMs
    this.#timer = setTimeout(this.#onTimer, this.timeoutMs)
    for (const signal of this.#signals) {
      if (signal.aborted) {
        this.#onAbort()
        break
      }
      hear(signal, this.#onAbort)
    }
  }

  /** Set once the deadline is over. */
  get error(): DqliteError | undefined {
    return this.#error
  }

  get remainingMs(): number {
    return this.#error ? 0 : Math.max(0, this.#expiresAtMs - performance.now())
  }

  check(): void {
    if (this.#error) throw this.#error
  }

  /** As `check`, after work that may have kept the timer from firing. Not while it is paused. */
  checkByClock(): void {
    if (this.remainingMs === 0) this.#onTimer()
    this.check()
  }

  /** One listener at a time: a call does one thing at a time. */
  listen(listener: (error: DqliteError) => void): void {
    assert(!this.#listener)
    this.#listener = listener
  }

  unlisten(): void {
    this.#listener = undefined
  }

  /** The promise's result, unless the deadline comes first; then the promise is left to itself. */
  race<T>(promise: Promise<T>): Promise<T> {
    if (this.#error) {
      promise.catch(() => undefined) // its result has no taker any more
      return Promise.reject(this.#error)
    }
    return new Promise((resolve, reject) => {
      this.listen(reject)
      const settled = (): void => {
        if (this.#listener === reject) this.#listener = undefined // else the deadline came first
      }
      promise.then(
        (value) => {
          settled()
          resolve(value)
        },
        (error: unknown) => {
          settled()
          // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- whatever it was, it passes on
          reject(error)
        },
      )
    })
  }

  /** As `race`, for a promise that serves many and may take long: it keeps nothing of who gives up. */
  async raceShared<T>(promise: Promise<T>): Promise<T> {
    await latchOf(promise).wait(this)
    return promise
  }

  /** For a step that has an alternative: it gets `msMax`, or half of what is left, and ends at `signal`, too. */
  async part<T>(msMax: number, act: (part: Deadline) => Promise<T>, signal?: AbortSignal): Promise<T> {
    this.check()
    const timeoutMs = Math.min(msMax, this.remainingMs / 2)
    const part = new Deadline({ timeoutMs, signals: [...this.#signals, signal], what: this.what })
    try {
      return await act(part)
    } finally {
      part.dispose()
    }
  }

  sleep(ms: number): Promise<void> {
    if (this.#error) return Promise.reject(this.#error)
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.unlisten()
        resolve()
      }, ms)
      this.listen((error) => {
        clearTimeout(timer)
        reject(error)
      })
    })
  }

  /** The clock starts anew: a stream's limit is for each batch, not for the consumer's work between them. */
  restart(timeoutMs = this.timeoutMs): void {
    if (this.#error) return
    clearTimeout(this.#timer)
    this.#expiresAtMs = performance.now() + timeoutMs
    this.#timer = setTimeout(this.#onTimer, timeoutMs)
  }

  /** The clock stands still until `restart`; signals still count. */
  pause(): void {
    clearTimeout(this.#timer)
  }

  /** The call has ended. Further use is as if the deadline never came. */
  dispose(): void {
    clearTimeout(this.#timer)
    for (const signal of this.#signals) stopHearing(signal, this.#onAbort)
  }

  readonly #onTimer = (): void => {
    this.#end(new DqliteError('TIMEOUT', `${this.what} took longer than ${this.timeoutMs} ms`, { retry: 'safe' }))
  }

  readonly #onAbort = (): void => {
    const cause: unknown = this.#signals.find((signal) => signal.aborted)?.reason
    if (cause instanceof AbortReason) this.#end(cause)
    else this.#end(new DqliteError('ABORTED', `${this.what} was aborted`, { cause, retry: 'safe' }))
  }

  #end(error: DqliteError): void {
    if (this.#error) return
    this.#error = error
    this.dispose()
    const listener = this.#listener
    this.#listener = undefined
    listener?.(error)
  }
}

/**
 * What happens once, and perhaps not for days, while those who wait for it come and go. A promise would keep each of them, with
 * its error, until then: nothing can be taken off it.
 */
export class Latch {
  readonly #waiters = new Set<(error: DqliteError | undefined) => void>()
  #end: { readonly error: DqliteError | undefined } | undefined

  /** With an error, all who wait fail. The first call counts. */
  release(error?: DqliteError): void {
    this.#end ??= { error }
    for (const waiter of this.#waiters) waiter(error)
  }

  wait(deadline: Deadline): Promise<void> {
    return new Promise((resolve, reject) => {
      deadline.check()
      const waiter = (error: DqliteError | undefined): void => {
        this.#waiters.delete(waiter)
        deadline.unlisten()
        if (error === undefined) resolve()
        else reject(error)
      }
      if (this.#end !== undefined) return waiter(this.#end.error)
      this.#waiters.add(waiter)
      deadline.listen(waiter)
    })
  }
}

const latches = new WeakMap<Promise<unknown>, Latch>()

/** Released when it has settled, either way. */
function latchOf(promise: Promise<unknown>): Latch {
  const known = latches.get(promise)
  if (known !== undefined) return known
  const latch = new Latch()
  latches.set(promise, latch)
  const release = (): void => latch.release()
  promise.then(release, release)
  return latch
}

const sentRemark = '; the request had been sent'

/** The same error for a request that had left already: it may have taken effect. */
export function afterSending(error: DqliteError): DqliteError {
  return new DqliteError(error.code, error.message + sentRemark, {
    cause: error.cause ?? error,
    retry: 'unknown',
  })
}

/** Nothing has happened, though in general one cannot know after this error. What would fail again still would. */
export function nothingHappened(error: DqliteError, message = error.message): DqliteError {
  if (error.outcome !== 'unknown') return error
  return new DqliteError(error.code, message, {
    cause: error,
    retry: errorKinds[error.code].retry === 'no' ? 'no' : 'safe',
    ...(error.wire === undefined ? {} : { wire: error.wire }),
  })
}

/** Something may have happened, though in general nothing has after this error. */
export function outcomeUnknown(
  error: DqliteError,
  why = 'a part of it, or an earlier try, may have taken effect',
): DqliteError {
  if (error.outcome === 'unknown') return error
  return new DqliteError(error.code, `${error.message}; ${why}`, {
    cause: error,
    retry: 'unknown',
    ...(error.wire === undefined ? {} : { wire: error.wire }),
  })
}

/** Of something that is tried several times, or in several ways: what may have happened in one still may have when the last fails. */
export class Doubt {
  #isRaised = false

  /** A try has failed. */
  note(error: unknown): void {
    this.#isRaised ||= error instanceof DqliteError && error.outcome === 'unknown'
  }

  /** The error of the whole, from that of its last try. */
  about(error: unknown): unknown {
    return this.#isRaised && error instanceof DqliteError ? outcomeUnknown(error) : error
  }
}

/** The call itself had not been sent, only what prepares for it. */
export function knownNotSent(error: unknown): unknown {
  return error instanceof DqliteError ? nothingHappened(error, error.message.replace(sentRemark, '')) : error
}

/** Doubles up to a limit, with up to half of it taken off, so that clients do not come back in step. */
export function backoffMs(attempt: number, { firstMs, maxMs }: { firstMs: number; maxMs: number }): number {
  const ms = Math.min(maxMs, firstMs * 2 ** Math.min(attempt, 20))
  return ms * (0.5 + Math.random() / 2)
}

/** Until it has ended, however, or the time is up. */
export async function forAWhile(ended: Promise<unknown>, timeoutMs: number): Promise<void> {
  const own = new Deadline({ timeoutMs, what: 'waiting' })
  await Promise.allSettled([own.race(ended)])
  own.dispose()
}
