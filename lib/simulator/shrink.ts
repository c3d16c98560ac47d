/**
 * Makes a failing run smaller: leaves out faults, then habits, as long as it still fails. Does not ask how it fails.
 */
import { habits, type Habit } from './plan.js'
import { planOf, simulateNodes, type RunOptions } from './simulate.js'

const runsMax = 150

const failsSimulated = async (options: RunOptions): Promise<boolean> =>
  simulateNodes(options).then(
    () => false,
    () => true,
  )

export async function shrink(options: RunOptions, fails = failsSimulated): Promise<RunOptions> {
  let runs = 0
  const stillFails = async (smaller: RunOptions): Promise<boolean> => runs++ < runsMax && (await fails(smaller))
  let without: readonly Habit[] = options.without ?? []
  let keep = options.keep ?? planOf(options).faults.map((_, i) => i)
  // Halves first, then quarters, down to single faults.
  for (let size = Math.ceil(keep.length / 2); size >= 1 && keep.length > 0; size = size === 1 ? 0 : Math.ceil(size / 2))
    for (let at = 0; at < keep.length;) {
      const fewer = [...keep.slice(0, at), ...keep.slice(at + size)]
      if (await stillFails({ ...options, keep: fewer, without })) keep = fewer
      else at += size
    }
  for (const habit of habits)
    if (!without.includes(habit) && (await stillFails({ ...options, keep, without: [...without, habit] })))
      without = [...without, habit]
  return { ...options, keep, without }
}
