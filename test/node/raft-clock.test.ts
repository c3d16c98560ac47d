/** When ticks are told, and how many at once. */
import { mock } from 'node:test'
import test from 'ava'
import { RaftClock } from '../../lib/node/raft-clock.js'

const tickMs = 100

/** A clock of its own, and timers that follow it; `matters`: what Raft would say; `then`: what follows when one is due. */
function clockwork(matters: () => number, then: () => void = () => undefined) {
  mock.timers.reset()
  mock.timers.enable({ apis: ['setTimeout'] })
  const told: string[] = []
  let nowMs = 5000
  const clock = new RaftClock({
    tickMs,
    togetherMax: 5,
    clock: () => nowMs,
    nextTickThatMatters: matters,
    onPassed: (ticks) => told.push(`${ticks} passed`),
    onDue: (ticks, _, { lostTicks: lost }) => {
      told.push(lost === 0 ? `${ticks} due` : `${ticks} due, ${lost} lost`)
      then()
    },
  })
  const pass = (ms: number): void => {
    nowMs += ms
    mock.timers.tick(ms)
  }
  /** Timers stand still as well, and are looked at late. */
  const standStill = (ms: number): void => {
    nowMs += ms
  }
  return { clock, told, pass, standStill }
}

test.serial('while every tick matters each is told in its time', (t) => {
  const { clock, told, pass } = clockwork(() => 1)
  clock.start()
  for (let tick = 0; tick < 3; tick++) pass(tickMs)
  clock.catchUp()
  clock.stop()
  pass(1000)
  t.deepEqual(told, ['1 due', '1 due', '1 due'])
})

test.serial('ticks that change nothing are told together, a few at most', (t) => {
  const { clock, told, pass } = clockwork(() => 12)
  clock.start()
  for (let tick = 0; tick < 10; tick++) pass(tickMs)
  clock.stop()
  t.deepEqual(told, ['5 due', '5 due'])
})

test.serial('whatever happens finds the ticks before it told, and no tick is told twice', (t) => {
  const { clock, told, pass } = clockwork(() => 12)
  clock.start()
  pass(250)
  clock.catchUp()
  clock.catchUp()
  clock.review()
  pass(250)
  clock.stop()
  t.deepEqual(told, ['2 passed', '3 due'])
})

test.serial('a tick that begins to matter is told in its time', (t) => {
  let matters = 12
  const { clock, told, pass } = clockwork(() => matters)
  clock.start()
  pass(250)
  clock.catchUp()
  matters = 1
  clock.review()
  pass(49)
  t.deepEqual(told, ['2 passed'])
  pass(1)
  clock.stop()
  t.deepEqual(told, ['2 passed', '1 due'])
})

test.serial('a process that stood still takes it for one tick', (t) => {
  const { clock, told, pass, standStill } = clockwork(() => 12)
  clock.start()
  standStill(3000)
  pass(500)
  clock.stop()
  t.deepEqual(told, ['1 due, 34 lost'])
})

test.serial('a timer that is early makes no tick shorter', (t) => {
  const { clock, told, standStill } = clockwork(() => 1)
  clock.start()
  for (let tick = 0; tick < 10; tick++) {
    standStill(tickMs - 0.5)
    mock.timers.tick(tickMs)
  }
  clock.stop()
  t.true(told.length > 0 && told.length < 10, `${told.length} ticks in ${10 * tickMs - 5} ms`)
})

test.serial('an event that comes before the late timer leaves the last tick to it', (t) => {
  const { clock, told, standStill } = clockwork(() => 3)
  clock.start()
  standStill(3000)
  clock.catchUp()
  clock.stop()
  t.deepEqual(told, ['2 passed'])
})

test.serial('whoever is told may stop it', (t) => {
  const { clock, told, pass } = clockwork(
    () => 1,
    () => clock.stop(),
  )
  clock.start()
  for (let tick = 0; tick < 3; tick++) pass(tickMs)
  t.deepEqual(told, ['1 due'])
})

test.after.always(() => mock.timers.reset())

test.serial('a tick that is overdue when it comes to matter sets no negative timer, of which Node warns', (t) => {
  let matters = 5
  const { clock, told, pass, standStill } = clockwork(() => matters)
  clock.start()
  standStill(1.5 * tickMs)
  matters = 1
  const timers = mock.method(globalThis, 'setTimeout')
  clock.review()
  timers.mock.restore()
  t.is(timers.mock.calls[0]!.arguments[1], 1)
  pass(1)
  clock.stop()
  t.deepEqual(told, ['1 due'])
})
