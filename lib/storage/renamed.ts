/**
 * Files at the end of the log that have got a suffix, as from gzip or logrotate. Without them the log is whole, only shorter, and a
 * member would start and vote with that. Knows which of them hold entries that nothing else does; mere copies are left alone.
 */
import { parseFileName } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Index } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { segmentBytesMax } from './found-log.js'
import { readListed } from './listing.js'
import type { Reading } from './recovery.js'
import { isUnplaced, scanSegment } from './segment.js'

export const seemsRenamed = 'seems to have been renamed'
const formerName = /^(?:open|\d+|snapshot-\d+-\d+)-\d+/

/** `next`: behind the log that was found. Not DATA_CORRUPT, for nothing needs to be set aside and fetched. */
export async function refuseRenamed(reading: Reading, names: readonly string[], next: Index): Promise<void> {
  for (const name of names) {
    const former = parseFileName(name) === undefined ? formerName.exec(name)?.[0] : undefined
    if (former !== undefined && (await reaches(reading, name, former, next)))
      throw new DqliteError(
        'DIRECTORY_FOREIGN',
        `${name} ${seemsRenamed}, and the log ends with entry ${next - 1} without it. Unpack it if it is compressed, and give it ` +
          `its former name; if it is a copy of what you have given up, move it out of ${reading.dir}`,
      )
  }
}

async function reaches(reading: Reading, name: string, former: string, next: Index): Promise<boolean> {
  const was = parseFileName(former)
  if (was?.kind === 'closedSegment') return was.last >= next
  if (was?.kind === 'snapshot') return was.snapshot.index >= next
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
