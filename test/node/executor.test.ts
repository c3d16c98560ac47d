import assert from 'node:assert/strict'
import test, { type ExecutionContext } from 'ava'
import { encodeParameters, type SqlValue } from '../../lib/codec/tuple.js'
import { Statement, type StepOutcome } from '../../lib/engine/connection.js'
import { DqliteError } from '../../lib/errors.js'
import type { DatabaseHandle } from '../../lib/node/database-handle.js'
import type { Responder } from '../../lib/node/responder.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { settled, startServer, summary, until, WireClient, type TestServer } from '../support/wire.js'

fewAtOnce()

const many = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n < ?) SELECT n FROM c'
/** As the limit of `many`: it ends when it is interrupted. */
const endless = 1e15
const locked = '5 database is locked'
const notLeader = '10250 not leader'
const lost = '10506 leadership lost'

/** A table `a`, committed; from here on the test commits by hand. */
async function byHand(server: TestServer): Promise<void> {
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x INTEGER PRIMARY KEY)')
  await client.end()
  server.replicator.auto = false
}

const clients = (server: TestServer, count: number): Promise<WireClient[]> =>
  Promise.all(Array.from({ length: count }, () => WireClient.open(server)))

test('a write is answered when its entry is applied, not before', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [client] = await clients(server, 1)
  client!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.holds === 1)
  await settled()
  t.is(client!.peek(), undefined)
  server.replicator.commit()
  t.is(await client!.answer(), '1/1')
})

test('writers run on top of each other before anything is committed, and are answered in the order of commits', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const writers = await clients(server, 5)
  const start = server.replicator.lastIndex
  for (const [i, client] of writers.entries()) client.requestExec('INSERT INTO a VALUES(?)', i)
  await until(() => server.replicator.holds === 5)
  t.is(server.replicator.lastIndex, start + 5)
  t.is(server.engine.find('test')!.speculative, 5)
  server.replicator.commit(start + 3)
  const answered: WireClient[] = []
  const collect = (): number => answered.push(...writers.filter((client) => client.peek() !== undefined))
  await until(() => collect() >= 3)
  await settled()
  t.is(collect(), 3)
  server.replicator.commit()
  for (const client of writers.filter((each) => !answered.includes(each))) t.regex(await client.answer(), /\/1$/)
})

test('reads see the committed view and are not held; nobody sees what is not committed', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [writer, reader] = await clients(server, 2)
  writer!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.holds === 1)
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  // On the speculative view: a failure, a statement of zero frames, a schema. They wait for what they saw.
  for (const request of [
    'INSERT INTO a VALUES(1)',
    'UPDATE a SET x = 2 WHERE x = 77',
    'CREATE TABLE IF NOT EXISTS a(x)',
    'BEGIN; SELECT count(*) FROM a WHERE 0; COMMIT',
  ]) {
    const client = await WireClient.open(server)
    client.requestExec(request)
    await until(() => server.replicator.holds === 2)
    await settled()
    t.is(client.peek(), undefined, request)
    await client.end()
    await until(() => server.engine.find('test')!.connections === 2)
    server.replicator.commit()
    await writer!.answer()
    writer!.requestExec('INSERT INTO a VALUES(NULL)')
    await until(() => server.replicator.holds === 1)
  }
  t.is(await reader!.value('SELECT count(*) FROM a'), 4)
  server.replicator.commit()
  t.is(await reader!.value('SELECT count(*) FROM a'), 5)
})

test('inside a transaction answers wait for the transactions below it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [writer, other] = await clients(server, 2)
  writer!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.holds === 1)
  t.is(await other!.exec('BEGIN'), '0/0')
  other!.requestQuery('SELECT count(*) FROM a')
  await until(() => server.replicator.holds === 2)
  await settled()
  t.is(other!.peek(), undefined)
  server.replicator.commit()
  const answer = await other!.rows()
  t.deepEqual(typeof answer === 'string' ? answer : answer.rows, [[1]])
  t.is(await writer!.answer(), '1/1')
  t.is(await other!.exec('INSERT INTO a VALUES(2)'), '2/1')
  other!.requestExec('COMMIT')
  await until(() => server.replicator.holds === 1)
  server.replicator.commit()
  t.is(await other!.answer(), '2/1')
})

test('RETURNING shows its rows, and DONE when the write is committed', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [client] = await clients(server, 1)
  client!.requestQuery('INSERT INTO a VALUES(1), (2) RETURNING x')
  await until(() => server.replicator.holds === 1)
  await settled()
  t.is(client!.peek(), undefined)
  server.replicator.commit()
  const answer = await client!.rows()
  t.deepEqual(typeof answer === 'string' ? answer : answer.rows, [[1], [2]])
})

test('writers wait for an open transaction in order of arrival', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [holder, ...writers] = await clients(server, 6)
  await holder!.exec('BEGIN IMMEDIATE; INSERT INTO a VALUES(100)')
  for (const [i, client] of writers.entries()) {
    client.requestExec('INSERT INTO a VALUES(NULL)')
    await until(() => server.executor.writersQueued === i + 1)
  }
  // The holder's own statements do not queue.
  t.is(await holder!.exec('INSERT INTO a VALUES(200)'), '200/1')
  t.is(await holder!.exec('COMMIT'), '200/1')
  t.deepEqual(await Promise.all(writers.map((client) => client.answer())), [
    '201/1',
    '202/1',
    '203/1',
    '204/1',
    '205/1',
  ])
})

test('a writer whose time is over gets BUSY, and a limit of 0 refuses at once', async (t) => {
  for (const busyTimeoutMs of [30, 0]) {
    const server = await startServer({ busyTimeoutMs })
    t.teardown(() => server.close())
    await byHand(server)
    server.replicator.auto = true
    const [holder, writer, reader] = await clients(server, 3)
    await holder!.exec('BEGIN IMMEDIATE')
    for (const type of ['exec', 'query'] as const)
      if (type === 'exec') t.is(await writer!.exec('INSERT INTO a VALUES(1)'), locked)
      else {
        writer!.requestQuery('INSERT INTO a VALUES(1) RETURNING x')
        t.is(await writer!.rows(), locked)
      }
    t.is(await writer!.exec('BEGIN IMMEDIATE'), locked)
    t.is(await reader!.value('SELECT count(*) FROM a'), 0)
    await holder!.exec('COMMIT')
    t.is(await writer!.exec('INSERT INTO a VALUES(1)'), '1/1')
    t.deepEqual(server.internalErrors, [])
  }
})

test('the queue of writers is bounded', async (t) => {
  const server = await startServer({ writersQueuedMax: 2 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [holder, first, second, third] = await clients(server, 4)
  await holder!.exec('BEGIN IMMEDIATE')
  first!.requestExec('INSERT INTO a VALUES(1)')
  second!.requestExec('INSERT INTO a VALUES(2)')
  await until(() => server.executor.writersQueued === 2)
  t.is(await third!.exec('INSERT INTO a VALUES(3)'), locked)
  await holder!.exec('ROLLBACK')
  t.is(await first!.answer(), '1/1')
  t.is(await second!.answer(), '2/1')
})

test('a transaction that has read and writes after somebody else gets 517', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [client, other] = await clients(server, 2)
  await client!.exec('BEGIN')
  t.is(await client!.value('SELECT count(*) FROM a'), 0)
  await other!.exec('INSERT INTO a VALUES(1)')
  t.is(await client!.exec('INSERT INTO a VALUES(2)'), '517 database is locked')
  // The turn was not kept.
  t.is(await other!.exec('INSERT INTO a VALUES(3)'), '3/1')
  t.is((await client!.exec('ROLLBACK')).includes(' '), false)
  t.is(await client!.exec('INSERT INTO a VALUES(2)'), '2/1')
})

test('a disconnect rolls back, gives the turn away and leaves the queue', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [holder, leaver, writer] = await clients(server, 3)
  await holder!.exec('BEGIN IMMEDIATE; INSERT INTO a VALUES(1)')
  leaver!.requestExec('INSERT INTO a VALUES(2)')
  await until(() => server.executor.writersQueued === 1)
  writer!.requestExec('INSERT INTO a VALUES(3)')
  await until(() => server.executor.writersQueued === 2)
  await leaver!.end()
  await until(() => server.executor.writersQueued === 1)
  await holder!.end()
  t.is(await writer!.answer(), '3/1')
  t.is(await writer!.value('SELECT group_concat(x) FROM a'), '3')
  await until(() => server.engine.find('test')!.connections === 1)
})

test('a disconnect while an answer is held leaves the write as it is', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [leaver, reader] = await clients(server, 2)
  leaver!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.holds === 1)
  await leaver!.end()
  await until(() => server.gateways.connections === 1)
  server.replicator.commit()
  t.is(await reader!.value('SELECT count(*) FROM a'), 1)
  t.deepEqual(server.internalErrors, [])
})

test('a disconnect ends a statement on a worker, and the next writer goes on', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [leaver, writer] = await clients(server, 2)
  leaver!.requestExec(`INSERT INTO a ${many}`, 2_000_000_000)
  await settled()
  writer!.requestExec('INSERT INTO a VALUES(7)')
  await until(() => server.executor.writersQueued === 1)
  await leaver!.end()
  t.is(await writer!.answer(), '7/1')
  t.is(await writer!.value('SELECT count(*) FROM a'), 1)
})

test('queued writers are refused once each, whatever a refusal sets going', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [holder, text, other, last] = await clients(server, 4)
  await holder!.exec('BEGIN IMMEDIATE')
  text!.requestExec('INSERT INTO a VALUES(1); INSERT INTO a VALUES(2)')
  await until(() => server.executor.writersQueued === 1)
  other!.requestExec('INSERT INTO a VALUES(3)')
  await until(() => server.executor.writersQueued === 2)
  server.replicator.pipelineEntriesMax = 1
  t.is(await holder!.exec('COMMIT'), '0/0')
  // The first statement of the text is in flight, the second one stands behind `other`.
  await until(() => server.replicator.lastIndex > server.replicator.lastApplied)
  last!.requestExec('INSERT INTO a VALUES(4)')
  await until(() => server.executor.writersQueued === 3)
  await server.replicator.loseLeadership()
  t.is(await other!.answer(), notLeader)
  t.is(await text!.answer(), lost)
  t.is(await last!.answer(), notLeader)
  t.deepEqual(server.internalErrors, [])
})

/** Counts the statements without rows that workers run from now on, for whichever test: for serial ones, which run alone. */
function watchWorkers(t: ExecutionContext): { readonly executed: number } {
  const watch = { executed: 0 }
  const original = Object.getOwnPropertyDescriptor(Statement.prototype, 'executeOnWorker')!
  const executeOnWorker = original.value as (this: Statement) => Promise<StepOutcome>
  t.teardown(() => Object.defineProperty(Statement.prototype, 'executeOnWorker', original))
  Statement.prototype.executeOnWorker = function (this: Statement) {
    watch.executed++
    return executeOnWorker.call(this)
  }
  return watch
}

/** The first statement of `text` is committed, and `other` writes when the second one wants to. */
async function halfText(busyTimeoutMs: number): Promise<{ server: TestServer; text: WireClient; other: WireClient }> {
  const server = await startServer({ busyTimeoutMs })
  await byHand(server)
  const [holder, text, other] = await clients(server, 3)
  await holder!.exec('BEGIN IMMEDIATE')
  text!.requestExec('INSERT INTO a VALUES(1); INSERT INTO a VALUES(2)')
  await until(() => server.executor.writersQueued === 1)
  other!.requestExec('BEGIN IMMEDIATE')
  await until(() => server.executor.writersQueued === 2)
  server.replicator.pipelineEntriesMax = 1
  await holder!.exec('COMMIT')
  await until(() => server.replicator.lastIndex > server.replicator.lastApplied)
  server.replicator.commit()
  assert.equal(await other!.answer(), '0/0')
  return { server, text: text!, other: other! }
}

test('what is refused after a part of it was committed is not told to come again', async (t) => {
  const begun = '4 the first statements of the text are committed, the rest is not: '
  const late = await halfText(2000)
  t.teardown(() => late.server.close())
  t.is(await late.text.answer(), `${begun}another client held the database for too long`)
  t.is(await late.other.value('SELECT group_concat(x) FROM a'), '1')
  const deposed = await halfText(60_000)
  t.teardown(() => deposed.server.close())
  await deposed.server.replicator.loseLeadership()
  t.is(await deposed.text.answer(), `${begun}another member leads`)
})

for (const [whose, isAtFollower] of [
  ['a lost leadership', false],
  ['a follower that comes to lead', true],
] as const)
  test(`the connections of ${whose} are not all closed in one turn of the loop`, async (t) => {
    const server = await startServer()
    t.teardown(() => server.close())
    const handles = [1, 2, 3].map(() => server.executor.open('test', isAtFollower))
    for (const { connection } of handles) {
      const close = connection.close.bind(connection)
      // As slow as some dozens of them.
      connection.close = () => {
        for (const endMs = performance.now() + 5; performance.now() < endMs;);
        return close()
      }
    }
    const open = (): number => handles.filter(({ connection }) => !connection.isClosed).length
    const inNextTurn = new Promise(setImmediate).then(open)
    const losing = isAtFollower ? server.executor.dismiss() : server.replicator.loseLeadership()
    t.true(handles.every(({ isClosed }) => isClosed))
    await losing
    t.is(open(), 0)
    t.is(await inNextTurn, 2)
  })

test('a text that has begun goes on before others begin', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [holder, text, other] = await clients(server, 3)
  await holder!.exec('BEGIN IMMEDIATE')
  text!.requestExec('INSERT INTO a VALUES(NULL); INSERT INTO a VALUES(NULL); INSERT INTO a VALUES(NULL)')
  await until(() => server.executor.writersQueued === 1)
  other!.requestExec('INSERT INTO a VALUES(NULL)')
  await until(() => server.executor.writersQueued === 2)
  server.replicator.auto = true
  await holder!.exec('COMMIT')
  t.deepEqual([await text!.answer(), await other!.answer()], ['3/1', '4/1'])
})

test('INTERRUPT takes a queued writer out of the queue', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [holder, writer] = await clients(server, 2)
  await holder!.exec('BEGIN IMMEDIATE')
  writer!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.executor.writersQueued === 1)
  writer!.request({ type: 'interrupt' })
  t.is(await writer!.answer(), 'empty')
  t.is(server.executor.writersQueued, 0)
  await holder!.exec('COMMIT')
  t.is(await writer!.value('SELECT count(*) FROM a'), 0)
})

test('INTERRUPT is answered with EMPTY also if leadership is lost before the rows may leave', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [client, other] = [await WireClient.open(server), await WireClient.open(server)]
  const many = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) SELECT i FROM n'
  await client.exec('CREATE TABLE a(x)')
  server.replicator.auto = false
  other.requestExec('INSERT INTO a VALUES(0)')
  await until(() => server.replicator.holds === 1)
  // The first part may show that entry, and waits for it.
  client.requestQuery(`INSERT INTO a ${many} RETURNING x`)
  await until(() => server.replicator.holds === 2)
  client.request({ type: 'interrupt' })
  await settled()
  await server.replicator.loseLeadership()
  t.is(await client.answer(), 'empty')
  t.is(await other.answer(), '10506 leadership lost')
})

test('INTERRUPT behind a held write is answered after it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const [writer] = await clients(server, 1)
  writer!.requestExec('INSERT INTO a VALUES(1)')
  writer!.request({ type: 'interrupt' })
  await until(() => server.replicator.holds === 1)
  await settled()
  t.is(writer!.peek(), undefined)
  server.replicator.commit()
  t.is(await writer!.answer(), '1/1')
  t.is(await writer!.answer(), 'empty')
})

test('without room new writers are refused, queued ones too; reads, and requests and transactions that have begun, go on', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const { replicator } = server
  replicator.auto = true
  const [holder, queued, begun, late, reader] = await clients(server, 5)
  const full = '13 database or disk is full: no room'
  await holder!.exec('BEGIN IMMEDIATE')
  // Its first statement is in the log when the second one wants a turn.
  replicator.pipelineEntriesMax = 1000
  queued!.requestExec('INSERT INTO a VALUES(2)')
  await settled()
  replicator.outOfRoom = 'database or disk is full: no room'
  late!.requestExec('INSERT INTO a VALUES(3)')
  t.is(await late!.answer(), full)
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  await holder!.exec('INSERT INTO a VALUES(1)')
  await holder!.exec('COMMIT')
  t.is(await queued!.answer(), full)
  t.is(await late!.exec('INSERT INTO a VALUES(4)'), full)
  replicator.outOfRoom = undefined
  // Of several statements each is a transaction: who is refused in the middle could not be answered truly.
  replicator.auto = false
  replicator.pipelineEntriesMax = 1
  begun!.requestExec('INSERT INTO a VALUES(10); INSERT INTO a VALUES(11)')
  await until(() => replicator.commands.length >= 3)
  replicator.outOfRoom = 'database or disk is full: no room'
  replicator.auto = true
  replicator.commit()
  t.regex(await begun!.answer(), /^11\//)
  t.is(await reader!.value('SELECT count(*) FROM a'), 3)
})

test('a full pipeline makes writers wait, not fail', async (t) => {
  const server = await startServer({ busyTimeoutMs: 0 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.pipelineEntriesMax = 2
  const writers = await clients(server, 5)
  for (const client of writers) client.requestExec('INSERT INTO a VALUES(NULL)')
  await until(() => server.replicator.holds === 2 && server.executor.writersQueued === 3)
  server.replicator.commit()
  await until(() => server.replicator.holds === 2 && server.executor.writersQueued === 1)
  server.replicator.commit()
  await until(() => server.replicator.holds === 1)
  server.replicator.commit()
  for (const client of writers) t.regex(await client.answer(), /\/1$/)
})

for (const [begin, commit] of [
  ['BEGIN IMMEDIATE', 'COMMIT'],
  ['BEGIN IMMEDIATE', 'END'],
  ['SAVEPOINT s', 'RELEASE s'],
] as const)
  test(`${commit} waits for room in the pipeline`, async (t) => {
    const server = await startServer()
    t.teardown(() => server.close())
    await byHand(server)
    server.replicator.pipelineEntriesMax = 1
    const [writer, other] = await clients(server, 2)
    t.is(await writer!.exec(begin), '0/0')
    t.is(await writer!.exec('INSERT INTO a VALUES(1)'), '1/1')
    const full = await WireClient.open(server, 'another')
    full.requestExec('CREATE TABLE b(x)')
    await until(() => server.replicator.holds === 1)
    writer!.requestExec(commit)
    await settled()
    t.is(server.replicator.holds, 1)
    t.is(await other!.value('SELECT count(*) FROM a'), 0)
    server.replicator.commit()
    t.is(await full.answer(), '0/0')
    await until(() => server.replicator.holds === 1)
    server.replicator.commit()
    t.is(await writer!.answer(), '1/1')
  })

test('what cannot commit does not wait for room, which on a full disk may never come', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.pipelineEntriesMax = 1
  const [writer] = await clients(server, 1)
  await writer!.exec('BEGIN IMMEDIATE')
  const full = await WireClient.open(server, 'another')
  full.requestExec('CREATE TABLE b(x)')
  await until(() => server.replicator.pipelineFull)
  for (const sql of ['SAVEPOINT s', 'INSERT INTO a VALUES(1)', 'ROLLBACK TO s', 'ROLLBACK'])
    t.regex(await writer!.exec(sql), /^\d+\/\d+$/)
  t.true(server.replicator.pipelineFull)
})

test('many pipelined writes of many clients all commit', async (t) => {
  const server = await startServer({ checkpointFrames: 50 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const writers = await clients(server, 10)
  for (const client of writers) for (let i = 0; i < 100; i++) client.requestExec('INSERT INTO a VALUES(NULL)')
  for (const client of writers) for (let i = 0; i < 100; i++) t.regex(await client.answer(), /\/1$/)
  t.is(await writers[0]!.value('SELECT count(*) FROM a'), 1000)
  // The write-ahead log was moved into the database on the way.
  t.true(server.engine.find('test')!.walFrames < 1000)
  t.deepEqual(server.internalErrors, [])
})

test('a transaction of more frames than one part of a checkpoint is moved as a whole before the next one', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec(`CREATE TABLE a(x); INSERT INTO a SELECT zeroblob(3000) FROM (${many})`, 4200)
  t.is(await client.exec('INSERT INTO a VALUES(1)'), '4201/1')
  t.true(server.engine.find('test')!.walFrames < 10)
})

test('and also if no next one comes: the pages that it has replaced do not stay in memory', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec(`CREATE TABLE a(x, y); INSERT INTO a SELECT 2, zeroblob(3000) FROM (${many})`, 4200)
  await client.exec('UPDATE a SET x = 3')
  const database = server.engine.find('test')!
  await until(() => database.livePages < 4300 && database.walFrames === 0)
  t.is(await client.exec('INSERT INTO a VALUES(3, 0)'), '4201/1')
  t.is(await client.value('SELECT sum(x) FROM a'), 3 * 4201)
})

test('a reader in the way only postpones the checkpoint', async (t) => {
  const server = await startServer({ checkpointFrames: 20 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [reader, writer] = await clients(server, 2)
  await reader!.exec('BEGIN')
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  for (let i = 0; i < 60; i++) t.is(await writer!.exec('INSERT INTO a VALUES(NULL)'), `${i + 1}/1`)
  t.true(server.engine.find('test')!.walFrames >= 60)
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  await reader!.exec('COMMIT')
  for (let i = 60; i < 120; i++) await writer!.exec('INSERT INTO a VALUES(NULL)')
  t.true(server.engine.find('test')!.walFrames < 100)
})

test('the first statement after an election waits for the barrier', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [reader, writer, transaction] = await clients(server, 3)
  await transaction!.exec('BEGIN')
  server.replicator.needsBarrier = true
  t.is(await transaction!.value('SELECT count(*) FROM a'), 0)
  reader!.requestQuery('SELECT count(*) FROM a')
  writer!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.barriers === 2)
  await settled()
  t.is(reader!.peek(), undefined)
  server.replicator.barrierApplied()
  t.deepEqual(await reader!.rows().then((a) => (typeof a === 'string' ? a : a.rows.length)), 1)
  t.is(await writer!.answer(), '1/1')
})

test('a heavy read runs on a worker while others go on', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [heavy, writer, reader] = await clients(server, 3)
  heavy!.requestQuery(`SELECT count(*) FROM (${many}) a`, endless)
  await settled()
  t.is(await writer!.exec('INSERT INTO a VALUES(1)'), '1/1')
  t.is(await reader!.value('SELECT count(*) FROM a'), 1)
  t.is(heavy!.peek(), undefined)
  heavy!.request({ type: 'interrupt' })
  t.is(await heavy!.answer(), 'empty')
  heavy!.requestQuery(`SELECT count(*) FROM (${many}) a`, 1_000_000)
  const answer = await heavy!.rows()
  t.deepEqual(typeof answer === 'string' ? answer : answer.rows, [[1_000_000]])
})

test.serial('a large table is emptied by a worker, a small one at once', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 10_000 })
  t.teardown(() => server.close())
  const writer = await WireClient.open(server)
  const workers = watchWorkers(t)
  await writer.exec('CREATE TABLE big(x); CREATE TABLE other(x)')
  await writer.exec('INSERT INTO other VALUES(1)')
  await writer.exec('DELETE FROM other')
  t.is(workers.executed, 0)
  for (let i = 0; i < 9; i++) await writer.exec('INSERT INTO big VALUES(zeroblob(4096000))')
  t.true(server.engine.find('test')!.livePages > 8192)
  const before = workers.executed
  t.is(await writer.exec('DELETE FROM big'), '9/9')
  t.is(workers.executed, before + 1)
  t.is(await writer.value('SELECT count(*) FROM big'), 0)
})

test('a query that is quick at first and slow later does not hold the loop', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  const [heavy, other] = await clients(server, 2)
  heavy!.requestQuery(`SELECT n FROM (${many}) WHERE n < 1000`, endless)
  t.is((await heavy!.raw())!.type, 7)
  for (let i = 0; i < 20; i++) t.is(await other!.value('SELECT count(*) FROM a'), 0)
  t.is(heavy!.peek(), undefined)
  heavy!.request({ type: 'interrupt' })
  t.is(await heavy!.answer(), 'empty')
})

test('in a transaction a heavy write starts on a worker, and its transaction survives', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [heavy, reader] = await clients(server, 2)
  await heavy!.exec('BEGIN; INSERT INTO a VALUES(-5)')
  heavy!.requestExec(`INSERT INTO a ${many}`, 1_000_000)
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  t.is(heavy!.peek(), undefined)
  t.is(await heavy!.answer(), '1000000/1000000')
  t.is(await heavy!.exec('COMMIT'), '1000000/1000000')
  t.is(await reader!.value('SELECT count(*) FROM a'), 1_000_001)
})

test.serial('in a transaction short writes run at once, but not those that could not be given up', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 10_000 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [client] = await clients(server, 1)
  const workers = watchWorkers(t)
  for (const sql of [
    'CREATE TABLE b(id INTEGER PRIMARY KEY, x, y UNIQUE); CREATE INDEX bx ON b(x)',
    'CREATE TABLE one(x); CREATE TRIGGER o AFTER INSERT ON one BEGIN UPDATE b SET x = 1 WHERE id = new.x; END',
    'CREATE TABLE some(x); CREATE TRIGGER s AFTER INSERT ON some BEGIN UPDATE b SET x = 1 WHERE id > new.x; END',
  ])
    t.is(await client!.exec(sql), '0/0')
  await client!.exec('CREATE VIRTUAL TABLE r USING rtree(id, low, high); BEGIN')
  for (const sql of [
    'INSERT INTO b VALUES(1, 1, 1), (2, 2, 2), (3, 3, 3)',
    'UPDATE b SET x = 2 WHERE id = 1',
    'UPDATE b SET x = 2 WHERE y = 1',
    'INSERT INTO one VALUES(1)',
    'DELETE FROM b WHERE id = 3',
    'UPDATE b SET x = 3 WHERE id < 400000',
    'UPDATE b SET y = 4 + id WHERE x = 3',
    "UPDATE b SET x = 4 WHERE id IN (SELECT value FROM json_each('[1]'))",
    'INSERT INTO some VALUES(0)',
  ]) {
    t.regex(await client!.exec(sql), /^[0-9]+[/][1-3]$/, sql)
    t.is(workers.executed, 0, sql)
  }
  for (const [i, sql] of ['INSERT INTO r VALUES(1, 1, 2)', 'DELETE FROM b WHERE y > 0'].entries()) {
    t.regex(await client!.exec(sql), /^[0-9]+[/][12]$/, sql)
    t.is(workers.executed, i + 1, sql)
  }
  t.regex(await client!.exec('COMMIT'), /[/]2$/)
})

test('a long text of statements gives others their turns', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [long, other] = await clients(server, 2)
  const count = 5000
  long!.requestExec('INSERT INTO a VALUES(NULL);'.repeat(count))
  other!.requestExec('INSERT INTO a VALUES(1000000)')
  t.is(await other!.answer(), '1000000/1')
  t.is(long!.peek(), undefined)
  t.regex(await long!.answer(), /\/1$/)
  t.is(await other!.value('SELECT count(*) FROM a'), count + 1)
})

test('a database may be deleted twice, but not among other changes', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  for (let i = 0; i < 2; i++) {
    t.is(await client.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT'), '0/0')
    t.true(server.engine.find('test')!.isDeleted)
  }
  t.regex(await client.exec('BEGIN; CREATE TABLE b(x); PRAGMA delete_database; COMMIT'), /^1 .*the only change/)
  t.regex(await client.exec('DROP TABLE b'), /no such table/)
})

test('PRAGMA delete_database empties the database, and it is gone with its last connection', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [client, other] = await clients(server, 2)
  t.is(
    await client!.exec('PRAGMA delete_database'),
    '1 PRAGMA delete_database must be run in a write transaction. Use BEGIN IMMEDIATE to start one.',
  )
  t.false((await client!.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT')).includes(' '))
  t.is(await other!.value('SELECT count(*) FROM sqlite_schema'), 0)
  await client!.end()
  await other!.end()
  await until(() => server.engine.find('test') === undefined)
  const again = await WireClient.open(server)
  t.is(await again.exec('CREATE TABLE a(x)'), '0/0')
})

test('a transaction above the limit is refused with its text and leaves nothing behind', async (t) => {
  const server = await startServer({}, { transactionBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  await byHand(server)
  server.replicator.auto = true
  const [client] = await clients(server, 1)
  await client!.exec('CREATE TABLE b(x)')
  t.regex(await client!.exec('INSERT INTO b VALUES(zeroblob(2000000))'), /^18 /)
  t.is(await client!.value('SELECT count(*) FROM b'), 0)
  t.is(await client!.exec('INSERT INTO b VALUES(zeroblob(500000))'), '1/1')
})

test('a heavy write runs on a worker with the turn taken', async (t) => {
  let goesOn = 1
  const functions = [{ name: 'goes_on', arguments: 0, flags: 0, call: () => goesOn }]
  const server = await startServer({}, { statementBudgetMs: 1, functions })
  t.teardown(() => server.close())
  await byHand(server)
  const [heavy, writer, reader] = await clients(server, 3)
  heavy!.requestExec(
    `WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 400000 OR goes_on())
     INSERT INTO a SELECT n + 1000000 FROM c WHERE n <= 400000`,
  )
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  writer!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.executor.writersQueued === 1)
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  goesOn = 0
  await until(() => server.replicator.holds === 2)
  t.is(await reader!.value('SELECT count(*) FROM a'), 0)
  server.replicator.commit()
  t.is(await heavy!.answer(), '1400000/400000')
  t.is(await writer!.answer(), '1/1')
  t.is(await reader!.value('SELECT count(*) FROM a'), 400_001)
})

test('loss of leadership: idle, in a transaction, queued, held, reading, on a worker', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  const [idle, held, transaction, queued, worker, streaming, barrier, text] = await clients(server, 8)
  t.is((await idle!.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: 'SELECT 1' })).type, 'stmt')
  held!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.holds === 1)
  text!.requestExec('INSERT INTO a VALUES(2); INSERT INTO a VALUES(3)')
  await until(() => server.replicator.holds === 2)
  streaming!.socket.pause()
  streaming!.requestQuery(many, 10_000_000)
  worker!.requestQuery(`SELECT count(*) FROM (${many}) a`, 2_000_000_000)
  t.is(await transaction!.exec('BEGIN IMMEDIATE'), '0/0')
  queued!.requestExec('INSERT INTO a VALUES(4)')
  await until(() => server.executor.writersQueued === 1)
  server.replicator.needsBarrier = true
  barrier!.requestQuery('SELECT 1')
  await until(() => server.replicator.barriers === 1)
  await settled()
  server.replicator.needsBarrier = false

  await server.replicator.loseLeadership()
  const database = server.engine.find('test')!
  t.is(database.connections, 0)
  t.is(database.speculative, 0)
  t.is(await held!.answer(), lost)
  t.is(await text!.answer(), lost)
  t.is(await queued!.answer(), notLeader)
  t.is(await worker!.rows(), lost)
  t.true([lost, notLeader].includes((await barrier!.rows()) as string))
  streaming!.socket.resume()
  t.is(await streaming!.rows(), lost)
  const all = [idle, held, transaction, queued, worker, streaming, barrier, text]
  for (const client of all) t.is(await client!.exec('SELECT 1'), notLeader)
  server.replicator.becomeLeader()
  for (const client of all) {
    t.is(await client!.exec('SELECT 1'), '12 no database opened')
    t.is(summary(await client!.ask({ type: 'finalize', databaseId: 0, statementId: 0 })), '12 no database opened')
  }
  t.is((await idle!.ask({ type: 'open', name: 'test', flags: 0n, vfs: '' })).type, 'db')
  t.is(
    summary(await idle!.ask({ type: 'query', schema: 0, databaseId: 0, statementId: 0, params: new Uint8Array() })),
    '12 no statement with the given id',
  )
  server.replicator.auto = true
  t.is(await idle!.value('SELECT count(*) FROM a'), 0)
  t.is(await idle!.exec('INSERT INTO a VALUES(9)'), '9/1')
  t.deepEqual(server.internalErrors, [])
})

test('leadership lost while a worker writes: nothing is appended, the outcome is known', async (t) => {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  const [worker] = await clients(server, 1)
  const before = server.replicator.lastIndex
  worker!.requestExec(`INSERT INTO a ${many}`, 100_000_000)
  await settled()
  await server.replicator.loseLeadership()
  t.is(await worker!.answer(), notLeader)
  t.is(server.replicator.lastIndex, before)
  t.is(server.engine.find('test')!.connections, 0)
})

test('a VACUUM that is refused while it waits for the pipeline gives the turn back', async (t) => {
  const server = await startServer({ busyTimeoutMs: 0 })
  t.teardown(() => server.close())
  await byHand(server)
  const [writer, cleaner] = await clients(server, 2)
  writer!.requestExec('INSERT INTO a VALUES(1)')
  await until(() => server.replicator.holds === 1)
  cleaner!.requestExec('VACUUM')
  await until(() => server.replicator.holds === 2)
  Object.assign(server.replicator, { isLeader: false, isTransferring: true })
  server.replicator.commit()
  t.deepEqual([await writer!.answer(), await cleaner!.answer()], ['1/1', notLeader])
  Object.assign(server.replicator, { isLeader: true, isTransferring: false, auto: true })
  t.is(await writer!.exec('INSERT INTO a VALUES(2)'), '2/1')
})

/** `first` waits for its commit, `bystander` for its turn, and the write of a worker between them has been refused. */
async function withVoidChain(t: ExecutionContext) {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  await byHand(server)
  const [first, worker, bystander] = await clients(server, 3)
  first!.requestExec('INSERT INTO a VALUES(-1)')
  await until(() => server.replicator.holds === 1)
  worker!.requestExec(`INSERT INTO a ${many}`, 600_000)
  await until(() => server.engine.find('test')!.connections === 3)
  bystander!.requestExec('INSERT INTO a VALUES(-2)')
  await until(() => server.executor.writersQueued === 1)
  server.replicator.isLeader = false
  server.replicator.isTransferring = true
  t.is(await worker!.answer(), notLeader)
  return { server, first, bystander }
}

test('a transfer that begins while a worker writes voids the chain; if it fails the database goes on', async (t) => {
  const { server, first, bystander } = await withVoidChain(t)
  t.is(await bystander!.answer(), notLeader)
  t.is(await bystander!.exec('SELECT 1'), notLeader)
  server.replicator.isTransferring = false
  server.replicator.isLeader = true
  t.is(await bystander!.exec('SELECT 1'), '12 no database opened')
  server.replicator.commit()
  t.is(await first!.answer(), '-1/1', 'it was in the log before')
  await until(() => server.engine.find('test')!.speculative === 0)
  await settled()
  server.replicator.auto = true
  t.is((await bystander!.ask({ type: 'open', name: 'test', flags: 0n, vfs: '' })).type, 'db')
  t.is(await bystander!.value('SELECT group_concat(x) FROM a'), '-1')
  t.is(await bystander!.exec('INSERT INTO a VALUES(5)'), '5/1')
  t.deepEqual(server.internalErrors, [])
})

test('an answer that outlives its connection in a void chain is not given if leadership is lost before its commit', async (t) => {
  const { server, first } = await withVoidChain(t)
  await server.replicator.loseLeadership()
  t.is(await first!.answer(), lost)
  t.deepEqual(server.internalErrors, [])
})

test('a database whose only transaction was void is forgotten when that is dropped', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const database = server.engine.find('test')!
  const propose = server.replicator.propose.bind(server.replicator)
  server.replicator.propose = (...given) => {
    server.replicator.beginHandover()
    return propose(...given)
  }
  client.requestExec('CREATE TABLE a(x)')
  t.is(await client.answer(), notLeader)
  server.replicator.becomeLeader()
  server.replicator.handedOver()
  await until(() => database.speculative === 0)
  t.is(server.engine.find('test'), undefined)
})

test('temporary tables are written without a log entry and queue like any writer', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  t.is(await client.exec('CREATE TEMP TABLE mine(x); INSERT INTO mine VALUES(1)'), '1/1')
  t.is(await client.value('SELECT count(*) FROM mine'), 1)
  const other = await WireClient.open(server)
  t.is(await other.exec('INSERT INTO mine VALUES(1)'), '1 no such table: mine')
})

test('databases are independent of each other', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const first = await WireClient.open(server, 'one')
  const second = await WireClient.open(server, 'two')
  await first.exec('CREATE TABLE a(x); BEGIN IMMEDIATE')
  t.is(await second.exec('CREATE TABLE a(x)'), '0/0')
  t.is(await second.exec('INSERT INTO a VALUES(1)'), '1/1')
})

test('answers wait for the writes of clients that have all left', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await byHand(server)
  const { replicator } = server
  const start = replicator.lastIndex
  for (const x of [1, 2]) {
    const writer = await WireClient.open(server)
    writer.requestExec('INSERT INTO a VALUES(?)', x)
    await until(() => replicator.lastIndex === start + x)
    await writer.end()
    await until(() => replicator.holds === 2 * x) // the answer, and the lane
  }
  replicator.commit(start + 1)
  const client = await WireClient.open(server)
  client.requestExec('INSERT OR IGNORE INTO a VALUES(2)')
  const answer = client.answer()
  let isAnswered = false
  void answer.then(() => (isAnswered = true))
  await until(() => isAnswered || replicator.holds === 3)
  await replicator.loseLeadership()
  t.is(await answer, lost)
})

test('the only writer in the queue may be the reader that is in the way of the WAL', async (t) => {
  const server = await startServer({ checkpointFrames: 100, walFramesMax: 1024 })
  t.teardown(() => server.close())
  server.replicator.pipelineEntriesMax = 1
  const [writer, reader] = await clients(server, 2)
  await writer!.exec('CREATE TABLE t(x)')
  await reader!.exec('BEGIN; SELECT x FROM t')
  await writer!.exec(`BEGIN; INSERT INTO t SELECT zeroblob(3000) FROM (${many})`, 1500)
  reader!.requestExec('INSERT INTO t VALUES(1)')
  await until(() => server.executor.writersQueued === 1)
  await writer!.exec('COMMIT')
  t.is(await reader!.answer(), '517 database is locked')
  t.regex(await writer!.exec('INSERT INTO t VALUES(2)'), /^1501\/1$/)
  t.deepEqual(server.internalErrors, [])
})

test('a write whose first rows are refused is undone, also if the node goes on leading', async (t) => {
  const server = await startServer({ busyTimeoutMs: 0 })
  t.teardown(() => server.close())
  const [writer, other] = await clients(server, 2)
  await writer!.exec('CREATE TABLE t(x)')
  server.replicator.mayAnswerRead = false
  writer!.requestQuery(`INSERT INTO t ${many} RETURNING x`, 1000)
  await until(() => server.replicator.confirmations === 1)
  server.replicator.confirmed(new DqliteError('NOT_LEADER', 'not leader'))
  server.replicator.mayAnswerRead = true
  t.is(await writer!.answer(), notLeader)
  t.is(await other!.exec('INSERT INTO t VALUES(0)'), '1/1')
})

test.serial('a large transaction ends on a worker, also when the cache holds it or its client leaves', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [client, other] = await clients(server, 2)
  await client!.exec('PRAGMA cache_size = 10000; CREATE TABLE t(x)')
  const workers = watchWorkers(t)
  const workersFor = async (rows: number, end: () => Promise<unknown>): Promise<number> => {
    await client!.exec(`BEGIN; INSERT INTO t SELECT zeroblob(3000) FROM (${many})`, rows)
    const before = workers.executed
    await end()
    await other!.exec('BEGIN IMMEDIATE; COMMIT')
    return workers.executed - before
  }
  t.is(await workersFor(1000, () => client!.exec('COMMIT')), 1)
  t.is(await workersFor(1, () => client!.exec('COMMIT')), 0)
  t.is(await workersFor(1000, () => client!.end()), 1)
  t.is(await other!.value('SELECT count(*) FROM t'), 1001)
  t.deepEqual(server.internalErrors, [])
})

test.serial('in a transaction a virtual table is written by a worker: one row may rebuild it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE VIRTUAL TABLE texts USING fts5(x); BEGIN')
  const workers = watchWorkers(t)
  await client.exec("INSERT INTO texts(texts) VALUES('rebuild')")
  t.is(workers.executed, 1)
})

test.serial('the small statements of a large batch need no workers, a large one has one', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE t(x)')
  const workers = watchWorkers(t)
  // Texts of their own: one that was slow the last time starts on a worker.
  const insert = (value: SqlValue, expression: string) => ({
    isQuery: false,
    sql: `INSERT INTO t VALUES(${expression})`,
    params: encodeParameters([value], 1),
  })
  const large = 'x'.repeat(1100 * 1024)
  const statements = [insert(1, '?'), insert(large, '?1'), insert(2, '-?'), insert(3, `length('${large}') + ?`)]
  client.request({ type: 'batch', databaseId: 0n, statements })
  for (const rowid of [1, 2, 3, 4]) t.is(await client.answer(), `${rowid}/1`)
  t.is(workers.executed, 2)
})

test.serial('so it is with the statements of a large text', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE t(x)')
  const workers = watchWorkers(t)
  const inserts = ['1', `length('${'x'.repeat(1100 * 1024)}')`, '3'].map((value) => `INSERT INTO t VALUES(${value});`)
  t.is(await client.exec(`BEGIN; ${inserts.join(' ')} COMMIT`), '3/1')
  t.is(workers.executed, 1)
})

test('the turn has one holder, also when a reader is ended for the WAL in the middle of a text', async (t) => {
  const server = await startServer({ checkpointFrames: 100, walFramesMax: 1024 })
  t.teardown(() => server.close())
  const [writer, reader, queued] = await clients(server, 3)
  await writer!.exec('CREATE TABLE t(x); CREATE TABLE u AS SELECT 1 AS x')
  reader!.socket.pause()
  t.teardown(() => reader!.end())
  reader!.requestQuery('SELECT zeroblob(20000000) FROM u')
  await until(() => reader!.socket.readableLength > 0)
  await writer!.exec(`BEGIN; INSERT INTO t SELECT zeroblob(3000) FROM (${many})`, 1500)
  queued!.requestExec('BEGIN; INSERT INTO u VALUES(2)')
  await until(() => server.executor.writersQueued === 1)
  writer!.requestExec('COMMIT; INSERT INTO t VALUES(1)')
  t.is(await queued!.answer(), '2/1')
  t.is(await queued!.exec('COMMIT'), '2/1')
  t.is(await queued!.value('SELECT count(*) FROM u'), 2)
  t.is(await writer!.answer(), '1501/1')
})

test('a read in a text sees what the text has written before it', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  t.is(await client.exec('CREATE TABLE t(id INTEGER PRIMARY KEY, parent REFERENCES t); SELECT id FROM t'), '0/0')
  const checked = 'PRAGMA foreign_keys = OFF; INSERT INTO t VALUES(1, 7); PRAGMA foreign_key_check'
  t.regex(await client.exec(checked), /rows yielded/)
})

test('a PRAGMA does not tell of a schema that is not committed', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const { replicator } = server
  const writer = await WireClient.open(server)
  await writer.exec('CREATE TABLE t(x UNIQUE)')
  replicator.auto = false
  writer.requestExec('DROP TABLE t')
  await until(() => replicator.holds === 1)
  const reader = await WireClient.open(server)
  reader.requestQuery('PRAGMA index_list(t)')
  let isAnswered = false
  const answer = reader.rows().finally(() => (isAnswered = true))
  await until(() => isAnswered || replicator.holds === 2)
  await replicator.loseLeadership()
  t.is(await answer, lost)
})

const noValues = new Uint8Array()
const looksAtSchema: Record<string, (handle: DatabaseHandle, responder: Responder) => void> = {
  PREPARE: (handle, responder) => handle.prepare(responder, Buffer.from('SELECT n FROM b'), 0),
  'an error of EXEC': (handle, responder) =>
    handle.execSql(responder, Buffer.from('CREATE TABLE b(n)'), noValues, 0, 0),
  'an error of QUERY': (handle, responder) =>
    handle.querySql(responder, Buffer.from('SELECT x FROM b'), noValues, 0, 0),
  'the refusal of a second statement': (handle, responder) =>
    handle.querySql(responder, Buffer.from('SELECT n FROM b; SELECT 1'), noValues, 0, 0),
  'a PRAGMA': (handle, responder) => handle.querySql(responder, Buffer.from('PRAGMA index_list(b)'), noValues, 0, 0),
}

/** `lookNow`: a worker commits the table b, and `look` comes before the loop has turned. */
async function withUnheardCommit(t: ExecutionContext, look: (typeof looksAtSchema)[string]) {
  const server = await startServer({}, { statementBudgetMs: 1 })
  t.teardown(() => server.close())
  const { executor, replicator } = server
  replicator.auto = false
  const answers: string[] = []
  const responder: Responder = {
    answer: () => void answers.push('answer'),
    failure: (code, text) => void answers.push(`${code} ${text}`),
    fail: (error) => void answers.push((error as DqliteError).code),
    abort: () => assert.fail(),
    part: () => assert.fail(),
    later: () => assert.fail(),
  }
  const lookNow = (): void => {
    const writer = executor.open('test')
    writer.execSql(responder, Buffer.from(`CREATE TABLE b AS ${many.replace('?', '100000')}`), noValues, 0, 0)
    // The loop does not turn. Nor does it spin: on a busy machine the worker would hardly get a processor.
    while (writer.lane.database.speculative === 0) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1)
    look(executor.open('test'), responder)
  }
  return { replicator, answers, lookNow }
}

for (const [what, look] of Object.entries(looksAtSchema)) {
  test(`${what} does not tell of a schema that a worker has committed and the loop has not heard of`, async (t) => {
    const { replicator, answers, lookNow } = await withUnheardCommit(t, look)
    lookNow()
    await until(() => answers.length + replicator.holds === 2)
    t.deepEqual(answers, [])
    replicator.commit()
    await until(() => answers.length === 2)
  })

  test(`${what} does not tell of a schema that a worker has committed and the log refuses`, async (t) => {
    const { replicator, answers, lookNow } = await withUnheardCommit(t, look)
    lookNow()
    replicator.beginHandover()
    await until(() => answers.length === 2)
    t.deepEqual(answers, [notLeader, notLeader])
  })
}

test('a text that ends its transaction and asks for the turn again hands it on first', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [first, second] = await clients(server, 2)
  await first!.exec('CREATE TABLE t(x); BEGIN IMMEDIATE')
  second!.requestExec('INSERT INTO t VALUES(1)')
  await until(() => server.executor.writersQueued === 1)
  t.is(await first!.exec('ROLLBACK; INSERT INTO t VALUES(2)'), '2/1')
  t.is(await second!.answer(), '1/1')
})
