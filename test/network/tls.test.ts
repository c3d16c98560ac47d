// TLS at the door: who is let in, who is told why not, and what a handshake that never ends costs.
import test, { type ExecutionContext } from 'ava'
import { ECDH, generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import net from 'node:net'
import { type Duplex, duplexPair, PassThrough } from 'node:stream'
import { mock } from 'node:test'
import tls from 'node:tls'
import { Exchange } from '../../lib/client/exchange.js'
import { decodeResponse, encodeHandshake, encodeRequest } from '../../lib/codec/client-protocol.js'
import { MessageStream } from '../../lib/codec/message-stream.js'
import { encodeConnect } from '../../lib/codec/peer-protocol.js'
import { DqliteError } from '../../lib/errors.js'
import { Credentials } from '../../lib/network/credentials.js'
import { dial } from '../../lib/network/dial.js'
import { Listener, type ListenerOptions, type PeerConnection } from '../../lib/network/listener.js'
import { Reputation } from '../../lib/network/reputation.js'
import { TlsAcceptor } from '../../lib/network/tls-acceptor.js'
import { limitHandshakes } from '../../lib/network/tls-limits.js'
import { tlsDial, whyNotMember, whyUnauthorized } from '../../lib/network/tls.js'
import { Authority } from '../support/certificates.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { closed, connectTo, rawServer, until } from './sockets.js'

fewAtOnce()

const hourMs = 3_600_000
const authority = new Authority()
const stranger = new Authority('tests only: another authority')
const member = authority.issue({ names: ['127.0.0.1'] })
const credentials = new Credentials(member)
const secure = tlsDial(dial, credentials)
const word = encodeHandshake()
const hello = Buffer.concat([word, encodeRequest({ type: 'leader' })])

interface Heard {
  readonly listener: Listener
  readonly sockets: net.Socket[]
  readonly peers: PeerConnection[]
  readonly warnings: string[]
}

async function listen(t: ExecutionContext, options: Partial<ListenerOptions> = {}): Promise<Heard> {
  const sockets: net.Socket[] = []
  const peers: PeerConnection[] = []
  const warnings: string[] = []
  const listener = await Listener.listen({
    bind: '127.0.0.1:0',
    credentials,
    connectionsMax: 100,
    onClient: ({ socket }) => {
      sockets.push(socket)
      socket.write('served')
    },
    onPeer: (peer) => peers.push(peer),
    onWarning: (text) => warnings.push(text),
    ...options,
  })
  t.teardown(async () => {
    for (const socket of [...sockets, ...peers.map((peer) => peer.socket)]) socket.destroy()
    await listener.close()
  })
  return { listener, sockets, peers, warnings }
}

/** `closed` of sockets that may end with an error. */
const gone = (socket: net.Socket): Promise<void> => new Promise((resolve) => void socket.once('close', () => resolve()))

/** What the node answers, as a client reads it. */
async function answer(socket: net.Socket): Promise<string> {
  const stream = new MessageStream({ bodyBytesMax: 4096 })
  socket.on('error', () => undefined)
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    stream.push(chunk)
    const message = stream.next()
    if (message === undefined) continue
    const response = decodeResponse(message, {})
    return response.type === 'failure' ? `${response.code} ${response.message}` : response.type
  }
  return 'closed'
}

function connectTls(t: ExecutionContext, address: string, options: tls.ConnectionOptions): tls.TLSSocket {
  const socket = tls.connect({ host: '127.0.0.1', port: Number(address.split(':')[1]), ca: authority.cert, ...options })
  socket.on('error', () => undefined)
  t.teardown(() => socket.destroy())
  return socket
}

test('a certificate of our authority opens the door, with every byte behind the handshake', async (t) => {
  const heard = await listen(t)
  const socket = await secure(heard.listener.address, { timeoutMs: 60_000 })
  socket.write(hello)
  const [chunk] = (await once(socket, 'data')) as [Buffer]
  t.is(chunk.toString(), 'served')
  t.true(socket.authorized)
  socket.destroy()
  await until(() => heard.sockets[0]!.destroyed, 'the end')
  t.deepEqual(heard.warnings, [])
})

test('authorities from two files that each begin with a byte order mark are both trusted', async (t) => {
  const ca = [stranger, authority].map(({ cert }) => `\ufeff${cert}\n`).join('')
  const both = new Credentials({ ...member, ca })
  const { listener } = await listen(t, { credentials: both })
  const socket = await tlsDial(dial, both)(listener.address, { timeoutMs: hourMs })
  t.teardown(() => void socket.destroy())
  socket.write(hello)
  t.is(String((await once(socket, 'data'))[0]), 'served')
})

test('TLS from version 1.2 on', async (t) => {
  const { listener } = await listen(t)
  const now = connectTls(t, listener.address, { ...member, minVersion: 'TLSv1.2', maxVersion: 'TLSv1.2' })
  await once(now, 'secureConnect')
  now.write(hello)
  t.is(String((await once(now, 'data'))[0]), 'served')
  const old = connectTls(t, listener.address, {
    ...member,
    minVersion: 'TLSv1',
    maxVersion: 'TLSv1.1',
    ciphers: 'DEFAULT@SECLEVEL=0',
  })
  await gone(old)
  t.false(old.authorized)
})

test('a session is not resumed: every connection shows its certificate', async (t) => {
  const { listener } = await listen(t)
  for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
    const first = connectTls(t, listener.address, { ...member, maxVersion })
    let session = undefined as Buffer | undefined
    first.on('session', (each: Buffer) => (session = each))
    first.write(hello)
    await once(first, 'data')
    session ??= first.getSession()
    const second = connectTls(t, listener.address, { ...member, maxVersion, ...(session && { session }) })
    await once(second, 'secureConnect')
    t.false(second.isSessionReused())
  }
})

test('no certificate takes the place of the first one: renegotiation ends the connection', async (t) => {
  const heard = await listen(t)
  const socket = connectTls(t, heard.listener.address, { ...member, maxVersion: 'TLSv1.2' })
  socket.write(hello)
  await once(socket, 'data')
  socket.renegotiate({ rejectUnauthorized: false }, () => undefined)
  await gone(socket)
  await until(() => heard.sockets[0]!.destroyed, 'the end at the node')
  t.pass()
})

const unwelcome: readonly (readonly [string, () => tls.ConnectionOptions, RegExp])[] = [
  ['no certificate', () => ({}), /^23 a certificate is needed, and none was shown$/],
  [
    'a certificate of another authority',
    () => stranger.issue(),
    /^23 your certificate is not from an authority in tls\.ca$/,
  ],
  [
    'an expired certificate',
    () => authority.issue({ notAfter: new Date(Date.now() - hourMs) }),
    /^23 your certificate has expired$/,
  ],
  ['a certificate for servers only', () => authority.issue({ usages: ['server'] }), /^23 your certificate/],
]
for (const [what, shown, words] of unwelcome)
  test(`${what}: told why in the words of the protocol, and closed`, async (t) => {
    for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
      const heard = await listen(t)
      const socket = connectTls(t, heard.listener.address, { ...shown(), ca: authority.cert, maxVersion })
      socket.write(hello)
      t.regex(await answer(socket), words)
      await closed(socket)
      t.is(heard.sockets.length, 0)
      t.is(heard.warnings.length, 1)
      t.regex(heard.warnings[0]!, /a connection from 127\.0\.0\.1 was refused: /)
    }
  })

test('who has the PROXY protocol before its TLS is not said to speak plainly', async (t) => {
  const heard = await listen(t)
  const socket = await connectTo(heard.listener.address)
  socket.resume().write('PROXY TCP4 10.0.0.7 10.0.0.1 50000 9001\r\n\x16')
  await closed(socket)
  t.regex(heard.warnings.join(), /PROXY protocol/)
  t.is(socket.bytesRead, 0, 'a plain answer would tell it that we do not speak TLS')
})

test('who speaks plainly is told so, and who says nothing after it is closed in time', async (t) => {
  const heard = await listen(t, { handshakeTimeoutMs: 2000 })
  const client = await connectTo(heard.listener.address)
  client.write(hello)
  t.is(await answer(client), '23 this node speaks TLS only')
  const rude = await connectTo(heard.listener.address)
  rude.allowHalfOpen = true
  const poke = setInterval(() => rude.write(hello), 10)
  await gone(rude)
  clearInterval(poke)
  t.is(heard.sockets.length, 0)
  t.is(heard.warnings.length, 1, 'once a minute')
})

/** The address of a TLS server that is none of ours. */
async function otherServer(t: ExecutionContext, options: object): Promise<string> {
  const listener = tls.createServer({ ...options, requestCert: true, rejectUnauthorized: false }, (socket) => {
    socket.on('error', () => undefined)
    socket.resume()
  })
  listener.on('tlsClientError', () => undefined)
  listener.listen(0, '127.0.0.1')
  await once(listener, 'listening')
  t.teardown(() => listener.close())
  return `127.0.0.1:${(listener.address() as net.AddressInfo).port}`
}

test('dialling: whose certificate is not that of the address is not spoken to, and the error says why', async (t) => {
  const server = (pem: object): Promise<string> => otherServer(t, pem)
  const refuses = async (address: string, message: RegExp): Promise<void> => {
    await t.throwsAsync(secure(address, { timeoutMs: 60_000 }), { code: 'NO_CONNECTION', message })
  }
  await refuses(
    await server(authority.issue({ names: ['127.0.0.9'] })),
    /no TLS connection to 127\.0\.0\.1:\d+: its certificate is not its own: it is not valid for 127\.0\.0\.1, but for IP Address:127\.0\.0\.9/,
  )
  await refuses(await server(stranger.issue({ names: ['127.0.0.1'] })), /not from an authority in tls\.ca/)
  const old = authority.issue({ names: ['127.0.0.1'], notAfter: new Date(Date.now() - hourMs) })
  await refuses(await server(old), /its certificate has expired/)
  await refuses(
    await server(authority.issue({ names: ['127.0.0.1'], usages: ['client'] })),
    /not meant for a TLS server/,
  )
  // With a name of its own, a member need not be valid for its address.
  const named = await server(authority.issue({ names: ['dqlite'] }))
  await refuses(named, /not valid for 127/)
  const byName = tlsDial(dial, new Credentials({ ...member, serverName: 'dqlite' }))
  ;(await byName(named, { timeoutMs: 60_000 })).destroy()
})

test.serial('dialling: a certificate is what the authority signed, not one in its subject', async (t) => {
  const commonName = `\n${stranger.issue({ names: ['127.0.0.1'] }).cert}`
  const impostor = new Credentials(authority.issue({ names: ['127.0.0.9'], commonName }))
  const { listener } = await listen(t, { credentials: impostor })
  const dialled = secure(listener.address, { timeoutMs: 60_000 }).then((socket) => void socket.destroy())
  await t.throwsAsync(dialled, { message: /not valid for 127\.0\.0\.1, but for IP Address:127\.0\.0\.9/ })
})

test.serial('dialling: the environment cannot switch the check of certificates off', async (t) => {
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = '0'
  t.teardown(() => delete process.env.NODE_TLS_REJECT_UNAUTHORIZED)
  const listener = tls.createServer(stranger.issue({ names: ['127.0.0.1'] }), (socket) => {
    socket.on('error', () => undefined)
  })
  listener.on('tlsClientError', () => undefined)
  listener.listen(0, '127.0.0.1')
  await once(listener, 'listening')
  t.teardown(() => listener.close())
  const address = `127.0.0.1:${(listener.address() as net.AddressInfo).port}`
  await t.throwsAsync(secure(address, { timeoutMs: 60_000 }), { message: /not from an authority in tls\.ca/ })
})

// RFC 8446 §6.
for (const [alert, words] of [
  [42, 'bad certificate'],
  [48, 'unknown ca'],
  [116, 'certificate required'],
] as const)
  test(`who answers with the alert "${words}" is not worth another try`, async (t) => {
    const server = await rawServer((socket) => void socket.write(Uint8Array.of(21, 3, 3, 0, 2, 2, alert)))
    t.teardown(() => server.close())
    const error = await t.throwsAsync(secure(server.address, { timeoutMs: 60_000 }))
    t.like(error, { retryable: false, message: `no TLS connection to ${server.address}: it refused us: ${words}` })
  })

test('dialling who does not speak TLS fails with a sentence: who closes, who answers, and who says nothing', async (t) => {
  const plain = await listen(t)
  const noTls = await Listener.listen({
    bind: '127.0.0.1:0',
    connectionsMax: 1,
    onClient: ({ socket }) => socket.destroy(),
    onPeer: ({ socket }) => socket.destroy(),
  })
  t.teardown(() => noTls.close())
  t.truthy(plain)
  const may = /no TLS connection to .*: it closed the connection during the handshake; it may not speak TLS/
  await t.throwsAsync(secure(noTls.address, { timeoutMs: 60_000 }), { code: 'NO_CONNECTION', message: may })
  const talker = await rawServer((socket) => void socket.write('HTTP/1.1 400 Bad Request\r\n\r\n'))
  const mute = await rawServer()
  t.teardown(() => Promise.all([talker.close(), mute.close()]))
  await t.throwsAsync(secure(talker.address, { timeoutMs: 60_000 }), {
    code: 'NO_CONNECTION',
    message: /does not speak TLS/,
  })
  const connected = await connectTo(mute.address)
  await t.throwsAsync(tlsDial(() => Promise.resolve(connected), credentials)(mute.address, { timeoutMs: 100 }), {
    code: 'NO_CONNECTION',
    message: /did not finish the handshake in time/,
  })
  const abort = new AbortController()
  const aborted = secure(mute.address, { timeoutMs: 60_000, signal: abort.signal })
  await until(() => mute.sockets.length === 2, 'the second connection')
  abort.abort()
  await t.throwsAsync(aborted, { code: 'ABORTED' })
  await Promise.all(mute.sockets.map(closed))
})

test('whose certificate is not valid for the address it announces is no member', async (t) => {
  const heard = await listen(t)
  const socket = await secure(heard.listener.address, { timeoutMs: 60_000 })
  socket.write(encodeConnect(2n, '127.0.0.1:7'))
  await until(() => heard.peers.length === 1, 'peer')
  const peer = heard.peers[0]!.socket
  t.is(whyNotMember(peer, '127.0.0.1:7', credentials), undefined)
  t.regex(
    whyNotMember(peer, '10.0.0.7:7', credentials)!,
    /its certificate is not that of 10\.0\.0\.7:7: it is not valid for 10\.0\.0\.7/,
  )
  t.regex(whyNotMember(peer, '@nowhere', credentials)!, /tls\.serverName is missing/)
  t.regex(whyNotMember(peer, 'a b', credentials)!, /cannot be used/)
  t.regex(whyNotMember(new net.Socket(), '127.0.0.1:7', credentials)!, /has shown no certificate/)
  socket.destroy()
})

test.serial('a look at a certificate leaves its chain to the connection, which frees it', async (t) => {
  const acceptor = new TlsAcceptor(credentials)
  let onSecure: (socket: tls.TLSSocket) => void
  const server = await rawServer((raw) => acceptor.accept(raw, { from: undefined, onSecure, onFailed: t.fail }))
  t.teardown(() => server.close())
  for (const { cert, key } of [member, stranger.issue()]) {
    const secured = new Promise<tls.TLSSocket>((resolve) => (onSecure = resolve))
    connectTls(t, server.address, { cert: cert + stranger.cert, key })
    const socket = (await secured).on('error', () => undefined)
    t.is(whyUnauthorized(socket) === undefined, cert === member.cert)
    t.is(whyNotMember(socket, '127.0.0.1:7', credentials) === undefined, cert === member.cert)
    t.is(socket.getPeerX509Certificate()?.issuerCertificate?.subject, 'CN=tests only: another authority')
  }
})

test("within an application's own TLS, connections end when what carries that is destroyed", async (t) => {
  const acceptor = new TlsAcceptor(credentials)
  const secured: tls.TLSSocket[] = []
  const onSecure = (socket: tls.TLSSocket): number => secured.push(socket.on('error', () => undefined))
  const outer = tls.createServer(credentials.current.pem, (raw) => {
    acceptor.accept(
      raw.on('error', () => undefined),
      { from: undefined, onSecure, onFailed: t.fail },
    )
  })
  const server = await rawServer((raw) => outer.emit('connection', raw))
  t.teardown(() => server.close())
  const carrier = await connectTo(server.address)
  const twice = tlsDial(
    tlsDial(() => Promise.resolve(carrier), credentials),
    credentials,
  )
  const dialled = await twice(server.address, { timeoutMs: 60_000 })
  await until(() => secured.length > 0, 'the handshake')
  let ends = 0
  for (const socket of [dialled, secured[0]!]) socket.on('close', () => ends++)
  for (const socket of [carrier, server.sockets[0]!]) socket.destroy()
  await until(() => ends >= 2, 'both ends')
  t.is(ends, 2)
})

// Serial: the last handshake has a second, and the other tests may take the loop for longer.
test.serial('handshakes that never end are closed in time, and leave nothing', async (t) => {
  const heard = await listen(t, { handshakeTimeoutMs: 1000 })
  const begun = Buffer.from('1603010200010001fc', 'hex')
  const slow = await Promise.all(Array.from({ length: 20 }, () => connectTo(heard.listener.address)))
  for (const [i, socket] of slow.entries()) socket.write(i % 2 === 0 ? begun : begun.subarray(0, 1))
  // A reset, if the time was over before the bytes were read.
  await Promise.all(slow.map((socket) => gone(socket.resume())))
  const socket = await secure(heard.listener.address, { timeoutMs: 60_000 })
  socket.write(hello)
  await once(socket, 'data')
  socket.destroy()
  t.is(heard.sockets.length, 1)
})

test('more slow handshakes than may run at once do not keep a quick one out', async (t) => {
  const heard = await listen(t, { handshakeTimeoutMs: 600_000 })
  const begun = Buffer.from('1603010200010001fc', 'hex')
  const slow = await Promise.all(Array.from({ length: 100 }, () => connectTo(heard.listener.address)))
  for (const socket of slow) {
    socket.write(begun)
    // Only a few begin in one turn, and the quick one would pass those that wait.
    await new Promise((resolve) => setImmediate(resolve))
  }
  const socket = await secure(heard.listener.address, { timeoutMs: 60_000 })
  socket.write(hello)
  await once(socket, 'data')
  t.regex(heard.warnings[0]!, /its TLS handshake failed/)
  for (const each of [...slow, socket]) each.destroy()
})

test.serial('who hangs up in a handshake has not failed, unless it had taken long', async (t) => {
  const server = await rawServer((raw) => raw.pause())
  t.teardown(() => server.close())
  const acceptor = new TlsAcceptor(credentials)
  const failures: string[] = []
  for (const [i, ms] of [0, 1000].entries()) {
    const socket = await connectTo(server.address)
    await until(() => server.sockets.length > i, 'it')
    const raw = server.sockets[i]!
    mock.timers.enable({ apis: ['setTimeout'] })
    acceptor.accept(raw, {
      from: undefined,
      onSecure: () => t.fail(),
      onFailed: (why) => failures.push(`${ms}: ${why}`),
    })
    mock.timers.tick(ms)
    socket.destroy()
    await gone(raw)
    mock.timers.reset()
  }
  await until(() => failures.length > 0, 'a failure')
  t.deepEqual(failures, ['1000: it took too long'])
})

/** How many of `slow` handshakes end at once when `coming` more are accepted in one turn. */
async function givingWay(t: ExecutionContext, slow: number, coming: number): Promise<number> {
  const server = await rawServer((raw) => raw.pause())
  t.teardown(() => server.close())
  await Promise.all(Array.from({ length: slow + coming }, () => connectTo(server.address)))
  await until(() => server.sockets.length === slow + coming, 'all')
  const acceptor = new TlsAcceptor(credentials)
  const accept = (raw: net.Socket): void =>
    acceptor.accept(raw, { from: undefined, onSecure: () => undefined, onFailed: () => undefined })
  mock.timers.enable({ apis: ['setTimeout'] })
  for (const raw of server.sockets.slice(0, slow)) {
    accept(raw)
    await new Promise((resolve) => setImmediate(resolve))
  }
  mock.timers.tick(1000)
  mock.timers.reset()
  server.sockets.slice(slow).forEach(accept)
  return server.sockets.filter((raw) => raw.destroyed).length
}

test.serial('for each of those who come in one turn another slow handshake gives way', async (t) => {
  t.is(await givingWay(t, 64, 3), 3)
})

test.serial('so it does while the last lanes are free, for those who come too many for them', async (t) => {
  t.is(await givingWay(t, 59, 11), 6)
})

for (const [which, localAddress] of [
  ['another', '127.0.0.2'],
  ['the same', '127.0.0.1'],
] as const)
  test.serial(`who comes from ${which} address does not wait behind all the slow handshakes of one`, async (t) => {
    const heard = await listen(t, { handshakeTimeoutMs: 600_000 })
    const port = Number(heard.listener.address.split(':')[1])
    const slow: net.Socket[] = []
    t.teardown(() => slow.forEach((socket) => socket.destroy()))
    while (slow.length < 800) {
      const socket = net.connect({ host: '127.0.0.1', port, localAddress })
      slow.push(socket.on('error', () => undefined).resume())
      await new Promise((resolve) => socket.write(Buffer.from('1603010200010001fc', 'hex'), resolve))
    }
    const ended = (): number => slow.filter((socket) => socket.destroyed).length
    const before = ended()
    const socket = await secure(heard.listener.address, { timeoutMs: 60_000 })
    socket.destroy()
    t.true(ended() - before < (slow.length - before) / 2, `${ended() - before} had to give way first`)
  })

test.serial('the last of a crowd does not wait for all before it, who may have given up', async (t) => {
  const { listener } = await listen(t)
  const port = Number(listener.address.split(':')[1])
  // Each is answered, by the end of its connection, as soon as it has its turn.
  const serverHello = Buffer.from('160301000402000000', 'hex')
  const crowd = Array.from({ length: 120 }, () => net.connect({ host: '127.0.0.1', port }))
  t.teardown(() => crowd.forEach((socket) => socket.destroy()))
  for (const socket of crowd)
    socket
      .on('error', () => undefined)
      .resume()
      .write(serverHello)
  await gone(crowd.at(-1)!)
  const served = crowd.filter((socket) => socket.destroyed).length
  t.true(served < 90, `${served} were served by then`)
})

/** An acceptor whose timers stand still, and which is told where each connection comes from, and how much it has sent. */
function standingDoor(t: ExecutionContext, bytesRead = 0) {
  mock.timers.enable({ apis: ['setTimeout'] })
  t.teardown(() => mock.timers.reset())
  const acceptor = new TlsAcceptor(credentials)
  const ended: string[] = []
  const accept = (from: string) => {
    const [near, far] = duplexPair()
    const { promise: over, resolve } = Promise.withResolvers<void>()
    const end = (): void => resolve(void ended.push(from))
    acceptor.accept(Object.assign(far, { bytesRead }) as net.Socket, { from, onSecure: end, onFailed: end })
    t.teardown(() => [near, far].forEach((each) => each.destroy()))
    return { near, far, over }
  }
  /** Resolves when its handshake is over, with a certificate or without. */
  const knock = (from: string, shown: tls.ConnectionOptions = {}): Promise<void> => {
    const { near, over } = accept(from)
    tls.connect({ socket: near, host: '127.0.0.1', ca: authority.cert, ...shown }).on('error', () => undefined)
    return over
  }
  const knockInVain = async (from: string, count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await knock(from)
  }
  return { accept, knock, knockInVain, ended }
}

const certified = { cert: member.cert, key: member.key }

test.serial(
  'addresses from which nobody is welcome take turns, with pauses, and keep nobody else waiting',
  async (t) => {
    const { knock, knockInVain, ended } = standingDoor(t)
    await knockInVain('flood', 63)
    await knockInVain('mended', 65)
    mock.timers.tick(5)
    await knockInVain('mended', 1)
    await knockInVain('flood', 1)
    ended.length = 0
    const mended = knock('mended', certified)
    const flood = Array.from({ length: 10 }, () => knock('flood'))
    await knockInVain('other', 5)
    t.deepEqual(new Set(ended), new Set(['other']))
    mock.timers.tick(5)
    await Promise.race([mended, ...flood])
    await knockInVain('mended', 70)
    t.false(ended.includes('flood'), 'who was welcome is not suspect again')
    mock.timers.tick(5)
    await Promise.race(flood)
    await knockInVain('other', 5)
    t.is(ended.filter((from) => from === 'flood').length, 1)
  },
)

test.serial('the more a suspect has shown, the longer the pause', async (t) => {
  const { knock, knockInVain, ended } = standingDoor(t, 30 * 1024)
  await knockInVain('flood', 64)
  const next = knock('flood')
  mock.timers.tick(44)
  await knockInVain('other', 5)
  t.is(ended.length, 69)
  mock.timers.tick(1)
  await next
})

test.serial('but padding does not lock all suspects out', async (t) => {
  const { knock, knockInVain } = standingDoor(t, 40 * 1024 * 1024)
  await knockInVain('flood', 64)
  const mended = knock('flood', certified)
  mock.timers.tick(72)
  await t.notThrowsAsync(mended)
})

test.serial('nor do many handshakes that end at once', async (t) => {
  const { accept, knock } = standingDoor(t, 40 * 1024)
  const stalled = Array.from({ length: 64 }, () => accept('flood'))
  for (let turn = 0; turn < 16; turn++) await new Promise(setImmediate)
  for (const { near } of stalled) near.write('no greeting of TLS')
  await Promise.all(stalled.map(({ over }) => over))
  const mended = knock('flood', certified)
  for (const ms of [60, 2000]) mock.timers.tick(ms)
  await t.notThrowsAsync(mended)
})

for (const [who, from] of [
  ['has been welcome', 'known'],
  ['has not yet tried in vain', 'new'],
] as const)
  test.serial(`an address that ${who} does not wait behind those that come later`, async (t) => {
    const { accept, knock, knockInVain, ended } = standingDoor(t)
    await knock('known', certified)
    const others = Array.from({ length: 20 }, (_, i) => `other ${i}`)
    if (from === 'new') for (const other of others) await knockInVain(other, 1)
    const stalled: Duplex[] = []
    while (stalled.length < 64) {
      stalled.push(accept(`stalled ${stalled.length}`).far)
      await new Promise(setImmediate)
    }
    ended.length = 0
    const all = [knock(from, certified), ...others.map((other) => knock(other))]
    stalled[0]!.destroy()
    await Promise.all(all)
    t.is(ended[0], from)
  })

test.serial('stalled handshakes through two welcome addresses do not come before a new one', async (t) => {
  const { accept, knock, ended } = standingDoor(t)
  for (const proxy of ['proxy 0', 'proxy 1']) await knock(proxy, certified)
  const stalled: Duplex[] = []
  while (stalled.length < 80) {
    stalled.push(accept(`proxy ${stalled.length % 2}`).far)
    await new Promise(setImmediate)
  }
  const newcomer = knock('new', certified)
  stalled[0]!.destroy()
  await newcomer
  t.is(ended.at(-1), 'new')
})

for (const [count, verdict, loser] of [
  [5, 'are taken for a pool', 5],
  [6, 'are taken for a flood', 0],
] as const)
  test.serial(`where all twenty places are taken, ${count} of a welcome address ${verdict}`, async (t) => {
    const { listener } = await listen(t, { arrivalsMax: 20, handshakeTimeoutMs: 600_000 })
    const first = await secure(listener.address, { timeoutMs: 60_000 })
    first.write(hello)
    await once(first, 'data')
    first.destroy()
    const port = Number(listener.address.split(':')[1])
    const silent = async (localAddress: string): Promise<net.Socket> => {
      const socket = net.connect({ host: '127.0.0.1', port, localAddress })
      t.teardown(() => socket.destroy())
      await once(socket, 'connect')
      return socket.on('error', () => undefined).resume()
    }
    const all: net.Socket[] = []
    for (let i = 0; i < 21; i++) all.push(await silent(i < count ? '127.0.0.1' : `127.0.1.${i}`))
    await until(() => all.some((socket) => socket.destroyed), 'one to give up its place')
    t.is(
      all.findIndex((socket) => socket.destroyed),
      loser,
    )
  })

test.serial('a slow handshake does not give way to suspects who only wait for their pause to end', async (t) => {
  const { accept, knock, knockInVain } = standingDoor(t)
  const slow = accept('far away')
  await knockInVain('flood', 65)
  for (let i = 0; i < 100; i++) void knock('flood')
  mock.timers.tick(1000)
  void knock('flood')
  t.false(slow.far.destroyed)
})

test('strangers from many addresses are forgotten, and do not push out who was welcome', (t) => {
  const reputation = new Reputation()
  reputation.onWelcome('known')
  for (let i = 0; i < 5000; i++) reputation.onBegun(`stranger ${i}`)
  for (const from of ['known', undefined]) reputation.onBegun(from)
  t.deepEqual(
    ['known', undefined, 'stranger 0', 'stranger 4999'].map((from) => reputation.vainTriesOf(from)),
    [0, 0, 0, 1],
  )
})

test('connections that are reset or closed at any point of a handshake harm nobody', async (t) => {
  const heard = await listen(t)
  const begun = Buffer.from('1603010200010001fc', 'hex')
  for (let i = 0; i < 150; i++) {
    const socket = await connectTo(heard.listener.address)
    if (i % 3 > 0) socket.write(begun.subarray(0, i % 9))
    if (i % 5 === 0) await new Promise((resolve) => setImmediate(resolve))
    if (i % 2 === 0) socket.resetAndDestroy()
    else socket.destroy()
  }
  const socket = await secure(heard.listener.address, { timeoutMs: 60_000 })
  socket.write(hello)
  await once(socket, 'data')
  socket.destroy()
  t.pass()
})

test('closing ends handshakes, refused connections and those that wait', async (t) => {
  const heard = await listen(t)
  const sockets = await Promise.all(Array.from({ length: 80 }, () => connectTo(heard.listener.address)))
  for (const [i, socket] of sockets.entries()) socket.write(i % 8 === 0 ? hello : Buffer.from([0x16, 3, 1]))
  await until(() => heard.warnings.length > 0, 'all have arrived, or will')
  await heard.listener.close()
  await Promise.all(sockets.map(closed))
  t.pass()
})

test('what an application accepted carries TLS, the bytes it has read already included', async (t) => {
  const heard = await listen(t, { bind: false })
  const front = await rawServer((raw) => {
    raw.once('data', (chunk: Buffer) => {
      raw.pause()
      heard.listener.accept(raw, chunk)
    })
  })
  t.teardown(() => front.close())
  const socket = await secure(front.address, { timeoutMs: 60_000 })
  socket.write(hello)
  t.is(String((await once(socket, 'data'))[0]), 'served')
  socket.destroy()
})

test("a stranger's chain is checked no further than to its first fault: the rest could take a second", async (t) => {
  const { listener } = await listen(t)
  // Times are looked at with the signatures, one certificate after the other.
  const { cert, key } = stranger.issue({ notAfter: new Date(Date.now() - hourMs) })
  for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
    const socket = connectTls(t, listener.address, { cert: cert + stranger.cert, key, maxVersion })
    t.is(await answer(socket), '23 your certificate is not from an authority in tls.ca')
  }
})

/** With so many bytes of names. */
const largeOf = (issuer: Authority, bytes: number): tls.ConnectionOptions => {
  const { cert, key } = issuer.issue({
    names: ['127.0.0.1', ...Array.from({ length: bytes / 64 }, () => 'a'.repeat(62))],
  })
  return { cert, key }
}

test('certificates of 31 KiB are taken, those of 32 are not looked at', async (t) => {
  const heard = await listen(t)
  const welcome = connectTls(t, heard.listener.address, largeOf(authority, 31 * 1024))
  welcome.write(hello)
  t.is(String((await once(welcome, 'data'))[0]), 'served')
  connectTls(t, heard.listener.address, largeOf(authority, 32 * 1024)).write(hello)
  await until(() => heard.warnings.length + heard.sockets.length > 1, 'a verdict')
  t.regex(heard.warnings.join(), /handshake failed: its certificates have more than 32768 bytes/)
})

const spki = { type: 'spki', format: 'der' } as const
function compressedKey(): Buffer {
  const point = generateKeyPairSync('ec', { namedCurve: 'P-256' }).publicKey.export(spki).subarray(-65)
  const head = '3039301306072a8648ce3d020106082a8648ce3d030107032200'
  return Buffer.from(head + ECDH.convertKey(point, 'prime256v1', undefined, 'hex', 'compressed'), 'hex')
}
const keys: readonly (readonly [string, boolean, () => Uint8Array])[] = [
  ['a compressed point', false, compressedKey],
  [
    'a curve without a name',
    false,
    () => generateKeyPairSync('ec', { namedCurve: 'P-256', paramEncoding: 'explicit' }).publicKey.export(spki),
  ],
  ['P-521', true, () => generateKeyPairSync('ec', { namedCurve: 'P-521' }).publicKey.export(spki)],
  ['RSA', true, () => generateKeyPairSync('rsa', { modulusLength: 2048 }).publicKey.export(spki)],
  [
    'RSA-PSS',
    true,
    () => generateKeyPairSync('rsa-pss', { modulusLength: 2048, hashAlgorithm: 'sha256' }).publicKey.export(spki),
  ],
  ['Ed25519', true, () => generateKeyPairSync('ed25519').publicKey.export(spki)],
  ['ML-DSA', true, () => generateKeyPairSync('ml-dsa-87').publicKey.export(spki)],
]
for (const [what, isRead, keyOf] of keys)
  test(`a chain with a key of ${what} is ${isRead ? 'read' : 'not read: that could take seconds'}`, async (t) => {
    const { cert, key } = member
    const more = new Authority('tests only: shown', undefined, { shownKey: keyOf() }).cert
    for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
      const heard = await listen(t)
      connectTls(t, heard.listener.address, { cert: cert + more, key, maxVersion }).write(hello)
      await until(() => heard.warnings.length + heard.sockets.length > 0, 'a verdict')
      t.regex(
        heard.warnings.join(),
        isRead ? /^$/ : /a key in its certificates is compressed or of a curve without a name/,
      )
    }
  })

test('who answers at an address has such limits, too, and does not choose the numbers of a key exchange', async (t) => {
  const refuses = async (options: object, message: RegExp): Promise<void> => {
    const address = await otherServer(t, options)
    await t.throwsAsync(secure(address, { timeoutMs: 60_000 }), { code: 'NO_CONNECTION', message })
  }
  const expired = stranger.issue({ notAfter: new Date(Date.now() - hourMs) })
  const dear = new Authority('tests only: shown', undefined, { shownKey: compressedKey() }).cert
  for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
    await refuses({ cert: expired.cert + stranger.cert, key: expired.key, maxVersion }, /not from an authority/)
    await refuses({ cert: member.cert + dear, key: member.key, maxVersion }, /a key in its certificates is compressed/)
  }
  const ciphers = 'DHE-RSA-AES128-GCM-SHA256'
  const withRsa = authority.issue({ names: ['127.0.0.1'], rsaBits: 2048 })
  await refuses({ ...withRsa, maxVersion: 'TLSv1.2', ciphers, dhparam: 'auto' }, /it refused us: handshake failure/)
})

test('a server may show certificates of 99 KiB, and not of 100', async (t) => {
  const dialled = async (bytes: number): Promise<tls.TLSSocket> =>
    secure(await otherServer(t, largeOf(authority, bytes)), { timeoutMs: 60_000 })
  const socket = await dialled(99 * 1024)
  t.true(socket.authorized)
  socket.destroy()
  await t.throwsAsync(dialled(100 * 1024), { code: 'NO_CONNECTION', message: /102400 if it was dialled/ })
})

test('a server may name hundreds of authorities', async (t) => {
  const many = Array.from({ length: 500 }, (_, i) => new Authority(`tests only: ${i}`.padEnd(60, 'x')).cert)
  const socket = await secure(await otherServer(t, { ...member, ca: [member.ca, ...many] }), { timeoutMs: 60_000 })
  t.true(socket.authorized)
  socket.destroy()
})

test.serial('a process that allows only the suites of TLS 1.3 can dial', async (t) => {
  const usual = tls.DEFAULT_CIPHERS
  Reflect.set(tls, 'DEFAULT_CIPHERS', 'TLS_AES_256_GCM_SHA384:TLS_AES_128_GCM_SHA256')
  t.teardown(() => Reflect.set(tls, 'DEFAULT_CIPHERS', usual))
  const socket = await tlsDial(dial, new Credentials(member))(await otherServer(t, member), { timeoutMs: 60_000 })
  t.is(socket.getProtocol(), 'TLSv1.3')
  socket.destroy()
})

test('a server that would compress its certificates is not asked to', async (t) => {
  const compressing = { ...member, certificateCompression: ['zlib', 'brotli', 'zstd'] as const }
  // Node asks for none unless it is told to; that may change.
  const secureContext = tls.createSecureContext(compressing)
  limitHandshakes(secureContext, 'dialling')
  const socket = connectTls(t, await otherServer(t, compressing), { secureContext })
  await once(socket, 'secureConnect')
  t.true(socket.authorized)
})

test('a greeting of more than 16 KiB is not read', async (t) => {
  for (const [count, served] of [
    [50, 1],
    [70, 0],
  ] as const) {
    const heard = await listen(t)
    const ALPNProtocols = Array.from({ length: count }, (_, i) => String(i).padEnd(250, 'x'))
    connectTls(t, heard.listener.address, { ...member, ALPNProtocols }).write(hello)
    await until(() => heard.warnings.length + heard.sockets.length > 0, 'a verdict')
    t.is(heard.sockets.length, served)
  }
})

test('who is refused is not waited for, if what he has shown takes much memory', async (t) => {
  const { listener } = await listen(t, { bind: false, handshakeTimeoutMs: hourMs })
  const accepted: net.Socket[] = []
  const server = await rawServer((raw) => {
    accepted.push(raw)
    listener.accept(raw, new Uint8Array())
  })
  t.teardown(() => server.close())
  for (const bytes of [64, 16 * 1024]) {
    const socket = connectTls(t, server.address, { ...largeOf(stranger, bytes), allowHalfOpen: true } as object)
    await once(socket.resume(), 'end')
  }
  await until(() => accepted[1]!.destroyed, 'the end of the large one')
  t.false(accepted[0]!.destroyed)
})

test('only an alert of a handshake, before any answer, says that nothing was done', async (t) => {
  const fate = async (alert: string, { hasAnswered = false } = {}) => {
    const wire = new PassThrough()
    const exchange = new Exchange('there', wire, { messageBytesMax: 1024 })
    const answer = exchange.receive()
    if (hasAnswered) wire.emit('data', Buffer.alloc(1))
    wire.emit('error', Object.assign(new Error(alert), { code: `ERR_SSL_${alert}` }))
    const { code, outcome, retryable } = await t.throwsAsync(answer, { instanceOf: DqliteError })
    return [code, outcome, retryable]
  }
  const [refused, lost] = [
    ['NO_CONNECTION', 'none', false],
    ['CONNECTION_LOST', 'unknown', false],
  ]
  t.deepEqual(await fate('TLSV13_ALERT_CERTIFICATE_REQUIRED'), refused)
  t.deepEqual(await fate('TLSV1_ALERT_DECRYPT_ERROR'), refused)
  t.deepEqual(await fate('SSL/TLS_ALERT_BAD_RECORD_MAC'), lost)
  t.deepEqual(await fate('SSL/TLS_ALERT_HANDSHAKE_FAILURE', { hasAnswered: true }), lost)
})
