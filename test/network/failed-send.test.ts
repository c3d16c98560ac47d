/** A send that fails once, as for lack of memory. A file of its own: the addon's socket is replaced before anybody has it. */
import test from 'ava'
import { once } from 'node:events'
import { constants } from 'node:os'
import { text } from 'node:stream/consumers'
import { addon } from '../../lib/addon.js'
import { connectTo, rawServer, until } from './sockets.js'

const native = addon as {
  DirectSocket: new () => {
    write(chunk: Buffer, bytesMax: number): number
    writeAll(chunks: Buffer[], bytesMax: number): number
  }
}
const refused = Buffer.from('refused')
native.DirectSocket = class extends native.DirectSocket {
  override write(chunk: Buffer, bytesMax: number): number {
    return chunk === refused ? -constants.errno.ENOBUFS : super.write(chunk, bytesMax)
  }
  override writeAll(chunks: Buffer[], bytesMax: number): number {
    return chunks.includes(refused) ? -constants.errno.ENOBUFS : super.writeAll(chunks, bytesMax)
  }
}
const { DirectSocket } = await import('../../lib/network/direct-socket.js')

for (const chunks of [[refused], [refused, refused]])
  test(`nothing arrives behind a send that has failed, of ${chunks.length} at once`, async (t) => {
    const listener = await rawServer((socket) => socket.pause())
    t.teardown(() => listener.close())
    const client = await connectTo(listener.address)
    await until(() => listener.sockets.length === 1, 'the connection arrives')
    const server = DirectSocket.over(listener.sockets[0]!)
    server.write(Buffer.from('before'))
    server.cork()
    for (const chunk of chunks) server.write(chunk)
    server.uncork()
    server.write(Buffer.from('behind'))
    t.like(await once(server, 'error'), [{ code: 'ENOBUFS' }])
    t.is(await text(client), 'before')
  })
