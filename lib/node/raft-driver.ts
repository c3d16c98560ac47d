/**
 * Drives the Raft core on Node's event loop: time, disk and network on one side, the state machine on the other.
 * Takes one Ready at the end of each turn, so that everything captured in a turn leaves as one disk write and one
 * AppendEntries per follower; another one before, if half of many writers are captured. Knows the order in which a Ready
 * must be handled; decides nothing that Raft decides, knows no SQL and no byte layout.
 */
import { strict as assert } from 'node:assert'

import type { NodeName } from '../channels.js'
import type { Position } from '../codec/client-protocol.js'
import type { Database } from '../engine/database.js'
import { DqliteError, shuttingDown } from '../errors.js'
import type { NodeLimits, ReadConsistency, SnapshotStrategy } from '../options.js'
import type { Credentials } from '../network/credentials.js'
import type { Transport } from '../network/transport.js'
import { Raft, type RaftOptions, type RestoredState } from '../raft/raft.js'
import type {
  Configuration,
  ConfigurationChange,
  Entry,
  EntryId,
  Envelope,
  Index,
  InstallSnapshot,
  Message,
  RaftEvent,
  Ready,
  Refusal,
  ServerId,
  Term,
} from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { ReceivedSnapshot } from '../storage/snapshot-store.js'
import { Applier } from './applier.js'
import { DiskHealth, diskFailure } from './disk-health.js'
import type { Drain } from './drain.js'
import { Following } from './following.js'
import { Intake } from './intake.js'
import { LoopHolds } from './loop-holds.js'
import type { Replicator } from './replicator.js'
import type { PageKeeper } from './page-keeper.js'
import { Persister } from './persister.js'
import { Pipeline, type Release } from './pipeline.js'
import { Proposer } from './proposer.js'
import { RaftClock, type Lateness } from './raft-clock.js'
import { raftOptionsOf, tickMsOf, ticksPerHeartbeat, uncommittedBytesMaxOf } from './raft-options.js'
import { RaftReport, type NodeEvent } from './raft-report.js'
import { RaftRequests } from './raft-requests.js'
import { Replay } from './replay.js'
import { leadershipLost, noRoomForPages, noRoomToLead, notLeader } from './request-failures.js'
import { Sender, signOfLife } from './sender.js'
import { SnapshotKeeper } from './snapshot-keeper.js'
import type { StateMachine } from './state-machine.js'
import { Succession } from './succession.js'
import { Thrift } from './thrift.js'
import { Watchdog } from './watchdog.js'

export interface RaftDriverOptions {
  readonly id: ServerId
  readonly address: string
  /** As it is named on channels. */
  readonly node: NodeName
  readonly directory: OpenedDirectory
  readonly restored: OpenedDirectory['restored']
  readonly stateMachine: StateMachine
  /** Of the transactions of its clients. */
  readonly drain: Drain
  /** Undefined: all pages are in memory. */
  readonly pages?: PageKeeper | undefined
  readonly limits: NodeLimits
  readonly snapshotStrategy: SnapshotStrategy
  readonly readConsistency: ReadConsistency
  /** Milliseconds that pass while the process is stopped, too. */
  readonly clock: () => number
  readonly random: () => number
  /** For how long this thread's loop has waited for events so far. */
  readonly loopIdleMs: () => number
  /** Connections of clients keep breaking. */
  readonly losesClients: () => boolean
  /** This process could not open a file now. */
  readonly lacksDescriptors: () => boolean
  /** Undefined: it has no TLS. */
  readonly credentials?: Pick<Credentials, 'validity'> | undefined
  /** Default: the core itself. A simulation watches what it is told and what it asks for. */
  readonly createRaft?: (options: RaftOptions, restored: RestoredState) => Raft
  /** The node cannot go on (its disk or its databases failed): it no longer acknowledges, votes or leads. */
  readonly onFailure: (error: DqliteError) => void
  /** Something went wrong that Raft repairs by itself. */
  readonly onWarning: (text: string) => void
  readonly onEvent: (event: NodeEvent) => void
  /** Until then, by `clock`, `mayAnswerRead` stays true and no read has to wait for anything; -Infinity: ask each time. */
  readonly onReadsPermitted: (untilMs: number) => void
}

/** Entries of so many bytes are worth a message and a write to everybody: they wait for no more. */
const thriftyBytesMax = 256 * 1024

export class RaftDriver implements Replicator {
  readonly id: ServerId
  readonly address: string
  readonly report: RaftReport
  readonly following: Following
  readonly #options: RaftDriverOptions
  readonly #raft: Raft
  readonly #tickMs: number
  readonly #uncommittedBytesMax: number
  #transport: Transport | undefined
  #sender: Sender | undefined
  readonly #time: RaftClock
  #flushDue: NodeJS.Immediate | undefined
  #isAboutToStop = false
  #stopped = false
  #failure: DqliteError | undefined
  /** The disk has failed, nothing is written any more, and somebody else is being asked to lead. */
  #dying: DqliteError | undefined

  readonly #disk: DiskHealth
  readonly #snapshots: SnapshotKeeper
  readonly #arrivingSnapshots = new Set<Promise<void>>()

  /**
   * The term in which we lead, and what somebody else may have shown to a client: the last index at the election, later what
   * followers may have been told is committed. Reads and writes wait until it is applied.
   */
  #leading: { readonly term: Term; shownIndex: Index } | undefined
  #leadershipLostListeners: (() => void | Promise<void>)[] = []
  /** Set while the executor lets go of connections after a lost leadership; nothing is applied meanwhile. */
  #abandoning: Promise<void> | undefined

  readonly #pipeline: Pipeline
  readonly #thrift: Thrift
  readonly #proposer: Proposer
  readonly #intake: Intake
  readonly #persister: Persister
  readonly #applier: Applier
  readonly #replay: Replay
  readonly #requests = new RaftRequests()
  readonly #succession: Succession
  readonly #watchdog: Watchdog
  readonly #loopHolds: LoopHolds
  /** Why it should be nobody's heir. Its leader hears "busy" for either. */
  readonly #unfitBy = new Set<'loop' | 'certificate'>()

  /** As told last. */
  #readsPermittedUntil = -Infinity

  #hasConflict = false
  /** The disk says that entries are missing which may have been acknowledged. */
  #isForgetful: boolean

  constructor(options: RaftDriverOptions) {
    const { limits, restored } = options
    this.id = options.id
    this.address = options.address
    this.#options = options
    this.#tickMs = tickMsOf(limits)
    const { dir, room } = options.directory
    this.#disk = new DiskHealth({ dir, room, limits, tickMs: this.#tickMs, onWarning: options.onWarning })
    this.#pipeline = new Pipeline(limits)
    this.#thrift = new Thrift({
      delayMsMax: limits.minorityDelayMsMax,
      // What is not in the cache would have to be read from the disk.
      bytesMax: Math.min(thriftyBytesMax, limits.logCacheBytesMax),
      clock: options.clock,
      onDue: () => this.#step({ type: 'share' }),
    })
    this.#uncommittedBytesMax = uncommittedBytesMaxOf(limits)
    this.#isForgetful = restored.forgotten !== undefined
    const createRaft = options.createRaft ?? ((core, state) => new Raft(core, state))
    this.#raft = createRaft({ id: options.id, random: options.random, ...raftOptionsOf(limits) }, restored)
    this.#time = new RaftClock({
      tickMs: this.#tickMs,
      togetherMax: ticksPerHeartbeat,
      clock: options.clock,
      nextTickThatMatters: () => this.#raft.nextTickThatMatters,
      onPassed: (ticks, nowMs) => this.#count(ticks, nowMs),
      onDue: (ticks, nowMs, late) => this.#tick(ticks, nowMs, late),
    })
    this.#watchdog = new Watchdog({ ...options, raft: this.#raft, disk: this.#disk })
    this.#loopHolds = new LoopHolds({ ...options, onBusy: (isBusy) => this.#sayUnfit('loop', isBusy) })
    this.#succession = new Succession({
      replicator: this,
      raft: this.#raft,
      pipeline: this.#pipeline,
      drain: options.drain,
      disk: this.#disk,
      watchdog: this.#watchdog,
      loopHolds: this.#loopHolds,
      isHeldUp: (id) => this.#sender!.heldUp.has(id),
      keepsBreaking: (id) => this.#transport!.keepsBreaking(id),
      losesClients: options.losesClients,
      stepDown: () => this.#step({ type: 'stepDown' }),
      succeedItself: () => this.#step({ type: 'succeedItself' }),
      heartbeatMs: limits.heartbeatMs,
      electionTimeoutMs: limits.electionTimeoutMs,
      pipelineMsMax: limits.pipelineMsMax,
      isLed: () => this.#leading !== undefined || this.leader() !== undefined,
      clock: options.clock,
      onWarning: options.onWarning,
    })
    const isRunning = (): boolean => this.#isRunning()
    const hasDiskFailed = (): boolean => this.#hasFailed() || this.#dying !== undefined
    this.report = new RaftReport({
      ...options,
      raft: this.#raft,
      disk: this.#disk,
      pipeline: this.#pipeline,
      isRunning,
      hasDiskFailed,
      isApplying: () => this.#isApplying,
      breaksOf: (id) => this.#transport!.breaksOf(id),
      leader: () => this.leader(),
    })
    this.following = new Following({
      raft: this.#raft,
      isSound: () => isRunning() && this.#abandoning === undefined,
      dismissReaders: () => options.stateMachine.readers.dismiss(),
    })
    this.#persister = new Persister({
      directory: options.directory,
      takeReceived: (snapshot) => this.#snapshots.takeReceived(snapshot),
      install: (received) => this.#install(received),
      send: (messages) => this.#send(messages),
      isRunning,
      hasFailed: () => this.#hasFailed(),
      onAppended: (entries, durationMs) => this.#onAppended(entries, durationMs),
      onAppendFailed: (entries, error) => this.#onAppendFailed(entries, error),
      onFailure: (error) => this.#fail(error),
    })
    if (restored.forgotten !== undefined && options.directory.restored.forgotten === undefined)
      this.#persister.noteLoss(restored.forgotten)
    this.#replay = new Replay({
      committedFrom: (first) => (isRunning() ? this.#raft.committedFrom(first) : []),
      readLog: (first, last) => options.directory.log.read(first, last, limits.committedBytesMax),
    })
    this.#applier = new Applier({
      stateMachine: options.stateMachine,
      committedBytesMax: limits.committedBytesMax,
      readLog: (first, last) => this.#replay.read(first, last),
      pause: () => this.#abandoning,
      pages: options.pages,
      isRunning,
      onApplied: (index, bytes) => this.#onApplied(index, bytes),
      onFailure: (error) => this.#fail(error),
    })
    this.#snapshots = new SnapshotKeeper({
      directory: options.directory,
      newest: restored.snapshot,
      stateMachine: options.stateMachine,
      pages: options.pages,
      disk: this.#disk,
      limits,
      strategy: options.snapshotStrategy,
      raft: this.#raft,
      clock: options.clock,
      random: options.random,
      isRunning,
      trimLog: (snapshot, trailing) => this.#step({ type: 'snapshotTaken', snapshot, trailing }),
      onTaken: (taken) => this.report.onSnapshotTaken(taken),
      onRoomMade: () => {
        this.#intake.onRoomMade()
        this.#dueFlush()
      },
      onFailure: (error) => this.#leaveOffice(error),
      onWarning: options.onWarning,
    })
    this.#intake = new Intake({ raft: this.#raft, snapshots: this.#snapshots, step: (event) => this.#step(event) })
    this.#proposer = new Proposer({
      raft: this.#raft,
      pipeline: this.#pipeline,
      snapshots: this.#snapshots,
      stateMachine: options.stateMachine,
      thrift: this.#thrift,
      disk: this.#disk,
      limits,
      clock: options.clock,
      hasDiskFailed,
      loopIdleMs: options.loopIdleMs,
      onDue: () => this.#flush(),
      onFailure: (error) => this.#fail(error),
    })
  }

  /** Starts time. Messages flow from now on. */
  start(transport: Transport): void {
    const { directory, limits } = this.#options
    this.#transport = transport
    this.#sender = new Sender({
      transport,
      directory,
      readBytesMax: limits.appendBytesMax,
      isOurs: (to) => this.#raft.progress().some(({ id, mayBeC }) => id === to && !mayBeC),
      onUnreachable: (to) => this.onUnreachable(to),
      onUnread: (to) => this.#succession.ifUnread(to),
      onWarning: this.#options.onWarning,
      onFailure: (error) => this.#leaveOffice(error),
    })
    const { clock } = this.#options
    this.#time.start()
    directory.room.onChange = () => {
      this.#disk.onRoomChange()
      this.#watchDisk(clock())
    }
    this.#afterStep()
    // Or until its first tick it would tell a leader that it has room, and writes would be let in on the strength of that.
    if (directory.room.isFull) this.#watchDisk(clock())
  }

  /** Waits for what is being written or sent from disk; later events are ignored. */
  async stop(): Promise<void> {
    if (this.#stopped) return
    this.#stopped = true
    this.#time.stop()
    this.#thrift.stop()
    clearImmediate(this.#flushDue)
    const refused = this.#succession.stop()
    this.following.notice()
    this.#loseLeadership()
    this.report.tellEnd()
    await this.#abandoning
    await refused
    this.#requests.fail(shuttingDown)
    // What waits for room would wait for ever.
    this.#options.directory.room.onChange = undefined
    await this.#options.directory.room.close()
    await this.#persister.settled
    await this.#sender?.close()
    await this.#snapshots.close()
  }

  // -------------------------------------------------------------------------------------------- from the network

  onMessage(from: ServerId, address: string, message: Message): void {
    // It would stop amid the writes that it takes as the leader. Who asks turns to another one when this one is gone.
    if (this.#isAboutToStop && message.type === 'timeoutNow') return
    if (message.type === 'timeoutNow') this.#succession.onAskedToTakeOver(from)
    if (message.type === 'appendEntries') this.#intake.receive(from, address, message)
    else this.#step({ type: 'receive', from, address, message })
  }

  /** By the leader of another cluster. */
  onClaimed(): void {
    if (this.#raft.decidesAlone) this.#fail(otherCluster(this.#options.directory.dir))
  }

  onUnreachable(to: ServerId): void {
    this.#step({ type: 'unreachable', to })
  }

  onGone(server: ServerId): void {
    this.#step({ type: 'gone', server })
  }

  /** A snapshot goes to a temporary file first; Raft hears of it when it is whole. */
  async onSnapshot(
    from: ServerId,
    address: string,
    message: InstallSnapshot,
    contentBytes: number,
    content: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const arriving = this.#snapshots.receive(message.snapshot, address, contentBytes, content, () =>
      this.#step({ type: 'receive', from, address, message }),
    )
    this.#arrivingSnapshots.add(arriving)
    await arriving.finally(() => this.#arrivingSnapshots.delete(arriving))
  }

  /** After `stop`, and the end of the connections that bring them: until then they have files in the directory. */
  async whenSnapshotsAreDropped(): Promise<void> {
    await Promise.allSettled(this.#arrivingSnapshots)
  }

  /**
   * The leader's heartbeats queue behind a snapshot, or large entries, on its one stream. Bytes that arrive say the same: without
   * this we would campaign against a leader that is busy with us, and it would step down for want of our answers.
   */
  onArriving(from: ServerId, address: string, term: Term): void {
    this.onMessage(from, address, signOfLife(term))
  }

  /** Afterwards the core is told nothing any more: it stays what it was, a leader too. */
  #isRunning(): boolean {
    return !this.#stopped && this.#failure === undefined
  }

  // -------------------------------------------------------------------------------------------- Replicator

  /** After it has heard a leader, and after a start; what others may count on is a little less (decision 9). */
  get voteSilenceMs(): number {
    return this.#raft.voteSilenceTicks * this.#tickMs
  }

  get isLeader(): boolean {
    return this.#isInOffice && this.#abandoning === undefined
  }

  /** Also while connections of an earlier term keep it from serving. */
  get #isInOffice(): boolean {
    return this.#leading !== undefined && !this.#raft.isTransferring && this.#failure === undefined
  }

  /** It is the only voter, and nobody can have been elected without it. */
  get decidesAlone(): boolean {
    return this.#raft.decidesAlone
  }

  get isTransferring(): boolean {
    return this.#leading !== undefined && this.#raft.isTransferring
  }

  get isHandingOver(): boolean {
    return this.#succession.isUnderWay
  }

  afterHandover(run: () => void): void {
    this.#succession.after(run)
  }

  handOver(timeoutMs: number): Promise<void> {
    this.#isAboutToStop = true
    this.#proposer.giveWayAt(this.#options.clock() + timeoutMs / 2)
    return this.#succession.beforeStop(timeoutMs)
  }

  finishAlone(timeoutMs: number): Promise<void> {
    return this.#succession.finishAlone(timeoutMs)
  }

  /** Itself by the address that it has, as its followers name it: at one that it had, which the configuration may list, is nobody. */
  leader(): { readonly id: ServerId; readonly address: string } | undefined {
    if (this.#failure !== undefined) return undefined
    const { leader } = this.#raft
    if (leader?.id !== this.id) return leader
    return this.#stopped ? undefined : { id: this.id, address: this.address }
  }

  configuration(): Configuration {
    return this.#raft.configuration
  }

  get mustKeepVote(): boolean {
    return this.#raft.mustKeepVote
  }

  get leadsC(): boolean {
    return this.#raft.leadsC
  }

  get lastApplied(): Index {
    return this.#raft.lastApplied
  }

  get outOfRoom(): string | undefined {
    return this.#succession.awaitsHeir ? undefined : this.#disk.outOfRoom
  }

  propose(database: Database, announced: number): Index | Refusal {
    if (!this.isLeader) return 'notLeader'
    if (this.#pipeline.bytes >= this.#uncommittedBytesMax) return 'pipelineFull'
    const index = this.#pipeline.gather(database, announced, this.#raft.lastIndex)
    this.#dueFlush()
    if (this.#pipeline.isGatheredUrgent) queueMicrotask(this.#flushGathered)
    return index
  }

  /**
   * Between two requests. If all writers that are answered together shared the next entry too, the loop and the disks would
   * only take turns (decision 8).
   */
  readonly #flushGathered = (): void => {
    if (this.#pipeline.isGatheredUrgent) this.#flush()
  }

  get needsBarrier(): boolean {
    return this.#leading !== undefined && this.#raft.lastApplied < this.#leading.shownIndex
  }

  barrier(): Promise<void> {
    if (this.#leading === undefined || !this.isLeader) return Promise.reject(notLeader())
    const refusal = this.#refusalForRoom
    if (refusal !== undefined) return Promise.reject(refusal())
    return this.#requests.barrier(this.whenApplied(this.#leading.shownIndex))
  }

  /** Who waited for that until his time is over would not know why, nor that nothing has happened. */
  get #refusalForRoom(): (() => DqliteError) | undefined {
    if (this.#disk.commitsNothing && this.#raft.commitIndex < (this.#leading?.shownIndex ?? 0)) return noRoomToLead
    return this.#applier.waitsForRoom && this.outOfRoom !== undefined ? noRoomForPages : undefined
  }

  get mayAnswerRead(): boolean {
    switch (this.#options.readConsistency) {
      case 'lease':
        return this.#options.clock() < this.#raft.leaseUntil
      case 'readIndex':
        // The only voter: there is nobody to ask.
        return this.#raft.leaseUntil === Infinity
      case 'local':
        return true
    }
  }

  /** Whoever answers reads without asking us is told of every change before the turn in which it happens is over. */
  #permitReads(): void {
    let until = -Infinity
    if (this.isLeader && !this.#stopped && !this.needsBarrier) {
      const { leaseUntil } = this.#raft
      const { readConsistency } = this.#options
      if (readConsistency === 'local' || leaseUntil === Infinity) until = Infinity
      else if (readConsistency === 'lease') until = leaseUntil
    }
    if (until === this.#readsPermittedUntil) return
    this.#readsPermittedUntil = until
    this.#options.onReadsPermitted(until)
  }

  confirm(release: Release): void {
    if (this.#leading === undefined) return release(notLeader())
    this.#requests.addRead(release)
    this.#afterStep()
  }

  position(): Position {
    this.#step({ type: 'tellCommit' })
    const { term, lastApplied, keepingUp } = this.#raft
    return { term, index: lastApplied, followers: keepingUp }
  }

  whenApplied(index: Index): Promise<void> {
    return new Promise((resolve, reject) => {
      this.hold(index, (error) => (error === undefined ? resolve() : reject(error)))
    })
  }

  hold(index: Index, release: Release): void {
    if (this.#pipeline.hurry(index)) this.#dueFlush()
    this.holdWriter(index, release)
  }

  holdWriter(index: Index, release: Release): void {
    if (this.#leading === undefined) return release(leadershipLost())
    if (index <= this.#raft.lastApplied) return release(undefined)
    this.#pipeline.hold(index, release)
  }

  get pipelineFull(): boolean {
    return this.#pipeline.isFull
  }

  /** Resolves when the pipeline has room, or leadership is gone: ask again. */
  whenPipelineHasRoom(): Promise<void> {
    return this.#pipeline.whenRoom()
  }

  change(change: ConfigurationChange): Promise<void> {
    return this.#request(
      () => this.isLeader,
      (request) => ({ type: 'change', request, change }),
    )
  }

  transfer(to: ServerId | undefined): Promise<void> {
    return this.#request(
      () => this.#isInOffice,
      (request) => ({ type: 'transfer', request, to }),
    )
  }

  onLeadershipLost(listener: () => void | Promise<void>): void {
    this.#leadershipLostListeners.push(listener)
  }

  refusesUntil(closed: Promise<unknown>): void {
    this.#watchdog.refusesUntil(closed)
  }

  #request(leads: () => boolean, event: (request: number) => RaftEvent): Promise<void> {
    if (this.#stopped) return Promise.reject(shuttingDown())
    if (!leads()) return Promise.reject(new DqliteError('NOT_LEADER', 'server is not the leader'))
    this.#time.catchUp()
    this.#dueFlush() // begins the snapshot, if one is waited for
    const cleared = this.#proposer.clearWay()
    if (cleared !== undefined) return cleared.then(() => this.#request(leads, event))
    return this.#requests.ask(event, (asked) => this.#step(asked))
  }

  // -------------------------------------------------------------------------------------------- the loop

  #step(event: RaftEvent): Refusal | undefined {
    if (!this.#isRunning()) return 'notLeader'
    this.#time.catchUp()
    this.#proposer.appendIfDue()
    const refusal = this.#raft.step(event)
    this.#afterStep()
    return refusal
  }

  #count(ticks: number, now: number): void {
    for (let tick = 0; tick < ticks; tick++) this.#raft.step({ type: 'tick', now })
  }

  /** Alone in its turn as a rule: then it needs no other one for its Ready, which is mostly none. */
  #tick(ticks: number, now: number, late: Lateness): void {
    if (!this.#isRunning()) return
    // At a tick the core may take a log that is applied to its end for one that nobody waits for (decision 14).
    this.#pipeline.hurry(Infinity)
    this.#proposer.appendIfDue()
    if (late.lostTicks > 0) this.#raft.step({ type: 'stoodStill', ticks: late.lostTicks })
    for (const to of this.#sender!.heldUp.keys()) this.#raft.step({ type: 'sending', to })
    this.#count(ticks, now)
    this.#proposer.onTick(now)
    this.#snapshots.onTick(now)
    this.#intake.onTick()
    this.#pipeline.lookAtOldest()
    this.#noticeRole()
    this.#loopHolds.onTick(now, late.ms, this.#leading !== undefined)
    this.#sayUnfit('certificate', (this.#options.credentials?.validity ?? 'good') !== 'good')
    this.#watchDisk(now)
    this.#succession.ifUnfit(now, this.#isInOffice)
    if (this.#flushDue === undefined) this.#flush()
  }

  #sayUnfit(by: 'loop' | 'certificate', isSo: boolean): void {
    if (this.#unfitBy.has(by) === isSo) return
    if (isSo) this.#unfitBy.add(by)
    else this.#unfitBy.delete(by)
    this.#raft.step({ type: 'load', isBusy: this.#unfitBy.size > 0 })
  }

  /** Notices a change of role at once (nobody may act on an old one) and asks for a Ready at the end of the turn. */
  #afterStep(): void {
    this.#noticeRole()
    this.#dueFlush()
  }

  #noticeRole(): void {
    // The core of a node that has failed in this very step may still lead.
    if (this.#failure !== undefined) return
    const { state, term, conflictIndex } = this.#raft
    if (conflictIndex === undefined) this.#hasConflict = false
    else if (!this.#hasConflict) {
      this.#hasConflict = true
      if (this.#raft.decidesAlone) return this.#fail(otherCluster(this.#options.directory.dir))
      this.#options.onWarning(
        `a leader contradicts the committed entry ${conflictIndex}: it belongs to another cluster, has lost entries, runs on an older copy, or is an old ` +
          `member of one that was recovered. Stop this member, and copy ${this.#options.directory.dir}: that leader may overwrite it, by a snapshot or after a restart`,
      )
    }
    if (this.#isForgetful && this.#raft.forgotten === undefined) this.#remember()
    if (this.#leading !== undefined && (state !== 'leader' || term !== this.#leading.term)) {
      this.#loseLeadership()
      if (this.#dying !== undefined) return this.#fail(this.#dying)
    }
    this.#sender?.onRole(state, term)
    const begins = this.#leading === undefined && state === 'leader'
    if (begins) this.#leading = { term, shownIndex: this.#raft.lastIndex }
    if (this.#leading !== undefined) this.#disk.whileLeading(this.#raft)
    if (begins) this.#succession.onLeading()
    this.#succession.notice()
    this.following.notice()
    this.#permitReads()
  }

  #dueFlush(): void {
    this.#flushDue ??= setImmediate(() => {
      this.#flushDue = undefined
      this.#flush()
    })
  }

  /** The core has seen in a leader's message that entries are lost here. */
  #forget(bound: EntryId): void {
    this.#isForgetful = true
    this.#persister.noteLoss(bound)
    this.#options.onWarning(
      'this member is sent entries that it has committed as the only voter: its log is lost, or its id was used before. ' +
        `Until it has an entry of term ${bound.term} it does not campaign`,
    )
  }

  /** The core needs the bound no longer. Should the disk keep it all the same, the next start finds it met. */
  #remember(): void {
    this.#isForgetful = false
    this.#options.onWarning(`all that was lost has come back (up to entry ${this.#raft.lastPersisted})`)
    const { directory, onWarning } = this.#options
    this.#persister.after(() => directory.remembered().catch((error: unknown) => onWarning(String(error))))
  }

  #flush(): void {
    this.#time.catchUp()
    this.#applier.beginTurn()
    this.#proposer.appendIfDue()
    if (!this.#isRunning()) return
    this.#requests.askForConfirmation((event) => this.#raft.step(event))
    for (let ready = this.#takeReady(); ready !== undefined; ready = this.#takeReady()) {
      try {
        this.#handle(ready)
      } catch (error) {
        // The core gives a Ready once, and takes all of it for done.
        this.#fail(error)
      }
      if (this.#hasFailed()) return
    }
    if (this.#snapshots.isAwaited) this.#takeSnapshotIfDue()
    this.#time.review()
    // As a rule it is applied by now, but not what has to be read from the disk first.
    if (this.#leading !== undefined)
      this.#leading.shownIndex = Math.max(this.#leading.shownIndex, this.#raft.commitIndex)
    this.#permitReads()
    this.report.tellChanges()
  }

  /** With it a leader that has given up its vote may step down. */
  #takeReady(): Ready | undefined {
    const ready = this.#raft.ready()
    if (this.#leading !== undefined && this.#raft.state !== 'leader') this.#noticeRole()
    return ready
  }

  #hasFailed(): boolean {
    return this.#failure !== undefined
  }

  #handle(ready: Ready): void {
    if (!this.#isForgetful && this.#raft.forgotten !== undefined) this.#forget(this.#raft.forgotten)
    // Beside the disk write: a follower's copy counts even if ours is late (dissertation §10.2.1).
    this.#send(this.#persister.isSavingVote ? ready.messages.filter(leadsToNoVote) : ready.messages)
    // What a failed disk was to hold is promised to nobody.
    if (this.#dying === undefined) this.#persister.persist(ready)
    if (ready.committed.length > 0) this.#applier.apply(ready.committed)
    // Applied or not: these reads have seen what was acknowledged before they were asked, and now know it was by us.
    for (const { id } of ready.reads) this.#requests.confirmed(id, undefined)
    for (const outcome of ready.outcomes) this.#requests.answer(outcome)
  }

  #onAppended(entries: readonly Entry[], durationMs: number): void {
    const { index, term } = entries.at(-1)!
    this.report.onAppended(index, entries.length, durationMs)
    this.#step({ type: 'persisted', last: { index, term } })
  }

  #onAppendFailed(entries: readonly Entry[], error: unknown): void {
    if (this.#isLeavingOffice(error)) return
    this.#step({ type: 'persistFailed', first: entries[0]!.index })
    this.#flush()
    this.#fail(error)
  }

  // -------------------------------------------------------------------------------------------- the disk

  /** At every tick, and when there is no room any more, or some again. */
  #watchDisk(now: number): void {
    if (!this.#isRunning() || this.#dying !== undefined) return
    const failure = this.#options.pages?.look()
    if (failure !== undefined) return this.#leaveOffice(failure)
    const raft = this.#raft
    const { oldestCall, log } = this.#options.directory
    this.#disk.measureWait(now, raft, { oldestCall: oldestCall(), logWrites: log.writes })
    this.#disk.measureSnapshot(now, this.#snapshots.awaitedWork)
    const news = this.#disk.look(now, this.#leading === undefined ? undefined : raft)
    if (news !== undefined) this.#step({ type: 'disk', ...news })
    if (this.outOfRoom !== undefined) this.#pipeline.wakeRoomWaiters() // to be refused
    const refusal = this.#refusalForRoom
    if (refusal !== undefined) this.#requests.refuseBarriers(refusal)
    this.#succession.ifDiskIsBad(now)
    this.#succession.reviewWaitForHeir(now)
    this.#succession.ifTermIsNeeded(now)
    this.#takeSnapshotIfDue()
  }

  /** With no more to apply nobody else would ask. */
  #takeSnapshotIfDue(): void {
    if (this.#dying === undefined && !this.#isApplying) this.#snapshots.takeIfDue(this.#raft.lastApplied)
  }

  /** The databases may be further than `lastApplied` says, or half-way. */
  get #isApplying(): boolean {
    return this.#applier.isDraining || this.#raft.installingSnapshot !== undefined
  }

  /**
   * The disk has failed. True: a leader whose followers can go on without its disk first asks one of them to lead, so that
   * what is under way is committed and answered. It counts for nothing in that majority, and it writes nothing any more.
   */
  #isLeavingOffice(error: unknown): boolean {
    if (this.#dying !== undefined) return true
    if (!this.#isRunning() || !this.isLeader) return false
    const { heir } = this.#raft
    if (heir === undefined) return false
    this.#dying = diskFailure(error, this.#options.directory.dir)
    this.#options.onWarning(`leadership is handed over to server ${heir}: ${this.#dying.message}`)
    const end = (): void => this.#fail(this.#dying)
    this.transfer(heir).then(end, end)
    return true
  }

  #leaveOffice(error: unknown): void {
    if (!this.#isLeavingOffice(error)) this.#fail(error)
  }

  #fail(error: unknown): void {
    if (!this.#isRunning()) return
    const failure = error === this.#dying ? this.#dying! : diskFailure(error, this.#options.directory.dir)
    this.#failure = failure
    this.#time.stop()
    this.#succession.end()
    this.following.notice()
    this.#loseLeadership()
    this.report.tellEnd()
    this.#requests.fail(leadershipLost)
    this.#options.onFailure(failure)
  }

  // -------------------------------------------------------------------------------------------- messages

  #send(envelopes: readonly Envelope[]): void {
    if (envelopes.length > 0) this.#sender?.send(envelopes)
  }

  // -------------------------------------------------------------------------------------------- applying

  #onApplied(index: Index, bytes: number): void {
    this.#step({ type: 'applied', index })
    this.#snapshots.countApplied(bytes)
    this.report.onApplied(index, this.#pipeline.applied(index))
    if (this.#dying === undefined) this.#snapshots.takeIfDue(index)
  }

  /** Everything that depended on leading ends here; entries may yet be committed by the next leader. */
  #loseLeadership(): void {
    if (this.#leading === undefined) return
    const { term } = this.#leading
    this.#leading = undefined
    this.#permitReads()
    this.#pipeline.abandon(leadershipLost)
    this.#proposer.onLeadershipLost()
    this.#requests.failReads()
    // While those bytes arrive we count as a leader there (`onArriving`), and our votes would wait behind them.
    // Not so at a C member, which is silent while a message arrives. That may be why we step down: begun anew, it would never arrive.
    const mayLeadAgain = this.#isRunning() && this.#raft.term === term
    this.#sender?.dropBacklogs(term, mayLeadAgain ? 'all but C' : 'all')
    // Connections that saw the speculative view must be closed before it is dropped, and dropped before anything
    // of the next leader is applied (vfs constraints 14 and 15).
    const abandoning = Promise.all(this.#leadershipLostListeners.map(async (listener) => listener()))
      .then(() => this.#options.stateMachine.dropSpeculative())
      .catch((error: unknown) => this.#fail(error))
      .finally(() => {
        if (this.#abandoning === abandoning) this.#abandoning = undefined
      })
    this.#abandoning = abandoning
    this.refusesUntil(abandoning)
  }

  // -------------------------------------------------------------------------------------------- snapshots

  async #install(received: ReceivedSnapshot): Promise<void> {
    const { last } = received.description
    await this.#abandoning
    assert(this.#applier.isIdle, 'Raft hands out a snapshot when all before it is applied')
    this.#replay.forget()
    if (await this.#snapshots.install(received)) {
      this.report.counters.snapshotsInstalled += 1
      this.#step({ type: 'snapshotInstalled', last })
    } else {
      this.#watchDisk(this.#options.clock())
      this.#step({ type: 'snapshotFailed', last })
    }
  }
}

/**
 * Who cannot store a vote must neither ask for a pre-vote nor grant one. That would be won again and again, and the vote never; each
 * time the term rises, which puts off the campaigns of those who could win: for good, if their timeouts are longer.
 */
const leadsToNoVote = ({ message }: Envelope): boolean =>
  message.type !== 'requestVote' && !(message.type === 'requestVoteResult' && message.granted)

/** Two clusters would answer the same clients, and the logs of both begin alike: they must not be mixed. */
const otherCluster = (dir: string): DqliteError =>
  new DqliteError(
    'OTHER_CLUSTER',
    'this member is a cluster of its own, and another cluster takes it for one of its members. It takes no part any more; ' +
      `${dir} keeps what was written here. If it has only got the IP address that one of those had, give it another, and start it again. ` +
      'If this one had lost its directory, and founded a new cluster instead of joining, it ' +
      'needs an empty directory, a new id, and to join (`cluster`). If it was recovered, stop the old members and start it again: ' +
      'they need empty directories. Otherwise the other leader may have lost the end of its log, or run on an older copy: stop that one, ' +
      'keep this directory, and start this member again',
  )
