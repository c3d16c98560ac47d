/** Decision 38: who begins term after term leaves the others more and more time. */
import test from 'ava'
import type { Raft } from '../../lib/raft/raft.js'
import type { ServerId } from '../../lib/raft/types.js'
import {
  append,
  appended,
  barrier,
  electionTimeoutTicks,
  leader,
  receive,
  requestVote,
  server,
  settle,
  tick,
  voteResult,
} from './support.js'

const restTicksMax = 64 * electionTimeoutTicks

/** Wins the pre-vote whenever it asks for one, and hears nothing of the vote. Gives the election timeouts that it took. */
function beginTerm(raft: Raft): number {
  const { term } = raft
  let ticks = 0
  while (raft.term === term) {
    const due = raft.nextTickThatMatters
    tick(raft, due)
    ticks += due
    settle(raft)
    receive(raft, 2n, voteResult(term + 1, true, true))
  }
  settle(raft)
  return ticks / electionTimeoutTicks
}

const beginTerms = (raft: Raft, count: number): number[] => Array.from({ length: count }, () => beginTerm(raft))

test('after three terms in a row the rest doubles, up to its limit', (t) => {
  t.deepEqual(beginTerms(server({ restTicksMax }), 10).slice(1), [1, 1, 4, 8, 16, 32, 64, 64, 64])
})

test('chance has its part in a rest: two that have split the vote do not come back together', (t) => {
  const rests = [0, 0.5].map((chance) => beginTerms(server({ random: () => chance }), 4).at(-1))
  t.deepEqual(rests, [4, 4.5])
})

test('a vote that comes during the rest counts', (t) => {
  const raft = server({ restTicksMax })
  beginTerms(raft, 3)
  tick(raft, 3 * electionTimeoutTicks)
  receive(raft, 2n, voteResult(raft.term, true, false))
  t.is(raft.state, 'leader')
})

test('to lead and commit for a moment is no reason to try sooner; who has led for longer than the rest owes none', (t) => {
  for (const [timeoutsLed, isResting] of [
    [1, true],
    [20, false],
  ] as const) {
    const raft = server({ restTicksMax })
    beginTerms(raft, 5)
    receive(raft, 2n, voteResult(raft.term, true, false))
    settle(raft)
    for (let led = 0; led < timeoutsLed; led++) {
      receive(raft, 2n, appended(raft.term, raft.lastIndex))
      tick(raft, electionTimeoutTicks)
      settle(raft)
    }
    t.is(raft.commitIndex, raft.lastIndex)
    while (raft.state === 'leader') tick(raft, 1)
    t.is(beginTerm(raft) > 1, isResting)
  }
})

test('a leader that makes way rests, too; longer if it was elected again', (t) => {
  const raft = leader({ restTicksMax })
  for (const timeouts of [4, 8]) {
    raft.step({ type: 'stepDown' })
    t.is(beginTerm(raft), timeouts)
    receive(raft, 2n, voteResult(raft.term, true, false))
    settle(raft)
  }
})

test('it is forgotten when another leader commits, and not when that one is merely heard', (t) => {
  for (const commitIndex of [1, 2]) {
    const raft = server({ restTicksMax })
    beginTerms(raft, 4)
    receive(raft, 3n, append(raft.term + 1, [1, 1], [barrier(2, raft.term + 1)], commitIndex))
    settle(raft)
    t.deepEqual(beginTerms(raft, 2), commitIndex === 2 ? [1, 1] : [8, 16])
  }
})

/** Follows these in turn, each for a heartbeat of a new term. */
function follow(raft: Raft, ...leaders: readonly ServerId[]): Raft {
  for (const id of leaders) receive(raft, id, append(raft.term + 1, [1, 1], [], 1))
  settle(raft)
  return raft
}

/** Whether that server, with the longest of logs, gets a pre-vote so many election timeouts later. */
function grantsAfter(raft: Raft, timeouts: number, id: ServerId): boolean {
  tick(raft, timeouts * electionTimeoutTicks)
  settle(raft)
  receive(raft, id, requestVote(raft.term + 1, [99, raft.term], { preVote: true }))
  return raft.ready()!.messages.some(({ message }) => message.type === 'requestVoteResult' && message.granted)
}

test('a start does not end a rest: voters keep it, too, for whom they have followed term after term', (t) => {
  const raft = follow(server({ restTicksMax }), 2n, 2n, 2n)
  t.deepEqual([grantsAfter(raft, 1, 2n), grantsAfter(raft, 0, 3n)], [false, true])
})

test('until they have campaigned in vain themselves, for it may be the only one who can win; anew after its next term', (t) => {
  const raft = follow(server({ restTicksMax }), 2n, 2n, 2n)
  t.true(grantsAfter(raft, 2, 2n))
  t.false(grantsAfter(follow(raft, 2n), 1, 2n))
})

test('they count only terms in a row: not across those of another leader, or their own', (t) => {
  t.true(grantsAfter(follow(server(), 2n, 2n, 3n, 2n, 2n), 1, 2n))
  const raft = follow(server(), 2n, 2n)
  beginTerm(raft)
  receive(raft, 2n, voteResult(raft.term, true, false))
  t.is(raft.state, 'leader')
  t.true(grantsAfter(follow(raft, 2n), 1, 2n))
})
