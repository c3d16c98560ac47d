import test from 'ava'
import {
  all,
  append,
  appended,
  bytes,
  Cluster,
  command,
  configurationEntry,
  electionTimeoutTicks,
  installSnapshot,
  leader,
  members,
  obstacles,
  ofType,
  propose,
  receive,
  refused,
  requestVote,
  server,
  settle,
  take,
  testOptions,
  three,
  tick,
  timeoutNow,
} from './support.js'
import { featureBusy } from '../../lib/raft/core.js'
import type { Raft } from '../../lib/raft/raft.js'
import type { AppendEntriesResult, Message, ServerId } from '../../lib/raft/types.js'

function transfer(raft: Raft, to?: ServerId) {
  return raft.step({ type: 'transfer', request: 7, to })
}
function askedOf(raft: Raft) {
  return ofType(settle(raft).messages, 'timeoutNow').map(({ to, term, last }) => [to, term, last.index, last.term])
}

test('a target that has everything is asked at once, and only once (dissertation §3.10, raft-wire §6.8)', (t) => {
  const raft = leader()
  t.is(transfer(raft, 3n), undefined)
  t.deepEqual(askedOf(raft), [[3n, 2, 2, 2]])
  receive(raft, 3n, appended(2, 2))
  tick(raft, testOptions.heartbeatTicks)
  t.deepEqual(askedOf(raft), [])
})

test('a target whose connection has broken is asked again when it answers as a follower', (t) => {
  const raft = leader()
  const askedAfterAnswer = (from: ServerId) => {
    receive(raft, from, appended(2, 2))
    return askedOf(raft)
  }
  transfer(raft, 3n)
  t.is(askedOf(raft).length, 1)
  raft.step({ type: 'unreachable', to: 2n })
  t.deepEqual(askedAfterAnswer(3n), [])
  raft.step({ type: 'unreachable', to: 3n })
  t.deepEqual(askedAfterAnswer(2n), [])
  t.deepEqual(askedAfterAnswer(3n), [[3n, 2, 2, 2]])
  t.deepEqual(askedAfterAnswer(3n), [], 'once for each break')
})

test('a target that is behind is asked when it has everything (dissertation §3.10)', (t) => {
  const raft = leader()
  propose(raft)
  settle(raft)
  transfer(raft, 3n)
  t.deepEqual(askedOf(raft), [])
  receive(raft, 3n, appended(2, 3))
  t.deepEqual(askedOf(raft), [[3n, 2, 3, 2]])
})

test('the target is not asked before all is committed: the clients of these entries get their answer from us', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4') })
  propose(raft)
  settle(raft)
  receive(raft, 2n, appended(2, 3))
  transfer(raft, 2n)
  t.deepEqual(askedOf(raft), [])
  receive(raft, 3n, appended(2, 3))
  t.deepEqual(askedOf(raft), [[2n, 2, 3, 2]], 'but then at once, whoever has completed the majority')
})

test('of two that have everything, the one that has answered the last question is chosen', (t) => {
  const raft = leader()
  raft.step({ type: 'readIndex', id: 1 })
  const { prev } = ofType(settle(raft).messages, 'appendEntries').find(({ to }) => to === 3n)!
  receive(raft, 3n, refused(2, prev.index, 2))
  transfer(raft)
  t.deepEqual(askedOf(raft), [[3n, 2, 2, 2]])
})

test('one that cannot be reached is not chosen, although it has most', (t) => {
  const raft = leader()
  propose(raft)
  settle(raft)
  receive(raft, 2n, appended(2, 3))
  raft.step({ type: 'unreachable', to: 2n })
  transfer(raft)
  receive(raft, 3n, appended(2, 3))
  t.deepEqual(askedOf(raft), [[3n, 2, 3, 2]])
  t.false(raft.isSuccessorAway)
  raft.step({ type: 'unreachable', to: 3n })
  t.true(raft.isSuccessorAway)
})

test('while it runs nothing is appended and no leader is named (dissertation §3.10, raft-wire §6.8)', (t) => {
  const raft = leader()
  transfer(raft, 3n)
  t.true(raft.isTransferring)
  t.is(raft.leader, undefined)
  t.is(propose(raft), 'notLeader')
  t.is(raft.step({ type: 'propose', entries: [{ type: 'barrier' }] }), 'notLeader')
  t.is(raft.step({ type: 'change', request: 1, change: { type: 'remove', id: 2n } }), 'notLeader')
  t.is(transfer(raft, 2n), 'notLeader')
})

test('it ends with the office (raft-wire §6.8)', (t) => {
  const raft = leader()
  transfer(raft, 3n)
  settle(raft)
  receive(raft, 3n, requestVote(3, [2, 2], { disruptLeader: true }))
  t.is(raft.state, 'follower')
  const taken = settle(raft)
  t.deepEqual(taken.outcomes, [{ request: 7, result: 'done' }])
  t.true(ofType(taken.messagesAfterPersist, 'requestVoteResult')[0]!.granted)
})

test('it fails after an election timeout, and the leader goes on (dissertation §3.10)', (t) => {
  const raft = leader()
  transfer(raft, 3n)
  tick(raft, electionTimeoutTicks)
  t.deepEqual(settle(raft).outcomes, [{ request: 7, result: 'timedOut' }])
  t.false(raft.isTransferring)
  t.is(raft.leader?.id, 1n)
  t.is(propose(raft), undefined)
})

test('without a target the voter that is furthest is chosen (raft-wire §6.8)', (t) => {
  const raft = leader()
  propose(raft)
  settle(raft)
  receive(raft, 3n, appended(2, 3))
  settle(raft)
  t.is(transfer(raft), undefined)
  t.deepEqual(askedOf(raft), [[3n, 2, 3, 2]])
})

test('the target must be another voter (raft-wire §6.8)', (t) => {
  const raft = leader({ configuration: members('1', '2', '4s') })
  for (const id of [1n, 4n, 9n]) t.is(transfer(raft, id), 'badTarget')
  t.is(transfer(server({ configuration: members('1', '4s') })), 'noTarget')
  t.is(transfer(server()), 'notLeader')
})

test('who is asked campaigns at once, without pre-vote, and says that it may disrupt (dissertation §3.10, §4.2.3)', (t) => {
  const raft = server({ term: 2, log: [2] })
  receive(raft, 2n, append(2, [2, 2]))
  settle(raft)
  receive(raft, 2n, timeoutNow(2, [2, 2]))
  t.is(raft.state, 'candidate')
  const taken = take(raft)
  t.deepEqual(taken.vote, { term: 3, votedFor: 1n })
  t.deepEqual(
    taken.messagesAfterPersist.map(({ message }) => message),
    [2, 3].map(() => requestVote(3, [2, 2], { disruptLeader: true })),
  )
  t.is(taken.messages.length, 0)
})

test('only a voter that follows the sender and has exactly its log obeys (raft-wire §6.8)', (t) => {
  const following = (configuration = three): Raft => {
    const raft = server({ configuration, term: 2, log: [2] })
    receive(raft, 2n, append(2, [2, 2]))
    settle(raft)
    return raft
  }
  const refuses = (raft: Raft, from: ServerId, message = timeoutNow(2, [2, 2])): void => {
    const before = raft.state
    receive(raft, from, message)
    t.is(raft.state, before)
  }
  refuses(following(), 3n)
  refuses(following(), 2n, timeoutNow(1, [2, 2]))
  refuses(following(), 2n, timeoutNow(2, [3, 2]))
  refuses(following(), 2n, timeoutNow(2, [2, 1]))
  refuses(following(members('1s', '2', '3')), 2n)
  refuses(leader(), 2n, timeoutNow(2, [2, 2]))
  const writing = following()
  receive(writing, 2n, append(2, [2, 2], [command(3, 2)]))
  take(writing)
  refuses(writing, 2n, timeoutNow(2, [3, 2]))
  const installing = following()
  receive(installing, 2n, installSnapshot(2, [9, 2]))
  refuses(installing, 2n)
})

test('who has lost entries does not obey (decision 14)', (t) => {
  const raft = server({ term: 2, forgotten: { index: Infinity, term: 2 } })
  receive(raft, 2n, append(2, [1, 1]))
  receive(raft, 2n, timeoutNow(2, [1, 1]))
  t.is(raft.state, 'follower')
})

/** Asked right behind entry 3, as C 1.11 asks. */
function askedWhileWriting(): Raft {
  const raft = server({ term: 2, log: [2] })
  receive(raft, 2n, append(2, [2, 2], [command(3, 2)]))
  receive(raft, 2n, timeoutNow(2, [3, 2]))
  return raft
}

test('who is asked while it writes its last entries campaigns when its disk has them', (t) => {
  const raft = askedWhileWriting()
  t.is(raft.state, 'follower')
  t.deepEqual(
    ofType(settle(raft).messagesAfterPersist, 'requestVote').map(({ term, disruptLeader }) => [term, disruptLeader]),
    [
      [3, true],
      [3, true],
    ],
  )
})

test('also if it is one of those entries that makes it a voter', (t) => {
  const raft = server({ term: 2, configuration: members('1s', '2', '3') })
  receive(raft, 2n, append(2, [1, 1], [configurationEntry(2, 2, three)]))
  receive(raft, 2n, timeoutNow(2, [2, 2]))
  settle(raft)
  t.true(raft.isTakingOver)
})

test('but not if the leader has gone on meanwhile, or another one leads', (t) => {
  for (const [from, message] of [
    [2n, append(2, [3, 2], [command(4, 2)])],
    [3n, append(3, [3, 2])],
  ] as const) {
    const raft = askedWhileWriting()
    receive(raft, from, message)
    settle(raft)
    t.is(raft.state, 'follower')
  }
})

test('a cluster hands over within a round trip, and nothing is lost', (t) => {
  const cluster = new Cluster(members('1', '2', '3', '4', '5'))
  const old = cluster.elect()
  cluster.propose(5)
  const { lastIndex } = old
  cluster.step(old.id, { type: 'transfer', request: 7, to: 4n })
  t.is(cluster.leader.id, 4n)
  t.deepEqual(cluster.get(old.id).outcomes, [{ request: 7, result: 'done' }])
  t.is(cluster.leader.lastIndex, lastIndex + 1)
  cluster.tick(testOptions.heartbeatTicks)
  for (const { raft } of cluster.members.values()) t.is(raft.commitIndex, lastIndex + 1)
})

test('who has lost entries is not chosen as successor: it would not campaign (decision 14)', (t) => {
  const cluster = new Cluster(three)
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  t.is(cluster.raft(2n).lastPersisted, old.lastIndex)
  t.is(old.heir, 3n)
  cluster.step(old.id, { type: 'transfer', request: 1, to: undefined })
  t.is(cluster.leader.id, 3n)
})

test('nobody is asked to take over whose election needs the vote of one who has lost entries (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2', '3', '4'))
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.cut.add(4n)
  cluster.tick(2 * electionTimeoutTicks)
  cluster.step(old.id, { type: 'transfer', request: 1, to: 3n })
  cluster.tick(4 * electionTimeoutTicks)
  t.is(cluster.leader, old)
  t.deepEqual(cluster.get(old.id).outcomes, [{ request: 1, result: 'timedOut' }])

  cluster.cut.clear()
  cluster.tick(testOptions.heartbeatTicks)
  cluster.step(old.id, { type: 'transfer', request: 2, to: 3n })
  t.is(cluster.leader.id, 3n)
})

for (const [name, [begin, end]] of Object.entries(obstacles))
  test(`nor while ${name}, and its vote is needed in place of that one (decision 14)`, (t) => {
    const cluster = new Cluster(members('1', '2', '3', '4'))
    const old = cluster.elect()
    cluster.loseLog(2n)
    cluster.tick(electionTimeoutTicks)
    begin(cluster)
    cluster.step(old.id, { type: 'transfer', request: 1, to: 3n })
    cluster.tick(4 * electionTimeoutTicks)
    t.is(cluster.leader, old)

    end(cluster)
    cluster.tick(electionTimeoutTicks)
    cluster.step(old.id, { type: 'transfer', request: 2, to: 3n })
    t.is(cluster.leader.id, 3n)
  })

test('transfers that fail while nothing is committed share one barrier (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2', '3', '4'))
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  for (const id of [3n, 4n]) cluster.get(id).isDiskStuck = true
  for (const request of [1, 2, 3]) {
    t.is(cluster.step(old.id, { type: 'transfer', request, to: 3n }), undefined)
    cluster.tick(2 * electionTimeoutTicks)
  }
  t.is(old.lastIndex - old.commitIndex, 1)

  for (const id of [3n, 4n]) cluster.resumeDisk(id)
  cluster.step(old.id, { type: 'transfer', request: 4, to: 3n })
  t.is(cluster.leader.id, 3n)
})

test('that barrier and a change of the members find room behind a full pipeline, and nothing else does', (t) => {
  const pipelineEntriesMax = 3
  const cluster = new Cluster(members('1', '2', '3', '4'), { pipelineEntriesMax })
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  for (const id of [3n, 4n]) cluster.get(id).isDiskStuck = true
  cluster.propose(pipelineEntriesMax)
  for (const id of [5n, 6n]) {
    cluster.step(old.id, { type: 'transfer', request: 1, to: 3n })
    cluster.tick(2 * electionTimeoutTicks)
    cluster.step(old.id, { type: 'change', request: 2, change: { type: 'add', id, address: `new:${id}` } })
    t.throws(() => cluster.propose(), { message: 'pipelineFull' })
    t.is(old.lastIndex - old.commitIndex, pipelineEntriesMax + 2)
  }
})

test('a leader with a slow disk has no heir who needs its vote in place of one who has lost entries (decision 14)', (t) => {
  const cluster = new Cluster(three)
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  cluster.step(old.id, { type: 'disk', isFull: false, isSlow: true, isStalled: false })
  t.is(old.heir, undefined)
})

test('there is no heir who would not be asked to take over: requests would wait for nothing (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2', '3', '4', '5'))
  const old = cluster.elect()
  for (const id of [2n, 3n]) cluster.loseLog(id)
  cluster.cut.add(5n)
  cluster.tick(2 * electionTimeoutTicks)
  t.is(old.heir, undefined)
})

test('the only voter begins the term that a standby which has lost entries waits for, once (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2s'))
  const only = cluster.elect()
  const { term } = only
  cluster.loseLog(2n)
  for (const isNeeded of [true, false]) {
    cluster.tick(2 * electionTimeoutTicks)
    t.is(only.needsOwnTerm, isNeeded)
    cluster.step(only.id, { type: 'succeedItself' })
  }
  t.is(cluster.raft(2n).forgotten, undefined)
  t.is(cluster.leader.term, term + 1)
  t.is(
    cluster.step(only.id, { type: 'change', request: 1, change: { type: 'assign', id: 2n, role: 'voter' } }),
    undefined,
  )
})

test('but not while a write is under way, whose fate would be unknown, nor on a full disk', (t) => {
  const cluster = new Cluster(members('1', '2s'))
  const only = cluster.elect()
  const { term } = only
  const termWhenAsked = (): number => {
    cluster.tick(electionTimeoutTicks)
    cluster.step(only.id, { type: 'succeedItself' })
    cluster.tick(1)
    return only.term
  }
  cluster.loseLog(2n)
  cluster.step(only.id, { type: 'disk', isFull: true, isSlow: false, isStalled: false })
  t.is(termWhenAsked(), term)
  cluster.get(only.id).isDiskStuck = true
  cluster.propose()
  cluster.step(only.id, { type: 'disk', isFull: false, isSlow: false, isStalled: false })
  t.is(termWhenAsked(), term)
  cluster.resumeDisk(only.id)
  t.is(termWhenAsked(), term + 1)
})

test('if the target is gone another one is asked, unless it was named or none is reached', (t) => {
  for (const { to, unreachable, asked } of [
    { to: undefined, unreachable: [], asked: [[3n, 2, 2, 2]] },
    { to: 2n, unreachable: [], asked: [] },
    { to: undefined, unreachable: [3n], asked: [] },
  ]) {
    const raft = leader()
    transfer(raft, to)
    t.deepEqual(askedOf(raft), [[2n, 2, 2, 2]])
    for (const id of unreachable) raft.step({ type: 'unreachable', to: id })
    raft.step({ type: 'gone', server: 9n })
    t.deepEqual(askedOf(raft), [])
    raft.step({ type: 'gone', server: 2n })
    t.deepEqual(askedOf(raft), asked)
  }
})

test('a voter that is busy is the heir if the other one lacks much, not if it lacks little', (t) => {
  const heirWhenOtherLacks = (lackingBytes: number): unknown => {
    const raft = leader({ committedBytesMax: 100 })
    propose(raft, bytes(lackingBytes))
    settle(raft)
    receive(raft, 2n, appended(2, 3, 1 + featureBusy))
    settle(raft)
    transfer(raft)
    receive(raft, 3n, appended(2, 3))
    return askedOf(raft)[0]?.[0]
  }
  t.deepEqual([96, 104].map(heirWhenOtherLacks), [3n, 2n])
})

test('a voter that is busy is the heir if the other one has missed a heartbeat', (t) => {
  const raft = leader()
  tick(raft, testOptions.heartbeatTicks + 2)
  receive(raft, 2n, appended(2, 2, 1 + featureBusy))
  transfer(raft)
  t.is(askedOf(raft)[0]?.[0], 2n)
})

test('a leader that has removed itself asks a voter that is busy, if only such have everything', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4') })
  raft.step({ type: 'change', request: 1, change: { type: 'remove', id: 1n } })
  settle(raft)
  for (const id of [2n, 3n]) receive(raft, id, appended(2, 3, 1 + featureBusy))
  t.is(askedOf(raft)[0]?.[0], 2n)
})

test('a follower that has much to apply says that it is busy', (t) => {
  const raft = server({ committedBytesMax: 8 })
  const isBusyAfter = (message: Message): boolean => {
    receive(raft, 2n, message)
    return ((all(settle(raft)).at(-1) as AppendEntriesResult).features & featureBusy) !== 0
  }
  t.true(isBusyAfter(append(2, [1, 1], [command(2, 2, bytes(264))], 1)))
  isBusyAfter(append(2, [2, 2], [], 2))
  t.false(isBusyAfter(append(2, [2, 2], [], 2)))
})
