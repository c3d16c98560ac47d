/** Whole nodes on disks that are full for a while, slow, or broken: what clients, the others and the operator see. */
import test, { type ExecutionContext } from 'ava'
import path from 'node:path'
import { addressOf, members, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { Client, connect } from '../../lib/client/client.js'
import { configurationBytes } from '../../lib/codec/log-entry.js'
import { encodeInstallSnapshotHeader } from '../../lib/codec/peer-protocol.js'
import { DqliteError } from '../../lib/errors.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { Node } from '../../lib/node/node.js'
import type { NodeLimits } from '../../lib/options.js'
import { FaultyDisk, type DiskOperation, type Fault } from '../../lib/simulator/faulty-disk.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { barrier } from '../raft/support.js'
import { configurationEntry } from '../support/entries.js'
import { FakeMember } from '../support/fake-member.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { until } from '../support/wire.js'

fewAtOnce()

const segmentBytes = 64 * 1024
const timings = { networkLatencyNs: 20_000_000 }

/** The writes of the log complete when `isStopped` is false. */
class TestDisk extends FaultyDisk {
  isStopped = false
  readonly #waiting: (() => void)[]

  constructor(seed: number) {
    const waiting: (() => void)[] = []
    super({ seed, defer: (complete) => void (this.isStopped ? waiting.push(complete) : setImmediate(complete)) })
    this.#waiting = waiting
  }

  goOn(): void {
    this.isStopped = false
    for (const complete of this.#waiting.splice(0)) complete()
  }

  fill(): void {
    this.capacityBytes = this.usedBytes
  }

  free(): void {
    this.capacityBytes = Infinity
  }
}

interface Member {
  node: Node
  readonly disk: TestDisk
  readonly warnings: string[]
  readonly failures: DqliteError[]
  readonly options: NodeOptions
}

async function cluster(t: ExecutionContext, size: number, limits: Partial<Record<keyof NodeLimits, number>> = {}) {
  const addresses = (await freePorts(size)).map((port) => `127.0.0.1:${port}`)
  const all: Member[] = []
  for (const [i, address] of addresses.entries()) {
    const disk = new TestDisk(i + 1)
    const warnings: string[] = []
    const failures: DqliteError[] = []
    const options: NodeOptions = {
      id: i + 1,
      address,
      dir: '/memory',
      ...timings,
      disk,
      seams: { segmentBytes },
      limits: { diskReserveBytes: segmentBytes, diskRetryMs: 20, ...limits },
      onWarning: (text) => warnings.push(text),
      onFailure: (error) => failures.push(error),
    }
    const member = { node: await Node.start(options), disk, warnings, failures, options }
    all.push(member)
    t.teardown(async () => {
      disk.free()
      disk.goOn()
      await member.node.close()
    })
  }
  const client = await connect({ addresses, database: 'app' })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  for (const { node } of all.slice(1)) await client.add({ id: node.id, address: node.address })
  await client.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)')
  return { all, client }
}

const insert = (client: Client, a: number, timeoutMs = 30_000) =>
  client.exec('INSERT INTO t VALUES (?, zeroblob(3000))', [a], { timeoutMs })
const rows = async (client: Client): Promise<number[]> =>
  (await client.query<{ a: number }>('SELECT a FROM t ORDER BY a')).map(({ a }) => a)

/** Writes until it is refused because a disk is full; what was acknowledged. */
async function untilFull(t: ExecutionContext, client: Client, from: number): Promise<number[]> {
  const written: number[] = []
  for (let a = from; a < from + 1000; a++) {
    try {
      await insert(client, a)
      written.push(a)
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      t.is(error.code, 'DATABASE_FULL')
      t.is(error.wire, 13)
      t.is(error.outcome, 'none')
      t.regex(error.message, /database or disk is full/)
      return written
    }
  }
  throw new Error('it was never full')
}

test('a lone node with a full disk refuses writes, serves reads, keeps what it acknowledged, and recovers by itself', async (t) => {
  const { all, client } = await cluster(t, 1)
  const [member] = all as [Member]
  const { disk, failures, warnings } = member
  await insert(client, 0)
  disk.fill()
  const written = [0, ...(await untilFull(t, client, 1))]
  t.true(written.length > 2, 'what was prepared takes the last entries')
  t.is(member.node.status.disk, 'full')
  t.is(member.node.status.state, 'leader')
  t.deepEqual(await rows(client), written)
  await t.throwsAsync(client.exec('DELETE FROM t'), { message: /is full/ })
  await t.throwsAsync(
    client.transaction(async (tx) => tx.exec('DELETE FROM t')),
    { message: /is full/ },
  )
  t.deepEqual(await client.query('SELECT count(*) AS n FROM t'), [{ n: written.length }])
  disk.free()
  await until(() => member.node.status.disk === 'good')
  await insert(client, 5000)
  t.deepEqual(await rows(client), [...written, 5000])
  t.deepEqual(failures, [])
  t.is(warnings.filter((text) => text.includes('the disk is full')).length, 1)
  t.is(warnings.filter((text) => text.includes('room again')).length, 1)
  await member.node.close()
  member.node = await Node.start(member.options)
  t.deepEqual(await rows(client), [...written, 5000])
})

test('a founder whose first start was interrupted, or found no room, is a cluster with the next one', async (t) => {
  for (let at = 1; at < 40; at++) {
    const disk = new TestDisk(at)
    const [port] = await freePorts(1)
    const options: NodeOptions = {
      id: 1,
      address: `127.0.0.1:${port}`,
      dir: '/memory',
      ...timings,
      disk,
      seams: { segmentBytes },
      limits: { diskReserveBytes: segmentBytes, diskRetryMs: 20 },
    }
    let operations = 0
    const isFull = at % 2 === 0
    disk.fault = ({ kind }) => (kind !== 'read' && ++operations >= at / 2 ? (isFull ? 'ENOSPC' : 'crash') : undefined)
    const first = await Node.start(options).catch(() => undefined)
    disk.fault = undefined
    await first?.close().catch(() => undefined)
    if (!isFull) disk.crash()
    const node = await Node.start(options)
    await using client = await connect({ addresses: [options.address], database: 'app' })
    await client.exec('CREATE TABLE t (a)')
    t.is((await client.members()).length, 1, `interrupted at ${at}`)
    await node.close()
  }
})

/** Removes segments and snapshots, and gives them by their names. */
function takeLog(disk: TestDisk): (readonly [string, Buffer])[] {
  const files = disk.paths().filter((name) => /(?:open|snapshot|\d{16})-/.test(name))
  const taken = files.map((name) => [name, disk.peek(name)!] as const)
  for (const name of files) disk.poke(name, undefined)
  return taken
}

test('a founder that has lost its log founds no second cluster, and says why it does not lead', async (t) => {
  const { all } = await cluster(t, 1)
  const { node, disk, options, warnings } = all[0]!
  await node.close()
  const files = takeLog(disk)
  all[0]!.node = await Node.start(options)
  t.deepEqual(all[0]!.node.status.servers, [])
  t.not(all[0]!.node.status.state, 'leader')
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /holds no entries, though this member took part in term 1: .* dqlite doctor /)
  await all[0]!.node.close()
  takeLog(disk)
  for (const [name, bytes] of files) disk.poke(name, bytes)
  all[0]!.node = await Node.start(options)
  t.is(all[0]!.node.status.state, 'leader', 'with its files back')
})

for (const [who, id, votedFor, membersSeen, commitIndex] of [
  ['a founder', 1n, undefined, [], 0],
  ['one that has voted', 2n, 3n, [], 0],
  ['one that was seen as a voter', 2n, undefined, [{ id: 2n, address: 'a:1', role: 'voter' }], 0],
  ['one that is told of later commits', 2n, undefined, [], 9],
] as const)
  test(`${who} without a log does not lead when the part that it is sent names it as the only voter`, async (t) => {
    const address = `127.0.0.1:${(await freePorts(1))[0]!}`
    const disk = new TestDisk(1)
    const opened = await openDataDirectory({ dir: '/memory', disk, autoRecovery: true, logCacheBytesMax: 0 })
    await opened.metadata.save({ term: 2, votedFor })
    await opened.close()
    const options = { id, address, dir: '/memory', disk, membersSeen, seams: { segmentBytes }, onWarning: t.log }
    const first = await Node.start(options)
    t.teardown(() => first.close())
    const leader = await FakeMember.start(3n, address)
    t.teardown(() => leader.stop())
    const configuration = { servers: [{ id, address, role: 'voter' }] } as const
    // Of the leader's own term: an older one would show the loss by itself.
    const entries = [{ ...configurationEntry(1, 2), configuration, byteLength: configurationBytes(configuration) }]
    leader.send({ type: 'appendEntries', term: 2, prev: { index: 0, term: 0 }, commitIndex, entries })
    await until(() => first.status.lastPersisted > 0)
    t.true(first.status.isCatchingUp)
    await first.close()
    const again = await Node.start(options)
    t.teardown(() => again.close())
    t.like(again.status, { state: 'follower', lastIndex: 1, isCatchingUp: true })
  })

test('a node stops and starts on a full disk, with everything that it acknowledged', async (t) => {
  const { all, client } = await cluster(t, 1)
  const [member] = all as [Member]
  await insert(client, 0)
  member.disk.fill()
  const written = [0, ...(await untilFull(t, client, 1))]
  await member.node.close()
  // What the stop has freed is gone by the start.
  member.disk.fill()
  member.node = await Node.start(member.options)
  t.deepEqual(await rows(client), written)
  member.disk.free()
  await until(() => member.node.status.disk === 'good')
  await insert(client, 5000)
  t.deepEqual(await rows(client), [...written, 5000])
})

test('a leader with a full disk hands over; it follows, says that it takes no more, and catches up when there is room', async (t) => {
  const { all, client } = await cluster(t, 3)
  const [first] = all as [Member]
  t.is(first.node.status.state, 'leader')
  first.disk.fill()
  const written: number[] = []
  for (let a = 0; first.node.status.state === 'leader' || a < 100; a++) {
    await insert(client, a)
    written.push(a)
  }
  t.deepEqual(await rows(client), written, 'no client was refused anything')
  const leader = all.find(({ node }) => node.status.state === 'leader')!
  t.not(leader, first)
  t.true(first.warnings.some((text) => text.includes('leadership is handed over')))
  t.is(first.node.status.disk, 'full')
  const ahead = leader.node.status.commitIndex - first.node.status.lastPersisted
  t.true(ahead > 0)
  first.disk.free()
  await until(() => first.node.status.lastApplied >= leader.node.status.commitIndex)
  t.is(first.node.status.disk, 'good')
  for (const { failures } of all) t.deepEqual(failures, [])
})

test('where all disks are full writes are refused, reads served, members changed; and all recovers when one has room', async (t) => {
  const { all, client } = await cluster(t, 3)
  for (const { disk } of all) disk.fill()
  const written = await untilFull(t, client, 0)
  await until(() => all.filter(({ node }) => node.status.disk === 'full').length >= 2)
  t.deepEqual(await rows(client), written)
  const leader = all.find(({ node }) => node.status.state === 'leader')!
  const spare = all.find((member) => member !== leader && member.node.status.disk === 'full')!
  // One that was full first has been spared the last entries, and is not counted on until the leader knows that it has them.
  await until(() => leader.node.metrics().followers.every(({ lagEntries }) => lagEntries === 0))
  await client.assign(spare.node.id, 'standby')
  await client.assign(spare.node.id, 'voter')
  for (const { disk } of all) disk.free()
  await until(() => all.every(({ node }) => node.status.disk === 'good'))
  // The leader hears of it with the next heartbeat.
  const isWritten = async (): Promise<boolean> => {
    try {
      await insert(client, 5000)
      return true
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'DATABASE_FULL') throw error
      return false
    }
  }
  while (!(await isWritten()));
  t.deepEqual(await rows(client), [...written, 5000])
  for (const { failures } of all) t.deepEqual(failures, [])
})

test('a leader whose log fails hands over before it goes: who waits for an answer gets it', async (t) => {
  const { all, client } = await cluster(t, 3)
  const [first] = all as [Member]
  await insert(client, 0)
  let failedFile: string | undefined
  let writtenAfter = 0
  first.disk.fault = ({ kind, path: file }: DiskOperation): Fault | undefined => {
    if (file === failedFile && kind !== 'read') writtenAfter++
    if (kind !== 'append') return undefined
    failedFile ??= file
    return 'EIO'
  }
  for (let a = 1; a < 20; a++) await insert(client, a)
  t.deepEqual(
    await rows(client),
    Array.from({ length: 20 }, (_, a) => a),
  )
  await until(() => first.failures.length > 0)
  t.is(writtenAfter, 0, 'what has failed is not written again')
  const [failure] = first.failures as [DqliteError]
  t.is(failure.code, 'DISK_FAILED')
  t.true(failure.message.includes(path.basename(failedFile!)))
  t.regex(failure.message, /EIO.*\/memory.*start the node again.*remove this member/)
  t.is(first.failures.length, 1)
  t.is(first.node.status.disk, 'failed')
  t.is(first.node.status.leader, undefined)
  t.true(first.warnings.some((text) => text.includes('leadership is handed over')))
})

test('a leader that has failed with nobody to hand over to says no more that it leads, nor that it hears anybody', async (t) => {
  const { all, client } = await cluster(t, 2, { snapshotThreshold: 8, snapshotTrailing: 8 })
  const { node, disk, failures } = all.find((member) => member.node.status.state === 'leader')!
  disk.fault = ({ kind, path: file }) => (kind === 'write' && file.includes('snapshot') ? 'EIO' : undefined)
  const write = async (): Promise<void> => {
    for (let a = 0; failures.length === 0; a++) await insert(client, a)
  }
  write().catch(() => undefined) // the last one finds no leader
  await until(() => failures.length > 0)
  t.like(node.metrics(), { disk: 'failed', state: 'follower', leader: undefined })
  t.deepEqual(node.metrics().followers, [])
})

test('a follower whose log fails stops acknowledging at once, and says so', async (t) => {
  const { all, client } = await cluster(t, 3)
  const last = all[2]!
  last.disk.fault = ({ kind }) => (kind === 'append' ? 'EIO' : undefined)
  for (let a = 0; a < 10; a++) await insert(client, a)
  await until(() => last.failures.length > 0)
  t.is(last.node.status.disk, 'failed')
  t.deepEqual(
    await rows(client),
    Array.from({ length: 10 }, (_, a) => a),
  )
})

/** A node that has acknowledged entry 1 of term 1 to a leader which says what the test says. */
async function ledByHand(t: ExecutionContext) {
  const disk = new TestDisk(1)
  const address = `127.0.0.1:${(await freePorts(1))[0]!}`
  const failures: DqliteError[] = []
  const options: NodeOptions = {
    id: 3,
    address,
    dir: '/memory',
    disk,
    seams: { segmentBytes },
    limits: { diskReserveBytes: segmentBytes },
    onWarning: (text) => t.log(text),
    onFailure: (error) => failures.push(error),
  }
  const node = await Node.start(options)
  t.teardown(() => node.close())
  const leader = await FakeMember.start(1n, address)
  t.teardown(() => leader.stop())
  let prev = { index: 0, term: 0 }
  const append = async (term: number): Promise<void> => {
    const index = prev.index + 1
    const entry = index === 1 ? configurationEntry(index, term) : barrier(index, term)
    leader.send({ type: 'appendEntries', term, prev, commitIndex: 0, entries: [entry] })
    prev = { index, term }
    await until(() => node.status.lastIndex === index)
    // It goes to the disk at the end of the turn.
    await new Promise(setImmediate)
  }
  // Those of term 0 carry checksums.
  const acknowledged = (): number[] =>
    leader.received.flatMap((message) =>
      message.type === 'appendEntriesResult' && message.term > 0 ? [message.lastLogIndex] : [],
    )
  await append(1)
  await until(() => acknowledged().includes(1))
  const refuseTerms = (fault: Fault): void => {
    disk.fault = ({ kind, path: file }) => (kind === 'write' && file.includes('metadata') ? fault : undefined)
  }
  return { node, disk, options, failures, leader, append, acknowledged, refuseTerms }
}

test('a node that has failed does not acknowledge a write that its disk completes afterwards', async (t) => {
  const { node, disk, failures, leader, append, acknowledged, refuseTerms } = await ledByHand(t)
  disk.isStopped = true
  await append(1)
  refuseTerms('EIO')
  await append(2)
  await until(() => failures.length > 0)
  disk.goOn()
  await until(() => node.metrics().appendDurations.count === 2)
  await node.close()
  await until(() => leader.connections === 0)
  t.deepEqual(acknowledged(), [1])
})

test('a node that is stopped while its term waits for room writes no entries of that term', async (t) => {
  const { node, disk, options, leader, append, refuseTerms } = await ledByHand(t)
  refuseTerms('ENOSPC')
  leader.send({ type: 'appendEntries', term: 2, prev: { index: 1, term: 1 }, commitIndex: 0, entries: [] })
  await until(() => node.status.disk === 'full')
  await append(2)
  await node.close()
  disk.fault = undefined
  await using again = await Node.start(options)
  t.like(again.status, { term: 1, lastIndex: 1, lastTerm: 1 })
})

test('a snapshot that finds no room is removed, the node goes on, and it is taken later although nothing is written', async (t) => {
  const { all, client } = await cluster(t, 1, { snapshotThreshold: 8, snapshotTrailing: 8 })
  const [{ disk, warnings, failures, node }] = all as [Member]
  disk.fault = ({ kind, path: file }) => (kind === 'write' && file.includes('snapshot') ? 'ENOSPC' : undefined)
  const before = disk.paths().filter((name) => /snapshot-\d/.test(name)).length
  for (let a = 0; a < 12; a++) await insert(client, a)
  await until(() => warnings.some((text) => /a snapshot of \d+ bytes found no room/.test(text)))
  t.true(warnings.filter((text) => text.includes('found no room')).length <= 3, warnings.join('\n'))
  t.false(disk.paths().some((name) => name.includes('tmp-snapshot')))
  t.is(disk.paths().filter((name) => /snapshot-\d/.test(name)).length, before)
  disk.fault = undefined
  await until(() => disk.paths().some((name) => /snapshot-\d+-\d+-\d+$/.test(name)))
  t.deepEqual(failures, [])
  t.is(node.status.state, 'leader')
})

test('a member that has no room for a snapshot refuses it, says so, and gets it when there is room', async (t) => {
  const { all, client } = await cluster(t, 1, { snapshotThreshold: 8, snapshotTrailing: 8 })
  for (let a = 0; a < 50; a++) await insert(client, a)
  const [first] = all as [Member]
  await until(() => first.disk.paths().some((name) => /snapshot-\d+-\d+-\d+$/.test(name)))
  const disk = new TestDisk(7)
  disk.fault = ({ kind, path: file }) => (kind === 'write' && file.includes('snapshot') ? 'ENOSPC' : undefined)
  const warnings: string[] = []
  const failures: DqliteError[] = []
  const address = `127.0.0.1:${(await freePorts(1))[0]!}`
  const late = await Node.start({
    ...first.options,
    id: 2,
    address,
    disk,
    onWarning: (text) => warnings.push(text),
    onFailure: (error) => failures.push(error),
  })
  t.teardown(() => late.close())
  const added = client.add({ id: 2n, address }, { timeoutMs: 60_000 })
  await until(() => warnings.some((text) => /was not stored.*ENOSPC/.test(text)))
  await until(() => late.status.disk === 'full')
  disk.fault = undefined
  await added
  await until(() => late.status.lastApplied >= first.node.status.commitIndex)
  t.is(late.status.disk, 'good')
  t.deepEqual(failures, [])
})

/** The first snapshot that is written there loses its temporary file just before that gets its name. */
function deleteFirstSnapshot(disk: TestDisk): void {
  const rename = disk.rename.bind(disk)
  disk.rename = async (from, to) => {
    if (to.includes('tmp-snapshot-')) {
      disk.rename = rename
      await disk.unlink(from)
    }
    return rename(from, to)
  }
}

test('a snapshot whose temporary file somebody deletes is given up, and the node goes on', async (t) => {
  const { all, client } = await cluster(t, 1, { snapshotThreshold: 8, snapshotTrailing: 8 })
  const [{ disk, warnings, failures }] = all as [Member]
  deleteFirstSnapshot(disk)
  for (let a = 0; warnings.length + failures.length === 0; a++) await insert(client, a, 5000)
  t.deepEqual(failures, [])
  t.regex(warnings.join(), /was given up in \/memory, so the log is not cut: .*ENOENT.*the next attempt comes within/)
  await insert(client, -1)
})

// In virtual time: a loop that is late says nothing about a slow disk, so on a busy machine this one would stall first.
test.serial(
  'a leader whose disk has become slow hands over to one whose disk is not, and does not come back at once',
  async (t) => {
    const virtual = new VirtualCluster()
    await virtual.run(async () => {
      const [nodes, disks, warnings]: [Node[], SlowDisk[], string[]] = [[], [], []]
      for (const member of members)
        nodes.push(
          await virtual.start(member, { onWarning: (text) => warnings.push(text) }, (disk) => disks.push(disk)),
        )
      const [first, disk] = [nodes[0]!, disks[0]!]
      await virtual.do(async () => {
        await using client = new Client({ ...virtual.reach, database: 'app' })
        for (const id of [2, 3]) await client.add({ id, address: addressOf(id) })
        await client.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)')
        disk.freeze()
        await insert(client, 0)
      })
      await virtual.until(() => first.status.state !== 'leader')
      disk.thaw()
      await virtual.world.run(60_000)
      const leader = nodes.find(({ status }) => status.state === 'leader')!
      t.like(first.status, { state: 'follower', term: 2, disk: 'slow', lastApplied: leader.status.commitIndex })
      for (const { status } of nodes.slice(1)) t.is(status.disk, 'good', 'no member has failed')
      t.regex(warnings.join('\n'), /^the disk of \/data is slow: .*\nleadership is handed over .* is slow$/)
    })
  },
)

test('a leader whose disk is always behind those of the others takes snapshots all the same', async (t) => {
  const { all, client } = await cluster(t, 3, { snapshotThreshold: 20, snapshotLogBytesMin: 0, slowDiskMs: 60_000 })
  const { disk } = all.find(({ node }) => node.status.state === 'leader')!
  const hasSnapshot = (): boolean => disk.paths().some((name) => name.includes('/snapshot-'))
  disk.isStopped = true
  for (let a = 0; a < 30; a++) await insert(client, a)
  t.false(hasSnapshot(), 'not before its entries are on the disk')
  disk.goOn()
  await until(hasSnapshot)
})

test('a node keeps its directory until a snapshot that was arriving is removed', async (t) => {
  const { node, disk, leader } = await ledByHand(t)
  const isThere = (): boolean => disk.paths().some((name) => name.includes('tmp-snapshot'))
  const unlink = disk.unlink.bind(disk)
  disk.unlink = async (file) => {
    // Slower than all else that a node does to close.
    if (file.includes('tmp-snapshot')) for (let turn = 0; turn < 5000; turn++) await new Promise(setImmediate)
    return unlink(file)
  }
  const configuration = { servers: [{ id: 1n, address: leader.address, role: 'voter' as const }] }
  const snapshot = { last: { index: 9, term: 1 }, configuration, configurationIndex: 1 }
  leader.sendBytes(encodeInstallSnapshotHeader({ type: 'installSnapshot', term: 1, snapshot }, 16))
  await until(isThere)
  await node.close()
  t.false(isThere())
})

for (const [what, limits] of [
  ['entries', { logCacheBytesMax: 0 }],
  ['snapshot', { snapshotThreshold: 8, snapshotTrailing: 8, snapshotLogBytesMin: 0 }],
] as const)
  test(`a leader that cannot read the ${what} that a member needs hands over to one that can`, async (t) => {
    const { all, client } = await cluster(t, 3, limits)
    const leader = all.find(({ node }) => node.status.state === 'leader')!
    const late = all.findLast((member) => member !== leader)!
    await late.node.close()
    for (let a = 0; a < 100; a++) await insert(client, a)
    const { commitIndex } = leader.node.status
    leader.disk.fault = ({ kind }) => (kind === 'read' ? 'EIO' : undefined)
    late.node = await Node.start(late.options)
    await until(() => late.node.status.lastApplied >= commitIndex)
    t.not(leader.node.status.state, 'leader')
    for (const { failures } of all) t.deepEqual(failures, [])
  })
