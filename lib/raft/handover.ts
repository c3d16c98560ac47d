/**
 * How a leader makes another one: to whom, when, and what holds meanwhile. That nothing is proposed until it is over is
 * leader.ts.
 */
import { campaign } from './candidate.js'
import { advancePromotion } from './configuration-change.js'
import { isOnlyVoter, isVoter, majorityOf, voterCount } from './configuration.js'
import type { Core } from './core.js'
import { hasForgetfulVoter, hasProof, isShortOfVotes } from './electors.js'
import { becomeFollower } from './follower.js'
import { appendEntry } from './leader.js'
import { hasCommittedInTerm, leadershipOf, type Leadership } from './leadership.js'
import type { Progress } from './progress.js'
import { refreshLease } from './questions.js'
import type { EntryId, Refusal, ServerId } from './types.js'

/** raft-wire §6.8, dissertation §3.10. While it runs nothing is appended, so that the target can have it all. */
export function transfer(core: Core, request: number, to: ServerId | undefined): Refusal | undefined {
  const { leadership } = core
  if (leadership === undefined || leadership.transfer !== undefined) return 'notLeader'
  const target = to ?? furthestVoter(core, leadership)?.id
  if (target === undefined) return 'noTarget'
  if (target === core.id || !isVoter(core.configuration, target)) return 'badTarget'
  if (leadership.others.get(target)!.hasStalledDisk) return 'stalledTarget'
  if (leadership.hasVote && hasForgetfulVoter(leadership, core.configuration)) {
    // Who was heard may have died since, or have a disk that stands still. Attempts must not fill a log that commits nothing.
    if (leadership.barrierIndex <= core.commitIndex) {
      appendEntry(core, { type: 'barrier' })
      leadership.barrierIndex = core.log.lastIndex
    }
    leadership.proofIndex = core.log.lastIndex
  }
  leadership.transfer = {
    request,
    to: target,
    isNamed: to !== undefined,
    isAsked: false,
    mayBeUnheard: false,
    ticks: 0,
  }
  leadership.share()
  leadership.isSendDue = true
  refreshLease(core, leadership)
  return undefined
}

/**
 * A leader that appends nothing, so that its successor has it all: it hands over, or has given up its vote. A C member that is
 * left as the only voter leads in the same term, and would write other entries under the same names.
 */
export function isLeaving(core: Core): boolean {
  const { leadership } = core
  return leadership !== undefined && (leadership.transfer !== undefined || !leadership.hasVote)
}

export function tickTransfer(core: Core, leadership: Leadership): void {
  const { transfer } = leadership
  if (transfer === undefined || ++transfer.ticks < core.options.electionTimeoutTicks) return
  leadership.transfer = undefined
  refreshLease(core, leadership)
  core.outcomes.push({ request: transfer.request, result: 'timedOut' })
  // A promotion that caught up meanwhile was not allowed to append.
  const { promotion } = leadership
  const promoted = promotion && leadership.others.get(promotion.id)
  if (promotion !== undefined && promoted !== undefined) advancePromotion(core, leadership, promotion, promoted)
}

/** Nobody listens where the target did: it may have been closing, too. Another one has the rest of the time. */
export function targetGone(core: Core, id: ServerId): void {
  const { leadership } = core
  if (leadership?.transfer?.to !== id || leadership.transfer.isNamed) return
  const next = furthestVoter(core, leadership, id)
  if (next?.isReached !== true) return
  leadership.transfer = { ...leadership.transfer, to: next.id, isAsked: false, mayBeUnheard: false }
  leadership.isSendDue = true
}

export function targetUnreachable(core: Core, id: ServerId): void {
  const transfer = core.leadership?.transfer
  if (transfer?.to === id && transfer.isAsked) transfer.mayBeUnheard = true
}

/**
 * It answers in our term, so it does not campaign, and nothing is appended until it does or the time is over. C asks only once
 * (raft-wire §6.8); but who has heard the first question is no follower any more, and ignores the second.
 */
export function askAgainIfUnheard(core: Core, { transfer }: Leadership, answering: Progress): void {
  if (transfer?.to !== answering.id || !transfer.mayBeUnheard || !mayAsk(core, answering)) return
  transfer.mayBeUnheard = false
  askToTakeOver(core, answering)
}

/** Asks the target once its log is like ours and all of it is committed. */
export function continueTransfer(core: Core, leadership: Leadership): void {
  const { transfer } = leadership
  if (transfer === undefined || transfer.isAsked) return
  const target = leadership.others.get(transfer.to)
  if (target === undefined || !mayAsk(core, target)) return
  transfer.isAsked = true
  askToTakeOver(core, target)
}

function mayAsk(core: Core, target: Progress): boolean {
  if (target.matchIndex !== core.log.lastIndex) return false
  // What is under way is committed, and so answered, by us: its clients notice nothing.
  if (core.commitIndex !== core.log.lastIndex) return false
  return !isShortOfVotes(core)
}

/**
 * Decision 14: a voter that has all that it can have lost, and still says so, gives no vote before it has an entry of a later
 * term. Left to the next failure, that term may never come: the election would need its vote.
 */
export function needOfTerm(core: Core): { readonly voter: ServerId; readonly heir: ServerId } | undefined {
  const { leadership } = core
  if (leadership === undefined || !hasForgetfulVoter(leadership, core.configuration)) return undefined
  const voters = [...leadership.others.values()].filter(
    (one) => isVoter(core.configuration, one.id) && hasProof(leadership, one),
  )
  const voter = voters.find(({ isForgetful }) => isForgetful)
  if (voter === undefined || isShortOfVotes(core)) return undefined
  return { voter: voter.id, heir: voters.reduce((best, one) => (isBetterHeir(core, one, best) ? one : best)).id }
}

/**
 * The same need of one who has no vote. The only voter has no heir, and keeps its term while it runs: that one could
 * not become the second voter, nor be recovered from.
 */
export function needsOwnTerm({ leadership, configuration, id, isDiskFull }: Core): boolean {
  if (leadership === undefined || leadership.promotion !== undefined) return false
  if (!isOnlyVoter(configuration, id) || isDiskFull) return false
  return leadership.others.values().some((one) => one.isForgetful && hasProof(leadership, one))
}

/** Unless an answer is owed. */
export function succeedItself(core: Core): void {
  if (!needsOwnTerm(core) || core.lastApplied !== core.log.lastIndex) return
  becomeFollower(core, core.term)
  campaign(core)
}

/** Prefers one that may campaign, then one that is reached, whose disk is good, that can serve at once, that has most, that was heard last. */
function furthestVoter(core: Core, leadership: Leadership, except?: ServerId): Progress | undefined {
  let best: Progress | undefined
  for (const { id, role } of core.configuration.servers) {
    const progress = leadership.others.get(id)
    if (role !== 'voter' || progress === undefined || id === except) continue
    if (best === undefined || isBetterHeir(core, progress, best)) best = progress
  }
  return best
}

function isBetterHeir(core: Core, one: Progress, other: Progress): boolean {
  if (one.isForgetful !== other.isForgetful) return other.isForgetful
  if (one.isReached !== other.isReached) return one.isReached
  if (one.hasStalledDisk !== other.hasStalledDisk) return other.hasStalledDisk
  if (one.hasGoodDisk !== other.hasGoodDisk) return one.hasGoodDisk
  if (one.isBusy !== other.isBusy && isAtHand(core, one.isBusy ? other : one)) return other.isBusy
  if (one.matchIndex !== other.matchIndex) return one.matchIndex > other.matchIndex
  if (one.confirmedQuestion !== other.confirmedQuestion) return one.confirmedQuestion > other.confirmedQuestion
  return one.isActive && !other.isActive
}

/** It has answered the last heartbeat, and lacks little; nothing, if we have given up our vote, and will send no more. */
function isAtHand(core: Core, { answeredAtTick, mayBeGone, matchIndex }: Progress): boolean {
  const { log, options } = core
  if (mayBeGone || core.ticksSinceStart - answeredAtTick > options.heartbeatTicks + 1) return false
  const lacking = log.lastIndex - matchIndex
  const littleBytes = leadershipOf(core).hasVote ? options.committedBytesMax : 0
  return log.countWithin(log.lastIndex, lacking, littleBytes) === lacking
}

/**
 * Who should lead in the place of a leader whose disk is not good: a voter with a good one that is heard, if a majority
 * can commit without us. Otherwise nothing is gained.
 */
export function heir(core: Core): ServerId | undefined {
  const { leadership } = core
  if (leadership === undefined || leadership.transfer !== undefined) return undefined
  // A slow disk may stand still, and then stores no vote.
  if (isShortOfVotes(core, { withOurs: !core.isDiskSlow })) return undefined
  // Disks may stand still together, and ours be the first to say so: an heir has stored what ours has not.
  const proof = core.isDiskStalled && core.lastPersisted < core.log.lastIndex ? core.lastPersisted + 1 : 0
  let able = 0
  let best: Progress | undefined
  for (const { id, role } of core.configuration.servers) {
    const progress = leadership.others.get(id)
    if (role !== 'voter' || progress === undefined || progress.hasFullDisk) continue
    if (!progress.isHeard || progress.matchIndex === 0) continue
    able++
    if (progress.isForgetful || progress.matchIndex < proof) continue
    if (progress.hasGoodDisk && (best === undefined || isBetterHeir(core, progress, best))) best = progress
  }
  return able < majorityOf(voterCount(core.configuration)) ? undefined : best?.id
}

function askToTakeOver(core: Core, target: Progress): void {
  leadershipOf(core).hasAskedToTakeOver = true
  const last: EntryId = { index: core.log.lastIndex, term: core.log.lastTerm }
  core.send(target, { type: 'timeoutNow', term: core.term, last })
}

/**
 * raft-wire §6.7, dissertation §4.2.2: who is no voter any more leads until that is committed. Then it steps down, and asks the
 * voter that is furthest to take over rather than leave the cluster to a timeout.
 */
export function abdicateIfDue(core: Core): void {
  const { leadership } = core
  if (leadership === undefined || leadership.hasVote) return
  if (!hasCommittedInTerm(core) || core.configurations.newest.index > core.commitIndex) return
  // Two that are asked would split the vote.
  const heir = leadership.transfer?.isAsked ? undefined : furthestVoter(core, leadership)
  if (heir !== undefined && heir.matchIndex === core.log.lastIndex) askToTakeOver(core, heir)
  becomeFollower(core, core.term)
}
