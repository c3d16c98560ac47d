/** Links on which one message takes longer than anybody waits for a sign of life. In virtual time, with the default timing. */
import test, { type ExecutionContext } from 'ava'
import { addressOf, members, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import type { Node } from '../../lib/node/node.js'
import type { RaftDriver } from '../../lib/node/raft-driver.js'

const MB = 1_000_000
/** Twenty seconds for a megabyte. */
const bytesPerMs = 50

interface Story {
  readonly limits?: NodeOptions['limits']
  /** Of the first member, instead. */
  readonly leaderLimits?: NodeOptions['limits']
  readonly bytesPerMs?: number
  /** Members behind a narrow link. */
  readonly far: readonly number[]
  readonly act: (steps: {
    readonly write: (bytes: number, times?: number) => Promise<void>
    readonly addThird: (role: 'voter' | 'standby') => Promise<void>
    /** The first member is told that a message to the third was lost. */
    readonly reportLoss: () => void
  }) => Promise<void>
}

/** The third member gets everything, nothing twice, and the first one leads all the time. */
async function arrivesOnce(t: ExecutionContext, story: Story): Promise<void> {
  const { limits = {}, leaderLimits = limits, far, act } = story
  const cluster = new VirtualCluster()
  const sent = new Map<string, number>()
  cluster.network.onSent = (_, to, bytes) => sent.set(to, (sent.get(to) ?? 0) + bytes)
  for (const member of far) cluster.network.narrow(addressOf(member), story.bytesPerMs ?? bytesPerMs)
  await cluster.run(async () => {
    const nodes: Node[] = []
    const drivers: RaftDriver[] = []
    const seams = { onStarted: ({ driver }: MeasuredParts) => void drivers.push(driver) }
    for (const member of members)
      nodes.push(await cluster.start(member, { limits: member === 1 ? leaderLimits : limits, seams }))
    const [leader, , third] = nodes as [Node, Node, Node]
    let writtenBytes = 0
    await cluster.do(async () => {
      await using db = new Client({ ...cluster.reach, database: 'app', timeoutMs: 500_000 })
      await db.add({ id: 2, address: addressOf(2) })
      await db.exec('CREATE TABLE t (x)')
      await act({
        write: async (bytes, times = 1) => {
          writtenBytes += bytes * times
          for (let i = 0; i < times; i++) await db.exec('INSERT INTO t VALUES (zeroblob(?))', [bytes])
        },
        addThird: async (role) => {
          await db.add({ id: 3, address: addressOf(3), role: 'spare' })
          const assign = (): Promise<void> => db.assign(3, role)
          await assign().catch(assign).catch(assign)
        },
        reportLoss: () => drivers[0]!.onUnreachable(3n),
      })
    })
    await cluster.until(() => third.status.lastApplied === leader.status.lastIndex)
    t.like(leader.status, { state: 'leader', term: 1 })
    const bytes = sent.get(addressOf(3))!
    t.true(bytes > writtenBytes && bytes < 1.3 * writtenBytes, `${bytes} bytes were sent for ${writtenBytes}`)
  })
}

test.serial('a transaction that is under way for many election timeouts is committed', arrivesOnce, {
  far: [2, 3],
  act: async ({ write, addThird }) => {
    await addThird('voter')
    await write(2 * MB)
  },
})

test.serial('also amid a change of the timing, when the leader has less patience than the others', arrivesOnce, {
  leaderLimits: { heartbeatMs: 30, electionTimeoutMs: 300 },
  bytesPerMs: 2000,
  far: [2, 3],
  act: async ({ write, addThird }) => {
    await addThird('voter')
    await write(4 * MB)
  },
})

test.serial('a far standby gets an entry that is larger than the send queue, between small ones', arrivesOnce, {
  limits: { sendQueueBytesMax: MB },
  far: [3],
  act: async ({ write, addThird }) => {
    await addThird('standby')
    for (const bytes of [MB / 10, 3 * MB, MB / 10]) await write(bytes)
  },
})

test.serial('a far member catches up with many times what the send queue holds', arrivesOnce, {
  limits: { sendQueueBytesMax: MB, appendBytesMax: MB / 4 },
  far: [3],
  act: async ({ write, addThird }) => {
    await write(MB / 10, 60)
    await addThird('standby')
  },
})

test.serial('a loss that is reported while all is still on its way costs that once', arrivesOnce, {
  limits: { sendQueueBytesMax: 8 * MB, appendBytesMax: MB },
  bytesPerMs: 1000,
  far: [3],
  act: async ({ write, addThird, reportLoss }) => {
    await write(MB / 10, 400)
    await addThird('standby')
    await new Promise((resolve) => setTimeout(resolve, 100))
    reportLoss()
  },
})

test.serial('a promotion that took too long goes on, when it is asked for again, from where it was', arrivesOnce, {
  far: [3],
  act: async ({ write, addThird }) => {
    await write(MB, 4)
    await addThird('voter')
  },
})

test.serial('so it does by a snapshot', arrivesOnce, {
  limits: { snapshotThreshold: 4, snapshotTrailing: 4 },
  far: [3],
  act: async ({ write, addThird }) => {
    await write(MB / 2, 12)
    await addThird('voter')
  },
})

for (const [whom, id] of [
  ['a follower', 2],
  ['the leader', 1],
] as const)
  test.serial(`calls are served while the removal of ${whom} waits for a far voter to catch up`, async (t) => {
    const cluster = new VirtualCluster()
    cluster.network.narrow(addressOf(3), bytesPerMs)
    await cluster.run(async () => {
      const nodes: Node[] = []
      for (const member of members) nodes.push(await cluster.start(member, {}))
      const [leader, , far] = nodes as [Node, Node, Node]
      await cluster.do(async () => {
        await using db = new Client({ ...cluster.reach, database: 'app', timeoutMs: 500_000 })
        for (const id of [2, 3]) await db.add({ id, address: addressOf(id) })
        await db.exec('CREATE TABLE t (x)')
        for (let i = 0; i < 20; i++) await db.exec('INSERT INTO t VALUES (zeroblob(?))', [MB / 10])
        const { lastIndex } = leader.status
        while (far.status.lastIndex < lastIndex - 15) await db.query('SELECT 1')
        const refusal = await t.throwsAsync(db.remove(id, { timeoutMs: 1000 }))
        t.regex(refusal.message, /a voter that is behind/)
        const removed = db.remove(id)
        for (let i = 0; i < 20; i++) await db.transaction((tx) => tx.exec('INSERT INTO t VALUES (1)'))
        t.true(far.status.lastIndex < lastIndex, 'no write has waited for it')
        await removed
        t.is((await db.members()).length, 2)
      })
    })
  })

/** Sizes of rows; with a threshold of 4 a snapshot has the large one, and the log has lost the first. */
const aroundLarge = [1, 1, 1, 1, 1, 1, 1, 1, 4 * MB, 1, 1, 1, 1]

for (const [what, limits] of [
  ['entries', {}],
  ['snapshot', { snapshotThreshold: 4, snapshotTrailing: 4 }],
] as const)
  test.serial(`an election does not wait for the ${what} of one who leads no more`, async (t) => {
    const cluster = new VirtualCluster()
    const { network } = cluster
    const [first, far, third] = members.map(addressOf) as [string, string, string]
    await cluster.run(async () => {
      const nodes: Node[] = []
      for (const member of members) nodes.push(await cluster.start(member, { limits }))
      const [leader, follower] = nodes as [Node, Node, Node]
      network.narrow(far, bytesPerMs)
      await cluster.do(async () => {
        await using db = new Client({ ...cluster.reach, database: 'app', timeoutMs: 500_000 })
        for (const id of [2, 3]) await db.add({ id, address: addressOf(id) })
        await db.exec('CREATE TABLE t (x)')
        network.cut(first, far)
        network.breakConnections(far, 1)
        await new Promise((resolve) => setTimeout(resolve, 1000))
        for (const bytes of aroundLarge) await db.exec('INSERT INTO t VALUES (zeroblob(?))', [bytes])
      })
      const { lastIndex } = follower.status
      if (what === 'snapshot') await cluster.until(() => leader.metrics().snapshot.bytes > MB)
      let sentBytes = 0
      network.onSent = (_, to, bytes) => (sentBytes += to === far ? bytes : 0)
      network.heal(first, far)
      await cluster.until(() => sentBytes > MB / 2)
      t.is(leader.metrics().followers[0]!.state, what === 'snapshot' ? 'snapshot' : 'replicate')
      // The third is gone for good; the answers of the second are held up until the first has stepped down.
      for (const other of [first, far]) {
        network.cut(third, other)
        network.cut(other, third)
      }
      network.cut(far, first)
      await cluster.until(() => leader.status.state !== 'leader')
      network.heal(far, first)
      await cluster.until(() => leader.status.state === 'leader')
      t.is(follower.status.lastIndex, lastIndex, 'nothing of the old term had to arrive first')
      await cluster.until(() => follower.status.lastApplied === leader.status.lastIndex)
    })
  })

test.serial('a member is heard while it throws away a snapshot that it could not store', async (t) => {
  const cluster = new VirtualCluster()
  cluster.network.narrow(addressOf(2), bytesPerMs)
  await cluster.run(async () => {
    const leader = await cluster.start(1, { limits: { snapshotThreshold: 4, snapshotTrailing: 4 } })
    let hasFailed = false
    const far = await cluster.start(2, {}, (disk) => {
      const open = disk.open.bind(disk)
      disk.open = (path, mode) => {
        if (hasFailed || !path.includes('snapshot')) return open(path, mode)
        hasFailed = true
        return Promise.reject(Object.assign(new Error('no space left on device'), { code: 'ENOSPC' }))
      }
    })
    await cluster.do(async () => {
      await using db = new Client({ ...cluster.reach, database: 'app', timeoutMs: 500_000 })
      await db.exec('CREATE TABLE t (x)')
      for (const bytes of aroundLarge) await db.exec('INSERT INTO t VALUES (zeroblob(?))', [bytes])
    })
    await cluster.until(() => leader.metrics().snapshot.bytes > MB)
    await cluster.do(async () => {
      await using db = new Client(cluster.reach)
      await db.add({ id: 2, address: addressOf(2), role: 'standby' })
    })
    await cluster.until(() => hasFailed)
    await cluster.until(() => far.status.lastApplied === leader.status.lastIndex || !leader.hears(2n))
    t.is(far.status.lastApplied, leader.status.lastIndex)
  })
})
