/**
 * What a node keeps in memory for its clients, its peers and its history, held against the limits that docs/options.md gives.
 * Sees what the node says of itself in figures; what no figure tells is not seen here.
 */
import type { NodeMetrics } from '../codec/node-metrics.js'
import type { MeasuredParts } from '../node/metrics.js'
import type { NodeLimits } from '../options.js'
import { check, Violation } from './watch.js'

/** More than any transaction of the simulated clients has. */
export const transactionBytesMax = 256 * 1024
const pageBytes = 4096

/** After every event of a node. `sockets`: those of its process that are open. */
export function checkBounds(name: string, parts: MeasuredParts, sockets: number): void {
  const { limits, driver, executor, transport, gateways } = parts
  // The last one in may be large.
  below(name, 'uncommitted bytes', driver.report.uncommitted.bytes, limits.pipelineBytesMax + transactionBytesMax)
  below(name, 'writers waiting', executor.writersQueued, limits.writersQueuedMax)
  // The largest message does not count.
  const queueBytesMax = limits.sendQueueBytesMax + limits.appendBytesMax + transactionBytesMax
  // A leader has a queue for each follower. Who these are is dear to ask after every event.
  const queues = transport.queuedBytes > queueBytesMax ? Math.max(1, driver.report.followers().length) : 1
  below(name, 'bytes waiting for peers', transport.queuedBytes, queueBytesMax * queues)
  below(name, 'clients', gateways.connections, sockets)
}

function below(name: string, what: string, value: number, limit: number): void {
  if (value > limit) throw new Violation(`${name} has ${value} ${what}; the limit is ${limit}`)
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
