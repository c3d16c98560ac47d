/**
 * The rows of a query for `for await`, and the session that is held meanwhile. Does not know whose session it is.
 */
import { queryChannel } from '../channels.js'
import type { SqlValue } from '../codec/tuple.js'
import { type DqliteError, toldToCaller } from '../errors.js'
import { noting, type Act, type Executor } from './call-executor.js'
import type { QueryOptions } from './call-options.js'
import { afterSending, hear, stopHearing, type Deadline } from './deadline.js'
import { drainMs } from './leases.js'
import { rowOptionsOf, shaper } from './row-shape.js'
import {
  checkReplicated,
  endQuietly,
  queryCall,
  startQuery,
  type Command,
  type Parameters,
} from './session-commands.js'
import { Stint } from './stint.js'
import { tracedStream } from './tracing.js'

/** Rows that have arrived, and how many of them were given to the consumer. */
interface Arrived {
  readonly rows: readonly SqlValue[][]
  readonly shape: (row: SqlValue[]) => unknown
  readonly deadline: Deadline
  /** For the rows of a write, which are all here at once. */
  readonly stint: Stint
  given: number
}

/**
 * Rows as they arrive: at most one batch is in memory, the server produces the next one when the socket has room.
 * Leaving the loop early cancels the rest. A statement that writes is done, and all its rows are in memory, before the first is given.
 */
export class RowStream<R> implements AsyncIterableIterator<R> {
  readonly #batches: AsyncGenerator<Arrived, undefined, undefined>
  #arrived: Arrived | undefined
  #columns: readonly string[] | undefined
  /** Set while somebody waits for a batch: who asks meanwhile comes after him. */
  #tail: Promise<void> | undefined
  /** How it ended at its signal, until somebody asks. */
  #end: Promise<IteratorResult<Arrived, undefined>> | undefined
  #isLeft = false
  /** Only a read can be: of a write its caller must hear the end. */
  #givenUp: AbortController | undefined

  constructor(executor: Executor, command: Command, parameters: Parameters, options: QueryOptions) {
    this.#batches = this.#receive(executor, command, parameters, options)
  }

  /** Known from the first `next()` on. */
  get columns(): readonly string[] | undefined {
    return this.#columns
  }

  next(): Promise<IteratorResult<R, undefined>> {
    // A generator of rows would cost each of them three turns of the queue of promises instead of one.
    const row = this.#tail === undefined ? this.#take() : undefined
    if (row !== undefined) return Promise.resolve(row)
    return this.#inTurn()
  }

  async #inTurn(): Promise<IteratorResult<R, undefined>> {
    const before = this.#tail
    const { promise: tail, resolve: done } = Promise.withResolvers<void>()
    this.#tail = tail
    try {
      if (before !== undefined) await before
      return await this.#await()
    } catch (error) {
      const isGivenUp = this.#givenUp?.signal.aborted === true && (error as Partial<DqliteError>).code === 'ABORTED'
      if (isGivenUp) return { done: true, value: undefined }
      throw error
    } finally {
      if (this.#tail === tail) this.#tail = undefined
      done()
    }
  }

  #take(): IteratorYieldResult<R> | undefined {
    const arrived = this.#arrived
    if (arrived === undefined || arrived.given === arrived.rows.length || arrived.deadline.error) return undefined
    if (arrived.stint.pause) return undefined
    const row = arrived.rows[arrived.given++]!
    arrived.stint.add(row.length)
    return { done: false, value: arrived.shape(row) as R }
  }

  async #await(): Promise<IteratorResult<R, undefined>> {
    for (;;) {
      if (this.#arrived?.stint.pause) await this.#arrived.stint.pause
      const row = this.#take()
      if (row !== undefined) return row
      const next = this.#end ?? this.#batches.next()
      this.#end = undefined
      const { done, value } = await next
      if (done === true) return { done, value }
      this.#arrived = value
    }
  }

  async return(): Promise<IteratorResult<R, undefined>> {
    this.#isLeft = true
    // A generator puts this behind a `next` that waits, and the query may compute for long.
    const timer = this.#tail && setTimeout(() => this.#givenUp?.abort(), drainMs)
    await this.#batches.return(undefined).finally(() => clearTimeout(timer))
    this.#arrived = undefined // also what came for a next() that was waiting
    this.#end = undefined
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return()
  }

  async *#receive(
    executor: Executor,
    command: Command,
    parameters: Parameters,
    options: QueryOptions,
  ): AsyncGenerator<Arrived, undefined, undefined> {
    const rowOptions = rowOptionsOf(executor, options)
    const query = queryCall(command, options)
    if (query.isRead) this.#givenUp = new AbortController()
    // Not while a write is under way: nobody would hear that it has failed, and its transaction would go on.
    const isLeft = (): boolean => this.#isLeft && (query.isRead || this.#columns !== undefined)
    const call = { holdsSession: true, isLeft, givenUp: this.#givenUp?.signal, ...query }
    const traced = queryChannel.hasSubscribers ? tracedStream(executor.database, call) : undefined
    const start: Act<Awaited<ReturnType<typeof startQuery>>> = (session, deadline) => {
      checkReplicated(executor, session, command)
      return startQuery(session, command, parameters, rowOptions, deadline)
    }
    const lease = await executor
      .lease(call, traced === undefined ? start : noting(traced.trace, start))
      .catch((error: unknown) => {
        traced?.end(error)
        throw toldToCaller(error)
      })
    const { deadline, value } = lease
    // Who has aborted need not come back: the session is given up now. The deadline has heard of it before us.
    const onAbort = (): void => {
      this.#end = this.#batches.next()
      this.#end.catch(() => undefined) // told to who asks
    }
    let batch = value.first
    value.result.stint.keepShort()
    // A signal may live as long as the process.
    const letGo = (reason?: DqliteError): void => {
      if (call.signal !== undefined) stopHearing(call.signal, onAbort)
      deadline.dispose()
      traced?.end(batch.done ? undefined : reason)
    }
    try {
      for (;;) {
        this.#columns = [...batch.columns] // the caller's, who may sort them
        const shape = shaper(batch.columns, options.rowMode)
        const arrived = { rows: batch.rows, shape, deadline, stint: new Stint().keepShort(), given: 0, letGo }
        deadline.pause()
        lease.rest(arrived)
        if (call.signal !== undefined) hear(call.signal, onAbort)
        try {
          yield arrived
        } finally {
          if (call.signal !== undefined) stopHearing(call.signal, onAbort)
          lease.wake()
        }
        if (deadline.error && (arrived.given < arrived.rows.length || !batch.done))
          throw lease.judge(call.isRead ? deadline.error : afterSending(deadline.error))
        if (batch.done) return undefined
        deadline.restart()
        try {
          batch = await value.result.next()
        } catch (error) {
          throw lease.judge(error)
        }
      }
    } catch (error) {
      traced?.end(error)
      throw toldToCaller(error)
    } finally {
      deadline.restart(lease.drainMs)
      await endQuietly(value.result)
      lease.release()
      traced?.end()
    }
  }
}
