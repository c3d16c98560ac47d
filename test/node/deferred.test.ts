/** Deferred transactions beside writers (decision 35): handles without sockets, in virtual time. */
import assert from 'node:assert/strict'
import test, { type ExecutionContext } from 'ava'
import { Engine } from '../../lib/engine/engine.js'
import { errorFromWire } from '../../lib/errors.js'
import type { DatabaseHandle } from '../../lib/node/database-handle.js'
import { Drain } from '../../lib/node/drain.js'
import { Executor } from '../../lib/node/executor.js'
import { Habits } from '../../lib/node/forecast.js'
import { nodeLimits, type NodeLimits } from '../../lib/options.js'
import { send, type Request } from '../support/handle-request.js'
import { LoopbackReplicator } from '../support/loopback-replicator.js'
import { inVirtualTime, pass } from '../support/virtual-time.js'

const select = 'SELECT x FROM a WHERE rowid = 1'
const update = "UPDATE a SET x = x || '+'"
const snapshot = '517 database is locked'

const outcomes = (...requests: Request[]) => requests.map(({ outcome }) => outcome)
/** How many updates it shows. */
const seenBy = ({ message }: Request) => message && /#(\+*)/.exec(Buffer.from(message).toString('latin1'))![1]!.length

function beginAndRead(handle: DatabaseHandle, sql = select): Request {
  assert.equal(send(handle, 'BEGIN').outcome, 'ok')
  return send(handle, sql, 'querySql')
}

/** A transaction of this kind, alone, which leaves nothing. */
function showWriting(handle: DatabaseHandle, sql = select): void {
  assert.deepEqual(outcomes(beginAndRead(handle, sql), send(handle, `${update}; ROLLBACK`)), ['ok', 'ok'])
}

function showReading(handle: DatabaseHandle, times = 8, sql = select): void {
  while (times-- > 0) assert.deepEqual(outcomes(beginAndRead(handle, sql), send(handle, 'COMMIT')), ['ok', 'ok'])
}

interface Scene {
  readonly executor: Executor
  /** Commits when it is told to. */
  readonly replicator: LoopbackReplicator
  readonly one: DatabaseHandle
  readonly two: DatabaseHandle
  readonly writer: DatabaseHandle
}

function scene(
  title: string,
  play: (t: ExecutionContext, scene: Scene) => void | Promise<void>,
  limits: Partial<NodeLimits> = {},
): void {
  test.serial(
    title,
    inVirtualTime(async (t, onInternalError) => {
      const engine = Engine.create({ statementBudgetMs: 10_000 })
      t.teardown(() => engine.close())
      const replicator = Object.assign(new LoopbackReplicator(), { auto: false })
      const executor = new Executor({
        drain: new Drain(0),
        engine,
        replicator,
        limits: nodeLimits(limits),
        usesWorkers: false,
        onInternalError,
      })
      const [one, two, writer] = [executor.open('test'), executor.open('test'), executor.open('test')]
      send(writer, "CREATE TABLE a AS SELECT '#' AS x")
      replicator.commit()
      await play(t, { executor, replicator, one, two, writer })
      await executor.close()
    }),
  )
}

scene('one that has no view yet waits for no commit, at a savepoint or at its end', (t, { one, writer }) => {
  t.is(send(writer, update).outcome, undefined)
  for (const sql of ['BEGIN', 'SAVEPOINT s', 'RELEASE s', 'COMMIT']) t.is(send(one, sql).outcome, 'ok', sql)
})

// ------------------------------------------------------------------------------------------------ those that write

scene('a transaction that has lost to a writer wins when it is run again', (t, { replicator, one, writer }) => {
  const race = () => {
    beginAndRead(one)
    const [theirs, ours] = [send(writer, update), send(one, `${update}; COMMIT`)]
    replicator.commit()
    return outcomes(theirs, ours)
  }
  t.deepEqual(race(), ['ok', snapshot])
  send(one, 'ROLLBACK')
  t.deepEqual(race(), ['ok', 'ok'])
  t.is(seenBy(send(one, select, 'querySql')), 3)
})

scene('they read one after the other, and see nothing before it is committed', (t, { replicator, one, two }) => {
  showWriting(one)
  beginAndRead(one)
  // On a connection that has never run it, and with another value.
  const second = beginAndRead(two, select.replace('1', '1.0'))
  send(one, `${update}; COMMIT`)
  t.is(second.outcome, undefined)
  replicator.commit()
  t.is(seenBy(second), 1)
  t.is(send(two, update).outcome, 'ok')
})

scene('the habit of a connection counts more than that of the others', (t, { executor, one, two, writer }) => {
  showWriting(one)
  showReading(two)
  beginAndRead(one)
  send(writer, update)
  t.deepEqual([executor.writersQueued, beginAndRead(two).outcome], [1, 'ok'])
})

for (const [how, end] of Object.entries<(handle: DatabaseHandle) => unknown>({
  'ends without a write': (handle) => send(handle, 'COMMIT'),
  'loses its connection': (handle) => handle.close(),
  'does nothing for reservationMsMax': () => pass(2),
}))
  scene(`writers go on when it ${how}`, async (t, { executor, one, writer }) => {
    showWriting(one)
    beginAndRead(one)
    send(writer, update)
    await pass(99)
    t.is(executor.writersQueued, 1)
    await end(one)
    t.is(executor.writersQueued, 0)
  })

for (const [what, show] of Object.entries<(handle: DatabaseHandle) => void | Promise<void>>({
  'only read the last time': (handle) => showReading(handle, 1),
  'has written three times since one only read': (handle) => {
    showReading(handle, 1)
    for (let i = 0; i < 3; i++) showWriting(handle)
  },
  'wrote to a temporary table the last time': (handle) => {
    beginAndRead(handle)
    send(handle, 'CREATE TEMP TABLE mine(x); COMMIT')
  },
  'came to its write too late the last time': async (handle) => {
    beginAndRead(handle)
    await pass(101)
    send(handle, `${update}; ROLLBACK`)
  },
}))
  scene(`nobody waits for one that ${what}`, async (t, { executor, one, writer }) => {
    showWriting(one)
    await show(one)
    beginAndRead(one)
    send(writer, update)
    t.is(executor.writersQueued, 0)
  })

scene(
  'nor for one with another first query, or for a query outside a transaction',
  (t, { executor, one, two, writer }) => {
    showWriting(one)
    send(writer, 'BEGIN IMMEDIATE')
    const reads = [beginAndRead(one, 'SELECT x FROM a'), send(two, select, 'querySql')]
    t.deepEqual(outcomes(...reads), ['ok', 'ok'])
    send(writer, `COMMIT; ${update}`)
    t.is(executor.writersQueued, 0)
  },
)

scene('four that write make a habit again', (t, { executor, one, writer }) => {
  showReading(one)
  for (let i = 0; i < 4; i++) showWriting(one)
  beginAndRead(one)
  send(writer, update)
  t.is(executor.writersQueued, 1)
})

for (const how of ['commits', 'leaves'])
  scene(
    `when the first in line ${how} without a write, all behind it go on`,
    async (t, { executor, one, two, writer }) => {
      showWriting(one)
      beginAndRead(two)
      const reads = [1, 2, 3].map(() => beginAndRead(executor.open('test')))
      send(writer, update)
      if (how === 'commits') send(two, 'COMMIT')
      else await two.close()
      t.deepEqual([...outcomes(...reads), executor.writersQueued], ['ok', 'ok', 'ok', 0])
    },
  )

scene(
  'each has an eighth of a short busyTimeoutMs, whatever came of the one before',
  async (t, { executor, replicator, one, two, writer }) => {
    for (const handle of [one, two]) showWriting(handle)
    await pass(5)
    for (const handle of [one, two]) {
      beginAndRead(handle)
      send(writer, update)
      await pass(9)
      t.is(executor.writersQueued, 1)
      await pass(2)
      t.is(executor.writersQueued, 0)
      replicator.commit()
    }
  },
  { busyTimeoutMs: 80 },
)

scene(
  'a read that waits takes no place of a writer, and waits anew when the one before it writes',
  async (t, { executor, replicator, one, two, writer }) => {
    showWriting(one)
    beginAndRead(one)
    const read = beginAndRead(two)
    send(writer, update)
    for (const sql of [update, 'COMMIT']) {
      await pass(90)
      send(one, sql)
    }
    replicator.commit()
    t.deepEqual([seenBy(read), executor.writersQueued], [1, 1])
  },
  { writersQueuedMax: 1 },
)

scene(
  'it overtakes no writer that has waited for room in the pipeline',
  async (t, { replicator, one, two, writer }) => {
    showWriting(one)
    replicator.pipelineEntriesMax = 1
    send(one, 'BEGIN')
    for (const handle of [two, writer]) send(handle, update)
    replicator.commit()
    const read = send(one, select, 'querySql')
    await pass(1)
    replicator.commit()
    await pass(1)
    t.is(seenBy(read), 2)
  },
)

for (const limits of [{ reservationMsMax: 0 }, { busyTimeoutMs: 0 }])
  scene(
    `nobody waits for one with ${JSON.stringify(limits)}`,
    (t, { replicator, one, writer }) => {
      showWriting(one)
      beginAndRead(one)
      const write = send(writer, update)
      replicator.commit()
      t.is(write.outcome, 'ok')
    },
    limits,
  )

scene('a writer that stands still keeps no read waiting, which is no writer', async (t, { executor, one, writer }) => {
  showWriting(one)
  send(writer, `BEGIN; ${update}`)
  const read = beginAndRead(one)
  await pass(99)
  t.deepEqual([read.outcome, executor.writersQueued, one.lane.wantedAtMs], [undefined, 0, -Infinity])
  await pass(2)
  t.is(seenBy(read), 0)
})

scene('a line that moves is waited in, for half of busyTimeoutMs', async (t, { executor, replicator, one, writer }) => {
  showWriting(one)
  const line = Array.from({ length: 100 }, () => executor.open('test'))
  const reads = line.map((handle) => beginAndRead(handle))
  const write = send(writer, update)
  let served = 0
  for (; write.outcome === undefined; served++) {
    t.deepEqual(outcomes(reads[served]!, reads[served + 1]!), ['ok', undefined])
    await pass(90)
    send(line[served]!, `${update}; COMMIT`)
    replicator.commit()
  }
  t.deepEqual([served, write.outcome, seenBy(reads.at(-1)!)], [28, 'ok', 28])
})

scene('it keeps its place behind writers that take their time', async (t, { replicator, one, two, writer }) => {
  showWriting(one)
  for (const handle of [two, writer]) send(handle, 'BEGIN IMMEDIATE')
  const read = beginAndRead(one)
  for (const handle of [two, writer]) {
    await pass(90)
    send(handle, `${update}; COMMIT`)
    replicator.commit()
  }
  t.is(seenBy(read), 2)
})

scene('a read does not wait for a turn while leadership is handed over', (t, { replicator, one }) => {
  showWriting(one)
  replicator.beginHandover()
  t.is(seenBy(beginAndRead(one)), 0)
})

scene('a full disk refuses the write, and not the read that waits', async (t, { replicator, one, two }) => {
  showWriting(one)
  beginAndRead(one)
  const read = beginAndRead(two)
  replicator.outOfRoom = 'full'
  t.is(send(one, update).outcome, '13 full')
  await pass(1)
  t.is(seenBy(read), 0)
})

scene(
  'a read that waits can be interrupted, and is told of a lost leadership',
  async (t, { executor, replicator, one, two, writer }) => {
    showWriting(one)
    send(writer, 'BEGIN IMMEDIATE')
    const reads = [beginAndRead(one), beginAndRead(two)]
    t.deepEqual([one.interrupt(), executor.writersQueued], [true, 0])
    await replicator.loseLeadership()
    await pass(200)
    t.deepEqual(outcomes(...reads), ['empty', '10250 not leader'])
  },
)

// ------------------------------------------------------------------------------------------------- those that read

scene(
  'one that has only read eight times waits for no commit, and keeps its view',
  (t, { replicator, one, writer }) => {
    showReading(one, 7)
    send(writer, update)
    const eighth = beginAndRead(one)
    t.is(eighth.outcome, undefined)
    replicator.commit()
    send(one, 'COMMIT')
    send(writer, update)
    t.deepEqual([seenBy(eighth), seenBy(beginAndRead(one))], [1, 1])
    replicator.commit()
    send(writer, update)
    t.deepEqual([seenBy(send(one, select, 'querySql')), send(one, 'COMMIT').outcome], [1, 'ok'])
  },
)

scene(
  'not so where one has written, on whichever connection, until a thousand have not',
  (t, { replicator, one, two, writer }) => {
    showReading(one)
    showWriting(two)
    showReading(one, 999)
    for (const outcome of [undefined, 'ok']) {
      send(writer, update)
      t.is(beginAndRead(one).outcome, outcome)
      replicator.commit()
      send(one, 'COMMIT')
    }
  },
)

scene(
  'nor with reservationMsMax 0',
  (t, { one, writer }) => {
    showReading(one)
    send(writer, update)
    t.is(beginAndRead(one).outcome, undefined)
  },
  { reservationMsMax: 0 },
)

for (const [what, ms, outOfRoom] of [
  ['have written late', 101, undefined],
  ['were refused their write', 1, 'full'],
] as const)
  scene(`nor where they ${what}`, async (t, { replicator, one, writer }) => {
    replicator.outOfRoom = outOfRoom
    for (let i = 0; i < 8; i++) {
      beginAndRead(one)
      await pass(ms)
      send(one, update)
      send(one, 'ROLLBACK')
    }
    replicator.outOfRoom = undefined
    send(writer, update)
    t.is(beginAndRead(one).outcome, undefined)
  })

scene(
  'nor on a connection whose own have written, however many others have not',
  (t, { replicator, one, two, writer }) => {
    showWriting(one)
    showReading(two, 1000)
    send(writer, update)
    beginAndRead(one)
    replicator.commit()
    t.is(send(one, update).outcome, 'ok')
  },
)

scene('queries outside a transaction teach nothing', (t, { one, writer }) => {
  for (let i = 0; i < 8; i++) send(one, select, 'querySql')
  send(writer, update)
  t.is(beginAndRead(one).outcome, undefined)
})

scene('it still waits for the proof that nobody else leads', (t, { replicator, one, writer }) => {
  showReading(one)
  send(writer, update)
  replicator.mayAnswerRead = false
  const read = beginAndRead(one)
  t.is(read.outcome, undefined)
  replicator.confirmed()
  t.is(seenBy(read), 0)
})

scene('if it writes after all, it does not write over what it has not seen', (t, { replicator, one, writer }) => {
  showReading(one)
  send(writer, update)
  beginAndRead(one)
  const write = send(one, update)
  replicator.commit()
  t.is(write.outcome, snapshot)
})

scene('it sees what its own text has written before it', (t, { replicator, one }) => {
  const nothing = 'SELECT x FROM a WHERE x = 0'
  showReading(one, 8, nothing)
  send(one, `${update}; BEGIN; ${nothing}`)
  replicator.commit()
  t.is(seenBy(send(one, select, 'querySql')), 1)
})

scene('and what a write of its text has found, which therefore changed nothing', (t, { replicator, one, writer }) => {
  const nothing = 'SELECT x FROM a WHERE x = 0'
  showReading(one, 8, nothing)
  send(writer, update)
  send(one, `${update} WHERE x = '#'; BEGIN; ${nothing}`)
  replicator.commit()
  t.is(seenBy(send(one, select, 'querySql')), 1)
})

for (const first of ['CREATE TABLE IF NOT EXISTS b(y)', 'DROP TABLE IF EXISTS a', 'BEGIN; SELECT * FROM b; COMMIT'])
  scene(
    `nor does a query outside a transaction see less than ${first} before it`,
    async (t, { replicator, one, writer }) => {
      send(writer, 'CREATE TABLE b(y); DROP TABLE a')
      const text = send(one, `${first}; SELECT * FROM b`)
      replicator.commit()
      await pass(1)
      t.is(text.outcome, 'ok')
    },
  )

scene('it sees what a follower may have shown since its BEGIN', (t, { replicator, one, writer }) => {
  showReading(one)
  send(one, 'BEGIN')
  send(writer, update)
  replicator.needsBarrier = true
  const read = send(one, select, 'querySql')
  replicator.commit()
  t.is(seenBy(read), 1)
})

scene('it does not see a schema that is in flight', (t, { replicator, one, writer }) => {
  showReading(one)
  send(writer, 'CREATE TABLE b(y)')
  // A new text: it is compiled with that schema.
  t.is(seenBy(beginAndRead(one, select.replace('1', '1.0'))), 0)
  const read = send(one, 'SELECT * FROM b', 'querySql')
  replicator.commit()
  t.is(read.outcome, '1 no such table: b')
})

scene('a query without a table chooses no view', (t, { replicator, one, writer }) => {
  showReading(one, 8, 'SELECT 1')
  send(writer, update)
  beginAndRead(one, 'SELECT 1')
  replicator.commit()
  t.is(send(one, update).outcome, 'ok')
})

for (const first of ['SAVEPOINT s', 'PRAGMA user_version'])
  scene(`nor does ${first}, which transactions of any kind begin with`, (t, { replicator, one, writer }) => {
    showReading(one, 8, first)
    send(writer, update)
    beginAndRead(one, first)
    replicator.commit()
    t.is(send(one, update).outcome, 'ok')
  })

scene(
  'if the committed view cannot be opened, the next query is not taken to have it',
  (t, { replicator, one, writer }) => {
    showReading(one)
    send(writer, update)
    one.connection.openCommitted = () => {
      throw errorFromWire(7, 'out of memory')
    }
    t.is(beginAndRead(one).outcome, '7 out of memory')
    const read = send(one, 'SELECT x FROM a', 'querySql')
    t.is(read.outcome, undefined)
    replicator.commit()
    t.is(seenBy(read), 1)
  },
)

test('of too many habits the one unused for longest is forgotten', (t) => {
  const habits = new Habits(2)
  for (const shape of [1, 2, 1, 3]) habits.add(shape, 'writes')
  t.deepEqual(
    [1, 2, 3].map((shape) => habits.of(shape)),
    ['writes', undefined, 'writes'],
  )
})
