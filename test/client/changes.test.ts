/** Queries whose rows come again when they have changed (decision 30), with whole nodes. */
import test, { type ExecutionContext } from 'ava'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { Readable } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { queryChannel, type QueryTrace } from '../../lib/channels.js'
import type { Client, ClientOptions } from '../../lib/client/client.js'
import { asksForFeatures } from '../../lib/codec/client-protocol.js'
import { dial } from '../../lib/network/dial.js'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import { twoServers } from '../support/client-setup.js'
import { rowsMessage } from '../support/fake-server.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, until, WireClient } from '../support/wire.js'

fewAtOnce()

/** The leader would not say by itself that nothing has changed, before the test has failed. */
const neverAsksAgain = { probeTimeoutMs: 3_600_000 }

async function start(t: ExecutionContext, size = 1, options: Partial<ClientOptions> = {}) {
  const parts: MeasuredParts[] = []
  const nodes = await startNodes(t, size, { seams: { onStarted: (each) => parts.push(each) } })
  const writer = clientOf(t, nodes)
  await writer.exec('CREATE TABLE t (n); CREATE TABLE other (n); INSERT INTO t VALUES (0)')
  return { nodes, parts, writer, db: clientOf(t, nodes, { ...neverAsksAgain, ...options }) }
}

function watched(db: Client, options: { signal?: AbortSignal; pauseMs?: number } = {}): () => Promise<unknown> {
  const results = db.watch('SELECT n FROM t', [], { rowMode: 'array', ...options })
  return async () => (await results.next()).value?.[0]?.[0]
}

test('rows come at once, and again when they are others: by a statement, a repeated one, a transaction', async (t) => {
  const { writer, db } = await start(t)
  const next = watched(db)
  t.is(await next(), 0)
  for (let n = 1; n <= 4; n++) {
    const coming = next()
    await writer.exec('INSERT INTO other VALUES (1)')
    await writer.exec('UPDATE t SET n = ?', [n])
    t.is(await coming, n)
  }
  const coming = next()
  await t.throwsAsync(writer.batch(['UPDATE t SET n = 5', 'no SQL']))
  await writer.transaction((tx) => tx.exec('UPDATE t SET n = 6'))
  t.is(await coming, 6)
})

test('what has changed while the program was busy is not missed, and what it does to its rows says nothing', async (t) => {
  const { writer, db } = await start(t)
  const results = db.watch<{ n: number }>('SELECT n FROM t')
  const { value } = await results.next()
  value![0]!.n = 2
  await writer.exec('UPDATE t SET n = 1; UPDATE t SET n = 2')
  t.like((await results.next()).value, [{ n: 2 }])
})

test('a watch goes on with the next leader, also through a follower that may be stale', async (t) => {
  const { nodes, writer, db } = await start(t, 3, { readFrom: 'follower', staleMsMax: 3_600_000 })
  const next = watched(db)
  t.is(await next(), 0)
  await writer.exec('UPDATE t SET n = 1')
  t.is(await next(), 1)
  let coming = next()
  await writer.transfer(2)
  await writer.exec('UPDATE t SET n = 2')
  t.is(await coming, 2)
  coming = next()
  await nodes[1]!.close()
  await writer.exec('UPDATE t SET n = 3', [], { idempotent: true })
  t.is(await coming, 3)
})

test('all watches of a client share one connection, which is none of its sessions', async (t) => {
  const { parts, writer, db } = await start(t, 1, { sessionsMax: 1 })
  const all = Array.from({ length: 50 }, () => watched(db))
  await Promise.all(all.map((next) => next()))
  const coming = all.map((next) => next())
  await db.exec('UPDATE t SET n = 1')
  t.deepEqual(new Set(await Promise.all(coming)), new Set([1]))
  await writer.close()
  await until(() => parts[0]!.gateways.connections === 2)
})

test('a query is not run again before its pause is over, nor while nothing changes', async (t) => {
  const { writer, db } = await start(t, 1, { database: 'paused', probeTimeoutMs: 100 })
  let runs = 0
  const count = (trace: unknown): void => {
    const { database, sql } = trace as QueryTrace
    if (database === 'paused' && sql === 'SELECT n FROM t') runs++
  }
  subscribe(queryChannel.start.name, count)
  t.teardown(() => void unsubscribe(queryChannel.start.name, count))
  await db.exec('CREATE TABLE t (n); INSERT INTO t VALUES (0)')
  const [paused, eager] = [watched(db, { pauseMs: 3_600_000 }), watched(db)]
  await Promise.all([paused(), eager()])
  void paused()
  const coming = eager()
  await writer.exec('UPDATE t SET n = 1')
  await db.exec('UPDATE t SET n = 1')
  t.deepEqual([await coming, runs], [1, 3])
})

test('it ends quietly with its client, by ABORTED at its signal, and with the error of its query', async (t) => {
  const { writer, db } = await start(t)
  const controller = new AbortController()
  const [aborted, failing, closed] = [watched(db, { signal: controller.signal }), watched(db), watched(writer)]
  await Promise.all([aborted(), failing(), closed()])
  const waits = [aborted(), closed()] as const
  controller.abort()
  await t.throwsAsync(waits[0], { code: 'ABORTED' })
  await writer.close()
  t.is(await waits[1], undefined)
  t.throws(() => watched(writer), { code: 'CLOSED' })
  await db.exec('DROP TABLE t')
  await t.throwsAsync(failing(), { message: /no such table/ })
})

test('it can be left while its next rows are waited for, as a stream of Node does that is destroyed', async (t) => {
  const { db } = await start(t)
  const results = db.watch('SELECT n FROM t')
  await results.next()
  const coming = results.next()
  let isLeft = false
  void results.return().then(() => (isLeft = true))
  await until(() => isLeft)
  t.like(await coming, { done: true })
  const stream = Readable.from(db.watch('SELECT n FROM t'))
  await once(stream, 'data')
  await turn()
  stream.destroy(new Error('the browser has left')).on('error', () => undefined)
  await until(() => stream.closed)
})

test('an error that is thrown into it comes back, as from any generator', async (t) => {
  const { db } = await start(t)
  const results = db.watch('SELECT n FROM t')
  await results.next()
  const error = new Error('of the consumer')
  await t.throwsAsync(results.throw(error), { is: error })
})

for (const how of ['it is left', 'its client closes'])
  test(`its query is ended when ${how}`, async (t) => {
    let isRunning = false
    const functions = { running: () => Number((isRunning = true)) }
    const db = clientOf(t, await startNodes(t, 1, { functions }), { timeoutMs: 3_600_000 })
    const results = db.watch('WITH RECURSIVE c(n) AS (SELECT running() UNION ALL SELECT n FROM c) SELECT max(n) FROM c')
    const coming = results.next()
    await until(() => isRunning)
    let isLeft = false
    void (how === 'it is left' ? results.return() : db.close()).then(() => (isLeft = true))
    await until(() => isLeft)
    t.like(await coming, { done: true })
  })

test('rows come again when only the name of a column is another', async (t) => {
  const { db, writer } = await start(t)
  const results = db.watch('SELECT * FROM t', [], { rowMode: 'array', signal: AbortSignal.timeout(60_000) })
  await results.next()
  await writer.exec('ALTER TABLE t RENAME n TO m')
  t.deepEqual((await results.next()).value?.columns, ['m'])
})

test('bytes and dates are compared by what they hold, also when the program has changed its own', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec("CREATE TABLE v (b, d DATE); INSERT INTO v VALUES (x'01', '2020-01-01'); CREATE TABLE other (x)")
  let runs = 0
  const query = db.query.bind(db)
  db.query = (...args: Parameters<typeof query>) => query(...args).finally(() => runs++)
  const watch = db.watch<{ b: Uint8Array; d: Date }>('SELECT b, d FROM v', [], { pauseMs: 0 })
  const [first] = (await watch.next()).value!
  first!.b[0] = 2
  first!.d.setUTCFullYear(2021)
  const next = watch.next()
  await db.exec('INSERT INTO other VALUES (1)')
  await until(() => runs >= 2)
  await db.exec("UPDATE v SET b = x'02', d = '2021-01-01'")
  t.deepEqual([...(await next).value!], [first])
})

test('without a leader it says so, instead of letting old rows pass for new ones', async (t) => {
  const { nodes, db } = await start(t, 1, { probeTimeoutMs: 100, timeoutMs: 1000 })
  let next = watched(db)
  // A slow machine may need more than that time to begin.
  while ((await next().catch(() => undefined)) === undefined) next = watched(db)
  await nodes[0]!.close()
  await t.throwsAsync(next(), { code: 'NO_LEADER' })
})

test('a leader that it has found to be gone without a word is not sent the query again', async (t) => {
  const [gone, next] = await twoServers(t)
  next.script = (_request, connection, sql) =>
    sql === 'SELECT n FROM t' ? connection.send(rowsMessage(['n'], [[2]])) : undefined
  const addresses = [gone.address, next.address]
  const value = watched(clientOf(t, [], { addresses, probeTimeoutMs: 100 }))
  t.is(await value(), 1)
  gone.script = () => 'answered'
  next.leader = next.address
  t.is(await value(), 2)
  t.is(gone.asked('SELECT n FROM t'), 1)
})

test('a watch outlives connections that die without a word, to a leader that answers new ones', async (t) => {
  const sockets: Socket[] = []
  const { writer, db } = await start(t, 1, {
    probeTimeoutMs: 500,
    dial: async (address, options) => sockets[sockets.push(await dial(address, options)) - 1]!,
  })
  const next = watched(db)
  t.is(await next(), 0)
  // As behind a NAT that has forgotten them.
  for (const socket of sockets) socket.write = () => true
  await writer.exec('UPDATE t SET n = 1')
  t.is(await next(), 1)
})

test('a query with WITH is watched though the word of a write stands in it', async (t) => {
  const { db } = await start(t)
  const results = db.watch("WITH a AS (SELECT replace(n, '0', 'delete') AS kind FROM t) SELECT * FROM a")
  t.like((await results.next()).value, [{ kind: 'delete' }])
  t.throws(() => db.watch('WITH a AS (SELECT 1) DELETE FROM t RETURNING n'), { message: /only reads/ })
})

test('what cannot be watched is refused at once', (t) => {
  const db = clientOf(t, [], { addresses: ['127.0.0.1:1'] })
  t.throws(() => db.watch('DELETE FROM t RETURNING n'), { code: 'BAD_PARAMETER', message: /only reads/ })
  t.throws(() => db.watch('SELECT ?'), { code: 'BAD_PARAMETER' })
  for (const pauseMs of [-1, 0.5, Infinity])
    t.throws(() => db.watch('SELECT 1', [], { pauseMs }), { code: 'BAD_OPTION', message: /pauseMs .* 0 to 86400000/ })
  t.throws(() => db.watch('SELECT 1', [], { every: 1 } as object), { code: 'BAD_OPTION', message: /every/ })
})

test('the leader tells of a change when it is committed, and forgets who has left', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const [writer, watcher] = [await WireClient.open(server), await WireClient.connect(server)]
  await watcher.ask({ type: 'open', name: 'test', flags: asksForFeatures, vfs: '' })
  t.like(await watcher.ask({ type: 'watch', version: 0, waitMs: 1 }), { version: 0 })
  server.replicator.auto = false
  watcher.request({ type: 'watch', version: 0, waitMs: 60_000 })
  writer.requestExec('CREATE TABLE t (n)')
  await until(() => server.replicator.holds === 2)
  t.is(watcher.peek(), undefined)
  server.replicator.commit()
  t.like(await watcher.next(), { version: 1 })
  const { lane } = server.executor.open('test')
  watcher.request({ type: 'watch', version: 1, waitMs: 60_000 })
  await until(() => lane.watchers.size === 1)
  await watcher.end()
  await until(() => lane.watchers.size === 0)
})

test('more watches than calls may wait all get their rows, and another call does not wait for them', async (t) => {
  const { writer, db } = await start(t, 1, { sessionsMax: 2, waitersMax: 5 })
  const watches = Array.from({ length: 200 }, () => watched(db, { pauseMs: 0 }))
  await Promise.all(watches.map((next) => next()))
  let answered = 0
  const coming = watches.map((next) => next().finally(() => answered++))
  await Promise.all([writer.exec('UPDATE t SET n = 1'), Promise.race(coming)])
  await db.query('SELECT n FROM t')
  t.true(answered < watches.length)
  t.deepEqual(new Set(await Promise.all(coming)), new Set([1]))
})

test('a watch that waits for its turn ends at its time limit, and one that is aborted gives the turn on', async (t) => {
  const { db } = await start(t, 1, { sessionsMax: 1, waitersMax: 1 })
  const stop = new AbortController()
  const endless = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i FROM c) SELECT count(*) FROM c'
  const first = t.throwsAsync(db.watch(endless, [], { signal: stop.signal }).next(), { code: 'ABORTED' })
  const last = watched(db)()
  await t.throwsAsync(db.watch('SELECT 1', [], { timeoutMs: 20 }).next(), { code: 'TIMEOUT' })
  stop.abort()
  await first
  t.is(await last, 0)
})
