/**
 * The simulator of whole nodes and the enumeration of power losses as parts of the test suite: past failures, a few fresh
 * seeds (SIM_SEEDS, SIM_FROM), exact repetition, and that the runs are not idle. `npm run sim` does more of it.
 */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { cliPath } from '../../lib/cli/node-process.js'
import { pathOf, plantedFaults } from '../mutants/planted.js'
import { pageFileOf } from '../support/page-file.js'
import { tuneCollector } from '../../lib/simulator/collector.js'
import { crashPlan, enumerateCrashes, noCrashCounts } from '../../lib/simulator/crash.js'
import { drawPlan, faultKinds, habits, pagingSeedMin, ambushSeedMin, moments } from '../../lib/simulator/plan.js'
import { pastFailures } from '../../lib/simulator/past-failures.js'
import { commandOf, planOf, simulateNodes, type RunOptions } from '../../lib/simulator/simulate.js'
import { Cluster } from '../../lib/simulator/simulated-cluster.js'
import { shrink } from '../../lib/simulator/shrink.js'
import { limitsOf } from '../../lib/simulator/window.js'

const seedCount = Number(process.env['SIM_SEEDS'] ?? 60)
const firstSeed = Number(process.env['SIM_FROM'] ?? 1)
const crashStates = 4000

tuneCollector()

// Serial: a simulation has the timers of the whole process for itself.
test.serial('runs that failed in the past pass', async (t) => {
  t.timeout(600_000)
  for (const { run, found } of pastFailures) await t.notThrowsAsync(simulateNodes(run), found)
})

test.serial(`no schedule among ${seedCount} seeds breaks a promise of whole nodes`, async (t) => {
  t.timeout(600_000 + seedCount * 2000)
  const totals: Record<string, number> = Object.fromEntries(faultKinds.map((kind) => [kind, 0]))
  for (let seed = firstSeed; seed < firstSeed + seedCount; seed++) {
    try {
      const { counts, faults, virtualMs } = await simulateNodes({ seed })
      t.true(virtualMs > drawPlan(seed).safetyMs)
      for (const [name, count] of Object.entries({ ...counts, ...faults })) totals[name] = (totals[name] ?? 0) + count
    } catch (error) {
      t.fail(`${String(error)}\nreplay: ${commandOf({ seed })}`)
    }
  }
  t.log(JSON.stringify(totals))
  if (seedCount < 60) return
  // Damage that costs entries is rare here; the next test is about it.
  delete totals['refetches']
  delete totals['majoritiesLost']
  // Only seeds from `pagingSeedMin` on have these.
  delete totals['pagesOut']
  delete totals['pageOverflows']
  // And only still higher ones these; see crowd.test.ts.
  delete totals['callsOfCrowds']
  delete totals['directRequests']
  delete totals['ambushes']
  delete totals['faultsInInstalls']
  // See apps.test.ts.
  delete totals['rolesSettled']
  for (const [name, count] of Object.entries(totals)) t.true(count > 0, `the seeds never saw any of: ${name}`)
})

test.serial('disks that lose logs all the time cost progress at most', async (t) => {
  t.timeout(600_000)
  let refetches = 0
  for (let seed = firstSeed; seed < firstSeed + Math.ceil(seedCount / 3); seed++) {
    try {
      refetches += (await simulateNodes({ seed, damage: true })).counts.refetches
    } catch (error) {
      t.fail(`${String(error)}\nreplay: ${commandOf({ seed, damage: true })}`)
    }
  }
  t.true(refetches > 0)
})

test.serial('in some seeds pages go to the disk; those replay exactly, too, and leave no file open', async (t) => {
  const runs = Array.from({ length: 100 }, (_, i) => ({ seed: pagingSeedMin + i, brief: true }))
    .filter((run) => planOf(run).limits.some(({ databaseMemoryBytesMax }) => databaseMemoryBytesMax === 0))
    .slice(0, 3)
  let pagesOut = 0
  for (const run of runs) {
    const { hash, counts } = await simulateNodes(run)
    t.like(await simulateNodes(run), { hash, counts })
    pagesOut += counts.pagesOut
  }
  t.true(pagesOut > 0)
  t.is(pageFileOf(tmpdir()), undefined)
})

test.serial('in some of those the disk is full for so long that a member waits for room for its pages', async (t) => {
  // Each of them does; more than one, because a change of the node may give a seed another course.
  let overflows = 0
  for (const seed of [450, 162, 572, 503].map((n) => pagingSeedMin + n))
    overflows ||= (await simulateNodes({ seed, brief: true })).counts.pageOverflows
  t.true(overflows > 0, 'none of these seeds overflows any more')
})

test.serial('in some seeds faults wait for their moments, and each of these comes', async (t) => {
  const missing = new Set<string>([...moments, 'install'])
  const onTrace = (line: string): void => void missing.delete(/fault: .*"moment":"(\w+)"/.exec(line)?.[1] ?? '')
  for (let seed = ambushSeedMin; seed < ambushSeedMin + 2000 && missing.size > 0; seed++) {
    const run = { seed, brief: true }
    const waited = planOf(run).faults.flatMap(({ ambush }) => ambush?.moment ?? [])
    if (!waited.some((moment) => missing.has(moment === 'snapshot' ? 'install' : moment))) continue
    if ((await simulateNodes({ ...run, onTrace })).counts.faultsInInstalls > 0) missing.delete('install')
  }
  t.deepEqual([...missing], [])
})

test('a brief run has a sixth of the time for more than a quarter of the faults, and says how it is repeated', (t) => {
  const seeds = Array.from({ length: 100 }, (_, seed) => seed)
  const sum = (brief: boolean) => {
    const plans = seeds.map((seed) => drawPlan(seed, new Set(), { brief }))
    return {
      ms: plans.reduce((ms, plan) => ms + plan.safetyMs, 0),
      faults: plans.flatMap(({ faults }) => faults).length,
    }
  }
  const [whole, brief] = [sum(false), sum(true)]
  t.true(Math.abs(whole.ms / 6 - brief.ms) < seeds.length)
  t.true(brief.faults > whole.faults / 4 && brief.faults < whole.faults)
  t.is(commandOf({ seed: 5, brief: true }), 'dqlite sim --seed=5 --brief')
})

test('a window is set for every member, whatever the seed says, and stands in the command that repeats the run', (t) => {
  for (const window of ['1', 'max'] as const) {
    const { limits, ...rest } = planOf({ seed: 5, window })
    const { limits: drawn, ...same } = planOf({ seed: 5 })
    t.deepEqual(rest, same)
    t.deepEqual(
      limits,
      drawn.map((each) => ({ ...each, ...limitsOf(window) })),
    )
    t.is(commandOf({ seed: 5, window }), `dqlite sim --seed=5 --window=${window}`)
  }
  t.is(planOf({ seed: 5, window: '1' }).limits[0]!.pipelineEntriesMax, 1)
})

test.serial('a seed replays exactly', async (t) => {
  const record = async (run: RunOptions): Promise<{ hash: number; trace: string }> => {
    const lines: string[] = []
    const { hash } = await simulateNodes({ ...run, onTrace: (line) => lines.push(line) })
    return { hash, trace: lines.join('\n') }
  }
  const hashes = new Set<number>()
  for (const seed of [3, 11, 12]) {
    const first = await record({ seed })
    t.deepEqual(await record({ seed }), first)
    hashes.add(first.hash)
  }
  t.is(hashes.size, 3)
})

test('a seed replays exactly elsewhere: in another time zone and language, with other hashes and buffers, without threads', (t) => {
  const traceOf = (flags: string[], env: NodeJS.ProcessEnv): string | undefined => {
    const { stdout } = spawnSync(process.execPath, [...flags, cliPath, 'sim', '--seed=4711'], {
      encoding: 'utf8',
      env: { ...process.env, ...env },
    })
    return /^passed, trace [0-9a-f]+$/m.exec(stdout)?.[0]
  }
  const here = traceOf([], {})
  t.truthy(here)
  t.is(traceOf(['--hash-seed=777'], { TZ: 'Asia/Kathmandu', LANG: 'tr_TR.UTF-8', LC_ALL: 'tr_TR.UTF-8' }), here)
  t.is(traceOf(['--single-threaded'], { TZ: 'America/St_Johns', LANG: 'C', UV_THREADPOOL_SIZE: '1' }), here)
  // Versions of Node differ in how much a stream holds.
  const tinyBuffers = "import stream from 'node:stream'; stream.setDefaultHighWaterMark(false, 1)"
  t.is(traceOf([`--import=data:text/javascript,${tinyBuffers}`], {}), here)
})

test('what is left out of a plan does not move the rest', (t) => {
  for (let seed = 1; seed < 200; seed++) {
    const { faults, network, clients } = drawPlan(seed)
    const less = drawPlan(seed, new Set(['loss', 'drift', 'padding', 'timing', 'tiny']))
    t.deepEqual(less.faults, faults)
    t.is(less.clients, clients)
    t.is(less.network.latencyMaxMs, network.latencyMaxMs)
    t.is(less.network.loss, 0)
  }
})

test('a run that fails keeps only the faults and habits that it needs for that', async (t) => {
  const run = { seed: 5, damage: true }
  const needed = [1, planOf(run).faults.length - 1]
  t.true(needed[1]! > 4)
  const fails = ({ keep, without }: RunOptions) =>
    Promise.resolve(needed.every((fault) => keep!.includes(fault)) && !without!.includes('drift'))
  t.deepEqual(await shrink(run, fails), { ...run, keep: needed, without: habits.filter((habit) => habit !== 'drift') })
})

test.serial('a run that does not fail is not made smaller', async (t) => {
  // Each fault and each habit that it has costs a run.
  const run = { seed: 5, brief: true, keep: [0, 1], without: habits.slice(1) }
  t.deepEqual(await shrink(run), run)
})

test.serial(`a directory opens on each of ${crashStates} states that a power loss may leave`, async (t) => {
  t.timeout(600_000)
  const counts = noCrashCounts()
  for (const seed of [1, 2]) await enumerateCrashes(seed, crashStates / 2, counts)
  t.log(JSON.stringify(counts))
  for (const [name, count] of Object.entries(counts)) t.true(count > 0, `never any: ${name}`)
})

test.serial('an enumeration of power losses ends within a run when its time is over', async (t) => {
  const counts = noCrashCounts()
  t.false(await enumerateCrashes(2, 4000, counts, () => counts.states >= 3))
  t.is(counts.states, 3)
})

test.serial(
  'every beginning of what was written is tried, however few states are wanted, and a run repeats',
  async (t) => {
    t.timeout(600_000)
    const counts = noCrashCounts()
    const run = async (states = 1) => {
      const before = { ...counts }
      await enumerateCrashes(3, states, counts)
      return Object.entries(counts).map(([name, count]) => [name, count - before[name as keyof typeof counts]])
    }
    const first = await run()
    // Few changes leave nothing new: zeros over zeros.
    t.true(counts.states > 0.98 * counts.steps)
    t.deepEqual(await run(), first)
    const beginnings = first.find(([name]) => name === 'beginnings')
    t.deepEqual(
      (await run(1500)).find(([name]) => name === 'beginnings'),
      beginnings,
    )
  },
)

test('the faults to be planted still fit the sources', (t) => {
  const root = path.resolve(import.meta.dirname, '../../..')
  t.true(plantedFaults.length >= 30)
  for (const fault of plantedFaults) {
    const times = readFileSync(path.join(root, pathOf(fault)), 'utf8').split(fault.replace).length - 1
    t.is(times, 1, `${fault.name}: ${fault.file}`)
  }
  // A fault may be planted for a second tool as well, under its name.
  t.is(new Set(plantedFaults.map(({ name, tool }) => `${name}, ${tool}`)).size, plantedFaults.length)
})

test.serial('the first runs whose power losses are enumerated cut logs, take snapshots and install them', async (t) => {
  const runs = []
  for (let seed = 1; seed <= 5; seed++) runs.push(await new Cluster(crashPlan(seed)).run())
  for (const name of ['truncations', 'snapshotsTaken', 'snapshotsInstalled'] as const)
    t.true(
      runs.some(({ counts }) => counts[name] > 0),
      name,
    )
})
