/**
 * Cuts a script into statements and commands: SQL ends at a semicolon outside of texts, comments and trigger bodies, a
 * command of the shell begins with a dot and ends with its line. Does not know what they mean, nor who types them.
 */
import assert from 'node:assert/strict'
import { isUtf8 } from 'node:buffer'
import { DqliteError } from '../errors.js'

export interface ScriptItem {
  readonly kind: 'sql' | 'command'
  readonly text: string
  /** In which it begins. */
  readonly line: number
}

export interface Script {
  readonly items: readonly ScriptItem[]
  /** What follows the last semicolon; empty if that is only space and comments. */
  readonly rest: string
  readonly restLine: number
}

// Whole tokens. A text or comment that is not closed matches to the end of the script, and is then not complete.
// A text with a doubled quote is two of them, and one match takes a thousand. A group that is repeated without a limit, or the
// flag u, would need stack for each character of a value.
const space = /\s+|--[^\n]*(?:\n|$)|\/\*[^]*?\*\//y
const token = /(?:'[^']*'){1,1000}|"[^"]*"|`[^`]*`|\[[^\]]*\]|[\w$\x80-\uffff]+|\S/y
const opener = /^(?:['"`[]|\/\*)/
const command = /\.[^\r\n;]*/y
/** Between statements, as in SQLite's own shell. */
const remark = /#[^\r\n]*/y

function matchAt(pattern: RegExp, text: string, at: number): string | undefined {
  pattern.lastIndex = at
  return pattern.exec(text)?.[0]
}

/** The line of each place that it is asked for, from front to back. */
function lineCounter(text: string, firstLine: number): (at: number) => number {
  let line = firstLine
  let lineFeed = text.indexOf('\n')
  return (at) => {
    for (; lineFeed >= 0 && lineFeed < at; line++) lineFeed = text.indexOf('\n', lineFeed + 1)
    return line
  }
}

export function cutScript(text: string, firstLine = 1): Script {
  const lineAt = lineCounter(text, firstLine)
  const items: ScriptItem[] = []
  let at = 0
  for (;;) {
    at = skipSpace(text, at)
    if (text[at] === ';') {
      at++
    } else if (text[at] === '#') {
      at += matchAt(remark, text, at)!.length
    } else if (text[at] === '.') {
      const line = matchAt(command, text, at)!
      items.push({ kind: 'command', text: line.trim(), line: lineAt(at) })
      at += line.length
    } else {
      const end = at === text.length ? undefined : endOfStatement(text, at)
      if (end === undefined) return { items, rest: text.slice(at), restLine: lineAt(at) }
      items.push({ kind: 'sql', text: withoutSpaceAtEnd(text.slice(at, end - 1)), line: lineAt(at) })
      at = end
    }
  }
}

/** Not trim(): to SQLite a space beyond ASCII is a letter of the name before it. A pattern would go through all of the text. */
function withoutSpaceAtEnd(text: string): string {
  let end = text.length
  while (/[\t-\r ]/.test(text.charAt(end - 1))) end--
  return text.slice(0, end)
}

function skipSpace(text: string, from: number): number {
  let at = from
  for (let found; (found = matchAt(space, text, at)) !== undefined;) at += found.length
  return at
}

/** Behind its semicolon; undefined: it is not complete. A trigger ends with `; END;` */
function endOfStatement(text: string, from: number): number | undefined {
  const head: string[] = []
  const headWords = 6
  const keywordLettersMax = 12 // more than those below have: a value may have millions
  let isTrigger = false
  let previous = ''
  let beforePrevious = ''
  for (let at = from; ;) {
    at = skipSpace(text, at)
    if (at === text.length || text.startsWith('/*', at)) return undefined
    const found = matchAt(token, text, at)!
    if (found.length === 1 && opener.test(found)) return undefined
    at += found.length
    if (found === ';' && (!isTrigger || (previous === 'end' && beforePrevious === ';'))) return at
    beforePrevious = previous
    previous = found.slice(0, keywordLettersMax).toLowerCase()
    if (head.length < headWords) {
      head.push(previous)
      isTrigger = /^(?:explain (?:query plan )?)?create (?:temp |temporary )?trigger\b/.test(head.join(' '))
    }
  }
}

/** A complete text in one line, without comments; undefined: something in quotes goes over several lines. */
export function inOneLine(text: string): string | undefined {
  const parts: string[] = []
  for (let at = 0; at < text.length;) {
    const gap = matchAt(space, text, at)
    const found = gap ?? matchAt(token, text, at)!
    if (gap === undefined && found.includes('\n')) return undefined
    if (gap === undefined) parts.push(found)
    else if (parts.at(-1) !== ' ') parts.push(' ')
    at += found.length
  }
  return parts.join('').trim()
}

/**
 * All of a source in pieces of whole lines: it may be longer than a string can be. Refused before any of it is used if it
 * is not UTF-8: every letter beyond ASCII would be stored as U+FFFD.
 */
export async function piecesOf(chunks: AsyncIterable<Buffer>, source: string): Promise<Buffer[]> {
  const pieces: Buffer[] = []
  let begun: Buffer[] = []
  for await (const chunk of chunks) {
    const end = chunk.lastIndexOf('\n') + 1
    if (end > 0) {
      pieces.push(Buffer.concat([...begun, chunk.subarray(0, end)]))
      begun = []
    }
    begun.push(chunk.subarray(end))
  }
  pieces.push(Buffer.concat(begun))
  // Without its mark, UTF-16 of plain letters is valid UTF-8.
  if (pieces.some((piece) => piece.includes(0)))
    throw new DqliteError(
      'BAD_PARAMETER',
      `${source} has NUL bytes: it is no text, or UTF-16, which iconv -f UTF-16 -t UTF-8 converts`,
    )
  if (!pieces.every(isUtf8))
    throw new DqliteError(
      'BAD_PARAMETER',
      `${source} is not UTF-8 in line ${firstLineNotUtf8(pieces)}; save it as UTF-8, or convert it, for example by iconv -f WINDOWS-1252 -t UTF-8`,
    )
  return pieces
}

function firstLineNotUtf8(pieces: readonly Buffer[]): number {
  let before = 0
  for (const piece of pieces) {
    const lines = piece.toString('latin1').split(/\r\n?|\n/)
    const at = isUtf8(piece) ? -1 : lines.findIndex((line) => !isUtf8(Buffer.from(line, 'latin1')))
    if (at >= 0) return before + at + 1
    before += lines.length - 1
  }
  assert.fail('one of them is not')
}

/**
 * To SQLite only LF ends a comment: of a script whose lines end with CR, all behind the first `--` would be passed over, be it
 * the WHERE of a DELETE. Such a script is one line. Later ones are left alone: in a dump any text may have CR.
 */
function checkLineEnds(first: Buffer): void {
  const lineFeed = first.indexOf('\n')
  const bytes = first.subarray(0, lineFeed < 0 ? first.length : lineFeed)
  if (!bytes.includes('--') || !bytes.includes('\r')) return
  const line = bytes.toString()
  let comment = 0
  while (comment < line.length && !line.startsWith('--', comment))
    comment += (matchAt(space, line, comment) ?? matchAt(token, line, comment)!).length
  const end = line.indexOf('\r', comment)
  if (end < 0 || line.slice(end).trim() === '') return
  const number = line.slice(0, end).split('\r').length
  throw new DqliteError(
    'BAD_PARAMETER',
    `line ${number} ends with CR alone, which ends no comment (--): save the script with LF or CRLF`,
  )
}

/** The last statement needs no semicolon. Throws `ifIncomplete`, behind all the others, if it is not complete even so. */
export function* itemsOf(pieces: readonly Buffer[], ifIncomplete: string): Generator<ScriptItem> {
  if (pieces[0] !== undefined) checkLineEnds(pieces[0])
  let text = ''
  let line = 1
  let restLength = 0
  for (const piece of pieces) {
    text += piece.toString()
    // A statement of many pieces is not gone through anew for each.
    if (text.length < 2 * restLength) continue
    const { items, rest, restLine } = cutScript(text, line)
    yield* items
    text = rest
    line = restLine
    restLength = rest.length
  }
  const { items, rest, restLine } = cutScript(`${text}\n;`, line)
  yield* items
  if (rest !== '') throw new DqliteError('SQLITE_ERROR', `${ifIncomplete}; it begins in line ${restLine}`)
}
