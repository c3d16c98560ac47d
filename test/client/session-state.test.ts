/** Recipes for a connection of one's own, in the forms that a program may give them: they work, or they are refused. */
import anyTest from 'ava'
import type { Client } from '../../lib/client/client.js'
import { pragmaOf } from '../../lib/client/sql-text.js'
import type { Transaction } from '../../lib/client/transaction.js'
import { withCluster } from '../adapters/setup.js'

const test = anyTest.serial
const open = withCluster(anyTest, 1)

const off = 'PRAGMA foreign_keys = OFF'
const rebuild = `CREATE TABLE new (id INTEGER PRIMARY KEY, more); INSERT INTO new SELECT id, 0 FROM parent;
  DROP TABLE parent; ALTER TABLE new RENAME TO parent`
const both = `${off}; ${rebuild}`

type Forms = Record<string, (db: Client) => Promise<unknown>>

async function withFamily(name: string): Promise<Client> {
  const db = await open(name)
  await db.exec(`CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (p REFERENCES parent ON DELETE CASCADE);
    INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1)`)
  return db
}

const working: Forms = {
  'by the option': (db) => db.transaction((tx) => tx.exec(rebuild), { foreignKeys: false }),
  'by the option, with a key, and said again': (db) =>
    db.transaction((tx) => tx.batch([off, rebuild]), { foreignKeys: false, key: 'k' }),
  'with a setting behind the work': (db) => db.exec(`${both}; PRAGMA foreign_keys = ON; PRAGMA user_version = 2`),
  'with a setting before the work, in one item of a batch': (db) =>
    db.transaction((tx) => tx.batch([`PRAGMA legacy_alter_table = ON; ${rebuild}`]), { foreignKeys: false }),
  'in one text': (db) => db.exec(`BEGIN; COMMIT; ${off}; BEGIN; ${both}; COMMIT`),
}
for (const [how, migrate] of Object.entries(working))
  test(`foreign keys are off ${how}, and on for the next call`, async (t) => {
    const db = await withFamily(how)
    await migrate(db)
    t.deepEqual([...(await db.query('SELECT p, more FROM child, parent'))], [{ p: 1, more: 0 }])
    await t.throwsAsync(db.exec('INSERT INTO child VALUES (7)'), { message: /FOREIGN KEY/ })
  })

const inVain: Forms = {
  'by a call of its own': (db) => db.exec(off).then(() => db.exec(rebuild)),
  'by a query': (db) => db.query(`/* ; */ pragma "FOREIGN_KEYS"('no')`),
  'with only settings behind it': (db) => db.exec(`${off}; PRAGMA legacy_alter_table = ON; -- then`),
  'behind other work, with only settings behind it': (db) =>
    db.exec(`CREATE TABLE more (a); ${off}; PRAGMA legacy_alter_table = ON`).then(() => db.exec(rebuild)),
  'behind BEGIN': (db) => db.exec(`BEGIN; ${both}; COMMIT`),
  'for the second time, behind BEGIN': (db) => db.exec(`${off}; PRAGMA foreign_keys = ON; BEGIN; ${both}; COMMIT`),
  'with a key': (db) => db.exec(both, [], { key: 'k' }),
  'in a batch': (db) => db.batch([off, rebuild]),
  'in a transaction': (db) => db.transaction((tx) => tx.exec(both)),
  'in a batch of a transaction': (db) => db.transaction((tx) => tx.batch([off, rebuild])),
}
for (const [how, migrate] of Object.entries(inVain))
  test(`to switch them off ${how} is refused, and no row is lost`, async (t) => {
    const db = await withFamily(how)
    await t.throwsAsync(migrate(db), { code: 'BAD_PARAMETER', message: /foreignKeys: false/ })
    t.is((await db.query('SELECT * FROM child')).length, 1)
  })

test('who only speaks of it, or switches them on, is not refused; a wrong option is', async (t) => {
  const db = await open('words')
  await db.batch([`SELECT '; ${off};' -- ; ${off}`, 'PRAGMA foreign_keys = ON', 'PRAGMA defer_foreign_keys = OFF'])
  const options = { foreignKeys: 'off' as never }
  await t.throwsAsync(
    db.transaction(() => Promise.resolve(), options),
    { code: 'BAD_OPTION', message: /foreignKeys/ },
  )
})

test('BEGIN with a key is refused in words that know of no batch', async (t) => {
  const db = await open('keyed-begin')
  await t.throwsAsync(db.exec('BEGIN; CREATE TABLE t (a); COMMIT', [], { key: 'k' }), {
    code: 'BAD_PARAMETER',
    message: /^BEGIN in a write with a key/,
  })
})

test('a setting or a temporary thing that nothing in its call uses is refused', async (t) => {
  const db = await withFamily('lone')
  const trigger = 'CREATE TEMP TRIGGER g AFTER INSERT ON parent BEGIN SELECT 1; INSERT INTO child VALUES (new.id); END'
  for (const sql of [
    'PRAGMA query_only = ON',
    "pragma cache_size = 9; pragma main.Recursive_Triggers('yes');",
    'CREATE TEMPORARY TABLE child (p)',
    'CREATE TABLE IF NOT EXISTS"temp" . child (p)',
    'CREATE VIRTUAL TABLE temp.child USING fts5(p)',
    'PRAGMA max_page_count = 1024',
    trigger,
  ])
    for (const call of [() => db.exec(sql), () => db.batch([sql])])
      await t.throwsAsync(call, { code: 'BAD_PARAMETER', message: /gone with its call/ }, sql)
  await db.exec('PRAGMA query_only = OFF; PRAGMA cache_size = 9; PRAGMA user_version = 1')
  await db.exec(`${trigger}; INSERT INTO parent VALUES (2)`)
  await db.batch(['PRAGMA secure_delete = ON', 'PRAGMA incremental_vacuum'])
  await db.batch([trigger, 'INSERT INTO parent VALUES (3)'])
  t.is((await db.query('SELECT * FROM child')).length, 3)
})

test('a switch is read as SQLite reads it', async (t) => {
  const db = await open('spellings')
  const values = `=OFF|=on|+0|+ 1|-1|0.0|1.5|.5|1e-3|''|'1x'|"1.0"|'o n'|255|256|0x1|0x100|4294967297|full|TRUE`
  for (const value of values.split('|')) {
    const sql = `PRAGMA recursive_triggers=${value}`
    const [, asked] = await db.batch<[number]>([sql, 'SELECT * FROM pragma_recursive_triggers'], { rowMode: 'array' })
    t.is(pragmaOf(sql)?.says, asked!.rows[0]![0] === 1 ? 'on' : 'off', sql)
  }
})

test('no later call finds what ANALYZE or a PRAGMA has written to the temporary database', async (t) => {
  const db = await open('analyzed')
  await db.exec('ANALYZE temp')
  t.is((await db.query('SELECT * FROM temp.sqlite_master')).length, 0)
  for (const schema of ['temp', '"temp"', '[temp]']) {
    await db.exec(`PRAGMA ${schema}.user_version = 9`)
    t.like(await db.query('PRAGMA temp.user_version'), [{ user_version: 0 }], schema)
  }
})

test('what asks for the last write of a connection is refused where that may be of anybody', async (t) => {
  const db = await withFamily('last')
  const [parent, child] = ['INSERT INTO parent VALUES (NULL)', 'INSERT INTO child VALUES (last_insert_rowid())']
  for (const call of [() => db.query('; select CHANGES ( )'), () => db.exec(child), () => db.prepare(child)])
    await t.throwsAsync(call, { code: 'BAD_PARAMETER', message: /anybody's write/ })
  for (const sql of [
    `BEGIN; ${child}; COMMIT`,
    "SELECT 'returning', changes()",
    `${parent} RETURNING changes()`,
    'UPDATE child SET p = p RETURNING last_insert_rowid()',
    `UPDATE child SET p = p; ${child}`,
  ])
    await t.throwsAsync(db.exec(sql), { message: /anybody's write/ })
  await db.exec('UPDATE child SET p = p; UPDATE child SET p = p WHERE changes()')
  await db.exec(`${parent}; ${child}`)
  await db.transaction((tx) => tx.exec(parent).then(() => tx.exec(child)))
  await db.exec(`CREATE TRIGGER g AFTER INSERT ON parent BEGIN ${child}; END`)
  await db.query(`${parent} RETURNING last_insert_rowid()`)
  t.like(await db.query("WITH changes (p) AS (SELECT p FROM child) SELECT sum(p) AS sum, 'changes()' FROM changes"), [
    { sum: 10 },
  ])
})

test('a call that nobody awaits is part of its transaction, and its failure undoes that', async (t) => {
  const db = await withFamily('unawaited')
  const careless = (parent: number, ofChild: number) => (tx: Transaction) => {
    void Promise.allSettled([
      tx.exec('INSERT INTO parent VALUES (?)', [parent]),
      tx.exec('INSERT INTO child VALUES (?)', [ofChild]),
    ])
    return Promise.resolve()
  }
  const refused = { code: 'SQLITE_CONSTRAINT_FOREIGNKEY' }
  await t.throwsAsync(db.transaction(careless(2, 7)), refused)
  await t.throwsAsync(db.transaction(careless(3, 7), { key: 'k' }), refused)
  await db.transaction(async (tx) => {
    await t.throwsAsync(tx.transaction(careless(4, 7)), refused)
    await t.throwsAsync(tx.exec('INSERT INTO child VALUES (7)'), refused)
    await careless(5, 5)(tx)
  })
  t.deepEqual([...(await db.query('SELECT id FROM parent'))], [{ id: 1 }, { id: 5 }])
})
