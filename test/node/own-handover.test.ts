/** Transactions that cannot be run again, at a leader that hands over by itself: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, members, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'

/** The drain outlasts the first pause between two handovers. */
const limits = { heartbeatMs: 100, electionTimeoutMs: 1000, slowDiskMs: 200, drainMsMax: 60_000 }

/** Half a second of it, for member 1. */
type Trouble = (cluster: VirtualCluster, disk: SlowDisk) => Promise<unknown>

/** One is open for 50 s of the trouble, beside writes to another database. */
function transactionDuring(trouble: Trouble) {
  const cluster = new VirtualCluster()
  return cluster.run(async () => {
    const [nodes, disks, warnings]: [Node[], SlowDisk[], string[]] = [[], [], []]
    const options = { limits, onWarning: (text: string) => warnings.push(text) }
    for (const id of members) nodes.push(await cluster.start(id, options, (disk) => disks.push(disk)))
    const outcome = await cluster.do(async () => {
      await using client = new Client({ ...cluster.reach, database: 'one', timeoutMs: 100_000 })
      await using other = new Client({ ...cluster.reach, database: 'other' })
      for (const id of [2, 3]) await client.add({ id, address: addressOf(id), role: 'voter' })
      const work = async (tx: Pick<Client, 'exec'>): Promise<string> => {
        await tx.exec('CREATE TABLE t (a)')
        for (let i = 1; i <= 100; i++) {
          await trouble(cluster, disks[0]!)
          await other.exec(`CREATE TABLE IF NOT EXISTS t${i} (a)`)
        }
        return 'committed'
      }
      return await client.transaction(work, { runsMax: 1 }).catch(() => 'failed')
    })
    for (const disk of disks) disk.thaw()
    await cluster.until(() => nodes.slice(1).some(({ status }) => status.state === 'leader'))
    return { outcome, handovers: warnings.filter((text) => text.includes('handed over')).join('\n') }
  })
}

const pass = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

test.serial('one whose loop is busy lets them end', async (t) => {
  const { outcome, handovers } = await transactionDuring(async ({ network }) => {
    const { process } = network.station(addressOf(1)).listener!
    process.pause()
    await pass(500)
    process.resume()
  })
  t.is(outcome, 'committed')
  t.regex(handovers, /^.*the event loop of this one is held.*$/)
})

test.serial('so does one whose disk is slow', async (t) => {
  const { outcome, handovers } = await transactionDuring((_, disk) => {
    disk.timing = { ...disk.timing, syncMs: 400 }
    return pass(500)
  })
  t.is(outcome, 'committed')
  t.regex(handovers, /^.*the disk of this one is slow$/)
})

test.serial('one whose disk stalls waits for nobody', async (t) => {
  const { outcome, handovers } = await transactionDuring((_, disk) => {
    disk.freeze()
    return pass(500)
  })
  t.is(outcome, 'failed')
  t.regex(handovers, /the disk of this one is stalled/)
})
