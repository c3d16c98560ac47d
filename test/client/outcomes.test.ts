/** Did it happen, is it sent again, and what is left on its session: the rare ways of a call, against a fake server. */
import { getEventListeners } from 'node:events'
import net from 'node:net'
import { Duplex } from 'node:stream'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { Client } from '../../lib/client/client.js'
import type { Transaction } from '../../lib/client/transaction.js'
import { encodeResponse, messageHeader, responseCodes } from '../../lib/codec/client-protocol.js'
import { DqliteError } from '../../lib/errors.js'
import { clientOf, failure, fakeServer } from '../support/client-setup.js'
import { rowsMessage, type FakeConnection, type FakeServer } from '../support/fake-server.js'

type Answer = (connection: FakeConnection) => 'answered' | undefined

const lost: Answer = (connection) => connection.close()
const silent: Answer = () => 'answered'
const refused =
  (wire: number, message = 'refused'): Answer =>
  (connection) =>
    connection.fail(wire, message)
const busy = refused(5)
const diskFull = refused(13)

/** Requests whose line in the log has this text get these answers in turn, and then the usual one. */
function answering(t: ExecutionContext, answers: Record<string, Answer[]>): Promise<FakeServer> {
  return fakeServer(t, ({ type }, connection, sql) => {
    const [, left] = Object.entries(answers).find(([text]) => `${type} ${sql}`.includes(text)) ?? []
    return left?.shift()?.(connection)
  })
}

async function told(t: ExecutionContext, call: Promise<unknown>): Promise<string> {
  const { code, outcome } = await failure(t, call)
  return `${code} ${outcome}`
}

const sqlOf = (server: FakeServer): string[] =>
  server.log.filter((line) => line.includes('Sql ')).map((line) => line.replace(/^\w+ /, ''))

const closed = ({ socket }: FakeConnection): Promise<unknown> =>
  socket.closed ? Promise.resolve() : new Promise((resolve) => socket.once('close', resolve))

/** An answer that aborts the call instead. */
function aborting(): { signal: AbortSignal; abort: () => 'answered' } {
  const controller = new AbortController()
  return { signal: controller.signal, abort: () => (controller.abort(), 'answered') }
}

// ---------------------------------------------------------------------------------------------------- single calls

for (const [what, type, call] of [
  ['batch', 'batch', (db: Client) => db.batch(['UPDATE'], { idempotent: true })],
  ['writing query', 'querySql', (db: Client) => db.query('UPDATE RETURNING', [], { idempotent: true })],
] as const)
  test(`a ${what} that was lost with a leader of ours stays in doubt when it fails with one of C dqlite`, async (t) => {
    const replaced: Answer = (connection) => {
      server.isOurs = false
      return connection.close()
    }
    const server = await answering(t, { [type]: [replaced], BEGIN: [diskFull, diskFull] })
    server.isOurs = true
    const db = clientOf(t, [server])
    t.is(await told(t, call(db)), 'DATABASE_FULL unknown')
    t.is(await told(t, call(db)), 'DATABASE_FULL none')
  })

test('a writing query that was lost stays in doubt when the client closes, and it fails with C dqlite', async (t) => {
  const replaced: Answer = (connection) => {
    server.isOurs = false
    void db.close()
    return connection.close()
  }
  const server = await answering(t, { querySql: [replaced], BEGIN: [diskFull] })
  server.isOurs = true
  const db = clientOf(t, [server])
  t.is(await told(t, db.query('UPDATE RETURNING', [], { idempotent: true })), 'DATABASE_FULL unknown')
})

test('a write with a key stays in doubt when the table of keys is made behind a try that may still arrive', async (t) => {
  const missing = refused(1, 'no such table: dqlite_keys')
  for (const [batch, outcome] of [
    [[lost, missing, diskFull], 'unknown'],
    [[missing, lost, diskFull], 'unknown'],
    [[missing, diskFull], 'none'],
  ] as const) {
    const server = await answering(t, { batch: [...batch] })
    server.isOurs = true
    t.is(await told(t, clientOf(t, [server]).exec('INSERT', [], { key: 'a' })), `DATABASE_FULL ${outcome}`)
    t.is(server.asked('batch'), batch.length)
  }
})

test('a write whose key is known does not say that nothing has happened when its result cannot be read', async (t) => {
  const server = await answering(t, { batch: [refused(1555, 'UNIQUE constraint failed: dqlite_keys.key'), diskFull] })
  server.isOurs = true
  t.is(await told(t, clientOf(t, [server]).exec('INSERT', [], { key: 'a' })), 'DATABASE_FULL unknown')
})

test('a call whose signal was aborted before is not sent, also where a session is ready', async (t) => {
  const server = await fakeServer(t)
  const db = await clientOf(t, [server]).connect()
  const signal = AbortSignal.abort()
  t.is(await told(t, db.exec('INSERT', [], { signal })), 'ABORTED none')
  await db.transaction(async (tx) => t.is(await told(t, tx.exec('INSERT', [], { signal })), 'ABORTED none'))
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'COMMIT'])
})

test('what fails while its database is opened has not happened, and leaves neither its place nor its connection', async (t) => {
  const { signal, abort } = aborting()
  const server = await answering(t, { open: [refused(14), abort] })
  const db = clientOf(t, [server], { sessionsMax: 1 })
  t.is(await told(t, db.exec('INSERT')), 'CANNOT_OPEN none')
  await closed(server.connections[0]!)
  t.is(await told(t, db.exec('INSERT', [], { signal })), 'ABORTED none')
  await db.exec('INSERT')
  t.is(server.asked('INSERT'), 1)
})

test('what is lost while it is only prepared, or begun, is sent again', async (t) => {
  const server = await answering(t, {
    prepare: [lost, () => undefined, lost],
    'execSql OTHER': [lost],
    BEGIN: [lost],
  })
  const db = clientOf(t, [server])
  const statement = await db.prepare('INSERT')
  await failure(t, db.exec('OTHER')) // the session that knows the statement is gone
  await statement.exec([1])
  await db.transaction(async () => undefined)
  t.deepEqual([server.asked('prepare'), server.log.filter((line) => line === 'exec').length], [4, 1])
})

test('several statements are not sent again for BUSY, nor when only the ROLLBACK behind them is refused', async (t) => {
  const server = await answering(t, { UPDATE: [busy], ROLLBACK: [refused(10250, 'not leader')] })
  server.isOurs = true
  const db = clientOf(t, [server], { retryBusy: true })
  t.is(await told(t, db.exec('INSERT; UPDATE')), 'BUSY unknown')
  t.is(await told(t, db.exec('INSERT; BEGIN')), 'NOT_LEADER unknown')
  t.is(server.asked('INSERT'), 2)
})

test("a write may be committed though its leader's disk has failed: the others may have it", async (t) => {
  for (const [wire, code] of [
    [10, 'IO_ERROR'],
    [778, 'SQLITE'], // SQLITE_IOERR_WRITE
  ] as const) {
    const failed = refused(wire)
    const db = clientOf(t, [await answering(t, { INSERT: [failed, failed], SELECT: [failed], COMMIT: [failed] })])
    t.is(await told(t, db.exec('INSERT')), `${code} unknown`)
    t.is(await told(t, db.query('SELECT 1')), `${code} none`)
    const insert = (): Promise<unknown> => db.transaction((tx) => tx.exec('INSERT'))
    t.is(await told(t, insert()), `${code} none`, 'before its COMMIT')
    t.is(await told(t, insert()), `${code} unknown`)
  }
})

test('a batch that runs out of memory is not taken for one that was sent to no leader', async (t) => {
  const server = await answering(t, { batch: [refused(7, 'statement 1 of 1: out of memory'), diskFull] })
  server.isOurs = true
  t.is(await told(t, clientOf(t, [server]).batch(['INSERT'])), 'SQLITE none')
})

test('OR FAIL keeps no rows in a batch, nor after another error than a constraint', async (t) => {
  const server = await answering(t, { batch: [refused(2067)], execSql: [diskFull] })
  server.isOurs = true
  const db = clientOf(t, [server])
  t.is(await told(t, db.batch(['INSERT OR FAIL'])), 'SQLITE_CONSTRAINT_UNIQUE none')
  t.is(await told(t, db.exec('INSERT OR FAIL')), 'DATABASE_FULL none')
})

test('a transfer that has timed out may still happen; one that was refused does not', async (t) => {
  const transfer = [refused(1, 'leadership transfer failed'), refused(1, 'server ID is not valid')]
  const db = clientOf(t, [await answering(t, { transfer })])
  t.is(await told(t, db.transfer(2)), 'SQLITE_ERROR unknown')
  t.is(await told(t, db.transfer(2)), 'SQLITE_ERROR none')
})

test('a batch that goes one by one runs again after a lost COMMIT only if it may, and heeds its signal', async (t) => {
  const { signal, abort } = aborting()
  const server = await answering(t, { COMMIT: [lost, lost], BEGIN: [abort] })
  const db = clientOf(t, [server])
  t.is(await told(t, db.batch(['INSERT'], { signal })), 'ABORTED none')
  t.is(await told(t, db.batch(['INSERT'])), 'CONNECTION_LOST unknown')
  await db.batch(['UPDATE'], { idempotent: true })
  t.deepEqual([server.asked('INSERT'), server.asked('UPDATE')], [1, 2])
})

test('the rowid of a write is a bigint where a number would lie, and where bigints are wanted', async (t) => {
  const large: Answer = (connection) => connection.send(encodeResponse.result(2n ** 53n + 1n, 1))
  const server = await answering(t, { INSERT: [large] })
  t.is((await clientOf(t, [server]).exec('INSERT')).lastInsertRowid, 2n ** 53n + 1n)
  t.is((await clientOf(t, [server], { integers: 'bigint' }).exec('INSERT')).lastInsertRowid, 1n)
})

test('a removal is tried again when only the question before it is lost', async (t) => {
  const server = await fakeServer(t)
  const db = await clientOf(t, [server]).connect()
  let questions = 0
  server.script = (request, connection) =>
    request.type === 'cluster' && questions++ === 0 ? lost(connection) : undefined
  await db.remove(2)
  t.true(questions > 1)
  t.is(server.asked('remove'), 1)
})

test('a change of the cluster whose answer is lost has an unknown outcome; only a weight is sent again', async (t) => {
  const server = await answering(t, { remove: [lost], weight: [lost, lost], describe: [lost] })
  const db = clientOf(t, [server])
  const { address } = server
  t.is(await told(t, db.remove(2)), 'CONNECTION_LOST unknown')
  t.is(await told(t, db.weight(1, { address })), 'CONNECTION_LOST unknown')
  t.is(await told(t, db.describe({ address })), 'CONNECTION_LOST none')
  await db.weight(1)
  t.deepEqual([server.asked('remove'), server.asked('weight')], [1, 3])
})

test('a member that was added and did not get its role is not said to be nothing', async (t) => {
  for (const answer of [diskFull, (connection) => connection.close()] satisfies Answer[]) {
    const server = await answering(t, {
      add: [(connection) => connection.send(encodeResponse.empty())],
      assign: [answer],
    })
    const error = await failure(t, clientOf(t, [server]).add({ id: 2, address: '127.0.0.1:1' }))
    t.is(error.outcome, 'unknown')
    t.regex(error.message, /has been added as a spare/)
  }
})

test('a member that names another leader on an old session is not taken at its word', async (t) => {
  const [first, second] = [await fakeServer(t), await fakeServer(t)]
  const db = await clientOf(t, [first]).connect()
  first.leader = second.address
  t.is((await db.leader()).address, second.address)
  t.true(second.asked('leader') > 0)
})

// ---------------------------------------------------------------------------------------------------- transactions

test('a transaction whose connection has ended before its COMMIT was sent runs again', async (t) => {
  const server = await fakeServer(t)
  let socket: net.Socket
  const db = clientOf(t, [server], {
    dial: async (address) => (socket = net.connect({ port: Number(address.split(':')[1]), host: '127.0.0.1' })),
  })
  let runs = 0
  await db.transaction(async () => {
    if (++runs === 1) await new Promise((resolve) => socket.destroy(new Error('reset')).once('close', resolve))
  })
  t.deepEqual([runs, server.asked('COMMIT')], [2, 1])
})

test('a COMMIT that finds its transaction gone with a lost leadership runs it again', async (t) => {
  const server = await answering(t, { COMMIT: [refused(12, 'no database opened')] })
  await clientOf(t, [server]).transaction((tx) => tx.exec('INSERT'))
  t.is(server.asked('INSERT'), 2)
})

test("a callback does not run again for another call's error", async (t) => {
  const server = await fakeServer(t)
  const callback = () => Promise.reject(new DqliteError('BUSY', 'of another database'))
  t.is((await failure(t, clientOf(t, [server]).transaction(callback))).code, 'BUSY')
  t.is(server.asked('BEGIN'), 1)
})

test('an aborted transaction has not happened', async (t) => {
  const db = clientOf(t, [await fakeServer(t)])
  const { signal, abort } = aborting()
  const callback = (tx: Transaction): Promise<unknown> => tx.exec('INSERT').then(() => new Promise(abort))
  t.is(await told(t, db.transaction(callback, { signal })), 'ABORTED none')
})

const stop = (): Promise<never> => Promise.reject(new DqliteError('BAD_OPTION', 'the callback gives up'))
const ignore = (): undefined => undefined

const unfinished: [string, () => Record<string, Answer[]>, (tx: Transaction) => Promise<unknown>, string][] = [
  ['its ROLLBACK is refused', () => ({ ROLLBACK: [refused(10250)] }), stop, 'BAD_OPTION'],
  [
    'its callback throws while a call runs',
    () => ({ INSERT: [silent] }),
    async (tx) => {
      const first = tx.exec('UPDATE')
      tx.exec('INSERT').catch(ignore)
      await first
      await new Promise(setImmediate)
      await stop()
    },
    'BAD_OPTION',
  ],
  ['a stream of it is left open', () => ({}), (tx) => tx.stream('SELECT 1').next(), 'SQLITE_ERROR'],
  [
    'a nested one is left open',
    () => ({}),
    (tx) => new Promise((inside) => void tx.transaction(() => new Promise(() => inside(undefined)))),
    'SQLITE_ERROR',
  ],
  [
    'a nested one cannot be undone',
    () => ({ 'ROLLBACK TO': [diskFull] }),
    (tx) => tx.transaction(stop).catch(ignore),
    'SQLITE_ERROR',
  ],
  [
    'a call that nobody awaits finds it rolled back',
    () => ({ INSERT: [(connection) => ((connection.inTransaction = false), connection.fail(19, 'OR ROLLBACK'))] }),
    async (tx) => {
      await tx.exec('INSERT').catch(ignore)
      tx.exec('UPDATE').catch(ignore)
    },
    'SQLITE_ERROR',
  ],
  [
    'it cannot be told whether a failed statement has rolled it back',
    () => ({ INSERT: [refused(19)], BEGIN: [ignore, diskFull] }),
    (tx) => tx.exec('INSERT').catch(() => tx.exec('UPDATE')),
    'DATABASE_FULL',
  ],
]
for (const [what, answers, callback, code] of unfinished)
  test(`a transaction is neither committed nor left to the next call when ${what}`, async (t) => {
    const server = await answering(t, answers())
    const db = clientOf(t, [server], { sessionsMax: 1 })
    t.is(await told(t, db.transaction(callback)), `${code} none`)
    await db.exec('NEXT')
    t.deepEqual([server.asked('COMMIT'), server.connections.at(-1)!.inTransaction], [0, false])
  })

test('a call that comes after its transaction, or after a nested one, was ended is not sent', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  let kept!: Transaction
  let late!: Promise<string>
  server.script = (_request, _connection, sql) => {
    if (sql.startsWith('RELEASE')) late = told(t, kept.exec('INSERT'))
    return undefined
  }
  const callback = async (tx: Transaction): Promise<void> => {
    await tx.transaction(async (inner) => (kept = inner))
    kept = tx
    await stop()
  }
  await failure(t, db.transaction(callback))
  t.deepEqual([await late, await told(t, kept.exec('INSERT'))], ['CLOSED none', 'CLOSED none'])
  t.is(server.asked('INSERT'), 0)
})

test('a call of a transaction that gives up its wait lets the next one have its turn, and no sooner', async (t) => {
  const { signal, abort } = aborting()
  const server = await answering(t, { FIRST: [() => void abort()] })
  await clientOf(t, [server]).transaction(async (tx) => {
    const calls = [tx.exec('FIRST'), told(t, tx.exec('SECOND', [], { signal })), tx.exec('THIRD')]
    t.is((await Promise.all(calls))[1], 'ABORTED none')
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'FIRST', 'THIRD', 'COMMIT'])
})

test('a call that is aborted on its way ends its transaction, of which nothing has happened', async (t) => {
  const { signal, abort } = aborting()
  const server = await answering(t, { INSERT: [abort] })
  const callback = (tx: Transaction): Promise<unknown> => tx.exec('INSERT', [], { signal }).catch(ignore)
  t.is(await told(t, clientOf(t, [server]).transaction(callback)), 'ABORTED none')
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'INSERT'])
})

test('the callback of a transaction with a key does not run when the key is known, or cannot be looked for', async (t) => {
  const known: Answer = (connection) => connection.send(rowsMessage(['write', 'value'], [['transaction', null]]))
  const db = clientOf(t, [await answering(t, { querySql: [refused(10), known] })])
  const call = (): Promise<unknown> => db.transaction(async () => t.fail('it must not run'), { key: 'a' })
  t.is(await told(t, call()), 'IO_ERROR none')
  t.is(await call(), undefined)
})

// ---------------------------------------------------------------------------------------------------- sessions

test('transactions leave a session for the calls beside them, and writes leave one for reads', async (t) => {
  const server = await answering(t, { WAITS: [silent, silent, silent] })
  const db = clientOf(t, [server], { sessionsMax: 3 })
  const three = <T>(act: () => Promise<T>): Promise<T[]> => Promise.all([act(), act(), act()])
  await three(() => db.transaction(() => db.exec('INSERT')))
  const { signal, abort } = aborting()
  const writes = three(() => told(t, db.exec('WAITS', [], { signal })))
  await db.query('SELECT 1')
  abort()
  t.is((await writes)[2], 'ABORTED none')
})

test('no later call finds what a batch has set on its session, nor a transaction that a stream would begin', async (t) => {
  const server = await answering(t, { batch: [(connection) => connection.send(encodeResponse.result(0n, 0))] })
  server.isOurs = true
  const db = clientOf(t, [server])
  await db.batch(['CREATE TEMP TABLE k (v); DELETE FROM k'])
  await closed(server.connections[0]!)
  t.throws(() => db.stream('BEGIN'), { message: /use transaction/ })
})

test('a statement is finalised once: the server may give its id to the next one', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await (await db.prepare('INSERT')).close()
  for (const sql of ['FIRST', 'SECOND']) await db.exec(sql)
  t.is(server.asked('finalize'), 1)
})

test('a statement that is closed while its call waits is not left on the session that prepares it then', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const statement = await db.prepare('INSERT')
  await Promise.all([statement.exec([1]), statement.close()])
  await db.exec('NEXT')
  t.is(server.asked('finalize'), server.asked('prepare'))
  t.deepEqual(server.log.slice(-3), ['exec', 'finalize', 'execSql NEXT'])
})

test('calls that have ended, in whichever way, listen to their signal no more', async (t) => {
  const server = await answering(t, { FAILS: [diskFull, diskFull], dqlite_keys: [diskFull] })
  const db = clientOf(t, [server])
  const options = { signal: new AbortController().signal }
  for (const call of [
    (calls: Client | Transaction) => calls.exec('INSERT', [], options),
    (calls: Client | Transaction) => failure(t, calls.exec('FAILS', [], options)),
    async (calls: Client | Transaction) => {
      for await (const row of calls.stream('SELECT 1', [], options)) {
        t.truthy(row)
        t.is(getEventListeners(options.signal, 'abort').length, 1, 'Node warns of eleven')
      }
    },
  ]) {
    await call(db)
    await db.transaction<unknown>(call, options)
  }
  await failure(t, db.transaction(stop, { ...options, key: 'a' }))
  await db.describe({ ...options, address: server.address })
  await closed(server.connections.at(-1)!)
  t.deepEqual(getEventListeners(options.signal, 'abort'), [])
})

test('a database that is too large for a dump is no fault of the server', async (t) => {
  const server = await answering(t, {
    dump: [(connection) => connection.send(messageHeader(responseCodes.files, 5 * 2 ** 30))],
  })
  await t.throwsAsync(clientOf(t, [server]).dump('app'), { code: 'TOO_BIG', message: /less than 4 GiB: use \.dump/ })
})

/** Its connection ends just before the second call, which is more than a socket takes at once. */
async function brokenOff(t: ExecutionContext, call: (db: Client, large: string) => Promise<unknown>) {
  let connection!: FakeConnection
  const server = await fakeServer(t, (_request, each) => void (connection = each))
  const db = clientOf(t, [server], { timeoutMs: 60_000 })
  await db.exec('FIRST')
  connection.close()
  await call(db, 'x'.repeat(12e6))
  return server
}

test('a request of which the system has not taken the end is sent again', async (t) => {
  const server = await brokenOff(t, (db, large) => db.exec('INSERT ?', [large]))
  t.is(server.asked('INSERT'), 1)
})

test('also one that is written in several pieces', async (t) => {
  const server = await brokenOff(t, (db, large) =>
    db.exec('INSERT ?, ?, ?', [Buffer.alloc(1e6), Buffer.from(large), 1]),
  )
  t.is(server.asked('INSERT'), 1)
})

test('not one with another behind it, as that may be all that is missing', async (t) => {
  const call = brokenOff(t, (db, large) => db.exec(`BEGIN; INSERT '${large}'; COMMIT`))
  t.is(await told(t, call), 'CONNECTION_LOST unknown')
})

test('nor one for which a tunnel says EPIPE: it may have delivered it', async (t) => {
  let tunnel!: Duplex
  const broken = Object.assign(new Error('write EPIPE'), { syscall: 'write', code: 'EPIPE' })
  const server = await answering(t, { INSERT: [() => void tunnel.destroy(broken)] })
  const dial = (address: string): Promise<Duplex> => {
    const socket = net.connect(Number(address.split(':')[1]), '127.0.0.1').on('data', (chunk) => own.push(chunk))
    const own = (tunnel = new Duplex({
      read: () => undefined,
      write: (chunk, _, done) => socket.write(chunk as Buffer, done),
    }))
    return Promise.resolve(own.on('close', () => socket.destroy()))
  }
  t.is(await told(t, clientOf(t, [server], { dial }).exec('INSERT')), 'CONNECTION_LOST unknown')
  t.is(server.asked('INSERT'), 1)
})

test('a write in a stream that was left long before its signal still says that it may have happened', async (t) => {
  const [hasRead, hasWrite] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const noting =
    ({ resolve }: PromiseWithResolvers<void>): Answer =>
    () => {
      resolve()
      return 'answered'
    }
  const server = await answering(t, { INSERT: [noting(hasWrite)], SELECT: [noting(hasRead)] })
  server.isOurs = true
  const db = clientOf(t, [server], { timeoutMs: 60_000, probeTimeoutMs: 60_000 })
  const abort = new AbortController()
  const write = db.stream('INSERT INTO t VALUES (1) RETURNING a', [], { signal: abort.signal })
  const read = db.stream('SELECT 1')
  const [failed, given] = [failure(t, write.next()), read.next()]
  await Promise.all([hasRead.promise, hasWrite.promise])
  const left = write.return()
  await read.return() // it is given up when the write would have been
  t.true((await given).done)
  abort.abort()
  t.like(await failed, { code: 'ABORTED', outcome: 'unknown' })
  await left
})
