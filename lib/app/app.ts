/**
 * A member of a cluster for life, in one call: its identity, its node, its place among the others, its databases, its
 * end. Wires the rooms and tells what happens; when a member joins and who gets which role is `membership`.
 *
 *   open ─► node runs, connections are accepted ─► ready: member of the cluster, with a role
 *   close ─► databases closed ─► role and leadership handed over ─► node stopped
 */
import { EventEmitter } from 'node:events'
import type { Duplex } from 'node:stream'
import { callOptionNames, type CallOptions } from '../client/call-options.js'
import { Client, type ClientOptions, type SlowCall } from '../client/client.js'
import { checkedTimeout, Deadline, forAWhile, Latch } from '../client/deadline.js'
import { addressesToAsk, isAmong, SearchLine } from '../client/discovery.js'
import { fixedPath } from '../directories.js'
import { DqliteError, ifAnswered } from '../errors.js'
import { Log } from '../logger.js'
import { forRereading } from '../network/credentials.js'
import { refuseWildcard, whyUnreachable } from '../network/dial.js'
import { Node } from '../node/node.js'
import { checkNodeOptions } from '../node/node-options.js'
import type { NodeEvent } from '../node/raft-report.js'
import { nodeLimitNames, ownOptions, refuseUnknown, shown, type AppLimits } from '../options.js'
import { isOnlyVoter } from '../raft/configuration.js'
import type { Role, Server, ServerId } from '../raft/types.js'
import { recover } from '../storage/offline.js'
import {
  appOptionNames,
  checkOptions,
  databaseOptionNames,
  defaultAddress,
  nodeOptions,
  ownAdditionsToSql,
  type AppDatabaseOptions,
  type AppOptions,
} from './app-options.js'
import * as files from './identity.js'
import { probeTimeoutMs } from './inquiry.js'
import { askingNode, Membership } from './membership.js'
import { leaveOnSignals } from './signals.js'
import {
  askOthersOfOnlyVoter,
  checkAddressIsFree,
  checkHasLeft,
  checkHasNoCluster,
  checkIsNobodys,
  checkIsNoOldCopy,
  checkWasNotAlone,
  checkWasNoVoter,
} from './start-checks.js'

/** Somebody came, went, or changed role or address. */
export interface MemberChange {
  readonly id: ServerId
  /** Undefined: it was not a member. */
  readonly before: Server | undefined
  /** Undefined: it is no member any more. */
  readonly after: Server | undefined
}

/** `app.on('leader', (leader) => …)`: the events of an `App`, and what their listeners get. */
export interface AppEvents {
  /** Who leads, as this member sees it; undefined: nobody that it knows of. */
  leader: [leader: { readonly id: ServerId; readonly address: string } | undefined]
  /** This member's own role. */
  role: [role: Role | undefined]
  /** Somebody came, went, or changed role or address. */
  member: [change: MemberChange]
  /**
   * This member has written a snapshot of everything up to the log's `index`; `contentBytes` is its size uncompressed.
   */
  snapshot: [snapshot: { readonly index: number; readonly contentBytes: number; readonly durationMs: number }]
  /** A call of one of the app's databases took `slowMs` or longer. */
  slow: [call: SlowCall]
  /** A sentence about something that went wrong and was dealt with. */
  warning: [text: string]
  /** The node no longer takes part: its disk failed. */
  failure: [error: DqliteError]
}

/** One question about membership; the loop asks again. */
const adminTimeoutMs = 10_000
/** Longer transactions of this program lose their leader when it closes. */
const ownCallsMs = 2000

/**
 * A member of a cluster for life: it founds or joins one, gets a role, looks after the roles of others while it leads,
 * and hands over when it closes. Made by `App.open`. An `EventEmitter` with the events of `AppEvents`.
 */
export class App extends EventEmitter<AppEvents> {
  /** For life; kept in `dir`. */
  readonly id: ServerId
  /** What the others and all clients call this member. */
  readonly address: string
  /** Where everything of this member is kept, as an absolute path. */
  readonly dir: string
  /** The member itself, for what the app has no word for. */
  readonly node: Node
  /** The cluster as its leader sees it: members, roles, transfer, dump. */
  readonly cluster: Client
  readonly #options: AppOptions
  readonly #limits: AppLimits
  readonly #log: Log
  readonly #membership: Membership
  readonly #addresses: readonly string[]
  readonly #databases = new Map<string, Client>()
  /** With options, or replaced while they close. */
  readonly #custom = new Set<Client>()
  /** Not for `cluster`, which looks after the members meanwhile. */
  readonly #searches = new SearchLine()
  readonly #ready = new Latch()
  /** What last stood in the way of being a member. */
  #hindrance: string | undefined
  /** Why the node takes no part any more. */
  #failure: string | undefined
  readonly #forgetSignals: () => void
  #servers: readonly Server[] = []
  #toldRole: Role | undefined
  #toldLeader: ServerId | undefined
  /** Address of the leader that this member's node has now. */
  #followed: string | undefined
  #leaving: Promise<void> | undefined
  /** By cluster.yaml, at the start: newer than the log of one that was stopped while it moved. */
  readonly #seen: readonly Server[]
  /** Calls of this program wait for the end of the process. */
  #isHeld = false
  #closing: Promise<void> | undefined

  private constructor(parts: {
    readonly options: AppOptions
    readonly dir: string
    readonly limits: AppLimits
    readonly identity: files.Identity
    readonly addresses: readonly string[]
    readonly seen: readonly Server[]
    readonly node: Node
  }) {
    super()
    // Private only to TypeScript.
    if (!(parts?.node instanceof Node))
      throw new DqliteError('BAD_OPTION', 'an App is not made by new: await App.open(options)')
    const { options, dir, limits, identity, node, addresses } = parts
    this.id = identity.id
    this.address = identity.address
    this.dir = dir
    this.node = node
    this.#options = options
    this.#limits = limits
    this.#addresses = addresses
    this.#seen = parts.seen
    this.#log = new Log({ node: String(this.id), address: this.address }, options.logger, process.env.LIBDQLITE_TRACE)
    this.cluster = this.#client({ timeoutMs: adminTimeoutMs })
    this.#membership = new Membership({
      identity,
      dir,
      client: this.cluster,
      targets: {
        ...limits,
        leaderDomain: options.leaderDomain === undefined ? undefined : BigInt(options.leaderDomain),
      },
      rolesAdjustmentMs: limits.rolesAdjustmentMs,
      offlineAfterMs: limits.offlineAfterMs,
      ...askingNode(node),
      findStrangers: (signal) => this.#findStrangers(signal),
      declineRoles: (why) => node.declineRoles(this.#failure ?? why),
      onTold: () => this.#onTold(),
      onWarning: (text) => {
        this.#hindrance = text
        this.#warn(text)
      },
    })
    this.#membership.start(() => this.#ready.release())
    this.#forgetSignals = leaveOnSignals(options.signals ?? ['SIGTERM'], {
      leave: () => this.#leave(),
      close: () => this.close(),
    })
  }

  /**
   * Resolves when connections are accepted; being taken into the cluster goes on behind it, see `ready`. Rejects as
   * `Node.start` does, with BAD_OPTION or DATA_CORRUPT about the identity, and with DIRECTORY_LOCKED if `address` is new
   * and this member, which is not the only one, still answers at its old one.
   */
  static async open(options: AppOptions): Promise<App> {
    options = ownOptions('an app', options, appOptionNames)
    if (options.limits !== undefined)
      options = { ...options, limits: ownOptions('limits', options.limits, nodeLimitNames) }
    const limits = checkOptions(options)
    options = { ...options, ...ownAdditionsToSql(options) }
    const dir = fixedPath(options.dir)
    if (options.tls !== undefined) options = { ...options, tls: forRereading(options.tls) }
    const { cluster = [] } = options
    const known = await files.readIdentity(dir)
    const address = options.address ?? known?.address ?? defaultAddress()
    // A member that has such an address already works somehow, as those of go-dqlite do in clusters of one.
    if (known?.address !== address && options.dial === undefined) refuseWildcard(address)
    // What the node would refuse, under any id, leaves no directory behind.
    checkNodeOptions({ ...nodeOptions(options), id: files.founderId, address, dir }, () => undefined)
    await files.makeDirectory(dir)
    const isFounder = cluster.length === 0
    if (known === undefined && !isFounder && cluster.every((each) => each === address))
      throw new DqliteError(
        'BAD_OPTION',
        `option cluster names nobody but this member (${address}); without that option it founds a cluster`,
      )
    const identity: files.Identity = {
      id: known?.id ?? (isFounder ? files.founderId : files.generateId(address)),
      address,
    }
    const seen = await files.readMembers(dir)
    // The founder's id is only a guess then, and the beginning of any member's log would bear it out.
    if (known === undefined && isFounder)
      checkIsNobodys(
        dir,
        seen.filter(({ id }) => id !== 0n),
        identity,
      )
    if (known !== undefined && known.address !== address) await checkHasLeft(dir, known, seen, { ...options, address })
    const others = await askOthersOfOnlyVoter(identity, seen, { ...options, address })
    let app: App | undefined
    // What happens before there is an app is told when somebody can listen, and nothing before it.
    const early: (() => void)[] = []
    let isHeard = false
    const tell = (act: (app: App) => void): void => {
      if (isHeard) act(app!)
      else early.push(() => act(app!))
    }
    let isFoundedAgain = false
    const start = (): Promise<Node> =>
      Node.start({
        ...nodeOptions(options),
        ...identity,
        dir,
        keepsIdentity: true,
        membersSeen: seen,
        onMembersFound: (found) => {
          if (known === undefined) checkIsNobodys(dir, found.servers, identity)
          checkIsNoOldCopy(dir, identity, found, others)
        },
        onEmpty: (founds) => {
          checkWasNotAlone(dir, identity, seen)
          if (founds) checkHasNoCluster(dir, identity, seen)
          else checkWasNoVoter(dir, identity, seen)
          isFoundedAgain = founds && known !== undefined
        },
        onWarning: (text) => tell((each) => each.#announce('warning', text)),
        onFailure: (error) =>
          tell((each) => {
            each.#followed = undefined // it may have led
            each.#membership.onLeader(undefined)
            // It still answers clients: the leader would count on its vote, and not replace it.
            each.#failure = `the member takes no part any more: ${error.code}`
            each.node.declineRoles(each.#failure)
            each.#ready.release(error)
            each.#announce('failure', error)
          }),
        onEvent: (event) => tell((each) => each.#onNodeEvent(event)),
      })
    let node = await start()
    try {
      await files.removeTemporaryFiles(dir)
      // The only one who votes needs nobody's leave for a new address, and could not ask for it: it leads nobody under
      // an address that the others do not know.
      if (mustRename(node, identity)) {
        checkAddressIsFree(node, identity)
        const servers = node.status.servers.map((each) => (each.id === identity.id ? { ...each, address } : each))
        await node.close()
        await recover(dir, servers).catch((cause: unknown) => {
          if (!(cause instanceof DqliteError) || cause.code !== 'BAD_OPTION') throw cause
          const remedy = 'open it at its old address and remove members that are gone, or name fewer in dqlite recover'
          throw new DqliteError(
            'BAD_OPTION',
            `the only voter cannot move to ${address} (${cause.message}): ${remedy}`,
            { cause },
          )
        })
        early.length = 0
        node = await start()
      }
      // Last what says that the others are there: until then a next start begins anew.
      if (known === undefined) {
        if (!isFounder) await files.markJoining(dir)
        const first = isFounder ? [address] : cluster
        await files.writeMembers(
          dir,
          first.map((each) => ({ id: 0n, address: each, role: 'voter' })),
        )
      }
      if (known?.address !== address) await files.writeIdentity(dir, identity)
      // Anybody can add a member under any text, and a client refuses to begin with such a one.
      const listed = addressesToAsk(seen).filter((each) => whyUnreachable(each, options) === undefined)
      const addresses = [...new Set([address, ...listed, ...cluster])]
      // go-dqlite writes its files before it founds the cluster, and may have got no further: nothing tells which it is.
      if (isFoundedAgain)
        early.push(() =>
          app!.#warn(
            `${dir} has ${files.infoFile} but no log: a new cluster is founded, without data. That is right only if its first start ` +
              'was interrupted; otherwise stop it and bring its files back, or restore a backup',
          ),
        )
      app = new App({ options, dir, limits, identity, addresses, seen, node })
    } catch (error) {
      await node.close()
      throw error
    }
    setImmediate(() => {
      isHeard = true
      for (const act of early.splice(0)) act()
    })
    return app
  }

  // ------------------------------------------------------------------------------------------------ the member

  /**
   * Resolves once this member belongs to the cluster and has its role. The app keeps trying for ever, and says by
   * `warning` what stands in the way; `timeoutMs` (default: none) and `signal` end only the waiting, with TIMEOUT or
   * ABORTED. Rejects with CLOSED when the app is closed first, and with the error of the event `failure` when that comes first.
   */
  async ready(options: CallOptions = {}): Promise<void> {
    refuseUnknown('ready', options, callOptionNames)
    const { timeoutMs = Infinity, signal } = options
    const deadline = new Deadline({ timeoutMs, signals: [signal], what: 'joining the cluster' })
    if (timeoutMs === Infinity) deadline.pause() // no timer is longer than 25 days
    try {
      await this.#ready.wait(deadline)
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'TIMEOUT' || this.#hindrance === undefined) throw error
      throw new DqliteError('TIMEOUT', `${error.message}: ${this.#hindrance}`, { retry: 'safe' })
    } finally {
      deadline.dispose()
    }
  }

  /** Who leads, as this member sees it. One that no leader speaks to, as a spare, goes by what it was told last. */
  get leader(): { readonly id: ServerId; readonly address: string } | undefined {
    return this.node.status.leader ?? structuredClone(this.#membership.leader)
  }

  /** The members as this one sees them; a spare may see none. */
  get members(): readonly Server[] {
    return this.node.status.servers
  }

  /** This member's own. A spare gets no log to know it from, not even that it has become one: it goes by what the leader said last. */
  get role(): Role | undefined {
    const own = this.members.find(({ id }) => id === this.id)?.role
    const { told } = this.#membership
    // So a log that calls it a spare tells of the past: it is catching up.
    const isKnownByLog = this.node.status.leader !== undefined && own !== undefined && own !== 'spare'
    return told === undefined || isKnownByLog ? own : told.role
  }

  /** For connections that somebody else has accepted, as `Node.accept`. */
  accept(socket: Duplex, head?: Uint8Array): void {
    this.node.accept(socket, head)
  }

  // ------------------------------------------------------------------------------------------------ databases

  /**
   * A database of the cluster, wherever its leader is; it comes into being with its first write. Without options the
   * same name gives the same object. Closed with the app. Throws CLOSED after that, and BAD_OPTION.
   */
  db(name: string, options?: AppDatabaseOptions): Client {
    if (this.#closing !== undefined) throw new DqliteError('CLOSED', 'the app is closed')
    if (typeof name !== 'string' || name === '')
      throw new DqliteError('BAD_OPTION', `db takes the name of a database, not ${shown(name)}`)
    if (options !== undefined) {
      const client = this.#client({ ...ownOptions('db', options, databaseOptionNames), database: name })
      this.#custom.add(client)
      return client
    }
    const known = this.#databases.get(name)
    if (known !== undefined && !known.isClosed) return known
    if (known !== undefined) this.#custom.add(known)
    const client = this.#client({ database: name })
    this.#databases.set(name, client)
    return client
  }

  #client(options: Omit<ClientOptions, 'addresses'>): Client {
    const { dial, tls, logger } = this.#options
    const onSlow = options.database === undefined ? undefined : (call: SlowCall) => this.#announce('slow', call)
    const client: Client = new Client(
      {
        ...options,
        addresses: this.#addresses,
        slowMs: this.#limits.slowMs,
        ...(dial !== undefined && { dial }),
        ...(tls !== undefined && { tls }),
        ...(logger !== undefined && { logger }),
        ...(onSlow !== undefined && { onSlow }),
      },
      {
        neighbour: {
          address: this.address,
          connect: () => this.node.connectLocally(),
          leader: () => this.#followed,
          members: () => addressesToAsk(this.#membership.members),
          known: () => {
            const told = this.#membership.members
            if (this.members.length + told.length === 0) return []
            return [
              ...this.members,
              ...(told.length > 0 ? told : this.#seen.filter(({ id }) => id !== 0n)),
              { id: this.id, address: this.address },
            ]
          },
          cluster: () => this.node.cluster,
          isLeftOut: (id) => this.node.isLeftOut(id),
        },
        ...(options.database !== undefined && { searches: this.#searches }),
        credentials: this.node.credentials,
        onClosed: () => this.#forget(client, options.database),
      },
    )
    if (this.#isHeld) void client.hold()
    return client
  }

  async #findStrangers(signal: AbortSignal): Promise<string[]> {
    const named = (this.#options.cluster ?? []).filter((address) => address !== this.address)
    const views = await Promise.all(
      named.map(
        async (address) =>
          (await ifAnswered(this.cluster.members({ address, signal, timeoutMs: probeTimeoutMs }))) ?? [],
      ),
    )
    return named.filter((_, i) => views[i]!.length > 0 && !isAmong(views[i]!, this))
  }

  #forget(client: Client, name: string | undefined): void {
    this.#custom.delete(client)
    if (name !== undefined && this.#databases.get(name) === client) this.#databases.delete(name)
  }

  // ------------------------------------------------------------------------------------------------ events

  /** By itself: what a listener throws is the process's business, and keeps this member from nothing. */
  #announce<Name extends keyof AppEvents>(name: Name, value: AppEvents[Name][0]): void {
    queueMicrotask(() => this.emit<keyof AppEvents>(name, value))
  }

  #warn(text: string): void {
    this.#log.write('warn', {}, text)
    this.#announce('warning', text)
  }

  #onNodeEvent(event: NodeEvent): void {
    switch (event.type) {
      case 'leader':
        this.#followed = event.leader?.address
        this.#membership.onLeader(event.leader)
        this.#tellLeader(event.leader)
        break
      case 'configuration':
        this.#onConfiguration(event.servers)
        break
      case 'snapshot': {
        const { index, contentBytes, durationMs } = event
        this.#announce('snapshot', { index, contentBytes, durationMs })
        return
      }
    }
    this.#membership.wake()
  }

  #onConfiguration(servers: readonly Server[]): void {
    const before = new Map(this.#servers.map((each) => [each.id, each]))
    const after = new Map(servers.map((each) => [each.id, each]))
    this.#servers = servers
    for (const id of new Set([...before.keys(), ...after.keys()])) {
      const [was, is] = [before.get(id), after.get(id)]
      if (was?.role === is?.role && was?.address === is?.address) continue
      this.#announce('member', { id, before: was, after: structuredClone(is) })
    }
    this.#tellRole()
  }

  /** The cluster has been asked. A spare hears of leaders in no other way; for others the answer may be old by now. */
  #onTold(): void {
    this.#tellRole()
    if (this.role === 'spare' && this.leader?.id !== this.id) this.#tellLeader(this.leader)
  }

  #tellLeader(leader: App['leader']): void {
    if (leader?.id === this.#toldLeader) return
    this.#toldLeader = leader?.id
    this.#announce('leader', structuredClone(leader))
  }

  #tellRole(): void {
    const { role } = this
    if (role === this.#toldRole) return
    this.#toldRole = role
    this.#announce('role', role)
  }

  // ------------------------------------------------------------------------------------------------ the end

  /**
   * Lets the calls end that were made, gives role and leadership to others (for at most `handoverMs`), stops. Calls may take
   * `timeoutMs` (default: that of their database, 15 s), and are then cut as by `db.close`. Never fails because nobody could take
   * over: the others then replace this member. BAD_OPTION closes nothing. Twice is fine; the first limit counts.
   */
  async close(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    refuseUnknown('close', options, { timeoutMs: true })
    const { timeoutMs } = options
    const grace = timeoutMs === undefined ? {} : { timeoutMs: checkedTimeout(timeoutMs) }
    // Signals are forgotten last: one that comes meanwhile waits for the end.
    this.#closing ??= this.#close(grace).finally(this.#forgetSignals)
    return this.#closing
  }

  async #close(grace: { readonly timeoutMs?: number }): Promise<void> {
    this.#ready.release(new DqliteError('CLOSED', 'the app is closed'))
    await this.#leaving
    const hasLeft = this.#leaving !== undefined
    await this.#membership.stop()
    // Our own calls first, while the leader is where it was. Those that have outlasted `#leave` have no answer to wait for.
    const options = hasLeft ? { timeoutMs: 0 } : grace
    const databases = Promise.all(this.#clients.map((client) => client.close(options)))
    await ownCalls(databases)
    if (!hasLeft) await this.#handOver()
    await databases
    await this.cluster.close(options)
    await this.#membership.whenEnded()
    await this.node.close()
  }

  get #clients(): readonly Client[] {
    return [...this.#databases.values(), ...this.#custom]
  }

  async #handOver(): Promise<void> {
    if (this.#failure === undefined) await this.#membership.handOver(this.#limits.handoverMs)
  }

  /**
   * The process is about to end by a signal. Nobody told the program, so nothing is refused: its calls go on with the next
   * leader, and those that come after the last moment have no answer, as everything else in that process.
   */
  #leave(): Promise<void> {
    if (this.#closing !== undefined) return this.#closing
    this.#leaving ??= (async () => {
      await this.#membership.stop()
      await this.#handOver()
      // Before its client is held, in which it would wait for ever.
      await this.#membership.whenEnded()
      this.#isHeld = true
      const clients = [...this.#clients, this.cluster]
      await ownCalls(Promise.all(clients.map((client) => client.hold())))
      for (const client of clients) client.mute()
      await this.node.close()
    })()
    return this.#leaving
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

/** For a while: the cluster does not wait for those that take long. */
const ownCalls = (ended: Promise<unknown>): Promise<void> => forAWhile(ended, ownCallsMs)

/** The cluster has another address for this member, and nobody but it votes. A part of a log may say so of any founder. */
function mustRename(node: Node, { id, address }: files.Identity): boolean {
  const { servers, isCatchingUp } = node.status
  return !isCatchingUp && isOnlyVoter({ servers }, id) && servers.find((each) => each.id === id)!.address !== address
}
