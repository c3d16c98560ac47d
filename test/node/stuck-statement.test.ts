/** A connection that does not close, as under one long step of SQLite's (decision 5), keeps no other from being served. */
import test, { type ExecutionContext } from 'ava'
import { asksForFeatures, readsAtFollower } from '../../lib/codec/client-protocol.js'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { summary, until, WireClient } from '../support/wire.js'

const impatient = { heartbeatMs: 100, electionTimeoutMs: 1500 }

async function start(t: ExecutionContext, size: number, limits: NodeOptions['limits'] = {}) {
  const parts: MeasuredParts[] = []
  const warnings: string[] = []
  const nodes = await startNodes(t, size, {
    limits: { slowDiskMs: 600_000, ...limits },
    onWarning: (text) => warnings.push(text),
    seams: { onStarted: (each) => parts.push(each) },
  })
  const client = clientOf(t, nodes)
  await client.exec('CREATE TABLE t (n)')
  const stick = (id: number, isAtFollower = false) => {
    const { connection, lane } = parts[id - 1]!.executor.open('app', isAtFollower)
    let end!: () => void
    void connection.during(new Promise((resolve) => (end = () => resolve(0))))
    t.teardown(end)
    return { lane, end }
  }
  return { nodes, parts, client, stick, warnings }
}

test.serial(
  'members that are elected while they wait for one hand over until another leads, and catch up afterwards',
  async (t) => {
    const { nodes, parts, client, stick, warnings } = await start(t, 4, impatient)
    const first = stick(1)
    await client.transfer(2n)
    await client.exec('INSERT INTO t VALUES (1)')
    stick(2)
    await client.transfer(3n)
    await client.query('SELECT 1')
    stick(3)
    await parts[2]!.driver.transfer(1n)
    await client.exec('INSERT INTO t VALUES (2)')
    t.is(nodes[3]!.status.state, 'leader')
    t.regex(warnings.join(), /handed over to server 4: this one waits for a statement/)
    first.end()
    await client.transfer(1n)
    t.like(await client.query('SELECT sum(n) AS n FROM t'), [{ n: 3 }])
    t.is(nodes[0]!.status.state, 'leader')
  },
)

test.serial('so does a leader that refuses a database until its connections are closed', async (t) => {
  const { nodes, client, stick } = await start(t, 2, impatient)
  stick(1).lane.voidTail()
  await client.exec('INSERT INTO t VALUES (1)')
  t.is(nodes[1]!.status.state, 'leader')
})

test.serial(
  'who has opened a deleted database that one keeps at a follower does not take the next for empty',
  async (t) => {
    const { nodes, client, stick } = await start(t, 2)
    const [leader, follower] = [nodes[0]!, nodes[1]!]
    const caughtUp = () => until(() => follower.status.lastApplied === leader.status.lastIndex)
    await caughtUp()
    stick(2, true)
    await client.transaction((tx) => tx.exec('PRAGMA delete_database'))
    await caughtUp()
    const wire = await WireClient.connect({ port: Number(follower.address.split(':')[1]) })
    t.teardown(() => wire.end())
    await wire.ask({ type: 'open', name: 'app', flags: asksForFeatures | readsAtFollower, vfs: '' })
    const prepare = async () =>
      summary(await wire.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: 'SELECT * FROM t' }))
    t.regex(await prepare(), /no such table/)
    await client.exec('CREATE TABLE t (n)')
    await caughtUp()
    t.regex(await prepare(), /no database opened/, 'clients open it again')
  },
)
