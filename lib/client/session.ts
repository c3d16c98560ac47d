/**
 * What a client asks on one connection, and what the server keeps for it there (the open database, prepared statements). Does not
 * know sockets, who leads, nor what may be sent a second time.
 */
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { lengthOf, type Pieces } from '../codec/bytes.js'
import {
  asksForFeatures,
  BatchWriter,
  decodeResponse,
  knowsBatch,
  knowsPositions,
  metricsFormat,
  readsAtFollower,
  refusesQuotedTexts,
  requestBytesMask,
  requestPieces,
  responseCodes,
  unrecognizedRequestText,
  type ClientRequest,
  type Position,
  type Response,
  type ResponseType,
  type ServerEntry,
} from '../codec/client-protocol.js'
import { messageHeaderBytes, type RawMessage } from '../codec/message-stream.js'
import {
  decodeRows,
  parameterPieces,
  parametersMax,
  type RowOptions,
  type Rows,
  type SqlValue,
} from '../codec/tuple.js'
import { DqliteError, errorFromWire, errorKinds } from '../errors.js'
import type { Wire } from '../network/dial.js'
import type { Deadline } from './deadline.js'
import { Exchange, type ExchangeOptions } from './exchange.js'
import { inWords, meantByC, tailText } from './refusals.js'
import { hasSeveralStatements, setsConnection } from './sql-text.js'
import { Stint } from './stint.js'

/**
 * Opens a connection to a member's address, within `timeoutMs`: a socket that carries the dqlite stream from its first
 * byte on. For tunnels, proxies and HTTP upgrades.
 */
export type Dial = (address: string, options: { timeoutMs: number; signal?: AbortSignal }) => Promise<Duplex>

/** An application's own dial: what it does wrong becomes the failure of the call that needed it. */
export const checkedDial =
  (custom: Dial): Dial =>
  async (address, options) => {
    const stream = (await custom(address, options)) as Partial<Socket> | null | undefined
    if (typeof stream?.on !== 'function' || typeof stream.write !== 'function')
      throw new DqliteError('BAD_OPTION', 'option dial gave something that is not a net.Socket or another Duplex')
    if (stream.destroyed === true)
      throw new DqliteError('NO_CONNECTION', `the connection to ${address} that option dial gave has ended already`)
    stream.setNoDelay?.(true)
    return stream as Duplex
  }

export type ResponseOf<Type extends ResponseType> = Extract<Response, { readonly type: Type }>

/** A text that sessions prepare when they first need it: ids belong to a session, texts to everybody. */
export interface PreparedText {
  readonly sql: string
  /** Calls that were made before still run, and no session keeps it for more. */
  isClosed: boolean
}

export interface BatchStatement {
  readonly sql: string
  readonly parameters: readonly SqlValue[]
  readonly isQuery: boolean
}

/** What it is on one session. */
export interface Prepared {
  readonly id: number
  readonly parameterCount: number
}

/** Messages that a cancelled result may still bring before its connection is given up instead. */
const drainMessagesMax = 10_000
/** A FINALIZE waits so long for a request to go with. The statement takes the server's memory, and a session may stay idle for ever. */
const finalizeMs = 1000
/** To encode a statement of a batch, or to take its answer, is about as much work as so many values are. */
const statementValues = 10
/** A date or a text that is not ASCII takes the longer the more bytes it has: so many count as one value more. */
const valueBytes = 16

const valuesIn = ({ rows, columns }: Rows, { body }: RawMessage): number =>
  rows.length * columns.length + body.length / valueBytes

export class Session {
  readonly address: string
  /** To be set before `open`: it is for queries at a member that does not lead. */
  isAtFollower = false
  readonly #exchange: Exchange
  /** A larger request is not sent. */
  #requestBytesMax: number
  readonly #statements = new Map<PreparedText, Prepared>()
  /** Statements that nobody wants any more; they travel with the next request. */
  #finalizable: number[] = []
  #finalizeTimer: NodeJS.Timeout | undefined
  /** A statement that was prepared for the next request only. */
  #passing: number | undefined
  #databaseId: number | undefined
  #discardedFailure: DqliteError | undefined
  #hasPositions = false
  #takesManyValues = false
  /** Of the last request, if that was a query with a text. */
  #querySql: string | undefined
  /** The server has applied its log up to here. */
  #reachedIndex = 0
  #hasSettings = false
  constructor(address: string, socket: Wire, options: ExchangeOptions) {
    this.address = address
    this.#exchange = new Exchange(address, socket, options)
    this.#requestBytesMax = options.messageBytesMax
  }

  /** Called once, when the session can no longer be used. */
  set onClosed(listener: () => void) {
    this.#exchange.onClosed = listener
  }

  /** Grows whenever something is sent or arrives. Undefined while no answer is due. */
  get exchanges(): number | undefined {
    return this.#exchange.exchanges
  }

  get isUsable(): boolean {
    return this.#exchange.isUsable
  }

  /** A PRAGMA has, or may have, changed how the server treats this connection. */
  get hasSettings(): boolean {
    return this.#hasSettings
  }

  /** The last request was a query that was cancelled, and it had failed behind the rows that were read. */
  get discardedFailure(): DqliteError | undefined {
    return this.#discardedFailure
  }

  close(reason?: DqliteError): void {
    this.#exchange.close(reason)
  }

  /** The connection ends, and who waits for its answers is not told before `close`. */
  mute(): void {
    this.#exchange.mute()
  }

  // ------------------------------------------------------------------------------------------------ requests

  /** One request, one answer of the given type; FAILURE is thrown as the error that it stands for. */
  async request<Type extends ResponseType>(
    request: ClientRequest,
    expected: Type,
    deadline: Deadline,
  ): Promise<ResponseOf<Type>> {
    this.#begin([this.#encode(request)], deadline)
    try {
      return this.#expect(await this.#exchange.receive(), expected)
    } finally {
      this.#exchange.end()
    }
  }

  /** What this member says of itself, as JSON; `undefined`: it is one of C dqlite's, which know no such thing. */
  async metrics(deadline: Deadline, format = metricsFormat): Promise<string | undefined> {
    this.#begin([requestPieces({ type: 'cluster', format })], deadline)
    try {
      const response = this.#decode(await this.#exchange.receive())
      const isUnknown = response.type === 'failure' && errorFromWire(response.code, response.message).code === 'PARSE'
      if (isUnknown || response.type === 'servers') return undefined
      if (response.type === 'metrics') return response.json
      throw this.#unexpected(response, 'metrics')
    } finally {
      this.#exchange.end()
    }
  }

  /** Two requests in one write; their answers in order, a FAILURE as the error that it stands for. Thrown: "not leader" for the first. */
  async requests<First extends ResponseType, Second extends ResponseType>(
    requests: readonly [ClientRequest, ClientRequest],
    expected: readonly [First, Second],
    deadline: Deadline,
  ): Promise<[ResponseOf<First> | DqliteError, ResponseOf<Second> | DqliteError]> {
    this.#begin(
      requests.map((each) => this.#encode(each)),
      deadline,
    )
    try {
      const first = this.#expectOrFailure(await this.#exchange.receive(), expected[0])
      // A member that stops says this once for both: to wait for more would turn it into an unknown outcome.
      if (first instanceof DqliteError && this.hasRefusedWhole(first)) throw this.#exchange.fail(first)
      return [first, this.#expectOrFailure(await this.#exchange.receive(), expected[1])]
    } finally {
      this.#exchange.end()
    }
  }

  /** Opens the database, and asks for the members in the same write; a server that does not say them is no worse. */
  async open(name: string, allowsQuotedTexts: boolean, deadline: Deadline): Promise<readonly ServerEntry[]> {
    assert(this.#databaseId === undefined)
    let flags = allowsQuotedTexts ? asksForFeatures : asksForFeatures | refusesQuotedTexts
    if (this.isAtFollower) flags |= readsAtFollower
    const [db, servers] = await this.requests(
      // "volatile" is what every Go client sends; servers ignore both fields (client-protocol §5), but for ours.
      [
        { type: 'open', name, flags, vfs: 'volatile' },
        { type: 'cluster', format: 1n },
      ],
      ['db', 'servers'],
      deadline,
    )
    if (db instanceof DqliteError) throw db
    if (servers instanceof DqliteError) this.endIfLeaving(servers)
    this.#databaseId = db.id
    this.#takesManyValues = this.#exchange.isOurs = (db.features & knowsBatch) !== 0
    this.#hasPositions = (db.features & knowsPositions) !== 0
    this.#requestBytesMax = Math.min(this.#requestBytesMax, db.features & requestBytesMask || Infinity)
    if (!this.#exchange.isOurs && !this.isAtFollower) await this.#preventSpills(deadline)
    return servers instanceof DqliteError ? [] : servers.servers
  }

  /** For a failure that its caller can do without. A member that stops refuses one request: the next would be left in doubt. */
  endIfLeaving(error: unknown): void {
    if (error instanceof DqliteError && error.code === 'NOT_LEADER') throw this.#exchange.fail(error)
  }

  /**
   * Beyond 2 MB SQLite hands the pages of an open transaction to the VFS. That of C dqlite 1.11 cannot read them again, and if some
   * are undone it acknowledges the COMMIT and replicates nothing.
   */
  async #preventSpills(deadline: Deadline): Promise<void> {
    const [databaseId, sql, params] = [BigInt(this.databaseId), 'PRAGMA cache_spill = OFF', new Uint8Array()]
    try {
      await this.request({ type: 'execSql', schema: 0, databaseId, sql, params }, 'result', deadline)
    } catch (error) {
      // Newer ones forbid some PRAGMAs: one more must not shut us out.
      if (!(error instanceof DqliteError && error.code === 'NOT_AUTHORIZED')) throw error
    }
    this.#hasSettings = false // none of the program's
  }

  /** As our members do. Older ones of C would run the first statement, and say that all is done. */
  #refuseTail(sql: string): void {
    if (!this.#exchange.isOurs && hasSeveralStatements(sql)) throw new DqliteError('SQLITE_ERROR', tailText)
  }

  /** Of the leader. Undefined: it is one of C dqlite's. */
  async position(deadline: Deadline): Promise<Position | undefined> {
    return this.#hasPositions ? this.request({ type: 'position' }, 'position', deadline) : undefined
  }

  hasReached({ index }: Position): boolean {
    return this.#reachedIndex >= index
  }

  /** Of a follower: resolves when its queries show all up to there. */
  async reach({ term, index }: Position, deadline: Deadline): Promise<void> {
    if (!this.#hasPositions) throw this.#exchange.fail(new DqliteError('PARSE', unrecognizedRequestText))
    await this.request({ type: 'reach', term, index }, 'empty', deadline)
    this.#reachedIndex = index
  }

  /** A number that is another one when the database has changed. While it is the `known` one the answer takes `waitMs`. */
  async version(known: number | undefined, waitMs: number, deadline: Deadline): Promise<number> {
    if (this.#hasPositions) {
      const request = { type: 'watch', version: known ?? 0, waitMs: known === undefined ? 0 : waitMs } as const
      return (await this.request(request, 'version', deadline)).version
    }
    // C dqlite cannot be made to wait, but its SQLite counts the commits of other connections.
    if (known !== undefined) await deadline.sleep(waitMs)
    const [databaseId, sql, params] = [BigInt(this.databaseId), 'PRAGMA data_version', new Uint8Array()]
    const { rows, done } = await this.query(
      { type: 'querySql', schema: 0, databaseId, sql, params },
      {},
      deadline,
    ).next()
    const version = rows[0]?.[0]
    if (!done || typeof version !== 'number')
      throw this.#exchange.fail(this.#exchange.badResponse(`no number for ${sql}`))
    return version
  }

  get databaseId(): number {
    assert(this.#databaseId !== undefined)
    return this.#databaseId
  }

  /** False: `checkManyValues` comes first. */
  takesValues(count: number): boolean {
    return count <= parametersMax[0] || this.#takesManyValues
  }

  /** C dqlite 1.11 reads schema 1 as schema 0: 256 values are none to it, and it writes NULLs. One value it refuses. */
  async checkManyValues(deadline: Deadline): Promise<void> {
    const [databaseId, sql, params] = [BigInt(this.databaseId), 'SELECT ? WHERE 0', parameterPieces([1], 1)]
    try {
      await this.request({ type: 'execSql', schema: 1, databaseId, sql, params }, 'result', deadline)
    } catch (cause) {
      if (!(cause instanceof DqliteError && cause.code === 'PARSE')) throw cause
      const text = `${this.address}, an old C dqlite, takes at most ${parametersMax[0]} values with a statement`
      throw new DqliteError('TOO_BIG', text, { cause })
    }
    this.#takesManyValues = true
  }

  prepared(text: PreparedText): Prepared | undefined {
    return this.#statements.get(text)
  }

  async prepare(text: PreparedText, deadline: Deadline): Promise<Prepared> {
    const known = this.#statements.get(text)
    if (known) return known
    this.#refuseTail(text.sql)
    const request = { type: 'prepare', schema: 0, databaseId: BigInt(this.databaseId), sql: text.sql } as const
    const stmt = await this.request(request, 'stmt', deadline)
    const prepared = { id: stmt.statementId, parameterCount: Number(stmt.parameterCount) }
    if (text.isClosed) this.#passing = prepared.id
    else this.#statements.set(text, prepared)
    return prepared
  }

  /** FINALIZE travels with the next request, if one comes soon: nobody waits for it. */
  forget(text: PreparedText): void {
    const prepared = this.#statements.get(text)
    if (!prepared) return
    this.#statements.delete(text)
    this.#finalizeSoon(prepared.id)
  }

  #finalizeSoon(statementId: number): void {
    this.#finalizable.push(statementId)
    this.#finalizeTimer ??= setTimeout(this.#onFinalizeDue, finalizeMs).unref()
  }

  readonly #onFinalizeDue = (): void => {
    if (!this.isUsable) return
    if (this.#exchange.isBusy) this.#finalizeTimer = setTimeout(this.#onFinalizeDue, finalizeMs).unref()
    else this.#exchange.write(this.#takeFinalizes())
  }

  #takeFinalizes(): Pieces[] {
    clearTimeout(this.#finalizeTimer)
    this.#finalizeTimer = undefined
    this.#exchange.skip(this.#finalizable.length)
    const { databaseId } = this
    return this.#finalizable
      .splice(0)
      .map((statementId) => requestPieces({ type: 'finalize', databaseId, statementId }))
  }

  /** A request that is answered by rows. The session is busy until the result is done or cancelled. */
  query(request: ClientRequest, rowsOptions: RowOptions, deadline: Deadline, isWrite = false): Result {
    if (request.type === 'querySql') this.#refuseTail(String(request.sql))
    this.#begin([this.#encode(request)], deadline)
    if (isWrite) this.#exchange.readAhead()
    if (request.type === 'querySql' && !this.#exchange.isOurs) this.#querySql = String(request.sql)
    return new Result(this, rowsOptions)
  }

  /** What a query writes is written, without a transaction around it. */
  get replicatesQueries(): boolean {
    return this.#exchange.isOurs
  }

  /**
   * Was a text of several statements refused as a whole, for want of leadership? Once one of them is in its log a member of ours
   * says INCOMPLETE or LEADERSHIP_LOST instead; nothing like that is known of C dqlite.
   */
  hasRefusedWhole({ wire, message }: DqliteError): boolean {
    if (!this.#exchange.isOurs) return false
    // An SQL function may fail with the second code, too.
    return (
      wire === errorKinds.NOT_LEADER.wire || (wire === errorKinds.NOT_FOUND.wire && message === 'no database opened')
    )
  }

  /**
   * A BATCH: the server has run all of it, or nothing. `take` gets each result, and rows part by part. A value that the policy
   * refuses is thrown behind the last of them.
   */
  async batch(
    statements: readonly BatchStatement[],
    rowOptions: RowOptions,
    deadline: Deadline,
    take: (answer: ResponseOf<'result'> | Rows) => void,
  ): Promise<void> {
    // Not tried: dqlite 1.11 leaves a request that it does not know without an answer.
    if (!this.#exchange.isOurs) throw new DqliteError('PARSE', unrecognizedRequestText)
    const stint = new Stint()
    this.#begin([await this.#encodeBatch(statements, stint)], deadline)
    this.#exchange.readAhead()
    let refusal: DqliteError | undefined
    try {
      for (let i = 0; i < statements.length;) {
        if (stint.pause) await stint.pause
        const message = await this.#exchange.receive()
        stint.add(statementValues)
        if (!statements[i]!.isQuery) {
          take(this.#expect(message, 'result'))
          i++
          continue
        }
        let rows: Rows
        try {
          rows = this.#rowsOf(message, rowOptions)
        } catch (cause) {
          if (!(cause instanceof DqliteError && cause.code === 'UNSAFE_INTEGER')) throw cause
          const text = `the batch is committed; of statement ${i + 1}: ${cause.message}`
          refusal ??= new DqliteError(cause.code, text, { cause, retry: 'unknown' })
          rows = this.#rowsOf(message, { ...rowOptions, integers: 'bigint' })
        }
        stint.add(valuesIn(rows, message))
        take(rows)
        if (rows.done) i++
      }
    } finally {
      this.#exchange.end()
    }
    if (refusal !== undefined) throw refusal
  }

  async #encodeBatch(statements: readonly BatchStatement[], stint: Stint): Promise<Pieces> {
    const writer = new BatchWriter(BigInt(this.databaseId), statements.length)
    for (const { isQuery, sql, parameters } of statements) {
      if (stint.pause) await stint.pause
      if (sql.includes('\0')) throw new DqliteError('BAD_PARAMETER', 'a text sent to the server cannot contain NUL')
      this.#hasSettings ||= setsConnection(sql)
      writer.add({ isQuery, sql, params: parameterPieces(parameters, 1) })
      stint.add(statementValues + parameters.length)
    }
    return this.#fitting(writer.finish())
  }

  #rowsOf(message: RawMessage, options: RowOptions): Rows {
    if (message.type !== responseCodes.rows) throw this.#unexpected(this.#decode(message), 'rows')
    return this.#exchange.understand(() => decodeRows(message.body, options))
  }

  // ------------------------------------------------------------------------------------------------ for Result

  /** The next batch of a running query. Ends the exchange when it is the last one, or an error. */
  async receiveRows(result: Result): Promise<Rows> {
    let message: RawMessage
    try {
      if (result.stint.pause) await result.stint.pause
      message = await this.#exchange.receive()
      if (message.type !== responseCodes.rows) throw this.#unexpected(this.#decode(message), 'rows')
    } catch (error) {
      result.isDone = true
      this.#exchange.end()
      throw error
    }
    // A value that the caller's policy refuses is not the connection's fault: the rest can still be drained.
    const rows = this.#exchange.understand(() => decodeRows(message.body, result.options))
    result.stint.add(valuesIn(rows, message))
    if (rows.done) {
      result.isDone = true
      this.#exchange.end()
    }
    return rows
  }

  /**
   * Ends a running query early. INTERRUPT, then everything up to EMPTY is discarded: servers that read INTERRUPT
   * only after the whole result send all of it first, so there is a limit beyond which the connection is closed
   * instead (client-protocol §9.7).
   */
  async cancel(): Promise<void> {
    if (!this.isUsable) return this.#exchange.end() // its deadline may serve another session next
    assert(this.#exchange.isBusy)
    try {
      this.#exchange.write([requestPieces({ type: 'interrupt' })])
      for (let discarded = 0; ; discarded++) {
        const message = await this.#exchange.receive()
        if (message.type === responseCodes.rows || message.type === responseCodes.failure) {
          if (message.type === responseCodes.failure)
            this.#discardedFailure = this.#unexpected(this.#decode(message), 'rows')
          if (discarded < drainMessagesMax) continue
          throw this.#exchange.fail(
            new DqliteError('TOO_BIG', `more than ${drainMessagesMax} messages after INTERRUPT`),
          )
        }
        this.#expect(message, 'empty')
        return
      }
    } catch (error) {
      // Else the rest of the rows would answer the next request.
      throw error instanceof DqliteError ? error : this.#exchange.fail(this.#exchange.givenUp(error))
    } finally {
      this.#exchange.end()
    }
  }

  // ------------------------------------------------------------------------------------------------ messages

  #begin(messages: Pieces[], deadline: Deadline): void {
    this.#exchange.begin(deadline)
    this.#discardedFailure = this.#querySql = undefined
    const isAlone = messages.length === 1
    if (this.#finalizable.length > 0) messages.unshift(...this.#takeFinalizes())
    if (this.#passing !== undefined) this.#finalizeSoon(this.#passing)
    this.#passing = undefined
    this.#exchange.write(messages, isAlone)
  }

  #encode(request: ClientRequest): Pieces {
    // Some act when they are prepared already.
    if ('sql' in request) this.#hasSettings ||= setsConnection(String(request.sql))
    return this.#fitting(requestPieces(request))
  }

  #fitting(message: Pieces): Pieces {
    const bodyBytes = lengthOf(message) - messageHeaderBytes
    // A server would close the connection, and nobody would know why.
    if (bodyBytes > this.#requestBytesMax)
      throw new DqliteError(
        'TOO_BIG',
        `a request of ${bodyBytes} bytes is not sent: at most ${this.#requestBytesMax} may be (messageBytesMax, and requestBytesMax and incomingBytesMax of the nodes)`,
      )
    return message
  }

  #decode(message: RawMessage): Response {
    return this.#exchange.understand(() => decodeResponse(message))
  }

  #expect<Type extends ResponseType>(message: RawMessage, expected: Type): ResponseOf<Type> {
    const response = this.#decode(message)
    if (response.type === expected) return response as ResponseOf<Type>
    throw this.#unexpected(response, expected)
  }

  #expectOrFailure<Type extends ResponseType>(message: RawMessage, expected: Type): ResponseOf<Type> | DqliteError {
    try {
      return this.#expect(message, expected)
    } catch (error) {
      if (!this.isUsable || !(error instanceof DqliteError)) throw error
      return error
    }
  }

  #unexpected(response: Response, expected: ResponseType): DqliteError {
    if (response.type !== 'failure')
      return this.#exchange.fail(this.#exchange.badResponse(`${response.type} instead of ${expected}`))
    const meant = this.#exchange.isOurs ? undefined : meantByC(response, expected, this.#querySql)
    return meant ?? errorFromWire(response.code, inWords(response))
  }
}

/** The rows of one query, batch by batch; the session is busy until they are done or cancelled. */
export class Result {
  readonly #session: Session
  readonly options: RowOptions
  readonly stint = new Stint()
  /** The session has seen its end, or what came in place of it. */
  isDone = false

  constructor(session: Session, options: RowOptions) {
    this.#session = session
    this.options = options
  }

  /** Must not be called after the batch that was `done`, nor after an error other than UNSAFE_INTEGER. */
  next(): Promise<Rows> {
    return this.#session.receiveRows(this)
  }

  /** Harmless on a result that has ended. */
  async cancel(): Promise<void> {
    if (this.isDone) return
    this.isDone = true
    await this.#session.cancel()
  }
}
