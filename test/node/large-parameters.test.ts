/** Values that are too many bytes to copy on the loop: a worker binds them, and no client can tell. */
import test, { type ExecutionContext } from 'ava'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { Engine, type EngineOptions } from '../../lib/engine/engine.js'
import { StatementCursor } from '../../lib/node/statement-cursor.js'
import { startServer, WireClient } from '../support/wire.js'

const large = (letter: string): string => letter.repeat(300_000)

async function start(t: ExecutionContext, options: EngineOptions = {}): Promise<WireClient> {
  const server = await startServer({}, options)
  t.teardown(async () => {
    await server.close()
    if (server.internalErrors.length > 0) throw server.internalErrors[0]
  })
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE t(a, b)')
  return client
}

test('the loop binds the statements of a text whose own values are small, and no others', (t) => {
  const engine = Engine.create({ statementBudgetMs: 10_000 })
  t.teardown(() => engine.close())
  const cursor = new StatementCursor(engine.database('test.db').connect(), true)
  cursor.open(Buffer.from('SELECT ?; SELECT ?; SELECT ?'), encodeParameters([1, large('a'), 3], 1), 0, 1)
  const next = () => {
    const { statement, tail } = cursor.prepare('request')!
    cursor.advance(statement!, tail)
    return `${cursor.bind()} left, by ${cursor.takeUnbound() === undefined ? 'the loop' : 'a worker'}`
  }
  t.deepEqual([next(), next(), next()], ['2 left, by the loop', '1 left, by a worker', '0 left, by the loop'])
})

test('each statement of a text gets its own values, large or small, in a transaction too', async (t) => {
  const client = await start(t)
  const rows = [
    [large('a'), 1],
    [2, null],
    [3.5, large('b')],
    [large('c'), large('d')],
    ['e', 6],
  ]
  const text = 'INSERT INTO t VALUES (?, ?);'.repeat(rows.length)
  t.is(await client.exec(text, ...rows.flat()), '5/1')
  t.is(await client.exec(`BEGIN; ${text} COMMIT`, ...rows.flat()), '10/1')
  t.deepEqual((await client.query('SELECT * FROM t')).rows, [...rows, ...rows])
})

test('a query has its large value in every batch, and not in its next run', async (t) => {
  const client = await start(t)
  for (const value of [large('a'), 'small', large('b')])
    t.deepEqual((await client.query('SELECT ? FROM (VALUES (1), (2), (3))', value)).rows.flat(), [value, value, value])
})

test('values of a request that was refused are not those of the next one', async (t) => {
  const client = await start(t)
  const sql = "SELECT iif(zeroblob(100000), '', ?)" // on a worker in any case
  client.requestQuery(sql, large('a'), 'one too many')
  t.is(await client.rows(), '1 bind parameters')
  t.is(await client.value(sql, 'b'), 'b')
  const params = encodeParameters([large('a'), 1], 1).subarray(0, -8)
  client.request({ type: 'execSql', schema: 1, databaseId: 0n, sql: 'INSERT INTO t VALUES (?, ?)', params })
  t.is(await client.answer(), '1 bind parameters')
})

test('a value for which the worker gets no memory ends its transaction, and leaves no lock', async (t) => {
  const client = await start(t, { sqlMemoryBytesMax: 16 * 1024 * 1024 })
  const value = Buffer.alloc(20_000_000)
  for (const before of ['', 'BEGIN; INSERT INTO t VALUES (1, 1);'])
    t.regex(await client.exec(`${before} INSERT INTO t VALUES (?, 2)`, value), /^18 .* sqlMemoryBytesMax, rolled back/)
  t.is(await client.exec('BEGIN; INSERT INTO t VALUES (3, 3); COMMIT'), '1/1')
})
