/** What queries that take long, or never end, do to the write-ahead log and to those who write. */
import { cpus } from 'node:os'
import test, { type ExecutionContext } from 'ava'
import { fewAtOnce } from '../support/few-at-once.js'
import { startServer, until, WireClient, type TestServer } from '../support/wire.js'

fewAtOnce()

const rows = 100
const ended = /^9 interrupted: .* walFramesMax$/
const endless = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n, a'

/** A table of a hundred rows with a page each. */
async function filled(server: TestServer, name?: string): Promise<WireClient> {
  const writer = await WireClient.open(server, name)
  await writer.exec('CREATE TABLE a(x INTEGER PRIMARY KEY, generation, filling)')
  await writer.exec(
    `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${rows}) INSERT INTO a SELECT i, 0, hex(zeroblob(1500)) FROM n`,
  )
  return writer
}

async function write(writer: WireClient, generations: number): Promise<string[]> {
  const answers = new Set<string>()
  for (let i = 0; i < generations; i++)
    answers.add(await writer.exec('UPDATE a SET generation = generation + 1, filling = upper(filling)'))
  return [...answers]
}

/** Sixty generations take the log to its limit. */
async function startWithShortLog(t: ExecutionContext) {
  const server = await startServer({ checkpointFrames: 200, walFramesMax: 2000 })
  t.teardown(() => server.close())
  return { server, writer: await filled(server), reader: await WireClient.open(server) }
}

async function leaveRowsUnread(server: TestServer, reader: WireClient): Promise<void> {
  reader.socket.pause()
  reader.requestQuery(`SELECT p.filling FROM a p, a q, a r`)
  await until(() => [...server.ends.values()].some((socket) => socket.writableNeedDrain))
}

const database = (server: TestServer) => server.engine.find('test')!

test('beside a view that stays open writers go on, and memory is that of the database and of what the view sees', async (t) => {
  const server = await startServer({ checkpointFrames: 200 })
  t.teardown(() => server.close())
  const writer = await filled(server)
  const before = database(server).livePages
  const [early, late] = [await WireClient.open(server), await WireClient.open(server)]
  t.is(await early.exec('BEGIN'), '0/0')
  t.is(await early.value('SELECT max(generation) FROM a'), 0)
  await write(writer, 50)
  t.is(await late.exec('BEGIN'), '0/0')
  t.is(await late.value('SELECT max(generation) FROM a'), 50)
  t.is((await write(writer, 150)).length, 1)
  t.true(database(server).walFrames > 200 * rows)
  // Two views, the newest pages, and what has been written since FreeUnseen looked last.
  t.true(database(server).livePages < 6 * before + 2 * 4096, `${database(server).livePages} pages, ${before} before`)
  t.is(await early.value('SELECT sum(generation) FROM a'), 0)
  t.is(await late.value('SELECT sum(generation) FROM a'), 50 * rows)
  t.is(await writer.value('SELECT sum(generation) FROM a'), 200 * rows)
  t.is(await writer.value('PRAGMA integrity_check'), 'ok')
  t.is(await early.value('PRAGMA integrity_check'), 'ok')
  await early.exec('COMMIT')
  await late.exec('ROLLBACK')
  await write(writer, 50)
  t.true(database(server).walFrames < 2 * 200 + 2 * rows + 4096)
  t.deepEqual(server.internalErrors, [])
})

/** Each sees another generation of all rows. `pagesMax`: the most that the database held meanwhile. */
async function stagger(server: TestServer, writer: WireClient, count: number, name = 'test') {
  const readers: WireClient[] = []
  let pagesMax = 0
  while (readers.length < count) {
    readers.push(await WireClient.open(server, name))
    await readers.at(-1)!.exec('BEGIN; SELECT max(generation) FROM a')
    await write(writer, 1)
    pagesMax = Math.max(pagesMax, server.engine.find(name)!.livePages)
  }
  return { readers, pagesMax }
}

async function staggeredReaders(t: ExecutionContext, count: number, oldPagesBytesMax: number) {
  const server = await startServer({ checkpointFrames: 200, oldPagesBytesMax, busyTimeoutMs: 1000 })
  t.teardown(() => server.close())
  const writer = await filled(server)
  return { server, writer, ...(await stagger(server, writer, count)) }
}

test('readers that each keep other pages are ended when these are too many', async (t) => {
  const { writer, readers, pagesMax } = await staggeredReaders(t, 150, 2000 * 4096)
  t.true(pagesMax < 2000 + 4096 + 5 * rows, `${pagesMax} pages`)
  t.regex(await readers[0]!.exec('SELECT 1 FROM a WHERE 0'), ended)
  t.is(await writer.value('SELECT sum(generation) FROM a'), 150 * rows)
})

test('databases whose readers keep too much share the limit', async (t) => {
  const { server, readers } = await staggeredReaders(t, 50, 6000 * 4096)
  t.is(await readers[0]!.value('SELECT sum(generation) FROM a'), 0)
  const other = await stagger(server, await filled(server, 'other'), 50, 'other')
  t.regex(await other.readers[0]!.exec('SELECT 1 FROM a WHERE 0'), ended)
})

test('a lone reader is not ended for what images keep', async (t) => {
  const { server, writer, readers } = await staggeredReaders(t, 1, 0)
  for (let i = 0; i < 50; i++) {
    const image = database(server).openImage()
    t.teardown(() => image.close())
    await write(writer, 1)
  }
  t.is(await readers[0]!.value('SELECT sum(generation) FROM a'), 0)
})

test('those who have ended do not count against those who stay', async (t) => {
  const { server, writer, readers } = await staggeredReaders(t, 50, 2 ** 30)
  t.true(database(server).pagesForReaders > 40 * rows)
  for (const reader of readers.slice(0, -1)) await reader.exec('COMMIT')
  await write(writer, 5)
  t.true(database(server).pagesForReaders < 2 * rows)
})

test('two readers are not ended for keeping a version of each page', async (t) => {
  const { writer, readers } = await staggeredReaders(t, 2, 0)
  await write(writer, 150)
  for (const [i, reader] of readers.entries()) t.is(await reader.value('SELECT sum(generation) FROM a'), i * rows)
})

test('so it is after transactions of more frames than one part of a checkpoint looks at', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [writer, reader] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE a(x); CREATE TABLE b(x)')
  await reader.exec('BEGIN; SELECT x FROM a')
  await writer.exec('INSERT INTO a VALUES(zeroblob(4200 * 4096))')
  await writer.exec('BEGIN; DELETE FROM a; INSERT INTO a VALUES(zeroblob(4300 * 4096)); COMMIT')
  await writer.exec('INSERT INTO b VALUES(1)')
  t.true(database(server).livePages < 5000, `${database(server).livePages} pages`)
  t.is(await reader.value('SELECT count(*) FROM a'), 0)
})

test('so it is however many frames are written between two checkpoints', async (t) => {
  const server = await startServer({ checkpointFrames: 9000 })
  t.teardown(() => server.close())
  const [writer, reader] = [await filled(server), await WireClient.open(server)]
  await reader.exec('BEGIN; SELECT x FROM a WHERE x = 0')
  await write(writer, 130)
  t.true(database(server).livePages < 2 * 4096, `${database(server).livePages} pages`)
  t.is(await reader.value('SELECT sum(generation) FROM a'), 0)
})

test('a writer behind a large transaction does not wait for all of a long log that a reader has left', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [writer, reader] = [await filled(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE b(x)')
  await reader.exec('BEGIN; SELECT x FROM a WHERE x = 0')
  await write(writer, 130)
  await writer.exec('INSERT INTO b VALUES(zeroblob(2100 * 4096))')
  await reader.exec('COMMIT')
  t.is(await writer.exec('INSERT INTO b VALUES(1)'), '2/1')
  t.true(database(server).walFrames > 130 * rows, 'it has gone on before the end of the checkpoint')
  await write(writer, 3)
  t.true(database(server).walFrames <= 3 * rows, 'which those behind it have reached')
})

test('a long log that has begun again for a VACUUM does not grow as long again', async (t) => {
  const server = await startServer({ checkpointFrames: 200 })
  t.teardown(() => server.close())
  const [writer, reader] = [await filled(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE b(x)')
  await reader.exec('BEGIN; SELECT x FROM a WHERE x = 0')
  await writer.exec('INSERT INTO b VALUES(zeroblob(1100 * 4096)); DROP TABLE b')
  await reader.exec('COMMIT')
  await writer.exec('VACUUM')
  await until(() => database(server).walFrames === 0)
  await write(writer, 10)
  t.true(database(server).walFrames < 400, `${database(server).walFrames} frames`)
})

test('an idle transaction that reads is ended when the log has reached its limit, and says so', async (t) => {
  const { server, writer, reader } = await startWithShortLog(t)
  await reader.exec('BEGIN')
  t.is(await reader.value('SELECT max(generation) FROM a'), 0)
  t.is((await write(writer, 60)).length, 1)
  t.true(database(server).walFrames < 2000 + 1000)
  t.regex(await reader.exec('SELECT 1; SELECT max(generation) FROM a'), ended)
  t.is(await reader.value('SELECT max(generation) FROM a'), 60)
  t.is(await reader.exec('INSERT INTO a(generation) VALUES (0)'), `${rows + 1}/1`)
  t.deepEqual(server.internalErrors, [])
})

test('a query on a worker is ended when the log has reached its limit', async (t) => {
  const { server, writer, reader } = await startWithShortLog(t)
  reader.requestQuery(endless)
  t.is((await write(writer, 60)).length, 1)
  t.regex(await reader.answer(), ended)
  t.is(await reader.value('SELECT count(*) FROM a'), rows)
  t.deepEqual(server.internalErrors, [])
})

test('the log begins again although each reader that is ended for it is followed by the next', async (t) => {
  const { server, writer, reader } = await startWithShortLog(t)
  let interruptions = 0
  for (let generation = 0; generation < 30; generation++) {
    if (ended.test(await reader.exec('BEGIN'))) {
      interruptions++
      await reader.exec('BEGIN')
    }
    await reader.value('SELECT max(generation) FROM a')
    await write(writer, 1)
  }
  t.deepEqual([interruptions, database(server).walFrames < 2000], [1, true])
  t.deepEqual(server.internalErrors, [])
})

/** One transaction takes the log beyond its limit. */
const beyondLimit = 'INSERT INTO a VALUES(zeroblob(1100 * 4096))'

async function startWithReader(t: ExecutionContext) {
  const server = await startServer({ checkpointFrames: 50, walFramesMax: 1000 })
  t.teardown(() => server.close())
  const [writer, reader] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE a(x)')
  await reader.exec('BEGIN; SELECT x FROM a')
  return { server, writer, reader }
}

test.serial('readers that end soon are not ended, and may write; other writers wait for them', async (t) => {
  const { server, writer, reader } = await startWithReader(t)
  const [late, next] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec(beyondLimit)
  await late.exec('BEGIN; SELECT count(*) FROM a')
  // However slow this machine is, the moment that they have does not pass.
  const nowMs = performance.now()
  performance.now = () => nowMs
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'))
  const writing = writer.exec('BEGIN IMMEDIATE')
  await until(() => server.executor.writersQueued === 1)
  t.is(await late.exec('INSERT INTO a VALUES(1)'), '2/1')
  const waiting = next.exec('BEGIN; SELECT count(*) FROM a')
  t.is(await late.exec('COMMIT'), '2/1')
  t.is(await reader.value('SELECT count(*) FROM a'), 0)
  t.notRegex(await reader.exec('COMMIT'), ended)
  await Promise.all([waiting, writing])
  t.is(database(server).walFrames, 0)
  t.is(await next.value('SELECT count(*) FROM a'), 2)
})

test.serial(
  'the log begins again also where each turn of the loop takes longer than anybody is to wait for that',
  async (t) => {
    const { server, writer, reader } = await startWithReader(t)
    await writer.exec(beyondLimit)
    const now = performance.now.bind(performance)
    let lateMs = 0
    performance.now = () => now() + lateMs
    t.teardown(() => void Reflect.deleteProperty(performance, 'now'))
    writer.requestExec('INSERT INTO a VALUES(1)')
    const { lane } = server.executor.open('test')
    const checkpoint = lane.database.checkpoint.bind(lane.database)
    lane.database.checkpoint = () => {
      process.nextTick(() => (lateMs += 300))
      return checkpoint()
    }
    t.is(await writer.answer(), '2/1')
    t.regex(await reader.exec('COMMIT'), ended)
    t.true(lane.database.walFrames < 1000)
  },
)

test('so it does where a commit takes longer: queries go on meanwhile, writers do not', async (t) => {
  const { server, writer, reader } = await startWithReader(t)
  const next = await WireClient.open(server)
  server.replicator.auto = false
  writer.requestExec(beyondLimit)
  await until(() => server.replicator.holds === 1)
  const { lane } = server.executor.open('test')
  next.requestExec('INSERT INTO a VALUES(1)')
  await until(() => lane.wantedAtMs > 0 && lane.checkpointer.restarting === undefined)
  t.regex(await reader.exec('COMMIT'), ended)
  t.is(await reader.value('SELECT 1'), 1)
  server.replicator.auto = true
  server.replicator.commit()
  t.is(await next.answer(), '2/1')
  t.true(lane.database.walFrames < 1000)
})

test('a client that does not read its rows does not hold the log back for ever', async (t) => {
  const { server, writer, reader } = await startWithShortLog(t)
  await leaveRowsUnread(server, reader)
  t.is((await write(writer, 60)).length, 1)
  t.true(database(server).walFrames < 2000 + 1000)
  reader.socket.resume()
  t.regex((await reader.rows()) as string, ended)
  t.is(await reader.value('SELECT count(*) FROM a'), rows)
  t.deepEqual(server.internalErrors, [])
})

test('who skips to the answer to INTERRUPT is told afterwards that the transaction is gone', async (t) => {
  const { server, writer, reader } = await startWithShortLog(t)
  await reader.exec('BEGIN')
  await leaveRowsUnread(server, reader)
  await write(writer, 60)
  reader.request({ type: 'interrupt' })
  reader.socket.resume()
  while ((await reader.next()).type !== 'empty');
  t.regex(await reader.exec('DELETE FROM a'), ended)
  t.is(await reader.value('SELECT count(*) FROM a'), rows)
  t.deepEqual(server.internalErrors, [])
})

test('so is one whose query waited for the turn to write', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [writer, reader] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE a(x); BEGIN IMMEDIATE')
  await reader.exec('BEGIN; SELECT x FROM a')
  reader.requestQuery('INSERT INTO a VALUES(1) RETURNING x')
  await until(() => server.executor.writersQueued === 1)
  for (const handle of server.executor.open('test').lane.handles) handle.endReading()
  reader.request({ type: 'interrupt' })
  while ((await reader.next()).type !== 'empty');
  await writer.exec('COMMIT')
  t.regex(await reader.exec('INSERT INTO a VALUES(2)'), ended)
  t.is(await reader.value('SELECT count(*) FROM a'), 0)
})

test('so is one whose INTERRUPT meets the end of its query on a worker', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  await filled(server)
  const handle = server.executor.open('test')
  const exec = (sql: string): Promise<string> =>
    new Promise((resolve, fail) => {
      const answer = (): void => resolve('answered')
      const failure = (code: number, text: string): void => resolve(`${code} ${text}`)
      handle.execSql(
        { answer, failure, fail, abort: fail, part: () => true, later: setImmediate },
        Buffer.from(sql),
        new Uint8Array(),
        0,
        0,
      )
    })
  await exec('BEGIN')
  const interrupted = exec(endless)
  t.true(handle.interrupt())
  handle.endReading()
  t.is(await interrupted, 'answered')
  t.regex(await exec('DELETE FROM a'), ended)
})

test('a writer that needs a thread has one, however many queries run', async (t) => {
  const server = await startServer({}, { workerThreadsMax: 2 })
  t.teardown(() => server.close())
  const writer = await filled(server)
  const readers = await Promise.all(Array.from({ length: 5 }, () => WireClient.open(server)))
  for (const reader of readers) reader.requestQuery(endless)
  await writer.exec('BEGIN; UPDATE a SET generation = 1')
  // An index is built on a worker, inside a transaction.
  t.is(await writer.exec('CREATE INDEX b ON a(generation)'), `${rows}/${rows}`)
  t.is(await writer.exec('COMMIT'), `${rows}/${rows}`)
  for (const reader of readers) reader.request({ type: 'interrupt' })
  for (const reader of readers) t.is((await reader.next()).type, 'empty')
  t.deepEqual(server.internalErrors, [])
})

/** Every thread has a query without end, in another database; with the one that a writer may have left. */
async function takeAllThreads(server: TestServer, threads: number): Promise<void> {
  for (let i = 0; i <= threads; i++) {
    const reader = await WireClient.open(server, 'other')
    reader.requestQuery('WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n')
    // Its query has left the loop when a later request is answered.
    await (await WireClient.connect(server)).ask({ type: 'leader' })
  }
}

test('so has a query in a transaction that writes, for which all other writers wait', async (t) => {
  const server = await startServer({}, { workerThreadsMax: 1 })
  t.teardown(() => server.close())
  const writer = await filled(server)
  await takeAllThreads(server, 1)
  await writer.exec('BEGIN IMMEDIATE')
  t.is((await writer.query('SELECT * FROM a')).rows.length, rows)
})

test('a write that a worker has to compile does not wait for queries', async (t) => {
  const server = await startServer({}, { workerThreadsMax: 1 })
  t.teardown(() => server.close())
  const writer = await filled(server)
  await takeAllThreads(server, 1)
  t.is(await writer.exec(`DELETE FROM a ${' '.repeat(40_000)} WHERE x = 1`), `${rows}/1`)
})

test('a read by key waits for no thread, also in a turn whose budget is used up', async (t) => {
  const server = await startServer({}, { workerThreadsMax: 1 })
  t.teardown(() => server.close())
  const client = await filled(server)
  // More than there are threads, with one that a writer may have left.
  const readers = await Promise.all(Array.from({ length: 3 }, () => WireClient.open(server)))
  for (const reader of readers) reader.requestQuery(endless)
  t.is(await client.value('SELECT generation FROM a WHERE x = 7'), 0)
})

test('a query that waits for a thread needs none to end: by INTERRUPT, with its client, or at the limit of the log', async (t) => {
  const server = await startServer({ checkpointFrames: 200, walFramesMax: 2000 }, { workerThreadsMax: 1 })
  t.teardown(() => server.close())
  const writer = await filled(server)
  await takeAllThreads(server, 1)
  const waiting = async (): Promise<WireClient> => {
    const reader = await WireClient.open(server)
    reader.requestQuery('SELECT * FROM a')
    await reader.next() // the first batch is made on the loop
    return reader
  }
  const interrupted = await waiting()
  t.is((await interrupted.ask({ type: 'interrupt' })).type, 'empty')
  const { handles } = server.executor.open('test').lane
  const before = handles.size
  await (await waiting()).end()
  await until(() => handles.size === before)
  const reader = await waiting()
  t.is((await write(writer, 60)).length, 1)
  t.regex(await reader.answer(), ended)
  t.deepEqual(server.internalErrors, [])
})

test('a query that gets no thread is told BUSY and keeps its transaction; one that has a thread runs on', async (t) => {
  const server = await startServer({ busyTimeoutMs: 0 }, { workerThreadsMax: 1 })
  t.teardown(() => server.close())
  const client = await filled(server)
  const running = await WireClient.open(server)
  running.requestQuery(endless)
  // Its query has left the loop when a later request is answered.
  await client.ask({ type: 'leader' })
  const busy = /^5 no thread was free for the query/
  client.requestQuery('SELECT * FROM a')
  t.regex((await client.rows()) as string, busy) // behind the first batch, which is made on the loop
  t.regex(
    await client.exec(`CREATE TABLE b(x); ${endless}`),
    /^4 the first statements of the text are committed, the rest is not: no thread was free/,
  )
  await client.exec('BEGIN')
  t.regex(await client.exec(endless), busy)
  t.is((await running.ask({ type: 'interrupt' })).type, 'empty')
  t.is((await client.query('SELECT * FROM a')).rows.length, rows)
  t.regex(await client.exec('COMMIT'), /^\d+\/\d+$/)
  t.deepEqual(server.internalErrors, [])
})

test('large values leave and arrive unharmed, inline or not', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const writer = await WireClient.open(server)
  await writer.exec('CREATE TABLE a(x INTEGER PRIMARY KEY, y BLOB)')
  const large = Buffer.alloc(5_000_000, 'large')
  t.is(await writer.exec('INSERT INTO a VALUES(1, ?)', large), '1/1')
  t.is(await writer.exec('BEGIN'), '1/1')
  t.is(await writer.exec('INSERT INTO a VALUES(2, ?)', large), '2/1')
  t.is(await writer.exec('COMMIT'), '2/1')
  t.is(await writer.exec('INSERT INTO a SELECT 3, zeroblob(3000000)'), '3/1')
  t.true(large.equals((await writer.value('SELECT y FROM a WHERE x = 1')) as Uint8Array))
  t.true(large.equals((await writer.value('SELECT y FROM a WHERE x = 2')) as Uint8Array))
  t.is(await writer.value('SELECT length(y) FROM a WHERE x = 3'), 3_000_000)
  t.is(await writer.exec('BEGIN; DELETE FROM a; INSERT INTO a SELECT 4, zeroblob(9000000); ROLLBACK'), '4/1')
  t.is(await writer.value('SELECT count(*) FROM a'), 3)
  t.deepEqual(server.internalErrors, [])
})

// It would take hours until so many heavy ones have started.
const crowdThreads = 12 * cpus().length
const withFewProcessors = crowdThreads <= 256 ? test : test.skip

withFewProcessors('a crowd of heavy queries leaves threads for a light one, and is told BUSY', async (t) => {
  const server = await startServer({ busyTimeoutMs: 0 }, { workerThreadsMax: crowdThreads })
  t.teardown(() => server.close())
  const client = await filled(server)
  const crowd = await Promise.all(Array.from({ length: crowdThreads + 1 }, () => WireClient.open(server)))
  t.regex(await Promise.any(crowd.map((reader) => reader.exec(endless))), /^5 no thread was free for the query/)
  t.is(await client.value('SELECT length(zeroblob(100000))'), 100_000) // too long for the loop
  t.deepEqual(server.internalErrors, [])
})
