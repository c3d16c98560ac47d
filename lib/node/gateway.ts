/**
 * The server's end of one client connection: cuts requests out of the stream, starts them one after the other, sends
 * the answers in order. Knows the socket: back-pressure both ways, disconnects, what is malformed.
 * Does not know what a request means (handlers) nor how SQL is executed (executor).
 *
 * The next request starts when the answer of the previous one has been handed to the socket, the socket has room, and it is
 * this client's turn (`ClientLine`).
 * While a request runs the stream is read a little further, to notice an INTERRUPT and the end of the connection.
 */
import { Socket } from 'node:net'
import {
  connectBytesMax,
  type BatchStatements,
  decodeRequest,
  encodeResponse,
  interruptCode,
  legacyProtocolVersion,
  type Request,
} from '../codec/client-protocol.js'
import { messageHeaderBytes, MessageStream, type RawMessage } from '../codec/message-stream.js'
import { Asker } from '../engine/asker.js'
import { DqliteError, errorKinds } from '../errors.js'
import type { SlowStatement } from '../channels.js'
import type { Breaks } from '../network/breaks.js'
import { unsentBelowTls, type ServerWire } from '../network/dial.js'
import { DirectSocket } from '../network/direct-socket.js'
import { writeInPiecesIfTls } from '../network/tls-pieces.js'
import { requestBytesMaxOf, type NodeLimits } from '../options.js'
import type { ServerId } from '../raft/types.js'
import { asOneText } from '../redact.js'
import type { ClientLine } from './client-line.js'
import type { DatabaseHandle } from './database-handle.js'
import type { Client, Handlers } from './handlers.js'
import { Outbox } from './outbox.js'
import { failures } from './request-failures.js'
import type { UnsentAnswers } from './unsent-answers.js'

/** A connection as the listener hands it over: every byte after the protocol word is in `rest` or still to come. */
export interface AcceptedClient {
  readonly socket: ServerWire
  readonly rest: Uint8Array
  readonly protocol: bigint
}

/** CONNECT came after other messages (client-protocol §1.4): from here on the stream belongs to Raft. */
export interface HandedOverPeer {
  readonly id: ServerId
  readonly address: string
  readonly socket: Socket
  readonly rest: Uint8Array
}

export interface GatewaysOptions {
  readonly handlers: Handlers
  readonly limits: Pick<
    NodeLimits,
    | 'requestBytesMax'
    | 'incomingBytesMax'
    | 'outgoingBytesMax'
    | 'connectionsMax'
    | 'requestTimeoutMs'
    | 'slowStatementMs'
    | 'vanishedMs'
    | 'idleTransactionMsMax'
    | 'statementBudgetMs'
    | 'drainMsMax'
  >
  /** Told of failures that no client can be blamed for; the client gets "leader exec failed". */
  readonly onInternalError: (error: unknown) => void
  /** A transaction was ended for the sake of other writers, or a client was refused. */
  readonly onWarning?: (text: string) => void
  /** A statement has taken `slowStatementMs` or longer. */
  readonly onSlow?: (statement: SlowStatement) => void
  /** Counts connections with a database that were reset, or have ended in the middle of a statement. */
  readonly breaks?: Breaks
  /** Without it a CONNECT among requests closes the connection. */
  readonly onPeer?: (peer: HandedOverPeer) => void
  /** False: JavaScript serves every request that gets here, so that both ways can be tried with the same requests. */
  readonly asksAddon?: boolean | undefined
  /** In place of `hoardingMsDefault`, for a test. */
  readonly hoardingMs?: number
  /** Default: as the system tells. */
  readonly silenceMs?: (socket: ServerWire) => number | undefined
}

/** What all clients have sent and nobody has answered yet. */
export interface Incoming {
  bytes: number
  /** False: they are still above their limit. */
  readonly makeRoom: () => boolean
}

type Decoded = { request: Request; message: RawMessage } | { request: undefined; error: unknown }

/** Bytes that may wait behind a running request; beyond, the socket is not read. */
const readAheadBytesMax = 64 * 1024

/** Of a request that has begun this much must come in `requestTimeoutMs`, or all of it. */
const progressBytes = 64 * 1024

/** Of the statements of a slow request; the rest is left out. */
const shownBytesMax = 64 * 1024

/** The SQL of a request; `undefined`: it has none. */
function textsOf(request: Request, handle: DatabaseHandle | undefined): Iterable<Uint8Array> | undefined {
  if ('sql' in request) return [request.sql]
  if ('statements' in request) return textsOfBatch(request.statements)
  if (request.type !== 'exec' && request.type !== 'query') return undefined
  const text = handle?.statements.text(request.statementId)
  return text && [text]
}

function* textsOfBatch(statements: BatchStatements): Generator<Uint8Array> {
  for (const { sql } of statements) yield sql
}

export class Gateway implements Client {
  readonly isLegacy: boolean
  readonly requestBytesMax: number
  readonly sendsMessages = true
  clientId = 0n
  handle: DatabaseHandle | undefined
  onGone: (() => void) | undefined

  readonly #socket: ServerWire
  /** Unless the socket asks the addon by itself. */
  readonly #asker: Asker | undefined
  readonly #stream: MessageStream
  readonly #outbox: Outbox
  readonly #handlers: Handlers
  readonly #options: GatewaysOptions
  readonly #incoming: Incoming
  readonly #line: ClientLine
  readonly #unsent: UnsentAnswers
  readonly #onClosed: () => void

  /** A request runs: its answer has not been given yet. */
  #isBusy = false
  #isPumping = false
  #isInLine = false
  #isClosed = false
  #closing: Promise<void> = Promise.resolve()
  /** Pushed into the stream and not yet taken out as messages. */
  #bufferedBytes = 0
  /** Of the request that runs: it may wait for long, for its turn or for its client to read. */
  #runningBytes = 0
  #isPaused = false
  /** Runs while a request has begun, is not complete, and nothing of ours keeps it from being read. */
  #timer: NodeJS.Timeout | undefined
  /** Runs while the client is to take a part of an answer whose wait costs others. */
  #takeTimer: NodeJS.Timeout | undefined
  /**
   * Statements of the request that runs, and when it began; later by the time in which its rows had no room. What is answered
   * at once may be slow, too: a function is not stopped for the budget.
   */
  #texts: Iterable<Uint8Array> | undefined
  #sinceMs = 0
  /** While there is an `#afterDrain`: since when the client has to read. */
  #noRoomSinceMs = 0
  /** When it was first seen to hold the write lock with nothing coming or leaving since. */
  #idleSinceMs: number | undefined
  /** At the last look for that: a large row leaves for long after it was written. */
  #unsentBytesSeen = 0
  /** An INTERRUPT behind the running request. Any other stays in the stream, where it is counted and not decoded. */
  #ahead: Decoded | undefined
  #afterDrain: (() => void) | undefined
  /** The last request, a read, has failed while its client took no rows: what is unsent is of no use to anybody. */
  #isAnswerVoid = false

  constructor(
    client: AcceptedClient,
    options: GatewaysOptions,
    incoming: Incoming,
    line: ClientLine,
    unsent: UnsentAnswers,
    onClosed: () => void,
  ) {
    this.isLegacy = client.protocol === legacyProtocolVersion
    this.requestBytesMax = requestBytesMaxOf(options.limits)
    this.#socket = client.socket
    writeInPiecesIfTls(client.socket)
    if (!(client.socket instanceof DirectSocket) && options.asksAddon !== false) this.#asker = new Asker(this)
    this.#stream = new MessageStream({ bodyBytesMax: options.limits.requestBytesMax })
    this.#outbox = new Outbox({
      socket: client.socket,
      unsent,
      valueBytes: () => this.handle?.connection.valueBytes ?? 0,
      onRoom: () => this.#joinLine(),
    })
    this.#handlers = options.handlers
    this.#options = options
    this.#incoming = incoming
    this.#line = line
    this.#unsent = unsent
    this.#onClosed = onClosed
  }

  start(rest: Uint8Array): void {
    const socket = this.#socket
    if (socket instanceof DirectSocket) socket.shareTurns(this.#line.sliceMs)
    socket.on('data', this.#onData)
    socket.on('drain', this.#onDrain)
    socket.on('end', this.#onGone)
    socket.on('error', this.#onReset)
    socket.on('close', this.#onGone)
    socket.on('close', () => this.#unsent.forget(socket))
    if (socket.destroyed) this.#onGone()
    else if (rest.length > 0) this.#onData(rest)
    if (!this.#isClosed && !this.#isPaused) socket.resume()
  }

  // ---------------------------------------------------------------------------------------------- in

  readonly #onData = (chunk: Uint8Array): void => {
    if (this.#isClosed) return
    this.#idleSinceMs = undefined
    this.#stream.push(chunk)
    this.#bufferedBytes += chunk.length
    this.#incoming.bytes += chunk.length
    if (this.#endIfNoRoomFor(this.#bufferedBytes)) return
    if (this.#isBusy) this.#lookAhead()
    else if (this.#isInLine || !this.#line.tryNow(this.#pump)) {
      this.#joinLine()
      this.#limitReadAhead()
    }
  }

  /** True: the connection has ended. Who has only small requests under way is not to blame. */
  #endIfNoRoomFor(ownBytes: number): boolean {
    const isTooMuch = ownBytes > readAheadBytesMax && this.#incoming.bytes > this.#options.limits.incomingBytesMax
    if (isTooMuch && !this.#incoming.makeRoom()) this.#onGone()
    return this.#isClosed
  }

  #next(): Decoded | undefined {
    const ahead = this.#ahead
    if (ahead !== undefined) {
      this.#ahead = undefined
      return ahead
    }
    try {
      const message = this.#stream.next()
      if (message === undefined) return undefined
      const bytes = messageHeaderBytes + message.body.length
      this.#bufferedBytes -= bytes
      this.#incoming.bytes -= bytes
      return { request: decodeRequest(message), message }
    } catch (error) {
      return { request: undefined, error }
    }
  }

  /** While a request runs: is the next one an INTERRUPT for it? */
  #lookAhead(): void {
    if (this.#stream.nextType === interruptCode) this.#ahead ??= this.#next()
    const ahead = this.#ahead
    if (ahead?.request?.type === 'interrupt') {
      // Taken out first: the interrupted request may be answered, and the next one started, inside the call.
      this.#ahead = undefined
      if (this.handle?.interrupt() !== true) {
        this.#ahead = ahead
        this.handle?.whenOnWorker(this.#lookAgain)
      }
    }
    if (this.#isBusy) this.#limitReadAhead()
  }

  /** A later statement of a text or batch may be one that can be stopped. */
  readonly #lookAgain = (): void => {
    if (this.#isBusy && !this.#isClosed) this.#lookAhead()
  }

  /** While requests wait for something else than their own bytes. */
  #limitReadAhead(): void {
    const isFull = this.#bufferedBytes > readAheadBytesMax
    if (isFull === this.#isPaused) return
    this.#isPaused = isFull
    if (isFull) this.#socket.pause()
    else this.#socket.resume()
  }

  /** Starts requests as long as each is answered at once. */
  readonly #pump = (): void => {
    if (this.#isPumping || this.#isClosed) return
    this.#isPumping = true
    while (!this.#isBusy && !this.#isClosed && !this.#outbox.isFull) {
      const next = this.#next()
      if (next === undefined) {
        // Bytes of a request may be here for as long as they like only while we are to blame.
        if (this.#timer === undefined && this.#bufferedBytes > 0) this.#limitTime()
        break
      }
      if (this.#timer !== undefined) this.#stopTimer()
      this.#isBusy = true
      this.#countRunning(next.request === undefined ? 0 : next.message.body.length)
      this.#serve(next)
      if (this.#outbox.isDue) this.#flush()
      if (!this.#isBusy && this.#bufferedBytes > 0 && this.#line.isShareOver) {
        this.#joinLine()
        break
      }
    }
    this.#isPumping = false
    if (this.#isClosed) return
    this.#flush()
    if (this.#isBusy) {
      if (this.#bufferedBytes > 0 || this.#isPaused) this.#lookAhead()
    } else if (this.#isInLine || this.#outbox.isFull) {
      this.#limitReadAhead()
    } else if (this.#isPaused) {
      this.#isPaused = false
      this.#socket.resume()
    } else if (this.#bufferedBytes === 0) this.#offer()
  }

  #countRunning(bytes: number): void {
    this.#incoming.bytes += bytes - this.#runningBytes
    this.#runningBytes = bytes
  }

  /** Since when a large request has waited for its client to take rows. */
  get hoardsSinceMs(): number | undefined {
    const isWaiting = this.#afterDrain !== undefined && this.#socket.writableNeedDrain
    return isWaiting && this.#runningBytes > readAheadBytesMax ? this.#noRoomSinceMs : undefined
  }

  /** Nothing is under way: the next request may be one that needs no JavaScript. */
  #offer(): void {
    const asker = this.#socket instanceof DirectSocket ? this.#socket : this.#asker
    if (asker !== undefined) this.handle?.offer(asker)
  }

  #watch(request: Request): void {
    this.#isAnswerVoid = false
    this.#texts = textsOf(request, this.handle)
    if (this.#texts !== undefined) this.#sinceMs = this.#noRoomSinceMs = performance.now()
  }

  /** Its answer leaves, all of it, or nobody waits for it any more. */
  #unwatch(texts: Iterable<Uint8Array>, error?: string): void {
    this.#texts = undefined
    const endMs = this.#afterDrain === undefined ? performance.now() : this.#noRoomSinceMs
    const durationMs = endMs - this.#sinceMs
    if (durationMs < this.#options.limits.slowStatementMs) return
    const shown: string[] = []
    let left = shownBytesMax
    for (const text of texts) {
      if (left <= 0) break
      shown.push(Buffer.from(text.subarray(0, left)).toString())
      left -= text.length
    }
    const database = this.handle?.lane.database.name
    this.#options.onSlow?.({ database, sql: asOneText(shown), durationMs, error })
  }

  #limitTime(): void {
    const before = this.#bufferedBytes
    this.#timer = setTimeout(() => {
      // A large request on a slow line goes on; and who has not taken our answers is limited by that.
      const isExcused = this.#bufferedBytes - before >= progressBytes || this.#outbox.isFull
      if (isExcused) this.#limitTime()
      else this.#onGone()
    }, this.#options.limits.requestTimeoutMs)
  }

  #stopTimer(): void {
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #joinLine(): void {
    this.#isInLine = true
    this.#line.join(this.#onTurn)
  }

  /** Goes on with whatever has waited: a part of an answer, the making of the next one, requests. */
  readonly #onTurn = (): void => {
    this.#isInLine = false
    this.#flush()
    const afterDrain = this.#afterDrain
    if (afterDrain !== undefined && !this.#socket.writableNeedDrain) {
      this.#afterDrain = undefined
      this.#stopTakeTimer()
      if (this.#texts !== undefined) this.#sinceMs += performance.now() - this.#noRoomSinceMs
      afterDrain()
    }
    if (!this.#isBusy) this.#pump()
  }

  later(resume: () => void): void {
    this.#line.join(resume)
  }

  #serve(next: Decoded): void {
    try {
      if (next.request === undefined) throw next.error
      this.#watch(next.request)
      if (this.#askAddon(next.message)) return
      if (next.request.type !== 'connect') this.#handlers.handle(this, next.request, next.message.body)
      else if (next.message.body.length > connectBytesMax) this.#hangUp()
      else this.#handOver(next.request.id, next.request.address)
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'MALFORMED') this.#hangUp()
      // No memory for it: it may be in the stream still, and a second answer would pass for that of the next request.
      else if (next.request === undefined && !(error instanceof DqliteError)) this.abort(error)
      else this.fail(error)
    }
  }

  #askAddon(message: RawMessage): boolean {
    if (this.#asker?.ask(message) !== true) return false
    this.#texts = undefined // answered, or a write: of a slow one its lane tells
    return true
  }

  #handOver(id: ServerId, address: string): void {
    const wire = this.#socket
    const onPeer = this.#options.onPeer
    this.#flush()
    // Raft's streams are sockets: nobody in this process is a peer of it. And nobody becomes one who has not read our answers.
    const isReady = wire instanceof DirectSocket ? wire.writableLength === 0 : wire instanceof Socket
    if (onPeer === undefined || !isReady) return this.#hangUp()
    wire.pause()
    const socket = wire instanceof DirectSocket ? wire.release() : (wire as Socket)
    wire.off('data', this.#onData)
    wire.off('drain', this.#onDrain)
    wire.off('end', this.#onGone)
    wire.off('error', this.#onReset)
    wire.off('close', this.#onGone)
    this.#unsent.forget(wire)
    const rest = this.#stream.takeRest()
    this.#release()
    this.#onClosed()
    onPeer({ id, address, socket, rest })
  }

  // ---------------------------------------------------------------------------------------------- out

  answer(message: Uint8Array): void {
    if (this.#isClosed) return
    if (!this.#isBusy) {
      // One answer each: what fails after its answer is not for the client.
      this.#options.onInternalError(new Error('a request was answered twice'))
      return
    }
    if (this.#texts !== undefined) this.#unwatch(this.#texts)
    this.#outbox.add(message)
    this.#isBusy = false
    this.#countRunning(0)
    this.onGone = undefined
    this.#afterDrain = undefined
    this.#stopTakeTimer()
    if (this.#isPumping) return // the pump goes on
    this.#flush()
    // An answer may come from the middle of somebody else's work: the next request gets a turn of its own.
    if (this.#ahead !== undefined || this.#bufferedBytes > 0 || this.#isPaused) this.#joinLine()
    else this.#offer()
  }

  failure(code: number, text: string): void {
    // Rows that must be taken in time are those of a write, of which only this says that nothing has happened.
    this.#isAnswerVoid = this.#afterDrain !== undefined && this.#takeTimer === undefined
    if (this.#texts !== undefined) this.#unwatch(this.#texts, text)
    this.answer(encodeResponse.failure(code, text))
  }

  fail(error: unknown): void {
    if (error instanceof DqliteError && error.wire !== undefined) return this.failure(error.wire, error.message)
    this.#options.onInternalError(error)
    this.failure(failures.internal.code, failures.internal.message)
  }

  part(message: Uint8Array, resume: () => void): boolean {
    if (this.#isClosed) return false
    this.#outbox.add(message)
    if (!this.#line.tryNow(this.#flush)) this.#joinLine()
    else if (!this.#socket.writableNeedDrain) return !this.#isClosed
    if (this.#texts !== undefined) this.#noRoomSinceMs = performance.now()
    this.#afterDrain = resume
    if (this.handle?.writesAlone === true) this.#limitTaking()
    return false
  }

  piece(bytes: Uint8Array, next: () => void): void {
    if (this.#isClosed) return
    this.#flush()
    this.#limitTaking() // a dump keeps the pages that are replaced meanwhile
    this.#socket.write(bytes, (error) => {
      this.#stopTakeTimer()
      if (error) return // the connection ends
      this.later(() => {
        if (!this.#isClosed) next()
      })
    })
  }

  #limitTaking(): void {
    this.#takeTimer ??= setTimeout(this.#onGone, this.#options.limits.requestTimeoutMs)
  }

  #stopTakeTimer(): void {
    clearTimeout(this.#takeTimer)
    this.#takeTimer = undefined
  }

  abort(error: unknown): void {
    this.#options.onInternalError(error)
    this.#socket.destroy()
    this.#onGone()
  }

  /** Everything that was answered in this turn leaves in one write. */
  readonly #flush = (): void => {
    if (this.#outbox.isEmpty) return
    this.#idleSinceMs = undefined
    this.#outbox.flush()
  }

  /**
   * Node says 'drain' before it looks at timers and other sockets: as long as the client reads as fast as we write, nobody
   * else would have a turn.
   */
  readonly #onDrain = (): void => {
    this.#unsent.forget(this.#socket)
    this.#stopTakeTimer()
    this.#joinLine()
  }

  // ---------------------------------------------------------------------------------------------- end

  /**
   * Bytes that do not decode: what was answered before still leaves, then the connection ends (§1.5). It has its place until
   * then, for `timeoutMs` at most if nobody reads.
   */
  #hangUp(timeoutMs = this.#options.limits.requestTimeoutMs): void {
    this.#flush()
    this.#release()
    const socket = this.#socket
    const tooLong = setTimeout(() => socket.destroy(), timeoutMs)
    socket.on('close', () => {
      clearTimeout(tooLong)
      this.#onClosed()
    })
    socket.destroySoon()
  }

  readonly #onGone = (): void => this.#end({ isBreak: this.#texts !== undefined || this.#asker?.isWaiting === true })
  readonly #onReset = (): void => this.#end({ isBreak: true })

  /** For the sake of others. That says nothing of the network. */
  drop(): void {
    this.#end({ isBreak: false })
  }

  #end({ isBreak }: { readonly isBreak: boolean }): void {
    if (this.#isClosed) return
    if (isBreak && this.handle !== undefined) this.#options.breaks?.count()
    this.#release()
    this.#socket.destroy()
    this.#onClosed()
  }

  /**
   * A client whose machine has lost its power or its network says nothing of it, and TCP waits a quarter of an hour for what
   * was not acknowledged. All the others would wait as long for the lock of its transaction. Nor is the end of a connection
   * seen while it is not read, and the statement that it waits for may have no end.
   */
  endIfVanished(): void {
    this.handle?.adoptTransaction()
    if (this.handle?.mayHoldOthersUp !== true && !(this.#isPaused && this.#isBusy)) return
    const { limits, silenceMs = (socket) => DirectSocket.silenceMs(socket) } = this.#options
    if ((silenceMs(this.#socket) ?? 0) > limits.vanishedMs) this.#onGone()
  }

  /**
   * A client that is there, and keeps the write lock without using it. Only the end of the connection tells every client that its
   * transaction is gone: after a mere error, its next statements would be committed one by one.
   */
  endIfIdleWriter(): void {
    const { handle } = this
    if (handle === undefined || handle.lane.holder !== handle) return
    const isInLine = this.#isInLine || (this.#socket instanceof DirectSocket && this.#socket.isInLine)
    if (isInLine || (this.#isBusy && this.#afterDrain === undefined)) return // it waits for us
    const { lane } = handle
    const { limits, onWarning } = this.#options
    const nowMs = performance.now()
    const unsentBytes = unsentBelowTls(this.#socket) ?? this.#socket.writableLength
    if (unsentBytes !== this.#unsentBytesSeen) this.#idleSinceMs = undefined
    this.#unsentBytesSeen = unsentBytes
    const sinceMs = (this.#idleSinceMs ??= nowMs)
    const isWanted = lane.writersQueued > 0 || lane.wantedAtMs > sinceMs
    if (!isWanted || nowMs - sinceMs < limits.idleTransactionMsMax) return
    this.#onGone()
    onWarning?.(
      `a write transaction on ${JSON.stringify(lane.database.name)} was rolled back, and its connection closed: ` +
        `its client did nothing for ${limits.idleTransactionMsMax} ms while others wanted to write (idleTransactionMsMax)`,
    )
  }

  /** Open transaction rolled back, queued writer removed, running statement interrupted, statements freed (§9.6). */
  #release(): void {
    this.#isClosed = true
    this.#incoming.bytes -= this.#bufferedBytes
    this.#bufferedBytes = 0
    this.#countRunning(0)
    if (this.#texts !== undefined) this.#unwatch(this.#texts, 'the connection has ended')
    this.#stopTimer()
    this.#stopTakeTimer()
    this.#outbox.clear()
    this.#ahead = undefined
    this.#afterDrain = undefined
    const onGone = this.onGone
    this.onGone = undefined
    onGone?.()
    const handle = this.handle
    this.handle = undefined
    if (handle !== undefined) this.#closing = handle.close()
  }

  /**
   * A request may be on its way, and a mere end of the connection would leave its client in doubt whether it has run. So it is
   * answered beforehand; who has asked nothing finds that before the end. An answer that the system has not taken yet may be
   * that of a commit: it has `drainMsMax` to leave.
   */
  async close(): Promise<void> {
    const socket = this.#socket
    if (!this.#isClosed && !this.#isBusy) {
      this.#outbox.add(encodeResponse.failure(errorKinds.NOT_LEADER.wire, 'server is shutting down'))
      if (socket.writableLength === 0 || this.#isAnswerVoid) this.#flush()
      else
        await new Promise<void>((resolve) => {
          socket.on('close', () => resolve())
          this.#hangUp(this.#options.limits.drainMsMax)
        })
    }
    this.#onGone()
    socket.destroy() // of one that was hung up
    return this.#closing
  }
}
