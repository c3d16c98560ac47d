/**
 * What is done to a cluster: each nemesis begins one fault, says it in words, and ends it. Chance decides whom it meets.
 * Does not know how long a fault lasts, nor what clients make of it.
 */
import { DqliteError } from '../errors.js'
import assert from 'node:assert/strict'
import type { Chance } from './chance.js'
import { FaultyNetwork } from './faulty-network.js'
import { KernelNetwork } from './kernel-network.js'
import { clientPlaces, type LinkFault, type NetworkName } from './network.js'
import type { Member, TortureCluster } from './torture-cluster.js'
import { isInexplicable } from './workloads.js'

export interface Fault {
  readonly text: string
  /** It was tried, and is not known to have happened: told, but not counted. */
  readonly isInVain?: boolean
  readonly end: () => Promise<void> | void
}

/** Undefined: there was nobody to meet. */
type Nemesis = (cluster: TortureCluster, chance: Chance) => Promise<Fault | undefined>

/** Long enough to catch up under faults; whoever is not added by then is the business of healing. */
const changeMs = 4_000
const hourMs = 3_600_000
/** An eighth of a segment. */
const ballastBytes = 1_000_000

const names = (members: readonly Member[]) => members.map(({ name }) => name).join(' ')

/** The leader as often as not: it is one among several, and the one that matters. */
async function victim(cluster: TortureCluster, chance: Chance): Promise<Member | undefined> {
  const leader = chance.happens(0.5) ? await cluster.leader() : undefined
  if (leader !== undefined) return leader
  return cluster.running.length === 0 ? undefined : chance.one(cluster.running)
}

/** Between two places; from one to the other. */
function onLinks(
  cluster: TortureCluster,
  text: string,
  fault: LinkFault,
  isMeant: (from: string, to: string) => boolean,
): Fault {
  return { text, end: cluster.network.impose((from, to) => (isMeant(from, to) ? fault : undefined)) }
}

export const nemeses = {
  /** The victim; sometimes everybody, as when the power fails. */
  async kill(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one === undefined) return undefined
    const victims = chance.happens(0.2) ? cluster.running : [one]
    await Promise.all(victims.map((member) => cluster.kill(member)))
    return {
      text: `kill -9 ${names(victims)}`,
      async end() {
        for (const member of victims) if (cluster.members.includes(member)) await cluster.revive(member)
      },
    }
  },

  async pause(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one === undefined) return undefined
    cluster.pause(one)
    return { text: `SIGSTOP ${one.name}`, end: () => cluster.resume(one) }
  },

  /** The victim's machine is gone without a word: nobody hears of the end of a connection. Another one takes its disk. */
  async vanish(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one === undefined) return undefined
    const { network } = cluster
    assert(network instanceof KernelNetwork)
    network.unplug(one.name)
    await cluster.kill(one)
    return {
      text: `the machine of ${one.name} is gone`,
      async end() {
        if (!cluster.members.includes(one)) return
        // Who came back meanwhile did so on a machine without a network.
        await cluster.kill(one)
        network.replace(one.name)
        await cluster.revive(one)
      },
    }
  },

  /** Two sides that do not hear each other. Clients in one place are on a side, or reach both. */
  async partition(cluster, chance) {
    const all = cluster.members.map(({ name }) => name)
    const one = await victim(cluster, chance)
    const others = all.filter((name) => name !== one?.name)
    const more = chance.some(others, chance.between(0, Math.max(0, others.length - 1)))
    const sides = new Map(all.map((name) => [name, name === one?.name || more.includes(name) ? 'one' : 'other']))
    const clients = clientPlaces.map((place) => ({ place, side: chance.one(['one', 'other', 'both']) }))
    for (const { place, side } of clients) sides.set(place, side)
    const of = (side: string) => [...sides].filter((each) => each[1] === side).map(([name]) => name)
    return onLinks(
      cluster,
      `partition ${of('one').join(' ')} | ${of('other').join(' ')}`,
      { isCut: true },
      (from, to) => {
        const [a, b] = [sides.get(from), sides.get(to)]
        // Who came later is on no side.
        return a !== undefined && b !== undefined && a !== b && a !== 'both' && b !== 'both'
      },
    )
  },

  /** The victim speaks and is not heard, or hears and cannot speak. */
  async 'one-way'(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one === undefined) return undefined
    const isMute = chance.happens(0.5)
    return onLinks(cluster, `${one.name} ${isMute ? 'is not heard' : 'hears nobody'}`, { isCut: true }, (from, to) =>
      isMute ? from === one.name : to === one.name,
    )
  },

  async delay(cluster, chance) {
    const delayMs = chance.between(5, 150)
    return onLinks(
      cluster,
      `delay of ${delayMs} ms and as much again at times`,
      { delayMs, jitterMs: delayMs },
      () => true,
    )
  },

  async loss(cluster, chance) {
    const percent = chance.between(2, 20)
    return onLinks(cluster, `loss of ${percent} %`, { lossRate: percent / 100 }, () => true)
  },

  async reset(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one === undefined) return undefined
    const { network } = cluster
    assert(network instanceof FaultyNetwork)
    network.reset((from, to) => from === one.name || to === one.name)
    return { text: `reset of the connections of ${one.name}`, end: () => undefined }
  },

  /**
   * Connections end, and half of those that follow begin with wrong bits: their receivers must refuse them. Between members
   * bits turn on the way, too; what clients say has no checksum.
   */
  async corrupt(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one === undefined) return undefined
    const { network } = cluster
    assert(network instanceof FaultyNetwork)
    const isMeant = (from: string, to: string) => from === one.name || to === one.name
    const isClient = (name: string) => clientPlaces.some((place) => place === name)
    const endFlips = network.impose((from, to) =>
      isMeant(from, to) && !isClient(from) && !isClient(to) ? { flipRate: 0.05 } : undefined,
    )
    const { text, end } = onLinks(cluster, `garbled connections of ${one.name}`, { garbledRate: 0.5 }, isMeant)
    network.reset(isMeant)
    return {
      text,
      async end() {
        endFlips()
        await end()
      },
    }
  },

  /** A member has segments prepared and makes room by itself: ballast is written until it says that it has none. */
  async 'full-disk'(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one?.disk === undefined) return undefined
    const { disk } = one
    const endMs = performance.now() + changeMs
    do {
      await disk.fill()
      if (!(await writeBallast(cluster))) break
    } while (!one.saysFull && performance.now() < endMs)
    return {
      text: `full disk of ${one.name}${one.saysFull ? '' : ', not noticed'}`,
      isInVain: !one.saysFull,
      async end() {
        if (!cluster.members.includes(one)) return
        await disk.empty()
        await cluster.revive(one) // another nemesis may have ended it, and its start found no room
      },
    }
  },

  /** Somebody sets the clock of a member, by up to an hour, and sets it right again. */
  async clock(cluster, chance) {
    const one = await victim(cluster, chance)
    if (one?.clock === undefined) return undefined
    const { clock } = one
    const offsetMs = chance.between(-hourMs, hourMs)
    await clock.set(offsetMs)
    return { text: `clock of ${one.name} set by ${offsetMs} ms`, end: () => clock.set(0) }
  },

  /** One more, and one less, anybody: also the leader, also the new one. */
  async membership(cluster, chance) {
    const added = await cluster.create()
    const { id, address } = added
    const wasAdded = await attempt(() => cluster.admin.add({ id, address, role: 'voter' }, { timeoutMs: changeMs }))
    return {
      text: `${added.name} ${wasAdded ? 'added' : 'could not be added'}`,
      isInVain: !wasAdded,
      async end() {
        const listed = await attempt(() => cluster.admin.members())
        if (listed !== undefined && listed.length > cluster.size)
          await attempt(() => cluster.admin.remove(chance.one(listed).id, { timeoutMs: changeMs }))
      },
    }
  },

  async transfer(cluster, chance) {
    const leader = await cluster.leader()
    const others = cluster.members.filter((member) => member !== leader)
    if (others.length === 0) return undefined
    const to = chance.one(others)
    const wasDone = await attempt(() => cluster.admin.transfer(to.id, { timeoutMs: changeMs }))
    return { text: `transfer to ${to.name}${wasDone ? '' : ', refused'}`, isInVain: !wasDone, end: () => undefined }
  },

  /** Every member in turn ends in order and comes back. */
  async 'rolling-restart'(cluster, chance) {
    const all = chance.shuffled(cluster.running)
    for (const member of all) {
      await cluster.shutDown(member)
      await cluster.revive(member)
    }
    return { text: `restart of ${names(all)}`, end: () => undefined }
  },
} as const satisfies Record<string, Nemesis>

export type NemesisName = keyof typeof nemeses
export const nemesisNames = Object.keys(nemeses) as readonly NemesisName[]

const neededNetworks: Partial<Record<NemesisName, NetworkName>> = {
  vanish: 'namespaces',
  delay: 'proxy',
  loss: 'proxy',
  reset: 'proxy',
  corrupt: 'proxy',
}

export const isPossibleOn = (network: NetworkName, name: NemesisName): boolean =>
  (neededNetworks[name] ?? network) === network

/** For the log: the database stays small. False: it was refused, or took long. */
async function writeBallast({ admin }: TortureCluster): Promise<boolean> {
  const written = await attempt(async () => {
    await admin.exec('CREATE TABLE IF NOT EXISTS ballast (id INTEGER PRIMARY KEY, v)', [], { timeoutMs: changeMs })
    await admin.exec('REPLACE INTO ballast VALUES (1, randomblob(?))', [ballastBytes], { timeoutMs: changeMs })
  })
  return written !== undefined
}

/** A change of the cluster that may fail while other things do. Its value (true if it has none), or undefined. */
async function attempt<T>(change: () => Promise<T>): Promise<(T extends void ? true : T) | undefined> {
  try {
    return ((await change()) ?? true) as T extends void ? true : T
  } catch (error) {
    // The two codes of a change that is refused.
    if (
      error instanceof DqliteError &&
      (['SQLITE_ERROR', 'BAD_PARAMETER'].includes(error.code) || !isInexplicable(error))
    )
      return undefined
    throw error
  }
}
