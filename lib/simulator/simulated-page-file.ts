/**
 * The file of pages of a simulated node (decision 28). The pages go to a real one, without a name, in the temporary directory;
 * all that the node is told of it comes from the simulation: room is that of its machine's disk, and a page in memory may weigh
 * so much that a few are too many. Does not know what the node makes of that.
 */
import { tmpdir } from 'node:os'
import { pageBytes } from '../engine/database.js'
import { Engine } from '../engine/engine.js'
import type { PageFile } from '../engine/page-file.js'
import { DqliteError } from '../errors.js'
import type { KeptFile } from '../node/page-keeper.js'
import type { FaultyDisk } from './faulty-disk.js'
import { check, type Counts } from './watch.js'

/** Undefined: this machine can run seeds with pages on disk. */
export async function whyNoPageFile(): Promise<string | undefined> {
  const engine = Engine.create()
  try {
    engine.openPageFile(tmpdir(), 0)
    return undefined
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    return error.message
  } finally {
    await engine.close()
  }
}

export interface SimulatedPageFileOptions {
  readonly engine: Engine
  /** As for `Engine.openPageFile`. */
  readonly framesMin: number
  readonly disk: FaultyDisk
  /** A page in memory counts as so many. */
  readonly pageWeight: number
  readonly counts: Pick<Counts, 'pagesOut'>
}

export class SimulatedPageFile implements KeptFile {
  readonly #options: SimulatedPageFileOptions
  readonly #real: PageFile
  #lacksRoom = false
  #pagesOnDisk = 0

  constructor(options: SimulatedPageFileOptions) {
    this.#options = options
    // Under another limit a thread would have a say in which pages go out: the one that frees what a snapshot has replaced.
    this.#real = options.engine.openPageFile(tmpdir(), 0, options.framesMin)
  }

  /** After every event of its node. A page that only takes the place of another is not seen. */
  look(): void {
    const { engine, counts } = this.#options
    check(!this.#real.state.lacksRoom, () => `no fault of the product: there is no room for pages in ${tmpdir()}`)
    const pagesOnDisk = engine.databases().reduce((sum, database) => sum + database.pagesOnDisk, 0)
    const more = pagesOnDisk - this.#pagesOnDisk
    this.#pagesOnDisk = pagesOnDisk
    if (more <= 0) return
    counts.pagesOut += more
    // These were the last that found room.
    if (this.#isDiskFull) this.#lacksRoom = true
  }

  get #isDiskFull(): boolean {
    const { disk } = this.#options
    return disk.capacityBytes !== Infinity && disk.usedBytes + pageBytes > disk.capacityBytes
  }

  get state(): PageFile['state'] {
    return { failure: this.#real.state.failure, lacksRoom: this.#lacksRoom }
  }

  findRoom(): Promise<boolean> {
    this.#lacksRoom &&= this.#isDiskFull
    return Promise.resolve(!this.#lacksRoom)
  }

  pause(isPaused: boolean): void {
    this.#real.pause(isPaused)
  }

  /** Not the real file's figure, which has what that thread has not freed yet. */
  get excessBytes(): number {
    const { engine, pageWeight } = this.#options
    const pages = engine.databases().reduce((sum, { livePages, pagesOnDisk }) => sum + livePages - pagesOnDisk, 0)
    return pages * pageBytes * pageWeight
  }

  /** Under a virtual clock pages are written at once. */
  backlog(): undefined {
    return undefined
  }

  /** Gives the descriptor back, which a node that has crashed does not. */
  close(): Promise<void> {
    return this.#options.engine.close()
  }
}
