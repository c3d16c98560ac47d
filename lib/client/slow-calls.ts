/**
 * Tells of calls that took long: the log, without their values, and the program's listener. Knows from when on a call is
 * slow; does not know what it does, nor where.
 */
import { DqliteError, messageOf } from '../errors.js'
import type { Log } from '../logger.js'
import { errorWithoutValues, withoutValues } from '../redact.js'
import type { ClientOptions } from './client-options.js'
import type { OnEnded } from './leases.js'

const slowMsDefault = 500

/** What is called when a call has ended. Undefined: nobody wants to hear of slow ones. */
export function slowCallTeller(options: ClientOptions, log: Log | undefined): OnEnded | undefined {
  const { database, slowMs = slowMsDefault } = options
  if (options.onSlow === undefined && log === undefined) return undefined
  return ({ sql }, startMs, error) => {
    const durationMs = performance.now() - startMs
    if (durationMs < slowMs) return
    log?.write('warn', { ...shownOfCall(sql, error), durationMs }, 'slow call')
    // What is wrong with a listener, at once or later, says nothing of the call.
    new Promise((resolve) => resolve(options.onSlow?.({ database, sql, durationMs, error }))).catch(
      (cause: unknown) => {
        process.emitWarning(`onSlow of a dqlite client throws: ${messageOf(cause)}`, 'DqliteWarning')
      },
    )
  }
}

/** For what is not one lease with a text of its own. */
export function timedAs<T>(sql: string, onEnded: OnEnded | undefined, act: () => Promise<T>): Promise<T> {
  if (onEnded === undefined) return act()
  const startMs = performance.now()
  const ended = act()
  ended.then(
    () => onEnded({ sql }, startMs, undefined),
    (error: unknown) => onEnded({ sql }, startMs, error),
  )
  return ended
}

/** For a log. Not the error itself: its stack and its cause repeat its words. */
function shownOfCall(text: string | undefined, error: unknown): Record<string, unknown> {
  const sql = text && withoutValues(text)
  if (error === undefined) return { sql }
  const kind = error instanceof DqliteError && { code: error.code, outcome: error.outcome }
  return { sql, error: errorWithoutValues(messageOf(error), sql ?? ''), ...kind }
}
