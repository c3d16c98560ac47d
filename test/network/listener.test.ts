import test, { type ExecutionContext } from 'ava'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { spawnSync } from 'node:child_process'
import { encodeHandshake, encodeRequest } from '../../lib/codec/client-protocol.js'
import { encodeConnect } from '../../lib/codec/peer-protocol.js'
import {
  Listener,
  type ClientConnection,
  type ListenerOptions,
  type PeerConnection,
} from '../../lib/network/listener.js'
import { temporaryDirectory } from '../support/temporary.js'
import { closed, connectTo, until } from './sockets.js'

interface Heard {
  listener: Listener
  clients: ClientConnection[]
  peers: PeerConnection[]
  bytes: Map<net.Socket, Buffer>
  connect(): Promise<net.Socket>
  close(): Promise<void>
}

/** Everything is closed with the test, whichever way that ends. */
async function listen(t: ExecutionContext, options: Partial<ListenerOptions> = {}): Promise<Heard> {
  const clients: ClientConnection[] = []
  const peers: PeerConnection[] = []
  const bytes = new Map<net.Socket, Buffer>()
  const take = ({ socket, rest }: { socket: net.Socket; rest: Uint8Array }): void => {
    bytes.set(socket, Buffer.from(rest))
    socket.on('data', (chunk: Buffer) => bytes.set(socket, Buffer.concat([bytes.get(socket)!, chunk])))
  }
  const listener = await Listener.listen({
    bind: '127.0.0.1:0',
    connectionsMax: 100,
    onClient: (client) => {
      clients.push(client)
      take(client)
    },
    onPeer: (peer) => {
      peers.push(peer)
      take(peer)
    },
    ...options,
  })
  const connected: net.Socket[] = []
  const connect = async (): Promise<net.Socket> => {
    const socket = await connectTo(listener.address)
    connected.push(socket)
    return socket
  }
  const close = async (): Promise<void> => {
    for (const { socket } of [...clients, ...peers]) socket.destroy()
    for (const socket of connected) socket.destroy()
    await listener.close()
  }
  t.teardown(close)
  return { listener, clients, peers, bytes, connect, close }
}

const leader = encodeRequest({ type: 'leader' })
const word = encodeHandshake()
const connect = encodeConnect(3n, '127.0.0.1:19103')

test('a client is handed over with every byte after its word', async (t) => {
  const heard = await listen(t)
  const socket = await heard.connect()
  socket.write(Buffer.concat([word, leader, leader]))
  await until(() => heard.clients.length === 1, 'client')
  t.is(heard.clients[0]!.protocol, 1n)
  socket.write(leader)
  const bytes = (): Buffer => heard.bytes.get(heard.clients[0]!.socket)!
  await until(() => bytes().length === 48, 'bytes')
  t.true(bytes().equals(Buffer.concat([leader, leader, leader])))
  socket.destroy()
  await heard.close()
})

test('the legacy word is a client too, any other word is closed without an answer', async (t) => {
  const heard = await listen(t)
  const legacy = await heard.connect()
  legacy.write(Buffer.concat([Buffer.from('e53f4360d74d1086', 'hex'), leader]))
  await until(() => heard.clients.length === 1, 'client')
  t.is(heard.clients[0]!.protocol, 0x86104dd760433fe5n)
  const stranger = await heard.connect()
  let answered = 0
  stranger.on('data', (chunk: Buffer) => (answered += chunk.length))
  stranger.write('GET / HTTP/1.1\r\n\r\n')
  await closed(stranger)
  t.is(answered, 0)
  legacy.destroy()
  await heard.close()
})

test('the PROXY protocol and HTTP are named in a warning', async (t) => {
  for (const [first, named] of [
    ['PROXY TCP4 10.0.0.7 10.0.0.1 50000 9001\r\n', /PROXY protocol/],
    ['\r\n\r\n\0\r\nQUIT\n\x20\0\0\0', /PROXY protocol/],
    ['OPTIONS / HTTP/1.0\r\n\r\n', /HTTP/],
    ['GET /metrics HTTP/1.1\r\n\r\n', /HTTP/],
  ] as const) {
    const warnings: string[] = []
    const socket = await (await listen(t, { onWarning: (text) => warnings.push(text) })).connect()
    socket.write(first)
    await closed(socket)
    t.regex(warnings.join(), named)
  }
})

test('a connection that was reset before it was accepted is not said to be of a Unix socket', async (t) => {
  const warnings: string[] = []
  const { listener } = await listen(t, { onWarning: (text) => warnings.push(text) })
  // As a health check of HAProxy. Our loop stands still meanwhile.
  const check = `const socket = net.connect(${listener.address.split(':')[1]}, '127.0.0.1')
    socket.write('PROXY UNKNOWN\\r\\n', () => socket.resetAndDestroy())`
  spawnSync(process.execPath, ['-e', check])
  await until(() => warnings.length === 1, 'warning')
  t.regex(warnings[0]!, /^a connection was refused: /)
})

test('a peer is known by CONNECT, byte by byte, and what follows it is not lost', async (t) => {
  const heard = await listen(t)
  const at = await heard.connect()
  at.setNoDelay(true)
  for (const byte of connect) {
    at.write(Buffer.from([byte]))
    await new Promise((resolve) => setImmediate(resolve))
  }
  await until(() => heard.peers.length === 1, 'peer')
  const inOne = await heard.connect()
  inOne.write(Buffer.concat([connect, Buffer.from('raft')]))
  await until(() => heard.peers.length === 2, 'second peer')
  t.like(heard.peers[1], { id: 3n, address: '127.0.0.1:19103' })
  t.is(Buffer.from(heard.peers[1]!.rest).toString(), 'raft')
  at.destroy()
  inOne.destroy()
  t.is(heard.clients.length, 0)
  await heard.close()
})

test('a CONNECT that is broken or far too long is closed', async (t) => {
  const heard = await listen(t)
  const header = (words: number): Buffer => {
    const bytes = Buffer.alloc(8)
    bytes.writeUInt32LE(words)
    bytes[4] = 11
    return bytes
  }
  for (const bytes of [header(0), header(1000), Buffer.concat([header(2), Buffer.alloc(16, 1)])]) {
    const socket = await heard.connect()
    socket.write(Buffer.concat([word, bytes]))
    await closed(socket)
  }
  t.is(heard.peers.length + heard.clients.length, 0)
  await heard.close()
})

test('a CONNECT whose length has grown on the way is closed: it would swallow the announcement of checksums', async (t) => {
  const heard = await listen(t)
  const socket = await heard.connect()
  const grown = Buffer.concat([connect, Buffer.alloc(8)])
  grown[word.length]! += 1
  socket.write(grown)
  await until(() => socket.closed || heard.peers.length > 0, 'a verdict')
  t.is(heard.peers.length, 0)
  socket.destroy()
  await heard.close()
})

test('who says nothing is closed in time, who has said the word may be silent', async (t) => {
  const heard = await listen(t, { handshakeTimeoutMs: 100 })
  const silent = await heard.connect()
  const partly = await heard.connect()
  partly.write(word.subarray(0, 7))
  const halfPeer = await heard.connect()
  halfPeer.write(connect.subarray(0, 20))
  await Promise.all([silent, partly, halfPeer].map(closed))
  // On a busy machine its word may come too late as well: then another one tries. None stays if the word is not enough.
  let isHere = false
  for (let tries = 0; tries < 20 && !isHere; tries++) {
    const idle = await heard.connect()
    idle.write(word)
    const ended = closed(idle).then(() => false)
    isHere = await Promise.race([ended, new Promise<boolean>((resolve) => setTimeout(resolve, 300, true))])
    if (!isHere) continue
    idle.write(leader)
    isHere = await Promise.race([ended, until(() => heard.clients.length === 1, 'the idle client').then(() => true)])
  }
  t.true(isHere)
  t.is(heard.peers.length, 0)
  await heard.close()
})

test('with all places of clients taken one more is closed, and a peer still gets in', async (t) => {
  const warnings: string[] = []
  const heard = await listen(t, { connectionsMax: 2, onWarning: (text) => warnings.push(text) })
  const idle = await heard.connect()
  idle.write(word)
  const busy = await heard.connect()
  busy.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'client')
  const extra = await heard.connect()
  extra.write(Buffer.concat([word, leader]))
  await closed(extra)
  const peer = await heard.connect()
  peer.write(connect.subarray(0, 8))
  await new Promise((resolve) => setTimeout(resolve, 50))
  peer.write(connect.subarray(8))
  await until(() => heard.peers.length === 1, 'peer')
  busy.destroy()
  await until(() => heard.clients[0]!.socket.closed, 'client gone')
  const next = await heard.connect()
  next.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 2, 'the place is free again')
  for (const socket of [idle, peer, next]) socket.destroy()
  t.regex(warnings.join('\n'), /^a connection from 127.0.0.1 was refused: 2 clients are connected.* connectionsMax.*$/)
  await heard.close()
})

test('strangers and peers are bounded: who has waited longest makes room', async (t) => {
  const warnings: string[] = []
  const heard = await listen(t, { arrivalsMax: 1, peersMax: 1, onWarning: (text) => warnings.push(text) })
  const first = await heard.connect()
  const second = await heard.connect()
  await closed(first)
  second.write(connect)
  await until(() => heard.peers.length === 1, 'peer')
  const third = await heard.connect()
  third.write(connect)
  await closed(third)
  t.is(heard.peers.length, 1)
  t.deepEqual(warnings, [
    'a connection from 127.0.0.1 was refused: it says that it is a member, and too many others do',
  ])
  second.destroy()
  await heard.close()
})

test('who has only begun a CONNECT is a stranger, and keeps no member out', async (t) => {
  const heard = await listen(t, { arrivalsMax: 2, peersMax: 1, handshakeTimeoutMs: 3_600_000 })
  const slow = await heard.connect()
  slow.write(connect.subarray(0, -1))
  const later = await heard.connect()
  later.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'a client, whose bytes have come after those')
  const member = await heard.connect()
  member.write(connect)
  await until(() => heard.peers.length === 1 || member.closed, 'the member')
  t.is(heard.peers.length, 1)
  await Promise.all([heard.connect(), heard.connect()])
  await closed(slow)
})

test('of strangers it is the address with the most of them that makes room', async (t) => {
  const heard = await listen(t, { arrivalsMax: 3 })
  const port = Number(heard.listener.address.split(':')[1])
  const from = async (localAddress: string): Promise<net.Socket> => {
    const socket = net.connect({ host: '127.0.0.1', port, localAddress })
    socket.on('error', () => undefined)
    await once(socket, 'connect')
    return socket
  }
  const alone = await from('127.0.0.9')
  const many = [await from('127.0.0.2'), await from('127.0.0.2'), await from('127.0.0.2')]
  await closed(many[0]!)
  alone.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'the one that came first, alone from its address')
  many[2]!.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 2, 'the newest of the many')
  t.false(many[1]!.destroyed)
  for (const socket of [alone, ...many]) socket.destroy()
  await heard.close()
})

test('clients of one IP address have a limit of their own, and a place is free again when one leaves', async (t) => {
  const warnings: string[] = []
  const heard = await listen(t, { connectionsPerAddressMax: 1, onWarning: (text) => warnings.push(text) })
  const first = await heard.connect()
  first.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'client')
  const second = await heard.connect()
  second.write(Buffer.concat([word, leader]))
  await closed(second)
  const other = net.connect({ host: '127.0.0.1', port: first.remotePort!, localAddress: '127.0.0.3' })
  other.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 2, 'a client from elsewhere')
  first.destroy()
  await until(() => heard.clients[0]!.socket.closed, 'the first is gone')
  const next = await heard.connect()
  next.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 3, 'the place is free again')
  for (const socket of [other, next]) socket.destroy()
  t.regex(warnings.join('\n'), /^a connection from 127.0.0.1 was refused: .*connectionsPerAddressMax.*$/)
  await heard.close()
})

test('a client that says nothing after its word is closed in time, also with half a header', async (t) => {
  const heard = await listen(t, { firstRequestTimeoutMs: 50 })
  const silent = await heard.connect()
  silent.write(word)
  const half = await heard.connect()
  half.write(Buffer.concat([word, leader.subarray(0, 4)]))
  await Promise.all([closed(silent), closed(half)])
  t.is(heard.clients.length, 0)
  await heard.close()
})

test('a connection that is reset before or after it is handed over harms nobody', async (t) => {
  const heard = await listen(t)
  const before = await heard.connect()
  before.write(word)
  before.resetAndDestroy()
  const after = await heard.connect()
  after.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'client')
  after.resetAndDestroy()
  await until(() => heard.clients[0]!.socket.closed, 'end of the client')
  t.pass()
  await heard.close()
})

// Serial: while this process is held, others' time would run out.
test.serial('connections that have come together are taken four in each turn of the loop, not one', async (t) => {
  for (const bind of ['127.0.0.1:0', '@']) {
    const { listener, clients } = await listen(t, { bind })
    const { address } = listener
    const to = bind === '@' ? { path: `\0${address.slice(1)}` } : { host: '127.0.0.1', port: address.split(':')[1] }
    const program = `
      const request = Buffer.from('${Buffer.concat([word, leader]).toString('hex')}', 'hex')
      for (let i = 0; i < 10; i++) net.connect(${JSON.stringify(to)}).unref().end(request)`
    t.is(spawnSync(process.execPath, ['-e', program]).status, 0)
    const byTurn: number[] = []
    for (let taken = 0; taken < 10; taken = clients.length) {
      await new Promise(setImmediate)
      if (clients.length > taken) byTurn.push(clients.length - taken)
    }
    t.deepEqual(byTurn, [4, 4, 2], bind)
  }
})

test('an address in use is named, and free again after close although clients are still served', async (t) => {
  const heard = await listen(t)
  const { address } = heard.listener
  t.regex(address, /^127\.0\.0\.1:\d+$/)
  await t.throwsAsync(listen(t, { bind: address }), { code: 'ADDRESS_IN_USE', message: new RegExp(address) })
  const socket = await connectTo(address)
  socket.write(Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'client')
  const waiting = await connectTo(address)
  await heard.listener.close()
  await heard.listener.close()
  await closed(waiting)
  t.false(heard.clients[0]!.socket.destroyed)
  const again = await listen(t, { bind: address })
  t.is(again.listener.address, address)
  await again.close()
  socket.destroy()
  await heard.close()
})

test('an address that is given up in this moment is waited for', async (t) => {
  const before = await listen(t)
  const after = listen(t, { bind: before.listener.address })
  // A child process that is being started by another thread holds on to the address like this, for milliseconds.
  await new Promise((resolve) => setTimeout(resolve, 30))
  await before.close()
  t.is((await after).listener.address, before.listener.address)
})

test('addresses that cannot be bound are refused', async (t) => {
  for (const bind of ['nonsense::', '192.0.2.1:0', '/no/such/dir/s'])
    await t.throwsAsync(listen(t, { bind }), { code: 'BAD_OPTION' }, bind)
})

test('paths, abstract names and IPv6 can be listened on', async (t) => {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-listen-'))
  const file = path.join(dir, 's')
  const name = `@dqlite-test-${process.pid}-${Math.random()}`
  for (const bind of [file, name, '@', '[::1]:0']) {
    const heard = await listen(t, { bind }).catch((error: Error) => {
      // A machine without IPv6.
      if (bind === '[::1]:0') return undefined
      throw error
    })
    if (heard === undefined) continue
    if (bind === '@') t.regex(heard.listener.address, /^@dqlite-/)
    else if (bind === '[::1]:0') t.regex(heard.listener.address, /^\[::1\]:\d+$/)
    else t.is(heard.listener.address, bind)
    const socket = await heard.connect()
    socket.write(connect)
    await until(() => heard.peers.length === 1, `peer on ${bind}`)
    if (bind === file) await t.throwsAsync(listen(t, { bind }), { code: 'ADDRESS_IN_USE' })
    socket.destroy()
    await heard.close()
  }
  rmSync(dir, { recursive: true })
})

test('the path of a listener that was killed can be used again', async (t) => {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-stale-'))
  const file = path.join(dir, 's')
  const script = `require('net').createServer().listen(${JSON.stringify(file)}, () => process.kill(process.pid, 'SIGKILL'))`
  spawnSync(process.execPath, ['-e', script])
  t.true(existsSync(file))
  const heard = await listen(t, { bind: file })
  const socket = await connectTo(file)
  socket.write(connect)
  await until(() => heard.peers.length === 1, 'peer')
  const gone = once(socket, 'close')
  await heard.close()
  await gone
  rmSync(dir, { recursive: true })
})

/** Both ends of a connection that somebody else accepted, as an HTTP server would. */
async function foreign(t: ExecutionContext) {
  const server = net.createServer({ allowHalfOpen: true, pauseOnConnect: true }).listen(0, '127.0.0.1')
  const accepted = once(server, 'connection') as Promise<[net.Socket]>
  await once(server, 'listening')
  const far = await connectTo(`127.0.0.1:${(server.address() as net.AddressInfo).port}`)
  const [near] = await accepted
  near.on('error', () => undefined)
  t.teardown(() => {
    far.destroy()
    near.destroy()
    server.close()
  })
  return { far, near }
}

test('without a socket of its own it takes what others accepted, with what they have read', async (t) => {
  const heard = await listen(t, { bind: false })
  t.is(heard.listener.address, '')
  const client = await foreign(t)
  const first = Buffer.concat([word, leader])
  heard.listener.accept(client.near, first.subarray(0, 11))
  client.far.write(first.subarray(11))
  await until(() => heard.clients.length === 1, 'a client')
  await until(() => heard.bytes.get(heard.clients[0]!.socket)!.equals(leader), 'its request')

  const peer = await foreign(t)
  heard.listener.accept(peer.near, Buffer.concat([connect, Buffer.from('rest')]))
  await until(() => heard.peers.length === 1, 'a peer')
  t.is(heard.peers[0]!.id, 3n)
  await until(() => heard.bytes.get(heard.peers[0]!.socket)!.equals(Buffer.from('rest')), 'its rest')
  // The other end has nothing more to say: for an HTTP server that would not be the end.
  client.far.end()
  await closed(client.near)
  t.true(client.near.destroyed)
  await heard.close()
})

test('what others accepted counts, is limited in time, and is closed after the end', async (t) => {
  const heard = await listen(t, { bind: false, connectionsMax: 1, handshakeTimeoutMs: 50 })
  const silent = await foreign(t)
  heard.listener.accept(silent.near, Buffer.alloc(0))
  await closed(silent.far)

  const one = await foreign(t)
  heard.listener.accept(one.near, Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 1, 'a client')
  const two = await foreign(t)
  heard.listener.accept(two.near, Buffer.concat([word, leader]))
  await closed(two.far)
  t.is(heard.clients.length, 1)

  // A connection that is over already is not counted for ever.
  one.far.destroy()
  await closed(one.near)
  const over = await foreign(t)
  over.near.destroy()
  await closed(over.near)
  heard.listener.accept(over.near, Buffer.alloc(0))
  const three = await foreign(t)
  heard.listener.accept(three.near, Buffer.concat([word, leader]))
  await until(() => heard.clients.length === 2, 'another client')

  await heard.close()
  const late = await foreign(t)
  heard.listener.accept(late.near, Buffer.concat([word, leader]))
  await closed(late.far)
  t.is(heard.clients.length, 2)
})

test('a file at the path of a Unix socket is not taken for a dead socket', async (t) => {
  const dir = temporaryDirectory(t)
  const bind = path.join(dir, 'app.db')
  writeFileSync(bind, 'rows')
  await t.throwsAsync(listen(t, { bind }), { code: 'ADDRESS_IN_USE' })
  t.is(readFileSync(bind, 'utf8'), 'rows')
})
