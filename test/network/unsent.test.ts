/** What the system keeps for a client that does not read, which no figure of the process shows. */
import test from 'ava'
import { once } from 'node:events'
import { buffer } from 'node:stream/consumers'
import { queuedBytes } from '../../bench/process-costs.js'
import { encodeHandshake, encodeRequest } from '../../lib/codec/client-protocol.js'
import { Credentials } from '../../lib/network/credentials.js'
import { dial } from '../../lib/network/dial.js'
import { Listener } from '../../lib/network/listener.js'
import { tlsDial } from '../../lib/network/tls.js'
import { Authority } from '../support/certificates.js'

const answer = Buffer.alloc(8 * 2 ** 20, 'answer')

for (const credentials of [undefined, new Credentials(new Authority().issue({ names: ['127.0.0.1'] }))])
  test(`the system keeps little for a client that does not read${credentials ? ', with TLS' : ''}`, async (t) => {
    const listener = await Listener.listen({
      bind: '127.0.0.1:0',
      connectionsMax: 1,
      ...(credentials && { credentials }),
      onClient: ({ socket }) => void socket.end(answer),
      onPeer: ({ socket }) => socket.destroy(),
    })
    t.teardown(() => listener.close())
    const client = await (credentials ? tlsDial(dial, credentials) : dial)(listener.address, { timeoutMs: 60_000 })
    t.teardown(() => void client.destroy())
    client.write(Buffer.concat([encodeHandshake(), encodeRequest({ type: 'leader' })]))
    await once(client, 'readable')
    const queued = await queuedBytes(Number(listener.address.split(':')[1]))
    t.true(queued > 0 && queued < 2 ** 20, `${queued} bytes`)
    t.true(answer.equals(await buffer(client)), 'all arrives when it does read')
  })
