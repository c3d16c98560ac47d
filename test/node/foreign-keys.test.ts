/** Where SQLite by itself would commit a row without its parent, or refuse a transaction that has none. */
import test from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, WireClient } from '../support/wire.js'

test('a write that may cause SET NULL in its own table needs a parent like any other', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec(`CREATE TABLE e (id INTEGER PRIMARY KEY, boss REFERENCES e ON DELETE SET NULL, desk UNIQUE);
    INSERT INTO e VALUES (1, NULL, 1), (2, 1, 2)`)
  for (const write of ['REPLACE INTO e VALUES (3, 99, 3)', 'UPDATE OR REPLACE e SET boss = 99, desk = 7 WHERE id = 2'])
    await t.throwsAsync(db.exec(write), { message: /FOREIGN KEY/ })
  await db.exec('REPLACE INTO e VALUES (3, 2, 1)')
  t.deepEqual(await db.query('SELECT boss FROM e ORDER BY id'), [{ boss: null }, { boss: 2 }])
})

for (const end of ['COMMIT', 'ROLLBACK'])
  test(`what was compiled while foreign keys were deferred does not defer them after a ${end}`, async (t) => {
    const server = await startServer()
    t.teardown(() => server.close())
    const client = await WireClient.open(server)
    await client.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES parent)')
    const insert = (id: number | null) => client.exec('INSERT INTO child VALUES (?)', id)
    await client.exec('BEGIN; PRAGMA defer_foreign_keys = ON')
    await insert(null)
    await client.exec(`${end}; BEGIN`)
    t.regex(await insert(7), /FOREIGN KEY/)
    await client.exec('COMMIT')
    t.is(await client.value('SELECT count(id) FROM child'), 0)
  })

for (const [action, change, left] of [
  ['CASCADE', 'DELETE', 0],
  ['SET NULL', 'UPDATE', 2],
] as const) {
  const tables = `CREATE TABLE parent (id INT PRIMARY KEY); CREATE TABLE child (id REFERENCES parent ON DELETE ${action});
    INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1), ('1')`

  test(`${action} finds a child whose key has another type`, async (t) => {
    const db = clientOf(t, await startNodes(t, 1))
    await db.exec(`${tables}; DELETE FROM parent WHERE id = 1`)
    t.deepEqual(await db.query('SELECT count(*) AS rows, count(id) AS keys FROM child'), [{ rows: left, keys: 0 }])
  })

  test(`a DELETE that fails for a child that ${action} has missed is not committed`, async (t) => {
    const db = clientOf(t, await startNodes(t, 1))
    await db.exec(
      `${tables}; CREATE TRIGGER g BEFORE ${change} ON child WHEN old.rowid = 2 BEGIN SELECT RAISE(IGNORE); END`,
    )
    await db.transaction(async (tx) => {
      await t.throwsAsync(tx.exec('DELETE FROM parent WHERE id = 1'), { message: /FOREIGN KEY/ })
      await tx.exec('INSERT INTO parent VALUES (2)')
    })
    t.deepEqual(await db.query('SELECT id, (SELECT count(id) FROM child) AS n FROM parent'), [
      { id: 1, n: 2 },
      { id: 2, n: 2 },
    ])
  })
}

test('the deferred key of a row that was refused does not fail the COMMIT', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE t (a INT PRIMARY KEY, b REFERENCES t, c REFERENCES t DEFERRABLE INITIALLY DEFERRED)')
  await db.transaction((tx) => t.throwsAsync(tx.exec('INSERT INTO t VALUES (1, 2, 3)'), { message: /FOREIGN KEY/ }))
})

test('an index of an expression changes nothing about the keys of a row that is inserted', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec(`CREATE TABLE e (id INTEGER PRIMARY KEY, boss REFERENCES e, name); CREATE INDEX i ON e (lower(name));
    PRAGMA foreign_keys = OFF; INSERT INTO e VALUES (1, 2, 'orphan'); PRAGMA foreign_keys = ON`)
  t.regex(await client.exec("INSERT INTO e VALUES (2, 99, 'its parent')"), /FOREIGN KEY/)
  await client.exec('CREATE TABLE of_no_key (name REFERENCES e (name))')
  t.is(await client.exec("INSERT INTO e VALUES (3, NULL, 'x')"), '3/1')
})

test('a DROP TABLE that a deferred key refuses on a worker has changed no rows', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY, x); CREATE TABLE child (id REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO parent VALUES (1, zeroblob(70000)); INSERT INTO child VALUES (1)`)
  t.regex(await client.exec('DROP TABLE parent'), /FOREIGN KEY/)
  t.deepEqual((await client.query('SELECT changes(), total_changes()')).rows, [[0, 2]])
})

test('a DELETE that fails after its CASCADE, with no way to undo that, takes its transaction along', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  // The child goes with 'a', by the collation of the column; by that of the key it is the child of 'A'.
  await client.exec(`CREATE TABLE parent (k TEXT COLLATE nocase, PRIMARY KEY (k COLLATE binary));
    CREATE TABLE child (k TEXT REFERENCES parent ON DELETE CASCADE);
    INSERT INTO parent VALUES ('a'), ('A'); INSERT INTO child VALUES ('A')`)
  await client.exec('BEGIN')
  t.regex(await client.exec('DELETE FROM parent WHERE rowid = 1'), /FOREIGN KEY/)
  t.regex(await client.exec('COMMIT'), /no transaction is active/)
  t.is(await client.value('SELECT count(*) FROM parent, child'), 2)
})
