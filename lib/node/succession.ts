/**
 * Leadership on its way to another member: when this node gives it away (before it stops, because of its disk, or for a new term), to whom,
 * and how long requests wait for the next leader. Asks for a transfer as any client would; does not know how Raft carries it
 * out, nor the loop.
 */
import { findServer, isVoter, majorityOf, voterCount } from '../raft/configuration.js'
import { featureDiskFull, featureForgetful } from '../raft/core.js'
import type { Raft } from '../raft/raft.js'
import type { Index, ServerId, Term } from '../raft/types.js'
import type { DiskHealth } from './disk-health.js'
import type { Replicator } from './replicator.js'

/** So often a leader that stops looks whether its successor is there at all; a lost connection is back sooner. */
const successorLookMs = 500

export interface SuccessionOptions {
  readonly replicator: Pick<Replicator, 'id' | 'isLeader' | 'isTransferring' | 'transfer'>
  readonly raft: Pick<
    Raft,
    | 'configuration'
    | 'commitIndex'
    | 'lastIndex'
    | 'lastPersisted'
    | 'term'
    | 'heir'
    | 'isShortOfVotes'
    | 'isSuccessorAway'
    | 'leaseUntil'
    | 'progress'
  >
  readonly disk: DiskHealth
  readonly electionTimeoutMs: number
  /** An entry that changes nothing, behind all that was proposed. */
  readonly appendBarrier: () => void
  /** This node leads, or knows who does. */
  readonly isLed: () => boolean
  readonly clock: () => number
  readonly onWarning: (text: string) => void
}

export class Succession {
  readonly #options: SuccessionOptions
  /** Set from the start of a transfer until somebody leads again. */
  #endsAtMs: number | undefined
  #waiting: (() => void)[] = []
  /**
   * A voter that has lost entries, and what it and its electors are to store: our log as it was when we first heard of it, for it
   * cannot have lost more; then a barrier, which says something about them until `provesUntilMs`.
   */
  #forgetful: { readonly id: ServerId; readonly term: Term; index: Index; provesUntilMs: number } | undefined

  constructor(options: SuccessionOptions) {
    this.#options = options
  }

  // -------------------------------------------------------------------------------------------- while it lasts

  /** See `Replicator.isHandingOver`. */
  get isUnderWay(): boolean {
    if (this.#endsAtMs === undefined) return false
    const { replicator, raft, isLed, clock } = this.#options
    if (replicator.isTransferring) return true
    // No leader speaks to a spare, or to one that is removed.
    if ((findServer(raft.configuration, replicator.id)?.role ?? 'spare') === 'spare') return false
    return !isLed() && clock() <= this.#endsAtMs
  }

  /** See `Replicator.afterHandover`. */
  after(run: () => void): void {
    if (this.#endsAtMs === undefined) setImmediate(run)
    else this.#waiting.push(run)
  }

  /** After each step of Raft: a transfer may have begun, whoever asked for it, or somebody may lead again. */
  notice(): void {
    const { replicator, clock, electionTimeoutMs } = this.#options
    if (replicator.isTransferring) this.#endsAtMs ??= clock() + 2 * electionTimeoutMs
    else if (this.#endsAtMs !== undefined && !this.isUnderWay) this.end()
  }

  end(): void {
    this.#endsAtMs = undefined
    for (const run of this.#waiting.splice(0)) setImmediate(run)
  }

  // -------------------------------------------------------------------------------------------- reasons to begin one

  /**
   * The voter that is furthest takes over. Resolves when it does, or when it is not going to: the node stops in any case.
   * Who was answered was answered by a majority.
   */
  async beforeStop(timeoutMs: number): Promise<void> {
    const { replicator, raft, clock } = this.#options
    const isNeeded = replicator.isLeader && raft.leaseUntil !== Infinity
    if (!isNeeded && !replicator.isTransferring) return
    // One that is under way is seen through: nobody else may have the change that takes our vote.
    const begun = isNeeded ? replicator.transfer(undefined) : Promise.resolve()
    const done = begun.then(() => new Promise<void>((resolve) => this.after(resolve)))
    const endMs = clock() + timeoutMs
    let timer: NodeJS.Timeout | undefined
    const givenUp = new Promise<never>((_, reject) => {
      const look = (): void => {
        if (raft.isSuccessorAway) reject(new Error('the successor cannot be reached'))
        else if (clock() >= endMs) reject(new Error(`nobody took over within ${timeoutMs} ms`))
      }
      timer = setInterval(look, Math.min(timeoutMs, successorLookMs))
    })
    try {
      await Promise.race([done, givenUp])
    } catch (error) {
      this.#onFailed(error)
    } finally {
      clearInterval(timer)
    }
  }

  /** A leader's disk is full or slow. */
  ifDiskIsBad(nowMs: number): void {
    const { replicator, raft, disk } = this.#options
    if (replicator.isLeader && disk.shouldNotLead(nowMs))
      this.#handOver(raft.heir, `the disk of this one is ${disk.state}`, nowMs)
  }

  /**
   * Decision 14: a voter that does not know how much it has lost gives no vote before it has an entry of a later term. Left to
   * the next failure, that term may never come: the election would need its vote. Nor may it come if this election is lost, so
   * a majority without such voters first stores a new entry: who is heard may have died since, or have a disk that stores no vote.
   */
  ifTermIsNeeded(): void {
    const { replicator, raft, disk, clock, electionTimeoutMs, appendBarrier } = this.#options
    const { configuration, term } = raft
    const voter = raft
      .progress()
      .find(({ id, features, isHeard }) => (features & featureForgetful) !== 0 && isHeard && isVoter(configuration, id))
    if (voter === undefined) {
      this.#forgetful = undefined
      return
    }
    if (this.#forgetful?.id !== voter.id || this.#forgetful.term !== term)
      this.#forgetful = { id: voter.id, term, index: raft.lastIndex, provesUntilMs: -Infinity }
    const { index, provesUntilMs } = this.#forgetful
    const nowMs = clock()
    if (voter.matchIndex < index || !this.#mayHandOver(nowMs)) return
    const heirs = this.#heirsWith(index)
    const isElector = isVoter(configuration, replicator.id) && raft.lastPersisted >= index && disk.state !== 'full'
    if (heirs.length + Number(isElector) < majorityOf(voterCount(configuration))) return
    if (nowMs <= provesUntilMs)
      return this.#handOver(heirs[0], `server ${voter.id} has lost entries, and votes again in a new term`, nowMs)
    this.#forgetful.index = raft.lastIndex + 1
    this.#forgetful.provesUntilMs = nowMs + electionTimeoutMs
    appendBarrier()
  }

  /** Another disk may give `behind` what ours does not. */
  ifUnread(behind: ServerId): void {
    const { raft, clock } = this.#options
    const nowMs = clock()
    if (!this.#mayHandOver(nowMs)) return
    const heir = this.#heirsWith(raft.commitIndex).find((id) => id !== behind)
    this.#handOver(heir, 'the disk of this one is not readable', nowMs)
  }

  #mayHandOver(nowMs: number): boolean {
    const { replicator, raft, disk } = this.#options
    return replicator.isLeader && disk.handoverPause.isOver(nowMs) && !raft.isShortOfVotes
  }

  /** Not Raft's `heir`, who must do without us: we go on storing entries. */
  #heirsWith(index: Index): ServerId[] {
    const { raft } = this.#options
    return raft
      .progress()
      .filter(({ id, isHeard, matchIndex }) => isVoter(raft.configuration, id) && isHeard && matchIndex >= index)
      .filter(({ features }) => (features & (featureDiskFull | featureForgetful)) === 0)
      .map(({ id }) => id)
  }

  #handOver(heir: ServerId | undefined, why: string, nowMs: number): void {
    if (heir === undefined) return
    const { replicator, disk, onWarning } = this.#options
    disk.handoverPause.begin(nowMs)
    onWarning(`leadership is handed over to server ${heir}: ${why}`)
    replicator.transfer(heir).catch((error: unknown) => this.#onFailed(error))
  }

  #onFailed(error: unknown): void {
    this.#options.onWarning(`leadership was not handed over: ${(error as Error).message}`)
  }
}
