/**
 * To which cluster a member belongs, and whom it does not listen to for that (decision 36). Its founder has drawn the id, and the
 * others have it from a leader. Does not know how it is kept, nor how it travels.
 */
import { clusterName } from '../codec/data-directory.js'
import type { ClusterId, Message, ServerId } from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { RaftDriver } from './raft-driver.js'

export class Allegiance {
  readonly #mark: OpenedDirectory['cluster']
  readonly #driver: RaftDriver

  constructor({ cluster }: OpenedDirectory, driver: RaftDriver) {
    this.#mark = cluster
    this.#driver = driver
  }

  /** When Raft has had a message of this peer. */
  onHeard(id: ServerId, address: string, message: Message, theirs: ClusterId | undefined): void {
    if (theirs === undefined || theirs === this.#mark.id) return
    if (this.#mark.id === undefined) this.#learn(id, address, theirs)
    // Raft would not mind one of an earlier term, who never hears of ours.
    else if (message.type === 'appendEntries') this.#driver.onClaimed()
  }

  /** Who merely asks for a vote may be anybody. */
  #learn(id: ServerId, address: string, theirs: ClusterId): void {
    const leader = this.#driver.leader()
    if (leader?.id !== id || leader.address !== address) return
    // Raft names a leader before it has compared the logs.
    const { term, lastIndex, lastTerm } = this.#driver.report.status
    if (lastIndex === 0 || lastTerm === term) void this.#mark.adopt(theirs)
  }

  /** Why nobody may listen to a peer that has announced this; undefined: nothing speaks against it. */
  whyNot(theirs: ClusterId | undefined): string | undefined {
    const own = this.#mark.id
    if (theirs === undefined || own === undefined || theirs === own) return undefined
    // An only voter follows nobody. It must hear another leader: then it has founded by mistake, and stops (OTHER_CLUSTER).
    if (this.#driver.decidesAlone) return undefined
    return (
      `it is of cluster ${clusterName(theirs)}, and this member of ${clusterName(own)}: one was founded anew while members of the other ` +
      'survived, or an address or a directory is wrong. Keep the directories of both until you know which has your data'
    )
  }
}
