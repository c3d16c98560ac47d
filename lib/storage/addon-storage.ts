/**
 * The types of what storage/ uses of the addon (native/storage_binding.cc, native/file_binding.cc). Does not load it: lib/addon.ts does.
 */
import { addon } from '../addon.js'
import type { Crc32 } from '../codec/bytes.js'

/** One durable write in flight; see native/log_writer.h. */
export interface NativeLogWriter {
  readonly method: string
  /** 0, or -errno. After a 0 `onDone` is called once; until then the bytes are native's and must not change. */
  write(fd: number, bytes: Uint8Array, length: number, position: number): number
  /** Waits for the write in flight, whose `onDone` does not come any more. */
  close(): void
}

export interface NativeFrameWriter {
  begin(target: Uint8Array): number
  update(piece: Uint8Array, target: Uint8Array): number
  end(target: Uint8Array): number
}

export interface NativeFrameReader {
  /** Uncompressed, as the header says; 0: it does not. */
  readonly contentBytes: number
  readonly isComplete: boolean
  /** Sets `step` to [consumed, produced]. Throws on damage. */
  update(source: Uint8Array, target: Uint8Array, step: Uint32Array): void
}

/** System calls, on threads that the application cannot keep busy. Each gives its result, or -errno. */
export interface NativeFiles {
  /** What is still open when this thread ends is closed then. */
  open(path: string, flags: number, mode: number): Promise<number>
  close(fd: number): Promise<number>
  read(fd: number, target: Uint8Array, position: number): Promise<number>
  write(fd: number, source: Uint8Array, position: number): Promise<number>
  fsync(fd: number): Promise<number>
  fdatasync(fd: number): Promise<number>
  size(fd: number): Promise<number>
  /** On the file system of this path. */
  freeBytes(path: string): Promise<number>
  /** How many names the file has. */
  links(fd: number): Promise<number>
  /** 1: its file system is known to make a write durable for a flag, which is all that io_uring and AIO can give it. */
  honoursDsync(fd: number): Promise<number>
  ftruncate(fd: number, bytes: number): Promise<number>
  /** `zeroes`: what the file holds there becomes zero. */
  fallocate(fd: number, bytes: number, zeroes: boolean): Promise<number>
  /** What of the file is on the disk leaves the page cache. */
  uncache(fd: number): Promise<number>
  rename(from: string, to: string): Promise<number>
  unlink(path: string): Promise<number>
}

export interface StorageAddon {
  crc32(bytes: Uint8Array, start: number, end: number, seed: number): number
  /** Zeros that begin on a 4096-byte block. */
  alignedBuffer(bytes: number): Buffer
  /** 0 or errno; exclusive, without waiting. */
  flock(fd: number): number
  readonly files: NativeFiles
  readonly LogWriter: new (
    method: 'io_uring' | 'aio' | 'thread',
    /** It stays with the method, however slow that is. */
    isForced: boolean,
    onDone: (result: number) => void,
  ) => NativeLogWriter
  readonly SnapshotFrameWriter: { new (contentBytes: number): NativeFrameWriter; bound(bytes: number): number }
  readonly SnapshotFrameReader: new (head: Uint8Array) => NativeFrameReader
}

export const storageAddon = addon as StorageAddon
/** Most messages between members carry no data: for them the addon is not asked. */
export const crc32: Crc32 = (bytes, start, end, seed) =>
  start === end ? seed : storageAddon.crc32(bytes, start, end, seed)
