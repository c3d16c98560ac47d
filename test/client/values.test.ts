/** Values on their way to one of our nodes and back. */
import test, { type ExecutionContext } from 'ava'
import { copyOf } from '../../lib/client/own-values.js'
import { Duplex } from 'node:stream'
import { mock } from 'node:test'
import { runInNewContext } from 'node:vm'
import type { Calls } from '../../lib/client/calls.js'
import { lentBytesMin } from '../../lib/codec/bytes.js'
import type { SqlValue } from '../../lib/codec/tuple.js'
import type { DqliteError } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import { clientOf, startNodes } from '../support/nodes.js'

async function keepsValues(t: ExecutionContext, blobBytes: number): Promise<void> {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE t (n, bytes, at DATETIME)')
  const sql = 'INSERT INTO t VALUES (?, ?, ?)'
  await using statement = await db.prepare(sql)
  await using returning = await db.prepare(`${sql} RETURNING n`)
  const check = async (calls: Calls, way: (values: SqlValue[]) => Promise<unknown>): Promise<void> => {
    const [bytes, at] = [Buffer.alloc(blobBytes, 1), new Date(1000)]
    const values = [1, bytes, at]
    const call = way(values)
    values[0] = bytes[0] = at.setTime(2)
    await call
    const rows = await calls.query('DELETE FROM t RETURNING n, hex(bytes), unixepoch(at)', [], { rowMode: 'array' })
    t.deepEqual([...rows], [[1, '01'.repeat(blobBytes), 1]], String(way))
  }
  const first = async (rows: AsyncIterable<unknown>): Promise<unknown> => {
    for await (const row of rows) return row
    return undefined
  }
  await check(db, (values) => db.exec(sql, values))
  await check(db, (values) => db.exec(sql, values, { key: 'one' }))
  await check(db, (values) => db.query(returning.sql, values))
  await check(db, (values) => first(db.stream(returning.sql, values)))
  await check(db, (values) => db.batch([[sql, values]]))
  await check(db, (values) => statement.exec(values))
  await check(db, (values) => returning.query(values))
  await check(db, (values) => first(returning.stream(values)))
  await db.transaction((tx) => check(tx, (values) => tx.exec(sql, values)))
}

test('a call writes the values that it was given, whatever becomes of them while it waits', keepsValues, 1)
test('also those that are too large to be copied into its request', keepsValues, lentBytesMin + 1)

test.serial(
  'a large value goes to a socket as the call has copied it, and to a tunnel within a copy of its request',
  async (t) => {
    const nodes = await startNodes(t, 1)
    const blob = Buffer.alloc(lentBytesMin + 1, 1)
    const written: Uint8Array[] = []
    const watched = async (address: string): Promise<Duplex> => {
      const socket = await dial(address, { timeoutMs: 30_000 })
      const write = socket.write.bind(socket) as (chunk: Uint8Array, ...more: unknown[]) => boolean
      socket.write = (chunk: Uint8Array, ...more: unknown[]) => written.push(chunk) > 0 && write(chunk, ...more)
      return socket
    }
    const tunnel = async (address: string): Promise<Duplex> => {
      const socket = await watched(address)
      const own = new Duplex({ read: () => undefined, write: (chunk, _, done) => socket.write(chunk as Buffer, done) })
      socket.on('data', (chunk) => own.push(chunk))
      return own.on('close', () => socket.destroy())
    }
    const from = mock.method(Buffer, 'from')
    t.teardown(() => from.mock.restore())
    const sendsOwnCopy = async (call: () => Promise<unknown>): Promise<boolean> => {
      from.mock.resetCalls()
      await call()
      const copy = from.mock.calls.find(({ arguments: [value] }) => value === blob)!.result as Buffer
      return written.includes(copy)
    }
    const [near, far] = [clientOf(t, nodes, { dial: watched }), clientOf(t, nodes, { dial: tunnel })]
    t.true(await sendsOwnCopy(() => near.query('SELECT length(?), ?', [blob, 1])))
    t.true(await sendsOwnCopy(() => near.batch([['SELECT length(?)', [blob]], 'SELECT 1'])))
    t.false(await sendsOwnCopy(() => far.query('SELECT length(?), ?', [blob, 1])))
  },
)

test('a Date and bytes of another realm are values, too: under Jest those that Node itself makes', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE t (bytes, at)')
  for (const options of [{}, { key: 'one' }]) {
    const [bytes, at] = runInNewContext('[Uint8Array.of(1), new Date(1000)]') as [Uint8Array, Date]
    const call = db.exec('INSERT INTO t VALUES (?, ?)', [bytes, at], options)
    bytes[0] = at.setTime(2)
    await call
    const rows = await db.query('DELETE FROM t RETURNING bytes, unixepoch(at)', [], { rowMode: 'array' })
    t.deepEqual([...rows], [[Buffer.from([1]), 1]])
  }
})

test('a write before a space that is none to SQLite is not said to have failed', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE t (a)')
  const error = await t.throwsAsync<DqliteError>(db.exec('INSERT INTO t VALUES (1);\u00a0'))
  t.deepEqual([(await db.query('SELECT a FROM t')).length, error.outcome], [1, 'unknown'])
})

test.serial('a write with a key copies its values once, and is known by them when it comes again', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE t (bytes)')
  const from = mock.method(Buffer, 'from')
  t.teardown(() => from.mock.restore())
  const blobBytes = 4321
  for (const time of ['first', 'again']) {
    from.mock.resetCalls()
    const bytes = Buffer.alloc(blobBytes)
    const call = db.exec('INSERT INTO t VALUES (?)', [bytes], { key: 'one' })
    bytes.fill(1)
    t.is((await call).lastInsertRowid, 1)
    const copies = from.mock.calls.filter(
      ({ arguments: [value] }) => Buffer.isBuffer(value) && value.length === blobBytes,
    )
    t.is(copies.length, 1, time)
  }
})

test('a buffer that was transferred is not taken for an empty one', (t) => {
  const bytes = new Uint8Array(8)
  structuredClone(bytes, { transfer: [bytes.buffer] })
  t.throws(() => copyOf([bytes]), { code: 'BAD_PARAMETER' })
  t.deepEqual(copyOf([new Uint8Array()]), [Buffer.alloc(0)])
})

test('$2 before $1 is refused: it would get the first value', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE account (id, balance); INSERT INTO account VALUES (1, 0), (3, 0)')
  const write = 'UPDATE account SET balance = $2 WHERE id = $1'
  const refusal = { code: 'BAD_PARAMETER', message: /^[$:]2 of (the )?statement (1 )?would get value 1: .* \?1, \?2$/ }
  for (const call of [
    () => db.exec(write, [1, 3]),
    () => db.exec(write, [1, 3], { key: 'one' }),
    () => db.batch([[write, [1, 3]]]),
    () => db.prepare(write),
    () => db.transaction((tx) => tx.exec(write, [1, 3])),
    () => db.query('SELECT :2, :1', [1, 3]),
  ])
    await t.throwsAsync(call, refusal)
  await t.throwsAsync(db.query('SELECT ?, $1', [1, 3]), { message: /^\$1 .* value 2/ })
  await t.throwsAsync(db.exec('DELETE FROM account WHERE id < $1::int', ['2']), { message: /^\$1::int .* CAST/ })
  const one = 'UPDATE account SET balance = $1 WHERE id = 0'
  await t.throwsAsync(db.exec(`${one}; ${one}`, [5]), { message: /has 2 parameters, 1 were given/ })
  await t.throwsAsync(db.exec(`${one}; ${write}`, [5, 1, 3]), { message: /^\$1 .* value 3/ })
  await db.exec(`${one}; ${one}; ${one.replace('$1', '$3')}`, [5, 6, 7])
  t.deepEqual([...(await db.query('SELECT :0 AS a, :1 AS b', [1, 3]))], [{ a: 1, b: 3 }])
  await t.throwsAsync(db.query('SELECT :0, :2, :1', [1, 2, 3]), { message: /^:2 .* value 2/ })
  const rows = await db.query("SELECT $1, '$3', $2 /* $4 */, $1, $3rd, ?2, sum(balance) FROM account", [7, 8, 9], {
    rowMode: 'array',
  })
  t.deepEqual([...rows], [[7, '$3', 8, 7, 9, 8, 0]])
})

test('a transaction that returns templates which have not run is rolled back', async (t) => {
  const db = clientOf(t, await startNodes(t, 1))
  await db.exec('CREATE TABLE t (n)')
  const inserts = (calls: Calls) => [1, 2].map((n) => calls.sql`INSERT INTO t VALUES (${n})`)
  const forgetful = db.transaction(async (tx) => {
    await tx.exec('INSERT INTO t VALUES (0)')
    return inserts(tx)
  })
  await t.throwsAsync(forgetful, { code: 'BAD_PARAMETER', message: /have not run/ })
  await db.transaction(async (tx) => {
    const done = inserts(tx)
    await Promise.all(done)
    return [...done, ...inserts(db)]
  })
  t.deepEqual([...(await db.query('SELECT n FROM t'))], [{ n: 1 }, { n: 2 }])
})
