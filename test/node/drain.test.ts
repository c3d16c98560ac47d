/** What is open when a leader is asked to leave may end first; what would begin waits for the next one. */
import { once } from 'node:events'
import net from 'node:net'
import { setImmediate as turn } from 'node:timers/promises'
import test, { type ExecutionContext } from 'ava'
import type { Client } from '../../lib/client/client.js'
import type { DqliteError } from '../../lib/errors.js'
import { Drain } from '../../lib/node/drain.js'
import type { Node } from '../../lib/node/node.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, until, WireClient } from '../support/wire.js'

fewAtOnce()

/** No machine is so slow. */
const limits = { drainMsMax: 60_000, busyTimeoutMs: 60_000, electionTimeoutMs: 60_000 }

/** A leaving that lasts until it is made to fail. */
function leave(drain: Drain) {
  const leaving = { hasBegun: false, fail: (): Promise<unknown> => Promise.reject(new Error('it has not begun')) }
  const left: Promise<void> = drain.before(
    () =>
      new Promise((_, reject) => {
        leaving.hasBegun = true
        leaving.fail = () => {
          reject(new Error('nobody took over'))
          return left.catch(() => turn())
        }
      }),
  )
  return leaving
}

test('every open transaction is waited for, in whichever order they end', async (t) => {
  const drain = new Drain(limits.drainMsMax)
  const [one, two, three] = [{}, {}, {}]
  for (const owner of [one, two, three]) t.is(drain.begin(owner, 'transaction'), undefined)
  const leaving = leave(drain)
  for (const owner of [two, one, three]) {
    t.false(leaving.hasBegun)
    drain.end(owner)
    await turn()
  }
  t.true(leaving.hasBegun)
})

test('requests go on until what was open has ended; then those are waited for, and no more', async (t) => {
  const drain = new Drain(limits.drainMsMax)
  const [first, second] = [{}, {}]
  t.is(drain.begin(first, 'transaction'), undefined)
  const leaving = leave(drain)
  t.is(drain.begin(second, 'request'), undefined)
  drain.end(first)
  await turn()
  t.not(drain.begin(first, 'request'), undefined)
  t.false(leaving.hasBegun)
  drain.end(second)
  await turn()
  t.true(leaving.hasBegun)
})

test('one that has had its time is not waited for again', async (t) => {
  const drain = new Drain(20)
  t.is(drain.begin({}, 'transaction'), undefined)
  const overMs = performance.now() + 20
  await until(() => performance.now() > overMs)
  const leaving = leave(drain)
  await turn()
  t.true(leaving.hasBegun)
})

test('nothing begins until the last of those who want to leave has failed', async (t) => {
  for (const order of [0, 1]) {
    const drain = new Drain(limits.drainMsMax)
    const both = [leave(drain), leave(drain)]
    await both[order]!.fail()
    t.not(drain.begin({}, 'transaction'), undefined)
    await both[1 - order]!.fail()
    t.is(drain.begin({}, 'transaction'), undefined)
  }
})

async function start(t: ExecutionContext) {
  const server = await startServer(limits)
  t.teardown(() => server.close())
  const [one, two, three] = [
    await WireClient.open(server),
    await WireClient.open(server),
    await WireClient.open(server),
  ]
  await one.exec('CREATE TABLE a (n)')
  const { executor, replicator } = server
  const { lane } = executor.open('test')
  const whenRequests = (count: number) => until(() => [...lane.handles].filter((one) => !one.isIdle).length === count)
  return { executor, replicator, one, two, three, whenRequests }
}

for (const sql of ['BEGIN', 'BEGIN IMMEDIATE', 'SAVEPOINT s', 'BEGIN; DELETE FROM a; COMMIT'])
  test(`${sql} waits without the turn while single statements go on, and runs if the leader stays`, async (t) => {
    const { executor, one, two, three, whenRequests } = await start(t)
    await one.exec('BEGIN')
    const leaving = leave(executor.drain)
    two.requestExec(sql)
    await whenRequests(1)
    await three.exec('INSERT INTO a VALUES (1); -- and no more')
    await one.exec('INSERT INTO a VALUES (2)')
    t.false(leaving.hasBegun)
    await one.exec('COMMIT')
    t.true(leaving.hasBegun)
    t.is(await three.value('SELECT count(*) FROM a'), 2)
    t.is(two.peek(), undefined)
    await leaving.fail()
    t.regex(await two.answer(), /^\d+\/\d+$/)
  })

test('a BEGIN that was in line for the turn does not begin either, and is told that nothing has happened', async (t) => {
  const { executor, replicator, one, two, whenRequests } = await start(t)
  await one.exec('BEGIN IMMEDIATE')
  two.requestExec('BEGIN IMMEDIATE')
  await whenRequests(1)
  const left = executor.drain.before(() => replicator.loseLeadership())
  await one.exec('ROLLBACK')
  t.is(await two.answer(), '10250 not leader')
  await left
})

test('a text is waited for until its last statement is committed', async (t) => {
  const { executor, replicator, one, two, whenRequests } = await start(t)
  replicator.auto = false
  replicator.pipelineEntriesMax = 1
  one.requestExec('INSERT INTO a VALUES (1); INSERT INTO a VALUES (2)')
  await whenRequests(1)
  const leaving = leave(executor.drain)
  await turn()
  t.false(leaving.hasBegun)
  replicator.auto = true
  replicator.commit()
  t.is(await one.answer(), '2/1')
  t.true(leaving.hasBegun)
  t.is(await two.value('SELECT count(*) FROM a'), 2)
})

test('a client that has gone is not waited for', async (t) => {
  const { executor, one } = await start(t)
  await one.exec('BEGIN IMMEDIATE')
  const { lane } = executor.open('test')
  const leaving = leave(executor.drain)
  await one.end()
  await until(() => lane.holder === undefined)
  t.true(leaving.hasBegun)
})

test('what is going to be refused has no drain before it', async (t) => {
  const { executor, replicator, two } = await start(t)
  executor.drain.before = () => Promise.resolve() // what comes here does not reach the replicator
  await two.ask({ type: 'transfer', id: 0n })
  await two.ask({ type: 'remove', id: 1n })
  replicator.servers = [...replicator.servers, { id: 2n, address: 'there', role: 'voter' }]
  for (const id of [1n, 9n]) await two.ask({ type: 'transfer', id })
  await two.ask({ type: 'assign', id: 1n, role: 'voter' })
  replicator.mustKeepVote = true
  await two.ask({ type: 'remove', id: 1n })
  t.is(replicator.changes.length, 6)
})

const ways: Record<string, (leader: Node, admin: Client) => Promise<void>> = {
  'is told to transfer': (_, admin) => admin.transfer(),
  closes: (leader) => leader.close(),
  'is removed': (_, admin) => admin.remove(1),
  'becomes a stand-by': (_, admin) => admin.assign(1, 'standby'),
}
for (const [title, way] of Object.entries(ways))
  test(`no transaction fails, or has to run again, when its leader ${title}`, async (t) => {
    const nodes = await startNodes(t, 3, { limits })
    const client = clientOf(t, nodes)
    await client.exec('CREATE TABLE a (n); INSERT INTO a VALUES (0)')
    let [committed, wanted] = [0, Infinity]
    const count = async (): Promise<void> => {
      while (committed < wanted) {
        await client.transaction(
          async (tx) => {
            const [row] = await tx.query<{ n: number }>('SELECT n FROM a')
            await tx.exec('UPDATE a SET n = ?', [row!.n + 1])
          },
          { runsMax: 1 },
        )
        committed++
      }
    }
    const change = async (): Promise<void> => {
      await until(() => committed >= 10)
      await way(nodes[0]!, clientOf(t, nodes))
      wanted = committed + 10
    }
    await Promise.all([change(), count(), count(), count(), count()])
    t.not((await client.leader()).id, 1n)
    t.deepEqual([...(await client.query('SELECT n FROM a'))], [{ n: committed }])
  })

test('a transaction may end, too, when the removal of its leader ends the promotion of a member that says nothing', async (t) => {
  const nodes = await startNodes(t, 2, { limits: { ...limits, electionTimeoutMs: 5000 } })
  const silent = net.createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  t.teardown(() => silent.close())
  await once(silent, 'listening')
  const address = `127.0.0.1:${(silent.address() as net.AddressInfo).port}`
  const admin = clientOf(t, nodes)
  await admin.add({ id: 3, address, role: 'spare' }, { force: true })
  const promoted = t.throwsAsync(admin.assign(3, 'voter'))
  await once(silent, 'connection')
  await t.throwsAsync(admin.remove(9), { message: /no member has the id/ }) // changes are not BUSY any more
  const { removed } = await clientOf(t, nodes).transaction(
    async (tx) => {
      const removed = admin.remove(1)
      for (let n = 0; n < 50; n++) await tx.exec(`CREATE TABLE a${n} (n)`)
      return { removed }
    },
    { runsMax: 1 },
  )
  await Promise.all([removed, promoted])
})

test('a transaction that awaits many rows, a text or a batch outside itself still ends', async (t) => {
  const nodes = await startNodes(t, 3, { limits })
  const other = clientOf(t, nodes, { database: 'other' })
  const created = clientOf(t, nodes).transaction(
    async (tx) => {
      void nodes[0]!.close()
      await other.exec('CREATE TABLE b (n); INSERT INTO b VALUES (zeroblob(5000))')
      await other.batch(['INSERT INTO b SELECT n FROM b'])
      await other.query('SELECT n FROM b')
      await tx.exec('CREATE TABLE a (n)')
    },
    { runsMax: 1 },
  )
  await t.notThrowsAsync(created)
})

test('the only voter lets a transaction end before it closes', async (t) => {
  const [node] = (await startNodes(t, 1, { limits })) as [Node]
  const created = clientOf(t, [node]).transaction(
    async (tx) => {
      void node.close()
      for (const table of 'abc') await tx.exec(`CREATE TABLE ${table} (n)`)
    },
    { runsMax: 1 },
  )
  await t.notThrowsAsync(created)
})

test('rows that nobody takes, of a read that has failed, do not hold a close up', async (t) => {
  const server = await startServer({ drainMsMax: 60_000 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const end = server.ends.get(client.socket.localPort!)!
  client.socket.pause()
  client.requestQuery(
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT zeroblob(20000000) FROM n',
  )
  await until(() => end.writableNeedDrain)
  await server.replicator.loseLeadership()
  const closed = server.gateways.closeAll()
  t.true(end.destroyed)
  await closed
  client.socket.destroy()
})

test('the refusal behind the rows of a write has time to leave: only it says that nothing has happened', async (t) => {
  const server = await startServer({ drainMsMax: 60_000 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  const end = server.ends.get(client.socket.localPort!)!
  client.socket.pause()
  client.requestQuery('INSERT INTO a VALUES (1), (2) RETURNING zeroblob(20000000)')
  await until(() => end.writableNeedDrain)
  await server.replicator.loseLeadership()
  const closed = server.gateways.closeAll()
  client.socket.resume()
  t.is(await client.rows(), '10250 not leader')
  await closed
})

for (const drainMsMax of [0, 20])
  test(`a transaction that does not end within ${drainMsMax} ms is rolled back, and the leader leaves`, async (t) => {
    const nodes = await startNodes(t, 3, { limits: { ...limits, drainMsMax } })
    const client = clientOf(t, nodes)
    const created = client.transaction(
      async (tx) => {
        await tx.exec('CREATE TABLE a (n)')
        await clientOf(t, nodes).transfer()
      },
      { runsMax: 1 },
    )
    t.like(await t.throwsAsync<DqliteError>(created), { outcome: 'none' })
    t.is((await client.query('SELECT name FROM sqlite_schema')).length, 0)
  })
