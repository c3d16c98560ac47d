/** Entries that are read back ahead of their applying, from a log whose reads take four turns of the loop. */
import assert from 'node:assert/strict'
import { mock } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import test from 'ava'
import * as fc from 'fast-check'
import { Replay } from '../../lib/node/replay.js'
import type { Entry } from '../../lib/raft/types.js'

const range = (first: number, last: number): number[] => Array.from({ length: last - first + 1 }, (_, i) => first + i)

/** Of 100 committed entries, `evicted` are only on the disk; the others are only in memory. */
function replayOf({
  evicted = 100,
  batch = 1,
  byteLength = 8,
  readMax = 100,
  onRead = (_first: number): void => undefined,
}) {
  const entry = (index: number, hasData: boolean): Entry => ({
    type: 'command',
    index,
    term: 1,
    byteLength,
    data: hasData ? new Uint8Array() : undefined,
  })
  const seen = { read: [] as number[], given: [] as number[], running: 0, mostRunning: 0 }
  const replay = new Replay({
    committedFrom: (first) => range(first, Math.min(100, first + batch - 1)).map((i) => entry(i, i > evicted)),
    async readLog(first, wanted) {
      const last = Math.min(wanted, first + readMax - 1)
      seen.read.push(...range(first, last))
      seen.mostRunning = Math.max(seen.mostRunning, ++seen.running)
      for (let i = 0; i < 4; i++) await turn()
      seen.running--
      onRead(first)
      return range(first, last).map((index) => entry(index, true))
    },
  })
  async function run(asked = batch) {
    while (seen.given.length < evicted) {
      const first = seen.given.length + 1
      const entries = await replay.read(first, Math.min(evicted, first + asked - 1))
      assert(entries.length >= 1 && entries.length <= asked)
      seen.given.push(...entries.map(({ index }) => index))
    }
    return seen
  }
  return { replay, seen, run }
}

test('each evicted entry is read and given once, in order, however they are asked for', async (t) => {
  const upTo = (max: number) => fc.integer({ min: 1, max })
  const property = fc.property(upTo(100), upTo(9), upTo(9), async (evicted, batch, asked) => {
    const { read, given } = await replayOf({ evicted, batch }).run(asked)
    assert.deepEqual([read, given], [range(1, evicted), range(1, evicted)])
  })
  await t.notThrowsAsync(fc.assert(property))
})

test('where the log gives fewer than were asked for ahead, the rest is read when it is due', async (t) => {
  t.deepEqual((await replayOf({ batch: 5, readMax: 3 }).run()).given, range(1, 100))
})

test.serial('six reads overlap; fewer of large entries, and none on a slow disk', async (t) => {
  let nowMs = 0
  const now = mock.method(performance, 'now', () => nowMs)
  t.teardown(() => now.mock.restore())
  t.like(await replayOf({}).run(), { mostRunning: 6 })
  t.like(await replayOf({ byteLength: 4e6 }).run(), { mostRunning: 2 })
  t.like(await replayOf({ onRead: () => void (nowMs += 600) }).run(), { mostRunning: 1 })
})

test('a read that has failed ahead fails when its entries are due, and is not made again', async (t) => {
  const { run, seen } = replayOf({ onRead: (first) => assert(first !== 5, 'damaged') })
  await t.throwsAsync(run(), { message: 'damaged' })
  t.deepEqual([seen.given, seen.read.filter((index) => index === 5)], [range(1, 4), [5]])
})

test('after a leap it goes on from there', async (t) => {
  const { replay } = replayOf({})
  for (const index of [1, 3, 50, 51]) t.like(await replay.read(index, index), [{ index }])
})
