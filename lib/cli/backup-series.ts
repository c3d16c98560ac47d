/**
 * `dqlite backup --keep`: the backups of one database in one directory. Knows their names, and which of them may go. Does not know
 * how one is made, nor when: that is for cron or a timer.
 *
 *   DATABASE-20260131T235959.123Z.db   and .db.sha256; while it is written .db.partial and .db.partial.sha256
 *   DATABASE-of-cluster-0123abcd       empty: whose backups these are (decision 36)
 *
 * A run removes only what is named before its own backup. So runs that overlap need no lock, and the newest stays whatever they do.
 */
import { rm, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { DqliteError } from '../errors.js'
import { filesNamed } from './backup-leftovers.js'

const afterDatabase = /^-\d{8}T\d{6}\.\d{3}Z\.db(|\.sha256|\.partial|\.partial\.sha256)$/

const markInfix = '-of-cluster-'

export class BackupSeries {
  readonly #dir: string
  readonly #database: string

  constructor(dir: string, database: string) {
    if (database.includes('/'))
      throw new DqliteError(
        'BAD_PARAMETER',
        `--keep names files after the database, and ${database} cannot be part of a name`,
      )
    if (dir === '') throw new DqliteError('BAD_PARAMETER', '--keep needs the name of a directory')
    this.#dir = dir
    this.#database = database
  }

  /** Names are in the order of their times. */
  fileAt(time: Date): string {
    return path.join(this.#dir, `${this.#database}-${time.toISOString().replaceAll(/[-:]/g, '')}.db`)
  }

  /** Neither a backup nor the checksum of one. */
  async unfinished(): Promise<string[]> {
    const files = await this.#files()
    const backups = new Set(files.filter((file) => file.endsWith('.db')))
    return files.filter((file) => !backups.has(file.replace(/\.sha256$/, '')))
  }

  /** The first cluster that comes has the series. Gives the file which says so, if that was another one. */
  async claim(cluster: string): Promise<string | undefined> {
    const start = this.#database + markInfix
    const own = path.join(this.#dir, start + cluster)
    const marks = await filesNamed(this.#dir, start, /^[0-9a-f]{8}$/)
    if (marks.length > 0) return marks.find((mark) => mark !== own)
    await writeFile(own, '', { flag: 'wx', mode: 0o600 }).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'EEXIST') throw error // or a run beside this one was quicker
    })
    return undefined
  }

  /** Leaves `keep` backups up to `made`, which is on the disk. Gives those that went, and those that stay for being later. */
  async prune(made: string, keep: number): Promise<{ readonly removed: string[]; readonly later: string[] }> {
    const backups = (await this.#files()).filter((file) => file.endsWith('.db'))
    const earlier = backups.filter((file) => file < made)
    const removed = earlier.slice(0, Math.max(0, earlier.length - (keep - 1)))
    for (const file of removed) for (const each of [`${file}.sha256`, file]) await rm(each, { force: true })
    return { removed, later: backups.filter((file) => file > made) }
  }

  /** The oldest first. */
  #files(): Promise<string[]> {
    return filesNamed(this.#dir, this.#database, afterDatabase)
  }
}
