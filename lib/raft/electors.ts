/**
 * Decision 14: whether a leader can have a successor although members have lost entries. These store entries, and may give no
 * vote before a later term: a majority that commits need not be one that elects. What a leader does or refuses because of
 * that is handover.ts and configuration-change.ts.
 */
import { majorityOf } from './configuration.js'
import type { Core } from './core.js'
import type { Leadership } from './leadership.js'
import type { Progress } from './progress.js'
import type { Configuration, ServerId } from './types.js'

export function hasForgetfulVoter({ others }: Leadership, { servers }: Configuration): boolean {
  return servers.some(({ id, role }) => role === 'voter' && others.get(id)?.isForgetful === true)
}

/** Everybody is taken to be there unless `isThere` says otherwise: who is away may be back before an election that is not due. */
export function canElect(
  { others }: Leadership,
  { servers }: Configuration,
  isThere: (id: ServerId) => boolean = () => true,
): boolean {
  const voters = servers.filter(({ role }) => role === 'voter')
  const electors = voters.filter(({ id }) => others.get(id)?.isForgetful !== true && isThere(id))
  return electors.length >= majorityOf(voters.length)
}

/** Would it store a vote now? To be heard is no proof of that, and a full disk is sent no barrier. */
export function hasProof({ proofIndex }: Leadership, { isReached, hasFullDisk, matchIndex }: Progress): boolean {
  return isReached && !hasFullDisk && matchIndex >= proofIndex
}

/** A successor that is asked now would end our term and win none of its own; nor would we. */
export function isShortOfVotes(core: Core, { withOurs = true } = {}): boolean {
  const { leadership, configuration } = core
  if (leadership === undefined || !hasForgetfulVoter(leadership, configuration)) return false
  const hasOurs = withOurs && core.lastPersisted >= leadership.proofIndex
  const isThere = (id: ServerId) => (id === core.id ? hasOurs : hasProof(leadership, leadership.others.get(id)!))
  return !canElect(leadership, configuration, isThere)
}
