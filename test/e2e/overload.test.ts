/**
 * A node with more clients than it can serve, none of whom behaves: some never read their answers, some send requests
 * without end, some send bytes one at a time. Its memory stays within what the options say, those who behave are
 * served, and nothing that was acknowledged is lost.
 */
import test, { type ExecutionContext } from 'ava'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import path from 'node:path'
import { setImmediate as turn } from 'node:timers/promises'
import { areIdentical, convergedCopies } from '../../lib/cli/evidence.js'
import { joinAll } from '../../lib/cli/local-cluster.js'
import { freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { Client } from '../../lib/client/client.js'
import { encodeHandshake, encodeRequest, protocolVersion } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { Authority } from '../support/certificates.js'
import { temporaryDirectory } from '../support/temporary.js'

const MiB = 1024 * 1024
const connections = 1000
/**
 * What one connection may hold that does not read: its read-ahead, two batches of rows (one made, one with the socket),
 * SQLite's page cache and its statements. Most hold far less.
 */
const connectionBytesMax = 1024 * 1024

const pageCacheBytes = 500 * 1024

const rssBytes = (pid: number): number =>
  Number(/VmRSS:\s+(\d+) kB/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]) * 1024

async function startNode(t: ExecutionContext, flags: readonly string[] = [], id = 1n): Promise<NodeProcess> {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const node = await NodeProcess.start({ id, address: `127.0.0.1:${port!}`, dir, flags })
  t.teardown(async () => {
    await node.kill('SIGKILL')
  })
  return node
}

const query = (sql: string): Buffer =>
  Buffer.from(encodeRequest({ type: 'querySql', schema: 1, databaseId: 0n, sql, params: encodeParameters([], 1) }))

/** Has the database open, does not read what comes. */
async function rude(t: ExecutionContext, address: string): Promise<net.Socket> {
  const [host, port] = address.split(':')
  const socket = net.connect(Number(port), host)
  t.teardown(() => socket.destroy())
  socket.on('error', () => undefined) // a node that closes the connection is within its rights
  await once(socket, 'connect')
  socket.pause()
  socket.write(encodeHandshake(protocolVersion))
  socket.write(encodeRequest({ type: 'open', name: 'app', flags: 0n, vfs: '' }))
  return socket
}

/** Writes until the other end takes no more. */
async function floods(socket: net.Socket, bytes: Buffer): Promise<void> {
  for (let quietTurns = 0, written = -1; quietTurns < 100 && !socket.destroyed;) {
    if (socket.writableLength < MiB) socket.write(bytes)
    await turn()
    quietTurns = written === socket.bytesWritten - socket.writableLength ? quietTurns + 1 : 0
    written = socket.bytesWritten - socket.writableLength
  }
}

test('a thousand clients that never read cost bounded memory, and those who read are served', async (t) => {
  // Longer than a busy machine keeps a process waiting: if the leader loses its place, the flood has done it.
  const flags = ['--set', 'electionTimeoutMs=10000']
  const nodes = [await startNode(t, flags), await startNode(t, flags, 2n), await startNode(t, flags, 3n)] as const
  const [node] = nodes
  const { address } = node.options
  const addresses = nodes.map(({ options }) => options.address)
  await joinAll(addresses)
  const client = new Client({ addresses, database: 'app', timeoutMs: 60_000 })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  await client.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, filling TEXT); CREATE TABLE b (word)')
  await client.exec(
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 20000) INSERT INTO a SELECT -i, hex(zeroblob(500)) FROM n',
  )
  const { term } = (await client.metrics({ address }))!
  const before = rssBytes(node.pid)
  const scan = query('SELECT * FROM a')
  const small = Buffer.concat(Array.from({ length: 1000 }, () => query('SELECT * FROM a LIMIT 30')))
  const rudes: net.Socket[] = []
  for (let i = 0; i < connections; i++) rudes.push(await rude(t, address))
  // A third asks for twenty megabytes each, a third writes and asks without end, a third sends a request byte by byte.
  const flooding = rudes.filter((_, i) => i % 3 === 1).slice(0, 100)
  const dump = encodeRequest({ type: 'dump', name: 'app' })
  for (const [i, socket] of rudes.entries()) if (i % 3 === 0) socket.write(i % 30 === 0 ? dump : scan)
  const write = query("INSERT INTO b VALUES ('unread') RETURNING hex(zeroblob(1000))")
  for (const socket of flooding) socket.write(Buffer.concat(Array.from({ length: 10 }, () => write)))
  await Promise.all(flooding.map((socket) => floods(socket, small)))
  const trickling = (async () => {
    for (const byte of scan.subarray(0, 40)) {
      for (const [i, socket] of rudes.entries()) if (i % 3 === 2) socket.write(Uint8Array.of(byte))
      await turn()
    }
  })()
  const acknowledged: number[] = []
  for (let i = 1; i <= 500; i++) {
    await client.exec('INSERT INTO a VALUES (?, ?)', [i, 'kept'])
    acknowledged.push(i)
  }
  await trickling
  const grown = rssBytes(node.pid) - before
  t.log(`${Math.round(grown / MiB)} MiB for ${connections} connections`)
  t.true(grown < connections * connectionBytesMax, `${grown} bytes`)
  t.like(await client.metrics({ address }), { state: 'leader', term })
  t.is(node.lastWords, '')
  await node.kill('SIGKILL')
  const again = await NodeProcess.start(node.options)
  t.teardown(() => again.kill('SIGKILL'))
  const found = await client.query('SELECT id FROM a WHERE id > 0 ORDER BY id')
  t.deepEqual(
    found.map(({ id }) => Number(id)),
    acknowledged,
  )
  t.true(areIdentical(await convergedCopies(addresses, 'app')))
})

test('writers beyond what may wait are told BUSY, the others are served in order, and nothing acknowledged is lost', async (t) => {
  const node = await startNode(t, ['--set', 'writersQueuedMax=20', '--set', 'busyTimeoutMs=600000'])
  const options = { addresses: [node.options.address], database: 'app', retryBusy: false, timeoutMs: 120_000 }
  const [holder, observer] = [new Client(options), new Client(options)]
  const writers = Array.from({ length: 60 }, () => new Client(options))
  t.teardown(() => Promise.all([holder, observer, ...writers].map((client) => client.close({ timeoutMs: 1 }))))
  await holder.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, writer INTEGER UNIQUE)')
  for (const writer of writers) await writer.query('SELECT 1')
  const write = (i: number) => writers[i]!.exec('INSERT INTO a (writer) VALUES (?)', [i])
  const arrivals = Array.from({ length: 20 }, (_, i) => (i * 7) % 20)
  const waiting: Promise<unknown>[] = []
  await holder.transaction(async (transaction) => {
    await transaction.exec('INSERT INTO a (writer) VALUES (-1)')
    // Not in the order in which they have connected.
    for (const i of arrivals) {
      waiting.push(write(i))
      while ((await observer.metrics())!.writersQueued < waiting.length) continue
    }
    for (let i = arrivals.length; i < writers.length; i++) await t.throwsAsync(write(i), { code: 'BUSY' })
  })
  await Promise.all(waiting)
  const found = await holder.query('SELECT writer FROM a WHERE writer >= 0 ORDER BY id')
  t.deepEqual(
    found.map(({ writer }) => Number(writer)),
    arrivals,
  )
})

for (const [what, sql] of [
  ['the pages that they have read', 'SELECT sum(length(b)) FROM a'],
  ['the memory of their largest answer', 'SELECT zeroblob(900000)'],
] as const)
  test(`hundreds of idle clients do not each keep ${what}`, async (t) => {
    const node = await startNode(t)
    const clients = Array.from(
      { length: 400 },
      () => new Client({ addresses: [node.options.address], database: 'app' }),
    )
    t.teardown(() => Promise.all(clients.map((client) => client.close({ timeoutMs: 1 }))))
    await clients[0]!.exec(
      'CREATE TABLE a AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200) SELECT zeroblob(3000) b FROM n',
    )
    const before = rssBytes(node.pid)
    for (const client of clients) await client.query(sql)
    const grown = rssBytes(node.pid) - before
    t.log(`${Math.round(grown / MiB)} MiB`)
    t.true(grown < clients.length * pageCacheBytes)
  })

test('with TLS a member does not keep the memory of the largest message of each connection', async (t) => {
  const [dir, tls] = [temporaryDirectory(t), new Authority().issue({ names: ['127.0.0.1'] })]
  const flags = (['cert', 'key', 'ca'] as const).map((name) => {
    writeFileSync(path.join(dir, name), tls[name])
    return `--tls-${name}=${path.join(dir, name)}`
  })
  const node = await startNode(t, flags)
  const clients = Array.from(
    { length: 100 },
    () => new Client({ addresses: [node.options.address], database: 'app', tls }),
  )
  t.teardown(() => Promise.all(clients.map((client) => client.close({ timeoutMs: 1 }))))
  const value = randomBytes(4 * MiB)
  const before = rssBytes(node.pid)
  for (const client of clients) t.true(value.equals((await client.query('SELECT ? v', [value]))[0]!.v as Uint8Array))
  const grown = rssBytes(node.pid) - before
  t.log(`${Math.round(grown / MiB)} MiB`)
  t.true(grown < clients.length * value.length * 0.75)
})

test('a database that grows takes the memory of its pages, and hardly more', async (t) => {
  const node = await startNode(t, ['--set', `snapshotLogBytesMin=${1024 * MiB}`])
  const client = new Client({ addresses: [node.options.address], database: 'app' })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  await client.exec('CREATE TABLE a (filling)')
  const grow = async (mebibytes: number): Promise<{ bytes: number; mappings: number }> => {
    for (let i = 0; i < mebibytes / 4; i++) await client.exec('INSERT INTO a VALUES (zeroblob(?))', [4 * MiB])
    return { bytes: rssBytes(node.pid), mappings: readFileSync(`/proc/${node.pid}/maps`, 'utf8').split('\n').length }
  }
  const [before, after] = [await grow(80), await grow(400)]
  t.log(`${Math.round((after.bytes - before.bytes) / MiB)} MiB and ${after.mappings - before.mappings} mappings more`)
  t.true(after.bytes - before.bytes < 480 * MiB)
  t.true(after.mappings - before.mappings < 200)
})
