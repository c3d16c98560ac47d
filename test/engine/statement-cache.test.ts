/** Prepared statements by their text: what is lent out, what is kept, what goes. */
import test from 'ava'
import { CacheBudget, StatementCache } from '../../lib/engine/statement-cache.js'

class Fake {
  isFinalized = false
  isLent = false
  constructor(
    readonly text: string,
    readonly memoryBytes = 1000,
  ) {}
  finalize(): void {
    this.isFinalized = true
  }
}

/** As a connection uses it: a known statement, or a new one, which the cache may own. */
function use(cache: StatementCache<Fake>, text: string, bytes?: number): Fake {
  const known = cache.lend(Buffer.from(text))
  if (known !== undefined) return known
  const made = new Fake(text, bytes)
  cache.add(Buffer.from(text), made)
  return made
}

test('a text that comes again gets its statement again, a text that differs in one byte does not', (t) => {
  const cache = new StatementCache<Fake>(new CacheBudget(), () => false)
  for (const length of [10, 1000]) {
    const first = use(cache, 'a'.repeat(length))
    first.isLent = false
    t.is(use(cache, 'a'.repeat(length)), first)
    first.isLent = false
    const other = use(cache, 'a'.repeat(length - 1) + 'b')
    t.not(other, first)
    other.isLent = false
    t.is(use(cache, 'a'.repeat(length)), first)
    first.isLent = false
  }
})

test('a statement that is lent is not lent twice, nor replaced', (t) => {
  const cache = new StatementCache<Fake>(new CacheBudget(), () => false)
  const first = use(cache, 'x')
  t.is(cache.lend(Buffer.from('x')), undefined)
  t.false(cache.add(Buffer.from('x'), new Fake('x')))
  first.isLent = false
  t.is(use(cache, 'x'), first)
})

test('the statement unused for longest goes, and is finalized', (t) => {
  const cache = new StatementCache<Fake>(new CacheBudget(), () => false)
  const made = Array.from({ length: 32 }, (_, i) => {
    const statement = use(cache, `text ${i}`)
    statement.isLent = false
    return statement
  })
  use(cache, 'text 0').isLent = false // used again: now 1 is the oldest
  use(cache, 'one more').isLent = false
  t.deepEqual(
    made.filter(({ isFinalized }) => isFinalized).map(({ text }) => text),
    ['text 1'],
  )
})

test('a text of more than 32 KiB is not kept', (t) => {
  t.false(
    new StatementCache<Fake>(new CacheBudget(), () => false).add(Buffer.alloc(32 * 1024 + 1, 'a'), new Fake('long')),
  )
})

const keptOfMany = [
  ['texts that come once', { uses: 1, bytes: 1000, isShort: false }, 32],
  ['texts that come again', { uses: 2, bytes: 1000, isShort: false }, 256],
  ['larger ones', { uses: 2, bytes: 64 * 1024, isShort: false }, 48],
  ['very large ones', { uses: 2, bytes: 64 * 1024 + 1, isShort: false }, 32],
  ['small ones while memory is short', { uses: 2, bytes: 1000, isShort: true }, 32],
] as const
for (const [what, { uses, bytes, isShort }, count] of keptOfMany)
  test(`of ${what} the last ${count} are kept`, (t) => {
    const cache = new StatementCache<Fake>(new CacheBudget(), () => isShort)
    const made = new Set<Fake>()
    for (let i = 0; i < 300 * uses; i++) {
      const statement = use(cache, `text ${Math.floor(i / uses)}`, bytes)
      statement.isLent = false
      made.add(statement)
    }
    const last = [...made].slice(-count)
    t.deepEqual(
      [...made].filter(({ isFinalized }) => !isFinalized),
      last,
    )
    t.deepEqual(
      [...made].flatMap(({ text }) => cache.lend(Buffer.from(text)) ?? []),
      last,
    )
  })

test('texts that come once push out neither one that has come again, nor one that is lent', (t) => {
  const cache = new StatementCache<Fake>(new CacheBudget(), () => false)
  const [again, lent] = [use(cache, 'again'), use(cache, 'lent')]
  again.isLent = false
  use(cache, 'again').isLent = false
  for (let i = 0; i < 300; i++) use(cache, `text ${i}`).isLent = false
  t.deepEqual([again.isFinalized, lent.isFinalized], [false, false])
})

/** How many of a hundred texts, which have come twice in a circle, are kept. */
function keptOfCircle(cache: StatementCache<Fake>): () => number {
  const made = Array.from({ length: 200 }, (_, i) => Object.assign(use(cache, `text ${i % 100}`), { isLent: false }))
  return () => made.filter(({ isFinalized }) => !isFinalized).length
}

test('texts that come again only when they have gone are kept then, until memory is short', (t) => {
  let isShort = false
  const cache = new StatementCache<Fake>(new CacheBudget(), () => isShort)
  const kept = keptOfCircle(cache)
  t.is(kept(), 100)
  isShort = true
  cache.lend(Buffer.from('any'))
  t.is(kept(), 32)
})

test('connections share what older statements may take, and one that closes gives its part back', (t) => {
  const budget = { provenBytesLeft: 70_000 }
  const [first, second] = [1, 2].map(() => new StatementCache<Fake>(budget, () => false))
  t.deepEqual([keptOfCircle(first!)(), keptOfCircle(second!)()], [100, 34])
  first!.clear()
  t.is(budget.provenBytesLeft, 68_000)
})

test('one that is taken is neither lent nor finalized any more, and costs the cache nothing', (t) => {
  const budget = new CacheBudget()
  const all = budget.provenBytesLeft
  const cache = new StatementCache<Fake>(budget, () => false)
  const others = (name: string): void => {
    for (let i = 0; i < 32; i++) use(cache, `${name} ${i}`).isLent = false
  }
  for (let i = 0; i < 2; i++) use(cache, 'proven').isLent = false
  others('before')
  const recent = use(cache, 'recent')
  t.is(cache.take(Buffer.from('recent')), undefined)
  recent.isLent = false
  t.not(budget.provenBytesLeft, all)
  for (const text of ['proven', 'recent']) {
    t.is(cache.take(Buffer.from(text))?.text, text)
    t.is(cache.lend(Buffer.from(text)), undefined)
  }
  others('after')
  t.deepEqual([recent.isFinalized, budget.provenBytesLeft], [false, all])
})
