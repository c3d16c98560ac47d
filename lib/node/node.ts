/**
 * One running member of a cluster: opens the rooms in order, wires them, closes them in reverse.
 * Decides nothing while it runs.
 */
import { AsyncResource } from 'node:async_hooks'
import { Socket } from 'node:net'
import path from 'node:path'
import type { Duplex } from 'node:stream'

import { bootTimeMs } from '../clock.js'
import { Engine } from '../engine/engine.js'
import { fixedPath } from '../directories.js'
import { DqliteError } from '../errors.js'
import type { NodeMetrics, RaftStatus } from '../codec/node-metrics.js'
import { protocolVersion } from '../codec/client-protocol.js'
import type { Credentials } from '../network/credentials.js'
import { dial, guarded, type Wire } from '../network/dial.js'
import { createLink } from '../network/link.js'
import { Breaks } from '../network/breaks.js'
import { DirectSocket } from '../network/direct-socket.js'
import { Listener } from '../network/listener.js'
import { judgeOfPeers, tlsDial } from '../network/tls.js'
import { Transport } from '../network/transport.js'
import { trialHandshake } from '../network/trial-handshake.js'
import { checkedFlag, nodeOptions, ownOptions, refuseUnknown, type NodeLimits } from '../options.js'
import type { Server, ServerId } from '../raft/types.js'
import { crc32 } from '../storage/addon-storage.js'
import { type Disk, NodeDisk } from '../storage/disk.js'
import { openDataDirectory, type OpenedDirectory } from '../storage/open.js'
import { Allegiance } from './allegiance.js'
import { stallMsOf, startFailure } from './disk-health.js'
import { Drain } from './drain.js'
import { Executor } from './executor.js'
import { Fence } from './fence.js'
import { Gateways } from './gateways.js'
import { Handlers, type NodeMetadata } from './handlers.js'
import { loopIdleMs } from './loop-load.js'
import { readMetrics } from './metrics.js'
import {
  checkNodeOptions,
  nodeOptionNames,
  type CheckedOptions,
  type NodeOptions,
  type NodeSeams,
} from './node-options.js'
import { takePossession } from './ownership.js'
import { PageKeeper, type KeptFile } from './page-keeper.js'
import { RaftDriver } from './raft-driver.js'
import { Reporter, type ReporterOptions } from './reporter.js'
import { extensionsFromOptions, functionsFromOptions } from './sql-functions.js'
import { StateMachine } from './state-machine.js'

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
/** Between two signs of life to a leader whose large message arrives: its election timeout may be shorter than our heartbeat. */
const arrivingMsMax = 50
/** A request that was on its way when leadership went away is still answered, by "not leader". */
const farewellMs = 100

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
  readonly #fence: Fence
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
    readonly checked: CheckedOptions
    readonly directory: OpenedDirectory
    readonly engine: Engine
    readonly driver: RaftDriver
    readonly fence: Fence
    readonly executor: Executor
    readonly transport: Transport
    readonly listener: Listener
    readonly gateways: Gateways
    readonly reporter: Reporter
    readonly metadata: NodeMetadata
    readonly metrics: (withStatements: boolean) => NodeMetrics
  }) {
    // Private only to TypeScript.
    if (!(parts?.driver instanceof RaftDriver))
      throw new DqliteError('BAD_OPTION', 'a Node is not made by new: await Node.start(options)')
    this.id = parts.checked.id
    this.address = parts.checked.address
    this.#directory = parts.directory
    this.#engine = parts.engine
    this.#driver = parts.driver
    this.#fence = parts.fence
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
   * DIRECTORY_FOREIGN, DATA_CORRUPT, DATA_DIVERGED or DISK_FAILED, having written nothing; or with OUT_OF_MEMORY.
   */
  static async start(options: NodeOptions): Promise<Node> {
    options = ownOptions('a node', options, nodeOptionNames)
    const checked = checkNodeOptions(options, (text) => reporter.warning(text))
    const { limits, credentials } = checked
    const dir = options.disk === undefined ? fixedPath(options.dir) : path.resolve(options.dir)
    const startedMs = performance.now()
    const { id, address } = checked
    const { logger, onWarning, onFailure, onEvent } = options
    const namesOf: ReporterOptions['namesOf'] = (database) => engine.find(database)?.names()
    const reporter = new Reporter({ id, address, logger, onWarning, onFailure, onEvent, namesOf })
    const warn = reporter.warning
    const seams = options.seams ?? {}
    const engine = Engine.create({
      ...limits,
      functions: functionsFromOptions(options.functions),
      extensions: extensionsFromOptions(options.extensions),
      clock: seams.clock,
    })
    const giveUp = async (error: unknown): Promise<never> => {
      await engine.close()
      throw error
    }
    // Everything that can be refused is tried before anything is written: the certificate, the port, then the directory.
    if (credentials !== undefined) await credentials.prove(trialHandshake).catch(giveUp)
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
    }).catch(giveUp)
    let directory: OpenedDirectory | undefined
    // Neither a start nor a stop waits: the connections that hold the descriptors may be waiting for them.
    const waitsForDescriptors = (): boolean => rooms !== undefined && directory?.room.isClosed === false
    try {
      const disk: Disk = options.disk ?? new NodeDisk({ waitsForDescriptors, onWarning: warn })
      let pageFile: KeptFile | undefined
      directory = await openDataDirectory({
        dir,
        disk,
        autoRecovery: options.autoRecovery ?? true,
        logCacheBytesMax: limits.logCacheBytesMax,
        ...((options.autoRecovery ?? true) && {
          refetch: { id, address: options.address, members: options.membersSeen ?? [] },
        }),
        reserveBytes: limits.diskReserveBytes,
        retryMs: limits.diskRetryMs,
        snapshotBytesPerSecondMax: limits.snapshotBytesPerSecondMax,
        ...(seams.segmentBytes !== undefined && { segmentBytes: seams.segmentBytes }),
        beforePreparing: () => (pageFile = openPageFile(engine, dir, limits, seams)),
        onWarning: warn,
      })
      const stateMachine = new StateMachine(engine, limits)
      stateMachine.onConfusedNames = { madeByC: warn }
      const pages = pageFile && new PageKeeper(pageFile, directory)
      const restored = await takePossession(directory, { ...options, id, clusterId: seams.clusterId }, warn)
      if (restored.snapshot !== undefined) await restore(directory, stateMachine, pages)
      seams.onOpened?.({ directory, engine })
      const clientBreaks = new Breaks()
      const drain = new Drain(limits.drainMsMax)
      const driver = new RaftDriver({
        id,
        address,
        node: reporter.node,
        directory,
        restored,
        stateMachine,
        drain,
        pages,
        limits,
        snapshotStrategy: checked.snapshotStrategy,
        readConsistency: checked.readConsistency,
        clock: seams.clock ?? bootTimeMs,
        random: Math.random,
        loopIdleMs: seams.loopIdleMs ?? loopIdleMs,
        losesClients: () => clientBreaks.areFrequent,
        lacksDescriptors: () => disk.lacksDescriptors?.() === true,
        credentials,
        ...(seams.createRaft !== undefined && { createRaft: seams.createRaft }),
        onFailure: (error) => {
          const { divergedAt } = stateMachine
          reporter.failure(divergedAt === undefined ? error : directory!.markDiverged(divergedAt, error))
        },
        onWarning: warn,
        onEvent: (event) => {
          if (event.type === 'configuration') fence.admitMembers()
          reporter.event(event)
        },
        onReadsPermitted: (untilMs) => engine.permitReads(untilMs),
      })
      const fence = new Fence(directory, driver)
      const allegiance = new Allegiance(directory, driver)
      directory.releaseEntries()
      await directory.keepVoteSilence(driver.voteSilenceMs)
      const onInternalError = (error: unknown): void =>
        warn(`internal error: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`)
      const executor = new Executor({
        engine,
        replicator: driver,
        drain,
        limits,
        usesWorkers: seams.usesWorkers ?? true,
        onInternalError,
        onSlow: reporter.slow,
      })
      stateMachine.readers = executor
      const dialPlain = options.dial === undefined ? dial : guarded(options.dial)
      const whyNotCertified = credentials && judgeOfPeers(() => certainMembers(driver), credentials)
      const transport = new Transport({
        id: checked.id,
        address: checked.address,
        crc32,
        dial: credentials === undefined ? dialPlain : tlsDial(dialPlain, credentials),
        cluster: directory.cluster,
        whyNotPeer: (peer, cluster) => whyNotCertified?.(peer) ?? allegiance.whyNot(cluster) ?? fence.whyNot(peer.id),
        members: () => driver.configuration().servers,
        messageTimeoutMs: limits.requestTimeoutMs,
        connectTimeoutMs: limits.connectTimeoutMs,
        reconnectMs: limits.reconnectMs,
        // Shorter than the silence after which a majority is missed.
        stallTimeoutMs: limits.electionTimeoutMs / 2,
        sendQueueBytesMax: limits.sendQueueBytesMax,
        progressTimeoutMs: limits.installSnapshotTimeoutMs,
        onMessage: (from, address, message, cluster) => {
          driver.onMessage(from, address, message)
          allegiance.onHeard(from, address, message, cluster)
        },
        arriving: {
          everyMs: Math.min(limits.heartbeatMs, arrivingMsMax),
          tell: (...whose) => driver.onArriving(...whose),
        },
        onSnapshot: (from, address, message, contentBytes, content) =>
          void driver.onSnapshot(from, address, message, contentBytes, content).catch(onInternalError),
        onUnreachable: (to) => driver.onUnreachable(to),
        onGone: (id) => driver.onGone(id),
        onWarning: warn,
      })
      const metadata = { failureDomain: checked.failureDomain, weight: checked.weight }
      const measured = { reporter, startedMs, limits, directory, engine, driver, executor, transport, credentials }
      const metrics = (withStatements = true): NodeMetrics => readMetrics({ ...measured, gateways }, withStatements)
      const handlers = new Handlers({
        engine,
        replicator: driver,
        executor,
        metadata,
        metrics,
        limits,
        findBrokenWays: (others) => transport.findBrokenWays(others),
      })
      const gateways: Gateways = new Gateways({
        asksAddon: seams.asksAddon,
        breaks: clientBreaks,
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
        fence,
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
      throw startFailure(error, dir)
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
   * BAD_OPTION, and keeps what there is, if they cannot be used. What only a handshake shows is found some milliseconds later: then
   * there is a warning, and the files of before are used again.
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
    // Copies: Raft counts its majority by its own.
    const leader = this.#driver.leader()
    return {
      id: this.id,
      leader: leader && { ...leader },
      servers: this.#driver.configuration().servers.map((server) => ({ ...server })),
      ...this.#driver.report.status,
    }
  }

  /**
   * Whether a member with a role does not answer, cannot be connected to, or keeps coming back in vain. Only a leader knows.
   * @internal
   */
  get isSomebodySilent(): boolean {
    return [...this.#hearing().values()].includes(false)
  }

  /** Of each other member with a role. */
  #hearing(): Map<ServerId, boolean> {
    const { report } = this.#driver
    const useless = [...this.#transport.unreached, ...report.stuck()]
    const followers = report.followers().filter(({ role }) => role !== 'spare')
    return new Map(followers.map(({ id, isHeard }) => [id, isHeard && !useless.includes(id)]))
  }

  /**
   * Whether another member says of its disk what may cost it its role. Only a leader knows.
   * @internal
   */
  get isSomeDiskBad(): boolean {
    return this.#driver.report.isSomeDiskBad
  }

  /**
   * Whether the disk of this member has stalled. Of others only a leader knows.
   * @internal
   */
  hasStalled(member: ServerId): boolean {
    return this.#driver.report.hasStalled(member)
  }

  /**
   * Whether the event loop of another member is held most of the time. Only a leader knows.
   * @internal
   */
  isBusy(member: ServerId): boolean {
    return this.#driver.report.isBusy(member)
  }

  /**
   * As in its metrics.
   * @internal
   */
  get cluster(): string | undefined {
    return this.#directory.cluster.name
  }

  /**
   * Whether a recovery has left this member out, and it has not been added since.
   * @internal
   */
  isLeftOut(member: ServerId): boolean {
    return this.#fence.whyNot(member) !== undefined
  }

  /**
   * Whether this member has a role, and is not silent in that sense. Only a leader knows.
   * @internal
   */
  hears(member: ServerId): boolean {
    return this.#hearing().get(member) === true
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

  /**
   * Lets open transactions end (`drainMsMax`), hands leadership over, ends connections, waits for work in flight, releases the
   * directory. Twice is fine.
   */
  close(): Promise<void> {
    this.#closing ??= this.#executor.drain.before(() => this.#close())
    return this.#closing
  }

  async #close(): Promise<void> {
    this.#stopWatchingCertificate?.()
    await this.#handOver()
    await this.#listener.close()
    await this.#driver.finishAlone(this.#handoverMs)
    // The driver, which would tell of a disk that has stalled, looks no more.
    const late = setTimeout(() => this.#warnLate(), stallMsOf(this.#limits)).unref()
    await this.#closeRooms().finally(() => clearTimeout(late))
    this.#reporter.stopped()
  }

  #warnLate(): void {
    const call = this.#directory.oldestCall()
    this.#reporter.warning(
      `this member has not closed yet: it waits ${call === undefined ? 'for its disk or a statement' : `to ${call.what}`}. ` +
        'To kill its process loses nothing that was acknowledged',
    )
  }

  async #closeRooms(): Promise<void> {
    await this.#driver.stop()
    await this.#gateways.closeAll()
    await this.#executor.close()
    await this.#transport.close()
    await this.#driver.whenSnapshotsAreDropped()
    await this.#engine.close()
    await this.#directory.close()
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

/** Undefined: all stay in memory. */
function openPageFile(engine: Engine, dir: string, limits: NodeLimits, seams: NodeSeams): KeptFile | undefined {
  if (limits.databaseMemoryBytesMax === nodeOptions.databaseMemoryBytesMax.default) return undefined
  const { databaseMemoryBytesMax, checkpointFrames } = limits
  return (
    seams.openPageFile?.(engine, checkpointFrames) ?? engine.openPageFile(dir, databaseMemoryBytesMax, checkpointFrames)
  )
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
  return leader === undefined || driver.report.status.disk === 'full' || servers.length < 2 ? [] : [...servers, leader]
}
