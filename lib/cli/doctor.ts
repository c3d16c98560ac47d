/**
 * `dqlite doctor`: explains a data directory or a running cluster, and says what to do. Knows flags, how to print, and exit
 * statuses: 0 nothing to do, 1 it could not look, 2 something is wrong. What it means is diagnosis.ts's and judgement.ts's.
 */
import { access, constants, open } from 'node:fs/promises'
import { clusterFile, type Identity, infoFile, readIdentity, readMembers, renewIdentity } from '../app/identity.js'
import { sync } from '../directories.js'
import { DqliteError } from '../errors.js'
import { asLine } from '../logger.js'
import { nodeLimits } from '../options.js'
import { type DirectoryDiagnosis, type DirectoryVerdict, diagnoseDirectory } from '../storage/diagnosis.js'
import { NodeDisk } from '../storage/disk.js'
import { marksIn } from '../storage/member-mark.js'
import type { Owner } from '../storage/refetch.js'
import { repairDirectory } from '../storage/treatment.js'
import type { ClusterFlags } from './cluster-flags.js'
import { warnOfRootsFiles, writeProtectedIn } from './file-owners.js'
import { memberId, wholeNumber } from './flag-values.js'
import { plainJson, say, sayTable, tell } from './output.js'

export interface DoctorFlags extends ClusterFlags {
  readonly id?: string
  readonly repair?: boolean
  readonly json?: boolean
  readonly seconds?: string
}

/** For one answer of one member, without `--timeout`. */
const answerTimeoutMsDefault = 2000
const attention = 2

export async function doctor(dir: string | undefined, flags: DoctorFlags): Promise<void> {
  const asksCluster = flags.addresses !== undefined
  if ((dir === undefined) !== asksCluster)
    throw new DqliteError('BAD_OPTION', 'doctor takes a data directory, or -s with addresses of members')
  if (dir === undefined) await doctorCluster(flags)
  else await doctorDirectory(dir, flags)
}

// ---------------------------------------------------------------------------------------------------- directory

const fine: ReadonlySet<DirectoryVerdict> = new Set(['empty', 'healthy', 'startRepairs', 'catchingUp'])

async function doctorDirectory(dir: string, { id, repair, json }: DoctorFlags): Promise<void> {
  if (dir === '') throw new DqliteError('BAD_OPTION', 'the data directory is ""; it must not be empty')
  const options = { ...(await ownerOf(dir)), ...(id !== undefined && { id: await ownId(dir, id) }) }
  const onRejoin = (): Promise<void> => renewIdentity(dir)
  const onWarning = (text: string): void => tell(`warning: ${text}`)
  const done = repair === true ? await repairDirectory(dir, { ...options, onRejoin, onWarning }) : undefined
  // Now: the second look may fail.
  if (repair === true && json !== true) say(`repair: ${done ?? 'nothing was done'}\n`)
  // A repair may have made it the directory of another member.
  const ofLog = await diagnoseDirectory(dir, { ...options, ...(done !== undefined && (await ownerOf(dir))) })
  const diagnosis = await withMount(options.broken === undefined ? ofLog : withBroken(ofLog, options.broken))
  if (!fine.has(diagnosis.verdict)) process.exitCode = attention
  if (diagnosis.verdict !== 'unreadable') warnOfRootsFiles(dir)
  if (json === true) {
    say(plainJson({ ...diagnosis, ...(repair === true && { repaired: done ?? null }) }))
    return
  }
  const { files, summary, isInUse, verdict, advice } = diagnosis
  say(`data directory ${dir}${isInUse ? ', in use by a node' : ''}`)
  if (summary !== undefined) say(summary)
  sayTable(
    ['', 'file', 'means'],
    files.map(({ file, isBad, means }) => [isBad ? '!' : '', file, means]),
  )
  say(`\n${verdict}: ${advice}`)
  if (repair !== true && diagnosis.repair !== undefined) say(`--repair would ${diagnosis.repair}.`)
}

/** Under a wrong one its owner would count as another voter, from whom the only log could be fetched. */
async function ownId(dir: string, flag: string): Promise<bigint> {
  const id = memberId('--id', flag)
  const marked = await marksIn(new NodeDisk(), dir)
  if (marked.length > 0 && !marked.includes(id))
    throw new DqliteError('BAD_OPTION', `--id is ${id}, but ${dir} is the directory of member ${marked.join(' or ')}`)
  return id
}

/** A file of an application that keeps it from starting. */
interface BrokenFile {
  readonly file: string
  readonly problem: string
}

/** What an application has written beside the log of its member. */
async function ownerOf(dir: string): Promise<Owner & { broken?: BrokenFile }> {
  let file = infoFile
  let known: Identity | undefined
  try {
    known = await readIdentity(dir)
    file = clusterFile
    const members = await readMembers(dir)
    return known === undefined ? {} : { ...known, members }
  } catch (error) {
    if (!(error instanceof DqliteError) || error.code !== 'DATA_CORRUPT') throw error
    // The log can be judged without it.
    return { ...known, broken: { file, problem: error.message } }
  }
}

/** What is wrong with the log comes first. */
function withBroken(diagnosis: DirectoryDiagnosis, { file, problem }: BrokenFile): DirectoryDiagnosis {
  const files = diagnosis.files.map((each) => (each.file === file ? { file, isBad: true, means: problem } : each))
  const remedy =
    file === infoFile
      ? 'Put back a copy, or write it with the lines "ID: …" and "Address: …" of this member (dqlite inspect lists the members)'
      : 'Put back a copy, or delete it: it is written again'
  // That repair writes a new id beside the address in it.
  if (diagnosis.verdict === 'rejoin' && file === infoFile)
    return {
      ...diagnosis,
      files,
      repair: undefined,
      advice: `${diagnosis.advice} For --repair, ${file} must be whole. ${remedy}.`,
    }
  if (!fine.has(diagnosis.verdict)) return { ...diagnosis, files }
  const advice = `An application does not start here, because its ${file} is damaged. ${remedy}; then ask again.`
  return { ...diagnosis, files, verdict: 'appFiles', advice }
}

/** That this user may not write says nothing of the member's. After an error ext4 may tell only who syncs (`emergency_ro`). */
async function whyUnwritable(dir: string): Promise<string | undefined> {
  const synced = open(dir).then((handle) => sync(handle).finally(() => handle.close()))
  const answers = await Promise.allSettled([access(dir, constants.W_OK), synced])
  const codes = answers.map((each) => each.status === 'rejected' && (each.reason as NodeJS.ErrnoException).code)
  if (codes.includes('EROFS'))
    return 'the file system is read-only. If you have not asked for that, the kernel may have done it after an error'
  return codes.includes('EIO') ? 'the directory cannot be synced (EIO)' : undefined
}

/** Only where nothing else is wrong. A node that runs there may have it by another mount, as in a container. */
async function withMount(diagnosis: DirectoryDiagnosis): Promise<DirectoryDiagnosis> {
  const { dir, verdict, isInUse } = diagnosis
  if (!fine.has(verdict) || isInUse) return diagnosis
  const why = await whyUnwritable(dir)
  const readOnly = (finding: string): DirectoryDiagnosis => {
    const advice = `${finding}. By its files alone it is ${verdict}: ${diagnosis.advice}`
    return { ...diagnosis, verdict: 'readOnly', advice, repair: undefined }
  }
  if (why !== undefined) return readOnly(`No node starts here, because ${why}: look at the disk (dmesg, fsck)`)
  const file = await writeProtectedIn(dir)
  if (file === undefined) return diagnosis
  return readOnly(`A start may have to write ${file}, and its owner may not: run chmod -R u+w on the directory`)
}

// ------------------------------------------------------------------------------------------------------ cluster

async function doctorCluster(flags: DoctorFlags): Promise<void> {
  const { repair, json, id, seconds } = flags
  if (repair === true || id !== undefined)
    throw new DqliteError('BAD_OPTION', '--repair and --id are for a data directory: a running cluster repairs itself')
  // A look at a directory need not load the client.
  const { addressesFrom, millisecondsFrom } = await import('./cluster-client.js')
  const { dialFrom, surveyCluster } = await import('./survey.js')
  const addresses = await addressesFrom(flags)
  const electionMs =
    seconds === undefined ? 2 * nodeLimits().electionTimeoutMs : 1000 * wholeNumber('--seconds', seconds, 0, 3600)
  const answerTimeoutMs = millisecondsFrom(flags.timeout, answerTimeoutMsDefault)
  const { diagnosis } = await surveyCluster({
    addresses,
    answerTimeoutMs,
    electionMs,
    triesWays: true,
    asksDomains: true,
    dial: dialFrom(flags),
  })
  if (diagnosis.verdict !== 'healthy') process.exitCode = attention
  if (json === true) {
    say(plainJson(diagnosis))
    return
  }
  sayTable(
    ['member', 'address', 'role', 'term', 'last entry', 'disk', 'says'],
    diagnosis.members.map(({ id, address, role, term, lastEntry, disk, answers, says }) => [
      String(id),
      address,
      role,
      term ?? 'unknown',
      lastEntry === undefined ? 'unknown' : `${lastEntry.index} of term ${lastEntry.term}`,
      disk ?? 'unknown',
      answers ? says : `! ${says}`,
    ]),
  )
  for (const remark of diagnosis.remarks) say(`! ${asLine(remark)}`)
  say(`\n${diagnosis.verdict}: ${asLine(diagnosis.advice)}`)
}
