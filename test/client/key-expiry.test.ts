/** Old keys go, and writes do not all pay for the look. The clock is this file's. */
import test from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'

const hourMs = 60 * 60 * 1000
const weekMs = 7 * 24 * hourMs

for (const how of ['exec', 'transaction'])
  test.serial(
    `keys of over a week go, ten with each ${how} until none is left, and again a second later`,
    async (t) => {
      const db = clientOf(t, await startNodes(t, 1))
      const { now } = Date
      t.teardown(() => void (Date.now = now))
      let nowMs = now()
      Date.now = () => nowMs
      let writes = 0
      const oldAfterWrite = async (): Promise<number> => {
        const [sql, options] = ['INSERT INTO a VALUES (1)', { key: `new ${writes++}` }]
        await (how === 'exec' ? db.exec(sql, [], options) : db.transaction((tx) => tx.exec(sql), options))
        return (await db.query("SELECT 1 FROM dqlite_keys WHERE key LIKE 'old%'")).length
      }
      await db.exec('CREATE TABLE a(x)')
      for (let i = 0; i < 25; i++) await db.exec('INSERT INTO a VALUES (0)', [], { key: `old ${i}` })
      const age = (ms: number) => db.exec("UPDATE dqlite_keys SET at = at - ? WHERE key LIKE 'old%'", [ms])
      await age(weekMs - hourMs)
      nowMs += 1000
      const left = [await oldAfterWrite()]
      await age(2 * hourMs)
      for (const stepMs of [999, 1, 0, 0]) {
        nowMs += stepMs
        left.push(await oldAfterWrite())
      }
      t.deepEqual(left, [25, 25, 15, 5, 0])
      t.is((await db.query('SELECT 1 FROM dqlite_keys')).length, writes)
    },
  )

for (const how of ['exec', 'transaction'])
  test.serial(`the key of one ${how} stays although the clocks of clients are weeks behind or ahead`, async (t) => {
    const db = clientOf(t, await startNodes(t, 1))
    const { now } = Date
    t.teardown(() => void (Date.now = now))
    const write = (key: string, weeks: number) => {
      Date.now = () => now() + weeks * weekMs
      const sql = `INSERT INTO a VALUES ('${key}')`
      return how === 'exec' ? db.exec(sql, [], { key }) : db.transaction((tx) => tx.exec(sql), { key })
    }
    await db.exec('CREATE TABLE a(x)')
    await write('behind', -2)
    await write('ahead', 2)
    await write('behind', -2)
    t.deepEqual(await db.query('SELECT x FROM a'), [{ x: 'behind' }, { x: 'ahead' }])
  })

test.serial('a key that was written in 1970 stays when the clocks are set, and goes if they are not', async (t) => {
  let leadersNowMs = 0
  const strftime = (_format: unknown): number => Math.floor(leadersNowMs / 1000)
  const db = clientOf(t, await startNodes(t, 1, { functions: { strftime } }))
  const { now } = Date
  t.teardown(() => void (Date.now = now))
  const write = async (nowMs: number, atLeaderMs = nowMs): Promise<number> => {
    Date.now = () => nowMs
    leadersNowMs = atLeaderMs
    await db.exec('INSERT INTO a VALUES (1)', [], { key: 'k' })
    return (await db.query('SELECT 1 FROM a')).length
  }
  await db.exec('CREATE TABLE a(x)')
  await write(now() - hourMs)
  await db.exec('UPDATE dqlite_keys SET at = 60000')
  t.is(await write(now()), 1)
  t.is(await write(3 * weekMs, now()), 1)
  t.is(await write(2 * weekMs), 2)
})

test.serial('a first write with a key that fails leaves the database empty, as a restore wants it', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await t.throwsAsync(db.exec('INSERT INTO a VALUES (1)', [], { key: 'k' }), { message: 'no such table: a' })
  t.deepEqual([...(await db.query('SELECT name FROM sqlite_schema'))], [])
})

test.serial('a table of keys that would take a key twice is refused, and nothing is written', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  const write = () => db.exec('INSERT INTO a VALUES (1)', [], { key: 'k' })
  await db.exec('CREATE TABLE a(x)')
  await write()
  await db.exec('ALTER TABLE dqlite_keys RENAME TO old; CREATE TABLE dqlite_keys AS SELECT * FROM old')
  await t.throwsAsync(write(), { code: 'BAD_OPTION', message: /CREATE UNIQUE INDEX .* ON dqlite_keys \(key\)/ })
  await db.exec('CREATE UNIQUE INDEX one ON dqlite_keys (key)')
  t.deepEqual(await write(), { changes: 1, lastInsertRowid: 1 })
  await db.exec(`DROP TABLE dqlite_keys;
    CREATE TABLE dqlite_keys (key PRIMARY KEY ON CONFLICT REPLACE, at, write, changes, last_rowid, value);
    INSERT INTO dqlite_keys SELECT * FROM old`)
  t.deepEqual(await write(), { changes: 1, lastInsertRowid: 1 })
  t.is((await db.query('SELECT 1 FROM a')).length, 1)
})
