/**
 * What keeps a member from serving while its heartbeats still flow, so that no election ends it. Knows for how long something has
 * stood still. Does not know why, nor who should lead instead: succession.ts.
 */
import type { NodeLimits } from '../options.js'
import type { Raft } from '../raft/raft.js'
import type { Index } from '../raft/types.js'
import { Seldom } from '../seldom.js'
import { lateMax } from './disk-health.js'

/** Between two looks for a free descriptor. */
const descriptorLookMs = 1000
/** So many in a row have found none: it is no burst. */
const descriptorLooksMax = 3

export interface WatchdogOptions {
  readonly raft: Pick<Raft, 'lastApplied' | 'commitIndex' | 'installingSnapshot'>
  readonly limits: Pick<NodeLimits, 'heartbeatMs' | 'electionTimeoutMs' | 'slowDiskMs'>
  /** What waits for room is the business of disk-health.ts. */
  readonly room: { readonly isFull: boolean }
  readonly lacksDescriptors: () => boolean
  readonly onWarning: (text: string) => void
}

export class Watchdog {
  /** With whatever needs the disk. */
  readonly #patienceMs: number
  readonly #options: WatchdogOptions
  readonly #warnings = { stuck: new Seldom(), descriptors: new Seldom() }
  /** Time in which this process has run: one that was stopped has had no chance. */
  #ranMs = 0
  #lookedAtMs = -Infinity
  /** Oldest first. */
  readonly #refusals = new Set<{ readonly sinceMs: number }>()
  #applying: { readonly lastApplied: Index; readonly sinceMs: number } | undefined
  #commitIndex: Index = 0
  #lastsSinceMs = 0
  #descriptorsDueMs = 0
  #looksWithoutDescriptor = 0

  constructor(options: WatchdogOptions) {
    this.#options = options
    this.#patienceMs = Math.max(options.limits.electionTimeoutMs, lateMax * options.limits.slowDiskMs)
  }

  /** See `Replicator.refusesUntil`. */
  refusesUntil(closed: Promise<unknown>): void {
    const refusal = { sinceMs: this.#ranMs }
    this.#refusals.add(refusal)
    void closed.then(() => this.#refusals.delete(refusal))
  }

  /** At every tick. What it is stuck in, as the end of a sentence about it. */
  look(nowMs: number): string | undefined {
    const { limits, onWarning } = this.#options
    this.#ranMs += Math.min(nowMs - this.#lookedAtMs, limits.heartbeatMs)
    this.#lookedAtMs = nowMs
    const stuck = this.#inRefusal() ?? this.#inApplying()
    if (stuck !== undefined && this.#warnings.stuck.isDue(nowMs))
      onWarning(`this member ${stuck}: its log may grow meanwhile. If that lasts, kill its process and start it again`)
    return stuck
  }

  #inRefusal(): string | undefined {
    const [oldest] = this.#refusals
    if (oldest === undefined || this.#ranMs - oldest.sinceMs < this.#options.limits.electionTimeoutMs) return undefined
    this.#applying = undefined
    return 'waits for a statement that was interrupted, and does not end'
  }

  /** Slow progress does not count: after a start of all members everybody has a log to apply. */
  #inApplying(): string | undefined {
    const { raft, room } = this.#options
    const { lastApplied } = raft
    if (lastApplied >= raft.commitIndex || raft.installingSnapshot !== undefined || room.isFull)
      this.#applying = undefined
    else if (this.#applying?.lastApplied !== lastApplied) this.#applying = { lastApplied, sinceMs: this.#ranMs }
    else if (this.#ranMs - this.#applying.sinceMs >= this.#patienceMs)
      return `does not get entry ${lastApplied + 1} applied, as when its disk does not answer`
    return undefined
  }

  /** After each `look`: it has been so at every tick, for longer than a disk is waited for. */
  lastsWithoutCommit(isSo: boolean): boolean {
    const { commitIndex } = this.#options.raft
    if (!isSo || commitIndex !== this.#commitIndex) this.#lastsSinceMs = this.#ranMs
    this.#commitIndex = commitIndex
    return this.#ranMs - this.#lastsSinceMs > this.#patienceMs
  }

  /** At every tick of a leader. Nothing else would tell: libuv closes the connections that it has no descriptor for. */
  locksClientsOut(nowMs: number): boolean {
    if (nowMs < this.#descriptorsDueMs) return false
    const { lacksDescriptors, onWarning } = this.#options
    this.#descriptorsDueMs = nowMs + descriptorLookMs
    this.#looksWithoutDescriptor = lacksDescriptors() ? this.#looksWithoutDescriptor + 1 : 0
    if (this.#looksWithoutDescriptor < descriptorLooksMax) return false
    if (this.#warnings.descriptors.isDue(nowMs))
      onWarning(
        'no file descriptor is free for new connections: look for a leak, raise the limit (ulimit -n), or lower connectionsMax',
      )
    return true
  }
}
