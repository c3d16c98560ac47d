/**
 * Whether this member could speak to others, tried when somebody asks. Followers say nothing to each other, so a firewall or a
 * certificate between them would show only in the election that needs them. Does not know who asks, nor what follows from it.
 */
import type { Duplex } from 'node:stream'
import { decodeResponse, encodeHandshake, encodeRequest, waysMsMax } from '../codec/client-protocol.js'
import { MessageStream } from '../codec/message-stream.js'
import type { BrokenWay } from '../codec/node-metrics.js'
import { messageOf } from '../errors.js'
import { configurationBytesMax, type Server } from '../raft/types.js'
import type { Dial } from './dial.js'

export class Ways {
  readonly #dial: Dial
  readonly #attempts = new Set<AbortController>()
  /** All who ask meanwhile share it: however many they are, there is one connection to each. */
  #trial: Promise<BrokenWay[]> | undefined

  constructor(dial: Dial) {
    this.#dial = dial
  }

  /** Never rejects; takes `waysMsMax` at most. */
  findBroken(others: readonly Server[]): Promise<BrokenWay[]> {
    this.#trial ??= Promise.all(others.map((server) => this.#try(server))).then((found) => {
      this.#trial = undefined
      return found.flat()
    })
    return this.#trial
  }

  /** Ends the trial that is under way. */
  async close(): Promise<void> {
    for (const attempt of this.#attempts) attempt.abort()
    await this.#trial
  }

  async #try({ id, address }: Server): Promise<BrokenWay[]> {
    const attempt = new AbortController()
    const { signal } = attempt
    this.#attempts.add(attempt)
    const endMs = performance.now() + waysMsMax
    let socket: Duplex | undefined
    try {
      socket = await this.#dial(address, { timeoutMs: waysMsMax, signal })
      signal.throwIfAborted()
      await ask(socket, endMs - performance.now(), signal)
      return []
    } catch (error) {
      return [{ to: String(id), why: messageOf(error) }]
    } finally {
      this.#attempts.delete(attempt)
      socket?.destroy()
    }
  }
}

/** Any question that every member answers: with TLS the other end refuses a certificate only after the handshake. */
function ask(socket: Duplex, timeoutMs: number, signal: AbortSignal): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const messages = new MessageStream({ bodyBytesMax: 2 * configurationBytesMax })
  const timer = setTimeout(() => reject(new Error('it does not answer')), timeoutMs)
  signal.addEventListener('abort', () => reject(new Error('this member stops')))
  socket.on('error', reject)
  socket.on('close', () => reject(new Error('it closed the connection')))
  socket.on('data', (chunk: Uint8Array) => {
    try {
      messages.push(chunk)
      const message = messages.next()
      if (message === undefined) return
      const response = decodeResponse(message)
      if (response.type === 'failure') reject(new Error(`it says: ${response.message}`))
      else resolve()
    } catch (error) {
      reject(error)
    }
  })
  socket.write(Buffer.concat([encodeHandshake(), encodeRequest({ type: 'cluster', format: 1n })]))
  return promise.finally(() => clearTimeout(timer))
}
