/**
 * Fuzzing of one target: runs what is kept, then changed inputs, and goes on from those that reach a part of the product
 * that nothing reached before. Deterministic by seed and number of runs. Knows neither decoders nor processes.
 */
import { Random } from '../../lib/simulator/random.js'
import { Coverage } from './coverage.js'
import { mutate } from './mutate.js'
import { allocatedBytesMin, allocatedPerByteDefault, inputBytesMaxDefault, type Target } from './target.js'

/** Runs between two looks at the coverage: a look costs as much as some hundred runs. */
const runsPerLook = 64
/** Resident memory may grow by this over a whole run of a target. */
const residentGrowthBytesMax = 512 * 1024 * 1024
const shrinkAttemptsMax = 2000
const minimizeAttemptsMax = 100

export class Finding extends Error {
  constructor(
    readonly input: Uint8Array,
    cause: unknown,
  ) {
    super(cause instanceof Error ? cause.message : String(cause), { cause })
  }
}

export interface LoopOptions {
  readonly seed: number
  /** Whichever comes first. */
  readonly runsMax: number
  readonly isOver: () => boolean
  readonly corpus: readonly Uint8Array[]
  /** Before every run: whoever watches from outside can tell what was running. */
  readonly onRun?: (input: Uint8Array) => void
}

export interface LoopResult {
  readonly runs: number
  /** Functions that ran, and steps by which more of them was reached. */
  readonly steps: number
  /** New in this run, beside seeds and corpus. */
  readonly found: readonly Uint8Array[]
}

/** Rejects with a Finding. */
export async function fuzz(target: Target, options: LoopOptions): Promise<LoopResult> {
  const random = new Random(options.seed)
  const memory = new AllocationMeter()
  const coverage = new Coverage()
  const bytesMax = target.inputBytesMax ?? inputBytesMaxDefault
  const residentBefore = process.memoryUsage.rss()
  let runs = 0
  const run = async (input: Uint8Array): Promise<void> => {
    runs++
    options.onRun?.(input)
    try {
      await memory.during(target, input)
    } catch (cause) {
      throw new Finding(input, cause)
    }
  }
  try {
    const pool: Uint8Array[] = [...(await target.seeds()), ...options.corpus]
    for (const input of pool) await run(input)
    coverage.learn(coverage.take())
    const found: Uint8Array[] = []
    while (runs < options.runsMax && !options.isOver()) {
      const batch: Buffer[] = []
      for (let i = 0; i < runsPerLook; i++) {
        // The newest ones are the most interesting.
        const from = found.length > 0 && random.chance(0.3) ? random.pick(found) : random.pick(pool)
        const input = mutate(random, from, random.pick(pool), bytesMax)
        batch.push(input)
        await run(input)
      }
      // What belongs to native code is given back when the loop turns.
      await new Promise(setImmediate)
      if (process.memoryUsage.rss() - residentBefore > residentGrowthBytesMax / 2) await collectGarbage()
      const grown = process.memoryUsage.rss() - residentBefore
      if (grown > residentGrowthBytesMax) throw new Finding(batch[0]!, `memory grew by ${grown} bytes in ${runs} runs`)
      const reached = coverage.take()
      if (!coverage.hasNew(reached)) continue
      for (const input of batch) {
        await run(input)
        if (!coverage.learn(coverage.take())) continue
        found.push(input)
        pool.push(input)
      }
      // What no input reaches alone, as the chance that changes them, would have every batch run again, with a look at each.
      coverage.learn(reached)
    }
    return { runs, steps: coverage.steps, found }
  } finally {
    memory.close()
  }
}

/** Of all these, as few as reach everything that all of them reach beyond the seeds; each as short as possible. */
export async function minimized(target: Target, inputs: readonly Uint8Array[]): Promise<Uint8Array[]> {
  const coverage = new Coverage()
  for (const seed of await target.seeds()) await target.run(seed)
  coverage.learn(coverage.take())
  const kept: Uint8Array[] = []
  for (const input of [...inputs].sort((a, b) => a.length - b.length)) {
    await target.run(input)
    const reached = coverage.take()
    if (!coverage.hasNew(reached)) continue
    const small = await shorter(input, minimizeAttemptsMax, async (candidate) => {
      await target.run(candidate)
      return coverage.reachesAsMuch(coverage.take(), reached)
    })
    coverage.learn(reached)
    kept.push(small)
  }
  return kept
}

/** The same finding, smaller: what fails with another message is another finding. */
export async function shrunk(target: Target, finding: Finding): Promise<Finding> {
  const memory = new AllocationMeter()
  let best = finding
  const words = finding.message.slice(0, 30)
  try {
    await shorter(finding.input, shrinkAttemptsMax, async (candidate) => {
      try {
        await memory.during(target, candidate)
        return false
      } catch (cause) {
        const next = new Finding(candidate, cause)
        if (!next.message.startsWith(words)) return false
        best = next
        return true
      }
    })
  } finally {
    memory.close()
  }
  return best
}

async function shorter(
  input: Uint8Array,
  attempts: number,
  isGood: (candidate: Uint8Array) => Promise<boolean>,
): Promise<Uint8Array> {
  let best: Uint8Array = Buffer.from(input)
  let left = attempts
  for (let piece = best.length >> 1; piece > 0; piece >>= 1) {
    for (let at = 0; at < best.length && left > 0; left--) {
      const candidate = Buffer.concat([best.subarray(0, at), best.subarray(at + piece)])
      if (await isGood(candidate)) best = candidate
      else at += piece
    }
  }
  return best
}

async function collectGarbage(): Promise<void> {
  // Finalizers of native objects run in the turns after a collection.
  for (let i = 0; i < 3; i++) {
    globalThis.gc?.()
    await new Promise(setImmediate)
  }
}

type Allocate = (bytes: number, ...rest: unknown[]) => Buffer
const allocators = ['alloc', 'allocUnsafe', 'allocUnsafeSlow'] as const

/** Counts the bytes that are asked for. A length that lies asks for memory long before the memory is used. */
class AllocationMeter {
  #allocated = 0
  readonly #originals = allocators.map((name) => Buffer[name].bind(Buffer) as Allocate)

  constructor() {
    const target = Buffer as unknown as Record<string, Allocate>
    for (const [i, name] of allocators.entries())
      target[name] = (bytes, ...rest) => {
        this.#allocated += bytes
        return this.#originals[i]!(bytes, ...rest)
      }
  }

  async during(target: Target, input: Uint8Array): Promise<void> {
    this.#allocated = 0
    await target.run(input)
    const max = allocatedBytesMin + input.length * (target.allocatedPerByte ?? allocatedPerByteDefault)
    if (this.#allocated > max) throw new Error(`${input.length} bytes asked for ${this.#allocated} bytes of memory`)
  }

  close(): void {
    const target = Buffer as unknown as Record<string, Allocate>
    for (const [i, name] of allocators.entries()) target[name] = this.#originals[i]!
  }
}
