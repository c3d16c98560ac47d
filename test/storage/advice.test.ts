/** The commands of a refused start, given to a shell: what is whole stays, and what is lost is what was said. */
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { clusterMarkName } from '../../lib/codec/data-directory.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { listingOf } from '../../lib/storage/listing.js'
import { recover } from '../../lib/storage/offline.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { configuration, described, entriesBetween } from '../support/entries.js'
import { inChunks, noLog, snapshotContent } from '../support/snapshot-content.js'
import { temporaryDirectory } from '../support/temporary.js'

const options = { autoRecovery: true, logCacheBytesMax: 1 << 20, segmentBytes: 16 * 1024 }
const entryBytes = 400
const batchBytes = 32 + entryBytes

/** A stopped member with a batch for each entry, in segments that begin with 1, 39, 76, 113 and so on. */
async function stopped(t: ExecutionContext, { last = 150, snapshots = [] as number[], compactTo = 0 } = {}) {
  const home = temporaryDirectory(t)
  const dir = path.join(home, "it's mine")
  const disk = new FaultyDisk({ seed: 1 })
  const opened = await openDataDirectory({ ...options, dir, disk })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  const entries = entriesBetween(1, last, entryBytes)
  for (const entry of entries) await opened.log.append([entry])
  for (const index of snapshots) {
    const content = snapshotContent(4, index)
    const description = { last: { index, term: 1 }, configuration, configurationIndex: 1 }
    await opened.snapshots.take(description, content.byteLength, inChunks(content, 4096), noLog)
  }
  if (compactTo > 0) await opened.log.compact(compactTo)
  await opened.close()
  fs.mkdirSync(dir)
  for (const file of disk.paths()) fs.writeFileSync(file, disk.peek(file)!)

  const { closed, contents } = listingOf(fs.readdirSync(dir))
  const segmentOf = (index: number) => closed.find((each) => each.last >= index)!
  const refusal = async (): Promise<string> => (await t.throwsAsync(openDataDirectory({ ...options, dir }))).message
  return {
    dir,
    refusal,
    segment: (index: number) => path.join(dir, segmentOf(index).name),
    snapshot: (index: number) => path.join(dir, [...contents].find(([, name]) => name.index === index)![0]),
    /** That byte of its batch. */
    damage(index: number, byte = 100): void {
      flip(this.segment(index), byte - (segmentOf(index).last - index + 1) * batchBytes)
    },
    /** As C dqlite leaves it when it is killed: without the marks of decision 26. */
    leaveOpen(index: number): string {
      const [bytes, file] = [fs.readFileSync(this.segment(index)), path.join(dir, 'open-1')]
      for (let at = 8; at < bytes.byteLength; at += batchBytes)
        bytes.fill(0, at + 25, at + 28).writeUInt32LE(crc32(bytes, at + 8, at + 32, 0), at)
      fs.writeFileSync(file, bytes)
      fs.rmSync(this.segment(index))
      return file
    },
    async follow(advice: RegExp): Promise<void> {
      const text = await refusal()
      t.regex(text, advice)
      const run = () => execFileSync('sh', ['-c', commandIn(text)], { stdio: 'pipe' })
      const before = contentsOf(home)
      run()
      t.throws(run, { message: /exists/ })
      t.deepEqual(fs.readdirSync(home), [path.basename(dir)], 'it may be a volume, with no room beside it')
      const after = contentsOf(home)
      t.true(
        before.every((bytes) => after.includes(bytes)),
        'every file is kept as it was',
      )
    },
    async startsWith(first: number, end: number): Promise<void> {
      const again = await openDataDirectory({ ...options, dir })
      await again.close()
      t.is(again.log.lastIndex, end)
      t.deepEqual(again.restored.entries.map(described), entries.slice(first - 1, end).map(described))
    },
  }
}

/** With the full stop. */
const commandIn = (text: string): string => /mkdir .* echo done\./.exec(text)![0]

const contentsOf = (home: string): string[] =>
  fs
    .readdirSync(home, { recursive: true, encoding: 'utf8' })
    .map((name) => path.join(home, name))
    .flatMap((file) => (fs.statSync(file).isFile() ? [fs.readFileSync(file, 'latin1')] : []))

/** Below 0: from the end. */
function flip(file: string, offset: number): void {
  const bytes = fs.readFileSync(file)
  bytes[offset < 0 ? bytes.byteLength + offset : offset]! ^= 0x10
  fs.writeFileSync(file, bytes)
}

for (const [last, index] of [
  [20, 20],
  [150, 2],
  [150, 39],
  [150, 60],
  [800, 39],
  [800, 60],
] as const)
  test(`damage to entry ${index} of ${last} costs none before it`, async (t) => {
    const member = await stopped(t, { last })
    member.damage(index)
    await member.follow(new RegExp(`Entries from ${index} on`))
    await member.startsWith(1, index - 1)
  })

for (const [where, byte] of [
  ['header', 9],
  ['data', 100],
] as const)
  test(`damage to the ${where} of entries that the snapshot holds costs nothing`, async (t) => {
    const member = await stopped(t, { snapshots: [60] })
    member.damage(45, byte)
    member.damage(59, byte)
    await member.follow(
      where === 'header' ? /Unless its end is missing too, this loses none/ : /whole, and this loses none/,
    )
    await member.startsWith(60, 150)
  })

test('damage before the end of the snapshot and behind it leaves the snapshot', async (t) => {
  const member = await stopped(t, { snapshots: [60] })
  member.damage(45)
  member.damage(70)
  await member.follow(/Entries from 61 on/)
  await member.startsWith(61, 60)
})

test('damage beside the entries of a segment costs nothing, also a second time', async (t) => {
  const member = await stopped(t)
  flip(member.segment(39), 5)
  await member.follow(/loses none/)
  fs.appendFileSync(member.segment(39), Buffer.alloc(4096))
  await member.follow(/loses none/)
  await member.startsWith(1, 150)
})

test('entries are not counted back from an end that is missing', async (t) => {
  const member = await stopped(t, { snapshots: [60] })
  member.damage(45)
  fs.truncateSync(member.segment(45), 8 + 30 * batchBytes)
  await member.follow(/Entries from 61 on/)
})

test('after a command that could not move an open segment the start is still refused for the same damage', async (t) => {
  const member = await stopped(t, { last: 76 })
  fs.renameSync(member.segment(76), path.join(member.dir, 'open-1')) // with one write it does not say where it belongs
  member.damage(39)
  const withoutRoom = 'mv() { for each; do case $each in */) ;; *open-1) return 1 ;; *) rm "$each" ;; esac; done; }'
  const command = commandIn(await member.refusal())
  t.throws(() => execFileSync('sh', ['-c', `${withoutRoom}; ${command}`]))
  await member.follow(/Entries from 39 on/)
  await member.startsWith(1, 38)
})

test('nobody is advised to go on with nothing', async (t) => {
  const member = await stopped(t)
  flip(member.segment(1), 50)
  t.regex(await member.refusal(), /in an empty directory and restore a backup\.$/)
})

test('a damaged snapshot leads to the one before, with the log if that goes on from there', async (t) => {
  const compacted = await stopped(t, { snapshots: [20, 100], compactTo: 90 })
  flip(compacted.snapshot(100), 40)
  await compacted.follow(/without the entries from 21 on/)
  await compacted.startsWith(21, 20)

  const whole = await stopped(t, { snapshots: [20, 100] })
  flip(whole.snapshot(100), 40)
  whole.damage(140)
  await whole.follow(/only what the log has/)
  await whole.follow(/Entries from 140 on/)
  await whole.startsWith(1, 139)
})

for (const last of [120, 149])
  test(`an open segment of C dqlite, up to entry ${last}, is not taken for a lost one that ends with a snapshot`, async (t) => {
    const member = await stopped(t, { last, snapshots: [112] })
    member.leaveOpen(113)
    t.regex((await diagnoseDirectory(member.dir)).advice, /open-1 does not say with which entry it begins/)
    fs.rmSync(member.segment(112))
    await member.follow(/^open-1 .* from 76 to 112\..* Entries from 113 on/)
    await member.startsWith(113, 112)
  })

test('nor is it when that snapshot is damaged and given up', async (t) => {
  const member = await stopped(t, { last: 149, snapshots: [112] })
  member.leaveOpen(113)
  fs.rmSync(member.segment(112))
  flip(member.snapshot(112), 40)
  await member.follow(/without the entries from 76 on/)
  await member.startsWith(1, 75)
})

for (const byte of [0, 0xee])
  test(`an open segment whose first word has become bytes of ${byte} loses nothing`, async (t) => {
    const member = await stopped(t, { last: 149 })
    fs.writeFileSync(member.leaveOpen(113), Buffer.alloc(8, byte), { flag: 'r+' })
    await member.follow(/loses none/)
    await member.startsWith(1, 149)
  })

test('with damage behind that word the loss is named', async (t) => {
  const member = await stopped(t, { last: 149 })
  member.damage(130)
  flip(member.leaveOpen(113), 5)
  await member.follow(/Entries from 130 on/)
  await member.startsWith(1, 129)
})

test('nobody is told to move away the segment whose name numbers the open one', async (t) => {
  const member = await stopped(t, { last: 149, snapshots: [112] })
  member.leaveOpen(113)
  member.damage(100)
  await t.throwsAsync(openDataDirectory({ ...options, dir: member.dir, autoRecovery: false }), {
    message: /which sets it aside\.$/,
  })
  await member.startsWith(113, 149)
})

test('half a snapshot does not hide the way out of damage behind it', async (t) => {
  const member = await stopped(t, { snapshots: [100] })
  fs.rmSync(member.snapshot(100))
  member.damage(140)
  await member.follow(/it is missing/)
  await member.follow(/Entries from 140 on/)
  await member.startsWith(1, 139)
})

test('a remedy for one file is not said to cost nothing while another is damaged', async (t) => {
  const member = await stopped(t)
  flip(member.segment(39), 5)
  t.regex((await diagnoseDirectory(member.dir)).advice, /costs nothing here\. Before you give up/)
  member.damage(140)
  t.regex(
    (await diagnoseDirectory(member.dir)).advice,
    /149 is damaged too, which may cost entries\. Before you give up/,
  )
})

test('an only voter is not told to join again while a .meta still names the members', async (t) => {
  const member = await stopped(t, { snapshots: [100], compactTo: 90 })
  flip(member.snapshot(100), 40)
  t.like(await diagnoseDirectory(member.dir), { verdict: 'membersUnknown', repair: undefined })
})

const alone = [{ id: 7n, address: '127.0.0.1:7', role: 'voter' }] as const

for (const [how, spoil] of [
  ['missing', fs.rmSync],
  ['damaged', (file: string) => flip(file, 20)],
] as const)
  test(`a recovery by force does without a .meta that is ${how}, but not without the content`, async (t) => {
    const { dir, segment, snapshot, refusal } = await stopped(t, { snapshots: [100], compactTo: 90 })
    spoil(`${snapshot(100)}.meta`)
    t.regex(await refusal(), /dqlite recover --force/)
    const before = contentsOf(path.dirname(dir))
    await t.throwsAsync(recover(dir, alone), { code: 'DATA_CORRUPT' })
    flip(snapshot(100), 40)
    await t.throwsAsync(recover(dir, alone, { isForced: true }), { code: 'DATA_CORRUPT' })
    flip(snapshot(100), 40)
    flip(segment(140), 100)
    await t.throwsAsync(recover(dir, alone, { isForced: true }), { message: /Entries from 113 on/ })
    flip(segment(140), 100)
    t.deepEqual(contentsOf(path.dirname(dir)), before)
    t.like(await recover(dir, alone, { isForced: true }), { index: 151 })
    const opened = await openDataDirectory({ ...options, dir })
    await opened.close()
    t.like(opened.restored.snapshot, { last: { index: 100 }, configuration: { servers: alone } })
  })

test('files of two clusters are not recovered', async (t) => {
  const { dir } = await stopped(t)
  for (const id of [1, 2]) fs.writeFileSync(path.join(dir, clusterMarkName(id)), '')
  await t.throwsAsync(recover(dir, alone), { message: /marks of several clusters/ })
})
