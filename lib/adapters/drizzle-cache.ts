/**
 * What a transaction or a batch has of Drizzle's cache. Knows that what they see is not committed, and that others may fill the
 * cache with the old rows until it is; does not know how they run, nor how often.
 */
import { entityKind } from 'drizzle-orm'
import { Cache, type MutationOption } from 'drizzle-orm/cache/core'
import { messageOf } from '../errors.js'

/** Gives nothing and keeps nothing; notes what is written. */
class Bypass extends Cache {
  static override readonly [entityKind]: string = 'DqliteCacheBypass'
  readonly written = new Set<string>()

  strategy(): 'explicit' {
    return 'explicit'
  }

  get(): Promise<undefined> {
    return Promise.resolve(undefined)
  }

  put(): Promise<void> {
    return Promise.resolve()
  }

  /** Drizzle's own queries give names. */
  onMutate({ tables }: MutationOption): Promise<void> {
    this.note(tables as string[])
    return Promise.resolve()
  }

  note(tables: readonly string[]): void {
    for (const table of tables) this.written.add(table)
  }
}

/** `cache` hears of the tables that `work` has written when it is over, however: its outcome may be unknown. */
export async function pastCache<T>(cache: Cache, work: (bypass: Bypass) => Promise<T>): Promise<T> {
  const bypass = new Bypass()
  try {
    return await work(bypass)
  } finally {
    if (bypass.written.size > 0) await invalidate(cache, [...bypass.written])
  }
}

/** Never rejects: that would pass for the failure of what is committed. */
async function invalidate(cache: Cache, tables: string[]): Promise<void> {
  try {
    await cache.onMutate({ tables })
  } catch (cause) {
    process.emitWarning(
      `the cache of Drizzle may keep old rows of ${tables.join(', ')}: ${messageOf(cause)}`,
      'DqliteWarning',
    )
  }
}
