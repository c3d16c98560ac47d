/**
 * Of which cluster the log in a data directory is (decision 36): the name of an empty file of ours, as in member-mark.ts. No mark is
 * always right, and a wrong one would shut a member out: so in doubt there is none. Does not know who is refused for it.
 */
import path from 'node:path'
import { clusterMarkName } from '../codec/data-directory.js'
import type { ClusterId } from '../raft/types.js'
import { type Disk, diskFailed, tidy } from './disk.js'

export class ClusterMark {
  readonly #disk: Disk
  readonly #dir: string
  readonly #onWarning: (text: string) => void
  #id: ClusterId | undefined
  #writing: Promise<void> = Promise.resolve()

  /** Marks without a log have outlived it; several are there where one directory was copied into another. Those go. */
  static async open(
    disk: Disk,
    dir: string,
    found: { readonly clusters: readonly ClusterId[]; readonly hasLog: boolean },
    onWarning: (text: string) => void,
  ): Promise<ClusterMark> {
    const { clusters, hasLog } = found
    if (clusters.length <= (hasLog ? 1 : 0)) return new ClusterMark(disk, dir, clusters[0], onWarning)
    try {
      for (const id of clusters) await disk.unlink(path.join(dir, clusterMarkName(id)))
      await disk.syncDirectory(dir)
    } catch (cause) {
      throw diskFailed(`remove the mark of a cluster in ${dir}`, cause)
    }
    return new ClusterMark(disk, dir, undefined, onWarning)
  }

  private constructor(disk: Disk, dir: string, id: ClusterId | undefined, onWarning: (text: string) => void) {
    this.#disk = disk
    this.#dir = dir
    this.#id = id
    this.#onWarning = onWarning
  }

  get id(): ClusterId | undefined {
    return this.#id
  }

  /** Unless it has one. It counts at once; a file that cannot be made is a warning, and the next start has none. Never rejects. */
  adopt(id: ClusterId): Promise<void> {
    if (this.#id !== undefined) return this.#writing
    this.#id = id
    const file = path.join(this.#dir, clusterMarkName(id))
    return (this.#writing = tidy(`write ${file}`, this.#write(file), this.#onWarning))
  }

  async #write(file: string): Promise<void> {
    await (await this.#disk.open(file, 'create')).close()
    await this.#disk.syncDirectory(this.#dir)
  }

  close(): Promise<void> {
    return this.#writing
  }
}
