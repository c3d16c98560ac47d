/**
 * Changes of the configuration, one server at a time: added, removed, or given another role, a voter's not before it has
 * caught up; nor is a vote taken before those have who must make up for it. That a change is in force as soon as it is in the
 * log, and ends when it is committed, is leader.ts.
 */
import { lastUnambiguous } from './ambiguity.js'
import {
  configurationByteLength,
  findServer,
  isOnlyVoter,
  isVoter,
  majorityOf,
  voterCount,
  withRole,
  withServer,
  withoutServer,
} from './configuration.js'
import type { Core } from './core.js'
import { canElect, hasForgetfulVoter } from './electors.js'
import { advanceCommit, appendEntry, hasMajorityWithRoom } from './leader.js'
import { hasCommittedInTerm, type Leadership, type Promotion } from './leadership.js'
import type { Progress } from './progress.js'
import { finishRound } from './questions.js'
import {
  configurationBytesMax,
  type Configuration,
  type ConfigurationChange,
  type Refusal,
  type Role,
  type ServerId,
} from './types.js'

/** raft-wire §6.7, dissertation §4.1: one server at a time. */
export function change(core: Core, request: number, { ...wish }: ConfigurationChange): Refusal | undefined {
  const { leadership } = core
  if (leadership === undefined || leadership.transfer !== undefined) return 'notLeader'
  // First: who is told to wait keeps its address in memory.
  if (wish.type === 'add' && isTooLarge(core.configuration, wish.id, wish.address)) return 'tooLarge'
  const { promotion } = leadership
  const isGivenUp = promotion !== undefined && (withdraws(core, wish, promotion) || isSilent(core, promotion))
  // A leader that has committed nothing of its term may hold a change that a previous one has already replaced.
  const isBusy =
    core.configurations.newest.index > core.commitIndex ||
    !leadership.hasVote ||
    (promotion !== undefined && !isGivenUp && !asksForSameRole(core, wish)) ||
    !hasCommittedInTerm(core)
  if (isBusy) return 'changeInProgress'
  const { configuration } = core
  // The role that it still has takes its promotion back. Were that refused, it would vote once it answers.
  const isOfPromoted = wish.type === 'assign' && wish.id === promotion?.id
  const refusal = isOfPromoted ? undefined : whyImpossible(configuration, wish)
  if (refusal !== undefined) return refusal
  const next = changed(configuration, wish)
  if (endsElections(core, leadership, next)) return 'tooFewVotes'
  if (isVoter(configuration, wish.id)) {
    if (!couldCommit(core, leadership, next, wish.id)) return 'noMajorityLeft'
    if (standsInForLaggard(core, leadership, wish.id)) return 'voterBehind'
  }
  if (promotion !== undefined) giveUp(core, leadership, promotion)
  if (wish.type === 'assign') assign(core, leadership, request, wish.id, wish.role)
  else appendConfiguration(core, leadership, request, next)
  return undefined
}

/** Who removes the server that is to catch up, or asks for the role that it has, does not want to wait: its address may be wrong, or it leaves. */
const withdraws = (core: Core, wish: ConfigurationChange, { id }: Promotion): boolean =>
  wish.id === id && (wish.type === 'remove' || asksForSameRole(core, wish))

const asksForSameRole = ({ configuration }: Core, wish: ConfigurationChange): boolean =>
  wish.type === 'assign' && wish.role === findServer(configuration, wish.id)?.role

/** It would be committed, and stop every member at its next snapshot. */
const isTooLarge = ({ servers }: Configuration, id: ServerId, address: string): boolean =>
  address.length > configurationBytesMax ||
  configurationByteLength({ servers: [...servers, { id, address, role: 'spare' }] }) > configurationBytesMax

function whyImpossible(configuration: Configuration, wish: ConfigurationChange): Refusal | undefined {
  const server = findServer(configuration, wish.id)
  switch (wish.type) {
    case 'add':
      if (server !== undefined) return 'duplicateId'
      return configuration.servers.some(({ address }) => address === wish.address) ? 'duplicateAddress' : undefined
    case 'remove':
      if (server === undefined) return 'unknownId'
      // Nobody could commit, nor ever change it back.
      return isOnlyVoter(configuration, wish.id) ? 'badTarget' : undefined
    case 'assign':
      if (server === undefined) return 'unknownId'
      return server.role === wish.role || isOnlyVoter(configuration, wish.id) ? 'badRole' : undefined
  }
}

function changed(configuration: Configuration, wish: ConfigurationChange): Configuration {
  switch (wish.type) {
    case 'add':
      return withServer(configuration, wish.id, wish.address)
    case 'remove':
      return withoutServer(configuration, wish.id)
    case 'assign':
      return withRole(configuration, wish.id, wish.role)
  }
}

/** Decision 14: who has lost entries may give no vote until there is a later term, which then would never come. */
function endsElections(core: Core, leadership: Leadership, next: Configuration): boolean {
  // Without our vote the next election is now, and a commit by such a voter says nothing of those who would have to vote.
  if (!isVoter(next, core.id) && hasForgetfulVoter(leadership, next)) return true
  return canElect(leadership, core.configuration) && !canElect(leadership, next)
}

const isThere = ({ isHeard, mayBeGone }: Progress): boolean => isHeard && !mayBeGone

/**
 * For all that is known. A change is in force before it is committed, and no other one can follow: to take the vote of the wrong
 * member would stop a cluster that works, until the one that is away comes back; or keep the wrong one of two that are away from helping.
 */
function couldCommit(core: Core, { others }: Leadership, next: Configuration, leaving: ServerId): boolean {
  // Else a commit is no harder than before, and a disk may store entries though another call of it hangs.
  const wasCountedOn = leaving === core.id || isThere(others.get(leaving)!)
  const able = next.servers.filter(({ id, role }) => {
    if (role !== 'voter') return false
    if (id === core.id) return !(wasCountedOn && core.isDiskStalled)
    const progress = others.get(id)!
    // A full disk has its reserve for this entry, and not for those before it (decision 13).
    const lacksRoom = progress.hasFullDisk && progress.matchIndex < core.log.lastIndex
    return isThere(progress) && !(wasCountedOn && (progress.hasStalledDisk || lacksRoom))
  })
  return able.length >= majorityOf(voterCount(next))
}

/**
 * Dissertation §4.2.1, the other way round: without this voter all commits would wait for one that is behind. Nothing is kept of
 * who asks, so that no other change has to wait: that may be the removal of the one that is behind.
 */
function standsInForLaggard(core: Core, leadership: Leadership, leaving: ServerId): boolean {
  const voters = core.configuration.servers.filter(({ role }) => role === 'voter')
  const majority = majorityOf(voters.length - 1)
  // Then no more of the others are needed than now.
  if (majority < majorityOf(voters.length)) return false
  const isCurrent = (id: ServerId): boolean => id === core.id || keepsUp(core, leadership, leadership.others.get(id)!)
  const progress = leadership.others.get(leaving)
  const hasBadDisk =
    progress === undefined ? core.isDiskFull || core.isDiskStalled : progress.hasFullDisk || progress.hasStalledDisk
  // It is of no help, and a repair must not wait.
  if (hasBadDisk || !isCurrent(leaving)) return false
  return voters.filter(({ id }) => id !== leaving && isCurrent(id)).length < majority
}

/** It is not known to lack what was committed a while ago, or before our time: a leader is often replaced in order to be removed. */
function keepsUp(core: Core, { lag, firstOwnIndex }: Leadership, progress: Progress): boolean {
  // A first probe begins there, whatever the other one has.
  return isThere(progress) && progress.mayHave >= Math.max(lag.overdue, lastUnambiguous(core, firstOwnIndex - 1, 0))
}

/** The part of a round's time for which other changes wait for a server that is reached, and says nothing. */
const silentPartOfRound = 0.1

/** It keeps all of its time while nobody else wants a change: one of those may replace a voter that has failed. */
function isSilent({ options, leadership }: Core, { id, silentTicks }: Promotion): boolean {
  if (silentTicks < options.electionTimeoutTicks) return false
  return leadership!.others.get(id)!.mayBeGone || silentTicks >= options.catchUpRoundTimeoutTicks * silentPartOfRound
}

/** A leader that asked to lose its vote would be refused: for the sake of a promotion, or because too few others keep up. */
export function mustKeepVote(core: Core): boolean {
  const { leadership } = core
  if (leadership === undefined) return false
  const { promotion, hasVote } = leadership
  if (promotion !== undefined && !isSilent(core, promotion)) return true
  return hasVote && standsInForLaggard(core, leadership, core.id)
}

function assign(core: Core, leadership: Leadership, request: number, id: ServerId, role: Role): void {
  const progress = leadership.others.get(id)
  if (role !== 'voter' || progress === undefined) {
    appendConfiguration(core, leadership, request, withRole(core.configuration, id, role))
    return
  }
  // Dissertation §4.2.1: a new voter that is far behind would stop commits. So would one that has all, and has gone
  // away since, or whose disk has failed with nothing to write: it must store something now.
  if (progress.matchIndex === core.log.lastIndex || core.log.lastIndex < leadership.firstOwnIndex)
    appendEntry(core, { type: 'barrier' })
  const { lastIndex } = core.log
  leadership.promotion = {
    request,
    id,
    round: 1,
    targetIndex: lastIndex,
    ticks: 0,
    silentTicks: 0,
    hasAnswered: false,
    awaitsProposal: false,
  }
  leadership.isSendDue = true
}

function appendConfiguration(core: Core, leadership: Leadership, request: number, configuration: Configuration): void {
  leadership.change = { request, index: core.log.lastIndex + 1 }
  appendEntry(core, { type: 'configuration', configuration })
  // A smaller majority may have what it needs already, except for the new entry itself.
  advanceCommit(core, leadership)
  // So may a round of reads have.
  finishRound(core, leadership)
}

/** It has acknowledged something: has it caught up, or does another round begin? */
export function advancePromotion(core: Core, leadership: Leadership, promotion: Promotion, progress: Progress): void {
  // A stale tail may pass for what is committed. If that one cannot give it up, it would be a voter that never learns it.
  if (progress.matchIndex < promotion.targetIndex || !progress.isBelieved) return
  const { lastIndex } = core.log
  // That is our delay, and costs it no round.
  if (promotion.awaitsProposal) {
    promotion.targetIndex = lastIndex
    promotion.ticks = 0
    return
  }
  const isFast = promotion.ticks < core.options.electionTimeoutTicks
  // A transfer hands over the log as it is: the change waits.
  if ((progress.matchIndex === lastIndex || isFast) && leadership.transfer === undefined) {
    // It may be the one for whose room all writes would wait.
    if (progress.hasFullDisk && hasMajorityWithRoom(core)) return giveUp(core, leadership, promotion)
    leadership.promotion = undefined
    const { request, id } = promotion
    const next = withRole(core.configuration, id, 'voter')
    // A spare had not said anything when this was asked for.
    if (endsElections(core, leadership, next)) core.outcomes.push({ request, result: 'tooFewVotes' })
    else appendConfiguration(core, leadership, request, next)
    return
  }
  promotion.round++
  promotion.targetIndex = lastIndex
  promotion.ticks = 0
}

export function tickPromotion(core: Core, leadership: Leadership): void {
  const { promotion } = leadership
  if (promotion === undefined) return
  const { maxCatchUpRounds, catchUpRoundTimeoutTicks, electionTimeoutTicks } = core.options
  promotion.ticks++
  const progress = leadership.others.get(promotion.id)!
  // A C member says nothing while a snapshot arrives.
  if (progress.state !== 'snapshot' || !progress.mayBeC) promotion.silentTicks++
  const isLastRoundSlow = promotion.round >= maxCatchUpRounds && promotion.ticks > electionTimeoutTicks
  // What a spare has said before is long out of date.
  const isStalled = promotion.hasAnswered && progress.hasStalledDisk
  if (isStalled || isLastRoundSlow || promotion.ticks > catchUpRoundTimeoutTicks) giveUp(core, leadership, promotion)
}

/** Nobody listens where it did: other changes need not wait for it. One that has not answered yet may be about to start. */
export function serverGone(core: Core, id: ServerId): void {
  const { leadership } = core
  const progress = leadership?.others.get(id)
  if (progress !== undefined) progress.mayBeGone = true
  const promotion = leadership?.promotion
  if (promotion?.id === id && promotion.hasAnswered) giveUp(core, leadership!, promotion)
}

function giveUp(core: Core, leadership: Leadership, { request }: Promotion): void {
  leadership.promotion = undefined
  core.outcomes.push({ request, result: 'noConnection' })
}
