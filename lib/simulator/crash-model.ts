/**
 * What a disk may hold after a power loss at any moment of a recorded run. Keeps what is durable and, in order, what is not
 * yet: each such change of a file's content or of a name may have survived or not, on its own, and a write also in part, by
 * whole sectors. Gives a family of these states at each step: all beginnings in order, each change lost alone, each kept
 * alone, the newest writes torn, and some mixtures. Does not know what a file means.
 */
import { createHash } from 'node:crypto'
import path from 'node:path'
import {
  apply,
  type Content,
  type ContentChange,
  type DiskRecorder,
  hasDirectories,
  type NameChange,
  sectorBytes,
  tear,
} from './faulty-disk.js'
import { FileImage } from './file-image.js'
import { Random } from './random.js'

const tornWritesMax = 2
const tearsMax = 8
const mixtures = 4

/** Files by path. States share them: who wants to change one makes a copy. */
export type DiskState = ReadonlyMap<string, FileImage>

interface PendingChange {
  readonly sequence: number
  readonly change: ContentChange
  isDurable: boolean
}

interface ModelFile {
  readonly isDirectory: boolean
  base: FileImage
  changes: PendingChange[]
  /** Digests of what it may hold, by choice. */
  readonly made: Map<string, { readonly image: FileImage; readonly digest: string }>
}

interface PendingName {
  readonly sequence: number
  readonly change: NameChange
  readonly file: ModelFile
}

/** Which pending changes survive; of one write only these bytes, from its beginning. */
interface Choice {
  readonly survives: (sequence: number) => boolean
  readonly torn?: { readonly sequence: number; readonly sectors: (sector: number) => boolean; readonly name: string }
}

export class CrashModel implements DiskRecorder {
  /** Called after each change: the moment to look at `states`. */
  onStep: (() => void) | undefined
  /** Called just before changes become durable: the last moment in which they can be lost. */
  onSync: (() => void) | undefined
  steps = 0
  readonly #files = new Map<Content, ModelFile>()
  #durableNames = new Map<string, ModelFile>()
  #names: PendingName[] = []
  #sequence = 0

  #file(content: Content): ModelFile {
    let file = this.#files.get(content)
    if (file === undefined) {
      file = { isDirectory: content.isDirectory, base: new FileImage(), changes: [], made: new Map() }
      this.#files.set(content, file)
    }
    return file
  }

  #step(): void {
    this.steps++
    this.onStep?.()
  }

  onName(change: NameChange): void {
    this.#names.push({ sequence: ++this.#sequence, change, file: this.#file(change.content) })
    this.#step()
  }

  onChange(content: Content, change: ContentChange): void {
    const file = this.#file(content)
    file.changes.push({ sequence: ++this.#sequence, change, isDurable: false })
    file.made.clear()
    this.#step()
  }

  onDurable(content: Content, changes: readonly ContentChange[]): void {
    this.onSync?.()
    const file = this.#file(content)
    for (const pending of file.changes) if (changes.includes(pending.change)) pending.isDurable = true
    while (file.changes[0]?.isDurable === true) apply(file.base, file.changes.shift()!.change)
    file.made.clear()
  }

  onDirectorySync(dir: string): void {
    this.onSync?.()
    for (const { change, file } of this.#names)
      if (path.dirname(change.path) === dir) applyName(this.#durableNames, change, file)
    this.#names = this.#names.filter(({ change }) => path.dirname(change.path) !== dir)
  }

  onCrash(files: ReadonlyMap<string, Content>): void {
    this.#files.clear()
    this.#durableNames = new Map()
    this.#names = []
    for (const [name, content] of files) {
      const file = this.#file(content)
      file.base = content.durable.copy()
      this.#durableNames.set(name, file)
    }
  }

  // -------------------------------------------------------------------------------------------------- states

  /** The states of this moment that `isNew` takes, by their digest: first `beginnings`, then `variations`. */
  *states(isNew: (digest: string) => boolean): Generator<DiskState> {
    yield* this.beginnings(isNew)
    yield* this.variations(isNew)
  }

  /** What a disk leaves that keeps the order of changes: all up to one of them, and nothing behind it. */
  beginnings(isNew: (digest: string) => boolean): Generator<DiskState> {
    const { pending } = this.#pending()
    const ends = [Infinity, -Infinity, ...pending]
    return this.#make(
      ends.map((last) => ({ survives: (sequence) => sequence <= last })),
      isNew,
    )
  }

  /** What a disk may leave that keeps no order. Shuffled: who wants only some gets some of each kind. */
  variations(isNew: (digest: string) => boolean): Generator<DiskState> {
    const random = new Random(this.steps)
    const choices = [...this.#variations(random)]
    for (let left = choices.length; left > 1; left--) {
      const at = random.below(left)
      ;[choices[at], choices[left - 1]] = [choices[left - 1]!, choices[at]!]
    }
    return this.#make(choices, isNew)
  }

  *#make(choices: readonly Choice[], isNew: (digest: string) => boolean): Generator<DiskState> {
    for (const choice of choices) {
      const names = new Map(this.#durableNames)
      for (const { sequence, change, file } of this.#names)
        if (choice.survives(sequence)) applyName(names, change, file)
      const chosen = [...names]
        .filter(([name, { isDirectory }]) => !isDirectory && hasDirectories(names, name))
        .map(([name, file]) => ({ name, ...this.#contentOf(file, choice) }))
      const key = chosen.map(({ name, digest }) => `${name}=${digest}`).sort()
      const digest = createHash('md5').update(key.join('\n')).digest('base64')
      if (isNew(digest)) yield new Map(chosen.map(({ name, image }) => [name, image]))
    }
  }

  /** What is not durable: places in the order of all changes, and the changes of files among them. */
  #pending(): { readonly pending: readonly number[]; readonly contents: readonly PendingChange[] } {
    const reachable = new Set(this.#durableNames.values())
    for (const { file } of this.#names) reachable.add(file)
    const contents = [...reachable].flatMap(({ changes }) => changes.filter(({ isDurable }) => !isDurable))
    const pending = [...contents, ...this.#names].map(({ sequence }) => sequence).sort((a, b) => a - b)
    return { pending, contents }
  }

  *#variations(random: Random): Generator<Choice> {
    const { pending, contents } = this.#pending()
    for (const lost of pending) yield { survives: (sequence) => sequence !== lost }
    for (const kept of pending) yield { survives: (sequence) => sequence === kept }
    const writes = contents
      .filter(({ change }) => change.bytes !== undefined)
      .sort((a, b) => b.sequence - a.sequence)
      .slice(0, tornWritesMax)
    for (const { sequence, change } of writes) {
      const sectors = Math.ceil(change.bytes!.byteLength / sectorBytes)
      const cuts = Math.min(tearsMax, sectors - 1)
      for (let i = 1; i <= cuts; i++) {
        const at = Math.round((i * sectors) / (cuts + 1))
        yield { survives: () => true, torn: { sequence, sectors: (sector) => sector < at, name: `<${at}` } }
        yield { survives: () => true, torn: { sequence, sectors: (sector) => sector >= at, name: `>${at}` } }
      }
      yield { survives: () => true, torn: { sequence, sectors: (sector) => sector % 2 === 0, name: 'even' } }
      yield { survives: () => true, torn: { sequence, sectors: (sector) => sector % 2 === 1, name: 'odd' } }
    }
    for (let i = 0; i < mixtures; i++) {
      const kept = new Set(pending.filter(() => random.chance(0.5)))
      yield { survives: (sequence) => kept.has(sequence) }
    }
  }

  #contentOf(file: ModelFile, choice: Choice): { image: FileImage; digest: string } {
    let key = ''
    for (const { sequence, isDurable } of file.changes) {
      const survives = isDurable || choice.survives(sequence)
      key += survives ? (choice.torn?.sequence === sequence ? choice.torn.name : '1') : '0'
    }
    const known = file.made.get(key)
    if (known !== undefined) return known
    const image = file.base.copy()
    for (const { sequence, change, isDurable } of file.changes) {
      if (!isDurable && !choice.survives(sequence)) continue
      if (choice.torn?.sequence === sequence) tear(image, change, choice.torn.sectors)
      else apply(image, change)
    }
    const made = { image, digest: image.digest() }
    file.made.set(key, made)
    return made
  }
}

function applyName(names: Map<string, ModelFile>, change: NameChange, file: ModelFile): void {
  if (change.type !== 'create' && names.get(change.path) === file) names.delete(change.path)
  if (change.type !== 'unlink') names.set(change.type === 'rename' ? change.to : change.path, file)
}
