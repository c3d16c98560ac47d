/**
 * Queries whose rows come again when they have changed (decision 30). One session asks the leader for all of them whether the
 * database has changed, and only while somebody waits. Does not know what has changed: the query is run again to find out.
 */
import { isDeepStrictEqual } from 'node:util'
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError, toldToCaller } from '../errors.js'
import { checkedNumber, ownOptions } from '../options.js'
import { callOptionNames, checkCount, checkText, type QueryOptions } from './call-options.js'
import { run } from './call-executor.js'
import type { Calls } from './calls.js'
import { copyOf } from './own-values.js'
import { checkRowOptions, type Row, type RowList } from './row-shape.js'
import type { Parameters } from './session-commands.js'
import { AbortReason, Deadline, untilAny } from './deadline.js'
import { Leases } from './leases.js'
import { Places } from './places.js'
import { Pool, type PoolOptions } from './pool.js'
import type { Session } from './session.js'
import { onlyReads } from './sql-text.js'
import { Stint, stintValuesMax } from './stint.js'

/** `timeoutMs` is for each run of the query, and once more for its wait behind other watches. */
export interface WatchOptions extends Omit<QueryOptions, 'idempotent' | 'retryBusy'> {
  /** So many ms pass at least between two runs of the query, however often the database changes. Default 20. */
  readonly pauseMs?: number | undefined
}

const watchOptionNames: Readonly<Record<keyof WatchOptions, true>> = {
  ...callOptionNames,
  rowMode: true,
  integers: true,
  dates: true,
  pauseMs: true,
}

const pauseMsDefault = 20
const pauseMsRange = { unit: 'ms', min: 0, max: 86_400_000 }
/** An idle leader is not asked more often, however short `probeTimeoutMs` is. */
const waitMsMin = 50
/** An answer that is later by so many times `silenceMs` is asked for on a new connection. */
const overdueSilences = 2
/** Of watches, in the client's line; more wait for a turn. With far fewer, hundreds of other callers would starve them. */
const waitingQueriesMax = 256

export interface ChangesOptions extends Pick<
  PoolOptions,
  'discovery' | 'prepare' | 'silenceMs' | 'sessionsMax' | 'waitersMax'
> {
  /** For so long there may be no leader. */
  readonly timeoutMs: number
  readonly onChange: () => void
  /** Connections to this server, which led, are of no use: another one leads, or one of them has died without a word. */
  readonly onLost: (address: string) => void
}

export class Changes {
  readonly #options: ChangesOptions
  readonly #pool: Pool
  readonly #leases: Leases
  /**
   * A change wakes all watches at once. They wait here, each once at most: in the client's own line they would be before every
   * other call, and be refused beyond `waitersMax`.
   */
  readonly #turns: Places
  /** The leader says that nothing has changed before it would be suspected of being gone. */
  readonly #waitMs: number
  readonly #closed = new AbortController()
  /** Grows when the database has changed, and with each new session: nobody has looked in between. */
  #count = 0
  #seen: { readonly session: Session; readonly version: number } | undefined
  #asking: Promise<void> | undefined

  constructor(options: ChangesOptions) {
    this.#options = options
    this.#waitMs = Math.max(waitMsMin, Math.floor(options.silenceMs / 2))
    const turns = options.sessionsMax + Math.min(waitingQueriesMax, Math.floor(options.waitersMax / 2))
    this.#turns = new Places({ sessionsMax: turns, waitersMax: Infinity })
    this.#pool = new Pool({ ...options, sessionsMax: 1, waitersMax: 0, keepsSettings: true })
    this.#leases = new Leases(this.#pool, { timeoutMs: options.timeoutMs + this.#waitMs, retryBusy: false })
  }

  /** Throws BAD_PARAMETER and BAD_OPTION. */
  watch<R>(calls: Calls, sql: string, parameters: Parameters, options: WatchOptions): AsyncGenerator<RowList<R>, void> {
    checkText('watch', sql, parameters)
    checkCount('the statement', sql, parameters)
    if (!onlyReads(sql)) throw new DqliteError('BAD_PARAMETER', 'watch takes a query that only reads')
    options = ownOptions('watch', options, watchOptionNames)
    checkRowOptions(options)
    const { pauseMs = pauseMsDefault, ...queryOptions } = options
    checkedNumber('pauseMs', pauseMsRange, pauseMs)
    const values = copyOf(parameters)
    const left = new AbortController()
    const query = (signal: AbortSignal): Promise<RowList<R>> =>
      calls.query<R>(sql, values, { ...queryOptions, signal, idempotent: true })
    const { signal, timeoutMs = this.#options.timeoutMs } = options
    const results = this.#results(query, { pauseMs, timeoutMs, signal }, left.signal)
    return leavable(results, left)
  }

  /** Whoever watches comes to an end. */
  close(): void {
    const reason = new AbortReason('CLOSED', 'the client is closed')
    this.#closed.abort(reason)
    this.#pool.destroy(reason)
  }

  async *#results<T extends RowList<unknown>>(
    query: (signal: AbortSignal) => Promise<T>,
    { pauseMs, timeoutMs, signal }: { pauseMs: number; timeoutMs: number; signal: AbortSignal | undefined },
    left: AbortSignal,
  ): AsyncGenerator<T, void> {
    let seen = 0
    let notBeforeMs = -Infinity
    const before = new LastResult()
    const signals = [signal, left, this.#closed.signal]
    try {
      for (;;) {
        await this.#whenDue(seen, notBeforeMs, timeoutMs, signals)
        seen = this.#count // a query that begins now shows all of that
        const rows = await untilAny(signals, query).finally(() => this.#turns.leave('read'))
        notBeforeMs = performance.now() + pauseMs
        const hasChanged = await before.replace(rows)
        if (hasChanged && !signals.some((each) => each?.aborted)) yield rows
      }
    } catch (error) {
      if (!this.#closed.signal.aborted && !left.aborted) throw toldToCaller(error)
    }
  }

  /** More than `seen` is counted, and the caller has a turn. `timeoutMs` is for that alone. */
  async #whenDue(
    seen: number,
    notBeforeMs: number,
    timeoutMs: number,
    signals: readonly (AbortSignal | undefined)[],
  ): Promise<void> {
    const end = new Deadline({ timeoutMs, signals, what: 'watching' })
    end.pause()
    try {
      const pauseMs = notBeforeMs - performance.now()
      if (pauseMs > 0) await end.sleep(pauseMs)
      end.check()
      while (this.#count === seen) await end.raceShared(this.#ask())
      end.check()
      if (this.#turns.take('read')) return
      end.restart()
      await this.#turns.wait('read', end).catch((error: unknown) => {
        throw end.error ?? error // which would speak of sessions
      })
    } finally {
      end.dispose()
    }
  }

  /** One question serves all who wait; it ends within `#waitMs` where there is a leader. */
  #ask(): Promise<void> {
    const call = { what: 'watching', isRead: true, isRepeatable: true, signal: this.#closed.signal }
    return (this.#asking ??= run(
      { database: undefined, lease: this.#leases.whole },
      call,
      async (session, deadline) => {
        const known = this.#seen?.session === session ? this.#seen.version : undefined
        const version = await this.#versionAt(session, known, deadline)
        if (version === known) return
        const former = this.#seen?.session.address
        if (former !== undefined && former !== session.address) this.#options.onLost(former)
        this.#seen = { session, version }
        this.#count++
        this.#options.onChange()
      },
    ).finally(() => (this.#asking = undefined)))
  }

  /** Unlike a query's, this answer is due at a known time. The pool would go on waiting while the leader answers new connections. */
  async #versionAt(session: Session, known: number | undefined, deadline: Deadline): Promise<number> {
    const { silenceMs, onLost } = this.#options
    let isDue = true
    const giveUp = (): void => {
      if (!isDue) return
      session.close(new DqliteError('CONNECTION_LOST', `${session.address} does not answer on this connection`))
      onLost(session.address)
    }
    // Behind the sockets: it may be this process that has stood still.
    const overdue = setTimeout(() => setImmediate(giveUp), this.#waitMs + overdueSilences * silenceMs)
    try {
      return await session.version(known, this.#waitMs, deadline)
    } finally {
      isDue = false
      clearTimeout(overdue)
    }
  }
}

/** As lists of values, which are compared and copied several times as quickly as rows are: its names, then its rows in equal parts. */
class LastResult {
  readonly #lists: (readonly SqlValue[])[] = []

  /** True: these rows are others. */
  async replace(rows: RowList<unknown>): Promise<boolean> {
    let hasChanged = this.#put(0, [rows.length, ...rows.columns])
    const stint = new Stint()
    const rowsPerList = Math.ceil(stintValuesMax / rows.columns.length)
    let [lists, next] = [1, 0]
    while (next < rows.length) {
      if (stint.pause) await stint.pause
      const values: SqlValue[] = []
      for (const end = Math.min(next + rowsPerList, rows.length); next < end; next++)
        for (const value of Object.values(rows[next] as Row)) values.push(value)
      stint.add(values.length)
      if (this.#put(lists++, values)) hasChanged = true
    }
    this.#lists.length = lists
    return hasChanged
  }

  #put(at: number, values: readonly SqlValue[]): boolean {
    if (areSame(values, this.#lists[at] ?? [])) return false
    this.#lists[at] = copyOf(values) // the program may change what it gets
    return true
  }
}

const areSame = (one: readonly SqlValue[], other: readonly SqlValue[]): boolean =>
  one.length === other.length &&
  one.every((value, i) => Object.is(value, other[i]) || isDeepStrictEqual(value, other[i]))

/** A generator puts `return` and `throw` behind a `next` that waits, and the next change may never come: they end that wait. */
function leavable<T>(results: AsyncGenerator<T, void>, left: AbortController): AsyncGenerator<T, void> {
  const end = results.return.bind(results)
  const leave: typeof end = (value) => {
    left.abort()
    return end(value)
  }
  const leaveWith = async (error: unknown): Promise<never> => {
    await leave()
    throw error
  }
  // With `node --frozen-intrinsics` an assignment would throw.
  return Object.defineProperties(results, { return: { value: leave }, throw: { value: leaveWith } })
}
