/** `dqlite shell` as scripts meet it: dumps that other members read, CSV files with a mistake, results as JSON. */
import test from 'ava'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { clientFromFlags } from '../../lib/cli/cluster-client.js'
import { hasCNode, startCCluster, startOwnCluster, type TestCluster } from '../support/cluster.js'
import { dqlite, dqliteWith } from '../support/command.js'
import { startNodes } from '../support/nodes.js'

let cluster: TestCluster
test.before(async () => {
  cluster = await startOwnCluster(1)
})
test.after.always(() => cluster.stop())

test('a row that is refused names its line of the CSV file, and no row stays', async (t) => {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-import-'))
  t.teardown(() => rmSync(dir, { recursive: true, force: true }))
  const file = path.join(dir, 'a.csv')
  writeFileSync(file, 'id,name\n1,"two\nlines"\n2,x\n1,y\n')
  const [address] = cluster.addresses as [string]
  const run = (script: string) => dqlite('shell', '-s', address, 'csv', script)
  await run('CREATE TABLE t (id INTEGER PRIMARY KEY, name)')
  t.is((await run(`.import ${file} t`)).stderr, 'dqlite: line 5: UNIQUE constraint failed: t.id\n')
  t.is((await run('SELECT count(*) AS n FROM t')).stdout, 'n\t\n0\t\n')
  writeFileSync(file, 'id,name\n1,"two\nlines"\n2\n')
  t.regex((await run(`.import ${file} t`)).stderr, /line 4 has 1 cells/)
})

test('as JSON each result is a line', async (t) => {
  const { stdout } = await dqlite(
    'shell',
    '-s',
    cluster.addresses[0]!,
    '--json',
    'app',
    'VALUES (1), (2); SELECT 3 AS a',
  )
  t.deepEqual(
    stdout
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown),
    [[{ column1: 1 }, { column1: 2 }], [{ a: 3 }]],
  )
})

const withC = hasCNode() ? test : test.skip
withC('a dump is read by C dqlite, and one that it made is SQL, infinite numbers too', async (t) => {
  const other = await startCCluster(1)
  t.teardown(() => other.stop())
  const [ours, theirs] = [cluster.addresses[0]!, other.addresses[0]!]
  const script = "CREATE TABLE t (a); INSERT INTO t VALUES (9e999), (-9e999), ('Inf'), (2.0), (x'00'), (NULL)"
  t.is((await dqlite('shell', '-s', ours, 'dumped', script)).stderr, '')
  const { stdout: dump } = await dqlite('shell', '-s', ours, 'dumped', '.dump')
  t.is((await dqliteWith(dump, 'shell', '-s', theirs, 'dumped')).stderr, '')
  const { stdout: theirDump } = await dqlite('shell', '-s', theirs, 'dumped', '.dump')
  t.is((await dqliteWith(theirDump, 'shell', '-s', ours, 'again')).stderr, '')
  t.is((await dqlite('shell', '-s', ours, 'again', '.dump')).stdout, dump)
})

test('foreign keys stay as a command has set them when the leader changes', async (t) => {
  const addresses = (await startNodes(t, 2)).map(({ address }) => address).join()
  await using client = await clientFromFlags({ addresses }, { database: 'app' })
  for (const value of [0, 1]) {
    await client.exec(`PRAGMA foreign_keys = ${value}`)
    await client.transfer()
    t.deepEqual([...(await client.query('PRAGMA foreign_keys'))], [{ foreign_keys: value }])
  }
})

test('what stands behind BEGIN, COMMIT or ROLLBACK is not passed over', async (t) => {
  const run = (script: string) => dqlite('shell', '-s', cluster.addresses[0]!, 'control', script)
  t.regex((await run('BEGIN\nCREATE TABLE lost (a);\nCOMMIT;')).stderr, /syntax error behind BEGIN/)
  t.regex((await run('BEGIN; COMMIT\nCREATE TABLE lost (a);')).stderr, /syntax error behind COMMIT/)
  const script =
    'BEGIN /* all */; CREATE TABLE kept (a); SAVEPOINT s; ROLLBACK /* only */ TO s; END TRANSACTION; .tables'
  t.like(await run(script), { stdout: 'kept\n', stderr: '' })
})

test('a file that is not UTF-8 is refused', async (t) => {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-import-'))
  t.teardown(() => rmSync(dir, { recursive: true, force: true }))
  const file = path.join(dir, 'a.csv')
  writeFileSync(file, 'name\nMüller\n', 'latin1')
  t.regex((await dqlite('shell', '-s', cluster.addresses[0]!, 'latin', `.import ${file} t`)).stderr, /is not UTF-8/)
})

test('a dump keeps the bytes of a text that is not UTF-8', async (t) => {
  const run = (database: string, script: string) => dqliteWith(script, 'shell', '-s', cluster.addresses[0]!, database)
  const script = "CREATE TABLE t (a, b, c); INSERT INTO t VALUES (CAST(x'4dfc27' AS TEXT), 'ü', x'ff'); .dump"
  const { stdout: dump } = await run('bytes', script)
  const { stdout } = await run('same-bytes', `${dump} SELECT typeof(a) || hex(a) || b || quote(c) FROM t`)
  t.regex(stdout, /text4DFC27üX'FF'/)
})
