/** Members whose logs have the same indexes and terms, and other entries (decision 47): what they say, and both ways out. */
import test, { type ExecutionContext } from 'ava'
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { connect } from '../../lib/client/client.js'
import { encodeContentHeader, encodeDatabaseHeader } from '../../lib/codec/data-directory.js'
import { Engine } from '../../lib/engine/engine.js'
import type { DqliteError } from '../../lib/errors.js'
import { inspect } from '../../lib/node/inspection.js'
import { Node } from '../../lib/node/node.js'
import { StateMachine } from '../../lib/node/state-machine.js'
import type { Role } from '../../lib/raft/types.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { recover } from '../../lib/storage/offline.js'
import { repairDirectory } from '../../lib/storage/treatment.js'
import { freeAddresses, openApp } from '../app/support.js'
import { dqlite } from '../support/command.js'
import { exec, imageOf, replicate } from '../support/engine.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { inChunks } from '../support/snapshot-content.js'
import { smallReserve, temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

fewAtOnce()

/**
 * Member 1 is the only voter, and 2 and 3 are standbys. 1 is copied, writes 'lost' and is put back to the copy, and 2 with it, while
 * 3 keeps that row. Then 1 writes 'kept', as the same entry of the same term. All run, and nobody has noticed.
 */
async function reverted(t: ExecutionContext) {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(3)
  const addressOf = (id: number): string => addresses[id - 1]!
  const dirOf = (id: number): string => path.join(root, String(id))
  const failures = new Map<number, DqliteError>()
  const warnings: string[] = []
  const nodes = new Map<number, Node>()
  const start = async (...ids: number[]): Promise<void> => {
    for (const id of ids) {
      const onFailure = (error: DqliteError): void => void failures.set(id, error)
      const place = { id, address: addressOf(id), dir: dirOf(id) }
      const node = await Node.start({
        ...place,
        networkLatencyNs: 40_000_000,
        limits: smallReserve,
        onFailure,
        onWarning: (text) => void warnings.push(text),
      })
      t.teardown(() => node.close())
      nodes.set(id, node)
    }
  }
  const stop = async (...ids: number[]): Promise<void> => {
    for (const id of ids) await nodes.get(id)!.close()
  }
  const hasCaughtUp = (ids: readonly number[], leader = 1) =>
    until(() => ids.every((id) => nodes.get(id)!.status.lastApplied === nodes.get(leader)!.status.lastIndex))
  const withClient = async <T>(act: (client: Awaited<ReturnType<typeof connect>>) => Promise<T>): Promise<T> => {
    await using client = await connect({ addresses, database: 'db', timeoutMs: 30_000 })
    return await act(client)
  }
  const write = (value: string | Buffer) => withClient((client) => client.exec('INSERT INTO t VALUES (?)', [value]))
  const rows = (): Promise<unknown[]> =>
    withClient(async (client) => {
      t.deepEqual([...(await client.query('PRAGMA integrity_check'))], [{ integrity_check: 'ok' }])
      return (await client.query<{ v: unknown }>("SELECT v FROM t WHERE typeof(v) = 'text'")).map(({ v }) => v)
    })

  await start(1, 2, 3)
  await withClient(async (client) => {
    for (const id of [2, 3]) await client.add({ id, address: addressOf(id), role: 'standby' })
    await client.exec('CREATE TABLE t (v)')
  })
  await hasCaughtUp([2, 3])
  await stop(2, 1)
  cpSync(dirOf(1), path.join(root, 'copy'), { recursive: true })
  await start(1)
  await write('lost')
  await hasCaughtUp([3])
  await stop(3, 1)
  rmSync(dirOf(1), { recursive: true })
  cpSync(path.join(root, 'copy'), dirOf(1), { recursive: true })
  await start(1)
  await write('kept')
  await start(2, 3)
  await hasCaughtUp([2, 3])
  const assign = (id: number, role: Role) => withClient((client) => client.assign(id, role))
  return { nodes, failures, warnings, start, stop, hasCaughtUp, withClient, write, rows, assign, addressOf, dirOf }
}

const marksIn = (dir: string): string[] => readdirSync(dir).filter((name) => name.includes('diverged'))

for (const [size, value] of [
  ['small', 'next'],
  ['large', Buffer.alloc(2 << 20)],
] as const)
  test(`a member stops at a ${size} entry that was written on other data, and keeps its own whole`, async (t) => {
    const { nodes, failures, start, stop, hasCaughtUp, write, dirOf } = await reverted(t)
    await write(value)
    await hasCaughtUp([2])
    await until(() => failures.size > 0)
    const index = nodes.get(1)!.status.lastIndex
    t.deepEqual([...failures.keys()], [3])
    t.is(failures.get(3)!.code, 'DATA_DIVERGED')
    t.regex(failures.get(3)!.message, new RegExp(`^database db differs.* Entry ${index} .*dqlite doctor ${dirOf(3)}`))
    t.like(nodes.get(3)!.metrics(), { divergedAt: index, checksum: undefined })

    await stop(3)
    t.deepEqual(marksIn(dirOf(3)), [`dqlite-diverged-${index}`])
    await t.throwsAsync(start(3), { code: 'DATA_DIVERGED', message: /^dqlite-diverged-\d+ is in/ })
    const { databases, irregularities } = await inspect(dirOf(3))
    t.like(databases, [{ name: 'db', tables: { t: 1 }, problems: [] }])
    t.regex(irregularities.join('\n'), /a start is refused[^]*The rows are those before that entry/)
  })

test('the doctor compares members that have applied the same, before any write shows it', async (t) => {
  const { nodes, addressOf } = await reverted(t)
  const [first, second, third] = [1, 2, 3].map((id) => nodes.get(id)!.metrics().checksum)
  t.is(first, second)
  const { status, stdout } = await dqlite('doctor', '-s', addressOf(1))
  t.is(status, 2)
  t.regex(stdout, new RegExp(`notOneCluster: Members have different data.*${third} at ${addressOf(3)}`))
})

test("after the doctor's repair the member has the leader's data, and its own are set aside", async (t) => {
  const { nodes, failures, start, stop, hasCaughtUp, write, addressOf, dirOf } = await reverted(t)
  await write('next')
  await until(() => failures.has(3))
  const { stdout: report } = await dqlite('doctor', '-s', addressOf(1))
  t.regex(report, /takes no part: its data differ[^]*has stopped at entry \d+, which was written on other/)
  await stop(3)
  const { status, stdout } = await dqlite('doctor', dirOf(3))
  t.is(status, 2)
  t.regex((await dqlite('last-entry', '--dir', dirOf(3))).stderr, /cannot keep its entries from \d+ on/)
  t.regex(stdout, /\ndiverged: .*--repair, then start.*recover --force.*\n--repair would set \d+ files/)

  t.regex((await repairDirectory(dirOf(3)))!, /^set \d+ files aside/)
  t.deepEqual(marksIn(dirOf(3)), [])
  t.true(readdirSync(dirOf(3)).some((name) => name.startsWith('corrupt-')))
  failures.clear()
  await start(3)
  await write('last')
  await hasCaughtUp([3])
  t.is(nodes.get(3)!.metrics().checksum, nodes.get(1)!.metrics().checksum)
  t.is(failures.size, 0)
})

/** The odd one has come to lead three voters, and has written: the other two have stopped. */
async function ledByTheOddOne(t: ExecutionContext) {
  const cluster = await reverted(t)
  const { failures, stop, withClient, assign } = cluster
  for (const id of [2, 3]) await assign(id, 'voter')
  await withClient((client) => client.transfer(3))
  await cluster.write('next')
  await until(() => failures.size === 2)
  t.deepEqual([...failures.keys()].sort(), [1, 2])
  await stop(1, 2)
  failures.clear()
  return cluster
}

test('a majority that has stopped behind such a leader can take its data', async (t) => {
  const { failures, start, write, rows, hasCaughtUp, dirOf } = await ledByTheOddOne(t)
  for (const id of [1, 2]) await repairDirectory(dirOf(id))
  await start(1, 2)
  await write('last')
  t.deepEqual(await rows(), ['lost', 'next', 'last'])
  await hasCaughtUp([1, 2], 3)
  t.is(failures.size, 0)
})

test('or it keeps its own by a recovery, which has to be forced', async (t) => {
  const { start, stop, write, rows, addressOf, dirOf } = await ledByTheOddOne(t)
  await stop(3)
  const servers = [{ id: 1, address: addressOf(1), role: 'voter' } as const]
  await t.throwsAsync(recover(dirOf(1), servers), {
    code: 'BAD_OPTION',
    message: /cannot keep its entries from \d+ on/,
  })
  t.is((await diagnoseDirectory(dirOf(1))).verdict, 'diverged')
  await recover(dirOf(1), servers, { isForced: true })
  t.is((await diagnoseDirectory(dirOf(1))).verdict, 'healthy')
  await start(1)
  await write('last')
  t.deepEqual(await rows(), ['kept', 'last'])
})

test('a member that cannot leave its mark says how to make it', async (t) => {
  const { nodes, failures, warnings, stop, write, dirOf } = await reverted(t)
  const mark = path.join(dirOf(3), `dqlite-diverged-${nodes.get(1)!.status.lastIndex + 1}`)
  mkdirSync(mark) // in its way
  await write('next')
  await until(() => failures.has(3))
  await stop(3)
  t.true(warnings.some((text) => text.includes(mark) && text.includes('make that empty file')))
  rmSync(mark, { recursive: true })
  writeFileSync(mark, '')
  t.is((await diagnoseDirectory(dirOf(3))).verdict, 'diverged')
})

/** An only member that has a snapshot with this row, and one entry behind that. */
async function loneMember(t: ExecutionContext, row: string) {
  const [address] = await freeAddresses(1)
  const options = { dir: temporaryDirectory(t), address: address!, limits: { snapshotThreshold: 10 } }
  const app = await openApp(t, options)
  const db = app.db('db')
  await db.exec(`CREATE TABLE t (v); CREATE TABLE u AS SELECT '${row}' AS v`)
  while (app.node.status.lastIndex < 10) await db.exec('INSERT INTO t VALUES (1)')
  await until(() => app.node.metrics().snapshotsTaken === 1)
  await db.exec('INSERT INTO t VALUES (2)')
  await app.close()
  const name = readdirSync(options.dir).find((each) => /^snapshot[-\d]+$/.test(each))!
  return { options, snapshot: path.join(options.dir, name) }
}

test("an only member with another's snapshot is never ready, says why, and goes on with its own", async (t) => {
  const [{ options, snapshot }, twin] = await Promise.all([loneMember(t, 'own'), loneMember(t, 'other')])
  const own = readFileSync(snapshot)
  cpSync(twin.snapshot, snapshot)
  const app = await openApp(t, options)
  await t.throwsAsync(app.ready(), { code: 'DATA_DIVERGED' })
  await app.close()
  t.regex((await diagnoseDirectory(options.dir)).advice, /cannot fetch other data.*put the right ones back/)

  writeFileSync(snapshot, own)
  rmSync(path.join(options.dir, marksIn(options.dir)[0]!))
  t.deepEqual([...(await (await openApp(t, options)).db('db').query('SELECT v FROM u'))], [{ v: 'own' }])
})

test('the pages that C 1.11 keeps of a deleted database are no difference', async (t) => {
  const [leader, follower] = [0, 1].map(() => Engine.create({ statementBudgetMs: 10_000 })) as [Engine, Engine]
  t.teardown(() => Promise.all([leader.close(), follower.close()]))
  const database = leader.database('db')
  const connection = database.connect()
  exec(connection, 'CREATE TABLE t (v); INSERT INTO t VALUES (zeroblob(30000))')
  replicate(database)
  const kept = imageOf(database)
  exec(connection, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT')
  kept.set(database.takeCaptured()!.subarray(-4096))

  const content = Buffer.concat([encodeContentHeader(1), encodeDatabaseHeader('db', kept.length, 0), kept])
  await new StateMachine(follower, { checkpointFrames: 1000 }).restore(inChunks(content, 5000))
  t.is(follower.find('db'), undefined)
})
