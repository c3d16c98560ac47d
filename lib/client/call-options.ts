/**
 * What a single call can be told, and what is refused of it before anything is sent.
 */
import type { RowOptions } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import { misreadIn, otherCountOfValues } from './sql-text.js'
import { Sql } from './template.js'

export interface CallOptions {
  /** Ends the call with ABORTED. What a write did by then is unknown: `error.outcome` says so. */
  readonly signal?: AbortSignal | undefined
  /** How many ms the call may take, instead of the client's limit; then TIMEOUT. For a stream: each batch of rows. */
  readonly timeoutMs?: number | undefined
}

export interface ExecOptions extends CallOptions {
  /** The caller vouches that running it twice does no harm: it is repeated even when its outcome is unknown. */
  readonly idempotent?: boolean | undefined
  /** Try again when the database was busy, until the time limit. Default: the client's `retryBusy`; with a `key`, true. */
  readonly retryBusy?: boolean | undefined
  /**
   * The name of this one write, new for each, the same when it is tried again: it happens once, however often it is sent,
   * also after a failure whose outcome is unknown (docs/decisions/0020). Of a client only; a transaction has its own.
   */
  readonly key?: string | undefined
}

export interface QueryOptions extends Omit<ExecOptions, 'key'>, RowOptions {
  /** `object` (default): a row is an object by column name. `array`: values in the order of the columns. */
  readonly rowMode?: 'object' | 'array' | undefined
}

/** Every option there is; the compiler says when one is missing. */
export const callOptionNames: Readonly<Record<keyof CallOptions, true>> = { signal: true, timeoutMs: true }
/** Of the calls that one member can answer as well as the leader. */
export const memberCallOptionNames: Readonly<Record<keyof CallOptions | 'address', true>> = {
  ...callOptionNames,
  address: true,
}
export const statementOptionNames: Readonly<Record<keyof Omit<ExecOptions, 'key'>, true>> = {
  ...callOptionNames,
  idempotent: true,
  retryBusy: true,
}
export const execOptionNames: Readonly<Record<keyof ExecOptions, true>> = { ...statementOptionNames, key: true }
export const queryOptionNames: Readonly<Record<keyof QueryOptions, true>> = {
  ...statementOptionNames,
  rowMode: true,
  integers: true,
  dates: true,
}

/** What a JavaScript caller may have got wrong, before it becomes a riddle. */
export function checkText(verb: string, sql: unknown, parameters: unknown): void {
  if (typeof sql !== 'string')
    throw new DqliteError(
      'BAD_PARAMETER',
      sql instanceof Sql
        ? `${verb} takes a text; a statement in place ${verb === 'watch' ? 'has .sql and .parameters' : `is awaited itself, or has .${verb}()`}`
        : `${verb} takes the text of a statement, not ${sql === null ? 'null' : typeof sql}`,
    )
  if (!Array.isArray(parameters))
    throw new DqliteError(
      'BAD_PARAMETER',
      `the values of ${verb} must be in an array, [a, b], not ${parameters === null ? 'null' : typeof parameters}`,
    )
}

/** A server would take NULL for what is missing, and drop what is too much. */
export function checkCount(what: string, sql: string, parameters: readonly unknown[]): void {
  const taken = otherCountOfValues(sql, parameters.length)
  if (taken !== undefined) throw wrongCount(what, taken, parameters.length)
  checkNames(what, sql)
}

/** `SET balance = $2 WHERE id = $1` would change another row, and `$1::int` cast nothing, without an error. */
export function checkNames(what: string, sql: string): void {
  const misread = misreadIn(sql)
  if (misread === undefined) return
  const { name, place } = misread
  throw new DqliteError(
    'BAD_PARAMETER',
    name.includes('::')
      ? `${name} of ${what} is one name to SQLite, and casts nothing. Casts are written CAST(? AS INTEGER)`
      : `${name} of ${what} would get value ${place}: to SQLite that is a name, and names get values as they appear. Numbers are written ?1, ?2`,
  )
}

export function wrongCount(what: string, taken: number, given: number): DqliteError {
  return new DqliteError('BAD_PARAMETER', `${what} has ${taken} parameters, ${given} were given`)
}
