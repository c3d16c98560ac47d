/**
 * One seed from its plan to its result; a failing one made smaller. Prints nothing.
 */
import { messageOf } from '../errors.js'
import { Cluster, type Result } from './simulated-cluster.js'
import { amongApps, drawPlan, type Habit } from './plan.js'
import { limitsOf, type Window } from './window.js'

export interface RunOptions {
  readonly seed: number
  /** Places in the plan's list of faults that happen; all without it. */
  readonly keep?: readonly number[]
  readonly without?: readonly Habit[]
  /** Logs and snapshots are damaged all the time. */
  readonly damage?: boolean
  /** Some faults meet many callers at once. */
  readonly crowds?: boolean
  /** Members look after their roles themselves. */
  readonly apps?: boolean
  /** Shorter, with faults in quicker succession. */
  readonly brief?: boolean
  /** Whatever the seed says about it. */
  readonly window?: Window
  readonly onTrace?: (line: string) => void
}

export class SimulationFailure extends Error {
  override readonly name = 'SimulationFailure'
}

/** The command that repeats a run. */
export function commandOf({ seed, keep, without, damage, crowds, apps, brief, window }: RunOptions): string {
  const parts = [`dqlite sim --seed=${seed}`]
  if (damage === true) parts.push('--damage')
  if (crowds === true) parts.push('--crowds')
  if (apps === true) parts.push('--apps')
  if (brief === true) parts.push('--brief')
  if (window !== undefined) parts.push(`--window=${window}`)
  if (keep !== undefined) parts.push(`--keep=${keep.join(',')}`)
  if (without !== undefined && without.length > 0) parts.push(`--without=${without.join(',')}`)
  return parts.join(' ')
}

export function planOf({
  seed,
  keep,
  without,
  damage = false,
  crowds = false,
  apps = false,
  brief = false,
  window,
}: RunOptions): ReturnType<typeof drawPlan> {
  const plan = drawPlan(seed, new Set(without), { damage, crowds, brief })
  return {
    ...(apps ? amongApps(plan) : plan),
    ...(keep !== undefined && { faults: plan.faults.filter((_, i) => keep.includes(i)) }),
    ...(window !== undefined && { limits: plan.limits.map((limits) => ({ ...limits, ...limitsOf(window) })) }),
  }
}

export async function simulateNodes(options: RunOptions): Promise<Result> {
  const cluster = new Cluster(planOf(options))
  cluster.world.onTrace = options.onTrace
  try {
    return await cluster.run()
  } catch (cause) {
    const text = messageOf(cause)
    throw new SimulationFailure(`seed ${options.seed}, at ${(cluster.world.now / 1000).toFixed(3)} s: ${text}`, {
      cause,
    })
  }
}
