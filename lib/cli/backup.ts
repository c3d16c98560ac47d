/**
 * `dqlite backup`: one database of a running cluster as one plain SQLite file, and `FILE.sha256` as sha256sum writes it.
 * The member gives one instant of it while writes go on; what is on disk in the end was read again and checked. Does not
 * know how a dump is made.
 *
 *   DUMP ─► merge the log ─► FILE[.RANDOM].partial ─► fsync, read again: same checksum, integrity ─► rename ─► FILE.sha256
 */
import { createHash, randomBytes, type Hash } from 'node:crypto'
import { accessSync, constants, lstatSync } from 'node:fs'
import { open, rename, rm, writeFile, type FileHandle } from 'node:fs/promises'
import type net from 'node:net'
import path from 'node:path'
import type { Client } from '../client/client.js'
import type { DumpedDatabase } from '../client/client-options.js'
import { keysTable } from '../client/once.js'
import type { SqlValue } from '../codec/tuple.js'
import { dataSync, sync } from '../directories.js'
import { DqliteError } from '../errors.js'
import { dial } from '../network/dial.js'
import { clientFromFlags, millisecondsFrom } from './cluster-client.js'
import type { ClusterFlags } from './cluster-flags.js'
import { abortOnSignals } from './interruption.js'
import { wholeNumber } from './flag-values.js'
import { say, tell } from './output.js'
import { filesNamed, removeAbandoned } from './backup-leftovers.js'
import { BackupSeries } from './backup-series.js'
import { whyOutdated } from './backup-source.js'
import { inTurn } from './backup-turn.js'
import { comeLast, BackupPace } from './backup-pace.js'
import { Progress } from './progress-bar.js'
import { isPart } from './restore-parts.js'
import { schemaRows } from './sql-dump.js'
import { functionsQuery, logBeside, type MembersFunctions, SqliteFile } from './sqlite-file.js'
import { mergeWal } from './wal-merge.js'

export interface BackupFlags extends ClusterFlags {
  readonly from?: string
  readonly force?: boolean
  readonly keep?: string
  readonly json?: boolean
}

export const checksumFile = (file: string): string => `${file}.sha256`

/** A line break in the name is escaped as by coreutils. Other names stay as they are, for programs that know no escapes. */
function checksumLine(sha256: string, name: string): string {
  if (!/[\n\r]/.test(name)) return `${sha256}  ${name}\n`
  return `\\${sha256}  ${name.replaceAll('\\', '\\\\').replaceAll('\n', '\\n').replaceAll('\r', '\\r')}\n`
}

export function sha256Of(parts: Iterable<Uint8Array>): string {
  const hash = createHash('sha256')
  for (const part of parts) hash.update(part)
  return hash.digest('hex')
}

/** The whole dump has no limit; that nothing comes for `--timeout` ends it. */
const dumpMsMax = 86_400_000
/** For a question after `comeLast`: on a busy machine it is this process that takes the time. */
const lateQuestionMsMin = 60_000
const watchMs = 100
/** From here on a dump is worth a bar, which needs to know its size. */
const largeBytes = 256 * 1024
/**
 * Of each step: receiving, writing, reading again. The member that gives the dump, and those on the same machine or disk,
 * have others to answer meanwhile.
 */
const pacing = { bytesPerSecond: 50e6, processorShare: 0.2 }
const paceMs = 5
/** Goes to the disk at once: a gigabyte in one go would hold up the log of a member on the same disk. */
const partBytes = 2 * 1024 * 1024

/** What a step looks at between two parts of its work, and tells. */
interface Work {
  readonly signal: AbortSignal
  readonly onDone: (bytes: number) => void
  readonly functions: MembersFunctions
}

async function checkName(file: string, flags: BackupFlags): Promise<void> {
  if (file === '-')
    throw new DqliteError(
      'BAD_PARAMETER',
      'a backup is read again and checked, so it cannot go to standard output: name a file',
    )
  // What is there is replaced, not written to: a link or a device would be lost.
  const known = lstatSync(file, { throwIfNoEntry: false })
  if (known !== undefined && !known.isFile())
    throw new DqliteError(
      'BAD_PARAMETER',
      `${file} is no plain file; a backup needs a name of its own, or --keep N to be one of N in a directory`,
    )
  if (known !== undefined && flags.force !== true)
    throw new DqliteError('BAD_PARAMETER', `${file} exists; --force replaces it`)
  const log = await logBeside(file)
  if (log !== undefined)
    throw new DqliteError(
      'BAD_PARAMETER',
      `${log} is of another database, and SQLite would apply it to the backup: move it away, or take another name`,
    )
}

interface Saved {
  readonly database: string
  readonly file: string
  readonly bytes: number
  readonly sha256: string
  readonly from: string
  /** Its id, with `--keep`, if it has one. */
  readonly cluster?: string | undefined
  /** Why it may be damaged. */
  readonly doubt: string | undefined
}

const reindexHint = 'If the rows are right, run REINDEX when all members are of one version'

/** `target` is the file, or with `--keep` its directory. */
export async function backup(database: string, target: string, flags: BackupFlags): Promise<void> {
  const saved: Saved & { readonly removed?: readonly string[] } =
    flags.keep === undefined
      ? await save(database, target, flags)
      : await saveInSeries(database, target, wholeNumber('--keep', flags.keep, 1), flags)
  process.exitCode = undefined // a signal may have come when all was there
  const { file, bytes, sha256, from, doubt, removed = [] } = saved
  if (doubt !== undefined) tell(`warning: ${doubt}. ${reindexHint}`)
  const sentence = `${database} of ${from} is in ${file}: ${bytes} bytes, checked, SHA-256 ${sha256}`
  say(flags.json === true ? JSON.stringify(saved) : [sentence, ...removed.map((each) => `removed ${each}`)].join('\n'))
}

async function saveInSeries(
  database: string,
  dir: string,
  keep: number,
  flags: BackupFlags,
): Promise<Saved & { readonly removed: readonly string[] }> {
  const series = new BackupSeries(dir, database)
  // The directory is not made: it may be that of a disk which is not mounted.
  await series
    .unfinished()
    .then(removeAbandoned)
    .catch((cause: unknown) => {
      throw cannotWrite(`into the directory ${dir}`, cause)
    })
  const { cluster, ...saved } = await save(database, series.fileAt(new Date()), flags)
  if (saved.doubt !== undefined)
    throw new DqliteError(
      'DATA_CORRUPT',
      `${saved.file} was written, but older backups were not removed: ${saved.doubt}. ${reindexHint}`,
    )
  const notRemoved = `${saved.file} is whole, but older backups were not removed`
  const onFailure = (cause: Error): never => {
    throw new DqliteError('DISK_FAILED', `${notRemoved}: ${cause.message}`, { cause })
  }
  const mark = cluster === undefined ? undefined : await series.claim(cluster).catch(onFailure)
  if (mark !== undefined)
    throw new DqliteError(
      'BAD_PARAMETER',
      `${notRemoved}: they are of another cluster than ${saved.from}. Is the address right, and was the member's disk mounted? ` +
        `If this cluster has taken the place of that one, delete ${mark}`,
    )
  const { removed, later } = await series.prune(saved.file, keep).catch(onFailure)
  const future = later.find((file) => file > series.fileAt(new Date()))
  if (future !== undefined)
    tell(
      `warning: ${future} is named after a time to come, and is neither counted nor removed until then: is the clock right?`,
    )
  return { ...saved, removed }
}

async function save(database: string, file: string, flags: BackupFlags): Promise<Saved> {
  await checkName(file, flags)
  try {
    accessSync(path.dirname(path.resolve(file)), constants.W_OK)
  } catch (cause) {
    throw cannotWrite(file, cause) // now, and not after a gigabyte has come
  }
  // In a shared directory they may be another user's.
  await partialsOf(file)
    .then(removeAbandoned)
    .catch((cause: Error) => tell(`warning: what killed backups have left was not removed: ${cause.message}`))
  const sockets: net.Socket[] = []
  // Without a database: opening one that does not exist would make it.
  const client = await clientFromFlags(flags, {
    dial: async (address, options) => {
      const socket = await dial(address, options)
      sockets.push(socket)
      return socket
    },
  })
  const stop = new AbortController()
  const forgetSignals = abortOnSignals(stop, 'no backup was written')
  let totalBytes: number | undefined
  let doneBytes = 0
  const progress = new Progress('backup', () => (totalBytes === undefined ? 0 : doneBytes / (3 * totalBytes)))
  const onDone = (bytes: number): void => {
    const isFirst = doneBytes < largeBytes && doneBytes + bytes >= largeBytes
    doneBytes += bytes
    if (isFirst && process.stderr.isTTY) void sizeOf(database, flags).then((size) => (totalBytes ??= size))
  }
  const functions: MembersFunctions = () => functionsOfLeader(database, flags, stop.signal, lateQuestionMsMin)
  const work = { signal: stop.signal, onDone, functions }
  try {
    const { signal } = stop
    // A dump has all the time it wants: whether there is somebody to give it is asked before.
    if (flags.from !== undefined) await checkSource(client, flags.from, flags, signal)
    else await client.leader({ signal })
    const source = { ...(flags.from !== undefined && { address: flags.from }), signal }
    const cluster = flags.keep === undefined ? undefined : (await client.metrics(source))?.cluster
    comeLast() // not before: on a busy machine answers could wait here for longer than anybody waits for them
    const { main, wal, address } = await dumpFrom(client, {
      database,
      address: flags.from,
      sockets,
      stop,
      stallMs: millisecondsFrom(flags.timeout),
      onDone,
    })
    const bytes = mergeWal(main, wal)
    if (bytes.length === 0)
      throw new DqliteError('UNKNOWN_DATABASE', `there is no database ${database} on ${address}, or nothing is in it`)
    totalBytes = bytes.length
    const written = await writeWhole(file, bytes, flags, work)
    return { database, file, bytes: bytes.length, ...written, from: address, cluster }
  } catch (error) {
    throw stop.signal.aborted ? stop.signal.reason : error
  } finally {
    forgetSignals()
    progress.end()
    await client.close({ timeoutMs: 1000 })
  }
}

/** After a disaster an old copy may be all there is. In a series it would push the newer ones out. */
async function checkSource(client: Client, address: string, flags: BackupFlags, signal: AbortSignal): Promise<void> {
  const why = await whyOutdated(() => client.metrics({ address, signal }), millisecondsFrom(flags.timeout))
  if (why === undefined) return
  const doubt = `${address} ${why}, so its databases may be of any age`
  if (flags.keep === undefined) return tell(`warning: ${doubt}`)
  throw new DqliteError('TIMEOUT', `no backup was written: ${doubt}; take another member, or leave out --keep`)
}

interface Source {
  readonly database: string
  /** Undefined: whoever leads. */
  readonly address: string | undefined
  /** Of the client. */
  readonly sockets: readonly net.Socket[]
  readonly stop: AbortController
  readonly stallMs: number
  readonly onDone: Work['onDone']
}

/** No faster than the pace, and until it stalls. */
async function dumpFrom(
  client: Client,
  { database, address, sockets, stop, stallMs, onDone }: Source,
): Promise<DumpedDatabase> {
  const received = (): number => sockets.reduce((sum, socket) => sum + socket.bytesRead, 0)
  const pace = new BackupPace(pacing)
  let seen = received()
  let seenAtMs = performance.now()
  const watch = setInterval(() => {
    const now = received()
    if (now !== seen) {
      onDone(now - seen)
      seen = now
      seenAtMs = performance.now()
    } else if (performance.now() - seenAtMs > stallMs) {
      stop.abort(
        new DqliteError('TIMEOUT', `no backup was written: ${address ?? 'the leader'} sent nothing for ${stallMs} ms`),
      )
    }
  }, watchMs)
  // What is not read stays with the member, which then makes no more of it.
  let paced = received()
  const brake = setInterval(() => {
    const now = received()
    const isAhead = pace.restMs(now - paced) > 0
    paced = now
    for (const socket of sockets) {
      if (isAhead) socket.pause()
      else socket.resume()
    }
  }, paceMs)
  try {
    return await client.dump(database, { address, signal: stop.signal, timeoutMs: dumpMsMax })
  } finally {
    clearInterval(watch)
    clearInterval(brake)
  }
}

/** Of a database that exists, for the bar; undefined leaves the bar empty. */
async function sizeOf(database: string, flags: BackupFlags): Promise<number | undefined> {
  const client = await clientFromFlags(flags, { database })
  try {
    const query = 'SELECT page_count * page_size FROM pragma_page_count, pragma_page_size'
    const [row] = await client.query<[number]>(query, [], { rowMode: 'array' })
    return row?.[0]
  } catch {
    return undefined // the backup does not need it
  } finally {
    await client.close()
  }
}

export async function functionsOfLeader(
  database: string,
  flags: ClusterFlags,
  signal: AbortSignal,
  timeoutMsMin = 0,
): ReturnType<MembersFunctions> {
  const timeoutMs = Math.max(timeoutMsMin, millisecondsFrom(flags.timeout))
  const client = await clientFromFlags(flags, { database, timeoutMs })
  try {
    return await client.query<SqlValue[]>(functionsQuery, [], { rowMode: 'array', signal })
  } finally {
    await client.close({ timeoutMs: 1000 })
  }
}

/** Not by the id of the process: in containers all runs have the same. */
const newPartialOf = (file: string): string => `${file}.${randomBytes(4).toString('hex')}.partial`
const partialsOf = (file: string): Promise<string[]> =>
  filesNamed(path.dirname(file), path.basename(file), /^\.[0-9a-f]{8}\.partial(?:\.sha256)?$/)

/** The file appears when it is whole, on the disk, and has been read again. */
async function writeWhole(
  file: string,
  bytes: Buffer,
  flags: BackupFlags,
  work: Work,
): Promise<Pick<Saved, 'sha256' | 'doubt'>> {
  // In a series the name is new, unless two runs have begun in the same millisecond: then one of them gives way.
  const isInSeries = flags.keep !== undefined
  const partial = isInSeries ? `${file}.partial` : newPartialOf(file)
  const partialSum = checksumFile(partial)
  // Rows are for those who may read them in the cluster. Both are new: in a shared directory a name may be somebody's link by now.
  const handle = await open(partial, 'wx+', 0o600).catch((cause: unknown) => {
    throw cannotWrite(file, cause)
  })
  try {
    let sha256: string
    let doubt: string | undefined
    try {
      sha256 = await write(handle, bytes, work)
      doubt = await check(handle, { partial, byteLength: bytes.length, sha256, isInSeries, work })
    } finally {
      await handle.close()
    }
    // All that needs room comes before anything has its name.
    await writeFile(partialSum, checksumLine(sha256, path.basename(file)), { flag: 'wx', mode: 0o600, flush: true })
    await inTurn(path.dirname(file), async () => {
      await checkName(file, flags) // minutes may have passed
      work.signal.throwIfAborted()
      await putInPlace(partial, file)
    })
    return { sha256, doubt }
  } catch (cause) {
    await Promise.allSettled([partial, partialSum].map((each) => rm(each, { force: true })))
    if (cause instanceof DqliteError || work.signal.aborted) throw cause
    throw cannotWrite(file, cause)
  }
}

/** With its sum, which at no moment stands beside a file that is not its own. A failure says what is there now. */
async function putInPlace(partial: string, file: string): Promise<void> {
  const sum = checksumFile(file)
  await rm(sum, { force: true })
  let state = `cannot write ${file}; an earlier one of that name is unchanged, but without ${sum}`
  try {
    await rename(partial, file)
    state = `${file} is the new backup, but without ${sum}, and a power loss may take it`
    await rename(checksumFile(partial), sum)
    state = `${file} is the new backup, but a power loss may take it`
    const directory = await open(path.dirname(path.resolve(file)), 'r')
    await sync(directory).finally(() => directory.close())
  } catch (cause) {
    throw new DqliteError('DISK_FAILED', `${state}: ${(cause as Error).message}`, { cause })
  }
}

const cannotWrite = (file: string, cause: unknown): DqliteError =>
  new DqliteError('DISK_FAILED', `cannot write ${file}: ${(cause as Error).message}`, { cause })

async function write(handle: FileHandle, bytes: Buffer, { signal, onDone }: Work): Promise<string> {
  const pace = new BackupPace(pacing)
  const hash = createHash('sha256')
  for (let at = 0; at < bytes.length;) {
    signal.throwIfAborted()
    const part = bytes.subarray(at, at + partBytes)
    hash.update(part)
    await handle.writeFile(part)
    await dataSync(handle)
    at += part.length
    onDone(part.length)
    await pace.rest(part.length)
  }
  await sync(handle)
  return hash.digest('hex')
}

interface Written {
  readonly partial: string
  readonly byteLength: number
  readonly sha256: string
  readonly isInSeries: boolean
  readonly work: Work
}

/** That the file has what was written to it, and SQLite nothing to say against it but the doubt that is given. */
async function check(
  handle: FileHandle,
  { partial, byteLength, sha256, isInSeries, work }: Written,
): Promise<Saved['doubt']> {
  const hash = createHash('sha256')
  const opened = await SqliteFile.open(partial, byteLength, readAgain(handle, hash, work))
  try {
    if (hash.digest('hex') !== sha256)
      throw new DqliteError('DATA_CORRUPT', `${partial} does not hold what was written to it: the disk is bad`)
    const problem = await opened.problem(work.functions)
    const doubt = problem && (await opened.mereDoubt())
    if (problem !== undefined && doubt === undefined)
      throw new DqliteError('DATA_CORRUPT', `the database is damaged at the member, no backup was written: ${problem}`)
    const tables = await tablesOf(opened)
    if (tables.length > 0 && tables.every(isPart))
      throw new DqliteError(
        'UNKNOWN_DATABASE',
        'the database has no table but the parts of a restore, which is under way or was cut short; no backup was written',
      )
    // Not written at all: it would count as one of those that are kept, if not now then in the next run.
    if (isInSeries && tables.length === 0)
      throw new DqliteError(
        'UNKNOWN_DATABASE',
        'the database has no table: was it emptied, or is this another cluster? No backup was written, and none was removed; without --keep it is copied as it is',
      )
    return doubt
  } finally {
    await opened.close()
  }
}

/** Not those of SQLite, nor that of writes with a key. */
async function tablesOf(file: SqliteFile): Promise<string[]> {
  const names: string[] = []
  const query = `SELECT name FROM ${schemaRows} WHERE type = 'table' AND name NOT GLOB 'sqlite_*' AND name <> '${keysTable}'`
  for await (const [name] of file.rows(query)) names.push(String(name))
  return names
}

/** One part after the other, each in the memory of the last. */
async function* readAgain(handle: FileHandle, hash: Hash, { signal, onDone }: Work): AsyncGenerator<Buffer> {
  const pace = new BackupPace(pacing)
  const memory = Buffer.allocUnsafeSlow(partBytes)
  for (let at = 0; ;) {
    signal.throwIfAborted()
    const { bytesRead } = await handle.read(memory, 0, partBytes, at)
    if (bytesRead === 0) return
    const part = memory.subarray(0, bytesRead)
    hash.update(part)
    yield part
    at += bytesRead
    onDone(bytesRead)
    await pace.rest(bytesRead)
  }
}
