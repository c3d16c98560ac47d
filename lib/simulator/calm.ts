/**
 * The end of a run, when nothing more goes wrong: a majority that is healthy serves clients, without the others too, which may be
 * ailing at first. Then everybody is there, and all members agree. Does not know what has gone wrong before.
 */
import { isVoter } from '../raft/configuration.js'
import type { Raft } from '../raft/raft.js'
import { afflict, bothWays, cutLinks, needsTime } from './ailments.js'
import { checkIdle } from './bounds.js'
import type { Victims } from './faults.js'
import { checkHistory } from './history.js'
import type { Machine } from './machine.js'
import type { Operations } from './operations.js'
import type { Absence } from './plan.js'
import { tryRoles } from './role-trial.js'
import { faultless } from './simulated-network.js'
import { check, Violation, type Watch } from './watch.js'

const calmMs = 120_000
/** For several fits, or until a disk is taken for stalled. */
const ailingMs = 15_000

export interface Served extends Victims {
  readonly watch: Watch
  readonly operations: Operations
  /** A new client writes and reads until everything that it asks for in a row is done. Gives whether it is. */
  serve(name: string): () => boolean
  /** The same for those that have been through the faults. */
  serveVeterans(): () => boolean
  /** If there is a machine left. */
  addNewcomer(): void
}

export class Calm {
  readonly #cluster: Served
  /** Those that it begins without. */
  #absent: readonly Machine[] = []

  constructor(cluster: Served) {
    this.#cluster = cluster
  }

  async run(undoFaults: () => void): Promise<void> {
    const { plan, network, machines, world, operations, watch } = this.#cluster
    const { absence, apps } = plan
    if (absence !== undefined) this.#absent = this.#minority(absence)
    undoFaults()
    network.options = { ...network.options, ...faultless }
    for (const machine of machines) {
      machine.disk.fault = undefined
      machine.disk.capacityBytes = Infinity
    }
    if (this.#absent.length > 0) await this.#serveWithout(this.#absent, absence!)
    for (const machine of machines) this.#cluster.start(machine)
    await this.#agree()
    if (apps !== undefined && !this.#hasLostMajority()) {
      await tryRoles(this.#cluster, apps)
      await this.#agree()
    }
    if (this.#hasLostMajority()) watch.counts.majoritiesLost++
    else if (this.#hasFirstMember()) {
      const areServed = await world.run(calmMs, this.#cluster.serveVeterans())
      check(areServed, () => 'liveness: a new client is served, and one that has been through the faults is not')
    }
    // What was under way ends, one way or the other.
    const begun = [...operations.history]
    await world.run(20_000)
    // Not what began since: without a majority the last reader asks for ever.
    const open = begun.find(({ outcome }) => outcome === 'running')
    check(open === undefined, () => `liveness: a call of ${open!.client} has not ended, long after its time was up`)
    for (const machine of machines) {
      watch.compareDatabases(machine)
      watch.compareConfigurations(machine)
      const { name, limits, node } = machine
      if (node !== undefined) checkIdle(name, node.metrics(), limits)
    }
    checkHistory(operations.history)
    if (plan.hasWatcher && !this.#hasLostMajority() && this.#hasFirstMember()) operations.checkWatcher()
  }

  /** Of those whose addresses the first clients were given: of others they may never have heard. A spare need know nobody, and one that does not start tells nothing. */
  #hasFirstMember(): boolean {
    const { machines, plan } = this.#cluster
    const given = machines
      .slice(0, plan.members)
      .filter(({ life }) => life !== 'refused')
      .map(({ station }) => station.address)
    const servers = newestOf(machines)?.configuration.servers ?? []
    return servers.some(({ address, role }) => role !== 'spare' && given.includes(address))
  }

  /** As many voters as the others can do without, with those among them whose disks have lost something. */
  #minority({ takesLeader, first }: Absence): readonly Machine[] {
    const newest = newestOf(this.#cluster.machines)
    const voters = newest?.configuration.servers.filter(({ role }) => role === 'voter') ?? []
    const machines = this.#cluster.machines.filter(({ id }) => voters.some((voter) => voter.id === id))
    const isWell = ({ life, isDamaged, raft }: Machine): boolean =>
      life !== 'refused' && !isDamaged && raft?.forgotten === undefined
    const well = machines.filter(isWell)
    const { leader } = this.#cluster
    const order = [...well.slice(first % (well.length || 1)), ...well.slice(0, first % (well.length || 1))]
    if (takesLeader && leader !== undefined) order.sort((a, b) => Number(b === leader) - Number(a === leader))
    const majority = Math.floor(voters.length / 2) + 1
    return order.slice(0, Math.max(0, well.length - majority))
  }

  isKeptDown(machine: Machine): boolean {
    return this.#cluster.plan.absence?.how === 'crashed' && this.#absent.includes(machine)
  }

  async #serveWithout(absent: readonly Machine[], { how, isHalfCut }: Absence): Promise<void> {
    const { world, plan, machines, watch } = this.#cluster
    const names = absent.map(({ name }) => name).join(' and ')
    world.trace(`without ${names} (${how})`)
    const cures = absent.map((one) => afflict(this.#cluster, one, how, plan.seed + one.number))
    const stray = machines.find((machine) => !absent.includes(machine))!
    let heal = isHalfCut === true && (how === 'full' || how === 'frozen') ? this.#cutFrom(stray) : undefined
    for (const machine of machines) this.#cluster.start(machine)
    if (needsTime(how)) {
      this.#cluster.serve('early')
      await world.run(ailingMs)
    }
    const isServed = this.#cluster.serve('majority')
    if (!(await world.run(calmMs, isServed)) && heal !== undefined && this.#asksOnlyAbsent(stray)) {
      world.trace(`${stray.name} is reached again: it asks no other voter, so nobody can tell it from a dead one`)
      heal()
      heal = undefined
      await world.run(calmMs, isServed)
    }
    if (isServed()) watch.counts.absences++
    else if (!this.#hasLostMajority())
      throw new Violation(
        `liveness: after ${calmMs / 1000} calm seconds without ${names} (${how}) no client is served: ${this.#lives}`,
      )
    world.trace(`${names} come back`)
    this.#absent = []
    for (const cure of cures) cure()
    heal?.()
  }

  /** A voter that has missed the changes that made it, or those who are well, voters (decision 37, 7). */
  #asksOnlyAbsent({ id, raft }: Machine): boolean {
    const newest = newestOf(this.#cluster.machines)
    if (raft === undefined || newest === undefined || !isVoter(newest.configuration, id)) return false
    // Former voters that it still asks tell the leader nothing that counts: none of them could take over.
    const witnesses = this.#cluster.machines.filter(
      (one) => one.id !== id && !this.#absent.includes(one) && isVoter(newest.configuration, one.id),
    )
    return !isVoter(raft.configuration, id) || !witnesses.some((one) => isVoter(raft.configuration, one.id))
  }

  #cutFrom(other: Machine): () => void {
    const { network, world } = this.#cluster
    world.trace(`and cut off from ${other.name}`)
    return cutLinks(
      network,
      this.#absent.flatMap(({ station }) => bothWays(station.address, other.station.address)),
    )
  }

  get #lives(): string {
    return this.#cluster.machines
      .map(
        ({ name, life, raft, failure }) =>
          `${name} ${life} ${raft === undefined ? '' : `${raft.state} t${raft.term} ${raft.lastApplied}/${raft.commitIndex}/${raft.lastIndex}`} ${failure?.message ?? ''}`,
      )
      .join('; ')
  }

  async #agree(): Promise<void> {
    const isServed = this.#cluster.serve('reader')
    const isEverybody = (): boolean => {
      const leader = this.#cluster.leader
      if (!isServed() || leader?.raft === undefined) return false
      const { servers } = leader.raft.configuration
      return this.#cluster.machines.every(({ id, life, raft }) => {
        const role = servers.find((server) => server.id === id)?.role
        if (role === undefined || role === 'spare' || life === 'refused') return true
        return raft?.lastApplied === leader.raft!.lastIndex
      })
    }
    if (!(await this.#cluster.world.run(calmMs, isEverybody)) && !this.#hasLostMajority())
      throw new Violation(
        `liveness: after ${calmMs / 1000} calm seconds ${isServed() ? 'not all agree' : 'no client is served'}: ${this.#lives}`,
      )
  }

  /**
   * Members that refuse to start with a damaged disk count as dead, and so do those that lack what they acknowledged, are
   * away, or were replaced since. Of the living who has the newest log knows who votes: whom it must win, if it can be won.
   * If it may not campaign, a change that only it has is of no use: then so does the newest of those who may.
   */
  #hasLostMajority(): boolean {
    const present = this.#cluster.machines.filter((machine) => !this.#absent.includes(machine))
    const newest = newestOf(present)
    // Who runs has no log: all who have one must have said why they do not run.
    if (newest === undefined) return present.every(({ life, raft }) => life === 'refused' || raft !== undefined)
    const isAlive = (machine: Machine): boolean => machine.life !== 'refused' && machine.raft?.forgotten === undefined
    const cannotWin = ({ configuration }: Raft): boolean => {
      const voters = configuration.servers.filter(({ role }) => role === 'voter')
      const dead = voters.filter(({ id }) => !present.some((one) => one.id === id && isAlive(one)))
      return voters.length > 0 && dead.length * 2 >= voters.length
    }
    const mayCampaign = ({ id, raft }: Machine): boolean =>
      raft !== undefined && (isVoter(raft.configuration, id) || isVoter(raft.committedConfiguration.configuration, id))
    return cannotWin(newest) || cannotWin(newestOf(present.filter(mayCampaign)) ?? newest)
  }
}

/** Of the logs of those that run; none: nobody runs who has one. */
const newestOf = (machines: readonly Machine[]): Raft | undefined =>
  machines
    .flatMap(({ raft }) => (raft === undefined || raft.lastIndex === 0 ? [] : [raft]))
    .sort((a, b) => lastTermOf(b) - lastTermOf(a) || b.lastIndex - a.lastIndex)[0]

const lastTermOf = (raft: Pick<Raft, 'lastIndex' | 'termAt'>): number => raft.termAt(raft.lastIndex) ?? 0
