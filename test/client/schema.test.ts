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

test('so does a PRAGMA that was prepared before, at its first run', async (t) => {
  const { db, other } = await twoClients(t)
  await using columns = await db.prepare('PRAGMA index_info(i)')
  await other.exec(createIndex)
  t.is((await columns.query()).length, 1)
})
