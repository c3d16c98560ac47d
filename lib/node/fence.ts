/**
 * When a member that a recovery has left out counts as added again. A log that is fetched again, or cut back, passes configurations
 * from before the recovery, which name such members too: only one that is in force behind an entry of a leader of this life is later.
 * Does not know how they are noted, nor how they are kept out.
 */
import type { ServerId, Term } from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { NodeEvent, RaftDriver } from './raft-driver.js'

export class Fence {
  readonly #leftOut: OpenedDirectory['leftOut']
  readonly #driver: RaftDriver
  /** Of the first leader since the start. */
  #ledTerm: Term | undefined

  constructor(leftOut: OpenedDirectory['leftOut'], driver: RaftDriver) {
    this.#leftOut = leftOut
    this.#driver = driver
    if (!driver.status.isCatchingUp) leftOut.admit(driver.configuration().servers)
  }

  notice(event: NodeEvent): void {
    if (event.type === 'leader' && event.leader !== undefined) this.#ledTerm ??= event.term
    if (event.type === 'configuration') this.#admitMembers()
  }

  /** Why nobody may listen to that one; undefined: it is not left out. */
  whyNot(id: ServerId): string | undefined {
    // No event tells that a configuration which came earlier counts now.
    if (this.#leftOut.whyNot(id) !== undefined) this.#admitMembers()
    return this.#leftOut.whyNot(id)
  }

  #admitMembers(): void {
    const driver = this.#driver
    if (driver.lastPersistedTerm >= (this.#ledTerm ?? driver.status.term))
      this.#leftOut.admit(driver.configuration().servers)
  }
}
