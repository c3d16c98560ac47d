/** What processes have cost so far, by /proc: CPU time, bytes that reached the disk, memory. */
import { readdir, readFile } from 'node:fs/promises'

const ticksPerSecond = 100 // USER_HZ, fixed on Linux

/** Fields of /proc/PID/stat from the third on; the second, the name in brackets, may contain anything. */
async function stat(process: number | 'self' | `${number}/task/${string}`): Promise<string[]> {
  const text = await readFile(`/proc/${process}/stat`, 'latin1')
  return text.slice(text.lastIndexOf(')') + 2).split(' ')
}

const cpuSecondsIn = (fields: readonly string[]) => (Number(fields[11]) + Number(fields[12])) / ticksPerSecond // utime, stime

export interface ProcessCosts {
  readonly cpuSeconds: number
  /** Bytes this process caused to be sent to the disk. */
  readonly diskBytes: number
}

/** Of living processes together. */
export async function costsOf(pids: readonly number[]): Promise<ProcessCosts> {
  let cpuSeconds = 0
  let diskBytes = 0
  for (const pid of pids) {
    cpuSeconds += cpuSecondsIn(await stat(pid))
    diskBytes += (await ioCounters(pid)).write_bytes!
  }
  return { cpuSeconds, diskBytes }
}

/** CPU seconds of each living thread of a process, by its id. */
export async function threadSeconds(pid: number): Promise<ReadonlyMap<string, number>> {
  const seconds = new Map<string, number>()
  for (const thread of await readdir(`/proc/${pid}/task`))
    try {
      seconds.set(thread, cpuSecondsIn(await stat(`${pid}/task/${thread}`)))
    } catch (error) {
      // It has ended since it was listed.
      if (!['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    }
  return seconds
}

/** Of all processors together, since the machine started. */
export async function processorSeconds(): Promise<{ readonly all: number; readonly idle: number }> {
  const [line] = (await readFile('/proc/stat', 'latin1')).split('\n')
  // user, nice, system, idle, iowait, irq, softirq, steal; the guests' are in the first two already
  const ticks = line!.trim().split(/\s+/).slice(1, 9).map(Number)
  const idle = ticks[3]! + ticks[4]!
  return { all: ticks.reduce((sum, each) => sum + each, 0) / ticksPerSecond, idle: idle / ticksPerSecond }
}

/** /proc/PID/io: rchar, wchar, syscr, syscw, read_bytes, write_bytes. */
export async function ioCounters(pid: number): Promise<Record<string, number>> {
  const text = await readFile(`/proc/${pid}/io`, 'latin1')
  return Object.fromEntries(
    text
      .trim()
      .split('\n')
      .map((line) => line.split(': '))
      .map(([name, value]) => [name!, Number(value)]),
  )
}

/** CPU seconds of all children of ours that have ended: the load generators, as the nodes go on living. */
export async function cpuSecondsOfEndedChildren(): Promise<number> {
  const fields = await stat('self')
  return (Number(fields[13]) + Number(fields[14])) / ticksPerSecond // cutime, cstime
}

export async function residentBytes(pid: number): Promise<number> {
  const text = await readFile(`/proc/${pid}/status`, 'latin1')
  return Number(/^VmRSS:\s+(\d+) kB$/m.exec(text)?.[1] ?? 0) * 1024
}

/** What the system holds of all that was written to those who have connected to `port`. It is in no process's resident memory. */
export async function queuedBytes(port: number): Promise<number> {
  // sl, local_address, rem_address, st (01: established), tx_queue
  const sockets = (await readFile('/proc/net/tcp', 'latin1')).matchAll(/^ *\d+: \w+:(\w+) \S+ 01 (\w+):/gm)
  return [...sockets]
    .filter(([, local]) => parseInt(local!, 16) === port)
    .reduce((sum, [, , queued]) => sum + parseInt(queued!, 16), 0)
}
