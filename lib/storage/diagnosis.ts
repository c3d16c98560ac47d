/**
 * What the files of a data directory mean for its member: a sentence for each, one verdict, what to do, and what can be done
 * here without asking anybody. Judges what examine.ts has found; changes nothing: that is treatment.ts's.
 */
import path from 'node:path'
import { appFiles, clusterFile, infoFile, wasOnlyMember } from '../codec/app-files.js'
import {
  catchUpFileName,
  closedSegmentName,
  clustersAmong,
  corruptPrefix,
  divergedName,
  lastCopyHint,
  lockFileName,
  idsAmong,
  parseFileName,
  quarantinePrefix,
  recoveringFileName,
  temporaryPrefix,
} from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import { bootstrapIds } from '../options.js'
import type { Index } from '../raft/types.js'
import { costsNothing, fromBackup } from './advice.js'
import { ofSeveralClusters } from './cluster-mark.js'
import { type Disk, NodeDisk, diskFailed } from './disk.js'
import { sayDivergence } from './divergence.js'
import {
  type DirectoryContent,
  type Examination,
  type MetadataReport,
  type SegmentReport,
  type SnapshotReport,
  examineDirectory,
} from './examine.js'
import { listingOf } from './listing.js'
import {
  type Owner,
  type RefetchObstacle,
  type RefetchPlan,
  asSentence,
  findingOf,
  planRefetch,
  sayBound,
} from './refetch.js'
import { seemsRenamed } from './renamed.js'
import { reserveFileName } from './room.js'

export type DirectoryVerdict =
  /** Nothing was ever stored. */
  | 'empty'
  | 'healthy'
  /** A term and not one entry: right for a member that never got any, and nothing here says whether this is one. */
  | 'noEntries'
  /** The log ends before the snapshot: right while one was being installed, and nothing here says whether it was. */
  | 'shortLog'
  /** Files of one cluster were copied over those of another. */
  | 'twoClusters'
  /** Or those of one member. */
  | 'twoMembers'
  /** `dqlite recover` was interrupted: the log names the old members or the new ones. */
  | 'recoverAgain'
  /** Its member has met an entry that was written on other data: somebody has to choose. */
  | 'diverged'
  /** A start sets right what an interrupted stop left; nothing is lost. */
  | 'startRepairs'
  /** A start fetches what was lost from the other members. */
  | 'refetch'
  /** That is under way. */
  | 'catchingUp'
  /** It cannot be: the member joins again under a new id. */
  | 'rejoin'
  /** Nobody else has what is lost. */
  | 'onlyCopy'
  /** One of these two: what would say whether it had others is lost. */
  | 'membersUnknown'
  /** The log is well, but a file that an application keeps beside it is damaged. */
  | 'appFiles'
  /** The end of the log is there, under a name that no node reads. */
  | 'renamed'
  | 'newerFormat'
  /** The disk does not give a file. */
  | 'unreadable'
  /** Its files would do, but their file system takes no writes, or their owner may not write them. */
  | 'readOnly'

export interface FileDiagnosis {
  readonly file: string
  readonly isBad: boolean
  readonly means: string
}

export interface DirectoryDiagnosis {
  readonly dir: string
  readonly isInUse: boolean
  readonly verdict: DirectoryVerdict
  /** Of what is there, in one line; absent if a start is refused. */
  readonly summary: string | undefined
  readonly files: readonly FileDiagnosis[]
  readonly advice: string
  /** What `repairDirectory` would do; absent: nothing. */
  readonly repair: string | undefined
}

export interface DiagnosisOptions extends Owner {
  readonly disk?: Disk
}

const ofEveryVolume = 'lost+found'
/** At a running node's files, while something seems wrong: it renames and removes them as they are read. The last look counts. */
const looksMax = 3

/** Rejects with DISK_FAILED if the directory cannot be read, with DIRECTORY_FOREIGN if it is nobody's. */
export async function diagnoseDirectory(dir: string, options: DiagnosisOptions = {}): Promise<DirectoryDiagnosis> {
  const disk = options.disk ?? new NodeDisk()
  for (let looks = 1; ; looks++) {
    const found = await examineDirectory({ dir, disk })
    const names = await disk.list(dir).catch((cause: unknown) => {
      throw diskFailed(`read ${dir}`, cause)
    })
    const diagnosis = judgeDirectory(dir, found, names.sort(), options)
    const { isInUse, verdict, files } = diagnosis
    const hasBadFile = files.some(({ file, isBad }) => isBad && file !== catchUpFileName)
    const isWell = (verdict === 'healthy' || verdict === 'catchingUp') && !hasBadFile
    // A read that has failed is not the node's doing, and may not fail again.
    if (!isInUse || isWell || found.readFailure !== undefined || looks === looksMax) return diagnosis
  }
}

/** Throws DIRECTORY_FOREIGN for somebody else's: what is not there would read as a member without entries. */
export function refuseForeign(dir: string, names: readonly string[]): void {
  const isOurs = (name: string): boolean =>
    // Anybody's files may be named like our temporary ones.
    (parseFileName(name) !== undefined && !name.startsWith(temporaryPrefix)) ||
    name === lockFileName ||
    name.startsWith(corruptPrefix) ||
    name.startsWith(quarantinePrefix)
  if (names.length > 0 && !names.some(isOurs))
    throw new DqliteError('DIRECTORY_FOREIGN', `${dir} is not a data directory: no file of dqlite is in it`)
}

function judgeDirectory(
  dir: string,
  found: Examination,
  names: readonly string[],
  owner: Owner = {},
): DirectoryDiagnosis {
  // The files of an app may be all that is left.
  if (owner.members === undefined)
    refuseForeign(
      dir,
      names.filter((name) => name !== ofEveryVolume),
    )
  const { content, isInUse, forgotten } = found
  const files = explainFiles(found, names)
  const configuration = content?.configuration?.configuration
  const summary =
    content === undefined
      ? undefined
      : `last entry ${content.last.index} of term ${content.last.term}; term ${content.term}, vote for ` +
        `${content.votedFor === undefined ? 'nobody' : String(content.votedFor)}; ` +
        (configuration === undefined
          ? content.term === 0 && !hadLogAmongOthers(owner) && !wasOnlyMember(owner.id, owner.members)
            ? 'member of no cluster yet'
            : 'members unknown'
          : `members ${configuration.servers.map((server) => `${server.id} ${server.role}`).join(', ')}`)
  const judged = judge(dir, found, names, owner)
  if (!isInUse) return { dir, isInUse, summary, files, ...judged }
  // What is read beside a running node may be half written: only the node knows. But not a finished file that is still there.
  const isBad =
    judged.verdict === 'startRepairs'
      ? damagedFiles(found).some((file) => names.includes(file))
      : judged.verdict !== 'healthy' && judged.verdict !== 'empty'
  const advice = isBad
    ? `A node runs here, so files may have changed while they were read. ${judged.advice}`
    : `A node runs here. Nothing to do; ask the cluster with dqlite doctor -s ADDRESS.`
  const verdict = isBad ? judged.verdict : forgotten === undefined ? 'healthy' : 'catchingUp'
  return { dir, isInUse, summary, files, verdict, advice, repair: undefined }
}

type Judgement = Pick<DirectoryDiagnosis, 'verdict' | 'advice' | 'repair'>

/** As if no node ran there. */
export function judge(dir: string, found: Examination, names: readonly string[], owner: Owner): Judgement {
  const { content, refusal, forgotten, readFailure } = found
  if (readFailure !== undefined) return judgeUnreadable(readFailure)
  const clusters = clustersAmong(names)
  if (clusters.length > 1 && (content?.last.index !== 0 || forgotten !== undefined))
    return { verdict: 'twoClusters', advice: `${ofSeveralClusters(dir, clusters)}.`, repair: undefined }
  const marked = idsAmong(names, 'memberMark')
  if (marked.length > 1 && content?.term !== 0)
    return {
      verdict: 'twoMembers',
      advice:
        `${dir} has the marks of members ${marked.join(' and ')}: one directory was copied into another, and with another's log or vote ` +
        `acknowledged writes can be lost. Put this member's own files into an empty directory (after dqlite recover: only the recovered ones). ` +
        `If they are gone, remove it from the cluster, and add it again with an empty directory and a NEW id.`,
      repair: undefined,
    }
  // Also where that was interrupted, and files without entries are left.
  const wasEmptied = found.metadata.length === 0 && names.some((name) => name.startsWith(quarantinePrefix))
  if (content !== undefined && names.includes(recoveringFileName) && !wasEmptied)
    return {
      verdict: 'recoverAgain',
      advice:
        `dqlite recover was interrupted here, so the log may name the old members or the new ones: run it again, as before. ` +
        (forgotten === undefined
          ? 'If that was given up, a start goes on with the members that it names.'
          : 'Do not start it until then: this member lost entries, and waits for them.'),
      repair: undefined,
    }
  if (content?.divergedAt !== undefined) return judgeDiverged(content.divergedAt, planRefetch(found, names, owner))
  if (content !== undefined && forgotten !== undefined && !wasEmptied)
    return {
      verdict: 'catchingUp',
      advice:
        `This member lost entries that it may have acknowledged. Start it: it fetches them from the other members, and until it has ` +
        `${sayBound(forgotten)}, it does not campaign and votes only for members that have it. Do not choose this directory for dqlite recover. ${lastCopyHint}.`,
      repair: undefined,
    }
  if (content !== undefined) {
    if (content.last.index === 0 && content.term === 0 && hadLogAmongOthers(owner))
      return {
        verdict: 'rejoin',
        advice:
          `Log, term and vote are gone, though this member had them, in a cluster with others: if the files are elsewhere, bring them back. ` +
          `Otherwise, if the other members are well (dqlite doctor -s ADDRESS): remove this member from the cluster, and let it join again with a NEW id.`,
        repair: emptying(dir),
      }
    if (content.last.index === 0 && content.term === 0 && wasOnlyMember(owner.id, owner.members))
      return {
        verdict: 'onlyCopy',
        advice:
          `Log, term and vote are gone, though this member had them, and it was the only one: if the files are elsewhere, bring them back. ` +
          `Otherwise delete ${infoFile} and ${clusterFile}, start it, and restore a backup.`,
        repair: undefined,
      }
    const hasState = found.metadata.length + found.segments.length + found.snapshots.length > 0
    if (!hasState || wasEmptied)
      return {
        verdict: 'empty',
        advice: wasEmptied
          ? `What was stored here is in ${quarantinePrefix}…: a member with a NEW id (not 1, which founds a cluster of its own) may start here. Under its old id it has forgotten its vote and its entries.`
          : 'Nothing was stored here yet: a new member may start here.',
        repair: undefined,
      }
    if (content.last.index === 0 && content.term > 0) return judgeWithoutEntries(dir, content, owner)
    const ofIdentity = judgeIdentity(content, owner)
    if (ofIdentity !== undefined) return ofIdentity
    const end = Math.max(
      listingOf(names).closed.at(-1)?.last ?? 0,
      ...found.segments.map(({ entries, lastIndex }) => (entries > 0 ? lastIndex : 0)),
    )
    // The content was read after the segments, and a running node has appended meanwhile.
    const hasGrown = found.isInUse && found.snapshots.every(({ index }) => index <= end)
    if (end > 0 && end < content.last.index && !hasGrown)
      return {
        verdict: 'shortLog',
        advice:
          `The log ends with entry ${end}, before the snapshot at ${content.last.index}. That is right only for a member that was stopped while it ` +
          `received this snapshot: then start it. Otherwise its last segments are missing, with entries that it may have acknowledged: if they are ` +
          `elsewhere, bring them back. If not, and the other members are well (dqlite doctor -s ADDRESS), remove this one from the cluster, and add ` +
          `it again with an empty directory and a NEW id; if there are no others, a start goes on from the snapshot.`,
        repair: undefined,
      }
    const isTidy = !names.some((name) => name.startsWith(temporaryPrefix)) && found.halves.length === 0
    const isWhole = found.segments.every(({ kind, problem }) => kind === 'closed' && problem === undefined)
    if (isTidy && isWhole && found.snapshots.every(({ problem }) => problem === undefined))
      return { verdict: 'healthy', advice: 'Nothing to do: a node starts here.', repair: undefined }
    const torn = found.segments.find(({ kind, tail }) => kind === 'open' && tail === 'torn')
    const cost =
      torn === undefined
        ? 'As far as these files tell, nothing that was acknowledged is lost.'
        : `The end of ${torn.file} is cut off, and kept as ${corruptPrefix}… if there is room: an interrupted write as a rule, but if the disk has damaged it, it may have been acknowledged.`
    const damaged = damagedFiles(found)
    const what =
      damaged.length === 0
        ? 'Start the node: it puts right what is left of an interrupted stop.'
        : `Damaged: ${damaged.join(', ')}. A node starts all the same, from the other files. Look at the disk (dmesg, smartctl).`
    const doubt =
      content.unplaced === undefined
        ? ''
        : ` ${content.unplaced} does not say with which entry it begins: if you have deleted a segment, bring it back first, or a start may damage the databases.`
    return {
      verdict: 'startRepairs',
      advice: `${what} ${cost}${doubt}`,
      repair:
        'do what a start does: close open segments, cut off interrupted writes, delete temporary files, set aside damage whose content is here twice',
    }
  }
  if (refusal?.message.includes(seemsRenamed) === true)
    return { verdict: 'renamed', advice: asSentence(refusal.message), repair: undefined }
  if (refusal === undefined || refusal.code === 'DIRECTORY_FOREIGN')
    return {
      verdict: 'newerFormat',
      advice: `${refusal?.message ?? 'It cannot be read'}. Otherwise start that version here.`,
      repair: undefined,
    }
  if (refusal.code !== 'DATA_CORRUPT') return judgeUnreadable(refusal)
  const plan = planRefetch(found, names, owner)
  if (!('because' in plan))
    return {
      verdict: 'refetch',
      advice:
        `${findingOf(refusal)} Other voters hold what was acknowledged: start the node (with --auto-recovery 1, the default). It sets its log and snapshots ` +
        `aside and fetches them again; until it has ${sayBound(plan.forgotten)}, it does not campaign and votes only for members that have it. ` +
        `Leave it to that only if the other members are well: dqlite doctor -s ADDRESS.${sayFreeRemedy(refusal)}`,
      repair: refetching(plan),
    }
  if (plan.isOnlyCopy === true || plan.areMembersUnknown === true) {
    const standbys = plan.standbys?.map(({ id, address }) => `${id} (${address})`).join(', ')
    const atStandby = ` Before you give up entries, look at standby ${standbys}: dqlite recover in its directory keeps all that it has got.`
    const way = sayCost(found, refusal) + (standbys ? atStandby : '')
    if (plan.areMembersUnknown === true)
      return {
        verdict: 'membersUnknown',
        advice:
          `${asSentence(refusal.message)} It cannot fetch anything, because ${plan.because}: remove this member, and add it again ` +
          `with an empty directory and a NEW id (not 1, which founds a cluster of its own). If there are none, no other voter has its entries. ${way}`,
        repair: undefined,
      }
    return {
      verdict: 'onlyCopy',
      advice: `${asSentence(refusal.message)} It cannot fetch anything from others, because ${plan.because}. ${way}`,
      repair: undefined,
    }
  }
  return {
    verdict: 'rejoin',
    advice:
      `${asSentence(refusal.message)} It cannot fetch them under this id, because ${plan.because}. If the other members are well (dqlite doctor -s ADDRESS): ` +
      `remove this member from the cluster, and add it again with an empty directory and a NEW id (not 1, which founds a cluster of its own). ` +
      `If this directory is the best that is left of the cluster: dqlite recover.`,
    repair: emptying(dir),
  }
}

/** Of those that are finished. */
const damagedFiles = ({ snapshots, segments }: Examination): string[] =>
  [...snapshots, ...segments.filter(({ kind }) => kind === 'closed')]
    .filter(({ problem }) => problem !== undefined)
    .map(({ file }) => file)

const refetching = ({ files }: RefetchPlan): string =>
  `set ${files.length} files of the log and of snapshots aside (${corruptPrefix}…), so that the next start fetches them from the other members`

function judgeDiverged(index: Index, plan: RefetchPlan | RefetchObstacle): Judgement {
  const recovery = `stop all members, and run dqlite recover --force here, which gives up the entries from ${index} on`
  if ('because' in plan)
    return {
      verdict: 'diverged',
      advice:
        `${sayDivergence(index)}. It cannot fetch other data, because ${plan.because}. If files were mixed up here, put the right ones back, ` +
        `and delete ${divergedName(index)}. To go on with what dqlite inspect shows here: copy the directory, ${recovery}.`,
      repair: undefined,
    }
  return {
    verdict: 'diverged',
    advice:
      `${sayDivergence(index)}. Each may have acknowledged writes that the other lacks: dqlite inspect counts the rows of both. ` +
      `If the leader's are to count: --repair, then start this member, which fetches from whoever leads then. Should it stop at this entry ` +
      `again though that same member has led, its log does not give its data: stop all, and run dqlite recover there. ` +
      `If those here are to count: back the leader's up, ${recovery}.`,
    repair: refetching(plan),
  }
}

function judgeUnreadable(failure: DqliteError): Judgement {
  const remedy =
    (failure.cause as NodeJS.ErrnoException | undefined)?.code === 'EACCES'
      ? 'This user may not, which says nothing of damage: all files must belong to the user of the node (chown -R). Ask again as that one.'
      : 'Look at the disk first; then ask again.'
  return {
    verdict: 'unreadable',
    advice: `A file cannot be read: ${asSentence(failure.message)} ${remedy}`,
    repair: undefined,
  }
}

/** It needs nobody else, and takes no vote away. */
function sayFreeRemedy({ message }: DqliteError): string {
  const at = message.indexOf(costsNothing)
  return at < 0 ? '' : ` Better, mend the file before the start. ${message.slice(at)}`
}

/** Of the command in a refusal, which is about the first damage only. */
function sayCost({ segments, metadata }: Examination, { message }: DqliteError): string {
  // A recovery is proposed where nothing but term, vote or members are in doubt.
  if (!['dqlite recover ', costsNothing].some((words) => message.includes(words)))
    return 'Restore a backup; to go on without a file costs entries.'
  const other = segments.map(explainSegment).find(({ file, isBad }) => isBad && !message.startsWith(`${file} `))
  if (other !== undefined) return `${other.file} is damaged too, which may cost entries.`
  return metadata.length === 0
    ? `That command keeps what is here, and gives up what was lost with both files: first look for the rest, in a copy that still runs or in ${quarantinePrefix}….`
    : 'That command costs nothing here.'
}

/** As a start does, which lets one that has never voted take the address of a member that was removed. */
function judgeIdentity({ configuration, votedFor }: DirectoryContent, { id, address }: Owner): Judgement | undefined {
  const servers = configuration?.configuration.servers ?? []
  const known = servers.find((server) => server.address === address)
  if (known === undefined || votedFor === undefined || servers.some((server) => server.id === id)) return undefined
  return {
    verdict: 'appFiles',
    advice: `An application does not start here: its id is ${id}, and the log knows ${address} as member ${known.id}. Correct the line "ID: …" in ${infoFile}.`,
    repair: undefined,
  }
}

/** A founder had one whatever its role is now; another spare may never have stored anything. Id 0 is of a first start. */
function hadLogAmongOthers({ id, members = [] }: Owner): boolean {
  if (id === undefined || members.every((server) => server.id === id || server.id === 0n)) return false
  return bootstrapIds.includes(id) || members.some((server) => server.id === id && server.role === 'voter')
}

const emptying = (dir: string): string =>
  `move every file of ${dir} to ${path.join(dir, `${quarantinePrefix}…`)}, so that the directory is empty for a member with a new id`

/**
 * Term and vote without a log. A vote proves that there was one: who has no entry gives none, and who founds a cluster
 * writes its vote after its first entry. So does the role of a voter, which is for those who have the log.
 */
function judgeWithoutEntries(
  dir: string,
  { term, votedFor }: DirectoryContent,
  { id, members = [] }: Owner,
): Judgement {
  const own = members.find((server) => server.id === id)
  const isEmpty = `The log is empty, though this member took part in term ${term}`
  const files = `Segments (named like ${closedSegmentName(1, 9)}, or open-1) and snapshots are missing: if they are elsewhere, bring them back.`
  const founding =
    term === 1 && (id === undefined || bootstrapIds.includes(id))
      ? `Or for a founder (id 1, or an application without the option cluster) whose first start was interrupted: a start founds a NEW cluster. `
      : ''
  if (votedFor === undefined && own?.role !== 'voter')
    return {
      verdict: 'noEntries',
      advice:
        `${isEmpty}. That is right only for a member that never got an entry: then start it, and the leader sends it everything. ${founding}` +
        `If it had entries, they are lost here. ${files} Otherwise, if the other members are well (dqlite doctor -s ADDRESS), remove ` +
        `this one from the cluster, and add it again with an empty directory and a NEW id; if there are no others, restore a backup.`,
      repair: undefined,
    }
  const proof = votedFor === undefined ? 'was a voter' : 'voted'
  if (wasOnlyMember(id, members))
    return {
      verdict: 'onlyCopy',
      advice: `${isEmpty} and ${proof}: it had entries. ${files} It was the only member, and nobody else has them: otherwise ${fromBackup}.`,
      repair: undefined,
    }
  // A start draws the same conclusion (decision 14), unless it takes this for a founding that was interrupted.
  const start =
    votedFor === undefined && founding !== ''
      ? ''
      : `Or, if the other voters are also a majority without it, start it as it is: it fetches the log, and until it has ` +
        `${sayBound({ term, index: Infinity })}, it does not campaign and votes only for members that have it. `
  return {
    verdict: 'rejoin',
    advice:
      `${isEmpty} and ${proof}: it had entries. ${files} Otherwise, if the other members are well (dqlite doctor -s ADDRESS): remove this ` +
      `member from the cluster, and add it again with an empty directory and a NEW id (not 1, which founds a cluster of its own). ${start}` +
      `If they are not well, recover the cluster from one of their directories (dqlite recover); if there are no others, restore a backup.`,
    repair: emptying(dir),
  }
}

// ------------------------------------------------------------------------------------------------------- files

function explainFiles(found: Examination, names: readonly string[]): FileDiagnosis[] {
  const files: FileDiagnosis[] = [
    ...found.metadata.map((file) => explainMetadata(file, found.metadata)),
    ...found.snapshots.map(explainSnapshot),
    ...found.segments.map(explainSegment),
  ]
  const known = new Set(files.map(({ file }) => file))
  for (const file of names) {
    if (known.has(file) || known.has(file.replace(/\.meta$/, ''))) continue
    const means = explainOther(file, found)
    if (means !== undefined) files.push({ file, ...means })
  }
  return files
}

function explainMetadata(report: MetadataReport, all: readonly MetadataReport[]): FileDiagnosis {
  const { file, version, term, votedFor, problem } = report
  if (problem !== undefined || version === undefined)
    return { file, isBad: true, means: `damaged: ${problem ?? 'not readable'}; a vote may be lost with it` }
  const isNewest = all.every((other) => (other.version ?? 0) <= version)
  const vote = votedFor === undefined ? 'no vote' : `vote for ${votedFor}`
  if (all.length === 1 && version > 1)
    return {
      file,
      isBad: true,
      means: `term ${term}, ${vote}; the other file is missing, and may have held a newer vote`,
    }
  return {
    file,
    isBad: false,
    means: isNewest ? `term ${term}, ${vote}: what counts` : `term ${term}, ${vote}: the state before`,
  }
}

function explainSnapshot({ file, index, term, problem, databases }: SnapshotReport): FileDiagnosis {
  if (problem !== undefined) return { file, isBad: true, means: `the state at entry ${index}, damaged: ${problem}` }
  const count = databases?.length ?? 0
  return {
    file,
    isBad: false,
    means: `the state at entry ${index} of term ${term}, whole, ${count} database${count === 1 ? '' : 's'}`,
  }
}

function explainSegment(report: SegmentReport): FileDiagnosis {
  const { file, kind, entries, firstIndex, lastIndex, tail, problem } = report
  const range = entries === 0 ? 'no entry' : `entries ${firstIndex} to ${lastIndex}`
  const damaged = `damaged: ${problem}; good up to ${entries === 0 ? 'nothing' : `entry ${lastIndex}`}`
  if (kind === 'open' && tail === 'none' && problem !== undefined)
    return { file, isBad: true, means: `cannot be read: ${problem}` }
  if (kind === 'open' && tail !== 'damaged') {
    const means =
      entries === 0 && tail !== 'torn'
        ? 'prepared for entries to come'
        : `${range}, not closed: as after a kill or a power loss`
    if (tail !== 'torn') return { file, isBad: false, means }
    const torn =
      'its last write is not whole: interrupted, so that nobody was told it had succeeded, unless the disk damaged it'
    return { file, isBad: false, means: `${means}; ${torn}` }
  }
  if (problem === undefined) return { file, isBad: false, means: `${range}, whole` }
  return { file, isBad: true, means: damaged }
}

function explainOther(
  file: string,
  { isInUse, halves, forgotten, content }: Examination,
): Omit<FileDiagnosis, 'file'> | undefined {
  if (file === lockFileName)
    return { isBad: false, means: isInUse ? 'the lock, held by a running node' : 'the lock, free' }
  if (file === reserveFileName) return { isBad: false, means: 'room that is kept for the day of a full disk' }
  if (file === recoveringFileName)
    return {
      isBad: true,
      means: 'dqlite recover was interrupted here: unless that was given up, run it again, as before',
    }
  if (appFiles.includes(file))
    return { isBad: false, means: 'of an application: who this member is, whom it knows, or that it has yet to join' }
  if (halves.includes(file))
    return { isBad: true, means: `half a snapshot: its ${file.endsWith('.meta') ? 'content' : '.meta'} is missing` }
  if (file.startsWith(corruptPrefix) && forgotten !== undefined)
    return {
      isBad: false,
      means: 'was set aside; keep it until this member has caught up, on another disk if this one lacks room',
    }
  if (file.startsWith(corruptPrefix))
    return { isBad: false, means: 'was set aside, is never read; delete it when nobody needs it' }
  if (file.startsWith(quarantinePrefix))
    return { isBad: false, means: 'was set aside by dqlite doctor; delete it when nobody needs it' }
  switch (parseFileName(file)?.kind) {
    case 'temporary':
      return { isBad: false, means: 'left of an interrupted write, or waiting to be used again; a start deletes it' }
    case 'catchUp':
      return { isBad: true, means: 'this member lost entries, and fetches them from the others' }
    case 'voteSilence':
      return { isBad: false, means: 'for how long this member keeps silent on votes, for its next start' }
    case 'memberMark':
      return { isBad: false, means: 'the id of the member that has run here; a start under another one is refused' }
    case 'clusterMark':
      return { isBad: false, means: 'of which cluster the log is; members of another one are not listened to' }
    case 'diverged':
      return content?.divergedAt === undefined
        ? { isBad: false, means: 'was about an entry that is not here any more; a start deletes it' }
        : { isBad: true, means: 'this entry was written on other data than this member has; a start is refused' }
    case 'leftOut':
      return {
        isBad: false,
        means: 'a recovery has left this member out; it is not listened to until it is added again',
      }
    case 'metadata':
    case 'closedSegment':
    case 'openSegment':
    case 'snapshot':
    case 'snapshotMeta':
      return undefined
    case undefined:
      return { isBad: false, means: 'not of dqlite; left alone' }
  }
}
