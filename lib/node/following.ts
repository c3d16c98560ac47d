/**
 * Reads while another member leads (dissertation §6.4, decision 29): when this one may answer queries, and who waits until it
 * has applied what the leader had. Knows Raft's state; does not know SQL, nor how the client has come by its position.
 */
import type { Raft } from '../raft/raft.js'
import type { Index, Term } from '../raft/types.js'

export interface FollowingOptions {
  readonly raft: Pick<Raft, 'state' | 'term' | 'lastApplied' | 'installingSnapshot' | 'conflictIndex'>
  /** The node runs, and its databases hold nothing but what is committed. */
  readonly isSound: () => boolean
  /** Never rejects. */
  readonly dismissReaders: () => Promise<void>
}

interface Waiter {
  readonly term: Term
  readonly index: Index
  readonly release: (isReached: boolean) => void
}

export class Following {
  readonly #options: FollowingOptions
  /** One at most for each client's connection. */
  readonly #waiters = new Set<Waiter>()
  /** Somebody may have been let in since all were dismissed. */
  #hasAdmitted = false

  constructor(options: FollowingOptions) {
    this.#options = options
  }

  /** Also during an election: what was committed stays so. Not once a leader has contradicted it: its positions are of another log. */
  get #mayRead(): boolean {
    const { raft, isSound } = this.#options
    return (
      raft.state !== 'leader' && raft.installingSnapshot === undefined && raft.conflictIndex === undefined && isSound()
    )
  }

  /** True: the caller may open a connection for queries. It is closed when that is no longer so. */
  admit(): boolean {
    if (!this.#mayRead) return false
    this.#hasAdmitted = true
    return true
  }

  /**
   * `release` is called once, perhaps at once: with true when `index` is applied, with false when this member is in another term,
   * in which nobody need be bringing it there. Gives what ends the wait without a call.
   */
  reach({ term, index }: Omit<Waiter, 'release'>, release: Waiter['release']): () => void {
    const waiter = { term, index, release }
    this.#waiters.add(waiter)
    this.#look(waiter)
    return () => void this.#waiters.delete(waiter)
  }

  /** After every step of Raft, and when the node ends. */
  notice(): void {
    if (this.#hasAdmitted && !this.#mayRead) {
      this.#hasAdmitted = false
      void this.#options.dismissReaders()
    }
    if (this.#waiters.size > 0) for (const waiter of this.#waiters) this.#look(waiter)
  }

  #look(waiter: Waiter): void {
    const { term, lastApplied } = this.#options.raft
    const isOnItsWay = this.#mayRead && term === waiter.term
    if (isOnItsWay && lastApplied < waiter.index) return
    this.#waiters.delete(waiter)
    waiter.release(isOnItsWay)
  }
}
