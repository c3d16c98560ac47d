/** Names whose addresses come late, or never. The system's resolver is one of the test's making. */
import test, { type ExecutionContext } from 'ava'
import dns from 'node:dns'
import { once } from 'node:events'
import net from 'node:net'
import { dial } from '../../lib/network/dial.js'

/** An address with this name, and the look-ups that were begun: each ends when it is called. */
async function named(t: ExecutionContext, name: string) {
  const server = net.createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const lookups: ((error: Error | null) => void)[] = []
  const { lookup } = dns
  const held: net.LookupFunction = (_, __, done) =>
    void lookups.push((error) => done(error, [{ address: '127.0.0.1', family: 4 }]))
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
