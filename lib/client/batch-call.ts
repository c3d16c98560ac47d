/**
 * Several statements in one transaction and one round trip: what they are, and what came of each. Servers that do not
 * know the request get them one after the other. Does not know sessions' fates, nor what is sent again.
 */
import { batchStatementsMax } from '../codec/client-protocol.js'
import type { RowOptions } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { checkedFlag } from '../options.js'
import { checkCount, checkText, execOptionNames, queryOptionNames, type CallOptions } from './call-options.js'
import { copyOf } from './own-values.js'
import { rowList, shaper, type Row, type RowList } from './row-shape.js'
import { execResult, rowidAs, type ExecResult, type Parameters } from './session-commands.js'
import { Deadline } from './deadline.js'
import type { BatchStatement, Session } from './session.js'
import { firstWord, hasSeveralStatements, transactionWordIn, yieldsRows } from './sql-text.js'
import type { Transaction } from './transaction.js'

/** One statement of a batch: a text, a text with its values, or ``db.sql`…` ``. */
export type BatchItem =
  | string
  | readonly [sql: string, parameters?: Parameters]
  | { readonly sql: string; readonly parameters?: Parameters | undefined }

export interface BatchOptions extends CallOptions, RowOptions {
  /** `object` (default): a row is an object by column name. `array`: values in the order of the columns. */
  readonly rowMode?: 'object' | 'array' | undefined
  /** Running all of it twice does no harm: it is repeated even when its outcome is unknown. */
  readonly idempotent?: boolean | undefined
  /** Try again when the database was busy, until the time limit. Default true. */
  readonly retryBusy?: boolean | undefined
}

/** What came of one statement of a batch. */
export interface BatchResult<R = Row> extends ExecResult {
  /** Of what has rows; else empty. `changes` and `lastInsertRowid` are then 0. */
  readonly rows: RowList<R>
}

export const batchOptionNames: Readonly<Record<keyof BatchOptions, true>> = {
  signal: true,
  timeoutMs: true,
  idempotent: true,
  retryBusy: true,
  rowMode: true,
  integers: true,
  dates: true,
}
const optionsOfCalls = Object.keys({ ...execOptionNames, ...queryOptionNames })
/** The batch is the transaction. */
const transactionWords = new Set(['begin', 'commit', 'end', 'rollback', 'savepoint', 'release'])

/** A longer text of a batch is examined each time. V8 hashes it by its length alone: thousands of one length in a Map take seconds. */
const examinedCharactersMax = 16_383

/** The word, in capitals, for which this text cannot be part of a batch. */
export function boundaryIn(sql: string): string | undefined {
  const word = transactionWordIn(sql) ?? firstWord(sql)
  return transactionWords.has(word) ? word.toUpperCase() : undefined
}

export function batchStatements(items: readonly BatchItem[], options: BatchOptions): BatchStatement[] {
  checkedFlag('idempotent', options.idempotent)
  checkedFlag('retryBusy', options.retryBusy)
  if (!Array.isArray(items)) throw new DqliteError('BAD_PARAMETER', 'batch takes an array of statements')
  if (items.length > batchStatementsMax)
    throw new DqliteError('TOO_BIG', `a batch of ${items.length} statements: at most ${batchStatementsMax} may be`)
  /** Most statements of a large batch share a few texts, and to examine one costs more than to copy its values. */
  const examined = new Map<string, { readonly count: number; readonly isQuery: boolean }>()
  return Array.from(items as readonly BatchItem[], (item, i) => {
    const { sql, parameters } = partsOf(i + 1, item)
    let known = examined.get(sql)
    if (known === undefined || !Array.isArray(parameters) || parameters.length !== known.count) {
      checkStatement(i + 1, sql, parameters)
      const beginsWithSetting = firstWord(sql) === 'pragma' && hasSeveralStatements(sql)
      known = { count: parameters.length, isQuery: yieldsRows(sql) && !beginsWithSetting }
      if (sql.length <= examinedCharactersMax) examined.set(sql, known)
    }
    return { sql, parameters: copyOf(parameters), isQuery: known.isQuery }
  })
}

function checkStatement(number: number, sql: string, parameters: Parameters): void {
  checkText(`batch, statement ${number},`, sql, parameters)
  checkCount(`statement ${number}`, sql, parameters)
  const word = boundaryIn(sql)
  if (word !== undefined)
    throw new DqliteError('BAD_PARAMETER', `statement ${number} is ${word}: a batch is one transaction by itself`)
}

/** What is more would be dropped without a word: further rows, or a key. Statements of other libraries have more names, though. */
function partsOf(number: number, item: BatchItem): { sql: string; parameters: Parameters } {
  if (typeof item === 'string') return { sql: item, parameters: [] }
  if (Array.isArray(item)) {
    if (item.length > 2)
      throw new DqliteError(
        'BAD_PARAMETER',
        `statement ${number} has ${item.length} parts; it must be [sql, [a, b]], one for each time that it runs`,
      )
    const [sql, parameters = []] = item as readonly [string, Parameters?]
    return { sql, parameters }
  }
  const parts = (item ?? {}) as { sql: string; parameters?: Parameters } & Record<string, unknown>
  const option = optionsOfCalls.find((name) => parts[name] !== undefined)
  if (option !== undefined)
    throw new DqliteError(
      'BAD_PARAMETER',
      `statement ${number} has the option ${option}; those in a batch have none of their own`,
    )
  const { sql, parameters = [] } = parts
  return { sql, parameters }
}

/** In one request. Fails with PARSE, having done nothing, where the server does not know it. */
export async function batchOn<R>(
  session: Session,
  statements: readonly BatchStatement[],
  options: BatchOptions,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<BatchResult<R>[]> {
  const results: BatchResult<R>[] = []
  let rows: unknown[] = []
  await session.batch(statements, rowOptions, deadline, (answer) => {
    if (!('rows' in answer)) {
      const { lastInsertRowid, changes } = execResult(answer, rowOptions)
      results.push({ lastInsertRowid, changes, rows: rowList<R>([], []) })
      return
    }
    const shape = shaper(answer.columns, options.rowMode)
    for (const row of answer.rows) rows.push(shape(row))
    if (!answer.done) return
    results.push(onlyRows(rowList<R>(rows, answer.columns)))
    rows = []
  })
  return results
}

/** One after the other in a transaction that is open; `timeoutMs` is for all together. */
export async function batchIn<R>(
  tx: Transaction,
  statements: readonly BatchStatement[],
  options: BatchOptions & { readonly timeoutMs: number },
): Promise<BatchResult<R>[]> {
  const { signal, timeoutMs, rowMode, integers, dates } = options
  const results: BatchResult<R>[] = []
  const whole = new Deadline({ timeoutMs, what: 'the batch' })
  try {
    for (const { sql, parameters, isQuery } of statements) {
      whole.check()
      const call = { signal, timeoutMs: Math.max(1, whole.remainingMs) }
      if (isQuery) {
        const rows = await tx.query<R>(sql, parameters, {
          rowMode,
          ...call,
          ...(integers && { integers }),
          ...(dates && { dates }),
        })
        results.push(onlyRows(rows))
      } else {
        const { changes, lastInsertRowid: rowid } = await tx.exec(sql, parameters, call)
        const lastInsertRowid = integers === undefined ? rowid : rowidAs(BigInt(rowid), { integers })
        results.push({ changes, lastInsertRowid, rows: rowList<R>([], []) })
      }
    }
    return results
  } finally {
    whole.dispose()
  }
}

const onlyRows = <R>(rows: RowList<R>): BatchResult<R> => ({ changes: 0, lastInsertRowid: 0, rows })
