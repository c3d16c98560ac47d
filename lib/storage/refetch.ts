/**
 * A member that has lost entries goes on as one that fetches them from the others (decision 14): what cannot be used any
 * more is set aside, and beside term and vote stands how far the lost log may have reached. Knows when that is possible and
 * how it is done. What the bound means for votes is the core's.
 */
import path from 'node:path'
import { wasOnlyMember } from '../codec/app-files.js'
import {
  type Metadata,
  catchUpFileName,
  clustersAmong,
  encodeCatchUp,
  idsAmong,
  metadataFileName,
  metadataSlot,
  parseFileName,
  recoveringFileName,
  setAsidePrefix,
} from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { Configuration, EntryId, Index, Role, Server, ServerId } from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { ofSeveralClusters } from './cluster-mark.js'
import { type Disk, diskFailed, isNoRoom, writeNew } from './disk.js'
import { examineDirectory, type Examination, type SegmentReport } from './examine.js'
import { listingOf } from './listing.js'
import { Repair } from './repair.js'
import { reserveFileName } from './room.js'

export interface RefetchPlan {
  /** No lost entry was behind this one; the index is Infinity if the end of the log is not to be believed. */
  readonly forgotten: EntryId
  /** Term and vote, which stay. */
  readonly metadata: Metadata
  /** To be set aside: everything of the log and of snapshots. */
  readonly files: readonly string[]
}

/** What stands in the way, as the end of a sentence that begins with "because". */
export interface RefetchObstacle {
  readonly because: string
  /** No other voter has these entries. */
  readonly isOnlyCopy?: true
  /** It was alone once, and what is lost may have changed that. */
  readonly areMembersUnknown?: true
  /** Of an only voter: they may have its entries, but cannot lead. */
  readonly standbys?: readonly Server[]
}

/** Whose a directory is, as far as that is known from elsewhere than its log. */
export interface Owner {
  /** Without it, or the member's mark, every other voter is doubted once. */
  readonly id?: ServerId
  readonly address?: string
  /** As they were last seen from here, if somebody wrote that down: helps where the log does not say it any more. */
  readonly members?: readonly Server[]
}

export function planRefetch(found: Examination, names: readonly string[], owner: Owner): RefetchPlan | RefetchObstacle {
  const { refusal, metadata, segments, snapshots } = found
  if (refusal?.code !== 'DATA_CORRUPT' && found.content?.divergedAt === undefined)
    return { because: 'its log is not damaged' }
  // The voters that its log may name by now are waiting for copies of it.
  if (names.includes(recoveringFileName))
    return {
      because: `its recovery was interrupted: run dqlite recover again, as before; or, if that was given up and the other voters are well, delete ${recoveringFileName}`,
      isOnlyCopy: true,
    }
  // Before anything else that would have it join again, with an empty directory. Who fetches already has others, though what
  // is left of its log may name none.
  const others = otherVoters(found, names, owner)
  const mayBeAlone = others === 0 || (wasSeenAsOnlyVoter(owner) && mayHaveLostChange(found, names))
  if (found.forgotten === undefined && mayBeAlone) return whyAlone(found, names, owner)
  if (names.includes(catchUpFileName) && found.forgotten === undefined)
    return { because: `${catchUpFileName} is damaged, which says what was lost before` }
  const state = metadata.reduce(
    (newest, one) => ((one.version ?? 0) > (newest?.version ?? 0) ? one : newest),
    metadata[0],
  )
  const unreadable = metadata.find(({ problem }) => problem !== undefined)
  if (unreadable !== undefined)
    return { because: `${unreadable.file} is damaged, and a member without its vote may vote twice` }
  if (state?.version === undefined || state.term === undefined) return { because: 'term and vote are missing' }
  if (state.version > 1 && metadata.length < 2)
    return { because: `${metadataFileName(metadataSlot(state.version + 1))} is missing, with perhaps a newer vote` }
  const termSeen = [...segments, ...snapshots].reduce(
    (term, one) => Math.max(term, one.term),
    found.forgotten?.term ?? 0,
  )
  if (termSeen > state.term)
    return {
      because: `${state.file} says term ${state.term}, and it has seen term ${termSeen}: a vote is lost`,
    }

  const end = endOfLog(found, names)
  // Who fetches already, damaged again or interrupted while files were set aside, goes on.
  const because = found.forgotten === undefined ? whyNobodyHelps(found, end, others) : undefined
  if (because !== undefined) return { because }
  return {
    forgotten: furthest({ term: state.term, index: end ?? Infinity }, found.forgotten),
    metadata: { version: state.version, term: state.term, votedFor: state.votedFor },
    files: names.filter((name) => {
      const kind = parseFileName(name)?.kind
      return kind === 'closedSegment' || kind === 'openSegment' || kind === 'snapshot' || kind === 'snapshotMeta'
    }),
  }
}

const votersIn = ({ servers }: Configuration): Configuration['servers'] =>
  servers.filter(({ role }) => role === 'voter')

/** Not by the id alone, which may be mistyped: nothing is fetched from its own address. */
const isOther = (server: Server, { id, address }: Owner): boolean => server.id !== id && server.address !== address

/** Not those that a recovery has left out, whose entry may be the damaged one. Undefined: no configuration is left. */
function membersWith(role: Role, found: Examination, names: readonly string[]): Server[] | undefined {
  const leftOut = idsAmong(names, 'leftOut')
  return newestConfiguration(found)?.configuration.servers.filter(
    (server) => server.role === role && !leftOut.includes(server.id),
  )
}

function otherVoters(found: Examination, names: readonly string[], owner: Owner): number | undefined {
  const voters = membersWith('voter', found, names)
  const marked = idsAmong(names, 'memberMark')
  const id = owner.id ?? (marked.length === 1 ? marked[0] : undefined)
  if (id === undefined) return voters && Math.max(0, voters.length - 1)
  return voters?.filter((server) => isOther(server, { ...owner, id })).length
}

/** No proof: the list is written after a change, if at all. */
const wasSeenAsOnlyVoter = ({ id, members = [] }: Owner): boolean =>
  wasOnlyMember(id, members) || wasOnlyMember(id, votersIn({ servers: members }))

/** Entries are missing or damaged behind the newest configuration that can be read. */
function mayHaveLostChange(found: Examination, names: readonly string[]): boolean {
  const newest = newestConfiguration(found)
  if (newest === undefined) return true
  const known = Math.max(
    newest.index,
    ...found.snapshots.filter(({ problem }) => problem === undefined).map(({ index }) => index),
    ...found.withoutContent.map(({ last }) => last.index),
  )
  return (
    found.segments.some(({ problem, lastIndex }) => problem !== undefined && lastIndex >= known) ||
    listingOf(names).closed.some(({ first }, i, all) => first > Math.max(known, all[i - 1]?.last ?? 0) + 1)
  )
}

/** Every founder's log begins with itself alone: that says nothing if what followed is lost. */
function whyAlone(found: Examination, names: readonly string[], owner: Owner): RefetchObstacle {
  const { id, members = [] } = owner
  const isWhole =
    endOfLog(found, names) !== undefined &&
    [...found.segments, ...found.snapshots].every(({ problem }) => problem === undefined)
  const standbys = membersWith('standby', found, names)?.filter((server) => isOther(server, owner)) ?? []
  if (isWhole || wasOnlyMember(id, members)) {
    const because = `it was the only voter${standbys.length === 0 ? ', and nobody else has its entries' : ''}`
    return { because, isOnlyCopy: true, standbys }
  }
  const danger = 'do not go on with what is left here, which would lead a second cluster'
  if (members.some((server) => server.role === 'voter' && isOther(server, owner) && server.id !== 0n))
    return { because: `its log no longer names the other voters that it last saw: ${danger}` }
  return {
    because:
      `its members are unknown: it was the only voter as far as can be told, but lost entries may have added others. ` +
      `If there are other voters (dqlite doctor -s ADDRESS; standbys and spares are none), ${danger}`,
    areMembersUnknown: true,
    standbys,
  }
}

function whyNobodyHelps(found: Examination, end: Index | undefined, others: number | undefined): string | undefined {
  if (others === undefined) return 'no configuration is left that names other members'
  // Only an election without this member can then show it that it has everything.
  if (end === undefined && others <= votersIn(newestConfiguration(found)!.configuration).length / 2)
    return 'the end of its log is missing, and the other voters are no majority without it'
  return undefined
}

export const sayBound = ({ term, index }: EntryId): string =>
  index === Infinity ? `an entry of a term after ${term}` : `entry ${index}, or one of a term after ${term}`

/** More is said behind it. */
export const asSentence = (text: string): string => (text.endsWith('.') ? text : `${text}.`)

/** What is wrong, without the remedies of a refusal: they are for who cannot fetch it, and cost entries. */
export const findingOf = (refusal: Error): string =>
  asSentence((refusal.cause instanceof DqliteError ? refusal.cause : refusal).message)

/** The bound from `before` is of no later term. */
export const furthest = (bound: EntryId, before: EntryId | undefined): EntryId =>
  before?.term === bound.term && before.index > bound.index ? before : bound

function newestConfiguration({ segments, snapshots, withoutContent }: Examination): SegmentReport['configuration'] {
  let newest: SegmentReport['configuration']
  for (const { configurationIndex: index, configuration } of [...snapshots, ...withoutContent])
    if (configuration !== undefined && index !== undefined && index >= (newest?.index ?? 0))
      newest = { index, configuration }
  for (const { configuration } of segments)
    if (configuration !== undefined && configuration.index >= (newest?.index ?? 0)) newest = configuration
  return newest
}

/**
 * Where the log ended, by the names of the files and what can be read of the last ones. `undefined` where a file is missing
 * or an end is torn: then the end may be missing as well.
 */
function endOfLog({ segments, snapshots, halves }: Examination, names: readonly string[]): Index | undefined {
  if (halves.length > 0) return undefined
  const snapshotIndex = snapshots.reduce((index, one) => Math.max(index, one.index), 0)
  let end = 0
  for (const { first, last } of listingOf(names).closed) {
    const isNext = first === end + 1 || (end === 0 && first <= snapshotIndex + 1)
    const isBehindSnapshot = first > end && first <= snapshotIndex + 1
    if (!isNext && !isBehindSnapshot) return undefined
    end = last
  }
  if (end > 0 && end < snapshotIndex && segments.some(({ kind, entries }) => kind === 'open' && entries > 0))
    return undefined
  // After an installation the log begins behind the snapshot, which may be the one that is damaged.
  end = Math.max(end, snapshotIndex)
  let hasEnded = false
  for (const { kind, problem, entries } of segments) {
    if (kind !== 'open') continue
    if (problem !== undefined || (hasEnded && entries > 0)) return undefined
    if (entries === 0) hasEnded = true
    else end += entries
  }
  return end
}

/**
 * Prepares the directory, whose lock the caller holds, for a start that fetches what is lost. Rejects with `cause`, why a
 * start is refused, and what stands in the way. The bound first: from then on a start is sound whatever has been moved.
 */
export async function prepareRefetch(options: {
  readonly disk: Disk
  readonly dir: string
  readonly owner: Owner
  readonly cause: DqliteError
}): Promise<{ readonly plan: RefetchPlan; readonly prefix: string }> {
  const { disk, dir, owner, cause } = options
  const names = await disk.list(dir)
  const clusters = clustersAmong(names)
  if (clusters.length > 1) throw new DqliteError('BAD_OPTION', ofSeveralClusters(dir, clusters))
  const found = await examineDirectory({ dir, disk })
  if (found.readFailure !== undefined) throw found.readFailure
  if (found.refusal?.code === 'DISK_FAILED') throw found.refusal
  const plan = planRefetch(found, names, owner)
  if ('because' in plan)
    throw new DqliteError(
      'DATA_CORRUPT',
      `${asSentence(cause.message)} It cannot fetch them from other members by itself, because ${plan.because}.`,
      {
        cause,
      },
    )
  const prefix = setAsidePrefix(Date.now())
  await giveUpReserve(disk, dir, names)
  // Or a power loss may keep the bound and not its term, which would look like a lost vote.
  const repair = new Repair({ disk, dir, onWarning: () => undefined })
  repair.settle(plan.metadata)
  await repair.run()
  try {
    await writeBound(disk, dir, plan.forgotten)
    // From the end, and snapshots last: an open segment has its place from what is before it, and would be another log alone.
    for (const kind of ['openSegment', 'closedSegment', 'snapshot', 'snapshotMeta'] as const) {
      const files = plan.files.filter((name) => parseFileName(name)?.kind === kind)
      // The longer number is the larger one.
      files.sort((a, b) => b.length - a.length || (a < b ? 1 : -1))
      for (const name of files) {
        await disk.rename(path.join(dir, name), path.join(dir, prefix + name))
        // Or a power loss may keep the next rename, and not this one.
        await disk.syncDirectory(dir)
      }
    }
  } catch (error) {
    throw diskFailed(`set the log of ${dir} aside`, error)
  }
  return { plan, prefix }
}

export const writeBound = (disk: Disk, dir: string, forgotten: EntryId): Promise<void> =>
  writeNew(disk, dir, catchUpFileName, [encodeCatchUp(forgotten, crc32)])

/** Before a repair: the disk may be full as well. An empty one stays if it can: without it the damage may not show (decision 26). */
export async function giveUpReserve(disk: Disk, dir: string, names: readonly string[]): Promise<void> {
  if (!names.includes(reserveFileName)) return
  try {
    // Replaced, not cut: it may be root's file, or a link.
    await writeNew(disk, dir, reserveFileName, []).catch(async (cause: unknown) => {
      if (!isNoRoom(cause)) throw cause
      await disk.unlink(path.join(dir, reserveFileName))
    })
  } catch (cause) {
    throw diskFailed(`empty ${reserveFileName} in ${dir}`, cause)
  }
}

/** Nothing is lacking any more: the bound goes. */
export async function endRefetch(disk: Disk, dir: string): Promise<void> {
  try {
    await disk.unlink(path.join(dir, catchUpFileName))
    await disk.syncDirectory(dir)
  } catch (cause) {
    throw diskFailed(`delete ${catchUpFileName}`, cause)
  }
}
