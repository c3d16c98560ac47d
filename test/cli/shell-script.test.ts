/** `dqlite shell` as scripts meet it: dumps that other members read, CSV files with a mistake, results as JSON. */
import test, { type ExecutionContext } from 'ava'
import { spawn } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { clientFromFlags } from '../../lib/cli/cluster-client.js'
import { importRows } from '../../lib/cli/import-rows.js'
import { cliPath } from '../../lib/cli/node-process.js'
import { piecesOf } from '../../lib/cli/script.js'
import { runScript } from '../../lib/cli/shell.js'
import { ShellMemory } from '../../lib/cli/shell-memory.js'
import { ShellSession } from '../../lib/cli/shell-session.js'
import { DqliteError } from '../../lib/errors.js'
import { hasCNode, startCCluster, startOwnCluster, type TestCluster } from '../support/cluster.js'
import { dqlite, dqliteWith } from '../support/command.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'

fewAtOnce()

let cluster: TestCluster
test.before(async () => {
  cluster = await startOwnCluster(1)
})
test.after.always(() => cluster.stop())

test('a row that is refused names its line of the CSV file, and no row stays', async (t) => {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'a.csv')
  writeFileSync(file, 'id,name\n1,"two\nlines"\n2,x\n1,y\n')
  const run = (script: string) => runHere('csv', script)
  await run('CREATE TABLE t (id INTEGER PRIMARY KEY, name)')
  const { stderr } = await dqlite('shell', '-s', cluster.addresses[0]!, 'csv', `.import ${file} t`)
  t.is(stderr, 'dqlite: line 5: UNIQUE constraint failed: t.id\n')
  t.is((await run('SELECT count(*) AS n FROM t')).output, 'n\n0\n')
  writeFileSync(file, 'id,name\n1,"two\nlines"\n2\n')
  t.regex((await run(`.import ${file} t`)).failure, /line 4 has 1 cells/)
})

test('a script that fails says where', async (t) => {
  const file = path.join(temporaryDirectory(t), 'a.sql')
  const script = "SELECT 'two\r\nlines';\n-- a remark\n\nSELECT\nnone;\nSELECT 1"
  writeFileSync(file, script)
  for (const [input, command, place] of [
    [script, [], 'line 5 of standard input'],
    [`.read ${file}`, [], `line 5 of ${file}`],
    ['', ['SELECT 1; SELECT none'], 'statement 2 in line 1 of the command'],
  ] as const) {
    const { stderr } = await dqliteWith(input, 'shell', '-s', cluster.addresses[0]!, 'app', ...command)
    t.is(stderr, `dqlite: no such column: none (at ${place})\n`)
  }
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

test('tables are dumped that have the names of what a dump asks', async (t) => {
  const names = ['table_info', 'table_xinfo', 'table_list', 'index_list', 'index_xinfo'].map((name) => `pragma_${name}`)
  const tables = names.map((name) => `CREATE TABLE ${name} (k PRIMARY KEY); INSERT INTO ${name} VALUES ('kept');`)
  t.is((await runHere('namesakes', `${tables.join('')} CREATE VIRTUAL TABLE words USING fts5 (a)`)).failure, '')
  const { output, failure } = await runHere('namesakes', '.dump')
  t.is(failure, '')
  for (const name of names) t.true(output.includes(`INSERT INTO "${name}" (rowid,"k") VALUES(1,'kept');`), name)
})

const withC = hasCNode() ? test : test.skip
withC('a dump is read by C dqlite, and one that it made is SQL, infinite numbers too', async (t) => {
  const other = await startCCluster(1)
  t.teardown(() => other.stop())
  const theirs = other.addresses[0]!
  const script = "CREATE TABLE t (a); INSERT INTO t VALUES (9e999), (-9e999), ('Inf'), (2.0), (x'00'), (NULL)"
  t.is((await runHere('dumped', script)).failure, '')
  const { output: dump } = await runHere('dumped', '.dump')
  t.is((await dqliteWith(dump, 'shell', '-s', theirs, 'dumped')).stderr, '')
  const { stdout: theirDump } = await dqlite('shell', '-s', theirs, 'dumped', '.dump')
  t.is((await runHere('again', theirDump)).failure, '')
  t.is((await runHere('again', '.dump')).output, dump)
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
  const run = (script: string) => runHere('control', script)
  t.regex((await run('BEGIN\nCREATE TABLE lost (a);\nCOMMIT;')).failure, /syntax error behind BEGIN/)
  t.regex((await run('BEGIN; COMMIT\nCREATE TABLE lost (a);')).failure, /syntax error behind COMMIT/)
  const script =
    'BEGIN /* all */; CREATE TABLE kept (a); SAVEPOINT s; ROLLBACK /* only */ TO s; END TRANSACTION; .tables'
  t.like(await run(script), { output: 'kept\n', failure: '' })
})

test('a script that leaves by .exit has failed if that rolls its transaction back', async (t) => {
  const run = (script: string) => dqlite('shell', '-s', cluster.addresses[0]!, 'exit', script)
  t.like(await run('BEGIN; CREATE TABLE lost (a); .exit'), {
    status: 1,
    stderr: 'dqlite: the script left a transaction open; it has been rolled back\n',
  })
  t.deepEqual(await run('.tables; .exit; SELEC'), { status: 0, stdout: '', stderr: '' })
})

test('a file that is not UTF-8 is refused', async (t) => {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'a.csv')
  writeFileSync(file, 'name\nMüller\n', 'latin1')
  t.regex((await runHere('latin', `.import ${file} t`)).failure, /is not UTF-8/)
})

test('an argument that is not UTF-8 is refused before any of it runs', async (t) => {
  const shell = ['shell', '-s', cluster.addresses[0]!, 'latin-argument']
  // As Node.js hands over the ü of Latin-1.
  const { status, stderr } = await dqlite(...shell, "CREATE TABLE t (a); INSERT INTO t VALUES ('M\ufffdller')")
  t.is(status, 1)
  t.regex(stderr, /is not UTF-8/)
  t.is((await dqlite(...shell, '.tables')).stdout, '')
})

test('a dump keeps the bytes of a text that is not UTF-8', async (t) => {
  const run = (database: string, script: string) => dqliteWith(script, 'shell', '-s', cluster.addresses[0]!, database)
  const script = "CREATE TABLE t (a, b, c); INSERT INTO t VALUES (CAST(x'4dfc27' AS TEXT), 'ü', x'ff'); .dump"
  const { stdout: dump } = await run('bytes', script)
  const { stdout } = await run('same-bytes', `${dump} SELECT typeof(a) || hex(a) || b || quote(c) FROM t`)
  t.regex(stdout, /text4DFC27üX'FF'/)
})

async function sessionOf(servers: string, database: string, write: (part: string) => void): Promise<ShellSession> {
  const memory = new ShellMemory()
  const client = await clientFromFlags(
    { addresses: servers, timeout: '120000' },
    { database },
    { onSession: memory.onConnection },
  )
  const nothing = (): undefined => undefined
  return new ShellSession({
    client,
    memory,
    database,
    mode: 'csv',
    isJson: false,
    write,
    drained: nothing,
    columns: nothing,
  })
}

test('a statement is not run at the next leader without what the connection had for it', async (t) => {
  const servers = (await startNodes(t, 2)).map(({ address }) => address).join()
  const session = await sessionOf(servers, 'app', () => undefined)
  t.teardown(() => session.close())
  const run = (script: string): Promise<void> => runScript(session, [Buffer.from(script)])
  await run('CREATE TABLE t (a); CREATE TABLE u (a); INSERT INTO t VALUES (7)')
  for (const [before, after, message] of [
    ['CREATE TEMP TABLE t (a)', 'DELETE FROM t', /lacks what was temporary$/],
    ['CREATE TABLE "temp".t (a)', '.tables\nBEGIN; DELETE FROM t; COMMIT', /lacks what was temporary$/],
    ['PRAGMA query_only = ON', 'DELETE FROM t RETURNING a', /lacks PRAGMA query_only$/],
    ['INSERT INTO u VALUES (1)', 'DELETE FROM u; UPDATE t SET a = last_insert_rowid()', /last_insert_rowid\(\)$/],
    ["ATTACH '' AS other", 'DELETE FROM t', /lacks what was temporary$/],
    ['PRAGMA secure_delete = FAST', 'DELETE FROM t', /lacks PRAGMA secure_delete$/],
    ['', 'INSERT INTO u SELECT 1 WHERE 0; CREATE TABLE v AS SELECT last_insert_rowid()', /last_insert_rowid\(\)$/],
    ['DELETE FROM u', 'UPDATE t SET a = changes()', /changes\(\)$/],
    ['', 'DELETE FROM u; UPDATE t SET a = changes() + last_insert_rowid()', /last_insert_rowid\(\)$/],
    ['PRAGMA ignore_check_constraints = ON', 'DELETE FROM t', /lacks PRAGMA ignore_check_constraints$/],
    [
      'PRAGMA query_only = ON; PRAGMA query_only = OFF',
      "INSERT INTO u VALUES ('changes()'); SELECT last_insert_rowid()",
    ],
  ] as const) {
    await run(before)
    await session.client.transfer()
    await (message === undefined ? run(after) : t.throwsAsync(run(after), { message }))
    t.deepEqual([...(await session.client.query('SELECT a FROM t'))], [{ a: 7 }], before)
  }
  await t.notThrowsAsync(run('CREATE TEMP TABLE kept (a); BEGIN; .cluster\nCOMMIT; DELETE FROM kept'))
})

test('files that cannot be dumped leave the earlier ones as they were', async (t) => {
  const cwd = temporaryDirectory(t)
  await runHere('files', 'CREATE TABLE t (a)')
  writeFileSync(path.join(cwd, 'files'), 'earlier')
  const address = cluster.addresses[0]!
  const dump = [process.execPath, cliPath, 'shell', '-s', address, 'files', `.dump ${address} files`]
  const child = spawn('sh', ['-c', 'ulimit -f 1; exec "$@"', 'sh', ...dump], { cwd })
  t.regex(await text(child.stderr), /EFBIG/)
  t.deepEqual(readdirSync(cwd), ['files'])
  t.is(readFileSync(path.join(cwd, 'files'), 'utf8'), 'earlier')
})

test('a dump that cannot get its name is kept, and named', async (t) => {
  const cwd = temporaryDirectory(t)
  await runHere('taken', 'CREATE TABLE t (a)')
  mkdirSync(path.join(cwd, 'taken'))
  const address = cluster.addresses[0]!
  const child = spawn(process.execPath, [cliPath, 'shell', '-s', address, 'taken', `.dump ${address} taken`], { cwd })
  const [, ...named] = /the dump is (\S+) with (\S+): EISDIR/.exec(await text(child.stderr)) ?? ['', 'none']
  t.deepEqual(readdirSync(cwd), [...named, 'taken'])
})

test('what a process of the same id has left, as in a container, is in the way of no dump and no backup', async (t) => {
  await runHere('left', 'CREATE TABLE t (a)')
  const address = cluster.addresses[0]!
  for (const [command, last, files] of [
    ['shell', `.dump ${address} left`, ['left', 'left-wal']],
    ['backup', 'dump', ['dump', 'dump.sha256']],
  ] as const) {
    const cwd = temporaryDirectory(t)
    const args = [process.execPath, cliPath, command, '-s', address, 'left', last]
    const child = spawn('sh', ['-c', ': >dump.$$.partial; exec "$@"', 'sh', ...args], { cwd })
    t.is(await text(child.stderr), '')
    t.deepEqual(readdirSync(cwd), [`dump.${child.pid}.partial`, ...files].sort())
  }
})

test("neither writes through another user's link, who has seen the name of its first file", async (t) => {
  await runHere('linked', 'CREATE TABLE t (a)')
  const address = cluster.addresses[0]!
  const knownName = `data:text/javascript,import crypto from 'node:crypto'; import { syncBuiltinESMExports } from 'node:module'
    ; crypto.randomBytes = (bytes) => Buffer.alloc(bytes); syncBuiltinESMExports()`
  for (const [command, last, link] of [
    ['shell', `.dump ${address} linked`, 'dump.00000000.partial-wal'],
    ['backup', 'dump', 'dump.00000000.partial.sha256'],
  ] as const) {
    const cwd = temporaryDirectory(t)
    writeFileSync(path.join(cwd, 'victim'), 'as it was')
    symlinkSync('victim', path.join(cwd, link))
    const args = ['--import', knownName, cliPath, command, '-s', address, 'linked', last]
    t.regex(await text(spawn(process.execPath, args, { cwd }).stderr), /EEXIST/)
    t.is(readFileSync(path.join(cwd, 'victim'), 'utf8'), 'as it was')
    t.deepEqual(readdirSync(cwd), ['victim'])
  }
})

/** What a script gives as CSV, and the words of its failure. Without a process, whose start costs far more than a script. */
async function runHere(database: string, script: string): Promise<{ output: string; failure: string }> {
  let output = ''
  const session = await sessionOf(cluster.addresses[0]!, database, (part) => void (output += part))
  try {
    await runScript(session, await piecesOf(Readable.from([Buffer.from(script)]), 'the script'))
    return { output, failure: '' }
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    return { output, failure: error.message }
  } finally {
    await session.close()
  }
}

/** What the questions give, as CSV, in a database that was made from the dump of the one that the script makes. */
async function afterDump(t: ExecutionContext, database: string, script: string, questions: string): Promise<string> {
  const run = async (name: string, text: string): Promise<string> => {
    const { output, failure } = await runHere(name, text)
    t.is(failure, '')
    return output
  }
  return run(`${database}-again`, `${await run(database, `${script}; .dump`)}${questions}`)
}

test('rows of a dump share statements, and each keeps its type', async (t) => {
  const script = `CREATE TABLE t (a); INSERT INTO t VALUES ('a' || char(0)), (1), (2.0), ('3'), (x'34');
    INSERT INTO t SELECT t.a FROM t b, t c, t`
  const question = 'SELECT group_concat(typeof(a) || hex(a)) FROM t'
  t.is(await afterDump(t, 'types', script, question), (await runHere('types', question)).output)
  t.is((await runHere('types', '.dump')).output.match(/INSERT/g)?.length, 2)
})

test('an import takes few requests of the least size, also to find the line that is refused', async (t) => {
  const client = clientOf(t, await startNodes(t, 1, { limits: { requestBytesMax: 64 * 1024 } }))
  await client.exec('CREATE TABLE many (a UNIQUE)')
  let inserts = 0
  const onCall = (call: unknown): void =>
    void (inserts += Number((call as { sql: string }).sql.includes('INTO "many"')))
  subscribe('tracing:dqlite:query:start', onCall)
  t.teardown(() => void unsubscribe('tracing:dqlite:query:start', onCall))
  const rows = [['a'], ...Array.from({ length: 9000 }, (_, i) => [`éé${1000 + i}`])]
  await t.throwsAsync(importRows(client, 'many', [...rows, ['éé1000']], undefined), { message: /^line 9002: UNIQUE/ })
  t.true(inserts < 150, String(inserts))
  inserts = 0
  t.is(await importRows(client, 'many', rows, undefined), 9000)
  t.is(inserts, 4)
  t.like(await client.query('SELECT count(*) AS n FROM many'), [{ n: 9000 }])
})

test('a dump keeps rowids, by which an index of words finds its rows', async (t) => {
  const script = `CREATE TABLE doc (body); INSERT INTO doc VALUES ('one'), ('two'), ('three'); DELETE FROM doc WHERE rowid = 1;
    CREATE VIRTUAL TABLE words USING fts5(body, content=doc); INSERT INTO words (words) VALUES ('rebuild');
    CREATE TABLE named (RowId TEXT PRIMARY KEY, oid AS (1)); INSERT INTO named (_rowid_, rowid) VALUES (7, 'a');
    CREATE TABLE keyed (a INTEGER PRIMARY KEY) WITHOUT ROWID; INSERT INTO keyed VALUES (8)`
  const questions = "SELECT body, named._rowid_ AS id, a FROM words('two'), named, keyed"
  t.is(await afterDump(t, 'rowids', script, questions), 'body,id,a\ntwo,7,8\n')
})

test('a dump has no counters for AUTOINCREMENT in a text; in CSV no name passes for another separator', async (t) => {
  const script = `CREATE TABLE gone (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE gone;
    CREATE TABLE t (a DEFAULT 'autoincrement'); INSERT INTO t VALUES (1)`
  t.is(await afterDump(t, 'counters', script, 'SELECT a||a FROM t'), '"a||a"\n11\n')
})

test('a dump has the rows of a table, not those of a temporary one that hides it', async (t) => {
  const script = `CREATE TABLE t (a, b); INSERT INTO t (rowid, a, b) VALUES (7, 'kept', 2);
    CREATE TEMP TABLE t (a INTEGER PRIMARY KEY, rowid); INSERT INTO t VALUES (1, 1)`
  t.is(await afterDump(t, 'hidden', script, 'SELECT rowid, * FROM t'), 'rowid,a,b\n7,kept,2\n')
})

for (const encoding of ['UTF-16le', 'UTF-16be'])
  test(`a dump of a database in ${encoding} keeps a text with a NUL`, async (t) => {
    const script = `PRAGMA encoding = '${encoding}';
      CREATE TABLE t AS SELECT 'é' || char(0) || 'b' AS a, 'CAST(x''6100'' AS TEXT)' AS b`
    const answer = await afterDump(t, encoding, script, 'SELECT hex(a) AS a, length(b) AS b FROM t')
    t.is(answer, 'a,b\nC3A90062,21\n')
  })

test('a dump keeps user_version and application_id', async (t) => {
  const script = 'PRAGMA user_version = 7; PRAGMA application_id = -9'
  const questions = 'SELECT * FROM pragma_user_version, pragma_application_id'
  t.is(await afterDump(t, 'versions', script, questions), 'user_version,application_id\n7,-9\n')
})

test('a dump can be read after the last table with AUTOINCREMENT was dropped', async (t) => {
  const script =
    'CREATE TABLE gone (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE gone; CREATE TABLE kept (a /* no AUTOINCREMENT */)'
  t.is(await afterDump(t, 'dropped', script, '.tables'), 'kept\n')
})

test('a dump makes a table that is only named as those of an index of words are', async (t) => {
  const script = `CREATE TABLE page_content (body); INSERT INTO page_content VALUES ('mine');
    CREATE VIRTUAL TABLE page USING fts5(body, content=page_content); INSERT INTO page (page) VALUES ('rebuild')`
  t.is(await afterDump(t, 'content', script, "SELECT body FROM page('mine')"), 'body\nmine\n')
})

test('a dump has a trigger that is named as a table of an index of words is', async (t) => {
  const script = `CREATE VIRTUAL TABLE f USING fts5(a); CREATE TABLE t (a);
    CREATE TRIGGER f_data AFTER INSERT ON t BEGIN SELECT 1; END`
  t.is(await afterDump(t, 'alike', script, "SELECT name FROM sqlite_master WHERE type = 'trigger'"), 'name\nf_data\n')
})

test('a dump makes a view before the index of words that takes its columns', async (t) => {
  const script = `CREATE VIEW v AS SELECT 1 AS rowid, 'mine' AS body;
    CREATE VIRTUAL TABLE page USING fts4(content=v); INSERT INTO page (page) VALUES ('rebuild')`
  t.is(await afterDump(t, 'viewed', script, "SELECT body FROM page WHERE page MATCH 'mine'"), 'body\nmine\n')
})

test('a dump has a table of as many columns as SQLite allows', async (t) => {
  const columns = Array.from({ length: 2000 }, (_, i) => `c${i} DEFAULT ${i}`)
  const script = `CREATE TABLE wide (${columns.join()}); INSERT INTO wide (c1) VALUES ('x')`
  t.is(await afterDump(t, 'wide', script, 'SELECT c0, c1, c1999 FROM wide'), 'c0,c1,c1999\n0,x,1999\n')
})

test('a dump can be read that has a large value, and letters beyond Latin-1', async (t) => {
  const script = "CREATE TABLE t (a); INSERT INTO t VALUES ('日本'), (zeroblob(6000000))"
  t.is(await afterDump(t, 'large', script, 'SELECT length(a) AS n FROM t'), 'n\n2\n6000000\n')
})

test('a CSV file that names a column twice is refused: SQLite would drop the values of one', async (t) => {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'a.csv')
  writeFileSync(file, 'name,Name\nAda,Lovelace\n')
  const script = `CREATE TABLE t (name); .import ${file} t`
  t.like(await dqlite('shell', '-s', cluster.addresses[0]!, 'twice', script), {
    status: 1,
    stderr: 'dqlite: the first line names the column Name twice (at statement 2 in line 1 of the command)\n',
  })
})

test('a comment at the end of a statement does not swallow the semicolon of .schema', async (t) => {
  const script = 'CREATE TABLE t (a); CREATE INDEX i ON t (a) /* one */ -- two\n; CREATE TABLE u (b); .schema'
  const { output } = await runHere('schema', script)
  t.like(await runHere('same-schema', `${output}.tables`), { output: 't\nu\n', failure: '' })
})

test('a dump closes a comment that a view or an index has left open', async (t) => {
  const [address] = cluster.addresses as [string]
  await using client = await clientFromFlags({ addresses: address }, { database: 'unclosed' })
  await client.exec('CREATE TABLE t (a)')
  await client.exec('CREATE INDEX i ON t (a) /* -- open')
  await client.exec('CREATE VIEW v AS SELECT 1 /* open')
  await client.exec("CREATE VIEW w AS SELECT '/*' -- /*")
  const { output } = await runHere('unclosed', '.dump')
  const loaded = await runHere('closed', `${output}SELECT name FROM sqlite_master`)
  t.like(loaded, { output: 'name\nt\nv\nw\ni\n', failure: '' })
})

test('a file that is read reads no other, however it spells the command', async (t) => {
  const dir = temporaryDirectory(t)
  const [outer, inner] = [path.join(dir, 'outer.sql'), path.join(dir, 'inner.sql')]
  writeFileSync(outer, `.READ ${inner}`)
  writeFileSync(inner, '')
  t.regex((await runHere('read', `.read ${outer}`)).failure, /cannot read another/)
})

test('a dump has a text of millions of apostrophes beside one that is not UTF-8', async (t) => {
  const script = `CREATE TABLE t (a, b); INSERT INTO t VALUES (printf('%.6000000c', ''''), CAST(x'27fc2727' AS TEXT))`
  t.is(
    await afterDump(t, 'apostrophes', script, 'SELECT length(a) AS a, hex(b) AS b FROM t'),
    'a,b\n6000000,27FC2727\n',
  )
})

/** What the script says, in which FILE is a file of this content. */
async function withFile(
  t: ExecutionContext,
  database: string,
  content: string | Buffer,
  script: string,
): Promise<string> {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'a')
  writeFileSync(file, content)
  const { output, failure } = await runHere(database, script.replace('FILE', file))
  return output + failure
}

test.serial('a CSV file with semicolons or tabs between its cells is refused, not taken for one column', async (t) => {
  const said = (csv: string) => withFile(t, 'separators', csv, '.import FILE t; SELECT * FROM t')
  for (const csv of ['id;name\n1;Ada\n', '"id";"name"\n1;Ada\n', 'id;net, EUR\n1;2,5\n', 'sep=;\nid;name\n'])
    t.regex(await said(csv), /line 1: cells are separated by semicolons/)
  t.regex(await said('id\tname\n1\tAda\n'), /line 1: cells are separated by tabs/)
  t.is(await said('"a;b",c;d\n1;2,3\t4\n'), '"a;b","c;d"\n1;2,3\t4\n')
})

test.serial('a script whose lines end with CR alone is refused where a comment would swallow them', async (t) => {
  const script = 'CREATE TABLE t (a);\r\r-- all but one\rDELETE FROM t\rWHERE a > 1;\r'
  for (const whole of [script, `${script}\n`])
    t.regex((await runHere('cr', whole)).failure, /^line 3 ends with CR alone.*LF or CRLF/)
  t.regex(await withFile(t, 'cr', script, '.read FILE'), /line 3 ends with CR alone/)
  t.deepEqual(await runHere('cr', '.tables\rSELECT 1 AS a;\r-- the end\r'), { output: 'a\n1\n', failure: '' })
  t.is((await runHere('cr', "-- one\r\r\nSELECT hex('--\r.') AS a")).output, 'a\n2D2D0D2E\n')
  t.is((await runHere('cr', "SELECT /* --\r */ hex('--\r.') AS a")).output, 'a\n2D2D0D2E\n')
})

test.serial('a blank line of a CSV file is no row, unless there is only one column', async (t) => {
  const script = '.import FILE t; SELECT count(*) AS n FROM t'
  t.is(await withFile(t, 'blank', '\ufeffa,b\r\n1,2\r\n\r\n \t\r\n,\r\n\r\n', script), 'n\n2\n')
  t.is(await withFile(t, 'blank-one', 'a\n1\n\n2\n', script), 'n\n3\n')
  const unique = `CREATE TABLE t (a UNIQUE, b); ${script}`
  for (const [i, end] of ['\n', '\r\n', '\r'].entries()) {
    t.regex(await withFile(t, `blank-${i}`, 'a,b\n\n1,"x\ny"\n\n1,z'.replaceAll('\n', end), unique), /line 6: UNIQUE/)
    t.regex(await withFile(t, `blank-${i}`, 'a,b\n\n"'.replaceAll('\n', end), script), /line 3: a quote/)
  }
})

test.serial('a first line of a CSV file that does not fit says where', async (t) => {
  const script = 'CREATE TABLE IF NOT EXISTS t (a, b); .import FILE t'
  t.regex(await withFile(t, 'heads', 'a,b,\n1,2,\n', script), /column 3 has no name/)
  t.regex(await withFile(t, 'heads', 'a ,b\n1,2\n', script), /the column "a ", which table t does not have/)
})

test('a file that is not UTF-8 is refused with its line, whatever chunks it comes in', async (t) => {
  const chunks = [Buffer.from('é\n\nb'), Buffer.from('\r\nc\rd\nMüller\nü', 'latin1')]
  await t.throwsAsync(piecesOf(Readable.from(chunks), 'it'), { message: /not UTF-8 in line 6.*iconv -f/ })
})

test.serial('a CSV file as sqlite3 lists rows, with | between them, is not taken for one column', async (t) => {
  const said = (csv: string) => withFile(t, 'bars', csv, '.import FILE t; SELECT * FROM t')
  t.regex(await said('id|name\n1|Ada\n'), /line 1: cells are separated by \|/)
  t.is(await said('"a|b",c|d\n1|2,3\n'), '"a|b","c|d"\n1|2,3\n')
})

test.serial('what stands above the names of a CSV file is to be removed, and its refusal says so', async (t) => {
  for (const above of ['Sales\n', 'Sales,\n', '\n', 'sep=,\n'])
    t.regex(await withFile(t, 'titles', `${above}a,b\n1,2\n`, '.import FILE t'), /remove what stands above the names/)
})

test.serial('a file in UTF-16 is refused as that, with or without its mark', async (t) => {
  for (const mark of ['', '\ufeff'])
    for (const [text, script] of [
      ['a,b\r\n1,2\r\n', '.import FILE t'],
      ['SELECT 1;\r\n', '.read FILE'],
    ] as const)
      t.regex(await withFile(t, 'utf-16', Buffer.from(mark + text, 'utf16le'), script), /UTF-16/)
})

test.serial('rows of a CSV file may refer to later ones of their table, however far', async (t) => {
  const ring = `id,next\n${Array.from({ length: 2000 }, (_, i) => `${i},${(i + 1) % 2000}\n`).join('')}`
  const make = 'CREATE TABLE t (id INTEGER PRIMARY KEY, next REFERENCES T);'
  const count = 'SELECT count(*) AS n FROM t'
  t.is(
    await withFile(t, 'ring', ring, `${make} .import FILE t; ${count}; PRAGMA defer_foreign_keys`),
    'n\n2000\ndefer_foreign_keys\n0\n',
  )
  t.regex(
    await withFile(t, 'torn', `${ring}7777,8888\n`, `${make} .import FILE t`),
    /FOREIGN KEY constraint failed.*rowid 7777/,
  )
  t.is(await withFile(t, 'torn', '', count), 'n\n0\n')
  t.regex(await withFile(t, 'torn', ring, 'BEGIN; .import FILE t'), /line 2: FOREIGN KEY.*PRAGMA defer_foreign_keys/)
  t.is(
    await withFile(t, 'torn', ring, `BEGIN; PRAGMA defer_foreign_keys = ON; .import FILE t; COMMIT; ${count}`),
    'n\n2000\n',
  )
  const other = 'CREATE TABLE u (id, next REFERENCES t); .import FILE u'
  t.is(await withFile(t, 'ring', 'id,next\n1,1\n2,8888\n', other), 'line 3: FOREIGN KEY constraint failed')
  const keyless = 'PRAGMA foreign_keys = OFF; CREATE TABLE t (id, next REFERENCES t (id)); .import FILE t'
  t.is(await withFile(t, 'unchecked', ring, keyless), '')
})

test.serial('a refused row names its own line, whatever its table does on a conflict', async (t) => {
  const csv = `a,b\n${Array.from({ length: 200 }, (_, i) => `${i},x\n`).join('')}7,y\n`
  const cases = [
    ['FAIL', ''],
    ['FAIL', 'BEGIN;'],
    ['ROLLBACK', ''],
  ]
  const said = cases.map(([action, begin], i) =>
    withFile(t, `conflict-${i}`, csv, `CREATE TABLE t (a UNIQUE ON CONFLICT ${action}, b); ${begin} .import FILE t`),
  )
  for (const each of await Promise.all(said)) t.is(each, 'line 202: UNIQUE constraint failed: t.a')
})

test.serial('a script is not far ahead of whoever reads its output, which would pile up in its memory', async (t) => {
  const [address] = cluster.addresses as [string]
  await using client = await clientFromFlags({ addresses: address }, { database: 'slow' })
  const rows = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 8) SELECT zeroblob(500000) FROM n'
  const script = `${rows}; CREATE TABLE late (a)`
  const child = spawn(process.execPath, [cliPath, 'shell', '-s', address, '--mode', 'csv', 'slow', script])
  const closed = once(child, 'close')
  let bytesBehind = 0
  for await (const chunk of child.stdout as AsyncIterable<Buffer>)
    if ((await client.query('SELECT 1 FROM sqlite_master')).length > 0) bytesBehind += chunk.length
  t.deepEqual(await closed, [0, null])
  t.true(bytesBehind < 1_000_000, `${bytesBehind} bytes`)
})

test.serial('Ctrl-C ends a script whose output nobody takes', async (t) => {
  const script = 'SELECT zeroblob(4000000); SELECT 2'
  const child = spawn(process.execPath, [cliPath, 'shell', '-s', cluster.addresses[0]!, '--mode=csv', 'unread', script])
  t.teardown(() => child.kill('SIGKILL'))
  const said = text(child.stderr)
  // The row is written at once, and is more than a pipe takes.
  for (let bytes = 0; bytes < 100; bytes += (child.stdout.read() as Buffer | null)?.length ?? 0)
    await once(child.stdout, 'readable')
  child.kill('SIGINT')
  t.deepEqual(await once(child, 'exit'), [130, null])
  t.regex(await said, /^dqlite: ended by Ctrl-C \(at .*line 1 of the command\)\n$/)
})

test.serial('booleans that are written as CSV and imported again are no texts', async (t) => {
  const make = 'CREATE TABLE t (id, paid BOOLEAN);'
  const csv = await withFile(t, 'flags', '', `${make} INSERT INTO t VALUES ('a', true), ('b', false); SELECT * FROM t`)
  const script = `${make} .import FILE t; SELECT id, typeof(paid) AS type FROM t WHERE paid`
  t.is(await withFile(t, 'flags-again', csv, script), 'id,type\na,integer\n')
})

test.serial('rows that are imported into a temporary table leave no table in the database', async (t) => {
  const script = 'CREATE TEMP TABLE stage (a); .import FILE stage; SELECT * FROM stage; .tables'
  t.is(await withFile(t, 'staged', 'a\n1\n', script), 'a\n1\n')
})
