/** A leader that is heard and cannot serve makes way. For statements see stuck-statement.test.ts. */
import test, { type ExecutionContext } from 'ava'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { cliPath } from '../../lib/cli/node-process.js'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { Watchdog } from '../../lib/node/watchdog.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { until } from '../support/wire.js'

const limits = { heartbeatMs: 100, electionTimeoutMs: 1500, slowDiskMs: 700 }

test('only standing still counts: not slow progress, a large entry, a stopped process, or a burst without descriptors', (t) => {
  const raft = { lastApplied: 0, commitIndex: 100 }
  const disk = { longestWaitMs: Infinity }
  const lacks = [true, true, false, true, true, true]
  const lacksDescriptors = () => lacks.shift()!
  const watchdog = new Watchdog({ raft, disk, limits, lacksDescriptors, onWarning: () => undefined })
  let nowMs = 0
  const after = (ms: number) => Array.from({ length: ms / 100 }, () => watchdog.look((nowMs += 100))).at(-1)
  for (; raft.lastApplied < 5; raft.lastApplied++) t.is(after(2000), undefined)
  after(100)
  t.is(watchdog.look((nowMs += 60_000)), undefined)
  t.regex(after(5000)!, /entry 6/)
  disk.longestWaitMs = 100
  t.is(after(5000), undefined)
  t.is(
    [...lacks].findIndex(() => watchdog.locksClientsOut((nowMs += 1000), true)),
    5,
  )
  lacks.push(true)
  for (const leads of [false, true]) t.false(watchdog.locksClientsOut((nowMs += 1000), leads), 'in a new term')
})

test('a leader is in the way only if that lasts, and nothing is committed meanwhile', (t) => {
  const raft = { lastApplied: 9, commitIndex: 0 }
  const watchdog = new Watchdog({
    raft,
    disk: { longestWaitMs: 0 },
    limits,
    lacksDescriptors: () => false,
    onWarning: t.fail,
  })
  let nowMs = 0
  const tick = (isSo = true): boolean => watchdog.lastsWithoutCommit('starvesVoters', (nowMs += 100), isSo)
  const inTwoSeconds = (): boolean => Array.from({ length: 20 }, () => tick()).includes(true)
  t.false(inTwoSeconds())
  raft.commitIndex++
  t.false(inTwoSeconds())
  tick(false)
  t.false(inTwoSeconds())
  t.true(inTwoSeconds())
})

/** Three voters that keep next to nothing of their logs in memory. */
async function start(t: ExecutionContext, own: NodeOptions['limits'] = {}) {
  const parts: MeasuredParts[] = []
  const warnings: string[] = []
  const disks = [new StoppingDisk(), new StoppingDisk(), new StoppingDisk()] as const
  const nodes = await startNodes(t, 3, (id) => ({
    limits: { ...limits, slowDiskMs: 300, logCacheBytesMax: 0, ...own },
    disk: disks[id - 1]!,
    onWarning: (text) => warnings.push(text),
    seams: { onStarted: (each) => parts.push(each) },
  }))
  t.teardown(() => disks.forEach((disk) => disk.goOn()))
  const client = clientOf(t, nodes)
  await client.exec('CREATE TABLE t (n)')
  const write = () => client.exec('REPLACE INTO t (rowid, n) VALUES (1, random())', [], { idempotent: true })
  /** The third misses entries, which the first cannot read. */
  const starve = async (): Promise<void> => {
    const { driver } = parts[2]!
    const onMessage = driver.onMessage.bind(driver)
    driver.onMessage = () => undefined
    for (let i = 0; i < 5; i++) await write()
    disks[0].stoppedFiles = /open-/
    driver.onMessage = onMessage
  }
  const warned = (text: RegExp) => until(() => warnings.some((each) => text.test(each)))
  return { nodes, parts, warnings, disks, client, write, starve, warned }
}

test.serial('a new leader that does not get an entry applied hands over', async (t) => {
  const { parts, warnings, disks, client, write } = await start(t, { slowDiskMs: 700 })
  const { engine, directory } = parts[1]!
  await until(() => engine.find('app') !== undefined)
  disks[1].stoppedFiles = /open-|0001-/
  engine.find('app')!.applyInParts = () => directory.log.read(2, 2, 1).then(() => new Promise(() => undefined))
  await client.exec('INSERT INTO t VALUES (zeroblob(2000000))')
  await client.transfer(2n)
  await write()
  t.regex(warnings.join(), /handed over to server \d: this one does not get entry \d+ applied/)
})

test.serial('a leader whose disk stands still while a voter waits for entries from it steps down', async (t) => {
  const { nodes, warnings, disks, write, starve } = await start(t, { slowDiskMs: 700 })
  await starve()
  disks[0].isStopped = true
  await write()
  t.regex(warnings.join(), /this member steps down/)
  t.is(nodes[1]!.status.state, 'leader')
})

test.serial('a leader that commits, and whose reads hang, leaves a follower to another one', async (t) => {
  const { nodes, warnings, starve } = await start(t)
  await starve()
  const { lastIndex } = nodes[0]!.status
  await until(() => nodes[2]!.status.lastApplied >= lastIndex)
  t.regex(warnings.join(), /has stalled: .* to open \S+open-\d.*handed over to server 2/)
})

test.serial('a snapshot that never gets written is told of, and costs the leadership', async (t) => {
  const { nodes, disks, write, warned } = await start(t, { snapshotThreshold: 8 })
  disks[0].stoppedFiles = /snapshot/
  while (disks[0].waiting === 0) await write()
  await warned(/handed over to server \d: the disk of this one is stalled/)
  disks[0].goOn()
  await warned(/answers again/)
  t.is(nodes[0]!.status.disk, 'good')
})

test.serial('a follower whose log has stalled says so: to its leader, and when it is to close', async (t) => {
  const { nodes, disks, client, write, warned } = await start(t)
  disks[2].isStopped = true
  await write()
  await warned(/has stalled: .* to write its log/)
  t.is(nodes[2]!.status.disk, 'stalled')
  await until(() => nodes[0]!.isSomeDiskBad)
  const status = promisify(execFile)(process.execPath, [cliPath, 'cluster', 'status', '-s', nodes[0]!.address])
  t.like(await t.throwsAsync(status), { code: 2 })
  await t.throwsAsync(client.remove(2n), { message: /without this vote the cluster would stop/ })
  const closed = nodes[2]!.close()
  await warned(/has not closed yet: it waits for its disk/)
  disks[2].goOn()
  await closed
})

test.serial('leaders without file descriptors hand over until one has some', async (t) => {
  const { nodes, warnings, disks } = await start(t)
  disks[0].lacksDescriptors = disks[1].lacksDescriptors = () => true
  await until(() => nodes[2]!.status.state === 'leader')
  t.regex(warnings.join(), /handed over to server 3: this one has no file descriptor left/)
})

test.serial('but none whose vote the successor would need', async (t) => {
  const { nodes, warnings, disks, warned } = await start(t)
  await nodes[2]!.close()
  await until(() => nodes[0]!.metrics().followers.some(({ isHeard }) => !isHeard))
  disks[0].lacksDescriptors = () => true
  await warned(/for new connections/)
  t.notRegex(warnings.join(), /handed over/)
})
