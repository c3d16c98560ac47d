/** Direct requests of connections that the addon does not read by itself (decision 46). */
import assert from 'node:assert/strict'
import { mock } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import test, { type ExecutionContext } from 'ava'
import { encodeRequest, protocolVersion } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { Breaks } from '../../lib/network/breaks.js'
import { createLink } from '../../lib/network/link.js'
import { settled, startServer, until, WireClient } from '../support/wire.js'

const insert = 'INSERT INTO a(x) VALUES(?)'
const all = 'SELECT group_concat(x) FROM a'

const insertOf = (x: number): Uint8Array =>
  encodeRequest({ type: 'execSql', schema: 1, databaseId: 0n, sql: insert, params: encodeParameters([x], 1) })

/** `client` has used both statements. */
async function start(t: ExecutionContext, clock?: () => number) {
  const server = await startServer(
    {},
    { statementBudgetMs: 10_000, clock },
    { wireOf: (socket) => socket, breaks: new Breaks() },
  )
  t.teardown(async () => {
    await server.close()
    assert.deepEqual(server.internalErrors, [])
  })
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(id INTEGER PRIMARY KEY, x)')
  await client.exec(insert, 1)
  await client.query(all)
  /** Another one, within the process, that has inserted `x`. */
  const link = async (x: number) => {
    const [near, far] = createLink()
    server.gateways.accept({ socket: far, protocol: protocolVersion, rest: new Uint8Array() })
    for (const request of [encodeRequest({ type: 'open', name: 'test', flags: 0n, vfs: '' }), insertOf(x)])
      await new Promise((resolve) => {
        near.on('data', resolve)
        near.write(request)
      })
    return near
  }
  return { ...server, client, link }
}

// Serial: all links of a process share their time, and one test replaces Node's allocator.
test.serial('a read is answered until the lease ends, by the clock of the engine', async (t) => {
  let nowMs = 99
  const { engine, client } = await start(t, () => nowMs)
  engine.permitReads(100)
  for (; nowMs <= 100; nowMs++) {
    t.is(await client.value(all), '1')
    t.is(engine.directRequests, 1)
  }
})

test.serial('a write may come in pieces; what follows it waits for its commit, an INTERRUPT too', async (t) => {
  const { engine, replicator, client } = await start(t)
  replicator.auto = false
  client.send(insertOf(2).subarray(0, 8))
  await settled()
  const interrupt = encodeRequest({ type: 'interrupt' })
  client.send(Buffer.concat([insertOf(2).subarray(8), interrupt]))
  client.requestQuery(all)
  await until(() => replicator.holds === 1)
  await settled()
  t.is(engine.directRequests, 1)
  t.is(client.peek(), undefined)
  replicator.commit()
  t.is(await client.answer(), '2/1')
  t.like(await client.next(), { type: 'empty' })
  t.like(await client.rows(), { rows: [['1,2']] })
})

test.serial('leadership that is lost is its answer', async (t) => {
  const { engine, replicator, client } = await start(t)
  replicator.auto = false
  client.send(Buffer.concat([insertOf(2), insertOf(3)]))
  await until(() => engine.directRequests === 1)
  await replicator.loseLeadership()
  t.is(await client.answer(), '10506 leadership lost')
  t.is(await client.answer(), '10250 not leader')
})

test.serial(
  'what is slow is told once: a read, a write with the time of its turn, and one that is given up',
  async (t) => {
    let nowMs = 0
    // Each look at the clock is a second later, also on the gateway's.
    const { engine, replicator, client, slow, slowRequests } = await start(t, () => (nowMs += 1000))
    const realNow = performance.now.bind(performance)
    mock.method(performance, 'now', () => realNow() + nowMs)
    t.teardown(() => mock.restoreAll())
    slowRequests.length = 0
    engine.permitReads(Infinity)
    await client.query(all)
    const propose = replicator.propose.bind(replicator)
    replicator.propose = (...what) => {
      nowMs += 7
      return propose(...what)
    }
    await client.exec(insert, 2)
    replicator.auto = false
    client.requestExec(insert, 3)
    await until(() => engine.directRequests === 3)
    await replicator.loseLeadership()
    t.deepEqual(
      [...slowRequests, ...slow].map(({ sql, error }) => [sql, error]),
      [
        [all, undefined],
        [insert, undefined],
        [insert, 'leadership lost'],
      ],
    )
    t.is(slow[0]!.durationMs, 1007)
  },
)

test.serial('many values are left to JavaScript, which knows of workers', async (t) => {
  const { engine, client } = await start(t)
  const pair = 'INSERT INTO a(x) VALUES(?), (?)'
  for (const bytes of [1, 30_000, 40_000]) await client.exec(pair, Buffer.alloc(bytes), Buffer.alloc(bytes))
  t.is(engine.directRequests, 1)
})

test.serial('a write that comes while another asks for its turn does not change the values of that', async (t) => {
  const { engine, executor, client, link } = await start(t)
  const other = await link(2)
  const { checkpointer } = executor.open('test').lane
  await settled()
  mock.method(checkpointer, 'admitsWriter', () => {
    mock.restoreAll()
    other.write(insertOf(3))
    return true
  })
  await client.exec(insert, 4)
  t.is(await client.value(all), '1,2,3,4')
  t.is(engine.directRequests, 1)
})

test.serial('a client that is gone and collected before its commit leaves its write', async (t) => {
  const { engine, gateways, replicator, client, link } = await start(t)
  const writeAndLeave = async (): Promise<WeakRef<object>> => {
    const other = await link(2)
    replicator.auto = false
    other.write(insertOf(3))
    await until(() => engine.directRequests === 1)
    other.destroy()
    return new WeakRef(other)
  }
  const gone = await writeAndLeave()
  await until(() => gateways.connections === 1)
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  await until(() => {
    collect()
    return gone.deref() === undefined
  })
  await settled()
  replicator.commit()
  t.is(await client.value(all), '1,2,3')
})

test.serial('without memory for its answer a write is not said to have failed', async (t) => {
  const { client, internalErrors } = await start(t)
  const allocate = Buffer.allocUnsafe.bind(Buffer)
  t.teardown(() => mock.restoreAll())
  mock.method(Buffer, 'allocUnsafe', (bytes: number) => {
    if (new Error().stack!.includes('engine/asker')) throw new RangeError('Array buffer allocation failed')
    return allocate(bytes)
  })
  client.requestExec(insert, 2)
  t.is(await client.raw(), undefined)
  t.true(internalErrors.pop() instanceof RangeError)
})

test.serial('a connection that ends while its write waits is a break, one that ends afterwards is none', async (t) => {
  const count = mock.method(Breaks.prototype, 'count').mock
  t.teardown(() => mock.restoreAll())
  const { engine, gateways, replicator, client, link } = await start(t)
  const other = await link(2)
  await client.exec(insert, 3)
  await client.end()
  await until(() => gateways.connections === 1)
  t.is(count.callCount(), 0)
  replicator.auto = false
  other.write(insertOf(4))
  await until(() => engine.directRequests === 2)
  other.destroy()
  await until(() => gateways.connections === 0)
  t.is(count.callCount(), 1)
})
