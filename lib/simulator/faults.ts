/**
 * How each fault of a plan is done to a simulated cluster, and undone. Does not know which faults there are and when, nor what
 * must hold meanwhile.
 */
import { beginsWrite, readBatchHeader, segmentHeaderBytes } from '../codec/data-directory.js'
import { crc32 } from '../storage/addon-storage.js'
import { keepBusy } from './ailments.js'
import type { Machine } from './machine.js'
import type { Fault, FaultKind, Plan, Target } from './plan.js'
import { Random } from './random.js'
import type { Network } from './simulated-network.js'
import type { World } from './world.js'

/** What faults are done to. */
export interface Victims {
  readonly plan: Plan
  readonly world: World
  readonly network: Network
  readonly machines: readonly Machine[]
  readonly leader: Machine | undefined
  start(machine: Machine): void
  /** The process ends by itself, in order. */
  stop(machine: Machine): void
  crash(machine: Machine, losesPower: boolean): void
  /** Of the time that no machine's clock shows. */
  later(ms: number, run: () => void): void
  transfer(): void
  changeMembers(draw: number): void
}

export class Faults {
  readonly counts: Partial<Record<FaultKind, number>> = {}
  readonly #cluster: Victims
  /** What ends the faults that last. */
  readonly #undo: (() => void)[] = []

  constructor(cluster: Victims) {
    this.#cluster = cluster
  }

  undoAll(): void {
    for (const run of this.#undo.splice(0)) run()
  }

  #pick(target: Target): Machine | undefined {
    const up = this.#cluster.machines.filter(({ life }) => life === 'up')
    if (typeof target === 'number') return this.#cluster.machines[target % this.#cluster.machines.length]
    const leader = this.#cluster.leader
    if (target === 'leader') return leader
    return up.find((machine) => machine !== leader)
  }

  #count(kind: FaultKind): void {
    this.counts[kind] = (this.counts[kind] ?? 0) + 1
  }

  inflict(fault: Fault): void {
    const machine = 'target' in fault ? this.#pick(fault.target) : undefined
    if ('target' in fault && machine === undefined) return
    // These two often meet nothing, and count when they do.
    if (fault.kind !== 'damage' && fault.kind !== 'disk error') this.#count(fault.kind)
    this.#cluster.world.trace(`fault: ${JSON.stringify(fault)} on ${machine?.name ?? 'all'}`)
    const back = (ms: number, run: () => void): void => {
      this.#undo.push(run)
      this.#cluster.later(ms, () => {
        const at = this.#undo.indexOf(run)
        if (at < 0) return
        this.#undo.splice(at, 1)
        run()
      })
    }
    const others = (one: Machine): Machine[] => this.#cluster.machines.filter((other) => other !== one)
    switch (fault.kind) {
      case 'crash':
      case 'power loss':
        this.#cluster.crash(machine!, fault.kind === 'power loss')
        back(fault.forMs, () => this.#cluster.start(machine!))
        return
      case 'power loss of all':
        for (const one of this.#cluster.machines) this.#cluster.crash(one, true)
        back(fault.forMs, () => {
          for (const one of this.#cluster.machines) this.#cluster.start(one)
        })
        return
      case 'restart':
        this.#cluster.stop(machine!)
        back(fault.forMs, () => this.#cluster.start(machine!))
        return
      case 'pause': {
        const { process } = machine!
        process?.pause()
        back(fault.forMs, () => process?.resume())
        return
      }
      case 'busy loop':
        back(fault.forMs, keepBusy(this.#cluster, machine!, fault.turnMs))
        return
      case 'partition': {
        const side = (one: Machine): number => (fault.sides >> one.number) & 1
        const links = this.#cluster.machines.flatMap((a) =>
          this.#cluster.machines.filter((b) => side(a) !== side(b)).map((b) => [a, b]),
        )
        this.#cut(links as [Machine, Machine][], fault.forMs, back)
        return
      }
      case 'isolation':
        this.#cut(linksOf(machine!, this.#cluster.machines, fault.way), fault.forMs, back)
        return
      case 'clog': {
        const here = machine!.station.address
        const clog = (ms: number): void => {
          for (const { station } of others(machine!)) {
            this.#cluster.network.clog(here, station.address, ms)
            this.#cluster.network.clog(station.address, here, ms)
          }
        }
        clog(fault.delayMs)
        back(fault.forMs, () => clog(0))
        return
      }
      case 'narrow link': {
        const narrow = (bytesPerMs: number): void => this.#cluster.network.narrow(machine!.station.address, bytesPerMs)
        narrow(fault.bytesPerMs)
        back(fault.forMs, () => narrow(Infinity))
        return
      }
      case 'broken connections':
        this.#cluster.network.breakConnections(machine!.station.address, fault.chance)
        return
      case 'slow disk': {
        const { slow } = machine!
        const { disk } = this.#cluster.plan
        slow.timing = { readMs: disk.readMs, writeMs: disk.writeMs * fault.factor, syncMs: disk.syncMs * fault.factor }
        back(fault.forMs, () => {
          slow.timing = disk
        })
        return
      }
      case 'disk error': {
        const { disk } = machine!
        machine!.hasDiskTrouble = true
        disk.fault = ({ kind }) => {
          if (kind !== fault.operation) return undefined
          disk.fault = undefined
          this.#cluster.world.trace(`${machine!.name}: EIO in ${kind}`)
          this.#count('disk error')
          return 'EIO'
        }
        return
      }
      case 'full disk': {
        // Nothing but room is missing: the node goes on, and recovers by itself.
        const { disk } = machine!
        disk.capacityBytes = disk.usedBytes
        back(fault.forMs, () => {
          disk.capacityBytes = Infinity
        })
        return
      }
      case 'damage':
        this.#damage(fault)
        return
      case 'clock drift': {
        const { process } = machine!
        process?.setRate(fault.rate)
        back(fault.forMs, () => process?.setRate(this.#cluster.plan.clockRates[machine!.number]!))
        return
      }
      case 'transfer':
        this.#cluster.transfer()
        return
      case 'membership':
        this.#cluster.changeMembers(fault.change)
    }
  }

  #cut(links: readonly [Machine, Machine][], forMs: number, back: (ms: number, run: () => void) => void): void {
    for (const [a, b] of links) this.#cluster.network.cut(a.station.address, b.station.address)
    back(forMs, () => {
      for (const [a, b] of links) this.#cluster.network.heal(a.station.address, b.station.address)
    })
  }

  /** A bit of what was durable turns, or a segment is gone, on a machine whose process is not running, as when a sector ages. */
  #damage({ zone, bit }: Extract<Fault, { kind: 'damage' }>): void {
    const machine = this.#cluster.machines.find(
      ({ life }, i) => i === bit % this.#cluster.machines.length && life === 'up',
    )
    if (machine === undefined || this.#cluster.machines.length < 3) return
    // Not what has been set aside (corrupt-…): nobody reads it, and it must not be taken for the last segment below.
    const patterns = {
      snapshot: /\/snapshot-\d+-\d+-\d+/,
      metadata: /\/metadata[12]$/,
      'closed segment': /\/\d{16}-\d{16}$/,
      'open segment': /\/open-\d+$/,
    }
    this.#cluster.crash(machine, false)
    const damageable = (path: string): number => {
      const bytes = machine.disk.peek(path)!
      return zone === 'open segment' ? lastWriteOf(bytes) : bytes.byteLength
    }
    const files = machine.disk.paths().filter((path) => patterns[zone].test(path) && damageable(path) > 0)
    const path = files[bit % Math.max(1, files.length)]
    if (path !== undefined) this.#count('damage')
    // The end of a log that is gone shows nowhere; that something is gone before an open segment, in its first entry.
    const isFollowed =
      path !== files.sort().at(-1) ||
      machine.disk.paths().some((one) => patterns['open segment'].test(one) && lastWriteOf(machine.disk.peek(one)!) > 0)
    if (path !== undefined && zone === 'closed segment' && bit % 7 === 0 && isFollowed) {
      machine.disk.poke(path, undefined)
      machine.isDamaged = true
      this.#cluster.world.trace(`${machine.name}: ${path} is gone`)
    } else if (path !== undefined) {
      const bytes = Buffer.from(machine.disk.peek(path)!)
      const random = new Random(bit)
      const at = random.below(damageable(path))
      bytes[at] = bytes[at]! ^ (1 << random.below(8))
      machine.disk.poke(path, bytes)
      machine.isDamaged = true
      machine.isVoteDamaged ||= zone === 'metadata'
      this.#cluster.world.trace(`${machine.name}: a bit of ${path} turned, byte ${at}`)
    }
    this.#cluster.later(100, () => this.#cluster.start(machine))
  }
}

/** Between this one and all others: into it, out of it, or both. */
function linksOf(machine: Machine, machines: readonly Machine[], way: 'in' | 'out' | 'both'): [Machine, Machine][] {
  const links: [Machine, Machine][] = []
  for (const other of machines) {
    if (other === machine) continue
    if (way !== 'out') links.push([other, machine])
    if (way !== 'in') links.push([machine, other])
  }
  return links
}

/**
 * Where the last write of an open segment begins: damage from there on looks like a write that was interrupted, and nobody can
 * tell (decision 26). 0: there is none before it.
 */
function lastWriteOf(bytes: Buffer): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  let last = 0
  for (let offset = segmentHeaderBytes; offset < bytes.byteLength;) {
    const batch = readBatchHeader(bytes, view, offset, crc32)
    if ('problem' in batch || crc32(bytes, batch.dataOffset, batch.end, 0) !== batch.dataCrc) break
    if (offset > segmentHeaderBytes && beginsWrite(view, offset)) last = offset
    offset = batch.end
  }
  return last
}
