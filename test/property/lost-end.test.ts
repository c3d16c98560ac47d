/** An only voter has lost the end of its log and does not know it, while its standby has it (decision 42). */
import test from 'ava'
import * as fc from 'fast-check'
import assert from 'node:assert/strict'
import { Cluster, installSnapshot, members, receive, settle, snapshotOf, testOptions } from '../raft/support.js'
import { tellingWhy } from '../support/properties.js'

const two = members('1', '2s')
const count = fc.integer({ min: 1, max: 5 })
const standby = fc.constantFrom('runs on', 'starts again', 'starts from a snapshot')

test('a standby acknowledges no entry in whose place it holds one that the only voter has lost', async (t) => {
  const property = fc.property(count, count, count, standby, (kept, lost, added, how) => {
    const cluster = new Cluster(two, { quietTicks: testOptions.electionTimeoutTicks })
    cluster.elect()
    cluster.propose(kept + lost)
    cluster.tick(testOptions.heartbeatTicks)
    const { disk, raft } = cluster.get(2n)
    if (how === 'starts from a snapshot')
      Object.assign(disk, { snapshot: snapshotOf([raft.lastIndex, raft.term], two), entries: [] })
    if (how !== 'runs on') cluster.restart(2n)
    const gone = cluster.get(1n).disk.entries.splice(-lost)
    const leader = cluster.restart(1n).raft
    cluster.propose(added)
    cluster.tick(4 * testOptions.heartbeatTicks)

    const { matchIndex } = leader.progress()[0]!
    const { index, term } = gone[0]!
    if (how === 'starts again') {
      assert.equal(matchIndex, leader.lastIndex)
      assert(disk.entries.every((entry) => entry.index < index || entry.term > term))
    } else {
      // It has applied them.
      assert(matchIndex < index)
      assert(cluster.raft(2n).conflictIndex! >= index)
      receive(cluster.raft(2n), 1n, installSnapshot(leader.term, [100, leader.term], two))
      settle(cluster.raft(2n))
      assert.equal(cluster.raft(2n).conflictIndex, undefined, 'a later snapshot replaces them')
    }
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 500, ...tellingWhy }))
})
