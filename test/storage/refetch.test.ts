/** A directory with a hole: what is set aside, what is remembered of it, and when that is refused. */
import { constants } from 'node:os'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { closedSegmentName, decodeCatchUp, encodeCatchUp } from '../../lib/codec/data-directory.js'
import { configurationBytes, encodeConfiguration } from '../../lib/codec/log-entry.js'
import {
  type Configuration,
  type ConfigurationEntry,
  type Entry,
  type EntryId,
  type Role,
  termsPerEpoch,
} from '../../lib/raft/types.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { diagnoseDirectory, type DirectoryVerdict } from '../../lib/storage/diagnosis.js'
import { systemError } from '../../lib/storage/disk.js'
import { type Examination, examineDirectory } from '../../lib/storage/examine.js'
import { lastEntry, readSurvivor, recover } from '../../lib/storage/offline.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { planRefetch } from '../../lib/storage/refetch.js'
import { repairDirectory } from '../../lib/storage/treatment.js'
import { commandEntry, described } from '../support/entries.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { inChunks, snapshotContent } from '../support/snapshot-content.js'

const dir = '/data'
const file = (name: string): string => path.join(dir, name)
const names = (disk: FaultyDisk): string[] => disk.paths().map((name) => path.relative(dir, name))
const closed = (disk: FaultyDisk): string[] => names(disk).filter((name) => /^\d{16}-\d{16}$/.test(name))
const open = (disk: FaultyDisk, refetch?: bigint) =>
  openDataDirectory({
    dir,
    disk,
    autoRecovery: true,
    logCacheBytesMax: 1 << 20,
    segmentBytes: 16 * 1024,
    ...(refetch !== undefined && { refetch: { id: refetch } }),
  })

const configurationOf = (...roles: Role[]): Configuration => ({
  servers: roles.map((role, i) => ({ id: BigInt(i + 1), address: `10.0.0.${i + 1}:9001`, role })),
})
const threeVoters = configurationOf('voter', 'voter', 'voter')
const configurationEntry = (configuration: Configuration): ConfigurationEntry => ({
  type: 'configuration',
  index: 1,
  term: 1,
  byteLength: configurationBytes(configuration),
  configuration,
})

/** Several closed segments and, after a kill, open ones; term 3. */
async function written(
  options: { configuration?: Configuration; later?: Configuration; stop?: 'kill' | 'close' } = {},
) {
  const { configuration = threeVoters, stop = 'close' } = options
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 2, votedFor: 2n })
  await opened.metadata.save({ term: 3, votedFor: 1n })
  const entries: Entry[] = [configurationEntry(configuration)]
  for (let index = 2; index <= 120; index++) entries.push(commandEntry(index, 400, 3))
  if (options.later !== undefined) entries[99] = { ...configurationEntry(options.later), index: 100, term: 3 }
  for (const entry of entries) await opened.log.append([entry])
  if (stop === 'close') await opened.close()
  else disk.kill()
  return { disk, entries }
}

function flip(disk: FaultyDisk, name: string, offset = 100): void {
  const bytes = Buffer.from(disk.peek(file(name))!)
  bytes[offset]! ^= 0x10
  disk.poke(file(name), bytes)
}

async function refetches(t: ExecutionContext, disk: FaultyDisk, bound: EntryId): Promise<void> {
  const log = names(disk).filter((name) => /^\d{16}-|^open-/.test(name))
  const opened = await open(disk, 1n)
  t.deepEqual(opened.restored.forgotten, bound)
  t.deepEqual(opened.restored.entries, [])
  t.is(opened.restored.term, 3, 'term and vote stay')
  t.is(opened.restored.votedFor, 1n)
  t.regex(opened.warnings[0]!, /set aside .* does not campaign/)
  t.notRegex(opened.warnings[0]!, /nothing was changed|mv /, 'what a refusal would have advised')
  for (const name of log)
    t.true(
      names(disk).some((each) => /^corrupt-\d+-/.test(each) && each.endsWith(`-${name}`)),
      name,
    )
  await opened.close()
}

test('the bound is a few lines of text, and any changed byte is noticed', (t) => {
  for (const bound of [
    { term: 5, index: 1580 },
    { term: 2 ** 53 - 1, index: Infinity },
  ]) {
    const bytes = encodeCatchUp(bound, crc32)
    t.deepEqual(decodeCatchUp(bytes, crc32), bound)
    for (let at = 0; at < bytes.byteLength; at++) {
      const changed = Buffer.from(bytes)
      changed[at]! ^= 1
      t.throws(() => decodeCatchUp(changed, crc32), { code: 'MALFORMED' }, `byte ${at}`)
      t.throws(() => decodeCatchUp(bytes.subarray(0, at), crc32), { code: 'MALFORMED' }, `${at} bytes`)
    }
  }
})

test('a damaged segment: the log is set aside, and where it ended is remembered until it is there again', async (t) => {
  for (const stop of ['close', 'kill'] as const) {
    const { disk } = await written({ stop })
    t.true(closed(disk).length > 1)
    flip(disk, closed(disk)[1]!)
    await t.throwsAsync(open(disk), { code: 'DATA_CORRUPT' }, 'not without consent')
    await refetches(t, disk, { term: 3, index: 120 })

    // Across restarts, and gone when it has come back.
    const again = await open(disk, 1n)
    t.deepEqual(again.restored.forgotten, { term: 3, index: 120 })
    await again.remembered()
    t.is(disk.peekDurable(file('catch-up')), undefined)
    await again.close()
    const last = await open(disk)
    t.is(last.restored.forgotten, undefined)
    await last.close()
  }
})

test('files of another user, as after a start by root, do not send the operator to the disk', async (t) => {
  const { disk } = await written()
  const openFile = disk.open.bind(disk)
  disk.open = (name, mode) =>
    name === file(closed(disk)[0]!)
      ? Promise.reject(systemError(constants.errno.EACCES, 'open', name))
      : openFile(name, mode)
  const { verdict, advice } = await diagnoseDirectory(dir, { disk })
  t.is(verdict, 'unreadable')
  t.regex(advice, /chown -R/)
})

test('an open segment that cannot be read is not said to be waiting for entries', async (t) => {
  const { disk } = await written({ stop: 'kill' })
  const segment = names(disk).find((name) => name.startsWith('open-'))!
  const openFile = disk.open.bind(disk)
  disk.open = (name, mode) =>
    name === file(segment) ? Promise.reject(systemError(constants.errno.EACCES, 'open', name)) : openFile(name, mode)
  const { isBad, means } = (await diagnoseDirectory(dir, { disk })).files.find((each) => each.file === segment)!
  t.true(isBad)
  t.regex(means, /^cannot be read: EACCES/)
})

test('damage in an open segment, before its last write, is fetched from the others too', async (t) => {
  const { disk } = await written({ stop: 'kill' })
  const segment = names(disk).find((name) => name.startsWith('open-'))!
  flip(disk, segment)
  await diagnosed(t, disk, 'refetch', /later is whole/)
  const bad = (await diagnoseDirectory(dir, { disk })).files.filter((one) => one.isBad)
  t.deepEqual(
    bad.map((one) => one.file),
    [segment],
  )
  await t.throwsAsync(open(disk), { code: 'DATA_CORRUPT', message: /later is whole/ }, 'not without consent')
  await refetches(t, disk, { term: 3, index: Infinity })
})

test('a file that is missing, or a torn end: nobody knows where the log ended', async (t) => {
  const { disk } = await written()
  disk.poke(file(closed(disk)[1]!), undefined)
  await refetches(t, disk, { term: 3, index: Infinity })

  // The last closed one, before an open one.
  const killed = (await written({ stop: 'kill' })).disk
  killed.poke(file(closed(killed).at(-1)!), undefined)
  await diagnosed(t, killed, 'refetch', /a file before it is gone/)
  await refetches(t, killed, { term: 3, index: Infinity })

  const torn = (await written({ stop: 'kill' })).disk
  flip(torn, closed(torn)[1]!)
  const openSegment = names(torn).findLast(
    (name) => name.startsWith('open-') && torn.peek(file(name))!.readUInt32LE(0) !== 0,
  )!
  const bytes = Buffer.from(torn.peek(file(openSegment))!)
  bytes.fill(0x5a, bytes.byteLength - 4096)
  torn.poke(file(openSegment), bytes)
  await refetches(t, torn, { term: 3, index: Infinity })
})

test('who can get its entries from nobody, or does not know its vote, is refused as before', async (t) => {
  const cases: [string, () => Promise<FaultyDisk>, bigint, RegExp][] = [
    ['the only voter', async () => damaged(configurationOf('voter', 'spare')), 1n, /only voter/],
    [
      'metadata missing',
      async () => damaged(threeVoters, (disk) => disk.poke(file('metadata1'), undefined)),
      1n,
      /metadata1/,
    ],
    [
      'metadata of another time',
      async () =>
        damaged(threeVoters, (disk) => {
          for (const name of ['metadata1', 'metadata2']) {
            const bytes = Buffer.from(disk.peek(file(name))!)
            bytes.writeBigUInt64LE(1n, 16)
            disk.poke(file(name), bytes)
          }
        }),
      1n,
      /a vote is lost/,
    ],
    [
      'an older copy of term and vote',
      async () => {
        const { disk } = await written()
        const older = disk.peek(file('metadata1'))!
        const opened = await open(disk)
        for (const term of [4, 5, 6]) await opened.metadata.save({ term, votedFor: 1n })
        await opened.close()
        disk.poke(file('metadata1'), older)
        return disk
      },
      1n,
      /older copy.* metadata1 is damaged, and a member without its vote may vote twice/,
    ],
    [
      'two voters and a missing file',
      async () => {
        const { disk } = await written({ configuration: configurationOf('voter', 'voter') })
        disk.poke(file(closed(disk)[1]!), undefined)
        return disk
      },
      1n,
      /no majority without it/,
    ],
    [
      'a damaged bound',
      async () => damaged(threeVoters, (disk) => disk.poke(file('catch-up'), Buffer.from('dqlite'))),
      1n,
      /catch-up/,
    ],
  ]
  for (const [what, make, id, message] of cases) {
    const disk = await make()
    const before = names(disk)
    await t.throwsAsync(open(disk, id), { code: 'DATA_CORRUPT', message }, what)
    t.deepEqual(names(disk), before, `${what}: nothing is moved`)
  }
  // A spare may: the only voter has everything.
  await refetches(t, await damaged(configurationOf('spare', 'voter')), { term: 3, index: 120 })
})

async function damaged(
  configuration: Configuration,
  more: (disk: FaultyDisk) => void = () => undefined,
): Promise<FaultyDisk> {
  const { disk } = await written({ configuration })
  flip(disk, closed(disk)[1]!)
  more(disk)
  return disk
}

test('who fetches its log, and loses term and vote before it has an entry, is refused like any other', async (t) => {
  const losses: [string[], Buffer | undefined, RegExp][] = [
    [['metadata1', 'metadata2'], undefined, /term and vote are missing/],
    [['metadata1', 'metadata2'], Buffer.alloc(0), /term and vote are missing/],
    // The other one is the first ever written, and may be alone.
    [['metadata2'], undefined, /term 2, but catch-up .* term 3.*a vote is lost/],
  ]
  for (const [lost, left, message] of losses) {
    const disk = await damaged(threeVoters)
    await refetches(t, disk, { term: 3, index: 120 })
    for (const name of lost) disk.poke(file(name), left)
    const before = names(disk)
    await t.throwsAsync(open(disk, 1n), { code: 'DATA_CORRUPT', message })
    t.deepEqual(names(disk), before)
    await diagnosed(t, disk, 'rejoin', /NEW id/)
  }
})

test('a term that a killed member had not synced is durable before a bound has it', async (t) => {
  const { disk } = await written()
  const opened = await open(disk)
  disk.fault = ({ kind, path: name }) => (kind === 'sync' && name === file('metadata1') ? 'crash' : undefined)
  await t.throwsAsync(opened.metadata.save({ term: 4, votedFor: undefined }))
  disk.kill()
  t.notDeepEqual(disk.peekDurable(file('metadata1')), disk.peek(file('metadata1')))
  flip(disk, closed(disk)[1]!)
  disk.fault = ({ kind, path: name }) => (kind === 'rename' && !name.includes('catch-up') ? 'crash' : undefined)
  await t.throwsAsync(open(disk, 1n))
  t.is(decodeCatchUp(disk.peekDurable(file('catch-up'))!, crc32).term, 4)
  t.deepEqual(disk.peekDurable(file('metadata1')), disk.peek(file('metadata1')))
})

test('a recovery of such a member does not begin an epoch again that only its bound still tells of', async (t) => {
  const { disk } = await written()
  disk.poke(file('catch-up'), encodeCatchUp({ term: termsPerEpoch + 5, index: 500 }, crc32))
  for (const name of ['metadata1', 'metadata2']) disk.poke(file(name), undefined)
  await recover(dir, threeVoters.servers, { disk, isForced: true })
  t.is((await restoredAfter(disk)).term, 2 * termsPerEpoch)
})

test('whatever a crash leaves while files are set aside, the bound holds or nothing has begun', async (t) => {
  let sawBound = 0
  let sawNothing = 0
  for (let at = 1; at < 40; at++) {
    const disk = await damaged(threeVoters)
    let operations = 0
    disk.fault = ({ kind }) => (kind !== 'read' && ++operations >= at ? 'crash' : undefined)
    const opened = await open(disk, 1n).catch(() => undefined)
    disk.fault = undefined
    await opened?.close().catch(() => undefined)
    disk.crash()
    if (names(disk).includes('catch-up')) {
      sawBound++
      const { forgotten } = await restoredAfter(disk)
      t.true(forgotten !== undefined && forgotten.term === 3 && forgotten.index >= 120, `crash ${at}`)
    } else {
      sawNothing++
      t.false(
        names(disk).some((name) => name.startsWith('corrupt-')),
        `crash ${at}: nothing was moved without the bound`,
      )
    }
  }
  t.true(sawBound > 0 && sawNothing > 0)
})

test('who was alone once, and is interrupted while files are set aside, still fetches from the others', async (t) => {
  let moved = 0
  for (let at = 1; at < 40; at++) {
    const { disk } = await written({ configuration: configurationOf('voter'), later: threeVoters })
    flip(disk, closed(disk)[0]!, disk.peek(file(closed(disk)[0]!))!.byteLength - 8)
    let operations = 0
    disk.fault = ({ kind }) => (kind !== 'read' && ++operations >= at ? 'crash' : undefined)
    const first = await open(disk, 1n).catch(() => undefined)
    disk.fault = undefined
    await first?.close().catch(() => undefined)
    disk.kill()
    if (names(disk).some((name) => name.startsWith('corrupt-'))) moved++
    t.true((await restoredAfter(disk)).forgotten !== undefined, `crash ${at}`)
  }
  t.true(moved > 3)
})

test('voters that were added behind the damage, in the same file, are found', async (t) => {
  // In the data of the entry before, and in the header of its batch.
  for (const back of [100, 460]) {
    const { disk } = await written({ configuration: configurationOf('voter'), later: threeVoters })
    const added = encodeConfiguration(threeVoters)
    const name = closed(disk).find((each) => disk.peek(file(each))!.includes(added))!
    flip(disk, name, disk.peek(file(name))!.indexOf(added) - back)
    await diagnosed(t, disk, 'refetch', /Other voters hold/)
    await refetches(t, disk, { term: 3, index: 120 })
  }
})

test('who may have lost the entries that added others is not told that nobody else has its log', async (t) => {
  const alone = configurationOf('voter')
  const { disk } = await written({ configuration: alone, later: threeVoters })
  const added = encodeConfiguration(threeVoters)
  const name = closed(disk).find((each) => disk.peek(file(each))!.includes(added))!
  flip(disk, name, disk.peek(file(name))!.indexOf(added))
  await t.throwsAsync(open(disk, 1n), { message: /members are unknown.*doctor -s.*second cluster/ })
  await diagnosed(t, disk, 'membersUnknown', /NEW id.*backup/)
  t.is(await repairDirectory(dir, { disk }), undefined)
  t.like(await diagnoseDirectory(dir, { disk, id: 1n, members: threeVoters.servers }), { verdict: 'rejoin' })
  t.like(await diagnoseDirectory(dir, { disk, id: 1n, members: alone.servers }), { verdict: 'onlyCopy' })
})

/** A member that has installed snapshots at `indexes`, one after the other, and acknowledged 40 entries behind each. */
async function installed(...indexes: number[]): Promise<FaultyDisk> {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 2, votedFor: 2n })
  await opened.metadata.save({ term: 3, votedFor: 1n })
  for (const index of indexes) {
    const content = snapshotContent(3, index)
    const description = { last: { index, term: 3 }, configuration: threeVoters, configurationIndex: 1 }
    const received = await opened.snapshots.receive(description, content.byteLength, inChunks(content, 4096))
    await received.install()
    await opened.log.reset(index + 1)
    for (let i = 1; i <= 40; i++) await opened.log.append([commandEntry(index + i, 400, 3)])
  }
  disk.kill()
  return disk
}

test('a new member of which the .meta of its first snapshot is all there is fetches it from the members named there', async (t) => {
  // As C dqlite 1.11 leaves it, too, when it is killed while it installs.
  const disk = await installed(100)
  for (const name of names(disk)) if (!/^metadata|\.meta$/.test(name)) disk.poke(file(name), undefined)
  await refetches(t, disk, { term: 3, index: Infinity })
})

test('an open segment is counted from a snapshot of which only the .meta is left: it is whole, and its members are the newer ones', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 3, votedFor: 1n })
  const content = snapshotContent(3)
  const description = { last: { index: 100, term: 3 }, configuration: threeVoters, configurationIndex: 90 }
  await (await opened.snapshots.receive(description, content.byteLength, inChunks(content, 4096))).install()
  await opened.log.reset(101)
  await opened.log.append([{ ...configurationEntry(configurationOf('voter', 'voter')), index: 101, term: 3 }])
  await opened.log.append([{ ...configurationEntry(configurationOf('voter')), index: 102, term: 3 }])
  disk.kill()
  for (const name of names(disk)) if (/^snapshot-[\d-]+$/.test(name)) disk.poke(file(name), undefined)
  // One that was never finished does not count.
  disk.poke(file('snapshot-3-102-1.meta'), Buffer.alloc(0))
  disk.poke(file('tmp-snapshot-3-102-1'), content)
  const { files } = await diagnoseDirectory(dir, { disk, id: 1n })
  t.true(
    files.some(({ means }) => means.startsWith('entries 101 to 102, not closed')),
    JSON.stringify(files),
  )
  await t.throwsAsync(open(disk, 1n), { code: 'DATA_CORRUPT', message: /it was the only voter/ })
})

test('wherever setting files aside is interrupted, no start takes the rest for another log', async (t) => {
  let moved = 0
  for (let at = 2; at < 120; at++) {
    const disk = await installed(100)
    t.true(closed(disk).length > 0 && names(disk).some((name) => name.startsWith('open-')))
    flip(disk, closed(disk)[0]!)
    // File systems give names in any order: here in the worst.
    const list = disk.list.bind(disk)
    disk.list = async (folder) => (await list(folder)).sort()
    let operations = 0
    disk.fault = ({ kind }) => (kind !== 'read' && ++operations >= at / 2 ? 'crash' : undefined)
    const first = await open(disk, 1n).catch(() => undefined)
    disk.fault = undefined
    await first?.close().catch(() => undefined)
    // Of the process, or of the machine.
    if (at % 2 === 0) disk.kill()
    else disk.crash()
    if (names(disk).some((name) => name.startsWith('corrupt-'))) moved++
    const { entries, forgotten } = await restoredAfter(disk)
    t.true(forgotten !== undefined && forgotten.index >= 140, `crash ${at}`)
    for (const entry of entries) t.is(described(entry), described(commandEntry(entry.index, 400, 3)), `crash ${at}`)
  }
  t.true(moved > 3)
})

test('what was acknowledged behind a damaged snapshot counts, also if no segment was closed since', async (t) => {
  const disk = await installed(20, 100)
  for (const name of closed(disk)) disk.poke(file(name), undefined)
  const openFirst = names(disk).filter((name) => name.startsWith('open-'))
  t.true(openFirst.length > 0)
  flip(
    disk,
    names(disk).find((name) => /^snapshot-3-100-\d+$/.test(name))!,
    40,
  )
  const { forgotten, entries } = await restoredAfter(disk)
  t.deepEqual(entries, [])
  t.deepEqual(forgotten?.term, 3)
  t.true(forgotten!.index > 100, String(forgotten!.index))
})

test('files are set aside from the end, snapshots last, each durably before the next', async (t) => {
  const disk = await installed(100)
  for (const name of ['open-9', 'open-10']) disk.poke(file(name), Buffer.alloc(8))
  for (const name of ['0000000000000001-0000000000000002', closed(disk)[0]!]) disk.poke(file(name), Buffer.alloc(8))
  const some = (pattern: RegExp) => names(disk).filter((name) => pattern.test(name))
  const order = [['open-10'], some(/^open-\d$/).reverse(), closed(disk).reverse(), some(/^snapshot-/)].flat()
  const moved: string[] = []
  disk.fault = ({ kind, path: name }) => {
    if (kind !== 'rename' || name.includes('catch-up')) return undefined
    t.false(moved.some((before) => disk.peekDurable(before) !== undefined))
    moved.push(name)
    return undefined
  }
  await restoredAfter(disk)
  t.deepEqual(moved, order.map(file))
})

test('the bound is behind all that may have been there, and the newest members decide who can help', async (t) => {
  const found = await examineDirectory({ dir, disk: await installed(100) })
  const { refusal } = await examineDirectory({ dir, disk: await damaged(threeVoters) })
  const plan = (change: Partial<Examination>, files: string[] = []) => {
    const planned = planRefetch({ ...found, refusal, segments: [], ...change }, files, { id: 1n })
    return 'because' in planned ? planned.because : `${planned.forgotten.term}/${planned.forgotten.index}`
  }
  const snapshot = found.snapshots[0]!
  const older = { ...snapshot, index: 50, term: 2 }
  const openWith = (entries: number) => ({ ...found.segments.at(-1)!, entries })
  t.is(plan({ snapshots: [snapshot, older], segments: [openWith(5), openWith(0)] }), '3/105')
  t.is(plan({ segments: [openWith(0), openWith(5)] }), '3/Infinity')
  t.is(plan({}, [closedSegmentName(1, 20), closedSegmentName(101, 110)]), '3/110')
  t.is(plan({}, [closedSegmentName(102, 110)]), '3/Infinity')
  t.is(plan({}, [closedSegmentName(1, 120), closedSegmentName(90, 110)]), '3/Infinity')
  // What was lost before counts, too.
  t.is(plan({ forgotten: { term: 2, index: 500 } }), '3/100')
  t.is(plan({ forgotten: { term: 3, index: 500 } }), '3/500')
  t.regex(plan({ forgotten: { term: 4, index: 1 } }), /a vote is lost/)

  t.regex(plan({ refusal: undefined }), /not damaged/)
  t.regex(plan({ metadata: [] }), /term and vote are missing/)
  t.regex(plan({ snapshots: [{ ...snapshot, term: 4 }, older] }), /a vote is lost/)
  t.regex(plan({ snapshots: [] }), /no configuration is left/)
  t.is(plan({ snapshots: [{ ...snapshot, configuration: configurationOf('voter', 'voter') }] }), '3/100')
  const alone = { ...snapshot, configurationIndex: 90, configuration: configurationOf('voter') }
  const before = { ...openWith(5), configuration: { index: 1, configuration: threeVoters } }
  t.regex(plan({ snapshots: [alone, older], segments: [before] }), /it was the only voter/)
})

async function restoredAfter(disk: FaultyDisk) {
  const opened = await open(disk, 1n)
  await opened.close()
  return opened.restored
}

// --------------------------------------------------------------------------------------------------------- doctor

async function diagnosed(
  t: ExecutionContext,
  disk: FaultyDisk,
  verdict: DirectoryVerdict,
  advice: RegExp,
): Promise<void> {
  const before = new Map(disk.paths().map((name) => [name, disk.peek(name)!.toString('base64')]))
  const diagnosis = await diagnoseDirectory(dir, { disk })
  t.is(diagnosis.verdict, verdict, diagnosis.advice)
  t.regex(diagnosis.advice, advice)
  t.notRegex(diagnosis.advice, /\n/)
  const after = new Map(disk.paths().map((name) => [name, disk.peek(name)!.toString('base64')]))
  t.deepEqual(after, before, 'it only reads')
}

test('the doctor does not promise that a last write which is not whole was never acknowledged', async (t) => {
  const { disk } = await written()
  disk.poke(`${dir}/open-1`, Buffer.concat([Buffer.of(1, 0, 0, 0, 0, 0, 0, 0), Buffer.alloc(64, 7)]))
  await diagnosed(t, disk, 'startRepairs', /open-1 .*may have been acknowledged/)
})

test('the doctor tells a healthy directory from one that a start repairs', async (t) => {
  const { disk } = await written()
  await diagnosed(t, disk, 'healthy', /Nothing to do/)
  t.is(await repairDirectory(dir, { disk }), undefined)
  const killed = (await written({ stop: 'kill' })).disk
  await diagnosed(t, killed, 'startRepairs', /nothing that was acknowledged is lost/)
  t.regex((await repairDirectory(dir, { disk: killed }))!, /what a start/)
  await diagnosed(t, killed, 'healthy', /Nothing to do/)
  const empty = new FaultyDisk({ seed: 1 })
  await empty.createDirectory(dir)
  await diagnosed(t, empty, 'empty', /new member/)
  empty.poke(file('holiday.jpg'), Buffer.from('x'))
  await t.throwsAsync(diagnoseDirectory(dir, { disk: empty }), {
    code: 'DIRECTORY_FOREIGN',
    message: /not a data directory/,
  })
})

test('the doctor prepares a damaged directory for a refetch, and moves one without its vote aside as a whole', async (t) => {
  const disk = await damaged(threeVoters)
  await diagnosed(t, disk, 'refetch', /sets its log and snapshots aside/)
  const segment = closed(disk)[1]!
  const content = disk.peek(file(segment))!
  t.regex((await repairDirectory(dir, { disk }))!, /set \d+ files aside/)
  await diagnosed(t, disk, 'catchingUp', /until it has entry 120/)
  const aside = names(disk).find((name) => name.startsWith('corrupt-') && name.endsWith(segment))!
  t.deepEqual(disk.peek(file(aside)), content, 'byte for byte')

  const lost = (await written()).disk
  lost.poke(file('metadata1'), undefined)
  await diagnosed(t, lost, 'rejoin', /NEW id/)
  const files = names(lost).filter((name) => name !== 'dqlite-lock')
  t.regex((await repairDirectory(dir, { disk: lost }))!, /quarantine-\d+/)
  for (const name of files)
    t.true(
      names(lost).some((each) => /^quarantine-\d+\//.test(each) && each.endsWith(`/${name}`)),
      name,
    )

  const alone = await damaged(configurationOf('voter'))
  await diagnosed(t, alone, 'membersUnknown', /backup/)
  t.is(await repairDirectory(dir, { disk: alone }), undefined)
  const { disk: forgetful } = await written({ configuration: configurationOf('voter') })
  forgetful.poke(file('metadata1'), undefined)
  await diagnosed(
    t,
    forgetful,
    'onlyCopy',
    /dqlite recover .*"id":"1".*--sole-survivor.*That command costs nothing here/,
  )
  t.is(await repairDirectory(dir, { disk: forgetful }), undefined)
  const { disk: holed } = await written({ configuration: configurationOf('voter') })
  holed.poke(file(closed(holed)[1]!), undefined)
  await diagnosed(t, holed, 'membersUnknown', /Restore a backup; to go on without a file costs entries/)
})

test('who can fetch what is lost is told of a remedy that costs nothing', async (t) => {
  const { disk } = await written()
  flip(disk, closed(disk)[1]!, 5)
  await diagnosed(t, disk, 'refetch', /mend the file .* this loses none: mkdir /)
})

/** As `written`, but it was away for the last segment. */
async function behind(): Promise<FaultyDisk> {
  const { disk } = await written()
  disk.poke(file(closed(disk).at(-1)!), undefined)
  return disk
}

test('a member is not recovered that lacks what another one has set aside', async (t) => {
  const emptied = await damaged(threeVoters)
  await refetches(t, emptied, { term: 3, index: 120 })
  const others = [await readSurvivor(dir, { disk: emptied })]
  const recovers = (disk: FaultyDisk, isForced = false) => recover(dir, threeVoters.servers, { disk, others, isForced })
  await t.throwsAsync(recovers(await behind()), { code: 'BAD_OPTION', message: /up to 120 of term 3 .* corrupt-…/ })
  await recovers(await behind(), true)
  const unreadable = { disk: await behind(), others: ['/nowhere'], isForced: true }
  await t.throwsAsync(recover(dir, threeVoters.servers, unreadable), { message: /nowhere is empty/ })
  await recovers((await written()).disk)
})

test('another directory of the same member does not count as another member that was compared', async (t) => {
  const of = async (id: number): Promise<FaultyDisk> => {
    const { disk } = await written()
    disk.poke(file(`dqlite-member-${id}`), Buffer.alloc(0))
    return disk
  }
  const beside = async (...ids: number[]) => {
    const others = await Promise.all(ids.map(async (id) => readSurvivor(dir, { disk: await of(id) })))
    return recover(dir, threeVoters.servers, { disk: await of(1), others, isCompared: false })
  }
  for (const twice of [1, 2]) await t.throwsAsync(beside(twice, 2), { message: /compared with 1 of 2 other members/ })
  await t.throwsAsync(beside(2, 4), { message: /1 of 2 other members.*; \/data does not count: 4 is no member/ })
  await beside(2, 3, 4)
})

test('who is counted without a mark is named, if it takes that one to have all members', async (t) => {
  const warningsBeside = async (...marks: string[]): Promise<string[]> => {
    const others = await Promise.all(
      marks.map(async (mark) => {
        const { disk } = await written()
        if (mark !== '') disk.poke(file(mark), Buffer.alloc(0))
        return { ...(await readSurvivor(dir, { disk })), name: mark || 'unmarked' }
      }),
    )
    const warnings: string[] = []
    const { disk } = await written()
    await recover(dir, threeVoters.servers, {
      disk,
      others,
      isCompared: false,
      onWarning: (text) => warnings.push(text),
    })
    return warnings
  }
  t.regex((await warningsBeside('dqlite-member-2', '')).join(), /nothing says which member has run in unmarked \(/)
  t.deepEqual(await warningsBeside('dqlite-member-2', 'dqlite-member-3', ''), [])
})

test('a directory without entries does not count, as a start leaves it where the disk is not mounted, unless it is of a spare', async (t) => {
  const beside = async (role: 'standby' | 'spare', mark: string, isCompared = false) => {
    const { disk } = await written({ configuration: configurationOf('voter', role) })
    const mountPoint = new FaultyDisk({ seed: 1 })
    await (await open(mountPoint)).close()
    if (mark !== '') mountPoint.poke(file(mark), Buffer.alloc(0))
    const warnings: string[] = []
    const others = [await readSurvivor(dir, { disk: mountPoint, onWarning: (text) => warnings.push(text) })]
    t.regex(warnings.join(), /is its disk mounted/)
    return recover(dir, threeVoters.servers, { disk, others, isCompared })
  }
  for (const mark of ['dqlite-member-2', ''])
    await t.throwsAsync(beside('standby', mark), { message: /0 of 1 other members.*has no entries.*mounted.*"0 0"/ })
  for (const mark of ['dqlite-member-2', ''])
    await t.throwsAsync(beside('standby', mark, true), { message: /has no entries.*mounted/ })
  for (const isCompared of [false, true]) await beside('spare', 'dqlite-member-2', isCompared)
  await beside('spare', '', true)
})

test('what may be half a copy is not said to be recovered at no cost, nor is it beside a quarantine', async (t) => {
  const { disk } = await written({ configuration: configurationOf('voter') })
  for (const name of ['metadata1', 'metadata2']) disk.poke(file(name), undefined)
  await diagnosed(t, disk, 'onlyCopy', /is a copy, complete it.*gives up what was lost with both files/)
  await disk.createDirectory(file('quarantine-1-of-1'))
  await t.throwsAsync(recover(dir, threeVoters.servers, { disk }), { message: /put its files back first/ })
})

test('a member without term and vote is compared by its log', async (t) => {
  const { disk } = await written()
  for (const name of ['metadata1', 'metadata2']) disk.poke(file(name), undefined)
  const warnings: string[] = []
  const options = {
    disk: await behind(),
    others: [await readSurvivor(dir, { disk, onWarning: (text) => warnings.push(text) })],
  }
  t.regex(warnings.join(), /half a copy/)
  await t.throwsAsync(recover(dir, threeVoters.servers, options), { message: /better choice: .* is 120 of term 3/ })
  await repairDirectory(dir, { disk })
  await t.throwsAsync(lastEntry(dir, { disk }), { message: /is in \/data\/quarantine-\d+, so give that/ })
})

test('that a directory has lost entries does not hide that another one is better', async (t) => {
  const disk = await behind()
  disk.poke(file('catch-up'), encodeCatchUp({ term: 3, index: 130 }, crc32))
  const others = [{ name: 'n2', last: { term: 3, index: 120 } }]
  await t.throwsAsync(recover(dir, threeVoters.servers, { disk, others }), {
    message: /^n2 is the better choice.* up to 130/,
  })
})

test('who can fetch what is lost is not told how to go on without it', async (t) => {
  const { advice } = await diagnoseDirectory(dir, { disk: await damaged(threeVoters) })
  t.regex(advice, /^\d{16}-\d{16} is damaged: [^.]*\. Other voters hold/)
})

/** Nothing is lost with the older one, and a start does not look at it. */
async function withOlderSnapshotDamaged(): Promise<{ disk: FaultyDisk; older: string }> {
  const disk = await installed(100, 200)
  await repairDirectory(dir, { disk })
  const older = names(disk).find((name) => /^snapshot-3-100-\d+$/.test(name))!
  flip(disk, older, 40)
  return { disk, older }
}

test('damage that costs nothing is not blamed on an interrupted stop', async (t) => {
  const { disk, older } = await withOlderSnapshotDamaged()
  await diagnosed(t, disk, 'startRepairs', new RegExp(`^Damaged: ${older}\\. .*Look at the disk`))
})

test('it is told beside a running node, too, unless the file has gone while it was read', async (t) => {
  const { disk, older } = await withOlderSnapshotDamaged()
  await disk.lock(file('dqlite-lock'))
  await diagnosed(t, disk, 'startRepairs', new RegExp(`^A node runs here, .* Damaged: ${older}\\. .*Look at the disk`))
  // At each look: a later one would hide what the first has made of it.
  const [content, isLocked] = [disk.peek(file(older)), disk.isLocked.bind(disk)]
  disk.isLocked = (name) => {
    disk.poke(file(older), content)
    return isLocked(name)
  }
  const open = disk.open.bind(disk)
  disk.open = (name, mode) => {
    if (name === file(older)) disk.poke(name, undefined)
    return open(name, mode)
  }
  t.like(await diagnoseDirectory(dir, { disk }), { isInUse: true, verdict: 'healthy' })
})

test('what a running node removes while the doctor waits for its lock is not missed', async (t) => {
  const { disk, older } = await withOlderSnapshotDamaged()
  await disk.lock(file('dqlite-lock'))
  const isLocked = disk.isLocked.bind(disk)
  disk.isLocked = (name) => {
    for (const gone of [older, `${older}.meta`]) disk.poke(file(gone), undefined)
    return isLocked(name)
  }
  const { snapshots, segments } = await examineDirectory({ dir, disk }) // one look
  t.deepEqual(
    [...snapshots, ...segments].filter(({ problem }) => problem !== undefined),
    [],
  )
  const { files } = await diagnoseDirectory(dir, { disk })
  t.deepEqual(
    files.filter(({ isBad }) => isBad),
    [],
  )
})

test('a repair sets a damaged older snapshot aside', async (t) => {
  const { disk, older } = await withOlderSnapshotDamaged()
  const content = disk.peek(file(older))
  await repairDirectory(dir, { disk })
  await diagnosed(t, disk, 'healthy', /Nothing to do/)
  t.deepEqual(disk.peek(file(names(disk).find((name) => name.endsWith(`-${older}`))!)), content)
})

test('a directory that the doctor has emptied is not one in which nothing was ever stored', async (t) => {
  const { disk } = await written()
  disk.poke(file('metadata1'), undefined)
  await repairDirectory(dir, { disk })
  await diagnosed(t, disk, 'empty', /quarantine-.*NEW id/)
})

test('a directory that was being emptied when the doctor was interrupted is no member that may start', async (t) => {
  const before = await installed(100)
  await repairDirectory(dir, { disk: before })
  before.poke(file('open-1'), Buffer.alloc(8))
  before.poke(file('catch-up'), Buffer.from('dqlite'))
  const verdicts = new Set<string>()
  for (let at = 2, isDone = false; !isDone; at++) {
    const disk = new FaultyDisk({ seed: at })
    await disk.createDirectory(dir)
    await disk.syncDirectory('/')
    // In the order in which a real directory is listed.
    for (const name of names(before).sort()) disk.poke(file(name), before.peek(file(name)))
    let operations = 0
    disk.fault = ({ kind }) => (kind !== 'read' && ++operations >= at / 2 ? 'crash' : undefined)
    isDone = (await repairDirectory(dir, { disk }).catch(() => undefined)) !== undefined
    disk.fault = undefined
    // Of the process, or of the machine.
    if (at % 2 === 0) disk.kill()
    else disk.crash()
    const { verdict, advice } = await diagnoseDirectory(dir, { disk })
    verdicts.add(advice.includes('NEW id') ? verdict : `${verdict}, under the old id`)
  }
  t.deepEqual([...verdicts], ['rejoin', 'empty'])
})

async function laterMs(): Promise<void> {
  for (const startMs = Date.now(); Date.now() === startMs;) await new Promise(setImmediate)
}

/** It is killed at that rename, and the next one has another millisecond for its folder. True: it had ended before. */
async function repairUntilRename(disk: FaultyDisk, at: number): Promise<boolean> {
  let renames = 0
  disk.fault = ({ kind }) => (kind === 'rename' && ++renames >= at ? 'crash' : undefined)
  const isDone = (await repairDirectory(dir, { disk }).catch(() => undefined)) !== undefined
  disk.fault = undefined
  disk.kill()
  await laterMs()
  return isDone
}

test('a repair that is run again fills the folder that it had begun, and none of an earlier member', async (t) => {
  const folders = (disk: FaultyDisk): Set<string> =>
    new Set(names(disk).flatMap((name) => /^quarantine-.*\//.exec(name) ?? []))
  const withoutVote = async (): Promise<FaultyDisk> => {
    const { disk } = await written()
    disk.poke(file('metadata1'), undefined)
    return disk
  }
  let resumed = 0
  for (let at = 1, isDone = false; !isDone; at++) {
    const disk = await withoutVote()
    isDone = await repairUntilRename(disk, at)
    if ((await repairDirectory(dir, { disk })) !== undefined) resumed++
    t.is(folders(disk).size, 1, `rename ${at}`)
  }
  t.true(resumed > 2)

  const disk = await withoutVote()
  await repairDirectory(dir, { disk })
  const next = await withoutVote()
  for (const name of closed(next)) disk.poke(file(name), next.peek(file(name)))
  await laterMs()
  await repairDirectory(dir, { disk })
  t.is(folders(disk).size, 2)
})

test('so it does with the mark of its member, whose id stays refused wherever it was interrupted', async (t) => {
  for (let at = 1, isDone = false; !isDone; at++) {
    const { disk } = await written()
    disk.poke(file('metadata1'), undefined)
    for (const name of ['dqlite-member-2', 'dqlite-cluster-0000000a']) disk.poke(file(name), Buffer.alloc(0))
    const log = closed(disk)
    isDone = await repairUntilRename(disk, at)
    await repairDirectory(dir, { disk })
    const [folder, ...more] = (await disk.list(dir)).filter((name) => name.startsWith('quarantine-'))
    t.deepEqual(more, [], `rename ${at}`)
    for (const name of log) t.truthy(disk.peek(file(`${folder}/${name}`)), `rename ${at}`)
    const opened = await open(disk)
    await opened.close()
    t.like(opened, { quarantined: [2n], restored: { term: 0 } })
  }
})

test('files go into quarantine from old to new, also where a number has one more digit', async (t) => {
  const disk = await installed(99, 100)
  disk.poke(file('metadata1'), undefined)
  for (const name of ['open-9', 'open-10']) disk.poke(file(name), Buffer.alloc(8))
  const moved: string[] = []
  disk.fault = ({ kind, path: name }) => void (kind === 'rename' && moved.push(path.basename(name)))
  await repairDirectory(dir, { disk })
  t.regex(moved.join(' '), /snapshot-3-99-\d+ snapshot-3-100-\d+ snapshot-3-99-.* open-9 open-10/)
})

test('a log that ends before its snapshot is no healthy one, and a repair leaves what shows it', async (t) => {
  const disk = await installed(200)
  for (const name of names(disk)) if (/^\d{16}-|^open-/.test(name)) disk.poke(file(name), undefined)
  const { disk: older } = await written()
  for (const name of closed(older)) disk.poke(file(name), older.peek(file(name)))
  await diagnosed(t, disk, 'shortLog', /ends with entry 120, before the snapshot at 200.*NEW id/)
  t.is(await repairDirectory(dir, { disk }), undefined)
  t.deepEqual(closed(disk), closed(older))
})

test('the reserve is not taken for what an interrupted write has left', async (t) => {
  const { disk } = await written({ stop: 'kill' })
  disk.poke(file('tmp-reserve'), Buffer.alloc(8))
  const { files } = await diagnoseDirectory(dir, { disk })
  t.regex(files.find(({ file }) => file === 'tmp-reserve')!.means, /full disk/)
})

test('a log that is gone is no healthy directory: the vote, or the role that it had, tells a member that never got an entry from one that lost them', async (t) => {
  const gone = async (votedFor: bigint | undefined): Promise<FaultyDisk> => {
    const { disk } = await written()
    const opened = await open(disk)
    await opened.metadata.save({ term: 4, votedFor })
    await opened.close()
    for (const name of closed(disk)) disk.poke(file(name), undefined)
    return disk
  }
  const doubtful = await gone(undefined)
  t.regex((await diagnoseDirectory(dir, { disk: doubtful })).summary!, /term 4, vote for nobody; members unknown/)
  await diagnosed(t, doubtful, 'noEntries', /took part in term 4.*never got an entry.*NEW id/)
  t.is(await repairDirectory(dir, { disk: doubtful }), undefined)

  const { servers } = threeVoters
  const had = { disk: doubtful, id: 2n }
  t.like(await diagnoseDirectory(dir, { ...had, members: servers }), { verdict: 'rejoin' })
  t.like(await diagnoseDirectory(dir, { ...had, members: [servers[1]!] }), { verdict: 'onlyCopy', repair: undefined })
  const asStandby = servers.map((server) => ({ ...server, role: server.id === 2n ? 'standby' : 'voter' }) as const)
  t.like(await diagnoseDirectory(dir, { ...had, members: asStandby }), { verdict: 'noEntries' })

  const voted = await gone(3n)
  await diagnosed(t, voted, 'rejoin', /term 4 and voted: it had entries.*dqlite recover/)
  await diagnosed(t, voted, 'rejoin', /majority without it, start it as it is: .*a term after 4/)
  t.regex((await repairDirectory(dir, { disk: voted }))!, /quarantine-\d+/)
  await diagnosed(t, voted, 'empty', /NEW id/)
})

test('in term 1 without a vote or an entry, the doctor says that a founder founds a cluster', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.close()
  await diagnosed(t, disk, 'noEntries', /founder.*first start was interrupted.*founds a NEW cluster/)
  t.regex((await diagnoseDirectory(dir, { disk, id: 1n })).advice, /founds a NEW cluster/)
  t.notRegex((await diagnoseDirectory(dir, { disk, id: 2n })).advice, /founds/)
  t.notRegex((await diagnoseDirectory(dir, { disk, id: 1n, members: threeVoters.servers })).advice, /start it/)
})

test('the doctor repairs nothing while a node runs', async (t) => {
  const { disk } = await written()
  const running = await open(disk)
  t.like(await diagnoseDirectory(dir, { disk }), { isInUse: true, verdict: 'healthy', repair: undefined })
  await t.throwsAsync(repairDirectory(dir, { disk }), { code: 'DIRECTORY_LOCKED' })
  await running.close()
})

// -------------------------------------------------------------------------------------------------------- recover

test('recover refuses when another survivor has more, names it, and goes on when forced', async (t) => {
  const { disk, entries } = await written()
  const servers = [{ id: 1n, address: '10.0.0.1:9001', role: 'voter' }] as const
  const attempt = (others: { name: string; last: EntryId }[], more = {}) =>
    recover(dir, servers, { disk, others, ...more })
  const better = [{ name: 'n2', last: { index: 121, term: 3 } }]
  for (const last of [better[0]!.last, { index: 2, term: 4 }])
    await t.throwsAsync(attempt([{ name: 'n2', last }]), {
      code: 'BAD_OPTION',
      message: /n2 is the better choice.*--force/,
    })
  await t.throwsAsync(attempt([{ name: 'n2', last: { index: 121, term: 1 } }]), { message: /numbers do not tell/ })
  await t.throwsAsync(attempt([], { isCompared: false }), { code: 'BAD_OPTION', message: /was not compared/ })
  t.deepEqual(await lastEntry(dir, { disk }), { index: 120, term: 3 }, 'nothing was written')
  const equal = [
    { name: 'n2', last: { index: 120, term: 3 } },
    { name: 'n3', last: { index: 500, term: 2 } },
  ]
  t.deepEqual(await attempt(equal, { isCompared: true }), { index: 121, term: 1 })
  const warnings: string[] = []
  const forced = { isForced: true, onWarning: (text: string) => warnings.push(text) }
  // The recovery's own entry, of term 1, is not taken for an old one.
  await t.throwsAsync(attempt([{ name: 'n2', last: { index: 121, term: 3 } }]), { message: /n2 is the better/ })
  t.deepEqual(await attempt([{ name: 'n2', last: { index: 120, term: 3 } }]), { index: 122, term: 1 })
  t.deepEqual(await attempt([{ name: 'n2', last: { index: 500, term: 3 } }], forced), { index: 123, term: 1 })
  t.regex(warnings.join(), /n2 is the better choice/)
  const opened = await open(disk)
  t.deepEqual(opened.restored.entries.slice(0, 120).map(described), entries.map(described))
  await opened.close()
})

test('recover wants all members compared, or a word that the rest is lost', async (t) => {
  const { disk } = await written()
  const servers = [{ id: 1n, address: '10.0.0.1:9001', role: 'voter' }] as const
  const other = (name: string) => ({ name, last: { index: 100, term: 3 } })
  await t.throwsAsync(recover(dir, servers, { disk, isCompared: false, others: [other('n2')] }), {
    code: 'BAD_OPTION',
    message: /compared with 1 of 2 other members .*3 10\.0\.0\.3:9001 voter.*--all-survivors/,
  })
  await recover(dir, servers, { disk, isCompared: false, others: [other('n2'), other('n3')] })
})

test('also of a newcomer whose log names only the founder so far', async (t) => {
  const { disk } = await written({ configuration: configurationOf('voter') })
  disk.poke(file('dqlite-member-2'), Buffer.alloc(0))
  const servers = [{ id: 2n, address: '10.0.0.2:9001', role: 'voter' }] as const
  await t.throwsAsync(recover(dir, servers, { disk, isCompared: false }), { message: /was not compared/ })
})

test('a directory that lacks what it acknowledged is not recovered unless forced, and is whole by definition then', async (t) => {
  const disk = await damaged(threeVoters)
  await refetches(t, disk, { term: 3, index: 120 })
  const member = await open(disk)
  await member.log.append([configurationEntry(threeVoters)])
  await member.close()
  const servers = [{ id: 1n, address: '10.0.0.1:9001', role: 'voter' }] as const
  await t.throwsAsync(recover(dir, servers, { disk }), { code: 'BAD_OPTION', message: /lost entries/ })
  await recover(dir, servers, { disk, isForced: true })
  t.false(names(disk).includes('catch-up'))
})

test('who has lost the entry of its recovery does not fetch from those that were left out', async (t) => {
  const { disk } = await written()
  await recover(dir, threeVoters.servers.slice(0, 1), { disk })
  flip(disk, closed(disk).at(-1)!, 50)
  await diagnosed(t, disk, 'membersUnknown', /only voter/)
  await t.throwsAsync(open(disk, 1n), { code: 'DATA_CORRUPT', message: /only voter/ })
  t.false(names(disk).some((name) => name.startsWith('corrupt-')))
})

test('the reserve makes room for a new identity, and is not kept in quarantine', async (t) => {
  const { disk } = await written()
  disk.poke(file('metadata1'), undefined)
  disk.poke(file('tmp-reserve'), Buffer.alloc(64 * 1024))
  disk.capacityBytes = disk.usedBytes
  const onRejoin = async () => void t.is(await disk.freeBytes(), 64 * 1024)
  t.regex((await repairDirectory(dir, { disk, onRejoin }))!, /quarantine-\d+/)
  t.false(names(disk).some((name) => name.endsWith('tmp-reserve')))
})

test('a damaged log is set aside on a full disk too, by its reserve', async (t) => {
  const { disk } = await written({ stop: 'kill' })
  disk.poke(file('tmp-reserve'), Buffer.alloc(64 * 1024))
  disk.capacityBytes = disk.usedBytes
  flip(disk, closed(disk)[1]!)
  await refetches(t, disk, { term: 3, index: 120 })
})

test('the doctor tells a standby from the only voter by its mark, and tells that voter of the standby', async (t) => {
  for (const [id, verdict, advice] of [
    [1, 'membersUnknown', /look at standby 2 \(10\.0\.0\.2:9001\)/],
    [2, 'refetch', /Other voters hold/],
  ] as const) {
    const { disk } = await written({ configuration: configurationOf('voter', 'standby') })
    disk.poke(file(`dqlite-member-${id}`), Buffer.alloc(0))
    flip(disk, closed(disk)[1]!)
    await diagnosed(t, disk, verdict, advice)
  }
})

for (const loss of ['damaged', 'missing'])
  test(`an App that was left as the only voter keeps its log when the entry that says so is ${loss}`, async (t) => {
    for (const [later, verdict] of [
      [configurationOf('voter'), 'onlyCopy'],
      [configurationOf('voter', 'spare'), 'membersUnknown'],
    ] as const) {
      const { disk } = await written({ later })
      const again = await open(disk)
      await again.log.append([commandEntry(121, 400, 3)])
      await again.close()
      const offsetIn = (name: string): number => disk.peek(file(name))!.indexOf('10.0.0.1:9001')
      const segment = closed(disk).findLast((name) => offsetIn(name) >= 0)!
      if (loss === 'damaged') flip(disk, segment, offsetIn(segment))
      else disk.poke(file(segment), undefined)
      t.like(await diagnoseDirectory(dir, { disk, id: 1n, members: later.servers }), { verdict, repair: undefined })
    }
  })

test('an App that has handed its only vote over fetches its log, though its list of members is from before', async (t) => {
  const configuration = configurationOf('voter', 'standby')
  const { disk } = await written({ configuration, later: configurationOf('spare', 'voter') })
  flip(disk, closed(disk)[1]!)
  t.like(await diagnoseDirectory(dir, { disk, id: 1n, members: configuration.servers }), { verdict: 'refetch' })
})

/** The file that is opened for reading as the `nth` from now on is not given, this once. */
function refuseOnce(disk: FaultyDisk, nth: number): { hasRefused: boolean } {
  const state = { hasRefused: false }
  const openFile = disk.open.bind(disk)
  disk.open = (name, mode) => {
    if (mode !== 'read' || --nth !== 0) return openFile(name, mode)
    state.hasRefused = true
    return Promise.reject(systemError(constants.errno.ENFILE, 'open', name))
  }
  return state
}

test('a file that cannot be opened for a moment is not taken for a damaged one', async (t) => {
  for (let nth = 1; ; nth++) {
    const { disk } = await written()
    flip(disk, closed(disk)[1]!)
    const state = refuseOnce(disk, nth)
    const diagnosis = await diagnoseDirectory(dir, { disk })
    if (!state.hasRefused) break
    t.like(diagnosis, { verdict: 'unreadable', repair: undefined })
    refuseOnce(disk, nth)
    await t.throwsAsync(open(disk, 1n), { code: 'DISK_FAILED' })
  }
})

test('a bad sector in the older snapshot keeps nobody from fetching a damaged log', async (t) => {
  const { disk } = await written()
  const opened = await open(disk)
  const content = snapshotContent(1)
  for (const index of [5, 9]) {
    const description = { last: { index, term: 3 }, configuration: threeVoters, configurationIndex: 1 }
    await opened.snapshots.take(description, content.byteLength, inChunks(content, 4096), () => 0)
  }
  await opened.close()
  flip(disk, closed(disk)[1]!)
  const openFile = disk.open.bind(disk)
  disk.open = async (name, mode) => {
    const handle = await openFile(name, mode)
    if (name.includes('snapshot-3-5-')) handle.read = () => Promise.reject(systemError(constants.errno.EIO, 'read'))
    return handle
  }
  await refetches(t, disk, { term: 3, index: 120 })
})

test('an open segment of a single write does not get the numbers of a lost file after an interrupted refetch', async (t) => {
  for (const failing of ['catch-up', 'open-']) {
    const { disk } = await written()
    const again = await open(disk)
    await again.log.append([commandEntry(121, 400, 3)])
    disk.kill()
    disk.poke(file('tmp-reserve'), Buffer.alloc(4096))
    disk.poke(file(closed(disk).sort().at(-1)!), undefined)
    disk.fault = ({ kind, path }) => (kind === 'rename' && path.includes(failing) ? 'EIO' : undefined)
    await t.throwsAsync(open(disk, 1n), { code: 'DISK_FAILED' })
    disk.fault = undefined
    await refetches(t, disk, { term: 3, index: Infinity })
  }
})

test('a directory into which one of another cluster was copied is refused as it is, though its log seems damaged', async (t) => {
  const { disk } = await written()
  flip(disk, closed(disk)[1]!)
  for (const id of ['00000001', '00000002']) disk.poke(file(`dqlite-cluster-${id}`), Buffer.alloc(0))
  const before = names(disk)
  await t.throwsAsync(open(disk, 1n), { code: 'BAD_OPTION', message: /marks of several clusters/ })
  t.deepEqual(names(disk), before)
})

test('a snapshot that ends with the entry of a recovery is not passed over for one of a later term', async (t) => {
  const { disk } = await written()
  const opened = await open(disk)
  const content = snapshotContent(3)
  const description = { last: { index: 200, term: 3 }, configuration: threeVoters, configurationIndex: 1 }
  await (await opened.snapshots.receive(description, content.byteLength, inChunks(content, 4096))).install()
  await opened.log.reset(201)
  await opened.close()
  for (const name of names(disk).filter((each) => each.startsWith('snapshot-')))
    disk.poke(file(name.replace('-3-200-', '-1-300-')), disk.peek(file(name)))
  await t.throwsAsync(open(disk), { code: 'DATA_CORRUPT', message: /ends with entry 300 of an earlier term/ })
  await refetches(t, disk, { term: 3, index: 300 })
})

test('a log that grows while the doctor reads it does not end before a snapshot', async (t) => {
  const { disk } = await written()
  const running = await open(disk)
  const list = disk.list.bind(disk)
  let index = 120
  disk.list = async (name) => {
    await running.log.append([commandEntry(++index, 400, 3)])
    return list(name)
  }
  t.like(await diagnoseDirectory(dir, { disk }), { isInUse: true, verdict: 'healthy' })
  disk.list = list
  await running.close()
})

test('a segment that a running node renames while the doctor reads is not missed: it looks again', async (t) => {
  const { disk } = await written()
  const running = await open(disk)
  await running.log.append([commandEntry(121, 400, 3)])
  const openFile = disk.open.bind(disk)
  let index = 121
  disk.open = async (name, mode) => {
    if (mode === 'read' && path.basename(name).startsWith('open-') && index === 121)
      while (disk.peek(name) !== undefined) await running.log.append([commandEntry(++index, 400, 3)])
    return openFile(name, mode)
  }
  const { verdict, files } = await diagnoseDirectory(dir, { disk })
  t.true(index > 121)
  t.deepEqual([verdict, files.filter(({ isBad }) => isBad)], ['healthy', []])
  await running.close()
})

test('a read that fails only once beside a running node is told: no later look hides it', async (t) => {
  const { disk } = await written()
  await disk.lock(file('dqlite-lock'))
  const openFile = disk.open.bind(disk)
  disk.open = (name, mode) => {
    if (name !== file(closed(disk)[0]!)) return openFile(name, mode)
    disk.open = openFile
    return Promise.reject(systemError(constants.errno.EIO, 'open'))
  }
  t.like(await diagnoseDirectory(dir, { disk }), { isInUse: true, verdict: 'unreadable' })
})

test('one look is enough beside a running node that catches up', async (t) => {
  const { disk } = await written()
  flip(disk, closed(disk)[1]!)
  const running = await open(disk, 1n)
  const isLocked = disk.isLocked.bind(disk)
  let looks = 0
  disk.isLocked = (name) => {
    looks++
    return isLocked(name)
  }
  t.like(await diagnoseDirectory(dir, { disk }), { isInUse: true, verdict: 'catchingUp' })
  t.is(looks, 1)
  await running.close()
})
