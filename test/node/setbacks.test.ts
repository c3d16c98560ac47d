/** A member that is back again and again, and never stores anything, as one that dies of what it is sent. In virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { Client } from '../../lib/client/client.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'

test.serial('its leader does not count on it after three lost connections, until it stores an entry', async (t) => {
  const cluster = new VirtualCluster()
  await cluster.run(async () => {
    let disk!: SlowDisk
    const leader = await cluster.start(1, {})
    await cluster.start(2, {}, (its) => (disk = its))
    const db = new Client({ ...cluster.reach, database: 'app' })
    const countsAfter = async (losses: number): Promise<boolean> => {
      for (let i = 0; i < losses; i++) {
        leader.hears(2n) // as an app asks every second
        cluster.network.breakConnections(addressOf(2), 1)
        await cluster.world.run(2000) // an older one may be replaced before it is known to be lost
      }
      t.is(leader.isSomebodySilent, !leader.hears(2n))
      return leader.hears(2n)
    }
    await cluster.do(() => db.add({ id: 2, address: addressOf(2), role: 'standby' }))
    t.true(await countsAfter(4), 'it lacks nothing')

    disk.freeze()
    await cluster.do(() => db.exec('CREATE TABLE t (x)'))
    t.deepEqual([await countsAfter(2), await countsAfter(1)], [true, false])

    for (const role of ['spare', 'standby'] as const) {
      await cluster.do(() => db.assign(2, role))
      await cluster.world.run(1000)
      t.is(leader.hears(2n), role === 'standby', 'with a new role it begins anew')
    }
    t.false(await countsAfter(3))

    disk.thaw()
    await cluster.world.run(1000)
    t.true(await countsAfter(0))
    await cluster.do(() => db.close())
  })
})
