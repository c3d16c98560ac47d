/** What the guard against slowly growing costs says about counts; the counts themselves are `npm run bench -- --check`. */
import test from 'ava'
import { compare, rules, sentence } from '../../bench/check/compare.js'

const platform = 'Node.js 26, x64'
const name = 'insert, 1 client: leader system calls'
const tolerance = rules.find(({ suffix }) => suffix === 'system calls')!.insert

const verdictOf = (expected: number, measured: number) =>
  compare({ platform, counts: { [name]: expected } }, { [name]: measured }, platform)[0]!

test('a count within its tolerance is the same, beyond it worse or better', (t) => {
  t.is(verdictOf(100, 100).verdict, 'same')
  t.is(verdictOf(100, 100 * (1 + tolerance)).verdict, 'same')
  t.is(verdictOf(100, 100 * (1 + tolerance) + 1).verdict, 'worse')
  t.is(verdictOf(100, 100 * (1 - tolerance) - 1).verdict, 'better')
})

test('a count that is worse is a sentence with both figures and the tolerance', (t) => {
  t.is(
    sentence(verdictOf(10, 15)),
    `${name}: 15.00 instead of 10.00 per request, 50 % more; at most ${Math.round(tolerance * 100)} % are tolerated`,
  )
})

test('a select may vary less than an insert', (t) => {
  const counts = { 'insert, 1 client: leader instructions': 100, 'select, 1 client: leader instructions': 100 }
  const more = Object.fromEntries(Object.keys(counts).map((each) => [each, 120]))
  t.deepEqual(
    compare({ platform, counts }, more, platform).map(({ verdict }) => verdict),
    ['same', 'worse'],
  )
})

test('allocations have room for what a node does by the clock, however few a request needs', (t) => {
  const few = 'select, 1 client: leader allocated bytes'
  const { slack, select } = rules.find(({ suffix }) => suffix === 'allocated bytes')!
  const verdict = (measured: number) =>
    compare({ platform, counts: { [few]: 50 } }, { [few]: measured }, platform)[0]!.verdict
  t.is(verdict(50 + slack), 'same')
  t.is(verdict(50 * (1 + select) + slack + 1), 'worse')
})

test('a count that was never recorded is new, one that cannot be counted here is skipped', (t) => {
  const other = 'insert, 1 client: leader instructions'
  const verdicts = compare({ platform, counts: { [name]: 1 } }, { [other]: 2 }, platform)
  t.deepEqual(
    verdicts.map(({ name: each, verdict }) => [each, verdict]),
    [
      [name, 'skipped'],
      [other, 'new'],
    ],
  )
  t.regex(sentence(verdicts[1]!), /not recorded yet/)
})

test('instructions and allocations of another platform are not compared, system calls are', (t) => {
  const counts = Object.fromEntries(rules.map(({ suffix }) => [`select: leader ${suffix}`, 100]))
  const doubled = Object.fromEntries(Object.keys(counts).map((each) => [each, 200]))
  const verdicts = compare({ platform, counts }, doubled, 'Node.js 28, arm64')
  t.deepEqual(
    verdicts.map(({ verdict }) => verdict),
    ['skipped', 'skipped', 'worse', 'skipped'],
  )
})

test('a count without a tolerance is a mistake of the programmer', (t) => {
  t.throws(() => compare({ platform, counts: { 'a: b': 1 } }, {}, platform), { message: /no tolerance/ })
})
