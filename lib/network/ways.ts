/**
 * Whether this member could speak to others, tried when somebody asks. Followers say nothing to each other, so a firewall or a
 * certificate between them would show only in the election that needs them. Does not know who asks, nor what follows from it.
 */
import type { Duplex } from 'node:stream'
import { decodeResponse, encodeHandshake, encodeRequest } from '../codec/client-protocol.js'
import { MessageStream } from '../codec/message-stream.js'
import type { BrokenWay } from '../codec/node-metrics.js'
import { messageOf } from '../errors.js'
import { configurationBytesMax, type Server } from '../raft/types.js'
import type { Dial } from './dial.js'

/** Of a trial, and so what the answer to CLUSTER with `waysFormat` may take longer than others. */
export const waysMsMax = 5000

export class Ways {
  readonly #dial: Dial
  readonly #attempts = new Set<AbortController>()
  /** By address. All who ask meanwhile share it: however many they are, there is one connection to each. */
  readonly #trials = new Map<string, Promise<string | undefined>>()

  constructor(dial: Dial) {
    this.#dial = dial
  }

  /** Never rejects; takes `waysMsMax` at most. */
  async findBroken(others: readonly Server[]): Promise<BrokenWay[]> {
    const begin = (address: string) => this.#try(address).finally(() => this.#trials.delete(address))
    const whys = await Promise.all(others.map(({ address }) => this.#trials.getOrInsertComputed(address, begin)))
    return whys.flatMap((why, i) => (why === undefined ? [] : { to: String(others[i]!.id), why }))
  }

  /** Ends the trials that are under way. */
  async close(): Promise<void> {
    for (const attempt of this.#attempts) attempt.abort()
    await Promise.all(this.#trials.values())
  }

  /** Why it is broken. */
  async #try(address: string): Promise<string | undefined> {
    const attempt = new AbortController()
    const { signal } = attempt
    this.#attempts.add(attempt)
    const endMs = performance.now() + waysMsMax
    let socket: Duplex | undefined
    try {
      socket = await this.#dial(address, { timeoutMs: waysMsMax, signal })
      signal.throwIfAborted()
      await ask(socket, endMs - performance.now(), signal)
      return undefined
    } catch (error) {
      return messageOf(error)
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
