/**
 * The names in a data directory, by kind and in the order in which they are read (disk-format §1), and the bytes behind one.
 * Does not know which of them count.
 */
import path from 'node:path'
import { type SnapshotName, parseFileName } from '../codec/data-directory.js'
import type { Index } from '../raft/types.js'
import { corrupt } from './advice.js'
import { type Disk, diskFailed, readWhole } from './disk.js'
import { reserveFileName } from './room.js'

export interface ClosedFile {
  readonly name: string
  readonly first: Index
  readonly last: Index
}

export interface Listing {
  readonly metadata: Map<1 | 2, string>
  /** By their first entry, then by their last. */
  readonly closed: ClosedFile[]
  /** In the order in which they were written. */
  readonly open: { readonly name: string; readonly counter: number }[]
  /** The two halves of snapshots, by the names of their files. */
  readonly contents: Map<string, SnapshotName>
  readonly metas: Map<string, SnapshotName>
  readonly temporary: string[]
  /** Of none of our kinds. */
  readonly foreign: string[]
  /** Known by our reserve: it is made when those of earlier runs are closed, and a start of C dqlite deletes it. */
  readonly areOpenOurs: boolean
}

export function listingOf(names: readonly string[]): Listing {
  const listing: Listing = {
    metadata: new Map(),
    closed: [],
    open: [],
    contents: new Map(),
    metas: new Map(),
    temporary: [],
    foreign: [],
    areOpenOurs: names.includes(reserveFileName),
  }
  for (const name of names.toSorted()) {
    const parsed = parseFileName(name)
    if (parsed === undefined) listing.foreign.push(name)
    if (parsed?.kind === 'metadata') listing.metadata.set(parsed.slot, name)
    if (parsed?.kind === 'closedSegment') listing.closed.push({ name, first: parsed.first, last: parsed.last })
    if (parsed?.kind === 'openSegment') listing.open.push({ name, counter: parsed.counter })
    if (parsed?.kind === 'snapshot') listing.contents.set(name, parsed.snapshot)
    if (parsed?.kind === 'snapshotMeta') listing.metas.set(name, parsed.snapshot)
    if (parsed?.kind === 'temporary') listing.temporary.push(name)
  }
  listing.closed.sort((a, b) => a.first - b.first || a.last - b.last)
  listing.open.sort((a, b) => a.counter - b.counter)
  return listing
}

export const listedButMissing =
  'it is a symbolic link whose target is missing (ls -l), or it vanished while the directory was read'

/** A file that was listed. Rejects with DATA_CORRUPT if it is gone, or longer. */
export async function readListed(
  { disk, dir }: { readonly disk: Disk; readonly dir: string },
  name: string,
  bytesMax: number,
  allocate?: (bytes: number) => Buffer,
): Promise<Buffer> {
  const bytes = await readWhole(disk, path.join(dir, name), bytesMax, allocate).catch((cause: unknown) => {
    throw diskFailed(`read ${name}`, cause)
  })
  if (bytes === undefined) throw corrupt(name, listedButMissing)
  if (bytes.byteLength > bytesMax) throw corrupt(name, `it is longer than ${bytesMax} bytes`)
  return bytes
}
