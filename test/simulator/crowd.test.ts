/** Crowds in the simulator, and what they show of leaders that leave in order. */
import { mock } from 'node:test'
import test from 'ava'
import { ViewKeeper } from '../../lib/node/view-keeper.js'
import type { Operation } from '../../lib/simulator/history.js'
import type { Machine } from '../../lib/simulator/machine.js'
import { drawPlan, habits, laterSeedMin } from '../../lib/simulator/plan.js'
import { commandOf, simulateNodes } from '../../lib/simulator/simulate.js'
import { Cluster } from '../../lib/simulator/simulated-cluster.js'

const seeds = [1, 2, 3, 4, 5, 6]

// Serial: a simulation has the timers of the whole process for itself.
test.serial('seeds with crowds replay exactly, with direct requests and transactions too', async (t) => {
  t.timeout(600_000)
  const adoptions = mock.method(ViewKeeper.prototype, 'onAdopted').mock
  t.teardown(() => mock.reset())
  let calls = 0
  for (const seed of seeds.map((seed) => laterSeedMin + seed)) {
    const run = { seed, crowds: true, brief: true }
    const result = await simulateNodes(run)
    t.deepEqual(await simulateNodes(run), result, commandOf(run))
    t.is(result.counts.directRequests > 0, drawPlan(seed).isDirect)
    calls += result.counts.callsOfCrowds
  }
  t.true(calls > 0)
  t.true(adoptions.callCount() > 0)
})

/** Nothing goes wrong but that the leader leaves amid a crowd. */
function handingOver(seed: number, kind: 'restart' | 'transfer', members: number): Cluster {
  const plan = drawPlan(seed, new Set(habits))
  const fault = { at: 6000, kind, target: 'leader', forMs: 20_000, rush: seed } as const
  return new Cluster({
    ...plan,
    members,
    isDirect: seed % 2 === 0,
    safetyMs: 20_000,
    network: { ...plan.network, latencyMinMs: 0.3, latencyMaxMs: 1, windowBytes: 1024 * 1024 },
    limits: plan.limits.map((limits) => ({
      ...limits,
      busyTimeoutMs: 5000,
      slowDiskMs: 1000,
      heartbeatMs: 250,
      electionTimeoutMs: 2000,
    })),
    faults: [fault],
  })
}

/** Right after the event in which a member begins to campaign; the founder never has. */
function onFirstHeir(cluster: Cluster, act: (heir: Machine) => void): void {
  const { world } = cluster
  const look = world.afterEvent!
  world.afterEvent = (ran) => {
    look(ran)
    const heir = cluster.machines.find(({ raft }) => raft?.state === 'candidate')
    if (heir === undefined) return
    world.afterEvent = look
    act(heir)
  }
}

const patient = ({ operations }: Cluster): Operation[] =>
  operations.history.filter(({ client }) => !client.includes('impatient'))

for (const kind of ['restart', 'transfer'] as const) {
  test.serial(`a ${kind} of the leader fails no call of a crowd`, async (t) => {
    t.timeout(600_000)
    for (const seed of seeds) {
      const cluster = handingOver(seed, kind, 3)
      t.is((await cluster.run()).counts.elections, 2)
      t.deepEqual(
        patient(cluster).filter(({ outcome }) => outcome !== 'done'),
        [],
      )
    }
  })

  test.serial(`an heir that is closed amid the election of a ${kind} hands over in turn`, async (t) => {
    t.timeout(600_000)
    for (const seed of seeds) {
      const cluster = handingOver(seed, kind, 5)
      const warnings: string[] = []
      cluster.world.onTrace = (line) => void (line.includes('not handed over') && warnings.push(line))
      onFirstHeir(cluster, (heir) => cluster.stop(heir))
      t.is((await cluster.run()).counts.elections, 3)
      t.deepEqual(warnings, [])
    }
  })
}

test.serial('a leader that is closed, and is elected once more as its heir has died, hands over again', async (t) => {
  t.timeout(600_000)
  let wasElected = false
  for (const seed of seeds) {
    const cluster = handingOver(seed, 'restart', 5)
    const first = cluster.machines[0]!
    onFirstHeir(cluster, (heir) => {
      heir.parts!.driver.onMessage = () => undefined
      cluster.later(100, () => cluster.crash(heir, false))
      // Its election timeout is over long before it would give up.
      const { raft, parts, process } = first
      cluster.world.after(process!, 1500, () => {
        while (raft!.state === 'follower') raft!.step({ type: 'tick' })
        parts!.driver.onUnreachable(heir.id)
      })
      const stop = parts!.driver.stop.bind(parts!.driver)
      parts!.driver.stop = () => {
        wasElected ||= raft!.term > 2
        t.not(raft!.state, 'leader')
        return stop()
      }
    })
    await cluster.run()
  }
  t.true(wasElected)
})

test.serial('requests that have waited for a handover in vain are refused before the leader stops', async (t) => {
  t.timeout(600_000)
  let hasGivenUp = false
  for (const seed of seeds) {
    const cluster = handingOver(seed, 'restart', 5)
    const cut: string[] = []
    cluster.world.onTrace = (line) => {
      hasGivenUp ||= line.includes('nobody took over')
      if (line.includes('closed the connection')) cut.push(line)
    }
    // Only the leader hears of the election.
    onFirstHeir(cluster, () => {
      for (const { parts, life } of cluster.machines) {
        if (life !== 'up') continue
        const { driver } = parts!
        const onMessage = driver.onMessage.bind(driver)
        driver.onMessage = () => undefined
        cluster.later(3000, () => (driver.onMessage = onMessage))
      }
    })
    await cluster.run()
    t.deepEqual(cut, [])
  }
  t.true(hasGivenUp)
})
