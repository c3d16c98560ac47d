/**
 * When the transactions that a leader has gathered enter Raft's log: they may wait for company (decision 8) and for room (decision
 * 43), but have their indexes already, which nothing else may take. Does not know when Raft is stepped, nor how room is made.
 */
import assert from 'node:assert/strict'
import type { Raft } from '../raft/raft.js'
import type { Pipeline } from './pipeline.js'
import type { SnapshotKeeper } from './snapshot-keeper.js'
import type { StateMachine } from './state-machine.js'
import type { Thrift } from './thrift.js'

export interface ProposerOptions {
  readonly raft: Omit<Raft, 'ready'>
  readonly pipeline: Pipeline
  readonly snapshots: Pick<SnapshotKeeper, 'admits'>
  readonly stateMachine: Pick<StateMachine, 'captured'>
  readonly thrift: Pick<Thrift, 'mayWait'>
  readonly isLoopBusy: () => boolean
  readonly onFailure: (error: unknown) => void
}

export class Proposer {
  readonly #options: ProposerOptions
  /** At the last tick. */
  #isLoopBusy = false

  constructor(options: ProposerOptions) {
    this.#options = options
  }

  onTick(): void {
    this.#isLoopBusy = this.#options.isLoopBusy()
  }

  /** Before each step of Raft. `isUrgent`: that one is to give something else a place in the log. */
  appendIfDue(isUrgent = false): void {
    const { raft, pipeline, snapshots } = this.#options
    const { wantedBytes } = pipeline
    if (wantedBytes === 0) return
    // Whoever is promoted may get an entry at any step.
    const mayWait = !isUrgent && !raft.isPromoting
    if (mayWait && this.#isGathering) return
    pipeline.onAdmission(snapshots.admits(wantedBytes, raft.unappliedBytes))
    if (!mayWait || !pipeline.isHeldBack) this.#append()
  }

  /**
   * However little is in an entry, it wakes the threads of all members and costs each disk a write. So transactions wait for
   * others while an earlier entry is under way, before which theirs cannot be committed, if our disk is still busy with that
   * one or the loop has little time to spare. Else they leave at once: to wait for the network, too, would be half of the
   * throughput of few writers.
   */
  get #isGathering(): boolean {
    const { raft, pipeline } = this.#options
    const isBusy = this.#isLoopBusy || raft.lastPersisted < raft.lastIndex
    return isBusy && pipeline.hasTimeForCompany
  }

  #append(): void {
    const { raft, pipeline, stateMachine, thrift, onFailure } = this.#options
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
