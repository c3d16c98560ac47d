/** All of a table of 100,000 rows with four columns, again and again: rows per second. */
import { quantile } from '../report/statistics.js'
import type { Column, Figures } from '../report/measurement.js'
import { openSqlite } from '../systems/alone.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import { runGenerator } from '../systems/generator.js'
import type { EtcdCluster } from '../systems/etcd.js'
import type { RqliteCluster } from '../systems/rqlite.js'

export const scanColumns: readonly Column[] = [
  { key: 'rowsPerSecond', title: 'rows per second', unit: 'count' },
  { key: 'p50Ms', title: 'whole scan, p50 ms', unit: 'ms' },
  { key: 'firstRowMs', title: 'first row, p50 ms', unit: 'ms' },
]

const rows = 100_000
const batch = 1000
const select = 'SELECT id, name, score, data FROM big'
const createTable = 'CREATE TABLE big (id INTEGER PRIMARY KEY, name TEXT, score REAL, data BLOB)'
const fill = `WITH RECURSIVE c(i) AS (SELECT ? UNION ALL SELECT i + 1 FROM c WHERE i + 1 < ?)
  INSERT INTO big SELECT i, printf('name-%015d', i), i * 0.5, CAST(printf('%032d', i) AS BLOB) FROM c`
/** Name, score and data together, as etcd has one value for a key. */
const etcdValueBytes = 20 + 8 + 32

export async function setUpScan({ cluster }: RunningDqlite): Promise<void> {
  await using client = cluster.connect()
  await client.exec('DROP TABLE IF EXISTS big')
  await client.exec(createTable)
  for (let row = 0; row < rows; row += batch) await client.exec(fill, [row, row + batch])
}

export async function setUpEtcdScan(etcd: EtcdCluster): Promise<void> {
  await etcd.ask('fill', { rows, 'value-size': etcdValueBytes })
}

export async function setUpRqliteScan(rqlite: RqliteCluster): Promise<void> {
  const { leader } = await rqlite.roles()
  await leader.exec(createTable)
  await leader.exec(fill, 0, rows)
}

const figuresOfGo = ({ rows_per_s, p50_ms, firstrow_p50_ms }: Record<string, unknown>): Figures => ({
  rowsPerSecond: Number(rows_per_s),
  p50Ms: Number(p50_ms),
  firstRowMs: Number(firstrow_p50_ms),
})

export async function scanWithGo({ cluster }: RunningDqlite, loadgen: string, seconds: number): Promise<Figures> {
  const args = ['--workload', 'scan', '--warmup', '0.5', '--seconds', String(seconds)]
  return figuresOfGo(await runGenerator(loadgen, ['--addr', cluster.addresses.join(), ...args]))
}

export async function scanEtcd(etcd: EtcdCluster, seconds: number): Promise<Figures> {
  return figuresOfGo(await etcd.ask('scan', { rows, seconds }))
}

export async function scanWithOurs({ cluster }: RunningDqlite, seconds: number): Promise<Figures> {
  await using client = cluster.connect()
  return await timeScans(seconds, async (onRow) => {
    for await (const row of client.stream(select, [], { rowMode: 'array' })) onRow(row)
  })
}

/** One answer in JSON, whose first row comes with the last. Blobs stay in base64. */
export async function scanRqlite(rqlite: RqliteCluster, seconds: number): Promise<Figures> {
  const { leader } = await rqlite.roles()
  return timeScans(seconds, async (onRow) => {
    for (const row of await leader.query(select)) onRow(row)
  })
}

/** In this process. */
export async function scanSqlite(dir: string, seconds: number): Promise<Figures> {
  const db = openSqlite(dir)
  try {
    db.exec(createTable)
    db.prepare(fill).run(0n, BigInt(rows))
    const statement = db.prepare(select).raw()
    return await timeScans(seconds, (onRow) => {
      for (const row of statement.iterate()) onRow(row)
    })
  } finally {
    db.close()
  }
}

async function timeScans(
  seconds: number,
  scan: (onRow: (row: readonly unknown[]) => void) => Promise<void> | void,
): Promise<Figures> {
  // As go-dqlite has its warm-up: whoever is measured first would pay for V8's compiling.
  await scan(() => undefined)
  const wholeMs: number[] = []
  const firstMs: number[] = []
  let spentMs = 0
  for (; spentMs < seconds * 1000; spentMs += wholeMs.at(-1)!) {
    const beganMs = performance.now()
    let count = 0
    await scan((row) => {
      if (count++ === 0) firstMs.push(performance.now() - beganMs)
      if (row.length !== 4) throw new Error('a row has four columns')
    })
    if (count !== rows) throw new Error(`${count} rows instead of ${rows}`)
    wholeMs.push(performance.now() - beganMs)
  }
  for (const list of [wholeMs, firstMs]) list.sort((a, b) => a - b)
  return {
    rowsPerSecond: (rows * wholeMs.length) / (spentMs / 1000),
    p50Ms: quantile(wholeMs, 0.5),
    firstRowMs: quantile(firstMs, 0.5),
  }
}
