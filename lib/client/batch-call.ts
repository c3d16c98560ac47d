/**
 * Several statements in one transaction and one round trip: what they are, and what came of each. Servers that do not
 * know the request get them one after the other. Does not know sessions' fates, nor what is sent again.
 */
import { batchStatementsMax } from '../codec/client-protocol.js'
import { encodeParameters, type RowOptions, type Rows, type SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { checkedFlag } from '../options.js'
import { checkCount, checkText, type CallOptions } from './call-options.js'
import { copyOf } from './own-values.js'
import { rowList, shaper, type Row, type RowList } from './row-shape.js'
import { execResult, rowidAs, type ExecResult, type Parameters } from './session-commands.js'
import { Deadline } from './deadline.js'
import type { Session } from './session.js'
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

export interface BatchStatement {
  readonly sql: string
  readonly parameters: Parameters
  readonly isQuery: boolean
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
/** The batch is the transaction. */
const transactionWords = new Set(['begin', 'commit', 'end', 'rollback', 'savepoint', 'release'])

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
  return Array.from(items as readonly BatchItem[], (item, i) => {
    const { sql, parameters } = partsOf(item)
    checkText(`batch, statement ${i + 1},`, sql, parameters)
    checkCount(`statement ${i + 1}`, sql, parameters)
    const word = boundaryIn(sql)
    if (word !== undefined)
      throw new DqliteError('BAD_PARAMETER', `statement ${i + 1} is ${word}: a batch is one transaction by itself`)
    const beginsWithSetting = firstWord(sql) === 'pragma' && hasSeveralStatements(sql)
    return { sql, parameters: copyOf(parameters), isQuery: yieldsRows(sql) && !beginsWithSetting }
  })
}

function partsOf(item: BatchItem): { sql: string; parameters: Parameters } {
  if (typeof item === 'string') return { sql: item, parameters: [] }
  if (Array.isArray(item)) {
    const [sql, parameters = []] = item as readonly [string, Parameters?]
    return { sql, parameters }
  }
  const { sql, parameters = [] } = (item ?? {}) as { sql: string; parameters?: Parameters }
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
  const encoded = statements.map(({ sql, parameters, isQuery }) => {
    if (sql.includes('\0')) throw new DqliteError('BAD_PARAMETER', 'a text sent to the server cannot contain NUL')
    return { isQuery, sql, params: encodeParameters(parameters, 1) }
  })
  const answers = await session.batch(encoded, rowOptions, deadline)
  return answers.map((answer, i) => {
    if (answer instanceof DqliteError)
      throw new DqliteError(answer.code, `the batch is committed; of statement ${i + 1}: ${answer.message}`, {
        cause: answer,
        retry: 'unknown',
      })
    if ('rows' in answer) return onlyRows(listOf<R>(answer, options.rowMode))
    const { lastInsertRowid, changes } = execResult(answer, rowOptions)
    return { lastInsertRowid, changes, rows: rowList<R>([], []) }
  })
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

function listOf<R>({ columns, rows }: Pick<Rows, 'columns' | 'rows'>, rowMode: BatchOptions['rowMode']): RowList<R> {
  const shape = shaper(columns, rowMode)
  const list = rows.map((row: SqlValue[]) => shape(row))
  return rowList(list, columns)
}
