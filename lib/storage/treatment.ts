/**
 * Does in a data directory what its diagnosis proposes. Knows in which order files are moved, so that an interruption leaves
 * nothing that looks better than it is; does not judge (diagnosis.ts). Deletes nothing that holds entries, a term or a vote.
 */
import path from 'node:path'
import {
  type FileName,
  idsAmong,
  newestQuarantine,
  parseFileName,
  quarantinedAmong,
  quarantineName,
  setAsidePrefix,
} from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import { type DiagnosisOptions, diagnoseDirectory, judge } from './diagnosis.js'
import { type Disk, NodeDisk, diskFailed } from './disk.js'
import { diverged } from './divergence.js'
import { type SnapshotReport, examineDirectory } from './examine.js'
import { giveBack, takeLock } from './open.js'
import { readDirectory } from './recovery.js'
import { giveUpReserve, prepareRefetch } from './refetch.js'
import { reserveFileName } from './room.js'

export interface RepairOptions extends DiagnosisOptions {
  /** Called before a repair that makes room for another member: what else is in the directory must not name the old one. */
  readonly onRejoin?: () => Promise<void>
  /** What a start would have warned of: what was cut off, and whether a copy of it could be kept. */
  readonly onWarning?: (text: string) => void
}

/**
 * Does what the diagnosis proposes, under the lock; what was done, or undefined if nothing was to be. Rejects with
 * DIRECTORY_LOCKED while a node runs there.
 */
export async function repairDirectory(dir: string, options: RepairOptions = {}): Promise<string | undefined> {
  const disk = options.disk ?? new NodeDisk()
  const before = await diagnoseDirectory(dir, { ...options, disk })
  const lock = await takeLock(disk, dir)
  let hasChanged = false
  try {
    const found = await examineDirectory({ dir, disk })
    const names = await disk.list(dir)
    const { verdict, repair } = judge(dir, found, names, options)
    const { refusal: cause, content } = found
    const { onWarning = () => undefined } = options
    const read = { disk, dir, autoRecovery: true, logCacheBytesMax: 0, onWarning }
    switch (verdict) {
      case 'startRepairs': {
        hasChanged = true
        await (await readDirectory(read)).repair()
        await setAsideOlderSnapshots(disk, dir, found.snapshots)
        return 'did what a start would have done'
      }
      case 'diverged':
      case 'refetch': {
        if (repair === undefined) break
        hasChanged = true
        const why = cause ?? diverged(dir, content!.divergedAt!)
        const { prefix, plan } = await prepareRefetch({ disk, dir, cause: why, owner: options })
        await (await readDirectory(read)).repair()
        return `set ${plan.files.length} files aside as ${prefix}…; start the node, and it fetches what it lost`
      }
      case 'rejoin': {
        hasChanged = true
        await giveUpReserve(disk, dir, names)
        await options.onRejoin?.()
        const kept = names.filter((name) => !name.endsWith(reserveFileName))
        const aside = await quarantine(disk, dir, kept)
        await Promise.allSettled([disk.unlink(path.join(dir, reserveFileName))]) // it is empty, and a start deletes it, too
        return `moved the files to ${aside}; add this machine as a member with a new id`
      }
      case 'unreadable':
        // A failure that comes and goes would be in no diagnosis.
        if (before.verdict !== 'unreadable') throw found.readFailure ?? cause!
        break
      case 'empty':
      case 'healthy':
      case 'noEntries':
      case 'shortLog':
      case 'twoClusters':
      case 'twoMembers':
      case 'recoverAgain':
      case 'catchingUp':
      case 'onlyCopy':
      case 'membersUnknown':
      case 'appFiles':
      case 'renamed':
      case 'newerFormat':
      case 'readOnly':
    }
    return undefined
  } catch (cause) {
    if (!hasChanged || !(cause instanceof DqliteError) || cause.code !== 'DISK_FAILED') throw cause
    const text = `${cause.message}; a part of the repair may be done: run it again before you start the node`
    throw new DqliteError(cause.code, text, { cause: cause.cause })
  } finally {
    if (hasChanged) await lock.release()
    else await giveBack(disk, dir, lock)
  }
}

/** The damaged ones that a start leaves where they are, because it reads no further than a newer one that is whole. */
async function setAsideOlderSnapshots(disk: Disk, dir: string, snapshots: readonly SnapshotReport[]): Promise<void> {
  const wholeAt = Math.max(...snapshots.map(({ index, problem }) => (problem === undefined ? index : 0)))
  const files = snapshots
    .filter(({ index, problem }) => problem !== undefined && index < wholeAt)
    .flatMap(({ file }) => [file, `${file}.meta`])
  const prefix = setAsidePrefix(Date.now())
  try {
    for (const name of await disk.list(dir))
      if (files.includes(name)) await disk.rename(path.join(dir, name), path.join(dir, prefix + name))
    await disk.syncDirectory(dir)
  } catch (cause) {
    throw diskFailed(`set snapshots of ${dir} aside`, cause)
  }
}

/**
 * Term and vote first: without them a start refuses whatever is left of the log, which might pass for a whole one once its
 * damage has gone. Then from old to new, so that the members that it still names are the last ones.
 */
const quarantineOrder = Object.keys({
  metadata: true,
  catchUp: true,
  snapshot: true,
  snapshotMeta: true,
  closedSegment: true,
  openSegment: true,
  voteSilence: true,
  memberMark: true,
  clusterMark: true,
  leftOut: true,
  diverged: true,
  temporary: true,
} satisfies Record<FileName['kind'], true>)

/** As text, open-10 would come before open-9. */
function byNumbers(one: string, other: string): number {
  const padded = (name: string): string => name.replace(/\d+/g, (digits) => digits.padStart(20, '0'))
  return padded(one) < padded(other) ? -1 : 1
}

const inQuarantineOrder = (names: readonly string[]): string[] =>
  quarantineOrder.flatMap((kind) => names.filter((name) => parseFileName(name)?.kind === kind).sort(byNumbers))

async function quarantine(disk: Disk, dir: string, names: readonly string[]): Promise<string> {
  const folder =
    (await unfinishedQuarantine(disk, dir, names)) ??
    quarantineName(Date.now(), idsAmong(names, 'memberMark')[0], names)
  const aside = path.join(dir, folder)
  try {
    await disk.createDirectory(aside)
    await disk.syncDirectory(dir)
    for (const name of inQuarantineOrder(names)) {
      await disk.rename(path.join(dir, name), path.join(aside, name))
      // Or a power loss may keep the next rename, and not this one.
      await disk.syncDirectory(aside)
      await disk.syncDirectory(dir)
    }
  } catch (cause) {
    throw diskFailed(`move the files of ${dir} to ${aside}`, cause)
  }
  return aside
}

/** The newest, if it is of this member and all in it comes before all that is left. In two folders a log would look damaged. */
async function unfinishedQuarantine(disk: Disk, dir: string, names: readonly string[]): Promise<string | undefined> {
  const folder = newestQuarantine(names)
  if (folder === undefined || quarantinedAmong([folder])[0] !== idsAmong(names, 'memberMark')[0]) return undefined
  const aside = path.join(dir, folder)
  const moved = await disk.list(aside).catch((cause: NodeJS.ErrnoException) => {
    if (cause.code !== 'EACCES' && cause.code !== 'ENOTDIR') throw diskFailed(`list ${aside}`, cause)
  })
  if (moved === undefined || moved.some((name) => parseFileName(name) !== undefined && names.includes(name)))
    return undefined
  const all = [...inQuarantineOrder(moved), ...inQuarantineOrder(names)]
  return inQuarantineOrder(all).every((name, i) => name === all[i]) ? folder : undefined
}
