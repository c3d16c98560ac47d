/**
 * Rows as text: a table, JSON, CSV, one line per value, or as go-dqlite's shell aligns them. Knows the values that a
 * client gives. Does not know where rows come from, nor where text goes.
 */
import type { SqlValue } from '../codec/tuple.js'
import { printable } from '../logger.js'
import { tableOf, tableWithin } from './output.js'

export const modes = ['table', 'json', 'csv', 'line', 'tabular'] as const
export type Mode = (typeof modes)[number]

export const isMode = (word: string): word is Mode => (modes as readonly string[]).includes(word)

/** Rows as they come; `columns` is known once the first was asked for. */
export interface RowSource extends AsyncIterable<SqlValue[]> {
  readonly columns: readonly string[] | undefined
}

/**
 * Text in parts: of a large result only a few rows are in memory, except where widths need all of them. With `columns`, those
 * of a terminal, no table is wider.
 */
export async function* rendered(
  mode: Mode,
  rows: RowSource,
  columns?: number,
): AsyncGenerator<string, undefined, undefined> {
  switch (mode) {
    case 'table':
      return yield* tables(rows, columns)
    case 'tabular':
      return yield* tabular(await Array.fromAsync(rows), rows.columns ?? [])
    case 'csv':
      return yield* csv(rows)
    case 'json':
      return yield* json(rows)
    case 'line':
      return yield* lines(rows)
  }
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex')

export function textOf(value: SqlValue): string {
  if (value === null) return 'NULL'
  if (value instanceof Uint8Array) return `x'${hex(value)}'`
  if (value instanceof Date) return value.toISOString()
  return typeof value === 'string' ? printable(value) : String(value)
}

/** Widths need all rows: a large result is several tables, so that the first are seen soon. */
const tableRowsMax = 1000

async function* tables(rows: RowSource, columnsMax = Infinity): AsyncGenerator<string, undefined, undefined> {
  let part: SqlValue[][] = []
  let isFirst = true
  let isCut = false
  const table = (): string => {
    const head = rows.columns ?? []
    if (head.length === 0) return ''
    const cells = part.map((row) => row.map(textOf))
    if (columnsMax === Infinity) return `${tableOf(head, cells)}\n`
    const within = tableWithin(columnsMax, head, cells)
    isCut ||= within.isCut
    return `${within.text}\n`
  }
  for await (const row of rows) {
    if (part.length === tableRowsMax) {
      yield table()
      isFirst = false
      part = []
    }
    part.push(row)
  }
  if (part.length > 0 || isFirst) yield table()
  if (isCut) yield 'cut to the width of the terminal; .mode line shows all\n'
}

async function* lines(rows: RowSource): AsyncGenerator<string, undefined, undefined> {
  let isFirst = true
  for await (const row of rows) {
    const names = (rows.columns ?? []).map(printable)
    const width = Math.max(...names.map((name) => name.length))
    yield `${isFirst ? '' : '\n'}${row.map((value, i) => `${names[i]!.padStart(width)} = ${textOf(value)}\n`).join('')}`
    isFirst = false
  }
}

// ---------------------------------------------------------------------------------------------------- CSV

/** RFC 4180, lines end as on Unix. NULL is nothing, the empty text is "". */
function csvCell(value: SqlValue): string {
  if (value === null) return ''
  if (value instanceof Uint8Array) return csvCell(hex(value))
  if (value === Infinity || value === -Infinity) return jsonValue(value)
  if (value instanceof Date) return value.toISOString()
  // As it is stored: imported again, the word would be a text, and to SQLite the text 'true' is false.
  if (typeof value === 'boolean') return value ? '1' : '0'
  const text = String(value)
  return text === '' || /[",\r\n]/.test(text) ? inQuotes(text) : text
}

const inQuotes = (text: string): string => `"${text.replaceAll('"', '""')}"`

/** By the first line readers, `.import` too, guess at the separator and the encoding. */
const csvName = (name: string): string => (/[;\t|\ufeff]/.test(name) ? inQuotes(name) : csvCell(name))

async function* csv(rows: RowSource): AsyncGenerator<string, undefined, undefined> {
  let hasHead = false
  const head = (): string => {
    hasHead = true
    return rows.columns === undefined || rows.columns.length === 0 ? '' : `${rows.columns.map(csvName).join(',')}\n`
  }
  for await (const row of rows) yield `${hasHead ? '' : head()}${row.map(csvCell).join(',')}\n`
  if (!hasHead) yield head()
}

// ---------------------------------------------------------------------------------------------------- JSON

/** Integers keep all their digits; a blob is its bytes in hexadecimal. */
function jsonValue(value: SqlValue): string {
  if (value instanceof Uint8Array) return `"${hex(value)}"`
  if (typeof value === 'bigint') return String(value)
  // Infinity, which JSON has no word for, and which every reader makes of this.
  if (typeof value === 'number' && !Number.isFinite(value)) return value > 0 ? '1e999' : '-1e999'
  return JSON.stringify(value)
}

/** One line, so that the results of several statements can be told apart. */
async function* json(rows: RowSource): AsyncGenerator<string, undefined, undefined> {
  let isFirst = true
  for await (const row of rows) {
    const names = rows.columns ?? []
    const members = row.map((value, i) => `${JSON.stringify(names[i])}:${jsonValue(value)}`)
    yield `${isFirst ? '[' : ','}{${members.join(',')}}`
    isFirst = false
  }
  if (!isFirst) yield ']\n'
  else if (rows.columns !== undefined && rows.columns.length > 0) yield '[]\n'
}

// ---------------------------------------------------------------------------------------------------- as go-dqlite

/** A value as Go's %v shows it. */
function goText(value: SqlValue): string {
  if (value === null) return '<nil>'
  if (value instanceof Uint8Array) return `[${value.join(' ')}]`
  if (value instanceof Date) return goTime(value)
  return typeof value === 'number' ? goNumber(value) : String(value)
}

/** The shortest that reads back, with an exponent of two digits below 1e-4 and from 1e6 on. */
function goNumber(value: number): string {
  if (!Number.isFinite(value)) return value > 0 ? '+Inf' : '-Inf'
  if (value === 0) return Object.is(value, -0) ? '-0' : '0'
  const size = Math.abs(value)
  if (size >= 1e-4 && size < 1e6) return String(value)
  return value.toExponential().replace(/e([-+])(\d)$/, 'e$10$2')
}

function goTime(time: Date): string {
  const [day, clock] = time.toISOString().split('T') as [string, string]
  return `${day} ${clock.slice(0, -1).replace(/\.?0+$/, '')} +0000 UTC`
}

/** At it lines are given out: one wide cell makes all of them long, together longer than a string can be. */
const partCharactersMax = 64 * 1024

/** Cells end with tabs, columns are as wide as their widest cell and a multiple of 8 (client-protocol §14.1). */
function* tabular(rows: readonly SqlValue[][], columns: readonly string[]): Generator<string, undefined, undefined> {
  if (columns.length === 0) return
  const tabWidth = 8
  const cells = [columns, ...rows.map((row) => row.map(goText))]
  const length = (text: string): number => text.replace(/[\u{10000}-\u{10ffff}]/gu, ' ').length
  const stops = columns.map((_, i) => {
    let widest = 0
    for (const row of cells) widest = Math.max(widest, length(row[i]!))
    return Math.ceil((widest + 1) / tabWidth)
  })
  const line = (row: readonly string[]): string =>
    row.map((cell, i) => cell + '\t'.repeat(stops[i]! - Math.floor(length(cell) / tabWidth))).join('')
  let part = ''
  for (const row of cells) {
    part += `${line(row)}\n`
    if (part.length < partCharactersMax) continue
    yield part
    part = ''
  }
  yield part
}
