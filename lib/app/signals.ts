/**
 * A process that is asked to end has its apps leave first, and then ends as it would have: by the signal, unless somebody
 * else listens to it and decides; then the apps are closed. Does not know what leaving and closing are.
 */
import os from 'node:os'

export interface Leaver {
  /** Everything but what the program would notice. */
  readonly leave: () => Promise<void>
  /** The process goes on. */
  readonly close: () => Promise<void>
}

const leavers = new Map<NodeJS.Signals, Set<Leaver>>()
/** When it came last, somebody listened by `once`: that one decides, though it is no listener any more. */
const wasHeardOnce = new Map<NodeJS.Signals, boolean>()

/** Calls `leave` when one of these signals comes. Returns how to have it forgotten. */
export function leaveOnSignals(signals: readonly NodeJS.Signals[], leaver: Leaver): () => void {
  for (const signal of signals) {
    const known = leavers.get(signal)
    if (known !== undefined) known.add(leaver)
    else {
      leavers.set(signal, new Set([leaver]))
      // First, to see those who listen once.
      process.prependListener(signal, onSignal)
    }
  }
  return () => {
    for (const signal of signals) {
      const known = leavers.get(signal)
      known?.delete(leaver)
      // While they leave after a signal, the set is not here any more: a second one must not end the process.
      if (known?.size === 0) release(signal)
    }
  }
}

function release(signal: NodeJS.Signals): void {
  leavers.delete(signal)
  process.off(signal, onSignal)
}

/**
 * The listeners of `signal-exit`, which many packages bring along. They decide nothing: beside another one they wait for the signal
 * to come again. Its versions 3 and 4 count them here, for each other.
 */
function bystanders(): number {
  const counts = [
    Reflect.get(process, '__signal_exit_emitter__'),
    Reflect.get(globalThis, Symbol.for('signal-exit emitter')),
  ] as ({ readonly count?: number } | undefined)[]
  return counts.reduce((sum, each) => sum + (each?.count ?? 0), 0)
}

function onSignal(signal: NodeJS.Signals): void {
  const isHeardOnce = process.rawListeners(signal).some((each) => 'listener' in each)
  wasHeardOnce.set(signal, isHeardOnce)
  const known = leavers.get(signal)
  if (known === undefined) return // leaving already
  leavers.delete(signal)
  // After the other listeners: one of them may close its app.
  void Promise.allSettled([...known].map(({ leave }) => Promise.resolve().then(leave))).then(() => {
    process.off(signal, onSignal)
    // An app that has opened meanwhile, or still leaves, decides nothing: it ends the process in its turn.
    const others = process.listeners(signal).filter((each) => !isOfApps(each))
    if (others.length <= bystanders() && wasHeardOnce.get(signal) !== true) endBy(signal)
    else for (const { close } of known) void close()
  })
}

/** A process may have several copies of this package. */
const mark = Symbol.for('dqlite: leaves on a signal')
Object.assign(onSignal, { [mark]: true })
const isOfApps = (listener: object): boolean => mark in listener

function endBy(signal: NodeJS.Signals): void {
  // The first process of a container is not ended by a signal that nobody listens to: it would go on without its apps.
  if (process.pid === 1 && !process.listeners(signal).some(isOfApps)) process.exit(128 + os.constants.signals[signal])
  process.kill(process.pid, signal)
}
