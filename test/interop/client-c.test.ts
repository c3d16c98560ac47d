/** Our client with a cluster of real C dqlite nodes. */
import anyTest from 'ava'
import { exerciseClient } from '../support/client-suite.js'
import { connect } from '../../lib/index.js'
import { freeAddress, isCSince, startCCluster } from '../support/cluster.js'
import { cMissing } from '../support/members.js'

const test = cMissing === undefined ? anyTest : anyTest.skip

test('the client works with a cluster of C dqlite nodes, through two changes of leader', async (t) => {
  t.timeout(120_000)
  const cluster = await startCCluster(3)
  t.teardown(() => cluster.stop())
  await exerciseClient(t, cluster)
  // These fail at RETURNING, however it is sent (client-protocol §7.6).
  if (isCSince('1.15') && !isCSince('1.18.2')) return
  // Rows that a write gives, and a further write: without a transaction the leader would not survive it.
  await using db = await connect({ addresses: cluster.addresses, database: 'returning' })
  await db.exec('CREATE TABLE t (a)')
  const insert = 'INSERT INTO t VALUES (?) RETURNING a'
  t.deepEqual([...(await db.query(insert, [1]))], [{ a: 1 }])
  const statement = await db.prepare(insert)
  t.deepEqual([...(await statement.query([2]))], [{ a: 2 }])
  await t.throwsAsync(db.stream(insert, [3]).next(), { message: /^C dqlite does not replicate/ })
  await db.exec('INSERT INTO t VALUES (4)')
  t.deepEqual([...(await db.query('SELECT a FROM t', [], { rowMode: 'array' }))], [[1], [2], [4]])
})

test('a C dqlite node is not asked to let its only voter go, and goes on leading', async (t) => {
  t.timeout(120_000)
  const cluster = await startCCluster(1)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  await db.add({ id: 2, address: await freeAddress(), role: 'spare' })
  for (const call of [() => db.remove(1), () => db.assign(1, 'standby'), () => db.assign(1, 'spare')])
    await t.throwsAsync(call, { code: 'BAD_PARAMETER', message: /is the only voter/ })
  await db.remove(2)
  await db.exec('CREATE TABLE t (a)')
  t.deepEqual(await db.members(), [{ id: 1n, address: cluster.addresses[0], role: 'voter' }])
})

test('what has no rows may be a query at a C dqlite node as at ours, and the node survives it', async (t) => {
  t.timeout(120_000)
  const cluster = await startCCluster(1)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  await db.sql`CREATE TABLE t (a)`
  await db.sql`ALTER TABLE t ADD b CHECK (b > 0)`
  await t.throwsAsync(db.stream('ALTER TABLE t ADD c CHECK (c > 0)').next(), {
    message: /^C dqlite does not replicate/,
  })
  await db.sql`INSERT INTO t VALUES (${1}, ${2})`
  await db.batch(['INSERT INTO t VALUES (3, 4)', 'PRAGMA user_version = 3'])
  t.deepEqual([...(await db.query('SELECT sum(b) AS sum FROM t'))], [{ sum: 6 }])
  t.deepEqual([...(await db.query('PRAGMA user_version'))], [{ user_version: 3 }])
})
