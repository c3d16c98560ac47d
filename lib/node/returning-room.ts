/**
 * Whether room is still coming back to a full disk, as while somebody deletes many files (decision 41). Writers that were let in
 * meanwhile would use it up as it comes, and no snapshot would ever fit. Knows what is free; does not know who waits.
 */
import type { OpenedDirectory } from '../storage/open.js'
import type { Headroom } from './headroom.js'

/** Of a segment: less is a neighbour's noise, and no reason to keep writers waiting. */
const progressFraction = 1 / 8

/** After so many looks without progress nothing more is expected, and writers get what there is. */
const quietLooksMax = 3

/**
 * Room comes in steps if writers have used most of what they got less than so long ago: then the next step is waited for as long. No
 * longer: an operator may have freed a little for a DELETE, and a member on which no snapshot fits may work for months.
 */
export const stepPauseMsMax = 300_000

export interface ReturningRoomOptions {
  readonly directory: Pick<OpenedDirectory, 'freeBytes' | 'segmentBytes'>
  readonly log: Pick<Headroom, 'takenBytes'>
  readonly clock: () => number
  /** Writers are going to wait for further steps. */
  readonly onSteps: (missingBytes: number) => void
}

export class ReturningRoom {
  readonly #options: ReturningRoomOptions
  /** Progress is counted from `markBytes`, which never falls: a file that comes and goes is none. */
  #wait: { readonly isStepwise: boolean; markBytes: number; markedMs: number; quietLooks: number } | undefined
  /** When writers last got too little for a snapshot, and with how much log half of it is used. */
  #given: { readonly atMs: number; readonly halfUsedBytes: number } | undefined

  constructor(options: ReturningRoomOptions) {
    this.#options = options
  }

  /** At each look of a full disk. False: so much is free, or is not to be expected. */
  async isComing(wantedBytes: number): Promise<boolean> {
    const { directory, log, clock, onSteps } = this.#options
    const freeBytes = wantedBytes > 0 ? await directory.freeBytes() : 0
    if (freeBytes >= wantedBytes) {
      this.#wait = this.#given = undefined
      return false
    }
    const nowMs = clock()
    const wait = this.#wait
    if (wait === undefined || freeBytes >= wait.markBytes + progressFraction * directory.segmentBytes) {
      const isStepwise = wait?.isStepwise ?? this.#wasJustUsedUp(nowMs)
      if (isStepwise && wait === undefined) onSteps(wantedBytes - freeBytes)
      this.#wait = { isStepwise, markBytes: freeBytes, markedMs: nowMs, quietLooks: 0 }
      return true
    }
    if (wait.isStepwise ? nowMs - wait.markedMs < stepPauseMsMax : ++wait.quietLooks < quietLooksMax) return true
    this.#wait = undefined
    this.#given = { atMs: nowMs, halfUsedBytes: log.takenBytes + freeBytes / 2 }
    return false
  }

  /** Not if the disk has been filled by another's files, or for a moment by a snapshot. */
  #wasJustUsedUp(nowMs: number): boolean {
    const given = this.#given
    return (
      given !== undefined && nowMs - given.atMs < stepPauseMsMax && this.#options.log.takenBytes > given.halfUsedBytes
    )
  }
}
