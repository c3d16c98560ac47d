/**
 * What a running request knows of whoever has sent it: a client's socket, or a batch. Does not know which of them it is.
 */
import assert from 'node:assert/strict'
import { encodeResponse } from '../codec/client-protocol.js'
import type { Failure } from './request-failures.js'

/** Where the answer of a request goes. Exactly one of `answer`, `failure`, `fail`, `abort` ends a request. */
export interface Responder {
  /** Each request is a message of its own; absent: it is a part of one. */
  readonly sendsMessages?: true
  /** The open transaction is not for this request to end. */
  readonly isInBatch?: boolean
  /**
   * Rows and results are kept until a COMMIT is answered, which waits for all that they show (C2.5). So they do not wait
   * themselves, with the writer's turn. A failure waits itself.
   */
  holdsAnswer?(bytes: number): boolean
  /** The request will fail whatever its statement yields: that is stopped at its next batch of rows. */
  readonly hasHadEnough?: boolean
  /** It ends a transaction that its client does not know of, and so would never end: INTERRUPT comes after it. */
  readonly mustFinish?: boolean
  /** However far it has come, its client can take all of it to the next leader. */
  readonly isRepeatable?: true
  /** The whole answer, or its last message. */
  answer(message: Uint8Array): void
  failure(code: number, text: string): void
  fail(error: unknown): void
  /** No answer would do: the connection ends, and with it its transaction. */
  abort(error: unknown): void
  /** A message with more to follow. `false`: produce the next one when `resume` is called (the socket has drained). */
  part(message: Uint8Array, resume: () => void): boolean
  /** The request has had its slice of this turn of the loop: `resume` is called when other clients have had theirs. */
  later(resume: () => void): void
}

/** Ends a request, if somebody still waits for that. */
export function tell(responder: Responder | undefined, answer: Uint8Array | Failure): void {
  if (responder === undefined) return
  try {
    if (ArrayBuffer.isView(answer)) responder.answer(answer)
    else responder.failure(answer.code, answer.message)
  } catch (error) {
    // No memory. Nobody would answer again, and the caller may be amid the work of others.
    responder.abort(error)
  }
}

/** The same with what was thrown. */
export function tellError(responder: Responder | undefined, thrown: unknown): void {
  try {
    responder?.fail(thrown)
  } catch (error) {
    responder?.abort(error)
  }
}

/** Whatever an interrupted request would have been answered, it is owed one EMPTY (§9.7). */
export function onlyEmpty(responder: Responder): Responder {
  const answer = (): void => responder.answer(encodeResponse.empty())
  const never = (): never => assert.fail('an interrupted request has one answer')
  return { answer, failure: answer, fail: answer, abort: (error) => responder.abort(error), part: never, later: never }
}
