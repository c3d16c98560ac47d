/**
 * A client that speaks bytes, and a server of real sockets, gateways, executor and engine around a replicator of the
 * test's making.
 */
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import type { SlowStatement } from '../../lib/channels.js'
import {
  decodeResponse,
  encodeHandshake,
  encodeRequest,
  protocolVersion,
  type ClientRequest,
  type Response,
} from '../../lib/codec/client-protocol.js'
import { MessageStream, type RawMessage } from '../../lib/codec/message-stream.js'
import { decodeRows, encodeParameters, type SqlValue } from '../../lib/codec/tuple.js'
import type { ServerWire } from '../../lib/network/dial.js'
import { DirectSocket } from '../../lib/network/direct-socket.js'
import { Engine, type EngineOptions } from '../../lib/engine/engine.js'
import { Drain } from '../../lib/node/drain.js'
import { Executor } from '../../lib/node/executor.js'
import type { GatewaysOptions, HandedOverPeer } from '../../lib/node/gateway.js'
import { Gateways } from '../../lib/node/gateways.js'
import { Handlers } from '../../lib/node/handlers.js'
import { nodeLimits, type NodeLimits } from '../../lib/options.js'
import { LoopbackReplicator } from './loopback-replicator.js'

export interface TestServer {
  readonly port: number
  readonly engine: Engine
  readonly replicator: LoopbackReplicator
  readonly executor: Executor
  readonly gateways: Gateways
  /** What the node would have logged. */
  readonly internalErrors: unknown[]
  readonly warnings: string[]
  /** Slow writes that had no request in a gateway. */
  readonly slow: SlowStatement[]
  /** Those that had one. */
  readonly slowRequests: SlowStatement[]
  readonly peers: HandedOverPeer[]
  /** The server's ends of its clients' connections, by the ports of the clients. */
  readonly ends: ReadonlyMap<number, DirectSocket>
  close(): Promise<void>
}

export interface ServerSeams extends Pick<GatewaysOptions, 'silenceMs' | 'hoardingMs' | 'asksAddon' | 'breaks'> {
  readonly wireOf?: ((socket: Socket) => ServerWire) | undefined
}

export async function startServer(
  limits: Partial<NodeLimits> = {},
  engineOptions: EngineOptions = {},
  { wireOf = (socket) => DirectSocket.over(socket), ...ofGateways }: ServerSeams = {},
): Promise<TestServer> {
  const engine = Engine.create(engineOptions)
  const replicator = new LoopbackReplicator()
  const internalErrors: unknown[] = []
  const onInternalError = (error: unknown): void => void internalErrors.push(error)
  // A queued writer must not give up because the machine is busy.
  const all = nodeLimits({ busyTimeoutMs: hangMs, ...limits })
  const slow: SlowStatement[] = []
  const onSlow = (statement: SlowStatement): void => void slow.push(statement)
  const drain = new Drain(all.drainMsMax)
  const executor = new Executor({ engine, replicator, drain, limits: all, onInternalError, onSlow })
  const metadata = { failureDomain: 100, weight: 0 }
  const metrics = (): never => {
    throw new Error('here is no node that could have metrics')
  }
  const handlers = new Handlers({
    engine,
    replicator,
    executor,
    metadata,
    metrics,
    limits: all,
    findBrokenWays: metrics,
  })
  const peers: HandedOverPeer[] = []
  const slowRequests: SlowStatement[] = []
  const warnings: string[] = []
  const gateways = new Gateways({
    handlers,
    limits: all,
    onInternalError,
    onWarning: (text) => void warnings.push(text),
    onPeer: (peer) => peers.push(peer),
    onSlow: (statement) => void slowRequests.push(statement),
    ...ofGateways,
  })
  const sockets = new Set<Socket>()
  const ends = new Map<number, DirectSocket>()
  // As the listener's: a client that waits for a long statement has not vanished.
  const server = createServer({ keepAlive: true, keepAliveInitialDelay: 5000 }, (socket) => {
    const port = socket.remotePort!
    sockets.add(socket)
    socket.on('close', () => {
      sockets.delete(socket)
      ends.delete(port)
    })
    let head = Buffer.alloc(0)
    const onData = (chunk: Buffer): void => {
      head = Buffer.concat([head, chunk])
      if (head.length < 8) return
      socket.off('data', onData).off('error', onError).pause()
      const end = wireOf(socket)
      if (end instanceof DirectSocket) ends.set(port, end)
      gateways.accept({ socket: end, protocol: head.readBigUInt64LE(0), rest: head.subarray(8) })
    }
    const onError = (): void => void socket.destroy()
    socket.on('data', onData).on('error', onError)
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    port: (server.address() as AddressInfo).port,
    engine,
    replicator,
    executor,
    gateways,
    internalErrors,
    warnings,
    slow,
    slowRequests,
    peers,
    ends,
    async close() {
      server.close()
      await gateways.closeAll()
      await executor.close()
      for (const socket of sockets) socket.destroy()
      replicator.auto = false // as a node stops Raft first: a closed engine has nothing left to publish
      await engine.close()
    },
  }
}

export type RowsAnswer = { columns: readonly string[]; rows: SqlValue[][]; parts: number }

export class WireClient {
  readonly socket: Socket
  readonly #stream = new MessageStream({ bodyBytesMax: 2 ** 31 })
  readonly #waiting: (() => void)[] = []
  #ended = false
  readonly #legacy: boolean

  private constructor(socket: Socket, legacy: boolean) {
    this.socket = socket
    this.#legacy = legacy
    socket.on('data', (chunk: Buffer) => {
      this.#stream.push(chunk)
      this.#wake()
    })
    const onEnd = (): void => {
      this.#ended = true
      this.#wake()
    }
    socket.on('end', onEnd).on('close', onEnd).on('error', onEnd)
  }

  static async connect(server: { port: number }, protocol: bigint = protocolVersion): Promise<WireClient> {
    const socket = connect(server.port, '127.0.0.1')
    socket.setNoDelay(true)
    await once(socket, 'connect')
    socket.write(encodeHandshake(protocol))
    return new WireClient(socket, protocol !== protocolVersion)
  }

  /** Connected, with the database open. */
  static async open(server: { port: number }, name = 'test'): Promise<WireClient> {
    const client = await WireClient.connect(server)
    const answer = await client.ask({ type: 'open', name, flags: 0n, vfs: '' })
    if (answer.type !== 'db') throw new Error(`OPEN was answered ${JSON.stringify(answer)}`)
    return client
  }

  #wake(): void {
    for (const resolve of this.#waiting.splice(0)) resolve()
  }

  send(bytes: Uint8Array): void {
    this.socket.write(bytes)
  }

  sendHex(text: string): void {
    this.send(fromHex(text))
  }

  /** The next message, `undefined` at the end of the connection. */
  async raw(): Promise<RawMessage | undefined> {
    for (;;) {
      const message = this.#stream.next()
      if (message !== undefined) return message
      if (this.#ended) return undefined
      await new Promise<void>((resolve) => this.#waiting.push(resolve))
    }
  }

  /** The next message, if one has arrived. */
  peek(): RawMessage | undefined {
    return this.#stream.next()
  }

  /** The next message as bytes in hex, the words separated by blanks. */
  async hex(): Promise<string | undefined> {
    const message = await this.raw()
    if (message === undefined) return undefined
    const bytes = Buffer.alloc(8 + message.body.length)
    bytes.writeUInt32LE(message.body.length / 8, 0)
    bytes[4] = message.type
    bytes[5] = message.schema
    bytes.set(message.body, 8)
    return words(bytes)
  }

  async next(options: { format?: 0 | 1 } = {}): Promise<Response> {
    const message = await this.raw()
    if (message === undefined) throw new Error('the server closed the connection')
    return decodeResponse(message, { legacy: this.#legacy, ...options })
  }

  request(request: ClientRequest): void {
    this.send(encodeRequest(request))
  }

  async ask(request: ClientRequest): Promise<Response> {
    this.request(request)
    return this.next(request.type === 'cluster' ? { format: request.format === 0n ? 0 : 1 } : {})
  }

  requestExec(sql: string, ...values: SqlValue[]): void {
    this.request({ type: 'execSql', schema: 1, databaseId: 0n, sql, params: encodeParameters(values, 1) })
  }

  requestQuery(sql: string, ...values: SqlValue[]): void {
    this.request({ type: 'querySql', schema: 1, databaseId: 0n, sql, params: encodeParameters(values, 1) })
  }

  /** 'rowid/changes' of RESULT, or 'code text' of FAILURE. */
  async exec(sql: string, ...values: SqlValue[]): Promise<string> {
    this.requestExec(sql, ...values)
    return summary(await this.next())
  }

  async answer(): Promise<string> {
    return summary(await this.next())
  }

  async query(sql: string, ...values: SqlValue[]): Promise<RowsAnswer> {
    this.requestQuery(sql, ...values)
    const answer = await this.rows()
    if (typeof answer === 'string') throw new Error(answer)
    return answer
  }

  /** The one value of the one row. */
  async value(sql: string, ...values: SqlValue[]): Promise<SqlValue | undefined> {
    return (await this.query(sql, ...values)).rows[0]?.[0]
  }

  /** All batches of a result; the FAILURE as text. */
  async rows(): Promise<RowsAnswer | string> {
    const all: RowsAnswer = { columns: [], rows: [], parts: 0 }
    for (;;) {
      const response = await this.next()
      if (response.type !== 'rows') return summary(response)
      const { columns, rows, done } = decodeRows(response.body, { dates: 'raw' })
      all.columns = columns
      for (const row of rows) all.rows.push(row)
      all.parts++
      if (done) return all
    }
  }

  async closed(): Promise<boolean> {
    return (await this.raw()) === undefined
  }

  async end(): Promise<void> {
    const closed = this.socket.closed ? undefined : once(this.socket, 'close')
    this.socket.destroy()
    await closed
  }
}

export function summary(response: Response): string {
  if (response.type === 'failure') return `${response.code} ${response.message}`
  if (response.type === 'result') return `${response.lastInsertRowid.toString()}/${response.rowsAffected.toString()}`
  return response.type
}

export const fromHex = (text: string): Buffer => Buffer.from(text.replaceAll(/\s/g, ''), 'hex')

export const words = (bytes: Uint8Array): string =>
  Buffer.from(bytes)
    .toString('hex')
    .replaceAll(/(.{16})(?!$)/g, '$1 ')

/** Turns of the loop given at full speed; after them each leaves the processor to worker threads and other processes. */
const quickTurns = 1000
/** A condition that does not hold by then never will: far above what the slowest machine under load needs. */
const hangMs = 60_000

/** Lets sockets, workers and the loop do what is due, until `condition` holds. */
export async function until(condition: () => boolean): Promise<void> {
  const endMs = performance.now() + hangMs
  for (let turn = 0; !condition(); turn++) {
    if (performance.now() > endMs) throw new Error(`still not so after ${hangMs} ms: ${condition.toString()}`)
    await new Promise((resolve) => (turn < quickTurns ? setImmediate(resolve) : setTimeout(resolve, 1)))
  }
}

/** Long enough for anything that could happen on the loopback to have happened. */
export async function settled(): Promise<void> {
  for (let i = 0; i < 20; i++) await new Promise((resolve) => setTimeout(resolve, 1))
}
