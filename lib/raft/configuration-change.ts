/**
 * Changes of the configuration, one server at a time: added, removed, or given another role, a voter's not before it has
 * caught up. That a change is in force as soon as it is in the log, and ends when it is committed, is leader.ts.
 */
import { findServer, isOnlyVoter, withRole, withServer, withoutServer } from './configuration.js'
import type { Core } from './core.js'
import { advanceCommit, appendEntry } from './leader.js'
import { hasCommittedInTerm, type Leadership, type Promotion } from './leadership.js'
import type { Progress } from './progress.js'
import { finishRound } from './questions.js'
import type { Configuration, ConfigurationChange, Refusal, Role, ServerId } from './types.js'

/** raft-wire §6.7, dissertation §4.1: one server at a time. */
export function change(core: Core, request: number, { ...wish }: ConfigurationChange): Refusal | undefined {
  const { leadership } = core
  if (leadership === undefined || leadership.transfer !== undefined) return 'notLeader'
  const { promotion } = leadership
  // Whoever removes the server that is to catch up does not want to wait for it: its address may be wrong.
  const isGivenUp = wish.type === 'remove' && wish.id === promotion?.id
  // A leader that has committed nothing of its term may hold a change that a previous one has already replaced.
  const isBusy =
    core.configurations.newest.index > core.commitIndex ||
    (promotion !== undefined && !isGivenUp) ||
    !hasCommittedInTerm(core)
  if (isBusy) return 'changeInProgress'
  const { configuration } = core
  const server = findServer(configuration, wish.id)
  switch (wish.type) {
    case 'add':
      if (server !== undefined) return 'duplicateId'
      if (configuration.servers.some(({ address }) => address === wish.address)) return 'duplicateAddress'
      appendConfiguration(core, leadership, request, withServer(configuration, wish.id, wish.address))
      return undefined
    case 'remove':
      if (server === undefined) return 'unknownId'
      // Nobody could commit, nor ever change it back.
      if (isOnlyVoter(configuration, wish.id)) return 'badTarget'
      if (promotion !== undefined) giveUp(core, leadership, promotion)
      appendConfiguration(core, leadership, request, withoutServer(configuration, wish.id))
      return undefined
    case 'assign':
      if (server === undefined) return 'unknownId'
      if (server.role === wish.role || isOnlyVoter(configuration, wish.id)) return 'badRole'
      assign(core, leadership, request, wish.id, wish.role)
      return undefined
  }
}

function assign(core: Core, leadership: Leadership, request: number, id: ServerId, role: Role): void {
  const { lastIndex } = core.log
  const progress = leadership.others.get(id)
  if (role !== 'voter' || progress === undefined || progress.matchIndex === lastIndex) {
    appendConfiguration(core, leadership, request, withRole(core.configuration, id, role))
    return
  }
  // Dissertation §4.2.1: a new voter that is far behind would stop commits.
  leadership.promotion = { request, id, round: 1, targetIndex: lastIndex, ticks: 0, hasAnswered: false }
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

/** Its match has moved: has it caught up, or does another round begin? */
export function advancePromotion(core: Core, leadership: Leadership, promotion: Promotion, progress: Progress): void {
  if (progress.matchIndex < promotion.targetIndex) return
  const { lastIndex } = core.log
  const isFast = promotion.ticks < core.options.electionTimeoutTicks
  // A transfer hands over the log as it is: the change waits.
  if ((progress.matchIndex === lastIndex || isFast) && leadership.transfer === undefined) {
    leadership.promotion = undefined
    appendConfiguration(core, leadership, promotion.request, withRole(core.configuration, promotion.id, 'voter'))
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
  const isLastRoundSlow = promotion.round >= maxCatchUpRounds && promotion.ticks > electionTimeoutTicks
  if (isLastRoundSlow || promotion.ticks > catchUpRoundTimeoutTicks) giveUp(core, leadership, promotion)
}

/** Nobody listens where it did: other changes need not wait for it. One that has not answered yet may be about to start. */
export function promotedGone(core: Core, id: ServerId): void {
  const { leadership } = core
  const promotion = leadership?.promotion
  if (promotion?.id === id && promotion.hasAnswered) giveUp(core, leadership!, promotion)
}

function giveUp(core: Core, leadership: Leadership, { request }: Promotion): void {
  leadership.promotion = undefined
  core.outcomes.push({ request, result: 'noConnection' })
}
