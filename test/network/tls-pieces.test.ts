/** What Node is given to encrypt at once, which is the memory that it keeps for the connection. */
import test, { type ExecutionContext } from 'ava'
import { randomBytes } from 'node:crypto'
import type net from 'node:net'
import { buffer } from 'node:stream/consumers'
import { Exchange } from '../../lib/client/exchange.js'
import { encodeHandshake } from '../../lib/codec/client-protocol.js'
import { Credentials } from '../../lib/network/credentials.js'
import { dial } from '../../lib/network/dial.js'
import { nodeTls } from '../../lib/network/openssl.js'
import { tlsDial } from '../../lib/network/tls.js'
import { Authority } from '../support/certificates.js'

const pieceBytes = 256 * 1024

/** `writes`: the bytes of each call that reaches Node's own socket. */
async function connect(t: ExecutionContext) {
  const pem = new Authority().issue({ names: ['127.0.0.1'] })
  const received = Promise.withResolvers<Buffer>()
  const server = nodeTls().createServer(pem, (accepted) => received.resolve(buffer(accepted)))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => void server.close())
  const address = `127.0.0.1:${(server.address() as net.AddressInfo).port}`
  const socket = (await tlsDial(dial, new Credentials(pem))(address, { timeoutMs: 60_000 })) as net.Socket
  t.teardown(() => void socket.destroy())
  const writes: number[] = []
  const [write, writev] = [socket._write.bind(socket), socket._writev!.bind(socket)]
  socket._write = (chunk: Uint8Array, encoding, done) => {
    writes.push(chunk.length)
    write(chunk, encoding, done)
  }
  socket._writev = (chunks, done) => {
    writes.push(chunks.reduce((bytes, { chunk }) => bytes + (chunk as Uint8Array).length, 0))
    writev(chunks, done)
  }
  return { address, socket, writes, received: received.promise }
}

for (const [what, sizes] of [
  ['one large message', [4_000_000]],
  ['messages that are large only together', [200_000, 200_000, 8, 200_000]],
] as const)
  test(`a client with TLS writes ${what} in pieces, and all of it arrives in order`, async (t) => {
    const { address, socket, writes, received } = await connect(t)
    const messages = sizes.map((size) => randomBytes(size))
    new Exchange(address, socket, { messageBytesMax: 1024 }).write(messages.map((message) => [message]))
    socket.end()
    t.true(Buffer.concat([encodeHandshake(), ...messages]).equals(await received))
    t.is(Math.max(...writes), pieceBytes)
  })
