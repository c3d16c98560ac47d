/** Reads that come again are answered without JavaScript, and nobody can tell by the answers. */
import test, { type ExecutionContext } from 'ava'
import { encodeRequest } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, until, WireClient, type TestServer } from '../support/wire.js'

fewAtOnce()

async function start(t: ExecutionContext, statementBudgetMs = 1): Promise<{ server: TestServer; client: WireClient }> {
  const server = await startServer({}, { statementBudgetMs })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(id INTEGER PRIMARY KEY, x)')
  await client.exec("INSERT INTO a VALUES(1, 'one'), (2, 'two')")
  server.engine.permitReads(Infinity)
  return { server, client }
}

const byId = 'SELECT x FROM a WHERE id = ?'

/** How many of the requests that `run` sends needed no JavaScript. */
async function direct(server: TestServer, run: () => Promise<unknown>): Promise<number> {
  const before = server.engine.directRequests
  await run()
  return server.engine.directRequests - before
}

test('a read is remembered, and answered for other values and after other writes', async (t) => {
  const { server, client } = await start(t)
  const values: unknown[] = []
  const count = await direct(server, async () => {
    for (const id of [1, 2, 3, 1]) values.push(await client.value(byId, id))
  })
  t.deepEqual(values, ['one', 'two', undefined, 'one'])
  t.is(count, 3)
  const writer = await WireClient.open(server)
  for (let i = 0; i < 10; i++) {
    await writer.exec('UPDATE a SET x = ? WHERE id = 1', i)
    t.is(await direct(server, async () => t.is(await client.value(byId, 1), i)), 1)
  }
  t.deepEqual(server.internalErrors, [])
})

test('one large result costs a read this way only for a while, and many for longer', async (t) => {
  const { server, client } = await start(t)
  const sql = 'SELECT zeroblob(?) FROM a'
  const restAfter = async (large: number): Promise<number> => {
    for (let i = 0; i < large; i++) await client.value(sql, 40_000)
    let rest = 0
    while (rest < 2000 && (await direct(server, () => client.value(sql, 1))) === 0) rest++
    return rest
  }
  await restAfter(0)
  t.is(await restAfter(1), 16)
  const longer = await restAfter(32)
  t.true(longer > 32 && longer <= 1024, String(longer))
})

test('a lookup whose row is too large for this way rests too, and is not made twice each time', async (t) => {
  const { server, client } = await start(t)
  await client.exec('UPDATE a SET x = zeroblob(100000) WHERE id = 2')
  await client.value(byId, 1)
  t.is(await direct(server, () => client.value(byId, 1)), 1)
  t.is(((await client.value(byId, 2)) as Uint8Array).length, 100_000)
  t.is(await direct(server, () => client.value(byId, 1)), 0)
})

test('it sees what is committed, not what a writer has in flight', async (t) => {
  const { server, client } = await start(t)
  await client.value(byId, 1)
  server.replicator.auto = false
  const writer = await WireClient.open(server)
  writer.requestExec("UPDATE a SET x = 'new' WHERE id = 1")
  await until(() => server.engine.find('test')!.speculative === 1)
  t.is(await direct(server, async () => t.is(await client.value(byId, 1), 'one')), 1)
  server.replicator.auto = true
  server.replicator.commit()
  t.regex(await writer.answer(), /\/1$/)
  t.is(await client.value(byId, 1), 'new')
})

test('the rows of a large table are not counted so: SQLite looks at no budget in that step', async (t) => {
  const { server, client } = await start(t)
  const counts = (rows: number) => async () => t.is(await client.value('SELECT count(*) FROM a'), rows)
  await counts(2)()
  await client.exec('UPDATE a SET x = zeroblob(40000000) WHERE id = 1')
  t.is(await direct(server, counts(2)), 1)
  await client.exec(
    'WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT 998) INSERT INTO a(x) SELECT zeroblob(3000) FROM n',
  )
  t.is(await direct(server, counts(1000)), 0)
})

test('prepared statements too; an id that means another statement now is asked anew', async (t) => {
  const { server, client } = await start(t)
  const prepare = async (sql: string): Promise<number> => {
    const answer = await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql })
    if (answer.type !== 'stmt') throw new Error(JSON.stringify(answer))
    return answer.statementId
  }
  const query = async (statementId: number, value: number): Promise<unknown> => {
    client.request({ type: 'query', schema: 1, databaseId: 0, statementId, params: encodeParameters([value], 1) })
    const answer = await client.rows()
    return typeof answer === 'string' ? answer : answer.rows[0]?.[0]
  }
  const first = await prepare(byId)
  t.is(await query(first, 1), 'one')
  t.is(await direct(server, async () => t.is(await query(first, 2), 'two')), 1)
  t.is((await client.ask({ type: 'finalize', databaseId: 0, statementId: first })).type, 'empty')
  t.is(await query(first, 1), '12 no statement with the given id')
  t.is(await prepare('SELECT id * 10 FROM a WHERE id = ?'), first)
  t.is(await query(first, 1), 10)
  t.is(await direct(server, async () => t.is(await query(first, 2), 20)), 1)
})

test('one that hundreds of others have pushed out comes back', async (t) => {
  const { server, client } = await start(t)
  const query = (statementId: number) =>
    client.ask({ type: 'query', schema: 1, databaseId: 0, statementId, params: new Uint8Array() })
  for (let id = 0; id < 300; id++) {
    await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: `SELECT ${id}` })
    await query(id)
  }
  t.is(await direct(server, () => query(0)), 0)
  for (let i = 0; i < 16; i++) await query(0)
  t.is(await direct(server, () => query(0)), 1)
})

test('a changed schema is noticed, and errors are those of everybody', async (t) => {
  const { server, client } = await start(t)
  const all = 'SELECT * FROM a WHERE id = ?'
  await client.query(all, 1)
  t.deepEqual((await client.query(all, 1)).columns, ['id', 'x'])
  const other = await WireClient.open(server)
  await other.exec('ALTER TABLE a ADD COLUMN y DEFAULT 7')
  t.deepEqual(await client.query(all, 1), { columns: ['id', 'x', 'y'], rows: [[1, 'one', 7]], parts: 1 })
  await other.exec('DROP TABLE a')
  client.requestQuery(all, 1)
  t.is(await client.rows(), '1 no such table: a')
  const failing = 'SELECT abs(?)'
  t.is(await client.value(failing, -1), 1)
  client.requestQuery(failing, -(2n ** 63n))
  t.is(await client.rows(), '1 integer overflow')
  t.is(await direct(server, async () => t.is(await client.value(failing, -2), 2)), 1)
  client.requestQuery(failing, 1, 2)
  t.is(await client.rows(), '1 bind parameters')
})

test('what is not a point read any more goes the usual way', async (t) => {
  const { server, client } = await start(t)
  const many = 'WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i+1 FROM n WHERE i<?) SELECT i FROM n'
  t.is((await client.query(many, 3)).rows.length, 3)
  // Many messages, then one that takes longer than the budget of the loop.
  t.is(await direct(server, async () => t.is((await client.query(many, 5000)).rows.length, 5000)), 0)
  const heavy = 'WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i+1 FROM n WHERE i<?) SELECT count(*) FROM n'
  t.is(await client.value(heavy, 3), 3)
  t.is(await direct(server, async () => t.is(await client.value(heavy, 1_000_000), 1_000_000)), 0)
  t.deepEqual(server.internalErrors, [])
})

const numbers = 'WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i+1 FROM n WHERE i<?)'

test('some hundred rows are one message when they come again, and then direct', async (t) => {
  const { server, client } = await start(t, 10_000)
  const seen: string[] = []
  for (const count of [500, 500, 4000, 5000, 500]) {
    const before = server.engine.directRequests
    const { rows, parts } = await client.query(`${numbers} SELECT i FROM n`, count)
    t.deepEqual(
      rows,
      Array.from({ length: count }, (_, i) => [i + 1]),
    )
    seen.push(server.engine.directRequests > before ? 'direct' : String(parts))
  }
  t.deepEqual(seen, ['2', '1', 'direct', '2', '1'])
})

test('they are one message also when their text comes with other values', async (t) => {
  const { client } = await start(t, 10_000)
  const partsOf = async (tail: string) => (await client.query(`${numbers} SELECT i FROM n ${tail}`, 500)).parts
  t.deepEqual([await partsOf('WHERE i > 1'), await partsOf('WHERE i > 2'), await partsOf('LIMIT 500')], [2, 1, 2])
})

test('the first rows of a slow query do not wait for more, nor those of one that was quick', async (t) => {
  const { client } = await start(t)
  const sql = `${numbers} SELECT i FROM n WHERE i <= 500`
  for (let i = 0; i < 3; i++) await client.query(sql, 500)
  for (let i = 0; i < 2; i++) {
    const { parts, rows } = await client.query(sql, 500_000)
    t.deepEqual([parts, rows.length], [2, 500])
  }
})

test('nor are slow rows made on the loop, which are too few steps of SQLite for its budget', async (t) => {
  const { client } = await start(t, 2)
  const document = JSON.stringify({ items: Array<number>(25_000).fill(1), summary: 's'.repeat(500) })
  await client.exec(`${numbers} INSERT INTO a SELECT NULL, json_set(?, '$.i', i) FROM n`, 100, document)
  const sql = "SELECT x ->> 'summary' FROM a WHERE id > ?"
  for (let i = 0; i < 3; i++) await client.query(sql, 1000)
  const { parts, rows } = await client.query(sql, 2)
  t.deepEqual([parts, rows.length], [2, 100])
})

test('inside a transaction its own writes are seen', async (t) => {
  const { server, client } = await start(t)
  await client.value(byId, 1)
  await client.exec('BEGIN')
  await client.exec("UPDATE a SET x = 'mine' WHERE id = 1")
  t.is(await direct(server, async () => t.is(await client.value(byId, 1), 'mine')), 0)
  await client.exec('ROLLBACK')
  t.is(await direct(server, async () => t.is(await client.value(byId, 1), 'one')), 1)
})

test('a transaction that has read is answered so, from its view, and may still write', async (t) => {
  const { server, client } = await start(t)
  const writer = await WireClient.open(server)
  const update = 'UPDATE a SET x = ? WHERE id = 1'
  const read = (expected: string) => direct(server, async () => t.is(await client.value(byId, 1), expected))
  await client.exec(update, 'old')
  await client.exec('BEGIN')
  t.is(await read('old'), 0)
  await writer.exec(update, 'new')
  t.is(await read('old'), 1)
  t.regex(await client.exec(update, 'mine'), /^517 /)
  await client.exec('COMMIT; BEGIN')
  t.deepEqual([await read('new'), await read('new')], [0, 1])
  await client.exec(update, 'mine')
  t.is(await read('mine'), 0)
  await client.exec('ROLLBACK')
  t.is(await read('new'), 1)
})

test('not before all that its view shows is committed', async (t) => {
  const { server, client } = await start(t)
  await client.value(byId, 1)
  server.replicator.auto = false
  const writer = await WireClient.open(server)
  writer.requestExec("UPDATE a SET x = 'new' WHERE id = 1")
  await until(() => server.engine.find('test')!.speculative === 1)
  await client.exec('BEGIN IMMEDIATE')
  const { holds } = server.replicator
  client.requestQuery(byId, 1)
  await until(() => server.replicator.holds > holds || server.engine.directRequests > 0)
  t.deepEqual([server.engine.directRequests, client.peek()], [0, undefined])
  server.replicator.commit()
  t.like(await client.rows(), { rows: [['new']] })
})

for (const [sql, verb] of [
  [byId, 'requestQuery'],
  ['DELETE FROM a WHERE id = ?', 'requestExec'],
] as const)
  test(`nor when it has been ended for the write-ahead log meanwhile: ${sql}`, async (t) => {
    const server = await startServer({ walFramesMax: 1000, checkpointFrames: 100 })
    t.teardown(() => server.close())
    server.engine.permitReads(Infinity)
    const [client, writer] = [await WireClient.open(server), await WireClient.open(server)]
    await writer.exec('CREATE TABLE a(id INTEGER PRIMARY KEY, x); INSERT INTO a VALUES(1, 0), (2, 0), (3, 0)')
    client[verb](sql, 2)
    await client.raw()
    await client.exec('BEGIN')
    await client.value(byId, 1)
    for (let i = 0; i < 50; i++) await writer.exec('UPDATE a SET x = randomblob(200000) WHERE id = 3')
    client[verb](sql, 1)
    t.regex(await client.answer(), /^9 /)
  })

test('requests in one packet, or in pieces, are answered in order', async (t) => {
  const { server, client } = await start(t)
  await client.value(byId, 1)
  const request = (id: number): Buffer =>
    encodeRequest({ type: 'querySql', schema: 1, databaseId: 0n, sql: byId, params: encodeParameters([id], 1) })
  client.send(Buffer.concat([request(1), request(2), request(1).subarray(0, 20)]))
  for (const expected of ['one', 'two']) {
    const answer = await client.rows()
    t.is(typeof answer === 'string' ? answer : answer.rows[0]![0], expected)
  }
  client.send(request(1).subarray(20))
  t.deepEqual(await client.rows(), { columns: ['x'], rows: [['one']], parts: 1 })
  t.is(await direct(server, async () => t.is(await client.value(byId, 2), 'two')), 1)
})

test('without the permission, or when it has run out, the answer waits for its proof', async (t) => {
  const { server, client } = await start(t)
  await client.value(byId, 1)
  for (const untilMs of [-Infinity, 1]) {
    server.engine.permitReads(untilMs)
    server.replicator.mayAnswerRead = false
    client.requestQuery(byId, 2)
    await until(() => server.replicator.confirmations === 1)
    t.is(client.peek(), undefined)
    server.replicator.confirmed()
    t.deepEqual((await client.rows()) as unknown, { columns: ['x'], rows: [['two']], parts: 1 })
  }
  t.is(server.engine.directRequests, 0)
})

test('a read that calls a function of the application is never without JavaScript', async (t) => {
  const twice = { name: 'twice', arguments: 1, flags: 0, call: (n: number) => 2 * n }
  const server = await startServer({}, { functions: [twice] })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  server.engine.permitReads(Infinity)
  const count = await direct(server, async () => {
    for (const n of [1, 2, 3]) t.is(await client.value('SELECT twice(?)', n), 2 * n)
  })
  t.is(count, 0)
})

test('to our own client the empty text in a column of dates is not NULL', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.exec("CREATE TABLE t (d DATE); INSERT INTO t VALUES (''), (NULL)")
  // Twice: the second answer is a direct one.
  for (let i = 0; i < 2; i++) t.deepEqual([...(await client.query('SELECT d FROM t'))], [{ d: '' }, { d: null }])
})

test('the version of the data is that of one connection, however often it is asked', async (t) => {
  const { server, client } = await start(t)
  const asker = await WireClient.open(server)
  const seen = new Set<unknown>()
  for (let id = 3; id < 8; id++) {
    seen.add(await asker.value('SELECT data_version FROM pragma_data_version'))
    await client.exec(`INSERT INTO a VALUES(${id}, 'more')`)
  }
  t.is(seen.size, 5)
})

test('a plan that is asked for again is that of the schema as it is now', async (t) => {
  const { client } = await start(t)
  const plan = async (): Promise<unknown> =>
    (await client.query('EXPLAIN QUERY PLAN SELECT id FROM a WHERE x = 1')).rows[0]![3]
  for (let i = 0; i < 2; i++) t.is(await plan(), 'SCAN a')
  await client.exec('CREATE INDEX by_x ON a(x)')
  t.is(await plan(), 'SEARCH a USING COVERING INDEX by_x (x=?)')
  await client.exec('BEGIN; DROP INDEX by_x')
  t.is(await plan(), 'SCAN a')
})
