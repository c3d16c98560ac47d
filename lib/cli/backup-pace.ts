/**
 * Leaves a machine to those who work for others on it: a process comes last, and its large work takes its time. Does not know
 * what the work is.
 */
import { readdirSync } from 'node:fs'
import os from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'

const restMsMin = 2

function threads(): number[] {
  try {
    return readdirSync('/proc/self/task').map(Number)
  } catch {
    return [process.pid] // a chroot has no /proc, and a sandbox may forbid it
  }
}

/** Each thread by itself: the priority of a process is that of its first one only, and files are read and written by others. */
export function comeLast(): void {
  for (const thread of threads())
    try {
      os.setPriority(thread, os.constants.priority.PRIORITY_LOW)
    } catch {
      // The thread has ended, or a sandbox forbids it. The work keeps its pace all the same, and is worth more than a courtesy.
    }
}

export interface BackupPaceOptions {
  readonly bytesPerSecond: number
  /** Of one processor's time, which a slow machine needs more of for the same bytes; so does who serves them to us. */
  readonly processorShare: number
}

/** At most so much in a second. Who was held up does not hurry afterwards. */
export class BackupPace {
  readonly #options: BackupPaceOptions
  /** When what is done should have been done. */
  #dueMs = performance.now()
  #cpu = process.cpuUsage()

  constructor(options: BackupPaceOptions) {
    this.#options = options
  }

  /** How long to rest after these bytes, and what this process has done since the last ones; 0: there is no need to. */
  restMs(bytes: number): number {
    const { bytesPerSecond, processorShare } = this.#options
    const { user, system } = process.cpuUsage(this.#cpu)
    this.#cpu = process.cpuUsage()
    const takesMs = Math.max((bytes / bytesPerSecond) * 1000, (user + system) / 1000 / processorShare)
    const nowMs = performance.now()
    this.#dueMs = Math.max(nowMs, this.#dueMs + takesMs)
    const restMs = this.#dueMs - nowMs
    return restMs < restMsMin ? 0 : restMs
  }

  async rest(bytes: number): Promise<void> {
    const restMs = this.restMs(bytes)
    if (restMs > 0) await sleep(restMs)
  }
}
