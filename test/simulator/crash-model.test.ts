/** What a power loss may leave, worked out for a disk whose few changes can be counted by hand. */
import test from 'ava'
import { CrashModel, type DiskState } from '../../lib/simulator/crash-model.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'

const shown = (state: DiskState): string =>
  [...state].map(([name, image]) => `${name.slice(1)}=${image.toBuffer().toString()}`).join(' ') || 'nothing'

test('beginnings are all that a disk leaves which keeps the order of changes; the others are left apart from them', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const model = new CrashModel()
  disk.recorder = model
  const write = async (path: string, text: string): Promise<void> => {
    const file = await disk.open(path, 'create')
    await file.write(Buffer.from(text), 0)
  }
  await write('/a', '1')
  await disk.syncDirectory('/')
  await write('/b', '2')
  await disk.rename('/b', '/c')
  const seen = new Set<string>()
  const isNew = (digest: string): boolean => !seen.has(digest) && seen.add(digest) !== undefined
  const beginnings = [...model.beginnings(isNew)].map(shown)
  t.deepEqual(beginnings.sort(), ['a=', 'a=1', 'a=1 b=', 'a=1 b=2', 'a=1 c=2'])
  const variations = [...model.variations(isNew)].map(shown)
  t.true(variations.includes('a= c=2'))
  t.deepEqual(
    variations.filter((state) => beginnings.includes(state)),
    [],
  )
})

test('the last moment before something becomes durable can be looked at', async (t) => {
  const disk = new FaultyDisk({ seed: 1 })
  const model = new CrashModel()
  disk.recorder = model
  const moments: string[][] = []
  model.onSync = () => moments.push([...new Set([...model.beginnings(() => true)].map(shown))].sort())
  const file = await disk.open('/a', 'create')
  await disk.syncDirectory('/')
  await file.write(Buffer.from('1'), 0)
  await file.sync()
  t.deepEqual(moments, [
    ['a=', 'nothing'],
    ['a=', 'a=1'],
  ])
})
