/**
 * Reads a data directory and decides what it means: which snapshot, which entries, what to clean (disk-format §5, §11).
 * `readDirectory` only reads; `Findings.repair` is what a start changes. So a directory that is refused stays as it is.
 *
 * Knows in which order things are read, judged and repaired. What counts as damage is said by found-metadata.ts,
 * found-snapshots.ts and found-log.ts.
 */
import {
  clustersAmong,
  idsAmong,
  type Metadata,
  type SnapshotName,
  catchUpBytesMax,
  catchUpFileName,
  decodeCatchUp,
  metadataFileName,
  quarantinedAmong,
  recoveringFileName,
  snapshotMetaFileName,
} from '../codec/data-directory.js'
import { messageOf } from '../errors.js'
import type { ClusterId, EntryId, Index, ServerId } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { corrupt, refused, rejoin } from './advice.js'
import { type Disk, diskFailed } from './disk.js'
import { findDivergence, refuseHalfSetAside } from './divergence.js'
import { type FoundLog, LogReader, checkFirstEntry, checkSeam, newestConfiguration } from './found-log.js'
import { checkMetadata, readMetadata } from './found-metadata.js'
import { blameNewer, chooseSnapshot, pairSnapshots, setAsideNewer } from './found-snapshots.js'
import { endLeavingOut } from './left-out.js'
import { listingOf, readListed } from './listing.js'
import { refuseRenamed } from './renamed.js'
import { Repair } from './repair.js'
import type { StoredSnapshot } from './snapshot-store.js'

export interface RecoveryOptions {
  readonly disk: Disk
  readonly dir: string
  readonly autoRecovery: boolean
  readonly logCacheBytesMax: number
  /** `accept`: whoever reads makes sure that a forgotten term or vote does no harm. `warn`: so, but it is told. Default: refuse. */
  readonly lostMetadata?: 'refuse' | 'accept' | 'warn'
  /** Counts as whole, whatever has become of its `.meta`; see lost-meta.ts. */
  readonly described?: StoredSnapshot | undefined
  readonly onWarning: (text: string) => void
}

export interface Reading extends RecoveryOptions {
  /** Where every part notes what is to change. */
  readonly repair: Repair
}

export interface Findings extends FoundLog {
  /** Version 0, term 0: a new directory. */
  readonly metadata: Metadata
  readonly metadataSlots: ReadonlySet<1 | 2>
  readonly olderSnapshots: readonly SnapshotName[]
  /** Entries were lost that may have been acknowledged: none of them was behind this one (decision 14). */
  readonly forgotten: EntryId | undefined
  /** Who has run here; see member-mark.ts. */
  readonly marked: readonly ServerId[]
  /** Whose files the doctor has moved away. */
  readonly quarantined: readonly ServerId[]
  /** See cluster-mark.ts. */
  readonly clusters: readonly ClusterId[]
  /** By a recovery; see left-out.ts. */
  readonly leftOut: readonly ServerId[]
  /** No node may start; see divergence.ts. */
  readonly divergedAt: Index | undefined
  /** Everything that changes on disk, in order. */
  readonly repair: () => Promise<void>
}

export async function readDirectory(options: RecoveryOptions): Promise<Findings> {
  const { disk, dir, described } = options
  const repair = new Repair(options)
  const reading = { ...options, repair }
  const names = await disk.list(dir).catch((cause: unknown) => {
    throw diskFailed(`list ${dir}`, cause)
  })
  const listing = listingOf(described === undefined ? names : [...names, snapshotMetaFileName(described.name)])
  const pairs = await pairSnapshots(reading, listing)
  const found = await readMetadata(reading, listing)
  // Before the temporary files, which say that they are unfinished.
  repair.unlink(pairs.unfinished)
  const temporary = listing.temporary.filter((name) => name !== recoveringFileName)
  repair.unlink([...temporary, ...pairs.empty, ...found.short])
  if (found.metadata.version > 0) repair.settle(found.metadata)
  repair.setAside([...found.damaged.keys()].map(metadataFileName))

  const forgotten = names.includes(catchUpFileName) ? await readCatchUp(reading) : undefined
  const choice = await chooseSnapshot(reading, pairs, forgotten)
  const log = await new LogReader(reading, listing, choice.snapshot)
    .read(choice.newestIndex)
    .catch((error: unknown) => {
      throw blameNewer(dir, listing, choice, error)
    })
  setAsideNewer(reading, listing, choice, log)
  checkFirstEntry(dir, log)
  checkSeam(dir, log)
  if (forgotten === undefined) await refuseRenamed(reading, listing, log.next)
  else refuseHalfSetAside(names, log, forgotten)
  checkMetadata(reading, found, log, forgotten)
  // Its old marks go before the file of a recovery, without which they would tell of a repair.
  const divergedAt = findDivergence(names, log, repair)
  let leftOut = idsAmong(names, 'leftOut')
  if (names.includes(recoveringFileName)) {
    // A log that is being fetched again may name the members from before an earlier recovery.
    const configuration = forgotten === undefined ? newestConfiguration(log) : undefined
    leftOut = endLeavingOut(repair, leftOut, configuration?.servers ?? [])
  }
  return {
    ...log,
    metadata: found.metadata,
    metadataSlots: found.slots,
    olderSnapshots: choice.older,
    forgotten,
    marked: idsAmong(names, 'memberMark'),
    quarantined: quarantinedAmong(names),
    clusters: clustersAmong(names),
    leftOut,
    divergedAt,
    repair: () => repair.run(),
  }
}

async function readCatchUp(reading: Reading): Promise<EntryId> {
  const bytes = await readListed(reading, catchUpFileName, catchUpBytesMax)
  try {
    return decodeCatchUp(bytes, crc32)
  } catch (cause) {
    throw refused(
      corrupt(catchUpFileName, messageOf(cause), cause),
      `It says what this member has lost, and without it it must not vote: ${rejoin}`,
    )
  }
}
