/**
 * How far V8 lets the heap of `dqlite serve` grow between two full collections: a matter of speed where memory is plenty, and of life
 * where it is not. Knows how much the process may have; does not know what others on the machine take.
 *
 * Pages pass through as Buffers, a few MB of them alive at a time. V8 counts what passed against its small heap and would mark it again
 * and again under load, for a seventh of the commits. But buffers that have grown old wait for that, and a member that reads its log,
 * after a start or for another one, makes them as fast as the disk does.
 */
import { totalmem } from 'node:os'
import v8 from 'node:v8'

/** Of what is alive. With the first 200 MB and more may wait; with the second the loop is held for 10 ms and more now and then. */
const percent = { roomy: 1500, tight: 150 }
const roomyBytesMin = 2 * 1024 ** 3
/** The databases grow. */
const lookPauseMs = 10_000

export function adaptHeapGrowth(): void {
  let chosen: number | undefined
  const look = (): void => {
    // Not `availableMemory`: in a container the system's cache of the log counts as used.
    const roomBytes = Math.min(process.constrainedMemory() || Infinity, totalmem()) - residentBytes()
    const next = roomBytes >= roomyBytesMin ? percent.roomy : percent.tight
    if (next !== chosen) v8.setFlagsFromString(`--heap-growing-percent=${(chosen = next)}`)
  }
  look()
  setInterval(look, lookPauseMs).unref()
}

/** At most so far. The present figure is in a file, for which a process may have no descriptor left. */
const residentBytes = (): number => process.resourceUsage().maxRSS * 1024
