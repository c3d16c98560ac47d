/**
 * What keeps a member from serving while its heartbeats still flow, so that no election ends it (decision 37). Knows when something
 * has stood still for too long. Does not know why, nor who should lead instead: succession.ts.
 */
import type { Credentials } from '../network/credentials.js'
import type { NodeLimits } from '../options.js'
import type { Raft } from '../raft/raft.js'
import { Seldom } from '../seldom.js'
import { lateMax, type DiskHealth } from './disk-health.js'
import { Standstill } from './standstill.js'

/** Between two looks for a free descriptor. */
const descriptorLookMs = 1000
/** So many in a row have found none: it is no burst. */
const descriptorLooksMax = 3
/** Connections that break by chance bring an entry through in this time; then stepping down would only put writes in doubt. */
const losingMsMin = 9000

/** Why a leader commits nothing. */
type Plight = 'starvesVoters' | 'losesEntries' | 'lacksDisks'

export interface WatchdogOptions {
  readonly raft: Pick<Raft, 'lastApplied' | 'commitIndex'>
  readonly limits: Pick<NodeLimits, 'heartbeatMs' | 'electionTimeoutMs' | 'slowDiskMs'>
  readonly disk: Pick<DiskHealth, 'longestWaitMs'>
  readonly lacksDescriptors: () => boolean
  readonly credentials?: Pick<Credentials, 'validity'> | undefined
  readonly onWarning: (text: string) => void
}

export class Watchdog {
  /** With whatever needs the disk. */
  readonly #patienceMs: number
  readonly #options: WatchdogOptions
  readonly #warnings = {
    stuck: new Seldom(),
    descriptors: new Seldom(),
    votes: new Seldom(),
    certificate: new Seldom(),
  }
  /** Oldest first. */
  readonly #refusals = new Set<Promise<unknown>>()
  readonly #refusing: Standstill
  readonly #applying: Standstill
  readonly #plights: Readonly<Record<Plight, Standstill>>
  readonly #distance: Standstill
  readonly #shortage: Standstill
  readonly #lapse: Standstill
  #descriptorsDueMs = 0
  #looksWithoutDescriptor = 0

  constructor(options: WatchdogOptions) {
    const { heartbeatMs, electionTimeoutMs, slowDiskMs } = options.limits
    this.#options = options
    this.#patienceMs = Math.max(electionTimeoutMs, lateMax * slowDiskMs)
    this.#refusing = new Standstill(heartbeatMs)
    this.#applying = new Standstill(heartbeatMs)
    this.#plights = {
      starvesVoters: new Standstill(heartbeatMs),
      losesEntries: new Standstill(heartbeatMs),
      lacksDisks: new Standstill(heartbeatMs),
    }
    this.#distance = new Standstill(heartbeatMs)
    this.#shortage = new Standstill(heartbeatMs)
    this.#lapse = new Standstill(heartbeatMs)
  }

  /** See `Replicator.refusesUntil`. */
  refusesUntil(closed: Promise<unknown>): void {
    this.#refusals.add(closed)
    void closed.then(() => this.#refusals.delete(closed))
  }

  /** At every tick. What it is stuck in, as the end of a sentence about it. */
  look(nowMs: number): string | undefined {
    const { raft, disk, limits, onWarning } = this.#options
    const { lastApplied } = raft
    const [refusal] = this.#refusals
    const applyingMs = this.#applying.look(nowMs, lastApplied < raft.commitIndex ? lastApplied : undefined)
    if (this.#refusing.look(nowMs, refusal) >= limits.electionTimeoutMs) {
      const stuck = 'waits for a statement that was interrupted, and does not end'
      if (this.#warnings.stuck.isDue(nowMs))
        onWarning(
          `this member ${stuck}: its log may grow meanwhile. If that lasts, kill its process and start it again`,
        )
      return stuck
    }
    // A large entry takes its time at every member.
    if (Math.min(applyingMs, disk.longestWaitMs) < this.#patienceMs) return undefined
    return `does not get entry ${lastApplied + 1} applied, and waits for its disk`
  }

  /** At every tick: it has been so at each, with no commit, for longer than a disk is waited for, or bad luck lasts. */
  lastsWithoutCommit(plight: Plight, nowMs: number, isSo: boolean): boolean {
    const ms = this.#plights[plight].look(nowMs, isSo ? this.#options.raft.commitIndex : undefined)
    return ms > Math.max(this.#patienceMs, plight === 'losesEntries' ? losingMsMin : 0)
  }

  /** At every tick: it has been so at each, for longer than a hiccup. */
  staysFar(nowMs: number, isFar: boolean): boolean {
    return this.#distance.look(nowMs, isFar || undefined) > this.#patienceMs
  }

  /** At every tick. Such a cluster commits, and looks well until its leader is restarted (decision 14). */
  warnIfShortOfVotes(nowMs: number, isSo: boolean): void {
    if (this.#shortage.look(nowMs, isSo || undefined) > this.#patienceMs && this.#warnings.votes.isDue(nowMs))
      this.#options.onWarning(
        'do not stop this member: it leads, and too few could vote for the next leader, as voters have lost entries. ' +
          'Start those that are away, or add voters; dqlite doctor -s ADDRESS says more',
      )
  }

  /** At every tick. Its links to the others go on, and nobody new gets in. Not at once: they may be about to say the same of theirs. */
  leadsUncertified(nowMs: number, leads: boolean): boolean {
    const { credentials, onWarning } = this.#options
    const isSo = leads && credentials?.validity === 'outOfTime'
    if (this.#lapse.look(nowMs, isSo || undefined) <= this.#patienceMs) return false
    if (this.#warnings.certificate.isDue(nowMs))
      onWarning(
        `this member leads, and its certificate is not valid at ${new Date().toISOString()}: no new connection is accepted. ` +
          "Renew it, or set this machine's clock",
      )
    return true
  }

  /** At every tick. Nothing else would tell: libuv closes the connections that it has no descriptor for. */
  locksClientsOut(nowMs: number, leads: boolean): boolean {
    if (nowMs < this.#descriptorsDueMs) return false
    const { lacksDescriptors, onWarning } = this.#options
    this.#descriptorsDueMs = nowMs + descriptorLookMs
    this.#looksWithoutDescriptor = leads && lacksDescriptors() ? this.#looksWithoutDescriptor + 1 : 0
    if (this.#looksWithoutDescriptor < descriptorLooksMax) return false
    if (this.#warnings.descriptors.isDue(nowMs))
      onWarning(
        'no file descriptor is free for new connections: look for a leak, raise the limit (ulimit -n), or lower connectionsMax',
      )
    return true
  }
}
