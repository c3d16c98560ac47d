/** The client with a cluster of our own nodes. */
import test from 'ava'
import { Duplex } from 'node:stream'
import { connect, type ClientOptions } from '../../lib/client/client.js'
import type { DqliteError } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import { exerciseClient } from '../support/client-suite.js'
import { startOwnCluster } from '../support/cluster.js'

test.serial('the client works with a cluster of our nodes, through two changes of leader', async (t) => {
  t.timeout(120_000)
  const cluster = await startOwnCluster(3)
  t.teardown(() => cluster.stop())
  await exerciseClient(t, cluster)
})

/** As if the machines of the servers in `lost` had no power: what is sent to them vanishes, and no packet says so. */
function dialUnlessLost(lost: ReadonlySet<string>): NonNullable<ClientOptions['dial']> {
  return async (address, { timeoutMs, signal }) => {
    if (lost.has(address)) return new Promise((_, reject) => signal?.addEventListener('abort', reject))
    const socket = await dial(address, { timeoutMs })
    const near = new Duplex({
      read: () => undefined,
      write(chunk: Uint8Array, _, done) {
        if (!lost.has(address)) socket.write(chunk)
        done()
      },
      destroy(error, done) {
        socket.destroy()
        done(error)
      },
    })
    socket.on('data', (chunk) => lost.has(address) || near.push(chunk))
    socket.on('end', () => lost.has(address) || near.push(null))
    socket.on('error', (error) => lost.has(address) || near.destroy(error))
    return near
  }
}

test.serial('a leader that is gone without a word is not waited for when there is another one', async (t) => {
  const cluster = await startOwnCluster(3)
  t.teardown(() => cluster.stop())
  const lost = new Set<string>()
  await using db = await connect({
    addresses: cluster.addresses,
    database: 'app',
    dial: dialUnlessLost(lost),
    probeTimeoutMs: 100,
    timeoutMs: 3_600_000,
  })
  await db.exec('CREATE TABLE t (a)')
  const slow =
    'WITH RECURSIVE c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 3000000) SELECT max(i) AS i FROM c'
  const slowly = await Promise.all([db.query(slow), db.query(slow)]) // two connections, which will both be lost
  t.deepEqual([...slowly[0]], [{ i: 3_000_000 }], 'who is slow is not gone')

  const { address } = await db.leader()
  lost.add(address)
  const read = db.query('SELECT count(*) AS n FROM t')
  const write = db.exec('INSERT INTO t VALUES (1)')
  await cluster.nodes.find((node) => node.address === address)!.kill()
  t.deepEqual([...(await read)], [{ n: 0 }])
  const error = await t.throwsAsync(write, {
    code: 'CONNECTION_LOST',
    message: /does not answer any more, and .* leads/,
  })
  t.is((error as DqliteError).outcome, 'unknown')
})

test.serial('a thousand parameters arrive in order', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  const values = Array.from({ length: 1000 }, (_, i) => `value ${i}`)
  const marks = new Array<string>(1000).fill('?').join(', ')
  const [row] = await db.query(`VALUES (${marks})`, values, { rowMode: 'array' })
  t.deepEqual(row, values)
})

test.serial('what a PRAGMA sets is gone with its call, or with its transaction', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  await db.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE t (a); INSERT INTO t VALUES (1), (2)')
  const first = 'SELECT a FROM t LIMIT 1'
  const isGone = async () => t.like(await db.query(first), [{ a: 1 }])
  // One that changes what happens to data would be refused.
  const reverse = 'PRAGMA reverse_unordered_selects = ON'
  await db.query(reverse)
  await isGone()
  await db.exec(reverse)
  await isGone()
  for await (const row of db.stream(reverse)) t.fail(`a row: ${JSON.stringify(row)}`)
  await isGone()
  await using statement = await db.prepare(reverse) // which sets it already
  await isGone()
  await statement.exec()
  await isGone()
  await db.batch(['PRAGMA query_only = 1', 'SELECT 1'])
  await db.exec('INSERT INTO parent VALUES (1)')
  await db.transaction((tx) => tx.exec('PRAGMA query_only = 1'))
  await db.exec('INSERT INTO parent VALUES (2)')
  await db.exec(`${reverse}; CREATE TABLE seen AS ${first}`)
  t.like(await db.query('SELECT a FROM seen'), [{ a: 2 }], 'for its own call it counts')
})

test.serial("an error's stack leads to the line that asked, whatever was called", async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  const text = 'SELECT * FROM missing'
  const calls: Record<string, () => Promise<unknown>> = {
    async query() {
      return await db.query(text)
    },
    async exec() {
      return await db.exec('DELETE FROM missing')
    },
    async template() {
      return await db.sql`SELECT * FROM missing`
    },
    async batch() {
      return await db.batch([text])
    },
    async prepared() {
      return await db.prepare(text)
    },
    async stream() {
      for await (const row of db.stream(text)) t.fail(JSON.stringify(row))
    },
    async transaction() {
      await db.transaction(async function inner(tx) {
        return await tx.query(text)
      })
    },
    async committing() {
      await db.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (p REFERENCES parent)')
      await db.transaction(async (tx) => {
        await tx.exec('PRAGMA defer_foreign_keys = ON')
        await tx.exec('INSERT INTO child VALUES (7)')
      })
    },
  }
  for (const [name, call] of Object.entries(calls)) {
    const { stack } = await t.throwsAsync(call)
    t.regex(stack!, name === 'transaction' ? /at async inner / : new RegExp(`at async \\S*${name} `), name)
  }
})

test.serial('options that cannot be are refused in a sentence, by whatever takes them', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  await using db = await connect({ addresses: cluster.addresses, database: 'app' })
  const wrong = (options: object): object => options
  for (const [options, message] of [
    [{ timeoutMs: '5' }, 'option timeoutMs is "5"; it must be a number of ms from 0 on'],
    [{ timeoutMs: -1 }, 'option timeoutMs is -1; it must be a number of ms from 0 on'],
    [{ timeoutMs: NaN }, 'option timeoutMs is NaN; it must be a number of ms from 0 on'],
    [{ signal: 5 }, 'option signal must be an AbortSignal'],
    [{ rowMode: 'list' }, 'option rowMode is list; it must be object or array'],
    [{ integers: 'text' }, 'option integers is text; it must be number or bigint'],
  ] as const) {
    await t.throwsAsync(db.query('SELECT 1', [], wrong(options)), { code: 'BAD_OPTION', message })
    await t.throwsAsync(db.batch(['SELECT 1'], wrong(options)), { code: 'BAD_OPTION', message })
    await t.throwsAsync(db.stream('SELECT 1', [], wrong(options)).next(), { code: 'BAD_OPTION', message })
  }
  await t.throwsAsync(
    db.transaction(() => Promise.resolve(), wrong({ signal: 5 })),
    { code: 'BAD_OPTION' },
  )
  await t.throwsAsync(db.assign(1n, 'king' as never), { code: 'BAD_PARAMETER', message: /role king is none of voter/ })
  await t.throwsAsync(db.add({ id: 2n } as never), { code: 'BAD_PARAMETER', message: /must be host:port/ })
  await t.throwsAsync(db.describe({ address: 5 as never }), { code: 'BAD_PARAMETER', message: /must be host:port/ })
  t.deepEqual([...(await db.query('SELECT 1 AS one'))], [{ one: 1 }])
})
