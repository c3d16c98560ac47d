/**
 * Whole nodes on the simulator's disks and network, under its clock, without its faults and without chance. Knows how to start
 * them and to wait in virtual time; what they are asked, and what is counted, is its user's business.
 */
import type { ClientOptions } from '../../lib/client/client.js'
import { Connection } from '../../lib/engine/connection.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { Node } from '../../lib/node/node.js'
import { faultless, Network } from '../../lib/simulator/simulated-network.js'
import { SlowDisk } from '../../lib/simulator/slow-disk.js'
import { Process, World } from '../../lib/simulator/world.js'

export const members = [1, 2, 3] as const
export const addressOf = (member: number): string => `10.0.0.${member}:9001`

const seed = 1
/** As within a rack, and the same for every packet. */
const network = { ...faultless, latencyMinMs: 0.1, latencyMaxMs: 0.1, splitting: 0, windowBytes: 1024 * 1024 }
const diskTiming = { readMs: 0.05, writeMs: 0.02, syncMs: 0.05 }
/** Of virtual time, for any step. */
const stepMsMax = 1_800_000

export class VirtualCluster {
  readonly world = new World(seed)
  readonly network = new Network(this.world, network)
  readonly #nodes: { readonly node: Node; readonly process: Process }[] = []
  readonly #user = this.#process('user')
  readonly reach: Pick<ClientOptions, 'addresses' | 'dial'> = {
    addresses: members.map(addressOf),
    dial: (address, { signal }) => this.network.dial(this.#user, 'user', address, signal),
  }

  #process(name: string): Process {
    return new Process(this.world, name, this.world.random.fork(), { rate: 1, startMs: 1000 })
  }

  /** Everything else happens within this, once; its nodes are closed afterwards. One cluster at a time. */
  async run<T>(story: () => Promise<T>): Promise<T> {
    const uninstall = this.world.install()
    using _ = this.#waitForWorkers()
    try {
      this.network.wire = this.#process('wire')
      const result = await story()
      for (const { node, process } of this.#nodes) await this.do(() => node.close(), process)
      return result
    } finally {
      uninstall()
    }
  }

  /** A statement with long values moves to a real thread in any case. Seconds would pass here meanwhile, and never as many. */
  #waitForWorkers(): Disposable {
    const { world } = this
    const { prototype } = Connection
    const original = Object.getOwnPropertyDescriptor(prototype, 'during')!
    const during = original.value as Connection['during']
    const awaited: Promise<number>[] = []
    world.interlude = () =>
      awaited.length > 0 ? Promise.allSettled(awaited.splice(0)).then(() => undefined) : undefined
    prototype.during = function (running) {
      const process = world.current
      if (typeof running === 'number' || process === undefined) return during.call(this, running)
      awaited.push(running)
      const nextTask = new Promise<void>((resolve) => world.after(process, 0, resolve))
      const outcome = nextTask.then(() => running)
      return during.call(this, outcome)
    }
    return { [Symbol.dispose]: () => Object.defineProperty(prototype, 'during', original) }
  }

  /** All of it happens as a task of this process, in virtual time. */
  async do<T>(work: () => Promise<T>, process = this.#user): Promise<T> {
    let end: { readonly value: T } | undefined
    this.world.after(process, 0, () => {
      work().then(
        (value) => (end = { value }),
        (error: unknown) => this.world.fail(error),
      )
    })
    await this.until(() => end !== undefined)
    return end!.value
  }

  async until(isSo: () => boolean): Promise<void> {
    if (!(await this.world.run(stepMsMax, isSo))) throw new Error(`a simulated step is not done after ${stepMsMax} ms`)
  }

  async start(
    member: number,
    { limits, seams, ...more }: Pick<NodeOptions, 'limits' | 'seams' | 'onWarning' | 'failureDomain'>,
    onDisk?: (disk: SlowDisk) => void,
  ): Promise<Node> {
    const address = addressOf(member)
    const process = this.#process(`n${member}`)
    const disk = new SlowDisk(this.world.random.fork(), diskTiming)
    disk.attach(process)
    onDisk?.(disk)
    const options: NodeOptions = {
      ...more,
      id: member,
      address,
      dir: '/data',
      bind: false,
      // A budget of real time would let the machine decide what moves to a worker.
      limits: { statementBudgetMs: 10_000, ...limits },
      disk,
      dial: (to, { signal }) => this.network.dial(process, address, to, signal),
      seams: { usesWorkers: false, clock: () => process.clockMs, loopIdleMs: () => process.clockMs, ...seams },
    }
    const node = await this.do(() => Node.start(options), process)
    this.#nodes.push({ node, process })
    this.network.station(address).listener = { process, accept: (socket) => node.accept(socket) }
    return node
  }
}
