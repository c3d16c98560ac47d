/** The report as tables: for the terminal, and the same rows as Markdown. */
import Table from 'cli-table3'
import type { Group, Report } from './measurement.js'
import { formatFigure, medianRatio, spread } from './statistics.js'

/** Whom the others are compared with. */
export const yardstick = 'C dqlite'

/** Shown of the worst round: a median would hide the one that went wrong. */
const failureKeys: ReadonlySet<string> = new Set(['errors', 'failed'])

/** The head and the cells of a group; the title of a question stands in its first row only. */
export function rowsOf(group: Group): { readonly head: string[]; readonly rows: string[][] } {
  const [main] = group.columns
  const head = ['', '', ...group.columns.map((column, i) => (i === 0 ? `${column.title} (min–max)` : column.title))]
  const hasLimits = group.questions.some(({ limits = {} }) => Object.keys(limits).length > 0)
  const rows = group.questions.flatMap(({ title, answers, limits }) =>
    Object.entries(answers).map(([system, rounds], row) => {
      const cells = group.columns.map(({ key, unit }, i) => {
        const known = rounds.flatMap((figures) => figures[key] ?? [])
        if (known.length === 0) return ''
        const { median, min, max } = spread(known)
        const middle = formatFigure(failureKeys.has(key) ? max : median, unit)
        return i > 0 || known.length === 1
          ? middle
          : `${middle} (${formatFigure(min, unit)}–${formatFigure(max, unit)})`
      })
      const ratio = system === yardstick ? undefined : medianRatio(rounds, answers[yardstick] ?? [], main!.key)
      const limit = hasLimits ? [limits?.[system] ?? ''] : []
      return [row === 0 ? title : '', system, ...cells, ...limit, ratio === undefined ? '' : `${ratio.toFixed(2)} ×`]
    }),
  )
  return { head: [...head, ...(hasLimits ? ['limited by'] : []), `of ${yardstick}`], rows }
}

export function terminalTable(group: Group): string {
  const { head, rows } = rowsOf(group)
  const table = new Table({
    head: [group.title, ...head.slice(1)],
    style: { head: [], border: [], compact: true },
    colAligns: head.map((_, i) => (i < 2 ? 'left' : 'right')),
  })
  table.push(...rows)
  return table.toString()
}

const line = (cells: readonly string[]) => `| ${cells.join(' | ')} |`

export function markdown(report: Report): string {
  const facts = (all: Readonly<Record<string, string | number>>) =>
    Object.entries(all).map(([name, value]) => line([name, String(value)]))
  const tables = report.groups.flatMap((group) => {
    const { head, rows } = rowsOf(group)
    const rule = head.map((_, i) => (i < 2 ? '---' : '--:'))
    const differences = Object.entries(group.differences ?? {}).map(([name, value]) => `${name}: ${value}`)
    const note = differences.length === 0 ? [] : [`Last measured with ${differences.join('; ')}.`, '']
    return ['', `### ${group.title}`, '', ...note, line(head), line(rule), ...rows.map(line)]
  })
  return [
    ...[line(['machine', '']), line(['---', '---']), ...facts(report.machine), ...facts(report.conditions)],
    ...['', line(['system', '']), line(['---', '---']), ...facts(report.systems)],
    ...(report.missing.length === 0 ? [] : ['', ...report.missing.map((each) => `Not measured: ${each}.`)]),
    ...tables,
  ].join('\n')
}
