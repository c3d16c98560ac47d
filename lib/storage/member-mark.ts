/**
 * Which member has run in a data directory: the formats have no place for that, so it is the name of an empty file of ours, which
 * needs no block and cannot be torn. C dqlite leaves it alone. Does not know what follows from another member's mark.
 */
import path from 'node:path'
import { idsAmong, memberMarkName } from '../codec/data-directory.js'
import type { ServerId } from '../raft/types.js'
import { type Disk, diskFailed, isNoRoom } from './disk.js'

/** More than one where a directory was copied into another; none in one of C dqlite. */
export async function marksIn(disk: Disk, dir: string): Promise<ServerId[]> {
  const names = await disk.list(dir).catch((cause: unknown) => {
    throw diskFailed(`list ${dir}`, cause)
  })
  return idsAmong(names, 'memberMark')
}

/** Durable with the next sync of the directory. */
export async function unmark(disk: Disk, dir: string, marked: readonly ServerId[]): Promise<void> {
  for (const id of marked) await disk.unlink(path.join(dir, memberMarkName(id)))
}

/** Leaves the mark of `id` as the only one. A full disk does not hold up a start: the next one does it. */
export async function mark(
  disk: Disk,
  dir: string,
  id: ServerId,
  marked: readonly ServerId[],
  onWarning: (text: string) => void,
): Promise<void> {
  const others = marked.filter((each) => each !== id)
  const isMarked = others.length < marked.length
  if (isMarked && others.length === 0) return
  try {
    await unmark(disk, dir, others)
    if (!isMarked) await (await disk.open(path.join(dir, memberMarkName(id)), 'create')).close()
    await disk.syncDirectory(dir)
  } catch (cause) {
    if (!isNoRoom(cause)) throw diskFailed(`note in ${dir} whose it is`, cause)
    onWarning(`the disk is full: ${memberMarkName(id)} could not be written`)
  }
}
