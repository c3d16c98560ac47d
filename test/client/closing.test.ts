/** A client that closes, and calls of several steps: each is done as a whole, or cut, and nothing of it stays. */
import test from 'ava'
import { Client } from '../../lib/client/client.js'
import { clientOf, failure, fakeServer } from '../support/client-setup.js'
import { startOwnCluster } from '../support/cluster.js'
import { rowsMessage, type FakeConnection, type FakeServer } from '../support/fake-server.js'

const cluster = startOwnCluster(1)
test.after.always(async () => (await cluster).stop())

const hourMs = 3_600_000

/** Where a request of this type has come, which gets no answer; nor does any after it. */
const unanswered = (server: FakeServer, wanted: string): Promise<FakeConnection> =>
  new Promise((resolve) => {
    server.script = ({ type }, connection) => {
      if (type !== wanted) return undefined
      server.script = () => 'answered'
      resolve(connection)
      return 'answered'
    }
  })

test('a write with a key is done, also the first of its database and one that was done before', async (t) => {
  const { addresses } = await cluster
  for (let i = 0; i < 2; i++) {
    const db = new Client({ addresses, database: 'keyed' })
    await db.exec('CREATE TABLE IF NOT EXISTS k (v)')
    const [result] = await Promise.all([db.exec('INSERT INTO k VALUES (1)', [], { key: 'only' }), db.close()])
    t.deepEqual(result, { changes: 1, lastInsertRowid: 1 })
  }
})

test('a transaction with a key finds out what became of its COMMIT', async (t) => {
  let commits = 0
  const server = await fakeServer(t, (_request, connection, sql) => {
    if (sql.includes('FROM dqlite_keys WHERE key = ?')) return connection.send(rowsMessage(['write', 'value'], []))
    return sql === 'COMMIT' && ++commits === 1 ? connection.close() : undefined
  })
  const db = clientOf(t, [server])
  await Promise.all([db.transaction(async () => undefined, { key: 'only' }), db.close()])
  t.is(commits, 2)
})

test('a batch is done where its statements go one by one', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await Promise.all([db.batch(['INSERT']), db.close()])
  t.is(server.asked('COMMIT'), 1)
})

test('a new member gets its role', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await Promise.all([db.add({ id: 2, address: '127.0.0.1:2' }), db.close()])
  t.is(server.asked('assign'), 1)
})

test('a call to one member is waited for, and refused afterwards', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const { address } = server
  const described = db.describe({ address })
  await db.close()
  t.is(server.asked('describe'), 1)
  await described
  t.is((await failure(t, db.describe({ address }))).code, 'CLOSED')
})

for (const [what, type, code] of [
  ['asks who leads', 'leader', 'CLOSED'],
  ['opens its database', 'open', 'CLOSED'],
  ['waits for its bytes', 'dump', 'ABORTED'],
] as const)
  test(`a dump that ${what} is cut with its connection when the time to close is over`, async (t) => {
    const server = await fakeServer(t)
    const db = clientOf(t, [server], { timeoutMs: hourMs, probeTimeoutMs: hourMs })
    await db.exec('PRAGMA foreign_keys = ON') // the leader is remembered, the session is not kept
    const arrived = unanswered(server, type)
    const dump = failure(t, db.dump())
    const { socket } = await arrived
    const ended = new Promise((resolve) => socket.once('close', resolve)) // also by a reset
    await Promise.all([ended, db.close({ timeoutMs: 0 })])
    const error = await dump
    t.deepEqual([error.code, error.outcome], [code, 'none'])
  })

test('a client that closes keeps its time when its process is about to end', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await Promise.all([db.transaction((tx) => tx.exec('INSERT')), db.close(), db.hold()])
  t.is(server.asked('COMMIT'), 1)
})
