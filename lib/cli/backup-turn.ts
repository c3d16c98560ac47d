/**
 * Backups into one directory give their files their names one after the other. Does not know what is renamed.
 */
import { open } from 'node:fs/promises'
import { constants } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { storageAddon } from '../storage/addon-storage.js'

/** A turn is a few calls and a sync. Who has the lock for longer is no backup: it may be `flock DIRECTORY dqlite backup …`. */
const waitMsMax = 2000
/** The kernel tells nobody when a lock is given up. */
const retryMs = 10

/** Without its turn after `waitMsMax`, and where directories cannot be locked: a backup matters more. */
export async function inTurn(directory: string, work: () => Promise<void>): Promise<void> {
  await using handle = await open(directory, 'r').catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'EACCES') throw error
    return undefined // it may be written, and not read
  })
  const isTaken = (): boolean => handle !== undefined && storageAddon.flock(handle.fd) === constants.errno.EWOULDBLOCK
  for (let waitedMs = 0; isTaken() && waitedMs < waitMsMax; waitedMs += retryMs) await sleep(retryMs)
  await work()
}
