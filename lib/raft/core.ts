/**
 * The state that every Raft state shares, and the outbox that becomes the next Ready. Keeps the invariants of its
 * indexes; does not know why they change: follower.ts, candidate.ts and leader.ts decide.
 */
import assert from 'node:assert/strict'
import { Backoff, Incumbent } from './backoff.js'
import type { Campaign } from './candidate.js'
import { ConfigurationHistory, isOnlyVoter, isVoter, voterCount } from './configuration.js'
import type { Leadership } from './leadership.js'
import { Log } from './log.js'
import type { LinkOptions } from './sounding.js'
import { Strays } from './strays.js'
import type {
  Configuration,
  Entry,
  EntryId,
  Envelope,
  Index,
  Message,
  Outcome,
  RaftState,
  ServerId,
  SnapshotDescription,
  Term,
  TimeoutNow,
} from './types.js'

export interface RaftOptions {
  readonly id: ServerId
  /** [0, 1): time and chance come in as arguments. */
  readonly random: () => number
  /** The timeout of a follower or candidate is uniform in [E, 2E). */
  readonly electionTimeoutTicks: number
  readonly heartbeatTicks: number
  readonly installSnapshotTimeoutTicks: number
  readonly maxCatchUpRounds: number
  readonly catchUpRoundTimeoutTicks: number
  /** Entries per AppendEntries. */
  readonly appendEntriesMax: number
  /** Bytes per AppendEntries; one larger entry goes alone. */
  readonly appendBytesMax: number
  /** AppendEntries with entries that a follower has not answered; at it, sending waits. */
  readonly inflightAppendsMax: number
  /** The same for the bytes of their entries. Default: no limit. */
  readonly inflightBytesMax?: number
  /** Uncommitted entries of a leader; at it, commands are refused with 'pipelineFull'. */
  readonly pipelineEntriesMax: number
  readonly pipelineBytesMax: number
  /** Command bytes kept in memory for others that lag; beyond, the oldest that are applied and persisted lose their data. */
  readonly logCacheBytesMax: number
  /** Beyond that a follower keeps `pipelineBytesMax` for its state machine; so many instead while that reads the log back. Default: as many. */
  readonly replayCacheBytesMax?: number
  /** Bytes of entries per Ready.committed; one larger entry goes alone. */
  readonly committedBytesMax: number
  /** Silence on votes after start; as long as `voteSilenceTicks` by default, 0: none. */
  readonly quietTicks?: number
  /** Up to this the rest of `Backoff` doubles. Default: it does not. */
  readonly restTicksMax?: number
  /**
   * Who lacks what has been committed for so long, or up to twice as long, is not named for reads, nor counted on when a vote is
   * taken. Default: no limit.
   */
  readonly lagTicksMax?: number
  /** Without it, or without `lease`, whose questions are timed, no leader takes itself for far. */
  readonly link?: LinkOptions
  /** Without it a leader has no lease (unless it is the only voter), and this server promises none. */
  readonly lease?: LeaseOptions
}

export interface LeaseOptions {
  /** How long a tick lasts at least, in the unit of a tick's `now`. */
  readonly tickLength: number
  /** The part of another's promise that counts here, below 1: its clock may run faster than ours. */
  readonly fraction: number
}

/**
 * How long a server keeps silent on votes after it has heard a leader. Dissertation §4.2.3 takes the minimum election
 * timeout E. Half of it serves both purposes as well: it outlasts a lost heartbeat, so that a server that has lost its
 * way to the leader does not depose it, and it is all that a lease is counted from. A server that knows its leader to be
 * gone gets its votes that much earlier.
 */
export function voteSilenceTicks({ electionTimeoutTicks, heartbeatTicks }: RaftOptions): number {
  return Math.min(electionTimeoutTicks, Math.max(Math.ceil(electionTimeoutTicks / 2), 2 * heartbeatTicks))
}

export interface RestoredState {
  readonly term: Term
  readonly votedFor: ServerId | undefined
  readonly snapshot: SnapshotDescription | undefined
  /** Contiguous; the first index may be at most snapshot.last.index + 1. */
  readonly entries: readonly Entry[]
  /**
   * The disk has lost entries of this log: none of them was behind this one, in the order of elections. The index may be
   * Infinity. Term and vote must not be lost with them.
   */
  readonly forgotten?: EntryId | undefined
}

/** Where an answer goes: not looked up in the configuration (raft-wire §1.2). */
export interface Peer {
  readonly id: ServerId
  readonly address: string
}

/**
 * The `features` of an AppendEntriesResult (C members send 0, and ignore ours):
 *
 *   bit 0: this member keeps silent on votes after it has heard a leader, and after it starts, as it may have forgotten
 *   bit 1: its disk is full: it takes entries only if nobody else can, and no snapshot
 *   bit 2: its disk is slow: it should not lead
 *   bit 3: it has lost entries: it does not campaign, and may vote for nobody of this term (decision 14)
 *   bit 4: its disk has stalled; with bit 2
 *   bits 5–6: so many voters have lately asked it for its vote (strays.ts), or more than three
 *   bit 7: its host is busy with other work most of the time, or it has much to apply, as after a start: it would be a slow leader
 *   bits 8–31: for how long it keeps silent, in the unit of `now`; 0: it does not say
 */
export const featureVoteSilence = 1
export const featureDiskFull = 2
export const featureDiskSlow = 4
export const featureForgetful = 8
export const featureDiskStalled = 16
export const featureBusy = 128
/** Of `committedBytesMax` each; with more a member is busy. */
const unappliedStepsMax = 32
const strayUnit = 2 ** 5
const straysMax = 3
const silenceUnit = 2 ** 8
const silenceMax = 2 ** 24 - 1

export const toldStrays = (features: number): number => Math.floor(features / strayUnit) & straysMax

/** How long the sender of these features grants no vote after it has sent them; 0: it promises nothing. */
export function promisedSilence(features: number): number {
  return (features & featureVoteSilence) === 0 ? 0 : Math.floor(features / silenceUnit)
}

/**
 * A follower stops taking entries while this many times `pipelineBytesMax` wait for its disk. Our leaders stay below
 * `pipelineBytesMax`; C leaders have no bound of their own. What is dropped is sent again after a refused heartbeat.
 */
const unpersistedPipelines = 4

/** The same while the disk is full: what is prepared there is for few, and what is taken on cannot be given back. */
const unpersistedBytesOfFullDisk = 1024 * 1024

/** A Ready whose entries are on their way to the disk. */
interface Write {
  readonly first: Index
  readonly last: EntryId
  /** What of it later truncations have left. */
  keptTo: Index
}

/** Dissertation §3.6.1: a log that ends with `last` is at least as up-to-date as one that ends with `other`. */
export function isUpToDate(last: EntryId, other: EntryId): boolean {
  return last.term > other.term || (last.term === other.term && last.index >= other.index)
}

function featuresOf(isSilent: boolean, silenceTicks: number, lease: LeaseOptions | undefined): number {
  if (!isSilent) return 0
  if (lease === undefined) return featureVoteSilence
  // The first of the ticks may come right after the message; one more unit for a host that counts in whole ones.
  const promised = Math.floor((silenceTicks - 1) * lease.tickLength) - 1
  return featureVoteSilence + silenceUnit * Math.max(0, Math.min(promised, silenceMax))
}

export class Core {
  readonly id: ServerId
  state: RaftState = 'follower'
  term: Term
  votedFor: ServerId | undefined
  leader: Peer | undefined
  campaign: Campaign | undefined
  leadership: Leadership | undefined

  readonly log: Log
  readonly configurations = new ConfigurationHistory()
  /** In force: on a leader the newest of the log, else the newest that is persisted (raft-wire §6.2). */
  configuration: Configuration
  snapshot: SnapshotDescription | undefined

  /** Known to be committed; on a follower never beyond what it has persisted. */
  commitIndex: Index
  /** The state machine has it. */
  lastApplied: Index
  /** Handed out to be applied. */
  lastHandedToApply: Index
  /** Our disk has it. */
  lastPersisted: Index
  /** Handed out to be persisted. */
  lastHandedToPersist: Index
  /** Follower: committed according to the leader, and verified to be ours. */
  knownCommitIndex: Index = 0
  /** Follower: up to here our log was found equal to that of this term's leader. */
  verifiedIndex: Index = 0
  #writes: Write[] = []
  /** Of the entries after `lastPersisted`, and after `lastApplied`. */
  unpersistedBytes = 0
  unappliedBytes: number

  /** A snapshot accepted from a leader and not yet in the state machine. */
  installing: { readonly snapshot: SnapshotDescription; isHandedOut: boolean } | undefined
  /** A message contradicted what is committed here: another cluster's, or a lost disk's. Kept for the operator. */
  conflictIndex: Index | undefined

  ticksSinceStart = 0
  electionElapsedTicks = 0
  electionTimeoutTicks = 0
  readonly backoff: Backoff
  readonly incumbent: Incumbent
  readonly strays: Strays
  readonly silenceTicks: number
  /** Silence on votes after start. */
  readonly quietTicks: number
  readonly #features: number
  isDiskFull = false
  isDiskSlow = false
  isDiskStalled = false
  isBusy = false
  /** Since we last heard a leader. A promise about time: no change of term or state takes it back. */
  ticksSinceLeader = Infinity
  /** Nobody listens where the leader did. A hint that makes us ask earlier, and gets us no vote. */
  isLeaderGone = false
  /** Since we last campaigned or heard a leader, somebody whose log is behind ours has asked for our vote. */
  isInTheWay = false
  /**
   * What we may once have acknowledged and no longer have (decision 14). Until our log is as up-to-date as this again we
   * vote and campaign as if it still were in it: what was committed with our help must not depend on our memory.
   */
  forgotten: EntryId | undefined
  /** The host's clock at the last tick; `undefined`: it does not tell. */
  now: number | undefined

  // The outbox.
  isVoteDirty = false
  truncateAfterIndex: Index | undefined
  messages: Envelope[] = []
  messagesAfterPersist: Envelope[] = []
  reads: { readonly id: number; readonly index: Index }[] = []
  outcomes: Outcome[] = []
  /** A success that the leader is owed once our disk holds `index`. One answers for all before it. */
  owedAck: { readonly to: Peer; index: Index } | undefined
  /** Came before our disk had all that it names: it is heard again after the next write. */
  earlyTimeoutNow: { readonly from: Peer; readonly message: TimeoutNow } | undefined

  constructor(
    readonly options: RaftOptions,
    restored: RestoredState,
  ) {
    this.id = options.id
    this.backoff = new Backoff(options)
    this.incumbent = new Incumbent(options)
    this.strays = new Strays(options)
    this.log = new Log(options.logCacheBytesMax, restored.snapshot, restored.entries)
    // A metadata file older than the log would let us vote twice in the log's last term.
    this.term = Math.max(restored.term, this.log.lastTerm)
    this.votedFor = this.term === restored.term ? restored.votedFor : undefined
    this.isVoteDirty = this.term !== restored.term
    this.snapshot = restored.snapshot
    if (restored.snapshot !== undefined) this.configurations.reset(restored.snapshot)
    for (const entry of restored.entries)
      if (
        entry.type === 'configuration' &&
        entry.index >= this.log.firstIndex &&
        entry.index > this.configurations.newest.index
      )
        this.configurations.push(entry.configuration, entry.index)
    // raft-wire §6.2: without a snapshot the bootstrap entry is committed and needs no application.
    this.commitIndex = restored.snapshot?.last.index ?? Math.min(this.log.lastIndex, 1)
    this.lastApplied = this.commitIndex
    this.unappliedBytes = this.log.bytesAfter(this.lastApplied)
    this.lastHandedToApply = this.commitIndex
    this.lastPersisted = this.log.lastIndex
    this.lastHandedToPersist = this.log.lastIndex
    this.configuration = this.configurations.newest.configuration
    // Who has never known a leader has nothing to keep silent about: a new cluster elects at once.
    const isNew = restored.term === 0 && this.log.lastIndex === 0
    this.silenceTicks = voteSilenceTicks(options)
    const quietTicks = options.quietTicks ?? this.silenceTicks
    this.quietTicks = isNew ? 0 : quietTicks
    this.#features = featuresOf(quietTicks >= this.silenceTicks, this.silenceTicks, options.lease)
    this.forgotten = restored.forgotten
    this.#remember()
    this.resetElectionTimer()
  }

  // -------------------------------------------------------------------------------------------------- time

  /** Uniform in [E, 2E) (dissertation §3.4, raft-wire §6.1). */
  resetElectionTimer(): void {
    const { electionTimeoutTicks, random } = this.options
    this.electionTimeoutTicks = electionTimeoutTicks + Math.floor(random() * electionTimeoutTicks)
    this.electionElapsedTicks = 0
  }

  /** Of one that does not lead. 0 or less: its time is up. */
  get ticksUntilTimeout(): number {
    return Math.max(
      this.electionTimeoutTicks - this.electionElapsedTicks,
      this.backoff.untilTick - this.ticksSinceStart,
    )
  }

  /**
   * Dissertation §4.2.3, §6.4.1: who has heard a leader helps nobody to depose it for a while. For the first
   * `quietTicks` after start we may have forgotten that we did.
   */
  get isSilentOnVotes(): boolean {
    return this.ticksSinceLeader < this.silenceTicks || this.ticksSinceStart < this.quietTicks
  }

  /** Of an answer that leaves when our disk holds the log up to `persisted`. */
  featuresAt(persisted: Index): number {
    const disk =
      (this.isDiskFull ? featureDiskFull : 0) +
      (this.isDiskSlow ? featureDiskSlow : 0) +
      (this.isDiskStalled ? featureDiskStalled : 0)
    const strays = strayUnit * Math.min(this.strays.countAt(this.ticksSinceStart), straysMax)
    const hasMuchToApply = this.unappliedBytes > unappliedStepsMax * this.options.committedBytesMax
    const busy = this.isBusy || hasMuchToApply ? featureBusy : 0
    return this.#features + disk + strays + busy + (this.#isForgetfulAt(persisted) ? featureForgetful : 0)
  }

  heardLeader(): void {
    // Several messages may lie before us when the leader goes. One that comes a tick later shows that it is still there.
    if (this.isLeaderGone && this.electionElapsedTicks > 0) {
      this.isLeaderGone = false
      this.resetElectionTimer()
    }
    this.electionElapsedTicks = 0
    this.ticksSinceLeader = 0
    this.isInTheWay = false
  }

  // -------------------------------------------------------------------------------------------------- term and vote

  adoptTerm(term: Term): void {
    assert(term > this.term)
    this.term = term
    this.votedFor = undefined
    this.isVoteDirty = true
    this.verifiedIndex = 0
    this.strays.forget()
    // Promised in the old term and not yet sent: the entries may never reach the disk (raft-wire §6.5).
    this.owedAck = undefined
  }

  vote(candidate: ServerId): void {
    assert(this.votedFor === undefined || this.votedFor === candidate, 'a server has one vote in a term')
    this.votedFor = candidate
    this.isVoteDirty = true
  }

  // -------------------------------------------------------------------------------------------------- log

  append(entry: Entry): void {
    this.log.append(entry)
    this.unpersistedBytes += entry.byteLength
    this.unappliedBytes += entry.byteLength
    if (entry.type === 'configuration') {
      this.configurations.push(entry.configuration, entry.index)
      this.refreshConfiguration()
    }
  }

  get hasRoomForEntries(): boolean {
    if (this.isDiskFull) return this.unpersistedBytes <= unpersistedBytesOfFullDisk
    return this.unpersistedBytes <= this.options.pipelineBytesMax * unpersistedPipelines
  }

  truncateAfter(index: Index): void {
    assert(index >= this.commitIndex, 'a committed entry would be lost')
    this.unpersistedBytes -= this.log.bytesAfter(Math.max(index, this.lastPersisted))
    this.unappliedBytes -= this.log.bytesAfter(index)
    this.log.truncateAfter(index)
    this.configurations.truncateAfter(index)
    this.#unpersistAfter(index)
    if (this.owedAck !== undefined && this.owedAck.index > index) this.owedAck.index = index
    this.refreshConfiguration()
  }

  /** The disk is to forget what it holds, or will hold, above `index`. */
  #unpersistAfter(index: Index): void {
    if (this.lastHandedToPersist <= index) return
    this.lastHandedToPersist = index
    this.lastPersisted = Math.min(this.lastPersisted, index)
    this.truncateAfterIndex = index
    for (const write of this.#writes) write.keptTo = Math.min(write.keptTo, index)
  }

  handToPersist(last: Index): Entry[] {
    const first = this.lastHandedToPersist + 1
    const entries = this.log.slice(first, last)
    this.#writes.push({ first, last: { index: last, term: entries.at(-1)!.term }, keptTo: last })
    this.lastHandedToPersist = last
    return entries
  }

  /**
   * The disk has finished the write that ends at (or contains) `last`, and all before it. Matching the writes rather
   * than the log alone: an entry that was truncated and came back is on its way a second time, and only that counts.
   */
  persisted(last: EntryId): boolean {
    let position = 0
    for (; position < this.#writes.length; position++) {
      const write = this.#writes[position]!
      if (last.index < write.first || last.index > write.last.index) continue
      if (last.index === write.last.index && last.term === write.last.term) break
      if (last.index < write.last.index && last.index <= write.keptTo && this.log.termAt(last.index) === last.term)
        break
    }
    const write = this.#writes[position]
    if (write === undefined) return false
    this.#writes.splice(0, last.index === write.last.index ? position + 1 : position)
    return this.#persistedTo(Math.min(last.index, write.keptTo))
  }

  #persistedTo(index: Index): boolean {
    if (index <= this.lastPersisted) return false
    this.unpersistedBytes -= this.log.bytesAfter(this.lastPersisted, index)
    this.lastPersisted = index
    this.#remember()
    this.refreshConfiguration()
    return true
  }

  /**
   * Decision 14: a log that a leader has made as up-to-date as what was lost holds everything of it that can have been
   * committed.
   */
  #remember(): void {
    if (!this.#isForgetfulAt(this.lastPersisted)) this.forgotten = undefined
  }

  #isForgetfulAt(index: Index): boolean {
    if (this.forgotten === undefined) return false
    const term = this.log.termAt(index)
    return term === undefined || !isUpToDate({ index, term }, this.forgotten)
  }

  /**
   * Entries from `first` on are not on our disk. They are forgotten, except committed ones: those are everybody's and
   * are handed out once more.
   */
  persistFailed(first: Index): void {
    const before = Math.max(first, this.log.firstIndex) - 1
    const keepTo = Math.max(before, this.commitIndex)
    if (this.owedAck !== undefined && this.owedAck.index > before) this.owedAck = undefined
    if (keepTo < this.log.lastIndex) this.truncateAfter(keepTo)
    this.unpersistedBytes += this.log.bytesAfter(before, this.lastPersisted)
    this.#unpersistAfter(before)
    // What was queued behind the failure is not going to be reported either.
    const failed = this.#writes.findIndex((write) => write.last.index > before)
    if (failed >= 0) this.#writes.length = failed
    this.refreshConfiguration()
  }

  /** A snapshot has become log and state machine. */
  installed(snapshot: SnapshotDescription): void {
    const { last } = snapshot
    this.log.reset(last)
    this.configurations.reset(snapshot)
    this.conflictIndex = undefined
    this.snapshot = snapshot
    this.commitIndex = last.index
    this.knownCommitIndex = last.index
    this.lastApplied = last.index
    this.lastHandedToApply = last.index
    this.lastPersisted = last.index
    this.lastHandedToPersist = last.index
    this.truncateAfterIndex = undefined
    this.#writes = []
    this.unpersistedBytes = this.unappliedBytes = 0
    this.owedAck = undefined
    this.installing = undefined
    this.#remember()
    this.refreshConfiguration()
  }

  // -------------------------------------------------------------------------------------------------- configuration

  refreshConfiguration(): void {
    const { configuration } =
      this.state === 'leader' ? this.configurations.newest : this.configurations.at(this.lastPersisted)
    if (configuration === this.configuration) return
    this.configuration = configuration
    this.leadership?.onConfiguration(this)
  }

  /**
   * May this server ask for votes? A voter may. So may one that an uncommitted change demotes or removes: it may be the
   * only one that can bring the change to those that have to commit it (dissertation §4.2.2). Any configuration above
   * what is known to be committed may be the one in force: after a restart the others know more of that than we do.
   * So may one that only a candidate takes for a voter, by a change that a later leader has dropped, and whose newer log stands
   * in that one's way: no other voter may get past the candidate either. Not beside an only voter: that one needs nobody, and
   * if it is C dqlite it would lead in our term, too.
   * Not one whose log is behind what it has forgotten: it could not vote for itself.
   */
  get canCampaign(): boolean {
    if (this.forgotten !== undefined) return false
    if (this.isInTheWay && voterCount(this.configuration) > 1) return true
    return isVoter(this.configuration, this.id) || this.configurations.isVoterSince(this.commitIndex, this.id)
  }

  /**
   * The only voter, by a configuration that is committed and has no successor: nobody was elected without it. Whoever says
   * so all the same is of another cluster, or we have lost what we were. Who knows that it has lost entries reads old ones.
   */
  get decidesAlone(): boolean {
    const { newest } = this.configurations
    return (
      this.forgotten === undefined && newest.index <= this.commitIndex && isOnlyVoter(newest.configuration, this.id)
    )
  }

  // -------------------------------------------------------------------------------------------------- outbox

  send(to: Peer, message: Message): void {
    this.messages.push({ to: to.id, address: to.address, message })
  }

  sendAfterPersist(to: Peer, message: Message): void {
    this.messagesAfterPersist.push({ to: to.id, address: to.address, message })
  }
}
