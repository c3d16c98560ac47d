/**
 * One data directory that C dqlite 1.11 and ours take from each other, again and again, killed each time in the middle
 * of writes: every acknowledged row is there after every change of hands, whether it comes from the log or from a
 * snapshot of either form.
 */
import anyTest, { type ExecutionContext } from 'ava'
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { Client } from '../../lib/client/client.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { batchHeaderBytes, segmentHeaderBytes } from '../../lib/codec/data-directory.js'
import { DqliteError } from '../../lib/errors.js'
import { defaultSegmentBytes, openDataDirectory } from '../../lib/storage/open.js'
import { commandEntry, configurationEntry } from '../support/entries.js'
import { cMissing, eventually, interopSeconds, MemberProcess, snapshotsIn, type Kind } from '../support/members.js'
import { temporaryDirectory } from '../support/temporary.js'

const test = cMissing === undefined ? anyTest : anyTest.skip

/** Changes of hands; more where there is time. */
const rounds = interopSeconds > 10 ? 20 : 4
/** More than the 1024 entries after which C takes a snapshot. */
const rowsPerRound = 1050

/** What a writer was told. A request of several statements is acknowledged as a whole; statements commit one by one. */
class Book {
  next = 0
  acknowledged = 0
  /** Rows from `acknowledged` up to here may be there. */
  sent = 0

  /** Writes until there are so many rows, or, without an end, until the member is gone. */
  async write(db: Client, rowsPerRequest: number, untilRows: number): Promise<void> {
    try {
      while (this.acknowledged < untilRows) {
        const rows = Array.from({ length: rowsPerRequest }, (_, i) => this.next + i)
        this.sent = this.next + rows.length
        await db.exec(
          rows.map((a) => `INSERT INTO t VALUES (${a}, hex(zeroblob(${(a * 37) % 900})), ${a} * 7)`).join(';'),
        )
        this.next = this.acknowledged = this.sent
      }
    } catch (error) {
      if (!(error instanceof DqliteError) || untilRows !== Infinity) throw error
      if (error.outcome === 'none') this.sent = this.acknowledged
    }
  }

  /** The rows that are there are a beginning of what was sent, and all that was acknowledged. What is there is there. */
  settle(present: number): boolean {
    if (present < this.acknowledged || present > this.sent) return false
    this.next = this.acknowledged = this.sent = present
    return true
  }
}

const content = `SELECT count(*) AS n, count(DISTINCT a) AS d, coalesce(max(a), -1) AS last,
  total(c) AS sevens, total(length(b)) AS bytes FROM t`

async function passAround(
  t: ExecutionContext,
  {
    kinds,
    end,
    flags,
    rowsPerEntry,
  }: { kinds: readonly Kind[]; end: 'kill' | 'stop'; flags: readonly string[]; rowsPerEntry: number },
): Promise<void> {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const options = { id: 1, address: `127.0.0.1:${port!}`, dir: path.join(dir, '1') }
  const book = new Book()
  let snapshots = 0
  for (let round = 0; round < rounds; round++) {
    const kind = kinds[round % kinds.length]!
    // Ours puts the statements of a request into one entry, and snapshots count entries.
    const rowsPerRequest = kind === 'C' ? 50 : rowsPerEntry
    // And the log of a round is soon less than several times the last snapshot.
    const own = kind === 'C' ? [] : ['--set', `snapshotLogBytesMax=${(8192 * rowsPerRound) / rowsPerEntry}`]
    const member = await MemberProcess.start(kind, { ...options, flags: [...flags, ...own] })
    t.teardown(() => member.kill())
    const db = new Client({ addresses: [options.address], database: 'app', timeoutMs: 10_000 })
    t.teardown(() => db.close({ timeoutMs: 1 }))
    if (round === 0) await db.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b, c); CREATE INDEX tb ON t (b)')
    const [found] = await db.query(content)
    const n = Number(found!.n)
    t.true(book.settle(n), `${kind}, round ${round}: ${n} rows, ${book.acknowledged} acknowledged, ${book.sent} sent`)
    t.deepEqual([found!.d, found!.last, found!.sevens], [n, n - 1, Math.abs(7 * ((n * (n - 1)) / 2))])
    t.deepEqual([...(await db.query('PRAGMA integrity_check', [], { rowMode: 'array' }))], [['ok']])
    await book.write(db, rowsPerRequest, n + rowsPerRound)
    await eventually(`a snapshot of ${kind}`, () => (snapshotsIn(options.dir)[0] ?? 0) > snapshots)
    snapshots = snapshotsIn(options.dir)[0]!
    // And now in the middle of it.
    const writing = book.write(db, rowsPerRequest, Infinity)
    await eventually('more rows', () => book.acknowledged > n + rowsPerRound)
    await member[end]()
    await db.close({ timeoutMs: 1 })
    await writing
  }
  t.log(`${book.acknowledged} rows after ${rounds} changes of hands, the newest snapshot at ${snapshots}`)
}

// A round of ours has 350 entries, which fill two segments, and a snapshot half way, so that each finds the other's.
const flags = ['--snapshot-threshold', '165', '--snapshot-trailing', '200']

for (const [kinds, end] of [
  [['C', 'ours'], 'kill'],
  [['ours', 'C'], 'stop'],
] as const)
  test(`a directory goes from ${kinds.join(' to ')} and back, with a ${end} each time, and keeps every acknowledged row`, async (t) => {
    t.timeout(120_000 + rounds * 10_000)
    await passAround(t, { kinds, end, flags, rowsPerEntry: 3 })
  })

const whereThereIsTime = cMissing === undefined && interopSeconds > 0 ? anyTest : anyTest.skip
whereThereIsTime('a directory of C is taken over without a snapshot of ours, and given back', async (t) => {
  t.timeout(120_000 + rounds * 10_000)
  // C's own settings.
  const flags = ['--snapshot-threshold', '1024', '--snapshot-trailing', '8192']
  await passAround(t, { kinds: ['C', 'ours', 'ours', 'C'], end: 'kill', flags, rowsPerEntry: 1 })
})

test('C starts beside what ours has kept of a torn write, and leaves it there', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const options = { id: 1, address: `127.0.0.1:${port!}`, dir, flags }
  const live = async (kind: Kind, sql: string): Promise<void> => {
    const member = await MemberProcess.start(kind, options)
    t.teardown(() => member.kill())
    await using db = new Client({ addresses: [options.address], database: 'app' })
    await db.exec(sql)
    await member.stop()
  }
  await live('ours', 'CREATE TABLE t (a)')
  writeFileSync(path.join(dir, 'open-1'), Buffer.concat([Buffer.of(1, 0, 0, 0, 0, 0, 0, 0), Buffer.alloc(64, 7)]))
  await live('ours', 'INSERT INTO t VALUES (1)')
  await live('C', 'INSERT INTO t VALUES (2)')
  t.true(readdirSync(dir).some((name) => name.endsWith('-open-1-from-8')))
})

for (const [what, ends] of [
  ['a segment', [defaultSegmentBytes - 4096, defaultSegmentBytes - 8]],
  ['a segment of its own', [defaultSegmentBytes - 8]],
  ['a block beyond a segment', [defaultSegmentBytes + 4096 - 8]],
] as const)
  test(`C starts after a kill when the last entry ends one word before the end of ${what}`, async (t) => {
    const root = temporaryDirectory(t)
    const [ours, dir] = [path.join(root, 'ours'), path.join(root, 'killed')]
    const options = { dir: ours, autoRecovery: false, logCacheBytesMax: 0 }
    const first = await openDataDirectory(options)
    await first.metadata.save({ term: 1, votedFor: undefined })
    await first.log.append([configurationEntry(1)])
    await first.close()
    const second = await openDataDirectory(options)
    for (const [i, end] of ends.entries())
      await second.log.append([commandEntry(2 + i, end - (ends[i - 1] ?? segmentHeaderBytes) - batchHeaderBytes(1))])
    const written = (): string[] =>
      readdirSync(ours).filter((name) => name.startsWith('open-') && readFileSync(path.join(ours, name))[0] === 1)
    await eventually('no segment is being closed', () => {
      try {
        return written().length === 1
      } catch {
        return false
      }
    })
    cpSync(ours, dir, { recursive: true })
    await second.close()
    // A spare applies nothing.
    const [port] = await freePorts(1)
    const member = await MemberProcess.start('C', { id: 3, address: `127.0.0.1:${port!}`, dir, flags })
    await member.kill()
    t.true(readdirSync(dir).some((name) => name.endsWith(`000${1 + ends.length}`)))
  })
