/**
 * Whether room is still coming back to a full disk, as while somebody deletes many files (decision 41). Writers that were let in
 * meanwhile would use it up as it comes, and no snapshot would ever fit. Knows what is free; does not know who waits.
 */
import type { OpenedDirectory } from '../storage/open.js'

/** Of a segment: less is a neighbour's noise, and no reason to keep writers waiting. */
const progressFraction = 1 / 8

/** After so many looks without progress nothing more is expected, and writers get what there is. */
const quietLooksMax = 3

type Directory = Pick<OpenedDirectory, 'freeBytes' | 'segmentBytes'>

export class ReturningRoom {
  readonly #directory: Directory
  /** Progress is counted from here. It never falls: a file that comes and goes is none. -Infinity: nobody is waiting. */
  #markBytes = -Infinity
  #quietLooks = 0

  constructor(directory: Directory) {
    this.#directory = directory
  }

  /** At each look of a full disk. False: so much is free, or is not to be expected. */
  async isComing(wantedBytes: number): Promise<boolean> {
    const freeBytes = await this.#directory.freeBytes()
    const hasGrown = freeBytes >= this.#markBytes + progressFraction * this.#directory.segmentBytes
    this.#quietLooks = hasGrown ? 0 : this.#quietLooks + 1
    const isComing = freeBytes < wantedBytes && this.#quietLooks < quietLooksMax
    if (!isComing) this.#markBytes = -Infinity
    else if (hasGrown) this.#markBytes = freeBytes
    return isComing
  }
}
