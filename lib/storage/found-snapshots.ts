/**
 * Snapshots as a start finds them (disk-format §5, §7.1): which one it goes on from, and what becomes of damaged ones and of
 * orphans, which have only one of their two files. Asks the log what it holds; does not know segments' bytes.
 */
import path from 'node:path'
import {
  type SnapshotName,
  compareSnapshotNames,
  snapshotFileName,
  snapshotMetaFileName,
  temporaryPrefix,
} from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { EntryId, Index } from '../raft/types.js'
import { corrupt, refused, restoreAdvice, setAsideCommand } from './advice.js'
import { diskFailed } from './disk.js'
import { type FoundLog, entryOf } from './found-log.js'
import type { Listing } from './listing.js'
import type { Reading } from './recovery.js'
import { type StoredSnapshot, verifySnapshot } from './snapshot-store.js'

/** Besides the newest snapshot only the one before it is kept, and tried. */
const snapshotsTried = 2
/** What C dqlite calls a snapshot's content while it writes it (disk-format §7.1). */
const foreignContent = /^tmp-[A-Za-z0-9]{6}$/

/** Half a snapshot. */
interface Orphan extends SnapshotName {
  /** What there is of it. */
  readonly files: readonly string[]
  /** The other half. */
  readonly lost: string
  readonly problem: 'missing' | 'empty'
}

interface Pairs {
  /** Oldest first. */
  readonly whole: readonly SnapshotName[]
  /** Oldest first. */
  readonly orphans: readonly Orphan[]
  /** To be deleted: metadata of snapshots that were never finished. */
  readonly unfinished: readonly string[]
  /** To be deleted: empty content without metadata. */
  readonly empty: readonly string[]
}

interface Damaged {
  readonly name: SnapshotName
  readonly error: DqliteError
}

interface Choice {
  /** The newest good one. */
  readonly snapshot: StoredSnapshot | undefined
  readonly older: readonly SnapshotName[]
  /** Newer ones, for which the log has to stand in. Newest first. */
  readonly damaged: readonly Damaged[]
  /** The same, oldest first. */
  readonly orphans: readonly Orphan[]
  /** Of all these, readable or not. */
  readonly newestIndex: Index
}

// ---------------------------------------------------------------------------------------------- before the log

export async function pairSnapshots(reading: Reading, { contents, metas, temporary }: Listing): Promise<Pairs> {
  const whole: SnapshotName[] = []
  const orphans: Orphan[] = []
  const empty: string[] = []
  for (const [name, snapshot] of contents) {
    const meta = `${name}.meta`
    if (await isEmpty(reading, name)) {
      if (metas.has(meta)) orphans.push({ ...snapshot, files: [name, meta], lost: name, problem: 'empty' })
      else empty.push(name)
    } else if (metas.has(meta)) whole.push(snapshot)
    else orphans.push({ ...snapshot, files: [name], lost: meta, problem: 'missing' })
  }
  const unfinished: string[] = []
  for (const [meta, snapshot] of metas) {
    if (contents.has(meta.slice(0, -'.meta'.length))) continue
    const lost = snapshotFileName(snapshot)
    if (isUnfinished(snapshot, temporary)) unfinished.push(meta)
    else orphans.push({ ...snapshot, files: [meta], lost, problem: 'missing' })
  }
  return { whole: whole.sort(compareSnapshotNames), orphans: orphans.sort(compareSnapshotNames), unfinished, empty }
}

/** Of metadata without content: that is still a temporary file. */
export const isUnfinished = (snapshot: SnapshotName, temporary: readonly string[]): boolean =>
  temporary.some((name) => name === temporaryPrefix + snapshotFileName(snapshot) || foreignContent.test(name))

async function isEmpty({ disk, dir }: Reading, name: string): Promise<boolean> {
  try {
    const file = await disk.open(path.join(dir, name), 'read')
    try {
      return (await file.size()) === 0
    } finally {
      await file.close()
    }
  } catch (cause) {
    throw diskFailed(`open ${name}`, cause)
  }
}

export async function chooseSnapshot(reading: Reading, pairs: Pairs, forgotten: EntryId | undefined): Promise<Choice> {
  let snapshot: StoredSnapshot | undefined
  const damaged: Damaged[] = []
  for (const name of pairs.whole.slice(-snapshotsTried).reverse()) {
    try {
      const { disk, dir, described } = reading
      const isDescribed = described !== undefined && compareSnapshotNames(described.name, name) === 0
      snapshot = isDescribed ? described : await verifySnapshot(disk, dir, name)
      break
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
      damaged.push({ name, error })
    }
  }
  const chosen = snapshot?.name
  const older = chosen === undefined ? [] : pairs.whole.filter((name) => compareSnapshotNames(name, chosen) < 0)
  const orphans = pairs.orphans.filter((orphan) => !isObsolete(orphan, chosen?.index ?? 0, forgotten))
  reading.repair.unlink(pairs.orphans.filter((orphan) => !orphans.includes(orphan)).flatMap(({ files }) => files))
  const newestIndex = Math.max(0, ...[...pairs.whole, ...orphans].map(({ index }) => index))
  return { snapshot, older, damaged, orphans, newestIndex }
}

/**
 * Content is removed after its metadata (disk-format §7.1): so half a snapshot is deleted if a good one is as new. As is the
 * metadata that refetch.ts was interrupted from setting aside, whose loss is written down. Other orphans were not made by us.
 */
function isObsolete(orphan: Orphan, goodIndex: Index, forgotten: EntryId | undefined): boolean {
  if (orphan.index <= goodIndex) return true
  return (
    orphan.lost === snapshotFileName(orphan) &&
    forgotten !== undefined &&
    (orphan.term - forgotten.term || orphan.index - forgotten.index) <= 0
  )
}

// ---------------------------------------------------------------------------------------------- beside the log

/**
 * Sets aside what is newer than the good snapshot, where nothing is lost by that. Otherwise it may be the only copy: throws.
 *
 * - A damaged one or an orphan, while the log reaches from the good snapshot (or from entry 1) over its index, in its term. A
 *   damaged one only with `autoRecovery`.
 * - Metadata without content, while the log that its installation would have removed is still there: C dqlite 1.11 has no
 *   temporary file while it compresses. Without that log it may have been installed and acknowledged.
 */
export function setAsideNewer(reading: Reading, listing: Listing, choice: Choice, log: FoundLog): void {
  const { snapshot, damaged, orphans } = choice
  const { dir, autoRecovery, onWarning, repair } = reading
  const goesOn = log.first <= (snapshot?.name.index ?? 0) + 1
  const isInLog = ({ index, term }: SnapshotName): boolean => goesOn && entryOf(log, index)?.term === term
  for (const one of damaged) {
    if (!isInLog(one.name)) throw damagedRefusal(dir, listing, choice)
    if (!autoRecovery) throw coveredRefusal(dir, one)
    onWarning(`${one.error.message}; it is set aside, the log replaces it`)
    repair.setAside(filesOf(one.name))
  }
  // An installation closes the log before it writes anything, and removes it before it is acknowledged (disk-format §7.1).
  const hasOldLog = goesOn && log.segments.length > 0 && log.openNames.size === 0
  for (const orphan of orphans) {
    const { files, lost, problem } = orphan
    const mayBeUnfinished = problem === 'missing' && lost === snapshotFileName(orphan)
    if (!isInLog(orphan) && !(mayBeUnfinished && hasOldLog))
      throw orphanRefusal(dir, orphan, goesOn || log.segments.length === 0)
    const why = isInLog(orphan) ? 'the log replaces it' : 'its installation was interrupted'
    onWarning(`${lost} is ${problem}; ${files.at(-1)} is set aside, ${why}`)
    repair.setAside(files)
  }
}

/** What to throw for a log that cannot be read: it may only seem damaged, because the snapshot that it goes on from is. */
export function blameNewer(dir: string, listing: Listing, choice: Choice, error: unknown): unknown {
  if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') return error
  if (choice.damaged.length > 0) return damagedRefusal(dir, listing, choice)
  const orphan = choice.orphans.at(-1)
  return orphan === undefined ? error : orphanRefusal(dir, orphan, spans(listing, choice, orphan))
}

/** By their names, closed segments begin where the good snapshot ends or earlier, and end no earlier than this one. */
const spans = ({ closed }: Listing, { snapshot }: Choice, { index }: SnapshotName): boolean =>
  (closed[0]?.first ?? Infinity) <= (snapshot?.name.index ?? 0) + 1 && closed.at(-1)!.last >= index

const filesOf = (name: SnapshotName): string[] => [snapshotFileName(name), snapshotMetaFileName(name)]

function coveredRefusal(dir: string, { name, error }: Damaged): DqliteError {
  return refused(
    error,
    `An older snapshot and the log hold everything: start with autoRecovery (dqlite serve --auto-recovery 1), which ` +
      `sets ${snapshotFileName(name)} and its .meta aside, or do it: ${setAsideCommand(dir, filesOf(name))}`,
  )
}

const metaAdvice =
  'If nothing else is left of the cluster: a .meta only names the members, and dqlite recover --force writes a new one'

/** Of the newest snapshot. The last resort is the good one, with the log if that begins early enough. */
function damagedRefusal(dir: string, listing: Listing, choice: Choice): DqliteError {
  const { closed, open } = listing
  const { snapshot, damaged } = choice
  const { name, error } = damaged[0]!
  const advice = `The log does not replace it, or is damaged too. ${restoreAdvice(dir)}`
  if (error.message.startsWith(snapshotMetaFileName(name))) return refused(error, `${advice}. ${metaAdvice}`)
  const goodIndex = snapshot?.name.index ?? 0
  const files = damaged.flatMap((one) => filesOf(one.name))
  if (spans(listing, choice, name))
    return refused(error, `${advice}. To go on with only what the log has: ${setAsideCommand(dir, files)}`)
  if ((closed[0]?.first ?? Infinity) <= goodIndex + 1) {
    // Only this snapshot shows that open segments do not follow the closed ones.
    const command = setAsideCommand(
      dir,
      files,
      open.map((segment) => segment.name),
    )
    const lost = Math.max(closed.at(-1)!.last, goodIndex) + 1
    return refused(error, `${advice}. To go on without the entries from ${lost} on: ${command}`)
  }
  if (snapshot === undefined) return refused(error, advice)
  const command = setAsideCommand(
    dir,
    files,
    [...closed, ...open].map((segment) => segment.name),
  )
  return refused(
    error,
    `${advice}. To go back to the snapshot before, without the entries from ${goodIndex + 1} on: ${command}`,
  )
}

/** `canGo`: what is left without it is a log, if a shorter one. */
function orphanRefusal(dir: string, orphan: Orphan, canGo: boolean): DqliteError {
  const { files, lost, problem, index } = orphan
  return refused(
    corrupt(
      lost,
      `it is ${problem}, and the log does not replace ${snapshotFileName(orphan)}, the state of the entries up to ${index}`,
    ),
    `Bring ${lost} back from where ${dir} was copied. ${restoreAdvice(dir)}` +
      (lost === snapshotMetaFileName(orphan)
        ? `. ${metaAdvice}`
        : canGo
          ? `. To go on without these entries: ${setAsideCommand(dir, files)}`
          : ''),
  )
}
