/** What the client and the shell read from a text of SQL, against what SQLite makes of the same text. */
import test from 'ava'
import * as fc from 'fast-check'
import { cutScript } from '../../lib/cli/script.js'
import * as text from '../../lib/client/sql-text.js'
import { Engine } from '../../lib/engine/engine.js'
import { exec, replicate } from '../support/engine.js'

const engine = Engine.create({ statementBudgetMs: 10_000 })
const database = engine.database('test.db')
const connection = database.connect()
exec(connection, 'CREATE TABLE t (a)')
replicate(database)
test.after.always(() => engine.close())

const runs = { seed: 1, numRuns: 2000 }
const words = ['returning', 'update', 'to', 'end', 'begin', 'trigger']
const hidden = fc
  .array(fc.constantFrom(...words, ';', '; commit;', '?', ' ', '--', '/*', '[', "'", '"', '`', 'é'), { maxLength: 3 })
  .map((parts) => parts.join(''))
const within = (quote: string) => hidden.map((part) => quote + part.replaceAll(quote, quote + quote) + quote)
const gap = fc.oneof(
  fc.constantFrom(' ', '\n', '\f', '\r\t', ' \v', ' \ufeff', '/**/'),
  hidden.map((part) => `/*${part} */`),
  hidden.map((part) => `--${part}\n`),
)
const afterOneOf = (...marks: string[]) =>
  fc.tuple(fc.constantFrom(...marks), fc.constantFrom(...words)).map((parts) => parts.join(''))
const name = fc.oneof(
  fc.constantFrom('a', 'b', 'replace', 'fail', 'a\u00a0', 'a\ufeff'),
  afterOneOf('é', 'a$', '\u00a0', 'a\ufeff', '_'),
  within('"'),
  within('`'),
  hidden.map((part) => `[${part}]`),
)
const literal = fc.oneof(fc.constantFrom('1', "x'00'", "replace('a','b','c')"), within("'"))
const parameter = fc.oneof(
  fc.constantFrom('?', '?2'),
  afterOneOf(':', '@', '$', '#'),
  hidden.map((part) => `$a(${part.replaceAll(' ', '')})`),
)

/** N stands for a name, V for a value, a space for all that SQLite passes over. */
const forms = [
  'SELECT V , V AS N',
  'VALUES ( V )',
  'WITH N AS ( SELECT V AS N ) SELECT V',
  'WITH N AS ( SELECT V ) REPLACE INTO t SELECT V',
  'WITH N AS ( SELECT V ) INSERT OR FAIL INTO t SELECT V',
  'WITH N AS ( SELECT V ) DELETE FROM t AS N',
  'WITH N AS ( SELECT V ) UPDATE t SET a = V RETURNING V',
  'INSERT INTO t AS N VALUES ( V )',
  'INSERT OR FAIL INTO t VALUES ( V ) RETURNING a',
  'UPDATE OR FAIL t AS N SET a = V',
  'DELETE FROM t WHERE V',
  'EXPLAIN DELETE FROM t',
  'CREATE TRIGGER N AFTER INSERT ON t BEGIN SELECT CASE 1 WHEN 1 THEN 2 END ; SELECT 1 AS N ; END',
  'EXPLAIN QUERY PLAN CREATE TEMP TRIGGER N DELETE ON t BEGIN DELETE FROM t ; END',
  'CREATE TABLE N ( N )',
  'PRAGMA user_version',
]
const controls = ['BEGIN', 'END', 'ROLLBACK TRANSACTION N', 'ROLLBACK TO N', 'SAVEPOINT N', 'RELEASE N']

const statementOf = (among: string[], value: fc.Arbitrary<string>) =>
  fc.constantFrom(...among).chain((form) => {
    const parts = form.split(' ').map((word) => (word === 'N' ? name : word === 'V' ? value : fc.constant(word)))
    return fc.tuple(...parts.flatMap((part) => [gap, part])).map((each) => each.join(''))
  })
const statement = statementOf([...forms, ...controls], fc.oneof(literal, parameter))
const scriptOf = (one: fc.Arbitrary<string>) =>
  fc.array(one, { minLength: 1, maxLength: 4 }).map((each) => each.join(';'))

/** The statements of a text, up to the first that SQLite refuses. */
function prepared(sql: string) {
  const bytes = Buffer.from(sql)
  const found = []
  for (let at = 0; at < bytes.length;) {
    let next
    try {
      next = connection.prepare(bytes, at)
    } catch {
      return { found, isRefused: true }
    }
    if (next.statement === undefined) break
    const { isReadOnly, isBoundary, columnCount, parameterCount } = next.statement
    found.push({ sql: bytes.toString('utf8', at, next.tail), isReadOnly, isBoundary, columnCount, parameterCount })
    next.statement.finalize()
    at = next.tail
  }
  return { found, isRefused: false }
}

/** Where SQLite takes all of the text. */
function statementsIn(sql: string): ReturnType<typeof prepared>['found'] {
  const { found, isRefused } = prepared(sql)
  fc.pre(!isRefused)
  return found
}

test.serial('what is taken for a read writes nothing, and rows are expected where there are columns', async (t) => {
  await fc.assert(
    fc.property(statement, (sql) => {
      const { isReadOnly, columnCount } = statementsIn(sql)[0]!
      const writes = !isReadOnly && text.firstWord(sql) !== 'explain'
      if (writes ? text.onlyReads(sql) : text.writesRows(sql)) return false
      return text.yieldsRows(sql) === columnCount > 0
    }),
    runs,
  )
  t.pass()
})

test.serial('the right number of values is never refused, and every other is', async (t) => {
  await fc.assert(
    fc.property(statement, fc.nat(3), (sql, given) => {
      const { parameterCount } = statementsIn(sql)[0]!
      if (text.otherCountOfValues(sql, parameterCount) !== undefined) return false
      return given === parameterCount || text.otherCountOfValues(sql, given) === parameterCount
    }),
    runs,
  )
  await fc.assert(
    fc.property(scriptOf(statement), (sql) => {
      const count = statementsIn(sql).reduce((sum, { parameterCount }) => sum + parameterCount, 0)
      return text.otherCountOfValues(sql, count) === undefined && text.otherCountOfValues(sql, count + 1) === count
    }),
    runs,
  )
  t.pass()
})

test.serial('whatever SQLite would run or refuse behind a first statement makes a text several', async (t) => {
  const rest = fc.oneof(statement, gap, fc.constantFrom('\u00a0', '\u3000', '\v', '/*', '/* ', "'", '['))
  await fc.assert(
    fc.property(statement, rest, (first, second) => {
      const { found, isRefused } = prepared(`${first};${second}`)
      return found.length + Number(isRefused) < 2 || text.mayBeSeveralStatements(`${first};${second}`)
    }),
    runs,
  )
  t.pass()
})

test.serial('what begins or ends a transaction is found, and nothing else', async (t) => {
  await fc.assert(
    fc.property(
      scriptOf(statement),
      (sql) => statementsIn(sql).some(({ isBoundary }) => isBoundary) === (text.transactionWordIn(sql) !== undefined),
    ),
    runs,
  )
  t.pass()
})

test.serial('a text that leaves a transaction open is expected to', async (t) => {
  await fc.assert(
    fc.property(scriptOf(statementOf(controls, literal)), (sql) => {
      if (connection.inTransaction) exec(connection, 'ROLLBACK')
      try {
        exec(connection, sql)
      } catch {
        fc.pre(false)
      }
      const isExpected = text.anyOpensTransaction(sql)
      return !connection.inTransaction || (isExpected && text.mayLeaveTransactionOpen(sql))
    }),
    runs,
  )
  t.pass()
})

test.serial('a script is cut where SQLite ends its statements', async (t) => {
  await fc.assert(
    fc.property(scriptOf(statementOf([...forms, ...controls], literal)), (sql) => {
      const theirs = statementsIn(`${sql};`)
      const { items } = cutScript(`${sql};`)
      return items.length === theirs.length && items.every((item, i) => theirs[i]!.sql.endsWith(`${item.text};`))
    }),
    runs,
  )
  t.pass()
})
