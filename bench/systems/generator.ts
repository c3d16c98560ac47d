/** Runs the load generators that are programs in Go or C, and reads the JSON object that each ends with. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import path from 'node:path'
import { cleanUp } from '../clean-up.js'
import { valueBytes, type LoadOptions, type LoadResult } from './system.js'

export async function runGenerator(program: string, args: readonly string[]): Promise<Record<string, unknown>> {
  if (cleanUp.isEnding) throw new Error('interrupted')
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  cleanUp.addChild(child)
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  const [status] = (await once(child, 'close')) as [number | null]
  const last = stdout.trim().split('\n').pop() ?? ''
  if (status !== 0)
    throw new Error(`${path.basename(program)} ${args.join(' ')}: ${stderr.trim() || `status ${status}`}`)
  return JSON.parse(last) as Record<string, unknown>
}

/** The flags that both generators in Go have in common. */
export async function goLoad(program: string, args: readonly string[], options: LoadOptions): Promise<LoadResult> {
  const { kind, clients, warmupSeconds, seconds } = options
  const numbers = await runGenerator(program, [
    ...args,
    ...['--workload', kind, '--clients', String(clients), '--value-size', String(valueBytes)],
    ...['--warmup', String(warmupSeconds), '--seconds', String(seconds)],
  ])
  return resultOf(numbers, { clients, seconds }, availableParallelism())
}

/** Inserts, by bench/c/light-load.c. */
export async function lightLoad(program: string, leader: string, options: LoadOptions): Promise<LoadResult> {
  const args = [leader.split(':')[1], options.clients, valueBytes, options.warmupSeconds, options.seconds]
  return resultOf(await runGenerator(program, args.map(String)), options, 1)
}

/**
 * These programs leave out the request of each client that was under way when the seconds began. It is added: it is a fifth of
 * all that a slow system does for many clients.
 */
function resultOf(
  numbers: Record<string, unknown>,
  { clients, seconds }: Pick<LoadOptions, 'clients' | 'seconds'>,
  threads: number,
): LoadResult {
  const { ops_per_s, p50_ms, p99_ms, busy, errors } = numbers as Record<string, number>
  const opsPerSecond = ops_per_s === 0 ? 0 : ops_per_s! + clients / seconds
  return { opsPerSecond, p50Ms: p50_ms!, p99Ms: p99_ms!, busy: busy!, errors: errors!, unseen: clients, threads }
}
