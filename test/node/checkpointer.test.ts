/** For how long readers at the limit of the log are left alone: a database that only answers, in virtual time. */
import test from 'ava'
import type { CheckpointProgress, Database } from '../../lib/engine/database.js'
import { Checkpointer } from '../../lib/node/checkpointer.js'
import { LoopbackReplicator } from '../support/loopback-replicator.js'
import { inVirtualTime, pass } from '../support/virtual-time.js'

const walFramesMax = 1000

function atLimit(onInternalError: (error: unknown) => void, busyTimeoutMs = 5000) {
  const reader = { isReading: true, isStuck: false, askedAtMs: Infinity }
  const database = {
    walFrames: walFramesMax,
    keepsTooManyOldPages: () => false,
    framesUntilCheckpoint: (frames: number) => frames,
    checkpoint: (): CheckpointProgress => (reader.isReading ? 'readers' : 'done'),
  }
  const endReading = (): void => {
    reader.askedAtMs = Math.min(reader.askedAtMs, performance.now())
    reader.isReading = reader.isStuck
  }
  const nothing = (): void => undefined
  const checkpointer = new Checkpointer(
    {
      database: database as unknown as Database,
      replicator: new LoopbackReplicator(),
      tip: 0,
      handles: new Set([{ reclaimTransactions: nothing, endReading }]),
      onInternalError,
      advance: nothing,
      advanceLater: nothing,
    },
    { checkpointFrames: 100, walFramesMax, oldPagesBytesMax: 0, busyTimeoutMs },
  )
  /** That a reader is given before it is asked to end, to the next 10 ms. */
  const graceMs = async ({ isStuck = false } = {}): Promise<number> => {
    Object.assign(reader, { isReading: true, isStuck, askedAtMs: Infinity })
    const fromMs = performance.now()
    checkpointer.onReadersInTheWay()
    await checkpointer.restarting
    return Math.round((reader.askedAtMs - fromMs) / 10) * 10
  }
  return { database, graceMs }
}

test.serial(
  'readers are left alone below the limit, and at it for half a second or half of what a writer waits',
  inVirtualTime(async (t, fail) => {
    t.is(await atLimit(fail).graceMs(), 500)
    t.is(await atLimit(fail, 200).graceMs(), 100)
    t.is(await atLimit(fail, 0).graceMs(), 500)
    const below = atLimit(fail)
    below.database.walFrames--
    t.is(await below.graceMs(), Infinity)
  }),
)

test.serial(
  'a reader that cannot be ended costs that wait once, until it has gone or five seconds have',
  inVirtualTime(async (t, fail) => {
    const { graceMs } = atLimit(fail)
    t.is(await graceMs({ isStuck: true }), 500)
    await pass(4900)
    t.is(await graceMs({ isStuck: true }), 0)
    await pass(5100)
    t.is(await graceMs({ isStuck: true }), 500)
    t.is(await graceMs(), 0)
    t.is(await graceMs(), 500)
  }),
)
