/** Databases with their pages on disk: whole nodes, and what waits while there is no room. The file itself: native/test_page_file.cc. */
import test, { type ExecutionContext } from 'ava'
import { execFile } from 'node:child_process'
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { mock } from 'node:test'
import { promisify } from 'node:util'
import { freePorts } from '../../lib/cli/node-process.js'
import type { Client } from '../../lib/client/client.js'
import type { Transaction } from '../../lib/client/transaction.js'
import { entryFromParts, entryTypeCode } from '../../lib/codec/log-entry.js'
import { type Database, pageBytes } from '../../lib/engine/database.js'
import { Engine } from '../../lib/engine/engine.js'
import type { PageFile } from '../../lib/engine/page-file.js'
import type { DqliteError } from '../../lib/errors.js'
import { Applier } from '../../lib/node/applier.js'
import { Node } from '../../lib/node/node.js'
import { PageKeeper } from '../../lib/node/page-keeper.js'
import { StateMachine } from '../../lib/node/state-machine.js'
import { NodeDisk } from '../../lib/storage/disk.js'
import { Room } from '../../lib/storage/room.js'
import { clientOf } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'
import { settled, startServer, until, WireClient } from '../support/wire.js'
import { pageFileOf } from '../support/page-file.js'

const onDisk = { databaseMemoryBytesMax: 0, checkpointFrames: 10 }

/** 4 MB: twice what a connection keeps in its cache. */
async function fill(client: Client): Promise<void> {
  await client.exec('CREATE TABLE t (b)')
  const rows = 'WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r LIMIT 100)'
  for (let i = 0; i < 10; i++) await client.exec(`${rows} INSERT INTO t SELECT randomblob(3500) FROM r`)
}

test('members with pages on disk have the bytes of one in memory: by entries, by a snapshot, after a restart', async (t) => {
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const dirs = addresses.map(() => temporaryDirectory(t))
  const start = async (i: number): Promise<Node> => {
    const limits = { snapshotThreshold: 4, snapshotTrailing: 4, snapshotLogBytesMax: 1 << 20, ...(i !== 1 && onDisk) }
    const node = await Node.start({ id: i + 1, address: addresses[i]!, dir: dirs[i]!, limits })
    t.teardown(() => node.close())
    return node
  }
  const nodes = await Promise.all([0, 1, 2].map(start))
  const client = clientOf(t, nodes.slice(0, 1))
  await client.add({ id: 2, address: addresses[1]!, role: 'standby' })
  await fill(client)
  const change = () => client.exec('UPDATE t SET b = randomblob(3500) WHERE rowid % 7 = 0')
  for (const { lastIndex } = nodes[0]!.status; nodes[0]!.metrics().snapshot.index < lastIndex;) await change()
  await client.add({ id: 3, address: addresses[2]!, role: 'standby' })
  await until(() => nodes[2]!.metrics().snapshotsInstalled > 0)
  await change()
  await nodes[0]!.close()
  t.is(pageFileOf(dirs[0]!), undefined)
  nodes[0] = await start(0)
  t.deepEqual(await client.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }])
  await until(() => nodes.every(({ status }) => status.lastApplied === nodes[0]!.status.lastIndex))
  const dumps = await Promise.all(addresses.map((address) => client.dump('app', { address })))
  for (const i of [0, 2]) {
    t.is(Buffer.compare(dumps[i]!.main, dumps[1]!.main), 0)
    const sizes = () => nodes[i]!.metrics().databases[0]!
    await until(() => sizes().bytes < 1e6 && sizes().diskBytes! > 3e6)
    t.like(statSync(pageFileOf(dirs[i]!)!), { nlink: 0, mode: 0o100600 })
  }
  t.is(pageFileOf(dirs[1]!), undefined)
})

test('a large transaction leaves the memory of its leader though no other follows, also beside a reader', async (t) => {
  const [port] = await freePorts(1)
  const limits = { databaseMemoryBytesMax: 0 }
  const node = await Node.start({ id: 1, address: `127.0.0.1:${port}`, dir: temporaryDirectory(t), limits })
  t.teardown(() => node.close())
  const client = clientOf(t, [node])
  await client.exec('CREATE TABLE t (b)')
  const read = async (tx: Transaction): Promise<void> => {
    await tx.query('SELECT * FROM t')
    // More than one part of a checkpoint.
    await client.exec('INSERT INTO t VALUES (zeroblob(22e6))')
    await until(() => node.metrics().databases[0]!.bytes < 4e6)
    t.deepEqual(await tx.query('SELECT * FROM t'), [])
  }
  await client.transaction(read, { mode: 'deferred' })
})

test('the writer behind a large transaction waits until that has left memory, and the WAL begins again', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  server.engine.openPageFile(temporaryDirectory(t), 0)
  const writer = await WireClient.open(server)
  await writer.exec('CREATE TABLE t (b); INSERT INTO t VALUES (zeroblob(64e6))')
  await writer.exec('INSERT INTO t VALUES (2)')
  const { livePages, pagesOnDisk, walFrames } = server.engine.find('test')!
  // What may be queued, and the last part of the checkpoint.
  t.true((livePages - pagesOnDisk) * pageBytes < 13e6, `${pagesOnDisk} of ${livePages}`)
  t.true(walFrames < 10)
})

/** Yet to be published. */
async function withLargeTransaction(engine: Engine): Promise<Database> {
  const database = engine.database('large')
  await database.connect().prepare(Buffer.from('CREATE TABLE t AS SELECT zeroblob(30e6)')).statement!.executeOnWorker()
  database.takeCaptured()
  return database
}

const countsOfThread = '/proc/thread-self/io'
const writtenByThisThread = (): number => Number(/wchar: (\d+)/.exec(readFileSync(countsOfThread, 'utf8'))![1])

// Serial: the others write, too.
;(existsSync(countsOfThread) ? test.serial : test.skip)('the loop writes no page: its disk may hang', async (t) => {
  const engine = Engine.create()
  t.teardown(() => engine.close())
  engine.openPageFile(temporaryDirectory(t), 0)
  const database = await withLargeTransaction(engine)
  const before = writtenByThisThread()
  database.publish()
  await until(() => database.livePages - database.pagesOnDisk === 1)
  t.true(writtenByThisThread() - before < 1e6)
})

function engineWithRoom(t: ExecutionContext) {
  const dir = temporaryDirectory(t)
  const engine = Engine.create()
  t.teardown(() => engine.close())
  const room = new Room({ disk: new NodeDisk(), dir, reserveBytes: 0, retryMs: 1, onWarning: () => undefined })
  t.teardown(() => room.close())
  return { dir, engine, room }
}

/** As if its disk hung with much in the queue, until `goOn`. */
function holdUp(file: PageFile) {
  const { promise, resolve } = Promise.withResolvers<void>()
  const { mock: backlog } = mock.method(file, 'backlog', () => promise)
  const goOn = (): void => {
    backlog.restore()
    resolve()
  }
  return { timesAsked: () => backlog.callCount(), goOn }
}

test('writers wait for a page file that is behind, however little their WAL has; readers do not', async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const file = server.engine.openPageFile(temporaryDirectory(t), 0)
  const [writer, reader] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE t (b)')
  const database = server.engine.find('test')!
  const before = database.walFrames
  const disk = holdUp(file)
  const written = writer.exec('INSERT INTO t VALUES (2)')
  await until(() => disk.timesAsked() > 0)
  await reader.query('SELECT count(*) FROM t')
  t.is(database.walFrames, before)
  disk.goOn()
  await written
  t.not(database.walFrames, before)
})

test('a large transaction is not queued for a page file that is behind: all writers would wait for all of it', async (t) => {
  const engine = Engine.create()
  t.teardown(() => engine.close())
  const disk = holdUp(engine.openPageFile(temporaryDirectory(t), 0))
  const database = await withLargeTransaction(engine)
  database.publish()
  await until(() => disk.timesAsked() > 0)
  await settled()
  const { walFrames } = database
  // The second time it has rested.
  for (let times = 0; times < 2; times++) await database.tidyIfAtRest(1000)
  t.deepEqual([database.pagesOnDisk, database.walFrames], [0, walFrames])
  disk.goOn()
  await until(() => database.livePages - database.pagesOnDisk === 1)
})

test('entries and snapshots wait for a page file that is behind, and so does a start', async (t) => {
  const { dir, engine, room } = engineWithRoom(t)
  const file = engine.openPageFile(dir, 0)
  const pages = new PageKeeper(file, { room, dir })
  const disk = holdUp(file)
  const ended: string[] = []
  const all = [
    pages.whenRoom().then(() => ended.push('entry')),
    ...[true, false].map(async (waits) => {
      await pages.paced(Readable.from([Buffer.alloc(1)]), { waits }).next()
      ended.push('piece')
    }),
  ]
  await settled()
  t.deepEqual([pages.isOverflowing, ended], [true, []])
  disk.goOn()
  await Promise.all(all)
  t.false(pages.isOverflowing)
})

test('a stop does not wait for the pages of a snapshot that is being installed', async (t) => {
  const { dir, engine, room } = engineWithRoom(t)
  const pages = new PageKeeper(engine.openPageFile(dir, 0), { room, dir })
  const pieces = pages.paced(Readable.from([Buffer.alloc(1), Buffer.alloc(1)]), { waits: true })
  t.false((await pieces.next()).done)
  await room.close()
  await t.throwsAsync(pieces.next(), { code: 'CLOSED' })
})

test('a page that comes back changed reaches nobody: the node fails, and a restart has everything', async (t) => {
  const [port] = await freePorts(1)
  const failures: DqliteError[] = []
  const dir = temporaryDirectory(t)
  const options = { id: 1, address: `127.0.0.1:${port}`, dir, limits: onDisk }
  const node = await Node.start({ ...options, onFailure: (error) => failures.push(error) })
  t.teardown(() => node.close())
  const client = clientOf(t, [node])
  await fill(client)
  await until(() => node.metrics().databases[0]!.bytes < 1e6)
  writeFileSync(pageFileOf(dir)!, Buffer.alloc(1e6), { flag: 'r+' })
  await t.throwsAsync(client.query('SELECT sum(length(b)) FROM t'), { message: /disk I\/O error/ })
  await t.throwsAsync(client.dump('app', { address: node.address }))
  await until(() => failures.length > 0)
  t.is(failures[0]!.code, 'DISK_FAILED')
  t.regex(failures[0]!.message, /pages in .*dqlite-test-.* not what was written.*start the node again/)
  t.is(node.status.disk, 'failed')
  await node.close()
  const again = await Node.start(options)
  t.teardown(() => again.close())
  t.deepEqual(await client.query('SELECT sum(length(b)) AS n FROM t'), [{ n: 3_500_000 }])
})

test('a limit on the size of files that the pages exceed is named, and the disk is not blamed', async (t) => {
  const [port] = await freePorts(1)
  const options = { id: 1, address: `127.0.0.1:${port}`, dir: temporaryDirectory(t), limits: onDisk }
  const program = `
    import { connect, Node } from ${JSON.stringify(import.meta.resolve('../../lib/index.js'))}
    const onFailure = ({ message }) => process.stdout.write(message, () => process.exit())
    const { address } = await Node.start({ ...${JSON.stringify(options)}, onFailure })
    const db = await connect({ addresses: [address], database: 'app' })
    await db.exec('CREATE TABLE t (b)')
    for (let i = 0; i < 40; i++) await db.exec('INSERT INTO t VALUES (zeroblob(1e6))').catch(console.error)`
  // In blocks of 512 bytes: 16 MiB, which no segment reaches.
  const command = ['-c', 'ulimit -f 32768; exec "$@"', 'sh', process.execPath, '--input-type=module', '-e', program]
  const { stdout } = await promisify(execFile)('sh', command, { timeout: 60_000 })
  t.regex(stdout, /^the file of database pages .* cannot write a page.*\(ulimit -f, LimitFSIZE\)$/)
})

test('on a full disk only so many pages stay in memory: then entries and snapshots wait, and a start is refused', async (t) => {
  const { dir, engine, room } = engineWithRoom(t)
  let hasRoom = false
  room.addPreparer(() => Promise.resolve(hasRoom))
  const pages = new PageKeeper(engine.openPageFile(dir, 0), { room, dir })
  room.declareFull('write')

  const piece = Buffer.alloc(1024 * 1024)
  async function* content(): AsyncGenerator<Uint8Array> {
    for (let i = 0; i < 70; i++) yield piece
  }
  const restore = engine.database('large').restore(70 * piece.length)
  let written = 0
  const restoring = (async () => {
    for await (const each of pages.paced(content(), { waits: true })) {
      restore.write(each)
      written++
    }
  })()
  await settled()
  t.deepEqual([written, pages.awaitsRoom], [64, true])
  await t.throwsAsync(pages.paced(content(), { waits: false }).next(), {
    code: 'DISK_FAILED',
    message: /no room .* raise databaseMemoryBytesMax/,
  })

  const source = Engine.create()
  t.teardown(() => source.close())
  source.database('app').connect().prepare(Buffer.from('CREATE TABLE t (a)')).statement!.execute()
  const applied: number[] = []
  const applier = new Applier({
    stateMachine: new StateMachine(engine, { checkpointFrames: 1 }),
    committedBytesMax: 1e6,
    readLog: () => Promise.reject(new Error('all are in memory')),
    pause: () => undefined,
    pages,
    isRunning: () => true,
    onApplied: (index) => applied.push(index),
    onFailure: (error) => t.fail(String(error)),
  })
  applier.apply([entryFromParts(1, 1, entryTypeCode('barrier'), new Uint8Array(8))])
  applier.apply([entryFromParts(2, 1, entryTypeCode('command'), source.database('app').takeCaptured()!)])
  await settled()
  t.deepEqual(applied, [1])

  hasRoom = true
  await restoring
  await until(() => applied.length === 2)
  t.false(pages.awaitsRoom)
  await until(() => engine.database('app').pagesOnDisk === 1)
  restore.abort()
})
