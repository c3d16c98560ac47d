/**
 * Where a request stands in its text and in its values. Knows how the next statement is compiled, on the loop or by a worker,
 * which values are its own, and to whom it goes back. Does not know when it may run, or what is answered.
 */
import type { Unbound } from '../engine/addon-engine.js'
import type { Connection, Prepared, Statement } from '../engine/connection.js'
import { hasStatementAfter, isLongStatement } from './sql-bytes.js'

/** SQLite compiles a longer statement on a worker, which takes milliseconds for some hundred KiB. */
const inlineSqlBytes = 32 * 1024

/** A worker binds more: to copy them takes a millisecond for a megabyte, or for some thousand small ones. */
const inlineBoundBytes = 256 * 1024

/** Of a statement: who has prepared it by PREPARE; the cache, for the first of a text; for any other its request. */
export type Owner = 'client' | 'cache' | 'request'

const noBytes = new Uint8Array(0)

/** One for all requests of a connection: they come one at a time, thousands per second. */
export class StatementCursor {
  readonly #connection: Connection
  readonly #usesWorkers: boolean

  #statement: Statement | undefined
  #owner: Owner = 'client'
  /** Of `#statement` in `#sql`. */
  #textBytes = 0
  #sql: Uint8Array = noBytes
  #offset = 0
  /** A worker has compiled the statement at `#offset`. */
  #isCompiled = false

  #message: Uint8Array = noBytes
  /** Where the values begin in `#message`. */
  #params = 0
  #schema: 0 | 1 = 0
  #valuesConsumed = 0
  #unbound: Unbound | undefined

  constructor(connection: Connection, usesWorkers: boolean) {
    this.#connection = connection
    this.#usesWorkers = usesWorkers
  }

  /** Before a text, or at a statement that the client has prepared. */
  open(source: Uint8Array | Statement, message: Uint8Array, params: number, schema: 0 | 1): void {
    const isText = ArrayBuffer.isView(source)
    this.#statement = isText ? undefined : source
    this.#owner = 'client'
    this.#textBytes = 0
    this.#sql = isText ? source : noBytes
    this.#offset = 0
    this.#isCompiled = false
    this.#message = message
    this.#params = params
    this.#schema = schema
    this.#valuesConsumed = 0
  }

  get statement(): Statement | undefined {
    return this.#statement
  }

  get sql(): Uint8Array {
    return this.#sql
  }

  /** The version of the request's layout. */
  get schema(): 0 | 1 {
    return this.#schema
  }

  /** Of the next statement of a text. */
  get nextOwner(): Owner {
    return this.#offset === 0 ? 'cache' : 'request'
  }

  get hasMore(): boolean {
    return this.#offset < this.#sql.length
  }

  /** The request has no other statement than this. */
  get isOnlyStatement(): boolean {
    return this.#owner !== 'request' && !this.hasMore
  }

  /** The statement's text, and the values of all. */
  get inputBytes(): number {
    return this.#textBytes + this.#message.byteLength - this.#params
  }

  /** The next statement. `undefined`: not on the loop; ask again after `prepareOnWorker`. Throws SQLite's error. */
  prepare(owner: Owner): Prepared | undefined {
    const kept = this.#findKept(owner)
    if (kept !== undefined) return kept
    const prepared = this.#compile()
    if (owner === 'cache' && prepared !== undefined) this.#connection.keep(this.#sql, prepared)
    return prepared
  }

  #findKept(owner: Owner): Prepared | undefined {
    if (this.#isCompiled || owner === 'request') return undefined
    return owner === 'cache' ? this.#connection.lend(this.#sql) : this.#connection.reuse(this.#sql)
  }

  #compile(): Prepared | undefined {
    const connection = this.#connection
    if (this.#isCompiled) {
      this.#isCompiled = false
      return connection.takePrepared(this.#offset)
    }
    if (!this.#usesWorkers) return connection.prepare(this.#sql, this.#offset)
    if (isLongStatement(this.#sql, this.#offset, inlineSqlBytes)) return undefined
    return connection.prepareWithinBudget(this.#sql, this.#offset)
  }

  prepareOnWorker(): Promise<unknown> {
    this.#isCompiled = true
    return this.#connection.prepareOnWorker(this.#sql, this.#offset)
  }

  /** To what `prepare` has given: the first statement of a text from the cache, no other. */
  advance(statement: Statement, tail: number): void {
    this.#statement = statement
    this.#owner = this.nextOwner
    this.#textBytes = tail - this.#offset
    // Blanks and comments at the end are not compiled: that could fail, or wait, when all has been done.
    this.#offset = hasStatementAfter(this.#sql, tail) ? tail : this.#sql.length
  }

  /** The statement takes as many of the values as it has parameters. Returns how many are left; throws if they do not decode. */
  bind(): number {
    const statement = this.#statement!
    const bytesMax = this.#usesWorkers ? inlineBoundBytes : undefined
    const values = statement.bind(this.#message, this.#params, this.#schema, this.#valuesConsumed, bytesMax)
    if (!statement.isBound) this.#unbound = [this.#message, this.#params, this.#schema, this.#valuesConsumed]
    this.#valuesConsumed = Math.min(values, this.#valuesConsumed + statement.parameterCount)
    return values - this.#valuesConsumed
  }

  /** For the statement's first job on a worker: what `bind` has left to it. */
  takeUnbound(): Unbound | undefined {
    const unbound = this.#unbound
    this.#unbound = undefined
    return unbound
  }

  /** As `Connection.remember`. */
  remember(type: number): void {
    this.#connection.remember(type, this.#message, this.#params, this.#statement!)
  }

  giveBack(): void {
    const statement = this.#statement
    this.#statement = undefined
    if (this.#owner === 'cache') statement?.release()
    else if (this.#owner === 'request') statement?.finalize()
  }

  /** Without giving it back: it goes with its connection. */
  takeStatement(): Statement | undefined {
    const statement = this.#statement
    this.#statement = undefined
    return statement
  }

  /** They may be megabytes, and the next request far away. */
  forgetBytes(): void {
    this.#sql = this.#message = noBytes
    this.#unbound = undefined
  }
}
