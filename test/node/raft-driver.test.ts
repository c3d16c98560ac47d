/** What the driver owes the core, and who waits for it, in orders of events that whole nodes seldom meet. */
import test, { type ExecutionContext } from 'ava'
import { DqliteError } from '../../lib/errors.js'
import type { RaftDriver } from '../../lib/node/raft-driver.js'
import type { Envelope, RaftState } from '../../lib/raft/types.js'
import { driven, fate, settled, snapshotAt, tickMs } from '../support/driven.js'
import { commandEntry } from '../support/entries.js'
import { isKept } from '../support/garbage.js'

const vote = { term: 2, votedFor: 2n }
const broken = new DqliteError('DISK_FAILED', 'cannot write: EIO')
const to = (address: string): Envelope[] => [
  { to: 2n, address, message: { type: 'timeoutNow', term: 1, last: { index: 1, term: 1 } } },
]
const stored = (index: number) => ({ entries: [commandEntry(index)], messagesAfterPersist: to(`ack ${index}`) })
const read = (driver: RaftDriver): Promise<void> =>
  new Promise((resolve, reject) => driver.confirm((error) => (error ? reject(error) : resolve())))
const removal = { type: 'remove', id: 3n } as const

// ------------------------------------------------------------------------------------------------ the disk

test.serial('a member whose disk was full before it led refuses writes at once, not from the next tick on', (t) => {
  const { driver, directory, become } = driven(t)
  directory.room.isFull = true
  directory.room.onChange!()
  t.is(driver.outOfRoom, undefined, 'that is for a leader to say')
  become({ state: 'leader' })
  t.regex(String(driver.outOfRoom), /no room in \/data of the leader/)
})

test.serial('a member that starts on a full disk says so with its first answer, not from its first tick on', (t) => {
  const { steps } = driven(t, {}, 'lease', undefined, { startsFull: true })
  t.deepEqual(steps, [{ type: 'disk', isFull: true, isSlow: false, isStalled: false }])
})

test.serial('a leader refuses writes from the step in which no majority has room, to that in which one has', (t) => {
  const { driver, become } = driven(t)
  become({ state: 'leader', hasMajorityWithRoom: true })
  t.is(driver.outOfRoom, undefined)
  become({ hasMajorityWithRoom: false })
  t.regex(String(driver.outOfRoom), /too many members have no room/)
  become({ hasMajorityWithRoom: true })
  t.is(driver.outOfRoom, undefined)
})

/** Begins to lead two other voters on a full disk. They have not answered yet. */
function electedWhenFull(t: ExecutionContext, { isKnown = true } = {}) {
  const node = driven(t)
  const servers = [1n, 2n, 3n].map((id) => ({ id, address: String(id), role: 'voter' as const }))
  const others = [2n, 3n].map((id) => ({ id, matchIndex: 0 }))
  node.directory.room.isFull = isKnown
  node.become({
    state: 'leader',
    hasMajorityWithRoom: true,
    configuration: { servers },
    progress: () => others as never,
  })
  node.directory.room.isFull = true
  if (!isKnown) node.directory.room.onChange!()
  return { ...node, others }
}

test.serial('writers wait at a new leader with a full disk until it has heard of an heir, and hands over', (t) => {
  const { driver, core, steps, pass } = electedWhenFull(t)
  t.deepEqual([driver.outOfRoom, driver.pipelineFull], [undefined, true])
  pass(tickMs)
  t.deepEqual([driver.outOfRoom, driver.pipelineFull], [undefined, true])
  core.heir = 2n
  pass(tickMs)
  t.like(
    steps.find(({ type }) => type === 'transfer'),
    { to: 2n },
  )
  core.isTransferring = true
  pass(tickMs)
  t.false(driver.pipelineFull)
})

test.serial('so they do where it finds its disk full only with its first entry', (t) => {
  const { driver } = electedWhenFull(t, { isKnown: false })
  t.deepEqual([driver.outOfRoom, driver.pipelineFull], [undefined, true])
})

for (const reason of ['all have answered', 'a heartbeat has passed'])
  test.serial(`a new leader with a full disk and no heir refuses those who wait when ${reason}`, async (t) => {
    const { driver, others, pass } = electedWhenFull(t)
    const waiting = driver.whenPipelineHasRoom()
    t.is(await fate(waiting), 'waits')
    if (reason === 'all have answered') for (const one of others) one.matchIndex = 1
    else pass(4 * tickMs)
    pass(tickMs)
    t.is(await fate(waiting), 'done')
    t.regex(String(driver.outOfRoom), /no room in \/data of the leader/)
    t.false(driver.pipelineFull)
  })

test.serial('nothing overtakes a vote or a truncation, and no promise leaves before its write has ended', async (t) => {
  for (const [first, what] of [
    [{ vote }, 'vote'],
    [{ truncateAfter: 4 }, 'truncate 4'],
  ] as const) {
    const { hand, hold, did } = driven(t)
    const [endFirst, endAppend] = [hold(what), hold('append 5')]
    hand({ ...first, messagesAfterPersist: to('a') }, { messagesAfterPersist: to('b') }, stored(5))
    t.deepEqual(await did(), [what])
    endFirst()
    t.deepEqual(await did(), ['send a', 'send b', 'append 5'])
    endAppend()
    t.deepEqual(await did(), ['send ack 5'])
    hand({ messagesAfterPersist: to('c') })
    t.deepEqual(await did(), ['send c'])
  }
})

test.serial('nothing is kept of the heartbeats that are answered while a write does not end', async (t) => {
  const { hand, hold, did } = driven(t)
  const endVote = hold('vote')
  const answerHeartbeat = (): WeakRef<object> => {
    const entries: never[] = []
    hand({ entries, messages: to('leader') })
    return new WeakRef(entries)
  }
  hand({ vote })
  const answered = answerHeartbeat()
  t.deepEqual(await did(), ['send leader', 'vote'])
  t.false(await isKept(answered))
  endVote()
})

test.serial('a Ready that is handled only in part ends the node, and not the process', async (t) => {
  const { hand, did, directory, seen } = driven(t)
  directory.log.append = () => {
    throw new RangeError('Array buffer allocation failed')
  }
  hand(stored(4), { messages: to('a') })
  t.deepEqual(await did(), [])
  t.regex(seen.failures.join(), /stops taking part: RangeError/)
})

test.serial('what waited behind a vote is neither written nor promised by a node that has failed since', async (t) => {
  const { hand, hold, did, arrive, seen } = driven(t)
  const [endAppend, endVote] = [hold('append 4'), hold('vote')]
  await arrive(snapshotAt(9))
  hand(stored(4), { vote }, stored(5), { snapshot: snapshotAt(9) })
  await did()
  endAppend(broken)
  await did()
  endVote()
  t.deepEqual(await did(), ['discard 9'])
  t.is(seen.failures.length, 1)
})

test.serial(
  'a stop waits for the executor and for the vote that is being written, and acknowledges nothing',
  async (t) => {
    const { driver, hand, hold, did, become } = driven(t)
    const [endAppend, endVote] = [hold('append 4'), hold('vote')]
    let letGo = (): void => undefined
    driver.onLeadershipLost(() => new Promise((resolve) => (letGo = resolve)))
    become({ state: 'leader' })
    const changed = driver.change(removal)
    hand(stored(4), { vote })
    await did()
    const stopped = driver.stop()
    endAppend()
    t.deepEqual([await fate(changed), await did()], ['waits', ['drop backlogs']])
    letGo()
    t.deepEqual([await fate(changed), await fate(stopped)], ['CLOSED', 'waits'])
    endVote()
    t.is(await fate(stopped), 'done')
  },
)

test.serial(
  'a leader whose disk has failed writes and promises nothing while it hands over, and ends with its office',
  async (t) => {
    const { driver, hand, hold, did, become, seen, steps } = driven(t, { snapshotThreshold: 4 })
    const ends = [hold('append 4'), hold('append 5')]
    become({ state: 'leader', heir: 2n })
    hand(stored(4), stored(5))
    await did()
    for (const end of ends) end(broken)
    await did()
    hand({ ...stored(6), messages: to('heir'), committed: [commandEntry(5)] })
    t.deepEqual(await did(), ['send heir', 'apply'])
    t.is(steps.filter(({ type }) => type === 'transfer').length, 1)
    t.deepEqual([driver.report.status.disk, seen.failures], ['failed', []])
    become({ state: 'follower', term: 2 })
    t.is(seen.failures.length, 1)
  },
)

test.serial('without an heir it ends at once, and the core hears which entries it has not got', async (t) => {
  const { driver, hand, hold, did, become, seen, steps } = driven(t)
  const end = hold('append 4')
  become({ state: 'leader', leader: { id: 1n, address: 'here' } })
  hand(stored(4))
  await did()
  end(broken)
  await did()
  t.deepEqual([steps.at(-1), seen.failures.length], [{ type: 'persistFailed', first: 4 }, 1])
  t.is(driver.leader(), undefined)
})

// ------------------------------------------------------------------------------------------------ the end of an office

type Driven = ReturnType<typeof driven>

function failToApply({ stateMachine, hand }: Driven): void {
  stateMachine.applyAll = () => {
    throw new DqliteError('DATA_CORRUPT', 'no command')
  }
  hand({ committed: [commandEntry(1)] }, { messages: to('too late') })
}

test.serial(
  'what was spared for C members is given up in the term of another, and not in one of our own',
  async (t) => {
    const { become, did } = driven(t)
    const droppedAfter = async (state: RaftState, term: number): Promise<string[]> => {
      become({ state, term })
      return (await did()).filter((step) => step.startsWith('drop backlogs'))
    }
    for (const [state, term, dropped] of [
      ['leader', 5, []],
      ['follower', 5, ['drop backlogs of all but C']],
      ['candidate', 6, []],
      ['leader', 6, []],
      ['follower', 6, ['drop backlogs of all but C']],
      ['follower', 7, ['drop backlogs']],
      ['follower', 8, []],
    ] as const)
      t.deepEqual(await droppedAfter(state, term), dropped, `${state} in term ${term}`)
  },
)

const ends: Record<string, (node: Driven) => unknown> = {
  'hears of a later term': ({ become }) => become({ state: 'follower', term: 99 }),
  'steps down within its term': ({ become }) => become({ state: 'follower' }),
  'steps down at a tick': ({ core, pass }) => {
    core.state = 'follower'
    pass(tickMs)
  },
  stops: ({ driver }) => driver.stop(),
  fails: failToApply,
}

for (const [how, end] of Object.entries(ends))
  test.serial(`a leader that ${how} permits no read, and keeps nobody waiting`, async (t) => {
    const node = driven(t)
    const { driver, become, propose, did, seen } = node
    become({ state: 'leader', leaseUntil: 5000 })
    const waiting = [driver.whenApplied(7), read(driver)]
    await settled()
    waiting.push(read(driver))
    t.is(seen.readsUntil, 5000)
    end(node)
    t.deepEqual(await Promise.all(waiting.map(fate)), ['LEADERSHIP_LOST', 'NOT_LEADER', 'NOT_LEADER'])
    const dropped = how.startsWith('steps down') ? 'drop backlogs of all but C' : 'drop backlogs'
    t.deepEqual(await did(), [dropped, 'drop speculative'])
    t.deepEqual([seen.readsUntil, driver.isLeader, propose()], [-Infinity, false, 'notLeader'])
    const late = [driver.whenApplied(0), read(driver), driver.barrier(), driver.change(removal)]
    const refused = how === 'stops' ? 'CLOSED' : 'NOT_LEADER'
    t.deepEqual(await Promise.all(late.map(fate)), ['LEADERSHIP_LOST', 'NOT_LEADER', 'NOT_LEADER', refused])
  })

for (const how of ['stops', 'fails'])
  test.serial(
    `a node that ${how} during a transfer lets go who waits for it, and tells the core nothing more`,
    async (t) => {
      const node = driven(t)
      const { driver, become, pass, steps } = node
      become({ state: 'leader' })
      const transferred = fate(driver.transfer(2n))
      become({ isTransferring: true })
      const after = new Promise<void>((resolve) => driver.afterHandover(resolve))
      ends[how]!(node)
      t.deepEqual([await transferred, await fate(after)], [how === 'stops' ? 'CLOSED' : 'LEADERSHIP_LOST', 'done'])
      steps.length = 0
      become({})
      pass(10 * tickMs)
      t.deepEqual([steps, driver.isHandingOver, driver.isTransferring], [[], false, false])
    },
  )

test.serial('a leader that fails to put a transaction into the log does not take up its office again', async (t) => {
  const { driver, become, propose, seen } = driven(t)
  become({ state: 'leader' })
  const index = propose(8, () => {
    throw new RangeError('no memory')
  }) as number
  become({ isTransferring: true })
  t.is(seen.failures.length, 1)
  t.deepEqual([await fate(driver.whenApplied(index)), driver.isHandingOver], ['LEADERSHIP_LOST', false])
})

test.serial(
  'one that leads again in a later term does nothing until all connections of its old offices are closed',
  async (t) => {
    const { driver, become, hand, did, seen, pass } = driven(t)
    const letGo: (() => void)[] = []
    driver.onLeadershipLost(() => new Promise((resolve) => letGo.push(resolve)))
    become({ state: 'leader', leaseUntil: 5000 })
    become({ term: 2 })
    become({ term: 3 })
    letGo[0]!()
    await did()
    hand({ committed: [commandEntry(1)] })
    t.deepEqual([await did(), driver.isLeader, seen.readsUntil], [[], false, -Infinity])
    letGo[1]!()
    t.deepEqual(await did(), ['drop speculative', 'apply'])
    pass(tickMs)
    t.deepEqual([driver.isLeader, seen.readsUntil], [true, 5000])
  },
)

// ------------------------------------------------------------------------------------------------ succession

test.serial(
  'requests wait for a successor until one is known, or for two election timeouts, at each handover anew',
  async (t) => {
    const { driver, become, pass } = driven(t, { electionTimeoutMs: 1500 })
    const after = (): Promise<void> => new Promise((resolve) => driver.afterHandover(resolve))
    t.is(await fate(after()), 'done')
    for (const end of [() => become({ leader: { id: 2n, address: 'there' } }), () => pass(1000)]) {
      become({ state: 'leader', isTransferring: true, leader: undefined })
      const waiting = after()
      t.true(driver.isHandingOver)
      become({ state: 'follower', isTransferring: false })
      pass(2500)
      t.is(await fate(waiting), 'waits')
      end()
      t.deepEqual([await fate(waiting), driver.isHandingOver], ['done', false])
    }
  },
)

test.serial(
  'a leader that stops does not wait for ever for a successor that is there and does not take over',
  async (t) => {
    const { driver, become, pass, seen } = driven(t)
    const servers = [1n, 2n].map((id) => ({ id, address: `${id}`, role: 'voter' }) as const)
    become({ state: 'leader', configuration: { servers } })
    const handedOver = driver.handOver(1000)
    pass(1000)
    t.is(await fate(handedOver), 'done')
    t.regex(seen.warnings.join(), /nobody took over within 1000 ms/)
  },
)

test.serial(
  'for a member that its disk does not serve a leader makes way, once, to a voter that is up to date',
  async (t) => {
    const { become, hand, steps, directory } = driven(t)
    directory.snapshots.openNewest = () => Promise.reject(broken)
    const well = {
      mayBeC: true,
      hasFullDisk: false,
      hasGoodDisk: true,
      hasStalledDisk: false,
      isBusy: false,
      isForgetful: false,
      strays: 0,
    }
    const able = { matchIndex: 5, nextIndex: 6, state: 'replicate', isHeard: true, isReached: true, ...well } as const
    const others = [{}, {}, { matchIndex: 4 }, { isHeard: false }, { hasFullDisk: true }, {}].map((lack, i) => ({
      ...able,
      ...lack,
      id: BigInt(2 + i),
    }))
    const servers = others.map(({ id }) => ({ id, address: `${id}`, role: id === 3n ? 'standby' : 'voter' }) as const)
    become({ state: 'leader', commitIndex: 5, configuration: { servers }, progress: () => others })
    const envelope = {
      to: 2n,
      address: '2',
      message: { type: 'installSnapshot', term: 1, snapshot: snapshotAt(5) },
    } as const
    hand({ messages: [envelope, envelope] })
    await settled()
    t.deepEqual(
      steps.flatMap((step) => (step.type === 'transfer' ? [step.to] : [])),
      [7n],
    )
  },
)

// ------------------------------------------------------------------------------------------------ reads and writes

test.serial(
  'reads are permitted from the barrier on, for as long as the consistency allows, and not in a transfer',
  async (t) => {
    for (const [consistency, until] of [
      ['lease', 5000],
      ['readIndex', -Infinity],
      ['local', Infinity],
    ] as const) {
      const { driver, become, hand, seen } = driven(t, {}, consistency)
      become({ state: 'leader', lastIndex: 1, leaseUntil: 5000 })
      const barrier = driver.barrier()
      t.deepEqual([await fate(barrier), seen.readsUntil], ['waits', -Infinity])
      hand({ committed: [commandEntry(1)] })
      t.deepEqual([await fate(barrier), await fate(driver.barrier()), seen.readsUntil], ['done', 'done', until])
      become({ isTransferring: true })
      t.deepEqual([seen.readsUntil, await fate(driver.barrier())], [-Infinity, 'NOT_LEADER'])
    }
  },
)

test.serial(
  'a leader answers no read while it has not applied what followers may have been told is committed',
  async (t) => {
    const { driver, become, hand, hold, seen } = driven(t)
    become({ state: 'leader', leaseUntil: 5000 })
    await settled()
    t.deepEqual([driver.needsBarrier, seen.readsUntil], [false, 5000])
    const applied = hold('apply in parts')
    become({ lastIndex: 1, commitIndex: 1 })
    t.false(driver.needsBarrier, 'nobody is told before the turn ends')
    hand({ committed: [{ ...commandEntry(1), byteLength: 2048 }] })
    await settled()
    const barrier = driver.barrier()
    t.deepEqual([driver.needsBarrier, seen.readsUntil, await fate(barrier)], [true, -Infinity, 'waits'])
    applied()
    t.deepEqual([await fate(barrier), driver.needsBarrier, seen.readsUntil], ['done', false, 5000])
  },
)

test.serial('a read is answered when its round is, and refused if the core begins none', async (t) => {
  const { driver, become, hand, refusals, steps } = driven(t)
  become({ state: 'leader' })
  await settled()
  const confirmed = read(driver)
  t.is(await fate(confirmed), 'waits')
  hand({ reads: steps.flatMap((step) => (step.type === 'readIndex' ? [{ id: step.id, index: 0 }] : [])) })
  t.is(await fate(confirmed), 'done')
  refusals.readIndex = 'pipelineFull'
  t.is(await fate(read(driver)), 'NOT_LEADER')
  let answers = 0
  driver.confirm(() => answers++)
  become({ state: 'follower' })
  await settled()
  t.is(answers, 1)
})

test.serial(
  'a transaction that waits for company is in the log before a transfer; the core is not given too much',
  async (t) => {
    const { driver, become, propose, steps } = driven(t)
    become({ state: 'leader' })
    await settled()
    steps.length = 0
    for (const index of [1, 2]) {
      t.is(propose(), index)
      await settled()
    }
    t.is(steps.length, 1)
    t.is(await fate(driver.transfer(2n)), 'waits')
    t.deepEqual(
      steps.map(({ type }) => type),
      ['propose', 'propose', 'transfer'],
    )
    t.deepEqual([propose(2 ** 40, () => new Uint8Array(8)), propose()], [3, 'pipelineFull'])
  },
)

// ------------------------------------------------------------------------------------------------ time

test.serial('a transaction has its place in the log before a tick can give that to a promotion', async (t) => {
  const { become, propose, pass, steps } = driven(t)
  become({ state: 'leader', isPromoting: true })
  steps.length = 0
  propose()
  pass(tickMs)
  t.deepEqual(
    steps.map(({ type }) => type),
    ['propose', 'tick'],
  )
  await settled()
})

test.serial(
  'ticks that were slept through come before a message; one that it makes matter comes in time',
  async (t) => {
    const { core, become, pass, steps } = driven(t)
    core.nextTickThatMatters = 5
    pass(3 * tickMs)
    steps.length = 0
    become({ nextTickThatMatters: 1 })
    await settled()
    pass(tickMs)
    t.deepEqual(
      steps.map((step) => (step.type === 'tick' ? step.now : step.type)),
      [3 * tickMs, 3 * tickMs, 'gone', 4 * tickMs],
    )
  },
)

test.serial('before each tick the core hears of a snapshot that is still leaving', async (t) => {
  const { hand, hold, pass, steps } = driven(t)
  const end = hold('close snapshot')
  const message = { type: 'installSnapshot', term: 1, snapshot: snapshotAt(30) } as const
  hand({ messages: [{ to: 2n, address: 'there', message }] })
  const stepsOfTick = async (): Promise<string[]> => {
    await settled()
    steps.length = 0
    pass(tickMs)
    return steps.map(({ type }) => type)
  }
  t.deepEqual(await stepsOfTick(), ['sending', 'tick'])
  end()
  t.deepEqual(await stepsOfTick(), ['tick'])
})
