/**
 * What is wrong with a minority for good, while the others must serve. A fault passes, and a cluster may sit it out; an ailment it
 * must get around. Does not know who has one, nor what must hold meanwhile.
 */
import type { Victims } from './faults.js'
import { addressOf, type Machine } from './machine.js'
import { type Ailment, diskOperations } from './plan.js'
import { Random } from './random.js'

type Cure = () => void
type Link = readonly [from: string, to: string]

/** To be served at its very beginning would prove little. */
export const needsTime = (how: Ailment): boolean => !['crashed', 'in', 'out', 'both', 'frozen'].includes(how)

export const bothWays = (one: string, other: string): Link[] => [
  [one, other],
  [other, one],
]

export function cutLinks(network: Victims['network'], links: readonly Link[]): Cure {
  for (const link of links) network.cut(...link)
  return () => links.forEach((link) => network.heal(...link))
}

/** `draw`: decides how bad it is. */
export function afflict(cluster: Victims, machine: Machine, how: Ailment, draw: number): Cure {
  const { network, plan } = cluster
  const { slow, disk, station } = machine
  const random = new Random(draw)
  // Also with machines that are yet to come.
  const others = plan.limits.map((_, number) => addressOf(number)).filter((each) => each !== station.address)
  const inward = others.map((other): Link => [other, station.address])
  const outward = others.map((other): Link => [station.address, other])
  const links = [...inward, ...outward]
  const cut = (which: readonly Link[]): Cure => cutLinks(network, which)
  switch (how) {
    case 'crashed':
      cluster.crash(machine, false)
      return () => cluster.start(machine)
    case 'in':
      return cut(inward)
    case 'out':
      return cut(outward)
    case 'both':
      return cut(links)
    case 'some links':
      return cut(links.filter(() => random.chance(0.4)))
    case 'flapping':
      return inFits(cluster, random, () => cut(links))
    case 'resets':
      return inFits(cluster, random, () => {
        network.breakConnections(station.address, 1)
        return () => undefined
      })
    case 'far': {
      const clog = (ms: number): void => links.forEach((link) => network.clog(...link, ms))
      clog(random.pick([100, 300, 1000, 2500, 10_000]))
      return () => clog(0)
    }
    case 'narrow': {
      const narrow = (bytesPerMs: number): void => links.forEach((link) => network.narrowLink(...link, bytesPerMs))
      // Heartbeats fit, and what is under way takes seconds: a leader commits what it has begun before it makes way, if need be for minutes (decision 38).
      const underWayBytes = plan.faults.some(({ rush }) => rush !== undefined) ? 100_000 : plan.padBytes
      const isEnough = (bytesPerMs: number): boolean =>
        bytesPerMs * machine.limits.heartbeatMs >= 250 && bytesPerMs * 10_000 >= underWayBytes
      narrow(random.pick([1, 3, 10].filter(isEnough)))
      return () => {
        narrow(Infinity)
        // Or what is under way would keep its pace.
        network.breakConnections(station.address, 1)
      }
    }
    case 'stuttering':
      return inFits(cluster, random, () => {
        const { process } = machine
        process?.pause()
        return () => process?.resume()
      })
    case 'busy':
      return keepBusy(cluster, machine, random.pick([50, 1000, 2000]))
    case 'crashing':
    case 'restarting':
      return inFits(cluster, random, () => {
        if (how === 'crashing') cluster.crash(machine, random.chance(0.5))
        else cluster.stop(machine)
        return () => cluster.start(machine)
      })
    case 'frozen':
      slow.freeze()
      return () => slow.thaw()
    case 'crawling': {
      const ms = random.pick([300, 2000, 10_000])
      slow.timing = {
        ...plan.disk,
        ...random.pick([{ readMs: ms }, { syncMs: ms }, { readMs: ms, writeMs: ms, syncMs: ms }]),
      }
      return () => void (slow.timing = plan.disk)
    }
    case 'full':
      disk.capacityBytes = random.pick([0, disk.usedBytes])
      return () => void (disk.capacityBytes = Infinity)
    case 'failing': {
      const operation = random.pick(diskOperations)
      machine.hasDiskTrouble = true
      disk.fault = ({ kind }) => (kind === operation ? 'EIO' : undefined)
      return () => void (disk.fault = undefined)
    }
  }
}

/** Its application takes `turnMs` of each turn of the loop: what has come meanwhile happens together, and every timer is late. */
export function keepBusy(cluster: Victims, machine: Machine, turnMs: number): Cure {
  const ownMs = 0.003 // for the immediates of those events, and not for theirs
  let isCured = false
  const turn = (): void => {
    if (isCured) return
    machine.process?.pause()
    cluster.later(turnMs, () => {
      if (!isCured) machine.process?.resume()
      cluster.later(ownMs, turn)
    })
  }
  turn()
  return () => {
    isCured = true
    machine.process?.resume()
  }
}

/** Again and again, with a respite after each. */
function inFits(cluster: Victims, random: Random, fit: () => Cure): Cure {
  const [fitMs, respiteMs] = [random.pick([100, 1000, 5000]), random.pick([100, 1000, 5000])]
  let isCured = false
  let end: Cure | undefined
  const turn = (): void => {
    if (isCured) return
    end = end === undefined ? fit() : void end()
    cluster.later(random.interval(end === undefined ? respiteMs : fitMs), turn)
  }
  turn()
  return () => {
    isCured = true
    end?.()
  }
}
