/** What a disk has refused for a while is done when it no longer does: a data directory in virtual time. */
import test from 'ava'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { Leftovers, leftoversPauseMs } from '../../lib/storage/leftovers.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { configuration, configurationEntry, entriesBetween } from '../support/entries.js'
import { inChunks, noLog, snapshotContent } from '../support/snapshot-content.js'
import { inVirtualTime, pass } from '../support/virtual-time.js'

const dir = '/data'
const content = snapshotContent(4)
const at = (index: number) => ({ last: { index, term: 1 }, configuration, configurationIndex: 1 })

async function open(fault?: FaultyDisk['fault']) {
  const [disk, warnings] = [new FaultyDisk({ seed: 1, monotonicMs: () => 1000 }), [] as string[]]
  disk.fault = fault
  const sizes = { logCacheBytesMax: 1 << 20, segmentBytes: 16384, reserveBytes: 16384 }
  const opened = await openDataDirectory({
    dir,
    disk,
    autoRecovery: true,
    ...sizes,
    onWarning: (text) => warnings.push(text),
  })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append([configurationEntry(1), ...entriesBetween(2, 10)])
  const take = (index: number) => opened.snapshots.take(at(index), content.byteLength, inChunks(content, 4096), noLog)
  const named = (pattern: RegExp): string[] => disk.paths().filter((name) => pattern.test(name))
  return { disk, opened, warnings, take, named }
}

type Opened = Awaited<ReturnType<typeof open>>

/** Every call that needs room on a file system that copies on write, from the first one of this kind on such a file. */
function fullFrom({ disk }: Opened, first: string, file: RegExp): void {
  let isFull = false
  disk.fault = ({ kind, path }) => {
    isFull ||= kind === first && file.test(path)
    return isFull && ['write', 'create', 'rename', 'unlink'].includes(kind) ? 'ENOSPC' : undefined
  }
}

for (const [first, file] of [
  ['write', /snapshot-content/],
  ['write', /\.meta$/],
  ['rename', /\.meta$/],
] as const)
  test.serial(
    `what a snapshot leaves that has failed to ${first} ${file.source} goes when it can`,
    inVirtualTime(async (t) => {
      const setting = await open()
      const { disk, opened, take, named } = setting
      fullFrom(setting, first, file)
      await t.throwsAsync(take(5))
      await pass(2 * leftoversPauseMs)
      t.notDeepEqual(named(/snapshot/), [])
      disk.fault = undefined
      // Of the same entry, in the same millisecond: it is not what is deleted.
      await take(5)
      await pass(leftoversPauseMs)
      t.deepEqual([named(/tmp-.*snapshot/), named(/snapshot/).length], [[], 2])
      await opened.close()
    }),
  )

for (const calls of [['unlink'], ['rename'], ['rename', 'unlink']])
  test.serial(
    `an old snapshot whose ${calls.join(' and ')} has failed goes without a later one`,
    inVirtualTime(async (t) => {
      const { disk, opened, warnings, take, named } = await open()
      for (const index of [2, 3]) await take(index)
      disk.fault = ({ kind, path }) => (calls.includes(kind) && /snapshot-1-2-/.test(path) ? 'ENOSPC' : undefined)
      await take(4)
      t.regex(warnings.join(), /delete an old snapshot/)
      disk.fault = undefined
      await pass(leftoversPauseMs)
      t.deepEqual([named(/snapshot-1-2-/), named(/snapshot/).length], [[], 4])
      await opened.close()
    }),
  )

test.serial(
  'an old snapshot that has lost its name, but not for sure, is deleted and not written again',
  inVirtualTime(async (t) => {
    const { disk, opened, take, named } = await open()
    for (const index of [2, 3]) await take(index)
    disk.fault = ({ kind }) => (kind === 'syncDirectory' && named(/tmp-old/).length > 0 ? 'EIO' : undefined)
    await take(4)
    t.deepEqual([named(/tmp-old/), named(/snapshot/).length], [[], 4])
    await opened.close()
  }),
)

test.serial(
  'a file stays if the one before it may come back after a power loss, and nobody asks for that sync again',
  inVirtualTime(async (t) => {
    const [disk, warnings] = [new FaultyDisk({ seed: 1 }), [] as string[]]
    const leftovers = new Leftovers({ disk, dir, onWarning: (text) => warnings.push(text) })
    const files = ['/data/first', '/data/second']
    for (const file of files) disk.poke(file, Buffer.alloc(1))
    disk.fault = ({ kind }) => (kind === 'syncDirectory' ? 'EIO' : undefined)
    await leftovers.discard(...files)
    disk.fault = undefined
    await pass(2 * leftoversPauseMs)
    t.deepEqual(disk.paths(), ['/data/second'])
    t.regex(warnings.join('\n'), /^cannot delete second before the next start: .*$/)
  }),
)

test.serial(
  'a received snapshot that cannot be deleted is one warning, and goes as soon as its room is wanted',
  inVirtualTime(async (t) => {
    const { disk, opened, warnings, named } = await open()
    const received = await opened.snapshots.receive(at(20), content.byteLength, inChunks(content, 4096))
    disk.fault = ({ kind }) => (kind === 'unlink' ? 'EIO' : undefined)
    await received.discard()
    await pass(3 * leftoversPauseMs)
    t.regex(warnings.join('\n'), /^cannot delete tmp-snapshot-content-1: .*$/)
    disk.fault = undefined
    t.true(await opened.room.relieve({ withReserve: false }))
    t.deepEqual(named(/snapshot/), [])
    await opened.close()
  }),
)

test.serial(
  'after a close nothing is deleted: the names are those of the next start',
  inVirtualTime(async (t) => {
    const disk = new FaultyDisk({ seed: 1 })
    const leftovers = new Leftovers({ disk, dir, onWarning: () => undefined })
    disk.poke('/data/tmp-one', Buffer.alloc(1))
    disk.fault = () => 'ENOSPC'
    await leftovers.discard('/data/tmp-one')
    await leftovers.close()
    disk.fault = undefined
    await pass(2 * leftoversPauseMs)
    t.deepEqual([await leftovers.sweep(), disk.paths()], [false, ['/data/tmp-one']])
  }),
)

test.serial(
  'a reserve that has failed, and not for room, is one warning, and is made later',
  inVirtualTime(async (t) => {
    const { disk, opened, warnings, named } = await open(({ path }) => (path.endsWith('reserve') ? 'EIO' : undefined))
    await pass(200_000)
    t.deepEqual([named(/reserve/), warnings.length], [[], 1])
    disk.fault = undefined
    await pass(60_000)
    t.deepEqual(named(/reserve/), ['/data/tmp-reserve'])
    await opened.close()
  }, 5),
)
