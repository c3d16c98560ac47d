/** Statements whose program depends on a value: compiled again when that is another, and only then. */
import test from 'ava'
import { encodeParameters, type SqlValue } from '../../lib/codec/tuple.js'
import { RowsBuffer, type Statement } from '../../lib/engine/connection.js'
import { Engine } from '../../lib/engine/engine.js'
import { decodeRows, exec, query } from '../support/engine.js'

const schema = `CREATE TABLE t (n INTEGER, name TEXT COLLATE NOCASE, kind);
  INSERT INTO t VALUES (1, 'a', 1), (2, 'ab', 1.5), (3, 'b', 'a'), (4, 'ba', x'61'), (5, 'c', 'ab');
  CREATE INDEX names ON t (name);
  CREATE INDEX ones ON t (n) WHERE kind = 1;
  CREATE INDEX reals ON t (n) WHERE kind = 1.5;
  CREATE INDEX texts ON t (n) WHERE kind = 'a'`

function run(statement: Statement, values: readonly SqlValue[]): unknown {
  statement.bind(values.length === 0 ? new Uint8Array() : encodeParameters(values, 0), 0, 0, 0)
  const rows = new RowsBuffer()
  const outcome = statement.rows(rows)
  return outcome.kind === 'done' ? decodeRows(rows.take()) : outcome
}

// In UTF-16 the text of one character has the bytes of 'a%' in UTF-8.
const lastValues = [
  0,
  1,
  2,
  true,
  1.5,
  5e-324,
  '',
  'a',
  'ab',
  'a%',
  'b%',
  '\u2561',
  Buffer.from('a'),
  Buffer.alloc(0),
  null,
]
const tuples = [[], [1], ...lastValues.map((value) => [0, value])]

for (const encoding of ['UTF-8', 'UTF-16le'])
  for (const [end, value] of [
    ['LIMIT ?', 2],
    ['AND name LIKE ?', 'a%'],
    ['AND kind = ?', 'a'],
  ] as const)
    test(`${end} in ${encoding}: no run depends on the one before`, (t) => {
      const engine = Engine.create({ statementBudgetMs: 60_000 })
      t.teardown(() => engine.close())
      const connection = engine.database('test').connect()
      exec(connection, `PRAGMA encoding = '${encoding}'; BEGIN; ${schema}`)
      const prepare = (): Statement => connection.prepare(Buffer.from(`SELECT n FROM t WHERE n > ? ${end}`)).statement!
      const kept = prepare()
      for (let n = 0; n < 3; n++) run(kept, [n, value])
      if (encoding === 'UTF-8')
        t.deepEqual(query(connection, "SELECT reprep FROM sqlite_stmt WHERE sql LIKE 'SELECT n%'"), [[1n]])
      for (const values of tuples) {
        const expected = run(prepare(), values)
        for (const before of tuples) {
          run(kept, before)
          t.deepEqual(run(kept, values), expected, `${String(values)} after ${String(before)}`)
        }
      }
    })
