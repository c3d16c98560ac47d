/**
 * When memory that nobody uses any more is collected, and when it is given back to the system. Knows bytes and time; how
 * memory is given back is native.
 *
 * Buffers that nobody holds are not free yet: V8 lets tens of MB of them wait for a collection of young objects, and without
 * requests none comes. Where the process is the node's alone (`dqlite serve`) they are collected before they are so many.
 *
 * The allocator keeps what large transactions, scans and VACUUM have freed, up to a sixth of the process; giving it back takes
 * milliseconds in which the allocator is locked, so it waits for a moment with far fewer writes than there were.
 */

/** So much has passed through when the young buffers are collected: with 64 writers several times a second. */
const youngBytesMax = 8 * 1024 * 1024
/** Or so much, if the last collection is long enough ago, beside the millisecond that one takes. */
const youngBytesMin = 2 * 1024 * 1024
const collectionPauseMs = 80
/**
 * Such a buffer is in use for a while, and would only grow old by our collections. It may also have made V8 begin to mark the heap, in
 * steps, which one of ours would finish in one pause: so none comes for that long. V8 collects for them by itself.
 */
const largeBytesMin = 4 * 1024 * 1024
const markingMs = 100
/** Less has left nothing worth looking for. */
const movedBytesMin = 16 * 1024 * 1024
/** What an idle one takes, about. */
const connectionBytes = 120 * 1024
/** Quiet is a time of this length with less than so much: a daemon may write a row every second for years. */
const quietMs = 1000
const quietBytes = 64 * 1024
/** A daemon that always writes more than that is quiet, too, at an eighth of its busiest second since memory was given back. */
const quietFactor = 8

let collector: NodeJS.GCFunction | undefined

/**
 * For a process with a small heap, and so never with an application's `gc`. A collection of young objects takes a millisecond,
 * unless V8 is marking the heap just then: it ends that first, in one pause, which was 300 to 470 ms for 550 MB.
 */
export function collectYoungBy(gc: NodeJS.GCFunction | undefined): void {
  collector = gc
}

export class Reclaimer {
  readonly #trim: () => void
  /** Since the last collection of ours, and since memory was given back. */
  #young = 0
  #moved = 0
  #movedAtLook = 0
  /** The most that has moved at once, or between two looks. */
  #burstBytes = 0
  #connections = 0
  #connectionsAtMost = 0
  #collectedAtMs = -Infinity
  #largeAtMs = -Infinity
  #hasCollected = false
  #timer: NodeJS.Timeout | undefined

  constructor(trim: () => void) {
    this.#trim = trim
  }

  /** Bytes of a transaction were captured or applied, or of a snapshot restored. */
  moved(bytes: number): void {
    this.#moved += bytes
    this.#burstBytes = Math.max(this.#burstBytes, bytes)
    if (bytes >= largeBytesMin) this.#largeAtMs = performance.now()
    else this.#young += bytes
    if (this.#isCollectionDue) this.#collect()
    this.#lookIfWorthIt()
  }

  onOpened(): void {
    this.#connectionsAtMost = Math.max(this.#connectionsAtMost, ++this.#connections)
  }

  /** Only a crowd that has left counts: those who come and go use each other's memory. That is no write, and disturbs no quiet. */
  onClosed(): void {
    const bytes = (this.#connectionsAtMost - --this.#connections) * connectionBytes
    if (bytes < movedBytesMin) return
    this.#connectionsAtMost = this.#connections
    this.#moved += bytes
    this.#movedAtLook += bytes
    this.#burstBytes = Math.max(this.#burstBytes, bytes)
    this.#lookIfWorthIt()
  }

  stop(): void {
    clearTimeout(this.#timer)
    this.#moved = -Infinity
  }

  get #isCollectionDue(): boolean {
    if (this.#young < youngBytesMin) return false
    const nowMs = performance.now()
    if (nowMs - this.#largeAtMs < markingMs) return false
    return this.#young >= youngBytesMax || nowMs - this.#collectedAtMs >= collectionPauseMs
  }

  #lookIfWorthIt(): void {
    if (this.#moved >= movedBytesMin && this.#timer === undefined) this.#lookLater()
  }

  #lookLater(): void {
    this.#movedAtLook = this.#moved
    this.#timer = setTimeout(this.#look, quietMs)
    this.#timer.unref()
  }

  readonly #look = (): void => {
    this.#timer = undefined
    const bytes = this.#moved - this.#movedAtLook
    this.#burstBytes = Math.max(this.#burstBytes, bytes)
    const isQuiet = bytes < Math.max(quietBytes, this.#burstBytes / quietFactor)
    if (isQuiet && (this.#hasCollected || collector === undefined)) {
      this.#moved = this.#burstBytes = 0
      this.#hasCollected = false
      this.#trim()
      return
    }
    // V8 frees the buffers behind the collection, on a thread of its own: they are given back at the next look.
    if (isQuiet) this.#collect()
    this.#hasCollected = isQuiet
    this.#lookLater()
  }

  #collect(): void {
    this.#young = 0
    this.#collectedAtMs = performance.now()
    collector?.({ type: 'minor' })
  }
}
