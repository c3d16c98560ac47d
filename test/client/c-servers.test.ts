/** What leaders of C dqlite and cowsql were seen to say and do, told by a fake server: the client makes no lie of it. */
import test from 'ava'
import { clientOf, failure, fakeServer } from '../support/client-setup.js'
import type { Script } from '../support/fake-server.js'

const many = Array.from({ length: 256 }, (_, i) => i)
const insertMany = `INSERT INTO t VALUES ${many.map(() => '(?)').join()}`
const returning = 'INSERT INTO t VALUES (1) RETURNING a'

/** Only the first request with these words fails. */
function failsOnce(words: string, code: number, message: string): Script {
  let hasFailed = false
  return (_request, connection, sql) => {
    if (hasFailed || !sql.includes(words)) return undefined
    hasFailed = true
    return connection.fail(code, message)
  }
}

test('more than 255 values are not sent to a server that would write NULLs for them', async (t) => {
  // As 1.11, to which the second byte of the count 1 is a type that does not exist.
  const server = await fakeServer(t, (request, connection, sql) =>
    request.type === 'execSql' && request.schema === 1 && sql.startsWith('SELECT')
      ? connection.fail(1005, 'not an error')
      : undefined,
  )
  const db = clientOf(t, [server])
  const statement = await db.prepare(insertMany)
  for (const call of [
    () => db.exec(insertMany, many),
    () => db.exec(`${insertMany} -- begin`, many),
    () => db.query(insertMany, many),
    () => db.stream(`VALUES ${many.map(() => '(?)').join()}`, many).next(),
    () => db.batch([[insertMany, many]]),
    () => statement.exec(many),
  ])
    t.like(await failure(t, call()), { code: 'TOO_BIG', outcome: 'none' })
  t.is(server.asked('(?),(?)'), server.asked('prepare'))
})

test('whether it takes more than 255 values a server is asked once, and one of ours never', async (t) => {
  for (const isOurs of [false, true]) {
    const server = await fakeServer(t)
    server.isOurs = isOurs
    const db = clientOf(t, [server])
    for (let i = 0; i < 2; i++) await db.exec(insertMany, many)
    t.deepEqual([server.asked('SELECT ?'), server.asked('INSERT')], [isOurs ? 0 : 1, 2])
  }
})

test('exec sends no RETURNING to C dqlite, which would abort, or keep the rows that it refuses', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const statement = await db.prepare(returning)
  for (const call of [
    () => db.exec(returning),
    () => db.exec(`BEGIN; ${returning}; COMMIT`),
    () => statement.exec([1]),
    () => db.transaction((tx) => tx.exec(returning)),
  ])
    t.like(await failure(t, call()), { code: 'BAD_PARAMETER', outcome: 'none' })
  t.is(server.asked('RETURNING'), server.asked('prepare'))
  await db.exec("INSERT INTO returning_guests VALUES ('returning') -- returning")
})

test('a query with RETURNING that 1.18.1 refuses has written, until its transaction is rolled back', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql === returning ? connection.fail(100, 'rows yielded when none expected for EXEC request') : undefined,
  )
  const db = clientOf(t, [server])
  t.is((await db.transaction((tx) => failure(t, tx.query(returning)))).outcome, 'unknown')
  const alone = await failure(t, db.query(returning))
  t.is(alone.outcome, 'none')
  t.regex(alone.message, /^this version of C dqlite gives no rows/)
})

test('one that is idempotent is repeated when the COMMIT around it gets no answer', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql === 'COMMIT' && server.asked('COMMIT') <= 2 ? connection.close() : undefined,
  )
  const db = clientOf(t, [server])
  t.is((await failure(t, db.query(returning))).outcome, 'unknown')
  await db.query(returning, [], { idempotent: true })
  t.is(server.asked(returning), 3)
})

test('"nonempty statement tail" for a single statement is how 1.18.7 says BUSY', async (t) => {
  const server = await fakeServer(t, failsOnce(returning, 1, 'nonempty statement tail'))
  const db = clientOf(t, [server])
  await db.transaction((tx) => tx.query(returning), { mode: 'deferred' })
  t.is(server.asked(returning), 2)
  server.script = (_request, connection, sql) => (sql ? connection.fail(1, 'nonempty statement tail') : undefined)
  t.like(await failure(t, db.query('PRAGMA user_version = 1;')), { code: 'BUSY', retryable: true })
  t.is((await failure(t, db.query('CREATE TABLE t (a); SELECT 1'))).code, 'SQLITE_ERROR')
})

test('"interrupted" is how 1.18.7 says that it has lost the lead; ours mean what they say', async (t) => {
  const server = await fakeServer(t, failsOnce('SELECT', 9, 'interrupted'))
  const db = clientOf(t, [server])
  t.is((await db.query('SELECT 1')).length, 1)
  server.script = failsOnce('UPDATE', 9, 'interrupted')
  await db.transaction((tx) => tx.exec('UPDATE t SET a = 1'))
  server.script = failsOnce('INSERT', 9, 'interrupted')
  t.like(await failure(t, db.exec('INSERT INTO t VALUES (1)')), { code: 'LEADERSHIP_LOST', outcome: 'unknown' })
  t.deepEqual([server.asked('UPDATE'), server.asked('INSERT')], [2, 1])

  const ours = await fakeServer(t, failsOnce('SELECT', 9, 'interrupted'))
  ours.isOurs = true
  t.like(await failure(t, clientOf(t, [ours]).query('SELECT 1')), { code: 'SQLITE', wire: 9 })
})

test('a query that writes and has no rows goes to C dqlite by EXEC, and to ours as it is', async (t) => {
  const texts = [
    'INSERT INTO t VALUES (1)',
    'ALTER TABLE t ADD b CHECK (b > 0)',
    'CREATE TRIGGER g INSERT ON t BEGIN SELECT 1; END;',
  ]
  for (const isOurs of [false, true]) {
    const server = await fakeServer(t)
    server.isOurs = isOurs
    const db = clientOf(t, [server])
    for (const sql of texts) await db.query(sql)
    t.deepEqual([server.asked('execSql'), server.asked('querySql')], isOurs ? [0, 3] : [3, 0])
  }
})

test('a query that needs a transaction at C dqlite ends, though the client is closed behind it', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const [rows] = await Promise.all([db.query(returning), db.close()])
  t.deepEqual([rows.length, server.asked('COMMIT')], [1, 1])
})
