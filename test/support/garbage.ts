/** Whether something is still kept in memory by anybody. */
import { setImmediate as turn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

export function collectGarbage(): void {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
}

export async function isKept(reference: WeakRef<object>): Promise<boolean> {
  await turn() // a WeakRef keeps what it has until the end of the turn
  collectGarbage()
  return reference.deref() !== undefined
}

/** The error that a call has been ended with, by its signal. */
export async function abortedCall(call: (signal: AbortSignal) => Promise<unknown>): Promise<WeakRef<object>> {
  const controller = new AbortController()
  const ended = call(controller.signal).then(
    () => Promise.reject(new Error('the call has not waited')),
    (error: object) => new WeakRef(error),
  )
  await turn()
  controller.abort()
  return ended
}
