/**
 * Leadership on its way to another member: when this node gives it away (before it stops, because of its disk, when it is stuck, or for a new term), to whom,
 * and how long requests wait for the next leader. Asks for a transfer as any client would; does not know how Raft carries it
 * out, nor the loop.
 */
import { findServer, isOnlyVoter, isVoter, majorityOf, voterCount } from '../raft/configuration.js'
import type { Raft } from '../raft/raft.js'
import type { Index, ServerId } from '../raft/types.js'
import type { DiskHealth } from './disk-health.js'
import type { Pipeline, Release } from './pipeline.js'
import type { Replicator } from './replicator.js'

/** So often a leader that stops looks whether its successor is there at all; a lost connection is back sooner. */
const successorLookMs = 500
/** For so long a member that stops waits for the votes that it has asked for as an heir. */
const takeOverMsMax = 500

export interface SuccessionOptions {
  readonly replicator: Pick<Replicator, 'id' | 'isLeader' | 'isTransferring' | 'transfer'>
  readonly raft: Pick<
    Raft,
    | 'configuration'
    | 'commitIndex'
    | 'lastIndex'
    | 'heir'
    | 'needOfTerm'
    | 'isShortOfVotes'
    | 'isSuccessorAway'
    | 'isTakingOver'
    | 'progress'
  >
  readonly pipeline: Pick<Pipeline, 'shut' | 'lastIndex' | 'hold'>
  readonly disk: DiskHealth
  readonly electionTimeoutMs: number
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
  #onCampaignOver: (() => void) | undefined
  /** Who has given us leadership, or was offered it because we are stuck: they may be stuck too, or stopping. */
  readonly #tried = new Set<ServerId>()
  #nextOfferMs = -Infinity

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
    const { replicator, raft, clock, electionTimeoutMs } = this.#options
    if (this.#onCampaignOver !== undefined && !raft.isTakingOver) this.#onCampaignOver()
    if (replicator.isTransferring) this.#endsAtMs ??= clock() + 2 * electionTimeoutMs
    else if (this.#endsAtMs !== undefined && !this.isUnderWay) this.end()
  }

  end(): void {
    this.#endsAtMs = undefined
    for (const run of this.#waiting.splice(0)) setImmediate(run)
  }

  /** Resolves when those who waited have had their turn: a mere end of its connection leaves a client in doubt. */
  async stop(): Promise<void> {
    const hasWaiting = this.#waiting.length > 0
    this.end()
    if (hasWaiting) await new Promise(setImmediate)
  }

  // -------------------------------------------------------------------------------------------- reasons to begin one

  /**
   * The voter that is furthest takes over. Resolves when it does, or when it is not going to: the node stops in any case.
   * Who was answered was answered by a majority.
   */
  async beforeStop(timeoutMs: number): Promise<void> {
    const { replicator, raft, clock } = this.#options
    if (raft.isTakingOver) await this.#finishCampaign()
    const isNeeded = (): boolean => replicator.isLeader && !isOnlyVoter(raft.configuration, replicator.id)
    if (!isNeeded() && !replicator.isTransferring) return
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
      do {
        // One that is under way is seen through: nobody else may have the change that takes our vote.
        if (isNeeded()) await Promise.race([replicator.transfer(undefined), givenUp])
        await Promise.race([new Promise<void>((resolve) => this.after(resolve)), givenUp])
      } while (isNeeded()) // the heir has failed, and this one leads again
    } catch (error) {
      this.#onFailed(error)
    } finally {
      clearInterval(timer)
    }
  }

  /** Its term has deposed the leader: without a winner everybody would wait for an election timeout. */
  async #finishCampaign(): Promise<void> {
    let timer: NodeJS.Timeout | undefined
    await new Promise<void>((resolve) => {
      this.#onCampaignOver = resolve
      timer = setTimeout(resolve, takeOverMsMax)
    })
    this.#onCampaignOver = undefined
    clearTimeout(timer)
  }

  /**
   * Just before the stop. The only voter has no successor for whom it would commit what is in its log: it does so here, for
   * `timeoutMs` at most. New writers wait meanwhile, and the stop refuses them.
   */
  async finishAlone(timeoutMs: number): Promise<void> {
    const { replicator, raft, pipeline } = this.#options
    if (!replicator.isLeader || !isOnlyVoter(raft.configuration, replicator.id)) return
    pipeline.shut()
    let timer: NodeJS.Timeout | undefined
    await new Promise<void>((resolve) => {
      timer = setTimeout(resolve, timeoutMs)
      // A transaction that had its turn already may be added.
      const look: Release = (error) => {
        const { lastIndex } = pipeline
        if (error !== undefined || lastIndex === undefined) resolve()
        else pipeline.hold(lastIndex, look)
      }
      look(undefined)
    })
    clearTimeout(timer)
  }

  /** A leader's disk is full or slow. */
  ifDiskIsBad(nowMs: number): void {
    const { replicator, raft, disk } = this.#options
    if (replicator.isLeader && disk.shouldNotLead(nowMs))
      this.#handOverAndPause(raft.heir, `the disk of this one is ${disk.state}`, nowMs)
  }

  /** Decision 14. */
  ifTermIsNeeded(nowMs: number): void {
    const need = this.#options.raft.needOfTerm
    if (need !== undefined && this.#mayHandOver(nowMs))
      this.#handOverAndPause(need.heir, `server ${need.voter} has lost entries, and votes again in a new term`, nowMs)
  }

  /** Another disk may give `behind` what ours does not. */
  ifUnread(behind: ServerId): void {
    const nowMs = this.#options.clock()
    if (this.#mayHandOver(nowMs))
      this.#handOverAndPause(this.#peerBesides(behind), 'the disk of this one is not readable', nowMs)
  }

  /** With a pause that grows: the clients that have used them up may follow. */
  onNoDescriptors(nowMs: number): void {
    if (this.#mayHandOver(nowMs))
      this.#handOverAndPause(this.#peerBesides(), 'this one has no file descriptor left', nowMs)
  }

  onAskedToTakeOver(by: ServerId): void {
    this.#tried.add(by)
    for (const id of this.#tried) if (!isVoter(this.#options.raft.configuration, id)) this.#tried.delete(id)
  }

  /** For who leads in Raft, and does not hand over yet. `stuck`: as the watchdog says. */
  onStuck(stuck: string, nowMs: number): void {
    if (nowMs < this.#nextOfferMs) return
    if (this.#peerBesides(...this.#tried) === undefined) this.#tried.clear()
    const heir = this.#peerBesides(...this.#tried)
    if (heir === undefined) return
    // Twice: other databases are served between two attempts that fail.
    this.#nextOfferMs = nowMs + 2 * this.#options.electionTimeoutMs
    this.#tried.add(heir)
    this.#handOver(heir, `this one ${stuck}`)
  }

  /**
   * Of a leader that can commit nothing, and so hand nothing over: voters that are well would make a majority with those who have
   * fallen silent behind something that it reads for them.
   */
  isInTheWay(waitsForDisk: (id: ServerId) => boolean): boolean {
    const { raft } = this.#options
    const well = this.#wellVotersWith(Math.min(raft.commitIndex + 1, raft.lastIndex))
    // What they have said last of their disks may be long out of date.
    const waiting = raft
      .progress()
      .filter(({ id, isHeard }) => isVoter(raft.configuration, id) && !isHeard && waitsForDisk(id))
    const majority = majorityOf(voterCount(raft.configuration))
    return well.length > 0 && waiting.length > 0 && well.length + waiting.length >= majority
  }

  /** A voter that could lead now. Not Raft's `heir`, who must do without us: we go on storing entries. */
  #peerBesides(...unfit: ServerId[]): ServerId | undefined {
    const { raft } = this.#options
    if (raft.isShortOfVotes) return undefined
    return this.#wellVotersWith(raft.commitIndex).find((id) => !unfit.includes(id))
  }

  #wellVotersWith(index: Index): ServerId[] {
    const { raft } = this.#options
    return raft
      .progress()
      .filter(({ id, matchIndex }) => isVoter(raft.configuration, id) && matchIndex >= index)
      .filter(({ isHeard, hasFullDisk, isForgetful }) => isHeard && !hasFullDisk && !isForgetful)
      .map(({ id }) => id)
  }

  #mayHandOver(nowMs: number): boolean {
    const { replicator, disk } = this.#options
    return replicator.isLeader && disk.handoverPause.isOver(nowMs)
  }

  #handOverAndPause(heir: ServerId | undefined, why: string, nowMs: number): void {
    if (heir === undefined) return
    this.#options.disk.handoverPause.begin(nowMs)
    this.#handOver(heir, why)
  }

  #handOver(heir: ServerId, why: string): void {
    const { replicator, onWarning } = this.#options
    onWarning(`leadership is handed over to server ${heir}: ${why}`)
    replicator.transfer(heir).catch((error: unknown) => this.#onFailed(error))
  }

  #onFailed(error: unknown): void {
    this.#options.onWarning(`leadership was not handed over: ${(error as Error).message}`)
  }
}
