/**
 * One running member of a cluster: opens the rooms in order, wires them, closes them in reverse.
 * Decides nothing while it runs.
 */
import { AsyncResource } from 'node:async_hooks'
import { Socket } from 'node:net'
import path from 'node:path'
import type { Duplex } from 'node:stream'

import { encodeConfiguration, entryFromParts, entryTypeCode } from '../codec/log-entry.js'
import { bootTimeMs } from '../clock.js'
import { Engine, type Extension } from '../engine/database.js'
import { DqliteError } from '../errors.js'
import type { NodeMetrics, RaftStatus } from '../codec/node-metrics.js'
import { protocolVersion } from '../codec/client-protocol.js'
import { Credentials } from '../network/credentials.js'
import { dial, guarded, parseAddress, type Dial, type Wire } from '../network/dial.js'
import { createLink } from '../network/link.js'
import { DirectSocket } from '../network/direct-socket.js'
import { Listener } from '../network/listener.js'
import { judgeOfPeers, tlsDial } from '../network/tls.js'
import { Transport } from '../network/transport.js'
import { checkLogger, type Logger } from '../logger.js'
import {
  checkedFlag,
  nodeLimits,
  nodeOptions,
  readConsistencies,
  isUint64,
  refuseUnknown,
  snapshotStrategies,
  type NodeLimits,
  bootstrapIds,
  type ReadConsistency,
  type SnapshotStrategy,
  type TlsOptions,
} from '../options.js'
import type { Configuration, Server, ServerId } from '../raft/types.js'
import { crc32 } from '../storage/addon-storage.js'
import { type Disk, NodeDisk } from '../storage/disk.js'
import { openDataDirectory, type OpenedDirectory } from '../storage/open.js'
import { Executor } from './executor.js'
import { Gateways } from './gateway.js'
import { Handlers, type NodeMetadata } from './handlers.js'
import { watchLoop } from './loop-load.js'
import { type MeasuredParts, readMetrics } from './metrics.js'
import { type KeptFile, PageKeeper } from './page-keeper.js'
import { RaftDriver, type NodeEvent, type RaftDriverOptions } from './raft-driver.js'
import { Reporter, type ReporterOptions } from './reporter.js'
import { extensionsFromOptions, functionsFromOptions, type SqlFunctions } from './sql-functions.js'
import { StateMachine } from './state-machine.js'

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
   * `tls.TLSSocket`) carries the dqlite stream from its first byte on: an HTTP upgrade is over by then.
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
   * The caller tells the cluster of a new address, so that is no cause for a warning.
   * @internal
   */
  readonly mayHaveMoved?: boolean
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
  /** Of a log segment; a multiple of 4096. */
  readonly segmentBytes?: number
  /** What leases are measured with. */
  readonly clock?: RaftDriverOptions['clock']
  readonly isLoopBusy?: RaftDriverOptions['isLoopBusy']
  readonly createRaft?: RaftDriverOptions['createRaft']
  /** With `databaseMemoryBytesMax`, where the data directory is none of the operating system. */
  readonly openPageFile?: (engine: Engine, framesMin: number) => KeptFile
  /** The directory is open and the databases are restored; Raft begins next. */
  readonly onOpened?: (parts: { readonly directory: OpenedDirectory; readonly engine: Engine }) => void
  /** Everything runs. */
  readonly onStarted?: (parts: MeasuredParts) => void
}

/** What a node knows of itself and its cluster at this moment, without asking anybody. */
export interface NodeStatus extends RaftStatus {
  readonly id: ServerId
  /** Who leads; undefined: nobody that it knows of. */
  readonly leader: { readonly id: ServerId; readonly address: string } | undefined
  /** The members, in the order in which they came. */
  readonly servers: readonly Server[]
}

/**
 * A leader that stops waits no longer for a successor that is there. That takes milliseconds, unless a disk stalls; to leave
 * before would cost an election, and the answers to what is under way.
 */
const handoverMsMax = 5000
/** A request that was on its way when leadership went away is still answered, by "not leader". */
const farewellMs = 100

interface Checked {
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

/**
 * A running member of a cluster, without the housekeeping of an `App`: its id, joining and its role are the caller's
 * business. Made by `Node.start`.
 */
export class Node {
  readonly id: ServerId
  /** What the cluster and its clients call this node. */
  readonly address: string
  readonly #directory: OpenedDirectory
  readonly #engine: Engine
  readonly #driver: RaftDriver
  readonly #executor: Executor
  readonly #transport: Transport
  readonly #listener: Listener
  readonly #gateways: Gateways
  readonly #limits: NodeLimits
  readonly #credentials: Credentials | undefined
  readonly #stopWatchingCertificate: (() => void) | undefined
  readonly #reporter: Reporter
  readonly #metadata: NodeMetadata
  readonly #metrics: (withStatements: boolean) => NodeMetrics
  readonly #context = new AsyncResource('dqlite:node')
  #closing: Promise<void> | undefined

  private constructor(parts: {
    readonly checked: Checked
    readonly directory: OpenedDirectory
    readonly engine: Engine
    readonly driver: RaftDriver
    readonly executor: Executor
    readonly transport: Transport
    readonly listener: Listener
    readonly gateways: Gateways
    readonly reporter: Reporter
    readonly metadata: NodeMetadata
    readonly metrics: (withStatements: boolean) => NodeMetrics
  }) {
    this.id = parts.checked.id
    this.address = parts.checked.address
    this.#directory = parts.directory
    this.#engine = parts.engine
    this.#driver = parts.driver
    this.#executor = parts.executor
    this.#transport = parts.transport
    this.#listener = parts.listener
    this.#gateways = parts.gateways
    this.#limits = parts.checked.limits
    this.#credentials = parts.checked.credentials
    this.#stopWatchingCertificate = this.#credentials?.watch()
    this.#reporter = parts.reporter
    this.#metadata = parts.metadata
    this.#metrics = parts.metrics
  }

  /**
   * Resolves when connections are accepted. Rejects with BAD_OPTION, ADDRESS_IN_USE, DIRECTORY_LOCKED,
   * DIRECTORY_FOREIGN, DATA_CORRUPT or DISK_FAILED, having written nothing.
   */
  static async start(options: NodeOptions): Promise<Node> {
    const checked = check(options, (text) => reporter.warning(text))
    const { limits, credentials } = checked
    // Files are named anew all the time, and the application may change its working directory.
    const dir = path.resolve(options.dir)
    const startedMs = performance.now()
    const { id, address } = checked
    const { logger, onWarning, onFailure, onEvent } = options
    const hasName: ReporterOptions['hasName'] = (database, ...name) => engine.find(database)?.hasName(...name) ?? false
    const reporter = new Reporter({ id, address, logger, onWarning, onFailure, onEvent, hasName })
    const warn = reporter.warning
    const seams = options.seams ?? {}
    const engine = Engine.create({
      ...limits,
      functions: functionsFromOptions(options.functions),
      extensions: extensionsFromOptions(options.extensions),
    })
    // Everything that can be refused is tried before anything is written: the port first, then the directory.
    // Connections that come before the rooms behind them are open wait in `early`.
    const early: { readonly socket: Socket; readonly start: (rooms: Rooms) => void }[] = []
    let rooms: Rooms | undefined
    const arrive = (socket: Socket, start: (rooms: Rooms) => void): void => {
      if (rooms !== undefined) start(rooms)
      else early.push({ socket, start })
    }
    const listener = await Listener.listen({
      bind: checked.bind,
      ...(credentials !== undefined && { credentials }),
      onWarning: warn,
      connectionsMax: limits.connectionsMax,
      connectionsPerAddressMax: limits.connectionsPerAddressMax,
      arrivalsMax: limits.arrivalsMax,
      handshakeTimeoutMs: limits.handshakeTimeoutMs,
      firstRequestTimeoutMs: limits.firstRequestTimeoutMs,
      onClient: (client) =>
        arrive(client.socket, ({ gateways }) =>
          gateways.accept({ ...client, socket: DirectSocket.over(client.socket) }),
        ),
      onPeer: (peer) => arrive(peer.socket, ({ transport }) => transport.accept(peer)),
      onError: (error) => warn(`cannot accept connections: ${error.message}`),
    }).catch(async (error: unknown) => {
      await engine.close()
      throw error
    })
    let directory: OpenedDirectory | undefined
    // Neither a start nor a stop waits: the connections that hold the descriptors may be waiting for them.
    const waitsForDescriptors = (): boolean => rooms !== undefined && directory?.room.isClosed === false
    try {
      directory = await openDataDirectory({
        dir,
        disk: options.disk ?? new NodeDisk({ waitsForDescriptors, onWarning: warn }),
        autoRecovery: options.autoRecovery ?? true,
        logCacheBytesMax: limits.logCacheBytesMax,
        ...((options.autoRecovery ?? true) && { refetch: checked.id }),
        reserveBytes: limits.diskReserveBytes,
        retryMs: limits.diskRetryMs,
        snapshotBytesPerSecondMax: limits.snapshotBytesPerSecondMax,
        ...(seams.segmentBytes !== undefined && { segmentBytes: seams.segmentBytes }),
        onWarning: warn,
      })
      const stateMachine = new StateMachine(engine, limits)
      const pages = keepPages(engine, directory, limits, seams)
      const restored = await bootstrap(directory, checked, options)
      checkWhose(restored, checked, options, warn)
      if (isWithoutEntries(restored) && restored.term > 0)
        warn(
          `${options.dir} holds no entries, though this member took part in term ${restored.term}: that is right only for one that never got any. ` +
            `It can neither lead nor vote until a leader has sent it the log; if none does: dqlite doctor ${options.dir}`,
        )
      if (restored.snapshot !== undefined) await restore(directory, stateMachine, pages)
      seams.onOpened?.({ directory, engine })
      const driver = new RaftDriver({
        id,
        address,
        node: reporter.node,
        directory,
        restored,
        stateMachine,
        pages,
        limits,
        snapshotStrategy: checked.snapshotStrategy,
        readConsistency: checked.readConsistency,
        clock: seams.clock ?? bootTimeMs,
        random: Math.random,
        isLoopBusy: seams.isLoopBusy ?? watchLoop(),
        ...(seams.createRaft !== undefined && { createRaft: seams.createRaft }),
        onFailure: reporter.failure,
        onWarning: warn,
        onEvent: reporter.event,
        onReadsPermitted: (untilMs) => engine.permitReads(untilMs),
      })
      directory.releaseEntries()
      await directory.keepVoteSilence(driver.voteSilenceMs)
      const onInternalError = (error: unknown): void =>
        warn(`internal error: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`)
      const executor = new Executor({
        engine,
        replicator: driver,
        limits,
        usesWorkers: seams.usesWorkers ?? true,
        onInternalError,
        onSlow: reporter.slow,
      })
      stateMachine.readers = executor
      const dialPlain = options.dial === undefined ? dial : guarded(options.dial)
      const transport = new Transport({
        id: checked.id,
        address: checked.address,
        crc32,
        dial: credentials === undefined ? dialPlain : tlsDial(dialPlain, credentials),
        ...(credentials !== undefined && {
          whyNotPeer: judgeOfPeers(() => certainMembers(driver), credentials),
        }),
        members: () => driver.configuration().servers.length,
        messageTimeoutMs: limits.requestTimeoutMs,
        connectTimeoutMs: limits.connectTimeoutMs,
        reconnectMs: limits.reconnectMs,
        // Shorter than the silence after which a majority is missed.
        stallTimeoutMs: limits.electionTimeoutMs / 2,
        sendQueueBytesMax: limits.sendQueueBytesMax,
        progressTimeoutMs: limits.installSnapshotTimeoutMs,
        onMessage: (from, address, message) => driver.onMessage(from, address, message),
        arriving: { everyMs: limits.heartbeatMs, tell: (...whose) => driver.onArriving(...whose) },
        onSnapshot: (from, address, message, contentBytes, content) =>
          void driver.onSnapshot(from, address, message, contentBytes, content).catch(onInternalError),
        onUnreachable: (to) => driver.onUnreachable(to),
        onGone: (id) => driver.onGone(id),
        onWarning: warn,
      })
      const metadata = { failureDomain: checked.failureDomain, weight: checked.weight }
      const measured = { reporter, startedMs, limits, directory, engine, driver, executor, transport, credentials }
      const metrics = (withStatements = true): NodeMetrics => readMetrics({ ...measured, gateways }, withStatements)
      const handlers = new Handlers({ engine, replicator: driver, executor, metadata, metrics })
      const gateways: Gateways = new Gateways({
        handlers,
        limits,
        onInternalError,
        onWarning: warn,
        onSlow: reporter.slow,
        onPeer: (peer) => transport.accept(peer),
      })
      driver.start(transport)
      rooms = { gateways, transport }
      for (const { start } of early) start(rooms)
      seams.onStarted?.({ ...measured, gateways })
      reporter.started()
      return new Node({
        checked,
        reporter,
        directory,
        engine,
        driver,
        executor,
        transport,
        listener,
        gateways,
        metadata,
        metrics,
      })
    } catch (error) {
      for (const { socket } of early) socket.destroy()
      await listener.close()
      await engine.close()
      await directory?.close()
      throw error
    }
  }

  /** Where it listens, as clients may dial it: a port of 0 has become a real one. Undefined with `bind: false`. */
  get bindAddress(): string | undefined {
    return this.#listener.address === '' ? undefined : this.#listener.address
  }

  /**
   * Takes over a connection that the application has accepted: a `net.Socket` or `tls.TLSSocket` on which a client or
   * a peer speaks dqlite next, from its protocol word on. `head`: what was read of that already, as an HTTP server's
   * 'upgrade' event gives it. Nobody else may read from the socket. Throws BAD_OPTION for anything else; a stopped node
   * closes the connection.
   */
  accept(socket: Duplex, head: Uint8Array = new Uint8Array()): void {
    if (!(socket instanceof Socket) || socket.readableEncoding !== null)
      throw new DqliteError('BAD_OPTION', 'accept takes a net.Socket or tls.TLSSocket, without an encoding')
    if (!(head instanceof Uint8Array)) throw new DqliteError('BAD_OPTION', 'accept takes a Buffer as head')
    this.#listener.accept(socket, head)
  }

  /**
   * A client's connection to this node that needs no socket. Undefined once the node stops.
   * @internal
   */
  connectLocally(): Wire | undefined {
    if (this.#closing !== undefined) return undefined
    // One request sets the work of others going: their functions and lines of the log must not see its AsyncLocalStorage.
    return this.#context.runInAsyncScope(() => {
      const [near, far] = createLink(() => !this.#engine.isCalling)
      this.#gateways.accept({ socket: far, protocol: protocolVersion, rest: new Uint8Array() })
      return near
    })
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
   * For the clients of an app, which show the same certificate.
   * @internal
   */
  get credentials(): Credentials | undefined {
    return this.#credentials
  }

  /** Anew with each look. A node that has failed or is closed is a follower. */
  get status(): NodeStatus {
    return {
      ...this.#driver.status,
      id: this.id,
      leader: this.#driver.leader(),
      servers: this.#driver.configuration().servers,
    }
  }

  /**
   * Whether a member with a role does not answer, or cannot be connected to. Only a leader knows.
   * @internal
   */
  get isSomebodySilent(): boolean {
    const { unreached } = this.#transport
    return this.#driver
      .followers()
      .some(({ id, role, isHeard }) => role !== 'spare' && (!isHeard || unreached.includes(id)))
  }

  /**
   * Whether another voter says that its disk is full. Only a leader knows.
   * @internal
   */
  get isVoterFull(): boolean {
    return this.#driver.isVoterFull
  }

  /**
   * Whether this member has a role, and answers. Only a leader knows.
   * @internal
   */
  hears(member: ServerId): boolean {
    if (this.#transport.unreached.includes(member)) return false
    return this.#driver.followers().some(({ id, role, isHeard }) => id === member && role !== 'spare' && isHeard)
  }

  /**
   * Refuses DESCRIBE with this sentence; undefined: not any more. Who gives roles takes the member at this address for offline then.
   * @internal
   */
  declineRoles(why: string | undefined): void {
    this.#metadata.refusal = why
  }

  /**
   * This node in figures: what it is, what it has done since it started, what waits. An object of its own each time.
   * `statements: false` leaves those out, which take most of the time.
   */
  metrics(options: { readonly statements?: boolean } = {}): NodeMetrics {
    refuseUnknown('metrics', options, { statements: true })
    return this.#metrics(checkedFlag('statements', options.statements) ?? true)
  }

  /** Hands leadership over, ends connections, waits for work in flight, releases the directory. Twice is fine. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    this.#stopWatchingCertificate?.()
    await this.#handOver()
    await this.#listener.close()
    await this.#driver.finishAlone(this.#handoverMs)
    await this.#driver.stop()
    await this.#gateways.closeAll()
    await this.#executor.close()
    await this.#transport.close()
    await this.#driver.whenSnapshotsAreDropped()
    await this.#engine.close()
    await this.#directory.close()
    this.#reporter.stopped()
  }

  get #handoverMs(): number {
    return Math.min(this.#limits.electionTimeoutMs, handoverMsMax)
  }

  /** Clients that are at work are told where to go before their connections end. */
  async #handOver(): Promise<void> {
    const wasLeader = this.#driver.isLeader || this.#driver.isTransferring
    await this.#driver.handOver(this.#handoverMs)
    if (wasLeader && !this.#driver.isLeader && this.#gateways.connections > 0)
      await new Promise((resolve) => setTimeout(resolve, farewellMs))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

interface Rooms {
  readonly gateways: Gateways
  readonly transport: Transport
}

/** Every option there is; the compiler says when one is missing. False: not for applications. */
const optionNames: Readonly<Record<keyof NodeOptions, boolean>> = {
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
  mayHaveMoved: false,
  onWarning: true,
  onFailure: true,
  onEvent: true,
}

function check(options: NodeOptions, onWarning: (text: string) => void): Checked {
  refuseUnknown('a node', options, optionNames)
  const id = uint64('id', options.id)
  if (id === 0n) throw new DqliteError('BAD_OPTION', 'option id is 0; it must be from 1 to 2^64 - 1')
  if (typeof options.address !== 'string' || options.address === '' || options.address.includes('\0'))
    throw new DqliteError('BAD_OPTION', `option address is ${JSON.stringify(options.address)}; it must be host:port`)
  if (typeof options.dir !== 'string' || options.dir === '')
    throw new DqliteError('BAD_OPTION', `option dir is ${JSON.stringify(options.dir)}; it must name a directory`)
  checkLogger(options.logger)
  const bind = options.bind ?? options.address
  if (bind !== false && typeof bind !== 'string')
    throw new DqliteError('BAD_OPTION', `option bind is ${String(bind)}; it must be host:port, or false`)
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
      `option snapshotStrategy is ${JSON.stringify(snapshotStrategy)}; it must be one of ${snapshotStrategies.join(', ')}`,
    )
  const readConsistency = options.readConsistency ?? 'lease'
  if (!readConsistencies.includes(readConsistency))
    throw new DqliteError(
      'BAD_OPTION',
      `option readConsistency is ${JSON.stringify(readConsistency)}; it must be one of ${readConsistencies.join(', ')}`,
    )
  const timing = options.networkLatencyNs === undefined ? {} : networkTiming(options.networkLatencyNs)
  return {
    id,
    address: options.address,
    bind,
    limits: nodeLimits({ ...timing, ...options.limits }),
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
  throw new DqliteError(
    'BAD_OPTION',
    `option ${name} is ${String(value)}; it must be a whole number from 0 to 2^64 - 1`,
  )
}

/** Raft-wire §6.1: heartbeat = floor(15 L / 10), election timeout = 15 L, with L in whole ms from 1 to an hour. */
function networkTiming(latencyNs: number): { heartbeatMs: number; electionTimeoutMs: number } {
  const latencyMs = Math.floor(latencyNs / 1_000_000)
  if (!Number.isFinite(latencyNs) || latencyMs < 1 || latencyMs > 3_600_000)
    throw new DqliteError(
      'BAD_OPTION',
      `option networkLatencyNs is ${latencyNs}; it must be from 1000000 (1 ms) to 3600000000000 (an hour)`,
    )
  return { heartbeatMs: Math.floor((15 * latencyMs) / 10), electionTimeoutMs: 15 * latencyMs }
}

/** Not because it has set them aside to fetch them again. */
const isWithoutEntries = ({ snapshot, entries, forgotten }: OpenedDirectory['restored']): boolean =>
  snapshot === undefined && entries.length === 0 && forgotten === undefined

/** An empty directory of a founder gets term 1 and one entry: the configuration of itself as the only voter. */
async function bootstrap(
  directory: OpenedDirectory,
  { id, address }: Checked,
  { dir, onEmpty }: NodeOptions,
): Promise<OpenedDirectory['restored']> {
  const { restored, metadata, log, room } = directory
  const hasNothing = isWithoutEntries(restored)
  // Term 1 without a vote: it was interrupted, or found no room, before the last step below.
  const isUnfinished = restored.term === 1 && restored.votedFor === undefined
  const isNew = hasNothing && restored.term === 0
  if (!bootstrapIds.includes(id)) {
    if (isNew) onEmpty?.(false)
    return restored
  }
  if (!isUnfinished && !isNew) return restored
  const founded = { term: 1, votedFor: id }
  if (!hasNothing) {
    // C dqlite founds without that vote. Nothing depends on it yet, and a full disk must not hold up the start.
    metadata.save(founded).catch(() => undefined) // told to who saves next
    return restored
  }
  onEmpty?.(true)
  const configuration: Configuration = { servers: [{ id, address, role: 'voter' }] }
  const entry = entryFromParts(1, 1, entryTypeCode('configuration'), encodeConfiguration(configuration))
  // Nobody waits yet for a node that finds no room to begin with: it is refused.
  room.onChange = () => void room.close()
  if (room.isFull) room.onChange()
  await metadata.save({ term: 1, votedFor: undefined })
  await log.append([entry])
  // Who has lost its log later is not taken for new: it would found a second cluster.
  await metadata.save(founded)
  room.onChange = undefined
  if (room.isClosed)
    throw new DqliteError('DISK_FAILED', `the disk is full: there is no room for a new member in ${dir}`)
  return { ...restored, ...founded, entries: [entry] }
}

/**
 * Under another id than its cluster knows for its address a node would answer clients and take no part: nobody would notice
 * before it is missed.
 */
function checkWhose(
  { entries, snapshot, votedFor, forgotten }: OpenedDirectory['restored'],
  { id, address }: Checked,
  { dir, mayHaveMoved }: NodeOptions,
  warn: (text: string) => void,
): void {
  const newest = entries.findLast((entry) => entry.type === 'configuration')
  const { servers } = newest?.configuration ?? snapshot?.configuration ?? { servers: [] }
  const owner = servers.find((server) => server.address === address)
  const self = servers.find((server) => server.id === id)
  // An only member has nobody to mislead, and may take whichever port is free.
  if (owner === undefined && self !== undefined && servers.length > 1 && mayHaveMoved !== true)
    warn(
      `${dir} belongs to a cluster that knows member ${id} as ${self.address}, and this one is started as ${address}: unless that member ` +
        'has moved, stop it now, as a copy of a directory, or one of another cluster, loses data',
    )
  if (owner === undefined || owner.id === id) return
  const known = `${dir} belongs to a cluster that knows ${address} as member ${owner.id}`
  // Members may have changed places. Who took the place of one that was removed may not have the log up to there: not yet, then it
  // has never been asked for a vote, or not any more, then it knows that it fetches again what it had.
  if (votedFor === undefined || forgotten !== undefined || servers.some((server) => server.id === id))
    return warn(
      `${known}, and this one is started as member ${id}: if it is not, stop it now, as two members with one id lose data`,
    )
  throw new DqliteError(
    'BAD_OPTION',
    `option id is ${id}, but ${known}: start it with that id, or in an empty directory to join as a new member`,
  )
}

/** Undefined: all stay in memory. */
function keepPages(
  engine: Engine,
  directory: OpenedDirectory,
  limits: NodeLimits,
  seams: NodeSeams,
): PageKeeper | undefined {
  if (limits.databaseMemoryBytesMax === nodeOptions.databaseMemoryBytesMax.default) return undefined
  const { databaseMemoryBytesMax, checkpointFrames } = limits
  const file =
    seams.openPageFile?.(engine, checkpointFrames) ??
    engine.openPageFile(directory.dir, databaseMemoryBytesMax, checkpointFrames)
  return new PageKeeper(file, directory)
}

async function restore(directory: OpenedDirectory, stateMachine: StateMachine, pages?: PageKeeper): Promise<void> {
  const newest = await directory.snapshots.openNewest()
  if (newest === undefined) return
  try {
    await stateMachine.restore(pages?.paced(newest.content, { waits: false }) ?? newest.content)
  } finally {
    await newest.close()
  }
}

/**
 * The members, where this one may refuse all others; else none. Without a leader it may have missed that the next one has joined
 * or moved, and only that one can tell it. On a full disk it may name a leader that is long gone. Alone it may be a founder that
 * has lost its directory, which learns that from members that it does not know.
 */
function certainMembers(driver: RaftDriver): { readonly id: ServerId; readonly address: string }[] {
  const leader = driver.leader()
  const { servers } = driver.configuration()
  return leader === undefined || driver.status.disk === 'full' || servers.length < 2 ? [] : [...servers, leader]
}
