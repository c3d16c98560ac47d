/**
 * Reads a data directory and decides what it means: which snapshot, which entries, what to clean (disk-format §5, §11).
 * `readDirectory` only reads; `Findings.repair` is what a start changes. So a directory that is refused stays as it is.
 *
 * What counts as damage, and what is done about it:
 *
 * - The last write to the last open segment, if it is not whole: an interrupted one, which nobody was told had succeeded. Cut
 *   off. Batches that run past the end of the file are the same thing. Damage to that one write looks the same, and in files
 *   of C dqlite, which do not say where a write begins, damage to any other one that no further segment follows. So a
 *   copy is kept: tails.ts.
 * - A segment that says that it begins with another entry than its place gives it: a file before an open one is gone, or the end
 *   of one, or a closed one has the name of another. With wrong numbers its entries would pass for others. C dqlite's do not say
 *   where they begin.
 * - A damaged snapshot, while the log reaches from an older good snapshot (or from entry 1) over its index, in its term:
 *   with `autoRecovery` it is set aside and the older one is used. Nothing is lost. Without `autoRecovery`: refused.
 * - A snapshot's content without its metadata: deleted if a good snapshot is as new. Set aside if the log reaches over it, as above.
 *   Otherwise it may be the only copy: refused.
 * - Its metadata without content, or with an empty one: deleted if the content is still a temporary file, for then it was never
 *   finished. Set aside if the log that its installation would have removed is still there: C dqlite 1.11 has no temporary file
 *   while it compresses. Otherwise it may have been installed and acknowledged: as content without metadata.
 * - A damaged closed segment whose entries a good snapshot holds: with `autoRecovery` it is set aside. Nothing is lost.
 *   Without: refused.
 * - One of the two metadata files is missing though the other one is not the first ever written, or it is damaged, or older than
 *   it can be: the newer one may be gone, with a vote, and who votes twice in a term elects two leaders. Refused. C dqlite takes
 *   what is left.
 * - Any other damage may have hit entries that were acknowledged, and a member that forgets those can make the cluster
 *   lose them. Always refused with DATA_CORRUPT, which names the file and the command that resolves it; moving the file
 *   away is the operator's consent. C dqlite sets such files aside silently; we do not (disk-format §5,
 *   recommendations).
 */
import path from 'node:path'
import {
  type FileName,
  type Metadata,
  type SnapshotName,
  catchUpBytesMax,
  catchUpFileName,
  closedSegmentName,
  compareSnapshotNames,
  corruptPrefix,
  decodeCatchUp,
  decodeMetadata,
  encodeMetadata,
  formatOf,
  isNewerFormat,
  metadataBytes,
  metadataFileName,
  metadataSlot,
  parseFileName,
  snapshotFileName,
  snapshotMetaFileName,
  temporaryPrefix,
  whyMisplaced,
} from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Configuration, Entry, EntryId, Index } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { type Disk, diskFailed, readWhole, writeAll } from './disk.js'
import { type Segment, entryAt, isAllZero, scanSegment } from './segment.js'
import { type StoredSnapshot, verifySnapshot } from './snapshot-store.js'
import { type Tail, keepTail } from './tails.js'

/** Segments are 8 MiB, or as long as one huge entry; a file beyond is not read. */
const segmentBytesMax = 2 ** 32 - 2
/** Besides the newest snapshot only the one before it is kept, and tried. */
const snapshotsTried = 2
/** A command that would move more files than this says it in words. */
const filesNamedMax = 16
/** What C dqlite calls a snapshot's content while it writes it (disk-format §7.1). */
const foreignContent = /^tmp-[A-Za-z0-9]{6}$/

export interface RecoveryOptions {
  readonly disk: Disk
  readonly dir: string
  readonly autoRecovery: boolean
  readonly logCacheBytesMax: number
  /** `accept`: whoever reads makes sure that a forgotten term or vote does no harm. Default: refuse. */
  readonly lostMetadata?: 'refuse' | 'accept'
  readonly onWarning: (text: string) => void
}

export interface Findings {
  /** Version 0, term 0: a new directory. */
  readonly metadata: Metadata
  readonly metadataSlots: ReadonlySet<1 | 2>
  readonly snapshot: StoredSnapshot | undefined
  readonly olderSnapshots: readonly SnapshotName[]
  /** Contiguous; those that were open have the names that they get. */
  readonly segments: readonly Segment[]
  /** Where those that were open are before the repair: their names now, by their names then. */
  readonly openNames: ReadonlyMap<string, string>
  /** Closed segments that no longer belong to the log. */
  readonly stale: readonly string[]
  readonly entries: readonly Entry[]
  readonly next: Index
  /** Entries were lost that may have been acknowledged: none of them was behind this one (decision 14). */
  readonly forgotten: EntryId | undefined
  /** Everything that changes on disk, in order. */
  readonly repair: () => Promise<void>
}

interface ClosedFile {
  readonly name: string
  readonly first: Index
  readonly last: Index
}

/** Half a snapshot. */
interface Orphan extends SnapshotName {
  /** What there is of it. */
  readonly files: readonly string[]
  /** The other half. */
  readonly lost: string
  readonly problem: 'missing' | 'empty'
}

interface Listing {
  readonly metadata: ReadonlyMap<1 | 2, string>
  readonly closed: ClosedFile[]
  readonly open: { name: string; counter: number }[]
  /** Oldest first. */
  readonly snapshots: SnapshotName[]
  /** Oldest first. */
  readonly orphans: Orphan[]
  /** Metadata of snapshots whose content is still a temporary file. */
  readonly unfinished: string[]
  /** Temporary files, and empty content without metadata. */
  readonly litter: string[]
  readonly hasCatchUp: boolean
}

interface FoundMetadata {
  /** The newest good one. */
  readonly metadata: Metadata
  /** Good ones. */
  readonly slots: ReadonlySet<1 | 2>
  readonly short: readonly string[]
  readonly damaged: ReadonlyMap<1 | 2, DqliteError>
}

type Step = () => Promise<void>

export async function readDirectory(options: RecoveryOptions): Promise<Findings> {
  const recovery = new Recovery(options)
  return recovery.read()
}

class Recovery {
  readonly #disk: Disk
  readonly #dir: string
  readonly #options: RecoveryOptions
  readonly #entries: EntryCache
  readonly #steps: Step[] = []
  readonly #openNames = new Map<string, string>()
  /** At most one: nothing may follow it. */
  #tail: Tail | undefined

  constructor(options: RecoveryOptions) {
    this.#disk = options.disk
    this.#dir = options.dir
    this.#options = options
    this.#entries = new EntryCache(options.logCacheBytesMax)
  }

  async read(): Promise<Findings> {
    const listing = await this.#list()
    const litter = [...listing.litter]
    const found = await this.#readMetadata(listing)
    const { metadata, slots } = found
    litter.push(...found.short)
    // Before the temporary files, which say that they are unfinished.
    if (listing.unfinished.length > 0) this.#steps.push(() => this.#unlink(listing.unfinished))
    if (litter.length > 0) this.#steps.push(() => this.#unlink(litter))
    const damagedMetadata = [...found.damaged.keys()].map(metadataFileName)
    if (damagedMetadata.length > 0) this.#steps.push(() => this.#setAside(damagedMetadata))
    if (metadata.version > 0) this.#steps.push(() => this.#settle(metadata))

    const forgotten = listing.hasCatchUp ? await this.#readCatchUp() : undefined
    const { snapshot, damaged } = await this.#chooseSnapshot(listing)
    const orphans = this.#newerOrphans(listing, snapshot, forgotten)
    const log = await this.#readLog({ ...listing, orphans }, snapshot).catch((error: unknown) => {
      const [newest, orphan] = [damaged[0], orphans.at(-1)]
      if (newest !== undefined) throw refused(newest.error, this.#snapshotAdvice(false, newest.name))
      const isDamage = error instanceof DqliteError && error.code === 'DATA_CORRUPT'
      throw orphan !== undefined && isDamage ? this.#orphanRefusal(orphan, false) : error
    })
    const kept = this.#reconcile(log, snapshot)
    const goesOn = log.first <= (snapshot?.name.index ?? 0) + 1
    const isInLog = ({ index, term }: SnapshotName): boolean => goesOn && kept && this.#entries.termAt(index) === term

    for (const { name, error } of damaged) {
      const covers = isInLog(name)
      if (!covers || !this.#options.autoRecovery) throw refused(error, this.#snapshotAdvice(covers, name))
      this.#options.onWarning(`${error.message}; it is set aside, the log replaces it`)
      this.#steps.push(() => this.#setAside([snapshotFileName(name), snapshotMetaFileName(name)]))
    }
    // An installation closes the log before it writes anything, and removes it before it is acknowledged (disk-format §7.1).
    const hasOldLog = goesOn && kept && log.segments.length > 0 && this.#openNames.size === 0
    for (const orphan of orphans) {
      const { files, lost, problem } = orphan
      const mayBeUnfinished = problem === 'missing' && lost === snapshotFileName(orphan)
      if (!isInLog(orphan) && !(mayBeUnfinished && hasOldLog))
        throw this.#orphanRefusal(orphan, goesOn || log.segments.length === 0)
      const why = isInLog(orphan) ? 'the log replaces it' : 'its installation was interrupted'
      this.#options.onWarning(`${lost} is ${problem}; ${files.at(-1)} is set aside, ${why}`)
      this.#steps.push(() => this.#setAside(files))
    }
    const last = kept ? log.next - 1 : (snapshot?.name.index ?? 0)
    this.#check({ ...found, snapshot, kept, firstSegment: log.segments[0]?.name })

    const chosen = snapshot?.name
    return {
      metadata,
      metadataSlots: slots,
      snapshot,
      olderSnapshots:
        chosen === undefined ? [] : listing.snapshots.filter((name) => compareSnapshotNames(name, chosen) < 0),
      segments: kept ? log.segments : [],
      openNames: this.#openNames,
      stale: kept ? log.stale : [],
      entries: kept ? this.#entries.entries : [],
      next: last + 1,
      forgotten,
      repair: async () => {
        for (const step of this.#steps) await step()
        // Last: it takes no room that a step needs, and has what they have freed.
        if (this.#tail !== undefined) await keepTail(this.#options, this.#tail)
      },
    }
  }

  // ---------------------------------------------------------------------------------------------------- listing

  async #list(): Promise<Listing> {
    const names = await this.#disk.list(this.#dir).catch((cause: unknown) => {
      throw diskFailed(`list ${this.#dir}`, cause)
    })
    const metadata = new Map<1 | 2, string>()
    const closed: ClosedFile[] = []
    const open: { name: string; counter: number }[] = []
    const litter: string[] = []
    const contents = new Map<string, SnapshotName>()
    const metas = new Map<string, SnapshotName>()
    let hasCatchUp = false
    for (const name of names.sort()) {
      const parsed: FileName | undefined = parseFileName(name)
      switch (parsed?.kind) {
        case undefined:
        case 'voteSilence':
          break
        case 'metadata':
          metadata.set(parsed.slot, name)
          break
        case 'closedSegment':
          closed.push({ name, first: parsed.first, last: parsed.last })
          break
        case 'openSegment':
          open.push({ name, counter: parsed.counter })
          break
        case 'snapshot':
          contents.set(name, parsed.snapshot)
          break
        case 'snapshotMeta':
          metas.set(name, parsed.snapshot)
          break
        case 'temporary':
          litter.push(name)
          break
        case 'catchUp':
          hasCatchUp = true
          break
      }
    }
    const snapshots: SnapshotName[] = []
    const orphans: Listing['orphans'] = []
    for (const [name, snapshot] of contents) {
      const meta = `${name}.meta`
      if (!metas.delete(meta)) {
        if (await this.#isEmpty(name)) litter.push(name)
        else orphans.push({ ...snapshot, files: [name], lost: meta, problem: 'missing' })
      } else if (await this.#isEmpty(name))
        orphans.push({ ...snapshot, files: [name, meta], lost: name, problem: 'empty' })
      else snapshots.push(snapshot)
    }
    const unfinished: string[] = []
    for (const [meta, snapshot] of metas) {
      const lost = snapshotFileName(snapshot)
      if (litter.some((name) => name === temporaryPrefix + lost || foreignContent.test(name))) unfinished.push(meta)
      else orphans.push({ ...snapshot, files: [meta], lost, problem: 'missing' })
    }
    return {
      metadata,
      closed: closed.sort((a, b) => a.first - b.first || a.last - b.last),
      open: open.sort((a, b) => a.counter - b.counter),
      snapshots: snapshots.sort(compareSnapshotNames),
      orphans: orphans.sort(compareSnapshotNames),
      unfinished,
      litter,
      hasCatchUp,
    }
  }

  async #isEmpty(name: string): Promise<boolean> {
    try {
      const file = await this.#disk.open(path.join(this.#dir, name), 'read')
      try {
        return (await file.size()) === 0
      } finally {
        await file.close()
      }
    } catch (cause) {
      throw diskFailed(`open ${name}`, cause)
    }
  }

  async #readFile(name: string, bytesMax: number): Promise<Buffer> {
    const bytes = await readWhole(this.#disk, path.join(this.#dir, name), bytesMax).catch((cause: unknown) => {
      throw diskFailed(`read ${name}`, cause)
    })
    if (bytes === undefined) throw corrupt(name, 'it vanished while the directory was read')
    if (bytes.byteLength > bytesMax) throw corrupt(name, `it is longer than ${bytesMax} bytes`)
    return bytes
  }

  // --------------------------------------------------------------------------------------------------- metadata

  async #readMetadata(listing: Listing): Promise<FoundMetadata> {
    const found = new Map<1 | 2, Metadata>()
    const short: string[] = []
    const damaged = new Map<1 | 2, DqliteError>()
    for (const [slot, name] of listing.metadata) {
      try {
        const bytes = await this.#readFile(name, metadataBytes)
        // Never completely written: its creation was not acknowledged.
        if (bytes.byteLength < metadataBytes || isAllZero(bytes, 0)) {
          short.push(name)
          continue
        }
        const format = formatOf(bytes)
        if (isNewerFormat(format))
          throw new DqliteError('DIRECTORY_FOREIGN', `${name} has format ${format.toString()}: a newer dqlite wrote it`)
        found.set(slot, decodeMetadata(bytes))
      } catch (cause) {
        if (!(cause instanceof DqliteError)) throw cause
        if (cause.code === 'MALFORMED') damaged.set(slot, corrupt(name, cause.message, cause))
        else if (cause.code === 'DATA_CORRUPT') damaged.set(slot, cause)
        else throw cause
      }
    }
    for (const [slot, one] of found) {
      const problem = whyMisplaced(slot, one, found.get(slot === 1 ? 2 : 1))
      if (problem !== undefined) damaged.set(slot, corrupt(metadataFileName(slot), problem))
    }
    for (const slot of damaged.keys()) found.delete(slot)
    let metadata: Metadata = { version: 0, term: 0, votedFor: undefined }
    for (const one of found.values()) if (one.version > metadata.version) metadata = one
    return { metadata, slots: new Set(found.keys()), short, damaged }
  }

  async #readCatchUp(): Promise<EntryId> {
    const bytes = await this.#readFile(catchUpFileName, catchUpBytesMax)
    try {
      return decodeCatchUp(bytes, crc32)
    } catch (cause) {
      throw refused(
        corrupt(catchUpFileName, cause instanceof Error ? cause.message : 'not readable', cause),
        `It says what this member has lost, and without it it must not vote: ${rejoin}`,
      )
    }
  }

  // -------------------------------------------------------------------------------------------------- snapshots

  /** The newest good one, and newer ones that are not good. */
  async #chooseSnapshot(
    listing: Listing,
  ): Promise<{ snapshot: StoredSnapshot | undefined; damaged: { name: SnapshotName; error: DqliteError }[] }> {
    const damaged: { name: SnapshotName; error: DqliteError }[] = []
    for (const name of listing.snapshots.slice(-snapshotsTried).reverse()) {
      try {
        return { snapshot: await verifySnapshot(this.#disk, this.#dir, name), damaged }
      } catch (error) {
        if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
        damaged.push({ name, error })
      }
    }
    return { snapshot: undefined, damaged }
  }

  #snapshotAdvice(covers: boolean, name: SnapshotName): string {
    const files = `${snapshotFileName(name)} and its .meta`
    return covers
      ? `An older snapshot and the log hold everything: start with autoRecovery (dqlite serve --auto-recovery 1), which ` +
          `sets ${files} aside, or do it: ${setAsideCommand(this.#dir, [snapshotFileName(name), snapshotMetaFileName(name)])}`
      : `The log does not replace it. ${restoreAdvice(this.#dir)}`
  }

  // ------------------------------------------------------------------------------------------------------- log

  async #readLog(
    listing: Listing,
    snapshot: StoredSnapshot | undefined,
  ): Promise<{ first: Index; next: Index; segments: Segment[]; stale: string[]; open: string[] }> {
    const snapshotIndex = snapshot?.name.index ?? 0
    const run = this.#contiguousRun(listing, snapshotIndex)
    const stale = listing.closed.filter((file) => !run.includes(file)).map((file) => file.name)
    let segments: Segment[] = []
    const damaged: string[] = []
    for (const file of run) {
      const bytes = await this.#readFile(file.name, segmentBytesMax)
      const { segment, damage } = scanSegment(bytes, file.name, file.first, crc32)
      const problem =
        damage !== undefined
          ? `${damage.problem}, at byte ${damage.offset}`
          : segment.last !== file.last
            ? `it ends with entry ${segment.last}`
            : undefined
      if (problem === undefined) {
        segments.push(segment)
        this.#entries.take(segment, bytes)
        continue
      }
      const error = corrupt(file.name, problem)
      if (file.last > snapshotIndex) throw refused(error, this.#lossAdvice(listing, file.name, segment.last + 1))
      if (!this.#options.autoRecovery)
        throw refused(
          error,
          `A snapshot holds its entries: start with autoRecovery (dqlite serve --auto-recovery 1), which sets it aside, ` +
            `or do it: ${setAsideCommand(this.#dir, [file.name])}`,
        )
      this.#options.onWarning(`${error.message}; it is set aside, a snapshot holds its entries`)
      damaged.push(file.name)
      // The log begins after it.
      stale.push(...segments.map((segment) => segment.name))
      segments = []
      this.#entries.clear()
    }
    // Without a closed segment the log begins behind the newest snapshot, also if that one cannot be read.
    const newestIndex = Math.max(snapshotIndex, ...[...listing.snapshots, ...listing.orphans].map(({ index }) => index))
    let next = (segments.at(-1)?.last ?? run.at(-1)?.last ?? newestIndex) + 1
    const first = segments[0]?.first ?? next
    next = await this.#readOpenSegments(listing, segments, next)
    // With which entry an open segment begins, only the closed one before it tells. So a damaged one stays until those behind it
    // have names of their own; and what is older goes first, or the next start would count from there.
    if (damaged.length > 0) {
      const older = stale.splice(0)
      if (older.length > 0) this.#steps.push(() => this.#unlink(older))
      this.#steps.push(() => this.#setAside(damaged))
    }
    return { first, next, segments, stale, open: listing.open.map((o) => o.name) }
  }

  /** The closed segments that are the log: contiguous up to the last one. */
  #contiguousRun(listing: Listing, snapshotIndex: Index): ClosedFile[] {
    const files: ClosedFile[] = []
    /** What interrupted truncations wrote. */
    const cuts: ClosedFile[] = []
    for (const file of [...listing.closed]) {
      const before = files.at(-1)
      if (before !== undefined && before.first === file.first) {
        // An interrupted truncation: its result beside the original (disk-format §4.6). The original is taken, as if the
        // truncation had not begun: nothing can have been appended after it, since appends wait for its end, and the
        // leader will ask for it again. The other way round could lose entries: C dqlite, started in this state with a
        // snapshot, may have gone on with the original.
        files[files.length - 1] = file
        this.#steps.push(() => this.#unlink([before.name]))
        this.#options.onWarning(`${before.name} is left from an interrupted truncation and is deleted`)
        listing.closed.splice(listing.closed.indexOf(before), 1)
        cuts.push(before)
        continue
      }
      if (before !== undefined && file.first <= before.last) {
        const cut = cuts.find((one) => one.first === before.first && one.last + 1 === file.first)
        throw refused(
          corrupt(file.name, `${before.name} holds some of its entries too`),
          cut === undefined
            ? this.#lossAdvice(listing, file.name, file.first, file.last <= before.last)
            : // Nothing follows a truncation that did not happen.
              `The log was cut after entry ${cut.last} (${cut.name}) and went on in ${file.name}, so that ${before.name} is ` +
                `what the cut should have deleted: ${setAsideCommand(this.#dir, [before.name])}`,
        )
      }
      files.push(file)
    }
    let from = Math.max(0, files.length - 1)
    while (from > 0 && files[from - 1]!.last + 1 === files[from]!.first) from--
    const run = files.slice(from)
    const first = run[0]?.first ?? snapshotIndex + 1
    if (first > snapshotIndex + 1)
      throw refused(
        corrupt(
          run[0]!.name,
          `no file holds the entries from ${(files[from - 1]?.last ?? snapshotIndex) + 1} to ${first - 1}`,
        ),
        from === 0 && snapshotIndex === 0
          ? restoreAdvice(this.#dir)
          : this.#lossAdvice(listing, run[0]!.name, (files[from - 1]?.last ?? snapshotIndex) + 1),
      )
    return run
  }

  /** Continues the log through the open segments, which become closed ones. The index after the last entry. */
  async #readOpenSegments(listing: Listing, segments: Segment[], from: Index): Promise<Index> {
    let next = from
    /** An open segment that ended early: nothing written later may follow. */
    let ended: { name: string; problem: string } | undefined
    for (const { name } of listing.open) {
      const bytes = await this.#readFile(name, segmentBytesMax)
      if (isAllZero(bytes, 0)) {
        this.#steps.push(() => this.#unlink([name]))
        ended ??= { name, problem: 'nothing was written to it' }
        continue
      }
      if (ended !== undefined)
        throw refused(
          corrupt(ended.name, `${ended.problem}, but ${name}, which is written later, holds something`),
          this.#lossAdvice(listing, name, next),
        )
      const scanned = scanSegment(bytes, name, next, crc32)
      const { segment, damage, goodBytes } = scanned
      if (damage?.kind === 'foreign')
        throw refused(
          corrupt(name, `${damage.problem}, at byte ${damage.offset}`),
          this.#lossAdvice(listing, name, segment.last + 1),
        )
      if (damage?.kind === 'durable')
        throw refused(
          corrupt(name, `${damage.problem}, at byte ${damage.offset}, and what was written later is whole`),
          this.#cutAdvice(listing, name, segment, goodBytes),
        )
      if (goodBytes === 0) {
        // The first block was never written, but a later one was; or the block is damaged. Kept, in case of the latter.
        if (bytes.byteLength >= 8 && formatOf(bytes) !== 0n)
          throw refused(corrupt(name, damage!.problem), this.#lossAdvice(listing, name, next))
        this.#options.onWarning(`${name} has no beginning: its first write was interrupted; it is set aside`)
        this.#steps.push(() => this.#setAside([name]))
        ended = { name, problem: 'its first write was interrupted' }
        continue
      }
      if (damage !== undefined) {
        ended = { name, problem: `${damage.problem}, at byte ${damage.offset}` }
        if (!scanned.isTailZero) {
          this.#tail = { name, offset: goodBytes, bytes: bytes.subarray(goodBytes) }
          this.#options.onWarning(
            `${name}: ${damage.problem}, at byte ${damage.offset}: an interrupted write, as far as one can tell; the log ends with entry ${segment.last}`,
          )
        }
      }
      if (segment.count === 0) {
        this.#steps.push(() => this.#unlink([name]))
        continue
      }
      const closedName = closedSegmentName(segment.first, segment.last)
      this.#steps.push(() => this.#close(name, closedName, bytes.subarray(0, goodBytes)))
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
   * Whether the log goes on from the snapshot. A log that ends before it, or that holds another entry at its index, is
   * what an installation was interrupted from replacing (dissertation §5.3: then the whole log is discarded).
   */
  #reconcile(
    log: { first: Index; next: Index; segments: Segment[]; stale: string[] },
    snapshot?: StoredSnapshot,
  ): boolean {
    if (snapshot === undefined) return true
    const { index, term } = snapshot.name
    const termThere = this.#entries.termAt(index)
    if (log.next - 1 >= index && (termThere === undefined || termThere === term)) return true
    if (log.segments.length === 0 && log.stale.length === 0) return log.next === index + 1
    const why = log.next - 1 < index ? `ends with entry ${log.next - 1}` : `has another entry ${index}`
    this.#options.onWarning(`the log ${why}, before the snapshot at ${index}: it is dropped, the snapshot replaces it`)
    // After the open segments have been closed, from the end: what remains after a crash is contiguous.
    const names = [...log.stale, ...log.segments.map((segment) => segment.name)].reverse()
    this.#steps.push(async () => {
      for (const name of names) await this.#unlink([name])
    })
    return false
  }

  /**
   * Content is removed after its metadata (disk-format §7.1): so half an old snapshot is deleted. As is the metadata that
   * refetch.ts was interrupted from setting aside, whose loss is written down. Gives those that know more than the good one:
   * they were not removed by us.
   */
  #newerOrphans({ orphans }: Listing, snapshot: StoredSnapshot | undefined, forgotten: EntryId | undefined): Orphan[] {
    const isForgotten = (orphan: Orphan): boolean =>
      orphan.lost === snapshotFileName(orphan) &&
      forgotten !== undefined &&
      (orphan.term - forgotten.term || orphan.index - forgotten.index) <= 0
    const newer = orphans.filter((orphan) => orphan.index > (snapshot?.name.index ?? 0) && !isForgotten(orphan))
    const old = orphans.filter((orphan) => !newer.includes(orphan)).flatMap(({ files }) => files)
    if (old.length > 0) this.#steps.push(() => this.#unlink(old))
    return newer
  }

  /** `canGo`: what is left without it is a log, if a shorter one. */
  #orphanRefusal(orphan: Orphan, canGo: boolean): DqliteError {
    const { files, lost, problem, index } = orphan
    return refused(
      corrupt(
        lost,
        `it is ${problem}, and the log does not replace ${snapshotFileName(orphan)}, the state of the entries up to ${index}`,
      ),
      `Bring ${lost} back from where ${this.#dir} was copied. ${restoreAdvice(this.#dir)}` +
        (canGo ? `. To go on without these entries: ${setAsideCommand(this.#dir, files)}` : ''),
    )
  }

  #check(
    found: FoundMetadata & {
      snapshot: StoredSnapshot | undefined
      kept: boolean
      firstSegment: string | undefined
    },
  ): void {
    const { metadata, slots, snapshot, kept, short } = found
    const entries = kept ? this.#entries.entries : []
    const first = entries[0]
    if (first?.index === 1 && first.type !== 'configuration') {
      const name = found.firstSegment ?? 'the log'
      throw refused(
        corrupt(this.#openNames.get(name) ?? name, 'entry 1 is not a configuration; the file before it may be missing'),
        restoreAdvice(this.#dir),
      )
    }
    if (this.#options.lostMetadata === 'accept') return
    for (const error of found.damaged.values()) throw refused(error, this.#metadataAdvice(entries, snapshot))
    const isEmpty = first === undefined && snapshot === undefined
    if (metadata.version === 0 && !isEmpty)
      throw refused(
        corrupt('metadata1', 'term and vote are missing (metadata1, metadata2), but there are entries'),
        this.#metadataAdvice(entries, snapshot),
      )
    // Not only the last one: a recovery ends the log with an entry of term 1 (disk-format §5).
    const term = entries.reduce((max, entry) => Math.max(max, entry.term), snapshot?.name.term ?? 0)
    // The second file is short, too, if the second change was interrupted; a later term shows that it was not.
    if (slots.size === 1 && (metadata.version > 1 || (short.length > 0 && term > metadata.term))) {
      const other = metadataFileName(metadataSlot(metadata.version))
      const name = metadataFileName(metadataSlot(metadata.version + 1))
      const problem = short.includes(name) ? 'it is too short' : 'it is missing'
      throw refused(
        corrupt(
          name,
          `${problem}, and may have held a newer term or vote than version ${metadata.version} in ${other}`,
        ),
        this.#metadataAdvice(entries, snapshot),
      )
    }
    if (term > metadata.term)
      throw refused(
        corrupt(metadataFileName(metadataSlot(metadata.version)), `term ${metadata.term}, but entries of term ${term}`),
        this.#metadataAdvice(entries, snapshot),
      )
  }

  #metadataAdvice(entries: readonly Entry[], snapshot: StoredSnapshot | undefined): string {
    const newest = entries.findLast((entry) => entry.type === 'configuration')
    const configuration = newest?.configuration ?? snapshot?.description.configuration
    if (configuration === undefined) return `There is no entry either: ${rejoin}`
    return (
      `If other members of the cluster hold its data, ${rejoin}. If this directory was copied from ` +
      `another member, copy metadata1 and metadata2 too. If it is all that is left of the cluster: ` +
      recoverCommand(this.#dir, configuration)
    )
  }

  /** What to do when entries from `index` on are in doubt. The command moves `name` and, by default, all that follows. */
  #lossAdvice(listing: Listing, name: string, index: Index, isAlone = false): string {
    const after = [...listing.closed, ...listing.open].map((file) => file.name)
    const names = isAlone ? [name] : after.slice(after.indexOf(name))
    return this.#doubt(
      index,
      names.length <= filesNamedMax
        ? setAsideCommand(this.#dir, names)
        : `move ${name} and every segment after it out of ${this.#dir}`,
    )
  }

  /** As `#lossAdvice`, of an open segment that is good up to here: that much of it can stay. */
  #cutAdvice(listing: Listing, name: string, { count, last }: Segment, goodBytes: number): string {
    if (count === 0) return this.#lossAdvice(listing, name, last + 1)
    const later = listing.open.map((file) => file.name)
    const after = later.slice(later.indexOf(name) + 1)
    return this.#doubt(last + 1, cutCommand(this.#dir, name, goodBytes, after))
  }

  #doubt(index: Index, command: string): string {
    return (
      `Entries from ${index} on may have been acknowledged, so nothing was changed. If other members of the cluster hold ` +
      `them, ${rejoin}. To go on without them: ${command}`
    )
  }

  // ----------------------------------------------------------------------------------------------------- repair

  async #unlink(names: readonly string[]): Promise<void> {
    await this.#doing(`delete ${names.join(', ')}`, async () => {
      for (const name of names) await this.#disk.unlink(path.join(this.#dir, name))
      await this.#disk.syncDirectory(this.#dir)
    })
  }

  /**
   * The process before us may have ended between a write and its sync, or with a sync that failed: readers see what the
   * disk does not have. Who acts on it after a start would forget it in a power loss. Written again, not only synced: a
   * second sync of what failed once says nothing. Names that nobody has synced yet become durable with it.
   */
  async #settle(metadata: Metadata): Promise<void> {
    const name = metadataFileName(metadataSlot(metadata.version))
    await this.#doing(`write ${name}`, async () => {
      const file = await this.#disk.open(path.join(this.#dir, name), 'write')
      try {
        await writeAll(file, encodeMetadata(metadata), 0)
        await file.sync()
      } finally {
        await file.close()
      }
      await this.#disk.syncDirectory(this.#dir)
    })
  }

  /**
   * Each made durable before the next: an open segment has no index of its own (disk-format §4.3). Written again like term
   * and vote, for its last write may have failed. Closed segments have been synced without an error.
   */
  async #close(name: string, closedName: string, content: Uint8Array): Promise<void> {
    await this.#doing(`close ${name}`, async () => {
      const file = await this.#disk.open(path.join(this.#dir, name), 'write')
      try {
        await writeAll(file, content, 0)
        await file.truncate(content.byteLength)
        await file.sync()
      } finally {
        await file.close()
      }
      await this.#disk.rename(path.join(this.#dir, name), path.join(this.#dir, closedName))
      await this.#disk.syncDirectory(this.#dir)
    })
  }

  async #setAside(names: readonly string[]): Promise<void> {
    const prefix = `${corruptPrefix}${Date.now()}000000-`
    await this.#doing(`rename ${names.join(', ')}`, async () => {
      for (const name of names) await this.#disk.rename(path.join(this.#dir, name), path.join(this.#dir, prefix + name))
      await this.#disk.syncDirectory(this.#dir)
    })
  }

  async #doing(what: string, work: () => Promise<void>): Promise<void> {
    try {
      await work()
    } catch (cause) {
      throw diskFailed(what, cause)
    }
  }
}

const corrupt = (name: string, problem: string, cause?: unknown): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${name} is damaged: ${problem}`, cause === undefined ? {} : { cause })

const refused = (error: DqliteError, advice: string): DqliteError =>
  new DqliteError('DATA_CORRUPT', `${error.message}. ${advice}.`, { cause: error })

/** A word for a shell. */
const quoted = (word: string): string => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)

/** Moves files to a directory beside this one. */
const setAsideCommand = (dir: string, names: readonly string[]): string => {
  const aside = quoted(`${dir.replace(/\/+$/, '')}.set-aside`)
  return `mkdir -p ${aside} && mv ${names.map((name) => quoted(path.join(dir, name))).join(' ')} ${aside}/`
}

/** Keeps a copy of the whole file there, too, and here the beginning of it. */
const cutCommand = (dir: string, name: string, goodBytes: number, after: readonly string[]): string => {
  const file = quoted(path.join(dir, name))
  const aside = quoted(`${dir.replace(/\/+$/, '')}.set-aside`)
  const later =
    after.length === 0 ? '' : ` && mv ${after.map((one) => quoted(path.join(dir, one))).join(' ')} ${aside}/`
  return `mkdir -p ${aside} && cp ${file} ${aside}/${later} && truncate -s ${goodBytes} ${file}`
}

/** With this member alone: the lost ones would be waited for. Which of several it is, a log does not say. */
const recoverCommand = (dir: string, { servers }: Configuration): string => {
  const { id, address } = servers.length === 1 ? servers[0]! : { id: 'ID', address: 'ADDRESS' }
  const cluster = [{ id: id.toString(), address, role: 0 }]
  const command = `dqlite recover --dir ${quoted(dir)} --cluster ${quoted(JSON.stringify(cluster))} --sole-survivor`
  if (servers.length === 1) return command
  const members = servers.map((server) => `${server.id} ${server.address}`).join(', ')
  return `put in ID and ADDRESS of this member (one of ${members}), and run: ${command}`
}

const rejoin = 'remove this member from the cluster and let it join again with an empty directory and a new id'

/** Not a copy beside other members: it has forgotten votes and entries that they count on. */
const restoreAdvice = (dir: string): string =>
  `If other members of the cluster hold its data, ${rejoin}. If it has no others, bring ${dir} back from a copy`

/** All entries read so far, with the data of the newest ones. */
class EntryCache {
  readonly #bytesMax: number
  #entries: Entry[] = []
  #bytes = 0
  /** Commands before this position have lost their data. */
  #evicted = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get entries(): readonly Entry[] {
    return this.#entries
  }

  take(segment: Segment, bytes: Buffer): void {
    for (let index = segment.first; index <= segment.last; index++) {
      const place = segment.place(index)
      let entry: Entry
      try {
        entry = entryAt(index, place, bytes, place.offset)
      } catch (cause) {
        throw corrupt(segment.name, `entry ${index} does not decode`, cause)
      }
      this.#entries.push(entry)
      if (entry.type === 'command') this.#bytes += entry.byteLength
    }
    this.#evict()
  }

  #evict(): void {
    for (; this.#bytes > this.#bytesMax; this.#evicted++) {
      const entry = this.#entries[this.#evicted]!
      if (entry.type !== 'command') continue
      this.#entries[this.#evicted] = { ...entry, data: undefined }
      this.#bytes -= entry.byteLength
    }
  }

  termAt(index: Index): number | undefined {
    const first = this.#entries[0]
    return first === undefined ? undefined : this.#entries[index - first.index]?.term
  }

  clear(): void {
    this.#entries = []
    this.#bytes = 0
    this.#evicted = 0
  }
}
