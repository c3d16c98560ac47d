/** Directories that go with their test. Does not know what is put there. */
import type { ExecutionContext } from 'ava'
import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'

/**
 * Not `rmSync`: the tests of a file share one loop. On a busy disk that holds it for seconds, in which the calls of the others
 * run out of time. Tried again for a process that was killed a moment ago, and still makes a file.
 */
export const removeDirectory = (dir: string): Promise<void> => rm(dir, { recursive: true, force: true, maxRetries: 3 })

/** Empty. It is removed after the teardowns that are registered later. */
export function temporaryDirectory(t: Pick<ExecutionContext, 'teardown'>): string {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-test-'))
  t.teardown(() => removeDirectory(dir))
  return dir
}

/** Limits of a node whose disk never gets full. In a directory that lies in memory, each start pays for every page of its reserve. */
export const smallReserve = { diskReserveBytes: 64 * 1024 } as const
