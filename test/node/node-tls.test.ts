// Clusters with mutual TLS: they replicate, know their members by their certificates, and change certificates while they run.
import { once } from 'node:events'
import { readdirSync, statSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import tls from 'node:tls'
import test, { type ExecutionContext } from 'ava'
import { fewAtOnce } from '../support/few-at-once.js'
import { temporaryDirectory } from '../support/temporary.js'

import { freePorts } from '../../lib/cli/node-process.js'
import { encodeConnect, encodeMessage } from '../../lib/codec/peer-protocol.js'
import { connect, Node, type NodeOptions, type TlsOptions } from '../../lib/index.js'
import { closed } from '../network/sockets.js'
import { Authority } from '../support/certificates.js'
import { until } from '../support/wire.js'

fewAtOnce()

const authority = new Authority()
const memberTls = authority.issue({ names: ['127.0.0.1'] })
/** Good for clients, and for no member. */
const clientTls = authority.issue({ usages: ['client'] })

interface Cluster {
  readonly nodes: readonly Node[]
  readonly addresses: readonly string[]
  readonly warnings: readonly string[]
  readonly dir: string
}

/** The first has founded the cluster; the others are to be added. */
async function start(
  t: ExecutionContext,
  size: number,
  options: Partial<NodeOptions> | ((id: number) => Partial<NodeOptions>) = {},
): Promise<Cluster> {
  const dir = temporaryDirectory(t)
  const warnings: string[] = []
  const nodes: Node[] = []
  const addresses = (await freePorts(size)).map((port) => `127.0.0.1:${port}`)
  t.teardown(() => Promise.all(nodes.map((node) => node.close())))
  for (const [i, address] of addresses.entries())
    nodes.push(
      await Node.start({
        id: i + 1,
        address,
        dir: path.join(dir, String(i + 1)),
        networkLatencyNs: 20_000_000,
        tls: memberTls,
        onWarning: (text) => warnings.push(text),
        ...(typeof options === 'function' ? options(i + 1) : options),
      }),
    )
  return { nodes, addresses, warnings, dir }
}

test('a member whose certificate is ending warns, and tells whoever asks for its metrics', async (t) => {
  const notAfter = new Date(Date.now() + 3_600_000)
  const { addresses, warnings } = await start(t, 1, { tls: authority.issue({ names: ['127.0.0.1'], notAfter }) })
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  const { certificate } = (await db.metrics())!
  t.true(certificate!.isEnding && certificate!.leftMs > 0 && certificate!.leftMs <= 3_600_000)
  t.regex(warnings.join('\n'), /^the certificate ".*" expires on .*: renew it$/)
})

test('three nodes with TLS replicate, send a snapshot and fail over', async (t) => {
  const limits = { snapshotThreshold: 16, snapshotTrailing: 16 }
  const { nodes, addresses, warnings } = await start(t, 3, { limits, networkLatencyNs: 400_000_000 })
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  await db.add({ id: 2n, address: addresses[1]! })
  await db.exec('CREATE TABLE t (x)')
  for (let i = 0; i < 40; i++) await db.exec('INSERT INTO t VALUES (randomblob(100000))')
  // 4 MB as a snapshot: larger than every buffer on the way.
  await db.add({ id: 3n, address: addresses[2]! })
  const leader = (await db.leader()).id
  await nodes.find(({ id }) => id === leader)!.close()
  await db.exec('INSERT INTO t VALUES (1)', [], { idempotent: true })
  t.true((await db.query<{ n: number }>('SELECT count(*) AS n FROM t'))[0]!.n >= 41)
  t.deepEqual(warnings, [])
})

test('certificates of one name for all members, as go-dqlite has them', async (t) => {
  const shared = { ...authority.issue({ names: ['cluster.example'] }), serverName: 'cluster.example' }
  const { nodes, addresses } = await start(t, 2, { tls: shared })
  await using db = await connect({ addresses, database: 'app', tls: shared })
  await db.add({ id: 2n, address: addresses[1]! })
  await db.exec('CREATE TABLE t (x)')
  await until(() => nodes[1]!.status.lastApplied === nodes[0]!.status.lastApplied)
  t.is((await db.members()).length, 2)
})

test('a client that is not welcome hears why at once, whatever its time limit', async (t) => {
  const { addresses } = await start(t, 1)
  const stranger = new Authority('tests only: somebody')
  const theirs = stranger.issue()
  const attempt = async (tls: TlsOptions | undefined, message: RegExp): Promise<void> => {
    await t.throwsAsync(connect({ addresses, database: 'app', timeoutMs: 600_000, ...(tls && { tls }) }), {
      code: 'NO_LEADER',
      message,
    })
  }
  await attempt(undefined, /this node speaks TLS only/)
  // Each trusts the other's authority, or does not.
  await attempt({ ...theirs, ca: authority.cert }, /your certificate is not from an authority in tls\.ca/)
  await attempt({ ...clientTls, ca: stranger.cert }, /its certificate is not from an authority in tls\.ca/)
  await attempt({ ...clientTls, serverName: 'other.example' }, /not valid for other\.example, but for IP Address:127/)
})

test('a client with TLS hears that a node has none', async (t) => {
  const dir = temporaryDirectory(t)
  const node = await Node.start({ id: 1, address: '127.0.0.1:0', bind: '127.0.0.1:0', dir })
  t.teardown(() => node.close())
  await t.throwsAsync(connect({ addresses: [node.bindAddress!], database: 'app', tls: clientTls, timeoutMs: 5000 }), {
    code: 'NO_LEADER',
    message: /during the handshake; it may not speak TLS/,
  })
})

test("a client's certificate does not make a member, as the first message or as a later one", async (t) => {
  const { nodes, addresses, warnings } = await start(t, 1)
  const port = Number(addresses[0]!.split(':')[1])
  const announce = encodeConnect(2n, '127.0.0.1:7')
  const leaderRequest = Buffer.from('0100000000000000 0000000000000000'.replaceAll(' ', ''), 'hex')
  for (const bytes of [announce, Buffer.concat([announce.subarray(0, 8), leaderRequest, announce.subarray(8)])]) {
    const socket = tls.connect({ host: '127.0.0.1', port, ...clientTls })
    socket.on('error', () => undefined)
    await once(socket, 'secureConnect')
    socket.write(bytes)
    await closed(socket)
  }
  t.is(warnings.length, 1, 'once a minute')
  t.regex(warnings[0]!, /server 2 at 127\.0\.0\.1:7 was refused: its certificate is not that of 127\.0\.0\.1:7/)
  t.is(nodes[0]!.status.servers.length, 1)
})

/** Until the node at `to` hangs up. */
async function announce(to: string, pem: typeof clientTls, id: bigint, address: string): Promise<void> {
  const socket = tls.connect({ host: '127.0.0.1', port: Number(to.split(':')[1]), ...pem })
  socket.on('error', () => undefined)
  await once(socket, 'secureConnect')
  socket.end(encodeConnect(id, address))
  await closed(socket)
}

test('a certificate for clients only makes no member, whatever it names', async (t) => {
  const { addresses, warnings } = await start(t, 1)
  await announce(addresses[0]!, authority.issue({ names: ['127.0.0.1'], usages: ['client'] }), 2n, '127.0.0.1:7')
  t.regex(warnings.join(), /server 2 .* refused: its certificate is not meant for a TLS server/)
})

test('the certificate of another host speaks neither as a member nor as a new one', async (t) => {
  const { nodes, addresses, warnings } = await start(t, 2, { networkLatencyNs: 200_000_000 })
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  await db.add({ id: 2n, address: addresses[1]! })
  await until(() => nodes[1]!.status.servers.length === 2)
  const app = authority.issue({ names: ['app.example'] })
  for (const [to, id] of [
    [0, 2n],
    [0, 9n],
    [1, 1n],
    [1, 8n],
  ] as const) {
    await announce(addresses[to]!, app, id, 'app.example:1')
    t.regex(warnings.join(), new RegExp(`server ${id} at app.example:1 was refused: its certificate`))
  }
})

/** A connection that the node at `to` has accepted. What is returned says a far higher term on it, and hangs up. */
async function admitted(to: string, pem: typeof clientTls, id: bigint, address: string): Promise<() => Promise<void>> {
  const open = async (): Promise<tls.TLSSocket> => {
    const socket = tls.connect({ host: '127.0.0.1', port: Number(to.split(':')[1]), ...pem })
    socket.on('error', () => undefined).resume()
    await once(socket, 'secureConnect')
    socket.write(encodeConnect(id, address))
    return socket
  }
  // Nothing says that a connection is accepted but the end of the one that it replaces.
  const sockets = [await open(), await open()]
  await Promise.race(sockets.map(closed))
  const socket = sockets.find(({ destroyed }) => !destroyed)!
  return async () => {
    const deposing = { type: 'appendEntriesResult', term: 1000, rejected: 0, lastLogIndex: 0, features: 0 } as const
    socket.end(Buffer.concat(encodeMessage(deposing, id)))
    await closed(socket)
  }
}

test('who was believed while no leader was known is not heard once there is one', async (t) => {
  const { nodes, addresses, warnings } = await start(t, 2, { networkLatencyNs: 200_000_000 })
  const depose = await admitted(addresses[1]!, authority.issue({ names: ['app.example'] }), 9n, 'app.example:1')
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  await db.add({ id: 2n, address: addresses[1]! })
  await until(() => nodes[1]!.status.servers.length === 2)
  await depose()
  t.is(nodes[1]!.status.term, 1)
  t.regex(warnings.join(), /server 9 at app.example:1 was refused: its certificate is not that of any member/)
})

test('a member that has been removed is not heard on the connection that it had', async (t) => {
  const { nodes, addresses, warnings } = await start(t, 2, { networkLatencyNs: 200_000_000 })
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  await db.add({ id: 2n, address: addresses[1]! })
  await db.add({ id: 3n, address: '127.0.0.2:1', role: 'spare' })
  await until(() => nodes[1]!.status.servers.length === 3)
  const depose = await admitted(addresses[1]!, authority.issue({ names: ['127.0.0.2'] }), 3n, '127.0.0.2:1')
  await db.remove(3n)
  await until(() => nodes[1]!.status.servers.length === 2)
  await depose()
  t.is(nodes[1]!.status.term, 1)
  t.regex(warnings.join(), /server 3 at 127.0.0.2:1 was refused: its certificate is not that of any member/)
})

test('a leader that removes itself is heard until that is committed', async (t) => {
  const address = `127.0.0.2:${(await freePorts(1))[0]}`
  const elsewhere = { address, tls: authority.issue({ names: ['127.0.0.2'] }) }
  const { nodes, addresses } = await start(t, 3, (id) => (id === 1 ? elsewhere : {}))
  await using db = await connect({ addresses: [address, ...addresses], database: 'app', tls: clientTls })
  await db.add({ id: 2n, address: addresses[1]! })
  await db.add({ id: 3n, address: addresses[2]! })
  await db.remove(1n)
  await db.exec('CREATE TABLE IF NOT EXISTS t (x)', [], { idempotent: true })
  t.is(nodes[1]!.status.servers.length, 2)
})

for (const [what, id] of [
  ['moved', 2n],
  ['joined', 4n],
] as const)
  test(`a member that has heard nothing for a while follows a leader that has ${what} meanwhile`, async (t) => {
    const { nodes, addresses, dir } = await start(t, 3)
    const address = `127.0.0.2:${(await freePorts(1))[0]}`
    await using db = await connect({ addresses: [addresses[0]!, address], database: 'app', tls: clientTls })
    await db.add({ id: 2n, address: addresses[1]!, role: 'spare' })
    await db.add({ id: 3n, address: addresses[2]!, role: 'standby' })
    await until(() => nodes[2]!.status.servers.length === 3)
    // A spare is told nothing.
    await db.assign(3n, 'spare')
    await nodes[1]!.close()
    await db.remove(2n)
    const elsewhere = await Node.start({
      id,
      address,
      dir: path.join(dir, String(id)),
      networkLatencyNs: 20_000_000,
      tls: authority.issue({ names: ['127.0.0.2'] }),
    })
    t.teardown(() => elsewhere.close())
    await db.add({ id, address })
    await db.transfer(id)
    const knowsIt = (): boolean => nodes[2]!.status.servers.some((each) => each.address === address)
    t.false(knowsIt())
    await db.assign(3n, 'voter')
    await until(knowsIt)
  })

test('a member whose host has the certificate of another is not spoken to', async (t) => {
  const { addresses, warnings, nodes } = await start(t, 1)
  const elsewhere = authority.issue({ names: ['127.0.0.9'] })
  let bytes = 0
  const impostor = tls.createServer({ ...elsewhere, requestCert: true }, (socket) => {
    socket.on('data', (chunk: Buffer) => (bytes += chunk.length))
    socket.on('error', () => undefined)
  })
  impostor.on('tlsClientError', () => undefined)
  const [port] = await freePorts(1)
  let visits = 0
  impostor.on('connection', () => visits++)
  impostor.listen(port, '127.0.0.1')
  await once(impostor, 'listening')
  t.teardown(() => impostor.close())
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  await db.add({ id: 2n, address: `127.0.0.1:${port}`, role: 'standby' })
  await until(() => visits > 2)
  t.is(bytes, 0)
  t.is(nodes[0]!.status.servers.length, 2)
  t.deepEqual(warnings, [])
})

test('certificates change under running writes: nothing fails, and new connections show the new one', async (t) => {
  const dir = temporaryDirectory(t)
  const files = { cert: path.join(dir, 'crt'), key: path.join(dir, 'key'), ca: path.join(dir, 'ca') }
  const write = (pem: { cert: string; key: string; ca: string }): void => {
    for (const name of ['cert', 'key', 'ca'] as const) writeFileSync(files[name], pem[name], { mode: 0o600 })
  }
  write(memberTls)
  const { nodes, addresses } = await start(t, 3, { tls: files })
  await using db = await connect({ addresses, database: 'app', tls: { ...clientTls, ca: files.ca } })
  await db.add({ id: 2n, address: addresses[1]! })
  await db.add({ id: 3n, address: addresses[2]! })
  await db.exec('CREATE TABLE t (x INTEGER PRIMARY KEY)')
  let written = 0
  let isOver = false
  const writers = Array.from({ length: 4 }, async () => {
    while (!isOver) {
      await db.exec('INSERT INTO t DEFAULT VALUES')
      written++
    }
  })
  const shown = async (address: string): Promise<string | undefined> => {
    const socket = tls.connect({ host: '127.0.0.1', port: Number(address.split(':')[1]), ...clientTls })
    await once(socket, 'secureConnect')
    const serial = socket.getPeerX509Certificate()?.serialNumber
    socket.destroy()
    return serial
  }
  await until(() => written > 20)
  const before = await shown(addresses[0]!)
  const next = authority.issue({ names: ['127.0.0.1'] })
  write(next)
  for (const node of nodes) node.reloadTls()
  db.reloadTls()
  const so = written
  await until(() => written > so + 20)
  for (const address of addresses) t.not(await shown(address), before)

  // What cannot be used is refused, and changes nothing.
  const now = await shown(addresses[1]!)
  writeFileSync(files.cert, 'no certificate')
  t.throws(() => nodes[1]!.reloadTls(), { code: 'BAD_OPTION', message: /tls\.cert holds no certificate/ })
  t.is(await shown(addresses[1]!), now)
  write(next)

  // Members find each other again with the new one.
  const leader = (await db.leader()).id
  isOver = true
  await Promise.all(writers)
  await nodes.find(({ id }) => id === leader)!.close()
  await db.exec('INSERT INTO t DEFAULT VALUES', [], { idempotent: true })
  t.true((await db.query<{ n: number }>('SELECT count(*) AS n FROM t'))[0]!.n > written)
})

test('bad options are refused before anything is written', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data')
  const attempt = (options: Partial<NodeOptions>, message: RegExp) =>
    t.throwsAsync(Node.start({ id: 1, address: '127.0.0.1:0', dir, ...options }), { code: 'BAD_OPTION', message })
  await attempt({ tls: 7 as never }, /tls must be an object/)
  await attempt({ tls: { ...memberTls, cert: '/nowhere' } }, /tls\.cert: \/nowhere cannot be read/)
  await attempt({ tls: memberTls, address: 'other.example:1', bind: '127.0.0.1:0' }, /not valid for other\.example/)
  await attempt({ tls: memberTls, address: '@name' }, /tls\.serverName is missing/)
  await attempt({ tls: clientTls }, /may not be used by a TLS server/)
  t.throws(() => statSync(dir), { code: 'ENOENT' })
  await t.throwsAsync(connect({ addresses: ['@x'], tls: clientTls }), { message: /tls\.serverName is missing/ })
  await t.throwsAsync(connect({ addresses: ['127.0.0.1:1'], tls: { ...clientTls, ca: 'x' } }), {
    message: /tls\.ca: \/.*x cannot be read/,
  })
  const node = await Node.start({ id: 1, address: '@none', bind: false, dir })
  t.throws(() => node.reloadTls(), { code: 'BAD_OPTION', message: /option tls is missing/ })
  await node.close()
})

test('files of a node are for its user alone, and so is a directory that it makes', async (t) => {
  const { dir, addresses, nodes } = await start(t, 1, { limits: { snapshotThreshold: 4, snapshotTrailing: 4 } })
  await using db = await connect({ addresses, database: 'app', tls: clientTls })
  await db.exec('CREATE TABLE t (x)')
  for (let i = 0; i < 20; i++) await db.exec('INSERT INTO t VALUES (1)')
  const data = path.join(dir, '1')
  await until(() => readdirSync(data).some((name) => name.startsWith('snapshot-') && name.endsWith('.meta')))
  await nodes[0]!.close()
  t.is(statSync(data).mode & 0o777, 0o700)
  const open = readdirSync(data).filter((name) => (statSync(path.join(data, name)).mode & 0o077) !== 0)
  t.deepEqual(open, [])
})

test('who announces an IPv6 address with a zone is judged by the address', async (t) => {
  const { addresses, warnings } = await start(t, 1)
  const socket = tls.connect({ ...clientTls, host: '127.0.0.1', port: Number(addresses[0]!.split(':')[1]) })
  socket.resume().write(encodeConnect(2n, '[fe80::1%eth0]:9001'))
  await closed(socket)
  t.regex(warnings.join(), /it is not valid for fe80::1%eth0/)
})

test('the loggers of a node and of a client hear that changed files are not used', async (t) => {
  const key = path.join(temporaryDirectory(t), 'key')
  writeFileSync(key, memberTls.key)
  const lines: string[] = []
  const note = (_: unknown, text: string): void => void lines.push(text)
  const options = { tls: { ...memberTls, key }, logger: { debug: note, info: note, warn: note, error: note } }
  const { addresses, warnings } = await start(t, 1, options)
  await using db = await connect({ addresses, ...options })
  writeFileSync(key, 'half a key')
  const heard = (): number => lines.filter((text) => text.includes('the changed TLS files are not used')).length
  // Files are looked at when a connection needs them.
  const signal = AbortSignal.timeout(30_000)
  while (heard() < 2) await db.describe({ address: addresses[0]!, signal })
  t.regex(warnings.join(), /the changed TLS files are not used/)
})

test('a certificate that only a handshake refuses: a member does not start with it, and one that runs goes on without it', async (t) => {
  const odd = authority.issue({ names: ['127.0.0.1'], extensions: { '2a0304': '0500' } })
  const dir = temporaryDirectory(t)
  const message = /other members would refuse .* \(unhandled critical extension\)/
  await t.throwsAsync(start(t, 1, { tls: odd, dir }), { code: 'BAD_OPTION', message })
  t.deepEqual(readdirSync(dir), [])

  const files = { cert: path.join(dir, 'cert'), key: path.join(dir, 'key'), ca: authority.cert }
  const put = (pem: typeof odd): void => {
    for (const name of ['cert', 'key'] as const) writeFileSync(files[name], pem[name])
  }
  put(memberTls)
  const { nodes, addresses, warnings } = await start(t, 1, { tls: files })
  put(odd)
  nodes[0]!.reloadTls()
  await until(() => warnings.some((text) => message.test(text)))
  await using db = await connect({ addresses, database: 'test', tls: clientTls })
  t.deepEqual([...(await db.query('SELECT 1 AS one'))], [{ one: 1 }])
})
