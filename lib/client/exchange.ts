/**
 * The bytes of a client's connection: one exchange of requests and answers at a time, within its deadline. After a break, bytes that
 * cannot be, a time limit or an abort while an answer was due it is closed and never used again. Does not know what is asked.
 */
import assert from 'node:assert/strict'
import { joined, lengthOf, lentBytesMin, type Pieces } from '../codec/bytes.js'
import { decodeResponse, encodeHandshake, responseCodes } from '../codec/client-protocol.js'
import { MessageStream, MessageTooLong, type RawMessage } from '../codec/message-stream.js'
import { DqliteError, errorFromWire, errorKinds, messageOf } from '../errors.js'
import { isShortWrite, isSystemSocket, type Wire } from '../network/dial.js'
import { writeInPiecesIfTls } from '../network/tls-pieces.js'
import { explainBreak, lateRefusal } from '../network/tls.js'
import { afterSending, type Deadline } from './deadline.js'

export interface ExchangeOptions {
  readonly messageBytesMax: number
  /** The protocol word is not for this connection, whose other end knows who speaks. */
  readonly isGreeted?: boolean
}

interface Receiver {
  readonly resolve: (message: RawMessage) => void
  readonly reject: (error: DqliteError) => void
}

const keepAliveMs = 10_000
/** Who announces more does not speak our protocol: no `messageBytesMax` would do. */
const announcedBytesMax = 2 ** 32
/** What the first letters of an answer in HTTP announce, read as a number of words. */
const announcedByHttp = Buffer.from('HTTP').readUInt32LE() * 8

export class Exchange {
  readonly address: string
  /** With a member of ours, and none of C dqlite: it has said that it knows BATCH. */
  isOurs = false
  /** Called once, when it can no longer be used. */
  onClosed: () => void = () => undefined
  readonly #socket: Wire
  readonly #isOfSystem: boolean
  readonly #messages: MessageStream
  readonly #messageBytesMax: number
  #receiver: Receiver | undefined
  #deadline: Deadline | undefined
  #isBusy = false
  /**
   * The answer that is due is read as it comes, however slowly it is taken. So is that of a write, which is kept whole anyway: other
   * writers wait for its rows to leave, and a member that stops gives it `drainMsMax`.
   */
  #readsAhead = false
  #exchanges = 0
  /** Answers that nobody waits for. */
  #skippable = 0
  #hasGreeted: boolean
  /** From then on an alert is of no first handshake, and a request may have been acted on. */
  #hasHeard = false
  #failure: DqliteError | undefined
  /** That is the failure, or a break on the way: what it has said before is still read. */
  #hasServerEnded = false
  #isMute = false
  /** What was written last ends with the only request that is due: no server acts on less than all of it. */
  #needsWholeWrite = false

  constructor(address: string, socket: Wire, options: ExchangeOptions) {
    this.address = address
    this.#socket = socket
    writeInPiecesIfTls(socket)
    this.#hasGreeted = options.isGreeted ?? false
    this.#messageBytesMax = options.messageBytesMax
    this.#messages = new MessageStream({ bodyBytesMax: options.messageBytesMax })
    const maybeTcp = socket as Partial<{ setKeepAlive(on: boolean, delayMs: number): void }>
    maybeTcp.setKeepAlive?.(true, keepAliveMs)
    socket.on('data', this.#onData)
    this.#isOfSystem = isSystemSocket(socket)
    socket.on('error', (cause: Error) => {
      if (!this.isUsable || this.#isMute) return
      this.#hasServerEnded = true
      // The refusal of a member that stops is never read then: Node.js has closed the socket.
      const retry = this.#needsWholeWrite && this.#isOfSystem && isShortWrite(cause) ? 'safe' : 'unknown'
      this.close(
        (this.#hasHeard ? undefined : lateRefusal(address, cause)) ??
          new DqliteError('CONNECTION_LOST', `connection to ${address} failed: ${explainBreak(cause)}`, {
            cause,
            retry,
          }),
      )
    })
    const onEnd = (): void => {
      // After our own end too: an error costs its stack.
      if (!this.isUsable || this.#isMute) return
      this.#hasServerEnded = true
      this.close(new DqliteError('CONNECTION_LOST', `${address} closed the connection`))
    }
    socket.on('end', onEnd)
    socket.on('close', onEnd)
  }

  /** Grows whenever something is sent or arrives. Undefined while no answer is due. */
  get exchanges(): number | undefined {
    return this.#receiver === undefined ? undefined : this.#exchanges
  }

  get isUsable(): boolean {
    return this.#failure === undefined
  }

  get isBusy(): boolean {
    return this.#isBusy
  }

  close(reason: DqliteError = new DqliteError('CLOSED', `the session with ${this.address} is closed`)): void {
    if (this.#failure) return
    this.#failure = reason
    this.#socket.off('data', this.#onData)
    this.#socket.destroy()
    const receiver = this.#receiver
    this.#receiver = undefined
    receiver?.reject(reason)
    this.onClosed()
  }

  /** The connection ends, and who waits for its answers is not told before `close`. */
  mute(): void {
    this.#isMute = true
    this.#socket.off('data', this.#onData)
    this.#socket.destroy()
  }

  /** The connection is busy from now on, until `end`. Throws if nothing may be sent. */
  begin(deadline: Deadline): void {
    deadline.check()
    if (this.#failure)
      throw new DqliteError('CONNECTION_LOST', `${this.#failure.message}; nothing was sent`, {
        cause: this.#failure,
        retry: 'safe',
      })
    // One that has failed while nobody received stays busy.
    assert(!this.#isBusy)
    this.#isBusy = true
    this.#deadline = deadline
    deadline.listen((error) => {
      // The answer may be on its way: only a new connection tells it from the answer to a later request.
      this.close(afterSending(error))
    })
  }

  /** Until `end`. */
  readAhead(): void {
    this.#readsAhead = true
  }

  /** So many of the next answers are those of FINALIZE. */
  skip(answers: number): void {
    this.#skippable += answers
  }

  end(): void {
    if (!this.#isBusy) return
    this.#isBusy = this.#readsAhead = false
    this.#deadline?.unlisten()
    this.#deadline = undefined
    if (this.#failure) return
    const unasked = this.#take()
    if (unasked) this.#onUnasked(unasked)
    else if (this.#socket.isPaused()) this.#socket.resume() // only a flowing socket notices its end
  }

  /** A member of ours that stops refuses the next request before it has come. */
  #onUnasked(message: RawMessage | undefined): void {
    this.close(
      message?.type === responseCodes.failure
        ? new DqliteError('CONNECTION_LOST', `${this.address} closed the connection`)
        : this.badResponse('bytes that nobody asked for'),
    )
  }

  /**
   * One write, however many messages, unless they are large. Others than the system get a copy of those, too: a member in this process
   * would make one anyway, and a tunnel may do what it likes with its bytes, which are needed for a second try.
   */
  write(messages: Pieces[], needsWhole = false): void {
    this.#needsWholeWrite = needsWhole
    this.#exchanges++
    if (!this.#hasGreeted) {
      this.#hasGreeted = true
      messages.unshift([encodeHandshake()])
    }
    const pieces = messages.length === 1 ? messages[0]! : messages.flat()
    if (this.#isOfSystem && lengthOf(pieces) >= lentBytesMin) for (const piece of pieces) this.#socket.write(piece)
    else this.#socket.write(joined(pieces))
  }

  readonly #onData = (chunk: Uint8Array): void => {
    this.#exchanges++
    this.#hasHeard = true
    try {
      this.#messages.push(chunk)
    } catch (cause) {
      return this.close(this.givenUp(cause))
    }
    if (this.#receiver) {
      const message = this.#take()
      if (!message) return
      const { resolve } = this.#receiver
      this.#receiver = undefined
      resolve(message)
    } else if (this.#isBusy) {
      if (!this.#readsAhead) this.#socket.pause() // the consumer is slower than the server: the rest waits in the kernel
    } else {
      const wasAsked = this.#skippable > 0
      const message = this.#take()
      if (message !== undefined || !wasAsked) this.#onUnasked(message)
    }
  }

  receive(): Promise<RawMessage> {
    return new Promise((resolve, reject) => {
      const message = this.#failure && !this.#hasServerEnded ? undefined : this.#take()
      if (message) {
        resolve(message)
      } else if (this.#failure) {
        reject(this.#failure)
      } else {
        this.#receiver = { resolve, reject }
        if (this.#socket.isPaused()) this.#socket.resume()
      }
    })
  }

  /** The next message that answers something else than a FINALIZE. Bytes that cannot be close the connection. */
  #take(): RawMessage | undefined {
    try {
      for (;;) {
        const message = this.#messages.next()
        if (!message || this.#skippable === 0) return message
        this.#skippable--
        // FINALIZE needs no leader: so says only a member that stops, and it runs nothing that came behind.
        const refusal = message.type === responseCodes.failure ? decodeResponse(message) : undefined
        if (this.isOurs && refusal?.type === 'failure' && refusal.code === errorKinds.NOT_LEADER.wire) {
          this.fail(errorFromWire(refusal.code, refusal.message))
          return undefined
        }
      }
    } catch (cause) {
      if (cause instanceof MessageTooLong && cause.bodyBytes <= announcedBytesMax)
        this.fail(
          new DqliteError(
            'TOO_BIG',
            `${this.address} answers with ${cause.bodyBytes} bytes: at most ${this.#messageBytesMax} may come at once (messageBytesMax)`,
            { cause, retry: 'unknown' },
          ),
        )
      else if (cause instanceof MessageTooLong && cause.bodyBytes === announcedByHttp)
        this.fail(this.badResponse('HTTP: this is the port of something else, or of a proxy that does not pass TCP on'))
      else this.fail(this.badResponse('a message that cannot be', cause))
      return undefined
    }
  }

  /** Closes it. Gives what it was closed for, which may be something earlier. */
  fail(error: DqliteError): DqliteError {
    this.close(error)
    return this.#failure ?? error
  }

  /** What does not decode closes it. */
  understand<T>(decode: () => T): T {
    try {
      return decode()
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'UNSAFE_INTEGER') throw error
      throw this.fail(this.badResponse('a message that does not decode', error))
    }
  }

  givenUp(cause: unknown): DqliteError {
    return new DqliteError('CONNECTION_LOST', `connection to ${this.address} was given up here: ${messageOf(cause)}`, {
      cause,
    })
  }

  badResponse(what: string, cause?: unknown): DqliteError {
    const detail = cause instanceof Error ? `: ${cause.message}` : ''
    return new DqliteError('BAD_RESPONSE', `${this.address} sent ${what}${detail}`, { cause })
  }
}
