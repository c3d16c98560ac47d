/**
 * Copies of what a start cuts off an open segment: an interrupted write as a rule, but damage to an acknowledged one looks the
 * same (decision 26). For a person to look at: no node reads them, nor does C dqlite (disk-format §1). Does not know entries.
 */
import path from 'node:path'
import { corruptPrefix, setAsidePrefix } from '../codec/data-directory.js'
import { type Disk, diskFailed, writeNew } from './disk.js'

/** Of a longer one, the beginning is kept. */
const tailBytesMax = 8 * 1024 * 1024
/** Every power loss may leave one; beyond, the oldest is deleted. */
const tailFilesMax = 4
const tailName = new RegExp(`^${corruptPrefix}\\d+-open-\\d+-from-\\d+$`)

export interface Tail {
  /** Of the open segment. */
  readonly name: string
  readonly offset: number
  /** From there to the end of the file. */
  readonly bytes: Uint8Array
}

/** Without the zeros at its end. A failure is a warning: no start depends on a copy. */
export async function keepTail(
  { disk, dir, onWarning }: { readonly disk: Disk; readonly dir: string; readonly onWarning: (text: string) => void },
  { name, offset, bytes }: Tail,
): Promise<void> {
  const copy = `${setAsidePrefix(Date.now())}${name}-from-${offset}`
  let end = Math.min(bytes.byteLength, tailBytesMax)
  while (end > 0 && bytes[end - 1] === 0) end--
  try {
    const newestFirst = (await disk.list(dir))
      .filter((each) => tailName.test(each))
      .sort()
      .reverse()
    for (const old of newestFirst.slice(tailFilesMax - 1)) await disk.unlink(path.join(dir, old))
    await writeNew(disk, dir, copy, [bytes.subarray(0, end)])
    onWarning(`${end} bytes that were cut off ${name} are kept as ${copy}`)
  } catch (cause) {
    onWarning(diskFailed(`keep what was cut off ${name}`, cause).message)
  }
}
