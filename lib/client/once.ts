/**
 * Writes that happen once, however often they are sent: each has a key, and the key is written in the same transaction,
 * into a table of the user's own database, which is replicated with it. Who finds the key there knows what came of an
 * earlier try. Does not know how a lost leader is noticed, nor when to try again.
 *
 *   CREATE TABLE dqlite_keys (key, at, write, changes, last_rowid, value)      made by the first use of a key
 *
 * `write` tells an earlier try of the same from something else under the same key, which is refused.
 * Keys older than a week are deleted by those that come later (docs/decisions/0020).
 */
import { createHash } from 'node:crypto'
import { parameterPieces, type RowOptions } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { refuseHalfCharacter } from '../options.js'
import { batchStatements, boundaryIn, type BatchItem, type BatchOptions, type BatchResult } from './batch-call.js'
import type { CallOptions } from './call-options.js'
import { execResult, type ExecResult, type Parameters } from './session-commands.js'
import type { BatchStatement } from './session.js'
import { Deadline, outcomeUnknown } from './deadline.js'
import { writesRows } from './sql-text.js'
import type { Transaction } from './transaction.js'

/** How long a key is kept: from the later of the client's and the leader's clock, until the earlier. One of them may be wrong. */
const keepMs = 7 * 24 * 60 * 60 * 1000
/**
 * A key that is stamped before 2020 is from a machine that had just started without a clock: when that was, nobody knows. It stays,
 * unless both clocks are still there.
 */
const believableMs = Date.UTC(2020, 0)
/** Old keys that one write deletes at most: what comes in at most also goes. */
const expiredMax = 10
/** A client that has left no old key looks again after so long. The statement needs a worker, while all other writers wait. */
const expiryPauseMs = 1000
const keyLengthMax = 255
/** The table of keys was missing, the key was known and has expired meanwhile: each happens once. */
const keyTriesMax = 5

export const keysTable = 'dqlite_keys'

const createKeys = [
  `CREATE TABLE IF NOT EXISTS ${keysTable} (key TEXT PRIMARY KEY, at INTEGER NOT NULL, write TEXT NOT NULL, changes INTEGER, ` +
    'last_rowid INTEGER, value TEXT) WITHOUT ROWID',
  `CREATE INDEX IF NOT EXISTS ${keysTable}_at ON ${keysTable} (at)`,
]
const leadersNowMs = "strftime('%s') * 1000"
const expireKeys = `DELETE FROM ${keysTable} WHERE key IN (SELECT key FROM ${keysTable} WHERE at >= (max(?1, ${leadersNowMs}) >= ${believableMs}) * ${believableMs} AND at < min(?1, ${leadersNowMs}) - ${keepMs} ORDER BY at LIMIT ${expiredMax})`
const insertKey = `INSERT INTO ${keysTable} (key, at, write, value) VALUES (?, max(?, ${leadersNowMs}), ?, ?)`
const startWrite = `INSERT OR ABORT INTO ${keysTable} (key, at, write) VALUES (?, max(?, ${leadersNowMs}), ?)`
/** What is no INSERT, UPDATE or DELETE repeats the changes of the last one, which would be that of the key. */
const changeNothing = `DELETE FROM ${keysTable} WHERE 0`
/** An upsert, as SQLite compiles that only if keys are unique: in a table that somebody has copied they may not be. */
const storeResult = `${startWrite} ON CONFLICT (key) DO UPDATE SET changes = changes(), last_rowid = last_insert_rowid()`
const findResult = `SELECT write, changes, last_rowid FROM ${keysTable} WHERE key = ?`
const findValue = `SELECT write, value FROM ${keysTable} WHERE key = ?`

export function checkKey(key: unknown): asserts key is string {
  if (typeof key !== 'string' || key === '' || key.length > keyLengthMax || key.includes('\0'))
    throw new DqliteError('BAD_OPTION', `option key must be a text of 1 to ${keyLengthMax} characters`)
  refuseHalfCharacter('key', key)
}

/** Whether a client's next write deletes old keys. */
export class KeyExpiry {
  #finishedAtMs = -Infinity

  get isDue(): boolean {
    return Math.abs(Date.now() - this.#finishedAtMs) >= expiryPauseMs // the clock may be set back
  }

  onDeleted({ changes }: ExecResult): void {
    if (changes < expiredMax) this.#finishedAtMs = Date.now()
  }
}

/** What a transaction does cannot be told before it has done it. */
const anyTransaction = 'transaction'

function nameOfWrite(sql: string, parameters: Parameters): string {
  const hash = createHash('sha256').update(`${sql}\0`)
  for (const piece of parameterPieces(parameters, 1)) hash.update(piece)
  return hash.digest('base64')
}

function checkSameWrite(key: string, found: string, wanted: string): void {
  if (found !== wanted)
    throw new DqliteError(
      'BAD_OPTION',
      `option key: '${key}' names another write, which is committed; this one was not done. Each write needs a key of its own`,
    )
}

/** The statements of one keyed write, for one batch; the result is that of the last but one. */
function keyedWrite(key: string, sql: string, parameters: Parameters, expires: boolean): BatchItem[] {
  const now = Date.now()
  const row = [key, now, nameOfWrite(sql, parameters)]
  return [
    ...(expires ? [[expireKeys, [now]] as const] : []),
    [startWrite, row],
    ...(writesRows(sql) ? [] : [changeNothing]),
    [sql, parameters],
    [storeResult, row],
  ]
}
const keyedWriteIndex = -2

const noKeysTable = new RegExp(String.raw`no such table: (?:main\.)?${keysTable}\b`)
const isKeysMissing = (error: unknown): boolean => error instanceof DqliteError && noKeysTable.test(error.message)
const isKeyKnown = (error: unknown): boolean =>
  error instanceof DqliteError && error.message.includes(`UNIQUE constraint failed: ${keysTable}.key`)

/** Read with `integers: 'bigint'`. */
type KeyedResult = { write: string; changes: bigint | null; last_rowid: bigint | null }

/** What the first try was told. BAD_OPTION: it was another write. */
function resultOf(
  row: KeyedResult,
  key: string,
  [sql, parameters]: readonly [string, Parameters],
  rowOptions: RowOptions,
): ExecResult {
  checkSameWrite(key, row.write, nameOfWrite(sql, parameters))
  return execResult({ rowsAffected: row.changes ?? 0n, lastInsertRowid: row.last_rowid ?? 0n }, rowOptions)
}

type Batch = <R>(statements: readonly BatchStatement[], options: BatchOptions) => Promise<BatchResult<R>[]>

interface KeyedExec {
  readonly key: string
  readonly sql: string
  readonly parameters: Parameters
  /** For all steps together. */
  readonly timeoutMs: number
  readonly signal: AbortSignal | undefined
}

/** One statement: what came of it now, or of an earlier try. */
export async function execOnce(
  batch: Batch,
  expiry: KeyExpiry,
  { key, sql, parameters, timeoutMs, signal }: KeyedExec,
  rowOptions: RowOptions,
): Promise<ExecResult> {
  const word = boundaryIn(sql)
  if (word !== undefined)
    throw new DqliteError('BAD_PARAMETER', `${word} in a write with a key, which is one transaction by itself`)
  const expires = expiry.isDue
  // As without a key, none may yield rows: a query would not say its changes.
  const statements = batchStatements(keyedWrite(key, sql, parameters, expires), {}).map((one) => ({
    ...one,
    isQuery: false,
  }))
  const values = statements.at(keyedWriteIndex)!.parameters // a copy: the caller may change its own from here on
  const whole = new Deadline({ timeoutMs, what: 'the statement' })
  const left = (): CallOptions => ({ timeoutMs: Math.max(1, whole.remainingMs), signal })
  /** In one batch with the write: one that fails leaves no table, which would keep a restore out. */
  let creation: BatchStatement[] = []
  try {
    for (let tries = 1; ; tries++) {
      try {
        // Its key makes it harmless to repeat.
        const results = await batch([...creation, ...statements], { idempotent: true, ...left() })
        if (expires) expiry.onDeleted(results[creation.length]!)
        const { lastInsertRowid, changes } = results.at(keyedWriteIndex)!
        return { lastInsertRowid, changes }
      } catch (error) {
        if (tries === keyTriesMax) throw error
        if (isKeyKnown(error)) {
          const row = await storedResult(batch, key, left())
          if (row !== undefined) return resultOf(row, key, [sql, values], rowOptions)
        } else if (isKeysMissing(error)) creation = batchStatements(createKeys, {})
        else throw explained(error, statements.length + creation.length)
      }
    }
  } finally {
    whole.dispose()
  }
}

/** The caller has sent one statement, and knows of no batch, whose last one is `storeResult`. */
function explained(error: unknown, count: number): unknown {
  if (!(error instanceof DqliteError)) return error
  if (error.message.startsWith(`statement ${count} of ${count}: ON CONFLICT clause does not match`))
    return new DqliteError(
      'BAD_OPTION',
      `option key: table ${keysTable} would take a key twice, so nothing was written; mend it by CREATE UNIQUE INDEX ${keysTable}_key ON ${keysTable} (key)`,
      { cause: error },
    )
  error.message = error.message.replace(/^statement \d+ of \d+: /, '')
  return error
}

/** Undefined: the key has expired meanwhile. It was there, so an error does not mean that nothing has happened. */
async function storedResult(batch: Batch, key: string, options: CallOptions): Promise<KeyedResult | undefined> {
  try {
    const [found] = await batch<KeyedResult>(batchStatements([[findResult, [key]]], {}), {
      ...options,
      integers: 'bigint',
    })
    return found!.rows[0]
  } catch (error) {
    throw error instanceof DqliteError ? outcomeUnknown(error) : error
  }
}

/** In a transaction that has begun: what the callback gave when it was committed, or gives now. */
export async function onceIn<T>(
  tx: Transaction,
  expiry: KeyExpiry,
  key: string,
  callback: (tx: Transaction) => Promise<T>,
): Promise<T> {
  const found = await tx
    .query<{ write: string; value: string | null }>(findValue, [key])
    .catch(async (error: unknown) => {
      if (!isKeysMissing(error)) throw error
      await tx.exec(createKeys.join('; '))
      return []
    })
  const [known] = found
  if (known !== undefined) {
    checkSameWrite(key, known.write, anyTransaction)
    return (known.value === null ? undefined : JSON.parse(known.value)) as T
  }
  const value = await tx.call(callback)
  const now = Date.now()
  if (expiry.isDue) expiry.onDeleted(await tx.exec(expireKeys, [now]))
  await tx.exec(insertKey, [key, now, anyTransaction, textOf(value)])
  return value
}

function textOf(value: unknown): string | null {
  try {
    return JSON.stringify(value) ?? null
  } catch (cause) {
    throw new DqliteError(
      'BAD_PARAMETER',
      `the value of a transaction with a key is kept as JSON, which this one cannot be: ${(cause as Error).message}`,
      { cause },
    )
  }
}
