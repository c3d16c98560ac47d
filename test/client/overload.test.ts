/** A program that makes more calls than its sessions get done, and does not slow down for that (decision 39). In virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { DqliteError } from '../../lib/errors.js'

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Two sessions, of which writes get both; each write takes 200 ms. Gives how the writes ended, in the order in which they were made. */
async function outcomes(count: number, everyMs: number, timeoutsMs: Record<number, number> = {}): Promise<string[]> {
  const cluster = new VirtualCluster()
  return cluster.run(async () => {
    await cluster.start(1, {})
    return cluster.do(async () => {
      await using db = new Client({ ...cluster.reach, addresses: [addressOf(1)], database: 'app', sessionsMax: 2 })
      await db.exec('CREATE TABLE t (x)')
      cluster.network.clog('user', addressOf(1), 200)
      const ends: Promise<string>[] = []
      for (let i = 0; i < count; i++) {
        const failed = (error: unknown) => `${(error as DqliteError).code} ${(error as DqliteError).outcome}`
        ends.push(
          db.exec('INSERT INTO t VALUES (1)', [], { timeoutMs: timeoutsMs[i] ?? 15_000 }).then(() => 'done', failed),
        )
        if (everyMs > 0) await sleep(everyMs)
      }
      return await Promise.all(ends)
    })
  })
}

test.serial('as many succeed as the sessions can carry, and the others are known not to have happened', async (t) => {
  // Of 20 s, long after the line has become as long as the time limit.
  const ends = (await outcomes(2500, 40)).slice(1500, 2000)
  t.deepEqual([...new Set(ends)].sort(), ['BUSY none', 'done'])
  t.true(ends.filter((end) => end === 'done').length >= 190)
})

test.serial(
  'calls that are made together may wait for nearly all of their time, also beside one that has little',
  async (t) => {
    const ends = await outcomes(130, 0, { 8: 1100 })
    t.deepEqual(ends.splice(8, 1), ['TIMEOUT unknown'])
    t.deepEqual([...new Set(ends)], ['done'])
  },
)
