// When a leader gives its office away, for a voter that has lost entries (decision 14) or for its disk, among cores over an instant network.
import test from 'ava'
import type { Database } from '../../lib/engine/database.js'
import { DiskHealth } from '../../lib/node/disk-health.js'
import { Drain } from '../../lib/node/drain.js'
import { Pipeline } from '../../lib/node/pipeline.js'
import { Succession, type SuccessionOptions } from '../../lib/node/succession.js'
import { Watchdog } from '../../lib/node/watchdog.js'
import { featureForgetful, featureVoteSilence } from '../../lib/raft/core.js'
import { questionBase } from '../../lib/raft/questions.js'
import type { Raft } from '../../lib/raft/raft.js'
import {
  appended,
  Cluster,
  electionTimeoutTicks,
  leader,
  members,
  obstacles,
  receive,
  refused,
} from '../raft/support.js'

/** The first of these voters leads, and the second has lost its log and fetched it again. */
function afterLoss(...voters: readonly string[]) {
  const cluster = new Cluster(members(...voters))
  const raft = cluster.elect()
  cluster.loseLog(2n)
  cluster.tick(electionTimeoutTicks)
  return succeeding(cluster, raft)
}

/** A tick is a millisecond. */
function succeeding(cluster: Cluster, raft: Raft) {
  let nowMs = 0
  const room = { isFull: false }
  const warnings: string[] = []
  const limits = { slowDiskMs: 1, electionTimeoutMs: electionTimeoutTicks, heartbeatMs: 1 }
  const disk = new DiskHealth({ dir: '/data', room, limits, tickMs: 1, onWarning: () => {} })
  const pipeline = new Pipeline({ pipelineEntriesMax: 2, pipelineBytesMax: 2, pipelineMsMax: 1 })
  const succession = new Succession({
    replicator: {
      id: raft.id,
      get isLeader() {
        return raft.state === 'leader' && !raft.isTransferring
      },
      get isTransferring() {
        return raft.isTransferring
      },
      confirm: () => undefined,
      hold: () => undefined,
      transfer: (to) => Promise.resolve(void raft.step({ type: 'transfer', request: 1, to })),
    },
    raft,
    pipeline,
    drain: new Drain(0),
    disk,
    loopHolds: { areConstant: false },
    watchdog: new Watchdog({
      raft,
      disk,
      limits,
      lacksDescriptors: () => false,
      onWarning: (text) => warnings.push(text),
    }),
    isHeldUp: () => false,
    losesClients: () => false,
    keepsBreaking: () => false,
    stepDown: () => raft.step({ type: 'stepDown' }),
    succeedItself: () => raft.step({ type: 'succeedItself' }),
    heartbeatMs: limits.heartbeatMs,
    electionTimeoutMs: electionTimeoutTicks,
    pipelineMsMax: 1,
    isLed: () => raft.leader !== undefined,
    clock: () => nowMs,
    onWarning: () => {},
  })
  const run = (timeouts = 6): void => {
    for (let ticks = 0; ticks < timeouts * electionTimeoutTicks; ticks++, nowMs++) {
      succession.ifDiskIsBad(nowMs)
      succession.ifTermIsNeeded(nowMs)
      cluster.tick()
    }
  }
  return { cluster, raft, pipeline, room, run, warnings }
}

for (const [name, [begin, end]] of Object.entries(obstacles))
  test(`the new term waits while ${name}, whose vote it needs`, (t) => {
    const { cluster, raft, run } = afterLoss('1', '2', '3', '4')
    const { term, lastIndex } = raft
    begin(cluster)
    run()
    t.deepEqual([raft.state, raft.term], ['leader', term])
    t.true(raft.lastIndex <= lastIndex + 1)
    end(cluster)
    run()
    t.deepEqual([cluster.leader.id, cluster.leader.term], [4n, term + 1])
    t.is(cluster.raft(2n).forgotten, undefined)
  })

test('a voter that has just fallen silent is offered that term only once', (t) => {
  const { cluster, raft, run } = afterLoss('1', '2', '3', '4', '5')
  cluster.cut.add(raft.needOfTerm!.heir)
  run()
  t.deepEqual(
    cluster.get(raft.id).outcomes.map(({ result }) => result),
    ['timedOut', 'done'],
  )
  t.is(cluster.raft(2n).forgotten, undefined)
})

test('a voter that has lost entries and does not get them back keeps no other from that term', (t) => {
  const { cluster, run } = afterLoss('1', '2', '3', '4', '5')
  cluster.loseLog(2n).isDiskStuck = true
  cluster.loseLog(3n)
  run()
  t.is(cluster.raft(3n).forgotten, undefined)
})

test('a leader that could have no successor says so, and gets a new term as the only voter', async (t) => {
  const well = afterLoss('1', '2', '3')
  well.run()
  t.deepEqual(well.warnings, [])

  const { cluster, raft, run, warnings } = afterLoss('1', '2', '3')
  cluster.loseLog(3n)
  cluster.tick(electionTimeoutTicks)
  run()
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /^do not stop this member/)
  for (const role of ['standby', 'voter'] as const)
    for (const id of [2n, 3n]) {
      raft.step({ type: 'change', request: 2, change: { type: 'assign', id, role } })
      run()
      await new Promise(setImmediate)
      run()
    }
  cluster.cut.add(raft.id)
  run()
  t.not(cluster.leader.id, raft.id)
})

test('the only voter begins no new term over a write that is not committed in time, and lets the others go on', async (t) => {
  const { raft, pipeline, run } = afterLoss('1', '2s')
  const { term } = raft
  // Not in the log yet: the core does not know of it.
  pipeline.gather({} as Database, 1, raft.lastIndex)
  run(1)
  await new Promise(setImmediate)
  t.true(pipeline.isFull)
  await pipeline.whenRoom()
  t.deepEqual([raft.term, raft.needsOwnTerm], [term, true])
})

test('no term is needed for what a voter had before its loss, whatever it answers first', (t) => {
  const raft = leader()
  receive(raft, 2n, refused(raft.term, questionBase + 1, 0, featureVoteSilence | featureForgetful))
  t.is(raft.needOfTerm, undefined)
  receive(raft, 2n, appended(raft.term, raft.lastIndex, featureVoteSilence | featureForgetful))
  t.deepEqual(raft.needOfTerm, { voter: 2n, heir: 3n })
})

test('a full leader hands over as soon as the others commit, however long they could not', (t) => {
  const cluster = new Cluster(members('1', '2', '3'))
  const { raft, room, run } = succeeding(cluster, cluster.elect())
  for (const id of [1n, 3n]) cluster.get(id).isDiskStuck = true
  cluster.propose()
  room.isFull = true
  run(70)
  t.is(raft.state, 'leader')
  cluster.resumeDisk(3n)
  run(1)
  t.not(cluster.leader.id, raft.id)
  t.deepEqual(
    cluster
      .get(raft.id)
      .outcomes.map(({ result }) => result)
      .slice(0, -1),
    ['timedOut'],
  )
})

/** The leader of three voters, whose disk has stalled with an entry that is not committed. Only the second hears the third. */
function stranded(role: 'voter' | 'spare') {
  const limits = { slowDiskMs: 1, electionTimeoutMs: 10, heartbeatMs: 1 }
  const state = { nowMs: 0, hasSteppedDown: false }
  const replicator = { id: 1n, isLeader: false, isTransferring: true }
  const servers = [1n, 2n, 3n].map((id) => ({ id, address: `h${id}:1`, role: id === 1n ? role : 'voter' }))
  const others = [
    { id: 2n, isHeard: true, matchIndex: 2, strays: 1 },
    { id: 3n, isHeard: false, matchIndex: 1, strays: 0 },
  ]
  const raft = { configuration: { servers }, lastApplied: 1, commitIndex: 1, lastIndex: 2, progress: () => others }
  const disk = { state: 'stalled', longestWaitMs: 0 }
  const onWarning = (): void => undefined
  const succession = new Succession({
    ...limits,
    replicator,
    raft,
    disk,
    watchdog: new Watchdog({ raft, disk, limits, lacksDescriptors: () => false, onWarning }),
    loopHolds: { areConstant: false },
    isHeldUp: () => false,
    losesClients: () => false,
    keepsBreaking: () => false,
    stepDown: () => (state.hasSteppedDown = true),
    clock: () => state.nowMs,
    onWarning,
  } as unknown as SuccessionOptions)
  return { state, replicator, succession }
}

test('a leader that should step down does so between transfers that fail, and without its vote', (t) => {
  for (const role of ['voter', 'spare'] as const) {
    const { state, replicator, succession } = stranded(role)
    for (; state.nowMs < 100; state.nowMs++) {
      replicator.isTransferring = role === 'spare' || state.nowMs % 10 < 5
      succession.ifUnfit(state.nowMs, !replicator.isTransferring)
    }
    t.true(state.hasSteppedDown, role)
  }
})

test('who waits for a leader that cannot get rid of its vote is not kept for ever, and may wait again', async (t) => {
  const { state, succession } = stranded('spare')
  let looks = 0
  succession.notice()
  succession.after(() => looks++)
  const looksAt = async (nowMs: number): Promise<number> => {
    state.nowMs = nowMs
    succession.notice()
    await new Promise(setImmediate)
    return looks
  }
  t.deepEqual([await looksAt(20), await looksAt(21), succession.isUnderWay], [0, 1, true])
})
