/**
 * The fixed load of the check: so many requests by so many clients, always the same, in step (all clients ask, all are
 * answered, then the next), because what is committed together decides what a commit costs.
 */
import { Client, type ClientOptions } from '../../lib/client/client.js'
import { insertRow, keyOf, selectRow } from '../systems/own-load.js'
import { preloadedRows, valueBytes } from '../systems/system.js'

export interface Scenario {
  readonly title: string
  readonly kind: 'insert' | 'select'
  readonly clients: number
  /** Requests of each client in one window. */
  readonly steps: number
}

/** Of real processes. Only one client: what several commit together is up to the machine. */
export const scenarios: readonly Scenario[] = [
  { title: 'insert, 1 client', kind: 'insert', clients: 1, steps: 1500 },
  { title: 'select, 1 client', kind: 'select', clients: 1, steps: 4000 },
]

/** Long enough for a few segments of the log, short enough for a test. */
export const simulatedScenarios: readonly Scenario[] = [
  { title: '320 inserts by 1 client', kind: 'insert', clients: 1, steps: 320 },
  { title: '640 inserts by 16 clients', kind: 'insert', clients: 16, steps: 40 },
  { title: '320 selects by 1 client', kind: 'select', clients: 1, steps: 320 },
  { title: '640 selects by 16 clients', kind: 'select', clients: 16, steps: 40 },
]

export class Load {
  readonly #scenario: Scenario
  readonly #clients: readonly Client[]
  readonly #value = Buffer.alloc(valueBytes, 7)
  #requests = 0

  /** `reach`: where the cluster is, and how to get there. */
  constructor(scenario: Scenario, reach: Pick<ClientOptions, 'addresses' | 'dial'>) {
    this.#scenario = scenario
    this.#clients = Array.from(
      { length: scenario.clients },
      // Questions for the members say how long requests take, not what they do.
      () => new Client({ ...reach, database: 'bench', sessionsMax: 1, membersAgeMsMax: 86_400_000 }),
    )
  }

  get requestsPerWindow(): number {
    return this.#scenario.clients * this.#scenario.steps
  }

  async window(): Promise<void> {
    for (let step = 0; step < this.#scenario.steps; step++)
      await Promise.all(this.#clients.map((client) => this.#request(client, this.#requests++)))
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()))
  }

  async #request(client: Client, n: number): Promise<void> {
    if (this.#scenario.kind === 'select') await client.query(selectRow, [keyOf((n * 7919) % preloadedRows)])
    else await client.exec(insertRow, [`${this.#scenario.title}-${n}`, this.#value])
  }
}
