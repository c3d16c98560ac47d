/**
 * The kernel's network is seen to do what it says, to sockets and to real processes. All of it runs in namespaces, so this
 * file runs itself again in them.
 */
import test, { type ExecutionContext } from 'ava'
import { mkdtemp, rm } from 'node:fs/promises'
import type net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { NodeProcess } from '../../lib/cli/node-process.js'
import { Transport } from '../../lib/network/transport.js'
import type { Message } from '../../lib/raft/types.js'
import { Chance } from '../../lib/torture/chance.js'
import { isInNamespaces, KernelNetwork, runInNamespaces, whyNoNamespaces } from '../../lib/torture/kernel-network.js'
import { nemeses, type Fault, type NemesisName } from '../../lib/torture/nemeses.js'
import type { ClientPlace, LinkFault } from '../../lib/torture/network.js'
import { TortureCluster } from '../../lib/torture/torture-cluster.js'
import { until } from '../support/wire.js'

const ava = path.join(import.meta.dirname, '../../../node_modules/ava/entrypoints/cli.js')

if (!isInNamespaces())
  test('the tests of this file hold in namespaces', async (t) => {
    const why = await whyNoNamespaces()
    if (why !== undefined) t.log(`not tried here: ${why}`)
    t.is(why === undefined ? await runInNamespaces([ava, import.meta.filename]) : 0, 0)
  })
else {
  /** Long enough for bytes that are not held to arrive. */
  const nothingMs = 300
  const echo = `
    const server = require('node:net').createServer((socket) => socket.on('error', () => {}).pipe(socket))
    server.listen(9001, () => console.log('ready 9001'))`

  const makeNetwork = async (t: ExecutionContext): Promise<{ dir: string; network: KernelNetwork }> => {
    // The space is what `ip` would take for the end of a path.
    const dir = await mkdtemp(path.join(tmpdir(), 'dqlite kernel-'))
    t.teardown(() => rm(dir, { recursive: true }))
    return { dir, network: new KernelNetwork(dir) }
  }

  /** An echo on a machine called n1, and connections to it. */
  const startEcho = async (t: ExecutionContext) => {
    const { dir, network } = await makeNetwork(t)
    t.teardown(() => network.stop())
    const { address, launcher } = await network.addMember('n1')
    const start = () =>
      NodeProcess.start({ id: 1n, address, dir, command: [process.execPath, '-e', echo], launcher: launcher! })
    let process_ = await start()
    t.teardown(() => process_.kill('SIGKILL'))
    const connect = async (place: ClientPlace, timeoutMs = 20_000) => {
      const socket = await (await network.dialFrom(place))(address, { timeoutMs })
      // Nobody tells it that the network is gone.
      t.teardown(() => socket.destroy())
      const heard = { text: '', end: '' }
      socket.on('data', (chunk: Buffer) => (heard.text += chunk.toString()))
      socket.on('error', (error: NodeJS.ErrnoException) => (heard.end = error.code!))
      return { socket, heard }
    }
    const impose = (fault: LinkFault, isMeant: (from: string, to: string) => boolean) =>
      network.impose((from, to) => (isMeant(from, to) ? fault : undefined))
    const restart = async () => (process_ = await start())
    return { network, connect, impose, restart, kill: () => process_.kill('SIGKILL') }
  }

  const say = async (socket: net.Socket, heard: { readonly text: string }, text: string) => {
    socket.write(text)
    await until(() => heard.text.endsWith(text))
  }

  for (const [way, isMeant] of [
    ['there', (from: string, to: string) => from === 'c1' && to === 'n1'],
    ['back', (from: string, to: string) => from === 'n1' && to === 'c1'],
  ] as const)
    test.serial(`a cut on the way ${way} is silent, is for one place, and ends`, async (t) => {
      const { connect, impose } = await startEcho(t)
      const { socket, heard } = await connect('c1')
      const other = await connect('c2')
      await say(socket, heard, 'one')
      const heal = impose({ isCut: true }, isMeant)
      socket.write('two')
      await say(other.socket, other.heard, 'two')
      await t.throwsAsync(connect('c1', nothingMs), { message: /did not accept a connection within/ })
      t.deepEqual(heard, { text: 'one', end: '' })
      heal()
      await until(() => heard.text === 'onetwo')
      await connect('c1')
      t.pass()
    })

  test.serial('a machine that is gone says nothing, and the next one knows no connection', async (t) => {
    const { network, connect, kill, restart } = await startEcho(t)
    const { socket, heard } = await connect('c1')
    await say(socket, heard, 'one')
    network.unplug('n1')
    await kill()
    await t.throwsAsync(connect('c1', nothingMs), { message: /did not accept a connection within/ })
    await sleep(nothingMs)
    t.deepEqual(heard, { text: 'one', end: '' })
    t.false(socket.destroyed)
    network.replace('n1')
    await restart()
    socket.write('two')
    await until(() => socket.destroyed)
    t.deepEqual(heard, { text: 'one', end: 'ECONNRESET' })
  })

  test.serial('members replace a connection whose packets vanish, and no other, without waiting for TCP', async (t) => {
    const { connect, impose, network } = await startEcho(t)
    await connect('c1')
    const address = '10.0.1.2:9001'
    const dial = await network.dialFrom('c1')
    const sockets: net.Socket[] = []
    const transport = new Transport({
      id: 1n,
      address: '10.0.0.3:9001',
      crc32: () => 0,
      sendQueueBytesMax: 1 << 20,
      connectTimeoutMs: 1000,
      reconnectMs: 100,
      progressTimeoutMs: 3_600_000,
      silenceTimeoutMs: 3_600_000,
      stallTimeoutMs: 200,
      dial: async (to, options) => {
        const socket = await dial(to, options)
        sockets.push(socket)
        return socket
      },
      onMessage: () => undefined,
      onSnapshot: () => undefined,
      onUnreachable: () => undefined,
    })
    t.teardown(() => transport.close())
    const timeoutNow: Message = { type: 'timeoutNow', term: 1, last: { index: 1, term: 1 } }
    const send = () => transport.send([{ to: 2n, address, message: timeoutNow }])
    // One word after a pause is no reason, nor is a peer that acknowledges and never answers.
    for (const pauseMs of [500, 500, 50, 50, 50, 50, 50, 50, 50, 50, 50, 50]) {
      send()
      await sleep(pauseMs)
    }
    t.is(sockets.length, 1)
    const heal = impose({ isCut: true }, (_, to) => to === 'c1')
    const speaking = setInterval(send, 20)
    t.teardown(() => clearInterval(speaking))
    await until(() => sockets[0]!.destroyed)
    heal()
    await until(() => sockets.length > 1)
    t.pass()
  })

  /** With the first of many seeds for which it meets the leader. */
  const meetLeader = async (cluster: TortureCluster, name: NemesisName, words: (leader: string) => RegExp) => {
    for (let seed = 1; seed < 50; seed++) {
      const leader = (await cluster.leader())!
      const fault: Fault = (await nemeses[name](cluster, new Chance(seed)))!
      if (words(leader.name).test(fault.text)) return { fault, leader }
      await fault.end()
      await cluster.heal()
    }
    throw new Error(`no seed makes ${name} meet the leader`)
  }

  for (const [name, words] of [
    ['partition', (leader: string) => new RegExp(`^partition ${leader}( c2| c3)* \\| .*c1`)],
    ['vanish', (leader: string) => new RegExp(`^the machine of ${leader} is gone`)],
  ] as const)
    test.serial(`${name}: when the leader is gone without a word another one leads, and it comes back`, async (t) => {
      const { dir, network } = await makeNetwork(t)
      const cluster = await TortureCluster.start({ dir, nodes: 3, chance: new Chance(3), network })
      t.teardown(() => cluster.stop())
      const client = await cluster.client({ database: 'test', probeTimeoutMs: 200 }, 'c1')
      t.teardown(() => client.close({ timeoutMs: 0 }))
      await client.exec('CREATE TABLE written (id INTEGER PRIMARY KEY)')
      const { fault, leader } = await meetLeader(cluster, name, words)
      t.log(fault.text)
      // A read is asked again by itself, a write that was on its way is not.
      t.deepEqual(await client.query('SELECT id FROM written'), [])
      await client.exec('INSERT INTO written VALUES (1)')
      t.not((await client.leader()).address, leader.address)
      await fault.end()
      await cluster.heal()
      t.is(cluster.running.length, 3)
      t.deepEqual(cluster.deaths, [])
    })
}
