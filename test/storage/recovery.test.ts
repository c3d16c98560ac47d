import fs from 'node:fs'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import {
  batchHeaderBytes,
  catchUpFileName,
  encodeCatchUp,
  encodeMetadata,
  openSegmentName,
  placeMark,
  readBatchHeader,
  segmentHeaderBytes,
  writeBatchPreamble,
  writeEntryHeader,
} from '../../lib/codec/data-directory.js'
import { encodeConfiguration, entryData, entryTypeCode } from '../../lib/codec/log-entry.js'
import type { Entry } from '../../lib/raft/types.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { recover } from '../../lib/storage/offline.js'
import { type OpenOptions, openDataDirectory } from '../../lib/storage/open.js'
import { commandEntry, configuration, configurationEntry, described, entriesBetween } from '../support/entries.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { collected, inChunks, noLog, snapshotContent } from '../support/snapshot-content.js'

const dir = '/data'
const segmentBytes = 16 * 1024
const open = (disk: FaultyDisk, options: Partial<OpenOptions> = {}) =>
  openDataDirectory({ dir, disk, autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes, ...options })
const names = (disk: FaultyDisk) => disk.paths().map((file) => path.basename(file))
const segments = (disk: FaultyDisk) => names(disk).filter((name) => /^\d{16}-|^open-/.test(name))
const file = (name: string) => path.join(dir, name)

/** A directory whose files can be changed: batches of `per` entries, killed or stopped. */
async function written(options: { last: number; per?: number; bytes?: number; stop: 'kill' | 'close' }) {
  const { last, per = 1, bytes = 64, stop } = options
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 9, votedFor: undefined })
  const entries = entriesBetween(1, last, bytes)
  for (let i = 0; i < entries.length; i += per) await opened.log.append(entries.slice(i, i + per))
  if (stop === 'close') await opened.close()
  else disk.kill()
  return { disk, entries, opened }
}

/** As it is, byte for byte. */
const photograph = (disk: FaultyDisk) =>
  new Map(disk.paths().map((name) => [name, disk.peek(name)!.toString('base64')]))

async function refuses(
  t: ExecutionContext,
  disk: FaultyDisk,
  expected: { code: string; message: RegExp | ((text: string) => boolean) },
  options = {},
) {
  const before = photograph(disk)
  await t.throwsAsync(open(disk, options), expected)
  t.deepEqual(photograph(disk), before, 'nothing is changed')
}

function flip(disk: FaultyDisk, name: string, offset: number): void {
  const bytes = Buffer.from(disk.peek(file(name))!)
  bytes[offset]! ^= 0x10
  disk.poke(file(name), bytes)
}

const asWritten = (entry: Entry) => ({
  term: entry.term,
  typeCode: entryTypeCode(entry.type),
  data: Buffer.from(entryData(entry)),
})

/** A batch each, with checksums that hold, whatever the entries are. */
function segmentOf(...batches: { term: number; typeCode: number; data: Buffer }[][]): Buffer {
  const pieces = [Buffer.from([1, 0, 0, 0, 0, 0, 0, 0])]
  for (const entries of batches) {
    const data = Buffer.concat(entries.map((entry) => entry.data))
    const batch = Buffer.concat([Buffer.alloc(batchHeaderBytes(entries.length)), data])
    const view = new DataView(batch.buffer, batch.byteOffset, batch.byteLength)
    for (const [i, { term, typeCode, data }] of entries.entries())
      writeEntryHeader(view, batchHeaderBytes(i), { term, typeCode, byteLength: data.byteLength })
    const dataCrc = crc32(data, 0, data.byteLength, 0)
    writeBatchPreamble(batch, view, { offset: 0, entries: entries.length, dataCrc }, crc32)
    pieces.push(batch)
  }
  return Buffer.concat(pieces)
}

test('the bootstrap segment and the metadata of C dqlite are taken over', async (t) => {
  const fixtures = path.resolve(import.meta.dirname, '../../../test/storage/fixtures')
  const disk = new FaultyDisk({ seed: 1 })
  for (const name of ['0000000000000001-0000000000000001', 'metadata1'])
    disk.poke(file(name), fs.readFileSync(path.join(fixtures, name)))
  const opened = await open(disk)
  t.is(opened.restored.term, 1)
  t.deepEqual(opened.restored.entries, [
    {
      type: 'configuration',
      index: 1,
      term: 1,
      byteLength: 40,
      configuration: { servers: [{ id: 1n, address: '127.0.0.1:19701', role: 'voter' }] },
    },
  ])
  await opened.close()
})

test('a snapshot of C dqlite is taken over', async (t) => {
  const fixtures = path.resolve(import.meta.dirname, '../../../test/storage/fixtures')
  const disk = new FaultyDisk({ seed: 1 })
  for (const name of ['snapshot-1-100-2223220', 'snapshot-1-100-2223220.meta', 'metadata1'])
    disk.poke(file(name), fs.readFileSync(path.join(fixtures, name)))
  const opened = await open(disk)
  t.deepEqual(opened.restored.snapshot, {
    last: { index: 100, term: 1 },
    configurationIndex: 3,
    configuration: {
      servers: [
        { id: 1n, address: '127.0.0.1:19351', role: 'voter' },
        { id: 2n, address: '127.0.0.1:19352', role: 'voter' },
      ],
    },
  })
  const snapshot = await opened.snapshots.openNewest()
  const content = await collected(snapshot!.content)
  t.is(content.byteLength, snapshot!.contentBytes)
  t.is(content.toString('latin1', 16, 23), 'test.db')
  t.is(opened.log.lastIndex, 100)
  await opened.log.append([commandEntry(101)])
  await opened.close()
})

test('a last batch that is torn at any byte is cut off, and nothing else', async (t) => {
  const { disk, entries } = await written({ last: 12, per: 3, stop: 'kill' })
  const whole = Buffer.from(disk.peek(file('open-1'))!)
  // 8 + configuration entry + …: three batches stay, the last one begins where the first three end.
  const start = 8 + (16 + 3 * 16 + entries[0]!.byteLength + 2 * 64) + 2 * (16 + 3 * (16 + 64))
  const end = start + 16 + 3 * (16 + 64)
  const kept = entries.slice(0, 9).map(described)
  for (let at = start; at < end; at++) {
    for (const how of ['zeros after', 'file ends', 'zeros before', 'flipped'] as const) {
      const bytes = Buffer.from(whole)
      if (how === 'zeros after') bytes.fill(0, at)
      if (how === 'zeros before') bytes.fill(0, start, at + 1)
      if (how === 'flipped') bytes[at]! ^= 1
      if (how === 'file ends') disk.poke(file('open-1'), whole.subarray(0, at))
      else disk.poke(file('open-1'), bytes)
      const opened = await open(disk)
      const found = opened.restored.entries.map(described)
      // Zeros over zeros change nothing.
      if (found.length === 12) t.true(bytes.equals(whole))
      else t.deepEqual(found, kept, `${how} at ${at}`)
      await opened.close()
      for (const name of segments(disk)) disk.poke(file(name), undefined)
    }
  }
})

const tails = (disk: FaultyDisk) => names(disk).filter((name) => /corrupt-\d+-open-\d+-from-\d+$/.test(name))
/** An open segment with these entries, and then bytes that are none. */
const withTail = (entries: readonly Entry[], tail: Buffer): Buffer =>
  Buffer.concat([segmentOf(...entries.map((entry) => [asWritten(entry)])), tail, Buffer.alloc(4096)])

test('what is cut off an open segment is kept, unless it is zeros', async (t) => {
  for (const entries of [[], [commandEntry(3)]])
    for (const tail of [Buffer.alloc(64, 7), Buffer.alloc(64)]) {
      const { disk } = await written({ last: 2, stop: 'close' })
      disk.poke(file('open-1'), withTail(entries, tail))
      const opened = await open(disk)
      t.is(opened.log.lastIndex, 2 + entries.length)
      disk.crash()
      t.deepEqual(
        tails(disk).map((name) => disk.peek(file(name))),
        tail[0] === 0 ? [] : [tail],
      )
      for (const name of tails(disk)) t.true(opened.warnings.join().includes(name))
    }
})

test('of what was cut off only the newest four are kept, and 8 MiB of each', async (t) => {
  const { disk } = await written({ last: 2, stop: 'close' })
  const older = [1, 2, 3, 4].map((time) => `corrupt-100${time}-open-1-from-8`)
  for (const name of ['corrupt-1000-open-1', ...older]) disk.poke(file(name), Buffer.of(1))
  disk.poke(file('open-1'), withTail([], Buffer.alloc(9 << 20, 7)))
  await (await open(disk)).close()
  const kept = tails(disk).sort()
  t.deepEqual(kept.slice(0, -1), older.slice(1))
  t.is(disk.peek(file(kept.at(-1)!))!.byteLength, 8 << 20)
  t.true(names(disk).includes('corrupt-1000-open-1'))
})

test('a start goes on, and says so, where what is cut off cannot be kept', async (t) => {
  for (const code of ['ENOSPC', 'EIO'] as const) {
    const { disk } = await written({ last: 2, stop: 'close' })
    disk.poke(file('open-1'), withTail([commandEntry(3)], Buffer.alloc(64, 7)))
    disk.fault = ({ kind, path }) => (kind === 'write' && path.includes('corrupt-') ? code : undefined)
    const opened = await open(disk)
    t.regex(opened.warnings.join(), new RegExp(`cannot keep what was cut off open-1: ${code}`))
    await opened.log.append([commandEntry(4)])
    await opened.close()
    t.deepEqual(tails(disk), [])
  }
})

test('a batch whose length runs past the file is torn like any other', async (t) => {
  const { disk } = await written({ last: 3, stop: 'kill' })
  const bytes = disk.peek(file('open-1'))!
  disk.poke(file('open-1'), bytes.subarray(0, 300))
  const opened = await open(disk)
  t.true(opened.log.lastIndex < 3)
  await opened.close()
})

test('entries of a write that failed count after a start, and so a power loss does not take them', async (t) => {
  for (let seed = 1; seed <= 20; seed++) {
    const disk = new FaultyDisk({ seed })
    const failing = await open(disk)
    await failing.metadata.save({ term: 1, votedFor: undefined })
    await failing.log.append([configurationEntry(1)])
    disk.fault = ({ kind }) => (kind === 'append' ? 'EIO' : undefined)
    await t.throwsAsync(failing.log.append(entriesBetween(2, 3, 2000)), { code: 'DISK_FAILED' })
    disk.fault = undefined
    disk.kill()
    const started = await open(disk)
    t.is(started.log.lastIndex, 3)
    disk.crash()
    const again = await open(disk)
    t.is(again.log.lastIndex, 3, `seed ${seed}`)
    await again.close()
  }
})

test('open segments are closed in order, unused ones are removed', async (t) => {
  const { disk, entries } = await written({ last: 200, bytes: 400, stop: 'kill' })
  t.true(segments(disk).filter((name) => name.startsWith('open-')).length >= 3)
  const opened = await open(disk)
  t.deepEqual(opened.restored.entries.map(described), entries.map(described))
  await opened.close()
  t.true(segments(disk).every((name) => /^\d/.test(name)))
})

test('an open segment whose first write was lost is kept as other interrupted writes are', async (t) => {
  const { disk } = await written({ last: 2, stop: 'close' })
  const torn = Buffer.alloc(segmentBytes)
  torn.fill(7, 4096, 8192)
  // Not if it has another beginning, or if a later one was written to.
  disk.poke(file('open-1'), Buffer.alloc(segmentBytes, 7))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^open-1 .*begins with format/ })
  disk.poke(file('open-1'), torn)
  disk.poke(file('open-2'), segmentOf([asWritten(commandEntry(9))]))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^open-1 .*interrupted, but open-2/ })
  disk.poke(file('open-2'), undefined)
  const opened = await open(disk)
  t.is(opened.log.lastIndex, 2)
  t.regex(opened.warnings.join(), /open-1/)
  const copy = names(disk).find((name) => /^corrupt-\d+-open-1-from-0$/.test(name))!
  t.deepEqual(Buffer.from(disk.peek(file(copy))!), torn.subarray(0, 8192))
  await opened.close()
})

test('damage to any but the last write of an open segment is refused, and the command cuts it off', async (t) => {
  const { disk, entries } = await written({ last: 12, per: 3, stop: 'kill' })
  const whole = Buffer.from(disk.peek(file('open-1'))!)
  const second = 8 + (16 + 3 * 16 + entries[0]!.byteLength + 2 * 64)
  const last = second + 2 * (16 + 3 * (16 + 64))
  const good = (at: number) => (at < second ? 0 : at < second + (last - second) / 2 ? 3 : 6)
  for (let at = 8; at < last; at++) {
    flip(disk, 'open-1', at)
    const error = await t.throwsAsync(open(disk), { code: 'DATA_CORRUPT', message: /later is whole/ }, `byte ${at}`)
    const size = / && truncate -s (\d+) \/data\/open-1 /.exec(error.message)?.[1]
    t.is(size === undefined, good(at) === 0, 'without a good entry there is nothing to go on with')
    if (at % 16 === 0 && size !== undefined) {
      disk.poke(file('open-1'), disk.peek(file('open-1'))!.subarray(0, Number(size)))
      const opened = await open(disk)
      t.deepEqual(opened.restored.entries.map(described), entries.slice(0, good(at)).map(described))
      await opened.close()
      for (const name of segments(disk)) disk.poke(file(name), undefined)
    }
    disk.poke(file('open-1'), whole)
  }
})

test('an open segment is refused when what was written before it is gone: a file, or the end of one', async (t) => {
  const { disk } = await written({ last: 60, bytes: 400, stop: 'close' })
  const begun = await open(disk)
  t.is(begun.log.lastIndex, 60)
  for (let index = 61; index <= 120; index++) await begun.log.append([commandEntry(index, 400)])
  disk.kill()
  const whole = new Map(disk.paths().map((name) => [name, Buffer.from(disk.peek(name)!)]))
  const put = (): void => {
    for (const [name, bytes] of whole) disk.poke(name, bytes)
  }
  const closed = segments(disk).filter((name) => /^\d/.test(name))
  const [firstOpen] = segments(disk).filter((name) => name.startsWith('open-'))
  t.true(closed.length > 1)
  const first = Number(closed.at(-1)!.slice(0, 16))
  disk.poke(file(closed.at(-1)!), undefined)
  await refuses(t, disk, {
    code: 'DATA_CORRUPT',
    message: (text) =>
      text.startsWith(
        `${firstOpen} is damaged: it does not begin with entry ${first}, so a file before it is gone, or it is another one, `,
      ) && text.includes(` ${firstOpen}; do mv `),
  })

  // Zeros at the end of a segment are no damage, unless a later one says how many entries were there.
  put()
  const [before, last] = closed.slice(-2)
  const asOpen = (name: string, bytes: number) =>
    Buffer.concat([disk.peek(file(name))!.subarray(0, bytes), Buffer.alloc(segmentBytes - bytes)])
  const cut = asOpen(before!, disk.peek(file(before!))!.byteLength - (16 + 16 + 400))
  const later = asOpen(last!, disk.peek(file(last!))!.byteLength)
  for (const name of segments(disk).filter((name) => name >= before!)) disk.poke(file(name), undefined)
  disk.poke(file('open-1'), cut)
  disk.poke(file('open-2'), later)
  await refuses(t, disk, {
    code: 'DATA_CORRUPT',
    message: new RegExp(`^open-2 is damaged: it does not begin with entry ${Number(before!.slice(17))},`),
  })
  for (const name of ['open-1', 'open-2']) disk.poke(file(name), undefined)

  put()
  t.is((await open(disk)).log.lastIndex, 120)
  disk.kill()

  // A segment that begins with an entry too large for one piece of memory. That it is ours its second write says.
  const { log } = await open(disk, { segmentBytes: 4 * 1024 * 1024 })
  for (const bytes of [1024 * 1024, 400]) await log.append([commandEntry(log.lastIndex + 1, bytes)])
  disk.kill()
  disk.poke(file(segments(disk).findLast((name) => /^\d/.test(name))!), undefined)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^open-\d+ is damaged: it does not begin with entry/ })
})

test('a closed segment in the place of another is refused, though it has as many entries', async (t) => {
  const { disk } = await written({ last: 160, bytes: 400, stop: 'close' })
  const files = segments(disk)
  const [one, other] = [files[1]!, files[2]!]
  const count = (name: string) => Number(name.slice(17)) - Number(name.slice(0, 16))
  t.is(count(one), count(other))
  const [first, second] = [disk.peek(file(one))!, disk.peek(file(other))!]
  disk.poke(file(other), first)
  const message = (name: string) =>
    new RegExp(`^${name} is damaged: it does not begin with entry ${Number(name.slice(0, 16))},`)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: message(other) })
  disk.poke(file(one), second)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: message(one) })
})

test('an open segment of a single write that an old copy has brought back is not taken for further entries', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  const opened = await open(disk)
  await opened.log.append([commandEntry(4, 64)])
  const stale = Buffer.from(disk.peek(file('open-1'))!)
  await opened.log.append([commandEntry(5, 64)])
  await opened.close()
  disk.poke(file('open-1'), stale)
  disk.poke(file('tmp-reserve'), Buffer.alloc(0))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^open-1 .*does not begin with entry 6/ })
})

for (const stop of ['kill', 'close'] as const)
  test(`after ${stop} a last segment that was renamed is missed, and a copy beside it does no harm`, async (t) => {
    const { disk } = await written({ last: 3, stop })
    const name = segments(disk).sort()[0]!
    const bytes = Buffer.from(disk.peek(file(name))!)
    disk.poke(file(`${name}.1`), bytes)
    disk.poke(file('snapshot-12-31-2026.tgz'), bytes)
    disk.poke(file(name), undefined)
    await refuses(t, disk, { code: 'DIRECTORY_FOREIGN', message: /\.1 seems to have been renamed/ })
    t.like(await diagnoseDirectory(dir, { disk }), { verdict: 'renamed', repair: undefined })
    disk.poke(file(name), bytes)
    const opened = await open(disk)
    t.deepEqual([opened.log.lastIndex, opened.warnings.length], [3, stop === 'kill' ? 1 : 0])
    await opened.close()
    disk.poke(file('snapshot-1-4-1.meta.gz'), bytes)
    await refuses(t, disk, { code: 'DIRECTORY_FOREIGN', message: /^snapshot-1-4-1.meta.gz seems/ })
  })

for (const [place, which] of ['first', 'second'].entries())
  test(`the refusal for a ${which} segment that was compressed names it, and no copy`, async (t) => {
    const { disk } = await written({ last: 160, bytes: 400, stop: 'close' })
    const names = segments(disk).sort()
    for (const name of [names[place]!, names[2]!]) disk.poke(file(`${name}.gz`), Buffer.from('packed'))
    disk.poke(file(names[place]!), undefined)
    const namesIt = (text: string): boolean => text.match(/[\d-]+\.gz/g)?.join() === `${names[place]}.gz`
    await refuses(t, disk, { code: 'DATA_CORRUPT', message: namesIt })
    const { advice } = await diagnoseDirectory(dir, { disk })
    t.true(namesIt(advice), advice)
  })

test('a shorter segment with other entries is not deleted as what a truncation has left', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  const other = (await written({ last: 5, bytes: 72, stop: 'close' })).disk
  for (const name of segments(other)) disk.poke(file(name), other.peek(file(name)))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /other entries under the same numbers/ })
})

test('the last segment that cannot be closed at the end is told of', async (t) => {
  const [disk, warnings] = [new FaultyDisk({ seed: 1 }), new Array<string>()]
  const opened = await open(disk, { onWarning: (text) => warnings.push(text) })
  await opened.log.append([configurationEntry(1)])
  disk.fault = ({ kind }) => (kind === 'rename' ? 'EIO' : undefined)
  await opened.close()
  t.regex(warnings.join(), /cannot rename open-1/)
})

test('a segment of C dqlite is not judged by what was in its memory, though that looks like our mark', async (t) => {
  const { disk } = await written({ last: 60, bytes: 400, stop: 'close' })
  for (const name of segments(disk)) {
    const bytes = disk.peek(file(name))!
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    for (let offset = segmentHeaderBytes, isFirst = true; offset < bytes.byteLength; isFirst = false) {
      const batch = readBatchHeader(bytes, view, offset, crc32)
      if ('problem' in batch) return t.fail(batch.problem)
      // The second half of the first word of an entry's header: its type, and three bytes that mean nothing.
      const at = batch.headersOffset + 8
      view.setUint32(at, (view.getUint32(at, true) & 0xff) | (isFirst ? placeMark(1000) << 8 : 0), true)
      view.setUint32(offset, crc32(bytes, offset + 8, batch.dataOffset, 0), true)
      offset = batch.end
    }
    disk.poke(file(name), bytes)
  }
  const opened = await open(disk)
  t.is(opened.log.lastIndex, 60)
  await opened.close()
})

test('a last write of several batches may be torn anywhere: no batch of it says that an earlier one was durable', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 9, votedFor: undefined })
  const entries = entriesBetween(1, 12, 64)
  // While the first is written the others wait, and are written together.
  await Promise.all([0, 3, 6, 9].map((from) => opened.log.append(entries.slice(from, from + 3))))
  disk.kill()
  const second = 8 + (16 + 3 * 16 + entries[0]!.byteLength + 2 * 64)
  flip(disk, 'open-1', second)
  const again = await open(disk)
  t.deepEqual(again.restored.entries.map(described), entries.slice(0, 3).map(described))
  t.regex(again.warnings.join(), /open-1: .*an interrupted write, as far as one can tell; the log ends with entry 3/)
  await again.close()
})

test('damage before entries that were written later is refused', async (t) => {
  const { disk } = await written({ last: 60, bytes: 400, stop: 'close' })
  const [first, second] = segments(disk)
  const closed = { first: disk.peek(file(first!))!, second: disk.peek(file(second!))! }
  for (const name of segments(disk)) disk.poke(file(name), undefined)
  const asOpen = (bytes: Buffer) => Buffer.concat([bytes, Buffer.alloc(segmentBytes - bytes.byteLength)])
  disk.poke(file(openSegmentName(1)), asOpen(closed.first))
  disk.poke(file(openSegmentName(2)), asOpen(closed.second))
  const opened = await open(disk)
  await opened.close()
  for (const name of segments(disk)) disk.poke(file(name), undefined)
  disk.poke(file(openSegmentName(1)), asOpen(closed.first))
  disk.poke(file(openSegmentName(2)), asOpen(closed.second))
  flip(disk, 'open-1', closed.first.byteLength - 1)
  await refuses(t, disk, {
    code: 'DATA_CORRUPT',
    message: /open-1 .*checksum.*but open-2.*mv \/data\/open-2 \/data\/corrupt-\d+-by-hand\/ && sync/,
  })
  flip(disk, 'open-1', 5000)
  await refuses(t, disk, {
    code: 'DATA_CORRUPT',
    message:
      /open-1 .*checksum.*later is whole.*mv \/data\/open-2 \/data\/corrupt-\d+-by-hand\/ && truncate -s \d+ \/data\/open-1 /,
  })
  disk.poke(file('open-1'), Buffer.alloc(segmentBytes))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /open-1 .*nothing was written/ })
})

test('damage in a closed segment is refused, with and without autoRecovery', async (t) => {
  const { disk, entries } = await written({ last: 100, bytes: 400, stop: 'close' })
  const files = segments(disk)
  t.true(files.length >= 3)
  for (const name of files) {
    const good = disk.peek(file(name))!
    const damages: [string, Buffer][] = [
      ['empty', Buffer.alloc(0)],
      ['short', good.subarray(0, good.byteLength - 8)],
      ['a zero block after it', Buffer.concat([good, Buffer.alloc(4096)])],
      ['flipped', Buffer.from(good.map((byte, i) => (i === 1000 ? byte ^ 1 : byte)))],
      ['no format', Buffer.concat([Buffer.alloc(8), good.subarray(8)])],
    ]
    for (const [how, bytes] of damages) {
      disk.poke(file(name), bytes)
      const message = new RegExp(`^${name} is damaged`) // what is advised: advice.test.ts
      for (const autoRecovery of [true, false])
        await refuses(t, disk, { code: 'DATA_CORRUPT', message }, { autoRecovery })
      t.pass(how)
    }
    disk.poke(file(name), good)
  }
  // The operator's consent: the last one is moved away.
  disk.poke(file(files.at(-1)!), undefined)
  const opened = await open(disk)
  t.deepEqual(opened.restored.entries.map(described), entries.slice(0, opened.log.lastIndex).map(described))
  t.is(opened.log.lastIndex, Number(files.at(-1)!.split('-')[0]) - 1)
  await opened.close()
})

test('a segment of a newer format is foreign', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  const name = segments(disk)[0]!
  const bytes = Buffer.from(disk.peek(file(name))!)
  bytes.writeUInt32LE(2, 0)
  disk.poke(file(name), bytes)
  await refuses(t, disk, { code: 'DIRECTORY_FOREIGN', message: /format 2/ })
})

test('a segment with right checksums that means nothing is refused by name, with what resolves it', async (t) => {
  const first = encodeConfiguration(configuration)
  const strange: { entry: { term: number; typeCode: number }; data: Buffer; problem: RegExp }[] = [
    { entry: { term: 2 ** 53, typeCode: 1 }, data: Buffer.alloc(8), problem: /a term beyond 2\^53/ },
    { entry: { term: 1, typeCode: 3 }, data: Buffer.alloc(8), problem: /an entry that holds no configuration/ },
    { entry: { term: 1, typeCode: 9 }, data: Buffer.alloc(8), problem: /an entry of type 9/ },
  ]
  for (const { entry, data, problem } of strange)
    for (const name of ['open-1', '0000000000000001-0000000000000002']) {
      const disk = new FaultyDisk({ seed: 1 })
      disk.poke(file('metadata1'), encodeMetadata({ version: 1, term: 1, votedFor: undefined }))
      disk.poke(file(name), segmentOf([{ term: 1, typeCode: 3, data: first }], [{ ...entry, data }]))
      await refuses(t, disk, {
        code: 'DATA_CORRUPT',
        message: (text) => text.startsWith(`${name} is damaged`) && problem.test(text) && text.includes('truncate'),
      })
    }
})

test('a gap is refused', async (t) => {
  const { disk } = await written({ last: 100, bytes: 400, stop: 'close' })
  const files = segments(disk)
  disk.poke(file(files[1]!), undefined)
  const after = files.slice(2).map(file).join(' ')
  const message = new RegExp(
    `^${files[2]} .*no file holds the entries from \\d+ to \\d+.* && mv ${after} /data/corrupt-\\d+-by-hand/`,
  )
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  for (const name of files.slice(2)) disk.poke(file(name), undefined)
  const opened = await open(disk)
  t.is(opened.log.lastIndex, Number(files[0]!.split('-')[1]))
  await opened.close()
})

test('a log whose beginning is missing is refused, and nothing but a copy resolves it', async (t) => {
  const { disk } = await written({ last: 100, bytes: 400, stop: 'close' })
  disk.poke(file(segments(disk)[0]!), undefined)
  await refuses(t, disk, {
    code: 'DATA_CORRUPT',
    message: /no file holds the entries from 1 to .*bring \/data back from/,
  })
})

test('entries without term and vote are refused', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  const metadata = disk.peek(file('metadata1'))!
  disk.poke(file('metadata1'), undefined)
  const recover = `dqlite recover --dir /data --cluster '[{"id":"ID","address":"ADDRESS","role":0}]' --sole-survivor`
  const message = (text: string) =>
    text.includes('term and vote are missing') && text.includes('1 127.0.0.1:9001, ') && text.includes(recover)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  disk.poke(file('metadata1'), metadata)
  await (await open(disk)).close()
})

test('where the newer term was in a metadata file that is cut short, that one is named, and not the whole one', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.metadata.save({ term: 2, votedFor: undefined })
  await opened.log.append([...entriesBetween(1, 3), commandEntry(4, 16, 2)])
  await opened.close()
  disk.poke(file('metadata2'), Buffer.alloc(5))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^metadata2 is damaged: it is too short/ })
})

test('one of two metadata files that is missing or short is refused: it may have held a newer vote', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append(entriesBetween(1, 3))
  await opened.metadata.save({ term: 2, votedFor: undefined })
  await opened.metadata.save({ term: 2, votedFor: 1n })
  await opened.close()
  const [first, second] = ['metadata1', 'metadata2'].map((name) => disk.peek(file(name))!)
  for (const [name, good] of [
    ['metadata1', first!],
    ['metadata2', second!],
  ] as const)
    for (const [bytes, why] of [
      [undefined, 'missing'],
      [good.subarray(0, 20), 'too short'],
    ] as const) {
      disk.poke(file(name), bytes)
      const message = new RegExp(
        `^${name} is damaged: it is ${why}, and may have held a newer .*: dqlite recover --dir /data`,
      )
      await refuses(t, disk, { code: 'DATA_CORRUPT', message })
      disk.poke(file(name), good)
    }
  // The second one is created by the second change: interrupted, it was never there.
  disk.poke(file('metadata1'), encodeMetadata({ version: 1, term: 1, votedFor: undefined }))
  disk.poke(file('metadata2'), second!.subarray(0, 8))
  const again = await open(disk)
  t.is(again.restored.term, 1)
  await again.close()
})

test('a metadata file that is damaged, older than it can be, or in the wrong place is refused by name, and recover resolves it', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  const again = await open(disk)
  const versions = [undefined, disk.peek(file('metadata1'))!]
  for (let version = 2; version <= 6; version++) {
    await again.metadata.save({ term: 10 + version, votedFor: undefined })
    versions.push(disk.peek(file(`metadata${version % 2 === 0 ? 2 : 1}`)))
  }
  await again.close()
  const cases: [string, Buffer, RegExp][] = [
    ['metadata2', versions[1]!, /^metadata2 is damaged: it holds version 1, which belongs to metadata1/],
    [
      'metadata2',
      versions[2]!,
      /^metadata2 is damaged: it holds version 2 beside version 5 in metadata1: it is an older/,
    ],
    [
      'metadata1',
      versions[3]!,
      /^metadata1 is damaged: it holds version 3 beside version 6 in metadata2: it is an older/,
    ],
    ['metadata1', Buffer.alloc(64, 1), /^metadata1 is damaged: it is longer than 32 bytes/],
    ['metadata1', Buffer.concat([versions[3]!.subarray(0, 8), Buffer.alloc(24)]), /^metadata1 is damaged: version 0/],
  ]
  for (const [name, bytes, message] of cases) {
    const good = disk.peek(file(name))!
    disk.poke(file(name), bytes)
    const resolves = `dqlite recover --dir /data --cluster '[{"id":"ID",`
    await refuses(t, disk, { code: 'DATA_CORRUPT', message: (text) => message.test(text) && text.includes(resolves) })
    disk.poke(file(name), good)
  }
  disk.poke(file('metadata1'), Buffer.alloc(64, 1))
  await recover(dir, configuration.servers, { disk })
  const recovered = await open(disk)
  t.is(recovered.restored.term, 1_000_000)
  t.is(recovered.log.lastIndex, 4)
  await recovered.close()
})

test('entries of a term that the metadata does not know are refused', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 5, votedFor: undefined })
  await opened.log.append([configurationEntry(1, 5)])
  await opened.close()
  disk.poke(file('metadata1'), encodeMetadata({ version: 1, term: 4, votedFor: undefined }))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /term 4, but entries of term 5/ })
})

test('a log that does not begin with a configuration is refused', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append([commandEntry(1)])
  await opened.close()
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /entry 1 is not a configuration/ })
})

test('the result of an interrupted truncation beside the original: the original stays', async (t) => {
  const { disk, entries, opened } = await written({ last: 10, stop: 'close' })
  t.truthy(opened)
  const original = disk.peek(file('0000000000000001-0000000000000010'))!
  const again = await open(disk)
  await again.log.truncateAfter(6)
  await again.close()
  t.deepEqual(segments(disk), ['0000000000000001-0000000000000006'])
  disk.poke(file('0000000000000001-0000000000000010'), original)
  const third = await open(disk)
  t.deepEqual(third.restored.entries.map(described), entries.map(described))
  t.deepEqual(
    segments(disk).filter((name) => /^\d/.test(name)),
    ['0000000000000001-0000000000000010'],
  )
  await third.close()
})

test('segments that overlap otherwise are refused', async (t) => {
  const { disk } = await written({ last: 10, stop: 'close' })
  disk.poke(file('0000000000000005-0000000000000012'), disk.peek(file('0000000000000001-0000000000000010')))
  const message = /^0+5-0+12 .*holds some of its entries too.* && mv \/data\/0+5-0+12 \/data\/corrupt-\d+-by-hand\//
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  // The command it names resolves it.
  disk.poke(file('0000000000000005-0000000000000012'), undefined)
  const opened = await open(disk)
  t.is(opened.log.lastIndex, 10)
  await opened.close()
})

test('a segment inside another one is refused, and the command moves that one only', async (t) => {
  const { disk } = await written({ last: 60, bytes: 400, stop: 'close' })
  const [first, second] = segments(disk)
  t.truthy(second)
  disk.poke(file('0000000000000003-0000000000000005'), disk.peek(file(first!)))
  const message = /^0+3-0+5 .*holds some of its entries too.*: mkdir -m 700 \S+ && mv \/data\/0+3-0+5 \/data\/corrupt-/
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
})

test('a log that went on after an interrupted truncation is refused, and the command moves the cut segment', async (t) => {
  const { disk, entries } = await written({ last: 10, stop: 'close' })
  const original = disk.peek(file('0000000000000001-0000000000000010'))!
  const again = await open(disk)
  await again.log.truncateAfter(6)
  const others = entriesBetween(7, 9, 64, 9)
  await again.log.append(others)
  await again.close()
  disk.poke(file('0000000000000001-0000000000000010'), original)
  const message =
    /^0+7-0+9 .*was cut after entry 6 .* went on in 0+7-0+9.* && mv \/data\/0+1-0+10 \/data\/corrupt-\d+-by-hand\//
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  disk.poke(file('0000000000000001-0000000000000010'), undefined)
  const third = await open(disk)
  t.deepEqual(third.restored.entries.map(described), [...entries.slice(0, 6), ...others].map(described))
  await third.close()
})

test('what a truncation of C dqlite left half done is refused by name: a cut segment and a later one', async (t) => {
  const { disk, entries } = await written({ last: 100, bytes: 400, stop: 'close' })
  const [first, second] = segments(disk)
  const again = await open(disk)
  const later = disk.peek(file(second!))!
  await again.log.truncateAfter(6)
  await again.close()
  disk.poke(file(second!), later)
  const message = new RegExp(
    `^${second} .*from 7 to ${Number(first!.split('-')[1])}.* && mv /data/${second} /data/corrupt-\\d+-by-hand/`,
  )
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  disk.poke(file(second!), undefined)
  const third = await open(disk)
  t.deepEqual(third.restored.entries.map(described), entries.slice(0, 6).map(described))
  await third.close()
})

test('half a copied directory is refused: the content of a snapshot without its metadata', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  disk.poke(file('snapshot-1-80-17'), Buffer.alloc(8))
  const message = /^snapshot-1-80-17\.meta is damaged: it is missing.*up to 80.*recover --force writes a new one\.$/
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  for (const name of segments(disk)) disk.poke(file(name), undefined)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message })
})

test('litter is removed, strangers are left alone', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  const litter = ['tmp-1', 'snapshot-1-2-3', 'snapshot-1-2-4.meta', 'snapshot-1-2-5', 'snapshot-1-2-5.meta']
  for (const name of litter) disk.poke(file(name), name === 'snapshot-1-2-5' ? Buffer.alloc(0) : Buffer.alloc(8))
  const strangers = ['info.yaml', 'cluster.yaml', 'corrupt-17-open-1', 'database']
  for (const name of strangers) disk.poke(file(name), Buffer.alloc(8))
  const opened = await open(disk)
  await opened.close()
  for (const name of litter) t.false(names(disk).includes(name), name)
  for (const name of strangers) t.true(names(disk).includes(name), name)
})

// ------------------------------------------------------------------------------------------------ with snapshots

/** 200 entries, snapshots at 80 and 150, nothing compacted unless asked. */
async function withSnapshots(options: { compactTo?: number } = {}) {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  const entries = entriesBetween(1, 200, 400)
  await opened.log.append(entries.slice(0, 100))
  const contents = new Map<number, Buffer>()
  for (const index of [80, 150]) {
    const content = snapshotContent(4, index)
    contents.set(index, content)
    const description = { last: { index, term: 1 }, configuration, configurationIndex: 1 }
    await opened.snapshots.take(description, content.byteLength, inChunks(content, 4096), noLog)
    if (index === 80) await opened.log.append(entries.slice(100))
  }
  if (options.compactTo !== undefined) await opened.log.compact(options.compactTo)
  await opened.close()
  const [older, newest] = [80, 150].map((i) =>
    names(disk).find((name) => new RegExp(`^snapshot-1-${i}-\\d+$`).test(name))!,
  )
  return { disk, entries, contents, older: older!, newest: newest! }
}

test('a damaged newest snapshot is replaced by the older one, if the log covers the rest', async (t) => {
  for (const part of ['content', 'meta'] as const) {
    const { disk, entries, contents, newest } = await withSnapshots()
    flip(disk, part === 'meta' ? `${newest}.meta` : newest, part === 'meta' ? 20 : 40)
    await refuses(t, disk, { code: 'DATA_CORRUPT', message: /start with autoRecovery/ }, { autoRecovery: false })
    const opened = await open(disk)
    t.is(opened.restored.snapshot?.last.index, 80)
    t.deepEqual(opened.restored.entries.map(described), entries.map(described))
    const snapshot = await opened.snapshots.openNewest()
    t.true((await collected(snapshot!.content)).equals(contents.get(80)!))
    t.regex(opened.warnings.join(), /set aside/)
    t.is(names(disk).filter((name) => name.startsWith('corrupt-')).length, 2)
    await opened.close()
    const again = await open(disk)
    t.deepEqual(again.warnings, [])
    await again.close()
  }
})

test('both snapshots damaged: the log alone serves, if it is complete', async (t) => {
  const { disk, entries, older, newest } = await withSnapshots()
  flip(disk, newest, 40)
  flip(disk, older, 40)
  const opened = await open(disk)
  t.is(opened.restored.snapshot, undefined)
  t.deepEqual(opened.restored.entries.map(described), entries.map(described))
  await opened.close()
})

test('a damaged snapshot that nothing replaces is refused', async (t) => {
  const { disk, older, newest } = await withSnapshots({ compactTo: 120 })
  flip(disk, newest, 40)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: new RegExp(`${newest} is damaged.*does not replace it`) })
  flip(disk, older, 40)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: new RegExp(`${newest} is damaged.*does not replace it`) })
})

test('a snapshot without its .meta is deleted only if a whole one is as new; if the log replaces it, it is set aside', async (t) => {
  for (const which of ['older', 'newest'] as const) {
    const { disk, [which]: name } = await withSnapshots()
    disk.poke(file(`${name}.meta`), undefined)
    const content = disk.peek(file(name))
    const opened = await open(disk)
    await opened.close()
    t.is(opened.restored.entries.length, 200)
    t.false(names(disk).includes(name))
    const aside = names(disk).filter((each) => each.startsWith('corrupt-'))
    t.deepEqual(
      aside.map((each) => disk.peek(file(each))),
      which === 'older' ? [] : [content],
    )
    t.is(opened.warnings.length, aside.length)
  }
})

test('a snapshot without its .meta is not deleted for a log that has another entry in its place', async (t) => {
  const { disk } = await written({ last: 100, stop: 'close' })
  disk.poke(file('snapshot-7-80-17'), Buffer.alloc(8))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^snapshot-7-80-17\.meta is damaged: it is missing/ })
})

test('entries of C dqlite behind a snapshot without its .meta do not pass for those that it holds', async (t) => {
  const { disk, newest } = await withSnapshots()
  for (const name of [...segments(disk), `${newest}.meta`]) disk.poke(file(name), undefined)
  disk.poke(file('open-1'), segmentOf(entriesBetween(151, 250, 64).map(asWritten)))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: (text) => /^\S+\.meta .*Bring(?!.* mv )/.test(text) })
})

test('where the log depends on a snapshot without its .meta, that file is asked for, and no segment is given up', async (t) => {
  const { disk, newest } = await withSnapshots({ compactTo: 120 })
  disk.poke(file(`${newest}.meta`), undefined)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: (text) => /^\S+\.meta .*Bring(?!.* mv )/.test(text) })
})

for (const [what, content] of [
  ['missing', undefined],
  ['empty', Buffer.alloc(0)],
] as const) {
  const message = new RegExp(`^snapshot-1-150-\\d+ is damaged: it is ${what}, and the log does not replace`)

  test(`an installed snapshot whose content is ${what} is not taken for one that was never finished`, async (t) => {
    const { disk, older, newest } = await withSnapshots()
    for (const name of segments(disk)) disk.poke(file(name), undefined)
    disk.poke(file(newest), content)
    await refuses(t, disk, { code: 'DATA_CORRUPT', message })
    // Entries of C dqlite would pass for those behind the older one.
    disk.poke(file('open-1'), segmentOf(entriesBetween(151, 250, 64).map(asWritten)))
    await refuses(t, disk, { code: 'DATA_CORRUPT', message })
    for (const name of ['open-1', older, `${older}.meta`]) disk.poke(file(name), undefined)
    await refuses(t, disk, { code: 'DATA_CORRUPT', message })
  })

  test(`a snapshot whose content is ${what} is asked for where the log was compacted, and else done without`, async (t) => {
    const compacted = await withSnapshots({ compactTo: 120 })
    compacted.disk.poke(file(compacted.newest), content)
    await refuses(t, compacted.disk, { code: 'DATA_CORRUPT', message })
    const { disk, newest } = await withSnapshots()
    disk.poke(file(newest), content)
    const opened = await open(disk)
    await opened.close()
    t.is(opened.restored.entries.length, 200)
    t.false(names(disk).some((name) => name.startsWith(newest)))
  })
}

test('the .meta of an installation whose content is still a temporary file is deleted, also that of C dqlite', async (t) => {
  for (const temporary of ['tmp-snapshot-1-80-17', 'tmp-a8Xk2Q']) {
    const { disk } = await written({ last: 3, stop: 'close' })
    for (const name of ['snapshot-1-80-17.meta', temporary]) disk.poke(file(name), Buffer.alloc(8))
    const opened = await open(disk)
    await opened.close()
    t.deepEqual([opened.restored.entries.length, opened.warnings], [3, []])
    t.false(names(disk).includes('snapshot-1-80-17.meta'))
  }
})

test('the .meta that is all C dqlite 1.11 has written of an installation is done without: the old log is still there', async (t) => {
  for (const meta of ['snapshot-1-80-17.meta', 'snapshot-2-3-17.meta']) {
    const { disk } = await written({ last: 3, stop: 'close' })
    disk.poke(file(meta), Buffer.alloc(8))
    // But it would have closed the log before: these may be entries behind the snapshot.
    disk.poke(file('open-1'), segmentOf(entriesBetween(81, 82, 64).map(asWritten)))
    await refuses(t, disk, { code: 'DATA_CORRUPT', message: /it is missing, and the log does not replace/ })
    disk.poke(file('open-1'), Buffer.alloc(4096))
    const opened = await open(disk)
    await opened.close()
    t.is(opened.restored.entries.length, 3)
    t.regex(opened.warnings.join(), /its installation was interrupted/)
    t.false(names(disk).includes(meta))
  }
})

test('a .meta without content is deleted where its loss is written down, and not if it is beyond that', async (t) => {
  const { disk } = await written({ last: 0, stop: 'close' })
  disk.poke(file('snapshot-1-80-17.meta'), Buffer.alloc(8))
  disk.poke(file(catchUpFileName), encodeCatchUp({ term: 1, index: 79 }, crc32))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^snapshot-1-80-17 is damaged: it is missing/ })
  disk.poke(file(catchUpFileName), encodeCatchUp({ term: 0, index: Infinity }, crc32))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /^snapshot-1-80-17 is damaged: it is missing/ })
  disk.poke(file(catchUpFileName), encodeCatchUp({ term: 1, index: 80 }, crc32))
  await (await open(disk)).close()
  t.false(names(disk).includes('snapshot-1-80-17.meta'))
})

test('a snapshot of a newer format is foreign', async (t) => {
  const { disk, newest } = await withSnapshots()
  const bytes = Buffer.from(disk.peek(file(`${newest}.meta`))!)
  bytes.writeUInt32LE(2, 0)
  disk.poke(file(`${newest}.meta`), bytes)
  await refuses(t, disk, { code: 'DIRECTORY_FOREIGN', message: /newer/ })
})

test('a damaged segment that the snapshot covers is set aside', async (t) => {
  const { disk, entries } = await withSnapshots()
  const covered = segments(disk).find((name) => Number(name.split('-')[1]) <= 150 && Number(name.split('-')[0]) > 50)!
  const last = Number(covered.split('-')[1])
  flip(disk, covered, 100)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /start with autoRecovery/ }, { autoRecovery: false })
  const opened = await open(disk)
  t.is(opened.restored.snapshot?.last.index, 150)
  t.deepEqual(opened.restored.entries.map(described), entries.slice(last).map(described))
  t.regex(opened.warnings.join(), /set aside/)
  await opened.close()
  const again = await open(disk)
  t.deepEqual(again.restored.entries.map(described), entries.slice(last).map(described))
  // What is before it belongs to no log; compaction removes it.
  await again.log.compact(1)
  t.true(segments(disk).every((name) => name.startsWith('open-') || Number(name.split('-')[0]) > last))
  await again.close()
})

test('without its last closed segment, which a snapshot covers, the log goes on behind the snapshot, interrupted or not', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append(entriesBetween(1, 100, 400))
  const content = snapshotContent(4, 100)
  const description = { last: { index: 100, term: 1 }, configuration, configurationIndex: 1 }
  await opened.snapshots.take(description, content.byteLength, inChunks(content, 4096), noLog)
  await opened.close()
  const last = segments(disk).at(-1)!
  t.true(segments(disk).length > 2 && last.endsWith('100'))
  flip(disk, last, 100)
  const before = disk.paths().map((name) => [name, disk.peek(name)!] as const)
  const second = file(segments(disk)[1]!)
  for (const [hasMore, hasGap] of [
    [false, false],
    [true, false],
    [false, true],
  ] as const)
    for (let step = 0, isWhole = false; !isWhole; step++) {
      const copy = new FaultyDisk({ seed: 1 })
      for (const [name, bytes] of before) copy.poke(name, Buffer.from(bytes))
      // An old segment that belongs to no log any more.
      if (hasGap) copy.poke(second, undefined)
      // Entries 101 to 103 are in an open segment then.
      if (hasMore) copy.poke(file('open-7'), segmentOf(...entriesBetween(101, 103).map((entry) => [asWritten(entry)])))
      let changes = 0
      copy.fault = ({ kind }) => (['unlink', 'rename'].includes(kind) && changes++ === step ? 'EIO' : undefined)
      isWhole = await open(copy).then(
        async (first) => {
          copy.fault = undefined
          if (!hasMore) for (const entry of entriesBetween(101, 103)) await first.log.append([entry])
          return true
        },
        () => false,
      )
      copy.fault = undefined
      copy.kill()
      const again = await open(copy)
      const expected = isWhole || hasMore ? entriesBetween(101, 103) : []
      t.deepEqual(again.restored.entries.map(described), expected.map(described), `${hasMore} ${hasGap} ${step}`)
      t.is(again.log.lastIndex, 100 + expected.length)
      await again.close()
    }
})

test('a log that is cut back to its snapshot goes on behind it, whatever older segments a power loss had brought back', async (t) => {
  const { disk } = await written({ last: 100, bytes: 400, stop: 'close' })
  const [, ...later] = segments(disk)
  const from = Number(later.at(-1)!.split('-')[0])
  const content = snapshotContent(4, from - 1)
  const description = { last: { index: from - 1, term: 1 }, configuration, configurationIndex: 1 }
  const first = await open(disk)
  await first.snapshots.take(description, content.byteLength, inChunks(content, 4096), noLog)
  await first.close()
  t.true(later.length > 1)
  for (const name of later.slice(0, -1)) disk.poke(file(name), undefined)
  const opened = await open(disk)
  await opened.log.truncateAfter(from - 1)
  const more = entriesBetween(from, from + 2)
  for (const entry of more) await opened.log.append([entry])
  disk.kill()
  const again = await open(disk)
  t.deepEqual(again.restored.entries.map(described), more.map(described))
  await again.close()
})

test('a damaged segment with entries newer than the snapshot is refused', async (t) => {
  const { disk } = await withSnapshots()
  const name = segments(disk).at(-1)!
  flip(disk, name, 200)
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: new RegExp(name) })
})

test('a log behind its snapshot is what an installation left, and is dropped', async (t) => {
  const { disk } = await withSnapshots()
  for (const name of segments(disk)) if (Number(name.split('-')[1]) > 120) disk.poke(file(name), undefined)
  const opened = await open(disk)
  t.is(opened.log.lastIndex, 150)
  t.deepEqual(opened.restored.entries, [])
  t.deepEqual(
    segments(disk).filter((name) => /^\d/.test(name)),
    [],
  )
  t.regex(opened.warnings.join(), /dropped/)
  const more: Entry[] = entriesBetween(151, 152)
  await opened.log.append(more)
  await opened.close()
  const again = await open(disk)
  t.deepEqual(again.restored.entries.map(described), more.map(described))
  await again.close()
})

test('a log with another entry at the index of the snapshot is dropped', async (t) => {
  const { disk, newest } = await withSnapshots()
  await open(disk).then(async (opened) => {
    await opened.metadata.save({ term: 7, votedFor: undefined })
    await opened.close()
  })
  for (const suffix of ['', '.meta']) {
    const bytes = disk.peek(file(newest + suffix))!
    disk.poke(file(newest.replace('snapshot-1-', 'snapshot-7-') + suffix), bytes)
  }
  const opened = await open(disk)
  t.deepEqual(opened.restored.snapshot?.last, { index: 150, term: 7 })
  t.deepEqual(opened.restored.entries, [])
  t.is(opened.log.lastIndex, 150)
  await opened.close()
})

test('a log that ends just before its snapshot is dropped, one that ends with it stays', async (t) => {
  for (const last of [149, 150]) {
    const { disk, entries } = await withSnapshots()
    for (const name of segments(disk)) disk.poke(file(name), undefined)
    disk.poke(file(`0000000000000149-0000000000000${last}`), segmentOf(entries.slice(148, last).map(asWritten)))
    const { log, restored } = await open(disk)
    t.deepEqual([log.lastIndex, restored.entries.length], [150, last === 150 ? 2 : 0])
  }
})

test('an open segment without a whole batch leaves no closed one', async (t) => {
  const { disk } = await written({ last: 2, stop: 'close' })
  const before = segments(disk)
  disk.poke(file('open-1'), segmentOf([asWritten(commandEntry(3))]).subarray(0, -8))
  await (await open(disk)).close()
  t.deepEqual(segments(disk), before)
})

test('the newest entries keep their data behind a damaged segment, though older ones have lost theirs', async (t) => {
  const { disk } = await withSnapshots()
  flip(disk, segments(disk)[2]!, 100)
  const { entries } = (await open(disk, { logCacheBytesMax: 800 })).restored
  const kept = entries.filter((entry) => entry.type === 'command' && entry.data !== undefined)
  t.deepEqual(kept.map(described), entriesBetween(199, 200, 400).map(described))
})

test('a start reads a long log through the memory of a few segments, and the entries that it keeps are whole', async (t) => {
  const { disk, entries } = await written({ last: 300, bytes: 1000, stop: 'close' })
  const places = new Set<string>()
  const memories: ArrayBufferLike[] = []
  const openFile = disk.open.bind(disk)
  disk.open = async (name, mode) => {
    const opened = await openFile(name, mode)
    const read = opened.read.bind(opened)
    if (/\d{16}-/.test(name))
      opened.read = (target, position) => {
        memories.push(target.buffer)
        places.add(`${memories.indexOf(target.buffer)} ${target.byteOffset}`)
        return read(target, position)
      }
    return opened
  }
  const { restored } = await open(disk, { logCacheBytesMax: 40_000 })
  t.deepEqual(restored.entries.slice(-40).map(described), entries.slice(-40).map(described))
  t.true(memories.length >= 20 && places.size <= 6, `${places.size} places for ${memories.length} reads`)
})

test('a damaged note of what was lost is refused, though all else is whole', async (t) => {
  const { disk } = await written({ last: 2, stop: 'close' })
  disk.poke(file(catchUpFileName), Buffer.from('dqlite'))
  await refuses(t, disk, { code: 'DATA_CORRUPT', message: /must not vote/ })
})

test('a log that cannot be read just now is not said to be lost, beside a damaged snapshot or half a one', async (t) => {
  for (const meta of [undefined, Buffer.alloc(8)]) {
    const { disk, newest } = await withSnapshots()
    disk.poke(file(`${newest}.meta`), meta)
    disk.fault = ({ path: name }) => (name === file(segments(disk)[0]!) ? 'EIO' : undefined)
    await refuses(t, disk, { code: 'DISK_FAILED', message: /EIO/ })
  }
})

test('whichever renames a power loss keeps of a log that is set aside, entries of C dqlite do not pass for others', async (t) => {
  const servers = configuration.servers.map((server) => ({ ...server, role: 'voter' as const }))
  const first = {
    term: 1,
    typeCode: entryTypeCode('configuration'),
    data: Buffer.from(encodeConfiguration({ servers })),
  }
  for (let seed = 1; seed <= 12; seed++) {
    const disk = new FaultyDisk({ seed })
    disk.poke(file('metadata1'), encodeMetadata({ version: 1, term: 1, votedFor: undefined }))
    disk.poke(file('0000000000000001-0000000000000001'), segmentOf([first]))
    disk.poke(file('open-1'), segmentOf([asWritten(commandEntry(2))]).subarray(0, -8))
    disk.poke(file('open-2'), segmentOf([asWritten(commandEntry(3))]))
    disk.fault = () => (disk.peek(file('open-1')) === undefined ? 'crash' : undefined)
    await t.throwsAsync(open(disk, { refetch: { id: 1n } }), { code: 'DISK_FAILED' })
    disk.fault = undefined
    disk.crash()
    t.deepEqual(
      (await open(disk, { refetch: { id: 1n } })).restored.entries.slice(1).map(described),
      [],
      `seed ${seed}`,
    )
  }
})
