/** How long entries wait for the members that no commit waits for. */
import { mock } from 'node:test'
import test from 'ava'
import { Thrift } from '../../lib/node/thrift.js'

/** A clock of its own, and timers that follow it. */
function clockwork(delayMsMax = 5) {
  mock.timers.reset()
  mock.timers.enable({ apis: ['setTimeout'] })
  const dueAt: number[] = []
  let nowMs = 0
  const thrift = new Thrift({ delayMsMax, bytesMax: 100, clock: () => nowMs, onDue: () => dueAt.push(nowMs) })
  const passTo = (ms: number): void => {
    while (nowMs < ms) {
      nowMs++
      mock.timers.tick(1)
    }
  }
  const waitsAt = (ms: number): boolean => {
    passTo(ms)
    return thrift.mayWait(10)
  }
  return { thrift, dueAt, passTo, waitsAt }
}

test.serial('entries that come seldom never wait, and need no timer', (t) => {
  const { dueAt, waitsAt } = clockwork()
  t.deepEqual([0, 5, 30].map(waitsAt), [false, false, false])
  t.deepEqual(dueAt, [])
})

test.serial('those that follow quickly leave together, once in each period, the last ones too', (t) => {
  const { dueAt, passTo, waitsAt } = clockwork()
  t.deepEqual([0, 1, 4, 6, 9].map(waitsAt), [false, true, true, true, true])
  passTo(50)
  t.deepEqual(dueAt, [5, 10])
})

test.serial('many bytes do not wait, and take along what does', (t) => {
  const { thrift, dueAt, passTo } = clockwork()
  const waits = [60, 60, 40, 99, 1].map((bytes) => thrift.mayWait(bytes))
  t.deepEqual(waits, [false, true, false, true, false])
  passTo(50)
  t.deepEqual(dueAt, [])
})

test.serial('with a delay of 0 nothing waits', (t) => {
  t.deepEqual([0, 0, 1].map(clockwork(0).waitsAt), [false, false, false])
})

test.serial('after a stop nothing is due', (t) => {
  const { thrift, dueAt, passTo, waitsAt } = clockwork()
  t.deepEqual([0, 1].map(waitsAt), [false, true])
  thrift.stop()
  passTo(50)
  t.deepEqual(dueAt, [])
})
