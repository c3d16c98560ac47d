/** What SQL takes of memory and temporary files: who is refused at `sqlMemoryBytesMax`, what is left of it, and who is not. */
import test, { type ExecutionContext } from 'ava'
import { encodeParameters } from '../../lib/codec/tuple.js'
import type { EngineOptions } from '../../lib/engine/engine.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { startServer, WireClient, type RowsAnswer, type TestServer } from '../support/wire.js'

const MiB = 1024 * 1024
const sqlMemoryBytesMax = 16 * MiB
const noMemory = /^18 statement too big: .* more memory than sqlMemoryBytesMax, rolled back with its transaction$/
const noFiles = /^18 statement too big: .* more temporary files than 8 times sqlMemoryBytesMax, rolled back/

/** Rows of 32 KiB in `b`. SQLite pads byte by byte; what is constant it makes once. */
const rows = (mebibytes: number): string =>
  `(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${mebibytes * 32})
    SELECT i, printf('%32760s', '') || printf('%8d', i) b FROM n)`
const concatenated = (mebibytes: number): string => `SELECT length(group_concat(b, '')) FROM ${rows(mebibytes)}`
const sorted = (mebibytes: number): string => `SELECT count(*) FROM (SELECT 1 FROM ${rows(mebibytes)} GROUP BY b)`
const withShortFile = (name: string): string =>
  `ATTACH '' AS ${name}; PRAGMA ${name}.cache_size = 1; CREATE TABLE ${name}.c AS SELECT zeroblob(100000)`

async function start(t: ExecutionContext, options: EngineOptions = {}): Promise<TestServer> {
  const server = await startServer({}, { sqlMemoryBytesMax, ...options })
  t.teardown(async () => {
    await server.close()
    if (server.internalErrors.length > 0) throw server.internalErrors[0]
  })
  return server
}

/** Prepares statements until even a small one is refused. They stay as long as the client. */
async function hoard(client: WireClient): Promise<void> {
  for (const bytes of [1_000_000, 20_000, 500, 0]) {
    const sql = `SELECT '${'x'.repeat(bytes)}'`
    for (
      let count = 0;
      (await client.ask({ type: 'prepare', databaseId: 0n, sql, schema: 0 })).type === 'stmt';
      count++
    )
      if (count > 200) throw new Error('it is not refused')
  }
}

/** Adds to the temporary table `c`, which is nearly there, until even a small row is refused. */
async function fillTemporaryFiles(client: WireClient): Promise<void> {
  for (const size of [100_000, 3000])
    for (let count = 0; !noFiles.test(await client.exec(`INSERT INTO c VALUES (zeroblob(${size}))`)); count++)
      if (count > 200) throw new Error('it is not refused')
}

async function prepare(client: WireClient, sql: string): Promise<number> {
  const answer = await client.ask({ type: 'prepare', databaseId: 0n, sql, schema: 0 })
  if (answer.type !== 'stmt') throw new Error(JSON.stringify(answer))
  return answer.statementId
}

function query(client: WireClient, statementId: number, ...values: number[]): Promise<RowsAnswer | string> {
  client.request({ type: 'query', schema: 1, databaseId: 0, statementId, params: encodeParameters(values, 1) })
  return client.rows()
}

const greedy: Record<string, readonly [sql: string, error: RegExp]> = {
  group_concat: [concatenated(40), noMemory],
  json_group_array: [`SELECT length(json_group_array(b)) FROM ${rows(40)}`, noMemory],
  'one value': ['SELECT length(randomblob(40000000))', noMemory],
  'a sort with a large cache': [`PRAGMA cache_size = 100000; CREATE TABLE c AS ${sorted(40)}`, noMemory],
  'a temporary table in memory': [`CREATE TEMP TABLE c AS SELECT * FROM ${rows(40)}`, noMemory],
  'a long text': [`SELECT length('${'x'.repeat(20 * MiB)}')`, noMemory],
  'a sort': [sorted(200), noFiles],
  'a temporary table': [`CREATE TEMP TABLE c AS SELECT * FROM ${rows(200)}`, noFiles],
  'the queue of a recursion': [
    'WITH RECURSIVE n(b) AS (SELECT zeroblob(32768) UNION ALL SELECT b FROM n, (VALUES (1), (2)) LIMIT 6400) SELECT count(*) FROM n',
    noFiles,
  ],
}

for (const [name, [sql, error]] of Object.entries(greedy)) {
  test.serial(`${name} is refused, ends its transaction, and gives all back`, async (t) => {
    const server = await start(t)
    const [client, other] = [await WireClient.open(server), await WireClient.open(server)]
    if (name.endsWith('in memory')) await client.exec('PRAGMA temp_store = MEMORY')
    await client.exec('CREATE TABLE a(x)')
    t.regex(await client.exec(sql), error)
    await client.exec('BEGIN; INSERT INTO a VALUES (1)')
    t.regex(await client.exec(sql), error)
    t.is(await other.exec('INSERT INTO a VALUES (2)'), '1/1')
    t.regex(await client.exec('COMMIT'), /no transaction is active/)
    t.is(await client.value('SELECT sum(x) FROM a'), 2)
    t.is(await other.value(concatenated(4)), 4 * MiB)
    t.is(await other.value(sorted(40)), 40 * 32)
  })
}

test.serial('long errors do not stay with their connections', async (t) => {
  const server = await start(t)
  for (let count = 0; count < 20; count++)
    t.regex(await (await WireClient.open(server)).exec(`SELECT ${'x'.repeat(2 * MiB)}`), /^1 no such column/)
})

for (const isPrepared of [false, true])
  test.serial(
    `who interrupts a long text that is refused goes on in no transaction that is gone: ${isPrepared ? 'PREPARE' : 'EXEC_SQL'}`,
    async (t) => {
      const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: MiB }))
      await client.exec('CREATE TABLE a(x); BEGIN; INSERT INTO a VALUES (1)')
      const sql = `SELECT '${'x'.repeat(3 * MiB)}'`
      if (isPrepared) client.request({ type: 'prepare', schema: 0, databaseId: 0n, sql })
      else client.requestExec(sql)
      client.request({ type: 'interrupt' })
      while ((await client.next()).type !== 'empty');
      await client.exec('INSERT INTO a VALUES (2)')
      await client.exec('ROLLBACK')
      t.is(await client.value('SELECT count(*) FROM a'), 0)
    },
  )

test.serial('parameters count, and a row that has one of them many times', async (t) => {
  const server = await start(t)
  const [client, other] = [await WireClient.open(server), await WireClient.open(server)]
  await client.exec('CREATE TABLE a(x); BEGIN; INSERT INTO a VALUES (1)')
  t.regex(await client.exec('INSERT INTO a VALUES (length(?))', Buffer.alloc(20 * MiB)), noMemory)
  t.is(await other.exec('INSERT INTO a VALUES (2)'), '1/1')
  client.requestQuery(`SELECT ${'?1, '.repeat(40)} 1`, Buffer.alloc(MiB))
  t.regex(await client.answer(), noMemory)
  t.is(await other.value(concatenated(4)), 4 * MiB)
})

test.serial('who has taken all stops no small statement, no commit, and no other node of the process', async (t) => {
  const server = await start(t)
  const [hoarder, writer] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE a(x); CREATE VIRTUAL TABLE f USING fts5(x); PRAGMA cache_size = 10000')
  for (let i = 0; i < 60; i++) await writer.query(`SELECT x + ${i} FROM a`) // they keep what the connection has in store
  await writer.exec(`BEGIN; INSERT INTO a SELECT b FROM ${rows(3)}; INSERT INTO f SELECT i FROM ${rows(30)}`)
  await hoard(hoarder)

  const newcomer = await WireClient.open(server)
  t.is(await newcomer.value('SELECT count(*) FROM a'), 0)
  t.regex(await newcomer.exec(concatenated(4)), noMemory)
  t.is(await (await WireClient.open(await start(t))).value(concatenated(4)), 4 * MiB)
  t.notRegex(await writer.exec('COMMIT'), /too big/)
  t.is(await newcomer.exec('INSERT INTO a VALUES (1)'), '97/1')
})

for (const [module, own, sql, error] of [
  ['fts5', 'f_data', concatenated(40), noMemory],
  ['fts4', 'f_segdir', sorted(100), noFiles],
] as const)
  test.serial(`a commit has a limit, too, for a trigger on the tables that ${module} writes then`, async (t) => {
    const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: 4 * MiB }))
    await client.exec(`CREATE TABLE a(x); CREATE VIRTUAL TABLE f USING ${module}(x);
      CREATE TRIGGER greedy AFTER INSERT ON ${own} BEGIN ${sql}; END`)
    t.is(await client.exec("BEGIN; INSERT INTO a VALUES (1); INSERT INTO f VALUES ('word')"), '1/1')
    t.regex(await client.exec('COMMIT'), error)
    t.regex(await client.exec('COMMIT'), /no transaction is active/)
    // A worker has a transaction around a single write.
    t.regex(await client.exec(`INSERT INTO f SELECT 'word' FROM ${rows(1)} WHERE length(zeroblob(i << 12))`), error)
    t.is(await client.exec("DROP TRIGGER greedy; INSERT INTO f VALUES ('word')"), '1/1')
    t.is(await client.value("SELECT (SELECT count(*) FROM a) + count(*) FROM f WHERE f MATCH 'word'"), 1)
    t.is(await client.value('PRAGMA integrity_check'), 'ok')
  })

test.serial('a query for which there is just enough has its columns and its rows', async (t) => {
  const client = await WireClient.open(await start(t))
  await client.query('SELECT 1')
  const statementId = await prepare(client, 'SELECT 7 AS seven')
  await hoard(client)
  t.deepEqual(await query(client, statementId), { columns: ['seven'], rows: [[7]], parts: 1 })
})

test.serial('a write that is asked for rows, and is refused the memory for its answer, has not happened', async (t) => {
  const server = await start(t)
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a(x)')
  const statementId = await prepare(client, 'INSERT INTO a VALUES (1)')
  await client.ask({ type: 'exec', schema: 1, databaseId: 0, statementId, params: encodeParameters([], 1) })
  await hoard(client)
  const answer = await query(client, statementId)
  t.is(await (await WireClient.open(server)).value('SELECT count(*) FROM a'), 1)
  t.regex(answer as string, noMemory)
})

test.serial('large statements that are finalized leave nothing with the connections that clients share', async (t) => {
  const client = await WireClient.open(await start(t))
  for (let i = 0; i < 12; i++) {
    const statementId = await prepare(client, `SELECT ${i} AS n /* ${'x'.repeat(MiB)} */`)
    await query(client, statementId)
    await client.ask({ type: 'finalize', databaseId: 0, statementId })
  }
  t.is(await client.value('SELECT length(randomblob(9000000))'), 9_000_000)
})

test.serial('a row that is too large to be answered without JavaScript takes its memory once', async (t) => {
  const server = await start(t)
  server.engine.permitReads(Infinity)
  const client = await WireClient.open(server)
  const wide = `SELECT ${'?1, '.repeat(100)} 1`
  await client.query(wide, 'x')
  t.is((await client.query(wide, 'x'.repeat(50_000))).rows.length, 1)
})

test.serial('a large statement leaves an eighth to the smaller ones', async (t) => {
  const server = await start(t, { sqlMemoryBytesMax: 64 * MiB })
  const [large, small] = [await WireClient.open(server), await WireClient.open(server)]
  await large.exec('PRAGMA temp_store = MEMORY')
  t.regex(await large.exec(`CREATE TEMP TABLE c AS SELECT * FROM ${rows(56)}`), noMemory)
  t.notRegex(await large.exec(`CREATE TEMP TABLE c AS SELECT * FROM ${rows(50)}`), noMemory)
  t.is(await small.value('SELECT length(randomblob(8000000))'), 8_000_000)
})

test.serial('an application gets TOO_BIG, also for what its functions return', async (t) => {
  const functions = { filler: () => Buffer.alloc(MiB) }
  const db = clientOf(t, await startNodes(t, 1, { limits: { sqlMemoryBytesMax }, functions }))
  await db.exec('CREATE TABLE a(x)')
  const done = db.transaction(async (tx) => {
    await tx.exec('INSERT INTO a VALUES (1)')
    await t.throwsAsync(tx.query(`SELECT length(max(${'filler(), '.repeat(40)} 1))`), { code: 'TOO_BIG' })
    await tx.exec('INSERT INTO a VALUES (2)')
  })
  t.regex((await t.throwsAsync(done)).message, /sqlMemoryBytesMax/)
  t.deepEqual([...(await db.query('SELECT x FROM a'))], [])
})

test.serial('the transactions of other databases stop a large one, until they end, and no small one', async (t) => {
  const server = await start(t)
  const open = async (name: string): Promise<WireClient> => {
    const client = await WireClient.open(server, name)
    await client.exec('CREATE TABLE a(x)')
    return client
  }
  const [first, second, third] = [await open('first'), await open('second'), await open('third')]
  const insert = (mebibytes: number): string => `INSERT INTO a SELECT b FROM ${rows(mebibytes)}`
  const done = /^\d+\/\d+$/
  const refused = /^18 transaction too big for now: those of other databases .* sqlMemoryBytesMax .* rolled back$/
  for (const end of ['ROLLBACK', 'COMMIT']) {
    t.regex(await first.exec(`BEGIN; ${insert(12)}`), done)
    t.regex(await second.exec(`BEGIN; ${insert(24)}`), done, 'its own pages do not count')
    t.regex(await third.exec(insert(2)), refused)
    t.regex(await third.exec(`BEGIN; ${insert(0.5)}; COMMIT`), done)
    t.regex(await first.exec(insert(2)), refused)
    t.regex(await first.exec('COMMIT'), /no transaction is active/)
    t.regex(await second.exec(end), done)
    t.regex(await third.exec(insert(2)), done)
  }
  const counts = await Promise.all([first, second, third].map((client) => client.value('SELECT count(*) / 32 FROM a')))
  t.deepEqual(counts, [0, 24, 5])
})

test.serial('short temporary files count, too, so clients cannot take all descriptors', async (t) => {
  const server = await start(t)
  const clients = await Promise.all(Array.from({ length: 7 }, () => WireClient.open(server)))
  const answers: string[] = []
  for (const client of clients) for (let i = 0; i < 10; i++) answers.push(await client.exec(withShortFile(`d${i}`)))
  const files = answers.findIndex((answer) => noFiles.test(answer))
  t.is(files, (8 * sqlMemoryBytesMax) / (2 * MiB))
  t.true(answers.slice(files).every((answer) => noFiles.test(answer)))
  const last = clients.at(-1)!
  t.is(await last.exec('CREATE TABLE a(x); INSERT INTO a VALUES (1)'), '1/1')
  await clients[0]!.exec('DETACH d0')
  await last.exec('CREATE TABLE d9.c AS SELECT zeroblob(100000) x')
  t.is(await last.value('SELECT length(x) FROM d9.c'), 100_000)
})

test('texts that the node keeps compiled for idle clients leave room for others', async (t) => {
  const server = await start(t)
  const list = Array.from({ length: 3000 }, (_, i) => i).join()
  for (let clients = 0; clients < 4; clients++) {
    const idle = await WireClient.open(server)
    for (let i = 0; i < 32; i++) t.is(await idle.value(`SELECT ${i} IN (${list})`), 1)
  }
  t.is(await (await WireClient.open(server)).value(concatenated(2)), 2 * MiB)
})

test.serial('a read that loses its transaction without JavaScript is not run again outside of it', async (t) => {
  const server = await start(t, { statementBudgetMs: 10_000 })
  server.engine.permitReads(Infinity)
  const [client, writer] = [await WireClient.open(server), await WireClient.open(server)]
  await writer.exec('CREATE TABLE sizes(n); INSERT INTO sizes VALUES(60000)')
  const sql = `SELECT length(max(${Array(400).fill("printf('%.*c', n * ?1, 'x')").join()})) AS n FROM sizes`
  const id = await prepare(client, sql)
  await client.exec('BEGIN')
  for (let i = 0; i < 2; i++) t.like(await query(client, id, 0), { rows: [[1]] })
  t.is(server.engine.directRequests, 1)
  await writer.exec('UPDATE sizes SET n = 7')
  t.regex((await query(client, id, 1)) as string, noMemory)
  t.regex(await client.exec('COMMIT'), /no transaction is active/)
  t.like(await query(client, id, 1), { rows: [[7]] })
})

const smallSteps = {
  alone: `INSERT INTO c SELECT b FROM ${rows(1)}`,
  'in a transaction': `BEGIN; INSERT INTO c SELECT b FROM ${rows(1)}; COMMIT`,
  'that fail half way': `INSERT OR FAIL INTO c SELECT b FROM ${rows(1)} UNION ALL SELECT NULL`,
}

for (const [name, sql] of Object.entries(smallSteps))
  test.serial(
    `a temporary table does not outgrow the limit by steps that only their commit writes: ${name}`,
    async (t) => {
      const server = await start(t, { sqlMemoryBytesMax: 4 * MiB })
      const [client, other] = [await WireClient.open(server), await WireClient.open(server)]
      await client.exec(`CREATE TEMP TABLE c (b NOT NULL); INSERT INTO c SELECT b FROM ${rows(4)}`)
      let [mebibytes, answer] = [3, '']
      while (++mebibytes < 40 && !noFiles.test((answer = await client.exec(sql))));
      t.regex(answer, noFiles)
      t.is(await client.value('SELECT count(*) FROM c'), mebibytes * 32)
      t.is(await other.exec('CREATE TEMP TABLE d (b); INSERT INTO d VALUES (1)'), '1/1')
      t.notRegex(await client.exec('DELETE FROM c'), /too big/)
      t.notRegex(await client.exec(sql), /too big/)
    },
  )

test.serial('who makes small temporary tables at the limit can still write, and make room', async (t) => {
  const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: 4 * MiB }))
  await client.exec(`CREATE TABLE a (x); CREATE TEMP TABLE c AS SELECT b FROM ${rows(24)}`)
  await fillTemporaryFiles(client)
  for (let i = 0; i < 20; i++) await client.exec(`CREATE TEMP TABLE d${i} (x)`)
  t.is(await client.exec('INSERT INTO a VALUES (1)'), '1/1')
  t.notRegex(await client.exec('DELETE FROM c'), /too big/)
})

test.serial('rows that were refused their room in a temporary table are not counted as changes', async (t) => {
  const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: 4 * MiB }))
  await client.exec(`CREATE TEMP TABLE c AS SELECT b FROM ${rows(24)}`)
  await fillTemporaryFiles(client)
  const counts = await client.query('SELECT changes(), total_changes() - (count(*) - 24 * 32) FROM c')
  t.deepEqual(counts.rows, [[0, 0]])
})

test.serial('with temporary tables a change of the schema writes to no other database than its own', async (t) => {
  const client = await WireClient.open(await start(t))
  await client.exec(`ATTACH '' AS attached; CREATE TEMP TABLE c (b); CREATE TABLE a (x)`)
  t.is(await client.value('PRAGMA attached.page_count'), 0)
  t.is(await client.exec('PRAGMA query_only = ON; CREATE TABLE IF NOT EXISTS a (x)'), '0/0')
})

/** Two clients take all temporary files: one with a large file, and one the eighth that is left to small ones. */
async function takeTemporaryFiles(server: TestServer): Promise<void> {
  for (const mebibytes of [16, 3]) {
    const client = await WireClient.open(server)
    await client.exec(`PRAGMA temp.cache_size = 100; CREATE TEMP TABLE c AS SELECT b FROM ${rows(mebibytes)}`)
    await fillTemporaryFiles(client)
  }
}

for (const schema of ['temp', 'attached'])
  test.serial(`a table that was only in memory, and is refused its file, stays whole: ${schema}`, async (t) => {
    const server = await start(t, { sqlMemoryBytesMax: 4 * MiB })
    const client = await WireClient.open(server)
    await client.exec(`ATTACH '' AS attached; CREATE TABLE a (x); PRAGMA ${schema}.cache_size = 800;
      CREATE TABLE ${schema}.c AS SELECT b FROM ${rows(2.5)}`)
    // Room for a file, and not for the table in it.
    const other = await WireClient.open(server)
    await other.exec(withShortFile('d'))
    await takeTemporaryFiles(server)
    await other.exec('DETACH d')
    t.regex(await client.exec(`INSERT INTO c SELECT b FROM ${rows(3)}`), noFiles)
    t.is(await client.value('PRAGMA integrity_check'), 'ok')
    t.is(await client.value('SELECT sum(length(b)) FROM c'), 2.5 * MiB)
    t.is(await client.exec('INSERT INTO a VALUES (1)'), '1/1')
  })

test.serial('what VACUUM has added to an attached database stops no write to main', async (t) => {
  const server = await start(t, { sqlMemoryBytesMax: 4 * MiB })
  const client = await WireClient.open(server)
  await client.exec(`ATTACH '' AS attached; CREATE TABLE a (x); PRAGMA attached.cache_size = 5;
    CREATE TABLE attached.c AS SELECT b FROM ${rows(2)}`)
  // One page more, which stays in the cache; and beyond what any file counts.
  await client.exec('PRAGMA attached.cache_size = 4000; PRAGMA attached.auto_vacuum = FULL; VACUUM attached')
  t.is(await client.value('PRAGMA attached.auto_vacuum'), 1)
  await takeTemporaryFiles(server)
  t.is(await client.exec('INSERT INTO a VALUES (1)'), '1/1')
})

test.serial(
  'what a commit has added to a temporary index of words beyond the limit stops no other write',
  async (t) => {
    const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: 4 * MiB }))
    await client.exec(`CREATE TABLE a (x); CREATE TEMP TABLE c AS SELECT b FROM ${rows(27)};
    CREATE VIRTUAL TABLE temp.f USING fts5(words, content = '', columnsize = 0);
    INSERT INTO f (f, rank) VALUES ('automerge', 0), ('crisismerge', 1000)`)
    const fewPages = `INSERT INTO f (rowid, words) VALUES (?, hex(randomblob(8000)) || ' ' || hex(randomblob(8000)))`
    for (let steps = 1; !noFiles.test(await client.exec(fewPages, steps)); steps++)
      if (steps > 200) throw new Error('it is not refused')
    t.is(await client.exec('INSERT INTO a VALUES (1)'), '1/1')
    t.notRegex(await client.exec('DROP TABLE f'), /too big/)
  },
)

test.serial('a temporary index of words, which only commits write, does not outgrow the limit', async (t) => {
  const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: 4 * MiB }))
  await client.exec(`CREATE VIRTUAL TABLE temp.f USING fts5(words, content = '', columnsize = 0);
    INSERT INTO f (f, rank) VALUES ('automerge', 0), ('crisismerge', 1000)`)
  const halfMebibyte = `INSERT INTO f (rowid, words) SELECT ?, group_concat(hex(randomblob(8192)), ' ') FROM ${rows(1)}`
  let [steps, answer] = [0, '']
  while (++steps < 80 && !noFiles.test((answer = await client.exec(halfMebibyte, steps))));
  t.regex(answer, noFiles)
  t.regex(await client.exec(halfMebibyte, steps), noFiles)
  t.notRegex(await client.exec('DROP TABLE f'), /too big/)
})

for (const module of ['fts4', 'fts5'])
  test.serial(
    `who has temporary tables at the limit can still write to an index of words in main: ${module}`,
    async (t) => {
      const client = await WireClient.open(await start(t, { sqlMemoryBytesMax: 4 * MiB }))
      await client.exec(
        `CREATE VIRTUAL TABLE f USING ${module}(words); CREATE TEMP TABLE c AS SELECT b FROM ${rows(24)}`,
      )
      await fillTemporaryFiles(client)
      t.is(await client.exec(`INSERT INTO f VALUES ('a word')`), '1/1')
      t.regex(await client.exec('DELETE FROM f WHERE rowid = 1'), /^\d+\/1$/)
    },
  )

for (const count of [1, 8])
  test.serial(`large rows that have left do not count until they are collected: ${count} in a result`, async (t) => {
    const client = await WireClient.open(await start(t))
    const sql = `SELECT zeroblob(${2 * MiB}) FROM (VALUES ${Array(count).fill('(1)').join()})`
    for (let i = 0; i < 8 / count; i++) t.is((await client.query(sql)).rows.length, count)
    t.is(await client.value('SELECT length(randomblob(13000000))'), 13_000_000)
  })

test.serial('idle clients that once have read a large row leave room for others', async (t) => {
  const server = await start(t)
  for (let clients = 0; clients < 24; clients++)
    t.is((await (await WireClient.open(server)).query('SELECT zeroblob(1000000)')).rows.length, 1)
  t.is(await (await WireClient.open(server)).value(concatenated(4)), 4 * MiB)
})

test.serial(
  'statements that a new schema has made large do not stay with the connections that clients share',
  async (t) => {
    const server = await start(t, { statementBudgetMs: 10_000 })
    server.engine.permitReads(Infinity)
    const client = await WireClient.open(server)
    await client.exec(`CREATE VIEW v AS SELECT '' a`)
    const statementIds = []
    for (let i = 0; i < 20; i++) statementIds.push(await prepare(client, `SELECT length(a) + ${i} FROM v`))
    for (const id of [...statementIds, ...statementIds]) await query(client, id)
    await client.exec(`DROP VIEW v; CREATE VIEW v AS SELECT iif(1 IN (${[...Array(5000).keys()].join()}), 'x', '') a`)
    for (const [i, statementId] of statementIds.entries()) {
      t.like(await query(client, statementId), { rows: [[1 + i]] })
      await client.ask({ type: 'finalize', databaseId: 0, statementId })
    }
    t.is(await client.value('SELECT length(randomblob(9000000))'), 9_000_000)
  },
)
