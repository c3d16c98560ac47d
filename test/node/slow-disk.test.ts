/** A follower whose disk has stopped, and a leader that goes on: what waits there is bounded, and catches up. */
import test from 'ava'
import path from 'node:path'
import { connect } from '../../lib/client/client.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { Node } from '../../lib/node/node.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

const MiB = 1024 * 1024

test('what waits for the disk of a follower is bounded, and is all there when the disk goes on', async (t) => {
  const root = temporaryDirectory(t)
  const ports = await freePorts(3)
  const addresses = ports.map((port) => `127.0.0.1:${port}`)
  const disk = new StoppingDisk()
  // A follower takes four times the sum of the first two, whatever the leader sends.
  const limits = { pipelineBytesMax: MiB, transactionBytesMax: MiB, appendBytesMax: MiB, sendQueueBytesMax: 4 * MiB }
  const nodes: Node[] = []
  t.teardown(async () => {
    disk.goOn()
    await Promise.all(nodes.map((node) => node.close()))
  })
  for (const [i, address] of addresses.entries())
    nodes.push(
      await Node.start({
        id: i + 1,
        address,
        dir: path.join(root, String(i + 1)),
        networkLatencyNs: 40_000_000,
        limits: { ...limits, snapshotThreshold: 100_000, snapshotTrailing: 100_000 },
        ...(i === 2 && { disk }),
      }),
    )
  const client = await connect({ addresses, database: 'app' })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  for (const i of [1, 2]) await client.add({ id: i + 1, address: addresses[i]! })
  await client.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, filling BLOB)')
  const [leader, , slow] = nodes as [Node, Node, Node]
  disk.isStopped = true
  const entryBytes = 400_000
  // A write that was under way still ends.
  await client.exec('INSERT INTO a VALUES (NULL, zeroblob(?))', [entryBytes])
  await until(() => disk.waiting > 0)
  const persistedBefore = slow.status.lastPersisted
  const count = 80
  for (let i = 0; i < count; i++) await client.exec('INSERT INTO a VALUES (NULL, zeroblob(?))', [entryBytes])
  t.is(slow.status.lastPersisted, persistedBefore)
  // The leader has committed 32 MB with the other one; this one has taken no more than the bound and one message.
  const taken = (slow.status.lastIndex - persistedBefore) * entryBytes
  t.true(taken > MiB, `${taken} bytes`)
  t.true(taken <= 4 * (2 * MiB + 64 * 1024) + 2 * limits.appendBytesMax, `${taken} bytes wait for the disk`)
  t.is(leader.status.state, 'leader')
  disk.goOn()
  await until(() => slow.status.lastApplied >= leader.status.commitIndex)
  t.is((await client.query('SELECT count(*) AS n FROM a'))[0]!.n, count + 1)
})
