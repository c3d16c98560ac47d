/**
 * Signals that end a command in the middle of work that has to be tidied up: Ctrl-C, SIGTERM, a terminal that closes. Knows
 * their names and exit statuses. Does not know the work.
 */
import os from 'node:os'
import { AbortReason } from '../client/deadline.js'

const names = { SIGINT: 'Ctrl-C', SIGTERM: 'SIGTERM', SIGHUP: 'SIGHUP' } as const
type Name = keyof typeof names

/** The reason begins with `outcome`, what the command then leaves. Gives what forgets the signals; the second one ends the process. */
export function abortOnSignals(controller: AbortController, outcome: string): () => void {
  const onSignal = (name: Name): void => {
    forget()
    process.exitCode = 128 + os.constants.signals[name] // as shells say it
    controller.abort(new AbortReason('ABORTED', `${outcome}: ${names[name]}`, { retry: 'safe' }))
  }
  const forget = (): void => {
    for (const name of Object.keys(names)) process.off(name, onSignal)
  }
  for (const name of Object.keys(names)) process.on(name, onSignal)
  return forget
}

/** The first process of a container is not ended by a signal that nobody listens to. A command ends there as anywhere. */
export function endOnSignalsAsFirstProcess(): void {
  if (process.pid !== 1) return
  for (const name of Object.keys(names) as Name[])
    process.prependListener(name, () => {
      if (process.listenerCount(name) === 1) process.exit(128 + os.constants.signals[name])
    })
}

/** For work that leaves nothing behind: its result, unless the signal is aborted first. */
export async function orAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  const aborted = new Promise<never>((_, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason as Error), { once: true })
  })
  return Promise.race([work, aborted])
}
