/** Requests to a handle without a socket: each runs within its call until it waits. */
import { responseCodes } from '../../lib/codec/client-protocol.js'
import type { DqliteError } from '../../lib/errors.js'
import type { DatabaseHandle } from '../../lib/node/database-handle.js'
import type { Responder } from '../../lib/node/responder.js'
import { until } from './wire.js'

/** Takes the first part of an answer and no more, as a full socket does. */
export class Request implements Responder {
  /** 'ok', 'empty', 'aborted', or 'code text'. */
  outcome: string | undefined
  parts = 0
  /** The last one. */
  message: Uint8Array | undefined
  readonly later = setImmediate

  answer(message: Uint8Array): void {
    this.message = message
    this.outcome = message[4] === responseCodes.empty ? 'empty' : 'ok'
  }

  failure(code: number, text: string): void {
    this.outcome = `${code} ${text}`
  }

  fail(error: DqliteError): void {
    this.failure(error.wire!, error.message)
  }

  abort(): void {
    this.outcome = 'aborted'
  }

  part(): boolean {
    this.parts++
    return false
  }

  async ended(): Promise<string> {
    await until(() => this.outcome !== undefined)
    return this.outcome!
  }
}

export function send(
  handle: DatabaseHandle,
  sql: string,
  how: 'execSql' | 'querySql' | 'prepare' = 'execSql',
): Request {
  const request = new Request()
  if (how === 'prepare') handle.prepare(request, Buffer.from(sql), 0)
  else handle[how](request, Buffer.from(sql), new Uint8Array(), 0, 0)
  return request
}
