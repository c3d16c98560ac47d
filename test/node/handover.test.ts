/** How long a leader that closes waits for its successor. */
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import type { Node } from '../../lib/node/node.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { StoppingDisk } from '../support/stopping-disk.js'
import { until } from '../support/wire.js'

const limits = { electionTimeoutMs: 60_000 }

test('a leader that closes while the disks of the others stall still answers what is under way, and has a successor', async (t) => {
  const disk = new StoppingDisk()
  const [leader, ...others] = (await startNodes(t, 3, (id) => ({ limits, ...(id > 1 && { disk }) }))) as [
    Node,
    Node,
    Node,
  ]
  t.teardown(() => disk.goOn())
  const client = clientOf(t, [leader])
  await client.exec('CREATE TABLE a (n)')
  await until(() => others.every(({ status }) => status.lastPersisted === leader.status.lastIndex))
  disk.isStopped = true
  const written = client.exec('INSERT INTO a VALUES (1)')
  await until(() => disk.waiting === 2)
  const stall = sleep(1200).then(() => disk.goOn())
  await Promise.all([written, leader.close(), stall])
  t.true(others.some(({ status }) => status.state === 'leader'))
})

test('it does not wait for a successor that is not there, and says so', async (t) => {
  const warnings: string[] = []
  const onWarning = (text: string): void => void warnings.push(text)
  const [leader, other] = (await startNodes(t, 2, { limits, onWarning })) as [Node, Node]
  await other.close()
  await leader.close()
  t.true(warnings.includes('leadership was not handed over: the successor cannot be reached'), warnings.join())
})
