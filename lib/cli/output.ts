/**
 * How commands speak: lines, tables and JSON, the same at a terminal and in a file. Knows that text may come from a
 * database or the network. Does not know what is said.
 */
import type CliTable from 'cli-table3'
import { createRequire } from 'node:module'
import { asLine, printable } from '../logger.js'

const require = createRequire(import.meta.url)

export const say = (text = ''): void => void process.stdout.write(`${text}\n`)

/** To whoever runs the command, beside its output: one line. */
export const tell = (text: string): void => void process.stderr.write(`dqlite: ${asLine(text)}\n`)

export type Cell = string | number

/** No colours: the output is read in files as often as in terminals. */
export function tableOf(
  head: readonly string[],
  rows: readonly (readonly Cell[])[],
  colWidths: readonly number[] = [],
): string {
  // Only now: most runs show no table, and would start a fifteenth later.
  const Table = require('cli-table3') as typeof CliTable
  const table = new Table({
    ...(head.length > 0 && { head: head.map(printable) }),
    colWidths: [...colWidths],
    style: { head: [], border: [], compact: true },
  })
  // A tab is as wide as where it stands wants it, which would shift the border.
  for (const row of rows) table.push(row.map((cell) => printable(String(cell)).replaceAll('\t', '    ')))
  return table.toString()
}

/** Of a cell that is cut: a letter, what says that there is more, and a space on each side. */
const cutCellColumnsMin = 4

/** Not wider than that: where it would be, the widest columns are cut, and `…` says so. */
export function tableWithin(
  columns: number,
  head: readonly string[],
  rows: readonly (readonly string[])[],
): { readonly text: string; readonly isCut: boolean } {
  // What cannot be seen anyway need not be measured.
  const tooLong = new RegExp(`([^\\n]{${columns}})[^\\n]+`, 'g')
  const short = rows.map((row) => row.map((cell) => cell.replaceAll(tooLong, '$1…')))
  const text = tableOf(head, short)
  const border = text.slice(0, text.indexOf('\n'))
  if (border.length <= columns) return { text, isCut: false }
  const widths = border
    .slice(1, -1)
    .split('┬')
    .map((column) => column.length)
  let room = columns - widths.length - 1
  const narrowestFirst = widths.map((width, i) => ({ width, i })).sort((one, other) => one.width - other.width)
  for (const [at, { width, i }] of narrowestFirst.entries()) {
    const share = Math.floor(room / (widths.length - at))
    widths[i] = Math.min(width, Math.max(share, cutCellColumnsMin))
    room -= widths[i]
  }
  return { text: tableOf(head, short, widths), isCut: true }
}

/** Nothing without rows. */
export function sayTable(head: readonly string[], rows: readonly (readonly Cell[])[]): void {
  if (rows.length > 0) say(tableOf(head, rows))
}

/** Ids have 64 bits, more than a reader of JSON may keep: they are strings. */
export const plainJson = (value: unknown): string =>
  JSON.stringify(value, (_, each: unknown) => (typeof each === 'bigint' ? each.toString() : each), 2)
