/** A leader whose application holds the event loop: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, members, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'

const limits = { heartbeatMs: 500, electionTimeoutMs: 3000 }

interface Holds {
  /** Members, of which 1 leads before. */
  readonly of: readonly number[]
  readonly times: number
  readonly heldMs: number
  readonly freeMs?: number
}

function hold({ of, times, heldMs, freeMs = 0.01 }: Holds): Promise<{ elections: number; warnings: string[] }> {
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
    const processes = of.map((member) => cluster.network.station(addressOf(member)).listener!.process)
    for (let time = 0; time < times; time++) {
      for (const process of processes) process.pause()
      await cluster.world.run(heldMs)
      for (const process of processes) process.resume()
      await cluster.world.run(freeMs)
    }
    await cluster.world.run(2 * limits.electionTimeoutMs)
    return { elections: nodes[0]!.status.term - before, warnings: [...warnings] }
  })
}

const undisturbed = { elections: 0, warnings: [] }

for (const heldMs of [1000, 2400]) {
  test.serial(`a leader whose turns take ${heldMs} ms for a while stays the leader`, async (t) => {
    t.deepEqual(await hold({ of: [1], times: Math.floor(9000 / heldMs), heldMs }), undisturbed)
  })

  test.serial(`a leader whose turns go on taking ${heldMs} ms hands over`, async (t) => {
    const { elections, warnings } = await hold({ of: [1], times: 50, heldMs })
    t.is(elections, 1)
    t.regex(warnings.join('\n'), /^leadership is handed over to server 2: the event loop of this one is held.*$/)
  })
}

test.serial('not one whose loop is free most of the time', async (t) => {
  t.deepEqual(await hold({ of: [1], times: 50, heldMs: 2000, freeMs: 4000 }), undisturbed)
  for (const freeMs of [500, 950]) t.deepEqual(await hold({ of: [1], times: 200, heldMs: 350, freeMs }), undisturbed)
})

test.serial('nor after one pause of all members', async (t) => {
  t.deepEqual(await hold({ of: members, times: 1, heldMs: 60_000 }), undisturbed)
})

test.serial('nor where all are as busy', async (t) => {
  t.deepEqual(await hold({ of: members, times: 100, heldMs: 1000 }), undisturbed)
})

test.serial('its heir is one that is not', async (t) => {
  const { elections, warnings } = await hold({ of: [1, 2], times: 20, heldMs: 1000 })
  t.is(elections, 1)
  t.regex(warnings[0]!, /^leadership is handed over to server 3/)
})

test.serial('a leader that was replaced while its loop was held says so', async (t) => {
  const { elections, warnings } = await hold({ of: [1], times: 1, heldMs: 9000 })
  t.is(elections, 1)
  t.regex(warnings.join('\n'), /^.*event loop stood still for up to 9\d{3} ms.*electionTimeoutMs.*$/)
})

test.serial('a follower whose loop is held disturbs nobody', async (t) => {
  t.deepEqual(await hold({ of: [2], times: 9, heldMs: 9000 }), undisturbed)
})

test.serial(
  'a leader that reads one entry for longer than an election timeout is not missed by who waits for it',
  async (t) => {
    const cluster = new VirtualCluster()
    const wasLeaderless = await cluster.run(async () => {
      let disk!: SlowDisk
      const leader = await cluster.start(
        1,
        { limits: { ...limits, slowDiskMs: 1000, snapshotLogBytesMax: 2 ** 30, logCacheBytesMax: 2 ** 20 } },
        (own) => (disk = own),
      )
      const follower = await cluster.start(2, { limits })
      let isMissed = false
      await cluster.do(async () => {
        await using client = new Client({ ...cluster.reach, database: 'app' })
        // Short values: a long one would need a worker, which knows no virtual time.
        const numbers = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1400)'
        await client.exec(`CREATE TABLE t AS ${numbers} SELECT zeroblob(5e4) FROM n`)
        await client.exec('CREATE TABLE u(a)')
        // For each call, of 2 MiB.
        disk.timing = { ...disk.timing, readMs: 1000 }
        await client.add({ id: 2, address: addressOf(2), role: 'standby' })
      })
      await cluster.until(() => {
        isMissed ||= follower.status.leader === undefined && follower.status.lastIndex > 0
        return follower.status.lastIndex === leader.status.lastIndex
      })
      return isMissed
    })
    t.false(wasLeaderless)
  },
)
