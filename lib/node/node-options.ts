/**
 * What a node can be told at its start, and which of that is refused. Knows no running node, and writes nothing; the ranges
 * of the limits are in options.ts.
 */
import type { Engine, Extension } from '../engine/engine.js'
import { DqliteError } from '../errors.js'
import { checkLogger, type Logger } from '../logger.js'
import { Credentials } from '../network/credentials.js'
import { parseAddress, type Dial } from '../network/dial.js'
import {
  checkDirectory,
  checkedFlag,
  isUint64,
  nodeLimitNames,
  nodeLimits,
  ownOptions,
  readConsistencies,
  shown,
  snapshotStrategies,
  type NodeLimits,
  type ReadConsistency,
  type SnapshotStrategy,
  type TlsOptions,
} from '../options.js'
import type { Server, ServerId } from '../raft/types.js'
import type { Disk } from '../storage/disk.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { MeasuredParts } from './metrics.js'
import type { KeptFile } from './page-keeper.js'
import type { RaftDriverOptions } from './raft-driver.js'
import type { NodeEvent } from './raft-report.js'
import type { SqlFunctions } from './sql-functions.js'

/**
 * What a directory says of its member.
 * @internal
 */
export interface FoundMember {
  readonly servers: readonly Server[]
  readonly term: number
  /** As in its metrics. */
  readonly cluster: string | undefined
  /** It has lost entries: `servers` may be those of long ago. */
  readonly isCatchingUp: boolean
}

/** An unknown or impossible value is refused with BAD_OPTION before anything is written. */
export interface NodeOptions {
  /** Unsigned 64 bits, never 0. A number must be a safe integer. */
  readonly id: bigint | number
  /** What the cluster and its clients call this node, byte for byte: `host:port`. */
  readonly address: string
  /** The data directory, created if it is missing. Locked while the node runs. */
  readonly dir: string
  /**
   * Where to listen, default `address`: `host:port`, a Unix socket's path, or `@name` (abstract). False: nowhere, all
   * connections come through `accept`.
   */
  readonly bind?: string | false
  /** One-way network latency in ns; sets heartbeat to 1.5 and election timeout to 15 times it, as C dqlite does. */
  readonly networkLatencyNs?: number
  /** A number for what fails together: a rack, a zone. Roles are spread over them. Default 0. */
  readonly failureDomain?: bigint | number
  /** What DESCRIBE tells until WEIGHT says otherwise; lighter members are preferred in roles. Default 0. */
  readonly weight?: bigint | number
  /**
   * `static` (default) keeps `snapshotTrailing` entries before a snapshot; `dynamic` fewer, where they are larger than
   * it.
   */
  readonly snapshotStrategy?: SnapshotStrategy
  /**
   * What makes a read linearizable: `lease` (default; the leader's lease, else a round of questions), `readIndex` (always
   * a round), or `local` (nothing, as C dqlite does: a leader that was cut off may answer with old rows).
   */
  readonly readConsistency?: ReadConsistency
  /**
   * Whether damage may be set aside at start whose content something else here holds, or the other members: then they give
   * it back, and until they have this node does not campaign, and votes only for members that hold it. Default true.
   */
  readonly autoRecovery?: boolean
  /**
   * Times, sizes and counts: docs/options.md, "A node", has each with its default, its range and what happens at it.
   */
  readonly limits?: Partial<Record<keyof NodeLimits, number>>
  /**
   * JavaScript functions and aggregates for SQL, by name. The member that leads calls them: whoever may lead needs the same
   * ones (docs/functions.md).
   */
  readonly functions?: SqlFunctions
  /** SQLite extensions: paths of shared libraries. Whoever may lead needs the same ones. */
  readonly extensions?: readonly (string | Extension)[]
  /**
   * How connections to peers are made; default: TCP or Unix sockets by address. What it gives (a `net.Socket`, also a
   * `tls.TLSSocket`) carries the dqlite stream from its first byte on: an HTTP upgrade is over by then. Its
   * `setTimeout` and listeners of 'timeout' end there. Why it keeps failing is told by `onWarning`, unless nobody listens.
   */
  readonly dial?: Dial
  /**
   * Mutual TLS: every connection, made or accepted, by `dial` and `accept` too, carries TLS from its first byte on, and
   * both ends show a certificate. Members must be who theirs says. Default: none, whoever reaches the port owns the database.
   */
  readonly tls?: TlsOptions
  /** Gets lines about what happens, slow statements among them (without their values). pino, or what has its methods. */
  readonly logger?: Logger
  /**
   * How files are reached; default: the operating system. Tests break it.
   * @internal
   */
  readonly disk?: Disk
  /**
   * What a simulation replaces and watches. Not for applications.
   * @internal
   */
  readonly seams?: NodeSeams
  /**
   * Before a member begins with nothing, by founding a cluster or by waiting for one; what it throws refuses the start.
   * @internal
   */
  readonly onEmpty?: (isFounder: boolean) => void
  /**
   * With the members that the directory knows, before the node takes part; what it throws refuses the start.
   * @internal
   */
  readonly onMembersFound?: (found: FoundMember) => void
  /**
   * The caller keeps the id in the directory, which needs no mark then, and tells the cluster of a new address, which needs no warning.
   * @internal
   */
  readonly keepsIdentity?: boolean
  /**
   * As the caller has written them down last: a start that is refused can say whether others have its entries.
   * @internal
   */
  readonly membersSeen?: readonly Server[]
  /** A sentence about something that went wrong and was dealt with. Default: nothing. */
  readonly onWarning?: (text: string) => void
  /** The node no longer takes part (its disk failed, or a database cannot be applied to). It still answers, until `close()`. */
  readonly onFailure?: (error: DqliteError) => void
  /** Told of a new leader, of changed members, and of snapshots. */
  readonly onEvent?: (event: NodeEvent) => void
}

/** Time and chance are not here: a simulation replaces the timers and `Math.random` of its whole process. */
export interface NodeSeams {
  /** False: every statement runs on the loop, so that a run replays. */
  readonly usesWorkers?: boolean
  /** As that of `Gateways`. */
  readonly asksAddon?: boolean
  /** Of the cluster that it may found, so that a run replays. */
  readonly clusterId?: number
  /** Of a log segment; a multiple of 4096. */
  readonly segmentBytes?: number
  /** What leases are measured with. */
  readonly clock?: RaftDriverOptions['clock']
  readonly loopIdleMs?: RaftDriverOptions['loopIdleMs']
  readonly createRaft?: RaftDriverOptions['createRaft']
  /** With `databaseMemoryBytesMax`, where the data directory is none of the operating system. */
  readonly openPageFile?: (engine: Engine, framesMin: number) => KeptFile
  /** The directory is open and the databases are restored; Raft begins next. */
  readonly onOpened?: (parts: { readonly directory: OpenedDirectory; readonly engine: Engine }) => void
  /** Everything runs. */
  readonly onStarted?: (parts: MeasuredParts) => void
}

/** With their defaults. */
export interface CheckedOptions {
  readonly id: ServerId
  readonly address: string
  readonly bind: string | false
  readonly limits: NodeLimits
  readonly snapshotStrategy: SnapshotStrategy
  readonly readConsistency: ReadConsistency
  readonly failureDomain: bigint
  readonly weight: bigint
  readonly credentials: Credentials | undefined
}

/** Every option there is; the compiler says when one is missing. False: not for applications. */
export const nodeOptionNames: Readonly<Record<keyof NodeOptions, boolean>> = {
  id: true,
  address: true,
  dir: true,
  bind: true,
  networkLatencyNs: true,
  failureDomain: true,
  weight: true,
  snapshotStrategy: true,
  readConsistency: true,
  autoRecovery: true,
  limits: true,
  functions: true,
  extensions: true,
  dial: true,
  tls: true,
  logger: true,
  disk: false,
  seams: false,
  onEmpty: false,
  onMembersFound: false,
  keepsIdentity: false,
  membersSeen: false,
  onWarning: true,
  onFailure: true,
  onEvent: true,
}

/** Throws BAD_OPTION. Reads the files of `tls`. */
export function checkNodeOptions(options: NodeOptions, onWarning: (text: string) => void): CheckedOptions {
  // It lacks functions of libuv, and ends the process at the call of one (1.5).
  if ('bun' in process.versions)
    throw new DqliteError(
      'BAD_OPTION',
      'a member of dqlite does not run on Bun: start it with Node.js, and connect to it',
    )
  const id = uint64('id', options.id)
  if (id === 0n) throw new DqliteError('BAD_OPTION', 'option id is 0; it must be from 1 to 2^64 - 1')
  if (typeof options.address !== 'string' || options.address === '' || options.address.includes('\0'))
    throw new DqliteError('BAD_OPTION', `option address is ${shown(options.address)}; it must be host:port`)
  checkDirectory('option dir', options.dir)
  checkLogger(options.logger)
  const bind = options.bind ?? options.address
  if (bind !== false && typeof bind !== 'string')
    throw new DqliteError('BAD_OPTION', `option bind is ${shown(bind)}; it must be host:port, or false`)
  if (bind !== false) parseAddress(bind)
  if (options.dial !== undefined && typeof options.dial !== 'function')
    throw new DqliteError('BAD_OPTION', 'option dial must be a function that gives a promise of a socket')
  for (const name of ['onWarning', 'onFailure', 'onEvent'] as const)
    if (options[name] !== undefined && typeof options[name] !== 'function')
      throw new DqliteError('BAD_OPTION', `option ${name} must be a function`)
  checkedFlag('autoRecovery', options.autoRecovery)
  const snapshotStrategy = options.snapshotStrategy ?? 'static'
  if (!snapshotStrategies.includes(snapshotStrategy))
    throw new DqliteError(
      'BAD_OPTION',
      `option snapshotStrategy is ${shown(snapshotStrategy)}; it must be one of ${snapshotStrategies.join(', ')}`,
    )
  const readConsistency = options.readConsistency ?? 'lease'
  if (!readConsistencies.includes(readConsistency))
    throw new DqliteError(
      'BAD_OPTION',
      `option readConsistency is ${shown(readConsistency)}; it must be one of ${readConsistencies.join(', ')}`,
    )
  const timing = options.networkLatencyNs === undefined ? {} : networkTiming(options.networkLatencyNs)
  return {
    id,
    address: options.address,
    bind,
    limits: nodeLimits({ ...timing, ...ownOptions('limits', options.limits ?? {}, nodeLimitNames) }),
    snapshotStrategy,
    readConsistency,
    failureDomain: uint64('failureDomain', options.failureDomain ?? 0n),
    weight: uint64('weight', options.weight ?? 0n),
    credentials:
      options.tls === undefined ? undefined : new Credentials(options.tls, { address: options.address, onWarning }),
  }
}

function uint64(name: string, value: bigint | number): bigint {
  if (isUint64(value)) return BigInt(value)
  throw new DqliteError('BAD_OPTION', `option ${name} is ${shown(value)}; it must be a whole number from 0 to 2^64 - 1`)
}

/** Raft-wire §6.1: heartbeat = floor(15 L / 10), election timeout = 15 L, with L in whole ms from 1 to an hour. */
function networkTiming(latencyNs: number): { heartbeatMs: number; electionTimeoutMs: number } {
  const latencyMs = Number.isFinite(latencyNs) ? Math.floor(latencyNs / 1_000_000) : 0
  if (latencyMs < 1 || latencyMs > 3_600_000)
    throw new DqliteError(
      'BAD_OPTION',
      `option networkLatencyNs is ${shown(latencyNs)}; it must be a number from 1000000 (1 ms) to 3600000000000 (an hour)`,
    )
  return { heartbeatMs: Math.floor((15 * latencyMs) / 10), electionTimeoutMs: 15 * latencyMs }
}
