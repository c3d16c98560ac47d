/**
 * Files that root has left among those of a member's user, by a start, a recovery or a repair: root reads them all, and so sees
 * nothing wrong. And those that their own user may not write. Knows owners and modes; does not know as whom the member
 * runs, and changes nothing.
 */
import { constants, readdirSync, statSync } from 'node:fs'
import path from 'node:path'
import { appFiles } from '../codec/app-files.js'
import { lockFileName, parseFileName } from '../codec/data-directory.js'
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

/**
 * The directory, or one of the files that a node writes in place, as in a copy that was made read-only. By its mode, for whoever asks
 * may be another user; not one of root, who writes whatever the mode.
 */
export function writeProtectedIn(dir: string): string | undefined {
  const isWrittenInPlace = (name: string): boolean => {
    const kind = parseFileName(name)?.kind
    return name === lockFileName || kind === 'metadata' || kind === 'openSegment'
  }
  const files = readdirSync(dir).filter(isWrittenInPlace)
  return [dir, ...files.map((name) => path.join(dir, name))].find((each) => {
    const stats = statSync(each, { throwIfNoEntry: false })
    return stats !== undefined && stats.uid !== 0 && (stats.mode & constants.S_IWUSR) === 0
  })
}
