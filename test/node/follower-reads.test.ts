/** Queries that a member answers while another one leads (decision 29), with whole nodes. */
import test, { type ExecutionContext } from 'ava'
import { connect } from 'node:net'
import { PassThrough } from 'node:stream'
import type { Client, ClientOptions } from '../../lib/client/client.js'
import { asksForFeatures, readsAtFollower } from '../../lib/codec/client-protocol.js'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import type { Node } from '../../lib/node/node.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { summary, until, WireClient } from '../support/wire.js'

fewAtOnce()

/** A follower hears nothing of a commit unless somebody asks for that. */
const noHeartbeats = { heartbeatMs: 600_000, electionTimeoutMs: 3_600_000 }
/** More than sockets hold, in 40 MB. */
const manyRows =
  'WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000) SELECT i, zeroblob(4000) FROM n, t'

async function start(t: ExecutionContext, limits: NodeOptions['limits'] = {}, size = 2) {
  const parts: MeasuredParts[] = []
  const nodes = await startNodes(t, size, (id) => ({
    // A follower whose disk seems slow gets no reads.
    limits: { slowDiskMs: 600_000, ...limits },
    functions: { member: () => id },
    seams: { onStarted: (each) => parts.push(each) },
  }))
  const writer = clientOf(t, nodes)
  await writer.exec('CREATE TABLE t (n); INSERT INTO t VALUES (0)')
  const readerOf = (options: Partial<ClientOptions> = {}): Client =>
    clientOf(t, nodes, { readFrom: 'follower', probeTimeoutMs: 20_000, ...options })
  return { nodes, parts, writer, readerOf }
}

/** The value, and who has answered. */
const read = async (db: Pick<Client, 'query'>): Promise<unknown> =>
  (await db.query('SELECT n, member() FROM t', [], { rowMode: 'array' }))[0]

const portOf = ({ address }: Node): number => Number(address.split(':')[1])

async function openAt(t: ExecutionContext, node: Node): Promise<{ wire: WireClient; answer: string }> {
  const wire = await WireClient.connect({ port: portOf(node) })
  t.teardown(() => wire.end())
  const answer = await wire.ask({ type: 'open', name: 'app', flags: asksForFeatures | readsAtFollower, vfs: '' })
  return { wire, answer: summary(answer) }
}

/** Has its first rows; the others wait in the follower. */
async function heldStream(reader: Client): Promise<() => Promise<void>> {
  const rows = reader.stream(manyRows)
  await rows.next()
  return async () => {
    while ((await rows.next()).done !== true);
  }
}

test('a follower answers with all that was acknowledged, without waiting for a heartbeat', async (t) => {
  const { writer, readerOf } = await start(t, noHeartbeats)
  const reader = readerOf()
  const statement = await reader.prepare('SELECT n, member() AS member FROM t')
  for (let n = 1; n <= 20; n++) {
    await writer.exec('UPDATE t SET n = ?', [n])
    t.deepEqual(await read(reader), [n, 2])
  }
  t.deepEqual([...(await statement.query())], [{ n: 20, member: 2 }])
  for await (const row of statement.stream()) t.deepEqual(row, { n: 20, member: 2 })
})

test('transactions, batches, writes and what the follower refuses are for the leader', async (t) => {
  const reader = (await start(t)).readerOf()
  t.deepEqual(await reader.transaction(read, { mode: 'deferred' }), [0, 1])
  t.like(await reader.batch(['SELECT member() AS member']), [{ rows: [{ member: 1 }] }])
  t.like(await reader.query('UPDATE t SET n = 1 RETURNING member() AS member'), [{ member: 1 }])
  t.true((await reader.query('EXPLAIN SELECT 1')).length > 0)
  await t.throwsAsync(reader.query('SELECT * FROM missing'), { code: 'SQLITE_ERROR', message: /no such table/ })
  t.deepEqual(await read(reader), [1, 2], 'none of it is held against the follower')
})

test("with staleMsMax a read needs no leader, and shows the client's own writes", async (t) => {
  const { nodes, writer, readerOf } = await start(t, noHeartbeats)
  const reader = readerOf({ staleMsMax: 3_600_000 })
  t.deepEqual(await read(reader), [0, 2])
  await writer.exec('UPDATE t SET n = 1')
  t.deepEqual(await read(reader), [0, 2])
  await reader.exec('UPDATE t SET n = 2')
  t.deepEqual(await read(reader), [2, 2])
  await reader.transaction((tx) => tx.exec('UPDATE t SET n = 3'))
  t.deepEqual(await read(reader), [3, 2])
  await reader.assign(2, 'standby')
  t.deepEqual(await read(reader), [3, 2])
  await nodes[0]!.close()
  t.deepEqual(await read(reader), [3, 2])
})

test('a follower that has stopped, or says nothing, costs no read', async (t) => {
  const { nodes, readerOf } = await start(t, {}, 3)
  let dials = 0
  const deaf = readerOf({
    probeTimeoutMs: 200,
    addresses: [nodes[0]!.address],
    dial: (address) => {
      if (address === nodes[0]!.address) return Promise.resolve(connect(portOf(nodes[0]!), '127.0.0.1'))
      dials++
      return Promise.resolve(new PassThrough({ transform: (_chunk, _encoding, done) => done() }))
    },
  })
  while (dials === 0) t.deepEqual(await read(deaf), [0, 1])
  const reader = readerOf()
  const [, member] = (await read(reader)) as [number, number]
  t.not(member, 1)
  await nodes[member - 1]!.close()
  // The leader steps in, unless it has noticed first.
  t.like(await read(reader), [0])
  t.deepEqual(await read(reader), [0, 5 - member])
})

test('a follower takes no write lock and keeps no transaction, whatever it is sent', async (t) => {
  const { nodes, writer, readerOf } = await start(t)
  await writer.exec('CREATE INDEX by_n ON t (n); CREATE VIRTUAL TABLE words USING fts5 (text)')
  await read(readerOf())
  const { wire } = await openAt(t, nodes[1]!)
  const refused = ['UPDATE t SET n = 9', 'BEGIN', 'BEGIN IMMEDIATE', 'SAVEPOINT a', 'PRAGMA optimize', 'VACUUM']
  for (const sql of [...refused, 'PRAGMA delete_database', "ATTACH '' AS a", 'CREATE TEMP TABLE u (a)'])
    t.is(await wire.exec(sql), '8 a member that does not lead answers only queries', sql)
  await t.throwsAsync(wire.query('SELECT * FROM pragma_optimize(65538)'), { message: /readonly/ })
  t.is(summary(await wire.ask({ type: 'position' })), '10250 not leader')
  t.is(summary(await wire.ask({ type: 'watch', version: 0, waitMs: 0 })), '10250 not leader')
  await writer.exec('UPDATE t SET n = 1')
  t.deepEqual(await read(readerOf()), [1, 2])
  t.regex((await openAt(t, nodes[0]!)).answer, /^10250 this member answers no queries now/)
})

test('a position of another term is refused, also while it is waited for', async (t) => {
  const { nodes, writer } = await start(t, {}, 3)
  const { wire } = await openAt(t, nodes[1]!)
  const { term } = nodes[0]!.status
  t.regex(summary(await wire.ask({ type: 'reach', term: term + 1, index: 1 })), /^10250 /)
  wire.request({ type: 'reach', term, index: 1_000_000 })
  await writer.transfer(3)
  t.regex(await wire.answer(), /^10250 /)
})

test('a follower that comes to lead ends its readers, who go on elsewhere', async (t) => {
  const { writer, readerOf } = await start(t)
  const reader = readerOf()
  const rest = await heldStream(reader)
  t.deepEqual(await read(reader), [0, 2])
  await writer.transfer(2)
  await writer.exec('UPDATE t SET n = 1')
  await t.throwsAsync(rest(), { code: 'NOT_LEADER', message: /has stopped answering queries/ })
  t.like(await read(reader), [1])
})

test('a follower that is sent a snapshot ends its readers first', async (t) => {
  const { nodes, writer, readerOf } = await start(t, { snapshotThreshold: 4, snapshotTrailing: 4 })
  const rest = await heldStream(readerOf())
  await writer.assign(2, 'spare')
  const { snapshotsTaken } = nodes[0]!.metrics()
  let n = 0
  // One may have begun before, and the log is kept for it through the next two (decision 50).
  while (n < 20 || nodes[0]!.metrics().snapshotsTaken < snapshotsTaken + 4)
    await writer.exec('UPDATE t SET n = ?', [++n])
  const installed = nodes[1]!.metrics().snapshotsInstalled
  await writer.assign(2, 'voter')
  await until(() => nodes[1]!.metrics().snapshotsInstalled > installed)
  await t.throwsAsync(rest(), { code: 'NOT_LEADER' })
  t.deepEqual(await read(readerOf()), [n, 2])
})

test('readers of a deleted database do not take the next one for it', async (t) => {
  const { parts, writer, readerOf } = await start(t)
  const reader = readerOf()
  const rest = await heldStream(reader)
  await writer.transaction((tx) => tx.exec('PRAGMA delete_database'))
  await t.throwsAsync(reader.query('SELECT * FROM t'), { message: /no such table/ })
  await t.throwsAsync(rest(), { code: 'NOT_LEADER' })
  await reader.close()
  await until(() => parts[1]!.engine.find('app') === undefined)
})

test('nor do those who come while its first entry is being applied', async (t) => {
  const { nodes, parts, writer } = await start(t)
  const isApplied = (): boolean => nodes[1]!.status.lastApplied === nodes[0]!.status.lastIndex
  await until(isApplied)
  const database = parts[1]!.engine.find('app')!
  // As one whose query has not ended yet.
  const lingering = database.connect()
  t.teardown(() => lingering.close())
  await writer.transaction((tx) => tx.exec('PRAGMA delete_database'))
  const applyInParts = database.applyInParts.bind(database)
  let late: WireClient | undefined
  database.applyInParts = async (command) => {
    late = (await openAt(t, nodes[1]!)).wire
    t.is(await late.value('SELECT count(*) FROM sqlite_schema'), 0)
    await applyInParts(command)
  }
  await writer.exec('CREATE TABLE u AS SELECT zeroblob(2000000)')
  await until(isApplied)
  t.is(await late!.exec('SELECT count(*) FROM sqlite_schema'), '12 no database opened')
})

test('a follower applies a deletion while its readers have all the memory of SQL', async (t) => {
  const { nodes, writer, readerOf } = await start(t, { sqlMemoryBytesMax: 16 * 1024 * 1024 })
  const { wire } = await openAt(t, nodes[1]!)
  const prepare = async (sql: string): Promise<boolean> =>
    (await wire.ask({ type: 'prepare', schema: 0, databaseId: 0n, sql })).type === 'stmt'
  for (const bytes of [400_000, 20_000, 1000, 0]) while (await prepare(`SELECT '${'x'.repeat(bytes)}'`));
  while (await prepare('COMMIT')); // a few of these are never refused
  await writer.transaction((tx) => tx.exec('PRAGMA delete_database'))
  await writer.exec('CREATE TABLE t (n); INSERT INTO t VALUES (1)')
  t.deepEqual(await read(readerOf()), [1, 2])
})

test('a reader at a follower holds its WAL back only up to walFramesMax, and sees one state until then', async (t) => {
  const { nodes, writer, readerOf } = await start(t, { walFramesMax: 1000, checkpointFrames: 100 })
  const reader = readerOf()
  const whole = reader.stream<[number]>(manyRows.replace('SELECT i, z', 'SELECT (SELECT n + i - i FROM t), z'), [], {
    rowMode: 'array',
  })
  await whole.next()
  await writer.exec('UPDATE t SET n = zeroblob(1000000)')
  await reader.query('SELECT 1')
  let sum = 0
  for await (const [n] of whole) sum += n
  t.is(sum, 0)
  const rest = await heldStream(reader)
  for (let i = 0; i < 3; i++) await writer.exec('UPDATE t SET n = randomblob(2000000)')
  await reader.query('SELECT 1')
  await t.throwsAsync(rest(), { message: /walFramesMax/ })
  await writer.exec('UPDATE t SET n = 1')
  await read(reader)
  await until(() => nodes[1]!.metrics().databases[0]!.walFrames < 1000)
})

test('the WAL of a follower begins again although each query that is ended for it is followed by the next', async (t) => {
  const { nodes, writer, readerOf } = await start(t, { walFramesMax: 1000, checkpointFrames: 100 })
  const reader = readerOf()
  await read(reader)
  const { wire } = await openAt(t, nodes[1]!)
  const endless = 'WITH c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c) SELECT count(*) FROM t CROSS JOIN c'
  for (let i = 0; i < 20; i++) wire.requestQuery(endless)
  // Each is applied in one turn of the loop, and has some 200 frames.
  const write = async (): Promise<void> => {
    await writer.exec('UPDATE t SET n = randomblob(800000)')
    await reader.query('SELECT 1')
  }
  const frames = (): number => nodes[1]!.metrics().databases[0]!.walFrames
  for (let i = 0; i < 8; i++) await write()
  t.regex((await wire.rows()) as string, /walFramesMax/)
  // An interrupted worker may not be back in time at first; but the queries are not used up.
  for (let i = 0; i < 8 && frames() >= 1000; i++) await write()
  t.true(frames() < 1000, `${frames()} frames`)
})

test('readers on workers see whole transactions while these are applied and checkpointed', async (t) => {
  const { writer, readerOf } = await start(t, { checkpointFrames: 10 })
  await writer.exec(`CREATE TABLE a (v, pad);
    WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 400) INSERT INTO a SELECT 0, zeroblob(3000) FROM n`)
  const reader = readerOf()
  let written = 0
  const look = async (): Promise<void> => {
    while (written < 20) {
      const before = written
      const rows = await reader.query<[number, number]>('SELECT v, pad FROM a', [], { rowMode: 'array' })
      t.deepEqual([rows.length, new Set(rows.map(([v]) => v)).size, rows[0]![0] >= before], [400, 1, true])
    }
  }
  const write = async (): Promise<void> => {
    for (; written < 20; written++) await writer.exec('UPDATE a SET v = v + 1')
  }
  await Promise.all([look(), look(), write()])
})

test('options that cannot be are refused by name', (t) => {
  const client = (options: object) => () => clientOf(t, [], { addresses: ['127.0.0.1:1'], ...options })
  t.throws(client({ readFrom: 'replica' }), { code: 'BAD_OPTION', message: /readFrom is replica/ })
  t.throws(client({ staleMsMax: 10 }), { code: 'BAD_OPTION', message: /staleMsMax is only for/ })
  t.throws(client({ readFrom: 'follower', staleMsMax: -1 }), { code: 'BAD_OPTION', message: /staleMsMax/ })
})
