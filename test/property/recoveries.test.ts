/** Members come and go, and those that were removed run on; now and then the best log is recovered. Nothing committed changes (decision 32). */
import assert from 'node:assert/strict'
import test from 'ava'
import type { Raft } from '../../lib/raft/raft.js'
import { type ConfigurationChange, type Entry, epochOf, type ServerId, termsPerEpoch } from '../../lib/raft/types.js'
import { Random } from '../../lib/simulator/random.js'
import { addressOf, Cluster, configurationEntry, members, propose } from '../raft/support.js'

const roles = ['voter', 'voter', 'voter', 'standby', 'spare'] as const

function walk(seed: number): void {
  const random = new Random(seed)
  const cluster = new Cluster(members('1'), { random: () => random.next() })
  const committed = new Map<number, Entry>()
  /** Of the last recovery. There is no fence here, so they are stopped; those that were removed earlier are not. */
  const leftOut = new Set<ServerId>()
  cluster.filter = (from, { to }) => !leftOut.has(from) && !leftOut.has(to)
  const leading = (): Raft | undefined =>
    cluster.leaders.filter(({ id }) => !leftOut.has(id)).sort((a, b) => b.term - a.term)[0]

  function check(): void {
    for (const entry of [...cluster.members.values()].flatMap(({ applied }) => applied.splice(0))) {
      const { term, type, byteLength } = committed.get(entry.index) ?? entry
      assert(
        term === entry.term && type === entry.type && byteLength === entry.byteLength,
        `entry ${entry.index} has changed`,
      )
      committed.set(entry.index, entry)
    }
  }

  function recover(best: Raft): void {
    const { disk } = cluster.get(best.id)
    const servers = best.configuration.servers.map((each) => ({
      ...each,
      role: each.id === best.id ? 'voter' : random.pick(roles),
    }))
    for (const { configuration } of disk.entries.filter((entry) => entry.type === 'configuration').slice(-2))
      for (const { id } of configuration.servers) if (!servers.some((each) => each.id === id)) leftOut.add(id)
    const entries = [...disk.entries, configurationEntry(best.lastIndex + 1, 1, { servers })]
    const term = (epochOf(disk.term) + 1) * termsPerEpoch
    for (const { id } of servers) cluster.start(id, { ...disk, term, votedFor: undefined, entries: [...entries] })
  }

  for (let request = 1; request <= 150; request++) {
    const [leader, id, newId] = [leading(), random.pick([...cluster.members.keys()]), BigInt(cluster.members.size + 1)]
    const isTaken = (change: ConfigurationChange): boolean =>
      leader !== undefined && leader.step({ type: 'change', request, change }) === undefined
    const isAtRest =
      leader !== undefined && leader.commitIndex === leader.lastIndex && !committed.has(leader.lastIndex + 1)
    const assign = (): boolean => isTaken({ type: 'assign', id, role: random.pick(roles) })
    random.pick<() => unknown>([
      () => cluster.tick(15),
      () => leader && propose(leader, new Uint8Array(8 * request)),
      () => newId < 7n && isTaken({ type: 'add', id: newId, address: addressOf(newId) }) && cluster.start(newId),
      assign,
      assign,
      () => request > 40 && isTaken({ type: 'remove', id }),
      () => leader?.step({ type: 'transfer', request, to: id }),
      () => (cluster.cut.size > 0 ? cluster.cut.clear() : cluster.cut.add(id)),
      () => request > 60 && isAtRest && recover(leader),
    ])()
    cluster.deliver()
    check()
  }
  cluster.cut.clear()
  cluster.tick(100)
  for (let ticks = 0; ticks < 1000 && leading() === undefined; ticks++) cluster.tick(1)
  check()
  assert(leading() !== undefined, 'nobody leads')
}

test('no recovery lets a member that was removed before it change what is committed, or leaves nobody to lead', (t) => {
  for (let seed = 1; seed <= 100; seed++) t.notThrows(() => walk(seed), `seed ${seed}`)
})
