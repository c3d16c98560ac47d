/**
 * Leadership on its way to another member: when this node gives it away (before it stops, because of its disk, when it is stuck, busy or badly connected, or for a new
 * term), to whom, and how long requests wait for the next leader. Asks for a transfer as any client would; does not know how Raft carries it
 * out, nor the loop.
 */
import { findServer, isOnlyVoter, isVoter, majorityOf, voterCount } from '../raft/configuration.js'
import type { Raft } from '../raft/raft.js'
import type { Index, ServerId } from '../raft/types.js'
import { pauseBetweenHandovers, type DiskHealth, type GrowingPause } from './disk-health.js'
import type { Drain } from './drain.js'
import type { LoopHolds } from './loop-holds.js'
import type { Pipeline, Release } from './pipeline.js'
import type { Replicator } from './replicator.js'
import type { Watchdog } from './watchdog.js'

/** So often a leader that stops looks whether its successor is there at all; a lost connection is back sooner. */
const successorLookMs = 500
/** For so long a member that stops waits for the votes that it has asked for as an heir. */
const takeOverMsMax = 500

export interface SuccessionOptions {
  readonly replicator: Pick<Replicator, 'id' | 'isLeader' | 'isTransferring' | 'transfer' | 'confirm' | 'hold'>
  readonly raft: Pick<
    Raft,
    | 'configuration'
    | 'commitIndex'
    | 'lastIndex'
    | 'heir'
    | 'needOfTerm'
    | 'needsOwnTerm'
    | 'isFar'
    | 'isShortOfVotes'
    | 'isSuccessorAway'
    | 'isTakingOver'
    | 'progress'
  >
  readonly pipeline: Pick<Pipeline, 'isHeldBack' | 'shut' | 'pause' | 'resume' | 'lastIndex' | 'hold'>
  readonly drain: Pick<Drain, 'before' | 'isUnderWay'>
  readonly disk: DiskHealth
  readonly watchdog: Watchdog
  readonly loopHolds: Pick<LoopHolds, 'areConstant'>
  /** Even heartbeats to that member wait for something that is read for it. */
  readonly isHeldUp: (id: ServerId) => boolean
  /** Connections to that member work, and do not last. */
  readonly keepsBreaking: (id: ServerId) => boolean
  /** Nor do those of clients. */
  readonly losesClients: () => boolean
  readonly stepDown: () => void
  readonly succeedItself: () => void
  readonly heartbeatMs: number
  readonly electionTimeoutMs: number
  readonly pipelineMsMax: number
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
  /** Who has given us leadership, or was offered it because we are unfit: they may be unfit too, or stopping. */
  readonly #tried = new Set<ServerId>()
  #nextOfferMs = -Infinity
  /** It grows: the clients that have used the descriptors up may follow. */
  readonly #descriptorPause: GrowingPause
  /** And this one: a member that is elected again has the same certificate. */
  readonly #certificatePause: GrowingPause
  /** So does this one: everybody's links may be as bad. */
  readonly #linkPause: GrowingPause
  /** And this: the work may be that of whoever leads. */
  readonly #loopPause: GrowingPause
  /** After a drain that has found no heir, or was for a term of our own: each keeps new transactions waiting. */
  readonly #drainPause: GrowingPause
  #isTryingLinks = false
  /** What was committed when a full or stalled disk last made us try. */
  #triedAtIndex: Index | undefined
  /** By then a new leader has heard the voters that are there. */
  #heardByMs = -Infinity
  #awaitsHeir = false

  constructor(options: SuccessionOptions) {
    this.#options = options
    this.#descriptorPause = pauseBetweenHandovers(options.electionTimeoutMs)
    this.#certificatePause = pauseBetweenHandovers(options.electionTimeoutMs)
    this.#linkPause = pauseBetweenHandovers(options.electionTimeoutMs)
    this.#drainPause = pauseBetweenHandovers(options.electionTimeoutMs)
    this.#loopPause = pauseBetweenHandovers(options.electionTimeoutMs)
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
    // One that gives up its vote may wait for ever: who is still there comes again, and the others are forgotten.
    if (replicator.isTransferring && clock() > (this.#endsAtMs ?? Infinity)) this.end()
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
    /** By another transfer, when both have waited behind a write. */
    const unlessOvertaken = (error: unknown): void => {
      if (!replicator.isTransferring) throw error
    }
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
        if (isNeeded()) await Promise.race([replicator.transfer(undefined).catch(unlessOvertaken), givenUp])
        await Promise.race([new Promise<void>((resolve) => this.after(resolve)), givenUp])
      } while (isNeeded() || replicator.isTransferring) // the heir has failed, and this one leads again; or it takes long
    } catch (error) {
      this.#onFailed(error)
    } finally {
      clearInterval(timer)
    }
  }

  /** Its term has deposed the leader: without a winner everybody would wait for an election timeout. */
  async #finishCampaign(): Promise<void> {
    await within(takeOverMsMax, new Promise<void>((resolve) => (this.#onCampaignOver = resolve)))
    this.#onCampaignOver = undefined
  }

  /**
   * Just before the stop. The only voter has no successor for whom it would commit what is in its log: it does so here, for
   * `timeoutMs` at most. New writers wait meanwhile, and the stop refuses them.
   */
  async finishAlone(timeoutMs: number): Promise<void> {
    const { replicator, raft, pipeline } = this.#options
    if (!replicator.isLeader || !isOnlyVoter(raft.configuration, replicator.id)) return
    pipeline.shut()
    await within(timeoutMs, this.#whenCommitted())
  }

  /** It has begun to lead on a full disk, and has yet to hear who could take over: new writers wait, instead of being refused. */
  get awaitsHeir(): boolean {
    return this.#awaitsHeir
  }

  onLeading(): void {
    const { clock, heartbeatMs } = this.#options
    const nowMs = clock()
    this.#heardByMs = nowMs + heartbeatMs
    this.reviewWaitForHeir(nowMs)
  }

  /** After each `ifDiskIsBad`, which has begun a handover if it could. */
  reviewWaitForHeir(nowMs: number): void {
    const { replicator, disk, pipeline } = this.#options
    const awaitsHeir =
      nowMs < this.#heardByMs &&
      replicator.isLeader &&
      disk.outOfRoom !== undefined &&
      this.#voters.some(({ matchIndex, hasFullDisk }) => matchIndex === 0 && !hasFullDisk)
    if (awaitsHeir === this.#awaitsHeir) return
    this.#awaitsHeir = awaitsHeir
    if (awaitsHeir) pipeline.pause()
    else pipeline.resume()
  }

  /** A leader's disk is full, slow or has stalled. */
  ifDiskIsBad(nowMs: number): void {
    const { replicator, raft, disk, pipeline } = this.#options
    // A handover would wait for room, too, and come when its reason is gone.
    const waitsForRoom = (): boolean => pipeline.isHeldBack && !disk.isStalled
    if (waitsForRoom() || !replicator.isLeader || !disk.shouldNotLead(nowMs)) return
    const why = `the disk of this one is ${disk.state}`
    if (disk.state === 'slow')
      return this.#drainAndHandOver(disk.handoverPause, why, () => (waitsForRoom() ? [] : [raft.heir]))
    const { heir, commitIndex, lastIndex } = raft
    // A handover waits until all is committed. Attempts in vain would only lengthen the pause before the one that can succeed.
    if (heir === undefined || (commitIndex < lastIndex && commitIndex === this.#triedAtIndex)) return
    this.#triedAtIndex = commitIndex
    this.#handOverAndPause(heir, why, nowMs)
  }

  /** Decision 14. */
  ifTermIsNeeded(nowMs: number): void {
    const { raft, watchdog, disk } = this.#options
    if (raft.needsOwnTerm) this.#drainAndSucceedItself(nowMs)
    watchdog.warnIfShortOfVotes(nowMs, raft.isShortOfVotes)
    const need = raft.needOfTerm
    if (need === undefined) return
    const why = `server ${need.voter} has lost entries, and votes again in a new term`
    this.#drainAndHandOver(disk.handoverPause, why, () => [raft.needOfTerm?.heir])
  }

  /** While writes overlap there is no moment at which none is under way, so new ones wait: as long as for a transfer at most. */
  #drainAndSucceedItself(nowMs: number): void {
    const { drain, pipeline, electionTimeoutMs, succeedItself } = this.#options
    if (drain.isUnderWay || !this.#drainPause.isOver(nowMs)) return
    this.#drainPause.begin(nowMs)
    void drain.before(async () => {
      pipeline.pause()
      await within(electionTimeoutMs, this.#whenCommitted())
      if (pipeline.lastIndex === undefined) succeedItself()
      pipeline.resume()
    })
  }

  /** Another disk may give `behind` what ours does not. */
  ifUnread(behind: ServerId): void {
    const { replicator, disk, clock } = this.#options
    const nowMs = clock()
    if (replicator.isLeader && disk.handoverPause.isOver(nowMs))
      this.#handOverAndPause(this.#nextPeer(this.#peers([behind])), 'the disk of this one is not readable', nowMs)
  }

  onAskedToTakeOver(by: ServerId): void {
    this.#tried.add(by)
    for (const id of this.#tried) if (!isVoter(this.#options.raft.configuration, id)) this.#tried.delete(id)
  }

  /** At every tick. The others would wait for as long as they hear us. `isInOffice`: it leads in Raft, and does not hand over yet. */
  ifUnfit(nowMs: number, isInOffice: boolean): void {
    const { replicator, raft, watchdog, loopHolds, disk, stepDown, onWarning } = this.#options
    // Who has given up its vote leads until that is committed, with no time limit: it can hand nothing over, but step down.
    const leads = isInOffice || (replicator.isTransferring && this.#ownVotes === 0)
    const stuck = watchdog.look(nowMs)
    const isInTheWay = watchdog.lastsWithoutCommit('starvesVoters', nowMs, this.#isInTheWay)
    const losesEntries = watchdog.lastsWithoutCommit('losesEntries', nowMs, this.#losesEntries)
    // Also through transfers: they fail for the same reason, and one may follow the other.
    const isOrWasInOffice = isInOffice || replicator.isTransferring
    const lacksDisks = watchdog.lastsWithoutCommit('lacksDisks', nowMs, isOrWasInOffice && this.#lacksDisks)
    const locksClientsOut = watchdog.locksClientsOut(nowMs, isInOffice)
    const isUncertified = watchdog.leadsUncertified(nowMs, isInOffice)
    const staysFar = watchdog.staysFar(nowMs, raft.isFar)
    if (!leads) return
    const starving = disk.isStalled ? this.#starving[0] : undefined
    if (isInTheWay) {
      onWarning('this member steps down: nothing is committed, and voters wait for what it should read from its disk')
      stepDown()
    } else if (losesEntries) this.#stepDown('its connections break before entries arrive', nowMs)
    else if (lacksDisks && this.#othersSuffice)
      this.#stepDown('it does not reach voters that others hear, and disks are full or do not answer', nowMs)
    else if (!isInOffice) return
    else if (stuck !== undefined) this.#onStuck(stuck, nowMs)
    else if (locksClientsOut) this.#makeWay(this.#descriptorPause, 'this one has no file descriptor left')
    else if (starving !== undefined) this.ifUnread(starving)
    else if (staysFar) this.#onFar(nowMs)
    else if (this.#linksKeepBreaking) this.#onBreaking(nowMs)
    else if (loopHolds.areConstant) this.#onBusy()
    else if (isUncertified) this.#onUncertified()
  }

  /**
   * Only to a majority with good certificates: else the clients that are connected would lose the one member that they can talk to.
   * Those of C dqlite do not say.
   */
  #onUncertified(): void {
    const doubtful = this.#voters.filter(({ isBusy, mayBeC }) => isBusy || mayBeC).map(({ id }) => id)
    if (this.#wellVotersWith(1).filter((id) => !doubtful.includes(id)).length >= this.#majority)
      this.#makeWay(this.#certificatePause, 'the certificate of this one is not valid now', doubtful)
  }

  /** Not to one that is busy itself: between two such a handover takes longer than clients wait, and gains nothing. */
  #onBusy(): void {
    const why = 'the event loop of this one is held most of the time; look for long synchronous work in its process'
    const busy = this.#voters.filter(({ isBusy }) => isBusy).map(({ id }) => id)
    this.#makeWay(this.#loopPause, why, busy)
  }

  #onStuck(stuck: string, nowMs: number): void {
    const heir = nowMs < this.#nextOfferMs ? undefined : this.#nextPeer()
    if (heir === undefined) return
    // Twice: other databases are served between two attempts that fail.
    this.#nextOfferMs = nowMs + 2 * this.#options.electionTimeoutMs
    void this.#handOver(heir, `this one ${stuck}`)
  }

  /** The others must do without our vote: it may not be stored, or not arrive. */
  #makeWay(pause: GrowingPause, why: string, except: readonly ServerId[] = []): void {
    this.#drainAndHandOver(pause, why, () => (this.#othersSuffice ? this.#peers(except) : []))
  }

  /** Those to a majority, and those of clients: these may be on our side of what breaks them, and best off here (decision 38). */
  get #linksKeepBreaking(): boolean {
    const { raft, keepsBreaking, losesClients } = this.#options
    if (!losesClients()) return false
    const breaking = raft.configuration.servers.filter(({ id, role }) => role === 'voter' && keepsBreaking(id))
    return breaking.length >= this.#majority
  }

  #onBreaking(nowMs: number): void {
    if (this.#isTryingLinks || !this.#linkPause.isOver(nowMs) || !this.#othersSuffice) return
    const why = 'the connections of this one keep breaking; look at its network'
    this.#handOverAndPause(this.#nextPeer(), why, nowMs, this.#linkPause)
  }

  /** Heartbeats arrive, and entries end the connection: something on the way damages or refuses what is large. */
  get #losesEntries(): boolean {
    const { raft, keepsBreaking } = this.#options
    if (raft.commitIndex >= raft.lastIndex) return false
    const served = this.#wellVotersWith(raft.commitIndex + 1)
    const reached = this.#wellVotersWith(1).filter((id) => served.includes(id) || !keepsBreaking(id))
    // With a majority of those and us it waits for something else, such as disks.
    return reached.length + this.#ownVotes < this.#majority && this.#othersSuffice
  }

  /** No majority of the voters is heard, and stores entries. Our disk may only be very slow, with too few to compare it with. */
  get #lacksDisks(): boolean {
    const { state, waitMs } = this.#options.disk
    const storing = this.#voters.filter((one) => one.isHeard && !one.hasFullDisk && !one.hasStalledDisk)
    const stores = state !== 'full' && state !== 'stalled' && waitMs === 0
    return storing.length + (stores ? this.#ownVotes : 0) < this.#majority
  }

  /** No handover: that waits until all is committed. */
  #stepDown(why: string, nowMs: number): void {
    if (!this.#linkPause.isOver(nowMs)) return
    this.#linkPause.begin(nowMs)
    this.#options.onWarning(`this member steps down: nothing is committed, as ${why}; look at its network`)
    this.#options.stepDown()
  }

  /** Decision 38. */
  #onFar(nowMs: number): void {
    const { pipeline, clock, onWarning } = this.#options
    if (this.#isTryingLinks || !this.#linkPause.isOver(nowMs) || !this.#othersSuffice) return
    onWarning(
      'the other voters answer this member late: new writes wait until its links are empty. ' +
        'Look at its network; if the members say so in turn, raise pipelineMsMax',
    )
    this.#isTryingLinks = true
    pipeline.pause()
    void this.#leaveSlowLinks().finally(() => {
      this.#isTryingLinks = false
      this.#linkPause.begin(clock())
      pipeline.resume()
    })
  }

  /** Every step ends with the leadership, if not before. */
  async #leaveSlowLinks(): Promise<void> {
    const { replicator, raft, electionTimeoutMs, pipelineMsMax, clock } = this.#options
    const roundTrip = (): Promise<unknown> => new Promise((resolve) => replicator.confirm(resolve))
    // The pipeline does not know of what a former leader has left.
    await new Promise((resolve) => replicator.hold(raft.lastIndex, resolve))
    await this.#whenCommitted()
    const askedMs = clock()
    const isAnswered = await within(Math.max(pipelineMsMax, electionTimeoutMs), roundTrip())
    // Should all links be as long, nobody else would be elected. That is risked only where hardly a client is served in time.
    if (isAnswered && clock() - askedMs > electionTimeoutMs / 2) return
    // A transfer has one election timeout, and a transaction that was open may have come since.
    await this.#whenCommitted()
    if (!replicator.isLeader || !this.#othersSuffice) return
    // Raft's own knows whose link is the emptiest, but takes nobody with a slow disk.
    const heir = raft.heir ?? this.#nextPeer()
    if (heir === undefined) return
    await this.#handOver(heir, 'the links of this one are too slow')
    // If that has timed out, the news of the next term may be on its way, and would put new writes in doubt.
    await roundTrip()
  }

  /** Voters that are well make a majority without us, with those that only they hear. Else leaving would cost the reads, too. */
  get #othersSuffice(): boolean {
    const well = this.#wellVotersWith(1)
    const voters = this.#voters
    const told = Math.max(0, ...voters.filter(({ id }) => well.includes(id)).map(({ strays }) => strays))
    const silent = voters.filter(({ isHeard }) => !isHeard).length
    return well.length + Math.min(told, silent) >= this.#majority
  }

  /** All that is captured, or leadership is lost. A transaction that had its turn already may be added meanwhile. */
  #whenCommitted(): Promise<void> {
    const { pipeline } = this.#options
    return new Promise((resolve) => {
      const look: Release = (error) => {
        const { lastIndex } = pipeline
        if (error !== undefined || lastIndex === undefined) resolve()
        else pipeline.hold(lastIndex, look)
      }
      look(undefined)
    })
  }

  /** Of a leader that can commit nothing, and so hand nothing over: voters that are well would make a majority with the starving. */
  get #isInTheWay(): boolean {
    const { raft, disk } = this.#options
    if (raft.commitIndex >= raft.lastIndex && disk.outOfRoom === undefined) return false
    const well = this.#wellVotersWith(Math.min(raft.commitIndex + 1, raft.lastIndex)).length
    // What they have said last of their disks may be long out of date.
    const starving = this.#starving.filter((id) => isVoter(raft.configuration, id)).length
    return well > 0 && starving > 0 && well + starving >= this.#majority
  }

  /** Those who have fallen silent behind something that is read for them. */
  get #starving(): ServerId[] {
    const { raft, isHeldUp } = this.#options
    return raft.progress().flatMap(({ id, isHeard }) => (!isHeard && isHeldUp(id) ? [id] : []))
  }

  get #ownVotes(): number {
    const { raft, replicator } = this.#options
    return Number(isVoter(raft.configuration, replicator.id))
  }

  get #majority(): number {
    return majorityOf(voterCount(this.#options.raft.configuration))
  }

  /** Voters that could lead now. Not Raft's `heir`, who must do without us: we go on storing entries. */
  #peers(except: readonly ServerId[] = []): ServerId[] {
    const { raft } = this.#options
    return raft.isShortOfVotes ? [] : this.#wellVotersWith(raft.commitIndex).filter((id) => !except.includes(id))
  }

  /** Each in its turn. */
  #nextPeer(peers = this.#peers()): ServerId | undefined {
    if (peers.length === 0) return undefined
    if (peers.every((id) => this.#tried.has(id))) this.#tried.clear()
    const next = peers.find((id) => !this.#tried.has(id))
    if (next !== undefined) this.#tried.add(next)
    return next
  }

  /** But for us. */
  get #voters(): ReturnType<Raft['progress']> {
    const { raft } = this.#options
    return raft.progress().filter(({ id }) => isVoter(raft.configuration, id))
  }

  /** Slow disks last. */
  #wellVotersWith(index: Index): ServerId[] {
    return this.#voters
      .filter(({ matchIndex }) => matchIndex >= index)
      .filter((one) => one.isHeard && !one.hasFullDisk && !one.hasStalledDisk && !one.isForgetful)
      .sort((a, b) => Number(b.hasGoodDisk) - Number(a.hasGoodDisk))
      .map(({ id }) => id)
  }

  /**
   * Of a leader that still serves its clients: their open transactions may end first. Members come and go meanwhile, so `heirs` is
   * asked again; and the pause begins only with one of them, or it would hold back a handover that cannot wait.
   */
  #drainAndHandOver(pause: GrowingPause, why: string, heirs: () => (ServerId | undefined)[]): void {
    const { replicator, drain, clock } = this.#options
    const isDue = (): boolean => replicator.isLeader && pause.isOver(clock())
    if (drain.isUnderWay || !this.#drainPause.isOver(clock())) return
    if (!isDue() || this.#stillThere(heirs()).length === 0) return
    void drain.before(async () => {
      if (!isDue()) return
      const heir = this.#nextPeer(this.#stillThere(heirs()))
      if (heir === undefined) return void this.#drainPause.begin(clock())
      this.#drainPause.reset()
      pause.begin(clock())
      await this.#handOver(heir, why)
    })
  }

  /** Who has just gone counts as heard for a while. Nobody, if the election might need such a one. */
  #stillThere(heirs: readonly (ServerId | undefined)[]): ServerId[] {
    const heard = this.#voters.filter(({ isHeard }) => isHeard)
    const there = heard.filter(({ isReached }) => isReached).map(({ id }) => id)
    if (there.length < Math.min(heard.length, this.#majority)) return []
    return heirs.filter((id) => id !== undefined).filter((id) => there.includes(id))
  }

  #handOverAndPause(
    heir: ServerId | undefined,
    why: string,
    nowMs: number,
    pause = this.#options.disk.handoverPause,
  ): void {
    if (heir === undefined) return
    pause.begin(nowMs)
    void this.#handOver(heir, why)
  }

  /** Never rejects. */
  #handOver(heir: ServerId, why: string): Promise<void> {
    const { replicator, onWarning } = this.#options
    onWarning(`leadership is handed over to server ${heir}: ${why}`)
    return replicator.transfer(heir).catch((error: unknown) => this.#onFailed(error))
  }

  #onFailed(error: unknown): void {
    this.#options.onWarning(`leadership was not handed over: ${(error as Error).message}`)
  }
}

/** Until it is resolved, or the time is up: then false. */
async function within(timeoutMs: number, awaited: Promise<unknown>): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined
  const late = new Promise<boolean>((resolve) => (timer = setTimeout(resolve, timeoutMs, false)))
  const isInTime = await Promise.race([awaited.then(() => true), late])
  clearTimeout(timer)
  return isInTime
}
