/** FTS writes its index when a statement or a transaction ends. A trigger there may have no end: it holds only its client's turn. */
import test, { type ExecutionContext } from 'ava'
import { startServer, until, WireClient } from '../support/wire.js'

const endless = `CREATE TRIGGER endless AFTER INSERT ON f_data BEGIN
  SELECT max(i) FROM (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT i FROM n); END`
/** The first row of each is more than the sockets take. */
const manyRows = `INSERT INTO a SELECT value FROM json_each('[${[...Array(200).keys()].join()}]')
  RETURNING zeroblob(iif(x = 0, 30000000, 70000))`
const oneWord = "INSERT INTO f SELECT 'word' FROM (VALUES (1)) RETURNING zeroblob(30000000)"

async function start(t: ExecutionContext) {
  const server = await startServer()
  t.teardown(() => server.close())
  const [client, other] = [await WireClient.open(server), await WireClient.open(server)]
  // With the second trigger FTS5 writes its index when a statement ends, also within a transaction. Beside `endless` it does so by
  // a recursion, which on the loop nothing would keep from exhausting the stack.
  await client.exec(`CREATE TABLE a (x UNIQUE); CREATE TABLE b (x NOT NULL); CREATE VIRTUAL TABLE f USING fts5(x);
    CREATE TRIGGER words AFTER INSERT ON a BEGIN INSERT INTO f VALUES ('word'); END;
    CREATE TRIGGER copies AFTER INSERT ON f_content BEGIN INSERT INTO b VALUES (1); END`)
  const isSending = (): boolean => [...server.ends.values()].some((end) => end.writableLength > 0)
  return { client, other, isSending }
}

test.serial('a client that leaves amid the rows of a write in a transaction gives the turn back', async (t) => {
  const { client, other, isSending } = await start(t)
  await client.exec(`${endless}; BEGIN`)
  client.socket.pause()
  client.requestQuery(oneWord)
  await until(isSending)
  await client.end()
  t.is(await other.exec('INSERT INTO b VALUES (2)'), '1/1')
})

test.serial('INTERRUPT amid the rows of a write of words does not cost the transaction', async (t) => {
  const { client, other, isSending } = await start(t)
  await client.exec('BEGIN')
  client.socket.pause()
  client.requestQuery(manyRows)
  await until(isSending)
  client.request({ type: 'interrupt' })
  client.socket.resume()
  let batches = 0
  while ((await client.next()).type !== 'empty') batches++
  t.true(batches < 200)
  t.regex(await client.exec('COMMIT'), /^\d+\/\d+$/)
  t.is(await other.value("SELECT count(*) FROM f('word')"), 200)
})
