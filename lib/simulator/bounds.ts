/**
 * What a node keeps in memory for its clients, its peers and its history, held against the limits that docs/options.md gives.
 * Sees what the node says of itself in figures; what no figure tells is not seen here.
 */
import type { NodeMetrics } from '../codec/node-metrics.js'
import type { NodeLimits } from '../options.js'
import { check } from './watch.js'

/** More than any transaction of the simulated clients has. */
export const transactionBytesMax = 256 * 1024
const pageBytes = 4096

/** At any moment. `sockets`: connections of others to this node that are open. */
export function checkBounds(name: string, metrics: NodeMetrics, limits: NodeLimits, sockets: number): void {
  const { uncommitted, writersQueued, sendQueueBytes, connections, databases, followers } = metrics
  const below = (what: string, value: number, limit: number): void =>
    check(value <= limit, () => `${name} has ${value} ${what}; the limit is ${limit}`)
  // The last one in may be large.
  below('uncommitted bytes', uncommitted.bytes, limits.pipelineBytesMax + databases.length * transactionBytesMax)
  below('writers waiting', writersQueued, limits.writersQueuedMax * databases.length)
  // The largest message does not count.
  const queueBytesMax = limits.sendQueueBytesMax + limits.appendBytesMax + transactionBytesMax
  below('bytes waiting for peers', sendQueueBytes, queueBytesMax * Math.max(1, followers.length))
  below('clients', connections, sockets)
}

/** When nobody asks for anything any more. */
export function checkIdle(
  name: string,
  { uncommitted, writersQueued, databases }: NodeMetrics,
  limits: NodeLimits,
): void {
  check(
    uncommitted.entries === 0 && uncommitted.bytes === 0 && writersQueued === 0,
    () => `${name} is idle, and has ${uncommitted.entries} uncommitted entries and ${writersQueued} writers waiting`,
  )
  for (const { name: database, walFrames } of databases) {
    const framesMax = 16 * limits.checkpointFrames + transactionBytesMax / pageBytes
    check(walFrames <= framesMax, () => `${name} is idle, and ${database} has ${walFrames} frames in its WAL`)
  }
}
