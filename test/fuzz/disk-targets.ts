/**
 * Targets: what a node reads of its own disk (disk-format §1, §3, §4, §6, §8), and whole directories of such files. Checksums
 * would keep nearly every change from being looked at, so half of the inputs get theirs put right before they are read.
 */
import assert from 'node:assert/strict'
import {
  ContentDecoder,
  batchHeaderBytes,
  catchUpFileName,
  closedSegmentName,
  clusterMarkName,
  decodeCatchUp,
  decodeMetadata,
  decodeSnapshotMeta,
  encodeCatchUp,
  encodeContentHeader,
  encodeDatabaseHeader,
  encodeMetadata,
  encodeSnapshotMeta,
  divergedName,
  leftOutName,
  memberMarkName,
  metadataFileName,
  openSegmentName,
  parseFileName,
  segmentHeaderBytes,
  snapshotFileName,
  snapshotMetaFileName,
  voteSilenceFileName,
  writeBatchPreamble,
  writeEntryHeader,
  writeSegmentHeader,
  type ContentPart,
} from '../../lib/codec/data-directory.js'
import { decodeCommand, entryData, entryTypeCode } from '../../lib/codec/log-entry.js'
import { serversFromJson } from '../../lib/cli/directory.js'
import { WalImageReader } from '../../lib/node/wal-image.js'
import type { Entry } from '../../lib/raft/types.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import type { DiskFile } from '../../lib/storage/disk.js'
import { examineDirectory } from '../../lib/storage/examine.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { entryAt, scanSegment, type ScannedSegment } from '../../lib/storage/segment.js'
import { decodeContent } from '../../lib/storage/snapshot-store.js'
import { storageAddon } from '../../lib/storage/addon-storage.js'
import { configuration, configurationEntry, commandEntry, described } from '../support/entries.js'
import { FaultyDisk } from '../../lib/simulator/faulty-disk.js'
import { collected, snapshotContent } from '../support/snapshot-content.js'
import { accepted, acceptedAsync, cut, same, split, withHow, type Target } from './target.js'

// ------------------------------------------------------------------------------------------------------ segments

function encodeSegment(batches: readonly (readonly Entry[])[], zeros = 0): Buffer {
  const pieces: Buffer[] = [Buffer.alloc(segmentHeaderBytes)]
  writeSegmentHeader(viewOf(pieces[0]!), 0)
  for (const entries of batches) {
    const data = Buffer.concat(entries.map(entryData))
    const batch = Buffer.concat([Buffer.alloc(batchHeaderBytes(entries.length)), data])
    for (const [i, entry] of entries.entries())
      writeEntryHeader(viewOf(batch), 16 + 16 * i, {
        term: entry.term,
        typeCode: entryTypeCode(entry.type),
        byteLength: entry.byteLength,
      })
    const dataCrc = crc32(data, 0, data.length, 0)
    writeBatchPreamble(batch, viewOf(batch), { offset: 0, entries: entries.length, dataCrc }, crc32)
    pieces.push(batch)
  }
  return Buffer.concat([...pieces, Buffer.alloc(zeros)])
}

const viewOf = (bytes: Buffer): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)

/** Puts the checksums of every batch right, as far as its numbers make sense. */
function repairSegment(bytes: Buffer): void {
  for (let at = segmentHeaderBytes; at + 16 <= bytes.length;) {
    const entries = bytes.readUInt32LE(at + 8)
    const dataAt = at + batchHeaderBytes(entries)
    if (entries === 0 || dataAt > bytes.length) return
    bytes.writeUInt32LE(crc32(bytes, at + 8, dataAt, 0), at)
    let end = dataAt
    for (let header = at + 16; header < dataAt; header += 16) end += bytes.readUInt32LE(header + 12)
    if (end > bytes.length) return
    bytes.writeUInt32LE(crc32(bytes, dataAt, end, 0), at + 4)
    at = end
  }
}

const scan = (bytes: Buffer): ScannedSegment | undefined =>
  accepted(['DIRECTORY_FOREIGN'], () => scanSegment(bytes, 'open-1', 1, crc32))

function entriesOf({ segment }: ScannedSegment, bytes: Buffer): Entry[] {
  const entries: Entry[] = []
  for (let index = segment.first; index <= segment.last; index++) {
    const place = segment.place(index)
    entries.push(entryAt(index, place, bytes, place.offset))
  }
  return entries
}

const log: readonly (readonly Entry[])[] = [
  [configurationEntry(1)],
  [commandEntry(2, 64), commandEntry(3, 520)],
  [{ type: 'barrier', index: 4, term: 2, byteLength: 8 }],
]

export const segmentTarget: Target = {
  name: 'segment',
  seeds: () => [
    ...[0, 1].flatMap((how) => [
      withHow(how, encodeSegment(log)),
      withHow(how, encodeSegment(log, 600)),
      withHow(how, encodeSegment([], 64)),
    ]),
  ],
  run(input) {
    const { how, bytes } = split(input)
    const file = Buffer.from(bytes)
    if ((how & 1) === 1) repairSegment(file)
    const scanned = scan(file)
    if (scanned === undefined) return
    assert(scanned.goodBytes <= file.length)
    assert(scanned.damage !== undefined || scanned.goodBytes === file.length, 'bytes are left over and nobody says so')
    const entries = entriesOf(scanned, file)
    // Entries are what was stored: what is written again is read as the same.
    const again = encodeSegment(entries.length === 0 ? [] : [entries])
    const rescanned = scan(again)!
    assert.equal(rescanned.damage, undefined)
    same('the entries', entriesOf(rescanned, again).map(described), entries.map(described))
    // A start cuts the file where the good batches end, and finds the same.
    const cutOff = scan(file.subarray(0, scanned.goodBytes))!
    assert.equal(cutOff.segment.count, scanned.segment.count)
  },
}

// -------------------------------------------------------------------------------------- metadata, names, JSON

export const metadataTarget: Target = {
  name: 'metadata',
  seeds: () => [
    encodeMetadata({ version: 1, term: 3, votedFor: undefined }),
    encodeMetadata({ version: 2 ** 53 - 1, term: 3, votedFor: 2n ** 64n - 1n }),
  ],
  run(input) {
    const metadata = accepted(['MALFORMED'], () => decodeMetadata(input))
    if (metadata === undefined) return
    same('the metadata', decodeMetadata(encodeMetadata(metadata)), metadata)
    same('its bytes', encodeMetadata(metadata).equals(input), true)
  },
}

const snapshotName = { term: 2, index: 5, timestampMs: 1234 }

export const fileNameTarget: Target = {
  name: 'file-name',
  seeds: () =>
    [
      metadataFileName(1),
      closedSegmentName(1, 12),
      openSegmentName(3),
      snapshotFileName(snapshotName),
      snapshotMetaFileName(snapshotName),
      'tmp-x',
      'dqlite-lock',
      catchUpFileName,
      voteSilenceFileName,
      memberMarkName(7n),
      leftOutName(7n),
      clusterMarkName(0xabc),
    ].map((name) => Buffer.from(name)),
  run(input) {
    const parsed = parseFileName(Buffer.from(input).toString('utf8'))
    if (parsed === undefined || parsed.kind === 'temporary') return
    const names = {
      metadata: () => parsed.kind === 'metadata' && metadataFileName(parsed.slot),
      closedSegment: () => parsed.kind === 'closedSegment' && closedSegmentName(parsed.first, parsed.last),
      openSegment: () => parsed.kind === 'openSegment' && openSegmentName(parsed.counter),
      snapshot: () => parsed.kind === 'snapshot' && snapshotFileName(parsed.snapshot),
      snapshotMeta: () => parsed.kind === 'snapshotMeta' && snapshotMetaFileName(parsed.snapshot),
      memberMark: () => parsed.kind === 'memberMark' && memberMarkName(parsed.id),
      diverged: () => parsed.kind === 'diverged' && divergedName(parsed.index),
      leftOut: () => parsed.kind === 'leftOut' && leftOutName(parsed.id),
      catchUp: () => catchUpFileName,
      clusterMark: () => parsed.kind === 'clusterMark' && clusterMarkName(parsed.cluster),
      voteSilence: () => voteSilenceFileName,
    }
    same('the file name', parseFileName(String(names[parsed.kind]())), parsed)
  },
}

export const catchUpTarget: Target = {
  name: 'catch-up',
  seeds: () => [encodeCatchUp({ term: 3, index: 17 }, crc32), encodeCatchUp({ term: 2, index: Infinity }, crc32)],
  run(input) {
    const bound = accepted(['MALFORMED'], () => decodeCatchUp(input, crc32))
    if (bound !== undefined) same('the bound', decodeCatchUp(encodeCatchUp(bound, crc32), crc32), bound)
  },
}

export const serversTarget: Target = {
  name: 'cluster-json',
  seeds: () =>
    [
      '[{"id":"1","address":"10.0.0.1:9001","role":0}]',
      '[{"id":18446744073709551615,"address":"a","role":2},{"id":"2","address":"b","role":1}]',
      '[]',
      '{"id":1}',
    ].map((text) => Buffer.from(text)),
  run(input) {
    const servers = accepted(['BAD_OPTION'], () => serversFromJson(Buffer.from(input).toString('utf8')))
    if (servers === undefined) return
    const roles = ['voter', 'standby', 'spare']
    const again = servers.map(({ id, address, role }) => ({ id: String(id), address, role: roles.indexOf(role) }))
    same('the members', serversFromJson(JSON.stringify(again)), servers)
  },
}

// ----------------------------------------------------------------------------------------------------- snapshots

function repairMeta(bytes: Buffer): void {
  if (bytes.length >= 16) bytes.writeUInt32LE(crc32(bytes, 16, bytes.length, 0), 8)
}

export const snapshotMetaTarget: Target = {
  name: 'snapshot-meta',
  seeds: () => [0, 1].map((how) => withHow(how, encodeSnapshotMeta({ configuration, configurationIndex: 7 }, crc32))),
  run(input) {
    const { how, bytes } = split(input)
    const file = Buffer.from(bytes)
    if ((how & 1) === 1) repairMeta(file)
    const meta = accepted(['MALFORMED'], () => decodeSnapshotMeta(file, crc32))
    if (meta === undefined) return
    same('the description', decodeSnapshotMeta(encodeSnapshotMeta(meta, crc32), crc32), meta)
  },
}

interface Content {
  readonly databases: { name: string; main: Buffer; wal: Buffer }[]
}

/** Undefined: refused. */
function readContent(bytes: Uint8Array, pattern: number): Content | undefined {
  const decoder = new ContentDecoder()
  const databases: Content['databases'] = []
  return accepted(['MALFORMED'], () => {
    for (const chunk of cut(bytes, pattern)) for (const part of decoder.push(chunk)) addPart(databases, part)
    decoder.finish()
    return { databases }
  })
}

function addPart(databases: Content['databases'], part: ContentPart): void {
  if (part.type === 'database') databases.push({ name: part.name, main: Buffer.alloc(0), wal: Buffer.alloc(0) })
  else {
    const last = databases.at(-1)!
    last[part.type] = Buffer.concat([last[part.type], part.bytes])
  }
}

const encodeContent = ({ databases }: Content): Buffer =>
  Buffer.concat([
    encodeContentHeader(databases.length),
    ...databases.flatMap(({ name, main, wal }) => [encodeDatabaseHeader(name, main.length, wal.length), main, wal]),
  ])

const smallContent: Content = {
  databases: [
    { name: 'a', main: Buffer.alloc(64, 1), wal: Buffer.alloc(0) },
    { name: 'longer than a word', main: Buffer.alloc(8, 2), wal: Buffer.alloc(32, 3) },
  ],
}

export const contentTarget: Target = {
  name: 'snapshot-content',
  inputBytesMax: 6000,
  // Pieces of a byte each are put together again and again, up to a header's length.
  allocatedPerByte: 16_384,
  seeds: () => [
    withHow(0, encodeContent(smallContent)),
    withHow(1, encodeContent({ databases: [] })),
    withHow(2, encodeContent({ databases: [{ name: '', main: Buffer.alloc(0), wal: Buffer.alloc(0) }] })),
  ],
  run(input) {
    const { how, bytes } = split(input)
    const content = readContent(bytes, how)
    same('the content in other pieces', readContent(bytes, how + 1), content)
    if (content === undefined) return
    same('the content', readContent(encodeContent(content), 0), content)
  },
}

/** A file of these bytes and no more: what decodeContent reads. */
function fileOf(bytes: Uint8Array): DiskFile {
  const disk = { read: (target: Uint8Array, position: number) => Promise.resolve(readAt(bytes, target, position)) }
  return disk as unknown as DiskFile
}

function readAt(bytes: Uint8Array, target: Uint8Array, position: number): number {
  const piece = bytes.subarray(position, position + target.length)
  target.set(piece)
  return piece.length
}

function compress(content: Uint8Array): Buffer {
  const writer = new storageAddon.SnapshotFrameWriter(content.length)
  const target = Buffer.alloc(storageAddon.SnapshotFrameWriter.bound(content.length))
  const pieces = [
    Buffer.from(target.subarray(0, writer.begin(target))),
    Buffer.from(target.subarray(0, writer.update(content, target))),
    Buffer.from(target.subarray(0, writer.end(target))),
  ]
  return Buffer.concat(pieces)
}

export const frameTarget: Target = {
  name: 'snapshot-frame',
  // A frame is read into pieces of 256 KiB, and LZ4 makes at most 255 bytes of one.
  allocatedPerByte: 64 * 1024,
  seeds: () => [
    compress(snapshotContent(2)),
    compress(encodeContent(smallContent)),
    snapshotContent(1).subarray(0, 200),
    compress(Buffer.alloc(100_000)),
  ],
  async run(input) {
    const content = await acceptedAsync(['DATA_CORRUPT'], () => collected(decodeContent(fileOf(input), 'snapshot')))
    if (content === undefined || content.length === 0) return
    const again = await collected(decodeContent(fileOf(compress(content)), 'snapshot'))
    same('the content', again.equals(content), true)
  },
}

// --------------------------------------------------------------------------------------- the WAL in old snapshots

function walFrame(page: number, sizePages: number): Buffer {
  const frame = Buffer.alloc(24 + 4096, page)
  frame.writeUInt32BE(page, 0)
  frame.writeUInt32BE(sizePages, 4)
  return frame
}

function walCommands(bytes: Uint8Array, pattern: number): Uint8Array[] | undefined {
  const reader = new WalImageReader('test.db')
  return accepted(['DATA_CORRUPT', 'MALFORMED'], () => {
    const commands: Uint8Array[] = []
    for (const chunk of cut(bytes, pattern)) commands.push(...reader.push(chunk))
    reader.finish()
    return commands
  })
}

export const walImageTarget: Target = {
  name: 'wal-image',
  inputBytesMax: 40 * 1024,
  allocatedPerByte: 1024,
  seeds: () => [
    withHow(0, Buffer.concat([Buffer.alloc(32), walFrame(1, 0), walFrame(2, 2)])),
    withHow(5, Buffer.concat([Buffer.alloc(32), walFrame(1, 1), walFrame(1, 0), walFrame(2, 0), walFrame(1, 2)])),
    withHow(0, Buffer.alloc(32)),
  ],
  run(input) {
    const { how, bytes } = split(input)
    const commands = walCommands(bytes, how % 2 === 0 ? 0 : 5)
    same('the transactions in other pieces', walCommands(bytes, 4), commands)
    for (const command of commands ?? []) {
      const decoded = accepted(['MALFORMED'], () => decodeCommand(command))
      assert(decoded === undefined || (decoded.type === 'frames' && decoded.isCommit))
    }
  },
}

// --------------------------------------------------------------------------------------------- whole directories

const dir = '/data'
type Files = Record<string, Uint8Array>

// u32 length of the name, name · u32 length of the content, content · …
function packFiles(files: Files): Buffer {
  const pieces = Object.entries(files).flatMap(([name, content]) => [lengthOf(Buffer.from(name)), lengthOf(content)])
  return Buffer.concat(pieces.flat())
}
function lengthOf(bytes: Uint8Array): Buffer[] {
  const length = Buffer.alloc(4)
  length.writeUInt32LE(bytes.length)
  return [length, Buffer.from(bytes)]
}

function unpackFiles(bytes: Buffer): Map<string, Buffer> {
  const files = new Map<string, Buffer>()
  let at = 0
  const piece = (): Buffer => {
    const length = at + 4 <= bytes.length ? bytes.readUInt32LE(at) : 0
    const result = bytes.subarray(at + 4, Math.min(bytes.length, at + 4 + length))
    at += 4 + length
    return result
  }
  while (at < bytes.length && files.size < 8) {
    const name = piece().toString('latin1').replaceAll('/', '_').slice(0, 255) // NAME_MAX
    const content = piece()
    if (name !== '' && name !== '.' && name !== '..') files.set(name, content)
  }
  return files
}

function repairFile(name: string, content: Buffer): void {
  const kind = parseFileName(name)?.kind
  if (kind === 'closedSegment' || kind === 'openSegment') repairSegment(content)
  if (kind === 'snapshotMeta') repairMeta(content)
}

const closed = { [closedSegmentName(1, 4)]: encodeSegment(log) }
const votes = { [metadataFileName(1)]: encodeMetadata({ version: 1, term: 2, votedFor: 1n }) }
const snapshot = {
  [snapshotFileName(snapshotName)]: compress(snapshotContent(1)),
  [snapshotMetaFileName(snapshotName)]: encodeSnapshotMeta({ configuration, configurationIndex: 1 }, crc32),
}

/** What an opened directory says of itself; undefined: it was refused. */
async function openAndClose(disk: FaultyDisk): Promise<unknown> {
  const refusals = ['DATA_CORRUPT', 'DIRECTORY_FOREIGN'] as const
  const opened = await acceptedAsync(refusals, () =>
    openDataDirectory({ dir, disk, autoRecovery: true, logCacheBytesMax: 1024 * 1024, segmentBytes: 8192 }),
  )
  if (opened === undefined) return undefined
  const { term, votedFor, snapshot, entries } = opened.restored
  for (const [i, entry] of entries.entries()) assert.equal(entry.index, entries[0]!.index + i, 'the log has a hole')
  const said = { term, votedFor, snapshot, entries: entries.map(described) }
  await opened.close()
  return said
}

export const directoryTarget: Target = {
  name: 'directory',
  inputBytesMax: 12 * 1024,
  // The files are small; segments, buffers of writers and pieces of snapshots are not.
  allocatedPerByte: 256 * 1024,
  seeds: () =>
    [0, 1].flatMap((how) =>
      [
        { ...votes, ...closed },
        { ...votes, [openSegmentName(1)]: encodeSegment(log, 600) },
        { ...votes, ...snapshot },
        { ...votes, ...closed, ...snapshot, [openSegmentName(2)]: encodeSegment([[commandEntry(6, 64, 2)]], 64) },
        { 'tmp-x': Buffer.of(1), 'corrupt-x': Buffer.of(1), [snapshotFileName(snapshotName)]: Buffer.of(1) },
      ].map((files) => withHow(how, packFiles(files))),
    ),
  async run(input) {
    const { how, bytes } = split(input)
    const disk = new FaultyDisk({ seed: 1 })
    disk.poke(`${dir}/x`, undefined)
    for (const [name, content] of unpackFiles(Buffer.from(bytes))) {
      const file = Buffer.from(content)
      if ((how & 1) === 1) repairFile(name, file)
      disk.poke(`${dir}/${name}`, file)
    }
    const before = await examineDirectory({ dir, disk })
    const first = await openAndClose(disk)
    // Whoever looks and whoever starts agree.
    assert.equal(before.content !== undefined, first !== undefined, 'inspection and start disagree')
    if (first === undefined) {
      for (const path of disk.paths()) if (path.endsWith('dqlite-lock')) assert.fail('a refused directory was locked')
      return
    }
    // What was repaired stays so.
    same('the directory opened again', await openAndClose(disk), first)
  },
}
