/**
 * Work that must not overlap: each begins when the one before has ended, however that was. Knows the order of asking; does not know
 * what the work is.
 */

export class Turns {
  #last: Promise<unknown> = Promise.resolve()

  take<T>(act: () => Promise<T>): Promise<T> {
    const run = this.#last.then(act)
    this.#last = run.catch(() => undefined) // told to who asked
    return run
  }

  /** All that was asked for so far has ended. Never rejects. */
  get settled(): Promise<unknown> {
    return this.#last
  }
}
