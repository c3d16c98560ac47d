/** Searches that SQLite by itself would answer wrongly (native/sqlite/modules.c). */
import test, { type ExecutionContext } from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'

const set = (name: string, value: number): string => `INSERT INTO f (f, rank) VALUES ('${name}', ${value})`
const secure = set('secure-delete', 1)

/** A thousand apples and a thousand cherries, on many pages. */
async function start(t: ExecutionContext, option: string) {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec(`CREATE VIRTUAL TABLE f USING fts5(a, ${option}); ${set('pgsz', 64)};
    WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) INSERT INTO f SELECT iif(i <= 1000, 'apple', 'cherry') FROM n`)
  const count = async (words: string): Promise<number> => (await db.query('SELECT rowid FROM f(?)', [words])).length
  return { db, count }
}

for (const detail of ['detail=full', 'detail=column', 'detail=none']) {
  test(`${detail}: secure-delete keeps all rows of a word that an UPDATE leaves in them`, async (t) => {
    const { db, count } = await start(t, detail)
    await db.exec(
      `${secure}; BEGIN; UPDATE f SET a = 'apple pie' WHERE rowid = 1; INSERT INTO f VALUES ('apple'); COMMIT`,
    )
    t.is(await count('apple'), 1001)
  })

  test(`${detail}: secure-delete takes the rows that an UPDATE had left a word before, and no others`, async (t) => {
    const { db, count } = await start(t, detail)
    await db.exec("UPDATE f SET a = a || ' pie' WHERE rowid % 2 = 0")
    await db.exec(`${secure}; DELETE FROM f WHERE rowid % 5 = 0`)
    t.deepEqual([await count('apple'), await count('cherry'), await count('pie')], [800, 800, 800])
    t.like(await db.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }])
  })

  test(`${detail}: a word does not get the rows of the next one by secure-delete`, async (t) => {
    const { db, count } = await start(t, detail)
    await db.exec(`${secure}; DELETE FROM f WHERE rowid BETWEEN 500 AND 1000`)
    t.is(await count('apple AND cherry'), 0)
    t.is(await count('apple'), 499)
  })

  test(`${detail}: secure-delete brings no word back that was replaced before it was switched on`, async (t) => {
    const { db, count } = await start(t, detail)
    await db.exec("INSERT INTO f (rowid, a) VALUES (0, 'secret'); INSERT INTO f (f) VALUES ('optimize')")
    for (const word of ['other', 'secret']) await db.exec('UPDATE f SET a = ? WHERE rowid = 0', [word])
    // These merge the new segments, and not the old one.
    for (let i = 0; i < 16; i++) await db.exec("INSERT INTO f VALUES ('x')")
    await db.exec(`${secure}; DELETE FROM f WHERE rowid = 0`)
    t.is(await count('secret'), 0)
  })
}

test('a connection that has rolled a setting back learns of the next one that another stores', async (t) => {
  const nodes = await startNodes(t, 1)
  const [one, other] = [clientOf(t, nodes), clientOf(t, nodes)]
  await one.exec("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('secret'), ('x')")
  await one.exec(`BEGIN; ${secure}; ROLLBACK; INSERT OR IGNORE INTO f (rowid, a) VALUES (1, 'x')`)
  await other.exec(secure)
  await one.exec('DELETE FROM f WHERE rowid = 1')
  t.deepEqual(await other.query("SELECT id FROM f_data WHERE instr(block, 'secret')"), [])
})

test('secure-delete is refused for a table with contentless_delete, and the transaction goes on', async (t) => {
  const { db, count } = await start(t, "content='', contentless_delete=1")
  await db.exec("INSERT INTO f VALUES ('pear')")
  await db.transaction(async (tx) => {
    await tx.exec('CREATE TABLE kept (a)')
    await t.throwsAsync(tx.exec(secure), { message: /may not be used/ })
  })
  t.deepEqual([(await db.query('SELECT * FROM kept')).length, await count('pear')], [0, 1])
})

test('secure-delete leaves nothing of a row that has got a word many times by an UPDATE', async (t) => {
  const { db, count } = await start(t, 'detail=full')
  await db.exec(`${secure}; UPDATE f SET a = replace(hex(zeroblob(rowid)), '00', 'apple ') WHERE rowid <= 300`)
  await db.exec('DELETE FROM f WHERE rowid <= 300')
  t.is(await count('apple'), 700)
})

test('with tokendata a word that is absent behind a frequent one is no damage', async (t) => {
  const { db, count } = await start(t, 'tokendata=1')
  await db.exec("DELETE FROM f WHERE rowid > 1050; INSERT INTO f (f) VALUES ('optimize')")
  t.is(await count('banana'), 0)
  t.is(await count('cherry'), 50)
})

test('FTS4 keeps its index whole beside a foreign key to one of its own tables', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec(`CREATE VIRTUAL TABLE f USING fts4(a); CREATE TABLE l (a REFERENCES f_segments);
    INSERT INTO f (rowid, a) VALUES (2, printf('%.3000c %.3000c c d', 'a', 'b')), (1, 'x')`)
  t.like(await db.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }])
})

test('and beside a trigger there, when a later statement of the transaction fails', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec(`CREATE VIRTUAL TABLE f USING fts4(a); CREATE TABLE l (a);
    CREATE TRIGGER h AFTER INSERT ON f_content BEGIN INSERT INTO l VALUES (1); END`)
  await db.transaction((tx) => tx.exec("INSERT INTO f (docid, a) VALUES (1, 'x'), (2, 'x'); SAVEPOINT a"))
  await db.transaction(async (tx) => {
    await tx.exec('DELETE FROM f WHERE docid = 1')
    await t.throwsAsync(tx.exec("INSERT INTO f (docid, a) VALUES (2, 'y')"), { message: /constraint/ })
  })
  t.is((await db.query("SELECT docid FROM f WHERE f MATCH 'x'")).length, 1)
})

test('a transaction writes its words at its end, also on a connection with settings', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE VIRTUAL TABLE f USING fts5(a)')
  await db.transaction((tx) => tx.exec("INSERT INTO f VALUES ('apple');".repeat(3)), { foreignKeys: false })
  t.is((await db.query('SELECT DISTINCT segid FROM f_idx')).length, 1)
})
