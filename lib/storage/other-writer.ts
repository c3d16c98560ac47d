/**
 * Finds a node that runs in a directory without its lock, as C dqlite before 1.16.5 does: by the open segments that it
 * has open. Knows /proc, and sees only the processes that this one may look into. Does not know what a file holds.
 */
import fs from 'node:fs/promises'
import path from 'node:path'
import { parseFileName } from '../codec/data-directory.js'

/** Of each process, and of all; further ones are not looked at, so that a large server delays a start by a second or two at most. */
const processDescriptorsMax = 4096
const descriptorsMax = 50_000

const isOpenSegment = (file: string): boolean => parseFileName(path.basename(file))?.kind === 'openSegment'

/** The id of another process that has an open segment of `dir` open for writing. Never rejects. */
export async function findOtherWriter(dir: string): Promise<number | undefined> {
  const names = (await namesIn(dir)).filter(isOpenSegment)
  if (names.length === 0) return undefined
  const segments = await Promise.all(names.map((name) => identityOf(path.join(dir, name)).catch(() => undefined)))
  const writesSegment = async (link: string): Promise<boolean> => {
    // The name first: only reading the link never waits for a file system, which may be one that hangs.
    if (!isOpenSegment(await fs.readlink(link))) return false
    // A link's mode says how the file was opened: a backup only reads. In a container the file has another path.
    return ((await fs.lstat(link)).mode & fs.constants.S_IWUSR) !== 0 && segments.includes(await identityOf(link))
  }
  let left = descriptorsMax
  for (const pid of (await namesIn('/proc')).map(Number)) {
    if (Number.isNaN(pid) || pid === process.pid) continue
    const descriptors = (await namesIn(`/proc/${pid}/fd`)).filter((fd) => Number(fd) < processDescriptorsMax)
    const answers = await Promise.all(
      descriptors.map((fd) => writesSegment(`/proc/${pid}/fd/${fd}`).catch(() => false)),
    )
    if (answers.includes(true)) return pid
    left -= 1 + descriptors.length
    if (left <= 0) break
  }
  return undefined
}

const namesIn = (dir: string): Promise<string[]> => fs.readdir(dir).catch(() => [])

async function identityOf(file: string): Promise<string> {
  const { dev, ino } = await fs.stat(file, { bigint: true })
  return `${dev} ${ino}`
}
