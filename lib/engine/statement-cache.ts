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
/** Of all connections of an engine; then each makes room among its own. */
const allProvenBytesMax = 32 * 1024 * 1024
/** Texts that were compiled, by their hashes; then all are forgotten. */
const seenTextsMax = 1024
/** A larger one would push out many. */
const provenStatementBytesMax = 64 * 1024
/** A longer text is not worth a place. */
const sqlBytesMax = 32 * 1024
/** While memory is short no larger one is taken in, and the proven ones go: the recent ones fit into what a connection may always have. */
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

/** Within V8's small integers. Two texts with the same only cost a place. */
function hashOf(sql: Uint8Array): number {
  let hash = 0
  for (let i = 0; i < sql.length; i++) hash = Math.imul(hash ^ sql[i]!, 0x01000193)
  return hash >> 2
}

/** What the caches of an engine have in common. */
export class CacheBudget {
  provenBytesLeft = allProvenBytesMax
}

export class StatementCache<S extends Cacheable> {
  readonly #budget: CacheBudget
  readonly #isMemoryShort: () => boolean
  readonly #recent = new Map<string, Place<S>>()
  readonly #proven = new Map<string, Place<S>>()
  /** For those that come again after a long time, or unseen: what the addon answers is not lent here (decision 16). */
  readonly #seen = new Set<number>()
  #provenBytes = 0
  #uses = 0

  constructor(budget: CacheBudget, isMemoryShort: () => boolean) {
    this.#budget = budget
    this.#isMemoryShort = isMemoryShort
  }

  /** An idle statement of this text, now lent. */
  lend(sql: Uint8Array): S | undefined {
    const place = this.#findIdle(sql)
    if (place === undefined) return undefined
    place.lastUse = ++this.#uses
    place.hasComeAgain = place.statement.isLent = true
    return place.statement
  }

  /** The same, now the caller's. */
  take(sql: Uint8Array): S | undefined {
    const place = this.#findIdle(sql)
    if (place === undefined) return undefined
    if (this.#proven.delete(place.key)) this.#count(-place.bytes)
    else this.#recent.delete(place.key)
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
    this.#recent.set(key, { key, statement, lastUse: ++this.#uses, hasComeAgain: this.#see(hashOf(sql)), bytes: 0 })
    statement.isLent = true
    return true
  }

  clear(): void {
    this.#recent.clear()
    this.#proven.clear()
    this.#count(-this.#provenBytes)
  }

  #findIdle(sql: Uint8Array): Place<S> | undefined {
    if (this.#proven.size > 0 && this.#isMemoryShort()) this.#shedWhile(() => true)
    const place = sql.length > sqlBytesMax ? undefined : this.#find(keyOf(sql))
    return place?.statement.isLent === false ? place : undefined
  }

  #find(key: string): Place<S> | undefined {
    return this.#recent.get(key) ?? this.#proven.get(key)
  }

  #prove(place: Place<S>): void {
    place.bytes = place.statement.memoryBytes
    if (place.bytes > provenStatementBytesMax) return place.statement.finalize()
    this.#proven.set(place.key, place)
    this.#count(place.bytes)
    this.#shedWhile(
      () =>
        this.#proven.size > provenStatementsMax ||
        this.#provenBytes > provenBytesMax ||
        this.#budget.provenBytesLeft < 0,
    )
  }

  #shedWhile(isTooMuch: () => boolean): void {
    while (isTooMuch()) {
      const oldest = takeOldest(this.#proven)
      if (oldest === undefined) return
      this.#count(-oldest.bytes)
      oldest.statement.finalize()
    }
  }

  #count(bytes: number): void {
    this.#provenBytes += bytes
    this.#budget.provenBytesLeft -= bytes
  }

  /** True: not for the first time. */
  #see(hash: number): boolean {
    if (this.#seen.has(hash)) return true
    if (this.#seen.size >= seenTextsMax) this.#seen.clear()
    this.#seen.add(hash)
    return false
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
