/**
 * Faults that wait until a member is in the middle of something. That is over within some milliseconds, and a fault that has its
 * time from a plan hardly ever meets it. Does not know how a fault is done.
 */
import type { Machine } from './machine.js'
import type { Ambush, Fault, Moment } from './plan.js'

type Laid = Fault & { readonly ambush: Ambush }

/** Is this member, which has just done something, in the middle of it? */
const isAt: Readonly<Record<Exclude<Moment, 'snapshot'>, (machine: Machine) => boolean | undefined>> = {
  start: ({ life }) => life === 'starting',
  stop: ({ life }) => life === 'stopping',
  candidacy: ({ raft }) => raft?.state === 'candidate',
  takeover: ({ raft }) => raft?.state === 'leader' && !raft.hasCommittedInTerm,
  transfer: ({ raft }) => raft?.isTransferring,
  promotion: ({ raft }) => raft?.isPromoting,
  change: ({ raft }) => raft && raft.configurationAt(raft.lastIndex).index > Math.max(1, raft.commitIndex),
}

export class Ambushes {
  readonly #machines: readonly Machine[]
  readonly #strike: (fault: Fault) => void
  readonly #waiting: Laid[] = []
  /** One at a time. */
  #aimed: { readonly fault: Fault; readonly victim: Machine; eventsLeft: number } | undefined

  constructor(machines: readonly Machine[], strike: (fault: Fault) => void) {
    this.#machines = machines
    this.#strike = strike
  }

  /** The target 'leader' stays whoever leads; any other becomes the member that is in the middle of it. */
  lay(fault: Laid): void {
    this.#waiting.push(fault)
  }

  afterEvent(machine: Machine): void {
    if (this.#aimed === undefined && this.#waiting.length === 0) return
    // Of a victim that has ended no event may come any more.
    if (this.#aimed?.victim.process === undefined) this.#aim(machine)
    const aimed = this.#aimed
    if (aimed?.victim !== machine || aimed.eventsLeft-- > 0) return
    this.#aimed = undefined
    this.#strike(aimed.fault)
  }

  #aim(machine: Machine): void {
    this.#aimed = undefined
    for (const [place, laid] of this.#waiting.entries()) {
      const victim = this.#victimOf(laid.ambush.moment, machine)
      if (victim === undefined) continue
      this.#waiting.splice(place, 1)
      const fault = 'target' in laid && laid.target !== 'leader' ? { ...laid, target: victim.number } : laid
      this.#aimed = { fault, victim, eventsLeft: laid.ambush.events }
      return
    }
  }

  #victimOf(moment: Moment, machine: Machine): Machine | undefined {
    if (moment !== 'snapshot') return isAt[moment](machine) === true ? machine : undefined
    const receiver = machine.raft?.progress().find(({ state }) => state === 'snapshot')
    return this.#machines.find(({ id, life }) => id === receiver?.id && life === 'up')
  }
}
