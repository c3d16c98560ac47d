/**
 * A new `.meta` for a snapshot that has lost its own. Index and term are in the file's name; the rest is the members, which a
 * recovery replaces anyway (disk-format §5). Does not know who may do that.
 */
import { compareSnapshotNames, encodeSnapshotMeta, snapshotMetaFileName } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Server } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { type Disk, diskFailed, writeNew } from './disk.js'
import { listingOf } from './listing.js'
import { Repair } from './repair.js'
import { readDescription, verifyContent } from './snapshot-store.js'

/** For the newest one among `names`. False: it needs none. Rejects with DATA_CORRUPT, having written nothing, if its content is damaged too. */
export async function replaceLostMeta(
  place: { readonly disk: Disk; readonly dir: string; readonly onWarning: (text: string) => void },
  names: readonly string[],
  servers: readonly Server[],
): Promise<boolean> {
  const { disk, dir, onWarning } = place
  const newest = [...listingOf(names).contents.values()].sort(compareSnapshotNames).at(-1)
  if (newest === undefined) return false
  try {
    await readDescription(disk, dir, newest)
    return false
  } catch (error) {
    if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
  }
  await verifyContent(disk, dir, newest)
  const name = snapshotMetaFileName(newest)
  const repair = new Repair(place)
  repair.setAside(names.filter((each) => each === name))
  await repair.run()
  const meta = encodeSnapshotMeta({ configuration: { servers }, configurationIndex: 1 }, crc32)
  await writeNew(disk, dir, name, [meta]).catch((cause: unknown) => {
    throw diskFailed(`write ${name}`, cause)
  })
  onWarning(`${name} is written anew. Members that only the old one named are not kept out: never start them again`)
  return true
}
