/** When a disk is called slow, and when it is not: times are told, nothing waits. */
import test from 'ava'
import { DiskHealth, GrowingPause, SlowDiskDetector } from '../../lib/node/disk-health.js'

const tickMs = 100
const slowDiskMs = 1000

/** A leader with one write under way at a time: the others commit after `othersMs`, our disk has it after `oursMs`. */
class Leader {
  readonly detector = new SlowDiskDetector({ slowDiskMs, tickMs })
  nowMs = 0
  #index = 0
  #verdicts = 0

  run(forMs: number, othersMs: number, oursMs: number, everyMs = 0): number {
    const endMs = this.nowMs + forMs
    const before = this.#verdicts
    let startMs = this.nowMs
    for (; this.nowMs < endMs; this.nowMs += tickMs) {
      const ageMs = this.nowMs - startMs
      const isCommitted = ageMs >= Math.min(othersMs, oursMs)
      const isOurs = ageMs >= oursMs
      const commitIndex = this.#index + (isCommitted ? 1 : 0)
      const lastPersisted = this.#index + (isOurs ? 1 : 0)
      if (this.detector.observe(this.nowMs, { commitIndex, lastPersisted })) this.#verdicts++
      if (isOurs && ageMs >= Math.max(oursMs, othersMs, everyMs)) {
        this.#index++
        startMs = this.nowMs
      }
    }
    return this.#verdicts - before
  }
}

test('a disk that lags behind the others again and again is slow, once', (t) => {
  const leader = new Leader()
  t.is(leader.run(60_000, 0, 2000), 1)
  t.true(leader.detector.isSlow(leader.nowMs))
})

test('so is one that hangs', (t) => {
  t.is(new Leader().run(60_000, 0, Infinity), 1)
})

test('and one that is late each time, although it is asked seldom', (t) => {
  t.is(new Leader().run(200_000, 0, 1500, 20_000), 1)
})

test('a disk that is as slow as the others is not: the machines are busy, or all disks are', (t) => {
  t.is(new Leader().run(600_000, 5000, 5000), 0)
  t.is(new Leader().run(600_000, 20_000, 5000), 0)
  t.is(new Leader().run(600_000, 5000, 5300), 0)
})

test('one long pause is forgiven', (t) => {
  const leader = new Leader()
  for (let times = 0; times < 50; times++) {
    t.is(leader.run(2500, 0, 2200), 0)
    t.is(leader.run(5000, 0, 100), 0)
  }
})

test('a process that stood still says nothing about its disk', (t) => {
  const detector = new SlowDiskDetector({ slowDiskMs, tickMs })
  let nowMs = 0
  for (let times = 0; times < 100; times++) {
    t.false(detector.observe(nowMs, { commitIndex: 2 * times + 1, lastPersisted: 2 * times }))
    nowMs += 10_000
    t.false(detector.observe(nowMs, { commitIndex: 2 * times + 1, lastPersisted: 2 * times }))
    nowMs += tickMs
    t.false(detector.observe(nowMs, { commitIndex: 2 * times + 1, lastPersisted: 2 * times + 1 }))
    nowMs += tickMs
  }
})

test('a slow disk is believed to be slow for ten minutes, and found slow again if it is', (t) => {
  const leader = new Leader()
  t.is(leader.run(60_000, 0, 2000), 1)
  const { detector, nowMs } = leader
  detector.rest()
  t.true(detector.isSlow(nowMs + 9 * 60_000))
  t.false(detector.isSlow(nowMs + 10 * 60_000))
  leader.nowMs += 10 * 60_000
  t.is(leader.run(60_000, 0, 2000), 1)
})

test('a pause grows from the least to the most, and begins anew after a reset', (t) => {
  const pause = new GrowingPause(10, 60)
  t.true(pause.isOver(0))
  const lengths = Array.from({ length: 5 }, () => {
    const ms = pause.begin(1000)
    t.false(pause.isOver(1000 + ms - 1))
    t.true(pause.isOver(1000 + ms))
    return ms
  })
  t.deepEqual(lengths, [10, 20, 40, 60, 60])
  pause.reset()
  t.true(pause.isOver(0))
  t.is(pause.begin(0), 10)
})

test('it begins anew, too, when there was no reason for one for ten minutes', (t) => {
  for (const [quietMs, ms] of [
    [599_999, 40],
    [600_000, 10],
  ] as const) {
    const pause = new GrowingPause(10, 60)
    pause.begin(0)
    const overMs = 10 + pause.begin(10)
    pause.end()
    t.is(pause.begin(overMs + quietMs), ms)
  }
})

test('a full disk takes no snapshot, and gives leadership away after each pause; room ends the pause', (t) => {
  const room = { isFull: true }
  const limits = { slowDiskMs, electionTimeoutMs: 1000, heartbeatMs: 100 }
  const disk = new DiskHealth({ dir: '/data', room, limits, tickMs, onWarning: (text) => t.fail(text) })
  t.true(disk.refusesSnapshots(0) && disk.shouldNotLead(0))
  disk.handoverPause.begin(0)
  disk.onRoomChange()
  t.deepEqual([disk.shouldNotLead(3999), disk.shouldNotLead(4000)], [false, true])
  room.isFull = false
  disk.onRoomChange()
  t.deepEqual([disk.handoverPause.isOver(0), disk.refusesSnapshots(0), disk.shouldNotLead(0)], [true, false, false])
})

test('a large entry has not stalled while its writes end, nor has one that waits for room', (t) => {
  const room = { isFull: false }
  const limits = { slowDiskMs: 100, electionTimeoutMs: 1000, heartbeatMs: 100 }
  const disk = new DiskHealth({ dir: '/data', room, limits, tickMs, onWarning: () => undefined })
  let nowMs = 0
  const after = (ticks: number, logWrites: number): string => {
    for (let i = 0; i < ticks; i++)
      disk.measureWait((nowMs += 100), { lastIndex: 2, lastPersisted: 1 }, { oldestCall: undefined, logWrites })
    return disk.state
  }
  t.deepEqual([after(10, 1), after(10, 2), after(1, 2)], ['good', 'good', 'stalled'])
  room.isFull = true
  t.is(after(20, 2), 'full')
})
