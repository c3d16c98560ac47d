/**
 * The client of a cluster, as programs see it: SQL, watches, transactions, members. Decides when a transaction runs
 * again. Does not know when a single request is sent again (leases.ts), nor bytes or sockets.
 */
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError, toldToCaller } from '../errors.js'
import type { NodeMetrics } from '../codec/node-metrics.js'
import { queryChannel, transactionChannel } from '../channels.js'
import { Log } from '../logger.js'
import { Credentials } from '../network/credentials.js'
import { dial as dialTcp } from '../network/dial.js'
import { tlsDial } from '../network/tls.js'
import {
  checkedFlag,
  checkedNumber,
  clientLimits,
  clientOptions,
  ownOptions,
  refuseUnknown,
  type ClientLimits,
} from '../options.js'
import type { Role, ServerId } from '../raft/types.js'
import { asOneText } from '../redact.js'
import {
  batchIn,
  batchOn,
  batchOptionNames,
  batchStatements,
  type BatchItem,
  type BatchOptions,
  type BatchResult,
} from './batch-call.js'
import { run, type Act, type Call, type Executor, type Lease } from './call-executor.js'
import type { CallOptions, ExecOptions } from './call-options.js'
import { Calls } from './calls.js'
import { rowOptionsOf, type Row, type RowList } from './row-shape.js'
import { execOn, type ExecResult, type Parameters } from './session-commands.js'
import {
  checkMode,
  checkOptions,
  clientOptionNames,
  transactionOptionNames,
  type AddOptions,
  type ClientOptions,
  type DumpedDatabase,
  type InternalOptions,
  type LeaderInfo,
  type MemberCallOptions,
  type TransactionOptions,
} from './client-options.js'
import { ClusterCalls } from './cluster-calls.js'
import { AbortReason, Deadline, backoffMs, type Doubt } from './deadline.js'
import { inLine } from './dial-line.js'
import { Discovery, membersOf, type Member } from './discovery.js'
import { Leases, type Lend, type OnEnded, type Steps } from './leases.js'
import { checkKey, execOnce, KeyExpiry, onceIn } from './once.js'
import { Pool } from './pool.js'
import { lockHint } from './refusals.js'
import { checkedDial, type BatchStatement, type Session } from './session.js'
import { foreignKeysOff, refuseForeignKeysOff, checkBatchSelfContained, checkSelfContained } from './session-state.js'
import { slowCallTeller, timedAs } from './slow-calls.js'
import { aboutForeignKeys, changesNothing } from './sql-text.js'
import { tracedTransaction, tracedWhole } from './tracing.js'
import { checkCallback, Pinned, Transaction, type TransactionMode } from './transaction.js'
import { Changes, type WatchOptions } from './changes.js'

export type { ClientOptions, SlowCall, TransactionOptions } from './client-options.js'

const rerunBackoff = { firstMs: 5, maxMs: 250 }
/**
 * A deferred transaction that still loses to writers after so many runs takes the lock. Not at once: the first loss teaches the
 * node (decision 35), and the callback may be one that waits for a write of another connection.
 */
const deferredRunsMax = 3
/** A client that closes gives up when it has looked for a leader for so long in vain: calls that need one fail with CLOSED. */
const lastSearchMs = 5000

/**
 * One database of a cluster, and the cluster itself. It finds the leader, and the next one when there is a new one;
 * what certainly did not happen, and what only reads, is sent again by itself. Any number of calls may run at once.
 * Made by `connect`, which looks for the leader at once, by `app.db`, or by `new Client`, whose first call does.
 */
export class Client extends Calls {
  protected readonly sharesSessions = true
  protected readonly executor: Executor
  readonly #limits: ClientLimits
  readonly #options: ClientOptions
  readonly #credentials: Credentials | undefined
  readonly #log: Log | undefined
  readonly #discovery: Discovery
  readonly #pool: Pool
  readonly #leases: Leases
  readonly #changes: Changes
  readonly #keyExpiry = new KeyExpiry()
  /** Only where somebody wants to hear of slow calls. */
  readonly #onEnded: OnEnded | undefined
  readonly #onClosed: InternalOptions['onClosed']
  readonly #keepsSettings: boolean
  /** Ends transactions whose callbacks do not end. */
  readonly #cut = new AbortController()
  /** Ends calls on connections of their own. */
  readonly #cutApart = new AbortController()
  /** Where settings are kept: also by the next session, or a DROP TABLE there would delete the rows that refer to it. */
  #isWithoutForeignKeys = false
  #closing: Promise<void> | undefined

  /** @internal */
  constructor(options: ClientOptions, internal: InternalOptions)
  constructor(options: ClientOptions)
  constructor(options: ClientOptions, internal: InternalOptions = {}) {
    super()
    options = ownOptions('a client', options, clientOptionNames)
    checkOptions(options)
    const { neighbour, onSession, keepsSettings = false, allowsQuotedTexts = false } = internal
    this.#onClosed = internal.onClosed
    this.#options = options
    this.#limits = clientLimits(options)
    const { probeTimeoutMs, messageBytesMax, membersAgeMsMax, sessionsMax, waitersMax } = this.#limits
    const { addresses, integers = 'number', dates = 'date' } = options
    const { tls } = options
    const dial = options.dial === undefined ? dialTcp : checkedDial(options.dial)
    const onWarning = (text: string): void => this.#log?.write('warn', {}, text)
    const credentials = tls === undefined ? undefined : (internal.credentials ?? new Credentials(tls, { onWarning }))
    // Said at once: whoever is there could not be told from others.
    if (credentials !== undefined) for (const address of addresses) credentials.nameOf(address)
    this.#credentials = credentials
    const secure = credentials && tlsDial(dial, credentials)
    const discovery = new Discovery({
      addresses,
      // Through an application's own dial, one address may lead to different places.
      dial: secure === undefined ? dial : options.dial === undefined ? inLine(secure) : secure,
      probeTimeoutMs,
      messageBytesMax,
      membersAgeMsMax,
      neighbour,
      searches: internal.searches,
    })
    this.#discovery = discovery
    const prepare = async (session: Session, deadline: Deadline): Promise<void> => {
      await this.#prepareSession(session, allowsQuotedTexts, deadline)
      if (this.#isWithoutForeignKeys) await execOn(session, foreignKeysOff, [], {}, deadline)
    }
    this.#pool = new Pool({
      discovery,
      prepare,
      sessionsMax,
      waitersMax,
      silenceMs: probeTimeoutMs,
      keepsSettings,
      onSession,
    })
    const { database, logger } = options
    this.#log = logger && new Log({ database }, logger)
    this.#onEnded = slowCallTeller(options, this.#log)
    this.#keepsSettings = keepsSettings
    const { timeoutMs, staleMsMax } = this.#limits
    const reads = { staleMsMax, probeTimeoutMs, neighbour: neighbour?.address, isLedHere: () => discovery.isLedHere }
    const defaults = { timeoutMs, retryBusy: options.retryBusy ?? false }
    this.#leases = new Leases(this.#pool, defaults, options.readFrom === 'follower' ? reads : undefined)
    const onChange = (): void => this.#leases.onChange()
    const onLost = (address: string): void => this.#pool.dropServer(address)
    this.#changes = new Changes({
      discovery,
      prepare,
      silenceMs: probeTimeoutMs,
      sessionsMax,
      waitersMax,
      timeoutMs,
      onChange,
      onLost,
    })
    this.executor = {
      database,
      rowDefaults: { integers, dates },
      lease: this.#forSql(this.#leases.whole),
      transact: (call, act, instead) => {
        const whole = () =>
          this.#leases.inSteps((steps) =>
            this.#runOrElse(steps.lend, call, act, (timeoutMs) => this.#inPlaceOf(call, steps, instead, timeoutMs)),
          )
        return queryChannel.hasSubscribers ? tracedWhole(database, call, whole) : whole()
      },
      remember: () => undefined,
      forget: (text) => {
        this.#pool.forEach((session) => {
          session.forget(text)
        })
      },
    }
  }

  /**
   * The rows of a query, for `for await`: now, and again whenever they are others, whoever has written and whoever leads.
   * States in between may be left out, the last one never is. It goes on until the loop is left or the client is closed; it
   * throws ABORTED at its `signal`, and what `query` throws, also NO_LEADER when there is none for the client's `timeoutMs`.
   */
  watch<R extends readonly SqlValue[] = SqlValue[]>(
    sql: string,
    parameters: Parameters | undefined,
    options: WatchOptions & { readonly rowMode: 'array' },
  ): AsyncGenerator<RowList<R>, void>
  watch<R = Row>(sql: string, parameters?: Parameters, options?: WatchOptions): AsyncGenerator<RowList<R>, void>
  watch<R>(sql: string, parameters: Parameters = [], options: WatchOptions = {}): AsyncGenerator<RowList<R>, void> {
    this.#checkDatabase()
    if (this.isClosed) throw new DqliteError('CLOSED', 'the client is closed')
    return this.#changes.watch(this, sql, parameters, options)
  }

  // ------------------------------------------------------------------------------------------------ transactions

  /**
   * Runs the callback between BEGIN and COMMIT, and gives what it gives. Everything is rolled back when it throws. The
   * callback may run several times: when the database was busy or leadership was lost before anything could be
   * committed; so it should have no other effects. Use `tx` in it, not the client. If the answer to COMMIT is lost, the
   * error has `outcome` `'unknown'`; with a `key` the call finds out by itself.
   */
  async transaction<T>(callback: (tx: Transaction) => Promise<T>, options: TransactionOptions = {}): Promise<T> {
    this.#checkDatabase()
    checkCallback(callback)
    options = ownOptions('transaction', options, transactionOptionNames)
    const act = (): Promise<T> => this.#leases.inSteps((steps) => this.#anyTransaction(steps, callback, options))
    return transactionChannel.hasSubscribers ? tracedTransaction(this.executor.database, modeOf(options), act) : act()
  }

  async #anyTransaction<T>(
    { lend, doubt }: Steps,
    callback: (tx: Transaction) => Promise<T>,
    options: TransactionOptions,
  ): Promise<T> {
    const { key } = options
    if (key === undefined) return this.#transaction(lend, callback, options)
    checkKey(key)
    const mode = modeOf(options)
    // Before COMMIT nothing of this transaction is in doubt: such an error is of another call, which the key says nothing of.
    let thrown: unknown
    const once = (tx: Transaction): Promise<T> =>
      onceIn(tx, this.#keyExpiry, key, callback).catch((error: unknown) => {
        thrown = error
        throw error
      })
    return this.#settled(
      doubt,
      options,
      (left) => this.#transaction(lend, once, { ...options, ...left, mode }),
      (error) => error === thrown,
    )
  }

  /** What may be repeated whatever became of it, until its outcome is known or the time is over. */
  async #settled<T>(
    doubt: Doubt,
    options: { readonly timeoutMs?: number | undefined; readonly signal?: AbortSignal | undefined },
    act: (left: { timeoutMs?: number }) => Promise<T>,
    isFinal?: (error: unknown) => boolean,
  ): Promise<T> {
    const timeoutMs = options.timeoutMs ?? this.#limits.timeoutMs
    const whole = new Deadline({ timeoutMs, signals: [options.signal], what: 'settling the outcome' })
    // Without a limit of its own the first run may take as long as it likes.
    const beginsWithDoubt = options.timeoutMs === undefined
    if (beginsWithDoubt) whole.pause()
    try {
      for (let tries = 0; ; tries++) {
        try {
          return await act(beginsWithDoubt ? {} : { timeoutMs: Math.max(1, whole.remainingMs) })
        } catch (error) {
          if (isFinal?.(error) === true) throw error
          doubt.note(error)
          if (!(error instanceof DqliteError) || error.outcome !== 'unknown' || whole.error) throw error
          if (beginsWithDoubt && tries === 0) whole.restart()
          try {
            await whole.sleep(backoffMs(tries, rerunBackoff))
          } catch {
            throw error // the time is over: what was known before says more
          }
        }
      }
    } finally {
      whole.dispose()
    }
  }

  /** `timeoutMs`: for each call in it. */
  async #transaction<T>(
    lend: Lend,
    callback: (tx: Transaction) => Promise<T>,
    options: TransactionOptions,
    timeoutMs = this.#limits.timeoutMs,
  ): Promise<T> {
    let mode = checkMode(options.mode)
    const foreignKeys = checkedFlag('foreignKeys', options.foreignKeys) ?? !this.#isWithoutForeignKeys
    const runsMax = checkedNumber(
      'runsMax',
      clientOptions.transactionRunsMax,
      options.runsMax ?? this.#limits.transactionRunsMax,
    )
    const whole = new Deadline({
      timeoutMs: options.timeoutMs ?? Infinity,
      signals: [options.signal, this.#cut.signal],
      what: 'the transaction',
    })
    // Without a limit of its own, from its first failure on: a callback may take as long as it likes.
    let rerunUntilMs = options.timeoutMs === undefined ? undefined : performance.now() + options.timeoutMs
    try {
      for (let runs = 1; ; runs++) {
        const begun = await this.#begin(lend, mode, Math.min(timeoutMs, whole.remainingMs), options)
        begun.deadline.dispose()
        const { database, rowDefaults } = this.executor
        const pinned = new Pinned({
          session: begun.session,
          database,
          rowDefaults,
          foreignKeys,
          timeoutMs,
          onEnded: this.#onEnded,
        })
        try {
          return await this.#runTransaction(pinned, callback, whole, options.signal)
        } catch (error) {
          rerunUntilMs ??= performance.now() + timeoutMs
          const again = runs < runsMax && performance.now() < rerunUntilMs && pinned.mayRunAgain(error)
          if (!again) throw error
          if (error instanceof DqliteError && error.code === 'BUSY_SNAPSHOT' && runs >= deferredRunsMax)
            mode = 'immediate'
        } finally {
          if (!begun.session.isUsable) this.#pool.dropServer(begun.session.address)
          begun.release()
          this.#leases.onChange()
        }
        await whole.sleep(backoffMs(runs, rerunBackoff))
      }
    } finally {
      whole.dispose()
    }
  }

  /**
   * All of these statements in one transaction, or none of them; one round trip. What reads gives rows, what writes
   * gives changes. A server that does not know the request (C dqlite) gets them one by one. BEGIN, COMMIT and the like
   * are refused with BAD_PARAMETER, more than 100,000 statements, or 64 MiB of answers, with TOO_BIG.
   */
  async batch<R = Row>(items: readonly BatchItem[], options: BatchOptions = {}): Promise<BatchResult<R>[]> {
    options = ownOptions('batch', options, batchOptionNames)
    const statements = batchStatements(items, options)
    if (!this.#keepsSettings) checkBatchSelfContained(statements)
    const act = (): Promise<BatchResult<R>[]> =>
      this.#leases.inSteps((steps) => this.#batch(steps, statements, options))
    if (!queryChannel.hasSubscribers || statements.length === 0) return act()
    const sql = asOneText(statements.map(({ sql }) => sql))
    return tracedWhole(this.executor.database, { sql, batchSize: statements.length }, act)
  }

  async #batch<R>(
    steps: Steps,
    statements: readonly BatchStatement[],
    options: BatchOptions,
    what = 'the batch',
  ): Promise<BatchResult<R>[]> {
    if (statements.length === 0) return []
    const texts = statements.map(({ sql }) => sql)
    const unrepeated = texts.filter((sql, i) => sql !== texts[i - 1])
    for (const sql of unrepeated) refuseForeignKeysOff(sql)
    const rowOptions = rowOptionsOf(this.executor, options)
    const isRead = unrepeated.every(changesNothing)
    const call: Call = {
      what,
      sql: asOneText(texts),
      batchSize: statements.length,
      isRead,
      isRepeatable: isRead || options.idempotent === true,
      retryBusy: options.retryBusy ?? true,
      timeoutMs: options.timeoutMs,
      signal: options.signal,
    }
    const inOneRequest: Act<BatchResult<R>[]> = (session, deadline) =>
      batchOn(session, statements, options, rowOptions, deadline)
    return await this.#runOrElse(steps.lend, call, inOneRequest, (timeoutMs) =>
      this.#inPlaceOf(call, steps, (tx) => batchIn<R>(tx, statements, { ...options, timeoutMs }), timeoutMs),
    )
  }

  /** `instead` gets the rest of the call's time where the server cannot do `act`, which says so by PARSE. */
  async #runOrElse<T>(lend: Lend, call: Call, act: Act<T>, instead: (timeoutMs: number) => Promise<T>): Promise<T> {
    const { database } = this.executor
    const startMs = performance.now()
    try {
      return await run({ database, lease: this.#forSql(lend) }, call, act)
    } catch (error) {
      if (!(error instanceof DqliteError && error.code === 'PARSE')) throw error
      return instead(Math.max(1, (call.timeoutMs ?? this.#limits.timeoutMs) - (performance.now() - startMs)))
    }
  }

  /** A transaction that stands for one call: its BEGIN and COMMIT go by that call's options, and not by the client's. */
  #inPlaceOf<T>(
    { retryBusy = true, signal, isRepeatable }: Call,
    { lend, doubt }: Steps,
    callback: (tx: Transaction) => Promise<T>,
    timeoutMs: number,
  ): Promise<T> {
    const lendToBegin: Lend = (begin, act) => lend({ ...begin, retryBusy }, act)
    const once = ({ timeoutMs: leftMs = timeoutMs }): Promise<T> =>
      this.#transaction(lendToBegin, callback, { timeoutMs: leftMs, signal }, leftMs)
    return isRepeatable ? this.#settled(doubt, { timeoutMs, signal }, once) : once({})
  }

  protected checkSessionState(sql: string): void {
    if (!this.#keepsSettings) checkSelfContained(sql)
  }

  protected override async execOnce(
    key: string,
    sql: string,
    parameters: Parameters,
    options: ExecOptions,
  ): Promise<ExecResult> {
    checkKey(key)
    const { signal } = options
    const retryBusy = checkedFlag('retryBusy', options.retryBusy)
    const timeoutMs = options.timeoutMs ?? this.#limits.timeoutMs
    const act = (): Promise<ExecResult> =>
      this.#leases.inSteps(({ lend, doubt }) => {
        const untimed: Steps = { lend: (call, step) => lend(call, step), doubt }
        return execOnce(
          (statements, batchOptions) =>
            this.#batch(untimed, statements, { ...batchOptions, retryBusy }, 'the statement'),
          this.#keyExpiry,
          { key, sql, parameters, timeoutMs, signal },
          this.executor.rowDefaults,
        )
      })
    return timedAs(sql, this.#onEnded, () =>
      queryChannel.hasSubscribers ? tracedWhole(this.executor.database, { sql }, act) : act(),
    )
  }

  async #begin(
    lend: Lend,
    mode: TransactionMode,
    timeoutMs: number,
    { signal, foreignKeys = true }: TransactionOptions,
  ): Promise<Lease<unknown>> {
    const call: Call = {
      what: 'BEGIN',
      // A transaction that was begun on a lost connection is rolled back there.
      isRead: true,
      isRepeatable: true,
      holdsSession: true,
      retryBusy: true,
      timeoutMs: Math.max(1, timeoutMs),
      signal,
    }
    const sql = `BEGIN ${mode.toUpperCase()}`
    const begin: Act<unknown> = async (session, deadline) => {
      // The pool takes no session back that has a setting.
      if (!foreignKeys) await execOn(session, foreignKeysOff, [], {}, deadline)
      return execOn(session, sql, [], {}, deadline).catch((error: unknown) => {
        const isWaiting = error instanceof DqliteError && error.code === 'TIMEOUT' && mode !== 'deferred'
        if (!isWaiting) throw error
        throw new DqliteError('TIMEOUT', `${error.message}. Perhaps ${lockHint}`, { cause: error })
      })
    }
    try {
      return await timedAs(sql, this.#onEnded, () => lend(call, begin))
    } catch (error) {
      throw toldToCaller(error)
    }
  }

  async #runTransaction<T>(
    pinned: Pinned,
    callback: (tx: Transaction) => Promise<T>,
    whole: Deadline,
    signal: AbortSignal | undefined,
  ): Promise<T> {
    const tx = new Transaction(pinned)
    try {
      const value = await whole.race(tx.call(callback))
      whole.checkByClock()
      const timeoutMs = Math.max(1, Math.min(pinned.options.timeoutMs, whole.remainingMs))
      const deadline = new Deadline({ timeoutMs, signals: [signal], what: 'COMMIT' })
      try {
        await timedAs('COMMIT', this.#onEnded, () => pinned.commit(deadline))
      } catch (error) {
        throw toldToCaller(error)
      } finally {
        deadline.dispose()
      }
      return value
    } catch (error) {
      if (whole.error) pinned.session.close(whole.error)
      tx.end()
      await pinned.rollback()
      throw pinned.undone(error)
    } finally {
      pinned.end(whole.error)
    }
  }

  // ------------------------------------------------------------------------------------------------ the cluster

  /** Who leads, by its own word. NO_LEADER if nobody does in time. */
  leader(options: CallOptions = {}): Promise<LeaderInfo> {
    return this.#askCluster((cluster) => cluster.leader(options))
  }

  /** The members as the leader, or the given member, lists them. */
  members(options: MemberCallOptions = {}): Promise<Member[]> {
    return this.#askCluster((cluster) => cluster.members(options))
  }

  /**
   * Adds a running node as a member, then gives it its role: `voter` by default, after it has caught up. If only the
   * latter fails it stays a `spare`, the error's `outcome` is `'unknown'`, and `assign` may be tried again.
   *
   * First the node is asked who it is, for two seconds at most: with another id or address, or with a log, which may be another cluster's, it is
   * refused with BAD_PARAMETER (one that was removed from this cluster needs `force`). One that does not answer is added all the same,
   * and one of C dqlite does not tell its id. An address that this client could never dial needs `force`, too. `timeoutMs` is for each of these steps.
   */
  add(
    server: { readonly id: ServerId | number; readonly address: string; readonly role?: Role },
    options: AddOptions = {},
  ): Promise<void> {
    return this.#askCluster((cluster) => cluster.add(server, options))
  }

  /**
   * Changes a member's role. To become a voter it must be reachable and catch up: up to 60 s unless told otherwise. BAD_PARAMETER
   * for the only voter.
   */
  assign(id: ServerId | number, role: Role, options: CallOptions = {}): Promise<void> {
    return this.#askCluster((cluster) => cluster.assign(id, role, options))
  }

  /**
   * Takes a member out of the cluster. It may be gone for good; if it runs, stop it afterwards. BAD_PARAMETER for the only voter;
   * SQLITE_ERROR, from a leader of ours, for one without whom too few voters are known to work.
   */
  remove(id: ServerId | number, options: CallOptions = {}): Promise<void> {
    return this.#askCluster((cluster) => cluster.remove(id, options))
  }

  /**
   * Hands leadership to this voter, or to one that the leader picks. Calls of clients wait meanwhile.
   * Resolves when the old leader has left its office: should the successor fail just then, another one is elected, as `leader()` tells.
   * If none takes over in an election timeout it rejects with outcome `'unknown'`: one that had stood still may do so later.
   */
  transfer(id?: ServerId | number, options: CallOptions = {}): Promise<void> {
    return this.#askCluster((cluster) => cluster.transfer(id, options))
  }

  /** Failure domain and weight of the leader, or of the given member. An app refuses while it closes. */
  describe(options: MemberCallOptions = {}): Promise<{ failureDomain: bigint; weight: bigint }> {
    return this.#askCluster((cluster) => cluster.describe(options))
  }

  /** The figures of the leader, or of the given member. Undefined: it is a member of C dqlite, which has none. */
  metrics(options: MemberCallOptions = {}): Promise<NodeMetrics | undefined> {
    return this.#askCluster((cluster) => cluster.metrics(options))
  }

  /** Sets the weight of the leader, or of the given member, until it restarts. */
  weight(weight: bigint | number, options: MemberCallOptions = {}): Promise<void> {
    return this.#askCluster((cluster) => cluster.weight(weight, options))
  }

  /**
   * A copy of a database, as of one instant: the client's by default. From the leader it has all that was acknowledged before the
   * call, as a query has; the given member may lag. It passes through memory as a whole. A `timeoutMs` above the client's
   * is for the bytes, not for finding the leader.
   */
  dump(name = this.#options.database, options: MemberCallOptions = {}): Promise<DumpedDatabase> {
    return this.#askCluster((cluster) => cluster.dump(name, options))
  }

  #askCluster<T>(act: (cluster: ClusterCalls) => Promise<T>): Promise<T> {
    const { timeoutMs } = this.#limits
    const reach = {
      discovery: this.#discovery,
      pool: this.#pool,
      timeoutMs,
      cut: this.#cutApart.signal,
      dialRules: this.#options,
    }
    return this.#leases.inSteps(({ lend }) => act(new ClusterCalls(lend, reach)))
  }

  // ------------------------------------------------------------------------------------------------ life

  /** Resolves once there is a session with the leader. */
  async connect(options: CallOptions = {}): Promise<this> {
    await this.#askCluster((cluster) => cluster.connect(options))
    return this
  }

  /** True from the call of `close` on. */
  get isClosed(): boolean {
    return this.#closing !== undefined
  }

  /**
   * Reads the files of `tls` again now, instead of soon. New connections show the new certificate, others go on. Throws
   * BAD_OPTION, and keeps what there is, if they cannot be used.
   */
  reloadTls(): void {
    if (this.#credentials === undefined) throw new DqliteError('BAD_OPTION', 'option tls is missing: nothing to reload')
    this.#credentials.reload()
  }

  /**
   * Calls that were made before may end, for `timeoutMs` (default: the client's). Then those that run are cut with ABORTED,
   * transactions and those that still wait with CLOSED. A stream of which nobody asks for the next rows is not waited for, nor a
   * leader that is not found in 5 s. Twice is fine; the first limit counts.
   * Do not await it in the callback of a transaction, which it waits for.
   */
  async close(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    refuseUnknown('close', options, { timeoutMs: true })
    const { timeoutMs = this.#limits.timeoutMs } = options
    // Before anything is closed: a deadline may refuse its options.
    this.#closing ??= this.#close(new Deadline({ timeoutMs, what: 'closing the client' }))
    return this.#closing
  }

  /**
   * For a process that is about to end: calls that come from now on wait for that, or for `close`. Resolves when the others have
   * ended.
   * @internal
   */
  hold(): Promise<void> {
    return this.#pool.hold()
  }

  /**
   * For the same process: calls that still run have no answer any more, not even an error, until `close`.
   * @internal
   */
  mute(): void {
    this.#pool.mute()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(grace: Deadline): Promise<void> {
    this.#changes.close()
    this.#discovery.closeAfterSearchOf(lastSearchMs)
    try {
      await grace.race(this.#pool.close())
    } catch {
      // Only the deadline ends this.
    } finally {
      grace.dispose()
      this.#discovery.close()
    }
    // Those that are left say so. Transactions first: they would take the end of their session for a lost connection.
    this.#cut.abort(new AbortReason('CLOSED', 'the client was closed while the transaction was running'))
    const reason = new AbortReason('ABORTED', 'the client was closed while the call was running')
    this.#cutApart.abort(reason)
    this.#pool.destroy(reason)
    this.#onClosed?.()
  }

  // ------------------------------------------------------------------------------------------------ sessions

  async #prepareSession(session: Session, allowsQuotedTexts: boolean, deadline: Deadline): Promise<void> {
    const { database } = this.#options
    if (database === undefined) return
    this.#discovery.learn(membersOf(await session.open(database, allowsQuotedTexts, deadline)))
  }

  #checkDatabase(): void {
    if (this.#options.database === undefined)
      throw new DqliteError('BAD_OPTION', 'option database is missing: SQL needs one')
  }

  /** For SQL: it needs a database, is told when it is slow, and may change what the next session must keep. */
  #forSql(lend: Lend): Lend {
    return (call, act) => {
      this.#checkDatabase()
      const leased = lend(call, act, this.#onEnded)
      const pragma = this.#keepsSettings ? aboutForeignKeys(call.sql ?? '') : undefined
      if (pragma === undefined || pragma === 'asks') return leased
      return leased.then((lease) => {
        this.#isWithoutForeignKeys = pragma === 'off'
        return lease
      })
    }
  }
}

/** A client that has found the leader. Rejects with NO_LEADER or TIMEOUT after `timeoutMs`, and with BAD_OPTION. */
export async function connect(options: ClientOptions & { readonly signal?: AbortSignal }): Promise<Client> {
  const { signal, ...ofClient } = ownOptions('a client', options, { ...clientOptionNames, signal: true })
  const client = new Client(ofClient)
  try {
    return await client.connect({ signal })
  } catch (error) {
    await client.close({ timeoutMs: 1 })
    throw error
  }
}

/** A key is looked for under the write lock, which an earlier try has until it is committed or never will be. */
function modeOf({ mode = 'immediate', key }: TransactionOptions): TransactionMode {
  return key !== undefined && mode === 'deferred' ? 'immediate' : mode
}
