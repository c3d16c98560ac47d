/**
 * A million rows of about 100 bytes, a thousand in a statement, into a cluster of its own; then what that has cost: memory
 * of the largest node, at once and when it has been quiet for a while, disk of the largest folder, and the time until a
 * stopped cluster answers again.
 */
import { readdir, stat } from 'node:fs/promises'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { residentBytes } from '../process-costs.js'
import type { Column, Figures } from '../report/measurement.js'
import { openSqlite } from '../systems/alone.js'
import { DqliteCluster, type DqliteSystem } from '../systems/dqlite-cluster.js'
import { EtcdCluster } from '../systems/etcd.js'
import type { OtherCluster, OtherPrograms } from '../systems/other-cluster.js'
import { RqliteCluster, whenAvailable } from '../systems/rqlite.js'

export const fillColumns: readonly Column[] = [
  { key: 'rowsPerSecond', title: 'rows per second', unit: 'count' },
  { key: 'databaseMB', title: 'database MB', unit: 'MB' },
  { key: 'residentMB', title: 'memory per node MB', unit: 'MB' },
  { key: 'quietMB', title: 'when quiet MB', unit: 'MB' },
  { key: 'diskMB', title: 'disk per node MB', unit: 'MB' },
  { key: 'restartMs', title: 'restart to first answer ms', unit: 'ms' },
]

const batch = 1000
const megabyte = 1_000_000
const quietMs = 4000

const createTable = 'CREATE TABLE fill (id INTEGER PRIMARY KEY, k TEXT, v TEXT)'
const valueBytes = 84
const insert = `WITH RECURSIVE c(i) AS (SELECT ? UNION ALL SELECT i + 1 FROM c WHERE i + 1 < ?)
  INSERT INTO fill SELECT i, printf('key-%012d', i), printf('%0${valueBytes}d', i) FROM c`
const selectBytes = 'SELECT page_count * page_size AS bytes FROM pragma_page_count(), pragma_page_size()'
const selectLast = 'SELECT max(id) AS id FROM fill'

/** What the files in and below a folder occupy. */
async function diskBytes(dir: string): Promise<number> {
  const files = await readdir(dir, { recursive: true })
  const sizes = await Promise.all(files.map(async (file) => (await stat(path.join(dir, file))).blocks * 512))
  return sizes.reduce((sum, bytes) => sum + bytes, 0)
}

async function rateOf(rows: number, insertBetween: (from: number, to: number) => unknown): Promise<number> {
  const beganMs = performance.now()
  for (let row = 0; row < rows; row += batch) await insertBetween(row, Math.min(row + batch, rows))
  return rows / ((performance.now() - beganMs) / 1000)
}

function checkLast(id: unknown, rows: number): void {
  if (id !== rows - 1) throw new Error(`the restarted cluster has lost rows: the last is ${String(id)}`)
}

/** `findLastRow` rejects unless it is there. */
async function costsOfFilled(cluster: DqliteCluster | OtherCluster, findLastRow: () => Promise<unknown>) {
  const largest = async () => Math.max(...(await Promise.all(cluster.pids.map(residentBytes))))
  const resident = await largest()
  await sleep(quietMs)
  const quiet = await largest()
  await cluster.stopNodes()
  const disk = Math.max(...(await Promise.all(cluster.dirs.map(diskBytes))))
  const beganMs = performance.now()
  await cluster.restartDead()
  await findLastRow()
  return {
    residentMB: resident / megabyte,
    quietMB: quiet / megabyte,
    diskMB: disk / megabyte,
    restartMs: performance.now() - beganMs,
  }
}

export async function fillDqlite(system: DqliteSystem, dir: string, rows: number): Promise<Figures> {
  const cluster = await DqliteCluster.start(system, dir)
  const fill = async () => {
    await using client = cluster.connect()
    await client.exec(createTable)
    const rowsPerSecond = await rateOf(rows, (from, to) => client.exec(insert, [from, to]))
    const [size] = await client.query(selectBytes)
    return { rowsPerSecond, databaseMB: Number(size!['bytes']) / megabyte }
  }
  const findLastRow = async () => {
    await using client = cluster.connect()
    const [row] = await client.query(selectLast)
    checkLast(row?.['id'], rows)
  }
  try {
    return { ...(await fill()), ...(await costsOfFilled(cluster, findLastRow)) }
  } finally {
    await cluster.stop()
  }
}

export async function fillEtcd(programs: OtherPrograms, dir: string, rows: number): Promise<Figures> {
  const cluster = await EtcdCluster.start(programs, dir)
  try {
    const { rows_per_s, database_bytes } = await cluster.ask('fill', { rows, 'value-size': valueBytes })
    const costs = await costsOfFilled(cluster, () => cluster.ask('last', { rows }))
    return { rowsPerSecond: rows_per_s!, databaseMB: database_bytes! / megabyte, ...costs }
  } finally {
    await cluster.stop()
  }
}

export async function fillRqlite(programs: OtherPrograms, dir: string, rows: number): Promise<Figures> {
  const cluster = await RqliteCluster.start(programs, dir)
  try {
    const { leader } = await cluster.roles()
    await leader.exec(createTable)
    const rowsPerSecond = await rateOf(rows, (from, to) => leader.exec(insert, from, to))
    const databaseMB = Number((await leader.query(selectBytes))[0]![0]) / megabyte
    const findLastRow = async () => checkLast((await whenAvailable(() => leader.query(selectLast)))[0]?.[0], rows)
    return { rowsPerSecond, databaseMB, ...(await costsOfFilled(cluster, findLastRow)) }
  } finally {
    await cluster.stop()
  }
}

/** In this process. Its rows are not in memory, and nothing has to start. */
export async function fillSqlite(dir: string, rows: number): Promise<Figures> {
  const db = openSqlite(dir)
  try {
    db.exec(createTable)
    const statement = db.prepare(insert)
    // A number would be bound as a REAL.
    const rowsPerSecond = await rateOf(rows, (from, to) => statement.run(BigInt(from), BigInt(to)))
    const { bytes } = db.prepare(selectBytes).get() as { bytes: number }
    return { rowsPerSecond, databaseMB: bytes / megabyte, diskMB: (await diskBytes(dir)) / megabyte }
  } finally {
    db.close()
  }
}
