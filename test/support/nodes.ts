/**
 * Nodes in this process, as objects; ended with the test. The first one leads at once and, with a node's own patience, for as
 * long as the test lasts. Knows nothing of what is tested.
 */
import type { ExecutionContext } from 'ava'
import { freePorts } from '../../lib/cli/node-process.js'
import { Client, type ClientOptions } from '../../lib/client/client.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { Node } from '../../lib/node/node.js'
import { smallReserve, temporaryDirectory } from './temporary.js'
import { windowLimits } from './window.js'

/** Node 1 founds the cluster, the others are its voters. `options` are those of each. */
export async function startNodes(
  t: ExecutionContext,
  size: number,
  options: Partial<NodeOptions> | ((id: number) => Partial<NodeOptions>) = {},
): Promise<Node[]> {
  const nodes: Node[] = []
  const ports = await freePorts(size)
  for (const [i, port] of ports.entries()) {
    const id = i + 1
    const dir = temporaryDirectory(t)
    const own = typeof options === 'function' ? options(id) : options
    const limits = { ...smallReserve, ...windowLimits(), ...own.limits }
    const node = await Node.start({ id, address: `127.0.0.1:${port}`, dir, ...own, limits })
    t.teardown(() => node.close())
    nodes.push(node)
  }
  await using client = new Client({ addresses: [nodes[0]!.address], timeoutMs: 30_000 })
  for (const { id, address } of nodes.slice(1)) await client.add({ id, address })
  return nodes
}

export function clientOf(t: ExecutionContext, nodes: readonly Node[], options: Partial<ClientOptions> = {}): Client {
  const addresses = nodes.map(({ address }) => address)
  const client = new Client({ addresses, database: 'app', timeoutMs: 30_000, ...options })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  return client
}
