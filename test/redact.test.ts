/** SQL as logs show it: nothing that is a value is left, everything else is. */
import test from 'ava'
import * as fc from 'fast-check'
import { asOneText, errorWithoutValues, withoutValues } from '../lib/redact.js'

const cases: readonly (readonly [sql: string, shown: string])[] = [
  ["SELECT * FROM user WHERE name = 'O''Brien' AND age > 30", 'SELECT * FROM user WHERE name = ? AND age > ?'],
  ["INSERT INTO a VALUES (x'00ff', 1.5e-3, .5, 0x1F, -7, NULL)", 'INSERT INTO a VALUES (?, ?, ?, ?, -?, NULL)'],
  ['SELECT "t1"."a b", [c "2"], `d "3"` FROM t1', 'SELECT "t1"."a b", [c "2"], `d "3"` FROM t1'],
  // A value, unless there is such a column; names are hidden with it where both can stand.
  ['SELECT a FROM "b c" AS "d" WHERE a = "se""cret"', 'SELECT a FROM "b c" AS "d" WHERE a = ?'],
  ['select "a" from "b" join "c" on "b"."d" = "c"."e"', 'select ? from "b" join "c" on "b"."d" = "c"."e"'],
  ['INSERT INTO "a" ("b") VALUES ("secret")', 'INSERT INTO "a" (?) VALUES (?)'],
  ['UPDATE "a" SET "b" = "secret', 'UPDATE "a" SET ? = ?'],
  ['CREATE TABLE IF NOT EXISTS "a" (b DEFAULT "secret")', 'CREATE TABLE IF NOT EXISTS "a" (b DEFAULT ?)'],
  ['SELECT a IS DISTINCT /* */ FROM\n"secret"', 'SELECT a IS DISTINCT FROM ?'],
  ['VACUUM INTO "secret"; VACUUM main INTO "secret"', 'VACUUM INTO ?; VACUUM main INTO ?'],
  [
    'REPLACE INTO "a" SELECT 1; INSERT OR FAIL INTO "b" SELECT 2',
    'REPLACE INTO "a" SELECT ?; INSERT OR FAIL INTO "b" SELECT ?',
  ],
  // What stands where nothing but a name can is one everywhere.
  ['select "a" as "b" from "c" order by "b", "c", "d"', 'select ? as "b" from "c" order by "b", "c", ?'],
  ['SELECT ?1, :name, @x2, $y FROM a2b', 'SELECT ?1, :name, @x2, $y FROM a2b'],
  // SQLite takes what is in brackets behind a parameter for a part of its name, quotes too.
  ["SELECT $a::b(it's), 'secret'", 'SELECT $a::b …'],
  ["SELECT #é(--), '\nsecret'", 'SELECT #é …'],
  ["SELECT :a\u2028(1), 'secret'", 'SELECT :a …'],
  ["SELECT my$f('secret')", 'SELECT my$f(?)'],
  ["SELECT 1 -- password 'x'\n, 2 /* 3 */", 'SELECT ? , ?'],
  ["SELECT 'never ends", 'SELECT ?'],
  // A quote that nobody has doubled: from there on the values stand outside of the quotes.
  ["SELECT 'O'Brien', 'secret'", 'SELECT ? …'],
  ["SELECT 'd\\'Évry', 'secret'", 'SELECT ? …'],
  ["SELECT a LIKE 'b' ESCAPE '\\' AND c", 'SELECT a LIKE ? ESCAPE ? AND c'],
  ["SELECT 'a' 'b'", 'SELECT ? ?'],
  ['SELECT\t\ufeff4111, \u00a04112', 'SELECT ?, ?'],
  ['', ''],
]

test('values become question marks; names, parameters and words stay', (t) => {
  for (const [sql, shown] of cases) t.is(withoutValues(sql), shown)
})

const schema: Readonly<Record<string, readonly string[]>> = { person: ['id', 'full name'], pet: ['owner'] }
const hasName = (table: string, column?: string): boolean =>
  table in schema && (column === undefined || schema[table]!.includes(column))

test('where the schema is known its names stay, and nothing else in double quotes', (t) => {
  for (const sql of [
    'select "id", "full name" from "person" where "id" = ? order by "full name"',
    'select "owner", "id" from `person` inner join [pet] on "id" = "owner"',
    'insert into "person" ("id", "full name") values (?, ?) on conflict ("id") do update set "full name" = ?',
    'update "person" set "full name" = ? where "id" in (?)',
    'delete from person where "id" = ?',
    'create index "by_name" on "person" ("full name")',
    'select "owner" from "main"."person", "pet"',
  ])
    t.is(withoutValues(sql, hasName), sql.replace('"owner" from "main"', '? from "main"'))
  const positions = [
    'select X, X || "id", max(X) from "person"',
    'select * from "person" where "id" = X or X = "id" or "id" in (X, X) or "id" like X escape X or "id" between X and X',
    'select * from "person" where "id" is distinct from X or "id" = X and 0 or X in () group by X having X limit X offset X',
    'with "unused" as (select X) select 1 from "person" window w as (partition by X)',
    'insert into "person" ("id") values (X), (X) returning X',
    'update "person" set "id" = X, "full name" = case X when X then X else X end',
    'delete from "person" where "id" = X',
    'create table "person" ("id" default X check ("id" <> X))',
    'create index "i" on "person" (X) where "id" = X',
    'attach X as x; vacuum into X; pragma "id" = X',
  ]
  // A column of another table, part of a name, a name with more behind it, nothing.
  for (const value of ['secret', 'owner', 'full', 'id ', 'id""', '']) {
    const shown = positions.map((sql) => withoutValues(sql.replaceAll('X', `"${value}"`), hasName))
    t.deepEqual(
      shown,
      positions.map((sql) => withoutValues(sql.replaceAll('X', "'secret'"), hasName)),
      value,
    )
  }
})

test('a long text is cut, also in the middle of a value', (t) => {
  const shown = withoutValues(`SELECT '${'secret '.repeat(10_000)}'`)
  t.is(shown, 'SELECT ? …')
})

test('whatever a text contains does not show', async (t) => {
  await fc.assert(
    fc.property(fc.string(), (value) => {
      const sql = `SELECT a FROM b WHERE c = '${value.replaceAll("'", "''")}' AND d = 1`
      t.is(withoutValues(sql), 'SELECT a FROM b WHERE c = ? AND d = ?')
      const inDoubleQuotes = `SELECT a FROM b WHERE c = "${value.replaceAll('"', '""')}" AND d = 1`
      t.is(withoutValues(inDoubleQuotes), 'SELECT a FROM b WHERE c = ? AND d = ?')
    }),
  )
})

test('what a statement of a batch leaves open does not turn the values of the next one into words', (t) => {
  const next = `SELECT 'a\n*/ secret', 'a" secret', 'a\` secret', 'a] secret', "secret"`
  for (const open of ['-- a', '/* a', '/*', '/* a *', "'a", "x'a", "'a''", '"a', '`a', '[a', "'--' /* '", '/* a */'])
    t.regex(withoutValues(asOneText([`SELECT 1 ${open}`, next])), /; SELECT \?, \?, \?, \?, \?$/, open)
  const whole = ["SELECT '--', '/*', 'a''b'", 'SELECT "a" /* b */', 'SELECT [a] -- b\n', 'SELECT 1 -- last']
  t.is(asOneText(whole), whole.join('; '))
})

test('a text of many tables and many quoted words does not ask for each word in each table', (t) => {
  const many = (part: (i: number) => string): string => Array.from({ length: 100 }, (_, i) => part(i)).join('')
  let questions = 0
  const shown = withoutValues(
    `SELECT 1${many((i) => `+"${i}"`)} FROM t${many((i) => ` JOIN t${i}`)}`,
    () => ++questions < 0,
  )
  t.false(shown.includes('"'))
  t.true(questions < 1000, `${questions} questions`)
})

test('an error keeps the names that its statement shows, and nothing else that may be a value', (t) => {
  const sql = 'SELECT a$b, `my col` FROM t WHERE rank MATCH ?'
  for (const [text, shown = text] of [
    ['no such column: a$b'],
    ['no such column: my col'],
    ['no such table: main.t'],
    ['UNIQUE constraint failed: person.name'],
    ['CHECK constraint failed: is_adult'],
    ['column id+4111 holds an integer that a number cannot', 'column id+? holds an integer that a number cannot'],
    ['CHECK constraint failed: a<>4111', 'CHECK constraint failed: a<>?'],
    ['no such table: secret', 'no such table: ?'],
    ['no such function: secret', 'no such function: ?'],
    ['no such database: secret', 'no such database: ?'],
    ['parse error in rank function: secret words', 'parse error in rank function: ?'],
    ['hex literal too big: 0x41111111111111111', 'hex literal too big: ?'],
    ["bad JSON path: 'secret\nparams: x'", 'bad JSON path: ?'],
    ['no such savepoint: secret', 'no such savepoint: ?'],
    ['fts5: missing row 4111 from content table t', 'fts5: missing row ? from content table t'],
    ['Failed query: delete from t where a = ?\nparams: secret', 'Failed query: delete from t where a = ?'],
  ] as [string, string?][])
    t.is(errorWithoutValues(text, sql), shown)
})
