/**
 * Finds the leader and opens sessions with it: asks several servers at once, follows their hints, remembers the last
 * leader, learns the member list. Where a member is in this process, its leader comes first. Does not know what the
 * sessions are for.
 *
 *   remembered leader ── names itself ─────────────────────────────► session
 *          │ no                                                         ▲
 *          ▼                                                            │ the first that names itself; others are cut
 *   search: ask every known address (at most 10 at once) ── names B ─► ask B once
 *          ▲                                  │ nobody
 *          └────────── back off ◄─────────────┘      until the caller's deadline: NO_LEADER, with what each one said
 */
import { decodeNodeMetrics } from '../codec/node-metrics.js'
import { DqliteError, messageOf } from '../errors.js'
import type { DialOptions, Wire } from '../network/dial.js'
import { bootstrapIds } from '../options.js'
import type { Role, ServerId } from '../raft/types.js'
import { AbortReason, Deadline, Latch, backoffMs } from './deadline.js'
import { Session, type Dial, type ResponseOf } from './session.js'

/** A member as the cluster lists it. */
export interface Member {
  readonly id: ServerId
  readonly address: string
  readonly role: Role
}

export function membersOf(servers: ResponseOf<'servers'>['servers']): Member[] {
  return servers.map(({ id, address, role }) => ({ id, address, role: role ?? 'spare' }))
}

/** As the server of this session knows them. */
export async function membersAt(session: Session, deadline: Deadline): Promise<Member[]> {
  const { servers } = await session.request({ type: 'cluster', format: 1n }, 'servers', deadline)
  return membersOf(servers)
}

/** Ids alone would not tell members of two clusters apart: all founders have the same. */
export const isAmong = (
  members: readonly Pick<Member, 'id' | 'address'>[],
  one: Pick<Member, 'id' | 'address'>,
): boolean => members.some(({ id, address }) => id === one.id && address === one.address)

const rank = { voter: 0, standby: 1, spare: 2 } as const

/** Voters first: machines that were replaced stay in the list as spares, at its top, and each may take its time not to answer. */
const votersFirst = <T extends Pick<Member, 'role'>>(members: readonly T[]): T[] =>
  members.toSorted((a, b) => rank[a.role] - rank[b.role])

export const addressesToAsk = (members: readonly Pick<Member, 'address' | 'role'>[]): string[] =>
  votersFirst(members).map(({ address }) => address)

/** For messages. */
export const listOf = (members: readonly Pick<Member, 'id' | 'address'>[]): string =>
  members.map(({ id, address }) => `${id} (${address})`).join(', ')

export interface DiscoveryOptions {
  readonly addresses: readonly string[]
  readonly dial: Dial
  readonly probeTimeoutMs: number
  readonly messageBytesMax: number
  /** See `needsMembers`. Default: never. */
  readonly membersAgeMsMax?: number | undefined
  /** The member in this process: reached without a socket. */
  readonly neighbour?: Neighbour | undefined
  /** Default: a search begins at once. */
  readonly searches?: SearchLine | undefined
}

/** Known to be, by the `cluster` in the metrics of each. */
export const areOtherClusters = (one: string | undefined, other: string | undefined): boolean =>
  one !== undefined && other !== undefined && one !== other

/** A member in the same process, by the name that the cluster has for it. */
export interface Neighbour {
  readonly address: string
  /** Undefined: it has stopped. */
  connect(): Wire | undefined
  /** Whom it follows, or itself. */
  leader(): string | undefined
  /** Addresses of the members that it knows of: a spare follows nobody, and those of the start may be gone. */
  members(): readonly string[]
  /** Itself and all whom it has known as members, lately or by its log; none while it is new. */
  known?(): readonly Pick<Member, 'id' | 'address'>[]
  /** The id of its cluster, as in its metrics. */
  cluster?(): string | undefined
  /** By a recovery: if that one leads, it is the old cluster, which has all the members that this one knows of. */
  isLeftOut?(id: Member['id']): boolean
}

const probesMax = 10
/** Of one `SearchLine`; more wait, first come first served. */
const searchesMax = 64
/** Members that are remembered beside the addresses the caller gave. */
const membersMax = 1000
/** Servers, which may name ever new ones, of which a search keeps connection and answer; others are dialled again, and not told of. */
const keptMax = 100
const backoff = { firstMs: 50, maxMs: 500 }
/** Why questions end to which nobody waits for the answer. One for all, as nobody looks at it: an error costs its stack. */
const unwanted = new AbortReason('ABORTED', 'the answer is not needed any more')
/** A round does not wait longer than this for servers that do not answer: they may still win in the next one. */
const roundMs = 500
/** Of a search; until then it is taken for a change of leader among those that we know. */
const listsAfterMs = 1000

interface Asked {
  readonly session: Session
  /** The leader it names, undefined for none. */
  readonly leader: string | undefined
}

/** `known`: a session with this server that may be used for it. */
type Ask = (address: string, deadline: Deadline, known: Session | undefined) => Promise<Asked>

export class Discovery {
  readonly #options: DiscoveryOptions
  #members: readonly Member[] = []
  #listedAtMs = -Infinity
  #leader: string | undefined
  /** Whoever it was that disappointed last, until the member in this process names another leader. */
  #former: string | undefined
  #search: Search | undefined
  /** Asked since a leader was last found, and without an answer; the longest ago first. */
  readonly #unanswered = new Set<string>()
  /** How often each of the caller's addresses was asked since then: it may be a name for several servers. */
  readonly #rotations = new Map<string, number>()
  #searchMsMax: number | undefined
  readonly #closed = new AbortController()

  constructor(options: DiscoveryOptions) {
    this.#options = options
  }

  /** Nobody is asked any more who leads; those who wait for it fail. */
  close(): void {
    this.#closed.abort(unwanted)
    this.#search?.fail(closed())
  }

  /** From now on a search that goes on for so long ends in `close`. */
  closeAfterSearchOf(ms: number): void {
    this.#searchMsMax = ms
    this.#limitSearch()
  }

  #limitSearch(): void {
    if (this.#searchMsMax !== undefined) this.#search?.limit(this.#searchMsMax, () => this.close())
  }

  /** The server that led last time. */
  get leader(): string | undefined {
    return this.#leader
  }

  /** Forgets the leader, if it is still the one that disappointed. */
  forget(address: string): void {
    this.#former = address
    if (this.#leader === address) this.#leader = undefined
  }

  /**
   * The leader that the member in this process has, unless it has disappointed since. Nobody else's word counts beside it: a
   * member that has lost its directory may have founded another cluster under an address of ours.
   */
  own(): string | undefined {
    const leader = this.#options.neighbour?.leader()
    if (leader !== undefined && leader !== this.#former) this.#former = undefined
    return leader === this.#former ? undefined : leader
  }

  /** The member in this process leads, by its own word: a session that has failed there, long ago perhaps, says nothing of that. */
  get isLedHere(): boolean {
    const { neighbour } = this.#options
    return neighbour !== undefined && neighbour.leader() === neighbour.address
  }

  /** Replaces what CLUSTER said before; the addresses that the caller gave stay known. */
  learn(members: readonly Member[]): void {
    this.#listedAtMs = performance.now()
    if (members.length > 0) this.#members = votersFirst(members).slice(0, membersMax)
  }

  /**
   * Sessions last as long as their leader, which may be the last machine of a cluster to be replaced: nobody is left then of
   * those that it listed when they were opened. A member in this process knows the others by itself.
   */
  get needsMembers(): boolean {
    const { neighbour, membersAgeMsMax = Infinity } = this.#options
    return neighbour === undefined && performance.now() - this.#listedAtMs > membersAgeMsMax
  }

  /** Throws only when the session is of no use any more: the list is not what its caller has come for. */
  async askMembers(session: Session, deadline: Deadline): Promise<void> {
    this.#listedAtMs = performance.now() // one call asks, not all that begin meanwhile
    try {
      this.learn(await membersAt(session, deadline))
    } catch (error) {
      if (!session.isUsable) throw error
      session.endIfLeaving(error)
    }
  }

  /** A member that was just added: it may be the next leader before anybody has been asked for the list again. */
  learnOne(member: Member): void {
    this.#members = votersFirst([...this.#members.filter(({ id }) => id !== member.id), member]).slice(0, membersMax)
  }

  /** Addresses to ask: members, voters first, then the neighbour's, then the caller's. */
  get addresses(): string[] {
    const { neighbour, addresses } = this.#options
    return [...new Set([...addressesToAsk(this.#members), ...(neighbour?.members() ?? []), ...addresses])]
  }

  /** A new session with the leader, verified by its own word. */
  async connect(deadline: Deadline): Promise<Session> {
    for (;;) {
      deadline.check()
      if (this.#closed.signal.aborted) throw closed()
      const leader = this.own() ?? this.#leader
      const session = leader === undefined ? await this.#join(deadline) : await this.#tryAgain(leader, deadline)
      if (session) return session
    }
  }

  /**
   * Another server that leads by its own word, while `address` does not say that it does. Undefined: `address` is only slow,
   * or there is no leader yet.
   */
  async successorOf(address: string): Promise<string | undefined> {
    const asking = new AbortController()
    const leads = async (server: string): Promise<boolean> =>
      (await this.#probe(server, asking.signal))?.leader === server
    const others = this.addresses.filter((server) => server !== address).slice(0, probesMax)
    const isAlive = leads(address)
    try {
      const successor = await firstOf(others, leads)
      // Two may say so for a moment. Whoever is gone says nothing, and has been silent before: it gets no more time than in a round.
      const isOnlySlow = successor !== undefined && (await Promise.race([isAlive, pause(roundMs, asking.signal)]))
      return isOnlySlow === true ? undefined : successor
    } finally {
      asking.abort(unwanted)
    }
  }

  /** It answers a new connection. */
  async isThere(address: string): Promise<boolean> {
    return (await this.#probe(address)) !== undefined
  }

  /** Undefined: it has not answered. */
  async #probe(server: string, signal?: AbortSignal): Promise<Pick<Asked, 'leader'> | undefined> {
    const deadline = new Deadline({
      timeoutMs: this.#options.probeTimeoutMs,
      signals: [signal, this.#closed.signal],
      what: `asking ${server} who leads`,
    })
    try {
      const asked = await this.#ask(server, deadline)
      asked.session.close()
      return asked
    } catch {
      return undefined // whatever it said, or did not say
    } finally {
      deadline.dispose()
    }
  }

  /** A session with this server, whoever leads. */
  async connectTo(
    address: string,
    deadline: Deadline,
    messageBytesMax = this.#options.messageBytesMax,
  ): Promise<Session> {
    const { dial, neighbour } = this.#options
    const link = neighbour?.address === address ? neighbour.connect() : undefined
    if (link !== undefined) return new Session(address, link, { messageBytesMax, isGreeted: true })
    const controller = new AbortController()
    const options: DialOptions = {
      timeoutMs: Math.max(1, Math.ceil(deadline.remainingMs)),
      signal: controller.signal,
      rotation: this.#rotations.get(address) ?? 0,
    }
    const dialled = dial(address, options)
    try {
      return new Session(address, await deadline.race(dialled), { messageBytesMax })
    } catch (error) {
      controller.abort(error)
      // A socket that opens after all has no owner.
      dialled.then(
        (socket) => {
          socket.on('error', () => undefined)
          socket.destroy()
        },
        () => undefined,
      )
      if (error instanceof DqliteError) throw error
      throw new DqliteError('NO_CONNECTION', `cannot connect to ${address}: ${messageOf(error)}`, { cause: error })
    }
  }

  async #tryAgain(leader: string, deadline: Deadline): Promise<Session | undefined> {
    // Not by a second timer for the caller's time: either might be first.
    const givenUp = new AbortController()
    const probe = new Deadline({
      timeoutMs: this.#options.probeTimeoutMs,
      signals: [this.#closed.signal, givenUp.signal],
      what: `asking ${leader} who leads`,
    })
    const asking = this.#ask(leader, probe).finally(() => probe.dispose())
    try {
      const { session, leader: named } = await deadline.race(asking)
      if (named === leader) return session
      session.close()
    } catch (error) {
      if (error === deadline.error) {
        givenUp.abort(unwanted)
        asking.then(
          ({ session }) => {
            session.close()
          },
          () => undefined,
        )
        // It may be gone without a word: the next call asks the others, too.
        if (deadline.error?.code === 'TIMEOUT') this.forget(leader)
        throw error
      }
      // What it said does not matter: the search asks it again, beside the others.
    }
    this.forget(leader)
    return undefined
  }

  /** LEADER as the connection's first request, or once more. The caller closes a session it does not keep. */
  async #ask(address: string, deadline: Deadline, known?: Session): Promise<Asked> {
    const session = known?.isUsable === true ? known : await this.connectTo(address, deadline)
    try {
      const server = await session.request({ type: 'leader' }, 'server', deadline)
      if (server.address === address) await this.#checkIsOurs(server, session, deadline)
      return { session, leader: server.address === '' ? undefined : server.address }
    } catch (error) {
      session.close()
      throw error
    }
  }

  /**
   * The address of a member that is gone may lead to another cluster, and only metrics say which one answers, at a price. But a
   * leader of ours has some member that the neighbour knows of; a founder proves little, as all have the same id.
   */
  async #checkIsOurs(leader: Pick<Member, 'id' | 'address'>, session: Session, deadline: Deadline): Promise<void> {
    const { neighbour } = this.#options
    if (neighbour?.isLeftOut?.(leader.id) === true)
      throw new DqliteError('NO_LEADER', 'leads, but a recovery has left it out')
    const known = neighbour?.known?.() ?? []
    const cluster = neighbour?.cluster?.()
    const isFounder = ({ id }: Pick<Member, 'id'>): boolean => bootstrapIds.includes(id)
    // Also one that its node follows: that may have been an earlier process at this address. A spare knows no id of a cluster.
    const doubtsFounder =
      neighbour?.address !== leader.address &&
      (cluster !== undefined || known.some((each) => !isFounder(each) && each.address !== neighbour?.address))
    const proves = (member: Pick<Member, 'id' | 'address'>): boolean =>
      isAmong(known, member) && !(doubtsFounder && isFounder(member))
    if (known.length === 0 || proves(leader)) return
    const servers = await membersAt(session, deadline)
    if (servers.some(proves)) return
    if (![leader, ...servers].some((each) => isAmong(known, each)))
      throw new DqliteError('NO_LEADER', 'leads another cluster, of which this member knows nobody')
    const json = await session.metrics(deadline)
    const theirs = json === undefined ? undefined : decodeNodeMetrics(json).cluster
    if (theirs !== undefined && cluster === undefined)
      throw new DqliteError(
        'NO_LEADER',
        'leads without this member and all that it knows: it was founded anew, or they were removed',
      )
    if (areOtherClusters(theirs, cluster))
      throw new DqliteError('NO_LEADER', `leads another cluster than ${cluster}, which this member's directory is of`)
  }

  /**
   * A stand-by names no leader (client-protocol §7.1), but lists the members: those are asked, too, while we know of none, and when
   * a search takes long. All voters may have been replaced since we have learned of them.
   */
  #newSearch(): Search {
    const listed = new Set<string>()
    const isPatient = this.#members.length > 0
    const listsFromMs = performance.now() + (isPatient ? listsAfterMs : 0)
    return new Search({
      addresses: () => this.#unansweredLast(new Set([...this.addresses, ...listed])),
      isPatient,
      line: this.#options.searches,
      likely: () => this.own(),
      ask: async (address, probe, known) => {
        this.#unanswered.delete(address)
        if (this.#unanswered.size < membersMax) this.#unanswered.add(address)
        const asked = await this.#ask(address, probe, known).finally(() => this.#rotate(address))
        this.#unanswered.delete(address)
        if (asked.leader !== undefined || performance.now() < listsFromMs) return asked
        try {
          const servers = await membersAt(asked.session, probe)
          for (const each of addressesToAsk(servers)) if (listed.size < membersMax) listed.add(each)
          // A spare knows nobody. If the address is a load balancer's, a new connection may lead to one who does.
          if (servers.length === 0) asked.session.close()
          return asked
        } catch (error) {
          asked.session.close()
          throw error
        }
      },
      probeTimeoutMs: this.#options.probeTimeoutMs,
      onFound: (leader) => {
        this.#leader = leader
        this.#unanswered.clear()
        this.#rotations.clear()
        this.#search = undefined
      },
    })
  }

  #rotate(address: string): void {
    if (this.#leader === undefined && this.#options.addresses.includes(address))
      this.#rotations.set(address, (this.#rotations.get(address) ?? 0) + 1)
  }

  /** Or short searches would each end among the same silent ones, and never come to the rest. */
  #unansweredLast(addresses: Set<string>): string[] {
    if (addresses.size > probesMax) for (const each of this.#unanswered) if (addresses.delete(each)) addresses.add(each)
    return [...addresses]
  }

  /** Waits for the search. One of those who wait gets the session; the others find the leader remembered. */
  async #join(deadline: Deadline): Promise<Session | undefined> {
    this.#search ??= this.#newSearch()
    this.#limitSearch()
    const search = this.#search
    search.enter()
    try {
      await search.found.wait(deadline)
      return search.claim()
    } catch (error) {
      if (deadline.error?.code === 'TIMEOUT') throw noLeader(search.said, deadline.error, deadline.timeoutMs)
      throw error
    } finally {
      if (search.leave() === 0 && this.#search === search) this.#search = undefined
    }
  }
}

/**
 * The searches of clients of one cluster that lose their leader together. Thousands at once keep this process so busy that no answer
 * is read within `probeTimeoutMs`, so each begins again, and none ever ends.
 */
export class SearchLine {
  #running = 0
  /** One at most for each client. */
  readonly #waiting = new Set<() => void>()

  /** `begin` is called when there is a place, perhaps at once. `end` gives it up, or the wait for it. */
  join(begin: () => void, end: AbortSignal): void {
    this.#waiting.add(begin)
    end.addEventListener('abort', () => {
      if (!this.#waiting.delete(begin)) this.#running--
      this.#advance()
    })
    this.#advance()
  }

  #advance(): void {
    const [next] = this.#waiting
    if (next === undefined || this.#running === searchesMax) return
    this.#waiting.delete(next)
    this.#running++
    next()
  }
}

interface SearchOptions {
  readonly addresses: () => readonly string[]
  /** A cluster that was there once is waited for, whatever its members say: certificates may be being replaced. */
  readonly isPatient: boolean
  readonly line: SearchLine | undefined
  /** Who may have been elected while it stood in line. */
  readonly likely: () => string | undefined
  readonly ask: Ask
  readonly probeTimeoutMs: number
  readonly onFound: (leader: string) => void
}

/** One search serves everybody who needs a leader. It ends when one is found, or when nobody waits any more. */
class Search {
  readonly #findings = new Map<string, string>()
  /** Servers that will say the same next time: they refuse us, or we them. */
  readonly #refusals = new Set<string>()
  readonly found = new Latch()
  readonly #options: SearchOptions
  readonly #controller = new AbortController()
  readonly #probes = new Map<string, Promise<void>>()
  /** Addresses that wait for one of `probesMax` places. */
  readonly #queue: (() => void)[] = []
  /** With servers that did not lead: they are asked again in the next round, without another connection. */
  readonly #known = new Map<string, Session>()
  #places = probesMax
  #waiters = 0
  #hasBegun = false
  #limit: NodeJS.Timeout | undefined
  #session: Session | undefined

  constructor(options: SearchOptions) {
    this.#options = options
    let hasWaited = false
    const lose = (error: DqliteError): void => this.found.release(error)
    const begin = (): void => void this.#run(hasWaited ? options.likely() : undefined).catch(lose)
    if (options.line === undefined) begin()
    else options.line.join(begin, this.#controller.signal)
    hasWaited = true
  }

  /** What each server has said. */
  get said(): string {
    if (!this.#hasBegun) return 'other databases of this app were looking for it all that time'
    return [...this.#findings].map(([address, finding]) => `${address}: ${finding}`).join('; ') || 'nobody answered'
  }

  enter(): void {
    this.#waiters++
  }

  /** Number of those who still wait. */
  leave(): number {
    if (--this.#waiters === 0) {
      this.#end()
      this.claim()?.close()
    }
    return this.#waiters
  }

  fail(error: DqliteError): void {
    this.#end()
    this.found.release(error)
  }

  /** The first limit counts. */
  limit(ms: number, onOver: () => void): void {
    this.#limit ??= setTimeout(onOver, ms)
  }

  #end(): void {
    clearTimeout(this.#limit)
    this.#controller.abort(unwanted)
    for (const session of this.#known.values()) session.close()
    this.#known.clear()
  }

  /** The session that was found, once. */
  claim(): Session | undefined {
    const session = this.#session
    this.#session = undefined
    return session
  }

  /** `likely` is asked alone first: a connection to every member would cost each of a long line several times as much. */
  async #run(likely: string | undefined): Promise<void> {
    this.#hasBegun = true
    const { signal } = this.#controller
    if (likely !== undefined) await Promise.race([this.#probe(likely), pause(roundMs, signal)])
    for (let round = 0; !signal.aborted; round++) {
      const probes = this.#options.addresses().map((address) => this.#probe(address))
      await Promise.race([Promise.all(probes), pause(roundMs, signal)])
      if (!this.#options.isPatient && this.#options.addresses().every((address) => this.#refusals.has(address)))
        return this.fail(noLeader(this.said))
      await pause(backoffMs(round, backoff), signal)
    }
  }

  #probe(address: string): Promise<void> {
    let probe = this.#probes.get(address)
    if (!probe) {
      probe = this.#inPlace(() => this.#follow(address)).finally(() => this.#probes.delete(address))
      this.#probes.set(address, probe)
    }
    return probe
  }

  async #inPlace(act: () => Promise<void>): Promise<void> {
    if (this.#places === 0) await new Promise<void>((resolve) => this.#queue.push(resolve))
    else this.#places--
    try {
      await act()
    } finally {
      const next = this.#queue.shift()
      if (next) next()
      else this.#places++
    }
  }

  /** Asks, and asks the server that it names, which must then name itself: hints that go in circles end here. */
  async #follow(address: string): Promise<void> {
    const hint = await this.#ask(address)
    if (hint === undefined || this.#probes.has(hint)) return
    const hinted = this.#ask(hint).then(() => undefined)
    this.#probes.set(hint, hinted)
    try {
      await hinted
    } finally {
      this.#probes.delete(hint)
    }
  }

  #note(address: string, finding: string): void {
    if (this.#findings.size < keptMax || this.#findings.has(address)) this.#findings.set(address, finding)
  }

  /** Gives the other server that this one names. Never throws: what went wrong is a finding. */
  async #ask(address: string): Promise<string | undefined> {
    const { signal } = this.#controller
    if (signal.aborted) return undefined
    const deadline = new Deadline({ timeoutMs: this.#options.probeTimeoutMs, signals: [signal], what: 'asking' })
    const known = this.#known.get(address)
    this.#known.delete(address)
    try {
      const { session, leader } = await this.#options.ask(address, deadline, known)
      if (leader === address && !signal.aborted) {
        this.#session = session
        this.#options.onFound(address)
        this.found.release()
        this.#end()
        return undefined
      }
      if (signal.aborted || this.#known.has(address) || this.#known.size >= keptMax) session.close()
      else this.#known.set(address, session)
      this.#note(address, leader === undefined ? 'knows no leader' : `says ${leader} leads`)
      return leader === address ? undefined : leader
    } catch (error) {
      if (signal.aborted) return undefined
      this.#note(address, findingOf(error, this.#options.probeTimeoutMs))
      if (isRefusal(error) && this.#options.addresses().includes(address)) this.#refusals.add(address)
      else this.#refusals.delete(address)
      return undefined
    } finally {
      deadline.dispose()
    }
  }
}

/** It would be the same the next time. */
export const isRefusal = (error: unknown): error is DqliteError =>
  error instanceof DqliteError && error.outcome === 'none' && !error.retryable

/** The first of them that turns out to be so; undefined once none is. */
function firstOf<T>(of: readonly T[], isSo: (each: T) => Promise<boolean>): Promise<T | undefined> {
  return new Promise((resolve) => {
    const all = of.map(async (each) => {
      if (await isSo(each)) resolve(each)
    })
    void Promise.all(all).then(() => resolve(undefined))
  })
}

async function pause(ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return
  await new Promise<void>((resolve) => {
    const end = (): void => {
      clearTimeout(timer)
      signal.removeEventListener('abort', end)
      resolve()
    }
    const timer = setTimeout(end, ms)
    signal.addEventListener('abort', end)
  })
}

function findingOf(error: unknown, probeTimeoutMs: number): string {
  if (error instanceof DqliteError && error.code === 'TIMEOUT') return `did not answer within ${probeTimeoutMs} ms`
  // The address stands before it already.
  return messageOf(error).replace(/^(?:cannot connect|no TLS connection) to \S+: /, '')
}

const closed = (): DqliteError => new DqliteError('CLOSED', 'the client is closed')

/** `timeoutMs`: it was the time that ended the search. */
function noLeader(said: string, cause?: DqliteError, timeoutMs?: number): DqliteError {
  const within = timeoutMs === undefined ? '' : ` within ${timeoutMs} ms`
  return new DqliteError('NO_LEADER', `no leader found${within} (${said})`, { cause })
}
