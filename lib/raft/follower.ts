/**
 * A follower: believes one leader at a time, makes its log like the leader's, and promises only what its disk holds.
 * Does not campaign (candidate.ts) beyond noticing that it is time to.
 */
import assert from 'node:assert/strict'
import { compactedTermMax, isSameEntry, lastUnambiguous } from './ambiguity.js'
import { campaign, isOwnLogPersisted } from './candidate.js'
import { isOnlyVoter, isVoter, voterCount } from './configuration.js'
import { endLeadership } from './leader.js'
import { questionBase } from './questions.js'
import type { Core, Peer } from './core.js'
import type {
  AppendEntries,
  AppendEntriesResult,
  Configuration,
  Entry,
  EntryId,
  Index,
  InstallSnapshot,
  ServerId,
  Term,
  TimeoutNow,
} from './types.js'

/** Ends whatever this server was. `term` at or above ours. */
export function becomeFollower(core: Core, term: Term): void {
  assert(term >= core.term)
  if (core.state === 'leader') endLeadership(core)
  core.campaign = undefined
  core.leader = undefined
  core.state = 'follower'
  if (term > core.term) core.adoptTerm(term)
  core.resetElectionTimer()
  core.refreshConfiguration()
}

/** Dissertation §3.4: who hears nothing from a leader for an election timeout asks to become one. */
export function tickFollower(core: Core): void {
  core.electionElapsedTicks++
  if (core.ticksUntilTimeout > 0) return
  // Its leader is owed the news of the snapshot, also by a spare that gets no heartbeats any more.
  if (core.installing !== undefined) core.resetElectionTimer()
  else if (!core.canCampaign) {
    // Non-voters wait (raft-wire §6.3), and stop naming a leader that has gone silent.
    core.leader = undefined
    core.resetElectionTimer()
  }
  // A write under way: we would ask for votes with less than we are about to have. The next tick looks again.
  else if (isOwnLogPersisted(core)) campaign(core)
  // That may be for long. Who decides alone would take the last word of its leader for another cluster's.
  else if (!core.decidesAlone) core.leader = undefined
}

// ------------------------------------------------------------------------------------------------ AppendEntries

/** raft-wire §6.5, dissertation §3.5. */
export function handleAppendEntries(core: Core, from: Peer, message: AppendEntries, isKept: boolean): void {
  const { prev, entries } = message
  if (isKept && (core.state !== 'follower' || core.leader?.id !== from.id || message.term !== core.term)) return
  if (message.term < core.term) {
    // Never 0, which is success: the sender may lead our term by now.
    rejectAppend(core, from, Math.max(1, prev.index), core.log.lastIndex)
    return
  }
  if (!isKept && !follow(core, from, message.term)) return
  // A snapshot is replacing the log: nothing can be added to it now (raft-wire §6.5). Heartbeats are answered.
  if (core.installing !== undefined && entries.length > 0) return

  const covered = prev.index + entries.length
  if (entries.length > 0 && (entries[0]!.index !== prev.index + 1 || entries.at(-1)!.index !== covered)) return
  const { log } = core

  if (prev.index > log.lastIndex) {
    lack(core, from, prev.index, log.lastIndex)
    return
  }
  // What is committed here is equal on every leader (dissertation §3.6.3): no need to compare, and it may be compacted.
  if (prev.index > core.commitIndex && log.termAt(prev.index) !== prev.term) {
    // Nothing above the last entry of at most this term can match: spare the leader the steps in between.
    const hint = log.lastIndexWithTermUpTo(prev.term, core.commitIndex, prev.index - 1)
    lack(core, from, prev.index, hint)
    return
  }
  if (prev.index > 0 && prev.index <= core.commitIndex && !mayHold(core, prev)) {
    core.conflictIndex = prev.index
    return
  }
  const unambiguous = lastUnambiguous(core, prev.index, Math.max(core.commitIndex, core.verifiedIndex))
  if (unambiguous < prev.index) {
    rejectAppend(core, from, prev.index, unambiguous)
    return
  }

  // Dissertation §3.5: only a conflict truncates. A late message that covers less than we have must not.
  let position = 0
  for (; position < entries.length; position++) {
    const entry = entries[position]!
    if (entry.index > log.lastIndex) break
    if (holds(core, entry)) continue
    if (entry.index <= core.commitIndex) {
      core.conflictIndex = entry.index
      return
    }
    core.truncateAfter(entry.index - 1)
    break
  }
  if (position < entries.length) {
    if (!core.hasRoomForEntries) return
    for (; position < entries.length; position++) {
      const entry = entries[position]!
      if (entry.type === 'configuration' && isPast(core, entry, message))
        noticeLoss(core, entry.configuration, message.commitIndex)
      core.append(entry)
    }
  }
  core.verifiedIndex = Math.max(core.verifiedIndex, covered)

  // Not min(commitIndex, lastIndex): beyond `covered` our entries may be a stale tail.
  if (core.installing === undefined) {
    core.knownCommitIndex = Math.max(core.knownCommitIndex, Math.min(message.commitIndex, covered))
    commitPersisted(core)
  }
  // A heartbeat is answered at once, whatever the disk does: the leader is to know that we are alive.
  if (entries.length === 0) acceptAppend(core, from, Math.min(covered, core.lastPersisted))
  else acceptOncePersisted(core, from, covered)
}

/** A refusal would have a snapshot sent again while it is being installed. That success promises nothing, and says that we are at it. */
function lack(core: Core, leader: Peer, index: Index, hint: Index): void {
  if (core.installing !== undefined && index < questionBase) acceptAppend(core, leader, 0)
  else rejectAppend(core, leader, index, hint)
}

/**
 * Whether a configuration that has no voter but us is committed. A leader that has just started may not know; but one of a later
 * term that has not needed our vote was elected under another, and none follows before that commit (dissertation §4.1).
 */
const isPast = (core: Core, { index, term }: EntryId, { commitIndex }: AppendEntries): boolean =>
  index <= commitIndex || (term < core.term && core.votedFor === undefined)

/**
 * Of a configuration that is committed, and that we lack. If we are its only voter we had it: our log is lost, or our id was
 * somebody else's. With only that part of the log we would lead at once, a second cluster (decision 14).
 */
function noticeLoss(core: Core, configuration: Configuration, commitIndex: Index): void {
  if (isOnlyVoter(configuration, core.id)) core.forgotten ??= { term: core.term, index: commitIndex }
}

function holds(core: Core, entry: Entry): boolean {
  return entry.index >= core.log.firstIndex ? isSameEntry(core.log.at(entry.index), entry) : mayHold(core, entry)
}

/**
 * Of what is compacted at most a term is left to compare, and else a bound: a member from before a recovery, or ahead of an only
 * voter that has lost entries, would acknowledge what it never stores (decisions 32 and 42).
 */
function mayHold(core: Core, { index, term }: EntryId): boolean {
  const ownTerm = core.log.termAt(index)
  return ownTerm === undefined ? term <= compactedTermMax(core) : ownTerm === term
}

/** raft-wire §6.5: success says that the disk holds it. One answer serves all that became durable together. */
function acceptOncePersisted(core: Core, to: Peer, covered: Index): void {
  if (covered <= core.lastPersisted) acceptAppend(core, to, covered)
  else if (core.owedAck?.to.id === to.id && core.owedAck.to.address === to.address)
    core.owedAck.index = Math.max(core.owedAck.index, covered)
  else core.owedAck = { to, index: covered }
}

/** Hears a leader of `term`, at least ours. False: it cannot be one. */
function follow(core: Core, from: Peer, term: Term): boolean {
  // Unless it made us the only one, and has a last word.
  if (core.decidesAlone && core.leader?.id !== from.id) {
    core.conflictIndex = core.commitIndex
    return false
  }
  // Two leaders of one term cannot be (dissertation §3.4, election safety): not a peer of ours speaks.
  if (term === core.term && core.state === 'leader') return false
  if (term > core.term || core.state !== 'follower') becomeFollower(core, term)
  if (core.leader?.id !== from.id || core.leader.address !== from.address) {
    core.leader = from
    core.incumbent.onLeader(from.id, term, core.ticksSinceStart)
    // Whoever was gone, it is not this one.
    if (core.isLeaderGone) core.resetElectionTimer()
    core.isLeaderGone = false
  }
  core.heardLeader()
  return true
}

/**
 * Nobody listens any more where our leader did: its process has ended. Instead of for an election timeout we wait only
 * until the others may have ended their vote silence, the next in line first, so that not all ask at once. A false
 * alarm costs a pre-vote at most: nobody who still hears the leader grants it.
 */
export function leaderGone(core: Core, id: ServerId): void {
  if (core.state !== 'follower' || core.leader?.id !== id || core.isLeaderGone || !core.canCampaign) return
  campaignAfter(core, core.silenceTicks, placeInLine(core, id))
}

/**
 * After a start nobody names a leader. If there is one it is heard long before the silence is over, in which all who have
 * started keep from voting; if there is none, all have started, and need not wait for an election timeout.
 */
export function started(core: Core): void {
  if (core.state !== 'follower' || !core.canCampaign) return
  campaignAfter(core, Math.max(core.silenceTicks, core.quietTicks), placeInLine(core, undefined))
}

function campaignAfter(core: Core, silenceTicks: number, turn: number): void {
  core.isLeaderGone = true
  core.electionTimeoutTicks = Math.min(core.electionTimeoutTicks, silenceTicks + phaseTicks + turn * turnTicks(core))
}

/**
 * Somebody before us has asked for votes, and cannot have ours: its turn is not waited out. Among more than three voters it is,
 * as those who move up would ask together with those who do not. Never into our own silence: the leader may be heard again.
 */
export function moveUpInLine(core: Core): void {
  if (core.state === 'follower' && core.isLeaderGone && voterCount(core.configuration) <= 3)
    core.electionTimeoutTicks = Math.max(core.silenceTicks, core.electionTimeoutTicks - turnTicks(core))
}

const turnTicks = (core: Core): number => Math.max(core.options.heartbeatTicks, phaseTicks)

/** Our ticks and theirs do not fall together, nor did the leader's last words. */
const phaseTicks = 2

/** How many other voters come between the one of this id, or the beginning, and us, in the order of the configuration. */
function placeInLine(core: Core, id: ServerId | undefined): number {
  const voters = core.configuration.servers.filter((server) => server.role === 'voter')
  const from = voters.findIndex((server) => server.id === id)
  const place = voters.findIndex((server) => server.id === core.id)
  return place < 0 ? voters.length : (place - from - 1 + voters.length) % voters.length
}

/** A follower applies what is committed once its own disk has it (raft-wire §6.5). */
function commitPersisted(core: Core): void {
  const index = Math.min(core.knownCommitIndex, core.lastPersisted)
  if (index <= core.commitIndex) return
  core.commitIndex = index
  core.backoff.reset()
}

export function followerPersisted(core: Core): void {
  commitPersisted(core)
  const early = core.earlyTimeoutNow
  if (early === undefined) return
  core.earlyTimeoutNow = undefined
  handleTimeoutNow(core, early.from, early.message)
}

/** `rejected`: 0 if nothing is. `persisted`: what our disk holds when it leaves. */
export function appendResult(
  core: Core,
  rejected: Index,
  lastLogIndex: Index,
  persisted = core.lastPersisted,
): AppendEntriesResult {
  return { type: 'appendEntriesResult', term: core.term, rejected, lastLogIndex, features: core.featuresAt(persisted) }
}

export function acceptAppend(core: Core, to: Peer, lastLogIndex: Index): void {
  core.send(to, appendResult(core, 0, lastLogIndex))
}

function rejectAppend(core: Core, to: Peer, rejected: Index, lastLogIndex: Index): void {
  core.send(to, appendResult(core, rejected, lastLogIndex))
}

/** Our disk lost what we were about to acknowledge: the leader is to send it again (raft-wire §6.5). */
export function followerPersistFailed(core: Core, first: Index): void {
  core.persistFailed(first)
  if (core.state === 'follower' && core.leader !== undefined) rejectAppend(core, core.leader, first, core.lastPersisted)
}

// ------------------------------------------------------------------------------------------------ snapshots

/** raft-wire §6.6, dissertation §5.1. The reply comes when the snapshot is installed, or at once when it is not needed. */
export function handleInstallSnapshot(core: Core, from: Peer, message: InstallSnapshot): void {
  const { snapshot } = message
  const { last } = snapshot
  if (message.term < core.term) {
    rejectAppend(core, from, last.index, core.log.lastIndex)
    return
  }
  if (!follow(core, from, message.term)) return
  if (core.installing !== undefined) return
  if (last.index <= core.commitIndex && !mayHold(core, last)) {
    core.conflictIndex = last.index
    return
  }
  if (last.index <= core.commitIndex || core.log.termAt(last.index) === last.term) {
    // Ours already: everything up to it is equal (dissertation §3.5). Acknowledged as far as our disk has it.
    core.knownCommitIndex = Math.max(core.knownCommitIndex, last.index)
    commitPersisted(core)
    acceptOncePersisted(core, from, last.index)
    return
  }
  noticeLoss(core, snapshot.configuration, last.index)
  core.installing = { snapshot, isHandedOut: false }
}

export function snapshotInstalled(core: Core, last: EntryId): void {
  const { installing } = core
  if (installing?.isHandedOut !== true || !isSame(installing.snapshot.last, last)) return
  core.installed(installing.snapshot)
  core.electionElapsedTicks = 0
  if (core.leader !== undefined) acceptAppend(core, core.leader, last.index)
}

export function snapshotFailed(core: Core, last: EntryId): void {
  const { installing } = core
  if (installing === undefined || !isSame(installing.snapshot.last, last)) return
  core.installing = undefined
  if (core.leader !== undefined) rejectAppend(core, core.leader, last.index, core.log.lastIndex)
}

function isSame(one: EntryId, other: EntryId): boolean {
  return one.index === other.index && one.term === other.term
}

// ------------------------------------------------------------------------------------------------ TimeoutNow

/** raft-wire §6.8, dissertation §3.10: our leader asks us to take over, now. */
export function handleTimeoutNow(core: Core, from: Peer, message: TimeoutNow): void {
  if (core.state !== 'follower' || core.leader?.id !== from.id) return
  if (message.term !== core.term) return
  // By the newest configuration: the one that gives us our vote may be among what our disk has yet to write.
  if (!isVoter(core.configurations.newest.configuration, core.id)) return
  if (core.installing !== undefined || core.forgotten !== undefined) return
  if (message.last.index !== core.log.lastIndex || message.last.term !== core.log.lastTerm) return
  if (isOwnLogPersisted(core)) campaign(core, { isTransfer: true })
  // C 1.11 asks right behind its last entries, and only once. To wait is no more than a message that is late.
  else core.earlyTimeoutNow = { from, message }
}
