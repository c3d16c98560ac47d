/**
 * Whether room is still coming back to a full disk, as while somebody deletes many files (decision 41). Writers that were let in
 * meanwhile would use it up as it comes, and no snapshot would ever fit. Knows what is free; does not know who waits.
 */
import type { Raft } from '../raft/raft.js'
import type { OpenedDirectory } from '../storage/open.js'
import type { Headroom } from './headroom.js'

/** Of a segment: less is a neighbour's noise, and no reason to keep writers waiting. */
const progressFraction = 1 / 8

/** After so many looks without progress nothing more is expected, and writers get what there is. */
const quietLooksMax = 3

/**
 * Room comes in steps if there is more, and writers have used most of what they got less than so long ago: then the next step, a segment or
 * more, is waited for as long. No longer: an operator may have freed a little for a DELETE, and a member on which no snapshot fits may work
 * for months.
 */
export const stepPauseMsMax = 300_000

export interface ReturningRoomOptions {
  readonly directory: Pick<OpenedDirectory, 'freeBytes' | 'segmentBytes'>
  readonly log: Pick<Headroom, 'takenBytes'>
  readonly raft: Pick<Raft, 'term' | 'commitIndex' | 'termAt'>
  readonly clock: () => number
  /** Writers are going to wait for the next one. */
  readonly onStep: (missingBytes: number) => void
}

interface Look {
  readonly atMs: number
  readonly freeBytes: number
  readonly takenBytes: number
}

const isRecent = (look: Look | undefined, now: Look): look is Look =>
  look !== undefined && now.atMs - look.atMs < stepPauseMsMax

export class ReturningRoom {
  readonly #options: ReturningRoomOptions
  /** Progress is counted from here. It never falls: a file that comes and goes is none. -Infinity: nobody is waiting. */
  #markBytes = -Infinity
  #quietLooks = 0
  /** The last one of this wait, if room comes in steps. */
  #step: Look | undefined
  /** When writers last got too little for a snapshot. */
  #given: Look | undefined

  constructor(options: ReturningRoomOptions) {
    this.#options = options
  }

  /** At each look of a full disk. False: so much is free, or is not to be expected. */
  async isComing(wantedBytes: number): Promise<boolean> {
    const { directory, log, raft, clock, onStep } = this.#options
    const freeBytes = wantedBytes > 0 ? await directory.freeBytes() : 0
    const now = { atMs: clock(), freeBytes, takenBytes: log.takenBytes }
    if (freeBytes < wantedBytes) {
      // A new leader answers not even reads until a majority has taken its first entry.
      if (raft.termAt(raft.commitIndex) !== raft.term) this.#step = undefined
      else if (this.#isStep(now)) {
        this.#step = now
        onStep(wantedBytes - freeBytes)
      }
      const hasGrown = freeBytes >= this.#markBytes + this.#noiseBytes
      if (hasGrown) this.#markBytes = freeBytes
      this.#quietLooks = hasGrown ? 0 : this.#quietLooks + 1
      if (isRecent(this.#step, now) || this.#quietLooks < quietLooksMax) return true
    }
    this.#given = freeBytes < wantedBytes ? now : undefined
    this.#markBytes = -Infinity
    this.#step = undefined
    return false
  }

  /** One has fitted: what writers got before it says nothing of the next shortage. */
  onSnapshot(): void {
    this.#given = undefined
  }

  get #noiseBytes(): number {
    return progressFraction * this.#options.directory.segmentBytes
  }

  /** Not what another's files, or a snapshot, have taken for a moment. */
  #isStep(now: Look): boolean {
    const [step, given] = [this.#step, this.#given]
    if (step !== undefined)
      return isRecent(step, now) && now.freeBytes >= step.freeBytes + this.#options.directory.segmentBytes
    if (!isRecent(given, now)) return false
    const usedBytes = now.takenBytes - given.takenBytes
    return usedBytes > given.freeBytes / 2 && now.freeBytes >= given.freeBytes - usedBytes + this.#noiseBytes
  }
}
