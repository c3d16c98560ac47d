/** Apps in the simulator: roles must follow what becomes of the members. */
import test from 'ava'
import { commandOf, simulateNodes } from '../../lib/simulator/simulate.js'

// Serial: a simulation has the timers of the whole process for itself.
test.serial('apps replace members that are of no use, come to rest, and their seeds replay exactly', async (t) => {
  t.timeout(600_000)
  const seeds = 12
  let settled = 0
  for (let seed = 1; seed <= seeds; seed++) {
    const run = { seed, apps: true, brief: true }
    const result = await simulateNodes(run)
    if (seed % 4 === 0) t.deepEqual(await simulateNodes(run), result, commandOf(run))
    settled += result.counts.rolesSettled
  }
  t.true(settled > 2 * seeds, 'more often than before and after all ailments')
})
