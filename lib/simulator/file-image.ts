/**
 * What a file holds, in pages that copies share: a copy costs a list, not the bytes, and room that nobody wrote to costs
 * nothing. Knows bytes and their places; does not know what is durable.
 */
import { createHash } from 'node:crypto'

const pageBytes = 4096
const zeros = Buffer.alloc(pageBytes)

/** Copies share pages, and no page changes: each is hashed once. */
const pageDigests = new WeakMap<Buffer, string>()

function digestOf(page: Buffer): string {
  let digest = pageDigests.get(page)
  if (digest === undefined) {
    digest = createHash('md5').update(page).update(zeros.subarray(page.length)).digest('base64')
    pageDigests.set(page, digest)
  }
  return digest
}

export class FileImage {
  #byteLength = 0
  /** Never changed, only replaced. A page that is missing or short goes on with zeros. */
  #pages: (Buffer | undefined)[] = []

  static of(bytes: Uint8Array): FileImage {
    const image = new FileImage()
    image.write(Buffer.from(bytes), 0)
    return image
  }

  get byteLength(): number {
    return this.#byteLength
  }

  copy(): FileImage {
    const copy = new FileImage()
    copy.#byteLength = this.#byteLength
    copy.#pages = this.#pages.slice()
    return copy
  }

  /** Keeps `bytes`: nobody may change them any more. */
  write(bytes: Buffer, position: number): void {
    for (let at = 0; at < bytes.length;) {
      const page = Math.floor((position + at) / pageBytes)
      const start = (position + at) % pageBytes
      const part = bytes.subarray(at, at + pageBytes - start)
      const before = this.#pages[page]
      if (start === 0 && part.length >= (before?.length ?? 0)) this.#pages[page] = part
      else {
        const whole = Buffer.alloc(Math.max(start + part.length, before?.length ?? 0))
        before?.copy(whole)
        part.copy(whole, start)
        this.#pages[page] = whole
      }
      at += part.length
    }
    this.#byteLength = Math.max(this.#byteLength, position + bytes.length)
  }

  resize(byteLength: number): void {
    if (byteLength < this.#byteLength) {
      this.#pages.length = Math.min(this.#pages.length, Math.ceil(byteLength / pageBytes))
      const rest = byteLength % pageBytes
      const last = Math.floor(byteLength / pageBytes)
      if (rest > 0 && this.#pages[last] !== undefined) this.#pages[last] = this.#pages[last].subarray(0, rest)
    }
    this.#byteLength = byteLength
  }

  /** How many bytes there were for `target`. */
  read(target: Uint8Array, position: number): number {
    const length = Math.max(0, Math.min(target.length, this.#byteLength - position))
    for (let at = 0; at < length;) {
      const start = (position + at) % pageBytes
      const end = Math.min(length, at + pageBytes - start)
      const page = this.#pages[Math.floor((position + at) / pageBytes)]
      const found = page === undefined ? 0 : Math.max(0, Math.min(page.length - start, end - at))
      if (found > 0) target.set(page!.subarray(start, start + found), at)
      target.fill(0, at + found, end)
      at = end
    }
    return length
  }

  /** The same for the same bytes, however they came about. */
  digest(): string {
    let pages = `${this.#byteLength} `
    for (let page = 0; page * pageBytes < this.#byteLength; page++) pages += digestOf(this.#pages[page] ?? zeros)
    return createHash('md5').update(pages).digest('base64')
  }

  toBuffer(): Buffer {
    const bytes = Buffer.allocUnsafe(this.#byteLength)
    this.read(bytes, 0)
    return bytes
  }
}
