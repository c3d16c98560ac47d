/** A member is brought up while writes go on, and takes longer for it than its leader for the next snapshots. In virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import { pass } from '../support/virtual-time.js'

const MB = 1_000_000
const rows = 40
const rowBytes = MB / 10
const databaseBytes = rows * rowBytes
/** Of the member's link: four seconds for the database. */
const linkBytesPerMs = 1000
const timing = { heartbeatMs: 100, electionTimeoutMs: 600, catchUpRoundTimeoutMs: 4000 }
const limits = { snapshotThreshold: 4, snapshotTrailing: 4, snapshotLogBytesMax: 2 ** 20, ...timing }
const options = { limits, seams: { segmentBytes: 2 ** 18 } }

interface Outcome {
  readonly installed: number
  readonly role: string | undefined
  /** When the writes end. */
  readonly entriesBehind: number
  /** The most that the leader's log has had. */
  readonly logBytesMax: number
}

interface Story {
  readonly add?: (db: Client) => Promise<void>
  /** Before each write. */
  readonly meanwhile?: (cluster: VirtualCluster) => void
}

const addStandby = (db: Client) => db.add({ id: 2, address: addressOf(2), role: 'standby' })

/** `load`: what is written, as a part of what the link carries. */
async function join(load: number, writes: number, { add = addStandby, meanwhile }: Story = {}): Promise<Outcome> {
  const cluster = new VirtualCluster()
  cluster.network.narrow(addressOf(2), linkBytesPerMs)
  return cluster.run(async () => {
    const leader: Node = await cluster.start(1, options)
    const far = await cluster.start(2, options)
    return cluster.do(async () => {
      await using db = new Client({ ...cluster.reach, database: 'app' })
      await db.exec('CREATE TABLE t (x)')
      for (let row = 0; row < rows; row++) await db.exec('INSERT INTO t VALUES (randomblob(?))', [rowBytes])
      await add(db)
      let logBytesMax = 0
      for (let write = 0; write < writes; write++) {
        meanwhile?.(cluster)
        await db.exec('UPDATE t SET x = randomblob(?) WHERE rowid = ?', [rowBytes, 1 + (write % rows)])
        await pass(rowBytes / linkBytesPerMs / load)
        logBytesMax = Math.max(logBytesMax, leader.metrics().log.bytes)
      }
      const entriesBehind = leader.status.lastIndex - far.status.lastIndex
      const { role } = (await db.members())[1]!
      return { installed: far.metrics().snapshotsInstalled, role, entriesBehind, logBytesMax }
    })
  })
}

test.serial(
  'a member that is quicker than the writers needs one snapshot, however many the leader takes',
  async (t) => {
    t.like(await join(0.6, 120), { installed: 1, entriesBehind: 0 })
  },
)

test.serial('so does a spare whose promotion takes too long, and is asked for again much later', async (t) => {
  const promote = async (db: Client): Promise<void> => {
    await db.add({ id: 2, address: addressOf(2), role: 'spare' })
    const assign = (): Promise<void> => db.assign(2, 'voter').catch(() => pass(4000).then(assign))
    void assign()
  }
  t.like(await join(0.3, 120, { add: promote }), { installed: 1, entriesBehind: 0, role: 'voter' })
})

test.serial('for one that is slower the log grows by twice the databases, and no more', async (t) => {
  const { installed, logBytesMax } = await join(1.5, 400)
  t.true(installed > 1)
  const usualBytes = 3 * limits.snapshotLogBytesMax
  t.true(logBytesMax > 2 * databaseBytes && logBytesMax < 2 * databaseBytes + usualBytes, `${logBytesMax} bytes`)
})

test.serial('nothing is kept for one that is not reached any more', async (t) => {
  let writes = 0
  const meanwhile = ({ network }: VirtualCluster): void => {
    if (++writes !== 3) return
    network.cut(addressOf(1), addressOf(2))
    network.breakConnections(addressOf(2), 1)
  }
  const { logBytesMax } = await join(0.1, 120, { meanwhile })
  t.true(logBytesMax < 3 * limits.snapshotLogBytesMax, `${logBytesMax} bytes`)
})
