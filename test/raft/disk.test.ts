/** Disks that are full or slow, as the core hears of them: who is sent entries, who should lead, what a full one takes. */
import test from 'ava'
import {
  append,
  appended,
  bytes,
  command,
  elect,
  leader,
  members,
  ofType,
  propose,
  receive,
  refused,
  server,
  settle,
  take,
  testOptions,
  tick,
} from './support.js'
import type { Raft } from '../../lib/raft/raft.js'
import type { ServerId } from '../../lib/raft/types.js'

const full = 1 + 2
const slow = 1 + 4
const disk = (raft: Raft, isFull: boolean, isSlow = false) =>
  raft.step({ type: 'disk', isFull, isSlow, isStalled: false })
const says = (raft: Raft, from: ServerId, features: number) =>
  receive(raft, from, appended(raft.term, raft.lastIndex, features))

function entriesTo(raft: Raft): ServerId[] {
  return ofType(settle(raft).messages, 'appendEntries')
    .filter(({ entries }) => entries.length > 0)
    .map(({ to }) => to)
}

test('a follower says with every result that its disk is full or slow, and that it is not any more', (t) => {
  const raft = server()
  const features = () => {
    receive(raft, 2n, append(1, [1, 1]))
    return ofType(settle(raft).messages, 'appendEntriesResult').at(-1)!.features % 256
  }
  t.is(features(), 0)
  disk(raft, true)
  t.is(features(), 2)
  disk(raft, true, true)
  t.is(features(), 6)
  disk(raft, false)
  t.is(features(), 0)
})

test('a follower with a full disk takes a bounded number of bytes beyond what its disk has, and acknowledges none of them', (t) => {
  const raft = server({ pipelineBytesMax: 1 << 30 })
  disk(raft, true)
  const size = 300 * 1024
  for (let index = 2; index < 12; index++)
    receive(raft, 2n, append(1, [index - 1, 1], [command(index, 1, bytes(size))]))
  const taken = raft.lastIndex - 1
  t.true(taken >= 3 && taken <= 4, `${taken} entries`)
  const { messages } = take(raft)
  t.true(
    ofType(messages, 'appendEntriesResult').every(({ rejected, lastLogIndex }) => rejected > 0 || lastLogIndex <= 1),
  )
})

test('it goes on voting, and can be elected', (t) => {
  const raft = leader()
  disk(raft, true)
  t.is(raft.state, 'leader')
  t.is(propose(raft), undefined)
})

test('entries are not sent to a full disk while the others can commit, and are when it has room', (t) => {
  const raft = leader()
  says(raft, 3n, full)
  settle(raft)
  propose(raft)
  t.deepEqual(entriesTo(raft), [2n])
  // Heartbeats go on, and its answers change nothing.
  tick(raft, testOptions.heartbeatTicks)
  t.deepEqual(
    ofType(settle(raft).messages, 'appendEntries')
      .filter(({ entries }) => entries.length === 0)
      .map(({ to }) => to),
    [2n, 3n],
  )
  receive(raft, 3n, appended(2, 2, full))
  t.deepEqual(entriesTo(raft), [])
  receive(raft, 3n, appended(2, 2, 1))
  t.deepEqual(entriesTo(raft), [3n])
})

test('what a full disk has dropped is sent again when it has room, not before', (t) => {
  const raft = leader()
  propose(raft)
  t.deepEqual(entriesTo(raft), [2n, 3n])
  receive(raft, 2n, appended(2, 3))
  // It left the entry unanswered, and refuses what comes behind it.
  receive(raft, 3n, refused(2, 3, 2, full))
  for (let times = 0; times < 5; times++) {
    tick(raft, testOptions.heartbeatTicks)
    t.deepEqual(entriesTo(raft), [])
    receive(raft, 3n, appended(2, 2, full))
  }
  receive(raft, 3n, appended(2, 2, 1))
  t.deepEqual(entriesTo(raft), [3n])
})

test('a full disk gets no snapshot', (t) => {
  const raft = leader({ log: [1, 1, 1, 1, 1, 1] })
  says(raft, 2n, 1)
  settle(raft)
  const last = { index: raft.lastApplied, term: raft.termAt(raft.lastApplied)! }
  raft.step({
    type: 'snapshotTaken',
    snapshot: { last, configuration: raft.configuration, configurationIndex: 1 },
    trailing: 0,
  })
  receive(raft, 3n, refused(2, raft.lastIndex, 1, full))
  for (let times = 0; times < 3; times++) {
    tick(raft, testOptions.heartbeatTicks)
    t.deepEqual(ofType(settle(raft).messages, 'installSnapshot'), [])
    receive(raft, 3n, refused(2, raft.lastIndex, 1, full))
  }
  tick(raft, testOptions.heartbeatTicks)
  settle(raft)
  receive(raft, 3n, refused(2, raft.lastIndex, 1, 1))
  t.deepEqual(
    ofType(settle(raft).messages, 'installSnapshot').map(({ to }) => to),
    [3n],
  )
})

test('when no majority has room the leader says so, and what it must append goes to full disks too', (t) => {
  const raft = leader()
  t.true(raft.hasMajorityWithRoom)
  says(raft, 3n, full)
  t.true(raft.hasMajorityWithRoom)
  says(raft, 2n, full)
  t.false(raft.hasMajorityWithRoom)
  settle(raft)
  raft.step({ type: 'change', request: 1, change: { type: 'add', id: 4n, address: 'node-4' } })
  t.deepEqual(entriesTo(raft), [2n, 3n])
  says(raft, 2n, 1)
  t.true(raft.hasMajorityWithRoom)
})

test('a voter that is silent counts for nothing beside a full one', (t) => {
  const raft = leader()
  says(raft, 3n, full)
  settle(raft)
  // Two periods of the check: server 2 is not heard in either of them.
  for (let period = 0; period < 2; period++) {
    tick(raft, testOptions.electionTimeoutTicks)
    settle(raft)
    says(raft, 3n, full)
  }
  t.is(raft.state, 'leader')
  t.false(raft.hasMajorityWithRoom)
})

test('the heir of a leader with a bad disk is heard and has a good one, and the others can commit without us', (t) => {
  const raft = leader()
  t.not(raft.heir, undefined)
  says(raft, 2n, slow)
  t.is(raft.heir, 3n)
  says(raft, 3n, slow)
  t.is(raft.heir, undefined, 'nobody is better')
  says(raft, 3n, 1)
  says(raft, 2n, full)
  t.is(raft.heir, undefined, 'without us there is no majority with room')
  says(raft, 2n, 1)
  t.not(raft.heir, undefined)
  t.is(leader({ configuration: members('1', '2') }).heir, undefined, 'of two both are needed')
  t.is(server().heir, undefined, 'a follower has none')
})

test('the heir of a leader whose log has stalled has stored more than that', (t) => {
  const raft = leader()
  raft.step({ type: 'disk', isFull: false, isSlow: true, isStalled: true })
  t.not(raft.heir, undefined, 'it is not the log that waits')
  propose(raft)
  take(raft)
  t.is(raft.heir, undefined, 'all may wait for one array of disks')
  says(raft, 3n, 1)
  t.is(raft.heir, 3n)
})

test('standbys, and voters that are silent or have nothing, are no heirs and no part of that majority', (t) => {
  const raft = server({ configuration: members('1', '2', '3', '4s') })
  elect(raft)
  says(raft, 2n, 1)
  says(raft, 4n, 1)
  t.is(raft.heir, undefined, '3 has nothing')
  says(raft, 3n, 1)
  t.not(raft.heir, undefined)
  for (let times = 0; times < 2; times++) {
    tick(raft, testOptions.electionTimeoutTicks)
    says(raft, 2n, 1)
  }
  t.is(raft.heir, undefined, '3 is silent')
})

test('a transfer without a target prefers a good disk to a longer log', (t) => {
  const raft = leader()
  propose(raft)
  settle(raft)
  receive(raft, 2n, appended(2, 3, full))
  settle(raft)
  receive(raft, 3n, appended(2, 2, 1))
  raft.step({ type: 'transfer', request: 7, to: undefined })
  settle(raft)
  receive(raft, 3n, appended(2, 3, 1))
  t.deepEqual(
    ofType(settle(raft).messages, 'timeoutNow').map(({ to }) => to),
    [3n],
  )
})
