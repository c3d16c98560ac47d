/**
 * What `dqlite top` shows: two looks at a cluster become rates, durations and lag, and these a text that fits the terminal.
 * Pure. Does not know how members are asked, nor what a terminal is.
 */
import type { Durations, NodeMetrics } from '../codec/node-metrics.js'
import { printable } from '../logger.js'
import type { ClusterDiagnosis, ClusterVerdict } from './judgement.js'
import type { MemberAnswer } from './survey.js'

/** One look at the whole cluster. */
export interface Look {
  readonly diagnosis: Pick<ClusterDiagnosis, 'verdict' | 'leader' | 'voters' | 'votersAnswering' | 'members'>
  readonly answers: readonly Pick<MemberAnswer, 'address' | 'answerMs' | 'figures'>[]
}

export interface Quantiles {
  readonly p50: number
  readonly p99: number
}

export interface MemberReport {
  readonly id: string
  readonly address: string
  readonly role: string
  /** What it does: leader, follower, candidate; why it does not answer. */
  readonly says: string
  readonly answers: boolean
  readonly answerMs: number | undefined
  /** Entries that it is behind the leader. */
  readonly lagEntries: number | undefined
  readonly entriesPerSecond: number | undefined
  readonly metrics: NodeMetrics | undefined
}

/** What the leader has done of it between two looks. */
export interface StatementReport {
  readonly database: string
  readonly sql: string
  /** 1: a thread all the time. */
  readonly threads: number
  readonly runsPerSecond: number
  readonly scannedRowsPerSecond: number
}

export interface ClusterReport {
  readonly verdict: ClusterVerdict
  readonly leader: string | undefined
  readonly voters: number
  readonly votersAnswering: number
  readonly transactionsPerSecond: number | undefined
  readonly commitMs: Quantiles | undefined
  readonly appendMs: Quantiles | undefined
  readonly members: readonly MemberReport[]
  /** The heaviest first. */
  readonly statements: readonly StatementReport[]
}

/**
 * Between two looks, by the node's own clock: a look ends only when the slowest member has answered. `undefined`: the node has
 * started anew, or was not seen before.
 */
function secondsBetween(before: NodeMetrics | undefined, now: NodeMetrics | undefined): number | undefined {
  if (before === undefined || now === undefined || now.uptimeMs <= before.uptimeMs) return undefined
  return (now.uptimeMs - before.uptimeMs) / 1000
}

function rate(
  before: NodeMetrics | undefined,
  now: NodeMetrics | undefined,
  name: 'transactions' | 'lastApplied',
): number | undefined {
  const seconds = secondsBetween(before, now)
  return seconds === undefined ? undefined : Math.max(0, now![name] - before![name]) / seconds
}

/** Of what was counted in between. Buckets say between which bounds a duration was: the rest is a straight line. */
export function quantilesBetween(before: Durations, now: Durations): Quantiles | undefined {
  const count = now.count - before.count
  if (count <= 0) return undefined
  const upTo = now.buckets.map((bucket, i) => ({ ...bucket, count: bucket.count - (before.buckets[i]?.count ?? 0) }))
  const quantile = (part: number): number => {
    const wanted = part * count
    const at = upTo.findIndex((bucket) => bucket.count >= wanted)
    const { upToMs, count: within } = upTo.at(at)! // -1: longer than any bucket
    if (at < 0) return upToMs
    const { upToMs: fromMs, count: below } = upTo[at - 1] ?? { upToMs: 0, count: 0 }
    return fromMs + ((upToMs - fromMs) * (wanted - below)) / Math.max(1, within - below)
  }
  return { p50: quantile(0.5), p99: quantile(0.99) }
}

/** Of one that was not listed before nobody knows since when it is counted, unless the list had room for it. */
function statementsBetween(before: NodeMetrics, now: NodeMetrics, seconds: number): StatementReport[] {
  const [earlier = [], later = []] = [before.statements, now.statements]
  const ofNewcomer = earlier.length < later.length ? { runs: 0, totalMs: 0, scannedRows: 0 } : undefined
  return later
    .flatMap(({ id, database, sql, runs, totalMs, scannedRows }) => {
      const was = earlier.find((each) => each.id === id) ?? ofNewcomer
      if (was === undefined || totalMs <= was.totalMs || runs < was.runs) return []
      const threads = (totalMs - was.totalMs) / 1000 / seconds
      const runsPerSecond = (runs - was.runs) / seconds
      return [
        { database, sql, threads, runsPerSecond, scannedRowsPerSecond: (scannedRows - was.scannedRows) / seconds },
      ]
    })
    .sort((one, other) => other.threads - one.threads)
}

export function reportOf(before: Look | undefined, now: Look): ClusterReport {
  const { verdict, leader, voters, votersAnswering, members } = now.diagnosis
  const metricsOf = (look: Look | undefined, address: string | undefined): NodeMetrics | undefined =>
    look?.answers.find((answer) => answer.address === address)?.figures
  const [was, leading] = [metricsOf(before, leader), metricsOf(now, leader)]
  const seconds = secondsBetween(was, leading)
  const isSame = seconds !== undefined
  return {
    verdict,
    leader,
    voters,
    votersAnswering,
    transactionsPerSecond: rate(was, leading, 'transactions'),
    commitMs: isSame ? quantilesBetween(was!.commitDurations, leading!.commitDurations) : undefined,
    appendMs: isSame ? quantilesBetween(was!.appendDurations, leading!.appendDurations) : undefined,
    statements: isSame ? statementsBetween(was!, leading!, seconds) : [],
    members: members.map(({ id, address, role, answers, says }) => {
      const metrics = answers ? metricsOf(now, address) : undefined
      return {
        id: String(id),
        address,
        role,
        says: metrics?.state ?? (says === 'leads' ? 'leader' : says.startsWith('follows ') ? 'follower' : says),
        answers,
        answerMs: now.answers.find((answer) => answer.address === address)?.answerMs,
        lagEntries: leading?.followers.find((follower) => follower.id === String(id))?.lagEntries,
        entriesPerSecond: rate(metricsOf(before, address), metrics, 'lastApplied'),
        metrics,
      }
    }),
  }
}

// -------------------------------------------------------------------------------------------------------- text

const units = ['B', 'K', 'M', 'G', 'T'] as const

/** Three digits and a unit: 4.0K, 12M. */
export function sizeText(bytes: number): string {
  let [value, unit] = [bytes, 0]
  for (; value >= 1000 && unit < units.length - 1; unit++) value /= 1024
  return `${unit > 0 && value < 10 ? value.toFixed(1) : Math.round(value)}${units[unit]}`
}

const countText = (count: number): string => Math.round(count).toLocaleString('en-US')
const msText = (ms: number): string => (ms < 10 ? ms.toFixed(1) : String(Math.round(ms)))
const durationText = ({ p50, p99 }: Quantiles): string => `${msText(p50)} ms (p99 ${msText(p99)})`

interface Column<Row> {
  readonly head: string
  /** Words stand left, figures right. */
  readonly isText?: boolean
  readonly cell: (row: Row) => string | undefined
}

const figure =
  <Row, Value>(read: (row: Row) => Value | undefined, text: (value: Value) => string) =>
  (row: Row): string | undefined => {
    const value = read(row)
    return value === undefined ? undefined : text(value)
  }

type DatabaseReport = NodeMetrics['databases'][number]
const dataBytes = ({ bytes, diskBytes = 0 }: DatabaseReport): number => bytes + diskBytes

/** The most wanted first: what has no room is left out from the end. */
const memberColumns: readonly Column<MemberReport>[] = [
  { head: 'MEMBER', isText: true, cell: ({ address }) => address },
  { head: 'ROLE', isText: true, cell: ({ role }) => role },
  { head: 'STATE', isText: true, cell: ({ answers, says }) => (answers ? says : 'away') },
  { head: 'LAG', cell: figure((m) => m.lagEntries, countText) },
  { head: 'ENTRIES/S', cell: figure((m) => m.entriesPerSecond, countText) },
  {
    head: 'ANSWER',
    cell: figure(
      (m) => m.answerMs,
      (ms) => `${msText(ms)} ms`,
    ),
  },
  { head: 'DATA', cell: figure((m) => m.metrics?.databases.reduce((sum, each) => sum + dataBytes(each), 0), sizeText) },
  { head: 'LOG', cell: figure((m) => m.metrics?.log.bytes, sizeText) },
  { head: 'SNAPSHOT', cell: figure((m) => m.metrics?.snapshot.bytes, sizeText) },
  { head: 'CLIENTS', cell: figure((m) => m.metrics?.connections, countText) },
  { head: 'MEMORY', cell: figure((m) => m.metrics?.processBytes, sizeText) },
  { head: 'TERM', cell: figure((m) => m.metrics?.term, String) },
  { head: 'APPLIED', cell: figure((m) => m.metrics?.lastApplied, countText) },
  { head: 'DISK', isText: true, cell: ({ metrics }) => metrics?.disk },
  { head: 'SLOW', cell: figure((m) => m.metrics?.slowStatements, countText) },
  { head: 'ID', cell: ({ id }) => id },
]

const databaseColumns: readonly Column<DatabaseReport>[] = [
  { head: 'DATABASE', isText: true, cell: ({ name }) => name },
  { head: 'DATA', cell: (database) => sizeText(dataBytes(database)) },
  { head: 'MEMORY', cell: ({ bytes }) => sizeText(bytes) },
  { head: 'CLIENTS', cell: ({ connections }) => countText(connections) },
  { head: 'WAL FRAMES', cell: ({ walFrames }) => countText(walFrames) },
]

const statementColumns: readonly Column<StatementReport>[] = [
  { head: 'TIME', cell: ({ threads }) => `${(100 * threads).toFixed(1)}%` },
  { head: 'RUNS/S', cell: ({ runsPerSecond }) => countText(runsPerSecond) },
  { head: 'SCANNED/S', cell: ({ scannedRowsPerSecond }) => countText(scannedRowsPerSecond) },
  { head: 'DATABASE', isText: true, cell: ({ database }) => database },
]
const statementsShownMax = 5

const gap = '  '

/** In one line: the screen is counted in lines. */
const plain = (text: string): string => printable(text).replaceAll(/[\t\n]/g, ' ')
const cut = (text: string, columns: number): string => (text.length > columns ? `${text.slice(0, columns - 1)}…` : text)

function tableOf<Row>(all: readonly Column<Row>[], rows: readonly Row[], width: number): string[] {
  const columns = all.map(({ head, isText, cell }) => {
    const cells = [head, ...rows.map((row) => plain(cell(row) ?? '-'))]
    const columnWidth = Math.min(width, Math.max(...cells.map((text) => text.length)))
    return cells.map((text) =>
      isText === true ? cut(text, columnWidth).padEnd(columnWidth) : text.padStart(columnWidth),
    )
  })
  const lines = columns[0]!.map(() => '')
  for (const cells of columns) {
    if (lines[0] !== '' && lines[0]!.length + gap.length + cells[0]!.length > width) break
    cells.forEach((cell, i) => (lines[i] = lines[i] === '' ? cell : lines[i] + gap + cell))
  }
  return lines.map((line) => line.trimEnd())
}

/** A text is cut with its line, not left out like a column. */
function statementLines(statements: readonly StatementReport[]): string[] {
  const sql: Column<StatementReport> = { head: 'STATEMENT', isText: true, cell: (each) => each.sql }
  return tableOf([...statementColumns, sql], statements, Infinity)
}

const askDoctor = 'dqlite doctor says what to do'
const verdictWords: Readonly<Record<ClusterVerdict, string>> = {
  healthy: 'healthy',
  degraded: 'degraded',
  diskFull: `no room for writes; ${askDoctor}`,
  noMajority: `too few for a leader; ${askDoctor}`,
  noLeader: `enough for a leader; ${askDoctor}`,
  twoLeaders: `two say that they lead; ${askDoctor}`,
  notOneCluster: `they are not one cluster; ${askDoctor}`,
  noMember: `it belongs to no cluster yet, or is a spare; ${askDoctor}`,
}

/** Lines of at most `columns` characters, at most `rows` of them. */
export function textOf(report: ClusterReport, { columns = Infinity, rows = Infinity } = {}): string[] {
  const { verdict, leader, voters, votersAnswering, transactionsPerSecond, commitMs, appendMs, members } = report
  const leading = members.find(({ address }) => address === leader)?.metrics
  const figures = [
    transactionsPerSecond !== undefined && `${countText(transactionsPerSecond)} transactions/s`,
    commitMs && `commit ${durationText(commitMs)}`,
    appendMs && `disk ${durationText(appendMs)}`,
    leading !== undefined && leading.writersQueued > 0 && `${countText(leading.writersQueued)} writers wait`,
  ].filter((each) => typeof each === 'string')
  const lines = [
    `${leader === undefined ? 'nobody leads' : `${plain(leader)} leads`}, ${votersAnswering} of ${voters} voters answer: ${verdictWords[verdict]}`,
    ...(figures.length > 0 ? [figures.join(', ')] : []),
    '',
    ...tableOf(memberColumns, members, columns),
  ]
  for (const { address, answers, says } of members) if (!answers) lines.push(`! ${plain(address)}: ${plain(says)}`)
  if (report.statements.length > 0) lines.push('', ...statementLines(report.statements.slice(0, statementsShownMax)))
  const databases = [...(leading?.databases ?? [])].sort((one, other) => dataBytes(other) - dataBytes(one))
  if (databases.length > 0) lines.push('', ...tableOf(databaseColumns, databases, columns))
  const shown = lines.length <= rows ? lines : [...lines.slice(0, rows - 1), `… ${lines.length - rows + 1} more lines`]
  return shown.map((line) => cut(line, columns))
}
