/** Decision 38: who begins term after term leaves the others more and more time. */
import test from 'ava'
import type { Raft } from '../../lib/raft/raft.js'
import {
  append,
  appended,
  barrier,
  electionTimeoutTicks,
  leader,
  logOf,
  receive,
  requestVote,
  server,
  settle,
  three,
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

/** Started on a log that ends with the barriers of these terms, the last of which it has led unless `votedFor` says otherwise. */
function restarted(terms: readonly number[], votedFor = 1n): Raft {
  const entries = [...logOf(three, 1), ...terms.map((term, position) => barrier(position + 3, term))]
  return server({ restTicksMax, entries, term: terms.at(-1)!, votedFor })
}

test('a start does not end a rest: the log tells of the terms that came to nothing', (t) => {
  const rests = [
    [2, 3, 4],
    [2, 3, 4, 7],
  ].map((terms) => beginTerm(restarted(terms)))
  t.deepEqual(rests, [4, 8])
  for (const raft of [restarted([2, 3]), restarted([2, 3, 3]), restarted([2, 3, 4], 2n)]) t.true(beginTerm(raft) < 1)
})

test('the rest after a start is cut short when somebody asks who cannot have our vote: we may be the only one to win', (t) => {
  for (const [index, term, timeouts] of [
    [6, 5, 8],
    [5, 4, 1],
  ] as const) {
    const raft = restarted([2, 3, 4, 5])
    receive(raft, 2n, requestVote(6, [index, term], { preVote: true }))
    t.is(beginTerm(raft), timeouts)
  }
})
