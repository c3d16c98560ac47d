/**
 * What nothing distributed can beat on this machine: SQLite alone (WAL, synchronous=FULL, one connection in one process,
 * no network; more writers do not make it quicker, since it lets one write at a time) and the bare disk (4 KiB written
 * with O_DSYNC, one after the other, into a file that was written before). Both bear their load in a child process.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, constants, fsyncSync, mkdirSync, openSync, writeSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import path from 'node:path'
import { cleanUp } from '../clean-up.js'
import { findSqlite, type Sqlite } from '../peers.js'
import { quantile } from '../report/statistics.js'
import { createTable, insertRow, keyOf, selectRow } from './own-load.js'
import {
  preloadedRows,
  readPercent,
  statementsPerTransaction,
  valueBytes,
  type LoadKind,
  type LoadOptions,
  type LoadResult,
  type RunningSystem,
} from './system.js'

interface AloneOptions extends LoadOptions {
  readonly what: 'SQLite' | 'disk'
  readonly dir: string
}

const blockBytes = 4096
const fileBlocks = 4096

function diskOperation(dir: string): () => void {
  const file = path.join(dir, 'blocks')
  const fd = openSync(file, 'w')
  const block = Buffer.alloc(blockBytes, 1)
  for (let i = 0; i < fileBlocks; i++) writeSync(fd, block)
  fsyncSync(fd)
  closeSync(fd)
  const synchronous = openSync(file, constants.O_WRONLY | constants.O_DSYNC)
  let n = 0
  return () => writeSync(synchronous, block, 0, blockBytes, (n++ % fileBlocks) * blockBytes)
}

export function openSqlite(dir: string): Sqlite {
  const found = findSqlite()
  if ('missing' in found) throw new Error(found.missing)
  mkdirSync(dir, { recursive: true })
  const db = found.open(path.join(dir, 'alone.db'))
  db.pragma('journal_mode = WAL')
  db.pragma('synchronous = FULL')
  return db
}

function sqliteOperation(kind: LoadKind, dir: string): () => void {
  const db = openSqlite(dir)
  const value = Buffer.alloc(valueBytes, 1)
  db.exec('DROP TABLE IF EXISTS kv')
  db.exec(createTable)
  const insert = db.prepare(insertRow)
  const select = db.prepare(selectRow)
  db.exec('BEGIN')
  for (let row = 0; row < preloadedRows; row++) insert.run(keyOf(row), value)
  db.exec('COMMIT')
  const random = Math.random().toString(36).slice(2)
  let n = 0
  const put = () => insert.run(`w${random}-${n++}`, value)
  const get = () => select.get(keyOf(Math.floor(Math.random() * preloadedRows)))
  switch (kind) {
    case 'insert':
      return put
    case 'select':
      return get
    case 'mixed':
      return () => (Math.random() * 100 < readPercent ? get() : put())
    case 'deferred':
    case 'reading':
      throw new Error('SQLite alone has no other client to meet')
    case 'transaction':
    case 'batch':
      return () => {
        db.exec('BEGIN IMMEDIATE')
        for (let i = 0; i < statementsPerTransaction; i++) put()
        db.exec('COMMIT')
      }
  }
}

function loadHere({ what, kind, dir, warmupSeconds, seconds }: AloneOptions): LoadResult {
  const operation = what === 'disk' ? diskOperation(dir) : sqliteOperation(kind, dir)
  const latenciesMs: number[] = []
  const fromMs = performance.now() + warmupSeconds * 1000
  for (let beganMs = performance.now(); beganMs < fromMs + seconds * 1000;) {
    operation()
    const endedMs = performance.now()
    if (beganMs >= fromMs) latenciesMs.push(endedMs - beganMs)
    beganMs = endedMs
  }
  latenciesMs.sort((a, b) => a - b)
  return {
    opsPerSecond: latenciesMs.length / seconds,
    p50Ms: quantile(latenciesMs, 0.5),
    p99Ms: quantile(latenciesMs, 0.99),
    busy: 0,
    errors: 0,
    threads: 1,
  }
}

export class Alone implements RunningSystem {
  readonly name: string
  readonly pids: readonly number[] = []
  readonly #what: AloneOptions['what']
  readonly #dir: string

  constructor(what: AloneOptions['what'], dir: string) {
    this.name = what === 'disk' ? 'bare disk' : 'SQLite alone'
    this.#what = what
    this.#dir = dir
  }

  /** Each run begins with a table of its own. */
  async setUp(): Promise<void> {
    await mkdir(this.#dir, { recursive: true })
  }

  async run(options: LoadOptions): Promise<LoadResult> {
    if (cleanUp.isEnding) throw new Error('interrupted')
    const child = fork(import.meta.filename, ['alone'])
    cleanUp.addChild(child)
    child.send({ ...options, what: this.#what, dir: this.#dir } satisfies AloneOptions)
    let result: LoadResult | undefined
    child.on('message', (message) => (result = message as LoadResult))
    const [status] = (await once(child, 'close')) as [number | null]
    if (result === undefined) throw new Error(`${this.name} ended with status ${status}`)
    return result
  }

  async stop(): Promise<void> {
    // Nothing of it runs between two runs.
  }
}

if (import.meta.main && process.argv[2] === 'alone' && process.send !== undefined) {
  const [options] = (await once(process, 'message')) as [AloneOptions]
  process.send(loadHere(options), () => process.disconnect?.())
}
