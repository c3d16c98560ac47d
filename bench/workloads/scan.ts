/** All of a table of 100,000 rows with four columns, again and again: rows per second. */
import { Client } from '../../lib/client/client.js'
import { quantile } from '../report/statistics.js'
import type { Column, Figures } from '../report/measurement.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import { runGenerator } from '../systems/generator.js'

export const scanColumns: readonly Column[] = [
  { key: 'rowsPerSecond', title: 'rows per second', unit: 'count' },
  { key: 'p50Ms', title: 'whole scan, p50 ms', unit: 'ms' },
  { key: 'firstRowMs', title: 'first row, p50 ms', unit: 'ms' },
]

const rows = 100_000
const batch = 1000
const select = 'SELECT id, name, score, data FROM big'

export async function setUpScan({ cluster }: RunningDqlite): Promise<void> {
  const client = cluster.connect()
  try {
    await client.exec('DROP TABLE IF EXISTS big')
    await client.exec('CREATE TABLE big (id INTEGER PRIMARY KEY, name TEXT, score REAL, data BLOB)')
    const fill = `WITH RECURSIVE c(i) AS (SELECT ? UNION ALL SELECT i + 1 FROM c WHERE i + 1 < ?)
      INSERT INTO big SELECT i, printf('name-%015d', i), i * 0.5, CAST(printf('%032d', i) AS BLOB) FROM c`
    for (let row = 0; row < rows; row += batch) await client.exec(fill, [row, row + batch])
  } finally {
    await client.close()
  }
}

export async function scanWithGo({ cluster }: RunningDqlite, loadgen: string, seconds: number): Promise<Figures> {
  const args = ['--workload', 'scan', '--warmup', '0.5', '--seconds', String(seconds)]
  const result = await runGenerator(loadgen, ['--addr', cluster.addresses.join(), ...args])
  const { rows_per_s, p50_ms, firstrow_p50_ms } = result as Record<string, number>
  return { rowsPerSecond: rows_per_s!, p50Ms: p50_ms!, firstRowMs: firstrow_p50_ms! }
}

export async function scanWithOurs({ cluster }: RunningDqlite, seconds: number): Promise<Figures> {
  const client = new Client({ addresses: cluster.addresses, database: 'bench' })
  try {
    // As go-dqlite has its warm-up: whoever is measured first would pay for V8's compiling.
    for await (const row of client.stream(select, [], { rowMode: 'array' })) void row
    const wholeMs: number[] = []
    const firstMs: number[] = []
    for (let spentMs = 0; spentMs < seconds * 1000 || wholeMs.length === 0; spentMs += wholeMs.at(-1)!) {
      const beganMs = performance.now()
      let count = 0
      for await (const row of client.stream(select, [], { rowMode: 'array' })) {
        if (count++ === 0) firstMs.push(performance.now() - beganMs)
        if (row.length !== 4) throw new Error('a row has four columns')
      }
      if (count !== rows) throw new Error(`${count} rows instead of ${rows}`)
      wholeMs.push(performance.now() - beganMs)
    }
    const totalMs = wholeMs.reduce((sum, ms) => sum + ms, 0)
    for (const list of [wholeMs, firstMs]) list.sort((a, b) => a - b)
    return {
      rowsPerSecond: (rows * wholeMs.length) / (totalMs / 1000),
      p50Ms: quantile(wholeMs, 0.5),
      firstRowMs: quantile(firstMs, 0.5),
    }
  } finally {
    await client.close()
  }
}
