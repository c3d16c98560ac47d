/**
 * A data directory described, file by file, and what a start would make of it: for operators and their tools. Only reads:
 * not even the lock is created. Reading beside a running node is allowed; what it says then may be a moment old. Knows
 * what files hold; does not know databases: who wants their rows applies `content` (node/inspection.ts).
 */
import path from 'node:path'
import {
  type Metadata,
  type SnapshotName,
  catchUpBytesMax,
  catchUpFileName,
  compareSnapshotNames,
  corruptPrefix,
  decodeCatchUp,
  decodeMetadata,
  divergedName,
  lockFileName,
  metadataBytes,
  metadataFileName,
  parseFileName,
  snapshotFileName,
  snapshotMetaFileName,
  whyMisplaced,
} from '../codec/data-directory.js'
import { entryTypeCodes } from '../codec/log-entry.js'
import { DqliteError, messageOf } from '../errors.js'
import type { Configuration, Entry, EntryId, Index, ServerId, SnapshotDescription, Term } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { type Disk, NodeDisk, diskFailed, isMissing, readFully, readWhole } from './disk.js'
import { lastOf } from './found-log.js'
import { isUnfinished } from './found-snapshots.js'
import { type ClosedFile, listedButMissing, listingOf } from './listing.js'
import { type Findings, readDirectory } from './recovery.js'
import { reserveFileName } from './room.js'
import { type Segment, configurationBehind, entryAt, scanSegment, segmentBytesMax } from './segment.js'
import { decodeContent, readDescription, verifySnapshot } from './snapshot-store.js'

/** One of the two files with term and vote. */
export interface MetadataReport {
  readonly file: string
  readonly bytes: number
  /** Absent if the file is not readable; with a `problem` it does not count. */
  readonly version?: number
  readonly term?: Term
  readonly votedFor?: ServerId | undefined
  readonly problem?: string
}

/** One file of the log. */
export interface SegmentReport {
  readonly file: string
  readonly kind: 'closed' | 'open'
  readonly bytes: number
  /** Format word and good batches. */
  readonly usedBytes: number
  readonly entries: number
  readonly batches: number
  /** As far as the entries are good. An open segment's follow from the files before it. */
  readonly firstIndex: Index
  readonly lastIndex: Index
  /** What follows the good batches. `torn`: neither nothing nor zeros. `damaged`: what no interrupted write leaves. */
  readonly tail: 'none' | 'zeros' | 'torn' | 'damaged'
  /** The highest of the good entries; 0 without any. */
  readonly term: Term
  /** The newest that can be read. Behind damage its index may be too low. */
  readonly configuration?: { readonly index: Index; readonly configuration: Configuration }
  readonly problem?: string
}

/** One snapshot. */
export interface SnapshotReport {
  readonly file: string
  readonly bytes: number
  readonly index: Index
  readonly term: Term
  /** Milliseconds since the writer's boot. */
  readonly timestampMs: number
  /** An LZ4 frame; its checksums hold unless there is a problem. Otherwise raw. */
  readonly isCompressed: boolean
  /** Absent if it does not verify. */
  readonly contentBytes?: number
  readonly configurationIndex?: Index
  readonly configuration?: Configuration
  readonly databases?: readonly { readonly name: string; readonly mainBytes: number; readonly walBytes: number }[]
  readonly problem?: string
}

/** What a start would go on with. */
export interface DirectoryContent {
  readonly term: Term
  readonly votedFor: ServerId | undefined
  readonly last: EntryId
  readonly configuration: { readonly index: Index; readonly configuration: Configuration } | undefined
  /** See `FoundLog`. */
  readonly unplaced: string | undefined
  /** See `Findings`. */
  readonly divergedAt: Index | undefined
  /** The newest good snapshot's content, to be read once. */
  snapshot(): AsyncGenerator<Uint8Array> | undefined
  /** The entries behind the snapshot, all with data, in order. One segment in memory at a time. */
  entries(): AsyncGenerator<Entry>
}

export interface Examination {
  /** A node held the lock when the examination began. */
  readonly isInUse: boolean
  readonly metadata: readonly MetadataReport[]
  readonly segments: readonly SegmentReport[]
  readonly snapshots: readonly SnapshotReport[]
  /** Names that mean nothing to a node. */
  readonly otherFiles: readonly string[]
  /** Everything that a directory after a clean stop does not have, in plain words. */
  readonly irregularities: readonly string[]
  /** Names of snapshots whose other half is not there. */
  readonly halves: readonly string[]
  /** What a `.meta` says whose content is missing or damaged. */
  readonly withoutContent: readonly SnapshotDescription[]
  /** What was lost and must come back before this member counts (decision 14). */
  readonly forgotten: EntryId | undefined
  /** Undefined: a start is refused, see `refusal`. */
  readonly content: DirectoryContent | undefined
  readonly refusal: DqliteError | undefined
  /** The system has not given a file, perhaps only this once: then a `problem` need not be damage, and nothing may be done about it. */
  readonly readFailure: DqliteError | undefined
}

export interface ExamineOptions {
  readonly dir: string
  readonly disk?: Disk
}

const lz4Magic = 0x184d2204

/** Rejects with DISK_FAILED if the directory cannot be read at all; everything else is an irregularity. */
export async function examineDirectory(options: ExamineOptions): Promise<Examination> {
  const disk = options.disk ?? new NodeDisk()
  const { dir } = options
  try {
    return await new Examiner(disk, dir).examine()
  } catch (cause) {
    throw diskFailed(`read ${dir}`, cause)
  }
}

class Examiner {
  readonly #disk: Disk
  readonly #dir: string
  readonly #irregularities: string[] = []
  readonly #halves: string[] = []
  readonly #withoutContent: SnapshotDescription[] = []
  #refusal: DqliteError | undefined
  #readFailure: DqliteError | undefined

  constructor(disk: Disk, dir: string) {
    this.#disk = disk
    this.#dir = dir
  }

  async examine(): Promise<Examination> {
    const isInUse =
      (await this.#disk.isLocked(path.join(this.#dir, lockFileName))) ||
      (await this.#disk.otherWriter?.(this.#dir)) !== undefined
    if (isInUse) this.#odd('a node uses this directory: its files may change while they are read')
    // Only now: a lock that is held was waited for, while its node went on.
    const names = (await this.#disk.list(this.#dir)).sort()
    const otherFiles = names.filter((name) => name !== lockFileName && parseFileName(name) === undefined)
    const metadata = await this.#metadata(names)
    const snapshots = await this.#snapshots(names)
    const segments = await this.#segments(names, snapshots)
    this.#strangers(names)
    const forgotten = await this.#catchUp(names)
    const content = await this.#content()
    return {
      isInUse,
      metadata,
      segments,
      snapshots,
      otherFiles,
      irregularities: this.#irregularities,
      halves: this.#halves,
      withoutContent: this.#withoutContent,
      forgotten,
      content,
      refusal: this.#refusal,
      readFailure: this.#readFailure,
    }
  }

  #odd(text: string): void {
    this.#irregularities.push(text)
  }

  /** Not for what is missing: beside a running node files come and go. */
  #noteFailure(name: string, cause: unknown): void {
    const error = diskFailed(`read ${name}`, cause)
    if (error.code === 'DISK_FAILED' && !isMissing(error.cause)) this.#readFailure ??= error
  }

  /** A file's bytes, or why not. */
  async #read(name: string, bytesMax: number): Promise<{ bytes: Buffer; problem?: string }> {
    try {
      const bytes = await readWhole(this.#disk, path.join(this.#dir, name), bytesMax)
      if (bytes === undefined) return { bytes: Buffer.alloc(0), problem: listedButMissing }
      return bytes.byteLength > bytesMax ? { bytes, problem: `it is longer than ${bytesMax} bytes` } : { bytes }
    } catch (cause) {
      this.#noteFailure(name, cause)
      return { bytes: Buffer.alloc(0), problem: messageOf(cause) }
    }
  }

  async #size(name: string): Promise<number> {
    try {
      const file = await this.#disk.open(path.join(this.#dir, name), 'read')
      try {
        return await file.size()
      } finally {
        await file.close()
      }
    } catch (cause) {
      this.#noteFailure(name, cause)
      this.#odd(`${name} cannot be read: ${messageOf(cause)}`)
      return 0
    }
  }

  // --------------------------------------------------------------------------------------------------- metadata

  async #metadata(names: readonly string[]): Promise<MetadataReport[]> {
    const reports: MetadataReport[] = []
    const found = new Map<1 | 2, Metadata>()
    for (const slot of [1, 2] as const) {
      const file = metadataFileName(slot)
      if (!names.includes(file)) continue
      const { bytes, problem } = await this.#read(file, metadataBytes)
      const report = { file, bytes: bytes.byteLength }
      try {
        if (problem !== undefined) throw new DqliteError('DATA_CORRUPT', problem)
        const metadata = decodeMetadata(bytes)
        found.set(slot, metadata)
        reports.push({ ...report, ...metadata })
      } catch (cause) {
        reports.push({ ...report, problem: messageOf(cause) })
      }
    }
    for (const [slot, metadata] of found) {
      const problem = whyMisplaced(slot, metadata, found.get(slot === 1 ? 2 : 1))
      const at = reports.findIndex(({ file }) => file === metadataFileName(slot))
      if (problem !== undefined) reports[at] = { ...reports[at]!, problem }
    }
    for (const { file, problem } of reports)
      if (problem !== undefined) this.#odd(`${file} holds no term and vote: ${problem}`)
    return reports
  }

  // -------------------------------------------------------------------------------------------------- snapshots

  async #snapshots(names: readonly string[]): Promise<SnapshotReport[]> {
    const found: SnapshotName[] = []
    for (const name of names) {
      const parsed = parseFileName(name)
      if (parsed?.kind === 'snapshot') {
        const meta = snapshotMetaFileName(parsed.snapshot)
        if (names.includes(meta)) found.push(parsed.snapshot)
        else {
          this.#halves.push(name)
          this.#odd(`${name} has no ${meta}: half a snapshot, which a start cannot use`)
        }
      } else if (parsed?.kind === 'snapshotMeta' && !names.includes(snapshotFileName(parsed.snapshot))) {
        this.#halves.push(name)
        this.#odd(`${name} has no content beside it: half a snapshot, which a start cannot use`)
        await this.#metaAlone(parsed.snapshot)
      }
    }
    const reports: SnapshotReport[] = []
    for (const name of found.sort(compareSnapshotNames).reverse()) {
      const isReplaced = reports.some(({ problem }) => problem === undefined)
      const before = this.#readFailure
      reports.unshift(await this.#snapshot(name))
      // A bad sector in one that no start reads must not keep a member from being mended.
      const { code } = (this.#readFailure?.cause ?? {}) as NodeJS.ErrnoException
      if (isReplaced && code === 'EIO') this.#readFailure = before
    }
    return reports
  }

  async #snapshot(name: SnapshotName): Promise<SnapshotReport> {
    const file = snapshotFileName(name)
    const bytes = await this.#size(file)
    const isCompressed = await this.#isFrame(file)
    const report = { file, bytes, index: name.index, term: name.term, timestampMs: name.timestampMs, isCompressed }
    try {
      const { description, contentBytes, databases } = await verifySnapshot(this.#disk, this.#dir, name)
      const { configuration, configurationIndex } = description
      return { ...report, contentBytes, configurationIndex, configuration, databases }
    } catch (cause) {
      this.#noteFailure(file, cause)
      const problem = bytes === 0 ? 'it is empty: half a snapshot, which a start cannot use' : messageOf(cause)
      this.#odd(bytes === 0 ? `${file}: ${problem}` : problem)
      await this.#metaAlone(name)
      return { ...report, problem }
    }
  }

  async #metaAlone(name: SnapshotName): Promise<void> {
    try {
      this.#withoutContent.push(await readDescription(this.#disk, this.#dir, name))
    } catch (cause) {
      this.#noteFailure(snapshotMetaFileName(name), cause)
      if (!this.#irregularities.includes(messageOf(cause))) this.#odd(messageOf(cause))
    }
  }

  async #isFrame(name: string): Promise<boolean> {
    const head = Buffer.alloc(4)
    try {
      const file = await this.#disk.open(path.join(this.#dir, name), 'read')
      try {
        return (await readFully(file, head, 0)) === head.byteLength && head.readUInt32LE(0) === lz4Magic
      } finally {
        await file.close()
      }
    } catch {
      return false // said by whoever reads the whole file
    }
  }

  // --------------------------------------------------------------------------------------------------- segments

  async #segments(names: readonly string[], snapshots: readonly SnapshotReport[]): Promise<SegmentReport[]> {
    const { closed, open, contents, metas, temporary, areOpenOurs } = listingOf(names)
    const finished = [...metas.values()].filter((name) => !isUnfinished(name, temporary))
    const newestIndex = Math.max(0, ...[...contents.values(), ...finished].map(({ index }) => index))
    const snapshotIndex = snapshots.findLast(({ problem }) => problem === undefined)?.index ?? 0
    this.#seams(closed, snapshotIndex)

    const reports: SegmentReport[] = []
    for (const { name, first, last } of closed) {
      const report = await this.#segment(name, 'closed', first)
      const problem =
        report.problem ?? (report.lastIndex === last ? undefined : `it ends with entry ${report.lastIndex}`)
      if (problem !== undefined) this.#odd(`${name} is damaged: ${problem}`)
      reports.push(problem === undefined ? report : { ...report, problem })
    }
    // As a start counts: also behind a snapshot that cannot be read.
    let next = (closed.at(-1)?.last ?? newestIndex) + 1
    for (const { name } of open) {
      const report = await this.#segment(name, 'open', next, areOpenOurs)
      if (report.tail === 'torn')
        this.#odd(`${name} has a torn tail: ${report.problem ?? 'its last batch is not whole'}`)
      if (report.tail === 'damaged') this.#odd(`${name} is damaged: ${report.problem}`)
      next = report.lastIndex + 1
      reports.push(report)
    }
    return reports
  }

  /** Where closed segments do not follow each other. */
  #seams(closed: readonly ClosedFile[], snapshotIndex: Index): void {
    let before: { name: string; last: Index } | undefined
    for (const file of closed) {
      if (before !== undefined && file.first <= before.last)
        this.#odd(
          `${before.name} and ${file.name} overlap: both hold entries ${file.first} to ${Math.min(before.last, file.last)}`,
        )
      const from = (before?.last ?? Math.min(snapshotIndex, file.first - 1)) + 1
      if (file.first > from) {
        const isCovered = file.first - 1 <= snapshotIndex
        this.#odd(
          `no segment holds entries ${from} to ${file.first - 1}${isCovered ? ', which a snapshot covers' : ': a gap'}`,
        )
      }
      if (before === undefined || file.last > before.last) before = file
    }
  }

  async #segment(file: string, kind: 'closed' | 'open', first: Index, isOurs = false): Promise<SegmentReport> {
    const { bytes, problem } = await this.#read(file, segmentBytesMax)
    const nothing = { entries: 0, batches: 0, usedBytes: 0, firstIndex: first, lastIndex: first - 1, term: 0 }
    const report = { file, kind, bytes: bytes.byteLength }
    if (problem !== undefined) return { ...report, ...nothing, tail: 'none', problem }
    try {
      const scanned = scanSegment(bytes, file, first, crc32, isOurs)
      const { segment, batches, goodBytes, damage, isTailZero } = scanned
      // Not in an interrupted write, which never counted, nor in a file that has the name of another.
      const goesOn = damage !== undefined && damage.kind !== (kind === 'open' ? 'torn' : 'foreign')
      const behind = goesOn ? configurationBehind(bytes, scanned, crc32) : undefined
      const rest = damage?.kind === 'torn' ? 'torn' : 'damaged'
      const tail = goodBytes === bytes.byteLength ? 'none' : isTailZero ? 'zeros' : rest
      const isLaterWhole = damage?.kind === 'durable' ? ', and what was written later is whole' : ''
      const isExpected = damage === undefined || (kind === 'open' && isTailZero)
      return {
        ...report,
        usedBytes: goodBytes,
        entries: segment.count,
        batches,
        firstIndex: first,
        lastIndex: segment.last,
        tail,
        ...summaryOf(segment, bytes),
        ...(behind && { configuration: behind }),
        ...(!isExpected && { problem: `${damage.problem}, at byte ${damage.offset}${isLaterWhole}` }),
      }
    } catch (cause) {
      return { ...report, ...nothing, tail: 'torn', problem: messageOf(cause) }
    }
  }

  // ---------------------------------------------------------------------------------------------------- others

  #strangers(names: readonly string[]): void {
    for (const name of names) {
      if (name === reserveFileName) continue
      if (parseFileName(name)?.kind === 'temporary')
        this.#odd(`${name} is a temporary file of an interrupted write, which a start deletes`)
      else if (name.startsWith(corruptPrefix)) this.#odd(`${name} was set aside, and is never read`)
      else if (name === 'database')
        this.#odd(`${name} is left from disk mode (dqlite 1.12 to 1.18.2): nothing in it counts`)
      else if (parseFileName(name) === undefined && /^(metadata\d|open-|snapshot-|\d+-\d+)/.test(name))
        this.#odd(`${name} is not a name that a node reads, though it looks like one`)
    }
  }

  async #catchUp(names: readonly string[]): Promise<EntryId | undefined> {
    if (!names.includes(catchUpFileName)) return undefined
    const { bytes } = await this.#read(catchUpFileName, catchUpBytesMax)
    try {
      const forgotten = decodeCatchUp(bytes, crc32)
      const last = forgotten.index === Infinity ? 'its end is not known' : `up to ${forgotten.index}`
      this.#odd(
        `entries were lost (${last}, terms up to ${forgotten.term}): until the other members have given them back, this one does not ` +
          `campaign, and votes only for who has them`,
      )
      return forgotten
    } catch (cause) {
      this.#odd(`${catchUpFileName} is damaged: ${messageOf(cause)}`)
      return undefined
    }
  }

  // ---------------------------------------------------------------------------------------------------- content

  async #content(): Promise<DirectoryContent | undefined> {
    let findings: Findings
    try {
      findings = await readDirectory({
        disk: this.#disk,
        dir: this.#dir,
        autoRecovery: true,
        logCacheBytesMax: 0,
        onWarning: (text) => this.#odd(`a start warns: ${text}`),
      })
    } catch (cause) {
      this.#odd(`a start is refused: ${messageOf(cause)}`)
      this.#refusal = cause instanceof DqliteError ? cause : diskFailed(`read ${this.#dir}`, cause)
      return undefined
    }
    for (const name of findings.stale) this.#odd(`${name} no longer belongs to the log; it is deleted after a snapshot`)
    const { metadata, snapshot, entries, divergedAt } = findings
    if (divergedAt !== undefined) this.#odd(`a start is refused, because of ${divergedName(divergedAt)}`)
    const newest = entries.findLast((entry) => entry.type === 'configuration')
    return {
      term: metadata.term,
      votedFor: metadata.votedFor,
      last: lastOf(findings),
      unplaced: findings.unplaced,
      divergedAt,
      configuration:
        newest !== undefined
          ? { index: newest.index, configuration: newest.configuration }
          : snapshot !== undefined
            ? { index: snapshot.description.configurationIndex, configuration: snapshot.description.configuration }
            : undefined,
      snapshot: () => (snapshot === undefined ? undefined : this.#snapshotContent(snapshotFileName(snapshot.name))),
      entries: () => this.#entries(findings),
    }
  }

  async *#snapshotContent(name: string): AsyncGenerator<Uint8Array> {
    const file = await this.#disk.open(path.join(this.#dir, name), 'read')
    try {
      yield* decodeContent(file, name)
    } finally {
      await file.close()
    }
  }

  async *#entries({ segments, openNames, snapshot }: Findings): AsyncGenerator<Entry> {
    const after = snapshot?.name.index ?? 0
    for (const segment of segments) {
      if (segment.last <= after) continue
      const name = openNames.get(segment.name) ?? segment.name
      const { bytes, problem } = await this.#read(name, segmentBytesMax)
      // A running node may have closed the segment in the meantime.
      if (problem !== undefined) throw new DqliteError('DATA_CORRUPT', `${name} cannot be read: ${problem}`)
      for (let index = Math.max(segment.first, after + 1); index <= segment.last; index++) {
        const place = segment.place(index)
        yield entryAt(index, place, bytes, place.offset)
      }
    }
  }
}

/** The highest term, and the newest configuration. */
function summaryOf(segment: Segment, bytes: Buffer): Pick<SegmentReport, 'term' | 'configuration'> {
  let term = 0
  let configuration: SegmentReport['configuration']
  for (let index = segment.first; index <= segment.last; index++) {
    const place = segment.place(index)
    term = Math.max(term, place.term)
    if (place.typeCode !== entryTypeCodes.configuration) continue
    const entry = entryAt(index, place, bytes, place.offset)
    if (entry.type === 'configuration') configuration = { index, configuration: entry.configuration }
  }
  return { term, ...(configuration && { configuration }) }
}
