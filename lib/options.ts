/**
 * Every option and every limit: default, unit, check, one sentence. The tables of docs/options.md are generated from
 * here. Does not know what an option does; the room that reads it does.
 */
import { DqliteError } from './errors.js'

/** A node with one of these ids founds a cluster of itself when its directory is empty (client-protocol §12.3). */
export const bootstrapIds: readonly bigint[] = [1n, 3297041220608546238n]

interface NumberOption {
  readonly kind: 'number'
  readonly default: number
  readonly min: number
  readonly max: number
  readonly unit: string
  /** What it sets and, for a limit, what happens at it. */
  readonly text: string
}

const number = (value: number, unit: string, min: number, max: number, text: string): NumberOption => ({
  kind: 'number',
  default: value,
  min,
  max,
  unit,
  text,
})

const KiB = 1024
const MiB = 1024 * KiB
const GiB = 1024 * MiB

/** Options of a node. Names end in their unit. */
export const nodeOptions = {
  // Timing. dqlite's own defaults; `networkLatencyNs` L sets heartbeat 1.5 L and election 15 L (raft-wire §6.1).
  heartbeatMs: number(500, 'ms', 1, 3_600_000, 'How often a leader speaks to idle followers.'),
  electionTimeoutMs: number(
    3000,
    'ms',
    2,
    54_000_000,
    'Silence after which a follower campaigns, randomised up to twice this.',
  ),
  installSnapshotTimeoutMs: number(
    30_000,
    'ms',
    100,
    3_600_000,
    'Without progress for this long a snapshot transfer starts again. At least the time of 4 MiB at snapshotBytesPerSecondMax: that of the slowest member, though only the own one is checked.',
  ),
  connectTimeoutMs: number(5000, 'ms', 10, 600_000, 'A connection attempt to a peer is given up after this.'),
  reconnectMs: number(1000, 'ms', 1, 600_000, 'Upper bound of the pause between connection attempts to a peer.'),
  // Requests.
  busyTimeoutMs: number(
    5000,
    'ms',
    0,
    3_600_000,
    'How long a writer waits for its turn; then BUSY "database is locked". 0: refuse at once.',
  ),
  reservationMsMax: number(
    100,
    'ms',
    0,
    60_000,
    'Writers wait for a deferred transaction that has read and is expected to write, and it waits for them. When that has not moved for so long, or for an eighth of busyTimeoutMs, both go on, and its write may fail with BUSY_SNAPSHOT. 0: nothing is expected of any, nor that it only reads.',
  ),
  drainMsMax: number(
    1000,
    'ms',
    0,
    60_000,
    'A leader that hands over waits for each open transaction until that is so old; then it is rolled back. New ones wait meanwhile. A member that closes gives answers as long to leave. Keep it well below handoverMs and the timeoutMs of clients.',
  ),
  statementBudgetMs: number(
    2,
    'ms',
    1,
    10_000,
    'Statements hold the loop for so long in one turn, all together; then they move to worker threads. All work for clients has twice as long; then they wait in line for the next turn.',
  ),
  functionMsMax: number(
    1000,
    'ms',
    1,
    3_600_000,
    'A JavaScript function that a statement calls and that runs longer is ended, and the statement fails.',
  ),
  workerThreadsMax: number(
    64,
    'threads',
    1,
    1024,
    'Queries on threads at once, of which few may be heavy; more wait, for busyTimeoutMs but a second at least; then BUSY. As many again are compiled at once; more wait.',
  ),
  requestBytesMax: number(
    256 * MiB,
    'bytes',
    64 * KiB,
    1 * GiB,
    'A client message above it closes the connection; our client does not send it, and says TOO_BIG. So it does above incomingBytesMax.',
  ),
  incomingBytesMax: number(
    1 * GiB,
    'bytes',
    1 * MiB,
    64 * GiB,
    'Client messages that are arriving or not yet answered, all together; beyond, who does not take the rows of a large one is disconnected, then who sends more of one.',
  ),
  outgoingBytesMax: number(
    1 * GiB,
    'bytes',
    1 * MiB,
    64 * GiB,
    'Answers that clients have not taken and the values that their queries keep, all together; beyond, who has let more than 256 KiB wait longest is disconnected. Batches may keep as much again until their commits.',
  ),
  transactionBytesMax: number(
    256 * MiB,
    'bytes',
    64 * KiB,
    500 * MiB,
    'A transaction whose pages need more is rolled back with SQLITE_TOOBIG. C peers refuse payloads over 500 MiB.',
  ),
  sqlMemoryBytesMax: number(
    2 * GiB,
    'bytes',
    16 * MiB,
    1024 * GiB,
    'Memory of SQL beyond 1 MiB for each connection, all together; temporary files may have 8 times as much, and the uncommitted pages of other databases than the one that asks as much again. Who asks for more fails with SQLITE_TOOBIG, and its transaction is rolled back.',
  ),
  writersQueuedMax: number(
    10_000,
    'writers',
    1,
    1_000_000,
    'Writers waiting per database; one more gets BUSY at once.',
  ),
  connectionsMax: number(10_000, 'connections', 1, 1_000_000, 'Client connections; one more is closed at once.'),
  connectionsPerAddressMax: number(
    10_000,
    'connections',
    1,
    1_000_000,
    'Client connections from one IP address; one more is closed at once. Unix sockets have none.',
  ),
  arrivalsMax: number(
    1024,
    'connections',
    1,
    100_000,
    'Connections that have not said who they are, TLS handshakes included; at it, the address with the most of them loses its oldest.',
  ),
  handshakeTimeoutMs: number(
    10_000,
    'ms',
    10,
    600_000,
    'A connection that has not said who it is by then, TLS handshake included, is closed.',
  ),
  firstRequestTimeoutMs: number(
    300_000,
    'ms',
    10,
    86_400_000,
    'A client that has said nothing after its protocol word by then is closed. After its first request it may be silent for ever, but see idleTransactionMsMax.',
  ),
  requestTimeoutMs: number(
    30_000,
    'ms',
    10,
    86_400_000,
    'In this time a message that has begun must be complete, or go on by 64 KiB, and a client must take more of a dump or of the rows of a write; else the connection is closed.',
  ),
  // Whoever is idle and well is asked every 5 s (listener.ts).
  vanishedMs: number(
    10_000,
    'ms',
    10_000,
    3_600_000,
    'A transaction whose client is on a machine that has not even acknowledged anything for so long is rolled back, at most half as long later.',
  ),
  idleTransactionMsMax: number(
    60_000,
    'ms',
    10,
    86_400_000,
    'A client that holds the write lock and neither asks nor reads for so long, while another writer has asked for the lock, is disconnected, and its transaction rolled back.',
  ),
  statementsMax: number(10_000, 'statements', 1, 1_000_000, 'Prepared statements per connection; one more is refused.'),
  rowsBatchBytes: number(
    64 * KiB,
    'bytes',
    4 * KiB,
    16 * MiB,
    "Size of a ROWS message after the first. The first closes at 4 KiB, as C dqlite's do; that of a quick query that comes again at up to 64 KiB.",
  ),
  // Replication.
  appendEntriesMax: number(1000, 'entries', 1, 200_000, 'Entries in one AppendEntries message.'),
  appendBytesMax: number(
    8 * MiB,
    'bytes',
    4 * KiB,
    400 * MiB,
    'Bytes in one AppendEntries message; one larger entry goes alone.',
  ),
  inflightAppendsMax: number(
    64,
    'messages',
    1,
    10_000,
    'Unanswered AppendEntries per follower; at it, sending waits for an answer.',
  ),
  groupCommitDelayMsMax: number(
    5,
    'ms',
    0,
    100,
    'While the event loop of the leader is busy and four or more commits overlap, a write waits for others to share theirs: as long as two commits take, and so long at most; 0: only while an earlier commit is under way.',
  ),
  minorityDelayMsMax: number(
    5,
    'ms',
    0,
    100,
    'While writes follow each other more quickly, members that no commit waits for get them together, so much later at most; 0: each at once.',
  ),
  pipelineEntriesMax: number(1024, 'entries', 1, 100_000, 'Uncommitted entries of a leader; at it, new writers wait.'),
  pipelineBytesMax: number(
    32 * MiB,
    'bytes',
    64 * KiB,
    1 * GiB,
    'Uncommitted bytes of a leader; at it, new writers wait.',
  ),
  pipelineMsMax: number(
    5000,
    'ms',
    100,
    86_400_000,
    'When commits take longer, fewer writers are let in at once, and the others wait; a leader whose own links are the cause hands over. Keep it well below the timeoutMs of clients.',
  ),
  committedBytesMax: number(
    1 * MiB,
    'bytes',
    4 * KiB,
    1 * GiB,
    'Bytes applied to the databases in one step of the loop.',
  ),
  sendQueueBytesMax: number(
    64 * MiB,
    'bytes',
    64 * KiB,
    1 * GiB,
    'Bytes waiting for a peer, besides one large message. When half as many are unanswered, sending entries waits; beyond it, messages are dropped and Raft sends them again.',
  ),
  logCacheBytesMax: number(
    8 * MiB,
    'bytes',
    0,
    64 * GiB,
    'Log entries kept in memory for members that lag; older ones are read from the segments.',
  ),
  catchUpRoundsMax: number(
    100,
    'rounds',
    1,
    10_000,
    'Rounds in which a server may catch up before a promotion to voter fails.',
  ),
  catchUpRoundTimeoutMs: number(50_000, 'ms', 100, 3_600_000, 'Longest round of a promotion.'),
  // Storage.
  snapshotThreshold: number(
    1024,
    'entries',
    1,
    1_000_000_000,
    'Applied entries after which a snapshot is taken, once they are also several times as large as the last one; 128 MiB of them count as that many.',
  ),
  snapshotLogBytesMin: number(
    128 * MiB,
    'bytes',
    0,
    64 * GiB,
    'Log since the last snapshot below which none is taken, unless one is needed to make room; 0 where snapshotThreshold is given.',
  ),
  snapshotLogBytesMax: number(
    4 * GiB,
    'bytes',
    1 * MiB,
    1024 * GiB,
    'Log since the last snapshot at which one is due, however large the last one was.',
  ),
  snapshotBytesPerSecondMax: number(
    128 * MiB,
    'bytes/s',
    1 * MiB,
    64 * GiB,
    'Rate at which a snapshot is written, taken or received; one taken is written as fast as the log grows, if that is more.',
  ),
  snapshotTrailing: number(
    8192,
    'entries',
    4,
    1_000_000_000,
    'Entries kept before a snapshot, so that slow followers need none; more for a member that is catching up, fewer where they are more than the log between two snapshots, or room on the disk is short.',
  ),
  diskReserveBytes: number(
    16 * MiB,
    'bytes',
    0,
    64 * GiB,
    'Room set aside for what must be written when the disk is full: term and vote, the end of a log. 0: none.',
  ),
  diskRetryMs: number(
    1000,
    'ms',
    10,
    3_600_000,
    'How often a full disk is looked at, and what waits for it is tried again.',
  ),
  slowDiskMs: number(
    1000,
    'ms',
    10,
    3_600_000,
    "How far a leader's disk may lag behind a majority of the others; three times in a row, and it hands over. Any disk that does not answer for ten times as long has stalled.",
  ),
  slowStatementMs: number(
    500,
    'ms',
    5,
    86_400_000,
    'A statement that takes longer, with waiting for its turn and its commit, is logged, counted, and told on the channel `dqlite:slow`.',
  ),
  databaseMemoryBytesMax: number(
    1024 * GiB,
    'bytes',
    0,
    1024 * GiB,
    'Pages in memory, of all databases together; more go to a file without a name on the disk of the data directory. The default stands for no limit, and no such file.',
  ),
  checkpointFrames: number(
    1000,
    'frames',
    1,
    1_000_000,
    'WAL frames after which they are moved into the database; at 16 times as many, writers wait one commit for the WAL to begin again. Without a further write that happens within 10 s. Each database keeps so many, of 4 KiB, beside its pages; where there are more than eight, a small one only as many as it has pages, or its share of what eight keep if that is more.',
  ),
  walFramesMax: number(
    1_000_000,
    'frames',
    1000,
    16_000_000,
    'WAL frames of a database, at least checkpointFrames; beyond, the queries that keep it from beginning again have up to half a second, and then end with SQLITE_INTERRUPT.',
  ),
  oldPagesBytesMax: number(
    256 * MiB,
    'bytes',
    0,
    64 * GiB,
    'Replaced pages that readers keep, beyond twice the size of their database; databases share it, and beyond its share the readers of one end as at walFramesMax. As much for dumps, beyond the one that keeps most: for a new one those end whose clients have let them wait longest.',
  ),
} as const satisfies Record<string, NumberOption>

/** The limits of a node: docs/options.md, "A node". */
export type NodeLimits = { readonly [K in keyof typeof nodeOptions]: number }

export const snapshotStrategies = ['static', 'dynamic'] as const
/** How much of the log is kept before a snapshot: see `NodeOptions`. */
export type SnapshotStrategy = (typeof snapshotStrategies)[number]

/** How a leader makes sure, before it answers a read, that nobody else leads (docs/decisions/0009). */
export const readConsistencies = ['lease', 'readIndex', 'local'] as const
/** See `NodeOptions`. */
export type ReadConsistency = (typeof readConsistencies)[number]

/** Options of a client. */
export const clientOptions = {
  timeoutMs: number(
    15_000,
    'ms',
    1,
    86_400_000,
    'Time for one call, with finding the leader, waiting for a session and safe repetitions; then TIMEOUT or NO_LEADER.',
  ),
  probeTimeoutMs: number(
    2000,
    'ms',
    1,
    3_600_000,
    'Time for one server to answer who leads. Whoever owes any other answer for as long is suspected of being gone: the other servers are asked.',
  ),
  membersAgeMsMax: number(
    10_000,
    'ms',
    1,
    86_400_000,
    'When its list of members is older, the next call first asks the leader for a new one.',
  ),
  sessionsMax: number(
    8,
    'sessions',
    1,
    10_000,
    'Connections in use by calls, to the leader or to a follower; beyond, calls wait. Transactions and streams leave two for others.',
  ),
  staleMsMax: number(
    0,
    'ms',
    0,
    3_600_000,
    "With `readFrom: 'follower'`: rows may lack what others have committed in this time, and need no word with the leader meanwhile.",
  ),
  waitersMax: number(10_000, 'calls', 0, 10_000_000, 'Calls waiting for a session; beyond, they fail with BUSY.'),
  transactionRunsMax: number(
    10,
    'runs',
    1,
    1000,
    'How often the callback of a transaction runs at most when nothing was committed.',
  ),
  messageBytesMax: number(
    256 * MiB,
    'bytes',
    4 * KiB,
    4 * GiB - 8,
    'Largest request, and largest message of a response; beyond, the call fails with TOO_BIG. Keep it well above rowsBatchBytes of the nodes: small rows, too, come so many at once.',
  ),
} as const satisfies Record<string, NumberOption>

/** The limits of a client: docs/options.md, "A client". */
export type ClientLimits = { readonly [K in keyof typeof clientOptions]: number }

/** Options of `tls`: texts, and what they mean. */
export const tlsOptions = {
  cert: 'The certificate that we show, in PEM, followed by those between it and the authority if there are any: a path, or the text itself.',
  key: 'Its private key, in PEM, without a passphrase: a path, or the text itself.',
  ca: 'Certificates of the authorities that the certificates of all others must come from, in PEM: a path, or the text itself.',
  serverName:
    "What the certificates of members must be valid for. Default: the host of each member's address, which is a name or an IP address.",
} as const

/** Mutual TLS. Paths are read again when the files have changed. A text is PEM if it contains `-----BEGIN`, else a path. */
export interface TlsOptions {
  readonly cert: string | Uint8Array
  readonly key: string | Uint8Array
  readonly ca: string | Uint8Array
  readonly serverName?: string
}

function checked(
  options: Record<string, NumberOption>,
  values: Readonly<Record<string, unknown>>,
): Record<string, number> {
  const result: Record<string, number> = {}
  for (const [name, option] of Object.entries(options))
    result[name] = checkedNumber(name, option, values[name] ?? option.default)
  return result
}

/** The value. Throws BAD_OPTION that names the option and its range. */
export function checkedNumber(
  name: string,
  { unit, min, max }: Pick<NumberOption, 'unit' | 'min' | 'max'>,
  value: unknown,
): number {
  if (typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max) return value
  throw new DqliteError(
    'BAD_OPTION',
    `option ${name} is ${shown(value)}; it must be a whole number of ${unit} from ${min} to ${max}`,
  )
}

/** The value. Throws BAD_OPTION that names the option. */
export function checkedFlag(name: string, value: boolean | undefined): boolean | undefined {
  if (value === undefined || typeof value === 'boolean') return value
  throw new DqliteError('BAD_OPTION', `option ${name} is ${shown(value)}; it must be true or false`)
}

/** Defaults with the given values over them. Throws BAD_OPTION that names the option and its range. */
export function clientLimits(values: { readonly [K in keyof ClientLimits]?: number | undefined } = {}): ClientLimits {
  return checked(clientOptions, values) as ClientLimits
}

export const nodeLimitNames: Readonly<Record<string, true>> = Object.fromEntries(
  Object.keys(nodeOptions).map((name) => [name, true as const]),
)

/** Defaults with the given values over them. Throws BAD_OPTION that names the option and its range. */
export function nodeLimits(values: Partial<Record<keyof NodeLimits, number>> = {}): NodeLimits {
  refuseUnknown('limits', values, nodeLimitNames)
  // Whoever says after how many entries means it.
  const implied = values.snapshotThreshold === undefined ? {} : { snapshotLogBytesMin: 0 }
  const limits = checked(nodeOptions, { ...implied, ...values }) as NodeLimits
  if (limits.heartbeatMs >= limits.electionTimeoutMs)
    throw new DqliteError(
      'BAD_OPTION',
      `option heartbeatMs is ${limits.heartbeatMs}; it must be below electionTimeoutMs, which is ${limits.electionTimeoutMs}`,
    )
  for (const [more, less] of [
    ['snapshotTrailing', 'snapshotThreshold'],
    ['walFramesMax', 'checkpointFrames'],
  ] as const)
    if (limits[more] < limits[less])
      throw new DqliteError(
        'BAD_OPTION',
        `option ${more} is ${limits[more]}; it must be at least ${less}, which is ${limits[less]}`,
      )
  const unseenMs = Math.ceil((1000 * sendBufferBytes) / limits.snapshotBytesPerSecondMax)
  if (limits.installSnapshotTimeoutMs < unseenMs)
    throw new DqliteError(
      'BAD_OPTION',
      `option installSnapshotTimeoutMs is ${limits.installSnapshotTimeoutMs}; at a snapshotBytesPerSecondMax of ${limits.snapshotBytesPerSecondMax} it must be at least ${unseenMs}, or every transfer would seem to stand still`,
    )
  return limits
}

/** What Linux keeps of a connection by default (`tcp_wmem`). Its writer sees no progress until much of that has left. */
const sendBufferBytes = 4 * MiB

/** Of the body of a request that a node takes when it has no other. Its header counts as incoming, too. */
export const requestBytesMaxOf = (limits: Pick<NodeLimits, 'requestBytesMax' | 'incomingBytesMax'>): number =>
  Math.min(limits.requestBytesMax, limits.incomingBytesMax - KiB)

/** Options of an app, beside those of its node. */
export const appOptions = {
  voters: number(3, 'members', 3, 99, 'How many members vote; odd. With fewer than 3 members only the first one does.'),
  standbys: number(3, 'members', 0, 99, 'How many more have all the data, ready to become voters.'),
  rolesAdjustmentMs: number(
    30_000,
    'ms',
    10,
    86_400_000,
    'Pause between two looks at roles while nothing changes. A spare looks each 10 s at least.',
  ),
  offlineAfterMs: number(
    10_000,
    'ms',
    0,
    86_400_000,
    'A member that does not answer for this long loses its role; a voter whose disk is full for this long is replaced.',
  ),
  handoverMs: number(10_000, 'ms', 1, 600_000, 'Time for handing over when the app closes; then it stops without.'),
  slowMs: number(
    500,
    'ms',
    0,
    86_400_000,
    "A call of the app's databases that takes longer is told by the event `slow`.",
  ),
} as const satisfies Record<string, NumberOption>

export type AppLimits = { readonly [K in keyof typeof appOptions]: number }

/** Defaults with the given values over them. Throws BAD_OPTION that names the option and its range. */
export function appLimits(values: { readonly [K in keyof AppLimits]?: number | undefined } = {}): AppLimits {
  const limits = checked(appOptions, values) as AppLimits
  if (limits.voters % 2 === 0)
    throw new DqliteError(
      'BAD_OPTION',
      `option voters is ${limits.voters}; it must be odd, an even one survives no more`,
    )
  return limits
}

/**
 * Throws BAD_OPTION for a name that is not known, and says which one may have been meant. `false` in `known`: accepted, but
 * not for applications, so never proposed.
 */
export function refuseUnknown(what: string, values: unknown, known: Readonly<Record<string, boolean>>): void {
  // A Promise or a Map has no names, and would pass for no options at all.
  if (!isRecord(values))
    throw new DqliteError('BAD_OPTION', `the options of ${what} must be an object, not ${nameOf(values)}`)
  for (const name in values) {
    // Some libraries add to every object.
    if (Object.hasOwn(known, name) || (name in Object.prototype && !Object.hasOwn(values, name))) continue
    if (Object.hasOwn(known, 'limits') && Object.hasOwn(nodeOptions, name))
      throw new DqliteError('BAD_OPTION', `option ${name} of ${what} belongs into limits: { limits: { ${name}: … } }`)
    const names = Object.keys(known).filter((each) => known[each])
    const near = nearest(name, names)
    const hint = near === undefined ? `; there are ${names.join(', ')}` : `; did you mean ${near}?`
    throw new DqliteError('BAD_OPTION', `${what} has no option ${name}${hint}`)
  }
}

/**
 * As `refuseUnknown`, for who reads options after it has returned: the caller may then use its object, and the lists in it,
 * for the next call. By name, for they may be inherited.
 */
export function ownOptions<T extends object>(what: string, values: T, known: Readonly<Record<string, boolean>>): T {
  refuseUnknown(what, values, known)
  const own: Record<string, unknown> = {}
  for (const name of Object.keys(known)) {
    const value = values[name as keyof T]
    if (value !== undefined) own[name] = Array.isArray(value) ? value.slice() : value
  }
  return own as T
}

/** Of a text that names something: in UTF-8 it would be the same with any other half. Throws BAD_OPTION. */
export function refuseHalfCharacter(option: string, text: string): void {
  if (!text.isWellFormed())
    throw new DqliteError('BAD_OPTION', `option ${option} has half a character: ${JSON.stringify(text)}`)
}

/** What ids, weights and failure domains can be. */
export const isUint64 = (value: unknown): boolean =>
  typeof value === 'bigint' ? value >= 0n && value < 2n ** 64n : Number.isSafeInteger(value) && (value as number) >= 0

/** Not by prototypes: those of another realm are others. */
const tagOf = (value: unknown): string => Object.prototype.toString.call(value)

const isRecord = (value: unknown): value is object => {
  const tag = tagOf(value)
  return tag === '[object Object]' || tag === '[object Module]'
}

function nameOf(value: unknown): string {
  if (typeof value !== 'object') return typeof value
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'an array'
  const kind = tagOf(value).slice('[object '.length, -1)
  return `${/^[AEIO]/.test(kind) ? 'an' : 'a'} ${kind}`
}

/** A value that is refused, so that its type shows: `"3"` from the environment is not 3. */
export function shown(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value)
  if (typeof value === 'bigint') return `${value}n`
  if (typeof value === 'number' || typeof value === 'boolean') return String(value)
  return typeof value === 'function' ? 'a function' : nameOf(value)
}

/** Throws BAD_OPTION. `what`: as a sentence begins with it. */
export function checkDirectory(what: string, dir: unknown): void {
  if (typeof dir !== 'string' || dir === '')
    throw new DqliteError(
      'BAD_OPTION',
      `${what} is ${dir === undefined ? 'missing' : shown(dir)}; it must name a directory, as a text`,
    )
}

/** The known name with the fewest letters to change, if they are few. */
function nearest(name: string, known: readonly string[]): string | undefined {
  let best: string | undefined
  let bestDistance = Math.max(2, Math.floor(name.length / 3)) + 1
  for (const each of known) {
    const distance = editDistance(name.toLowerCase(), each.toLowerCase())
    if (distance < bestDistance) [best, bestDistance] = [each, distance]
  }
  return best
}

/** Levenshtein's, one row at a time. Long names are nobody's typing error. */
function editDistance(a: string, b: string): number {
  if (a.length > 64) return a.length
  let row = Array.from({ length: b.length + 1 }, (_, i) => i)
  for (let i = 1; i <= a.length; i++) {
    const next = [i]
    for (let j = 1; j <= b.length; j++)
      next.push(Math.min(row[j]! + 1, next[j - 1]! + 1, row[j - 1]! + Number(a[i - 1] !== b[j - 1])))
    row = next
  }
  return row[b.length]!
}
