/**
 * Rows as the caller wants them: objects or arrays, and the options for their values. Does not know where they come from.
 */
import type { RowOptions, SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import type { Executor } from './call-executor.js'
import type { QueryOptions } from './call-options.js'

/**
 * A row by the names of its columns. Of two columns with one name the later one is kept; `rowMode: 'array'` has both.
 */
export type Row = Record<string, SqlValue>

/** Rows with the names of their columns, which are there even without rows. */
export type RowList<R> = R[] & { readonly columns: readonly string[] }

/**
 * So many assignments turn an object into a dictionary of V8's, of four times the memory and twice the time; unless its hidden class
 * exists already. One row that is defined makes that. Not the first, as it costs as much as three.
 */
const wide = { columnsMin: 20, columnsMax: 128, definedRow: 4 }

export function shaper(columns: readonly string[], rowMode: QueryOptions['rowMode']): (row: SqlValue[]) => unknown {
  if (rowMode === 'array') return (row) => row
  const defined = (row: SqlValue[]): unknown => Object.fromEntries(columns.map((name, i) => [name, row[i]]))
  // An assignment would set the prototype, or throw where that is frozen.
  if (columns.some((name) => name in Object.prototype)) return defined
  const isWide = columns.length >= wide.columnsMin && columns.length <= wide.columnsMax
  let rows = 0
  return (row) => {
    if (isWide && ++rows === wide.definedRow) return defined(row)
    const object: Row = {}
    for (let i = 0; i < columns.length; i++) object[columns[i]!] = row[i]!
    return object
  }
}

const rowChoices = { integers: ['number', 'bigint'], dates: ['date', 'raw'], rowMode: ['object', 'array'] } as const

/** Throws BAD_OPTION. */
export function checkRowOptions(options: Pick<QueryOptions, keyof typeof rowChoices>): void {
  for (const name of ['integers', 'dates', 'rowMode'] as const) {
    const value = options[name]
    const choices: readonly unknown[] = rowChoices[name]
    if (value !== undefined && !choices.includes(value))
      throw new DqliteError('BAD_OPTION', `option ${name} is ${String(value)}; it must be ${choices.join(' or ')}`)
  }
}

export function rowOptionsOf(executor: Executor, options: RowOptions): RowOptions {
  checkRowOptions(options)
  return { ...executor.rowDefaults, ...pick(options) }
}

function pick({ integers, dates }: RowOptions): RowOptions {
  return { ...(integers && { integers }), ...(dates && { dates }) }
}

/** `columns` is not enumerable: the list is its rows. */
export const rowList = <R>(rows: unknown[], columns: readonly string[]): RowList<R> =>
  Object.defineProperty(rows, 'columns', { value: columns }) as RowList<R>
