/** Functions and aggregates in JavaScript, and what they may do to their node: whole members, in this process. */
import test from 'ava'
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import path from 'node:path'
import { runInNewContext } from 'node:vm'
import type { AppOptions } from '../../lib/app/app-options.js'
import { SqliteFile } from '../../lib/cli/sqlite-file.js'
import type { Client } from '../../lib/client/client.js'
import type { SqlFunctions } from '../../lib/node/sql-functions.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { temporaryDirectory } from '../support/temporary.js'
import { allSee, freeAddresses, openApp } from './support.js'

fewAtOnce()

async function databaseWith(
  t: Parameters<typeof openApp>[0],
  functions: SqlFunctions,
  limits: AppOptions['limits'] = {},
): Promise<Client> {
  const [address] = await freeAddresses(1)
  const app = await openApp(t, { dir: temporaryDirectory(t), address: address!, functions, limits, handoverMs: 1 })
  await app.ready()
  return app.db('t')
}

/** What is over its budget is undone and begins again: functions that do more than give a value are called twice. */
const oneRun = { statementBudgetMs: 10_000 }

const valueOf = async (db: Client, sql: string): Promise<unknown> =>
  (await db.query<[unknown]>(sql, [], { rowMode: 'array' }))[0]![0]

const series = (count: number): string =>
  `(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count}) SELECT i FROM n)`

test('values go in and out as those of a client', async (t) => {
  const seen: unknown[][] = []
  const functions = {
    see: { call: (...values: unknown[]) => seen.push(values), varargs: true },
    see_exactly: { call: (...values: unknown[]) => seen.push(values), varargs: true, integers: 'bigint' },
    give: (which: number) =>
      [null, undefined, true, 7, -0, 1.5, 2n ** 62n, 'é', new Uint8Array([1, 2]), new Date(0), new Uint8Array(0)][
        which
      ],
  } satisfies SqlFunctions
  const db = await databaseWith(t, functions, oneRun)
  await db.query("SELECT see(), see(NULL, 1, 1.5, 'é', x'0102', x'', 9007199254740991), see_exactly(1, 1.5)")
  t.deepEqual(seen, [[], [null, 1, 1.5, 'é', Buffer.from([1, 2]), Buffer.alloc(0), 9007199254740991], [1n, 1.5]])
  const given = await db.query<[string]>(`SELECT quote(give(i - 1)) FROM ${series(11)}`, [], { rowMode: 'array' })
  t.deepEqual(
    given.map(([text]) => text),
    [
      'NULL',
      'NULL',
      '1',
      '7',
      '0.0',
      '1.5',
      '4611686018427387904',
      "'é'",
      "X'0102'",
      "'1970-01-01 00:00:00+00:00'",
      "X''",
    ],
  )
  await t.throwsAsync(db.query('SELECT see(9007199254740992)'), {
    code: 'SQLITE_ERROR',
    message: /^see\(\) failed: argument 1 is an integer that a number cannot hold; .*integers: 'bigint'/,
  })
  await t.throwsAsync(db.query('SELECT give()'), { message: /wrong number of arguments/ })
})

test('what a function gives may be of another realm', async (t) => {
  const db = await databaseWith(t, { give: (code: string): unknown => runInNewContext(code) })
  t.is(await valueOf(db, "SELECT give('new Date(0)')"), '1970-01-01 00:00:00+00:00')
  t.deepEqual(await valueOf(db, "SELECT give('Uint8Array.of(1)')"), Buffer.from([1]))
  await t.throwsAsync(db.query("SELECT give('Promise.reject(new Error())')"), { message: /it gave a promise/ })
})

test('aggregates keep a group each, and with inverse they are window functions', async (t) => {
  const db = await databaseWith(t, {
    median: {
      start: (): number[] => [],
      step: (all: number[], value: number) => void all.push(value),
      result: (all: number[]) => all.sort((a, b) => a - b)[all.length >> 1],
    },
    total2: {
      start: 0,
      step: (sum: number, value: number) => sum + value,
      inverse: (sum, value: number) => sum - value,
    },
    longest: { step: (best: string | null, text: string) => (text.length > (best ?? '').length ? text : undefined) },
  })
  await db.exec("CREATE TABLE m (g, v, s); INSERT INTO m VALUES (1, 5, 'a'), (1, 9, 'abc'), (1, 7, 'ab'), (2, 1, 'x')")
  const rows = await db.query('SELECT g, median(v) AS m, total2(v) AS t, longest(s) AS l FROM m GROUP BY g')
  t.deepEqual(
    [...rows],
    [
      { g: 1, m: 7, t: 21, l: 'abc' },
      { g: 2, m: 1, t: 1, l: 'x' },
    ],
  )
  t.is(await valueOf(db, 'SELECT median(v) FROM m WHERE 0'), null)
  const sums = `SELECT total2(v) OVER (ORDER BY v ROWS 1 PRECEDING) FROM m`
  t.deepEqual([...(await db.query(sums, [], { rowMode: 'array' }))], [[1], [6], [12], [16]])
  await t.throwsAsync(db.query('SELECT median(v) OVER (ORDER BY v) FROM m'), { message: /window function/ })
})

test('flags: only a deterministic function may be in an index, a direct one not even in a view', async (t) => {
  const db = await databaseWith(t, {
    slug: { call: (text: string) => text.toLowerCase().replaceAll(' ', '-'), deterministic: true },
    dice: () => 4,
    secret: { call: () => 'x', directOnly: true },
  })
  await db.exec('CREATE TABLE p (name TEXT, slug TEXT AS (slug(name)) STORED); CREATE INDEX by_slug ON p (slug(name))')
  await db.exec("INSERT INTO p (name) VALUES ('An Old Song')")
  t.is(await valueOf(db, "SELECT slug FROM p WHERE slug(name) = 'an-old-song'"), 'an-old-song')
  await t.throwsAsync(db.exec('CREATE INDEX i ON p (dice())'), { message: /non-deterministic functions prohibited/ })
  await db.exec('CREATE VIEW v AS SELECT secret() AS s')
  t.is(await valueOf(db, 'SELECT secret()'), 'x')
  await t.throwsAsync(db.query('SELECT s FROM v'), { message: /unsafe use of secret/ })
})

test('what goes wrong in a function is the error of its statement, which changes nothing', async (t) => {
  const db = await databaseWith(t, {
    fail: (value: unknown) => {
      if (value === 3) throw new TypeError('no threes')
      return value
    },
    thrown: () => {
      throw null // eslint-disable-line @typescript-eslint/only-throw-error
    },
    dumb: () => {
      throw Object.create(null) // eslint-disable-line @typescript-eslint/only-throw-error
    },
    // What its text throws has a getter, which the addon would run.
    sly: () => {
      const within = Object.defineProperty(new Error(), 'message', { get: () => assert.fail() })
      throw { toString: () => assert.fail(within) } // eslint-disable-line @typescript-eslint/only-throw-error
    },
    long: () => {
      throw new Error('é'.repeat(1e6))
    },
    later: () => Promise.reject(new Error('nobody hears this')),
    moved: () => {
      const bytes = new Uint8Array(4)
      structuredClone(bytes, { transfer: [bytes.buffer] })
      return bytes
    },
    thing: () => ({ some: 'object' }),
    never: () => new Date(NaN),
    word: () => () => 1,
    cut: () => 'a\0b',
    huge: () => 2n ** 64n,
    wait: { step: (_: unknown, value: number) => Promise.resolve(value) },
    begun: { start: () => Promise.reject(new Error('no start')), step: (n: number, value: number) => n + value },
    ended: { start: 0, step: (n: number) => n + 1, result: () => { throw new Error('no result') } }, // prettier-ignore
  })
  await db.exec('CREATE TABLE k (v)')
  await t.throwsAsync(db.exec(`INSERT INTO k SELECT fail(i) FROM ${series(5)}`), {
    code: 'SQLITE_ERROR',
    message: 'fail() failed: no threes',
  })
  t.is(await valueOf(db, 'SELECT count(*) FROM k'), 0)
  // Inside a transaction the statement is undone, the transaction goes on.
  await db.transaction(async (tx) => {
    await tx.exec('INSERT INTO k VALUES (1)')
    await t.throwsAsync(tx.exec(`INSERT INTO k SELECT fail(i) FROM ${series(5)}`), { message: /no threes/ })
  })
  t.is(await valueOf(db, 'SELECT count(*) FROM k'), 1)
  for (const [call, message] of [
    ['thrown()', /^thrown\(\) failed: it threw null$/],
    ['dumb()', /^dumb\(\) failed: it threw something that has no text$/],
    ['sly()', /^sly\(\) failed: it threw something that has no text$/],
    ['long()', /^long\(\) failed: é{492}$/],
    ['later()', /gave a promise/],
    ['moved()', /were transferred/],
    ['thing()', /gave an object of type Object, .*JSON\.stringify/],
    ['never()', /gave a Date without a time/],
    ['word()', /no type for/],
    ['cut()', /text with NUL/],
    ['huge()', /beyond 64 bits/],
    ['wait(1)', /gave a promise/],
    ['begun(1)', /gave a promise/],
    ['ended()', /no result/],
  ] as const)
    await t.throwsAsync(db.query(`SELECT ${call}`), { code: 'SQLITE_ERROR', message }, call)
})

test('a function is not called with a value for which SQL has no memory', async (t) => {
  const seen: unknown[] = []
  const db = await databaseWith(t, { see: (value: unknown) => seen.push(value) }, { sqlMemoryBytesMax: 16 << 20 })
  await t.throwsAsync(db.query('SELECT see(zeroblob(90000000))'), { code: 'TOO_BIG' })
  await db.query('SELECT see(zeroblob(2))')
  t.deepEqual(seen.at(0), Buffer.alloc(2))
})

test('in a transaction, too: if it is an aggregate that fails, or the key of one row for an index', async (t) => {
  let refused: unknown
  const same = (value: unknown): unknown => {
    if (value === refused) throw new Error('refused')
    return value
  }
  const db = await databaseWith(t, {
    same: { call: same, deterministic: true },
    last: { step: (_: unknown, value: unknown) => same(value) },
  })
  for (const [index, sql] of [
    ['(b)', 'INSERT INTO plain SELECT last(a) FROM k GROUP BY a'],
    ['(b)', 'UPDATE plain SET a = (SELECT last(a) + 10 FROM k WHERE a = plain.a)'],
    ['(same(a))', 'DELETE FROM k WHERE rowid = 3'],
    ['(same(a))', 'UPDATE k SET a = 9, b = 9 WHERE rowid = 3'],
    ['(same(a))', 'UPDATE OR REPLACE k SET a = 3, b = 1 WHERE rowid = 2'],
    ['(a) WHERE same(a)', 'DELETE FROM k WHERE rowid = 3'],
    ['(c)', 'DELETE FROM k WHERE rowid = 3'],
  ] as const)
    await db.transaction(async (tx) => {
      await tx.exec(`CREATE TABLE plain (a); INSERT INTO plain VALUES (1), (2), (3);
        CREATE TABLE k (a, b${index === '(c)' ? ', c AS (same(a))' : ''}); INSERT INTO k SELECT a, a FROM plain;
        CREATE UNIQUE INDEX i ON k ${index}; CREATE UNIQUE INDEX j ON k (b)`)
      const all = 'SELECT * FROM k, (SELECT group_concat(a) FROM plain)'
      const before = await tx.query(all)
      refused = 3
      await t.throwsAsync(tx.exec(sql), { message: /failed: refused/ })
      refused = undefined
      t.deepEqual(await tx.query(all), before, sql)
      t.deepEqual([...(await tx.query('PRAGMA integrity_check'))], [{ integrity_check: 'ok' }], `${index}: ${sql}`)
      await tx.exec('DROP TABLE plain; DROP TABLE k')
    })
})

test('a statement over its budget goes on beside the loop, which calls its functions', async (t) => {
  let calls = 0
  const twice = (n: number): number => {
    // The first call uses up the budget; what SQLite does between two calls would not.
    for (const endMs = performance.now() + 5; calls === 0 && performance.now() < endMs;);
    calls++
    return 2 * n
  }
  const db = await databaseWith(t, { twice }, { statementBudgetMs: 1 })
  await db.exec('CREATE TABLE k (v)')
  const count = 100 // each call waits for a turn of the loop, which other tests share
  t.is(await valueOf(db, `SELECT sum(twice(i)) FROM ${series(count)}`), count * (count + 1))
  t.is(calls, 1 + count)
  calls = 0
  await db.exec(`INSERT INTO k SELECT twice(i) FROM ${series(count)}`)
  t.is(calls, 1 + count)
  await db.transaction(async (tx) => {
    await tx.exec('UPDATE k SET v = twice(v)') // a scan in a transaction begins on a worker
  })
  t.is(await valueOf(db, 'SELECT sum(v) FROM k'), 2 * count * (count + 1))
})

test('a function that does not end is ended, on the loop and for a worker, and the node goes on', async (t) => {
  let isCalm = true
  const functions = {
    spin: () => {
      while (!isCalm);
      return 1
    },
  }
  const db = await databaseWith(t, functions, { functionMsMax: 200, statementBudgetMs: 1 })
  const slow = `SELECT count(*), spin() FROM ${series(200_000)} WHERE i % 7 = 1`
  for (let round = 0; round < 3; round++) {
    isCalm = false
    for (const sql of ['SELECT spin()', slow])
      await t.throwsAsync(db.query(sql), { message: /^spin\(\) failed: it took longer than functionMsMax, 200 ms/ })
    isCalm = true
    t.is(await valueOf(db, 'SELECT spin()'), 1)
  }
})

test('a function that uses its own database is answered afterwards', async (t) => {
  const begun: Promise<unknown>[] = []
  const databases: Client[] = []
  const log = (text: string): string => {
    const db = databases[0]!
    begun.push(db.exec('INSERT INTO log VALUES (?)', [text]))
    begun.push(db.query('SELECT count(*) FROM log'))
    return text
  }
  const db = await databaseWith(t, { log }, oneRun)
  databases.push(db)
  await db.exec('CREATE TABLE log (v)')
  await db.query('SELECT 1') // a session that is at hand is asked within the call
  const rows = await db.query<[string]>(`SELECT log('row ' || i) FROM ${series(10)}`, [], { rowMode: 'array' })
  t.deepEqual(
    rows.map(([text]) => text),
    Array.from({ length: 10 }, (_, i) => `row ${i + 1}`),
  )
  await Promise.all(begun)
  t.is(await valueOf(db, 'SELECT count(*) FROM log'), 10)
})

test('a function sees the AsyncLocalStorage of no request: it could be that of another', async (t) => {
  const requests = new AsyncLocalStorage<string>()
  const db = await databaseWith(t, { who: () => requests.getStore() ?? 'nobody' }, oneRun)
  await db.exec('CREATE TABLE t (who)')
  const insert = 'INSERT INTO t VALUES (who())'
  let waiting: Promise<unknown> | undefined
  await requests.run('ann', () =>
    db.transaction(async (tx) => {
      await tx.exec(insert)
      waiting = requests.run('bob', () => db.exec(insert)) // its turn comes when hers ends
      await db.query('SELECT 1')
      t.is(requests.getStore(), 'ann')
    }),
  )
  await waiting
  t.deepEqual([...(await db.query('SELECT who FROM t'))], [{ who: 'nobody' }, { who: 'nobody' }])
})

test('an app closes while its functions are called', async (t) => {
  const [address] = await freeAddresses(1)
  const functions = { same: (n: number) => n }
  const limits = { statementBudgetMs: 1 }
  const app = await openApp(t, { dir: temporaryDirectory(t), address: address!, functions, limits, handoverMs: 1 })
  await app.ready()
  const endless = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT same(i) + 1 FROM n) SELECT count(*) FROM n'
  const clients = [app.db('t'), app.db('t', { timeoutMs: 5000 })]
  const running = clients.map((client) => t.throwsAsync(client.query(endless)))
  await new Promise((resolve) => setTimeout(resolve, 50))
  await app.node.close()
  await Promise.all(clients.map((client) => client.close({ timeoutMs: 1 })))
  await Promise.all(running)
})

test('a leader without the functions of a schema serves what does not need them', async (t) => {
  const home = temporaryDirectory(t)
  const addresses = await freeAddresses(3)
  const functions = { slug: { call: (text: string) => text.toLowerCase(), deterministic: true } }
  const knowing = await openApp(t, { dir: path.join(home, '0'), address: addresses[0]!, functions })
  const others = await Promise.all(
    [1, 2].map((i) =>
      openApp(t, { dir: path.join(home, String(i)), address: addresses[i]!, cluster: [addresses[0]!] }),
    ),
  )
  const ignorant = others[0]!
  await allSee([knowing, ...others], 'voter,voter,voter')
  const db = knowing.db('t')
  await db.exec(`CREATE TABLE indexed (name); CREATE INDEX i ON indexed (slug(name));
    CREATE TABLE checked (name CHECK (slug(name) <> 'no'));
    CREATE TABLE stored (name, s AS (slug(name)) STORED);
    CREATE TABLE computed (name, s AS (slug(name)));
    CREATE TABLE plain (name); CREATE TABLE fired (name);
    CREATE TRIGGER fires AFTER INSERT ON fired BEGIN SELECT slug(new.name); END;
    CREATE VIEW seen AS SELECT slug(name) AS s FROM plain`)
  for (const table of ['indexed', 'checked', 'stored', 'computed', 'plain'])
    await db.exec(`INSERT INTO ${table} (name) VALUES ('A')`)
  // Nor has who looks at a backup.
  const { main } = await knowing.cluster.dump('t')
  const backup = await SqliteFile.open('t', main.length, [Buffer.from(main)])
  t.is(await backup.problem(), undefined)
  await backup.close()
  const root = (await valueOf(db, "SELECT rootpage FROM sqlite_master WHERE name = 'indexed'")) as number
  const damage = Buffer.from(main).fill(0xaa, 4096 * (root - 1), 4096 * root)
  const damaged = await SqliteFile.open('t', main.length, [damage])
  t.regex((await damaged.problem())!, /malformed/)
  await damaged.close()
  await knowing.cluster.transfer(ignorant.id)
  const other = ignorant.db('t')
  // Rows are all there, also those of stored columns.
  for (const [table, column] of [
    ['indexed', 'name'],
    ['checked', 'name'],
    ['stored', 's'],
    ['computed', 'name'],
    ['plain', 'name'],
  ])
    t.regex((await valueOf(other, `SELECT ${column} FROM ${table}`)) as string, /^a$/i, table)
  await other.exec("INSERT INTO plain VALUES ('B')")
  for (const sql of ['SELECT s FROM computed', 'SELECT s FROM seen', "SELECT name FROM indexed WHERE slug(name) = 'a'"])
    await t.throwsAsync(other.query(sql), { code: 'SQLITE_ERROR', message: /slug/ }, sql)
  for (const table of ['indexed', 'checked', 'stored', 'computed', 'fired'])
    await t.throwsAsync(other.exec(`INSERT INTO ${table} (name) VALUES ('B')`), { message: /slug/ }, table)
  await knowing.cluster.transfer(knowing.id)
  t.is(await valueOf(db, "SELECT name FROM indexed INDEXED BY i WHERE slug(name) = 'a'"), 'A')
})

test('definitions that cannot be are refused by name, before anything starts', async (t) => {
  const dir = temporaryDirectory(t)
  const [address] = await freeAddresses(1)
  const refused = (functions: unknown, message: RegExp): Promise<unknown> =>
    t.throwsAsync(openApp(t, { dir, address: address!, functions: functions as SqlFunctions }), {
      code: 'BAD_OPTION',
      message,
    })
  await refused([], /functions/)
  await refused({ f: 1 }, /function f/)
  await refused({ f: { call: 1 } }, /call of f must be a function/)
  await refused({ f: { call: () => 1, determinstic: true } }, /did you mean deterministic/)
  await refused({ f: { step: () => 1, result: 1 } }, /result of f/)
  await refused({ f: { step: () => 1, integers: 'text' } }, /integers of f/)
  await refused({ f: { call: () => 1, varargs: 1 } }, /varargs of f/)
  await refused({ f: () => 1, F: () => 1 }, /F is there twice/)
  await refused({ '': () => 1 }, /no name/)
})
