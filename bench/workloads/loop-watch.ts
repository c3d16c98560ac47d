/**
 * For how long this thread's event loop is held. That is the time between two calls of a timer of 1 ms, without what the loop
 * slept and what its thread waited for a processor: three nodes and their clients share the machine. Knows nothing of who holds it.
 */
import { closeSync, openSync, readSync } from 'node:fs'

export interface LoopWatch {
  /** Each time since it was last asked, in ms. */
  take(): number[]
  stop(): void
}

export function watchLoop(): LoopWatch {
  const schedstat = openSync('/proc/thread-self/schedstat', 'r')
  const line = Buffer.alloc(128)

  /** The file has: ns on a processor, ns waiting for one, time slices. */
  const waitedMs = () =>
    Number(line.toString('latin1', 0, readSync(schedstat, line, 0, line.length, 0)).split(' ')[1]) / 1e6

  function look(): { readonly nowMs: number; readonly waitedMs: number; readonly idleMs: number } {
    for (;;) {
      const seen = { waitedMs: waitedMs(), nowMs: performance.now(), idleMs: performance.nodeTiming.idleTime }
      if (waitedMs() === seen.waitedMs) return seen
    }
  }

  const heldMs: number[] = []
  let before = look()
  const timer = setInterval(() => {
    const now = look()
    // A wait after the sleep is in both: the larger of the two is certain.
    heldMs.push(now.nowMs - before.nowMs - Math.max(now.waitedMs - before.waitedMs, now.idleMs - before.idleMs))
    before = now
  }, 1).unref()
  return {
    take: () => heldMs.splice(0),
    stop() {
      clearInterval(timer)
      closeSync(schedstat)
    },
  }
}
