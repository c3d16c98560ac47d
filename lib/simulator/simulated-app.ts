/**
 * What an `App` does beside its node, in one life of a simulated process: the product's `Membership` with a client of its own. Its
 * files are never lost nor late, and it knows all addresses. Does not know what must come of it.
 */
import { askingNode, Membership } from '../app/membership.js'
import { Client } from '../client/client.js'
import type { DqliteError } from '../errors.js'
import type { Node } from '../node/node.js'
import type { NodeEvent } from '../node/raft-report.js'
import type { Victims } from './faults.js'
import { dir, type Machine } from './machine.js'
import type { Apps } from './plan.js'

export const rolesAdjustmentMs = 10_000
const handoverMs = 10_000

export class SimulatedApp {
  /** Connections to its own node that it has ever made. */
  links = 0
  readonly #node: Node
  readonly #client: Client
  readonly #membership: Membership
  #failure: string | undefined

  constructor({ world, network, machines }: Victims, machine: Machine, { targets, offlineAfterMs }: Apps) {
    const { id, name, process, station } = machine
    const { address } = station
    const node = (this.#node = machine.node!)
    this.#client = new Client(
      {
        addresses: machines.map((each) => each.station.address),
        timeoutMs: 10_000,
        dial: (to, { signal }) => network.dial(process!, address, to, signal),
      },
      {
        neighbour: {
          address,
          connect: () => {
            this.links++
            return node.connectLocally()
          },
          leader: () => node.status.leader?.address,
          members: () => this.#membership.members.map((each) => each.address),
          known: () => [],
          cluster: () => node.cluster,
          isLeftOut: () => false,
        },
      },
    )
    this.#membership = new Membership({
      identity: { id, address },
      dir,
      files: {
        isJoining: async () => machine.isJoining,
        markJoining: async () => void (machine.isJoining = true),
        unmarkJoining: async () => void (machine.isJoining = false),
        writeMembers: async () => undefined,
      },
      client: this.#client,
      targets,
      rolesAdjustmentMs,
      offlineAfterMs,
      ...askingNode(node),
      findStrangers: async () => [],
      declineRoles: (why) => node.declineRoles(this.#failure ?? why),
      onTold: () => undefined,
      onWarning: (text) => world.trace(`the app of ${name} warns: ${text}`),
    })
    this.#membership.start(() => world.trace(`the app of ${name} is ready`))
  }

  onEvent(event: NodeEvent): void {
    if (event.type === 'leader') this.#membership.onLeader(event.leader)
    if (event.type !== 'snapshot') this.#membership.wake()
  }

  onFailure({ code }: DqliteError): void {
    this.#failure = code
    this.#membership.onLeader(undefined)
    this.#node.declineRoles(code)
  }

  async leave(): Promise<void> {
    await this.#membership.stop()
    if (this.#failure === undefined) await this.#membership.handOver(handoverMs)
    await this.#client.close()
  }
}
