/**
 * What readers see when leadership moves: a leader that was stopped for longer than its lease answers nothing old, nor does one
 * that only its readers can reach, and one that is asked to end hands over without a failed request.
 */
import test, { type ExecutionContext } from 'ava'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { joinAll } from '../../lib/cli/local-cluster.js'
import { NodeProcess } from '../../lib/cli/node-process.js'
import { Workload } from '../../lib/cli/workload.js'
import { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import type { ReadConsistency } from '../../lib/options.js'
import { Chance } from '../../lib/torture/chance.js'
import { FaultyNetwork } from '../../lib/torture/faulty-network.js'
import { startProcesses } from '../support/processes.js'

const rounds = 3

test.serial('a leader that was stopped and goes on gives no stale read (dissertation §6.4)', async (t) => {
  const cluster = await startProcesses(t)
  const readersMax = 8
  for (let round = 1; round <= rounds; round++) {
    const writer = new Client({ addresses: cluster.addresses, database: 'reads', timeoutMs: 20_000 })
    const reader = new Client({
      addresses: cluster.addresses,
      database: 'reads',
      timeoutMs: 20_000,
      sessionsMax: readersMax,
    })
    try {
      await writer.exec('CREATE TABLE IF NOT EXISTS v (n INTEGER)', [], { idempotent: true })
      await writer.exec('INSERT INTO v VALUES (?)', [2 * round - 1], { idempotent: true })
      const read = () => reader.query('SELECT max(n) AS n FROM v').then((rows) => rows[0]!['n'])
      // Sessions with the leader, all at work.
      t.deepEqual(
        await Promise.all(Array.from({ length: readersMax }, read)),
        Array.from({ length: readersMax }, () => 2 * round - 1),
      )
      const leader = await cluster.leader()
      leader.signal('SIGSTOP')
      try {
        const next = await cluster.leader()
        t.not(next.options.id, leader.options.id)
        const addresses = cluster.addresses.filter((address) => address !== leader.options.address)
        const other = new Client({ addresses, database: 'reads', timeoutMs: 20_000 })
        await other.exec('INSERT INTO v VALUES (?)', [2 * round], { idempotent: true })
        await other.close()
        // Acknowledged. These reads begin after it, and lie in the sockets of the one that is stopped.
        const reads = Array.from({ length: readersMax }, read)
        await sleep(50)
        leader.signal('SIGCONT')
        for (const value of await Promise.all(reads)) t.is(value, 2 * round)
      } finally {
        leader.signal('SIGCONT')
      }
    } finally {
      await writer.close()
      await reader.close()
    }
  }
})

/**
 * Three members, whose connections go through a network that can be cut. The first takes four times as long as the others to
 * notice that it is alone: by then they have another leader.
 */
async function startAroundSlowOne(t: ExecutionContext, readConsistency: ReadConsistency) {
  t.timeout(180_000)
  const dir = await mkdtemp(path.join(tmpdir(), 'dqlite-reads-'))
  const network = new FaultyNetwork(dir, new Chance(1))
  const nodes: NodeProcess[] = []
  t.teardown(async () => {
    for (const node of nodes) await node.kill('SIGKILL')
    await network.stop()
    await rm(dir, { recursive: true })
  })
  for (const [i, networkLatencyMs] of [160, 40, 40].entries()) {
    const { address, flags } = await network.addMember(`n${i + 1}`)
    const own = ['--network-latency-ns', String(networkLatencyMs * 1e6), '--read-consistency', readConsistency]
    nodes.push(
      await NodeProcess.start({
        id: BigInt(i + 1),
        address,
        dir: path.join(dir, String(i + 1)),
        flags: [...flags, ...own],
      }),
    )
  }
  const [slow, ...others] = nodes.map(({ options }) => options.address)
  await joinAll([slow!, ...others])
  return { network, slow: slow!, others }
}

for (const readConsistency of ['lease', 'readIndex'] as const)
  test.serial(`a leader that only its readers can reach gives no stale read: ${readConsistency}`, async (t) => {
    const { network, slow, others } = await startAroundSlowOne(t, readConsistency)
    // Nothing happens to the connections of the reader. The writer is on the side of the others.
    const reader = new Client({ addresses: [slow], database: 'reads', sessionsMax: 1 })
    const writer = new Client({ addresses: others, database: 'reads', dial: await network.dialFrom('c1') })
    const read = async (timeoutMs: number) => {
      const [row] = await reader.query('SELECT n FROM v', [], { timeoutMs })
      return Number(row!['n'])
    }
    const leads = () =>
      reader.leader({ timeoutMs: 1000 }).then(
        ({ address }) => address === slow,
        () => false,
      )
    try {
      await reader.exec('CREATE TABLE v (n INTEGER)')
      await reader.exec('INSERT INTO v VALUES (0)')
      // On a busy machine it may lose its leadership before it should, or notice too early that it has: once more then.
      for (let n = 1, hasLed = false; !hasLed; n++) {
        while (!(await leads())) await reader.transfer(1n).catch(() => undefined)
        // What is asked again is answered without JavaScript, as long as that is permitted.
        for (let i = 0; i < 5; i++) t.is(await read(20_000), n - 1)
        const heal = network.impose((from, to) => ((from === 'n1') === (to === 'n1') ? undefined : { isCut: true }))
        await writer.exec('UPDATE v SET n = ?', [n], { timeoutMs: 60_000 })
        // Acknowledged, so it is seen by whatever is asked from now on, if that is answered.
        hasLed = await leads()
        const seen = await read(1000).catch((error: unknown) => {
          if (error instanceof DqliteError) return n
          throw error
        })
        t.is(seen, n, 'a stale read')
        heal()
      }
    } finally {
      await reader.close({ timeoutMs: 0 })
      await writer.close({ timeoutMs: 0 })
    }
  })

test.serial('a leader that is asked to end hands over: no request fails, none has an unknown outcome', async (t) => {
  // No stall of a busy machine is taken for a dead leader: that would be another election, with unknown outcomes.
  const cluster = await startProcesses(t, { networkLatencyMs: 500 })
  const workload = new Workload({ addresses: cluster.addresses, clients: 6, timeoutMs: 4000 })
  t.teardown(() => workload.stop().catch(() => undefined))
  await workload.start()
  for (let round = 0; round < rounds; round++) {
    await sleep(500)
    const leader = await cluster.leader()
    const beganMs = performance.now()
    const ended = leader.kill('SIGTERM')
    await workload.nextAcknowledgement()
    await ended
    await sleep(200)
    t.log(`no write for ${workload.ledger.longestPauseMs(beganMs).toFixed(1)} ms`)
    await cluster.restart(leader)
  }
  await workload.stop()
  t.deepEqual({ unknown: workload.ledger.unknown.size, refused: workload.ledger.refused }, { unknown: 0, refused: 0 })
})
