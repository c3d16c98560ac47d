/**
 * Statements with their values in place: ``db.sql`…` ``. Knows how a template becomes a text with parameters; whoever
 * made it runs it.
 */
import type { SqlValue } from '../codec/tuple.js'
import { DqliteError } from '../errors.js'
import type { ExecOptions, QueryOptions } from './call-options.js'
import type { Calls } from './calls.js'
import { copyOf } from './own-values.js'
import type { Row, RowList } from './row-shape.js'
import type { RowStream } from './row-stream.js'
import type { ExecResult } from './session-commands.js'
import { hiddenPlaces } from './sql-text.js'

const isTemplate = (strings: unknown): boolean => Array.isArray(strings) && 'raw' in strings

interface Frame {
  /** Between the values, such that no comment reaches into another template. */
  readonly texts: readonly string[]
  /** For each value: SQL takes none there. */
  readonly isHidden: readonly boolean[]
}

/** A place in a program has the same strings every time. */
const checked = new WeakMap<TemplateStringsArray, Frame>()

function frameOf(strings: TemplateStringsArray): Frame {
  const known = checked.get(strings)
  if (known !== undefined) return known
  if (!isTemplate(strings))
    throw new DqliteError('BAD_PARAMETER', 'sql stands before a template: db.sql`SELECT ${value}`')
  // Of a part with what is no escape of JavaScript's a tag gets nothing.
  if (strings.some((part) => typeof part !== 'string'))
    throw new DqliteError('BAD_PARAMETER', 'a backslash in the template is no escape: write two of them')
  const last = strings.length - 1
  const texts = [...strings]
  if (hiddenPlaces(strings)[last]!) texts[last] += '\n'
  const isHidden = hiddenPlaces(texts)
  if (isHidden[last]!) throw new DqliteError('BAD_PARAMETER', 'a comment or a name in the template has no end')
  const frame = { texts, isHidden }
  if (Object.isFrozen(strings)) checked.set(strings, frame)
  return frame
}

/** As a name in quotes. A second line would leave a comment. */
const isMereText = (value: unknown): boolean =>
  value instanceof Sql && value.parameters.length === 0 && !value.sql.includes('\n')

/**
 * A statement with its values: ``db.sql`SELECT name FROM person WHERE id = ${id}` ``. The values travel as parameters,
 * never as text; another such statement in their place becomes a part of this one.
 */
export class Sql<R = Row> implements PromiseLike<RowList<R>> {
  readonly sql: string
  readonly parameters: readonly SqlValue[]
  readonly #calls: Calls
  /** With what follows it could begin a comment. Not read from `sql`: that would copy a long list for each row behind it. */
  #endsWithSign = false
  #rows: Promise<RowList<R>> | undefined
  #hasRun = false

  /** @internal */
  constructor(calls: Calls, strings: TemplateStringsArray, values: readonly (SqlValue | Sql<unknown>)[]) {
    const { texts, isHidden } = frameOf(strings)
    const lost = values.findIndex((value, i) => isHidden[i]! && !isMereText(value))
    if (lost >= 0)
      throw new DqliteError(
        'BAD_PARAMETER',
        `value ${lost + 1} of the template stands in quotes, in a comment or before a digit, where SQL takes none: ` +
          "remove it, or join texts as in '%' || ${value}",
      )
    this.#calls = calls
    let sql = ''
    const append = (text: string, endsWithSign: boolean, isInQuotes: boolean): void => {
      if (text === '') return
      sql += this.#endsWithSign && !isInQuotes ? ` ${text}` : text
      this.#endsWithSign = endsWithSign
    }
    texts.forEach((text, i) => {
      append(text, text.endsWith('-') || text.endsWith('/'), i > 0 && isHidden[i - 1]!)
      const value = values[i]
      if (value instanceof Sql) append(value.sql, value.#endsWithSign, isHidden[i]!)
      else if (i < values.length) append('?', false, false)
    })
    this.sql = sql
    // In one copy: a list of rows may be made by putting each behind all before it.
    const parts = values.map((value) => (value instanceof Sql ? value.parameters : copyOf([value])))
    this.parameters = ([] as SqlValue[]).concat(...parts)
  }

  /**
   * It was made for these calls, and has not run.
   * @internal
   */
  waitsIn(calls: Calls): boolean {
    return this.#calls === calls && !this.#hasRun
  }

  /** Awaited, it runs once as a query, however often it is awaited. */
  then<A = RowList<R>, B = never>(
    onRows?: ((rows: RowList<R>) => A | PromiseLike<A>) | null,
    // eslint-disable-next-line @typescript-eslint/no-explicit-any -- as a promise's: `unknown` would refuse `(error: DqliteError) => …`
    onError?: ((error: any) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.#rows ??= this.query()
    return this.#rows.then(onRows, onError)
  }

  /** As a promise's, of the same one run. */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- as a promise's: `unknown` would refuse `(error: DqliteError) => …`
  catch<B = never>(onError?: ((error: any) => B | PromiseLike<B>) | null): Promise<RowList<R> | B> {
    return this.then(undefined, onError)
  }

  /** As a promise's, of the same one run. */
  finally(onEnd?: (() => void) | null): Promise<RowList<R>> {
    return this.then().finally(onEnd)
  }

  /** As awaiting it, with options. */
  query(options?: QueryOptions): Promise<RowList<R>> {
    this.#hasRun = true
    return this.#calls.query<R>(this.sql, this.parameters, options)
  }

  /** For what yields no rows. */
  exec(options?: ExecOptions): Promise<ExecResult> {
    this.#hasRun = true
    return this.#calls.exec(this.sql, this.parameters, options)
  }

  /** The rows as they arrive. */
  stream(options?: QueryOptions): RowStream<R> {
    this.#hasRun = true
    return this.#calls.stream<R>(this.sql, this.parameters, options)
  }

  /** As `stream()`: each `for await` runs it anew. Without this `Array.fromAsync` would run nothing, and give no rows. */
  [Symbol.asyncIterator](): RowStream<R> {
    return this.stream()
  }
}
