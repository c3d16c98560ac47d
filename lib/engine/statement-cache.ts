/**
 * Prepared statements of one connection by their text, so that a text that comes again is not compiled again. Knows
 * which are worth their memory; does not know what a statement does.
 *
 * Two segments, of each of which the one unused for longest goes (segmented LRU). So a program's own hundred statements stay, and
 * texts with values written into them, which never come again, take few places.
 *
 *   new ─► recent ─► has come again, and is small ─► proven ─► finalized
 *             └────► else finalized
 */
import { asBuffer } from '../codec/bytes.js'

const recentStatementsMax = 32
const provenStatementsMax = 224
const provenBytesMax = 1024 * 1024
/** A larger one would push out many. */
const provenStatementBytesMax = 64 * 1024
/** A longer text is not worth a place. */
const sqlBytesMax = 32 * 1024
/** While memory is short no larger one is taken in, and none is proven: the recent ones fit into what a connection may always have. */
const smallBytesMax = 16 * 1024

interface Cacheable {
  /** Set here; its user takes that back. */
  isLent: boolean
  readonly memoryBytes: number
  finalize(): void
}

interface Place<S> {
  readonly key: string
  readonly statement: S
  lastUse: number
  hasComeAgain: boolean
  /** When it was proven. */
  bytes: number
}

const keyOf = (sql: Uint8Array): string => asBuffer(sql).toString('latin1')

export class StatementCache<S extends Cacheable> {
  readonly #isMemoryShort: () => boolean
  readonly #recent = new Map<string, Place<S>>()
  readonly #proven = new Map<string, Place<S>>()
  #provenBytes = 0
  #uses = 0

  constructor(isMemoryShort: () => boolean) {
    this.#isMemoryShort = isMemoryShort
  }

  /** An idle statement of this text, now lent. */
  lend(sql: Uint8Array): S | undefined {
    const place = sql.length > sqlBytesMax ? undefined : this.#find(keyOf(sql))
    if (place === undefined || place.statement.isLent) return undefined
    place.lastUse = ++this.#uses
    place.hasComeAgain = place.statement.isLent = true
    return place.statement
  }

  /** Takes a new statement in as lent. False: there is no place for it, it stays the caller's. */
  add(sql: Uint8Array, statement: S): boolean {
    if (sql.length > sqlBytesMax) return false
    const [key, isShort] = [keyOf(sql), this.#isMemoryShort()]
    if (this.#find(key) !== undefined || (isShort && statement.memoryBytes > smallBytesMax)) return false
    if (this.#recent.size >= recentStatementsMax) {
      const oldest = takeOldest(this.#recent)
      if (oldest === undefined) return false
      if (oldest.hasComeAgain && !isShort) this.#prove(oldest)
      else oldest.statement.finalize()
    }
    this.#recent.set(key, { key, statement, lastUse: ++this.#uses, hasComeAgain: false, bytes: 0 })
    statement.isLent = true
    return true
  }

  clear(): void {
    this.#recent.clear()
    this.#proven.clear()
    this.#provenBytes = 0
  }

  #find(key: string): Place<S> | undefined {
    return this.#recent.get(key) ?? this.#proven.get(key)
  }

  #prove(place: Place<S>): void {
    place.bytes = place.statement.memoryBytes
    if (place.bytes > provenStatementBytesMax) return place.statement.finalize()
    this.#proven.set(place.key, place)
    this.#provenBytes += place.bytes
    while (this.#proven.size > provenStatementsMax || this.#provenBytes > provenBytesMax) {
      const { statement, bytes } = takeOldest(this.#proven)! // at worst the new one
      this.#provenBytes -= bytes
      statement.finalize()
    }
  }
}

/** Of those that are not lent. */
function takeOldest<S extends Cacheable>(places: Map<string, Place<S>>): Place<S> | undefined {
  let oldest: Place<S> | undefined
  for (const place of places.values())
    if (!place.statement.isLent && place.lastUse < (oldest?.lastUse ?? Infinity)) oldest = place
  if (oldest !== undefined) places.delete(oldest.key)
  return oldest
}
