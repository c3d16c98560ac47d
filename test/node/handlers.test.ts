import test from 'ava'
import { DqliteError } from '../../lib/errors.js'
import { encodeParameters, type SqlValue } from '../../lib/codec/tuple.js'
import { decodeResponse, encodeRequest, protocolVersion, type ClientRequest } from '../../lib/codec/client-protocol.js'
import { MessageStream, type RawMessage } from '../../lib/codec/message-stream.js'
import { createLink } from '../../lib/network/link.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StateMachine } from '../../lib/node/state-machine.js'
import { collected, inChunks } from '../support/snapshot-content.js'
import { startServer, summary, until, WireClient } from '../support/wire.js'

const noParams = new Uint8Array()
const open: ClientRequest = { type: 'open', name: 'test', flags: 0n, vfs: '' }
const sqlRequests = (databaseId: number): ClientRequest[] => [
  { type: 'prepare', schema: 0, databaseId: BigInt(databaseId), sql: 'SELECT 1' },
  { type: 'exec', schema: 0, databaseId, statementId: 0, params: noParams },
  { type: 'query', schema: 1, databaseId, statementId: 0, params: noParams },
  { type: 'execSql', schema: 0, databaseId: BigInt(databaseId), sql: 'SELECT 1', params: noParams },
  { type: 'querySql', schema: 1, databaseId: BigInt(databaseId), sql: 'SELECT 1', params: noParams },
]

test('without an open database SQL requests are refused with 12', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  const finalize: ClientRequest = { type: 'finalize', databaseId: 0, statementId: 0 }
  for (const request of [...sqlRequests(0), finalize])
    t.is(summary(await client.ask(request)), '12 no database opened', request.type)
  await client.ask(open)
  for (const request of [...sqlRequests(1), { ...finalize, databaseId: 1 }])
    t.is(summary(await client.ask(request)), '12 no database opened', request.type)
  for (const type of ['exec', 'query'] as const)
    t.is(
      summary(await client.ask({ type, schema: 0, databaseId: 0, statementId: 3, params: noParams })),
      '12 no statement with the given id',
    )
  t.is(summary(await client.ask(finalize)), '12 no statement with the given id')
})

test('a node that does not lead refuses with 10250, before it looks at the database', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  server.replicator.isLeader = false
  const client = await WireClient.connect(server)
  const requests: ClientRequest[] = [
    open,
    ...sqlRequests(0),
    { type: 'add', id: 2n, address: 'a' },
    { type: 'assign', id: 2n, role: 'voter' },
    { type: 'remove', id: 2n },
    { type: 'transfer', id: 0n },
  ]
  for (const request of requests) t.is(summary(await client.ask(request)), '10250 not leader', request.type)
  t.deepEqual(server.replicator.changes, [])
  for (const request of [
    { type: 'leader' },
    { type: 'client', id: 1n },
    { type: 'cluster', format: 1n },
    { type: 'describe', format: 0n },
    { type: 'weight', weight: 1n },
    { type: 'interrupt' },
  ] as const)
    t.not((await client.ask(request)).type, 'failure', request.type)
})

test('while leadership is handed over SQL is refused by us and membership by Raft', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  server.replicator.isLeader = false
  server.replicator.isTransferring = true
  t.is(await client.exec('CREATE TABLE a(x)'), '10250 not leader')
  server.replicator.nextOutcome = new DqliteError('NOT_LEADER', 'server is not the leader')
  t.is(summary(await client.ask({ type: 'remove', id: 2n })), '10250 server is not the leader')
  server.replicator.isLeader = true
  server.replicator.isTransferring = false
  t.is(await client.exec('CREATE TABLE a(x)'), '0/0')
})

test('failures of membership changes travel with their codes and texts', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.connect(server)
  for (const [code, text, expected] of [
    ['SQLITE_ERROR', 'server ID already in use', '1 server ID already in use'],
    ['BUSY', 'a configuration change is already in progress', '5 a configuration change is already in progress'],
    ['LEADERSHIP_LOST', 'server has lost leadership', '10506 server has lost leadership'],
  ] as const) {
    server.replicator.nextOutcome = new DqliteError(code, text)
    t.is(summary(await client.ask({ type: 'add', id: 2n, address: 'a' })), expected)
  }
  // A role that does not exist; and an error that nobody expects.
  client.sendHex('020000000d000000 0200000000000000 0300000000000000')
  t.is(summary(await client.next()), '1 server role is not valid')
  server.replicator.nextOutcome = new TypeError('unforeseen') as DqliteError
  t.is(summary(await client.ask({ type: 'transfer', id: 0n })), '10 leader exec failed')
  t.is(server.internalErrors.length, 1)
  t.is((await client.ask({ type: 'client', id: 0n })).type, 'welcome')
})

test('names that no database can have are refused, odd ones are keys like any other', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  for (const name of ['', ':memory:', 'x'.repeat(512), 'a-wal', 'a-journal', 'file:x?mode=memory']) {
    const client = await WireClient.connect(server)
    t.is((await client.ask({ ...open, name })).type, 'failure', name)
    t.is((await client.ask(open)).type, 'db')
  }
  const endless = await (await WireClient.connect(server)).ask({ ...open, name: '\x01'.repeat(100_000) })
  t.true(endless.type === 'failure' && endless.message.length < 4096)
  for (const name of ['a/b/c', '../x', 'TEST', 'é', 'x'.repeat(400)]) {
    const client = await WireClient.connect(server)
    t.is((await client.ask({ ...open, name })).type, 'db', name)
    t.is(await client.exec('CREATE TABLE only_here(x)'), '0/0')
  }
  t.deepEqual(server.internalErrors, [])
})

async function prepare(client: WireClient, sql: string, schema: 0 | 1 = 0): Promise<string> {
  const response = await client.ask({ type: 'prepare', schema, databaseId: 0n, sql })
  if (response.type !== 'stmt') return summary(response)
  return `${response.statementId} params ${response.parameterCount.toString()} tail ${String(response.tail)}`
}

test('statement ids: the lowest free one is taken; a finalized one is unknown', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  for (let id = 0; id < 4; id++) t.is(await prepare(client, `SELECT ${id}`), `${id} params 0 tail undefined`)
  t.is((await client.ask({ type: 'finalize', databaseId: 0, statementId: 1 })).type, 'empty')
  t.is(
    summary(await client.ask({ type: 'query', schema: 0, databaseId: 0, statementId: 1, params: noParams })),
    '12 no statement with the given id',
  )
  t.is(
    summary(await client.ask({ type: 'finalize', databaseId: 0, statementId: 1 })),
    '12 no statement with the given id',
  )
  await client.ask({ type: 'finalize', databaseId: 0, statementId: 3 })
  await client.ask({ type: 'finalize', databaseId: 0, statementId: 0 })
  t.is(await prepare(client, 'SELECT 10'), '0 params 0 tail undefined')
  t.is(await prepare(client, 'SELECT 11'), '1 params 0 tail undefined')
  t.is(await prepare(client, 'SELECT 13'), '3 params 0 tail undefined')
  t.is(await prepare(client, 'SELECT 14'), '4 params 0 tail undefined')
  client.request({ type: 'query', schema: 0, databaseId: 0, statementId: 1, params: noParams })
  t.deepEqual(await client.rows(), { columns: ['11'], rows: [[11]], parts: 1 })
})

test('a text that is prepared for each use is compiled once, and is as new each time', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  server.engine.permitReads(Infinity)
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x); INSERT INTO a VALUES(1)')
  const sql = 'SELECT x, ? FROM a'
  const use = async (text: string, ...values: number[]): Promise<unknown> => {
    t.regex(await prepare(client, text), /^0 params/)
    client.request({ type: 'query', schema: 0, databaseId: 0, statementId: 0, params: encodeParameters(values, 0) })
    const answer = await client.rows()
    await client.ask({ type: 'finalize', databaseId: 0, statementId: 0 })
    return typeof answer === 'string' ? answer : answer.rows[0]
  }
  const runs = (text: string) => client.value('SELECT run FROM sqlite_stmt WHERE sql = ?', text)
  t.deepEqual([await use(sql, 2), await use('SELECT 3'), await use(sql)], [[1, 2], [3], [1, null]])
  t.is(await runs(sql), 2)
  const large = `SELECT 1 IN (${'?,'.repeat(3000)}?)`
  await use(large)
  t.is(await runs(large), undefined)
  const opensNothing = 'SELECT 1 WHERE (SELECT x FROM a) IS NULL OR 1'
  await use(opensNothing)
  await client.exec('DROP TABLE a')
  for (const text of [sql, opensNothing]) t.is(await prepare(client, text), '1 no such table: a')
})

test('PREPARE: tails, empty statements, errors, and the limit of statements', async (t) => {
  const server = await startServer({ statementsMax: 2 })
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  t.is(await prepare(client, 'SELECT 1; SELECT 2'), '1 nonempty statement tail')
  t.is(await prepare(client, 'SELECT 1; SELEC'), '1 nonempty statement tail')
  t.is(await prepare(client, ''), '0 empty statement')
  t.is(await prepare(client, '  ;; -- nothing\n /* at all */'), '0 empty statement')
  t.is(await prepare(client, 'SELEC 1'), '1 near "SELEC": syntax error')
  t.is(await prepare(client, 'SELECT * FROM nowhere'), '1 no such table: nowhere')
  t.is(await prepare(client, 'SELECT é', 1), '1 no such column: é')
  t.is(await prepare(client, " SELECT 'é', ?; ; -- end\n"), '0 params 1 tail undefined')
  t.is(await prepare(client, "SELECT 'é'; SELECT 2", 1), '1 params 0 tail 12')
  t.regex(await prepare(client, 'SELECT 3'), /^18 /)
})

test('as many parameters as each schema can say', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  // In how many parts depends on how quick the last query was.
  const columnsAndRows = () => client.rows().then((all) => (typeof all === 'string' ? all : [all.columns, all.rows]))
  for (const [schema, counts] of [
    [0, [0, 1, 7, 8, 255]],
    [1, [0, 4, 5, 256, 1000]],
  ] as const)
    for (const count of counts) {
      const values: SqlValue[] = Array.from({ length: count }, (_, i) => i)
      const sql = `SELECT ${values.map(() => '?').join(', ') || 'NULL'}`
      const params = encodeParameters(values, schema)
      client.request({ type: 'querySql', schema, databaseId: 0n, sql, params })
      const answer = count === 0 ? [['NULL'], [[null]]] : [values.map(() => '?'), [values]]
      t.deepEqual(await columnsAndRows(), answer)
      const prepared = await prepare(client, sql)
      t.is(prepared, `0 params ${count} tail undefined`)
      client.request({ type: 'query', schema, databaseId: 0, statementId: 0, params })
      t.deepEqual(await columnsAndRows(), answer)
      await client.ask({ type: 'finalize', databaseId: 0, statementId: 0 })
    }
})

test('too few values are NULL, each time; too many are ignored by EXEC and refused by QUERY', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x, y)')
  await prepare(client, 'INSERT INTO a VALUES(?, ?)')
  const run = async (type: 'exec' | 'query', ...values: SqlValue[]): Promise<string> =>
    summary(await client.ask({ type, schema: 0, databaseId: 0, statementId: 0, params: encodeParameters(values, 0) }))
  t.is(await run('exec', 1, 2), '1/1')
  t.is(await run('exec', 3), '2/1')
  t.is(await run('exec'), '3/1')
  t.is(await run('exec', 4, 5, 6), '4/1')
  t.is(await run('query', 7, 8, 9), '1 bind parameters')
  t.is(await run('query', 7, 8), 'rows')
  t.is(await client.exec('INSERT INTO a VALUES(?, ?)', 1, 2, 3), '6/1')
  t.is(await client.exec('INSERT INTO a VALUES(?, ?); INSERT INTO a VALUES(?, ?)', 10, 11, 12), '8/1')
  client.requestQuery('SELECT ?', 1, 2)
  t.is(await client.rows(), '1 bind parameters')
  t.deepEqual((await client.query('SELECT x, y FROM a ORDER BY rowid')).rows, [
    [1, 2],
    [3, null],
    [null, null],
    [4, 5],
    [7, 8],
    [1, 2],
    [10, 11],
    [12, null],
  ])
})

test('EXEC: rows are an error that leaves nothing behind, RESULT is sticky, texts stop at the first failure', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const yielded = '1 rows yielded when none expected for EXEC request'
  t.is(await client.exec(''), '0/0')
  t.is(await client.exec('CREATE TABLE a(x INTEGER PRIMARY KEY)'), '0/0')
  t.is(await client.exec('INSERT INTO a VALUES(5), (6)'), '6/2')
  for (const sql of ['', ' -- nothing', 'BEGIN', 'COMMIT', 'CREATE TABLE b(x)', 'SELECT 1 WHERE 0'])
    t.is(await client.exec(sql), '6/2', sql)
  t.is(await client.exec('SELECT 1'), yielded)
  t.is(await client.exec('INSERT INTO a VALUES(7) RETURNING x'), yielded)
  // Nobody is locked out, and the connection works on.
  const other = await WireClient.open(server)
  t.regex(await other.exec('INSERT INTO b VALUES(1)'), /\/1$/)
  t.is(await client.exec('INSERT INTO b VALUES(2)'), '2/1')
  t.is(await client.value('SELECT count(*) FROM a WHERE x = 7'), 0)
  t.is(await client.exec('INSERT INTO a VALUES(-9)'), '-9/1')
  t.is(await client.exec('INSERT INTO b VALUES(3); bogus; INSERT INTO b VALUES(4)'), '1 near "bogus": syntax error')
  t.is(await client.value('SELECT count(*) FROM b'), 3)
  t.is(await client.exec('BEGIN; INSERT INTO b VALUES(5); bogus'), '1 near "bogus": syntax error')
  t.is(await client.value('SELECT count(*) FROM b'), 4)
  t.is(await client.exec('BEGIN'), '1 cannot start a transaction within a transaction')
  t.is((await client.exec('ROLLBACK')).includes(' '), false)
  t.is(await client.value('SELECT count(*) FROM b'), 3)
  t.is(await client.exec('CREATE TABLE c(x); INSERT INTO c VALUES(1); INSERT INTO c VALUES(2);  '), '2/1')
})

test('QUERY: one statement of any kind, RETURNING included', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const query = async (sql: string): Promise<unknown> => {
    client.requestQuery(sql)
    const answer = await client.rows()
    return typeof answer === 'string' ? answer : answer.rows
  }
  t.deepEqual(await query('CREATE TABLE a(x INTEGER PRIMARY KEY)'), [])
  t.is(await query('SELECT 1; SELECT 2'), '1 nonempty statement tail')
  t.is(await query('SELECT 1; bogus'), '1 nonempty statement tail')
  for (const tail of [' -- that is all', '\n;;\t/* nor * here */ -- \n ;', ' /* never ends'])
    t.deepEqual(await query(`SELECT 1;${tail}`), [[1]], tail)
  for (const tail of [' -- that\n2', '/**/-', '/', "''"])
    t.is(await query(`SELECT 1;${tail}`), '1 nonempty statement tail', tail)
  t.is(await query(' ; '), '0 empty statement')
  t.deepEqual(await query('INSERT INTO a VALUES(1), (2) RETURNING x, x + 1'), [
    [1, 2],
    [2, 3],
  ])
  t.is(await query('INSERT INTO a VALUES(3), (1) RETURNING x'), '1555 UNIQUE constraint failed: a.x')
  t.deepEqual(await query('SELECT count(*) FROM a'), [[2]])
})

test('what a replicated database refuses is refused with 23', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  for (const sql of [
    "ATTACH 'other' AS o",
    'PRAGMA journal_mode = DELETE',
    'PRAGMA wal_checkpoint',
    'PRAGMA page_size = 512',
  ])
    t.regex(await client.exec(sql), /^23 /, sql)
  t.is(await client.value('PRAGMA journal_mode'), 'wal')
  t.is(await client.value('PRAGMA foreign_keys'), 1)
})

test('a second statement that is refused has not been run', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  await client.exec('BEGIN IMMEDIATE')
  client.requestQuery('SELECT 1; PRAGMA delete_database')
  t.is(await client.rows(), '1 nonempty statement tail')
  await client.exec('COMMIT')
  t.is(await client.value('SELECT count(*) FROM sqlite_schema'), 1)
})

test('PRAGMA delete_database deletes when it is run, not when it is prepared or explained', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  const tables = (): Promise<unknown> => client.value('SELECT count(*) FROM sqlite_schema')
  await client.exec('CREATE TABLE a(x); BEGIN IMMEDIATE')
  await client.query('EXPLAIN PRAGMA delete_database')
  t.is(await client.exec('PRAGMA delete_database = OFF'), '23 not authorized')
  await client.exec('PRAGMA temp.delete_database; COMMIT')
  t.is(await tables(), 1)

  await client.exec('BEGIN IMMEDIATE')
  await client.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql: 'PRAGMA delete_database' })
  await client.exec('COMMIT')
  t.is(await tables(), 1)

  const run = { type: 'exec', schema: 0, databaseId: 0, statementId: 0, params: new Uint8Array(0) } as const
  t.like(await client.ask(run), { type: 'failure', code: 1 })
  await client.exec('BEGIN IMMEDIATE')
  t.like(await client.ask(run), { type: 'result' })
  await client.exec('COMMIT')
  t.is(await tables(), 0)
})

test('PRAGMA delete_database as a query does what it does through EXEC', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  client.requestQuery('PRAGMA delete_database')
  t.regex(JSON.stringify(await client.rows()), /^"1 .*must be run in a write transaction/)
  await client.exec('BEGIN IMMEDIATE')
  client.requestQuery('PRAGMA delete_database')
  t.like(await client.rows(), { rows: [] })
  await client.exec('COMMIT')
  t.is(await client.value('SELECT count(*) FROM sqlite_schema'), 0)
  t.deepEqual(server.internalErrors, [])
})

test('VACUUM works and is replicated', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x); INSERT INTO a VALUES(zeroblob(500000)); DELETE FROM a')
  const before = (await client.value('PRAGMA page_count')) as number
  const entries = server.replicator.commands.length
  t.false((await client.exec('VACUUM')).includes(' '))
  t.is(server.replicator.commands.length, entries + 1)
  t.true(((await client.value('PRAGMA page_count')) as number) < before)
  const other = await WireClient.open(server)
  t.regex(await other.exec('INSERT INTO a VALUES(1)'), /\/1$/)
})

test('a member that the log or a snapshot could not hold is not added', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = await WireClient.connect({ port: Number(node!.address.split(':')[1]) })
  const add = async (id: bigint, address: string): Promise<string> =>
    summary(await client.ask({ type: 'add', id, address }))
  t.is(await add(0n, 'a:1'), '1 server ID is not valid')
  t.is(await add(2n, 'a'.repeat(600_000)), 'empty')
  t.is(await add(3n, 'b'.repeat(600_000)), '1 the configuration would take more than 1048576 bytes')
  t.is(node!.status.servers.length, 2)
})

test('the largest change of members leaves the writers beside it their room', async (t) => {
  const limits = { pipelineBytesMax: 256 * 1024, transactionBytesMax: 512 * 1024 }
  const nodes = await startNodes(t, 2, { limits })
  const [admin, writer] = [clientOf(t, nodes), clientOf(t, nodes)]
  await writer.exec('CREATE TABLE a (x)')
  let isAdding = true
  const adding = admin.add({ id: 3, address: `${'a'.repeat(900_000)}:1`, role: 'spare' })
  const write = async (): Promise<void> => {
    do await writer.exec('INSERT INTO a VALUES (1)')
    while (isAdding)
  }
  await t.notThrowsAsync(Promise.all([adding.finally(() => (isAdding = false)), write()]))
})

const arriving = '5 this member is receiving the database: try again later, or ask the leader'

test('DUMP is refused while a snapshot is restored, for which the old pages have gone', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  server.replicator.isLeader = false
  const client = await WireClient.connect(server)
  const dumped = async (): Promise<string | number> => {
    const answer = await client.ask({ type: 'dump', name: 'test.db' })
    return answer.type === 'files' ? answer.files[0]!.content.length / 4096 : summary(answer)
  }
  const seen: (string | number)[] = []
  async function* inHalves(content: Buffer): AsyncGenerator<Uint8Array> {
    yield content.subarray(0, content.length / 2)
    seen.push(await dumped(), server.engine.find('test.db')!.pages)
    yield content.subarray(content.length / 2)
  }
  const stateMachine = new StateMachine(server.engine, { checkpointFrames: 1000 })
  for (const rows of [10, 20]) await stateMachine.restore(inHalves(await contentWith(rows)))
  t.deepEqual([...seen, await dumped()], [arriving, 1, arriving, 1, 22])
})

test('DUMP is refused until the first large entry of a database is applied, and gives the old one during the next', async (t) => {
  const [leader, follower] = [await startServer(), await startServer()]
  t.teardown(() => Promise.all([leader.close(), follower.close()]))
  follower.replicator.isLeader = false
  const commands: Uint8Array[] = []
  leader.replicator.onCommand = (data) => void commands.push(data)
  const writer = await WireClient.open(leader, 'test.db')
  await writer.exec('CREATE TABLE a AS SELECT zeroblob(10000000)')
  await writer.exec('INSERT INTO a SELECT * FROM a')
  const [near, far] = createLink()
  follower.gateways.accept({ socket: far, protocol: protocolVersion, rest: new Uint8Array() })
  const stream = new MessageStream({ bodyBytesMax: 2 ** 30 })
  near.on('data', (chunk) => stream.push(chunk))
  /** A link brings the request within two turns of the loop, and each entry takes ten or more. */
  const dumped = async (): Promise<string | number> => {
    near.write(encodeRequest({ type: 'dump', name: 'test.db' }))
    let message: RawMessage | undefined
    await until(() => (message = stream.next()) !== undefined)
    const answer = decodeResponse(message!, { legacy: false })
    return answer.type === 'files' ? Math.round(answer.files[0]!.content.length / 1e6) : summary(answer)
  }
  const stateMachine = new StateMachine(follower.engine, { checkpointFrames: 1000 })
  const seen: (string | number)[] = []
  for (const [i, data] of commands.entries()) {
    const applying = stateMachine.applyInParts({
      type: 'command',
      index: i + 1,
      term: 1,
      byteLength: data.length,
      data,
    })
    seen.push(await dumped())
    await applying
  }
  t.deepEqual([...seen, await dumped()], [arriving, 10, 20])
})

test('a database that a snapshot does not name is gone when that is restored', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const client = await WireClient.open(server, 'deleted.db')
  await client.exec('CREATE TABLE a(x)')
  await client.end()
  await until(() => server.gateways.connections === 0)
  const names = (): string[] => server.engine.databases().map(({ name }) => name)
  t.deepEqual(names(), ['deleted.db'])
  await new StateMachine(server.engine, { checkpointFrames: 1000 }).restore(inChunks(await contentWith(1), 4096))
  t.deepEqual(names(), ['test.db'])
})

/** Of a snapshot with one database, which has two pages and one more for each row. */
async function contentWith(rows: number): Promise<Buffer> {
  const server = await startServer()
  const client = await WireClient.open(server, 'test.db')
  await client.exec(`CREATE TABLE a(x); ${'INSERT INTO a VALUES(zeroblob(3000));'.repeat(rows)}`)
  const image = new StateMachine(server.engine, { checkpointFrames: 1000 }).openImage()
  const content = await collected(image.content())
  image.close()
  await server.close()
  return content
}

test('a change of members that comes before the first commit of a leader waits for that', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const { replicator } = server
  replicator.needsBarrier = true
  replicator.nextOutcome = new DqliteError('BUSY', 'a configuration change is already in progress')
  const client = await WireClient.connect(server)
  client.request({ type: 'assign', id: 2n, role: 'spare' })
  await until(() => replicator.barriers === 1 || client.peek() !== undefined)
  t.is(replicator.barriers, 1)
  replicator.barrierApplied()
  t.is(await client.answer(), 'empty')
  t.is(replicator.changes.length, 2)
})
