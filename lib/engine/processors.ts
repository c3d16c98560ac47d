/**
 * How many processors this process may keep busy: in a container often far fewer than the machine has. Node knows the affinity,
 * and not every quota. Does not know control groups that are mounted in other places than the usual ones.
 */
import { readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import path from 'node:path'

type Read = (file: string) => string

/** What is not there, or not for us to see, sets no limit that we could know. */
function textOrNothing(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    return ''
  }
}

/** Microseconds that a group may use, and of how many; the first is `max` or -1 without a limit (cgroups(7)). */
function quotaOf(group: string, controllers: string, read: Read): string[] {
  if (controllers === '') return read(path.join('/sys/fs/cgroup', group, 'cpu.max')).split(' ')
  if (!controllers.split(',').includes('cpu')) return []
  return ['cpu.cfs_quota_us', 'cpu.cfs_period_us'].map((name) => read(path.join('/sys/fs/cgroup/cpu', group, name)))
}

/** A whole number from 1 on. */
export function usableProcessors(read: Read = textOrNothing, processors = availableParallelism()): number {
  for (const [, controllers, own] of read('/proc/self/cgroup').matchAll(/^\d+:([^:\n]*):(\/.*)$/gm))
    // Those above limit it too, and a container may see its own group as the root.
    for (let group = own!, below = ''; group !== below; below = group, group = path.dirname(group)) {
      const [quota, period] = quotaOf(group, controllers!, read)
      const share = Number(quota) / Number(period)
      if (share > 0) processors = Math.min(processors, Math.ceil(share))
    }
  return processors
}
