/** Old keys go, and writes do not all pay for the look. The clock is this file's. */
import test from 'ava'
import { clientOf, startNodes } from '../support/nodes.js'

const weekMs = 7 * 24 * 60 * 60 * 1000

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
      const left: number[] = []
      for (const stepMs of [weekMs, 999, 1, 0, 0]) {
        nowMs += stepMs
        left.push(await oldAfterWrite())
      }
      t.deepEqual(left, [25, 25, 15, 5, 0])
      t.is((await db.query('SELECT 1 FROM dqlite_keys')).length, writes)
    },
  )

test.serial('a first write with a key that fails leaves the database empty, as a restore wants it', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await t.throwsAsync(db.exec('INSERT INTO a VALUES (1)', [], { key: 'k' }), { message: 'no such table: a' })
  t.deepEqual([...(await db.query('SELECT name FROM sqlite_schema'))], [])
})
