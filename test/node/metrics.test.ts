/** What a node says of itself in figures, beside what has really happened. */
import test from 'ava'
import { DurationCounter } from '../../lib/node/metrics.js'
import type { Node } from '../../lib/node/node.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { until } from '../support/wire.js'

test('durations are counted in buckets that include the smaller ones', (t) => {
  const durations = new DurationCounter()
  durations.add(0.05)
  durations.add(3, 10)
  durations.add(60_000)
  const { count, sumMs, buckets } = durations.read()
  t.is(count, 12)
  t.is(sumMs, 60_030.05)
  const upTo = (ms: number) => buckets.find(({ upToMs }) => upToMs === ms)!.count
  t.deepEqual([upTo(0.1), upTo(2.5), upTo(5), upTo(10_000)], [1, 1, 11, 11])
})

test('a cluster says who leads, what was committed and how far the others are', async (t) => {
  const nodes = await startNodes(t, 3)
  const client = clientOf(t, nodes)
  await client.exec('CREATE TABLE a (x)')
  for (let i = 0; i < 10; i++) await client.exec('INSERT INTO a VALUES (zeroblob(8000))')
  const [leader, second] = nodes as [Node, Node]
  const { address } = leader
  const metrics = leader.metrics()
  t.is(metrics.state, 'leader')
  t.is(metrics.role, 'voter')
  t.is(metrics.id, '1')
  t.deepEqual(metrics.leader, { id: metrics.id, address })
  t.is(metrics.transactions, 11)
  t.is(metrics.commitDurations.count, 11)
  t.true(metrics.commitDurations.sumMs > 0)
  t.true(metrics.appendDurations.count > 0)
  t.true(metrics.log.bytes > 80_000)
  t.is(metrics.log.entries, metrics.lastIndex)
  t.deepEqual(metrics.snapshot, { index: 0, bytes: 0 })
  t.true(metrics.connections >= 1)
  const [app] = metrics.databases
  t.is(app!.name, 'app')
  t.true(app!.bytes > 80_000)
  t.is(app!.connections, 1)
  t.deepEqual(
    metrics.followers.map(({ id, role }) => `${id} ${role}`),
    ['2 voter', '3 voter'],
  )
  await until(() => leader.metrics().followers.every(({ lagEntries, isHeard }) => lagEntries === 0 && isHeard))

  const follower = second.metrics()
  t.is(follower.state, 'follower')
  t.deepEqual(follower.followers, [])
  t.is(follower.transactions, 0)
  t.is(follower.leader?.address, address)
  t.deepEqual(JSON.parse(JSON.stringify(follower)), follower, 'it is plain JSON')
})

test('statements are counted by their shape, wherever they run, and shown without their values', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.exec('CREATE TABLE a (id INTEGER PRIMARY KEY, name)')
  const costOf = async (sql: string) => (await client.metrics())!.statements!.find((each) => each.sql === sql)!

  // From the second time on the addon answers these by itself, on connections that all clients share.
  for (let id = 1; id <= 10; id++) await client.exec('INSERT INTO a VALUES (?, ?)', [id, 'secret'])
  await client.exec("INSERT INTO a VALUES (11, 'secret'), (12, 'secret')")
  await t.throwsAsync(client.exec("INSERT INTO a VALUES (1, 'secret')"))
  t.like(await costOf('INSERT INTO a VALUES (?, ?)'), { database: 'app', runs: 12, failures: 1, scannedRows: 0 })

  for (let i = 0; i < 3; i++) await client.query(`SELECT id FROM a WHERE "name" = 'secret ${i}'`)
  t.like(await costOf('SELECT id FROM a WHERE "name" = ?'), { runs: 3, scannedRows: 3 * 11 })

  // Given up on the loop, run again on a worker; and rows in many batches.
  const numbers = 'WITH RECURSIVE n(i) AS (SELECT ? UNION ALL SELECT i + ? FROM n LIMIT ?)'
  await client.query(`${numbers} SELECT sum(i) FROM n`, [1, 1, 500_000])
  await client.query(`${numbers} SELECT i FROM n`, [1, 1, 20_000])
  const [sum, rows] = [await costOf(`${numbers} SELECT sum(i) FROM n`), await costOf(`${numbers} SELECT i FROM n`)]
  t.deepEqual([sum.runs, rows.runs], [1, 1])
  t.true(sum.longestMs > 0 && sum.totalMs >= sum.longestMs)
  t.false(JSON.stringify(await client.metrics()).includes('secret'))
})

test('what the addon has tried by itself, and then left to JavaScript, is one run', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.exec('CREATE TABLE a (id INTEGER PRIMARY KEY)')
  const [insert, remove] = ['INSERT INTO a VALUES (?)', 'DELETE FROM a WHERE id = ?']
  const [json, blobs] = ['SELECT json(?)', 'SELECT zeroblob(?) FROM a']
  for (const id of [1, 2, 3]) await client.exec(insert, [id])
  await t.throwsAsync(client.exec(insert, [1]))
  for (const id of [3, 3, 3, 3]) await client.exec(remove, [id])
  for (const text of ['1', '2', '3']) await client.query(json, [text])
  await t.throwsAsync(client.query(json, ['no JSON']))
  for (const bytes of [1, 1, 1, 5000]) await client.query(blobs, [bytes])

  const { statements } = (await client.metrics())!
  const costOf = (sql: string) => statements!.find((each) => each.sql === sql)
  t.like(costOf(insert), { runs: 4, failures: 1 })
  t.like(costOf(remove), { runs: 4, failures: 0 })
  t.like(costOf(json), { runs: 4, failures: 1 })
  t.like(costOf(blobs), { runs: 4, failures: 0 })
})

test('a stream that is left has not failed, an exec that gives rows has', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!])
  // Rows for the first message, then a search without an end.
  const numbers = 'WITH RECURSIVE n(i) AS (SELECT ? UNION ALL SELECT i + ? FROM n) SELECT i FROM n WHERE i < ?'
  for await (const _ of client.stream(numbers, [1, 1, 400])) break
  await t.throwsAsync(client.exec('SELECT 1'))

  const costOf = (sql: string) => node!.metrics().statements!.find((each) => each.sql === sql)
  await until(() => costOf(numbers)?.runs === 1)
  t.like(costOf(numbers), { failures: 0 })
  t.like(costOf('SELECT ?'), { runs: 1, failures: 1 })
})

test('a statement that is cut says so, whatever its letters', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.query(`SELECT '${'密'.repeat(3000)}' WHERE false`)
  t.is((await client.metrics())!.statements![0]!.sql, 'SELECT ? …')
})

test('without a file descriptor to ask the system with there are figures all the same', async (t) => {
  const [node] = await startNodes(t, 1)
  const rss = process.memoryUsage.rss.bind(process.memoryUsage)
  process.memoryUsage.rss = () => {
    throw new Error('EMFILE: too many open files, uv_resident_set_memory')
  }
  try {
    t.like(node!.metrics(), { id: '1', processBytes: 0 })
  } finally {
    process.memoryUsage.rss = rss
  }
})

test('how far a member is behind is not guessed before it has said so', async (t) => {
  const [leader] = await startNodes(t, 1)
  const client = clientOf(t, [leader!])
  await client.exec('CREATE TABLE a (x)')
  await client.add({ id: 9n, address: '127.0.0.1:1', role: 'spare' })
  t.deepEqual(
    leader!.metrics().followers.map(({ id, lagEntries }) => [id, lagEntries]),
    [['9', undefined]],
  )
})

test('a snapshot is counted, and a stopped node can still be asked', async (t) => {
  const limits = { snapshotThreshold: 8, snapshotTrailing: 8 }
  const [node] = await startNodes(t, 1, { limits })
  const client = clientOf(t, [node!])
  await client.exec('CREATE TABLE a (x)')
  for (let i = 0; i < 10; i++) await client.exec('INSERT INTO a VALUES (1)')
  await until(() => node!.metrics().snapshotsTaken > 0)
  t.true(node!.metrics().snapshot.index >= 8)
  t.true(node!.metrics().snapshot.bytes >= 8192)
  await client.close()
  await node!.close()
  t.is(node!.metrics().connections, 0)
})

test('any member tells its metrics over the wire, also one that does not lead', async (t) => {
  const [leader, follower] = await startNodes(t, 2)
  const client = clientOf(t, [leader!])
  await client.exec('CREATE TABLE a (x)')
  const told = await client.metrics()
  t.is(told?.transactions, 1)
  t.is(told?.leader?.address, leader!.address)
  const { id, state, leader: known } = (await client.metrics({ address: follower!.address }))!
  t.deepEqual({ id, state, known }, { id: '2', state: 'follower', known: { id: '1', address: leader!.address } })
})
