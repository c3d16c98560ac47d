/** Mistakes around a recovery: members that it took for lost come back, or it is done on each survivor. */
import test, { type ExecutionContext } from 'ava'
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import path from 'node:path'
import { connect } from '../../lib/client/client.js'
import { configurationByteLength } from '../../lib/raft/configuration.js'
import type { Entry, EntryId, Server } from '../../lib/raft/types.js'
import { Node } from '../../lib/node/node.js'
import { limitsOf } from '../../lib/simulator/window.js'
import { NodeDisk, systemError } from '../../lib/storage/disk.js'
import { recover, type RecoveredServer } from '../../lib/storage/offline.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { freeAddresses } from '../app/support.js'
import { barrier } from '../raft/support.js'
import { FakeMember } from '../support/fake-member.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { removeDirectory, temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

fewAtOnce()

/** Voters 1, 2 and 3 run, and have the same log. */
async function oldCluster(t: ExecutionContext) {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(4)
  const addressOf = (id: number): string => addresses[id - 1]!
  const dirOf = (id: number): string => path.join(root, String(id))
  const warnings: string[] = []
  const start = async (id: number): Promise<Node> => {
    // Whether a successor is found in 300 ms is up to the machine.
    const onWarning = (text: string): void =>
      void (id === 1 && !text.includes('nobody took over') && warnings.push(text))
    const node = await Node.start({
      id,
      address: addressOf(id),
      dir: dirOf(id),
      networkLatencyNs: 20_000_000,
      // Who catches up sees every configuration.
      limits: limitsOf('1'),
      onWarning,
    })
    t.teardown(() => node.close())
    return node
  }
  const connectToFirst = async () => {
    const client = await connect({ addresses: [addressOf(1)], database: 'db' })
    t.teardown(() => client.close())
    return client
  }

  const old = await Promise.all([1, 2, 3].map(start))
  const before = await connectToFirst()
  for (const id of [2, 3]) await before.add({ id, address: addressOf(id), role: 'voter' })
  await before.exec('CREATE TABLE t (n)')
  await until(() => old.every(({ status }) => status.lastPersisted === old[0]!.status.lastIndex))
  const leftOut = (id = 1): string[] => readdirSync(dirOf(id)).filter((name) => name.includes('left-out'))
  return { old, before, start, connectToFirst, addressOf, dirOf, warnings, leftOut }
}

/** They have stopped, after those of `removed` were removed in turn; 1 was recovered as the only one, and runs. */
async function recovered(t: ExecutionContext, removed: readonly number[] = []) {
  const { old, before, start, connectToFirst, addressOf, dirOf, warnings, leftOut } = await oldCluster(t)
  for (const id of removed) await before.remove(id)
  await before.close()
  await Promise.all(old.map((node) => node.close()))

  await recover(dirOf(1), [{ id: 1, address: addressOf(1), role: 'voter' }])
  warnings.length = 0
  const survivor = await start(1)
  return { survivor, client: await connectToFirst(), start, addressOf, dirOf, warnings, leftOut }
}

test('an old majority that comes back neither stops a recovered member nor overwrites it, also after its restart', async (t) => {
  const { survivor, client, start, warnings } = await recovered(t)
  await client.exec('INSERT INTO t VALUES (1)')
  const old = await Promise.all([2, 3].map(start))
  await until(() => old.some(({ status }) => status.state === 'leader'))

  await until(() => warnings.length > 0)
  t.regex(warnings.join('\n'), /server [23] .* refused: a recovery has left it out.*dqlite-left-out-[23]/)
  await client.exec('INSERT INTO t VALUES (2)')

  await survivor.close()
  warnings.length = 0
  const again = await start(1)
  await until(() => warnings.length > 0)
  t.is(again.status.state, 'leader')
  t.deepEqual([...(await client.query('SELECT n FROM t'))], [{ n: 1 }, { n: 2 }])
})

test('who is added again under such an id takes part, and is no longer noted', async (t) => {
  const { survivor, client, start, addressOf, dirOf, warnings, leftOut } = await recovered(t)
  t.deepEqual(leftOut(), ['dqlite-left-out-2', 'dqlite-left-out-3'])
  await removeDirectory(dirOf(2))
  await start(2)
  await client.add({ id: 2, address: addressOf(2), role: 'voter' })
  await client.exec('INSERT INTO t VALUES (1)')
  await survivor.close()
  t.deepEqual(leftOut(), ['dqlite-left-out-3'])
  t.deepEqual(warnings, [])
})

test('a member that fetches its log again admits who was added since the recovery, not who was a member before it', async (t) => {
  const { survivor, client, start, addressOf, dirOf, leftOut } = await recovered(t)
  await removeDirectory(dirOf(2))
  const [second] = await Promise.all([2, 4].map(start))
  for (const id of [4, 2]) await client.add({ id, address: addressOf(id), role: 'voter' })
  await second!.close()
  await survivor.close()
  // As if it had missed that.
  writeFileSync(path.join(dirOf(1), 'dqlite-left-out-2'), '')
  const segment = path.join(dirOf(1), readdirSync(dirOf(1)).sort()[0]!)
  writeFileSync(segment, readFileSync(segment).fill(0xff, 50, 60))

  const again = await start(1)
  t.true(again.status.isCatchingUp)
  // An entry of the new term, which 2 lacks.
  await client.exec('INSERT INTO t VALUES (1)')
  await until(() => !again.status.isCatchingUp)
  const back = await start(2)
  await until(() => back.status.lastPersisted >= again.status.lastPersisted)
  await client.transfer(2)
  await until(() => !again.isLeftOut(2n))
  await again.close()
  t.deepEqual(leftOut(), ['dqlite-left-out-3'])
})

test('who was removed by the last change is left out too, for that may not have been committed; not who went earlier', async (t) => {
  const { leftOut } = await recovered(t, [3, 2])
  t.deepEqual(leftOut(), ['dqlite-left-out-2'])
})

test('two survivors that were both recovered get the rows of the one that has more, and keep out who was left out', async (t) => {
  const { old, before, start, connectToFirst, addressOf, dirOf, leftOut } = await oldCluster(t)
  await old[1]!.close()
  // Where 2 will have the entry of its recovery.
  await before.exec('INSERT INTO t VALUES (1)')
  await before.close()
  await old[2]!.close()
  await old[0]!.close()
  const list = [1, 2].map((id) => ({ id, address: addressOf(id), role: 'voter' as const }))
  for (const { id } of list) await recover(dirOf(id), list)

  const both = await Promise.all([1, 2].map(start))
  const client = await connectToFirst()
  await client.exec('CREATE TABLE other (n)')
  if ((await client.leader()).id === 1n) await client.transfer(2)
  t.deepEqual([...(await client.query('SELECT n FROM t'))], [{ n: 1 }])
  await Promise.all(both.map((node) => node.close()))
  t.deepEqual([1, 2].map(leftOut), [['dqlite-left-out-3'], ['dqlite-left-out-3']])
})

test('a survivor that was recovered by itself, and comes late with later terms, gets the rows of the others', async (t) => {
  const { old, before, start, connectToFirst, addressOf, dirOf } = await oldCluster(t)
  await old[2]!.close()
  // The terms that follow that of 3.
  for (const id of [2, 1]) {
    await before.transfer(id)
    await before.exec('INSERT INTO t VALUES (1)')
  }
  await before.close()
  await old[1]!.close()
  await old[0]!.close()
  const list = [1, 3].map((id): RecoveredServer => ({
    id,
    address: addressOf(id),
    role: id === 3 ? 'voter' : 'standby',
  }))
  for (const id of [1, 3]) await recover(dirOf(id), list)

  await start(3)
  await using client = await connect({ addresses: [addressOf(3)], database: 'db' })
  await client.exec('INSERT INTO t VALUES (2)')
  await start(1)
  await client.assign(1, 'voter')
  await client.transfer(1)
  t.deepEqual([...(await (await connectToFirst()).query('SELECT n FROM t'))], [{ n: 2 }])
})

const configurationOf = (index: number, term: number, servers: readonly Server[]): Entry => ({
  type: 'configuration',
  index,
  term,
  configuration: { servers },
  byteLength: configurationByteLength({ servers }),
})

/** Member 2 of three had two entries when it was recovered without 3. The test speaks for 1. */
async function ledByHand(t: ExecutionContext) {
  const dir = temporaryDirectory(t)
  const [address, lost] = (await freeAddresses(2)) as [string, string]
  const leader = await FakeMember.start(1n, address)
  t.teardown(() => leader.stop())
  const servers = [leader.address, address, lost].map((at, i): Server => ({
    id: BigInt(i + 1),
    address: at,
    role: 'voter',
  }))
  const start = async (): Promise<Node> => {
    const node = await Node.start({ id: 2, address, dir, onWarning: (text) => t.log(text) })
    t.teardown(() => node.close())
    return node
  }
  const append = async (node: Node, term: number, prev: EntryId, entries: readonly Entry[]): Promise<void> => {
    leader.connect()
    leader.send({ type: 'appendEntries', term, prev, commitIndex: 1, entries })
    await until(() => node.metrics().appendDurations.count > 0)
  }
  const old = await start()
  await append(old, 1, { index: 0, term: 0 }, [configurationOf(1, 1, servers), barrier(2, 1)])
  await old.close()
  await recover(dir, servers.slice(0, 2))
  return { node: await start(), start, append, servers, dir }
}

test('a member that starts again after its recovery was cut off its log still keeps out who was left out', async (t) => {
  const { node, start, append } = await ledByHand(t)
  await append(node, node.status.term + 1, { index: 2, term: 1 }, [barrier(3, 1)])
  await node.close()
  const again = await start()
  t.is(again.status.servers.length, 3)
  t.true(again.isLeftOut(3n))
})

test('a configuration of the founder at the end of a log that was cut is not taken for a further recovery', async (t) => {
  const { node, start, append, servers } = await ledByHand(t)
  await append(node, node.status.term + 1, { index: 2, term: 1 }, [configurationOf(3, 1, servers)])
  await node.close()
  const again = await start()
  t.is(again.status.servers.length, 3)
  t.true(again.isLeftOut(3n))
})

test('who was added again is admitted also by a member that has no entry of its present leader', async (t) => {
  const { node, append, servers } = await ledByHand(t)
  const { term } = node.status
  const entries = [configurationOf(3, 1, servers.slice(0, 2)), configurationOf(4, term + 1, servers)]
  await append(node, term + 2, { index: 2, term: 1 }, entries)
  t.false(node.isLeftOut(3n))
})

test('who is named by a second recovery is admitted', async (t) => {
  const { survivor, start, addressOf, dirOf } = await recovered(t)
  await survivor.close()
  await recover(
    dirOf(1),
    [1, 2].map((id) => ({ id, address: addressOf(id), role: 'voter' })),
  )
  const again = await start(1)
  t.deepEqual(
    [2n, 3n].map((id) => again.isLeftOut(id)),
    [false, true],
  )
})

test('who is named by a later recovery of C dqlite, which only appends its entry, is admitted', async (t) => {
  const { node, start, append, servers, dir } = await ledByHand(t)
  const term = node.status.term + 1
  const entries = [configurationOf(3, 1, servers.slice(0, 2)), barrier(4, term)]
  await append(node, term, { index: 2, term: 1 }, entries)
  await node.close()
  const directory = await openDataDirectory({ dir, autoRecovery: false, logCacheBytesMax: 0 })
  await directory.log.append([configurationOf(5, 1, servers)])
  await directory.close()
  t.false((await start()).isLeftOut(3n))
})

test('a member whose recovery found no room for its entry goes on with the others when they come back', async (t) => {
  const { old, before, start, addressOf, dirOf } = await oldCluster(t)
  await before.close()
  await Promise.all(old.map((node) => node.close()))
  const disk = new NodeDisk()
  const open = disk.open.bind(disk)
  disk.open = (file, mode) =>
    /tmp-\d+-\d+$/.test(file) ? Promise.reject(systemError(constants.errno.ENOSPC, 'open', file)) : open(file, mode)
  const alone = [{ id: 1, address: addressOf(1), role: 'voter' }] as const
  await t.throwsAsync(recover(dirOf(1), alone, { disk }), { code: 'DISK_FAILED' })

  const [first] = await Promise.all([1, 2].map(start))
  t.false(first!.isLeftOut(2n))
  await using client = await connect({ addresses: [1, 2].map(addressOf), database: 'db' })
  await client.exec('INSERT INTO t VALUES (1)')
})
