/** BATCH as one transaction among other clients: what interrupts it, and what it may not hold up. */
import test, { type ExecutionContext } from 'ava'
import { mock } from 'node:test'
import { encodeRequest, type ClientRequest } from '../../lib/codec/client-protocol.js'
import { Connection } from '../../lib/engine/connection.js'
import { DqliteError } from '../../lib/errors.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { collectGarbage } from '../support/garbage.js'
import { settled, startServer, until, WireClient, type TestServer } from '../support/wire.js'

fewAtOnce()

const batch = (...texts: string[]): ClientRequest => ({
  type: 'batch',
  databaseId: 0n,
  statements: texts.map((sql) => ({ isQuery: sql.startsWith('SELECT'), sql, params: new Uint8Array() })),
})

const endless = 'SELECT count(*) FROM (WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c)'

async function start(t: ExecutionContext): Promise<{ server: TestServer; client: WireClient; other: WireClient }> {
  const server = await startServer()
  t.teardown(() => server.close())
  const [client, other] = [await WireClient.open(server), await WireClient.open(server)]
  await client.exec('CREATE TABLE a(x UNIQUE)')
  return { server, client, other }
}

// Alone, as the heap is that of all tests here.
test.serial('those that wait take no heap for each statement, which incomingBytesMax would not bound', async (t) => {
  const { server, client } = await start(t)
  const heapBytes = (): number => {
    collectGarbage()
    return process.memoryUsage().heapUsed
  }
  const message = encodeRequest(batch(...Array<string>(50_000).fill('SELECT 1')))
  await client.exec('BEGIN IMMEDIATE')
  const before = heapBytes()
  for (let i = 0; i < 4; i++) (await WireClient.open(server)).send(message)
  await until(() => server.executor.writersQueued === 4)
  const grown = heapBytes() - before
  t.true(grown < message.length, `${grown} bytes`)
})

test('INTERRUPT while it waits for its turn: nothing of it happens', async (t) => {
  const { server, client, other } = await start(t)
  for (const texts of [
    ['INSERT INTO a VALUES(1)', 'INSERT INTO a VALUES(2)'],
    ['INSERT INTO a VALUES(1)', 'INSERT INTO a VALUES(1)'],
  ]) {
    await other.exec('BEGIN IMMEDIATE')
    client.request(batch(...texts))
    await until(() => server.executor.writersQueued === 1)
    client.request({ type: 'interrupt' })
    t.is(await client.answer(), 'empty')
    await other.exec('COMMIT')
    t.is(await client.value('SELECT count(*) FROM a'), 0)
    t.is(client.peek(), undefined)
  }
  client.request(batch('INSERT INTO a VALUES(1)'))
  t.is(await client.answer(), '1/1')
})

test('INTERRUPT between two statements stops a later one that has no end, also of a text', async (t) => {
  const { server, client } = await start(t)
  const interrupt = (request: ClientRequest): void =>
    client.send(Buffer.concat([encodeRequest(request), encodeRequest({ type: 'interrupt' })]))
  // The first statement is waited for when INTERRUPT is read: its commit, or its worker.
  server.replicator.auto = false
  const sql = `INSERT INTO a VALUES(1); ${endless}`
  interrupt({ type: 'execSql', schema: 1, databaseId: 0n, sql, params: new Uint8Array() })
  await until(() => server.replicator.holds === 1)
  server.replicator.commit()
  t.is(await client.answer(), 'empty')
  interrupt(batch('UPDATE a SET x = x + 1', endless))
  t.is(await client.answer(), 'empty')
  t.is(await client.value('SELECT group_concat(x) FROM a'), '1')
})

test('it runs on top of those that are not committed yet, and says nothing before they are', async (t) => {
  const { server, client, other } = await start(t)
  const { replicator } = server
  const last = replicator.lastIndex
  replicator.auto = replicator.mayAnswerRead = false
  client.request(batch('INSERT INTO a VALUES(1)'))
  await until(() => replicator.holds + replicator.confirmations === 1)
  other.request(batch('INSERT INTO a VALUES(2)', 'SELECT x, zeroblob(5000) FROM a'))
  await until(() => replicator.holds + server.executor.writersQueued + replicator.confirmations === 2)
  t.is(replicator.lastIndex, last + 2)
  replicator.commit(last + 1)
  t.is(await client.answer(), '1/1')
  await settled()
  t.is(other.peek(), undefined)
  replicator.commit()
  t.is(await other.answer(), '2/1')
  t.like(await other.rows(), { rows: [[1], [2]] })
})

for (const [where, sql, failure] of [
  ['in a statement', 'INSERT INTO a VALUES(1)', /statement 2 of 2: UNIQUE/],
  ['at its COMMIT', 'INSERT INTO b VALUES(9)', /^787 FOREIGN KEY/],
] as const)
  test(`one that fails ${where} holds no writer up while it waits for the commits before it`, async (t) => {
    const { server, client, other } = await start(t)
    await client.exec('CREATE TABLE b(x REFERENCES a(x) DEFERRABLE INITIALLY DEFERRED)')
    const { replicator, executor } = server
    const next = await WireClient.open(server)
    replicator.auto = false
    other.requestExec('INSERT INTO a VALUES(1)')
    await until(() => replicator.holds === 1)
    client.request(batch('INSERT INTO a VALUES(2), (3)', sql))
    await until(() => replicator.holds === 2)
    next.requestExec('INSERT INTO a VALUES(2)')
    await until(() => replicator.holds + executor.writersQueued === 3)
    t.is(executor.writersQueued, 0)
    replicator.commit()
    t.regex(await client.answer(), failure)
    t.is(await next.answer(), '2/1')
    t.is(await client.value('SELECT group_concat(x) FROM a'), '1,2')
  })

test('that its COMMIT has failed is not held against the request behind an INTERRUPT', async (t) => {
  const server = await startServer({}, { transactionBytesMax: 100_000 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  client.request(batch('INSERT INTO a VALUES(zeroblob(300000))'))
  t.regex(await client.answer(), /^18 transaction too big/)
  await client.ask({ type: 'interrupt' })
  t.is(await client.exec('INSERT INTO a VALUES(1)'), '1/1')
})

test('those with large answers do not pile up behind a slow commit', async (t) => {
  const { server, client, other } = await start(t)
  const { replicator, executor } = server
  const readers = [client, await WireClient.open(server), await WireClient.open(server)]
  replicator.auto = false
  other.requestExec('INSERT INTO a VALUES(1)')
  await until(() => replicator.holds === 1)
  for (const reader of readers) reader.request(batch('SELECT x, zeroblob(1000000) FROM a'))
  await until(() => replicator.holds + executor.writersQueued === 4)
  t.is(executor.writersQueued, 2)
  replicator.commit()
  for (const reader of readers) t.like(await reader.rows(), { rows: [[1]] })
})

test('nor do those whose last answer is the large one, in a single message', async (t) => {
  const { server, client, other } = await start(t)
  const { replicator, executor } = server
  await client.exec('CREATE TABLE b(x); INSERT INTO b VALUES(zeroblob(1000000))')
  const readers = [client, await WireClient.open(server), await WireClient.open(server)]
  replicator.auto = false
  other.requestExec('INSERT INTO a VALUES(1)')
  await until(() => replicator.holds === 1)
  for (const reader of readers) reader.request(batch('SELECT x FROM b WHERE rowid = 1'))
  await until(() => replicator.holds > 1 && replicator.holds + executor.writersQueued === 4)
  t.is(executor.writersQueued, 2)
  replicator.commit()
  for (const reader of readers) t.like(await reader.rows(), { rows: [[Buffer.alloc(1_000_000)]], parts: 1 })
})

for (const [what, sql, answer] of [
  ['only reads', 'SELECT x FROM a', /^rows/],
  ['changes nothing', 'INSERT OR IGNORE INTO a VALUES(1)', /^0\/0$/],
  ['fails', 'INSERT INTO a VALUES(1)', /UNIQUE/],
  ['is rolled back by SQLite', 'INSERT OR ROLLBACK INTO a VALUES(1)', /UNIQUE/],
] as const)
  test(`one that ${what} waits for what it has seen, and for the proof that this member leads`, async (t) => {
    for (const lostWhile of ['uncommitted', 'unproven', 'never']) {
      const { server, client, other } = await start(t)
      const { replicator } = server
      replicator.auto = replicator.mayAnswerRead = false
      other.requestExec('INSERT INTO a VALUES(1)')
      await until(() => replicator.holds === 1)
      client.request(batch(sql))
      await until(() => replicator.holds === 2 || client.peek() !== undefined)
      if (lostWhile !== 'uncommitted') replicator.commit()
      if (lostWhile === 'never') {
        replicator.mayAnswerRead = true
        replicator.confirmed()
      } else await replicator.loseLeadership()
      t.regex(await client.answer(), lostWhile === 'never' ? answer : /^10250 /, lostWhile)
    }
  })

test('others have their turns beside a long one', async (t) => {
  const { server, client, other } = await start(t)
  client.request(batch(...Array<string>(50_000).fill('SELECT 1')))
  let isOver = false
  const writing = (async () => {
    while (!isOver) await other.exec('INSERT INTO a VALUES(NULL)')
  })()
  // That one of them waits for the batch can only be seen if the loop turns while it runs.
  let waiting = 0
  while (client.peek() === undefined) {
    waiting = Math.max(waiting, server.executor.writersQueued)
    await new Promise(setImmediate)
  }
  isOver = true
  await writing
  t.is(waiting, 1)
})

test('many small answers are few writes to the socket, each of which holds the loop', async (t) => {
  const { server, client } = await start(t)
  const end = server.ends.get(client.socket.localPort!)!
  const write = end.write.bind(end)
  let writes = 0
  end.write = (...args) => {
    writes++
    return write(...args)
  }
  const rowids = Array.from({ length: 100 }, (_, i) => i + 1)
  const inserts = rowids.map(() => 'INSERT INTO a VALUES(NULL)')
  client.request(batch(...inserts, 'SELECT zeroblob(100000)', 'DELETE FROM a'))
  const answers: string[] = []
  while (answers.length < rowids.length) answers.push(await client.answer())
  t.deepEqual(
    answers,
    rowids.map((rowid) => `${rowid}/1`),
  )
  t.like(await client.rows(), { rows: [[Buffer.alloc(100_000)]] })
  t.is(await client.answer(), '100/100')
  t.true(writes < 10, `${writes} writes`)
})

test('the answers of batches that are not taken count for outgoingBytesMax', async (t) => {
  const server = await startServer({ outgoingBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  const deaf = [await WireClient.open(server), await WireClient.open(server)]
  for (const client of deaf) {
    client.socket.pause()
    client.request(batch(...Array<string>(500).fill('SELECT zeroblob(50000)')))
  }
  await until(() => server.gateways.connections < 2)
  t.is(server.gateways.connections, 1)
})

test('its ROLLBACK waits for no room in the pipeline, so no handover can refuse it', async (t) => {
  const { server, client, other } = await start(t)
  const { replicator } = server
  replicator.mayAnswerRead = false
  client.request(batch('INSERT INTO a VALUES(1), (1)'))
  await until(() => replicator.confirmations === 1)
  replicator.mayAnswerRead = true
  replicator.pipelineEntriesMax = 0
  replicator.confirmed()
  t.regex(await client.answer(), /UNIQUE/)
  replicator.pipelineEntriesMax = 1000
  t.is(await client.exec('INSERT INTO a VALUES(2)'), '1/1')
  t.is(await other.value('SELECT sum(x) FROM a'), 2)
})

test.serial('one whose ROLLBACK is refused leaves no transaction, in which later writes would be lost', async (t) => {
  const { client, other } = await start(t)
  const lend = mock.method(Connection.prototype, 'lend', (sql: Uint8Array) => {
    if (String(sql) === 'ROLLBACK') throw new DqliteError('SQLITE_ERROR', 'out of memory', { wire: 7 })
    return undefined
  })
  t.teardown(() => lend.mock.restore())
  client.request(batch('INSERT INTO a VALUES(1), (1)'))
  t.regex(await client.answer(), /UNIQUE/)
  t.is(await client.exec('INSERT INTO a VALUES(2)'), '12 no database opened')
  t.is(await other.exec('INSERT INTO a VALUES(3)'), '1/1')
})

test('none of its statements ends its transaction', async (t) => {
  const { client } = await start(t)
  for (const sql of ['COMMIT', 'ROLLBACK', 'INSERT INTO a VALUES(2); END; BEGIN']) {
    client.request(batch('INSERT INTO a VALUES(1)', sql, 'INSERT INTO a VALUES(3)'))
    t.regex(await client.answer(), /^1 statement 2 of 3: a batch is one transaction/)
    t.is(await client.value('SELECT count(*) FROM a'), 0)
  }
  client.request(batch('SAVEPOINT s; ROLLBACK TO s; RELEASE s; INSERT INTO a VALUES(1)'))
  t.is(await client.answer(), '1/1')
})

test('one that is in the log gives all its answers although a handover has closed its connection', async (t) => {
  const { server, client, other } = await start(t)
  server.replicator.auto = false
  // More than a socket takes at once.
  client.request(batch('INSERT INTO a VALUES(-1)', 'SELECT zeroblob(16000000)'))
  await until(() => server.replicator.holds === 1)
  const many = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 600000) SELECT n FROM c'
  const { lane } = server.executor.open('test')
  // Both are kept in line, so that the handover begins in the very turn in which a worker gets the first.
  server.replicator.pipelineEntriesMax = 0
  other.requestExec(`INSERT INTO a ${many}`)
  await until(() => lane.writersQueued === 1)
  const bystander = await WireClient.open(server)
  bystander.requestExec('INSERT INTO a VALUES(-2)')
  await until(() => lane.writersQueued === 2)
  server.replicator.pipelineEntriesMax = 1000
  lane.advance()
  t.not(lane.holder?.working, undefined)
  Object.assign(server.replicator, { isLeader: false, isTransferring: true })
  t.is(await other.answer(), '10250 not leader')
  await until(() => server.engine.find('test')!.connections === 0)
  server.replicator.commit()
  t.is(await client.answer(), '1/1')
  t.regex(await client.answer(), /^rows/)
  t.deepEqual(server.internalErrors, [])
})

test('one that is reading when leadership goes is told that nothing has happened', async (t) => {
  const { server, client } = await start(t)
  const { lane } = server.executor.open('test')
  client.request(batch('INSERT INTO a VALUES(1)', endless))
  await until(() => lane.holder?.working !== undefined)
  await server.replicator.loseLeadership()
  t.is(await client.answer(), '10250 not leader')
})

test('so is a large one whose COMMIT is still with a worker', async (t) => {
  const { server, client } = await start(t)
  for (const handle of server.executor.open('test').lane.handles) {
    const execSql = handle.execSql.bind(handle)
    handle.execSql = (responder, sql, ...rest) => {
      execSql(responder, sql, ...rest)
      if (Buffer.from(sql).toString() === 'COMMIT') void server.replicator.loseLeadership()
    }
  }
  client.request(batch('INSERT INTO a VALUES(zeroblob(8000000))'))
  t.is(await client.answer(), '10250 not leader')
  await until(() => server.engine.find('test')!.connections === 0)
  server.replicator.becomeLeader()
  t.is(await (await WireClient.open(server)).value('SELECT count(*) FROM a'), 0)
})

const staysOpen = 'the transaction would stay open, and later writes in it'
// SQLite forgets the schema for each, and so a worker compiles what comes next, if that is large.
for (const [end, harm, texts, rows] of [
  ['COMMIT', staysOpen, ['SAVEPOINT s', 'CREATE TABLE c(x)', 'ROLLBACK TO s'], '1,2'],
  ['ROLLBACK', staysOpen, ['ALTER TABLE b RENAME x TO y'], '2'],
] as const)
  test(`INTERRUPT does not stop its ${end}: ${harm}`, async (t) => {
    t.plan(2)
    const { server, client, other } = await start(t)
    await other.exec(`CREATE TABLE b(x, y); CREATE VIEW long AS SELECT '${'x'.repeat(100_000)}'`)
    const open = server.executor.open.bind(server.executor)
    server.executor.open = (...given) => {
      const handle = open(...given)
      const execSql = handle.execSql.bind(handle)
      handle.execSql = (responder, sql, ...rest) => {
        execSql(responder, sql, ...rest)
        if (String(sql) === end) t.false(handle.interrupt())
      }
      return handle
    }
    const interrupted = await WireClient.open(server)
    interrupted.request(batch('INSERT INTO a VALUES(1)', ...texts))
    interrupted.request({ type: 'leader' })
    while ((await interrupted.answer()) !== 'server');
    await interrupted.exec('INSERT INTO a VALUES(2)')
    t.is(await client.value('SELECT group_concat(x) FROM a'), rows)
  })

for (const how of ['requestExec', 'requestQuery'] as const)
  test(`nor the COMMIT of a client, which hears how it has ended: ${how}`, async (t) => {
    const { client, other } = await start(t)
    await other.exec(`CREATE VIEW long AS SELECT '${'x'.repeat(100_000)}'`)
    await other.exec('BEGIN; INSERT INTO a VALUES(1); SAVEPOINT s; CREATE TABLE c(x); ROLLBACK TO s')
    other.socket.cork()
    other[how]('/* all */ commit')
    other.request({ type: 'interrupt' })
    other.socket.uncork()
    t.not(await other.answer(), 'empty')
    t.is(await client.value('SELECT count(*) FROM a'), 1)
  })
