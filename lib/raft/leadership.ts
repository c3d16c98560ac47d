/**
 * What a leader keeps while it leads, and forgets when it does no longer. What becomes of it is decided in leader.ts,
 * questions.ts, configuration-change.ts and handover.ts.
 */
import assert from 'node:assert/strict'
import { isVoter } from './configuration.js'
import type { Core } from './core.js'
import { Progress } from './progress.js'
import { voidLease } from './questions.js'
import type { Index, ServerId } from './types.js'

export interface Promotion {
  readonly request: number
  readonly id: ServerId
  round: number
  targetIndex: Index
  ticks: number
  /** Since it last answered. */
  silentTicks: number
  hasAnswered: boolean
  /** See the event `reserve`. */
  awaitsProposal: boolean
}

interface Transfer {
  readonly request: number
  readonly to: ServerId
  /** By who asked for it: no other one will do. */
  readonly isNamed: boolean
  isAsked: boolean
  /** Something to the target was lost since it was asked, maybe that. */
  mayBeUnheard: boolean
  ticks: number
}

interface Reads {
  waiting: number[]
  confirming: number[]
  /** The commit index when the running round began. */
  index: Index
  question: number
  ticksInRound: number
  isSendDue: boolean
}

export class Leadership {
  /** Every other server of the configuration, spares too. */
  readonly others = new Map<ServerId, Progress>()
  /** Once this is committed, everything before our term is (dissertation §3.6.2). */
  termStartIndex: Index = 0
  /** Of our first entry, which cuts a stale tail. The same, but for an only voter at its start: then it is still to come. */
  firstOwnIndex: Index = 0
  uncommittedBytes = 0
  /** The number of the last question. */
  question = 0
  /** Questions since the voters were last changed, by the clock before they left; the oldest first. */
  asked: { readonly question: number; readonly at: number }[] = []
  ticksSinceLeaseQuestion = 0
  isLeaseQuestionDue = true
  /** See `Raft.leaseUntil`. */
  leaseUntil = -Infinity
  /** A server was told to take over: it may do so whenever the message arrives. */
  hasAskedToTakeOver = false
  ticksSinceQuorumCheck = 0
  /** The commit index, taken every `lagTicksMax`: `due` so many `ticks` ago, `overdue` the time before. */
  lag = { due: 0, overdue: 0, ticks: 0 }
  /** A message may be due to somebody. */
  isSendDue = true
  /** Entries above it go only to those that are needed for a commit (`Progress.isNeeded`). */
  sharedIndex: Index = Infinity
  /** The uncommitted configuration entry that a request waits for. */
  change: { readonly request: number; readonly index: Index } | undefined
  promotion: Promotion | undefined
  transfer: Transfer | undefined
  /**
   * Decision 14: the end of our log when a member last began to say that it has lost entries, for it cannot have lost more; or the
   * end when a transfer began since. Who has not stored it is not counted on for a vote.
   */
  proofIndex: Index = 0
  /** Of the last barrier that a transfer has appended. */
  barrierIndex: Index = 0
  /** By the newest configuration. */
  hasVote = true
  readonly reads: Reads = { waiting: [], confirming: [], index: 0, question: 0, ticksInRound: 0, isSendDue: false }
  readonly matches: Index[] = []

  /** Everybody may have all entries. */
  share(): void {
    if (this.sharedIndex === Infinity) return
    this.sharedIndex = Infinity
    this.isSendDue = true
  }

  /** Dissertation §4.1: a leader uses a configuration as soon as it is in its log. */
  onConfiguration(core: Core): void {
    const { servers } = core.configuration
    this.hasVote = isVoter(core.configuration, core.id)
    for (const id of this.others.keys()) if (!servers.some((server) => server.id === id)) this.others.delete(id)
    for (const { id, address } of servers)
      if (id !== core.id && !this.others.has(id)) this.others.set(id, new Progress(id, address, core.log.lastIndex + 1))
    // The majority that committed last may be none any more.
    for (const progress of this.others.values()) progress.isNeeded = true
    this.isSendDue = true
    voidLease(core, this)
  }
}

export function leadershipOf(core: Core): Leadership {
  assert(core.leadership !== undefined)
  return core.leadership
}

export function hasCommittedInTerm(core: Core): boolean {
  return core.leadership !== undefined && core.commitIndex >= core.leadership.termStartIndex
}
