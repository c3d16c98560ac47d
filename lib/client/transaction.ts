/**
 * A transaction: one session for itself from BEGIN to COMMIT or ROLLBACK, its calls one after the other, savepoints
 * for transactions in transactions. Knows whether anything can have been committed, which decides whether the
 * callback may run again. Does not know how a session is found.
 *
 *   BEGIN ─► open ─┬─ callback returns ─► COMMIT ─┬─► done
 *                  │                              ├─► refused: ROLLBACK, nothing happened
 *                  │                              └─► no answer: outcome unknown, never again; unless it has only read
 *                  ├─ callback throws ──► ROLLBACK, nothing happened
 *                  └─ connection or leadership lost, time limit, abort ─► the server rolls back, nothing happened
 */
import type { RowOptions } from '../codec/tuple.js'
import { doneInPart, DqliteError, errorKinds, messageOf } from '../errors.js'
import { ownOptions } from '../options.js'
import {
  batchIn,
  batchOptionNames,
  batchStatements,
  type BatchItem,
  type BatchOptions,
  type BatchResult,
} from './batch-call.js'
import { run, withOutcome, type Call, type Executor, type Lease, type Progress } from './call-executor.js'
import type { CallOptions } from './call-options.js'
import { Calls } from './calls.js'
import type { Row } from './row-shape.js'
import { execOn } from './session-commands.js'
import { Deadline, nothingHappened } from './deadline.js'
import { refuseForeignKeysOff } from './session-state.js'
import type { OnEnded } from './leases.js'
import { leaderLost } from './pool.js'
import { sqliteRow } from './refusals.js'
import type { PreparedText, Session } from './session.js'
import { firstWord, writesRows } from './sql-text.js'
import { Sql } from './template.js'

/** SQLite's: when the write lock is taken. `immediate`: at BEGIN. `deferred`: at the first write. */
export type TransactionMode = 'deferred' | 'immediate' | 'exclusive'

export interface PinnedOptions {
  readonly session: Session
  readonly database: string | undefined
  readonly rowDefaults: RowOptions
  readonly foreignKeys: boolean
  /** For each call in the transaction. */
  readonly timeoutMs: number
  readonly onEnded: OnEnded | undefined
}

interface Doubt {
  /** From 0, in the order of the calls. */
  readonly number: number
  readonly certain: DqliteError
  readonly reword: (text: string) => string
}

const rollbackTimeoutMs = 2000

const streamIsOpen = 'a stream of this transaction is open: read it to its end, or leave its loop'

export function checkCallback(callback: unknown): void {
  // The call of a generator runs nothing of it.
  if (typeof callback !== 'function' || Object.prototype.toString.call(callback).includes('Generator'))
    throw new DqliteError('BAD_PARAMETER', 'transaction takes a function, async (tx) => { … }')
}

/** After these a transaction may be run again. */
const rerunCodes: ReadonlySet<string> = new Set([...leaderLost, 'BUSY', 'BUSY_SNAPSHOT'])

const sqliteMismatch = 20
/** A value of the wrong type, for a rowid or a STRICT table: the SQLite of C dqlite may have no journal to undo it with. */
const isWrongType = ({ wire }: DqliteError): boolean =>
  wire === sqliteMismatch || wire === errorKinds.SQLITE_CONSTRAINT_DATATYPE.wire

/** The usual ones: only words tell. Not "no such …", which virtual tables also say half-way. */
const notCompiled =
  /^(?:near ".*": syntax error$|table .* has (?:no column named |\d+ columns but )|nonempty statement tail$)/s

/** A savepoint that is not there, or a later statement of the same text. */
const isOfText = ({ code }: DqliteError): boolean => code === 'SQLITE_ERROR' || code.startsWith('SQLITE_CONSTRAINT')

const rolledBackBy = (cause: DqliteError): DqliteError =>
  new DqliteError('SQLITE_ERROR', `a failed statement has rolled the whole transaction back: ${cause.message}`, {
    cause,
  })

/** The session of a running transaction, shared by the transactions nested in it. */
export class Pinned {
  readonly options: PinnedOptions
  readonly session: Session
  /** The transactions that are open in each other: only the last, the innermost, may be used. */
  readonly open: Transaction[] = []
  /** Why there is no transaction any more. */
  failure: DqliteError | undefined
  /** The call of the stream that has the session. */
  #stream: Call | undefined
  #resting: Progress | undefined
  #isBusy = false
  /** False: whatever becomes of its COMMIT, nothing has happened. */
  #mayHaveWritten = false
  /** A statement failed: SQLite may have rolled everything back (ON CONFLICT ROLLBACK, disk full). */
  #suspicion: DqliteError | undefined
  #tail: Promise<void> = Promise.resolve()
  readonly #texts = new Set<PreparedText>()
  /** Errors that came from the session, not from the callback's own logic. */
  readonly #own: WeakSet<DqliteError>
  /** Errors of calls that may have left something in the transaction, and what they are once that is undone. */
  readonly #doubts = new WeakMap<DqliteError, Doubt>()
  /** How many of them there have been. */
  doubtCount = 0

  constructor(options: PinnedOptions, own = new WeakSet<DqliteError>()) {
    this.#own = own
    this.options = options
    this.session = options.session
  }

  async lease<T>(
    tx: Transaction,
    call: Call,
    act: (session: Session, deadline: Deadline) => Promise<T>,
  ): Promise<Lease<T>> {
    try {
      this.check(tx)
    } catch (error) {
      if (this.open.includes(tx)) this.#doomIfEndsNested(call, error as DqliteError)
      throw error
    }
    const timeoutMs = call.timeoutMs ?? this.options.timeoutMs
    const deadline = new Deadline({ timeoutMs, signals: [call.signal], what: call.what })
    // Not our own steps, which have no text.
    const onEnded = call.sql === undefined ? undefined : this.options.onEnded
    let startMs = performance.now()
    let leave: (() => void) | undefined
    try {
      leave = await this.#turn(deadline)
      startMs = performance.now() // or all that stand behind a slow one would be told
      // A nested one that was asked for meanwhile has its turn later.
      this.#checkOpen(tx)
      this.#suspicion ??= this.session.discardedFailure
      if (this.#suspicion) await this.#verify(deadline)
      if (call.holdsSession) this.#stream = call
      this.#mayHaveWritten ||= !call.isRead
      const value = await act(this.session, deadline)
      onEnded?.(call, startMs, undefined)
      return {
        value,
        session: this.session,
        deadline,
        drainMs: deadline.timeoutMs,
        judge: (error) => tx.noted(this.#judgeCall(error, call)),
        // The transaction is not over while nobody reads.
        rest: (progress) => (this.#resting = progress),
        wake: () => (this.#resting = undefined),
        release: () => {
          deadline.dispose()
          if (call.holdsSession) this.#stream = undefined
          leave?.()
        },
      }
    } catch (error) {
      deadline.dispose()
      if (leave && call.holdsSession) this.#stream = undefined
      leave?.()
      const shown = this.#judgeCall(error, call)
      onEnded?.(call, startMs, shown)
      throw tx.noted(shown)
    }
  }

  /**
   * A nested transaction that is one call to `tx`: others wait behind it, while its statements have a line of their own. Not for
   * a user's callback, which might await one of those others.
   */
  async nestInOneTurn<T>(
    tx: Transaction,
    call: Call,
    act: (inner: Transaction, leftMs: number) => Promise<T>,
  ): Promise<T> {
    const turn = await this.lease(tx, call, () => Promise.resolve())
    const left = () => ({ timeoutMs: turn.deadline.remainingMs, signal: call.signal })
    const within = new Pinned(this.options, this.#own)
    try {
      return await new Transaction(within).nest('dqlite_batch', (inner) => act(inner, left().timeoutMs), left)
    } catch (error) {
      throw tx.noted(error)
    } finally {
      this.failure ??= within.failure
      this.#suspicion ??= within.#suspicion
      turn.release()
    }
  }

  remember(text: PreparedText): void {
    this.#texts.add(text)
  }

  forget(text: PreparedText): void {
    this.#texts.delete(text)
    this.session.forget(text)
  }

  /** The end, whichever it was: the session goes back without anything of ours on it. `cut`: why it was not let finish. */
  end(cut: DqliteError | undefined): void {
    for (const text of this.#texts) this.session.forget(text)
    this.#texts.clear()
    this.#resting?.letGo(cut)
  }

  /**
   * What a callback has thrown, after its rollback: nothing is left of a call that was done in part, unless it is one of the
   * `doubtsBefore` its savepoint.
   */
  undone(error: unknown, doubtsBefore = 0): unknown {
    if (!(error instanceof DqliteError)) return error
    const doubt = this.#doubts.get(error)
    if (doubt === undefined || doubt.number < doubtsBefore) return error
    // What the callback has added stays, and the stack that leads to who called.
    const { certain, reword } = doubt
    return Object.assign(certain, error, { message: reword(messageOf(error)), stack: reword(String(error.stack)) })
  }

  /** True if running the callback again may help, and nothing that it did was committed. */
  mayRunAgain(error: unknown): boolean {
    return error instanceof DqliteError && this.#own.has(error) && error.retryable && rerunCodes.has(error.code)
  }

  /** Throws what is known of the outcome. Calls that nobody awaited come first, later ones find it ended. */
  async commit(deadline: Deadline): Promise<void> {
    const tx = this.open.at(-1)!
    this.check(tx)
    if (this.open.length > 1) throw new DqliteError('SQLITE_ERROR', 'a nested transaction is still open')
    const leave = await this.#turn(deadline)
    this.open.length = 0
    try {
      if (this.failure) throw this.failure
      tx.throwUnheard()
      await execOn(this.session, 'COMMIT', [], this.options.rowDefaults, deadline)
    } catch (error) {
      // NOT_FOUND: the server lost its leadership and regained it, the transaction went with the first.
      if (error instanceof DqliteError && error.code === 'NOT_FOUND') throw this.#judge(error)
      if (this.#suspicion && messageOf(error) === 'cannot commit - no transaction is active')
        throw rolledBackBy(this.#suspicion)
      if (!(error instanceof DqliteError)) throw error
      const shown = this.#mayHaveWritten ? error : nothingHappened(error)
      this.#own.add(shown)
      throw shown
    } finally {
      leave()
    }
  }

  /** Never throws: a session that cannot roll back is closed, and then the server does it. */
  async rollback(): Promise<void> {
    if (!this.session.isUsable) return
    if (this.failure || this.#isBusy) {
      this.session.close()
      return
    }
    const deadline = new Deadline({ timeoutMs: rollbackTimeoutMs, what: 'ROLLBACK' })
    try {
      await execOn(this.session, 'ROLLBACK', [], this.options.rowDefaults, deadline)
    } catch (error) {
      // Code 1 is "no transaction is active": SQLite had rolled back already.
      if (!(error instanceof DqliteError && error.code === 'SQLITE_ERROR')) this.session.close()
    } finally {
      deadline.dispose()
    }
  }

  check(tx: Transaction): void {
    this.#checkOpen(tx)
    if (tx !== this.open.at(-1))
      throw new DqliteError('CLOSED', 'use the innermost transaction: one that is nested in this one is still open')
    if (this.#isStreaming) throw new DqliteError('SQLITE_ERROR', streamIsOpen)
  }

  /** One that was left ends by itself, and calls wait for that: Node's streams do not. */
  get #isStreaming(): boolean {
    return this.#stream !== undefined && this.#stream.isLeft?.() !== true
  }

  #checkOpen(tx: Transaction): void {
    if (this.failure) throw this.failure
    if (!this.open.includes(tx)) throw new DqliteError('CLOSED', 'the transaction has ended')
  }

  /** First come, first served. */
  async #turn(deadline: Deadline): Promise<() => void> {
    const before = this.#tail
    let leave: () => void = () => undefined
    this.#tail = new Promise((resolve) => {
      leave = () => {
        this.#isBusy = false
        resolve()
      }
    })
    try {
      await deadline.race(before)
    } catch (error) {
      void before.then(leave) // never rejects; the next one still waits for the one before
      // It was asked for before the stream had its turn, whose reader may be waiting for it.
      if (!(this.#isStreaming && error instanceof DqliteError && error.code === 'TIMEOUT')) throw error
      throw new DqliteError('TIMEOUT', `${error.message}; ${streamIsOpen}`, { cause: error, retry: 'safe' })
    }
    this.#isBusy = true
    return leave
  }

  /** BEGIN fails inside a transaction; where it does not, there was none left. */
  async #verify(deadline: Deadline): Promise<void> {
    try {
      await execOn(this.session, 'BEGIN', [], this.options.rowDefaults, deadline)
    } catch (error) {
      if (!(error instanceof DqliteError && error.code === 'SQLITE_ERROR')) throw error
      this.#suspicion = undefined
      return
    }
    this.failure = rolledBackBy(this.#suspicion!)
    throw this.failure
  }

  /** Who catches the error goes on, and commits what the call has written before it failed. */
  #judgeCall(cause: unknown, call: Call): unknown {
    const error = this.#judge(cause)
    if (this.failure || !(error instanceof DqliteError) || call.sql === undefined) return error
    if (!isOfText(error)) this.#doomIfEndsNested(call, error)
    const shown = withOutcome(this.#mayHaveKeptRows(error, call.sql) ? doneInPart(error) : error, call)
    if (shown.outcome !== 'unknown') return shown
    const [doubtful, plain] = [shown.message, error.message]
    this.#doubts.set(shown, {
      number: this.doubtCount++,
      certain: nothingHappened(error),
      reword: (text) => text.replace(doubtful, () => plain),
    })
    return shown
  }

  /** Plain SQLite does not undo a write that fails in `json_each` or `sum()`. */
  #mayHaveKeptRows(error: DqliteError, sql: string): boolean {
    if (isWrongType(error) || error.wire === sqliteRow) return true
    const isOfValue = error.wire === errorKinds.SQLITE_ERROR.wire || error.wire === errorKinds.TOO_BIG.wire
    return isOfValue && !this.session.replicatesQueries && writesRows(sql) && !notCompiled.test(error.message)
  }

  /** Query builders nest by these, and go on if they fail: what was to be undone would be committed. */
  #doomIfEndsNested({ sql = '' }: Call, cause: DqliteError): void {
    if (['rollback', 'release'].includes(firstWord(sql)))
      this.failure ??= new DqliteError('SQLITE_ERROR', `a nested transaction could not be ended: ${cause.message}`, {
        cause,
      })
  }

  #judge(error: unknown): unknown {
    if (!(error instanceof DqliteError)) {
      // A mistake in this client: the session's state is not known.
      this.session.close()
      return error
    }
    if (this.failure) return this.failure
    const isLost = !this.session.isUsable || leaderLost.has(error.code) || error.code === 'NOT_FOUND'
    if (isLost) {
      const isForgotten = error.code === 'NOT_FOUND' // "no database opened": leadership was lost and regained
      const lost = isForgotten ? new DqliteError('LEADERSHIP_LOST', error.message, { cause: error }) : error
      // Without a COMMIT nothing of a transaction survives its session.
      this.failure = nothingHappened(lost)
      this.#own.add(this.failure)
      this.session.close(this.failure)
      return this.failure
    }
    if (error.wire !== undefined) {
      this.#suspicion = error
      this.#own.add(error)
    }
    return error
  }
}

/**
 * What the callback of `transaction` gets: the calls of a client, within the transaction and one after the other. Of no
 * use after the callback has ended (CLOSED).
 */
export class Transaction extends Calls {
  protected readonly sharesSessions = false
  protected readonly executor: Executor
  readonly #pinned: Pinned
  /** Set when the callback has returned: the failures of calls that it has not awaited. */
  #unheard: unknown[] | undefined
  /** Of the calls before its savepoint, which its rollback does not reach. */
  #doubtsBefore = 0

  /** @internal */
  constructor(pinned: Pinned) {
    super()
    this.#pinned = pinned
    pinned.open.push(this)
    this.executor = {
      database: pinned.options.database,
      rowDefaults: pinned.options.rowDefaults,
      lease: (call, act) => pinned.lease(this, call, act),
      remember: (text) => {
        pinned.remember(text)
      },
      forget: (text) => {
        pinned.forget(text)
      },
    }
  }

  /**
   * Its leader is no member of C dqlite.
   * @internal
   */
  get isWithOurs(): boolean {
    return this.#pinned.session.replicatesQueries
  }

  /**
   * What becomes of an error that its callback throws.
   * @internal
   */
  undone(error: DqliteError): DqliteError {
    return this.#pinned.undone(error, this.#doubtsBefore) as DqliteError
  }

  /** @internal */
  async call<T>(callback: (tx: Transaction) => Promise<T>): Promise<T> {
    const value = await callback(this)
    // postgres.js would run them. Here the rest would be committed without them.
    if (Array.isArray(value) && value.some((each) => each instanceof Sql && each.waitsIn(this)))
      throw new DqliteError(
        'BAD_PARAMETER',
        'the function of the transaction has returned statements that have not run: return Promise.all(them), or tx.batch(them)',
      )
    this.#unheard ??= []
    return value
  }

  /** @internal */
  noted(failure: unknown): unknown {
    this.#unheard?.push(failure)
    return failure
  }

  /**
   * Before it is committed: the callback has had no chance to decide that it can do without that call.
   * @internal
   */
  throwUnheard(): void {
    if (this.#unheard?.length) throw this.#unheard[0]
  }

  /**
   * A transaction in this one: what it did is undone alone when its callback throws. It takes no options; the time limit
   * and the signal of the outermost one count.
   */
  async transaction<T>(callback: (tx: Transaction) => Promise<T>, options?: never): Promise<T> {
    checkCallback(callback)
    if (options !== undefined)
      throw new DqliteError(
        'BAD_OPTION',
        'a transaction in a transaction takes no options: it has no time limit, signal, mode or key of its own; give them to the outermost one',
      )
    return this.nest(`dqlite_${this.#pinned.open.length}`, callback)
  }

  /**
   * In a savepoint of this name. `limits` are asked for its beginning and its release; to undo it has its own time.
   * @internal
   */
  async nest<T>(name: string, callback: (tx: Transaction) => Promise<T>, limits?: () => CallOptions): Promise<T> {
    const pinned = this.#pinned
    pinned.check(this)
    const inner = new Transaction(pinned)
    try {
      await inner.#beginWith(`SAVEPOINT ${name}`, limits?.())
      inner.#doubtsBefore = pinned.doubtCount
      try {
        const value = await inner.call(callback)
        await inner.#endWith(`RELEASE ${name}`, limits?.())
        return value
      } catch (error) {
        await inner.#undo(name)
        throw pinned.undone(error, inner.#doubtsBefore)
      }
    } finally {
      inner.end()
    }
  }

  /** The statements in a transaction of their own within this one. */
  async batch<R = Row>(items: readonly BatchItem[], options: BatchOptions = {}): Promise<BatchResult<R>[]> {
    options = ownOptions('batch', options, batchOptionNames)
    const statements = batchStatements(items, options)
    const { timeoutMs, signal } = options
    const call = { what: 'the batch', isRead: false, isRepeatable: false, timeoutMs, signal }
    return this.#pinned.nestInOneTurn(this, call, (inner, leftMs) =>
      batchIn<R>(inner, statements, { ...options, timeoutMs: leftMs }),
    )
  }

  protected execOnce(): Promise<never> {
    throw new DqliteError('BAD_OPTION', 'a statement in a transaction has no key; give one to the transaction')
  }

  protected checkSessionState(sql: string): void {
    if (this.#pinned.options.foreignKeys) refuseForeignKeysOff(sql)
  }

  #beginWith(sql: string, limits?: CallOptions): Promise<unknown> {
    const call = { what: sql, isRead: false, isRepeatable: false, ...limits }
    return run(this.executor, call, (session, deadline) => execOn(session, sql, [], {}, deadline))
  }

  /** Ends within the turn of this statement: a call that waits behind it would run in the transaction around this one. */
  #endWith(sql: string, limits?: CallOptions): Promise<void> {
    const call = { what: sql, isRead: false, isRepeatable: false, ...limits }
    return run(this.executor, call, async (session, deadline) => {
      this.throwUnheard()
      await execOn(session, sql, [], {}, deadline)
      this.end()
    })
  }

  /** What cannot be undone alone must not be committed with the rest. */
  async #undo(name: string): Promise<void> {
    this.#unheard = undefined
    try {
      if (!this.#pinned.failure) await this.#endWith(`ROLLBACK TO ${name}; RELEASE ${name}`)
    } catch (error) {
      this.#pinned.failure ??= new DqliteError('SQLITE_ERROR', 'a nested transaction could not be undone', {
        cause: error,
      })
    }
  }

  /** @internal */
  end(): void {
    const { open } = this.#pinned
    if (open.includes(this)) open.length = open.indexOf(this)
  }
}
