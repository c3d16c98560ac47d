/**
 * Takes what a Ready wants stored to the disk, in the order that Raft's safety rests on (dissertation §3.8): term and vote, a
 * snapshot, a truncation, entries, and only then the messages that promise them. Entries alone do not wait for those before them to
 * be durable; everything else waits for what is before it and holds what is after. Does not know what a failure means for the node.
 */
import type { Entry, EntryId, Envelope, Ready, SnapshotDescription } from '../raft/types.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { ReceivedSnapshot } from '../storage/snapshot-store.js'

export interface PersisterOptions {
  readonly directory: OpenedDirectory
  readonly takeReceived: (snapshot: SnapshotDescription) => ReceivedSnapshot
  readonly install: (received: ReceivedSnapshot) => Promise<void>
  readonly send: (messages: readonly Envelope[]) => void
  readonly isRunning: () => boolean
  readonly hasFailed: () => boolean
  readonly onAppended: (entries: readonly Entry[], durationMs: number) => void
  readonly onAppendFailed: (entries: readonly Entry[], error: unknown) => void
  /** Of anything but entries. */
  readonly onFailure: (error: unknown) => void
}

export class Persister {
  readonly #options: PersisterOptions
  #tail: Promise<void> = Promise.resolve()
  #waiting = 0
  #unsavedVotes = 0
  #isBroken = false
  #unnotedLoss: EntryId | undefined

  constructor(options: PersisterOptions) {
    this.#options = options
  }

  /** Everything that was asked for is done, but for entries: those are with the log, whose `close` waits. */
  get settled(): Promise<void> {
    return this.#tail
  }

  /** Term or vote of an earlier Ready are not durable yet. */
  get isSavingVote(): boolean {
    return this.#unsavedVotes > 0
  }

  /** Behind what was asked for. `work` must not reject. */
  after(work: () => Promise<void>): void {
    this.#tail = this.#tail.then(work)
  }

  /**
   * Of entries, of which the directory says nothing yet. It is written with the next thing that is, and no sooner: files that are
   * brought back until then count as before, and an only voter would wait for a leader for ever.
   */
  noteLoss(bound: EntryId): void {
    this.#unnotedLoss = bound
  }

  persist({ vote, snapshot, truncateAfter, entries, messagesAfterPersist }: Ready): void {
    const areEntriesAll = vote === undefined && snapshot === undefined && truncateAfter === undefined
    const writesNothing = areEntriesAll && entries.length === 0
    // As at each heartbeat, for as long as a disk stands still or a snapshot waits for room.
    if (writesNothing && messagesAfterPersist.length === 0) return
    const loss = writesNothing ? undefined : this.#unnotedLoss
    if (areEntriesAll && loss === undefined && this.#waiting === 0) return this.#append(entries, messagesAfterPersist)
    if (loss !== undefined) this.#unnotedLoss = undefined
    const { directory, takeReceived, install, hasFailed, onFailure } = this.#options
    const received = snapshot === undefined ? undefined : takeReceived(snapshot)
    this.#waiting += 1
    if (vote !== undefined) this.#unsavedVotes += 1
    this.#tail = this.#tail
      .then(async () => {
        const { metadata, log } = directory
        if (hasFailed() || this.#isBroken) {
          await received?.discard()
          return
        }
        // A new term takes away the vote that has shown the loss. But a bound above the stored term would tell of a lost vote.
        const isLossFirst = loss !== undefined && loss.term <= directory.restored.term
        if (isLossFirst) await directory.noteForgotten(loss)
        if (vote !== undefined) await metadata.save(vote)
        if (loss !== undefined && !isLossFirst) await directory.noteForgotten(loss)
        if (received !== undefined) await install(received)
        if (truncateAfter !== undefined) await log.truncateAfter(truncateAfter)
        this.#append(entries, messagesAfterPersist)
      })
      .catch((error: unknown) => {
        // Also while we stop (a full disk is not waited for then): entries must not overtake the term they belong to.
        this.#isBroken = true
        onFailure(error)
      })
      .finally(() => {
        this.#waiting -= 1
        if (vote !== undefined) this.#unsavedVotes -= 1
      })
  }

  /** The store keeps the order of calls and merges those that arrive while a write runs. */
  #append(entries: readonly Entry[], messages: readonly Envelope[]): void {
    const { send, isRunning, onAppended, onAppendFailed } = this.#options
    if (entries.length === 0) return send(messages)
    const startMs = performance.now()
    this.#options.directory.log.append(entries).then(
      () => {
        onAppended(entries, performance.now() - startMs)
        // A node that has failed meanwhile acknowledges nothing, not even what its disk has got.
        if (isRunning()) send(messages)
      },
      (error: unknown) => onAppendFailed(entries, error),
    )
  }
}
