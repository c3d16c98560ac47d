/**
 * Whom a leader still counts on. What a member is at one look costs it no role; what it is at every look for `offlineAfterMs` does.
 * Knows since when; does not know how a member is asked, nor who gets which role.
 */
import type { ServerId } from '../raft/types.js'
import { isFull, type MemberState, type RoleTargets } from './roles.js'

/** Whether a spare would be heard shows only when it has a role again: after so many times `offlineAfterMs`. */
const muteRestTimes = 12

export interface PresenceOptions {
  readonly self: ServerId
  readonly targets: RoleTargets
  readonly offlineAfterMs: number
  /** This member has a role, and answers the node. */
  readonly hears: (id: ServerId) => boolean
  readonly hasStalled: (id: ServerId) => boolean
}

export class Presence {
  readonly #options: PresenceOptions
  /** Since when members do not answer, and what they said before. */
  readonly #silentSinceMs = new Map<ServerId, number>()
  readonly #metadata = new Map<ServerId, NonNullable<MemberState['metadata']>>()
  #fullSinceMs = new Map<ServerId, number>()
  #mute = new Map<ServerId, { readonly sinceMs: number; readonly untilMs: number }>()

  constructor(options: PresenceOptions) {
    this.#options = options
  }

  /** Who comes and goes from now on, we do not see. */
  lookAway(): void {
    for (const each of [this.#silentSinceMs, this.#fullSinceMs, this.#mute]) each.clear()
  }

  onNobodyFull(): void {
    this.#fullSinceMs.clear()
  }

  /**
   * Who answers us for long, and not the node, is as good as away: to answer the node it must make a connection itself. Only who has
   * told its health: a member of C is silent while a snapshot arrives.
   */
  withoutMute(states: readonly MemberState[]): MemberState[] {
    const { self, targets, offlineAfterMs, hears } = this.#options
    const nowMs = performance.now()
    const before = this.#mute
    this.#mute = new Map()
    const judged = states.map((state) => {
      const { id, role, metadata, health } = state
      let mute = before.get(id)
      if (role !== 'spare') {
        // It may die again and again: to be down neither clears it nor counts against it.
        if (metadata === undefined && mute !== undefined && !hears(id)) this.#mute.set(id, mute)
        if (health === undefined || id === self || hears(id)) return state
        mute = { sinceMs: mute?.sinceMs ?? nowMs, untilMs: nowMs }
      } else if (mute === undefined || nowMs - mute.untilMs >= muteRestTimes * offlineAfterMs) return state
      this.#mute.set(id, mute)
      return mute.untilMs - mute.sinceMs > offlineAfterMs ? { ...state, metadata: undefined } : state
    })
    // Better than none: who is still mute gets no vote.
    const isShort = judged.filter(({ metadata }) => metadata !== undefined).length < targets.voters
    return judged.map((state, i) => (isShort && state.role === 'spare' ? states[i]! : state))
  }

  /** A disk that is full for a moment, until a snapshot has been given up or a log rotated, costs no vote. */
  withFullness(states: readonly MemberState[]): MemberState[] {
    const nowMs = performance.now()
    const before = this.#fullSinceMs
    this.#fullSinceMs = new Map(states.filter(isFull).map(({ id }) => [id, before.get(id) ?? nowMs]))
    return states.map((state) => {
      const sinceMs = this.#fullSinceMs.get(state.id) ?? Infinity
      return { ...state, staysFull: nowMs - sinceMs >= this.#options.offlineAfterMs }
    })
  }

  /**
   * A member that is away for a moment, because it restarts, keeps its role. So does one that the node hears, unless it has stalled or is refused: what it catches up
   * with may fill its link, so that no new connection is in time.
   */
  lenient(states: readonly MemberState[]): MemberState[] {
    const { self, offlineAfterMs, hears, hasStalled } = this.#options
    const nowMs = performance.now()
    const known = new Set(states.map(({ id }) => id))
    for (const each of [this.#silentSinceMs, this.#metadata])
      for (const id of each.keys()) if (!known.has(id)) each.delete(id)
    return states.map((state) => {
      if (state.metadata !== undefined) {
        this.#silentSinceMs.delete(state.id)
        this.#metadata.set(state.id, state.metadata)
        return state
      }
      // It has none to keep, and as the best candidate it would stand in the way of every other change.
      if (state.role === 'spare') return state
      // Disks that have stalled together do not come back at the same moment.
      if (hasStalled(self) && hasStalled(state.id)) this.#silentSinceMs.delete(state.id)
      const sinceMs = this.#silentSinceMs.get(state.id) ?? nowMs
      this.#silentSinceMs.set(state.id, sinceMs)
      const isOfUse = hears(state.id) && !hasStalled(state.id) && state.isRefused !== true
      if (nowMs - sinceMs >= offlineAfterMs && !isOfUse) return state
      return { ...state, isAwaited: true, metadata: this.#metadata.get(state.id) ?? { failureDomain: 0n, weight: 0n } }
    })
  }
}
