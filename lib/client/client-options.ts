/**
 * What a client and its transactions can be told, and what is refused of it. Does not know what an option does.
 */
import { DqliteError } from '../errors.js'
import { checkLogger, type Logger } from '../logger.js'
import type { Credentials } from '../network/credentials.js'
import { parseAddress } from '../network/dial.js'
import { checkedFlag, refuseHalfCharacter, shown, type ClientLimits, type TlsOptions } from '../options.js'
import type { ServerId } from '../raft/types.js'
import type { CallOptions } from './call-options.js'
import { checkRowOptions } from './row-shape.js'
import type { Neighbour, SearchLine } from './discovery.js'
import type { ReadFrom } from './followers.js'
import type { Dial } from './session.js'
import type { TransactionMode } from './transaction.js'

/** An unknown name, or a value that cannot be, is refused with BAD_OPTION before anything is dialled. */
export interface ClientOptions extends Partial<ClientLimits> {
  /** Some members of the cluster, `host:port`; the others are learned from them. */
  readonly addresses: readonly string[]
  /** The database for SQL; made by the first write. Without a name only the calls about the cluster work. */
  readonly database?: string
  /** What an INTEGER becomes. `number` (default) throws UNSAFE_INTEGER beyond 2^53. */
  readonly integers?: 'number' | 'bigint'
  /** What columns declared DATETIME, DATE or TIMESTAMP become: Date (default), or what is stored. */
  readonly dates?: 'date' | 'raw'
  /**
   * For every call: try again when the database was busy, until the time limit. Default false: the node has already let
   * the writer wait for its turn for its `busyTimeoutMs`. Not for a text of several statements, of which some may be done, nor
   * within a transaction, which runs again as a whole.
   */
  readonly retryBusy?: boolean
  /**
   * Who runs `query` and `stream` of what only reads, outside of transactions. `follower`: a member that does not lead, in an
   * App its own member; the leader is only asked how far its log is, so the rows are as new as with `leader` (default) unless
   * `staleMsMax` allows older ones. Where no follower can, the leader does.
   */
  readonly readFrom?: ReadFrom
  /** Opens connections, for tunnels and proxies. TCP and Unix sockets without it. */
  readonly dial?: Dial
  /** Mutual TLS, on what `dial` opens: members must be who their certificates say, and demand ours. */
  readonly tls?: TlsOptions
  /**
   * Told of every call with SQL that took `slowMs` or longer; in a transaction of each statement, from its turn on, and of BEGIN and
   * COMMIT. To store what it hears it needs another client, or it hears of that, too.
   */
  readonly onSlow?: (call: SlowCall) => void
  /** Gets a line about each of them, without the values of its SQL. pino, or what has its methods. */
  readonly logger?: Logger
  /** From how many ms on a call is slow. Default 500. */
  readonly slowMs?: number
}

/** A call that took `slowMs` or longer. */
export interface SlowCall {
  /** That of the client. */
  readonly database: string | undefined
  /** The text as it was given, without its values. Undefined for what is no statement. */
  readonly sql: string | undefined
  /** With finding the leader, waiting for a session and for other writers. For a stream: until its first rows. */
  readonly durationMs: number
  /** What it failed with; undefined: it succeeded. */
  readonly error: unknown
}

/** What an app and the command line give their clients, and nobody else can. */
export interface InternalOptions {
  readonly neighbour?: Neighbour
  /** Shared with the other databases of an app. */
  readonly searches?: SearchLine
  /** Of the option `tls`, read already: its files may be half replaced just now. */
  readonly credentials?: Credentials | undefined
  /**
   * What a PRAGMA sets stays for later calls, as at a connection of one's own. Default false: its session is closed after
   * the call, or after the transaction.
   */
  readonly keepsSettings?: boolean
  /** Before each call or transaction, with what stands for its connection. What it throws ends both. */
  readonly onSession?: (session: object) => void
  /** A name in double quotes that nothing has is a text, as SQLite itself has it. Default false: it is an error. */
  readonly allowsQuotedTexts?: boolean
  /** Called once, when `close` has come to its end. */
  readonly onClosed?: () => void
}

export interface TransactionOptions {
  /**
   * `immediate` (default) takes the write lock at once, so that a later write cannot fail for others' writes. A `deferred` one
   * that still fails so in its third run goes on as `immediate`. With the lock, a write that the callback makes past `tx` waits
   * for it in vain, until BUSY.
   */
  readonly mode?: TransactionMode
  /**
   * For the whole transaction, callback included; then TIMEOUT. Default: none, only its calls have the client's limit.
   */
  readonly timeoutMs?: number
  /** Rolls the transaction back and ends it with ABORTED. */
  readonly signal?: AbortSignal | undefined
  /**
   * How often the callback runs at most; it runs again only if nothing was committed. Default: the client's
   * `transactionRunsMax`. With a `key` the count begins anew after a COMMIT whose outcome is unknown, and
   * tries that fail while they look for the key count, too: when it is used up that outcome stays unknown.
   */
  readonly runsMax?: number
  /**
   * The name of this one transaction, the same when it is tried again: it is committed once, also after a failure whose
   * outcome is unknown. What the callback gives is kept as JSON, for a later try to give it again. It takes the
   * write lock at once, whatever the `mode`.
   */
  readonly key?: string
  /**
   * `false`: foreign keys are not enforced in this transaction, nor checked at its end, and `ON DELETE` does nothing. It is what
   * rebuilding a table needs, and costs a new connection afterwards. Default true.
   */
  readonly foreignKeys?: boolean
}

export const transactionOptionNames: Readonly<Record<keyof TransactionOptions, true>> = {
  mode: true,
  timeoutMs: true,
  signal: true,
  runsMax: true,
  key: true,
  foreignKeys: true,
}

/** The member that leads. */
export interface LeaderInfo {
  readonly id: ServerId
  readonly address: string
}

/** The two files of a database, as SQLite opens them. */
export interface DumpedDatabase {
  /** The main file, ready for SQLite. */
  readonly main: Uint8Array
  /** The write-ahead log beside it, empty where the server has merged it. */
  readonly wal: Uint8Array
  /** Of the member that gave them. */
  readonly address: string
}

/** Asks one member instead of the leader. */
export interface MemberCallOptions extends CallOptions {
  /** The member to ask, `host:port`. Default: the leader. */
  readonly address?: string | undefined
}

/** For `add`. */
export interface AddOptions extends CallOptions {
  /** True: the node is not asked who it is. The caller vouches that it has this id, and no log of another cluster, nor from before a recovery. Default false. */
  readonly force?: boolean | undefined
}

const modes: readonly TransactionMode[] = ['deferred', 'immediate', 'exclusive']

export function checkMode(mode: TransactionMode = 'immediate'): TransactionMode {
  if (!modes.includes(mode))
    throw new DqliteError('BAD_OPTION', `option mode is ${String(mode)}; it must be one of ${modes.join(', ')}`)
  return mode
}

/** Every option there is; the compiler says when one is missing. */
export const clientOptionNames: Readonly<Record<keyof ClientOptions, true>> = {
  addresses: true,
  database: true,
  integers: true,
  dates: true,
  retryBusy: true,
  readFrom: true,
  staleMsMax: true,
  dial: true,
  tls: true,
  onSlow: true,
  logger: true,
  slowMs: true,
  timeoutMs: true,
  probeTimeoutMs: true,
  membersAgeMsMax: true,
  sessionsMax: true,
  waitersMax: true,
  transactionRunsMax: true,
  messageBytesMax: true,
}

export function checkOptions(options: ClientOptions): void {
  const { addresses, database, retryBusy, dial, onSlow, slowMs } = options
  checkedFlag('retryBusy', retryBusy)
  for (const [name, value] of Object.entries({ dial, onSlow }))
    if (value !== undefined && typeof value !== 'function')
      throw new DqliteError('BAD_OPTION', `option ${name} must be a function`)
  checkLogger(options.logger)
  if (slowMs !== undefined && !(typeof slowMs === 'number' && slowMs >= 0))
    throw new DqliteError('BAD_OPTION', `option slowMs is ${shown(slowMs)}; it must be a number of ms from 0 on`)
  if (!Array.isArray(addresses) || addresses.length === 0 || addresses.some((each) => typeof each !== 'string'))
    throw new DqliteError('BAD_OPTION', 'option addresses must list at least one address, host:port')
  if (!dial) for (const address of addresses as readonly string[]) parseAddress(address)
  if (database !== undefined && (typeof database !== 'string' || database === ''))
    throw new DqliteError('BAD_OPTION', 'option database must be the name of a database')
  refuseHalfCharacter('database', database ?? '')
  checkRowOptions(options)
  const { readFrom = 'leader', staleMsMax = 0 } = options
  if (readFrom !== 'leader' && readFrom !== 'follower')
    throw new DqliteError('BAD_OPTION', `option readFrom is ${String(readFrom)}; it must be leader or follower`)
  if (readFrom === 'leader' && staleMsMax !== 0)
    throw new DqliteError('BAD_OPTION', "option staleMsMax is only for readFrom: 'follower'")
}
