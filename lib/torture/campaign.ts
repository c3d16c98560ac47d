/**
 * One run of the torture tool: phases, each a workload on one cluster while nemeses come and go, then health, the last
 * looks, and the verdict. Knows the plot and who is on. Does not know what a fault is, nor what an anomaly is.
 */
import { writeFile } from 'node:fs/promises'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { areIdentical, convergedCopies } from '../cli/evidence.js'
import { makeDirectories } from '../directories.js'
import { DqliteError } from '../errors.js'
import { Chance } from './chance.js'
import { FaultyNetwork } from './faulty-network.js'
import { refusingFollowers } from './follower-reads.js'
import { inTime } from './in-time.js'
import { KernelNetwork } from './kernel-network.js'
import type { Anomaly } from './list-append.js'
import { isPossibleOn, nemeses, nemesisNames, type Fault, type NemesisName } from './nemeses.js'
import { clientPlaces, type NetworkName } from './network.js'
import { SmallDisk, WrongClocks } from './surroundings.js'
import { TortureCluster } from './torture-cluster.js'
import type { TortureWorkload, Worker } from './workloads.js'

const workersCount = 6
/** Patient clients get the late answer of a member that was away; impatient ones have gone on by then. */
const callTimeoutsMs = [3_000, 1_000, 400]
/** Between two calls of a worker, at most. */
const thinkMsMax = 20
const pairs = 0.4
/** Anomalies of one phase in the report; one defect shows in many. */
const shownMax = 8
/**
 * For what a workload does while nothing fails, and for the beginning and the end of a fault. At it the run goes on without it, or it
 * could not even be asked to end, and histories would grow until memory is full.
 */
const patienceMsDefault = 90_000
/** For a call of a worker once all is well again; then the cluster counts as unavailable. */
const pulseMsMax = 30_000
/** A nemesis that was tried so often, and has never done anything, shows a cluster that refuses it, or tests nothing. */
const vainTriesMax = 6
/** Phases that have held, with a history in memory and a database on the small disks. At it they get their last look, and go. */
const heldPhasesMax = 10

export interface CampaignOptions {
  readonly dir: string
  readonly seed: number
  readonly nodes: number
  /** While nemeses are about, all phases together; or as many faults, however long they take on a busy machine. */
  readonly length: { readonly seconds: number } | { readonly faults: number }
  readonly phases: number
  /** By name, in turn. */
  readonly workloads: ReadonlyMap<string, () => TortureWorkload>
  readonly nemeses: readonly NemesisName[]
  /** One after the other, each with a cluster of its own and its share of the phases. */
  readonly networks: readonly NetworkName[]
  /** More flags of `dqlite serve`, for each node. */
  readonly flags: readonly string[]
  readonly say: (line: string) => void
  /** Ends the run early, with a report of what there is. */
  readonly signal?: AbortSignal
  /** In place of `patienceMsDefault`, for a test. */
  readonly patienceMs?: number
}

export interface Tally {
  calls: number
  ok: number
  failed: number
  unknown: number
}

export interface Report {
  readonly phases: number
  readonly tally: Tally
  readonly errors: ReadonlyMap<string, number>
  readonly faults: ReadonlyMap<string, number>
  /** What happened on each, in words. */
  readonly networks: ReadonlyMap<NetworkName, string>
  readonly anomalies: readonly Anomaly[]
  /** Histories of the phases that failed. */
  readonly files: readonly string[]
}

/** What this machine cannot do, with the reason. */
export interface Capabilities {
  readonly clocks: WrongClocks | undefined
  readonly canMount: boolean
  readonly missing: ReadonlyMap<NemesisName, string>
}

/** Tries, in `dir`, what these nemeses need and may not be allowed here. */
export async function findCapabilities(
  dir: string,
  wanted: readonly NemesisName[] = nemesisNames,
): Promise<Capabilities> {
  const missing = new Map<NemesisName, string>()
  const attempt = async <T>(name: NemesisName, act: () => Promise<T>): Promise<T | undefined> => {
    if (!wanted.includes(name)) return undefined
    try {
      return await act()
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      missing.set(name, error.message)
      return undefined
    }
  }
  const clocks = await attempt('clock', () => WrongClocks.compile(dir))
  const disk = await attempt('full-disk', () => SmallDisk.mount(path.join(dir, 'trial')))
  await disk?.unmount()
  return { clocks, canMount: disk !== undefined, missing }
}

/** What a phase has left behind. */
interface Played {
  readonly workload: TortureWorkload
  readonly database: string
}

export class Campaign {
  readonly #options: CampaignOptions
  readonly #capabilities: Capabilities
  readonly #chance: Chance
  readonly #tally: Tally = { calls: 0, ok: 0, failed: 0, unknown: 0 }
  readonly #errors = new Map<string, number>()
  readonly #faults = new Map<string, number>()
  readonly #tries = new Map<NemesisName, number>()
  readonly #anomalies: Anomaly[] = []
  /** What nobody has caught, until its phase ends. */
  readonly #strays: Anomaly[] = []
  readonly #files: string[] = []
  readonly #networks = new Map<NetworkName, string>()
  #phases = 0
  /** Those that the network of now can have. */
  #nemeses: readonly NemesisName[] = []
  #deck: NemesisName[] = []
  /** What held, in the cluster of now. */
  #held: Played[] = []

  constructor(options: CampaignOptions, capabilities: Capabilities) {
    this.#options = options
    this.#capabilities = capabilities
    this.#chance = new Chance(options.seed)
  }

  async run(): Promise<Report> {
    const { networks, phases } = this.#options
    // It would end this process, and leave paused members and their disks behind. The first of a phase: one defect shows in many steps.
    const onStray = (error: unknown): void => {
      const text = `nobody has caught this; is an await missing? ${error instanceof Error ? error.stack : String(error)}`
      if (this.#strays.length === 0) this.#strays.push({ name: 'defect', text })
    }
    process.on('uncaughtException', onStray).on('unhandledRejection', onStray)
    try {
      for (const [i, network] of networks.entries())
        if (!(await this.#runOn(network, Math.ceil((phases * (i + 1)) / networks.length)))) break
    } finally {
      process.off('uncaughtException', onStray).off('unhandledRejection', onStray)
      this.#report(this.#strays)
    }
    for (const [name, tries] of this.#tries)
      if (tries >= vainTriesMax && !this.#faults.has(name))
        this.#report([{ name: 'no-fault', text: `${name} was tried ${tries} times, and never took effect` }])
    return {
      phases: this.#phases,
      tally: this.#tally,
      errors: this.#errors,
      faults: this.#faults,
      networks: this.#networks,
      anomalies: this.#anomalies,
      files: this.#files,
    }
  }

  /** So many phases, with those before it. False if there should be no more. */
  async #runOn(name: NetworkName, phases: number): Promise<boolean> {
    const { nodes, flags, signal, nemeses: named, say } = this.#options
    const { clocks, canMount } = this.#capabilities
    say(`network: ${name}`)
    this.#nemeses = named.filter((each) => isPossibleOn(name, each))
    this.#deck = []
    this.#held = []
    const dir = path.join(this.#options.dir, name)
    await makeDirectories(dir)
    const chance = this.#chance.fork()
    const network = name === 'proxy' ? new FaultyNetwork(dir, chance.fork()) : new KernelNetwork(dir)
    const cluster = await TortureCluster.start({
      dir,
      nodes,
      flags,
      network,
      chance,
      // A disk in memory and a wrong clock only where they are wanted: what is tortured should be what people run.
      ...(canMount && named.includes('full-disk') && { mountDisk: (own: string) => SmallDisk.mount(own) }),
      ...(clocks !== undefined && named.includes('clock') && { clocks }),
    })
    try {
      while (this.#phases < phases && signal?.aborted !== true) {
        if (
          this.#held.length === heldPhasesMax &&
          !((await this.#lookAgain(cluster)) && (await this.#forgetHeld(cluster)))
        )
          return false
        const hasRecovered = await this.#phase(cluster, this.#phases)
        this.#phases++
        // Nothing can be said of a cluster that does not come back.
        if (!hasRecovered) return false
      }
      return signal?.aborted !== true && (await this.#lookAgain(cluster))
    } finally {
      this.#networks.set(name, network.summary)
      await cluster
        .stop({ keepsData: this.#anomalies.length > 0 })
        .catch((error: unknown) => this.#report([anomalyOf(error)]))
      this.#report(troublesOf(cluster))
    }
  }

  /** False if the cluster did not come back. */
  async #phase(cluster: TortureCluster, phase: number): Promise<boolean> {
    const { workloads, say } = this.#options
    const [name, make] = [...workloads][phase % workloads.size]!
    const played: Played = { workload: make(), database: `${name}-${phase + 1}` }
    const { workload, database } = played
    const found: Anomaly[] = []
    const faults: string[] = []
    const stopping = new AbortController()
    let hasRecovered = false
    const work = async (number: number): Promise<void> => {
      try {
        await this.#work(cluster, played, number, stopping.signal, () => hasRecovered)
      } catch (error) {
        found.push(anomalyOf(error))
        // There is no use in more of the same.
        stopping.abort()
      }
    }
    let running: Promise<void>[] = []
    try {
      const first = await cluster.client({ database })
      await this.#inTime('the setup', workload.setUp(first))
      await first.close()
      running = Array.from({ length: workersCount }, (_, i) => work(i))
      await this.#torment(cluster, faults, stopping.signal)
      await cluster.heal()
      hasRecovered = true
    } catch (error) {
      found.push(anomalyOf(error))
    }
    stopping.abort()
    try {
      await this.#inTime('a step', Promise.all(running))
    } catch (error) {
      found.push(anomalyOf(error))
      hasRecovered = false
    }
    if (hasRecovered) found.push(...(await this.#verdict(cluster, played)))
    found.push(...troublesOf(cluster), ...this.#strays.splice(0))
    const tally = this.#count(workload)
    say(
      `${String(phase + 1).padStart(3)} ${name.padEnd(8)} ${inWords(tally)}; ${faults.length === 0 ? 'no faults' : faults.join(', ')}; ` +
        (found.length === 0 ? 'holds' : `DOES NOT HOLD: ${[...new Set(found.map((each) => each.name))].join(', ')}`),
    )
    this.#report(found)
    if (found.length > 0) await this.#keep(played)
    else this.#held.push(played)
    return hasRecovered
  }

  /** Members answer from memory: only a start shows what they have written. False if the cluster did not come back. */
  async #restartAll(cluster: TortureCluster): Promise<boolean> {
    this.#options.say('kill -9 of all, and another look')
    try {
      await this.#inTime('the kill of all', Promise.all(cluster.members.map((member) => cluster.kill(member))))
      await cluster.heal()
      return true
    } catch (error) {
      this.#report([anomalyOf(error)])
      return false
    }
  }

  /** At what earlier phases left behind: later ones must not have changed it. False if the cluster did not come back. */
  async #lookAgain(cluster: TortureCluster): Promise<boolean> {
    if (this.#nemeses.length > 0 && !(await this.#restartAll(cluster))) return false
    for (const played of this.#held) {
      const found = await this.#verdict(cluster, played)
      if (found.length === 0) continue
      this.#held = this.#held.filter((each) => each !== played)
      this.#options.say(`${played.database} does not hold any more`)
      this.#report(found)
      await this.#keep(played)
    }
    return true
  }

  /** False if the cluster refuses to delete a database. */
  async #forgetHeld(cluster: TortureCluster): Promise<boolean> {
    try {
      for (const { database } of this.#held.splice(0)) {
        await using client = await cluster.client({ database })
        await client.transaction((tx) => tx.exec('PRAGMA delete_database'))
      }
      return true
    } catch (error) {
      this.#report([anomalyOf(error)])
      return false
    }
  }

  #inTime<T>(what: string, work: Promise<T> | T): Promise<T> {
    return inTime(what, work, this.#options.patienceMs ?? patienceMsDefault)
  }

  #report(found: readonly Anomaly[]): void {
    const { say } = this.#options
    this.#anomalies.push(...found)
    for (const { name, text } of found.slice(0, shownMax)) say(`    ${name}: ${text.replaceAll('\n', '\n    ')}`)
    if (found.length > shownMax) say(`    and ${found.length - shownMax} more`)
  }

  async #work(
    cluster: TortureCluster,
    { workload, database }: Played,
    number: number,
    signal: AbortSignal,
    hasRecovered: () => boolean,
  ): Promise<void> {
    const chance = this.#chance.fork()
    const timeoutMs = callTimeoutsMs[number % callTimeoutsMs.length]!
    const place = chance.one(clientPlaces)
    const readFrom = number < workersCount / 2 ? 'leader' : 'follower'
    const { sessionsMax = 1 } = workload
    const client = await cluster.client({ database, timeoutMs, probeTimeoutMs: 200, sessionsMax, readFrom }, place)
    try {
      while (!signal.aborted) {
        await workload.step({ name: `w${number + 1}`, client, chance })
        // A pace, so that histories stay short enough to be judged; nothing is waited for.
        await sleep(chance.between(0, thinkMsMax))
      }
      // The verdict has a new client, which would not show what the faults have done to this one.
      if (hasRecovered()) await feelPulse(client, { timeoutMs: pulseMsMax })
    } finally {
      await client.close({ timeoutMs: 0 })
    }
  }

  /** Nemeses come, alone or in pairs, and go. Each is on before any is on again. */
  async #torment(cluster: TortureCluster, faults: string[], signal: AbortSignal): Promise<void> {
    const { length, phases } = this.#options
    const untilMs = 'seconds' in length ? performance.now() + (length.seconds / phases) * 1000 : Infinity
    const triesMax = 'faults' in length ? Math.ceil(length.faults / phases) : Infinity
    let tries = 0
    const isOver = (): boolean =>
      performance.now() >= untilMs || tries >= triesMax || signal.aborted || this.#options.signal?.aborted === true
    const chance = this.#chance.fork()
    const rest = (fromMs: number, toMs: number) =>
      sleep(Math.min(chance.between(fromMs, toMs), Math.max(0, untilMs - performance.now())))
    while (!isOver()) {
      await rest(200, 600)
      if (this.#nemeses.length === 0) continue
      const begun: Fault[] = []
      for (let hands = chance.happens(pairs) ? 2 : 1; hands > 0; hands--) {
        if (this.#deck.length === 0) this.#deck = chance.shuffled(this.#nemeses)
        const name = this.#deck.pop()!
        tries++
        this.#tries.set(name, (this.#tries.get(name) ?? 0) + 1)
        const fault = await this.#inTime<Fault | undefined>(`the nemesis ${name}`, nemeses[name](cluster, chance))
        if (fault === undefined) continue
        begun.push(fault)
        faults.push(fault.text)
        if (!fault.isInVain) this.#faults.set(name, (this.#faults.get(name) ?? 0) + 1)
      }
      await rest(500, 2500)
      for (const fault of begun.reverse()) await this.#inTime(`the end of "${fault.text}"`, fault.end())
    }
  }

  async #verdict(cluster: TortureCluster, { workload, database }: Played): Promise<Anomaly[]> {
    const client = await cluster.client({ database })
    const worker: Worker = { name: 'last', client, chance: this.#chance.fork() }
    const found: Anomaly[] = []
    try {
      found.push(...(await this.#inTime('the check', workload.judge(worker))))
      const [check] = await client.query('PRAGMA integrity_check', [], { rowMode: 'array' })
      if (check?.[0] !== 'ok')
        found.push({ name: 'damaged', text: `SQLite's integrity check says ${String(check?.[0])}` })
      // Who only reads does not notice that nobody can write any more.
      await feelPulse(client)
      const copies = await convergedCopies(cluster.addresses, database)
      if (!areIdentical(copies))
        found.push({
          name: 'different-copies',
          text: copies.map(({ address, byteLength, sha256 }) => `${address} ${byteLength} ${sha256}`).join(', '),
        })
      for (const member of await refusingFollowers(cluster, database))
        found.push({ name: 'unavailable', text: `${member} answers no query as a follower` })
    } catch (error) {
      const { name, text } = anomalyOf(error)
      found.push({ name, text: `although nothing fails: ${text}` })
    } finally {
      await client.close({ timeoutMs: 0 })
    }
    return found
  }

  #count(workload: TortureWorkload): Tally {
    const tally: Tally = { calls: 0, ok: 0, failed: 0, unknown: 0 }
    for (const { outcome } of workload.calls) {
      tally.calls++
      tally[outcome === 'done' ? 'ok' : outcome === 'none' ? 'failed' : 'unknown']++
    }
    for (const key of ['calls', 'ok', 'failed', 'unknown'] as const) this.#tally[key] += tally[key]
    for (const [code, count] of workload.errors) this.#errors.set(code, (this.#errors.get(code) ?? 0) + count)
    return tally
  }

  /** One call per line. */
  async #keep({ workload, database }: Played): Promise<void> {
    const file = path.join(this.#options.dir, `history-${database}.jsonl`)
    const plain = (_: string, value: unknown): unknown => (typeof value === 'bigint' ? String(value) : value)
    await writeFile(file, workload.calls.map((call) => `${JSON.stringify(call, plain)}\n`).join(''))
    this.#files.push(file)
  }
}

/** Rejects unless this client can write and read. */
async function feelPulse(client: Worker['client'], limit: { readonly timeoutMs?: number } = {}): Promise<void> {
  const write = { idempotent: true, ...limit }
  await client.exec('CREATE TABLE IF NOT EXISTS torture_pulse (beat INTEGER PRIMARY KEY)', [], write)
  await client.exec('INSERT INTO torture_pulse VALUES (NULL)', [], write)
  await client.query('SELECT max(beat) FROM torture_pulse', [], limit)
}

export const inWords = ({ calls, ok, failed, unknown }: Tally): string =>
  `${calls} calls: ${ok} ok, ${failed} failed, ${unknown} unknown`

const troublesOf = (cluster: TortureCluster): Anomaly[] => [
  ...cluster.deaths.splice(0).map((text) => ({ name: 'node-died', text })),
  ...cluster.internalErrors.splice(0).map((text) => ({ name: 'internal-error', text })),
]

/** An error of another class is a defect, perhaps of this tool: its stack says where, and the run's traces are kept. */
function anomalyOf(error: unknown): Anomaly {
  if (!(error instanceof DqliteError))
    return { name: 'defect', text: error instanceof Error ? error.stack! : String(error) }
  const { message, cause } = error
  return { name: 'unavailable', text: cause instanceof Error ? `${message}: ${cause.message}` : message }
}
