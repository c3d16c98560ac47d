import { randomFillSync } from 'node:crypto'
import path from 'node:path'
import { mock } from 'node:test'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import test, { type ExecutionContext } from 'ava'
import type { SnapshotDescription } from '../../lib/raft/types.js'
import { type DiskFile, isFull } from '../../lib/storage/disk.js'
import { storageAddon } from '../../lib/storage/addon-storage.js'
import { type OpenedDirectory, openDataDirectory } from '../../lib/storage/open.js'
import { SnapshotGivenUp, decodeContent } from '../../lib/storage/snapshot-store.js'
import { allocationFailures } from '../support/allocation-failures.js'
import { configuration, configurationEntry, described, entriesBetween } from '../support/entries.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { until } from '../support/wire.js'
import { collected, inChunks, noLog, snapshotContent } from '../support/snapshot-content.js'

const dir = '/data'
const open = (disk: FaultyDisk) =>
  openDataDirectory({ dir, disk, autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes: 16384 })
const at = (index: number, term = 1): SnapshotDescription => ({
  last: { index, term },
  configuration,
  configurationIndex: 1,
})
const names = (disk: FaultyDisk) => disk.paths().map((file) => path.basename(file))
const snapshots = (disk: FaultyDisk) => names(disk).filter((name) => name.startsWith('snapshot-'))

async function withEntries(last: number) {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 9, votedFor: undefined })
  await opened.log.append([configurationEntry(1)])
  await opened.log.append(entriesBetween(2, last))
  return { disk, opened }
}

test('a snapshot is streamed to a frame and back, whatever the pieces', async (t) => {
  for (const pages of [1, 63, 64, 300]) {
    for (const chunkBytes of [4096, 100_000, 2_000_000]) {
      const { disk, opened } = await withEntries(10)
      const content = snapshotContent(pages, pages)
      await opened.snapshots.take(at(7), content.byteLength, inChunks(content, chunkBytes), noLog)
      t.deepEqual(opened.snapshots.newest, at(7))
      const name = snapshots(disk).find((n) => !n.endsWith('.meta'))!
      // disk-format §7: magic, FLG, BD, content size.
      t.is(disk.peek(path.join(dir, name))!.subarray(0, 6).toString('hex'), '04224d184c40')
      t.is(Number(disk.peek(path.join(dir, name))!.readBigUInt64LE(6)), content.byteLength)
      await opened.close()
      const again = await open(disk)
      t.deepEqual(again.restored.snapshot, at(7))
      const opened2 = await again.snapshots.openNewest()
      t.is(opened2!.contentBytes, content.byteLength)
      t.true((await collected(opened2!.content)).equals(content))
      await opened2!.close()
      await again.close()
    }
  }
})

test('a snapshot is written in few calls, however small its pieces', async (t) => {
  const writesFor = async (pages: number): Promise<number> => {
    const { disk, opened } = await withEntries(10)
    const content = snapshotContent(pages)
    randomFillSync(content, content.byteLength - (pages - 1) * 4096)
    let writes = 0
    disk.fault = ({ kind, path: file }) => void (writes += Number(kind === 'write' && file.includes('content')))
    await opened.snapshots.take(at(7), content.byteLength, inChunks(content, 4096), noLog)
    await opened.close()
    return writes
  }
  // The header, each megabyte, the rest.
  t.deepEqual([await writesFor(100), await writesFor(900)], [2, 5])
})

/** The most bytes of it that are given out in one turn of the loop, to a taker that needs so long for a piece. */
async function mostInTurn(t: ExecutionContext, content: Buffer, pieceMs: number): Promise<number> {
  const { opened } = await withEntries(10)
  await take(opened, 7, content)
  const newest = (await opened.snapshots.openNewest())!
  let [bytesInTurn, most, nowMs] = [0, 0, performance.now()]
  const now = mock.method(performance, 'now', () => nowMs)
  let turn = setImmediate(function next() {
    bytesInTurn = 0
    turn = setImmediate(next)
  })
  t.teardown(async () => {
    clearImmediate(turn)
    now.mock.restore()
    await newest.close()
    await opened.close()
  })
  const pieces: Buffer[] = []
  for await (const piece of newest.content) {
    pieces.push(Buffer.from(piece))
    nowMs += pieceMs
    most = Math.max(most, (bytesInTurn += piece.byteLength))
  }
  t.true(Buffer.concat(pieces).equals(content))
  return most
}

/** One read of its file expands to all of it. */
function zeros(pages: number): Buffer {
  const content = snapshotContent(pages)
  return content.fill(0, content.byteLength - pages * 4096)
}

test.serial('a slow taker of a snapshot gets little in one turn of the loop', async (t) => {
  t.true((await mostInTurn(t, zeros(2048), 3)) <= 512 * 1024)
})

test.serial('a quick one gets more: the turns of an application may be long', async (t) => {
  const most = await mostInTurn(t, zeros(2048), 0.3)
  t.true(most > 1024 * 1024 && most <= 2 * 1024 * 1024, `${most} bytes in a turn`)
})

test.serial('the reads of a snapshot grow while the disk is quick', async (t) => {
  const content = snapshotContent(2048)
  const readKiB: number[] = []
  let nowMs = performance.now()
  const now = mock.method(performance, 'now', () => nowMs)
  t.teardown(() => now.mock.restore())
  const read = (target: Uint8Array, position: number): Promise<number> => {
    if (readKiB.push(target.byteLength / 1024) >= 5) nowMs += 1000
    return Promise.resolve(content.copy(target, 0, position))
  }
  t.true(content.equals(await collected(decodeContent({ read } as unknown as DiskFile, 'snapshot'))))
  t.deepEqual(readKiB.slice(0, 7), [256, 512, 1024, 2048, 2048, 256, 256])
})

/** The first piece of a file has been given out; the read behind it ends when it is told to fail. */
async function withReadAhead() {
  const content = snapshotContent(100)
  let fail!: (error: Error) => void
  const read = async (target: Uint8Array, position: number) =>
    position === 0 ? content.copy(target) : new Promise((_, reject) => (fail = reject))
  const pieces = decodeContent({ read } as unknown as DiskFile, 'snapshot')
  await pieces.next()
  return { pieces, fail }
}

test('a read ahead that fails is told of when its bytes are asked for', async (t) => {
  const { pieces, fail } = await withReadAhead()
  fail(new Error('EIO'))
  await nextTurn() // by now a rejection would count as unhandled
  await t.throwsAsync(pieces.next(), { code: 'DISK_FAILED', message: /read snapshot/ })
})

test('who leaves early waits for the read ahead, as the file is closed next', async (t) => {
  const { pieces, fail } = await withReadAhead()
  const left = pieces.return()
  t.is(await Promise.race([left, nextTurn('waits')]), 'waits')
  fail(new Error('EIO'))
  t.true((await left).done)
})

test('without a snapshot there is none to open', async (t) => {
  const { opened } = await withEntries(2)
  t.is(opened.snapshots.newest, undefined)
  t.is(await opened.snapshots.openNewest(), undefined)
  await opened.close()
})

test('the two newest snapshots are kept', async (t) => {
  const { disk, opened } = await withEntries(50)
  for (const index of [10, 20, 20, 30]) {
    const content = snapshotContent(2, index)
    await opened.snapshots.take(at(index), content.byteLength, inChunks(content, 4096), noLog)
  }
  t.is(snapshots(disk).length, 4)
  t.true(snapshots(disk).every((name) => /^snapshot-1-(20|30)-/.test(name)))
  t.deepEqual(opened.warnings, [])
  await opened.close()
  t.false(names(disk).some((name) => name.startsWith('tmp-')))
})

test('a raw snapshot is read too', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(70, 1)
  await opened.snapshots.take(at(10), content.byteLength, inChunks(content, 4096), noLog)
  await opened.close()
  disk.poke(
    path.join(
      dir,
      snapshots(disk).find((n) => !n.endsWith('.meta'))!,
    ),
    content,
  )
  const again = await open(disk)
  const opened2 = await again.snapshots.openNewest()
  t.is(opened2!.contentBytes, content.byteLength)
  t.true((await collected(opened2!.content)).equals(content))
  await again.close()
})

test('a received snapshot is invisible until it is installed, and gone when it is discarded', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(5)
  const first = await opened.snapshots.receive(at(100, 2), content.byteLength, inChunks(content, 1000))
  t.is(opened.snapshots.newest, undefined)
  await first.discard()
  t.false(names(disk).some((name) => name.startsWith('tmp-')))
  const second = await opened.snapshots.receive(at(100, 2), content.byteLength, inChunks(content, 1000))
  await second.install()
  await opened.log.reset(101)
  t.deepEqual(opened.snapshots.newest, at(100, 2))
  t.is(opened.log.lastIndex, 100)
  const more = entriesBetween(101, 103, 64, 2)
  await opened.log.append(more)
  await opened.close()
  const again = await open(disk)
  t.deepEqual(again.restored.entries.map(described), more.map(described))
  t.deepEqual(again.warnings, [])
  await again.close()
})

test('content that cannot be a snapshot is refused and leaves nothing behind', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(3)
  const before = names(disk)
  const cases: [number, Buffer][] = [
    [content.byteLength, content.subarray(0, -8)],
    [content.byteLength - 8, content],
    [content.byteLength - 8, content.subarray(0, -8)],
    [content.byteLength + 8, content],
    [content.byteLength, Buffer.alloc(content.byteLength)],
    [content.byteLength + 8, Buffer.concat([content, Buffer.alloc(8)])],
  ]
  for (const [announced, bytes] of cases)
    await t.throwsAsync(opened.snapshots.receive(at(100), announced, inChunks(bytes, 5000)), { code: 'MALFORMED' })
  const broken = (async function* () {
    yield content.subarray(0, 5000)
    throw new Error('the sender went away')
  })()
  await t.throwsAsync(opened.snapshots.receive(at(100), content.byteLength, broken), {
    message: 'the sender went away',
  })
  t.deepEqual(names(disk), before)
  await opened.close()
})

test('a full disk fails the snapshot and not the log', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(300)
  for (let i = 0; i < content.byteLength; i += 4) content.writeUInt32LE((i * 2654435761) >>> 0, i < 100 ? 96 : i)
  const good = snapshotContent(200)
  disk.fault = ({ kind, path: file }) => (kind === 'write' && file.includes('tmp-snapshot') ? 'ENOSPC' : undefined)
  await t.throwsAsync(opened.snapshots.take(at(5), good.byteLength, inChunks(good, 4096), noLog), {
    code: 'DISK_FAILED',
    message: /ENOSPC/,
  })
  disk.fault = undefined
  t.false(names(disk).some((name) => name.startsWith('tmp-') || name.startsWith('snapshot-')))
  await opened.log.append(entriesBetween(11, 12))
  await opened.snapshots.take(at(6), good.byteLength, inChunks(good, 4096), noLog)
  t.deepEqual(opened.snapshots.newest, at(6))
  await opened.close()
})

test('a snapshot has merely found no room, also if only its fsync says so', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(20)
  disk.fault = ({ kind, path: file }) => (/sync/i.test(kind) && file.includes('tmp-snapshot') ? 'ENOSPC' : undefined)
  const received = opened.snapshots.receive(at(5), content.byteLength, inChunks(content, 4096))
  t.true(isFull(await t.throwsAsync(received, { instanceOf: SnapshotGivenUp })))
  t.false(names(disk).some((name) => name.startsWith('tmp-snapshot')))
  await opened.close()
})

/** Pages that LZ4 cannot make smaller. */
function noise(pages: number): Buffer {
  const content = snapshotContent(pages)
  randomFillSync(content, content.byteLength - pages * 4096)
  return content
}

test('a snapshot is written at its rate or that of the log, and at once when somebody waits', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await openDataDirectory({
    dir,
    disk,
    autoRecovery: true,
    logCacheBytesMax: 1 << 20,
    segmentBytes: 16384,
    snapshotBytesPerSecondMax: 1,
  })
  await opened.metadata.save({ term: 9, votedFor: undefined })
  await opened.log.append([configurationEntry(1)])
  await opened.log.append(entriesBetween(2, 10))
  const portion = 4 * 1024 * 1024
  const content = noise((5 * portion) / 4096)
  const writtenBytes = (): number => {
    const file = disk.paths().find((name) => name.includes('tmp-'))
    return file === undefined ? 0 : disk.peek(file)!.byteLength
  }
  let logBytes = 0
  const taken = opened.snapshots.take(at(7), content.byteLength, inChunks(content, 256 * 1024), () => logBytes)
  for (const portions of [1, 2, 3]) {
    logBytes = portions * portion
    await until(() => writtenBytes() >= logBytes)
    await sleep(100)
    t.true(writtenBytes() < (portions + 0.25) * portion)
  }
  opened.snapshots.hurry()
  await taken
  t.deepEqual(opened.snapshots.newest, at(7))
  // One that is received is not measured by the log. Nor does it take a whole portion, and then stand still for long.
  const received = opened.snapshots.receive(at(100, 2), content.byteLength, inChunks(content, 256 * 1024))
  await until(() => writtenBytes() > 0)
  await sleep(100)
  t.true(writtenBytes() < 0.25 * portion)
  opened.snapshots.hurry()
  await (await received).discard()
  await opened.close()
})

test('pieces of a snapshot that is read share their memory', async (t) => {
  const { opened } = await withEntries(10)
  const content = noise(1000)
  await opened.snapshots.take(at(7), content.byteLength, inChunks(content, 100_000), noLog)
  const stored = await opened.snapshots.openNewest()
  const memories = new Set<ArrayBufferLike>()
  for await (const piece of stored!.content) memories.add(piece.buffer)
  t.is(memories.size, 1)
  await stored!.close()
  await opened.close()
})

test('a frame of independent blocks with checksums is read', (t) => {
  // Written by hand: one stored block, independent, with a content size; no checksums (FLG 0x68).
  const content = Buffer.from('0123456789abcdef')
  const header = Buffer.from([0x04, 0x22, 0x4d, 0x18, 0x68, 0x40, 16, 0, 0, 0, 0, 0, 0, 0, 0])
  // The header checksum is a byte of xxh32; find it by trying, the reader tells.
  let reader: InstanceType<typeof storageAddon.SnapshotFrameReader> | undefined
  for (let byte = 0; byte < 256 && reader === undefined; byte++) {
    header[14] = byte
    try {
      reader = new storageAddon.SnapshotFrameReader(header)
    } catch {
      reader = undefined
    }
  }
  t.truthy(reader)
  t.is(reader!.contentBytes, 16)
  const size = Buffer.alloc(4)
  size.writeUInt32LE((16 | 0x80000000) >>> 0)
  const file = Buffer.concat([header, size, content, Buffer.alloc(4)])
  const target = Buffer.alloc(64)
  const step = new Uint32Array(2)
  let produced = 0
  for (let from = 0; from < file.byteLength;) {
    reader!.update(file.subarray(from), target.subarray(produced), step)
    from += step[0]!
    produced += step[1]!
  }
  t.true(reader!.isComplete)
  t.is(target.subarray(0, produced).toString(), content.toString())
})

const take = ({ snapshots }: OpenedDirectory, index: number, content = snapshotContent(1, index)) =>
  snapshots.take(at(index), content.byteLength, inChunks(content, 256 * 1024), noLog)

test('a snapshot is written over an old one that is longer, but not under a reader', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = noise(2)
  await take(opened, 2, content)
  const [reader, other] = [await opened.snapshots.openNewest(), await opened.snapshots.openNewest()]
  await other!.close()
  await other!.close()
  await take(opened, 3, content)
  for (const index of [4, 5, 6]) await take(opened, index)
  t.true((await collected(reader!.content)).equals(content))
  await opened.close()
  const again = await open(disk)
  t.deepEqual([again.restored.snapshot, again.warnings], [at(6), []])
})

test('an older snapshot that cannot be deleted has made no room, and harms no start', async (t) => {
  const { disk, opened } = await withEntries(10)
  for (const index of [2, 3]) await take(opened, index)
  disk.fault = ({ kind }) => (kind === 'unlink' ? 'EIO' : undefined)
  t.false(await opened.snapshots.dropOlder())
  t.regex(opened.warnings.join(), /delete an old snapshot/)
  disk.fault = undefined
  await opened.close()
  t.deepEqual((await open(disk)).restored.snapshot, at(3))
})

test('an older snapshot makes room also where a new name would need some', async (t) => {
  const { disk, opened } = await withEntries(10)
  for (const index of [2, 3]) await take(opened, index)
  disk.fault = ({ kind }) => (kind === 'rename' ? 'ENOSPC' : undefined)
  t.deepEqual([await opened.snapshots.dropOlder(), snapshots(disk).length], [true, 2])
  await opened.close()
})

test('an old snapshot that somebody has deleted to make room is not missed', async (t) => {
  const { disk, opened } = await withEntries(10)
  for (const index of [2, 3, 4]) await take(opened, index)
  await disk.unlink(`${dir}/tmp-old-snapshot-1`)
  await take(opened, 5)
  await opened.close()
  const again = await open(disk)
  t.deepEqual([again.restored.snapshot, again.warnings], [at(5), []])
})

test('who deletes the old snapshots does not hit the one that is being written over one of them', async (t) => {
  const { disk, opened } = await withEntries(10)
  for (const index of [2, 3, 4]) await take(opened, index)
  const content = snapshotContent(1, 5)
  async function* afterTidying(): AsyncGenerator<Uint8Array> {
    for (const file of disk.paths()) if (file.includes('/tmp-old-')) await disk.unlink(file)
    yield content
  }
  await opened.snapshots.take(at(5), content.byteLength, afterTidying(), noLog)
  await opened.close()
  const again = await open(disk)
  t.deepEqual([again.restored.snapshot, again.warnings], [at(5), []])
})

test('of snapshots of one entry the last is the newest, whatever the clock says', async (t) => {
  const { disk, opened } = await withEntries(10)
  let nowMs = 100
  disk.monotonicMs = () => nowMs--
  await Promise.all([1, 2].map((pages) => take(opened, 7, snapshotContent(pages))))
  await opened.close()
  t.is((await open(disk)).snapshots.newestBytes, snapshotContent(2).byteLength)
})

test('the .meta of a snapshot is begun when its entries are in closed segments, and its content has a durable name', async (t) => {
  const { disk, opened } = await withEntries(10)
  disk.fault = ({ kind, path: file }) => {
    if (kind !== 'create' || !file.endsWith('.meta')) return undefined
    t.truthy(disk.peekDurable(`${dir}/0000000000000006-0000000000000007`))
    t.truthy(disk.peekDurable(file.slice(0, -'.meta'.length)))
    return undefined
  }
  await Promise.all([opened.log.truncateAfter(5), opened.log.append(entriesBetween(6, 7)), take(opened, 7)])
  await opened.close()
})

test('a snapshot that fails at any operation says so, and leaves nothing of itself', async (t) => {
  for (let failing = 1, isReached = true; isReached; failing++) {
    const { disk, opened } = await withEntries(2)
    for (const index of [1, 1]) await take(opened, index)
    const before = disk.operations
    disk.fault = ({ kind, number }) => (kind !== 'read' && number === before + failing ? 'EIO' : undefined)
    const error = await take(opened, 2).catch((cause: unknown) => cause)
    isReached = disk.operations >= before + failing
    disk.fault = undefined
    // Old ones that cannot be deleted are only warned of.
    if (error === undefined) t.is(opened.warnings.length, isReached ? 1 : 0, `${failing}`)
    else t.like(error, { code: 'DISK_FAILED' })
    disk.crash()
    t.deepEqual((await open(disk)).restored.snapshot, at(error === undefined ? 2 : 1), `${failing}`)
  }
})

test('a snapshot fails with the sync of a portion: a later one would say nothing', async (t) => {
  const { disk, opened } = await withEntries(2)
  let syncs = 0
  disk.fault = ({ kind }) => (kind === 'sync' && ++syncs === 1 ? 'EIO' : undefined)
  await t.throwsAsync(take(opened, 2, noise(1100)), { code: 'DISK_FAILED' })
  await opened.close()
})

test('a snapshot that ends early or is not understood is refused, as a frame and raw', async (t) => {
  const { disk, opened } = await withEntries(0)
  const content = snapshotContent(1)
  await take(opened, 7, content)
  await opened.log.reset(8)
  await opened.close()
  const file = path.join(dir, snapshots(disk)[0]!)
  const frame = disk.peek(file)!
  for (const [bytes, code] of [
    [frame.subarray(0, -4), 'DATA_CORRUPT'],
    [Buffer.concat([frame, frame]), 'DATA_CORRUPT'],
    [content.subarray(0, -8), 'DATA_CORRUPT'],
    [Buffer.concat([content, Buffer.alloc(8)]), 'DATA_CORRUPT'],
    [Buffer.concat([Buffer.of(2), content.subarray(1)]), 'DIRECTORY_FOREIGN'],
  ] as const) {
    disk.poke(file, bytes)
    await t.throwsAsync(open(disk), { code, message: /^snapshot-1-7-/ })
  }
})

test('a directory is closed when the snapshot that is being installed is', async (t) => {
  const { disk, opened } = await withEntries(2)
  const content = snapshotContent(1)
  const received = await opened.snapshots.receive(at(100), content.byteLength, inChunks(content, 4096))
  const openFile = disk.open.bind(disk)
  disk.open = (file, mode) => new Promise(setImmediate).then(() => openFile(file, mode))
  void received.install()
  await opened.close()
  t.deepEqual(opened.snapshots.newest, at(100))
})

test('a received one whose temporary file somebody has deleted changes nothing, and the next is installed', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(1)
  const receive = () => opened.snapshots.receive(at(100), content.byteLength, inChunks(content, 4096))
  const received = await receive()
  await disk.unlink(disk.paths().find((file) => file.includes('tmp-snapshot-'))!)
  await t.throwsAsync(received.install(), { instanceOf: SnapshotGivenUp })
  t.deepEqual(snapshots(disk), [])
  await (await receive()).install()
  t.deepEqual(opened.snapshots.newest, at(100))
  await opened.close()
})

test('a received one of an older term than the newest is given up: a start would take it for the older one', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(1)
  const receive = (term: number, index: number) =>
    opened.snapshots.receive(at(index, term), content.byteLength, inChunks(content, 4096))
  await (await receive(3, 50)).install()
  const received = await receive(1, 100)
  await t.throwsAsync(received.install(), {
    instanceOf: SnapshotGivenUp,
    message: /ends in term 1, and an earlier one here in term 3/,
  })
  t.deepEqual([opened.snapshots.newest, names(disk).filter((name) => name.includes('tmp-snapshot'))], [at(50, 3), []])
  await opened.close()
})

test('warnings that come again and again are all passed on, and not all kept', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  let told = 0
  const onWarning = (): void => void told++
  const opened = await openDataDirectory({
    dir,
    disk,
    autoRecovery: true,
    logCacheBytesMax: 0,
    segmentBytes: 16384,
    onWarning,
  })
  disk.fault = ({ kind, path: file }) => (kind === 'unlink' && file.endsWith('.meta') ? 'EIO' : undefined)
  for (let index = 1; index <= 112; index++) await take(opened, index)
  // One for each old snapshot, and one for all that are left over.
  t.deepEqual([told, opened.warnings.length], [111, 100])
  await opened.close()
})

test.serial('a snapshot for which LZ4 gets no memory is not taken for a damaged one', async (t) => {
  const { disk, opened } = await withEntries(10)
  await take(opened, 7, snapshotContent(1))
  await opened.close()
  const { SnapshotFrameReader } = storageAddon
  class WithoutMemory extends SnapshotFrameReader {
    override update(): never {
      throw new Error('ERROR_allocation_failed')
    }
  }
  Object.assign(storageAddon, { SnapshotFrameReader: WithoutMemory })
  t.teardown(() => void Object.assign(storageAddon, { SnapshotFrameReader }))
  await t.throwsAsync(open(disk), { code: 'DISK_FAILED', message: /^cannot read snapshot-.*ENOMEM/ })
  t.is(snapshots(disk).length, 2)
})

for (const [who, error] of Object.entries({ LZ4: new Error('ERROR_allocation_failed'), ...allocationFailures }))
  test.serial(
    `a snapshot that there is no memory to write, as ${who} says it, is given up, and the next one is taken`,
    async (t) => {
      const { disk, opened } = await withEntries(10)
      const { SnapshotFrameWriter } = storageAddon
      class WithoutMemory extends SnapshotFrameWriter {
        override begin(): never {
          Object.assign(storageAddon, { SnapshotFrameWriter })
          throw error
        }
      }
      Object.assign(storageAddon, { SnapshotFrameWriter: WithoutMemory })
      await t.throwsAsync(take(opened, 7, snapshotContent(1)), { instanceOf: SnapshotGivenUp })
      await take(opened, 7, snapshotContent(1))
      await opened.close()
      t.is(snapshots(disk).length, 2)
    },
  )

test('a disk that fails several times in a row during an installation is left with no half of a snapshot', async (t) => {
  const content = snapshotContent(1)
  for (let failures = 1; failures <= 6; failures++)
    for (let first = 0, hasFailed = true; hasFailed; first++) {
      const { disk, opened } = await withEntries(10)
      const received = await opened.snapshots.receive(at(50), content.byteLength, inChunks(content, 4096))
      let calls = 0
      disk.fault = () => (++calls > first && calls <= first + failures ? 'EIO' : undefined)
      await Promise.allSettled([received.install()])
      hasFailed = calls > first
      disk.fault = undefined
      await Promise.allSettled([opened.close()])
      await t.notThrowsAsync(async () => (await open(disk)).close(), `${failures} failures behind call ${first}`)
    }
})

test('a snapshot that was only read and cannot be closed is no failure', async (t) => {
  const { disk, opened } = await withEntries(10)
  const content = snapshotContent(1, 1)
  await opened.snapshots.take(at(7), content.byteLength, inChunks(content, 4096), noLog)
  const openFile = disk.open.bind(disk)
  disk.open = async (...given) =>
    Object.assign(await openFile(...given), { close: () => Promise.reject(new Error('EIO')) })
  await t.notThrowsAsync((await opened.snapshots.openNewest())!.close())
  t.regex(opened.warnings.join(), /close snapshot-.*EIO/)
  await opened.close()
})
