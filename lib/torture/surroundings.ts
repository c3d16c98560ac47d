/**
 * What this machine lets us do to a process besides signals: a disk of its own that can be filled, and a clock of its own that is
 * wrong. Says why not where it cannot. Does not know what runs on them.
 */
import { execFile } from 'node:child_process'
import { open, rm, statfs, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { promisify } from 'node:util'
import { makeDirectories } from '../directories.js'
import { DqliteError } from '../errors.js'

const execute = promisify(execFile)
const clockSource = path.join(import.meta.dirname, '../../../native/torture/clock.c')
const diskBytes = 96 * 1024 * 1024
const fillBytes = 1024 * 1024
const hourMs = 3_600_000

/** What a program that was run and failed says. */
export const firstLine = (error: unknown): string => {
  const { stderr, message } = error as { readonly stderr?: string; readonly message: string }
  return (stderr?.trim() ?? '').split('\n')[0] || message.split('\n')[0]!
}

// ------------------------------------------------------------------------------------------------ disks

/** A file system in memory, so small that it can be filled. */
export class SmallDisk {
  readonly dir: string
  #isFull = false

  private constructor(dir: string) {
    this.dir = dir
  }

  /** Rejects with NOT_AUTHORIZED where mounting is not allowed. */
  static async mount(dir: string): Promise<SmallDisk> {
    await makeDirectories(dir)
    try {
      await execute('mount', ['-t', 'tmpfs', '-o', `size=${diskBytes},mode=0700`, 'dqlite-torture', dir])
    } catch (error) {
      throw new DqliteError('NOT_AUTHORIZED', `cannot mount a small disk: ${firstLine(error)}`, { cause: error })
    }
    return new SmallDisk(dir)
  }

  get isFull(): boolean {
    return this.#isFull
  }

  async freeBytes(): Promise<number> {
    const { bavail, bsize } = await statfs(this.dir)
    return bavail * bsize
  }

  /** Somebody else's file takes all the room that is left, and what becomes free while it is being written. */
  async fill(): Promise<void> {
    this.#isFull = true
    const file = await open(this.#filler, 'a')
    try {
      // What does not fit is written in part: only a disk without a free byte refuses.
      for (const bytes = Buffer.alloc(fillBytes); ;) await file.write(bytes)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error
    } finally {
      await file.close()
    }
  }

  async empty(): Promise<void> {
    await rm(this.#filler, { force: true })
    this.#isFull = false
  }

  async unmount(): Promise<void> {
    // Lazily: whoever still has a file open there keeps it until he closes it.
    await execute('umount', ['-l', this.dir])
  }

  get #filler(): string {
    return path.join(this.dir, 'somebody-elses-file')
  }
}

// ------------------------------------------------------------------------------------------------ clocks

/** Clocks of processes, through a library that is preloaded. */
export class WrongClocks {
  readonly #library: string
  readonly #dir: string

  private constructor(dir: string, library: string) {
    this.#dir = dir
    this.#library = library
  }

  /** Rejects with CANNOT_OPEN where nothing can be compiled, or processes do not look at what was. */
  static async compile(dir: string): Promise<WrongClocks> {
    const library = path.join(dir, 'clock.so')
    try {
      await execute('cc', ['-shared', '-fPIC', '-O2', '-o', library, clockSource, '-ldl'])
    } catch (error) {
      const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT'
      const why = isMissing ? 'there is no C compiler (cc); install gcc or clang' : firstLine(error)
      throw new DqliteError('CANNOT_OPEN', `cannot compile a clock: ${why}`, { cause: error })
    }
    const clocks = new WrongClocks(dir, library)
    const trial = await clocks.make('trial', 0)
    await trial.set(hourMs)
    const env = { ...process.env, ...trial.environment }
    const { stdout, stderr } = await execute(process.execPath, ['-p', 'Date.now()'], { env })
    // The dynamic linker goes on without what it cannot load, which is any path with a space or a colon in it.
    if (Number(stdout) < Date.now() + hourMs / 2)
      throw new DqliteError('CANNOT_OPEN', `cannot preload a clock: ${stderr.split('\n')[0] || 'it changes nothing'}`)
    return clocks
  }

  async make(name: string, ratePpm: number): Promise<WrongClock> {
    const file = path.join(this.#dir, `${name}.clock`)
    const bytes = Buffer.alloc(16)
    bytes.writeBigInt64LE(BigInt(ratePpm), 8)
    await writeFile(file, bytes)
    return new WrongClock(file, this.#library)
  }
}

export class WrongClock {
  readonly environment: Readonly<Record<string, string>>
  readonly #file: string

  constructor(file: string, library: string) {
    this.#file = file
    this.environment = { LD_PRELOAD: library, DQLITE_TORTURE_CLOCK: file }
  }

  /** Sets the time of day of the process, while it runs. */
  async set(offsetMs: number): Promise<void> {
    const bytes = Buffer.alloc(8)
    bytes.writeBigInt64LE(BigInt(offsetMs) * 1_000_000n)
    const file = await open(this.#file, 'r+')
    try {
      await file.write(bytes, 0, bytes.length, 0)
    } finally {
      await file.close()
    }
  }
}
