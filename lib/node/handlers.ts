/**
 * What each request of the client protocol means on this node: who may ask, what is checked in which order, and with
 * which code and text it is refused (client-protocol §5, §7, §8). One function per request.
 * Does not know bytes of bodies (codec), sockets (gateway), nor how statements take turns (executor).
 */
import {
  asksForFeatures,
  encodeResponse,
  knowsBatch,
  knowsPositions,
  metricsFormat,
  waysFormat,
  readsAtFollower,
  refusesQuotedTexts,
  requestBytesMask,
  type Request,
} from '../codec/client-protocol.js'
import type { BrokenWay, NodeMetrics } from '../codec/node-metrics.js'
import type { Engine } from '../engine/engine.js'
import { DqliteError, errorKinds } from '../errors.js'
import type { NodeLimits } from '../options.js'
import type { ConfigurationChange, Server, ServerId } from '../raft/types.js'
import { Batch } from './batch.js'
import type { DatabaseHandle } from './database-handle.js'
import type { Responder } from './responder.js'
import type { Executor } from './executor.js'
import { OpenDumps } from './open-dumps.js'
import type { Release } from './pipeline.js'
import type { Replicator } from './replicator.js'
import { failures } from './request-failures.js'

/** What handlers see of a client connection. */
export interface Client extends Responder {
  /** Began with the legacy protocol word: LEADER is answered without id. */
  readonly isLegacy: boolean
  /** A larger request ends its connection. */
  readonly requestBytesMax: number
  clientId: bigint
  /** The one database of the connection; may have been closed by a loss of leadership. */
  handle: DatabaseHandle | undefined
  /** Called if the connection ends before the request does. */
  onGone: (() => void) | undefined
  /** Of an answer that `answer` ends. `next` runs in a turn of its own, once the memory is the caller's again. */
  piece(bytes: Uint8Array, next: () => void): void
  /** Ends the connection, for the sake of others. */
  drop(): void
}

/** This node's failure domain and weight, as DESCRIBE tells them; WEIGHT changes the weight until the next start. */
export interface NodeMetadata {
  failureDomain: number | bigint
  weight: number | bigint
  /** Why DESCRIBE is refused. */
  refusal?: string | undefined
}

export interface HandlersOptions {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly executor: Executor
  readonly metadata: NodeMetadata
  readonly metrics: () => NodeMetrics
  readonly limits: Pick<NodeLimits, 'oldPagesBytesMax'>
  /** Never rejects. */
  readonly findBrokenWays: (others: readonly Server[]) => Promise<BrokenWay[]>
}

/** Advertised to clients; no client sends heartbeats and no server waits for them (§1.3). */
const heartbeatTimeoutMs = 15_000

/** Pieces of a dump: one is in memory per client that dumps. */
const dumpPieceBytes = 256 * 1024

/** WATCH is answered after so long, whatever it asks for. */
const watchMsMax = 60_000

const notFollowing = 'this member answers no queries now: it leads, gets a snapshot, or has another term'
const sayNotLeader = (client: Client, text = failures.notLeader.message): void =>
  client.failure(errorKinds.NOT_LEADER.wire, text)

type Served = Exclude<Request, { type: 'connect' }>

/** What only a leader serves, and the question who that is. Membership words its refusal itself. */
const waitsForHandover: ReadonlySet<Request['type']> = new Set([
  'exec',
  'query',
  'execSql',
  'querySql',
  'prepare',
  'batch',
  'open',
  'position',
  'watch',
  'leader',
])

/**
 * The rest of a request that waits, unless its client has left by then. Nothing of that one is kept: no limit counts its bytes any
 * more, and it may come again and again. Closures of one function share what they keep, so the caller's must not wait, too.
 */
function later<Args extends unknown[]>(asker: Client, rest: (...args: Args) => void): (...args: Args) => void {
  let waiting: { readonly client: Client; readonly run: typeof rest } | undefined = { client: asker, run: rest }
  asker.onGone = () => (waiting = undefined)
  return (...args) => {
    if (waiting === undefined) return
    const { client, run } = waiting
    client.onGone = undefined
    try {
      run(...args)
    } catch (error) {
      client.fail(error)
    }
  }
}

export class Handlers {
  readonly #engine: Engine
  readonly #replicator: Replicator
  readonly #executor: Executor
  readonly #metadata: NodeMetadata
  readonly #metrics: () => NodeMetrics
  readonly #findBrokenWays: HandlersOptions['findBrokenWays']
  readonly #dumps: OpenDumps

  constructor(options: HandlersOptions) {
    this.#engine = options.engine
    this.#replicator = options.replicator
    this.#executor = options.executor
    this.#metadata = options.metadata
    this.#metrics = options.metrics
    this.#findBrokenWays = options.findBrokenWays
    this.#dumps = new OpenDumps(options.engine, options.limits.oldPagesBytesMax)
  }

  /** Starts the request; its answer comes through `client`, at once or later. `body` holds the parameters. */
  handle(client: Client, request: Served, body: Uint8Array): void {
    if (this.#replicator.isHandingOver && waitsForHandover.has(request.type)) return this.#park(client, request, body)
    switch (request.type) {
      case 'exec':
      case 'query':
        this.#statement(client, request, body)
        return
      case 'execSql':
      case 'querySql':
        this.#sql(client, request, body)
        return
      case 'prepare': {
        const handle = this.#leaderHandle(client, request.databaseId === 0n)
        handle?.prepare(client, request.sql, request.schema)
        return
      }
      case 'batch': {
        const handle = this.#leaderHandle(client, request.databaseId === 0n)
        if (handle !== undefined)
          new Batch(client, handle, request.statements, body, this.#executor.keptAnswers).start()
        return
      }
      case 'position':
        if (!this.#replicator.isLeader) sayNotLeader(client)
        else this.#whenCurrent(client, () => client.answer(encodeResponse.position(this.#replicator.position())))
        return
      case 'reach':
        client.onGone = this.#replicator.following.reach(request, (isReached) =>
          isReached ? client.answer(encodeResponse.empty()) : sayNotLeader(client, notFollowing),
        )
        return
      case 'watch':
        this.#watch(client, request.version, request.waitMs)
        return
      case 'finalize':
        this.#finalize(client, request.databaseId, request.statementId)
        return
      case 'leader':
        this.#leader(client)
        return
      case 'client':
        client.clientId = request.id
        client.answer(encodeResponse.welcome(heartbeatTimeoutMs))
        return
      case 'open':
        this.#open(client, request.name, request.flags)
        return
      case 'interrupt':
        // Nothing runs when it gets here (§9.7); what runs is interrupted by the gateway.
        client.handle?.onAnswerSkipped()
        client.answer(encodeResponse.empty())
        return
      case 'add':
        this.#add(client, request.id, request.address)
        return
      case 'assign':
        // Above 2 there is no role; C makes it stand-by by a slip (§5, §19.10).
        if (request.role === undefined) client.failure(errorKinds.SQLITE_ERROR.wire, 'server role is not valid')
        else this.#change(client, { type: 'assign', id: request.id, role: request.role })
        return
      case 'remove':
        this.#change(client, { type: 'remove', id: request.id })
        return
      case 'transfer':
        this.#transfer(client, request.id === 0n ? undefined : request.id)
        return
      case 'cluster':
        this.#cluster(client, request.format)
        return
      case 'dump':
        if (this.#replicator.isLeader) this.#whenCurrent(client, () => this.#dump(client, request.name))
        else if (request.isForLeader !== true) this.#dump(client, request.name)
        else if (this.#replicator.isHandingOver) this.#park(client, request, body)
        else sayNotLeader(client)
        return
      case 'describe':
        if (request.format !== 0n) client.failure(errorKinds.PROTOCOL.wire, 'bad format version')
        else if (this.#metadata.refusal !== undefined)
          client.failure(errorKinds.SQLITE_ERROR.wire, this.#metadata.refusal)
        else client.answer(encodeResponse.metadata(this.#metadata.failureDomain, this.#metadata.weight))
        return
      case 'weight':
        this.#metadata.weight = request.weight
        client.answer(encodeResponse.empty())
        return
    }
  }

  /**
   * While leadership changes hands, which takes milliseconds, requests wait: then they are served here, or refused by a
   * node that can say who leads. Refused at once (§7.12), they would be repeated against nobody.
   */
  #park(client: Client, request: Served, body: Uint8Array): void {
    this.#replicator.afterHandover(later(client, () => this.handle(client, request, body)))
  }

  // ---------------------------------------------------------------------------------------------- SQL

  /** Checks of §7.5 in their order: leader, database. `undefined`: answered. */
  #leaderHandle(client: Client, isDatabase0: boolean): DatabaseHandle | undefined {
    if (!this.#replicator.isLeader && client.handle?.isAtFollower !== true) {
      sayNotLeader(client)
      return undefined
    }
    return this.#openHandle(client, isDatabase0)
  }

  #openHandle(client: Client, isDatabase0: boolean): DatabaseHandle | undefined {
    const handle = client.handle
    if (handle === undefined || handle.isClosed || !isDatabase0) {
      client.failure(errorKinds.NOT_FOUND.wire, 'no database opened')
      return undefined
    }
    return handle
  }

  #statement(client: Client, request: Extract<Request, { type: 'exec' | 'query' }>, body: Uint8Array): void {
    const handle = this.#leaderHandle(client, request.databaseId === 0)
    if (handle === undefined) return
    const statement = handle.statements.get(request.statementId)
    if (statement === undefined) client.failure(errorKinds.NOT_FOUND.wire, 'no statement with the given id')
    else if (request.type === 'exec') handle.exec(client, statement, body, request.params, request.schema)
    else handle.query(client, statement, body, request.params, request.schema)
  }

  #sql(client: Client, request: Extract<Request, { type: 'execSql' | 'querySql' }>, body: Uint8Array): void {
    const handle = this.#leaderHandle(client, request.databaseId === 0n)
    if (handle === undefined) return
    if (request.type === 'execSql') handle.execSql(client, request.sql, body, request.params, request.schema)
    else handle.querySql(client, request.sql, body, request.params, request.schema)
  }

  /** Never "not leader": our client takes that for the last word of a member that stops (`Gateway.close`). */
  #finalize(client: Client, databaseId: number, statementId: number): void {
    const handle = this.#openHandle(client, databaseId === 0)
    if (handle === undefined) return
    const sql = handle.statements.text(statementId)
    const statement = handle.statements.remove(statementId)
    if (statement === undefined) return client.failure(errorKinds.NOT_FOUND.wire, 'no statement with the given id')
    handle.connection.recycle(sql!, statement)
    client.answer(encodeResponse.empty())
  }

  #open(client: Client, name: string, flags: bigint): void {
    const isAtFollower = (flags & readsAtFollower) !== 0n
    if (isAtFollower && !this.#replicator.following.admit()) return sayNotLeader(client, notFollowing)
    if (!isAtFollower && !this.#replicator.isLeader) return sayNotLeader(client)
    if (client.handle !== undefined && !client.handle.isClosed)
      return client.failure(errorKinds.BUSY.wire, 'a database for this connection is already open')
    client.handle = this.#executor.open(name, isAtFollower)
    const asks = (flags & asksForFeatures) !== 0n
    if (asks) client.handle.connection.serveOurClient()
    if ((flags & refusesQuotedTexts) !== 0n) client.handle.connection.refuseQuotedTexts()
    client.answer(
      encodeResponse.db(0, asks ? knowsBatch | knowsPositions | (client.requestBytesMax & requestBytesMask) : 0),
    )
  }

  /** The version of a database is the index of its newest entry; it is told when a query would see that. */
  #watch(client: Client, version: number, waitMs: number): void {
    if (!this.#replicator.isLeader) return sayNotLeader(client)
    const lane = this.#openHandle(client, true)?.lane
    if (lane === undefined) return
    const stopWaiting = (): void => {
      clearTimeout(timer)
      lane.watchers.delete(answer)
    }
    const answer = (): void => {
      stopWaiting()
      const { tip } = lane
      const tell: Release = (error) => (error ? client.fail(error) : client.answer(encodeResponse.version(tip)))
      // Thousands may wait for the same commit: they are told in the clients' share of the loop.
      const tellInLine: Release = (error) => client.later(later(client, () => tell(error)))
      this.#replicator.hold(tip, later(client, tellInLine))
    }
    const timer = setTimeout(answer, Math.min(waitMs, watchMsMax))
    if (lane.tip !== version || waitMs === 0) return answer()
    lane.watchers.add(answer)
    client.onGone = stopWaiting
  }

  // ---------------------------------------------------------------------------------------------- cluster

  /** §7.1: only who is a voter in its own configuration names a leader; the oldest clients are told in any case. */
  #leader(client: Client): void {
    const leader = this.#replicator.leader()
    if (client.isLegacy) return client.answer(encodeResponse.serverLegacy(leader?.address ?? ''))
    const isVoter = this.#replicator
      .configuration()
      .servers.some(({ id, role }) => id === this.#replicator.id && role === 'voter')
    if (leader === undefined || !isVoter) client.answer(encodeResponse.server(0n, ''))
    else client.answer(encodeResponse.server(leader.id, leader.address))
  }

  #cluster(client: Client, format: bigint): void {
    if (format === metricsFormat) return client.answer(encodeResponse.metrics(JSON.stringify(this.#metrics())))
    if (format === waysFormat) return this.#ways(client)
    if (format !== 0n && format !== 1n) return client.failure(errorKinds.PARSE.wire, 'unrecognized cluster format')
    client.answer(encodeResponse.servers(this.#replicator.configuration().servers, format === 0n ? 0 : 1))
  }

  #ways(client: Client): void {
    const { servers } = this.#replicator.configuration()
    const others = servers.filter(({ id, role }) => role === 'voter' && id !== this.#replicator.id)
    const answer = (brokenWays: BrokenWay[]): void =>
      client.answer(encodeResponse.metrics(JSON.stringify({ ...this.#metrics(), brokenWays })))
    void this.#findBrokenWays(others).then(later(client, answer))
  }

  /** While leadership is handed over the replicator refuses in Raft's own words (§7.9). */
  #refuseMembership(client: Client): boolean {
    if (this.#replicator.isLeader || this.#replicator.isTransferring) return false
    sayNotLeader(client)
    return true
  }

  /** Raft would commit what no log is read with again: every member would stop for good. */
  #add(client: Client, id: bigint, address: string): void {
    if (this.#refuseMembership(client)) return
    if (id === 0n) return client.failure(errorKinds.SQLITE_ERROR.wire, 'server ID is not valid')
    this.#change(client, { type: 'add', id, address })
  }

  #change(client: Client, change: ConfigurationChange): void {
    if (this.#refuseMembership(client)) return
    const replicator = this.#replicator
    const propose = (): Promise<void> => this.#propose(change)
    const takesVote = change.type === 'remove' || (change.type === 'assign' && change.role !== 'voter')
    const leaves = takesVote && change.id === replicator.id && !replicator.mustKeepVote
    this.#answerEmpty(client, leaves ? this.#afterDrain(undefined, propose) : propose())
  }

  /** Raft refuses until a new leader has committed something. C dqlite does not, so go-dqlite asks only once after its handover. */
  #propose(change: ConfigurationChange): Promise<void> {
    const replicator = this.#replicator
    const propose = (): Promise<void> => replicator.change(change)
    if (!replicator.needsBarrier) return propose()
    return propose().catch((error: unknown) => {
      if (!(error instanceof DqliteError) || error.code !== 'BUSY') throw error
      // Without the barrier, too: Raft says best why not.
      return replicator.barrier().then(propose, propose)
    })
  }

  #transfer(client: Client, to: ServerId | undefined): void {
    if (this.#refuseMembership(client)) return
    const transfer = (): Promise<void> => this.#replicator.transfer(to)
    this.#answerEmpty(client, this.#afterDrain(to, transfer))
  }

  /** Nobody is kept waiting for what Raft is going to refuse. `heir` undefined: any other voter. */
  #afterDrain(heir: ServerId | undefined, leave: () => Promise<void>): Promise<void> {
    const { servers } = this.#replicator.configuration()
    const hasHeir = servers.some(
      ({ id, role }) => role === 'voter' && id !== this.#replicator.id && id === (heir ?? id),
    )
    return hasHeir ? this.#executor.drain.before(leave) : leave()
  }

  #answerEmpty(client: Client, done: Promise<void>): void {
    done.then(
      () => {
        client.answer(encodeResponse.empty())
      },
      (error: unknown) => {
        client.fail(error)
      },
    )
  }

  // ---------------------------------------------------------------------------------------------- reads without SQL

  /** A backup from the leader, or a position, is a read: it must have all that was acknowledged, also right after an election. */
  #whenCurrent(client: Client, read: () => void): void {
    const replicator = this.#replicator
    if (!replicator.needsBarrier && replicator.mayAnswerRead) return read()
    const goOn: Release = (error) => {
      if (error === undefined) read()
      else if (error.code === 'DATABASE_FULL') client.fail(error)
      else sayNotLeader(client)
    }
    this.#confirm(later(client, goOn))
  }

  #confirm(goOn: Release): void {
    const replicator = this.#replicator
    const confirm = (): void => replicator.confirm((error) => setImmediate(goOn, error))
    if (replicator.needsBarrier) replicator.barrier().then(confirm, goOn)
    else confirm()
  }

  /** §7.14: the committed view of this node, whoever leads: the merged image, then an empty write-ahead log. */
  #dump(client: Client, name: string): void {
    const database = this.#engine.find(name)
    if (database === undefined) throw new DqliteError('UNKNOWN_DATABASE', 'database does not exists')
    if (database.isArriving)
      throw new DqliteError('BUSY', 'this member is receiving the database: try again later, or ask the leader')
    const image = database.openImage()
    let left = image.byteLength
    let heads: Buffer[]
    try {
      heads = encodeResponse.filesHeads([
        { name, byteLength: left },
        { name: `${name}-wal`, byteLength: 0 },
      ])
    } catch (cause) {
      image.close()
      throw new DqliteError('TOO_BIG', `${name} has ${left} bytes, and no message is as long as 32 GiB`, { cause })
    }
    const [head, tail] = heads as [Buffer, Buffer]
    const dump = { database, image, end: () => client.drop() }
    this.#dumps.add(dump)
    const close = (): void => {
      if (!this.#dumps.remove(dump)) return
      client.onGone = undefined
      image.close()
    }
    client.onGone = close
    const piece = Buffer.allocUnsafeSlow(Math.min(left, dumpPieceBytes))
    // One in a turn of the loop, each in the memory of the last: fresh memory for a gigabyte is work for the collector.
    const send = (): void => {
      if (!this.#dumps.has(dump)) return
      this.#dumps.onTaken(dump)
      try {
        const length = image.read(piece)
        if (length === 0) throw new DqliteError('DATA_CORRUPT', `the image of ${name} ends ${left} bytes early`)
        left -= length
        client.piece(piece.subarray(0, length), left > 0 ? send : end)
      } catch (error) {
        close()
        // The message is cut in the middle: only the end of the connection can say so.
        client.abort(error)
      }
    }
    const end = (): void => {
      if (!this.#dumps.has(dump)) return
      close()
      client.answer(tail)
    }
    client.piece(head, send)
  }
}
