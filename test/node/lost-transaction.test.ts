/** A query whose failure takes its transaction with it, and a client that has stopped listening to that query. */
import test from 'ava'
import type { DatabaseHandle } from '../../lib/node/database-handle.js'
import type { Responder } from '../../lib/node/responder.js'
import { functionsFromOptions } from '../../lib/node/sql-functions.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, WireClient } from '../support/wire.js'

const transactionBytesMax = 64 * 1024
const numbers = (count: number): string =>
  `(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count}) SELECT i FROM n)`
const schema = `CREATE TABLE a(x); CREATE TABLE pages(x); CREATE TABLE b(x); ${`INSERT INTO b SELECT zeroblob(3900) FROM ${numbers(10)};`.repeat(5)}`
/** More than a transaction may have, all of it in SQLite's cache, which then has no room for what is read. */
const fillCache = `INSERT INTO pages SELECT zeroblob(3900) FROM ${numbers(100)}; PRAGMA cache_size = 10`
const failsBehindRows = `SELECT zeroblob(3000) FROM ${numbers(3)} UNION ALL SELECT count(*) FROM b`

/** Without a socket: `onPart` is called behind each batch of rows but the last, in place of asking for the next. */
const ask = (handle: DatabaseHandle, verb: 'execSql' | 'querySql', sql: string, onPart?: () => void): Promise<string> =>
  new Promise((resolve, fail) => {
    const responder: Responder = {
      answer: () => resolve('answered'),
      failure: (code, text) => resolve(`${code} ${text}`),
      fail,
      abort: fail,
      part: (_, resume) => (setImmediate(onPart ?? resume), false),
      later: setImmediate,
    }
    handle[verb](responder, Buffer.from(sql), Buffer.alloc(0), 0, 0)
  })

test('what follows a stream that was left is not committed by itself when its query has ended the transaction', async (t) => {
  const db = clientOf(t, await startNodes(t, 1, { limits: { transactionBytesMax } }))
  await db.exec(schema)
  const done = db.transaction(async (tx) => {
    await tx.exec(fillCache)
    const rows = tx.stream(failsBehindRows)
    await rows.next()
    await db.exec('DELETE FROM pages', [], { retryBusy: true }) // has its turn when the transaction is gone
    await rows.return()
    await tx.exec('INSERT INTO a VALUES (1)')
  })
  const error = await t.throwsAsync(done)
  t.deepEqual([...(await db.query('SELECT x FROM a'))], [])
  t.like(error, { outcome: 'none' })
  t.regex(error.message, /transactionBytesMax/)
})

test('a query that has ended its transaction is not run again because it is too much for the loop', async (t) => {
  // A value that is too long for the loop is noticed at the end; the budget would end the query before it has failed.
  const db = clientOf(t, await startNodes(t, 1, { limits: { transactionBytesMax, statementBudgetMs: 1000 } }))
  await db.exec(schema)
  const done = db.transaction(async (tx) => {
    await tx.exec(fillCache)
    await tx.query(`SELECT max(x = x'${'00'.repeat(70_000)}') FROM b`)
    await tx.exec('INSERT INTO a VALUES (1)')
  })
  const error = await t.throwsAsync(done)
  t.deepEqual([...(await db.query('SELECT x FROM a'))], [])
  t.like(error, { outcome: 'none' })
  t.regex(error.message, /transactionBytesMax/)
})

test('who skips a failure on the way to EMPTY is refused once, and only if the transaction is gone', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x UNIQUE)')
  for (const [conflict, expected] of [
    ['ABORT', /^1\/1$/],
    ['ROLLBACK', /^9 interrupted: .* rolled back: UNIQUE constraint failed: a.x$/],
  ] as const) {
    await client.exec('BEGIN')
    client.requestQuery(`INSERT OR ${conflict} INTO a VALUES (1), (1) RETURNING x`)
    t.regex(await client.answer(), /UNIQUE/)
    t.is((await client.ask({ type: 'interrupt' })).type, 'empty')
    t.regex(await client.exec('INSERT INTO a VALUES (2)'), expected)
    await client.exec('ROLLBACK')
    t.is(await client.value('SELECT count(*) FROM a'), 0)
  }
  t.deepEqual(server.internalErrors, [])
})

test('so is one who skips that refusal, too', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x UNIQUE); BEGIN')
  for (const sql of ['INSERT OR ROLLBACK INTO a VALUES (1), (1) RETURNING x', 'SELECT x FROM a']) {
    client.requestQuery(sql)
    t.is((await client.next()).type, 'failure')
    t.is((await client.ask({ type: 'interrupt' })).type, 'empty')
  }
  t.regex(await client.exec('INSERT INTO a VALUES (2)'), /^9 interrupted: .* rolled back/)
  t.is(await client.value('SELECT count(*) FROM a'), 0)
})

test('so is one whose INTERRUPT meets that failure on a worker', async (t) => {
  const server = await startServer({}, { transactionBytesMax })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec(schema)
  await client.exec('CREATE VIRTUAL TABLE f USING fts5(x)')
  await client.exec(`BEGIN; INSERT INTO f VALUES ('word'); ${fillCache}`)
  client.requestQuery(failsBehindRows)
  client.request({ type: 'interrupt' })
  while ((await client.next()).type !== 'empty');
  await client.exec('INSERT INTO a VALUES (1)')
  await client.exec('ROLLBACK')
  t.is(await client.value('SELECT count(*) FROM a'), 0)
  t.deepEqual(server.internalErrors, [])
})

test('and one whose query has failed by itself when it is ended for the write-ahead log', async (t) => {
  // Called while the query is on its worker, which fails with the next thing it does: before SQLite looks for an interrupt.
  const tooMuch = (): number => {
    handle.endReading()
    t.true(handle.interrupt())
    return 30_000_000
  }
  const functions = functionsFromOptions({ tooMuch })
  const server = await startServer({}, { sqlMemoryBytesMax: 16 * 1024 * 1024, functions })
  t.teardown(() => server.close())
  await (await WireClient.open(server)).exec('CREATE TABLE a(x)')
  const handle = server.executor.open('test')
  await ask(handle, 'execSql', 'BEGIN; SELECT x FROM a')
  await ask(handle, 'querySql', 'SELECT zeroblob(5000) UNION ALL SELECT length(randomblob(tooMuch()))')
  t.regex(await ask(handle, 'execSql', 'INSERT INTO a VALUES (1)'), /^9 interrupted/)
  t.deepEqual(server.internalErrors, [])
})

test('nobody is refused for the transaction of a batch, whatever is interrupted afterwards', async (t) => {
  let handle: DatabaseHandle
  const tooMuch = (): number => {
    t.true(handle.interrupt())
    return 30_000_000
  }
  const functions = functionsFromOptions({ tooMuch })
  const server = await startServer({}, { sqlMemoryBytesMax: 16 * 1024 * 1024, functions })
  t.teardown(() => server.close())
  const open = server.executor.open.bind(server.executor)
  server.executor.open = (...given) => (handle = open(...given))
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  const sql = 'SELECT zeroblob(5000) UNION ALL SELECT length(randomblob(tooMuch()))'
  client.request({ type: 'batch', databaseId: 0n, statements: [{ isQuery: true, sql, params: new Uint8Array() }] })
  t.is(await client.answer(), 'empty')
  t.is((await client.ask({ type: 'interrupt' })).type, 'empty')
  t.is(await client.exec('INSERT INTO a VALUES (1)'), '1/1')
})

test('who has heard of the failure is not refused for the INTERRUPT of a later query', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x UNIQUE)')
  server.engine.permitReads(Infinity)
  const read = 'SELECT x FROM a WHERE x = 1'
  await client.query(read) // the addon may answer it from now on
  t.regex(await client.exec('BEGIN; INSERT OR ROLLBACK INTO a VALUES (1), (1)'), /UNIQUE/)
  t.is(await client.value(read), undefined)
  t.is((await client.ask({ type: 'interrupt' })).type, 'empty')
  t.is(await client.exec('INSERT INTO a VALUES (2)'), '1/1')
})

test('a write whose commit fails as it is stopped between its rows leaves nothing, and nobody is refused for it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x PRIMARY KEY); CREATE TABLE b(x REFERENCES a DEFERRABLE INITIALLY DEFERRED)')
  const handle = server.executor.open('test')
  await ask(handle, 'execSql', 'PRAGMA foreign_keys = ON; INSERT INTO a VALUES (1)')
  for (const values of ['(1), (2)', '(1), (1)']) {
    const write = `INSERT INTO b VALUES ${values} RETURNING zeroblob(5000)`
    t.is(await ask(handle, 'querySql', write, () => t.true(handle.interrupt())), 'answered')
  }
  t.is(await client.value('SELECT group_concat(x) FROM b'), '1,1')
  t.deepEqual(server.internalErrors, [])
})
