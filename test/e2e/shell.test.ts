/** `dqlite shell` as people and scripts meet it: at a pseudo-terminal, with an argument, from standard input. */
import anyTest, { type TestFn } from 'ava'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { cliPath, freePorts } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/client/client.js'
import { hasCNode, startCCluster, startOwnCluster, type TestCluster } from '../support/cluster.js'
import { dqlite, dqliteWith } from '../support/command.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { atTerminal, terminalMissing } from '../support/terminal.js'

fewAtOnce()

const test = anyTest as TestFn<{ cluster: TestCluster; dir: string }>

test.before(async (t) => {
  const dir = mkdtempSync(path.join(tmpdir(), 'dqlite-shell-'))
  t.context = { cluster: await startOwnCluster(1), dir }
})
test.after.always(async (t) => {
  await t.context.cluster.stop()
  rmSync(t.context.dir, { recursive: true, force: true })
})

const ctrlC = '\u0003'
const ctrlD = '\u0004'
const tab = '\t'

if (terminalMissing !== undefined) anyTest.skip(`skipped at a terminal: ${terminalMissing}`, (t) => t.pass())
const atPty = terminalMissing === undefined ? test : test.skip

atPty(
  'at a terminal: several lines, completion, transactions, Ctrl-C, history, and a sane terminal after',
  async (t) => {
    const { cluster, dir } = t.context
    const history = path.join(dir, 'history')
    const argv = [process.execPath, cliPath, 'shell', '-s', cluster.addresses[0]!, 'pty']
    const first = await atTerminal(
      argv,
      [
        ['dqlite> ', 'CREATE TABLE wombat (id INTEGER PRIMARY KEY,\r'],
        ['...> ', 'burrow TEXT);\r'],
        ['dqlite> ', "INSERT INTO wombat (burrow) VALUES ('north;'), (NULL);\r"],
        ['2 rows changed', 'SELECT burr'],
        ['SELECT burr', tab],
        ['ow', ' FROM wom'],
        ['FROM wom', tab],
        ['bat', ' ORDER BY id;\r'],
        ['north;', ''],
        ['dqlite> ', 'SELEC 1;\r'],
        ['Error: near "SELEC": syntax error', ''],
        ['dqlite> ', 'BEGIN; DELETE FROM wombat;\r'],
        ['dqlite(transaction)> ', 'ROLLBACK; SELECT count(*) AS left FROM wombat;\r'],
        ['left', ''],
        ['│ 2 ', ''],
        ['dqlite> ', 'SELECT forgotten'],
        ['forgotten', ctrlC],
        ['^C', ''],
        ['dqlite> ', 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n;\r'],
        ['FROM n;', ctrlC],
        ['ended by Ctrl-C', ''],
        ['dqlite> ', '.mode li'],
        ['.mode li', tab],
        ['ne', '\r'],
        ['dqlite> ', 'SELECT 6 * 7 AS answer;\r'],
        ['answer = 42', ''],
        ['dqlite> ', ctrlD],
      ],
      { DQLITE_HISTORY: history },
    )
    t.is(first.failure, null, first.output)
    t.is(first.status, 0)
    t.true(first.isSane)
    t.regex(
      readFileSync(history, 'utf8'),
      /^CREATE TABLE wombat \(id INTEGER PRIMARY KEY, burrow TEXT\);\n[^]*answer;\n$/,
    )
    t.is(statSync(history).mode & 0o077, 0)
    // The arrow up finds what was typed in the session before.
    const second = await atTerminal(
      argv,
      [
        ['dqlite> ', '\u001b[A'],
        ['SELECT 6 * 7 AS answer;', '\r'],
        ['42', ''],
        ['dqlite> ', '.exit\r'],
      ],
      { DQLITE_HISTORY: history },
    )
    t.is(second.failure, null, second.output)
    t.deepEqual([second.status, second.isSane], [0, true])
  },
)

atPty('a backup at a terminal leaves no trace of its bar', async (t) => {
  const { cluster, dir } = t.context
  const [address] = cluster.addresses as [string]
  const fill = 'CREATE TABLE big (x); INSERT INTO big SELECT zeroblob(200000) FROM json_each(json_array(1, 2, 3, 4, 5))'
  await using db = await connect({ addresses: [address], database: 'big' })
  await db.exec(fill)
  const file = path.join(dir, 'big.db')
  const argv = [process.execPath, cliPath, 'backup', '-s', address, 'big', file]
  const run = await atTerminal(argv, [['SHA-256', '']])
  t.is(run.failure, null, run.output)
  t.deepEqual([run.status, run.isSane], [0, true])
  t.regex(run.output, /\r\u001b\[Kbig of /)
})

test('with an argument it answers as go-dqlite does', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const run = (...args: string[]) => dqlite('shell', '-s', address, ...args)
  t.is((await run('go', '.leader')).stdout, `${address}\n`)
  t.is((await run('go', '.cluster; .describe')).stdout, `1|${address}|voter\n${address}|0|0\n`)
  t.deepEqual(JSON.parse((await run('-f', 'json', 'go', '.cluster')).stdout), [{ ID: 1, Address: address, Role: 0 }])
  const made = await run('go', "CREATE TABLE t (a, b BLOB); INSERT INTO t VALUES (1, x'0102'), (NULL, 'x')")
  t.deepEqual(made, { status: 0, stdout: '', stderr: '' })
  t.is((await run('go', 'SELECT * FROM t')).stdout, 'a\tb\t\n1\t[1 2]\t\n<nil>\tx\t\n')
  t.is(
    (await dqlite('shell', '--servers', address, '--json', 'go', 'SELECT a FROM t')).stdout,
    '[{"a":1},{"a":null}]\n',
  )
  const store = path.join(t.context.dir, 'cluster.yaml')
  writeFileSync(store, `- ID: 1\n  Address: ${address}\n  Role: 0\n`)
  t.is((await dqlite('shell', '-s', `file://${store}`, 'go', '.leader')).stdout, `${address}\n`)
})

test('a script: import, dump, what it dumps makes the same; the first failure ends it', async (t) => {
  const { cluster, dir } = t.context
  const [address] = cluster.addresses as [string]
  const csv = path.join(dir, 'people.csv')
  writeFileSync(csv, 'id,name\n1,Ada\n2,"Grace, ""Amazing"""\n3,\n')
  const script = `.import '${csv}' people\nCREATE INDEX by_name ON people (name);\nCREATE TABLE g (a, b AS (a + 1));INSERT INTO g VALUES (1);\n`
  t.deepEqual(await dqliteWith(script, 'shell', '-s', address, 'script'), { status: 0, stdout: '', stderr: '' })
  t.is((await dqlite('shell', '-s', address, 'script', '.tables p%')).stdout, 'people\n')
  t.regex(
    (await dqlite('shell', '-s', address, 'script', '.schema')).stdout,
    /CREATE INDEX by_name ON people \(name\);/,
  )
  const { stdout: dump } = await dqlite('shell', '-s', address, 'script', '.dump')
  t.is((await dqliteWith(dump.replace(/^PRAGMA.*\n/, ''), 'shell', '-s', address, 'again')).stderr, '')
  t.is((await dqlite('shell', '-s', address, 'again', '.dump')).stdout, dump)
  t.is(
    (await dqlite('shell', '-s', address, '-m', 'csv', 'again', 'SELECT * FROM people')).stdout,
    'id,name\n1,Ada\n2,"Grace, ""Amazing"""\n3,\n',
  )
  const failed = await dqliteWith('CREATE TABLE a (x);\nSELEC;\nCREATE TABLE b (x);', 'shell', '-s', address, 'failing')
  t.is(failed.status, 1)
  t.regex(failed.stderr, /^dqlite: near "SELEC": syntax error \(at line 2 of standard input\)\n$/)
  t.is((await dqlite('shell', '-s', address, 'failing', '.tables')).stdout, 'a\n')
})

test('a dump makes again what is easily lost: where numbers go on, indexes of words, comments, odd texts', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const script = [
    'CREATE TABLE numbered (id INTEGER PRIMARY KEY AUTOINCREMENT);',
    'INSERT INTO numbered VALUES (1), (9); DELETE FROM numbered WHERE id = 9;',
    'CREATE VIRTUAL TABLE words USING fts5(text);',
    "INSERT INTO words VALUES ('a lazy dog'), ('a quick fox');",
    "CREATE TABLE odd (text); INSERT INTO odd VALUES (CAST(x'610062' AS TEXT)), ('b');",
    'CREATE VIEW seen AS SELECT text FROM odd -- all of them\n;',
  ].join('\n')
  t.is((await dqliteWith(script, 'shell', '-s', address, 'full')).stderr, '')
  const { stdout: dump } = await dqlite('shell', '-s', address, 'full', '.dump')
  t.is((await dqliteWith(dump, 'shell', '-s', address, 'copied')).stderr, '')
  t.is((await dqlite('shell', '-s', address, 'copied', '.dump')).stdout, dump)
  const questions = `INSERT INTO numbered DEFAULT VALUES RETURNING id;
    SELECT text FROM words WHERE words MATCH 'quick';
    SELECT hex(text) AS bytes FROM seen`
  const { stdout } = await dqlite('shell', '-s', address, '-m', 'csv', 'copied', questions)
  t.is(stdout, 'id\n10\ntext\na quick fox\nbytes\n610062\n62\n')
})

test('what sqlite3 dumps of an index of words makes it again', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const dump = `PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
PRAGMA writable_schema=ON;
INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','doc','doc',0,'CREATE VIRTUAL TABLE doc USING fts5(body)');
CREATE TABLE IF NOT EXISTS 'doc_data'(id INTEGER PRIMARY KEY, block BLOB);
INSERT INTO doc_data VALUES(1,X'0101');
INSERT INTO doc_data VALUES(10,X'000000000101010001010101');
INSERT INTO doc_data VALUES(137438953473,X'0000000c0430666f7801020204');
CREATE TABLE IF NOT EXISTS 'doc_idx'(segid, term, pgno, PRIMARY KEY(segid, term)) WITHOUT ROWID;
INSERT INTO doc_idx VALUES(1,X'',2);
CREATE TABLE IF NOT EXISTS 'doc_content'(id INTEGER PRIMARY KEY, c0);
INSERT INTO doc_content VALUES(1,'fox');
CREATE TABLE IF NOT EXISTS 'doc_docsize'(id INTEGER PRIMARY KEY, sz BLOB);
INSERT INTO doc_docsize VALUES(1,X'01');
CREATE TABLE IF NOT EXISTS 'doc_config'(k PRIMARY KEY, v) WITHOUT ROWID;
INSERT INTO doc_config VALUES('version',4);
PRAGMA writable_schema=OFF;
COMMIT;
`
  t.is((await dqliteWith(dump, 'shell', '-s', address, 'dumped')).stderr, '')
  const script = "INSERT INTO doc VALUES ('a fox again'); SELECT body FROM doc WHERE doc MATCH 'fox'"
  const { stdout, stderr } = await dqlite('shell', '-s', address, '-m', 'csv', 'dumped', script)
  t.deepEqual([stdout, stderr], ['body\nfox\na fox again\n', ''])
})

test('a script whose reader leaves ends as other commands do, not as if all were done', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const rows =
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) SELECT hex(zeroblob(500)) AS a FROM n'
  const child = spawn(process.execPath, [cliPath, 'shell', '-s', address, 'left', `${rows}; CREATE TABLE late (a)`])
  await once(child.stdout, 'data')
  child.stdout.destroy()
  t.deepEqual(await once(child, 'close'), [141, null])
})

test('an output that cannot be written is a failure', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const full = openSync('/dev/full', 'w')
  const child = spawn(process.execPath, [cliPath, 'shell', '-s', address, 'app', 'SELECT 1'], {
    stdio: ['ignore', full, 'pipe'],
  })
  closeSync(full)
  let stderr = ''
  child.stderr!.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  t.deepEqual((await once(child, 'close')).slice(0, 2), [1, null])
  t.regex(stderr, /^dqlite: the output cannot be written: ENOSPC.*\n$/)
})

test('so is one of whose last write the file takes only a part', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const command = [process.execPath, cliPath, 'shell', '-s', address, 'app', 'SELECT hex(zeroblob(2000))']
  const child = spawn('sh', ['-c', 'ulimit -f 1; exec "$@" >"$0"', path.join(t.context.dir, 'cut'), ...command])
  let stderr = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  t.deepEqual(await once(child, 'close'), [1, null])
  t.regex(stderr, /^dqlite: the output cannot be written: EFBIG.*\n$/)
})

test('a directory as standard input is no empty script', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const dir = openSync(t.context.dir, 'r')
  const child = spawn(process.execPath, [cliPath, 'shell', '-s', address, 'app'], { stdio: [dir, 'ignore', 'pipe'] })
  closeSync(dir)
  let stderr = ''
  child.stderr!.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  t.deepEqual(await once(child, 'close'), [1, null])
  t.is(stderr, 'dqlite: standard input is a directory\n')
})

test('a command without a database before it is not taken for a name', async (t) => {
  const shell = (...words: string[]) => dqlite('shell', '-s', t.context.cluster.addresses[0]!, ...words)
  for (const command of [
    'DELETE FROM item',
    'vacuum;',
    'ANALYZE',
    '/* nightly */ DELETE FROM item',
    '.cluster',
    '.remove 127.0.0.1:9002',
  ]) {
    const { status, stderr } = await shell(command)
    t.is(status, 1)
    t.regex(stderr, /^dqlite: ".*" stands where the name of the database belongs: .*\n$/)
  }
  t.like(await shell('drop box', 'SELECT 7'), { status: 0, stderr: '' })
  t.like(await shell('analyze'), { status: 0, stderr: '' })
})

test('what cannot be is refused in one line, a dead cluster too', async (t) => {
  const [address] = t.context.cluster.addresses as [string]
  const [port] = await freePorts(1)
  const endless = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n'
  for (const [args, words] of [
    [['app', '.leader'], /--addresses is missing/],
    [['-s', address], /database/],
    [['-s', address, '--bold', 'app'], /unknown option '--bold'; see dqlite shell --help/],
    [['-s', address, '--jsn', 'app'], /Did you mean --json\?/],
    [['-s', `file://${cliPath}`, 'app', '.leader'], /main\.js is no list of members/],
    [['-s', address, '-f', 'xml', 'app', '.leader'], /unknown format xml/],
    [['-s', address, '-m', 'xml', 'app', '.leader'], /--mode is xml/],
    [['-s', address, '--timeout', 'soon', 'app', '.leader'], /--timeout is "soon"/],
    [['-s', `file://x,${address}`, 'app', '.leader'], /not both/],
    [['-s', 'file:///nowhere.yaml', 'app', '.leader'], /nowhere\.yaml is missing/],
    [['-s', address, '-c', 'x', 'app', '.leader'], /--cert and --key/],
    [['-s', address, 'app', '.frob'], /there is no command \.frob/],
    [['-s', address, 'app', '.remove'], /should be: \.remove ADDRESS/],
    [['-s', address, 'app', '.remove 10.0.0.1:1'], /no node has address "10\.0\.0\.1:1"/],
    [['-s', address, 'app', '.import /nowhere t'], /cannot read \/nowhere: ENOENT/],
    [['-s', address, 'app', 'BEGIN; SELECT 1'], /left a transaction open/],
    [['-s', address, 'app', 'SAVEPOINT a'], /begin it with BEGIN/],
    // So long: on a busy machine it could be over before the statement runs.
    [['-s', address, '--timeout', '1500', 'app', `SELECT count(*) FROM (${endless})`], /1500 ms.*; --timeout gives/],
    [
      ['-s', address, '--timeout', '1500', 'app', `CREATE TABLE e AS ${endless}`],
      /--timeout gives.* may have happened/,
    ],
    [['-s', address, 'app', "SELECT 'a"], /not complete/],
    [['-s', `127.0.0.1:${port}`, '--timeout', '300', 'app', '.leader'], /no leader found within 300 ms/],
  ] as const) {
    const { status, stderr } = await dqlite('shell', ...args)
    t.is(status, 1, `${args.join(' ')}: ${stderr}`)
    t.regex(stderr, words)
    t.is(stderr.trimEnd().split('\n').length, 1, stderr)
    t.notRegex(stderr, /\b(E[A-Z]{4,})\b.*\1/, 'nothing twice')
  }
})

const withC = hasCNode() ? test : test.skip
withC('the shell, backup, restore and cluster status work with C dqlite', async (t) => {
  const cluster = await startCCluster(1)
  t.teardown(() => cluster.stop())
  const [address] = cluster.addresses as [string]
  const script =
    "CREATE TABLE t (a, b); INSERT INTO t VALUES (1, 'x'); BEGIN; INSERT INTO t VALUES (2, NULL); COMMIT; SELECT * FROM t"
  const said = await dqlite('shell', '-s', address, 'app', script)
  t.deepEqual(said, { status: 0, stdout: 'a\tb\t\n1\tx\t\n2\t<nil>\t\n', stderr: '' })
  t.is((await dqlite('shell', '-s', address, 'app', '.tables; .cluster')).stdout, `t\n1|${address}|voter\n`)
  const file = path.join(t.context.dir, 'c.db')
  t.is((await dqlite('backup', '-s', address, 'app', file)).stderr, '')
  t.is((await dqlite('restore', '-s', address, file, 'copy')).stderr, '')
  t.is((await dqlite('shell', '-s', address, '-m', 'csv', 'copy', 'SELECT * FROM t')).stdout, 'a,b\n1,x\n2,\n')
  // Rows that a write gives, and one more write, which the member survives.
  const returning = "UPDATE t SET b = 'y' WHERE a = 1 RETURNING b; INSERT INTO t VALUES (3, 'z'); SELECT b FROM t"
  const returned = await dqlite('shell', '-s', address, '-m', 'csv', 'copy', returning)
  t.deepEqual(returned, { status: 0, stdout: 'b\ny\nb\ny\n\nz\n', stderr: '' })
  t.regex((await dqlite('cluster', 'status', '-s', address)).stdout, /voter │ leads/)
})
