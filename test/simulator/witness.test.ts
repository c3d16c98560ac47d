/** What the simulator must notice, with faults that a test plants into its own parts: a witness that sees nothing says nothing. */
import test from 'ava'
import { Client } from '../../lib/client/client.js'
import { encodeResponse } from '../../lib/codec/client-protocol.js'
import { encodeMetadata } from '../../lib/codec/data-directory.js'
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import { checkBounds, checkIdle } from '../../lib/simulator/bounds.js'
import { checkHistory } from '../../lib/simulator/history.js'
import { Operations } from '../../lib/simulator/operations.js'
import { ailments, drawPlan, type Fault, habits } from '../../lib/simulator/plan.js'
import { Random } from '../../lib/simulator/random.js'
import type { Machine } from '../../lib/simulator/machine.js'
import { Cluster } from '../../lib/simulator/simulated-cluster.js'
import { faultless, Network, type NetworkOptions } from '../../lib/simulator/simulated-network.js'
import { Violation, Watch, type Watched } from '../../lib/simulator/watch.js'
import { Process, World } from '../../lib/simulator/world.js'
import type { Entry, Ready, Role } from '../../lib/raft/types.js'

const planWith = (members: number, ...faults: Fault[]) => ({ ...drawPlan(5), members, safetyMs: 20_000, faults })

test.serial('no node that runs is no healthy cluster', async (t) => {
  const onMachine = ({ slow }: Machine): void => {
    const lock = slow.lock.bind(slow)
    let starts = 0
    slow.lock = (path) => (++starts > 1 ? new Promise(() => undefined) : lock(path))
  }
  const cluster = new Cluster(planWith(3, { at: 8000, kind: 'power loss of all', forMs: 500 }), { onMachine })
  await t.throwsAsync(cluster.run(), { message: /^liveness: .* no client is served: n1 starting/ })
})

test.serial('an error of a disk, or damage on it, excuses nothing once its machine has started again', async (t) => {
  const cluster = new Cluster(planWith(3, { at: 5000, kind: 'disk error', target: 0, operation: 'append' }))
  const [machine] = cluster.machines
  const before = machine!.disk
  machine!.isDamaged = true
  let isPlanted = false
  cluster.world.interlude = () => {
    if (isPlanted || cluster.world.now < 15_000) return undefined
    isPlanted = true
    t.is(before.fault, undefined)
    before.fault = ({ kind }) => (kind === 'append' ? 'EIO' : undefined)
    return undefined
  }
  await t.throwsAsync(cluster.run(), { message: /^n1 stops taking part for no reason: DqliteError: cannot write/ })
})

test.serial('a member does not mend damage that the plan has done to another', async (t) => {
  const cluster = new Cluster(planWith(3, { at: 15_000, kind: 'damage', zone: 'closed segment', bit: 1 }))
  const machine = cluster.machines[0]!
  cluster.later(10_000, () => {
    cluster.crash(machine, false)
    for (const path of machine.disk.paths())
      if (/\d{16}-\d{16}$/.test(path)) machine.disk.poke(path, Buffer.from(machine.disk.peek(path)!).fill(1, 8, 16))
    cluster.start(machine)
  })
  await t.throwsAsync(cluster.run(), { code: 'DATA_CORRUPT' })
})

test.serial('any of five members can be removed, and its machine becomes a new member', async (t) => {
  const cluster = new Cluster(planWith(5, { at: 8000, kind: 'membership', change: 8 }))
  const { counts } = await cluster.run()
  t.is(counts.replacements, 1)
  t.deepEqual(
    cluster.machines.map(({ id }) => id),
    [1n, 102n, 3n, 4n, 5n],
  )
  t.is(cluster.leader!.raft!.configuration.servers.find(({ id }) => id === 102n)?.role, 'voter')
})

const memberOf = (number: number): Watched => new Cluster(planWith(number)).machines[number - 1]!

test('two configurations in one place of the log are noticed', (t) => {
  const watch = new Watch(new World(1))
  const store = (member: Watched, role: Role): void => {
    const configuration = { servers: [{ id: 1n, address: '10.0.0.1:9001', role }] }
    const entry: Entry = { type: 'configuration', index: 2, term: 1, byteLength: 40, configuration }
    const raft = { termAt: () => 1, state: 'follower', commitIndex: 0, configuration, lastIndex: 2 } as unknown
    member.raft = raft as NonNullable<Watched['raft']>
    member.disk.poke(`${member.dir}/metadata1`, encodeMetadata({ version: 1, term: 1, votedFor: undefined }))
    watch.onReady(member, member.raft, { entries: [entry], committed: [], messages: [] } as unknown as Ready)
    watch.onStep(member, { type: 'persisted', last: { index: 2, term: 1 } })
  }
  const [one, two] = [memberOf(1), memberOf(2)]
  store(one, 'voter')
  t.throws(() => store(two, 'spare'), { instanceOf: Violation, message: /two different entries 2\/t1/ })
  watch.compareConfigurations(one)
  t.throws(() => watch.compareConfigurations(two), { instanceOf: Violation, message: /members that n2 knows/ })
})

test('a candidate whose disk lacks its own vote is noticed, unless it only asks for pre-votes', (t) => {
  const watch = new Watch(new World(1))
  const [candidate, voter] = [memberOf(1), memberOf(2)]
  watch.add(candidate)
  const store = (votedFor: bigint | undefined): void =>
    candidate.disk.poke(`${candidate.dir}/metadata1`, encodeMetadata({ version: 1, term: 2, votedFor }))
  const ask = (preVote: boolean): void => {
    const message = {
      type: 'requestVote',
      term: 2,
      last: { index: 1, term: 1 },
      disruptLeader: false,
      preVote,
    } as const
    watch.onStep(voter, { type: 'receive', from: candidate.id, address: '10.0.0.1:9001', message })
  }
  store(undefined)
  ask(true)
  t.throws(() => ask(false), { instanceOf: Violation, message: /^n1 votes for server 1 in term 2; its disk says/ })
  store(candidate.id)
  ask(false)
  t.like(candidate.promised, { term: 2, votedFor: candidate.id })
})

test('a former leader that may still answer reads when the next one commits is noticed', (t) => {
  const watch = new Watch(new World(1))
  const [former, next] = [memberOf(1), memberOf(2)]
  for (const member of [former, next]) watch.add(member)
  const leaderIn = (term: number) =>
    ({ term, state: 'leader', commitIndex: 9, configuration: { servers: [] }, committedConfiguration: {} }) as unknown
  former.raft = leaderIn(1) as NonNullable<Watched['raft']>
  next.raft = leaderIn(2) as NonNullable<Watched['raft']>
  const commit = (index: number): void =>
    watch.onReady(next, next.raft!, { entries: [], committed: [{ index, term: 2 }], messages: [] } as unknown as Ready)
  commit(1)
  former.readsPermittedUntilMs = Infinity
  t.throws(() => commit(2), { instanceOf: Violation, message: /^stale reads: n2 commits in term 2, and n1 may answer/ })
})

test('more in memory than the limits allow is noticed, and what stays when all is quiet', (t) => {
  const { limits } = memberOf(1)
  const database = { name: 'test', bytes: 4096, walFrames: 1, connections: 1 }
  const metrics = {
    uncommitted: { entries: 0, bytes: 0 },
    writersQueued: 0,
    databases: [database],
  } as unknown as NodeMetrics
  const report = { uncommitted: { bytes: 0 }, followers: (): number[] => [] }
  const quiet = {
    limits,
    driver: { report },
    executor: { writersQueued: 0 },
    transport: { queuedBytes: 0 },
    gateways: { connections: 1 },
  }
  const look = (change: Partial<typeof quiet>) => () =>
    checkBounds('n1', { ...quiet, ...change } as unknown as MeasuredParts, 1)
  look({})()
  checkIdle('n1', metrics, limits)
  const noticed = (change: Partial<typeof quiet>, message: RegExp): void => {
    t.throws(look(change), { instanceOf: Violation, message })
  }
  noticed({ gateways: { connections: 2 } }, /2 clients; the limit is 1/)
  noticed({ executor: { writersQueued: limits.writersQueuedMax + 1 } }, /writers waiting/)
  // Only a leader has more to say than fits into one queue.
  const queuedBytes = limits.sendQueueBytesMax + 2 * limits.appendBytesMax
  const leader = { report: { ...report, followers: () => [2, 3] } }
  noticed({ transport: { queuedBytes } }, /bytes waiting for peers/)
  look({ driver: leader, transport: { queuedBytes } })()
  noticed({ driver: leader, transport: { queuedBytes: 2 * queuedBytes } }, /bytes waiting for peers/)
  const uncommitted = { bytes: 2 * limits.pipelineBytesMax }
  noticed({ driver: { report: { ...report, uncommitted } } }, /uncommitted bytes/)
  t.throws(() => checkIdle('n1', { ...metrics, writersQueued: 1 }, limits), { message: /^n1 is idle, and has/ })
  const walFrames = 17 * limits.checkpointFrames + 64
  const long = { ...metrics, databases: [{ ...database, walFrames }] }
  t.throws(() => checkIdle('n1', long, limits), { message: /frames in its WAL/ })
})

for (const how of ['crashed', 'in', 'out', 'both', 'frozen'] as const)
  test.serial(`a majority serves clients while the leader is away (${how}), and then everybody agrees`, async (t) => {
    const cluster = new Cluster({ ...planWith(3), absence: { how, takesLeader: true, first: 0 } })
    const { counts } = await cluster.run()
    t.is(counts.absences, 1)
    // A leader commits without its own disk.
    if (how !== 'frozen') t.true(counts.elections > 1)
  })

test.serial('every other ailment is borne, too, and changes the course of a run', async (t) => {
  const hashes = new Set<number>()
  for (const name of ['idle', ...ailments] as const) {
    const how = name === 'idle' ? 'far' : name
    const cluster = new Cluster({ ...planWith(3), safetyMs: 2000, absence: { how, takesLeader: true, first: 0 } })
    // What one that does nothing would be like.
    if (name === 'idle') cluster.network.clog = () => undefined
    // The hash is to be of events alone, and not of the name.
    cluster.world.trace = () => undefined
    const { counts, hash } = await cluster.run()
    t.is(counts.absences, 1, how)
    t.false(hashes.has(hash), how)
    hashes.add(hash)
  }
})

test.serial('a leader that is away with a frozen disk has not stored what the others have served', async (t) => {
  const cluster = new Cluster({ ...planWith(3), absence: { how: 'frozen', takesLeader: true, first: 0 } })
  const stored: number[] = []
  cluster.world.onTrace = (line) => {
    if (/without n1|n1 come back/.test(line)) stored.push(cluster.machines[0]!.raft!.lastPersisted)
  }
  await cluster.run()
  t.deepEqual(stored, [stored[0], stored[0]])
})

test.serial('a machine without power sends nothing, and what it would have had to send again is lost', async (t) => {
  const world = new World(1)
  const options = { ...faultless, latencyMinMs: 20, latencyMaxMs: 20, splitting: 0, windowBytes: 1e6 }
  const network = new Network(world, options)
  const process = (name: string) => new Process(world, name, new Random(1), { rate: 1, startMs: 0 })
  const [here, there] = [process('here'), process('there')]
  network.wire = process('wire')
  const heard: string[] = []
  network.station('a')
  network.station('b').listener = {
    process: there,
    accept: (socket) => socket.on('data', (data) => heard.push(String(data))),
  }
  const uninstall = world.install()
  t.teardown(uninstall)
  world.after(here, 0, () => {
    void network.dial(here, 'a', 'b', undefined).then((socket) => {
      socket.write('first')
      setTimeout(() => {
        network.options = { ...options, loss: 1 }
        socket.write('lost')
        network.options = options
        setTimeout(() => socket.write('behind it'), 1)
      }, 100)
    })
  })
  await world.run(145)
  here.kill()
  network.station('a').isPowered = false
  network.onProcessEnd(here, false)
  await world.run(60_000)
  t.deepEqual(heard, ['first'])
})

test.serial('messages between members come twice, or overtake each other, only where the plan says so', async (t) => {
  const arrivals = async (disorder: Partial<NetworkOptions>): Promise<number[]> => {
    const plan = drawPlan(5, new Set(habits))
    const world = new World(1)
    const network = new Network(world, { ...plan.network, ...disorder })
    const member = new Process(world, 'n1', new Random(1), { rate: 1, startMs: 0 })
    const taken: number[] = []
    for (let i = 0; i < 50; i++) world.after(member, i, () => network.disorder(member, () => taken.push(i)))
    await world.run(600_000)
    return taken
  }
  const sent = Array.from({ length: 50 }, (_, i) => i)
  const sorted = (numbers: Iterable<number>): number[] => [...numbers].sort((a, b) => a - b)
  t.deepEqual(await arrivals({}), sent)
  const repeated = await arrivals({ duplication: 0.3 })
  t.true(repeated.length > sent.length)
  t.deepEqual([...new Set(repeated)], sent)
  const shuffled = await arrivals({ reordering: 0.3 })
  t.notDeepEqual(shuffled, sent)
  t.deepEqual(sorted(shuffled), sent)
})

test.serial('whole nodes get such messages', async (t) => {
  const plan = planWith(3)
  const { counts } = await new Cluster({
    ...plan,
    network: { ...plan.network, duplication: 0.1, reordering: 0.1 },
  }).run()
  t.true(counts.duplicates > 0)
  t.true(counts.heldBack > 0)
})

function mistake(): never {
  throw new TypeError('a mistake')
}

/** With one member, on whose disk an error waits that never comes. */
function runWith(plant: (machine: Machine) => void): Promise<unknown> {
  const cluster = new Cluster(planWith(1, { at: 1000, kind: 'disk error', target: 0, operation: 'none' }))
  cluster.later(5000, () => plant(cluster.machines[0]!))
  return cluster.run()
}

for (const [what, answer, message] of [
  ['an internal error', mistake, /^n1 has an internal error: TypeError: a mistake/],
  ['an answer of another type', encodeResponse.empty, /got BAD_RESPONSE/],
  ['a damaged database', () => encodeResponse.failure(11, 'database disk image is malformed'), /got SQLITE/],
] as const)
  test.serial(`no fault explains ${what}`, async (t) => {
    const { db } = encodeResponse
    const restore = (): void => void Object.assign(encodeResponse, { db })
    t.teardown(restore)
    const once = (): Buffer => {
      restore()
      return answer()
    }
    await t.throwsAsync(
      runWith(() => Object.assign(encodeResponse, { db: once })),
      { message },
    )
  })

test.serial('a call that never ends is noticed', async (t) => {
  const cluster = new Cluster(planWith(1))
  cluster.later(5000, () => {
    const client = new Client({ addresses: ['10.0.0.1:9001'] })
    client.exec = () => new Promise(() => undefined)
    void cluster.operations.append(client, 'patient', 0)
  })
  await t.throwsAsync(cluster.run(), { message: /^liveness: a call of patient has not ended/ })
})

test.serial('an error of a disk excuses no end for another reason', async (t) => {
  const run = runWith(({ disk }) => (disk.rename = mistake))
  await t.throwsAsync(run, { message: /^n1 stops taking part for no reason: .*a mistake/ })
})

test('a commit that only half of the voters hold is noticed', (t) => {
  const watch = new Watch(new World(1))
  const members = [memberOf(1), memberOf(2)] as const
  for (const member of members) watch.add(member)
  members[0].promised.entries.set(1, 1)
  const configuration = { servers: members.map(({ id }) => ({ id, role: 'voter' })) }
  const committedConfiguration = { index: 0, configuration }
  const raft = { term: 1, state: 'leader', commitIndex: 1, configuration, committedConfiguration } as unknown
  const ready = { entries: [], committed: [{ index: 1, term: 1 }], messages: [] } as unknown as Ready
  t.throws(() => watch.onReady(members[0], raft as NonNullable<Watched['raft']>, ready), {
    message: /durable only on 1$/,
  })
})

test.serial('damage that meets no file, and an error that meets no operation, are not counted', async (t) => {
  const plan = planWith(
    3,
    { at: 0, kind: 'damage', zone: 'snapshot', bit: 0 },
    { at: 0, kind: 'disk error', target: 1, operation: 'none' },
  )
  t.deepEqual((await new Cluster({ ...plan, limits: plan.limits.map(() => ({})) }).run()).faults, {})
})

test('a read that begins in the very event in which a write was acknowledged must see it', async (t) => {
  const watch = { expectToken: () => undefined, onAcknowledged: () => undefined }
  const operations = new Operations(drawPlan(5), new World(1), watch as never)
  const stale = { exec: () => Promise.resolve(), query: () => Promise.resolve([]) }
  await operations.append(stale as never, 'writer', 0)
  await operations.read(stale as never, 'reader', 0)
  t.throws(() => checkHistory(operations.history), { message: /^the append of 1 to 0 is lost/ })
})
