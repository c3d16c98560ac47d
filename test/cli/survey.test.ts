/** What a running cluster says when it is asked: how far its members are, and why nobody leads. */
import test from 'ava'
import { once } from 'node:events'
import net, { type AddressInfo, type Socket } from 'node:net'
import { mock } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { writeMembers } from '../../lib/app/identity.js'
import { addressesFrom } from '../../lib/cli/cluster-client.js'
import { surveyCluster } from '../../lib/cli/survey.js'
import { connect } from '../../lib/client/client.js'
import { encodeResponse } from '../../lib/codec/client-protocol.js'
import type { DqliteError } from '../../lib/errors.js'
import { Credentials } from '../../lib/network/credentials.js'
import { dial, type Dial } from '../../lib/network/dial.js'
import { tlsDial } from '../../lib/network/tls.js'
import { Node } from '../../lib/node/node.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { freeAddresses, until } from '../app/support.js'
import { Authority } from '../support/certificates.js'
import { dqlite } from '../support/command.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { Firewall } from '../support/firewall.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { temporaryDirectory } from '../support/temporary.js'

fewAtOnce()

/** For what takes its time: surveys without a pause would keep the members, which are in this process, from their work. */
const surveyLater: typeof surveyCluster = async (options) => {
  await sleep(200)
  return surveyCluster(options)
}

/** A busy machine must not bring about an election. */
const limits = { heartbeatMs: 100, electionTimeoutMs: 1500 }

test('members that answer and do not reach each other are told apart from those that are about to elect', async (t) => {
  const firewall = new Firewall()
  const nodes = await startNodes(t, 3, { limits, dial: firewall.dial })
  const ask = { addresses: [nodes[0]!.address], answerTimeoutMs: 10_000, electionMs: 60_000 }
  const well = await surveyCluster(ask)
  t.is(well.diagnosis.verdict, 'healthy', well.diagnosis.advice)
  const leader = nodes.find(({ status }) => status.state === 'leader')!
  for (const member of well.diagnosis.members) {
    t.is(member.term, leader.status.term)
    t.is(member.lastEntry?.term, leader.status.lastTerm)
    t.is(member.disk, 'good')
  }
  t.is(well.answers.length, 3)
  t.true(well.answers.every(({ figures, answerMs }) => figures?.unreached.length === 0 && answerMs !== undefined))

  firewall.shut()
  for (;;) {
    const { diagnosis } = await surveyLater({ ...ask, electionMs: 0 })
    if (diagnosis.verdict !== 'noLeader' || !diagnosis.advice.includes('They do not reach each other')) continue
    t.is(diagnosis.votersAnswering, 3)
    t.regex(diagnosis.advice, /newest log is that of \d \(.*\): entry \d+ of term \d+\./)
    t.regex(diagnosis.advice, /\d \(127\.0\.0\.1:\d+\) cannot connect to \d \(127\.0\.0\.1:\d+\)/)
    break
  }
  firewall.open()
  const again = await surveyCluster(ask)
  t.is(again.diagnosis.verdict, 'healthy', again.diagnosis.advice)
})

test('a cluster is not healthy while the disk of a follower stands still', async (t) => {
  const disk = new StoppingDisk()
  const nodes = await startNodes(t, 3, (id) => (id === 3 ? { disk } : {}))
  t.teardown(() => disk.goOn())
  const ask = { addresses: [nodes[0]!.address], answerTimeoutMs: 10_000, electionMs: 60_000 }
  const diagnosis = async () => (await surveyLater(ask)).diagnosis
  disk.isStopped = true
  await clientOf(t, nodes).exec('CREATE TABLE t (x)')
  await until(async () => (await diagnosis()).verdict === 'degraded', 'degraded')
  const { advice, members } = await diagnosis()
  t.regex(advice, /with a disk that stands still: 3 \(.*\)\. One more that fails stops all writes\. Look at/)
  t.regex(members[2]!.says, /its disk has stored nothing for \d+ s/)
  disk.goOn()
  await until(async () => (await diagnosis()).verdict === 'healthy', 'healthy')
})

test('a cluster is not healthy while the answers of a voter do not reach the leader', async (t) => {
  const firewall = new Firewall()
  const nodes = await startNodes(t, 3, (id) => (id === 3 ? { limits, dial: firewall.dial } : { limits }))
  const ask = { addresses: [nodes[0]!.address], answerTimeoutMs: 10_000 }
  firewall.shut()
  await until(async () => {
    const { verdict, advice } = (await surveyLater({ ...ask, electionMs: 0 })).diagnosis
    return verdict === 'degraded' && /not heard by the leader: 3 \(.*\)\. One more that fails/.test(advice)
  }, 'degraded')
  // With a leader it does not wait for all of its time.
  const status = (...flags: string[]) =>
    dqlite('cluster', 'status', '-s', nodes[0]!.address, '--timeout', '3600000', ...flags)
  const [table, json] = await Promise.all([status(), status('--json')])
  t.regex(table.stdout, /leads/)
  t.deepEqual([table.status, json.status], [2, 2])
  for (const text of [table.stdout, json.stderr]) t.regex(text, /not heard by the leader: 3/)
  firewall.open()
  const { diagnosis } = await surveyCluster({ ...ask, electionMs: 60_000 })
  t.is(diagnosis.verdict, 'healthy', diagnosis.advice)
})

test('cluster status ends with 2 where all disks are full', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const [node] = await startNodes(t, 1, () => ({ disk, dir: '/memory', seams: { segmentBytes: 65_536 } }))
  t.teardown(() => void (disk.capacityBytes = Infinity))
  disk.capacityBytes = disk.usedBytes
  const db = clientOf(t, [node!])
  for (let i = 0; node!.status.disk !== 'full'; i++)
    await db.exec(`PRAGMA user_version = ${i + 1}`).catch((error: DqliteError) => t.is(error.code, 'DATABASE_FULL'))
  const { status, stdout } = await dqlite('cluster', 'status', '-s', node!.address)
  t.is(status, 2)
  t.regex(stdout, /no write can be stored/)
})

test('an address that is none is refused before anybody is asked', async (t) => {
  const [node] = await startNodes(t, 1)
  for (const command of ['doctor', 'top']) {
    const { status, stdout, stderr } = await dqlite(command, '-s', `${node!.address},no:such:address`)
    t.deepEqual([status, stdout], [1, ''])
    t.regex(stderr, /^dqlite: address "no:such:address" cannot be used/)
  }
})

test('a member answers whose figures are of so many databases that they exceed a megabyte', async (t) => {
  const [node] = await startNodes(t, 1)
  const addresses = [node!.address]
  // JSON has six characters for each of these: a few hundred stand for ten thousand.
  const long = '\u0001'.repeat(490)
  for (let i = 0; i < 400; i++) {
    const client = await connect({ addresses, database: `${long}${i}` })
    await client.exec('PRAGMA user_version = 1')
    await client.close()
  }
  const { answers } = await surveyCluster({ addresses, answerTimeoutMs: 60_000, electionMs: 0 })
  t.is(answers[0]!.figures?.databases.length, 400)
})

test.serial('a far member has the whole time for each of its answers', async (t) => {
  const server = net.createServer().listen(0, '127.0.0.1')
  t.teardown(() => void server.close())
  await once(server, 'listening')
  const address = `127.0.0.1:${(server.address() as net.AddressInfo).port}`
  const servers = encodeResponse.servers([{ id: 1n, address, role: 'voter' }], 1)
  const answers = [encodeResponse.server(1n, address), servers, servers]
  server.on('connection', (socket) => {
    socket.on('error', () => undefined)
    socket.on('data', () => {
      mock.timers.tick(900)
      socket.write(answers.shift()!)
    })
  })
  mock.timers.enable({ apis: ['setTimeout'] })
  t.teardown(() => mock.timers.reset())
  const { diagnosis } = await surveyCluster({ addresses: [address], answerTimeoutMs: 1000, electionMs: 0 })
  t.is(diagnosis.verdict, 'healthy')
})

test('an address that only a spare remembers is not asked', async (t) => {
  const nodes = await startNodes(t, 3)
  const [first, spare, gone] = nodes.map(({ address }) => address)
  const client = clientOf(t, nodes)
  await until(async () => (await client.members({ address: spare! })).length === 3, 'it knows all')
  await client.assign(2, 'spare')
  await client.remove(3)
  const { answers } = await surveyCluster({ addresses: [first!], answerTimeoutMs: 10_000, electionMs: 60_000 })
  t.deepEqual(
    answers.map(({ address }) => address),
    [first, spare],
  )
  t.true(answers[1]!.servers.some(({ address }) => address === gone))
})

test('a node is not added under another address than its own', async (t) => {
  const nodes = await startNodes(t, 1)
  const [bind, address] = (await freeAddresses(2)) as [string, string]
  await using _second = await Node.start({ id: 2, address, bind, dir: temporaryDirectory(t) })
  const client = clientOf(t, nodes)
  const message = new RegExp(`calls itself ${address},`)
  await t.throwsAsync(client.add({ id: 2, address: bind }), { code: 'BAD_PARAMETER', message })
  t.is((await client.members()).length, 1)
  await client.add({ id: 2, address: bind, role: 'spare' }, { force: true })
  const ask = { addresses: [nodes[0]!.address], answerTimeoutMs: 10_000, electionMs: 0 }
  t.regex((await surveyCluster(ask)).diagnosis.advice, new RegExp(`calls itself ${address}\\.`))
})

test('voters are asked, however many spares are listed before them, and whatever their addresses', async (t) => {
  const [first] = (await startNodes(t, 1)) as [Node]
  const client = clientOf(t, [first])
  const spares = ['127.0.0.1:90022', ...Array.from({ length: 205 }, (_, i) => `127.0.1.${i + 1}:1`)]
  for (const [i, address] of spares.entries())
    await client.add({ id: 100 + i, address, role: 'spare' }, { force: true })
  const [address] = (await freeAddresses(1)) as [string]
  await using _second = await Node.start({ id: 2, address, dir: temporaryDirectory(t) })
  await client.add({ id: 2, address })
  const { diagnosis } = await surveyCluster({ addresses: [first.address], answerTimeoutMs: 10_000, electionMs: 60_000 })
  t.deepEqual([diagnosis.verdict, diagnosis.votersAnswering], ['healthy', 2])
  const top = await dqlite('top', '-s', first.address, '--interval=100', '--timeout=10000')
  t.is(top.status, 0, top.stderr)

  const dir = temporaryDirectory(t)
  await writeMembers(dir, await client.members())
  const listed = await addressesFrom({ addresses: `file://${dir}/cluster.yaml` })
  t.deepEqual(listed.slice(0, 3), [first.address, address, spares[1]])
})

test('a cluster whose followers cannot reach each other is not healthy: no election would succeed', async (t) => {
  let [blocked, hanging]: (string | undefined)[] = []
  const held: Socket[] = []
  await using nowhere = net.createServer((socket) => void held.push(socket.resume()))
  await once(nowhere.listen(0, '127.0.0.1'), 'listening')
  const picky: Dial = (address, options) => {
    if (address === blocked) return Promise.reject(new Error('a firewall is in the way'))
    return dial(address === hanging ? `127.0.0.1:${(nowhere.address() as AddressInfo).port}` : address, options)
  }
  const nodes = await startNodes(t, 3, (id) => (id === 2 ? { dial: picky } : {}))
  const [first, second, third] = nodes as [Node, Node, Node]
  const flags = ['-s', first.address, '--timeout=30000']
  t.like(await dqlite('doctor', ...flags), { status: 0 })
  blocked = third.address
  for (const command of [['doctor'], ['cluster', 'status']]) {
    const { status, stdout } = await dqlite(...command, ...flags)
    t.is(status, 2)
    t.regex(stdout, /no other leader: 2 \(\S+\) cannot connect to 3 \(\S+\): .*a firewall is in the way/)
  }

  ;[blocked, hanging] = [undefined, third.address]
  const ask = { addresses: [first.address], answerTimeoutMs: 10_000, electionMs: 60_000, triesWays: true }
  const [{ diagnosis }] = await Promise.all([surveyCluster(ask), surveyCluster(ask)])
  t.regex(diagnosis.advice, /cannot connect to 3 \(\S+\): it does not answer/)
  t.is(held.length, 1, 'those who ask meanwhile share the trial')
  const cutShort = surveyCluster(ask)
  await until(() => held.length === 2, 'another trial')
  await second.close()
  await until(() => held[1]!.closed, 'its end')
  await cutShort
})

test('nor one in which a follower refuses the certificate of another', async (t) => {
  const [old, fresh] = [new Authority('tests only: old'), new Authority('tests only: fresh')]
  const [names, both] = [['127.0.0.1'], old.cert + fresh.cert]
  const tls = { ...old.issue({ names }), ca: both }
  const others = [{ ...fresh.issue({ names }), ca: both }, old.issue({ names })]
  const addresses = await freeAddresses(3)
  await using nodes = new AsyncDisposableStack()
  for (const [i, address] of addresses.entries())
    nodes.use(
      await Node.start({
        id: i + 1,
        address,
        dir: temporaryDirectory(t),
        tls: others[i - 1] ?? tls,
        onWarning: () => undefined,
      }),
    )
  await using client = await connect({ addresses: [addresses[0]!], tls, timeoutMs: 30_000 })
  for (const id of [2, 3]) await client.add({ id, address: addresses[id - 1]! })
  const { diagnosis } = await surveyCluster({
    addresses,
    dial: tlsDial(dial, new Credentials(tls)),
    answerTimeoutMs: 10_000,
    electionMs: 60_000,
    triesWays: true,
  })
  t.is(diagnosis.verdict, 'degraded')
  t.regex(diagnosis.advice, /2 \S+ cannot connect to 3 \S+: it says: your certificate is not from an authority/)
  t.regex(diagnosis.advice, /3 \S+ cannot connect to 2 \S+: .* its certificate is not from an authority/)
})

test('members whose timing differs are remarked on', async (t) => {
  const nodes = await startNodes(t, 2, (id) => ({ limits: { electionTimeoutMs: 3000 * id } }))
  const { diagnosis } = await surveyCluster({ addresses: [nodes[0]!.address], answerTimeoutMs: 10_000, electionMs: 0 })
  t.regex(diagnosis.remarks.join('\n'), /election timeouts differ \(3000 ms at \S+, 6000 ms at \S+\)/)
})

test('the doctor asks members for their failure domains', async (t) => {
  const nodes = await startNodes(t, 4, (id) => ({ limits, failureDomain: BigInt(Math.max(2, id)) }))
  await clientOf(t, nodes).assign(4, 'standby')
  const { stdout } = await dqlite('doctor', '-s', nodes[0]!.address)
  t.regex(stdout, /healthy: .* would stop with failure domain 2, which has 2 of the voters/)
})

test('members that want TLS are not taken for gone, and those that are gone not for such', async (t) => {
  const dirs = [1, 2, 3].map(() => temporaryDirectory(t))
  const nodes = await startNodes(t, 3, (id) => ({ dir: dirs[id - 1]! }))
  const last = nodes.pop()!
  await until(() => last.status.lastIndex === nodes[0]!.status.lastIndex, 'the third has all')
  await Promise.all([last, ...nodes].map((node) => node.close()))
  const start = async (options: Parameters<typeof Node.start>[0]): Promise<void> => {
    const node = await Node.start(options)
    t.teardown(() => node.close())
  }
  await start({ id: last.id, address: last.address, dir: dirs[2]! })
  const advice = async (): Promise<string> =>
    (await surveyCluster({ addresses: [last.address], answerTimeoutMs: 30_000, electionMs: 0 })).diagnosis.advice
  t.regex(await advice(), /^There is no leader .* dqlite recover/)
  const tls = new Authority().issue({ names: ['127.0.0.1'] })
  await start({ id: 2, address: nodes[1]!.address, dir: dirs[1]!, tls })
  t.regex(await advice(), /cannot be told: .* somebody runs at 2 /)
})
