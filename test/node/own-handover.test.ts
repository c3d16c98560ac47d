/** Transactions that cannot be run again, at a leader that hands over by itself: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'
import type { Process } from '../../lib/simulator/world.js'

/** A disk has stalled after 2 s, and the first pause between two handovers is 12 s. */
const limits = { heartbeatMs: 100, electionTimeoutMs: 3000, slowDiskMs: 200, drainMsMax: 60_000 }

interface Scene {
  /** These two are the leader's. */
  readonly process: Process
  readonly disk: SlowDisk
  readonly close: (member: number) => Promise<void>
  readonly processOf: (member: number) => Process
  /** Half a second each, with a write to another database. */
  readonly steps: (count: number, step?: () => Promise<unknown>) => Promise<void>
}

type Trouble = (scene: Scene) => Promise<void>

const halfSecond = () => new Promise((resolve) => setTimeout(resolve, 500))

/** What becomes of a transaction that is open meanwhile; who leads a second after it and what comes `afterwards`, and what was said of handovers. */
function transactionDuring(trouble: Trouble, voters = 3, afterwards?: Trouble) {
  const cluster = new VirtualCluster()
  const processOf = (member: number) => cluster.network.station(addressOf(member)).listener!.process
  return cluster.run(async () => {
    const [nodes, disks, warnings]: [Node[], SlowDisk[], string[]] = [[], [], []]
    const options = { limits, onWarning: (text: string) => warnings.push(text) }
    for (let id = 1; id <= voters; id++) nodes.push(await cluster.start(id, options, (disk) => disks.push(disk)))
    const isCommitted = await cluster.do(async () => {
      await using client = new Client({ ...cluster.reach, database: 'one', timeoutMs: 100_000 })
      await using other = new Client({ ...cluster.reach, database: 'other' })
      for (let id = 2; id <= voters; id++) await client.add({ id, address: addressOf(id), role: 'voter' })
      await other.exec('CREATE TABLE t (a)')
      const scene: Scene = {
        process: processOf(1),
        disk: disks[0]!,
        processOf,
        close: (id) =>
          new Promise((resolve) => cluster.world.after(processOf(id), 0, () => resolve(nodes[id - 1]!.close()))),
        async steps(count, step = halfSecond) {
          for (let i = 0; i < count; i++) await step().then(() => other.exec('INSERT INTO t VALUES (1)'))
        },
      }
      const work = (tx: Pick<Client, 'exec'>) => tx.exec('CREATE TABLE t (a)').then(() => trouble(scene))
      const [outcome] = await Promise.allSettled([client.transaction(work, { runsMax: 1 })])
      await afterwards?.(scene)
      return outcome.status === 'fulfilled'
    })
    await cluster.world.run(1000)
    disks[0]!.thaw()
    const leader = 1 + nodes.findIndex(({ status }) => status.state === 'leader')
    return { isCommitted, leader, said: warnings.filter((text) => text.includes('handed over')).join('\n') }
  })
}

function withSlowDisk({ disk, steps }: Scene): Promise<void> {
  disk.timing = { ...disk.timing, syncMs: 400 }
  return steps(12)
}

test.serial('one whose loop is busy lets them end', async (t) => {
  const result = await transactionDuring(({ process, steps }) =>
    steps(80, async () => {
      process.pause()
      await halfSecond()
      process.resume()
    }),
  )
  t.true(result.isCommitted && result.leader > 1)
  t.regex(result.said, /^.*the event loop of this one is held.*$/)
})

test.serial('so does one whose disk is slow', async (t) => {
  const result = await transactionDuring(withSlowDisk)
  t.true(result.isCommitted && result.leader > 1)
  t.regex(result.said, /^.*the disk of this one is slow$/)
})

test.serial('but no longer when that stalls', async (t) => {
  const result = await transactionDuring(async (scene) => {
    await withSlowDisk(scene)
    scene.disk.freeze()
    await scene.steps(9)
  })
  t.true(!result.isCommitted && result.leader > 1)
  t.regex(result.said, /^.*the disk of this one is stalled$/)
})

const whileOneGoes = async (scene: Scene): Promise<void> => {
  await withSlowDisk(scene)
  await scene.close(2)
  await scene.steps(1)
}

test.serial('its heir is none that has gone meanwhile', async (t) => {
  t.like(await transactionDuring(whileOneGoes, 5), { isCommitted: true, leader: 3 })
})

test.serial('and it stays if the others are no majority any more', async (t) => {
  t.deepEqual(await transactionDuring(whileOneGoes), { isCommitted: true, leader: 1, said: '' })
})

test.serial('having found no heir then does not keep it when its disk stalls', async (t) => {
  const whileOneIsAway: Trouble = async (scene) => {
    await withSlowDisk(scene)
    scene.processOf(2).pause()
    await scene.steps(9)
  }
  const result = await transactionDuring(whileOneIsAway, 3, async ({ processOf, disk, steps }) => {
    await halfSecond()
    processOf(2).resume()
    await halfSecond()
    disk.freeze()
    await steps(9)
  })
  t.true(result.isCommitted && result.leader > 1)
  t.regex(result.said, /^.*the disk of this one is stalled$/)
})
