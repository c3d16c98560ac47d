/**
 * A disk that knows which of its calls have not ended: one that hangs says nothing by itself. Does not know time, nor the writes of
 * the log, whose progress Raft knows.
 */
import type { Disk, DiskFile } from './disk.js'

export interface DiskCall {
  /** Such as "read /data/metadata1". */
  readonly what: string
}

export interface WatchedDisk extends Disk {
  /** The same object for as long as that call lasts. */
  oldestCall(): DiskCall | undefined
  freeBytes(dir: string): Promise<number>
}

export function watchDisk(disk: Disk): WatchedDisk {
  const calls = new Set<DiskCall>()
  function watch<T>(what: string, answer: Promise<T>): Promise<T> {
    const call = { what }
    calls.add(call)
    return answer.finally(() => calls.delete(call))
  }
  const watchFile = (name: string, file: DiskFile): DiskFile => ({
    read: (target, position) => watch(`read ${name}`, file.read(target, position)),
    write: (source, position) => watch(`write ${name}`, file.write(source, position)),
    size: () => watch(`measure ${name}`, file.size()),
    truncate: (bytes) => watch(`truncate ${name}`, file.truncate(bytes)),
    allocate: (bytes) => watch(`allocate ${name}`, file.allocate(bytes)),
    allocateZeroed: (bytes) => watch(`allocate ${name}`, file.allocateZeroed(bytes)),
    dataSync: () => watch(`sync ${name}`, file.dataSync()),
    sync: () => watch(`sync ${name}`, file.sync()),
    uncache: async () => file.uncache?.(),
    close: () => watch(`close ${name}`, file.close()),
  })
  return {
    oldestCall: () => calls.values().next().value,
    open: async (name, mode) => watchFile(name, await watch(`open ${name}`, disk.open(name, mode))),
    list: (dir) => watch(`list ${dir}`, disk.list(dir)),
    syncDirectory: (dir) => watch(`sync ${dir}`, disk.syncDirectory(dir)),
    rename: (from, to) => watch(`rename ${from}`, disk.rename(from, to)),
    unlink: (name) => watch(`remove ${name}`, disk.unlink(name)),
    isOwn: (name) => watch(`open ${name}`, disk.isOwn?.(name) ?? Promise.resolve(true)),
    freeBytes: (dir) => watch(`measure ${dir}`, disk.freeBytes?.(dir) ?? Promise.resolve(Infinity)),
    createDirectory: (dir) => disk.createDirectory(dir),
    lock: (name) => disk.lock(name),
    isLocked: (name) => disk.isLocked(name),
    appendWriter: (dir) => disk.appendWriter(dir),
    alignedBuffer: (bytes) => disk.alignedBuffer(bytes),
    monotonicMs: () => disk.monotonicMs(),
  }
}
