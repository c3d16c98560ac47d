/** When writes wait for other writers although no entry is under way (decision 48): whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Database } from '../../lib/engine/database.js'
import type { Node } from '../../lib/node/node.js'
import { Pipeline } from '../../lib/node/pipeline.js'
import { nodeLimits } from '../../lib/options.js'
import { Raft } from '../../lib/raft/raft.js'
import { pass } from '../support/virtual-time.js'

const delayMs = 30
/** A tick ends a wait: they are seldom here. */
const timing = { heartbeatMs: 5000, electionTimeoutMs: 20_000 }

interface Scene {
  readonly node: Node
  readonly client: Client
  /** So many writes, each `apartMs` behind the one before. Gives the entries that came of them, and how long all took, in tens of ms. */
  readonly write: (count: number, apartMs?: number) => Promise<{ entries: number; ms: number }>
  /** From now on the leader's loop has work all the time, or never. */
  readonly setBusy: (isBusy: boolean) => void
}

const twoTicks = () => pass(2 * timing.heartbeatMs + 100)

/** A leader with a busy loop, which has just had so many writers at once; a commit takes `commitMs`. */
function withWriters<T>(
  writers: number,
  story: (scene: Scene) => Promise<T>,
  { groupCommitDelayMsMax = delayMs, asksAddon = true, commitMs = 20, isOnlyVoter = false } = {},
) {
  const cluster = new VirtualCluster()
  const { world } = cluster
  return cluster.run(async () => {
    let loop = { isBusy: true, sinceMs: 0, idleMs: 0 }
    const loopIdleMs = (): number => loop.idleMs + (loop.isBusy ? 0 : world.now - loop.sinceMs)
    const setBusy: Scene['setBusy'] = (isBusy) => (loop = { isBusy, sinceMs: world.now, idleMs: loopIdleMs() })
    const options = { limits: { groupCommitDelayMsMax, ...timing }, seams: { loopIdleMs, asksAddon } }
    // An only voter waits for its disk, about so long; else the network is exact.
    const node = await cluster.start(1, options, (disk) => {
      if (isOnlyVoter) disk.timing = { ...disk.timing, syncMs: commitMs }
    })
    const forgotten = isOnlyVoter ? { index: 1e9, term: node.status.term } : undefined
    await cluster.start(2, {
      limits: timing,
      seams: { createRaft: (core, restored) => new Raft(core, { ...restored, forgotten }) },
    })
    cluster.network.clog(addressOf(1), addressOf(2), commitMs)
    return cluster.do(async () => {
      await using client = new Client({ ...cluster.reach, addresses: [addressOf(1)], database: 'one', sessionsMax: 32 })
      const write: Scene['write'] = async (count, apartMs = 0) => {
        const [before, beganMs] = [node.status.lastIndex, world.now]
        const insert = (i: number) => pass(1 + i * apartMs).then(() => client.exec('INSERT INTO t VALUES (1)'))
        await Promise.all(Array.from({ length: count }, (_, i) => insert(i)))
        return { entries: node.status.lastIndex - before, ms: 10 * Math.floor((world.now - beganMs) / 10) }
      }
      if (!isOnlyVoter) await client.add({ id: 2, address: addressOf(2), role: 'voter' }, { force: true })
      await client.exec('CREATE TABLE t (a)')
      await Promise.all(Array.from({ length: 16 }, () => client.query('SELECT 1')))
      await twoTicks()
      await write(writers)
      return await story({ node, client, write, setBusy })
    })
  })
}

const together = { entries: 1, ms: 20 }
/** The first leaves at once, the others when it is committed. */
const inTwo = { entries: 2, ms: 40 }

for (const asksAddon of [true, false])
  test.serial(
    `writers that come one by one share an entry, ${asksAddon ? 'without' : 'with'} JavaScript`,
    async (t) => {
      const story = async ({ write }: Scene) => [await write(5, 1), await write(5, 1), await write(5, 1)]
      t.deepEqual(await withWriters(5, story, { asksAddon }), [together, together, together])
    },
  )

test.serial('eight wait for no more', async (t) => {
  t.deepEqual(await withWriters(16, ({ write }) => write(8, 1)), together)
})

test.serial('two and three writers wait for nobody', async (t) => {
  for (const count of [2, 3]) t.deepEqual(await withWriters(count, ({ write }) => write(count, 1)), inTwo)
})

test.serial('nobody waits with a delay of 0, nor where the loop has time to spare', async (t) => {
  t.deepEqual(await withWriters(5, ({ write }) => write(5, 1), { groupCommitDelayMsMax: 0 }), inTwo)
  const withIdleLoop = await withWriters(5, async ({ write, setBusy }) => {
    setBusy(false)
    await twoTicks()
    return write(5, 1)
  })
  t.like(withIdleLoop, { entries: 5 })
})

for (const [commitMs, waitMs] of [
  [20, delayMs],
  [10, 20],
] as const)
  test.serial(
    `writers that have left are waited for once, ${waitMs} ms where a commit takes ${commitMs}`,
    async (t) => {
      const story = async ({ write }: Scene) => [(await write(1)).ms, (await write(1)).ms]
      t.deepEqual(await withWriters(16, story, { commitMs }), [waitMs + commitMs, commitMs])
    },
  )

test.serial('where two commits take less than a millisecond nobody waits', async (t) => {
  t.like(await withWriters(5, ({ write }) => write(5, 1), { commitMs: 0 }), { entries: 5 })
})

for (const [who, count] of [
  ['nobody', 1],
  ['everybody', 5],
] as const)
  test.serial(`after a wait in which the loop stood idle and ${who} came, nobody waits for a while`, async (t) => {
    const writes = await withWriters(5, async ({ write, setBusy }) => {
      const afterBurst = () => write(5).then(() => write(5, 1))
      setBusy(false)
      await write(count, 6)
      setBusy(true)
      await pass(4 * delayMs)
      const resting = await afterBurst()
      await pass(4 * delayMs)
      return [resting, await afterBurst()]
    })
    t.deepEqual(writes, [inTwo, together])
  })

test.serial('a transaction that has seen what is gathered does not wait for writers who wait for it', async (t) => {
  const written = await withWriters(5, async ({ client, write }) => {
    const writing = write(1)
    await pass(5)
    return await client.transaction((tx) => tx.query('SELECT count(*) FROM t').then(() => writing))
  })
  t.deepEqual(written, together)
})

test.serial(
  'an only voter that needs a new term does not wait for writers who always overlap: they wait for it',
  async (t) => {
    const story = async ({ node, client, write }: Scene): Promise<number> => {
      const { term } = node.status
      const endMs = performance.now() + 3 * timing.electionTimeoutMs
      const writers = [0, 300, 600].map(async (lateMs) => {
        await pass(lateMs)
        while (performance.now() < endMs) await write(1)
        return node.status.term - term
      })
      await client.add({ id: 2, address: addressOf(2), role: 'standby' })
      return Math.min(...(await Promise.all(writers)))
    }
    t.is(await withWriters(1, story, { isOnlyVoter: true, commitMs: 900 }), 1)
  },
)

test.serial('nor does it cut a text of several statements, or a transaction, in half', async (t) => {
  const story = async ({ node, client }: Scene): Promise<number> => {
    const { term } = node.status
    const endMs = performance.now() + timing.electionTimeoutMs
    const repeat = async (act: () => Promise<unknown>): Promise<void> => {
      while (performance.now() < endMs) await act()
    }
    const inTransaction = async (): Promise<void> => {
      let attempts = 0
      await client.transaction((tx) => tx.exec('INSERT INTO t VALUES (?)', [++attempts]).then(() => pass(300)))
      t.is(attempts, 1)
    }
    const work = [repeat(() => client.exec('INSERT INTO t VALUES (1);'.repeat(5))), repeat(inTransaction)]
    await client.add({ id: 2, address: addressOf(2), role: 'standby' })
    await Promise.all(work)
    return node.status.term - term
  }
  t.is(await withWriters(1, story, { isOnlyVoter: true, commitMs: 90 }), 1)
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
