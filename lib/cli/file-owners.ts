/**
 * Files that root has left among those of a member's user, by a start, a recovery or a repair: root reads them all, and so sees
 * nothing wrong. Knows owners; does not know as whom the member runs, and changes nothing.
 */
import { readdirSync, statSync } from 'node:fs'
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
