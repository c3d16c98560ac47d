/**
 * Clusters of our nodes and C dqlite 1.11's: both lead, both follow, both die, under writes. At the end every member
 * has the same content, byte for byte, and nothing that was acknowledged is missing.
 */
import anyTest, { type ExecutionContext } from 'ava'
import { setTimeout as sleep } from 'node:timers/promises'
import { surveyCluster } from '../../lib/cli/survey.js'
import type { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import { inspect } from '../../lib/node/inspection.js'
import { cVersion } from '../support/cluster.js'
import { ask, play } from '../support/exchange.js'
import {
  cMissing,
  eventually,
  interopSeconds,
  latencyMs,
  MixedCluster,
  snapshotsIn,
  type Kind,
  type MemberProcess,
} from '../support/members.js'
import { execute } from '../../lib/adapters/adapter-connection.js'
import { WireClient } from '../support/wire.js'

const test = cMissing === undefined ? anyTest.serial : anyTest.serial.skip

const writeMs = 400

async function exercise(t: ExecutionContext, kinds: readonly Kind[]): Promise<void> {
  t.timeout(120_000 + interopSeconds * 1000)
  const cluster = await MixedCluster.start(t, kinds)
  t.is((await cluster.leader()).id, 1n)
  const workload = await cluster.startWorkload()
  // Leadership is handed over in both directions, by TRANSFER and TimeoutNow.
  for (const member of [...cluster.members.slice(1), cluster.members[0]!]) {
    await sleep(writeMs)
    await cluster.leadBy(member)
    await cluster.nextWrite(workload)
  }
  const untilMs = performance.now() + interopSeconds * 1000
  let kills = 0
  for (; kills < 3 || performance.now() < untilMs; kills++) {
    await sleep(writeMs)
    const leader = cluster.members[kills % cluster.members.length]!
    await cluster.leadBy(leader)
    const killedAtMs = performance.now()
    await leader.kill()
    await cluster.nextWrite(workload)
    const next = await cluster.leader()
    const pauseMs = Math.round(workload.ledger.longestPauseMs(killedAtMs))
    if (kills < 3)
      t.log(`${leader.kind} ${leader.id} was killed, ${next.kind} ${next.id} leads: no write for ${pauseMs} ms`)
    await leader.start()
  }
  await sleep(writeMs)
  await workload.stop()
  if (kills > 3) t.log(`${kills} leaders were killed`)
  await cluster.holds(workload)
}

test('one of ours and two C nodes: each leads, each is killed as leader, nothing is lost', (t) =>
  exercise(t, ['ours', 'C', 'C']))

test('two of ours and one C node: each leads, each is killed as leader, nothing is lost', (t) =>
  exercise(t, ['C', 'ours', 'ours']))

/** So many transactions, a hundred in one request. C makes an entry of the log of each, ours one of a request. */
async function fill(cluster: MixedCluster, count: number): Promise<void> {
  const insert = 'INSERT INTO t (b) VALUES (hex(randomblob(100)));'
  // A client of its own: one that is surprised by a change of leader may not repeat several statements.
  await cluster.with(
    async (db) => {
      for (let left = count; left > 0; left -= 100) await db.exec(insert.repeat(Math.min(100, left)))
    },
    { database: 'app' },
  )
}

const createTable = 'CREATE TABLE t (a INTEGER PRIMARY KEY, b)'
const rowCount = async (db: Client): Promise<number> => Number((await db.query('SELECT count(*) AS n FROM t'))[0]!.n)

test('a C leader sends its snapshot, with a WAL in it, to one of ours', async (t) => {
  const cluster = await MixedCluster.start(t, ['C', 'ours'], { joins: false })
  const [leader, follower] = cluster.members
  const db = cluster.client({ database: 'app', addresses: [leader!.address] })
  await db.exec(createTable)
  // C takes one every 1024 entries and gives it to everybody who has nothing.
  await fill(cluster, 1100)
  await eventually('a snapshot of the C node', () => snapshotsIn(leader!.options.dir).length > 0)
  await cluster.add(follower!)
  const [installed] = snapshotsIn(follower!.options.dir)
  t.true(installed !== undefined && installed >= 1024)
  await cluster.identical('app')
  // And it is a state to lead from.
  await cluster.leadBy(follower!)
  await fill(cluster, 50)
  t.is(await rowCount(db), 1150)
  await cluster.identical('app')
})

test('one of ours as leader sends its snapshot to a C node, to a new one and to one that was away', async (t) => {
  t.timeout(180_000)
  const flags = ['--snapshot-threshold', '64', '--snapshot-trailing', '64']
  const cluster = await MixedCluster.start(t, ['ours', 'C', 'C'], { flags, joins: false })
  const [leader, ...followers] = cluster.members
  const db = cluster.client({ database: 'app', addresses: [leader!.address] })
  await db.exec(createTable)
  await db.exec('CREATE INDEX tb ON t (b)')
  let rows = 0
  const newest = (member: MemberProcess): number => snapshotsIn(member.options.dir)[0] ?? 0
  /** Snapshots are taken beside the writes. Of these rows the last has some MiB: many pieces, more than a socket takes. */
  const fillUntilSnapshotBeyond = async (index: number): Promise<void> => {
    const insert = `INSERT INTO t (b) VALUES ${Array.from({ length: 20 }, () => '(hex(randomblob(100)))').join()}`
    for (; newest(leader!) <= index; rows += 20) await db.exec(insert)
  }
  await fillUntilSnapshotBeyond(200)
  for (const follower of followers) await cluster.add(follower)
  for (const follower of followers) t.true(newest(follower) > 0)
  await cluster.identical('app')

  const [away] = followers
  const before = newest(away!)
  await away!.kill()
  await fillUntilSnapshotBeyond(newest(leader!) + 300)
  await away!.start()
  await cluster.identical('app')
  t.true(newest(away!) > before)
  await cluster.leadBy(away!)
  t.is(await rowCount(db), rows)
  await fill(cluster, 10)
  await cluster.identical('app')
})

test('a database that shrinks: C 1.11 keeps the pages behind the end, and has the same content', async (t) => {
  const cluster = await MixedCluster.start(t, ['ours', 'C', 'C'])
  const db = cluster.client({ database: 'app' })
  await db.exec(createTable)
  await fill(cluster, 200)
  await db.exec('DELETE FROM t WHERE a > 20')
  await db.exec('VACUUM')
  const sizes = await cluster.identical('app', { upToHeaderSize: true })
  t.log(`pages after VACUUM: ${sizes.join(', ')}`)
  for (const member of cluster.members.slice(1)) {
    await cluster.leadBy(member)
    t.is(await rowCount(db), 20)
    t.deepEqual([...(await db.query('PRAGMA integrity_check', [], { rowMode: 'array' }))], [['ok']])
  }
  // Growing again makes them alike. (Until then C 1.11 cannot take a snapshot, in clusters of its own neither: see
  // docs/compatibility.md.)
  await fill(cluster, 250)
  t.is(new Set(await cluster.identical('app')).size, 1)
})

test('a spare of ours in a C cluster is promoted under writes, and leads', async (t) => {
  t.timeout(180_000)
  const cluster = await MixedCluster.start(t, ['C', 'C', 'C'])
  const workload = await cluster.startWorkload()
  await cluster.nextWrite(workload)
  const spare = await cluster.launch('ours')
  await cluster.add(spare, 'spare')
  const roles = async (): Promise<string[]> =>
    (await cluster.with((client) => client.members())).map(({ role }) => role)
  t.deepEqual(await roles(), ['voter', 'voter', 'voter', 'spare'])
  await sleep(writeMs)
  await cluster.with((client) => client.assign(spare.id, 'voter'))
  t.deepEqual(await roles(), ['voter', 'voter', 'voter', 'voter'])
  await cluster.leadBy(spare)
  await cluster.nextWrite(workload)
  // Ours can change the roles of C members as well.
  await cluster.with((client) => client.assign(1, 'standby'))
  t.deepEqual(await roles(), ['standby', 'voter', 'voter', 'voter'])
  await sleep(writeMs)
  await workload.stop()
  await cluster.holds(workload)
})

/** A request that nobody can commit, and how it ended. */
async function outcomeOf(request: Promise<unknown>): Promise<string> {
  try {
    await request
    return 'done'
  } catch (error) {
    if (!(error instanceof DqliteError)) throw error
    return error.outcome
  }
}

test('a tail that one of ours wrote alone is cut by a C leader, which writes no barrier of its own', async (t) => {
  t.timeout(180_000)
  const cluster = await MixedCluster.start(t, ['ours', 'C', 'C'])
  const [ours, ...others] = cluster.members
  const db = cluster.client({ database: 'app' })
  await db.exec(createTable)
  await db.exec("INSERT INTO t (b) VALUES ('all')")
  const alone = cluster.client({ database: 'app', addresses: [ours!.address] })
  await Promise.all([1, 2, 3].map(() => rowCount(alone)))
  // What ours appends now, no other disk has. It is sent in this turn, on sessions that are there: ours steps down soon.
  const killed = Promise.all(others.map((other) => other.kill()))
  const insert = (): Promise<unknown> => alone.exec("INSERT INTO t (b) VALUES ('alone')", [], { timeoutMs: 500 })
  const outcomes = await Promise.all([1, 2, 3].map(() => outcomeOf(insert())))
  await killed
  t.true(outcomes.includes('unknown'), outcomes.join())
  await ours!.kill()
  for (const other of others) await other.start()
  const leader = await cluster.leader()
  t.is(leader.kind, 'C')
  // Ours comes back with a log longer than the leader's, and is not asked about the difference until there is a new entry.
  await ours!.start()
  await sleep(10 * latencyMs)
  await db.exec("INSERT INTO t (b) VALUES ('after')")
  const texts = (await db.query('SELECT b FROM t ORDER BY a')).map(({ b }) => b)
  t.deepEqual(texts, ['all', 'after'])
  await cluster.identical('app')
  await cluster.leadBy(ours!)
  t.is(await rowCount(db), 2)
  await fill(cluster, 20)
  await cluster.identical('app')
})

test('a tail that a C leader wrote alone is cut by one of ours, and never applied', async (t) => {
  t.timeout(180_000)
  const cluster = await MixedCluster.start(t, ['C', 'ours', 'ours'])
  const [theirs, ...ours] = cluster.members
  await cluster.with((db) => db.exec(`${createTable}; CREATE TABLE alone (a)`), { database: 'app' })
  await cluster.identical('app')
  await cluster.leadBy(theirs!)
  const alone = cluster.client({ database: 'app', addresses: [theirs!.address] })
  await rowCount(alone)
  for (const member of ours) await member.kill()
  t.log(await outcomeOf(alone.exec('INSERT INTO alone VALUES (1)', [], { timeoutMs: 500 })))
  await theirs!.kill()
  for (const member of ours) await member.start()
  await fill(cluster, 5)
  // The first that it hears is a heartbeat, which fits its log up to that tail.
  await theirs!.start()
  await t.notThrowsAsync(cluster.identical('app'))
})

test('what one of ours acknowledged and nobody else knows to be committed is there under a C leader', async (t) => {
  t.timeout(180_000)
  const cluster = await MixedCluster.start(t, ['ours', 'C', 'C'])
  const db = cluster.client({ database: 'app' })
  await db.exec(createTable)
  for (let round = 0; round < 3; round++) {
    await cluster.leadBy(cluster.members[0]!)
    // Killed at the acknowledgement: the commit index would have come with the next message.
    await db.exec('INSERT INTO t (a) VALUES (?)', [round])
    await cluster.members[0]!.kill()
    // C 1.11 commits what it has inherited when the first statement asks for a barrier.
    t.is(await rowCount(db), round + 1)
    t.is((await cluster.leader()).kind, 'C')
    await cluster.members[0]!.start()
  }
  await cluster.identical('app')
})

test('databases with names that C takes from its clients and ours does not are kept by ours', async (t) => {
  const cluster = await MixedCluster.start(t, ['C', 'ours'])
  const [leader, ours] = cluster.members
  // C 1.18.1 ends the connection at the second.
  for (const name of [Buffer.from([0x61, 0xe9]), ...(cVersion === '1.18.1' ? [] : [Buffer.from('x-wal')])]) {
    const answers = await play(leader!.address, [ask.openBytes(name), ask.execSql('CREATE TABLE t (a)')])
    t.deepEqual(answers.slice(1), ['result 0/0'])
  }
  const db = cluster.client({ database: 'app' })
  await db.exec(createTable)
  await fill(cluster, 5)
  // From its own log as well.
  await ours!.kill()
  await ours!.start()
  await cluster.identical('app')
  await cluster.leadBy(ours!)
  t.is(await rowCount(db), 5)
  t.deepEqual(await play(ours!.address, [ask.open('x-wal')]), [
    'failure 14 "not a name a database can have: \\"x-wal\\""',
  ])
  // And the longest name of ours is one that C can apply.
  const longest = 'n'.repeat(504)
  t.regex((await play(ours!.address, [ask.open(`${longest}n`)])).join(), /^failure 14/)
  await cluster.with((client) => client.exec(createTable), { database: longest })
  await cluster.identical(longest)
  await cluster.identical('app')
  t.deepEqual(leader!.deaths, [])
})

test('no database is begun whose pages a C member would write into one with a longer name', async (t) => {
  const cluster = await MixedCluster.start(t, ['ours'], { flags: ['--snapshot-threshold=4', '--snapshot-trailing=4'] })
  const create = (database: string) => cluster.with((db) => db.exec(`CREATE TABLE ${database} (a)`), { database })
  // Among ours any order will do, and a snapshot brings them to C in one that it understands.
  for (const name of ['db10', 'db1']) await create(name)
  for (let i = 0; snapshotsIn(cluster.members[0]!.options.dir).length < 2; i++) await create(`other${i}`)
  await cluster.add(await cluster.launch('C'))
  await t.throwsAsync(create('db'), { code: 'CANNOT_OPEN', message: /C dqlite.*"db10"/ })
  await create('db100')
  await cluster.with((db) => db.exec('INSERT INTO db1 VALUES (1)'), { database: 'db1' })
  for (const name of ['db1', 'db10', 'db100']) await cluster.identical(name)
})

test('who takes over from C is warned of names that 1.11 has kept in one file, and so is who inspects', async (t) => {
  const cluster = await MixedCluster.start(t, ['C'])
  const [member] = cluster.members
  for (const database of ['a', 'ab', 'shop_log', 'shop'])
    await cluster.with((db) => db.exec(`CREATE TABLE ${database} (x)`), { database })
  await member!.stop()
  const warning = /database "shop" was made after "shop_log" by C dqlite/
  const remarks = (await inspect(member!.options.dir)).irregularities.filter((text) => text.includes('made after'))
  t.is(remarks.length, 1)
  t.regex(remarks[0]!, warning)
  await member!.start('ours')
  await eventually('the warning', () => warning.test(member!.lastWords))
})

test('reads from followers and watches go on whichever kind leads, and no C member is read from', async (t) => {
  const cluster = await MixedCluster.start(t, ['ours', 'C', 'ours'])
  const [ours, c, third] = cluster.members
  const writer = cluster.client({ database: 'app' })
  const reader = cluster.client({ database: 'app', readFrom: 'follower', probeTimeoutMs: 400 })
  await writer.exec(createTable)
  const counts = reader.watch('SELECT count(*) AS n FROM t')
  t.like((await counts.next()).value, [{ n: 0 }])
  let rows = 0
  for (const leader of [c!, ours!]) {
    await cluster.leadBy(leader)
    for (let i = 0; i < 2; i++) {
      const coming = counts.next()
      await writer.exec('INSERT OR REPLACE INTO t VALUES (?, 0)', [++rows], { idempotent: true })
      t.is(await rowCount(reader), rows)
      t.like((await coming).value, [{ n: rows }])
    }
  }
  const wire = await WireClient.open({ port: Number(ours!.address.split(':')[1]) }, 'app')
  t.teardown(() => wire.end())
  await eventually('the other one of ours is named', async () => {
    const position = await wire.ask({ type: 'position' })
    const followers = position.type === 'position' ? position.followers : []
    t.false(followers.includes(c!.address))
    return followers.includes(third!.address)
  })
})

test('doctor asks members of both kinds: those of C answer, and how far they are is unknown', async (t) => {
  const cluster = await MixedCluster.start(t, ['C', 'ours', 'ours'])
  const ask = { addresses: [cluster.addresses[0]!], answerTimeoutMs: 10_000, electionMs: 60_000 }
  const { diagnosis } = await surveyCluster(ask)
  t.is(diagnosis.verdict, 'healthy', diagnosis.advice)
  t.deepEqual(
    diagnosis.members.map(({ id, disk, answers }) => [id, disk, answers]),
    [
      [1n, undefined, true],
      [2n, 'good', true],
      [3n, 'good', true],
    ],
  )
})

test('a write says what it has changed whichever kind leads, whatever follows its semicolon', async (t) => {
  for (const kind of ['C', 'ours'] as const) {
    const db = (await MixedCluster.start(t, [kind])).client({ database: 'app' })
    await db.exec(createTable)
    for (const [i, tail] of [';\n', '; ; -- so', '; /* ; */ '].entries())
      t.deepEqual(await db.exec(`INSERT INTO t (b) SELECT '; -- '${tail}`), { changes: 1, lastInsertRowid: i + 1 })
  }
})

test('a query builder can set a PRAGMA at a C leader, as its migrations do', async (t) => {
  const db = (await MixedCluster.start(t, ['C'])).client({ database: 'app' })
  await db.transaction((tx) => execute(tx, 'PRAGMA user_version = 7', []))
  t.like(await db.query('PRAGMA user_version'), [{ user_version: 7 }])
})
