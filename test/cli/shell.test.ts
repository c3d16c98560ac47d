/** The shell's parts that need no cluster: where statements end, how rows look, CSV, a log that is merged. */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { Readable } from 'node:stream'
import { parseCsv } from '../../lib/cli/csv.js'
import { tableOf, tableWithin } from '../../lib/cli/output.js'
import { rendered, type Mode } from '../../lib/cli/render.js'
import { cutScript, itemsOf, piecesOf } from '../../lib/cli/script.js'
import { mergeWal } from '../../lib/cli/wal-merge.js'
import type { SqlValue } from '../../lib/codec/tuple.js'
import { DqliteError } from '../../lib/errors.js'
import { temporaryDirectory } from '../support/temporary.js'

const texts = (script: string): string[] => cutScript(script).items.map(({ text }) => text)

test('a statement ends at a semicolon that is no part of a text, a name, a comment or a trigger', (t) => {
  t.deepEqual(texts("SELECT 'a;b', 'it''s;'; SELECT \"c;d\", [e;f], `g;h`;"), [
    "SELECT 'a;b', 'it''s;'",
    'SELECT "c;d", [e;f], `g;h`',
  ])
  t.deepEqual(texts('-- one; two\nSELECT 1 /* ; */ + 2; /* ; */ ;;'), ['SELECT 1 /* ; */ + 2'])
  const trigger = 'CREATE TEMP TRIGGER x AFTER INSERT ON y BEGIN SELECT CASE 1 WHEN 1 THEN 2 END; DELETE FROM z; END'
  t.deepEqual(texts(`${trigger}; SELECT 1;`), [trigger, 'SELECT 1'])
  t.deepEqual(texts('CREATE TABLE trigger_begin (a);SELECT 2;'), ['CREATE TABLE trigger_begin (a)', 'SELECT 2'])
})

test('what is not complete is left over', (t) => {
  for (const rest of [
    'SELECT 1',
    "SELECT 'a;",
    'SELECT "a;',
    'SELECT 1 /* ;',
    '/* ;',
    'CREATE TRIGGER x BEGIN SELECT 1;',
  ])
    t.deepEqual(cutScript(`SELECT 0;${rest}`), {
      items: [{ kind: 'sql', text: 'SELECT 0', line: 1 }],
      rest,
      restLine: 1,
    })
  t.is(cutScript('SELECT 0; -- the end').rest, '')
})

test('a command is a line, or up to a semicolon', (t) => {
  t.deepEqual(cutScript('.tables\nSELECT\n.5; .leader; .help').items, [
    { kind: 'command', text: '.tables', line: 1 },
    { kind: 'sql', text: 'SELECT\n.5', line: 2 },
    { kind: 'command', text: '.leader', line: 3 },
    { kind: 'command', text: '.help', line: 3 },
  ])
})

test('between statements # begins a comment', (t) => {
  t.deepEqual(texts("#!/bin/x\n# it's; .one\r\nSELECT '\n#'; # two\r.tables\n#"), ["SELECT '\n#'", '.tables'])
  t.is(cutScript('# the end').rest, '')
})

test('a script is the same, whatever chunks it comes in', async (t) => {
  const script =
    "\ufeff.tables\nSELECT 'é;\n\ufeff日' -- ;\n;/*\n;*/CREATE TRIGGER x BEGIN\nSELECT 1;\nEND;\nSELECT\n.5"
  const bytes = Buffer.from(script)
  for (let size = 1; size <= bytes.length; size++) {
    const chunks = []
    for (let at = 0; at < bytes.length; at += size) chunks.push(bytes.subarray(at, at + size))
    t.deepEqual([...itemsOf(await piecesOf(Readable.from(chunks), 'it'), 'open')], cutScript(`${script};`).items)
  }
  t.throws(() => [...itemsOf([Buffer.from("\nSELECT 'a;\n")], 'open')], { message: 'open; it begins in line 2' })
  await t.throwsAsync(piecesOf(Readable.from([Buffer.from('a\nü', 'latin1')]), 'it'), { message: /not UTF-8/ })
})

test('a script may be longer than a string can be', (t) => {
  const pieces = Array<Buffer>(600).fill(Buffer.from(`SELECT '${'x'.repeat(1_000_000)}';\n`))
  let count = 0
  for (const { kind } of itemsOf(pieces, 'open')) if (kind === 'sql') count++
  t.is(count, 600)
})

async function shown(mode: Mode, columns: string[], ...rows: SqlValue[][]): Promise<string> {
  async function* each(): AsyncGenerator<SqlValue[]> {
    await Promise.resolve()
    yield* rows
  }
  let text = ''
  for await (const part of rendered(mode, Object.assign(each(), { columns }))) text += part
  return text
}

test('one wide cell does not make aligned rows one huge string; a letter beyond 16 bits counts once', async (t) => {
  async function* each(): AsyncGenerator<SqlValue[]> {
    for (let i = 0; i < 100; i++) yield [i === 0 ? 'x'.repeat(80_000) : '']
  }
  const lengths: number[] = []
  for await (const part of rendered('tabular', Object.assign(each(), { columns: ['a'] }))) lengths.push(part.length)
  t.true(lengths.length > 10 && Math.max(...lengths) < 100_000)
  t.is(await shown('tabular', ['a'], ['😀😀😀😀']), 'a\t\n😀😀😀😀\t\n')
})

test('rows are JSON that keeps all digits, CSV that can be read back, lines, and tables that steer no terminal', async (t) => {
  const columns = ['a', 'long "name"']
  const rows: SqlValue[][] = [
    [2n ** 63n - 1n, 'x,"y"\n'],
    [null, ''],
    [new Uint8Array([1, 254]), -Infinity],
  ]
  t.is(
    await shown('json', columns, ...rows),
    '[{"a":9223372036854775807,"long \\"name\\"":"x,\\"y\\"\\n"},{"a":null,"long \\"name\\"":""},{"a":"01fe","long \\"name\\"":-1e999}]\n',
  )
  const csv = await shown('csv', columns, ...rows)
  t.is(csv, 'a,"long ""name"""\n9223372036854775807,"x,""y""\n"\n,""\n01fe,-1e999\n')
  t.deepEqual(parseCsv(csv), [columns, ['9223372036854775807', 'x,"y"\n'], [null, ''], ['01fe', '-1e999']])
  t.is(await shown('line', ['a', 'bcd'], [1n, 'x']), '  a = 1\nbcd = x\n')
  t.regex(await shown('table', ['a'], ['\u001b[2J\u009b']), /│ \\x1b\[2J\\x9b │/)
  const many = Array.from({ length: 2500 }, (_, n): SqlValue[] => [BigInt(n)])
  t.is((await shown('table', ['a'], ...many)).match(/│ a +│/g)?.length, 3)
  t.is(await shown('json', ['a']), '[]\n')
  t.is(await shown('csv', ['a']), 'a\n')
  t.is(await shown('csv', ['a'], [new Uint8Array()]), 'a\n""\n')
  for (const mode of ['json', 'csv', 'table', 'tabular', 'line'] as const) t.is(await shown(mode, []), '')
})

test('a table has straight borders beside wide letters, tabs and several lines, and cuts its widest columns', (t) => {
  const rows = [
    ['日本語', 'one\ntwo'],
    ['👍🏽', `a\tlong ${'text '.repeat(5)}`],
  ]
  t.is(
    tableOf(['a', 'b'], rows.slice(0, 1)),
    [
      '┌────────┬─────┐',
      '│ a      │ b   │',
      '├────────┼─────┤',
      '│ 日本語 │ one │',
      '│        │ two │',
      '└────────┴─────┘',
    ].join('\n'),
  )
  t.deepEqual(tableWithin(20, ['a', 'b'], rows), {
    isCut: true,
    text: [
      '┌────────┬─────────┐',
      '│ a      │ b       │',
      '├────────┼─────────┤',
      '│ 日本語 │ one     │',
      '│        │ two     │',
      '│ 👍🏽     │ a    l… │',
      '└────────┴─────────┘',
    ].join('\n'),
  })
})

test('tabular is what text/tabwriter makes of it, with values as %v shows them', async (t) => {
  t.is(
    await shown(
      'tabular',
      ['id', 'name12345'],
      [1n, null],
      [1234567n, new Uint8Array([1, 2])],
      [true, new Date('2020-01-02T03:04:05.060Z')],
      [1e-5, 1e21],
      [-0, 1234567.5],
      [99999.5, 1e6],
    ),
    'id\tname12345\n1\t<nil>\n1234567\t[1 2]\ntrue\t2020-01-02 03:04:05.06 +0000 UTC\n1e-05\t1e+21\n-0\t1.2345675e+06\n99999.5\t1e+06\n'
      .split('\n')
      .filter(Boolean)
      .map((line) => {
        const [first, second] = line.split('\t') as [string, string]
        return `${first}\t${second}${'\t'.repeat(5 - Math.floor(second.length / 8))}\n`
      })
      .join(''),
  )
})

test('CSV: quotes, line ends of all systems, empty cells; what is not closed is refused with its line', (t) => {
  t.deepEqual(parseCsv('a,b\r\n1,"x\ny"\n,\n"""",z\r'), [
    ['a', 'b'],
    ['1', 'x\ny'],
    [null, null],
    ['"', 'z'],
  ])
  for (const text of ['"a"b', 'a"b"', '"'.repeat(20_000_001)]) t.throws(() => parseCsv(text), { code: 'BAD_PARAMETER' })
  const error = t.throws(() => parseCsv('a\nb\n"c'), { instanceOf: DqliteError })
  t.regex(error.message, /line 3/)
})

// SQLite itself, from outside: it writes the log, and reads what was merged.
const python = (program: string, ...args: string[]): { readonly status: number | null; readonly stdout: string } =>
  spawnSync('python3', ['-c', `import sqlite3, sys, shutil\n${program}`, ...args], { encoding: 'utf8' })
const hasSqlite = python('').status === 0
if (!hasSqlite) test.skip('skipped: python3 with its sqlite3 module is not here', (t) => t.pass())
const withSqlite = hasSqlite ? test : test.skip

withSqlite(
  "a member's log is merged up to its last whole transaction, a torn one is left out, a damaged one refused",
  (t) => {
    const dir = temporaryDirectory(t)
    const file = path.join(dir, 'source')
    const made = python(
      `c = sqlite3.connect(sys.argv[1], isolation_level=None)
for sql in ['PRAGMA journal_mode=WAL', 'PRAGMA wal_autocheckpoint=0', 'CREATE TABLE t (x)',
            'PRAGMA wal_checkpoint(TRUNCATE)', 'INSERT INTO t VALUES (1)']: c.execute(sql).fetchall()
shutil.copy(sys.argv[1] + '-wal', sys.argv[1] + '-first')
c.execute('INSERT INTO t VALUES (randomblob(20000))')
shutil.copy(sys.argv[1] + '-wal', sys.argv[1] + '-both')
shutil.copy(sys.argv[1], sys.argv[1] + '-main')`,
      file,
    )
    t.is(made.status, 0)
    const [main, first, wal] = ['main', 'first', 'both'].map((name) => readFileSync(`${file}-${name}`)) as [
      Buffer,
      Buffer,
      Buffer,
    ]
    const rowsAfter = (log: Buffer): number => {
      const merged = path.join(dir, 'merged')
      writeFileSync(merged, mergeWal(Buffer.from(main), log))
      const { stdout } = python(
        `c = sqlite3.connect('file:' + sys.argv[1] + '?mode=ro', uri=True)
print(*[c.execute(q).fetchone()[0] for q in ('PRAGMA integrity_check', 'PRAGMA journal_mode', 'SELECT count(*) FROM t')])`,
        merged,
      )
      t.regex(stdout, /^ok delete \d+\n$/)
      return Number(stdout.trim().split(' ')[2])
    }
    t.is(rowsAfter(wal), 2)
    t.is(rowsAfter(first), 1)
    t.is(rowsAfter(wal.subarray(0, wal.length - 100)), 1)
    const flipped = Buffer.from(wal)
    flipped[first.length + 500]! ^= 1
    t.throws(() => mergeWal(Buffer.from(main), flipped), {
      code: 'DATA_CORRUPT',
      message: /frame with a wrong checksum/,
    })
    // With another salt as well it is a frame of an older log; with that alone it is not.
    flipped[first.length + 8]! ^= 1
    t.is(rowsAfter(flipped), 1)
    flipped[first.length + 500]! ^= 1
    t.throws(() => mergeWal(Buffer.from(main), flipped), { message: /frame with a wrong salt/ })
    t.is(rowsAfter(Buffer.alloc(0)), 0)
    const badHeader = Buffer.from(wal)
    badHeader[16]! ^= 1
    t.throws(() => mergeWal(main, badHeader), { instanceOf: DqliteError, code: 'DATA_CORRUPT' })
    t.throws(() => mergeWal(main.subarray(0, 4096), Buffer.alloc(0)), {
      instanceOf: DqliteError,
      message: /by its header/,
    })
  },
)
