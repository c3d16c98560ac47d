/** Who gets entries that are proposed thriftily, and when the others get them (decision 27). */
import test from 'ava'
import type { Raft } from '../../lib/raft/raft.js'
import type { RaftEvent, ServerId } from '../../lib/raft/types.js'
import { appended, bytes, leader, members, ofType, persist, receive, settle, take, type Taken } from './support.js'

const proposal = (isThrifty: boolean): RaftEvent => ({
  type: 'propose',
  entries: [{ type: 'command', data: bytes() }],
  isThrifty,
})

/** `server: indexes`, of each message with entries. */
const entriesIn = ({ messages }: Taken): string[] =>
  ofType(messages, 'appendEntries')
    .filter(({ entries }) => entries.length > 0)
    .map(({ to, entries }) => `${to}: ${entries.map(({ index }) => index).join()}`)

function sentAfter(raft: Raft, event: RaftEvent): string[] {
  raft.step(event)
  return entriesIn(settle(raft))
}

function acknowledge(raft: Raft, ...ids: readonly ServerId[]): void {
  for (const id of ids) receive(raft, id, appended(raft.term, raft.lastIndex))
}

/** Entries 3 and 4 are committed with server 2, and server 3 has not been sent them. */
function withTwoWithheld(): Raft {
  const raft = leader()
  for (let i = 0; i < 2; i++) {
    sentAfter(raft, proposal(true))
    acknowledge(raft, 2n)
    settle(raft)
  }
  return raft
}

test('entries go to the voters that made the last commit, and are committed by these alone', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4', '5', '6s') })
  t.is(sentAfter(raft, proposal(false)).length, 5)
  acknowledge(raft, 6n, 5n, 3n, 2n, 4n)
  t.deepEqual(sentAfter(raft, proposal(true)), ['3: 4', '5: 4'])
  acknowledge(raft, 3n)
  t.is(raft.commitIndex, 3)
  acknowledge(raft, 5n)
  t.is(raft.commitIndex, 4)
})

for (const [when, event, sent] of [
  ['when the host says so', { type: 'share' }, ['3: 3,4']],
  ['at the next tick', { type: 'tick' }, ['3: 3,4']],
  ['with the next that is for everybody', proposal(false), ['2: 5', '3: 3,4,5']],
  ['when leadership is to be handed over', { type: 'transfer', request: 1, to: 3n }, ['3: 3,4']],
  ['when the members change', { type: 'change', request: 1, change: { type: 'remove', id: 2n } }, ['3: 3,4,5']],
] as const)
  test(`the others get them in one message ${when}`, (t) => {
    t.deepEqual(sentAfter(withTwoWithheld(), event), [...sent])
  })

test('a leader does not sleep through ticks while somebody waits for entries', (t) => {
  t.is(withTwoWithheld().nextTickThatMatters, 1)
})

test('who overtakes a member of that majority takes its place', (t) => {
  const raft = withTwoWithheld()
  t.deepEqual(sentAfter(raft, proposal(true)), ['2: 5'])
  sentAfter(raft, { type: 'share' })
  acknowledge(raft, 3n)
  t.is(raft.commitIndex, 5)
  t.deepEqual(sentAfter(raft, proposal(true)), ['3: 6'])
})

test('a leader whose own disk is the slowest sends to a majority without itself (dissertation §10.2.1)', (t) => {
  const raft = leader()
  raft.step(proposal(false))
  take(raft)
  acknowledge(raft, 2n, 3n)
  persist(raft, 3, raft.term)
  t.deepEqual(sentAfter(raft, proposal(true)), ['2: 4', '3: 4'])
})

test('nothing waits while somebody is promoted', (t) => {
  const raft = leader({ configuration: members('1', '2', '3', '4x') })
  sentAfter(raft, { type: 'change', request: 1, change: { type: 'assign', id: 4n, role: 'voter' } })
  t.true(raft.isPromoting)
  t.true(sentAfter(raft, proposal(true)).includes('3: 3'))
})
