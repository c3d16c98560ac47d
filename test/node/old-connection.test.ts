/** A connection that has lived through something answers as a new one does. On the wire: our client replaces some of them. */
import test, { type ExecutionContext } from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, WireClient } from '../support/wire.js'

async function start(t: ExecutionContext, schema: string) {
  const server = await startServer()
  t.teardown(() => server.close())
  const [old, other] = [await WireClient.open(server), await WireClient.open(server)]
  const run = async (client: WireClient, sql: string) => t.regex(await client.exec(sql), /^\d+\/\d+$/)
  await run(old, schema)
  return { old, other, run }
}

const words = "CREATE VIRTUAL TABLE f USING fts5(a, b); INSERT INTO f VALUES ('x', 'y'), ('y', 'x')"
const rank = (weights: string): string => `INSERT INTO f (f, rank) VALUES ('rank', 'bm25(${weights})')`
const best = "SELECT rowid FROM f('x') ORDER BY rank LIMIT 1"
const reset = 'PRAGMA writable_schema = RESET'

test('a schema that was read anew in a transaction is rolled back with it', async (t) => {
  const { old, other, run } = await start(t, 'CREATE TABLE t (a, b, c); INSERT INTO t VALUES (1, 2, 3)')
  await run(old, `BEGIN; ALTER TABLE t DROP b; ${reset}; DELETE FROM t; ROLLBACK`)
  await run(other, 'CREATE TABLE u (a)')
  t.is(await old.value('SELECT c FROM t'), 3)
})

for (const module of ['fts4', 'fts5'])
  for (const pragma of [reset, 'PRAGMA schema_version = 77'])
    test(`${pragma} is refused until ${module} has written its words`, async (t) => {
      const { old, other, run } = await start(t, `CREATE VIRTUAL TABLE f USING ${module}(a)`)
      await run(old, "BEGIN; INSERT INTO f VALUES ('x')")
      t.is(await old.exec(pragma), '23 not authorized')
      await run(old, `SAVEPOINT s; RELEASE s; ${pragma}; DELETE FROM f; COMMIT`)
      t.is(await other.value('PRAGMA integrity_check'), 'ok')
    })

test('settings of FTS5 are rolled back', async (t) => {
  const { old, run } = await start(t, words)
  await run(old, `BEGIN; ${rank('1, 9')}; INSERT INTO f (f, rank) VALUES ('secure-delete', 1); ROLLBACK`)
  t.is(await old.value(best), 1)
  await run(old, 'DELETE FROM f')
  t.is(await old.value("SELECT v FROM f_config WHERE k = 'version'"), 4)
})

test('a setting of FTS5 that follows a rebuild reaches everybody', async (t) => {
  const { old, other, run } = await start(t, `${words}; ${rank('9, 1')}`)
  t.is(await old.value(best), 1)
  await run(other, `INSERT INTO f (f) VALUES ('rebuild'); ${rank('1, 9')}`)
  t.is(await old.value(best), 2)
})

test('so does the format that a rebuild goes back to', async (t) => {
  const { old, other, run } = await start(t, `${words}; INSERT INTO f (f, rank) VALUES ('secure-delete', 1)`)
  await run(old, 'BEGIN; DELETE FROM f WHERE rowid = 1; COMMIT')
  await run(other, "INSERT INTO f (f) VALUES ('rebuild')")
  await run(old, 'BEGIN; DELETE FROM f WHERE rowid = 2; COMMIT')
  t.is(await other.value("SELECT v FROM f_config WHERE k = 'version'"), 5)
})

for (const damage of ['DELETE FROM f_data', "UPDATE f_data SET block = x'ffffffffffffff'"])
  test(`a rebuild mends an index after ${damage}`, async (t) => {
    const { other, run } = await start(t, `${words}; ${damage}`)
    await run(other, "INSERT INTO f (f) VALUES ('rebuild')")
    t.is(await other.value(best), 1)
  })

test('a first table that was rolled back does not decide the encoding', async (t) => {
  const { old, other, run } = await start(t, 'BEGIN; CREATE TABLE t (a); ROLLBACK')
  t.is(await old.value("SELECT 'ä' || 'b'"), 'äb')
  await run(other, "PRAGMA encoding = 'UTF-16le'; CREATE TABLE t (a)")
  await run(old, "INSERT INTO t VALUES ('ä')")
  t.is(await other.value('SELECT hex(a) FROM t'), 'E400')
  t.is(await old.value("SELECT 'ä' || 'b'"), 'äb')
})

for (const [dropped, sql] of [
  ['TABLE t', 'INSERT INTO t VALUES (1)'],
  ['INDEX i', 'DELETE FROM t INDEXED BY i WHERE a = 1'],
] as const)
  test(`a statement does not outlive ${dropped} if the version of the schema is set back`, async (t) => {
    const { old, other, run } = await start(t, 'CREATE TABLE t (a INT) STRICT; CREATE INDEX i ON t (a)')
    await run(old, sql)
    await run(old, `DROP ${dropped}; CREATE TABLE u (a)`)
    await run(other, 'PRAGMA schema_version = 2')
    t.regex(await old.exec(sql), /no such/)
  })

for (const table of ['TABLE t (a)', 'VIRTUAL TABLE t USING fts5 (a)'])
  test(`nor does a query outlive a ${table} that it names and does not read`, async (t) => {
    const { old, other, run } = await start(t, `CREATE ${table}`)
    const sql = 'SELECT 1 WHERE 0 ORDER BY (SELECT a FROM t)'
    await run(old, sql)
    await run(other, 'DROP TABLE t')
    t.regex(await old.exec(sql), /no such table/)
  })

test('a temporary table is not freed under a statement, within which another finds the schema changed', async (t) => {
  const { old, other, run } = await start(
    t,
    `CREATE VIRTUAL TABLE r USING rtree(i, a, b); CREATE VIRTUAL TABLE temp.pages USING dbstat(main);
     CREATE TEMP TABLE t (a TEXT, g TEXT AS (a)) STRICT; INSERT INTO t VALUES (1)`,
  )
  await run(other, 'CREATE TABLE z (a INT, b INT, c INT)')
  await run(old, 'CREATE TEMP TABLE names AS SELECT name FROM pages')
  await run(other, 'CREATE TABLE later (a)')
  t.is(await old.value("SELECT rtreecheck('r') || typeof(g) FROM t"), 'oktext')
  const insert = "INSERT INTO t SELECT x'00' FROM pragma_table_list"
  for (const change of ["ATTACH '' AS x; CREATE TABLE x.y (a); PRAGMA x.schema_version = 9", 'DETACH x']) {
    t.regex(await old.exec(insert), /TEXT column t\.a$/)
    await run(old, change)
  }
})

test('an R*Tree with auxiliary columns keeps the rows of a connection whose first use of it was too much for the loop', async (t) => {
  const nodes = await startNodes(t, 1, { limits: { statementBudgetMs: 1 } })
  const db = clientOf(t, nodes)
  // It looks for its own statistics among all these.
  await db.exec(`CREATE VIRTUAL TABLE box USING rtree(id, low, high, +name); ANALYZE;
    WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 100000) INSERT INTO sqlite_stat1 SELECT i, NULL, '1' FROM n`)
  const newcomer = clientOf(t, nodes)
  for (const id of [1, 2]) await newcomer.exec("INSERT INTO box VALUES (?, 0, 1, 'a')", [id])
  t.deepEqual([...(await db.query('SELECT id FROM box'))], [{ id: 1 }, { id: 2 }])
})
