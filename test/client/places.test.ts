import test, { type ExecutionContext } from 'ava'
import { Deadline } from '../../lib/client/deadline.js'
import { Places, type Use } from '../../lib/client/places.js'
import { failure } from '../support/client-setup.js'

const unlimited = (): Deadline => {
  const deadline = new Deadline({ timeoutMs: 60_000, what: 'the test' })
  deadline.pause()
  return deadline
}

const late = (): Deadline => {
  const deadline = unlimited()
  deadline.restart(20_000)
  deadline.pause()
  return deadline
}

const runOut = async (t: ExecutionContext, deadline: Deadline): Promise<Deadline> => {
  deadline.restart(0)
  await failure(t, deadline.sleep(60_000))
  return deadline
}

function takeAll(places: Places, use: Use): number {
  let taken = 0
  while (places.take(use)) taken++
  return taken
}

test('what holds a session leaves one for a write and one for a read, as far as there are any', (t) => {
  for (const [sessionsMax, expected] of [
    [1, [1, 0, 0]],
    [2, [1, 1, 0]],
    [3, [1, 1, 1]],
    [8, [6, 1, 1]],
  ] as const) {
    const places = new Places({ sessionsMax, waitersMax: 1 })
    t.deepEqual([takeAll(places, 'hold'), takeAll(places, 'write'), takeAll(places, 'read')], [...expected])
    t.is(places.taken, sessionsMax)
  }
  t.is(takeAll(new Places({ sessionsMax: 8, waitersMax: 1 }), 'write'), 7)
  t.is(takeAll(new Places({ sessionsMax: 8, waitersMax: 1 }), 'read'), 8)
})

test('who has waited longest comes next, of those for whom there is room', async (t) => {
  const places = new Places({ sessionsMax: 3, waitersMax: 10 })
  const order: string[] = []
  const wait = (use: Use, name: string): Promise<unknown> => places.wait(use, unlimited()).then(() => order.push(name))
  const next = async (use: Use): Promise<string | undefined> => {
    const known = order.length
    places.leave(use)
    await Promise.resolve().then(() => undefined)
    return order.slice(known).join()
  }
  for (const use of ['hold', 'write', 'read'] as const) t.true(places.take(use))
  const all = [wait('hold', 'hold 1'), wait('write', 'write 1'), wait('hold', 'hold 2'), wait('read', 'read 1')]
  t.is(await next('read'), 'read 1', 'the others would leave none for reads')
  t.is(await next('write'), 'write 1', 'one is held already')
  t.is(await next('write'), '', 'nobody may have it')
  t.is(await next('hold'), 'hold 1')
  t.is(await next('hold'), 'hold 2')
  await Promise.all(all)
  t.is(places.taken, 2)
})

test('who came first is next whatever he wants it for, and leaves his room among the waiters to another', async (t) => {
  const places = new Places({ sessionsMax: 1, waitersMax: 2 })
  t.true(places.take('read'))
  for (const [first, second] of [
    ['read', 'write'],
    ['write', 'read'],
  ] as const) {
    const waits = [first, second].map((use) => places.wait(use, unlimited()).then(() => use))
    places.leave(first)
    t.is(await Promise.race(waits), first)
    places.leave(first)
    await Promise.all(waits)
  }
})

test('who has waited too long is told who holds the sessions', async (t) => {
  const places = new Places({ sessionsMax: 8, waitersMax: 1 })
  takeAll(places, 'hold')
  t.true(places.take('read'))
  const waiting = failure(t, places.wait('hold', new Deadline({ timeoutMs: 1, what: 'BEGIN' })))
  t.throws(() => void places.wait('hold', unlimited()), { code: 'BUSY' })
  const error = await waiting
  t.deepEqual([error.code, error.outcome, error.retryable], ['TIMEOUT', 'none', true])
  t.regex(error.message, /BEGIN has waited 1 ms for one of 8 sessions .*transactions and streams hold 6.*reads 1/)
  places.leave('hold')
  t.true(places.take('hold'), 'nobody waits any more')
})

test('those who have waited for half of their time are refused only after one of them has run out of it, until the line is empty', async (t) => {
  const places = new Places({ sessionsMax: 1, waitersMax: 10 })
  const [first, second] = [unlimited(), late()]
  t.true(places.take('write'))
  const waits = [second, late(), unlimited()].map((deadline) => places.wait('write', deadline))
  places.leave('write', await runOut(t, first))
  await t.notThrowsAsync(waits[0]!, 'the line was not to blame')
  places.leave('write', await runOut(t, second))
  t.like(await failure(t, waits[1]!), { code: 'BUSY', outcome: 'none' })
  await waits[2]
  const afterwards = places.wait('write', late())
  places.leave('write')
  await t.notThrowsAsync(afterwards)
})

test('or until it is short, if it is never empty', async (t) => {
  const places = new Places({ sessionsMax: 1, waitersMax: 10 })
  const overrun = late()
  t.true(places.take('write'))
  const line = [overrun, unlimited(), late(), unlimited(), unlimited(), late()]
  const waits = Promise.allSettled(line.map((deadline) => places.wait('write', deadline)))
  places.leave('write')
  places.leave('write', await runOut(t, overrun))
  for (let i = 0; i < 3; i++) places.leave('write')
  t.deepEqual(
    (await waits).map(({ status }) => status === 'fulfilled'),
    [true, true, false, true, true, true],
  )
})

test('the order stays when the first, the last and one in between give up', async (t) => {
  const places = new Places({ sessionsMax: 1, waitersMax: 10 })
  places.take('read')
  const stop = new AbortController()
  const served: number[] = []
  const ask = async (number: number): Promise<void> => {
    const signals = number % 2 === 0 ? [stop.signal] : []
    const deadline = new Deadline({ timeoutMs: 60_000, signals, what: 'the test' })
    await places.wait('read', deadline).finally(() => deadline.dispose())
    served.push(number)
    places.leave('read')
  }
  const asked = [0, 1, 2, 3, 4].map(ask)
  stop.abort()
  asked.push(ask(5))
  places.leave('read')
  await Promise.allSettled(asked)
  t.deepEqual(served, [1, 3, 5])
})
