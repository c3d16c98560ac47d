/** Registers: histories that are linearizable pass, those that are not are noticed, and a slow way agrees on small ones. */
import test from 'ava'
import * as fc from 'fast-check'
import { checkRegisters, type RegisterCall } from '../../lib/torture/linearizability.js'

const read = (began: number, ended: number, value: number | null): RegisterCall => ({
  client: `c${began}`,
  key: 1,
  action: 'read',
  value,
  began,
  ended,
  outcome: 'done',
})
const write = (began: number, ended: number, value: number): RegisterCall => ({
  ...read(began, ended, value),
  action: 'write',
})
const cas = (began: number, ended: number, expected: number, value: number, swapped: boolean): RegisterCall => ({
  ...read(began, ended, value),
  action: 'cas',
  expected,
  swapped,
})
const unknown = (call: RegisterCall): RegisterCall => ({ ...call, outcome: 'unknown' })
const failed = (call: RegisterCall): RegisterCall => ({ ...call, outcome: 'none' })

const good: Readonly<Record<string, readonly RegisterCall[]>> = {
  'nothing at all': [],
  'one after the other': [read(1, 2, null), write(3, 4, 1), read(5, 6, 1), cas(7, 8, 1, 2, true), read(9, 10, 2)],
  'a write that overlaps reads of both sides': [write(1, 2, 1), write(3, 9, 2), read(4, 5, 1), read(6, 7, 2)],
  'an unknown write that came late': [write(1, 2, 1), unknown(write(3, 4, 2)), read(5, 6, 1), read(7, 8, 2)],
  'an unknown write that never came': [write(1, 2, 1), unknown(write(3, 4, 2)), read(5, 6, 1)],
  'an unknown cas that did nothing': [write(1, 2, 1), unknown(cas(3, 4, 7, 8, true)), read(5, 6, 1)],
  'a failed write that nobody saw': [write(1, 2, 1), failed(write(3, 4, 2)), read(5, 6, 1)],
  'a cas that was refused': [write(1, 2, 1), cas(3, 4, 2, 3, false), read(5, 6, 1)],
  'two keys that do not know of each other': [write(1, 2, 1), { ...read(3, 4, null), key: 2 }],
}
for (const [name, history] of Object.entries(good))
  test(`linearizable: ${name}`, (t) => {
    t.deepEqual(checkRegisters(history), [])
  })

const bad: Readonly<Record<string, readonly RegisterCall[]>> = {
  'a read from the past': [write(1, 2, 1), write(3, 4, 2), read(5, 6, 1)],
  'a lost write': [write(1, 2, 1), read(3, 4, null)],
  'reads that go back while a write runs': [write(1, 2, 1), write(3, 9, 2), read(4, 5, 2), read(6, 7, 1)],
  'a value that nobody wrote': [write(1, 2, 1), read(3, 4, 5)],
  'a failed write that was seen': [write(1, 2, 1), failed(write(3, 4, 2)), read(5, 6, 2)],
  'two swaps from one value': [write(1, 2, 1), cas(3, 8, 1, 2, true), cas(4, 9, 1, 3, true)],
  'a swap that was refused without reason': [write(1, 2, 1), cas(3, 4, 1, 2, false)],
  'an unknown write that came and went': [write(1, 2, 1), unknown(write(3, 4, 2)), read(5, 6, 2), read(7, 8, 1)],
}
for (const [name, history] of Object.entries(bad))
  test(`not linearizable: ${name}`, (t) => {
    const found = checkRegisters(history)
    t.is(found[0]?.name, 'nonlinearizable')
    t.log(found[0]?.text)
  })

/** Every order of the calls, and every choice of unknown ones that happened: slow, and too plain to be wrong. */
function isLinearizable(calls: readonly RegisterCall[], state: number | null = null): boolean {
  if (calls.every(({ outcome }) => outcome !== 'done')) return true
  return calls.some((call, i) => {
    const isFirst = calls.every((other) => other.outcome !== 'done' || other.ended! > call.began)
    if (!isFirst) return false
    const rest = calls.filter((_, j) => j !== i)
    const isKnown = call.outcome === 'done'
    if (call.action === 'write') return isLinearizable(rest, call.value)
    if (call.action === 'read') return (!isKnown || call.value === state) && isLinearizable(rest, state)
    const fits = state === call.expected
    return (!isKnown || call.swapped === fits) && isLinearizable(rest, fits ? call.value! : state)
  })
}

test('random small histories are judged as by trying every order', async (t) => {
  const value = fc.integer({ min: 1, max: 2 })
  const call = fc.record({
    action: fc.constantFrom('read' as const, 'write' as const, 'cas' as const),
    value,
    expected: value,
    swapped: fc.boolean(),
    began: fc.integer({ min: 0, max: 12 }),
    lasts: fc.integer({ min: 1, max: 6 }),
    isKnown: fc.boolean(),
  })
  const verdicts = { good: 0, bad: 0 }
  await fc.assert(
    fc.property(fc.array(call, { maxLength: 6 }), (drawn) => {
      const calls = drawn.map(({ lasts, isKnown, ...each }, i): RegisterCall => ({
        ...each,
        client: `c${i}`,
        key: 1,
        // No two moments are equal, as in a history.
        began: each.began * 20 + i,
        ended: (each.began + lasts) * 20 + i + 7,
        outcome: isKnown || each.action === 'read' ? 'done' : 'unknown',
      }))
      const expected = isLinearizable(calls)
      verdicts[expected ? 'good' : 'bad']++
      return (checkRegisters(calls).length === 0) === expected
    }),
    { numRuns: 2000, seed: 5 },
  )
  t.true(verdicts.good > 100 && verdicts.bad > 100)
  t.log(verdicts)
})
