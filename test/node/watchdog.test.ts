/** A leader that is heard and cannot serve makes way. For statements see stuck-statement.test.ts. */
import test, { type ExecutionContext } from 'ava'
import type { MeasuredParts } from '../../lib/node/metrics.js'
import { Watchdog } from '../../lib/node/watchdog.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { until } from '../support/wire.js'

const limits = { heartbeatMs: 100, electionTimeoutMs: 1500, slowDiskMs: 700 }

test('only standing still counts: not slow progress, a stopped process, a full disk, or a burst without descriptors', (t) => {
  const raft = { lastApplied: 0, commitIndex: 100, installingSnapshot: undefined }
  const room = { isFull: false }
  const warnings: string[] = []
  const lacks = [true, true, false, true, true, true]
  const lacksDescriptors = () => lacks.shift()!
  const watchdog = new Watchdog({ raft, room, limits, lacksDescriptors, onWarning: (text) => warnings.push(text) })
  let nowMs = 0
  const after = (ms: number) => Array.from({ length: ms / 100 }, () => watchdog.look((nowMs += 100))).at(-1)
  for (; raft.lastApplied < 5; raft.lastApplied++) t.is(after(2000), undefined)
  after(100)
  t.is(watchdog.look((nowMs += 60_000)), undefined)
  t.regex(after(5000)!, /entry 6/)
  t.is(warnings.length, 1)
  room.isFull = true
  t.is(after(5000), undefined)
  t.is(
    [...lacks].findIndex(() => watchdog.locksClientsOut((nowMs += 1000))),
    5,
  )
})

test('a leader is in the way only if that lasts, and nothing is committed meanwhile', (t) => {
  const raft = { lastApplied: 9, commitIndex: 0, installingSnapshot: undefined }
  const watchdog = new Watchdog({
    raft,
    room: { isFull: false },
    limits,
    lacksDescriptors: () => false,
    onWarning: t.fail,
  })
  let nowMs = 0
  const tick = (isSo = true): boolean => {
    watchdog.look((nowMs += 100))
    return watchdog.lastsWithoutCommit(isSo)
  }
  const inTwoSeconds = (): boolean => Array.from({ length: 20 }, () => tick()).includes(true)
  t.false(inTwoSeconds())
  raft.commitIndex++
  t.false(inTwoSeconds())
  tick(false)
  t.false(inTwoSeconds())
  t.true(inTwoSeconds())
})

/** Three voters that keep next to nothing of their logs in memory. */
async function start(t: ExecutionContext) {
  const parts: MeasuredParts[] = []
  const warnings: string[] = []
  const disk = new StoppingDisk()
  const nodes = await startNodes(t, 3, (id) => ({
    limits: { ...limits, logCacheBytesMax: 0 },
    ...(id === 1 && { disk }),
    onWarning: (text) => warnings.push(text),
    seams: { onStarted: (each) => parts.push(each) },
  }))
  t.teardown(() => disk.goOn())
  const client = clientOf(t, nodes)
  await client.exec('CREATE TABLE t (n)')
  const write = () => client.exec('REPLACE INTO t (rowid, n) VALUES (1, random())', [], { idempotent: true })
  const stopReads = (id: number): void => {
    const { log } = parts[id - 1]!.directory
    const read = log.read.bind(log)
    const ended = new Promise<void>((resolve) => t.teardown(resolve))
    log.read = (...range) => ended.then(() => read(...range))
  }
  return { nodes, parts, warnings, disk, client, write, stopReads }
}

test.serial('a new leader that does not get an entry applied hands over', async (t) => {
  const { parts, warnings, client, write } = await start(t)
  await until(() => parts[1]!.engine.find('app') !== undefined)
  const database = parts[1]!.engine.find('app')!
  database.applyInParts = () => new Promise(() => undefined)
  await client.exec('INSERT INTO t VALUES (zeroblob(2000000))')
  await client.transfer(2n)
  await write()
  t.regex(warnings.join(), /handed over to server \d: this one does not get entry \d+ applied/)
})

test.serial('a leader whose disk stands still while a voter waits for entries from it steps down', async (t) => {
  const { nodes, parts, warnings, disk, write, stopReads } = await start(t)
  const { driver } = parts[2]!
  const onMessage = driver.onMessage.bind(driver)
  driver.onMessage = () => undefined
  for (let i = 0; i < 5; i++) await write()
  stopReads(1)
  disk.isStopped = true
  driver.onMessage = onMessage
  await write()
  t.regex(warnings.join(), /this member steps down/)
  t.is(nodes[1]!.status.state, 'leader')
})

test.serial('a leader without file descriptors hands over', async (t) => {
  const { nodes, warnings, disk } = await start(t)
  disk.lacksDescriptors = () => true
  await until(() => nodes.slice(1).some(({ status }) => status.state === 'leader'))
  t.regex(warnings.join(), /handed over to server \d: this one has no file descriptor left/)
})
