/** Which answer of the leader a read may go by, and whom it asks (decision 29). */
import test, { type ExecutionContext } from 'ava'
import { mock } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { Followers } from '../../lib/client/followers.js'
import type { Position } from '../../lib/codec/client-protocol.js'

const at = (index: number, followers = ['b', 'c']): Position => ({ term: 1, index, followers })

function start(t: ExecutionContext, staleMsMax = 0, neighbour?: string) {
  const clocks = { steadyMs: 0, dateMs: 0 }
  mock.method(performance, 'now', () => clocks.steadyMs)
  mock.method(Date, 'now', () => clocks.dateMs)
  t.teardown(() => mock.restoreAll())
  const questions: { resolve: (position: Position) => void; reject: (error: Error) => void }[] = []
  const ask = (): Promise<Position> => new Promise((resolve, reject) => questions.push({ resolve, reject }))
  const followers = new Followers({ ask, staleMsMax, neighbour })
  const read = async (): Promise<number> => (await followers.position()).index
  const answer = (position: Position): Promise<void> => {
    questions.at(-1)!.resolve(position)
    return turn()
  }
  return { followers, questions, clocks, read, answer }
}

test.serial(
  'a read never goes by a question that was asked before it began; those that wait share the next',
  async (t) => {
    const { questions, read, answer } = start(t)
    const reads = [read(), read(), read()]
    t.is(questions.length, 1)
    await answer(at(1))
    reads.push(read())
    await answer(at(2))
    await answer(at(3))
    t.deepEqual(await Promise.all(reads), [1, 2, 2, 3])
    t.is(questions.length, 3)
  },
)

test.serial('a question that fails is the failure of its own reads only', async (t) => {
  const { questions, read, answer } = start(t)
  const [first, second] = [read(), read()]
  questions[0]!.reject(new Error('nobody leads'))
  await t.throwsAsync(first, { message: 'nobody leads' })
  await answer(at(1))
  t.is(await second, 1)
})

test.serial('staleMsMax counts from the question, which is asked again before the time is over', async (t) => {
  const { questions, clocks, read, answer } = start(t, 100)
  const first = read()
  clocks.steadyMs = 40
  await answer(at(1))
  t.deepEqual([await first, await read(), questions.length], [1, 1, 1])
  clocks.steadyMs = 60
  t.deepEqual([await read(), await read(), questions.length], [1, 1, 2])
  clocks.steadyMs = 100
  const late = read()
  await answer(at(2))
  t.is(await late, 2)
})

test.serial('the time in which the machine has slept counts', async (t) => {
  const { clocks, read, answer } = start(t, 100)
  void read()
  await answer(at(1))
  clocks.dateMs = 5000
  const after = read()
  await answer(at(2))
  t.is(await after, 2)
})

test.serial('after a write neither the last answer counts nor the one that is under way', async (t) => {
  const { followers, clocks, read, answer } = start(t, 100)
  void read()
  await answer(at(1))
  clocks.steadyMs = 60
  await read()
  followers.outdate()
  const after = read()
  await answer(at(2))
  await answer(at(3))
  t.is(await after, 3)
})

test.serial('a leader that names nobody is not asked for each read, nor never again', async (t) => {
  const { questions, clocks, read, answer } = start(t)
  void read()
  await answer(at(1, []))
  t.deepEqual([await read(), questions.length], [1, 1])
  clocks.steadyMs = 1000
  void read()
  t.is(questions.length, 2)
})

test.serial('one follower is kept; one that has failed is left alone, for longer each time', (t) => {
  const { followers, clocks } = start(t)
  const first = followers.choose(at(1))!
  for (let i = 0; i < 20; i++) t.is(followers.choose(at(1)), first)
  for (let together = 0; together < 10; together++) followers.onFailed(first)
  t.not(followers.choose(at(1)), first)
  const isAskedAfter = (ms: number): boolean => {
    clocks.steadyMs += ms
    return followers.choose(at(1, [first])) === first
  }
  t.deepEqual([isAskedAfter(0), isAskedAfter(500)], [false, true])
  followers.onFailed(first)
  t.deepEqual([isAskedAfter(499), isAskedAfter(501)], [false, true])
})

test.serial('the member in this process comes first, whenever the leader names it', (t) => {
  const { followers } = start(t, 0, 'c')
  t.deepEqual([followers.choose(at(1, ['b'])), followers.choose(at(1))], ['b', 'c'])
})
