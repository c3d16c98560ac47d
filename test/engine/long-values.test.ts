/**
 * On the loop only a lookup has values above 64 KiB, and what needs one begins anew on a worker. Nobody must be able to tell: every
 * statement here runs as a node runs it and, on a twin database, on a worker from the start. Answers and databases are the same.
 */
import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import test, { type ExecutionContext } from 'ava'
import { RowsBuffer } from '../../lib/engine/connection.js'
import { Engine } from '../../lib/engine/engine.js'
import { decodeRows, imageOf, replicate, type Cell } from '../support/engine.js'

const digest = (bytes: Uint8Array | string): string => createHash('sha1').update(bytes).digest('hex')
const short = (sql: string): string =>
  sql.length > 200 ? `${sql.slice(0, 100)}… (${sql.length} in all) …${sql.slice(-100)}` : sql

/** Rows, or an error. */
type Answer = Cell[][] | string

class Twin {
  /** Statements that the loop has given up. */
  moved = 0
  readonly #triesLoop: boolean
  readonly #database
  readonly #connection

  constructor(t: ExecutionContext, triesLoop: boolean) {
    const engine = Engine.create({ statementBudgetMs: 10_000 })
    t.teardown(() => engine.close())
    this.#triesLoop = triesLoop
    this.#database = engine.database('test.db')
    this.#connection = this.#database.connect()
  }

  /** Without the header's two change counters, which depend on what a connection has rolled back. */
  get image(): string {
    return digest(imageOf(this.#database).fill(0, 24, 28).fill(0, 92, 96))
  }

  async answer(sql: Buffer): Promise<Answer> {
    const statement = this.#connection.prepare(sql).statement!
    const target = new RowsBuffer()
    const rows: Cell[][] = []
    try {
      let outcome = this.#triesLoop ? statement.rows(target) : await statement.rowsOnWorker(target)
      if (outcome.kind === 'overBudget') this.moved++
      for (; ; outcome = await statement.rowsOnWorker(target)) {
        if (outcome.kind === 'error') return `${outcome.code} ${outcome.message}`
        if (outcome.kind !== 'overBudget') rows.push(...decodeRows(target.take()))
        if (outcome.kind === 'done') return rows
      }
    } finally {
      statement.finalize()
      replicate(this.#database)
    }
  }
}

const brief = (cell: Cell): Cell =>
  Buffer.isBuffer(cell) || (typeof cell === 'string' && cell.length > 200) ? `${typeof cell} ${digest(cell)}` : cell
const readable = (answer: Answer): Answer =>
  typeof answer === 'string' ? `${short(answer)} ${digest(answer)}` : answer.map((row) => row.map(brief))

function twins(t: ExecutionContext): { loop: Twin; compare: (sql: string) => Promise<unknown> } {
  const [loop, worker] = [new Twin(t, true), new Twin(t, false)]
  const compare = async (sql: string): Promise<unknown> => {
    const bytes = Buffer.from(sql)
    const expected = await worker.answer(bytes)
    const answer = await loop.answer(bytes)
    // Digests only of what has to be shown: there are thousands of long answers.
    if (!isDeepStrictEqual(answer, expected)) t.deepEqual(readable(answer), readable(expected), short(sql))
    if (!sql.startsWith('SELECT')) t.is(loop.image, worker.image, short(sql))
    return expected
  }
  return { loop, compare }
}

/** Just within the limit, so that what is made of them is beyond it; and beyond it. */
const [nearly, beyond] = [65_000, 70_000]
const text = (bytes: number, unit = 'a'): string => `'${unit.repeat(bytes / unit.length)}'`
const blob = (bytes: number): string => `x'${'61'.repeat(bytes)}'`
const array = (bytes: number): string => `'[${'"abcdefg",'.repeat(bytes / 10)}1]'`
const long = [text(beyond), blob(beyond), text(nearly), blob(nearly), text(nearly, '%J'), array(nearly), '70000']

test('no function of SQLite answers otherwise on the loop', async (t) => {
  t.timeout(300_000)
  const { loop, compare } = twins(t)
  const functions = (await compare(
    `SELECT DISTINCT name, narg FROM pragma_function_list WHERE builtin AND name GLOB '[a-z]*'
     AND name NOT GLOB 'random*' AND name NOT GLOB 'current_*' AND name <> 'likelihood' AND narg <> 0`,
  )) as [string, bigint][]
  t.true(functions.length > 100)
  for (const [name, arity] of functions)
    for (const count of arity < 0n ? [2, 3] : [Number(arity)])
      for (const value of long)
        for (const other of count === 1 ? [''] : ["'$[#]'", '2']) {
          const others = Array.from({ length: count - 1 }, () => other)
          for (const list of new Set([[value, ...others].join(), [...others, value].join()])) {
            const over = /^(?:lag|lead|ntile|\w+_value)$/.test(name) ? 'OVER ()' : ''
            // Without a name of its own the column would have the whole text for one.
            await compare(`SELECT "${name}"(${list}) ${over} AS answer FROM (VALUES (1), (2))`)
          }
        }
  t.true(loop.moved > 500)
})

const rows = (count: number): string =>
  `(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count}) SELECT i FROM n)`

const stories = (value: string): Record<string, string[]> => ({
  'tables, indexes and triggers': [
    `CREATE TABLE t(id INTEGER PRIMARY KEY, v UNIQUE, w DEFAULT ${value}, g AS (v || v), CHECK (v IS NOT ${value} || 'x'))`,
    `CREATE INDEX partial ON t(w || w) WHERE w = ${value}`,
    'CREATE TABLE copies(v PRIMARY KEY, n) WITHOUT ROWID',
    `CREATE TRIGGER copy AFTER INSERT ON t BEGIN INSERT OR IGNORE INTO copies VALUES (new.g, ${value}); END`,
    `CREATE TRIGGER refuse BEFORE DELETE ON copies BEGIN SELECT RAISE(FAIL, old.n || old.n); END`,
    'INSERT INTO t(v) VALUES (1)',
    `INSERT OR FAIL INTO t(v) VALUES (2), (${value}), (2)`,
    `INSERT OR IGNORE INTO t(v) VALUES (${value}), (${value} || 'x'), (3) RETURNING g`,
    `INSERT INTO t(v) VALUES (${value}) ON CONFLICT DO UPDATE SET w = w || excluded.w`,
    `ALTER TABLE t ADD COLUMN added NOT NULL DEFAULT ${value}`,
    'SELECT added, g FROM t ORDER BY w, v',
    'ALTER TABLE t RENAME COLUMN w TO renamed',
    'ALTER TABLE t RENAME TO u',
    'CREATE TABLE again AS SELECT * FROM u',
    'ALTER TABLE again DROP COLUMN v',
    'DELETE FROM copies WHERE n NOT NULL',
    "SELECT * FROM pragma_table_xinfo('u')",
    'ANALYZE',
    'REINDEX',
    'PRAGMA integrity_check',
    'PRAGMA optimize',
    'SELECT name, payload FROM dbstat',
  ],
  'foreign keys': [
    'CREATE TABLE parent(k PRIMARY KEY)',
    `CREATE TABLE child(k DEFAULT ${value} REFERENCES parent ON DELETE SET DEFAULT ON UPDATE CASCADE)`,
    `INSERT INTO parent VALUES (1), (${value})`,
    'INSERT INTO child VALUES (1)',
    'DELETE FROM parent WHERE k = 1',
    'UPDATE parent SET k = k || k',
    'PRAGMA foreign_key_check',
    'SELECT * FROM child',
  ],
  FTS5: [
    'CREATE VIRTUAL TABLE f USING fts5(a, b)',
    `INSERT INTO f VALUES ('word', ${value})`,
    // Within the limit, and beyond it once highlighted. A snippet takes the square of the matches.
    `INSERT INTO f SELECT 'word', group_concat(iif(i % 4, 'else ', 'word ') || i, ' ') FROM ${rows(6000)}`,
    "SELECT highlight(f, 1, '<b>', '</b>'), snippet(f, 1, '[', ']', '…', 64) FROM f('word') ORDER BY rank",
    `SELECT rowid FROM f(${value})`,
    'CREATE VIRTUAL TABLE words USING fts5vocab(f, row)',
    'SELECT count(*), max(term) FROM words',
    "INSERT INTO f(f) VALUES ('integrity-check')",
    'PRAGMA integrity_check',
    'PRAGMA quick_check',
    'SELECT * FROM pragma_integrity_check',
    "INSERT INTO f(f) VALUES ('rebuild')",
    "UPDATE f SET a = 'other' WHERE rowid = 1",
    'DELETE FROM f WHERE rowid = 1',
    "INSERT INTO f(f) VALUES ('optimize')",
  ],
  'FTS5 over a view, with long pages': [
    'CREATE TABLE t(v)',
    `INSERT INTO t VALUES (${value})`,
    "CREATE VIEW doubled AS SELECT rowid AS id, v || ' ' || v AS v FROM t",
    "CREATE VIRTUAL TABLE f USING fts5(v, content = 'doubled', content_rowid = 'id')",
    "INSERT INTO f(f, rank) VALUES ('pgsz', 65536)",
    "INSERT INTO f(f) VALUES ('rebuild')",
    `INSERT INTO f SELECT 'aa bb cc dd ee ff gg hh' FROM ${rows(6000)}`,
    'PRAGMA integrity_check',
    "INSERT INTO f(f, rank) VALUES ('integrity-check', 1)",
    "SELECT count(*) FROM f('aa')",
    "SELECT v FROM f('a*') LIMIT 1",
  ],
  FTS4: [
    'CREATE VIRTUAL TABLE f USING fts4(a, b)',
    `INSERT INTO f VALUES ('word', ${value})`,
    `INSERT INTO f SELECT 'word', 'aa aa aa aa aa aa aa aa aa aa' FROM ${rows(6000)}`,
    "SELECT snippet(f), offsets(f), matchinfo(f) FROM f WHERE f MATCH 'word' LIMIT 2",
    `SELECT rowid FROM f WHERE f MATCH ${value}`,
    'CREATE VIRTUAL TABLE words USING fts4aux(f)',
    'SELECT count(*), max(term) FROM words',
    "INSERT INTO f(f) VALUES ('merge=100,2')",
    "INSERT INTO f(f) VALUES ('integrity-check')",
    'PRAGMA integrity_check',
    "INSERT INTO f(f) VALUES ('rebuild')",
    "UPDATE f SET a = 'other' WHERE rowid = 1",
    'DELETE FROM f WHERE rowid = 1',
    "INSERT INTO f(f) VALUES ('optimize')",
  ],
  'R-Tree': [
    'CREATE VIRTUAL TABLE r USING rtree(id, low, high, +note)',
    `INSERT INTO r VALUES (1, 1, 2, ${value})`,
    'UPDATE r SET low = 0',
    'UPDATE r SET note = note || note',
    'SELECT * FROM r',
    "SELECT rtreecheck('r')",
    'PRAGMA integrity_check',
    'DELETE FROM r WHERE id = 1',
  ],
  'JSON and windows': [
    `SELECT * FROM json_tree(json_object(CAST(${value} AS TEXT), json_array(1, hex(${value}))))`,
    `SELECT group_concat(${value}) OVER (ROWS 1 PRECEDING), json_group_array(hex(${value})) OVER () FROM ${rows(3)}`,
    `SELECT ${value} UNION SELECT ${value} || 'x' EXCEPT SELECT 1`,
    `SELECT ${value} IN (${value}, 1, 2, 3), printf('%.*c', 70000, 'x'), printf('%s%s', ${value}, ${value})`,
  ],
})

for (const name of Object.keys(stories('')))
  test(`nothing is otherwise on the loop: ${name}`, async (t) => {
    let moved = 0
    for (const value of [text(beyond), blob(beyond), text(nearly), blob(nearly / 2)]) {
      const { loop, compare } = twins(t)
      for (const sql of stories(value)[name]!) await compare(sql)
      moved += loop.moved
    }
    t.true(moved > 0)
  })

const tables = [
  'CREATE TABLE parent(id INTEGER PRIMARY KEY)',
  'CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT, k UNIQUE, p REFERENCES parent DEFERRABLE INITIALLY DEFERRED, v NOT NULL)',
  'CREATE TABLE child(p REFERENCES parent, v, w)',
  'CREATE TABLE plain(v)',
  'CREATE TABLE keyed(k PRIMARY KEY, v) WITHOUT ROWID',
  `INSERT INTO t VALUES (1, 'long', NULL, ${text(beyond)}), (2, 'short', NULL, 0)`,
  'INSERT INTO plain SELECT v FROM t',
  'INSERT INTO keyed SELECT k, v FROM t',
]

/** Statements behind `→` move to a worker. */
const movedInTransaction: Record<string, string[]> = {
  'changes a long row': ["→ UPDATE t SET k = 'other' WHERE id = 1"],
  'copies one': ['→ INSERT INTO t(v) SELECT v FROM t WHERE id IN (1, 5, 6) RETURNING id'],
  'deletes one, from an index first': ['→ DELETE FROM t WHERE id = 1'],
  'deletes one without a rowid': ["→ DELETE FROM keyed WHERE k = 'long'"],
  'replaces one': ["→ REPLACE INTO t(k, v) VALUES ('long', 1)"],
  'overwrites one': ['→ UPDATE plain SET v = 1 WHERE rowid = 1'],
  'makes a long value': [`→ INSERT INTO plain VALUES (zeroblob(${beyond}))`],
  'has one in its text': [`→ INSERT INTO plain VALUES (${blob(beyond)})`],
  'would roll back without it': [`→ INSERT OR ROLLBACK INTO t(v) VALUES (${blob(beyond)})`],
  'would do nothing without it': [`→ INSERT OR IGNORE INTO t(v) VALUES (${blob(beyond)})`],
  'goes through rows, and meets one in the second': [
    `→ INSERT INTO child(v) SELECT iif(id = 2, ${blob(beyond)}, 1) FROM t`,
    `→ INSERT INTO child(v) SELECT iif(id = 2, zeroblob(${beyond}), 1) FROM t`,
    `→ INSERT INTO child(v) SELECT iif(id = 2, ${blob(beyond)}, 1) FROM t RETURNING zeroblob(5000)`,
    ...['FAIL', 'ROLLBACK'].map(
      (how) => `→ INSERT OR ${how} INTO t(v) SELECT iif(rowid = 2, ${blob(beyond)}, 1) FROM plain`,
    ),
  ],
  'searches for long': [`→ INSERT INTO plain VALUES (instr(${text(nearly)}, ${text(100, 'ab')}))`],
  'breaks a deferred key': [
    `→ INSERT INTO t(p, v) VALUES (7, coalesce(${blob(beyond)}, 1))`,
    'INSERT INTO parent VALUES (7)',
  ],
  'mends one of two': [
    '→ UPDATE t SET p = 7 WHERE id = 1',
    'UPDATE t SET p = 7 WHERE id = 2',
    "→ DELETE FROM t WHERE k = 'long'",
  ],
  'breaks a key that a PRAGMA defers': [
    'PRAGMA defer_foreign_keys = 1',
    `→ INSERT INTO child VALUES (7, ${blob(beyond)}, 0)`,
    'INSERT INTO parent VALUES (7)',
  ],
}
const keptInTransaction: Record<string, string[]> = {
  'meets it in its second row': [`INSERT INTO plain VALUES (1), (${blob(beyond)}), (3)`],
  'meets it in a later trigger': [
    'CREATE TRIGGER r AFTER INSERT ON plain BEGIN DELETE FROM t WHERE id = 1; END',
    'INSERT INTO plain VALUES (1)',
  ],
  'needs no view of the database': ['CREATE TEMP TABLE own(v)', `INSERT INTO own VALUES (zeroblob(${beyond}))`],
  'has only a long neighbour': ['INSERT INTO plain(rowid, v) VALUES (0, 1)'],
  'empties a table first': [
    `CREATE TRIGGER r BEFORE INSERT ON plain WHEN EXISTS (SELECT 1 FROM keyed WHERE k = 'long') BEGIN DELETE FROM keyed; INSERT INTO child(v) VALUES (zeroblob(${beyond})); END`,
    'INSERT INTO plain VALUES (1)',
  ],
  'follows a write to a virtual table': [
    'CREATE VIRTUAL TABLE f USING fts5(a)',
    'INSERT INTO f VALUES (1)',
    `INSERT INTO plain VALUES (${blob(beyond)})`,
  ],
}

async function inTransaction(t: ExecutionContext, statements: readonly string[]): Promise<void> {
  const { loop, compare } = twins(t)
  for (const sql of [...tables, 'BEGIN', 'INSERT INTO parent VALUES (1)']) await compare(sql)
  for (const sql of statements) {
    const before = loop.moved
    t.true(Array.isArray(await compare(sql.replace('→', ''))), short(sql))
    t.is(loop.moved - before, Number(sql.startsWith('→')), short(sql))
    await compare('SELECT changes(), total_changes(), last_insert_rowid()')
  }
  await compare('COMMIT')
}

for (const [what, statements] of Object.entries(movedInTransaction))
  test(`a write in a transaction begins anew, without a trace, if it ${what}`, inTransaction, statements)
for (const [what, statements] of Object.entries(keptInTransaction))
  test(`a write in a transaction runs once, whatever the length of a value, if it ${what}`, inTransaction, statements)

test('a trial for which the database is full ends its transaction, as on a worker', async (t) => {
  const { compare } = twins(t)
  for (const sql of ['CREATE TABLE t(v)', 'INSERT INTO t VALUES (1), (2), (3)', 'PRAGMA max_page_count = 3', 'BEGIN'])
    await compare(sql)
  t.is(await compare(`UPDATE t SET v = ${text(5000)}`), '13 database or disk is full')
  t.regex(String(await compare('COMMIT')), /no transaction is active/)
})

for (const encoding of ['UTF-16le', 'UTF-16be'])
  test(`a text that is long only in ${encoding} is not cut when its statement begins anew`, async (t) => {
    const { loop, compare } = twins(t)
    const value = text(33_000)
    for (const sql of [
      `PRAGMA encoding = '${encoding}'`,
      'CREATE TABLE t(a)',
      `INSERT INTO t VALUES(${value})`,
      'BEGIN',
      `INSERT INTO t VALUES(${value})`,
      'COMMIT',
      `ALTER TABLE t ADD b DEFAULT ${value}`,
      `CREATE TRIGGER g AFTER INSERT ON t BEGIN UPDATE t SET a = ${value} WHERE rowid = new.rowid; END`,
      'INSERT INTO t VALUES(1, 2)',
    ])
      t.deepEqual(await compare(sql), [])
    t.deepEqual(await compare('SELECT sum(length(a)), sum(length(b)) FROM t'), [[99_000n, 66_001n]])
    t.true(loop.moved > 0)
  })

test('a lookup copies its long values on the loop, up to 2 MiB in all; what computes or goes through rows does not', async (t) => {
  const { loop, compare } = twins(t)
  await compare('CREATE TABLE file (id INTEGER PRIMARY KEY, name TEXT UNIQUE, parent, data)')
  await compare("INSERT INTO file VALUES (1, 'a', 1, zeroblob(400000)), (2, 'b', 1, zeroblob(2100000))")
  const moves = async (sql: string): Promise<boolean> => {
    const before = loop.moved
    t.true(Array.isArray(await compare(sql)), sql)
    return loop.moved > before
  }
  for (const sql of [
    'SELECT data FROM file WHERE id = 1',
    "SELECT * FROM file WHERE name = 'a' AND parent > 0 LIMIT 1 OFFSET 0",
    'SELECT up.data FROM file LEFT JOIN file up ON up.id = file.parent WHERE file.id = 2',
  ])
    t.false(await moves(sql), sql)
  for (const sql of [
    'SELECT data FROM file WHERE id = 2',
    'SELECT data, data, data, data, data, data FROM file WHERE id = 1',
    'SELECT hex(data) FROM file WHERE id = 1',
    `SELECT CASE data ${'WHEN id THEN 1 '.repeat(20)} END FROM file WHERE id = 1`,
    'SELECT data FROM file WHERE id < 2',
    'SELECT data FROM file WHERE id = 1 UNION ALL SELECT data FROM file WHERE id = 1',
  ])
    t.true(await moves(sql), sql)
})

test('a lookup is one message, and none any more when another connection has made a view of its table', async (t) => {
  const engine = Engine.create({ statementBudgetMs: 10_000 })
  t.teardown(() => engine.close())
  const database = engine.database('test.db')
  const writer = database.connect()
  const write = async (sql: string): Promise<void> => {
    t.is((await writer.prepare(Buffer.from(sql)).statement!.executeOnWorker()).kind, 'done')
    replicate(database)
  }
  await write('CREATE TABLE file (id INTEGER PRIMARY KEY, data)')
  await write('INSERT INTO file VALUES (1, zeroblob(400000))')
  const lookup = database.connect().prepare(Buffer.from('SELECT data FROM file WHERE id = 1')).statement!
  t.is(lookup.rows(new RowsBuffer()).kind, 'done')
  await write('ALTER TABLE file RENAME TO old')
  await write('CREATE VIEW file AS SELECT id, hex(data) AS data FROM old')
  t.is(lookup.rows(new RowsBuffer()).kind, 'overBudget')
})
