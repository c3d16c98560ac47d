/** What the doctor makes of members that it cannot talk to. */
import test from 'ava'
import { surveyCluster } from '../../lib/cli/survey.js'
import { Node } from '../../lib/node/node.js'
import { Authority } from '../support/certificates.js'
import { startNodes } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

test('members that want TLS are not taken for gone, and those that are gone not for such', async (t) => {
  const dirs = [1, 2, 3].map(() => temporaryDirectory(t))
  const nodes = await startNodes(t, 3, (id) => ({ dir: dirs[id - 1]! }))
  const last = nodes.pop()!
  await until(() => last.status.lastIndex === nodes[0]!.status.lastIndex)
  await Promise.all([last, ...nodes].map((node) => node.close()))
  const start = async (options: Parameters<typeof Node.start>[0]): Promise<void> => {
    const node = await Node.start(options)
    t.teardown(() => node.close())
  }
  await start({ id: last.id, address: last.address, dir: dirs[2]! })
  const advice = async (): Promise<string> =>
    (await surveyCluster({ addresses: [last.address], answerTimeoutMs: 30_000, electionMs: 0 })).diagnosis.advice
  t.regex(await advice(), /^There is no leader .* dqlite recover/)
  const tls = new Authority().issue({ names: ['127.0.0.1'] })
  await start({ id: 2, address: nodes[1]!.address, dir: dirs[1]!, tls })
  t.regex(await advice(), /cannot be told: .* somebody runs at 2 /)
})
