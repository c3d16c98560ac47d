/** A leader whose certificate is out of time while its links go on (decision 37). The clock is this file's; that of OpenSSL stays. */
import test, { type ExecutionContext } from 'ava'
import { Client } from '../../lib/client/client.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { Node } from '../../lib/node/node.js'
import { Authority } from '../support/certificates.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

const dayMs = 86_400_000
const inDays = (days: number): Date => new Date(Date.now() + days * dayMs)
const authority = new Authority('tests only: lasting', undefined, { notBefore: inDays(-900), notAfter: inDays(900) })
const limits = { heartbeatMs: 100, electionTimeoutMs: 1500, slowDiskMs: 500 }
const lasting = [-100, 100] as const

/** Three voters whose certificates are valid between these days. The first leads; then the clock is set to `day`. */
async function start(t: ExecutionContext, lives: readonly (readonly [number, number])[], day: number) {
  const warnings: string[] = []
  const nodes: Node[] = []
  for (const [i, port] of (await freePorts(3)).entries()) {
    const [from, to] = lives[i]!
    const tls = authority.issue({ names: ['127.0.0.1'], notBefore: inDays(from), notAfter: inDays(to) })
    const options = { id: i + 1, address: `127.0.0.1:${port}`, dir: temporaryDirectory(t), limits, tls }
    const node = await Node.start({ ...options, onWarning: (text) => warnings.push(text) })
    t.teardown(() => node.close())
    nodes.push(node)
  }
  await using client = new Client({ addresses: [nodes[0]!.address], tls: authority.issue(), timeoutMs: 30_000 })
  for (const { id, address } of nodes.slice(1)) await client.add({ id, address })
  const { now } = Date
  t.teardown(() => void (Date.now = now))
  Date.now = () => now() + day * dayMs
  await until(() => warnings.some((text) => text.includes('its certificate is not valid at')))
  return { nodes, warnings }
}

for (const [how, day] of [
  ['has expired', 3],
  ['is not valid yet', -3],
] as const)
  test.serial(`a leader whose certificate ${how} hands over`, async (t) => {
    const { nodes, warnings } = await start(t, [[-2, 2], lasting, lasting], day)
    await until(() => nodes.slice(1).some(({ status }) => status.state === 'leader'))
    t.regex(warnings.join(), /handed over to server \d: the certificate of this one is not valid now/)
  })

for (const [how, other] of [
  ['has expired', [-100, 2]],
  ['ends within the hour', [-100, 3.02]],
] as const)
  test.serial(`but not if that of a voter whom the majority would need ${how}`, async (t) => {
    const { nodes, warnings } = await start(t, [[-2, 2], lasting, other], 3)
    await new Promise(setImmediate) // a handover would have begun with the warning
    t.notRegex(warnings.join(), /handed over/)
    t.is(nodes[0]!.status.state, 'leader')
  })
