/** A snapshot that takes longer to install than a leader waits for progress. In virtual time, with the default timing. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'

const rowBytes = 2_000_000

const sentOnce = test.macro(async (t, role: 'standby' | 'voter', isAnswerLost?: true) => {
  const cluster = new VirtualCluster()
  let sentBytes = 0
  cluster.network.onSent = (_, to, bytes) => (sentBytes += to === addressOf(2) ? bytes : 0)
  await cluster.run(async () => {
    const limits = { snapshotThreshold: 4, snapshotTrailing: 4 }
    const leader = await cluster.start(1, { limits })
    const slow: Node = await cluster.start(2, {}, (disk) => {
      const open = disk.open.bind(disk)
      disk.open = async (path, mode) => {
        if (mode === 'read' && path.includes('snapshot')) {
          await new Promise((resolve) => setTimeout(resolve, 100_000))
          if (isAnswerLost && slow.metrics().snapshotsInstalled === 0) cluster.network.cut(addressOf(2), addressOf(1))
        }
        return open(path, mode)
      }
    })
    await cluster.do(async () => {
      await using db = new Client({ ...cluster.reach, database: 'app', timeoutMs: 500_000 })
      await db.exec('CREATE TABLE t (x)')
      for (const bytes of [1, 1, 1, 1, 1, 1, 1, 1, rowBytes, 1, 1, 1, 1])
        await db.exec('INSERT INTO t VALUES (zeroblob(?))', [bytes])
    })
    await cluster.until(() => leader.metrics().snapshotsTaken > 1)
    await cluster.do(async () => {
      await using db = new Client(cluster.reach)
      const added = db.add({ id: 2, address: addressOf(2), role })
      await (role === 'voter' ? t.throwsAsync(added, { message: /added as a spare/ }) : added)
    })
    if (isAnswerLost) {
      await cluster.until(() => slow.metrics().snapshotsInstalled > 0)
      await cluster.do(async () => {
        await using db = new Client({ ...cluster.reach, database: 'app' })
        await db.exec('INSERT INTO t VALUES (1)')
      })
      cluster.network.breakConnections(addressOf(2), 1)
      cluster.network.heal(addressOf(2), addressOf(1))
    }
    if (role === 'voter') {
      await cluster.until(() => slow.metrics().snapshotsInstalled > 0)
      await cluster.do(async () => {
        await using db = new Client(cluster.reach)
        await db.assign(2, role)
      })
    }
    await cluster.until(() => slow.status.lastApplied === leader.status.lastIndex)
    t.is(slow.metrics().snapshotsInstalled, 1)
    t.true(sentBytes < 1.3 * rowBytes, `${sentBytes} bytes were sent`)
  })
})

test.serial('a snapshot is not sent again while it is being installed', sentOnce, 'standby')
test.serial('nor after a promotion that has given up meanwhile', sentOnce, 'voter')
test.serial('nor when the answer to it is lost', sentOnce, 'standby', true)

test.serial(
  'a member whose syncs of a snapshot outlast an election timeout goes on answering its leader',
  async (t) => {
    const cluster = new VirtualCluster()
    let [answeredAtMs, silenceMsMax] = [0, 0]
    await cluster.run(async () => {
      const leader = await cluster.start(1, { limits: { snapshotThreshold: 4, snapshotTrailing: 4 } })
      const slow = await cluster.start(2, {}, (disk) => {
        const open = disk.open.bind(disk)
        disk.open = async (path, mode) => {
          const file = await open(path, mode)
          if (mode === 'read' || !path.includes('snapshot')) return file
          const dataSync = file.dataSync.bind(file)
          return Object.assign(file, { dataSync: () => new Promise((end) => setTimeout(end, 8000)).then(dataSync) })
        }
      })
      await cluster.do(async () => {
        await using db = new Client({ ...cluster.reach, database: 'app' })
        await db.exec('CREATE TABLE t (x)')
        const numbers = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?)'
        for (const rows of [1, 1, 1, 1, 1, 1, 1, 1, 400, 1, 1, 1, 1])
          await db.exec(`${numbers} INSERT INTO t SELECT randomblob(5e4) FROM n`, [rows])
      })
      await cluster.until(() => leader.metrics().snapshotsTaken > 1)
      cluster.network.onSent = (from) => {
        if (from !== addressOf(2)) return
        if (answeredAtMs > 0) silenceMsMax = Math.max(silenceMsMax, cluster.world.now - answeredAtMs)
        answeredAtMs = cluster.world.now
      }
      await cluster.do(async () => {
        await using db = new Client(cluster.reach)
        await db.add({ id: 2, address: addressOf(2), role: 'standby' })
      })
      await cluster.until(() => slow.metrics().snapshotsInstalled > 0)
    })
    t.true(silenceMsMax > 0 && silenceMsMax < 3000, `silent for ${silenceMsMax} virtual ms`)
  },
)
