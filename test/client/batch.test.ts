/** Batches, templates, keys and what is refused before it is sent: against a real node, in part through a bad network. */
import net from 'node:net'
import { once } from 'node:events'
import { Duplex } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { Client, type ClientOptions } from '../../lib/client/client.js'
import type { Transaction } from '../../lib/client/transaction.js'
import { DqliteError } from '../../lib/errors.js'
import { clientOf, fakeServer } from '../support/client-setup.js'
import { startOwnCluster } from '../support/cluster.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { startNodes } from '../support/nodes.js'

fewAtOnce()

const cluster = startOwnCluster(1)
test.after.always(async () => (await cluster).stop())

let databases = 0

async function open(t: ExecutionContext, options: Partial<ClientOptions> = {}): Promise<Client> {
  const { addresses } = await cluster
  const db = new Client({ addresses, database: `batch-${++databases}`, timeoutMs: 120_000, ...options })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  await db.exec('CREATE TABLE k (id INTEGER PRIMARY KEY, v UNIQUE)')
  return db
}

/** Connections through it lose the answer to what is sent while `isCutting`: done, but nobody hears of it. */
async function badNetwork(
  t: ExecutionContext,
): Promise<{ dial: ClientOptions['dial']; cutNext: () => void; cuts: () => number }> {
  let isCutting = false
  let cuts = 0
  const [host, port] = (await cluster).addresses[0]!.split(':')
  const server = net.createServer((near) => {
    const far = net.connect(Number(port), host)
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      from.on('error', () => to.destroy())
      from.on('close', () => to.destroy())
    }
    near.on('data', (chunk) => far.write(chunk))
    far.on('data', (chunk) => {
      if (!isCutting) return near.write(chunk)
      isCutting = false
      cuts++
      return near.destroy()
    })
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => server.close())
  const { port: proxy } = server.address() as net.AddressInfo
  return {
    dial: async () => {
      const socket = net.connect(proxy, '127.0.0.1')
      await once(socket, 'connect')
      return socket
    },
    cutNext: () => (isCutting = true),
    cuts: () => cuts,
  }
}

test('a batch is one transaction, and says what came of each statement', async (t) => {
  const db = await open(t)
  const results = await db.batch([
    'INSERT INTO k (v) VALUES (1), (2)',
    ['UPDATE k SET v = v + ?', [10]],
    db.sql`INSERT INTO k (v) VALUES (${'x'}) RETURNING id`,
    'SELECT v FROM k ORDER BY id',
  ])
  t.deepEqual(
    results.map(({ rows, changes, lastInsertRowid }) => [[...rows], changes, lastInsertRowid]),
    [
      [[], 2, 2],
      [[], 2, 2],
      [[{ id: 3 }], 0, 0],
      [[{ v: 11 }, { v: 12 }, { v: 'x' }], 0, 0],
    ],
  )
  t.deepEqual(results[3]!.rows.columns, ['v'])
  const [arrays] = await db.batch(['SELECT id, v FROM k WHERE id = 1'], { rowMode: 'array', integers: 'bigint' })
  t.deepEqual([...arrays!.rows] as unknown, [[1n, 11n]])
})

test('a batch with a statement that fails does nothing, and says which one it was', async (t) => {
  const db = await open(t)
  const error = await t.throwsAsync(
    db.batch(['INSERT INTO k (v) VALUES (1)', 'INSERT INTO k (v) VALUES (1)', 'INSERT INTO k (v) VALUES (2)']),
    { instanceOf: DqliteError },
  )
  t.deepEqual([error.wire, error.outcome, error.retryable], [2067, 'none', false])
  t.regex(error.message, /^statement 2 of 3: UNIQUE constraint failed: k\.v/)
  await t.throwsAsync(db.batch(['INSERT INTO k (v) VALUES (1)', 'INSERT OR ROLLBACK INTO k (v) VALUES (1)']))
  await t.throwsAsync(db.batch(['INSERT INTO k (v) VALUES (1)', 'SELECT nonsense']), { message: /no such column/ })
  t.is((await db.query('SELECT * FROM k')).length, 0)
  await db.batch(['INSERT INTO k (v) VALUES (1)'])
  t.is((await db.query('SELECT * FROM k')).length, 1, 'the session is in order')
})

test('a deferred constraint that is violated at the end undoes a batch', async (t) => {
  const db = await open(t)
  await db.exec('CREATE TABLE child (k REFERENCES k DEFERRABLE INITIALLY DEFERRED)')
  const on = 'PRAGMA foreign_keys = 1'
  await db.exec(on)
  await t.throwsAsync(db.batch(['INSERT INTO child VALUES (99)']), { message: /FOREIGN KEY constraint failed/ })
  t.is((await db.query('SELECT * FROM child')).length, 0)
  await db.batch(['INSERT INTO child VALUES (1)', "INSERT INTO k VALUES (1, 'a')"])
  t.is((await db.query('SELECT * FROM child')).length, 1)
})

test('a batch of thousands of statements, and one with large answers', async (t) => {
  const db = await open(t)
  await db.batch(Array.from({ length: 5000 }, (_, i) => ['INSERT INTO k VALUES (?, ?)', [i, i]] as const))
  const [rows, sum] = await db.batch(['SELECT v FROM k', 'SELECT sum(v) AS sum FROM k'])
  t.deepEqual([rows!.rows.length, sum!.rows[0]], [5000, { sum: 12_497_500 }])
  const error = await t.throwsAsync(db.batch(["INSERT INTO k (v) VALUES ('gone')", 'SELECT zeroblob(70000000)']), {
    code: 'TOO_BIG',
  })
  t.regex(error.message, /more than 67108864 bytes/)
  t.is((await db.query("SELECT * FROM k WHERE v = 'gone'")).length, 0)
})

test('a query of a batch that has no end is stopped at the limit of its answers', async (t) => {
  const db = await open(t)
  const endless = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT zeroblob(30000) FROM n'
  await t.throwsAsync(db.batch(["INSERT INTO k (v) VALUES ('gone')", endless]), { code: 'TOO_BIG' })
  await db.exec("INSERT INTO k (v) VALUES ('next')")
  t.deepEqual(await db.query('SELECT v FROM k'), [{ v: 'next' }])
})

test('a value that the policy refuses is an error that says that the batch is committed', async (t) => {
  const db = await open(t)
  const error = await t.throwsAsync(db.batch(['INSERT INTO k (v) VALUES (1)', 'SELECT 9007199254740993', 'SELECT 1']), {
    code: 'UNSAFE_INTEGER',
  })
  t.regex(error.message, /^the batch is committed; of statement 2: /)
  t.is((error as DqliteError).outcome, 'unknown')
  t.is((await db.query('SELECT * FROM k')).length, 1)
})

test('a write whose answer the policy refuses does not say that nothing has happened, a read does', async (t) => {
  const db = await open(t)
  const insert = 'INSERT INTO k (v) VALUES (9007199254740993 + ?) RETURNING v'
  const outcomeOf = async (act: Promise<unknown>): Promise<unknown> => {
    const error = await t.throwsAsync(act, { instanceOf: DqliteError, code: 'UNSAFE_INTEGER' })
    return [error.outcome, error.retryable]
  }
  t.deepEqual(await outcomeOf(db.query(insert, [0])), ['unknown', false])
  t.deepEqual(await outcomeOf(db.stream(insert, [2]).next()), ['unknown', false])
  t.is((await db.query('SELECT id FROM k')).length, 2)
  t.deepEqual(await outcomeOf(db.query('SELECT v FROM k')), ['none', false])
  t.deepEqual(await outcomeOf(db.batch(['SELECT v FROM k'])), ['none', false])
})

test('a stream that writes gives no row before its write is committed', async (t) => {
  const db = await open(t)
  await db.exec('CREATE TABLE child (v REFERENCES k DEFERRABLE INITIALLY DEFERRED)')
  const fill = (table: string): string => `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1000)
     INSERT INTO ${table} (v) SELECT i FROM n RETURNING v, zeroblob(500)`
  await t.throwsAsync(db.stream(fill('child')).next(), { message: /FOREIGN KEY/ })
  let rows = 0
  for await (const { v } of db.stream(fill('k'))) if (v === rows + 1) rows++
  t.is(rows, 1000)
})

test('a stream that only has a word of writing in it is not read to its end first', async (t) => {
  const db = await open(t)
  await using rows = db.stream(
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT replace('update', 'up', '') AS v FROM n",
  )
  t.deepEqual((await rows.next()).value, { v: 'date' })
})

test('OR FAIL keeps the rows before the one that is refused, and does not say that nothing has happened', async (t) => {
  const db = await open(t)
  const sql = 'INSERT OR /* keep */ FAIL INTO k (v) VALUES (1), (1)'
  await using statement = await db.prepare(sql)
  for (const [act, outcome, rows] of [
    [() => db.exec(sql), 'unknown', 1],
    [() => statement.exec(), 'unknown', 1],
    [() => db.batch([sql]), 'none', 0],
    [() => db.exec(sql, [], { key: 'once' }), 'none', 0],
    [() => db.exec("INSERT INTO k (v) VALUES ('insert or fail'), (1), (1)"), 'none', 0],
  ] as const) {
    t.like(await t.throwsAsync(act()), { code: 'SQLITE_CONSTRAINT_UNIQUE', outcome })
    t.is((await db.exec('DELETE FROM k')).changes, rows)
  }
})

test('nor does a FAIL that stands in the schema, on whichever way the write is made', async (t) => {
  const db = await open(t)
  await db.exec(`CREATE TABLE f (v UNIQUE ON CONFLICT FAIL, parent REFERENCES f (v) DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER seven AFTER INSERT ON f WHEN new.v = 7 BEGIN SELECT RAISE(FAIL, 'no seven'); END;
    CREATE TRIGGER nine BEFORE INSERT ON f WHEN new.v = 9 BEGIN SELECT RAISE(FAIL, 'no nine'); END;
    CREATE TRIGGER eight AFTER INSERT ON f WHEN new.v = 8 BEGIN SELECT RAISE(ABORT, 'no eight'); END`)
  const sql = 'INSERT INTO f (v) VALUES (1), (?)'
  const fails = async (call: Promise<unknown>, code: string, rows: number, calls: Pick<Client, 'exec'> = db) => {
    const error = await t.throwsAsync<DqliteError>(call)
    t.is((await calls.exec('DELETE FROM f')).changes, rows)
    t.like(error, { code, outcome: rows === 0 ? 'none' : 'unknown' })
    return error
  }
  const [unique, trigger] = ['SQLITE_CONSTRAINT_UNIQUE', 'SQLITE_CONSTRAINT_TRIGGER']
  t.like(await fails(db.exec(sql, [1]), unique, 1), { wire: 2067, message: 'UNIQUE constraint failed: f.v' })
  await fails(db.exec(sql, [7]), trigger, 2)
  await fails(db.query(`${sql} RETURNING v`, [1]), unique, 1)
  await fails(db.exec('INSERT INTO f (v) VALUES (zeroblob(100000)), (1), (1)'), unique, 2) // by a worker
  await db.transaction((tx) => fails(tx.exec(sql, [1]), unique, 1, tx))
  await db.exec(sql, [2]) // from now on by the addon
  await db.exec('DELETE FROM f')
  await fails(db.exec(sql, [1]), unique, 1)

  await fails(db.exec(sql, [8]), trigger, 0)
  await fails(db.exec('INSERT INTO f (v) VALUES (9)'), trigger, 0)
  await db.transaction((tx) => fails(tx.exec('INSERT INTO f (v) VALUES (9)'), trigger, 0, tx))
  await fails(db.batch([[sql, [1]]]), unique, 0)
  await fails(db.exec(sql, [1], { key: 'once' }), unique, 0)
  await fails(
    db.transaction((tx) => tx.exec(sql, [1])),
    unique,
    0,
  )
  await fails(db.exec('INSERT INTO f VALUES (zeroblob(100000), 5), (1, 1), (1, 1)'), 'SQLITE_CONSTRAINT_FOREIGNKEY', 0)
})

test('what a trigger has done before a FAIL stays, and is told', async (t) => {
  const db = await open(t)
  await db.exec(`CREATE TABLE f (v); CREATE TABLE emptied (v); INSERT INTO emptied VALUES (1);
    CREATE VIRTUAL TABLE words USING fts5(w, content='', columnsize=0)`)
  for (const [act, look, rows] of [
    ['DELETE FROM emptied', 'SELECT v FROM emptied', 0],
    ["INSERT INTO words (rowid, w) VALUES (1, 'kept'), (2, RAISE(FAIL, 'no'))", "SELECT rowid FROM words('kept')", 1],
  ] as const) {
    await db.exec(`CREATE TRIGGER r BEFORE INSERT ON f BEGIN ${act}; SELECT RAISE(FAIL, 'no'); END`)
    t.like(await t.throwsAsync(db.exec('INSERT INTO f VALUES (1)')), { message: 'no', outcome: 'unknown' }, act)
    t.is((await db.query(look)).length, rows, act)
    await db.exec('DROP TRIGGER r')
  }
  await db.exec(`CREATE TRIGGER r BEFORE INSERT ON f BEGIN SELECT RAISE(FAIL, 'no'); END;
    CREATE TRIGGER never AFTER INSERT ON f BEGIN INSERT INTO words (rowid, w) VALUES (3, new.v); END`)
  t.like(await t.throwsAsync(db.exec('INSERT INTO f VALUES (1)')), { message: 'no', outcome: 'none' })
})

test('a call that fails after it has written has an unknown outcome, until its transaction is rolled back', async (t) => {
  const db = await open(t)
  const acts: ((calls: Pick<Client, 'exec' | 'query' | 'stream'>) => Promise<unknown>)[] = [
    (calls) => calls.exec('INSERT INTO k (v) VALUES (1); INSERT INTO k (v) VALUES (1)'),
    (calls) => calls.exec('INSERT OR FAIL INTO k (v) VALUES (1), (1)'),
    (calls) => calls.query('INSERT INTO k (v) VALUES (9007199254740993) RETURNING v'),
    async (calls) => {
      const stop = new AbortController()
      const rows = calls.stream('INSERT INTO k (v) VALUES (1), (2) RETURNING v', [], { signal: stop.signal })
      await rows.next()
      stop.abort()
      await rows.next()
    },
  ]
  const fails = async (call: Promise<unknown>, outcome: string, calls: Pick<Client, 'exec'>): Promise<void> => {
    t.like(await t.throwsAsync(call), { outcome })
    t.is((await calls.exec('DELETE FROM k')).changes === 0, outcome === 'none')
  }
  for (const act of acts) {
    await fails(act(db), 'unknown', db)
    await db.transaction((tx) => fails(act(tx), 'unknown', tx))
    await db.transaction((tx) => fails(tx.transaction(act), 'none', tx))
    await fails(db.transaction(act), 'none', db)
    await fails(db.transaction(act, { key: 'once' }), 'none', db)
  }
})

test('a nested transaction that throws the error of an earlier call has not undone that call', async (t) => {
  const db = await open(t)
  const act = (tx: Transaction) => t.throwsAsync(tx.exec('INSERT OR FAIL INTO k (v) VALUES (1), (1)'))
  for (const earlier of [act, (tx: Transaction) => tx.transaction(act)]) {
    const outermost = db.transaction(async (tx) => {
      const error = await earlier(tx)
      t.like(await t.throwsAsync(tx.transaction(() => Promise.reject(error))), { outcome: 'unknown' })
      t.is((await tx.query('SELECT v FROM k')).length, 1)
      throw error
    })
    t.like(await t.throwsAsync(outermost), { code: 'SQLITE_CONSTRAINT_UNIQUE', outcome: 'none' })
  }
})

test('a value of the wrong type leaves no rows; in a transaction the client cannot know that', async (t) => {
  const db = await open(t)
  await db.exec('CREATE TABLE s (id INTEGER) STRICT; CREATE TABLE r (id INTEGER PRIMARY KEY)')
  for (const [verb, table] of [
    ['INSERT', 's'],
    ['REPLACE', 'r'],
  ]) {
    const act = (calls: Pick<Client, 'exec'>): Promise<unknown> =>
      calls.exec(`${verb} INTO ${table} VALUES (1), (2), ('three')`)
    const fails = async (call: Promise<unknown>, calls: Pick<Client, 'exec'>): Promise<unknown[]> => {
      const { outcome } = await t.throwsAsync(call, { instanceOf: DqliteError })
      return [outcome, (await calls.exec(`DELETE FROM ${table}`)).changes]
    }
    t.deepEqual(await db.transaction((tx) => fails(act(tx), tx)), ['unknown', 0])
    t.deepEqual(await db.transaction((tx) => fails(tx.transaction(act), tx)), ['none', 0])
    t.deepEqual(await fails(db.transaction(act), db), ['none', 0])
    t.deepEqual(await fails(act(db), db), ['none', 0])
  }
})

test('an empty batch gives nothing, also in a transaction', async (t) => {
  const db = await open(t)
  t.deepEqual(await db.batch([]), [])
  t.deepEqual(await db.transaction((tx) => tx.batch([])), [])
})

test('a batch in a transaction belongs to it, and is undone alone', async (t) => {
  const db = await open(t)
  await db.transaction(async (tx) => {
    await tx.exec("INSERT INTO k (v) VALUES ('outer')")
    await t.throwsAsync(tx.batch(["INSERT INTO k (v) VALUES ('inner')", 'SELECT nonsense']))
    const [count] = await tx.batch(['SELECT count(*) AS n FROM k'])
    t.deepEqual([...count!.rows], [{ n: 1 }])
  })
  t.deepEqual([...(await db.sql`SELECT v FROM k`)], [{ v: 'outer' }])
})

test('a server that has not said that it knows batches gets the statements one by one', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const results = await db.batch(['INSERT', ['SELECT ?', [1]]])
  t.deepEqual(results.map(({ rows, changes }) => [[...rows], changes]) as unknown, [
    [[], 1],
    [[{ n: 1 }], 0],
  ])
  const asked = server.log.filter((each) => /Sql|batch/.test(each))
  t.deepEqual(asked, ['execSql BEGIN IMMEDIATE', 'execSql INSERT', 'querySql SELECT ?', 'execSql COMMIT'])
})

test('statements that are sent one by one have the time limit of their batch together', async (t) => {
  const server = await fakeServer(t, (_request, _connection, sql) =>
    sql === 'SLOW' ? sleep(100, undefined) : undefined,
  )
  const slow = Array<string>(20).fill('SLOW')
  const limit = { timeoutMs: 1000 }
  const [hasty, patient] = [clientOf(t, [server], limit), clientOf(t, [server])]
  await hasty.connect({ timeoutMs: 30_000 })
  const calls = [
    hasty.batch(slow),
    hasty.batch(slow, { idempotent: true }),
    hasty.transaction((tx) => tx.batch(slow)),
    patient.transaction((tx) => tx.batch(slow, limit)),
  ]
  for (const error of await Promise.all(calls.map((call) => t.throwsAsync(call)))) t.like(error, { outcome: 'none' })
  t.is(server.asked('COMMIT'), 0)
})

test('the search for a leader that knows no batches takes of the time limit, too', async (t) => {
  const server = await fakeServer(t, ({ type }, _connection, sql) =>
    type === 'open' || sql === 'SLOW' ? sleep(600, undefined) : undefined,
  )
  await t.throwsAsync(clientOf(t, [server]).batch(['SLOW'], { timeoutMs: 1000 }), { instanceOf: DqliteError })
  t.is(server.asked('COMMIT'), 0)
})

test('a batch that is sent one by one tries again when the database is busy, unless it is told not to', async (t) => {
  let begins = 0
  const server = await fakeServer(t, (_request, connection, sql) =>
    sql.startsWith('BEGIN') && ++begins <= 3 ? connection.fail(5, 'database is locked') : undefined,
  )
  const db = clientOf(t, [server])
  await t.throwsAsync(db.batch(['INSERT'], { retryBusy: false }), { code: 'BUSY' })
  await t.throwsAsync(db.exec('INSERT', [], { key: 'k', retryBusy: false }), { code: 'BUSY' })
  await db.batch(['INSERT'])
  t.is(begins, 4)
})

test('what needs a transaction at C dqlite keeps its own time limit and its retryBusy', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server], { timeoutMs: 1 })
  let refusals = 8
  server.script = (_request, connection, sql) =>
    sql.startsWith('BEGIN') && refusals-- > 0 ? connection.fail(5, 'database is locked') : undefined
  const timeoutMs = 60_000
  await t.throwsAsync(db.query('DELETE FROM t RETURNING 1', [], { timeoutMs, retryBusy: false }), { code: 'BUSY' })
  t.is(refusals, 7)
  await db.batch(['INSERT'], { timeoutMs })
})

test('a slow write with a key is told once, as it was given', async (t) => {
  const told: unknown[] = []
  const db = await open(t, { slowMs: 0, onSlow: ({ sql, error }) => told.push(error ?? sql) })
  const sql = 'INSERT INTO k (v) VALUES (1)'
  for (let i = 0; i < 2; i++) await db.exec(sql, [], { key: 'k' })
  t.deepEqual(told.slice(1), [sql, sql])
})

test('templates send values, never text, and may be parts of each other', async (t) => {
  const db = await open(t)
  await db.sql`INSERT INTO k (v) VALUES (${"'); DROP TABLE k; --"})`.exec()
  const condition = db.sql`v LIKE ${'%DROP%'} AND id = ${1}`
  const query = db.sql<{ id: number }>`SELECT id FROM k WHERE ${condition} AND ${true}`
  t.deepEqual([query.sql, query.parameters], ['SELECT id FROM k WHERE v LIKE ? AND id = ? AND ?', ['%DROP%', 1, true]])
  t.is(await query, await query, 'it runs once')
  t.deepEqual([...(await query)], [{ id: 1 }])
  const streamed: unknown[] = []
  for await (const row of query.stream()) streamed.push(row)
  t.deepEqual(streamed, [{ id: 1 }])
})

test('who iterates over a template gets its rows', async (t) => {
  const db = await open(t)
  t.deepEqual(await Array.fromAsync(db.sql`INSERT INTO k (v) VALUES (${1}), (${2}) RETURNING v`), [{ v: 1 }, { v: 2 }])
  t.deepEqual([...(await db.sql`SELECT count(*) AS n FROM k`)], [{ n: 2 }])
})

test('no comment reaches from one template into another, or comes about between them', async (t) => {
  const db = await open(t)
  t.is((await db.sql`SELECT ${db.sql`${1} -- one`} WHERE 0`).length, 0)
  t.deepEqual([...(await db.sql`SELECT 3-${db.sql`-1`} AS n`)], [{ n: 4 }])
  t.deepEqual([...(await db.sql`SELECT ${db.sql`3-`}-1 AS n`)], [{ n: 4 }])
  t.deepEqual([...(await db.sql`SELECT ${db.sql`3-`}${db.sql``}${db.sql`-1`} AS n`)], [{ n: 4 }])
  t.deepEqual([...(await db.sql`SELECT 1 AS "a-${db.sql`b`}"`)], [{ 'a-b': 1 }])
})

test('a template has what a promise has, and still runs once', async (t) => {
  const db = await open(t)
  const insertion = db.sql<{ id: number }>`INSERT INTO k (v) VALUES (${'a'}) RETURNING id`
  let ends = 0
  const rows = await insertion.catch(() => []).finally(() => ends++)
  t.deepEqual([[...rows], ends], [[{ id: 1 }], 1])
  t.is(await insertion.finally(() => ends++), await insertion)
  t.is(await db.sql`SELECT * FROM missing`.catch((error: DqliteError) => error.code), 'SQLITE_ERROR')
  await t.throwsAsync(
    db.sql`SELECT * FROM missing`.finally(() => ends++),
    { message: /missing/ },
  )
  t.is(ends, 3)
})

test('a write with a key happens once, though its answer was lost', async (t) => {
  const { dial, cutNext, cuts } = await badNetwork(t)
  const db = await open(t, { dial: dial! })
  await db.exec("INSERT INTO k (v) VALUES ('first')", [], { key: 'first' })
  cutNext()
  const result = await db.exec("INSERT INTO k (v) VALUES ('a'), ('b')", [], { key: 'second' })
  t.deepEqual([cuts(), result], [1, { changes: 2, lastInsertRowid: 3 }])
  cutNext()
  const unknown = await t.throwsAsync(db.exec("INSERT INTO k (v) VALUES ('c')"), { instanceOf: DqliteError })
  t.is(unknown.outcome, 'unknown', 'without a key nothing can be said')
})

test('a transaction with a key is committed once, though the answer to its commit was lost', async (t) => {
  const { dial, cutNext, cuts } = await badNetwork(t)
  const db = await open(t, { dial: dial! })
  let runs = 0
  const value = await db.transaction(
    async (tx) => {
      runs++
      const { lastInsertRowid } = await tx.exec("INSERT INTO k (v) VALUES ('a')")
      // The next answer is that to the deletion of old keys, then the key's, then COMMIT's.
      if (runs === 1) cutAfter(2, cutNext, tx)
      return { id: lastInsertRowid }
    },
    { key: 'only' },
  )
  t.deepEqual([cuts(), value], [1, { id: 1 }])
  t.is((await db.query('SELECT * FROM k')).length, 1)
  t.deepEqual(await db.transaction(async () => t.fail('it has been run'), { key: 'only' }), { id: 1 })
})

/** Cuts the connection after so many more statements of the transaction. */
function cutAfter(statements: number, cut: () => void, tx: { exec: unknown }): void {
  const exec = tx.exec as (...parameters: unknown[]) => Promise<unknown>
  let left = statements
  tx.exec = async (...parameters: unknown[]): Promise<unknown> => {
    const result = await exec.apply(tx, parameters)
    if (--left === 0) cut()
    return result
  }
}

test('a deferred transaction with a key does not run again while its first COMMIT is on the way', async (t) => {
  /** The first COMMIT stays in the network, and the client loses its connection. It arrives when somebody waits for it. */
  let deliver: (() => void) | undefined
  const dial = async (address: string): Promise<Duplex> => {
    const [host, port] = address.split(':')
    const far = net.connect(Number(port), host)
    t.teardown(() => void far.destroy())
    await once(far, 'connect')
    const near = new Duplex({
      read: () => undefined,
      write(chunk: Uint8Array, _, done) {
        const text = Buffer.from(chunk).toString()
        if (text.includes('BEGIN IMMEDIATE')) deliver?.()
        if (deliver !== undefined || !text.includes('COMMIT')) return void far.write(chunk, done)
        deliver = () => void far.write(chunk)
        near.destroy()
      },
    })
    far.on('data', (chunk) => near.push(chunk)).on('error', () => near.destroy())
    return near
  }
  const db = await open(t, { dial })
  await db.exec('DELETE FROM k', [], { key: 'makes the table' })
  let runs = 0
  const value = await db.transaction(
    async (tx) => {
      if (++runs > 1) deliver!()
      // As query builders do.
      await tx.exec('INSERT INTO k (v) VALUES (1)').catch((cause: unknown) => {
        throw new Error('the query has failed', { cause })
      })
      return runs
    },
    { key: 'only', mode: 'deferred' },
  )
  t.deepEqual([value, runs, (await db.query('SELECT v FROM k')).length], [1, 1, 1])
})

test('a repeated write with a key is told what the first was, in the same types', async (t) => {
  const cte = 'WITH old AS (SELECT 1 AS id) DELETE FROM k WHERE id IN (SELECT id FROM old)'
  for (const integers of ['number', 'bigint'] as const) {
    const db = await open(t, { integers })
    for (const [key, sql] of [
      ['small', 'INSERT INTO k VALUES (1, 1)'],
      ['large', 'INSERT INTO k VALUES (9007199254740993, 2)'],
      ['with', cte],
      ['text', "INSERT INTO k VALUES (3, 'returning')"],
    ] as const) {
      const first = await db.exec(sql, [], { key })
      t.is(first.changes, 1, sql)
      t.deepEqual(await db.exec(sql, [], { key }), first, sql)
    }
    const [inserted, deleted] = await db.batch(["INSERT INTO k VALUES (1, 'returning customer')", cte])
    t.deepEqual([inserted!.changes, deleted!.changes], [1, 1])
  }
})

test('a repeated write with a key does not count what triggers have changed, as the first did not', async (t) => {
  const db = await open(t)
  await db.exec('CREATE TABLE log (v); CREATE TRIGGER logs AFTER INSERT ON k BEGIN INSERT INTO log VALUES (1); END')
  for (let tries = 0; tries < 2; tries++)
    t.deepEqual(await db.exec('INSERT INTO k (v) VALUES (1), (2)', [], { key: 'a' }), {
      changes: 2,
      lastInsertRowid: 2,
    })
})

test('a write with a key that changes no rows does not count the row of its key', async (t) => {
  const db = await open(t)
  for (const [sql, changes] of [
    ['CREATE TABLE a (n)', 0],
    ['CREATE TABLE b (n); CREATE INDEX i ON b (n)', 0],
    ['CREATE TABLE c (n); INSERT INTO c VALUES (1), (2)', 2],
  ] as const)
    for (let tries = 0; tries < 2; tries++) t.like(await db.exec(sql, [], { key: sql }), { changes }, sql)
})

test('a key that names another write is refused, and the write is not done', async (t) => {
  const db = await open(t)
  const insert = 'INSERT INTO k (v) VALUES (?)'
  const first = await db.exec(insert, ['a'], { key: 'one' })
  t.deepEqual(await db.exec(insert, ['a'], { key: 'one' }), first)
  await db.transaction((tx) => tx.exec(insert, ['b']), { key: 'two' })
  const others: (() => Promise<unknown>)[] = [
    () => db.exec(insert, ['c'], { key: 'one' }),
    () => db.exec('DELETE FROM k WHERE v = ?', ['a'], { key: 'one' }),
    () => db.transaction(async () => t.fail('it must not run'), { key: 'one' }),
    () => db.exec(insert, ['b'], { key: 'two' }),
  ]
  for (const other of others) {
    const error = await t.throwsAsync(other(), { instanceOf: DqliteError, code: 'BAD_OPTION' })
    t.regex(error.message, /names another write/)
    t.is(error.outcome, 'none')
  }
  t.deepEqual(
    (await db.query('SELECT v FROM k ORDER BY id')).map(({ v }) => v),
    ['a', 'b'],
  )
})

test('a time limit of null is the default one, with a key as without', async (t) => {
  const db = await open(t)
  for (const key of [undefined, 'a'])
    await t.notThrowsAsync(db.exec('DELETE FROM k', [], { key, timeoutMs: null as never }))
})

test('a failed write with a key leaves no key: it may be tried again', async (t) => {
  const db = await open(t)
  await db.exec('INSERT INTO k VALUES (1, 1)', [], { key: 'a' })
  await t.throwsAsync(db.exec('INSERT INTO k VALUES (1, 1)', [], { key: 'b' }), { message: /k\.id/ })
  t.deepEqual(await db.exec('INSERT INTO k VALUES (2, 2)', [], { key: 'b' }), { lastInsertRowid: 2, changes: 1 })
  await t.throwsAsync(
    db.transaction(
      async (tx) => {
        await tx.exec('INSERT INTO k VALUES (3, 3)')
        return 1n
      },
      { key: 'c' },
    ),
    { code: 'BAD_PARAMETER' },
  )
  t.is((await db.query('SELECT * FROM k')).length, 2)
})

test('slow calls are told with their text and time', async (t) => {
  const told: unknown[] = []
  const db = await open(t, {
    slowMs: 0,
    onSlow: ({ sql, durationMs, error }) => told.push([sql, durationMs >= 0, error]),
  })
  await t.throwsAsync(db.query('SELECT nonsense'))
  t.deepEqual(told[0], ['CREATE TABLE k (id INTEGER PRIMARY KEY, v UNIQUE)', true, undefined])
  t.regex(String((told[1] as unknown[])[2]), /no such column/)
})

test('a listener of slow calls that throws changes nothing for the call, nor for those after it', async (t) => {
  const warnings: string[] = []
  const onWarning = ({ message }: Error): unknown => warnings.push(message)
  process.on('warning', onWarning)
  t.teardown(() => process.off('warning', onWarning))
  const onSlow = (): never => {
    throw new Error('no such listener')
  }
  const db = await open(t, { slowMs: 0, onSlow, sessionsMax: 1 })
  for (const v of [1, 2]) t.is((await db.exec('INSERT INTO k (v) VALUES (?)', [v])).changes, 1)
  await t.throwsAsync(db.exec('INSERT INTO k (v) VALUES (1)'), { message: /UNIQUE/ })
  t.regex(warnings[0]!, /onSlow .*no such listener/)
})

type Wrong = (db: Client) => unknown
const wrongs: [title: string, act: Wrong, code: string, text: string][] = [
  ['a number as SQL', (db) => db.query(7 as never), 'BAD_PARAMETER', 'query takes the text of a statement, not number'],
  ['a template as SQL', (db) => db.exec(db.sql`SELECT 1` as never), 'BAD_PARAMETER', 'has .exec()'],
  ['values that are no array', (db) => db.exec('SELECT ?', 3 as never), 'BAD_PARAMETER', 'must be in an array'],
  [
    'values for a statement',
    async (db) => (await db.prepare('SELECT ?')).query('a' as never),
    'BAD_PARAMETER',
    'array',
  ],
  [
    'undefined as a value',
    (db) => db.query('SELECT ?', [undefined as never]),
    'BAD_PARAMETER',
    'parameter 1 is undefined',
  ],
  [
    'an option with a typing error',
    (db) => db.query('SELECT 1', [], { rowmode: 'array' } as never),
    'BAD_OPTION',
    'did you mean rowMode?',
  ],
  [
    'an option of another library',
    (db) => db.exec('SELECT 1', [], { timeout: 1 } as never),
    'BAD_OPTION',
    'did you mean timeoutMs?',
  ],
  [
    'a signal instead of options',
    (db) => db.transaction(async () => 1, { sginal: 1 } as never),
    'BAD_OPTION',
    'did you mean signal?',
  ],
  ['no callback', (db) => db.transaction('BEGIN' as never), 'BAD_PARAMETER', 'transaction takes a function'],
  [
    'no callback in a transaction',
    (db) => db.transaction((tx) => tx.transaction(undefined as never)),
    'BAD_PARAMETER',
    'transaction takes a function',
  ],
  [
    'options of a transaction in a transaction',
    (db) => db.transaction((tx) => tx.transaction(async () => 1, { timeoutMs: 5 } as never)),
    'BAD_OPTION',
    'give them to the outermost one',
  ],
  ...[0, 1.5, '3', 1001].map((runsMax): (typeof wrongs)[number] => [
    `runsMax: ${JSON.stringify(runsMax)}`,
    (db) => db.transaction(async () => 1, { runsMax } as never),
    'BAD_OPTION',
    `option runsMax is ${JSON.stringify(runsMax)}; it must be a whole number of runs from 1 to 1000`,
  ]),
  ...['idempotent', 'retryBusy'].flatMap((name) =>
    (['exec', 'query', 'batch'] as const).map((verb): (typeof wrongs)[number] => [
      `${name} of ${verb} that is no boolean`,
      (db) => {
        const options = { [name]: 'no' } as never
        return verb === 'batch' ? db.batch(['SELECT 1'], options) : db[verb]('SELECT 1', [], options)
      },
      'BAD_OPTION',
      `option ${name} is "no"; it must be true or false`,
    ]),
  ),
  ['sql called as a function', async (db) => db.sql('SELECT 1' as never), 'BAD_PARAMETER', 'stands before a template'],
  [
    'a template with a stray backslash',
    async (db) => db.sql`SELECT ${1} WHERE 'C:\users' = ''`,
    'BAD_PARAMETER',
    'is no escape',
  ],
  [
    'a value in a comment',
    async (db) => db.sql`DELETE FROM k /* ${1} */ WHERE id = ${2}; DELETE FROM k WHERE 0`.exec(),
    'BAD_PARAMETER',
    'value 1 of',
  ],
  ['a value in quotes', async (db) => db.sql`SELECT ${1} LIKE '%${2}%'`, 'BAD_PARAMETER', 'value 2 of'],
  ['a value before a digit', async (db) => db.sql`SELECT ${5}1`, 'BAD_PARAMETER', 'value 1 of'],
  ['a comment without an end', async (db) => db.sql`SELECT ${db.sql`1 /* one`} WHERE 0`, 'BAD_PARAMETER', 'has no end'],
  ['a batch that is none', (db) => db.batch({} as never), 'BAD_PARAMETER', 'batch takes an array'],
  ['a batch with a COMMIT', (db) => db.batch(['SELECT 1', ' commit']), 'BAD_PARAMETER', 'statement 2 is COMMIT'],
  ['a batch with a COMMIT behind', (db) => db.batch(['DELETE; COMMIT']), 'BAD_PARAMETER', 'statement 1 is COMMIT'],
  ['a value that an array leaves out', (db) => db.query('SELECT ?, ?', [, 1] as never), 'BAD_PARAMETER', 'parameter 1'],
  ['exec of what gives rows', (db) => db.exec('SELECT 1'), 'SQLITE_ERROR', 'use query'],
  ['a query of two statements', (db) => db.query('SELECT 1; SELECT 2'), 'SQLITE_ERROR', 'only exec takes'],
  ['a batch with a hole', (db) => db.batch([, 'SELECT 1'] as never), 'BAD_PARAMETER', 'statement 1'],
  ['a batch of numbers', (db) => db.batch([1 as never]), 'BAD_PARAMETER', 'batch, statement 1, takes the text'],
  ['a number as a key', (db) => db.transaction(async () => 1, { key: 1 as never }), 'BAD_OPTION', 'key must be a text'],
  ['a key with NUL', (db) => db.exec('SELECT 1', [], { key: 'a\0b' }), 'BAD_OPTION', 'key must be a text'],
  ['a batch with NUL', (db) => db.batch(['DELETE FROM k\0 WHERE 0']), 'BAD_PARAMETER', 'NUL'],
  ['an empty key', (db) => db.exec('SELECT 1', [], { key: '' }), 'BAD_OPTION', 'option key must be a text'],
  [
    'a key in a transaction',
    (db) => db.transaction((tx) => tx.exec('SELECT 1', [], { key: 'a' })),
    'BAD_OPTION',
    'give one to the transaction',
  ],
]
for (const [title, act, code, text] of wrongs)
  test(`refused by name: ${title}`, async (t) => {
    const { addresses } = await cluster
    await using db = new Client({ addresses, database: 'wrongs' })
    const error = await t.throwsAsync<DqliteError>(async () => act(db), { code })
    t.true(error.message.includes(text), error.message)
  })

test('an unknown option of connect is refused, with the near one', (t) => {
  const error = t.throws(() => new Client({ addresses: ['a:1'], databse: 'x' } as never), { code: 'BAD_OPTION' })
  t.is(error.message, 'a client has no option databse; did you mean database?')
})

test('a write with a key may not yield rows, as one without', async (t) => {
  const db = await open(t)
  await t.throwsAsync(db.exec('INSERT INTO k (v) VALUES (1) RETURNING v', [], { key: 'a' }), {
    message: /rows yielded/,
  })
  t.deepEqual(await db.exec('INSERT INTO k (v) VALUES (1)', [], { key: 'a' }), { changes: 1, lastInsertRowid: 1 })
})

test('a write with a key that is told not to try again says that the database is busy', async (t) => {
  const nodes = await startNodes(t, 1, { limits: { busyTimeoutMs: 0 } })
  await using db = new Client({ addresses: [nodes[0]!.address], database: 'app' })
  await using other = new Client({ addresses: [nodes[0]!.address], database: 'app' })
  await db.exec('CREATE TABLE t (n)')
  await other.transaction(async () => {
    const options = { key: 'k', retryBusy: false, timeoutMs: 60_000, signal: AbortSignal.timeout(20_000) }
    await t.throwsAsync(db.exec('INSERT INTO t VALUES (1)', [], options), { code: 'BUSY' })
  })
})

const insertOf = (v: number, conflict = 'ABORT'): string => `INSERT OR ${conflict} INTO k (v) VALUES (${v})`
const valuesIn = async (db: Client): Promise<unknown[]> =>
  (await db.query('SELECT v FROM k ORDER BY id')).map(({ v }) => v)

test('in a transaction a batch has its turn as other calls have, and is undone without those beside it', async (t) => {
  const db = await open(t)
  const results = await db.transaction((tx) =>
    Promise.allSettled([
      tx.batch([insertOf(1), insertOf(2)]),
      tx.batch([insertOf(9), insertOf(1)]),
      tx.exec(insertOf(3)),
      tx.transaction((inner) => inner.batch([insertOf(4)])),
    ]),
  )
  t.deepEqual(
    results.map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled', 'fulfilled'],
  )
  t.deepEqual(await valuesIn(db), [1, 2, 3, 4])
})

test('a batch that is under way at the end of its transaction is waited for, and its failure rolls all back', async (t) => {
  const db = await open(t)
  const leaving = (own: number, ofBatch: number): Promise<void> =>
    db.transaction(async (tx) => {
      await tx.exec(insertOf(own))
      void Promise.allSettled([tx.batch([insertOf(ofBatch)])])
    })
  await leaving(1, 2)
  await t.throwsAsync(leaving(3, 1), { code: 'SQLITE_CONSTRAINT_UNIQUE' })
  t.deepEqual(await valuesIn(db), [1, 2])
})

test('nothing is committed behind a batch that has rolled its whole transaction back', async (t) => {
  const db = await open(t)
  const call = db.transaction((tx) =>
    Promise.allSettled([tx.exec(insertOf(1)), tx.batch([insertOf(1, 'ROLLBACK')]), tx.exec(insertOf(2))]),
  )
  t.like(await t.throwsAsync(call, { message: /rolled the whole transaction back/ }), { outcome: 'none' })
  t.deepEqual(await valuesIn(db), [])
})

test('the COMMIT behind a failure that was caught says what has rolled the transaction back', async (t) => {
  const db = await open(t)
  const call = db.transaction(async (tx) => {
    await tx.exec(insertOf(1))
    t.like(await t.throwsAsync(tx.exec('INSERT INTO nowhere VALUES (1)')), { outcome: 'none' })
    await t.throwsAsync(tx.exec(insertOf(1, 'ROLLBACK')))
  })
  t.like(await t.throwsAsync(call, { message: /rolled the whole transaction back: UNIQUE/ }), { outcome: 'none' })
})

test('the rowids of a batch are as its option says, in a transaction too', async (t) => {
  const db = await open(t)
  t.like(await db.transaction((tx) => tx.batch([insertOf(1)], { integers: 'bigint' })), [{ lastInsertRowid: 1n }])
})
