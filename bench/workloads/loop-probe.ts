/**
 * Loaded first by a node: for how long its event loop was held, in ms, each time since it was last asked. That is the time
 * between two calls of a timer of 1 ms, without what the loop slept and what its thread waited for a processor: three nodes
 * and their clients share the machine. Knows nothing of the node.
 */
import { openSync, readSync } from 'node:fs'
import { serveProbe } from '../probe.js'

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
let before: ReturnType<typeof look> | undefined
setInterval(() => {
  const now = look()
  // A wait after the sleep is in both: the larger of the two is certain.
  if (before !== undefined)
    heldMs.push(now.nowMs - before.nowMs - Math.max(now.waitedMs - before.waitedMs, now.idleMs - before.idleMs))
  before = now
}, 1).unref()
serveProbe(() => heldMs.splice(0))
