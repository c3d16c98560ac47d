/** When captured transactions enter the log at once, and when they wait for others while an entry is under way. */
import test, { type ExecutionContext } from 'ava'
import { bootTimeMs } from '../../lib/clock.js'
import type { Engine } from '../../lib/engine/engine.js'
import type { Node } from '../../lib/node/node.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { until, WireClient } from '../support/wire.js'

/**
 * A leader whose own disk holds the entry of a first write back, or that of the only other member does; `write` ends when one
 * more is captured.
 */
async function withOneUnderWay(t: ExecutionContext, { isLoopBusy = false, isOwnDisk = true } = {}) {
  const disk = new StoppingDisk()
  let looks = 0
  const loopIdleMs = (): number => {
    looks++
    return isLoopBusy ? 0 : bootTimeMs()
  }
  const size = isOwnDisk ? 1 : 2
  const optionsOf = (id: number) => ({
    // However long the disk is held, no write is kept out for that.
    limits: { pipelineMsMax: 60_000 },
    ...(id === size && { disk }),
    ...(id === 1 && { seams: { loopIdleMs } }),
  })
  const [node] = (await startNodes(t, size, optionsOf)) as [Node]
  const client = clientOf(t, [node], { sessionsMax: 24 })
  await client.exec('CREATE TABLE a (id INTEGER PRIMARY KEY)')
  const before = looks
  await until(() => looks > before)
  disk.isStopped = true
  t.teardown(() => disk.goOn())
  const writes: Promise<unknown>[] = []
  const write = async (): Promise<void> => {
    const { bytes } = node.metrics().uncommitted
    writes.push(client.exec('INSERT INTO a VALUES (NULL)'))
    await until(() => node.metrics().uncommitted.bytes > bytes)
  }
  await write()
  await until(() => disk.waiting === 1 && (isOwnDisk || node.status.lastPersisted === node.status.lastIndex))
  const first = node.status.lastIndex
  const entries = (): number => node.status.lastIndex - first
  return { node, client, disk, writes, write, entries }
}

for (const [busy, how] of [
  ['its own disk', {}],
  ['its loop', { isLoopBusy: true, isOwnDisk: false }],
] as const)
  test(`while ${busy} is busy, a leader lets writes wait for an entry that is under way, and share the next one`, async (t) => {
    const { client, disk, writes, write, entries } = await withOneUnderWay(t, how)
    for (let i = 0; i < 3; i++) await write()
    t.is(entries(), 0)
    disk.goOn()
    await Promise.all(writes)
    t.is(entries(), 1)
    t.is((await client.query('SELECT count(*) AS n FROM a'))[0]!.n, 4)
  })

test('eight writes wait for no more, or as many as are under way', async (t) => {
  const { disk, writes, write, entries } = await withOneUnderWay(t)
  for (const [before, company] of [8, 9].entries()) {
    for (let i = 1; i < company; i++) await write()
    t.is(entries(), before)
    await write()
    await until(() => entries() === before + 1)
  }
  disk.goOn()
  await Promise.all(writes)
  t.is(entries(), 2)
})

/** `writeAtOnce`: so many writers are read in one turn of the leader's loop; gives the entries that came of it. */
async function withWriters(t: ExecutionContext, count: number, { isDirect = true } = {}) {
  let engine!: Engine
  const [node] = (await startNodes(t, 1, {
    limits: { statementBudgetMs: 10_000 },
    seams: { onOpened: (opened) => (engine = opened.engine) },
  })) as [Node]
  const port = Number(node.address.split(':')[1])
  const writers = await Promise.all(Array.from({ length: count }, () => WireClient.open({ port })))
  await writers[0]!.exec('CREATE TABLE a (id INTEGER PRIMARY KEY)')
  let texts = 0
  // A text that comes again needs no JavaScript.
  const sql = (): string => `INSERT INTO a VALUES (NULL) -- ${isDirect ? 0 : texts++}`
  for (const writer of writers) await writer.exec(sql())
  return async (howMany: number): Promise<number> => {
    const { lastIndex } = node.status
    const { directRequests } = engine
    const some = writers.slice(0, howMany)
    for (const writer of some) writer.requestExec(sql())
    for (const writer of some) t.regex(await writer.answer(), /^\d+\/1$/)
    t.is(engine.directRequests - directRequests, isDirect ? howMany : 0)
    return node.status.lastIndex - lastIndex
  }
}

for (const isDirect of [true, false])
  test(`half of many writers leave before the others of their turn run, ${isDirect ? 'without' : 'with'} JavaScript`, async (t) => {
    const writeAtOnce = await withWriters(t, 64, { isDirect })
    t.is(await writeAtOnce(15), 1)
    t.is(await writeAtOnce(64), 3, '16, 16 and 32: how many there are shows only as they come')
    t.is(await writeAtOnce(60), 2)
  })

test('writers that have left are forgotten', async (t) => {
  const writeAtOnce = await withWriters(t, 64)
  await writeAtOnce(64)
  t.is(await writeAtOnce(24), 1)
  for (let i = 0; i < 64; i++) await writeAtOnce(1)
  t.is(await writeAtOnce(24), 2)
})

test('what fills an entry by itself waits for no other', async (t) => {
  const { client, disk, writes, write, entries } = await withOneUnderWay(t)
  await write()
  t.is(entries(), 0)
  writes.push(client.exec('CREATE TABLE large AS SELECT zeroblob(1100000) AS a'))
  await until(() => entries() > 0)
  disk.goOn()
  await Promise.all(writes)
  t.is((await client.query('SELECT count(*) AS n FROM large'))[0]!.n, 1)
})

test('while loop and disk have time to spare, no write waits for another', async (t) => {
  const { disk, writes, write, entries } = await withOneUnderWay(t, { isOwnDisk: false })
  for (const count of [1, 2, 3]) {
    await write()
    await until(() => entries() === count)
  }
  disk.goOn()
  await Promise.all(writes)
  t.is(entries(), 3)
})

test('what an operator asks for finds the gathered writes in the log', async (t) => {
  const { node, client, disk, writes, write, entries } = await withOneUnderWay(t)
  await write()
  t.is(entries(), 0)
  const added = client.add({ id: 2, address: '127.0.0.1:1', role: 'spare' })
  await until(() => entries() === 2)
  disk.goOn()
  await Promise.all([added, ...writes])
  t.deepEqual(
    node.status.servers.map(({ id }) => id),
    [1n, 2n],
  )
})

test('a member that gets its vote meanwhile does not take the place of a write in the log', async (t) => {
  const { client, disk, writes, write, entries } = await withOneUnderWay(t)
  const slow = new StoppingDisk()
  const [other] = (await startNodes(t, 1, { id: 2, disk: slow })) as [Node]
  t.teardown(() => slow.goOn())
  slow.isStopped = true
  const added = client.add({ id: 2, address: other.address })
  // It is being caught up once the configuration that names it is committed, and it writes what it gets.
  disk.goOn()
  await until(() => slow.waiting === 1)
  disk.isStopped = true
  const before = entries()
  await write()
  await until(() => disk.waiting === 1)
  await write()
  await until(() => entries() === before + 2)
  slow.goOn()
  await until(() => entries() === before + 3)
  disk.goOn()
  await Promise.all([added, ...writes])
  t.is(other.status.servers.find(({ id }) => id === 2n)?.role, 'voter')
  t.is((await client.query('SELECT count(*) AS n FROM a'))[0]!.n, 3)
})
