import test from 'ava'
import {
  append,
  Cluster,
  command,
  configurationEntry,
  electionTimeoutTicks,
  installSnapshot,
  leader,
  members,
  ofType,
  persist,
  receive,
  refused,
  requestVote,
  server,
  settle,
  take,
  testOptions,
  tick,
  voteResult,
} from './support.js'
import { promisedSilence, toldStrays, voteSilenceTicks } from '../../lib/raft/core.js'
import type { Raft } from '../../lib/raft/raft.js'
import { termsPerEpoch, type RequestVote } from '../../lib/raft/types.js'

function answerTo(raft: Raft, request: RequestVote, from = 2n) {
  settle(raft)
  receive(raft, from, request)
  const taken = take(raft)
  const [result] = ofType([...taken.messages, ...taken.messagesAfterPersist], 'requestVoteResult')
  return { granted: result!.granted, term: result!.term, vote: taken.vote, preVote: result!.preVote, taken }
}

test('a vote is given once per term, and again to the same candidate (dissertation §3.4)', (t) => {
  const raft = server()
  t.true(answerTo(raft, requestVote(2, [1, 1]), 2n).granted)
  t.false(answerTo(raft, requestVote(2, [1, 1]), 3n).granted)
  t.true(answerTo(raft, requestVote(2, [1, 1]), 2n).granted)
  t.true(answerTo(raft, requestVote(3, [1, 1]), 3n).granted)
})

test('the term 1 of a recovery gets no vote for a log from before it (decision 32)', (t) => {
  const entries = [configurationEntry(1, 1, members('1', '2', '3')), command(2, 3), command(3, 3)]
  for (const index of [4, 5]) entries.push(configurationEntry(index, 1, members('1', '2')))
  const grants = (term: number, from: bigint, last: [number, number]): boolean =>
    answerTo(server({ term, entries }), requestVote(term + 1, last), from).granted
  // C dqlite begins no epoch.
  for (const term of [4, termsPerEpoch])
    for (const from of [2n, 3n]) {
      t.false(grants(term, from, [2, 3]))
      t.false(grants(term, from, [9, 2]))
      t.true(grants(term, 2n, [5, 1]))
      t.true(grants(term, from, [6, term]))
    }
  t.false(grants(termsPerEpoch, 3n, [9, 3]), 'no voter any more')
  t.false(grants(termsPerEpoch, 3n, [9, 1]), 'nor where the founder has always led')
  t.false(grants(termsPerEpoch, 2n, [3, 3]), 'a voter that has not got the copy counts by the old members')
})

test('a change by the founder is not taken for a recovery because another voter has begun an epoch', (t) => {
  const raft = server({ entries: [1, 2].map((index) => configurationEntry(index, 1, members('1', '2', '3'))) })
  t.true(answerTo(raft, requestVote(termsPerEpoch + 1, [9, 2])).granted)
})

test('a vote survives a restart (dissertation §3.8)', (t) => {
  const raft = server({ term: 4, votedFor: 3n })
  t.false(answerTo(raft, requestVote(4, [1, 1]), 2n).granted)
  t.true(answerTo(raft, requestVote(4, [1, 1]), 3n).granted)
})

test('a vote in a term that is stored already is stored, too (dissertation §3.8)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1]))
  tick(raft, electionTimeoutTicks - 1)
  t.deepEqual(answerTo(raft, requestVote(2, [1, 1])).vote, { term: 2, votedFor: 2n })
  tick(raft, electionTimeoutTicks - 1)
  t.is(raft.state, 'follower', 'and restarts the election clock')
})

test('a granted vote leaves after the disk write, a refusal at once (dissertation §3.8)', (t) => {
  const raft = server()
  receive(raft, 2n, requestVote(2, [1, 1]))
  const granted = take(raft)
  t.deepEqual(granted.vote, { term: 2, votedFor: 2n })
  t.deepEqual(granted.messages, [])
  t.is(granted.messagesAfterPersist.length, 1)
  receive(raft, 3n, requestVote(2, [1, 1]))
  const refused = take(raft)
  t.is(refused.messages.length, 1)
  t.is(refused.vote, undefined)
})

test('a candidate with an older log gets no vote (dissertation §3.6.1)', (t) => {
  const log = [2, 3, 3]
  for (const [last, expected] of [
    [[4, 3], true],
    [[5, 3], true],
    [[2, 4], true],
    [[3, 3], false],
    [[9, 2], false],
    [[0, 0], false],
  ] as const) {
    t.is(answerTo(server({ log }), requestVote(5, [last[0], last[1]])).granted, expected, String(last))
    const preVote = requestVote(4, [last[0], last[1]], { preVote: true })
    t.is(answerTo(server({ log }), preVote).granted, expected, `pre-vote ${String(last)}`)
  }
})

test('the log that decides includes what the disk has yet to write (raft-wire §6.2)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  tick(raft, 100)
  receive(raft, 3n, requestVote(3, [1, 1], { disruptLeader: true }))
  t.false(ofType(take(raft).messagesAfterPersist, 'requestVoteResult').some(({ granted }) => granted))
})

test('a request of a lower term is refused with our term (dissertation §3.3)', (t) => {
  const { granted, term } = answerTo(server({ term: 5 }), requestVote(4, [9, 4]))
  t.false(granted)
  t.is(term, 5)
})

test('a pre-vote is answered in its own term and changes nothing (dissertation §9.6, raft-wire §6.3)', (t) => {
  const raft = server({ term: 3 })
  tick(raft, 9)
  const { granted, term, vote, preVote, taken } = answerTo(raft, requestVote(4, [1, 1], { preVote: true }))
  t.true(granted)
  t.is(term, 4)
  t.true(preVote)
  t.is(vote, undefined)
  t.is(taken.messages.length, 1)
  t.is(raft.term, 3)
  tick(raft)
  t.is(raft.state, 'candidate', 'the clock ran on')
})

test('a real vote restarts the election clock (raft-wire §6.3)', (t) => {
  const raft = server()
  tick(raft, 9)
  t.true(answerTo(raft, requestVote(2, [1, 1])).granted)
  tick(raft, 9)
  t.is(raft.state, 'follower')
})

test('a follower with a leader refuses votes and keeps its term (dissertation §4.2.3, raft-wire §6.3)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 3n, append(2, [1, 1]))
  for (const preVote of [true, false]) {
    const { granted, term } = answerTo(raft, requestVote(7, [9, 6], { preVote }))
    t.false(granted)
    t.is(term, preVote ? 7 : 2)
    t.is(raft.term, 2)
  }
})

test('who has heard a leader grants no vote for half a minimum election timeout, whatever its own is (dissertation §4.2.3)', (t) => {
  const raft = server({ term: 2, random: () => 0.9 })
  receive(raft, 3n, append(2, [1, 1]))
  tick(raft, electionTimeoutTicks / 2 - 1)
  t.false(answerTo(raft, requestVote(3, [1, 1], { preVote: true })).granted)
  tick(raft)
  t.true(answerTo(raft, requestVote(3, [1, 1], { preVote: true })).granted)
  t.is(raft.leader?.id, 3n, 'a pre-vote changes nothing')
})

test('the silence is never shorter than two heartbeats, nor longer than the election timeout', (t) => {
  for (const [electionTimeoutTicks, heartbeatTicks, silence] of [
    [30, 5, 15],
    [7, 1, 4],
    [10, 4, 8],
    [10, 9, 10],
  ] as const)
    t.is(voteSilenceTicks({ ...testOptions, id: 1n, electionTimeoutTicks, heartbeatTicks }), silence)
})

test('a higher term does not end the silence: it was promised to a leader that may hold a lease (dissertation §6.4.1)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 3n, append(2, [1, 1]))
  // The late answer of a server that stood for election behind a partition, to when we were leader ourselves.
  receive(raft, 2n, refused(5, 1, 1))
  t.is(raft.term, 5)
  t.is(raft.leader, undefined)
  t.false(answerTo(raft, requestVote(6, [9, 9])).granted)
  tick(raft, electionTimeoutTicks / 2)
  t.true(answerTo(raft, requestVote(6, [9, 9])).granted)
})

test('a leader refuses votes and stays (dissertation §4.2.3)', (t) => {
  const raft = leader()
  t.false(answerTo(raft, requestVote(9, [9, 8])).granted)
  t.is(raft.state, 'leader')
  t.is(raft.term, 2)
})

test('a transfer overrides the stickiness of followers and of the leader (dissertation §3.10, §4.2.3)', (t) => {
  const follower = server({ term: 2 })
  receive(follower, 3n, append(2, [1, 1]))
  t.true(answerTo(follower, requestVote(3, [1, 1], { disruptLeader: true })).granted)

  const raft = leader()
  t.true(answerTo(raft, requestVote(3, [2, 2], { disruptLeader: true })).granted)
  t.is(raft.state, 'follower')
})

test('a server votes whatever its own configuration says: the candidate counts (dissertation §4.1, §4.2.2)', (t) => {
  for (const configuration of [members('1s', '2', '3'), members('1x', '2', '3'), members('2', '3')]) {
    t.true(answerTo(server({ configuration }), requestVote(2, [1, 1])).granted)
    t.true(answerTo(server({ configuration }), requestVote(2, [1, 1], { preVote: true })).granted)
  }
})

test('a new voter that has not heard of its promotion is enough to elect the only old one again (dissertation §4.1)', (t) => {
  // 1, the only voter, stored the promotion of 2 and restarted before 2 had it.
  const cluster = new Cluster(members('1', '2s'))
  cluster.elect()
  cluster.propose()
  const { disk } = cluster.get(1n)
  disk.entries.push(configurationEntry(disk.entries.length + 1, disk.term, members('1', '2')))
  cluster.restart(1n)
  t.is(cluster.elect().id, 1n)
  cluster.propose()
  t.is(cluster.leader.commitIndex, cluster.leader.lastIndex)
})

test('a server without a log gives no vote: it has lost its disk, or was never a voter', (t) => {
  t.false(answerTo(server({ term: 0, entries: [] }), requestVote(1, [0, 0])).granted)
})

test('who has lost entries votes only for a log that is as up-to-date as the lost one (decision 14)', (t) => {
  const grants = (last: [number, number]) =>
    answerTo(server({ term: 3, entries: [], forgotten: { index: 5, term: 3 } }), requestVote(5, last)).granted
  t.false(grants([9, 2]))
  t.false(grants([4, 3]))
  t.true(grants([5, 3]))
  t.true(grants([2, 4]))
})

test('what was lost is back when the disk has as much: by entries, by a snapshot, or at a start (decision 14)', (t) => {
  const lost = { term: 2, forgotten: { index: 3, term: 2 } }
  const raft = server(lost)
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  settle(raft)
  receive(raft, 2n, append(2, [2, 2], [command(3, 2)]))
  take(raft)
  t.deepEqual(raft.forgotten, lost.forgotten)
  persist(raft, 3, 2)
  t.is(raft.forgotten, undefined)

  const installed = server(lost)
  receive(installed, 2n, installSnapshot(2, [3, 2]))
  settle(installed)
  t.is(installed.forgotten, undefined)
  t.is(server({ ...lost, log: [2, 2] }).forgotten, undefined)
})

test('a server that is installing a snapshot does not vote (raft-wire §6.3)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 3n, installSnapshot(2, [9, 2]))
  take(raft)
  receive(raft, 2n, requestVote(3, [9, 2], { disruptLeader: true }))
  t.deepEqual(
    ofType(take(raft).messagesAfterPersist, 'requestVoteResult').map(({ granted }) => granted),
    [false],
  )
})

test('after a start a server is silent on votes for quietTicks: it may have promised a leader its lease', (t) => {
  const raft = server({ quietTicks: electionTimeoutTicks, random: () => 0.9 })
  tick(raft, electionTimeoutTicks - 1)
  t.false(answerTo(raft, requestVote(2, [1, 1])).granted)
  t.is(raft.term, 1)
  t.false(answerTo(raft, requestVote(2, [1, 1], { preVote: true })).granted)
  tick(raft)
  t.true(answerTo(raft, requestVote(2, [1, 1], { preVote: true })).granted)
  t.true(answerTo(raft, requestVote(2, [1, 1])).granted)
})

test('so is one that has lost its log: it may have promised all the same (decision 14)', (t) => {
  const raft = server({ quietTicks: 1, term: 2, entries: [], forgotten: { index: 3, term: 2 } })
  t.false(answerTo(raft, requestVote(3, [3, 2])).granted)
  tick(raft)
  t.true(answerTo(raft, requestVote(3, [3, 2])).granted)
})

test('the silence does not stand in the way of a transfer', (t) => {
  const raft = server({ quietTicks: electionTimeoutTicks })
  t.true(answerTo(raft, requestVote(2, [1, 1], { disruptLeader: true })).granted)
})

test('a whole cluster that restarts has a leader as soon as its silence is over', (t) => {
  for (const quietTicks of [electionTimeoutTicks / 2, electionTimeoutTicks]) {
    const cluster = new Cluster(members('1', '2', '3'), { quietTicks, random: () => 0.999 })
    let ticks = 0
    cluster.tickUntil(() => {
      ticks++
      return cluster.leaders.length === 1
    })
    t.true(ticks > quietTicks && ticks <= quietTicks + 4, `${ticks} ticks`)
  }
})

test('a server asks for votes after a start only when its own silence is over, in the order of the configuration', (t) => {
  for (const [id, expected] of [
    [1n, 7],
    [2n, 9],
    [3n, 11],
  ] as const) {
    const raft = server({ id, quietTicks: 5, random: () => 0.999 })
    tick(raft, expected - 1)
    t.is(raft.state, 'follower')
    tick(raft)
    t.is(raft.state, 'candidate')
    // Whoever leads is followed at once, and from then on the timeout is the usual one.
    receive(raft, id === 1n ? 2n : 1n, append(1, [1, 1]))
    tick(raft, 18)
    t.is(raft.state, 'follower')
  }
})

test('the features word says whether the silence outlasts a restart, and how long it is by the clock', (t) => {
  const silence = electionTimeoutTicks / 2
  const lease = { tickLength: 100, fraction: 0.9 }
  for (const [options, features] of [
    [{ quietTicks: silence }, 1],
    [{ quietTicks: silence - 1 }, 0],
    [{ quietTicks: 0, lease }, 0],
    // The first tick may come at once, and the clock may tell whole units.
    [{ quietTicks: silence, lease }, 1 + 256 * (100 * (silence - 1) - 1)],
    [{ quietTicks: silence, lease: { ...lease, tickLength: 1e9 } }, 2 ** 32 - 256 + 1],
  ] as const) {
    const raft = server({ term: 2, ...options })
    receive(raft, 2n, append(2, [1, 1]))
    t.is(ofType(take(raft).messages, 'appendEntriesResult')[0]!.features, features)
  }
  t.is(promisedSilence(1 + 256 * 99), 99)
  t.is(promisedSilence(256 * 99), 0)
})

test('the longest log with the oldest term can be elected: a pre-vote tells the terms apart (dissertation §3.3, §9.6)', (t) => {
  // The others went on to term 7 without an entry; their pre-votes fail on the log, ours would fail on the term.
  const longest = server({ term: 3, log: [3, 3] })
  t.false(answerTo(longest, requestVote(8, [2, 3], { preVote: true })).granted)
  t.is(longest.term, 7)

  // Or they answer ours, and say so.
  const candidate = server({ term: 3, log: [3, 3] })
  tick(candidate, electionTimeoutTicks)
  const other = server({ id: 2n, term: 7, log: [3] })
  const { term, granted } = answerTo(other, requestVote(4, [3, 3], { preVote: true }), 1n)
  t.false(granted)
  t.is(term, 7)
  receive(candidate, 2n, voteResult(term, granted, true))
  t.is(candidate.term, 7)
})

test('messages from ourselves and from id 0 are ignored', (t) => {
  const raft = server()
  for (const id of [0n, 1n]) receive(raft, id, requestVote(9, [9, 9]))
  t.is(raft.term, 1)
  t.is(raft.ready(), undefined)
})

test('a follower tells its leader how many voters ask for its vote, until they stop, get no answer, or another one leads (decision 37)', (t) => {
  const raft = server({ configuration: members('1', '2', '3', '4', '5') })
  const told = (term = 1): number => {
    receive(raft, 2n, append(term, [1, 1]))
    const { messages, messagesAfterPersist } = take(raft)
    return toldStrays(ofType([...messages, ...messagesAfterPersist], 'appendEntriesResult')[0]!.features)
  }
  const ask = (from: bigint) => answerTo(raft, requestVote(2, [1, 1], { preVote: true }), from)
  t.is(told(), 0)
  for (const from of [3n, 4n, 4n, 9n]) ask(from)
  for (let ticks = 0; ticks <= 2 * electionTimeoutTicks; ticks++) {
    t.is(told(), 2)
    tick(raft, 1)
  }
  t.is(told(), 0)
  for (const from of [3n, 4n]) ask(from)
  raft.step({ type: 'unreachable', to: 4n })
  ask(4n)
  t.deepEqual([told(), told(2)], [1, 0])
})
