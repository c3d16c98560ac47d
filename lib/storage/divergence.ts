/**
 * A member has met an entry that was written on other data than it has (decision 47). That is the name of an empty file of ours, so
 * that no start brings it back to vote and lead, and the doctor need not rebuild the databases to know. The file counts for as long
 * as the log has a command at that index. C dqlite does not heed it. Does not know how the difference is noticed.
 */
import path from 'node:path'
import { closedSegmentName, divergedName, parseFileName, recoveringFileName } from '../codec/data-directory.js'
import { DqliteError, messageOf } from '../errors.js'
import type { EntryId, Index } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { type Disk, diskFailed, readWhole, writeNew } from './disk.js'
import type { FoundLog } from './found-log.js'
import { Repair } from './repair.js'
import { cutSegment } from './segment.js'

interface Place {
  readonly disk: Disk
  readonly dir: string
  readonly onWarning: (text: string) => void
}

/** Never rejects: without the file the next start comes as far as this one. */
export async function markDiverged({ disk, dir, onWarning }: Place, index: Index): Promise<void> {
  const file = path.join(dir, divergedName(index))
  try {
    await (await disk.open(file, 'create')).close()
    await disk.syncDirectory(dir)
  } catch (cause) {
    const remedy = 'make that empty file yourself, or dqlite doctor and recover will not know that the data differ'
    onWarning(`cannot create ${file} (${messageOf(cause)}): ${remedy}`)
  }
}

const markedAmong = (names: readonly string[]): Index[] =>
  names.map(parseFileName).flatMap((parsed) => (parsed?.kind === 'diverged' ? [parsed.index] : []))

/**
 * A repair sets the log aside from its end, so the marked entry goes before the data that it did not fit. Throws DATA_CORRUPT if
 * some of those are left: whoever meets that sets the rest aside. `forgotten`: the bound which that repair has written first.
 */
export function refuseHalfSetAside(names: readonly string[], log: FoundLog, forgotten: EntryId): void {
  // A recovery takes that entry away, too, and is meant to keep the rest.
  if (names.includes(recoveringFileName) || (log.snapshot === undefined && log.entries.length === 0)) return
  const gone = markedAmong(names).find((index) => index >= log.next && index <= forgotten.index)
  if (gone !== undefined)
    throw new DqliteError(
      'DATA_CORRUPT',
      `dqlite doctor --repair was interrupted: a part of the data that entry ${gone} did not fit is still here. Run it again`,
    )
}

/** The first entry of `log` that is known not to fit. Notes that the files which no longer count are to go. */
export function findDivergence(names: readonly string[], log: FoundLog, repair: Repair): Index | undefined {
  const marked = markedAmong(names)
  if (marked.length === 0) return undefined
  const snapshotIndex = log.snapshot?.name.index ?? 0
  const first = log.entries.find(
    ({ index, type }) => type === 'command' && index > snapshotIndex && marked.includes(index),
  )?.index
  repair.unlink(marked.filter((index) => index !== first).map(divergedName))
  return first
}

export const sayDivergence = (index: Index): string =>
  `Entry ${index} was written by a leader with other data than this member has, and would have damaged them. Either of the two was ` +
  'put back to an old copy or a snapshot of its machine, or has files or memory that are damaged'

export const sayUnfit = (dir: string, index: Index): string =>
  `${dir} cannot keep its entries from ${index} on: they were written on other data than it has`

/** What a member says when it stops, and at each start from then on. */
export const diverged = (dir: string, index: Index, cause?: DqliteError): DqliteError =>
  new DqliteError(
    'DATA_DIVERGED',
    `${cause === undefined ? `${divergedName(index)} is in ${dir}` : cause.message}. ${sayDivergence(index)}. This one takes no part ` +
      `until you have chosen whose data count: dqlite doctor ${dir} says how`,
    cause && { cause },
  )

/**
 * Sets the entries from `index` on aside, as a truncation would delete them: at every moment the files are a contiguous log
 * (disk-format §4.6). All segments are closed.
 */
export async function cutBefore(place: Place, { segments }: FoundLog, index: Index): Promise<void> {
  const { disk, dir } = place
  const going = segments.filter(({ last }) => last >= index)
  const keeper = going.find(({ first }) => first < index)
  if (keeper !== undefined) {
    const name = closedSegmentName(keeper.first, index - 1)
    try {
      const bytes = await readWhole(disk, path.join(dir, keeper.name), Number.MAX_SAFE_INTEGER - 1)
      if (bytes === undefined) throw new Error('it is missing')
      await writeNew(disk, dir, name, cutSegment(bytes, keeper, { last: index - 1, name, crc32 }).pieces)
    } catch (cause) {
      throw diskFailed(`cut ${keeper.name}`, cause)
    }
  }
  const repair = new Repair(place)
  for (const { name } of going.reverse()) repair.setAside([name])
  repair.unlink([divergedName(index)])
  await repair.run()
}
