/** Deferred transactions that only read need no JavaScript, which adopts them when it has to know (decision 45). */
import assert from 'node:assert/strict'
import test, { type ExecutionContext } from 'ava'
import { Habits } from '../../lib/node/forecast.js'
import { type NodeLimits, nodeOptions } from '../../lib/options.js'
import { type ServerSeams, settled, startServer, until, WireClient } from '../support/wire.js'

const select = 'SELECT x FROM a WHERE id = ?'
const update = 'UPDATE a SET x = x + 1 WHERE id = 1'

/** `reader` has shown that its transactions only read. */
async function start(t: ExecutionContext, limits: Partial<NodeLimits> = {}, sql = select, seams: ServerSeams = {}) {
  const clock = { nowMs: 1000 }
  const server = await startServer(
    { vanishedMs: 600_000, idleTransactionMsMax: 600_000, ...limits },
    { statementBudgetMs: 10_000, sqlMemoryBytesMax: 16 * 1024 * 1024, clock: () => clock.nowMs },
    seams,
  )
  t.teardown(async () => {
    await server.close()
    assert.deepEqual(server.internalErrors, [])
  })
  server.engine.permitReads(Infinity)
  const [reader, writer] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE a(id INTEGER PRIMARY KEY, x); INSERT INTO a VALUES(1, 0), (2, 0)')
  /** How many of them needed no JavaScript. */
  const direct = async (...texts: string[]): Promise<number> => {
    const before = server.engine.directRequests
    for (const text of texts)
      if (text.startsWith('SELECT')) await reader.value(text, 1)
      else t.regex(await reader.exec(text), /^\d+\/\d+$/)
    return server.engine.directRequests - before
  }
  await direct(update)
  for (let i = 0; i < 9; i++) await direct('BEGIN', sql, 'COMMIT')
  return { ...server, clock, reader, writer, direct }
}

test('one has the committed view of its first read to its end', async (t) => {
  const { engine, replicator, reader, writer, direct } = await start(t)
  t.is(await direct('BEGIN'), 1)
  await writer.exec(update)
  replicator.auto = false
  writer.requestExec(update)
  await until(() => engine.find('test')!.speculative === 1)
  t.is(await direct(select), 1)
  replicator.commit()
  await writer.answer()
  t.is(await reader.value(select, 1), 2)
  t.is(await direct('COMMIT', 'BEGIN', select), 3)
  t.is(await reader.value(select, 1), 3)
})

test('what is out of place is refused as ever', async (t) => {
  const { reader, direct } = await start(t)
  t.regex(await reader.exec('COMMIT'), /no transaction is active/)
  t.is(await direct('BEGIN'), 1)
  t.regex(await reader.exec('BEGIN'), /within a transaction/)
  t.is(await direct('COMMIT'), 0)
})

test('it may write after all, before its first read or behind it', async (t) => {
  const { reader, direct } = await start(t)
  t.is(await direct('BEGIN', update, 'ROLLBACK'), 1)
  t.is(await direct('BEGIN', select, update, 'COMMIT'), 2)
  t.is(await reader.value(select, 1), 2)
  t.is(await direct('BEGIN', select, 'COMMIT'), 0)
})

test('that another connection has written behind that query counts for all', async (t) => {
  const { writer, direct } = await start(t)
  await writer.exec('BEGIN')
  await writer.value(select, 1)
  await writer.exec(`${update}; COMMIT`)
  t.is(await direct('BEGIN', select, 'COMMIT'), 0)
})

test('so does a habit that is forgotten: nobody would see it change', (t) => {
  const habits = new Habits(1)
  for (let i = 0; i < 8; i++) habits.add(1, 'reads')
  habits.onDoubt = () => t.pass()
  habits.add(2, 'reads')
})

test('a first read of which nothing is known goes the usual way', async (t) => {
  const { direct } = await start(t)
  const other = 'SELECT id FROM a WHERE x = ?'
  t.is(await direct(other, 'BEGIN', other, 'COMMIT'), 1)
})

test('without a lease its read waits for the proof, and for no write in flight', async (t) => {
  const { engine, replicator, reader, writer, direct } = await start(t)
  t.is(await direct('BEGIN'), 1)
  replicator.auto = replicator.mayAnswerRead = false
  writer.requestExec(update)
  await until(() => replicator.holds === 1)
  engine.permitReads(1)
  reader.requestQuery(select, 1)
  await until(() => replicator.confirmations === 1)
  replicator.confirmed()
  t.like(await reader.rows(), { rows: [[1]] })
})

test('a leader that leaves waits for it, and lets no other begin', async (t) => {
  const { engine, executor, reader, direct } = await start(t, { drainMsMax: 60_000 })
  t.is(await direct('BEGIN'), 1)
  let stay: (() => void) | undefined
  const left = executor.drain.before(() => new Promise((resolve) => (stay = resolve)))
  await direct(select)
  t.is(stay, undefined)
  await direct('COMMIT')
  const before = engine.directRequests
  reader.requestExec('BEGIN')
  const { lane } = executor.open('test')
  await until(() => engine.directRequests > before || [...lane.handles].some(({ isIdle }) => !isIdle))
  t.is(engine.directRequests, before)
  stay!()
  await left
  t.is(await reader.answer(), '0/1')
})

test('not for one that has been open for long when it hears of it', async (t) => {
  const { executor, clock, direct } = await start(t, { drainMsMax: 60_000 })
  t.is(await direct('BEGIN'), 1)
  clock.nowMs += 60_000
  const left = executor.drain.before(() => Promise.resolve()).then(() => 'left')
  t.is(await Promise.race([left, settled()]), 'left')
})

test('it is ended for the write-ahead log, and what was meant for it is not done outside', async (t) => {
  const { engine, reader, writer, direct } = await start(t, { walFramesMax: 1000, checkpointFrames: 100 })
  t.is(await direct('BEGIN', select), 2)
  for (let i = 0; i < 50; i++) await writer.exec('UPDATE a SET x = randomblob(200000) WHERE id = 2')
  t.true(engine.find('test')!.walFrames < 1500)
  t.regex(await reader.exec(update), /^9 /)
  t.is(await reader.value(select, 1), 1)
})

test('one whose client has vanished ends with its connection', async (t) => {
  let silenceMs = 0
  const { reader, direct } = await start(t, { vanishedMs: nodeOptions.vanishedMs.min }, select, {
    silenceMs: () => silenceMs,
  })
  await direct('BEGIN', select)
  silenceMs = Infinity
  t.is(await reader.raw(), undefined)
})

test('an error that takes it along is told, and the read not tried again outside', async (t) => {
  const greedy = `SELECT length(max(${Array(400).fill('hex(b)').join()})) FROM (SELECT zeroblob(? * (x = 1)) AS b FROM a)`
  const { engine, reader, writer, direct } = await start(t, {}, greedy)
  t.is(await direct('BEGIN', greedy), 2)
  await writer.exec(update)
  reader.requestQuery(greedy, 30_000)
  t.regex(await reader.answer(), /sqlMemoryBytesMax/)
  t.like(
    engine.heaviestStatements(10).find(({ sql }) => sql.includes('hex(')),
    { runs: 11, failures: 1 },
  )
  t.regex(await reader.exec('COMMIT'), /no transaction is active/)
})
