import { Readable } from 'node:stream'
import { mock } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import test from 'ava'
import type { Transaction } from '../../lib/client/transaction.js'
import type { DqliteError } from '../../lib/errors.js'
import { clientOf, failure, fakeServer, twoServers } from '../support/client-setup.js'
import { rowsMessage, type FakeConnection, type FakeServer } from '../support/fake-server.js'
import { fewAtOnce } from '../support/few-at-once.js'

fewAtOnce()

const sqlOf = (server: FakeServer): string[] =>
  server.log.filter((line) => /^(execSql|querySql)/.test(line)).map((line) => line.replace(/^\w+ /, ''))

/** Fails the first `times` requests with this SQL. */
function failing(
  server: FakeServer,
  sql: string,
  times: number,
  act: (connection: FakeConnection) => 'answered',
): void {
  server.script = (_request, connection, text) => (text === sql && times-- > 0 ? act(connection) : undefined)
}

const busySnapshot = (connection: FakeConnection): 'answered' => connection.fail(517, 'database is locked')

test('a transaction is BEGIN IMMEDIATE, its calls, COMMIT, on one session', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const result = await db.transaction(async (tx) => {
    await tx.exec('INSERT')
    const [row] = await tx.query<{ n: number }>('SELECT 1')
    for await (const { n } of tx.stream<{ n: number }>('SELECT 2')) t.is(n, 1)
    return row!.n
  })
  t.is(result, 1)
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'INSERT', 'SELECT 1', 'SELECT 2', 'COMMIT'])
  t.is(server.connections.length, 1)
  await db.transaction(async () => undefined, { mode: 'deferred' })
  t.is(server.asked('BEGIN DEFERRED'), 1)
  t.is(
    (
      await failure(
        t,
        db.transaction(async () => undefined, { mode: 'wal' as 'deferred' }),
      )
    ).code,
    'BAD_OPTION',
  )
})

test('an error of the callback rolls back and is thrown as it is', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server], { sessionsMax: 1 })
  const error = new Error('no money')
  const thrown = await t.throwsAsync(
    db.transaction(async (tx) => {
      await tx.exec('INSERT')
      throw error
    }),
  )
  t.is(thrown, error)
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'INSERT', 'ROLLBACK'])
  await db.exec('NEXT')
  t.is(server.connections.length, 1)
})

test('a transaction cannot be used after its end', async (t) => {
  const db = clientOf(t, [await fakeServer(t)])
  let kept: Transaction | undefined
  await db.transaction(async (tx) => {
    kept = tx
  })
  t.is((await failure(t, kept!.exec('INSERT'))).code, 'CLOSED')
})

test('the callback runs again when nothing was committed', async (t) => {
  const acts: ((connection: FakeConnection) => 'answered')[] = [
    busySnapshot,
    (connection) => connection.fail(5, 'database is locked'),
    (connection) => connection.fail(10250, 'not leader'),
    (connection) => connection.fail(10506, 'leadership lost'),
    (connection) => connection.fail(12, 'no database opened'),
    (connection) => connection.close(),
  ]
  for (const act of acts) {
    const server = await fakeServer(t)
    failing(server, 'INSERT', 2, act)
    let runs = 0
    await clientOf(t, [server]).transaction(async (tx) => {
      runs++
      await tx.exec('INSERT')
    })
    t.is(runs, 3)
    t.is(server.asked('COMMIT'), 1)
  }
})

for (const options of [{}, { timeoutMs: 600_000 }])
  test.serial(
    `a callback runs again that has taken longer than a call may, with ${JSON.stringify(options)}`,
    async (t) => {
      const server = await fakeServer(t)
      failing(server, 'INSERT', 1, busySnapshot)
      const now = performance.now.bind(performance)
      t.teardown(() => void Reflect.deleteProperty(performance, 'now'))
      await clientOf(t, [server]).transaction((tx) => {
        performance.now = () => now() + 100_000
        return tx.exec('INSERT')
      }, options)
      t.is(server.asked('INSERT'), 2)
    },
  )

test.serial('a call is not slow for standing behind another of its transaction', async (t) => {
  const now = performance.now.bind(performance)
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'))
  const server = await fakeServer(t, (_request, _connection, sql) => {
    if (sql === 'UPDATE') performance.now = () => now() + 100_000
    return undefined
  })
  const told: unknown[] = []
  const db = clientOf(t, [server], { timeoutMs: 600_000, slowMs: 100_000, onSlow: ({ sql }) => told.push(sql) })
  await db.transaction((tx) => Promise.all([tx.exec('UPDATE'), tx.exec('INSERT')]))
  t.deepEqual(told, ['UPDATE'])
})

test('slow calls of a transaction are told, and so are its BEGIN and COMMIT', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'INSERT', 1, busySnapshot)
  const told: string[] = []
  const db = clientOf(t, [server], {
    slowMs: 0,
    onSlow: ({ sql, error }) => told.push(`${sql}${error ? ' failed' : ''}`),
  })
  await db.transaction((tx) => tx.batch(['INSERT']))
  t.deepEqual(told, ['BEGIN IMMEDIATE', 'INSERT failed', 'BEGIN IMMEDIATE', 'INSERT', 'COMMIT'])
})

test('a deferred one that has lost to writers three times runs again with the lock, and no other', async (t) => {
  for (const [code, begin] of [
    [517, 'BEGIN IMMEDIATE'],
    [5, 'BEGIN DEFERRED'],
  ] as const) {
    const server = await fakeServer(t)
    failing(server, 'INSERT', 3, (connection) => connection.fail(code, 'database is locked'))
    await clientOf(t, [server]).transaction((tx) => tx.exec('INSERT'), { mode: 'deferred' })
    const lost = ['BEGIN DEFERRED', 'INSERT', 'ROLLBACK']
    t.deepEqual(sqlOf(server), [...lost, ...lost, ...lost, begin, 'INSERT', 'COMMIT'])
  }
})

test('the callback runs a bounded number of times', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'INSERT', 1e9, busySnapshot)
  let runs = 0
  const error = await failure(
    t,
    clientOf(t, [server]).transaction(
      async (tx) => {
        runs++
        await tx.exec('INSERT')
      },
      { runsMax: 4 },
    ),
  )
  t.deepEqual([error.code, error.outcome, runs], ['BUSY_SNAPSHOT', 'none', 4])
})

test('BEGIN waits for its turn, and moves to a new leader', async (t) => {
  const servers = await twoServers(t)
  const [first, second] = servers
  let times = 3
  first.script = (_request, connection, sql) => {
    if (sql !== 'BEGIN IMMEDIATE') return undefined
    if (--times > 0) return connection.fail(5, 'database is locked')
    first.leader = second.leader = second.address
    return connection.fail(10250, 'not leader')
  }
  let runs = 0
  await clientOf(t, servers).transaction(async (tx) => {
    runs++
    await tx.exec('INSERT')
  })
  t.is(runs, 1)
  t.deepEqual(sqlOf(second), ['BEGIN IMMEDIATE', 'INSERT', 'COMMIT'])
})

test('a BEGIN that waits in vain says who may have the lock', async (t) => {
  const server = await fakeServer(t, (_request, _connection, sql) => (sql.startsWith('BEGIN') ? 'answered' : undefined))
  const db = clientOf(t, [server])
  await db.exec('INSERT') // a session is there
  const begin = (mode: 'immediate' | 'deferred'): Promise<DqliteError> =>
    failure(
      t,
      db.transaction(async () => undefined, { mode, timeoutMs: 50 }),
    )
  const error = await begin('immediate')
  t.deepEqual([error.code, error.outcome], ['TIMEOUT', 'none'])
  t.regex(error.message, /^BEGIN took longer than \d+ ms.* use its tx/)
  t.notRegex((await begin('deferred')).message, /lock/, 'it needs none')
})

test('once COMMIT was sent without an answer, the outcome is unknown and the callback does not run again', async (t) => {
  const acts: [string, (connection: FakeConnection) => 'answered'][] = [
    ['CONNECTION_LOST', (connection) => connection.close()],
    ['LEADERSHIP_LOST', (connection) => connection.fail(10506, 'leadership lost')],
    ['TIMEOUT', () => 'answered'],
  ]
  for (const [code, act] of acts) {
    const server = await fakeServer(t)
    failing(server, 'COMMIT', 1, act)
    let runs = 0
    const db = clientOf(t, [server], { timeoutMs: 2000 })
    await db.connect()
    const error = await failure(
      t,
      db.transaction(async (tx) => {
        runs++
        await tx.exec('INSERT')
      }),
    )
    t.deepEqual([error.code, error.outcome, runs], [code, 'unknown', 1])
  }
})

test('a transaction with a key that cannot find out what became of it does not say that nothing has happened', async (t) => {
  const server = await fakeServer(t, (request, connection, sql) => {
    if (request.type === 'querySql') return connection.send(rowsMessage(['write', 'value'], []))
    if (sql !== 'COMMIT') return undefined
    server.leader = undefined
    return connection.close()
  })
  const db = clientOf(t, [server], { timeoutMs: 5000 })
  await db.connect()
  const error = await failure(
    t,
    db.transaction(async () => undefined, { key: 'a' }),
  )
  t.is(error.outcome, 'unknown', error.message)
})

test("a transaction with a key finds out what became of it, though its first run has taken all of a call's time", async (t) => {
  const server = await fakeServer(t, (request, connection, sql) => {
    const commits: number = server.asked('COMMIT')
    if (request.type === 'querySql')
      return connection.send(rowsMessage(['write', 'value'], commits === 0 ? [] : [['transaction', null]]))
    return sql === 'COMMIT' && commits === 1 ? connection.send(new Uint8Array()) : undefined
  })
  let runs = 0
  await clientOf(t, [server], { timeoutMs: 5000 }).transaction(async () => void runs++, { key: 'a' })
  t.deepEqual([runs, server.asked('BEGIN IMMEDIATE')], [1, 2])
})

test('one that has only read runs again after such a COMMIT', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'COMMIT', 1, (connection) => connection.close())
  await clientOf(t, [server]).transaction((tx) => tx.query('SELECT 1'), { mode: 'deferred' })
  const run = ['BEGIN DEFERRED', 'SELECT 1', 'COMMIT']
  t.deepEqual(sqlOf(server), [...run, ...run])
})

test('a COMMIT that was refused did not happen: the callback runs again', async (t) => {
  for (const wire of [5, 10250]) {
    const server = await fakeServer(t)
    failing(server, 'COMMIT', 1, (connection) => connection.fail(wire, 'refused'))
    let runs = 0
    await clientOf(t, [server]).transaction(async () => {
      runs++
    })
    t.is(runs, 2)
  }
})

test('a callback cannot begin or end its transaction by a text', async (t) => {
  const server = await fakeServer(t)
  await clientOf(t, [server]).transaction(async (tx) => {
    for (const sql of ['COMMIT', 'INSERT; end', 'ROLLBACK', 'BEGIN'])
      t.is((await failure(t, tx.exec(sql))).code, 'BAD_PARAMETER', sql)
    t.is((await failure(t, tx.query('COMMIT'))).code, 'BAD_PARAMETER')
    t.is((await failure(t, tx.prepare('COMMIT'))).code, 'BAD_PARAMETER')
    await tx.exec('INSERT')
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'INSERT', 'COMMIT'])
})

test('foreign keys are off before each BEGIN, also at the next leader', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'BEGIN IMMEDIATE', 1, (connection) => connection.close())
  await clientOf(t, [server]).transaction((tx) => tx.exec('INSERT'), { foreignKeys: false })
  const begin = ['PRAGMA foreign_keys = OFF', 'BEGIN IMMEDIATE']
  t.deepEqual(sqlOf(server), [...begin, ...begin, 'INSERT', 'COMMIT'])
})

test('a transaction in a transaction is a savepoint', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await db.transaction(async (tx) => {
    await tx.transaction(async (inner) => {
      await inner.exec('INSERT a')
      await inner.transaction((third) => third.exec('INSERT b'))
    })
    const undone = new Error('undo')
    const thrown = await t.throwsAsync(
      tx.transaction(async (inner) => {
        await inner.exec('INSERT c')
        throw undone
      }),
    )
    t.is(thrown, undone)
    await tx.exec('INSERT d')
  })
  t.deepEqual(sqlOf(server), [
    'BEGIN IMMEDIATE',
    'SAVEPOINT dqlite_1',
    'INSERT a',
    'SAVEPOINT dqlite_2',
    'INSERT b',
    'RELEASE dqlite_2',
    'RELEASE dqlite_1',
    'SAVEPOINT dqlite_1',
    'INSERT c',
    'ROLLBACK TO dqlite_1; RELEASE dqlite_1',
    'INSERT d',
    'COMMIT',
  ])
})

for (const end of ['ROLLBACK TO SAVEPOINT trx2', 'RELEASE SAVEPOINT trx2'])
  test(`nothing is committed after a query builder's ${end} has failed, unless there is no such savepoint`, async (t) => {
    const server = await fakeServer(t)
    const db = clientOf(t, [server])
    const goOn = () => db.transaction((tx) => failure(t, tx.exec(end)))
    failing(server, end, 1, (connection) => connection.fail(5, 'no thread could be started'))
    t.regex((await failure(t, goOn())).message, /could not be ended: no thread/)
    t.is(server.asked('COMMIT'), 0)
    failing(server, end, 1, (connection) => connection.fail(1, 'no such savepoint: trx2'))
    await goOn()
    t.is(server.asked('COMMIT'), 1)
    const text = `${end}; INSERT`
    failing(server, text, 1, (connection) => connection.fail(2067, 'UNIQUE constraint failed'))
    await db.transaction((tx) => failure(t, tx.exec(text)))
    t.is(server.asked('COMMIT'), 2, 'or it is a later statement that has failed')
  })

test('nothing is committed after a ROLLBACK TO that was refused for an open stream', async (t) => {
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'querySql' ? connection.send(rowsMessage(['n'], [[1]], { done: false })) : undefined,
  )
  const done = clientOf(t, [server]).transaction(async (tx) => {
    const rows = tx.stream('SELECT n')[Symbol.asyncIterator]()
    await rows.next()
    await failure(t, tx.exec('ROLLBACK TO s'))
    await rows.return?.()
  })
  t.regex((await failure(t, done)).message, /could not be ended: a stream/)
  t.is(server.asked('COMMIT'), 0)
})

test('what a callback adds to an error stays when the rollback makes its outcome certain', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'INSERT a; INSERT b', 1, (connection) => connection.fail(2067, 'not unique'))
  const done = clientOf(t, [server]).transaction(async (tx) => {
    const error = await failure(t, tx.exec('INSERT a; INSERT b'))
    t.is(error.outcome, 'unknown')
    throw Object.assign(error, { message: `order 7: ${error.message}`, status: 409 })
  })
  t.like(await failure(t, done), { outcome: 'none', message: 'order 7: not unique', status: 409 })
})

test('the outer transaction is refused while an inner one is open: no deadlock, no surprise', async (t) => {
  const db = clientOf(t, [await fakeServer(t)])
  await db.transaction(async (tx) => {
    await tx.transaction(async (inner) => {
      t.regex((await failure(t, tx.exec('INSERT'))).message, /innermost/)
      t.regex(
        (
          await failure(
            t,
            tx.transaction(async () => undefined),
          )
        ).message,
        /innermost/,
      )
      await inner.exec('INSERT')
    })
    await tx.exec('INSERT')
  })
})

test('a nested transaction that has ended is of no use while the next one is open', async (t) => {
  const server = await fakeServer(t)
  await clientOf(t, [server]).transaction(async (tx) => {
    let kept: Transaction | undefined
    await t.throwsAsync(
      tx.transaction(async (inner) => {
        kept = inner
        throw new Error('undo')
      }),
    )
    await tx.transaction(async () => {
      await t.throwsAsync(kept!.exec('LATE'), { code: 'CLOSED' })
      await t.throwsAsync(kept!.batch(['LATE']), { code: 'CLOSED' })
    })
  })
  t.is(server.asked('LATE'), 0)
})

test('a call that waits behind the undoing of its nested transaction is not sent', async (t) => {
  const server = await fakeServer(t)
  await clientOf(t, [server]).transaction(async (tx) => {
    let late: Promise<DqliteError> | undefined
    await t.throwsAsync(
      tx.transaction(async (inner) => {
        server.script = () => void (late ??= failure(t, inner.exec('LATE')))
        throw new Error('undo')
      }),
    )
    t.is((await late!).code, 'CLOSED')
  })
  t.is(server.asked('LATE'), 0)
})

test('calls of a transaction that are started together run one after the other', async (t) => {
  const server = await fakeServer(t, async () => {
    await pause(2)
    return undefined
  })
  await clientOf(t, [server]).transaction(async (tx) => {
    await Promise.all(['a', 'b', 'c'].map((sql) => tx.exec(sql)))
    void tx.exec('not awaited')
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'a', 'b', 'c', 'not awaited', 'COMMIT'])
})

test('a call that was started before a nested transaction runs before it, and is not undone with it', async (t) => {
  const server = await fakeServer(t)
  await clientOf(t, [server]).transaction((tx) =>
    Promise.all([tx.exec('a'), tx.transaction((inner) => inner.exec('b'))]),
  )
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'a', 'SAVEPOINT dqlite_1', 'b', 'RELEASE dqlite_1', 'COMMIT'])
})

test('the time limit of a batch counts while it waits for its turn', async (t) => {
  const server = await fakeServer(t)
  const asked = new Promise<FakeConnection>((resolve) =>
    failing(server, 'SELECT slow', 1, (connection) => {
      resolve(connection)
      return 'answered'
    }),
  )
  await clientOf(t, [server]).transaction(async (tx) => {
    const slow = tx.query('SELECT slow')
    const connection = await asked
    t.like(await failure(t, tx.batch(['b'], { timeoutMs: 10 })), { code: 'TIMEOUT', outcome: 'none' })
    connection.send(rowsMessage(['n'], [[1]]))
    await slow
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'SELECT slow', 'COMMIT'])
})

test('the signal of a batch ends the wait for its savepoint, and for the release of that', async (t) => {
  for (const sql of ['SAVEPOINT dqlite_batch', 'RELEASE dqlite_batch']) {
    const server = await fakeServer(t)
    const stop = new AbortController()
    failing(server, sql, 1, () => {
      stop.abort()
      return 'answered'
    })
    const call = clientOf(t, [server]).transaction((tx) => tx.batch(['b'], { signal: stop.signal }))
    t.like(await failure(t, call), { code: 'ABORTED', outcome: 'none' }, sql)
  }
})

test('a transaction runs again that has lost its leader, or its view, in a batch', async (t) => {
  for (const act of [busySnapshot, (connection: FakeConnection) => connection.fail(10506, 'leadership lost')]) {
    const server = await fakeServer(t)
    failing(server, 'b', 1, act)
    await clientOf(t, [server]).transaction((tx) => tx.batch(['b']))
    t.deepEqual(
      sqlOf(server).filter((sql) => sql === 'b' || sql === 'COMMIT'),
      ['b', 'b', 'COMMIT'],
    )
  }
})

test('while a stream of a transaction is open other calls are refused, and leaving it frees them', async (t) => {
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'querySql' ? connection.send(rowsMessage(['n'], [[1]], { done: false })) : undefined,
  )
  await clientOf(t, [server]).transaction(async (tx) => {
    for await (const row of tx.stream('SELECT n')) {
      t.truthy(row)
      t.regex((await failure(t, tx.exec('INSERT'))).message, /stream/)
      break
    }
    await tx.exec('INSERT')
  })
  t.is(server.asked('interrupt'), 1)
  t.deepEqual(sqlOf(server).slice(-2), ['INSERT', 'COMMIT'])
})

test('so does leaving it through a stream of Node, which does not wait for its end', async (t) => {
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'querySql' ? connection.send(rowsMessage(['n'], Array(99).fill([1]), { done: false })) : undefined,
  )
  await clientOf(t, [server]).transaction(async (tx) => {
    for await (const row of Readable.from(tx.stream('SELECT n'))) if (row) break
    await tx.exec('INSERT')
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'SELECT n', 'INSERT', 'COMMIT'])
})

test('a stream that Node leaves only later is ended by its return()', async (t) => {
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'querySql' ? connection.send(rowsMessage(['n'], Array(99).fill([1]), { done: false })) : undefined,
  )
  await clientOf(t, [server]).transaction(async (tx) => {
    const rows = tx.stream('SELECT n')
    await Readable.from(rows).find(() => true)
    await rows.return()
    await tx.exec('INSERT')
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'SELECT n', 'INSERT', 'COMMIT'])
})

test('not so a stream whose write is under way: nobody would hear that it has failed', async (t) => {
  const sql = 'INSERT INTO t VALUES (1) RETURNING n'
  const server = await fakeServer(t)
  failing(server, sql, 1, (connection) => connection.fail(19, 'constraint failed'))
  const work = async (tx: Transaction): Promise<void> => {
    const rows = tx.stream(sql)
    const first = rows.next().catch(() => undefined)
    await new Promise(setImmediate) // it is sent, and its answer has to come through a socket
    await Promise.all([rows.return(), tx.exec('INSERT'), first])
  }
  t.regex((await failure(t, clientOf(t, [server]).transaction(work))).message, /stream/)
  t.is(server.asked('COMMIT'), 0)
})

test('a call that has waited in vain behind a stream of its transaction says so', async (t) => {
  await clientOf(t, [await fakeServer(t)]).transaction(async (tx) => {
    await using one = tx.stream('SELECT 1')
    const first = one.next()
    const behind = failure(t, tx.stream('SELECT 2', [], { timeoutMs: 20 }).next())
    await first
    t.regex((await behind).message, /longer than 20 ms; a stream of this transaction is open/)
  })
})

test.serial('a transaction whose time has ended during synchronous work is not committed', async (t) => {
  const server = await fakeServer(t)
  const timeoutMs = 600_000
  const now = performance.now.bind(performance)
  t.teardown(() => mock.restoreAll())
  // The clock goes on, and no timer has had a turn.
  const work = async (): Promise<void> => void mock.method(performance, 'now', () => now() + timeoutMs)
  const error = await failure(t, clientOf(t, [server]).transaction(work, { timeoutMs }))
  t.deepEqual([error.code, error.outcome, server.asked('COMMIT')], ['TIMEOUT', 'none', 0])
})

test('a stream of a transaction that is aborted between two rows ends the transaction with an error that says so', async (t) => {
  const server = await fakeServer(t, (request, connection) =>
    request.type === 'querySql' ? connection.send(rowsMessage(['n'], [[1]], { done: false })) : undefined,
  )
  const stop = new AbortController()
  const error = await failure(
    t,
    clientOf(t, [server]).transaction(async (tx) => {
      const rows = tx.stream('SELECT n', [], { signal: stop.signal })[Symbol.asyncIterator]()
      await rows.next()
      stop.abort()
      await rows.return?.()
      await tx.exec('INSERT')
    }),
  )
  t.is(error.code, 'ABORTED')
  t.is(server.asked('INSERT'), 0)
})

test('a statement whose failure rolled everything back is noticed before the next one would commit alone', async (t) => {
  const server = await fakeServer(t, (_request, connection, sql) => {
    if (sql !== 'INSERT OR ROLLBACK') return undefined
    connection.inTransaction = false
    return connection.fail(2067, 'UNIQUE constraint failed: t.a')
  })
  const error = await failure(
    t,
    clientOf(t, [server]).transaction(async (tx) => {
      await failure(t, tx.exec('INSERT OR ROLLBACK'))
      await tx.exec('INSERT b')
    }),
  )
  t.regex(error.message, /rolled the whole transaction back: UNIQUE/)
  t.is(server.asked('INSERT b'), 0)
  t.is(server.asked('COMMIT'), 0)
})

test('so is a query that has failed behind the rows that were read, of which a C leader says nothing more', async (t) => {
  const server = await fakeServer(t, (request, connection) => {
    if (request.type !== 'querySql') return undefined
    connection.send(rowsMessage(['n'], [[1]], { done: false }))
    connection.inTransaction = false
    return connection.fail(13, 'database or disk is full')
  })
  const error = await failure(
    t,
    clientOf(t, [server]).transaction(async (tx) => {
      for await (const _ of tx.stream('SELECT n')) break
      await tx.exec('INSERT b')
    }),
  )
  t.regex(error.message, /rolled the whole transaction back: database or disk is full/)
  t.is(server.asked('INSERT b'), 0)
})

test('a write that fails at a value may have left rows, if C dqlite leads, until the rollback', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'INSERT a', 1, (connection) => connection.fail(1, 'malformed JSON'))
  const call = clientOf(t, [server]).transaction(async (tx) => {
    const error = await failure(t, tx.exec('INSERT a'))
    t.is(error.outcome, 'unknown')
    throw error
  })
  t.like(await failure(t, call), { message: 'malformed JSON', outcome: 'none' })
})

test('a statement that merely failed leaves the transaction usable', async (t) => {
  const server = await fakeServer(t)
  failing(server, 'INSERT a', 1, (connection) => connection.fail(2067, 'UNIQUE constraint failed: t.a'))
  await clientOf(t, [server]).transaction(async (tx) => {
    await failure(t, tx.exec('INSERT a'))
    await tx.exec('INSERT b')
    await tx.exec('INSERT c')
  })
  t.deepEqual(sqlOf(server), ['BEGIN IMMEDIATE', 'INSERT a', 'BEGIN', 'INSERT b', 'INSERT c', 'COMMIT'])
})

test('a signal or a time limit ends a transaction though its callback does not', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  await db.connect()
  const never = (): Promise<void> => new Promise(() => undefined)
  const timedOut = await failure(t, db.transaction(never, { timeoutMs: 50 }))
  t.deepEqual([timedOut.code, timedOut.outcome], ['TIMEOUT', 'none'])
  const controller = new AbortController()
  let late: Promise<unknown> = Promise.resolve()
  const aborted = failure(
    t,
    db.transaction(
      async (tx) => {
        await tx.exec('INSERT')
        controller.abort(new Error('enough'))
        await pause(20)
        late = failure(t, tx.exec('INSERT late'))
        await late
      },
      { signal: controller.signal },
    ),
  )
  t.is((await aborted).code, 'ABORTED')
  await pause(40)
  await late
  t.is(server.asked('late'), 0)
  t.is(server.asked('COMMIT'), 0)
  await db.exec('NEXT')
})

test('closing the client ends a transaction whose callback does not end', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server])
  const { promise: hasBegun, resolve: begun } = Promise.withResolvers<void>()
  const running = failure(
    t,
    db.transaction(async (tx) => {
      await tx.exec('INSERT')
      begun()
      await new Promise(() => undefined)
    }),
  )
  await hasBegun
  await db.close({ timeoutMs: 1 })
  const error = await running
  t.deepEqual([error.code, error.outcome], ['CLOSED', 'none'])
  t.is(server.asked('COMMIT'), 0)
})

test('a statement that is prepared in a transaction ends with it', async (t) => {
  const server = await fakeServer(t)
  const db = clientOf(t, [server], { sessionsMax: 1 })
  await db.transaction(async (tx) => {
    const statement = await tx.prepare('INSERT ?')
    await statement.exec([1])
    await statement.exec([2])
  })
  await db.exec('NEXT')
  t.deepEqual(server.log.slice(-6), ['prepare INSERT ?', 'exec', 'exec', 'execSql COMMIT', 'finalize', 'execSql NEXT'])
})
