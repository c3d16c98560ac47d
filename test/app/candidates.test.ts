/** The member that is to get a vote is in trouble: whole nodes, in virtual time. */
import test from 'ava'
import { addressOf, VirtualCluster } from '../../bench/check/virtual-cluster.js'
import { askingNode, Membership } from '../../lib/app/membership.js'
import { Client } from '../../lib/client/client.js'
import type { Node } from '../../lib/node/node.js'
import type { SlowDisk } from '../../lib/simulator/slow-disk.js'
import { withoutFiles } from '../support/without-files.js'

type Trouble = (cluster: VirtualCluster, disk: SlowDisk) => void

/** Longer than the cluster waits for any step: the leader's node gives nobody up by itself. */
const limits = { catchUpRoundTimeoutMs: 3_600_000, slowDiskMs: 3_600_000 }

function cutOff({ network }: VirtualCluster, member: number): void {
  for (const other of [...[1, 2, 3, 4, 5].map(addressOf), 'user']) {
    network.cut(other, addressOf(member))
    network.cut(addressOf(member), other)
  }
}

interface Story {
  /** Begins for 4 when it has been chosen. */
  readonly trouble: Trouble
  readonly gone?: number
  /** What happens before roles are looked after. */
  readonly before?: (cluster: VirtualCluster) => Promise<void>
  /** That of a member is its number. */
  readonly leaderDomain?: bigint
  readonly isOver: (seen: Seen) => boolean
}

interface Seen {
  readonly voters: bigint[]
  readonly warnings: string[]
}

/** 1 leads, 2 and 3 vote, 4 and 5 are spares. */
function tell({ trouble, gone, before, leaderDomain, isOver }: Story): Promise<Seen> {
  const cluster = new VirtualCluster()
  return cluster.run(async () => {
    const [nodes, disks, warnings]: [Node[], SlowDisk[], string[]] = [[], [], []]
    for (let id = 1; id <= 5; id++)
      nodes.push(await cluster.start(id, { limits, failureDomain: id }, (disk) => disks.push(disk)))
    const client = new Client(cluster.reach)
    for (let id = 2; id <= 5; id++)
      await cluster.do(() => client.add({ id, address: addressOf(id), role: id <= 3 ? 'voter' : 'spare' }))
    if (gone !== undefined) cutOff(cluster, gone)
    await before?.(cluster)
    const assign = client.assign.bind(client)
    client.assign = (id, role, options) => {
      if (id === 4n && role === 'voter') trouble(cluster, disks[3]!)
      return assign(id, role, { ...options, timeoutMs: limits.catchUpRoundTimeoutMs })
    }
    const membership = new Membership({
      identity: { id: 1n, address: addressOf(1) },
      ...withoutFiles,
      client,
      targets: { voters: 3, standbys: 0, ...(leaderDomain !== undefined && { leaderDomain }) },
      rolesAdjustmentMs: 1000,
      offlineAfterMs: 1000,
      ...askingNode(nodes[0]!),
      findStrangers: async () => [],
      declineRoles: () => undefined,
      onTold: () => undefined,
      onWarning: (text) => warnings.push(text),
    })
    await cluster.do(async () => membership.start(() => undefined))
    const seen = (): Seen => ({
      voters: membership.members.filter(({ role }) => role === 'voter').map(({ id }) => id),
      warnings,
    })
    await cluster.until(() => isOver(seen()))
    await cluster.do(async () => {
      await membership.stop()
      await membership.whenEnded()
      await client.close()
    })
    return seen()
  })
}

const replaceVoter = (trouble: Trouble): Promise<Seen> =>
  tell({ trouble, gone: 3, isOver: ({ voters }) => voters.length > 0 && !voters.includes(3n) })

const givenUp = 'member 4 is not waited for to become voter: it has stopped answering'

// Serial: a simulation has the timers of the whole process for itself.
test.serial('a candidate that falls silent is not waited for: the next one gets the vote', async (t) => {
  t.deepEqual(await replaceVoter((cluster) => cutOff(cluster, 4)), {
    voters: [1n, 2n, 5n],
    warnings: [givenUp],
  })
})

test.serial('one that answers is, though it takes long to catch up', async (t) => {
  const replaced = await replaceVoter((_, disk) => {
    disk.freeze()
    setTimeout(() => disk.thaw(), 30_000)
  })
  t.deepEqual(replaced, { voters: [1n, 2n, 4n], warnings: [] })
})

test.serial('a silent one is given up too if it is to vote for the sake of leaderDomain', async (t) => {
  const seen = await tell({
    trouble: (cluster) => cutOff(cluster, 4),
    leaderDomain: 4n,
    isOver: ({ warnings }) => warnings.length > 0,
  })
  t.deepEqual(seen, { voters: [1n, 2n, 3n], warnings: [givenUp] })
})

test.serial('a member that stops waits for no candidate, tries no other, and blames nobody', async (t) => {
  let isProbing = false
  const trouble: Trouble = (cluster) => {
    cutOff(cluster, 4)
    setTimeout(() => (isProbing = true), 1500)
  }
  t.deepEqual(await tell({ trouble, gone: 3, isOver: () => isProbing }), { voters: [1n, 2n, 3n], warnings: [] })
})

test.serial('leadership does not go to its domain while the loop of the member there is held', async (t) => {
  let turnsLeft = 200
  const before = async (cluster: VirtualCluster): Promise<void> => {
    const { process } = cluster.network.station(addressOf(2)).listener!
    const turn = (): void => {
      process.pause()
      setTimeout(() => {
        process.resume()
        if (--turnsLeft > 0) setTimeout(turn, 1)
      }, 400)
    }
    await cluster.do(async () => turn())
    await cluster.until(() => turnsLeft < 150)
  }
  const isOver = ({ warnings }: Seen): boolean => warnings.length > 0
  const { warnings } = await tell({ trouble: () => t.fail(), before, leaderDomain: 2n, isOver })
  t.regex(warnings[0]!, /^leadership is handed over to member 2/)
  t.is(turnsLeft, 0)
})
