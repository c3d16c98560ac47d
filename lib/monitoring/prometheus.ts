/**
 * A node's metrics for Prometheus, through its own client: the entry point `dqlite/metrics`. Knows names, units and help texts as
 * Prometheus wants them. Asks the node when it is scraped, and otherwise costs nothing.
 *
 * @module dqlite/metrics
 */
import { Counter, Gauge, Histogram, register as defaultRegistry, type Registry } from '@prometheus-io/client'
import type { Durations, NodeMetrics } from '../codec/node-metrics.js'
import { DqliteError } from '../errors.js'

/** A `Node`; of an `App` it is `app.node`. */
export interface Measured {
  metrics(options?: { readonly statements?: boolean }): NodeMetrics
}

interface Sample {
  readonly value: number
  readonly labels?: Readonly<Record<string, string>>
}

interface Series {
  readonly type: 'gauge' | 'counter'
  readonly help: string
  readonly labels?: readonly string[]
  readonly read: (metrics: NodeMetrics) => number | readonly Sample[]
}

const gauge = (help: string, read: (metrics: NodeMetrics) => number): Series => ({ type: 'gauge', help, read })
const counter = (help: string, read: (metrics: NodeMetrics) => number): Series => ({ type: 'counter', help, read })
const gauges = (
  help: string,
  labels: readonly string[],
  read: (metrics: NodeMetrics) => readonly Sample[],
): Series => ({
  type: 'gauge',
  help,
  labels,
  read,
})

/** 1 for what is, 0 for what could be. */
const oneOf = (label: string, all: readonly string[], is: string | undefined): Sample[] =>
  all.map((each) => ({ value: Number(each === is), labels: { [label]: each } }))

const ofDatabases =
  (value: (database: NodeMetrics['databases'][number]) => number) =>
  ({ databases }: NodeMetrics): Sample[] =>
    databases.map((database) => ({ value: value(database), labels: { database: database.name } }))

const ofFollowers =
  (valueOf: (follower: NodeMetrics['followers'][number]) => number | undefined) =>
  ({ followers }: NodeMetrics): Sample[] =>
    followers.flatMap((follower) => {
      const value = valueOf(follower)
      const { id, address, role } = follower
      return value === undefined ? [] : [{ value, labels: { id, address, role } }]
    })
const followerLabels = ['id', 'address', 'role']

/** Base units, and `_total` for what only grows. */
const series: Readonly<Record<string, Series>> = {
  dqlite_member_role: gauges(
    'Role of this member (1), by its own log. A spare gets none and does not know: see dqlite_raft_follower_up.',
    ['role'],
    ({ role }) => oneOf('role', ['voter', 'standby', 'spare'], role),
  ),
  dqlite_raft_state: gauges('What this member is doing (1).', ['state'], ({ state }) =>
    oneOf('state', ['follower', 'candidate', 'leader'], state),
  ),
  dqlite_raft_leader_known: gauge('Whether this member knows a leader.', ({ leader }) => Number(leader !== undefined)),
  dqlite_raft_leader_changes_total: counter('Leaders that this member has learned of.', (m) => m.leaderChanges),
  dqlite_raft_term: gauge('Term of Raft.', ({ term }) => term),
  dqlite_raft_last_index: gauge('Last entry of the log.', ({ lastIndex }) => lastIndex),
  dqlite_raft_persisted_index: gauge('Last entry that the disk has.', ({ lastPersisted }) => lastPersisted),
  dqlite_raft_commit_index: gauge('Last entry that a majority has, as far as is known here.', (m) => m.commitIndex),
  dqlite_raft_applied_index: gauge('Last entry that the databases have.', ({ lastApplied }) => lastApplied),
  dqlite_raft_catching_up: gauge('Whether entries are missing that it may have acknowledged.', (m) =>
    Number(m.isCatchingUp),
  ),
  dqlite_raft_conflict_index: gauge(
    'Committed entry of this member that a leader has contradicted; 0: there is none.',
    ({ conflictIndex = 0 }) => conflictIndex,
  ),
  dqlite_raft_follower_lag_entries: gauges(
    'Entries that a member has not acknowledged; only of a leader.',
    followerLabels,
    ofFollowers(({ lagEntries }) => lagEntries),
  ),
  dqlite_raft_follower_gets_snapshot: gauges(
    'Whether a member is being sent a snapshot; only of a leader. A new leader knows no lag of such a one.',
    followerLabels,
    ofFollowers(({ state }) => Number(state === 'snapshot')),
  ),
  dqlite_raft_follower_up: gauges(
    'Whether a member answers; only of a leader, which does not ask spares.',
    followerLabels,
    ofFollowers(({ isHeard }) => Number(isHeard)),
  ),
  dqlite_disk_state: gauges('What the disk is like (1).', ['state'], ({ disk }) =>
    oneOf('state', ['good', 'slow', 'stalled', 'full', 'failed'], disk),
  ),
  dqlite_certificate_left_seconds: gauge(
    'For how long the certificate of this member, and the authorities that it needs, are valid; +Inf without TLS.',
    ({ certificate }) => (certificate?.leftMs ?? Infinity) / 1000,
  ),
  dqlite_log_entries: gauge('Entries of the log on disk.', ({ log }) => log.entries),
  dqlite_log_size_bytes: gauge('Size of the log on disk.', ({ log }) => log.bytes),
  dqlite_snapshot_index: gauge(
    'Last entry in the newest snapshot; 0: there is none.',
    ({ snapshot }) => snapshot.index,
  ),
  dqlite_snapshot_size_bytes: gauge('Size of the newest snapshot, uncompressed.', ({ snapshot }) => snapshot.bytes),
  dqlite_snapshots_taken_total: counter('Snapshots taken.', ({ snapshotsTaken }) => snapshotsTaken),
  dqlite_snapshots_installed_total: counter('Snapshots received from a leader.', (m) => m.snapshotsInstalled),
  dqlite_transactions_total: counter('Write transactions committed while leading.', (m) => m.transactions),
  dqlite_slow_statements_total: counter('Statements that took slowStatementMs or longer.', (m) => m.slowStatements),
  dqlite_client_connections: gauge('Connections of clients.', ({ connections }) => connections),
  dqlite_writers_queued: gauge('Writers waiting for their turn.', ({ writersQueued }) => writersQueued),
  dqlite_uncommitted_entries: gauge('Entries that wait for a majority.', ({ uncommitted }) => uncommitted.entries),
  dqlite_uncommitted_bytes: gauge('Size of the entries that wait for a majority.', (m) => m.uncommitted.bytes),
  dqlite_send_queue_bytes: gauge('Bytes that wait for connections to other members.', (m) => m.sendQueueBytes),
  dqlite_database_memory_bytes: gauges(
    'Memory of a database.',
    ['database'],
    ofDatabases(({ bytes }) => bytes),
  ),
  dqlite_database_disk_bytes: gauges(
    'Pages of a database that are on disk instead of in memory.',
    ['database'],
    ofDatabases(({ diskBytes = 0 }) => diskBytes),
  ),
  dqlite_database_wal_frames: gauges(
    'Frames in the write-ahead log of a database.',
    ['database'],
    ofDatabases(({ walFrames }) => walFrames),
  ),
  dqlite_database_connections: gauges(
    'Clients that have a database open.',
    ['database'],
    ofDatabases(({ connections }) => connections),
  ),
}

const histograms: Readonly<Record<string, { readonly help: string; readonly read: (m: NodeMetrics) => Durations }>> = {
  dqlite_commit_duration_seconds: {
    help: "From SQLite's commit of a transaction until a majority has it and it is visible.",
    read: ({ commitDurations }) => commitDurations,
  },
  dqlite_log_append_duration_seconds: {
    help: 'From handing entries to the log until the disk has them.',
    read: ({ appendDurations }) => appendDurations,
  },
}

/**
 * Registers the metrics of a node, by default with the registry of `@prometheus-io/client`. Several nodes of one process need a registry
 * each. They stay until the registry is cleared.
 */
export function collectMetrics(node: Measured, registry: Registry = defaultRegistry): void {
  // A client has `metrics`, too, which would reject at the first scrape, where nobody listens.
  if (typeof (node as Partial<Measured> | undefined)?.metrics !== 'function' || 'query' in node)
    throw new DqliteError('BAD_OPTION', 'collectMetrics needs a node: a Node, or the node of an App')
  // A scrape asks every metric in one turn: all are of one moment.
  let current: NodeMetrics | undefined
  const read = (): NodeMetrics => {
    if (current === undefined) {
      current = node.metrics({ statements: false })
      queueMicrotask(() => (current = undefined))
    }
    return current
  }
  const registers = [registry]
  for (const [name, { type, help, labels = [], read: valueOf }] of Object.entries(series)) {
    const samples = (): readonly Sample[] => {
      const value = valueOf(read())
      return typeof value === 'number' ? [{ value }] : value
    }
    const common = { name, help, labelNames: [...labels], registers }
    // Reset first: a database may be gone, and a counter can only be added to.
    if (type === 'gauge')
      new Gauge({
        ...common,
        collect() {
          this.reset()
          for (const { labels = {}, value } of samples()) this.set(labels, value)
        },
      })
    else
      new Counter({
        ...common,
        collect() {
          this.reset()
          for (const { labels = {}, value } of samples()) this.inc(labels, value)
        },
      })
  }
  for (const [name, { help, read: durationsOf }] of Object.entries(histograms))
    new CountedHistogram({ name, help, registers }, () => durationsOf(read()))
}

/** The library's own counts by itself; here the node has counted. */
class CountedHistogram extends Histogram {
  readonly #name: string
  readonly #help: string
  readonly #read: () => Durations

  constructor(options: { name: string; help: string; registers: Registry[] }, read: () => Durations) {
    super(options)
    this.#name = options.name
    this.#help = options.help
    this.#read = read
  }

  override get(): ReturnType<Histogram['get']> {
    const { count, sumMs, buckets } = this.#read()
    const value = (suffix: string, value: number, labels = {}) => ({
      metricName: `${this.#name}_${suffix}`,
      value,
      labels,
    })
    const values = [
      ...buckets.map(({ upToMs, count }) => value('bucket', count, { le: upToMs / 1000 })),
      value('bucket', count, { le: '+Inf' }),
      value('sum', sumMs / 1000),
      value('count', count),
    ]
    const metric = { name: this.#name, help: this.#help, type: 'histogram', values, aggregator: 'sum' }
    // Its types have numbers for the kinds of metrics, where it has words.
    return Promise.resolve(metric as unknown as Awaited<ReturnType<Histogram['get']>>)
  }

  /** What a registry asks for its text. */
  getForPromString(): ReturnType<Histogram['get']> {
    return this.get()
  }
}
