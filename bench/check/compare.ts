/**
 * Measured counts beside recorded ones: what got worse by more than its tolerance, said in a sentence. Pure. Less is
 * better for every count.
 */

/** By `insert, 1 client: leader instructions`. */
export type Counts = Readonly<Record<string, number>>

export interface Recorded {
  /** Counts of instructions and of allocations are those of this Node.js and processor only. */
  readonly platform: string
  readonly counts: Counts
}

export interface Verdict {
  readonly name: string
  readonly expected?: number
  readonly measured?: number
  readonly tolerance: number
  readonly verdict: 'same' | 'worse' | 'better' | 'new' | 'skipped'
}

/**
 * How far a count may be off. A select is the same work every time; what an insert costs depends on which way the log
 * writer goes, which other processes disturb (docs/performance.md says by how much).
 */
interface Rule {
  readonly suffix: string
  readonly insert: number
  readonly select: number
  /** On top, per request: what a node does by the clock is more per request where requests take longer. */
  readonly slack: number
  /** True if another platform has other figures. */
  readonly isOfPlatform: boolean
}

export const rules: readonly Rule[] = [
  { suffix: 'instructions', insert: 0.25, select: 0.1, slack: 0, isOfPlatform: true },
  { suffix: 'simulated instructions of all', insert: 0.03, select: 0.03, slack: 0, isOfPlatform: true },
  { suffix: 'system calls', insert: 0.3, select: 0.15, slack: 0, isOfPlatform: false },
  { suffix: 'allocated bytes', insert: 0.2, select: 0.1, slack: 100, isOfPlatform: true },
]

const ruleOf = (name: string): Rule => {
  const rule = rules.find(({ suffix }) => name.endsWith(suffix))
  if (rule === undefined) throw new Error(`no tolerance for the count "${name}"`)
  return rule
}

export function compare(recorded: Recorded, measured: Counts, platform: string): Verdict[] {
  const names = new Set([...Object.keys(recorded.counts), ...Object.keys(measured)])
  return [...names].map((name) => {
    const { isOfPlatform, slack, ...tolerances } = ruleOf(name)
    const [expected, now] = [recorded.counts[name], measured[name]]
    const relative = name.startsWith('select') ? tolerances.select : tolerances.insert
    const tolerance = relative + (expected === undefined ? 0 : slack / expected)
    const known = {
      name,
      tolerance,
      ...(expected !== undefined && { expected }),
      ...(now !== undefined && { measured: now }),
    }
    if (expected === undefined) return { ...known, verdict: 'new' }
    if (now === undefined || (isOfPlatform && platform !== recorded.platform)) return { ...known, verdict: 'skipped' }
    if (now > expected * (1 + tolerance)) return { ...known, verdict: 'worse' }
    return { ...known, verdict: now < expected * (1 - tolerance) ? 'better' : 'same' }
  })
}

const figure = (value: number) => (value >= 100 ? Math.round(value).toLocaleString('en-US') : value.toFixed(2))

export function sentence({ name, expected, measured, tolerance, verdict }: Verdict): string {
  const both = `${figure(measured ?? 0)} instead of ${figure(expected ?? 0)} per request`
  const percent = `${Math.round(((measured ?? 0) / (expected ?? 1) - 1) * 100)} %`
  switch (verdict) {
    case 'worse':
      return `${name}: ${both}, ${percent} more; at most ${Math.round(tolerance * 100)} % are tolerated`
    case 'better':
      return `${name}: ${both}; record it with npm run bench -- --check=processes --record`
    case 'same':
      return `${name}: ${both}`
    case 'new':
      return `${name}: ${figure(measured ?? 0)} per request, not recorded yet`
    case 'skipped':
      return `${name}: not compared`
  }
}
