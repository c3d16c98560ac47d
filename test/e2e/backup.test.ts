/** `dqlite backup`, `restore` and `cluster` as operators meet them, on a cluster of processes. */
import test from 'ava'
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, readFileSync, readdirSync, rmSync, symlinkSync, utimesSync, watch, writeFileSync } from 'node:fs'
import path from 'node:path'
import { text } from 'node:stream/consumers'
import type { ExecutionContext } from 'ava'
import { backup } from '../../lib/cli/backup.js'
import { BackupSeries } from '../../lib/cli/backup-series.js'
import { type Standing, whyOutdated } from '../../lib/cli/backup-source.js'
import { cliPath, freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { restoreFile } from '../../lib/cli/restore.js'
import { connect } from '../../lib/index.js'
import { SqliteFile } from '../../lib/cli/sqlite-file.js'
import type { SqlValue } from '../../lib/codec/tuple.js'
import { startOwnCluster } from '../support/cluster.js'
import { dqlite } from '../support/command.js'
import { FakeServer } from '../support/fake-server.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { eventually } from '../support/members.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'

fewAtOnce()

async function oneLine(t: ExecutionContext, words: RegExp, ...args: string[]): Promise<void> {
  const { status, stdout, stderr } = await dqlite(...args)
  t.is(status, 1, `${args.join(' ')}: ${stderr}`)
  t.is(stdout, '')
  t.regex(stderr, words)
  t.is(stderr.trimEnd().split('\n').length, 1, stderr)
}

test('a name with a line break is escaped beside its checksum, as by sha256sum, and restore reads that', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const [address] = cluster.addresses as [string]
  await using db = await connect({ addresses: [address], database: 'app' })
  await db.exec('CREATE TABLE t (a)')
  const file = path.join(temporaryDirectory(t), 'a\nb\\c\r')
  t.is((await dqlite('backup', '-s', address, 'app', file)).status, 0)
  const sha256 = createHash('sha256').update(readFileSync(file)).digest('hex')
  t.is(readFileSync(`${file}.sha256`, 'utf8'), `\\${sha256}  a\\nb\\\\c\\r\n`)
  await t.notThrowsAsync(restoreFile(file, 'copy', { addresses: address }, new AbortController().signal))
})

test('a member that has become a spare gives its old copy with a warning, and not to a series', async (t) => {
  const dir = temporaryDirectory(t)
  const cluster = await startOwnCluster(2)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  await db.exec('CREATE TABLE t (a)')
  const leader = await db.leader()
  const { id, address } = (await db.members()).find((member) => member.id !== leader.id)!
  const command = ['backup', '-s', address, '--from', address, 'app']
  t.like(await dqlite(...command, '--keep', '1', dir), { status: 0, stderr: '' })
  const kept = readdirSync(dir)
  await db.assign(id, 'spare')
  await eventually('the spare to forget its leader', async () => (await db.metrics({ address }))!.leader === undefined)
  const [single] = await Promise.all([
    dqlite(...command, path.join(temporaryDirectory(t), 'old.db')),
    oneLine(t, /no backup was written: .* hears no leader/, ...command, '--keep', '1', dir),
  ])
  t.is(single.status, 0)
  t.regex(single.stderr, /warning: .* may be of any age/)
  t.deepEqual(readdirSync(dir), kept)
})

test('a source is waited for until it has applied what it had at first; a full or stuck follower is outdated', async (t) => {
  const leader = { id: '1', address: 'a:1' }
  const log = { lastIndex: 9, lastApplied: 9, isCatchingUp: false }
  const well: Standing = { state: 'follower', leader, disk: 'good', ...log }
  const why = (patienceMs: number, ...answers: Partial<Standing>[]) =>
    whyOutdated(async () => ({ ...well, ...(answers.shift() ?? t.fail('asked once more')) }), patienceMs)
  t.is(await why(Infinity, { leader: undefined }, { lastApplied: 3 }, { lastIndex: 20 }), undefined)
  t.is(await why(0, { lastApplied: 3 }), 'has applied only 3 of its 9 entries')
  t.is(await why(0, { disk: 'full' }), 'has a full disk')
  t.is(await why(0, { disk: 'full', state: 'leader' }), undefined)
  t.regex((await why(0, { isCatchingUp: true }))!, /^has lost entries/)
  t.regex((await why(0, { conflictIndex: 5 }))!, /entry, 5, that a leader has contradicted/)
  t.is(await whyOutdated(async () => undefined, 0), undefined)
})

test('a backup beside writes is one instant, a plain file with its checksum, and comes back exactly', async (t) => {
  const dir = temporaryDirectory(t)
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const [address] = cluster.addresses as [string]
  const servers = ['-s', address]
  await using db = await connect({ addresses: [address], database: 'app' })
  await db.exec(`
    CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT, flag BOOLEAN, at DATETIME);
    CREATE TABLE a_child (parent REFERENCES parent (id), x, twice AS (x || x));
    CREATE TABLE plain (v);
    CREATE TABLE keyed (k TEXT PRIMARY KEY, v) WITHOUT ROWID;
    CREATE TABLE pair (a INTEGER, b INTEGER);
    CREATE TABLE log (n);
    CREATE VIEW both_of AS SELECT * FROM parent JOIN a_child ON parent = parent.id;
    CREATE INDEX by_x ON a_child (x);
    INSERT INTO parent VALUES (5, 7, '2020-01-01 00:00:00'), (9, 'no', 12);
    INSERT INTO a_child VALUES (5, 'text'), (9, x'00ff'), (NULL, 1.5), (5, 9223372036854775807), (9, '');
    INSERT INTO plain (rowid, v) VALUES (10, CAST(x'610062' AS TEXT)), (20, CAST(x'ff' AS TEXT)), (-3, -0.0), (4, 9e999), (7, x'');
    INSERT INTO keyed VALUES ('b', 1), ('a', NULL);
    CREATE TRIGGER logs AFTER INSERT ON keyed BEGIN INSERT INTO log VALUES (1); END;
    PRAGMA user_version = 42`)
  // Both halves of a pair are written in one transaction, all the time.
  let isOver = false
  const writing = (async () => {
    for (let n = 0; !isOver; n++) await db.exec('INSERT INTO pair VALUES (?, ?)', [n, n])
  })()
  const file = path.join(dir, 'app.db')
  const saved = await dqlite('backup', ...servers, '--json', 'app', file)
  isOver = true
  await writing
  t.is(saved.status, 0, saved.stderr)
  t.is(saved.stderr, '')
  const sha256 = createHash('sha256').update(readFileSync(file)).digest('hex')
  t.like(JSON.parse(saved.stdout), { database: 'app', file, sha256, from: address })
  t.is(readFileSync(`${file}.sha256`, 'utf8'), `${sha256}  app.db\n`)
  t.deepEqual(readdirSync(dir).sort(), ['app.db', 'app.db.sha256'])

  const content = async (database: string): Promise<SqlValue[][][]> => {
    const bytes = readFileSync(database)
    const opened = await SqliteFile.open(database, bytes.length, [bytes])
    const all = async (sql: string): Promise<SqlValue[][]> => {
      const list: SqlValue[][] = []
      for await (const row of opened.rows(sql)) list.push(row)
      return list
    }
    try {
      t.is(await opened.problem(), undefined)
      t.deepEqual(await all('SELECT count(*) FROM pair WHERE a IS NOT b'), [[0n]])
      const found = [
        await all('SELECT type, name, tbl_name, sql FROM sqlite_master ORDER BY name'),
        await all('PRAGMA user_version'),
      ]
      for (const name of ['parent', 'a_child', 'plain', 'keyed', 'pair', 'log', 'sqlite_sequence']) {
        const columns = await all(`SELECT name FROM pragma_table_xinfo('${name}')`)
        const shown = columns.map(([column]) => `typeof(${String(column)}), hex(CAST(${String(column)} AS BLOB))`)
        found.push(await all(`SELECT ${name === 'keyed' ? '' : 'rowid, '}${shown.join(', ')} FROM ${name}`))
      }
      return found
    } finally {
      await opened.close()
    }
  }
  t.is((await dqlite('restore', ...servers, file, 'copy')).stderr, '')
  const again = path.join(dir, 'copy.db')
  t.is((await dqlite('backup', ...servers, 'copy', again)).stderr, '')
  t.deepEqual(await content(again), await content(file))
  t.deepEqual((await content(again))[1], [[42n]])

  await oneLine(t, /database copy is not empty/, 'restore', ...servers, file, 'copy')
  await oneLine(t, /app\.db exists; --force/, 'backup', ...servers, 'app', file)
  t.is((await dqlite('backup', ...servers, '--force', 'app', file)).status, 0)
  const link = path.join(dir, 'link.db')
  symlinkSync(file, link)
  await oneLine(t, /cannot go to standard output/, 'backup', ...servers, 'app', '-')
  await oneLine(t, /link\.db is no plain file/, 'backup', ...servers, '--force', 'app', link)
  await oneLine(t, /nothing/, 'backup', ...servers, 'nothing', path.join(dir, 'nothing.db'))
  // Before anything is asked for.
  await oneLine(t, /cannot write .*ENOENT/, 'backup', ...servers, 'nothing', path.join(dir, 'no', 'where.db'))
  await oneLine(t, /is not what it was/, 'restore', ...servers, '--sha256', '0'.repeat(64), file, 'other')
  writeFileSync(`${again}.sha256`, `${'1'.repeat(64)}  copy.db\n`)
  await oneLine(t, /is not what it was/, 'restore', ...servers, again, 'other')
  writeFileSync(path.join(dir, 'text'), 'x'.repeat(8192))
  await oneLine(t, /text is no SQLite database/, 'restore', ...servers, path.join(dir, 'text'), 'other')
  const damaged = readFileSync(file)
  damaged.fill(0xaa, 4096, 8192)
  writeFileSync(path.join(dir, 'damaged'), damaged)
  await oneLine(t, /damaged/, 'restore', ...servers, path.join(dir, 'damaged'), 'other')
  const [port] = await freePorts(1)
  const dead = ['-s', `127.0.0.1:${port}`, '--timeout', '300']
  await oneLine(t, /no leader found/, 'backup', ...dead, 'app', path.join(dir, 'dead.db'))
  await oneLine(t, /no leader found/, 'restore', ...dead, file, 'app')
  const fromDead = [...servers, '--timeout', '300', '--from', `127.0.0.1:${port}`]
  await oneLine(t, /nobody listens there/, 'backup', ...fromDead, 'app', path.join(dir, 'dead.db'))
  t.false(existsSync(path.join(dir, 'dead.db')))
  t.false(existsSync(path.join(dir, 'nothing.db')))
})

for (const [signal, word, status] of [
  ['SIGINT', 'Ctrl-C', 130],
  ['SIGTERM', 'SIGTERM', 143],
] as const)
  test(`${word} ends a backup that is being written, and nothing of it stays`, async (t) => {
    const dir = temporaryDirectory(t)
    const cluster = await startOwnCluster(1)
    t.teardown(() => cluster.stop())
    const [address] = cluster.addresses as [string]
    await using db = await connect({ addresses: [address], database: 'app' })
    await db.exec('CREATE TABLE large AS SELECT zeroblob(50000000)')
    const child = spawn(process.execPath, [cliPath, 'backup', '-s', address, 'app', path.join(dir, 'app.db')])
    const said = text(child.stderr)
    const ended = once(child, 'close')
    const watcher = watch(dir)
    await once(watcher, 'change')
    watcher.close()
    child.kill(signal)
    t.deepEqual(await ended, [status, null])
    t.is(await said, `dqlite: no backup was written: ${word}\n`)
    t.deepEqual(readdirSync(dir), [])
  })

test('a database that is too large for one transaction comes in parts, and still as a whole', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const servers = ['-s', address]
  const node = await NodeProcess.start({
    id: 1n,
    address,
    dir: path.join(dir, 'node'),
    flags: ['--set', 'transactionBytesMax=1000000'],
  })
  t.teardown(() => node.kill('SIGKILL'))
  const db = (database: string) => connect({ addresses: [address], database })
  await using app = await db('app')
  await app.exec(`
    CREATE TABLE "a ""parent""" (id INTEGER PRIMARY KEY AUTOINCREMENT, b BLOB);
    CREATE TABLE [child] (parent INTEGER NOT NULL REFERENCES "a ""parent""" (id), v UNIQUE);
    CREATE UNIQUE INDEX "by v" ON child(v DESC) WHERE v > 0;
    CREATE VIEW sizes AS SELECT sum(length(b)) AS bytes FROM "a ""parent""";
    CREATE TRIGGER grows AFTER INSERT ON child BEGIN UPDATE child SET v = -v WHERE v < 0; END`)
  for (let i = 1; i <= 30; i++) {
    await app.exec('INSERT INTO "a ""parent""" VALUES (?, randomblob(100000))', [i])
    await app.exec('INSERT INTO child VALUES (?, ?)', [i, i])
  }
  const file = path.join(dir, 'app.db')
  t.is((await dqlite('backup', ...servers, 'app', file)).stderr, '')
  // Somebody was killed while he did the same.
  await using copy = await db('copy')
  await copy.exec('CREATE TABLE dqlite_restore_1_09af3c7e (x); CREATE TABLE dqlite_restore_17_09af3c7e (x)')
  const restored = await dqlite('restore', ...servers, file, 'copy')
  t.deepEqual([restored.stderr, restored.status], ['', 0])
  const all = async (one: Awaited<ReturnType<typeof db>>): Promise<unknown[]> => [
    ...(await one.query('SELECT type, name, tbl_name FROM sqlite_master ORDER BY name')),
    ...(await one.query('SELECT * FROM sizes, sqlite_sequence')),
    ...(await one.query('SELECT id, hex(b) FROM "a ""parent""" JOIN child ON parent = id ORDER BY v')),
  ]
  t.deepEqual(await all(copy), await all(app))
  await t.throwsAsync(copy.exec('INSERT INTO child VALUES (31, 31)'), { message: /FOREIGN KEY/ })
  await t.throwsAsync(copy.exec('INSERT INTO child VALUES (30, 30)'), { message: /UNIQUE/ })

  // What needs more than the limit by itself cannot come in parts: nothing of it is left.
  await node.kill('SIGTERM')
  const again = await NodeProcess.start({ ...node.options, flags: ['--set', 'transactionBytesMax=70000'] })
  t.teardown(() => again.kill('SIGKILL'))
  await oneLine(t, /start them with a larger transactionBytesMax/, 'restore', ...servers, file, 'other')
  await using other = await db('other')
  t.deepEqual([...(await other.query("SELECT name FROM sqlite_master WHERE name <> 'sqlite_sequence'"))], [])
})

test('cluster: members are added, assigned, led by another, removed; one that is away is told', async (t) => {
  const dir = temporaryDirectory(t)
  const ports = await freePorts(3)
  const addresses = ports.map((port) => `127.0.0.1:${port}`)
  const nodes: NodeProcess[] = []
  t.teardown(() => Promise.all(nodes.map((node) => node.kill('SIGKILL'))))
  for (const [i, address] of addresses.entries()) {
    // Who was told to lead goes on leading, also on a busy machine.
    const flags = ['--network-latency-ns', '500000000']
    nodes.push(await NodeProcess.start({ id: BigInt(i + 1), address, dir: path.join(dir, String(i)), flags }))
  }
  const cluster = (...args: string[]) => dqlite('cluster', ...args, '-s', addresses[0]!)
  const [, second, third] = addresses as [string, string, string]
  t.is((await cluster('add', second, '--id', '2')).stdout, `${second} is a member now, with id 2, as voter\n`)
  t.deepEqual(JSON.parse((await cluster('add', third, '--id', '3', '--role', 'spare', '--json')).stdout), {
    id: '3',
    address: third,
    role: 'spare',
  })
  t.is((await cluster('assign', third, 'voter')).stdout, `${third} is voter now\n`)
  t.is((await cluster('transfer', '2')).stdout, `${second} leads now\n`)
  const status = await cluster('status', '--json')
  t.is(status.status, 0)
  const members = JSON.parse(status.stdout) as { id: string; leads: boolean; answers: boolean }[]
  t.deepEqual(
    members.map(({ id, leads, answers }) => [id, leads, answers]),
    [
      ['1', false, true],
      ['2', true, true],
      ['3', false, true],
    ],
  )
  await nodes[2]!.kill('SIGKILL')
  const degraded = await cluster('status')
  t.is(degraded.status, 2)
  t.regex(degraded.stdout, new RegExp(`! ${third}: `))
  t.is((await cluster('remove', third)).stdout, `${third} is no member any more\n`)
  const servers = ['-s', addresses[0]!]
  await oneLine(t, /no member has the id or address "7"/, 'cluster', 'remove', '7', ...servers)
  await oneLine(t, /role "king" is none of voter/, 'cluster', 'assign', '1', 'king', ...servers)
  const [port] = await freePorts(1)
  await oneLine(
    t,
    /no node answers at .*; start it/,
    'cluster',
    'add',
    `127.0.0.1:${port}`,
    '--id',
    '9',
    '--timeout',
    '300',
    ...servers,
  )
  await oneLine(t, /--id is "x"/, 'cluster', 'add', third, '--id', 'x', ...servers)
  await oneLine(t, /--id/, 'cluster', 'add', third, ...servers)
  await oneLine(t, /unknown command 'frob'/, 'cluster', 'frob')
  for (const command of ['status', 'add', 'remove', 'assign', 'transfer']) {
    const { status, stdout } = await dqlite('cluster', command, '--help')
    t.is(status, 0)
    t.regex(stdout, /--addresses <list>[^]*--tls-cert/)
  }
})

test('a backup whose leader ceases to lead does not wait for another one beyond its time limit', async (t) => {
  const server = await FakeServer.start(({ type }, connection) => {
    if (type !== 'dump') return undefined
    server.leader = undefined
    return connection.fail(10250, 'not leader')
  })
  t.teardown(() => server.stop())
  const file = path.join(temporaryDirectory(t), 'app.db')
  await oneLine(t, /no leader|sent nothing/, 'backup', '-s', server.address, '--timeout', '2000', 'app', file)
})

test('backup --keep removes the oldest of its own names once it has a new one, and what killed runs have left', async (t) => {
  const dir = temporaryDirectory(t)
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const of = (year: number, end = ''): string => `app-${year}0101T000000.000Z.db${end}`
  const oldest = [of(2001), of(2001, '.sha256'), of(2002)]
  const abandoned = [of(2004, '.partial'), of(2004, '.partial.sha256'), of(2005, '.sha256')]
  const foreign = ['app.db', of(2000, '.gz'), `my${of(2000)}`, `app-${of(2000)}`, of(2000).replace('app', 'abc')]
  const staying = [...foreign, of(2003), of(2003, '.sha256'), of(2999)]
  for (const name of [...oldest, ...abandoned, ...staying]) {
    writeFileSync(path.join(dir, name), '')
    utimesSync(path.join(dir, name), 0, 0)
  }
  symlinkSync('app.db', path.join(dir, of(1999)))
  writeFileSync(path.join(dir, of(2006, '.partial')), 'of a run beside this one')
  staying.push(of(1999), of(2006, '.partial'))
  const args = ['backup', '-s', cluster.addresses[0]!, '--json', '--keep', '2', 'app', dir]

  await oneLine(t, /no database app/, ...args)
  t.deepEqual(readdirSync(dir).sort(), [...oldest, ...staying].sort())

  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  // What SQLite and the client keep for themselves stays when all is dropped.
  await db.exec('CREATE TABLE gone (id INTEGER PRIMARY KEY AUTOINCREMENT)')
  await db.exec('INSERT INTO gone VALUES (1)', [], { key: 'one' })
  await db.exec('DROP TABLE gone')
  await oneLine(t, /has no table.*none was removed/, ...args)
  t.deepEqual(readdirSync(dir).sort(), [...oldest, ...staying].sort())

  await db.exec('CREATE TABLE t (x)')
  const { stdout, stderr } = await dqlite(...args)
  const { file, removed } = JSON.parse(stdout) as { file: string; removed: string[] }
  const name = path.basename(file)
  t.regex(name, /^app-\d{8}T\d{6}\.\d{3}Z\.db$/)
  t.deepEqual(
    removed,
    [of(2001), of(2002)].map((each) => path.join(dir, each)),
  )
  const mark = `app-of-cluster-${(await db.metrics())!.cluster}`
  t.deepEqual(readdirSync(dir).sort(), [...staying, name, `${name}.sha256`, mark].sort())
  t.regex(stderr, /app-2999.* is the clock right/)
})

test('backups of a cluster that was founded anew do not push out those of the old one, until somebody says so', async (t) => {
  const dir = temporaryDirectory(t)
  const founded = async (): Promise<() => ReturnType<typeof dqlite>> => {
    const nodes = await startNodes(t, 1)
    await clientOf(t, nodes).exec('CREATE TABLE t (x)')
    return () => dqlite('backup', '-s', nodes[0]!.address, '--keep', '1', 'app', dir)
  }
  const [ofOld, ofNew] = [await founded(), await founded()]
  const backups = (): number => readdirSync(dir).filter((name) => name.endsWith('.db')).length
  for (let run = 0; run < 2; run++) t.deepEqual([(await ofOld()).status, backups()], [0, 1])
  const { status, stderr } = await ofNew()
  t.deepEqual([status, backups()], [1, 2])
  rmSync(/of another cluster .* delete (\S+)$/m.exec(stderr)![1]!)
  t.deepEqual([(await ofNew()).status, backups()], [0, 1])
})

test('a backup removes what killed runs have left of its own name, also if it then fails', async (t) => {
  const dir = temporaryDirectory(t)
  const abandoned = ['app.db.0123abcd.partial', 'app.db.0123abcd.partial.sha256']
  const foreign = ['abc.db.0123abcd.partial', 'app.db.partial', 'app.db.1.0123abcd.partial', 'app.db.sha256']
  for (const name of [...abandoned, ...foreign]) {
    writeFileSync(path.join(dir, name), '')
    utimesSync(path.join(dir, name), 0, 0)
  }
  const running = 'app.db.ffffffff.partial'
  writeFileSync(path.join(dir, running), '')
  const nobody = { addresses: '127.0.0.1:1', timeout: '1' }
  await t.throwsAsync(backup('app', path.join(dir, 'app.db'), nobody))
  t.deepEqual(readdirSync(dir).sort(), [...foreign, running].sort())
})

test('a backup into a directory is told of --keep', async (t) => {
  await t.throwsAsync(backup('app', temporaryDirectory(t), {}), { code: 'BAD_PARAMETER', message: /--keep N/ })
})

test('two backups that end at once do not remove each other', async (t) => {
  const dir = temporaryDirectory(t)
  const series = new BackupSeries(dir, 'app')
  const files = [1, 2].map((ms) => series.fileAt(new Date(ms)))
  for (const file of files) writeFileSync(file, '')
  await Promise.all(files.map((file) => series.prune(file, 1)))
  t.deepEqual(readdirSync(dir), ['app-19700101T000000.002Z.db'])
  t.throws(() => new BackupSeries(dir, '../app'), { code: 'BAD_PARAMETER' })
})
