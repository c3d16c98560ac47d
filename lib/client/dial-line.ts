/**
 * The turns of all clients of this process at making TLS connections. Hundreds of handshakes at once advance in step, so all are
 * late for `probeTimeoutMs` together and begin again, and none ever ends. Does not know what a dial does, nor who tries again.
 */
import { DqliteError } from '../errors.js'
import type { Dial } from './session.js'

/** To one address, so that one which does not answer holds up no other; more wait. */
const dialsMax = 16

interface Line {
  running: number
  /** The last goes first: the first has the least time left, and may use its turn in vain. */
  readonly waiting: (() => void)[]
}

/** By address, while somebody dials it. */
const lines = new Map<string, Line>()

/** Only `signal` ends the wait for a turn; the wait counts towards `timeoutMs`. */
export const inLine =
  (dial: Dial): Dial =>
  async (address, options) => {
    const endMs = performance.now() + options.timeoutMs
    const line = lines.getOrInsert(address, { running: 0, waiting: [] })
    if (line.running < dialsMax) line.running++
    else await turn(line, address, options.signal)
    try {
      return await dial(address, { ...options, timeoutMs: Math.max(1, Math.ceil(endMs - performance.now())) })
    } finally {
      const next = line.waiting.pop()
      if (next !== undefined) next()
      else if (--line.running === 0) lines.delete(address)
    }
  }

function turn({ waiting }: Line, address: string, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const begin = (): void => {
      signal?.removeEventListener('abort', onAbort)
      resolve()
    }
    const onAbort = (): void => {
      waiting.splice(waiting.indexOf(begin), 1)
      reject(new DqliteError('ABORTED', `connecting to ${address} was aborted`, { cause: signal?.reason }))
    }
    waiting.push(begin)
    if (signal?.aborted === true) onAbort()
    else signal?.addEventListener('abort', onAbort, { once: true })
  })
}
