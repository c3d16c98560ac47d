/**
 * The dumps that are under way, and which of them end for the pages that they keep (decision 10). Knows bytes, and who has taken a
 * piece last; does not know how a dump is sent.
 */
import { type Database, type DatabaseImage, pageBytes } from '../engine/database.js'
import type { Engine } from '../engine/engine.js'

export interface OpenDump {
  readonly database: Database
  readonly image: DatabaseImage
  /** Ends its connection: the message is cut in the middle. It is removed within the call. */
  readonly end: () => void
}

export class OpenDumps {
  readonly #engine: Engine
  readonly #bytesMax: number
  /** Whose client has let it wait longest comes first. */
  readonly #dumps = new Set<OpenDump>()

  constructor(engine: Engine, bytesMax: number) {
    this.#engine = engine
    this.#bytesMax = bytesMax
  }

  /** Room is made only now: a page that is replaced later is kept once, for all of them. */
  add(dump: OpenDump): void {
    const others = [...this.#dumps].map((each) => ({ end: each.end, bytes: this.#keptBytes(each) }))
    const all = others.map(({ bytes }) => bytes)
    // One alone never keeps too much, however large its database.
    let excess = all.reduce((sum, bytes) => sum + bytes, 0) - Math.max(0, ...all) - this.#bytesMax
    for (const { end, bytes } of others) {
      if (excess <= 0 || bytes === 0) continue
      excess -= bytes
      end()
    }
    this.#dumps.add(dump)
  }

  onTaken(dump: OpenDump): void {
    this.#dumps.delete(dump)
    this.#dumps.add(dump)
  }

  has(dump: OpenDump): boolean {
    return this.#dumps.has(dump)
  }

  /** False: it was not open any more. */
  remove(dump: OpenDump): boolean {
    return this.#dumps.delete(dump)
  }

  #keptBytes({ database, image }: OpenDump): number {
    // One that was deleted or replaced stays as a whole.
    if (this.#engine.find(database.name) !== database) return image.byteLength
    // Beside a long reader the image counts each write of the same page.
    return Math.min(image.keptBytes, Math.max(0, database.livePages - database.pages) * pageBytes)
  }
}
