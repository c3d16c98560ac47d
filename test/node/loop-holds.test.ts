/** When the holds of an event loop make its member busy, make it give up its leadership, and are warned of. */
import test from 'ava'
import { LoopHolds } from '../../lib/node/loop-holds.js'

const tickMs = 50

function watched() {
  const [busy, warnings]: [boolean[], string[]] = [[], []]
  const holds = new LoopHolds({
    limits: { electionTimeoutMs: 3000 },
    onBusy: (isBusy) => busy.push(isBusy),
    onWarning: (text) => warnings.push(text),
  })
  let nowMs = 0
  holds.onTick(nowMs, 0, true)
  const tick = (times: number, lateMs: number, leads = true): void => {
    for (let i = 0; i < times; i++) holds.onTick((nowMs += tickMs + lateMs), lateMs, leads)
  }
  return { holds, busy, warnings, tick }
}

test('one hold, however long, and any number of short ones make nobody busy', (t) => {
  const { holds, busy, tick } = watched()
  tick(1, 3_600_000)
  tick(1000, 250)
  t.deepEqual([busy, holds.areConstant], [[], false])
})

test('holds that follow each other make a member busy first, and then are constant until one tick is in time', (t) => {
  const { holds, busy, tick } = watched()
  tick(3, 1000)
  t.deepEqual([busy, holds.areConstant], [[true], false])
  tick(100, 1000)
  t.true(holds.areConstant)
  tick(1, 0)
  t.deepEqual([busy, holds.areConstant], [[true], false])
  tick(7500 / tickMs - 1, 0) // however long they have lasted
  t.deepEqual(busy, [true, false])
})

test('holds with as much free time between them do not add up', (t) => {
  const { busy, tick } = watched()
  for (let i = 0; i < 100; i++) {
    tick(1, 1000)
    tick(1000 / tickMs, 0)
  }
  t.deepEqual(busy, [])
})

test('a loss of leadership is put down to a hold only if that was long enough, and just before', (t) => {
  const warningsOf = (lateMs: number, ticksBetween: number): string[] => {
    const { warnings, tick } = watched()
    tick(1, lateMs)
    tick(ticksBetween, 0)
    tick(2, 0, false)
    return warnings
  }
  t.regex(warningsOf(4000, 1).join('\n'), /^this member has lost its leadership .* up to 4050 ms[^\n]*$/)
  t.deepEqual([warningsOf(2000, 1), warningsOf(4000, 100)], [[], []])
})
