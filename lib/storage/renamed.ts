/**
 * Files of the log that have got a suffix, as from gzip or logrotate. Without those at its end the log is whole, only shorter, and a
 * member would start and vote with that. Knows which of them hold entries that nothing else does; mere copies are left alone.
 */
import { parseFileName } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Index } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { type Listing, readListed } from './listing.js'
import type { Reading } from './recovery.js'
import { isUnplaced, scanSegment, segmentBytesMax } from './segment.js'

export const seemsRenamed = 'seems to have been renamed'
/** Of a snapshot only the `.meta`: the other name is like that of anybody's archive with a date. */
const formerName = /^(?:open|\d+)-\d+|^snapshot-[\d-]+\.meta/

/** For a refusal: the closed segment that seems to have held this entry. Empty: there is none. */
export function sayRenamed({ foreign }: Listing, index: Index): string {
  const found = foreign.find((name) => {
    const was = parseFileName(formerName.exec(name)?.[0] ?? '')
    return was?.kind === 'closedSegment' && was.first <= index && index <= was.last
  })
  return found === undefined
    ? ''
    : `, but for ${found}, which is not read: first unpack that, and give it its former name`
}

/** `next`: behind the log that was found. Not DATA_CORRUPT, for nothing needs to be set aside and fetched. */
export async function refuseRenamed(reading: Reading, { foreign }: Listing, next: Index): Promise<void> {
  for (const name of foreign) {
    const former = formerName.exec(name)?.[0]
    if (former !== undefined && (await reaches(reading, name, former, next)))
      throw new DqliteError(
        'DIRECTORY_FOREIGN',
        `${name} ${seemsRenamed}, and the log ends with entry ${next - 1} without it. If it was made as a copy, move it out of ` +
          `${reading.dir}: under its former name it could undo later writes. If it is the file itself, unpack it and give it that name`,
      )
  }
}

async function reaches(reading: Reading, name: string, former: string, next: Index): Promise<boolean> {
  const was = parseFileName(former)
  if (was?.kind === 'closedSegment') return was.last >= next
  if (was?.kind === 'snapshotMeta') return was.snapshot.index >= next
  if (was?.kind !== 'openSegment') return false
  let why = ''
  try {
    const bytes = await readListed(reading, name, segmentBytesMax)
    const scanned = scanSegment(bytes, name, next, crc32)
    if (scanned.segment.count > 0 && !isUnplaced(bytes, scanned)) return true
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    if (error.code === 'DISK_FAILED') why = ` (${error.message})`
  }
  reading.onWarning(
    `${name} is not read${why}. If it was ${former}, entries may be lost; if it is a copy, move it away`,
  )
  return false
}
