/** Overload is a queue: who came first is served first, of the writers of a database, of those who read, and for the loop. */
import test, { type ExecutionContext } from 'ava'
import type { Socket } from 'node:net'
import { encodeRequest } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import type { DirectSocket } from '../../lib/network/direct-socket.js'
import { ClientLine } from '../../lib/node/client-line.js'
import { functionsFromOptions } from '../../lib/node/sql-functions.js'
import { Random } from '../../lib/simulator/random.js'
import { startServer, until, WireClient, type TestServer } from '../support/wire.js'

const clientsCount = 200

/** The server's end of a client's connection. */
function serverEnd(server: TestServer, client: WireClient): DirectSocket {
  const socket = server.ends.get(client.socket.localPort!)
  if (socket === undefined) throw new Error('the client is not connected')
  return socket
}

/** Clients whose answers are noted, by number, in the order in which the server writes them. */
async function noted(server: TestServer, name = 'test'): Promise<{ clients: WireClient[]; answered: number[] }> {
  const clients: WireClient[] = []
  const answered: number[] = []
  for (let i = 0; i < clientsCount; i++) {
    const client = await WireClient.open(server, name)
    const socket = serverEnd(server, client)
    const write = socket.write.bind(socket) as (...args: unknown[]) => boolean
    socket.write = (...args: unknown[]) => {
      answered.push(i)
      return write(...args)
    }
    clients.push(client)
  }
  return { clients, answered }
}

const exec = (sql: string, value: number): Buffer =>
  Buffer.from(encodeRequest({ type: 'execSql', schema: 1, databaseId: 0n, sql, params: encodeParameters([value], 1) }))

function shuffled(count: number, seed: number): number[] {
  const random = new Random(seed)
  const order = Array.from({ length: count }, (_, i) => i)
  for (let i = count - 1; i > 0; i--) {
    const j = random.below(i + 1)
    ;[order[i], order[j]] = [order[j]!, order[i]!]
  }
  return order
}

test('writers of a database are served and answered in the order in which they came; a second request stands behind all', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const holder = await WireClient.open(server)
  await holder.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, client INTEGER)')
  const { clients, answered } = await noted(server)
  for (const seed of [1, 2, 3]) {
    await holder.exec('BEGIN IMMEDIATE')
    const order = shuffled(clientsCount, seed)
    const insert = 'INSERT INTO a (client) VALUES (?)'
    for (const [position, i] of order.entries()) {
      // A fifth has its next request in the same packet: it may not use it to overtake.
      const request = exec(insert, i)
      clients[i]!.send(i % 5 === 0 ? Buffer.concat([request, request]) : request)
      await until(() => server.executor.writersQueued === position + 1)
    }
    answered.length = 0
    const eager = order.filter((i) => i % 5 === 0)
    const expected = [...order, ...eager]
    await holder.exec('COMMIT')
    await until(() => answered.length === expected.length)
    t.deepEqual(answered, expected)
    const { rows } = await holder.query('SELECT client FROM a ORDER BY id')
    t.deepEqual(
      rows.map(([client]) => Number(client)),
      expected,
    )
    await holder.exec('DELETE FROM a')
    for (const i of expected) t.regex(await clients[i]!.answer(), /\/1$/)
  }
  t.deepEqual(server.internalErrors, [])
})

test('those who read are answered in the order in which they came, however many writers wait, and so is another database', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const holder = await WireClient.open(server)
  await holder.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, client INTEGER)')
  const writers = await noted(server)
  const readers = await noted(server)
  const others = await noted(server, 'other')
  await others.clients[0]!.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, client INTEGER)')
  await holder.exec('BEGIN IMMEDIATE')
  for (const client of writers.clients) client.send(exec('INSERT INTO a (client) VALUES (?)', 0))
  await until(() => server.executor.writersQueued === clientsCount)
  readers.answered.length = others.answered.length = writers.answered.length = 0
  const readersCame: number[] = []
  const othersCame: number[] = []
  for (const [i, client] of readers.clients.entries())
    serverEnd(server, client).prependListener('data', () => readersCame.push(i))
  for (const [i, client] of others.clients.entries())
    serverEnd(server, client).prependListener('data', () => othersCame.push(i))
  for (const i of shuffled(clientsCount, 4)) {
    readers.clients[i]!.requestQuery('SELECT count(*) FROM a')
    others.clients[i]!.send(exec('INSERT INTO a (client) VALUES (?)', i))
  }
  await until(() => readers.answered.length === clientsCount && others.answered.length === clientsCount)
  t.deepEqual(readers.answered, readersCame)
  t.deepEqual(others.answered, othersCame)
  t.deepEqual(writers.answered, [])
  t.is(server.executor.writersQueued, clientsCount)
  await holder.exec('COMMIT')
  await until(() => writers.answered.length === clientsCount)
  t.deepEqual(server.internalErrors, [])
})

/** Only `work` takes time, a millisecond: four to a slice. Counts how often it is called in one turn of the loop. */
function meter(t: ExecutionContext): { work: () => void; mostUntil: (isDone: () => boolean) => Promise<number> } {
  let count = 0
  const now = performance.now.bind(performance)
  const startMs = Math.ceil(now())
  performance.now = () => startMs + count
  t.teardown(() => (performance.now = now))
  const mostUntil = async (isDone: () => boolean): Promise<number> => {
    let most = 0
    for (let before = count; !isDone(); before = count) {
      await new Promise(setImmediate)
      most = Math.max(most, count - before)
    }
    return most
  }
  return { work: () => void count++, mostUntil }
}

/** A slice as requests arrive and one for the line, each with what had begun when it ended. */
const worksPerTurnMax = 20

const wires = [
  ["the addon's sockets", undefined],
  ["Node's sockets, as with TLS", (socket: Socket) => socket],
] as const

for (const [kind, wireOf] of wires)
  test.serial(`clients that send requests ahead share a slice of each turn, and take turns: ${kind}`, async (t) => {
    const served: number[] = []
    let work = (): void => undefined
    const functions = { note: (client: unknown) => (work(), served.push(Number(client))) }
    const server = await startServer(
      {},
      { functions: functionsFromOptions(functions), statementBudgetMs: 10_000 },
      { wireOf },
    )
    t.teardown(() => server.close())
    const clients = await Promise.all(Array.from({ length: 50 }, () => WireClient.open(server)))
    const metered = meter(t)
    work = metered.work
    const requestsCount = 100
    for (const [i, client] of clients.entries()) {
      const params = encodeParameters([i], 1)
      const request = encodeRequest({ type: 'querySql', schema: 1, databaseId: 0n, sql: 'SELECT note(?)', params })
      client.send(Buffer.concat(Array.from({ length: requestsCount }, () => request)))
    }
    const most = await metered.mostUntil(() => served.length === clients.length * requestsCount)
    t.true(most <= worksPerTurnMax, `${most} requests in one turn`)
    // From when all have come until long before any is through, one round is as the other.
    const from = Math.max(...clients.map((_, i) => served.indexOf(i)))
    const round = (n: number): number[] => served.slice(from + n * clients.length, from + (n + 1) * clients.length)
    t.is(new Set(round(1)).size, clients.length)
    t.deepEqual(round(2), round(1))
  })

test.serial('so do the statements of long texts and batches', async (t) => {
  let left = 0
  let work = (): void => undefined
  const functions = { note: () => (work(), left--, 0) }
  const server = await startServer({}, { functions: functionsFromOptions(functions), statementBudgetMs: 10_000 })
  t.teardown(() => server.close())
  const clients = await Promise.all(Array.from({ length: 20 }, (_, i) => WireClient.open(server, `own${i}`)))
  const metered = meter(t)
  work = metered.work
  const sql = 'SELECT 1 WHERE note();'
  const statements = Array.from({ length: 50 }, () => ({ isQuery: false, sql, params: encodeParameters([], 1) }))
  for (const asBatch of [false, true]) {
    left = clients.length * statements.length
    for (const client of clients) {
      if (asBatch) client.request({ type: 'batch', databaseId: 0n, statements })
      else client.requestExec(sql.repeat(statements.length))
    }
    const most = await metered.mostUntil(() => left === 0)
    t.true(most <= worksPerTurnMax, `${most} statements in one turn`)
    for (const client of clients) t.not((await client.next()).type, 'failure')
  }
})

test.serial('so do the parts of long results', async (t) => {
  const server = await startServer({ rowsBatchBytes: 4096 })
  t.teardown(() => server.close())
  const clients = await Promise.all(Array.from({ length: 50 }, () => WireClient.open(server)))
  const { work, mostUntil } = meter(t)
  for (const client of clients) {
    const socket = serverEnd(server, client)
    const write = socket.write.bind(socket)
    socket.write = (chunk) => (work(), write(chunk))
    client.requestQuery('WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n')
  }
  const parts = clients.map(() => 0)
  const most = await mostUntil(() => {
    for (const [i, client] of clients.entries()) while (client.peek() !== undefined) parts[i]!++
    return parts.every((count) => count >= 10)
  })
  t.true(most <= worksPerTurnMax, `${most} parts in one turn`)
})

for (const [kind, wireOf] of wires)
  test.serial(`who holds the write lock is not idle while its request waits in line: ${kind}`, async (t) => {
    const never = new Int32Array(new SharedArrayBuffer(4))
    const functions = functionsFromOptions({ work: () => Atomics.wait(never, 0, 0, 5) })
    const engine = { functions, statementBudgetMs: 10_000 }
    const server = await startServer({ idleTransactionMsMax: 20 }, engine, { wireOf })
    t.teardown(() => server.close())
    const [writer, holder] = [await WireClient.open(server), await WireClient.open(server)]
    const others = await Promise.all(Array.from({ length: 50 }, () => WireClient.open(server)))
    await holder.exec('BEGIN; CREATE TABLE t (a)')
    await writer.ask({ type: 'leader' }) // the system reports first whom it has reported last
    writer.requestExec('CREATE TABLE u (a)')
    for (const other of others) other.requestQuery('SELECT work()')
    t.is(await holder.exec('COMMIT'), '0/0')
    t.is(await writer.answer(), '0/0')
    t.deepEqual(server.warnings, [])
  })

test.serial('work that throws does not leave those behind it waiting', (t) => {
  const turns: (() => void)[] = []
  const original = setImmediate
  const line = new ClientLine(4)
  let isServed = false
  Object.assign(globalThis, { setImmediate: (turn: () => void) => turns.push(turn) })
  try {
    line.join(() => {
      throw new Error('a mistake')
    })
    line.join(() => (isServed = true))
    t.throws(turns.shift()!, { message: 'a mistake' })
    turns.shift()?.()
  } finally {
    Object.assign(globalThis, { setImmediate: original })
  }
  t.true(isServed)
})
