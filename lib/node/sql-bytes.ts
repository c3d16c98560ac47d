/**
 * What the bytes of an SQL text say before SQLite has looked at them. Knows blanks, comments, quotes and semicolons; does
 * not know statements, nor whether they are right.
 */
import { asBuffer } from '../codec/bytes.js'

const [newline, quote, doubleQuote, dash, slash, asterisk] = [0x0a, 0x27, 0x22, 0x2d, 0x2f, 0x2a]
const [semicolon, bracket, closingBracket, backtick] = [0x3b, 0x5b, 0x5d, 0x60]

/** Tab, newline, form feed, carriage return, space, semicolon. */
const blanks: ReadonlySet<number> = new Set([0x09, newline, 0x0c, 0x0d, 0x20, semicolon])

/** Blanks and comments behind a statement; more count as another statement. A request may have millions: seconds of the loop. */
const tailPiecesMax = 32 * 1024
/** The same: to find the end of a comment of asterisks takes 7 ms for so many. */
const tailBytesMax = 1024 * 1024

/** Behind the comment that begins here; `at`: none does. One without an end goes to the end of the text, if that is not at once. */
function skipComment(sql: Uint8Array, at: number): number {
  if (sql[at] === dash && sql[at + 1] === dash) return behind(sql, '\n', at)
  if (sql[at] === slash && sql[at + 1] === asterisk && at + 2 < sql.length) return behind(sql, '*/', at + 2)
  return at
}

/** Behind the blank, semicolon or comment that is here; `at`: none is. */
const skipGap = (sql: Uint8Array, at: number): number => (blanks.has(sql[at]!) ? at + 1 : skipComment(sql, at))

function behind(sql: Uint8Array, end: string, from: number): number {
  const at = asBuffer(sql).indexOf(end, from, 'latin1')
  return at < 0 ? sql.length : at + end.length
}

/**
 * Is there more than blanks, semicolons and comments? Looked at, not prepared: to prepare some PRAGMAs is to run them.
 * A tail that does not even compile is one, too (client-protocol §7.4).
 */
export function hasStatementAfter(sql: Uint8Array, tail: number): boolean {
  if (sql.length - tail > tailBytesMax) return true
  for (let at = tail, pieces = 0; at < sql.length; pieces++) {
    const next = skipGap(sql, at)
    if (next === at || pieces === tailPiecesMax) return true
    at = next
  }
  return false
}

/**
 * Does the statement at `from` have more than so many bytes? Up to its first semicolon outside of quotes and comments: one
 * that makes a trigger may be longer.
 */
export function isLongStatement(text: Uint8Array, from: number, bytesMax: number): boolean {
  const limit = from + bytesMax
  if (text.length <= limit) return false
  const sql = text.subarray(0, limit) // no end is looked for beyond
  let at = from
  // SQLite goes through empty statements, and compiles the first that is not.
  for (let next; at < limit && (next = skipGap(sql, at)) > at;) at = next
  while (at < limit) {
    switch (sql[at]!) {
      case semicolon:
        return false
      case quote:
      case doubleQuote:
      case backtick:
        // A doubled quote ends one text and begins the next.
        at = sql.indexOf(sql[at]!, at + 1) + 1
        if (at === 0) return true
        break
      case bracket:
        at = sql.indexOf(closingBracket, at + 1) + 1
        if (at === 0) return true
        break
      case dash:
      case slash:
        at = Math.max(at + 1, skipComment(sql, at))
        break
      default:
        at++
    }
  }
  return true
}
