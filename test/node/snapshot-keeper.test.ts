/** When a node takes a snapshot and of what, and what becomes of those that arrive at a bad time. */
import test, { type ExecutionContext } from 'ava'
import { DqliteError } from '../../lib/errors.js'
import { PageKeeper } from '../../lib/node/page-keeper.js'
import type { NodeLimits } from '../../lib/options.js'
import { NodeDisk } from '../../lib/storage/disk.js'
import { Room } from '../../lib/storage/room.js'
import { SnapshotGivenUp } from '../../lib/storage/snapshot-store.js'
import { driven, fate, snapshotAt, tickMs } from '../support/driven.js'
import { commandEntry } from '../support/entries.js'

const noRoom = Object.assign(new Error('no room'), { code: 'ENOSPC' })
/** Longer than the first pause after a snapshot that found no room. */
const pauseMs = 3000

function keeping(t: ExecutionContext, limits: Partial<NodeLimits> = {}, newestBytes = 0) {
  const node = driven(t, { snapshotThreshold: 4, snapshotTrailing: 4, ...limits }, 'lease', undefined, { newestBytes })
  /** What follows from applying this entry. */
  const apply = async (index: number, bytes = 64): Promise<string[]> => {
    node.hand({ committed: [commandEntry(index, bytes)] })
    return (await node.did()).filter((what) => what !== 'apply')
  }
  return { ...node, apply }
}

test.serial(
  'one is taken at a time, of what the log has been given; then the core hears of it and the log is cut',
  async (t) => {
    const { apply, hold, did, directory, steps } = keeping(t)
    directory.log.lastIndex = 9
    t.deepEqual(await apply(10), [])
    directory.log.lastIndex = 20
    const end = hold('take 11')
    t.deepEqual([await apply(11), await apply(12)], [['take 11'], []])
    end()
    t.deepEqual(await did(), ['close image', 'compact 8'])
    t.deepEqual(steps.at(-1), { type: 'snapshotTaken', snapshot: snapshotAt(11), trailing: 4 })
    t.deepEqual([await apply(14), (await apply(15))[0]], [[], 'take 15'])
  },
)

test.serial('one that becomes due while another is written does not wait for a further entry', async (t) => {
  const { apply, hold, did, pass } = keeping(t)
  const end = hold('take 10')
  t.deepEqual([await apply(10), await apply(20)], [['take 10'], []])
  end()
  await did()
  pass(tickMs)
  t.is((await did())[0], 'take 20')
})

test.serial('none ends with an entry of an older term than the newest one, as that of a recovery is', async (t) => {
  const { apply, directory } = keeping(t)
  directory.snapshots.newest = snapshotAt(3, 2)
  t.deepEqual(await apply(10), [])
})

test.serial('many entries must have some bytes, and many bytes need not be many entries', async (t) => {
  const { apply } = keeping(t, { snapshotLogBytesMin: 128, snapshotLogBytesMax: 1024 * 1024 })
  t.deepEqual([await apply(10), (await apply(11))[0], await apply(20)], [[], 'take 11', []])
  t.is((await apply(21))[0], 'take 21')
  t.is((await apply(22, 1024 * 1024))[1], 'take 22')
})

test.serial(
  "the log must outgrow a snapshot that was found at the start, or a leader's, as it must our own",
  async (t) => {
    const started = keeping(t, {}, 100)
    t.deepEqual([await started.apply(10, 599), (await started.apply(11, 1))[0]], [[], 'take 11'])
    const { apply, arrive, hand, did } = keeping(t)
    await arrive(snapshotAt(30))
    hand({ snapshot: snapshotAt(30) })
    await did()
    t.deepEqual([await apply(40, 47), (await apply(41, 1))[0]], [[], 'take 41'])
  },
)

test.serial('that the older one had to go is said once an hour', async (t) => {
  const { apply, hold, did, directory, seen } = keeping(t)
  directory.snapshots.dropOlder = async () => true
  const said: number[] = []
  for (const [i, ms] of [0, 3_500_000, 100_000].entries()) {
    seen.nowMs += ms
    const end = hold(`take ${10 + i}`)
    await apply(10 + i)
    end(noRoom)
    await did()
    said.push(seen.warnings.filter((text) => text.startsWith('the older of two')).length)
  }
  t.deepEqual(said, [1, 1, 2])
})

test.serial(
  'one that found no room is made up for, but not of databases that are half changed or half replaced',
  async (t) => {
    const { apply, hold, did, core, pass } = keeping(t)
    const [endTake, endApply] = [hold('take 10'), hold('apply in parts')]
    await apply(10)
    endTake(noRoom)
    t.deepEqual([await did(), await apply(11)], [['close image'], []])
    core.installingSnapshot = snapshotAt(30)
    pass(pauseMs)
    t.deepEqual(await did(), [])
    core.installingSnapshot = undefined
    t.deepEqual(await apply(12, 2048), ['apply in parts'])
    pass(tickMs)
    t.deepEqual(await did(), [])
    endApply()
    t.is((await did())[0], 'take 12')
  },
)

test.serial('it is made up for at a tick, unless that of a leader has taken its place', async (t) => {
  const { apply, arrive, hand, hold, did, core, pass } = keeping(t, { snapshotLogBytesMax: 1024 * 1024 })
  const end = hold('take 1')
  await apply(1, 1024 * 1024)
  end(noRoom)
  await did()
  const endAgain = hold('take 1')
  pass(pauseMs)
  endAgain(noRoom)
  t.deepEqual(await did(), ['take 1', 'close image'])
  await arrive(snapshotAt(30))
  hand({ snapshot: snapshotAt(30) })
  await did()
  core.lastApplied = 30
  pass(2 * pauseMs)
  t.deepEqual(await did(), [])
})

test.serial(
  'a disk that fails at a snapshot ends the node; a stop waits for one, and cuts no log after it',
  async (t) => {
    const failing = keeping(t)
    const fail = failing.hold('take 10')
    await failing.apply(10)
    fail(new DqliteError('DISK_FAILED', 'cannot write a snapshot: EIO'))
    t.deepEqual([await failing.did(), failing.seen.failures.length], [['close image'], 1])

    const { driver, apply, arrive, hold, did } = keeping(t)
    const [endTake, endApply] = [hold('take 10'), hold('apply in parts')]
    await apply(10)
    await apply(20, 2048)
    await arrive(snapshotAt(30))
    const stopped = driver.stop()
    t.is(await fate(stopped), 'waits')
    endTake()
    t.deepEqual(await did(), ['receive 30', 'close image', 'discard 30'])
    endApply()
    t.deepEqual([await did(), await fate(stopped)], [[], 'done'])
  },
)

test.serial("a leader's is installed when old connections are closed and our own is written", async (t) => {
  const { driver, apply, arrive, become, hand, hold, did, steps } = keeping(t)
  const endTake = hold('take 10')
  await apply(10)
  await arrive(snapshotAt(30))
  hand({ snapshot: snapshotAt(30) })
  t.deepEqual(await did(), ['receive 30'])
  endTake()
  t.deepEqual(await did(), ['close image', 'compact 7', 'install 30', 'reset 31', 'restore', 'close snapshot'])
  t.deepEqual([steps.at(-1), await apply(31)], [{ type: 'snapshotInstalled', last: snapshotAt(30).last }, []])

  let letGo = (): void => undefined
  driver.onLeadershipLost(() => new Promise((resolve) => (letGo = resolve)))
  become({ state: 'leader' })
  become({ state: 'follower' })
  await arrive(snapshotAt(40))
  hand({ snapshot: snapshotAt(40) })
  t.deepEqual(await did(), ['drop backlogs of all but C', 'receive 40'])
  letGo()
  t.deepEqual((await did()).slice(0, 2), ['drop speculative', 'install 40'])
})

test.serial('a disk that hangs is given only so many of them at once', async (t) => {
  const { arrive, hold, did } = keeping(t)
  const ends = [30, 31, 32].map((index) => hold(`receive ${index}`))
  for (const index of [30, 31, 32, 33]) void arrive(snapshotAt(index))
  t.deepEqual(await did(), ['receive 30', 'receive 31', 'receive 32', 'give up 33'])
  ends[0]!(new Error('the connection has ended'))
  await did()
  await arrive(snapshotAt(34))
  t.deepEqual(await did(), ['receive 34'])
})

for (const reason of ['pages wait for it', "a leader's has been installed"])
  test.serial(`room is not kept for one that found none, once ${reason}`, async (t) => {
    const pages = { awaitsRoom: false, look: () => undefined, paced: (content: unknown) => content }
    const node = driven(t, { snapshotThreshold: 4 }, 'lease', pages as unknown as PageKeeper)
    const { arrive, hand, hold, did, directory } = node
    const end = hold('take 10')
    hand({ committed: [commandEntry(10, 64)] })
    await did()
    end(noRoom)
    await did()
    directory.freeBytes = async () => 1
    const [isPrepared] = directory.room.preparers
    t.false(await isPrepared!())
    if (reason === 'pages wait for it') pages.awaitsRoom = true
    else {
      await arrive(snapshotAt(30))
      hand({ snapshot: snapshotAt(30) })
      await did()
    }
    t.true(await isPrepared!())
  })

test.serial(
  "a leader's whose pages find no room is neither restored nor acknowledged until there is some",
  async (t) => {
    const dir = '/data'
    const room = new Room({ disk: new NodeDisk(), dir, reserveBytes: 0, retryMs: tickMs, onWarning: () => undefined })
    t.teardown(() => room.close())
    const state = { failure: undefined, lacksRoom: true }
    const file = {
      state,
      excessBytes: Infinity,
      pause: () => undefined,
      backlog: () => undefined,
      findRoom: () => Promise.resolve(!state.lacksRoom),
    }
    const { arrive, hand, did, pass, steps, seen } = driven(t, {}, 'lease', new PageKeeper(file, { room, dir }))
    const isAcknowledged = (): boolean => steps.some(({ type }) => type === 'snapshotInstalled')
    await arrive(snapshotAt(30))
    hand({ snapshot: snapshotAt(30) })
    t.deepEqual(await did(), ['receive 30', 'install 30', 'reset 31'])
    pass(tickMs)
    t.deepEqual([await did(), isAcknowledged()], [[], false])
    state.lacksRoom = false
    pass(tickMs)
    t.deepEqual([await did(), isAcknowledged(), seen.failures], [['restore', 'close snapshot'], true, []])
  },
)

test.serial(
  'one that cannot be installed is not acknowledged: without room or its file the node goes on, else it ends',
  async (t) => {
    const { arrive, hand, hold, did, steps, seen, pass, driver } = keeping(t)
    const install = async (error: Error): Promise<void> => {
      const end = hold('install 30')
      await arrive(snapshotAt(30))
      hand({ snapshot: snapshotAt(30) })
      await did()
      end(error)
      t.deepEqual(await did(), [])
    }
    await install(noRoom)
    t.deepEqual(steps.slice(-2), [
      { type: 'disk', isFull: true, isSlow: false, isStalled: false },
      { type: 'snapshotFailed', last: snapshotAt(30).last },
    ])
    await arrive(snapshotAt(30))
    t.deepEqual([await did(), seen.failures], [['give up 30'], []])
    t.is(driver.report.status.disk, 'full')
    pass(pauseMs)
    await install(new SnapshotGivenUp('DISK_FAILED', 'its file is gone'))
    t.deepEqual([steps.at(-1)?.type, seen.failures], ['snapshotFailed', []])
    t.deepEqual(
      steps.at(-2),
      { type: 'disk', isFull: true, isSlow: false, isStalled: false },
      'the leader waits with the next one',
    )
    t.is(driver.report.status.disk, 'good', 'to make room would not help')
    pass(2 * pauseMs)
    await install(new Error('EIO'))
    t.is(seen.failures.length, 1)
  },
)

test.serial('only the one that the core waits for is kept, whatever else arrives', async (t) => {
  const { driver, arrive, hand, hold, did } = keeping(t)
  for (const wanted of [snapshotAt(19), snapshotAt(20, 2)]) {
    await arrive(snapshotAt(20), wanted)
    t.deepEqual(await did(), ['receive 20', 'discard 20'])
  }
  const [end21, end24] = [hold('receive 21'), hold('receive 24')]
  const overtaken = arrive(snapshotAt(21))
  const late = arrive(snapshotAt(24))
  await arrive(snapshotAt(22))
  await arrive(snapshotAt(23), snapshotAt(22))
  end21()
  await overtaken
  t.deepEqual((await did()).slice(3), ['give up 23', 'discard 21'])
  hand({ snapshot: snapshotAt(22) })
  t.is((await did())[0], 'install 22')
  await driver.stop()
  await arrive(snapshotAt(25), snapshotAt(24))
  end24()
  await late
  t.deepEqual(await did(), ['give up 25', 'discard 24'])
})

test.serial('one that comes again while it is being installed takes no room; a later one may be of use', async (t) => {
  const { arrive, hand, hold, did, core } = keeping(t)
  const end = hold('install 30')
  await arrive(snapshotAt(30))
  hand({ snapshot: snapshotAt(30) })
  core.installingSnapshot = snapshotAt(30)
  await did()
  await arrive(snapshotAt(30))
  await arrive(snapshotAt(31))
  t.deepEqual(await did(), ['give up 30', 'receive 31'])
  end()
})

test.serial('a disk that cannot store a received one has failed, as for one of our own', async (t) => {
  const { arrive, hold, seen } = keeping(t)
  const end = hold('receive 20')
  const arrived = arrive(snapshotAt(20))
  end(new DqliteError('DISK_FAILED', 'cannot write a snapshot: EIO'))
  await arrived
  t.regex(String(seen.failures), /EIO\. This node takes no part any more/)
})

test.serial('those that are not stored are told of once a minute, however many a peer sends', async (t) => {
  const { arrive, hold, seen } = keeping(t)
  for (const afterMs of [0, 1, 1, 60_000]) {
    seen.nowMs += afterMs
    const end = hold('receive 20')
    const arrived = arrive(snapshotAt(20))
    end(new DqliteError('MALFORMED', 'no snapshot'))
    await arrived
  }
  t.deepEqual(seen.warnings, Array(2).fill('snapshot 20 from there was not stored: no snapshot'))
})

/** A member for which every snapshot of its leader is too large; `freeBytes` is what its disk says. */
function lacking(t: ExecutionContext, freeBytes: number) {
  const { arrive, hold, did, pass, directory } = keeping(t)
  const disk = { freeBytes }
  directory.freeBytes = async () => disk.freeBytes
  const isTriedAfter = async (ms: number): Promise<boolean> => {
    pass(ms)
    await did()
    const end = hold('receive 30')
    const arrived = arrive(snapshotAt(30))
    const isTried = (await did()).includes('receive 30')
    if (isTried) end(noRoom)
    await arrived
    await did()
    return isTried
  }
  return { disk, isTriedAfter }
}

test.serial("the pause after a leader's that found no room ends when there is enough, once", async (t) => {
  const { disk, isTriedAfter } = lacking(t, 0)
  for (const ms of [0, 2000, 4000, 8000]) t.true(await isTriedAfter(ms))
  t.false(await isTriedAfter(2000))
  disk.freeBytes = 2 ** 30
  t.true(await isTriedAfter(2000))
  t.false(await isTriedAfter(2000), 'room that has not helped, as under a quota, is no news')
})

test.serial('where the disk does not tell that room has come, the pause grows to a minute', async (t) => {
  const { isTriedAfter } = lacking(t, Infinity)
  for (let attempt = 0; attempt < 8; attempt++) t.true(await isTriedAfter(60_000))
  t.false(await isTriedAfter(59_000))
})

test.serial("where a leader's has found no room, the log before our own goes", async (t) => {
  const { apply, arrive, hold, did, pass, directory } = keeping(t)
  await apply(10)
  directory.snapshots.newest = snapshotAt(10)
  const end = hold('receive 30')
  const arrived = arrive(snapshotAt(30))
  await did()
  end(noRoom)
  await arrived
  await did()
  pass(tickMs)
  t.deepEqual(await did(), ['compact 7'])
})

test.serial('a cut that has found no room itself is tried again, as no further snapshot may fit', async (t) => {
  const { apply, arrive, hold, did, pass, directory } = keeping(t, { diskRetryMs: 1000 })
  await apply(10)
  directory.snapshots.newest = snapshotAt(10)
  const end = hold('receive 30')
  const arrived = arrive(snapshotAt(30))
  await did()
  end(noRoom)
  await arrived
  await did()
  const endCut = hold('compact 7')
  const cutsAfter = async (ms: number): Promise<string[]> => {
    pass(ms)
    return (await did()).filter((what) => what.startsWith('compact'))
  }
  t.deepEqual(await cutsAfter(tickMs), ['compact 7'])
  endCut(noRoom)
  await did()
  t.deepEqual([await cutsAfter(tickMs), await cutsAfter(1000), await cutsAfter(1000)], [[], ['compact 7'], []])
})
