/**
 * Makes a directory with its parents, so that a power loss takes none of their names. Node's own recursive mkdir (20.20)
 * never ends, at full speed, where a file system refuses a new name without a reason, as /proc does: it takes ENOENT for a
 * missing parent. Syncs open files and directories. Knows nothing of what goes in.
 */
import { existsSync, fdatasync, fsync, realpathSync, statSync } from 'node:fs'
import { mkdir, open, type FileHandle } from 'node:fs/promises'
import path from 'node:path'
import { promisify } from 'node:util'

// Not the handle's own methods: Yarn's Plug'n'Play puts its handles in the place of Node's, and theirs throw.
export const sync = (handle: FileHandle): Promise<void> => promisify(fsync)(handle.fd)
export const dataSync = (handle: FileHandle): Promise<void> => promisify(fdatasync)(handle.fd)

export interface DirectoryCalls {
  readonly exists: (dir: string) => boolean
  readonly make: (dir: string) => Promise<void>
  /** The name of a directory is durable when its parent is synced. */
  readonly syncName: (dir: string) => Promise<void>
}

const codeOf = (error: unknown): string | undefined => (error as NodeJS.ErrnoException).code

const operatingSystem: DirectoryCalls = {
  exists: existsSync,
  // For their owner alone: databases are nobody else's business.
  make: (dir) => mkdir(dir, { mode: 0o700 }),
  syncName: async (dir) => {
    // Not `path.dirname`: the directory may be reached through a link.
    const parent = await open(`${dir}/..`).catch((error: unknown) => {
      // Not ours to read. Whoever uses the directory syncs it, and file systems with a journal write its name before that.
      if (codeOf(error) === 'EACCES') return undefined
      throw error
    })
    try {
      if (parent !== undefined) await sync(parent)
    } catch (error) {
      // A file system that is only read, or has no disk, does not know the call.
      if (codeOf(error) !== 'EINVAL') throw error
    } finally {
      await parent?.close()
    }
  },
}

/**
 * Where `dir` is now, or will be made. Files are named anew all the time, while the application may change its working directory, and
 * a deployment a link: the log would go on in another directory, and neither be whole.
 */
export function fixedPath(dir: string): string {
  const absolute = path.resolve(dir)
  const parent = path.dirname(absolute)
  if (parent === absolute) return absolute
  if (!existsSync(absolute)) return path.join(fixedPath(parent), path.basename(absolute))
  try {
    const real = realpathSync.native(absolute)
    const [meant, found] = [statSync(absolute), statSync(real)]
    if (meant.dev === found.dev && meant.ino === found.ino) return real
  } catch {
    // As where it is another one: a link like /proc/1/root may lead to what has no other name for us.
  }
  return absolute
}

/** The first directory that had to be made, if any. Rejects with the system's error if `dir` is no directory in the end. */
export async function makeDirectories(dir: string, calls = operatingSystem): Promise<string | undefined> {
  const missing: string[] = []
  let last = path.resolve(dir)
  for (; !calls.exists(last); last = path.dirname(last)) missing.unshift(last)
  // Each is synced before the next is made: of those that exist only the last may have lost its maker before that.
  await calls.syncName(last)
  for (const each of missing) {
    await calls.make(each).catch((error: unknown) => {
      // Somebody else makes it at this moment, or its name leads nowhere; then the next line says so.
      if (codeOf(error) !== 'EEXIST') throw error
    })
    await calls.syncName(each)
  }
  return missing[0]
}
