/**
 * The load generator on our own client, in a process of its own so that it shares no loop with anybody. The statements
 * of the Go generator, and what that one does not offer: transactions and batches of ten statements, several databases,
 * and reads whose answers are checked, also at followers.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClientOptions } from '../../lib/client/client-options.js'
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

/** Of a table that was set up with so many rows: any one of them by its key, or a sum over all. */
export interface CheckedRead {
  readonly of: 'key' | 'sum'
  readonly rows: number
}

export interface OwnLoad extends LoadOptions {
  /** What a select is; a wrong answer ends the run. */
  readonly read?: CheckedRead
  /** All share one client with these options, as the calls of one program do. */
  readonly oneClient?: Pick<ClientOptions, 'readFrom' | 'staleMsMax'>
}

/** How a client gets to a cluster. */
export type Way = Pick<ClientOptions, 'addresses' | 'tls'>

export interface OwnLoadOptions extends OwnLoad {
  readonly way: Way
  /** Clients take them in turn. */
  readonly databases: readonly string[]
}

export const insertRow = 'INSERT INTO kv (key, value) VALUES (?, ?)'
export const selectRow = 'SELECT value FROM kv WHERE key = ?'
const sumRows = 'SELECT sum(rowid) AS value FROM kv'
export const keyOf = (row: number) => `k${String(row).padStart(8, '0')}`
export const createTable = 'CREATE TABLE kv (key TEXT PRIMARY KEY, value BLOB)'
/** Rows from the first parameter to below the second. */
export const fillTable = `WITH RECURSIVE c(i) AS (SELECT ? UNION ALL SELECT i + 1 FROM c WHERE i + 1 < ?)
  INSERT INTO kv SELECT printf('k%08d', i), CAST(printf('%0${valueBytes}d', i) AS BLOB) FROM c`

export async function setUpTable(way: Way, database: string, rows = preloadedRows): Promise<void> {
  const client = new Client({ ...way, database })
  try {
    await client.exec('DROP TABLE IF EXISTS kv')
    await client.exec(createTable)
    for (let row = 0; row < rows; row += 1000) await client.exec(fillTable, [row, row + 1000])
  } finally {
    await client.close()
  }
}

const decoder = new TextDecoder()
const randomKey = () => keyOf(Math.floor(Math.random() * preloadedRows))

export async function readChecked(client: Pick<Client, 'query'>, { of, rows }: CheckedRead): Promise<void> {
  const row = Math.floor(Math.random() * rows)
  const [answer] = await (of === 'key' ? client.query(selectRow, [keyOf(row)]) : client.query(sumRows))
  const value = answer?.['value']
  const found = value instanceof Uint8Array ? Number(decoder.decode(value)) : value
  const expected = of === 'key' ? row : (rows * (rows + 1)) / 2
  if (found !== expected) throw new Error(`a read has given ${String(found)} instead of ${expected}`)
}

/** One request of a client; `n` has not been used before. */
async function request(client: Client, { kind, read }: OwnLoad, name: string, n: number, value: Uint8Array) {
  if (kind === 'select' && read !== undefined) await readChecked(client, read)
  else if (kind === 'select' || (kind === 'mixed' && Math.random() * 100 < readPercent))
    await client.query(selectRow, [randomKey()])
  else if (kind === 'transaction')
    await client.transaction(async (tx) => {
      for (let i = 0; i < statementsPerTransaction; i++) await tx.exec(insertRow, [`${name}-${n}-${i}`, value])
    })
  else if (kind === 'batch')
    await client.batch(
      Array.from({ length: statementsPerTransaction }, (_, i) => [insertRow, [`${name}-${n}-${i}`, value]] as const),
    )
  else if (kind === 'deferred')
    await client.transaction(
      async (tx) => {
        await tx.query(selectRow, [randomKey()])
        await tx.exec(insertRow, [`${name}-${n}`, value])
      },
      { mode: 'deferred', runsMax: 1 },
    )
  else if (kind === 'reading')
    await client.transaction(
      async (tx) => {
        for (let i = 0; i < statementsPerTransaction; i++) await tx.query(selectRow, [randomKey()])
      },
      { mode: 'deferred' },
    )
  else await client.exec(insertRow, [`${name}-${n}`, value])
}

async function worker(name: string, database: string, options: OwnLoadOptions, shared: Client | undefined) {
  const client = shared ?? new Client({ ...options.way, database, sessionsMax: 1 })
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
            if (!(error instanceof DqliteError && ['BUSY', 'BUSY_SNAPSHOT'].includes(error.code))) throw error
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
    if (client !== shared) await client.close()
  }
  return { latenciesMs, busy, errors }
}

/** In the child: every client, then the figures. What it throws ends the process. */
async function loadHere(options: OwnLoadOptions): Promise<LoadResult> {
  const cpuBefore = process.cpuUsage()
  const run = randomBytes(6).toString('hex')
  const { way, clients, databases, oneClient } = options
  const shared = oneClient && new Client({ ...way, database: databases[0]!, sessionsMax: clients, ...oneClient })
  const results = await Promise.all(
    Array.from({ length: clients }, (_, i) => worker(`${run}-${i}`, databases[i % databases.length]!, options, shared)),
  )
  await shared?.close()
  const { user, system } = process.cpuUsage(cpuBefore)
  const latenciesMs = results.flatMap((result) => result.latenciesMs).sort((a, b) => a - b)
  return {
    opsPerSecond: latenciesMs.length / options.seconds,
    p50Ms: quantile(latenciesMs, 0.5),
    p99Ms: quantile(latenciesMs, 0.99),
    busy: results.reduce((sum, result) => sum + result.busy, 0),
    errors: results.reduce((sum, result) => sum + result.errors, 0),
    threads: 1,
    cpuSeconds: (user + system) / 1e6,
  }
}

/** Waits for the next load. A new process for each would be measured while V8 compiles. */
let resting: ChildProcess | undefined

function startGenerator(): ChildProcess {
  const child = fork(import.meta.filename, ['load'])
  cleanUp.addChild(child)
  return child
}

function resultOf(child: ChildProcess): Promise<LoadResult> {
  return new Promise((resolve, reject) => {
    const onExit = (status: number | null) => reject(new Error(`the load generator ended with status ${status}`))
    child.once('exit', onExit).once('message', (result) => {
      child.off('exit', onExit)
      resolve(result as LoadResult)
    })
  })
}

export async function ownLoad(options: OwnLoadOptions): Promise<LoadResult> {
  if (cleanUp.isEnding) throw new Error('interrupted')
  const child = resting?.connected === true ? resting : startGenerator()
  resting = undefined
  child.ref()
  child.send(options)
  const result = await resultOf(child)
  // It ends with this process, when its channel does.
  child.unref()
  child.channel?.unref()
  resting = child
  return result
}

if (import.meta.main && process.argv[2] === 'load')
  process.on('message', (options: OwnLoadOptions) => void loadHere(options).then((result) => process.send!(result)))
