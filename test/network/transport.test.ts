import test from 'ava'
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import net from 'node:net'
import { mock } from 'node:test'
import tls from 'node:tls'
import { runInNewContext } from 'node:vm'
import {
  encodeChecksumOf,
  encodeConnect,
  encodeInstallSnapshotHeader,
  encodeMessage,
  PeerMessageStream,
} from '../../lib/codec/peer-protocol.js'
import { Client } from '../../lib/client/client.js'
import { decodeRequest } from '../../lib/codec/client-protocol.js'
import { MessageStream } from '../../lib/codec/message-stream.js'
import { DqliteError } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import { Listener } from '../../lib/network/listener.js'
import { Transport, type TransportOptions } from '../../lib/network/transport.js'
import type { AppendEntries, Entry, Envelope, InstallSnapshot, Message, ServerId } from '../../lib/raft/types.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { Authority } from '../support/certificates.js'
import { closed, connectTo, rawServer, until } from './sockets.js'

const MiB = 1024 * 1024

interface Member {
  id: ServerId
  address: string
  transport: Transport
  received: { from: ServerId; address: string; message: Message }[]
  unreachable: ServerId[]
  warnings: string[]
  dials: number
  close(): Promise<void>
}

async function member(id: ServerId, options: Partial<TransportOptions> = {}): Promise<Member> {
  // The transport is made when its address is known; nobody knows the address before.
  const listener = await Listener.listen({
    bind: '127.0.0.1:0',
    connectionsMax: 10,
    onClient: ({ socket }) => socket.destroy(),
    onPeer: (peer) => self.transport.accept(peer),
  })
  const self: Member = {
    id,
    address: listener.address,
    received: [],
    unreachable: [],
    warnings: [],
    dials: 0,
    transport: new Transport({
      id,
      address: listener.address,
      crc32,
      sendQueueBytesMax: 4 * MiB,
      connectTimeoutMs: 2000,
      reconnectMs: 400,
      progressTimeoutMs: 10_000,
      dial: (address, dialOptions) => {
        self.dials++
        return dial(address, dialOptions)
      },
      onMessage: (from, address, message) => self.received.push({ from, address, message }),
      onSnapshot: (_from, _address, _message, _bytes, content) => void drain(content),
      onUnreachable: (to) => self.unreachable.push(to),
      onWarning: (text) => self.warnings.push(text),
      ...options,
    }),
    close: async () => {
      await listener.close()
      await self.transport.close()
    },
  }
  return self
}

async function drain(content: AsyncIterable<Uint8Array>): Promise<number> {
  let bytes = 0
  for await (const chunk of content) bytes += chunk.byteLength
  return bytes
}

/** An address that nobody can take meanwhile, as somebody might take a port. */
const nobodyThere = (): string => `@dqlite-test-${process.pid}-${Math.random()}`

const vote = (term: number): Message => ({ type: 'requestVoteResult', term, granted: true, preVote: false })
const append = (first: number, count: number, bytes: number): AppendEntries => ({
  type: 'appendEntries',
  term: 1,
  prev: { index: first - 1, term: 1 },
  commitIndex: 0,
  entries: Array.from({ length: count }, (_, i): Entry => ({
    type: 'command',
    index: first + i,
    term: 1,
    byteLength: bytes,
    data: Buffer.alloc(bytes, first + i),
  })),
})
const to = (peer: { id: ServerId; address: string }, message: Message): Envelope => ({
  to: peer.id,
  address: peer.address,
  message,
})
const terms = (m: Member): number[] => m.received.map(({ message }) => message.term)
const snapshot: InstallSnapshot = {
  type: 'installSnapshot',
  term: 9,
  snapshot: {
    last: { index: 5, term: 2 },
    configuration: { servers: [{ id: 1n, address: 'a', role: 'voter' }] },
    configurationIndex: 1,
  },
}

/** What a raw server got on a stream: CONNECT, then messages. */
function parse(bytes: Buffer): Message[] {
  const client = new MessageStream({ bodyBytesMax: 4096 })
  client.push(bytes.subarray(8))
  const first = client.next()
  if (first?.type !== 11) return []
  const connect = decodeRequest(first)
  assert(connect.type === 'connect')
  const sender = { id: connect.id, address: connect.address, crc32 }
  const peer = new PeerMessageStream({ headerBytesMax: MiB, payloadBytesMax: 64 * MiB, sender })
  peer.push(client.takeRest())
  const messages: Message[] = []
  for (let next = peer.next(); next !== undefined; next = peer.next()) messages.push(next.message)
  return messages
}

test.serial('messages arrive in order, with the announced id and address, on one stream each way', async (t) => {
  const [a, b] = [await member(1n), await member(2n)]
  a.transport.send([to(b, vote(1)), to(b, append(1, 3, 4096)), to(b, vote(2))])
  a.transport.send([to(b, vote(3))])
  await until(() => b.received.length === 4, 'messages')
  t.deepEqual(
    b.received.map(({ message }) => message),
    [vote(1), append(1, 3, 4096), vote(2), vote(3)],
  )
  t.true(b.received.every(({ from, address }) => from === 1n && address === a.address))
  b.transport.send([{ to: 1n, address: b.received[0]!.address, message: vote(4) }])
  await until(() => a.received.length === 1, 'answer')
  t.is(a.dials + b.dials, 2)
  t.deepEqual([...a.unreachable, ...b.unreachable], [])
  await a.close()
  await b.close()
})

test.serial('large entries arrive as others do', async (t) => {
  const [a, b, c] = [await member(1n), await member(2n), await member(3n)]
  const large = append(1, 3, 5 * MiB)
  const other = append(1, 2, 6 * MiB)
  const arrives = async ({ received }: typeof b, sent: AppendEntries): Promise<void> => {
    await until(() => received.length > 0, 'entries')
    const { message } = received.pop()!
    assert(message.type === 'appendEntries')
    t.true(Buffer.concat(encodeMessage(message, 1n)).equals(Buffer.concat(encodeMessage(sent, 1n))))
  }
  // Two followers share the sum; other entries have their own.
  await Promise.all([a.transport.sendLarge(to(b, large)), a.transport.sendLarge(to(c, large))])
  await arrives(b, large)
  await arrives(c, large)
  await Promise.all([a.transport.sendLarge(to(b, other)), a.transport.sendLarge(to(c, large))])
  await arrives(b, other)
  await arrives(c, large)
  // What is being summed belongs to the backlog.
  const dropped = a.transport.sendLarge(to(b, large))
  a.transport.dropBacklogs('all')
  await dropped
  await a.transport.sendLarge(to(b, other))
  await arrives(b, other)
  t.deepEqual([...a.unreachable, ...b.warnings, ...c.warnings], [])
  await Promise.all([a.close(), b.close(), c.close()])
})

test.serial('a refusal that TLS 1.3 sends after the handshake is told in words, to members and clients', async (t) => {
  const pem = new Authority().issue({ names: ['127.0.0.1'] })
  const strict = tls.createServer({ ...pem, requestCert: true, minVersion: 'TLSv1.3' })
  const server = await rawServer((raw) => strict.emit('connection', raw))
  t.teardown(() => server.close())
  const withoutCertificate = async (address: string): Promise<net.Socket> => {
    const socket = tls.connect({ socket: await connectTo(address), ca: pem.ca, host: '127.0.0.1' })
    await once(socket, 'secureConnect')
    return socket
  }
  const a = await member(1n, { reconnectMs: 1, dial: withoutCertificate })
  t.teardown(() => a.close())
  await until(() => {
    a.transport.send([to({ id: 2n, address: server.address }, vote(1))])
    return a.warnings.length > 0
  }, 'a warning')
  t.deepEqual(a.warnings, [`server 2 at ${server.address} is not reached: it refused us: certificate required`])

  await using client = new Client({ addresses: [server.address], database: 'app', dial: withoutCertificate })
  await t.throwsAsync(client.describe({ address: server.address }), {
    code: 'NO_CONNECTION',
    message: /it refused us: certificate required/,
  })
  // It does not try again for as long as a call may take.
  await t.throwsAsync(client.query('SELECT 1', [], { timeoutMs: 3_600_000 }), {
    code: 'NO_LEADER',
    message: /refused us/,
  })
})

test.serial('why a peer cannot be connected to is told once, unless nobody listens there', async (t) => {
  let [forbidden, refused] = [0, 0]
  const a = await member(1n, {
    reconnectMs: 1,
    dial: (address, options) => {
      if (address === 'proxied:1') return Promise.reject(new Error(`HTTP 403 for attempt ${++forbidden}`))
      refused++
      return dial(address, options)
    },
  })
  t.teardown(() => a.close())
  const peers = [
    { id: 2n, address: 'proxied:1' },
    { id: 3n, address: nobodyThere() },
  ]
  await until(() => {
    a.transport.send(peers.map((peer) => to(peer, vote(1))))
    return forbidden > 5 && refused > 5
  }, 'several attempts')
  t.deepEqual(a.warnings, ['server 2 at proxied:1 is not reached: HTTP 403 for attempt 3'])
  const broken = await dial(a.address, { timeoutMs: 60_000 })
  t.teardown(() => broken.destroy())
  broken.write(Buffer.concat([encodeConnect(2n, 'proxied:1', crc32, 1n, undefined), Buffer.alloc(64, 0xff)]))
  await until(() => a.warnings.length === 2, 'it hides no other warning of that peer')
})

test.serial('the messages of one call to one peer are one write', async (t) => {
  const chunks: Buffer[] = []
  const server = await rawServer((socket) => socket.on('data', (chunk: Buffer) => chunks.push(chunk)))
  const a = await member(1n)
  const peer = { id: 2n, address: server.address }
  a.transport.send([to(peer, vote(1)), to(peer, vote(2))])
  await until(() => chunks.length > 0, 'the first write')
  t.is(chunks.length, 1)
  t.deepEqual(parse(chunks[0]!), [vote(1), vote(2)])
  a.transport.send(Array.from({ length: 50 }, (_, i) => to(peer, append(i + 1, 2, 512))))
  await until(() => chunks.length > 1, 'the second write')
  t.is(parse(Buffer.concat(chunks)).length, 52)
  t.is(chunks.length, 2)
  await a.close()
  await server.close()
})

test.serial('a new address of a peer is a new stream, and the old one ends', async (t) => {
  const [old, next] = [await rawServer(), await rawServer()]
  const a = await member(1n)
  a.transport.send([to({ id: 2n, address: old.address }, vote(1))])
  await until(() => old.sockets.length === 1, 'first stream')
  const got: Buffer[] = []
  next.server.on('connection', (socket) => socket.on('data', (chunk: Buffer) => got.push(chunk)))
  a.transport.send([to({ id: 2n, address: next.address }, vote(2))])
  await closed(old.sockets[0]!)
  await until(() => got.length > 0, 'second stream')
  t.deepEqual(parse(Buffer.concat(got)), [vote(2)])
  await a.close()
  await old.close()
  await next.close()
})

test.serial('a peer that is not there is reported, and dialled after pauses that double', async (t) => {
  const peer = { id: 2n, address: nobodyThere() }
  let nowMs = 0
  const dialledAtMs: number[] = []
  const a = await member(1n, {
    dial: () => {
      dialledAtMs.push(nowMs)
      return Promise.reject(new Error('no route'))
    },
  })
  mock.timers.enable({ apis: ['setTimeout'] })
  t.teardown(() => mock.timers.reset())
  while (nowMs < 1200) {
    a.transport.send([to(peer, vote(1))])
    await new Promise(setImmediate)
    nowMs += 2
    mock.timers.tick(2)
  }
  // The last two are `reconnectMs`.
  t.deepEqual(dialledAtMs, [0, 50, 150, 350, 750, 1150])
  t.deepEqual(new Set(a.unreachable), new Set([2n]))
  t.true(a.unreachable.length >= dialledAtMs.length)
  await a.close()
})

test.serial('a peer that was not there is reached once it is back', async (t) => {
  const gone = { address: nobodyThere() }
  const peer = { id: 2n, address: gone.address }
  const a = await member(1n)
  a.transport.send([to(peer, vote(1))])
  await until(() => a.unreachable.length > 0, 'reported')
  const listener = await Listener.listen({
    bind: gone.address,
    connectionsMax: 1,
    onClient: () => t.fail(),
    onPeer: ({ socket, rest }) => {
      t.true(rest.byteLength > 0)
      socket.resume()
      back = true
    },
  })
  let back = false
  // One message in the pause is enough: it is sent when the pause is over.
  a.transport.send([to(peer, vote(2))])
  await until(() => back, 'reconnected')
  await a.close()
  await listener.close()
})

test.serial('without a send there is no attempt', async (t) => {
  const gone = { address: nobodyThere() }
  const a = await member(1n)
  mock.timers.enable({ apis: ['setTimeout'] })
  t.teardown(() => mock.timers.reset())
  a.transport.send([to({ id: 2n, address: gone.address }, vote(1))])
  while (a.unreachable.length === 0) await new Promise(setImmediate)
  mock.timers.runAll()
  await new Promise(setImmediate)
  t.is(a.dials, 1)
  await a.close()
})

test.serial(
  'while there is no connection the newest messages are kept and the loss is reported once a turn',
  async (t) => {
    const b = await member(2n)
    let open = (): void => undefined
    const gate = new Promise<void>((resolve) => (open = resolve))
    const a = await member(1n, { dial: async (address, options) => (await gate, dial(address, options)) })
    for (let term = 1; term <= 30; term++) a.transport.send([to(b, vote(term))])
    t.deepEqual(a.unreachable, [])
    await Promise.resolve()
    t.deepEqual(a.unreachable, [2n])
    open()
    await until(() => b.received.length === 8, 'the newest')
    t.deepEqual(terms(b), [23, 24, 25, 26, 27, 28, 29, 30])
    await a.close()
    await b.close()
  },
)

test.serial('a peer that does not read costs at most the bound, then its connection', async (t) => {
  const server = await rawServer((socket) => socket.pause())
  const a = await member(1n, { progressTimeoutMs: 300, sendQueueBytesMax: 4 * MiB })
  const peer = { id: 2n, address: server.address }
  a.transport.send([to(peer, vote(1))])
  await until(() => server.sockets.length === 1, 'connection')
  const before = process.memoryUsage().arrayBuffers
  const message = append(1, 1, MiB)
  for (let i = 0; i < 200; i++) {
    a.transport.send([to(peer, message)])
    if (i % 10 === 0) await new Promise((resolve) => setImmediate(resolve))
  }
  t.true(a.unreachable.length > 0)
  t.true(process.memoryUsage().arrayBuffers - before < 16 * MiB)
  const reports = a.unreachable.length
  await until(() => a.unreachable.length > reports, 'the connection is given up')
  await a.close()
  await server.close()
})

test.serial('one message above the bound still leaves when nothing waits before it', async (t) => {
  const b = await member(2n)
  const a = await member(1n, { sendQueueBytesMax: 64 * 1024 })
  const large = append(1, 1, 3 * MiB)
  a.transport.send([to(b, large)])
  await until(() => b.received.length === 1, 'the large message')
  const got = b.received[0]!.message
  t.is(got.type === 'appendEntries' ? got.entries[0]!.byteLength : 0, 3 * MiB)
  t.deepEqual(a.unreachable, [])
  await a.close()
  await b.close()
})

test.serial('a lost connection is reported and made again', async (t) => {
  const b = await member(2n)
  let breakIt = false
  const server = await rawServer((socket) => {
    if (breakIt) socket.destroy()
    socket.resume()
  })
  const a = await member(1n)
  const peer = { id: 2n, address: server.address }
  a.transport.send([to(peer, vote(1))])
  await until(() => server.sockets.length === 1, 'connection')
  server.sockets[0]!.destroy()
  await until(() => a.unreachable.length === 1, 'report')
  a.transport.send([to(peer, vote(2))])
  await until(() => server.sockets.length === 2, 'connection again')
  // One that ends at once, again and again, is not made without pause.
  breakIt = true
  server.sockets[1]!.destroy()
  const dials = a.dials
  const timer = setInterval(() => a.transport.send([to(peer, vote(3))]), 2)
  await new Promise((resolve) => setTimeout(resolve, 700))
  clearInterval(timer)
  t.true(a.dials - dials <= 6, `${a.dials - dials} attempts`)
  await a.close()
  await b.close()
  await server.close()
})

test.serial('that the process of a peer has ended is known at once, however short the connection was', async (t) => {
  const server = await rawServer((socket) => socket.resume())
  const gone: ServerId[] = []
  const a = await member(1n, { reconnectMs: 600_000, onGone: (id) => gone.push(id) })
  a.transport.send([to({ id: 2n, address: server.address }, vote(1))])
  await until(() => server.sockets.length === 1, 'connection')
  // Nothing more is sent: only the end of the connection can ask.
  await server.close()
  await until(() => gone.length === 1, 'the word that nobody listens')
  t.deepEqual(gone, [2n])
  await a.close()
})

for (const how of ['refused by a reset', 'made and ended'])
  test.serial(`also if it has listened a moment longer, so that one more connection is ${how}`, async (t) => {
    const server = await rawServer((socket) => socket.resume().end())
    const gone: ServerId[] = []
    let attempts = 0
    const fail = (code: string) => Promise.reject(new Error(code, { cause: Object.assign(new Error(code), { code }) }))
    const a = await member(1n, {
      reconnectMs: 600_000,
      onGone: (id) => gone.push(id),
      dial: (address, options) => {
        if (++attempts > 2) return fail('ECONNREFUSED')
        return attempts === 2 && how === 'refused by a reset' ? fail('ECONNRESET') : dial(address, options)
      },
    })
    t.teardown(() => a.close().then(() => server.close()))
    a.transport.send([to({ id: 2n, address: server.address }, vote(1))])
    await until(() => gone.length === 1, 'the word that nobody listens')
    t.is(attempts, 3)
  })

test.serial('a stream for a member whose address another one has got is refused, and cuts no other', async (t) => {
  const [a, b, namesake] = [await member(1n), await member(2n ** 63n + 2n), await member(1n)]
  t.teardown(() => Promise.all([a.close(), b.close(), namesake.close()]).then(() => undefined))
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'the first')
  // Of another cluster, whose founder has the same id.
  namesake.transport.send([to({ id: 2n ** 63n + 3n, address: b.address }, vote(2))])
  await until(() => b.warnings.length + b.received.length === 2, 'what comes of it')
  t.regex(b.warnings.join(), /^the connection from server 1 at .* was closed: it is meant for another member/)
  a.transport.send([to(b, vote(3))])
  await until(() => b.received.length === 2 || a.dials > 1, 'the second')
  t.deepEqual([b.received.map(({ message }) => message.term), a.dials], [[1, 3], 1])
})

test.serial('who has learned its cluster sends nothing more on a stream that has announced none', async (t) => {
  const cluster: { id: number | undefined } = { id: undefined }
  const a = await member(1n, { cluster })
  const b = await member(2n, { whyNotPeer: (_, theirs) => (theirs === 7 ? 'a stranger' : undefined) })
  t.teardown(() => Promise.all([a.close(), b.close()]).then(() => undefined))
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'the first')
  cluster.id = 7
  a.transport.send([to(b, vote(2))])
  await until(() => b.warnings.length + b.received.length === 2, 'what comes of it')
  t.regex(b.warnings.join(), /refused: a stranger/)
})

test.serial('who is refused so does not count as an answer of its namesake', async (t) => {
  const sink = await rawServer((socket) => socket.resume())
  const b = await member(2n, { silenceTimeoutMs: 200 })
  t.teardown(() => Promise.all([b.close(), sink.close()]).then(() => undefined))
  for (let round = 0; round < 100 && b.dials < 2; round++) {
    b.transport.send([to({ id: 1n, address: sink.address }, vote(1))])
    const namesake = await connectTo(b.address)
    namesake.resume().write(encodeConnect(1n, 'x:1', crc32, 3n))
    await Promise.all([closed(namesake), new Promise((resolve) => setTimeout(resolve, 20))])
  }
  t.is(b.dials, 2)
})

test.serial('that nobody listens is also known from an error of another realm, as under Jest', async (t) => {
  const refusal = runInNewContext('Object.assign(new Error("refused"), { code: "ECONNREFUSED" })') as Error
  const gone: ServerId[] = []
  const dial = (): Promise<never> => Promise.reject(new Error('no connection', { cause: refusal }))
  const a = await member(1n, { reconnectMs: 600_000, dial, onGone: (id) => gone.push(id) })
  t.teardown(() => a.close())
  a.transport.send([to({ id: 2n, address: '127.0.0.1:1' }, vote(1))])
  await until(() => a.unreachable.length === 1, 'the attempt has failed')
  t.deepEqual(gone, [2n])
})

test.serial('a peer that takes everything and never answers gets a new connection', async (t) => {
  const server = await rawServer((socket) => socket.resume())
  const a = await member(1n, { silenceTimeoutMs: 100 })
  const peer = { id: 2n, address: server.address }
  a.transport.send([to(peer, vote(1))])
  await until(() => server.sockets.length === 1, 'connection')
  await new Promise((resolve) => setTimeout(resolve, 150))
  a.transport.send([to(peer, vote(2))])
  await until(() => server.sockets.length === 2, 'new connection')
  await closed(server.sockets[0]!)
  // Whoever answers keeps its connection.
  const answering = await connectTo(a.address)
  answering.write(encodeConnect(2n, server.address))
  for (let i = 0; i < 10; i++) {
    answering.write(Buffer.concat(encodeMessage(vote(7) as never, 2n)))
    a.transport.send([to(peer, vote(3))])
    await new Promise((resolve) => setTimeout(resolve, 40))
  }
  t.is(server.sockets.length, 2)
  answering.destroy()
  await a.close()
  await server.close()
})

test.serial('a peer that speaks, and gets nothing of what we say, gets a new connection', async (t) => {
  // As a proxy that has lost its backend: it takes all, and passes nothing on.
  const sink = await rawServer((socket) => socket.resume())
  let dials = 0
  const a = await member(1n, {
    silenceTimeoutMs: 200,
    dial: (address, options) => dial(dials++ === 0 ? sink.address : address, options),
    onMessage: () => a.transport.send([to(b, vote(2))]),
  })
  const b = await member(2n, { silenceTimeoutMs: 200 })
  t.teardown(() => Promise.all([a.close(), b.close(), sink.close()]).then(() => undefined))
  const isAnswered = (): boolean => {
    b.transport.send([to(a, vote(1))])
    return b.received.length > 0
  }
  await t.notThrowsAsync(until(isAnswered, 'an answer'))
})

test.serial('a connection that cannot be made anew when the peer makes a new one goes on', async (t) => {
  let dials = 0
  const a = await member(1n, {
    silenceTimeoutMs: 0,
    dial: (address, options) => (dials++ === 0 ? dial(address, options) : Promise.reject(new Error('no name server'))),
  })
  const b = await member(2n)
  t.teardown(() => Promise.all([a.close(), b.close()]).then(() => undefined))
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'the first')
  const coming = await connectTo(a.address)
  t.teardown(() => void coming.destroy())
  coming.write(encodeConnect(2n, b.address))
  await until(() => dials === 2, 'the attempt')
  a.transport.send([to(b, vote(2))])
  await t.notThrowsAsync(until(() => b.received.length === 2, 'the second'))
})

test.serial('a connection that is new itself stays when the peer makes a new one', async (t) => {
  const [a, b] = [await member(1n, { silenceTimeoutMs: 600_000 }), await member(2n, { silenceTimeoutMs: 600_000 })]
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'the first')
  b.transport.send([to(a, vote(1))])
  await until(() => a.received.length === 1, 'the second')
  t.deepEqual([a.dials, b.dials], [1, 1])
  await Promise.all([a.close(), b.close()])
})

test.serial('a peer is not taken for silent while it has not got what it is to answer', async (t) => {
  const server = await rawServer((socket) => socket.pause())
  const a = await member(1n, { silenceTimeoutMs: 0 })
  const peer = { id: 2n, address: server.address }
  a.transport.send([to(peer, append(1, 1, 32 * MiB))])
  await until(() => server.sockets.length === 1 && a.transport.queuedBytes < 32 * MiB, 'its beginning has left')
  a.transport.send([to(peer, vote(1))])
  t.is(a.dials, 1)
  await a.close()
  await server.close()
})

test.serial('an inbound stream may come in single bytes', async (t) => {
  const a = await member(1n)
  const raw = await connectTo(a.address)
  raw.setNoDelay(true)
  const bytes = Buffer.concat([
    encodeConnect(2n, 'x:1', crc32),
    ...encodeMessage(append(1, 2, 8), 2n, crc32),
    ...encodeMessage(vote(3) as never, 2n, crc32),
  ])
  for (const byte of bytes) {
    raw.write(Buffer.from([byte]))
    await new Promise((resolve) => setImmediate(resolve))
  }
  await until(() => a.received.length === 2, 'messages')
  t.deepEqual(a.received[0], { from: 2n, address: 'x:1', message: append(1, 2, 8) })
  raw.destroy()
  await a.close()
})

test.serial(
  'a leader that is not ours is told no features: to cowsql they would say that we have no room',
  async (t) => {
    const [follower, ours, other] = [await member(1n), await member(2n), await member(3n)]
    ours.transport.send([to(follower, vote(1))])
    const raw = await connectTo(follower.address)
    raw.write(Buffer.concat([encodeConnect(other.id, other.address), ...encodeMessage(append(1, 0, 0), other.id)]))
    await until(() => follower.received.length === 2, 'both')
    const result = { type: 'appendEntriesResult', term: 1, rejected: 0, lastLogIndex: 0, features: 0x5dc01 } as const
    follower.transport.send([to(ours, result), to(other, result)])
    await until(() => ours.received.length + other.received.length === 2, 'the answers')
    t.deepEqual([ours.received[0]!.message, other.received[0]!.message], [result, { ...result, features: 0 }])
    raw.destroy()
    for (const each of [follower, ours, other]) await each.close()
  },
)

test.serial('the backlog of a C member can be spared: it is silent while that arrives', async (t) => {
  const [leader, ours, other] = [await member(1n), await member(2n), await member(3n)]
  ours.transport.send([to(leader, vote(1))])
  const raw = await connectTo(leader.address)
  raw.write(Buffer.concat([encodeConnect(other.id, other.address), ...encodeMessage(append(1, 0, 0), other.id)]))
  await until(() => leader.received.length === 2, 'both')
  // Nothing is connected yet, so these wait.
  leader.transport.send([to(ours, vote(2)), to(other, vote(2))])
  leader.transport.dropBacklogs('all but C')
  leader.transport.send([to(ours, vote(3)), to(other, vote(3))])
  await until(() => terms(ours).includes(3) && terms(other).includes(3), 'the later ones')
  t.deepEqual([terms(ours), terms(other)], [[3], [2, 3]])
  raw.destroy()
  for (const each of [leader, ours, other]) await each.close()
})

test.serial('nobody may call himself nobody, or us', async (t) => {
  const a = await member(1n)
  for (const id of [0n, 1n]) {
    const raw = await connectTo(a.address)
    raw.write(encodeConnect(id, 'x:1'))
    await closed(raw)
  }
  t.is(a.warnings.length, 2)
  await a.close()
  t.regex(a.warnings[1]!, /^a peer at x:1 announced the id 1, as this member does: one is a copy/)
})

test.serial('a stream that does not decode is closed with one warning, and what came before it counts', async (t) => {
  const a = await member(1n)
  const raw = await connectTo(a.address)
  raw.write(Buffer.concat([encodeConnect(2n, 'x:1'), ...encodeMessage(vote(3) as never, 2n), Buffer.alloc(4096, 0xcc)]))
  await closed(raw)
  t.deepEqual(terms(a), [3])
  t.is(a.warnings.length, 1)
  t.regex(a.warnings[0]!, /server 2 at x:1/)
  await a.close()
})

test.serial('two hosts that take one id from each other are warned of; a member that has moved is not', async (t) => {
  const a = await member(1n)
  t.teardown(() => a.close())
  const connectFrom = async (localAddress: string): Promise<void> => {
    const count = a.received.length
    const socket = net.connect({ host: '127.0.0.1', port: Number(a.address.split(':')[1]), localAddress }).resume()
    socket.write(Buffer.concat([encodeConnect(2n, 'x:1'), ...encodeMessage(vote(3) as never, 2n)]))
    await until(() => a.received.length > count, 'message')
  }
  for (const host of [2, 2, 2, 3, 3, 4]) await connectFrom(`127.0.0.${host}`)
  t.deepEqual(a.warnings, [])
  await connectFrom('127.0.0.3')
  t.regex(a.warnings.join(), /^server 2 connects in turn as x:1 \(from 127.0.0.3\) and as x:1 \(from 127.0.0.4\)/)
})

test.serial('TCP asks after a peer to which nothing is sent any more', async (t) => {
  const [a, b] = [await member(1n), await member(2n)]
  t.teardown(async () => void (await Promise.all([a.close(), b.close()])))
  a.transport.send([{ to: b.id, address: b.address, message: vote(3) }])
  // Remote port, state "established", queues, and the timer of keepalive.
  const line = new RegExp(`:${Number(b.address.split(':')[1]).toString(16)} 01 \\S+ 02:`, 'i')
  await t.notThrowsAsync(until(() => line.test(readFileSync('/proc/net/tcp', 'utf8')), 'the timer'))
})

test.serial('a peer that connects again replaces its older connection', async (t) => {
  const a = await member(1n)
  const first = await connectTo(a.address)
  first.write(encodeConnect(2n, 'x:1'))
  await new Promise((resolve) => setTimeout(resolve, 50))
  const second = await connectTo(a.address)
  second.write(encodeConnect(2n, 'x:1'))
  await closed(first)
  second.write(Buffer.concat(encodeMessage(vote(3) as never, 2n)))
  await until(() => a.received.length === 1, 'message')
  t.pass()
  second.destroy()
  await a.close()
})

// ------------------------------------------------------------------------------------------------------ snapshots

/** Content of `bytes`, in chunks; says how much has been asked for and whether it was ended. */
function source(
  bytes: number,
  chunkBytes = 64 * 1024,
): { content: AsyncIterable<Uint8Array>; produced: () => number; ended: () => boolean } {
  let produced = 0
  let ended = false
  async function* content(): AsyncGenerator<Uint8Array> {
    try {
      while (produced < bytes) {
        const size = Math.min(chunkBytes, bytes - produced)
        const chunk = Buffer.alloc(size, produced / chunkBytes)
        produced += size
        yield chunk
      }
    } finally {
      ended = true
    }
  }
  return { content: content(), produced: () => produced, ended: () => ended }
}

test.serial('a snapshot of 50 MB passes a slow reader with little memory, and messages wait behind it', async (t) => {
  const bytes = 50 * MiB
  const from = source(bytes)
  let consumed = 0
  let aheadMax = 0
  let done = false
  let orderKept = true
  const b: Member = await member(2n, {
    onSnapshot: (id, address, message, contentBytes, content) => {
      t.is(id, 1n)
      t.is(address, a.address)
      t.deepEqual(message, snapshot)
      t.is(contentBytes, bytes)
      void (async () => {
        let chunks = 0
        for await (const chunk of content) {
          const expected = Math.floor(consumed / (64 * 1024)) % 256
          if (chunk[0] !== expected) t.fail(`byte ${consumed} is ${chunk[0]}, expected ${expected}`)
          consumed += chunk.byteLength
          aheadMax = Math.max(aheadMax, from.produced() - consumed)
          if (b.received.length > 1) orderKept = false
          if (chunks++ % 16 === 0) await new Promise((resolve) => setTimeout(resolve, 1))
        }
        done = true
      })()
    },
  })
  const a: Member = await member(1n)
  const before = process.memoryUsage().arrayBuffers
  let memoryMax = 0
  const watch = setInterval(() => (memoryMax = Math.max(memoryMax, process.memoryUsage().arrayBuffers - before)), 5)
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'connected')
  const sent = a.transport.sendSnapshot(to(b, snapshot), bytes, from.content)
  a.transport.send([to(b, vote(2))])
  await sent
  a.transport.send([to(b, vote(3))])
  await until(() => done && b.received.length === 3, 'everything')
  clearInterval(watch)
  t.is(consumed, bytes)
  t.deepEqual(terms(b), [1, 2, 3])
  t.true(orderKept)
  // The system's own buffers are most of it.
  t.log(`at most ${(aheadMax / MiB).toFixed(1)} MiB ahead, ${(memoryMax / MiB).toFixed(1)} MiB of buffers`)
  t.true(aheadMax < 16 * MiB, `${aheadMax} bytes ahead`)
  t.true(from.ended())
  await a.close()
  await b.close()
})

test.serial('a reader that stops early leaves the stream in step', async (t) => {
  const b = await member(2n, {
    onSnapshot: (_from, _address, _message, _bytes, content) =>
      void (async () => {
        for await (const chunk of content) if (chunk.byteLength > 0) break
      })(),
  })
  const a = await member(1n)
  await a.transport.sendSnapshot(to(b, snapshot), 5 * MiB, source(5 * MiB).content)
  // Without content there is nothing to read; the message counts all the same.
  await a.transport.sendSnapshot(to(b, snapshot), 0, source(0).content)
  a.transport.send([to(b, vote(2))])
  await until(() => b.received.length === 1, 'the message behind')
  t.deepEqual(b.warnings, [])
  await a.close()
  await b.close()
})

test.serial('a snapshot can be given up while nobody takes it, and what follows has a new connection', async (t) => {
  const b = await member(2n, { onSnapshot: () => undefined })
  const a = await member(1n)
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'connected')
  const from = source(50 * MiB)
  const sending = a.transport.sendSnapshot(to(b, snapshot), 50 * MiB, from.content)
  const ended = t.throwsAsync(sending, { instanceOf: DqliteError })
  await new Promise((resolve) => setTimeout(resolve, 50))
  a.transport.endSnapshots()
  await ended
  t.true(from.ended())
  a.transport.send([to(b, vote(2))])
  await until(() => b.received.length === 2, 'the message behind')
  await a.close()
  await b.close()
})

test.serial('messages behind a snapshot are bounded too', async (t) => {
  let release = (): void => undefined
  const gate = new Promise<void>((resolve) => (release = resolve))
  async function* slow(): AsyncGenerator<Uint8Array> {
    yield Buffer.alloc(1024)
    await gate
    yield Buffer.alloc(1024)
  }
  const b = await member(2n)
  const a = await member(1n, { sendQueueBytesMax: MiB })
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'connected')
  const sending = a.transport.sendSnapshot(to(b, snapshot), 2048, slow())
  for (let i = 0; i < 10; i++) a.transport.send([to(b, append(1, 1, MiB))])
  await until(() => a.unreachable.length === 1, 'report')
  release()
  await sending
  await until(() => b.received.length === 2, 'what had room')
  t.is(b.received.length, 2)
  await a.close()
  await b.close()
})

test.serial('a sender whose content fails, is too short or too long cuts the stream and says so', async (t) => {
  const ends: string[] = []
  const b = await member(2n, {
    onSnapshot: (_from, _address, _message, _bytes, content) =>
      void drain(content).then(
        () => ends.push('complete'),
        (error: DqliteError) => ends.push(error.code),
      ),
  })
  const a = await member(1n)
  async function* failing(): AsyncGenerator<Uint8Array> {
    yield Buffer.alloc(100_000)
    throw new Error('disk on fire')
  }
  await t.throwsAsync(a.transport.sendSnapshot(to(b, snapshot), MiB, failing()), { message: 'disk on fire' })
  await until(() => ends.length === 1, 'the end of the first')
  await t.throwsAsync(a.transport.sendSnapshot(to(b, snapshot), MiB, source(1024).content), { message: /shorter/ })
  await until(() => ends.length === 2, 'the end of the second')
  await t.throwsAsync(a.transport.sendSnapshot(to(b, snapshot), 1024, source(MiB).content), { message: /longer/ })
  a.transport.send([to(b, vote(1))])
  await until(() => b.received.length === 1, 'the stream works again')
  t.deepEqual(ends.slice(0, 2), ['CONNECTION_LOST', 'CONNECTION_LOST'])
  t.true(a.unreachable.length > 0)
  await a.close()
  await b.close()
})

test.serial('a receiver that vanishes ends the sending, and the content is ended', async (t) => {
  const server = await rawServer((socket) => socket.once('data', () => socket.destroy()))
  const a = await member(1n)
  const from = source(50 * MiB)
  const peer = { id: 2n, address: server.address }
  await t.throwsAsync(a.transport.sendSnapshot(to(peer, snapshot), 50 * MiB, from.content), { code: 'NO_CONNECTION' })
  t.true(from.ended())
  t.true(from.produced() < 50 * MiB)
  await server.close()
  const again = source(MiB)
  await t.throwsAsync(a.transport.sendSnapshot(to(peer, snapshot), MiB, again.content), { code: 'NO_CONNECTION' })
  t.is(again.produced(), 0)
  await a.close()
})

test.serial('a receiver that stops reading is given up', async (t) => {
  const server = await rawServer((socket) => socket.pause())
  const a = await member(1n, { progressTimeoutMs: 200 })
  const peer = { id: 2n, address: server.address }
  const from = source(50 * MiB)
  await t.throwsAsync(a.transport.sendSnapshot(to(peer, snapshot), 50 * MiB, from.content), { code: 'NO_CONNECTION' })
  t.true(from.ended())
  await a.close()
  await server.close()
})

test.serial('a sender that stops, and a reader that never reads, end the inbound stream', async (t) => {
  let content: AsyncIterable<Uint8Array> | undefined
  const a = await member(1n, {
    progressTimeoutMs: 150,
    onSnapshot: (_from, _address, _message, _bytes, given) => (content = given),
  })
  const header = Buffer.concat([encodeConnect(2n, 'x:1'), encodeInstallSnapshotHeader(snapshot, MiB)])
  for (const reads of [true, false]) {
    const raw = await connectTo(a.address)
    raw.write(Buffer.concat([header, Buffer.alloc(1000)]))
    content = undefined
    await until(() => content !== undefined, 'snapshot')
    if (!reads) await closed(raw)
    const who = reads ? 'its sender sent' : 'the disk of this member took'
    const message = `${who} nothing of the snapshot for 150 ms (installSnapshotTimeoutMs)`
    await t.throwsAsync(drain(content!), { code: 'CONNECTION_LOST', message })
    await closed(raw)
  }
  await a.close()
})

test.serial('a snapshot whose content was damaged on the way is not whole, and its connection ends', async (t) => {
  let content: AsyncIterable<Uint8Array> | undefined
  const a = await member(1n, { onSnapshot: (_from, _address, _message, _bytes, given) => (content = given) })
  const sent = Buffer.alloc(1000, 7)
  const bytes = Buffer.concat([
    encodeConnect(2n, 'x:1', crc32),
    encodeInstallSnapshotHeader(snapshot, sent.length, crc32),
    sent,
    encodeChecksumOf(crc32(sent, 0, sent.length, 0), crc32),
    ...encodeMessage(vote(3) as never, 2n, crc32),
  ])
  const whole = await connectTo(a.address)
  whole.write(bytes)
  await until(() => content !== undefined, 'snapshot')
  await drain(content!)
  await until(() => a.received.length === 1, 'the message behind it')
  const damaged = Buffer.from(bytes)
  damaged[damaged.indexOf(sent) + 500]! ^= 4
  for (const reads of [true, false]) {
    const raw = await connectTo(a.address)
    raw.write(damaged)
    content = undefined
    await until(() => content !== undefined, 'snapshot')
    if (reads) await t.throwsAsync(drain(content!), { message: /the content of a snapshot was damaged on the way/ })
    else await content![Symbol.asyncIterator]().return?.()
    await closed(raw)
  }
  t.is(a.received.length, 1)
  whole.destroy()
  await a.close()
})

test.serial('a second snapshot to the same peer is refused while one is on its way', async (t) => {
  const b = await member(2n)
  const a = await member(1n)
  const second = source(MiB)
  const first = a.transport.sendSnapshot(to(b, snapshot), MiB, source(MiB).content)
  await t.throwsAsync(a.transport.sendSnapshot(to(b, snapshot), MiB, second.content), { code: 'NO_CONNECTION' })
  await first
  t.is(second.produced(), 0)
  await a.close()
  await b.close()
})

// ---------------------------------------------------------------------------------------------------------- close

test.serial('close ends streams, attempts and snapshots, and nothing happens afterwards', async (t) => {
  const [reader, server] = [await member(2n), await rawServer((socket) => socket.pause())]
  const never = new Promise<net.Socket>(() => undefined)
  const a = await member(1n, {
    dial: (address, options) =>
      address === 'never'
        ? Promise.race([
            never,
            new Promise<never>((_, reject) =>
              options.signal!.addEventListener('abort', () => reject(new Error('abort'))),
            ),
          ])
        : dial(address, options),
  })
  a.transport.send([to(reader, vote(1)), to({ id: 3n, address: 'never' }, vote(1))])
  const from = source(50 * MiB)
  const sending = a.transport.sendSnapshot(to({ id: 4n, address: server.address }, snapshot), 50 * MiB, from.content)
  const failed = t.throwsAsync(sending)
  await until(() => reader.received.length === 1 && server.sockets.length === 1, 'everything runs')
  const raw = await connectTo(a.address)
  raw.write(encodeConnect(7n, 'x:1'))
  await new Promise((resolve) => setTimeout(resolve, 50))
  await a.transport.close()
  await a.transport.close()
  await failed
  t.true(from.ended())
  await closed(raw)
  const reports = a.unreachable.length
  const { dials } = a
  a.transport.send([to(reader, vote(2))])
  await t.throwsAsync(a.transport.sendSnapshot(to(reader, snapshot), 0, source(0).content), { code: 'CLOSED' })
  await new Promise((resolve) => setTimeout(resolve, 100))
  t.is(a.unreachable.length, reports)
  t.is(a.dials, dials)
  t.deepEqual(terms(reader), [1])
  await a.close()
  await reader.close()
  await server.close()
})

test('a message that has begun and does not go on ends its connection, silence between messages does not', async (t) => {
  const one = await member(1n, { messageTimeoutMs: 100 })
  const half = await connectTo(one.address)
  half.write(Buffer.concat([encodeConnect(2n, '127.0.0.1:2'), Buffer.from('0200000000000000', 'hex')]))
  const idle = await connectTo(one.address)
  idle.write(encodeConnect(3n, '127.0.0.1:3'))
  await closed(half)
  t.regex(one.warnings[0]!, /server 2 at 127\.0\.0\.1:2 was closed: a message was not complete after 100 ms/)
  idle.write(Buffer.concat(encodeMessage({ type: 'requestVoteResult', term: 1, granted: true, preVote: false }, 3n)))
  await until(() => one.received.length === 1, 'a message after silence')
  idle.destroy()
  await one.close()
})

test('of those who are no members two may be in the middle of a large message; members are not counted', async (t) => {
  const one = await member(1n, { members: () => [{ id: 2n }] })
  t.teardown(() => one.close())
  const begin = (id: bigint): net.Socket => {
    const socket = new net.Socket()
    const rest = Buffer.concat(encodeMessage({ type: 'requestVoteResult', term: 1, granted: true, preVote: false }, id))
    one.transport.accept({ id, address: '127.0.0.1:2', socket, rest })
    socket.emit('data', Buffer.concat(encodeMessage(append(1, 1, MiB), id)).subarray(0, -8))
    return socket
  }
  const sockets = [2n, 3n, 4n, 5n].map(begin)
  t.deepEqual(
    sockets.map(({ destroyed }) => destroyed),
    [false, true, false, false],
  )
  t.regex(one.warnings.join(), /^the connection from server 3 was closed: .*no members/)
})

test('little waits for who is no member, and reads nothing', async (t) => {
  const queuedFor = async (id: ServerId): Promise<number> => {
    const server = await rawServer((socket) => socket.pause())
    const one = await member(1n, { members: () => [{ id: 2n }], sendQueueBytesMax: MiB })
    t.teardown(() => one.close().then(() => server.close()))
    const answer = to({ id, address: server.address }, vote(1))
    one.transport.send([answer])
    await until(() => server.sockets.length === 1 && one.transport.queuedBytes === 0, 'connection')
    let mostBytes = 0
    while (one.unreachable.length === 0) {
      one.transport.send(Array.from({ length: 500 }, () => answer))
      await new Promise(setImmediate)
      mostBytes = Math.max(mostBytes, one.transport.queuedBytes)
    }
    return mostBytes
  }
  t.true((await queuedFor(2n)) > MiB / 2)
  t.true((await queuedFor(3n)) < MiB / 8)
})

test('who is not the peer that it says it is does not get in, and is reported', async (t) => {
  const one = await member(1n, { whyNotPeer: ({ id }) => (id === 2n ? 'it is somebody else' : undefined) })
  const other = await connectTo(one.address)
  other.write(encodeConnect(2n, '127.0.0.1:2'))
  await closed(other)
  t.deepEqual(one.warnings, ['the connection from server 2 at 127.0.0.1:2 was refused: it is somebody else'])
  await one.close()
})

test('who calls himself by another id each time does not fill the log', async (t) => {
  const one = await member(1n, { whyNotPeer: () => 'it is somebody else' })
  t.teardown(() => one.close())
  for (let id = 2n; id < 1000n; id++)
    one.transport.accept({ id, address: '127.0.0.1:2', socket: new net.Socket(), rest: new Uint8Array() })
  t.is(one.warnings.length, 256)
})

test('among too many peers the one that is silent for longest loses its connection, not the first that came', async (t) => {
  const one = await member(1n)
  t.teardown(() => one.close())
  const busy = await connectTo(one.address)
  const speak = async (term: number): Promise<void> => {
    busy.write(Buffer.concat(encodeMessage({ type: 'requestVoteResult', term, granted: true, preVote: false }, 2n)))
    await until(() => one.received.length === term, 'its message')
  }
  const silent = (id: number): net.Socket => {
    const socket = new net.Socket()
    one.transport.accept({ id: BigInt(id), address: '127.0.0.1:2', socket, rest: new Uint8Array() })
    return socket
  }
  busy.write(encodeConnect(2n, '127.0.0.1:2'))
  await speak(1)
  const sockets = Array.from({ length: 255 }, (_, i) => silent(3 + i))
  await speak(2)
  silent(257)
  t.false(sockets[0]!.destroyed, 'who comes again takes his own place')
  silent(258)
  t.true(sockets[0]!.destroyed)
  await speak(3)
})

test('a round to hundreds of members reaches the first of them', async (t) => {
  const absent = Array.from({ length: 300 }, (_, i) => ({ id: BigInt(3 + i), address: nobodyThere() }))
  const [one, two] = [await member(1n, { members: () => [{ id: 1n }, { id: 2n }, ...absent] }), await member(2n)]
  t.teardown(() => Promise.all([one.close(), two.close()]))
  one.transport.send([two, ...absent].map((peer) => to(peer, vote(1))))
  await until(() => two.received.length > 0, 'the message')
  t.deepEqual(terms(two), [1])
})
