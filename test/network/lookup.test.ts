/** Names whose addresses come late, or never. The system's resolver is one of the test's making. */
import test, { type ExecutionContext } from 'ava'
import dns from 'node:dns'
import { once } from 'node:events'
import net from 'node:net'
import { mock } from 'node:test'
import { Client } from '../../lib/client/client.js'
import { dial } from '../../lib/network/dial.js'
import { fakeServer } from '../support/client-setup.js'

/** An address with this name, and the look-ups that were begun: each ends when it is called. */
async function named(t: ExecutionContext, name: string, hosts = ['127.0.0.1']) {
  const server = net.createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const lookups: ((error: Error | null) => void)[] = []
  const { lookup } = dns
  const found = hosts.map((address) => ({ address, family: 4 }))
  const held: net.LookupFunction = (_, __, done) => void lookups.push((error) => done(error, found))
  Object.assign(dns, { lookup: held })
  t.teardown(() => {
    Object.assign(dns, { lookup })
    server.close()
  })
  return { address: `${name}:${(server.address() as net.AddressInfo).port}`, lookups }
}

const brief = { timeoutMs: 1 }
const patient = { timeoutMs: 60_000 }

test.serial('attempts that were given up leave one look-up behind, and its failure is not kept', async (t) => {
  const { address, lookups } = await named(t, 'gone.example')
  for (let i = 0; i < 5; i++) await t.throwsAsync(dial(address, brief), { code: 'NO_CONNECTION' })
  t.is(lookups.length, 1)
  const failing = dial(address, patient)
  lookups[0]!(Object.assign(new Error('no answer'), { code: 'EAI_AGAIN' }))
  await t.throwsAsync(failing, { message: /EAI_AGAIN/ })
  await t.throwsAsync(dial(address, brief))
  t.is(lookups.length, 2)
})

test.serial('an address that came too late for one attempt serves the next, but not for ever', async (t) => {
  const { address, lookups } = await named(t, 'slow.example')
  await t.throwsAsync(dial(address, brief), { code: 'NO_CONNECTION' })
  lookups[0]!(null)
  let next = dial(address, patient)
  t.is(lookups.length, 1)
  for (; lookups.length === 1; next = dial(address, patient)) (await next).destroy()
  lookups[1]!(null)
  ;(await next).destroy()
})

test.serial('of two addresses the slow one is tried again when the other refuses', async (t) => {
  const { address, lookups } = await named(t, 'two.example', ['127.0.0.1', '127.0.0.2'])
  const dialled = dial(address, patient)
  // Timers come before sockets: to Node it is as if the first address were far away.
  const heldMs = net.getDefaultAutoSelectFamilyAttemptTimeout() + 50
  setImmediate(() => lookups[0]!(null))
  setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, heldMs))
  const socket = await dialled
  t.is(socket.remoteAddress, '127.0.0.1')
  socket.destroy()
})

test.serial('a client finds its leader by a name whose first address is always that of somebody else', async (t) => {
  const leader = await fakeServer(t)
  const port = Number(leader.address.split(':')[1])
  const other = net.createServer((socket) => socket.destroy()).listen(port, '127.0.0.2')
  await once(other, 'listening')
  const found = ['127.0.0.2', '127.0.0.1'].map((address) => ({ address, family: 4 }))
  const nearestFirst: net.LookupFunction = (_, __, done) => done(null, found)
  const lookup = mock.method(dns, 'lookup', nearestFirst)
  t.teardown(() => {
    lookup.mock.restore()
    other.close()
  })
  await using client = new Client({ addresses: [`all.example:${port}`] })
  t.is((await client.leader()).address, leader.address)
})

test.serial('a name whose addresses all fail has the reason of each', async (t) => {
  const errors = ['EADDRNOTAVAIL', 'ECONNREFUSED'].map((code) => Object.assign(new Error(`connect ${code}`), { code }))
  const connect = mock.method(net, 'connect', () => new net.Socket().destroy(new AggregateError(errors)))
  t.teardown(() => connect.mock.restore())
  await t.throwsAsync(dial('localhost:1', patient), {
    message: 'cannot connect to localhost:1: connect EADDRNOTAVAIL; nobody listens there (ECONNREFUSED)',
  })
})

test.serial('one that never answers does not get all the time: the other may listen again soon', async (t) => {
  const errors = [{ code: 'ETIMEDOUT', address: '127.0.0.2' }, { code: 'ECONNREFUSED' }].map((fields) =>
    Object.assign(new Error(fields.code), fields),
  )
  const silent = new net.Socket()
  const sockets = [silent, new net.Socket().destroy(new AggregateError(errors))]
  const connect = mock.method(net, 'connect', () => sockets.pop())
  t.teardown(() => connect.mock.restore())
  await t.throwsAsync(dial('localhost:1', { timeoutMs: 10_000 }), { message: /ETIMEDOUT; nobody listens there/ })
  t.true(silent.destroyed)
})
