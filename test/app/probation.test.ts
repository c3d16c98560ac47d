/** How long a probation lasts. What it is for shows in membership.test.ts. */
import test from 'ava'
import { Probation } from '../../lib/app/probation.js'

const minuteMs = 60_000
const member = { id: 2n, role: 'spare', metadata: { failureDomain: 0n, weight: 0n } } as const

/** The length of the probation after each of these times, in seconds. */
function lengthsAfter(timesMs: readonly number[]): number[] {
  const probation = new Probation()
  return timesMs.map((atMs) => {
    probation.mark(atMs, [member])
    probation.onLetDown(atMs, member.id)
    let seconds = 0
    while (probation.mark(atMs + seconds * 1000, [member])[0]!.isOnProbation === true) seconds++
    return seconds
  })
}

test('it doubles from the second time on, up to five minutes', (t) => {
  const timesMs = Array.from({ length: 11 }, (_, i) => i * 10 * minuteMs)
  t.deepEqual(lengthsAfter(timesMs), [0, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300])
})

test('the first lasts as long as the attempt has kept other changes waiting', (t) => {
  const probation = new Probation()
  probation.onLetDown(0, member.id, 50_000)
  t.deepEqual(
    [49_999, 50_000].map((nowMs) => probation.mark(nowMs, [member])[0]!.isOnProbation),
    [true, false],
  )
})

test('what is twenty minutes ago is forgotten', (t) => {
  t.deepEqual(lengthsAfter([0, 19 * minuteMs, 39 * minuteMs]), [0, 2, 0])
})
