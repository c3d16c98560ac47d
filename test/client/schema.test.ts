/** A change of the schema is a write like any other: the next call sees it, whichever connection it gets. */
import test, { type ExecutionContext } from 'ava'
import type { Client } from '../../lib/client/client.js'
import { clientOf, startNodes } from '../support/nodes.js'

async function twoClients(t: ExecutionContext): Promise<{ db: Client; other: Client }> {
  const nodes = await startNodes(t, 1)
  const db = clientOf(t, nodes)
  await db.exec('CREATE TABLE t (a)')
  return { db, other: clientOf(t, nodes) }
}

const upsert = 'INSERT INTO t (a) VALUES (1) ON CONFLICT (a) DO NOTHING'
const createIndex = 'CREATE UNIQUE INDEX i ON t (a)'

test('a statement is not refused for a schema that another connection has changed', async (t) => {
  const { db, other } = await twoClients(t)
  await other.exec(createIndex)
  await db.exec(upsert)
  await other.exec('ALTER TABLE t ADD b')
  await db.transaction((tx) => tx.exec('INSERT INTO t VALUES (2, 2)'))
  await other.exec('DROP INDEX i')
  await db.batch([createIndex])
  t.is((await other.query('SELECT * FROM t')).length, 2)
})

test('a statement that a change of the schema has broken runs again when that is taken back', async (t) => {
  const { db, other } = await twoClients(t)
  await db.exec(createIndex)
  await db.exec(upsert)
  await other.exec('DROP INDEX i')
  await t.throwsAsync(db.exec(upsert), { message: /ON CONFLICT clause does not match/ })
  await other.exec(createIndex)
  await t.notThrowsAsync(db.exec(upsert))
})

test('PRAGMA and EXPLAIN tell of the indexes that there are now', async (t) => {
  const { db, other } = await twoClients(t)
  await other.exec(createIndex)
  t.is((await db.query('PRAGMA index_info(i)')).length, 1)
  await other.exec('DROP INDEX i')
  const [plan] = await db.query('EXPLAIN QUERY PLAN SELECT * FROM t WHERE a = 1')
  t.is(plan!.detail, 'SCAN t')
})

test('so does an EXPLAIN that was prepared with a schema which is freed by now', async (t) => {
  const { db, other } = await twoClients(t)
  const sql = 'EXPLAIN DELETE FROM t WHERE a = 1'
  await using steps = await db.prepare(sql)
  await steps.query()
  await other.exec(createIndex)
  await db.query('SELECT * FROM t')
  const names = (rows: readonly Record<string, unknown>[]) => rows.map(({ opcode }) => opcode)
  t.deepEqual(names(await steps.query()), names(await other.query(sql)))
})

test('so does a PRAGMA that was prepared before, at its first run', async (t) => {
  const { db, other } = await twoClients(t)
  await using columns = await db.prepare('PRAGMA index_info(i)')
  await other.exec(createIndex)
  t.is((await columns.query()).length, 1)
})

test('with a large schema, which workers read, each kind of call sees each change, also at a follower', async (t) => {
  const nodes = await startNodes(t, 3)
  const db = clientOf(t, nodes)
  await db.exec(`CREATE TABLE t (a); CREATE VIEW padding AS SELECT '${'x'.repeat(200_000)}'`)
  const insert = 'INSERT INTO t (a) VALUES (1)'
  const writes = [
    (client: Client) => client.exec(insert),
    (client: Client) => client.query(`${insert} RETURNING a`),
    (client: Client) => client.batch([insert]),
    (client: Client) => client.transaction((tx) => tx.exec(insert)),
    (client: Client) => client.transaction((tx) => tx.exec(insert), { mode: 'deferred' }),
  ]
  const writers = writes.map(() => clientOf(t, nodes))
  const readers = [clientOf(t, nodes), clientOf(t, nodes, { readFrom: 'follower' })]
  for (let round = 1; round <= 5; round++) {
    await db.exec(`ALTER TABLE t ADD c${round}`)
    await db.exec('BEGIN; ALTER TABLE t ADD undone; ROLLBACK')
    await Promise.all(writes.map((write, i) => write(writers[i]!)))
    for (const reader of [db, ...readers]) {
      const rows = await reader.query('SELECT * FROM t', [], { rowMode: 'array' })
      t.deepEqual([rows.length, rows[0]!.length], [round * writes.length, round + 1])
    }
  }
})

for (const [first, second] of [
  ['UTF-8', 'UTF-16le'],
  ['UTF-16le', 'UTF-8'],
])
  test(`a database that has had a table in ${first} stays so, whatever PRAGMA encoding says`, async (t) => {
    const nodes = await startNodes(t, 1)
    await clientOf(t, nodes).exec(`PRAGMA encoding = '${first}'; CREATE TABLE t (a); DROP TABLE t`)
    await clientOf(t, nodes).exec(`PRAGMA encoding = '${second}'; CREATE TABLE t AS SELECT 'é' AS a`)
    t.deepEqual(await clientOf(t, nodes).query('SELECT * FROM t, pragma_encoding'), [{ a: 'é', encoding: first }])
  })

test('a connection that is older than the encoding stores its texts in that one', async (t) => {
  const nodes = await startNodes(t, 1)
  const db = clientOf(t, nodes)
  await db.query('SELECT 1')
  await clientOf(t, nodes).exec("PRAGMA encoding = 'UTF-16le'; CREATE TABLE t (a)")
  await db.exec('CREATE TABLE u AS SELECT ? AS a', ['hello!'])
  t.deepEqual(await db.query('SELECT a FROM u'), [{ a: 'hello!' }])
})

for (const failing of ['ALTER TABLE t DROP b', 'CREATE VIRTUAL TABLE f USING fts5(a, tokenize=none)'])
  test(`nothing of a failed ${failing} is remembered when its transaction is committed`, async (t) => {
    const { db, other } = await twoClients(t)
    await db.exec(`ALTER TABLE t ADD b; ALTER TABLE t ADD c; INSERT INTO t VALUES (1, 2, 3);
      CREATE VIEW v AS SELECT b FROM t`)
    await db.transaction((tx) => t.throwsAsync(tx.exec(failing)))
    await other.exec(createIndex)
    await db.exec('UPDATE t SET a = 10')
    t.deepEqual(await other.query('SELECT * FROM t, pragma_integrity_check'), [
      { a: 10, b: 2, c: 3, integrity_check: 'ok' },
    ])
  })

test('a view of constants is read as it is now', async (t) => {
  const { db, other } = await twoClients(t)
  for (const rate of [19, 21]) {
    await other.exec(`DROP VIEW IF EXISTS v; CREATE VIEW v AS WITH r(rate) AS (VALUES (${rate})) SELECT * FROM r`)
    for (const reader of [db, db, db, other]) t.deepEqual(await reader.query('SELECT * FROM v'), [{ rate }])
  }
})

test('a statement that had nothing to do the last time does what there is now', async (t) => {
  const { db } = await twoClients(t)
  await db.transaction(async (tx) => {
    await tx.exec('DROP TABLE IF EXISTS u')
    await tx.exec("ATTACH '' AS x; CREATE TABLE x.u (a)")
    await tx.exec('DROP TABLE IF EXISTS u')
    t.deepEqual(await tx.query('SELECT name FROM x.sqlite_master'), [])
  })
})
