/** The operator's tools when the power goes, or the disk refuses, at any of their steps. */
import { hash } from 'node:crypto'
import path from 'node:path'
import test from 'ava'
import { catchUpFileName, divergedName, encodeCatchUp, encodeMetadata } from '../../lib/codec/data-directory.js'
import { configurationBytes } from '../../lib/codec/log-entry.js'
import { DqliteError } from '../../lib/errors.js'
import { epochOf, type Server } from '../../lib/raft/types.js'
import { CrashModel, type DiskState } from '../../lib/simulator/crash-model.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { recover } from '../../lib/storage/offline.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { repairDirectory } from '../../lib/storage/treatment.js'
import { commandEntry, described } from '../support/entries.js'
import { inChunks, snapshotContent } from '../support/snapshot-content.js'

const dir = '/data'
const ids = [1n, 2n, 3n]
const servers = ids.map((id): Server => ({ id, address: `10.0.0.${id}:9001`, role: 'voter' }))
const open = (disk: FaultyDisk) =>
  openDataDirectory({ dir, disk, autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes: 16 * 1024 })

function diskWith(state: DiskState): FaultyDisk {
  const disk = new FaultyDisk({ seed: 1 })
  for (const [name, image] of state) disk.poke(name, image)
  return disk
}

const copyOf = (disk: FaultyDisk): FaultyDisk =>
  diskWith(new Map(disk.paths().map((name) => [name, disk.contents.get(name)!.current])))

/** Member 1 of three, killed in term 3. */
async function killed(from: 'entry 1' | 'a snapshot' = 'entry 1', commands = 7): Promise<FaultyDisk> {
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await open(disk)
  await opened.mark(1n)
  for (const term of [1, 2, 3]) await opened.metadata.save({ term, votedFor: 2n })
  const configuration = { servers }
  const index = from === 'entry 1' ? 1 : 100
  if (from === 'entry 1') {
    const byteLength = configurationBytes(configuration)
    await opened.log.append([{ type: 'configuration', index, term: 1, configuration, byteLength }])
  } else {
    const content = snapshotContent(3)
    const description = { last: { index, term: 3 }, configuration, configurationIndex: 1 }
    await (await opened.snapshots.receive(description, content.byteLength, inChunks(content, 4096))).install()
    await opened.log.reset(index + 1)
  }
  for (let i = 1; i <= commands; i++) await opened.log.append([commandEntry(index + i, 3000, 3)])
  disk.kill()
  return copyOf(disk)
}

/** In the first file that matches. */
function overwritten(disk: FaultyDisk, name: RegExp, offset: number): FaultyDisk {
  const file = disk.paths().find((each) => name.test(path.basename(each)))!
  disk.poke(file, Buffer.from(disk.peek(file)!).fill(0x5a, offset, offset + 8))
  return disk
}

function without(disk: FaultyDisk, ...names: string[]): FaultyDisk {
  for (const name of names) disk.poke(path.join(dir, name), undefined)
  return disk
}

/** What a power loss at any step of `tool` may leave; then what each of its operations leaves if it fails. */
async function* interrupted(original: FaultyDisk, tool: (disk: FaultyDisk) => Promise<unknown>) {
  const recorded = copyOf(original)
  const model = new CrashModel()
  model.onCrash(recorded.contents)
  recorded.recorder = model
  const digests = new Set<string>()
  const states: DiskState[] = []
  model.onStep = () => states.push(...model.states((digest) => digests.size < digests.add(digest).size))
  await tool(recorded)
  for (const state of states) yield diskWith(state)
  for (const fault of ['EIO', 'ENOSPC'] as const)
    for (let at = 1; at <= recorded.operations; at++) {
      const disk = copyOf(original)
      disk.fault = ({ kind, number }) => (kind !== 'read' && number === at ? fault : undefined)
      await tool(disk).catch((error: unknown) => {
        if (!(error instanceof DqliteError) || error.code !== 'DISK_FAILED') throw error
      })
      disk.fault = undefined
      yield disk
    }
}

/** What a start finds, on a copy; undefined if it is refused. */
async function found(disk: FaultyDisk) {
  const opened = await open(copyOf(disk)).catch((error: unknown) => {
    if (!(error instanceof DqliteError) || !['DATA_CORRUPT', 'DATA_DIVERGED'].includes(error.code)) throw error
  })
  if (opened === undefined) return undefined
  await opened.close()
  const { snapshot, entries, term, votedFor, forgotten } = opened.restored
  const { configuration } = entries.findLast((entry) => entry.type === 'configuration') ?? snapshot ?? {}
  return {
    term,
    votedFor,
    forgotten,
    data: [
      snapshot?.last,
      ...entries.filter(({ type }) => type === 'command').map((entry) => hash('md5', described(entry))),
    ],
    members: configuration?.servers.map(({ id }) => id) ?? [],
    leftOut: ids.filter((id) => opened.leftOut.whyNot(id) !== undefined),
  }
}

const withWholeLog = {
  'an open segment': () => killed(),
  'a torn write': async () => overwritten(await killed('entry 1', 3), /^open-/, 8000),
  'nothing but a snapshot': () => killed('a snapshot', 0),
  'no term and vote': async () => without(await killed(), 'metadata1', 'metadata2'),
  'a damaged vote': async () => overwritten(await killed('a snapshot'), /^metadata1/, 16),
  'a damaged first vote': async () => {
    const disk = overwritten(await killed(), /^metadata2/, 16)
    disk.poke(path.join(dir, 'metadata1'), encodeMetadata({ version: 1, term: 3, votedFor: undefined }))
    return disk
  },
  'an earlier recovery': async () => {
    const disk = await killed()
    await recover(dir, [servers[0]!, servers[2]!], { disk })
    return disk
  },
}

for (const [kind, make] of Object.entries(withWholeLog))
  test(`an interrupted recovery of a directory with ${kind} is whole or none, and can be repeated`, async (t) => {
    const tool = (disk: FaultyDisk) => recover(dir, servers.slice(0, 2), { disk })
    const original = await make()
    const before = await found(original)
    const whole = copyOf(original)
    await tool(whole)
    const { term, ...after } = (await found(whole))!
    t.like(after, { members: [1n, 2n], leftOut: [3n], ...(before && { data: before.data }) })
    for await (const disk of interrupted(original, tool)) {
      const files = disk.paths().join(' ')
      const now = await found(disk)
      if (now === undefined) t.is(before, undefined, files)
      else if (!now.members.includes(3n)) t.deepEqual(now, { ...after, term }, files)
      else if (now.term < term) t.deepEqual(now, before, files)
      // A later term does no harm.
      else t.deepEqual(now, { ...after, term, members: before?.members ?? ids, leftOut: before?.leftOut ?? [] }, files)
      if (now?.term === term && now.members.includes(3n))
        t.like(await diagnoseDirectory(dir, { disk }), { verdict: 'recoverAgain' }, files)

      await tool(disk)
      disk.crash()
      const { term: later, ...again } = (await found(disk))!
      t.deepEqual(again, after, files)
      t.true(epochOf(later) >= epochOf(term), files)
      t.like(await diagnoseDirectory(dir, { disk }), { verdict: 'healthy' }, files)
    }
  })

/** Its member has stopped at that entry. */
async function diverged(index: number, from?: 'a snapshot'): Promise<FaultyDisk> {
  const disk = await killed(from, 12)
  disk.poke(path.join(dir, divergedName(index)), Buffer.alloc(0))
  return disk
}

for (const [where, index, from] of [
  ['amid a segment', 4],
  ['in the open segment', 13],
  ['right behind a snapshot', 101, 'a snapshot'],
] as const)
  test(`an interrupted recovery of a member that has diverged ${where} keeps all before that, and can be repeated`, async (t) => {
    const tool = (disk: FaultyDisk) => recover(dir, servers.slice(0, 2), { disk, isForced: true })
    const original = await diverged(index, from)
    const { data } = (await found(await killed(from, index - (from === undefined ? 2 : 101))))!
    const last = from === undefined ? 13 : 112
    t.is(await found(original), undefined)
    for await (const disk of interrupted(original, tool)) {
      const files = disk.paths().join(' ')
      const now = await found(disk)
      if (now !== undefined) t.deepEqual(now.data, data, files)
      // Among its old members it must not pass for one that has all which it has acknowledged.
      if (now?.members.includes(3n) === true) t.true(now.forgotten?.index === last && now.forgotten.term >= 3, files)
      await tool(disk)
      disk.crash()
      t.like(await found(disk), { data, members: [1n, 2n], leftOut: [3n] }, files)
      t.is((await found(disk))!.data.length, data.length, files)
      t.like(await diagnoseDirectory(dir, { disk }), { verdict: 'healthy' }, files)
    }
  })

test('that of one that was fetching its log, interrupted twice, is not taken for a repair', async (t) => {
  const tool = (disk: FaultyDisk) => recover(dir, servers.slice(0, 2), { disk, isForced: true })
  const disk = await diverged(9)
  disk.poke(path.join(dir, catchUpFileName), encodeCatchUp({ term: 3, index: Infinity }, crc32))
  disk.fault = ({ kind, path: file }) => (kind === 'unlink' && file.includes('diverged') ? 'EIO' : undefined)
  await t.throwsAsync(tool(disk), { code: 'DISK_FAILED' })
  for await (const again of interrupted(disk, tool)) await t.notThrowsAsync(tool(again), again.paths().join(' '))
})

test('the mark of an entry that is gone, or in a snapshot, keeps nobody from starting, and goes', async (t) => {
  for (const index of [100, 113]) {
    const disk = await diverged(index, 'a snapshot')
    await (await open(disk)).close()
    t.false(disk.paths().some((name) => name.includes('diverged')))
  }
})

const { 'an earlier recovery': _healthy, ...toRepair } = {
  ...withWholeLog,
  'a damaged segment': async () => overwritten(await killed(), /^0/, 8000),
  'a damaged snapshot': async () => overwritten(await killed('a snapshot'), /^snapshot/, 40),
  'an entry that was written on other data': () => diverged(9),
}

for (const [kind, make] of Object.entries(toRepair))
  test(`an interrupted repair of a directory with ${kind} forgets nothing, and can be repeated`, async (t) => {
    const tool = (disk: FaultyDisk) => repairDirectory(dir, { disk })
    const original = await make()
    const before = await found(original)
    const whole = copyOf(original)
    await tool(whole)
    const after = (await found(whole))!
    const { verdict } = await diagnoseDirectory(dir, { disk: whole })
    const check = (now: typeof before, files: string): void => {
      if (after.forgotten === undefined) return void t.deepEqual(now, before ?? after, files)
      // Any beginning of the log may stay, and the bound may rise (decision 14).
      t.like(now, { term: 3, votedFor: 2n, forgotten: { term: 3 } }, files)
      t.true(now!.forgotten!.index >= after.forgotten.index, files)
    }
    for await (const disk of interrupted(original, tool)) {
      const files = disk.paths().join(' ')
      const now = await found(disk)
      if (now !== undefined || before !== undefined) check(now, files)

      await tool(disk)
      t.like(await diagnoseDirectory(dir, { disk }), { verdict }, files)
      check(await found(disk), files)
    }
  })

test('after an interrupted repair of a member that has diverged no start, and no other repair, keeps its data', async (t) => {
  const tool = (disk: FaultyDisk) => repairDirectory(dir, { disk })
  for (const original of [await diverged(9), await diverged(109, 'a snapshot')])
    for await (const disk of interrupted(original, tool)) {
      const files = disk.paths().join(' ')
      t.deepEqual((await found(disk))?.data ?? [undefined], [undefined], files)
      await tool(disk)
      t.deepEqual((await found(disk))!.data, [undefined], files)
    }
})

test('a last copy whose recovery was interrupted is not set aside, to be fetched from those who wait for it', async (t) => {
  const tool = (disk: FaultyDisk) => recover(dir, servers, { disk, isForced: true })
  const original = await killed('a snapshot')
  original.poke(
    original.paths().find((name) => name.endsWith('.meta'))!,
    undefined,
  )
  const { verdict } = await diagnoseDirectory(dir, { disk: original })
  const verdicts = new Set([verdict])
  for await (const disk of interrupted(original, tool)) verdicts.add((await diagnoseDirectory(dir, { disk })).verdict)
  t.false(verdicts.has('refetch'))
  t.true(verdicts.has('onlyCopy'))
})

test('a repair that could not read says so, though the next read succeeds', async (t) => {
  const disk = await killed()
  let reads = 0
  disk.fault = ({ kind }) => void (reads += Number(kind === 'read'))
  await diagnoseDirectory(dir, { disk })
  // It looks twice, the second time under the lock.
  for (let at = reads; at < 2 * reads; at++) {
    const copy = copyOf(disk)
    let left = at
    copy.fault = ({ kind }) => (kind === 'read' && left-- === 0 ? 'EIO' : undefined)
    await t.throwsAsync(repairDirectory(dir, { disk: copy }), { message: /EIO/ })
  }
})

test('a repair that fails on its way says that it has begun', async (t) => {
  const disk = await killed()
  disk.fault = ({ kind }) => (kind === 'rename' ? 'EIO' : undefined)
  await t.throwsAsync(repairDirectory(dir, { disk }), { message: /EIO.*; a part of the repair may be done/ })
})

test('the mark of an interrupted recovery does not pass for litter', async (t) => {
  const disk = await killed()
  await (await disk.open(`${dir}/tmp-recovering`, 'create')).close()
  t.is(await repairDirectory(dir, { disk }), undefined)
  const { files, verdict } = await diagnoseDirectory(dir, { disk })
  t.is(verdict, 'recoverAgain')
  t.regex(files.find(({ file }) => file === 'tmp-recovering')!.means, /recover was interrupted/)
})

test('who waits for lost entries is not told to start after an interrupted recovery', async (t) => {
  const disk = await toRepair['a damaged segment']()
  await repairDirectory(dir, { disk })
  t.like(await diagnoseDirectory(dir, { disk }), { verdict: 'catchingUp' })
  await (await disk.open(`${dir}/tmp-recovering`, 'create')).close()
  t.regex((await diagnoseDirectory(dir, { disk })).advice, /run it again.*Do not start it/)
})

test('a repair tells what it cuts off, and that no copy of it could be kept', async (t) => {
  const warningsOf = async (isFull: boolean): Promise<string> => {
    const disk = await withWholeLog['a torn write']()
    if (isFull)
      disk.fault = ({ kind, path: file }) => (kind === 'create' && file.includes('corrupt') ? 'ENOSPC' : undefined)
    const warnings: string[] = []
    await repairDirectory(dir, { disk, onWarning: (text) => warnings.push(text) })
    return warnings.join('\n')
  }
  t.regex(await warningsOf(false), /open-\d/)
  t.regex(await warningsOf(true), /ENOSPC/)
})
