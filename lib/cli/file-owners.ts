/**
 * Files that root has left among those of a member's user, by a start, a recovery or a repair: root reads them all, and so sees
 * nothing wrong. And those that their own user may not write. Knows owners and modes; does not know as whom the member
 * runs, and changes nothing.
 */
import { constants, readdirSync, statSync } from 'node:fs'
import path from 'node:path'
import { appFiles } from '../codec/app-files.js'
import { lockFileName, parseFileName } from '../codec/data-directory.js'
import { examineDirectory } from '../storage/examine.js'
import { tell } from './output.js'

export function warnOfRootsFiles(dir: string): void {
  const files = readdirSync(dir)
    .filter((name) => name === lockFileName || appFiles.includes(name) || parseFileName(name) !== undefined)
    // Beside a running node they come and go.
    .map((name) => ({ name, uid: statSync(path.join(dir, name), { throwIfNoEntry: false })?.uid }))
  const roots = files.find(({ uid }) => uid === 0)
  const user = files.find(({ uid }) => uid !== undefined && uid !== 0)?.uid
  if (roots !== undefined && user !== undefined)
    tell(
      `warning: ${roots.name} in ${dir} belongs to root, and other files to user ${user}: ` +
        `before a node of that user starts there, give them all to it (chown -R ${user})`,
    )
}

/** By its mode, for whoever asks may be another user; not one of root, who writes whatever the mode. */
function isWriteProtected(file: string): boolean {
  const stats = statSync(file, { throwIfNoEntry: false })
  return stats !== undefined && stats.uid !== 0 && (stats.mode & constants.S_IWUSR) === 0
}

/**
 * The directory, or one of the files that a start writes in place, as in a copy that was made read-only. An open segment without
 * entries is deleted, and the older file of term and vote is replaced when its turn comes.
 */
export async function writeProtectedIn(dir: string): Promise<string | undefined> {
  if (isWriteProtected(dir)) return dir
  const mayBeWritten = (name: string): boolean => {
    const kind = parseFileName(name)?.kind
    return name === lockFileName || kind === 'metadata' || kind === 'openSegment'
  }
  const names = readdirSync(dir).filter((name) => mayBeWritten(name) && isWriteProtected(path.join(dir, name)))
  // As a rule the directory need not be read again.
  if (names.length === 0) return undefined
  const { metadata, segments } = await examineDirectory({ dir })
  const newest = Math.max(...metadata.map(({ version }) => version ?? 0))
  const written = [
    ...metadata.filter(({ version }) => version === newest),
    ...segments.filter(({ kind, entries }) => kind === 'open' && entries > 0),
  ]
  const name = names.find((each) => each === lockFileName || written.some(({ file }) => file === each))
  return name === undefined ? undefined : path.join(dir, name)
}
