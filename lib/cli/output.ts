/**
 * How commands speak: lines, tables and JSON, the same at a terminal and in a file. Knows that text may come from a
 * database or the network. Does not know what is said.
 */
import type stringWidth from 'string-width'
import { fstatSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { asLine, printable, printableJson } from '../logger.js'

const require = createRequire(import.meta.url)

export const say = (text = ''): void => void process.stdout.write(`${text}\n`)

/**
 * To a file Node.js writes standard output once, and does not look how much was taken: on a disk that is full, if only for a moment, a
 * dump would lack its end or a part, and no write would have failed.
 */
export function writeOutputWhole(): void {
  const { stdout } = process
  if (!fstatSync(stdout.fd).isFile()) return
  stdout._write = (bytes: Buffer, _encoding, done) => {
    try {
      writeFileSync(stdout.fd, bytes)
    } catch (error) {
      return done(error as Error)
    }
    done()
  }
}

/** To whoever runs the command, beside its output: one line. */
export const tell = (text: string): void => void process.stderr.write(`dqlite: ${asLine(text)}\n`)

export type Cell = string | number

let measure: typeof stringWidth | undefined

/** In columns of a terminal. Most runs show nothing but ASCII, and would start later for the package. */
const widthOf = (line: string): number =>
  /^[ -~]*$/.test(line)
    ? line.length
    : (measure ??= (require('string-width') as { default: typeof stringWidth }).default)(line)

/** Of a cell that is cut: a letter, and what says that there is more. */
const cutCellColumnsMin = 2
/** A space on each side, and a border. */
const columnsAroundCell = 3

/** No colours: the output is read in files as often as in terminals. */
export const tableOf = (head: readonly string[], rows: readonly (readonly Cell[])[]): string =>
  tableWithin(Infinity, head, rows).text

/**
 * Not wider than that: where it would be, the widest columns are cut, and `…` says so. Not by cli-table3, whose looks it has:
 * that takes 20 seconds for one value of a hundred lines.
 */
export function tableWithin(
  columns: number,
  head: readonly string[],
  rows: readonly (readonly Cell[])[],
): { readonly text: string; readonly isCut: boolean } {
  const parts = [[head], rows]
    .map((part) => part.flatMap((row) => linesOf(row, columns)))
    .filter((part) => part.length > 0)
  if (parts.length === 0) return { text: '', isCut: false }
  const wanted: number[] = []
  for (const line of parts.flat())
    for (const [i, cell] of line.entries()) wanted[i] = Math.max(wanted[i] ?? 0, widthOf(cell))
  const widths = shares(columns - 1 - wanted.length * columnsAroundCell, wanted)
  const border = (joint: string): string => widths.map((width) => '─'.repeat(width + 2)).join(joint)
  const drawn = (line: readonly string[]): string =>
    `│ ${widths.map((width, i) => fitted(line[i] ?? '', width)).join(' │ ')} │\n`
  const inside = parts.map((part) => part.map(drawn).join('')).join(`├${border('┼')}┤\n`)
  return { text: `┌${border('┬')}┐\n${inside}└${border('┴')}┘`, isCut: widths.some((width, i) => width < wanted[i]!) }
}

/** A row is as high as its highest cell. */
function linesOf(row: readonly Cell[], columns: number): string[][] {
  // A tab is as wide as where it stands wants it, which would shift the border.
  const cells = row.map((cell) => printable(String(cell)).replaceAll('\t', '    ').split('\n'))
  const length = Math.max(0, ...cells.map((lines) => lines.length))
  // What cannot be seen anyway need not be measured.
  const short = (line = ''): string => (line.length > 2 * columns ? `${line.slice(0, 2 * columns)}…` : line)
  return Array.from({ length }, (_, at) => cells.map((lines) => short(lines[at])))
}

/** What narrow columns do not need goes to the others. */
function shares(room: number, wanted: readonly number[]): number[] {
  const widths = [...wanted]
  const narrowestFirst = [...wanted.entries()].sort(([, one], [, other]) => one - other)
  for (const [at, [i, width]] of narrowestFirst.entries()) {
    widths[i] = Math.min(width, Math.max(Math.floor(room / (wanted.length - at)), cutCellColumnsMin))
    room -= widths[i]
  }
  return widths
}

function fitted(line: string, width: number): string {
  const free = width - widthOf(line)
  if (free >= 0) return line + ' '.repeat(free)
  let kept = ''
  let left = width - 1
  for (const letter of line) {
    if ((left -= widthOf(letter)) < 0) break
    kept += letter
  }
  return `${kept}…${' '.repeat(Math.max(0, width - 1 - widthOf(kept)))}`
}

/** Nothing without rows. */
export function sayTable(head: readonly string[], rows: readonly (readonly Cell[])[]): void {
  if (rows.length > 0) say(tableOf(head, rows))
}

/** Ids have 64 bits, more than a reader of JSON may keep: they are strings. */
export const plainJson = (value: unknown): string =>
  printableJson(JSON.stringify(value, (_, each: unknown) => (typeof each === 'bigint' ? each.toString() : each), 2))
