import test, { type ExecutionContext } from 'ava'
import { collectYoungBy, Reclaimer } from '../../lib/engine/reclaimer.js'

const MiB = 1024 * 1024

/** Time is the test's own, and so is the collector: one test at a time. */
function takeTime(t: ExecutionContext, clock = { nowMs: 0 }): (() => void)[] {
  const timers: (() => void)[] = []
  const { setTimeout, gc } = globalThis
  t.teardown(() => Object.assign(globalThis, { setTimeout, gc }))
  t.teardown(() => collectYoungBy(undefined))
  performance.now = () => clock.nowMs
  t.teardown(() => Reflect.deleteProperty(performance, 'now'))
  const timer = { unref: () => timer }
  globalThis.setTimeout = ((run: () => void) => {
    timers.push(run)
    return timer
  }) as never
  return timers
}

test.serial('memory is given back once, after much was moved and when next to nothing moves any more', (t) => {
  const timers = takeTime(t)
  globalThis.gc = (() => t.fail("an application's collector is its own")) as never
  let trims = 0
  const reclaimer = new Reclaimer(() => (trims += 1))
  for (let i = 0; i < 255; i++) reclaimer.moved(MiB / 16)
  t.is(timers.length, 0)
  reclaimer.moved(MiB / 16)
  t.is(timers.length, 1)
  // Never a quiet second.
  for (let second = 0; second < 3; second++) {
    reclaimer.moved(MiB / 16)
    t.is(timers.length, 1)
    timers.pop()!()
    t.is(trims, 0)
  }
  reclaimer.moved(MiB / 16 - 1)
  timers.pop()!()
  t.is(trims, 1)
  reclaimer.moved(MiB)
  t.is(timers.length, 0)
  reclaimer.stop()
  reclaimer.moved(20 * MiB)
  t.is(timers.length, 0)
})

test.serial('writes that go on are no obstacle if they are far fewer than before, and no reason if not', (t) => {
  const timers = takeTime(t)
  let trims = 0
  const reclaimer = new Reclaimer(() => (trims += 1))
  const trimsAfter = (seconds: number, mebibytesPerSecond: number): number => {
    for (let second = 0; second < seconds; second++) {
      const look = timers.pop()
      for (let i = 0; i < 16 * mebibytesPerSecond; i++) reclaimer.moved(MiB / 16)
      look?.()
    }
    return trims
  }
  t.deepEqual([trimsAfter(100, 1), trimsAfter(5, 20), trimsAfter(5, 3), trimsAfter(100, 1)], [0, 0, 0, 1])
  reclaimer.moved(50 * MiB)
  t.is(trimsAfter(100, 1), 2)
  for (let i = 0; i < 300; i++) reclaimer.onOpened()
  for (let i = 0; i < 300; i++) reclaimer.onClosed()
  t.is(trimsAfter(100, 1), 3)
})

test.serial(
  'where there is a collector the young buffers are collected first, and given back once they are free',
  (t) => {
    const timers = takeTime(t)
    const did: string[] = []
    collectYoungBy(((options: { type: string }) => did.push(options.type)) as never)
    const reclaimer = new Reclaimer(() => did.push('trim'))
    for (let i = 0; i < 16; i++) reclaimer.moved(MiB)
    did.length = 0
    timers.pop()!()
    t.deepEqual(did, ['minor'])
    // Buffers that came after the collection need another one.
    reclaimer.moved(MiB / 8)
    timers.pop()!()
    t.deepEqual(did, ['minor'])
    timers.pop()!()
    timers.pop()!()
    t.deepEqual(did, ['minor', 'minor', 'trim'])
    t.is(timers.length, 0)
  },
)

test.serial(
  'young buffers are collected after 2 MiB where they come slowly, and after 8 where they come quickly',
  (t) => {
    const clock = { nowMs: 0 }
    takeTime(t, clock)
    let movedMiB = 0
    const collectedAtMiB: number[] = []
    collectYoungBy((() => collectedAtMiB.push(movedMiB)) as never)
    const reclaimer = new Reclaimer(() => undefined)
    for (const [msPerMiB, count] of [
      [100, 6],
      [20, 8],
      [1, 16],
    ] as const)
      for (let i = 0; i < count; i++) {
        clock.nowMs += msPerMiB
        movedMiB++
        reclaimer.moved(MiB)
      }
    t.deepEqual(collectedAtMiB, [2, 4, 6, 10, 14, 22, 30])
  },
)

test.serial('large buffers bring no collection about, and put off that of small ones while V8 may be marking', (t) => {
  const clock = { nowMs: 0 }
  takeTime(t, clock)
  const collectedAtMs: number[] = []
  collectYoungBy((() => collectedAtMs.push(clock.nowMs)) as never)
  const reclaimer = new Reclaimer(() => undefined)
  const move = (atMs: number, ...pieces: number[]): void => {
    clock.nowMs = atMs
    for (const mebibytes of pieces) reclaimer.moved(mebibytes * MiB)
  }
  move(0, 4, 64)
  move(1000, 1)
  move(2000, 64, 3, 3, 3)
  move(2099, 1)
  move(2100, 1)
  t.deepEqual(collectedAtMs, [2100])
})

test.serial('memory is given back when many connections have ended, not while they come and go', (t) => {
  const timers = takeTime(t)
  let trims = 0
  const reclaimer = new Reclaimer(() => (trims += 1))
  const visit = (count: number): void => {
    for (let i = 0; i < count; i++) reclaimer.onOpened()
    for (let i = 0; i < count; i++) reclaimer.onClosed()
  }
  for (let i = 0; i < 20; i++) visit(100)
  t.is(timers.length, 0)
  visit(300)
  timers.pop()!()
  t.is(trims, 1)
})
