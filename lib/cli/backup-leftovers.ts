/**
 * What a backup leaves that is killed. Knows when an unfinished file is nobody's any more; does not know what such files are called.
 */
import { lstat, readdir, rm } from 'node:fs/promises'
import path from 'node:path'

/** What is unfinished and was not written to for so long is of a run that was killed. One that lives after all fails, and harms nothing. */
const abandonedAfterMs = 3_600_000

/** The plain files whose names are `start` and then what matches `rest`, sorted. */
export async function filesNamed(dir: string, start: string, rest: RegExp): Promise<string[]> {
  const entries = await readdir(dir, { withFileTypes: true })
  return entries
    .filter((each) => each.isFile() && each.name.startsWith(start) && rest.test(each.name.slice(start.length)))
    .map(({ name }) => path.join(dir, name))
    .sort()
}

/** Before a backup, which may need the room. */
export async function removeAbandoned(unfinished: readonly string[]): Promise<void> {
  for (const file of unfinished) {
    const found = await lstat(file).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error // or another run was quicker
    })
    // The clock may have gone back since.
    if (found !== undefined && Math.abs(Date.now() - found.mtimeMs) > abandonedAfterMs) await rm(file, { force: true })
  }
}
