import { getEventListeners } from 'node:events'
import type { Socket } from 'node:net'
import { mock } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import test from 'ava'
import { decodeRequest, encodeResponse, metricsFormat } from '../../lib/codec/client-protocol.js'
import { Client } from '../../lib/client/client.js'
import { Deadline } from '../../lib/client/deadline.js'
import type { SqlValue } from '../../lib/codec/tuple.js'
import { errorKinds } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import { clientOf, failure, fakeServer, twoServers } from '../support/client-setup.js'
import { rowsMessage, type FakeConnection, type FakeServer, type Script } from '../support/fake-server.js'
import { isKept } from '../support/garbage.js'
import { until } from '../support/wire.js'

const notLeader = (connection: FakeConnection): 'answered' => connection.fail(10250, 'not leader')

/** The first time this SQL comes, `act` answers. */
function once(sql: string, act: (connection: FakeConnection) => 'answered'): Script {
  let isDone = false
  return (_request, connection, text) => {
    if (isDone || text !== sql) return undefined
    isDone = true
    return act(connection)
  }
}

/** The first server stops leading when it sees this SQL, and the second leads. */
function failover(
  [first, second]: [FakeServer, FakeServer],
  sql: string,
  act: (connection: FakeConnection) => 'answered',
): void {
  first.script = once(sql, (connection) => {
    first.leader = second.leader = second.address
    return act(connection)
  })
}

test('a write that the server refused for not leading is sent to the new leader, once', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  failover(servers, 'INSERT', notLeader)
  const db = clientOf(t, [first, second])
  t.deepEqual(await db.exec('INSERT'), { lastInsertRowid: 1, changes: 1 })
  t.deepEqual([first.asked('INSERT'), second.asked('INSERT')], [1, 1])
})

test.serial('the next leader is asked without a pause; only who is refused again pauses', async (t) => {
  const sleep = mock.method(Deadline.prototype, 'sleep').mock
  t.teardown(() => sleep.restore())
  for (const refusals of [1, 3]) {
    let left = refusals
    const server = await fakeServer(t, (_request, connection, text) =>
      text === 'INSERT' && left-- > 0 ? notLeader(connection) : undefined,
    )
    sleep.resetCalls()
    await clientOf(t, [server]).exec('INSERT')
    t.deepEqual([server.asked('INSERT'), sleep.callCount()], [refusals + 1, refusals - 1])
  }
})

test('a server that stops leading while it opens the database is left for the next one', async (t) => {
  for (const [code, text] of [
    [10250, 'not leader'],
    [10506, 'leadership lost'],
    [0, ''],
  ] as const) {
    const [first, second] = await twoServers(t)
    first.script = ({ type }, connection) => {
      if (type !== 'open') return undefined
      first.leader = second.leader = second.address
      return text === '' ? connection.close() : connection.fail(code, text)
    }
    await clientOf(t, [first, second]).exec('INSERT')
    t.deepEqual([first.asked('INSERT'), second.asked('INSERT')], [0, 1])
  }
})

test('a write whose connection broke has an unknown outcome and is not sent again', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  failover(servers, 'INSERT', (connection) => connection.close())
  const db = clientOf(t, [first, second])
  const error = await failure(t, db.exec('INSERT'))
  t.deepEqual([error.code, error.outcome, error.retryable], ['CONNECTION_LOST', 'unknown', false])
  t.is(second.asked('INSERT'), 0)
  await db.exec('OTHER')
  t.is(second.asked('OTHER'), 1)
})

test('a write during which leadership was lost has an unknown outcome and is not sent again', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  failover(servers, 'INSERT', (connection) => connection.fail(10506, 'leadership lost'))
  const db = clientOf(t, [first, second])
  const error = await failure(t, db.exec('INSERT'))
  t.deepEqual([error.code, error.outcome, error.retryable], ['LEADERSHIP_LOST', 'unknown', false])
  t.regex(error.message, /^leadership lost: the member that led has stopped, or was replaced/)
  t.is(second.asked('INSERT'), 0)
})

test('a PRAGMA that only asks is sent again; one that may write is not', async (t) => {
  const askedAgain = async (sql: string): Promise<number> => {
    const servers = await twoServers(t)
    failover(servers, sql, (connection) => connection.close())
    const outcome = await clientOf(t, servers)
      .query(sql)
      .then(
        () => 'answered',
        ({ outcome }: { outcome: string }) => outcome,
      )
    t.is(outcome, servers[1].asked(sql) === 0 ? 'unknown' : 'answered', sql)
    return servers[1].asked(sql)
  }
  for (const sql of [
    'PRAGMA user_version',
    'pragma main.TABLE_INFO("a b");',
    'PRAGMA index_list(`a-b`)',
    'PRAGMA table_info([a b])',
    'PRAGMA table_info(größe)',
    'PRAGMA integrity_check',
  ])
    t.is(await askedAgain(sql), 1, sql)
  for (const sql of ['PRAGMA user_version = 2', 'PRAGMA incremental_vacuum', 'PRAGMA of_tomorrow'])
    t.is(await askedAgain(sql), 0, sql)
})

test('an idempotent write is sent again', async (t) => {
  for (const act of [
    (connection: FakeConnection) => connection.close(),
    (connection: FakeConnection) => connection.fail(10506, 'leadership lost'),
  ]) {
    const servers = await twoServers(t)
    failover(servers, 'UPDATE', act)
    await clientOf(t, servers).exec('UPDATE', [], { idempotent: true })
    t.deepEqual([servers[0].asked('UPDATE'), servers[1].asked('UPDATE')], [1, 1])
  }
})

test('an idempotent write that fails after a try of unknown outcome says so', async (t) => {
  const server = await fakeServer(
    t,
    once('UPDATE', (connection) => connection.close()),
  )
  const db = clientOf(t, [server])
  await db.connect()
  const script = server.script
  server.script = async (request, connection, sql) =>
    (await script(request, connection, sql)) ??
    (sql === 'UPDATE' ? connection.fail(5, 'database is locked') : undefined)
  const error = await failure(t, db.exec('UPDATE', [], { idempotent: true }))
  t.deepEqual([error.code, error.outcome, error.retryable], ['BUSY', 'unknown', false])
})

test('a write with a key has one time limit for all its steps', async (t) => {
  let tries = 0
  const server = await fakeServer(t, async (_request, connection, sql) => {
    if (!sql.startsWith('DELETE FROM dqlite_keys')) return undefined
    await pause(300) // one try fits into the limit, two do not
    return ++tries === 1 ? connection.fail(1, 'no such table: dqlite_keys') : undefined
  })
  await failure(t, clientOf(t, [server]).exec('INSERT', [], { key: 'first', timeoutMs: 500 }))
  t.is(server.asked('DO UPDATE SET changes'), 0)
})

test('reads are repeated, also after their connection broke; what may write is not', async (t) => {
  const reads = ['SELECT 1', ' -- why\n/* so */ VALUES (1)', 'WITH a AS (SELECT 1) SELECT * FROM a', 'EXPLAIN DELETE']
  for (const sql of reads) {
    const servers = await twoServers(t)
    failover(servers, sql, (connection) => connection.close())
    t.is((await clientOf(t, servers).query(sql)).length, 1)
  }
  for (const sql of ['INSERT INTO t VALUES (1) RETURNING a', 'WITH a AS (SELECT 1) DELETE FROM t RETURNING a']) {
    const servers = await twoServers(t)
    servers[0].isOurs = true
    failover(servers, sql, (connection) => connection.close())
    t.is((await failure(t, clientOf(t, servers).query(sql))).outcome, 'unknown')
    t.is(servers[1].asked(sql), 0)
  }
})

test('a query that writes is a transaction for C dqlite, which would not replicate it by itself', async (t) => {
  const sql = 'INSERT INTO t VALUES (1) RETURNING a'
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const requests = (): string[] => server.log.splice(0).filter((line) => /Sql |exec|query/.test(line))
  await db.query(sql)
  const inTransaction = ['execSql BEGIN IMMEDIATE', `querySql ${sql}`, 'execSql COMMIT']
  t.deepEqual(requests(), inTransaction)
  await (await db.prepare(sql)).query()
  t.deepEqual(requests(), inTransaction)
  await db.transaction((tx) => tx.query(sql))
  t.deepEqual(requests(), inTransaction)
  await db.query('SELECT 1')
  t.deepEqual(requests(), ['querySql SELECT 1'])
  const error = await failure(t, db.stream(sql).next())
  t.deepEqual([error.outcome, requests()], ['none', []])
  server.isOurs = true
  const ours = clientOf(t, [server])
  await ours.query(sql)
  t.deepEqual(requests(), [`querySql ${sql}`])
})

test('a stream is repeated before its first row', async (t) => {
  const servers = await twoServers(t)
  failover(servers, 'SELECT 1', (connection) => connection.close())
  const rows: unknown[] = []
  for await (const row of clientOf(t, servers).stream('SELECT 1')) rows.push(row)
  t.deepEqual(rows, [{ n: 1 }])
})

test('several statements are not repeated: the first ones may have been committed', async (t) => {
  const servers = await twoServers(t)
  failover(servers, 'INSERT a; INSERT b', notLeader)
  const error = await failure(t, clientOf(t, servers).exec('INSERT a; INSERT b'))
  t.deepEqual([error.code, error.outcome], ['NOT_LEADER', 'unknown'])
  const others = await twoServers(t)
  const single = "INSERT 'a; b'"
  failover(others, single, notLeader)
  await clientOf(t, others).exec(`${single} -- ; c\n;`)
  t.is(others[1].asked('INSERT'), 1)
})

test('several statements are repeated where a member of ours says that it does not lead: it has committed none', async (t) => {
  for (const [code, text, isRepeated] of [
    [10250, 'not leader', true],
    [12, 'no database opened', true],
    [12, 'unknown operation', false],
    [10506, 'leadership lost', false],
    [4, 'the first statements of the text are committed, the rest is not: another member leads', false],
  ] as const) {
    const servers = await twoServers(t)
    servers[0].isOurs = true
    failover(servers, 'INSERT a; INSERT b', (connection) => connection.fail(code, text))
    const call = clientOf(t, servers).exec('INSERT a; INSERT b')
    if (isRepeated) await call
    else t.is((await failure(t, call)).outcome, 'unknown', text)
    t.is(servers[1].asked('INSERT a; INSERT b'), isRepeated ? 1 : 0, text)
  }
})

test('a text that has ended with COMMIT is done, also if leadership goes before the ROLLBACK behind it', async (t) => {
  const servers = await twoServers(t)
  failover(servers, 'ROLLBACK', notLeader)
  await clientOf(t, servers).exec('BEGIN; INSERT a; COMMIT; -- done')
  const others = await twoServers(t)
  failover(others, 'ROLLBACK', notLeader)
  const open = await failure(t, clientOf(t, others).exec("BEGIN; COMMIT; BEGIN; INSERT '; COMMIT'"))
  t.is(open.outcome, 'unknown')
})

test('so is one that ends its transaction in another way, and none that may leave it open', async (t) => {
  const trigger = 'CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END'
  for (const [sql, outcome] of [
    ['BEGIN; INSERT a; END', 'done'],
    [`BEGIN; ${trigger}; END TRANSACTION; INSERT b`, 'done'],
    ['BEGIN; INSERT a; ROLLBACK', 'done'],
    ['SAVEPOINT a; INSERT a; RELEASE a', 'done'],
    ['SAVEPOINT "a"; INSERT a; RELEASE [A]', 'done'],
    ['SAVEPOINT "a b"; SAVEPOINT "c d"; RELEASE "c d"', 'unknown'],
    ['SAVEPOINT a; SAVEPOINT b; ROLLBACK TO b; release /* all */ savepoint A;', 'done'],
    [`BEGIN; ${trigger}`, 'unknown'],
    [`BEGIN; EXPLAIN ${trigger}`, 'unknown'],
    ['BEGIN; SAVEPOINT a; RELEASE a', 'unknown'],
    ['SAVEPOINT a; SAVEPOINT b; RELEASE b', 'unknown'],
    ['SAVEPOINT a; SAVEPOINT a; RELEASE a', 'unknown'],
    ['SAVEPOINT a; SAVEPOINT "a"; RELEASE a', 'unknown'],
    ['SAVEPOINT "a"; SAVEPOINT "b"; RELEASE "b"', 'unknown'],
    ['SAVEPOINT a; ROLLBACK TRANSACTION t TO a', 'unknown'],
  ] as const) {
    const servers = await twoServers(t)
    servers[0].script = (_request, connection, text) => (text === 'ROLLBACK' ? notLeader(connection) : undefined)
    const call = clientOf(t, servers).exec(sql)
    if (outcome === 'done') await t.notThrowsAsync(call, sql)
    else t.is((await failure(t, call)).outcome, outcome, sql)
  }
})

test('of several statements a refused one does not say that nothing has happened', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql?.startsWith('INSERT') === true ? connection.fail(2067, 'UNIQUE constraint failed: t.a') : undefined,
  )
  const db = clientOf(t, [server])
  const several = await failure(t, db.exec('INSERT a; INSERT b'))
  t.deepEqual(
    [several.code, several.wire, several.outcome, several.retryable],
    ['SQLITE_CONSTRAINT_UNIQUE', 2067, 'unknown', false],
  )
  t.is((await failure(t, db.exec('INSERT a; -- b'))).outcome, 'none')
  t.is((await failure(t, db.exec('INSERT ?; INSERT b', [2n ** 63n]))).outcome, 'none', 'never sent')
  const inside = db.transaction((tx) => tx.exec('INSERT a; INSERT b'))
  t.is((await failure(t, inside)).outcome, 'none', 'rolled back')
})

test('a wrong number of values is refused before anything is sent', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const sql = 'INSERT INTO t VALUES (?, ?)'
  for (const call of [
    () => db.exec(sql, [1]),
    () => db.query(sql, [1]),
    async () => db.stream(sql, [1]).next(),
    () => db.batch([[sql, [1]]]),
    () => db.transaction((tx) => tx.exec(sql, [1])),
  ]) {
    const error = await failure(t, call())
    t.is(error.code, 'BAD_PARAMETER')
    t.regex(error.message, /statement( 1)? has 2 parameters, 1 were given/)
  }
  t.is(server.asked('INSERT'), 0)
})

test('a database handle that went with a lost leadership is opened again', async (t) => {
  const server = await fakeServer(
    t,
    once('INSERT', (connection) => connection.fail(12, 'no database opened')),
  )
  await clientOf(t, [server]).exec('INSERT')
  t.deepEqual([server.asked('open'), server.asked('INSERT')], [2, 2])
})

test('if the time ends before it is open again, the call says that and may be repeated', async (t) => {
  let isLost = false
  const server = await fakeServer(t, (request, connection, sql) => {
    if (isLost && ['open', 'cluster'].includes(request.type)) return connection.send(new Uint8Array())
    isLost ||= sql === 'INSERT'
    return sql === 'INSERT' ? connection.fail(12, 'no database opened') : undefined
  })
  const db = clientOf(t, [server])
  await db.connect()
  t.like(await failure(t, db.exec('INSERT', [], { timeoutMs: 5000 })), { code: 'TIMEOUT', retryable: true })
})

test('a removal that got no further than its question for the members does not say that it was sent', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await db.connect()
  const stop = new AbortController()
  server.script = () => {
    stop.abort()
    return 'answered'
  }
  const { outcome, message } = await failure(t, db.remove(2, { signal: stop.signal }))
  t.is(outcome, 'none')
  t.notRegex(message, /sent/)
})

test('BUSY is thrown, or waited out where the caller asks for it', async (t) => {
  let times = 3
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql === 'INSERT' && times-- > 0 ? connection.fail(5, 'database is locked') : undefined,
  )
  const db = clientOf(t, [server])
  const error = await failure(t, db.exec('INSERT'))
  const locked =
    'database is locked: another transaction has the write lock, or commits are behind. In the callback of a transaction use its tx, not the client'
  t.deepEqual([error.code, error.wire, error.message, error.retryable], ['BUSY', 5, locked, true])
  await db.exec('INSERT', [], { retryBusy: true })
  t.is(server.asked('INSERT'), 4)
  times = 1e9
  // TIMEOUT where the time was up while the server was asked once more.
  t.regex((await failure(t, db.exec('INSERT', [], { retryBusy: true, timeoutMs: 1500 }))).code, /^(BUSY|TIMEOUT)$/)
})

test('a leader that would let its only voter go is not asked to', async (t) => {
  const server = await fakeServer(t)
  const { address } = server
  server.members = [
    { id: 1n, address, role: 'voter' },
    { id: 2n, address: 'x:1', role: 'standby' },
  ]
  const db = clientOf(t, [server])
  for (const call of [() => db.remove(1), () => db.assign(1, 'standby')])
    t.like(await failure(t, call()), {
      code: 'BAD_PARAMETER',
      outcome: 'none',
      message: `${address} is the only voter, and a cluster needs one: make another member a voter first (of two Apps: close this one, which hands over, and ask the other)`,
    })
  t.is(server.asked('remove') + server.asked('assign'), 0)
  await db.remove(2)
  server.members[1] = { id: 2n, address: 'x:1', role: 'voter' }
  await db.remove(1)
  t.is(server.asked('remove'), 2)
})

test('a change of the members waits for the one that is under way', async (t) => {
  let times = 3
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'remove' && times-- > 0
      ? connection.fail(5, 'a configuration change is already in progress')
      : undefined,
  )
  await clientOf(t, [server]).remove(2)
  t.is(times, -1)
})

test("SQLite's errors keep their code and text", async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql === 'INSERT' ? connection.fail(2067, 'UNIQUE constraint failed: t.a') : undefined,
  )
  const db = clientOf(t, [server])
  for (const promise of [db.exec('INSERT'), db.query('INSERT')]) {
    const error = await failure(t, promise)
    t.deepEqual(
      [error.code, error.wire, error.message],
      ['SQLITE_CONSTRAINT_UNIQUE', 2067, 'UNIQUE constraint failed: t.a'],
    )
  }
})

// ---------------------------------------------------------------------------------------------------- parameters

test('more than 255 parameters travel in the other schema; undefined is refused by its position', async (t) => {
  const schemas: number[] = []
  const server = await fakeServer(t, (request) => {
    if (request.type === 'execSql') schemas.push(request.schema)
    return undefined
  })
  server.isOurs = true // another is asked first whether it knows that schema
  const db = clientOf(t, [server])
  for (const count of [255, 256])
    await db.exec(`INSERT ${new Array<string>(count).fill('?').join()}`, new Array<number>(count).fill(1))
  t.deepEqual(schemas, [0, 1])
  const error = await failure(t, db.exec('INSERT ?, ?', [1, undefined as unknown as SqlValue]))
  t.is(error.code, 'BAD_PARAMETER')
  t.regex(error.message, /parameter 2 is undefined/)
  t.is((await failure(t, db.exec('INSERT ?', [2n ** 63n]))).code, 'BAD_PARAMETER')
  t.is((await failure(t, db.exec('INSERT \0'))).code, 'BAD_PARAMETER')
  t.is(server.connections.length, 1)
})

// ---------------------------------------------------------------------------------------------------- statements

test('a statement is prepared once per session, again with a new leader, and finalised on the way', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  const db = clientOf(t, servers, { sessionsMax: 1 })
  const statement = await db.prepare('SELECT ?')
  t.is(statement.parameterCount, 1)
  await statement.exec([1])
  await statement.exec([2])
  t.deepEqual([first.asked('prepare'), first.log.filter((line) => line === 'exec').length], [1, 2])
  first.leader = second.leader = second.address
  first.script = (request, connection) => (request.type === 'exec' ? notLeader(connection) : undefined)
  t.is((await statement.exec([3])).changes, 1)
  t.deepEqual([...(await statement.query([3]))], [{ n: 1 }])
  t.is(second.asked('prepare'), 1)
  t.is((await failure(t, statement.exec([]))).code, 'BAD_PARAMETER')
  await statement.close()
  await statement.close()
  t.is((await failure(t, statement.exec([1]))).code, 'CLOSED')
  t.is(second.asked('finalize'), 0)
  await db.exec('NEXT')
  t.deepEqual(second.log.slice(-2), ['finalize', 'execSql NEXT'])
})

for (const isAnswered of [true, false])
  test(`a closed statement is finalized without a further call, and one that comes ${isAnswered ? 'after' : 'before'} the answer gets its own`, async (t) => {
    const empty = encodeResponse.empty()
    const server = await fakeServer(t, ({ type }, connection) => {
      if (type === 'finalize') return connection.send(isAnswered ? empty : empty.subarray(0, 4))
      if (type === 'execSql' && !isAnswered) connection.send(empty.subarray(4))
      return undefined
    })
    let socket: Socket | undefined
    const db = clientOf(t, [server], { dial: async (address, options) => (socket = await dial(address, options)) })
    await (await db.prepare('INSERT 1')).close()
    const { bytesRead } = socket!
    await until(() => socket!.bytesRead > bytesRead)
    t.is((await db.exec('NEXT')).changes, 1)
    t.deepEqual([server.asked('finalize'), server.connections.length], [1, 1])
  })

// ---------------------------------------------------------------------------------------------------- sessions

test('sessions are bounded, calls wait in order, and a wait has an end', async (t) => {
  const held: FakeConnection[] = []
  const server = await fakeServer(t, (_request, connection, sql) => {
    if (!sql.startsWith('HOLD')) return undefined
    held.push(connection)
    return 'answered'
  })
  const db = clientOf(t, [server], { sessionsMax: 2, waitersMax: 3 })
  const order: string[] = []
  const holds = ['HOLD 1', 'HOLD 2'].map((sql) => db.exec(sql))
  while (held.length < 2) await pause(5)
  const waits = ['a', 'b'].map((sql) => db.exec(sql).then(() => order.push(sql)))
  const late = failure(t, db.exec('late', [], { timeoutMs: 50 }))
  const full = await failure(t, db.exec('full'))
  t.deepEqual([full.code, full.outcome], ['BUSY', 'none'])
  const error = await late
  t.deepEqual([error.code, error.outcome], ['TIMEOUT', 'none'])
  for (const connection of held) connection.send(encodeResponse.result(1n, 1))
  await Promise.all([...holds, ...waits])
  t.deepEqual(order, ['a', 'b'])
  t.is(server.connections.length, 2)
  t.is(server.asked('late') + server.asked('full'), 0)
})

test('when the leader changes, idle sessions with the old one go', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  const db = clientOf(t, servers)
  await Promise.all(['a', 'b', 'c', 'd'].map((sql) => db.exec(sql)))
  t.is(first.openConnections, 4)
  failover(servers, 'INSERT', notLeader)
  await db.exec('INSERT')
  await pause(20)
  t.is(first.openConnections, 0)
  t.is(second.openConnections, 1)
})

test('a text that leaves a transaction open does not leave it to others', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server], { sessionsMax: 1 })
  const error = await failure(t, db.exec('BEGIN; INSERT'))
  t.regex(error.message, /transaction\(\)/)
  t.false(server.connections[0]!.inTransaction)
  t.deepEqual(server.log.slice(-2), ['execSql BEGIN; INSERT', 'execSql ROLLBACK'])
  for (const sql of ['BEGIN', 'SAVEPOINT a', ' /* x */ begin immediate']) {
    t.regex((await failure(t, db.query(sql))).message, /transaction\(\)/)
    t.regex((await failure(t, db.prepare(sql))).message, /transaction\(\)/)
  }
  t.deepEqual(await db.exec('CREATE TRIGGER x BEGIN DELETE; END'), { lastInsertRowid: 1, changes: 1 }, 'tidied quietly')
})

test('a text that may have left a transaction open has no success if the leader is lost behind it', async (t) => {
  for (const [wire, message] of [
    [10250, 'not leader'],
    [12, 'no database opened'],
  ] as const) {
    const server = await fakeServer(t, (_request, connection, sql) =>
      sql === 'ROLLBACK' ? connection.fail(wire, message) : undefined,
    )
    const db = clientOf(t, [server])
    t.is((await failure(t, db.exec('BEGIN; INSERT'))).outcome, 'unknown')
    await db.exec("UPDATE 'begin'") // only the word: it is committed
    t.deepEqual([server.asked('BEGIN; INSERT'), server.asked('UPDATE')], [1, 1])
  }
})

test('a text that fails leaves no transaction to the next call, also if its ROLLBACK is refused', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) => {
    if (sql === 'ROLLBACK') return connection.fail(10250, 'not leader') // during a handover, which then fails
    if (sql !== 'BEGIN; INSERT') return undefined
    connection.inTransaction = true
    return connection.fail(19, 'constraint failed')
  })
  const db = clientOf(t, [server], { sessionsMax: 1 })
  t.is((await failure(t, db.exec('BEGIN; INSERT'))).code, 'SQLITE_CONSTRAINT')
  await db.exec('UPDATE')
  t.false(server.connections.at(-1)!.inTransaction)
})

test('close lets calls end that were made before, also those that wait, and cuts what does not end', async (t) => {
  const held: FakeConnection[] = []
  const server = await fakeServer(t, (_request, connection, sql) => {
    if (sql !== 'HOLD') return undefined
    held.push(connection)
    return 'answered'
  })
  const db = new Client({ addresses: [server.address], database: 'app', sessionsMax: 1 })
  const running = db.exec('HOLD')
  while (held.length < 1) await pause(5)
  const waiting = db.exec('INSERT')
  const closing = db.close()
  t.is((await failure(t, db.exec('INSERT'))).code, 'CLOSED')
  held[0]!.send(encodeResponse.result(7n, 1))
  t.is((await running).lastInsertRowid, 7)
  t.is((await waiting).lastInsertRowid, 1)
  await closing
  await db.close()
  t.is((await failure(t, db.exec('INSERT'))).code, 'CLOSED')

  const other = new Client({ addresses: [server.address], database: 'app' })
  const cut = failure(t, other.exec('HOLD'))
  while (held.length < 2) await pause(5)
  await other.close({ timeoutMs: 30 })
  const error = await cut
  t.deepEqual([error.code, error.outcome], ['ABORTED', 'unknown'])

  const single = new Client({ addresses: [server.address], database: 'app', sessionsMax: 1 })
  const stuck = [failure(t, single.exec('HOLD')), failure(t, single.exec('INSERT'))]
  while (held.length < 3) await pause(5)
  await single.close({ timeoutMs: 30 })
  t.deepEqual(
    (await Promise.all(stuck)).map(({ code, outcome }) => [code, outcome]),
    [
      ['ABORTED', 'unknown'],
      ['CLOSED', 'none'],
    ],
  )
  await pause(20)
  t.is(server.openConnections, 0)
})

test('close does not wait for a stream that nobody reads on, and who does is told', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql === 'SELECT' ? connection.send(rowsMessage(['n'], [[1], [2]], { done: false })) : undefined,
  )
  const db = clientOf(t, [server], { timeoutMs: 3_600_000 })
  const stream = db.stream('SELECT')
  await stream.next()
  await db.close()
  t.deepEqual(await stream.next(), { done: false, value: { n: 2 } }, 'it had arrived')
  const error = await failure(t, stream.next())
  t.regex(error.message, /the client was closed/)
})

test('such a stream keeps nothing in memory once its transaction or its client has ended', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql === 'SELECT' ? connection.send(rowsMessage(['n'], [[1]], { done: false })) : undefined,
  )
  const { signal } = new AbortController()
  const closedClient = async (): Promise<WeakRef<Client>> => {
    const db = new Client({ addresses: [server.address], database: 'app' })
    await db.stream('SELECT', [], { signal }).next()
    await db.close({ timeoutMs: 0 })
    return new WeakRef(db)
  }
  const db = await closedClient()
  await failure(
    t,
    clientOf(t, [server]).transaction((tx) => tx.stream('SELECT', [], { signal }).next()),
  )
  t.deepEqual(getEventListeners(signal, 'abort'), [])
  await until(() => server.openConnections === 0)
  // Its sockets close in turns of their own.
  for (let turns = 0; turns < 50 && (await isKept(db)); turns++);
  t.false(await isKept(db))
})

// ---------------------------------------------------------------------------------------------------- cluster

test('calls about the cluster go to the leader, without a database', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  const seen: unknown[] = []
  second.script = (request) => {
    if (!['leader', 'cluster'].includes(request.type)) seen.push(request)
    return undefined
  }
  const db = new Client({ addresses: [first.address, second.address], timeoutMs: 2000 })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  first.members = [{ id: 9n, address: first.address, role: 'spare' }]
  t.deepEqual(await db.members(), [{ id: 9n, address: first.address, role: 'spare' }])
  first.leader = second.leader = second.address
  first.script = (request, connection) => (request.type === 'add' ? notLeader(connection) : undefined)
  const id = 3297041220608546238n
  await db.add({ id, address: 'x:1' }, { force: true })
  await db.add({ id: 4, address: 'y:1', role: 'spare' }, { force: true })
  await db.assign(4, 'standby')
  await db.remove(id)
  await db.transfer(7)
  t.deepEqual(seen, [
    { type: 'add', id, address: 'x:1' },
    { type: 'assign', id, role: 'voter' },
    { type: 'add', id: 4n, address: 'y:1' },
    { type: 'assign', id: 4n, role: 'standby' },
    { type: 'remove', id },
    { type: 'transfer', id: 7n },
  ])
  await db.weight(5, { address: first.address })
  t.deepEqual(await db.describe({ address: first.address }), { failureDomain: 0n, weight: 0n })
  t.is(first.asked('weight'), 1)
  t.is((await failure(t, db.exec('INSERT'))).code, 'BAD_OPTION')
  t.is(
    (
      await failure(
        t,
        db.transaction(async () => undefined),
      )
    ).code,
    'BAD_OPTION',
  )
  t.is((await failure(t, db.remove(0))).code, 'BAD_PARAMETER')
})

test('a dump is the main file and the log beside it', async (t) => {
  const [main, wal] = [Buffer.alloc(8192, 1), Buffer.alloc(0)]
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'dump'
      ? connection.send(
          encodeResponse.files([
            { name: request.name, content: main },
            { name: `${request.name}-wal`, content: wal },
          ]),
        )
      : undefined,
  )
  const dump = await clientOf(t, [server]).dump()
  t.deepEqual([Buffer.from(dump.main).equals(main), dump.wal.length], [true, 0])
})

test('a dump does not come from one that has ceased to lead, unless that one was named', async (t) => {
  const [first, second] = await twoServers(t)
  const files = encodeResponse.files([{ name: 'app', content: Buffer.alloc(4096) }])
  second.script = ({ type }, connection) => (type === 'dump' ? connection.send(files) : undefined)
  first.script = (request, connection) => {
    if (request.type !== 'dump') return undefined
    first.leader = second.leader = second.address
    return request.isForLeader ? notLeader(connection) : connection.send(files)
  }
  const db = clientOf(t, [first, second])
  t.is((await db.dump()).address, second.address)
  t.is((await db.dump('app', { address: first.address })).address, first.address)
})

for (const what of ['dump', 'metrics'] as const) {
  const isAsked = (request: Parameters<Script>[0]): boolean =>
    request.type === 'dump' || (request.type === 'cluster' && request.format === metricsFormat)
  const answer: Script = (request, connection) =>
    request.type === 'dump' ? connection.send(encodeResponse.files([])) : undefined

  test(`${what}: the next leader is asked when the connection is lost; a member that was named is asked once`, async (t) => {
    const [first, second] = await twoServers(t)
    let losses = 0
    second.script = answer
    first.script = (request, connection) => {
      if (!isAsked(request)) return undefined
      losses++
      first.leader = second.leader = second.address
      return connection.close()
    }
    const db = clientOf(t, [first, second])
    await db[what]()
    const named = { address: first.address }
    const error = await failure(t, what === 'dump' ? db.dump('app', named) : db.metrics(named))
    t.deepEqual([error.code, error.outcome, losses], ['CONNECTION_LOST', 'none', 2])
  })

  test(`${what}: a leader that takes no more connections is not believed on an old one`, async (t) => {
    const [first, second] = await twoServers(t)
    second.script = answer
    let isGone = false
    const db = clientOf(t, [first, second], {
      dial: (address, options) =>
        isGone && address === first.address ? Promise.reject(new Error('refused')) : dial(address, options),
    })
    await db.connect()
    isGone = true
    second.leader = second.address
    await t.notThrowsAsync(db[what]())
  })
}

test('the long time limit of a dump is not spent on the search for a leader', async (t) => {
  const [server] = await twoServers(t)
  server.leader = undefined
  const error = await failure(t, clientOf(t, [server], { timeoutMs: 100 }).dump('app', { timeoutMs: 86_400_000 }))
  t.is(error.code, 'NO_LEADER')
})

test('a dump that loses its connection each time is not asked for without end', async (t) => {
  const server = await fakeServer(t)
  const error = await failure(t, clientOf(t, [server]).dump())
  t.deepEqual([error.code, error.outcome, server.asked('dump')], ['CONNECTION_LOST', 'none', 3])
})

test('a session with C dqlite is not used without its setting, unless that is forbidden', async (t) => {
  const server = await fakeServer(t)
  const { LEADERSHIP_LOST, NOT_LEADER, NOT_AUTHORIZED } = errorKinds
  server.refusalsOfSetting.push(LEADERSHIP_LOST.wire, NOT_LEADER.wire, NOT_AUTHORIZED.wire)
  await clientOf(t, [server]).exec('INSERT')
  t.deepEqual([server.asked('open'), server.asked('INSERT')], [3, 1])
})

test('one request is one write', async (t) => {
  const writes: Buffer[] = []
  const server = await fakeServer(t)
  server.isOurs = true
  const { dial } = await import('../../lib/network/dial.js')
  const db = clientOf(t, [server], {
    dial: async (address, options) => {
      const socket = await dial(address, options)
      const write = socket.write.bind(socket)
      socket.write = (chunk: Uint8Array | string) => {
        writes.push(Buffer.from(chunk as Uint8Array))
        return write(chunk)
      }
      return socket
    },
  })
  await db.exec('INSERT ?', [1])
  t.is(writes.length, 3) // version and LEADER · OPEN and CLUSTER · EXEC_SQL
  const body = writes[2]!.subarray(8)
  t.is(decodeRequest({ type: writes[2]![4]!, schema: writes[2]![5]!, body }).type, 'execSql')
})
