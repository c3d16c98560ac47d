/**
 * One text or prepared statement on one session: the request for it, and its result. Knows what servers of C must not be asked.
 * Does not know whose session it is, and repeats nothing.
 */
import type { ClientRequest, Schema } from '../codec/client-protocol.js'
import { parameterPieces, parametersMax, type RowOptions, type Rows, type SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { checkedFlag } from '../options.js'
import type { Call, Executor } from './call-executor.js'
import { wrongCount, type QueryOptions } from './call-options.js'
import { knownNotSent, outcomeUnknown, type Deadline } from './deadline.js'
import { rowList, shaper, type RowList } from './row-shape.js'
import { isRefusedAsQuery } from './refusals.js'
import type { Prepared, PreparedText, Result, Session } from './session.js'
import {
  anyOpensTransaction,
  anyReturnsRows,
  changesNothing,
  firstWord,
  hasSeveralStatements,
  mayLeaveTransactionOpen,
  onlyReads,
  withoutTail,
  writesAsQuery,
  writesRows,
  writesWithoutRows,
} from './sql-text.js'

/** What came of a write. */
export interface ExecResult {
  /**
   * Only if this call has inserted a row with a rowid. Otherwise, as behind an upsert that has updated, it may be that of
   * another call: use `RETURNING`. A bigint where a number would lie, and always with `integers: 'bigint'`.
   */
  readonly lastInsertRowid: number | bigint
  /** Rows changed by the last INSERT, UPDATE or DELETE. Other statements repeat what the one before them said. */
  readonly changes: number
}

/** The values of a statement, for its `?` in order. */
export type Parameters = readonly SqlValue[]

/** A text to be run at once, or one that sessions prepare. */
export type Command = string | PreparedText

const textOf = (command: Command): string => (typeof command === 'string' ? command : command.sql)

/** The same, as a session takes it. */
type Ready = string | Prepared

function readyOn(session: Session, command: Command, parameters: Parameters): Ready | undefined {
  if (!session.takesValues(parameters.length)) return undefined
  return typeof command === 'string' ? command : session.prepared(command)
}

async function prepareFirst(
  session: Session,
  command: Command,
  parameters: Parameters,
  deadline: Deadline,
): Promise<Ready> {
  try {
    if (!session.takesValues(parameters.length)) await session.checkManyValues(deadline)
    return typeof command === 'string' ? command : await session.prepare(command, deadline)
  } catch (error) {
    throw knownNotSent(error)
  }
}

function requestFor(verb: 'exec' | 'query', session: Session, ready: Ready, parameters: Parameters): ClientRequest {
  const schema: Schema = parameters.length > parametersMax[0] ? 1 : 0
  const params = parameterPieces(parameters, schema)
  if (typeof ready === 'string') {
    const type = verb === 'exec' ? 'execSql' : 'querySql'
    // C 1.11 takes blanks behind the last semicolon for a statement, and says that nothing was changed.
    const sql = verb === 'exec' && !session.replicatesQueries && ready.includes(';') ? withoutTail(ready) : ready
    return { type, schema, databaseId: BigInt(session.databaseId), sql, params }
  }
  // Old servers would use the values of the last execution in place of missing ones (client-protocol §4.2).
  if (parameters.length !== ready.parameterCount)
    throw wrongCount('the statement', ready.parameterCount, parameters.length)
  return { type: verb, schema, databaseId: session.databaseId, statementId: ready.id, params }
}

/** C dqlite refuses it when it has written: a transaction keeps those rows, and outside of one the leader aborts. So nothing is sent. */
function checkNoReturning(session: Session, command: Command): void {
  if (!session.replicatesQueries && anyReturnsRows(textOf(command)))
    throw new DqliteError('BAD_PARAMETER', 'use query, not exec, for a statement with RETURNING')
}

export async function execOn(
  session: Session,
  command: Command,
  parameters: Parameters,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<ExecResult> {
  checkNoReturning(session, command)
  const ready = readyOn(session, command, parameters) ?? (await prepareFirst(session, command, parameters, deadline))
  const result = await session.request(requestFor('exec', session, ready, parameters), 'result', deadline)
  return execResult(result, rowOptions)
}

/** For sessions that others use next: whatever transaction the text leaves open is rolled back behind it. */
export async function execAndTidy(
  session: Session,
  sql: string,
  parameters: Parameters,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<ExecResult> {
  checkNoReturning(session, sql)
  const ready = readyOn(session, sql, parameters) ?? (await prepareFirst(session, sql, parameters, deadline))
  const rollback = requestFor('exec', session, 'ROLLBACK', [])
  const request = requestFor('exec', session, ready, parameters)
  const [answer, rolledBack] = await session.requests([request, rollback], ['result', 'result'], deadline)
  // Code 1 is "no transaction is active". After another refusal there may be one, which nobody will commit.
  const mayBeOpen = rolledBack instanceof DqliteError && rolledBack.code !== 'SQLITE_ERROR' && anyOpensTransaction(sql)
  if (mayBeOpen) session.close()
  if (answer instanceof DqliteError) throw answer
  if (!(rolledBack instanceof DqliteError))
    throw new DqliteError(
      'SQLITE_ERROR',
      'the text left a transaction open; it has been rolled back. Use transaction() for transactions that span calls',
    )
  if (mayBeOpen && mayLeaveTransactionOpen(sql))
    throw outcomeUnknown(rolledBack, 'a transaction that the text has left open, if any, is rolled back')
  return execResult(answer, rowOptions)
}

export function execResult(
  { lastInsertRowid, rowsAffected }: { lastInsertRowid: bigint; rowsAffected: bigint },
  options: RowOptions,
): ExecResult {
  return { lastInsertRowid: rowidAs(lastInsertRowid, options), changes: Number(rowsAffected) }
}

/** One that no number holds stays a bigint: the write has been done, and an error about its rowid would hide that. */
export function rowidAs(rowid: bigint, { integers }: RowOptions): number | bigint {
  const number = Number(rowid)
  return integers !== 'bigint' && Number.isSafeInteger(number) ? number : rowid
}

/** With its first rows: what a server that does not lead says comes in their place. */
export async function startQuery(
  session: Session,
  command: Command,
  parameters: Parameters,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<{ result: Result; first: Rows }> {
  const ready = readyOn(session, command, parameters) ?? (await prepareFirst(session, command, parameters, deadline))
  const isWrite = writesRows(textOf(command))
  const result = session.query(requestFor('query', session, ready, parameters), rowOptions, deadline, isWrite)
  try {
    // A write is committed behind its last row: who left before would not hear that this has failed.
    return { result, first: await (isWrite ? allRows(result) : result.next()) }
  } catch (error) {
    await endQuietly(result)
    throw error
  }
}

async function allRows(result: Result): Promise<Rows> {
  const rows: SqlValue[][] = []
  for (;;) {
    const batch = await result.next()
    for (const row of batch.rows) rows.push(row)
    if (batch.done) return { ...batch, rows }
  }
}

/** Another error is on its way, or nobody wants the rest. A session that cannot be tidied up has closed itself. */
export async function endQuietly(result: Result): Promise<void> {
  try {
    await result.cancel()
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
  }
}

/**
 * C dqlite 1.11 replicates what a query writes only with a COMMIT, and without one its leader aborts at the next write. So nothing
 * is sent.
 */
export function checkReplicated(executor: Executor, session: Session, command: Command): void {
  if (executor.transact === undefined || session.replicatesQueries) return
  if (writesAsQuery(textOf(command)))
    throw new DqliteError('PARSE', 'C dqlite does not replicate what a query writes outside of a transaction')
}

/** As `collect`, at a server of C. Before 1.18.2 it takes for a query only what has columns: the rest goes by EXEC. */
export async function collectAtC<R>(
  executor: Executor,
  session: Session,
  command: Command,
  parameters: Parameters,
  options: QueryOptions,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<RowList<R>> {
  const sql = textOf(command)
  const isSingle = !hasSeveralStatements(sql)
  if (!isSingle || !writesWithoutRows(sql)) {
    checkReplicated(executor, session, command)
    try {
      return await collect<R>(session, command, parameters, options, rowOptions, deadline)
    } catch (error) {
      // Only the server knows which of these have columns.
      if (!(isSingle && firstWord(sql) === 'pragma' && isRefusedAsQuery(error))) throw error
    }
  }
  await execOn(session, command, parameters, rowOptions, deadline)
  return rowList([], [])
}

export async function collect<R>(
  session: Session,
  command: Command,
  parameters: Parameters,
  options: QueryOptions,
  rowOptions: RowOptions,
  deadline: Deadline,
): Promise<RowList<R>> {
  const ready = readyOn(session, command, parameters) ?? (await prepareFirst(session, command, parameters, deadline))
  const isWrite = writesRows(textOf(command))
  const result = session.query(requestFor('query', session, ready, parameters), rowOptions, deadline, isWrite)
  const rows: unknown[] = []
  try {
    for (;;) {
      const batch = await result.next()
      const shape = shaper(batch.columns, options.rowMode)
      for (const row of batch.rows) rows.push(shape(row))
      if (batch.done) return rowList(rows, batch.columns)
    }
  } catch (error) {
    await endQuietly(result)
    throw error
  }
}

export function queryCall(command: Command, options: QueryOptions): Call & { readonly sql: string } {
  const mayAskFollower = onlyReads(textOf(command))
  const isRead = mayAskFollower || changesNothing(textOf(command))
  return {
    what: 'the query',
    sql: textOf(command),
    isRead,
    mayAskFollower,
    isRepeatable: checkedFlag('idempotent', options.idempotent) === true || isRead,
    retryBusy: checkedFlag('retryBusy', options.retryBusy),
    timeoutMs: options.timeoutMs,
    signal: options.signal,
  }
}
