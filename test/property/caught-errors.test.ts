/**
 * A client catches every error in its transactions, and goes on. In the end the database is as if only those statements had run that
 * succeeded and were not rolled back. Plain SQLite could not be the judge of this: it has most of the defects that are looked for.
 */
import test from 'ava'
import * as fc from 'fast-check'
import assert from 'node:assert/strict'
import type { Connection } from '../../lib/engine/connection.js'
import type { Database } from '../../lib/engine/database.js'
import { Engine } from '../../lib/engine/engine.js'
import { exec, query, queryOnWorker, replicate } from '../support/engine.js'
import { tellingWhy } from '../support/properties.js'

const schema = `
  CREATE TABLE t(a UNIQUE, b); INSERT INTO t VALUES (1, '1'), (2, 'w');
  CREATE TABLE typed(n INT) STRICT;
  CREATE VIRTUAL TABLE f5 USING fts5(b); CREATE VIRTUAL TABLE f4 USING fts4(b); CREATE VIRTUAL TABLE r USING rtree(id, x0, x1);
  CREATE TABLE source(b); INSERT INTO source VALUES ('w');
  CREATE VIRTUAL TABLE outside USING fts5(b, content=source); INSERT INTO outside(outside) VALUES ('rebuild')`

const looks = [
  ...['f5', 'f4', 'outside'].map((name) => `SELECT rowid FROM ${name} WHERE ${name} MATCH 'w'`),
  ...['t', 'typed', 'r', 'late'].map((name) => `SELECT * FROM ${name} ORDER BY rowid`),
  'SELECT name, sql FROM sqlite_schema ORDER BY name',
  'PRAGMA integrity_check',
]
const writes = [
  'INSERT INTO t(a) VALUES (3), (1)',
  "INSERT INTO t(a, b) SELECT max(a) + 1, 'w' FROM t",
  'UPDATE t SET a = -a, b = json(b)',
  'INSERT INTO typed SELECT b FROM t',
  ...['f5', 'f4'].flatMap((name) => [
    `INSERT INTO ${name} VALUES ('w')`,
    `INSERT INTO ${name}(rowid, b) VALUES (7, 'w'), (1, 'w')`,
    `UPDATE ${name} SET rowid = 1 WHERE rowid = 2`,
    `DELETE FROM ${name} WHERE rowid = 1`,
    `INSERT INTO ${name}(${name}) VALUES ('optimize')`,
  ]),
  "INSERT INTO outside(outside) VALUES ('rebuild')",
  'INSERT INTO r VALUES (NULL, 1, 2)',
  'INSERT INTO r VALUES (NULL, 1, 2), (NULL, 2, 1)',
  "INSERT INTO late VALUES ('w')",
]
const changes = [
  'ALTER TABLE t RENAME b TO a',
  'ALTER TABLE source RENAME b TO c',
  'ALTER TABLE t ADD c',
  'ALTER TABLE t ADD d DEFAULT 0 CHECK (d)',
  'CREATE UNIQUE INDEX one ON t(b)',
  'CREATE TABLE late(b)',
  'CREATE VIRTUAL TABLE late USING fts5(b)',
  'CREATE VIRTUAL TABLE late USING fts5(b, tokenize=none)',
  'DROP TABLE late',
]
const statement = fc.oneof(
  { arbitrary: fc.constantFrom(...writes), weight: 3 },
  ...[looks, changes, ['SAVEPOINT s', 'ROLLBACK TO s', 'RELEASE s']].map((some) => fc.constantFrom(...some)),
)
const transaction = fc.record({
  client: fc.nat(1),
  statements: fc.array(statement, { maxLength: 30, size: 'max' }),
  end: fc.constantFrom('COMMIT', 'ROLLBACK'),
})

/** Its rows, or its error in words. */
async function attempt(connection: Connection, sql: string): Promise<unknown> {
  try {
    return query(connection, sql)
  } catch (error) {
    return String(error).includes('overBudget') ? queryOnWorker(connection, sql).catch(String) : String(error)
  }
}

const stateOf = (database: Database) => Promise.all(looks.map((sql) => attempt(database.connect(), sql)))

test('what has failed in a transaction, or was rolled back, leaves no trace', async (t) => {
  const property = fc.property(fc.array(transaction, { minLength: 1, maxLength: 4 }), async (transactions) => {
    const engine = Engine.create({ statementBudgetMs: 10_000 })
    try {
      const [tried, model] = [engine.database('tried'), engine.database('model')]
      for (const database of [tried, model]) {
        exec(database.connect(), schema)
        replicate(database)
      }
      const clients = [tried.connect(), tried.connect()]
      const kept: string[] = []
      for (const { client, statements, end } of transactions) {
        const connection = clients[client]!
        const done: string[] = []
        const savepoints: number[] = []
        for (const sql of ['BEGIN', ...statements, end]) {
          const answer = await attempt(connection, sql)
          if (typeof answer === 'string') assert.doesNotMatch(answer, /corrupt|image is malformed/)
          else if (sql === 'SAVEPOINT s') savepoints.push(done.length)
          else if (sql === 'ROLLBACK TO s') done.length = savepoints.at(-1)!
          else if (sql === 'RELEASE s') savepoints.pop()
          else if (sql === 'COMMIT') kept.push(...done)
          else if (writes.includes(sql) || changes.includes(sql)) done.push(sql)
          if (!connection.inTransaction) break
        }
        replicate(tried)
      }
      const flawless = model.connect()
      for (const sql of kept) {
        assert.deepEqual(await attempt(flawless, sql), [], sql)
        replicate(model)
      }
      assert.deepEqual(await stateOf(tried), await stateOf(model))
    } finally {
      await engine.close()
    }
  })
  const numRuns = Number(process.env['CAUGHT_RUNS'] ?? 100)
  await t.notThrowsAsync(fc.assert(property, { numRuns, ...tellingWhy }))
})
