import test from 'ava'
import {
  aboutForeignKeys,
  countsChanges,
  yieldsRows,
  mayBeSeveralStatements,
  anyOpensTransaction,
  onlyReads,
  pragmaOf,
  otherCountOfValues,
  opensTransaction,
  transactionWordIn,
  setsConnection,
} from '../../lib/client/sql-text.js'

test('a text that only reads is known as such, in doubt it writes', (t) => {
  for (const sql of [
    'SELECT 1',
    'select * from t where a = ?',
    '-- about\nSELECT 1',
    '/* about; */ ; SELECT 1',
    'VALUES (1), (2)',
    'WITH a AS (SELECT 1) SELECT * FROM a',
    `WITH "into" AS (SELECT 'update') /* delete */ SELECT replace(a, 1, 2) AS replace FROM "into"`,
    'EXPLAIN QUERY PLAN DELETE FROM t',
  ])
    t.true(onlyReads(sql), sql)
  for (const sql of [
    '',
    '--',
    'INSERT INTO t SELECT 1',
    'WITH a AS (SELECT 1) INSERT INTO t SELECT * FROM a',
    'WITH a AS (SELECT 1) REPLACE INTO t SELECT * FROM a',
    'WITH a AS (SELECT 1)UPDATE"t"SET a = 1',
    "WITH a AS (SELECT '''')DELETE/**/FROM t",
    'PRAGMA user_version = 3',
    '/* SELECT',
    'SELECTED',
  ])
    t.false(onlyReads(sql), sql)
})

test('several statements are told from one', (t) => {
  for (const sql of [
    'a',
    'a;',
    'a; ;\n',
    "a ';b'",
    'a "x;y"',
    'a -- ; b',
    'a /* ; b */',
    'a; -- b',
    'a [;b]',
    'a `;b`',
    "a 'it''s; b'",
  ])
    t.false(mayBeSeveralStatements(sql), sql)
  for (const sql of ['a;b', 'a; b;', "a ';' ; b", 'a -- x\n; b', 'a /* x */; b'])
    t.true(mayBeSeveralStatements(sql), sql)
})

test('a trigger is one statement, so that its failure leaves no doubt; whatever stands beside it is another', (t) => {
  const trigger = "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT CASE 1 WHEN 1 THEN '; end' END; SELECT 2; /**/ END"
  for (const sql of [trigger, `${trigger}; -- x`]) t.false(mayBeSeveralStatements(sql), sql)
  for (const other of [trigger, 'END', '1', "'"])
    for (const sql of [`${trigger}; ${other}`, `DELETE FROM t; ${other}`]) t.true(mayBeSeveralStatements(sql), sql)
})

test('words of transactions are found', (t) => {
  t.true(opensTransaction(' begin immediate'))
  t.true(opensTransaction('/* a */ SAVEPOINT b'))
  t.false(opensTransaction('INSERT INTO begin'))
  t.true(anyOpensTransaction('INSERT; BEGIN; INSERT'))
  t.false(anyOpensTransaction(`INSERT INTO beginnings (begin) VALUES ('; begin')`))
  t.is(transactionWordIn('INSERT; /* x */ COMMIT'), 'commit')
  t.is(transactionWordIn('END TRANSACTION'), 'end')
  const trigger = 'CREATE TEMP TRIGGER t AFTER INSERT ON a BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; DELETE FROM b; END'
  t.is(transactionWordIn(`${trigger}; ROLLBACK`), 'rollback')
  for (const sql of [trigger, "INSERT INTO commits VALUES ('; COMMIT')", 'SAVEPOINT a; ROLLBACK TO a; RELEASE a'])
    t.is(transactionWordIn(sql), undefined, sql)
})

test('a long text of unfinished comments does not take long', (t) => {
  const count = 2_000_000 // its square would not end
  t.false(onlyReads('/*'.repeat(count)))
  t.false(onlyReads('-- \n'.repeat(count)))
  t.notThrows(() => mayBeSeveralStatements(`${"'".repeat(count + 1)}; ${'/* '.repeat(count)}`))
})

test('what answers with rows, and what with the number of changes', (t) => {
  const rows = [
    'SELECT 1',
    '-- why\n values (1)',
    'PRAGMA table_info(t)',
    'EXPLAIN DELETE FROM t',
    'INSERT INTO t VALUES (1) RETURNING id',
    'with a as (select 1) select * from a',
    "WITH a AS (SELECT replace(x, 'delete from t', '') FROM t) SELECT * FROM a",
    'WITH a AS (SELECT 1) UPDATE t SET x = 1 RETURNING x',
  ]
  const changes = [
    'INSERT INTO t VALUES (1)',
    "INSERT INTO t VALUES ('returning')",
    'UPDATE t SET "returning" = 1 -- returning',
    'WITH a AS (SELECT 1) INSERT OR IGNORE INTO t SELECT * FROM a',
    'with a as (select 1) delete from t',
    'REPLACE INTO t VALUES (1)',
  ]
  const neither = ['CREATE TABLE t (returning)', 'BEGIN', 'DROP TABLE t', '']
  for (const sql of rows) t.deepEqual([yieldsRows(sql), countsChanges(sql)], [true, false], sql)
  for (const sql of changes) t.deepEqual([yieldsRows(sql), countsChanges(sql)], [false, true], sql)
  for (const sql of neither) t.deepEqual([yieldsRows(sql), countsChanges(sql)], [false, false], sql)
})

test('what leaves its connection other than it was is told from what does not', (t) => {
  for (const sql of [
    'PRAGMA foreign_keys=OFF',
    'pragma foreign_keys (0)',
    'PRAGMA main . query_only = 1',
    'PRAGMA/**/"foreign_keys"=0',
    "INSERT INTO t VALUES ('x'); PRAGMA case_sensitive_like = on",
    'EXPLAIN PRAGMA foreign_keys = 0',
    'CREATE TEMP TABLE t (a)',
    'create/**/temporary view v AS SELECT 1',
    'CREATE TABLE IF NOT EXISTS temp.t (a)',
    'CREATE TABLE "temp" . t (a)',
    "SELECT 1; ATTACH '' AS scratch",
  ])
    t.true(setsConnection(sql), sql)
  for (const sql of [
    'PRAGMA foreign_keys',
    'PRAGMA table_info(t)',
    'PRAGMA main.index_list("t")',
    'PRAGMA user_version = 3',
    "SELECT 'PRAGMA foreign_keys = 0'",
    "SELECT * FROM pragma_table_info('t')",
    'SELECT 1 -- PRAGMA foreign_keys = 0',
    'CREATE TABLE measured (temp, attach)',
    'SELECT temp.a FROM measured temp',
    "INSERT INTO t VALUES ('CREATE TEMP TABLE t (a)')",
  ])
    t.false(setsConnection(sql), sql)
})

test('a wrong number of values is known where it is certain', (t) => {
  const two = 'INSERT INTO t VALUES (?, ?)'
  t.deepEqual(
    [0, 1, 2, 3].map((given) => otherCountOfValues(two, given)),
    [2, 2, undefined, 2],
  )
  t.is(otherCountOfValues('SELECT \'?\', "?", [?], `?` /* ? */ WHERE a = ? -- ?', 1), undefined)
  t.is(otherCountOfValues("SELECT '?'", 2), 0)
  t.is(otherCountOfValues("SELECT 'a?', ?", 2), 1)
  t.is(otherCountOfValues('SELECT :a, ?3, :a, @a, ?, ?1', 0), 5)
  t.is(otherCountOfValues('SELECT ?; SELECT ?', 1), 2)
  t.is(otherCountOfValues('CREATE VIRTUAL TABLE f USING fts4(dc:title)', 0), undefined)
  t.is(otherCountOfValues('CREATE VIRTUAL TABLE f USING fts4(a); INSERT INTO f VALUES (?)', 0), 1)
  t.is(otherCountOfValues('SELECT ?1; SELECT ?2', 2), 3)
  t.is(otherCountOfValues("SELECT :a, ';', :a; SELECT :a", 1), 2)
  t.is(otherCountOfValues("SELECT 'it's ?'", 7), undefined)
})

test('comments without a statement, and a literal of megabytes, are judged as others are', (t) => {
  t.false(onlyReads('/* a */ ( /* b */ SELECT 1)'))
  t.true(countsChanges(`INSERT INTO t VALUES (x'${'00'.repeat(10_000_000)}')`))
  t.false(onlyReads('/* a */\n'.repeat(100)))
})

test('millions of apostrophes, spaces or comments are judged as few are', (t) => {
  t.true(countsChanges(`INSERT INTO t VALUES ('${"''".repeat(6_000_000)}')`))
  t.true(onlyReads(`${' '.repeat(12_000_000)}SELECT 1`))
  t.true(onlyReads(`${'--\n'.repeat(6_000_000)}SELECT 1`))
})

test('a million semicolons or brackets are not gone through once for each', (t) => {
  t.false(mayBeSeveralStatements(`SELECT 1${';'.repeat(1_000_000)}`))
  t.false(countsChanges('['.repeat(1_000_000)))
  t.is(pragmaOf(`PRAGMA table_info(${'\u00a0'.repeat(20_000)}(`), undefined)
})

test('PRAGMA foreign_keys is known however its words are quoted, and behind empty statements', (t) => {
  for (const sql of [
    'PRAGMA "foreign_keys" = OFF',
    "PRAGMA'foreign_keys'='no'",
    'PRAGMA [main].`foreign_keys`([off])',
    'PRAGMA temp.foreign_keys = 0',
    '; /* first */ ;PRAGMA foreign_keys = 0;',
  ])
    t.is(aboutForeignKeys(sql), 'off', sql)
  t.is(aboutForeignKeys(';PRAGMA [foreign_keys] = `on`'), 'on')
  t.is(aboutForeignKeys('PRAGMA "foreign_keys"'), 'asks')
  for (const sql of [
    'PRAGMA "defer_foreign_keys" = 0',
    'PRAGMA "foreign_keys = 0"',
    'PRAGMA foreign_keys = 0; SELECT 1',
  ])
    t.is(aboutForeignKeys(sql), undefined, sql)
})

test('a PRAGMA on a quoted schema costs its session only if it may write to the temporary one', (t) => {
  for (const sql of ['PRAGMA "main".table_info(t)', 'PRAGMA "main".user_version']) t.false(setsConnection(sql), sql)
  for (const sql of [
    'PRAGMA"temp".user_version(1)',
    'PRAGMA [temp].application_id = 1',
    'PRAGMA "temp"."user_version" = 1',
  ])
    t.true(setsConnection(sql), sql)
})
