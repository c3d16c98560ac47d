/**
 * Term and vote as a start finds them (disk-format §3). Refused if one of the two files is missing though the other one is not the
 * first ever written, or is damaged, or older than it can be: the newer one may be gone, with a vote, and who votes twice in a term
 * elects two leaders. C dqlite takes what is left. Of the log it knows only the highest term, also of what was lost of it,
 * and the members.
 */
import {
  type Metadata,
  catchUpFileName,
  decodeMetadata,
  formatOf,
  isNewerFormat,
  lastCopyHint,
  metadataBytes,
  metadataFileName,
  metadataSlot,
  whyMisplaced,
} from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { EntryId } from '../raft/types.js'
import { corrupt, newerFormat, recoverCommand, refused, rejoin } from './advice.js'
import { type Log, highestTerm, newestConfiguration } from './found-log.js'
import { type Listing, readListed } from './listing.js'
import type { Reading } from './recovery.js'
import { isAllZero } from './segment.js'

interface FoundMetadata {
  /** The newest good one. */
  readonly metadata: Metadata
  /** Good ones. */
  readonly slots: ReadonlySet<1 | 2>
  readonly short: readonly string[]
  readonly damaged: ReadonlyMap<1 | 2, DqliteError>
}

export async function readMetadata(reading: Reading, listing: Listing): Promise<FoundMetadata> {
  const found = new Map<1 | 2, Metadata>()
  const short: string[] = []
  const damaged = new Map<1 | 2, DqliteError>()
  for (const [slot, name] of listing.metadata) {
    try {
      const bytes = await readListed(reading, name, metadataBytes)
      // Never completely written: its creation was not acknowledged.
      if (bytes.byteLength < metadataBytes || isAllZero(bytes, 0)) {
        short.push(name)
        continue
      }
      const format = formatOf(bytes)
      if (isNewerFormat(format)) throw newerFormat(name, format)
      found.set(slot, decodeMetadata(bytes))
    } catch (cause) {
      if (!(cause instanceof DqliteError)) throw cause
      if (cause.code === 'MALFORMED') damaged.set(slot, corrupt(name, cause.message, cause))
      else if (cause.code === 'DATA_CORRUPT') damaged.set(slot, cause)
      else throw cause
    }
  }
  for (const [slot, one] of found) {
    const problem = whyMisplaced(slot, one, found.get(slot === 1 ? 2 : 1))
    if (problem !== undefined) damaged.set(slot, corrupt(metadataFileName(slot), problem))
  }
  for (const slot of damaged.keys()) found.delete(slot)
  let metadata: Metadata = { version: 0, term: 0, votedFor: undefined }
  for (const one of found.values()) if (one.version > metadata.version) metadata = one
  // Once a recovery has set the damaged one aside, version 1 alone would pass for all that was ever written.
  if (metadata.version === 1 && damaged.size > 0) metadata = { ...metadata, version: 3 }
  return { metadata, slots: new Set(found.keys()), short, damaged }
}

/** Throws if a term or a vote may be lost, unless `lostMetadata` says otherwise. */
export function checkMetadata(
  { dir, lostMetadata = 'refuse', onWarning }: Reading,
  found: FoundMetadata,
  log: Log,
  forgotten: EntryId | undefined,
): void {
  const loss = lossIn(found, log, forgotten)
  if (loss === undefined || lostMetadata === 'accept') return
  if (lostMetadata === 'refuse')
    throw refused(loss, metadataAdvice(dir, log) + (forgotten === undefined ? '' : `. ${lastCopyHint}`))
  onWarning(`in ${dir}, ${loss.message}. If this is half a copy, the end of its log may be missing, too`)
}

function lossIn(
  { metadata, slots, short, damaged }: FoundMetadata,
  log: Log,
  forgotten: EntryId | undefined,
): DqliteError | undefined {
  for (const error of damaged.values()) return error
  const isEmpty = log.entries.length === 0 && log.snapshot === undefined
  if (metadata.version === 0 && !isEmpty)
    return corrupt('metadata1', 'term and vote are missing (metadata1, metadata2), but there are entries')
  const term = highestTerm(log)
  // The second file is short, too, if the second change was interrupted; a later term shows that it was not.
  if (slots.size === 1 && (metadata.version > 1 || (short.length > 0 && term > metadata.term))) {
    const other = metadataFileName(metadataSlot(metadata.version))
    const name = metadataFileName(metadataSlot(metadata.version + 1))
    const problem = short.includes(name) ? 'it is too short' : 'it is missing'
    return corrupt(
      name,
      `${problem}, and may have held a newer term or vote than version ${metadata.version} in ${other}`,
    )
  }
  if (term > metadata.term)
    return corrupt(
      metadataFileName(metadataSlot(metadata.version)),
      `term ${metadata.term}, but entries of term ${term}`,
    )
  // Who has set its log aside votes without an entry that would show this.
  if (forgotten !== undefined && forgotten.term > metadata.term)
    return corrupt(
      metadataFileName(metadataSlot(metadata.version || 1)),
      `${metadata.version === 0 ? 'term and vote are missing' : `term ${metadata.term}`}, but ${catchUpFileName} was written in term ${forgotten.term}`,
    )
  return undefined
}

function metadataAdvice(dir: string, log: Log): string {
  const configuration = newestConfiguration(log)
  if (configuration === undefined) return `There is no entry either: ${rejoin}`
  return (
    `If other members of the cluster hold its data, ${rejoin}. If this directory is a copy, complete it: ` +
    `the end of its log may be missing, too. If it is all that is left of the cluster: ` +
    recoverCommand(dir, configuration)
  )
}
