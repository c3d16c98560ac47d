/** A voter is gone, and the member that is to replace it is in trouble itself: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { askingNode, Membership } from '../../lib/app/membership.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'

type Trouble = (cluster: VirtualCluster, disk: SlowDisk) => void

/** Longer than the cluster waits for any step: the leader's node gives nobody up by itself. */
const limits = { catchUpRoundTimeoutMs: 3_600_000, slowDiskMs: 3_600_000 }

function cutOff({ network }: VirtualCluster, member: number): void {
  for (const other of [...[1, 2, 3, 4, 5].map(addressOf), 'user']) {
    network.cut(other, addressOf(member))
    network.cut(addressOf(member), other)
  }
}

/** 3 is gone, 4 and 5 are spares. The trouble of 4 begins when it has been chosen. Gives the voters afterwards. */
function replaceVoter(trouble: Trouble): Promise<{ voters: bigint[]; warnings: string[] }> {
  const cluster = new VirtualCluster()
  return cluster.run(async () => {
    const [nodes, disks, warnings]: [Node[], SlowDisk[], string[]] = [[], [], []]
    for (let id = 1; id <= 5; id++) nodes.push(await cluster.start(id, { limits }, (disk) => disks.push(disk)))
    const client = new Client(cluster.reach)
    for (let id = 2; id <= 5; id++)
      await cluster.do(() => client.add({ id, address: addressOf(id), role: id <= 3 ? 'voter' : 'spare' }))
    cutOff(cluster, 3)
    const assign = client.assign.bind(client)
    client.assign = (id, role, options) => {
      if (id === 4n && role === 'voter') trouble(cluster, disks[3]!)
      return assign(id, role, { ...options, timeoutMs: limits.catchUpRoundTimeoutMs })
    }
    const nothing = async (): Promise<void> => undefined
    const membership = new Membership({
      identity: { id: 1n, address: addressOf(1) },
      dir: '/data',
      files: { isJoining: async () => false, markJoining: nothing, unmarkJoining: nothing, writeMembers: nothing },
      client,
      targets: { voters: 3, standbys: 0 },
      rolesAdjustmentMs: 1000,
      offlineAfterMs: 1000,
      ...askingNode(nodes[0]!),
      findStrangers: async () => [],
      declineRoles: () => undefined,
      onRole: () => undefined,
      onWarning: (text) => warnings.push(text),
    })
    await cluster.do(async () => membership.start(() => undefined))
    await cluster.until(() => membership.members.some(({ id, role }) => id === 3n && role === 'spare'))
    await cluster.do(() => membership.stop().then(() => client.close()))
    return { voters: membership.members.filter(({ role }) => role === 'voter').map(({ id }) => id), warnings }
  })
}

// Serial: a simulation has the timers of the whole process for itself.
test.serial('a candidate that falls silent is not waited for: the next one gets the vote', async (t) => {
  t.deepEqual(await replaceVoter((cluster) => cutOff(cluster, 4)), {
    voters: [1n, 2n, 5n],
    warnings: ['member 4 is not waited for to become voter: it has stopped answering'],
  })
})

test.serial('one that answers is, though it takes long to catch up', async (t) => {
  const replaced = await replaceVoter((_, disk) => {
    disk.freeze()
    setTimeout(() => disk.thaw(), 30_000)
  })
  t.deepEqual(replaced, { voters: [1n, 2n, 4n], warnings: [] })
})
