/** A leader whose application holds the event loop: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, members, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'

const limits = { heartbeatMs: 500, electionTimeoutMs: 3000 }

/** The loop of `member` is held so many times, with a moment in between. The first member leads before. */
function hold(member: number, times: number, heldMs: number): Promise<{ elections: number; warnings: string[] }> {
  const cluster = new VirtualCluster()
  return cluster.run(async () => {
    const [nodes, warnings]: [Node[], string[]] = [[], []]
    for (const id of members) nodes.push(await cluster.start(id, { limits, onWarning: (text) => warnings.push(text) }))
    await cluster.do(async () => {
      await using client = new Client(cluster.reach)
      for (const id of [2, 3]) await client.add({ id, address: addressOf(id), role: 'voter' })
    })
    await cluster.world.run(limits.electionTimeoutMs)
    const before = nodes[0]!.status.term
    const { process } = cluster.network.station(addressOf(member)).listener!
    for (let time = 0; time < times; time++) {
      process.pause()
      await cluster.world.run(heldMs)
      process.resume()
      await cluster.world.run(0.01)
    }
    await cluster.world.run(2 * limits.electionTimeoutMs)
    return { elections: nodes[0]!.status.term - before, warnings: [...warnings] }
  })
}

for (const heldMs of [1000, 2400])
  test.serial(`a leader whose every turn takes ${heldMs} ms stays the leader`, async (t) => {
    t.deepEqual(await hold(1, 50, heldMs), { elections: 0, warnings: [] })
  })

test.serial('a leader that was replaced while its loop was held says so', async (t) => {
  const { elections, warnings } = await hold(1, 1, 9000)
  t.is(elections, 1)
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /event loop stood still for up to 9\d{3} ms.*electionTimeoutMs/)
})

test.serial('a follower whose loop was held disturbs nobody', async (t) => {
  t.deepEqual(await hold(2, 3, 9000), { elections: 0, warnings: [] })
})
