/**
 * What the members of a cluster have answered, sorted: who speaks, who leads, whose list of members counts. Pure. Does not know
 * how they are asked (survey.ts), nor what it means (judgement.ts).
 */
import type { NodeMetrics } from '../codec/node-metrics.js'
import { majorityOf } from '../raft/configuration.js'
import type { Server, ServerId } from '../raft/types.js'

/** What a member says of itself, as far as it is needed here. */
export type Figures = Pick<
  NodeMetrics,
  | 'state'
  | 'term'
  | 'lastIndex'
  | 'lastTerm'
  | 'isCatchingUp'
  | 'disk'
  | 'diskWaitMs'
  | 'certificate'
  | 'unreached'
  | 'followers'
> &
  Partial<
    Pick<
      NodeMetrics,
      | 'id'
      | 'address'
      | 'brokenWays'
      | 'electionTimeoutMs'
      | 'cluster'
      | 'conflictIndex'
      | 'commitIndex'
      | 'lastApplied'
      | 'checksum'
      | 'divergedAt'
    >
  >

export interface Answer {
  readonly address: string
  /** Why it did not answer. */
  readonly problem?: string
  /** Somebody is there, and refuses us, or we him: as a rule for TLS. */
  readonly isRefused?: boolean
  /** Whom it takes for the leader; members without a vote name nobody. */
  readonly leader?: { readonly id: ServerId; readonly address: string }
  /** The members, as it knows them. */
  readonly servers: readonly Server[]
  /** Absent: it is a member of C dqlite, which cannot say. */
  readonly figures?: Figures
  /** Absent: it was not asked, or does not say. */
  readonly failureDomain?: bigint | undefined
}

export const isAsNew = (one: Figures, other: Figures): boolean =>
  one.lastTerm > other.lastTerm || (one.lastTerm === other.lastTerm && one.lastIndex >= other.lastIndex)

/** It gets no log: what it says of members is what it knew when it had another role. */
export const isSpareIn = (servers: readonly Server[], address: string): boolean =>
  servers.some((server) => server.address === address && server.role === 'spare')

export const isLeaders = ({ leader, address }: Answer): boolean => leader?.address === address
/** The name of a member that is gone may lead to another one, which has got its IP address. One of C dqlite does not say who it is. */
export const isFrom = ({ id, address }: Server, answer: Answer): boolean =>
  answer.address === address && (answer.figures?.id ?? String(id)) === String(id)
export const nameOf = ({ id, address }: Pick<Server, 'id' | 'address'>): string => `${id} (${address})`
export const names = (servers: readonly Server[]): string => servers.map(nameOf).join(', ')
export const keyOf = (servers: readonly Server[]): string =>
  servers
    .map(({ id, address, role }) => `${id} ${address} ${role}`)
    .sort()
    .join('\n')

/** A voter that answers, and what it says of itself. */
export interface Voter {
  readonly server: Server
  readonly figures: Figures | undefined
}

/** The answers, sorted. */
export interface Survey {
  readonly speaking: readonly Answer[]
  /** Those of them that know members. */
  readonly members: readonly Answer[]
  readonly leaders: readonly Answer[]
  /** The members, by who knows best. */
  readonly view: readonly Server[]
  readonly answering: (server: Server) => Answer | undefined
  readonly voters: readonly Server[]
  /** The voters that answer, those that do not, and how many must agree. */
  readonly here: readonly Voter[]
  readonly missing: readonly Server[]
  readonly majority: number
  /** Of the missing: see `isRefused`. */
  readonly refused: readonly Server[]
}

export function sortAnswers(answers: readonly Answer[]): Survey {
  const speaking = answers.filter(({ problem }) => problem === undefined)
  const members = speaking.filter(({ servers }) => servers.length > 0)
  const leaders = speaking.filter(isLeaders)
  const view = chooseView(members, leaders)
  const answering = (server: Server): Answer | undefined => speaking.find((answer) => isFrom(server, answer))
  const voters = view.filter(({ role }) => role === 'voter')
  const here = voters.flatMap((server): Voter[] => {
    const answer = answering(server)
    return answer === undefined ? [] : [{ server, figures: answer.figures }]
  })
  const missing = voters.filter((server) => answering(server) === undefined)
  const majority = majorityOf(voters.length)
  const refused = missing.filter(({ address }) => answers.some((one) => one.address === address && one.isRefused))
  return { speaking, members, leaders, view, answering, voters, here, missing, majority, refused }
}

/** The leader's; or that of the newest log, as those who were made spares or removed keep an old one; or, beside C dqlite, the one that most have. */
function chooseView(members: readonly Answer[], leaders: readonly Answer[]): readonly Server[] {
  const leader = leaders.find(({ servers }) => servers.length > 0)
  if (leader !== undefined) return leader.servers
  if (members.length > 0 && members.every(({ figures }) => figures !== undefined))
    return members.reduce((newest, one) => (isAsNew(newest.figures!, one.figures!) ? newest : one)).servers
  const counts = new Map<string, { count: number; servers: readonly Server[] }>()
  for (const { servers } of members) {
    const key = keyOf(servers)
    counts.set(key, { count: (counts.get(key)?.count ?? 0) + 1, servers })
  }
  return [...counts.values()].sort((a, b) => b.count - a.count)[0]?.servers ?? []
}
