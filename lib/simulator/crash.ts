/**
 * Crash enumeration: lets a simulated cluster run, and at every change of every disk works out what a power loss in this
 * moment may leave. A directory must open on each of these, with everything that its node has acknowledged by then and
 * nothing that nobody wrote. What opening repairs is recorded too, and enumerated for some of the states.
 */
import { Engine } from '../engine/engine.js'
import { messageOf } from '../errors.js'
import { StateMachine } from '../node/state-machine.js'
import { openDataDirectory, type OpenedDirectory } from '../storage/open.js'
import { FaultyDisk } from './faulty-disk.js'
import type { Machine } from './machine.js'
import { Cluster } from './simulated-cluster.js'
import { CrashModel, type DiskState } from './crash-model.js'
import { drawPlan, type Fault, type FaultKind, type Plan } from './plan.js'
import { check, checkPromised, digestOf, type Promised, type Watch } from './watch.js'

export interface CrashCounts {
  steps: number
  states: number
  /** Of the states: those of a disk that keeps the order of its changes. None is left out. */
  beginnings: number
  /** Of the repairs that opening makes. */
  repairStates: number
  /** Directories whose databases were compared too. */
  databases: number
  warnings: number
}

export const noCrashCounts = (): CrashCounts => ({
  steps: 0,
  states: 0,
  beginnings: 0,
  repairStates: 0,
  databases: 0,
  warnings: 0,
})

interface Case {
  readonly name: string
  readonly state: DiskState
  readonly promised: Promised
}

/** States that wait to be checked; at it, virtual time stands still. */
const casesMax = 256
const databasesEvery = 16
const repairsEvery = 24
/** Of the other states that are due, one change of a disk gets so much: some have hundreds, and the next ones want some too. */
const shareOfStep = 0.1

/** What makes disks change: transactions, other leaders, installs, restarts. No disk errors and no damage. */
const kinds: readonly FaultKind[] = [
  'crash',
  'power loss',
  'restart',
  'isolation',
  'partition',
  'transfer',
  'power loss of all',
]

const longAbsence: Fault = { at: 2000, kind: 'isolation', target: 'follower', way: 'both', forMs: 14_000 }

export function crashPlan(seed: number): Plan {
  const plan = drawPlan(seed, new Set(['paging', 'crowds']))
  // By chance only one run in twenty leaves somebody so far behind.
  const installs = seed % 3 === 1
  const snapshotThreshold = installs ? 4 : 8 + (seed % 3) * 24
  return {
    ...plan,
    members: 3,
    safetyMs: 20_000,
    // One transaction in a segment, or several: a truncation may go through the middle.
    segmentBytes: seed % 2 === 0 ? 8192 : 65_536,
    thinkMs: 400,
    padBytes: Math.min(plan.padBytes, 12_000),
    // Slow enough that writes are caught under way, quick enough not to wait for.
    disk: { readMs: 0.05, writeMs: 0.5, syncMs: 3 },
    limits: plan.limits.map((limits) => ({ ...limits, snapshotThreshold, snapshotTrailing: snapshotThreshold })),
    faults: [...plan.faults.filter(({ kind }) => kinds.includes(kind)), ...(installs ? [longAbsence] : [])],
  }
}

/**
 * Enumerates one run: every beginning of what was written, however many there are, and others until there are about `states`.
 * Throws with the first state that does not open as it must. `isOver` is asked before each state, for one run may take
 * minutes; false: it has said so, and not all were tried.
 */
export async function enumerateCrashes(
  seed: number,
  states: number,
  counts: CrashCounts,
  isOver = (): boolean => false,
): Promise<boolean> {
  let isWhole = true
  const cases: Case[] = []
  const seen = new Set<string>()
  /** Some of them were tried as something else before. */
  const beginnings = new Set<string>()
  let found = 0
  let checked = 0
  const onMachine = (machine: Machine): void => {
    const model = new CrashModel()
    machine.disk.recorder = model
    let promise: { readonly key: string; readonly copy: Promised } | undefined
    const look = (): void => {
      if (!isWhole) return
      // Spread over the run: what changes late (truncations, installations) is as interesting as the first entries.
      const due = states * Math.min(1, (cluster.world.now + 1000) / (cluster.plan.safetyMs + 1000))
      const key = keyOf(machine)
      if (promise?.key !== key) promise = { key, copy: machine.promised.copy() }
      const { copy } = promise
      const isNew = (digest: string): boolean => {
        if (seen.has(key + digest)) return false
        seen.add(key + digest)
        return true
      }
      const add = (state: DiskState): number =>
        cases.push({ name: `${machine.name}, step ${model.steps}`, state, promised: copy })
      const countBeginning = (digest: string): boolean => {
        if (!beginnings.has(key + digest)) counts.beginnings++
        beginnings.add(key + digest)
        return isNew(digest)
      }
      const before = cases.length
      for (const state of model.beginnings(countBeginning)) add(state)
      found += cases.length - before
      const last = found + Math.ceil((due - found) * shareOfStep)
      if (found >= last) return
      for (const state of model.variations(isNew)) {
        add(state)
        if (++found >= last) break
      }
    }
    model.onStep = () => {
      counts.steps++
      look()
    }
    // What was promised since the last change may rest on what only this sync makes durable.
    model.onSync = () => {
      if (promise?.key !== keyOf(machine)) look()
    }
  }
  const cluster = new Cluster(crashPlan(seed), { onMachine })
  const drain = async (): Promise<void> => {
    for (const one of cases.splice(0)) {
      isWhole &&= !isOver()
      if (isWhole) await checkCase(one, ++checked, cluster.watch, counts)
    }
  }
  cluster.world.interlude = () => (cases.length >= casesMax ? drain() : undefined)
  await cluster.run()
  await drain()
  return isWhole
}

/** Differs when it has promised something else. */
function keyOf({ name, promised: { term, votedFor, snapshot, last, entries } }: Machine): string {
  return `${name} t${term} v${votedFor} s${snapshot} l${last}/${entries.get(last)} `
}

/** A disk with what a power loss has left. To be given to `abandon` afterwards. */
export function diskOf(state: DiskState): FaultyDisk {
  const disk = new FaultyDisk({ seed: 1, defer: queueMicrotask, monotonicMs: () => 1 })
  for (const [file, image] of state) disk.poke(file, image)
  return disk
}

/** `number`: of the run, so that a run that is repeated gets the same checks. */
async function checkCase(
  { name, state, promised }: Case,
  number: number,
  watch: Watch,
  counts: CrashCounts,
): Promise<void> {
  counts.states++
  const where = `${name} with ${[...state].map(([file, { byteLength }]) => `${file.slice(6)} (${byteLength})`).join(', ')}`
  const disk = diskOf(state)
  const isRepairRecorded = number % repairsEvery === 0
  const repaired: DiskState[] = []
  if (isRepairRecorded) {
    const model = new CrashModel()
    model.onCrash(disk.contents)
    const seen = new Set<string>()
    model.onStep = () => {
      for (const after of model.states((digest) => !seen.has(digest) && seen.add(digest) !== undefined))
        repaired.push(after)
    }
    disk.recorder = model
  }
  const opened = await openState(disk, where, counts)
  disk.recorder = undefined
  checkOpened(opened, where, promised, watch)
  if (number % databasesEvery === 0) await checkDatabases(opened, where, watch, counts)
  abandon(disk)
  for (const after of repaired) {
    counts.repairStates++
    const again = diskOf(after)
    checkOpened(await openState(again, `${where}, again in its repair`, counts), where, promised, watch)
    abandon(again)
  }
}

async function openState(disk: FaultyDisk, where: string, counts: CrashCounts): Promise<OpenedDirectory> {
  try {
    const opened = await openDataDirectory({
      dir: '/data',
      disk,
      autoRecovery: false, // a loss of power leaves no damage
      logCacheBytesMax: 64 * 1024 * 1024,
      segmentBytes: 8192,
    })
    counts.warnings += opened.warnings.length
    return opened
  } catch (cause) {
    throw new Error(`${where}: ${messageOf(cause)}`, { cause })
  }
}

/** What still runs in the background comes to nothing. */
export function abandon(disk: FaultyDisk): void {
  disk.fault = () => 'crash'
}

function checkOpened({ restored, log }: OpenedDirectory, where: string, promised: Promised, watch: Watch): void {
  checkPromised(where, promised, restored)
  const snapshot = restored.snapshot?.last.index ?? 0
  for (const entry of restored.entries) watch.checkKnown(where, entry)
  check(
    log.lastIndex === Math.max(snapshot, restored.entries.at(-1)?.index ?? 0),
    () => `${where}: its last entry is ${log.lastIndex}`,
  )
}

/** Gives an empty engine the snapshot of a directory, of index 0 if it has none. `entries` are those behind it. */
export async function restoreInto(engine: Engine, { restored, snapshots }: OpenedDirectory) {
  const stateMachine = new StateMachine(engine, { checkpointFrames: 1000 })
  const newest = await snapshots.openNewest()
  if (newest !== undefined) await stateMachine.restore(newest.content).finally(() => newest.close())
  const index = restored.snapshot?.last.index ?? 0
  return { stateMachine, index, entries: restored.entries.filter((entry) => entry.index > index) }
}

/** What the state machine makes of it is what the members had at that index. */
async function checkDatabases(
  opened: OpenedDirectory,
  where: string,
  watch: Watch,
  counts: CrashCounts,
): Promise<void> {
  const engine = Engine.create()
  try {
    const { stateMachine, index: snapshotIndex, entries } = await restoreInto(engine, opened)
    const compare = (index: number): void => {
      const digest = watch.digestAt(index)
      if (digest === undefined) return
      counts.databases++
      check(digestOf(engine) === digest, () => `${where}: its databases at ${index} are not what they were`)
    }
    compare(snapshotIndex)
    for (const entry of entries) {
      if (watch.committed.get(entry.index) !== entry.term) break
      stateMachine.apply(entry)
      compare(entry.index)
    }
  } finally {
    await engine.close()
  }
}
