import test from 'ava'
import { featureDiskFull } from '../../lib/raft/core.js'
import {
  append,
  appended,
  bytes,
  Cluster,
  configurationEntry,
  elect,
  electionTimeoutTicks,
  leader,
  logOf,
  members,
  ofType,
  persist,
  propose,
  receive,
  refused,
  server,
  settle,
  take,
  testOptions,
  three,
  tick,
  voteResult,
} from './support.js'
import { configurationByteLength } from '../../lib/raft/configuration.js'
import type { Raft } from '../../lib/raft/raft.js'
import type { ConfigurationChange, Role, ServerId } from '../../lib/raft/types.js'

let nextRequest = 100
function ask(raft: Raft, change: ConfigurationChange) {
  return raft.step({ type: 'change', request: nextRequest++, change })
}
function assign(raft: Raft, id: ServerId, role: Role) {
  return ask(raft, { type: 'assign', id, role })
}
function rolesOf(raft: Raft) {
  return raft.configuration.servers.map(({ id, role }) => `${id} ${role}`)
}
function commit(raft: Raft): void {
  settle(raft)
  for (const { id } of raft.progress()) receive(raft, id, appended(raft.term, raft.lastIndex))
}

test('a new server begins as a spare, at the end (raft-wire §6.7)', (t) => {
  const raft = leader()
  t.is(ask(raft, { type: 'add', id: 9n, address: 'new' }), undefined)
  const request = nextRequest - 1
  t.deepEqual(rolesOf(raft), ['1 voter', '2 voter', '3 voter', '9 spare'])
  const taken = settle(raft)
  t.is(taken.entries[0]!.type, 'configuration')
  t.is(taken.entries[0]!.byteLength, configurationByteLength(raft.configuration))
  t.false(taken.messages.some(({ to }) => to === 9n))
  t.deepEqual(taken.outcomes, [])
  receive(raft, 2n, appended(2, 3))
  t.deepEqual(settle(raft).outcomes, [{ request, result: 'done' }])
  t.deepEqual(raft.committedConfiguration, { configuration: raft.configuration, index: 3 })
})

test('a configuration has the length of its encoding (raft-wire §4.3)', (t) => {
  t.is(configurationByteLength({ servers: [] }), 16)
  const address = '127.0.0.1:9001'
  t.is(configurationByteLength({ servers: [{ id: 1n, address, role: 'voter' }] }), 40)
  t.is(configurationByteLength({ servers: [{ id: 1n, address: 'é€😀', role: 'voter' }] }), 32)
})

test('changes that make no sense are refused and change nothing (raft-wire §6.7)', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4x') })
  for (const [change, refusal] of [
    [{ type: 'add', id: 2n, address: 'new' }, 'duplicateId'],
    [{ type: 'add', id: 9n, address: 'node-2' }, 'duplicateAddress'],
    [{ type: 'assign', id: 9n, role: 'voter' }, 'unknownId'],
    [{ type: 'assign', id: 2n, role: 'voter' }, 'badRole'],
    [{ type: 'remove', id: 9n }, 'unknownId'],
  ] as const)
    t.is(ask(raft, change), refusal)
  t.is(raft.lastIndex, 2)
  t.is(ask(server(), { type: 'remove', id: 2n }), 'notLeader')
})

test('the size of the configuration is judged as it is when the change is made, and what is too large does not wait', (t) => {
  const raft = server({ configuration: members('1') })
  const add = (id: bigint) => ask(raft, { type: 'add', id, address: String(id).repeat(600_000) })
  t.is(add(2n), undefined)
  t.is(add(3n), 'tooLarge')
})

test('the last voter can neither be removed nor demoted: nobody could commit any more', (t) => {
  const raft = server({ configuration: members('1', '2s') })
  t.is(ask(raft, { type: 'remove', id: 1n }), 'badTarget')
  t.is(assign(raft, 1n, 'standby'), 'badRole')
  t.is(ask(raft, { type: 'remove', id: 2n }), undefined)
})

test('one change at a time (dissertation §4.1)', (t) => {
  const raft = leader()
  t.is(ask(raft, { type: 'add', id: 9n, address: 'new' }), undefined)
  t.is(ask(raft, { type: 'remove', id: 3n }), 'changeInProgress')
  commit(raft)
  t.is(ask(raft, { type: 'remove', id: 3n }), undefined)
})

test('a new leader changes nothing before an entry of its term is committed (dissertation §4.1, as corrected in 2015)', (t) => {
  const raft = server()
  elect(raft)
  t.is(ask(raft, { type: 'remove', id: 3n }), 'changeInProgress')
  receive(raft, 2n, appended(2, 2))
  t.is(ask(raft, { type: 'remove', id: 3n }), undefined)
})

test('a change waits for the majority of the new configuration (dissertation §4.1)', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4s') })
  assign(raft, 4n, 'voter')
  settle(raft)
  receive(raft, 4n, appended(2, 3))
  settle(raft)
  receive(raft, 2n, appended(2, 4))
  t.is(raft.commitIndex, 3)
  receive(raft, 4n, appended(2, 4))
  t.is(raft.commitIndex, 4)
})

test('entries that the smaller majority already has are committed with the change (dissertation §4.1)', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4') })
  propose(raft)
  settle(raft)
  receive(raft, 2n, appended(2, 3))
  t.is(raft.commitIndex, 2)
  ask(raft, { type: 'remove', id: 4n })
  t.is(raft.commitIndex, 3)
})

test('a server that is removed or demoted to spare gets nothing more (raft-wire §6.4)', (t) => {
  for (const change of [
    { type: 'remove', id: 3n },
    { type: 'assign', id: 3n, role: 'spare' },
  ] as const) {
    const raft = leader()
    ask(raft, change)
    propose(raft)
    const { messages } = settle(raft)
    t.true(messages.some(({ to }) => to === 2n))
    t.false(messages.some(({ to }) => to === 3n))
  }
})

test('of a server that is removed and added again nothing is known: it catches up before it votes', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4s') })
  ask(raft, { type: 'remove', id: 4n })
  commit(raft)
  ask(raft, { type: 'add', id: 4n, address: 'elsewhere' })
  t.is(raft.progress().find(({ id }) => id === 4n)!.matchIndex, 0)
  commit(raft)
  assign(raft, 4n, 'voter')
  t.is(settle(raft).messages.find(({ to }) => to === 4n)!.address, 'elsewhere')
})

// ------------------------------------------------------------------------------------------------ promotion

test('a standby that has everything becomes voter when it has stored one more entry', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4s') })
  t.is(assign(raft, 4n, 'voter'), undefined)
  settle(raft)
  receive(raft, 4n, appended(2, 2))
  t.is(rolesOf(raft)[3], '4 standby')
  receive(raft, 4n, appended(2, 3))
  t.is(rolesOf(raft)[3], '4 voter')
})

test('one that is away does not become voter by a transfer that fails meanwhile', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4s') })
  raft.step({ type: 'unreachable', to: 4n })
  assign(raft, 4n, 'voter')
  t.is(raft.step({ type: 'transfer', request: 5, to: 3n }), undefined)
  keepAlive(raft, electionTimeoutTicks)
  t.is(rolesOf(raft)[3], '4 standby')
})

function promoting(options = {}): Raft {
  const raft = leader({ configuration: members('1', '2', '3', '4x'), log: [1, 1], ...options })
  t0 = nextRequest
  assign(raft, 4n, 'voter')
  settle(raft)
  return raft
}
let t0 = 0

test('a server that is behind catches up first, and the log goes on meanwhile (dissertation §4.2.1)', (t) => {
  const raft = promoting()
  t.is(rolesOf(raft)[3], '4 spare')
  t.is(ask(raft, { type: 'remove', id: 3n }), 'changeInProgress')
  t.is(propose(raft), undefined)
  settle(raft)
  receive(raft, 4n, refused(2, 3, 0))
  const sent = ofType(settle(raft).messages, 'appendEntries').filter(({ to }) => to === 4n)
  t.deepEqual(
    sent.map(({ prev, entries }) => [prev.index, ...entries.map(({ index }) => index)]),
    [[0, 1, 2, 3, 4, 5]],
  )
  receive(raft, 4n, appended(2, 5))
  t.is(rolesOf(raft)[3], '4 voter')
  commit(raft)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'done' }])
})

test('a round that took less than an election timeout is good enough (dissertation §4.2.1)', (t) => {
  const raft = promoting()
  receive(raft, 4n, refused(2, 3, 0))
  settle(raft)
  propose(raft)
  tick(raft, electionTimeoutTicks - 1)
  receive(raft, 4n, appended(2, 4))
  t.is(rolesOf(raft)[3], '4 voter')
})

test('a round ends with all that the log had when it began, however fast a part of it comes (dissertation §4.2.1)', (t) => {
  const raft = promoting()
  receive(raft, 4n, refused(2, 3, 0))
  settle(raft)
  receive(raft, 4n, appended(2, 3))
  t.is(rolesOf(raft)[3], '4 spare')
  t.is(assign(raft, 4n, 'standby'), 'changeInProgress')

  propose(raft, bytes(), bytes())
  keepAlive(raft, electionTimeoutTicks)
  receive(raft, 4n, appended(2, 4))
  settle(raft)
  receive(raft, 4n, appended(2, 5))
  t.is(rolesOf(raft)[3], '4 spare', 'nor in the second round')
  receive(raft, 4n, appended(2, 6))
  t.is(rolesOf(raft)[3], '4 voter')
})

function keepAlive(raft: Raft, ticks: number): void {
  for (let time = 0; time < ticks; time++) {
    tick(raft)
    receive(raft, 2n, appended(2, raft.lastIndex))
    settle(raft)
  }
}

test('a slow round is followed by another, up to maxCatchUpRounds (dissertation §4.2.1, raft-wire §6.7)', (t) => {
  const raft = promoting()
  receive(raft, 4n, refused(2, 3, 0))
  for (let round = 1; round < testOptions.maxCatchUpRounds; round++) {
    const { lastIndex } = raft
    propose(raft)
    keepAlive(raft, electionTimeoutTicks)
    receive(raft, 4n, appended(2, lastIndex))
    t.is(rolesOf(raft)[3], '4 spare')
  }
  propose(raft)
  keepAlive(raft, electionTimeoutTicks)
  t.deepEqual(settle(raft).outcomes, [])
  tick(raft)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  t.is(ask(raft, { type: 'remove', id: 4n }), undefined)
})

test('a server that cannot be reached is not promoted (raft-wire §6.7)', (t) => {
  const raft = promoting()
  keepAlive(raft, testOptions.catchUpRoundTimeoutTicks)
  t.is(rolesOf(raft)[3], '4 spare')
  tick(raft)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  t.is(rolesOf(raft)[3], '4 spare')
})

test('a server whose process ends while it catches up is given up at once, one that has not started yet is not', (t) => {
  const raft = promoting()
  raft.step({ type: 'gone', server: 4n })
  receive(raft, 4n, appended(2, 0))
  raft.step({ type: 'gone', server: 3n })
  t.deepEqual(settle(raft).outcomes, [])
  raft.step({ type: 'gone', server: 4n })
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  t.is(rolesOf(raft)[3], '4 spare')
  t.is(assign(raft, 3n, 'standby'), undefined)
})

test('a server that does not catch up can be removed at once, and no other', (t) => {
  const raft = promoting()
  t.is(ask(raft, { type: 'remove', id: 2n }), 'changeInProgress')
  t.is(ask(raft, { type: 'remove', id: 4n }), undefined)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  t.deepEqual(rolesOf(raft), ['1 voter', '2 voter', '3 voter'])
  receive(raft, 2n, appended(2, raft.lastIndex))
  t.deepEqual(settle(raft).outcomes, [{ request: nextRequest - 1, result: 'done' }])
  keepAlive(raft, testOptions.catchUpRoundTimeoutTicks + 1)
  t.deepEqual(settle(raft).outcomes, [])
})

test('the promotion of a silent server is taken back by the role that it has', (t) => {
  const raft = promoting()
  keepAlive(raft, testOptions.catchUpRoundTimeoutTicks - 1)
  t.is(assign(raft, 4n, 'spare'), undefined)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  for (const id of [2n, 4n]) receive(raft, id, appended(2, raft.lastIndex))
  t.deepEqual(settle(raft).outcomes, [{ request: nextRequest - 1, result: 'done' }])
  t.is(rolesOf(raft)[3], '4 spare')
})

test('so is that of one that is about to catch up: it may be leaving', (t) => {
  const raft = promoting()
  receive(raft, 4n, refused(2, 3, 0))
  t.is(assign(raft, 4n, 'voter'), 'changeInProgress')
  t.is(assign(raft, 4n, 'spare'), undefined)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  for (const id of [2n, 4n]) receive(raft, id, appended(2, raft.lastIndex))
  t.is(rolesOf(raft)[3], '4 spare')
})

test('who asks for the role that it has does not wait for the promotion of another, and does not end it', (t) => {
  const raft = promoting()
  t.is(assign(raft, 3n, 'voter'), 'badRole')
  t.true(raft.isPromoting)
})

test('one whose disk has filled up while it caught up gets no vote', (t) => {
  const raft = promoting()
  for (const id of [2n, 3n]) receive(raft, id, appended(2, raft.lastIndex))
  receive(raft, 4n, appended(2, raft.lastIndex, 1 + featureDiskFull))
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])
  t.is(rolesOf(raft)[3], '4 spare')
})

test('a server that cannot be reached gives way to another change after an election timeout, one that is only silent later', (t) => {
  const raft = promoting({ catchUpRoundTimeoutTicks: 100 * electionTimeoutTicks })
  keepAlive(raft, electionTimeoutTicks)
  t.is(assign(raft, 3n, 'standby'), 'changeInProgress')
  raft.step({ type: 'unreachable', to: 4n })
  t.is(assign(raft, 3n, 'standby'), undefined)
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'noConnection' }])

  const starting = promoting()
  starting.step({ type: 'unreachable', to: 4n })
  keepAlive(starting, electionTimeoutTicks - 1)
  t.is(assign(starting, 3n, 'standby'), 'changeInProgress')
})

test('a server that answers while it catches up gives way to no other change, however slow it is', (t) => {
  const raft = promoting()
  keepAlive(raft, electionTimeoutTicks)
  receive(raft, 4n, refused(2, 3, 0))
  keepAlive(raft, electionTimeoutTicks - 1)
  t.is(assign(raft, 3n, 'standby'), 'changeInProgress')
})

test('a change or promotion of a deposed leader has an unknown end (raft-wire §6.7)', (t) => {
  const raft = promoting()
  receive(raft, 2n, append(9, [1, 1]))
  t.deepEqual(settle(raft).outcomes, [{ request: t0, result: 'leadershipLost' }])

  const changing = leader()
  ask(changing, { type: 'remove', id: 3n })
  receive(changing, 2n, append(9, [1, 1]))
  t.deepEqual(settle(changing).outcomes, [{ request: nextRequest - 1, result: 'leadershipLost' }])
})

// ------------------------------------------------------------------------------------------------ the leader itself

test('a leader that removes itself leads, without counting itself, until that is committed (dissertation §4.2.2)', (t) => {
  const raft = leader()
  ask(raft, { type: 'remove', id: 1n })
  propose(raft)
  settle(raft)
  t.is(raft.state, 'leader')
  receive(raft, 2n, appended(2, 3))
  t.is(raft.commitIndex, 2, 'one of the two that are left')
  receive(raft, 3n, appended(2, 3))
  t.is(raft.commitIndex, 3)
  t.deepEqual(settle(raft).outcomes, [{ request: nextRequest - 1, result: 'done' }])
  t.is(raft.state, 'follower')
  tick(raft, 100)
  t.is(raft.state, 'follower')
})

test('a leader that demotes itself steps down at the commit, and asks another to take over (dissertation §3.10, raft-wire §6.7)', (t) => {
  const raft = leader()
  assign(raft, 1n, 'standby')
  settle(raft)
  receive(raft, 2n, appended(2, 3))
  receive(raft, 3n, appended(2, 3))
  t.deepEqual(
    ofType(settle(raft).messages, 'timeoutNow').map(({ to, last }) => [to, last.index]),
    [[2n, 3]],
  )
  t.is(raft.state, 'follower')
})

test('it asks no second one beside the target of a transfer: the two would split the vote', (t) => {
  const raft = leader()
  assign(raft, 1n, 'standby')
  settle(raft)
  t.is(raft.step({ type: 'transfer', request: 1000, to: 3n }), undefined)
  receive(raft, 2n, appended(2, 3))
  receive(raft, 3n, appended(2, 3))
  t.deepEqual(
    ofType(settle(raft).messages, 'timeoutNow').map(({ to }) => to),
    [3n],
  )
  t.is(raft.state, 'follower')
})

test('before that it hands out what it has committed; it appends nothing meanwhile, and waits for no state machine', (t) => {
  const raft = leader()
  assign(raft, 1n, 'standby')
  settle(raft)
  receive(raft, 2n, appended(2, 3))
  receive(raft, 3n, appended(2, 3))
  t.is(raft.ready()?.committed.at(-1)?.index, 3)
  t.is(raft.state, 'leader')
  t.is(propose(raft), 'notLeader')
  t.is(ask(raft, { type: 'remove', id: 2n }), 'changeInProgress')
  t.is(ofType(raft.ready()!.messages, 'timeoutNow').length, 1)
  t.is(raft.state, 'follower')
})

test('a leader that gives up its vote appends nothing more: a C member that is left alone leads in the same term', (t) => {
  const raft = leader({ configuration: members('1', '2') })
  raft.step({ type: 'change', request: 1, change: { type: 'assign', id: 1n, role: 'standby' } })
  t.is(propose(raft), 'notLeader')
  t.true(raft.isTransferring)
})

test('removing the leader of a cluster elects another at once', (t) => {
  const cluster = new Cluster(three)
  const old = cluster.elect()
  cluster.step(old.id, { type: 'change', request: 1, change: { type: 'remove', id: old.id } })
  t.is(cluster.leaders.length, 1)
  t.not(cluster.leader.id, old.id)
  t.deepEqual(cluster.get(old.id).outcomes, [{ request: 1, result: 'done' }])
  cluster.propose()
  t.is(cluster.leader.commitIndex, cluster.leader.lastIndex)
})

test('no change leaves voters that need the vote of one who has lost entries: nobody could be elected (decision 14)', (t) => {
  const cluster = new Cluster(three)
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  t.is(ask(old, { type: 'remove', id: 1n }), 'tooFewVotes')
  t.is(assign(old, 3n, 'standby'), 'tooFewVotes')
  cluster.step(1n, { type: 'transfer', request: 1, to: 3n })
  cluster.tick(testOptions.heartbeatTicks)
  t.is(ask(cluster.raft(3n), { type: 'remove', id: 1n }), undefined)
})

test('who has lost entries can be removed, and does not become the second voter (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2s'))
  const { leader } = cluster
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks / 2)
  t.is(assign(leader, 2n, 'voter'), 'tooFewVotes')
  t.is(ask(leader, { type: 'remove', id: 2n }), undefined)
})

test('nor does a spare, of which the leader learns that only while it catches up (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2x'))
  const { leader } = cluster
  cluster.get(2n).disk.term = leader.term // an entry of a later term would end its doubt
  cluster.loseLog(2n)
  t.is(assign(leader, 2n, 'voter'), undefined)
  cluster.tick(electionTimeoutTicks)
  t.deepEqual(rolesOf(leader), ['1 voter', '2 spare'])
  t.deepEqual(cluster.get(1n).outcomes, [{ request: nextRequest - 1, result: 'tooFewVotes' }])
})

// ------------------------------------------------------------------------------------------------ a life

test('a cluster grows from one to three voters and shrinks again', (t) => {
  const cluster = new Cluster(members('1'))
  t.is(cluster.elect().id, 1n)
  for (const id of [2n, 3n]) {
    cluster.start(id)
    t.is(
      cluster.step(1n, { type: 'change', request: 1, change: { type: 'add', id, address: `node-${id}` } }),
      undefined,
    )
    cluster.propose(3)
    t.is(cluster.step(1n, { type: 'change', request: 2, change: { type: 'assign', id, role: 'voter' } }), undefined)
    cluster.tick(2 * electionTimeoutTicks)
    cluster.propose(2)
    cluster.tick(testOptions.heartbeatTicks)
    t.is(cluster.raft(id).lastApplied, cluster.leader.lastIndex)
  }
  t.is(cluster.get(1n).outcomes.length, 4)
  cluster.cut.add(1n)
  const second = cluster.elect()
  cluster.cut.delete(1n)
  cluster.tick(10)
  for (const id of [1n, 2n, 3n].filter((id) => id !== second.id)) {
    const refusal = cluster.step(second.id, { type: 'change', request: 3, change: { type: 'remove', id } })
    t.is(refusal, undefined)
    cluster.cut.add(id)
  }
  cluster.propose(2)
  t.is(second.commitIndex, second.lastIndex)
})

test('a spare that falls behind a snapshot is promoted through it', (t) => {
  const cluster = new Cluster(members('1'))
  cluster.elect()
  cluster.propose(20)
  const { leader } = cluster
  leader.step({
    type: 'snapshotTaken',
    snapshot: { last: { index: 20, term: 1 }, ...leader.committedConfiguration, configurationIndex: 1 },
    trailing: 0,
  })
  cluster.start(2n)
  cluster.step(1n, { type: 'change', request: 1, change: { type: 'add', id: 2n, address: 'node-2' } })
  cluster.step(1n, { type: 'change', request: 2, change: { type: 'assign', id: 2n, role: 'voter' } })
  cluster.tick(10)
  t.deepEqual(
    cluster.get(1n).outcomes.map(({ result }) => result),
    ['done', 'done'],
  )
  t.is(cluster.get(2n).disk.snapshot?.last.index, 20)
})

test('a promotion that caught up during a transfer goes on when the transfer has failed (raft-wire §6.7, §6.8)', (t) => {
  const raft = promoting()
  t.is(raft.step({ type: 'transfer', request: 5, to: 3n }), undefined)
  receive(raft, 4n, refused(2, 3, 0))
  settle(raft)
  receive(raft, 4n, appended(2, 4))
  t.is(rolesOf(raft)[3], '4 spare')
  keepAlive(raft, electionTimeoutTicks)
  t.is(rolesOf(raft)[3], '4 voter')
})

test('a promoted voter counts from the moment that the leader has appended it (dissertation §4.1)', (t) => {
  const raft = server({ configuration: members('1', '2s'), entries: logOf(members('1', '2s')) })
  settle(raft)
  receive(raft, 2n, appended(2, 1))
  assign(raft, 2n, 'voter')
  settle(raft)
  receive(raft, 2n, appended(2, 2))
  take(raft)
  persist(raft, 3, 2)
  t.is(raft.commitIndex, 2)
  take(raft)
  receive(raft, 2n, appended(2, 3))
  t.is(raft.commitIndex, 3)
  propose(raft, bytes())
  settle(raft)
  t.is(raft.commitIndex, 3)
})

test('a leader keeps its vote while those who answer could elect nobody after it (decision 14)', (t) => {
  for (const voters of [members('1', '2', '3', '4'), members('1', '2')]) {
    const cluster = new Cluster(voters)
    const { id } = cluster.elect()
    cluster.loseLog(2n)
    cluster.cut.add(4n)
    cluster.tick(2 * electionTimeoutTicks)
    t.is(cluster.step(id, { type: 'change', request: 1, change: { type: 'remove', id } }), 'tooFewVotes')
  }
})

test('and while a voter has lost entries that could commit the change in place of one who does not vote (decision 14)', (t) => {
  const cluster = new Cluster(members('1', '2', '3', '4'))
  const old = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  cluster.get(4n).isDiskStuck = true
  const refusal = cluster.step(old.id, { type: 'change', request: 1, change: { type: 'remove', id: old.id } })
  cluster.tick(4 * electionTimeoutTicks)
  t.is(cluster.leaders.length, 1)
  t.is(refusal, 'tooFewVotes')
})

const stalled = { type: 'disk', isFull: false, isSlow: true, isStalled: true } as const
const full = { type: 'disk', isFull: true, isSlow: false, isStalled: false } as const

for (const [name, befall] of Object.entries<(cluster: Cluster) => unknown>({
  'is silent': (cluster) => [cluster.cut.add(3n), cluster.tick(2 * electionTimeoutTicks)],
  'has just ended': (cluster) => [cluster.cut.add(3n), cluster.step(1n, { type: 'gone', server: 3n })],
  'has just lost its connection': (cluster) => [cluster.cut.add(3n), cluster.step(1n, { type: 'unreachable', to: 3n })],
  'has stalled': (cluster) => [cluster.step(3n, stalled), cluster.tick(electionTimeoutTicks)],
  'is full and behind': (cluster) => [
    cluster.step(3n, full),
    cluster.tick(electionTimeoutTicks),
    cluster.step(1n, { type: 'propose', entries: [{ type: 'barrier' }] }),
    cluster.tick(electionTimeoutTicks),
  ],
}))
  test(`while one voter of three ${name}, only its own vote can be taken (decision 37)`, (t) => {
    const cluster = new Cluster(members('1', '2', '3'))
    const raft = cluster.elect()
    befall(cluster)
    for (const id of [1n, 2n]) {
      t.is(ask(raft, { type: 'remove', id }), 'noMajorityLeft')
      t.is(assign(raft, id, 'standby'), 'noMajorityLeft')
    }
    t.is(ask(raft, { type: 'remove', id: 3n }), undefined)
  })

test('a full voter that has all entries is counted on: its reserve takes the change', (t) => {
  const cluster = new Cluster(members('1', '2', '3'))
  const raft = cluster.elect()
  cluster.step(3n, full)
  cluster.tick(electionTimeoutTicks)
  t.is(ask(raft, { type: 'remove', id: 2n }), undefined)
})

test('the vote of one that is gone can be taken: the last follower may store entries, though a call of its disk hangs', (t) => {
  const cluster = new Cluster(members('1', '2', '3'))
  const raft = cluster.elect()
  cluster.cut.add(3n)
  cluster.step(2n, stalled)
  cluster.tick(3 * electionTimeoutTicks)
  t.is(ask(raft, { type: 'remove', id: 2n }), 'noMajorityLeft')
  t.is(ask(raft, { type: 'remove', id: 3n }), undefined)
})

test('not while another one is gone, too: either of them makes a majority by coming back', (t) => {
  const cluster = new Cluster(members('1', '2', '3'))
  const raft = cluster.elect()
  for (const server of [2n, 3n]) raft.step({ type: 'gone', server })
  t.is(ask(raft, { type: 'remove', id: 2n }), 'noMajorityLeft')
})

test('a new leader does not count on a voter that it could not ask for its vote', (t) => {
  const raft = server()
  while (raft.state !== 'candidate') tick(raft, 1)
  raft.step({ type: 'unreachable', to: 3n })
  receive(raft, 2n, voteResult(2, true, true))
  settle(raft)
  receive(raft, 2n, voteResult(2, true, false))
  settle(raft)
  receive(raft, 2n, appended(2, raft.lastIndex))
  t.is(ask(raft, { type: 'remove', id: 2n }), 'noMajorityLeft')
  receive(raft, 3n, appended(2, raft.lastIndex))
  t.is(ask(raft, { type: 'remove', id: 2n }), undefined)
})

test('one that was gone counts again when it answers', (t) => {
  const cluster = new Cluster(members('1', '2', '3'))
  const raft = cluster.elect()
  cluster.step(1n, { type: 'gone', server: 3n })
  cluster.tick(electionTimeoutTicks)
  t.is(ask(raft, { type: 'remove', id: 2n }), undefined)
})

const lagTicksMax = 5

/** Server 1 leads. Those that are behind answer, and get no entries until the filter is taken away. */
function withBehind(voters: number, ...behind: readonly ServerId[]): Cluster {
  const cluster = new Cluster(members(...['1', '2', '3', '4', '5'].slice(0, voters)), { lagTicksMax })
  cluster.elect()
  cluster.filter = (_, { to, message }) =>
    !behind.includes(to) || message.type !== 'appendEntries' || message.entries.length === 0
  cluster.propose(3)
  cluster.tick(2 * lagTicksMax)
  return cluster
}

for (const [voters, ...behind] of [
  [3, 3n],
  [5, 4n, 5n],
] as const)
  test(`of ${voters} voters none loses its vote while one that is behind would have to make up for it (dissertation §4.2.1)`, (t) => {
    const cluster = withBehind(voters, ...behind)
    const raft = cluster.leader
    for (const id of [1n, 2n]) {
      t.is(ask(raft, { type: 'remove', id }), 'voterBehind')
      t.is(assign(raft, id, 'standby'), 'voterBehind')
    }
    t.true(raft.mustKeepVote)
    cluster.propose()
    t.is(raft.commitIndex, raft.lastIndex)
    cluster.filter = () => true
    cluster.tick(electionTimeoutTicks)
    t.false(raft.mustKeepVote)
    t.is(ask(raft, { type: 'remove', id: 2n }), undefined)
  })

test('a new leader knows that of a voter as soon as it has refused', (t) => {
  const cluster = withBehind(3, 3n)
  cluster.step(1n, { type: 'transfer', request: 1, to: 2n })
  cluster.tick(testOptions.heartbeatTicks)
  t.is(ask(cluster.raft(2n), { type: 'remove', id: 1n }), 'voterBehind')
})

test('and does not take one for behind whose first answer is on its way', (t) => {
  const cluster = withBehind(3)
  cluster.cut.add(3n)
  cluster.step(1n, { type: 'transfer', request: 1, to: 2n })
  t.is(ask(cluster.raft(2n), { type: 'remove', id: 1n }), undefined)
})

test('also where its first probe begins early, before a change by the founder (decision 32)', (t) => {
  const cluster = new Cluster(three, { lagTicksMax })
  const entries = [...logOf(three), configurationEntry(2, 1, three)]
  for (const { id } of three.servers) cluster.start(id, { term: 1, votedFor: undefined, snapshot: undefined, entries })
  cluster.cut.add(3n)
  t.is(ask(cluster.elect(), { type: 'remove', id: 2n }), undefined)
})

test('nor is one behind that lacks only what has just been committed', (t) => {
  const cluster = withBehind(3)
  cluster.get(3n).isDiskStuck = true
  cluster.propose(3)
  cluster.tick(lagTicksMax - 1)
  t.is(ask(cluster.leader, { type: 'remove', id: 2n }), undefined)
})

test('beside a voter that is behind, a vote can be taken if commits are no harder without it', (t) => {
  t.is(ask(withBehind(3, 3n).leader, { type: 'remove', id: 3n }), undefined, 'its own')
  t.is(ask(withBehind(5, 5n).leader, { type: 'remove', id: 2n }), undefined, 'enough others keep up')
  t.is(ask(withBehind(4, 4n).leader, { type: 'remove', id: 2n }), undefined, 'the majority shrinks, too')
  const waiting = withBehind(4, 4n)
  waiting.step(1n, { type: 'gone', server: 3n })
  t.is(ask(waiting.leader, { type: 'remove', id: 2n }), undefined, 'also where commits wait for it already')
})

for (const [name, befall] of Object.entries<(cluster: Cluster) => unknown>({
  'is silent': (cluster) => [cluster.cut.add(2n), cluster.tick(2 * electionTimeoutTicks)],
  'has just ended': (cluster) => cluster.step(1n, { type: 'gone', server: 2n }),
  'has stalled': (cluster) => [cluster.step(2n, stalled), cluster.tick(electionTimeoutTicks)],
  'is full': (cluster) => [cluster.step(2n, full), cluster.tick(electionTimeoutTicks)],
}))
  test(`so can that of one that ${name}`, (t) => {
    const cluster = withBehind(3, 3n)
    befall(cluster)
    t.is(ask(cluster.leader, { type: 'remove', id: 2n }), undefined)
  })

test('who has stalled is not waited for: neither for a vote, nor for the leadership', (t) => {
  const cluster = new Cluster(members('1', '2', '3', '4s'))
  const raft = cluster.elect()
  cluster.get(4n).isDiskStuck = true
  assign(raft, 4n, 'voter')
  cluster.tick(electionTimeoutTicks)
  t.true(raft.isPromoting)
  for (const id of [3n, 4n]) cluster.step(id, stalled)
  cluster.tick(electionTimeoutTicks)
  t.like(cluster.get(1n).outcomes, [{ result: 'noConnection' }])
  t.is(raft.step({ type: 'transfer', request: 1, to: 3n }), 'stalledTarget')
})

for (const holdsBarrier of [true, false])
  test(`an only voter gives a C member the vote once it is known to hold an entry of the term: ${holdsBarrier}`, (t) => {
    const raft = server({ configuration: members('1', '2s'), log: [2, 2] })
    /** Its log ends at 4, where the voter has lost an entry. Unless it gives that up it is silent about the new one. */
    const converse = (): void => {
      for (let round = 0; round < 6; round++) {
        tick(raft)
        const { messages, messagesAfterPersist } = settle(raft)
        for (const { prev, entries } of ofType([...messages, ...messagesAfterPersist], 'appendEntries')) {
          if (prev.index > 5) receive(raft, 2n, refused(raft.term, prev.index, 4, 0))
          else if (holdsBarrier || prev.index + entries.length < 4) receive(raft, 2n, appended(raft.term, 4, 0))
        }
      }
    }
    converse()
    t.is(assign(raft, 2n, 'voter'), undefined)
    settle(raft)
    receive(raft, 2n, appended(raft.term, 4, 0)) // to an earlier heartbeat
    converse()
    t.deepEqual(rolesOf(raft), ['1 voter', holdsBarrier ? '2 voter' : '2 standby'])
  })
