/**
 * Prepared statements of one connection by their text, so that a text that comes again is not compiled again. Knows
 * which are lent out; does not know what a statement does.
 *
 * Texts are compared as bytes: to make a string of a text and to hash it costs more than to look at the few statements
 * that a connection has, the one used last first.
 */
import { asBuffer } from '../codec/bytes.js'

/** Statements kept; the one unused for longest goes. */
const statementsMax = 32
/** A longer text is not worth a place. */
const sqlBytesMax = 32 * 1024
/** Up to here a loop is cheaper than a call. */
const loopBytesMax = 256

interface Cacheable {
  finalize(): void
}

interface Place<S> {
  readonly sql: Buffer
  readonly statement: S
  isLent: boolean
}

export class StatementCache<S extends Cacheable> {
  /** The one used last first. */
  #places: Place<S>[] = []

  /** An idle statement of this text, now lent. */
  lend(sql: Uint8Array): S | undefined {
    const place = this.#find(sql)
    if (place === undefined || place.isLent) return undefined
    place.isLent = true
    return place.statement
  }

  /** Takes a new statement in as lent. False: there is no place for it, it stays the caller's. */
  add(sql: Uint8Array, statement: S): boolean {
    if (sql.length > sqlBytesMax || this.#find(sql) !== undefined) return false
    if (this.#places.length >= statementsMax) {
      const last = this.#places.at(-1)!
      if (last.isLent) return false
      this.#places.pop()
      last.statement.finalize()
    }
    this.#places.unshift({ sql: Buffer.from(sql), statement, isLent: true })
    return true
  }

  giveBack(statement: S): void {
    const place = this.#places.find((candidate) => candidate.statement === statement)
    if (place !== undefined) place.isLent = false
  }

  clear(): void {
    this.#places = []
  }

  /** And moves it to the front. */
  #find(sql: Uint8Array): Place<S> | undefined {
    const places = this.#places
    for (let i = 0; i < places.length; i++) {
      const place = places[i]!
      if (!isEqual(place.sql, sql)) continue
      for (let to = i; to > 0; to--) places[to] = places[to - 1]! // V8 has no quick `copyWithin` for arrays
      places[0] = place
      return place
    }
    return undefined
  }
}

function isEqual(one: Buffer, other: Uint8Array): boolean {
  const { length } = one
  if (length !== other.length) return false
  if (length > loopBytesMax) return one.equals(asBuffer(other))
  for (let i = 0; i < length; i++) if (one[i] !== other[i]) return false
  return true
}
