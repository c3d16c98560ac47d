/**
 * Members as processes that things are done to, behind a network that fails on demand. Knows processes, disks, clocks, the
 * network and the configuration; brings all of it back to health. Does not know why anything is done, nor what clients do.
 */
import { cp, rename, rm } from 'node:fs/promises'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, type ClientOptions } from '../client/client.js'
import { makeDirectories } from '../directories.js'
import { DqliteError } from '../errors.js'
import { NodeProcess } from '../cli/node-process.js'
import type { Chance } from './chance.js'
import { inTime } from './in-time.js'
import type { ClientPlace, Network, Site } from './network.js'
import type { SmallDisk, WrongClock, WrongClocks } from './surroundings.js'

/** Heartbeat 60 ms, election timeout 600 to 1200 ms: quick failures, on a machine that has other things to do as well. */
const networkLatencyNs = 40_000_000
/** Small, so that members that were away are sent snapshots. */
const snapshotFlags = ['--snapshot-threshold', '256', '--snapshot-trailing', '256']
/** No nemesis damages files: a member that finds damage has done it itself, and must not cover it up. */
const noRepairFlags = ['--auto-recovery', '0']
/** For who is the oldest member when it starts. With early checkpoints: pages leave memory at those. */
const pagesOnDiskFlags = ['--set', 'databaseMemoryBytesMax=0', '--set', 'checkpointFrames=50']
const adminTimeoutMs = 5_000
const healMs = 90_000
/** Far longer than a member is given before it is killed. */
const stopMs = 90_000
const pollMs = 50
/** Faster than true, by at most half of what leases allow for (docs/decisions/0009). */
const ratePpmMax = 50_000

export interface Member {
  readonly id: bigint
  /** Its place in the network. */
  readonly name: string
  readonly address: string
  readonly site: Site
  /** Everything of it. */
  readonly dir: string
  readonly disk: SmallDisk | undefined
  readonly clock: WrongClock | undefined
  node: NodeProcess | undefined
  isPaused: boolean
  /** Its process has said that it has no room, and not yet that it has some again. */
  saysFull: boolean
}

/** A full disk ends no member that runs, but a start may need room. `why`: how that ended, and its last words. */
const lacksRoomToStart = (why: string): boolean =>
  why.includes('ended with status 1:') && /dqlite: (?!warning).*(?:ENOSPC|no space|no room|disk is full).*$/i.test(why)

export interface TortureClusterOptions {
  readonly dir: string
  readonly nodes: number
  /** Ends with the cluster. */
  readonly network: Network
  readonly chance: Chance
  /** A disk for each member, where they can be had. */
  readonly mountDisk?: (dir: string) => Promise<SmallDisk>
  readonly clocks?: WrongClocks
  /** More flags of `dqlite serve`, for each node. */
  readonly flags?: readonly string[]
}

export class TortureCluster {
  readonly network: Network
  readonly members: Member[] = []
  /** Ends that nobody ordered, in words. */
  readonly deaths: string[] = []
  /** Defects that their members have survived. */
  readonly internalErrors: string[] = []
  readonly #options: TortureClusterOptions
  #nextId = 1n
  #admin: Client | undefined

  private constructor(options: TortureClusterOptions) {
    this.#options = options
    this.network = options.network
  }

  static async start(options: TortureClusterOptions): Promise<TortureCluster> {
    const cluster = new TortureCluster(options)
    try {
      for (let i = 0; i < options.nodes; i++) await cluster.create()
      await cluster.heal()
    } catch (error) {
      const [death] = cluster.deaths
      await cluster.stop()
      // Nobody else gets to see the deaths of this cluster.
      throw death === undefined ? error : new DqliteError('NO_CONNECTION', death)
    }
    return cluster
  }

  get size(): number {
    return this.#options.nodes
  }

  get running(): Member[] {
    return this.members.filter(({ node }) => node !== undefined && !node.hasEnded)
  }

  get addresses(): string[] {
    return this.members.map(({ address }) => address)
  }

  /** A client in the network, as any other. */
  async client(options: Omit<ClientOptions, 'addresses' | 'dial'>, place: ClientPlace = 'c1'): Promise<Client> {
    const dial = await this.network.dialFrom(place)
    return new Client({ ...options, addresses: this.addresses, dial })
  }

  /** A client whose connections nothing happens to. */
  get admin(): Client {
    this.#admin ??= new Client({ addresses: this.addresses, database: 'pulse', timeoutMs: adminTimeoutMs })
    return this.#admin
  }

  /** The member that leads by its own word, if one says so now. */
  async leader(): Promise<Member | undefined> {
    try {
      const { address } = await this.admin.leader({ timeoutMs: 1000 })
      return this.members.find((member) => member.address === address)
    } catch (error) {
      if (error instanceof DqliteError) return undefined
      throw error
    }
  }

  // ------------------------------------------------------------------------------------------------ processes

  /** A new member with an empty disk, running. The first one starts a cluster, the others wait to be added. */
  async create(): Promise<Member> {
    const id = this.#nextId++
    const { dir, chance, mountDisk, clocks } = this.#options
    const name = `n${id.toString()}`
    const own = path.join(dir, name)
    await makeDirectories(own)
    const site = await this.network.addMember(name)
    const member: Member = {
      id,
      name,
      address: site.address,
      site,
      dir: own,
      disk: await mountDisk?.(own),
      clock: await clocks?.make(name, chance.between(0, ratePpmMax)),
      node: undefined,
      isPaused: false,
      saysFull: false,
    }
    this.members.push(member)
    await this.revive(member)
    return member
  }

  /** Starts the process unless it runs. False if it does not start: a death, unless its disk is full. */
  async revive(member: Member): Promise<boolean> {
    if (member.node !== undefined && !member.node.hasEnded) return true
    const flags = [
      ...member.site.flags,
      ...snapshotFlags,
      ...noRepairFlags,
      ...(member === this.members[0] ? pagesOnDiskFlags : []),
    ]
    member.saysFull = false
    const isDiskFull = member.disk?.isFull === true
    try {
      const node = await NodeProcess.start({
        id: member.id,
        address: member.address,
        dir: path.join(member.dir, 'data'),
        ...(member.site.launcher !== undefined && { launcher: member.site.launcher }),
        flags: [...flags, '--network-latency-ns', String(networkLatencyNs), ...(this.#options.flags ?? [])],
        ...(member.clock !== undefined && { environment: member.clock.environment }),
        // Who ends without our order has died.
        detached: true,
        onLine: (line) => {
          const [, text] = /^dqlite: warning: internal error: (.*)/.exec(line) ?? []
          if (text !== undefined) this.internalErrors.push(`${member.name}: ${text}`)
          if (line.startsWith('dqlite: warning: the disk is full')) member.saysFull = true
          if (line.startsWith('dqlite: warning: there is room again')) member.saysFull = false
        },
      })
      member.node = node
      member.isPaused = false
      void node.ended.then((how) => this.#noticeEnd(member, node, how))
      return true
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      if (!isDiskFull || !lacksRoomToStart(error.message)) this.#noteDeath(member, `does not start: ${error.message}`)
      return false
    }
  }

  #noticeEnd(member: Member, node: NodeProcess, how: string): void {
    // Whoever ends a process takes it out of the member first.
    if (member.node === node) this.#noteDeath(member, `ended with ${how}: ${node.lastWords}`)
  }

  #noteDeath(member: Member, end: string): void {
    this.deaths.push(`${member.name} ${end}`)
  }

  async kill(member: Member): Promise<void> {
    const { node } = member
    member.node = undefined
    if (node === undefined || node.hasEnded) return
    const how = await node.kill('SIGKILL')
    // It had ended, and we had not heard of it yet.
    if (how !== 'SIGKILL') this.#noteDeath(member, `ended with ${how}: ${node.lastWords}`)
  }

  /** The orderly end of a process. One that crashes of it, or has to be killed, has died. */
  async shutDown(member: Member): Promise<void> {
    const { node } = member
    this.resume(member)
    member.node = undefined
    if (node === undefined || node.hasEnded) return
    const how = await node.stop()
    if (how !== 'status 0') this.#noteDeath(member, `was asked to end, and ended with ${how}: ${node.lastWords}`)
  }

  pause(member: Member): void {
    if (member.node === undefined || member.node.hasEnded) return
    member.node.signal('SIGSTOP')
    member.isPaused = true
  }

  resume(member: Member): void {
    if (member.isPaused) member.node?.signal('SIGCONT')
    member.isPaused = false
  }

  /** A member that is none any more: its process and its data go. */
  async retire(member: Member): Promise<void> {
    await this.kill(member)
    this.members.splice(this.members.indexOf(member), 1)
    this.network.removeMember(member.name)
    await member.disk?.unmount()
    await rm(member.dir, { recursive: true, force: true })
    await this.#forgetAdmin()
  }

  // ------------------------------------------------------------------------------------------------ health

  /**
   * All processes run, and the configuration has as many voters as there should be, all of them ours. Rejects if that
   * does not come true in time although nothing fails any more.
   */
  heal(): Promise<void> {
    // Later than the limit between its steps, whose error says more.
    return inTime('the recovery', this.#heal(), 2 * healMs)
  }

  async #heal(): Promise<void> {
    const deadlineMs = performance.now() + healMs
    for (const member of this.members) {
      await member.disk?.empty()
      this.resume(member)
    }
    let lastError: unknown
    for (;;) {
      for (const member of this.members)
        if (!(await this.revive(member))) throw new DqliteError('NO_CONNECTION', `${member.name} does not come back`)
      try {
        if (await this.#isWhole()) return
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error
        lastError = error
      }
      if (performance.now() > deadlineMs)
        throw new DqliteError('NO_LEADER', `the cluster did not recover within ${healMs} ms`, { cause: lastError })
      // No node tells when it is ready for the next change: asking again is the only way.
      await sleep(pollMs)
    }
  }

  /** One step towards the configuration that should be; true if it is there. */
  async #isWhole(): Promise<boolean> {
    // A leader that was cut off may still list the configuration of then: only one that commits counts.
    await this.admin.exec('CREATE TABLE IF NOT EXISTS pulse (beat INTEGER PRIMARY KEY)')
    await this.admin.exec('INSERT OR REPLACE INTO pulse VALUES (1)')
    const listed = await this.admin.members()
    for (const { id } of listed)
      if (!this.members.some((member) => member.id === id))
        throw new DqliteError('NOT_FOUND', `the configuration lists ${id.toString()}, which is none of ours`)
    const voters = listed.filter(({ role }) => role === 'voter')
    const outsiders = this.members.filter((member) => !listed.some(({ id }) => id === member.id))
    const other = listed.find(({ role }) => role !== 'voter')
    if (other !== undefined) {
      // What a change that was cut off has left.
      if (voters.length < this.size) await this.admin.assign(other.id, 'voter', { timeoutMs: 20_000 })
      else await this.admin.remove(other.id)
    } else if (voters.length < this.size && outsiders[0] !== undefined) {
      const { id, address } = outsiders[0]
      await this.admin.add({ id, address, role: 'voter' }, { timeoutMs: 20_000 })
    } else if (voters.length > this.size) await this.admin.remove(this.#options.chance.one(voters).id)
    else if (outsiders[0] !== undefined) await this.retire(outsiders[0])
    else if (voters.length < this.size) await this.create()
    else return true
    return false
  }

  async #forgetAdmin(): Promise<void> {
    const admin = this.#admin
    this.#admin = undefined
    await admin?.close({ timeoutMs: 0 })
  }

  /** `keepsData`: as it is, on the disk of the machine. Otherwise the end is an orderly one, and data is kept if somebody dies. */
  stop({ keepsData = false } = {}): Promise<void> {
    // A process that waits for a disk outlives its SIGKILL.
    return inTime('the stop of the cluster', this.#stop(keepsData), stopMs)
  }

  async #stop(keepsData: boolean): Promise<void> {
    await this.#forgetAdmin()
    await Promise.all(this.members.map((member) => (keepsData ? this.kill(member) : this.shutDown(member))))
    await this.network.stop()
    keepsData ||= this.deaths.length > 0 || this.internalErrors.length > 0
    for (const { dir, disk } of this.members) {
      if (disk === undefined) continue
      const kept = `${dir}.kept`
      if (keepsData) await cp(dir, kept, { recursive: true })
      await disk.unmount()
      if (keepsData) {
        await rm(dir, { recursive: true })
        await rename(kept, dir)
      }
    }
  }
}
