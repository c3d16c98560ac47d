/**
 * What a worker of `dqlite benchmark` measured, and its files, which are those of go-dqlite's benchmark (client-protocol
 * §14.3): `results/WORKER-exec-SECONDS` and `-query-`, SECONDS being the time of writing.
 *
 *   n 2                                       that succeeded
 *   n_err 1
 *   avg [ms] 0.109232                         max and min likewise
 *   measurements [timestamp in ns] [ms]
 *   1797487199719030517 0.139978              since 1970, when it began; one line for each
 *
 *   errors
 *   1797487199724781719 database is locked
 *
 * Does not know what was done.
 */
import { createWriteStream } from 'node:fs'
import path from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { makeDirectories } from '../directories.js'
import { DqliteError } from '../errors.js'

const kinds = ['exec', 'query'] as const
export type Kind = (typeof kinds)[number]

/** Between the clock that measures and the one that says when. */
const epochNs = BigInt(Date.now()) * 1_000_000n - process.hrtime.bigint()

interface Measured {
  /** Pairs: when it began, in ns since the track did, and how long it took in ns. */
  readonly times: number[]
  readonly errors: { readonly atNs: bigint; readonly text: string }[]
}

/** Everything stays in memory until the files are written: 16 bytes for each request. */
export class Track {
  readonly #beganNs = process.hrtime.bigint()
  readonly #measured: Readonly<Record<Kind, Measured>> = {
    exec: { times: [], errors: [] },
    query: { times: [], errors: [] },
  }

  done(kind: Kind, startNs: bigint): void {
    this.#measured[kind].times.push(Number(startNs - this.#beganNs), Number(process.hrtime.bigint() - startNs))
  }

  failed(kind: Kind, startNs: bigint, { message }: Error): void {
    this.#measured[kind].errors.push({ atNs: epochNs + startNs, text: message.replaceAll(/\s*\n\s*/g, ' ') })
  }

  summary(kind: Kind): Summary {
    const { times, errors } = this.#measured[kind]
    let [sumNs, maxNs, minNs] = [0, 0, Infinity]
    for (let i = 1; i < times.length; i += 2) {
      const took = times[i]!
      sumNs += took
      maxNs = Math.max(maxNs, took)
      minNs = Math.min(minNs, took)
    }
    return { count: times.length / 2, errors: errors.length, sumNs, maxNs, minNs: times.length === 0 ? 0 : minNs }
  }

  /** The lines of its file. */
  *lines(kind: Kind): Generator<string, undefined, undefined> {
    const { times, errors } = this.#measured[kind]
    const { count, sumNs, maxNs, minNs } = this.summary(kind)
    yield `n ${count}\nn_err ${errors.length}\n`
    yield `avg [ms] ${msOf(count === 0 ? 0 : sumNs / count)}\nmax [ms] ${msOf(maxNs)}\nmin [ms] ${msOf(minNs)}\n`
    yield 'measurements [timestamp in ns] [ms]\n'
    const began = epochNs + this.#beganNs
    for (let i = 0; i < times.length; i += 2) yield `${began + BigInt(times[i]!)} ${msOf(times[i + 1]!)}\n`
    yield '\nerrors\n'
    for (const { atNs, text } of errors) yield `${atNs} ${text}\n`
    yield '\n'
    return undefined
  }
}

interface Summary {
  readonly count: number
  readonly errors: number
  readonly sumNs: number
  readonly maxNs: number
  readonly minNs: number
}

const msOf = (ns: number): string => (ns / 1e6).toFixed(6)
const wasUsed = (track: Track, kind: Kind): boolean => track.summary(kind).count + track.summary(kind).errors > 0

export async function writeResults(dir: string, tracks: readonly Track[]): Promise<void> {
  const seconds = Math.floor(Date.now() / 1000)
  try {
    await makeDirectories(dir)
    for (const [worker, track] of tracks.entries())
      for (const kind of kinds)
        if (wasUsed(track, kind))
          await pipeline(
            Readable.from(track.lines(kind)),
            createWriteStream(path.join(dir, `${worker}-${kind}-${seconds}`), { mode: 0o600 }),
          )
  } catch (cause) {
    throw new DqliteError('DISK_FAILED', `cannot write the results to ${dir}: ${(cause as Error).message}`, { cause })
  }
}

/** All workers together, a line for each kind. */
export function inWords(tracks: readonly Track[]): string[] {
  return kinds.flatMap((kind) => {
    const summaries = tracks.map((track) => track.summary(kind))
    const sum = (value: (each: Summary) => number): number => summaries.reduce((total, each) => total + value(each), 0)
    const [count, errors] = [sum((each) => each.count), sum((each) => each.errors)]
    if (count + errors === 0) return []
    const average = count === 0 ? '' : `, ${(sum((each) => each.sumNs) / count / 1e6).toFixed(3)} ms on average`
    return [`${kind}: ${count} done, ${errors} failed${average}`]
  })
}
