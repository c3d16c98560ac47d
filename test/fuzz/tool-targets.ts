/** Targets: what the commands read. A dump for `backup`, a member's figures for `top` and `doctor`, CSV for the shell, an app's YAML. */
import assert from 'node:assert/strict'
import { rmSync, mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { infoFile, readIdentity, readMembersFile } from '../../lib/app/identity.js'
import { parseCsv, type CsvRow } from '../../lib/cli/csv.js'
import { quantilesBetween } from '../../lib/cli/top-view.js'
import { mergeWal } from '../../lib/cli/wal-merge.js'
import { decodeNodeMetrics, type NodeMetrics } from '../../lib/codec/node-metrics.js'
import { exampleMetrics } from '../support/example-metrics.js'
import { accepted, acceptedAsync, same, split, withHow, type Target } from './target.js'

// --------------------------------------------------------------------------------------------------------- dumps

// The layout is drawn in lib/cli/wal-merge.ts. Pages are the smallest there are, so that changes meet headers.
const pageBytes = 512

function firstPage(pages: number): Buffer {
  const page = Buffer.alloc(pageBytes)
  page.write('SQLite format 3\0')
  page.writeUInt16BE(pageBytes, 16)
  page.writeUInt32BE(pages, 28)
  return page
}

function words(bytes: number, ...values: readonly number[]): Buffer {
  const buffer = Buffer.alloc(bytes)
  for (const [i, value] of values.entries()) buffer.writeUInt32BE(value, 4 * i)
  return buffer
}

function putChecksumsRight(wal: Buffer): void {
  if (wal.length < 32) return
  const wordAt = (at: number): number => (wal[3]! % 2 === 0 ? wal.readUInt32LE(at) : wal.readUInt32BE(at))
  let [first, second] = [0, 0]
  const add = (from: number, bytes: number): void => {
    for (let at = from; at < from + bytes; at += 8) {
      first = (first + wordAt(at) + second) >>> 0
      second = (second + wordAt(at + 4) + first) >>> 0
    }
  }
  add(0, 24)
  words(8, first, second).copy(wal, 24)
  for (let at = 32; at + 24 + pageBytes <= wal.length; at += 24 + pageBytes) {
    add(at, 8)
    add(at + 24, pageBytes)
    words(8, first, second).copy(wal, at + 16)
  }
}

// how: bit 0 checksums stay as they are, bits 1-2 pages of the main file · the main file · its WAL
export const dumpTarget: Target = {
  name: 'dump',
  inputBytesMax: 4096,
  seeds() {
    const wal = (magic: number) => [
      words(32, magic, 3_007_000, pageBytes),
      words(24 + pageBytes, 2, 0),
      words(24, 1, 2),
      firstPage(2),
    ]
    return [
      withHow(2, firstPage(1)),
      withHow(2, Buffer.concat([firstPage(1), ...wal(0x377f0682)])),
      withHow(0, Buffer.concat(wal(0x377f0683))),
      // A commit that announces two terabytes.
      withHow(0, Buffer.concat([...wal(0x377f0682), words(24 + pageBytes, 2, 2 ** 32 - 1)])),
    ]
  },
  run(input) {
    const { how, bytes } = split(input)
    const mainBytes = ((how >> 1) & 3) * pageBytes
    const [main, wal] = [Buffer.from(bytes.subarray(0, mainBytes)), Buffer.from(bytes.subarray(mainBytes))]
    if (how % 2 === 0) putChecksumsRight(wal)
    const file = accepted(['DATA_CORRUPT'], () => mergeWal(main, wal))
    if (file !== undefined) same('the file without a log', mergeWal(Buffer.from(file), Buffer.alloc(0)), file)
  },
}

// ------------------------------------------------------------------------------------------------------- metrics

const durations = { count: 2, sumMs: 3, buckets: [{ upToMs: 1, count: 1 }] }
/** With one of everything. */
const leaderMetrics: NodeMetrics = {
  ...exampleMetrics,
  role: 'voter',
  leader: { id: '1', address: 'a:1' },
  unreached: ['3'],
  commitDurations: durations,
  appendDurations: durations,
  followers: [{ id: '2', address: 'b:1', role: 'voter', lagEntries: 0, state: 'probe', isHeard: true }],
}
const optional = new Set(['metrics.role', 'metrics.leader', 'metrics.followers.lagEntries'])

/** Who reads metrics believes their type. */
function checkKinds(name: string, value: unknown, like: unknown): void {
  if (value === undefined && optional.has(name)) return
  assert(value !== null && typeof value === typeof like, `${name} is no ${typeof like}`)
  if (Array.isArray(like)) for (const each of value as unknown[]) checkKinds(name, each, like[0])
  else if (typeof like === 'object')
    for (const [key, each] of Object.entries(like!))
      checkKinds(`${name}.${key}`, (value as Record<string, unknown>)[key], each)
}

/** Changed bytes are seldom JSON. So the first byte counts to a value, and the second puts one of these in its place. */
const strangers = [undefined, null, 0, '', true, [], {}, [null]]

export const metricsTarget: Target = {
  name: 'metrics',
  inputBytesMax: 2048,
  seeds: () => [Buffer.from(JSON.stringify(leaderMetrics)), Buffer.of(1, 0)],
  run(input) {
    const [place = 0, stranger = 0] = input
    let count = 0
    const changed = JSON.stringify(leaderMetrics, (key, value: unknown) =>
      key !== '' && count++ === place ? strangers[stranger % strangers.length] : value,
    )
    for (const json of [Buffer.from(input).toString(), changed]) {
      const metrics = accepted(['MALFORMED'], () => decodeNodeMetrics(json))
      if (metrics === undefined) continue
      checkKinds('metrics', metrics, leaderMetrics)
      quantilesBetween(exampleMetrics.commitDurations, metrics.commitDurations)
    }
  },
}

// ----------------------------------------------------------------------------------------------------------- CSV

const csvLine = (row: CsvRow): string =>
  `${row.map((cell) => (cell === null ? '' : `"${cell.replaceAll('"', '""')}"`)).join(',')}\n`

export const csvTarget: Target = {
  name: 'csv',
  seeds: () => ['a,b\r\n1,"x\ny"\n,\n"""",z\r', 'é,""'].map((text) => Buffer.from(text)),
  run(input) {
    const rows = accepted(['BAD_PARAMETER'], () => parseCsv(Buffer.from(input).toString()))
    if (rows !== undefined) same('the rows', parseCsv(rows.map(csvLine).join('')), rows)
  },
}

// ---------------------------------------------------------------------------------------------------------- YAML

export const yamlTarget: Target = {
  name: 'yaml',
  inputBytesMax: 512,
  seeds: () =>
    ['ID: 3297041220608546238\nAddress: a:1\n', '- &a {ID: 1, Address: "a:1", Role: 2}\n- *a\n'].map((text) =>
      Buffer.from(text),
    ),
  async run(input) {
    const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-fuzz-'))
    try {
      const file = path.join(dir, infoFile)
      writeFileSync(file, input)
      const identity = await acceptedAsync(['DATA_CORRUPT'], () => readIdentity(dir))
      const members = await acceptedAsync(['DATA_CORRUPT'], () => readMembersFile(file))
      for (const { id, address } of members ?? (identity ? [identity] : []))
        same('a member', [BigInt.asUintN(64, id), typeof address], [id, 'string'])
    } finally {
      rmSync(dir, { recursive: true })
    }
  },
}
