/** What an insert costs while its table grows to 2 GB, and the log to 100,000 entries: a commit must not cost more because there is more. */
import type { Client } from '../../lib/client/client.js'
import { residentBytes } from '../process-costs.js'
import type { Column, Figures } from '../report/measurement.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import { fillTable } from '../systems/own-load.js'
import { preloadedRows, type LoadOptions } from '../systems/system.js'
import { loadColumns, measureLoad } from './load.js'

export const growthColumns: readonly Column[] = [
  ...loadColumns.filter(({ key }) => ['opsPerSecond', 'p50Ms', 'p99Ms', 'errors', 'cpuNodes', 'diskKiB'].includes(key)),
  { key: 'databaseMB', title: 'then: database MB', unit: 'MB' },
  { key: 'moreMB', title: 'memory beyond it MB', unit: 'MB' },
  { key: 'logEntries', title: 'entries in the log', unit: 'count' },
]

/** MB of 1,000,000 bytes. */
export const growthSizesMB = [100, 500, 1000, 2000]

export const growthEntries = [10_000, 100_000]
/** No snapshot shortens the log. */
export const longLogFlags = [`--set=snapshotLogBytesMin=${4 * 2 ** 30}`]

const rowsPerStatement = 5000

/** Rows are added until the database is so large. */
export async function growDatabase(system: RunningDqlite, sizeMB: number): Promise<void> {
  const client = system.cluster.connect()
  try {
    const [last] = await client.query("SELECT max(key) AS key FROM kv WHERE key < 'l'")
    let row = Math.max(preloadedRows, Number(String(last!['key']).slice(1)) + 1)
    while ((await sizeOf(client)) < sizeMB * 1e6) {
      await client.exec(fillTable, [row, row + rowsPerStatement])
      row += rowsPerStatement
    }
  } finally {
    await client.close()
  }
}

/** By entries of one page each. */
export async function growLog(system: RunningDqlite, entries: number): Promise<void> {
  const client = system.cluster.connect()
  try {
    for (let has = (await client.metrics())!.log.entries; has < entries; has++)
      await client.exec('UPDATE kv SET value = randomblob(length(value)) WHERE rowid = 1')
  } finally {
    await client.close()
  }
}

export async function measureGrowth(system: RunningDqlite, options: LoadOptions): Promise<Figures> {
  const figures = await measureLoad(system, options)
  const resident = Math.max(...(await Promise.all(system.pids.map(residentBytes))))
  const client = system.cluster.connect()
  try {
    const databaseMB = (await sizeOf(client)) / 1e6
    const logEntries = (await client.metrics())!.log.entries
    return { ...figures, databaseMB, moreMB: resident / 1e6 - databaseMB, logEntries }
  } finally {
    await client.close()
  }
}

async function sizeOf(client: Client): Promise<number> {
  const [size] = await client.query(
    'SELECT page_count * page_size AS bytes FROM pragma_page_count(), pragma_page_size()',
  )
  return Number(size!['bytes'])
}
