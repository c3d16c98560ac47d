/**
 * How the members are, by asking each of them. Knows which question costs what, and whose answer is not to be believed; does not know
 * when to ask, and changes nothing.
 */
import type { CallOptions } from '../client/call-options.js'
import type { Client } from '../client/client.js'
import { areOtherClusters, isRefusal } from '../client/discovery.js'
import { DqliteError, ifAnswered } from '../errors.js'
import type { Node } from '../node/node.js'
import type { Server, ServerId } from '../raft/types.js'
import type { Identity } from './identity.js'
import { standsStill, type MemberState, type RoleChange } from './roles.js'

/** For one member to say how it is. */
export const probeTimeoutMs = 2000
/** A standby that keeps up has stored an entry so long after its commit. */
const lagMsMax = 250

export interface InquiryOptions {
  readonly identity: Identity
  /** Asks the cluster, and single members of it. Not closed here. */
  readonly client: Client
  /** The node's, as in its metrics. */
  readonly cluster: () => string | undefined
  /** What the node knows by itself. */
  readonly status: () => Pick<Node['status'], 'leader' | 'servers' | 'isCatchingUp'>
  /** While we lead: a member with a role does not answer the node. */
  readonly isSomebodySilent: () => boolean
  /** While we lead: this member has a role, and answers the node. */
  readonly hears: (id: ServerId) => boolean
}

export class Inquiry {
  readonly #options: InquiryOptions
  readonly #stopped: AbortSignal

  constructor(options: InquiryOptions, stopped: AbortSignal) {
    this.#options = options
    this.#stopped = stopped
  }

  /** Without a time of its own it is part of the loop, and ends with it. */
  #probe(timeoutMs: number | undefined): CallOptions {
    return timeoutMs === undefined ? { timeoutMs: probeTimeoutMs, signal: this.#stopped } : { timeoutMs }
  }

  states(members: readonly Server[], timeoutMs?: number): Promise<MemberState[]> {
    return Promise.all(
      members.map(async ({ id, address, role }) => {
        let isRefused = false
        const ask = (ms?: number) =>
          this.#options.client.describe({ address, ...this.#probe(ms) }).catch((error: unknown) => {
            isRefused = isRefusal(error) && error.code === 'NO_CONNECTION'
            throw error
          })
        // The loop will look again; who leaves will not.
        const metadata = await (timeoutMs === undefined ? ifAnswered(ask()) : askTwice(timeoutMs, ask))
        return { id, role, metadata, isRefused }
      }),
    )
  }

  /**
   * Metrics, because a spare tells the node nothing, and its disk may have room again. Not at every look: they cost each member
   * another connection, and milliseconds of its event loop.
   */
  withHealth(members: readonly Server[], states: readonly MemberState[], timeoutMs?: number): Promise<MemberState[]> {
    return Promise.all(
      states.map(async (state, i) => {
        if (state.metadata === undefined) return state
        const call = { address: members[i]!.address, ...this.#probe(timeoutMs) }
        const health = await ifAnswered(this.#options.client.metrics(call))
        // The name of a member that is gone may lead to another one, which has got its IP address.
        const isAnother =
          health !== undefined &&
          (health.id !== String(state.id) || areOtherClusters(health.cluster, this.#options.cluster()))
        if (isAnother) return { ...state, metadata: undefined }
        // It stores neither entries nor a vote, whatever it answers.
        const isUseless = standsStill(health) && state.id !== this.#options.identity.id
        return { ...state, health, ...(isUseless && { metadata: undefined }) }
      }),
    )
  }

  /** A vote is given when its holder has caught up, and no other change is made meanwhile: standbys that keep up go first. */
  async laggardsLast(
    change: RoleChange,
    members: readonly Server[],
    states: readonly MemberState[],
    timeoutMs?: number,
  ): Promise<RoleChange> {
    const { role, candidates } = change
    const commitIndex = Math.max(...states.map(({ health }) => health?.commitIndex ?? 0))
    const standbys = members.filter((each) => each.role === 'standby' && candidates.includes(each.id))
    const stateOf = (id: ServerId): MemberState => states.find((each) => each.id === id)!
    const best = stateOf(candidates[0]!)
    const mayLag = best.role === 'standby' && best.health !== undefined && best.health.lastPersisted < commitIndex
    if (role !== 'voter' || standbys.length < 2 || !mayLag) return change
    await new Promise((resolve) => setTimeout(resolve, lagMsMax))
    const later = await this.withHealth(
      standbys,
      standbys.map(({ id }) => stateOf(id)),
      timeoutMs,
    )
    const keepUp = candidates.filter((id) =>
      later.some((each) => each.id === id && (each.health?.lastPersisted ?? 0) >= commitIndex),
    )
    return { role, candidates: [...new Set([...keepUp, ...candidates])] }
  }

  /** Only metrics say who has answered: they are asked of those who seem to answer us, and do not answer the node. */
  async withoutMistaken(members: readonly Server[], states: MemberState[]): Promise<MemberState[]> {
    const { identity, isSomebodySilent, hears } = this.#options
    const isDoubtful = ({ id, role, metadata }: MemberState): boolean =>
      metadata !== undefined && role !== 'spare' && id !== identity.id && !hears(id)
    return isSomebodySilent() && states.some(isDoubtful) ? this.withHealth(members, states) : states
  }

  /**
   * For one that leaves: too few voters run for a leader, or everybody else leaves, too. Who leaves declines to describe itself, but
   * still votes.
   */
  async isNobodyLeft(call: CallOptions): Promise<boolean> {
    const { client, identity, status } = this.#options
    const { servers } = status()
    // Not another cluster at that address, nor one that has removed us.
    const runs = async ({ id, address }: Server): Promise<boolean> => {
      const known = (await client.members({ address, ...call })).map((each) => each.id)
      return known.includes(id) && known.includes(identity.id)
    }
    const voters = servers.filter(({ role }) => role === 'voter')
    const [staying, running] = await Promise.all([
      Promise.all(servers.map((each) => this.stays(each, call))),
      Promise.all(voters.map((each) => this.#isSo(runs(each)))),
    ])
    return !staying.includes(true) || running.filter(Boolean).length * 2 <= voters.length
  }

  /** It neither leaves, nor is it gone. */
  stays({ address }: Server, call: CallOptions): Promise<boolean> {
    return this.#isSo(this.#options.client.describe({ address, ...call }).then(Boolean))
  }

  #isSo(answer: Promise<boolean>): Promise<boolean> {
    const { leader } = this.#options.status()
    return answer.catch((error: unknown) => {
      if (!(error instanceof DqliteError)) throw error
      // While somebody leads, who is late may only be busy.
      return error.code === 'TIMEOUT' && leader !== undefined
    })
  }
}

/** As `ifAnswered`, where much depends on one look: a second try gets what the first has left of the time. */
export async function askTwice<T>(timeoutMs: number, ask: (timeoutMs: number) => Promise<T>): Promise<T | undefined> {
  const endMs = performance.now() + timeoutMs
  const answer = await ifAnswered(ask(timeoutMs))
  const leftMs = endMs - performance.now()
  return answer === undefined && leftMs >= 1 ? ifAnswered(ask(leftMs)) : answer
}
