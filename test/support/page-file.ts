import { readdirSync, readlinkSync, realpathSync } from 'node:fs'
import path from 'node:path'

/** The only way to a file without a name. */
export function pageFileOf(dir: string): string | undefined {
  // The kernel names it without the links that lead to `dir`.
  const start = path.join(realpathSync(dir), 'tmp-pages-')
  const isIt = (link: string): boolean => {
    try {
      return readlinkSync(link).startsWith(start)
    } catch {
      return false // closed meanwhile
    }
  }
  return readdirSync('/proc/self/fd')
    .map((name) => `/proc/self/fd/${name}`)
    .find(isIt)
}
