/**
 * The leader goes. Killed: milliseconds until the next write succeeds. Asked to end, or to hand over: the longest gap
 * between two acknowledged writes of a client that goes on writing, and how many of its requests failed.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import type { Column, Figures } from '../report/measurement.js'
import type { DqliteCluster } from '../systems/dqlite-cluster.js'
import { runGenerator } from '../systems/generator.js'
import type { EtcdCluster } from '../systems/etcd.js'
import type { OtherCluster } from '../systems/other-cluster.js'
import { whenAvailable, type RqliteCluster } from '../systems/rqlite.js'

export const failoverColumns: readonly Column[] = [{ key: 'ms', title: 'next write after ms', unit: 'ms' }]
export const handoverColumns: readonly Column[] = [
  { key: 'gapMs', title: 'longest gap ms', unit: 'ms' },
  { key: 'failed', title: 'failed requests', unit: 'count' },
  { key: 'written', title: 'writes', unit: 'count' },
]

const limitMs = 60_000
const settleMs = 1000
const steadyMs = 700
const writers = 4
const createTable = 'CREATE TABLE IF NOT EXISTS fo (t INTEGER)'
const insert = 'INSERT INTO fo VALUES (?)'

/** With the Go generator where there is one, else with our client. Then the dead node comes back. */
export async function measureFailover(cluster: DqliteCluster, loadgen: string | undefined): Promise<Figures> {
  let ms: number
  if (loadgen !== undefined) {
    const args = ['--workload', 'failover', '--pid-file-dir', cluster.pidDir, '--timeout', `${limitMs}ms`]
    ms = Number((await runGenerator(loadgen, ['--addr', cluster.addresses.join(), ...args]))['ms'])
  } else {
    const client = new Client({ addresses: cluster.addresses, database: 'bench', timeoutMs: limitMs })
    try {
      await client.exec(createTable)
      const leader = await cluster.leader()
      const beganMs = performance.now()
      await leader.kill('SIGKILL')
      await client.exec(insert, [Date.now()], { idempotent: true })
      ms = performance.now() - beganMs
    } finally {
      await client.close()
    }
  }
  await mend(cluster)
  return { ms }
}

export async function measureEtcdFailover(cluster: EtcdCluster): Promise<Figures> {
  const { ms } = await cluster.ask('failover', { pids: cluster.pids.join() })
  await mend(cluster)
  return { ms: ms! }
}

/** A member that stays is asked, which passes the write on to the next leader. */
export async function measureRqliteFailover(cluster: RqliteCluster): Promise<Figures> {
  const { follower, killLeader } = await cluster.roles()
  await follower.exec(createTable)
  const beganMs = performance.now()
  await killLeader()
  await whenAvailable(() => follower.exec(insert, Date.now()))
  const ms = performance.now() - beganMs
  await mend(cluster)
  return { ms }
}

async function mend(cluster: DqliteCluster | OtherCluster): Promise<void> {
  await cluster.restartDead()
  // The returned node has to catch up before the next leader may die; nothing says when it has.
  await sleep(settleMs)
}

export type Handover = 'SIGTERM' | 'transfer' | 'transfer under transactions'

export async function measureHandover(cluster: DqliteCluster, how: Handover): Promise<Figures> {
  const client = new Client({
    addresses: cluster.addresses,
    database: 'bench',
    sessionsMax: writers + 1,
    retryBusy: true,
  })
  let isRunning = true
  let failed = 0
  let written = 0
  let gapMs = 0
  try {
    await client.exec('CREATE TABLE IF NOT EXISTS ho (t REAL)')
    const insert = (by: Pick<Client, 'exec'>) => by.exec('INSERT INTO ho VALUES (?)', [performance.now()])
    let lastMs = performance.now()
    const write = async () => {
      while (isRunning)
        try {
          // Run once, as those of Go's database/sql, Kysely and Knex are.
          await (how === 'transfer under transactions' ? client.transaction(insert, { runsMax: 1 }) : insert(client))
          const nowMs = performance.now()
          gapMs = Math.max(gapMs, nowMs - lastMs)
          lastMs = nowMs
          written++
        } catch (error) {
          if (!(error instanceof DqliteError)) throw error
          failed++
        }
    }
    const writing = Promise.all(Array.from({ length: writers }, write))
    await sleep(steadyMs)
    gapMs = 0
    const leader = await cluster.leader()
    if (how === 'SIGTERM') await leader.kill('SIGTERM')
    else {
      const other = (await client.members()).find(({ address }) => address !== leader.options.address)!
      await client.transfer(other.id)
    }
    const untilWritten = written + 1
    await sleep(steadyMs)
    // With the leader gone for good the gap is an election long: it ends with the next write.
    const limit = performance.now() + limitMs
    while (written < untilWritten && performance.now() < limit) await sleep(10)
    isRunning = false
    await writing
    // One that has not ended counts, too.
    gapMs = Math.max(gapMs, performance.now() - lastMs)
  } finally {
    isRunning = false
    await client.close()
  }
  await mend(cluster)
  return { gapMs, failed, written }
}
