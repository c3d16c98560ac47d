import { readdirSync, readlinkSync } from 'node:fs'
import path from 'node:path'

/** The only way to a file without a name. */
export function pageFileOf(dir: string): string | undefined {
  const isIt = (link: string): boolean => {
    try {
      return readlinkSync(link).startsWith(path.join(dir, 'tmp-pages-'))
    } catch {
      return false // closed meanwhile
    }
  }
  return readdirSync('/proc/self/fd')
    .map((name) => `/proc/self/fd/${name}`)
    .find(isIt)
}
