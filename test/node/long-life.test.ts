/** What months of light use leave in a directory, where no amount of log would make a snapshot due. */
import test from 'ava'
import { freePorts } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/client/client.js'
import { Node } from '../../lib/node/node.js'
import type { NodeLimits } from '../../lib/options.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import type { DiskLogStore } from '../../lib/storage/log-store.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { barrier } from '../raft/support.js'
import { startNodes } from '../support/nodes.js'
import { until } from '../support/wire.js'

const dir = '/data'
const segmentBytes = 16 * 1024
const MiB = 1024 * 1024

async function loneMember(limits: Partial<NodeLimits> = {}) {
  const disk = new FaultyDisk({ seed: 1 })
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  return {
    disk,
    start: () => Node.start({ id: 1, address, dir, disk, limits, seams: { segmentBytes } }),
    client: (database: string) => connect({ addresses: [address], database }),
    count: (names: RegExp) => disk.paths().filter((name) => names.test(name)).length,
  }
}

test('the files of hundreds of short runs make way for a snapshot', async (t) => {
  const { disk, start, client, count } = await loneMember()
  const segments = /\d{16}-\d{16}$/
  {
    await using _node = await start()
    await using db = await client('app')
    await db.exec('CREATE TABLE t AS SELECT 7 AS a')
  }
  const directory = await openDataDirectory({ dir, disk, segmentBytes, autoRecovery: false, logCacheBytesMax: 0 })
  const { log, restored } = directory
  while (count(segments) < 510) {
    await log.append([barrier(log.lastIndex + 1, restored.term)])
    await (log as DiskLogStore).barrier()
  }
  await directory.close()
  {
    await using _node = await start()
    await until(() => count(segments) < 10)
  }
  await using _node = await start()
  await using db = await client('app')
  t.deepEqual([...(await db.query('SELECT a FROM t'))], [{ a: 7 }])
})

test('a large database that is deleted is in the newest snapshot no longer', async (t) => {
  const { disk, start, client, count } = await loneMember({ snapshotLogBytesMax: 32 * MiB })
  const snapshots = /\/snapshot-[\d-]+$/
  await using _node = await start()
  await using db = await client('large')
  await db.exec(`CREATE TABLE t AS SELECT zeroblob(${33 * MiB})`)
  await until(() => count(snapshots) === 1)
  await db.transaction((tx) => tx.exec('PRAGMA delete_database'))
  await db.close()
  await until(() => count(snapshots) === 2)
  t.true(disk.paths().some((name) => snapshots.test(name) && disk.peek(name)!.byteLength < 1000))
})

test('many small databases share the memory of a few write-ahead logs, on a follower too', async (t) => {
  const nodes = await startNodes(t, 2, { limits: { checkpointFrames: 100 } })
  const addresses = nodes.map(({ address }) => address)
  /** The most frames that each member had, in 90 writes of one. */
  const framesOf = async (database: string, bytes: number, writes = 90): Promise<number[]> => {
    await using db = await connect({ addresses, database })
    await db.exec(`CREATE TABLE a AS SELECT zeroblob(${bytes}); CREATE TABLE t AS SELECT 0 AS n`)
    const most = [0, 0]
    for (let i = 0; i < writes; i++) {
      await db.exec('UPDATE t SET n = n + 1')
      for (const [member, address] of addresses.entries()) {
        const own = (await db.metrics({ address }))!.databases.find(({ name }) => name === database)
        most[member] = Math.max(most[member]!, own?.walFrames ?? 0)
      }
    }
    return most
  }
  const first = await framesOf('first', 0)
  for (let i = 0; i < 38; i++) await framesOf(`other${i}`, 0, 0)
  const [small, large] = [await framesOf('small', 0), await framesOf('large', 1_000_000)]
  t.true(Math.min(...first, ...large) > 80 && Math.max(...small) < 30, JSON.stringify({ first, small, large }))
})
