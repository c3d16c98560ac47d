/**
 * Questions with a number on them: how a leader learns that somebody has heard it since. On them rest the lease, reads
 * without a lease, the sounding of links, and what it believes of a C member's log and snapshot. Does not know entries.
 */
import { majorityOf, voterCount } from './configuration.js'
import { promisedSilence, type Core } from './core.js'
import { hasCommittedInTerm, type Leadership } from './leadership.js'
import type { Progress } from './progress.js'
import type { AppendEntriesResult, Index, Refusal } from './types.js'

/**
 * Results do not say to which message they belong. Where that matters we ask by an AppendEntries about an entry that
 * cannot exist: a follower, C or ours, refuses it and echoes the index in `rejected` (raft-wire §6.5): an answer with a
 * number on it, which nothing sent before can imitate. Below 2^53, far above any log.
 */
export const questionBase: Index = 2 ** 52

const questionsPerTerm = 1e12
/** So many terms have room below 2^53; then their numbers come again. */
const termsApart = 4000

/**
 * Each term has numbers of its own: a question of an earlier one is echoed, too, under the term of who refuses it, and we may
 * lead that by now. A lone voter that starts may lead a second time in its term, and begins anywhere among them.
 */
export function firstQuestion(core: Core, isStart: boolean): number {
  const first = (core.term % termsApart) * questionsPerTerm
  return isStart ? first + Math.floor(core.options.random() * questionsPerTerm) : first
}

/** Of the question that this answers, if it answers one. */
export const numberOfQuestion = ({ rejected }: AppendEntriesResult): number | undefined =>
  rejected > questionBase ? rejected - questionBase : undefined

/** Questions whose time is remembered; older answers are of no use to a lease. */
const questionsRememberedMax = 64

/** Reads that wait for their round; one more is refused with 'pipelineFull'. */
const readsPendingMax = 65_536

export function ask(core: Core, progress: Progress, question: number): void {
  core.send(progress, {
    type: 'appendEntries',
    term: core.term,
    prev: { index: questionBase + question, term: core.term },
    commitIndex: core.commitIndex,
    entries: [],
  })
}

export function onQuestionAnswered(core: Core, leadership: Leadership, progress: Progress, question: number): void {
  if (question <= progress.confirmedQuestion || question > leadership.question) return
  progress.confirmedQuestion = question
  finishRound(core, leadership)
  extendLease(core, leadership, progress, question)
}

/** A question whose answers may extend the lease: remembered with a time at which it had certainly not left. */
function newQuestion(core: Core, leadership: Leadership): number {
  const question = ++leadership.question
  if (core.now !== undefined) {
    leadership.asked.push({ question, at: core.now })
    if (leadership.asked.length > questionsRememberedMax) leadership.asked.shift()
  }
  return question
}

export function tickQuestions(core: Core, leadership: Leadership): void {
  const { heartbeatTicks, lease } = core.options
  const { reads } = leadership
  if (reads.confirming.length > 0 && ++reads.ticksInRound % heartbeatTicks === 0) {
    reads.isSendDue = true
    leadership.isSendDue = true
  }
  if (lease !== undefined && core.now !== undefined && ++leadership.ticksSinceLeaseQuestion >= heartbeatTicks) {
    leadership.isLeaseQuestionDue = true
    leadership.isSendDue = true
    // With a heartbeat: a member that has nothing to do is woken once for both, and so are we by its answers.
    for (const progress of leadership.others.values()) progress.isHeartbeatDue = true
  }
}

// ------------------------------------------------------------------------------------------------ lease

/** Every heartbeat, whatever else is sent: results under load do not say to which message they belong. */
export function askForLease(core: Core, leadership: Leadership): void {
  if (!leadership.isLeaseQuestionDue || core.options.lease === undefined || core.now === undefined) return
  leadership.isLeaseQuestionDue = false
  leadership.ticksSinceLeaseQuestion = 0
  const { link } = core.options
  let question: number | undefined
  for (const { id, role } of core.configuration.servers) {
    const progress = leadership.others.get(id)
    if (role !== 'voter' || progress === undefined || promisedSilence(progress.features) === 0) continue
    question ??= newQuestion(core, leadership)
    ask(core, progress, question)
    if (link !== undefined) progress.sounding.onAsked(question, core.ticksSinceStart, link)
  }
}

/** Without the voters whose answers come too late, a leader would hear no majority. */
export function isFar({ id: self, leadership, configuration }: Core): boolean {
  if (leadership === undefined) return false
  let [near, far] = [0, 0]
  for (const { id, role } of configuration.servers) {
    const progress = leadership.others.get(id)
    if (role !== 'voter' || (id !== self && progress?.isHeard !== true)) continue
    if (progress?.sounding.isLate === true) far++
    // Until a snapshot has arrived nothing tells, and its receiver helps no commit.
    else if (progress?.state !== 'snapshot') near++
  }
  return far > 0 && near < majorityOf(voterCount(configuration))
}

function extendLease(core: Core, leadership: Leadership, progress: Progress, question: number): void {
  const { lease } = core.options
  const silence = promisedSilence(progress.features)
  const asked = leadership.asked.find((one) => one.question === question)
  if (asked === undefined || lease === undefined || silence === 0) return
  const until = asked.at + silence * lease.fraction
  if (until <= progress.silentUntil) return
  progress.silentUntil = until
  refreshLease(core, leadership)
}

/**
 * Dissertation §6.4.1, counted from when the question left. Up to the time that a majority has promised, ourselves
 * included, any majority that could elect another leader has a member that grants no vote. Majorities overlap when
 * they are of neighbouring configurations: the promises are of those who were asked under the newest one.
 */
export function refreshLease(core: Core, leadership: Leadership): void {
  leadership.leaseUntil = -Infinity
  // A handover asks voters to break their silence. One that was asked for may come at any time, even a failed one.
  if (leadership.transfer !== undefined || leadership.hasAskedToTakeOver) return
  // A leader that removes itself has the promises of others only, and one of them may be the last voter.
  if (!hasCommittedInTerm(core) || !leadership.hasVote) return
  const promises: number[] = []
  for (const { id, role } of core.configuration.servers)
    if (role === 'voter')
      promises.push(id === core.id ? Infinity : (leadership.others.get(id)?.silentUntil ?? -Infinity))
  promises.sort((a, b) => b - a)
  leadership.leaseUntil = promises[majorityOf(promises.length) - 1]!
}

/** Other voters: what was promised to the old ones does not bind them. */
export function voidLease(core: Core, leadership: Leadership): void {
  leadership.asked = []
  leadership.isLeaseQuestionDue = true
  for (const progress of leadership.others.values()) progress.silentUntil = -Infinity
  refreshLease(core, leadership)
}

// ------------------------------------------------------------------------------------------------ reads

/** Dissertation §6.4. One round serves every read that arrived before it began. */
export function readIndex(core: Core, id: number): Refusal | undefined {
  const { leadership } = core
  if (leadership === undefined) return 'notLeader'
  const { reads } = leadership
  if (reads.waiting.length >= readsPendingMax) return 'pipelineFull'
  reads.waiting.push(id)
  leadership.isSendDue = true
  return undefined
}

export function confirmReads(core: Core, leadership: Leadership): void {
  const { reads } = leadership
  if (reads.confirming.length === 0 && reads.waiting.length > 0 && hasCommittedInTerm(core)) {
    reads.confirming = reads.waiting
    reads.waiting = []
    reads.index = core.commitIndex
    reads.question = newQuestion(core, leadership)
    reads.ticksInRound = 0
    reads.isSendDue = true
    finishRound(core, leadership)
  }
  if (!reads.isSendDue || reads.confirming.length === 0) return
  reads.isSendDue = false
  for (const { id, role } of core.configuration.servers) {
    const progress = leadership.others.get(id)
    if (role !== 'voter' || progress === undefined || progress.confirmedQuestion >= reads.question) continue
    ask(core, progress, reads.question)
  }
}

/** Answers the reads of the running round if a majority has confirmed it. */
export function finishRound(core: Core, leadership: Leadership): void {
  const { reads } = leadership
  if (reads.confirming.length === 0) return
  let confirmed = 0
  for (const { id, role } of core.configuration.servers)
    if (role === 'voter' && (id === core.id || (leadership.others.get(id)?.confirmedQuestion ?? -1) >= reads.question))
      confirmed++
  if (confirmed < majorityOf(voterCount(core.configuration))) return
  for (const id of reads.confirming) core.reads.push({ id, index: reads.index })
  reads.confirming = []
  if (reads.waiting.length > 0) leadership.isSendDue = true
}
