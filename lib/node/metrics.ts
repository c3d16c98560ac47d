/**
 * A node in figures: what its parts count while they work, put together with what can be looked up when somebody asks. Costs
 * the parts an addition where they work. What the figures mean is in codec/node-metrics.ts.
 */
import type { Durations, NodeMetrics } from '../codec/node-metrics.js'
import { pageBytes } from '../engine/database.js'
import type { Engine } from '../engine/engine.js'
import type { Credentials } from '../network/credentials.js'
import type { Transport } from '../network/transport.js'
import { requestBytesMaxOf, type NodeLimits } from '../options.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { Executor } from './executor.js'
import type { Gateways } from './gateways.js'
import type { RaftDriver } from './raft-driver.js'
import type { Reporter } from './reporter.js'

const bucketsMs = [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000] as const

export class DurationCounter {
  readonly #counts = new Float64Array(bucketsMs.length)
  #count = 0
  #sumMs = 0

  /** `times` things took so long together. */
  add(durationMs: number, times = 1): void {
    this.#count += times
    this.#sumMs += durationMs * times
    for (let i = 0; i < bucketsMs.length; i++)
      if (durationMs <= bucketsMs[i]!) {
        this.#counts[i]! += times
        return
      }
  }

  read(): Durations {
    let count = 0
    const buckets = bucketsMs.map((upToMs, i) => ({ upToMs, count: (count += this.#counts[i]!) }))
    return { count: this.#count, sumMs: this.#sumMs, buckets }
  }
}

/** What the driver counts. */
export class RaftCounters {
  leaderChanges = 0
  transactions = 0
  snapshotsTaken = 0
  snapshotsInstalled = 0
  readonly commitDurations = new DurationCounter()
  readonly appendDurations = new DurationCounter()
}

const statementsMax = 20

export interface MeasuredParts {
  readonly reporter: Reporter
  readonly startedMs: number
  readonly limits: NodeLimits
  readonly directory: OpenedDirectory
  readonly engine: Engine
  readonly driver: RaftDriver
  readonly executor: Executor
  readonly transport: Transport
  readonly gateways: Gateways
  readonly credentials: Credentials | undefined
}

/** The system is asked through a file, which a process without a free descriptor cannot open. */
function processBytes(): number {
  try {
    return process.memoryUsage.rss()
  } catch {
    return 0
  }
}

export function readMetrics(parts: MeasuredParts, withStatements: boolean): NodeMetrics {
  const { reporter, directory, engine, driver, executor, transport, gateways } = parts
  const { counters, checksum, divergedAt } = driver.report
  const { servers } = driver.configuration()
  const { leader } = driver.report
  return {
    ...reporter.node,
    role: servers.find((server) => server.id === driver.id)?.role,
    ...driver.report.status,
    leader: leader && { id: String(leader.id), address: leader.address },
    unreached: transport.unreached.filter((peer) => servers.some(({ id }) => id === peer)).map(String),
    electionTimeoutMs: parts.limits.electionTimeoutMs,
    leaderChanges: counters.leaderChanges,
    uptimeMs: Math.round(performance.now() - parts.startedMs),
    processBytes: processBytes(),
    transactions: counters.transactions,
    commitDurations: counters.commitDurations.read(),
    appendDurations: counters.appendDurations.read(),
    log: { entries: directory.log.entries, bytes: directory.log.bytes },
    snapshot: { index: directory.snapshots.newest?.last.index ?? 0, bytes: directory.snapshots.newestBytes },
    snapshotsTaken: counters.snapshotsTaken,
    snapshotsInstalled: counters.snapshotsInstalled,
    slowStatements: reporter.slowStatements,
    connections: gateways.connections,
    writersQueued: executor.writersQueued,
    ...(directory.cluster.name !== undefined && { cluster: directory.cluster.name }),
    diskWaitMs: driver.report.diskWaitMs,
    ...(driver.report.conflictIndex !== undefined && { conflictIndex: driver.report.conflictIndex }),
    ...(checksum !== undefined && { checksum }),
    ...(divergedAt !== undefined && { divergedAt }),
    ...(parts.credentials && { certificate: parts.credentials.time }),
    uncommitted: driver.report.uncommitted,
    sendQueueBytes: transport.queuedBytes,
    requestBytesMax: requestBytesMaxOf(parts.limits),
    databases: engine.databases().map(({ name, livePages, pagesOnDisk, walFrames, connections }) => ({
      name,
      bytes: (livePages - pagesOnDisk) * pageBytes,
      ...(pagesOnDisk > 0 && { diskBytes: pagesOnDisk * pageBytes }),
      walFrames,
      connections,
    })),
    ...(withStatements && {
      statements: engine.heaviestStatements(statementsMax).map((statement) => ({
        ...statement,
        sql: reporter.withoutValues(statement.sql, statement.database),
      })),
    }),
    followers: driver.report.followers().map((follower) => ({ ...follower, id: String(follower.id) })),
  }
}
