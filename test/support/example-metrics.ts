/** Metrics of a node that has just started, for tests of what is made of them. */
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { DurationCounter } from '../../lib/node/metrics.js'

const durations = new DurationCounter().read()
export const exampleMetrics: NodeMetrics = {
  id: '18446744073709551615',
  address: '127.0.0.1:9001',
  role: undefined,
  state: 'follower',
  term: 1,
  commitIndex: 2,
  lastIndex: 3,
  lastTerm: 1,
  lastApplied: 2,
  lastPersisted: 3,
  isCatchingUp: false,
  disk: 'good',
  leader: undefined,
  unreached: [],
  leaderChanges: 0,
  uptimeMs: 1,
  processBytes: 1,
  transactions: 0,
  commitDurations: durations,
  appendDurations: durations,
  log: { entries: 3, bytes: 100 },
  snapshot: { index: 0, bytes: 0 },
  snapshotsTaken: 0,
  snapshotsInstalled: 0,
  slowStatements: 0,
  connections: 0,
  writersQueued: 0,
  uncommitted: { entries: 0, bytes: 0 },
  sendQueueBytes: 0,
  requestBytesMax: 65_536,
  databases: [{ name: 'app', bytes: 4096, walFrames: 0, connections: 0 }],
  followers: [],
}
