/** When writes wait for other writers although no entry is under way (decision 48): a whole node, in virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Database } from '../../lib/engine/database.js'
import { Pipeline } from '../../lib/node/pipeline.js'
import { nodeLimits } from '../../lib/options.js'

/** A commit takes less than a millisecond here. */
const delayMs = 30
/** The leader has looked at its loop twice by then. */
const ticksMs = 1100

interface Scene {
  readonly client: Client
  /** So many writes, each `apartMs` behind the one before. Gives the entries that came of them, and the whole delays that passed. */
  readonly write: (count: number, apartMs?: number) => Promise<{ entries: number; delays: number }>
  /** From now on the leader's loop has work all the time, or never. */
  readonly setBusy: (isBusy: boolean) => void
}

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** A leader with a busy loop, which has just had so many writers at once. */
function withWriters<T>(
  writers: number,
  story: (scene: Scene) => Promise<T>,
  { groupCommitDelayMsMax = delayMs, asksAddon = true } = {},
) {
  const cluster = new VirtualCluster()
  const { world } = cluster
  return cluster.run(async () => {
    let loop = { isBusy: true, sinceMs: 0, idleMs: 0 }
    const loopIdleMs = (): number => loop.idleMs + (loop.isBusy ? 0 : world.now - loop.sinceMs)
    const setBusy: Scene['setBusy'] = (isBusy) => (loop = { isBusy, sinceMs: world.now, idleMs: loopIdleMs() })
    const node = await cluster.start(1, { limits: { groupCommitDelayMsMax }, seams: { loopIdleMs, asksAddon } })
    return cluster.do(async () => {
      await using client = new Client({ ...cluster.reach, addresses: [addressOf(1)], database: 'one', sessionsMax: 32 })
      const write: Scene['write'] = async (count, apartMs = 0) => {
        const [before, beganMs] = [node.status.lastIndex, world.now]
        const insert = (i: number) => pause(1 + i * apartMs).then(() => client.exec('INSERT INTO t VALUES (1)'))
        await Promise.all(Array.from({ length: count }, (_, i) => insert(i)))
        return { entries: node.status.lastIndex - before, delays: Math.floor((world.now - beganMs) / delayMs) }
      }
      await client.exec('CREATE TABLE t (a)')
      await Promise.all(Array.from({ length: 16 }, () => client.query('SELECT 1')))
      await pause(ticksMs)
      await write(writers)
      return await story({ client, write, setBusy })
    })
  })
}

for (const asksAddon of [true, false])
  test.serial(
    `writers that come one by one share an entry, ${asksAddon ? 'without' : 'with'} JavaScript`,
    async (t) => {
      const story = async ({ write }: Scene) => [await write(5, 3), await write(5, 3), await write(5, 3)]
      t.deepEqual(await withWriters(5, story, { asksAddon }), Array(3).fill({ entries: 1, delays: 0 }))
    },
  )

test.serial('eight wait for no more', async (t) => {
  t.deepEqual(await withWriters(16, ({ write }) => write(8, 3)), { entries: 1, delays: 0 })
})

test.serial('one, two and three writers wait for nobody', async (t) => {
  for (const count of [1, 2, 3])
    t.deepEqual(await withWriters(count, ({ write }) => write(count, 3)), { entries: count, delays: 0 })
})

test.serial('nobody waits with a delay of 0, nor where the loop has time to spare', async (t) => {
  const alone = { entries: 5, delays: 0 }
  t.deepEqual(await withWriters(5, ({ write }) => write(5, 3), { groupCommitDelayMsMax: 0 }), alone)
  const withIdleLoop = await withWriters(5, async ({ write, setBusy }) => {
    setBusy(false)
    await pause(ticksMs)
    return write(5, 3)
  })
  t.deepEqual(withIdleLoop, alone)
})

test.serial('writers that have left are waited for once, and no longer than the delay', async (t) => {
  const writes = await withWriters(16, async ({ write }) => [await write(1), await write(1)])
  t.deepEqual(writes, [
    { entries: 1, delays: 1 },
    { entries: 1, delays: 0 },
  ])
})

for (const [who, count] of [
  ['nobody', 1],
  ['everybody', 5],
] as const)
  test.serial(`after a wait in which the loop stood idle and ${who} came, nobody waits for a while`, async (t) => {
    const entries = await withWriters(5, async ({ write, setBusy }) => {
      const afterBurst = async (): Promise<number> => (await write(5).then(() => write(5, 3))).entries
      setBusy(false)
      await write(count, 5)
      setBusy(true)
      await pause(4 * delayMs)
      const resting = await afterBurst()
      await pause(6 * delayMs)
      return [resting, await afterBurst()]
    })
    t.deepEqual(entries, [5, 1])
  })

test.serial('a transaction that has seen what is gathered does not wait for writers who wait for it', async (t) => {
  const written = await withWriters(5, async ({ client, write }) => {
    const writing = write(1)
    await pause(5)
    return await client.transaction((tx) => tx.query('SELECT count(*) FROM t').then(() => writing))
  })
  t.deepEqual(written, { entries: 1, delays: 0 })
})

test.serial('nor does what fills an entry by itself wait, or anything when there is no room for others', (t) => {
  const lacksWriters = (bytes: number, { isShut = false } = {}): boolean => {
    const pipeline = new Pipeline(nodeLimits())
    const database = {} as Database
    for (let writer = 0; writer < 5; writer++) pipeline.gather(database, 4096, 0)
    pipeline.takeGathered()
    pipeline.applied(1)
    pipeline.gather(database, bytes, 1)
    if (isShut) pipeline.shut()
    return pipeline.lacksWriters
  }
  t.true(lacksWriters(4096))
  t.false(lacksWriters(1024 * 1024))
  t.false(lacksWriters(4096, { isShut: true }))
})
