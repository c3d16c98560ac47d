/** A C member behind a narrow link. It says nothing while a message arrives, so its leader hears no majority. */
import anyTest, { type ExecutionContext } from 'ava'
import net from 'node:net'
import { pipeline } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePorts } from '../../lib/cli/node-process.js'
import { dial } from '../../lib/network/dial.js'
import { Node } from '../../lib/node/node.js'
import { rawServer } from '../network/sockets.js'
import { cMissing, latencyMs, MemberProcess } from '../support/members.js'
import { clientOf } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'

const test = cMissing === undefined ? anyTest : anyTest.skip

const bytesPerMs = 10_000

/** The address of a relay to that port. Members write to each other on connections of their own, and get no answers there. */
async function narrowWayTo(t: ExecutionContext, port: number): Promise<string> {
  async function* slowly(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    for await (const chunk of chunks) yield await sleep(chunk.length / bytesPerMs, chunk)
  }
  const relay = await rawServer((socket) => {
    pipeline(socket, slowly, net.connect(port, '127.0.0.1')).catch(() => socket.destroy())
  })
  t.teardown(() => relay.close())
  return relay.address
}

test('an entry that takes several election timeouts to reach a needed C voter is committed in the end', async (t) => {
  const [ourPort, cPort] = await freePorts(2)
  const c = await MemberProcess.start('C', { id: 2, address: `127.0.0.1:${cPort}`, dir: temporaryDirectory(t) })
  t.teardown(() => c.kill())
  const way = await narrowWayTo(t, cPort!)
  const node = await Node.start({
    id: 1,
    address: `127.0.0.1:${ourPort}`,
    dir: temporaryDirectory(t),
    networkLatencyNs: latencyMs * 1e6,
    dial: (_address, options) => dial(way, options),
  })
  t.teardown(() => node.close())
  const db = clientOf(t, [node])
  await db.exec('CREATE TABLE t (b)')
  await db.add({ id: 2, address: c.address, role: 'voter' })
  // With a key: the outcome of the first try is unknown, and on a busy machine an election may have come before it.
  await db.exec('INSERT INTO t VALUES (zeroblob(40e6))', [], { key: 'large' })
  t.deepEqual(await db.query('SELECT length(b) AS n FROM t'), [{ n: 40e6 }])
})
