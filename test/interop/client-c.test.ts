/** Our client with a cluster of real C dqlite nodes. */
import anyTest, { type ExecutionContext } from 'ava'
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

async function withLoneC(t: ExecutionContext) {
  t.timeout(120_000)
  const cluster = await startCCluster(1)
  t.teardown(() => cluster.stop())
  const db = await connect({ addresses: cluster.addresses, database: 'app' })
  t.teardown(() => db.close())
  await db.exec('CREATE TABLE t (a NOT NULL, b); CREATE INDEX i ON t (a)')
  return { db, values: async () => (await db.query('SELECT a FROM t', [], { rowMode: 'array' })).flat() }
}

const thousands = 'WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3000)'

test('a C dqlite node commits a transaction in which more was undone than its cache holds', async (t) => {
  const { db, values } = await withLoneC(t)
  await db.transaction(async (tx) => {
    await tx.exec('INSERT INTO t (a) VALUES (1)')
    const large = tx.exec(`${thousands} INSERT INTO t SELECT nullif(i, 3000), zeroblob(1000) FROM n`)
    await t.throwsAsync(large, { code: 'SQLITE_CONSTRAINT_NOTNULL' })
    await tx.exec('INSERT INTO t (a) VALUES (2)')
  })
  await db.exec('INSERT INTO t (a) VALUES (3)')
  t.deepEqual(await values(), [1, 2, 3])
})

test('a second statement is refused where a C dqlite node would drop it', async (t) => {
  const { db, values } = await withLoneC(t)
  const insert = 'INSERT INTO t (a) VALUES (1)'
  for (const call of [
    () => db.query(`SELECT 1; ${insert}`),
    () => db.prepare(`${insert}; ${insert}`),
    () => db.prepare(`${insert}; ROLLBACK TO x`),
    () => db.query(`${insert}; ROLLBACK TO x`),
    () => db.batch([`${insert} RETURNING a; ${insert}`]),
  ])
    t.like(await t.throwsAsync(call, { message: /nonempty statement tail/ }), { outcome: 'none' })
  t.deepEqual(await values(), [])
  await t.notThrowsAsync(db.prepare('CREATE TRIGGER g DELETE ON t BEGIN SELECT 1; SELECT 2; END'))
})

test('a write that a C dqlite node leaves half done is in doubt, and one that it cannot compile is not', async (t) => {
  const { db } = await withLoneC(t)
  await db.transaction(async (tx) => {
    await tx.exec('CREATE VIEW v AS SELECT * FROM nowhere')
    for (const rows of ["(VALUES ('[1]'), ('x')), json_each(column1)", 'sqlite_master m, pragma_table_info(m.name)'])
      t.like(await t.throwsAsync(tx.exec(`INSERT INTO t (a) SELECT 1 FROM ${rows}`)), { outcome: 'unknown' }, rows)
    for (const sql of ['INSERT INTO t (c) VALUES (1)', 'INSERT t', 'INSERT INTO t VALUES (1)'])
      t.like(await t.throwsAsync(tx.exec(sql)), { outcome: 'none' }, sql)
  })
})

test('a C dqlite node survives PRAGMA optimize as a query', async (t) => {
  const { db } = await withLoneC(t)
  await db.exec(`${thousands} INSERT INTO t (a) SELECT i FROM n`)
  await db.query('SELECT * FROM t WHERE a = 1')
  await db.query('PRAGMA optimize')
  await db.exec('DELETE FROM t')
  t.like(await db.query('SELECT idx FROM sqlite_stat1'), [{ idx: 'i' }])
})
