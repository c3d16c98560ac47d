import { readdirSync } from 'node:fs'
import { getPriority, tmpdir } from 'node:os'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { RowsBuffer } from '../../lib/engine/connection.js'
import { Engine } from '../../lib/engine/engine.js'
import { decodeRows, endless, exec, execOnWorker, query, queryOnWorker, replicate } from '../support/engine.js'
import { until } from '../support/wire.js'
import type { Connection, Statement, Prepared } from '../../lib/engine/connection.js'
import type { Database } from '../../lib/engine/database.js'
import type { EngineOptions } from '../../lib/engine/engine.js'

function open(options: EngineOptions = {}): { engine: Engine; database: Database; connection: Connection } {
  // The default budget is for a loop with other work; a busy test machine must not run into it.
  const engine = Engine.create({ statementBudgetMs: 10_000, ...options })
  const database = engine.database('test.db')
  return { engine, database, connection: database.connect() }
}

const hex = (text: string): Buffer => Buffer.from(text.replaceAll(' ', ''), 'hex')
const count = (limit: number): string =>
  `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${limit}) SELECT i FROM n`

// Serial: it holds the process. Where turns are long, each one more is felt in every batch of a scan.
test.serial('what a worker has done is heard of in the next turn of the loop, not in the one after it', async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  const statement = connection.prepare(Buffer.from('SELECT 1')).statement!
  const never = new Int32Array(new SharedArrayBuffer(4))
  let isHeard = false
  // The worker may have had no processor meanwhile.
  for (let heldMs = 1; !isHeard && heldMs < 2000; heldMs *= 2) {
    await new Promise(setImmediate)
    const done = statement.rowsOnWorker(new RowsBuffer())
    Atomics.wait(never, 0, 0, heldMs)
    isHeard = await Promise.race([done.then(() => true), nextTurn(false)])
    await done
  }
  t.true(isHeard)
})

/** For serial tests: no other starts threads meanwhile. */
async function prioritiesOfNewThreads(run: () => Promise<unknown>): Promise<number[]> {
  const before = new Set(readdirSync('/proc/self/task'))
  await run()
  return readdirSync('/proc/self/task').flatMap((thread) => (before.has(thread) ? [] : getPriority(Number(thread))))
}

test.serial("a writer's thread has the priority of the loop, and a query's a lower one", async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  const loop = getPriority()
  const [query] = await prioritiesOfNewThreads(() => queryOnWorker(connection, 'SELECT 1'))
  t.true(query! > loop || loop >= 10)
  t.deepEqual(await prioritiesOfNewThreads(() => execOnWorker(connection, 'CREATE TABLE t(x)')), [loop])
})

test('a statement keeps a large value for its second beginning on a worker, and no longer', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(x)')
  const insert = connection.prepare(Buffer.from('INSERT INTO t VALUES(?)')).statement!
  insert.bind(encodeParameters([Buffer.alloc(100_000)], 1), 0, 1, 0)
  t.is(insert.execute().kind, 'overBudget')
  await insert.executeOnWorker()
  await insert.executeOnWorker()
  replicate(database)
  t.deepEqual(await queryOnWorker(connection, 'SELECT length(x) FROM t'), [[100_000n], [null]])
})

/** As a node runs it: on the loop, and on a worker if that is too much. */
async function execAnywhere(statement: Statement): Promise<string> {
  const inline = statement.execute()
  return (inline.kind === 'overBudget' ? await statement.executeOnWorker() : inline).kind
}

const prepared = (connection: Connection, sql: string): Statement => connection.prepare(Buffer.from(sql)).statement!
const longBlob = `x'${'ab'.repeat(100_000)}'`

for (const schema of ['main', 'temp'])
  test(`a blob in the text that is too long for the loop is not written as NULL: ${schema}`, async (t) => {
    const { engine, database, connection } = open()
    t.teardown(() => engine.close())
    exec(connection, `CREATE TABLE ${schema}.t(x); CREATE TABLE ${schema}.strict(x NOT NULL)`)
    t.is(await execAnywhere(prepared(connection, `INSERT INTO t VALUES(${longBlob})`)), 'done')
    t.is(await execAnywhere(prepared(connection, `INSERT OR FAIL INTO strict VALUES('a'), (${longBlob})`)), 'done')
    replicate(database)
    const lengths = 'SELECT length(x) FROM t UNION ALL SELECT length(x) FROM strict'
    t.deepEqual(query(connection, lengths), [[100_000n], [1n], [100_000n]])
  })

test('a blob in the text that is too long for the loop is not read as NULL', async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  for (const rows of [1, 10_000]) {
    const select = prepared(connection, `SELECT length(${longBlob}) FROM (${count(rows)})`)
    const target = new RowsBuffer()
    t.is(select.rows(target).kind, 'overBudget')
    await select.rowsOnWorker(target)
    t.deepEqual(decodeRows(target.take())[0], [100_000n])
  }
})

test('an R-Tree gets a long text each time that a statement runs', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE VIRTUAL TABLE r USING rtree(id, low, high, +note)')
  const insert = prepared(connection, `INSERT INTO r VALUES(NULL, 1, 2, '${'a'.repeat(100_000)}')`)
  for (let i = 0; i < 2; i++) t.is(await execAnywhere(insert), 'done')
  replicate(database)
  t.deepEqual(await queryOnWorker(connection, 'SELECT length(note) FROM r'), [[100_000n], [100_000n]])
})

test('pages of FTS5 that are too long for the loop are not lost', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, "CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f(f, rank) VALUES('pgsz', 65536)")
  const insert = prepared(connection, `INSERT INTO f SELECT 'aa bb cc dd ee ff gg hh' FROM (${count(6000)})`)
  t.is(await execAnywhere(insert), 'done')
  replicate(database)
  t.deepEqual(await queryOnWorker(connection, 'PRAGMA integrity_check'), [['ok']])
})

test('parameters and rows are the bytes of the protocol', async (t) => {
  const { engine, database, connection } = open()
  exec(connection, 'CREATE TABLE t(i INTEGER, r REAL, s TEXT, b BLOB, d DATETIME, o BOOLEAN, x)')
  const insert = connection.prepare(Buffer.from('INSERT INTO t VALUES(?,?,?,?,?,?,?)')).statement!
  t.is(insert.parameterCount, 7)
  t.true(insert.needsWriteTurn)
  // client-protocol E6: the tuple stands behind the fixed fields of the message
  const body = hex(
    '0000000000000000 07010203040a0b05 feffffffffffffff 000000000000f83f 68c3a96c6c6f0000 0300000000000000' +
      '0102030000000000 323032342d30312d 30322030333a3034 3a30352b30303a30 3000000000000000 0100000000000000' +
      '0000000000000000',
  )
  t.is(insert.bind(body, 8, 0, 0), 7)
  t.is(insert.execute().kind, 'done')
  replicate(database)
  const result = Buffer.alloc(24)
  connection.writeResult(result, 8)
  t.deepEqual(result, hex('0000000000000000 0100000000000000 0100000000000000'))
  const select = connection.prepare(Buffer.from('SELECT * FROM t')).statement!
  t.true(select.isReadOnly)
  t.is(select.columnCount, 7)
  const target = new RowsBuffer()
  t.is(select.rows(target).kind, 'done')
  // E8
  t.deepEqual(
    Buffer.from(target.take()),
    hex(
      '1500000007000000 0700000000000000 6900000000000000 7200000000000000 7300000000000000 6200000000000000' +
        '6400000000000000 6f00000000000000 7800000000000000 2143ba0500000000 feffffffffffffff 000000000000f83f' +
        '68c3a96c6c6f0000 0300000000000000 0102030000000000 323032342d30312d 30322030333a3034 3a30352b30303a30' +
        '3000000000000000 0100000000000000 0000000000000000 ffffffffffffffff',
    ),
  )
  t.throws(() => insert.bind(hex('0109000000000000 0100000000000000'), 0, 0, 0), {
    code: 'SQLITE_ERROR',
    message: 'bind parameters',
  })
  await engine.close()
})

test('a result of several batches: the first closes at a page, later ones may be larger', async (t) => {
  const { engine, connection } = open()
  const statement = connection.prepare(Buffer.from(count(20_000))).statement!
  const target = new RowsBuffer(64 * 1024)
  t.is(statement.rows(target).kind, 'part')
  const first = target.take()
  t.is(first.byteLength, 8 + 513 * 8) // E13
  t.is(statement.rows(target).kind, 'part')
  const second = target.take()
  t.true(second.byteLength > 64 * 1024 && second.byteLength < 65 * 1024)
  t.is(decodeRows(first).length, 255)
  let rows = 255 + decodeRows(second).length
  let outcome
  do {
    outcome = statement.rows(target)
    rows += decodeRows(target.take()).length
  } while (outcome.kind === 'part')
  t.is(outcome.kind, 'done')
  t.is(rows, 20_000)
  t.is(decodeRows(first).length, 255) // the message was given away and stays as it was
  t.true(Buffer.alloc(60_000).equals(query(connection, 'SELECT 1, zeroblob(60000)')[0]![1] as Buffer))
  // One step of SQLite's makes it, which nothing could interrupt: not on the loop.
  t.throws(() => query(connection, 'SELECT zeroblob(3000000)'), { message: 'overBudget' })
  const large = (await queryOnWorker(connection, 'SELECT zeroblob(3000000)'))[0]![0] as Buffer
  t.true(large.equals(Buffer.alloc(3_000_000)))
  await engine.close()
})

test('SQL errors carry the extended code and text of SQLite', async (t) => {
  const { engine, connection } = open()
  t.throws(() => connection.prepare(Buffer.from('SELEC')), {
    code: 'SQLITE_ERROR',
    message: 'near "SELEC": syntax error',
  })
  t.throws(() => connection.prepare(Buffer.from('PRAGMA journal_mode=DELETE')), {
    code: 'NOT_AUTHORIZED',
    message: 'not authorized',
  })
  exec(connection, 'CREATE TABLE t(a UNIQUE); INSERT INTO t VALUES(1)')
  const { statement } = connection.prepare(Buffer.from('INSERT INTO t VALUES(1)'))
  t.deepEqual(statement!.execute(), { kind: 'error', code: 2067, message: 'UNIQUE constraint failed: t.a' })
  t.deepEqual(await statement!.executeOnWorker(), {
    kind: 'error',
    code: 2067,
    message: 'UNIQUE constraint failed: t.a',
  })
  await engine.close()
})

test('a text is prepared statement by statement', async (t) => {
  const { engine, connection } = open()
  const sql = Buffer.from('SELECT 1; -- é\nSELECT 2 ; ;')
  const first = connection.prepare(sql)
  t.is(first.tail, 9)
  const second = connection.prepare(sql, first.tail)
  t.is(sql.subarray(second.tail).toString(), ' ;')
  t.deepEqual(connection.prepare(sql, second.tail), { statement: undefined, tail: sql.length })
  t.is(connection.prepare(new Uint8Array(0)).statement, undefined)
  await engine.close()
})

test('a released statement is prepared once', async (t) => {
  const { engine, connection } = open()
  const sql = Buffer.from('SELECT 1')
  const cached = (text: Buffer): Prepared => {
    const kept = connection.lend(text)
    const prepared = kept ?? connection.prepare(text)
    if (kept === undefined) connection.keep(text, prepared)
    return prepared
  }
  const { statement } = cached(sql)
  const other = cached(sql).statement!
  t.not(other, statement)
  statement!.release()
  other.release() // its place is taken
  t.is(cached(Buffer.from('SELECT 1')).statement, statement)
  for (let i = 0; i < 100; i++) cached(Buffer.from(`SELECT ${i}`)).statement!.release()
  // A PRAGMA may act when it is prepared: it is never kept.
  const pragma = cached(Buffer.from('PRAGMA user_version')).statement!
  pragma.release()
  t.not(cached(Buffer.from('PRAGMA user_version')).statement, pragma)
  await engine.close()
})

test('a statement over its budget is undone and runs on a worker', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 2 })
  exec(connection, 'CREATE TABLE t(a)')
  const insert = connection.prepare(Buffer.from(`INSERT INTO t ${count(300_000)}`)).statement!
  t.is(insert.execute().kind, 'overBudget')
  t.false(connection.isWriting)
  const running = insert.executeOnWorker()
  t.true(connection.isBusy)
  t.throws(() => connection.prepare(Buffer.from('SELECT 1')), { message: /worker/ })
  t.false(database.names()('t'), 'nobody can be asked')
  t.true(connection.isWriting)
  t.deepEqual(await running, { kind: 'done' })
  t.false(connection.isBusy)
  t.true(database.names()('t', 'a'))
  replicate(database)
  const select = connection.prepare(Buffer.from('SELECT sum(a % 7), count(*) FROM t WHERE a > 0')).statement!
  const target = new RowsBuffer()
  t.is(select.rows(target).kind, 'overBudget')
  t.is((await select.rowsOnWorker(target)).kind, 'done')
  t.is(decodeRows(target.take())[0]![1], 300_000n)
  t.is(database.checkpoint(), 'done')
  await engine.close()
})

test('what goes through a large table in one step of SQLite is known before it runs', async (t) => {
  const { engine, database, connection } = open()
  exec(connection, 'CREATE TABLE t(i INTEGER PRIMARY KEY, v); CREATE TABLE u(i, v); CREATE INDEX x ON t(v)')
  const hasLongStep = (sql: string): boolean => {
    const { statement } = connection.prepare(Buffer.from(sql))
    const answer = statement!.hasLongStep
    statement!.finalize()
    return answer
  }
  const long = ['DELETE FROM t', 'DROP TABLE t', 'DROP INDEX x', 'INSERT INTO u(i) SELECT count(*) FROM t']
  for (const sql of long) t.false(hasLongStep(sql), sql)
  const insert = connection.prepare(Buffer.from('INSERT INTO u VALUES(1, zeroblob(40000000))')).statement!
  t.deepEqual(await insert.executeOnWorker(), { kind: 'done' })
  t.true(database.livePages > 8192)
  for (const sql of long) t.true(hasLongStep(sql), sql)
  for (const sql of [
    'DELETE FROM t WHERE i = 1',
    'INSERT INTO t VALUES(1, 2)',
    'REPLACE INTO t VALUES(1, 2)',
    'SELECT 1',
    'SELECT count(*) FROM t WHERE v > 1',
  ])
    t.false(hasLongStep(sql), sql)
  await engine.close()
})

test('a query counts a small table on the loop however large the database, and no large one', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(v); CREATE TABLE ballast(v)')
  const counting = connection.prepare(Buffer.from('SELECT count(*) FROM t')).statement!
  const outcomeAfter = async (write: string): Promise<string> => {
    await execOnWorker(connection, write)
    replicate(database)
    t.false(counting.hasLongStep)
    return counting.rows(new RowsBuffer()).kind
  }
  const pages = (limit: number): string => `INSERT INTO t SELECT zeroblob(3000) FROM (${count(limit)})`
  t.is(await outcomeAfter(pages(1000)), 'done')
  t.is(await outcomeAfter('INSERT INTO ballast VALUES(zeroblob(40000000))'), 'overBudget')
  t.deepEqual(await queryOnWorker(connection, 'SELECT count(*) FROM t'), [[1000n]])
  t.is(await outcomeAfter('DELETE FROM t'), 'done')
  t.is(await outcomeAfter(pages(300)), 'done')
  t.deepEqual(query(connection, 'SELECT count(*) FROM t'), [[300n]])

  exec(connection, 'BEGIN; INSERT INTO ballast VALUES(1)')
  t.is(await outcomeAfter(pages(1000)), 'overBudget')
  t.deepEqual(await queryOnWorker(connection, 'SELECT count(*) FROM ballast'), [[2n]])
  t.true(connection.inTransaction)
})

test('where pages may be on the disk, every count in a large database has a worker', async (t) => {
  const engine = Engine.create()
  t.teardown(() => engine.close())
  engine.openPageFile(tmpdir(), 2 ** 30)
  const connection = engine.database('test.db').connect()
  await execOnWorker(connection, 'CREATE TABLE t(v)')
  const counting = connection.prepare(Buffer.from('SELECT count(*) FROM t')).statement!
  t.false(counting.hasLongStep)
  await execOnWorker(connection, 'INSERT INTO t VALUES(zeroblob(40000000))')
  t.true(counting.hasLongStep)
})

test('the statements of a turn share one budget, of which short ones need nothing', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 200 })
  const runnerOf = (on: Connection, sql: string) => {
    const statement = on.prepare(Buffer.from(sql)).statement!
    const target = new RowsBuffer()
    return () => statement.rows(target).kind
  }
  const medium = `SELECT sum(i) FROM (${count(2000)})`
  const [ours, theirs] = [runnerOf(connection, medium), runnerOf(database.connect(), medium)]
  for (let runs = 0; runs < 20_000; runs++) if (ours() === 'overBudget') break
  t.is(theirs(), 'overBudget')
  t.deepEqual(new Set(Array.from({ length: 2000 }, runnerOf(connection, 'SELECT 1'))), new Set(['done']))
  await until(() => theirs() === 'done')
  await engine.close()
})

test('a write whose budget ends with its commit is done, and not to be run again', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 1 })
  await execOnWorker(connection, `CREATE TABLE t AS SELECT 0 AS a FROM (${count(200)})`)
  replicate(database)
  // SQLite asks about the budget after every thousand steps: for some of these that is behind the last one.
  const outcomes = new Set<string>()
  for (let terms = 1; terms <= 20; terms++)
    for (let rows = 1; rows <= 200; rows++) {
      const sql = `UPDATE t SET a = a${' + 1'.repeat(terms)} WHERE rowid <= ${rows}`
      const update = connection.prepare(Buffer.from(sql)).statement!
      outcomes.add(`${update.execute().kind}, ${database.speculative} committed`)
      update.finalize()
      replicate(database)
    }
  t.deepEqual([...outcomes].sort(), ['done, 1 committed', 'overBudget, 0 committed'])
  await engine.close()
})

// SQLite forgets an interrupt when no statement runs, and R-Tree has one running until its transaction ends.
test('an interrupt ends with its statement, also after a write to an R-Tree', async (t) => {
  const { engine, database, connection } = open()
  exec(connection, 'CREATE VIRTUAL TABLE r USING rtree(id, a, b)')
  replicate(database)
  exec(connection, 'BEGIN; INSERT INTO r VALUES (1, 1, 2)')
  const reading = queryOnWorker(connection, endless)
  connection.interrupt()
  await t.throwsAsync(reading)
  exec(connection, 'COMMIT')
  replicate(database)
  const insert = connection.prepare(
    Buffer.from(`INSERT INTO r SELECT NULL, i, i FROM (${count(600)}) RETURNING a`),
  ).statement!
  t.is(insert.rows(new RowsBuffer()).kind, 'part')
  connection.interrupt()
  insert.reset()
  replicate(database)
  t.deepEqual(query(connection, 'SELECT count(*) FROM r'), [[601n]])
  await engine.close()
})

test('workers and the loop share one database', async (t) => {
  const { engine, database, connection } = open({ workerThreadsMax: 3 })
  exec(connection, 'CREATE TABLE t(a INTEGER PRIMARY KEY, b); CREATE TABLE big(a)')
  replicate(database)
  let inserted = 0
  const readers = Array.from({ length: 8 }, async () => {
    const reader = database.connect()
    for (let i = 0; i < 20; i++) {
      const expected = BigInt(inserted - database.speculative)
      const [row] = await queryOnWorker(reader, 'SELECT count(*), count(b) FROM t')
      t.deepEqual(row, [expected, expected])
    }
    await reader.close()
  })
  const insert = connection.prepare(Buffer.from('INSERT INTO t(b) VALUES(hex(zeroblob(300)))')).statement!
  const done = Promise.all(readers).then(() => true)
  while (!(await Promise.race([done, new Promise<false>((resolve) => setImmediate(resolve, false))]))) {
    // Not without end: on a busy machine the readers take their time.
    for (let i = 0; i < 5 && inserted < 20_000; i++) {
      t.is(insert.execute().kind, 'done')
      inserted++
    }
    for (let i = 0; i < 4; i++) {
      database.takeCaptured()
      if (database.speculative > 0) database.publish()
    }
  }
  insert.finalize()
  t.deepEqual(await execOnWorker(connection, `INSERT INTO big ${count(1000)}`), { kind: 'done' })
  t.deepEqual(await execOnWorker(connection, 'VACUUM'), { kind: 'done' })
  while (database.speculative > 0) database.publish()
  t.deepEqual(query(connection, 'SELECT count(*) FROM big'), [[1000n]])
  t.deepEqual(query(connection, 'PRAGMA integrity_check'), [['ok']])
  while (database.checkpoint() === 'more'); // a part at a time
  t.is(database.checkpoint(), 'done')
  await engine.close()
})

test('interrupt and close end what a worker runs', async (t) => {
  const { engine, database, connection } = open()
  const running = queryOnWorker(connection, endless)
  await sleep(5)
  connection.interrupt()
  await t.throwsAsync(running, { message: '9 interrupted' })
  t.deepEqual(query(connection, 'SELECT 1'), [[1n]])
  // At once, before the worker has made a step.
  const early = queryOnWorker(connection, endless)
  connection.interrupt()
  await t.throwsAsync(early, { message: '9 interrupted' })
  exec(connection, 'CREATE TABLE t(a); BEGIN; INSERT INTO t VALUES(1)')
  const writing = execOnWorker(connection, `INSERT INTO t ${endless}`)
  const closed = connection.close()
  t.is(connection.close(), closed)
  t.is((await writing).kind, 'error')
  await closed
  t.is(database.connections, 0)
  t.is(database.speculative, 1)
  t.throws(() => connection.prepare(Buffer.from('SELECT 1')), { code: 'CLOSED' })
  database.dropSpeculative()
  await engine.close()
})

test('closing the engine interrupts every worker, also those that wait for a thread', async (t) => {
  const { engine, database } = open({ workerThreadsMax: 2 })
  const running = Array.from({ length: 6 }, () => queryOnWorker(database.connect(), endless))
  const ended = Promise.allSettled(running)
  await engine.close()
  for (const { status } of await ended) t.is(status, 'rejected')
  t.is(database.connections, 0)
})

test('no more texts are compiled at once than there may be threads', async (t) => {
  const { engine, database } = open({ workerThreadsMax: 1 })
  t.teardown(() => engine.close())
  const texts = [`VALUES ${'(1),'.repeat(300_000)}(1)`, 'SELECT 1', 'SELECT 2']
  const connections = texts.map(() => database.connect())
  const ended: number[] = []
  await Promise.all(
    texts.map((sql, i) => connections[i]!.prepareOnWorker(new TextEncoder().encode(sql), 0).then(() => ended.push(i))),
  )
  t.deepEqual(ended, [0, 1, 2])
})

test('a text that waits for a thread to be compiled is withdrawn, and is not compiled then', async (t) => {
  const { engine, database, connection } = open({ workerThreadsMax: 1 })
  t.teardown(() => engine.close())
  const other = database.connect()
  const long = Buffer.from(`VALUES ${'(1),'.repeat(100_000)}(1)`)
  // Again if the first was over too soon.
  let isWithdrawn = false
  for (let tries = 0; !isWithdrawn && tries < 20; tries++) {
    const both = [other.prepareOnWorker(long, 0), connection.prepareOnWorker(new TextEncoder().encode('SELECT 1'), 0)]
    isWithdrawn = connection.withdraw()
    await Promise.all(both)
  }
  t.throws(() => connection.takePrepared(0), { message: 'interrupted' })
  t.deepEqual(query(connection, 'SELECT 1'), [[1n]])
})

test('closing a connection rolls back', async (t) => {
  const { engine, database, connection } = open()
  exec(connection, 'CREATE TABLE t(a)')
  replicate(database)
  const half = connection.prepare(Buffer.from(`INSERT INTO t ${count(1000)} RETURNING a`)).statement!
  t.is(half.rows(new RowsBuffer()).kind, 'part')
  t.true(connection.isWriting)
  await connection.close()
  const other = database.connect()
  exec(other, 'BEGIN IMMEDIATE; INSERT INTO t VALUES(1)')
  await other.close()
  t.is(database.takeCaptured(), undefined)
  t.is(database.checkpoint(), 'done')
  await engine.close()
})

test('EXEC of a statement that yields a row leaves nothing locked', async (t) => {
  const { engine, database, connection } = open()
  exec(connection, 'CREATE TABLE t(a)')
  replicate(database)
  const { statement } = connection.prepare(Buffer.from('INSERT INTO t VALUES(1) RETURNING a'))
  t.is(statement!.execute().kind, 'row')
  t.is((await statement!.executeOnWorker()).kind, 'row')
  t.is(database.takeCaptured(), undefined)
  exec(database.connect(), 'BEGIN IMMEDIATE')
  await engine.close()
})

test('a write that fails leaves nothing, also where SQLite keeps no journal for the statement', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(x INTEGER PRIMARY KEY)')
  replicate(database)
  const insert = "REPLACE INTO t VALUES (1), (2), ('three')"
  t.throws(() => query(connection, `${insert} RETURNING x`), { message: /^20 / })
  t.like(await execOnWorker(connection, insert), { code: 20 })
  t.is(replicate(database), 0)
})

test('a write that fails on a worker is undone, as a transaction of its own and then within another', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(
    connection,
    `CREATE TABLE t(n CHECK (n <= 101), pad); INSERT INTO t SELECT i, zeroblob(3000) FROM (${count(100)})`,
  )
  replicate(database)
  const statement = prepared(connection, 'UPDATE t SET n = n + 1')
  t.is((await statement.executeOnWorker()).kind, 'done')
  replicate(database)
  t.like(await statement.executeOnWorker(), { code: 275 })
  exec(connection, 'BEGIN')
  t.like(await statement.executeOnWorker(), { code: 275 })
  t.deepEqual(query(connection, 'SELECT min(n) FROM t'), [[2n]])
})

for (const schema of ['main', 'temp'])
  for (const write of [
    "REPLACE INTO t VALUES (1, 'z', 'x')",
    "UPDATE OR REPLACE t SET id = 2, n = 'x' WHERE id = 1",
    "UPDATE t SET n = iif(id = 1, 7, 'x')",
    "INSERT OR IGNORE INTO t VALUES (3, 'c', 3), (4, 'd', 'x')",
    "INSERT INTO through VALUES ('x')",
  ])
    test(`a wrong type for a STRICT table undoes its statement within a transaction: ${schema}, ${write}`, (t) => {
      const { engine, database, connection } = open()
      t.teardown(() => engine.close())
      exec(
        connection,
        `CREATE TABLE ${schema}.t(id INTEGER PRIMARY KEY, u TEXT, n INT) STRICT; CREATE INDEX ${schema}.u ON t(u);
         CREATE TABLE ${schema}.through(n);
         CREATE TRIGGER ${schema}.through AFTER INSERT ON through BEGIN REPLACE INTO t VALUES (1, 'z', new.n); END`,
      )
      // SQLite prepares it again for the schema of the transaction.
      const statement = prepared(connection, write)
      exec(connection, `BEGIN; CREATE INDEX ${schema}.n ON through(n)`)
      exec(connection, "INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2)")
      t.like(statement.execute(), { code: 3091 })
      exec(connection, 'COMMIT')
      replicate(database)
      t.deepEqual(query(connection, 'PRAGMA integrity_check'), [['ok']])
      t.deepEqual(query(connection, 'SELECT group_concat(id || u || n), (SELECT count(*) FROM through) FROM t'), [
        ['1a1,2b2', 0n],
      ])
    })

test('a failure of an aggregate, a virtual table or the key of an index undoes its statement within a transaction', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(
    connection,
    `BEGIN; CREATE TABLE source(id INTEGER PRIMARY KEY, n, text);
     INSERT INTO source VALUES (1, 1, '1'), (2, 9223372036854775807, '"');
     CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('1');
     CREATE TABLE t(id, doc); INSERT INTO t VALUES (1, '{}'), (2, '{}');
     CREATE TABLE keyed(id, doc); CREATE INDEX name ON keyed(doc ->> 'name'); CREATE UNIQUE INDEX id ON keyed(id);
     INSERT INTO keyed SELECT * FROM t`,
  )
  const all = 'SELECT * FROM t UNION ALL SELECT * FROM keyed'
  const before = query(connection, all)
  for (const [write, message] of [
    ['UPDATE t SET doc = (SELECT sum(n) FROM source WHERE id <= t.id)', /integer overflow/],
    ['INSERT INTO t SELECT 3, value FROM source, json_each(text)', /malformed JSON/],
    ['INSERT INTO t SELECT 3, 3 FROM source, json_each(text)', /malformed JSON/],
    ['INSERT INTO t SELECT 3, words.text FROM source CROSS JOIN words(source.text)', /unterminated string/],
    ['INSERT INTO t SELECT 3, 3 FROM source CROSS JOIN words(source.text) USING (text)', /unterminated string/],
    ["REPLACE INTO keyed VALUES (1, 'no JSON')", /malformed JSON/],
    ["UPDATE OR REPLACE keyed SET id = 1, doc = 'no JSON' WHERE rowid = 2", /malformed JSON/],
  ] as const) {
    exec(connection, 'SAVEPOINT each_write')
    t.throws(() => exec(connection, write), { message })
    t.deepEqual(query(connection, all), before, write)
    exec(connection, 'ROLLBACK TO each_write')
  }
})

for (const [how, schema] of Object.entries({
  'a foreign key': 'CREATE TABLE t(id INTEGER PRIMARY KEY, parent REFERENCES t ON DELETE CASCADE)',
  'two triggers': `PRAGMA recursive_triggers = ON; CREATE TABLE t(id INTEGER PRIMARY KEY, parent); CREATE TABLE gone(id);
    CREATE TRIGGER there AFTER DELETE ON t BEGIN INSERT INTO gone VALUES (old.id); END;
    CREATE TRIGGER back AFTER INSERT ON gone BEGIN DELETE FROM t WHERE parent = new.id; END`,
}))
  test(`a cascade by ${how} that goes too deep is undone within a transaction`, (t) => {
    const { engine, connection } = open()
    t.teardown(() => engine.close())
    exec(connection, `BEGIN; ${schema}; INSERT INTO t VALUES (1, NULL)`)
    for (let id = 2; id <= 1200; id++) exec(connection, `INSERT INTO t VALUES (${id}, ${id - 1})`)
    t.throws(() => exec(connection, 'DELETE FROM t WHERE id = 1'), { message: /triggers nested too deep/ })
    t.deepEqual(query(connection, 'SELECT count(*) FROM t'), [[1200n]])
  })

const withoutContent = (module: string): string =>
  `CREATE TABLE s(a); INSERT INTO s VALUES ('w'); CREATE VIRTUAL TABLE f USING ${module}(a, content=s);
   INSERT INTO f(f) VALUES ('rebuild'); ALTER TABLE s RENAME a TO b`
const onlyJson = `CREATE VIRTUAL TABLE f USING fts4(a, compress=json, uncompress=trim); INSERT INTO f VALUES ('"w"')`

test('a write to a virtual table that fails half done takes its transaction with it, unless it can be undone alone', (t) => {
  for (const [schema, write, goesOn] of [
    [withoutContent('fts4'), "INSERT INTO f(f) VALUES ('rebuild')", false],
    [withoutContent('fts5'), "INSERT INTO f(f) VALUES ('rebuild')", false],
    [onlyJson, "UPDATE f SET a = '{' WHERE rowid = 1", false],
    [onlyJson, "REPLACE INTO f(rowid, docid, a) VALUES (1, 1, '1')", false],
    [withoutContent('fts5'), "INSERT INTO f(f) SELECT 'rebuild'", true],
    [withoutContent('fts5'), "INSERT INTO f(f) VALUES ('no command')", true],
    [onlyJson, "INSERT INTO f VALUES ('{')", true],
    [onlyJson, "INSERT INTO f VALUES ('2'); INSERT INTO f(docid, a) VALUES (1, '1')", true],
  ] as const) {
    const { engine, database, connection } = open()
    t.teardown(() => engine.close())
    exec(connection, schema)
    replicate(database)
    t.throws(() => exec(connection, `BEGIN; ${write}`))
    t.deepEqual(query(connection, "SELECT count(*) FROM f WHERE f MATCH 'w'"), [[1n]], write)
    t.is(connection.inTransaction, goesOn, write)
  }
})

for (const undo of ['ROLLBACK; BEGIN', 'ROLLBACK TO s'])
  test(`FTS5 forgets what is rolled back after an ALTER that has failed: ${undo}`, (t) => {
    const { engine, database, connection } = open()
    t.teardown(() => engine.close())
    exec(connection, 'CREATE VIRTUAL TABLE f USING fts5(a); CREATE TABLE z(a, b)')
    replicate(database)
    const found = "SELECT count(*) FROM f WHERE f MATCH 'w'"
    exec(connection, "BEGIN; SAVEPOINT s; INSERT INTO f VALUES ('w')")
    t.throws(() => exec(connection, 'ALTER TABLE z RENAME b TO a'), { message: /duplicate column/ })
    t.deepEqual(query(connection, found), [[1n]])
    exec(connection, `${undo}; INSERT INTO f VALUES ('w'); COMMIT`)
    replicate(database)
    t.deepEqual(query(database.connect(), found), [[1n]])
  })

test('a RELEASE that cannot commit leaves no empty transaction for later writes', (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE VIRTUAL TABLE f USING fts5(a)')
  replicate(database)
  query(connection, 'PRAGMA max_page_count = 20')
  const words = Array.from({ length: 7000 }, (_, i) => `w${i}`).join(' ')
  exec(connection, `SAVEPOINT a; INSERT INTO f VALUES ('${words}')`)
  t.throws(() => exec(connection, 'RELEASE a'), { message: /full/ })
  t.false(connection.inTransaction)
})

test('when OR FAIL cannot commit the rows before the conflict, the error says that', async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(id INTEGER PRIMARY KEY, parent REFERENCES t DEFERRABLE INITIALLY DEFERRED)')
  t.like(await execOnWorker(connection, 'INSERT OR FAIL INTO t VALUES (1, 7), (1, NULL)'), { code: 787 })
})

test("who has refused a transaction for its size applies the next leader's", (t) => {
  const [first, next] = [open({ transactionBytesMax: 1 << 20 }), open()]
  for (const { engine } of [first, next]) t.teardown(() => engine.close())
  exec(first.connection, 'CREATE TABLE t(x)')
  replicate(first.database, next.database)
  t.throws(() => exec(first.connection, `INSERT INTO t SELECT zeroblob(3000) FROM (${count(1000)})`), {
    message: /too big/,
  })
  exec(next.connection, 'INSERT INTO t VALUES (1)')
  replicate(next.database, first.database)
  t.deepEqual(query(first.connection, 'SELECT x FROM t'), [[1n]])
})

test('a transaction does not see what a worker has committed before anybody can wait for it', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(x)')
  replicate(database)
  await execOnWorker(connection, 'INSERT INTO t VALUES (1)')
  const reader = database.connect()
  exec(reader, 'BEGIN')
  t.deepEqual(query(reader, 'SELECT x FROM t'), [])
  database.announceCaptured()
  exec(reader, 'COMMIT; BEGIN')
  t.deepEqual(query(reader, 'SELECT x FROM t'), [[1n]])
})

test('a database is not deleted within a savepoint, which could not undo that', (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(x); BEGIN IMMEDIATE; SAVEPOINT s')
  t.throws(() => exec(connection, 'PRAGMA delete_database'), { message: /not authorized/ })
  exec(connection, 'ROLLBACK TO s; COMMIT')
  replicate(database)
  t.false(database.isDeleted)
})

test('a schema that was spoiled by hand can be mended by another connection', (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  const rewrite = (sql: string) => `PRAGMA writable_schema = 1; UPDATE sqlite_schema SET sql = '${sql}'`
  exec(connection, `CREATE TABLE t AS SELECT 1 AS x; ${rewrite('CREATE TABLE t(x,')}`)
  exec(database.connect(), rewrite('CREATE TABLE t(x)'))
  replicate(database)
  t.deepEqual(query(database.connect(), 'SELECT x FROM t'), [[1n]])
})

test('a RELEASE that is refused for its size leaves no transaction, in which later writes would be lost', (t) => {
  const { engine, connection } = open({ transactionBytesMax: 128 * 1024 })
  t.teardown(() => engine.close())
  exec(connection, `CREATE TABLE t(x); SAVEPOINT s; INSERT INTO t SELECT zeroblob(3000) FROM (${count(50)})`)
  t.throws(() => exec(connection, 'RELEASE s'), { message: /too big.*rolled back/ })
  t.false(connection.inTransaction)
})

test('a check of integrity that finds its transaction too big says so, and calls no page damaged', (t) => {
  const { engine, database, connection } = open({ transactionBytesMax: 256 * 1024, statementBudgetMs: 10_000 })
  t.teardown(() => engine.close())
  const insert = (rows: number): string => `INSERT INTO t SELECT zeroblob(3000) FROM (${count(rows)});`
  exec(connection, `CREATE TABLE t(x); ${insert(50).repeat(3)}`)
  replicate(database)
  exec(connection, `BEGIN; ${insert(100)} PRAGMA cache_size = 5`) // all is in the cache, until other pages need room
  t.throws(() => query(connection, 'PRAGMA integrity_check(1)'), { message: /too big.*rolled back/ })
  t.false(connection.inTransaction)
  t.deepEqual(query(connection, 'PRAGMA integrity_check'), [['ok']])
})

for (const reader of ['a text', 'a step', 'a name for the log'])
  test(`a transaction that is found too big as statistics are read does not go on without a word: ${reader}`, (t) => {
    const { engine, database, connection } = open({ transactionBytesMax: 256 * 1024, statementBudgetMs: 10_000 })
    t.teardown(() => engine.close())
    const statistics = `INSERT INTO sqlite_stat1 SELECT 't', NULL, '1 ' || hex(zeroblob(1500)) FROM (${count(50)});`
    exec(connection, `CREATE TABLE t(x); ANALYZE; ${statistics.repeat(3)}`)
    replicate(database)
    const insert = 'INSERT INTO t VALUES (1)'
    const statement = prepared(connection, insert)
    exec(connection, `BEGIN; CREATE TABLE undone(x); INSERT INTO t SELECT zeroblob(3000) FROM (${count(100)})`)
    // All is in the cache, until the statistics need room.
    exec(connection, 'PRAGMA cache_size = 5; PRAGMA writable_schema = RESET')
    if (reader === 'a name for the log') database.names()('t')
    const failure = reader === 'a step' ? statement.execute() : t.throws(() => exec(connection, insert))
    t.regex('message' in failure ? failure.message : failure.kind, /too big.*rolled back/)
    t.false(connection.inTransaction)
    replicate(database)
    t.deepEqual(query(database.connect(), 'SELECT count(*) FROM t'), [[0n]])
    exec(database.connect(), 'CREATE TABLE other(x)') // the version that the schema had in the transaction
    replicate(database)
    t.throws(() => query(connection, 'SELECT * FROM undone'), { message: /no such table/ })
  })

/** What is said of `act`, and what has become of the transaction. */
function fateOf(connection: Connection, act: () => void): string {
  let said = 'done'
  try {
    act()
  } catch (error) {
    said = (error as Error).message.replace(/.*too big.*rolled back/, 'too big')
  }
  return `${said}, ${connection.inTransaction ? 'open' : 'gone'}`
}

test('nor does one that is found too big as a damaged schema is read for its repair, which takes two reads', (t) => {
  const outcomes = new Set<string>()
  // Each page of the schema spills one of the transaction: some of these reach the limit only in the second read.
  for (let views = 2; views <= 40; views += 2) {
    const { engine, database, connection } = open({ transactionBytesMax: 256 * 1024, statementBudgetMs: 10_000 })
    t.teardown(() => engine.close())
    exec(connection, 'CREATE TABLE t(x); CREATE TABLE bad(x)')
    for (let i = 0; i < views; i++) exec(connection, `CREATE VIEW v${i} AS SELECT '${'x'.repeat(3000)}'`)
    exec(connection, "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE nonsense' WHERE name = 'bad'")
    replicate(database)
    exec(connection, `BEGIN; INSERT INTO t SELECT zeroblob(3000) FROM (${count(100)})`)
    exec(connection, 'PRAGMA cache_size = 5; PRAGMA writable_schema = RESET; PRAGMA writable_schema = ON')
    outcomes.add(fateOf(connection, () => exec(connection, 'INSERT INTO t VALUES (1)')))
    if (!connection.inTransaction)
      t.is(query(connection, `SELECT * FROM v${views - 1}`).length, 1, 'no half of it stays')
  }
  t.deepEqual([...outcomes], ['done, open', 'too big, gone'])
})

// SQLite goes on without the statistics of an R*Tree that has auxiliary columns, and without the columns of a table that it only lists.
for (const [sql, isStale] of [
  ['INSERT INTO box VALUES (2, 0, 1, 2)', false],
  ['INSERT INTO box VALUES (2, 0, 1, 2)', true],
  ['PRAGMA table_list', false],
] as const)
  test(`nor one that is found too big as a text is compiled${isStale ? ' again' : ''}: ${sql}`, async (t) => {
    const { engine, database, connection: first } = open({ transactionBytesMax: 256 * 1024 })
    t.teardown(() => engine.close())
    exec(first, 'CREATE TABLE t(x); CREATE TABLE pages(x); CREATE VIRTUAL TABLE box USING rtree(id, a, b, +c)')
    exec(first, `INSERT INTO pages SELECT zeroblob(3000) FROM (${count(35)});`.repeat(2))
    exec(first, 'INSERT INTO box VALUES (1, 0, 1, 2); ANALYZE')
    replicate(database)
    const outcomes = new Set<string>()
    // Each page that is read spills one of the transaction: the limit is reached at one read of the statement after another.
    for (let pages = 40; pages < 70; pages++) {
      const connection = database.connect()
      const stale = isStale ? prepared(connection, sql) : undefined
      exec(connection, `BEGIN; INSERT INTO t SELECT zeroblob(3000) FROM (${count(100)}); PRAGMA cache_size = 1`)
      outcomes.add(
        fateOf(connection, () => {
          query(connection, `SELECT count(x) FROM (SELECT x FROM pages LIMIT ${pages})`)
          exec(connection, 'PRAGMA writable_schema = RESET')
          const outcome = (stale ?? prepared(connection, sql)).execute()
          if (outcome.kind === 'error') throw new Error(outcome.message)
        }),
      )
      await connection.close()
    }
    t.deepEqual([...outcomes], ['done, open', 'too big, gone'])
    t.is(replicate(database), 0)
  })

test('statistics that are too long for the loop do not leave a connection without the others', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 10_000 })
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(a, b); CREATE INDEX good ON t(a); CREATE INDEX bad ON t(b); ANALYZE')
  const rows = "('t', NULL, '1000 ' || hex(zeroblob(40000))), ('t', 'good', '1000 1'), ('t', 'bad', '1000 1000')"
  await execOnWorker(connection, `INSERT INTO sqlite_stat1 VALUES ${rows}`)
  replicate(database)
  const sql = 'SELECT * FROM t WHERE a = 1 AND b = 1'
  const read = prepared(connection, sql)
  exec(connection, 'PRAGMA writable_schema = RESET')
  const { kind } = read.rows(new RowsBuffer())
  t.regex(query(connection, `EXPLAIN QUERY PLAN ${sql}`).join(), /good/)
  t.is(kind, 'overBudget')
})

test('statistics are read up to some megabytes, and no further', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(a, b); CREATE INDEX good ON t(a); CREATE INDEX bad ON t(b); ANALYZE')
  for (const [megabytes, index] of [
    [3, /good/],
    [5, /bad/],
  ] as const) {
    exec(connection, 'DELETE FROM sqlite_stat1')
    exec(connection, `INSERT INTO sqlite_stat1 SELECT 't', NULL, hex(zeroblob(5000)) FROM (${count(100 * megabytes)})`)
    exec(connection, "INSERT INTO sqlite_stat1 VALUES ('t', 'good', '1000 1'), ('t', 'bad', '1000 1000')")
    replicate(database)
    t.regex(query(database.connect(), 'EXPLAIN QUERY PLAN SELECT * FROM t WHERE a = 1 AND b = 1').join(), index)
    t.like(await execOnWorker(connection, 'ANALYZE sqlite_schema'), { kind: 'done' })
  }
})

test('a search through the paths of a damaged R*Tree has its budget, though all nodes are in memory', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 50 })
  t.teardown(() => engine.close())
  await execOnWorker(connection, 'CREATE VIRTUAL TABLE r USING rtree(id, a, b)')
  replicate(database)
  const nodeBytes = Number((await queryOnWorker(connection, 'SELECT length(data) FROM r_node'))[0]![0])
  const node = (depth: number, children: number[], row?: number): string => {
    const bytes = Buffer.alloc(nodeBytes)
    const cells = row === undefined ? children : [...children, row]
    bytes.writeUInt32BE((depth << 16) | cells.length)
    for (const [i, id] of cells.entries()) {
      bytes.writeBigInt64BE(BigInt(id), 4 + 16 * i)
      for (const at of [12, 16]) bytes.writeFloatBE(id === row ? 100 : 0, at + 16 * i)
    }
    return `x'${bytes.toString('hex')}'`
  }
  // Each node points to all three of the next level, and has a row by which a join keeps it in memory.
  const levels = 20
  const ids = Array.from({ length: 3 * levels }, (_, i) => 3 + i)
  const below = (id: number): number[] => ids.filter((other) => Math.floor(other / 3) === Math.floor(id / 3) + 1)
  for (const sql of [
    `UPDATE r_node SET data = ${node(levels, below(1))}`,
    `INSERT INTO r_node VALUES ${ids.map((id) => `(${id}, ${node(0, below(id), 1000 + id)})`).join()}`,
    `INSERT INTO r_rowid VALUES ${ids.map((id) => `(${1000 + id}, ${id})`).join()}`,
  ])
    await execOnWorker(connection, sql)
  replicate(database)
  const [tables, keys] = [ids.map((id) => `r r${id}`), ids.map((id) => `r${id}.id = ${1000 + id}`)]
  const search = `SELECT r.id FROM ${tables.join(' CROSS JOIN ')} CROSS JOIN r WHERE ${keys.join(' AND ')} AND r.a < 5`
  t.throws(() => query(connection, search), { message: 'overBudget' })
})

test('statistics for which there is no memory shut nobody out', async (t) => {
  const { engine, database, connection } = open({ sqlMemoryBytesMax: 16 << 20 })
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(a); ANALYZE')
  await execOnWorker(connection, "INSERT INTO sqlite_stat1 VALUES ('t', NULL, zeroblob(20000000))")
  replicate(database)
  const other = database.connect()
  t.deepEqual(await queryOnWorker(other, 'SELECT count(*) FROM sqlite_stat1'), [[1n]])
  t.like(await execOnWorker(other, 'ANALYZE sqlite_schema'), { kind: 'done' })
  t.like(await execOnWorker(other, 'DELETE FROM sqlite_stat1'), { kind: 'done' })
})

test('nor do those with a default that is longer than what is read of them', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(a); ANALYZE; PRAGMA writable_schema = ON')
  const text = "format('CREATE TABLE sqlite_stat1(tbl, idx, stat DEFAULT %Q)', hex(zeroblob(2200000)))"
  await execOnWorker(connection, `UPDATE sqlite_schema SET sql = ${text} WHERE name = 'sqlite_stat1'`)
  replicate(database)
  t.deepEqual(await queryOnWorker(database.connect(), 'SELECT count(*) FROM t'), [[0n]])
})

test('a trigger that aborts with the words of a lost transaction ends only its statement', (t) => {
  const { engine, connection } = open({ transactionBytesMax: 128 * 1024 })
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(x); CREATE TABLE report(words)')
  const tooBig = t.throws(() => exec(connection, `INSERT INTO t SELECT zeroblob(3000) FROM (${count(50)})`))
  exec(connection, 'CREATE TRIGGER refuse BEFORE INSERT ON report BEGIN SELECT RAISE(ABORT, new.words); END')
  exec(connection, 'BEGIN; INSERT INTO t VALUES (1)')
  for (const message of ['disk I/O error', tooBig.message]) {
    t.throws(() => exec(connection, `INSERT INTO report VALUES ('${message}')`), { message: `1811 ${message}` })
    t.true(connection.inTransaction, message)
  }
  t.deepEqual(query(connection, 'SELECT x FROM t'), [[1n]])
})

test('a transaction that was too big does not end a later one', (t) => {
  const { engine, connection } = open({ transactionBytesMax: 128 * 1024 })
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(x)')
  // Prepared before, which forgets the last error. The read leaves the loop without one of its own.
  const writes = ['BEGIN', 'INSERT INTO t VALUES (1)'].map((sql) => prepared(connection, sql))
  const read = prepared(connection, `SELECT length(${longBlob})`)
  t.throws(() => exec(connection, `INSERT INTO t SELECT zeroblob(3000) FROM (${count(50)})`), { message: /too big/ })
  for (const write of writes) t.is(write.execute().kind, 'done')
  t.is(read.rows(new RowsBuffer()).kind, 'overBudget')
  t.true(connection.inTransaction)
})

for (const begin of ['', 'BEGIN'])
  for (const isOnWorker of [false, true])
    test(`a write to FTS5 of about the largest size is whole or refused: "${begin}", on a worker: ${isOnWorker}`, async (t) => {
      const outcomes = new Set<string>()
      // At one of these the limit is met only by what FTS5 writes when the statement's savepoint is released.
      for (let rows = 12; rows < 20; rows++) {
        const { engine, database, connection } = open({ transactionBytesMax: 256 * 1024 })
        t.teardown(() => engine.close())
        exec(
          connection,
          `PRAGMA cache_size = 4; CREATE VIRTUAL TABLE t USING fts5(id, k, v); CREATE TABLE door(k, v);
          CREATE TRIGGER g BEFORE INSERT ON door BEGIN INSERT INTO t(k, v) VALUES (new.k, new.v); SELECT RAISE(IGNORE); END; ${begin}`,
        )
        replicate(database)
        const values = `SELECT 4 * i, zeroblob(14400) FROM (${count(rows)})`
        // In a transaction it has one if it might yield a row.
        const sql = begin === '' ? `INSERT INTO t(k, v) ${values}` : `INSERT INTO door ${values} RETURNING k`
        const insert = connection.prepare(Buffer.from(sql)).statement!
        let outcome = isOnWorker ? await insert.executeOnWorker() : insert.execute()
        if (outcome.kind === 'overBudget') outcome = await insert.executeOnWorker() // for the COMMIT around it
        replicate(database)
        outcomes.add(outcome.kind === 'error' ? outcome.message.slice(0, 19) : outcome.kind)
        t.deepEqual(query(connection, 'SELECT count(*) FROM t'), [[BigInt(outcome.kind === 'done' ? rows : 0)]])
      }
      t.deepEqual([...outcomes], ['done', 'transaction too big'])
    })

test('after a write to an R-Tree has failed, the next read is not of that time', (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE VIRTUAL TABLE r USING rtree(id, low, high); CREATE TABLE t(x)')
  exec(connection, 'BEGIN; INSERT INTO r VALUES (1, 1, 2)')
  t.throws(() => exec(connection, 'INSERT OR ROLLBACK INTO r VALUES (2, 2, 1)'), { message: /constraint/ })
  exec(database.connect(), 'INSERT INTO t VALUES (1)')
  replicate(database)
  t.deepEqual(query(connection, 'SELECT x FROM t'), [[1n]])
})

test('an ATTACH or DETACH that is too much for the loop ends on a worker', async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  const name = "'n' || length(hex(zeroblob(100000)))"
  for (const sql of [`ATTACH '' AS ${name}`, `DETACH ${name}`]) {
    t.throws(() => exec(connection, sql), { message: 'overBudget' })
    t.is((await execOnWorker(connection, sql)).kind, 'done')
  }
})

test("a worker's write beside FTS5 says its own changes", async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE VIRTUAL TABLE texts USING fts5(x)')
  await execOnWorker(connection, `INSERT INTO texts ${count(5)}`)
  t.deepEqual(query(connection, 'SELECT changes(), last_insert_rowid()'), [[5n, 5n]])
})

test('a read for which a temporary FTS5 table writes does not cost the transaction', (t) => {
  const { engine, connection } = open({ statementBudgetMs: 1 })
  t.teardown(() => engine.close())
  exec(connection, 'CREATE VIRTUAL TABLE temp.texts USING fts5(x)')
  exec(connection, 'CREATE VIRTUAL TABLE temp.words USING fts5vocab(texts, row)')
  exec(connection, "BEGIN; INSERT INTO texts (texts, rank) VALUES ('pgsz', 64)")
  exec(connection, `INSERT INTO texts SELECT group_concat('word' || i) FROM (${count(10_000)})`)
  t.notThrows(() => query(connection, 'SELECT count(*) FROM words'))
  t.true(connection.inTransaction)
})

test('a long search for a pattern is left to a worker, and so are a few that are less long', async (t) => {
  const { engine, connection } = open({ statementBudgetMs: 1 })
  t.teardown(() => engine.close())
  const [text, pattern] = ['hex(zeroblob(1000))', 'hex(zeroblob(500))']
  const calls = ['like', 'glob', 'ltrim', 'instr', 'unhex'].map((name) => `${name}(${text}, ${pattern})`)
  for (const call of [...calls, `replace(${text}, ${pattern}, '')`]) {
    t.throws(() => query(connection, `SELECT ${call}`), { message: 'overBudget' })
    t.is((await queryOnWorker(connection, `SELECT ${call}`)).length, 1)
  }
  const few = `SELECT hex(zeroblob(2000)) LIKE '%' || hex(zeroblob(100)) || i FROM (${count(30)})`
  t.throws(() => query(connection, few), { message: 'overBudget' })
  exec(connection, 'BEGIN; CREATE TABLE t(x TEXT COLLATE NOCASE UNIQUE)')
  t.regex(query(connection, "EXPLAIN QUERY PLAN SELECT x FROM t WHERE x LIKE 'a%'")[0]![3] as string, /^SEARCH/)
})

test('so are a long patch of JSON, a long text for MATCH, and the sums of dbstat; short ones are not', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 10_000 })
  t.teardown(() => engine.close())
  exec(connection, "BEGIN; CREATE VIRTUAL TABLE texts USING fts5(x); INSERT INTO texts VALUES ('a')")
  exec(connection, 'CREATE VIRTUAL TABLE old USING fts4(x); COMMIT')
  replicate(database)
  const object = (keys: number) => `'${JSON.stringify({ ...Array<number>(keys).fill(1) })}'`
  const queries = (size: number) => [
    `SELECT json_patch(${object(size)}, ${object(size)})`,
    `SELECT jsonb_patch('{}', ${object(size)})`,
    `SELECT json_pretty(${object(size)})`,
    `SELECT json_pretty(${object(20)}, '${' '.repeat(size)}')`,
    `SELECT x FROM texts WHERE texts MATCH '${'a '.repeat(size)}' ORDER BY rank`,
    `SELECT count(*) FROM old WHERE old MATCH '${'.""'.repeat(size)}'`,
  ]
  for (const sql of queries(20)) t.is(query(connection, sql).length, 1)
  for (const sql of [...queries(1200), "SELECT pgsize FROM dbstat('main', TRUE) WHERE name = 'texts_data'"]) {
    t.throws(() => query(connection, sql), { message: 'overBudget' }, sql.slice(0, 40))
    t.is((await queryOnWorker(connection, sql)).length, 1)
  }
  t.is(query(connection, "SELECT pgsize FROM dbstat WHERE name = 'texts_data'").length, 1)
})

test('so are a column behind a huge value, the check of a large database, and a frequent word of FTS4', async (t) => {
  const { engine, database, connection } = open({ statementBudgetMs: 10_000 })
  t.teardown(() => engine.close())
  const write = async (sql: string): Promise<void> => {
    t.deepEqual(await execOnWorker(connection, sql), { kind: 'done' })
    replicate(database)
  }
  await write('CREATE TABLE files(id INTEGER PRIMARY KEY, data, name)')
  await write("CREATE VIRTUAL TABLE texts USING fts4(x, content='')")
  const queries = [
    'SELECT max(name) FROM files',
    'PRAGMA quick_check(files)',
    "SELECT 1 FROM texts WHERE x MATCH 'the NEAR end' LIMIT 1",
  ]
  await write("INSERT INTO files VALUES (1, zeroblob(1000000), 'small')")
  await write(`INSERT INTO texts(docid, x) SELECT i, 'the end' FROM (${count(2000)})`)
  for (const sql of queries) t.is(query(connection, sql).length, 1)
  await write("INSERT INTO files VALUES (2, zeroblob(40000000), 'huge')")
  await write(`INSERT INTO texts(docid, x) SELECT 2000 + i, 'the end' FROM (${count(60_000)})`)
  for (const sql of queries) {
    t.throws(() => query(connection, sql), { message: 'overBudget' }, sql)
    t.is((await queryOnWorker(connection, sql)).length, 1)
  }
  // Nor is its list merged on the loop, and nothing stays of the attempt.
  const optimize = "INSERT INTO texts(texts) VALUES ('optimize')"
  t.throws(() => exec(connection, optimize), { message: 'overBudget' })
  await write(optimize)
  t.deepEqual(await queryOnWorker(connection, "SELECT count(*) FROM texts WHERE x MATCH 'the NEAR end'"), [[62_000n]])
})

test('no client chooses where the process keeps temporary files', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  // SQLite asks the VFS whether there is such a directory.
  engine.database('/var')
  t.throws(() => exec(connection, "PRAGMA temp_store_directory = '/var'"), { code: 'NOT_AUTHORIZED' })
})

test('VACUUM is known behind the byte order mark of a file', async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  t.deepEqual(await execOnWorker(connection, '\ufeffVACUUM'), { kind: 'done' })
})

test('a write whose commit fails has changed no rows, on a worker as on the loop', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE p(id PRIMARY KEY); CREATE TABLE c(p REFERENCES p DEFERRABLE INITIALLY DEFERRED)')
  replicate(database)
  const orphans = 'INSERT INTO c VALUES(1), (2)'
  const counts = 'SELECT changes(), total_changes()'
  t.throws(() => exec(connection, orphans), { message: /FOREIGN KEY/ })
  t.deepEqual(query(connection, counts), [[0n, 0n]])
  t.like(await execOnWorker(connection, orphans), { kind: 'error', code: 787 })
  t.deepEqual(query(connection, counts), [[0n, 0n]])
})

test('an error that quotes a long value is cut, between two characters', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  for (const first of ['x', 'xx', 'xxx']) {
    const { message } = t.throws(() => query(connection, `SELECT json_extract('1', '${first}${'€'.repeat(20_000)}')`))
    t.true(Buffer.byteLength(message) < 17 * 1024)
    t.regex(message, /^1 bad JSON path: 'x+€+…$/)
  }
})

for (const begin of ['BEGIN', 'BEGIN IMMEDIATE'])
  test(`after ${begin} a write prefers a worker if it has not seen the schema, which may have a new trigger`, (t) => {
    const { engine, database, connection } = open()
    t.teardown(() => engine.close())
    const other = database.connect()
    exec(connection, 'CREATE TABLE t(v)')
    const insert = connection.prepare(Buffer.from('INSERT INTO t VALUES(1)')).statement!
    for (const [author, trigger] of [
      [other, 'TRIGGER a'],
      [connection, 'TRIGGER b'],
      [connection, 'TEMP TRIGGER c'],
    ] as const) {
      exec(author, `CREATE ${trigger} AFTER INSERT ON t BEGIN SELECT 1; END`)
      exec(connection, begin)
      t.true(insert.prefersWorker, trigger)
      t.true(insert.prefersWorker, 'also when the old schema is forgotten')
      t.is(connection.isReading, begin !== 'BEGIN')
      t.is(insert.execute().kind, 'done')
      t.false(insert.prefersWorker, trigger)
      exec(connection, 'COMMIT')
    }
  })

test('a write in a transaction has a budget if its next values may give it another plan', async (t) => {
  const { engine, connection } = open({ statementBudgetMs: 1 })
  t.teardown(() => engine.close())
  await execOnWorker(connection, 'CREATE TABLE t(k, state, v)')
  await execOnWorker(connection, "CREATE UNIQUE INDEX live ON t(k) WHERE state = 'live'")
  await execOnWorker(connection, `INSERT INTO t SELECT i, 'gone', 0 FROM (${count(300_000)})`)
  exec(connection, 'BEGIN IMMEDIATE')
  const update = connection.prepare(Buffer.from('UPDATE t SET v = 1 WHERE k = 7 AND state = ?')).statement!
  update.bind(encodeParameters(['live'], 1), 0, 1, 0)
  t.is((await update.executeOnWorker()).kind, 'done')
  update.bind(encodeParameters(['gone'], 1), 0, 1, 0)
  t.true(update.prefersWorker)
  t.is(update.execute().kind, 'overBudget')
  t.is((await update.executeOnWorker()).kind, 'done')
  t.deepEqual(await queryOnWorker(connection, 'SELECT k FROM t WHERE v'), [[7n]])
  t.true(connection.inTransaction)
})

test('a write that joins lists of values prefers a worker: their lengths multiply', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(v)')
  const prefersWorker = (rows: string): boolean =>
    connection.prepare(Buffer.from(`WITH d(i) AS (VALUES(0), (1), (2)) INSERT INTO t ${rows}`)).statement!.prefersWorker
  t.true(prefersWorker('SELECT a.i FROM d a, d b, d c'))
  t.false(prefersWorker('SELECT i FROM d UNION ALL SELECT i FROM d RETURNING v'))
})

test('so do the terms of ORs over unique keys, in a join and in triggers that fire each other', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  const numbers = (length: number): number[] => Array.from({ length }, (_, i) => i)
  const oneOfKeys = (table: string): string => `(${table}.a = 1 OR ${table}.b = 2 OR ${table}.c = 3)`
  exec(connection, 'BEGIN; CREATE TABLE t(v); CREATE TABLE u(a UNIQUE, b UNIQUE, c UNIQUE)')
  const join = (tables: number): string => {
    const names = numbers(tables).map((i) => `u${i}`)
    return `INSERT INTO t SELECT count(*) FROM u ${names.join(' CROSS JOIN u ')} WHERE ${names.map(oneOfKeys).join(' AND ')}`
  }
  t.false(prepared(connection, join(2)).prefersWorker)
  t.true(prepared(connection, join(20)).prefersWorker)
  const deletion = `DELETE FROM u WHERE ${oneOfKeys('u')}`
  for (const i of numbers(4)) exec(connection, `CREATE TRIGGER again${i} BEFORE DELETE ON u BEGIN ${deletion}; END`)
  t.true(prepared(connection, deletion).prefersWorker)
})

// Serial: it holds the process.
test.serial(
  'a statement without end that gets the loop all the same, and no budget, fails with its transaction',
  async (t) => {
    const { engine, database, connection } = open({ statementBudgetMs: 1 })
    t.teardown(() => engine.close())
    await execOnWorker(connection, 'CREATE TABLE t(v)')
    replicate(database)
    // With a virtual table there is no trial, and a read counts as a write.
    const read = `${endless} WHERE EXISTS (SELECT 1 FROM pragma_compile_options)`
    for (const sql of [`INSERT INTO t ${read}`, read]) {
      for (const first of ['BEGIN', 'INSERT INTO t VALUES (1)']) await execOnWorker(connection, first)
      t.throws(() => exec(connection, sql), { message: /^18 .* held the node's event loop/ })
      t.false(connection.inTransaction)
      t.deepEqual(await queryOnWorker(connection, 'SELECT count(*) FROM t'), [[0n]])
    }
  },
)

// Serial, too.
test.serial('one of few steps does not, however long its functions take', async (t) => {
  const workedUs = (): number => process.threadCpuUsage().user
  const call = (): void => {
    for (const endUs = workedUs() + 50_000; workedUs() < endUs;);
  }
  const functions = [{ name: 'slow', arguments: 0, flags: 0, call }]
  const { engine, connection } = open({ statementBudgetMs: 1, functionMsMax: 60_000, functions })
  t.teardown(() => engine.close())
  for (const first of ['BEGIN', 'CREATE TABLE t(v)']) await execOnWorker(connection, first)
  t.notThrows(() => exec(connection, `INSERT INTO t VALUES ${Array(45).fill('(slow())').join()}`))
})

test('an ATTACH or a DETACH that goes through rows for its name needs a worker, and no other', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  for (const words of ["ATTACH '' AS", 'DETACH']) {
    t.true(prepared(connection, `${words} (SELECT max(compile_options) FROM pragma_compile_options)`).needsWorker)
    t.false(prepared(connection, `${words} other`).needsWorker)
  }
})

test('a write with a list of hundreds of values prefers a worker, one with some does not', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TABLE t(v)')
  const prefersWorker = (sql: string): boolean => connection.prepare(Buffer.from(sql)).statement!.prefersWorker
  for (const length of [20, 400]) {
    t.is(prefersWorker(`DELETE FROM t WHERE rowid IN (${Array(length).fill('?').join()})`), length > 20)
    t.is(prefersWorker(`INSERT INTO t VALUES ${Array(length).fill('(?)').join()}`), length > 20)
  }
})

const outcomeOf = (connection: Connection, sql: string): string =>
  connection.prepare(Buffer.from(sql)).statement!.execute().kind
const fill = (table: string, pages: number): string =>
  `INSERT INTO ${table} SELECT zeroblob(4000) FROM (${count(pages)})`

test('a large table is not freed on the loop by a program that did not show it', async (t) => {
  const { engine, database, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, "CREATE VIRTUAL TABLE words USING fts5(w, content='')")
  const emptying = "INSERT INTO words(words) VALUES('delete-all')"
  t.is(outcomeOf(connection, emptying), 'done')
  const drop = connection.prepare(Buffer.from('DROP TABLE IF EXISTS t')).statement!
  await execOnWorker(database.connect(), 'CREATE TABLE t AS SELECT zeroblob(40000000)')
  t.false(drop.hasLongStep)
  t.is(drop.execute().kind, 'overBudget')
  t.is(outcomeOf(connection, emptying), 'overBudget')
  t.is((await drop.executeOnWorker()).kind, 'done')
  t.deepEqual(query(connection, "SELECT name FROM sqlite_schema WHERE name = 't'"), [])
})

for (const mode of ['FULL', 'INCREMENTAL'])
  test(`pages that auto_vacuum = ${mode} moves are moved by a worker`, async (t) => {
    const { engine, database, connection } = open()
    t.teardown(() => engine.close())
    for (const sql of [`PRAGMA auto_vacuum = ${mode}`, 'VACUUM', 'CREATE TABLE t(v)', fill('t', 600)]) {
      await execOnWorker(connection, sql)
      replicate(database)
    }
    exec(connection, 'BEGIN; DROP TABLE t')
    t.is(connection.hasWrittenMuch, mode === 'FULL')
    t.true(connection.prepare(Buffer.from('PRAGMA incremental_vacuum')).statement!.needsWorker)
    exec(connection, 'ROLLBACK')
    t.is(outcomeOf(connection, 'DROP TABLE t'), mode === 'FULL' ? 'overBudget' : 'done')
  })

test('a large temporary table is emptied, and its changes are undone, by a worker', async (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE TEMP TABLE t(v)')
  for (const pages of [10, 600]) {
    exec(connection, 'BEGIN')
    t.false(connection.hasWrittenMuch)
    await execOnWorker(connection, fill('t', pages))
    t.is(connection.hasWrittenMuch, pages > 10)
    t.is(connection.prepare(Buffer.from('DELETE FROM t')).statement!.hasLongStep, pages > 10)
    await execOnWorker(connection, 'COMMIT')
  }
  t.is(outcomeOf(connection, 'DROP TABLE t'), 'overBudget')
  t.deepEqual(await queryOnWorker(connection, 'SELECT count(*) FROM t'), [[610n]])

  // Whose first write to `main` would find a view too old.
  const list = `INSERT INTO t VALUES ${Array(400).fill('(1)').join()}`
  exec(connection, `BEGIN; ${list}`)
  t.false(connection.prepare(Buffer.from(list)).statement!.needsWorker)
  await execOnWorker(connection, 'SAVEPOINT s')
  t.false(connection.isReading)
})

test('to drop a virtual table of a large database is a long step, as for any table', (t) => {
  const { engine, connection } = open()
  t.teardown(() => engine.close())
  exec(connection, 'CREATE VIRTUAL TABLE f USING fts5(v UNINDEXED)')
  const drop = connection.prepare(Buffer.from('DROP TABLE f')).statement!
  t.false(drop.hasLongStep)
  exec(connection, `INSERT INTO f SELECT zeroblob(40000) FROM (${count(900)})`)
  t.true(drop.hasLongStep)
})
