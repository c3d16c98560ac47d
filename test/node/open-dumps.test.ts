/** Which dump ends for a new one. What they keep of real databases shows in gateway.test.ts. */
import test from 'ava'
import type { Database, DatabaseImage } from '../../lib/engine/database.js'
import type { Engine } from '../../lib/engine/engine.js'
import { type OpenDump, OpenDumps } from '../../lib/node/open-dumps.js'

function dumpsOf(bytesMax: number, oldPages = 1000) {
  const database = { name: 'app', pages: 10, livePages: 10 + oldPages } as Database
  const dumps = new OpenDumps({ find: () => database } as unknown as Engine, bytesMax)
  const ended: string[] = []
  const begin = (name: string, keptBytes: number, { isDeleted = false } = {}): OpenDump => {
    const dump: OpenDump = {
      database: isDeleted ? ({ name: 'app' } as Database) : database,
      image: { keptBytes, byteLength: 1000 } as DatabaseImage,
      end: () => {
        ended.push(name)
        dumps.remove(dump)
      },
    }
    dumps.add(dump)
    return dump
  }
  return { dumps, begin, ended }
}

test('one whose client reads stays, though it is the oldest; and one that keeps nothing', (t) => {
  const { dumps, begin, ended } = dumpsOf(100)
  const backup = begin('backup', 100)
  begin('harmless', 0)
  begin('deaf', 100)
  begin('also deaf', 100)
  dumps.onTaken(backup)
  begin('new', 0)
  t.deepEqual(ended, ['deaf'])
})

test('none keeps more than the old pages that there are', (t) => {
  const { begin, ended } = dumpsOf(4096, 1)
  for (const name of ['first', 'second', 'third']) begin(name, 1_000_000)
  t.deepEqual(ended, [])
})

test('one of a deleted database keeps all of it', (t) => {
  const { begin, ended } = dumpsOf(999)
  for (const name of ['first', 'second', 'third']) begin(name, 0, { isDeleted: true })
  t.deepEqual(ended, ['first'])
})
