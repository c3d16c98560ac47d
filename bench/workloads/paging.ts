/**
 * A database of several times `databaseMemoryBytesMax` beside the same in memory (decision 28). Does not know what the system
 * has cached of the file: where memory is free that is all of it, and no read waits for the disk.
 */
import type { Column, Figures } from '../report/measurement.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import type { OwnLoad } from '../systems/own-load.js'
import { loadColumns, measureLoad } from './load.js'
import { withLimits } from './settings.js'

export const pagingColumns: readonly Column[] = [
  ...loadColumns.filter(({ key }) => ['opsPerSecond', 'p50Ms', 'p99Ms', 'errors', 'cpuNodes', 'diskKiB'].includes(key)),
  { key: 'pagesMB', title: 'then: pages MB', unit: 'MB' },
  { key: 'onDiskMB', title: 'of them on disk MB', unit: 'MB' },
  { key: 'residentMB', title: 'memory per node MB', unit: 'MB' },
]

const memoryMiB = 32
const databaseMemoryBytesMax = memoryMiB * 2 ** 20
/** About 140 MB. */
export const pagingRows = 100_000

const limited = withLimits(`${memoryMiB} MiB in memory`, { databaseMemoryBytesMax })
export const pagingSystems = [withLimits('all in memory', {}), limited]

/** Selects first: inserts let the two databases grow apart. */
export const pagingCases = [
  { kind: 'select', clients: 16, read: { of: 'key', rows: pagingRows } },
  { kind: 'insert', clients: 16 },
] as const

export async function measurePaging(system: RunningDqlite, options: OwnLoad): Promise<Figures> {
  // Ours, also where the Go generator is there: that one selects among 10,000 rows only, which would fit into memory.
  const figures = await measureLoad(system, options, () => system.runOwn(options, ['bench']))
  if (figures['opsPerSecond'] === 0) throw new Error(`${system.name}: no request was answered`)

  const nodes = (await system.cluster.metrics()).map(({ databases, processBytes }) => {
    const { bytes, diskBytes = 0 } = databases.find(({ name }) => name === 'bench')!
    if (system.name === limited.name ? diskBytes < 2 * databaseMemoryBytesMax : diskBytes > 0)
      throw new Error(`${system.name}: a node has ${bytes} bytes of pages in memory and ${diskBytes} on disk`)
    return { pagesMB: (bytes + diskBytes) / 1e6, onDiskMB: diskBytes / 1e6, residentMB: processBytes / 1e6 }
  })
  const largest = nodes.reduce((one, other) => (other.residentMB > one.residentMB ? other : one))
  return { ...figures, ...largest }
}
