/**
 * When the transactions that a leader has gathered enter Raft's log: they may wait for company (decision 8) and for room (decision
 * 43), but have their indexes already, which nothing else may take. Does not know when Raft is stepped, nor how room is made.
 */
import assert from 'node:assert/strict'
import { DqliteError } from '../errors.js'
import type { NodeLimits } from '../options.js'
import type { Raft } from '../raft/raft.js'
import { Company } from './company.js'
import type { DiskHealth } from './disk-health.js'
import { LoopLoad, type LoopLoadOptions } from './loop-load.js'
import type { Pipeline } from './pipeline.js'
import type { SnapshotKeeper } from './snapshot-keeper.js'
import { Standstill } from './standstill.js'
import type { StateMachine } from './state-machine.js'
import type { Thrift } from './thrift.js'

/** Changes and transfers behind a write without room, also of clients that have left; more are told BUSY. */
const waitingRequestsMax = 16
/** Below this share of the time an entry more costs nobody anything; a single writer keeps a loop at work for half of it. */
const busyWorkShare = 0.6

export interface ProposerOptions extends LoopLoadOptions {
  readonly raft: Omit<Raft, 'ready'>
  readonly pipeline: Pipeline
  readonly snapshots: Pick<SnapshotKeeper, 'admits' | 'awaitedWork'>
  readonly disk: Pick<DiskHealth, 'isStalled'>
  readonly stateMachine: Pick<StateMachine, 'captured'>
  readonly thrift: Pick<Thrift, 'mayWait'>
  readonly limits: Pick<NodeLimits, 'heartbeatMs' | 'electionTimeoutMs' | 'groupCommitDelayMsMax'>
  readonly hasDiskFailed: () => boolean
  /** `appendIfDue` would append now, although nothing has happened. */
  readonly onDue: () => void
  readonly onFailure: (error: unknown) => void
}

export class Proposer {
  readonly #options: ProposerOptions
  readonly #load: LoopLoad
  /** Between the last two ticks. */
  #isLoopBusy = false
  readonly #company: Company
  /** Those that have to come before room can be made. */
  readonly #commits: Standstill
  #giveWayAtMs = Infinity
  /** Of `clearWay`. */
  readonly #waiting: (() => void)[] = []

  constructor(options: ProposerOptions) {
    this.#options = options
    const { pipeline, limits, clock, loopIdleMs } = options
    this.#load = new LoopLoad(options)
    this.#company = new Company({
      delayMsMax: limits.groupCommitDelayMsMax,
      clock,
      loopIdleMs,
      onDue: () => {
        pipeline.forgetAbsentWriters()
        options.onDue()
      },
    })
    this.#commits = new Standstill(limits.heartbeatMs)
  }

  onTick(nowMs: number): void {
    const { raft, pipeline, snapshots } = this.#options
    this.#isLoopBusy = this.#load.take().workShare > busyWorkShare
    this.#commits.look(nowMs, pipeline.isHeldBack && snapshots.awaitedWork === undefined ? raft.commitIndex : undefined)
  }

  /** From then on nothing waits behind a write without room: a stop has only so much time for its handover. */
  giveWayAt(ms: number): void {
    this.#giveWayAtMs = ms
  }

  onLeadershipLost(): void {
    this.#company.end()
    this.#release()
  }

  /**
   * Before a change of the members or a transfer, which come behind what is gathered. `undefined`: that is in the log. Else ask again
   * when the promise is resolved. To refuse it instead would starve it: a writer would be first each time.
   */
  clearWay(): Promise<void> | undefined {
    this.appendIfDue(true)
    if (!this.#options.pipeline.isHeldBack) return undefined
    if (this.#waiting.length >= waitingRequestsMax) return Promise.reject(makingRoom())
    return new Promise((resolve) => this.#waiting.push(resolve))
  }

  /** Before each step of Raft. */
  appendIfDue(isAsked = false): void {
    const { raft, pipeline, snapshots } = this.#options
    const { wantedBytes } = pipeline
    if (wantedBytes === 0) return
    // Whoever is promoted may get an entry at any step.
    const isInTheWay = isAsked || this.#waiting.length > 0 || raft.isPromoting
    if (!isInTheWay && this.#isGathering) return
    const isAdmitted = snapshots.admits(wantedBytes, raft.unappliedBytes)
    const isDue = isAdmitted || (isInTheWay && this.#mustGiveWay)
    if (isDue) this.#release() // before the writers, who would be in their way again
    pipeline.onAdmission(isAdmitted)
    if (isDue) this.#append()
    else if (pipeline.isHeldBack && raft.isPromoting) raft.step({ type: 'reserve' })
  }

  /** Also where no room is going to be made: other members, or another leader, may be the only way out. */
  get #mustGiveWay(): boolean {
    const { disk, limits, clock, hasDiskFailed } = this.#options
    if (clock() >= this.#giveWayAtMs) return true
    return hasDiskFailed() || disk.isStalled || this.#commits.ms >= limits.electionTimeoutMs
  }

  #release(): void {
    while (this.#waiting.length > 0) this.#waiting.shift()!()
  }

  /**
   * However little is in an entry, it wakes the threads of all members and costs each disk a write. So transactions wait for
   * others while an earlier entry is under way, before which theirs cannot be committed, if our disk is still busy with that
   * one or the loop has little time to spare. Else they leave at once: to wait for the network, too, would be half of the
   * throughput of few writers. A loop with little time also waits for the last of several writers (decision 48).
   */
  get #isGathering(): boolean {
    const { raft, pipeline } = this.#options
    if (this.#isLoopBusy && pipeline.lacksWriters && this.#company.mayWait(pipeline.commitMs)) return true
    const isBusy = this.#isLoopBusy || raft.lastPersisted < raft.lastIndex
    return isBusy && pipeline.hasTimeForCompany
  }

  #append(): void {
    const { raft, pipeline, stateMachine, thrift, onFailure } = this.#options
    this.#company.end()
    const gathered = pipeline.takeGathered()
    if (gathered.length === 0) return
    try {
      assert(gathered[0]!.index === raft.lastIndex + 1, 'something else took the place of a transaction in the log')
      const entries = gathered.map(({ database, transactions }) => {
        const data = database.takeCaptured(transactions)
        assert(data !== undefined, 'a transaction was announced that is not captured')
        return { type: 'command', data } as const
      })
      const isThrifty = thrift.mayWait(entries.reduce((bytes, { data }) => bytes + data.length, 0))
      assert(raft.step({ type: 'propose', entries, isThrifty }) === undefined, 'a leader with room appends')
      for (const { index, database, transactions } of gathered) stateMachine.captured(index, database, transactions)
    } catch (error) {
      onFailure(error)
    }
  }
}

const makingRoom = (): DqliteError =>
  new DqliteError('BUSY', 'the leader has to make room for a write first; try again, or free some on its disk')
