/** SQLite's recipe for rebuilding a table, in every form that a program may give it: it works, or it is refused. */
import anyTest from 'ava'
import type { Client } from '../../lib/client/client.js'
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
  'in one text': (db) => db.exec(`BEGIN; COMMIT; ${off}; BEGIN; ${rebuild}; COMMIT`),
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
  'behind BEGIN': (db) => db.exec(`BEGIN; ${both}; COMMIT`),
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
