/** How long a leader that closes, or gives up its vote, waits for its successor. */
import type { Socket } from 'node:net'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import test, { type ExecutionContext } from 'ava'
import { Client } from '../../lib/client/client.js'
import type { DqliteError } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import type { Node } from '../../lib/node/node.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { until } from '../support/wire.js'

fewAtOnce()

const limits = { electionTimeoutMs: 60_000 }

test('a leader that closes while the disks of the others stall still answers what is under way, and has a successor', async (t) => {
  const disk = new StoppingDisk()
  const [leader, ...others] = (await startNodes(t, 3, (id) => ({ limits, ...(id > 1 && { disk }) }))) as [
    Node,
    Node,
    Node,
  ]
  t.teardown(() => disk.goOn())
  const client = clientOf(t, [leader])
  await client.exec('CREATE TABLE a (n)')
  await until(() => others.every(({ status }) => status.lastPersisted === leader.status.lastIndex))
  disk.isStopped = true
  const written = client.exec('INSERT INTO a VALUES (1)')
  await until(() => disk.waiting === 2)
  const stall = sleep(1200).then(() => disk.goOn())
  await Promise.all([written, leader.close(), stall])
  t.true(others.some(({ status }) => status.state === 'leader'))
})

test('it does not wait for a successor that is not there, and says so', async (t) => {
  const warnings: string[] = []
  const onWarning = (text: string): void => void warnings.push(text)
  const [leader, other] = (await startNodes(t, 2, { limits, onWarning })) as [Node, Node]
  await other.close()
  await leader.close()
  t.true(warnings.includes('leadership was not handed over: the successor cannot be reached'), warnings.join())
})

/** A leader that takes its own vote, while the disks of the others keep that from being committed. */
async function leaving(t: ExecutionContext, change: (client: Client) => Promise<void>) {
  const disk = new StoppingDisk()
  // Beyond the patience of any test.
  const options = { limits: { electionTimeoutMs: 3_600_000 } }
  const [leader, ...others] = (await startNodes(t, 3, (id) => ({ ...options, ...(id > 1 && { disk }) }))) as [
    Node,
    Node,
    Node,
  ]
  t.teardown(() => disk.goOn())
  const client = clientOf(t, [leader, ...others])
  await client.exec('CREATE TABLE a (n)')
  await until(() => others.every(({ status }) => status.lastPersisted === leader.status.lastIndex))
  disk.isStopped = true
  const changed = change(clientOf(t, [leader]))
  await until(() => disk.waiting === 2)
  return { leader, others, client, changed, disk }
}

test('a leader that is removed, or a spare, keeps no client waiting for a successor of which it will not hear', async (t) => {
  for (const change of [(by: Client) => by.remove(1n), (by: Client) => by.assign(1n, 'spare')]) {
    const { client, changed, disk } = await leaving(t, change)
    disk.goOn()
    await changed
    await t.notThrowsAsync(client.exec('INSERT INTO a VALUES (1)'))
  }
})

test('a leader that gives up its vote answers the writes that are committed with that change', async (t) => {
  for (const change of [(by: Client) => by.remove(1n), (by: Client) => by.assign(1n, 'standby')]) {
    const disk = new StoppingDisk()
    const nodes = await startNodes(t, 3, (id) => ({ limits, ...(id > 1 && { disk }) }))
    t.teardown(() => disk.goOn())
    const [leader, ...others] = nodes as [Node, Node, Node]
    const client = clientOf(t, nodes)
    await client.exec('CREATE TABLE a (n)')
    const { lastIndex } = leader.status
    await until(() => others.every(({ status }) => status.lastPersisted === lastIndex))
    disk.isStopped = true
    // The disks stand still over the first: the second shares their next write with the change.
    const calls: Promise<unknown>[] = []
    const write = (): Promise<unknown> => client.exec('INSERT INTO a VALUES (1)')
    for (const call of [write, write, () => change(client)]) {
      calls.push(call())
      await until(() => others.every(({ status }) => status.lastIndex === lastIndex + calls.length))
    }
    disk.goOn()
    await t.notThrowsAsync(Promise.all(calls))
    t.is(leader.status.state, 'follower')
  }
})

test('a leader that closes while it removes itself sees that through, and has a successor', async (t) => {
  const { leader, others, changed, disk } = await leaving(t, (by) => by.remove(1n))
  const closed = leader.close()
  disk.goOn()
  await t.notThrowsAsync(Promise.all([changed, closed]))
  await until(() => others.some(({ status }) => status.state === 'leader'))
})

/** What `act` sends after `hold` does not arrive: it crosses the end of its connection. */
async function crossing(
  t: ExecutionContext,
  act: (client: Client, hold: () => void) => Promise<unknown>,
  hasDatabase = true,
): Promise<Client> {
  const nodes = await startNodes(t, 3, () => ({ limits }))
  const other = clientOf(t, nodes)
  await other.exec('CREATE TABLE a (n)')
  const sockets: Socket[] = []
  const client = new Client({
    addresses: [nodes[0]!.address],
    ...(hasDatabase && { database: 'app' }),
    dial: async (...how) => sockets[sockets.push(await dial(...how)) - 1]!,
  })
  t.teardown(() => client.close())
  await client.members()
  let closed: Promise<void> | undefined
  await act(client, () => {
    if (closed === undefined) for (const socket of sockets) socket.cork()
    closed ??= nodes[0]!.close()
  })
  await closed
  return other
}

test('a write that is on its way while its leader closes goes on with the next one', async (t) => {
  const other = await crossing(t, (client, hold) => {
    hold()
    return client.exec('INSERT INTO a VALUES (1)')
  })
  t.deepEqual([...(await other.query('SELECT n FROM a'))], [{ n: 1 }])
})

test('so does a COMMIT that travels with the FINALIZE of a closed statement', async (t) => {
  const other = await crossing(t, (client, hold) =>
    client.transaction(async (tx) => {
      const statement = await tx.prepare('INSERT INTO a VALUES (1)')
      await statement.exec()
      await statement.close()
      hold()
    }),
  )
  t.deepEqual([...(await other.query('SELECT n FROM a'))], [{ n: 1 }])
})

test('so does a text with a transaction in it, which a ROLLBACK follows', async (t) => {
  const other = await crossing(t, (client, hold) => {
    hold()
    return client.exec('BEGIN; INSERT INTO a VALUES (1); COMMIT')
  })
  t.deepEqual([...(await other.query('SELECT n FROM a'))], [{ n: 1 }])
})

test('so does a change of members, on a connection without a database', async (t) => {
  const add = (client: Client, hold: () => void): Promise<void> => {
    hold()
    return client.add({ id: 9, address: '127.0.0.1:9', role: 'spare' })
  }
  const other = await crossing(t, add, false)
  t.is((await other.members()).length, 4)
})

test('a write that the addon has run by itself is not said to be undone when its leader closes', async (t) => {
  const disk = new StoppingDisk()
  const [node] = (await startNodes(t, 1, () => ({ disk }))) as [Node]
  const client = clientOf(t, [node])
  await client.exec('CREATE TABLE a (n)')
  const write = (): Promise<unknown> => client.exec('INSERT INTO a VALUES (?)', [1])
  for (let i = 0; i < 3; i++) await write()
  disk.isStopped = true
  const written = t.throwsAsync<DqliteError>(write())
  await until(() => disk.waiting === 1)
  const closed = node.close()
  const error = await written.finally(() => disk.goOn())
  await closed
  t.like(error, { code: 'LEADERSHIP_LOST', outcome: 'unknown' })
})

/** Closes an only voter while a write is on its way to its disk, behind whatever `before` begins. */
async function closeAlone(t: ExecutionContext, before?: (client: Client) => Promise<void>): Promise<void> {
  const disk = new StoppingDisk()
  const [node] = (await startNodes(t, 1, () => ({ disk, limits }))) as [Node]
  t.teardown(() => disk.goOn())
  const client = clientOf(t, [node])
  await client.exec('CREATE TABLE a (n)')
  const other = await clientOf(t, [node]).connect()
  disk.isStopped = true
  const begun = before?.(clientOf(t, [node]))
  if (begun !== undefined) await until(() => disk.waiting === 1)
  const lastIndex = node.status.lastIndex + 1
  const written = client.exec('INSERT INTO a VALUES (1)')
  await until(() => node.status.lastIndex === lastIndex && disk.waiting === 1)
  const closed = node.close()
  await nextTurn()
  other.exec('INSERT INTO a VALUES (2)').catch(() => undefined) // it looks for a leader until the test ends
  await Promise.race([written, until(() => node.metrics().writersQueued === 1)]).finally(() => disk.goOn())
  t.like(await written, { changes: 1 })
  await Promise.all([begun, closed])
  t.is(node.status.lastIndex, lastIndex)
}

test('the only voter commits what is in its log before it closes, and begins nothing more', (t) => closeAlone(t))

test('so it does behind a change of members that is not committed yet', (t) =>
  closeAlone(t, (client) => client.add({ id: 9, address: '127.0.0.1:9', role: 'spare' })))

test('a leader that closes does not get leadership back from a successor that closes, too', async (t) => {
  const nodes = await startNodes(t, 5, { limits })
  const [first, ...others] = nodes as [Node, ...Node[]]
  const leads = ({ status }: Node): boolean => status.state === 'leader'
  await clientOf(t, nodes).exec('CREATE TABLE a (n)') // for a client it stays a little longer
  const closed = first.close()
  await until(() => others.some((each) => leads(each) && each.status.commitIndex === each.status.lastIndex))
  const second = others.find(leads)!
  await Promise.all([closed, second.close()])
  t.not(first.status.state, 'leader')
  t.true(others.some((each) => each !== second && leads(each)))
})
