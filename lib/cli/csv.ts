/**
 * Reads CSV as RFC 4180 has it, with line ends of any system. Knows cells and lines. Does not know types or tables.
 */
import { DqliteError } from '../errors.js'

// What a cell has outside of quotes; then what ends it.
const rest = /([^",\r\n]*)(,|\r\n|\n|\r|$)/y
const otherSeparator = /[^",\r\n;\t|]*([;\t|])/y
const separatorNames: Readonly<Record<string, string>> = { ';': 'semicolons', '\t': 'tabs' }
const lineEnd = /\r\n?|\n/

/** Behind the quotes that open here, with "" for a quote in them; else here. A pattern would need stack for each "". */
function behindQuotes(text: string, from: number): number {
  let at = from
  while (text[at] === '"') {
    const closing = text.indexOf('"', at + 1)
    if (closing < 0) break
    at = closing + 1
  }
  return at
}

/**
 * What many spreadsheets save as CSV would pass for one column. It is not read by its own separator either: its numbers
 * may have decimal commas, which SQLite takes for texts.
 */
function checkSeparator(text: string): void {
  otherSeparator.lastIndex = behindQuotes(text, 0)
  const found = otherSeparator.exec(text)?.[1]
  if (found !== undefined)
    throw new DqliteError(
      'BAD_PARAMETER',
      `CSV line 1: cells are separated by ${separatorNames[found] ?? found}; save the file with commas, or put the first name in quotes if it has one in it`,
    )
}

/** `null` is an empty cell without quotes. */
export type CsvRow = readonly (string | null)[]

/** Throws BAD_PARAMETER that names the line. */
export function parseCsv(text: string): CsvRow[] {
  checkSeparator(text)
  const rows: CsvRow[] = []
  let row: (string | null)[] = []
  for (let at = 0; at < text.length;) {
    const behind = behindQuotes(text, at)
    const isQuoted = behind > at
    rest.lastIndex = behind
    const found = rest.exec(text)
    if (found === null || (isQuoted && found[1] !== '')) {
      const line = text.slice(0, at).split(lineEnd).length
      throw new DqliteError(
        'BAD_PARAMETER',
        `CSV line ${line}: a quote that is not closed, or not at the edge of a cell; a cell with a quote in it stands in quotes, with that one doubled and no space around them`,
      )
    }
    const [whole, bare, end] = found
    row.push(isQuoted ? text.slice(at + 1, behind - 1).replaceAll('""', '"') : bare || null)
    at = behind + whole.length
    if (end === ',' && at < text.length) continue
    if (end === ',') row.push(null)
    rows.push(row)
    row = []
  }
  return rows
}

/** Where that row begins, from 1 on: a cell may have several lines. */
export const lineOf = (rows: readonly CsvRow[], row: CsvRow): number =>
  rows.slice(0, rows.indexOf(row)).reduce((line, before) => line + before.join().split(lineEnd).length, 1)
