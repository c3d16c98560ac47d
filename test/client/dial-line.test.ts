// Many clients of one process that want a TLS connection at the same moment.
import test from 'ava'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { PassThrough } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Client } from '../../lib/client/client.js'
import { inLine } from '../../lib/client/dial-line.js'
import { rawServer, until } from '../network/sockets.js'
import { Authority } from '../support/certificates.js'

const hourMs = 3_600_000

test.serial('clients make sixteen TLS connections to an address at once, and hold up no other address', async (t) => {
  const tls = new Authority().issue({ names: ['127.0.0.1'] })
  const [mute, other] = [await rawServer((raw) => raw.resume()), await rawServer((raw) => raw.resume())]
  let dials = 0
  const count = (): void => void dials++
  subscribe('net.client.socket', count)
  const clients = [...Array<string>(20).fill(mute.address), other.address].map(
    (address) => new Client({ addresses: [address], tls, probeTimeoutMs: hourMs, timeoutMs: hourMs }),
  )
  const calls = Promise.allSettled(clients.map((client) => client.leader()))
  t.teardown(async () => {
    unsubscribe('net.client.socket', count)
    await Promise.all([...clients.map((client) => client.close({ timeoutMs: 0 })), calls])
    await Promise.all([mute.close(), other.close()])
  })
  await until(() => other.sockets.length === 1, 'the other address')
  t.is(dials, 16 + 1)
})

test.serial('a place goes to the newest who still waits, also after a failure, and none is lost', async (t) => {
  const begun: { signal: AbortSignal | undefined; end: (error?: Error) => void }[] = []
  const dial = inLine(
    (_, { signal }) =>
      new Promise((resolve, reject) =>
        begun.push({ signal, end: (error) => (error ? reject(error) : resolve(new PassThrough())) }),
      ),
  )
  for (let round = 0; round < 2; round++) {
    const callers = Array.from({ length: 19 }, () => new AbortController())
    const dials = Promise.allSettled(callers.map(({ signal }) => dial('a', { timeoutMs: hourMs, signal })))
    t.is(begun.length, 16)
    callers[18]!.abort()
    for (const { end } of begun.splice(0)) end(new Error('refused'))
    await nextTurn()
    const order = begun.map(({ signal }) => callers.findIndex((caller) => caller.signal === signal))
    t.deepEqual(order, [17, 16])
    for (const { end } of begun.splice(0)) end()
    t.like((await dials)[18], { reason: { code: 'ABORTED' } })
  }
})
