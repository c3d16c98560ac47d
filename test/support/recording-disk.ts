/**
 * The system's disk and log writer, with a record of all that changes on it, in the words of the simulator's disk: what a power loss
 * leaves can be worked out from it later. Knows one directory; does not know what its files hold.
 */
import path from 'node:path'
import { Content, type ContentChange, type DiskRecorder } from '../../lib/simulator/faulty-disk.js'
import { type AppendWriter, type DiskFile, NodeDisk } from '../../lib/storage/disk.js'

/** What the directory is called in the record. */
export const recordedDir = '/data'
const recorded = (file: string): string => path.join(recordedDir, path.basename(file))

export class RecordingDisk extends NodeDisk {
  /** In order. A test may put steps of its own between them. */
  readonly steps: ((to: DiskRecorder) => void)[] = [(to) => to.onCrash(new Map([[recordedDir, new Content(true)]]))]
  /** Not those that the system's disk makes for itself: the lock, the trial write. */
  readonly #names = new Map<string, Content>()
  readonly #contents = new WeakMap<DiskFile, Content>()
  #naming: Promise<unknown> = Promise.resolve()

  /** Names change and are synced one after the other, or nobody could say which of them a sync has covered. */
  #inTurn<T>(act: () => Promise<T>): Promise<T> {
    const done = this.#naming.then(act)
    this.#naming = Promise.allSettled([done])
    return done
  }

  override async open(file: string, mode: 'read' | 'write' | 'create'): ReturnType<NodeDisk['open']> {
    if (mode === 'create') return this.#create(file, () => super.open(file, mode))
    return this.#watch(file, await super.open(file, mode))
  }

  #create<File extends DiskFile>(file: string, create: () => Promise<File>): Promise<File> {
    return this.#inTurn(async () => {
      const [created, content] = [await create(), new Content()]
      this.#names.set(file, content)
      this.steps.push((to) => to.onName({ type: 'create', path: recorded(file), content }))
      return this.#watch(file, created)
    })
  }

  override rename(from: string, file: string): Promise<void> {
    return this.#inTurn(async () => {
      await super.rename(from, file)
      const content = this.#names.get(from)!
      this.#names.delete(from)
      this.#names.set(file, content)
      this.steps.push((to) => to.onName({ type: 'rename', path: recorded(from), to: recorded(file), content }))
    })
  }

  override unlink(file: string): Promise<void> {
    return this.#inTurn(async () => {
      await super.unlink(file)
      const content = this.#names.get(file)
      this.#names.delete(file)
      if (content !== undefined) this.steps.push((to) => to.onName({ type: 'unlink', path: recorded(file), content }))
    })
  }

  override syncDirectory(dir: string): Promise<void> {
    return this.#inTurn(async () => {
      await super.syncDirectory(dir)
      const isOurs = [...this.#names.keys()].some((file) => path.dirname(file) === dir)
      if (isOurs) this.steps.push((to) => to.onDirectorySync(recordedDir))
    })
  }

  override async appendWriter(dir: string): Promise<AppendWriter> {
    const writer = await super.appendWriter(dir)
    return {
      method: writer.method,
      create: (file) => this.#create(file, () => writer.create(file)),
      reopen: async (file) => this.#watch(file, await writer.reopen(file)),
      write: (file, bytes, length, offset, done) => {
        const content = this.#contents.get(file)!
        const change = this.#change(content, { bytes: Buffer.from(bytes.subarray(0, length)), offset })
        writer.write(file, bytes, length, offset, (result) => {
          if (result === length) this.steps.push((to) => to.onDurable(content, [change]))
          done(result)
        })
      },
      close: () => writer.close(),
    }
  }

  #change(content: Content, what: Partial<ContentChange>): ContentChange {
    const change = { bytes: undefined, offset: 0, size: undefined, isDurable: false, ...what }
    content.apply(change)
    this.steps.push((to) => to.onChange(content, change))
    return change
  }

  /** The same object, as the log writer needs its descriptor. */
  #watch<File extends DiskFile>(name: string, file: File): File {
    const content = this.#names.get(name)
    if (content === undefined) return file
    this.#contents.set(file, content)
    const real = Object.getPrototypeOf(file) as DiskFile
    const resize = (...sizes: number[]): true => {
      for (const size of sizes) this.#change(content, { size })
      return true
    }
    const synced = async (sync: 'sync' | 'dataSync'): Promise<void> => {
      const before = [...content.changes]
      await real[sync].call(file)
      this.steps.push((to) => to.onDurable(content, before))
    }
    return Object.assign(file, {
      write: async (source, offset) => {
        const written = await real.write.call(file, source, offset)
        this.#change(content, { bytes: Buffer.from(source.subarray(0, written)), offset })
        return written
      },
      truncate: (bytes) => real.truncate.call(file, bytes).then(() => void resize(bytes)),
      allocate: async (bytes) =>
        (await real.allocate.call(file, bytes)) && resize(Math.max(bytes, content.current.byteLength)),
      allocateZeroed: async (bytes) => (await real.allocateZeroed.call(file, bytes)) && resize(0, bytes),
      sync: () => synced('sync'),
      dataSync: () => synced('dataSync'),
    } satisfies Partial<DiskFile>)
  }
}
