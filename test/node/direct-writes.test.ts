/** Writes that come again need hardly any JavaScript, and nobody can tell by their answers. */
import { mock } from 'node:test'
import test, { type ExecutionContext } from 'ava'
import { asksForFeatures, encodeRequest, type ClientRequest } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import type { EngineOptions } from '../../lib/engine/engine.js'
import type { NodeLimits } from '../../lib/options.js'
import { settled, startServer, until, WireClient, type TestServer } from '../support/wire.js'

const insert = 'INSERT INTO a(x) VALUES(?)'

async function start(
  t: ExecutionContext,
  limits: Partial<NodeLimits> = {},
  engineOptions: EngineOptions = {},
): Promise<{ server: TestServer; client: WireClient }> {
  const server = await startServer(limits, engineOptions)
  t.teardown(async () => {
    await server.close()
    if (server.internalErrors.length > 0) throw server.internalErrors[0]
  })
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(id INTEGER PRIMARY KEY, x UNIQUE)')
  return { server, client }
}

/** Another client, which has written before: its next such write is a direct one. */
async function writer(server: TestServer, x: unknown): Promise<WireClient> {
  const client = await WireClient.open(server)
  const { auto } = server.replicator
  server.replicator.auto = true
  await client.exec(insert, x as number)
  server.replicator.auto = auto
  return client
}

/** How many of the requests that `run` sends were direct. */
async function direct(server: TestServer, run: () => Promise<unknown>): Promise<number> {
  const before = server.engine.directRequests
  await run()
  return server.engine.directRequests - before
}

test('none draws lots: it would draw again whenever it has changed nothing, and so more often than it says', async (t) => {
  const { server, client } = await start(t)
  // Of one shape, which goes by the beginning of a text.
  const text = (x: number | '?', condition: string): string =>
    `INSERT INTO a(x) SELECT ${x} WHERE ${' '.repeat(2100)}${condition} IS NOT NULL`
  for (let x = 0; x < 10; x++) await client.exec(text(x, 'abs(1)'))
  t.is(await direct(server, () => client.exec(text(10, 'abs(1)'))), 1)
  const count = await direct(server, async () => {
    t.is(await client.exec(text(11, 'random()')), '12/1')
    for (const x of [12, 13, 14]) t.is(await client.exec(text('?', 'random()'), x), `${x + 1}/1`)
    for (const x of [15, 16, 17]) t.is(await client.exec(text('?', 'randomblob(1)'), x), `${x + 1}/1`)
  })
  t.is(count, 0)
})

test('nor by a CHECK, or by a trigger that is younger than the statement, for as long as that is there', async (t) => {
  const { server, client } = await start(t)
  let x = 0
  const thrice = (sql: string): Promise<number> =>
    direct(server, async () => {
      for (let i = 0; i < 3; i++) await client.exec(sql, ++x)
    })
  await client.exec('CREATE TABLE b(x CHECK (random() <> 0.5))')
  t.is(await thrice('INSERT INTO b VALUES(?)'), 0)

  t.is(await thrice(insert), 2)
  await client.exec('CREATE TRIGGER lot BEFORE INSERT ON a WHEN new.x < 0 AND random() BEGIN SELECT RAISE(IGNORE); END')
  await client.exec(insert, -1)
  t.is(await thrice(insert), 0)
  await client.exec('DROP TRIGGER lot')
  t.is(await thrice(insert), 2)
})

test('a write is remembered, and answered for other values and beside other writers', async (t) => {
  const { server, client } = await start(t)
  t.is(await client.exec(insert, 'a'), '1/1')
  const other = await writer(server, 'b')
  const answers: string[] = []
  const count = await direct(server, async () => {
    for (const x of ['c', 'd']) answers.push(await client.exec(insert, x), await other.exec(insert, `${x}${x}`))
  })
  t.deepEqual(answers, ['3/1', '4/1', '5/1', '6/1'])
  t.is(count, 4)
  t.is(await client.value('SELECT group_concat(x) FROM a'), 'a,b,c,cc,d,dd')
})

test('also with blanks and comments behind its semicolon, and not with more than that', async (t) => {
  const { server, client } = await start(t)
  let x = 0
  for (const [tail, expected] of [
    [';\n  ', 1],
    ["; /* route='/' */ -- done", 1],
    ['; /**/ DELETE FROM a', 0],
  ] as const) {
    await client.exec(insert + tail, ++x)
    t.is(await direct(server, () => client.exec(insert + tail, ++x)), expected, tail)
  }
  t.is(await client.value('SELECT count(*) FROM a'), 0)
})

test('texts that differ only in their values need no JavaScript once there were eight, but for one that comes again', async (t) => {
  const { server, client } = await start(t)
  const text = (x: number): string => `INSERT INTO a(x) VALUES(${x} + ifnull(?, 0))`
  const counts: number[] = []
  for (let x = 1; x <= 10; x++) counts.push(await direct(server, () => client.exec(text(x))))
  for (const more of [100, 200]) counts.push(await direct(server, () => client.exec(text(10), more)))
  t.is(counts.join(''), '000000001101')

  server.replicator.auto = false
  const before = server.engine.directRequests
  client.requestExec(text(11), 300)
  await until(() => server.engine.directRequests > before)
  const other = await WireClient.open(server)
  t.is(await other.value('SELECT max(x) FROM a'), 210)
  server.replicator.commit(server.replicator.lastIndex)
  t.is(await client.answer(), '13/1')
  t.is(await other.value('SELECT max(x) FROM a'), 311)
})

test('a new text that only begins as the others did is not taken for one of them', async (t) => {
  const preamble = `/*${' '.repeat(2100)}*/` // all that makes their shape
  for (const [sql, answer, left] of [
    ['DELETE FROM a WHERE x = 1; DELETE FROM a', '8/7', 0],
    ['DELETE FROM a RETURNING x', '1 rows yielded when none expected for EXEC request', 8],
    ['SELECT 1', '1 rows yielded when none expected for EXEC request', 8],
    ['DELETE FROM nowhere', '1 no such table: nowhere', 8],
    ['BEGIN', '8/1', 8],
    ['CREATE TABLE b AS SELECT * FROM a', '8/1', 8],
    ['', '8/1', 8],
  ] as const) {
    const { server, client } = await start(t)
    for (let x = 1; x <= 8; x++) await client.exec(`${preamble} INSERT INTO a(x) VALUES(${x})`)
    t.is(await direct(server, async () => t.is(await client.exec(preamble + sql), answer, sql)), 0, sql)
    t.is(await client.value('SELECT count(*) FROM a'), left)
  }
})

test('its answer waits for its entry, in order, and what the client sends meanwhile waits for its answer', async (t) => {
  const { server, client } = await start(t)
  await client.exec(insert, 1)
  const other = await writer(server, 2)
  server.replicator.auto = false
  const last = server.replicator.lastIndex
  t.is(
    await direct(server, async () => {
      client.requestExec(insert, 3)
      await until(() => server.replicator.lastIndex === last + 1)
      other.requestExec(insert, 4)
      await until(() => server.replicator.lastIndex === last + 2)
    }),
    2,
  )
  client.requestQuery('SELECT count(*) FROM a')
  client.requestExec(insert, 5)
  await settled()
  t.is(server.replicator.lastIndex, last + 2)
  t.is(client.peek(), undefined)
  server.replicator.commit(last + 1)
  t.is(await client.answer(), '3/1')
  t.is(other.peek(), undefined)
  t.deepEqual(await client.rows(), { columns: ['count(*)'], rows: [[3]], parts: 1 })
  await until(() => server.replicator.lastIndex === last + 3)
  server.replicator.commit()
  t.is(await other.answer(), '4/1')
  t.is(await client.answer(), '5/1')
})

test('prepared statements too, and what follows a write in one packet', async (t) => {
  const { server, client } = await start(t)
  const answer = await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: insert })
  if (answer.type !== 'stmt') throw new Error(JSON.stringify(answer))
  const { statementId } = answer
  const exec = (x: number): ClientRequest => ({
    type: 'exec',
    schema: 1,
    databaseId: 0,
    statementId,
    params: encodeParameters([x], 1),
  })
  client.request(exec(1))
  t.is(await client.answer(), '1/1')
  const count = await direct(server, async () => {
    client.request(exec(2))
    t.is(await client.answer(), '2/1')
  })
  t.is(count, 1)
  client.send(Buffer.concat([encodeRequest(exec(3)), encodeRequest(exec(4))]))
  t.is(await client.answer(), '3/1')
  t.is(await client.answer(), '4/1')
  // As go-dqlite writes: the header, then the body.
  const request = encodeRequest(exec(5))
  client.send(request.subarray(0, 8))
  await settled()
  client.send(request.subarray(8))
  t.is(await client.answer(), '5/1')
})

test('the rows of RETURNING wait for their entry, each for its client', async (t) => {
  const { server, client } = await start(t)
  const other = await WireClient.connect(server)
  await other.ask({ type: 'open', name: 'test', flags: asksForFeatures, vfs: '' })
  await client.exec('ALTER TABLE a ADD b BOOLEAN')
  const sql = `${insert} RETURNING id, b`
  for (const each of [client, other]) await each.query(sql, null)
  server.replicator.auto = false
  for (const [before, each] of [client, other].entries()) {
    each.requestQuery(sql, null)
    await until(() => server.engine.directRequests > before)
  }
  await settled()
  t.is(client.peek(), undefined)
  server.replicator.commit()
  t.like(await client.rows(), { rows: [[3, false]] })
  t.like(await other.rows(), { rows: [[4, null]] })
})

for (const rows of [1, 2, 3])
  test(`a write whose ${rows} rows are too much for a message is made once, in the usual way`, async (t) => {
    const { server, client } = await start(t, {}, { statementBudgetMs: 10_000 })
    const sql = `INSERT INTO a(x) VALUES ${Array(rows).fill('(NULL)').join()} RETURNING zeroblob(?1), zeroblob(?1)`
    for (const bytes of [1, 1, 36_000 / Math.min(rows, 2)]) t.is((await client.query(sql, bytes)).rows.length, rows)
    t.is(server.engine.directRequests, 1)
    t.deepEqual((await client.query('SELECT count(*), total_changes() FROM a')).rows, [[3 * rows, 3 * rows]])
  })

test('errors, and writes that change nothing, are those of everybody', async (t) => {
  const { server, client } = await start(t)
  await client.exec(insert, 1)
  await client.exec('UPDATE a SET x = x + 10 WHERE id = ?', 1)
  const count = await direct(server, async () => {
    t.is(await client.exec(insert, 11), '2067 UNIQUE constraint failed: a.x')
    t.is(await client.exec('UPDATE a SET x = x + 10 WHERE id = ?', 77), '1/0')
  })
  t.is(count, 0)
  // OR FAIL keeps the rows before the conflict: the error waits for them.
  const orFail = 'INSERT OR FAIL INTO a(x) VALUES(?), (?)'
  t.is(await client.exec(orFail, 20, 21), '3/2')
  t.is(
    await direct(server, async () => t.is(await client.exec(orFail, 30, 20), '2067 UNIQUE constraint failed: a.x')),
    1,
  )
  t.is(await client.value('SELECT group_concat(x) FROM a'), '11,20,21,30')
  await client.exec('DROP TABLE a')
  t.is(await client.exec(insert, 1), '1 no such table: a')
})

test('one that keeps changing nothing is not made twice each time, and comes back', async (t) => {
  const { server, client } = await start(t)
  const sql = 'INSERT OR IGNORE INTO a(x) VALUES(?)'
  await client.exec(sql, 0)
  const tries = mock.method(server.engine.find('test')!, 'runWrite').mock
  for (let i = 0; i < 4 + 16; i++) await client.exec(sql, 0)
  t.is(tries.callCount(), 4)
  for (const x of [1, 0, 0, 0, 2]) await client.exec(sql, x)
  t.is(server.engine.directRequests, 2)
})

test('nor are new texts of one shape that keep changing nothing', async (t) => {
  const { server, client } = await start(t)
  const tries = mock.method(server.engine.find('test')!, 'runWrite').mock
  for (let x = 0; x < 8 + 4 + 16; x++) await client.exec(`DELETE FROM a WHERE x = ${x}`)
  t.is(tries.callCount(), 4)
})

test('what the client asks afterwards about its write is about its own', async (t) => {
  const { server, client } = await start(t)
  const lookBack = "SELECT last_insert_rowid() || ' ' || changes() || ' ' || total_changes()"
  await client.exec(insert, 1)
  const other = await writer(server, 2)
  t.is(
    await direct(server, async () => {
      await client.exec(insert, 3)
      await other.exec(insert, 4)
      await other.exec(insert, 5)
    }),
    3,
  )
  t.is(await client.value(lookBack), '3 1 2')
  t.is(await other.value(lookBack), '5 1 3')
  t.is(await client.exec('UPDATE a SET x = -x'), '3/5')
  t.is(await client.value(lookBack), '3 5 7')
})

test('SQL that asks what was written last is told so, whichever connection it was on', async (t) => {
  const { server, client } = await start(t)
  await client.exec('CREATE TABLE n(id INTEGER PRIMARY KEY, x)')
  const other = await writer(server, 0)
  /** With what each of its two statements changed. */
  const upsert = async (id: number, x: number): Promise<string> => {
    const updated = await client.exec('UPDATE n SET x = ? WHERE id = ?', x, id)
    await other.exec(insert, x)
    const inserted = await client.exec('INSERT INTO n SELECT ?, ? WHERE changes() = 0', id, x)
    return `${updated} ${inserted}`
  }
  const count = await direct(server, async () => {
    t.is(await upsert(1, 10), '0/0 1/1')
    t.is(await upsert(1, 11), '1/1 1/0')
    t.is(await upsert(1, 12), '1/1 1/0')
    t.is(await upsert(2, 20), '1/0 2/1')
    t.is(await upsert(2, 21), '2/1 2/0')
  })
  t.true(count > 5, `${count} of 15`)
  t.is(await client.value("SELECT group_concat(id || '=' || x) FROM n"), '1=12,2=21')

  // Planning the statement is not a write, nor is a first try that took too long.
  await client.exec('BEGIN')
  await client.exec('UPDATE n SET x = x')
  t.is(await client.exec('INSERT INTO n(x) SELECT changes()'), '3/1')
  await client.exec('COMMIT')
  await client.exec('UPDATE n SET x = x')
  const long = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 1000000) SELECT max(i) FROM c'
  t.is(await client.exec(`INSERT INTO n(x) SELECT changes() + (${long})`), '4/1')
  t.is(await client.value('SELECT group_concat(x) FROM n WHERE id > 2'), '2,1000003')
})

test('a request for rows is answered with rows, and one for a result with a result', async (t) => {
  const { client } = await start(t)
  await client.exec(insert, 1)
  for (let i = 0; i < 3; i++) {
    t.deepEqual(await client.query('UPDATE a SET x = x + 1 WHERE id = ?', 1), { columns: [], rows: [], parts: 1 })
    t.is(await client.exec('SELECT x FROM a WHERE id = ?', 77), '1/1')
  }
  t.is(await client.value('SELECT x FROM a'), 4)
})

test('a statement that had nothing to do writes when it has', async (t) => {
  const { server, client } = await start(t)
  const other = await writer(server, 1)
  const drop = 'DROP TRIGGER IF EXISTS twice'
  const create =
    'CREATE TRIGGER IF NOT EXISTS twice AFTER INSERT ON a BEGIN UPDATE a SET x = x * 2 WHERE id = new.id; END'
  let x = 1
  for (let i = 0; i < 3; i++) {
    await client.exec(drop)
    await client.exec(create)
    await client.exec(create)
    await other.exec(insert, (x += 2))
    t.is(await other.value('SELECT x FROM a ORDER BY id DESC LIMIT 1'), 2 * x)
    await client.exec(drop)
    await other.exec(insert, (x += 2))
    t.is(await other.value('SELECT x FROM a ORDER BY id DESC LIMIT 1'), x)
  }
})

for (const sql of [insert, 'SELECT x FROM a WHERE id = ?'])
  test(`a client knows the schema that its request has met on a shared connection: ${sql}`, async (t) => {
    const { server, client } = await start(t, { busyTimeoutMs: 0 })
    server.engine.permitReads(Infinity)
    const other = await WireClient.open(server)
    const ask = (x: number): Promise<unknown> => (sql === insert ? other.exec(sql, x) : other.query(sql, x))
    await ask(1)
    await client.exec('CREATE VIEW v AS SELECT 1')
    t.is(await direct(server, () => ask(2)), 1)
    // Who does not know of the view takes the write lock to make it, and keeps that.
    await other.exec('BEGIN; CREATE VIEW IF NOT EXISTS v AS SELECT 1')
    t.is(await client.exec('INSERT INTO a VALUES(9, 9)'), '9/1')
  })

test('a transaction, a setting and a temporary table are the own of a client', async (t) => {
  const { server, client } = await start(t)
  await client.exec('CREATE TABLE child(a INTEGER REFERENCES a)')
  const orphan = 'INSERT INTO child VALUES(?)'
  await client.exec(insert, 1)
  await client.exec(orphan, 1)
  await client.exec('BEGIN')
  t.is(await direct(server, async () => t.is(await client.exec(insert, 2), '2/1')), 0)
  await client.exec('ROLLBACK')
  t.is(await client.exec(orphan, 99), '787 FOREIGN KEY constraint failed')
  await client.exec('PRAGMA foreign_keys = OFF')
  t.is(await client.exec(orphan, 99), '2/1')
  // Nothing of these stays in the connection.
  await client.exec('ALTER TABLE child RENAME a TO parent; PRAGMA user_version = 3; PRAGMA foreign_keys = ON')
  t.is(await client.exec(orphan, 99), '787 FOREIGN KEY constraint failed')
  await client.exec(orphan, 1)
  t.is(await direct(server, async () => t.is(await client.exec(orphan, 1), '4/1')), 1)
  const other = await writer(server, 3)
  await other.exec('CREATE TEMP TABLE a(id INTEGER PRIMARY KEY, x)')
  t.is(await other.exec(insert, 4), '1/1')
  t.is(await other.value('SELECT group_concat(x) FROM a'), '4')
  t.is(await client.value('SELECT group_concat(x) FROM a'), '1,3')
})

test('leadership that is lost is the answer, and the next leader begins anew', async (t) => {
  const { server, client } = await start(t)
  await client.exec(insert, 1)
  server.replicator.auto = false
  client.requestExec(insert, 2)
  await until(() => server.engine.directRequests === 1)
  await server.replicator.loseLeadership()
  t.is(await client.answer(), '10506 leadership lost')
  t.is(await client.exec(insert, 2), '10250 not leader')
  server.replicator.becomeLeader()
  server.replicator.auto = true
  const next = await writer(server, 2)
  t.is(await direct(server, async () => t.is(await next.exec(insert, 3), '3/1')), 1)
})

test('a client that goes away while it waits leaves its write, and nobody waits for it', async (t) => {
  const { server, client } = await start(t)
  const leaving = await writer(server, 1)
  server.replicator.auto = false
  leaving.requestExec(insert, 2)
  await until(() => server.engine.directRequests === 1)
  await leaving.end()
  server.replicator.auto = true
  server.replicator.commit()
  await until(() => server.gateways.connections === 1)
  t.is(await client.value('SELECT group_concat(x) FROM a'), '1,2')
})

test('a slow one is told as others are', async (t) => {
  const { server, client } = await start(t, { slowStatementMs: 5 })
  await client.exec(insert, 1)
  server.replicator.auto = false
  client.requestExec(insert, 2)
  await until(() => server.engine.directRequests === 1)
  const since = performance.now()
  await until(() => performance.now() - since > 5)
  t.deepEqual(server.slow, [])
  server.replicator.commit()
  t.is(await client.answer(), '2/1')
  t.like(server.slow, [{ database: 'test', sql: insert, error: undefined }])
  t.true(server.slow[0]!.durationMs >= 5)
})

test('where a writer may not begin at once the request takes its usual way', async (t) => {
  const { server, client } = await start(t)
  await client.exec(insert, 1)
  const other = await writer(server, 2)
  // Somebody else has a transaction open.
  await other.exec('BEGIN IMMEDIATE')
  const queued = await direct(server, async () => {
    client.requestExec(insert, 3)
    await until(() => server.executor.writersQueued === 1)
    await other.exec('COMMIT')
    t.is(await client.answer(), '3/1')
  })
  t.is(queued, 0)
  // The disk is full.
  server.replicator.outOfRoom = 'no room'
  t.is(await direct(server, async () => t.is(await client.exec(insert, 4), '13 no room')), 0)
  server.replicator.outOfRoom = undefined
  // Too much is in flight.
  server.replicator.pipelineEntriesMax = 1
  server.replicator.auto = false
  other.requestExec(insert, 5)
  await until(() => server.replicator.pipelineFull)
  client.requestExec(insert, 6)
  await until(() => server.executor.writersQueued === 1)
  server.replicator.auto = true
  server.replicator.commit()
  t.is(await other.answer(), '4/1')
  t.is(await client.answer(), '5/1')
})

test('the log begins again beside clients that share connections', async (t) => {
  const { server, client } = await start(t, { checkpointFrames: 10 })
  server.engine.permitReads(Infinity)
  const other = await writer(server, 0)
  await client.value('SELECT count(*) FROM a WHERE x >= ?', 0)
  const database = server.engine.find('test')!
  let frames = 0
  const count = await direct(server, async () => {
    for (let i = 1; i <= 100; i++) {
      await other.exec(insert, i)
      t.is(await client.value('SELECT count(*) FROM a WHERE x >= ?', 0), i + 1)
      frames = Math.max(frames, database.walFrames)
    }
  })
  t.is(count, 200)
  t.true(frames < 40, `${frames} frames`)
})

test('a text that comes again writes to the table that has its name now, not to an attached one', async (t) => {
  const { client } = await start(t)
  await client.exec("ATTACH '' AS scratch; CREATE TABLE scratch.b(x)")
  await client.exec('INSERT INTO b VALUES(?)', 1)
  await client.exec('CREATE TABLE main.b(x)')
  await client.exec('INSERT INTO b VALUES(?)', 2)
  t.deepEqual((await client.query('SELECT x FROM main.b')).rows, [[2]])
})

test('so does one that is older than the ATTACH', async (t) => {
  const { client } = await start(t)
  const changes = [
    'CREATE TABLE b(x)',
    "ATTACH '' AS s; CREATE TABLE s.b(x); DROP TABLE main.b",
    'CREATE TABLE main.b(x)',
  ]
  for (const [i, change] of changes.entries()) {
    await client.exec(change)
    await client.exec('INSERT INTO b VALUES(?)', i)
  }
  t.deepEqual((await client.query('SELECT x FROM main.b')).rows, [[2]])
})

test('a CREATE that comes again, and has nothing to do, keeps no lock', async (t) => {
  const { server, client } = await start(t, { busyTimeoutMs: 0 })
  const create = 'CREATE TABLE IF NOT EXISTS b(x)'
  for (const sql of [create, 'BEGIN', create]) await client.exec(sql)
  const other = await WireClient.open(server)
  t.is(await other.exec('INSERT INTO b VALUES(1)'), '1/1')
})

test('a REINDEX that has once found nothing to do mends an index that has come since', async (t) => {
  const { server, client } = await start(t)
  await client.exec('CREATE TABLE b(x, y); INSERT INTO b VALUES(1, 2); CREATE INDEX i ON b(x)')
  for (const sql of ['REINDEX b', 'DROP INDEX i', 'REINDEX b']) await client.exec(sql)
  const other = await WireClient.open(server)
  await other.exec(`CREATE INDEX i ON b(x); PRAGMA writable_schema = ON;
    UPDATE sqlite_schema SET sql = 'CREATE INDEX i ON b(y)' WHERE name = 'i'`)
  t.is(await client.value('PRAGMA integrity_check'), 'row 1 missing from index i')
  await client.exec('REINDEX b')
  t.is(await client.value('PRAGMA integrity_check'), 'ok')
})

test('a sound index of FTS5 is not called damaged after writes that another connection has run', async (t) => {
  const { client } = await start(t)
  await client.exec('CREATE VIRTUAL TABLE f USING fts5(x)')
  for (const word of ['one', 'two', 'three']) {
    await client.exec('INSERT INTO f VALUES(?)', word)
    t.is(await client.value('PRAGMA integrity_check'), 'ok')
  }
  await client.exec("UPDATE f_content SET c0 = 'four'")
  t.regex(String(await client.value('PRAGMA integrity_check')), /checksum mismatch/)
})

test('writes and reads go on beside changes of a large schema and checkpoints, and are direct again afterwards', async (t) => {
  const { server, client } = await start(t, { checkpointFrames: 16, busyTimeoutMs: 60_000 })
  server.engine.permitReads(Infinity)
  const columns = Array.from({ length: 500 }, (_, i) => `column_${i}`).join()
  let rows = 0
  const others = [await writer(server, ++rows), await writer(server, ++rows), await writer(server, ++rows)]
  const work = async (other: WireClient): Promise<void> => {
    t.regex(await other.exec(insert, ++rows), /^\d+\/1$/)
    other.requestQuery('SELECT x FROM a WHERE id = 1')
    t.like(await other.rows(), { rows: [[1]] })
  }
  for (let i = 0; i < 30; i++)
    await Promise.all([client.exec(`CREATE TABLE wide${i}(${columns})`), ...others.map(work)])
  // Not each time: a checkpoint may be due.
  let most = 0
  for (let i = 0; i < 100 && most < 2; i++) most = await direct(server, () => work(others[0]!))
  t.is(most, 2)
  t.regex(await client.exec('DELETE FROM a WHERE x > 0'), new RegExp(`/${rows}$`))
})
