/** Which answer of the leader a read may go by, and whom it asks (decision 29). */
import test, { type ExecutionContext } from 'ava'
import { mock } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import type { ClientOptions } from '../../lib/client/client.js'
import { Followers } from '../../lib/client/followers.js'
import { encodeResponse, knowsPositions, type Position, type Request } from '../../lib/codec/client-protocol.js'
import { dial } from '../../lib/network/dial.js'
import { clientOf, failure, twoServers } from '../support/client-setup.js'
import { rowsMessage } from '../support/fake-server.js'
import { until } from '../support/wire.js'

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

test.serial('a question may fail for which nobody has waited, as its read had been aborted', async (t) => {
  const { followers, questions, answer } = start(t)
  void followers.position()
  void followers.position()
  await answer(at(1))
  questions[1]!.reject(new Error('the client is closed'))
  await turn() // a rejection that nobody handles fails the run
  t.is(questions.length, 2)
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

test.serial('one that is back for a minute gets some of the clients, but none whose reads may be stale', (t) => {
  const { clocks } = start(t)
  /** Of a hundred clients, after so many half minutes. */
  const chosen = (staleMsMax: number, ...halfMinutes: string[]): string => {
    const all = Array.from({ length: 100 }, () => {
      const followers = new Followers({ ask: () => Promise.resolve(at(1)), staleMsMax, neighbour: undefined })
      const each = halfMinutes.map((named) => {
        clocks.steadyMs += 30_000
        return followers.choose(at(1, named.split(' ')))!
      })
      return each.at(-1)!
    })
    return [...new Set(all)].sort().join(' ')
  }
  t.is(chosen(0, 'b', 'b c', 'b c', 'b c'), 'b c')
  t.is(chosen(0, 'b', 'b c', 'b c', 'b', 'b c', 'b c'), 'b')
  t.is(chosen(1000, 'b', 'b c', 'b c', 'b c'), 'b')
})

test.serial('the member in this process comes first, whenever the leader names it', (t) => {
  const { followers } = start(t, 0, 'c')
  t.deepEqual([followers.choose(at(1, ['b'])), followers.choose(at(1))], ['b', 'c'])
})

// ------------------------------------------------------------------------------------------------ in a client

/** A leader that names a follower. Each gives its name for rows, and leaves the requests in `unanswered` so. */
async function startClient(t: ExecutionContext, options: Partial<ClientOptions> = {}) {
  const [leader, follower] = await twoServers(t)
  const unanswered = { leader: new Set<Request['type']>(), follower: new Set<Request['type']>() }
  const position = { term: 1, index: 1, followers: [follower.address] }
  for (const [name, server] of [['leader', leader] as const, ['follower', follower] as const])
    server.script = ({ type }, connection) => {
      if (unanswered[name].has(type)) return new Promise(() => undefined) // nor what comes behind it
      if (type === 'open') return connection.send(encodeResponse.db(0, knowsPositions))
      if (type === 'position') return connection.send(encodeResponse.position(position))
      if (type === 'reach') return connection.send(encodeResponse.empty())
      return type === 'querySql' ? connection.send(rowsMessage(['who'], [[name]])) : undefined
    }
  const db = clientOf(t, [leader], { readFrom: 'follower', timeoutMs: 30_000, probeTimeoutMs: 20_000, ...options })
  const who = async (limits = {}): Promise<unknown> => (await db.query('SELECT who', [], limits))[0]!.who
  /** With the shortest limit that this machine needs. */
  const whoInHaste = (timeoutMs = 200): Promise<unknown> =>
    timeoutMs > 10_000 ? who({ timeoutMs }) : who({ timeoutMs }).catch(() => whoInHaste(4 * timeoutMs))
  return { leader, follower, unanswered, position, db, who, whoInHaste }
}

test('rows of a follower that do not decode are asked of the leader', async (t) => {
  const { follower, who } = await startClient(t)
  t.is(await who(), 'follower')
  const { script } = follower
  follower.script = (request, connection, sql) =>
    request.type === 'querySql'
      ? connection.send(rowsMessage(['who'], [['follower']]).fill(0xd7, 24, 25)) // there is no such type
      : script(request, connection, sql)
  t.is(await who(), 'leader')
})

test('a follower that falls silent in the middle of a query is given up, one that is only slow is not', async (t) => {
  const { follower, unanswered, who } = await startClient(t, { probeTimeoutMs: 100 })
  while ((await who()) !== 'follower');
  unanswered.follower.add('querySql')
  const answer = who()
  // On a slow machine a step may take longer than it is given: then it is the leader's turn sooner.
  let isAnswered = false
  void answer.then(() => (isAnswered = true))
  await until(() => isAnswered || follower.asked('leader') >= 2)
  unanswered.follower.add('leader')
  t.is(await answer, 'leader')
})

for (const [name, type] of [
  ['leader', 'position'] as const,
  ['follower', 'open'] as const,
  ['follower', 'reach'] as const,
])
  test(`a ${name} that does not answer ${type} leaves the query a part of a timeoutMs below probeTimeoutMs`, async (t) => {
    const { unanswered, db, whoInHaste } = await startClient(t, { probeTimeoutMs: 3_600_000 })
    await db.connect()
    unanswered[name].add(type)
    t.is(await whoInHaste(), 'leader')
  })

test('a query that a silent follower has cost its time has changed nothing, and the next is for the leader', async (t) => {
  const { unanswered, who, whoInHaste } = await startClient(t, { staleMsMax: 3_600_000 })
  t.is(await who(), 'follower')
  unanswered.follower.add('querySql').add('open')
  t.like(await failure(t, who({ timeoutMs: 100 })), { code: 'TIMEOUT', outcome: 'none' })
  t.is(await whoInHaste(), 'leader')
})

for (const step of ['open', 'querySql'] as const)
  test(`reads that wait for a session do not each try a follower that has fallen silent at ${step}`, async (t) => {
    const options = { sessionsMax: 1, probeTimeoutMs: 100, staleMsMax: 3_600_000 }
    const { follower, unanswered, who } = await startClient(t, options)
    if (step === 'querySql') while ((await who()) !== 'follower');
    unanswered.follower.add('open').add('querySql').add('leader')
    const before = follower.asked('open')
    t.deepEqual(await Promise.all([who(), who(), who()]), ['leader', 'leader', 'leader'])
    t.true(follower.asked('open') - before <= (step === 'open' ? 1 : 0))
  })

test('followers whose addresses cannot be cost no read', async (t) => {
  const { position, who } = await startClient(t)
  for (const address of ['', ' ', '127.0.0.1:99999', '127.0.0.1:0', '[', `/${'a'.repeat(5000)}`]) {
    position.followers = [address]
    t.is(await who(), 'leader', address)
  }
})

test('asking ahead of time takes no session from the calls', async (t) => {
  const options = { sessionsMax: 1, waitersMax: 0, staleMsMax: 400, probeTimeoutMs: 1000 }
  const { leader, unanswered, db, who } = await startClient(t, options)
  while ((await who()) !== 'follower');
  unanswered.leader.add('position')
  const asked = leader.asked('position')
  while (leader.asked('position') === asked) await who()
  await t.notThrowsAsync(db.exec('UPDATE t SET n = 1'))
})

test('queries that take all sessions at the follower do not send the next one to the leader', async (t) => {
  const { leader, db, who } = await startClient(t, { sessionsMax: 1 })
  const stream = db.stream('SELECT who')
  await stream.next()
  const next = who()
  await until(() => leader.asked('position') === 2)
  await stream.return()
  t.is(await next, 'follower')
})

test('a client that closes does not go on dialling a follower', async (t) => {
  let dialling: AbortSignal | undefined
  const { leader, db, who } = await startClient(t, {
    timeoutMs: 3_600_000,
    probeTimeoutMs: 3_600_000,
    dial: (address, options) => {
      if (address === leader.address) return dial(address, options)
      dialling = options.signal
      return new Promise(() => undefined)
    },
  })
  const refused = t.throwsAsync(who(), { code: 'CLOSED' })
  await until(() => dialling !== undefined)
  await db.close({ timeoutMs: 0 })
  await until(() => dialling!.aborted)
  await refused
})

test('a query that runs at a follower is cut as one at the leader is when the client closes', async (t) => {
  const { follower, unanswered, db, who } = await startClient(t)
  unanswered.follower.add('querySql')
  const cut = t.throwsAsync(who(), { code: 'ABORTED' })
  await until(() => follower.asked('querySql') === 1)
  await db.close({ timeoutMs: 0 })
  await cut
})
