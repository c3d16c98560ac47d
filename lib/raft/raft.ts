/**
 * One server of a Raft cluster as a value that events change: `step` an event, take the `ready` work, report back by
 * events. Pure and synchronous: equal events give equal Readys. Knows no bytes, sockets, files, clocks or promises.
 *
 *     for (const event of events) raft.step(event)
 *     for (let ready; (ready = raft.ready()) !== undefined; ) …
 *
 * What the host owes a Ready, with several of them in flight:
 * - persist in order: vote, then snapshot, then truncateAfter, then entries; then send messagesAfterPersist; then step
 *   `persisted` with the last entry. Should a write fail, step `persistFailed` with its first entry, and drop the
 *   messagesAfterPersist of it and of everything queued behind it.
 * - `messages` may leave at once.
 * - apply `committed` and step `applied`; the next batch is handed out only then, so a slow state machine is not flooded.
 * - a Ready with `snapshot` carries no entries and nothing to apply, and comes when everything handed out before is
 *   applied. Until `snapshotInstalled` or `snapshotFailed` no entry is handed out either. A host that holds the content
 *   of a received snapshot asks `awaitedSnapshot` whether it is wanted.
 * - a local snapshot at `index` carries `configurationAt(index)`, and is taken of what is persisted as well as applied.
 */
import assert from 'node:assert/strict'
import { handleRequestVote, handleRequestVoteResult, tickCandidate, voterUnreachable } from './candidate.js'
import { findServer, isOnlyVoter, type IndexedConfiguration } from './configuration.js'
import { Core, type Peer, type RaftOptions, type RestoredState } from './core.js'
import {
  acceptAppend,
  appendResult,
  becomeFollower,
  followerPersisted,
  followerPersistFailed,
  handleAppendEntries,
  handleInstallSnapshot,
  handleTimeoutNow,
  leaderGone,
  snapshotFailed,
  snapshotInstalled,
  started,
  tickFollower,
} from './follower.js'
import { change, mustKeepVote, serverGone } from './configuration-change.js'
import { isShortOfVotes } from './electors.js'
import {
  abdicateIfDue,
  heir,
  isLeaving,
  needOfTerm,
  needsOwnTerm,
  succeedItself,
  targetGone,
  targetUnreachable,
  transfer,
} from './handover.js'
import {
  becomeLeader,
  handleAppendEntriesResult,
  hasMajorityWithRoom,
  heldByAll,
  keepingUp,
  leaderPersistFailed,
  leaderPersisted,
  leaderStoodStill,
  leaderUnreachable,
  nextTickOfLeader,
  propose,
  replicate,
  resumePoints,
  stillSending,
  tellCommit,
  tickLeader,
} from './leader.js'
import { hasCommittedInTerm } from './leadership.js'
import type { Progress } from './progress.js'
import { isFar, readIndex } from './questions.js'
import type {
  Configuration,
  Entry,
  EntryId,
  Envelope,
  Index,
  Message,
  RaftEvent,
  RaftState,
  Ready,
  Refusal,
  ServerId,
  SnapshotDescription,
  Term,
} from './types.js'
import { hasData, indexMax, termMax } from './types.js'

export type { RaftOptions, RestoredState } from './core.js'

const nothing: readonly never[] = []

type FollowerView = Readonly<
  Pick<
    Progress,
    | 'id'
    | 'matchIndex'
    | 'nextIndex'
    | 'state'
    | 'isHeard'
    | 'isReached'
    | 'mayBeC'
    | 'hasFullDisk'
    | 'hasGoodDisk'
    | 'hasStalledDisk'
    | 'isBusy'
    | 'isForgetful'
    | 'strays'
  >
>

export class Raft {
  readonly id: ServerId
  readonly #core: Core

  constructor(options: RaftOptions, restored: RestoredState) {
    this.id = options.id
    this.#core = new Core(options, restored)
    if (isOnlyVoter(this.#core.configuration, this.id) && this.#core.forgotten === undefined) leadAlone(this.#core)
    started(this.#core)
  }

  /** A refusal changes nothing. */
  step(event: RaftEvent): Refusal | undefined {
    const core = this.#core
    switch (event.type) {
      case 'tick':
        if (event.now !== undefined) core.now = event.now
        tick(core)
        return undefined
      case 'stoodStill':
        leaderStoodStill(core, event.ticks)
        return undefined
      case 'receive':
        receive(core, { id: event.from, address: event.address }, event.message, event.isKept === true)
        return undefined
      case 'propose':
        return propose(core, event.entries, event.isThrifty === true)
      case 'reserve':
        if (core.leadership?.promotion !== undefined) core.leadership.promotion.awaitsProposal = true
        return undefined
      case 'share':
        core.leadership?.share()
        return undefined
      case 'tellCommit':
        tellCommit(core)
        return undefined
      case 'persisted':
        if (core.persisted(event.last)) {
          evict(core)
          if (core.state === 'leader') leaderPersisted(core)
          else followerPersisted(core)
        }
        return undefined
      case 'persistFailed':
        if (event.first <= core.log.lastIndex) {
          if (core.state === 'leader') leaderPersistFailed(core, event.first)
          else followerPersistFailed(core, event.first)
        }
        return undefined
      case 'disk':
        core.isDiskFull = event.isFull
        core.isDiskSlow = event.isSlow
        core.isDiskStalled = event.isStalled
        return undefined
      case 'load':
        core.isBusy = event.isBusy
        return undefined
      case 'stepDown':
        if (core.state !== 'leader') return undefined
        core.backoff.onSteppedDown(core.ticksSinceStart)
        becomeFollower(core, core.term)
        return undefined
      case 'succeedItself':
        succeedItself(core)
        return undefined
      case 'applied':
        applied(core, event.index)
        return undefined
      case 'snapshotTaken':
        snapshotTaken(core, event.snapshot, event.trailing)
        return undefined
      case 'snapshotInstalled':
        snapshotInstalled(core, event.last)
        return undefined
      case 'snapshotFailed':
        snapshotFailed(core, event.last)
        return undefined
      case 'unreachable':
        leaderUnreachable(core, event.to)
        targetUnreachable(core, event.to)
        voterUnreachable(core, event.to)
        core.strays.onUnreachable(event.to, core.ticksSinceStart)
        return undefined
      case 'sending':
        stillSending(core, event.to)
        return undefined
      case 'gone':
        leaderGone(core, event.server)
        serverGone(core, event.server)
        targetGone(core, event.server)
        return undefined
      case 'readIndex':
        return readIndex(core, event.id)
      case 'change':
        return change(core, event.request, event.change)
      case 'transfer':
        return transfer(core, event.request, event.to)
    }
  }

  /** What is due, once. `undefined`: nothing. A leader without a vote steps down here, and not in a step. */
  ready(): Ready | undefined {
    const core = this.#core
    const installing = core.installing
    const isApplying = core.lastHandedToApply > core.lastApplied
    const hasCommitted = installing === undefined && !isApplying && core.commitIndex > core.lastHandedToApply
    // What it has committed it hands out first, so that its clients are answered. A slow state machine is not waited for.
    if (!hasCommitted) abdicateIfDue(core)
    if (core.state === 'leader') replicate(core)

    const hasVote = core.isVoteDirty
    const hasSnapshot = installing !== undefined && !installing.isHandedOut && !isApplying
    const canPersist = installing === undefined
    const hasEntries = canPersist && core.lastHandedToPersist < core.log.lastIndex
    const hasTruncation = canPersist && core.truncateAfterIndex !== undefined

    // What the disk already holds is acknowledged now, what this Ready carries once it is durable, and what an earlier
    // one carries when `persisted` says so.
    const { owedAck } = core
    let ack: Envelope | undefined
    if (owedAck !== undefined && canPersist && (hasEntries || owedAck.index <= core.lastPersisted)) {
      core.owedAck = undefined
      if (hasEntries && owedAck.index > core.lastPersisted) ack = acknowledgement(core, owedAck.to, owedAck.index)
      else acceptAppend(core, owedAck.to, owedAck.index)
    }

    if (
      !hasVote &&
      !hasSnapshot &&
      !hasEntries &&
      !hasTruncation &&
      !hasCommitted &&
      core.messages.length === 0 &&
      core.messagesAfterPersist.length === 0 &&
      core.reads.length === 0 &&
      core.outcomes.length === 0
    )
      return undefined

    let messages: readonly Envelope[] = nothing
    let messagesAfterPersist: readonly Envelope[] = nothing
    if (core.messages.length > 0) {
      messages = core.messages
      core.messages = []
    }
    if (core.messagesAfterPersist.length > 0) {
      messagesAfterPersist = core.messagesAfterPersist
      core.messagesAfterPersist = []
    }
    if (ack !== undefined) messagesAfterPersist = [...messagesAfterPersist, ack]
    if (hasVote && messages.length > 0) {
      // They speak in a term that we must not forget.
      messagesAfterPersist = [...messages, ...messagesAfterPersist]
      messages = nothing
    }

    let entries: readonly Entry[] = nothing
    const truncateAfter = hasTruncation ? core.truncateAfterIndex : undefined
    if (hasTruncation) core.truncateAfterIndex = undefined
    if (hasEntries) entries = core.handToPersist(core.log.lastIndex)
    let committed: readonly Entry[] = nothing
    if (hasCommitted) {
      committed = this.committedFrom(core.lastHandedToApply + 1)
      core.lastHandedToApply += committed.length
    }
    let reads: Ready['reads'] = nothing
    if (core.reads.length > 0) {
      reads = core.reads
      core.reads = []
    }
    let outcomes: Ready['outcomes'] = nothing
    if (core.outcomes.length > 0) {
      outcomes = core.outcomes
      core.outcomes = []
    }
    if (hasSnapshot) installing.isHandedOut = true
    core.isVoteDirty = false
    const ready: { -readonly [Key in keyof Ready]: Ready[Key] } = {
      entries,
      messages,
      messagesAfterPersist,
      committed,
      reads,
      outcomes,
    }
    if (hasVote) ready.vote = { term: core.term, votedFor: core.votedFor }
    if (hasSnapshot) ready.snapshot = installing.snapshot
    if (truncateAfter !== undefined) ready.truncateAfter = truncateAfter
    return ready
  }

  get state(): RaftState {
    return this.#core.state
  }
  get term(): Term {
    return this.#core.term
  }

  /** For how long it keeps silent on votes after it has heard a leader (dissertation §4.2.3). */
  get voteSilenceTicks(): number {
    return this.#core.silenceTicks
  }

  /**
   * 1: the next tick may change something. Else those before this one change nothing if nothing else happens: a host may sleep
   * through them, and step them together, before it steps anything else.
   */
  get nextTickThatMatters(): number {
    const core = this.#core
    if (core.state === 'leader') return nextTickOfLeader(core)
    return Math.max(1, core.ticksUntilTimeout)
  }

  /** It leads, or follows somebody. */
  get hasLeader(): boolean {
    return this.#core.state === 'leader' || this.#core.leader !== undefined
  }

  /** `undefined` while unknown, and while leadership is being transferred. */
  get leader(): { id: ServerId; address: string } | undefined {
    const core = this.#core
    if (core.state !== 'leader') return core.leader && { id: core.leader.id, address: core.leader.address }
    if (this.isTransferring) return undefined
    const self = findServer(core.configuration, this.id)
    return self && { id: self.id, address: self.address }
  }

  get commitIndex(): Index {
    return this.#core.commitIndex
  }
  get lastIndex(): Index {
    return this.#core.log.lastIndex
  }
  /** The oldest entry in memory. */
  get firstIndex(): Index {
    return this.#core.log.firstIndex
  }
  get lastApplied(): Index {
    return this.#core.lastApplied
  }
  get lastPersisted(): Index {
    return this.#core.lastPersisted
  }
  /** The newest in the log, committed or not. */
  get configuration(): Configuration {
    return this.#core.configurations.newest.configuration
  }
  get committedConfiguration(): IndexedConfiguration {
    return this.#core.configurations.at(this.#core.commitIndex)
  }
  /** The configuration that belongs to a snapshot of the state at `index`, at least that of the newest snapshot. */
  configurationAt(index: Index): IndexedConfiguration {
    return this.#core.configurations.at(index)
  }
  /** On request, or because this leader is no voter any more. */
  get isTransferring(): boolean {
    return isLeaving(this.#core)
  }
  /** Leadership is being transferred to a server that does not answer. */
  get isSuccessorAway(): boolean {
    const { leadership } = this.#core
    return leadership?.transfer !== undefined && leadership.others.get(leadership.transfer.to)?.isReached !== true
  }
  /** It campaigns because the leader has asked it to. */
  get isTakingOver(): boolean {
    return this.#core.campaign?.disruptLeader === true
  }
  /** Leader: addresses of the followers that will soon have applied what is committed now. Those of C are left out. */
  get keepingUp(): string[] {
    return keepingUp(this.#core).map(({ address }) => address)
  }
  /** Leader: of each server that seems to be there, the entry after which it will want the log. */
  get resumePoints(): Index[] {
    return resumePoints(this.#core)
  }
  /** Leader: a member is being caught up, and gets its vote by an entry that may be appended at any step. */
  get isPromoting(): boolean {
    return this.#core.leadership?.promotion !== undefined
  }
  /** Leader: its own removal or demotion would be refused now, as while a member has to catch up. */
  get mustKeepVote(): boolean {
    return mustKeepVote(this.#core)
  }
  /** A leader whose term has begun in the log: everything committed before it is known (dissertation §6.4). */
  get hasCommittedInTerm(): boolean {
    return hasCommittedInTerm(this.#core)
  }
  /**
   * Leader: until then, by the clock that ticks tell, nobody else leads, and what is applied here is all that was ever
   * acknowledged (dissertation §6.4.1). In the past: ask by `readIndex`. Whoever reads the clock for it does so after
   * the read was asked for.
   */
  get leaseUntil(): number {
    return this.#core.leadership?.leaseUntil ?? -Infinity
  }
  /**
   * What this server has lost and not got back: until then it does not campaign, and votes only for who has it. A loss that a
   * leader's message has shown must be stored before the next Ready.
   */
  get forgotten(): EntryId | undefined {
    return this.#core.forgotten
  }
  /** Leader: who should lead instead if our disk is not good; `undefined`: nobody is better. */
  get heir(): ServerId | undefined {
    return heir(this.#core)
  }
  /** Leader: a majority is heard, but only late: its links are too long, or too narrow for what it sends. */
  get isFar(): boolean {
    return isFar(this.#core)
  }
  /** Leader: no successor would be elected now, for want of the votes of those who have lost entries. */
  get isShortOfVotes(): boolean {
    return isShortOfVotes(this.#core)
  }
  /** Leader: this voter has lost entries and votes again only in a later term, which that heir would win. */
  get needOfTerm(): ReturnType<typeof needOfTerm> {
    return needOfTerm(this.#core)
  }
  /** The only voter: a member without a vote has lost entries, and waits for a later term. See `succeedItself` of the events. */
  get needsOwnTerm(): boolean {
    return needsOwnTerm(this.#core)
  }
  /** Leader: somebody who takes entries has not said that it is one of ours. */
  get leadsC(): boolean {
    return [...(this.#core.leadership?.others.values() ?? [])].some((other) => other.matchIndex > 0 && other.mayBeC)
  }
  /** False: a leader whose voters cannot store entries, for all that is known, because their disks are full. */
  get hasMajorityWithRoom(): boolean {
    return hasMajorityWithRoom(this.#core)
  }
  /** The snapshot that is to replace log and state machine: accepted, and neither installed nor failed yet. */
  get installingSnapshot(): SnapshotDescription | undefined {
    return this.#core.installing?.snapshot
  }
  /** Of that one, as long as no Ready has asked for it: the same snapshot received once more is wanted by nobody. */
  get awaitedSnapshot(): SnapshotDescription | undefined {
    const { installing } = this.#core
    return installing?.isHandedOut === false ? installing.snapshot : undefined
  }
  /** A message contradicted what is committed here: a peer of another cluster, or one that lost its disk. */
  get conflictIndex(): Index | undefined {
    return this.#core.conflictIndex
  }
  /** Nobody else can lead: see `Core.decidesAlone`. */
  get decidesAlone(): boolean {
    return this.#core.decidesAlone
  }
  /** Command bytes in memory. */
  get cachedBytes(): number {
    return this.#core.log.cachedBytes
  }

  termAt(index: Index): Term | undefined {
    return this.#core.log.termAt(index)
  }

  /** Of the entries after `lastPersisted`. */
  get unpersistedBytes(): number {
    return this.#core.unpersistedBytes
  }

  /** Of the entries after `lastApplied`. */
  get unappliedBytes(): number {
    return this.#core.unappliedBytes
  }

  /** How many of the `countMax` entries up to `last`, the newest first, fit into so many bytes. */
  entriesWithin(last: Index, countMax: number, bytesMax: number): number {
    return this.#core.log.countWithin(last, countMax, bytesMax)
  }

  /** What one `Ready` hands out to be applied, when it has come to `first`. */
  committedFrom(first: Index): readonly Entry[] {
    const { log, commitIndex, options } = this.#core
    if (first > commitIndex) return nothing
    return log.take({ first, last: commitIndex, entriesMax: Infinity, bytesMax: options.committedBytesMax })
  }

  /** Leader: what is known of every other server, as copies, which can be compared with later ones; else empty. */
  progress(): readonly FollowerView[] {
    return [...(this.#core.leadership?.others.values() ?? [])].map(
      ({
        id,
        matchIndex,
        nextIndex,
        state,
        isHeard,
        isReached,
        mayBeC,
        hasFullDisk,
        hasGoodDisk,
        hasStalledDisk,
        isBusy,
        isForgetful,
        strays,
      }) => ({
        id,
        matchIndex,
        nextIndex,
        state,
        isHeard,
        isReached,
        mayBeC,
        hasFullDisk,
        hasGoodDisk,
        hasStalledDisk,
        isBusy,
        isForgetful,
        strays,
      }),
    )
  }
}

/**
 * raft-wire §6.3: the only voter leads at once, in the current term, and all it has stored is committed. It takes the next
 * term if this one may have another leader, which may not know yet that it is over: two of them would write one term. That is a
 * server we voted for, or who made in this very term the change that left us alone. Term 1 belongs to the server that
 * bootstrapped the cluster.
 */
function leadAlone(core: Core): void {
  const { configurations, id, term, votedFor } = core
  const bootstrap = configurations.at(1).configuration
  const madeIn = core.log.termAt(configurations.newest.index) ?? core.snapshot?.last.term ?? term
  const isOurs = madeIn < term || (term === 1 && isOnlyVoter(bootstrap, id))
  const mayHaveOtherLeader = !isOurs || (votedFor !== undefined && votedFor !== id)
  // Unlike C: another member may hold entries that our disk has lost, and would take the next ones for those (decision 42).
  // No election: its barrier would need room on the disk, and a second start would do without it anyway.
  if (mayHaveOtherLeader || core.configuration.servers.length > 1) {
    core.adoptTerm(term + 1)
    core.vote(id)
  }
  becomeLeader(core, { isStart: true })
}

function tick(core: Core): void {
  core.ticksSinceStart++
  core.ticksSinceLeader++
  switch (core.state) {
    case 'follower':
      tickFollower(core)
      break
    case 'candidate':
      tickCandidate(core)
      break
    case 'leader':
      tickLeader(core)
      break
  }
}

/** C members have no checksums. Stored, these would keep this server from starting or from campaigning. */
function isImpossible(message: Message): boolean {
  if (message.term > termMax) return true
  if (message.type === 'installSnapshot') {
    const { index, term } = message.snapshot.last
    return term > message.term || index > indexMax
  }
  if (message.type !== 'appendEntries') return false
  for (const { type, index, term } of message.entries)
    if (term > message.term || (index === 1 && type !== 'configuration')) return true
  return false
}

function receive(core: Core, from: Peer, message: Message, isKept: boolean): void {
  if (from.id === core.id || from.id === 0n || isImpossible(message)) return
  switch (message.type) {
    case 'requestVote':
      handleRequestVote(core, from, message)
      break
    case 'requestVoteResult':
      handleRequestVoteResult(core, from, message)
      break
    case 'appendEntries':
      handleAppendEntries(core, from, message, isKept)
      break
    case 'appendEntriesResult':
      handleAppendEntriesResult(core, from, message)
      break
    case 'installSnapshot':
      handleInstallSnapshot(core, from, message)
      break
    case 'timeoutNow':
      handleTimeoutNow(core, from, message)
      break
  }
}

function applied(core: Core, index: Index): void {
  assert(index <= core.lastHandedToApply, 'applied what was not handed out')
  if (index <= core.lastApplied) return
  core.unappliedBytes -= core.log.bytesAfter(core.lastApplied, index)
  core.lastApplied = index
  evict(core)
}

/** Only a leader is asked for entries, and only for those that somebody lacks. */
function evict(core: Core): void {
  const neededFrom = core.state === 'leader' ? heldByAll(core) + 1 : Infinity
  core.log.evict(Math.min(core.lastApplied, core.lastPersisted), neededFrom)
  // A follower's acknowledgements do not wait for its state machine, which may be replaying a long log: nothing holds the leader back.
  if (core.state === 'leader') return
  const { pipelineBytesMax, replayCacheBytesMax = pipelineBytesMax } = core.options
  const extraBytes = isReplaying(core) ? replayCacheBytesMax : pipelineBytesMax
  core.log.evict(Math.min(core.commitIndex, core.lastPersisted), 0, extraBytes)
}

/** The next entry to be applied has left the memory. */
function isReplaying({ log, lastApplied }: Core): boolean {
  const next = lastApplied + 1
  return next >= log.firstIndex && next <= log.lastIndex && !hasData(log.at(next))
}

function snapshotTaken(core: Core, snapshot: SnapshotDescription, trailing: number): void {
  const { last } = snapshot
  assert(last.index <= core.lastApplied, 'a snapshot of what is not applied')
  if (core.snapshot !== undefined && last.index < core.snapshot.last.index) return
  core.snapshot = snapshot
  // Nothing that the disk has yet to write may go.
  core.log.trim(Math.min(last.index - trailing, core.lastPersisted))
  core.configurations.trim(last.index)
}

function acknowledgement(core: Core, to: Peer, lastLogIndex: Index): Envelope {
  return { to: to.id, address: to.address, message: appendResult(core, 0, lastLogIndex, lastLogIndex) }
}
