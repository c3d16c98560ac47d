/**
 * What a member says of its part in Raft: its status to who asks, events to who listens, and counts. Looks at the core, and
 * is told by the driver what has happened; steps nothing and decides nothing.
 */
import { nodeChannels, type NodeName } from '../channels.js'
import type { FollowerMetrics, RaftStatus } from '../codec/node-metrics.js'
import { findServer } from '../raft/configuration.js'
import type { Raft } from '../raft/raft.js'
import type { Configuration, Index, RaftState, ServerId, Term } from '../raft/types.js'
import type { DiskHealth } from './disk-health.js'
import { RaftCounters } from './metrics.js'
import type { CapturedEntry, Pipeline } from './pipeline.js'
import type { Replicator } from './replicator.js'
import { Setbacks } from './setbacks.js'
import type { StateMachine } from './state-machine.js'
import type { TakenSnapshot } from './snapshot-keeper.js'

/** What changes while a node runs, as the node sees it. Told in a turn of its own. */
export type NodeEvent =
  | {
      readonly type: 'leader'
      readonly term: Term
      readonly leader: { readonly id: ServerId; readonly address: string } | undefined
    }
  /** The configuration, committed or not, as Raft uses it. */
  | { readonly type: 'configuration'; readonly servers: Configuration['servers'] }
  | { readonly type: 'snapshot'; readonly index: Index; readonly contentBytes: number; readonly durationMs: number }

export interface RaftReportOptions {
  readonly id: ServerId
  readonly node: NodeName
  readonly raft: Omit<Raft, 'step' | 'ready'>
  readonly disk: Pick<DiskHealth, 'state' | 'waitMs' | 'isStalled'>
  readonly pipeline: Pick<Pipeline, 'entries' | 'bytes'>
  /** Else the core is told nothing any more, and stays what it was, a leader too. */
  readonly isRunning: () => boolean
  readonly hasDiskFailed: () => boolean
  readonly stateMachine: Pick<StateMachine, 'checksum' | 'divergedAt'>
  readonly isApplying: () => boolean
  readonly breaksOf: (id: ServerId) => number
  readonly leader: Replicator['leader']
  readonly onEvent: (event: NodeEvent) => void
}

export class RaftReport {
  readonly counters = new RaftCounters()
  readonly #options: RaftReportOptions
  readonly #raft: RaftReportOptions['raft']
  readonly #setbacks = new Setbacks()
  /** What was told last. */
  #toldLeader: ServerId | undefined
  #toldTerm: Term = 0
  #toldState: RaftState | undefined
  #toldConfiguration: Configuration | undefined

  constructor(options: RaftReportOptions) {
    this.#options = options
    this.#raft = options.raft
  }

  get lastPersistedTerm(): Term {
    return this.#raft.termAt(this.#raft.lastPersisted) ?? 0
  }

  get status(): RaftStatus {
    const { term, commitIndex, lastIndex, lastApplied, lastPersisted, forgotten } = this.#raft
    const state = this.#options.isRunning() ? this.#raft.state : 'follower'
    const isCatchingUp = forgotten !== undefined
    const lastTerm = this.#raft.termAt(lastIndex) ?? 0
    const disk = this.#options.hasDiskFailed() ? 'failed' : this.#options.disk.state
    return { state, term, commitIndex, lastIndex, lastTerm, lastApplied, lastPersisted, isCatchingUp, disk }
  }

  /** One that has stopped knows none: it would hide that the others have none. */
  get leader(): ReturnType<RaftReportOptions['leader']> {
    return this.#options.isRunning() ? this.#options.leader() : undefined
  }

  get conflictIndex(): Index | undefined {
    return this.#raft.conflictIndex
  }

  /** Only of the state at `lastApplied`. */
  get checksum(): string | undefined {
    const { stateMachine, isRunning, isApplying } = this.#options
    return isRunning() && !isApplying() ? stateMachine.checksum : undefined
  }

  get divergedAt(): Index | undefined {
    return this.#options.stateMachine.divergedAt
  }

  get diskWaitMs(): number {
    return this.#options.disk.waitMs
  }

  /** Captured and not yet committed. */
  get uncommitted(): { readonly entries: number; readonly bytes: number } {
    const { entries, bytes } = this.#options.pipeline
    return { entries, bytes }
  }

  /** The other members, as a leader knows them; else none. */
  followers(): (Omit<FollowerMetrics, 'id'> & { readonly id: ServerId })[] {
    if (!this.#options.isRunning()) return []
    const { lastIndex, configuration } = this.#raft
    const progress = new Map(this.#raft.progress().map((each) => [each.id, each]))
    return configuration.servers.flatMap(({ id, address, role }) => {
      const known = progress.get(id)
      if (known === undefined) return []
      const { matchIndex, state, isHeard } = known
      const lag = matchIndex === 0 ? {} : { lagEntries: lastIndex - matchIndex }
      return [{ id, address, role, ...lag, state, isHeard }]
    })
  }

  /** Of a leader: members with a role that keep coming back, and store nothing. Counts from the first time that it is asked. */
  stuck(): ServerId[] {
    const { term, commitIndex, configuration } = this.#raft
    const laggards = this.#raft
      .progress()
      .filter(({ id, matchIndex }) => matchIndex < commitIndex && findServer(configuration, id)?.role !== 'spare')
      .map(({ id, matchIndex }) => ({ id, matchIndex, breaks: this.#options.breaksOf(id) }))
    return this.#setbacks.look(term, laggards)
  }

  /** As a leader was told: that of another voter is full, or that of anybody with a role has stalled. */
  get isSomeDiskBad(): boolean {
    if (!this.#options.isRunning()) return false
    const { configuration } = this.#raft
    return this.#raft.progress().some(({ id, hasFullDisk, hasStalledDisk }) => {
      const role = findServer(configuration, id)?.role
      return (hasFullDisk && role === 'voter') || (hasStalledDisk && role !== 'spare')
    })
  }

  /** As a leader was told last. */
  isBusy(member: ServerId): boolean {
    return this.#raft.progress().some(({ id, isBusy }) => id === member && isBusy)
  }

  /** Our own disk, or that of another member as a leader was told last. */
  hasStalled(member: ServerId): boolean {
    if (member === this.#options.id) return this.#options.disk.isStalled
    return this.#raft.progress().some(({ id, hasStalledDisk }) => id === member && hasStalledDisk)
  }

  // -------------------------------------------------------------------------------------------- from the driver

  onAppended(index: Index, entries: number, durationMs: number): void {
    this.counters.appendDurations.add(durationMs)
    if (nodeChannels.append.hasSubscribers)
      nodeChannels.append.publish({ node: this.#options.node, index, entries, durationMs })
  }

  onApplied(index: Index, committed: readonly CapturedEntry[]): void {
    this.#countCommitted(committed)
    if (nodeChannels.commit.hasSubscribers) nodeChannels.commit.publish({ node: this.#options.node, index })
  }

  #countCommitted(entries: readonly CapturedEntry[]): void {
    if (entries.length === 0) return
    const nowMs = performance.now()
    for (const { transactions, capturedMs } of entries) {
      this.counters.transactions += transactions
      this.counters.commitDurations.add(nowMs - capturedMs, transactions)
    }
  }

  onSnapshotTaken({ snapshot, contentBytes, durationMs }: TakenSnapshot): void {
    this.counters.snapshotsTaken += 1
    this.#tell({ type: 'snapshot', index: snapshot.last.index, contentBytes, durationMs })
  }

  /** At the end of each turn. */
  tellChanges(): void {
    const { state, term, hasLeader } = this.#raft
    // A known leader does not change within a term, but for our own losing it: most turns ask no further.
    const isOld = hasLeader && this.#toldLeader !== undefined && term === this.#toldTerm && state === this.#toldState
    if (!isOld) {
      this.#toldTerm = term
      this.#toldState = state
      const leader = this.#options.leader()
      if (leader?.id !== this.#toldLeader) {
        this.#toldLeader = leader?.id
        if (leader !== undefined) this.counters.leaderChanges += 1
        this.#tell({ type: 'leader', term, leader: leader && { ...leader } })
      }
    }
    const { configuration } = this.#raft
    if (configuration !== this.#toldConfiguration) {
      this.#toldConfiguration = configuration
      this.#tell({ type: 'configuration', servers: configuration.servers.map((server) => ({ ...server })) })
    }
  }

  /** It has stopped or failed, and no turn follows. Who was told that it leads would go on believing that. */
  tellEnd(): void {
    if (this.#toldLeader !== this.#options.id) return
    this.#toldLeader = undefined
    this.#tell({ type: 'leader', term: this.#raft.term, leader: undefined })
  }

  /** Whoever listens may call us, and change what it gets. */
  #tell(event: NodeEvent): void {
    setImmediate(() => this.#options.onEvent(event))
  }
}
