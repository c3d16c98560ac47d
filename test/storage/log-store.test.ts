import path from 'node:path'
import test from 'ava'
import { type OpenOptions, openDataDirectory } from '../../lib/storage/open.js'
import type { Entry } from '../../lib/raft/types.js'
import { entryData } from '../../lib/codec/log-entry.js'
import { commandEntry, configurationEntry, described, entriesBetween } from '../support/entries.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'

const dir = '/data'
const segmentBytes = 64 * 1024
const open = (disk: FaultyDisk, options: Partial<OpenOptions> = {}) =>
  openDataDirectory({ dir, disk, autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes, ...options })

async function fresh(options: Partial<OpenOptions> = {}) {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk, options)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  return { disk, opened, log: opened.log }
}
const names = (disk: FaultyDisk) => disk.paths().map((file) => path.basename(file))
const segmentNames = (disk: FaultyDisk) => names(disk).filter((name) => /^\d{16}-/.test(name))
const same = (a: readonly Entry[], b: readonly Entry[]) => a.map(described).join('\n') === b.map(described).join('\n')

test('what was appended is there after a clean stop, and only closed segments are', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries: Entry[] = [
    configurationEntry(1),
    commandEntry(2),
    { type: 'barrier', index: 3, term: 1, byteLength: 8 },
  ]
  await log.append(entries.slice(0, 1))
  await log.append(entries.slice(1))
  t.is(log.lastIndex, 3)
  await opened.close()
  t.deepEqual(names(disk), ['0000000000000001-0000000000000003', 'dqlite-lock', 'metadata1'])
  const again = await open(disk)
  t.true(same(again.restored.entries, entries))
  t.deepEqual(again.warnings, [])
  t.is(again.log.lastIndex, 3)
  await again.log.append([commandEntry(4)])
  await again.close()
})

test('what was appended is there after the process was killed', async (t) => {
  const { disk, log } = await fresh()
  const entries = entriesBetween(1, 2000, 120)
  for (let i = 0; i < entries.length; i += 7) await log.append(entries.slice(i, i + 7))
  disk.kill()
  const again = await open(disk)
  t.true(same(again.restored.entries, entries))
  t.deepEqual(again.warnings, [])
  t.true(segmentNames(disk).length > 4)
  await again.close()
})

test('a log without memory for a write takes no more, is closed, and keeps what was durable', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append([configurationEntry(1)])
  const alignedBuffer = disk.alignedBuffer.bind(disk)
  disk.alignedBuffer = () => {
    disk.alignedBuffer = alignedBuffer
    throw new RangeError('no memory')
  }
  await t.throwsAsync(log.append(entriesBetween(2, 2, 4 * segmentBytes)), { message: /entry 2 .*no memory/ })
  await t.throwsAsync(log.append([commandEntry(3)]), { code: 'DISK_FAILED' })
  await opened.close()
  t.is((await open(disk)).log.lastIndex, 1)
})

test('appends of one turn share a write, and resolve in order', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append([configurationEntry(1)])
  let appends = 0
  disk.fault = ({ kind }) => {
    if (kind === 'append') appends++
    return undefined
  }
  const order: number[] = []
  await Promise.all(entriesBetween(2, 101).map((entry) => log.append([entry]).then(() => order.push(entry.index))))
  t.deepEqual(
    order,
    Array.from({ length: 100 }, (_, i) => i + 2),
  )
  t.is(appends, 2) // the first one leaves at once, the other 99 wait for it together
  await opened.close()
})

test('an append of nothing waits for what was appended before', async (t) => {
  const { opened, log } = await fresh()
  let done = false
  const first = log.append([configurationEntry(1)]).then(() => (done = true))
  await log.append([])
  t.true(done)
  await first
  await log.append([])
  await opened.close()
})

test('large batches fill segments of their own, written piece by piece', async (t) => {
  const { disk, opened, log } = await fresh()
  const sizes = [64, 3 * 1024 * 1024 + 8, 64, 5000, 70_000, 1024 * 1024, 1_040_000, 64, 2_500_000, 2_600_000, 8]
  const entries = sizes.map((bytes, i) => (i === 0 ? configurationEntry(1) : commandEntry(i + 1, bytes)))
  // Alone, in one call, and while others wait.
  await log.append(entries.slice(0, 2))
  await Promise.all([log.append(entries.slice(2, 5)), log.append(entries.slice(5, 6)), log.append(entries.slice(6))])
  t.true(same(await log.read(1, 11, 1e9), entries))
  disk.kill()
  const again = await open(disk, { logCacheBytesMax: 1e9 })
  t.true(same(again.restored.entries, entries))
  t.true(same(await again.log.read(1, 11, 1e9), entries))
  await again.close()
  await opened.close().catch(() => undefined)
})

test('more entries than fit a segment in one call are cut into batches', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries = entriesBetween(1, 5000, 64)
  await log.append(entries)
  await opened.close()
  const again = await open(disk)
  t.true(same(again.restored.entries, entries))
  const longest = Math.max(...segmentNames(disk).map((name) => disk.peek(path.join(dir, name))!.byteLength))
  t.true(longest <= segmentBytes)
  await again.close()
})

test('a disk that writes less than asked is asked again', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append([configurationEntry(1)])
  let i = 0
  disk.fault = ({ kind }) => ((kind === 'append' || kind === 'write') && i++ % 2 === 0 ? 'short' : undefined)
  const entries = entriesBetween(2, 300, 4000)
  await log.append(entries.slice(0, 100))
  await log.append(entries.slice(100))
  disk.fault = undefined
  t.true(same(await log.read(2, 300, 1e9), entries))
  await opened.close()
  const again = await open(disk, { logCacheBytesMax: 1e9 })
  t.true(same(again.restored.entries.slice(1), entries))
  await again.close()
})

test('evicted entries are read back, from open and closed segments, within bounds', async (t) => {
  const { disk, opened, log } = await fresh({ logCacheBytesMax: 10_000 })
  const entries = entriesBetween(1, 1000, 400)
  for (let i = 0; i < entries.length; i += 13) await log.append(entries.slice(i, i + 13))
  for (const [first, last] of [
    [1, 1],
    [1, 1000],
    [500, 700],
    [999, 1000],
    [1000, 1000],
  ] as const)
    t.true(same(await log.read(first, last, 1e9), entries.slice(first - 1, last)))
  t.is((await log.read(2, 1000, 4000)).length, 10)
  t.is((await log.read(2, 1000, 4399)).length, 10)
  t.is((await log.read(2, 1000, 1)).length, 1) // at least one
  await opened.close()
  const again = await open(disk, { logCacheBytesMax: 10_000 })
  const kept = again.restored.entries.filter((entry) => entry.type === 'command' && entry.data !== undefined)
  t.is(kept.length, 25)
  t.is(kept.at(-1)!.index, 1000)
  t.is(again.restored.entries.length, 1000)
  t.true(same(await again.log.read(1, 1000, 1e9), entries))
  await again.close()
})

test('an entry that rots on the disk is not read as good', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append(entriesBetween(1, 100))
  await opened.close()
  const again = await open(disk)
  const name = path.join(dir, segmentNames(disk)[0]!)
  const bytes = disk.peek(name)!
  bytes.writeUInt8(0xff, 4000)
  disk.poke(name, bytes)
  await t.throwsAsync(again.log.read(1, 100, 1e9), { code: 'DATA_CORRUPT', message: /entry \d+ in 0{15}1-/ })
  await again.close()
})

test('a truncated log ends where it should, and goes on from there', async (t) => {
  for (const last of [0, 1, 2, 99, 100, 101, 150, 399, 400]) {
    const { disk, opened, log } = await fresh()
    const entries = entriesBetween(1, 400, 600)
    // Batches of different sizes, several segments.
    for (let i = 0, n = 1; i < entries.length; i += n, n = (n % 7) + 1) void log.append(entries.slice(i, i + n))
    const truncated = log.truncateAfter(last)
    t.is(log.lastIndex, last)
    const more = [...entriesBetween(last + 1, last + 3, 600, 2)]
    const appended = [truncated, ...more.map((entry) => log.append([entry]))]
    await Promise.all(appended)
    const expected = [...entries.slice(0, last), ...more]
    t.true(same(await log.read(1, last + 3, 1e9), expected))
    await opened.metadata.save({ term: 2, votedFor: undefined })
    await opened.close()
    const again = await open(disk)
    t.true(same(again.restored.entries, expected), `after ${last}`)
    await again.log.truncateAfter(last)
    await again.log.append(more)
    await again.close()
    const third = await open(disk)
    t.true(same(third.restored.entries, expected))
    await third.close()
  }
})

test('appends asked for while truncations run keep their order', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append(entriesBetween(1, 10))
  const waits: Promise<void>[] = []
  waits.push(log.truncateAfter(5))
  void waits[0]!.then(() => waits.push(log.append([commandEntry(8, 64, 3)])))
  waits.push(log.append([commandEntry(6, 64, 2)]), log.truncateAfter(5), log.append([commandEntry(6, 64, 3)]))
  waits.push(log.append([commandEntry(7, 64, 3)]))
  await Promise.all(waits)
  await Promise.all(waits)
  await opened.metadata.save({ term: 3, votedFor: undefined })
  await opened.close()
  const again = await open(disk)
  t.deepEqual(again.restored.entries.map(({ index, term }) => `${index}/${term}`).slice(4), [
    '5/1',
    '6/3',
    '7/3',
    '8/3',
  ])
  await again.close()
})

test('compaction deletes whole segments from the front, never the last closed one', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries = entriesBetween(1, 600, 600)
  for (const entry of entries) await log.append([entry])
  const before = segmentNames(disk)
  t.true(before.length >= 4)
  const secondFirst = Number(before[1]!.split('-')[0])
  await log.compact(secondFirst - 1)
  t.deepEqual(segmentNames(disk), before)
  await log.compact(secondFirst)
  t.deepEqual(segmentNames(disk), before.slice(1))
  await t.throwsAsync(log.read(1, 10, 1e9), { code: 'NOT_FOUND' })
  t.true(same(await log.read(secondFirst, 600, 1e9), entries.slice(secondFirst - 1)))
  await log.compact(601)
  t.is(segmentNames(disk).length, 1)
  await opened.close()
})

test('a compaction that finds no room forgets nothing: a later start has one log', async (t) => {
  const { disk, opened, log } = await fresh()
  for (const entry of entriesBetween(1, 600, 600)) await log.append([entry])
  const before = segmentNames(disk)
  let renames = 0
  disk.fault = ({ kind }) => (kind === 'rename' && ++renames === 2 ? 'ENOSPC' : undefined)
  await t.throwsAsync(log.compact(590))
  disk.fault = undefined
  t.true(segmentNames(disk).length > 2, 'some are still there')
  await log.compact(590)
  t.true(segmentNames(disk).length < before.length && segmentNames(disk).length <= 2)
  await opened.close()
})

test('compacted segments become new ones, which are zero before they have their name', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries = entriesBetween(1, 400, 1000)
  for (let i = 0; i < entries.length; i += 5) await log.append(entries.slice(i, i + 5))
  const whole = segmentNames(disk)
  await log.compact(399)
  const old = names(disk).filter((name) => name.startsWith('tmp-old-segment-'))
  t.is(old.length, whole.length - segmentNames(disk).length)
  t.true(old.length > 3)
  let created = 0
  let zeroed = 0
  disk.fault = ({ kind, path: file }) => {
    if (kind === 'create') created++
    if (kind === 'allocate') zeroed++
    if (kind === 'rename' && file.includes('old-segment')) t.true(disk.peek(file)!.every((byte) => byte === 0))
    return undefined
  }
  const more = entriesBetween(401, 500, 1000)
  for (let i = 0; i < more.length; i += 5) await log.append(more.slice(i, i + 5))
  t.is(created, 0)
  t.true(zeroed > 0)
  t.true(same(await log.read(401, 500, 1 << 20), more))
  await opened.close()
  t.deepEqual(
    names(disk).filter((name) => name.startsWith('tmp-')),
    [],
  )
})

test('compacted segments that somebody has deleted to make room are not missed', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append(entriesBetween(1, 500, 1000))
  await log.compact(499)
  const old = disk.paths().filter((file) => file.includes('/tmp-old-segment-'))
  t.true(old.length > 3)
  for (const file of old) disk.poke(file, undefined)
  const more = entriesBetween(501, 800, 1000)
  await log.append(more)
  t.true(same(await log.read(501, 800, 1 << 20), more))
  await opened.close()
})

/** The writes of the log, in KiB from–to, for entries of these sizes, one after the other. */
async function writesFor(sizes: readonly number[]): Promise<string[]> {
  const disk = new FaultyDisk({ seed: 1 })
  const writes: string[] = []
  const writer = await disk.appendWriter(dir)
  const write = writer.write.bind(writer)
  writer.write = (file, bytes, length, position, done) => {
    writes.push(`${position / 1024}-${(position + length) / 1024}`)
    write(file, bytes, length, position, done)
  }
  disk.appendWriter = async () => writer
  const opened = await open(disk, { segmentBytes: 1024 * 1024 })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  for (const [i, KiB] of sizes.entries()) await opened.log.append([commandEntry(i + 1, KiB * 1024)])
  await opened.close()
  return writes
}

test('a small write to blocks that were never written takes zeros along, up to the end of its segment', async (t) => {
  t.deepEqual(await writesFor([8, 8, 236, 8, 8]), ['0-256', '8-20', '16-256', '252-508', '260-272'])
  t.deepEqual(await writesFor([40, 900, 8, 8]), ['0-44', '40-944', '940-1024', '948-960'])
})

test('a read of entries that stay is not disturbed by a truncation of their segment', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries = entriesBetween(1, 10, 1000)
  await log.append(entries)
  const openFile = disk.open.bind(disk)
  let truncated: Promise<void> | undefined
  disk.open = async (file, mode) => {
    disk.open = openFile
    truncated = log.truncateAfter(7)
    // Far more turns than this disk needs for a truncation that does not wait.
    for (let turn = 0; turn < 200; turn++) await new Promise(setImmediate)
    return openFile(file, mode)
  }
  t.true(same(await log.read(1, 5, Infinity), entries.slice(0, 5)))
  await truncated
  t.deepEqual(segmentNames(disk), ['0000000000000001-0000000000000007'])
  await opened.close()
})

test('a segment that is being read is not written again under its reader', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries = entriesBetween(1, 400, 1000)
  for (let i = 0; i < entries.length; i += 5) await log.append(entries.slice(i, i + 5))
  const { promise: held, resolve: release } = Promise.withResolvers<void>()
  const openFile = disk.open.bind(disk)
  const reached = new Promise<void>((resolve) => {
    disk.open = async (file, mode) => {
      const opened = await openFile(file, mode)
      if (mode === 'read' && file.endsWith(segmentNames(disk)[0]!)) {
        disk.open = openFile
        resolve()
        await held
      }
      return opened
    }
  })
  const reading = log.read(1, 10, 1 << 20)
  await reached
  await log.read(1, 1, 1 << 20) // another reader comes and goes
  await log.compact(399)
  // More than all that was compacted: every old segment that may be taken is.
  for (let index = 401; index < 801; index += 5) await log.append(entriesBetween(index, index + 4, 1000))
  release()
  t.true(same(await reading, entries.slice(0, 10)))
  await opened.close()
})

test('a close waits for a read that nobody else waits for', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append(entriesBetween(1, 3))
  const openFile = disk.open.bind(disk)
  disk.open = async (file, mode) => {
    for (let turn = 0; mode === 'read' && turn < 100; turn++) await new Promise(setImmediate)
    return openFile(file, mode)
  }
  const ended: string[] = []
  await Promise.all([
    log.read(1, 3, 1 << 20).then(() => ended.push('read')),
    opened.close().then(() => ended.push('close')),
  ])
  t.deepEqual(ended, ['read', 'close'])
})

test('a failed write fails all that wait, and everything after it; its segment is never written again', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append([configurationEntry(1)])
  let hasFailed = false
  let writtenAfter = 0
  disk.fault = ({ kind, path: file }) => {
    if (hasFailed && file.endsWith('open-1') && kind !== 'read') writtenAfter++
    if (kind !== 'append' || hasFailed) return undefined
    hasFailed = true
    return 'EIO'
  }
  const results = await Promise.allSettled([
    log.append([commandEntry(2)]),
    log.append([commandEntry(3)]),
    log.append([commandEntry(4)]),
  ])
  for (const result of results) {
    t.is(result.status, 'rejected')
    if (result.status === 'rejected')
      t.is(String(result.reason), 'DqliteError: cannot write to open-1: EIO: i/o error, write')
  }
  await t.throwsAsync(log.append([commandEntry(5)]), { code: 'DISK_FAILED' })
  await t.throwsAsync(log.truncateAfter(1), { code: 'DISK_FAILED' })
  await t.throwsAsync(log.reset(10), { code: 'DISK_FAILED' })
  await t.throwsAsync(log.compact(1), { code: 'DISK_FAILED' })
  await opened.close()
  t.is(writtenAfter, 0)
  const again = await open(disk)
  // Readers see what the disk refused. Nobody was told that it is there, and nobody that it is not.
  t.is(again.log.lastIndex, 2)
  await again.close()
})

test('a segment that cannot be closed stops the log: a failed fsync is not tried again', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append([configurationEntry(1)])
  disk.fault = ({ kind, path: file }) => (kind === 'sync' && file.includes('open-1') ? 'EIO' : undefined)
  await t.throwsAsync(
    async () => {
      for (let index = 2; index < 10_000; index++) await log.append([commandEntry(index, 1000)])
    },
    { code: 'DISK_FAILED', message: /close open-1/ },
  )
  await opened.close()
})

test('a segment for later that cannot be prepared is a warning, and is made anew', async (t) => {
  let hasFailed = false
  const disk = new FaultyDisk({
    seed: 1,
    fault: ({ kind, path: file }) => {
      if (hasFailed || kind !== 'allocate' || !file.endsWith('open-2')) return undefined
      hasFailed = true
      return 'EIO'
    },
  })
  const { promise: warned, resolve: onWarning } = Promise.withResolvers<string>()
  const opened = await open(disk, { onWarning })
  t.regex(await warned, /^cannot prepare a log segment: EIO/)
  await opened.log.append(entriesBetween(1, 100, 1000))
  await opened.close()
})

test('a log that fails while its next segment is being prepared leaves no file open', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const files = new Set<string>()
  let prepare = (): void => undefined
  const isClosing = new Promise<void>((resolve) => (prepare = resolve))
  const appendWriter = disk.appendWriter.bind(disk)
  disk.appendWriter = async (folder) => {
    const device = await appendWriter(folder)
    const create = device.create.bind(device)
    device.create = async (name) => {
      if (name.endsWith('open-2')) await isClosing
      const file = await create(name)
      files.add(name)
      file.close = async () => void files.delete(name)
      return file
    }
    return device
  }
  const opened = await open(disk)
  disk.fault = ({ kind }) => (kind === 'append' ? 'EIO' : undefined)
  await t.throwsAsync(opened.log.append(entriesBetween(1, 100, 1000)), { code: 'DISK_FAILED' })
  setImmediate(prepare)
  await opened.close()
  t.deepEqual([...files], [])
})

test('the name of a segment is durable before an entry in it is acknowledged', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  await (await open(disk)).log.append([configurationEntry(1)])
  t.truthy(disk.peekDurable(`${dir}/open-1`))
})

test('a write begins with the last block of the one before it, also while that one runs', async (t) => {
  const { disk, log } = await fresh()
  const entries = entriesBetween(1, 4)
  await log.append(entries.slice(0, 1))
  const [second] = [log.append([entries[1]!]), log.append([entries[2]!])]
  await second
  await log.append([entries[3]!])
  disk.crash()
  t.true(same((await open(disk)).restored.entries, entries))
})

test('large batches share a segment with small ones, and what waits may be more than one write takes', async (t) => {
  const { disk, log } = await fresh({ segmentBytes: 4 << 20 })
  const sizes = [104, 1_100_000, 104, 600_000, 600_000, 1_100_000]
  const entries = [configurationEntry(1), ...sizes.map((bytes, i) => commandEntry(i + 2, bytes))]
  await Promise.all(entries.map((entry) => log.append([entry])))
  disk.crash()
  const { restored, warnings } = await open(disk, { logCacheBytesMax: 1e9 })
  t.deepEqual(warnings, [])
  t.true(Buffer.concat(restored.entries.map(entryData)).equals(Buffer.concat(entries.map(entryData))))
})

test('a large batch is written to a file that is long enough, and fails with any of its writes', async (t) => {
  for (const failing of [1, 2]) {
    const { disk, opened, log } = await fresh()
    let writes = 0
    disk.fault = ({ kind, path: file }) => {
      if (kind !== 'append') return undefined
      t.true(disk.contents.get(file)!.current.byteLength > 1_100_000)
      return ++writes === failing ? 'EIO' : undefined
    }
    await t.throwsAsync(log.append([commandEntry(1, 1_100_000)]), { code: 'DISK_FAILED' })
    await opened.close()
  }
})

test('a segment is closed when its last write is durable, not before', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append([configurationEntry(1)])
  let acknowledged = 0
  disk.fault = ({ kind }) => void (kind === 'truncate' && t.is(acknowledged, 2))
  for (const entry of entriesBetween(2, 3)) void log.append([entry]).then(() => acknowledged++)
  await opened.close()
})

test('no segment is closed behind one that could not be', async (t) => {
  const { disk, opened, log } = await fresh()
  const rename = disk.rename.bind(disk)
  const entries = entriesBetween(1, 4, 40_000)
  const appended = log.append(entries)
  disk.rename = async (from, to) => {
    if (from.endsWith('open-1')) await appended.then(() => Promise.reject(new Error('no')))
    return rename(from, to)
  }
  await opened.close()
  t.deepEqual(segmentNames(disk), [])
  disk.rename = rename
  t.true(same((await open(disk)).restored.entries, entries))
})

test('a read waits for entries that are not written yet', async (t) => {
  const { disk, opened, log } = await fresh({ retryMs: 1 })
  // This disk shows a write at once, unless it has to be done again.
  let writes = 0
  disk.fault = ({ kind }) => (kind === 'append' && writes++ % 2 === 0 ? 'ENOSPC' : undefined)
  for (const entry of [configurationEntry(1), commandEntry(2), commandEntry(2, 104), commandEntry(3, 8)]) {
    void log.truncateAfter(entry.index - 1)
    void log.append([entry])
    t.true(same(await log.read(entry.index, entry.index, 1e9), [entry]))
  }
  await opened.close()
})

test('a read follows a segment that is being closed, and says whether one that is gone was compacted', async (t) => {
  const { disk, opened, log } = await fresh()
  const entries = entriesBetween(1, 5, 40_000)
  const rename = disk.rename.bind(disk)
  let read: Promise<Entry[]> | undefined
  disk.rename = async (from, to) => {
    await rename(from, to)
    read ??= log.read(1, 2, 1e9)
    await new Promise(setImmediate)
  }
  await log.append(entries)
  t.true(same(await read!, entries.slice(0, 2)))
  await log.truncateAfter(4)
  t.is(log.entries, 4)
  const openFile = disk.open.bind(disk)
  disk.open = (file, mode) => log.compact(3).then(() => openFile(file, mode))
  await t.throwsAsync(log.read(1, 2, 1e9), { code: 'NOT_FOUND' })
  disk.poke(path.join(dir, segmentNames(disk)[0]!), undefined)
  await t.throwsAsync(log.read(3, 3, 1e9), { code: 'DISK_FAILED' })
  await opened.close()
})

test('who appends when a truncation ends comes behind those who have waited for it', async (t) => {
  const { opened, log } = await fresh()
  await log.append(entriesBetween(1, 3))
  await Promise.all([log.truncateAfter(1).then(() => log.append([commandEntry(3)])), log.append([commandEntry(2)])])
  await log.truncateAfter(9)
  t.is(log.lastIndex, 3)
  await opened.close()
})

test('a truncation that fails says so, and nothing is appended or deleted behind it', async (t) => {
  const { disk, opened, log } = await fresh()
  await log.append(entriesBetween(1, 3))
  disk.fault = ({ kind }) => (kind === 'unlink' ? 'EIO' : undefined)
  const failed = { code: 'DISK_FAILED', message: /delete 0{15}1-/ }
  await Promise.all([log.truncateAfter(1), log.append([commandEntry(2)])].map((one) => t.throwsAsync(one, failed)))
  disk.fault = undefined
  await t.throwsAsync(log.append([commandEntry(3)]), failed)
  await t.throwsAsync(log.compact(2), failed)
  await opened.close()
})

test('the lock is kept until a truncation or a vote that is under way has ended', async (t) => {
  for (const what of ['truncation', 'vote']) {
    const { disk, opened, log } = await fresh()
    await log.append(entriesBetween(1, 3))
    const sync = disk.syncDirectory.bind(disk)
    const openFile = disk.open.bind(disk)
    disk.open = (file, mode) => new Promise(setImmediate).then(() => openFile(file, mode))
    disk.syncDirectory = async (folder) => {
      t.true(await disk.isLocked(`${dir}/dqlite-lock`), what)
      return sync(folder)
    }
    const running = what === 'vote' ? opened.metadata.save({ term: 1, votedFor: 1n }) : log.truncateAfter(1)
    await Promise.all([running, opened.close()])
    await t.throwsAsync(opened.metadata.save({ term: 2, votedFor: undefined }), { code: 'CLOSED' })
    await t.throwsAsync(log.append([]), { code: 'CLOSED' })
  }
})
