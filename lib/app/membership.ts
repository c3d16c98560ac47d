/**
 * Keeps one member in its cluster: joins it, notices a changed address, gives itself a role, and while it leads gives
 * the others theirs. Knows when to look and what to do about an answer; who should have which role is `roles`, how they
 * are is `inquiry`, what is on disk is `identity`. Does not know the node but for a few questions.
 *
 *   start ─► join, if `join` is there or the cluster has another address for us
 *         ─► a role of our own (once) ─► ready
 *         ─► while we lead: one change, look again, until there is none; then leadership to its domain, or sleep until something changes
 */
import type { CallOptions } from '../client/call-options.js'
import type { LeaderInfo } from '../client/client-options.js'
import { AbortReason, forAWhile, hear, stopHearing } from '../client/deadline.js'
import { listOf } from '../client/discovery.js'
import { DqliteError, ifAnswered, messageOf } from '../errors.js'
import type { Node } from '../node/node.js'
import type { Role, Server, ServerId } from '../raft/types.js'
import * as identityFiles from './identity.js'
import type { Identity } from './identity.js'
import { Inquiry, probeTimeoutMs, type InquiryOptions } from './inquiry.js'
import { Placement } from './placement.js'
import { Presence } from './presence.js'
import { Probation } from './probation.js'
import {
  adjustment,
  hasSurplusVote,
  isNowhere,
  isSpreader,
  isWanting,
  placedLeaders,
  roleAtStart,
  secondVoters,
  successors,
  wouldTakeMajority,
} from './roles.js'
import type { MemberState, RoleChange, RoleTargets } from './roles.js'

type Files = Pick<typeof identityFiles, 'isJoining' | 'markJoining' | 'unmarkJoining' | 'writeMembers'>

type Assigned = 'given' | 'hadIt' | 'failed'

export interface MembershipOptions extends InquiryOptions {
  readonly dir: string
  /** Default: those in `dir`. A simulation has its own. */
  readonly files?: Files
  readonly targets: RoleTargets
  /** Pause between two looks at a cluster in which all is well. */
  readonly rolesAdjustmentMs: number
  /** A member that does not answer loses its role after this, and a voter whose disk is full is replaced. */
  readonly offlineAfterMs: number
  readonly isLeading: () => boolean
  /** While we lead: a member tells the node of its disk what may cost it its role. */
  readonly isSomeDiskBad: () => boolean
  /** While we lead: its disk, as the node knows. */
  readonly hasStalled: (id: ServerId) => boolean
  /** While we lead: its event loop is held, so that it would give leadership back. */
  readonly isBusy: (id: ServerId) => boolean
  /** The addresses of the option `cluster` at which a cluster answers that does not know this member. */
  readonly findStrangers: (signal: AbortSignal) => Promise<readonly string[]>
  /** Others are to take the member at our address for offline, and why; undefined: not any more. */
  readonly declineRoles: (why: string | undefined) => void
  /** The cluster has said which role this member has, or who leads. */
  readonly onTold: () => void
  readonly onWarning: (text: string) => void
}

/** Those of the options that a node answers. */
export const askingNode = (node: Node) =>
  ({
    status: () => node.status,
    isLeading: () => node.status.state === 'leader',
    isSomebodySilent: () => node.isSomebodySilent,
    cluster: () => node.cluster,
    isSomeDiskBad: () => node.isSomeDiskBad,
    hears: (id) => node.hears(id),
    hasStalled: (id) => node.hasStalled(id),
    isBusy: (id) => node.isBusy(id),
  }) satisfies Partial<MembershipOptions>

/** To find a leader in one look: longer than an election as a rule. */
const findLeaderMs = 5000
/** A candidate that has missed so many in a row is not waited for any longer. */
const missedProbesMax = 3
/** For a file; then roles are looked after, and handed over, meanwhile. */
const diskWaitMsMax = 2000
/** Between two tries of something that failed. */
const retryMs = { first: 50, max: 1000 }
/** Between two looks while a member with a role is away. */
const watchMs = 1000
/** A spare gets no log: if all whom it knows are replaced between two looks, it has lost its cluster. */
const spareLookMsMax = 10_000
/** Somebody else has given that role already (client-protocol §7.10). */
const hasRoleText = 'server role is not valid'
/** Of the time to hand over, what is kept for leadership: a replacement that has to catch up may need all that it gets. */
const leadershipPart = 0.25
/** Of what is left of that time, how long a member that says nothing is waited for at most. */
const probePart = 0.25
/** Changes in a row; then others have their turn, too. */
const changesMax = 100

const unknownMember = ({ id, address }: Identity): DqliteError =>
  new DqliteError(
    'CLOSED',
    `member ${id} (${address}) is unknown to the cluster that it found. If it has been removed, it needs an empty directory ` +
      'to take part again. If not, another member has lost its directory and founded a new cluster, or this directory is of another ' +
      'cluster: keep both until you know which has your data (dqlite inspect)',
  )

const addressTaken = ({ id, address }: Identity, owner: Server): DqliteError =>
  new DqliteError(
    'BAD_OPTION',
    `${address} is the address of member ${owner.id}, not of ${id}, which waits until that one has moved; remove it if it is gone for good. ` +
      'If two members keep saying so of each other, stop both and give each its former address',
  )

export class Membership {
  readonly #options: MembershipOptions
  readonly #files: Files
  readonly #stop = new AbortController()
  /** Ends with the leadership in which roles are given: the client would take a change to the next leader, a minute late. */
  #office: AbortController | undefined
  #isReady = false
  #running: Promise<void> | undefined
  #wake: (() => void) | undefined
  /** Something has changed since the last look began. */
  #isDue = false
  readonly #inquiry: Inquiry
  readonly #presence: Presence
  readonly #placement: Placement
  readonly #probation = new Probation()
  #written = ''
  #writing: Promise<void> | undefined
  #told: { readonly role: Role | undefined } | undefined
  #members: readonly Server[] = []
  /** Since its start. Who moves is no member for a moment. */
  #wasAlwaysAlone = true
  #leader: LeaderInfo | undefined
  #leaderSinceMs = -Infinity
  /** What went wrong in this look, and in the one before. */
  #problems = new Set<string>()
  #problemsBefore = new Set<string>()

  constructor(options: MembershipOptions) {
    this.#options = options
    this.#files = options.files ?? identityFiles
    this.#inquiry = new Inquiry(options, this.#stop.signal)
    this.#presence = new Presence({ ...options, self: options.identity.id })
    this.#placement = new Placement(options.offlineAfterMs)
  }

  /** This member's own role, as the leader said last; none if it is no member. Undefined: it has not been asked yet. */
  get told(): { readonly role: Role | undefined } | undefined {
    return this.#told
  }

  /** The members, as the leader said last. */
  get members(): readonly Server[] {
    return this.#members
  }

  /** Who leads, by what this member was told last. */
  get leader(): LeaderInfo | undefined {
    return this.#leader
  }

  /** After `stop`: nothing is written to the directory any more. */
  async whenEnded(): Promise<void> {
    const { dir, onWarning } = this.#options
    const late = setTimeout(
      () => onWarning(`this member has not closed yet: it waits for the disk of ${dir}`),
      diskWaitMsMax,
    )
    await this.#running
    await this.#writing
    clearTimeout(late)
  }

  /** The node has heard of another leader, or of none any more. */
  onLeader(leader: LeaderInfo | undefined): void {
    this.#leader = leader
    this.#leaderSinceMs = performance.now()
    if (this.#options.isLeading()) return
    this.#office?.abort()
    this.#placement.lookAway()
  }

  /** `onReady` is called once: this member belongs to the cluster and has its role. */
  start(onReady: () => void): void {
    this.#running = this.#run(onReady)
  }

  /** Something has changed: look now. */
  wake(): void {
    this.#isDue = true
    this.#wake?.()
  }

  async stop(): Promise<void> {
    this.#stop.abort(new AbortReason('CLOSED', 'the app is closing'))
    this.#office?.abort()
    this.#wake?.()
    if (this.#running !== undefined) await forAWhile(this.#running, diskWaitMsMax)
    // Or the leader gives back the role that is handed over next, and others that leave choose us for theirs.
    this.#options.declineRoles('the member is leaving')
  }

  async #run(onReady: () => void): Promise<void> {
    const { signal } = this.#stop
    let failures = 0
    while (!signal.aborted) {
      let pauseMs: number
      this.#isDue = false
      this.#problemsBefore = this.#problems
      this.#problems = new Set()
      try {
        pauseMs = await this.#look(onReady)
        failures = 0
      } catch (error) {
        if (this.#isStopping()) return
        this.#warn(error)
        this.#placement.lookAway()
        pauseMs = Math.min(retryMs.max, retryMs.first * 2 ** Math.min(failures++, 10))
        // A failure is not undone by looking again at once.
        this.#isDue = false
      }
      await this.#sleep(pauseMs)
    }
  }

  #isStopping(): boolean {
    return this.#stop.signal.aborted
  }

  /** Who falls silent meanwhile, or has a bad disk, is looked at soon: only then does the time begin after which its role goes. */
  #sleep(ms: number): Promise<void> {
    if (this.#isDue || this.#isStopping()) return Promise.resolve()
    return new Promise((resolve) => {
      const timer = setTimeout(() => this.#wake?.(), ms)
      const watch = setInterval(() => {
        if (this.#options.isSomebodySilent() || this.#options.isSomeDiskBad()) this.#wake?.()
      }, watchMs)
      this.#wake = () => {
        clearTimeout(timer)
        clearInterval(watch)
        this.#wake = undefined
        resolve()
      }
    })
  }

  /** Once for each sentence while it lasts: what fails is tried again and again. That others were faster is no news, but to one that leaves. */
  #warn(error: unknown): void {
    const code = error instanceof DqliteError ? error.code : undefined
    if ((code === 'BUSY' && !this.#isStopping()) || (error as Error).message === hasRoleText) return
    const text = messageOf(error) + (code === 'NO_LEADER' && !this.#isReady ? this.#hintWithoutLeader() : '')
    // Members are named in the order of their answers.
    const problem =
      code === 'NO_LEADER'
        ? text
            .split(/; |[()]/)
            .sort()
            .join()
        : text
    const isNews = !this.#problems.has(problem) && !this.#problemsBefore.has(problem)
    this.#problems.add(problem)
    if (isNews) this.#options.onWarning(text)
  }

  #hintWithoutLeader(): string {
    const { identity, status } = this.#options
    const { servers } = status()
    if (servers.length === 0 && !status().isCatchingUp)
      return '. A cluster begins with one member that is started without `cluster` the first time; the others name a voter or a standby there'
    const self = servers.find(({ id }) => id === identity.id)
    if (self?.role !== 'voter' || self.address === identity.address) return ''
    return `. The others look for this voter at ${self.address}: if they need it, open it there again, and move one member at a time`
  }

  // ------------------------------------------------------------------------------------------------ one look

  /** Until when to sleep if nothing happens. */
  async #look(onReady: () => void): Promise<number> {
    const { rolesAdjustmentMs, isLeading } = this.#options
    if (!this.#isReady || isLeading() || (await this.#files.isJoining(this.#options.dir))) {
      const members = await this.#belong()
      await this.#write(members)
      if (!this.#isReady) {
        await this.#takeRole(members)
        await this.#askLeader()
        this.#isReady = true
        onReady()
      }
    } else {
      const members = await this.#askMembers()
      if (this.#told?.role === undefined) this.#warn(unknownMember(this.#options.identity))
      else await this.#write(members)
      await this.#askLeader()
    }
    if (isLeading() && this.#wasAlwaysAlone) await this.#checkIsMeantAlone()
    if (isLeading()) return this.#adjust()
    this.#presence.lookAway()
    return this.#told?.role === 'spare' ? Math.min(rolesAdjustmentMs, spareLookMsMax) : rolesAdjustmentMs
  }

  /** The option `cluster` makes nobody join who has founded a cluster before, or has a copy of a founder's directory. */
  async #checkIsMeantAlone(): Promise<void> {
    const { dir, findStrangers } = this.#options
    for (const address of await findStrangers(this.#stop.signal))
      this.#warn(
        `this member is a cluster of its own, and ${address} of option cluster belongs to another one: neither gets what is written ` +
          `to the other. ${dir} was first opened without that option, or is a copy of one that was. To join, it must be empty: take a backup first`,
      )
  }

  async #askLeader(): Promise<void> {
    this.#leader = await this.#options.client.leader({ signal: this.#stop.signal })
    this.#options.onTold()
  }

  async #askMembers(): Promise<readonly Server[]> {
    const members = await this.#options.client.members({ signal: this.#stop.signal, timeoutMs: findLeaderMs })
    this.#members = members
    this.#wasAlwaysAlone &&= members.length === 1
    this.#told = { role: members.find(({ id }) => id === this.#options.identity.id)?.role }
    this.#options.onTold()
    return members
  }

  /** The file only helps a later start to find the others: a disk that fails or hangs stops nothing, and the next look tries again. */
  async #write(members: readonly Server[]): Promise<void> {
    const text = members.map(({ id, address, role }) => `${id} ${address} ${role}`).join('\n')
    if (members.length === 0 || text === this.#written || this.#writing !== undefined) return
    this.#writing = this.#files
      .writeMembers(this.#options.dir, members)
      .then(() => void (this.#written = text))
      .catch((error: unknown) => this.#warn(error))
      .finally(() => (this.#writing = undefined))
    await forAWhile(this.#writing, diskWaitMsMax)
  }

  /** The members, of whom we are one by the address that we have. */
  async #belong(): Promise<readonly Server[]> {
    const { client, dir, identity } = this.#options
    const { id, address } = identity
    const { signal } = this.#stop
    const members = await this.#askMembers()
    const self = members.find((each) => each.id === id)
    const other = members.find((each) => each.address === address && each.id !== id)
    // Members are asked by address: our answers would keep the role of one that is gone.
    this.#options.declineRoles(other && `member ${other.id} is not here: this is ${id}`)
    const isNew = await this.#files.isJoining(dir)
    const isListed = self?.address === address
    if (isListed && !isNew) return members
    if (self === undefined && !isNew) throw unknownMember(identity)
    if (self !== undefined && !isListed && (other === undefined || (await this.#mustMakeRoom(self)))) {
      if (self.role === 'voter') await this.#checkOthersSuffice(members)
      // Written first: half-way through we are no member, and must find the others, and be let in again.
      await this.#write(members)
      if (!isNew) await this.#files.markJoining(dir)
      await client.remove(id, { signal })
    }
    if (other !== undefined) throw addressTaken(identity, other)
    // A spare that has moved may know none of the present members.
    await client.add({ id, address, role: 'spare' }, { signal, force: true }).catch((error: unknown) => {
      // The answer to an earlier one was lost. A leader lists also what the next may drop, and says this only once it is committed.
      if (!isListed || messageOf(error) !== 'server ID already in use') throw error
    })
    await this.#files.unmarkJoining(dir)
    return this.#askMembers()
  }

  /** Two that have swapped their addresses would wait for each other. A vote is not given up for that: the way back would be shut. */
  async #mustMakeRoom({ id, address, role }: Server): Promise<boolean> {
    if (role === 'voter') return false
    const there = await ifAnswered(
      this.#options.client.metrics({ address, timeoutMs: probeTimeoutMs, signal: this.#stop.signal }),
    )
    return there !== undefined && there.id !== String(id)
  }

  /**
   * A removal counts from when it is in the log: if the others cannot commit it, nobody
   * leads until they can. That somebody leads says nothing: it may not have missed us yet.
   */
  async #checkOthersSuffice(members: readonly Server[]): Promise<void> {
    const others = members.filter(({ id, role }) => role === 'voter' && id !== this.#options.identity.id)
    await this.#askLeader() // it may have moved, too
    const states = await this.#inquiry.states(others)
    const silent = others.filter(({ id }, i) => states[i]!.metadata === undefined && id !== this.#leader?.id)
    if (silent.length === 0 || silent.length * 2 < others.length) return
    throw new DqliteError(
      'TIMEOUT',
      'the new address is not told yet, for without this member the voters would have no majority: ' +
        `${listOf(silent)} must answer, or be removed`,
    )
  }

  /** Where roles are missing, the first that starts takes one; if there is one voter only, it has a second one promoted first. */
  async #takeRole(members: readonly Server[]): Promise<void> {
    const { client, identity, targets } = this.#options
    const { signal } = this.#stop
    const states = await this.#inquiry.withHealth(members, await this.#inquiry.states(members))
    const role = roleAtStart(targets, states, identity.id)
    if (role === undefined) return
    if (isSpreader(targets, states, identity.id)) return this.#standByUnlessSentFor()
    const others = states.filter((each) => each.role !== 'voter' && each.id !== identity.id)
    if (role === 'voter' && states.filter((each) => each.role === 'voter').length === 1) {
      const candidates = secondVoters(others).map(({ id }) => id)
      await this.#assignFirst('voter', candidates, signal)
    }
    await client.assign(identity.id, role, { signal })
  }

  /** To ask for less would take the vote again that it may be getting. But a leader that does not look hears of no spare that is back. */
  async #standByUnlessSentFor(): Promise<void> {
    if ((await this.#hearsFromLeader()) || this.#isStopping()) return
    // Not for longer: it waits for other changes to end, of which our own promotion may be the last. After any the leader looks.
    const call = new AbortController()
    await Promise.all([
      this.#assign(this.#options.identity.id, 'standby', { signal: call.signal }),
      this.#hearsFromLeader().then(() => call.abort()),
    ])
  }

  /** Within the time in which a leader that watches has looked. A spare is sent nothing, unless it is being given a role. */
  async #hearsFromLeader(): Promise<boolean> {
    const hears = (): boolean => this.#options.status().leader !== undefined
    const endMs = performance.now() + 2 * watchMs
    while (!hears() && !this.#isStopping() && performance.now() < endMs) {
      this.#isDue = false
      await this.#sleep(endMs - performance.now())
    }
    return hears()
  }

  /** True if one of them has the role now. */
  async #assignFirst(role: Role, candidates: readonly ServerId[], signal: AbortSignal): Promise<boolean> {
    for (const id of candidates) {
      if (signal.aborted) break
      const outcome = await (role === 'voter' ? this.#promote(id, signal) : this.#assign(id, role, { signal }))
      if (outcome !== 'failed') return true
    }
    return false
  }

  /**
   * For as long as it answers. The leader gives a silent one all of `catchUpRoundTimeoutMs`, unless another change is asked for:
   * and that would be ours. If it gets the vote after all, there is a voter too many, as after any lost answer.
   */
  async #promote(id: ServerId, signal: AbortSignal, timeoutMs?: number): Promise<Assigned> {
    const { address } = this.#members.find((each) => each.id === id)!
    const call = new AbortController()
    const end = (): void => call.abort()
    hear(signal, end)
    try {
      const assigned = this.#assign(id, 'voter', { signal: call.signal, timeoutMs }).finally(end)
      const probe = { address, timeoutMs: probeTimeoutMs, signal: call.signal }
      for (let missed = 0; missed < missedProbesMax;) {
        await forAWhile(assigned, watchMs)
        const answer = call.signal.aborted ? undefined : await ifAnswered(this.#options.client.describe(probe))
        if (call.signal.aborted) return await assigned
        missed = answer === undefined ? missed + 1 : 0
      }
      this.#warn(`member ${id} is not waited for to become voter: it has stopped answering`)
      return 'failed'
    } finally {
      end()
      stopHearing(signal, end)
    }
  }

  /** Who cannot take the role says why in a warning. */
  async #assign(id: ServerId, role: Role, call: CallOptions): Promise<Assigned> {
    try {
      await this.#options.client.assign(id, role, call)
      return 'given'
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      if (call.signal?.aborted === true) return 'failed'
      if (error.message === hasRoleText) return 'hadIt'
      this.#warn(new DqliteError(error.code, `member ${id} did not become ${role}: ${error.message}`))
      return 'failed'
    }
  }

  async #adjust(): Promise<number> {
    const { identity, targets, rolesAdjustmentMs, isLeading } = this.#options
    const { signal } = (this.#office = new AbortController())
    for (let changes = 0; changes < changesMax && isLeading() && !this.#isStopping(); changes++) {
      const members = await this.#askMembers()
      await this.#write(members)
      const answers = await this.#inquiry.withoutMistaken(members, await this.#inquiry.states(members))
      const described = this.#probation.mark(performance.now(), this.#presence.withoutMute(answers))
      const pauseMs = isWanting(described) ? Math.min(watchMs, rolesAdjustmentMs) : rolesAdjustmentMs
      if (this.#isSettled(described)) {
        this.#presence.onNobodyFull()
        return pauseMs
      }
      const states = await this.#inquiry.withHealth(members, described)
      const lenient = this.#presence.lenient(this.#presence.withFullness(states))
      const change = adjustment(targets, lenient, identity.id)
      if (change === undefined) return Math.min(await this.#place(states, signal), pauseMs)
      this.#placement.lookAway()
      if (change.role === 'spare' && this.#mayPredecessorLeave(states)) return Math.min(watchMs, pauseMs)
      const isAbsent = (id: ServerId): boolean => states.find((each) => each.id === id)?.metadata === undefined
      const all = (await this.#inquiry.laggardsLast(change, members, states)).candidates
      // Who is promoted has answered just now. A role is taken first from one that has not: the others may be the bare majority.
      // And from one alone: what has failed may have happened.
      const candidates = change.role === 'spare' ? [all.find(isAbsent) ?? all[0]!] : all.filter((id) => !isAbsent(id))
      if (!(await this.#makeChange({ role: change.role, candidates }, lenient, signal)))
        return candidates.length > 0 ? Math.min(watchMs, pauseMs) : pauseMs
    }
    return rolesAdjustmentMs
  }

  /** As `assignFirst`, and notes who has let us down. `lenient`: one that has only just left, as in a restart, has not. */
  async #makeChange(
    { role, candidates }: RoleChange,
    lenient: readonly MemberState[],
    signal: AbortSignal,
  ): Promise<boolean> {
    const beganMs = performance.now()
    const isMade = await this.#assignFirst(role, candidates, signal)
    const nowMs = performance.now()
    const first = lenient.find(({ id }) => id === candidates[0])
    if (isMade && first?.role === 'voter' && first.metadata === undefined) this.#probation.onLetDown(nowMs, first.id)
    // From the end of the last attempt, or they would take turns for ever.
    if (!isMade && role === 'voter' && !signal.aborted)
      for (const id of candidates) this.#probation.onLetDown(nowMs, id, nowMs - beganMs)
    return isMade
  }

  /**
   * An app of go-dqlite that has handed leadership over gives up its vote next, answers meanwhile, and does not try twice. If we took
   * the surplus vote from another one first, it would stop with its own.
   */
  #mayPredecessorLeave(states: readonly MemberState[]): boolean {
    const isVoterOfC = ({ role, metadata, health }: MemberState): boolean =>
      role === 'voter' && metadata !== undefined && health === undefined
    return performance.now() - this.#leaderSinceMs < watchMs && states.some(isVoterOfC)
  }

  /** Whether there is nothing to do, whatever the members' metrics say: those only rule candidates out, unless a disk is bad. */
  #isSettled(states: readonly MemberState[]): boolean {
    const { identity, targets, isSomeDiskBad } = this.#options
    const domain = states.find(({ id }) => id === identity.id)?.metadata?.failureDomain
    if (isSomeDiskBad() || (targets.leaderDomain !== undefined && targets.leaderDomain !== domain)) return false
    return adjustment(targets, this.#presence.lenient(states), identity.id) === undefined
  }

  /** One step of leadership towards its domain, if one is due. Gives the time after which to look again, at the latest. */
  async #place(states: readonly MemberState[], signal: AbortSignal): Promise<number> {
    const { client, identity, targets, hears, isBusy, onWarning } = this.#options
    if (signal.aborted) return Infinity
    if (isNowhere(targets, states))
      this.#warn(`leaderDomain is ${targets.leaderDomain}, but no member is in that failure domain`)
    const fit = placedLeaders(targets, states, identity.id)
    const candidates = fit.filter(({ id, role }) => role === 'spare' || (hears(id) && !isBusy(id)))
    const commitIndex = states.find(({ id }) => id === identity.id)?.health?.commitIndex ?? Infinity
    const chosen = this.#placement.choose(performance.now(), candidates, commitIndex)
    if (chosen?.role === 'voter') {
      onWarning(
        `leadership is handed over to member ${chosen.id}: leaderDomain is ${targets.leaderDomain} here; ` +
          'if this repeats, give all members the same leaderDomain, or see in the log of that member why it does not stay the leader',
      )
      await client.transfer(chosen.id, { signal }).catch((error: unknown) => {
        // The end of our leadership is what was asked for.
        if (!signal.aborted) this.#warn(`leadership was not handed over: ${(error as Error).message}`)
      })
    } else if (chosen !== undefined) await this.#promote(chosen.id, signal)
    // Also for one that the node does not hear: just back, it answers us first.
    return fit.length > 0 ? Math.max(watchMs, this.#placement.restMs(performance.now())) : Infinity
  }

  // ------------------------------------------------------------------------------------------------ leaving

  /**
   * Before this member stops: its role to another one that is online, leadership to another voter, itself a spare.
   * Never throws: what cannot be handed over within the time is left, and the others replace it.
   */
  async handOver(timeoutMs: number): Promise<void> {
    const { identity, status } = this.#options
    const { leader, servers } = status()
    // A voter waits for an election: it might take the majority along.
    const votes = this.#isReady && servers.some(({ id, role }) => id === identity.id && role === 'voter')
    if (leader === undefined && !votes) return
    const over = new AbortController()
    const { signal } = over
    const endMs = performance.now() + timeoutMs
    // With that text the next leader has seen a voter too many, and made us a spare before we asked.
    const matters = (error: unknown): boolean => !signal.aborted && messageOf(error) !== hasRoleText
    const done = this.#passAll(timeoutMs, signal)
      .catch((error: unknown) => {
        // Once more: somebody's late "make it a standby" may have taken the vote from our successor.
        const leftMs = endMs - performance.now()
        if (!matters(error) || leftMs < 1) throw error
        return this.#passAll(leftMs, signal)
      })
      .catch((error: unknown) => {
        if (matters(error)) this.#warn(`not everything was handed over: ${messageOf(error)}`)
      })
      .finally(() => over.abort())
    if (leader !== undefined) await forAWhile(done, watchMs)
    while (!signal.aborted) {
      if (await this.#inquiry.isNobodyLeft({ timeoutMs: probeTimeoutMs, signal })) over.abort()
      await forAWhile(done, watchMs)
    }
    await done
  }

  async #passAll(timeoutMs: number, signal: AbortSignal): Promise<void> {
    const { client, identity, isLeading, status, targets } = this.#options
    const endMs = performance.now() + timeoutMs
    const left = (): number => Math.max(1, endMs - performance.now())
    const call = (): CallOptions => ({ timeoutMs: left(), signal })
    const probeMs = (): number => Math.min(Math.ceil(left() * probePart), probeTimeoutMs)
    const members = (this.#members = await client.members(call()))
    if (members.length < 2) return
    const states = await this.#inquiry.withHealth(members, await this.#inquiry.states(members, probeMs()), probeMs())
    const best = successors(states, identity.id)
    const plan = best && (await this.#inquiry.laggardsLast(best, members, states, probeMs()))
    const isReplaced = plan !== undefined && (await this.#passRole(plan, endMs - timeoutMs * leadershipPart, signal))
    const isVoter = (each: MemberState): boolean => each.role === 'voter' && each.id !== identity.id
    // Or, should our log be damaged, the file would say that nobody else has it. `whenEnded` waits for it.
    if (isReplaced && !states.some(isVoter)) void this.#write(await client.members(call()))
    if (isLeading() && (isReplaced || states.some((each) => isVoter(each) && each.metadata !== undefined)))
      await client.transfer(undefined, call())
    const now = status().servers.map(({ id, role }) => ({ ...states.find((each) => each.id === id), id, role }))
    const self = members.find(({ id }) => id === identity.id)
    if (isReplaced || hasSurplusVote(targets, now, identity.id)) await client.assign(identity.id, 'spare', call())
    // The leader may be promoting us, and go by what we have acknowledged before we were gone. This withdraws it.
    else if (self !== undefined && wouldTakeMajority(states, self.id)) await client.assign(self.id, self.role, call())
  }

  /** True if one of them was given it by `endMs`. Who has it already was given it for another member that leaves. */
  async #passRole({ role, candidates }: RoleChange, endMs: number, signal: AbortSignal): Promise<boolean> {
    const left = (): number => Math.max(1, endMs - performance.now())
    for (const id of candidates) {
      if (signal.aborted || performance.now() >= endMs) break
      const outcome = await (role === 'voter'
        ? this.#passVote(id, left, signal)
        : this.#assign(id, role, { timeoutMs: left(), signal }))
      if (outcome === 'given') return true
    }
    return false
  }

  /**
   * The candidate may be leaving, too. It declines to answer before it looks which role it has, and we ask it after it has got the
   * vote: so it knows of that vote and passes it on, or we know that it goes. If both, there may be a vote too many, which is then ours.
   */
  async #passVote(id: ServerId, left: () => number, signal: AbortSignal): Promise<Assigned> {
    const candidate = this.#members.find((each) => each.id === id)!
    const ask = (): Promise<boolean> =>
      this.#inquiry.stays(candidate, { timeoutMs: Math.min(left(), probeTimeoutMs), signal })
    const stays = async (): Promise<boolean> => (await ask()) || ask() // one lost connection says nothing
    if (!(await stays())) return 'failed'
    const outcome = await this.#promote(id, signal, left())
    if (outcome !== 'given' || (await stays())) return outcome
    await this.#assign(id, 'spare', { timeoutMs: left(), signal })
    return 'failed'
  }
}
