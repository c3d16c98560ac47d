/**
 * Of which cluster the log in a data directory is (decision 36): the name of an empty file of ours, as in member-mark.ts. There need
 * be none, and a wrong one shuts a member out. Does not know who is refused for it.
 */
import path from 'node:path'
import { clusterMarkName, clusterName } from '../codec/data-directory.js'
import { DqliteError } from '../errors.js'
import type { ClusterId } from '../raft/types.js'
import { type Disk, diskFailed, tidy } from './disk.js'

export const ofSeveralClusters = (dir: string, clusters: readonly ClusterId[]): string =>
  `${dir} has the marks of several clusters (${clusters.map(clusterMarkName).join(', ')}): one directory was copied into another, and a log ` +
  'that runs in the wrong cluster loses data. Copy the one that is meant into an empty directory instead'

export class ClusterMark {
  readonly #disk: Disk
  readonly #dir: string
  readonly #onWarning: (text: string) => void
  #id: ClusterId | undefined
  #writing: Promise<void> = Promise.resolve()

  /** Marks without a log have outlived it, and go. Throws BAD_OPTION for several beside one. */
  static async open(
    disk: Disk,
    dir: string,
    found: { readonly clusters: readonly ClusterId[]; readonly hasLog: boolean },
    onWarning: (text: string) => void,
  ): Promise<ClusterMark> {
    const { clusters, hasLog } = found
    if (hasLog && clusters.length > 1) throw new DqliteError('BAD_OPTION', ofSeveralClusters(dir, clusters))
    if (hasLog || clusters.length === 0) return new ClusterMark(disk, dir, clusters[0], onWarning)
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

  /** As it is shown. */
  get name(): string | undefined {
    return this.#id === undefined ? undefined : clusterName(this.#id)
  }

  /** Unless it has one. It counts at once; a file that cannot be made is a warning, and the next start has none. Never rejects. */
  adopt(id: ClusterId): Promise<void> {
    if (this.#id !== undefined) return this.#writing
    this.#id = id
    return (this.#writing = tidy(`write ${this.#fileOf(id)}`, this.#write(id), this.#onWarning))
  }

  /** Of a new cluster. Rejects with DISK_FAILED: nobody could give it back to a founder. */
  async found(id: ClusterId): Promise<void> {
    await this.#write(id).catch((cause: unknown) => {
      throw diskFailed(`write ${this.#fileOf(id)}`, cause)
    })
    this.#id = id
  }

  #fileOf(id: ClusterId): string {
    return path.join(this.#dir, clusterMarkName(id))
  }

  async #write(id: ClusterId): Promise<void> {
    await (await this.#disk.open(this.#fileOf(id), 'create')).close()
    await this.#disk.syncDirectory(this.#dir)
  }

  close(): Promise<void> {
    return this.#writing
  }
}
