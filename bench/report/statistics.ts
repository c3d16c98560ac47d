/** Medians, quantiles and quotients of a few figures, and how figures are written. */
import type { Figures, Unit } from './measurement.js'

/** Of ascending values; 0 for none. */
export function quantile(sorted: readonly number[], fraction: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(fraction * sorted.length))] ?? 0
}

export interface Spread {
  readonly median: number
  readonly min: number
  readonly max: number
}

export function spread(values: readonly number[]): Spread {
  const sorted = values.toSorted((a, b) => a - b)
  const middle = sorted.length >> 1
  const median = sorted.length % 2 === 1 ? sorted[middle]! : ((sorted[middle - 1] ?? 0) + (sorted[middle] ?? 0)) / 2
  return { median, min: sorted[0] ?? 0, max: sorted.at(-1) ?? 0 }
}

/** The median over rounds of one system's figure divided by another's in the same round; undefined where none can be. */
export function medianRatio(ours: readonly Figures[], theirs: readonly Figures[], key: string): number | undefined {
  const ratios = ours.flatMap((figures, round) => {
    const [a, b] = [figures[key], theirs[round]?.[key]]
    return a === undefined || b === undefined || b === 0 ? [] : [a / b]
  })
  return ratios.length === 0 ? undefined : spread(ratios).median
}

export function formatFigure(value: number, unit: Unit): string {
  switch (unit) {
    case 'count':
      return Math.round(value).toLocaleString('en-US')
    case 'µs':
      return value >= 10 ? formatFigure(value, 'count') : value.toFixed(1)
    case 'ms':
      return value >= 100 ? Math.round(value).toLocaleString('en-US') : value >= 1 ? value.toFixed(1) : value.toFixed(3)
    case 'seconds':
      return value >= 10 ? value.toFixed(1) : value.toFixed(3)
    case 'MB':
      return Math.round(value).toLocaleString('en-US')
    case 'KiB':
      return value.toFixed(1)
    case 'cpus':
      return value.toFixed(2)
  }
}
