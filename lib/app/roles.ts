/**
 * Who should have which role, and who should lead: pure functions of the members, who of them answers, and what is aimed at. The rules are
 * those of go-dqlite (client-protocol §13.2), so that its programs and ours may lead one after the other without
 * undoing each other's work, and some more: ties are decided by id, the second of two members has a copy of the data,
 * voters that are gone are given up without a replacement where the cluster then survives more, no failure domain keeps a
 * majority of five or more voters if that can be helped, and votes go from full disks to those with room. Does not know how a
 * member is asked, nor how a role is given.
 */
import type { Role, ServerId } from '../raft/types.js'

export interface RoleTargets {
  /** Odd, at least 3. */
  readonly voters: number
  readonly standbys: number
  /** The failure domain in which the leader should be; absent: any. */
  readonly leaderDomain?: bigint | undefined
}

export interface MemberState {
  readonly id: ServerId
  readonly role: Role
  /** What the member says of itself; absent: it does not answer, or is of no more use than one that does not. */
  readonly metadata?: { readonly failureDomain: bigint; readonly weight: bigint } | undefined
  /** Absent: it does not say, as no member of C does. */
  readonly health?: Health | undefined
  /** Its disk has been full for so long that it is not waited for. */
  readonly staysFull?: boolean
  /** It does not answer, and is still waited for: `metadata` is what it said last, or a guess. */
  readonly isAwaited?: boolean
  /** It does not answer, as TLS with it fails for a certificate: once the connections that it has are lost, it is gone. */
  readonly isRefused?: boolean
  /** It gets a vote only where one is missing. */
  readonly isOnProbation?: boolean
}

/** Of a member's metrics. */
export interface Health {
  readonly disk: 'good' | 'full' | 'slow' | 'stalled' | 'failed'
  readonly diskWaitMs?: number
  readonly isCatchingUp: boolean
  readonly uptimeMs: number
  readonly commitIndex: number
  readonly lastPersisted: number
  readonly lastApplied: number
}

/** Give this role to the first of the candidates that can take it, then look again. */
export interface RoleChange {
  readonly role: Role
  readonly candidates: readonly ServerId[]
}

/** With fewer members the loss of any voter stops the cluster: a second one has the data, and no vote. */
const membersMin = 3

/** Who has stored nothing for so long is no candidate, and the first of a surplus. Its role goes only when it has stalled. */
const candidateWaitMsMax = 3000

/** Sooner than its member calls it stalled. */
export const standsStill = (health: Pick<Health, 'disk' | 'diskWaitMs'> | undefined): boolean =>
  health?.disk === 'stalled' || (health?.diskWaitMs ?? 0) >= candidateWaitMsMax

interface Online extends MemberState {
  readonly metadata: NonNullable<MemberState['metadata']>
}

const isOnline = (member: MemberState): member is Online => member.metadata !== undefined
export const isFull = (member: MemberState): boolean => member.health?.disk === 'full'
/** Only these get a vote: another would not catch up, and no member can be added while it is waited for. */
const withRoom = (members: readonly Online[]): Online[] => members.filter((each) => !isFull(each))
/** Only these get the vote of another one who answers. */
const dependable = (members: readonly Online[]): Online[] =>
  withRoom(members).filter(({ isOnProbation }) => isOnProbation !== true)
const domainsOf = (members: readonly Online[]): Set<bigint> =>
  new Set(members.map((each) => each.metadata.failureDomain))
const countIn = (members: readonly Online[], domain: bigint): number =>
  members.filter(({ metadata }) => metadata.failureDomain === domain).length
const idsOf = (members: readonly MemberState[]): ServerId[] => members.map(({ id }) => id)

function compare(a: bigint, b: bigint): number {
  return a < b ? -1 : a > b ? 1 : 0
}

const byId = (a: MemberState, b: MemberState): number => compare(a.id, b.id)

/** Full disks last. Those that would bring a new failure domain first, then the lighter ones, then those that have the data already. */
function bestFirst(members: readonly Online[], domains: ReadonlySet<bigint>): Online[] {
  const isKnown = (each: Online): number => Number(domains.has(each.metadata.failureDomain))
  const isSpare = (each: Online): number => Number(each.role === 'spare')
  return members.toSorted(
    (a, b) =>
      Number(isFull(a)) - Number(isFull(b)) ||
      isKnown(a) - isKnown(b) ||
      compare(a.metadata.weight, b.metadata.weight) ||
      isSpare(a) - isSpare(b) ||
      byId(a, b),
  )
}

/**
 * Last the voters without whom those with room would be no majority. Else full disks first, then who has lost entries, unless a failure
 * domain would go with one, or keep a majority, and need not; then those whose failure domain has the most others of their role, then those
 * outside `leaderDomain`, then the heavier ones. Never the leader.
 */
function worstFirst(members: readonly Online[], leader: ServerId, leaderDomain?: bigint): Online[] {
  const size = (each: Online): number => countIn(members, each.metadata.failureDomain)
  const crowdingWithout = (each: Online): number => crowding(members.filter((other) => other !== each))
  const isPlaced = (each: Online): number => Number(each.metadata.failureDomain === leaderDomain)
  const hasLost = (each: Online): number => Number(each.health?.isCatchingUp === true)
  const isAlone = (each: Online): number => Number(size(each) === 1)
  const hasRoomToSpare = spareVoters(withRoom(members).length - 1, members.length - 1) >= 0
  const isNeeded = (each: Online): number => Number(each.role === 'voter' && !isFull(each) && !hasRoomToSpare)
  return members
    .filter(({ id }) => id !== leader)
    .sort(
      (a, b) =>
        isNeeded(a) - isNeeded(b) ||
        isAlone(a) - isAlone(b) ||
        crowdingWithout(a) - crowdingWithout(b) ||
        Number(isFull(b)) - Number(isFull(a)) ||
        hasLost(b) - hasLost(a) ||
        size(b) - size(a) ||
        isPlaced(a) - isPlaced(b) ||
        compare(b.metadata.weight, a.metadata.weight) ||
        byId(a, b),
    )
}

const change = (role: Role, members: readonly MemberState[]): RoleChange | undefined =>
  members.length === 0 ? undefined : { role, candidates: idsOf(members) }

/** How many more voters may fail; below 0: nothing can be committed. */
const spareVoters = (online: number, all: number): number => online - (Math.floor(all / 2) + 1)

const hasMajority = (members: readonly MemberState[]): boolean => {
  const voters = members.filter(({ role }) => role === 'voter')
  return spareVoters(voters.filter(isOnline).length, voters.length) >= 0
}

/** How many voters more than may fail the largest failure domain has. 0 also for fewer than three domains: one of those always has. */
function crowding(voters: readonly Online[]): number {
  const sizes = [...domainsOf(voters)].map((domain) => countIn(voters, domain))
  return sizes.length < 3 ? 0 : Math.max(0, Math.max(...sizes) - spareVoters(voters.length, voters.length))
}

/** If of enough voters some share a failure domain: who would bring another one, or else make the largest less crowded; the best first. */
function spreaders(targets: RoleTargets, online: readonly Online[]): Online[] {
  const voters = online.filter(({ role }) => role === 'voter')
  const domains = domainsOf(voters)
  if (voters.length !== targets.voters || domains.size === voters.length) return []
  // Its domain may be unknown, and it would be the one to lose its vote.
  if (voters.some(({ isAwaited }) => isAwaited === true)) return []
  const withFewerVotersThan = (count: number): Online[] =>
    bestFirst(dependable(online), domains).filter(({ metadata }) => countIn(voters, metadata.failureDomain) < count)
  let others = withFewerVotersThan(1)
  if (others.length === 0 && crowding(voters) > 0)
    others = withFewerVotersThan(spareVoters(voters.length, voters.length))
  return [...others.filter(({ role }) => role === 'standby'), ...others.filter(({ role }) => role === 'spare')]
}

/**
 * Of two voters neither may fail, and a member that has only just come is the likeliest to: so stand-bys first, whatever else speaks
 * for the others.
 */
export const secondVoters = (candidates: readonly MemberState[]): MemberState[] =>
  withRoom(candidates.filter(isOnline)).sort((a, b) => Number(a.role === 'spare') - Number(b.role === 'spare'))

/** The next change that the leader should make; undefined: all is well, or as well as it can be. */
export function adjustment(
  targets: RoleTargets,
  members: readonly MemberState[],
  leader: ServerId,
): RoleChange | undefined {
  if (members.length < 2) return undefined
  const online = members.filter(isOnline)
  const withRole = (role: Role): Online[] => online.filter((each) => each.role === role)
  const [voters, standbys, spares] = [withRole('voter'), withRole('standby'), withRole('spare')]
  const offline = members.filter((each) => !isOnline(each)).sort(byId)
  const offlineVoters = offline.filter(({ role }) => role === 'voter')
  const offlineStandbys = offline.filter(({ role }) => role === 'standby')
  // A change is in force as soon as it is in the leader's log (dissertation §4.1), and whoever leads next must win the voters that
  // it names. One that cannot be committed would go on stopping a cluster whose other voters have come back.
  if (!hasMajority(members)) return undefined
  if (members.length < membersMin)
    return change(
      'standby',
      [...voters, ...spares].filter(({ id }) => id !== leader),
    )

  // Those that are gone go first: a candidate that fails again and again would keep them their votes.
  const spreading = offlineVoters.length === 0 ? change('voter', spreaders(targets, online)) : undefined
  if (spreading !== undefined) return spreading

  if (voters.length < targets.voters) {
    const candidates = bestFirst(withRoom([...standbys, ...spares]), domainsOf(voters))
    if (candidates.length > 0) return change('voter', voters.length === 1 ? secondVoters(candidates) : candidates)
    // Nobody can replace them. Given up, they no longer count for the majority; back, they are candidates.
    const all = voters.length + offlineVoters.length
    if (spareVoters(voters.length, voters.length) > spareVoters(voters.length, all))
      return change('spare', offlineVoters)
  } else {
    // Before surplus voters that are there: without those the ones that are not could be the majority.
    if (offlineVoters.length > 0) return change('spare', offlineVoters)
    const surplus =
      voters.length > targets.voters ? change('spare', worstFirst(voters, leader, targets.leaderDomain)) : undefined
    if (surplus !== undefined) return surplus
  }

  if (standbys.length < targets.standbys && spares.length > 0)
    return change('standby', bestFirst(spares, domainsOf(standbys)))
  if (standbys.length > targets.standbys) return change('spare', worstFirst(standbys, leader))
  return change('spare', offlineStandbys) ?? relief(voters, [...standbys, ...spares], leader)
}

/**
 * A voter more, so that one whose disk stays full is the surplus next. Not at the price of a failure domain: a full disk still
 * votes, and a majority that is lost with one domain is worse than writes that wait for room. A full leader hands over by itself.
 */
function relief(voters: readonly Online[], others: readonly Online[], leader: ServerId): RoleChange | undefined {
  const isNoWorse = (next: readonly Online[]): boolean =>
    domainsOf(next).size >= domainsOf(voters).size && crowding(next) <= crowding(voters)
  for (const full of voters.filter(({ id, staysFull }) => staysFull === true && id !== leader)) {
    const rest = voters.filter((each) => each !== full)
    const candidates = dependable(others).filter((each) => isNoWorse([...rest, each]))
    if (candidates.length > 0) return change('voter', bestFirst(candidates, domainsOf(rest)))
  }
  return undefined
}

/**
 * Who should lead in the place of a leader outside `leaderDomain`, the best first, once `adjustment` has nothing left to do: voters
 * there, or, if none is, members that have to get a vote first. Only who says that it is well: so no member of C.
 */
export function placedLeaders(
  { leaderDomain }: RoleTargets,
  members: readonly MemberState[],
  leader: ServerId,
): MemberState[] {
  const placed = members.filter(isOnline).filter(({ metadata }) => metadata.failureDomain === leaderDomain)
  if (members.length < membersMin || placed.some(({ id }) => id === leader)) return []
  const voters = members.filter(({ role }) => role === 'voter')
  // A leader is given up for an election that is sure, and for a successor that can commit (decisions 13 and 14).
  if (voters.some(({ health }) => health?.isCatchingUp === true)) return []
  if (spareVoters(withRoom(voters.filter(isOnline)).length, voters.length) < 0) return []
  const placedVoters = placed.filter(({ role }) => role === 'voter')
  // One that is away for a moment may be of that domain.
  if (placedVoters.length === 0 && !voters.every(isOnline)) return []
  const isWell = ({ health }: Online): boolean => health?.disk === 'good' && !health.isCatchingUp
  return bestFirst((placedVoters.length > 0 ? placedVoters : placed).filter(isWell), new Set())
}

/** Whether `leaderDomain` is known to be that of no member, of enough of them for it to matter. */
export function isNowhere({ leaderDomain }: RoleTargets, members: readonly MemberState[]): boolean {
  if (leaderDomain === undefined || members.length < membersMin) return false
  return members.every((each) => isOnline(each) && each.metadata.failureDomain !== leaderDomain)
}

/** The role that a member takes when it starts; undefined: it keeps what it has. */
export function roleAtStart(targets: RoleTargets, members: readonly MemberState[], self: ServerId): Role | undefined {
  const member = members.find(({ id }) => id === self)
  if (member?.role !== 'spare' || !hasMajority(members)) return undefined // as in `adjustment`
  if (members.length < membersMin) return 'standby'
  const online = members.filter(isOnline)
  const count = (role: Role): number => online.filter((each) => each.role === role).length
  if (count('voter') < targets.voters && !isFull(member)) return 'voter'
  return count('standby') < targets.standbys ? 'standby' : undefined
}

/**
 * The leader has a reason to give it a vote, for the sake of its failure domain. It does not ask for that: all of its domain that
 * start now would, and the majority would depend on them.
 */
export const isSpreader = (targets: RoleTargets, members: readonly MemberState[], self: ServerId): boolean =>
  spreaders(targets, members.filter(isOnline)).some(({ id }) => id === self)

/** Who takes over the role of a member that leaves; undefined: nobody can, or there is nothing to take over. */
export function successors(members: readonly MemberState[], self: ServerId): RoleChange | undefined {
  const member = members.find(({ id }) => id === self)
  if (member === undefined || member.role === 'spare') return undefined
  const others = members.filter(isOnline).filter(({ id }) => id !== self)
  const withRole = (role: Role): Online[] => others.filter((each) => each.role === role)
  const domains = domainsOf(withRole(member.role))
  const standbys = member.role === 'voter' ? bestFirst(withRole('standby'), domains) : []
  return change(member.role, withRoom([...standbys, ...bestFirst(withRole('spare'), domains)]))
}

/**
 * Of one that leaves, though nobody has replaced it: an even number vote, as after a removal, or too many, as when others have come
 * or gone meanwhile. Its vote would only raise the majority that the rest needs.
 */
export function hasSurplusVote(targets: RoleTargets, members: readonly MemberState[], self: ServerId): boolean {
  const voters = members.filter(({ role }) => role === 'voter')
  const others = voters.filter(({ id }) => id !== self)
  const areTooMany = voters.length % 2 === 0 || voters.length > targets.voters
  return areTooMany && others.length < voters.length && withRoom(others.filter(isOnline)).length > 0
}

/** Of one that leaves without a vote: if it were given one just now, those who stay, if any, would be no majority. */
export function wouldTakeMajority(members: readonly MemberState[], self: ServerId): boolean {
  const voters = members.filter(({ role }) => role === 'voter')
  const staying = voters.filter(isOnline).length
  return voters.every(({ id }) => id !== self) && staying > 0 && 2 * staying <= voters.length + 1
}

/** What `adjustment` may leave to be desired, though it has nothing to suggest: worth another look soon. */
export function isWanting(members: readonly MemberState[]): boolean {
  if (members.some(({ isOnProbation }) => isOnProbation === true)) return true
  const away = members.filter((each) => !isOnline(each))
  if (members.length < membersMin || away.length === 0) return false
  if (away.some(({ role }) => role !== 'spare')) return true
  // Nobody tells of a spare that is back, and it may be of the failure domain without which the voters do not survive another.
  const voters = members.filter(isOnline).filter(({ role }) => role === 'voter')
  return domainsOf(voters).size === 2 || crowding(voters) > 0
}
