/**
 * Handles without sockets: a request runs within its call until it waits, so that a test can say what happens at exactly that
 * point, which is luck for a client.
 */
import test, { type ExecutionContext } from 'ava'
import { mock } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { connect } from '../../lib/client/client.js'
import { entryFromParts, entryTypeCode } from '../../lib/codec/log-entry.js'
import { DqliteError } from '../../lib/errors.js'
import { dial as dialTcp, type Dial } from '../../lib/network/dial.js'
import { Batch } from '../../lib/node/batch.js'
import type { DatabaseHandle } from '../../lib/node/database-handle.js'
import type { Client } from '../../lib/node/handlers.js'
import { KeptAnswers } from '../../lib/node/kept-answers.js'
import { StateMachine } from '../../lib/node/state-machine.js'
import { Request, send } from '../support/handle-request.js'
import { startServer, until, WireClient } from '../support/wire.js'

const none = new Uint8Array()
const notLeader = '10250 not leader'
const lost = '10506 leadership lost'
const numbers = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 1000) SELECT n FROM c'

function sendBatch(handle: DatabaseHandle, ...texts: string[]): Request {
  const request = new Request()
  const statements = texts.map((sql) => ({ isQuery: false, sql: Buffer.from(sql), params: 0, paramsBytes: 0 }))
  new Batch(request as unknown as Client, handle, statements, none, new KeptAnswers(Infinity)).start()
  return request
}

const exec = (handle: DatabaseHandle, sql: string): Promise<string> => send(handle, sql).ended()

/** A table `a` with the row 1, and three handles. */
async function start(t: ExecutionContext, limits: Parameters<typeof startServer>[0] = {}) {
  const server = await startServer(limits, { statementBudgetMs: 10_000 })
  t.teardown(() => server.close())
  const { executor, replicator } = server
  const [one, two, three] = [executor.open('test'), executor.open('test'), executor.open('test')]
  await exec(one, 'CREATE TABLE a(x UNIQUE); INSERT INTO a VALUES(1)')
  const committed = async (): Promise<unknown> =>
    (await WireClient.open(server)).value('SELECT group_concat(x) FROM (SELECT x FROM a LIMIT 9)')
  return { server, executor, replicator, one, two, three, committed }
}

/** `sql` is run by a worker. Resolves when `meanwhile` was called, after the worker has ended and before the handle knows. */
function endsOnWorker(handle: DatabaseHandle, sql: string, meanwhile: () => unknown): Promise<Request> {
  const statement = handle.connection.prepare(Buffer.from(sql)).statement!
  const executeOnWorker = statement.executeOnWorker.bind(statement)
  const request = new Request()
  return new Promise((resolve) => {
    statement.execute = () => ({ kind: 'overBudget' })
    statement.executeOnWorker = async () => {
      const outcome = await executeOnWorker()
      await meanwhile()
      resolve(request)
      return outcome
    }
    handle.exec(request, statement, none, 0, 0)
  })
}

// ------------------------------------------------------------------------------------------ what an answer waits for

const fromWhatIsNotThere = [
  ['SELECT * FROM b', 'prepare'],
  ['SELECT * FROM b', 'querySql'],
  ['DELETE FROM a WHERE x = 7; BEGIN', 'execSql'],
  ['DELETE FROM a WHERE x = 7; SELECT 1 WHERE 0', 'execSql'],
] as const

test('what is missing is not told before that is committed, whatever follows in the text', async (t) => {
  const { executor, replicator, one } = await start(t)
  await exec(one, 'CREATE TABLE b(x); INSERT INTO a VALUES(7)')
  replicator.auto = false
  send(one, 'DROP TABLE b; DELETE FROM a WHERE x = 7')
  await until(() => replicator.holds === 1)
  const requests = fromWhatIsNotThere.map(([sql, how]) => send(executor.open('test'), sql, how))
  await replicator.loseLeadership()
  // The last has written nothing, and its query has not begun.
  t.deepEqual(await Promise.all(requests.map((request) => request.ended())), [lost, lost, lost, notLeader])
})

test('that a text compiles waits for a change of the schema, and for no rows', async (t) => {
  const { executor, replicator, one, two } = await start(t)
  const prepare = (table: string): Request => send(executor.open('test'), `SELECT * FROM ${table}`, 'prepare')
  await exec(two, 'BEGIN; CREATE TABLE never(x)')
  await two.close()
  replicator.auto = false
  for (const [table, sql] of Object.entries({
    b: 'CREATE TABLE b(x)',
    c: 'BEGIN; ALTER TABLE b RENAME TO c; INSERT INTO c VALUES(1); COMMIT',
    d: "PRAGMA writable_schema = 1; INSERT INTO sqlite_schema VALUES('view', 'd', 'd', 0, 'CREATE VIEW d AS SELECT 1')",
  })) {
    send(executor.open('test'), 'BEGIN IMMEDIATE; INSERT INTO a VALUES(NULL); COMMIT')
    await until(() => replicator.holds === 1)
    t.is(prepare('a').outcome, 'ok', sql)
    send(one, sql)
    send(executor.open('test'), 'INSERT INTO a VALUES(NULL)')
    await until(() => replicator.holds === 3)
    const held = prepare(table)
    t.is(held.outcome, undefined, sql)
    replicator.commit()
    t.is(held.outcome, 'ok', sql)
  }
})

test('also for one that a worker has committed, of which the loop has not heard', async (t) => {
  const { replicator, one, two } = await start(t)
  replicator.auto = false
  let held: Request | undefined
  await endsOnWorker(one, 'CREATE TABLE b(x)', () => (held = send(two, 'SELECT * FROM b', 'prepare')))
  await until(() => replicator.holds === 2 || held!.outcome !== undefined)
  t.is(held!.outcome, undefined)
  replicator.commit()
  t.is(held!.outcome, 'ok')
})

test('a transaction sees what its text has written before it, also beside a worker that has committed', async (t) => {
  const { replicator, one, two } = await start(t)
  replicator.auto = false
  // While a worker compiles the long one, another client gets the turn.
  const text = send(one, `INSERT INTO a VALUES(2); BEGIN; SELECT 1 FROM a WHERE x = '${'x'.repeat(40_000)}'`)
  await endsOnWorker(two, 'INSERT INTO a VALUES(3)', async () => {
    await until(() => replicator.holds === 1)
    replicator.auto = true
    replicator.commit()
  })
  t.is(await text.ended(), 'ok')
  t.is(await exec(one, 'SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM a WHERE x = 2)'), 'ok')
})

test('or beside one whose rows wait for that very commit', async (t) => {
  const { replicator, one, two } = await start(t)
  replicator.auto = false
  const [long, large] = ['x'.repeat(40_000), 'x'.repeat(100_000)]
  // It is kept at its compiler until the other one is between two batches.
  const prepareOnWorker = one.connection.prepareOnWorker.bind(one.connection)
  one.connection.prepareOnWorker = async (...given) => {
    await until(() => replicator.holds === 1)
    return prepareOnWorker(...given)
  }
  const text = send(
    one,
    `INSERT INTO a VALUES(2); BEGIN; SELECT '${long}' WHERE NOT EXISTS (SELECT 1 FROM a WHERE x = 2)`,
  )
  send(two, `INSERT INTO a VALUES('${large}1'), ('${large}2'), ('${large}3') RETURNING x`, 'querySql')
  await until(() => replicator.holds === 2)
  replicator.commit()
  t.is(await text.ended(), 'ok')
})

test('a text that has only seen what is in flight is told that nothing has happened when leadership is lost', async (t) => {
  const { replicator, one, two, three } = await start(t)
  replicator.auto = false
  send(three, 'INSERT INTO a VALUES(2)')
  const text = send(one, `DELETE FROM a WHERE x = 9; INSERT INTO a VALUES('${'x'.repeat(40_000)}')`)
  send(two, 'BEGIN IMMEDIATE')
  await until(() => one.lane.writersQueued === 1)
  await replicator.loseLeadership()
  t.is(await text.ended(), notLeader)
})

for (const how of ['refused', 'interrupted'])
  test(`a text that has copied rows in flight is not ${how} before they are committed`, async (t) => {
    const { replicator, one, two, three } = await start(t)
    replicator.auto = false
    send(three, 'INSERT INTO a VALUES(2)')
    // The long one is compiled by a worker, so another client gets the turn before it.
    const text = send(one, `CREATE TEMP TABLE copy AS SELECT * FROM a; INSERT INTO a VALUES('${'x'.repeat(40_000)}')`)
    send(two, 'BEGIN IMMEDIATE')
    await until(() => one.lane.writersQueued === 1)
    if (how === 'refused') one.lane.refuseQueued()
    else t.false(one.interrupt())
    t.is(text.outcome, undefined, 'its next request could read the copy')
    one.lane.refuseQueued()
    replicator.commit()
    t.is(await text.ended(), notLeader)
  })

test('a query does not succeed by a table in flight that it names and does not read', async (t) => {
  const { replicator, one, two, three } = await start(t)
  replicator.auto = false
  send(one, 'CREATE TABLE b(x); CREATE VIRTUAL TABLE words USING fts5(x)')
  await until(() => replicator.holds === 1)
  const ask = (handle: DatabaseHandle, table: string) =>
    send(handle, `SELECT 1 ORDER BY (SELECT x FROM ${table})`, 'querySql')
  const requests = [ask(two, 'b'), ask(three, 'words')]
  await replicator.loseLeadership()
  for (const request of requests) t.not(await request.ended(), 'ok')
})

test('what is missing is not told by a leader that may be deposed', async (t) => {
  const { executor, replicator } = await start(t)
  replicator.mayAnswerRead = false
  for (const [sql, how] of fromWhatIsNotThere) {
    const request = send(executor.open('test'), sql, how)
    replicator.confirmed(new DqliteError('NOT_LEADER', 'not leader'))
    t.is(request.outcome, notLeader, sql)
  }
})

test('a transaction waits for what its view shows, and not for what others write afterwards', async (t) => {
  const { executor, replicator, one } = await start(t)
  replicator.auto = false
  const write = (): Request => send(executor.open('test'), 'INSERT INTO a VALUES(NULL)')
  const read = (): Request => send(one, 'SELECT x FROM a', 'querySql')
  // One after the other: none has the view of the one before.
  for (const begin of ['BEGIN', 'SAVEPOINT s', 'BEGIN; SELECT 1 WHERE 0']) {
    await exec(one, begin)
    write()
    const shown = replicator.lastIndex
    const first = read()
    write()
    t.is(first.outcome, undefined, begin)
    replicator.commit(shown)
    t.deepEqual([first.outcome, read().outcome, send(one, 'COMMIT').outcome], ['ok', 'ok', 'ok'], begin)
    replicator.commit()
  }
})

test('that others have written since is not told to it before they are committed', async (t) => {
  const { replicator, one, two } = await start(t)
  await exec(one, 'BEGIN; SELECT x FROM a WHERE x < 0')
  replicator.auto = false
  send(two, 'INSERT INTO a VALUES(2)')
  const write = send(one, 'INSERT INTO a VALUES(3)')
  t.is(write.outcome, undefined)
  replicator.commit()
  t.regex(await write.ended(), /^517 /)
})

test('nor has one the view of a transaction that was ended for the write-ahead log', async (t) => {
  const { replicator, one, two } = await start(t)
  await exec(one, 'BEGIN; SELECT x FROM a WHERE x < 0')
  one.endReading()
  t.regex(await exec(one, 'COMMIT'), /^9 /)
  replicator.auto = false
  send(two, 'INSERT INTO a VALUES(2)')
  await exec(one, 'BEGIN IMMEDIATE')
  t.is(send(one, 'SELECT x FROM a', 'querySql').outcome, undefined)
})

for (const table of ['fts5(x, y, z)', 'rtree(x, y, z)'])
  test(`a view that the compiling of ${table} opens may show what a worker has just committed`, async (t) => {
    const { replicator, one, two } = await start(t)
    await exec(one, `CREATE VIRTUAL TABLE v USING ${table}`)
    await exec(two, 'SELECT x FROM a WHERE x < 0; BEGIN')
    replicator.auto = false
    let read!: Request
    await endsOnWorker(one, 'INSERT INTO v VALUES(1, 2, 3)', () => (read = send(two, 'SELECT x FROM v')))
    await until(() => read.outcome !== undefined || replicator.holds === 2)
    t.is(read.outcome, undefined)
    replicator.commit()
    t.regex(await read.ended(), /rows yielded/)
  })

test('a write that comes again does not keep the turn while a thousand rows of it wait for the commits of others', async (t) => {
  const { replicator, one, two } = await start(t)
  const sql = `INSERT INTO a SELECT NULL FROM (${numbers}) RETURNING rowid`
  const first = Object.assign(new Request(), { part: () => true })
  one.querySql(first, Buffer.from(sql), none, 0, 0)
  await first.ended()
  replicator.auto = false
  send(two, 'INSERT INTO a VALUES(2)')
  const second = send(one, sql, 'querySql')
  t.true(one.lane.holder === undefined)
  replicator.commit(replicator.lastIndex - 1)
  t.is(second.outcome, undefined)
  replicator.commit()
  t.deepEqual([second.outcome, second.parts], ['ok', 0])
})

test('who leaves while rows wait for a commit is not sent them', async (t) => {
  const { replicator, one, two } = await start(t)
  replicator.auto = false
  const write = send(one, 'INSERT INTO a VALUES(2)')
  await exec(two, 'BEGIN')
  const read = send(two, numbers, 'querySql')
  await until(() => replicator.holds === 2)
  await two.close()
  replicator.commit()
  t.deepEqual([write.outcome, read.outcome, read.parts], ['ok', undefined, 0])
})

// ------------------------------------------------------------------------------------------ the outcome

test('a text of which a part is in the log has an unknown outcome when the rest is refused, or abandoned', async (t) => {
  const text = 'INSERT INTO a VALUES(2); BEGIN; UPDATE a SET x = x + length(zeroblob(200000)); COMMIT'
  for (const isAbandoned of [false, true]) {
    const { replicator, one } = await start(t)
    const request = send(one, text)
    await until(() => one.connection.isBusy)
    if (isAbandoned) await replicator.loseLeadership()
    else replicator.beginHandover()
    t.is(await request.ended(), lost)
  }
})

test('it is not refused in the middle for want of room', async (t) => {
  const { replicator, one } = await start(t)
  replicator.onCommand = () => (replicator.outOfRoom = 'no room')
  t.is(await exec(one, 'INSERT INTO a VALUES(2); INSERT INTO a VALUES(3)'), 'ok')
})

test('what a worker has committed for a client who has left enters the log, or is dropped', async (t) => {
  const { replicator, one, two, three, committed } = await start(t)
  await endsOnWorker(one, 'INSERT INTO a VALUES(2)', () => void one.close())
  t.is(await exec(two, 'INSERT INTO a VALUES(3)'), 'ok')
  await endsOnWorker(two, 'INSERT INTO a VALUES(4)', () => {
    void two.close()
    replicator.beginHandover()
  })
  await two.close()
  replicator.becomeLeader()
  replicator.handedOver()
  t.true(three.isClosed, 'it would write on top of that')
  await until(() => !three.lane.isVoid)
  t.is(await committed(), '1,2,3')
})

test('what it has committed for one who was told that nothing happened does not', async (t) => {
  const { replicator, one } = await start(t)
  const { lastIndex } = replicator
  const request = await endsOnWorker(one, 'INSERT INTO a VALUES(2)', () => void one.abandon())
  await one.close()
  t.deepEqual([request.outcome, replicator.lastIndex], [notLeader, lastIndex])
})

test('nothing is opened on a chain that is void, or while connections are closed for a lost leadership', async (t) => {
  const { executor, replicator, one } = await start(t)
  one.lane.voidTail()
  t.throws(() => executor.open('test'), { code: 'NOT_LEADER' })
  const losing = replicator.loseLeadership()
  t.throws(() => executor.open('other'), { code: 'NOT_LEADER' })
  await losing
})

test('a batch whose connection is closed between two statements is told that nothing happened', async (t) => {
  const { one, committed } = await start(t)
  const request = sendBatch(one, ...Array<string>(50_000).fill('REPLACE INTO a VALUES(2)'))
  await until(() => one.isIdle) // others have their turn
  one.lane.voidTail()
  t.is(await request.ended(), notLeader)
  await until(() => !one.lane.isVoid)
  t.is(await committed(), '1')
})

test('one whose COMMIT is in the log is told that nobody knows, as is a write when the node closes', async (t) => {
  for (const isBatch of [true, false]) {
    const { executor, replicator, one } = await start(t)
    replicator.auto = false
    const request = (isBatch ? sendBatch : send)(one, 'INSERT INTO a VALUES(2)')
    await until(() => replicator.holds === 1)
    await (isBatch ? replicator.loseLeadership() : executor.close())
    t.is(await request.ended(), lost)
  }
})

test('a batch of nothing is refused, and one whose answers cannot be kept is undone', async (t) => {
  const { one, committed } = await start(t)
  t.regex(await sendBatch(one).ended(), /^1 /)
  const execSql = one.execSql.bind(one)
  one.execSql = (batch, sql, ...rest) => {
    if (batch.isInBatch === true) batch.part({ byteLength: 2 ** 30 } as Uint8Array, () => undefined)
    execSql(batch, sql, ...rest)
  }
  t.regex(await sendBatch(one, 'INSERT INTO a VALUES(2)').ended(), /^18 /)
  t.is(await committed(), '1')
})

test('with a member of C dqlite no database is created with whose name that of another begins', async (t) => {
  const { executor, replicator } = await start(t)
  const create = (name: string): Promise<string> => exec(executor.open(name), 'CREATE TABLE IF NOT EXISTS b(x)')
  t.is(await create('t'), 'ok')
  replicator.leadsC = true
  t.regex(await create('te'), /^14 database "te" is not created/)
  t.deepEqual([await create('t'), await create('tests')], ['ok', 'ok'])
})

test('nor does one with a longer name overtake one that is being created', async (t) => {
  const { executor, replicator } = await start(t)
  replicator.leadsC = true
  const short = executor.open('db1')
  t.is(await exec(short, 'BEGIN; CREATE TABLE b(x); INSERT INTO b VALUES (zeroblob(20000000))'), 'ok')
  const long = executor.open('db10')
  t.regex(await exec(long, 'CREATE TABLE b(x)'), /^5 database "db10" is not created before "db1"/)
  t.deepEqual([await exec(short, 'COMMIT'), await exec(long, 'CREATE TABLE b(x)')], ['ok', 'ok'])
})

// ------------------------------------------------------------------------------------------ the turn

test('a write that cannot be bound, or that throws, gives the turn back', async (t) => {
  const { server, one, two } = await start(t, { busyTimeoutMs: 0 })
  const broken = (): never => {
    throw new Error('broken')
  }
  const malformed = (): never => {
    throw new DqliteError('SQLITE_ERROR', 'no values', { wire: 1 })
  }
  for (const [fault, outcome] of [
    [{ bind: malformed }, '1 no values'],
    [{ bind: () => 1 }, '1 bind parameters'],
    [{ rows: broken }, '10 leader exec failed'],
    [{ rows: () => ({ kind: 'overBudget' }), rowsOnWorker: async () => broken() }, '10 leader exec failed'],
  ] as const) {
    const request = new Request()
    const statement = one.connection.prepare(Buffer.from('DELETE FROM a')).statement!
    one.query(request, Object.assign(statement, fault), none, 0, 0)
    t.is(await request.ended(), outcome)
    t.is(await exec(two, 'INSERT INTO a VALUES(NULL)'), 'ok')
  }
  t.is(server.internalErrors.length, 2)
})

function noMemory(): never {
  throw new RangeError('Array buffer allocation failed')
}

test('an answer that cannot be sent when it is committed ends its own connection, and no other', async (t) => {
  const { one, two } = await start(t)
  const batch = Object.assign(sendBatch(one, 'INSERT INTO a VALUES(2)'), { answer: noMemory })
  t.is(await exec(two, 'INSERT INTO a VALUES(3)'), 'ok')
  t.is(await batch.ended(), 'aborted')
})

test('nor does the news of a lost leadership that cannot be sent keep others from theirs', async (t) => {
  const { one, two, replicator } = await start(t)
  replicator.auto = false
  const first = Object.assign(send(one, 'INSERT INTO a VALUES(2)'), { fail: noMemory })
  const second = send(two, 'INSERT INTO a VALUES(3)')
  await until(() => replicator.holds === 2)
  await replicator.loseLeadership()
  t.deepEqual([await first.ended(), await second.ended()], ['aborted', lost])
})

for (const [before, sql] of [
  ['SELECT 1', 'BEGIN IMMEDIATE'],
  ['BEGIN', 'INSERT INTO a VALUES(2)'],
] as const)
  test(`no transaction stays open after a ${sql} that has run, and cannot be answered`, async (t) => {
    const { one, two, committed } = await start(t)
    await send(one, before, 'querySql').ended()
    one.connection.writeResult = noMemory
    t.is(await exec(one, sql), 'aborted')
    t.is(await exec(two, 'INSERT INTO a VALUES(3)'), 'ok')
    t.is(await committed(), '1,3')
  })

test('a write whose rows cannot be sent is not left running when it gives the turn back', async (t) => {
  const { one, two, committed } = await start(t)
  const request = Object.assign(new Request(), { part: noMemory })
  const sql = 'INSERT INTO a VALUES(2), (3) RETURNING zeroblob(50000)'
  one.query(request, one.connection.prepare(Buffer.from(sql)).statement!, none, 0, 0)
  t.is(await request.ended(), '10 leader exec failed')
  t.is(await exec(two, 'INSERT INTO a VALUES(4)'), 'ok')
  t.is(await committed(), '1,2,3,4')
})

test('a writer that was refused for want of room does not get the turn later', async (t) => {
  const { server, replicator, one, two } = await start(t)
  await exec(one, 'BEGIN IMMEDIATE')
  const write = send(two, 'INSERT INTO a VALUES(2)')
  replicator.outOfRoom = 'no room'
  await exec(one, 'COMMIT')
  t.deepEqual([write.outcome, server.internalErrors], ['13 no room', []])
})

test.serial('writers for whom a turn of the loop had no time have a later one', async (t) => {
  const { one, two, three } = await start(t)
  await exec(one, 'BEGIN IMMEDIATE')
  const writes = [two, three].map((handle) => send(handle, 'INSERT INTO a VALUES(NULL)'))
  let nowMs = performance.now()
  performance.now = () => (nowMs += 3)
  try {
    send(one, 'COMMIT')
  } finally {
    Reflect.deleteProperty(performance, 'now')
  }
  t.is(one.lane.writersQueued, 1)
  for (const write of writes) t.is(await write.ended(), 'ok')
})

test('who comes while the lane of those who have left is being forgotten keeps it: there is one turn', async (t) => {
  const { executor, replicator, one, two, three } = await start(t)
  replicator.auto = false
  send(one, 'INSERT INTO a VALUES(2)')
  await Promise.all([one.close(), two.close(), three.close()])
  replicator.commit()
  const { lane } = executor.open('test')
  await turn()
  t.true(executor.open('test').lane === lane)
})

test('writers wait during a handover, and go on each time that it fails', async (t) => {
  const { replicator, one } = await start(t)
  for (const x of [2, 3]) {
    replicator.beginHandover()
    const write = send(one, `INSERT INTO a VALUES(${x})`)
    t.is(write.outcome, undefined)
    replicator.becomeLeader()
    replicator.handedOver()
    t.is(await write.ended(), 'ok')
  }
  replicator.beginHandover()
  const waiting = send(one, 'INSERT INTO a VALUES(4)')
  replicator.handedOver()
  t.is(waiting.outcome, notLeader)
  t.is(send(one, 'INSERT INTO a VALUES(4)').outcome, notLeader)
})

test('a leader that is to leave waits for rows that have begun, and begins no others unless it stays', async (t) => {
  for (const fate of ['stays', 'is interrupted', 'leaves'] as const) {
    const { executor, replicator, one, two } = await start(t, { rowsBatchBytes: 4096, drainMsMax: 60_000 })
    await exec(two, 'BEGIN')
    const left = executor.drain.before(async () => (fate === 'leaves' ? replicator.loseLeadership() : undefined))
    t.is(send(one, numbers, 'querySql').parts, 1)
    await exec(two, 'COMMIT')
    await turn()
    const late = send(two, numbers, 'querySql')
    if (fate === 'is interrupted') t.true(two.interrupt())
    await turn()
    t.like(late, { parts: 0, outcome: undefined })
    one.interrupt()
    await left
    await turn()
    if (fate === 'stays') t.like(late, { parts: 1, outcome: undefined })
    else t.like(late, { parts: 0, outcome: fate === 'leaves' ? notLeader : 'empty' })
  }
})

test('a COMMIT waits again if others have taken the room, and not for a client who has left', async (t) => {
  const { server, replicator, one, two, committed } = await start(t)
  for (const handle of [one, two]) {
    await exec(handle, `BEGIN; INSERT INTO a VALUES(${handle === one ? 2 : 3})`)
    replicator.pipelineEntriesMax = 0
    const commit = send(handle, 'COMMIT')
    t.false(handle.interrupt())
    replicator.commit()
    await turn()
    if (handle === two) await two.close()
    replicator.pipelineEntriesMax = 1000
    replicator.commit()
    if (handle === one) t.is(await commit.ended(), 'ok')
  }
  t.is(await committed(), '1,2')
  t.deepEqual(server.internalErrors, [])
})

test('writers that wait for the log to begin again go on after the commit, each time', async (t) => {
  const { replicator, one, two } = await start(t, { checkpointFrames: 10 })
  for (let i = 0; i < 2; i++) {
    replicator.auto = false
    send(one, `INSERT INTO a VALUES(zeroblob(${1_000_000 + i}))`)
    await until(() => replicator.holds === 1)
    const waiting = send(two, 'INSERT INTO a VALUES(NULL)')
    t.is(one.lane.writersQueued, 1)
    replicator.auto = true
    replicator.commit()
    t.is(await waiting.ended(), 'ok')
  }
})

test('the barrier starts nothing that was interrupted, and its failure is an answer', async (t) => {
  const { server, replicator, one, committed } = await start(t)
  replicator.needsBarrier = true
  const interrupted = send(one, 'INSERT INTO a VALUES(2)')
  t.true(one.interrupt())
  const next = send(one, 'INSERT INTO a VALUES(3)')
  replicator.barrierApplied()
  t.deepEqual([interrupted.outcome, await next.ended(), await committed()], ['empty', 'ok', '1,3'])
  replicator.needsBarrier = true
  replicator.barrier = () => Promise.reject(new DqliteError('NOT_LEADER', 'not leader'))
  t.is(await exec(one, 'SELECT 1'), notLeader)
  t.true(one.isIdle)
  t.deepEqual(server.internalErrors, [])
})

test('a request waits for its own barrier, not for the earlier one of a request that was interrupted', async (t) => {
  const { replicator, one } = await start(t)
  const barriers: (() => void)[] = []
  replicator.needsBarrier = true
  replicator.barrier = () => new Promise((resolve) => barriers.push(resolve))
  send(one, 'SELECT 1')
  t.true(one.interrupt())
  const next = send(one, 'SELECT 2 WHERE 0')
  barriers[0]!()
  await new Promise(setImmediate)
  t.false(one.isIdle, 'a follower may have shown more since')
  barriers[1]!()
  t.is(await next.ended(), 'ok')
})

// ------------------------------------------------------------------------------------------ INTERRUPT

test('INTERRUPT leaves a write and a COMMIT on a worker alone: SQLite would end their transaction', async (t) => {
  const { one, committed } = await start(t)
  await exec(one, 'BEGIN')
  for (const sql of ['INSERT INTO a VALUES(2)', 'COMMIT']) {
    const request = endsOnWorker(one, sql, () => undefined)
    t.false(one.interrupt())
    t.is(await (await request).ended(), 'ok')
  }
  t.is(await committed(), '1,2')
})

test('and a text of which a part is in the log, while the rest waits for its turn', async (t) => {
  const { replicator, one } = await start(t)
  replicator.auto = false
  replicator.pipelineEntriesMax = 1
  const text = send(one, 'INSERT INTO a VALUES(2); INSERT INTO a VALUES(3)')
  await until(() => one.lane.writersQueued === 1)
  t.false(one.interrupt())
  replicator.auto = true
  replicator.commit()
  t.is(await text.ended(), 'ok')
})

test('it ends rows that are held or not taken; their write is kept, and gives the turn back', async (t) => {
  for (const isHeld of [false, true]) {
    const { replicator, one, two } = await start(t)
    replicator.mayAnswerRead = !isHeld
    const write = send(one, `INSERT INTO a SELECT -n FROM (${numbers}) RETURNING x`, 'querySql')
    t.deepEqual([one.interrupt(), one.interrupt()], [true, false])
    replicator.confirmed()
    t.is(await write.ended(), 'empty')
    t.is(write.parts, isHeld ? 0 : 1)
    replicator.mayAnswerRead = true
    t.regex(await exec(two, 'INSERT INTO a VALUES(-1000)'), /UNIQUE/)
  }
})

test('one that a worker has begun is not committed on the loop when it is interrupted', async (t) => {
  const { one, two } = await start(t)
  const sql = `INSERT INTO a SELECT -n FROM (${numbers}) RETURNING x, zeroblob(1000)`
  const statement = one.connection.prepare(Buffer.from(sql)).statement!
  statement.rows = () => ({ kind: 'overBudget' })
  statement.reset = () => t.fail('that would commit')
  const write = new Request()
  one.query(write, statement, none, 0, 0)
  await until(() => write.parts === 1)
  t.true(one.interrupt())
  t.is(await write.ended(), 'empty')
  t.is(write.parts, 1)
  t.regex(await exec(two, 'INSERT INTO a VALUES(-1000)'), /UNIQUE/)
})

test('a write that has yielded rows is kept also if a worker makes the next ones', async (t) => {
  const { one, two } = await start(t)
  const sql = `INSERT INTO a SELECT -n FROM (${numbers}) RETURNING x`
  const statement = one.connection.prepare(Buffer.from(sql)).statement!
  const write = new Request()
  write.part = () => {
    statement.rows = () => ({ kind: 'overBudget' })
    return ++write.parts === 1
  }
  one.connection.interrupt = () => t.fail('SQLite would undo it')
  one.query(write, statement, none, 0, 0)
  t.true(one.interrupt())
  t.deepEqual([await write.ended(), write.parts], ['empty', 1])
  t.regex(await exec(two, 'INSERT INTO a VALUES(-1000)'), /UNIQUE/)
})

// ------------------------------------------------------------------------------------------ the limit of the WAL

test('the limit of the WAL ends no transaction that writes, and none that has not read', async (t) => {
  const { one, two, committed } = await start(t)
  await exec(one, 'BEGIN; INSERT INTO a VALUES(2)')
  await exec(two, 'BEGIN')
  const rows = send(one, numbers, 'querySql')
  for (const handle of [one, two]) handle.endReading()
  t.is(rows.outcome, undefined)
  one.interrupt()
  t.deepEqual([await exec(one, 'COMMIT'), await exec(two, 'COMMIT')], ['ok', 'ok'])
  t.is(await committed(), '1,2')
})

test('a query that it ends takes its transaction along; after one without, nothing is refused', async (t) => {
  const { one } = await start(t)
  for (const isInTransaction of [true, false]) {
    if (isInTransaction) await exec(one, 'BEGIN')
    const rows = send(one, `${numbers}, a`, 'querySql')
    one.endReading()
    t.regex(await rows.ended(), /^9 .*walFramesMax$/)
    t.deepEqual([one.connection.inTransaction, one.connection.isReading, one.mayHoldOthersUp], [false, false, false])
  }
  one.onAnswerSkipped()
  t.is(await exec(one, 'DELETE FROM a'), 'ok')
})

test('the connections that a new leader has opened before it applies a deletion are ended with it', async (t) => {
  const [former, next] = [await start(t), await start(t)]
  let deletion: Uint8Array | undefined
  former.replicator.onCommand = (data) => (deletion = data)
  await exec(former.one, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT')
  const { engine, executor, replicator } = next.server
  const stateMachine = new StateMachine(engine, { checkpointFrames: 1000 })
  stateMachine.readers = executor
  replicator.needsBarrier = true
  const request = send(next.one, 'SELECT x FROM a', 'querySql')
  let wakes = 0
  next.two.lane.watchers.add(() => wakes++)
  stateMachine.apply(entryFromParts(1, 1, entryTypeCode('command'), deletion!))
  t.is(wakes, 1, 'who watches would hear nothing of the next database of this name')
  replicator.barrierApplied()
  t.is(await request.ended(), notLeader)
  t.true(next.two.isClosed, 'also one that is idle')
  await turn()
  t.is(await exec(executor.open('test'), 'CREATE TABLE a(y)'), 'ok')
  t.deepEqual(next.server.internalErrors, [])
})

test('the answers that batches of all databases keep have a limit, which is free again however one ends', async (t) => {
  const server = await startServer({ outgoingBytesMax: 1024 * 1024 })
  t.teardown(() => server.close())
  const large = 'SELECT zeroblob(2000000)'
  const endless = 'WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT count(*) FROM c'
  const dial: Dial = (_, options) => dialTcp(`127.0.0.1:${server.port}`, options)
  const connectTo = (database: string) => connect({ addresses: [server.replicator.address], database, dial })
  await using other = await connectTo('other')
  await other.batch([large]) // alone it may have more
  await t.throwsAsync(other.batch([large, 'nonsense']), { message: /syntax error/ })
  const keeper = await connectTo('keeper')
  const added = mock.method(server.executor.keptAnswers, 'add')
  const kept = t.throwsAsync(keeper.batch([large, endless]))
  await until(() => added.mock.calls.some(({ arguments: [, own] }) => own > 2_000_000))
  await t.throwsAsync(other.batch([large]), { code: 'TOO_BIG', message: /too big for now.*outgoingBytesMax/ })
  await other.batch(['SELECT zeroblob(200000)'])
  await keeper.close({ timeoutMs: 1 })
  await kept
  await until(() => server.ends.size === 1)
  await other.batch([large])
})
