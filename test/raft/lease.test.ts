/** The leader's lease (dissertation §6.4.1), and what a follower does that knows its leader to be gone. */
import test from 'ava'
import {
  append,
  appended,
  command,
  elect,
  electionTimeoutTicks,
  installSnapshot,
  leader,
  members,
  ofType,
  propose,
  receive,
  refused,
  requestVote,
  server,
  settle,
  testOptions,
  tick,
} from './support.js'
import type { Raft } from '../../lib/raft/raft.js'
import type { Index, ServerId } from '../../lib/raft/types.js'

const lease = { tickLength: 100, fraction: 0.9 }
const promise = 400
const silent = 1 + 256 * promise
const { heartbeatTicks } = testOptions

const isQuestion = (index: Index) => index > 2 ** 50

/** Tells the time to a leader, and gives the questions that leave. */
function questionsAt(raft: Raft, now: number): { to: ServerId; index: Index }[] {
  for (let left = heartbeatTicks; left > 0; left--) raft.step({ type: 'tick', now })
  return ofType(settle(raft).messages, 'appendEntries')
    .map(({ to, prev }) => ({ to, index: prev.index }))
    .filter(({ index }) => isQuestion(index))
}

/** Leads term 2, its barrier is committed, and the others have said that they keep silent. */
function trusted(others: readonly ServerId[] = [2n, 3n], more: Parameters<typeof leader>[0] = {}): Raft {
  const raft = leader({ lease, ...more })
  for (const id of others) receive(raft, id, appended(2, 2, silent))
  settle(raft)
  return raft
}

const answer = (raft: Raft, from: ServerId, index: Index, features = silent) =>
  receive(raft, from, refused(2, index, 2, features))

test('a lease is counted from the time before the question left, not from the answer (dissertation §6.4.1)', (t) => {
  const raft = trusted()
  t.is(raft.leaseUntil, -Infinity)
  const [first] = questionsAt(raft, 1000)
  raft.step({ type: 'tick', now: 1300 })
  answer(raft, first!.to, first!.index)
  t.is(raft.leaseUntil, 1000 + promise * lease.fraction)
})

test('a question and a heartbeat leave together, whatever was sent since the last one', (t) => {
  const raft = trusted()
  questionsAt(raft, 1000)
  raft.step({ type: 'tick', now: 1100 })
  propose(raft)
  settle(raft)
  for (let left = heartbeatTicks - 1; left > 0; left--) raft.step({ type: 'tick', now: 1200 })
  const sent = ofType(settle(raft).messages, 'appendEntries').filter(({ to }) => to === 2n)
  t.deepEqual(
    sent.map(({ prev }) => isQuestion(prev.index)),
    [false, true],
  )
})

test('successes do not extend a lease: they do not say which message they answer', (t) => {
  const raft = trusted()
  questionsAt(raft, 1000)
  for (const id of [2n, 3n]) receive(raft, id, appended(2, 2, silent))
  t.is(raft.leaseUntil, -Infinity)
})

test('a lease needs promises of a majority, the leader included', (t) => {
  const configuration = members('1', '2', '3', '4', '5')
  const raft = trusted([2n, 3n, 4n, 5n], { configuration })
  const asked = questionsAt(raft, 1000)
  const again = questionsAt(raft, 1200)
  answer(raft, 2n, again[0]!.index)
  t.is(raft.leaseUntil, -Infinity, 'two of five')
  answer(raft, 3n, asked[0]!.index)
  t.is(raft.leaseUntil, 1000 + 360, 'the older promise of the two counts')
  answer(raft, 4n, again[0]!.index)
  t.is(raft.leaseUntil, 1200 + 360)
  answer(raft, 4n, asked[0]!.index)
  t.is(raft.leaseUntil, 1200 + 360, 'a late answer takes nothing back')
})

test('members that promise nothing are not asked and do not count: C members, and ours that do not say for how long', (t) => {
  for (const features of [0, 1]) {
    const raft = leader({ lease })
    receive(raft, 2n, appended(2, 2, features))
    receive(raft, 3n, appended(2, 2, features))
    // C members are asked once whether they hold the barrier.
    tick(raft, heartbeatTicks)
    for (const { to, prev } of ofType(settle(raft).messages, 'appendEntries'))
      receive(raft, to, isQuestion(prev.index) ? refused(2, prev.index, 2, features) : appended(2, 2, features))
    t.deepEqual(questionsAt(raft, 1000), [])
    // Asked for a read, they confirm it, and nothing more.
    raft.step({ type: 'readIndex', id: 1 })
    const [question] = ofType(settle(raft).messages, 'appendEntries').filter(({ prev }) => isQuestion(prev.index))
    answer(raft, 2n, question!.prev.index, features)
    t.is(settle(raft).reads.length, 1)
    t.is(raft.leaseUntil, -Infinity)
  }
})

test('a round of reads extends the lease as well', (t) => {
  const raft = trusted()
  raft.step({ type: 'tick', now: 1000 })
  settle(raft)
  raft.step({ type: 'readIndex', id: 1 })
  const question = ofType(settle(raft).messages, 'appendEntries').find(({ prev }) => isQuestion(prev.index))
  answer(raft, 2n, question!.prev.index)
  t.is(raft.leaseUntil, 1000 + 360)
})

test('an answer to a question that was never asked extends nothing', (t) => {
  const raft = trusted()
  const [first] = questionsAt(raft, 1000)
  answer(raft, 2n, first!.index + 1)
  t.is(raft.leaseUntil, -Infinity)
  answer(raft, 2n, first!.index)
  t.not(raft.leaseUntil, -Infinity, 'nor does it stand in the way')
})

test('before an entry of its own term is committed a leader has no lease (dissertation §6.4)', (t) => {
  const raft = server({ lease })
  elect(raft)
  receive(raft, 2n, refused(2, 1, 1, silent))
  const [first] = questionsAt(raft, 1000)
  answer(raft, 2n, first!.index)
  t.is(raft.leaseUntil, -Infinity)
  receive(raft, 2n, appended(2, 2, silent))
  t.is(raft.leaseUntil, 1000 + 360)
})

test('a transfer voids the lease, and once the target was asked it never comes back in this term (dissertation §3.10)', (t) => {
  for (const isAsked of [false, true]) {
    const raft = trusted()
    const [first] = questionsAt(raft, 1000)
    answer(raft, 2n, first!.index)
    // What is not committed keeps the target from being asked.
    if (!isAsked) propose(raft)
    raft.step({ type: 'transfer', request: 1, to: 2n })
    t.is(raft.leaseUntil, -Infinity)
    t.is(ofType(settle(raft).messages, 'timeoutNow').length, isAsked ? 1 : 0)
    for (const id of [2n, 3n]) receive(raft, id, appended(2, 2, silent))
    tick(raft, electionTimeoutTicks)
    t.false(raft.isTransferring)
    const [later] = questionsAt(raft, 3000)
    answer(raft, 2n, later!.index)
    t.is(raft.leaseUntil, isAsked ? -Infinity : 3000 + 360)
  }
})

test('a change of the members voids what the old ones promised (dissertation §4.1)', (t) => {
  const raft = trusted()
  const [first, other] = questionsAt(raft, 1000)
  answer(raft, 2n, first!.index)
  raft.step({ type: 'change', request: 1, change: { type: 'remove', id: 3n } })
  t.is(raft.leaseUntil, -Infinity)
  answer(raft, other!.to, other!.index)
  t.is(raft.leaseUntil, -Infinity, 'asked before the change')
  const [later] = questionsAt(raft, 1300)
  answer(raft, 2n, later!.index)
  t.is(raft.leaseUntil, 1300 + 360)
})

test('so it does when the answer of one who stays comes after the change', (t) => {
  const raft = trusted()
  const [first] = questionsAt(raft, 1000)
  raft.step({ type: 'change', request: 1, change: { type: 'remove', id: 3n } })
  answer(raft, 2n, first!.index)
  t.is(raft.leaseUntil, -Infinity)
})

test('a leader that removes itself has no lease: the last voter may lead alone the moment it starts', (t) => {
  const configuration = members('1', '2')
  const raft = trusted([2n], { configuration })
  raft.step({ type: 'change', request: 1, change: { type: 'remove', id: 1n } })
  const [first] = questionsAt(raft, 1000)
  answer(raft, 2n, first!.index)
  t.is(raft.leaseUntil, -Infinity)
})

test('the only voter has a lease without end: nobody is elected without it', (t) => {
  const raft = server({ configuration: members('1', '2s') })
  settle(raft)
  t.is(raft.leaseUntil, Infinity)
})

test('a lone voter that starts counts its questions from elsewhere: old answers mean nothing', (t) => {
  const question = (random: number) => {
    const raft = server({ configuration: members('1', '2s'), random: () => random, lease })
    settle(raft)
    raft.step({ type: 'change', request: 1, change: { type: 'assign', id: 2n, role: 'voter' } })
    settle(raft)
    for (const index of [1, 2]) {
      receive(raft, 2n, appended(2, index, silent))
      settle(raft)
    }
    return questionsAt(raft, 1000).at(-1)!.index
  }
  t.true(Math.abs(question(0.3) - question(0.7)) > 2 ** 30)
})

test('who is no leader any more has no lease', (t) => {
  const raft = trusted()
  const [first] = questionsAt(raft, 1000)
  answer(raft, 2n, first!.index)
  receive(raft, 3n, refused(3, 1, 1))
  t.is(raft.leaseUntil, -Infinity)
})

// ------------------------------------------------------------------------------------------------ a leader that is gone

const silence = electionTimeoutTicks / 2

test('a follower whose leader is gone asks for votes when the silence of the others is over (dissertation §4.2.3)', (t) => {
  const raft = server({ id: 2n, term: 2, random: () => 0.9 })
  receive(raft, 1n, append(2, [1, 1]))
  tick(raft)
  raft.step({ type: 'gone', server: 1n })
  tick(raft, silence)
  t.is(raft.state, 'follower')
  tick(raft)
  t.is(raft.state, 'candidate')
  t.true(ofType(settle(raft).messages, 'requestVote').every(({ preVote }) => preVote))
  // Refused: too early for somebody. It asks again soon.
  tick(raft, 4 * heartbeatTicks)
  t.true(ofType(settle(raft).messages, 'requestVote').length > 0)
})

test('the voters ask one after the other, from the one that follows the leader in the configuration', (t) => {
  const waits = [1n, 2n, 4n].map((id) => {
    const raft = server({ id, term: 2, random: () => 0.9, configuration: members('1', '2', '3', '4') })
    receive(raft, 3n, append(2, [1, 1]))
    raft.step({ type: 'gone', server: 3n })
    let ticks = 0
    for (; raft.state === 'follower'; ticks++) tick(raft)
    return ticks
  })
  t.deepEqual(waits, [silence + 2 + heartbeatTicks, silence + 2 + 2 * heartbeatTicks, silence + 2])
})

test('the turn of a voter that lacks entries is not waited out; that of one who may win is', (t) => {
  const ticksAfterRequest = (lastIndex: number, ...more: string[]): number => {
    const raft = server({ id: 3n, term: 2, random: () => 0.9, configuration: members('1', '2', '3', ...more) })
    receive(raft, 1n, append(2, [1, 1], [command(2, 2), command(3, 2)]))
    settle(raft)
    raft.step({ type: 'gone', server: 1n })
    tick(raft, silence + 2)
    receive(raft, 2n, requestVote(3, [lastIndex, 2], { preVote: true }))
    let ticks = 0
    for (; raft.state === 'follower'; ticks++) tick(raft)
    return ticks
  }
  t.true(heartbeatTicks > 1)
  t.deepEqual(
    [ticksAfterRequest(2), ticksAfterRequest(3), ticksAfterRequest(2, '4', '5')],
    [1, heartbeatTicks, heartbeatTicks],
  )
})

test('who has moved up in line and hears its leader again keeps the silence that it promises', (t) => {
  const raft = server({ id: 2n, term: 2, electionTimeoutTicks: 30, heartbeatTicks: 5 })
  receive(raft, 1n, installSnapshot(2, [9, 2]))
  raft.step({ type: 'gone', server: 1n })
  tick(raft, raft.voteSilenceTicks)
  // All in one tick: it refuses a pre-vote, has installed the snapshot, and answers a question.
  receive(raft, 3n, requestVote(3, [9, 2], { preVote: true }))
  settle(raft)
  receive(raft, 1n, append(2, [2 ** 52 + 1, 2]))
  tick(raft, raft.voteSilenceTicks - 1)
  t.deepEqual(ofType(settle(raft).messages, 'requestVote'), [])
})

test('the absence of anybody but the leader means nothing, and that of the leader nothing to a spare', (t) => {
  const follower = server({ id: 2n, term: 2, random: () => 0.9 })
  receive(follower, 1n, append(2, [1, 1]))
  follower.step({ type: 'gone', server: 3n })
  const spare = server({ id: 2n, term: 2, configuration: members('1', '2x', '3') })
  receive(spare, 1n, append(2, [1, 1]))
  spare.step({ type: 'gone', server: 1n })
  for (const raft of [follower, spare]) {
    tick(raft, electionTimeoutTicks + 5)
    t.is(raft.state, 'follower')
  }
})

test('a leader that is heard a tick later was not gone', (t) => {
  const raft = server({ id: 2n, term: 2, random: () => 0.9 })
  receive(raft, 1n, append(2, [1, 1]))
  raft.step({ type: 'gone', server: 1n })
  // Read from the socket before the news was: the last words.
  receive(raft, 1n, append(2, [1, 1]))
  tick(raft, silence)
  receive(raft, 1n, append(2, [1, 1]))
  tick(raft, electionTimeoutTicks)
  t.is(raft.state, 'follower')
})

test('its last words, in the tick of the news, do not take the news back', (t) => {
  const raft = server({ id: 2n, term: 2 })
  receive(raft, 1n, append(2, [1, 1]))
  raft.step({ type: 'gone', server: 1n })
  receive(raft, 1n, append(2, [1, 1]))
  tick(raft, electionTimeoutTicks - 1)
  t.is(raft.state, 'candidate')
})

test('the news gets nobody a vote: who has heard the leader is silent all the same', (t) => {
  const raft = server({ id: 3n, term: 2 })
  receive(raft, 1n, append(2, [1, 1]))
  raft.step({ type: 'gone', server: 1n })
  tick(raft, silence - 1)
  receive(raft, 2n, requestVote(3, [9, 9], { preVote: true }))
  t.false(ofType(settle(raft).messages, 'requestVoteResult')[0]!.granted)
})
