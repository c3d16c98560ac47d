/** A disk that stops on demand, for tests of what waits for it. Knows nothing of logs. */
import { NodeDisk, type AppendWriter, type DiskFile } from '../../lib/storage/disk.js'

/** The system's disk; writes of the log wait while it is `stopped`. */
export class StoppingDisk extends NodeDisk {
  #waiting: (() => void)[] = []
  isStopped = false
  /** Whoever opens one of these waits, too. */
  stoppedFiles: RegExp | undefined

  get waiting(): number {
    return this.#waiting.length
  }

  goOn(): void {
    this.isStopped = false
    this.stoppedFiles = undefined
    for (const write of this.#waiting.splice(0)) write()
  }

  override async open(...[name, mode]: Parameters<NodeDisk['open']>): ReturnType<NodeDisk['open']> {
    if (this.stoppedFiles?.test(name) === true) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    return super.open(name, mode)
  }

  override async appendWriter(dir: string): Promise<AppendWriter> {
    const writer = await super.appendWriter(dir)
    return {
      method: writer.method,
      create: (name) => writer.create(name),
      reopen: (name) => writer.reopen(name),
      write: (file: DiskFile, bytes: Buffer, length: number, position: number, done: (result: number) => void) => {
        const write = (): void => writer.write(file, bytes, length, position, done)
        if (this.isStopped) this.#waiting.push(write)
        else write()
      },
      close: () => writer.close(),
    }
  }
}
