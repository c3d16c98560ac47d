/**
 * What requests cost where no machine has moods: three whole nodes in the simulator, on disks and a network that only
 * count, under a clock of their own. The same work gives the same counts, to the byte, so that one write, message or
 * byte more shows. Knows what is counted; what was counted before is the business of exact.ts.
 */
import { Client } from '../../lib/client/client.js'
import type { NodeSeams } from '../../lib/node/node-options.js'
import { Raft } from '../../lib/raft/raft.js'
import type { RaftEvent, Refusal } from '../../lib/raft/types.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'
import { createTable, fillTable } from '../systems/own-load.js'
import { preloadedRows } from '../systems/system.js'
import { Load, simulatedScenarios, type Scenario } from './scenarios.js'
import { addressOf, members, VirtualCluster } from './virtual-cluster.js'

/** By `leader: writes to the log`. */
type Counts = Readonly<Record<string, number>>
/** By the title of the scenario. */
export type SimulatedCounts = Readonly<Record<string, Counts>>

/**
 * Heartbeats are so far apart that we count between two of them: their number says how long requests take, not what they
 * do.
 */
const limits = { heartbeatMs: 20_000, electionTimeoutMs: 60_000 }
/** Small, so that what a new segment costs is counted too. */
const segmentBytes = 1024 * 1024
/** Of virtual time: whatever follows from a request has happened by then. */
const settleMs = 1000

/** Told when the requests that count begin, and when they have ended. */
export interface Marks {
  readonly onBegin: () => unknown
  readonly onEnd: () => unknown
}

/** Several messages may leave in one piece: they are counted where they arrive. */
class CountedRaft extends Raft {
  onMessage: ((type: string) => void) | undefined

  override step(event: RaftEvent): Refusal | undefined {
    if (event.type === 'receive') this.onMessage?.(event.message.type)
    return super.step(event)
  }
}

class CountedCluster {
  readonly #cluster = new VirtualCluster()
  #counts: Record<string, number> = {}

  #count(name: string, more: number): void {
    this.#counts[name] = (this.#counts[name] ?? 0) + more
  }

  async #start(member: number): Promise<void> {
    const createRaft: NodeSeams['createRaft'] = (options, restored) => {
      const raft = new CountedRaft(options, restored)
      raft.onMessage = (type) => this.#count(`between members: ${type}`, 1)
      return raft
    }
    const seams = { segmentBytes, createRaft }
    await this.#cluster.start(member, { limits, seams }, (disk) => this.#watchDisk(member, disk))
  }

  /** The first member leads: nobody has a reason to campaign. */
  #watchDisk(member: number, { platters }: SlowDisk): void {
    const who = member === 1 ? 'leader' : 'followers'
    let what = ''
    platters.fault = ({ kind }) => {
      what = kind === 'append' ? 'to the log' : 'elsewhere'
      if (kind === 'append' || kind === 'write') this.#count(`${who}: writes ${what}`, 1)
      else if (kind === 'sync' || kind === 'syncDirectory') this.#count(`${who}: fsyncs`, 1)
      else if (kind !== 'read') this.#count(`${who}: other changes of files`, 1)
      return undefined
    }
    platters.recorder = {
      onChange: (_, { bytes }) => {
        if (bytes !== undefined) this.#count(`${who}: bytes written ${what}`, bytes.byteLength)
      },
      onName: () => undefined,
      onDurable: () => undefined,
      onDirectorySync: () => undefined,
      onCrash: () => undefined,
    }
  }

  #watchNetwork(): void {
    this.#cluster.network.onSent = (from, to, bytes) => {
      const whose = from === 'user' ? 'requests' : to === 'user' ? 'answers' : 'between members'
      this.#count(`${whose}: pieces`, 1)
      this.#count(`${whose}: bytes`, bytes)
    }
  }

  async #setUp(): Promise<void> {
    const client = new Client({ ...this.#cluster.reach, database: 'bench' })
    for (const member of members.slice(1)) await client.add({ id: member, address: addressOf(member), role: 'voter' })
    await client.exec(createTable)
    for (let row = 0; row < preloadedRows; row += 1000) await client.exec(fillTable, [row, row + 1000])
    await client.close()
  }

  /** A second window of the same requests counts: in the first one connections are made and statements prepared. */
  async measure(scenario: Scenario, marks?: Marks): Promise<Counts> {
    const cluster = this.#cluster
    return cluster.run(async () => {
      this.#watchNetwork()
      for (const member of members) await this.#start(member)
      const load = await cluster.do(async () => {
        await this.#setUp()
        const one = new Load(scenario, cluster.reach)
        await one.window()
        return one
      })
      await cluster.world.run(settleMs)
      // The next that members say to each other is a heartbeat, which renews the lease.
      this.#counts = {}
      await cluster.until(() => this.#counts['between members: pieces'] !== undefined)
      await cluster.world.run(settleMs)
      this.#counts = {}
      marks?.onBegin()
      await cluster.do(() => load.window())
      await cluster.world.run(settleMs)
      marks?.onEnd()
      const counts = Object.entries(this.#counts).sort(([a], [b]) => (a < b ? -1 : 1))
      await cluster.do(() => load.close())
      return Object.fromEntries(counts)
    })
  }
}

/** A cluster of its own for each: what one costs more does not move the others. */
export async function countSimulated(scenarios = simulatedScenarios, marks?: Marks): Promise<SimulatedCounts> {
  const counts: Record<string, Counts> = {}
  for (const scenario of scenarios) counts[scenario.title] = await new CountedCluster().measure(scenario, marks)
  return counts
}
