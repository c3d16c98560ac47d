/**
 * What an operator does to a data directory while no node runs: asks for its last entry, and gives it a new
 * configuration after a majority was lost for good (disk-format §5, client-protocol §15). Knows when the directory must be
 * left alone, and when another one would be the better choice.
 */
import path from 'node:path'
import {
  batchHeaderBytes,
  batchPreambleBytes,
  catchUpFileName,
  closedSegmentName,
  clustersAmong,
  lastCopyHint,
  lockFileName,
  newestQuarantine,
  quarantinePrefix,
  segmentHeaderBytes,
  writeBatchPreamble,
  writeEntryHeader,
  writeSegmentHeader,
} from '../codec/data-directory.js'
import { encodeConfiguration, entryTypeCode } from '../codec/log-entry.js'
import { roles } from '../codec/client-protocol.js'
import { DqliteError } from '../errors.js'
import { checkDirectory, checkedFlag, ownOptions, shown } from '../options.js'
import {
  epochOf,
  termMax,
  termsPerEpoch,
  type EntryId,
  type Role,
  type Server,
  type ServerId,
  type Term,
} from '../raft/types.js'
import { crc32 } from './addon-storage.js'
import { ofSeveralClusters } from './cluster-mark.js'
import { refuseForeign } from './diagnosis.js'
import { type Disk, NodeDisk, blockBytes, diskFailed, writeNew } from './disk.js'
import { cutBefore, sayUnfit } from './divergence.js'
import { type Log, highestTerm, lastOf, newestConfiguration } from './found-log.js'
import { DiskMetadataStore } from './metadata-store.js'
import { whyStrangers } from './kinship.js'
import { endLeavingOut, leaveOut } from './left-out.js'
import { describeAnew, writeMeta } from './lost-meta.js'
import { unmark } from './member-mark.js'
import { giveBack, refuseOtherWriter, takeLock } from './open.js'
import { type Findings, readDirectory } from './recovery.js'
import { endRefetch, furthest, writeBound } from './refetch.js'
import { Repair } from './repair.js'

/** For `lastEntry` and `recover`. */
export interface OfflineOptions {
  /**
   * How files are reached; default: the operating system.
   * @internal
   */
  readonly disk?: Disk
  /** A sentence about something odd that does not stand in the way. */
  readonly onWarning?: (text: string) => void
}

/** Another member of the lost cluster whose directory is still there. */
export interface Survivor {
  /** For messages. */
  readonly name: string
  /** What `lastEntry` gave for its directory. */
  readonly last: EntryId
  /**
   * What is left of its log, if its directory could be read: shows whether it is of this cluster.
   * @internal
   */
  readonly log?: Log & Pick<Findings, 'clusters' | 'forgotten' | 'marked'>
}

/** What guards `recover` against the wrong choice of directory. */
export interface RecoverOptions extends OfflineOptions {
  /**
   * The other members; recovery is refused if one of them has more. Best their directories, or copies of them: numbers do not show
   * that one is of another cluster, or has set a damaged log aside.
   */
  readonly others?: readonly (Survivor | string)[]
  /**
   * False: there may be more survivors than `others`, and recovery is refused if the cluster had more members than were
   * compared. Default true.
   */
  readonly isCompared?: boolean
  /** The choice is the operator's, whatever the others have. A lost `.meta` of the newest snapshot is written anew. */
  readonly isForced?: boolean
}

/** A member of the configuration that `recover` writes. */
export interface RecoveredServer {
  /** Unsigned 64 bits, never 0. A number must be a safe integer. */
  readonly id: bigint | number
  readonly address: string
  readonly role: Role
}

/** Dictated by the format: readers take it for what it is, whatever the terms before it (disk-format §5). */
const recoveryTerm: Term = 1
const idMax = (1n << 64n) - 1n

/**
 * Index and term of the last entry that is in the directory, committed or not; 0 and 0 if there is none. Changes nothing.
 * Rejects with DIRECTORY_LOCKED while a node runs there, with DATA_CORRUPT or DIRECTORY_FOREIGN if its log cannot be read,
 * with BAD_OPTION if the directory is empty, or was emptied by the doctor. Heed `onWarning`: a member may have had more than it shows.
 */
export async function lastEntry(dir: string, options: OfflineOptions = {}): Promise<EntryId> {
  options = checkedOptions('lastEntry', dir, options, offlineOptionNames)
  return (await readSurvivor(dir, options)).last
}

/** The same with what is left of the log, for `recover`. */
export async function readSurvivor(dir: string, options: OfflineOptions = {}): Promise<Required<Survivor>> {
  const disk = options.disk ?? new NodeDisk()
  const names = await mustBeData(disk, dir)
  // As where a disk is not mounted: it would count as a member that was compared, and is behind.
  if (names.length === 0)
    throw new DqliteError(
      'BAD_OPTION',
      `${dir} is empty: is its disk mounted? A member that really has no entry counts as "0 0"`,
    )
  const isLocked = await disk.isLocked(path.join(dir, lockFileName)).catch((cause: unknown) => {
    throw diskFailed(`look at the lock of ${dir}`, cause)
  })
  if (isLocked) throw new DqliteError('DIRECTORY_LOCKED', `another process, or another node of this one, uses ${dir}`)
  await refuseOtherWriter(disk, dir)
  const findings = await readDirectory({
    disk,
    dir,
    autoRecovery: false,
    logCacheBytesMax: 0,
    lostMetadata: 'warn', // its log may be the best all the same
    onWarning: options.onWarning ?? (() => undefined),
  })
  const { entries, snapshot, clusters, forgotten, marked } = findings
  const quarantine = newestQuarantine(names)
  if (quarantine !== undefined && findings.next === 1 && forgotten === undefined)
    throw new DqliteError(
      'BAD_OPTION',
      `dqlite doctor has emptied ${dir}: what its member had is in ${path.join(dir, quarantine)}, so give that`,
    )
  if (findings.metadata.term === 0 && findings.next === 1 && forgotten === undefined)
    options.onWarning?.(`nobody has ever given ${dir} an entry. If its member had some, is its disk mounted?`)
  if (forgotten !== undefined)
    options.onWarning?.(`${sayLoss(dir, forgotten)}: recover a member that has them, if there is one. ${lastCopyHint}`)
  if (findings.divergedAt !== undefined)
    options.onWarning?.(`${sayUnfit(dir, findings.divergedAt)}, and a recovery gives them up`)
  const [last, led] = [lastOf(findings), lastOf(beforeRecovery(findings))]
  if (led.index < last.index)
    options.onWarning?.(
      `${dir} was recovered, by an entry of term 1: beside other members it counts as "${led.index} ${led.term}"`,
    )
  return { name: dir, last, log: { entries, snapshot, clusters, forgotten, marked } }
}

const sayLoss = (name: string, { index, term }: EntryId): string =>
  `${name} has lost entries that it may have acknowledged, up to ${index === Infinity ? 'the end' : index} of term ${term} at most`

/** Positive: the first is the newer end of a log (dissertation §3.6.1). */
const compareEnds = (one: EntryId, other: EntryId): number => one.term - other.term || one.index - other.index

/**
 * Makes `servers` the configuration of this directory, by an entry at the end of its log: for a cluster that has lost a
 * majority for good. Every entry before it counts as committed; where the member has stopped with DATA_DIVERGED, those from there on
 * are set aside first. To be done once, in the directory whose last entry is
 * the highest (by term, then by index); the other servers of `servers` start with copies of it, and do not listen to
 * those who were left out until they are added again. The new last entry.
 *
 * Rejects, having written nothing, with BAD_OPTION, DIRECTORY_LOCKED while a node runs there, DIRECTORY_FOREIGN if there
 * is nothing to recover, DATA_CORRUPT.
 */
export async function recover(
  dir: string,
  servers: readonly RecoveredServer[],
  options: RecoverOptions = {},
): Promise<EntryId> {
  options = checkedOptions('recover', dir, options, recoverOptionNames)
  checkGuards(options)
  const members = checkedServers(servers)
  const configuration = encodedServers(members)
  const disk = options.disk ?? new NodeDisk()
  const onWarning = options.onWarning ?? (() => undefined)
  const names = await mustBeData(disk, dir)
  const clusters = clustersAmong(names)
  if (clusters.length > 1) throw new DqliteError('BAD_OPTION', ofSeveralClusters(dir, clusters))
  const lock = await takeLock(disk, dir)
  let written = false
  try {
    const place = { disk, dir, names, onWarning }
    let described: Findings['snapshot']
    const read = (): Promise<Findings> =>
      readDirectory({
        disk,
        dir,
        autoRecovery: true,
        logCacheBytesMax: 0,
        lostMetadata: 'accept',
        described,
        onWarning,
      })
    const findings = await read().catch(async (error: unknown) => {
      if (options.isForced !== true || !(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
      described = await describeAnew(place, members)
      if (described === undefined) throw error
      return read()
    })
    if (findings.next === 1) {
      const why =
        findings.forgotten === undefined
          ? 'there is nothing to recover'
          : `its member has set them aside. ${lastCopyHint}`
      throw new DqliteError('DIRECTORY_FOREIGN', `${dir} holds no entries: ${why}`)
    }
    // With our lock: of two recoveries at once, each would find the other's directory as it was.
    const others: Survivor[] = []
    for (const each of options.others ?? [])
      others.push(typeof each === 'string' ? await readSurvivor(each, options) : each)
    const objection = [...objectionsTo(dir, findings, others, options)].join('. Besides, ')
    if (objection !== '') {
      if (options.isForced !== true)
        throw new DqliteError(
          'BAD_OPTION',
          `${objection}; --force recovers it all the same, and what only others have is lost`,
        )
      onWarning(`${objection}; it is recovered all the same`)
    }
    const term = nextEpoch(dir, findings)
    written = true
    await findings.repair()
    // First, for its file tells the doctor of whatever is half done.
    await leaveOut(disk, dir, findings, members)
    // The term before the entry: half a recovery is none, and may be repeated.
    await saveMetadata(disk, dir, findings, term)
    // All members start with copies of it, and not each of them replaces a mark.
    await unmark(disk, dir, findings.marked).catch((cause: unknown) => {
      throw diskFailed(`remove the member's mark in ${dir}`, cause)
    })
    const { divergedAt } = findings
    if (divergedAt !== undefined) {
      // Should this be given up half-way, the member has lost entries that it has acknowledged to its old cluster (decision 14).
      const forgotten = furthest({ term: highestSeen(findings), index: findings.next - 1 }, findings.forgotten)
      await writeBound(disk, dir, forgotten).catch((cause: unknown) => {
        throw diskFailed(`write ${catchUpFileName}`, cause)
      })
      await cutBefore({ disk, dir, onWarning }, findings, divergedAt)
    }
    const index = divergedAt ?? findings.next
    const name = closedSegmentName(index, index)
    await writeNew(disk, dir, name, [encodeSegment(configuration)]).catch((cause: unknown) => {
      throw diskFailed(`write ${name}`, cause)
    })
    // Not earlier: the new members would start in an old term.
    if (described !== undefined) await writeMeta(place, described)
    // The configuration that was written makes this log the whole truth.
    if (findings.forgotten !== undefined || divergedAt !== undefined) await endRefetch(disk, dir)
    const rest = new Repair({ disk, dir, onWarning })
    endLeavingOut(rest, findings.leftOut, members)
    await rest.run()
    return { index, term: recoveryTerm }
  } finally {
    if (written) await lock.release()
    else await giveBack(disk, dir, lock)
  }
}

/** Why another member is the better choice, or might be. All of them, for one `--force` answers all. */
function* objectionsTo(
  dir: string,
  findings: Findings,
  others: readonly Survivor[],
  { isCompared = true, onWarning }: RecoverOptions,
): Generator<string> {
  const last = lastOf(beforeRecovery(findings))
  if (findings.divergedAt !== undefined) yield sayUnfit(dir, findings.divergedAt)
  for (const other of others) {
    const { name, last: end, log } = other
    const why = whyPreferred(other, dir, findings)
    if (why !== undefined) yield why
    // To hide a term it takes three entries: the founder's, one of that term, and the recovery's.
    else if (log === undefined && end.term === recoveryTerm && end.index >= 3) {
      if (last.term > recoveryTerm) yield sayAmbiguous(name)
      // No refusal: where the founder has always led, all members have such numbers.
      else onWarning?.(sayAmbiguous(name))
    }
  }
  const losses = others.flatMap(({ name, log }) =>
    log?.forgotten !== undefined && compareEnds(log.forgotten, last) > 0 ? [sayLoss(name, log.forgotten)] : [],
  )
  if (findings.forgotten !== undefined) losses.unshift(sayLoss(dir, findings.forgotten))
  if (losses.length > 0)
    yield `${losses.join('; ')}; the last one here is ${last.index} of term ${last.term}. ${lastCopyHint}`
  if (findings.metadata.version === 0 && findings.quarantined.length > 0)
    yield `${dir} lacks term and vote, and ${quarantinePrefix}… may have them, with the end of this log: put its files back first`
  const uncompared = isCompared ? whoIsNotMounted(findings, others) : whoIsNotCompared(dir, findings, others, onWarning)
  if (uncompared !== undefined) yield uncompared
}

/** Also where these are said to be all survivors: only a spare may never have had entries. */
function whoIsNotMounted(findings: Findings, others: readonly Survivor[]): string | undefined {
  const servers = newestConfiguration(findings)?.servers ?? []
  const doubtsOf = (some: readonly Survivor[]): string[] => some.flatMap((one) => whyNoMember(one, servers) ?? [])
  const marked = others.filter(({ log }) => servers.some(({ id }) => id === log?.marked[0]))
  // Neither an App nor C dqlite leaves a mark: as many as there are spares may be theirs.
  const unmarked = doubtsOf(others.filter(({ log }) => log?.marked.length === 0))
  return doubtsOf(marked)[0] ?? unmarked[servers.filter(({ role }) => role === 'spare').length]
}

/** Or why the two cannot be compared. */
function whyPreferred({ name, last: end, log: whole }: Survivor, dir: string, findings: Findings): string | undefined {
  const ours = beforeRecovery(findings)
  const last = lastOf(ours)
  const log = whole && beforeRecovery(whole)
  const why = log && whyStrangers(ours, log)
  if (why !== undefined) return `${name} is not of the same cluster as ${dir}, or one of them was recovered: ${why}`
  if (findings.clusters.length === 1 && whole?.clusters.length === 1 && whole.clusters[0] !== findings.clusters[0])
    return `${name} is not of the same cluster as ${dir}: by their files dqlite-cluster-… they were founded apart`
  const theirs = log === undefined ? end : lastOf(log)
  const lead = compareEnds(theirs, last)
  if (lead > 0)
    return `${name} is the better choice: its last entry from a leader is ${theirs.index} of term ${theirs.term}, here it is ${last.index} of term ${last.term}`
  if (lead === 0 && theirs.index < end.index && last.index === lastOf(findings).index)
    return `${name} was recovered already, and has every entry that is here: go on with that one`
  return undefined
}

function whoIsNotCompared(
  dir: string,
  findings: Findings,
  others: readonly Survivor[],
  onWarning: OfflineOptions['onWarning'],
): string | undefined {
  const servers = newestConfiguration(findings)?.servers ?? []
  // The log of a newcomer may not name it yet.
  const isListed = findings.marked.every((owner) => servers.some(({ id }) => id === owner))
  const otherMembers = servers.length - Number(isListed)
  // What was rescued from a directory is of the same member as that one. Without a mark nobody can tell.
  const doubts = others.map((other) => whyNoMember(other, servers))
  const owners = new Set(others.filter((_, i) => doubts[i] === undefined).map((other) => other.log?.marked[0] ?? other))
  for (const own of findings.marked) owners.delete(own)
  if (otherMembers <= owners.size) {
    const unmarked = [...owners].filter((owner) => typeof owner === 'object' && owner.log !== undefined) as Survivor[]
    if (otherMembers > owners.size - unmarked.length) onWarning?.(sayUnmarked(unmarked))
    return undefined
  }
  const members = servers.map(({ id, address, role }) => `${id} ${address} ${role}`).join(', ')
  const [compared, word] =
    others.length === 0
      ? ['was not compared with the other members', '--sole-survivor']
      : [`was compared with ${owners.size} of ${otherMembers} other members`, '--all-survivors']
  const advice =
    `${dir} ${compared} (in the cluster were ${members}): give what each surviving one has, ` +
    `as --other DIR or --other "INDEX TERM", or say ${word} if the rest is lost for good`
  return [advice, ...doubts.filter((doubt) => doubt !== undefined)].join('; ')
}

/** It is compared all the same, but must not stand in for a member that may have more. */
function whyNoMember({ name, last, log }: Survivor, servers: readonly Server[]): string | undefined {
  if (log === undefined) return undefined
  const [owner] = log.marked
  const role = servers.find(({ id }) => id === owner)?.role
  if (owner !== undefined && role === undefined) return `${name} does not count: ${owner} is no member`
  if (last.index > 0 || log.forgotten !== undefined || role === 'spare') return undefined
  return `${name} does not count: it has no entries, as where a disk is not mounted; a member that really has none is given as "0 0"`
}

const sayUnmarked = (others: readonly Survivor[]): string =>
  `nothing says which member has run in ${others.map(({ name }) => name).join(', ')} (C dqlite leaves no mark): ` +
  'each counts as one. If one is a copy of another, or of a removed member, somebody who may have more was not compared'

const sayAmbiguous = (name: string): string =>
  `${name} ends in term 1, and numbers do not tell whether it is behind or was recovered and has more: ` +
  `give its directory as --other, or what last-entry warns that it counts as (without such a warning it is behind)`

/**
 * Without the entries of recoveries at its end, which show by a term that falls. Logs are compared by what leaders wrote:
 * a recovery makes none better or worse.
 */
function beforeRecovery({ entries, snapshot }: Log): Log {
  const term = highestTerm({ entries, snapshot })
  const end = entries.findLastIndex((entry) => entry.term === term || entry.term !== recoveryTerm)
  return { entries: entries.slice(0, end + 1), snapshot }
}

const offlineOptionNames: Readonly<Record<keyof OfflineOptions, boolean>> = { disk: false, onWarning: true }
const recoverOptionNames: Readonly<Record<keyof RecoverOptions, boolean>> = {
  ...offlineOptionNames,
  others: true,
  isCompared: true,
  isForced: true,
}

function checkedOptions<T extends OfflineOptions>(
  what: string,
  dir: string,
  given: T,
  names: Readonly<Record<string, boolean>>,
): T {
  checkDirectory(`the directory of ${what}`, dir)
  const options = ownOptions(what, given, names)
  if (options.onWarning !== undefined && typeof options.onWarning !== 'function')
    throw new DqliteError('BAD_OPTION', 'option onWarning must be a function')
  return options
}

/** A survivor whose numbers are none would compare as not better, and what only it has would be lost. */
function checkGuards({ others = [], isCompared, isForced }: RecoverOptions): void {
  checkedFlag('isCompared', isCompared)
  checkedFlag('isForced', isForced)
  const mustBe = 'a directory, or { name, last: await lastEntry(directory) }'
  if (!Array.isArray(others))
    throw new DqliteError('BAD_OPTION', `option others is ${shown(others)}; it must be a list, each in it ${mustBe}`)
  const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0
  for (const [i, other] of (others as readonly (Partial<Survivor> | string | undefined)[]).entries()) {
    const isFit =
      typeof other === 'string'
        ? other !== ''
        : typeof other?.name === 'string' && isCount(other.last?.index) && isCount(other.last?.term)
    if (!isFit) throw new DqliteError('BAD_OPTION', `survivor ${i + 1} of option others must be ${mustBe}`)
  }
}

/** The names in it. */
async function mustBeData(disk: Disk, dir: string): Promise<readonly string[]> {
  const names = await disk.list(dir).catch((cause: unknown) => {
    throw diskFailed(`use ${dir} as a data directory`, cause)
  })
  refuseForeign(dir, names)
  return names
}

/**
 * The first term of a new epoch, in which nobody has voted or led: a single voter leads at its start without an
 * election, in the term that it finds (raft-wire §6.3), and may not write entries into one in which somebody else did.
 */
function nextEpoch(dir: string, findings: Findings): Term {
  const highest = highestSeen(findings)
  const term = (epochOf(highest) + 1) * termsPerEpoch
  if (term > termMax)
    throw new DqliteError('DATA_CORRUPT', `${dir} has term ${highest}, too high for a recovery: restore a backup`)
  return term
}

const highestSeen = (findings: Findings): Term =>
  Math.max(findings.metadata.term, highestTerm(findings), findings.forgotten?.term ?? 0)

/** Also the end of a lost vote. */
async function saveMetadata(disk: Disk, dir: string, { metadata, metadataSlots }: Findings, term: Term): Promise<void> {
  const store = new DiskMetadataStore({ disk, dir, current: metadata, slots: metadataSlots })
  try {
    await store.save({ term, votedFor: undefined })
  } finally {
    await store.close()
  }
}

/** One batch with one entry, as disk-format §4.1 draws it. */
function encodeSegment(data: Buffer): Buffer {
  const dataOffset = segmentHeaderBytes + batchHeaderBytes(1)
  const bytes = Buffer.alloc(dataOffset + data.byteLength)
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  writeSegmentHeader(view, 0)
  const entry = { term: recoveryTerm, typeCode: entryTypeCode('configuration'), byteLength: data.byteLength }
  writeEntryHeader(view, segmentHeaderBytes + batchPreambleBytes, entry)
  data.copy(bytes, dataOffset)
  const batch = { offset: segmentHeaderBytes, entries: 1, dataCrc: crc32(data, 0, data.byteLength, 0) }
  writeBatchPreamble(bytes, view, batch, crc32)
  return bytes
}

const bad = (why: string): DqliteError => new DqliteError('BAD_OPTION', `the new configuration cannot be: ${why}`)

/** Throws BAD_OPTION. */
function checkedServers(servers: readonly RecoveredServer[]): Server[] {
  if (!Array.isArray(servers) || servers.some((each) => typeof each !== 'object' || each === null))
    throw bad('it must be a list of { id, address, role }')
  const ids = new Set<ServerId>()
  const addresses = new Set<string>()
  const checked: Server[] = []
  for (const { id: given, address, role } of servers as readonly RecoveredServer[]) {
    const id = typeof given === 'number' && Number.isSafeInteger(given) ? BigInt(given) : given
    if (typeof id !== 'bigint' || id < 1n || id > idMax)
      throw bad(`id ${typeof given === 'bigint' ? given : shown(given)} is not from 1 to 2^64 - 1`)
    if (typeof address !== 'string' || address === '' || address.includes('\0'))
      throw bad(`server ${id.toString()} has the address ${shown(address)}`)
    if (!roles.includes(role)) throw bad(`server ${id.toString()} has the role ${String(role)}`)
    if (ids.has(id)) throw bad(`id ${id.toString()} is there twice`)
    if (addresses.has(address)) throw bad(`address ${address} is there twice`)
    ids.add(id)
    addresses.add(address)
    checked.push({ id, address, role })
  }
  if (!checked.some(({ role }) => role === 'voter')) throw bad('there is no voter')
  return checked
}

/** The configuration's bytes. Throws BAD_OPTION. */
function encodedServers(servers: readonly Server[]): Buffer {
  const data = encodeConfiguration({ servers })
  // C dqlite reads it only from a single block.
  if (segmentHeaderBytes + batchHeaderBytes(1) + data.byteLength > blockBytes)
    throw bad(`it has ${data.byteLength} bytes, more than fit in a block of ${blockBytes}`)
  return data
}
