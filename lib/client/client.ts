/**
 * The client of a cluster: SQL on its leader, transactions, membership. Decides what is sent again after a failure:
 * only what certainly did not happen, or what the caller vouches for. Does not know bytes or sockets.
 *
 *   call ─► session from the pool ─► answer
 *              ▲        │
 *              │        ├─ NOT_LEADER, or lost before it was sent ─► forget the leader, again until the deadline
 *              │        ├─ lost on the way ─► reads and idempotent calls: again; others: outcome unknown, thrown
 *              └────────┴─ anything else ─► thrown
 */
import { DqliteError, toldToCaller } from '../errors.js'
import { badResponse, roles, type ClientRequest, type ResponseType } from '../codec/client-protocol.js'
import { decodeNodeMetrics, type NodeMetrics } from '../codec/node-metrics.js'
import { queryChannel, transactionChannel } from '../channels.js'
import { Log } from '../logger.js'
import { Credentials } from '../network/credentials.js'
import { dial as dialTcp } from '../network/dial.js'
import { tlsDial } from '../network/tls.js'
import { checkedNumber, clientLimits, clientOptions, isUint64, refuseUnknown, type ClientLimits } from '../options.js'
import type { Role, ServerId } from '../raft/types.js'
import { withoutValues } from '../redact.js'
import {
  batchIn,
  batchOn,
  batchStatements,
  type BatchItem,
  type BatchOptions,
  type BatchResult,
  type BatchStatement,
} from './batch-call.js'
import {
  Calls,
  execOn,
  isPartial,
  rowOptionsOf,
  run,
  withOutcome,
  type Call,
  type CallOptions,
  type ExecOptions,
  type ExecResult,
  type Executor,
  type Lease,
  type Parameters,
  type Progress,
  type Row,
} from './calls.js'
import { callOptionNames, memberCallOptionNames } from './call-options.js'
import {
  checkMode,
  checkOptions,
  transactionOptionNames,
  type ClientOptions,
  type DumpedDatabase,
  type InternalOptions,
  type LeaderInfo,
  type MemberCallOptions,
  type TransactionOptions,
} from './client-options.js'
import { AbortReason, Deadline, backoffMs, knownNotSent, nothingHappened, outcomeUnknown } from './deadline.js'
import { Discovery, type Member } from './discovery.js'
import {
  checkKey,
  createKeys,
  findResult,
  isKeyKnown,
  isKeysMissing,
  keyedWrite,
  keyedWriteIndex,
  onceIn,
  resultOf,
  type KeyedResult,
} from './once.js'
import { leaderLost, Pool } from './pool.js'
import type { Use } from './places.js'
import { checkedDial, lockHint, type ResponseOf, type Session } from './session.js'
import { aboutForeignKeys, onlyReads } from './sql-text.js'
import { tracedTransaction, tracedWhole } from './tracing.js'
import { checkCallback, Pinned, Transaction, type TransactionMode } from './transaction.js'

export type { ClientOptions, SlowCall, TransactionOptions } from './client-options.js'

const retryBackoff = { firstMs: 10, maxMs: 500 }
const rerunBackoff = { firstMs: 5, maxMs: 250 }
const drainMs = 1000
const slowMsDefault = 500
/** The table of keys was missing, the key was known and has expired meanwhile: each happens once. */
const keyTriesMax = 5
/** A server that becomes a voter catches up first: rounds of up to 50 s (client-protocol §7.10). */
const assignTimeoutMs = 60_000
/** A dump is one message of any size the header can announce. */
const dumpBytesMax = 0x1fff_ffff * 8
/** When so many leaders in a row were lost before they had answered, `dump` and `metrics` fail with the last one's error. */
const readTriesMax = 3
/** A client that closes gives up when it has looked for a leader for so long in vain: calls that need one fail with CLOSED. */
const lastSearchMs = 5000
const forever = 2 ** 31 - 1

const limitsOf = ({ timeoutMs, signal }: CallOptions): Pick<TransactionOptions, 'timeoutMs' | 'signal'> => ({
  ...(timeoutMs !== undefined && { timeoutMs }),
  ...(signal && { signal }),
})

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
  constructor(
    options: ClientOptions,
    { neighbour, keepsSettings = false, allowsQuotedTexts = false, requestBytesMax = Infinity }: InternalOptions = {},
  ) {
    super()
    checkOptions(options)
    this.#options = options
    this.#limits = clientLimits(options)
    const { probeTimeoutMs, messageBytesMax, sessionsMax, waitersMax } = this.#limits
    const { addresses, integers = 'number', dates = 'date' } = options
    const { tls } = options
    const dial = options.dial === undefined ? dialTcp : checkedDial(options.dial)
    const onWarning = (text: string): void => this.#log?.write('warn', {}, text)
    const credentials = tls === undefined ? undefined : new Credentials(tls, { onWarning })
    // Said at once: whoever is there could not be told from others.
    if (credentials !== undefined) for (const address of addresses) credentials.nameOf(address)
    this.#credentials = credentials
    const discovery = new Discovery({
      addresses: [...addresses],
      dial: credentials === undefined ? dial : tlsDial(dial, credentials),
      probeTimeoutMs,
      messageBytesMax,
      neighbour,
    })
    this.#discovery = discovery
    const prepare = async (session: Session, deadline: Deadline): Promise<void> => {
      session.requestBytesMax = Math.min(messageBytesMax, requestBytesMax)
      await this.#prepareSession(session, allowsQuotedTexts, deadline)
      if (this.#isWithoutForeignKeys) await execOn(session, 'PRAGMA foreign_keys = OFF', [], {}, deadline)
    }
    this.#pool = new Pool({ discovery, prepare, sessionsMax, waitersMax, silenceMs: probeTimeoutMs, keepsSettings })
    const { database, logger, onSlow } = options
    this.#log = logger && new Log({ database }, logger)
    const tellsSlow = onSlow !== undefined || logger !== undefined
    this.executor = {
      database,
      rowDefaults: { integers, dates },
      lease: (call, act) => {
        this.#checkDatabase()
        const leased = this.#lease(call, act, tellsSlow)
        const pragma = keepsSettings ? aboutForeignKeys(call.sql ?? '') : undefined
        if (pragma === undefined || pragma === 'asks') return leased
        return leased.then((lease) => {
          this.#isWithoutForeignKeys = pragma === 'off'
          return lease
        })
      },
      transact: (act, options) => this.#asOne(() => this.#transaction(act, limitsOf(options))),
      remember: () => undefined,
      forget: (text) => {
        this.#pool.forEach((session) => {
          session.forget(text)
        })
      },
    }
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
    refuseUnknown('transaction', options, transactionOptionNames)
    const act = (): Promise<T> => this.#asOne(() => this.#anyTransaction(callback, options))
    return transactionChannel.hasSubscribers ? tracedTransaction(this.executor.database, modeOf(options), act) : act()
  }

  async #anyTransaction<T>(callback: (tx: Transaction) => Promise<T>, options: TransactionOptions): Promise<T> {
    const { key } = options
    if (key === undefined) return this.#transaction(callback, options)
    checkKey(key)
    const mode = modeOf(options)
    return this.#settled(options, (left) =>
      this.#transaction((tx) => onceIn(tx, key, callback), { ...options, ...left, mode }),
    )
  }

  /** What may be repeated whatever became of it, until its outcome is known or the time is over. */
  async #settled<T>(
    options: { readonly timeoutMs?: number | undefined; readonly signal?: AbortSignal | undefined },
    act: (left: { timeoutMs?: number }) => Promise<T>,
  ): Promise<T> {
    const timeoutMs = options.timeoutMs ?? this.#limits.timeoutMs
    const whole = new Deadline({ timeoutMs, signals: [options.signal], what: 'settling the outcome' })
    let isInDoubt = false
    try {
      for (let tries = 0; ; tries++) {
        try {
          return await act(options.timeoutMs === undefined ? {} : { timeoutMs: Math.max(1, whole.remainingMs) })
        } catch (error) {
          if (!(error instanceof DqliteError)) throw error
          if (error.outcome !== 'unknown' || whole.error) throw isInDoubt ? outcomeUnknown(error) : error
          isInDoubt = true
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

  async #transaction<T>(callback: (tx: Transaction) => Promise<T>, options: TransactionOptions): Promise<T> {
    const mode = checkMode(options.mode)
    const { timeoutMs } = this.#limits
    const runsMax = checkedNumber(
      'runsMax',
      clientOptions.transactionRunsMax,
      options.runsMax ?? this.#limits.transactionRunsMax,
    )
    const whole = new Deadline({
      timeoutMs: options.timeoutMs ?? forever,
      signals: [options.signal, this.#cut.signal],
      what: 'the transaction',
    })
    const rerunUntilMs = performance.now() + Math.min(timeoutMs, whole.timeoutMs)
    try {
      for (let runs = 1; ; runs++) {
        const begun = await this.#begin(mode, whole, options.signal)
        begun.deadline.dispose()
        const { database, rowDefaults } = this.executor
        const pinned = new Pinned({ session: begun.session, database, rowDefaults, timeoutMs })
        try {
          return await this.#runTransaction(pinned, callback, whole, options.signal)
        } catch (error) {
          const again = runs < runsMax && performance.now() < rerunUntilMs && pinned.mayRunAgain(error)
          if (!again) throw error
        } finally {
          if (!begun.session.isUsable) this.#pool.dropServer(begun.session.address)
          begun.release()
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
    const statements = batchStatements(items, options)
    return this.#asOne(() => this.#batch(statements, options))
  }

  async #batch<R>(statements: readonly BatchStatement[], options: BatchOptions): Promise<BatchResult<R>[]> {
    if (statements.length === 0) return []
    const rowOptions = rowOptionsOf(this.executor, options)
    const isRead = statements.every(({ sql }) => onlyReads(sql))
    const call: Call = {
      what: 'the batch',
      sql: statements.map(({ sql }) => sql).join('; '),
      batchSize: statements.length,
      isPart: true,
      isRead,
      isRepeatable: isRead || options.idempotent === true,
      retryBusy: options.retryBusy ?? true,
      timeoutMs: options.timeoutMs,
      signal: options.signal,
    }
    try {
      return await run(this.executor, call, (session, deadline) =>
        batchOn<R>(session, statements, options, rowOptions, deadline),
      )
    } catch (error) {
      if (!(error instanceof DqliteError && error.code === 'PARSE')) throw error
    }
    const once = (more: { timeoutMs?: number }): Promise<BatchResult<R>[]> =>
      this.#transaction((tx) => batchIn<R>(tx, statements, options), { ...limitsOf(options), ...more })
    return call.isRepeatable ? this.#settled(options, once) : once({})
  }

  protected override async execOnce(
    key: string,
    sql: string,
    parameters: Parameters,
    options: ExecOptions,
  ): Promise<ExecResult> {
    checkKey(key)
    const act = (): Promise<ExecResult> => this.#asOne(() => this.#execOnce(key, sql, parameters, options))
    return queryChannel.hasSubscribers ? tracedWhole(this.executor.database, sql, act) : act()
  }

  async #execOnce(key: string, sql: string, parameters: Parameters, options: ExecOptions): Promise<ExecResult> {
    // As without a key, none may yield rows: a query would not say its changes.
    const statements = batchStatements(keyedWrite(key, sql, parameters), {}).map((one) => ({ ...one, isQuery: false }))
    const values = statements[keyedWriteIndex]!.parameters // a copy: the caller may change its own from here on
    const { timeoutMs = this.#limits.timeoutMs, signal } = options
    const startMs = performance.now()
    /** One limit for all steps; the first gets it as it was given, and refuses what is none. */
    const left = (): CallOptions => ({ timeoutMs: Math.max(1, timeoutMs - (performance.now() - startMs)), signal })
    for (let tries = 1; ; tries++) {
      try {
        // Its key makes it harmless to repeat.
        const results = await this.#batch(statements, {
          ...(tries === 1 ? { timeoutMs, signal } : left()),
          idempotent: true,
        })
        const { lastInsertRowid, changes } = results[keyedWriteIndex]!
        return { lastInsertRowid, changes }
      } catch (error) {
        if (tries === keyTriesMax) throw error
        if (isKeyKnown(error)) {
          const asking = this.#batch<KeyedResult>(batchStatements([[findResult, [key]]], {}), {
            ...left(),
            integers: 'bigint',
          })
          const [found] = await asking.catch((cause: unknown) => {
            throw cause instanceof DqliteError ? outcomeUnknown(cause) : cause
          })
          const [row] = found!.rows
          if (row !== undefined) return resultOf(row, key, [sql, values], this.executor.rowDefaults)
        } else if (isKeysMissing(error))
          await this.#batch(batchStatements(createKeys, {}), { ...left(), idempotent: true })
        else throw error
      }
    }
  }

  async #begin(mode: TransactionMode, whole: Deadline, signal: AbortSignal | undefined): Promise<Lease<unknown>> {
    const call: Call = {
      what: 'BEGIN',
      isPart: true,
      // A transaction that was begun on a lost connection is rolled back there.
      isRead: true,
      isRepeatable: true,
      holdsSession: true,
      retryBusy: true,
      timeoutMs: Math.max(1, Math.min(this.#limits.timeoutMs, whole.remainingMs)),
      signal,
    }
    try {
      return await this.#lease(call, (session, deadline) =>
        execOn(session, `BEGIN ${mode.toUpperCase()}`, [], {}, deadline).catch((error: unknown) => {
          const isWaiting = error instanceof DqliteError && error.code === 'TIMEOUT' && mode !== 'deferred'
          if (!isWaiting) throw error
          throw new DqliteError('TIMEOUT', `${error.message}. Perhaps ${lockHint}`, { cause: error })
        }),
      )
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
      // An async wrapper: a callback that throws at once is no different.
      const value = await whole.race((async () => callback(tx))())
      const timeoutMs = Math.max(1, Math.min(this.#limits.timeoutMs, whole.remainingMs))
      const deadline = new Deadline({ timeoutMs, signals: [signal], what: 'COMMIT' })
      try {
        await pinned.commit(deadline)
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
      throw whole.error && error === whole.error && pinned.mayHaveCommitted
        ? outcomeUnknown(whole.error)
        : pinned.undone(error)
    } finally {
      pinned.end()
    }
  }

  // ------------------------------------------------------------------------------------------------ the cluster

  /** Who leads, by its own word. NO_LEADER if nobody does in time. */
  async leader(options: CallOptions = {}): Promise<LeaderInfo> {
    refuseUnknown('leader', options, callOptionNames)
    return this.#asOne(() => this.#leader(options))
  }

  #leader(options: CallOptions): Promise<LeaderInfo> {
    const call = adminCall('leader', options, { isRead: true })
    return run(this.#admin, call, async (session, deadline) => {
      const { id, address } = await session.request({ type: 'leader' }, 'server', deadline)
      if (address !== session.address) throw new DqliteError('NOT_LEADER', `${session.address} does not lead any more`)
      return { id, address }
    })
  }

  /** The members as the leader, or the given member, lists them. */
  async members(options: MemberCallOptions = {}): Promise<Member[]> {
    const { servers } = await this.#ask({ type: 'cluster', format: 1n }, 'servers', 'members', options)
    const members = membersOf(servers)
    this.#discovery.learn(members)
    return members
  }

  /**
   * Adds a running node as a member, then gives it its role: `voter` by default, after it has caught up. If only the
   * latter fails it stays a `spare`, and `assign` may be tried again.
   */
  async add(
    server: { readonly id: ServerId | number; readonly address: string; readonly role?: Role },
    options: CallOptions = {},
  ): Promise<void> {
    refuseUnknown('a new member', server, newMemberNames)
    const id = serverId(server.id)
    const { address, role = 'voter' } = server
    checkRole(role)
    checkAddress(address)
    await this.#asOne(async () => {
      await this.#tell({ type: 'add', id, address }, 'add', options)
      if (role !== 'spare') await this.#assign(id, role, options)
    })
    this.#discovery.learnOne({ id, address, role })
  }

  /** Changes a member's role. To become a voter it must be reachable and catch up: up to 60 s unless told otherwise. */
  async assign(id: ServerId | number, role: Role, options: CallOptions = {}): Promise<void> {
    checkRole(role)
    await this.#asOne(() => this.#assign(serverId(id), role, options))
  }

  #assign(id: ServerId, role: Role, options: CallOptions): Promise<void> {
    const timeoutMs = options.timeoutMs ?? Math.max(assignTimeoutMs, this.#limits.timeoutMs)
    return this.#tell({ type: 'assign', id, role }, 'assign', { ...options, timeoutMs })
  }

  /** Takes a member out of the cluster. It may be gone for good; if it runs, stop it afterwards. */
  async remove(id: ServerId | number, options: CallOptions = {}): Promise<void> {
    await this.#asOne(() => this.#tell({ type: 'remove', id: serverId(id) }, 'remove', options))
  }

  /** Hands leadership to this voter, or to one that the leader picks. Calls of clients wait meanwhile. */
  async transfer(id?: ServerId | number, options: CallOptions = {}): Promise<void> {
    const request = { type: 'transfer', id: id === undefined ? 0n : serverId(id) } as const
    await this.#asOne(() => this.#tell(request, 'transfer', options))
    const former = this.#discovery.leader
    if (former !== undefined) this.#pool.dropServer(former)
  }

  /** Failure domain and weight of the leader, or of the given member. */
  async describe(options: MemberCallOptions = {}): Promise<{ failureDomain: bigint; weight: bigint }> {
    const { failureDomain, weight } = await this.#ask({ type: 'describe', format: 0n }, 'metadata', 'describe', options)
    return { failureDomain, weight }
  }

  /** The figures of the leader, or of the given member. Undefined: it is a member of C dqlite, which has none. */
  async metrics(options: MemberCallOptions = {}): Promise<NodeMetrics | undefined> {
    return this.#readFrom('metrics', options, async (address) => {
      const json = await this.#at(address, 'metrics', options, (session, deadline) => session.metrics(deadline))
      return json === undefined ? undefined : badResponse(`the metrics of ${address}`, () => decodeNodeMetrics(json))
    })
  }

  /** Sets the weight of the leader, or of the given member, until it restarts. */
  async weight(weight: bigint | number, options: MemberCallOptions = {}): Promise<void> {
    if (!isUint64(weight))
      throw new DqliteError('BAD_PARAMETER', `weight ${String(weight)} is no whole number from 0 to 2^64 - 1`)
    await this.#ask({ type: 'weight', weight: BigInt(weight) }, 'empty', 'weight', options)
  }

  /**
   * A copy of a database, as of one instant: the client's by default. From the leader it has all that was acknowledged before the
   * call, as a query has; the given member may lag. It passes through memory as a whole.
   */
  async dump(name = this.#options.database, options: MemberCallOptions = {}): Promise<DumpedDatabase> {
    if (typeof name !== 'string') throw new DqliteError('BAD_OPTION', 'dump needs the name of a database')
    return this.#readFrom('dump', options, async (address) => {
      const request = { type: 'dump', name, isForLeader: options.address === undefined } as const
      try {
        const { files } = await this.#askAt(address, request, 'files', 'dump', options, dumpBytesMax)
        const content = (file: string): Uint8Array =>
          files.find((each) => each.name === file)?.content ?? new Uint8Array()
        return { main: content(name), wal: content(`${name}-wal`), address }
      } catch (error) {
        const isUnknown = error instanceof DqliteError && error.code === 'UNKNOWN_DATABASE'
        throw isUnknown ? new DqliteError(error.code, `${address} has no database ${name}`) : error
      }
    })
  }

  // ------------------------------------------------------------------------------------------------ life

  /** Resolves once there is a session with the leader. */
  async connect(options: CallOptions = {}): Promise<this> {
    refuseUnknown('connect', options, callOptionNames)
    const call = adminCall('connect', options, { isRead: true })
    await this.#asOne(() => run(this.#admin, call, () => Promise.resolve()))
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
   * leader that is not found in 5 s. Twice is fine. Do not await it in the callback of a transaction, which it waits for.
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
  }

  // ------------------------------------------------------------------------------------------------ sessions

  /** A call that may have several steps, each of them `isPart`: it is let in once, and closing waits for the last. */
  async #asOne<T>(act: () => Promise<T>): Promise<T> {
    const held = this.#pool.admit()
    if (held !== undefined) await held
    this.#pool.enter()
    try {
      return await act()
    } finally {
      this.#pool.exit()
    }
  }

  get #admin(): Pick<Executor, 'database' | 'lease'> {
    return { database: undefined, lease: (call, act) => this.#lease(call, act) }
  }

  async #prepareSession(session: Session, allowsQuotedTexts: boolean, deadline: Deadline): Promise<void> {
    const { database } = this.#options
    if (database === undefined) return
    this.#discovery.learn(membersOf(await session.open(database, allowsQuotedTexts, deadline)))
  }

  #checkDatabase(): void {
    if (this.#options.database === undefined)
      throw new DqliteError('BAD_OPTION', 'option database is missing: SQL needs one')
  }

  #tellIfSlow({ sql }: Call, startMs: number, error: unknown): void {
    const durationMs = performance.now() - startMs
    const { database, slowMs = slowMsDefault } = this.#options
    if (durationMs < slowMs) return
    const err = error === undefined ? {} : { err: error }
    this.#log?.write('warn', { sql: sql && withoutValues(sql), durationMs, ...err }, 'slow call')
    try {
      this.#options.onSlow?.({ database, sql, durationMs, error })
    } catch (cause) {
      // What is wrong with a listener says nothing of the call.
      process.emitWarning(`onSlow of a dqlite client throws: ${String(cause)}`, 'DqliteWarning')
    }
  }

  async #lease<T>(
    call: Call,
    act: (session: Session, deadline: Deadline) => Promise<T>,
    tellsSlow = false,
  ): Promise<Lease<T>> {
    const isWhole = call.isPart !== true
    const held = isWhole ? this.#pool.admit() : undefined
    if (held !== undefined) await held
    const timeoutMs = call.timeoutMs ?? this.#limits.timeoutMs
    const startMs = performance.now()
    const deadline = new Deadline({ timeoutMs, signals: [call.signal], what: call.what })
    // Not before: a deadline may refuse its options.
    if (isWhole) this.#pool.enter()
    const retryBusy = call.retryBusy ?? this.#options.retryBusy ?? false
    const use = call.holdsSession === true ? 'hold' : call.isRead ? 'read' : 'write'
    /** The error of the last try that was followed by another one. */
    let previous: DqliteError | undefined
    /** A try may have taken effect, so the whole has an unknown outcome unless it succeeds. */
    let mayHaveHappened = false
    try {
      for (let tries = 0; ; tries++) {
        let session: Session
        try {
          if (previous) await deadline.sleep(backoffMs(tries - 1, retryBackoff))
          session = await this.#pool.acquire(use, deadline)
        } catch (cause) {
          const error = knownNotSent(cause)
          if (!(error instanceof DqliteError)) throw error
          // "busy" says more than "took too long".
          if (!leaderLost.has(error.code)) throw previous && error.code === 'TIMEOUT' ? previous : error
          // Whoever led a moment ago did not open the database any more: the next one is looked for.
          previous = error
          continue
        }
        try {
          const value = await act(session, deadline)
          if (tellsSlow) this.#tellIfSlow(call, startMs, undefined)
          return new HeldSession(value, session, deadline, call, use, this.#pool, this.#judge)
        } catch (cause) {
          const { error, verdict } = this.#judge(cause, session, call)
          this.#pool.release(session, use)
          if (!(error instanceof DqliteError) || verdict === 'no' || (verdict === 'busy' && !retryBusy)) throw error
          previous = error
          mayHaveHappened ||= error.outcome === 'unknown'
        }
      }
    } catch (error) {
      deadline.dispose()
      if (isWhole) this.#pool.exit()
      const shown = mayHaveHappened && error instanceof DqliteError && !call.isRead ? outcomeUnknown(error) : error
      if (tellsSlow) this.#tellIfSlow(call, startMs, shown)
      throw shown
    }
  }

  /** What to make of an error: the one to show, and whether the call may be sent again. */
  readonly #judge = (cause: unknown, session: Session, call: Call): Judgement => {
    if (!(cause instanceof DqliteError)) {
      session.close() // a mistake in this client: the session's state is not known
      return { error: cause, verdict: 'no' }
    }
    const isHandleLost = cause.code === 'NOT_FOUND' // leadership was lost and regained (client-protocol §9.5)
    const isNotLeader = cause.code === 'NOT_LEADER' || isHandleLost
    if (isNotLeader || cause.code === 'LEADERSHIP_LOST') session.close()
    if (!session.isUsable) this.#pool.dropServer(session.address)
    const judged = session.hasRefusedWhole(cause) ? { ...call, isSeveral: false } : call
    const error = withOutcome(cause, judged)
    const mayRepeat = call.isRepeatable || (!isPartial(cause, judged) && (cause.retryable || isHandleLost))
    if (cause.code === 'BUSY') return { error, verdict: mayRepeat ? 'busy' : 'no' }
    const isLost = isNotLeader || cause.code === 'LEADERSHIP_LOST' || cause.code === 'CONNECTION_LOST'
    return { error, verdict: isLost && mayRepeat ? 'again' : 'no' }
  }

  // ------------------------------------------------------------------------------------------------ single requests

  /**
   * A request that the leader alone serves and that changes something. BUSY means that another change is under way, of an
   * App that manages roles perhaps: nothing has happened, and its end is waited for.
   */
  async #tell(request: ClientRequest, what: string, options: CallOptions): Promise<void> {
    refuseUnknown(what, options, callOptionNames)
    const call = { ...adminCall(what, options, { isRead: false }), retryBusy: true }
    try {
      await run(this.#admin, call, (session, deadline) => session.request(request, 'empty', deadline))
    } catch (error) {
      throw inWords(error, request)
    }
  }

  /** A request that every server answers for itself. */
  #ask<Type extends ResponseType>(
    request: ClientRequest,
    expected: Type,
    what: string,
    options: MemberCallOptions,
  ): Promise<ResponseOf<Type>> {
    refuseUnknown(what, options, memberCallOptionNames)
    const { address } = options
    if (address !== undefined) return this.#asOne(() => this.#askAt(address, request, expected, what, options))
    // The one that changes something says all of it, and can be said again.
    const call = { ...adminCall(what, options, { isRead: request.type !== 'weight' }), isRepeatable: true }
    return this.#asOne(() =>
      run(this.#admin, call, (session, deadline) => session.request(request, expected, deadline)),
    )
  }

  #askAt<Type extends ResponseType>(
    address: string,
    request: ClientRequest,
    expected: Type,
    what: string,
    options: CallOptions,
    messageBytesMax?: number,
  ): Promise<ResponseOf<Type>> {
    const act = (session: Session, deadline: Deadline): Promise<ResponseOf<Type>> =>
      session.request(request, expected, deadline)
    return this.#at(address, what, options, act, { messageBytesMax, isRead: request.type !== 'weight' })
  }

  /** From the given member, or from the leader, and from the next when that one is lost. */
  #readFrom<T>(what: string, options: MemberCallOptions, read: (address: string) => Promise<T>): Promise<T> {
    refuseUnknown(what, options, memberCallOptionNames)
    const { address: named, ...first } = options
    // A long time limit is meant for the bytes: the next leader is looked for no longer than by any call.
    const again = { ...first, timeoutMs: Math.min(first.timeoutMs ?? Infinity, this.#limits.timeoutMs) }
    return this.#asOne(async () => {
      if (named !== undefined) return read(named)
      for (let tries = 1; ; tries++) {
        const { address } = await this.#leader(tries === 1 ? first : again)
        try {
          return await read(address)
        } catch (error) {
          const isLost = error instanceof DqliteError && (leaderLost.has(error.code) || error.code === 'NO_CONNECTION')
          if (!isLost || tries === readTriesMax) throw error
          this.#pool.dropServer(address)
        }
      }
    })
  }

  /** On a connection of its own to that member. */
  async #at<T>(
    address: string,
    what: string,
    options: CallOptions,
    act: (session: Session, deadline: Deadline) => Promise<T>,
    {
      messageBytesMax,
      isRead = true,
    }: { readonly messageBytesMax?: number | undefined; readonly isRead?: boolean } = {},
  ): Promise<T> {
    const timeoutMs = options.timeoutMs ?? this.#limits.timeoutMs
    checkAddress(address)
    const deadline = new Deadline({ timeoutMs, signals: [options.signal, this.#cutApart.signal], what })
    try {
      const session = await this.#discovery.connectTo(address, deadline, messageBytesMax)
      try {
        return await act(session, deadline)
      } finally {
        session.close()
      }
    } catch (error) {
      throw isRead && error instanceof DqliteError ? nothingHappened(error) : error
    } finally {
      deadline.dispose()
    }
  }
}

interface Judgement {
  readonly error: unknown
  readonly verdict: 'again' | 'busy' | 'no'
}

/** A class, where closures would do: there is one for every call. */
class HeldSession<T> implements Lease<T> {
  readonly drainMs = drainMs

  constructor(
    readonly value: T,
    readonly session: Session,
    readonly deadline: Deadline,
    readonly call: Call,
    readonly use: Use,
    readonly pool: Pool,
    readonly judgeAll: (error: unknown, session: Session, call: Call) => Judgement,
  ) {}

  judge(error: unknown): unknown {
    return this.judgeAll(error, this.session, this.call).error
  }

  rest(progress: Progress): void {
    this.pool.rest(this.session, progress)
  }

  wake(): void {
    this.pool.wake(this.session)
  }

  release(): void {
    this.deadline.dispose()
    this.pool.release(this.session, this.use)
    if (this.call.isPart !== true) this.pool.exit()
  }
}

/** A client that has found the leader. Rejects with NO_LEADER or TIMEOUT after `timeoutMs`, and with BAD_OPTION. */
export async function connect(options: ClientOptions & { readonly signal?: AbortSignal }): Promise<Client> {
  const client = new Client(options)
  try {
    return await client.connect({ signal: options.signal })
  } catch (error) {
    await client.close({ timeoutMs: 1 })
    throw error
  }
}

function adminCall(what: string, options: CallOptions, { isRead }: { isRead: boolean }): Call {
  return { what, isPart: true, isRead, isRepeatable: isRead, timeoutMs: options.timeoutMs, signal: options.signal }
}

/** The few words in which leaders, C's too, refuse a change (client-protocol §7.9 to §7.12), and what is meant. */
const refusals: Readonly<Record<string, (id: string) => string>> = {
  'remove: server ID is not valid': (id) => `no member has the id ${id}`,
  'assign: Resource not found': (id) => `no member has the id ${id}, or it has that role already`,
  'assign: no connection to remote server available': (id) =>
    `member ${id} could not be reached, or did not catch up with the others; it is no voter. Assigned again, it goes on from where it is`,
  'transfer: Resource not found': () => 'there is nobody to hand over to: no other member is a voter',
  'transfer: server ID is not valid': (id) => `nobody else who votes has the id ${id}, so it cannot lead`,
}

function inWords(error: unknown, request: ClientRequest): unknown {
  if (!(error instanceof DqliteError) || !('id' in request)) return error
  const words = refusals[`${request.type}: ${error.message}`]?.(String(request.id))
  if (words === undefined) return error
  return toldToCaller(new DqliteError(error.code, words, error.wire === undefined ? {} : { wire: error.wire }))
}

const newMemberNames = { id: true, address: true, role: true } as const

function membersOf(servers: ResponseOf<'servers'>['servers']): Member[] {
  return servers.map(({ id, address, role }) => ({ id, address, role: role ?? 'spare' }))
}

function checkRole(role: Role): void {
  if (!roles.includes(role))
    throw new DqliteError('BAD_PARAMETER', `role ${String(role)} is none of ${roles.join(', ')}`)
}

function checkAddress(address: unknown): void {
  if (typeof address !== 'string' || address === '')
    throw new DqliteError('BAD_PARAMETER', `the address of a member is ${String(address)}; it must be host:port`)
}

function serverId(id: ServerId | number): ServerId {
  if (typeof id === 'number' && !Number.isSafeInteger(id))
    throw new DqliteError('BAD_PARAMETER', `server id ${id} is no whole number within 2^53; give it as a bigint`)
  if (!isUint64(id) || BigInt(id) === 0n)
    throw new DqliteError('BAD_PARAMETER', `server id ${String(id)} is no whole number from 1 to 2^64 - 1`)
  return BigInt(id)
}

/** A key is looked for under the write lock, which an earlier try has until it is committed or never will be. */
function modeOf({ mode = 'immediate', key }: TransactionOptions): TransactionMode {
  return key !== undefined && mode === 'deferred' ? 'immediate' : mode
}
