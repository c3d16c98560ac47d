/** What one version of SQLite or another gets wrong: 3.53.4, or a later one without native/sqlite/sqlite.c. */
import { existsSync, readdirSync, readlinkSync } from 'node:fs'
import test, { type ExecutionContext } from 'ava'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { Engine } from '../../lib/engine/engine.js'
import { temporaryDirectory } from '../support/temporary.js'
import { exec, query } from '../support/engine.js'

function start(t: ExecutionContext, schema: string) {
  const engine = Engine.create({ statementBudgetMs: 60_000 })
  t.teardown(() => engine.close())
  const connection = engine.database('test').connect()
  const run = (sql: string): void => exec(connection, sql)
  run(`BEGIN; ${schema}`)
  const editSchema = (text: string): void =>
    run(`PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = ${text}; PRAGMA writable_schema = RESET`)
  return { connection, run, editSchema, value: (sql: string) => query(connection, sql)[0]?.[0] }
}

test('windows that double each other while they are parsed are refused, also in a schema; many on one are not', (t) => {
  const { run, editSchema, value } = start(t, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)')
  const list = (length: number, text: (i: number) => string): string => Array.from({ length }, (_, i) => text(i)).join()
  const many = `WINDOW w AS (PARTITION BY ${list(100, () => 'a')}), ${list(50, (i) => `w${i} AS (w)`)}`
  run(`CREATE VIEW many AS SELECT ${list(50, (i) => `sum(a) OVER w${i}`)} FROM t ${many}; CREATE VIEW v AS SELECT 1`)
  t.is(value('SELECT count(*) FROM many'), 1n)
  const doubling = (depth: number): string =>
    depth === 0 ? '1' : `(SELECT 1 WINDOW a AS (ORDER BY ${doubling(depth - 1)}), b AS (a))`
  const message = /too many windows are defined by each other/
  t.throws(() => run(`CREATE VIEW w AS SELECT ${doubling(12)}`), { message })
  t.throws(() => run(`SELECT /*${' '.repeat(1e6)}*/ ${doubling(16)}`), { message })
  editSchema(`iif(name = 'v', 'CREATE VIEW v AS SELECT ${doubling(12)}', sql)`)
  t.throws(() => value('SELECT a FROM t'), { message })
  run("PRAGMA writable_schema = ON; DELETE FROM sqlite_schema WHERE name = 'v'; PRAGMA writable_schema = RESET")
  t.is(value('SELECT a FROM t'), 1n)
})

test('a number that is the default of an added column of text is as it is written for older rows, and in their index', (t) => {
  for (const number of ['0.00', '-1.10', '1e2']) {
    const added = `ALTER TABLE t ADD a TEXT DEFAULT '${number}'; CREATE INDEX i ON t (a)`
    const { run, editSchema, value } = start(t, `CREATE TABLE t (k); INSERT INTO t VALUES (1); ${added}`)
    editSchema("replace(sql, '''', '')") // the pages that an older SQLite has made of the number
    t.is(value('SELECT a FROM t NOT INDEXED'), number)
    t.is(value('PRAGMA integrity_check'), 'ok')
    t.notThrows(() => run("UPDATE t SET a = 'other'"))
  }
})

test('json_pretty refuses JSONB whose values reach beyond their objects', (t) => {
  const { value } = start(t, 'CREATE TABLE t (a)')
  // Objects of three bytes: an empty key, and only the header of an array that has all the rest.
  const overlapping = [3, 2, 1, 0].flatMap((left) => [0x3c, 0x07, 0xcb, 4 * left + 1])
  const blob = Buffer.from([0xcb, overlapping.length + 1, ...overlapping, 0])
  t.throws(() => value(`SELECT json_pretty(x'${blob.toString('hex')}')`), { message: /malformed JSON/ })
  t.is(value(`SELECT json_pretty(jsonb('{a:[1]}'), '')`), '{\n"a": [\n1\n]\n}')
})

test('a schema cannot call the functions behind ALTER TABLE', (t) => {
  const { run, editSchema } = start(t, 'CREATE TABLE t (a); INSERT INTO t VALUES (1)')
  const call = '"SQLite_drop_column"(99999999, 0, 0)'
  const refusal = { message: /no such function/ }
  t.throws(() => run(`CREATE TABLE u (a DEFAULT (${call})); INSERT INTO u DEFAULT VALUES`), refusal)
  editSchema(`'CREATE TABLE t (a, b AS (${call}))'`)
  t.throws(() => run('ALTER TABLE t ADD CHECK (b)'), refusal)
  editSchema("'CREATE TABLE t (a, b)'")
  run('ALTER TABLE t DROP b')
})

test('an index by a function that this member lacks is an error, and no crash', (t) => {
  const { value, editSchema } = start(t, 'CREATE TABLE t (a, b AS (json_quote(abs(a)))); CREATE INDEX i ON t (abs(a))')
  editSchema("replace(sql, 'abs', 'absent')")
  t.throws(() => value('SELECT b FROM t INDEXED BY i'), { message: /unknown function: absent/ })
})

test('a row of the schema may go on behind its semicolon', (t) => {
  const { value, editSchema } = start(t, 'CREATE TABLE t (a)')
  editSchema("sql || '; '")
  t.is(value('SELECT count(*) FROM t'), 0n)
})

test('a statement that compares with a parameter and sorts is compiled once', (t) => {
  const { connection, value } = start(t, 'CREATE TABLE t (a, b)')
  const { statement } = connection.prepare(Buffer.from('INSERT INTO t SELECT a, b FROM t WHERE a = ? ORDER BY b'))
  for (const given of [null, 1, 2]) {
    statement!.bind(encodeParameters([given], 0), 0, 0, 0)
    t.is(statement!.execute().kind, 'done')
  }
  t.is(value("SELECT reprep FROM sqlite_stmt WHERE sql LIKE 'INSERT%'"), 0n)
})

test('the environment is not read again for a temporary file', (t) => {
  const { run } = start(t, 'CREATE TABLE t (a)')
  const directory = temporaryDirectory(t)
  process.env.SQLITE_TMPDIR = directory
  run('CREATE TEMP TABLE big (a); PRAGMA temp.cache_size = 10')
  for (let i = 0; i < 100; i++) run('INSERT INTO big VALUES (zeroblob(4000))')
  delete process.env.SQLITE_TMPDIR
  const files = readdirSync('/proc/self/fd').map((name) => `/proc/self/fd/${name}`)
  t.false(files.some((file) => existsSync(file) && readlinkSync(file).startsWith(directory)))
})

test('a trigger that REPLACE fires gets no duplicate into a unique index', (t) => {
  const { run, value } = start(t, 'CREATE TABLE t (a UNIQUE, b UNIQUE ON CONFLICT REPLACE)')
  run(`PRAGMA recursive_triggers = ON; INSERT INTO t VALUES (1, 1);
    CREATE TRIGGER g AFTER DELETE ON t BEGIN INSERT INTO t VALUES (2, 9); END`)
  t.throws(() => run('INSERT INTO t VALUES (2, 1)'), { message: /UNIQUE/ })
  t.is(value('PRAGMA integrity_check'), 'ok')
})

test('a STRICT table checks what is copied from another', (t) => {
  const { run } = start(t, "CREATE TABLE s (a ANY) STRICT; CREATE TABLE t (a BLOB) STRICT; INSERT INTO s VALUES ('x')")
  t.throws(() => run('INSERT INTO t SELECT * FROM s'), { message: /cannot store TEXT/ })
})

test('a rowid that is no integer undoes the rows before it', (t) => {
  const { run, value } = start(t, 'CREATE TABLE t (a INTEGER PRIMARY KEY)')
  t.throws(() => run("REPLACE INTO t VALUES (1), ('x')"), { message: /mismatch/ })
  t.is(value('SELECT count(*) FROM t'), 0n)
})

test('NOT IN sees the NULL of a descending index', (t) => {
  const { value } = start(t, 'CREATE TABLE t (a); CREATE INDEX i ON t (a DESC); INSERT INTO t VALUES (1), (NULL)')
  t.is(value('SELECT 2 NOT IN (SELECT a FROM t)'), null)
})

test('the JSON of a subquery is nested, as by the SQLite of C dqlite', (t) => {
  const { value } = start(t, 'CREATE TABLE t (a); INSERT INTO t VALUES (1), (2)')
  t.is(value("SELECT json_object('k', (SELECT json_group_array(a) FROM t))"), '{"k":[1,2]}')
  t.is(value("SELECT json_array((SELECT json('[1]') UNION ALL SELECT 2))"), '[[1]]')
})

test('a join with LIKE has the same rows with an index and without', (t) => {
  const { value } = start(
    t,
    `CREATE TABLE a (x); INSERT INTO a VALUES (1); CREATE TABLE b (y TEXT COLLATE nocase); CREATE INDEX i ON b (y);
     INSERT INTO b VALUES ('ab'), ('Ac'), ('b'), (x'61'), (NULL)`,
  )
  for (const join of ['JOIN', 'LEFT JOIN', 'FULL JOIN'])
    for (const pattern of ['a%', 'a%c', 'z%'])
      for (const rest of [
        'ON #',
        'ON 0 OR #',
        'ON 1 WHERE #',
        'ON # RIGHT JOIN a AS c',
        'ON 1 RIGHT JOIN a AS c WHERE #',
      ]) {
        const sql = (how: string): string =>
          `SELECT count(*) || ' ' || count(y) FROM a ${join} b ${how} ${rest.replace('#', `y LIKE '${pattern}'`)}`
        t.is(value(sql('')), value(sql('NOT INDEXED')), sql(''))
      }
})

for (const [name, change] of [
  ['BEGIN IMMEDIATE', 'BEGIN IMMEDIATE; COMMIT'],
  ['a write to main', 'INSERT INTO t VALUES (1)'],
  ['a write of no row', 'DELETE FROM c WHERE rowid = 0'],
] as const)
  test(`a commit that has not changed a temporary table keeps its pages that are not written yet: ${name}`, (t) => {
    const { run, value } = start(t, 'CREATE TABLE t (a); COMMIT')
    const numbers = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 400) SELECT i FROM n'
    run(`CREATE TEMP TABLE c AS SELECT i, zeroblob(3000) b FROM (${numbers})`) // it fits into the cache
    run('BEGIN; INSERT INTO c SELECT * FROM c LIMIT 150; ROLLBACK') // that does not, and makes the file
    run(change)
    run('INSERT INTO c SELECT * FROM c')
    t.is(value('PRAGMA temp.integrity_check'), 'ok')
    t.is(Number(value('SELECT sum(i) FROM c')), 400 * 401)
  })

for (const [kind, temporary] of [
  ['table', 'CREATE TEMP TABLE t (a)'],
  ['view', 'CREATE TEMP VIEW t AS SELECT 1 a'],
] as const)
  test(`VACUUM keeps the indexes of a table that has the name of a temporary ${kind}`, (t) => {
    const { run, value } = start(t, 'CREATE TABLE t (a); CREATE UNIQUE INDEX i ON t (a); COMMIT')
    run(`INSERT INTO t VALUES (1); ${temporary}; VACUUM`)
    t.throws(() => run('INSERT INTO main.t VALUES (1)'), { message: /UNIQUE constraint failed/ })
    t.is(value('SELECT group_concat(name) FROM temp.sqlite_schema'), 't')
    t.is(value('PRAGMA integrity_check'), 'ok')
  })

test('a UNION takes its collation from a term behind several rows of VALUES', (t) => {
  const { value } = start(t, 'CREATE TABLE t (a)')
  t.is(value("SELECT count(*) FROM (VALUES ('a'), ('b') UNION SELECT 'A' COLLATE nocase)"), 2n)
})

test('the schema can be read anew in a transaction that has written to an R*Tree', (t) => {
  const { run, value } = start(t, 'CREATE VIRTUAL TABLE r USING rtree(id, a, b); CREATE TABLE t (a)')
  run('INSERT INTO r VALUES (1, 1, 2); PRAGMA schema_version = 100')
  run('INSERT INTO t VALUES (1); INSERT INTO r VALUES (2, 1, 2)')
  t.is(value('SELECT count(*) FROM t, r'), 2n)
  t.is(value("SELECT rtreecheck('r')"), 'ok')
})
