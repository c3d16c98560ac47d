/** What `dqlite top` makes of two looks at a cluster, and that it fits whatever terminal there is. */
import test from 'ava'
import * as fc from 'fast-check'
import { quantilesBetween, reportOf, sizeText, textOf, type Look } from '../../lib/cli/top-view.js'
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { DurationCounter } from '../../lib/node/metrics.js'
import { exampleMetrics } from '../support/example-metrics.js'

const leader = '127.0.0.1:9001'
const addresses = [leader, '127.0.0.1:9002', '127.0.0.1:9003']

/** The second member is one of C dqlite's, the third is away. */
function look(atMs: number, metrics: Partial<NodeMetrics>): Look {
  const members = addresses.map((address, i) => ({
    id: BigInt(i + 1),
    address,
    role: 'voter' as const,
    answers: i < 2,
    says: ['leads', `follows ${leader}`, 'connect ECONNREFUSED'][i]!,
    term: undefined,
    lastEntry: undefined,
    disk: undefined,
  }))
  const ours = { ...exampleMetrics, address: leader, state: 'leader' as const, uptimeMs: atMs, ...metrics }
  return {
    diagnosis: { verdict: 'degraded', leader, voters: 3, votersAnswering: 2, members },
    answers: [
      { address: leader, answerMs: 1.26, figures: ours },
      { address: addresses[1]!, answerMs: 2 },
    ],
  }
}

const followers = [
  { id: '2', address: addresses[1]!, role: 'voter', lagEntries: 7, state: 'replicate', isHeard: true },
] as const

test('rates and durations are those between two looks', (t) => {
  const durations = new DurationCounter()
  durations.add(9000, 1000)
  const before = look(1000, { transactions: 1000, lastApplied: 100, commitDurations: durations.read() })
  durations.add(3, 100)
  const now = look(3000, { transactions: 1100, lastApplied: 180, commitDurations: durations.read(), followers })
  const report = reportOf(before, now)
  t.is(report.transactionsPerSecond, 50)
  t.deepEqual(report.commitMs, { p50: 3.75, p99: 4.975 })
  t.is(report.appendMs, undefined, 'nothing was written')
  t.deepEqual(
    report.members.map(({ says, lagEntries, entriesPerSecond }) => [says, lagEntries, entriesPerSecond]),
    [
      ['leader', undefined, 40],
      ['follower', 7, undefined],
      ['connect ECONNREFUSED', undefined, undefined],
    ],
  )
  t.deepEqual(textOf(report).slice(0, 8), [
    '127.0.0.1:9001 leads, 2 of 3 voters answer: degraded',
    '50 transactions/s, commit 3.8 ms (p99 5.0)',
    '',
    'MEMBER          ROLE   STATE     LAG  ENTRIES/S  ANSWER  DATA   LOG  SNAPSHOT  CLIENTS  MEMORY  TERM  APPLIED  DISK  SLOW  ID',
    '127.0.0.1:9001  voter  leader      -         40  1.3 ms  4.0K  100B        0B        0      1B     1      180  good     0   1',
    '127.0.0.1:9002  voter  follower    7          -  2.0 ms     -     -         -        -       -     -        -  -        -   2',
    '127.0.0.1:9003  voter  away        -          -       -     -     -         -        -       -     -        -  -        -   3',
    '! 127.0.0.1:9003: connect ECONNREFUSED',
  ])
})

test('statements are those that have taken time between two looks, the heaviest first', (t) => {
  const statement = (id: string, runs: number, totalMs: number, scannedRows = 0) => ({
    ...{ id, database: 'app', sql: `SELECT ${id} FROM a_table_with_a_long_name` },
    ...{ runs, totalMs, scannedRows, failures: 0, longestMs: 1 },
  })
  const before = look(1000, { statements: [statement('idle', 9, 9000), statement('a', 10, 10), statement('b', 1, 1)] })
  const later = [statement('idle', 9, 9000), statement('a', 2010, 110), statement('b', 5, 1001, 8000)]
  const lines = (statements: typeof later) => textOf(reportOf(before, look(3000, { statements })), { columns: 60 })
  t.deepEqual(lines(later).slice(9, 13), [
    ' TIME  RUNS/S  SCANNED/S  DATABASE  STATEMENT',
    '50.0%       2      4,000  app       SELECT b FROM a_table_w…',
    ' 5.0%   1,000          0  app       SELECT a FROM a_table_w…',
    '',
  ])
  t.regex(lines([...later, statement('new', 2, 4000)])[10]!, /^200.0% .*SELECT new/)
  t.notRegex(lines([statement('unseen', 2, 4000), ...later.slice(1)]).join(), /unseen/)
})

test('rates are by the clock of who has counted: a look may have waited for another member since', (t) => {
  const before = look(1000, { transactions: 0, lastApplied: 0 })
  const report = reportOf(before, look(4000, { uptimeMs: 3000, transactions: 100, lastApplied: 80 }))
  t.deepEqual([report.transactionsPerSecond, report.members[0]!.entriesPerSecond], [50, 40])
})

test('the first look, and one after a restart, have no rates', (t) => {
  const before = look(5000, { transactions: 1000 })
  t.is(reportOf(undefined, before).transactionsPerSecond, undefined)
  t.is(reportOf(before, look(6000, { uptimeMs: 10, transactions: 1 })).transactionsPerSecond, undefined)
})

test('a duration beyond all buckets is the last bound', (t) => {
  const durations = new DurationCounter()
  const before = durations.read()
  durations.add(60_000)
  t.deepEqual(quantilesBetween(before, durations.read()), { p50: 10_000, p99: 10_000 })
})

test('sizes have at most three digits', (t) => {
  t.deepEqual([0, 999, 1000, 4096, 12_582_912, 3e12].map(sizeText), ['0B', '999B', '1.0K', '4.0K', '12M', '2.7T'])
})

test('pages on disk are data too', (t) => {
  const small = { name: 'small', bytes: 8192, walFrames: 0, connections: 0 }
  const large = { ...small, name: 'large', bytes: 4096, diskBytes: 2 ** 30 }
  const lines = textOf(reportOf(undefined, look(0, { databases: [small, large] })))
  t.regex(lines.join('\n'), /^127\.0\.0\.1:9001 .* ms +1\.0G /m)
  t.deepEqual(lines.slice(-3), [
    'DATABASE  DATA  MEMORY  CLIENTS  WAL FRAMES',
    'large     1.0G    4.0K        0           0',
    'small     8.0K    8.0K        0           0',
  ])
})

test('it fits any terminal, and no name steers it', async (t) => {
  const names = Array.from({ length: 30 }, (_, i) => ({
    name: `\u001b[2J\n${i}`,
    bytes: i,
    walFrames: 0,
    connections: 0,
  }))
  const report = reportOf(look(0, {}), look(1000, { databases: names }))
  await fc.assert(
    fc.property(fc.integer({ min: 10, max: 200 }), fc.integer({ min: 2, max: 60 }), (columns, rows) => {
      const lines = textOf(report, { columns, rows })
      t.true(lines.length <= rows)
      t.true(lines.every((line) => line.length <= columns && !/[\u0000-\u001f]/.test(line)))
    }),
  )
})
