// When a stream to a member is given up, on real sockets with TLS: they tell of their writes otherwise than plain ones.
import test, { type ExecutionContext } from 'ava'
import { once } from 'node:events'
import type net from 'node:net'
import tls from 'node:tls'
import { Credentials } from '../../lib/network/credentials.js'
import { dial } from '../../lib/network/dial.js'
import { Outbound, type OutboundOptions } from '../../lib/network/outbound.js'
import { tlsDial } from '../../lib/network/tls.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { Authority } from '../support/certificates.js'
import { rawServer, until } from './sockets.js'

const MiB = 1024 * 1024
const member = new Authority().issue({ names: ['127.0.0.1'] })

interface Stream {
  readonly send: (bytes: number) => void
  readonly outbound: Outbound
  readonly dialed: readonly net.Socket[]
  readonly ours: net.Socket
  /** Nobody reads it yet. */
  readonly theirs: net.Socket
}

async function connected(t: ExecutionContext, options: Partial<OutboundOptions> = {}): Promise<Stream> {
  const accepted: net.Socket[] = []
  const dialed: net.Socket[] = []
  const server = await rawServer((socket) =>
    accepted.push(new tls.TLSSocket(socket, { isServer: true, ...member }).on('error', () => undefined)),
  )
  const outbound = new Outbound(server.address, {
    id: 1n,
    to: 2n,
    address: 'a',
    crc32,
    sendQueueBytesMax: MiB,
    connectTimeoutMs: 60_000,
    reconnectMs: 400,
    progressTimeoutMs: 60_000,
    dial: async (...how) => {
      dialed.push(await tlsDial(dial, new Credentials(member))(...how))
      return dialed.at(-1)!
    },
    onLost: () => undefined,
    onRefused: () => undefined,
    track: () => undefined,
    ...options,
  })
  t.teardown(async () => {
    outbound.destroy()
    await server.close()
  })
  const send = (bytes: number): void => {
    outbound.queue([Buffer.alloc(bytes)])
    outbound.flush()
  }
  send(8)
  await until(() => dialed[0]?.writableLength === 0, 'connected')
  return { send, outbound, dialed, ours: dialed[0]!, theirs: accepted[0]! }
}

test.serial('a stream that is blocked is given up, also if it was idle before', async (t) => {
  const { send, ours } = await connected(t, { progressTimeoutMs: 100 })
  send(8)
  await once(ours, 'timeout')
  send(64 * MiB)
  await t.notThrowsAsync(until(() => ours.destroyed, 'it is given up'))
})

test.serial(
  'a queue that overflows is given up with its connection, unless a large message is on its way',
  async (t) => {
    for (const [firstBytes, isGivenUp] of [
      [MiB / 4, true],
      [64 * MiB, false],
    ] as const) {
      let isLost = false
      const { send, ours } = await connected(t, { onLost: () => (isLost = true) })
      const hasLost = (): boolean => isLost
      for (send(firstBytes); !hasLost();) send(MiB / 4)
      t.is(ours.destroyed, isGivenUp)
    }
  },
)

test.serial('a silent peer gets a new connection, also if it is sent two messages in a turn', async (t) => {
  const { send, ours, theirs } = await connected(t, { silenceTimeoutMs: 500 })
  theirs.resume()
  const isReplaced = (): boolean => {
    send(8)
    send(8)
    return ours.destroyed
  }
  await t.notThrowsAsync(until(isReplaced, 'it is replaced'))
})

test.serial('a large message is not given up while its bytes move', async (t) => {
  const { send, ours, theirs } = await connected(t)
  send(128 * MiB)
  for (let round = 0; round < 2; round++) {
    for (let bytes = 0; bytes < 40 * MiB && !ours.destroyed;) {
      const chunk = theirs.read() as Buffer | null
      if (chunk === null) await once(theirs, 'readable')
      else bytes += chunk.length
    }
    // As Node does, which sees nothing of a write before its end.
    ours.emit('timeout')
    t.false(ours.destroyed)
  }
})

for (const isHeard of [true, false])
  test.serial(
    `connections that end count ${isHeard ? 'as breaks if the peer is heard' : 'not if only a proxy took them'}`,
    async (t) => {
      let losses = 0
      const { send, outbound, dialed } = await connected(t, { reconnectMs: 1, onLost: () => void losses++ })
      for (let round = 0; round < 4; round++) {
        await until(() => dialed[round]?.writableLength === 0, 'connected')
        if (isHeard) outbound.heard()
        dialed[round]!.destroy()
        await until(() => losses > round, 'it is lost')
        send(8)
      }
      t.is(outbound.breaks.areFrequent, isHeard)
    },
  )
