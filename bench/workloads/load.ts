/** Requests per second of closed loops, and what they cost: CPU of the nodes and of the load generator, bytes to the disk. */
import { costsOf, cpuSecondsOfEndedChildren, processorSeconds, threadSeconds } from '../process-costs.js'
import type { Shares } from '../report/limit.js'
import type { Column, Figures } from '../report/measurement.js'
import {
  readPercent,
  statementsPerTransaction,
  type LoadKind,
  type LoadOptions,
  type LoadResult,
  type RunningSystem,
} from '../systems/system.js'

export const loadColumns: readonly Column[] = [
  { key: 'opsPerSecond', title: 'per second', unit: 'count' },
  { key: 'p50Ms', title: 'p50 ms', unit: 'ms' },
  { key: 'p99Ms', title: 'p99 ms', unit: 'ms' },
  { key: 'busy', title: 'BUSY', unit: 'count' },
  { key: 'errors', title: 'errors', unit: 'count' },
  { key: 'cpuNodes', title: 'CPU s / 1000: nodes', unit: 'seconds' },
  { key: 'cpuLoad', title: 'load', unit: 'seconds' },
  { key: 'cpusBusiest', title: 'CPUs: busiest node', unit: 'cpus' },
  { key: 'cpusNodes', title: 'all nodes', unit: 'cpus' },
  { key: 'cpusLoad', title: 'load', unit: 'cpus' },
  { key: 'diskKiB', title: 'disk KiB / op', unit: 'KiB' },
]

/** At least. Of the mix half of what is likely: chance decides. */
const rowsPerRequest: Record<LoadKind, number> = {
  insert: 1,
  select: 0,
  mixed: (100 - readPercent) / 200,
  transaction: statementsPerTransaction,
  batch: statementsPerTransaction,
  deferred: 1,
  reading: 0,
}

/** One round: warm-up, load. Throws if fewer rows were stored than its figures claim. */
export async function measureLoad(
  system: RunningSystem,
  options: LoadOptions,
  run: (options: LoadOptions) => Promise<LoadResult> = (each) => system.run(each),
  databases: readonly string[] = ['bench'],
): Promise<Figures> {
  const rowsBefore = await system.rowsIn?.(databases)
  const each = () => Promise.all(system.pids.map((pid) => costsOf([pid])))
  const threads = () => Promise.all(system.pids.map(threadSeconds))
  const before = await each()
  const threadsBefore = await threads()
  const processorsBefore = await processorSeconds()
  const generatorBefore = await cpuSecondsOfEndedChildren()
  const result = await run(options)
  const { opsPerSecond, p50Ms, p99Ms, busy, errors, unseen = 0, threads: loadThreads, cpuSeconds: told } = result
  const processors = await processorSeconds()
  const after = await each()
  const busiestThread = Math.max(
    ...(await threads()).flatMap((now, i) =>
      [...now].map(([thread, cpuSeconds]) => cpuSeconds - (threadsBefore[i]!.get(thread) ?? 0)),
    ),
  )
  const load = told ?? (await cpuSecondsOfEndedChildren()) - generatorBefore
  if (rowsBefore !== undefined) {
    const added = (await system.rowsIn!(databases)) - rowsBefore
    const requests = Math.round(opsPerSecond * options.seconds)
    if (added < Math.floor((requests - unseen) * rowsPerRequest[options.kind]))
      throw new Error(`${system.name}, ${titleOf(options)}: ${requests} requests have added ${added} rows`)
  }
  const cpu = after.map(({ cpuSeconds }, i) => cpuSeconds - before[i]!.cpuSeconds)
  const nodes = cpu.reduce((sum, seconds) => sum + seconds, 0)
  const diskBytes = after.reduce((sum, costs, i) => sum + costs.diskBytes - before[i]!.diskBytes, 0)
  // The nodes worked through the warm-up too, at about the same rate.
  const seconds = options.seconds + options.warmupSeconds
  const operations = opsPerSecond * seconds
  const allSeconds = processors.all - processorsBefore.all
  const busySeconds = allSeconds - (processors.idle - processorsBefore.idle)
  const shares: Shares = {
    busyNode: busiestThread / seconds,
    busyLoad: load / seconds / loadThreads,
    busyAll: busySeconds / allSeconds,
    busyStrangers: (busySeconds - nodes - load) / allSeconds,
    writes: rowsPerRequest[options.kind] === 0 ? 0 : 1,
  }
  const isRemote = system.pids.length > 0
  return {
    ...{ opsPerSecond, p50Ms, p99Ms, busy, errors },
    ...(isRemote &&
      operations > 0 && {
        cpuNodes: (nodes / operations) * 1000,
        diskKiB: diskBytes / 1024 / operations,
        cpusBusiest: Math.max(...cpu) / seconds,
        cpusNodes: nodes / seconds,
        ...shares,
      }),
    ...(operations > 0 && { cpuLoad: (load / operations) * 1000, cpusLoad: load / seconds }),
  }
}

export interface LoadCase {
  readonly kind: LoadKind
  readonly clients: number
}

export const loadCases: readonly LoadCase[] = [
  ...[1, 16, 64, 256].map((clients) => ({ kind: 'insert' as const, clients })),
  ...[1, 16, 64].map((clients) => ({ kind: 'select' as const, clients })),
  { kind: 'mixed', clients: 16 },
  ...[1, 16].map((clients) => ({ kind: 'transaction' as const, clients })),
  { kind: 'batch', clients: 16 },
  { kind: 'deferred', clients: 16 },
  { kind: 'reading', clients: 16 },
]

const words: Record<LoadKind, string> = {
  insert: 'insert 1 KiB',
  select: 'select by key',
  mixed: '90 % select, 10 % insert',
  transaction: 'transaction of 10 inserts',
  batch: 'batch of 10 inserts',
  deferred: 'BEGIN, select, insert, COMMIT',
  reading: 'transaction of 10 selects',
}

export const titleOf = ({ kind, clients }: LoadCase) =>
  `${words[kind]}, ${clients} ${clients === 1 ? 'client' : 'clients'}`
