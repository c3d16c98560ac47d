/** A disk that is full for a while: what was promised stays, what waits goes on by itself, nothing is said too early. */
import test, { type ExecutionContext } from 'ava'
import { mock } from 'node:test'
import type { Entry } from '../../lib/raft/types.js'
import { commandEntry, configurationEntry, described, entriesBetween } from '../support/entries.js'
import { FaultyDisk, type DiskOperation } from '../../lib/simulator/faulty-disk.js'
import { inChunks, noLog, snapshotContent } from '../support/snapshot-content.js'
import { until } from '../support/wire.js'
import { isNoRoom, systemError } from '../../lib/storage/disk.js'
import type { LogStore } from '../../lib/storage/log-store.js'
import { openDataDirectory, type OpenedDirectory, type OpenOptions } from '../../lib/storage/open.js'

const dir = '/data'
const segmentBytes = 16 * 1024
const reserveBytes = 3 * segmentBytes
const open = (disk: FaultyDisk, options: Partial<OpenOptions> = {}): Promise<OpenedDirectory> =>
  openDataDirectory({
    dir,
    disk,
    autoRecovery: true,
    logCacheBytesMax: 1 << 20,
    segmentBytes,
    reserveBytes,
    retryMs: 10,
    ...options,
  })
const same = (a: readonly Entry[], b: readonly Entry[]) => a.map(described).join('\n') === b.map(described).join('\n')
const firstSnapshot = { last: { index: 1, term: 1 }, configuration: { servers: [] }, configurationIndex: 1 }
const reserve = `${dir}/tmp-reserve`
const openSegments = (disk: FaultyDisk): string[] => disk.paths().filter((name) => name.includes('/open-'))

/** A log with one entry, its spares and its reserve. */
async function prepared(t: ExecutionContext, options: Partial<OpenOptions> = {}) {
  const disk = new FaultyDisk({ seed: 1 })
  const warnings: string[] = []
  const opened = await open(disk, { onWarning: (text) => warnings.push(text), ...options })
  t.teardown(() => opened.close())
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append([configurationEntry(1)])
  await until(() => openSegments(disk).length === 3 && disk.peek(reserve)?.byteLength === reserveBytes)
  return {
    disk,
    opened,
    log: opened.log,
    metadata: opened.metadata,
    snapshots: opened.snapshots,
    room: opened.room,
    warnings,
  }
}

test('a look during which a spare segment is found to lack room is not the last one', async (t) => {
  const { disk, room, log } = await prepared(t)
  let looks = 0
  // Behind that of the spares, and slow, as that of the page file is.
  room.addPreparer(async () => {
    if (++looks > 1) return true
    let hasFailed = false
    disk.fault = ({ kind }) => (kind === 'allocate' ? ((hasFailed = true), 'ENOSPC') : undefined)
    for (let index = 2; !hasFailed; index++) await log.append([commandEntry(index, 4096)])
    await room.relieve({ withReserve: false })
    disk.fault = undefined
    return true
  })
  room.declareFull('test')
  await until(() => !room.isFull)
  t.is(looks, 2)
  t.is(openSegments(disk).length, 3)
})

test('spare segments go only on a full disk, come back, and stay during the look that finds room', async (t) => {
  const { disk, room, log } = await prepared(t)
  await room.unprepare(0)
  t.is(openSegments(disk).length, 3)
  room.declareFull('test')
  await room.unprepare(0)
  t.is(openSegments(disk).length, 1)
  // Behind that of the spares.
  room.addPreparer(() => room.unprepare(0).then(() => true))
  await room.whenNotFull()
  t.is(openSegments(disk).length, 3)
  await log.append(entriesBetween(2, 100, 1000))
})

test('entries that find no segment wait, acknowledge nothing, and go on when there is room', async (t) => {
  const { disk, warnings, opened, log, room } = await prepared(t)
  disk.capacityBytes = disk.usedBytes
  const durable: number[] = []
  let index = 1
  // More than what is prepared holds.
  const appends: Promise<void>[] = []
  while (index < 200) {
    const mine = ++index
    appends.push(log.append([commandEntry(mine, 1000)]).then(() => void durable.push(mine)))
  }
  await until(() => room.isFull)
  let quiet = 0
  disk.fault = () => void quiet++
  await until(() => quiet > 30)
  disk.fault = undefined
  t.true(durable.length > 20, 'what was prepared serves the last entries')
  t.true(durable.length < 199)
  // A power loss now loses nothing that was acknowledged; and nothing more was.
  const acknowledged = durable.length + 1
  t.is(log.lastIndex, 200)
  disk.capacityBytes = Infinity
  await Promise.all(appends)
  t.deepEqual(
    durable,
    Array.from({ length: 199 }, (_, i) => i + 2),
  )
  await until(() => !room.isFull)
  t.is(warnings.filter((text) => text.includes('the disk is full')).length, 1, warnings.join('\n'))
  t.is(warnings.filter((text) => text.includes('room again')).length, 1)
  t.true(acknowledged < 200)
  await opened.close()
  const again = await open(disk)
  t.true(same(again.restored.entries.slice(1), entriesBetween(2, 200, 1000)))
  await again.close()
})

test('a full disk is looked at again and again, at intervals, and not in a busy loop', async (t) => {
  const { disk, room, log } = await prepared(t, { retryMs: 20 })
  disk.capacityBytes = disk.usedBytes
  const appends = entriesBetween(2, 150, 1000).map((entry) => log.append([entry]))
  await until(() => room.isFull)
  let attempts = 0
  const began = performance.now()
  disk.fault = ({ kind }: DiskOperation) => void (attempts += kind === 'allocate' ? 1 : 0)
  await until(() => attempts >= 5)
  const rounds = (performance.now() - began) / 20
  t.true(attempts <= 2 * rounds + 2, `${attempts} attempts in ${rounds} intervals`)
  disk.fault = undefined
  disk.capacityBytes = Infinity
  await Promise.all(appends)
})

test('term and vote are stored on a full disk, also when their files do not exist yet', async (t) => {
  const { disk, opened, metadata, room } = await prepared(t)
  disk.capacityBytes = disk.usedBytes
  await metadata.save({ term: 1, votedFor: 1n })
  t.true(room.isFull)
  t.is(disk.peek(reserve), undefined, 'the reserve was given up for it')
  await metadata.save({ term: 2, votedFor: 3n })
  disk.capacityBytes = Infinity
  await new Promise<void>((resolve) => (room.onChange = resolve))
  t.is(disk.peek(reserve)?.byteLength, reserveBytes, 'it is set aside again')
  await opened.close()
  const again = await open(disk)
  t.is(again.restored.term, 2)
  t.is(again.restored.votedFor, 3n)
  await again.close()
})

test('a log is truncated on a full disk', async (t) => {
  const { disk, opened, log, metadata, room } = await prepared(t)
  await metadata.save({ term: 2, votedFor: undefined })
  await log.append(entriesBetween(2, 12, 1000))
  disk.capacityBytes = disk.usedBytes
  await log.truncateAfter(5)
  await log.append([commandEntry(6, 104, 2)])
  disk.capacityBytes = Infinity
  await until(() => !room.isFull)
  t.is(disk.peek(reserve)?.byteLength, reserveBytes, 'it is set aside again')
  await opened.close()
  const again = await open(disk)
  t.true(same(again.restored.entries.slice(1), [...entriesBetween(2, 5, 1000), commandEntry(6, 104, 2)]))
  await again.close()
})

test('a write that finds no room, although its segment was allocated, is done again, and what waits keeps its order', async (t) => {
  const { disk, opened, log, room } = await prepared(t)
  let refused = 0
  disk.fault = ({ kind }) => (kind === 'append' && refused++ < 4 ? 'ENOSPC' : undefined)
  const order: number[] = []
  const entries = entriesBetween(2, 30, 504)
  const appends = entries.map((entry) => log.append([entry]).then(() => void order.push(entry.index)))
  await until(() => refused > 0)
  t.deepEqual(order, [])
  await Promise.all(appends)
  t.true(refused >= 5)
  t.deepEqual(
    order,
    entries.map(({ index }) => index),
  )
  await until(() => !room.isFull)
  await opened.close()
  const again = await open(disk)
  t.true(same(again.restored.entries.slice(1), entries))
  await again.close()
})

test('an entry larger than a segment waits for room in the middle of its writes', async (t) => {
  const { disk, opened, log, room } = await prepared(t)
  disk.capacityBytes = disk.usedBytes + 2 * segmentBytes
  const large = commandEntry(2, 20 * segmentBytes)
  let isDurable = false
  const appended = log.append([large]).then(() => (isDurable = true))
  await until(() => room.isFull)
  t.false(isDurable)
  disk.capacityBytes = Infinity
  await appended
  await opened.close()
  const again = await open(disk)
  t.true(same(again.restored.entries.slice(1), [large]))
  await again.close()
})

test('a directory that is closed while something waits for room ends that with an error', async (t) => {
  const { disk, opened, log, room } = await prepared(t)
  disk.capacityBytes = disk.usedBytes
  const appends = entriesBetween(2, 150, 1000).map((entry) => log.append([entry]))
  const settled = Promise.allSettled(appends)
  await until(() => room.isFull)
  await opened.close()
  const results = await settled
  const durable = results.findIndex(({ status }) => status === 'rejected') + 1
  t.true(durable > 1)
  const last = results.at(-1)!
  t.true(last.status === 'rejected' && isNoRoom(last.reason), 'the reason is told')
  // On what the start finds free it starts, full as the disk is.
  t.truthy(disk.peek(reserve))
  const again = await open(disk)
  t.true(again.log.lastIndex >= durable)
  t.true(same(again.restored.entries.slice(1), entriesBetween(2, again.log.lastIndex, 1000)))
  await again.log.append([commandEntry(again.log.lastIndex + 1)])
  await again.close()
})

test('what is of no use is given up before anybody has to wait', async (t) => {
  const { disk, log, room } = await prepared(t)
  const entries = entriesBetween(2, 400, 1000)
  for (let i = 0; i < entries.length; i += 5) await log.append(entries.slice(i, i + 5))
  await log.compact(399)
  t.true(disk.paths().some((name) => name.includes('tmp-old-segment')))
  disk.capacityBytes = disk.usedBytes
  const more = entriesBetween(401, 480, 1000)
  for (let i = 0; i < more.length; i += 5) await log.append(more.slice(i, i + 5))
  t.false(room.isFull)
})

test('a snapshot that fills the disk makes room for the log', async (t) => {
  const { disk, log, snapshots, room } = await prepared(t)
  const good = snapshotContent(200)
  const { promise: held, resolve: goOn } = Promise.withResolvers<void>()
  const content = (async function* () {
    let count = 0
    for await (const piece of inChunks(good, 4096)) {
      if (++count === 100) await held
      yield piece
    }
  })()
  const last = { index: 1, term: 1 }
  const description = { last, configuration: { servers: [] }, configurationIndex: 1 }
  const taking = snapshots.take(description, good.byteLength, content, () => 0)
  await until(() => disk.paths().some((name) => name.includes('tmp-snapshot')))
  disk.capacityBytes = disk.usedBytes
  const appends = entriesBetween(2, 60, 1000).map((entry) => log.append([entry]))
  goOn()
  const error = await t.throwsAsync(taking)
  t.true(isNoRoom(error))
  t.false(disk.paths().some((name) => name.includes('tmp-snapshot')))
  disk.capacityBytes = Infinity
  await Promise.all(appends)
  await until(() => !room.isFull)
})

for (const [what, entries] of [
  ['a segment', entriesBetween(2, 60, 1000)],
  ['the end of a large entry', [commandEntry(2, 6 * segmentBytes)]],
] as const)
  test(`so does one that is written, and waits for entries that wait for ${what}`, async (t) => {
    const { disk, log, snapshots } = await prepared(t)
    const good = snapshotContent(200)
    let appended: Promise<unknown> | undefined
    disk.fault = ({ kind, path }: DiskOperation) => {
      if (kind !== 'sync' || !path.includes('tmp-snapshot') || appended !== undefined) return undefined
      disk.capacityBytes = disk.usedBytes
      appended = Promise.all(entries.map((entry) => log.append([entry])))
      return undefined
    }
    const error = await t.throwsAsync(snapshots.take(firstSnapshot, good.byteLength, inChunks(good, 4096), () => 0))
    t.true(isNoRoom(error))
    t.false(disk.paths().some((name) => name.includes('snapshot')))
    disk.capacityBytes = Infinity
    await appended
  })

test('not for entries that have come since: it is about to free more than it has', async (t) => {
  const { disk, log, snapshots, room } = await prepared(t)
  const good = snapshotContent(200)
  const rename = disk.rename.bind(disk)
  let goOn: (() => void) | undefined
  disk.rename = async (from, to) => {
    if (from.includes('/open-') && goOn === undefined) await new Promise<void>((resolve) => (goOn = resolve))
    return rename(from, to)
  }
  const taken = snapshots.take(firstSnapshot, good.byteLength, inChunks(good, 4096), () => 0)
  await until(() => goOn !== undefined)
  disk.capacityBytes = disk.usedBytes
  const appended = Promise.all([t.notThrowsAsync(taken), log.append(entriesBetween(2, 60, 1000))])
  await until(() => room.isFull)
  await room.relieve({ withReserve: false, isAwaited: true })
  disk.capacityBytes = Infinity
  goOn!()
  await appended
})

test('but for a segment that finds no room to be closed', async (t) => {
  const { disk, snapshots } = await prepared(t)
  const good = snapshotContent(200)
  disk.fault = ({ kind, path }: DiskOperation) =>
    kind === 'rename' && path.includes('/open-') && disk.paths().some((name) => name.includes('snapshot'))
      ? 'ENOSPC'
      : undefined
  t.true(isNoRoom(await t.throwsAsync(snapshots.take(firstSnapshot, good.byteLength, inChunks(good, 4096), () => 0))))
})

test.serial('nothing is prepared in the room of the reserve while a snapshot is written into it', async (t) => {
  const { snapshots, room } = await prepared(t)
  const good = snapshotContent(2)
  let preparations = 0
  room.addPreparer(() => Promise.resolve(++preparations > 0))
  mock.timers.enable({ apis: ['setTimeout'] })
  t.teardown(() => mock.timers.reset())
  room.declareFull('go on')
  const content = (async function* () {
    mock.timers.runAll() // the room's
    mock.timers.reset()
    await new Promise(setImmediate) // this disk needs no turn of the loop
    t.is(preparations, 0)
    yield good
  })()
  await snapshots.take(firstSnapshot, good.byteLength, content, () => 0)
  await until(() => !room.isFull)
})

test('a reserve that could not be removed at first is given up at the next attempt', async (t) => {
  const { disk, opened } = await prepared(t)
  let failures = 1
  disk.fault = ({ kind, path }: DiskOperation) =>
    kind === 'unlink' && path === reserve && failures-- > 0 ? 'ENOSPC' : undefined
  t.false(await opened.room.relieve({ withReserve: true }))
  t.true(await opened.room.relieve({ withReserve: true }))
  t.is(disk.peek(reserve), undefined)
})

test('a failed fsync is not "no room", whatever it says', (t) => {
  t.true(isNoRoom(systemError(28, 'write')))
  t.true(isNoRoom(systemError(28, 'fallocate')))
  t.true(isNoRoom(systemError(122, 'open')))
  t.false(isNoRoom(systemError(28, 'fsync')))
  t.false(isNoRoom(systemError(28, 'fdatasync')))
  t.false(isNoRoom(systemError(5, 'write')))
  t.false(isNoRoom(undefined))
})

test('without fallocate zeros take the room, and a segment whose zeros could not be written takes no entries', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const writer = await disk.appendWriter(dir)
  const create = writer.create.bind(writer)
  writer.create = async (name) => Object.assign(await create(name), { allocate: async () => false })
  disk.appendWriter = async () => writer
  disk.fault = ({ kind, path: file }) => (kind === 'write' && file.includes('open-2') ? 'EIO' : undefined)
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append([configurationEntry(1)])
  t.is(disk.peekDurable(`${dir}/open-1`)?.length, segmentBytes)
  const error = await t.throwsAsync(async () => {
    for (let index = 2; index < 200; index++) await opened.log.append([commandEntry(index, 1000)])
  })
  t.regex(error.message, /prepare open-2: EIO/)
  t.true(opened.log.lastIndex > 2)
  await opened.close()
})

for (const [what, bytes] of [
  ['cut to its entries', 10_000],
  ['made longer for a large entry', 2 << 20],
] as const)
  test(`a segment that finds no room to be ${what} waits for it`, async (t) => {
    const { disk, opened, log } = await prepared(t)
    let refusals = 0
    disk.fault = ({ kind, path }) =>
      kind === 'truncate' && path.endsWith('open-2') && refusals++ < 3 ? 'ENOSPC' : undefined
    for (const entry of entriesBetween(2, 5, bytes)) await log.append([entry])
    await log.truncateAfter(4) // waits until all are closed
    t.true(refusals > 3)
    await opened.close()
    const again = await open(disk)
    t.is(again.restored.entries.length, 4)
    await again.close()
  })

test('an entry does not wait for a segment that found no room just before the waiting ended', async (t) => {
  let isRefused = false
  const disk = new FaultyDisk({ seed: 1 })
  disk.fault = ({ kind }) => {
    isRefused ||= kind === 'allocate'
    return kind === 'allocate' ? 'ENOSPC' : undefined
  }
  // Who asks for room to be given back comes behind the reserve.
  const { promise: held, resolve: goOn } = Promise.withResolvers<void>()
  const openFile = disk.open.bind(disk)
  disk.open = (file, mode) => (file === reserve ? held.then(() => openFile(file, mode)) : openFile(file, mode))
  const opened = await open(disk)
  await until(() => isRefused)
  await new Promise(setImmediate)
  void opened.room.close()
  goOn()
  let failure: unknown
  opened.log.append([configurationEntry(1)]).catch((error: unknown) => (failure = error))
  await until(() => failure !== undefined)
  t.true(isNoRoom(failure))
  await opened.close()
})

/** There was no room for a segment, nor to remove it; now there is. */
async function withSegmentLeftOver(t: ExecutionContext) {
  const disk = new FaultyDisk({ seed: 1 })
  disk.fault = ({ kind, path }) =>
    path.includes('/open-') && (kind === 'allocate' || kind === 'unlink') ? 'ENOSPC' : undefined
  const opened = await open(disk)
  t.teardown(() => opened.close())
  await until(() => opened.room.isFull)
  disk.fault = undefined
  return { disk, opened }
}

test('a segment that found no room, not even to be removed, is not in the way when there is some', async (t) => {
  const { opened } = await withSegmentLeftOver(t)
  await t.notThrowsAsync(opened.log.append([configurationEntry(1)]))
})

test('a truncation that found no room, not even to remove what it had begun, is done when there is some', async (t) => {
  const { disk, log, room } = await prepared(t)
  await log.append(entriesBetween(2, 12, 1000))
  disk.fault = ({ kind, path }) =>
    path.includes('/tmp-0') && (kind === 'write' || kind === 'unlink') ? 'ENOSPC' : undefined
  room.onChange = () => void setImmediate(() => (disk.fault = undefined))
  await t.notThrowsAsync(log.truncateAfter(5))
})

test('a reserve that found no room, not even to be removed, is set aside when there is some', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  disk.fault = ({ kind, path }) => (path === reserve && kind !== 'create' ? 'ENOSPC' : undefined)
  const opened = await open(disk)
  t.teardown(() => opened.close())
  await until(() => opened.room.isFull)
  disk.fault = undefined
  await until(() => !opened.room.isFull)
  t.is(disk.peek(reserve)?.byteLength, reserveBytes)
})

test('a segment that could not be removed is not missed when somebody else has made room with it', async (t) => {
  const { disk, opened } = await withSegmentLeftOver(t)
  await disk.unlink(`${dir}/open-1`)
  await t.notThrowsAsync(opened.log.append([configurationEntry(1)]))
})

for (const [what, act] of [
  ['truncated', (log: LogStore) => log.truncateAfter(13)],
  ['emptied', (log: LogStore) => log.reset(100)],
] as const)
  test(`a log waits to be ${what} until there is room to remove what a compaction has left`, async (t) => {
    const { disk, log } = await prepared(t)
    for (const entry of entriesBetween(2, 14, 5000)) await log.append([entry])
    await until(() => disk.paths().includes(`${dir}/0000000000000011-0000000000000013`))
    let refusals = 0
    disk.fault = ({ kind, path }) =>
      path.includes('0000000000000001-') && (kind === 'rename' || kind === 'unlink') && refusals++ < 3
        ? 'ENOSPC'
        : undefined
    t.true(isNoRoom(await t.throwsAsync(log.compact(8))))
    const left = disk.paths().filter((name) => /\/0{15}[1-4]-/.test(name))
    await act(log)
    for (const name of left) t.is(disk.peekDurable(name), undefined, name)
  })

test('who finds no room just as the disk is taken to have some again is not forgotten', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  disk.fault = ({ kind, path }) => (kind === 'allocate' && path === reserve ? 'ENOSPC' : undefined)
  const opened = await open(disk)
  t.teardown(() => opened.close())
  await until(() => opened.room.isFull)
  // The vote is refused while the reserve is set aside, which cannot be given back then.
  const refused = new Set<string>()
  let saved: Promise<void> | undefined
  const openFile = disk.open.bind(disk)
  disk.open = async (file, mode) => {
    if (file === reserve && saved === undefined) {
      disk.fault = ({ kind }) => {
        if ((kind !== 'write' && kind !== 'unlink') || refused.has(kind)) return undefined
        refused.add(kind)
        return 'ENOSPC'
      }
      saved = opened.metadata.save({ term: 1, votedFor: 2n })
      await until(() => refused.has('write'))
      await new Promise(setImmediate)
    }
    return openFile(file, mode)
  }
  await until(() => refused.has('unlink'))
  await t.notThrowsAsync(saved!)
})

test('a write that waits for room ends with the directory', async (t) => {
  const { disk, opened, log } = await prepared(t, { retryMs: 3_600_000 })
  let refusals = 0
  disk.fault = ({ kind }) => (kind === 'append' && ++refusals > 0 ? 'ENOSPC' : undefined)
  const failed = t.throwsAsync(log.append([commandEntry(2)]))
  // The first refusal costs the reserve.
  await until(() => refusals === 2)
  await new Promise(setImmediate)
  await opened.close()
  t.true(isNoRoom(await failed))
})

test('old segments, an old snapshot and one that is being written go for a vote, before the reserve does', async (t) => {
  const { disk, log, metadata, snapshots } = await prepared(t)
  for (const entry of entriesBetween(2, 6, 10_000)) await log.append([entry])
  const content = snapshotContent(1)
  const take = (index: number, pieces = inChunks(content, 4096)) => {
    const description = { last: { index, term: 1 }, configuration: { servers: [] }, configurationIndex: 1 }
    return snapshots.take(description, content.byteLength, pieces, noLog)
  }
  let term = 1
  const voteInPlaceOf = async (litter: string): Promise<void> => {
    const isThere = () => disk.paths().some((name) => name.includes(litter))
    t.true(isThere(), litter)
    disk.fault = ({ kind, path }) => (kind === 'write' && path.includes('metadata') && isThere() ? 'ENOSPC' : undefined)
    await metadata.save({ term: ++term, votedFor: 1n })
    t.truthy(disk.peek(reserve), litter)
  }
  for (const index of [2, 3, 4]) await take(index)
  await voteInPlaceOf('tmp-old-snapshot')
  await log.compact(4)
  await voteInPlaceOf('tmp-old-segment')
  const slowly = (async function* () {
    await new Promise(setImmediate)
    yield content
  })()
  const failed = t.throwsAsync(take(5, slowly))
  await voteInPlaceOf('tmp-snapshot')
  t.true(isNoRoom(await failed))
})
