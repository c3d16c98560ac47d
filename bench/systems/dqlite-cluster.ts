/**
 * Three dqlite nodes as processes, ours or C's: started, joined, killed, stopped, restarted and weighed. Does not know
 * what is measured.
 */
import { mkdir, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { joinAll } from '../../lib/cli/local-cluster.js'
import { cliPath, freePorts, NodeProcess, type NodeProcessOptions } from '../../lib/cli/node-process.js'
import { Client } from '../../lib/client/client.js'
import type { NodeMetrics } from '../../lib/codec/node-metrics.js'
import { cleanUp } from '../clean-up.js'
import type { Way } from './own-load.js'

export interface DqliteSystem {
  readonly name: string
  /** The program of a C node; absent: ours. */
  readonly program?: string
  /** A module of ours that each of our nodes loads first. */
  readonly preload?: string
  /** More flags for each of our nodes. */
  readonly flags?: readonly string[]
  /** Files, for our nodes and their clients. */
  readonly tls?: Readonly<Record<'cert' | 'key' | 'ca', string>>
}

export class DqliteCluster {
  readonly system: DqliteSystem
  readonly #nodes: NodeProcess[] = []
  readonly #starting = new Set<Promise<NodeProcess>>()
  readonly #pidDir: string
  readonly #forget: () => void

  private constructor(system: DqliteSystem, dir: string) {
    this.system = system
    this.#pidDir = path.join(dir, 'pids')
    this.#forget = cleanUp.add(() => this.stopNodes())
  }

  static async start(system: DqliteSystem, dir: string, networkLatencyMs?: number): Promise<DqliteCluster> {
    const cluster = new DqliteCluster(system, dir)
    await mkdir(cluster.#pidDir, { recursive: true })
    try {
      for (const [i, port] of (await freePorts(3)).entries()) {
        const address = `127.0.0.1:${port}`
        const nodeDir = path.join(dir, String(i + 1))
        const start = cluster.#startNode({
          id: BigInt(i + 1),
          address,
          dir: nodeDir,
          ...commandOf(system, i + 1, address, nodeDir, networkLatencyMs),
        })
        cluster.#nodes.push(await start)
      }
      await cluster.#writePids()
      await joinAll(cluster.addresses, system)
    } catch (error) {
      await cluster.stop()
      throw error
    }
    return cluster
  }

  get addresses(): string[] {
    return this.#nodes.map((node) => node.options.address)
  }

  get way(): Way {
    const { tls } = this.system
    return { addresses: this.addresses, ...(tls && { tls }) }
  }

  get dirs(): string[] {
    return this.#nodes.map((node) => node.options.dir)
  }

  get pids(): number[] {
    return this.#nodes.filter((node) => !node.hasEnded).map((node) => node.pid)
  }

  /** Files named by address that hold the process id: whom the load generator kills. */
  get pidDir(): string {
    return this.#pidDir
  }

  connect(): Client {
    return new Client({ ...this.way, database: 'bench' })
  }

  /** The process that leads, by its own word. */
  async leader(): Promise<NodeProcess> {
    const client = this.connect()
    try {
      const { address } = await client.leader()
      return this.#nodes.find((node) => node.options.address === address)!
    } finally {
      await client.close()
    }
  }

  /** What each of our nodes says of itself. */
  async metrics(): Promise<NodeMetrics[]> {
    const client = this.connect()
    try {
      return await Promise.all(this.addresses.map(async (address) => (await client.metrics({ address }))!))
    } finally {
      await client.close()
    }
  }

  /** Brings back whoever has been killed or stopped, all at once. */
  async restartDead(): Promise<void> {
    await Promise.all(
      this.#nodes.map(async (node, i) => {
        if (node.hasEnded) this.#nodes[i] = await this.#startNode(node.options)
      }),
    )
    await this.#writePids()
  }

  async stop(): Promise<void> {
    await this.stopNodes()
    this.#forget()
  }

  /** Remembers it while it starts, so that an interruption then leaves no process either. */
  async #startNode(options: NodeProcessOptions): Promise<NodeProcess> {
    if (cleanUp.isEnding) throw new Error('interrupted')
    const start = NodeProcess.start(options)
    this.#starting.add(start)
    try {
      return await start
    } finally {
      this.#starting.delete(start)
    }
  }

  async stopNodes(): Promise<void> {
    const late = await Promise.allSettled(this.#starting)
    const more = late.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
    await Promise.all([...this.#nodes, ...more].map((node) => node.stop()))
  }

  async #writePids(): Promise<void> {
    for (const node of this.#nodes) await writeFile(path.join(this.#pidDir, node.options.address), String(node.pid))
  }
}

type Command = { command: readonly [string, ...string[]] } | { flags: readonly string[] }

function commandOf(
  system: DqliteSystem,
  id: number,
  address: string,
  dir: string,
  networkLatencyMs: number | undefined,
): Command {
  if (system.program !== undefined)
    return { command: [system.program, String(id), address, dir, String(networkLatencyMs ?? 0)] }
  const timing =
    networkLatencyMs === undefined ? [] : ['--network-latency-ns', String(Math.round(networkLatencyMs * 1_000_000))]
  const tls = Object.entries(system.tls ?? {}).map(([name, file]) => `--tls-${name}=${file}`)
  const flags = [...timing, ...tls, ...(system.flags ?? [])]
  if (system.preload === undefined) return { flags }
  const serve = ['serve', '--id', String(id), '--address', address, '--dir', dir, ...flags]
  return { command: [process.execPath, '--import', system.preload, cliPath, ...serve] }
}
