/**
 * Leaders that die, and leaders that fall silent, in the middle of a workload. The same plot as `dqlite start`, with
 * assertions: every acknowledged row is on every node, no refused row is anywhere.
 */
import test, { type ExecutionContext } from 'ava'
import { setTimeout as sleep } from 'node:timers/promises'
import { gatherEvidence, judge } from '../../lib/cli/evidence.js'
import type { LocalCluster } from '../../lib/cli/local-cluster.js'
import { Workload, workloadDatabase } from '../../lib/cli/workload.js'
import { Client } from '../../lib/client/client.js'
import { startProcesses } from '../support/processes.js'

const writeMs = 1000
const clients = 6
/** Who waits for a silent leader gives up after this. */
const timeoutMs = 4000

async function startWorkload(t: ExecutionContext, cluster: LocalCluster): Promise<Workload> {
  const workload = new Workload({ addresses: cluster.addresses, clients, timeoutMs })
  // A test that has failed must not leave its writers behind; what they met is not its failure.
  t.teardown(() => workload.stop().catch(() => undefined))
  await workload.start()
  return workload
}

async function holds(t: ExecutionContext, cluster: LocalCluster, workload: Workload): Promise<void> {
  const evidence = await gatherEvidence(cluster.addresses, workloadDatabase)
  const { faults, unknownPresent } = judge(evidence, workload.ledger)
  t.deepEqual(faults, [])
  const { acknowledged, unknown, refused } = workload.ledger
  t.log(`${acknowledged.size} acknowledged, ${unknown.size} unknown (${unknownPresent} there), ${refused} refused`)
}

test.serial('who waits for a write is told when none comes, and what has ended the writers', async (t) => {
  const cluster = await startProcesses(t)
  const workload = await startWorkload(t, cluster)
  for (const node of cluster.nodes) node.signal('SIGSTOP')
  const untilNoneComes = async (timeoutMs: number): Promise<void> => {
    // Answers may be on their way.
    for (;;) await workload.nextAcknowledgement({ timeoutMs })
  }
  try {
    await t.throwsAsync(untilNoneComes(50), { code: 'TIMEOUT', message: /no write succeeded within 50 ms/ })
  } finally {
    for (const node of cluster.nodes) node.signal('SIGCONT')
  }
  await using db = new Client({ addresses: cluster.addresses, database: workloadDatabase })
  await db.exec('DROP TABLE IF EXISTS event', [], { idempotent: true })
  await t.throwsAsync(untilNoneComes(60_000), { message: /no such table: event/ })
})

test.serial('a leader that is killed twice under load loses no acknowledged row', async (t) => {
  const cluster = await startProcesses(t)
  const workload = await startWorkload(t, cluster)
  for (let round = 0; round < 2; round++) {
    await sleep(writeMs)
    const leader = await cluster.leader()
    const killedAtMs = performance.now()
    await leader.kill('SIGKILL')
    const next = await cluster.leader()
    t.not(next.options.id, leader.options.id)
    await workload.nextAcknowledgement()
    t.log(`no write for ${Math.round(workload.ledger.longestPauseMs(killedAtMs))} ms`)
    await cluster.restart(leader)
  }
  await sleep(writeMs)
  await workload.stop()
  await holds(t, cluster, workload)
})

test.serial('a leader that is stopped and continued finds a successor and follows it', async (t) => {
  const cluster = await startProcesses(t)
  const workload = await startWorkload(t, cluster)
  await sleep(writeMs)
  const leader = await cluster.leader()
  leader.signal('SIGSTOP')
  t.teardown(() => leader.signal('SIGCONT'))
  // Whoever asks the silent one must not wait for it.
  const next = await cluster.leader()
  t.not(next.options.id, leader.options.id)
  await workload.nextAcknowledgement()
  leader.signal('SIGCONT')
  await sleep(writeMs)
  await workload.stop()
  await holds(t, cluster, workload)
})

test.serial('a follower that is killed and comes back is not noticed by the writers, and has everything', async (t) => {
  const cluster = await startProcesses(t, { networkLatencyMs: 400 })
  const workload = await startWorkload(t, cluster)
  await sleep(writeMs)
  const leader = await cluster.leader()
  const follower = cluster.nodes.find((node) => node !== leader)!
  await follower.kill('SIGKILL')
  await sleep(writeMs)
  await cluster.restart(follower)
  await sleep(writeMs)
  await workload.stop()
  t.is((await cluster.leader()).options.id, leader.options.id)
  t.is(workload.ledger.unknown.size, 0)
  t.is(workload.ledger.refused, 0)
  await holds(t, cluster, workload)
})

test.serial('a cluster that loses all its nodes at once comes back with every acknowledged row', async (t) => {
  const cluster = await startProcesses(t)
  const workload = await startWorkload(t, cluster)
  await sleep(writeMs)
  const nodes = [...cluster.nodes]
  await Promise.all(nodes.map((node) => node.kill('SIGKILL')))
  for (const node of nodes) await cluster.restart(node)
  await workload.nextAcknowledgement()
  await workload.stop()
  await holds(t, cluster, workload)
})
