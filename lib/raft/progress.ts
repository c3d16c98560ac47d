/**
 * What a leader knows of one other server: how far its log is known to agree, what has been sent and not answered.
 * Arithmetic only; what to send, and what an answer means, is leader.ts.
 */
import assert from 'node:assert/strict'
import {
  featureBusy,
  featureDiskFull,
  featureDiskSlow,
  featureDiskStalled,
  featureForgetful,
  featureVoteSilence,
  toldStrays,
  type RaftOptions,
} from './core.js'
import { Sounding } from './sounding.js'
import type { Entry, Index, ServerId } from './types.js'

//                    success                       window full: wait
//   probe ─────────────────────────► replicate ◄──────┐
//   one message     ◄────────────────  next runs ahead│of the answers
//     ▲   │            rejection,     ────────────────┘
//     │   │ entries    unreachable
//     │   ▼ compacted
//   snapshot: only heartbeats until installed, refused, dropped, unreachable or timed out
export type ProgressState = 'probe' | 'replicate' | 'snapshot'

export class Progress {
  state: ProgressState = 'probe'
  /** Known to be equal to ours up to here, and on its disk. */
  matchIndex: Index = 0
  nextIndex: Index
  /** Highest index that any message of this leadership covered. No honest answer can exceed it. */
  sentIndex: Index = 0
  /** The commit index of the last message. */
  toldCommitIndex: Index = 0
  /** One of the majority that committed last, and so of the quickest: the next commit is likely to wait for it, too. */
  isNeeded = true

  /** Something arrived since the last check-quorum (raft-wire §6.3). */
  isActive = false
  /** The same in the period before; who has had no time to answer yet is not taken for silent. */
  wasActive = true
  /** Of its last answer, by `ticksSinceStart`. */
  answeredAtTick = -Infinity
  /** Since its last answer a message to it was lost, or it was found that nobody listens at its address. */
  mayBeGone = false
  /** Probes sent since its last answer: beyond the first they carry no entries. */
  unansweredProbes = 0
  /** A probe is under way: the next one waits for the answer or for the heartbeat. */
  isProbing = false
  /** What it covers: an answer that says less is not the answer to it. */
  probedIndex: Index = 0
  /** The first probe was from before an ambiguous entry, and none has been refused yet. */
  hasBegunEarly = false
  ticksSinceSend = 0
  isHeartbeatDue = false

  /** From its last result; 0 for C members. */
  features = 0

  /** Until it says otherwise. */
  get mayBeC(): boolean {
    return (this.features & featureVoteSilence) === 0
  }

  get hasFullDisk(): boolean {
    return (this.features & featureDiskFull) !== 0
  }

  /** Nothing that it says speaks against it as a leader. C members say nothing. */
  get hasGoodDisk(): boolean {
    return (this.features & (featureDiskFull | featureDiskSlow)) === 0
  }

  get isBusy(): boolean {
    return (this.features & featureBusy) !== 0
  }

  get hasStalledDisk(): boolean {
    return (this.features & featureDiskStalled) !== 0
  }

  get isForgetful(): boolean {
    return (this.features & featureForgetful) !== 0
  }

  /** Voters that reach it, and hear no leader. */
  get strays(): number {
    return toldStrays(this.features)
  }

  get isHeard(): boolean {
    return this.isActive || this.wasActive
  }

  /** Heard lately, and since then neither called unreachable nor probed. */
  get isReached(): boolean {
    return this.isHeard && this.unansweredProbes === 0
  }

  /** A member of ours that gets entries and can store them. */
  get isFollowing(): boolean {
    return this.state === 'replicate' && this.isReached && !this.mayBeC && this.hasGoodDisk && !this.isForgetful
  }

  /** It is not known to lack an entry up to here. */
  get mayHave(): Index {
    return this.state === 'probe' ? this.nextIndex - 1 : this.matchIndex
  }

  /** Of a C member, whose answers may speak of a stale tail until then (raft-wire §6.4, safety remark): see leader.ts. */
  holdsBarrier = false
  /** Being found out, by this question and the next one. `said`: its success since it has answered the first. */
  doubt: { readonly question: number; hasAnswered: boolean; said: Index | undefined } | undefined

  /**
   * A C member answers with all that it has stored, a stale tail included (raft-wire §6.4, safety remark). Our barrier cuts
   * such a tail, so once it is known to hold the barrier its word is good. Before, its word moves only what cannot commit
   * anything: its own match, up to what is committed or below the barrier.
   */
  get isBelieved(): boolean {
    return !this.mayBeC || this.holdsBarrier
  }

  snapshotIndex: Index = 0
  /** Where its log ends, by its last refusal since that snapshot was sent. */
  endAfterSnapshot: Index = 0
  ticksInSnapshot = 0
  /** Asked only behind that snapshot: who answers it has had all of it. */
  snapshotQuestion = 0
  /** Since it last took entries. */
  droppedSnapshots = 0

  /** The newest question it has answered. */
  confirmedQuestion = 0
  /** By our clock it grants no vote before this, not even after a restart. */
  silentUntil = -Infinity
  readonly sounding = new Sounding()

  // The messages with entries under way, oldest first, from #firstInflight on.
  #inflight: { readonly last: Index; readonly bytes: number }[] = []
  #inflightBytes = 0
  #firstInflight = 0
  #window = Infinity

  constructor(
    readonly id: ServerId,
    readonly address: string,
    nextIndex: Index,
  ) {
    this.nextIndex = nextIndex
  }

  /** May another message with entries leave? Fewer are under way after a refusal. */
  hasRoom({ inflightAppendsMax, inflightBytesMax = Infinity }: RaftOptions): boolean {
    const messages = this.#inflight.length - this.#firstInflight
    return messages < Math.min(inflightAppendsMax, this.#window) && this.#inflightBytes < inflightBytesMax
  }

  /**
   * A message of the pipeline was refused, so those behind it will be. Their refusals are still to come, and must not
   * each start a whole window again: begin with one message, and double with each that brings progress.
   */
  narrow(): void {
    this.#window = 1
  }

  becomeProbe(): void {
    this.state = 'probe'
    this.doubt = undefined
    this.nextIndex = this.matchIndex + 1
    this.probedIndex = this.matchIndex
    this.isProbing = false
    this.#clearInflight()
  }

  becomeReplicate(): void {
    this.state = 'replicate'
    this.droppedSnapshots = 0
    this.nextIndex = this.matchIndex + 1
    this.isProbing = false
    this.#clearInflight()
  }

  becomeSnapshot(index: Index, question: number): void {
    this.state = 'snapshot'
    this.doubt = undefined
    this.sounding.onSent(Infinity)
    this.snapshotIndex = index
    this.endAfterSnapshot = 0
    this.snapshotQuestion = question
    this.ticksInSnapshot = 0
    this.isProbing = false
    this.#clearInflight()
  }

  /** These have left in a pipeline: continue behind them without waiting. */
  sent(entries: readonly Entry[]): void {
    const bytes = entries.reduce((sum, { byteLength }) => sum + byteLength, 0)
    this.nextIndex += entries.length
    this.#inflight.push({ last: this.nextIndex - 1, bytes })
    this.#inflightBytes += bytes
    this.sounding.onSent(bytes)
  }

  /** It holds everything up to `index`. */
  matched(index: Index): void {
    if (index > this.matchIndex) {
      this.matchIndex = index
      this.#window *= 2
    }
    if (index >= this.nextIndex) this.nextIndex = index + 1
    while (this.#firstInflight < this.#inflight.length && this.#inflight[this.#firstInflight]!.last <= index)
      this.#inflightBytes -= this.#inflight[this.#firstInflight++]!.bytes
    if (this.#firstInflight === this.#inflight.length) this.#clearInflight()
    else if (this.#firstInflight >= 256) {
      this.#inflight = this.#inflight.slice(this.#firstInflight)
      this.#firstInflight = 0
    }
    assert(this.matchIndex < this.nextIndex)
  }

  /** A refused probe: try further down. It may have lost what it once acknowledged (raft-wire §6.4: C repairs so too). */
  backTo(nextIndex: Index): void {
    assert(nextIndex >= 1)
    this.nextIndex = nextIndex
    if (this.matchIndex >= nextIndex) this.matchIndex = nextIndex - 1
    // What covered more was refused.
    this.sentIndex = Math.min(this.sentIndex, nextIndex - 1)
    this.isProbing = false
  }

  #clearInflight(): void {
    if (this.#inflight.length > 0) this.#inflight = []
    this.#inflightBytes = 0
    this.#firstInflight = 0
  }
}
