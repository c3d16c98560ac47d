/**
 * Instructions of the simulated requests, by callgrind: for machines whose processor counts none for `perf`, and without the
 * moods of real processes. Client, three nodes and the simulator are one process, and counted together. V8 neither optimizes
 * nor collects there: when it does so is chance, and would be much of the count.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { loadavg, uptime } from 'node:os'
import path from 'node:path'
import { text } from 'node:stream/consumers'
import { cleanUp } from '../clean-up.js'
import type { Counts } from './compare.js'
import { simulatedScenarios } from './scenarios.js'
import { countSimulated } from './simulated-counts.js'

/** callgrind acts when a function of C is entered; nobody else calls these two. */
const marks = {
  flags: ['--zero-before=uv_uptime', '--dump-before=uv_loadavg'],
  onBegin(): void {
    gc!()
    uptime()
  },
  onEnd: loadavg,
}
/** The segments of simulated disks bring collections about, which would be a fifth of an insert. */
const withoutCollections = ['--toggle-collect=v8::internal::Heap::CollectGarbage(*', '--collect-atstart=yes']
/** With room for all that the requests allocate, and no collection in steps, which go by the clock. */
const v8Flags = [
  '--no-incremental-marking',
  '--no-maglev',
  '--no-turbofan',
  '--always-sparkplug',
  '--predictable',
  '--expose-gc',
  '--min-semi-space-size=128',
  '--max-semi-space-size=128',
]
/** Each takes a minute there. */
const scenarios = simulatedScenarios.filter(({ clients }) => clients === 1)

export const hasCallgrind = (): boolean => spawnSync('valgrind', ['--tool=callgrind', '--help']).status === 0

/** Per request. Leaves its files in `dir`. */
export async function countInstructions(dir: string): Promise<Counts> {
  const output = path.join(dir, 'callgrind')
  const node = [process.execPath, ...v8Flags, import.meta.filename]
  const flags = ['--tool=callgrind', '--quiet', `--callgrind-out-file=${output}`, ...marks.flags, ...withoutCollections]
  const child = spawn('valgrind', [...flags, ...node], { stdio: ['ignore', 'ignore', 'pipe'] })
  cleanUp.addChild(child)
  const [said, [status]] = await Promise.all([text(child.stderr), once(child, 'close') as Promise<[number | null]>])
  if (status !== 0) throw new Error(`callgrind ended with status ${status}: ${said.trim()}`)
  const counts: Record<string, number> = {}
  for (const [at, { kind, steps }] of scenarios.entries()) {
    const total = /^totals: (\d+)/m.exec(await readFile(`${output}.${at + 1}`, 'utf8'))
    if (total === null) throw new Error(`callgrind has not counted the ${kind}s`)
    counts[`${kind}, 1 client: simulated instructions of all`] = Number(total[1]) / steps
  }
  return counts
}

if (import.meta.main) await countSimulated(scenarios, marks)
