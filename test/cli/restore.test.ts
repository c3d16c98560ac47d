/** `dqlite restore` into members of ours: every kind of value in every kind of column, and ends that nobody hears of. */
import anyTest, { type ExecutionContext } from 'ava'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import fs, { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import net from 'node:net'
import path from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { mock } from 'node:test'
import { cliPath, freePorts } from '../../lib/cli/node-process.js'
import { restoreFile } from '../../lib/cli/restore.js'
import { planOf } from '../../lib/cli/restore-plan.js'
import { functionsQuery, type MembersFunctions, SqliteFile } from '../../lib/cli/sqlite-file.js'
import { mergeWal } from '../../lib/cli/wal-merge.js'
import { connect, type Client } from '../../lib/client/client.js'
import { encodeRequest, metricsFormat } from '../../lib/codec/client-protocol.js'
import type { SqlValue } from '../../lib/codec/tuple.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { Node } from '../../lib/node/node.js'
import { startOwnCluster } from '../support/cluster.js'
import { dqlite, dqliteIn, dqliteWith } from '../support/command.js'
import { startNodes } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'

// Members and restores are in this process: all at once they keep its loop from answering within the time limits.
const test = anyTest.serial

const values = [
  'NULL',
  '2',
  '-9223372036854775808',
  '9007199254740993',
  '2.0',
  '0.0',
  '-0.0',
  '1e15',
  '9007199254740992.0',
  '1e300',
  '5e-324',
  '0.1',
  '9e999',
  '-9e999',
  "''",
  "'2.0'",
  "CAST(x'610062' AS TEXT)",
  "CAST(x'ff' AS TEXT)",
  "x''",
  "x'00ff'",
]

const columns = ['v', 'v BLOB', 'v TEXT', 'v INTEGER', 'v REAL', 'v NUMERIC', 'v BOOLEAN', 'v DATETIME']
const strictColumns = ['v ANY', 'v REAL']

/** One member, and a directory for files. */
async function start(t: ExecutionContext): Promise<{ dir: string; address: string }> {
  const dir = temporaryDirectory(t)
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const [address] = cluster.addresses as [string]
  return { dir, address }
}

/** The same, with transactions of 300 kB at most. */
async function startLimited(t: ExecutionContext): Promise<{ dir: string; address: string }> {
  const dir = temporaryDirectory(t)
  const [port] = (await freePorts(1)) as [number]
  const address = `127.0.0.1:${port}`
  const node = await Node.start({ id: 1, address, dir, limits: { transactionBytesMax: 300_000 } })
  t.teardown(() => node.close())
  return { dir, address }
}

/** What `dqlite backup` would write, without its process and its pace. */
async function fileOf(source: Client, dir: string): Promise<string> {
  const { main, wal } = await source.dump()
  const file = path.join(dir, 'source.db')
  writeFileSync(file, mergeWal(main, wal))
  return file
}

/** What `dqlite restore` fails with, or nothing. Without a process, which costs more than the work. */
const failureOf = (address: string, file: string, database: string): Promise<string> =>
  restoreFile(file, database, { addresses: address }, new AbortController().signal).then(
    () => '',
    (error: Error) => error.message,
  )

test('each kind of value comes back from a backup as it was, whatever its column is declared as', async (t) => {
  const { dir, address } = await start(t)
  const tables = [
    ...columns.map((column) => ({ column, kind: '', fitting: values })),
    ...strictColumns.map((column) => ({
      column,
      kind: 'STRICT',
      fitting: column === 'v ANY' ? values : values.filter((value) => !/['x]/.test(value)),
    })),
  ]
  const open = (database: string) => connect({ addresses: [address], database })
  await using source = await open('source')
  for (const [i, { column, kind, fitting }] of tables.entries())
    await source.exec(
      `CREATE TABLE t${i} (${column}) ${kind}; INSERT INTO t${i} VALUES ${fitting.map((value) => `(${value})`).join(', ')}`,
    )
  const file = path.join(dir, 'source.db')
  t.is((await dqlite('backup', '-s', address, 'source', file)).stderr, '')
  t.is((await dqlite('restore', '-s', address, file, 'copy')).stderr, '')
  await using copy = await open('copy')
  for (const [i, { column, fitting }] of tables.entries()) {
    const stored = `SELECT typeof(v) AS type, quote(v) AS value, hex(CAST(v AS BLOB)) AS bytes FROM t${i}`
    const rows = await source.query(stored)
    t.is(rows.length, fitting.length)
    t.deepEqual(await copy.query(stored), rows, column)
  }
})

test('tables come back that have the names of what a restore uses', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  const names = ['table_xinfo', 'table_list', 'index_list', 'index_xinfo'].map((name) => `pragma_${name}`)
  names.push('dqlite_counts', 'DQLITE_COUNTS_')
  for (const name of names)
    await source.exec(`CREATE TABLE ${name} (k PRIMARY KEY DESC) WITHOUT ROWID; INSERT INTO ${name} VALUES (1), (2)`)
  await source.exec(`CREATE TABLE c (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE c;
    INSERT INTO sqlite_sequence VALUES ('later', 7)`)
  t.is(await failureOf(address, await fileOf(source, dir), 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  for (const sql of [...names, 'sqlite_sequence'].map((name) => `SELECT * FROM ${name}`))
    t.deepEqual(await copy.query(sql), await source.query(sql))
})

test('tables come back whose foreign keys name what comes later: a table, an index, each other', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE child (a REFERENCES parent (id), b REFERENCES parent (name), c REFERENCES other (id));
    CREATE TABLE parent (id INTEGER PRIMARY KEY, name, o REFERENCES other (id) DEFERRABLE INITIALLY DEFERRED);
    CREATE UNIQUE INDEX names ON parent (name);
    CREATE TABLE other (id INTEGER PRIMARY KEY, p REFERENCES parent (id) DEFERRABLE INITIALLY DEFERRED);
    BEGIN; INSERT INTO parent VALUES (1, 'x', 2); INSERT INTO other VALUES (2, 1); COMMIT;
    INSERT INTO child VALUES (1, 'x', 2)`)
  const file = await fileOf(source, dir)
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  t.deepEqual([...(await copy.query('SELECT a, b, c FROM child'))], [{ a: 1, b: 'x', c: 2 }])
  t.deepEqual([...(await copy.query('PRAGMA foreign_key_check'))], [])
  await t.throwsAsync(copy.exec('INSERT INTO child VALUES (7, NULL, NULL)'), { message: /FOREIGN KEY/ })
})

test('a schema with texts in double quotes comes back, though programs may not write them any more', async (t) => {
  const { dir, address } = await start(t)
  const old = 'CREATE TABLE person (name CHECK (name <> "nobody")); INSERT INTO person VALUES ("Ada")'
  t.is((await dqlite('shell', '-s', address, 'source', old)).stderr, '')
  await using source = await connect({ addresses: [address], database: 'source' })
  const file = await fileOf(source, dir)
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  await copy.exec("INSERT INTO person VALUES ('Grace')")
  await t.throwsAsync(copy.exec("INSERT INTO person VALUES ('nobody')"), { code: 'SQLITE_CONSTRAINT_CHECK' })
  await t.throwsAsync(copy.exec('INSERT INTO person VALUES ("Linus")'), { message: /^no such column: "Linus"/ })
  t.deepEqual([...(await copy.query('SELECT name FROM person'))], [{ name: 'Ada' }, { name: 'Grace' }])
})

test('a table without rowid comes back, though an index has all its columns in another order', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (a, b, PRIMARY KEY (a, b)) WITHOUT ROWID; CREATE INDEX i ON t (b);
    INSERT INTO t VALUES (1, 2), (2, 1);
    CREATE TABLE u (a COLLATE NOCASE, b, PRIMARY KEY (a COLLATE BINARY DESC)) WITHOUT ROWID; CREATE INDEX j ON u (a, b);
    INSERT INTO u VALUES ('a', 2), ('A', 1)`)
  const file = await fileOf(source, dir)
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  for (const all of ['SELECT * FROM t ORDER BY b', 'SELECT * FROM u ORDER BY b'])
    t.deepEqual(await copy.query(all), await source.query(all))
})

test('a table comes back in parts whose CHECK and partial index call it by its name', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const node = await Node.start({ id: 1, address, dir, limits: { transactionBytesMax: 1_000_000 } })
  t.teardown(() => node.close())
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE "child" (a REFERENCES "t" (a));
    CREATE TABLE "t" (a UNIQUE, b, up REFERENCES "t" (a), CHECK ("t".a > 0));
    CREATE INDEX i ON "t" (a) WHERE "t".a > 1`)
  for (let a = 1; a <= 4; a++) await source.exec('INSERT INTO t VALUES (?, zeroblob(400000), 1)', [a])
  await source.exec('INSERT INTO child VALUES (4)')
  const file = await fileOf(source, dir)
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  for (const all of ['SELECT name, sql FROM sqlite_master ORDER BY name', 'SELECT a, length(b) FROM t'])
    t.deepEqual(await copy.query(all), await source.query(all))
})

const wide = Array.from({ length: 1998 }, (_, i) => `c${i}`)
for (const [what, sql, queries, before] of [
  [
    'rowids come back, though columns have their names',
    `CREATE TABLE t (rowid, _rowid_); INSERT INTO t (oid, rowid) VALUES (7, 'a');
     CREATE TABLE u (a, ROWID AS (a + 1)); INSERT INTO u (oid, a) VALUES (9, 1)`,
    ['SELECT oid AS o, * FROM t', 'SELECT oid AS o, * FROM u'],
  ],
  [
    'a table of 1998 columns comes back',
    `CREATE TABLE t (${wide.join()}); INSERT INTO t (c2, c1997) VALUES (2.0, 'z')`,
    ['SELECT * FROM t', 'SELECT typeof(c2) FROM t'],
  ],
  [
    'counters that were deleted do not come back',
    'CREATE TABLE t (a INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO t VALUES (5); DELETE FROM sqlite_sequence',
    ['SELECT * FROM sqlite_sequence'],
  ],
  [
    'a counter comes back that was set by hand, though no table counts any more',
    `CREATE TABLE gone (a INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE gone;
     CREATE TABLE t (a INTEGER PRIMARY KEY); INSERT INTO sqlite_sequence VALUES ('t', 1000)`,
    ['SELECT * FROM sqlite_sequence', 'SELECT name FROM sqlite_master ORDER BY name'],
  ],
  [
    'the version of a database whose tables were dropped gives way to that of the file, also to 0',
    'CREATE TABLE t (a)',
    ['PRAGMA user_version', 'PRAGMA application_id'],
    'PRAGMA user_version = 9; PRAGMA application_id = 3',
  ],
] as const)
  test(what, async (t) => {
    const { dir, address } = await start(t)
    await using source = await connect({ addresses: [address], database: 'source' })
    await using copy = await connect({ addresses: [address], database: 'copy' })
    await source.exec(sql)
    if (before !== undefined) await copy.exec(before)
    const file = await fileOf(source, dir)
    t.is(await failureOf(address, file, 'copy'), '')
    for (const query of queries) t.deepEqual([...(await copy.query(query))], [...(await source.query(query))], query)
  })

test('a table of 1999 columns is refused by its name, with what to do', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`CREATE TABLE t (${wide.join()}, last)`)
  t.regex(await failureOf(address, await fileOf(source, dir), 'copy'), /table t .*too many columns.*\.dump/)
})

test('the log of a file is found behind a link; no backup is put beside a log that SQLite would apply to it', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a)')
  const [file, link] = [await fileOf(source, dir), path.join(dir, 'link.db')]
  writeFileSync(`${file}-wal`, 'x')
  symlinkSync(file, link)
  t.regex(await failureOf(address, link, 'copy'), /source\.db-wal holds a part of the database/)
  t.regex((await dqlite('backup', '-s', address, '--force', 'source', file)).stderr, /source\.db-wal .*another name/)
  const other = path.join(dir, 'other.db')
  writeFileSync(`${other}-journal`, 'x')
  t.regex((await dqlite('backup', '-s', address, 'source', other)).stderr, /other\.db-journal .*another name/)
  t.false(existsSync(other))
})

test('a log that cannot be looked at is not taken for none', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a)')
  const file = await fileOf(source, dir)
  symlinkSync(`${file}-wal`, `${file}-wal`)
  t.regex(await failureOf(address, file, 'copy'), /cannot tell whether there is a .*-wal: ELOOP/)
})

test('a checksum that cannot be read is not taken for none', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a)')
  const file = await fileOf(source, dir)
  mkdirSync(`${file}.sha256`) // root may read what has no permissions
  t.regex(await failureOf(address, file, 'copy'), /cannot read .*source\.db\.sha256/)
})

test('who restores a dump in SQL is told what reads it', async (t) => {
  const dump = Buffer.from('BEGIN;\nCREATE TABLE t (a);\nCOMMIT;\n')
  await t.throwsAsync(SqliteFile.open('a.sql', dump.length, [dump]), { message: /dqlite shell .* < a\.sql/ })
})

test('a file comes whole through a pipe that brings its header in pieces', async (t) => {
  const { dir, address } = await start(t)
  const source = await connect({ addresses: [address], database: 'source' })
  t.teardown(() => source.close())
  await source.exec('CREATE TABLE t (a)')
  const bytes = readFileSync(await fileOf(source, dir))
  const pieces = [bytes.subarray(0, 10), bytes.subarray(10, 300), bytes.subarray(300)]
  mock.method(fs, 'createReadStream', () => Readable.from(pieces), { times: 1 })
  syncBuiltinESMExports()
  const parts = await SqliteFile.read('pipe').finally(syncBuiltinESMExports)
  const file = await SqliteFile.open('pipe', bytes.length, parts)
  t.teardown(() => file.close())
  t.is(await file.problem(), undefined)
})

test('a schema that is not UTF-8 is refused, not changed', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec("CREATE TABLE t (a DEFAULT 'caf?')")
  const { main } = await source.dump()
  main[Buffer.from(main).indexOf('caf?') + 3] = 0xe9
  const file = path.join(dir, 'source.db')
  writeFileSync(file, main)
  t.regex(await failureOf(address, file, 'copy'), /definition of t is not UTF-8/)
})

test('a database that has stayed in UTF-16 is not filled with the bytes of UTF-8', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec("CREATE TABLE t (a); INSERT INTO t VALUES ('abcd')")
  await using copy = await connect({ addresses: [address], database: 'copy' })
  await copy.exec("PRAGMA encoding = 'UTF-16le'; CREATE TABLE old (a); DROP TABLE old")
  t.regex(await failureOf(address, await fileOf(source, dir), 'copy'), /database copy is in UTF-16/)
})

for (const inParts of [false, true])
  test(`virtual tables come back, and work for who was connected before: ${inParts ? 'in parts' : 'as a whole'}`, async (t) => {
    const { dir, address } = await start(t)
    await using source = await connect({ addresses: [address], database: 'source' })
    await source.exec(`
      CREATE TABLE doc (body);
      CREATE VIRTUAL TABLE "the ""index" USING fts5(body, content = doc);
      CREATE TRIGGER indexes AFTER INSERT ON doc BEGIN INSERT INTO "the ""index" (rowid, body) VALUES (new.rowid, new.body); END;
      CREATE VIEW found AS SELECT rowid AS id, hex(body) AS bytes FROM "the ""index"('word');
      INSERT INTO doc (rowid, body) VALUES (7, 'word ' || CAST(x'00ff' AS TEXT)), (9, 'other');
      CREATE VIRTUAL TABLE bare USING fts5(a, content = ''); INSERT INTO bare (rowid, a) VALUES (3, 'only indexed');
      CREATE VIRTUAL TABLE older USING fts4(a); INSERT INTO older VALUES ('one word'), ('other');
      CREATE VIRTUAL TABLE older_bare USING fts4(a, content=''); CREATE VIRTUAL TABLE unfilled USING fts4(content=doc);
      CREATE VIRTUAL TABLE terms USING fts5vocab(bare, row);
      CREATE VIRTUAL TABLE box USING rtree(id, low, high, +note);
      WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)
        INSERT INTO box SELECT i, i, i + 2, zeroblob(4000) FROM n`)
    const nodes = await startNodes(t, 1, inParts ? { limits: { transactionBytesMax: 1024 * 1024 } } : {})
    const target = nodes[0]!.address
    await using copy = await connect({ addresses: [target], database: 'copy' })
    await t.throwsAsync(copy.query('SELECT * FROM box'), { message: /no such table/ })
    const file = path.join(dir, 'source.db')
    t.is((await dqlite('backup', '-s', address, 'source', file)).stderr, '')
    t.is(await failureOf(target, file, 'copy'), '')
    t.is((await copy.query(`SELECT 1 FROM sqlite_master WHERE sql GLOB 'CREATE TABLE "doc"*'`)).length, Number(inParts))
    for (const db of [source, copy])
      await db.exec("INSERT INTO doc VALUES ('a later word'); DELETE FROM box WHERE id = 99")
    for (const [sql, count] of [
      ['SELECT * FROM found', 2],
      ["SELECT rowid FROM bare('indexed')", 1],
      ['SELECT * FROM terms', 2],
      ["SELECT offsets(older) FROM older WHERE a MATCH 'word'", 1],
      ['SELECT id, length(note) FROM box WHERE low <= 100 AND high >= 100', 2],
      ['PRAGMA integrity_check', 1],
    ] as const) {
      const rows = await copy.query(sql)
      t.deepEqual(rows, await source.query(sql), sql)
      t.is(rows.length, count, sql)
    }
  })

test('a virtual table that stores nothing comes alone; one whose module the members lack leaves nothing', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE VIRTUAL TABLE sizes USING dbstat')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  await copy.exec('CREATE TABLE old (a); DROP TABLE old')
  const [file, foreign] = [await fileOf(source, dir), path.join(dir, 'foreign.db')]
  writeFileSync(foreign, readFileSync(file, 'latin1').replace('dbstat', 'theirs'), 'latin1')
  t.regex(await failureOf(address, foreign, 'copy'), /virtual table sizes.*no such module: theirs/)
  t.is(await failureOf(address, file, 'copy'), '')
  t.like(await copy.query('SELECT name FROM sizes'), [{ name: 'sqlite_schema' }])
})

test('an index of words comes back that takes its columns from a view', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec("CREATE VIEW v AS SELECT 1 AS rowid, 'tea' AS a; CREATE VIRTUAL TABLE f USING fts4(content=v)")
  t.is(await failureOf(address, await fileOf(source, dir), 'copy'), '')
})

test('one whose content was renamed does not make a file count as damaged', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE c (a); CREATE VIRTUAL TABLE f USING fts4(content=c); ALTER TABLE c RENAME TO t')
  t.regex(await failureOf(address, await fileOf(source, dir), 'copy'), /cannot open the virtual table f: no such table/)
})

test('nothing is called restored that lacks its tokenizer, or hides a statement in its schema', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`CREATE TABLE t (a); INSERT INTO t VALUES (1); CREATE VIEW v AS SELECT 1, 'placeholder';
    CREATE VIRTUAL TABLE words USING fts5(a, tokenize = porter)`)
  const file = await fileOf(source, dir)
  const content = readFileSync(file, 'latin1')
  for (const [from, to, refusal] of [
    ['porter', 'theirs', /virtual table words.*no such tokenizer/],
    [", 'placeholder'", '; DELETE FROM t', /hidden behind the definition of v/],
    ["VIEW v AS SELECT 1, 'place", "TEMP VIEW v AS SELECT 1, '", /v says that it is temporary/],
    [/$/, 'padding', /ends amid a page/],
  ] as const) {
    writeFileSync(file, content.replace(from, to), 'latin1')
    t.regex(await failureOf(address, file, 'copy'), refusal)
  }
})

test('rows come back whose table the schema spells in a way that only SQLite would accept', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE TABLE b (v);
    INSERT INTO a VALUES (7); INSERT INTO b VALUES (8); PRAGMA writable_schema = ON;
    UPDATE sqlite_master SET type = 'Table' || char(0), name = upper(name) || char(0), sql = sql || char(0, 120);
    UPDATE sqlite_master SET type = CAST(type AS BLOB), name = CAST(name AS BLOB), sql = CAST(sql AS BLOB) WHERE name = 'B'`)
  t.is(await failureOf(address, await fileOf(source, dir), 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  t.deepEqual(await copy.query('SELECT id, v, seq FROM a, b, sqlite_sequence'), [{ id: 7, v: 8, seq: 7 }])
  t.like(await dqlite('backup', '-s', address, '--keep', '1', 'source', dir), { status: 0, stderr: '' })
})

test('a file is not called damaged for a collation or a tokenizer that only the members have', async (t) => {
  const { address } = await start(t)
  for (const [i, [sql, rows]] of (
    [
      ['CREATE TABLE t (a COLLATE nocase UNIQUE, b, c)', 1],
      ['CREATE TABLE t (a COLLATE nocase PRIMARY KEY) WITHOUT ROWID'],
      ['CREATE VIRTUAL TABLE t USING fts5(a, tokenize = porter)'],
    ] as const
  ).entries()) {
    await using source = await connect({ addresses: [address], database: `source${i}` })
    await source.exec(`${sql}; INSERT INTO t (a) VALUES ('a')`)
    const main = Buffer.from((await source.dump()).main)
    main.write('theirs', main.toString('latin1').search(/nocase|porter/))
    const file = await SqliteFile.open('file', main.length, [main])
    t.teardown(() => file.close())
    t.is(await file.problem(), undefined, sql)
    if (rows !== undefined) t.like(await planOf(file, 'file'), { rows })
  }
})

test('such a file is called damaged if it is', async (t) => {
  const { address } = await start(t)
  const damages = {
    'a row less on a page': (main: Buffer) => void main[4096 + 4]!--,
    'a chain of pages that ends early': (main: Buffer) => main.fill(0, main.length - 8192, main.length - 8188),
    'a value that is longer than its row': (main: Buffer) => void (main[main.indexOf('xshort') - 1]! += 2),
  }
  for (const [i, kind] of ['', 'WITHOUT ROWID'].entries()) {
    await using source = await connect({ addresses: [address], database: `source${i}` })
    await source.exec(`CREATE TABLE t (a COLLATE nocase PRIMARY KEY, b) ${kind};
      INSERT INTO t VALUES ('x', 'short'), ('y', zeroblob(20000))`)
    for (const [what, damage] of Object.entries(damages).slice(0, kind === '' ? 3 : 2)) {
      const main = Buffer.from((await source.dump()).main)
      main.write('theirs', main.indexOf('nocase'))
      damage(main)
      const file = await SqliteFile.open('file', main.length, [main])
      t.teardown(() => file.close())
      t.regex(String(await file.problem()), /Fragmentation|overflow list|malformed/, `${what} ${kind}`)
    }
  }
})

test("a file is not called damaged for a function of theirs that has the name of one of SQLite's", async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const functions = {
    lower: { call: (text: string) => text.toLowerCase(), deterministic: true },
    upper: { call: (text: string, locale: string) => text.toLocaleUpperCase(locale), deterministic: true },
  }
  const node = await Node.start({ id: 1, address, dir, functions })
  t.teardown(() => node.close())
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (a CHECK (lower(a) <> a)); CREATE INDEX i ON t (lower(a)); INSERT INTO t VALUES ('Ä');
    CREATE TABLE u (a); CREATE INDEX j ON u (upper(a, 'tr')); INSERT INTO u VALUES ('i');
    CREATE TABLE v (a); CREATE INDEX k ON v (trim(a)); INSERT INTO v VALUES ('intact')`)
  const file = path.join(dir, 'source.db')
  t.is((await dqlite('backup', '-s', address, 'source', file)).stderr, '')
  t.is((await dqlite('restore', '-s', address, file, 'copy')).stderr, '')
  // What SQLite's own functions find still counts.
  const damaged = Buffer.from(readFileSync(file).toString('latin1').replace('intact', 'broken'), 'latin1')
  const opened = await SqliteFile.open('file', damaged.length, [damaged])
  t.teardown(() => opened.close())
  const theirs: MembersFunctions = () => source.query<SqlValue[]>(functionsQuery, [], { rowMode: 'array' })
  t.is(await opened.problem(theirs), 'row 1 missing from index k')
  await node.close()
  await t.throwsAsync(restoreFile(file, 'other', { addresses: address, timeout: '50' }, new AbortController().signal), {
    message: /upper\(\); unless the members have replaced a function of SQLite's, which they could not be asked: ./,
  })
})

test('what another SQLite has computed is backed up and restored, with a warning', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (a, s AS (round(a, 2)) STORED, v AS (round(a, 2))); CREATE TABLE u (b UNIQUE, same AS (b) STORED);
    CREATE INDEX i ON t (round(a, 2)); CREATE INDEX j ON t (v); CREATE INDEX k ON t (a) WHERE round(a, 2) = 2.6;
    INSERT INTO t VALUES (2.61), (2.62), (2.63), (2.64); INSERT INTO u VALUES ('intact');
    PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, ', 2', ', 1'); PRAGMA writable_schema = RESET`)
  const file = path.join(dir, 'source.db')
  t.regex(
    (await dqlite('backup', '-s', address, 'source', file)).stderr,
    /^[^\n]*warning: index ., ., . holds other.*REINDEX/,
  )
  const { stdout, stderr } = await dqlite('restore', '-s', address, file, 'copy')
  t.regex(stderr, /^.*built anew\n.*in table t .*stored columns \("s"\).*\n$/)
  t.regex(stdout, /2 tables, 5 rows/)
  t.regex(
    (await dqlite('backup', '-s', address, '--keep', '1', 'source', dir)).stderr,
    /was written, but older backups were not removed/,
  )
  const damaged = path.join(dir, 'damaged.db')
  writeFileSync(damaged, readFileSync(file, 'latin1').replace('intact', 'broken'), 'latin1')
  t.regex(await failureOf(address, damaged, 'other'), /is damaged/)
})

test('but an index by an expression with more entries than there are rows is damage', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (a); CREATE TABLE u (a); CREATE INDEX i ON t (lower(a)); INSERT INTO t VALUES ('A'); PRAGMA writable_schema = ON;
    UPDATE sqlite_schema SET rootpage = 5 - rootpage WHERE type = 'table'; PRAGMA writable_schema = RESET`)
  t.regex(await failureOf(address, await fileOf(source, dir), 'copy'), /is damaged: wrong # of entries in index i$/)
})

test('a damaged index of words is not taken for one that lacks its tokenizer, nor hidden by such a one', async (t) => {
  const { address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(
    "CREATE VIRTUAL TABLE p USING fts5(a, tokenize = porter); CREATE VIRTUAL TABLE t USING fts5(a); INSERT INTO t VALUES ('intact')",
  )
  const { main } = await source.dump()
  for (const [changes, problem] of [
    [{ t_content: 't_contemt' }, /SQL logic error/],
    [{ porter: 'theirs', '0intact': '0broken' }, /checksum mismatch for table "t"/],
  ] as const) {
    let content = Buffer.from(main).toString('latin1')
    for (const [from, to] of Object.entries(changes)) content = content.replaceAll(from, to)
    const file = await SqliteFile.open('file', main.length, [Buffer.from(content, 'latin1')])
    t.teardown(() => file.close())
    t.regex(String(await file.problem()), problem)
  }
})

test('a database in UTF-16 has a backup, which only a restore refuses', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec("PRAGMA encoding = 'UTF-16be'; CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES ('é')")
  const file = path.join(dir, 'source.db')
  t.is((await dqlite('backup', '-s', address, 'source', file)).stderr, '')
  t.regex(await failureOf(address, file, 'copy'), /source\.db is not in UTF-8/)
})

test('a restore says that auto_vacuum is left behind, and how it is set', async (t) => {
  const { dir, address } = await start(t)
  const shell = (database: string, script: string) => dqlite('shell', '-s', address, '--mode', 'csv', database, script)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('PRAGMA auto_vacuum = 2; VACUUM; CREATE TABLE t (a)')
  const file = await fileOf(source, dir)
  const { status, stderr } = await dqlite('restore', '-s', address, file, 'copy')
  t.is(status, 0)
  const remedy = /warning: auto_vacuum .*"(.+)"/.exec(stderr)?.[1]
  t.is((await shell('copy', `${remedy}; PRAGMA auto_vacuum`)).stdout.slice(-14), 'auto_vacuum\n2\n')
})

test('a restore names what it leaves out for a name that SQLite keeps for itself, and nothing that is its own', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE); ANALYZE;
    PRAGMA writable_schema = ON; CREATE TABLE SQLite_mine (a)`)
  const { status, stderr } = await dqlite('restore', '-s', address, await fileOf(source, dir), 'copy')
  t.is(status, 0)
  t.regex(stderr, /warning: not restored, .*: SQLite_mine\n$/)
})

type Fate = 'arrives' | 'is kept' | 'is lost' | 'has no answer' | 'has half an answer'

/** Two of the four rows of `largeFile`, and a bit. */
const halfAnswerBytes = 1_000_000

/** Stands before a member, and decides what becomes of a request and its connection. */
class Gate {
  readonly #server: net.Server
  /** With a promise the request arrives after it. */
  onRequest: (bytes: Buffer) => Fate | Promise<unknown> = () => 'arrives'

  constructor(port: number, to: number) {
    this.#server = net.createServer((socket) => {
      const member = net.connect(to, '127.0.0.1')
      let fate: Fate = 'arrives'
      let answeredBytes = 0
      socket.on('data', (bytes: Buffer) => {
        if (fate === 'is kept') return // the rest of a large request
        const decision = this.onRequest(bytes)
        if (decision instanceof Promise) {
          socket.pause()
          void decision.then(() => member.write(bytes, () => socket.resume()))
          return
        }
        fate = decision
        if (fate === 'is lost') socket.destroy()
        else if (fate !== 'is kept') member.write(bytes)
      })
      member.on('data', (bytes) => {
        if (fate === 'has no answer') socket.destroy()
        else if (fate === 'has half an answer' && (answeredBytes += bytes.length) > halfAnswerBytes) socket.end()
        else socket.write(bytes)
      })
      for (const [one, other] of [
        [socket, member],
        [member, socket],
      ] as const)
        one.on('error', () => undefined).on('close', () => other.destroy())
    })
    this.#server.listen(port, '127.0.0.1')
  }

  /** Of the next COMMIT. */
  set commit(fate: Fate) {
    this.onRequest = (bytes) => {
      if (!bytes.includes('COMMIT')) return 'arrives'
      this.onRequest = () => 'arrives'
      return fate
    }
  }

  close(): void {
    this.#server.close()
  }
}

async function startBehindGate(
  t: ExecutionContext,
  limits: NodeOptions['limits'] = {},
): Promise<{ dir: string; address: string; gate: Gate }> {
  const dir = temporaryDirectory(t)
  const [port, behind] = (await freePorts(2)) as [number, number]
  const address = `127.0.0.1:${port}`
  const gate = new Gate(port, behind)
  t.teardown(() => gate.close())
  const node = await Node.start({ id: 1, address, bind: `127.0.0.1:${behind}`, dir, limits })
  t.teardown(() => node.close())
  return { dir, address, gate }
}

test('a restore says whether it took place, also if nobody has answered its COMMIT, and after a signal', async (t) => {
  const dir = temporaryDirectory(t)
  const [port, behind] = (await freePorts(2)) as [number, number]
  const address = `127.0.0.1:${port}`
  const gate = new Gate(port, behind)
  t.teardown(() => {
    gate.close()
  })
  const node = await Node.start({ id: 1, address, bind: `127.0.0.1:${behind}`, dir })
  t.teardown(() => node.close())
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a UNIQUE); CREATE INDEX i ON t (a); INSERT INTO t VALUES (1), (2), (3)')
  const file = await fileOf(source, dir)

  gate.commit = 'is lost'
  const lost = await dqlite('restore', '-s', address, file, 'copy')
  t.regex(lost.stderr, /; nothing was restored: run it again\n$/)

  for (const [request, signal, status, word] of [
    [Buffer.from(encodeRequest({ type: 'cluster', format: metricsFormat })), 'SIGINT', 130, 'Ctrl-C'],
    ['INSERT', 'SIGINT', 130, 'Ctrl-C'],
    ['CREATE INDEX', 'SIGTERM', 143, 'SIGTERM'],
  ] as const) {
    const child = spawn(process.execPath, [cliPath, 'restore', '-s', address, file, 'copy'])
    gate.onRequest = (bytes) => {
      if (!bytes.includes(request)) return 'arrives'
      child.kill(signal)
      gate.onRequest = () => 'arrives' // a second signal would end it without a word
      return 'is kept' // nobody waits for an answer
    }
    const said = text(child.stderr)
    t.deepEqual(await once(child, 'close'), [status, null])
    t.is(await said, `dqlite: nothing was restored: ${word}\n`)
  }

  // Lost before its COMMIT, while somebody else makes as many tables as the file has entries.
  await using other = await connect({ addresses: [address], database: 'other' })
  const { early } = await other.transaction(async (tx) => {
    await tx.exec('CREATE TABLE x (a); CREATE TABLE y (a)')
    const restoring = failureOf(address, file, 'other')
    await new Promise<void>((resolve) => {
      gate.onRequest = (bytes) => {
        if (!bytes.includes('PRAGMA foreign_keys')) return 'arrives'
        resolve()
        return 'is lost'
      }
    })
    return { early: restoring }
  })
  t.regex(await early, /; nothing was restored: run it again$/)

  gate.commit = 'has no answer'
  const settled = await dqlite('restore', '-s', address, file, 'copy')
  t.deepEqual([settled.status, settled.stderr], [0, ''])
  t.regex(settled.stdout, /^copy has what .* has: 1 tables, 3 rows, checked\n$/)
})

test('a restore whose COMMIT has no answer is not misled by what others write meanwhile', async (t) => {
  const { dir, address, gate } = await startBehindGate(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)')
  const file = await fileOf(source, dir)
  for (const [database, fate, sql, said] of [
    ['migrated', 'is lost', 'CREATE TABLE t (a)', /somebody else has written/],
    ['taken', 'is lost', 'CREATE TABLE u (a)', /nothing was restored/],
    ['extended', 'has no answer', 'CREATE TABLE u (a)', /^$/],
  ] as const) {
    await using other = await connect({ addresses: [address], database, retryBusy: true })
    let written: Promise<unknown> | undefined
    gate.onRequest = (bytes) => {
      if (!bytes.includes('COMMIT')) return 'arrives'
      // The restore looks when the other one has written.
      gate.onRequest = (next) => (next.includes('BEGIN') ? 'is lost' : 'arrives')
      written = other.exec(sql).finally(() => (gate.onRequest = () => 'arrives'))
      return fate
    }
    t.regex(await failureOf(address, file, database), said)
    await written
  }
})

test('a file that has nothing but a version is not restored by a COMMIT that is lost', async (t) => {
  const { dir, address, gate } = await startBehindGate(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('PRAGMA user_version = 7')
  const file = await fileOf(source, dir)
  gate.commit = 'is lost'
  t.regex(await failureOf(address, file, 'copy'), /; nothing was restored: run it again$/)
  gate.commit = 'has no answer'
  t.is(await failureOf(address, file, 'copy'), '')
})

test('a backup does not replace a file that has appeared while it ran', async (t) => {
  const { dir, address, gate } = await startBehindGate(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a)')
  const file = path.join(dir, 'source.db')
  gate.onRequest = (bytes) => {
    if (bytes.includes('source')) writeFileSync(file, 'theirs')
    return 'arrives'
  }
  t.regex((await dqlite('backup', '-s', address, 'source', file)).stderr, /source\.db exists; --force/)
  t.is(readFileSync(file, 'utf8'), 'theirs')
  t.false(readdirSync(dir).some((name) => name.startsWith('source.db.')))
})

test('a backup says what is there when its last steps fail, or a signal comes too late', async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a)')
  const [file, preload] = [path.join(dir, 'source.db'), path.join(dir, 'preload.cjs')]
  for (const [atRename, status, said, isNew] of [
    ['throw new Error()', 1, /an earlier one of that name is unchanged, but without/, false],
    ["if (to.endsWith('sha256')) throw new Error()", 1, /is the new backup, but without/, true],
    ["process.emit('SIGTERM', 'SIGTERM')", 0, /^$/, true],
  ] as const) {
    writeFileSync(file, 'earlier')
    const patch = `fs.rename = async (from, to) => { ${atRename}; await rename(from, to) }`
    writeFileSync(preload, `const fs = require('fs/promises'), { rename } = fs; ${patch}`)
    const run = await dqliteIn({ NODE_OPTIONS: `-r "${preload}"` }, 'backup', '--force', '-s', address, 'source', file)
    t.regex(run.stderr, said)
    t.deepEqual([run.status, readFileSync(file, 'utf8') !== 'earlier'], [status, isNew])
  }
})

const small = { transactionBytesMax: 1_000_000 }

/** Too large for one transaction of a member with these limits. */
async function largeFile(dir: string, address: string, more?: string): Promise<string> {
  await using source = await connect({ addresses: [address], database: 'source', sessionsMax: 1 })
  await source.exec('CREATE TABLE t (a, b); CREATE INDEX i ON t (a)')
  for (let a = 1; a <= 4; a++) await source.exec('INSERT INTO t VALUES (?, zeroblob(400000))', [a])
  if (more !== undefined) await source.exec(more)
  return await fileOf(source, dir)
}

test('a restore in parts does not take the half-filled tables of a second one for its own', async (t) => {
  const { dir, address, gate } = await startBehindGate(t, small)
  const file = await largeFile(dir, address)
  const restoreUntil = async (request: RegExp, signal: NodeJS.Signals, fate: Fate) => {
    const child = spawn(process.execPath, [cliPath, 'restore', '-s', address, file, 'copy'])
    t.teardown(() => child.kill('SIGKILL'))
    await new Promise<void>((resolve) => {
      gate.onRequest = (bytes) => {
        if (!request.test(bytes.toString('latin1'))) return 'arrives'
        child.kill(signal)
        gate.onRequest = () => 'arrives'
        resolve()
        return fate
      }
    })
    return child
  }
  const first = await restoreUntil(/RENAME[^]*CREATE INDEX/, 'SIGSTOP', 'arrives')
  await restoreUntil(/INSERT INTO "dqlite_restore/, 'SIGKILL', 'is kept')
  first.kill('SIGCONT')
  t.deepEqual(await once(first, 'close'), [1, null])
  await using copy = await connect({ addresses: [address], database: 'copy' })
  t.deepEqual([...(await copy.query("SELECT name FROM sqlite_master WHERE name = 't'"))], [])
})

test("a table whose name only begins as that of a part is somebody's: the database is not empty", async (t) => {
  const { dir, address } = await start(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (x)')
  const file = await fileOf(source, dir)
  for (const name of ['dqlite_restore_1', 'dqlite_restore_2024_log', 'dqlite_restore_1st_20240131']) {
    await using target = await connect({ addresses: [address], database: name })
    await target.exec(`CREATE TABLE ${name} (x)`)
    t.regex(await failureOf(address, file, name), /is not empty \(it has dqlite_restore_/, name)
    t.deepEqual([...(await target.query('SELECT name FROM sqlite_master'))], [{ name }])
  }
})

for (const [how, limits, request] of [
  ['in one transaction', {}, 'PRAGMA foreign_keys'],
  ['in parts', small, 'FROM "dqlite_restore'],
] as const)
  test(`a restore ${how} leaves a database alone that somebody has filled since it was found empty`, async (t) => {
    const { dir, address, gate } = await startBehindGate(t, limits)
    const file = await largeFile(dir, address)
    await using other = await connect({ addresses: [address], database: 'copy' })
    gate.onRequest = (bytes) => {
      if (!bytes.includes(request)) return 'arrives'
      gate.onRequest = () => 'arrives'
      return other.exec(`CREATE TABLE theirs (id INTEGER PRIMARY KEY AUTOINCREMENT);
        INSERT INTO theirs VALUES (9); PRAGMA user_version = 3`)
    }
    const failure = await failureOf(address, file, 'copy')
    const state = 'SELECT seq, user_version FROM sqlite_sequence, pragma_user_version'
    t.deepEqual([...(await other.query(state))], [{ seq: 9, user_version: 3 }])
    t.regex(failure, /copy is not empty/)
    const names = "SELECT name FROM sqlite_master WHERE name NOT GLOB 'sqlite_*'"
    t.deepEqual([...(await other.query(names))], [{ name: 'theirs' }])
  })

for (const request of ['PRAGMA foreign_keys', 'FROM "dqlite_restore'])
  test(`a restore in parts renames nothing in what somebody has made before its ${request}`, async (t) => {
    const { dir, address, gate } = await startBehindGate(t, small)
    const file = await largeFile(dir, address)
    await using other = await connect({ addresses: [address], database: 'copy' })
    const sql = 'CREATE TABLE theirs (a REFERENCES t)'
    let hasTriedWhole = false
    gate.onRequest = (bytes) => {
      hasTriedWhole ||= bytes.includes('CREATE TABLE t')
      if (!hasTriedWhole || !bytes.includes(request)) return 'arrives'
      gate.onRequest = () => 'arrives'
      return other.exec(sql)
    }
    t.regex(await failureOf(address, file, 'copy'), /copy is not empty/)
    t.deepEqual([...(await other.query('SELECT sql FROM sqlite_master'))], [{ sql }])
  })

for (const request of ['BEGIN', 'PRAGMA user_version'])
  test(`a restore is ended by its signal while it waits for ${request}`, async (t) => {
    t.timeout(180_000)
    const { dir, address, gate } = await startBehindGate(t)
    const file = await largeFile(dir, address)
    const stop = new AbortController()
    gate.onRequest = (bytes) => {
      if (!bytes.includes(request)) return 'arrives'
      stop.abort(new Error('enough'))
      return 'is kept'
    }
    await t.throwsAsync(restoreFile(file, 'copy', { addresses: address }, stop.signal), { message: 'enough' })
  })

test('a restore in parts reads a table anew if its leader is lost amid the rows, but not for ever', async (t) => {
  const { dir, address, gate } = await startBehindGate(t, small)
  const file = await largeFile(dir, address)
  let losses = 1
  gate.onRequest = (bytes) =>
    bytes.includes('FROM "dqlite_restore') && losses-- > 0 ? 'has half an answer' : 'arrives'
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  t.is((await copy.query('SELECT a FROM t')).length, 4)
  losses = Infinity
  t.regex(await failureOf(address, file, 'never'), /nothing was restored/)
})

test('a restore in parts whose last rows are lost with the leader does not call that damage', async (t) => {
  const { dir, address, gate } = await startBehindGate(t, small)
  const file = await largeFile(dir, address)
  gate.onRequest = (bytes) => (bytes.includes('INSERT INTO "dqlite_restore') ? 'is lost' : 'arrives')
  t.regex(await failureOf(address, file, 'copy'), /nothing was restored: run it again/)
})

test('a restore in parts does not wait beyond --timeout for a dead cluster to drop them', async (t) => {
  const { dir, address, gate } = await startBehindGate(t, small)
  const file = await largeFile(dir, address)
  let isDead = false
  gate.onRequest = (bytes) => {
    if (isDead) return 'is lost'
    isDead = bytes.includes('RENAME TO')
    return isDead ? 'has no answer' : 'arrives'
  }
  const { stderr } = await dqlite('restore', '-s', address, '--timeout', '2000', file, 'copy')
  t.regex(stderr, /may be left.* 2000 ms[^]*nothing was restored/)
})

test('a restore in parts that cannot drop them says so', async (t) => {
  const { dir, address, gate } = await startBehindGate(t, small)
  const file = await largeFile(dir, address)
  gate.onRequest = (bytes) =>
    /INSERT INTO "dqlite_restore|DROP TABLE/.test(bytes.toString('latin1')) ? 'is lost' : 'arrives'
  const { stderr } = await dqlite('restore', '-s', address, file, 'copy')
  t.regex(stderr, /tables dqlite_restore_… may be left[^]*nothing was restored/)
})

test('the indexes of a restore in parts have their names only at its end, and as they were written', async (t) => {
  const { dir, address, gate } = await startBehindGate(t, small)
  const indexes = [
    'CREATE UNIQUE INDEX "a on "ON"u"(v)',
    'CREATE INDEX éon /* on */ on u (v) WHERE u.v > 0',
    'CREATE INDEX online\n\vON[u](-v)',
  ]
  const file = await largeFile(
    dir,
    address,
    `CREATE TABLE u (v); INSERT INTO u VALUES (1); ${indexes.join(';')}; CREATE TABLE z (a)`,
  )
  await using copy = await connect({ addresses: [address], database: 'copy' })
  const ofIndexes = async (column: string) =>
    (
      await copy.query(`SELECT ${column} FROM sqlite_master WHERE type = 'index' AND sql GLOB '*v)*'`, [], {
        rowMode: 'array',
      })
    ).flat()
  let meanwhile: unknown[] = []
  gate.onRequest = (bytes) =>
    bytes.includes('ALTER TABLE "z"')
      ? ofIndexes("name GLOB 'dqlite_restore_*'").then((all) => (meanwhile = all))
      : 'arrives'
  t.is(await failureOf(address, file, 'copy'), '')
  t.deepEqual(meanwhile, [1, 1, 1])
  t.deepEqual(await ofIndexes('sql'), indexes)
  t.deepEqual(await copy.query('SELECT v FROM u INDEXED BY éon WHERE v > 0'), [{ v: 1 }])
  t.deepEqual(await copy.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }])
})

test('the parts of a restore are no backup', async (t) => {
  const { dir, address } = await startLimited(t)
  await using db = await connect({ addresses: [address], database: 'app' })
  await db.exec('CREATE TABLE dqlite_restore_1_09af3c7e (a)')
  const file = path.join(dir, 'app.db')
  t.regex((await dqlite('backup', '-s', address, 'app', file)).stderr, /no table but the parts of a restore/)
  t.false(existsSync(file))
})

test('a row that refers to none comes back in parts, as it does in one transaction', async (t) => {
  const { dir, address } = await startBehindGate(t, small)
  const orphan = `PRAGMA foreign_keys = OFF; CREATE TABLE p (id INTEGER PRIMARY KEY);
    CREATE TABLE c (p REFERENCES p ON DELETE CASCADE); INSERT INTO c VALUES (7)`
  const file = await largeFile(dir, address, orphan)
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  t.deepEqual([...(await copy.query('SELECT p FROM c'))], [{ p: 7 }])
})

test('small rows do not cost a round trip for every hundred', async (t) => {
  const { dir, address, gate } = await startBehindGate(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (a);
    INSERT INTO t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5000) SELECT 'a' || i FROM n`)
  const file = await fileOf(source, dir)
  let inserts = 0
  gate.onRequest = (bytes) => {
    if (bytes.includes('INSERT')) inserts++
    return 'arrives'
  }
  t.is(await failureOf(address, file, 'copy'), '')
  t.true(inserts > 0 && inserts <= 3, `${inserts} statements`)
})

test('an index that no transaction can hold comes back, from a backup and from a dump in parts', async (t) => {
  const { dir, address } = await startLimited(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a);
    CREATE INDEX small ON T (length(a));
    CREATE UNIQUE INDEX large ON T (a) WHERE t.id > 0;
    CREATE TABLE child (id REFERENCES t);
    CREATE VIRTUAL TABLE words USING fts5 (a);
    CREATE TRIGGER grows AFTER INSERT ON t BEGIN
      INSERT INTO child VALUES (new.id); INSERT INTO words VALUES ('word' || new.id);
    END`)
  for (let i = 0; i < 5; i++)
    await source.exec(`INSERT INTO t (a) WITH n(i) AS (SELECT 100 UNION ALL SELECT i + 1 FROM n LIMIT 100)
      SELECT ${i} || i || '\nINSERT' || hex(zeroblob(350)) FROM n`)
  t.is(await failureOf(address, await fileOf(source, dir), 'restored'), '')
  const { stdout } = await dqlite('shell', '-s', address, 'source', '.dump --in-parts')
  t.like(await dqliteWith(stdout, 'shell', '-s', address, 'read'), { status: 0, stderr: '' })
  const content = (db: Client) =>
    Promise.all([
      db.query('SELECT name FROM sqlite_master ORDER BY name'),
      db.query('SELECT * FROM t JOIN child USING (id), sqlite_sequence ORDER BY a'),
      db.query("SELECT rowid FROM words('word333')"),
      db.query('PRAGMA integrity_check'),
    ])
  for (const database of ['restored', 'read']) {
    await using copy = await connect({ addresses: [address], database })
    t.deepEqual(await content(copy), await content(source))
  }
})

test('an index comes back in parts although an edited schema spells its table otherwise', async (t) => {
  const { dir, address } = await startLimited(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (a, b); CREATE UNIQUE INDEX i ON t (a)')
  for (const a of [1, 2]) await source.exec('INSERT INTO t VALUES (?, zeroblob(200000))', [a])
  await source.exec("PRAGMA writable_schema = ON; UPDATE sqlite_master SET tbl_name = 'T' WHERE name = 'i'")
  t.is(await failureOf(address, await fileOf(source, dir), 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  await t.throwsAsync(copy.exec('INSERT INTO t VALUES (1, 0)'), { message: /UNIQUE/ })
})

test('rows that a CHECK would refuse by now come back, as a whole and in parts, and so does the CHECK', async (t) => {
  const { dir, address } = await startLimited(t)
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec('CREATE TABLE t (expires CHECK (expires > CURRENT_TIMESTAMP), b)')
  const expired = "INSERT INTO t VALUES ('2000-01-01', zeroblob(200000))"
  for (const n of [1, 2]) {
    await source.batch(['PRAGMA ignore_check_constraints = ON', expired])
    t.is(await failureOf(address, await fileOf(source, dir), `copy${n}`), '')
    await using copy = await connect({ addresses: [address], database: `copy${n}` })
    t.deepEqual(await copy.query('SELECT count(*) AS n FROM t'), [{ n }])
    await t.throwsAsync(copy.exec(expired), { code: 'SQLITE_CONSTRAINT_CHECK' })
  }
})

test('what a restore has left is dropped also under auto_vacuum', async (t) => {
  const { dir, address } = await startLimited(t)
  await using db = await connect({ addresses: [address], database: 'app' })
  await db.exec('PRAGMA auto_vacuum = FULL; VACUUM; CREATE TABLE t (a)')
  const file = await fileOf(db, dir)
  await db.exec('DROP TABLE t')
  for (const part of ['dqlite_restore_1_09af3c7e', 'dqlite_restore_2_09af3c7e']) {
    await db.exec(`CREATE TABLE ${part} (a)`)
    for (let i = 0; i < 3; i++) await db.exec(`INSERT INTO ${part} VALUES (randomblob(200000))`)
  }
  t.is(await failureOf(address, file, 'app'), '')
})

test('a restore keeps to the requests that the members take, and names their limit if one row is beyond it', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = (await freePorts(1)) as [number]
  const address = `127.0.0.1:${port}`
  const node = await Node.start({ id: 1, address, dir, limits: { requestBytesMax: 65536 } })
  t.teardown(() => node.close())
  await using source = await connect({ addresses: [address], database: 'source' })
  await source.exec(`
    CREATE TABLE t (a);
    INSERT INTO t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000)
      SELECT iif(i % 500 < 2, randomblob(60000), iif(i < 400, hex(randomblob(200)), i)) FROM n`)
  const file = await fileOf(source, dir)
  t.is(await failureOf(address, file, 'copy'), '')
  await using copy = await connect({ addresses: [address], database: 'copy' })
  t.deepEqual([...(await copy.query('SELECT count(*) AS n FROM t'))], [{ n: 1000 }])
  await source.exec('DELETE FROM t WHERE rowid > 3; INSERT INTO t VALUES (zeroblob(100000))')
  const beyond = await fileOf(source, dir)
  t.regex(await failureOf(address, beyond, 'other'), /a single row.*larger requestBytesMax/)
})
