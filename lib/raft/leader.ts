/**
 * A leader: appends, replicates to every server in its own pace, commits, and steps down when it cannot hear a majority.
 * Messages are made when the Ready is taken, so that whatever a turn brought leaves in one message per follower. What it
 * asks to be sure that it leads is questions.ts; changes of the members and of the leader have files of their own, too.
 *
 * The commit index has no message of its own: it rides on the next entries or heartbeat, at most `heartbeatTicks`
 * later, as with C leaders (raft-wire §6.4). Only for reads at followers that heartbeat comes at once.
 */
import assert from 'node:assert/strict'
import { lastUnambiguous } from './ambiguity.js'
import { advancePromotion, tickPromotion } from './configuration-change.js'
import { configurationByteLength, isOnlyVoter, majorityOf, voterCount } from './configuration.js'
import type { Core, Peer } from './core.js'
import { becomeFollower } from './follower.js'
import { askAgainIfUnheard, continueTransfer, isLeaving, tickTransfer } from './handover.js'
import { Leadership, leadershipOf } from './leadership.js'
import type { Progress } from './progress.js'
import {
  ask,
  askForLease,
  confirmReads,
  firstQuestion,
  numberOfQuestion,
  onQuestionAnswered,
  refreshLease,
  tickQuestions,
} from './questions.js'
import type { AppendEntriesResult, Configuration, Entry, Index, Proposal, Refusal, Server, ServerId } from './types.js'

// ------------------------------------------------------------------------------------------------ coming and going

/**
 * Dissertation §3.4, §6.4: a new leader appends an entry of its term at once, so that what came before can commit. The
 * only voter at start is the exception (raft-wire §6.3): nobody else could have led in its term, all it has stored is
 * committed, and nothing is appended.
 */
export function becomeLeader(core: Core, { isStart = false } = {}): void {
  assert(core.state !== 'leader')
  core.state = 'leader'
  core.campaign = undefined
  core.leader = undefined
  core.electionElapsedTicks = 0
  core.incumbent.onLeader(core.id, core.term, core.ticksSinceStart)
  const leadership = new Leadership()
  core.leadership = leadership
  leadership.firstOwnIndex = core.log.lastIndex + 1
  leadership.termStartIndex = isStart ? core.log.lastIndex : leadership.firstOwnIndex
  leadership.question = firstQuestion(core, isStart)
  core.configuration = core.configurations.newest.configuration
  leadership.onConfiguration(core)
  for (const progress of leadership.others.values()) {
    progress.nextIndex = lastUnambiguous(core, core.log.lastIndex, 0) + 1
    progress.hasBegunEarly = progress.nextIndex <= core.log.lastIndex
  }
  leadership.uncommittedBytes = core.log.bytesAfter(core.commitIndex)
  if (isStart) commitTo(core, core.log.lastIndex)
  else appendEntry(core, { type: 'barrier' })
}

/** Only becomeFollower calls it. Pending reads vanish: the host sees the state change. */
export function endLeadership(core: Core): void {
  const { change, promotion, transfer } = leadershipOf(core)
  if (change !== undefined) core.outcomes.push({ request: change.request, result: 'leadershipLost' })
  if (promotion !== undefined) core.outcomes.push({ request: promotion.request, result: 'leadershipLost' })
  if (transfer !== undefined) core.outcomes.push({ request: transfer.request, result: 'done' })
  core.leadership = undefined
}

export function leaderPersistFailed(core: Core, first: Index): void {
  becomeFollower(core, core.term)
  core.persistFailed(first)
}

export function tickLeader(core: Core): void {
  const leadership = leadershipOf(core)
  const { heartbeatTicks, installSnapshotTimeoutTicks, electionTimeoutTicks, lagTicksMax = Infinity } = core.options

  const { lag } = leadership
  if (++lag.ticks >= lagTicksMax) leadership.lag = { due: core.commitIndex, overdue: lag.due, ticks: 0 }

  leadership.ticksSinceQuorumCheck++
  if (leadership.ticksSinceQuorumCheck >= electionTimeoutTicks) {
    leadership.ticksSinceQuorumCheck = 0
    if (!hearsQuorum(core, leadership)) {
      // raft-wire §6.3, dissertation §6.2: clients should not wait for a leader that cannot commit.
      becomeFollower(core, core.term)
      return
    }
  }

  for (const server of core.configuration.servers) {
    if (!getsEntries(core, leadership, server)) continue
    const progress = leadership.others.get(server.id)!
    progress.ticksSinceSend++
    if (progress.ticksSinceSend >= heartbeatTicks) {
      progress.isHeartbeatDue = true
      leadership.isSendDue = true
    }
    if (progress.state !== 'snapshot') continue
    progress.ticksInSnapshot++
    if (progress.ticksInSnapshot >= installSnapshotTimeoutTicks) progress.becomeProbe()
  }

  leadership.share()
  tickQuestions(core, leadership)
  tickPromotion(core, leadership)
  tickTransfer(core, leadership)
}

/** The followers' clocks have gone on. By ticks alone a busy host would send a heartbeat in every few turns of its loop, however long. */
export function leaderStoodStill({ leadership }: Core, ticks: number): void {
  if (leadership === undefined) return
  leadership.ticksSinceLeaseQuestion += ticks
  for (const progress of leadership.others.values()) progress.ticksSinceSend += ticks
}

/** While nothing is under way: the tick at which the next heartbeat is due, or the look for a majority; else the next one. */
export function nextTickOfLeader(core: Core): number {
  const leadership = leadershipOf(core)
  const { reads, promotion, transfer } = leadership
  const isIdle =
    core.lastApplied === core.log.lastIndex &&
    core.lastPersisted === core.log.lastIndex &&
    leadership.sharedIndex === Infinity &&
    reads.waiting.length + reads.confirming.length === 0 &&
    promotion === undefined &&
    transfer === undefined
  if (!isIdle) return 1
  const { heartbeatTicks, electionTimeoutTicks } = core.options
  let ticks = Math.min(
    electionTimeoutTicks - leadership.ticksSinceQuorumCheck,
    heartbeatTicks - leadership.ticksSinceLeaseQuestion,
  )
  for (const server of core.configuration.servers) {
    if (!getsEntries(core, leadership, server)) continue
    const progress = leadership.others.get(server.id)!
    if (progress.state === 'snapshot') return 1
    ticks = Math.min(ticks, heartbeatTicks - progress.ticksSinceSend)
  }
  return Math.max(1, ticks)
}

/** Counts and clears who has been heard since the last check. */
function hearsQuorum(core: Core, leadership: Leadership): boolean {
  let heard = 0
  for (const { id, role } of core.configuration.servers)
    if (role === 'voter' && (id === core.id || leadership.others.get(id)?.isActive === true)) heard++
  for (const progress of leadership.others.values()) {
    progress.wasActive = progress.isActive
    progress.isActive = false
  }
  return heard >= majorityOf(voterCount(core.configuration))
}

// ------------------------------------------------------------------------------------------------ proposals

export function propose(core: Core, proposals: readonly Proposal[], isThrifty: boolean): Refusal | undefined {
  const leadership = core.leadership
  if (leadership === undefined || isLeaving(core)) return 'notLeader'
  const { pipelineEntriesMax, pipelineBytesMax } = core.options
  const isFull =
    core.log.lastIndex - core.commitIndex >= pipelineEntriesMax || leadership.uncommittedBytes >= pipelineBytesMax
  if (isFull && proposals.some(({ type }) => type === 'command')) return 'pipelineFull'
  const sharedIndex = Math.min(leadership.sharedIndex, core.log.lastIndex)
  for (const proposal of proposals) appendEntry(core, proposal)
  // How soon somebody is promoted depends on how soon it has all.
  const { promotion } = leadership
  if (isThrifty && promotion === undefined) leadership.sharedIndex = sharedIndex
  if (promotion?.awaitsProposal === true) {
    promotion.awaitsProposal = false
    // Not at its next answer: by then another proposal may be waiting.
    advancePromotion(core, leadership, promotion, leadership.others.get(promotion.id)!)
  }
  return undefined
}

export function appendEntry(
  core: Core,
  content: Proposal | { readonly type: 'configuration'; readonly configuration: Configuration },
): void {
  const leadership = leadershipOf(core)
  const index = core.log.lastIndex + 1
  const { term } = core
  let entry: Entry
  switch (content.type) {
    case 'command': {
      const { data } = content
      // raft-wire §2.3: a C member that receives anything else is lost.
      assert(data.length % 8 === 0, 'a command is a whole number of words')
      entry = { type: 'command', index, term, byteLength: data.length, data }
      break
    }
    case 'barrier':
      entry = { type: 'barrier', index, term, byteLength: 8 }
      break
    case 'configuration': {
      const { configuration } = content
      entry = { type: 'configuration', index, term, byteLength: configurationByteLength(configuration), configuration }
      break
    }
  }
  leadership.uncommittedBytes += entry.byteLength
  leadership.share()
  leadership.isSendDue = true
  core.append(entry)
}

// ------------------------------------------------------------------------------------------------ commit

/** Our own disk counts like any other, and is not waited for (dissertation §10.2.1). */
export function leaderPersisted(core: Core): void {
  const leadership = leadershipOf(core)
  // A lone voter sends only what it has stored.
  leadership.isSendDue = true
  advanceCommit(core, leadership)
}

/** Dissertation §3.6.2: a majority of voters has it, and it is of our term. */
export function advanceCommit(core: Core, leadership: Leadership): void {
  const { matches } = leadership
  matches.length = 0
  for (const { id, role } of core.configuration.servers) {
    if (role !== 'voter') continue
    const match = id === core.id ? core.lastPersisted : (leadership.others.get(id)?.matchIndex ?? 0)
    // Sorted from the highest down, by insertion: few.
    let position = matches.length
    matches.push(match)
    for (; position > 0 && matches[position - 1]! < match; position--) matches[position] = matches[position - 1]!
    matches[position] = match
  }
  const index = matches[majorityOf(matches.length) - 1] ?? 0
  if (index > core.commitIndex && core.log.termAt(index) === core.term) commitTo(core, index)
}

function commitTo(core: Core, index: Index): void {
  const leadership = leadershipOf(core)
  const before = core.commitIndex
  leadership.uncommittedBytes -= core.log.bytesAfter(before, index)
  core.commitIndex = index
  for (const { id, role } of core.configuration.servers) {
    const progress = leadership.others.get(id)
    if (progress !== undefined) progress.isNeeded = role === 'voter' && progress.matchIndex >= index
  }
  if (before < leadership.termStartIndex && index >= leadership.termStartIndex) {
    // Reads that waited for an entry of our term may begin their round.
    if (leadership.reads.waiting.length > 0) leadership.isSendDue = true
    refreshLease(core, leadership)
  }

  if (leadership.change !== undefined && leadership.change.index <= index) {
    core.outcomes.push({ request: leadership.change.request, result: 'done' })
    leadership.change = undefined
  }
}

// ------------------------------------------------------------------------------------------------ replication

/** Makes the messages that are due. Called when a Ready is taken. */
export function replicate(core: Core): void {
  const leadership = leadershipOf(core)
  if (!leadership.isSendDue) return
  leadership.isSendDue = false
  // A lone voter that restarts may lead again in the same term (raft-wire §6.3): what leaves must be what it will find.
  // Alone by the newest configuration or by the one on disk. This delays hardly a commit: most need the same disk.
  const isAlone =
    isOnlyVoter(core.configuration, core.id) ||
    isOnlyVoter(core.configurations.at(core.lastPersisted).configuration, core.id)
  const limit = isAlone ? core.lastPersisted : core.log.lastIndex
  for (const server of core.configuration.servers)
    if (getsEntries(core, leadership, server)) replicateTo(core, leadership, leadership.others.get(server.id)!, limit)
  askForLease(core, leadership)
  confirmReads(core, leadership)
  continueTransfer(core, leadership)
}

function getsEntries(core: Core, { promotion }: Leadership, { id, role }: Server): boolean {
  return id !== core.id && (role !== 'spare' || promotion?.id === id)
}

/** The followers that may be asked for reads. */
export function keepingUp(core: Core): Progress[] {
  return following(core).filter(({ matchIndex }) => matchIndex >= leadershipOf(core).lag.overdue)
}

/** With those that lag: a read may be waiting there already. */
function following(core: Core): Progress[] {
  const { leadership } = core
  if (leadership === undefined) return []
  return core.configuration.servers
    .filter(({ id, role }) => id !== core.id && role !== 'spare')
    .map(({ id }) => leadership.others.get(id)!)
    .filter(({ isFollowing }) => isFollowing)
}

export function tellCommit(core: Core): void {
  for (const progress of following(core)) {
    if (progress.toldCommitIndex >= core.commitIndex) continue
    const leadership = leadershipOf(core)
    if (progress.nextIndex <= core.commitIndex) leadership.share()
    progress.isHeartbeatDue = true
    leadership.isSendDue = true
  }
}

/** Every other server that gets entries has them up to here, but for those that are long gone: they will need the disk anyway. */
export function heldByAll(core: Core): Index {
  const leadership = leadershipOf(core)
  let held = Infinity
  for (const server of core.configuration.servers) {
    if (!getsEntries(core, leadership, server)) continue
    const { isHeard, mayBeGone, matchIndex } = leadership.others.get(server.id)!
    if (isHeard || !mayBeGone) held = Math.min(held, matchIndex)
  }
  return held
}

/**
 * Of each server that has answered and is not known to be gone, the entry after which it will want the log. Silence says nothing: a
 * C member is mute while a message arrives, and a spare is not asked, though its promotion may only have taken too long.
 */
export function resumePoints({ leadership }: Core): Index[] {
  return [...(leadership?.others.values() ?? [])]
    .filter(({ answeredAtTick, mayBeGone }) => answeredAtTick > -Infinity && !mayBeGone)
    .map(({ mayHave, snapshotIndex }) => Math.max(mayHave, snapshotIndex))
}

/** The entry that its next message may follow. A C member compares nothing but terms, and may refuse whatever is earlier. */
function safePrevIndex(core: Core, { mayBeC, nextIndex, matchIndex }: Progress): Index {
  return mayBeC ? nextIndex - 1 : lastUnambiguous(core, nextIndex - 1, matchIndex)
}

/** Behind an ambiguous entry the pipeline waits for the answer: if that entry is lost, another one may pass for it. */
const isAfterAmbiguity = (core: Core, progress: Progress): boolean =>
  safePrevIndex(core, progress) < progress.nextIndex - 1

function replicateTo(core: Core, leadership: Leadership, progress: Progress, limit: Index): void {
  const { log } = core
  if (progress.state === 'replicate' && progress.isHeartbeatDue && isAfterAmbiguity(core, progress))
    progress.becomeProbe()
  if (progress.state === 'probe') skipInstalledSnapshot(core, progress)
  if (progress.state === 'probe') progress.nextIndex = safePrevIndex(core, progress) + 1
  if (progress.state !== 'snapshot' && log.termAt(progress.nextIndex - 1) === undefined) sendSnapshot(core, progress)
  switch (progress.state) {
    case 'probe':
      if (log.termAt(progress.nextIndex - 1) === undefined) {
        // Compacted, and nothing heard from it: a heartbeat that it will refuse tells us that it is there.
        if (progress.isHeartbeatDue || !progress.isProbing) sendAppend(core, progress, limit, limit)
        progress.isProbing = true
      } else if (!progress.isProbing || progress.isHeartbeatDue) sendProbe(core, progress, limit)
      break
    case 'replicate':
      while (
        progress.nextIndex <= limit &&
        (progress.isNeeded || progress.nextIndex <= leadership.sharedIndex) &&
        progress.hasRoom(core.options) &&
        maySendEntries(core, progress) &&
        !isAfterAmbiguity(core, progress)
      )
        progress.sent(sendAppend(core, progress, progress.nextIndex - 1, limit))
      if (!progress.isBelieved && progress.nextIndex > leadership.firstOwnIndex)
        askForBarrier(core, leadership, progress)
      else if (progress.isHeartbeatDue) sendHeartbeat(core, progress)
      break
    case 'snapshot':
      if (!progress.isHeartbeatDue) break
      sendAppend(core, progress, limit, limit)
      if (progress.mayBeC) askForSnapshot(core, progress)
      break
  }
}

/** A probe may be refused, or sent again while it is still under way: more than this waits until it is answered. */
const probeBytesMax = 64 * 1024

function isTooLargeForProbe({ log }: Core, index: Index): boolean {
  return index >= log.firstIndex && index <= log.lastIndex && log.at(index).byteLength > probeBytesMax
}

function sendProbe(core: Core, progress: Progress, limit: Index): void {
  const { nextIndex } = progress
  let last = nextIndex - 1
  // What it does not answer need not carry entries again and again, whatever older messages it answers meanwhile. For a C member
  // `isProbing` does not say that: a new probe may have waited for the heartbeat (probeFurther).
  const isRepeated = progress.unansweredProbes > 0 || (progress.isProbing && !progress.mayBeC)
  if (!isRepeated && maySendEntries(core, progress))
    for (let bytes = 0; last < limit; last++) {
      bytes += core.log.at(last + 1).byteLength
      if (bytes > probeBytesMax) break
    }
  // See probeFurther.
  if (progress.mayBeC && nextIndex === 2) last = Math.max(last, Math.min(2, limit))
  progress.probedIndex = nextIndex - 1 + sendAppend(core, progress, nextIndex - 1, last).length
  progress.unansweredProbes++
  progress.isProbing = true
}

/** Sends what fits of the entries after `prevIndex` up to `limit`, and returns that; none is a heartbeat. */
function sendAppend(core: Core, progress: Progress, prevIndex: Index, limit: Index): readonly Entry[] {
  const prevTerm = core.log.termAt(prevIndex)
  assert(prevTerm !== undefined)
  const entries =
    prevIndex >= limit
      ? noEntries
      : core.log.take({
          first: prevIndex + 1,
          last: limit,
          entriesMax: core.options.appendEntriesMax,
          bytesMax: core.options.appendBytesMax,
        })
  const covered = prevIndex + entries.length
  // A C member applies whatever it has stored up to this, a stale tail behind `covered` included (raft-wire §6.5).
  progress.toldCommitIndex = Math.min(core.commitIndex, covered)
  core.send(progress, {
    type: 'appendEntries',
    term: core.term,
    prev: { index: prevIndex, term: prevTerm },
    commitIndex: progress.toldCommitIndex,
    entries,
  })
  progress.ticksSinceSend = 0
  progress.isHeartbeatDue = false
  if (covered > progress.sentIndex) progress.sentIndex = covered
  // It may have had the barrier in memory only, and be back from a crash with its stale tail, for which it answers this.
  if (covered < leadershipOf(core).firstOwnIndex) progress.holdsBarrier = false
  return entries
}

function sendHeartbeat(core: Core, progress: Progress): void {
  sendAppend(core, progress, progress.nextIndex - 1, progress.nextIndex - 1)
}

const noEntries: readonly Entry[] = []

/** It seems to have the snapshot, and its answer to be lost. A probe finds out, once, before all is sent again. */
function skipInstalledSnapshot({ log }: Core, progress: Progress): void {
  const { mayBeC, matchIndex, snapshotIndex, endAfterSnapshot } = progress
  if (mayBeC || matchIndex >= snapshotIndex || endAfterSnapshot < snapshotIndex) return
  if (log.termAt(endAfterSnapshot) === undefined) return
  progress.snapshotIndex = 0
  progress.nextIndex = endAfterSnapshot + 1
  progress.isProbing = false
}

/** raft-wire §6.4: only to one that has been heard lately. */
function sendSnapshot(core: Core, progress: Progress): void {
  const { snapshot } = core
  assert(snapshot !== undefined, 'entries are missing and no snapshot has them')
  if (!progress.isActive || progress.unansweredProbes > 0 || progress.hasFullDisk) {
    if (progress.state !== 'probe') progress.becomeProbe()
    return
  }
  progress.becomeSnapshot(snapshot.last.index, ++leadershipOf(core).question)
  progress.ticksSinceSend = 0
  progress.isHeartbeatDue = false
  progress.sentIndex = Math.max(progress.sentIndex, snapshot.last.index)
  core.send(progress, { type: 'installSnapshot', term: core.term, snapshot })
}

/**
 * A C member that is busy with another snapshot, its own too, drops ours without a word (raft-wire §6.6). While it installs one it
 * says that it has nothing; so if it names an entry when it answers a question that has followed ours, it is not at it. It may
 * stay busy for long, and each attempt sends all: we ask after an election timeout, and after twice as long each time.
 */
function askForSnapshot(core: Core, progress: Progress): void {
  if (progress.ticksInSnapshot >= core.options.electionTimeoutTicks * 2 ** progress.droppedSnapshots)
    ask(core, progress, progress.snapshotQuestion)
}

function noticeDroppedSnapshot(leadership: Leadership, progress: Progress, question: number, stored: Index): void {
  if (progress.state !== 'snapshot' || question !== progress.snapshotQuestion || stored === 0) return
  progress.droppedSnapshots++
  progress.becomeProbe()
  leadership.isSendDue = true
}

/** A C member says nothing while a snapshot arrives: its time begins when all has left. */
export function stillSending(core: Core, to: ServerId): void {
  const progress = core.leadership?.others.get(to)
  if (progress?.mayBeC === true) progress.ticksInSnapshot = 0
}

/** The transport could not send: go back to what is known. */
export function leaderUnreachable(core: Core, to: ServerId): void {
  const progress = core.leadership?.others.get(to)
  if (progress === undefined) return
  progress.mayBeGone = true
  // A probe goes on where it was: nothing may be known of the member yet, and it would get all of the log, or a snapshot.
  if (progress.state !== 'probe') progress.becomeProbe()
  // The next probe waits for the heartbeat (raft-wire §6.4), and carries no entries.
  progress.isProbing = true
  progress.unansweredProbes = Math.max(1, progress.unansweredProbes)
}

/** raft-wire §6.4, "AppendEntriesResult handling". */
export function handleAppendEntriesResult(core: Core, from: Peer, message: AppendEntriesResult): void {
  if (message.term > core.term) {
    becomeFollower(core, message.term)
    return
  }
  const leadership = core.leadership
  const progress = leadership?.others.get(from.id)
  if (leadership === undefined || progress === undefined || message.term < core.term) return
  progress.isActive = true
  progress.answeredAtTick = core.ticksSinceStart
  progress.mayBeGone = false
  progress.unansweredProbes = 0
  if (leadership.promotion?.id === from.id) {
    leadership.promotion.hasAnswered = true
    leadership.promotion.silentTicks = 0
  }
  if (progress.features !== message.features) {
    // A disk that has room again is owed what it could not take.
    if (progress.hasFullDisk) leadership.isSendDue = true
    const wasForgetful = progress.isForgetful
    progress.features = message.features
    if (progress.isForgetful && !wasForgetful) {
      leadership.proofIndex = core.log.lastIndex
      // Or what it once had would pass for what it has fetched again.
      progress.matchIndex = Math.min(progress.matchIndex, message.lastLogIndex)
    }
    // Nor does it store the snapshot that is on its way.
    if (progress.hasFullDisk && progress.state === 'snapshot') progress.becomeProbe()
  }
  const question = numberOfQuestion(message)
  if (question !== undefined) {
    onQuestionAnswered(core, leadership, progress, question)
    settleDoubt(core, leadership, progress, question)
    noticeDroppedSnapshot(leadership, progress, question, message.lastLogIndex)
  } else if (message.rejected !== 0) onRejection(core, leadership, progress, message)
  else onSuccess(core, leadership, progress, message.lastLogIndex)
  progress.sounding.onHeard(progress.confirmedQuestion, core.ticksSinceStart)
  askAgainIfUnheard(core, leadership, progress)
}

function onRejection(core: Core, leadership: Leadership, progress: Progress, message: AppendEntriesResult): void {
  const { rejected, lastLogIndex } = message
  leadership.isSendDue = true
  progress.endAfterSnapshot = lastLogIndex
  switch (progress.state) {
    case 'snapshot':
      if (rejected !== progress.snapshotIndex) return
      progress.becomeProbe()
      // The next attempt waits for the answer to a heartbeat.
      progress.isProbing = true
      progress.unansweredProbes = 1
      return
    case 'replicate':
      // Late news, unless it has lost what it once had, or we believed too much: then the probe finds out.
      if (progress.isBelieved) {
        if (rejected < progress.matchIndex) return
        if (rejected === progress.matchIndex && lastLogIndex >= progress.matchIndex) return
      }
      progress.becomeProbe()
      progress.narrow()
      // So C says that it could not write (raft-wire §6.5). A probe without that entry succeeds: it waits for the heartbeat.
      if (progress.mayBeC && rejected === progress.nextIndex) progress.isProbing = isTooLargeForProbe(core, rejected)
      return
    case 'probe':
      if (rejected !== progress.nextIndex - 1) return
      probeFurther(core, progress, message)
      if (progress.matchIndex < leadership.firstOwnIndex) progress.holdsBarrier = false
      return
  }
}

/**
 * A C member whose log begins behind a snapshot refuses what comes before, and crashes at our first entry. While it installs
 * one it says that it has nothing, but answers no message with entries (raft-wire §6.5, §6.6). So it gets the first entry
 * only when it has refused the second, and has nothing.
 */
function probeFurther(core: Core, progress: Progress, { rejected, lastLogIndex }: AppendEntriesResult): void {
  const shouldHave = progress.hasBegunEarly || rejected <= Math.max(1, progress.matchIndex)
  progress.hasBegunEarly = false
  // It refuses what it should have, and has more: from its end, then. With the next heartbeat, as it may refuse for ever.
  if (progress.mayBeC && shouldHave && lastLogIndex > rejected) {
    progress.matchIndex = 0
    progress.nextIndex = Math.min(lastLogIndex, core.log.lastIndex) + 1
  } else progress.backTo(Math.min(rejected, Math.max(progress.mayBeC ? 2 : 1, lastLogIndex + 1)))
}

/**
 * A success does not say what it answers, and C sends some that answer nothing of ours: for a write that an earlier leader
 * began. So a heartbeat behind the barrier goes between two questions, and one connection keeps the order. A success between
 * their answers, and no refusal, which begins a probe: it holds the barrier.
 */
function askForBarrier(core: Core, leadership: Leadership, progress: Progress): void {
  if (progress.doubt === undefined) {
    progress.doubt = { question: leadership.question + 1, hasAnswered: false, said: undefined }
    leadership.question += 2
  } else if (!progress.isHeartbeatDue) return
  ask(core, progress, progress.doubt.question)
  sendHeartbeat(core, progress)
  ask(core, progress, progress.doubt.question + 1)
}

function settleDoubt(core: Core, leadership: Leadership, progress: Progress, question: number): void {
  const { doubt } = progress
  if (doubt === undefined) return
  if (question === doubt.question) doubt.hasAnswered = true
  else if (question === doubt.question + 1 && doubt.said !== undefined) {
    progress.doubt = undefined
    progress.holdsBarrier = true
    onSuccess(core, leadership, progress, doubt.said)
  }
}

function onSuccess(core: Core, leadership: Leadership, progress: Progress, lastLogIndex: Index): void {
  const claimed = Math.min(lastLogIndex, progress.sentIndex)
  if (progress.doubt?.hasAnswered === true) progress.doubt.said = claimed
  const harmless = Math.max(leadership.termStartIndex - 1, core.commitIndex)
  const index = progress.isBelieved ? claimed : Math.min(claimed, harmless)
  const isNews = index > progress.matchIndex
  switch (progress.state) {
    case 'probe':
      progress.matched(index)
      // Less is an answer to something older. Taking it for the probe's would begin a second conversation beside it.
      if (claimed < progress.probedIndex) break
      progress.becomeReplicate()
      leadership.isSendDue = true
      break
    case 'replicate':
      progress.matched(index)
      if (progress.nextIndex <= core.log.lastIndex) leadership.isSendDue = true
      break
    case 'snapshot':
      // One of ours says so for each piece that has come, and for each heartbeat while it installs.
      progress.ticksInSnapshot = 0
      progress.matched(index)
      if (progress.matchIndex < progress.snapshotIndex) break
      progress.becomeReplicate()
      leadership.isSendDue = true
      break
  }
  if (leadership.promotion?.id === progress.id) advancePromotion(core, leadership, leadership.promotion, progress)
  if (!isNews) return
  // A transfer waits for its target, and for a commit, which anybody's answer may bring.
  if (leadership.transfer !== undefined) leadership.isSendDue = true
  if (index > core.commitIndex) advanceCommit(core, leadership)
}

/**
 * Dissertation §3.6.2 needs a majority of disks that take entries. Without it what is proposed waits until somebody makes
 * room, and whoever proposed it with it.
 */
export function hasMajorityWithRoom(core: Core): boolean {
  const { leadership } = core
  if (leadership === undefined) return true
  let isAnyFull = false
  for (const progress of leadership.others.values()) isAnyFull ||= progress.hasFullDisk
  if (!isAnyFull) return true
  let able = 0
  for (const { id, role } of core.configuration.servers) {
    if (role !== 'voter') continue
    if (id === core.id) able += core.isDiskFull ? 0 : 1
    else {
      const progress = leadership.others.get(id)
      if (progress !== undefined && progress.isHeard && !progress.hasFullDisk) able++
    }
  }
  return able >= majorityOf(voterCount(core.configuration))
}

/** A full disk is spared as long as the others can commit. Without them its reserve is for what an operator changes. */
function maySendEntries(core: Core, progress: Progress): boolean {
  return !progress.hasFullDisk || !hasMajorityWithRoom(core)
}
