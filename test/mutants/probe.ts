/**
 * Runs one of the tools until it notices a planted fault in the words that belong to it, for a copy of the product. Prints the seed and them
 * and exits with 3, or after all tries the first other words; with 0 if there were none. `node probe.js TOOL TRIES PATTERN [PROFILE [SEED]]`.
 * Each try has a seed of its own; with SEED that is the only one.
 */
import { spawnSync } from 'node:child_process'
import path from 'node:path'
import { cliPath } from '../../lib/cli/node-process.js'
import { enumerateCrashes, noCrashCounts } from '../../lib/simulator/crash.js'
import { laterSeedMin, pagingSeedMin, ambushSeedMin } from '../../lib/simulator/plan.js'
import { planOf, simulateNodes } from '../../lib/simulator/simulate.js'
import { simulate } from '../simulation/simulate.js'
import { profiles, type Profile } from '../simulation/swarm.js'
import type { Tool } from './planted.js'

const statesPerSeed = 6000
const fuzzRunsPerSeed = 400
// Compiled to dist/test/mutants, in the copy.
const root = path.resolve(import.meta.dirname, '../../..')
const [tool, tries, pattern, profile, onlySeed] = process.argv.slice(2)

interface Probe {
  /** Where the faults of past failures lie close together. */
  readonly from?: readonly number[]
  /** Throws what the tool says. */
  readonly run: (seed: number) => unknown
}

const probes: Readonly<Record<Tool, Probe>> = {
  /** Whole nodes. The last one has large entries, small segments and full disks. */
  sim: { from: [174, 136, 22, 84, 228, 504439], run: (seed) => simulateNodes({ seed }) },
  /** The same, among the seeds of which some have pages on disk. */
  paging: { run: (seed) => simulateNodes({ seed: pagingSeedMin + seed }) },
  /** The same, only those seeds in which faults wait for snapshots. */
  stragglers: {
    run: (seed) => {
      const run = { seed: ambushSeedMin + seed }
      return planOf(run).faults.some(({ ambush }) => ambush?.moment === 'snapshot') && simulateNodes(run)
    },
  },
  /** The same, with disks that lose and spoil files. */
  damage: { run: (seed) => simulateNodes({ seed, damage: true }) },
  /** The same, with many callers at once. */
  crowds: { run: (seed) => simulateNodes({ seed, crowds: true }) },
  /** Crowds among the seeds in most of which the addon answers what comes again. */
  addon: {
    from: [10_037, 10_131, 11_061],
    run: (seed) => simulateNodes({ seed: laterSeedMin + seed, crowds: true, brief: true }),
  },
  /** The same, as apps that give each other their roles. */
  apps: { from: [10116, 10017], run: (seed) => simulateNodes({ seed, apps: true, brief: true }) },
  /** The Raft core alone. */
  core: { run: (seed) => simulate({ seed, swarm: (drawn) => ({ ...drawn, ...profiles[profile as Profile] }) }) },
  /** Enumeration of power losses. */
  crash: { from: [1, 2, 3, 4, 5, 6], run: (seed) => enumerateCrashes(seed, statesPerSeed, noCrashCounts()) },
  /** The same on the record of a real run. */
  recorded: { run: () => runTests('storage/recorded-run') },
  /** What a real file system has after a power loss. */
  syncs: { run: () => runTests('storage/power-loss') },
  /** Processes under faults that make another leader, while clients read what others write. */
  torture: { run: (seed) => tortureNodes(seed, 24, 'register,append', 'partition,one-way,kill,pause') },
  /** Processes whose disks are full. */
  disks: { run: (seed) => tortureNodes(seed, 8, 'set', 'full-disk') },
  /** Processes whose leader only its readers can reach. */
  reads: { run: () => runTests('e2e/reads', '*only its readers*') },
  /** SQL on the VFS beside plain SQLite. */
  fuzz: { run: (seed) => fuzzNative('native-sql', seed) },
  /** Requests that are answered without JavaScript. */
  direct: { run: (seed) => fuzzNative('native-request', seed) },
}

/** So many faults, not seconds: on a busy machine they take longer, and are as many. */
function tortureNodes(seed: number, faults: number, workloads: string, nemeses: string): void {
  const what = ['--faults', String(faults), '--workload', workloads, '--nemesis', nemeses]
  const args = [cliPath, 'torture', '--seed', String(seed), ...what]
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  if (status === 0) return
  const found = stdout.split('\n').filter((line) => /^ {4}\S/.test(line))
  throw new Error([...new Set(found.map((line) => line.trim())), stderr.trim()].join('; '))
}

function runTests(file: string, titles = '*'): void {
  const ava = path.join(root, 'node_modules/ava/entrypoints/cli.js')
  const args = [ava, '--tap', `--match=${titles}`, `dist/test/${file}.test.js`]
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: root, encoding: 'utf8' })
  if (status === 0) return
  const failed = [...stdout.matchAll(/^not ok \d+ - (.*)\n(?: .*\n)*? +message: (?:>-\n +)?(.*(?:\n {6}.*)*)$/gm)]
  throw new Error(failed.map(([, title, message]) => `${title!}: ${message!}`).join('; ') || stdout + stderr)
}

function fuzzNative(target: string, seed: number): void {
  const corpus = path.join(root, `test/fuzz/corpus/${target}.txt`)
  const args = [target, String(seed), 'Infinity', String(fuzzRunsPerSeed), corpus]
  const { status, stderr, error } = spawnSync(path.join(root, 'native_fuzz'), args, { encoding: 'utf8' })
  if (error !== undefined) throw error
  if (status === 0) return
  const lines = stderr.split('\n').map((line) => line.replace(/\/\S*\/(?=[a-z_]+\.(?:cc|h):)/, ''))
  // Whoever compares says what differs first, and shows both sides before the check that fails.
  const check = lines.findIndex((line) => line.startsWith('FOUND')) - 1
  throw new Error([...new Set([lines[0], lines[check]])].join('; '))
}

const { from = [], run } = probes[tool as Tool]
let noticed: string | undefined
const seeds = [...from, ...Array.from({ length: Number(tries) }, (_, i) => 10_000 + i)]
for (const seed of onlySeed === undefined ? seeds : [Number(onlySeed)]) {
  try {
    await run(seed)
  } catch (error) {
    const words = error instanceof Error ? error.message : String(error)
    // The simulators name it themselves.
    const said = /^seed \d/.test(words) ? words : `seed ${seed}: ${words}`
    // A fault does harm in several ways, and which comes first changes with every change of the product.
    const isItsOwn = new RegExp(pattern!).test(said)
    if (isItsOwn || noticed === undefined) noticed = `${seed} ${said}`
    if (isItsOwn) break
  }
}
if (noticed !== undefined) console.log(noticed)
process.exit(noticed === undefined ? 0 : 3)
