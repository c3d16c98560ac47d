/**
 * The log as a start finds it (disk-format §4, §5): which segments it is, and which entries. Of snapshots it knows only where they end.
 *
 * What counts as damage, and what is done about it:
 *
 * - The last write to the last open segment, if it is not whole: an interrupted one, which nobody was told had succeeded. Cut
 *   off. Batches that run past the end of the file are the same thing. Damage to that one write looks the same, and in files
 *   of C dqlite, which do not say where a write begins, damage to any other one that no further segment follows. So a
 *   copy is kept: tails.ts.
 * - A segment that says that it begins with another entry than its place gives it: a file before an open one is gone, or the end
 *   of one, or a closed one has the name of another. With wrong numbers its entries would pass for others. C dqlite's do not say
 *   where they begin: there the gap shows only if the closed ones end before a snapshot.
 * - A damaged closed segment whose entries a good snapshot holds: with `autoRecovery` it is set aside. Nothing is lost.
 *   Without: refused.
 * - Any other damage may have hit entries that were acknowledged, and a member that forgets those can make the cluster
 *   lose them. Always refused with DATA_CORRUPT, which names the file and the command that resolves it; moving the file
 *   away is the operator's consent. C dqlite sets such files aside silently; we do not (disk-format §5,
 *   recommendations).
 */
import {
  type SnapshotName,
  closedSegmentName,
  diskFormat,
  formatOf,
  snapshotFileName,
} from '../codec/data-directory.js'
import type { DqliteError } from '../errors.js'
import type { Configuration, Entry, EntryId, Index, Term } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import {
  corrupt,
  cutCommand,
  doubtAdvice,
  formatWordCommand,
  harmlessAdvice,
  keepEndCommand,
  refused,
  restoreAdvice,
  setAsideCommand,
  uncountedAdvice,
} from './advice.js'
import { EntryCache } from './entry-cache.js'
import { type ClosedFile, type Listing, readListed } from './listing.js'
import type { Reading } from './recovery.js'
import { sayRenamed } from './renamed.js'
import {
  type ScannedSegment,
  type Segment,
  isAllZero,
  isBeginningOf,
  isUnplaced,
  lacksOnlyFormat,
  scanSegment,
  segmentBytesMax,
  wholeEnd,
} from './segment.js'
import type { StoredSnapshot } from './snapshot-store.js'

export interface Log {
  readonly snapshot: StoredSnapshot | undefined
  /** Contiguous; older commands without data. */
  readonly entries: Entry[]
}

export interface FoundLog extends Log {
  /** Contiguous; those that were open have the names that they get. */
  readonly segments: readonly Segment[]
  /** Where those that were open are before the repair: their names now, by their names then. */
  readonly openNames: ReadonlyMap<string, string>
  /** The first open one, if nothing but the files before it says where it begins. */
  readonly unplaced: string | undefined
  /** Closed segments that no longer belong to the log. */
  readonly stale: readonly string[]
  /** Where it begins, also if it has no entry. */
  readonly first: Index
  readonly next: Index
}

export const entryOf = ({ entries }: Log, index: Index): Entry | undefined => entries[index - (entries[0]?.index ?? 0)]

export function lastOf({ entries, snapshot }: Log): EntryId {
  const last = entries.at(-1)
  if (last !== undefined) return { index: last.index, term: last.term }
  return snapshot?.description.last ?? { index: 0, term: 0 }
}

/** Not only the last one: a recovery ends the log with an entry of term 1 (disk-format §5). */
export const highestTerm = ({ entries, snapshot }: Log): Term =>
  entries.reduce((max, entry) => Math.max(max, entry.term), snapshot?.name.term ?? 0)

export const newestConfiguration = ({ entries, snapshot }: Log): Configuration | undefined =>
  entries.findLast((entry) => entry.type === 'configuration')?.configuration ?? snapshot?.description.configuration

export function checkFirstEntry(dir: string, { entries: [first], segments, openNames }: FoundLog): void {
  if (first?.index !== 1 || first.type === 'configuration') return
  const { name } = segments[0]!
  throw refused(
    corrupt(openNames.get(name) ?? name, 'entry 1 is not a configuration; the file before it may be missing'),
    restoreAdvice(dir),
  )
}

/** Snapshots are ordered by term, and one that C dqlite has installed may end with the entry of a recovery, whose term is 1. */
export function checkSeam(dir: string, { snapshot, first }: FoundLog): void {
  if (snapshot === undefined || first <= snapshot.name.index + 1) return
  throw refused(
    corrupt(
      snapshotFileName(snapshot.name),
      `the log goes on from another snapshot, which ends with entry ${first - 1} of an earlier term`,
    ),
    restoreAdvice(dir),
  )
}

export class LogReader {
  readonly #reading: Reading
  readonly #snapshot: StoredSnapshot | undefined
  readonly #snapshotIndex: Index
  /** Without those that are found to be left from a truncation. */
  readonly #closed: ClosedFile[]
  readonly #open: readonly string[]
  readonly #listing: Listing
  /** What interrupted truncations wrote. */
  readonly #cuts: ClosedFile[] = []
  readonly #entries: EntryCache
  readonly #openNames = new Map<string, string>()
  #unplaced: string | undefined

  constructor(reading: Reading, listing: Listing, snapshot: StoredSnapshot | undefined) {
    this.#reading = reading
    this.#snapshot = snapshot
    this.#snapshotIndex = snapshot?.name.index ?? 0
    this.#closed = [...listing.closed]
    this.#open = listing.open.map(({ name }) => name)
    this.#listing = listing
    this.#entries = new EntryCache(reading.logCacheBytesMax)
  }

  /** `newestIndex`: of all snapshots, also those that cannot be read. */
  async read(newestIndex: Index): Promise<FoundLog> {
    const { dir, autoRecovery, onWarning, repair } = this.#reading
    const snapshot = this.#snapshot
    const run = this.#contiguousRun()
    const inRun = new Set(run)
    const stale = this.#closed.filter((file) => !inRun.has(file)).map((file) => file.name)
    let segments: Segment[] = []
    const damaged: string[] = []
    for (const file of run) {
      const bytes = await readListed(this.#reading, file.name, segmentBytesMax, this.#entries.allocate)
      const scanned = scanSegment(bytes, file.name, file.first, crc32)
      const { segment, damage } = scanned
      const problem =
        damage !== undefined
          ? `${damage.problem}, at byte ${damage.offset}`
          : segment.last !== file.last
            ? `it ends with entry ${segment.last}`
            : undefined
      if (problem === undefined) {
        await this.#checkCutsOf(segment, bytes)
        segments.push(segment)
        this.#entries.take(segment, bytes)
        continue
      }
      const error = corrupt(file.name, problem)
      if (file.last > this.#snapshotIndex) throw refused(error, this.#closedAdvice(file, scanned, bytes))
      if (!autoRecovery)
        throw refused(
          error,
          `A snapshot holds its entries: start with autoRecovery (dqlite serve --auto-recovery 1), which sets it aside` +
            // Only its name says where the open ones begin.
            (file === run.at(-1) && this.#open.length > 0 ? '' : `, or do it: ${setAsideCommand(dir, [file.name])}`),
        )
      onWarning(`${error.message}; it is set aside, a snapshot holds its entries`)
      damaged.push(file.name)
      // The log begins after it.
      stale.push(...segments.map((segment) => segment.name))
      segments = []
      this.#entries.clear()
    }
    // Without a closed segment the log begins behind the newest snapshot, also if that one cannot be read.
    let next = (segments.at(-1)?.last ?? run.at(-1)?.last ?? newestIndex) + 1
    const first = segments[0]?.first ?? next
    next = await this.#readOpenSegments(segments, next, newestIndex)
    // With which entry an open segment begins, only the closed one before it tells. So a damaged one stays until those behind it
    // have names of their own; and what is older goes first, or the next start would count from there.
    if (damaged.length > 0) {
      repair.unlink(stale.splice(0))
      repair.setAside(damaged)
    }
    const log = {
      snapshot,
      entries: this.#entries.entries,
      segments,
      openNames: this.#openNames,
      unplaced: this.#unplaced,
      stale,
      first,
      next,
    }
    return snapshot === undefined ? log : this.#reconcile(log, snapshot.name)
  }

  /** The closed segments that are the log: contiguous up to the last one. */
  #contiguousRun(): ClosedFile[] {
    const snapshotIndex = this.#snapshotIndex
    const { dir, onWarning, repair } = this.#reading
    const files: ClosedFile[] = []
    const cuts = this.#cuts
    for (const file of [...this.#closed]) {
      const before = files.at(-1)
      if (before !== undefined && before.first === file.first) {
        // An interrupted truncation: its result beside the original (disk-format §4.6). The original is taken, as if the
        // truncation had not begun: nothing can have been appended after it, since appends wait for its end, and the
        // leader will ask for it again. The other way round could lose entries: C dqlite, started in this state with a
        // snapshot, may have gone on with the original.
        files[files.length - 1] = file
        repair.unlink([before.name])
        onWarning(`${before.name} is left from an interrupted truncation and is deleted`)
        this.#closed.splice(this.#closed.indexOf(before), 1)
        cuts.push(before)
        continue
      }
      if (before !== undefined && file.first <= before.last) {
        const cut = cuts.find((one) => one.first === before.first && one.last + 1 === file.first)
        throw refused(
          corrupt(file.name, `${before.name} holds some of its entries too`),
          cut === undefined
            ? doubtAdvice(
                file.first,
                setAsideCommand(dir, [], file.last <= before.last ? [file.name] : this.#endFrom(file.name)),
              )
            : // Nothing follows a truncation that did not happen.
              `The log was cut after entry ${cut.last} (${cut.name}) and went on in ${file.name}, so that ${before.name} is ` +
                `what the cut should have deleted: ${setAsideCommand(dir, [before.name])}`,
        )
      }
      files.push(file)
    }
    let from = Math.max(0, files.length - 1)
    while (from > 0 && files[from - 1]!.last + 1 === files[from]!.first) from--
    const run = files.slice(from)
    const first = run[0]?.first ?? snapshotIndex + 1
    if (first <= snapshotIndex + 1) return run
    const missing = (files[from - 1]?.last ?? snapshotIndex) + 1
    throw refused(
      corrupt(
        run[0]!.name,
        `no file holds the entries from ${missing} to ${first - 1}${sayRenamed(this.#listing, first - 1)}`,
      ),
      this.#lossAdvice(run[0]!.name, missing),
    )
  }

  /** Before they are deleted: by their names alone they might be of another history, whose files were copied in. */
  async #checkCutsOf(original: Segment, originalBytes: Buffer): Promise<void> {
    if (original.last <= this.#snapshotIndex) return
    for (const { name, first } of this.#cuts.filter((cut) => cut.first === original.first)) {
      const bytes = await readListed(this.#reading, name, segmentBytesMax)
      if (!isBeginningOf(scanSegment(bytes, name, first, crc32).segment, bytes, original, originalBytes))
        throw refused(
          corrupt(name, `${original.name} has other entries under the same numbers`),
          `Files of two directories, or of two times, were mixed. ${restoreAdvice(this.#reading.dir)}`,
        )
    }
  }

  /** Continues the log through the open segments, which become closed ones. The index after the last entry. */
  async #readOpenSegments(segments: Segment[], from: Index, newestIndex: Index): Promise<Index> {
    const { onWarning, repair } = this.#reading
    let next = from
    /** An open segment that ended early: nothing written later may follow. */
    let ended: { name: string; problem: string } | undefined
    for (const name of this.#open) {
      const bytes = await readListed(this.#reading, name, segmentBytesMax)
      if (isAllZero(bytes, 0)) {
        repair.unlink([name])
        ended ??= { name, problem: 'nothing was written to it' }
        continue
      }
      if (ended !== undefined)
        throw refused(
          corrupt(ended.name, `${ended.problem}, but ${name}, which is written later, holds something`),
          this.#lossAdvice(name, next),
        )
      const scanned = scanSegment(bytes, name, next, crc32, this.#listing.areOpenOurs)
      const { segment, damage, goodBytes } = scanned
      if (lacksOnlyFormat(bytes, scanned, crc32))
        throw refused(corrupt(name, damage!.problem), this.#formatAdvice(segment, bytes))
      if (next === from && isUnplaced(bytes, scanned)) {
        this.#unplaced = name
        if (next <= newestIndex) throw this.#gapRefusal(name, next, newestIndex)
      }
      if (damage?.kind === 'foreign')
        throw refused(corrupt(name, `${damage.problem}, at byte ${damage.offset}`), this.#cutAdvice(scanned))
      if (damage?.kind === 'durable')
        throw refused(
          corrupt(name, `${damage.problem}, at byte ${damage.offset}, and what was written later is whole`),
          this.#cutAdvice(scanned),
        )
      if (goodBytes === 0) {
        // The first block was never written, but a later one was; or the block is damaged. Kept, in case of the latter.
        if (bytes.byteLength >= 8 && formatOf(bytes) !== 0n)
          throw refused(corrupt(name, damage!.problem), this.#lossAdvice(name, next))
        onWarning(`${name} has no beginning: its first write was interrupted`)
        repair.unlink([name])
        repair.tail = { name, offset: 0, bytes }
        ended = { name, problem: 'its first write was interrupted' }
        continue
      }
      if (damage !== undefined) {
        ended = { name, problem: `${damage.problem}, at byte ${damage.offset}` }
        if (!scanned.isTailZero) {
          repair.tail = { name, offset: goodBytes, bytes: bytes.subarray(goodBytes) }
          onWarning(
            `${name}: ${damage.problem}, at byte ${damage.offset}: an interrupted write, as far as one can tell; the log ends with entry ${segment.last}`,
          )
        }
      }
      if (segment.count === 0) {
        repair.unlink([name])
        continue
      }
      const closedName = closedSegmentName(segment.first, segment.last)
      repair.close(name, closedName, bytes.subarray(0, goodBytes))
      this.#openNames.set(closedName, name)
      this.#entries.take(segment, bytes)
      segment.name = closedName
      segments.push(segment)
      next = segment.last + 1
      if (damage !== undefined && scanned.isTailZero) ended = undefined
    }
    return next
  }

  /**
   * What is left of the log beside the snapshot. One that ends before it, or that holds another entry at its index, is
   * what an installation was interrupted from replacing (dissertation §5.3: then the whole log is discarded).
   */
  #reconcile(log: FoundLog, { index, term }: SnapshotName): FoundLog {
    const { onWarning, repair } = this.#reading
    const termThere = entryOf(log, index)?.term
    if (log.next - 1 >= index && (termThere === undefined || termThere === term)) return log
    // After the open segments have been closed, from the end: what remains after a crash is contiguous.
    const names = [...log.stale, ...log.segments.map((segment) => segment.name)].reverse()
    const why = log.next - 1 < index ? `ends with entry ${log.next - 1}` : `has another entry ${index}`
    if (names.length > 0)
      onWarning(`the log ${why}, before the snapshot at ${index}: it is dropped, the snapshot replaces it`)
    for (const name of names) repair.unlink([name])
    return { ...log, entries: [], segments: [], stale: [], first: index + 1, next: index + 1 }
  }

  /**
   * Segments are closed before a snapshot is written (disk-format §7.1), so an open one begins behind it. A file is gone, or C dqlite
   * was killed while it installed the snapshot, and has gone on beside its old log.
   */
  #gapRefusal(name: string, from: Index, to: Index): DqliteError {
    return refused(
      corrupt(name, `it does not say where it begins, and no segment holds the entries from ${from} to ${to}`),
      `It may begin right behind the snapshot, which no file can prove: to try that in a copy, move the closed segments away, and ` +
        `run PRAGMA integrity_check in each database. ${this.#lossAdvice(name, from)}`,
    )
  }

  /** That segment, and all behind it. */
  #endFrom(name: string): string[] {
    const all = [...this.#closed.map((file) => file.name), ...this.#open]
    return all.slice(all.indexOf(name))
  }

  /** `command` ends the log before `index`. */
  #doubtAdvice(index: Index, command: string): string {
    const lost = Math.max(index, this.#snapshotIndex + 1)
    return lost === 1 ? restoreAdvice(this.#reading.dir) : doubtAdvice(lost, command)
  }

  /** To do without that segment and all behind it, which leaves the entries before `index`. */
  #lossAdvice(name: string, index: Index): string {
    return this.#doubtAdvice(index, setAsideCommand(this.#reading.dir, [], this.#endFrom(name)))
  }

  /** As that, but what is good at its beginning stays. */
  #cutAdvice({ segment: { name, first, last, count }, goodBytes }: ScannedSegment): string {
    if (count === 0) return this.#lossAdvice(name, first)
    const part = { name, offset: goodBytes, newName: this.#open.includes(name) ? name : closedSegmentName(first, last) }
    return this.#doubtAdvice(last + 1, cutCommand(this.#reading.dir, part, this.#endFrom(name).slice(1)))
  }

  /** For an open segment with a bad first word, which hides whatever else is wrong. */
  #formatAdvice({ name, first }: Segment, bytes: Buffer): string {
    const mended = Buffer.from(bytes)
    mended.writeBigUInt64LE(BigInt(diskFormat))
    const { segment, isTailZero } = scanSegment(mended, name, first, crc32)
    const command = formatWordCommand(this.#reading.dir, name)
    return isTailZero ? harmlessAdvice(command) : this.#doubtAdvice(segment.last + 1, command)
  }

  /** The name of a closed segment numbers its entries from both ends. */
  #closedAdvice({ name, first, last }: ClosedFile, scanned: ScannedSegment, bytes: Buffer): string {
    const { dir } = this.#reading
    const { segment, goodBytes, damage } = scanned
    if (segment.last > last) return this.#lossAdvice(name, first)
    if (damage?.kind === 'foreign') return this.#cutAdvice(scanned)
    if (segment.last === last) return harmlessAdvice(cutCommand(dir, { name, offset: goodBytes, newName: name }, []))
    const { offset, entries, counted } = wholeEnd(bytes, scanned, crc32)
    if (counted !== undefined && counted !== last - first + 1) return this.#cutAdvice(scanned)
    if (entries === counted) return harmlessAdvice(formatWordCommand(dir, name))
    const from = last - entries + 1
    // With the snapshot's last entry, which shows that this is the log that goes on from it.
    if (from <= segment.last + 1 || from > this.#snapshotIndex) return this.#cutAdvice(scanned)
    const command = keepEndCommand(dir, { name, offset, newName: closedSegmentName(from, last) })
    return counted === undefined ? uncountedAdvice(command) : harmlessAdvice(command)
  }
}
