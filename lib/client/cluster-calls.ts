/**
 * What a client asks of the cluster itself: who leads, members and their roles, figures, dumps. `Client` documents the
 * calls, and has let each one in. Knows nothing of SQL.
 */
import { badResponse, roles, type ClientRequest, type ResponseType } from '../codec/client-protocol.js'
import { MessageTooLong } from '../codec/message-stream.js'
import { decodeNodeMetrics, type NodeMetrics } from '../codec/node-metrics.js'
import { DqliteError, ifAnswered, toldToCaller } from '../errors.js'
import { whyUnreachable, type DialRules } from '../network/dial.js'
import { checkedFlag, isUint64, ownOptions, refuseUnknown, shown } from '../options.js'
import type { Role, ServerId } from '../raft/types.js'
import { run, type Call, type Executor } from './call-executor.js'
import { callOptionNames, memberCallOptionNames, type CallOptions } from './call-options.js'
import type { AddOptions, DumpedDatabase, LeaderInfo, MemberCallOptions } from './client-options.js'
import { checkedTimeout, Deadline, knownNotSent, nothingHappened, outcomeUnknown } from './deadline.js'
import { isAmong, listOf, membersAt, membersOf, type Discovery, type Member } from './discovery.js'
import type { Lend } from './leases.js'
import { leaderLost, type Pool } from './pool.js'
import type { ResponseOf, Session } from './session.js'

/** A server that becomes a voter catches up first: rounds of up to 50 s (client-protocol §7.10). */
const assignTimeoutMs = 60_000
/** A node that has not said by then who it is, is added without that: only the members have to reach it. */
const newcomerAnswerMsMax = 2000
/** A dump is one message of any size the header can announce. */
const dumpBytesMax = 0x1fff_ffff * 8
/** When so many leaders in a row were lost before they had answered, `dump` and `metrics` fail with the last one's error. */
const readTriesMax = 3

const firstCause = (error: unknown): unknown =>
  error instanceof Error && error.cause !== undefined ? firstCause(error.cause) : error

/** How a client reaches its cluster. */
interface Reach {
  readonly discovery: Discovery
  readonly pool: Pool
  /** For calls that do not say. */
  readonly timeoutMs: number
  /** Ends calls on connections of their own. */
  readonly cut: AbortSignal
  readonly dialRules: DialRules
}

export class ClusterCalls {
  readonly #admin: Pick<Executor, 'database' | 'lease'>
  readonly #reach: Reach

  constructor(step: Lend, reach: Reach) {
    this.#admin = { database: undefined, lease: step }
    this.#reach = reach
  }

  async connect(options: CallOptions): Promise<void> {
    refuseUnknown('connect', options, callOptionNames)
    await run(this.#admin, adminCall('connect', options, { isRead: true }), () => Promise.resolve())
  }

  leader(options: CallOptions): Promise<LeaderInfo> {
    refuseUnknown('leader', options, callOptionNames)
    const call = adminCall('leader', options, { isRead: true })
    return run(this.#admin, call, stillLeads)
  }

  async members(options: MemberCallOptions): Promise<Member[]> {
    options = ownOptions('members', options, memberCallOptionNames)
    const { servers } = await this.#ask({ type: 'cluster', format: 1n }, 'servers', 'members', options)
    // Who is asked by its address may be behind, or of another cluster.
    if (options.address === undefined) this.#reach.discovery.learn(membersOf(servers))
    return membersOf(servers) // the caller's own
  }

  async add(
    server: { readonly id: ServerId | number; readonly address: string; readonly role?: Role },
    addOptions: AddOptions,
  ): Promise<void> {
    const { force, ...options } = ownOptions('add', addOptions, addOptionNames)
    refuseUnknown('a new member', server, newMemberNames)
    const id = serverId(server.id)
    const { address, role = 'voter' } = server
    checkRole(role)
    checkAddress(address)
    if (checkedFlag('force', force) !== true) await this.#checkNewcomer(id, address, options)
    await this.#tell({ type: 'add', id, address }, 'add', options)
    try {
      if (role !== 'spare') await this.assign(id, role, options)
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      const { code, message, wire } = error
      const text = `${message}; it has been added as a spare, and assign goes on from there`
      throw toldToCaller(
        new DqliteError(code, text, { cause: error, retry: 'unknown', ...(wire !== undefined && { wire }) }),
      )
    }
    this.#reach.discovery.learnOne({ id, address, role })
  }

  /**
   * A leader takes whom it is told, and the entries of two logs that have the same index and term pass for the same. Not every
   * cluster has an id, and a recovery keeps it (decision 36).
   */
  async #checkNewcomer(id: ServerId, address: string, options: CallOptions): Promise<void> {
    const why = whyUnreachable(address, this.#reach.dialRules)
    if (why !== undefined)
      throw new DqliteError(
        'BAD_PARAMETER',
        `${why}. If the members dial in a way of their own, option force (--force) adds it`,
      )
    const timeoutMs = Math.min(newcomerAnswerMsMax, checkedTimeout(options.timeoutMs ?? this.#reach.timeoutMs))
    const said = await this.#askNewcomer({ ...options, address, timeoutMs })
    if (said === undefined) return
    const [figures, theirs] = said
    const ours = theirs.length === 0 ? [] : await this.members(options)
    if (theirs.length > 0 && !theirs.some((each) => isAmong(ours, each)))
      throw new DqliteError(
        'BAD_PARAMETER',
        `the node at ${address} belongs to another cluster, is one of its own, or was removed long ago: of its members (${listOf(theirs)}) none is one here. ` +
          'Check the address. If it is to join, it needs an empty directory (keep the old one: it may be the only copy of its data), and another id than 1, which founds a cluster',
      )
    if (figures !== undefined && figures.id !== String(id))
      throw new DqliteError('BAD_PARAMETER', `the node at ${address} has the id ${figures.id}, not ${id}`)
    // It would follow, and never be elected: votes go to the address that it announces.
    if (figures !== undefined && figures.address !== address)
      throw new DqliteError(
        'BAD_PARAMETER',
        `the node at ${address} calls itself ${figures.address}, and the others would answer it there: add it under that address, or start it with this one. If all reach it under both, option force (--force) adds it`,
      )
    // Members in common prove nothing: a founder that has founded anew, or was recovered, is one. A present member the leader refuses.
    if (theirs.length > 0 && !ours.some((each) => each.id === id))
      throw new DqliteError(
        'BAD_PARAMETER',
        `the node at ${address} has a log already, and it may not fit this cluster's: start it with an empty directory. ` +
          'If this cluster was founded anew or recovered since, keep the old one: it may be the only copy of the data. ' +
          'Only if the node was merely removed from here, option force (--force) adds it as it is',
      )
  }

  /** Undefined: it does not answer. Who answers one question must answer both: a lost answer would pass for "no log". */
  async #askNewcomer(call: MemberCallOptions): Promise<[NodeMetrics | undefined, Member[]] | undefined> {
    const [figures, theirs] = await Promise.all([
      ifAnswered(this.metrics(call).then((value) => ({ value }))), // C dqlite's answer is that it has none
      ifAnswered(this.members(call)),
    ])
    if (figures === undefined && theirs === undefined) return undefined
    return [figures === undefined ? await this.metrics(call) : figures.value, theirs ?? (await this.members(call))]
  }

  assign(id: ServerId | number, role: Role, options: CallOptions): Promise<void> {
    checkRole(role)
    options = ownOptions('assign', options, callOptionNames)
    const timeoutMs = options.timeoutMs ?? Math.max(assignTimeoutMs, this.#reach.timeoutMs)
    return this.#tell({ type: 'assign', id: serverId(id), role }, 'assign', { ...options, timeoutMs })
  }

  remove(id: ServerId | number, options: CallOptions): Promise<void> {
    return this.#tell({ type: 'remove', id: serverId(id) }, 'remove', options)
  }

  async transfer(id: ServerId | number | undefined, options: CallOptions): Promise<void> {
    const request = { type: 'transfer', id: id === undefined ? 0n : serverId(id) } as const
    await this.#tell(request, 'transfer', options)
    const former = this.#reach.discovery.leader
    if (former !== undefined) this.#reach.pool.dropServer(former)
  }

  async describe(options: MemberCallOptions): Promise<{ failureDomain: bigint; weight: bigint }> {
    const { failureDomain, weight } = await this.#ask({ type: 'describe', format: 0n }, 'metadata', 'describe', options)
    return { failureDomain, weight }
  }

  async metrics(options: MemberCallOptions): Promise<NodeMetrics | undefined> {
    options = ownOptions('metrics', options, memberCallOptionNames)
    return this.#readFrom(options, async (address) => {
      const json = await this.#at(address, 'metrics', options, (session, deadline) => session.metrics(deadline))
      return json === undefined ? undefined : badResponse(`the metrics of ${address}`, () => decodeNodeMetrics(json))
    })
  }

  async weight(weight: bigint | number, options: MemberCallOptions): Promise<void> {
    if (!isUint64(weight))
      throw new DqliteError('BAD_PARAMETER', `weight ${shown(weight)} is no whole number from 0 to 2^64 - 1`)
    await this.#ask({ type: 'weight', weight: BigInt(weight) }, 'empty', 'weight', options)
  }

  async dump(name: string | undefined, options: MemberCallOptions): Promise<DumpedDatabase> {
    if (typeof name !== 'string') throw new DqliteError('BAD_OPTION', 'dump needs the name of a database')
    options = ownOptions('dump', options, memberCallOptionNames)
    // A long time limit is meant for the bytes: a leader is looked for no longer than by any call.
    const searchMs = Math.min(options.timeoutMs ?? Infinity, this.#reach.timeoutMs)
    return this.#readFrom({ ...options, timeoutMs: searchMs }, async (address) => {
      const request = { type: 'dump', name, isForLeader: options.address === undefined } as const
      try {
        const { files } = await this.#askAt(address, request, 'files', 'dump', options, dumpBytesMax)
        const content = (file: string): Uint8Array =>
          files.find((each) => each.name === file)?.content ?? new Uint8Array()
        return { main: content(name), wal: content(`${name}-wal`), address }
      } catch (error) {
        const first = firstCause(error)
        if (first instanceof MessageTooLong)
          throw new DqliteError(
            'TOO_BIG',
            `database ${name} has ${first.bodyBytes} bytes, and a dump less than 4 GiB: use .dump --in-parts of dqlite shell`,
          )
        const isUnknown = error instanceof DqliteError && error.code === 'UNKNOWN_DATABASE'
        throw isUnknown ? new DqliteError(error.code, `${address} has no database ${name}`) : error
      }
    })
  }

  // ------------------------------------------------------------------------------------------------ single requests

  /**
   * A request that the leader alone serves and that changes something. BUSY means that another change is under way, of an
   * App that manages roles perhaps, or that a voter has to catch up first: nothing has happened, and the end of that is
   * waited for.
   */
  async #tell(request: ClientRequest, what: string, options: CallOptions): Promise<void> {
    refuseUnknown(what, options, callOptionNames)
    const call = { ...adminCall(what, options, { isRead: false }), retryBusy: true }
    try {
      await run(this.#admin, call, async (session, deadline) => {
        if (request.type === 'remove' || (request.type === 'assign' && request.role !== 'voter'))
          await refuseOnlyVoter(request.id, session, deadline).catch((error: unknown) => {
            throw knownNotSent(error)
          })
        await session.request(request, 'empty', deadline)
      })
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
    if (address !== undefined) return this.#askAt(address, request, expected, what, options)
    // The one that changes something says all of it, and can be said again.
    const call = { ...adminCall(what, options, { isRead: request.type !== 'weight' }), isRepeatable: true }
    return run(this.#admin, call, async (session, deadline) => {
      // Who led when the session was made would go on answering, also as a spare that hears of no change any more.
      await stillLeads(session, deadline)
      return session.request(request, expected, deadline)
    })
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
  async #readFrom<T>(options: MemberCallOptions, read: (address: string) => Promise<T>): Promise<T> {
    const { address: named, ...search } = options
    if (named !== undefined) return read(named)
    for (let tries = 1; ; tries++) {
      const { address } = await this.leader(search)
      try {
        return await read(address)
      } catch (error) {
        const isLost = error instanceof DqliteError && (leaderLost.has(error.code) || error.code === 'NO_CONNECTION')
        if (!isLost || tries === readTriesMax) throw error
        this.#reach.pool.dropServer(address)
      }
    }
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
    const timeoutMs = options.timeoutMs ?? this.#reach.timeoutMs
    checkAddress(address)
    const deadline = new Deadline({ timeoutMs, signals: [options.signal, this.#reach.cut], what })
    try {
      const session = await this.#reach.discovery.connectTo(address, deadline, messageBytesMax)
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

async function stillLeads(session: Session, deadline: Deadline): Promise<LeaderInfo> {
  const { id, address } = await session.request({ type: 'leader' }, 'server', deadline)
  if (address !== session.address) throw new DqliteError('NOT_LEADER', `${session.address} does not lead any more`)
  return { id, address }
}

/** A leader of C dqlite would do it, and nobody would lead any more; ours refuses in words that mean something else, too. */
async function refuseOnlyVoter(id: ServerId, session: Session, deadline: Deadline): Promise<void> {
  const servers = await membersAt(session, deadline)
  const [voter, ...others] = servers.filter(({ role }) => role === 'voter')
  if (voter?.id !== id || others.length > 0) return
  await stillLeads(session, deadline) // the list of who does not may be old
  const text = `${voter.address} is the only voter, and a cluster needs one: make another member a voter first (of two Apps: close this one, which hands over, and ask the other)`
  throw new DqliteError('BAD_PARAMETER', text)
}

function adminCall(what: string, options: CallOptions, { isRead }: { isRead: boolean }): Call {
  return { what, isRead, isRepeatable: isRead, timeoutMs: options.timeoutMs, signal: options.signal }
}

/** The few words in which leaders, C's too, refuse a change (client-protocol §7.9 to §7.12), and what is meant. */
const refusals: Readonly<Record<string, (id: string) => string>> = {
  'remove: server ID is not valid': (id) => `no member has the id ${id}`,
  'assign: Resource not found': (id) => `no member has the id ${id}, or it has that role already`,
  'assign: no connection to remote server available': (id) =>
    `member ${id} could not be reached, or did not catch up with the others, or its disk is full or stalled; it is no voter. Assigned again, it goes on from where it is`,
  'transfer: Resource not found': () => 'there is nobody to hand over to: no other member is a voter',
  'transfer: server ID is not valid': (id) => `member ${id} leads already, or no voter has that id`,
}

function inWords(error: unknown, request: ClientRequest): unknown {
  if (!(error instanceof DqliteError) || !('id' in request)) return error
  // The leader has given up, but cannot take back that it has told the other to campaign (decision 9).
  if (request.type === 'transfer' && error.message === 'leadership transfer failed')
    return toldToCaller(
      outcomeUnknown(error, 'nobody has taken over in time; one who was asked still may, when it goes on'),
    )
  const words = refusals[`${request.type}: ${error.message}`]?.(String(request.id))
  if (words === undefined) return error
  return toldToCaller(new DqliteError(error.code, words, error.wire === undefined ? {} : { wire: error.wire }))
}

const addOptionNames: Readonly<Record<keyof AddOptions, true>> = { ...callOptionNames, force: true }
const newMemberNames = { id: true, address: true, role: true } as const

function checkRole(role: Role): void {
  if (!roles.includes(role))
    throw new DqliteError('BAD_PARAMETER', `role ${String(role)} is none of ${roles.join(', ')}`)
}

function checkAddress(address: unknown): void {
  if (typeof address !== 'string' || address === '')
    throw new DqliteError('BAD_PARAMETER', `the address of a member is ${shown(address)}; it must be host:port`)
}

function serverId(id: ServerId | number): ServerId {
  if (typeof id === 'number' && !Number.isSafeInteger(id))
    throw new DqliteError('BAD_PARAMETER', `server id ${id} is no whole number within 2^53; give it as a bigint`)
  if (!isUint64(id) || BigInt(id) === 0n)
    throw new DqliteError('BAD_PARAMETER', `server id ${shown(id)} is no whole number from 1 to 2^64 - 1`)
  return BigInt(id)
}
