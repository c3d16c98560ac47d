/**
 * Whether a member that is asked for a backup still gets what is written. A spare, or one that is cut off, gives the same old
 * database night after night, whole and sound. Asks nobody else, who may be out of reach; so it does not know how far that one lags.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeMetrics } from '../codec/node-metrics.js'

const againMs = 100

export type Standing = Pick<
  NodeMetrics,
  'state' | 'leader' | 'disk' | 'lastIndex' | 'lastApplied' | 'isCatchingUp' | 'conflictIndex'
>

/** The end of a sentence about it, if that is still so after `patienceMs`. `ask` gives undefined for C dqlite, which does not say. */
export async function whyOutdated(
  ask: () => Promise<Standing | undefined>,
  patienceMs: number,
): Promise<string | undefined> {
  const endMs = performance.now() + patienceMs
  let storedIndex = Infinity
  for (let standing; (standing = await ask()) !== undefined; await sleep(againMs)) {
    storedIndex = Math.min(storedIndex, standing.lastIndex)
    const why = judge(standing, storedIndex)
    if (why === undefined || performance.now() >= endMs) return why
  }
  return undefined
}

function judge(standing: Standing, storedIndex: number): string | undefined {
  const { state, leader, disk, lastApplied, isCatchingUp, conflictIndex } = standing
  if (leader === undefined) return 'hears no leader (it is a spare, removed or cut off, or nobody leads)'
  if (state === 'leader') return undefined // its dump waits until it is current
  if (disk !== 'good' && disk !== 'slow') return `has a ${disk} disk`
  if (isCatchingUp)
    return 'has lost entries, and cannot tell that it has them all again (if it stays so: dqlite cluster transfer)'
  // Whichever leader that was: one that is put back to an old copy may begin the same term again.
  if (conflictIndex !== undefined) return `has a committed entry, ${conflictIndex}, that a leader has contradicted`
  return lastApplied < storedIndex ? `has applied only ${lastApplied} of its ${storedIndex} entries` : undefined
}
