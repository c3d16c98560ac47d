/**
 * Whose a directory is, at a start: an empty one becomes its founder's, and another member's is refused. Goes by its mark, and as
 * C dqlite leaves none, by the members in log and snapshot. Knows nothing of Raft's running.
 */
import { infoFile } from '../codec/app-files.js'
import { memberMarkName, quarantinePrefix } from '../codec/data-directory.js'
import { encodeConfiguration, entryFromParts, entryTypeCode } from '../codec/log-entry.js'
import { DqliteError } from '../errors.js'
import { bootstrapIds } from '../options.js'
import { epochOf, type ClusterId, type Configuration, type ServerId, type Term } from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'
import { sayBound } from '../storage/refetch.js'
import type { NodeOptions } from './node-options.js'

type Restored = OpenedDirectory['restored']
type Claimant = Pick<
  NodeOptions,
  'address' | 'dir' | 'onEmpty' | 'onMembersFound' | 'keepsIdentity' | 'membersSeen'
> & {
  readonly id: ServerId
  /** Of the cluster that it may found. Default: by chance. */
  readonly clusterId: ClusterId | undefined
}

/**
 * It need not be secret, only unlike that of other clusters: no reason to load OpenSSL. The clock, for a program that has seeded
 * `Math.random`.
 */
const newClusterId = (): ClusterId =>
  ((Math.random() * 2 ** 32) ^ Number(BigInt.asUintN(32, process.hrtime.bigint()))) >>> 0 || 1

/** What Raft begins with. Throws BAD_OPTION for the directory of another member, DISK_FAILED without room for a new one. */
export async function takePossession(
  directory: OpenedDirectory,
  claimant: Claimant,
  warn: (text: string) => void,
): Promise<Restored> {
  const usesMark = claimant.keepsIdentity !== true
  if (usesMark) checkMark(directory, claimant)
  checkQuarantine(directory, claimant)
  const restored = await bootstrap(directory, claimant)
  const whose = checkWhose(restored, directory.cluster.name, claimant, warn)
  // A wrong mark would have the right member refused.
  if (usesMark && whose === 'its own') await directory.mark(claimant.id)
  return isWithoutEntries(restored) && restored.term > 0 ? withoutLog(restored, claimant, warn) : restored
}

/**
 * Term and vote without an entry. Who had some must not take the first part of the log that it is sent for all of it: that of a
 * founder names it as the only voter (decision 14). A vote shows that it had, as who has no entry gives none; so does being a voter.
 */
function withoutLog(
  restored: Restored,
  { id, dir, membersSeen = [] }: Claimant,
  warn: (text: string) => void,
): Restored {
  const { term, votedFor } = restored
  const finding = `${dir} holds no entries, though this member took part in term ${term}`
  const wasVoter = bootstrapIds.includes(id) || membersSeen.some((each) => each.id === id && each.role === 'voter')
  if (votedFor === undefined && !wasVoter) {
    warn(
      `${finding}: that is right only for one that never got any. It waits for a leader to send it the log. ` +
        `If it had some, stop it now, as it may vote without what it has acknowledged: dqlite doctor ${dir}`,
    )
    return restored
  }
  const forgotten = { term, index: Infinity }
  warn(
    `${finding}: it has lost them, and waits for a leader to send them again. Until it has ${sayBound(forgotten)} it does not ` +
      `campaign, and votes only for members that have it. If no leader comes, stop it: dqlite doctor ${dir}`,
  )
  return { ...restored, forgotten }
}

/** With the log and vote of another member a voter breaks its own promises: its vote may elect one who lacks what it has stored. */
function checkMark({ marked, restored }: OpenedDirectory, { id, dir }: Claimant): void {
  const other = marked.find((each) => each !== id)
  if (other === undefined || restored.term === 0) return
  // All members start with copies of that directory. But in the first epoch a log that is all of term 1 may end
  // with a change by the founder, who has only started again since (decision 42).
  if (endsWithRecovery(restored) && (lastLedTerm(restored) > 1 || epochOf(restored.term) > 0)) return
  throw new DqliteError(
    'BAD_OPTION',
    `this member has the id ${id}, but ${dir} is the directory of member ${other}, and with another's log and vote acknowledged writes ` +
      `can be lost: give it its own directory, or an empty one and a new id. If this is a copy that is meant for it, delete ${memberMarkName(other)} in it`,
  )
}

/** A supervisor starts it again before anybody has changed its id. A founder would begin a second cluster, another one vote twice. */
function checkQuarantine({ quarantined, restored }: OpenedDirectory, { id, dir }: Claimant): void {
  if (restored.term === 0 && quarantined.includes(id))
    throw new DqliteError(
      'BAD_OPTION',
      `dqlite doctor has emptied ${dir}, and member ${id} has forgotten its vote and its entries: remove it from the cluster, and start ` +
        `it with a new id. Only if that cluster is gone for good, move ${quarantinePrefix}… out of the directory`,
    )
}

/** As far as can be told: a recovery, by C dqlite too, ends the log with a configuration of term 1 (disk-format §5). */
export function endsWithRecovery({ entries, term }: Restored): boolean {
  const last = entries.at(-1)
  return last?.type === 'configuration' && last.term === 1 && term > 1
}

/** Of its last entry but for those of recoveries. */
export const lastLedTerm = ({ entries, snapshot }: Restored): Term =>
  (entries.findLast(({ term }) => term > 1) ?? snapshot?.last)?.term ?? 1

/** Not because it has set them aside to fetch them again. */
const isWithoutEntries = ({ snapshot, entries, forgotten }: Restored): boolean =>
  snapshot === undefined && entries.length === 0 && forgotten === undefined

/** An empty directory of a founder gets term 1 and one entry: the configuration of itself as the only voter. */
async function bootstrap(
  directory: OpenedDirectory,
  { id, address, dir, onEmpty, clusterId }: Claimant,
): Promise<Restored> {
  const { restored, metadata, log, room } = directory
  const hasNothing = isWithoutEntries(restored)
  // Term 1 without a vote: it was interrupted, or found no room, before the last step below.
  const isUnfinished = restored.term === 1 && restored.votedFor === undefined
  const isNew = hasNothing && restored.term === 0
  if (!bootstrapIds.includes(id)) {
    if (isNew) onEmpty?.(false)
    return restored
  }
  if (!isUnfinished && !isNew) return restored
  const founded = { term: 1, votedFor: id }
  if (!hasNothing) {
    // C dqlite founds without that vote. Nothing depends on it yet, and a full disk must not hold up the start.
    metadata.save(founded).catch(() => undefined) // told to who saves next
    return restored
  }
  onEmpty?.(true)
  const configuration: Configuration = { servers: [{ id, address, role: 'voter' }] }
  const entry = entryFromParts(1, 1, entryTypeCode('configuration'), encodeConfiguration(configuration))
  // Nobody waits yet for a node that finds no room to begin with: it is refused.
  room.onChange = () => void room.close()
  if (room.isFull) room.onChange()
  await metadata.save({ term: 1, votedFor: undefined })
  await directory.cluster.found(clusterId ?? newClusterId())
  await log.append([entry])
  // Who has lost its log later is not taken for new: it would found a second cluster.
  await metadata.save(founded)
  room.onChange = undefined
  if (room.isClosed)
    throw new DqliteError('DISK_FAILED', `the disk is full: there is no room for a new member in ${dir}`)
  return { ...restored, ...founded, entries: [entry] }
}

/**
 * Under another id than its cluster knows for its address a node would answer clients and take no part: nobody would notice
 * before it is missed.
 */
function checkWhose(
  { entries, snapshot, term, votedFor, forgotten }: Restored,
  cluster: string | undefined,
  { id, address, dir, keepsIdentity, onMembersFound }: Claimant,
  warn: (text: string) => void,
): 'its own' | 'in doubt' {
  const newest = entries.findLast((entry) => entry.type === 'configuration')
  const { servers } = newest?.configuration ?? snapshot?.configuration ?? { servers: [] }
  onMembersFound?.({ servers, term, cluster, isCatchingUp: forgotten !== undefined })
  const owner = servers.find((server) => server.address === address)
  const self = servers.find((server) => server.id === id)
  // An only member has nobody to mislead, and may take whichever port is free.
  if (owner === undefined && self !== undefined && servers.length > 1 && keepsIdentity !== true) {
    warn(
      `${dir} belongs to a cluster that knows member ${id} as ${self.address}, and this one is started as ${address}: unless that member ` +
        'has moved, stop it now, as a copy of a directory, or one of another cluster, loses data',
    )
    return 'in doubt'
  }
  const isNew = servers.length === 0 && forgotten === undefined
  if (owner === undefined || owner.id === id) return self !== undefined || isNew ? 'its own' : 'in doubt'
  const known = `${dir} belongs to a cluster that knows ${address} as member ${owner.id}`
  // Members may have changed places. Who took the place of one that was removed may not have the log up to there: not yet, then it
  // has never been asked for a vote, or not any more, then it knows that it fetches again what it had.
  if (votedFor === undefined || forgotten !== undefined || servers.some((server) => server.id === id)) {
    warn(
      `${known}, and this one is started as member ${id}: if it is not, stop it now, as two members with one id lose data`,
    )
    return 'in doubt'
  }
  throw new DqliteError(
    'BAD_OPTION',
    `${keepsIdentity === true ? `the ID in ${infoFile}` : 'option id'} is ${id}, but ${known}: start it with that id, or in an empty directory to join as a new member`,
  )
}
