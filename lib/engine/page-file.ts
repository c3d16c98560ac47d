/**
 * The file of the pages beyond a limit of memory (native/page_file.h, decision 28). What it does not take stays in memory; a statement
 * that it cannot give a page fails with an I/O error. Does not know which pages go there, nor what follows from a full or a failed disk.
 */
import { errnoName } from '../errors.js'
import type { NativeEngine } from './addon-engine.js'

/** Pages that wait in memory for the thread that writes them. Beyond that, who brings new ones waits for it. */
const queuedBytesMax = 8 * 1024 * 1024

export class PageFile {
  readonly #native: NativeEngine
  #backlog: Promise<void> | undefined
  #isClosed = false

  /** Made by `Engine.openPageFile`. */
  constructor(native: NativeEngine) {
    this.#native = native
  }

  /** It takes no pages after a failure, nor after it has found no room, until `findRoom` has. */
  get state(): { readonly failure: NodeJS.ErrnoException | undefined; readonly lacksRoom: boolean } {
    const state = this.#native.pageFileState()
    if (typeof state === 'boolean') return { failure: undefined, lacksRoom: state }
    const [text, errno] = state
    return { failure: Object.assign(new Error(text), errno === 0 ? {} : { code: errnoName(errno) }), lacksRoom: false }
  }

  async findRoom(): Promise<boolean> {
    if (this.state.lacksRoom && !this.#isClosed) await this.#native.findPageRoom()
    return !this.state.lacksRoom
  }

  pause(isPaused: boolean): void {
    this.#native.pausePageFile(isPaused)
  }

  /** Pages in memory beyond the limit. */
  get excessBytes(): number {
    return this.#native.excessBytes()
  }

  /** Undefined: the disk keeps up. Else it resolves when the disk has taken or refused what is queued now: ask again. */
  backlog(): Promise<void> | undefined {
    if (this.#isClosed || this.#native.queuedPageBytes() <= queuedBytesMax) return undefined
    return (this.#backlog ??= this.#native.whenPagesWritten().then(() => (this.#backlog = undefined)))
  }

  /** Before the engine stops, which would wait for the thread on the loop, and never answer who asks it later. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#native.whenPagesWritten()
  }
}
