/** Decision 38: when the way to a server counts as too slow. */
import test from 'ava'
import type { Core } from '../../lib/raft/core.js'
import { Progress } from '../../lib/raft/progress.js'
import { isFar } from '../../lib/raft/questions.js'
import { Sounding } from '../../lib/raft/sounding.js'
import { three } from './support.js'

const link = { roundTripTicksMax: 10, bytesPerTickMin: 100 }

function isLateAfter(ticks: number, sentBytes: number): boolean {
  const sounding = new Sounding()
  sounding.onSent(sentBytes)
  sounding.onAsked(1, 50, link)
  sounding.onHeard(0, 50 + ticks)
  return sounding.isLate
}

test('what was sent before a question gets its time; a snapshot, any', (t) => {
  t.deepEqual([isLateAfter(10, 0), isLateAfter(11, 0)], [false, true])
  t.deepEqual([isLateAfter(30, 2000), isLateAfter(31, 2000)], [false, true])
  t.false(isLateAfter(1e9, Infinity))
})

test('late is who is heard with an answer overdue, and after two late ones until one comes in time', (t) => {
  const sounding = new Sounding()
  const heard = (answered: number, tick: number): boolean => {
    sounding.onHeard(answered, tick)
    return sounding.isLate
  }
  sounding.onAsked(1, 0, link)
  sounding.onAsked(2, 5, link)
  t.deepEqual([heard(0, 10), heard(0, 11), heard(2, 12)], [false, true, false])
  sounding.onAsked(3, 15, link)
  t.true(heard(3, 26))
  sounding.onAsked(4, 30, link)
  t.deepEqual([heard(3, 31), heard(4, 32)], [true, false])
})

test('what is sent behind a question counts for the next one', (t) => {
  const sounding = new Sounding()
  sounding.onAsked(1, 0, link)
  sounding.onSent(1000)
  sounding.onHeard(0, 11)
  t.true(sounding.isLate)
  sounding.onHeard(1, 11)
  sounding.onAsked(2, 20, link)
  sounding.onHeard(2, 40)
  t.false(sounding.isLate)
})

test('a leader is far if somebody is late, and those in time are no majority: not who is silent, or waits for a snapshot', (t) => {
  const ways: Record<string, (progress: Progress) => unknown> = {
    near: () => undefined,
    late: ({ sounding }) => (sounding.isLate = true),
    silent: (progress) => (progress.wasActive = false),
    snapshot: (progress) => progress.becomeSnapshot(1, 1),
  }
  const isFarWith = (other: string, third: string): boolean => {
    const others = new Map([2n, 3n].map((id) => [id, new Progress(id, '', 1)]))
    ways[other]!(others.get(2n)!)
    ways[third]!(others.get(3n)!)
    return isFar({ id: 1n, configuration: three, leadership: { others } } as Core)
  }
  const names = Object.keys(ways)
  t.deepEqual(
    names.filter((name) => isFarWith('late', name)),
    ['late', 'silent', 'snapshot'],
  )
  t.false(isFarWith('silent', 'snapshot'))
})
