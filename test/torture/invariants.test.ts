/** Bank, set and unique ids: each anomaly has a history that shows it, and the checker must name it. */
import test from 'ava'
import {
  checkBank,
  checkSet,
  checkUniqueIds,
  type BankCall,
  type NewId,
  type SetCall,
} from '../../lib/torture/invariants.js'
import type { Span } from '../../lib/torture/list-append.js'

const span = (began: number, ended: number, outcome: Span['outcome'] = 'done'): Span => ({
  client: `c${began}`,
  began,
  ended,
  outcome,
})

const bank = { accounts: 2, total: 20 }
const transfer = (at: Span, number: number): BankCall => ({
  ...at,
  action: 'transfer',
  number,
  from: 0,
  to: 1,
  amount: 5,
})
const balances = (at: Span, ...seen: number[]): BankCall => ({ ...at, action: 'balances', balances: seen })
const bankNames = (calls: readonly BankCall[], ...ledger: number[]) =>
  checkBank(calls, bank, new Set(ledger)).map(({ name }) => name)

test('a bank that keeps its money passes', (t) => {
  const calls = [
    transfer(span(1, 2), 1),
    transfer(span(3, 4, 'unknown'), 2),
    transfer(span(3, 4, 'unknown'), 3),
    transfer(span(3, 4, 'none'), 4),
    balances(span(5, 6), 15, 5),
    balances(span(5, 6, 'none')),
  ]
  t.deepEqual(bankNames(calls, 1, 3), [])
})

test('what a bank does wrong has a name', (t) => {
  t.deepEqual(bankNames([balances(span(1, 2), 10, 15)]), ['wrong-total'])
  t.deepEqual(bankNames([balances(span(1, 2), 25, -5)]), ['negative-balance'])
  t.deepEqual(bankNames([balances(span(1, 2), 20)]), ['wrong-accounts'])
  t.deepEqual(bankNames([transfer(span(1, 2), 1)]), ['lost-transfer'])
  t.deepEqual(bankNames([transfer(span(1, 2, 'none'), 1)], 1), ['aborted-transfer'])
})

const add = (at: Span, element: number): SetCall => ({ ...at, action: 'add', element })
const elements = (at: Span, ...seen: number[]): SetCall => ({ ...at, action: 'elements', elements: seen })
const setNames = (...calls: SetCall[]) => checkSet(calls).map(({ name }) => name)

test('a set that holds what was added passes', (t) => {
  t.deepEqual(
    setNames(
      add(span(1, 2), 1),
      add(span(1, 9), 2),
      elements(span(3, 4), 1),
      elements(span(5, 6), 2, 1),
      add(span(7, 8, 'unknown'), 3),
      add(span(7, 8, 'none'), 4),
      elements(span(10, 11), 1, 2),
    ),
    [],
  )
})

test('what a set does wrong has a name', (t) => {
  t.deepEqual(setNames(add(span(1, 2), 1), elements(span(3, 4))), ['lost-element'])
  t.deepEqual(setNames(add(span(1, 2), 1), elements(span(3, 4)), elements(span(5, 6), 1)), ['stale-read'])
  t.deepEqual(setNames(add(span(1, 9), 1), elements(span(2, 3), 1), elements(span(4, 5)), elements(span(10, 11), 1)), [
    'stale-read',
  ])
  t.deepEqual(setNames(add(span(1, 2, 'unknown'), 1), elements(span(3, 4), 1), elements(span(5, 6))), ['lost-element'])
  t.deepEqual(setNames(elements(span(1, 2), 1)), ['unwritten'])
  t.deepEqual(setNames(elements(span(1, 2), 1), add(span(3, 4), 1)), ['unwritten'])
  t.deepEqual(setNames(add(span(1, 2, 'none'), 1), elements(span(3, 4), 1)), ['G1a'])
  t.deepEqual(setNames(add(span(1, 2), 1), elements(span(3, 4), 1, 1)), ['duplicate'])
})

test('a read of a set is gone through a few times, not once for each element that there is', (t) => {
  const all = Array.from({ length: 1000 }, (_, i) => i)
  let looks = 0
  const counted = new Proxy(all, { get: (target, key) => (looks++, Reflect.get(target, key) as unknown) })
  const read: SetCall = { ...span(3, 4), action: 'elements', elements: counted }
  t.deepEqual(checkSet([...all.map((element) => add(span(1, 2), element)), read]), [])
  t.true(looks < 10 * all.length, String(looks))
})

const newId = (at: Span, id: number): NewId => ({ ...at, id })
const idNames = (...calls: NewId[]) => checkUniqueIds(calls).map(({ name }) => name)

test('ids that grow pass, in any order while they overlap', (t) => {
  t.deepEqual(idNames(newId(span(1, 9), 2), newId(span(2, 8), 1), newId(span(10, 11), 4)), [])
  t.deepEqual(idNames(newId(span(1, 2), 1), { ...span(3, 4, 'unknown') }, newId(span(5, 6), 2)), [])
})

test('what ids do wrong has a name', (t) => {
  t.deepEqual(idNames(newId(span(1, 9), 1), newId(span(2, 8), 1)), ['id-twice'])
  t.deepEqual(idNames(newId(span(1, 2), 2), newId(span(3, 4), 1)), ['id-from-the-past'])
})
