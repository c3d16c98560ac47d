/**
 * Counters of one process between two moments: instructions and system calls by `perf stat`.
 * What this machine does not let us count is absent.
 */
import { spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import type { Readable, Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { cleanUp } from '../clean-up.js'
import type { Counts } from './compare.js'

const events = [
  { event: 'instructions:u', count: 'instructions' },
  { event: 'raw_syscalls:sys_enter', count: 'system calls' },
] as const
export type PerfEvent = (typeof events)[number]

/** What `perf stat` can count here, and why not the rest. */
export function countableEvents(): { readonly usable: readonly PerfEvent[]; readonly missing: readonly string[] } {
  const usable = events.filter(({ event }) => {
    const { status, stderr } = spawnSync('perf', ['stat', '-x', ',', '-e', event, 'true'], { encoding: 'utf8' })
    return status === 0 && !stderr.includes('<not')
  })
  const missing = events.filter((event) => !usable.includes(event)).map(({ count }) => count)
  return { usable, missing }
}

/** One `perf stat` on one process: attached but not counting until told, so that its start costs nobody anything. */
export class PerfCounter {
  readonly #child: ChildProcess
  readonly #events: readonly PerfEvent[]
  readonly #output: Promise<string>

  constructor(pid: number, usable: readonly PerfEvent[]) {
    const list = usable.map(({ event }) => event).join()
    const args = ['stat', '-x', ',', '-e', list, '-D', '-1', '--control', 'fd:3,4', '-p', String(pid)]
    this.#child = spawn('perf', args, { stdio: ['ignore', 'ignore', 'pipe', 'pipe', 'pipe'] })
    cleanUp.addChild(this.#child)
    this.#events = usable
    this.#output = text(this.#child.stderr!)
  }

  /** `enable` or `disable`; done when perf says so. */
  async tell(order: 'enable' | 'disable'): Promise<void> {
    const answers = this.#child.stdio[4] as Readable
    ;(this.#child.stdio[3] as Writable).write(`${order}\n`)
    await Promise.race([once(answers, 'data'), this.#failed()])
  }

  async end(): Promise<Counts> {
    const closed = once(this.#child, 'close')
    this.#child.kill('SIGINT')
    await closed
    const lines = (await this.#output).split('\n').map((line) => line.split(','))
    return Object.fromEntries(
      this.#events.map(({ event, count }) => [count, Number(lines.find((fields) => fields[2] === event)?.[0])]),
    )
  }

  async #failed(): Promise<never> {
    await once(this.#child, 'close')
    throw new Error(`perf stat ended: ${(await this.#output).trim()}`)
  }
}
