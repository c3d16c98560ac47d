import { mock } from 'node:test'
import test from 'ava'
import { decodeCommand, type FramesCommand } from '../../lib/codec/log-entry.js'
import { Engine } from '../../lib/engine/engine.js'
import { DqliteError } from '../../lib/errors.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { exec, execOnWorker, imageOf, query, replicate } from '../support/engine.js'
import { until } from '../support/wire.js'
import type { Database } from '../../lib/engine/database.js'

function nodes(): { leader: Database; follower: Database; close: () => Promise<void> } {
  const engines = [Engine.create({ statementBudgetMs: 10_000 }), Engine.create({ statementBudgetMs: 10_000 })]
  return {
    leader: engines[0]!.database('test.db'),
    follower: engines[1]!.database('test.db'),
    close: async () => {
      await Promise.all(engines.map((engine) => engine.close()))
    },
  }
}

const rows = (count: number, from = 0): string =>
  `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})
   SELECT i + ${from} AS i, hex(zeroblob(400)) || i AS s FROM n`

test('no page behind the end of the database is replicated, though a spill has written it', async (t) => {
  const { leader, follower, close } = nodes()
  t.teardown(close)
  const connection = leader.connect()
  exec(connection, `CREATE TABLE t AS ${rows(1000)}`)
  replicate(leader, follower)
  const size = imageOf(leader).length / 4096
  exec(connection, `BEGIN; SAVEPOINT s; INSERT INTO t ${rows(50)}; ROLLBACK TO s`)
  await execOnWorker(connection, "UPDATE t SET s = replace(s, '0', '1')")
  exec(connection, 'COMMIT')
  const command = leader.takeCaptured()!
  t.is(Math.max(...(decodeCommand(command) as FramesCommand).pageNumbers), size)
  follower.apply(command)
  leader.publish()
  exec(connection, `INSERT INTO t ${rows(100)}`)
  replicate(leader, follower)
  t.true(imageOf(follower).equals(imageOf(leader)))
})

test('a captured transaction applied elsewhere gives the identical image', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, 'CREATE TABLE t(id INTEGER PRIMARY KEY, v)')
  exec(connection, `INSERT INTO t SELECT i, s FROM (${rows(300)})`)
  exec(connection, 'DELETE FROM t WHERE id % 3 = 0; VACUUM')
  t.is(leader.speculative, 4)
  t.is(replicate(leader, follower), 4)
  t.is(leader.speculative, 0)
  t.true(imageOf(leader).equals(imageOf(follower)))
  t.is(leader.checkpoint(), 'done')
  t.is(leader.walFrames, 0)
  t.true(imageOf(leader).equals(imageOf(follower)))
  t.deepEqual(query(connection, 'PRAGMA integrity_check'), [['ok']])
  await close()
})

test('a database that has shrunk gives its pages back without waiting for more frames, on every member', async (t) => {
  const { leader, follower, close } = nodes()
  t.teardown(close)
  const connection = leader.connect()
  exec(connection, `CREATE TABLE t(v); INSERT INTO t SELECT zeroblob(3500) FROM (${rows(2000)})`)
  replicate(leader, follower)
  t.deepEqual([leader.checkpoint(), follower.checkpoint()], ['done', 'done'])
  const image = leader.openImage()
  const reader = follower.connect()
  exec(reader, 'BEGIN')
  query(reader, 'SELECT 1 FROM t LIMIT 1')
  const livePages = async (): Promise<number[]> => {
    for (let turn = 0; turn < 10; turn++) await new Promise(setImmediate)
    return [leader.livePages, follower.livePages]
  }
  exec(connection, 'DELETE FROM t; VACUUM')
  replicate(leader, follower)
  for (const pages of await livePages()) t.true(pages > 2000, 'the image and the reader look at them')
  t.is(leader.walFrames, 0, 'an image is not in the way')
  image.close()
  t.is((await livePages())[0], 2)
  exec(reader, 'COMMIT')
  exec(connection, 'INSERT INTO t VALUES(1)')
  replicate(leader, follower)
  t.deepEqual(await livePages(), [3, 2])
  t.true(imageOf(leader).equals(imageOf(follower)))
})

test('so does one that loses little, beside readers that always overlap and never let the log begin again', async (t) => {
  const { leader, follower, close } = nodes()
  t.teardown(close)
  const connection = leader.connect()
  exec(connection, `CREATE TABLE t(v); INSERT INTO t SELECT zeroblob(3500) FROM (${rows(500)})`)
  replicate(leader, follower)
  const beginReading = () => {
    const reader = follower.connect()
    exec(reader, 'BEGIN')
    query(reader, 'SELECT 1 FROM t LIMIT 1')
    return reader
  }
  const early = beginReading()
  exec(connection, 'DELETE FROM t; VACUUM')
  replicate(leader, follower)
  beginReading()
  exec(early, 'COMMIT')
  t.is(follower.checkpoint(), 'readers')
  for (let turn = 0; turn < 10; turn++) await new Promise(setImmediate)
  t.true(follower.livePages < 10, `${follower.livePages} pages`)
  t.true(imageOf(leader).equals(imageOf(follower)))
})

test('only a database at rest is tidied, also one that has shrunk beside a reader', async (t) => {
  const { leader, follower, close } = nodes()
  t.teardown(close)
  const connection = leader.connect()
  const write = (sql: string): void => {
    exec(connection, sql)
    replicate(leader, follower)
  }
  const haveFrames = async (checkpointFrames: number): Promise<boolean[]> => {
    for (const each of [leader, follower]) await each.tidyIfAtRest(checkpointFrames)
    return [leader.walFrames > 0, follower.walFrames > 0]
  }
  write('CREATE TABLE t(v)')
  await haveFrames(1)
  write(`INSERT INTO t SELECT zeroblob(3500) FROM (${rows(5000)})`)
  t.deepEqual(await haveFrames(1), [true, true])
  t.deepEqual(await haveFrames(1_000_000), [true, true])
  t.deepEqual(await haveFrames(1), [false, false])
  const reader = follower.connect()
  exec(reader, 'BEGIN')
  query(reader, 'SELECT 1 FROM t LIMIT 1')
  write('DELETE FROM t; VACUUM')
  await haveFrames(1_000_000)
  t.true((await haveFrames(1_000_000))[1])
  exec(reader, 'COMMIT')
  t.deepEqual(await haveFrames(1_000_000), [false, false])
  t.true(imageOf(leader).equals(imageOf(follower)))
})

test('one that never rests gives back what is freed beyond 32 MiB', async (t) => {
  const { leader, follower, close } = nodes()
  t.teardown(close)
  const connection = leader.connect()
  /** It gives back a part in each turn. */
  const trimsAfter = async (sql: string): Promise<boolean> => {
    exec(connection, sql)
    replicate(leader, follower)
    while (leader.checkpoint() === 'more');
    let hasTurned = false
    setImmediate(() => (hasTurned = true))
    await leader.tidyIfAtRest(1000)
    return hasTurned
  }
  await trimsAfter(`CREATE TABLE t AS SELECT 2 AS n, zeroblob(3500) FROM (${rows(20_000)})`)
  t.false(await trimsAfter('UPDATE t SET n = 3 WHERE rowid % 4 = 1'))
  t.true(await trimsAfter('UPDATE t SET n = 4 WHERE rowid % 20'))
  t.false(await trimsAfter('UPDATE t SET n = 5 WHERE rowid = 1'))
})

test('what a database leaves that has shrunk is freed a part in a turn of the loop', async (t) => {
  const { leader, close } = nodes()
  const connection = leader.connect()
  exec(
    connection,
    `CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t SELECT i, zeroblob(3500) FROM (${rows(6000)})`,
  )
  leader.publish(2)
  while (leader.checkpoint() === 'more');
  exec(connection, 'DELETE FROM t; VACUUM')
  leader.publish(2)
  while (leader.checkpoint() === 'more');
  let before = leader.livePages
  t.true(before > 4000)
  let turns = 0
  for (; leader.livePages > 100; turns++) {
    await new Promise(setImmediate)
    t.true(before - leader.livePages <= 2048, `${before} to ${leader.livePages}`)
    before = leader.livePages
  }
  t.true(turns >= 3)
  exec(connection, `INSERT INTO t SELECT i, zeroblob(3500) FROM (${rows(3000)})`)
  t.deepEqual(query(connection, 'PRAGMA integrity_check'), [['ok']])
  await close()
})

for (const left of ['a transaction that is dropped', 'an image that is closed'])
  test(`the pages of ${left} are freed a part in a turn`, async (t) => {
    const { leader, close } = nodes()
    t.teardown(close)
    const connection = leader.connect()
    const commit = (sql: string): void => {
      exec(connection, sql)
      replicate(leader)
      while (leader.checkpoint() === 'more');
    }
    commit(`CREATE TABLE t AS SELECT i, zeroblob(3500) AS v FROM (${rows(4000)})`)
    const pages = leader.livePages
    const update = 'UPDATE t SET v = randomblob(3500)'
    if (left.includes('image')) {
      const image = leader.openImage()
      commit(update)
      image.close()
    } else {
      exec(connection, update)
      await connection.close()
      leader.dropSpeculative()
    }
    t.true(leader.livePages > pages + 2000)
    await until(() => leader.livePages === pages)
  })

test('where pages are scattered the last parts are smaller: each page leaves a megabyte empty', async (t) => {
  const { leader, close } = nodes()
  t.teardown(close)
  const connection = leader.connect()
  const commit = async (...statements: string[]): Promise<void> => {
    for (const sql of statements) await execOnWorker(connection, sql)
    replicate(leader)
    while (leader.checkpoint() === 'more');
  }
  await commit(`CREATE TABLE t AS SELECT i, zeroblob(3500) AS v FROM (${rows(10_000)})`)
  await commit(...Array.from({ length: 40 }, (_, i) => `UPDATE t SET v = randomblob(3500) WHERE i % 40 = ${i}`))
  await commit('DROP TABLE t')
  await commit('VACUUM')
  let smallParts = 0
  for (let before = leader.livePages; before > 1; before = leader.livePages) {
    await new Promise(setImmediate)
    if (before - leader.livePages < 100) smallParts++
  }
  t.true(smallParts >= 3, `${smallParts}`)
})

test('a commit after a cache spill and a failed statement is captured whole', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t VALUES(5000, 'x')")
  replicate(leader, follower)
  exec(connection, "PRAGMA cache_size=20; BEGIN; INSERT INTO t VALUES(9000, 'small')")
  t.throws(
    () => {
      exec(connection, `INSERT INTO t SELECT i, s FROM (${rows(6000)})`)
    },
    { message: '1555 UNIQUE constraint failed: t.id' },
  )
  exec(connection, "INSERT INTO t VALUES(9001, 'small too'); COMMIT")
  const command = leader.takeCaptured()!
  t.true(command.byteLength < 40_000)
  follower.apply(command)
  leader.publish()
  t.true(imageOf(leader).equals(imageOf(follower)))
  const fresh = follower.connect()
  t.deepEqual(query(fresh, 'SELECT id FROM t'), [[5000n], [9000n], [9001n]])
  t.deepEqual(query(fresh, 'PRAGMA integrity_check'), [['ok']])
  await close()
})

test('reads see what is published, writes see everything, and the tail can be dropped', async (t) => {
  const { leader, follower, close } = nodes()
  const reader = leader.connect()
  let writer = leader.connect()
  exec(writer, 'CREATE TABLE t(a)')
  t.throws(() => query(reader, 'SELECT * FROM t'), { message: '1 no such table: t' })
  replicate(leader, follower)
  for (let i = 1; i <= 3; i++) exec(writer, 'INSERT INTO t SELECT count(*) FROM t')
  t.deepEqual(query(reader, 'SELECT * FROM t'), [])
  follower.apply(leader.takeCaptured()!)
  leader.publish()
  t.deepEqual(query(reader, 'SELECT * FROM t'), [[0n]])
  t.deepEqual(query(writer, 'SELECT * FROM t'), [[0n]])
  t.is(leader.speculative, 2)
  t.is(leader.checkpoint(), 'speculative')
  await Promise.all([reader.close(), writer.close()])
  t.is(leader.connections, 0)
  leader.dropSpeculative()
  t.is(leader.takeCaptured(), undefined)
  t.true(imageOf(leader).equals(imageOf(follower)))
  writer = follower.connect()
  exec(writer, 'INSERT INTO t VALUES(77)')
  replicate(follower, leader)
  t.deepEqual(query(leader.connect(), 'SELECT * FROM t'), [[0n], [77n]])
  t.true(imageOf(leader).equals(imageOf(follower)))
  await close()
})

test('the small commands of many databases take the memory that they need, not a slab for each database', async (t) => {
  const [leader, follower] = [Engine.create({ statementBudgetMs: 10_000 }), Engine.create()]
  const names = Array.from({ length: 40 }, (_, i) => `tenant-${i}`)
  const commands = names.map((name, i) => {
    const database = leader.database(name)
    exec(database.connect(), `CREATE TABLE t${i}(v)`)
    return database.takeCaptured()!
  })
  const sum = (all: Iterable<{ byteLength: number }>): number => [...all].reduce((n, each) => n + each.byteLength, 0)
  t.true(sum(new Set(commands.map(({ buffer }) => buffer))) < 2 * sum(commands))
  for (const [i, name] of names.entries()) {
    leader.database(name).publish()
    follower.database(name).apply(commands[i]!)
    t.true(Buffer.from(imageOf(leader.database(name))).equals(imageOf(follower.database(name))))
  }
  await Promise.all([leader.close(), follower.close()])
})

test('a large command gets its own memory, small ones share a slab', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, 'CREATE TABLE t(id INTEGER PRIMARY KEY, v)')
  const first = leader.takeCaptured()!
  const kept = Buffer.from(first)
  exec(connection, `INSERT INTO t SELECT i, s FROM (${rows(2000)})`)
  const large = leader.takeCaptured()!
  t.true(large.byteLength > 1_000_000)
  const others: Uint8Array[] = []
  for (let i = 0; i < 60; i++) {
    exec(connection, `UPDATE t SET v = 'u' WHERE id = ${i}`)
    others.push(leader.takeCaptured() ?? new Uint8Array(0))
  }
  t.deepEqual(Buffer.from(first), kept)
  for (const command of [first, large, ...others.filter((bytes) => bytes.byteLength > 0)]) {
    follower.apply(command)
    leader.publish()
  }
  t.true(imageOf(leader).equals(imageOf(follower)))
  await close()
})

test('a transaction beyond transactionBytesMax fails and is rolled back', async (t) => {
  const engine = Engine.create({ transactionBytesMax: 64 * 1024, statementBudgetMs: 10_000 })
  const database = engine.database('test.db')
  const connection = database.connect()
  exec(connection, 'CREATE TABLE t(id INTEGER PRIMARY KEY, v)')
  replicate(database)
  const error = t.throws(() => {
    exec(connection, `INSERT INTO t SELECT i, s FROM (${rows(1000)})`)
  })
  t.regex(error.message, /^18 transaction too big/)
  t.is(database.takeCaptured(), undefined)
  t.deepEqual(query(connection, 'SELECT count(*) FROM t'), [[0n]])
  await engine.close()
})

test('an image restores into another database, in any chunks', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, `CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t SELECT i, s FROM (${rows(100)})`)
  replicate(leader)
  const image = imageOf(leader)
  t.is(image.readUInt32BE(28), image.length / 4096)
  const restore = follower.restore(image.length)
  for (let at = 0; at < image.length; at += 5000) restore.write(image.subarray(at, at + 5000))
  restore.finish()
  t.true(imageOf(follower).equals(image))
  t.deepEqual(query(follower.connect(), 'SELECT count(*) FROM t'), [[100n]])
  exec(connection, 'DELETE FROM t WHERE id = 1')
  replicate(leader, follower)
  t.true(imageOf(follower).equals(imageOf(leader)))
  const short = follower.restore(8192)
  short.write(image.subarray(0, 4096))
  t.throws(
    () => {
      short.finish()
    },
    { code: 'DATA_CORRUPT', message: /connections are open/ },
  )
  const aborted = leader.restore(4096)
  aborted.write(image.subarray(0, 4096))
  aborted.abort()
  t.true(imageOf(follower).equals(imageOf(leader)))
  await close()
})

test('names that SQLite reads otherwise are refused', async (t) => {
  const engine = Engine.create()
  for (const name of ['', ':memory:', 'file:x', 'x-wal', 'x-journal', 'x'.repeat(512), 'é'.repeat(256), 'a\0b'])
    t.throws(() => engine.database(name), { instanceOf: DqliteError, code: 'CANNOT_OPEN' })
  const names = ['b', 'a', 'a/b/c', '../x', 'é']
  for (const name of names) engine.database(name).connect()
  t.deepEqual(
    engine.databases().map(({ name }) => name),
    names,
  )
  t.is(engine.find('a'), engine.database('a'))
  t.is(engine.find('nobody'), undefined)
  await engine.find('a')!.closeConnections()
  engine.drop('a')
  t.is(engine.find('a'), undefined)
  t.is(imageOf(engine.database('a')).length, 4096)
  await engine.close()
})

test('a database that others have replicated may have any name, and nobody connects to it', async (t) => {
  const engine = Engine.create()
  for (const name of ['x-wal', '\0\u00ff', ':memory:', 'n'.repeat(505)]) {
    const database = engine.replicated(name)
    t.is(engine.replicated(name), database)
    t.is(engine.find(name), database)
    t.throws(() => engine.database(name), { instanceOf: DqliteError, code: 'CANNOT_OPEN' })
  }
  t.is(engine.replicated('plain'), engine.database('plain'))
  await engine.close()
})

test('a closed engine has given its pages back, and what was being applied ends well', async (t) => {
  const { leader, follower, close } = nodes()
  exec(leader.connect(), `CREATE TABLE t AS ${rows(2000)}`)
  const applied = follower.applyInParts(leader.takeCaptured()!)
  t.true(follower.isHalfApplied)
  leader.publish()
  t.true(leader.livePages > 200)
  await close()
  t.true(leader.livePages <= 1)
  await applied
})

test('the loop goes on while an engine that closes gives many pages back', async (t) => {
  const engine = Engine.create({ statementBudgetMs: 10_000 })
  const database = engine.database('test.db')
  exec(database.connect(), `CREATE TABLE t AS ${rows(30_000)}`)
  await database.closeConnections()
  let isClosed = false
  const closing = engine.close().then(() => (isClosed = true))
  for (let microtasks = 0; microtasks < 1000; microtasks++) await Promise.resolve()
  t.false(isClosed)
  await closing
})

for (const [partMs, pages] of [
  [0, 256],
  [5, 128],
] as const)
  test(`where a part of a large command takes ${partMs} ms, a turn applies ${pages} pages`, async (t) => {
    const { leader, follower, close } = nodes()
    exec(leader.connect(), `CREATE TABLE t AS ${rows(2000)}`)
    const before = follower.livePages
    let nowMs = 0
    const now = mock.method(performance, 'now', () => (nowMs += partMs))
    const applied = follower.applyInParts(leader.takeCaptured()!)
    now.mock.restore()
    t.is(follower.livePages - before, pages)
    await applied
    await close()
  })

test('an image stays whole when its database is dropped or replaced', async (t) => {
  const engine = Engine.create()
  const database = engine.database('test.db')
  const connection = database.connect()
  exec(connection, 'CREATE TABLE t(a)')
  replicate(database)
  const expected = imageOf(database)
  const image = database.openImage()
  await connection.close()
  const restore = database.restore(expected.length)
  restore.write(expected)
  restore.finish()
  engine.drop('test.db')
  const bytes = Buffer.alloc(image.byteLength)
  t.is(image.read(bytes), expected.length)
  t.deepEqual(bytes, expected)
  image.close()
  await engine.close()
})

test('a command that is not one is refused as corrupt', async (t) => {
  const { leader, follower, close } = nodes()
  exec(leader.connect(), 'CREATE TABLE t(a)')
  const command = leader.takeCaptured()!
  for (const broken of [new Uint8Array(0), command.subarray(0, 100), command.subarray(8)])
    t.throws(
      () => {
        follower.apply(broken)
      },
      { code: 'DATA_CORRUPT' },
    )
  follower.apply(command)
  await close()
})

test('PRAGMA delete_database empties the database everywhere', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, 'CREATE TABLE t(a); INSERT INTO t VALUES(1)')
  replicate(leader, follower)
  exec(connection, 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT')
  replicate(leader, follower)
  t.true(leader.isDeleted)
  t.true(follower.isDeleted)
  t.deepEqual(query(connection, 'SELECT * FROM sqlite_schema'), [])
  await close()
})

test('a deleted database that is being filled again in parts is not to be dropped', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, 'CREATE TABLE t(a); BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT')
  replicate(leader, follower)
  exec(connection, `BEGIN; CREATE TABLE t(a); ${'INSERT INTO t VALUES(zeroblob(8000));'.repeat(200)} COMMIT`)
  const applying = follower.applyInParts(leader.takeCaptured()!)
  t.true(follower.isHalfApplied)
  t.false(follower.isDeleted)
  await applying
  await close()
})

for (const [far, sql] of [
  [7, 'UPDATE t SET v = randomblob(11000)'],
  [0x0d000000, 'UPDATE t SET v = randomblob(11000)'],
  // The page leaves the cache before the commit, whose size is right again.
  [
    0xf0000000,
    'PRAGMA cache_size = 1; BEGIN; UPDATE t SET v = randomblob(11000); ' +
      'INSERT INTO t VALUES(zeroblob(50000)); '.repeat(4) +
      'DELETE FROM t WHERE rowid > 1; COMMIT',
  ],
] as const)
  test(`a damaged row that goes on in page ${far}, behind the end of the database, is not written`, (t) => {
    const { leader, follower, close } = nodes()
    t.teardown(close)
    const first = leader.connect()
    exec(first, 'PRAGMA auto_vacuum = FULL; VACUUM; CREATE TABLE t(v); INSERT INTO t VALUES(zeroblob(11000))')
    replicate(leader)
    const overflow = Number(query(first, "SELECT min(pageno) FROM dbstat WHERE pagetype = 'overflow'")[0]![0])
    const damaged = imageOf(leader)
    damaged.writeUInt32BE(far, (overflow - 1) * 4096)
    const restore = follower.restore(damaged.length)
    restore.write(damaged)
    restore.finish()

    const connection = follower.connect()
    t.throws(() => exec(connection, sql), { message: '11 database disk image is malformed' })
    if (connection.inTransaction) exec(connection, 'ROLLBACK')
    t.is(follower.speculative, 0)
    exec(connection, 'INSERT INTO t VALUES(zeroblob(11000))')
    t.is(follower.speculative, 1)
  })

test('a command carries the checksum of the database before it, as docs/formats.md describes it', async (t) => {
  const { leader, follower, close } = nodes()
  const connection = leader.connect()
  exec(connection, `CREATE TABLE t AS ${rows(50)}`)
  replicate(leader, follower)
  const image = imageOf(leader)
  let sum = 0n
  for (let number = 1; number * 4096 <= image.length; number++) {
    const crc = crc32(image, number === 1 ? 20 : (number - 1) * 4096, number * 4096, 0)
    let x = (BigInt(number) << 32n) | BigInt(crc) | 1n
    x = BigInt.asUintN(64, (x ^ (x >> 30n)) * 0xbf58476d1ce4e5b9n)
    x = BigInt.asUintN(64, (x ^ (x >> 27n)) * 0x94d049bb133111ebn)
    sum = BigInt.asUintN(48, sum + (x ^ (x >> 31n)))
  }
  t.deepEqual([leader.checksum, follower.checksum], [Number(sum), Number(sum)])
  exec(connection, 'DELETE FROM t')
  const command = Buffer.from(leader.takeCaptured()!)
  t.is(command.readBigUInt64LE(16), (0xd951n << 48n) | sum)
  follower.apply(command)
  t.throws(() => follower.apply(command), { code: 'DATA_DIVERGED', message: /test\.db/ })
  await close()
})

test('names are asked of one connection that has read the schema, and none reads it for them', (t) => {
  const { leader, close } = nodes()
  t.teardown(close)
  const fresh = leader.connect()
  exec(fresh, 'PRAGMA writable_schema = RESET')
  const asked = mock.method(fresh, 'hasName')
  const writer = leader.connect()
  exec(writer, 'CREATE TABLE t(a)')
  const hasName = leader.names()
  t.deepEqual([hasName('t'), hasName('t', 'a'), hasName('t', 'b'), hasName('u')], [true, true, false, false])
  t.deepEqual(
    asked.mock.calls.map(({ result }) => result),
    [undefined],
  )
})
