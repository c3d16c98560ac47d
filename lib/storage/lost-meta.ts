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
import { type StoredSnapshot, readDescription, verifyContent } from './snapshot-store.js'

interface Place {
  readonly disk: Disk
  readonly dir: string
  /** What is in it. */
  readonly names: readonly string[]
  readonly onWarning: (text: string) => void
}

/** The newest snapshot with these members; undefined: it has its own. Rejects with DATA_CORRUPT if its content is damaged too. */
export async function describeAnew(
  { disk, dir, names }: Place,
  servers: readonly Server[],
): Promise<StoredSnapshot | undefined> {
  const name = [...listingOf(names).contents.values()].sort(compareSnapshotNames).at(-1)
  if (name === undefined) return undefined
  try {
    await readDescription(disk, dir, name)
    return undefined
  } catch (error) {
    if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
  }
  const description = {
    last: { index: name.index, term: name.term },
    configuration: { servers },
    configurationIndex: 1,
  }
  return { name, description, ...(await verifyContent(disk, dir, name)) }
}

/** A damaged one is set aside. */
export async function writeMeta(place: Place, snapshot: StoredSnapshot): Promise<void> {
  const { disk, dir, names, onWarning } = place
  const name = snapshotMetaFileName(snapshot.name)
  const repair = new Repair(place)
  repair.setAside(names.filter((each) => each === name))
  await repair.run()
  await writeNew(disk, dir, name, [encodeSnapshotMeta(snapshot.description, crc32)]).catch((cause: unknown) => {
    throw diskFailed(`write ${name}`, cause)
  })
  onWarning(`${name} is written anew. Members that only the old one named are not kept out: never start them again`)
}
