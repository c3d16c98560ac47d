/**
 * The members that a recovery has left out. If they were not lost after all they may be a majority of the old cluster, and their
 * leader would overwrite what has been written since: Raft follows any leader of a later term, known or not (dissertation §4.1). So
 * each is the name of an empty file of ours, which the copies of the directory have too, until its id is that of a member again.
 * C dqlite does not heed it. Does not know how anybody is kept out.
 *
 * These files and the entry of the recovery cannot be written in one step. So `tmp-recovering` is there from before the first until
 * after the last, and who finds it lets in the members that the log names: the old ones or the new ones.
 */
import path from 'node:path'
import { leftOutName, recoveringFileName } from '../codec/data-directory.js'
import type { ServerId } from '../raft/types.js'
import { type Disk, diskFailed, tidy } from './disk.js'
import type { Log } from './found-log.js'
import type { Repair } from './repair.js'

type Members = readonly { readonly id: ServerId }[]

/** Notes the members besides `kept`, by the last two configurations: the last one may not have been committed. */
export async function leaveOut(
  disk: Disk,
  dir: string,
  { entries, snapshot, leftOut }: Log & { readonly leftOut: readonly ServerId[] },
  kept: Members,
): Promise<void> {
  const configurations = [
    ...(snapshot === undefined ? [] : [snapshot.description.configuration]),
    ...entries.flatMap((entry) => (entry.type === 'configuration' ? [entry.configuration] : [])),
  ]
  const ids = new Set(configurations.slice(-2).flatMap(({ servers }) => servers.map(({ id }) => id)))
  for (const id of [...kept.map((member) => member.id), ...leftOut]) ids.delete(id)
  try {
    await (await disk.open(path.join(dir, recoveringFileName), 'create')).close()
    await disk.syncDirectory(dir)
    for (const id of ids) await (await disk.open(path.join(dir, leftOutName(id)), 'create')).close()
    if (ids.size > 0) await disk.syncDirectory(dir)
  } catch (cause) {
    throw diskFailed(`note in ${dir} who is left out`, cause)
  }
}

/** Notes the last steps of a recovery, finished or not, after which the log names `members`. Who stays left out. */
export function endLeavingOut(repair: Repair, leftOut: readonly ServerId[], members: Members): ServerId[] {
  const isMember = (id: ServerId): boolean => members.some((member) => member.id === id)
  repair.unlink(leftOut.filter(isMember).map(leftOutName))
  repair.unlink([recoveringFileName])
  return leftOut.filter((id) => !isMember(id))
}

export class LeftOut {
  readonly #disk: Disk
  readonly #dir: string
  readonly #ids: Set<ServerId>
  readonly #onWarning: (text: string) => void
  #isClosed = false
  #removing: Promise<void> = Promise.resolve()

  constructor(disk: Disk, dir: string, ids: readonly ServerId[], onWarning: (text: string) => void) {
    this.#disk = disk
    this.#dir = dir
    this.#ids = new Set(ids)
    this.#onWarning = onWarning
  }

  /** Why nobody may listen to that one; undefined: it is not left out. */
  whyNot(id: ServerId): string | undefined {
    if (!this.#ids.has(id)) return undefined
    return (
      'a recovery has left it out. Stop it: with other old members it is a second cluster. If it has joined again with an ' +
      `empty directory, delete ${path.join(this.#dir, leftOutName(id))} and start this member again`
    )
  }

  /** These are members now. A file that a power loss brings back goes again at the next start. */
  admit(members: Members): void {
    if (this.#isClosed) return
    for (const { id } of members) {
      if (!this.#ids.delete(id)) continue
      const file = path.join(this.#dir, leftOutName(id))
      this.#removing = this.#removing.then(() => tidy(`remove ${file}`, this.#disk.unlink(file), this.#onWarning))
    }
  }

  close(): Promise<void> {
    this.#isClosed = true
    return this.#removing
  }
}
