/** Commands whose write may have happened say so: whoever repeats it would have it twice. */
import test, { type ExecutionContext } from 'ava'
import { once } from 'node:events'
import { Server, type AddressInfo } from 'node:net'
import type { Node } from '../../lib/node/node.js'
import { fakeServer } from '../support/client-setup.js'
import { dqlite, dqliteInterrupted } from '../support/command.js'
import type { FakeServer } from '../support/fake-server.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { until } from '../support/wire.js'

fewAtOnce()

const doubt = 'it may have happened all the same: look before you repeat it\n'

/** A cluster of one, which commits nothing as long as its disk is stopped. */
async function withStoppedDisk(t: ExecutionContext) {
  const disk = new StoppingDisk()
  const [node] = (await startNodes(t, 1, { disk })) as [Node]
  const client = clientOf(t, [node])
  await client.exec('CREATE TABLE a (b)')
  disk.isStopped = true
  t.teardown(() => disk.goOn())
  const isWriting = () => until(() => disk.waiting > 0)
  return { node, client, disk, isWriting }
}

test('a statement that was sent and not answered may have been executed, which its command says', async (t) => {
  const { node, client, disk } = await withStoppedDisk(t)
  const { status, stderr } = await dqlite(
    'shell',
    '-s',
    node.address,
    '--timeout',
    '3000',
    'app',
    'INSERT INTO a VALUES (1)',
  )
  t.is(status, 1)
  t.true(stderr.endsWith(doubt), stderr)
  disk.goOn()
  await client.exec('INSERT INTO a VALUES (2)')
  t.is((await client.query('SELECT * FROM a')).length, 2)
})

test('Ctrl-C ends a statement, and a change of the cluster, and says that they may have happened', async (t) => {
  const { node, client, disk, isWriting } = await withStoppedDisk(t)
  const expected = { status: 130, stdout: '', stderr: `dqlite: ended by Ctrl-C; ${doubt}` }
  t.deepEqual(
    await dqliteInterrupted(isWriting, 'shell', '-s', node.address, 'app', 'INSERT INTO a VALUES (1)'),
    expected,
  )
  disk.goOn()
  await client.exec('INSERT INTO a VALUES (2)')
  t.is((await client.query('SELECT * FROM a')).length, 2)
  disk.isStopped = true
  const add = ['cluster', 'add', '-s', node.address, '127.0.0.1:1', '--id', '2', '--role', 'spare']
  t.deepEqual(await dqliteInterrupted(isWriting, ...add), expected)
})

test('a role that is listed, and not committed, is not said to hold', async (t) => {
  const { node, client, disk, isWriting } = await withStoppedDisk(t)
  const added = client.add({ id: 2, address: '127.0.0.1:1', role: 'spare' }, { timeoutMs: 120_000 })
  await isWriting()
  const assign = () => dqlite('cluster', 'assign', '-s', node.address, '--timeout', '3000', '2', 'spare')
  t.like(await assign(), { status: 1, stdout: '' })
  disk.goOn()
  await added
})

test('a removal that is listed, and not committed, is not said to hold', async (t) => {
  const { node, client, disk, isWriting } = await withStoppedDisk(t)
  disk.goOn()
  await client.add({ id: 2, address: '127.0.0.1:1', role: 'spare' })
  disk.isStopped = true
  const removed = client.remove(2, { timeoutMs: 120_000 })
  await isWriting()
  const { stderr } = await dqlite('cluster', 'remove', '-s', node.address, '--timeout', '3000', '2')
  t.regex(stderr, /"2" is not listed, but the list may not be committed yet .* until then\n$/)
  disk.goOn()
  await removed
})

test('Ctrl-C after a handover says that it has happened', async (t) => {
  let isLookedFor = false
  const server: FakeServer = await fakeServer(t, ({ type }, connection) => {
    if (type === 'transfer') return undefined
    isLookedFor = server.asked('transfer') > 0
    return isLookedFor ? connection.send(new Uint8Array()) : undefined
  })
  const { stderr } = await dqliteInterrupted(
    () => until(() => isLookedFor),
    'cluster',
    'transfer',
    '-s',
    server.address,
  )
  t.regex(stderr, /leadership was handed over.*\n.*ended by Ctrl-C\n$/)
})

test('Ctrl-C ends what waits for a node that does not answer, and the look at a cluster', async (t) => {
  const { node } = await withStoppedDisk(t)
  const nobody = new Server()
  await new Promise<void>((resolve) => nobody.listen(0, '127.0.0.1', resolve))
  t.teardown(() => nobody.close())
  const { port } = nobody.address() as AddressInfo
  const isAsked = async (): Promise<void> => void (await once(nobody, 'connection'))
  const add = ['cluster', 'add', '-s', node.address, `127.0.0.1:${port}`, '--id', '2', '--timeout', '3600000']
  t.deepEqual(await dqliteInterrupted(isAsked, ...add), {
    status: 130,
    stdout: '',
    stderr: 'dqlite: ended by Ctrl-C\n',
  })
  const status = ['cluster', 'status', '-s', `${node.address},127.0.0.1:${port}`, '--timeout', '3600000']
  t.is((await dqliteInterrupted(isAsked, ...status)).status, null)
})

test('what only reads did nothing that could be doubted', async (t) => {
  const { node } = await withStoppedDisk(t)
  const slow = 'WITH RECURSIVE c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c) SELECT max(i) FROM c'
  const { stderr } = await dqlite('shell', '-s', node.address, '--timeout', '2000', 'app', slow)
  t.regex(stderr, /took longer than 2000 ms/)
  t.notRegex(stderr, /may have happened/)
})

test('help of a command that does not exist says which', async (t) => {
  t.is((await dqlite('help', 'shel')).stderr, 'dqlite: there is no command shel; see dqlite --help\n')
  t.is(
    (await dqlite('cluster', 'help', 'stat')).stderr,
    'dqlite: there is no command stat; see dqlite cluster --help\n',
  )
  t.regex((await dqlite('help', 'cluster', 'add')).stdout, /^Usage: dqlite cluster add /)
  t.regex((await dqlite('help', 'shell', 'app')).stdout, /^Usage: dqlite shell /)
})
