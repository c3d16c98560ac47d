/**
 * When a member that a recovery has left out counts as added again. A log that is fetched again, or cut back, passes configurations
 * from before the recovery, which name such members too: only one behind an entry of the present epoch is later. Our own further
 * recovery lets its members in itself. Does not know how they are noted, nor how they are kept out.
 */
import { epochOf, type ServerId } from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'
import { endsWithRecovery, lastLedTerm } from './ownership.js'
import type { RaftDriver } from './raft-driver.js'

export class Fence {
  readonly #leftOut: OpenedDirectory['leftOut']
  readonly #driver: RaftDriver

  /** Before the directory releases its entries. */
  constructor({ leftOut, restored }: OpenedDirectory, driver: RaftDriver) {
    this.#leftOut = leftOut
    this.#driver = driver
    // A further recovery by C dqlite, which begins no epoch, and leaves who was left out as it is.
    if (endsWithRecovery(restored) && epochOf(lastLedTerm(restored)) === epochOf(restored.term))
      leftOut.admit(driver.configuration().servers)
  }

  /** Why nobody may listen to that one; undefined: it is not left out. */
  whyNot(id: ServerId): string | undefined {
    // No event tells that a configuration which came earlier counts now.
    if (this.#leftOut.whyNot(id) !== undefined) this.admitMembers()
    return this.#leftOut.whyNot(id)
  }

  admitMembers(): void {
    const driver = this.#driver
    if (epochOf(driver.report.lastPersistedTerm) === epochOf(driver.report.status.term))
      this.#leftOut.admit(driver.configuration().servers)
  }
}
