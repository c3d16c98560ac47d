/** Ours and C dqlite's under load, by the Go generator, the light one, or our own client. */
import { Client } from '../../lib/client/client.js'
import { DqliteCluster, type DqliteSystem } from './dqlite-cluster.js'
import { goLoad, lightLoad } from './generator.js'
import { ownLoad, setUpTable, type OwnLoad } from './own-load.js'
import type { LoadOptions, LoadResult, RunningSystem } from './system.js'

export class RunningDqlite implements RunningSystem {
  readonly cluster: DqliteCluster
  readonly #loadgen: string | undefined

  private constructor(cluster: DqliteCluster, loadgen: string | undefined) {
    this.cluster = cluster
    this.#loadgen = loadgen
  }

  static async start(system: DqliteSystem, dir: string, loadgen: string | undefined): Promise<RunningDqlite> {
    return new RunningDqlite(await DqliteCluster.start(system, dir), loadgen)
  }

  get name(): string {
    return this.cluster.system.name
  }

  get pids(): readonly number[] {
    return this.cluster.pids
  }

  setUp(): Promise<void> {
    return setUpTable(this.cluster.way, 'bench')
  }

  /** With the Go generator where it is there and can do it. */
  run(options: LoadOptions): Promise<LoadResult> {
    const { addresses, system } = this.cluster
    if (
      this.#loadgen === undefined ||
      system.tls !== undefined ||
      !['insert', 'select', 'mixed'].includes(options.kind)
    )
      return this.runOwn(options, ['bench'])
    return goLoad(this.#loadgen, ['--addr', addresses.join()], options)
  }

  runOwn(options: OwnLoad, databases: readonly string[]): Promise<LoadResult> {
    return ownLoad({ ...options, way: this.cluster.way, databases })
  }

  async runLight(program: string, options: LoadOptions): Promise<LoadResult> {
    return lightLoad(program, (await this.cluster.leader()).options.address, options)
  }

  async rowsIn(databases: readonly string[]): Promise<number> {
    let rows = 0
    for (const database of databases) {
      await using client = new Client({ ...this.cluster.way, database })
      // None is ever deleted, and to count them would read them all.
      const [last] = await client.query('SELECT max(rowid) AS rows FROM kv')
      rows += Number(last!['rows'])
    }
    return rows
  }

  stop(): Promise<void> {
    return this.cluster.stop()
  }
}
