/** Files that are of no use any more give their room back. */
import test from 'ava'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { UsedFiles } from '../../lib/storage/used-files.js'
import { until } from '../support/wire.js'

test('what is not kept is freed, again and again, and what a reader has open keeps its content', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const files = ['/data/kept', '/data/read', '/data/one', '/data/two']
  for (const file of files) disk.poke(file, Buffer.from(file))
  const reader = await disk.open('/data/read', 'read')
  const used = new UsedFiles({ disk, dir: '/data', kind: 'old', filesMax: 1, onWarning: (text) => t.fail(text) })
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
  const used = new UsedFiles({ disk, dir: '/data', kind: 'old', filesMax: 0, onWarning: (text) => warnings.push(text) })
  await used.put(files, () => {
    disk.poke('/data/tmp-old-1', undefined)
    return true
  })
  await until(() => disk.paths().length === 0)
  await used.close()
  t.deepEqual(warnings, [])
})
