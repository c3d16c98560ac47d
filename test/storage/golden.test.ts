/**
 * Whole directories that C dqlite left behind, killed or stopped: opened, read, changed, closed, and judged by an
 * independent reader. The archive is too large for the repository; without it the tests say so and pass.
 */
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { ContentDecoder } from '../../lib/codec/data-directory.js'
import { decodeCommand } from '../../lib/codec/log-entry.js'
import type { Entry } from '../../lib/raft/types.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { repairDirectory } from '../../lib/storage/treatment.js'
import { goldenMissing, independentReport, parserProgram, unpackGolden } from '../support/golden.js'
import { noLog } from '../support/snapshot-content.js'
import { commandEntry, described } from '../support/entries.js'
import { temporaryDirectory } from '../support/temporary.js'
import { unless } from '../support/unless.js'

interface Golden {
  readonly name: string
  readonly first: number
  readonly last: number
  readonly term: number
  readonly snapshot?: number
  /** What the independent reader finds once everything is replayed. */
  readonly rows: readonly string[]
}

const goldens: readonly Golden[] = [
  { name: 'd-old2', first: 51, last: 175, term: 1, snapshot: 150, rows: ["{'t': 190}", "{'u': 3}"] },
  { name: 'd-head2', first: 51, last: 175, term: 1, snapshot: 150, rows: ["{'t': 190}", "{'u': 3}"] },
  { name: 'm1', first: 1, last: 46, term: 1, rows: ["{'t': 40}"] },
  { name: 'q1', first: 1, last: 1580, term: 3, snapshot: 1577, rows: ["{'t': 1607, 'u': 0}"] },
  { name: 's1', first: 81, last: 126, term: 1, snapshot: 120, rows: ["{'t': 120}"] },
]

const missing = goldenMissing()
const goldenTest = unless(missing)
const withParser = unless(fs.existsSync(parserProgram) ? undefined : 'the reader is not here')
/** Nobody changes these. */
let originals: string
test.before(() => {
  originals = fs.mkdtempSync(path.join(os.tmpdir(), 'dqlite-golden-'))
  if (missing === undefined) unpackGolden(originals)
})
test.after.always(() => fs.rmSync(originals, { recursive: true, force: true }))

/** Of one directory, or of the folder with all. */
function copyOf(t: ExecutionContext, name = '.'): string {
  const home = temporaryDirectory(t)
  const dir = path.join(home, 'copy')
  fs.cpSync(path.join(originals, name), dir, { recursive: true })
  return dir
}

const judged = (dir: string): string => independentReport(dir, '--replay', `${dir}-replayed`)

for (const golden of goldens) {
  goldenTest(`${golden.name}, as C dqlite left it, is taken over and given back`, async (t) => {
    const dir = copyOf(t, golden.name)
    const options = { dir, autoRecovery: true, logCacheBytesMax: 100_000 }
    const opened = await openDataDirectory(options)
    const { restored, log, snapshots } = opened
    t.deepEqual(opened.warnings, [])
    t.is(restored.term, golden.term)
    t.is(restored.snapshot?.last.index, golden.snapshot)
    t.is(restored.entries[0]!.index, golden.first)
    t.is(log.lastIndex, golden.last)
    const entries = await log.read(golden.first, golden.last, 1e9)
    t.is(entries.length, golden.last - golden.first + 1)
    for (const entry of entries) if (entry.type === 'command') decodeCommand(entry.data!)
    for (const [i, entry] of restored.entries.entries())
      if (entry.type !== 'command' || entry.data !== undefined) t.is(described(entry), described(entries[i]!))
    const snapshot = await snapshots.openNewest()
    if (snapshot !== undefined) {
      const decoder = new ContentDecoder()
      for await (const piece of snapshot.content) for (const part of decoder.push(piece)) void part
      decoder.finish()
      await snapshot.close()
    }
    await opened.close()
    const report = judged(dir)
    for (const rows of golden.rows) t.true(report.includes(`integrity [('ok',)], ${rows}`), `${rows} in\n${report}`)
    t.true(report.includes(`last index ${golden.last} `))
    t.false(report.includes('!!'))
    t.true(fs.readdirSync(dir).every((name) => !name.startsWith('open-')))
  })
}

goldenTest('what we write into a directory of C dqlite is read by an independent reader', async (t) => {
  const dir = copyOf(t, 'q1')
  const opened = await openDataDirectory({ dir, autoRecovery: true, logCacheBytesMax: 0 })
  const { log, metadata, snapshots } = opened
  const [last] = await log.read(log.lastIndex, log.lastIndex, 1)
  await metadata.save({ term: 4, votedFor: 1n })
  // The same transaction again, some barriers, a cut, a snapshot of the same content.
  for (let index = 1581; index <= 1600; index++) {
    const barrier: Entry = { type: 'barrier', index, term: 4, byteLength: 8 }
    await log.append([last?.type === 'command' && index % 2 === 0 ? { ...last, index, term: 4 } : barrier])
  }
  await log.truncateAfter(1591)
  await metadata.save({ term: 5, votedFor: undefined })
  await log.append([{ type: 'barrier', index: 1592, term: 5, byteLength: 8 }])
  const before = await snapshots.openNewest()
  const { configuration, configurationIndex } = before!.description
  const description = { last: { index: 1577, term: 2 }, configuration, configurationIndex }
  await snapshots.take(description, before!.contentBytes, before!.content, noLog)
  await before!.close()
  await log.compact(1500)
  await opened.close()
  const report = judged(dir)
  t.true(report.includes('CURRENT term=5 vote=0'))
  t.true(report.includes('last index 1592 last term 5'))
  t.true(report.includes("{'t': 1607, 'u': 0}"))
  t.is(report.match(/== snapshot term=2 index=1577/g)?.length, 2)
  t.false(report.includes('!!'))
})

withParser('a directory of ours that was killed in the middle is read by an independent reader', async (t) => {
  const home = temporaryDirectory(t)
  const dir = path.join(home, 'data')
  fs.mkdirSync(dir)
  const opened = await openDataDirectory({ dir, autoRecovery: true, logCacheBytesMax: 0 })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  const servers = [{ id: 1n, address: '127.0.0.1:9001', role: 'voter' as const }]
  await opened.log.append([{ type: 'configuration', index: 1, term: 1, byteLength: 40, configuration: { servers } }])
  await opened.log.append([{ type: 'barrier', index: 2, term: 1, byteLength: 8 }])
  await opened.log.append([checkpoint(3), checkpoint(4)])
  const copy = path.join(home, 'copy')
  fs.cpSync(dir, copy, { recursive: true })
  const report = judged(copy)
  t.regex(report, /open segment open-1 first=1 n=4/)
  t.true(report.includes('rest all zero'))
  await opened.close()
})

/** CHECKPOINT of "test.db", which old logs hold (raft-wire §5). */
function checkpoint(index: number) {
  const data = Buffer.from('0104000000000000' + Buffer.from('test.db\0').toString('hex'), 'hex')
  return { ...commandEntry(index, 16), data }
}

goldenTest('the doctor finds nothing wrong with what C dqlite wrote', async (t) => {
  const root = copyOf(t)
  for (const name of fs.readdirSync(root)) {
    const { verdict, files, summary } = await diagnoseDirectory(path.join(root, name))
    t.true(verdict === 'healthy' || verdict === 'startRepairs', `${name}: ${verdict}`)
    t.deepEqual(
      files.filter(({ isBad }) => isBad),
      [],
      name,
    )
    t.regex(summary!, /^last entry \d+ of term \d+/)
  }

  // One of three voters, with a bit that turned in its last entries.
  const segment = path.join(root, 'm1', '0000000000000002-0000000000000046')
  const bytes = fs.readFileSync(segment)
  bytes[bytes.byteLength - 100]! ^= 1
  fs.writeFileSync(segment, bytes)
  t.like(await diagnoseDirectory(path.join(root, 'm1')), { verdict: 'refetch' })
  t.regex((await repairDirectory(path.join(root, 'm1')))!, /start the node/)
  t.like(await diagnoseDirectory(path.join(root, 'm1')), { verdict: 'catchingUp' })
})
