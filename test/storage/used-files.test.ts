/** Files that are of no use any more give their room back. */
import test from 'ava'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { usedFiles } from '../support/used-files.js'
import { inVirtualTime, pass } from '../support/virtual-time.js'
import { until } from '../support/wire.js'

test('what is not kept is freed, again and again, and what a reader has open keeps its content', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const files = ['/data/kept', '/data/read', '/data/one', '/data/two']
  for (const file of files) disk.poke(file, Buffer.from(file))
  const reader = await disk.open('/data/read', 'read')
  const used = usedFiles({ disk, dir: '/data', kind: 'old', filesMax: 1, onWarning: (text) => t.fail(text) })
  await used.put(files.slice(0, 3), (file) => file !== '/data/read')
  await until(() => disk.paths().length === 2)
  await used.put(files.slice(3), () => true)
  await until(() => disk.paths().length === 1)
  t.is(disk.peek(used.take()!)?.toString(), '/data/kept')
  t.is(await reader.size(), '/data/read'.length)
  await used.close()
})

test('a file that somebody has deleted before it is freed is no cause for a warning', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const files = ['/data/one', '/data/two']
  for (const file of files) disk.poke(file, Buffer.from(file))
  const warnings: string[] = []
  const used = usedFiles({ disk, dir: '/data', kind: 'old', filesMax: 0, onWarning: (text) => warnings.push(text) })
  await used.put(files, () => {
    disk.poke('/data/tmp-old-1', undefined)
    return true
  })
  await until(() => disk.paths().length === 0)
  await used.close()
  t.deepEqual(warnings, [])
})

const MiB = 1024 * 1024

/** Three files of 3 MiB, none of which is to be kept, on a disk that stands still for ten seconds at the first step. */
async function afterStandstill(fail: (text: string) => void) {
  const disk = new FaultyDisk({ seed: 1 })
  const files = ['/data/one', '/data/two', '/data/three']
  for (const file of files) disk.poke(file, Buffer.alloc(3 * MiB))
  const open = disk.open.bind(disk)
  let stillMs = 10_000
  disk.open = async (name, mode) => {
    const file = await open(name, mode)
    const truncate = file.truncate.bind(file)
    file.truncate = async (size) => {
      await pass(stillMs)
      stillMs = 0
      return truncate(size)
    }
    return file
  }
  const used = usedFiles({ disk, dir: '/data', kind: 'old', filesMax: 0, onWarning: fail })
  await used.put(files, () => true)
  await pass(10_100)
  return { disk, used }
}

test.serial(
  'one step that took long does not put off the others for minutes',
  inVirtualTime(async (t, fail) => {
    const { disk } = await afterStandstill(fail)
    t.is(disk.paths().length, 3)
    await pass(2000)
    t.deepEqual(disk.paths(), [])
  }),
)

test.serial(
  'what waits to be freed is written again, and a full disk gets even the file that is being freed',
  inVirtualTime(async (t, fail) => {
    const { disk, used } = await afterStandstill(fail)
    const taken = [used.take(), used.take(), used.take()]
    t.deepEqual(taken, ['/data/tmp-old-3', '/data/tmp-old-2', undefined])
    t.true(await used.giveUp())
    t.deepEqual(
      disk.paths().map((file) => disk.peek(file)!.length),
      [3 * MiB, 3 * MiB],
    )
    t.false(await used.giveUp())
  }),
)
