/**
 * `dqlite benchmark`: writes and reads keys and values in a process that is a member, with the flags and result files of
 * go-dqlite's (client-protocol §14.3). Knows the workload. What a result file looks like is benchmark-results.ts.
 *
 * One process is the driver, which works; all others only are members until a signal comes.
 */
import { setTimeout as pause } from 'node:timers/promises'
import path from 'node:path'
import type { App } from '../app/app.js'
import type { Client } from '../client/client.js'
import { DqliteError } from '../errors.js'
import { inWords, Track, writeResults } from './benchmark-results.js'
import { wholeNumber } from './flag-values.js'
import type { MemberFlags } from './member-flags.js'
import { memberDirectory, runAsMember, whenAborted } from './member-process.js'
import { say, tell } from './output.js'
import { tlsFromFlags, type TlsFlags } from './tls-flags.js'

export interface BenchmarkFlags extends MemberFlags, TlsFlags {
  readonly cluster?: readonly string[]
  readonly clusterTimeout: string
  readonly workload: string
  readonly driver?: boolean
  readonly duration: string
  readonly workers: string
  readonly keySize: string
  readonly valueSize: string
  readonly blockSize?: string
}

const createTable = 'CREATE TABLE IF NOT EXISTS model (key TEXT, value TEXT, UNIQUE(key))'
const select = 'SELECT value FROM model WHERE key = ?'
const upsert = 'INSERT OR REPLACE INTO model(key, value) VALUES(?, ?)'

const workloads = ['kvwrite', 'kvreadwrite']
const workersMax = 10_000
const sessionsMax = 500
/** A worker reads what it wrote; beyond this it forgets a key for each new one. */
const keysMax = 100_000
/** Between two looks whether all members are there, and for one of them to answer. */
const lookMs = 100
const answerMs = 2000

interface Plan {
  readonly cluster: readonly string[]
  readonly clusterMs: number
  readonly reads: boolean
  readonly durationMs: number
  readonly workers: number
  readonly keySize: number
  readonly valueSize: number
}

function planOf(flags: BenchmarkFlags): Plan {
  const { cluster = [] } = flags
  if (flags.driver === true && cluster.length === 0)
    throw new DqliteError('BAD_OPTION', 'option -c, --cluster is missing: the driver waits for all these members')
  const workload = flags.workload.toLowerCase()
  if (!workloads.includes(workload))
    throw new DqliteError('BAD_OPTION', `option --workload is ${flags.workload}; it must be ${workloads.join(' or ')}`)
  return {
    cluster,
    clusterMs: 1000 * wholeNumber('--cluster-timeout', flags.clusterTimeout, 1, 86_400),
    reads: workload === 'kvreadwrite',
    durationMs: 1000 * wholeNumber('--duration', flags.duration, 1, 86_400),
    workers: wholeNumber('--workers', flags.workers, 1, workersMax),
    keySize: wholeNumber('--key-size', flags.keySize, 1, 1_000_000),
    valueSize: wholeNumber('--value-size', flags.valueSize, 0, 100_000_000),
  }
}

export async function benchmark(flags: BenchmarkFlags): Promise<void> {
  const plan = planOf(flags)
  if (flags.blockSize !== undefined) tell('--block-size changes nothing: blocks have 4096 bytes')
  await runAsMember({
    flags,
    ...tlsFromFlags(flags),
    readyMs: plan.clusterMs,
    run: async (app, ending) => {
      if (flags.driver !== true) {
        say('Benchmark client ready. Send signal to abort or when done.')
        return whenAborted(ending)
      }
      await allMembers(app, plan, ending)
      const db = app.db('benchmark', { sessionsMax })
      await db.exec(createTable, [], { signal: ending })
      const tracks = await work(db, plan, ending)
      const dir = path.join(memberDirectory(flags), 'results')
      await writeResults(dir, tracks)
      for (const line of inWords(tracks)) say(line)
      say(`Benchmark done. Results available here:\n${dir}`)
    },
  })
}

/** Resolves when all of them are members and answer. */
async function allMembers(app: App, { cluster, clusterMs }: Plan, ending: AbortSignal): Promise<void> {
  const endMs = performance.now() + clusterMs
  for (;;) {
    const members = await app.cluster.members({ signal: ending }).catch(() => []) // no leader yet
    const answers = async (address: string): Promise<boolean> => {
      if (!members.some((each) => each.address === address)) return false
      const described = app.cluster.describe({ address, timeoutMs: answerMs, signal: ending })
      return described.then(
        () => true,
        () => false,
      )
    }
    const are = await Promise.all(cluster.map(answers))
    const missing = cluster.filter((_, i) => !are[i])
    if (missing.length === 0) return
    if (ending.aborted) throw new DqliteError('ABORTED', `ended while waiting for ${missing.join(', ')}`)
    if (performance.now() > endMs)
      throw new DqliteError(
        'TIMEOUT',
        `${missing.join(', ')} did not join within ${clusterMs / 1000} s; start them with --join, or name other members in --cluster`,
      )
    await pause(lookMs)
  }
}

// ------------------------------------------------------------------------------------------------------ the work

/** Until the time is over or somebody wants the end; what runs then is not counted. */
function work(db: Client, plan: Plan, ending: AbortSignal): Promise<Track[]> {
  const signal = AbortSignal.any([ending, AbortSignal.timeout(plan.durationMs)])
  return Promise.all(Array.from({ length: plan.workers }, () => runWorker(db, plan, signal)))
}

async function runWorker(db: Client, { reads, keySize, valueSize }: Plan, signal: AbortSignal): Promise<Track> {
  const track = new Track()
  const keys: string[] = []
  while (!signal.aborted) {
    const known = reads && Math.random() < 0.5 ? oneOf(keys) : undefined
    const kind = known === undefined ? 'exec' : 'query'
    const [key, value] = known === undefined ? [letters(keySize), valueOf(valueSize)] : [known, '']
    const start = process.hrtime.bigint()
    try {
      if (kind === 'query') await db.query(select, [key], { signal })
      else await db.exec(upsert, [key, value], { signal })
    } catch (error) {
      // The member has failed. Every call is now refused at once: going on would leave no turn to timers and signals.
      if (db.isClosed) throw error
      if (!signal.aborted) track.failed(kind, start, error as Error)
      continue
    }
    track.done(kind, start)
    if (kind === 'exec' && reads) keys[keys.length < keysMax ? keys.length : randomBelow(keysMax)] = key
  }
  return track
}

const randomBelow = (end: number): number => Math.floor(Math.random() * end)
const oneOf = <T>(list: readonly T[]): T | undefined => list[randomBelow(list.length)]

const alphabet = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ'
function letters(length: number): string {
  let text = ''
  for (let i = 0; i < length; i++) text += alphabet[randomBelow(alphabet.length)]!
  return text
}

/** One half is easy to compress, the other hard. */
const valueOf = (size: number): string => letters(1).repeat(size >> 1) + letters(size - (size >> 1))
