/**
 * The load generator on our own client, in a process of its own so that it shares no loop with anybody. The statements
 * of the Go generator, and what that one does not offer: transactions of ten statements, and several databases.
 */
import { fork } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import { cleanUp } from '../clean-up.js'
import { quantile } from '../report/statistics.js'
import {
  preloadedRows,
  readPercent,
  statementsPerTransaction,
  valueBytes,
  type LoadOptions,
  type LoadResult,
} from './system.js'

export interface OwnLoadOptions extends LoadOptions {
  readonly addresses: readonly string[]
  /** Clients take them in turn. */
  readonly databases: readonly string[]
}

export const insertRow = 'INSERT INTO kv (key, value) VALUES (?, ?)'
export const selectRow = 'SELECT value FROM kv WHERE key = ?'
export const keyOf = (row: number) => `k${String(row).padStart(8, '0')}`
export const createTable = 'CREATE TABLE kv (key TEXT PRIMARY KEY, value BLOB)'
/** Rows from the first parameter to below the second. */
export const fillTable = `WITH RECURSIVE c(i) AS (SELECT ? UNION ALL SELECT i + 1 FROM c WHERE i + 1 < ?)
  INSERT INTO kv SELECT printf('k%08d', i), CAST(printf('%0${valueBytes}d', i) AS BLOB) FROM c`

export async function setUpTable(addresses: readonly string[], database: string): Promise<void> {
  const client = new Client({ addresses, database })
  try {
    await client.exec('DROP TABLE IF EXISTS kv')
    await client.exec(createTable)
    for (let row = 0; row < preloadedRows; row += 1000) await client.exec(fillTable, [row, row + 1000])
  } finally {
    await client.close()
  }
}

const randomKey = () => keyOf(Math.floor(Math.random() * preloadedRows))

/** One request of a client; `n` has not been used before. */
async function request(client: Client, { kind }: LoadOptions, name: string, n: number, value: Uint8Array) {
  if (kind === 'select' || (kind === 'mixed' && Math.random() * 100 < readPercent))
    await client.query(selectRow, [randomKey()])
  else if (kind === 'transaction')
    await client.transaction(async (tx) => {
      for (let i = 0; i < statementsPerTransaction; i++) await tx.exec(insertRow, [`${name}-${n}-${i}`, value])
    })
  else await client.exec(insertRow, [`${name}-${n}`, value])
}

async function worker(name: string, database: string, options: OwnLoadOptions) {
  const client = new Client({ addresses: options.addresses, database, sessionsMax: 1 })
  const latenciesMs: number[] = []
  let busy = 0
  let errors = 0
  const value = randomBytes(valueBytes)
  try {
    const fromMs = performance.now() + options.warmupSeconds * 1000
    const toMs = fromMs + options.seconds * 1000
    for (let n = 0; ; n++) {
      const beganMs = performance.now()
      if (beganMs >= toMs) break
      try {
        for (let tries = 0; ; tries++)
          try {
            await request(client, options, name, n, value)
            break
          } catch (error) {
            if (!(error instanceof DqliteError && error.code === 'BUSY')) throw error
            busy++
            await sleep(Math.random() * Math.min(2 ** tries, 32)) // the same patience as the Go generator's
          }
      } catch (error) {
        if (!(error instanceof DqliteError)) throw error
        errors++
        continue
      }
      const endedMs = performance.now()
      if (endedMs >= fromMs && endedMs <= toMs) latenciesMs.push(endedMs - beganMs)
    }
  } finally {
    await client.close()
  }
  return { latenciesMs, busy, errors }
}

/** In the child: every client, then one message with the figures. */
async function loadHere(options: OwnLoadOptions): Promise<LoadResult> {
  const run = randomBytes(6).toString('hex')
  const { clients, databases } = options
  const results = await Promise.all(
    Array.from({ length: clients }, (_, i) => worker(`${run}-${i}`, databases[i % databases.length]!, options)),
  )
  const latenciesMs = results.flatMap((result) => result.latenciesMs).sort((a, b) => a - b)
  return {
    opsPerSecond: latenciesMs.length / options.seconds,
    p50Ms: quantile(latenciesMs, 0.5),
    p99Ms: quantile(latenciesMs, 0.99),
    busy: results.reduce((sum, result) => sum + result.busy, 0),
    errors: results.reduce((sum, result) => sum + result.errors, 0),
    threads: 1,
  }
}

export async function ownLoad(options: OwnLoadOptions): Promise<LoadResult> {
  if (cleanUp.isEnding) throw new Error('interrupted')
  const child = fork(fileURLToPath(import.meta.url), ['load'])
  cleanUp.addChild(child)
  child.send(options)
  let result: LoadResult | undefined
  child.on('message', (message) => (result = message as LoadResult))
  const [status] = (await once(child, 'close')) as [number | null]
  if (result === undefined) throw new Error(`the load generator ended with status ${status}`)
  return result
}

if (process.argv[1] === fileURLToPath(import.meta.url) && process.argv[2] === 'load' && process.send !== undefined) {
  const [options] = (await once(process, 'message')) as [OwnLoadOptions]
  const result = await loadHere(options)
  process.send(result, () => process.disconnect())
}
