import test from 'ava'
import {
  addressOf,
  all,
  append,
  appended,
  barrier,
  bytes,
  command,
  configurationEntry,
  elect,
  installSnapshot,
  logOf,
  members,
  ofType,
  persist,
  receive,
  refused,
  requestVote,
  server,
  settle,
  snapshotOf,
  take,
  three,
  tick,
} from './support.js'
import { featureForgetful } from '../../lib/raft/core.js'
import type { Raft } from '../../lib/raft/raft.js'
import { termsPerEpoch, type Envelope, type Message } from '../../lib/raft/types.js'

function results(raft: Raft) {
  const { messages, messagesAfterPersist } = take(raft)
  const resultsIn = (envelopes: readonly Envelope[]) =>
    envelopes.map(({ message }) => message).filter(({ type }) => type === 'appendEntriesResult')
  return { now: resultsIn(messages), afterPersist: resultsIn(messagesAfterPersist) }
}
const features = 0

test('entries that follow the log are stored, and acknowledged once durable (dissertation §3.5, raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [barrier(2, 2), command(3, 2)]))
  const taken = take(raft)
  t.deepEqual(taken.entries, [barrier(2, 2), command(3, 2)])
  t.is(taken.truncateAfter, undefined)
  t.deepEqual(taken.messages, [])
  t.deepEqual(taken.messagesAfterPersist, [{ to: 2n, address: addressOf(2n), message: appended(2, 3, features) }])
})

test('a reply goes to the address that the leader announced (raft-wire §1.2)', (t) => {
  const raft = server({ term: 2 })
  raft.step({ type: 'receive', from: 2n, address: 'moved', message: append(2, [1, 1]) })
  t.is(take(raft).messages[0]!.address, 'moved')
  t.deepEqual(raft.leader, { id: 2n, address: 'moved' })
})

test('entries that the host has kept are stored, and put off no election', (t) => {
  const [raft, without] = [server({ term: 2 }), server({ term: 2 })]
  const offer = (from: bigint, index: number): void => {
    const message = append(2, [index - 1, 2], [barrier(index, 2)])
    raft.step({ type: 'receive', from, address: addressOf(from), message, isKept: true })
    settle(raft)
  }
  for (const each of [raft, without]) {
    receive(each, 2n, append(2, [1, 1], [barrier(2, 2)]))
    settle(each)
  }
  offer(3n, 3)
  t.is(raft.lastIndex, 2, 'not from its leader')
  while (without.state === 'follower') {
    offer(2n, 3)
    for (const each of [raft, without]) tick(each, 1)
  }
  offer(2n, 4)
  t.like(raft, { state: without.state, lastIndex: 3 })
})

test('a lower term is refused with our term (dissertation §3.3)', (t) => {
  const raft = server({ term: 5, log: [2, 2] })
  receive(raft, 2n, append(4, [3, 2]))
  t.deepEqual(results(raft).now, [refused(5, 3, 3, features)])
  t.is(raft.leader, undefined)
})

test('a missing previous entry is refused (dissertation §3.5)', (t) => {
  const raft = server({ log: [2] })
  receive(raft, 2n, append(2, [5, 2], [command(6, 2)]))
  t.deepEqual(results(raft).now, [refused(2, 5, 2, features)])
  t.is(raft.lastIndex, 2)
})

test('a previous entry of another term is refused, with a hint where ours could match (dissertation §3.5)', (t) => {
  const raft = server({ log: [2, 2, 5, 5, 5] })
  receive(raft, 2n, append(6, [6, 4]))
  settle(raft)
  receive(raft, 2n, append(6, [6, 4]))
  t.deepEqual(results(raft).now, [refused(6, 6, 3, features)])
})

test('only a conflict truncates, from the first conflicting entry (dissertation §3.5)', (t) => {
  const raft = server({ log: [2, 3, 3, 3] })
  receive(raft, 2n, append(5, [2, 2], [command(3, 3), command(4, 5)]))
  const taken = take(raft)
  t.is(taken.truncateAfter, 3)
  t.deepEqual(taken.entries, [command(4, 5)])
  t.is(raft.lastIndex, 4)
})

test('a late message that covers less than the log truncates nothing (dissertation §3.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2), command(4, 2)]))
  settle(raft)
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  t.is(raft.lastIndex, 4)
  t.deepEqual(results(raft).now, [appended(2, 2, features)])
})

test('an acknowledgement covers what was compared, not a stale tail (raft-wire §6.4, safety remark)', (t) => {
  const raft = server({ log: [2, 2, 2, 2] })
  settle(raft)
  receive(raft, 2n, append(2, [3, 2]))
  t.deepEqual(results(raft).now, [appended(2, 3, features)])
})

test('a heartbeat is answered at once while the disk is busy, with what it holds (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  receive(raft, 2n, append(2, [2, 2]))
  t.deepEqual(results(raft), { now: [appended(2, 1, features)], afterPersist: [] })
})

test('entries that come twice while they are being written are acknowledged when they are (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  // A new leader sends what the old one had sent: the old acknowledgement goes to the old one.
  receive(raft, 3n, append(3, [1, 1], [command(2, 2)]))
  t.deepEqual(results(raft), { now: [], afterPersist: [] })
  persist(raft, 2, 2)
  const taken = take(raft)
  t.deepEqual(taken.messages, [{ to: 3n, address: addressOf(3n), message: appended(3, 2, features) }])
})

test('one acknowledgement serves all that became durable together', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  receive(raft, 2n, append(2, [2, 2], [command(3, 2), command(4, 2)]))
  t.deepEqual(results(raft), { now: [], afterPersist: [appended(2, 4, features)] })
})

test('an acknowledgement that has not left is dropped with the term: what it speaks of may go (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2)]))
  receive(raft, 3n, append(3, [1, 1], [command(2, 3)]))
  const { messagesAfterPersist, entries } = take(raft)
  t.deepEqual(entries, [command(2, 3)])
  t.deepEqual(messagesAfterPersist, [{ to: 3n, address: addressOf(3n), message: appended(3, 2, features) }])
})

test('nor is it given in the new term, whose leader may have other entries there (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2)]))
  receive(raft, 3n, append(3, [1, 1]))
  t.deepEqual(results(raft), { now: [], afterPersist: [appended(3, 1, features)] })
})

test('the commit index follows the leader as far as the log is known to agree (dissertation §3.5)', (t) => {
  const raft = server({ log: [2, 2, 2, 2] })
  settle(raft)
  receive(raft, 2n, append(2, [3, 2], [], 5))
  t.is(raft.commitIndex, 3)
  receive(raft, 2n, append(2, [4, 2], [], 2))
  t.is(raft.commitIndex, 3, 'never back')
  t.deepEqual(
    settle(raft).committed.map(({ index }) => index),
    [2, 3],
  )
})

test('a follower commits what its own disk holds, and the rest when it does (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2)], 3))
  t.is(raft.commitIndex, 1)
  take(raft)
  persist(raft, 3, 2)
  t.is(raft.commitIndex, 3)
})

test('a conflict with what is committed is neither taken nor answered, and is reported (dissertation §3.6.3)', (t) => {
  const raft = server({ log: [2, 2] })
  receive(raft, 2n, append(2, [3, 2], [], 3))
  settle(raft)
  receive(raft, 3n, append(7, [1, 1], [command(2, 7)]))
  t.is(raft.conflictIndex, 2)
  t.is(raft.termAt(2), 2)
  receive(raft, 3n, append(7, [2, 6]))
  const taken = take(raft)
  t.deepEqual([...taken.messages, ...taken.messagesAfterPersist], [])
  t.is(raft.lastIndex, 3)
})

test('the last committed entry is as safe from a conflict as those before it (dissertation §3.6.3)', (t) => {
  for (const message of [append(7, [2, 2], [command(3, 7)]), append(7, [3, 7], [command(4, 7)])]) {
    const raft = server({ log: [2, 2] })
    receive(raft, 2n, append(2, [3, 2], [], 3))
    receive(raft, 3n, message)
    t.deepEqual([raft.conflictIndex, raft.lastIndex, raft.termAt(3)], [3, 3, 2])
  }
})

test('entries that a snapshot has replaced are no conflict, and those behind them are taken (dissertation §5.1)', (t) => {
  const raft = server({ term: 2, entries: [], snapshot: snapshotOf([3, 2]) })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2), command(4, 2)]))
  t.deepEqual(results(raft).afterPersist, [appended(2, 4, features)])
})

test('a member from before a recovery does not take later entries for those of its snapshot (decision 32)', (t) => {
  const term = termsPerEpoch + 1
  for (const ownTerm of [1, 2])
    for (const message of [
      append(term, [5, term]),
      append(term, [4, 1], [command(5, term)]),
      installSnapshot(term, [5, term]),
    ]) {
      const raft = server({ term: 2, entries: [], snapshot: snapshotOf([9, ownTerm]) })
      receive(raft, 2n, message)
      t.is(raft.conflictIndex, 5)
      t.deepEqual(results(raft), { now: [], afterPersist: [] })
    }
})

test('nor one whose log ends with a change of members that the founder has made', (t) => {
  const raft = server({ term: 1, entries: [configurationEntry(10, 1, three)], snapshot: snapshotOf([9, 1]) })
  receive(raft, 2n, append(termsPerEpoch, [5, termsPerEpoch]))
  t.is(raft.conflictIndex, 5)
})

test('but one does whose log or snapshot ends with a further recovery, or in that epoch', (t) => {
  const term = 2 * termsPerEpoch
  const snapshot = snapshotOf([9, termsPerEpoch])
  for (const stored of [
    { snapshot, entries: [] },
    { snapshot, entries: [configurationEntry(10, 1, three)] },
    { snapshot: { ...snapshotOf([9, 1]), configurationIndex: 9 }, entries: [] },
  ]) {
    const raft = server({ term, ...stored })
    receive(raft, 2n, append(term, [5, termsPerEpoch]))
    t.deepEqual(results(raft).now, [appended(term, 5, features)])
  }
})

test('a configuration is in force on a follower once persisted, and gone when truncated (raft-wire §6.2, §6.7)', (t) => {
  const raft = server({ configuration: members('1s', '2', '3') })
  const promoted = members('1', '2', '3')
  receive(raft, 2n, append(1, [1, 1], [configurationEntry(2, 1, promoted)]))
  take(raft)
  t.is(raft.configuration, promoted, 'the newest of the log')
  tick(raft, 30)
  t.is(raft.state, 'follower', 'but not in force')
  persist(raft, 2, 1)
  tick(raft, 30)
  t.is(raft.state, 'candidate')
  receive(raft, 3n, append(5, [1, 1], [command(2, 5)]))
  t.is(raft.state, 'follower')
  tick(raft, 30)
  settle(raft)
  t.is(raft.state, 'follower')
  t.deepEqual(raft.configuration, members('1s', '2', '3'))
})

test('after a restart the newest configuration is in force and uncommitted (raft-wire §6.7)', (t) => {
  const entries = [...logOf(three), configurationEntry(2, 1, members('1', '2', '3', '4s'))]
  const raft = server({ entries })
  t.is(raft.configuration.servers.length, 4)
  t.deepEqual(raft.committedConfiguration, { configuration: three, index: 1 })
})

test('a new server without anything takes the log from the first entry (raft-wire §6.5)', (t) => {
  const raft = server({ id: 4n, term: 0, entries: [] })
  receive(raft, 1n, append(3, [0, 0], [configurationEntry(1, 1, three), command(2, 3)], 2))
  const taken = settle(raft)
  t.deepEqual(taken.vote, { term: 3, votedFor: undefined })
  t.deepEqual(
    taken.committed.map(({ index }) => index),
    [1, 2],
  )
  t.deepEqual(raft.configuration, three)
})

test('messages of a new term leave after the term is durable (dissertation §3.8)', (t) => {
  const raft = server({ term: 1 })
  receive(raft, 2n, append(2, [1, 1]))
  const taken = take(raft)
  t.deepEqual(taken.vote, { term: 2, votedFor: undefined })
  t.deepEqual(taken.messages, [])
  t.is(taken.messagesAfterPersist.length, 1)
})

test('a message whose entries do not continue its previous one is ignored', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(3, 2)]))
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(4, 2)]))
  t.is(raft.ready(), undefined)
  t.is(raft.lastIndex, 1)
})

test('what the disk lost is forgotten and asked for again (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2)]))
  take(raft)
  raft.step({ type: 'persistFailed', first: 2 })
  t.is(raft.lastIndex, 1)
  const taken = take(raft)
  t.deepEqual(taken.messages, [{ to: 2n, address: addressOf(2n), message: refused(2, 2, 1, features) }])
  t.is(taken.truncateAfter, 1)
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  t.deepEqual(take(raft).entries, [command(2, 2)])
})

test('a write that failed is not waited for: the same entries written again count', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  receive(raft, 2n, append(2, [2, 2], [command(3, 2)]))
  take(raft)
  persist(raft, 2, 2)
  raft.step({ type: 'persistFailed', first: 3 })
  take(raft)
  receive(raft, 2n, append(2, [2, 2], [command(3, 2)]))
  take(raft)
  persist(raft, 3, 2)
  t.is(raft.lastPersisted, 3)
})

test('what is owed for entries that the disk lost is not acknowledged, not even in part', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2)]))
  take(raft)
  receive(raft, 2n, append(2, [1, 1], [command(2, 2), command(3, 2)]))
  raft.step({ type: 'persistFailed', first: 2 })
  t.deepEqual(results(raft), { now: [refused(2, 2, 1, features)], afterPersist: [] })
})

test('an entry that was truncated and came back counts when its second write ends, not its first', (t) => {
  const raft = server({ term: 1 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  receive(raft, 3n, append(3, [1, 1], [command(2, 3)]))
  take(raft)
  receive(raft, 2n, append(4, [1, 1], [command(2, 2)]))
  const taken = take(raft)
  t.deepEqual(taken.entries, [command(2, 2)])
  persist(raft, 2, 2)
  t.is(raft.lastPersisted, 1)
  persist(raft, 2, 3)
  t.is(raft.lastPersisted, 1)
  persist(raft, 2, 2)
  t.is(raft.lastPersisted, 2)
})

test('entries that outrun the disk are dropped at a bound, and taken again when it has caught up', (t) => {
  const pipelineBytesMax = 100
  const raft = server({ term: 2, pipelineBytesMax })
  let index = 1
  for (let times = 0; times < 100; times++) {
    receive(raft, 2n, append(2, [index, index === 1 ? 1 : 2], [command(index + 1, 2, bytes(80))]))
    index = raft.lastIndex
  }
  t.is(raft.lastIndex, 7)
  settle(raft)
  receive(raft, 2n, append(2, [7, 2], [command(8, 2, bytes(80))]))
  t.is(raft.lastIndex, 8)
})

test('entries that outrun the state machine leave memory at a bound, and are handed out to be read back', (t) => {
  const raft = server({ term: 2, pipelineBytesMax: 480, logCacheBytesMax: 100, replayCacheBytesMax: 60 })
  const cached: number[] = []
  for (let index = 2; index <= 100; index++) {
    const message = append(2, [index - 1, index === 2 ? 1 : 2], [command(index, 2, bytes(80))])
    receive(raft, 2n, { ...message, commitIndex: index })
    take(raft)
    persist(raft, index, 2)
    cached.push(raft.cachedBytes)
  }
  t.deepEqual(cached.slice(5, 10), [480, 560, 560, 160, 160], 'once it has to read them back, less stays')
  t.deepEqual([raft.commitIndex, raft.lastApplied, raft.cachedBytes], [100, 1, 160])
  raft.step({ type: 'applied', index: 2 })
  const { committed } = take(raft)
  t.is(committed.length, 98)
  t.deepEqual(
    committed.filter((entry) => entry.type === 'command' && entry.data !== undefined).map(({ index }) => index),
    [99, 100],
  )
})

test('entries that a truncation or a snapshot took away no longer count towards that bound', (t) => {
  const tooMuch = append(2, [1, 1], [command(2, 2, bytes(800))])
  const raft = server({ term: 2, pipelineBytesMax: 100 })
  receive(raft, 2n, tooMuch)
  receive(raft, 3n, append(3, [1, 1], [command(2, 3)]))
  t.is(raft.termAt(2), 3)

  const replaced = server({ term: 2, pipelineBytesMax: 100 })
  receive(replaced, 2n, tooMuch)
  receive(replaced, 2n, installSnapshot(2, [9, 2]))
  settle(replaced)
  receive(replaced, 2n, append(2, [9, 2], [command(10, 2)]))
  t.is(replaced.lastIndex, 10)
})

test('the refusal of a lower term is never the 0 that means success (raft-wire §2.4)', (t) => {
  const raft = server({ term: 5, log: [2, 2] })
  receive(raft, 2n, append(4, [0, 0]))
  t.deepEqual(results(raft).now, [refused(5, 1, 3, features)])
})

// ------------------------------------------------------------------------------------------------ snapshots

test('a snapshot replaces log and state machine, and is acknowledged then (dissertation §5.1, raft-wire §6.6)', (t) => {
  const raft = server({ log: [2, 2] })
  const grown = members('1', '2', '3', '4')
  receive(raft, 2n, installSnapshot(3, [20, 3], grown, 17))
  t.deepEqual(raft.installingSnapshot?.last, { index: 20, term: 3 })
  const taken = take(raft)
  t.deepEqual(taken.snapshot, { last: { index: 20, term: 3 }, configuration: grown, configurationIndex: 17 })
  t.deepEqual(taken.messagesAfterPersist, [])
  t.is(raft.commitIndex, 1, 'nothing moves before it is installed')
  t.is(raft.lastIndex, 3)
  raft.step({ type: 'snapshotInstalled', last: { index: 20, term: 3 } })
  t.deepEqual(
    [raft.commitIndex, raft.lastApplied, raft.lastPersisted, raft.lastIndex, raft.termAt(20)],
    [20, 20, 20, 20, 3],
  )
  t.deepEqual(raft.committedConfiguration, { configuration: grown, index: 17 })
  t.deepEqual(results(raft).now, [appended(3, 20, features)])
  receive(raft, 2n, append(3, [20, 3], [command(21, 3)]))
  t.deepEqual(take(raft).entries, [command(21, 3)])
})

test('a snapshot of a C member may have the configuration of an entry that is still to come', (t) => {
  const grown = members('1', '2', '3', '4')
  const message = installSnapshot(3, [20, 3], grown, 21)
  const installed = server()
  receive(installed, 2n, message)
  settle(installed)
  for (const raft of [installed, server({ snapshot: message.snapshot, entries: [] })]) {
    t.deepEqual(raft.configurationAt(20).configuration, grown)
    receive(raft, 2n, append(3, [20, 3], [configurationEntry(21, 3, grown)], 21))
    settle(raft)
    t.is(raft.lastApplied, 21)
  }
})

test('what no leader can have sent is not stored: no start would accept it', (t) => {
  const first = configurationEntry(1, 1, members('1', '2'))
  for (const message of [
    append(Number.MAX_SAFE_INTEGER, [0, 0], [first]),
    append(2, [0, 0], [first, command(2, 5)]),
    append(2, [0, 0], [command(1, 2)]),
    installSnapshot(2, [5, 9]),
    installSnapshot(2, [Number.MAX_SAFE_INTEGER, 2]),
    installSnapshot(2, [2 ** 52 + 5, 2]),
  ]) {
    const raft = server({ term: 0, entries: [] })
    receive(raft, 2n, message)
    t.is(raft.ready(), undefined)
  }
})

test('a snapshot that comes once more while it is installed is wanted by nobody (raft-wire §6.6)', (t) => {
  const raft = server({ log: [2, 2] })
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  t.deepEqual(raft.awaitedSnapshot?.last, { index: 20, term: 2 }, 'whoever has its content keeps it')
  t.deepEqual(take(raft).snapshot?.last, { index: 20, term: 2 })
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  t.is(raft.awaitedSnapshot, undefined, 'a second copy of the content would wait for ever')
  t.is(take(raft).snapshot, undefined)
  raft.step({ type: 'snapshotInstalled', last: { index: 20, term: 2 } })
  receive(raft, 2n, installSnapshot(2, [30, 2]))
  t.deepEqual(raft.awaitedSnapshot?.last, { index: 30, term: 2 })
})

test('a snapshot that could not be installed is refused with its index (raft-wire §2.4, §6.6)', (t) => {
  const raft = server({ log: [2, 2] })
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  take(raft)
  raft.step({ type: 'snapshotFailed', last: { index: 20, term: 2 } })
  t.deepEqual(results(raft).now, [refused(2, 20, 3, features)])
  t.is(raft.lastIndex, 3)
  t.is(raft.installingSnapshot, undefined)
})

test('a snapshot of what the log holds is acknowledged and not installed (raft-wire §6.6)', (t) => {
  const raft = server({ log: [2, 2, 2] })
  receive(raft, 2n, installSnapshot(2, [3, 2]))
  t.is(raft.installingSnapshot, undefined)
  t.deepEqual(results(raft).now, [appended(2, 3, features)])
  t.is(raft.commitIndex, 3, 'a snapshot is of committed entries')
})

test('nor is one that is older than ours, although its entry is gone: it would take back what is applied', (t) => {
  const raft = server({ term: 2, entries: [], snapshot: snapshotOf([9, 2]) })
  receive(raft, 2n, installSnapshot(2, [5, 2]))
  t.is(settle(raft).snapshot, undefined)
  t.is(raft.commitIndex, 9)
})

test('who was brought up by a snapshot campaigns among its members, and passes it on (dissertation §5.1)', (t) => {
  const raft = server({ term: 0, entries: [] })
  receive(raft, 2n, installSnapshot(2, [9, 2]))
  settle(raft)
  elect(raft)
  receive(raft, 3n, refused(3, 9, 1))
  t.deepEqual(ofType(settle(raft).messages, 'installSnapshot'), [{ ...installSnapshot(3, [9, 2]), to: 3n }])
})

test('what the disk reports when no leader is known any more is told to nobody', (t) => {
  const last = { index: 9, term: 2 }
  const reports = [
    { type: 'snapshotInstalled', last },
    { type: 'snapshotFailed', last },
    { type: 'persistFailed', first: 2 },
  ] as const
  for (const report of reports) {
    const raft = server({ term: 2 })
    receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
    if (report.type !== 'persistFailed') receive(raft, 2n, installSnapshot(2, [9, 2]))
    receive(raft, 3n, requestVote(3, [9, 2], { disruptLeader: true }))
    take(raft)
    raft.step(report)
    t.deepEqual(results(raft), { now: [], afterPersist: [] }, report.type)
  }
})

test('a report of another snapshot than the one that is being installed changes nothing', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, installSnapshot(2, [9, 2]))
  take(raft)
  for (const type of ['snapshotInstalled', 'snapshotFailed'] as const) {
    raft.step({ type, last: { index: 8, term: 2 } })
    raft.step({ type, last: { index: 9, term: 1 } })
  }
  t.deepEqual(raft.installingSnapshot, snapshotOf([9, 2]))
})

test('a snapshot of a lower term is refused (dissertation §5.1)', (t) => {
  const raft = server({ term: 5 })
  receive(raft, 2n, installSnapshot(4, [20, 4]))
  t.deepEqual(results(raft).now, [refused(5, 20, 1, features)])
  t.is(raft.installingSnapshot, undefined)
})

test('while a snapshot is installed entries are dropped silently and heartbeats are answered (raft-wire §6.5)', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  take(raft)
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)], 2))
  receive(raft, 2n, installSnapshot(2, [25, 2]))
  t.is(raft.ready(), undefined)
  t.is(raft.lastIndex, 1)
  receive(raft, 2n, append(2, [20, 2], [], 20))
  t.deepEqual(results(raft).now, [appended(2, 0, features)])
  const question = 2 ** 52 + 1
  receive(raft, 2n, append(2, [question, 2], [], 20))
  t.deepEqual(results(raft).now, [refused(2, question, 1, features)])
  tick(raft, 100)
  t.is(raft.state, 'follower', 'nor does it campaign')
})

test('nor is a heartbeat refused for a stale tail that the snapshot is about to replace', (t) => {
  const raft = server({ term: 3, log: [2, 2, 2, 2, 2] })
  receive(raft, 2n, installSnapshot(3, [4, 3]))
  take(raft)
  receive(raft, 2n, append(3, [4, 3], [], 4))
  t.deepEqual(results(raft).now, [appended(3, 0, features)])
})

test('a voter whose write does not end stops naming a leader that has gone silent', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  tick(raft, 100)
  t.is(raft.state, 'follower')
  t.is(raft.leader, undefined)
  receive(raft, 2n, append(2, [2, 2]))
  t.is(raft.leader?.id, 2n)
})

test('a snapshot waits until what was handed out before is applied, and nothing else is handed out beside it', (t) => {
  const raft = server({ log: [2, 2] })
  receive(raft, 2n, append(2, [3, 2], [], 3))
  const first = take(raft)
  t.is(first.committed.length, 2)
  receive(raft, 2n, append(2, [3, 2], [command(4, 2)], 4))
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  t.is(raft.ready()?.snapshot, undefined)
  raft.step({ type: 'applied', index: 3 })
  const { readys, snapshot } = take(raft)
  t.is(readys.length, 1)
  t.is(snapshot?.last.index, 20)
  t.deepEqual(readys[0]!.entries, [])
  t.deepEqual(readys[0]!.committed, [])
})

test('entries that were not yet handed to the disk go with the log that a snapshot replaces', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  const taken = take(raft)
  t.deepEqual(taken.entries, [])
  t.deepEqual(taken.messagesAfterPersist, [], 'and are not acknowledged')
  raft.step({ type: 'snapshotInstalled', last: { index: 20, term: 2 } })
  const later = settle(raft)
  t.deepEqual(later.entries, [])
  t.is(raft.lastIndex, 20)
})

test('so do a truncation, a commit and an acknowledgement that were due', (t) => {
  const raft = server({ log: [1, 1] })
  receive(raft, 2n, append(2, [2, 1], [command(3, 2)], 2))
  receive(raft, 2n, installSnapshot(2, [9, 2]))
  const taken = settle(raft)
  t.deepEqual([taken.truncateAfter, taken.committed], [undefined, []])
  t.deepEqual(all(taken), [appended(2, 9, features)])
})

test('a write that ends after a snapshot has replaced its entries changes nothing', (t) => {
  const raft = server({ term: 2 })
  receive(raft, 2n, append(2, [1, 1], [command(2, 2)]))
  take(raft)
  receive(raft, 2n, installSnapshot(2, [20, 2]))
  take(raft)
  raft.step({ type: 'snapshotInstalled', last: { index: 20, term: 2 } })
  persist(raft, 2, 2)
  t.is(raft.lastPersisted, 20)
})

test('the only voter believes no leader and votes for nobody: none can have been elected without it', (t) => {
  const raft = server({ configuration: members('1', '2s'), log: [1] })
  settle(raft)
  t.is(raft.state, 'leader')
  const { term, lastIndex } = raft
  receive(raft, 3n, {
    type: 'requestVote',
    term: term + 1,
    last: { index: 9, term: 9 },
    disruptLeader: true,
    preVote: false,
  })
  receive(raft, 3n, append(term + 1, [1, 1], [command(2, term + 1)]))
  const { messages, messagesAfterPersist } = take(raft)
  t.deepEqual(
    [...messages, ...messagesAfterPersist].filter(({ to }) => to === 3n).map(({ message }) => message),
    [{ type: 'requestVoteResult', term, granted: false, preVote: false }],
  )
  t.deepEqual([raft.state, raft.term, raft.lastIndex, raft.conflictIndex], ['leader', term, lastIndex, lastIndex])
})

test('that holds from its first entry on', (t) => {
  const raft = server({ configuration: members('1') })
  receive(raft, 2n, append(5, [1, 1]))
  t.deepEqual([raft.state, raft.term], ['leader', 1])
})

test('who fetches a lost log back reads of a time when it was alone, and goes on believing leaders (decision 14)', (t) => {
  const raft = server({ entries: [], term: 3, forgotten: { index: 5, term: 3 } })
  const alone = { ...configurationEntry(1, 1, members('1')) }
  receive(raft, 2n, append(3, [0, 0], [alone, command(2, 1), command(3, 1)], 3))
  settle(raft)
  t.is(raft.commitIndex, 3)
  receive(raft, 3n, append(4, [3, 1], [command(4, 1)], 4))
  settle(raft)
  t.deepEqual([raft.lastIndex, raft.conflictIndex, raft.leader?.id], [4, undefined, 3n])
})

test('who is sent what it has committed alone has lost it, though nothing else says so, and does not lead on it', (t) => {
  const alone = members('1')
  for (const message of [
    append(3, [0, 0], [configurationEntry(1, 1, alone), command(2, 1)], 5),
    append(3, [0, 0], [configurationEntry(1, 1, alone), command(2, 1)], 0),
    installSnapshot(3, [2, 1], alone),
  ]) {
    const raft = server({ entries: [], term: 0 })
    receive(raft, 2n, message)
    settle(raft)
    tick(raft, 100)
    t.like(raft, { state: 'follower', term: 3, lastIndex: 2, forgotten: { term: 3 } })
    receive(raft, 2n, append(3, [2, 1], [configurationEntry(3, 1, three), command(4, 3), command(5, 3)], 5))
    settle(raft)
    t.is(raft.forgotten, undefined)
  }
})

test('who is made the only voter has lost nothing', (t) => {
  // Also if the one that has made it so had to be elected again.
  for (const vote of [{ term: 2 }, { term: 3, votedFor: 2n }]) {
    const raft = server({ ...vote, configuration: members('1', '2') })
    receive(raft, 2n, append(vote.term, [1, 1], [configurationEntry(2, 2, members('1', '2s'))], 1))
    t.like(raft, { lastIndex: 2, forgotten: undefined })
  }
})

test('the acknowledgement of the last entry that was lost does not say that entries are lost (decision 14)', (t) => {
  const raft = server({ term: 2, forgotten: { index: 3, term: 2 } })
  const featuresAfter = (index: number, prevTerm: number): number[] => {
    receive(raft, 2n, append(2, [index - 1, prevTerm], [command(index, 2)]))
    return ofType(settle(raft).messagesAfterPersist, 'appendEntriesResult').map(({ features }) => features)
  }
  t.deepEqual(featuresAfter(2, 1), [featureForgetful])
  t.deepEqual(featuresAfter(3, 2), [0])
})

test('a configuration of term 1 proves a log equal only to the leader that has sent it (decision 32)', (t) => {
  const recovery = configurationEntry(3, 1, members('1', '2'))
  const raft = server({ term: 2, entries: [...logOf(three, 1), recovery] })
  const answerTo = (message: Message): Message[] => {
    receive(raft, 2n, message)
    return all(settle(raft))
  }
  t.deepEqual(answerTo(append(3, [3, 1])), [refused(3, 3, 2, 0)])
  t.deepEqual(answerTo(append(3, [2, 1], [recovery])), [appended(3, 3, 0)])
  t.deepEqual(answerTo(append(3, [3, 1])), [appended(3, 3, 0)])
  t.deepEqual(answerTo(append(4, [3, 1])), [refused(4, 3, 2, 0)])
})
