/**
 * Opens a data directory: takes its lock, reads it, repairs what an interrupted stop left behind, and hands out its three
 * stores. In this order, and back in reverse. Knows who is opened when; what the files mean is recovery.ts's.
 */
import path from 'node:path'
import { lockFileName } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Entry, EntryId, Index, ServerId, SnapshotDescription, Term } from '../raft/types.js'
import { ClusterMark } from './cluster-mark.js'
import { type AppendWriter, type Disk, type DiskLock, NodeDisk, diskFailed, tidy } from './disk.js'
import { diverged, markDiverged } from './divergence.js'
import { LeftOut } from './left-out.js'
import { DiskLogStore, type LogStore } from './log-store.js'
import { DiskMetadataStore, type MetadataStore } from './metadata-store.js'
import { type Findings, readDirectory } from './recovery.js'
import { type Owner, endRefetch, findingOf, prepareRefetch, sayBound, writeBound } from './refetch.js'
import { Room } from './room.js'
import { DiskSnapshotStore, type SnapshotStore } from './snapshot-store.js'
import { mark, marksIn } from './member-mark.js'
import { keepVoteSilence } from './vote-silence.js'
import { type DiskCall, watchDisk } from './watched-disk.js'

export const defaultSegmentBytes = 8 * 1024 * 1024

/** Of `OpenedDirectory.warnings`; later ones are only passed on. */
const warningsKeptMax = 100

export interface OpenOptions {
  readonly dir: string
  readonly disk?: Disk
  /** Damage that costs nothing is repaired; see recovery.ts. Other damage is refused in any case. */
  readonly autoRecovery: boolean
  /** Command bytes in `restored.entries`: the newest ones. */
  readonly logCacheBytesMax: number
  /** Whose directory it is, if entries that were lost may be fetched from other members; see refetch.ts. Default: refuse. */
  readonly refetch?: Owner
  readonly segmentBytes?: number
  /** Room that is set aside for what must be written when the disk is full. Default none. */
  readonly reserveBytes?: number
  /** How often a full disk is looked at. Default a second. */
  readonly retryMs?: number
  /** Of snapshots, while they are written. Default: no limit. */
  readonly snapshotBytesPerSecondMax?: number
  /** Once temporary files are gone, and before spare segments and the reserve take what is free: for a file that no start can do without. */
  readonly beforePreparing?: () => void
  readonly trace?: (text: string) => void
  readonly onWarning?: (text: string) => void
}

export interface OpenedDirectory {
  readonly dir: string
  readonly restored: {
    readonly term: Term
    readonly votedFor: ServerId | undefined
    readonly snapshot: SnapshotDescription | undefined
    /** Contiguous; older commands without data. */
    readonly entries: readonly Entry[]
    readonly forgotten: EntryId | undefined
  }
  readonly log: LogStore
  readonly metadata: MetadataStore
  readonly snapshots: SnapshotStore
  /** Whether there is any; whoever stops closes it first, so that nothing waits for it any more. */
  readonly room: Pick<
    Room,
    | 'isFull'
    | 'isClosed'
    | 'onChange'
    | 'close'
    | 'declareFull'
    | 'relieve'
    | 'unprepare'
    | 'sweep'
    | 'addPreparer'
    | 'whenNotFull'
  >
  /** As `Disk.freeBytes`. */
  readonly freeBytes: () => Promise<number>
  /** The log takes room, and gives it back, in pieces of this. */
  readonly segmentBytes: number
  /** Of those to the disk that have not ended, but for writes of the log. */
  readonly oldestCall: () => DiskCall | undefined
  /** What was found and repaired, and what went wrong in the background since: the first ones. */
  readonly warnings: readonly string[]
  /** Who had run here before; see member-mark.ts. */
  readonly marked: readonly ServerId[]
  readonly quarantined: Findings['quarantined']
  /** From now on it is this member's. */
  mark(id: ServerId): Promise<void>
  readonly cluster: Pick<ClusterMark, 'id' | 'name' | 'adopt' | 'found'>
  /** Who is not listened to since a recovery. */
  readonly leftOut: Pick<LeftOut, 'whyNot' | 'admit'>
  /** No node starts here any more, once this is written, which `close` waits for. Gives what the operator is to be told. */
  markDiverged(index: Index, cause: DqliteError): DqliteError
  /** Raft has its own list: empties `restored.entries`, whose data keep whole segments in memory. */
  releaseEntries(): void
  /** Of a log that is gone as a whole: no entry of it was behind this one. Waits for room. */
  noteForgotten(bound: EntryId): Promise<void>
  /** What was forgotten is here again. */
  remembered(): Promise<void>
  /** Before this member takes part; see vote-silence.ts. */
  keepVoteSilence(silenceMs: number): Promise<void>
  /** Waits for what runs, closes segments, removes prepared ones, gives the lock up. Twice is fine. */
  close(): Promise<void>
}

export async function openDataDirectory(options: OpenOptions): Promise<OpenedDirectory> {
  const { dir } = options
  const disk = options.disk ?? new NodeDisk()
  const trace = options.trace ?? (() => undefined)
  const warnings: string[] = []
  const onWarning = (text: string): void => {
    if (warnings.length < warningsKeptMax) warnings.push(text)
    trace(`warning: ${text}`)
    options.onWarning?.(text)
  }
  const lock = await takeLock(disk, dir)
  let device: AppendWriter | undefined
  try {
    const { autoRecovery, logCacheBytesMax } = options
    const read = (): Promise<Findings> => readDirectory({ disk, dir, autoRecovery, logCacheBytesMax, onWarning })
    const findings = await read().catch(async (cause: unknown) => {
      const owner = options.refetch
      if (owner === undefined || !(cause instanceof DqliteError) || cause.code !== 'DATA_CORRUPT') throw cause
      // Under a wrong id its owner would count as another voter, from whom the only log could be fetched.
      if ((await marksIn(disk, dir)).some((marked) => marked !== owner.id)) throw cause
      const { prefix, plan } = await prepareRefetch({ disk, dir, owner, cause })
      onWarning(
        `${findingOf(cause)} Its log and snapshots are set aside as ${prefix}… and fetched from the other members; until it has ` +
          `what it may have acknowledged (${sayBound(plan.forgotten)}) it does not campaign, and votes only for members that have it.`,
      )
      return read()
    })
    if (findings.divergedAt !== undefined) throw diverged(dir, findings.divergedAt)
    const hasLog = findings.next > 1 || findings.forgotten !== undefined
    const cluster = await ClusterMark.open(disk, dir, { clusters: findings.clusters, hasLog }, onWarning)
    await findings.repair()
    device = await disk.appendWriter(dir).catch((cause: unknown) => {
      throw diskFailed(`write to ${dir}`, cause)
    })
    trace(`entries up to ${findings.next - 1}, term ${findings.metadata.term}; log written by ${device.method}`)
    options.beforePreparing?.()
    return openStores({ options, disk, device, lock, findings, cluster, warnings, onWarning })
  } catch (error) {
    await device?.close()
    await giveBack(disk, dir, lock)
    throw error
  }
}

/** The lock of a data directory, which is created if it is missing. Rejects with DIRECTORY_LOCKED. */
export async function takeLock(disk: Disk, dir: string): Promise<DiskLock> {
  let lock: DiskLock | undefined
  try {
    await disk.createDirectory(dir)
    lock = await disk.lock(path.join(dir, lockFileName))
  } catch (cause) {
    throw diskFailed(`use ${dir} as a data directory`, cause)
  }
  if (lock === undefined)
    throw new DqliteError('DIRECTORY_LOCKED', `another process, or another node of this one, uses ${dir}`)
  try {
    await refuseOtherWriter(disk, dir)
  } catch (error) {
    await giveBack(disk, dir, lock)
    throw error
  }
  return lock
}

/** C dqlite before 1.16.5 takes no lock. If its open segment is closed under it, its next start drops all that is in it. */
export async function refuseOtherWriter(disk: Disk, dir: string): Promise<void> {
  const pid = await disk.otherWriter?.(dir)
  if (pid !== undefined)
    throw new DqliteError('DIRECTORY_LOCKED', `process ${pid} writes the log in ${dir}: stop it first`)
}

/** A directory that is refused is left as it was found. Why it is refused is what its owner is told, not what fails here too. */
export async function giveBack(disk: Disk, dir: string, lock: DiskLock): Promise<void> {
  if (lock.isNew) await Promise.allSettled([disk.unlink(path.join(dir, lockFileName))])
  await Promise.allSettled([lock.release()])
}

function openStores(parts: {
  options: OpenOptions
  disk: Disk
  device: AppendWriter
  lock: DiskLock
  findings: Findings
  cluster: ClusterMark
  warnings: readonly string[]
  onWarning: (text: string) => void
}): OpenedDirectory {
  const { options, device, lock, findings, cluster, warnings, onWarning } = parts
  const disk = watchDisk(parts.disk)
  const { dir } = options
  const { reserveBytes = 0, retryMs = 1000, segmentBytes = defaultSegmentBytes } = options
  const room = new Room({ disk, dir, reserveBytes, retryMs, onWarning })
  const log = new DiskLogStore({
    disk,
    dir,
    device,
    segmentBytes,
    segments: findings.segments,
    stale: findings.stale,
    next: findings.next,
    room,
    onWarning,
  })
  const { metadata: current, metadataSlots: slots } = findings
  const metadata = new DiskMetadataStore({ disk, dir, current, slots, room })
  const snapshots = new DiskSnapshotStore({
    disk,
    dir,
    snapshots: findings.snapshot === undefined ? [] : [findings.snapshot],
    older: findings.olderSnapshots,
    log,
    room,
    bytesPerSecondMax: options.snapshotBytesPerSecondMax ?? Infinity,
    onWarning,
  })
  const leftOut = new LeftOut(disk, dir, findings.leftOut, onWarning)
  log.start()
  room.start()
  let marking: Promise<void> | undefined
  let closing: Promise<void> | undefined
  return {
    dir,
    room,
    freeBytes: () => disk.freeBytes(dir),
    segmentBytes,
    restored: {
      term: findings.metadata.term,
      votedFor: findings.metadata.votedFor,
      snapshot: findings.snapshot?.description,
      entries: findings.entries,
      forgotten: findings.forgotten,
    },
    log,
    metadata,
    snapshots,
    oldestCall: () => disk.oldestCall(),
    warnings,
    marked: findings.marked,
    quarantined: findings.quarantined,
    mark: (id) => mark(disk, dir, id, findings.marked, onWarning),
    cluster,
    leftOut,
    markDiverged: (index, cause) => {
      marking = markDiverged({ disk, dir, onWarning }, index)
      return diverged(dir, index, cause)
    },
    // In place: who was given `restored` keeps it as long as the node lives.
    releaseEntries: () => void (findings.entries.length = 0),
    noteForgotten: (bound) => room.insist('note that entries are lost', () => writeBound(disk, dir, bound)),
    remembered: () => endRefetch(disk, dir),
    keepVoteSilence: (silenceMs) => keepVoteSilence({ disk, dir, silenceMs, onWarning }),
    close: () =>
      (closing ??= (async () => {
        try {
          await room.close()
          await marking
          await leftOut.close()
          await cluster.close()
          await snapshots.close()
          await log.close()
          await tidy(`close the metadata of ${dir}`, metadata.close(), onWarning)
        } finally {
          await tidy(`release the lock of ${dir}`, lock.release(), onWarning)
        }
      })()),
  }
}
