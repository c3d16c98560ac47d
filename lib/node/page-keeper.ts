/**
 * What the file of the pages beyond `databaseMemoryBytesMax` means for a node (decision 28). No room for it is a full disk like
 * any other; pages stay in memory meanwhile, but only so many. Its failure is that of the disk. Does not know which pages are
 * there, nor Raft.
 */
import type { PageFile } from '../engine/page-file.js'
import { DqliteError, shuttingDown } from '../errors.js'
import type { OpenedDirectory } from '../storage/open.js'

/** Stay in memory while the disk is full, beyond the limit; then nothing is applied or restored until there is room. */
const excessBytesMax = 64 * 1024 * 1024

export type KeptFile = Omit<PageFile, 'close'>

export class PageKeeper {
  readonly #file: KeptFile
  readonly #room: OpenedDirectory['room']
  readonly #dir: string
  #waiters = 0

  constructor(file: KeptFile, { room, dir }: Pick<OpenedDirectory, 'room' | 'dir'>) {
    this.#file = file
    this.#room = room
    this.#dir = dir
    room.addPreparer(() => file.findRoom())
  }

  /** Often, and at once when the disk has become full: its reserve is not for pages. Gives the failure, if there is one. */
  look(): DqliteError | undefined {
    const { failure, lacksRoom } = this.#file.state
    if (failure !== undefined)
      return new DqliteError(
        'DISK_FAILED',
        `the file of database pages in ${this.#dir} has failed: ${failure.message}`,
        { cause: failure },
      )
    if (lacksRoom && !this.#room.isFull) {
      this.#room.declareFull('write pages of databases')
      void this.#room.relieve({ withReserve: false })
    }
    this.#file.pause(this.#room.isFull)
    return undefined
  }

  /** No more pages may come until `whenRoom`. */
  get isOverflowing(): boolean {
    return this.#file.backlog() !== undefined || this.#isOutOfRoom
  }

  get #isOutOfRoom(): boolean {
    return (this.#room.isFull || this.#file.state.lacksRoom) && this.#file.excessBytes > excessBytesMax
  }

  /** Entries or a snapshot wait until the disk is not full. They may go on doing so when it overflows no more. */
  get awaitsRoom(): boolean {
    return this.#waiters > 0
  }

  /** Or the directory is closed. Rejects with the file's failure. Ask again. */
  async whenRoom(): Promise<void> {
    this.#check()
    if (this.#isOutOfRoom) {
      this.#waiters++
      await this.#room.whenNotFull()
      this.#waiters--
    } else await this.#file.backlog()
    this.#check()
  }

  /** The content of a snapshot, as fast as its pages are written. A start does not wait for room: it is refused. */
  async *paced(content: AsyncIterable<Uint8Array>, { waits }: { waits: boolean }): AsyncGenerator<Uint8Array> {
    for await (const piece of content) {
      this.#check()
      while (this.isOverflowing && !this.#room.isClosed) {
        if (this.#isOutOfRoom && !waits) throw this.#noRoom()
        await this.whenRoom()
      }
      // The snapshot is stored, and the next start makes its pages anew: a stop would wait for gigabytes in vain.
      if (this.#room.isClosed) throw shuttingDown()
      yield piece
    }
  }

  #check(): void {
    const failure = this.look()
    if (failure !== undefined) throw failure
  }

  #noRoom(): DqliteError {
    return new DqliteError(
      'DISK_FAILED',
      `the disk is full: there is no room in ${this.#dir} for the pages of the databases; ` +
        'free as much as they are large, or raise databaseMemoryBytesMax',
    )
  }
}
