/**
 * Three processes of another replicated store, and the load generator of bench/go. Does not know which store it is: that says how a
 * member is started, and who is asked.
 */
import type { ChildProcess } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import path from 'node:path'
import { freePorts } from '../../lib/cli/node-process.js'
import { goLoad, runGenerator } from './generator.js'
import { hasEnded, startServer, stopServer } from './server-process.js'
import { preloadedRows, valueBytes, type LoadOptions, type LoadResult, type RunningSystem } from './system.js'

export interface OtherPrograms {
  readonly server: string
  readonly load: string
}

const size = 3

interface Layout {
  readonly dirs: readonly string[]
  /** For clients. */
  readonly addresses: readonly string[]
  readonly peerAddresses: readonly string[]
  /** Of the network that the timing is for. Undefined: the store's own timing. */
  readonly latencyMs: number | undefined
}

export async function layoutIn(dir: string, latencyMs: number | undefined): Promise<Layout> {
  await mkdir(dir, { recursive: true })
  const all = (await freePorts(2 * size)).map((port) => `127.0.0.1:${port}`)
  const dirs = Array.from({ length: size }, (_, i) => path.join(dir, String(i + 1)))
  return { dirs, addresses: all.slice(0, size), peerAddresses: all.slice(size), latencyMs }
}

export abstract class OtherCluster implements RunningSystem {
  abstract readonly name: 'etcd' | 'rqlite'
  /** What a member says when it has started. */
  protected abstract readonly readyPattern: RegExp
  protected readonly layout: Layout
  readonly #programs: OtherPrograms
  readonly #children: ChildProcess[] = []

  protected constructor(programs: OtherPrograms, layout: Layout) {
    this.#programs = programs
    this.layout = layout
  }

  protected abstract argumentsOf(member: number): string[]
  protected abstract loadAddresses(): Promise<readonly string[]>

  get dirs(): readonly string[] {
    return this.layout.dirs
  }

  get pids(): readonly number[] {
    return this.#children.map((child) => child.pid!)
  }

  async setUp(): Promise<void> {
    await this.ask('setup', { rows: preloadedRows, 'value-size': valueBytes })
  }

  async run(options: LoadOptions): Promise<LoadResult> {
    return goLoad(this.#programs.load, await this.#flags(), options)
  }

  /** The figures of one workload of bench/go. */
  async ask(workload: string, flags: Readonly<Record<string, string | number>>): Promise<Record<string, number>> {
    const more = Object.entries({ workload, ...flags }).map(([name, value]) => `--${name}=${value}`)
    return (await runGenerator(this.#programs.load, [...(await this.#flags()), ...more])) as Record<string, number>
  }

  /** Starts whoever does not run. */
  async restartDead(): Promise<void> {
    const start = async (i: number): Promise<void> => {
      const child = this.#children[i]
      if (child === undefined || hasEnded(child))
        this.#children[i] = await startServer(this.#programs.server, this.argumentsOf(i), this.readyPattern)
    }
    // No member is ready before the others are there.
    await Promise.all(this.dirs.map((_, i) => start(i)))
  }

  protected kill(member: number): Promise<void> {
    return stopServer(this.#children[member]!, 'SIGKILL')
  }

  async stopNodes(): Promise<void> {
    await Promise.all(this.#children.map((child) => stopServer(child)))
  }

  stop(): Promise<void> {
    return this.stopNodes()
  }

  async #flags(): Promise<string[]> {
    return ['--system', this.name, '--addr', (await this.loadAddresses()).join()]
  }
}
