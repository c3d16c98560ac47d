/**
 * Statements of every length around the budget, from several clients at once: some end on the loop, some in the addon, some
 * begin again on a worker, some are interrupted there. The simulator has none of that.
 */
import test from 'ava'
import { DqliteError } from '../../lib/errors.js'
import { Random } from '../../lib/simulator/random.js'
import { clientOf, startNodes } from '../support/nodes.js'

const clients = 6
const writesPerClient = 300
const one = '(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?1) SELECT min(i) FROM n)'
/** Steps without a jump: SQLite asks about the budget for them only after the commit. */
const nothing = ' + 0'.repeat(400)
const increment = `UPDATE counter SET n = n + ${one}${nothing} WHERE id = ?2`

test('whichever way a write takes, it happens once, and has when it is answered', async (t) => {
  const nodes = await startNodes(t, 1, { limits: { statementBudgetMs: 1, busyTimeoutMs: 120_000 } })
  await clientOf(t, nodes).exec('CREATE TABLE counter (id INTEGER PRIMARY KEY, n)')
  const work = async (id: number): Promise<void> => {
    const client = clientOf(t, nodes)
    const random = new Random(id)
    const values = (row = id) => [random.between(1, random.pick([150, 150, 5000])), row]
    const ways = [
      () => client.exec(increment, values()),
      () => client.exec(increment, values()),
      () => client.query(`${increment} RETURNING n`, values()),
      () => client.transaction((tx) => tx.exec(increment, values())),
      () => client.batch([[increment, values()]]),
    ]
    await client.exec('INSERT INTO counter VALUES (?, 0), (?, 0)', [id, -id])
    for (let n = 1; n <= writesPerClient; n++) {
      await random.pick<() => Promise<unknown>>(ways)()
      t.deepEqual([...(await client.query(`SELECT n * ${one} AS n FROM counter WHERE id = ?2`, values()))], [{ n }])
      if (!random.chance(0.1)) continue
      // Nobody counts these; they must leave no lock behind.
      await client.exec(increment, values(-id), { timeoutMs: random.between(1, 5) }).catch((error: unknown) => {
        if (!(error instanceof DqliteError)) throw error
      })
    }
  }
  await Promise.all(Array.from({ length: clients }, (_, i) => work(i + 1)))
})

test('what OR FAIL has committed is not written again because a function was slow', async (t) => {
  const slowNull = (): null => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60)
    return null
  }
  const total = { start: 0, step: (sum: number) => sum + 1, inverse: (sum: number) => sum - 1 }
  const client = clientOf(
    t,
    await startNodes(t, 1, { limits: { statementBudgetMs: 50 }, functions: { slowNull, total } }),
  )
  await client.exec('CREATE TABLE t (a NOT NULL, b)')
  const insert = `INSERT OR FAIL INTO t
    SELECT iif(value = 3, slowNull(), value), total() OVER (ORDER BY value) FROM json_each('[1, 2, 3, 4, 5]')`
  await t.throwsAsync(client.exec(insert), { code: 'SQLITE_CONSTRAINT_NOTNULL' })
  t.deepEqual([...(await client.query('SELECT a FROM t'))], [{ a: 1 }, { a: 2 }])
  await client.transaction((tx) => t.throwsAsync(tx.exec(insert), { code: 'SQLITE_CONSTRAINT_NOTNULL' }))
  t.is((await client.query('SELECT a FROM t')).length, 4, 'nor what it has kept in a transaction')
})

test('a read for which FTS5 writes what it has kept in memory does not cost the transaction', async (t) => {
  const client = clientOf(t, await startNodes(t, 1, { limits: { statementBudgetMs: 1 } }))
  await client.exec(`CREATE VIRTUAL TABLE texts USING fts5(a); CREATE VIRTUAL TABLE words USING fts5vocab(texts, row);
    INSERT INTO texts (texts, rank) VALUES ('pgsz', 64)`)
  const words = Array.from({ length: 10_000 }, (_, i) => `word${i}`)
  const counted = await client.transaction(async (tx) => {
    await tx.exec('INSERT INTO texts VALUES (?)', [words.join(' ')])
    return tx.query('SELECT count(*) AS n FROM words')
  })
  t.deepEqual([...counted], [{ n: words.length }])
})
