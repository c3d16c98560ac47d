/** More clients than a leader can serve at once, and clients that never read: how long do the others wait, and what memory does it take? */
import { once } from 'node:events'
import net from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { encodeHandshake, encodeRequest, protocolVersion } from '../../lib/codec/client-protocol.js'
import { encodeParameters } from '../../lib/codec/tuple.js'
import { queuedBytes, residentBytes } from '../process-costs.js'
import type { Column, Figures } from '../report/measurement.js'
import type { RunningDqlite } from '../systems/dqlite.js'
import type { LoadOptions } from '../systems/system.js'
import { loadColumns, measureLoad, titleOf, type LoadCase } from './load.js'

export const overloadColumns: readonly Column[] = [
  ...loadColumns.filter(({ key }) => ['opsPerSecond', 'p50Ms', 'p99Ms', 'busy', 'errors'].includes(key)),
  { key: 'residentMB', title: 'then: leader MB', unit: 'MB' },
  { key: 'socketsMB', title: 'in its sockets MB', unit: 'MB' },
]

export interface OverloadCase extends LoadCase {
  /** Further connections, each of which has asked for a whole table and reads nothing. */
  readonly unread: number
}

/** Those that never read come last: their memory is given back later than the next row is measured. */
export const overloadCases: readonly OverloadCase[] = [
  { clients: 16, unread: 0 },
  { clients: 1000, unread: 0 },
  { clients: 16, unread: 1000 },
].flatMap((each) => (['select', 'insert'] as const).map((kind) => ({ kind, ...each })))

export const overloadTitle = (one: OverloadCase): string =>
  titleOf(one) + (one.unread > 0 ? `, and ${one.unread} that never read` : '')

const askEveryMs = 200

const scan = Buffer.concat([
  encodeHandshake(protocolVersion),
  encodeRequest({ type: 'open', name: 'bench', flags: 0n, vfs: '' }),
  encodeRequest({
    type: 'querySql',
    schema: 1,
    databaseId: 0n,
    sql: 'SELECT * FROM kv',
    params: encodeParameters([], 1),
  }),
])

export async function measureOverload(system: RunningDqlite, options: OverloadCase & LoadOptions): Promise<Figures> {
  await system.setUp()
  const leader = await system.cluster.leader()
  const port = Number(leader.options.address.split(':')[1])
  const sockets: net.Socket[] = []
  try {
    while (sockets.length < options.unread) {
      const socket = net.connect(port, '127.0.0.1').pause()
      sockets.push(socket)
      await once(socket, 'connect')
      socket.on('error', () => undefined).write(scan) // the node may close it
    }
    // Nobody tells that the leader has sent all that it can.
    for (let before = -1, now = 0; now > before; [before, now] = [now, await queuedBytes(port)]) await sleep(askEveryMs)
    const figures = await measureLoad(system, options)
    if ((await system.cluster.leader()) !== leader)
      throw new Error(`${overloadTitle(options)}: another member leads now`)
    return {
      ...figures,
      residentMB: (await residentBytes(leader.pid)) / 1e6,
      socketsMB: (await queuedBytes(port)) / 1e6,
    }
  } finally {
    for (const socket of sockets) socket.destroy()
  }
}
