// Whole nodes: a member whose log is damaged comes back by itself.
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { freePorts } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/client/client.js'
import { Node } from '../../lib/node/node.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

const closedSegments = (dir: string): string[] =>
  readdirSync(dir)
    .filter((name) => /^\d{16}-\d{16}$/.test(name))
    .sort()

/** Three voters, of which the first leads. `dir` is that of the third. */
async function threeVoters(t: ExecutionContext) {
  const root = temporaryDirectory(t)
  const ports = await freePorts(4)
  const addressOf = (id: number): string => `127.0.0.1:${ports[id - 1]}`
  const warnings: string[] = []
  const start = async (id: number): Promise<Node> => {
    const node = await Node.start({
      id,
      address: addressOf(id),
      dir: path.join(root, String(id)),
      networkLatencyNs: 20_000_000,
      onWarning: (text) => warnings.push(text),
    })
    t.teardown(() => node.close())
    return node
  }
  const nodes = [await start(1), await start(2), await start(3)]
  const db = await connect({ addresses: nodes.map(({ address }) => address), database: 'app', timeoutMs: 30_000 })
  t.teardown(() => db.close())
  for (const id of [2, 3]) await db.add({ id: BigInt(id), address: addressOf(id) })
  await db.exec('CREATE TABLE t (a INTEGER PRIMARY KEY)')
  return { nodes, db, start, warnings, dir: path.join(root, '3') }
}

test('a member with a damaged segment fetches its log from the others, and votes again when it has it', async (t) => {
  const { nodes, db, start, warnings, dir } = await threeVoters(t)
  for (let a = 0; a < 20; a++) await db.exec('INSERT INTO t VALUES (?)', [a])
  await until(() => nodes[2]!.status.lastIndex === nodes[0]!.status.lastIndex)
  await nodes[2]!.close()

  const segment = closedSegments(dir)[0]!
  const bytes = readFileSync(path.join(dir, segment))
  bytes[bytes.byteLength >> 1]! ^= 1
  writeFileSync(path.join(dir, segment), bytes)

  const again = await start(3)
  const status = (): Node['status'] => again.status
  await db.exec('INSERT INTO t VALUES (20)')
  await until(() => !status().isCatchingUp && status().lastApplied === nodes[0]!.status.lastApplied)
  t.regex(warnings.join('\n'), /set aside/)
  t.notRegex(warnings.join('\n'), /handed over/)
  await until(() => !readdirSync(dir).includes('catch-up'))
  t.true(readdirSync(dir).some((name) => name.startsWith('corrupt-') && name.endsWith(segment)))

  // It counts again: without the second member its vote and its disk are the majority.
  await nodes[1]!.close()
  await db.exec('INSERT INTO t VALUES (21)')
  t.is((await db.query('SELECT a FROM t')).length, 22)
})

/** Ends the third, and leaves it a log of which nobody knows where it ended. */
async function loseSegment({ nodes, db, start, dir }: Awaited<ReturnType<typeof threeVoters>>): Promise<void> {
  let third = nodes[2]!
  // Each stop closes a segment.
  for (let a = 0; a < 3; a++) {
    if (a > 0) third = await start(3)
    await db.exec('INSERT INTO t VALUES (?)', [a])
    await until(() => third.status.lastPersisted === nodes[0]!.status.lastIndex)
    await third.close()
  }
  rmSync(path.join(dir, closedSegments(dir)[1]!))
}

test('a member that does not know how much it has lost gets the new term that it needs to vote again', async (t) => {
  const cluster = await threeVoters(t)
  const { nodes, db, start, warnings } = cluster
  await loseSegment(cluster)

  const third = await start(3)
  await until(() => !third.status.isCatchingUp)
  t.regex(warnings.join('\n'), /an entry of a term after \d/)
  t.regex(warnings.join('\n'), /handed over to server 2: server 3 has lost entries/)

  // It counts again: its vote elects the next leader.
  await nodes[1]!.close()
  await db.exec('INSERT INTO t VALUES (3)')
  t.is((await db.query('SELECT a FROM t')).length, 4)
})

test('that term waits while a voter is away without whom nobody would be elected', async (t) => {
  const cluster = await threeVoters(t)
  const { nodes, db, start, warnings } = cluster
  const fourth = await start(4)
  await db.add({ id: 4n, address: fourth.address })
  await db.assign(3n, 'standby')
  await loseSegment(cluster)
  const third = await start(3)
  await fourth.close()

  // As an App replaces a voter that has failed.
  await db.assign(3n, 'voter')
  // Each needs the third, and the leader ticks among them.
  for (let a = 3; a < 40; a++) await db.exec('INSERT INTO t VALUES (?)', [a])
  t.is(nodes[0]!.status.state, 'leader')
  t.notRegex(warnings.join('\n'), /handed over/)
  await db.remove(4n)
  await until(() => !third.status.isCatchingUp)
})

test('a standby beside the only voter gets that term too, and can be promoted', async (t) => {
  const cluster = await threeVoters(t)
  const { nodes, db, start } = cluster
  await db.remove(2n)
  await db.assign(3n, 'standby')
  await loseSegment(cluster)

  const third = await start(3)
  await until(() => !third.status.isCatchingUp && nodes[0]!.metrics().followers[0]?.lagEntries === 0)
  await db.assign(3n, 'voter')
  await db.exec('INSERT INTO t VALUES (3)')
  t.is((await db.query('SELECT a FROM t')).length, 4)
})
