/** Members that were recovered each by itself, instead of by copies of one: several entries of term 1 share an index then. */
import test from 'ava'
import * as fc from 'fast-check'
import assert from 'node:assert/strict'
import type { Configuration, Entry, Term } from '../../lib/raft/types.js'
import { Cluster, command, configurationEntry, logOf, members, testOptions, three } from '../raft/support.js'
import { tellingWhy } from '../support/properties.js'

const old = members('1', '2', '3', '4', '5', '6', '7')

const survivor = fc.record({
  /** How many it has of the founder's commands, and of those of a later leader that the others have not heard. */
  founders: fc.nat(4),
  later: fc.oneof(fc.constant(0), fc.nat(2)),
  /** What each recovery wrote. */
  lists: fc.array(fc.constantFrom(three, members('3', '2', '1')), { minLength: 1, maxLength: 2 }),
})

function recoveredLog(founders: number, later: number, laterTerm: Term, lists: readonly Configuration[]): Entry[] {
  const entries = logOf(old, ...Array<Term>(founders).fill(1))
  for (let i = 0; i < later; i++) entries.push(command(entries.length + 1, laterTerm))
  for (const list of lists) entries.push(configurationEntry(entries.length + 1, 1, list))
  return entries
}

/** The cache of the log drops it, and this cluster reads none back. */
const withoutData = (entries: readonly Entry[]) => entries.map((entry) => ({ ...entry, data: undefined }))

const run = fc.record({
  survivors: fc.tuple(survivor, survivor, survivor),
  appendEntriesMax: fc.constantFrom(1, 2, 100),
  /** It hears only the second leader. */
  late: fc.constantFrom(undefined, 1n, 2n, 3n),
  /** Of the messages, in turn. */
  arrives: fc.array(fc.boolean(), { maxLength: 30, size: 'max' }),
})

test('whoever leads members that were recovered separately, all store and apply the same entries', async (t) => {
  const property = fc.property(run, ({ survivors, appendEntriesMax, late, arrives }) => {
    // Without silence after a start they would pass for members of C.
    const cluster = new Cluster(three, { appendEntriesMax, quietTicks: testOptions.electionTimeoutTicks })
    for (const [i, { founders, later, lists }] of survivors.entries()) {
      const entries = recoveredLog(founders, later, 2 + i, lists)
      cluster.start(BigInt(i + 1), { term: 5, votedFor: undefined, snapshot: undefined, entries })
    }
    if (late !== undefined) {
      cluster.cut.add(late)
      cluster.restart(cluster.elect().id)
      cluster.elect()
      cluster.cut.clear()
    }
    let messages = 0
    cluster.filter = (_, { message }) =>
      message.type !== 'appendEntries' || message.entries.length === 0 || (arrives[messages++] ?? true)
    const leader = cluster.get(cluster.elect().id)
    const all = [...cluster.members.values()]
    cluster.tick(testOptions.heartbeatTicks)
    cluster.tickUntil(() => all.every(({ raft }) => raft.lastApplied === leader.raft.lastIndex))
    for (const { disk, applied } of all) {
      assert.deepEqual(withoutData(disk.entries), withoutData(leader.disk.entries))
      assert.deepEqual(withoutData(applied), withoutData(leader.applied))
    }
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 2000, ...tellingWhy }))
})
