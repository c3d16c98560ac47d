// Whole nodes: every room, real sockets, some on a disk that fails.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import path from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { Worker } from 'node:worker_threads'
import anyTest, { type ExecutionContext } from 'ava'
import { temporaryDirectory } from '../support/temporary.js'

import { freePorts } from '../../lib/cli/node-process.js'
import { connect, type Client } from '../../lib/client/client.js'
import { bootTimeMs } from '../../lib/clock.js'
import type { DqliteError, ErrorCode } from '../../lib/errors.js'
import type { NodeOptions, NodeSeams } from '../../lib/node/node-options.js'
import { Node } from '../../lib/node/node.js'
import { FaultyDisk, type Fault } from '../../lib/simulator/faulty-disk.js'
import { recover } from '../../lib/storage/offline.js'
import { until } from '../support/wire.js'

// Some keep the loop busy for seconds, which the nodes of the others would take for slow disks and dead leaders.
const test = anyTest.serial

/** Elections within a second: the nodes are on one machine. */
const networkLatencyNs = 20_000_000

async function freeAddress(): Promise<string> {
  const [port] = await freePorts(1)
  return `127.0.0.1:${port}`
}

async function start(t: ExecutionContext, id: number, options: Partial<NodeOptions> = {}): Promise<Node> {
  const dir = options.dir ?? temporaryDirectory(t)
  const node = await Node.start({ id, address: await freeAddress(), networkLatencyNs, ...options, dir })
  t.teardown(() => node.close())
  return node
}

async function client(t: ExecutionContext, nodes: readonly Node[], database = 'app'): Promise<Client> {
  const client = await connect({ addresses: nodes.map((node) => node.address), database, timeoutMs: 20_000 })
  t.teardown(() => client.close())
  return client
}

/** Every node's copy once all have applied what the leader has. */
async function copies(t: ExecutionContext, nodes: readonly Node[]): Promise<string[]> {
  const target = Math.max(...nodes.map((node) => node.status.lastIndex))
  for (const node of nodes) while (node.status.lastApplied < target) await new Promise((r) => setTimeout(r, 5))
  return Promise.all(
    nodes.map(async (node) => {
      const one = await connect({ addresses: [node.address] })
      t.teardown(() => one.close())
      const { main } = await one.dump('app', { address: node.address })
      return Buffer.from(main).toString('base64')
    }),
  )
}

test('transactions of one turn share an entry, those of another database and what shrinks have their own', async (t) => {
  const dir = temporaryDirectory(t)
  const node = await start(t, 1, { dir })
  const one = await client(t, [node])
  const inserts = (count: number): string => 'INSERT INTO a VALUES (zeroblob(500));'.repeat(count)
  const entriesOf = async (sql: string): Promise<number> => {
    const before = node.status.lastIndex
    await one.exec(sql)
    return node.status.lastIndex - before
  }
  t.is(await entriesOf('CREATE TABLE a (x)'), 1)
  // A pause between two statements ends the turn: a few tries.
  let [tries, entries] = [0, 0]
  while (entries !== 1 && tries < 20) {
    tries++
    entries = await entriesOf(inserts(3))
  }
  t.is(entries, 1)
  t.is((await one.query('SELECT count(*) AS n FROM a'))[0]!.n, 3 * tries)
  // 1 MiB of pages, counted as they were written, begins a new one.
  t.true((await entriesOf(inserts(400))) > 1)
  t.is(await entriesOf('DELETE FROM a; VACUUM; CREATE TABLE b (x)'), 3)
  const other = await client(t, [node], 'other')
  t.is(await other.exec('CREATE TABLE c (x)').then(() => entriesOf('DROP TABLE b')), 1)
  await node.close()
  const again = await start(t, 1, { dir, address: node.address })
  const reader = await client(t, [again])
  t.deepEqual(await reader.query("SELECT name FROM sqlite_schema WHERE type = 'table'"), [{ name: 'a' }])
})

test('a member that starts again with shorter timing sits out what it has promised before, one with longer does not', async (t) => {
  const dir = temporaryDirectory(t)
  const promised = (): number => parseInt(readFileSync(path.join(dir, 'vote-silence'), 'utf8'))
  const warnings: string[] = []
  const run = async (latencyMs: number): Promise<number> => {
    const node = await start(t, 1, {
      dir,
      networkLatencyNs: latencyMs * 1_000_000,
      onWarning: (text) => warnings.push(text),
    })
    await node.close()
    return promised()
  }
  const slow = await run(20)
  const quick = await run(10)
  t.true(quick < slow)
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, new RegExp(`longer timing before: it takes part in ${slow} ms`))
  t.is(await run(20), slow)
  t.is(warnings.length, 1)
})

test('a node runs in a worker thread, which may be ended at any time, and loses nothing', async (t) => {
  const dir = temporaryDirectory(t)
  const address = await freeAddress()
  const source = `
    import { parentPort } from 'node:worker_threads'
    import { connect } from '${new URL('../../lib/client/client.js', import.meta.url).href}'
    import { Node } from '${new URL('../../lib/node/node.js', import.meta.url).href}'
    await Node.start({ id: 1, address: '${address}', networkLatencyNs: ${networkLatencyNs}, dir: ${JSON.stringify(dir)} })
    const db = await connect({ addresses: ['${address}'], database: 'app' })
    await db.exec('CREATE TABLE a (x)')
    for (let i = 1; ; i++) {
      await db.exec('INSERT INTO a VALUES (?)', [i])
      parentPort.postMessage(i)
    }`
  const worker = new Worker(new URL('data:text/javascript,' + encodeURIComponent(source)))
  let acknowledged = 0
  await new Promise<void>((resolve, reject) => {
    worker.on('error', reject)
    worker.on('message', (i: number) => {
      acknowledged = i
      if (i === 20) resolve()
    })
  })
  await worker.terminate()
  const db = await client(t, [await start(t, 1, { dir, address })])
  const [found] = await db.query('SELECT count(*) AS n, max(x) AS last FROM a')
  t.true(Number(found!.n) >= acknowledged)
  t.is(found!.n, found!.last)
})

test('a snapshot is due when the log has reached its limit, however large the last one was', async (t) => {
  const dir = temporaryDirectory(t)
  const limits = { snapshotThreshold: 8, snapshotTrailing: 8, snapshotLogBytesMax: 1024 * 1024 }
  const db = await client(t, [await start(t, 1, { dir, limits })])
  const newest = (): number =>
    Math.max(0, ...readdirSync(dir).map((name) => Number(/^snapshot-\d+-(\d+)-\d+\.meta$/.exec(name)?.[1] ?? 0)))
  await db.exec('CREATE TABLE a (x)')
  await db.exec('INSERT INTO a VALUES (zeroblob(3000000))')
  for (let i = 0; i < 8; i++) await db.exec('INSERT INTO a VALUES (1)')
  await until(() => newest() > 0)
  const first = newest()
  // A third of the database: far less than the several times that a snapshot otherwise waits for.
  for (let i = 0; i < 10; i++) await db.exec('INSERT INTO a VALUES (zeroblob(150000))')
  await until(() => newest() > first)
  t.pass()
})

test('few large entries are as good a reason for a snapshot as many small ones, and what two snapshots need stays', async (t) => {
  const dir = temporaryDirectory(t)
  const address = await freeAddress()
  const limits = { snapshotLogBytesMax: 1024 * 1024 }
  const node = await start(t, 1, { dir, address, limits })
  const db = await client(t, [node])
  await db.exec('CREATE TABLE a (x)')
  await db.exec('CREATE TABLE done (n)')
  // A closed segment holds two or three of them. One that is written looks whether a snapshot is due.
  const closed = (): string[] => readdirSync(dir).filter((name) => /^\d{16}-\d{16}$/.test(name))
  const isCut = (): boolean => closed().length > 0 && !closed()[0]!.startsWith('0000000000000001-')
  let written = 0
  while (!isCut() && written < 200) {
    await db.exec('INSERT INTO a VALUES (zeroblob(3000000))')
    await db.exec('DELETE FROM a')
    await db.exec('INSERT INTO done VALUES (1)')
    written++
  }
  t.true(written < 200)
  await db.close()
  await node.close()

  const indexOf = (name: string): number => Number(name.split('-')[2])
  const snapshots = readdirSync(dir).filter((name) => /^snapshot-\d+-\d+-\d+$/.test(name))
  t.is(snapshots.length, 2)
  const newest = path.join(dir, snapshots.sort((one, other) => indexOf(one) - indexOf(other)).at(-1)!)
  const bytes = readFileSync(newest)
  bytes[bytes.length >> 1]! ^= 1
  writeFileSync(newest, bytes)
  const again = await client(t, [await start(t, 1, { dir, address, limits })])
  t.deepEqual(await again.query('SELECT count(*) AS n FROM done'), [{ n: written }])
})

test('a node that is restarted has what was acknowledged, from its log alone and from its snapshots', async (t) => {
  for (const limits of [{}, { snapshotThreshold: 8, snapshotTrailing: 8, checkpointFrames: 5 }]) {
    const dir = temporaryDirectory(t)
    const address = await freeAddress()
    const node = await start(t, 1, { dir, address, limits })
    const db = await client(t, [node])
    await db.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)')
    for (let i = 0; i < 50; i++) await db.exec('INSERT INTO t (b) VALUES (randomblob(3000))')
    const before = await db.query('SELECT a, hex(b) AS b FROM t')
    await db.close()
    await node.close()
    const again = await start(t, 1, { dir, address, limits })
    t.deepEqual(await (await client(t, [again])).query('SELECT a, hex(b) AS b FROM t'), before)
    await again.close()
  }
})

test('what a start has read of the log does not stay in memory when nobody needs it any more', async (t) => {
  const own = { dir: temporaryDirectory(t), address: await freeAddress() }
  const first = await start(t, 1, own)
  // A smaller file would be read into Node's pool, which others keep.
  await (await client(t, [first])).exec(`CREATE TABLE t AS SELECT zeroblob(${Buffer.poolSize})`)
  await first.close()

  let segment: WeakRef<object> | undefined
  const onOpened: NodeSeams['onOpened'] = ({ directory }) => {
    segment = new WeakRef(directory.restored.entries.find((entry) => entry.type === 'command')!.data!.buffer)
  }
  const node = await start(t, 1, { ...own, seams: { onOpened } })
  await (await client(t, [node])).exec('DELETE FROM t')
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
  t.true(segment!.deref() === undefined)
})

test('a member that joins late is brought up by a snapshot, and reads old entries come from disk', async (t) => {
  // Nothing stays in memory, and the snapshot has replaced the beginning of the log.
  const limits = { snapshotThreshold: 16, snapshotTrailing: 16, logCacheBytesMax: 0, appendBytesMax: 20_000 }
  const nodes = [await start(t, 1, { limits })]
  const db = await client(t, nodes)
  await db.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)')
  const write = async (count: number): Promise<void> => {
    await Promise.all(Array.from({ length: count }, () => db.exec('INSERT INTO t (b) VALUES (randomblob(2000))')))
  }
  await write(100)
  for (const id of [2, 3]) {
    const node = await start(t, id, { limits })
    nodes.push(node)
    await Promise.all([db.add({ id: BigInt(id), address: node.address }), write(100)])
  }
  const all = await copies(t, nodes)
  t.is(new Set(all).size, 1)
  t.deepEqual(await db.query('SELECT count(*) AS n FROM t'), [{ n: 300 }])
})

test('writers go on through a leadership transfer, and no acknowledged row is lost', async (t) => {
  const nodes = [await start(t, 1), await start(t, 2), await start(t, 3)]
  const db = await client(t, nodes)
  for (const { id, address } of nodes.slice(1)) await db.add({ id, address })
  await db.exec('CREATE TABLE t (a INTEGER PRIMARY KEY)')
  const acknowledged: number[] = []
  const unknown: number[] = []
  let next = 0
  let isDone = false
  const writers = Array.from({ length: 8 }, async () => {
    while (!isDone) {
      const a = next++
      try {
        await db.exec('INSERT INTO t VALUES (?)', [a])
        acknowledged.push(a)
      } catch (error) {
        if ((error as DqliteError).outcome === 'unknown') unknown.push(a)
        else if (!(error as DqliteError).retryable) throw error
      }
    }
  })
  for (const to of [2n, 3n, 1n]) {
    const before = acknowledged.length
    while (acknowledged.length < before + 200) await new Promise((r) => setTimeout(r, 1))
    await db.transfer(to)
  }
  isDone = true
  await Promise.all(writers)
  const rows = new Set((await db.query<{ a: number }>('SELECT a FROM t')).map(({ a }) => a))
  t.deepEqual(
    acknowledged.filter((a) => !rows.has(a)),
    [],
    'acknowledged and lost',
  )
  const known = new Set([...acknowledged, ...unknown])
  t.deepEqual(
    [...rows].filter((a) => !known.has(a)),
    [],
    'there, although refused',
  )
  t.is(new Set(await copies(t, nodes)).size, 1)
})

test('a node that cannot read its files says which, and what to do; then it starts', async (t) => {
  let isBroken = false
  const disk = new FaultyDisk({
    seed: 1,
    fault: ({ kind, path }) => (isBroken && kind === 'read' && path.includes('metadata') ? 'EIO' : undefined),
  })
  await (await start(t, 1, { disk, dir: '/memory' })).close()
  isBroken = true
  await t.throwsAsync(start(t, 1, { disk, dir: '/memory' }), {
    code: 'DISK_FAILED',
    message: /metadata.*EIO.*Look at the disk of \/memory .* start the node again/,
  })
  isBroken = false
  await t.notThrowsAsync(start(t, 1, { disk, dir: '/memory' }))
})

test('a leader whose disk fails stops acknowledging, says so and steps down; the others go on', async (t) => {
  const faults: { now: Fault | undefined } = { now: undefined }
  const disk = new FaultyDisk({ seed: 1, fault: ({ kind }) => (kind === 'append' ? faults.now : undefined) })
  const failures: DqliteError[] = []
  const nodes = [
    await start(t, 1, { disk, dir: '/memory', onFailure: (error) => failures.push(error) }),
    await start(t, 2),
    await start(t, 3),
  ]
  const db = await client(t, nodes)
  for (const { id, address } of nodes.slice(1)) await db.add({ id, address })
  await db.exec('CREATE TABLE t (a)')
  await db.exec('INSERT INTO t VALUES (1)')
  t.is(nodes[0]!.status.state, 'leader')
  faults.now = 'EIO'
  // The followers' disks are a majority: the row may be acknowledged or not, but it must not be lost if it is.
  const outcome = await db.exec('INSERT INTO t VALUES (2)').then(
    () => 'acknowledged',
    (error: DqliteError) => error.outcome,
  )
  await db.exec('INSERT INTO t VALUES (3)', [], { idempotent: true })
  const rows = (await db.query<{ a: number }>('SELECT DISTINCT a FROM t ORDER BY a')).map(({ a }) => a)
  t.true(rows.includes(1) && rows.includes(3))
  if (outcome === 'acknowledged') t.true(rows.includes(2))
  t.is(failures.length, 1)
  t.is(failures[0]!.code, 'DISK_FAILED')
  t.is(nodes[0]!.status.leader, undefined)
  t.not(nodes[0]!.status.state, 'leader')
})

test('a client that added the members finds the next leader, although it was told of one address only', async (t) => {
  const nodes = [await start(t, 1), await start(t, 2), await start(t, 3)]
  const db = await client(t, [nodes[0]!])
  await db.exec('CREATE TABLE t (a)')
  for (const { id, address } of nodes.slice(1)) await db.add({ id, address })
  await nodes[0]!.close()
  await db.exec('INSERT INTO t VALUES (1)', [], { idempotent: true })
  t.deepEqual(await db.query('SELECT DISTINCT a FROM t'), [{ a: 1 }])
})

test('a transaction that is larger than an entry may be is rolled back, with an error that says so', async (t) => {
  const node = await start(t, 1, { limits: { transactionBytesMax: 1 << 20 } })
  const db = await client(t, [node])
  await db.exec('CREATE TABLE t (a)')
  const error = await t.throwsAsync<DqliteError>(
    db.exec(
      'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 2000) INSERT INTO t SELECT randomblob(1000) FROM c',
    ),
  )
  t.is(error.code, 'TOO_BIG')
  t.regex(error.message, /transaction/)
  await db.exec('INSERT INTO t VALUES (1)')
  t.deepEqual(await db.query('SELECT count(*) AS n FROM t'), [{ n: 1 }])
})

test('several databases commit side by side, and each member has them all', async (t) => {
  const nodes = [await start(t, 1), await start(t, 2), await start(t, 3)]
  const first = await client(t, nodes)
  for (const { id, address } of nodes.slice(1)) await first.add({ id, address })
  const clients = await Promise.all(['app', 'b', 'c'].map((name) => client(t, nodes, name)))
  await Promise.all(
    clients.map(async (db, at) => {
      await db.exec('CREATE TABLE t (a)')
      await Promise.all(Array.from({ length: 50 }, (_, i) => db.exec('INSERT INTO t VALUES (?)', [i * 10 + at])))
    }),
  )
  for (const [at, db] of clients.entries())
    t.deepEqual(await db.query('SELECT count(*) AS n, min(a) AS low FROM t'), [{ n: 50, low: at }])
  t.is(new Set(await copies(t, nodes)).size, 1)
})

test('what cannot be is refused by name before anything is written or listened to', async (t) => {
  const dir = temporaryDirectory(t)
  const good = { id: 1, address: '127.0.0.1:0', dir }
  const refused = async (options: Partial<NodeOptions>, code: ErrorCode, text: RegExp): Promise<void> => {
    const error = await t.throwsAsync<DqliteError>(Node.start({ ...good, ...options }))
    t.is(error.code, code)
    t.regex(error.message, text)
  }
  await refused({ id: 0 }, 'BAD_OPTION', /id/)
  await refused({ id: 2 ** 53 }, 'BAD_OPTION', /id/)
  await refused({ id: 1n << 64n }, 'BAD_OPTION', /id/)
  await refused({ address: '' }, 'BAD_OPTION', /address/)
  await refused({ bind: 'no port:x' }, 'BAD_OPTION', /no port:x/)
  for (const bind of [21407, true]) await refused({ bind: bind as never }, 'BAD_OPTION', /option bind is (21407|true);/)
  await refused({ autoRecovery: 'no' as never }, 'BAD_OPTION', /option autoRecovery is "no"; it must be true or false/)
  await refused({ functions: new Map([['f', () => 1]]) as never }, 'BAD_OPTION', /option functions/)
  for (const name of ['onWarning', 'onFailure', 'onEvent'])
    await refused({ [name]: console }, 'BAD_OPTION', new RegExp(`option ${name} must be a function`))
  await refused({ networkLatencyNs: 5 }, 'BAD_OPTION', /networkLatencyNs/)
  // As a program in JavaScript may say it, or one that spreads an object.
  const unknown = (options: object, text: RegExp): Promise<void> => refused(options, 'BAD_OPTION', text)
  await unknown({ readConsistancy: 'local' }, /no option readConsistancy; did you mean readConsistency\?/)
  await unknown({ nonsense: 1 }, /a node has no option nonsense; there are id, address, (?!.*seams)/)
  await unknown({ busyTimeoutMs: 1 }, /busyTimeoutMs of a node belongs into limits/)
  await unknown({ limits: { busyTimeout: 1 } }, /limits has no option busyTimeout; did you mean busyTimeoutMs\?/)
  await refused({ limits: { busyTimeoutMs: -1 } }, 'BAD_OPTION', /busyTimeoutMs/)
  await refused({ limits: { snapshotThreshold: 100, snapshotTrailing: 50 } }, 'BAD_OPTION', /snapshotTrailing/)
  await refused({ limits: { checkpointFrames: 2000, walFramesMax: 1000 } }, 'BAD_OPTION', /walFramesMax is 1000/)
  await writeFile(path.join(dir, 'file'), '')
  await refused({ dir: path.join(dir, 'file', 'below') }, 'DISK_FAILED', /file.below/)

  const node = await start(t, 1, { dir })
  await refused({ address: node.address }, 'ADDRESS_IN_USE', new RegExp(node.address))
  await refused({}, 'DIRECTORY_LOCKED', new RegExp(dir))
  await node.close()

  const foreign = path.join(dir, 'newer')
  await mkdir(foreign)
  const newer = Buffer.alloc(32)
  newer.writeBigUInt64LE(2n, 0)
  newer.writeBigUInt64LE(1n, 8)
  await writeFile(path.join(foreign, 'metadata1'), newer)
  await refused({ dir: foreign }, 'DIRECTORY_FOREIGN', /metadata1/)
})

test('reads are permitted to leave by themselves while the lease lasts, and to nobody who hands over or does not lead', async (t) => {
  const permitted = new Map<number, number[]>()
  const startPermitting = (id: number, options: Partial<NodeOptions> = {}): Promise<Node> => {
    const told: number[] = []
    permitted.set(id, told)
    const onOpened: NonNullable<NodeOptions['seams']>['onOpened'] = ({ engine }) => {
      const permitReads = engine.permitReads.bind(engine)
      engine.permitReads = (untilMs) => {
        told.push(untilMs)
        permitReads(untilMs)
      }
    }
    return start(t, id, { ...options, seams: { onOpened } })
  }
  const last = (id: number): number => permitted.get(id)!.at(-1) ?? -Infinity
  const nodes = [await startPermitting(1), await startPermitting(2), await startPermitting(3)]
  const one = await client(t, nodes)
  // Alone, nobody else can lead.
  await until(() => last(1) === Infinity)
  for (const { id, address } of nodes.slice(1)) await one.add({ id, address })
  await until(() => last(1) !== Infinity && last(1) > bootTimeMs())
  t.deepEqual([last(2), last(3)], [-Infinity, -Infinity])
  await one.transfer(2n)
  t.is(last(1), -Infinity)
  await until(() => last(2) > bootTimeMs())
  await nodes[1]!.close()
  t.is(last(2), -Infinity)

  const strict = await startPermitting(4, { readConsistency: 'readIndex', id: 1 })
  const careless = await startPermitting(5, { readConsistency: 'local', id: 1 })
  await until(() => strict.status.state === 'leader' && careless.status.state === 'leader' && last(5) === Infinity)
  // The only voter of its cluster: there is nobody to ask.
  await until(() => last(4) === Infinity)
})

test('a name that is only opened, or deleted, is gone with its last connection, also when leadership ends that', async (t) => {
  const [one, two] = [await start(t, 1), await start(t, 2)]
  const names = (): string[] => one.metrics().databases.map(({ name }) => name)
  const db = await client(t, [one])
  await db.exec('PRAGMA user_version = 1')
  await db.add({ id: 2, address: two.address })
  await (await client(t, [one], 'closed')).close()
  await until(() => !names().includes('closed'))
  await client(t, [one], 'open')
  const deleted = await client(t, [one], 'deleted')
  await deleted.exec('CREATE TABLE t (x)')
  await deleted.transaction((tx) => tx.exec('PRAGMA delete_database'))
  t.deepEqual(names(), ['app', 'open', 'deleted'])
  await db.transfer(2)
  await until(() => names().length === 1)
  t.deepEqual(names(), ['app'])
})

test('a standby tells that it knows no leader any more', async (t) => {
  const leaders: (bigint | undefined)[] = []
  const one = await start(t, 1)
  const standby = await start(t, 2, {
    onEvent: (event) => event.type === 'leader' && leaders.push(event.leader?.id),
  })
  await (await client(t, [one])).add({ id: 2, address: standby.address, role: 'standby' })
  await until(() => leaders.length > 0)
  await one.close()
  await until(() => leaders.at(-1) === undefined)
  t.deepEqual(leaders.slice(-2), [1n, undefined])
})

test('a name that is only opened, or deleted, is in no snapshot', async (t) => {
  const options = { dir: temporaryDirectory(t), address: await freeAddress(), limits: { snapshotThreshold: 4 } }
  let hasSnapshot = false
  const node = await start(t, 1, { ...options, onEvent: ({ type }) => (hasSnapshot ||= type === 'snapshot') })
  await client(t, [node], 'open')
  await (await client(t, [node], 'deleted')).transaction((tx) => tx.exec('PRAGMA delete_database'))
  const db = await client(t, [node])
  for (let i = 1; i <= 20; i++) await db.exec(`PRAGMA user_version = ${i}`)
  await until(() => hasSnapshot)
  await node.close()
  const { databases } = (await start(t, 1, options)).metrics()
  t.deepEqual(
    databases.map(({ name }) => name),
    ['app'],
  )
})

test('a leader of hundreds of members gives up no connection for the sake of another', async (t) => {
  const dir = temporaryDirectory(t)
  const founder = await start(t, 1, { dir })
  const { address } = founder
  await founder.close()
  const standbys = Array.from({ length: 270 }, (_, i) => ({
    id: 2 + i,
    address: `@${i.toString(36)}`,
    role: 'standby' as const,
  }))
  await recover(dir, [{ id: 1, address, role: 'voter' }, ...standbys])
  const signals: AbortSignal[] = []
  await start(t, 1, {
    dir,
    address,
    limits: { connectTimeoutMs: 600_000 },
    dial: (_, { signal }) => new Promise(() => void signals.push(signal!)),
  })
  await until(() => signals.length >= standbys.length)
  t.is(signals.filter(({ aborted }) => aborted).length, 0)
})
