/**
 * A node's limits in the terms of the Raft core, which counts ticks. Does not know what is done with them.
 */
import type { NodeLimits } from '../options.js'
import type { RaftOptions } from '../raft/raft.js'
import { configurationBytesMax } from '../raft/types.js'

/** Five ticks a heartbeat: timeouts are noticed a fifth of a heartbeat late at most (C dqlite: a whole one). */
export const ticksPerHeartbeat = 5

/** How much faster than ours another member's clock may run before its promises are no basis for a lease. */
const clockDriftMax = 0.1

/** Longer than others wait with the default timing. No longer: after a fault that met all members, all may be resting. */
const restMsMax = 12_000

/** A read at a follower waits for as long as that lags; beyond this, and a heartbeat, others are asked (decision 29). */
const lagMsMax = 500

/** Five small commits a second. With less to a majority, and more to send, a leader makes way (decision 38). */
const linkBytesPerMsMin = 40

/** Room for a configuration and for barriers beside the transactions that are under way. */
const besideBytesMax = configurationBytesMax + 64 * 1024

export const tickMsOf = (limits: NodeLimits): number => Math.max(1, Math.floor(limits.heartbeatMs / ticksPerHeartbeat))

/** A writer that was let in just below the limit may bring a whole transaction. */
export const uncommittedBytesMaxOf = (limits: NodeLimits): number =>
  limits.pipelineBytesMax + limits.transactionBytesMax

export function raftOptionsOf(limits: NodeLimits): Omit<RaftOptions, 'id' | 'random'> {
  const tickMs = tickMsOf(limits)
  const ticks = (ms: number): number => Math.max(1, Math.ceil(ms / tickMs))
  return {
    electionTimeoutTicks: ticks(limits.electionTimeoutMs),
    heartbeatTicks: ticks(limits.heartbeatMs),
    installSnapshotTimeoutTicks: ticks(limits.installSnapshotTimeoutMs),
    maxCatchUpRounds: limits.catchUpRoundsMax,
    catchUpRoundTimeoutTicks: ticks(limits.catchUpRoundTimeoutMs),
    appendEntriesMax: limits.appendEntriesMax,
    appendBytesMax: limits.appendBytesMax,
    inflightAppendsMax: limits.inflightAppendsMax,
    // What the queue drops leaves a hole, behind which everything is sent in vain.
    inflightBytesMax: limits.sendQueueBytesMax / 2,
    // The driver asks writers to wait at the limit (pipelineFull); a commit that is under way must not be refused.
    pipelineEntriesMax: Number.MAX_SAFE_INTEGER,
    // Finite all the same: a follower bounds by it what waits for its disk. `propose` stays below.
    pipelineBytesMax: uncommittedBytesMaxOf(limits) + besideBytesMax,
    logCacheBytesMax: limits.logCacheBytesMax,
    // Less than a pipeline, which has room for the largest transaction: a replay always reaches it. Not nothing: a disk that reads no
    // faster than the leader writes would never come to the end.
    replayCacheBytesMax: uncommittedBytesMaxOf(limits) / 8,
    committedBytesMax: limits.committedBytesMax,
    restTicksMax: ticks(restMsMax),
    lagTicksMax: ticks(Math.max(lagMsMax, limits.heartbeatMs)),
    link: {
      // Well below the time to which the pipeline holds its commits, or a narrow link would never be seen to be full.
      roundTripTicksMax: ticks(Math.max(limits.electionTimeoutMs / 2, limits.pipelineMsMax / 4)),
      bytesPerTickMin: linkBytesPerMsMin * tickMs,
    },
    lease: { tickLength: tickMs, fraction: 1 - clockDriftMax },
  }
}
