/**
 * What a follower takes of its leader's entries while room is short, and the rest that it keeps for later (decision 43). To Raft
 * that is a shorter message, and a late one. Does not know how room is measured or made.
 */
import type { Raft } from '../raft/raft.js'
import type { AppendEntries, RaftEvent, ServerId } from '../raft/types.js'
import type { SnapshotKeeper } from './snapshot-keeper.js'

export interface IntakeOptions {
  readonly raft: Pick<Raft, 'term' | 'lastIndex' | 'lastApplied' | 'unappliedBytes'>
  readonly snapshots: Pick<SnapshotKeeper, 'admits' | 'isAwaited'>
  readonly step: (event: RaftEvent) => void
}

export class Intake {
  readonly #options: IntakeOptions
  /** Only the last message that was cut short: those behind it are refused, and sent again. */
  #kept: { readonly from: ServerId; readonly address: string; readonly message: AppendEntries } | undefined

  constructor(options: IntakeOptions) {
    this.#options = options
  }

  receive(from: ServerId, address: string, message: AppendEntries, isKept = false): void {
    const admitted = this.#admitted(message)
    if (admitted !== message) this.#kept = { from, address, message }
    this.#options.step({ type: 'receive', from, address, message: admitted, isKept })
  }

  /** The leader would find out only by its next heartbeat, and every commit might wait for that. */
  onRoomMade(): void {
    if (this.#kept === undefined) return
    const { from, address, message } = this.#kept
    this.#kept = undefined
    // Or room would be made for it in vain.
    if (message.term === this.#options.raft.term) this.receive(from, address, message, true)
  }

  /** Room may come without a snapshot, too. */
  onTick(): void {
    if (!this.#options.snapshots.isAwaited) this.#kept = undefined
  }

  #admitted(message: AppendEntries): AppendEntries {
    const { raft, snapshots } = this.#options
    const { lastIndex, lastApplied, unappliedBytes } = raft
    const { prev, entries, commitIndex } = message
    if (prev.index > lastIndex) return message
    for (let at = lastIndex - prev.index, bytes = 0; at < entries.length; at++) {
      const { byteLength } = entries[at]!
      // To commit the others the leader may need this one (dissertation §3.6.2).
      const isApplying = Math.min(commitIndex, prev.index + at) > lastApplied
      if (!snapshots.admits(bytes + byteLength, isApplying ? unappliedBytes + bytes : 0))
        return { ...message, entries: entries.slice(0, at) }
      bytes += byteLength
    }
    return message
  }
}
