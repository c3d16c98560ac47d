/** The benchmark's own arithmetic and drawings: no figure is measured here. */
import test from 'ava'
import { chart } from '../../bench/report/chart.js'
import { limitOf } from '../../bench/report/limit.js'
import { mergeReports, type Figures, type Group, type Report } from '../../bench/report/measurement.js'
import { replaceFigures } from '../../bench/report/record.js'
import { formatFigure, medianRatio, quantile, spread } from '../../bench/report/statistics.js'
import { markdown, rowsOf, terminalTable } from '../../bench/report/table.js'

const rounds = (...perSecond: number[]): Figures[] => perSecond.map((opsPerSecond) => ({ opsPerSecond, p50Ms: 1.25 }))

const group = (answers: Group['questions'][number]['answers'], title = 'insert 1 KiB, 64 clients'): Group => ({
  name: 'load',
  title: 'requests',
  columns: [
    { key: 'opsPerSecond', title: 'per second', unit: 'count' },
    { key: 'p50Ms', title: 'p50 ms', unit: 'ms' },
    { key: 'diskKiB', title: 'disk', unit: 'KiB' },
  ],
  questions: [{ title, answers }],
})

const report = (...groups: Group[]): Report => ({
  version: '1.0.0',
  beganAt: '2026-01-01T00:00:00.000Z',
  tookSeconds: 10,
  machine: { processor: '2 × <processor>' },
  conditions: { rounds: 2, date: '2026-01-01' },
  systems: { 'dqlite for Node': 'three nodes' },
  missing: ['etcd: not here'],
  groups,
})

test('a spread is median, least and most, of any number of values', (t) => {
  t.deepEqual(spread([3, 1, 2]), { median: 2, min: 1, max: 3 })
  t.deepEqual(spread([4, 1, 2, 3]), { median: 2.5, min: 1, max: 4 })
  t.deepEqual(spread([]), { median: 0, min: 0, max: 0 })
})

test('a quantile is a value that occurred', (t) => {
  const values = Array.from({ length: 100 }, (_, i) => i + 1)
  t.is(quantile(values, 0.5), 51)
  t.is(quantile(values, 0.99), 100)
  t.is(quantile(values, 1), 100)
  t.is(quantile([], 0.5), 0)
})

test('a ratio compares figures of the same round, not medians', (t) => {
  // The machine was twice as fast in the second round: 10 times in each, though the medians say 10.7.
  t.is(medianRatio(rounds(100, 200, 300), rounds(10, 20, 30), 'opsPerSecond'), 10)
  t.is(medianRatio(rounds(100, 220), rounds(10, 20), 'opsPerSecond'), 10.5)
  t.is(medianRatio(rounds(100), [], 'opsPerSecond'), undefined)
  t.is(medianRatio(rounds(100), rounds(0), 'opsPerSecond'), undefined)
})

test('figures have as many digits as mean something', (t) => {
  t.is(formatFigure(12_345.6, 'count'), '12,346')
  t.is(formatFigure(0.0421, 'ms'), '0.042')
  t.is(formatFigure(4.25, 'ms'), '4.3')
  t.is(formatFigure(1234, 'ms'), '1,234')
})

test('a table names a question once, shows the range, and the ratio of all but the yardstick', (t) => {
  const { head, rows } = rowsOf(group({ 'dqlite for Node': rounds(100, 200), 'C dqlite': rounds(10, 20) }))
  t.deepEqual(head, ['', '', 'per second (min–max)', 'p50 ms', 'disk', 'of C dqlite'])
  t.deepEqual(rows, [
    ['insert 1 KiB, 64 clients', 'dqlite for Node', '150 (100–200)', '1.3', '', '10.00 ×'],
    ['', 'C dqlite', '15 (10–20)', '1.3', '', ''],
  ])
})

test('errors of a single round are shown', (t) => {
  const some = group({ ours: [0, 50, 0].map((errors) => ({ opsPerSecond: 1, errors })) })
  const { rows } = rowsOf({ ...some, columns: [some.columns[0]!, { key: 'errors', title: 'errors', unit: 'count' }] })
  t.is(rows[0]![3], '50')
})

test('a rate is limited by whoever has no processor time left, else by waiting', (t) => {
  const idle = { busyNode: 0.4, busyLoad: 0.3, busyAll: 0.6, busyStrangers: 0.05, writes: 0 }
  const limit = (shares: Partial<typeof idle>) => limitOf([{ ...idle, ...shares }])
  t.is(limit({ busyNode: 0.95 }), 'a node')
  t.is(limit({ busyLoad: 0.97, busyNode: 0.9 }), 'load generator')
  t.is(limit({ busyAll: 0.95 }), 'all processors')
  t.is(limit({ busyAll: 0.95, busyStrangers: 0.5 }), 'other programs')
  t.is(limit({ writes: 1 }), 'disk, network')
  t.is(limit({}), 'network')
  // Recorded before anybody looked.
  t.is(limitOf([{ opsPerSecond: 1, cpusBusiest: 0.9 }]), undefined)
  t.is(limitOf([]), undefined)
})

test('a table says what limited whom, if anybody looked, and a later run replaces that with its answers', (t) => {
  const answers = { 'dqlite for Node': rounds(100), 'C dqlite': rounds(10) }
  const looked = (limits: Record<string, string>): Group => {
    const { questions, ...rest } = group(answers)
    return { ...rest, questions: questions.map((question) => ({ ...question, limits })) }
  }
  const { head, rows } = rowsOf(looked({ 'dqlite for Node': 'a node' }))
  t.deepEqual(head.slice(-2), ['limited by', 'of C dqlite'])
  t.deepEqual(
    rows.map((cells) => cells.slice(-2)),
    [
      ['a node', '10.00 ×'],
      ['', ''],
    ],
  )
  const earlier = report(looked({ 'dqlite for Node': 'a node', 'C dqlite': 'network' }))
  const merged = mergeReports(earlier, report(group({ 'dqlite for Node': rounds(200) })))
  t.deepEqual(merged.groups[0]!.questions[0]!.limits, { 'C dqlite': 'network' })
})

test('without C dqlite there is a table without ratios', (t) => {
  const alone = group({ 'dqlite for Node': rounds(100) })
  t.is(rowsOf(alone).rows[0]!.at(-1), '')
  t.regex(terminalTable(alone), /dqlite for Node/)
})

test('Markdown says the machine, the systems and what was not measured', (t) => {
  const text = markdown(report(group({ 'dqlite for Node': rounds(100) })))
  t.regex(text, /\| processor \| 2 × <processor> \|/)
  t.regex(text, /Not measured: etcd: not here\./)
  t.regex(text, /\| insert 1 KiB, 64 clients \| dqlite for Node \| 100 \|/)
})

test('the chart has a bar per system, drawn to scale, and escapes what it is given', (t) => {
  const svg = chart(report(group({ 'dqlite for Node': rounds(100), 'C <dqlite>': rounds(25) })))
  const widths = [...svg.matchAll(/<rect [^>]*width="([\d.]+)"/g)].map((match) => Number(match[1]))
  t.is(widths.length, 2)
  t.true(Math.abs(widths[0]! / widths[1]! - 4) < 0.02)
  t.regex(svg, /C &lt;dqlite&gt;/)
  t.notRegex(svg, /<processor>|<dqlite>/)
  t.notRegex(svg, /NaN|undefined/)
})

test('the chart of a run that measured no load is empty but whole', (t) => {
  t.regex(chart(report()), /<\/svg>\n$/)
})

test('a later run replaces the answers it has and leaves the others', (t) => {
  const earlier = report(group({ 'dqlite for Node': rounds(1), etcd: rounds(5) }), { ...group({}), name: 'scan' })
  const later = report(group({ 'dqlite for Node': rounds(2) }))
  const merged = mergeReports(earlier, { ...later, missing: [] })
  t.deepEqual(
    merged.groups.map(({ name }) => name),
    ['load', 'scan'],
  )
  t.deepEqual(merged.groups[0]!.questions[0]!.answers, { 'dqlite for Node': rounds(2), etcd: rounds(5) })
  t.deepEqual(merged.missing, ['etcd: not here'], 'it was not asked for')
  t.deepEqual(mergeReports(earlier, { ...later, systems: { ...later.systems, etcd: '' }, missing: [] }).missing, [])
  t.is(merged.tookSeconds, 20)
  // Whoever reads the quotients has to know.
  t.regex(markdown(merged), /in parts, one after the other/)
})

test('a later run adds questions and groups', (t) => {
  const merged = mergeReports(
    report(group({ a: rounds(1) })),
    report(group({ a: rounds(2) }, 'another'), { ...group({}), name: 'fill' }),
  )
  t.deepEqual(
    merged.groups[0]!.questions.map(({ title }) => title),
    ['insert 1 KiB, 64 clients', 'another'],
  )
  t.is(merged.groups[1]!.name, 'fill')
})

test('a part from another machine says so above its own table, and all else stays as it was', (t) => {
  const earlier = mergeReports(report(group({ 'dqlite for Node': rounds(1) })), report())
  const merged = mergeReports(earlier, {
    ...report({ ...group({ 'a setting': rounds(2) }), name: 'settings', title: 'other settings' }),
    machine: { processor: 'another' },
    conditions: { rounds: 2, date: '2026-02-02' },
    systems: { 'dqlite for Node': 'under another load' },
    missing: [],
  })
  const [before, after] = markdown(merged).split('\n\n### other settings\n\n')
  t.is(before, markdown(earlier))
  t.regex(after!, /^Last measured with processor: another; date: 2026-02-02\.\n\n\|/)
})

test('only what is between the marks of a page is replaced', (t) => {
  const page = 'before\n<!-- figures -->\nold\n<!-- end -->\nafter\n'
  t.is(replaceFigures(page, 'new'), 'before\n<!-- figures -->\n\nnew\n\n<!-- end -->\nafter\n')
  t.throws(() => replaceFigures('no marks', 'new'), { message: /has no <!-- figures -->/ })
})
