/** Tests whose timers and clocks are those of the simulator: a minute costs nothing, and what happens when is exact. */
import type { ExecutionContext } from 'ava'
import { Process, World } from '../../lib/simulator/world.js'

export const pass = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** For `test.serial`, as globals are replaced. `fail` ends the test from a callback. */
export function inVirtualTime(
  run: (t: ExecutionContext, fail: (error: unknown) => void) => Promise<void>,
  minutesMax = 1,
) {
  return async (t: ExecutionContext): Promise<void> => {
    const world = new World(1)
    const fail = (error: unknown): void => world.fail(error)
    t.teardown(world.install())
    let isOver = false
    world.after(new Process(world, 'node', world.random, { rate: 1, startMs: 0 }), 0, () => {
      run(t, fail).then(() => (isOver = true), fail)
    })
    t.true(await world.run(minutesMax * 60_000, () => isOver), `it ends within ${minutesMax} virtual minutes`)
  }
}
