/** Programs that need several sessions at once, as the documentation shows them, on a real node. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { Client } from '../../lib/client/client.js'
import { clientOf, failure, fakeServer } from '../support/client-setup.js'
import { startOwnCluster } from '../support/cluster.js'

const cluster = startOwnCluster(1)
test.after.always(async () => (await cluster).stop())

let databases = 0

async function open(t: ExecutionContext, sessionsMax: number): Promise<Client> {
  const { addresses } = await cluster
  const db = new Client({ addresses, database: `sessions-${++databases}`, sessionsMax, timeoutMs: 120_000 })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  await db.exec('CREATE TABLE k (id INTEGER PRIMARY KEY, v)')
  await db.exec(
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) INSERT INTO k SELECT i, 0 FROM n',
  )
  return db
}

const times = <T>(count: number, act: (i: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, (_, i) => act(i)))

for (const sessionsMax of [2, 8]) {
  test(`more transactions than ${sessionsMax} sessions may read beside themselves`, async (t) => {
    const db = await open(t, sessionsMax)
    await times(20, () =>
      db.transaction(async (tx) => {
        await db.query('SELECT count(*) FROM k')
        await tx.exec('UPDATE k SET v = v + 1 WHERE id = 1')
      }),
    )
    t.deepEqual([...(await db.query('SELECT v FROM k WHERE id = 1'))], [{ v: 20 }])
  })

  test(`more streams than ${sessionsMax} sessions may write in their loops`, async (t) => {
    const db = await open(t, sessionsMax)
    await times(10, async (i) => {
      for await (const { id } of db.stream('SELECT id FROM k, (VALUES (1), (2), (3))'))
        if (id === 1) await db.exec('UPDATE k SET v = v + 1 WHERE id = ?', [i + 1])
    })
    t.deepEqual([...(await db.query('SELECT sum(v) AS sum FROM k'))], [{ sum: 30 }])
  })
}

test('a read does not wait for writers that wait for the lock', async (t) => {
  const db = await open(t, 8)
  let writers: Promise<unknown> | undefined
  await db.transaction(async () => {
    writers = times(20, () => db.exec('UPDATE k SET v = v + 1'))
    t.is((await db.query('SELECT v FROM k WHERE v > 0')).length, 0)
  })
  await writers
  t.is((await db.query('SELECT v FROM k WHERE v = 20')).length, 2000)
})

test('closing waits for a stream whose reader goes on', async (t) => {
  const db = await open(t, 8)
  let rows = 0
  let closing: Promise<void> | undefined
  const all = 'SELECT a.id FROM k a, (VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9), (10))'
  for await (const { id } of db.stream<{ id: number }>(all)) {
    rows += id > 0 ? 1 : 0
    if (rows === 10) closing = db.close()
    if (rows % 100 === 0) await new Promise(setImmediate)
  }
  t.is(rows, 20_000)
  await closing
})

test('a call that was refused for its options is not waited for', async (t) => {
  const db = await open(t, 8)
  await t.throwsAsync(db.query('SELECT 1', [], { timeoutMs: -1 }), { code: 'BAD_OPTION' })
  await t.throwsAsync(
    db.transaction(() => Promise.resolve(), { timeoutMs: -1 }),
    { code: 'BAD_OPTION' },
  )
  await db.close({ timeoutMs: 3_600_000 }) // would take that long
  t.pass()
})

test('a temporary table is gone with the call or the transaction that made it', async (t) => {
  const db = await open(t, 1)
  await db.exec('CREATE TEMP TABLE k (v); INSERT INTO k VALUES (1)')
  await db.exec('INSERT INTO k VALUES (7777, 1)')
  t.deepEqual([...(await db.query('SELECT count(*) AS n FROM k'))], [{ n: 2001 }])
  for (let i = 0; i < 2; i++)
    await db.transaction(async (tx) => {
      await tx.exec('CREATE TEMP TABLE wanted (id)')
      await tx.exec('INSERT INTO wanted VALUES (1), (2)')
      t.is((await tx.query('SELECT * FROM k JOIN wanted USING (id)')).length, 2)
    })
})

test('what is still opening its database when the time to close is over is not done', async (t) => {
  const { promise: mayOpen, resolve: open } = Promise.withResolvers<void>()
  const { promise: asked, resolve: isAsked } = Promise.withResolvers<void>()
  const server = await fakeServer(t, async ({ type }) => {
    if (type !== 'open') return undefined
    isAsked()
    await mayOpen
    return undefined
  })
  const db = clientOf(t, [server])
  const write = failure(t, db.exec('DELETE FROM k'))
  await asked
  await db.close({ timeoutMs: 1 })
  open()
  t.is((await write).code, 'CLOSED')
  t.is(server.asked('DELETE'), 0)
})

test('what was asked of a client before it closes is done, also when it has no connection yet', async (t) => {
  const { addresses } = await cluster
  const db = new Client({ addresses, database: 'short' })
  const created = db.exec('CREATE TABLE k (v)')
  await db.close()
  await created
  t.pass()
})
