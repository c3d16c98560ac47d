/** Mistakes around a recovery: members that it took for lost come back, or it is done on each survivor. */
import test, { type ExecutionContext } from 'ava'
import { readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { connect } from '../../lib/client/client.js'
import { Node } from '../../lib/node/node.js'
import { limitsOf } from '../../lib/simulator/window.js'
import { recover } from '../../lib/storage/offline.js'
import { freeAddresses, temporaryRoot } from '../app/support.js'
import { until } from '../support/wire.js'

/** Voters 1, 2 and 3 run, and have the same log. */
async function oldCluster(t: ExecutionContext) {
  const root = temporaryRoot(t)
  const addresses = await freeAddresses(4)
  const addressOf = (id: number): string => addresses[id - 1]!
  const dirOf = (id: number): string => path.join(root, String(id))
  const warnings: string[] = []
  const start = async (id: number): Promise<Node> => {
    const onWarning = (text: string): void => void (id === 1 && warnings.push(text))
    const node = await Node.start({
      id,
      address: addressOf(id),
      dir: dirOf(id),
      networkLatencyNs: 20_000_000,
      // Who catches up sees every configuration.
      limits: limitsOf('1'),
      onWarning,
    })
    t.teardown(() => node.close())
    return node
  }
  const connectToFirst = async () => {
    const client = await connect({ addresses: [addressOf(1)], database: 'db' })
    t.teardown(() => client.close())
    return client
  }

  const old = await Promise.all([1, 2, 3].map(start))
  const before = await connectToFirst()
  for (const id of [2, 3]) await before.add({ id, address: addressOf(id), role: 'voter' })
  await before.exec('CREATE TABLE t (n)')
  await until(() => old.every(({ status }) => status.lastPersisted === old[0]!.status.lastIndex))
  const leftOut = (id = 1): string[] => readdirSync(dirOf(id)).filter((name) => name.includes('left-out'))
  return { old, before, start, connectToFirst, addressOf, dirOf, warnings, leftOut }
}

/** They have stopped, after those of `removed` were removed in turn; 1 was recovered as the only one, and runs. */
async function recovered(t: ExecutionContext, removed: readonly number[] = []) {
  const { old, before, start, connectToFirst, addressOf, dirOf, warnings, leftOut } = await oldCluster(t)
  for (const id of removed) await before.remove(id)
  await before.close()
  await Promise.all(old.map((node) => node.close()))

  await recover(dirOf(1), [{ id: 1, address: addressOf(1), role: 'voter' }])
  warnings.length = 0
  const survivor = await start(1)
  return { survivor, client: await connectToFirst(), start, addressOf, dirOf, warnings, leftOut }
}

test('an old majority that comes back neither stops a recovered member nor overwrites it, also after its restart', async (t) => {
  const { survivor, client, start, warnings } = await recovered(t)
  await client.exec('INSERT INTO t VALUES (1)')
  const old = await Promise.all([2, 3].map(start))
  await until(() => old.some(({ status }) => status.state === 'leader'))

  await until(() => warnings.length > 0)
  t.regex(warnings.join('\n'), /server [23] .* refused: a recovery has left it out.*dqlite-left-out-[23]/)
  await client.exec('INSERT INTO t VALUES (2)')

  await survivor.close()
  warnings.length = 0
  const again = await start(1)
  await until(() => warnings.length > 0)
  t.is(again.status.state, 'leader')
  t.deepEqual([...(await client.query('SELECT n FROM t'))], [{ n: 1 }, { n: 2 }])
})

test('who is added again under such an id takes part, and is no longer noted', async (t) => {
  const { survivor, client, start, addressOf, dirOf, warnings, leftOut } = await recovered(t)
  t.deepEqual(leftOut(), ['dqlite-left-out-2', 'dqlite-left-out-3'])
  rmSync(dirOf(2), { recursive: true })
  await start(2)
  await client.add({ id: 2, address: addressOf(2), role: 'voter' })
  await client.exec('INSERT INTO t VALUES (1)')
  await survivor.close()
  t.deepEqual(leftOut(), ['dqlite-left-out-3'])
  t.deepEqual(warnings, [])
})

test('a member that fetches its log again admits who was added since the recovery, not who was a member before it', async (t) => {
  const { survivor, client, start, addressOf, dirOf, leftOut } = await recovered(t)
  rmSync(dirOf(2), { recursive: true })
  const [second] = await Promise.all([2, 4].map(start))
  for (const id of [4, 2]) await client.add({ id, address: addressOf(id), role: 'voter' })
  await second!.close()
  await survivor.close()
  // As if it had missed that.
  writeFileSync(path.join(dirOf(1), 'dqlite-left-out-2'), '')
  const segment = path.join(dirOf(1), readdirSync(dirOf(1)).sort()[0]!)
  writeFileSync(segment, readFileSync(segment).fill(0xff, 50, 60))

  const again = await start(1)
  t.true(again.status.isCatchingUp)
  // An entry of the new term, which 2 lacks.
  await client.exec('INSERT INTO t VALUES (1)')
  await until(() => !again.status.isCatchingUp)
  const back = await start(2)
  await until(() => back.status.lastPersisted >= again.status.lastPersisted)
  await client.transfer(2)
  await until(() => !again.isLeftOut(2n))
  await again.close()
  t.deepEqual(leftOut(), ['dqlite-left-out-3'])
})

test('who was removed by the last change is left out too, for that may not have been committed; not who went earlier', async (t) => {
  const { leftOut } = await recovered(t, [3, 2])
  t.deepEqual(leftOut(), ['dqlite-left-out-2'])
})

test('two survivors that were both recovered get the rows of the one that has more, and keep out who was left out', async (t) => {
  const { old, before, start, connectToFirst, addressOf, dirOf, leftOut } = await oldCluster(t)
  await old[1]!.close()
  // Where 2 will have the entry of its recovery.
  await before.exec('INSERT INTO t VALUES (1)')
  await before.close()
  await old[2]!.close()
  await old[0]!.close()
  const list = [1, 2].map((id) => ({ id, address: addressOf(id), role: 'voter' as const }))
  for (const { id } of list) await recover(dirOf(id), list)

  const both = await Promise.all([1, 2].map(start))
  const client = await connectToFirst()
  await client.exec('CREATE TABLE other (n)')
  if ((await client.leader()).id === 1n) await client.transfer(2)
  t.deepEqual([...(await client.query('SELECT n FROM t'))], [{ n: 1 }])
  await Promise.all(both.map((node) => node.close()))
  t.deepEqual([1, 2].map(leftOut), [['dqlite-left-out-3'], ['dqlite-left-out-3']])
})
