/**
 * `dqlite sim`, which is `npm run sim`: flags, what came of many seeds or one, the exit status. Does not know what is
 * simulated.
 */
import { DqliteError, messageOf } from '../errors.js'
import { tuneCollector } from '../simulator/collector.js'
import { enumerateCrashes, noCrashCounts } from '../simulator/crash.js'
import { pastFailures } from '../simulator/past-failures.js'
import { habits, type Habit } from '../simulator/plan.js'
import { shrink } from '../simulator/shrink.js'
import { commandOf, planOf, simulateNodes, type RunOptions } from '../simulator/simulate.js'
import type { Result } from '../simulator/simulated-cluster.js'
import { whyNoPageFile } from '../simulator/simulated-page-file.js'
import { windows } from '../simulator/window.js'
import { realNowMs } from '../simulator/world.js'
import { badFlag, chosen, wholeNumber } from './flag-values.js'
import { say } from './output.js'
import { whenAskedToEnd } from './serve.js'

export interface SimFlags {
  readonly seeds?: string
  readonly from?: string
  readonly minutes?: string
  readonly seed?: string
  readonly keep?: string
  readonly without?: string
  readonly damage?: boolean
  readonly crowds?: boolean
  readonly apps?: boolean
  readonly brief?: boolean
  readonly window?: string
  readonly crash?: boolean
  readonly states?: string
  readonly long?: boolean
}

const seedMax = 2 ** 32 - 1
const countMax = 1_000_000_000
const minutesMax = 10_000
/** `--long` ends then, wherever it is: a slow machine does less, not longer. */
const longMinutes = 40
const sayEveryMs = 30_000
const statesPerSeedMax = 4000

interface Many {
  readonly from: number
  readonly count: number
  readonly minutes: number
}

interface Seeds extends Many {
  readonly manner: Manner
  /** Come first; none for who names the first fresh seed: they have passed already. */
  readonly past: typeof pastFailures
}

/** Of every fresh seed. */
type Manner = Pick<RunOptions, 'damage' | 'crowds' | 'apps' | 'brief' | 'window'>

type Plan =
  | { readonly kind: 'one'; readonly run: RunOptions }
  | ({ readonly kind: 'many' } & Seeds)
  | ({ readonly kind: 'crashes' } & Many)

/** What goes with what; the others would be ignored. */
const companions = {
  one: ['seed', 'keep', 'without', 'damage', 'crowds', 'apps', 'brief', 'window'],
  many: ['seeds', 'from', 'minutes', 'damage', 'crowds', 'apps', 'brief', 'window', 'long'],
  crashes: ['crash', 'from', 'minutes', 'states', 'long'],
} as const satisfies Record<Plan['kind'], readonly (keyof SimFlags)[]>

function mannerOf({ damage = false, crowds = false, apps = false, brief = false, window: text }: SimFlags): Manner {
  const window = windows.find((each) => each === text)
  if (text !== undefined && window === undefined) throw badFlag('--window', text, windows.join(' or '))
  return { damage, crowds, apps, brief, ...(window !== undefined && { window }) }
}

/** Checks every flag before anything runs. Throws BAD_OPTION that names the flag. */
function planFromFlags(flags: SimFlags): Plan {
  const kind = flags.crash === true ? 'crashes' : flags.seed === undefined ? 'many' : 'one'
  const allowed: readonly string[] = companions[kind]
  const stranger = Object.keys(flags).find((name) => !allowed.includes(name))
  if (stranger !== undefined)
    throw new DqliteError(
      'BAD_OPTION',
      `option --${stranger} does not go with ${kind === 'many' ? 'many seeds' : kind === 'one' ? '--seed' : '--crash'}`,
    )
  if (kind === 'one') {
    const { seed, keep, without } = flags
    const whole: RunOptions = { seed: wholeNumber('--seed', seed!, 0, seedMax), ...mannerOf(flags) }
    // With all habits: a run that was made smaller may name faults that have gone with one.
    const lastFault = planOf(whole).faults.length - 1
    if (lastFault < 0 && keep !== undefined && keep !== '')
      throw badFlag('--keep', keep, 'empty: this seed has no faults')
    const kept = keep === '' ? [] : keep?.split(',').map((text) => wholeNumber('--keep', text, 0, lastFault))
    const run: RunOptions = {
      ...whole,
      without: without === undefined ? [] : chosen('--without', without, habits),
      ...(kept !== undefined && { keep: kept }),
    }
    return { kind, run }
  }
  const { long = false, from, minutes } = flags
  const [flag, text, count] =
    kind === 'many'
      ? ['--seeds', flags.seeds, long ? 20_000 : 200]
      : ['--states', flags.states, long ? 1_000_000 : 20_000]
  // Any number will do for seeds, as long as it is another one tomorrow.
  const first = kind === 'many' ? Math.floor(Date.now() / 1000) % 2 ** 31 : 1
  const many: Many = {
    from: from === undefined ? first : wholeNumber('--from', from, 0, seedMax),
    count: text === undefined ? count : wholeNumber(flag, text, 1, countMax),
    minutes: minutes === undefined ? (long ? longMinutes : Infinity) : wholeNumber('--minutes', minutes, 1, minutesMax),
  }
  if (kind === 'crashes') return { kind, ...many }
  // One beyond it could not be repeated with --seed.
  if (many.from + many.count - 1 > seedMax)
    throw badFlag('--from', String(many.from), `at most ${seedMax + 1 - many.count} for ${many.count} seeds`)
  return { kind, manner: mannerOf(flags), past: from === undefined ? pastFailures : [], ...many }
}

/** Since the process started. */
function cpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

export async function sim(flags: SimFlags): Promise<void> {
  const plan = planFromFlags(flags)
  tuneCollector()
  const hasPassed = plan.kind === 'one' ? await runAlone(plan.run) : await runMany(plan)
  if (!hasPassed) process.exitCode = 1
}

// ------------------------------------------------------------------------------------------------------- seeds

/** Habits that this machine cannot have. */
async function impossibleHabits(): Promise<readonly Habit[]> {
  const why = await whyNoPageFile()
  if (why === undefined) return []
  say(`as with --without=paging: ${why}`)
  return ['paging']
}

const leavingOut = (run: RunOptions, more: readonly Habit[]): RunOptions => ({
  ...run,
  without: [...new Set([...(run.without ?? []), ...more])],
})

async function runAlone(run: RunOptions): Promise<boolean> {
  const startedMs = realNowMs()
  const result = await runOne({ ...leavingOut(run, await impossibleHabits()), onTrace: say }, false)
  if (result === undefined) return false
  summarize([result], 0, startedMs)
  say(`passed, trace ${result.hash.toString(16)}`)
  return true
}

/** Undefined: it failed, and was reported. */
async function runOne(run: RunOptions, shrinks: boolean): Promise<Result | undefined> {
  try {
    return await simulateNodes(run)
  } catch (error) {
    say(`FAILED ${messageOf(error)}`)
    say(`       ${commandOf(shrinks ? await shrink(run) : run)}`)
    return undefined
  }
}

async function runMany(plan: Exclude<Plan, { kind: 'one' }>): Promise<boolean> {
  // Clusters in trouble make many errors, and most of what an error costs is its stack. `--seed` repeats a run with whole ones.
  Error.stackTraceLimit = 1
  const startedMs = realNowMs()
  let isAsked = false
  void whenAskedToEnd({ stdin: false }).then(() => (isAsked = true))
  let saidMs = startedMs
  /** Asked between seeds and between the states of a power loss, with how far it is. */
  const isOver = (done: number, all: number): boolean => {
    const nowMs = realNowMs()
    if (nowMs - saidMs > sayEveryMs) {
      saidMs = nowMs
      say(`… ${done} of ${all}`)
    }
    return isAsked || nowMs - startedMs > plan.minutes * 60_000
  }
  return plan.kind === 'crashes' ? runCrashes(plan, isOver, startedMs) : runSeeds(plan, isOver, startedMs)
}

type IsOver = (done: number, all: number) => boolean

async function runSeeds({ from, count, manner, past }: Seeds, isOver: IsOver, startedMs: number): Promise<boolean> {
  say(`seeds ${from} to ${from + count - 1}, after ${past.length} that failed in the past`)
  const impossible = await impossibleHabits()
  const results: Result[] = []
  let failed = 0
  const all = past.length + count
  for (let i = 0; i < all && !isOver(i, all); i++) {
    const run = past[i]?.run ?? { seed: from + i - past.length, ...manner }
    const result = await runOne(leavingOut(run, impossible), true)
    if (result === undefined) failed++
    else results.push(result)
  }
  summarize(results, failed, startedMs)
  const done = results.length + failed
  if (done < all) say(`ended before the other ${all - done} seeds`)
  say(`${failed === 0 ? 'none' : failed} of ${done} seeds failed`)
  return failed === 0
}

type Totals = Record<string, number>

function add(totals: Totals, counts: Readonly<Totals>): void {
  for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count
}

function summarize(results: readonly Result[], failed: number, startedMs: number): void {
  const [faults, counts]: [Totals, Totals] = [{}, {}]
  let [virtualMs, events, operations] = [0, 0, 0]
  for (const result of results) {
    virtualMs += result.virtualMs
    events += result.events
    operations += result.operations
    add(faults, result.faults)
    add(counts, result.counts)
  }
  const ms = realNowMs() - startedMs
  const list = (totals: Totals): string =>
    Object.entries(totals)
      .map(([name, n]) => `${n} ${name}`)
      .join(', ')
  const hours = (virtualMs / 3_600_000).toFixed(2)
  say(`${results.length + failed} seeds, ${hours} virtual hours in ${(ms / 1000).toFixed(1)} s`)
  // Of all threads together: other work on the machine makes a run longer, not this.
  say(
    `${(virtualMs / cpuMs()).toFixed(0)} times faster than time on one core (${(cpuMs() / 1000).toFixed(1)} s of CPU time)`,
  )
  say(`${events} events, ${operations} operations of clients`)
  say(`faults: ${list(faults)}`)
  say(`seen: ${list(counts)}`)
}

// ------------------------------------------------------------------------------------------------ power losses

async function runCrashes({ from, count }: Many, isOver: IsOver, startedMs: number): Promise<boolean> {
  const counts = noCrashCounts()
  for (let seed = from; counts.states < count && !isOver(counts.states, count); seed++) {
    const states = Math.min(statesPerSeedMax, count - counts.states)
    const before = counts.beginnings
    try {
      if (!(await enumerateCrashes(seed, states, counts, () => isOver(counts.states, count)))) {
        counts.beginnings = before
        say(`seed ${seed} was ended early: its beginnings were not all tried, and are not counted`)
      }
    } catch (error) {
      say(`FAILED seed ${seed}: ${messageOf(error)}`)
      say(`       dqlite sim --crash --from=${seed} --states=${states}`)
      return false
    }
    const beginnings = counts.beginnings - before
    if (beginnings > states)
      say(`seed ${seed}: all of its ${beginnings} beginnings were tried, more than the ${states} states wanted`)
  }
  const all = counts.states + counts.repairStates
  const minutes = (realNowMs() - startedMs) / 60_000
  say(`${counts.steps} changes of disks, ${all} states (${counts.repairStates} in the middle of a repair)`)
  say(`${counts.beginnings} states are beginnings of what was written, in order: every one there is`)
  say(`${(all / minutes).toFixed(0)} states a minute; ${counts.databases} times the databases were compared`)
  if (counts.states < count) say(`ended before the other ${count - counts.states} states`)
  say('every state opened, with everything that was acknowledged')
  return true
}
