/** Inserts into ten databases at once beside the same clients in one. Only our client does several. */
import type { Figures } from '../report/measurement.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import { setUpTable } from '../systems/own-load.js'
import type { LoadOptions } from '../systems/system.js'
import { loadColumns, measureLoad } from './load.js'

export const databasesColumns = loadColumns

export const databasesTitle = (databases: number, clients: number) =>
  `insert 1 KiB, ${clients} clients, ${databases} ${databases === 1 ? 'database' : 'databases'}`

export async function measureDatabases(system: RunningDqlite, count: number, options: LoadOptions): Promise<Figures> {
  const databases = Array.from({ length: count }, (_, i) => `bench${i}`)
  for (const database of databases) await setUpTable(system.cluster.way, database)
  return measureLoad(system, options, (each) => system.runOwn(each, databases), databases)
}
