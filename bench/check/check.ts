/**
 * `npm run bench -- --check`: what a request costs in counts that do not depend on the mood of the machine, compared with
 * the recorded ones: exactly in the simulator, with a tolerance for real processes. Status 1 and a sentence when one is
 * not what it was.
 */
import { readFile, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { projectRoot } from '../machine.js'
import { spread } from '../report/statistics.js'
import { DqliteCluster } from '../systems/dqlite-cluster.js'
import { setUpTable } from '../systems/own-load.js'
import { askProbe } from '../probe.js'
import { compare, sentence, type Counts, type Recorded } from './compare.js'
import { differences, readExact, recordCommand, recordExact } from './exact.js'
import { countInstructions, hasCallgrind } from './instructions.js'
import { countableEvents, PerfCounter, type PerfEvent } from './probes.js'
import { Load, scenarios, type Scenario } from './scenarios.js'
import { countSimulated } from './simulated-counts.js'

const recordFile = path.join(projectRoot, 'bench', 'expected-counts.json')
const warmUpWindows = 3
const windows = 5
/** As a test that is skipped, by automake's convention. */
const notCheckedStatus = 77
const platform = `Node.js ${process.versions.node.split('.')[0]!}, ${process.arch}`

export const checkable = ['simulated', 'processes'] as const
export type Checkable = (typeof checkable)[number]

export interface CheckOptions {
  readonly only: readonly Checkable[]
  readonly dir: string
  readonly record: boolean
  readonly say: (text: string) => void
  readonly progress: (text: string) => void
}

/** What each process has counted during one window. */
async function measureWindow(load: Load, pids: readonly number[], usable: readonly PerfEvent[]) {
  const perf = usable.length === 0 ? [] : pids.map((pid) => new PerfCounter(pid, usable))
  const allocated = () => Promise.all(pids.map((pid) => askProbe<number>(pid)))
  const before = await allocated()
  await Promise.all(perf.map((counter) => counter.tell('enable')))
  await load.window()
  await Promise.all(perf.map((counter) => counter.tell('disable')))
  const after = await allocated()
  const counted = await Promise.all(perf.map((counter) => counter.end()))
  return pids.map((_, i): Counts => ({ 'allocated bytes': after[i]! - before[i]!, ...counted[i] }))
}

async function measureScenario(
  scenario: Scenario,
  cluster: DqliteCluster,
  usable: readonly PerfEvent[],
): Promise<Counts> {
  const leader = (await cluster.leader()).pid
  const followers = cluster.pids.filter((pid) => pid !== leader)
  const pids = [leader, ...followers]
  const load = new Load(scenario, { addresses: cluster.addresses })
  const found: (readonly Counts[])[] = []
  try {
    for (let i = 0; i < warmUpWindows; i++) await load.window()
    for (let i = 0; i < windows; i++) found.push(await measureWindow(load, pids, usable))
  } finally {
    await load.close()
  }
  const roles = scenario.kind === 'select' ? ['leader'] : ['leader', 'follower']
  const entries = roles.flatMap((role) => {
    const of = (counts: readonly Counts[], name: string) =>
      role === 'leader' ? counts[0]![name]! : (counts[1]![name]! + counts[2]![name]!) / 2
    return Object.keys(found[0]![0]!).map((name) => {
      const perRequest = found.map((counts) => of(counts, name) / load.requestsPerWindow)
      // What else the machine does adds to a count, and takes nothing away.
      return [`${scenario.title}: ${role} ${name}`, spread(perRequest).min] as const
    })
  })
  return Object.fromEntries(entries)
}

async function measureAll(options: CheckOptions): Promise<Counts> {
  const { dir, say, progress } = options
  const { usable, missing } = countableEvents()
  for (const count of missing) say(`not counted: ${count} of processes (perf stat cannot do it here)`)
  const counts = await measureProcesses(usable, options)
  if (!missing.includes('instructions')) return counts
  if (!hasCallgrind()) {
    say('not counted: simulated instructions in their place (there is no valgrind)')
    return counts
  }
  progress('counting: simulated instructions, by callgrind, for some minutes')
  return { ...counts, ...(await countInstructions(dir)) }
}

async function measureProcesses(usable: readonly PerfEvent[], { dir, progress }: CheckOptions): Promise<Counts> {
  const preload = path.join(import.meta.dirname, 'allocations.js')
  // How many entries a follower would get together is up to the machine; the simulated counts have that.
  const flags = ['--set', 'minorityDelayMsMax=0']
  const cluster = await DqliteCluster.start({ name: 'ours', preload, flags }, path.join(dir, 'check'))
  try {
    const counts: Record<string, number> = {}
    for (const scenario of scenarios) {
      progress(`counting: ${scenario.title}`)
      await setUpTable(cluster.way, 'bench')
      Object.assign(counts, await measureScenario(scenario, cluster, usable))
    }
    return counts
  } finally {
    await cluster.stop()
  }
}

async function readRecorded(): Promise<Recorded> {
  try {
    return JSON.parse(await readFile(recordFile, 'utf8')) as Recorded
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return { platform, counts: {} }
    throw error
  }
}

/** The exit status. */
export async function check(options: CheckOptions): Promise<number> {
  const checks = { simulated: checkSimulated, processes: checkProcesses }
  const statuses: number[] = []
  for (const each of options.only) statuses.push(await checks[each](options))
  return statuses.includes(1) ? 1 : Math.max(...statuses)
}

async function checkSimulated({ record, say, progress }: CheckOptions): Promise<number> {
  progress('counting: simulated requests')
  const counts = await countSimulated()
  if (record) {
    say(`\nrecorded simulated requests in ${await recordExact(counts)}`)
    return 0
  }
  const different = differences(await readExact(), counts)
  say('')
  for (const sentence of different) say(`differs ${sentence}`)
  if (different.length === 0) say('simulated requests cost exactly what they did')
  else say(`${different.length} counts differ; if they are meant to, record them: ${recordCommand}`)
  return different.length === 0 ? 0 : 1
}

async function checkProcesses(options: CheckOptions): Promise<number> {
  const counts = await measureAll(options)
  const { say } = options
  const recorded = await readRecorded()
  if (options.record) {
    const rounded = Object.entries(counts).map(([name, value]) => [name, Number(value.toPrecision(4))] as const)
    // What this machine cannot count stays as another one has recorded it.
    const kept = recorded.platform === platform ? recorded.counts : {}
    const next = { platform, counts: { ...kept, ...Object.fromEntries(rounded) } }
    await writeFile(recordFile, `${JSON.stringify(next, undefined, 2)}\n`)
    say(`\nrecorded ${rounded.length} counts in bench/expected-counts.json`)
    return 0
  }
  if (recorded.platform !== platform)
    say(`instructions and allocations are not compared: recorded with ${recorded.platform}, this is ${platform}`)
  const verdicts = compare(recorded, counts, platform)
  say('')
  for (const verdict of verdicts) say(`${verdict.verdict.padEnd(8)}${sentence(verdict)}`)
  if (verdicts.every(({ verdict }) => verdict === 'skipped' || verdict === 'new')) {
    say('NOT CHECKED: no count of processes could be compared here; record them before a change, with --record')
    return notCheckedStatus
  }
  const worse = verdicts.filter(({ verdict }) => verdict === 'worse')
  if (worse.length === 0) return 0
  say(`${worse.length} of ${verdicts.length} counts got worse: ${worse.map(({ name }) => name).join('; ')}`)
  return 1
}
