import net from 'node:net'
import test, { type ExecutionContext } from 'ava'
import { freePorts } from '../../lib/cli/node-process.js'
import { Client, connect, type ClientOptions } from '../../lib/client/client.js'
import { Deadline } from '../../lib/client/deadline.js'
import { Discovery, SearchLine } from '../../lib/client/discovery.js'
import type { Session } from '../../lib/client/session.js'
import { DqliteError } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import { clientOf, failure, fakeServer, twoServers } from '../support/client-setup.js'
import type { FakeConnection } from '../support/fake-server.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { abortedCall, isKept } from '../support/garbage.js'
import { until } from '../support/wire.js'

fewAtOnce()

/** A listener that accepts, says what it is told, and nothing more. */
async function rawServer(t: ExecutionContext, greeting?: Uint8Array): Promise<string> {
  const sockets = new Set<net.Socket>()
  const listener = net.createServer((socket) => {
    sockets.add(socket)
    socket.on('error', () => undefined)
    if (greeting) socket.write(greeting)
  })
  await new Promise<void>((resolve) => listener.listen(0, '127.0.0.1', resolve))
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
    listener.close()
  })
  return `127.0.0.1:${(listener.address() as net.AddressInfo).port}`
}

/** Not one that the system has given out: it may give it to the server of another test next. */
async function refusingAddress(): Promise<string> {
  const [port] = await freePorts(1)
  return `127.0.0.1:${port}`
}

test("a follower's hint leads to the leader, which is remembered", async (t) => {
  const [leader, follower] = await twoServers(t)
  const db = clientOf(t, [follower])
  await Promise.all([db.query('SELECT 1'), db.query('SELECT 1')])
  t.is(follower.asked('leader'), 1)
  t.is(leader.asked('open'), 2)
  t.deepEqual(await db.leader(), { id: 1n, address: leader.address })
})

test('what is asked of the leader is not answered by one that led when its session was made', async (t) => {
  const [first, second] = await twoServers(t)
  const db = clientOf(t, [first, second])
  await db.connect()
  const calls = { cluster: () => db.members(), describe: () => db.describe(), weight: () => db.weight(1) }
  for (const [request, call] of Object.entries(calls)) {
    const [former, next] = first.leader === first.address ? [first, second] : [second, first]
    former.leader = next.leader = next.address
    const before = next.asked(request)
    await call()
    t.true(next.asked(request) > before, request)
  }
})

test('hints that go in circles end in NO_LEADER, which says what each server said', async (t) => {
  const [a, b] = await twoServers(t)
  a.leader = b.address
  const error = await failure(t, clientOf(t, [a], { timeoutMs: 2000 }).query('SELECT 1'))
  t.is(error.code, 'NO_LEADER')
  t.true(error.retryable)
  t.regex(error.message, new RegExp(`${a.address}: says ${b.address} leads`))
  t.regex(error.message, new RegExp(`${b.address}: says ${a.address} leads`))
})

test('servers that are silent, send garbage or refuse do not stand in the way', async (t) => {
  const leader = await fakeServer(t)
  const others = [await rawServer(t), await rawServer(t, Buffer.alloc(64, 0xff)), await refusingAddress()]
  // Who waited for the silent one would not end.
  const db = clientOf(t, [...others, leader], { timeoutMs: 3_600_000, probeTimeoutMs: 3_600_000 })
  t.deepEqual([...(await db.query('SELECT 1'))], [{ n: 1 }])
})

test('NO_LEADER tells silence, garbage, refusal and ignorance apart', async (t) => {
  const ignorant = await fakeServer(t)
  ignorant.leader = undefined
  const silent = await rawServer(t)
  const garbage = await rawServer(t, Buffer.alloc(64, 0xff))
  const refusing = await refusingAddress()
  const addresses = [ignorant.address, silent, garbage, refusing]
  const options = { addresses, database: 'app', timeoutMs: 4000, probeTimeoutMs: 1000 }
  const { message } = await failure(t, connect(options))
  t.regex(message, new RegExp(`${ignorant.address}: knows no leader`))
  t.regex(message, new RegExp(`${silent}: did not answer within 1000 ms`))
  t.regex(message, new RegExp(`${garbage}: .*sent a message that cannot be`))
  t.regex(message, new RegExp(`${refusing}: nobody listens there \\(ECONNREFUSED\\)`))
})

test('a leader that is elected during the search is found', async (t) => {
  const late = await fakeServer(t)
  late.leader = undefined
  const query = clientOf(t, [late]).query('SELECT 1')
  setTimeout(() => {
    late.leader = late.address
  }, 200)
  t.is((await query).length, 1)
})

test('members are learned, and asked when the given addresses are gone', async (t) => {
  const [a, b] = [await fakeServer(t), await fakeServer(t)]
  a.members = [
    { id: 1n, address: a.address, role: 'voter' },
    { id: 2n, address: b.address, role: 'voter' },
  ]
  const db = clientOf(t, [a])
  await db.query('SELECT 1')
  await a.stop()
  t.is((await db.query('SELECT 1')).length, 1)
  t.is(b.asked('querySql'), 1)
})

test('a stand-by, which names no leader, leads to it by its list of members', async (t) => {
  const [leader, standby] = await twoServers(t)
  standby.leader = undefined
  standby.members = [
    { id: 1n, address: leader.address, role: 'voter' },
    { id: 2n, address: standby.address, role: 'standby' },
  ]
  t.is((await clientOf(t, [standby], { timeoutMs: 10_000 }).leader()).address, leader.address)
})

test('so it does when all members that the client has learned of have become stand-bys since', async (t) => {
  const [former, newcomer] = await twoServers(t)
  former.members = [{ id: 1n, address: former.address, role: 'voter' }]
  const db = clientOf(t, [former], { timeoutMs: 10_000 })
  await db.query('SELECT 1')
  former.leader = undefined
  newcomer.leader = newcomer.address
  former.members = [
    { id: 1n, address: former.address, role: 'standby' },
    { id: 2n, address: newcomer.address, role: 'voter' },
  ]
  t.is((await db.leader()).address, newcomer.address)
})

/** Whatever a client has learned is more than `membersAgeMsMax: 1` old afterwards. */
async function listAges(): Promise<void> {
  const sinceMs = performance.now()
  await until(() => performance.now() > sinceMs + 1)
}

test('a client whose session outlasts all other members that it knew finds those that have replaced them', async (t) => {
  const [former, newcomer] = await twoServers(t)
  former.members = [{ id: 1n, address: former.address, role: 'voter' }]
  const db = clientOf(t, [former], { membersAgeMsMax: 1 })
  await db.query('SELECT 1')
  former.members.push({ id: 2n, address: newcomer.address, role: 'voter' })
  await listAges()
  await db.query('SELECT 1')
  t.is(former.connections.length, 1)
  newcomer.leader = newcomer.address
  await former.stop()
  t.is((await db.leader()).address, newcomer.address)
})

test('a client without a database learns the members too, and does not ask while its list is young', async (t) => {
  const [first, second] = await twoServers(t)
  first.members = [{ id: 2n, address: second.address, role: 'voter' }]
  const client = await connect({ addresses: [first.address], membersAgeMsMax: 86_400_000 })
  t.teardown(() => client.close())
  await client.leader()
  t.is(first.asked('cluster'), 1)
  second.leader = second.address
  await first.stop()
  t.is((await client.leader()).address, second.address)
})

for (const [how, answer, connections] of [
  ['is refused', (connection: FakeConnection) => connection.fail(1, 'no list'), 1],
  ['loses its connection', (connection: FakeConnection) => connection.close(), 2],
] as const)
  test(`a write is done, once, when the question for the members before it ${how}`, async (t) => {
    const server = await fakeServer(t)
    const db = await clientOf(t, [server], { membersAgeMsMax: 1, sessionsMax: 1 }).connect()
    let questions = 0
    server.script = ({ type }, connection) => (type === 'cluster' && questions++ === 0 ? answer(connection) : undefined)
    await listAges()
    await db.exec('DELETE FROM t')
    t.deepEqual([questions > 0, server.asked('DELETE'), server.connections.length], [true, 1, connections])
  })

for (const [which, membersAgeMsMax, skipped] of [
  ['before it', 1, 1],
  ['behind OPEN', 60_000, 0],
] as const)
  test(`a write is not sent to a member that stops, whose one refusal has answered the question for the members ${which}`, async (t) => {
    let stopped: FakeConnection | undefined
    const server = await fakeServer(t, (_request, connection) => {
      if (connection === stopped) return connection.close()
      if (stopped !== undefined || server.asked('cluster') <= skipped) return undefined
      stopped = connection
      return connection.fail(10250, 'server is shutting down')
    })
    server.isOurs = true
    const db = clientOf(t, [server], { membersAgeMsMax, sessionsMax: 1 })
    await db.exec('INSERT 1')
    await listAges()
    await db.exec('INSERT 2')
    t.truthy(stopped)
    t.deepEqual([server.asked('INSERT 1'), server.asked('INSERT 2')], [1, 1])
  })

test('of the calls that find the list old only one asks', async (t) => {
  const server = await fakeServer(t)
  const discovery = new Discovery({
    addresses: [server.address],
    dial,
    probeTimeoutMs: 60_000,
    messageBytesMax: 4096,
    membersAgeMsMax: 60_000,
  })
  const deadline = new Deadline({ timeoutMs: 60_000, signals: [], what: 'the test' })
  t.teardown(() => deadline.dispose())
  const session = await discovery.connect(deadline)
  t.teardown(() => session.close())
  t.true(discovery.needsMembers)
  const asking = discovery.askMembers(session, deadline)
  t.false(discovery.needsMembers)
  await asking
})

test('a write that is given up during that question has not happened', async (t) => {
  const server = await fakeServer(t)
  const db = await clientOf(t, [server], { membersAgeMsMax: 1 }).connect()
  const givenUp = new AbortController()
  server.script = () => (givenUp.abort(), 'answered')
  await listAges()
  t.like(await failure(t, db.exec('DELETE FROM t', [], { signal: givenUp.signal })), {
    code: 'ABORTED',
    outcome: 'none',
  })
  t.is(server.asked('DELETE'), 0)
})

test('the members that a node lists which was asked by its address are not asked who leads', async (t) => {
  const [ours, foreign] = [await fakeServer(t), await fakeServer(t)]
  ours.leader = undefined
  foreign.members = [{ id: 1n, address: foreign.address, role: 'voter' }]
  const db = clientOf(t, [ours])
  t.is((await db.members({ address: foreign.address })).length, 1)
  t.is((await failure(t, db.leader({ timeoutMs: 300 }))).code, 'NO_LEADER')
})

test('a load balancer that has led to a spare, which knows nobody, is dialled again', async (t) => {
  const [leader, spare] = await twoServers(t)
  spare.leader = undefined
  spare.members = []
  const backends = [spare.address]
  const client = new Client({
    addresses: ['balancer:1'],
    dial: (_, options) => dial(backends.pop() ?? leader.address, options),
  })
  t.teardown(() => client.close())
  t.is((await client.leader()).address, leader.address)
})

test('servers that name ever new leaders cost a bounded number of connections', async (t) => {
  let hints = 0
  const server = await fakeServer(t, () => void (server.leader = `hint-${++hints}`))
  const sockets: net.Socket[] = []
  const toServer: NonNullable<ClientOptions['dial']> = async (_address, options) => {
    const socket = await dial(server.address, options)
    sockets.push(socket)
    return socket
  }
  const addresses = Array.from({ length: 50 }, (_, i) => `host-${i}`)
  const givenUp = new AbortController()
  const client = clientOf(t, addresses, { dial: toServer, timeoutMs: 600_000 })
  const failed = failure(t, client.query('SELECT 1', [], { signal: givenUp.signal }))
  await until(() => sockets.length > 250)
  const open = sockets.filter((socket) => socket.writable).length
  givenUp.abort()
  await failed
  t.true(open <= 100 + 10, `${open} are open`)
})

test('at most ten servers are asked at once', async (t) => {
  let dialling = 0
  let most = 0
  const dial: NonNullable<ClientOptions['dial']> = (address, { signal }) =>
    new Promise((_resolve, reject) => {
      most = Math.max(most, ++dialling)
      signal?.addEventListener('abort', () => {
        dialling--
        reject(new Error(`no route to ${address}`))
      })
    })
  const addresses = Array.from({ length: 35 }, (_, i) => `host-${i}`)
  const options = { dial, timeoutMs: 5000, probeTimeoutMs: 50 }
  const error = await failure(t, clientOf(t, addresses, options).query('SELECT 1'))
  t.is(error.code, 'NO_LEADER')
  t.is(most, 10)
  t.is(addresses.filter((address) => error.message.includes(`${address}:`)).length, 35)
  t.is(dialling, 0)
})

test('a search ends with its signal, and some time after its client', async (t) => {
  const ignorant = await fakeServer(t)
  ignorant.leader = undefined
  const controller = new AbortController()
  const db = clientOf(t, [ignorant], { timeoutMs: 60_000 })
  const aborted = failure(t, db.query('SELECT 1', [], { signal: controller.signal }))
  setTimeout(() => {
    controller.abort()
  }, 50)
  t.is((await aborted).code, 'ABORTED')
  const closed = failure(t, db.query('SELECT 1'))
  setTimeout(() => void db.close(), 50)
  t.is((await closed).code, 'CLOSED')
  t.is((await failure(t, db.query('SELECT 1'))).code, 'CLOSED')
})

test('a search that goes on keeps nothing of the calls that have given up', async (t) => {
  const ignorant = await fakeServer(t)
  ignorant.leader = undefined
  const db = clientOf(t, [ignorant], { timeoutMs: 60_000 })
  const patient = db.connect()
  t.false(await isKept(await abortedCall((signal) => db.connect({ signal }))))
  ignorant.leader = ignorant.address
  await patient
})

test('nor does the one question that serves all reads at followers, or all who watch', async (t) => {
  const ignorant = await fakeServer(t)
  ignorant.leader = undefined
  const db = clientOf(t, [ignorant], { timeoutMs: 60_000, readFrom: 'follower' })
  t.false(await isKept(await abortedCall((signal) => db.query('SELECT 1', [], { signal }))))
  t.false(await isKept(await abortedCall((signal) => db.watch('SELECT 1', [], { signal }).next())))
})

test('a call that needs another leader late in the closing of its client finds it', async (t) => {
  const [first, second] = await twoServers(t)
  const arrived = new Promise<FakeConnection>((resolve) => {
    first.script = (_request, connection, sql) => {
      if (sql !== 'INSERT') return undefined
      resolve(connection)
      return 'answered'
    }
  })
  const db = clientOf(t, [first, second], { timeoutMs: 60_000 })
  const write = db.exec('INSERT')
  const connection = await arrived
  const closing = db.close()

  // So long does a client that closes search in vain.
  const ignorant = await fakeServer(t)
  ignorant.leader = undefined
  const other = clientOf(t, [ignorant], { timeoutMs: 60_000 })
  await Promise.all([failure(t, other.query('SELECT 1')), other.close()])

  first.leader = second.leader = second.address
  connection.fail(10250, 'not leader')
  await Promise.all([write, closing])
  t.is(second.asked('INSERT'), 1)
})

test('a remembered leader that has fallen silent is given up for another', async (t) => {
  const [first, second] = await twoServers(t)
  const db = clientOf(t, [first, second], { probeTimeoutMs: 100 })
  await db.query('SELECT 1')
  first.script = () => 'answered'
  second.leader = second.address
  const error = await failure(t, db.exec('INSERT', [], { timeoutMs: 100 }))
  t.is(error.code, 'TIMEOUT')
  t.is((await db.query('SELECT 1')).length, 1)
  t.is(second.asked('querySql'), 1)
})

test('a remembered leader that says nothing is given up also by calls shorter than a probe', async (t) => {
  const [first, second] = await twoServers(t)
  const options = { dial, messageBytesMax: 1 << 20, probeTimeoutMs: 1000 }
  const discovery = new Discovery({ ...options, addresses: [first.address, second.address] })
  const connect = (timeoutMs: number): Promise<Session> =>
    discovery.connect(new Deadline({ timeoutMs, what: 'connecting' }))
  ;(await connect(5000)).close()
  first.script = () => 'answered'
  second.leader = second.address
  t.is((await failure(t, connect(100))).code, 'TIMEOUT')
  const session = await connect(5000)
  t.is(session.address, second.address)
  session.close()
  // Nobody waits for its answer any more either.
  await until(() => first.openConnections === 0)
})

test('once another server leads, one that says nothing at all is not waited for', async (t) => {
  t.timeout(180_000)
  const [silent, leader] = [await rawServer(t), await fakeServer(t)]
  const options = { dial, messageBytesMax: 1 << 20, probeTimeoutMs: 3_600_000 }
  const discovery = new Discovery({ ...options, addresses: [silent, leader.address, await rawServer(t)] })
  t.is(await discovery.successorOf(silent), leader.address)
})

test('the member in the same process is believed who leads, until that one disappoints', async (t) => {
  // Both lead by their own word: one has lost its directory and founded another cluster.
  const [foreign, ours] = [await fakeServer(t), await fakeServer(t)]
  const told: { leader?: string } = {}
  const neighbour = { address: 'here', connect: () => undefined, leader: () => told.leader, members: () => [] }
  const db = new Client({ addresses: [foreign.address], database: 'app', timeoutMs: 5000 }, { neighbour })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  await db.exec('INSERT 1')
  told.leader = ours.address
  await db.exec('INSERT 2')
  t.deepEqual([foreign.asked('INSERT 2'), ours.asked('INSERT 2')], [0, 1])
  await ours.stop()
  await db.exec('INSERT 3', [], { idempotent: true })
  t.is(foreign.asked('INSERT 3'), 1)
})

test('the member in the same process is believed again when a leader that has disappointed returns after another', async (t) => {
  const [first, second] = [await fakeServer(t), await fakeServer(t)]
  const told = { leader: first.address }
  const neighbour = { address: 'here', connect: () => undefined, leader: () => told.leader, members: () => [] }
  const db = new Client({ addresses: [second.address], database: 'app', timeoutMs: 30_000 }, { neighbour })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  first.script = (_request, connection, sql) => {
    if (sql !== 'INSERT 1') return undefined
    told.leader = second.address
    return connection.fail(10250, 'not leader')
  }
  await db.exec('INSERT 1')
  told.leader = first.address // the second one may be frozen, with our session
  await db.exec('INSERT 2')
  t.deepEqual([second.asked('INSERT 1'), second.asked('INSERT 2'), first.asked('INSERT 2')], [1, 0, 1])
})

test('a search that has waited in line first asks only whom the member in the same process follows by then', async (t) => {
  const [leader, follower] = await twoServers(t)
  const searches = new SearchLine()
  const others = Array.from({ length: 64 }, () => new AbortController())
  for (const { signal } of others) searches.join(() => undefined, signal)
  const told: { leader?: string } = {}
  const neighbour = { address: 'here', connect: () => undefined, leader: () => told.leader, members: () => [] }
  const options = { addresses: [follower.address, leader.address], database: 'app', probeTimeoutMs: 60_000 }
  const dialled: string[] = []
  const noting: typeof dial = (address, limits) => {
    dialled.push(address)
    return dial(address, limits)
  }
  const db = new Client({ ...options, dial: noting }, { neighbour, searches })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  const written = db.exec('INSERT 1')
  await new Promise(setImmediate)
  told.leader = leader.address
  others[0]!.abort()
  await new Promise((resolve) => process.nextTick(resolve)) // before any timer: after a round the others are asked, too
  t.deepEqual(dialled, [leader.address])
  await written
})

test('a search that has waited in line asks the others, too, when that one is silent', async (t) => {
  const [leader] = await twoServers(t)
  const searches = new SearchLine()
  const others = Array.from({ length: 64 }, () => new AbortController())
  for (const { signal } of others) searches.join(() => undefined, signal)
  const told: { leader?: string } = {}
  const neighbour = { address: 'here', connect: () => undefined, leader: () => told.leader, members: () => [] }
  const db = new Client(
    {
      addresses: [leader.address],
      database: 'app',
      probeTimeoutMs: 60_000,
      dial: (address, options) => (address === told.leader ? new Promise(() => undefined) : dial(address, options)),
    },
    { neighbour, searches },
  )
  t.teardown(() => db.close({ timeoutMs: 1 }))
  const written = db.exec('INSERT 1')
  await new Promise(setImmediate)
  told.leader = 'silent:1'
  others[0]!.abort()
  await t.notThrowsAsync(written)
})

test('options are checked by name', (t) => {
  const message = (options: unknown): string =>
    t.throws(() => new Client(options as ClientOptions), { instanceOf: DqliteError }).message
  t.regex(message({ addresses: [] }), /addresses/)
  t.regex(message({ addresses: ['127.0.0.1:99999'] }), /99999/)
  t.regex(message({ addresses: ['a:1'], database: '' }), /database/)
  t.regex(message({ addresses: ['a:1'], integers: 'text' }), /integers/)
  t.regex(message({ addresses: ['a:1'], sessionsMax: 0 }), /sessionsMax/)
})

const gone = Array.from({ length: 30 }, (_, i) => `gone-${i}:9001`)
/** Those say nothing, and are not given up. */
const besideGone = (onGone = (): void => undefined): Pick<ClientOptions, 'dial' | 'probeTimeoutMs'> => ({
  dial: (address, options) => (gone.includes(address) ? new Promise(() => onGone()) : dial(address, options)),
  probeTimeoutMs: 600_000,
})

test('of the members that a standby lists the voters are asked first', async (t) => {
  const [standby, leader] = [await fakeServer(t), await fakeServer(t)]
  standby.leader = undefined
  standby.members = gone.map((address, i) => ({ id: BigInt(i + 2), address, role: 'spare' }))
  standby.members.push({ id: 1n, address: leader.address, role: 'voter' })
  t.is((await clientOf(t, [standby], besideGone()).leader()).address, leader.address)
})

test('a search goes on where the one before has ended', async (t) => {
  const leader = await fakeServer(t)
  let call = new AbortController()
  let dialled = 0
  const endAtEachTenth = (): void =>
    void (++dialled % 10 === 0 && dialled <= gone.length && setImmediate(() => call.abort()))
  await using client = new Client({ addresses: [...gone, leader.address], ...besideGone(endAtEachTenth) })
  for (let searches = 0; searches < 3; searches++, call = new AbortController())
    await t.throwsAsync(client.leader({ signal: call.signal }), { code: 'ABORTED' })
  t.is((await client.leader()).address, leader.address)
})

test('of more members than are remembered the voters are kept', (t) => {
  const discovery = new Discovery({ addresses: [], dial: () => t.fail(), probeTimeoutMs: 1000, messageBytesMax: 1024 })
  const spares = Array.from({ length: 1000 }, (_, i) => ({
    id: BigInt(i + 9),
    address: `spare:${i}`,
    role: 'spare' as const,
  }))
  discovery.learn([...spares, { id: 1n, address: 'first:1', role: 'voter' }])
  discovery.learnOne({ id: 2n, address: 'second:1', role: 'voter' })
  t.deepEqual(discovery.addresses.slice(0, 3), ['first:1', 'second:1', 'spare:0'])
  t.is(discovery.addresses.length, 1000)
})
