/**
 * The one seam between storage/ and an operating system: everything that touches a file goes through `Disk`. NodeDisk
 * is the addon's calls on files and its log writer. Knows system calls; does not know what a file holds.
 *
 * Errors are the operating system's (`code`, `errno`); the callers give them context.
 */
import fs from 'node:fs'
import { constants as osConstants } from 'node:os'
import path from 'node:path'
import { getSystemErrorMap, promisify } from 'node:util'
import { temporaryPrefix } from '../codec/data-directory.js'
import { fixedPath, makeDirectories } from '../directories.js'
import { DqliteError, errnoName, messageOf } from '../errors.js'
import { Seldom } from '../seldom.js'
import { type NativeLogWriter, storageAddon } from './addon-storage.js'
import { findOtherWriter } from './other-writer.js'

/** Direct writes begin and end on blocks, in the file and in memory (disk-format §4.4). */
export const blockBytes = 4096

export interface DiskFile {
  /** Bytes read; fewer only at the end of the file. */
  read(target: Uint8Array, position: number): Promise<number>
  /** Bytes written, possibly fewer than asked. */
  write(source: Uint8Array, position: number): Promise<number>
  size(): Promise<number>
  truncate(bytes: number): Promise<void>
  /** Reserves the room and sets the size, content zero. False: this file system cannot. */
  allocate(bytes: number): Promise<boolean>
  /** As `allocate`, of a file that may hold something: it reads as zero, without a byte being written. */
  allocateZeroed(bytes: number): Promise<boolean>
  dataSync(): Promise<void>
  sync(): Promise<void>
  /** Advice, where there is a page cache: what is synced will not be read soon. Never rejects. */
  uncache?(): Promise<void>
  close(): Promise<void>
}

/** Durable writes at given places, one in flight. */
export interface AppendWriter {
  /** How: for traces and benchmarks. */
  readonly method: string
  /** A new file that `write` takes. Written otherwise only in whole aligned blocks. */
  create(path: string): Promise<DiskFile>
  /** The same with a file that exists. */
  reopen(path: string): Promise<DiskFile>
  /**
   * Calls back, never synchronously, with the bytes that are durable now or with -errno. `bytes` comes from
   * `alignedBuffer` and is not changed until then; length and position are multiples of a block.
   */
  write(file: DiskFile, bytes: Buffer, length: number, position: number, done: (result: number) => void): void
  /** After the write in flight. */
  close(): Promise<void>
}

export interface DiskLock {
  /** The lock file did not exist before. */
  readonly isNew: boolean
  release(): Promise<void>
}

export interface Disk {
  /** With its parents; nothing if it exists. */
  createDirectory(dir: string): Promise<void>
  list(dir: string): Promise<string[]>
  syncDirectory(dir: string): Promise<void>
  /** `read`, `write`: an existing file. `create`: a new one, mode 0600. */
  open(path: string, mode: 'read' | 'write' | 'create'): Promise<DiskFile>
  rename(from: string, to: string): Promise<void>
  unlink(path: string): Promise<void>
  /** Where there are links and rights: the file is known to have no other name, and may be written. Never rejects. */
  isOwn?(path: string): Promise<boolean>
  /** What may still be written there; Infinity where the system does not say. Never rejects. */
  freeBytes?(dir: string): Promise<number>
  /** Creates the file if it is missing. `undefined`: somebody else holds the lock. */
  lock(path: string): Promise<DiskLock | undefined>
  /** Whether somebody holds the lock now. Creates nothing; who asks for the lock in this very moment is refused. */
  isLocked(path: string): Promise<boolean>
  /** Where there are processes: another one that writes the log there, with the lock or without. Never rejects. */
  otherWriter?(dir: string): Promise<number | undefined>
  /** Where there are descriptors: this process would get none now. Touches no disk. */
  lacksDescriptors?(): boolean
  /** Probes the directory with a temporary file. */
  appendWriter(dir: string): Promise<AppendWriter>
  alignedBuffer(bytes: number): Buffer
  /** Milliseconds since boot, whole. */
  monotonicMs(): number
}

// ---------------------------------------------------------------------------------------------------- helpers

/** Gives an operating system's error its context, once. */
export function diskFailed(what: string, cause: unknown): DqliteError {
  if (cause instanceof DqliteError) return cause
  const reason = messageOf(cause)
  return new DqliteError('DISK_FAILED', `cannot ${what}: ${reason}`, { cause })
}

export const isMissing = (error: unknown): boolean => (error as NodeJS.ErrnoException | null)?.code === 'ENOENT'

/** For the `catch` of a removal. */
export function unlessMissing(error: unknown): void {
  if (!isMissing(error)) throw error
}

function systemErrorIn(error: unknown): Partial<NodeJS.ErrnoException> {
  return (error instanceof DqliteError ? error.cause : error) ?? {}
}

/** The disk, or what this user may have of it. */
export function isFull(error: unknown): boolean {
  const { code, errno } = systemErrorIn(error)
  // By number, too: node:fs calls it "Unknown system error".
  return code === 'ENOSPC' || code === 'EDQUOT' || errno === -osConstants.errno.EDQUOT
}

/**
 * It is full, and so nothing has happened. Not so if an fsync says it: what it was to make durable may be lost, and the next one
 * would not say it again.
 */
export const isNoRoom = (error: unknown): boolean => isFull(error) && !/sync/i.test(systemErrorIn(error).syscall ?? '')

const errorWords = getSystemErrorMap()

const isNoDescriptor = (error: unknown): boolean =>
  ['EMFILE', 'ENFILE'].includes((error as NodeJS.ErrnoException).code ?? '')

/** The error that -errno stands for, worded as by node:fs. */
export function systemError(result: number, call: string, ...paths: string[]): NodeJS.ErrnoException {
  const errno = Math.abs(result)
  const code = errnoName(errno)
  const reason = errorWords.get(-errno)?.join(': ') ?? code
  const message = `${reason}, ${call} ${paths.map((each) => `'${each}'`).join(' -> ')}`.trimEnd()
  return Object.assign(new Error(message), { code, errno: -errno, syscall: call })
}

/** Writes everything, however often the system writes less. */
export async function writeAll(file: DiskFile, bytes: Uint8Array, position: number): Promise<void> {
  for (let done = 0; done < bytes.byteLength;) {
    const written = await file.write(bytes.subarray(done), position + done)
    if (written <= 0) throw systemError(osConstants.errno.ENOSPC, 'write')
    done += written
  }
}

/** Of one call, or it would pass for one that hangs: 100 ms of a slow disk, a third of a short election timeout. */
export const readBytesMax = 2 * 1024 * 1024

/** Fills the target as far as the file goes. */
export async function readFully(
  file: DiskFile,
  target: Uint8Array,
  position: number,
  onPiece?: () => void,
): Promise<number> {
  let done = 0
  while (done < target.byteLength) {
    const n = await file.read(target.subarray(done, done + readBytesMax), position + done)
    if (n === 0) break
    done += n
    onPiece?.()
  }
  return done
}

/** A whole file, or `undefined` if there is none. Larger than `bytesMax`: only that much and a byte more. */
export async function readWhole(
  disk: Disk,
  file: string,
  bytesMax: number,
  allocate = (bytes: number): Buffer => Buffer.allocUnsafe(bytes),
): Promise<Buffer | undefined> {
  let handle: DiskFile
  try {
    handle = await disk.open(file, 'read')
  } catch (error) {
    if (isMissing(error)) return undefined
    throw error
  }
  try {
    const bytes = allocate(Math.min(await handle.size(), bytesMax + 1))
    return bytes.subarray(0, await readFully(handle, bytes, 0))
  } finally {
    await handle.close()
  }
}

/** Creates it, in the place of what an attempt has left: on some file systems removing that needs room, too. */
export async function createAnew(
  disk: Disk,
  name: string,
  create = () => disk.open(name, 'create'),
): Promise<DiskFile> {
  try {
    return await create()
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
    await disk.unlink(name)
    return create()
  }
}

/**
 * A file that is there completely or not at all (disk-format §4.7): temporary name, content, fsync, rename, fsync of
 * the directory. `pieces` are written one after the other.
 */
export async function writeNew(disk: Disk, dir: string, name: string, pieces: readonly Uint8Array[]): Promise<void> {
  const temporary = path.join(dir, `tmp-${name}`)
  const file = await createAnew(disk, temporary)
  try {
    let position = 0
    for (const piece of pieces) {
      await writeAll(file, piece, position)
      position += piece.byteLength
    }
    await file.sync()
    await file.close()
    await disk.rename(temporary, path.join(dir, name))
  } catch (error) {
    // What fails here too is left for the next start to clean.
    await Promise.allSettled([file.close()])
    await Promise.allSettled([disk.unlink(temporary)])
    throw error
  }
  await disk.syncDirectory(dir)
}

/**
 * A step of a stop on which nothing depends: what the files hold is durable, a descriptor is given back even by a close that
 * fails, and the next start removes what is left. So a failure is a warning. Not so that a file is gone already.
 */
export async function tidy(what: string, step: Promise<void>, onWarning: (text: string) => void): Promise<void> {
  try {
    await step
  } catch (cause) {
    if (!isMissing(cause)) onWarning(diskFailed(what, cause).message)
  }
}

// ---------------------------------------------------------------------------------------------------- NodeDisk

const fileMode = 0o600

/**
 * How long a lock that somebody holds is asked for again. A holder that has just ended may still seem to hold it: a child process that
 * was being started then keeps copies of all descriptors until its own program runs, and the kernel frees memory before it closes files.
 */
const lockPatienceMs = 500
const lockRetryMs = 10

/** Nobody is told when a descriptor is free again. */
const descriptorRetryMs = 20

/**
 * A file that somebody has removed or moved takes writes like any other, and no start finds them. The first write after this long asks
 * whether its file still has a name, and where: it costs a way to a thread and back.
 */
const nameLookPauseMs = 1000

const { files } = storageAddon
const { O_RDONLY, O_WRONLY, O_RDWR, O_CREAT, O_EXCL, O_DIRECT, O_NOFOLLOW } = fs.constants
const openFlags = { read: O_RDONLY, write: O_RDWR, create: O_WRONLY | O_CREAT | O_EXCL }

/** The result of a system call; throws what its -errno stands for. */
function checked(result: number | undefined, call: string, ...paths: string[]): number {
  // In a worker thread that is being ended the call is not made, and there is no number.
  if (result === undefined || result < 0) throw systemError(result ?? osConstants.errno.ECANCELED, call, ...paths)
  return result
}

class NodeFile implements DiskFile {
  readonly fd: number
  #closed = false

  private constructor(fd: number) {
    this.fd = fd
  }
  static async open(file: string, flags: number): Promise<NodeFile> {
    return new NodeFile(checked(await files.open(file, flags, fileMode), 'open', file))
  }
  async read(target: Uint8Array, position: number): Promise<number> {
    return checked(await files.read(this.fd, target, position), 'read')
  }
  async write(source: Uint8Array, position: number): Promise<number> {
    return checked(await files.write(this.fd, source, position), 'write')
  }
  async size(): Promise<number> {
    return checked(await files.size(this.fd), 'fstat')
  }
  async truncate(bytes: number): Promise<void> {
    checked(await files.ftruncate(this.fd, bytes), 'ftruncate')
  }
  allocate(bytes: number): Promise<boolean> {
    return this.#allocate(bytes, false)
  }
  allocateZeroed(bytes: number): Promise<boolean> {
    return this.#allocate(bytes, true)
  }
  async #allocate(bytes: number, zeroes: boolean): Promise<boolean> {
    const result = await files.fallocate(this.fd, bytes, zeroes)
    // EINVAL: of a file system that does not know the mode. EPERM: of a filter of system calls.
    const { EOPNOTSUPP, ENOSYS, EINVAL, EPERM } = osConstants.errno
    if ([EOPNOTSUPP, ENOSYS, EINVAL, EPERM].includes(-result)) return false
    checked(result, 'fallocate')
    return true
  }
  async dataSync(): Promise<void> {
    checked(await files.fdatasync(this.fd), 'fdatasync')
  }
  async sync(): Promise<void> {
    checked(await files.fsync(this.fd), 'fsync')
  }
  async uncache(): Promise<void> {
    await files.uncache(this.fd) // refused: the system frees those pages when it needs them
  }
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    checked(await files.close(this.fd), 'close')
  }
}

export const logWriterMethods = ['io_uring', 'aio', 'thread'] as const
export type LogWriterMethod = (typeof logWriterMethods)[number]

export interface NodeDiskOptions {
  /** Only this way of writing the log; otherwise $DQLITE_LOG_WRITER, otherwise the best that works. */
  readonly logWriter?: LogWriterMethod
  /** While it says so, a file for which there is no descriptor is waited for. Default: that is a failure. */
  readonly waitsForDescriptors?: () => boolean
  readonly onWarning?: (text: string) => void
}

type OpenFile = (file: string, flags: number) => Promise<NodeFile>

/** Where an open file is now. The kernel says it without asking a file system, so the loop waits for none. Undefined without /proc. */
function placeOf(fd: number): path.ParsedPath | undefined {
  try {
    return path.parse(fs.readlinkSync(`/proc/self/fd/${fd}`))
  } catch {
    return undefined
  }
}

/** Of an open segment, as logrotate leaves it. Not " (deleted)", which some file systems say of files that are there. */
const rotatedName = /^open-\d+[^\d ]/

/** The last one keeps its lock: a file without a name so often in a row is of a file system that counts none. */
const lockAttemptsMax = 20

interface WayOfWriting {
  readonly method: LogWriterMethod
  readonly isForced: boolean
  /** For opening files. */
  readonly flags: number
  /** A file system in user space may say of every file that it has no name. */
  readonly countsNames: boolean
}

class NodeAppendWriter implements AppendWriter {
  readonly #native: NativeLogWriter
  readonly #flags: number
  readonly #open: OpenFile
  #done: ((result: number) => void) | undefined
  readonly #countsNames: boolean
  /** Where the first file was made. */
  #directory: string | undefined
  #nextLookMs = -Infinity

  constructor({ method, isForced, flags, countsNames }: WayOfWriting, openFile: OpenFile) {
    this.#countsNames = countsNames
    this.#native = new storageAddon.LogWriter(method, isForced, (result) => this.#onDone(result))
    this.#flags = flags
    this.#open = openFile
  }

  get method(): string {
    return this.#native.method
  }

  /** Before anything else. Rejects if this way does not work here; the disk may take its time. */
  async tryOn({ fd }: NodeFile): Promise<void> {
    const refused = this.#native.write(fd, storageAddon.alignedBuffer(blockBytes), blockBytes, 0)
    const result = refused === 0 ? await new Promise<number>((resolve) => (this.#done = resolve)) : refused
    if (result === blockBytes) return
    const error = systemError(result < 0 ? result : osConstants.errno.EIO, 'write')
    // "No room" is the file system's answer, so the method has reached it: a node starts on a full disk (decision 13).
    if (!isNoRoom(error)) throw error
  }

  async create(file: string): Promise<DiskFile> {
    const created = await this.#open(file, this.#flags | O_CREAT | O_EXCL)
    this.#directory ??= placeOf(created.fd)?.dir
    return created
  }

  reopen(file: string): Promise<DiskFile> {
    return this.#open(file, this.#flags)
  }

  write(file: DiskFile, bytes: Buffer, length: number, position: number, done: (result: number) => void): void {
    const { fd } = file as NodeFile
    const refused = this.#native.write(fd, bytes, length, position)
    if (refused === 0) this.#done = this.#withLookIfDue(fd, done)
    else setImmediate(done, refused)
  }

  #withLookIfDue(fd: number, done: (result: number) => void): (result: number) => void {
    const nowMs = performance.now()
    if (nowMs < this.#nextLookMs) return done
    this.#nextLookMs = nowMs + nameLookPauseMs
    return (result) => void this.#isAstray(fd).then((isAstray) => done(isAstray ? -osConstants.errno.ENOENT : result))
  }

  async #isAstray(fd: number): Promise<boolean> {
    const place = placeOf(fd)
    if (place !== undefined && rotatedName.test(place.base)) return true
    const [before, now] = [this.#directory, place?.dir]
    if (before !== undefined && now !== undefined && now !== before && now !== fixedPath(before)) return true
    return this.#countsNames && (await files.links(fd)) === 0
  }

  #onDone(result: number): void {
    const done = this.#done
    this.#done = undefined
    done?.(result)
  }

  async close(): Promise<void> {
    this.#native.close()
  }
}

/** False: somebody else holds the lock, and did so for `lockPatienceMs`. The kernel tells nobody when a lock is given up. */
async function tryFlock(file: NodeFile): Promise<boolean> {
  for (let waitedMs = 0; ; waitedMs += lockRetryMs) {
    const error = storageAddon.flock(file.fd)
    if (error === 0) return true
    if (error !== osConstants.errno.EWOULDBLOCK) throw systemError(error, 'flock')
    if (waitedMs >= lockPatienceMs) return false
    await new Promise((resolve) => setTimeout(resolve, lockRetryMs))
  }
}

export class NodeDisk implements Disk {
  readonly #forced: LogWriterMethod | ''
  readonly #options: NodeDiskOptions
  readonly #descriptorWarning = new Seldom()

  constructor(options: NodeDiskOptions = {}) {
    this.#options = options
    const forced = options.logWriter ?? process.env['DQLITE_LOG_WRITER'] ?? ''
    if (forced !== '' && !logWriterMethods.some((method) => method === forced))
      throw new DqliteError(
        'BAD_OPTION',
        `option logWriter (or $DQLITE_LOG_WRITER) is ${forced}; it must be one of ${logWriterMethods.join(', ')}`,
      )
    this.#forced = forced as LogWriterMethod | ''
  }

  async createDirectory(dir: string): Promise<void> {
    await makeDirectories(dir)
  }

  /** A directory that is named like a temporary file is somebody else's: it would be taken for one, and cannot be deleted. */
  async list(dir: string): Promise<string[]> {
    const found = await fs.promises.readdir(dir, { withFileTypes: true })
    return found
      .filter((each) => !(each.isDirectory() && each.name.startsWith(temporaryPrefix)))
      .map(({ name }) => name)
  }

  async syncDirectory(dir: string): Promise<void> {
    const file = await this.open(dir, 'read')
    try {
      await file.sync()
    } finally {
      await file.close()
    }
  }

  async open(file: string, mode: 'read' | 'write' | 'create'): Promise<NodeFile> {
    return this.#openFile(file, openFlags[mode])
  }

  /** Clients may have used the descriptors up. Nothing has happened then, and the disk is well: to Raft it is a slow one. */
  readonly #openFile: OpenFile = async (file, flags) => {
    const { waitsForDescriptors, onWarning } = this.#options
    for (;;) {
      try {
        return await NodeFile.open(file, flags)
      } catch (error) {
        if (!isNoDescriptor(error) || waitsForDescriptors?.() !== true) throw error
      }
      if (this.#descriptorWarning.isDue(this.monotonicMs())) {
        onWarning?.(
          `no file descriptor is free for ${file}: this node waits for one; raise the limit (ulimit -n), or lower connectionsMax`,
        )
      }
      await new Promise((resolve) => setTimeout(resolve, descriptorRetryMs))
    }
  }

  async rename(from: string, to: string): Promise<void> {
    checked(await files.rename(from, to), 'rename', from, to)
  }

  async unlink(file: string): Promise<void> {
    checked(await files.unlink(file), 'unlink', file)
  }

  async freeBytes(dir: string): Promise<number> {
    const bytes = await files.freeBytes(dir)
    return bytes >= 0 ? bytes : Infinity
  }

  async isOwn(file: string): Promise<boolean> {
    const handle = await this.#openFile(file, openFlags.write | O_NOFOLLOW).catch(() => undefined)
    if (handle === undefined) return false
    const links = await files.links(handle.fd)
    await Promise.allSettled([handle.close()])
    return links === 1
  }

  async lock(file: string, attempt = 1): Promise<DiskLock | undefined> {
    let isNew = true
    let handle: NodeFile
    try {
      handle = await NodeFile.open(file, O_RDWR | O_CREAT | O_EXCL)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
      isNew = false
      handle = await NodeFile.open(file, O_RDWR | O_CREAT)
    }
    let isOurs = false
    try {
      if (!(await tryFlock(handle))) return undefined
      // Who held it may have removed it meanwhile, and the lock of a file without a name keeps nobody out.
      isOurs = attempt === lockAttemptsMax || (await promisify(fs.fstat)(handle.fd)).nlink > 0
    } finally {
      if (!isOurs) await handle.close()
    }
    return isOurs ? { isNew, release: () => handle.close() } : this.lock(file, attempt + 1)
  }

  async isLocked(file: string): Promise<boolean> {
    let handle: NodeFile
    try {
      handle = await this.open(file, 'read')
    } catch (error) {
      if (isMissing(error)) return false
      throw error
    }
    try {
      return !(await tryFlock(handle))
    } finally {
      await handle.close()
    }
  }

  lacksDescriptors(): boolean {
    try {
      fs.closeSync(fs.openSync('/dev/null', 'r'))
      return false
    } catch (error) {
      return isNoDescriptor(error) // a sandbox may lack that file, or forbid it
    }
  }

  otherWriter(dir: string): Promise<number | undefined> {
    return findOtherWriter(dir)
  }

  async appendWriter(dir: string): Promise<AppendWriter> {
    const probe = path.join(dir, 'tmp-probe')
    // Direct writes keep the log out of the page cache, and the asynchronous methods need them to be asynchronous.
    // Not every file system has them (disk-format §4.4).
    let failure: unknown
    for (const direct of [O_DIRECT, 0]) {
      const flags = O_WRONLY | direct
      let writer: AppendWriter | undefined
      try {
        const file = await NodeFile.open(probe, flags | O_CREAT | O_EXCL)
        try {
          writer = await this.#firstThatWrites(file, flags)
        } finally {
          await file.close()
        }
      } catch (error) {
        failure = error
      }
      // An open that fails with EINVAL leaves the file behind all the same.
      await this.unlink(probe).catch(async (error: unknown) => {
        if (isMissing(error)) return
        await writer?.close()
        throw error
      })
      if (writer !== undefined) return writer
    }
    if (!isNoRoom(failure)) throw failure
    // No room even for an empty file, so nothing can be tried here: what every file system takes, until the next start.
    return new NodeAppendWriter(
      { method: 'thread', isForced: true, flags: O_WRONLY, countsNames: false },
      this.#openFile,
    )
  }

  /** Decision 6. Rejects with what was wrong with the last method. */
  async #firstThatWrites(probe: NodeFile, flags: number): Promise<AppendWriter> {
    const countsNames = (await files.links(probe.fd)) > 0
    const honoursDsync = (await files.honoursDsync(probe.fd)) === 1
    const methods: LogWriterMethod[] = this.#forced === '' ? ['io_uring', 'thread'] : [this.#forced]
    let failure: unknown
    for (const method of methods) {
      let writer: NodeAppendWriter | undefined
      try {
        if (method !== 'thread' && !honoursDsync) throw new Error(`${method} is not supported on this file system`)
        writer = new NodeAppendWriter({ method, isForced: this.#forced !== '', flags, countsNames }, this.#openFile)
        await writer.tryOn(probe)
        return writer
      } catch (error) {
        await writer?.close()
        failure = error
        // A file system that does not know a way says other things. The next way may work, on a disk that is about to fail.
        if (systemErrorIn(error).code === 'EIO')
          this.#options.onWarning?.(
            `a trial write by ${method} has failed with EIO: look at the disk (dmesg, smartctl)`,
          )
      }
    }
    throw failure
  }

  alignedBuffer(bytes: number): Buffer {
    return storageAddon.alignedBuffer(bytes)
  }

  monotonicMs(): number {
    return Number(process.hrtime.bigint() / 1_000_000n)
  }
}
