/**
 * A user's module as a workload (docs/testing.md). Knows the three functions that it exports, and what it means when one of
 * them throws. Does not know what they do.
 */
import { existsSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import { inspect } from 'node:util'
import type { Client } from '../client/client.js'
import { DqliteError } from '../errors.js'
import { clientOptions } from '../options.js'
import type { Anomaly, Span } from './list-append.js'
import { Recording, type TortureWorkload, type Worker } from './workloads.js'

/** What became of one `step` of a workload for `dqlite torture`. */
export interface TortureStep {
  /** As `step` was given it. */
  readonly id: number
  /** `done`: it has returned. Else the `outcome` of the error that it threw. */
  readonly outcome: 'done' | 'none' | 'unknown'
  /** What it has returned. */
  readonly result: unknown
}

interface WorkloadModule {
  setUp(db: Client): unknown
  step(db: Client, id: number): unknown
  check(db: Client, steps: readonly TortureStep[]): unknown
}

interface OwnCall extends Span {
  readonly id: number
  result?: unknown
}

/** Throws BAD_OPTION that names the file. */
export async function loadWorkload(file: string): Promise<() => TortureWorkload> {
  if (!existsSync(file)) throw new DqliteError('BAD_OPTION', `option --workload: there is no file ${file}`)
  const exported = (await import(pathToFileURL(file).href).catch((cause: unknown) => {
    throw new DqliteError('BAD_OPTION', `option --workload: cannot load ${file}`, { cause })
  })) as Partial<WorkloadModule> & { default?: Partial<WorkloadModule> }
  const own = exported.default ?? exported
  for (const name of ['setUp', 'step', 'check'] as const)
    if (typeof own[name] !== 'function')
      throw new DqliteError(
        'BAD_OPTION',
        `option --workload: ${file} has no function ${name}; it must export setUp(db), step(db, id) and check(db, steps)`,
      )
  return () => new OwnWorkload(own as WorkloadModule)
}

class OwnWorkload extends Recording<OwnCall> implements TortureWorkload {
  /** As its application has: a step may make a call while another one is open. */
  readonly sessionsMax = clientOptions.sessionsMax.default
  readonly #module: WorkloadModule
  /** The first: one defect shows in many steps. */
  #broken: Anomaly | undefined

  constructor(module: WorkloadModule) {
    super()
    this.#module = module
  }

  async setUp(client: Client): Promise<void> {
    await this.#module.setUp(client)
  }

  async step(worker: Worker): Promise<void> {
    const call: OwnCall = { ...this.span(worker), id: this.calls.length + 1 }
    try {
      await this.record(call, false, async () => {
        call.result = await this.#module.step(worker.client, call.id)
      })
    } catch (error) {
      call.outcome = 'unknown'
      this.#broken ??= broken(`step ${call.id}`, error)
    }
  }

  protected async judgeHistory({ client }: Worker): Promise<Anomaly[]> {
    const found = this.#broken === undefined ? [] : [this.#broken]
    // None is running any more.
    const steps = this.calls.map(({ id, outcome, result }) => ({ id, outcome, result }) as TortureStep)
    try {
      const verdict = await this.#module.check(client, steps)
      // SQL says no with 0 or NULL.
      if (verdict !== undefined && !verdict) found.push(broken('check', `it returned ${inspect(verdict)}`))
    } catch (error) {
      found.push(broken('check', error))
    }
    return found
  }
}

const broken = (where: string, error: unknown): Anomaly => ({
  name: 'invariant',
  text: `${where}: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`,
})
