/** SQL that would exhaust the stack is refused, and what is merely large is not. */
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import test from 'ava'
import { Engine } from '../../lib/engine/engine.js'
import { exec, execOnWorker } from '../support/engine.js'
import { clientOf, startNodes } from '../support/nodes.js'

const each = (count: number, text: (i: number) => string, between = ''): string =>
  Array.from({ length: count }, (_, i) => text(i)).join(between)

/** Just within SQLite's own limit. */
const tall = ' + 1'.repeat(900)
const nested = (open: string, close: string): string => open.repeat(150) + '1' + (close + tall).repeat(150)
const chain = (links: number, column: string): string =>
  `WITH c0 AS (SELECT x FROM t)${each(links, (i) => `, c${i + 1} AS (SELECT ${column} AS x FROM c${i})`)}
   SELECT x FROM c${links} WHERE x`

const script = `
  const { parentPort, workerData: { texts, base } } = require('node:worker_threads')
  const load = (path) => import(new URL(path, base))
  Promise.all([load('../../lib/engine/engine.js'), load('../support/engine.js')]).then(async ([{ Engine }, { exec }]) => {
    const engine = Engine.create({ statementBudgetMs: 60000 })
    const outcomes = texts.map((text, i) => {
      try {
        exec(engine.database('d' + i).connect(), 'BEGIN; CREATE TABLE t(x); ' + text)
        return 'done'
      } catch (error) {
        return error.message
      }
    })
    await engine.close()
    parentPort.postMessage(outcomes)
  })`

/** By default on the smallest stack that a node may usually find. */
async function inWorker(texts: readonly string[], stackSizeMb = 4): Promise<string[]> {
  const workerData = { texts, base: import.meta.url }
  const worker = new Worker(script, { eval: true, workerData, resourceLimits: { stackSizeMb } })
  const [message] = await Promise.all([once(worker, 'message'), once(worker, 'exit')])
  return message[0] as string[]
}

test.serial('an expression is too deep also where SQLite begins to count anew', async (t) => {
  const texts = [
    nested('(1, ', ')'),
    nested('sum(1) FILTER (WHERE ', ')'),
    nested('sum(1) OVER (ORDER BY ', ')'),
    nested('sum(1 ORDER BY ', ')'),
    nested('(SELECT * FROM (SELECT ', '))'),
    nested('(SELECT 1 FROM t JOIN t ON ', ')'),
    nested('(1 IN json_each(', '))'),
    nested('(WITH c AS (SELECT ', ') SELECT * FROM c)'),
  ].flatMap((value) => [
    `SELECT ${value}`,
    `CREATE VIEW v AS SELECT ${value}`,
    `CREATE VIEW v AS SELECT 1; PRAGMA writable_schema = ON;
     UPDATE sqlite_schema SET sql = 'CREATE VIEW v AS SELECT ${value}' WHERE name = 'v';
     PRAGMA writable_schema = RESET; SELECT * FROM v`,
  ])
  for (const outcome of await inWorker(texts)) t.regex(outcome, /maximum depth 2000/)
})

test.serial('every operator counts for that', async (t) => {
  const binary = 'OR AND IS LIKE MATCH <> = > <= < >= & | << >> + - * / % || -> ->>'.split(' ').map((it) => `${it} x`)
  const texts = [...binary, 'ISNULL', 'NOTNULL', 'NOT NULL', 'IN t', 'BETWEEN 1 AND 2'].map(
    (step) => `SELECT (((x${(` ${step}`.repeat(900) + ', 1)').repeat(3)} FROM t`,
  )
  for (const outcome of await inWorker(texts)) t.regex(outcome, /maximum depth 2000/)
})

test.serial('a chain of CTEs, views or generated columns that would exhaust the stack is refused', async (t) => {
  const texts = [
    // SQLite makes one expression of them. The longest that it still copies takes the most afterwards.
    ...[4, 5, 6, 7, 8, 9, 10, 12, 20].map((links) => chain(links, `x${tall}`)),
    `CREATE VIEW v0 AS SELECT 1 AS x;
     ${each(150, (i) => `CREATE VIEW v${i + 1} AS SELECT (SELECT x FROM v${i})${tall} AS x;`)} SELECT * FROM v150`,
    `CREATE TABLE g(c0${each(30, (i) => `, c${i + 1} AS (c${i}${tall})`)}); SELECT c30 FROM g`,
  ]
  for (const outcome of await inWorker(texts)) t.regex(outcome, /statement too deep/)
})

test.serial('so is a compound whose first term is too far down', async (t) => {
  const terms = ' UNION ALL SELECT 1'.repeat(499)
  const texts = [
    `INSERT INTO t VALUES (1), (2)${', (random())'.repeat(30_000)}`,
    `VALUES (1)${', (row_number() OVER ())'.repeat(30_000)}`,
    `SELECT 1${terms.repeat(60)} UNION ALL VALUES (1)`,
    `WITH c0 AS (SELECT x FROM t)${each(60, (i) => `, c${i + 1} AS (SELECT x FROM c${i}${terms})`)} SELECT x FROM c60`,
  ]
  for (const outcome of await inWorker(texts)) t.regex(outcome, /statement too deep/)
})

test.serial('the collation of a long UNION is that of its first term with one, and takes no stack', async (t) => {
  const first = "SELECT 'a' UNION SELECT 'A' COLLATE nocase UNION SELECT 'A' COLLATE binary"
  const text = `CREATE TABLE one(n CHECK (n = 1));
    INSERT INTO one SELECT count(*) FROM (${first} UNION VALUES ('A'));
    INSERT INTO t ${first}${' UNION SELECT 1'.repeat(100_000)} UNION VALUES (1)`
  t.deepEqual(await inWorker([text], 0.5), ['done'])
})

test.serial('conditions that the planner makes one chain of are too deep, however brackets group them', async (t) => {
  const all = (doublings: number): string =>
    doublings === 0 ? 'x' : `(${all(doublings - 1)} AND ${all(doublings - 1)})`
  const many = all(18)
  const texts = [
    `SELECT x FROM t GROUP BY x HAVING ${many}`,
    `SELECT 1 FROM (SELECT 1) RIGHT JOIN t WHERE ${many}`,
    `CREATE TABLE u(a UNIQUE, b UNIQUE, x); SELECT 1 FROM u WHERE (a = 1 OR b = 2) AND ${many.replaceAll('x', 'x > 1')}`,
  ]
  for (const outcome of await inWorker(texts)) t.regex(outcome, /maximum depth 1000/)
})

test.serial('a leaf of an R*Tree with more ancestors than a tree can have is damaged', async (t) => {
  const text = `CREATE VIRTUAL TABLE r USING rtree(id, a, b); INSERT INTO r VALUES (1, 0, 1);
    WITH c(n) AS (SELECT 2 UNION ALL SELECT n + 1 FROM c LIMIT 30000) INSERT INTO r_node SELECT n, data FROM c, r_node;
    INSERT INTO r_parent SELECT nodeno, nodeno - 1 FROM r_node WHERE nodeno > 1;
    UPDATE r_rowid SET nodeno = 30001;
    DELETE FROM r WHERE id = 1`
  t.regex((await inWorker([text], 0.5))[0]!, /malformed/)
})

test.serial('many searches of an R*Tree at once are not taken for that', async (t) => {
  const text = `CREATE VIRTUAL TABLE r USING rtree(id, a, b);
    WITH c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 60000) INSERT INTO r SELECT n, n, n FROM c;
    INSERT INTO t SELECT 1 FROM ${each(60, (i) => `(SELECT a FROM r WHERE id = ${1000 * i + 1})`, ' CROSS JOIN ')};
    DELETE FROM r WHERE id % 100 > 0`
  t.deepEqual(await inWorker([text]), ['done'])
})

test.serial('SQLite itself refuses a chain of COLLATE, or of simple CTEs', async (t) => {
  const [collations, tables] = await inWorker(['SELECT 1' + ' COLLATE nocase'.repeat(150_000), chain(12_000, 'x')])
  t.regex(collations!, /maximum depth 1000/)
  t.regex(tables!, /too deep/)
})

test.serial('what is wide, or as deep as SQLite allows an expression to be, is not', async (t) => {
  const texts = [
    `SELECT x${' + 1'.repeat(998)} FROM t`,
    `SELECT 1 FROM t WHERE ${each(990, (i) => `x = -${i} COLLATE nocase AND x NOT BETWEEN 1 AND 2`, ' OR ')}`,
    `SELECT CASE ${each(5000, (i) => `WHEN x = ${i} THEN -x + 1 `)} END FROM t`,
    `SELECT ${each(2000, () => '-x + 1 + 1', ', ')} FROM t`,
    `SELECT 1 FROM t WHERE x IN (${each(5000, (i) => `-${i}`, ', ')})`,
    `INSERT INTO t VALUES ${each(5000, (i) => `(-${i} + 1)`, ', ')}`,
    `CREATE TABLE wide(${each(2000, (i) => `c${i} NOT NULL DEFAULT -1 COLLATE nocase CHECK (c${i} < 0)`, ', ')})`,
    `CREATE TRIGGER g AFTER INSERT ON t BEGIN ${each(3000, () => 'SELECT * FROM t WHERE NOT x = 1; ')} END`,
    each(500, () => 'SELECT * FROM t WHERE x + 1 + 1 + 1 + 1 > 1', ' UNION '),
    chain(500, 'x + 1'),
    // Behind a first row, so that it does not move to a larger stack.
    `INSERT INTO t VALUES (1), ('${'a'.repeat(25_000)}' LIKE '${'%a'.repeat(25_000)}')`,
  ]
  t.deepEqual(
    await inWorker(texts),
    texts.map(() => 'done'),
  )
})

test.serial('a statement that is too deep takes its transaction with it, as its error says', (t) => {
  const engine = Engine.create({ statementBudgetMs: 60_000 })
  t.teardown(() => engine.close())
  const connection = engine.database('test').connect()
  exec(connection, 'BEGIN; CREATE TABLE t(x)')
  t.true(connection.inTransaction)
  t.throws(() => exec(connection, chain(40, `x${tall}`)), { message: /too deep.*rolled back with its transaction/ })
  t.false(connection.inTransaction)
})

test.serial('statistics that would have to be computed are not read', async (t) => {
  const engine = Engine.create({ statementBudgetMs: 60_000 })
  t.teardown(() => engine.close())
  const database = engine.database('test')
  const connection = database.connect()
  const columns = `tbl, idx, c0${each(100, (i) => `, c${i + 1} AS (c${i}${tall})`)}, stat AS (c100)`
  const text = `CREATE TABLE sqlite_stat1(${columns})`
  exec(connection, 'CREATE TABLE t(x); ANALYZE; PRAGMA writable_schema = ON')
  await execOnWorker(connection, `UPDATE sqlite_schema SET sql = '${text}' WHERE name = 'sqlite_stat1'`)
  exec(connection, 'PRAGMA writable_schema = RESET')
  exec(connection, 'DELETE FROM t')
  t.is((await execOnWorker(connection, 'DROP TABLE sqlite_stat1')).kind, 'done')
})

test.serial('a client is told so, and the node goes on', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.exec('CREATE TABLE t(x)')
  const deep = client.transaction(async (tx) => {
    await tx.exec('INSERT INTO t VALUES(1)')
    await tx.query(chain(40, `x${tall}`))
  })
  await t.throwsAsync(deep, { code: 'TOO_BIG', message: /statement too deep/ })
  await client.exec('INSERT INTO t VALUES(2)')
  t.deepEqual([...(await client.query('SELECT x FROM t'))], [{ x: 2 }])
})
