/**
 * Several statements as one request and one transaction: BEGIN IMMEDIATE, each statement, COMMIT; at the first failure
 * ROLLBACK. The answers of the statements are kept until the transaction is committed and leave together. Knows their
 * order; how one of them runs is the handle's business.
 */
import { responseCodes, type BatchStatement, type BatchStatements } from '../codec/client-protocol.js'
import { DqliteError, errorKinds, keptChanges } from '../errors.js'
import type { DatabaseHandle } from './database-handle.js'
import { failures } from './request-failures.js'
import { type Responder, tell } from './responder.js'
import type { Client } from './handlers.js'
import type { KeptAnswers } from './kept-answers.js'

/** A batch with more answers waits, with the turn, for the commits before it: else each connection could have that much in memory. */
const pipelinedBytesMax = 64 * 1024

/** Small answers are joined up to this: a socket that is given 100,000 of them one by one holds the loop for seconds. */
const joinedBytesMax = 16 * 1024

const begin = Buffer.from('BEGIN IMMEDIATE')
const commit = Buffer.from('COMMIT')
const rollback = Buffer.from('ROLLBACK')
const noParams = new Uint8Array(0)
/** Behind the length of a message. */
const typeOffset = 4
/**
 * Statements that are answered at once run for this long in a turn of the loop; then others have theirs. Short, as it comes on
 * top of the slice in which a lane serves its queue.
 */
const sliceMs = 1

type Stage = 'begin' | 'statements' | 'commit' | 'rollback' | 'over'

export class Batch implements Responder {
  readonly isRepeatable = true
  readonly #client: Client
  readonly #handle: DatabaseHandle
  readonly #count: number
  readonly #statements: Iterator<BatchStatement, undefined>
  readonly #body: Uint8Array
  readonly #answers: Uint8Array[] = []
  #answerBytes = 0
  readonly #kept: KeptAnswers
  /** Why it keeps no more: the statement is stopped, then all is undone. */
  #tooBig: string | undefined
  /** The last of `#answers`, which are yet to be joined. */
  #loose = 0
  #looseBytes = 0
  #stage: Stage = 'begin'
  #next = 0
  /** What the client is told after the rollback. */
  #refusal: () => void = () => undefined
  /** Statements that are answered within their call must not begin the next one there: the stack would grow with them. */
  #isStepping = false
  #isDue = false

  constructor(
    client: Client,
    handle: DatabaseHandle,
    statements: BatchStatements,
    body: Uint8Array,
    kept: KeptAnswers,
  ) {
    this.#kept = kept
    this.#client = client
    this.#handle = handle
    this.#count = statements.length
    this.#statements = statements[Symbol.iterator]()
    this.#body = body
  }

  get isInBatch(): boolean {
    return this.#stage === 'statements'
  }

  holdsAnswer(bytes: number): boolean {
    return this.isInBatch && this.#answerBytes + bytes <= pipelinedBytesMax
  }

  get hasHadEnough(): boolean {
    return this.#tooBig !== undefined
  }

  get mustFinish(): boolean {
    return this.#stage === 'commit' || this.#stage === 'rollback'
  }

  start(): void {
    if (this.#count === 0) {
      this.#client.failure(errorKinds.SQLITE_ERROR.wire, 'a batch needs a statement')
      return
    }
    this.#client.onGone = () => this.#forgetAnswers()
    this.#step()
  }

  // ---------------------------------------------------------------------------------------------- what is next

  #step(): void {
    this.#isDue = true
    if (this.#isStepping) return
    this.#isStepping = true
    const endMs = performance.now() + sliceMs
    while (this.#isDue) {
      if (performance.now() > endMs) {
        this.later(this.#onPauseOver)
        return
      }
      this.#isDue = false
      this.#run()
    }
    this.#isStepping = false
  }

  readonly #onPauseOver = (): void => {
    this.#isStepping = false
    this.#step()
  }

  #run(): void {
    const handle = this.#handle
    // Leadership is lost, or the connection: whoever closed the handle has rolled back.
    if (handle.isClosed) {
      if (this.#stage === 'rollback') this.#conclude(this.#refusal)
      else if (this.#stage !== 'over') this.#conclude(() => tell(this.#client, failures.notLeader))
      return
    }
    switch (this.#stage) {
      case 'begin':
        return handle.execSql(this, begin, noParams, 0, 0)
      case 'statements': {
        const { isQuery, sql, params, paramsBytes } = this.#statements.next().value!
        const values = this.#body.subarray(0, params + paramsBytes) // they are taken to reach to the end
        if (isQuery) handle.querySql(this, sql, values, params, 1)
        else handle.execSql(this, sql, values, params, 1)
        return
      }
      case 'commit':
        return handle.execSql(this, commit, noParams, 0, 0)
      case 'rollback':
        if (!handle.connection.inTransaction) return this.#conclude(this.#refusal)
        return handle.execSql(this, rollback, noParams, 0, 0)
      case 'over':
        return
    }
  }

  // ---------------------------------------------------------------------------------------------- what the handle says

  later(resume: () => void): void {
    this.#client.later(resume)
  }

  answer(message: Uint8Array): void {
    switch (this.#stage) {
      case 'begin':
        // INTERRUPT came while it waited for its turn.
        if (message[typeOffset] === responseCodes.empty) return this.#conclude(() => this.#client.answer(message))
        this.#stage = 'statements'
        break
      case 'statements':
        if (message[typeOffset] === responseCodes.empty) return this.#refuse(() => this.#client.answer(message))
        this.#keep(message)
        if (this.hasHadEnough) return this.#refuse(() => this.#client.failure(errorKinds.TOO_BIG.wire, this.#tooBig!))
        this.#next++
        if (this.#next === this.#count) this.#stage = 'commit'
        break
      case 'commit':
        return this.#conclude(() => this.#send())
      case 'rollback':
        return this.#conclude(this.#refusal)
      case 'over':
        return
    }
    this.#step()
  }

  failure(code: number, text: string): void {
    // A read is told this, and a COMMIT of nothing. Of a batch it would mean that it may be committed.
    const hasDoneNothing = this.#stage === 'statements' || (this.#stage === 'commit' && !this.#handle.hasAppended)
    if (code === errorKinds.LEADERSHIP_LOST.wire && hasDoneNothing)
      return this.#refuse(() => tell(this.#client, failures.notLeader))
    const which = `statement ${this.#next + 1} of ${this.#count}: `
    switch (this.#stage) {
      case 'begin':
        return this.#conclude(() => this.#client.failure(code, text))
      case 'statements':
        return this.#refuse(() => this.#client.failure(code & ~keptChanges, which + text))
      case 'commit':
        // SQLite may have kept the transaction open, e.g. for a deferred constraint.
        return this.#refuse(() => this.#client.failure(code, text))
      case 'rollback':
        // As for lack of memory. The client would write on in it.
        if (this.#handle.connection.inTransaction) void this.#handle.close()
        return this.#conclude(this.#refusal)
      case 'over':
        return
    }
  }

  fail(error: unknown): void {
    if (error instanceof DqliteError && error.wire !== undefined) return this.failure(error.wire, error.message)
    this.#refuse(() => this.#client.fail(error))
  }

  abort(error: unknown): void {
    this.#conclude(() => this.#client.abort(error))
  }

  part(message: Uint8Array): boolean {
    this.#keep(message)
    return true
  }

  #keep(message: Uint8Array): void {
    if (this.hasHadEnough) return
    this.#answerBytes += message.byteLength
    this.#tooBig = this.#kept.add(message.byteLength, this.#answerBytes)
    if (this.#tooBig !== undefined) return this.#forgetAnswers()
    if (this.#looseBytes + message.byteLength > joinedBytesMax) this.#join()
    this.#answers.push(message)
    this.#loose++
    this.#looseBytes += message.byteLength
  }

  #forgetAnswers(): void {
    this.#kept.release(this.#answerBytes)
    this.#answers.length = this.#answerBytes = 0
  }

  #join(): void {
    if (this.#loose > 1) this.#answers.push(Buffer.concat(this.#answers.splice(-this.#loose)))
    this.#loose = 0
    this.#looseBytes = 0
  }

  // ---------------------------------------------------------------------------------------------- the end

  #refuse(tell: () => void): void {
    this.#forgetAnswers()
    this.#refusal = tell
    this.#stage = 'rollback'
    this.#step()
  }

  #conclude(tell: () => void): void {
    this.#stage = 'over'
    try {
      tell()
    } finally {
      this.#forgetAnswers()
    }
  }

  /** All at once: they are in memory anyway, and what a socket keeps has a limit for all clients. The last is the answer. */
  #send(): void {
    this.#join()
    const answers = this.#answers.splice(0) // a part may end the connection
    for (const message of answers.slice(0, -1)) this.#client.part(message, () => undefined)
    this.#client.answer(answers.at(-1)!)
  }
}
