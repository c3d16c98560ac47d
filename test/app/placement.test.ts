/** When leadership moves towards its domain, by a clock of the test's. */
import test from 'ava'
import { Placement } from '../../lib/app/placement.js'
import type { Health, MemberState } from '../../lib/app/roles.js'

const settleMs = 10_000
const hourMs = 3_600_000

const voter = (health: Partial<Health> = {}): MemberState => ({
  id: 2n,
  role: 'voter',
  health: {
    disk: 'good',
    isCatchingUp: false,
    uptimeMs: Infinity,
    commitIndex: 9,
    lastPersisted: 9,
    lastApplied: 9,
    ...health,
  },
})

/** With a look each second: the seconds at which somebody is chosen. */
function moves(
  seconds: number,
  candidates: (second: number) => MemberState[],
  commitIndex = (_second: number) => 9,
): number[] {
  const placement = new Placement(settleMs)
  return Array.from({ length: seconds }, (_, second) => second).filter(
    (second) => placement.choose(second * 1000, candidates(second), commitIndex(second)) !== undefined,
  )
}

test('a member is chosen when it has been fit at every look for a while, and has not started meanwhile', (t) => {
  t.deepEqual(
    moves(20, () => [voter()]),
    [10],
  )
  t.deepEqual(
    moves(20, (second) => (second === 5 ? [] : [voter()])),
    [16],
  )
  t.deepEqual(
    moves(20, (second) => [voter({ uptimeMs: second < 5 ? hourMs : (second - 5) * 1000 })]),
    [15],
  )
})

test('a voter is chosen only if it has stored and applied what was committed a look before; a spare has nothing', (t) => {
  const busy = (second: number): number => 100 * second
  const lagging = (stored: number, applied: number): number[] =>
    moves(20, (second) => [voter({ lastPersisted: busy(second) - stored, lastApplied: busy(second) - applied })], busy)
  t.deepEqual([lagging(100, 100), lagging(101, 0), lagging(0, 101)], [[10], [], []])
  t.deepEqual(
    moves(20, () => [{ ...voter(), role: 'spare' }], busy),
    [10],
  )
})

test('leadership that always comes back is handed over ever more rarely, in the end once an hour', (t) => {
  const at = moves(5 * 3600, () => [voter()])
  const pauses = at.slice(1).map((second, i) => second - at[i]! - settleMs / 1000)
  t.deepEqual(pauses, [10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600, 3600])
})

test('after two hours without a move the pauses are short again', (t) => {
  const at = moves(8050, (second) => (second < 200 || second >= 8000 ? [voter()] : []))
  t.deepEqual(at, [10, 30, 60, 110, 8010, 8030])
})
