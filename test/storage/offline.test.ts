import { createHash } from 'node:crypto'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { decodeMetadata, encodeMetadata } from '../../lib/codec/data-directory.js'
import { termMax } from '../../lib/raft/types.js'
import { lastEntry, readSurvivor, recover, type RecoveredServer } from '../../lib/storage/offline.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { commandEntry, described, entriesBetween } from '../support/entries.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'

const dir = '/data'
const file = (name: string) => path.join(dir, name)
const open = (disk: FaultyDisk) =>
  openDataDirectory({ dir, disk, autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes: 16 * 1024 })
const names = (disk: FaultyDisk) => disk.paths().map((name) => path.basename(name))
const photograph = (disk: FaultyDisk) =>
  new Map(disk.paths().map((name) => [name, createHash('sha256').update(disk.peek(name)!).digest('hex')]))

async function written(options: { last: number; stop: 'kill' | 'close'; term?: number }) {
  const { term = 3 } = options
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term, votedFor: undefined })
  const entries = entriesBetween(1, options.last, 400, term)
  for (const entry of entries) await opened.log.append([entry])
  if (options.stop === 'close') await opened.close()
  else disk.kill()
  return { disk, entries, opened }
}

const one: RecoveredServer = { id: 1n, address: '127.0.0.1:9001', role: 'voter' }

async function refuses(t: ExecutionContext, disk: FaultyDisk, attempt: Promise<unknown>, expected: object) {
  const before = photograph(disk)
  await t.throwsAsync(attempt, expected)
  t.deepEqual(photograph(disk), before, 'nothing is changed')
}

test('the last entry is read without a change, from open segments and closed ones', async (t) => {
  for (const stop of ['kill', 'close'] as const) {
    const { disk } = await written({ last: 60, stop })
    const before = photograph(disk)
    t.deepEqual(await lastEntry(dir, { disk }), { index: 60, term: 3 })
    t.deepEqual(photograph(disk), before)
  }
})

test('a directory without entries has entry 0 of term 0; an empty one is refused, and so is one that is not there, which is not made', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  await refuses(t, disk, lastEntry(dir, { disk }), { code: 'BAD_OPTION', message: /\/data is empty/ })
  await (await open(disk)).close()
  t.deepEqual(await lastEntry(dir, { disk }), { index: 0, term: 0 })
  await refuses(t, disk, recover(dir, [one], { disk }), { code: 'DIRECTORY_FOREIGN', message: /nothing to recover/ })
  for (const attempt of [lastEntry('/nowhere/at/all'), recover('/nowhere/at/all', [one])])
    await t.throwsAsync(attempt, { code: 'DISK_FAILED', message: /nowhere/ })
})

test('neither works while a node holds the lock', async (t) => {
  const { disk, opened } = await written({ last: 3, stop: 'close' })
  t.truthy(opened)
  const running = await open(disk)
  await t.throwsAsync(lastEntry(dir, { disk }), { code: 'DIRECTORY_LOCKED', message: /\/data/ })
  await t.throwsAsync(recover(dir, [one], { disk }), { code: 'DIRECTORY_LOCKED', message: /\/data/ })
  await running.close()
  t.deepEqual(await lastEntry(dir, { disk }), { index: 3, term: 3 })
})

test('a recovery closes open segments and ends the log with the configuration, in term 1', async (t) => {
  for (const stop of ['kill', 'close'] as const) {
    const { disk, entries } = await written({ last: 60, stop })
    const servers: RecoveredServer[] = [
      { id: 7, address: 'a:1', role: 'standby' },
      { id: 2n ** 64n - 1n, address: 'b:2', role: 'voter' },
    ]
    t.deepEqual(await recover(dir, servers, { disk }), { index: 61, term: 1 })
    t.true(names(disk).every((name) => !name.startsWith('open-')))
    // u64 format · batch: crc, crc, n · term, type 3, length · configuration (disk-format §4.1)
    const segment = disk.peek(file('0000000000000061-0000000000000061'))!
    t.is(segment.readBigUInt64LE(0), 1n)
    t.is(segment.readBigUInt64LE(16), 1n)
    t.is(segment.readBigUInt64LE(24), 1n)
    t.is(segment.readUInt8(32), 3)
    t.is(segment.readUInt32LE(36), segment.byteLength - 40)
    t.deepEqual(await lastEntry(dir, { disk }), { index: 61, term: 1 })

    const opened = await open(disk)
    t.deepEqual(opened.restored.entries.slice(0, 60).map(described), entries.map(described))
    t.like(opened.restored.entries[60], {
      type: 'configuration',
      term: 1,
      configuration: { servers: servers.map((server) => ({ ...server, id: BigInt(server.id) })) },
    })
    t.is(opened.restored.term, 1_000_000, 'nobody has led in it')
    // The log goes on behind it.
    await opened.log.append([commandEntry(62, 64, 4)])
    await opened.close()
    // Twice is twice.
    t.deepEqual(await recover(dir, [one], { disk }), { index: 63, term: 1 })
  }
})

test('a configuration that cannot be is refused before anything is touched', async (t) => {
  const { disk } = await written({ last: 3, stop: 'kill' })
  const bad: [readonly unknown[], RegExp][] = [
    [[], /there is no voter/],
    [[{ ...one, role: 'spare' }], /there is no voter/],
    [[{ ...one, role: 'king' }], /role king/],
    [[{ ...one, id: 0n }], /id 0 /],
    [[{ ...one, id: 2n ** 64n }], /id 18446744073709551616 /],
    [[{ ...one, id: 1.5 }], /id 1\.5 /],
    [[{ ...one, id: '1' }], /id "1" /],
    [[{ ...one, address: '' }], /address ""/],
    [[{ ...one, address: 'a\0b' }], /address/],
    [[one, { ...one, address: 'b:1' }], /id 1 is there twice/],
    [[one, { ...one, id: 2n }], /address 127\.0\.0\.1:9001 is there twice/],
    [Array.from({ length: 200 }, (_, i) => ({ ...one, id: i + 1, address: `10.0.0.1:${9000 + i}` })), /block of 4096/],
  ]
  for (const [servers, message] of bad)
    await refuses(t, disk, recover(dir, servers as RecoveredServer[], { disk }), { code: 'BAD_OPTION', message })
})

test('options that would compare nothing are refused before anything is touched', async (t) => {
  const { disk } = await written({ last: 5, stop: 'close' })
  const last = { index: 50, term: 9 }
  for (const [options, message] of [
    [{ other: ['/better'] }, /no option other; did you mean others/],
    [{ others: '/better' }, /others is "\/better"; it must be a list/],
    [{ others: [last] }, /survivor 1 of option others/],
    [
      { others: [{ name: 'b', last: Promise.resolve(last) }] },
      /survivor 1 of option others must be .* await lastEntry/,
    ],
    [
      {
        others: [
          { name: 'b', last },
          { name: 'c', last: '50 9' },
        ],
      },
      /survivor 2/,
    ],
    [{ others: [undefined] }, /survivor 1/],
    [{ others: [{ name: 'b', last }], isForced: 'false' }, /isForced is "false"/],
    [{ isCompared: 'false' }, /isCompared is "false"/],
  ] as const)
    await refuses(t, disk, recover(dir, [one], { disk, ...options } as never), { code: 'BAD_OPTION', message })
  await t.throwsAsync(recover(dir, [one], ['/better'] as never), { message: /options of recover .* not an array/ })
  await refuses(t, disk, recover(dir, one as never, { disk }), { code: 'BAD_OPTION', message: /must be a list/ })
  await t.throwsAsync(lastEntry(new URL('file:///data') as never), { code: 'BAD_OPTION', message: /is a URL/ })
})

test('a damaged directory is refused like at a start', async (t) => {
  const { disk } = await written({ last: 60, stop: 'close' })
  const name = names(disk).find((each) => each.startsWith('00000'))!
  disk.poke(file(name), disk.peek(file(name))!.subarray(0, 100))
  await refuses(t, disk, recover(dir, [one], { disk }), { code: 'DATA_CORRUPT', message: new RegExp(name) })
  await refuses(t, disk, lastEntry(dir, { disk }), { code: 'DATA_CORRUPT', message: new RegExp(name) })
})

test('without term and vote a recovery begins the epoch after that of the entries', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close', term: 1_000_003 })
  disk.poke(file('metadata1'), undefined)
  await recover(dir, [one], { disk })
  t.is(decodeMetadata(disk.peek(file('metadata1'))!).term, 2_000_000)
})

test('a recovery does not write a term that a start would refuse', async (t) => {
  const { disk } = await written({ last: 3, stop: 'kill', term: termMax - 1000 })
  await refuses(t, disk, recover(dir, [one], { disk }), { code: 'DATA_CORRUPT', message: /too high/ })
})

test('a recovery replaces lost terms and votes by a term in which nobody has voted', async (t) => {
  const { disk } = await written({ last: 3, stop: 'close' })
  disk.poke(file('metadata1'), undefined)
  await recover(dir, [one], { disk })
  t.deepEqual(decodeMetadata(disk.peek(file('metadata1'))!), { version: 1, term: 1_000_000, votedFor: undefined })
  await (await open(disk)).close()

  disk.poke(file('metadata1'), encodeMetadata({ version: 3, term: 1_000_006, votedFor: 2n }))
  await t.throwsAsync(open(disk), { code: 'DATA_CORRUPT', message: /^metadata2 is damaged: it is missing/ })
  await recover(dir, [one], { disk })
  t.deepEqual(decodeMetadata(disk.peek(file('metadata2'))!), { version: 4, term: 2_000_000, votedFor: undefined })

  // Of another member: older than the entries.
  disk.poke(file('metadata1'), encodeMetadata({ version: 1, term: 1, votedFor: 2n }))
  disk.poke(file('metadata2'), undefined)
  await t.throwsAsync(open(disk), { code: 'DATA_CORRUPT', message: /term 1, but entries of term 3/ })
  await recover(dir, [one], { disk })
  t.deepEqual(decodeMetadata(disk.peek(file('metadata2'))!), { version: 2, term: 1_000_000, votedFor: undefined })
  const opened = await open(disk)
  t.is(opened.restored.term, 1_000_000)
  await opened.close()
})

test('a recovery that is interrupted anywhere leaves a directory that opens, with or without it', async (t) => {
  const { disk: probe } = await written({ last: 60, stop: 'kill' })
  const begin = probe.operations
  await recover(dir, [one], { disk: probe })
  const operations = probe.operations - begin
  t.true(operations > 5)
  for (let at = 1; at <= operations; at++) {
    const { disk, entries } = await written({ last: 60, stop: 'kill' })
    const from = disk.operations
    disk.fault = ({ number }) => (number === from + at ? 'crash' : undefined)
    await t.throwsAsync(recover(dir, [one], { disk }), undefined, `operation ${at}`)
    disk.fault = undefined
    disk.crash()
    const opened = await open(disk)
    const found = opened.restored.entries
    t.deepEqual(found.slice(0, 60).map(described), entries.map(described), `operation ${at}`)
    t.true(found.length === 60 || (found.length === 61 && found[60]!.type === 'configuration'))
    await opened.close()
    await recover(dir, [one], { disk })
  }
})

/** Shares entries 1 to 5, of term 1, with all others; the rest is of `term`. */
async function survivor(last: number, term: number): Promise<FaultyDisk> {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term, votedFor: undefined })
  await opened.log.append([...entriesBetween(1, 5, 400, 1), ...entriesBetween(6, last, 400, term)])
  await opened.close()
  return disk
}

const recoverBeside = async (disk: FaultyDisk, other: FaultyDisk) =>
  recover(dir, [one], { disk, others: [await readSurvivor(dir, { disk: other })] })

test('a longer log of term 1 is not taken for a recovered one', async (t) => {
  const disk = await survivor(9, 2)
  const others = [{ name: 'n1', last: { index: 14, term: 1 } }]
  await refuses(t, disk, recover(dir, [one], { disk, others }), { message: /numbers do not tell.*its directory/ })
  t.deepEqual(await recoverBeside(disk, await survivor(14, 1)), { index: 10, term: 1 })
})

test('an earlier recovery, of either directory, does not change which one is the best', async (t) => {
  for (const [last, term] of [
    [17, 3],
    [17, 1],
    [11, 4],
  ] as const)
    for (const recovered of [['best'], ['stale'], ['best', 'stale', 'stale']] as const) {
      const disks = { best: await survivor(12, 4), stale: await survivor(last, term) }
      for (const name of recovered) await recover(dir, [one], { disk: disks[name] })
      await t.throwsAsync(recoverBeside(disks.stale, disks.best), { message: /better choice.* 12 of term 4/ })
      await t.notThrowsAsync(recoverBeside(disks.best, disks.stale))
    }
})

test('a recovered directory says what it counts as, and its bare numbers are doubted', async (t) => {
  const disk = await survivor(12, 4)
  await recover(dir, [one], { disk })
  const warnings: string[] = []
  const onWarning = (text: string) => warnings.push(text)
  const others = [{ name: 'n2', last: await lastEntry(dir, { disk, onWarning }) }]
  t.regex(warnings.join(), /was recovered.*"12 4"/)
  await t.throwsAsync(recoverBeside(await survivor(12, 4), disk), { message: /recovered already/ })
  await t.throwsAsync(recover(dir, [one], { disk: await survivor(17, 3), others }), { message: /numbers do not tell/ })
  await recover(dir, [one], { disk: await survivor(17, 1), others, onWarning })
  t.regex(warnings.at(-1)!, /numbers do not tell/)
})
