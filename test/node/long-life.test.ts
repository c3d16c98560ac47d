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
