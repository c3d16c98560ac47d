/** The addon's sockets keep what `ServerWire` promises, as Node's own do. */
import test, { type ExecutionContext } from 'ava'
import { once } from 'node:events'
import type net from 'node:net'
import { Worker } from 'node:worker_threads'
import { DirectSocket } from '../../lib/network/direct-socket.js'
import { closed, connectTo, rawServer, until } from './sockets.js'

const MiB = 1024 * 1024

/** Both ends of a connection, the server's without Node's streams. */
async function pair(t: ExecutionContext): Promise<{ client: net.Socket; server: DirectSocket; original: net.Socket }> {
  const listener = await rawServer((socket) => socket.pause())
  t.teardown(() => listener.close())
  const client = await connectTo(listener.address)
  t.teardown(() => client.destroy())
  await until(() => listener.sockets.length === 1, 'the connection arrives')
  const original = listener.sockets[0]!
  const server = DirectSocket.over(original)
  if (!(server instanceof DirectSocket)) throw new Error('it stayed a socket of Node')
  return { client, server, original }
}

async function read(socket: net.Socket, bytes: number): Promise<Buffer> {
  const chunks: Buffer[] = []
  let length = 0
  for await (const chunk of socket.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    chunks.push(chunk)
    length += chunk.length
    if (length >= bytes) break
  }
  return Buffer.concat(chunks)
}

const numbered = (bytes: number): Buffer => {
  const result = Buffer.alloc(bytes)
  for (let i = 0; i < bytes; i += 4) result.writeUInt32LE(i, i)
  return result
}

test('who answers and does not read is not silent, however seldom he is asked', async (t) => {
  const { client, server } = await pair(t)
  client.pause()
  while (server.write(Buffer.alloc(MiB)));
  // By then the system waits for more than a second between two questions.
  const silences: number[] = []
  for (let i = 0; i < 40; i++) {
    await new Promise((resolve) => setTimeout(resolve, 100))
    silences.push(DirectSocket.silenceMs(server)!)
  }
  t.true(Math.max(...silences.slice(10)) === 0, silences.join())
})

test('bytes arrive while it is not paused, each chunk in memory of its own', async (t) => {
  const { client, server } = await pair(t)
  const chunks: Uint8Array[] = []
  server.on('data', (chunk: Uint8Array) => chunks.push(chunk))
  t.true(server.isPaused())
  client.write('one')
  server.resume()
  await until(() => chunks.length === 1, 'the first chunk')
  server.pause()
  client.write('two')
  await new Promise((resolve) => setTimeout(resolve, 20))
  t.is(chunks.length, 1)
  server.resume()
  await until(() => chunks.length === 2, 'the second chunk')
  t.deepEqual(
    chunks.map((chunk) => Buffer.from(chunk).toString()),
    ['one', 'two'],
  )
})

test('a chunk has at most 64 KiB, or 512 KiB for who asks for large ones', async (t) => {
  const sent = numbered(32 * MiB)
  const largestChunk = async (areLarge: boolean): Promise<number> => {
    const { client, server } = await pair(t)
    if (areLarge) server.readLargeChunks()
    const chunks: Uint8Array[] = []
    server.on('data', (chunk: Uint8Array) => chunks.push(chunk))
    client.end(sent)
    await once(server.resume(), 'end')
    t.true(Buffer.concat(chunks).equals(sent))
    return Math.max(...chunks.map(({ length }) => length))
  }
  t.is(await largestChunk(false), 64 * 1024)
  const large = await largestChunk(true)
  t.true(large > 64 * 1024 && large <= MiB / 2, String(large))
})

test('chunks arrive where they belong, for who says where that is', async (t) => {
  const { client, server } = await pair(t)
  const sent = numbered(4 * MiB)
  const place = Buffer.alloc(sent.length)
  let at = 0
  server.readLargeChunks((bytes) => place.subarray(at, at + bytes))
  server.on('data', (chunk: Uint8Array) => (at += chunk.length))
  client.end(sent)
  await once(server.resume(), 'end')
  t.true(place.equals(sent))
})

for (const pieces of [1, 3, 96])
  test(`of a large message in ${pieces} pieces 512 KiB leave in one turn at most`, async (t) => {
    const { client, server } = await pair(t)
    const content = numbered(6 * MiB)
    const pieceBytes = content.length / pieces
    server.cork()
    for (let at = 0; at < content.length; at += pieceBytes) server.write(content.subarray(at, at + pieceBytes))
    server.uncork()
    const unsent = [content.length, server.writableLength]
    const received = read(client, content.length)
    while (server.writableLength > 0) {
      await new Promise(setImmediate)
      unsent.push(server.writableLength)
    }
    t.true(content.equals(await received))
    const most = Math.max(...unsent.slice(1).map((bytes, i) => unsent[i]! - bytes))
    t.true(most <= MiB / 2, String(most))
  })

test('what the system does not take waits, in order, and says when there is room', async (t) => {
  const { client, server } = await pair(t)
  client.pause()
  const content = numbered(24 * MiB)
  let hasRoom = true
  let finished = 0
  for (let at = 0; at < content.length; at += MiB)
    hasRoom = server.write(content.subarray(at, at + MiB), () => finished++)
  t.false(hasRoom)
  t.true(server.writableNeedDrain && server.writableLength > 0)
  t.true(finished < 24)
  const drained = once(server, 'drain')
  t.true(content.equals(await read(client, content.length)))
  await drained
  t.false(server.writableNeedDrain)
  t.is(server.writableLength, 0)
  await until(() => finished === 24, 'all memory is given back')
})

test('many small chunks that wait fill it as a few large ones do', async (t) => {
  const { client, server } = await pair(t)
  client.pause()
  let bytes = 16
  while (server.write(Buffer.alloc(16))) bytes += 16
  t.true(server.writableLength <= 8192, `${server.writableLength} bytes wait`)
  const drained = once(server, 'drain')
  t.is((await read(client, bytes)).length, bytes)
  await drained
})

test('corked chunks leave together, large ones too', async (t) => {
  const { client, server } = await pair(t)
  const content = numbered(MiB)
  server.cork()
  for (let at = 0; at < content.length; at += 64 * 1024) server.write(content.subarray(at, at + 64 * 1024))
  server.uncork()
  server.cork()
  server.write(Buffer.from('a'))
  server.write(Buffer.from('b'))
  server.uncork()
  t.true(Buffer.concat([content, Buffer.from('ab')]).equals(await read(client, content.length + 2)))
})

test('more corked chunks than one system call takes, and more bytes than the system does, arrive in order', async (t) => {
  const { client, server } = await pair(t)
  client.pause()
  const content = numbered(24 * MiB)
  const chunkBytes = content.length / 192
  server.cork()
  for (let at = 0; at < content.length; at += chunkBytes) server.write(content.subarray(at, at + chunkBytes))
  server.uncork()
  t.true(server.writableNeedDrain && server.writableLength > 0)
  t.true(content.equals(await read(client, content.length)))
  t.is(server.writableLength, 0)
})

test('thousands of small chunks that have waited leave together, not by a system call each', async (t) => {
  const { client, server } = await pair(t)
  client.pause()
  let before = 0
  for (; server.writableLength === 0; before += MiB) server.write(Buffer.alloc(MiB))
  const content = numbered(64_000)
  const unsent: number[] = []
  for (let at = 0; at < content.length; at += 16)
    server.write(content.subarray(at, at + 16), () => unsent.push(server.writableLength))
  t.true(content.equals((await read(client, before + content.length)).subarray(before)))
  t.is(unsent.length, 4000)
  const writes = new Set(unsent).size
  t.true(writes < 100, `${writes} writes`)
})

test('who limits the idle time counts from when a byte moved last: the limit begins again with each part', async (t) => {
  const { client, server, original } = await pair(t)
  client.pause()
  const limitMs = 60_000
  original.setTimeout(limitMs)
  const begun: number[] = []
  const setTimeout = original.setTimeout.bind(original)
  original.setTimeout = (ms, callback) => {
    begun.push(ms)
    return setTimeout(ms, callback)
  }
  server.write(Buffer.from('a'))
  t.deepEqual(begun, [], 'what leaves at once waits for nobody')
  const content = numbered(24 * MiB)
  server.write(content)
  t.deepEqual(begun, [limitMs])
  await read(client, content.length + 1)
  t.true(begun.length > 1 && begun.every((ms) => ms === limitMs), begun.join())
})

test('destroySoon: what was written still arrives, then the end', async (t) => {
  const { client, server, original } = await pair(t)
  client.pause()
  const content = numbered(16 * MiB)
  server.write(content)
  server.destroySoon()
  t.false(server.write(Buffer.from('too late')))
  t.false(server.destroyed)
  t.true(content.equals(await read(client, content.length)))
  await closed(client)
  await until(() => server.destroyed && original.destroyed, 'both are closed')
})

test("the other end's good-bye is 'end', then 'close'", async (t) => {
  const { client, server } = await pair(t)
  const events: string[] = []
  for (const event of ['end', 'close']) server.on(event, () => events.push(event))
  server.resume()
  client.end()
  await until(() => events.length === 2, 'both events')
  t.deepEqual(events, ['end', 'close'])
})

test('a reset is an error for who listens, and the end for everybody', async (t) => {
  for (const listens of [true, false]) {
    const { client, server } = await pair(t)
    let code: string | undefined
    if (listens) server.on('error', (error: NodeJS.ErrnoException) => (code = error.code))
    const gone = new Promise<void>((resolve) => server.once('close', resolve))
    server.resume()
    client.resetAndDestroy()
    await gone
    t.true(server.destroyed)
    t.is(code, listens ? 'ECONNRESET' : undefined)
  }
})

test('a client that resets while it is being written to, and has just said something, ends only itself', async (t) => {
  for (let i = 0; i < 60; i++) {
    const { client, server } = await pair(t)
    const piece = Buffer.alloc(256 * 1024)
    const write = (): void => {
      while (!server.destroyed && server.write(piece));
    }
    const gone = new Promise<void>((resolve) => server.once('close', resolve))
    server.on('drain', write).resume()
    write()
    let heard = 0
    client.on('data', () => {
      client.write('x')
      if (++heard > i) client.resetAndDestroy()
    })
    await gone
  }
  t.pass()
})

test('closed by us: nothing arrives any more, and who waits for his memory is told', async (t) => {
  const { client, server, original } = await pair(t)
  client.pause()
  const errors: unknown[] = []
  server.on('data', () => t.fail())
  server.write(numbered(16 * MiB), (error) => errors.push(error))
  server.write(Buffer.from('b'), (error) => errors.push(error))
  server.resume()
  client.write('unheard')
  server.destroy()
  server.destroy()
  server.resume().pause()
  server.write(Buffer.from('c'), (error) => errors.push(error))
  await once(server, 'close')
  t.true(original.destroyed)
  await until(() => errors.length === 3, 'all are told')
  t.true(errors.every((error) => error instanceof Error))
})

test('it can be given back to Node', async (t) => {
  const { client, server, original } = await pair(t)
  server.resume()
  client.write('one')
  const [one] = (await once(server, 'data')) as [Buffer]
  t.is(one.toString(), 'one')
  server.pause()
  t.is(server.release(), original)
  client.write('two')
  original.resume()
  const [two] = (await once(original, 'data')) as [Buffer]
  t.is(two.toString(), 'two')
  original.write('three')
  t.is((await read(client, 5)).toString(), 'three')
  client.destroy()
  await once(original, 'close')
})

test('who is gone already, or has something to say already, stays a socket of Node', async (t) => {
  const listener = await rawServer((socket) => socket.pause())
  t.teardown(() => listener.close())
  const client = await connectTo(listener.address)
  await until(() => listener.sockets.length === 1, 'the connection arrives')
  const [socket] = listener.sockets as [net.Socket]
  client.write('early')
  socket.resume()
  await once(socket, 'data')
  socket.unshift(Buffer.from('early'))
  t.is(DirectSocket.over(socket), socket)
  socket.destroy()
  t.is(DirectSocket.over(socket), socket)
  client.destroy()
})

test('a worker thread may end with sockets open, while some wait in line', async (t) => {
  const directSocket = new URL('../../lib/network/direct-socket.js', import.meta.url).href
  const worker = new Worker(
    `const net = require('node:net')
     import(${JSON.stringify(directSocket)}).then(({ DirectSocket }) => {
       const ends = []
       const server = net.createServer({ pauseOnConnect: true }, (socket) => {
         const direct = DirectSocket.over(socket)
         ends.push(direct)
         direct.shareTurns(4)
         direct.resume().on('data', () => {
           if (ends.some(({ isInLine }) => isInLine)) process.exit(7)
           Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5) // more than a slice
         })
       })
       server.listen(0, '127.0.0.1', () => {
         const clients = Array.from({ length: 5 }, () => net.connect(server.address().port, '127.0.0.1'))
         setInterval(() => clients.forEach((client) => client.write('x')))
       })
     })`,
    { eval: true },
  )
  const [code] = (await once(worker, 'exit')) as [number]
  t.is(code, 7)
})

test.serial(
  "clients' sockets share a slice of each turn and are read in order; a member's does not wait",
  async (t) => {
    const pairs = await Promise.all(Array.from({ length: 40 }, () => pair(t)))
    const member = await pair(t)
    const read: number[] = []
    const work = new Int32Array(new SharedArrayBuffer(4))
    for (const [i, { client, server }] of pairs.entries()) {
      server.shareTurns(4)
      server.resume().on('data', () => {
        read.push(i)
        Atomics.wait(work, 0, 0, 2) // half a slice, or more
        client.write('again')
      })
      client.setNoDelay(true).write('first')
      t.teardown(() => server.destroy())
    }
    const heard = once(member.server.resume(), 'data').then(() => read.length)
    member.client.write('heartbeat')
    // One that is closed while it waits leaves the line.
    const leaving = pairs.length - 1
    let most = 0
    for (let before = 0; read.length < 2 * leaving; before = read.length) {
      await new Promise(setImmediate)
      most = Math.max(most, read.length - before)
      if (read.length > 0) pairs[leaving]!.server.destroy()
    }
    t.true(most <= 2, `${most} in one turn`)
    t.true((await heard) <= 4)
    t.is(new Set(read.slice(0, leaving)).size, leaving)
    t.deepEqual(read.slice(leaving, 2 * leaving).toSorted(), read.slice(0, leaving).toSorted())
  },
)
