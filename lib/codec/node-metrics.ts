/**
 * What a node says of itself in figures, as an object and as the JSON in which it travels to clients. Knows what each figure
 * means; does not know where it comes from.
 */
import { DqliteError } from '../errors.js'
import type { Index, RaftState, Role, Term } from '../raft/types.js'

/** How long something took, each time since the node started. */
export interface Durations {
  readonly count: number
  readonly sumMs: number
  /** How many took at most `upToMs`, those of the buckets before included. What took longer is only in `count`. */
  readonly buckets: readonly { readonly upToMs: number; readonly count: number }[]
}

/** Of one other member, as the leader knows it. */
export interface FollowerMetrics {
  readonly id: string
  readonly address: string
  readonly role: Role
  /** Entries of the leader's log that it has not acknowledged; missing: this leader has not heard yet what it has. */
  readonly lagEntries?: number
  /** `snapshot`: it gets one, because the log does not reach back to what it has; `probe`: what it has is being found out. */
  readonly state: 'probe' | 'replicate' | 'snapshot'
  /** It has answered within the last election timeouts. */
  readonly isHeard: boolean
}

export interface DatabaseMetrics {
  readonly name: string
  /** In memory: its pages, and older and newer images of them that somebody still needs. */
  readonly bytes: number
  /** Those that are on disk instead, because of `databaseMemoryBytesMax`. Missing: none. */
  readonly diskBytes?: number
  readonly walFrames: number
  /** Clients that have it open here. */
  readonly connections: number
}

/** All statements of one database that differ only in their values. Counts begin again when others have displaced it for a while. */
export interface StatementMetrics {
  /** The same at each look. */
  readonly id: string
  readonly database: string
  /** Without values. */
  readonly sql: string
  readonly runs: number
  readonly failures: number
  /** Gone through in scans of whole tables, less one for each scan: many for each run ask for an index. */
  readonly scannedRows: number
  /** In SQLite, on any thread; not the wait for a turn to write, for a majority, or for the client. */
  readonly totalMs: number
  readonly longestMs: number
}

/** Where a member stands. */
export interface RaftStatus {
  /** `good`, `full`, `slow`, `stalled` or `failed` (docs/operations.md). */
  readonly disk: DiskState
  /** `leader`, `follower` or `candidate`. */
  readonly state: RaftState
  /** Counts elections. */
  readonly term: Term
  /** A majority has the log up to here, as far as this node knows. */
  readonly commitIndex: Index
  /** The end of this node's log. */
  readonly lastIndex: Index
  /** Of the entry there, 0 if there is none: it decides first whose log is newer. */
  readonly lastTerm: Term
  /** The databases of this node have the log up to here. */
  readonly lastApplied: Index
  /** The disk of this node has the log up to here. */
  readonly lastPersisted: Index
  /** It lacks entries that it may have acknowledged: it does not campaign, and votes only for who has them. */
  readonly isCatchingUp: boolean
}

/** A member that another one cannot speak to: its id, and a sentence. */
export interface BrokenWay {
  readonly to: string
  readonly why: string
}

export type DiskState = 'good' | 'full' | 'slow' | 'stalled' | 'failed'

/**
 * All that a node says of itself. JSON takes it as it is, so ids are texts of decimal digits. Counts begin with 0 when the
 * node starts and only grow.
 */
export interface NodeMetrics extends RaftStatus {
  readonly id: string
  readonly address: string
  /**
   * What the cluster's configuration grants it, by its own log; undefined: it is no member. A spare gets no log, and says
   * what it was before, or nothing: `followers` of the leader have its role.
   */
  readonly role: Role | undefined
  readonly leader: { readonly id: string; readonly address: string } | undefined
  /** Ids of members that it last tried in vain to connect to. */
  readonly unreached: readonly string[]
  /**
   * Of the other voters, just now. Only for who has asked for that.
   * @internal
   */
  readonly brokenWays?: readonly BrokenWay[]
  /** Its option, or what `networkLatencyNs` has made of it. Older versions do not say. */
  readonly electionTimeoutMs?: number
  /** How often it has learned of another leader. */
  readonly leaderChanges: number
  readonly uptimeMs: number
  /** Resident memory of the whole process; 0: the system could not be asked. */
  readonly processBytes: number

  /** Write transactions that were committed while it led. */
  readonly transactions: number
  /** From SQLite's commit until a majority has it and it is visible; of those transactions. */
  readonly commitDurations: Durations
  /** From handing entries to the log until the disk has them. */
  readonly appendDurations: Durations

  /** On disk; older entries than the snapshot needs are kept for members that lag. */
  readonly log: { readonly entries: number; readonly bytes: number }
  /** The newest on disk, uncompressed; index 0: there is none. */
  readonly snapshot: { readonly index: number; readonly bytes: number }
  readonly snapshotsTaken: number
  readonly snapshotsInstalled: number

  /** Statements that took `slowStatementMs` or longer. */
  readonly slowStatements: number
  /** Of clients. */
  readonly connections: number
  /** Waiting for their turn. */
  readonly writersQueued: number
  /** Eight hexadecimal digits, drawn at its founding. Absent if C dqlite has founded it, and until a leader has told it. */
  readonly cluster?: string
  /** For how long entries have waited for its disk, which has stored none meanwhile. Older versions do not say. */
  readonly diskWaitMs?: number
  /** A committed entry of its log that a leader has contradicted since it started: acknowledged writes may be only here. */
  readonly conflictIndex?: Index
  /**
   * Of all its databases at `lastApplied`, twelve hexadecimal digits: members with the same `lastApplied` must have the same.
   * Absent while it is in the middle of a large entry or a snapshot, and when it takes no part.
   */
  readonly checksum?: string
  /** It has stopped at this entry, which was written on other data than it has (DATA_DIVERGED). */
  readonly divergedAt?: Index
  /**
   * With TLS: for how long its certificate, and the authorities that it needs, are valid. Ending: in the last tenth of its life, 30
   * days at most, or over.
   */
  readonly certificate?: { readonly leftMs: number; readonly isEnding: boolean }
  /** Captured and not yet committed. */
  readonly uncommitted: { readonly entries: number; readonly bytes: number }
  /** Waiting for the connections to other members. */
  readonly sendQueueBytes: number
  /** Its option: a client that sends a larger message loses its connection, and is not told why. */
  readonly requestBytesMax: number

  readonly databases: readonly DatabaseMetrics[]
  /** The 20 that have taken most of its time in the last minutes of work, the heaviest first. Older versions do not say. */
  readonly statements?: readonly StatementMetrics[]
  /** Only the leader knows them; else empty. */
  readonly followers: readonly FollowerMetrics[]
}

type Kind = 'string' | 'number' | 'boolean' | ((value: unknown) => boolean) | { readonly [name: string]: Kind }

const optional =
  (kind: Kind): Kind =>
  (value) =>
    value === undefined || isOfKind(value, kind)
const listOf =
  (kind: Kind, lengthMin = 0): Kind =>
  (value) =>
    Array.isArray(value) && value.length >= lengthMin && value.every((each) => isOfKind(each, kind))

const durations: Kind = { count: 'number', sumMs: 'number', buckets: listOf({ upToMs: 'number', count: 'number' }, 1) }

/** What must be there to be read without a look at each figure. */
const kinds: Readonly<Record<keyof NodeMetrics, Kind>> = {
  id: 'string',
  address: 'string',
  state: 'string',
  term: 'number',
  commitIndex: 'number',
  lastIndex: 'number',
  lastTerm: 'number',
  lastApplied: 'number',
  lastPersisted: 'number',
  isCatchingUp: 'boolean',
  disk: 'string',
  role: optional('string'),
  leader: optional({ id: 'string', address: 'string' }),
  unreached: listOf('string'),
  brokenWays: optional(listOf({ to: 'string', why: 'string' })),
  electionTimeoutMs: optional('number'),
  leaderChanges: 'number',
  uptimeMs: 'number',
  processBytes: 'number',
  transactions: 'number',
  commitDurations: durations,
  appendDurations: durations,
  log: { entries: 'number', bytes: 'number' },
  snapshot: { index: 'number', bytes: 'number' },
  snapshotsTaken: 'number',
  snapshotsInstalled: 'number',
  slowStatements: 'number',
  connections: 'number',
  writersQueued: 'number',
  cluster: optional('string'),
  diskWaitMs: optional('number'),
  conflictIndex: optional('number'),
  checksum: optional('string'),
  divergedAt: optional('number'),
  certificate: optional({ leftMs: 'number', isEnding: 'boolean' }),
  uncommitted: { entries: 'number', bytes: 'number' },
  sendQueueBytes: 'number',
  requestBytesMax: 'number',
  databases: listOf({
    name: 'string',
    bytes: 'number',
    diskBytes: optional('number'),
    walFrames: 'number',
    connections: 'number',
  }),
  statements: optional(
    listOf({
      id: 'string',
      database: 'string',
      sql: 'string',
      runs: 'number',
      failures: 'number',
      scannedRows: 'number',
      totalMs: 'number',
      longestMs: 'number',
    }),
  ),
  followers: listOf({
    id: 'string',
    address: 'string',
    role: 'string',
    lagEntries: optional('number'),
    state: 'string',
    isHeard: 'boolean',
  }),
}

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null

function isOfKind(value: unknown, kind: Kind): boolean {
  if (typeof kind === 'function') return kind(value)
  if (typeof kind === 'string') return typeof value === kind
  return isObject(value) && Object.entries(kind).every(([name, each]) => isOfKind(value[name], each))
}

/** Throws MALFORMED. What a newer node says beyond it is kept. */
export function decodeNodeMetrics(json: string): NodeMetrics {
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch (cause) {
    throw new DqliteError('MALFORMED', 'metrics are not JSON', { cause })
  }
  for (const [name, kind] of Object.entries(kinds))
    if (!isObject(value) || !isOfKind(value[name], kind)) throw new DqliteError('MALFORMED', `metrics have no ${name}`)
  return value as NodeMetrics
}
