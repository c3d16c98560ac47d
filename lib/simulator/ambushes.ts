/**
 * Faults that wait until a leader sends a snapshot, and strike in the middle of it. That is over within some milliseconds, and a
 * fault that has its moment from a plan hardly ever meets one. Does not know how a fault is done.
 */
import type { Machine } from './machine.js'
import type { Fault } from './plan.js'

interface Aimed {
  readonly fault: Fault
  readonly receiver: Machine
  eventsLeft: number
}

export class Ambushes {
  readonly #machines: readonly Machine[]
  readonly #strike: (fault: Fault) => void
  readonly #waiting: { readonly fault: Fault; readonly events: number }[] = []
  #aimed: Aimed | undefined

  constructor(machines: readonly Machine[], strike: (fault: Fault) => void) {
    this.#machines = machines
    this.#strike = strike
  }

  /** It strikes after so many events of the receiver. The target 'leader' is the sender, any other the receiver. */
  lay(fault: Fault, events: number): void {
    this.#waiting.push({ fault, events })
  }

  afterEvent(machine: Machine): void {
    const aimed = (this.#aimed ??= this.#aim(machine))
    if (aimed?.receiver !== machine || aimed.eventsLeft-- > 0) return
    this.#aimed = undefined
    this.#strike(aimed.fault)
  }

  #aim(sender: Machine): Aimed | undefined {
    if (this.#waiting.length === 0) return undefined
    const to = sender.raft?.progress().find(({ state }) => state === 'snapshot')?.id
    const receiver = this.#machines.find(({ id, life }) => id === to && life === 'up')
    if (receiver === undefined) return undefined
    const { fault, events } = this.#waiting.shift()!
    const aimed =
      'target' in fault ? { ...fault, target: (fault.target === 'leader' ? sender : receiver).number } : fault
    return { fault: aimed, receiver, eventsLeft: events }
  }
}
