/** The books of what a leader has captured, and the way of committed entries into the databases, without Raft. */
import test, { type ExecutionContext } from 'ava'
import { Readable } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import type { Database } from '../../lib/engine/database.js'
import { Engine } from '../../lib/engine/engine.js'
import { DqliteError } from '../../lib/errors.js'
import { Applier } from '../../lib/node/applier.js'
import { Pipeline } from '../../lib/node/pipeline.js'
import { StateMachine } from '../../lib/node/state-machine.js'
import type { CommandEntry } from '../../lib/raft/types.js'
import { isKept } from '../support/garbage.js'
import { startServer, until, WireClient } from '../support/wire.js'

const database = {} as Database
const lost = (): DqliteError => new DqliteError('LEADERSHIP_LOST', 'leadership lost')
const entry = (index: number, data: Uint8Array | undefined): CommandEntry => ({
  type: 'command',
  index,
  term: 1,
  byteLength: data?.length ?? 8,
  data,
})

test('writers wait until every reason for a pause has ended', (t) => {
  const pipeline = new Pipeline({ pipelineEntriesMax: 9, pipelineBytesMax: 99, pipelineMsMax: Infinity })
  pipeline.pause()
  pipeline.pause()
  pipeline.resume()
  t.true(pipeline.isFull)
  pipeline.resume()
  t.false(pipeline.isFull)
})

test('an answer is released once: with its entry, in whatever order it was held, or with the leadership', (t) => {
  const pipeline = new Pipeline({ pipelineEntriesMax: 9, pipelineBytesMax: 99, pipelineMsMax: Infinity })
  const released: string[] = []
  for (const index of [3, 1, 4, 2]) pipeline.hold(index, (error) => released.push(`${index} ${error?.code ?? 'ok'}`))
  pipeline.applied(2)
  t.deepEqual(released.splice(0), ['1 ok', '2 ok'])
  pipeline.abandon(lost)
  pipeline.applied(4)
  t.deepEqual(released, ['3 LEADERSHIP_LOST', '4 LEADERSHIP_LOST'])
})

test('nobody gets in behind an entry that is overdue, until that is committed or given up; nor during a pause', async (t) => {
  const pipeline = new Pipeline({ pipelineEntriesMax: 9, pipelineBytesMax: 99, pipelineMsMax: 1 })
  const beOverdue = async (): Promise<void> => {
    pipeline.gather(database, -8, 0)
    t.false(pipeline.isFull)
    await until(() => (pipeline.lookAtOldest(), pipeline.isFull))
  }
  const abandon = () => pipeline.abandon(lost)
  for (const [shut, open] of [
    [beOverdue, () => pipeline.applied(1)],
    [beOverdue, abandon],
    [() => pipeline.pause(), () => pipeline.resume()],
  ] as const) {
    pipeline.takeGathered()
    await shut()
    t.true(pipeline.isFull)
    const room = pipeline.whenRoom()
    open()
    await room
    t.false(pipeline.isFull)
  }
})

test('a pipeline that is full of entries or of bytes has room again after a commit, and for the next leadership', async (t) => {
  for (const limits of [
    { pipelineEntriesMax: 2, pipelineBytesMax: 99, pipelineMsMax: Infinity },
    { pipelineEntriesMax: 9, pipelineBytesMax: 16, pipelineMsMax: Infinity },
  ]) {
    const pipeline = new Pipeline(limits)
    const unshared = -8
    pipeline.gather(database, unshared, 0)
    for (const makeRoom of [() => pipeline.applied(1), () => pipeline.abandon(lost)]) {
      await pipeline.whenRoom()
      pipeline.gather(database, unshared, 0)
      t.true(pipeline.isFull)
      const room = pipeline.whenRoom()
      makeRoom()
      await room
    }
    t.deepEqual([pipeline.entries, pipeline.bytes, pipeline.takeGathered()], [0, 0, []])
  }
})

test('databases that could each fill the pipeline get its room in turn', async (t) => {
  const pipeline = new Pipeline({ pipelineEntriesMax: 1, pipelineBytesMax: 99, pipelineMsMax: Infinity })
  const written: string[] = []
  const write = (name: string): void => {
    if (!pipeline.isFull) pipeline.gather(database, -8, written.push(name) - 1)
    void pipeline.whenRoom().then(() => write(name))
  }
  for (const name of 'abc') write(name)
  for (let index = 1; index <= 6; index++) {
    pipeline.takeGathered()
    pipeline.applied(index)
    await turn()
  }
  t.is(written.join(''), 'abcabca')
})

test('transactions share an entry if both may, and up to a size', (t) => {
  const pipeline = new Pipeline({ pipelineEntriesMax: 9, pipelineBytesMax: Infinity, pipelineMsMax: Infinity })
  const indexes = [8, 8, -8, 400_000, 400_000, 400_000].map((bytes) => pipeline.gather(database, bytes, 0))
  t.deepEqual(indexes, [1, 1, 2, 3, 3, 4])
})

function machineOf(t: ExecutionContext): { engine: Engine; machine: StateMachine } {
  const engine = Engine.create({})
  t.teardown(() => engine.close())
  return { engine, machine: new StateMachine(engine, { checkpointFrames: 10 }) }
}

test('what was captured is published in its own database, however long the leader leads, and not after that', (t) => {
  const { machine } = machineOf(t)
  const published = [0, 0]
  const databases = published.map(
    (_, i) => ({ publish: (count: number) => (published[i]! += count) }) as unknown as Database,
  )
  const entries = Array.from({ length: 3000 }, (_, i) => entry(i + 1, undefined))
  for (const { index } of entries) machine.captured(index, databases[index % 3 === 0 ? 1 : 0]!, 2)
  machine.applyAll(entries.slice(0, -3))
  t.deepEqual(published, [3996, 1998])
  machine.dropSpeculative()
  machine.captured(3001, databases[1]!, 1)
  machine.applyAll([entry(3001, undefined)])
  t.deepEqual(published, [3996, 1999])
})

test('a leader does not keep a database for what it has published: it may be deleted by now', async (t) => {
  const { machine } = machineOf(t)
  const written = new WeakRef({ publish: () => undefined } as unknown as Database)
  machine.captured(1, written.deref()!, 1)
  machine.applyAll([entry(1, undefined)])
  t.false(await isKept(written))
  machine.dropSpeculative() // the machine itself is still there
})

/** A machine that applies what the client writes to a leader. */
async function followerOf(t: ExecutionContext) {
  const server = await startServer()
  t.teardown(() => server.close())
  const follower = machineOf(t)
  server.replicator.onCommand = (data) => follower.machine.apply(entry(server.replicator.lastIndex, data))
  return { ...follower, server }
}

test('a follower keeps neither a long WAL nor a database that is deleted', async (t) => {
  const { engine, server } = await followerOf(t)
  const client = await WireClient.open(server)
  await client.exec('CREATE TABLE a AS SELECT zeroblob(100000)')
  t.true(engine.find('test')!.walFrames < 10)
  await client.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT')
  t.is(engine.find('test'), undefined)
})

test('every database of a snapshot arrives, and one that is cut short is refused', async (t) => {
  const { machine, server } = await followerOf(t)
  for (const name of ['a', 'b']) await (await WireClient.open(server, name)).exec('CREATE TABLE a(x)')
  const image = machine.openImage()
  const pieces: Buffer[] = []
  for await (const piece of image.content()) pieces.push(Buffer.from(piece))
  image.close()
  const target = machineOf(t)
  for (let count = 1; count < pieces.length; count++)
    await t.throwsAsync(target.machine.restore(Readable.from(pieces.slice(0, count))), { code: 'DATA_CORRUPT' })
  await target.machine.restore(Readable.from(pieces))
  const arrived = target.engine.databases().filter(({ isArriving }) => !isArriving)
  t.deepEqual(
    arrived.map(({ name }) => name),
    ['a', 'b'],
  )
})

test('the databases of a snapshot are read through one buffer, however many they are', async (t) => {
  const { machine, server } = await followerOf(t)
  for (const name of ['a', 'b', 'c']) await (await WireClient.open(server, name)).exec('CREATE TABLE a(x)')
  const image = machine.openImage()
  const buffers: ArrayBufferLike[] = []
  for await (const piece of image.content()) if (piece.byteLength >= 4096) buffers.push(piece.buffer)
  image.close()
  t.deepEqual([buffers.length, new Set(buffers).size], [3, 1])
})

test('small databases of a snapshot share turns of the loop', async (t) => {
  const { machine, server } = await followerOf(t)
  for (let i = 0; i < 70; i++) await (await WireClient.open(server, `d${i}`)).exec('CREATE TABLE a(x)')
  const image = machine.openImage()
  const databasesInTurn = [0]
  let next = setImmediate(function count() {
    databasesInTurn.push(0)
    next = setImmediate(count)
  })
  for await (const { byteLength } of image.content())
    if (byteLength === 8192) databasesInTurn[databasesInTurn.length - 1]!++
  clearImmediate(next)
  image.close()
  t.deepEqual(databasesInTurn, [1, 32, 32, 5])
})

/** An applier that notes the indexes that it applies; an entry of no bytes cannot be applied. */
function applierOf(readFrom = (first: number) => [entry(first, new Uint8Array(8))]) {
  const applied: number[] = []
  const failures: unknown[] = []
  const host = { pause: undefined as Promise<void> | undefined, onRead: (): void => undefined }
  const apply = ({ index, data }: CommandEntry): void => {
    if (data!.length === 0) throw new Error('damaged')
    applied.push(index)
  }
  const applyAll = (entries: CommandEntry[]): void => entries.forEach(apply)
  const applyInParts = (large: CommandEntry): Promise<void> => turn(large).then(apply)
  const isLarge = ({ byteLength }: CommandEntry): boolean => byteLength > 8
  const applier = new Applier({
    stateMachine: { apply, applyAll, applyInParts, isLarge, bytesToApply: () => 0 } as unknown as StateMachine,
    committedBytesMax: 99,
    readLog: async (first) => {
      await turn()
      host.onRead()
      return readFrom(first)
    },
    pause: () => host.pause,
    isRunning: () => failures.length === 0,
    onApplied: () => undefined,
    onFailure: (error) => failures.push(error),
  })
  return { applier, applied, failures, host }
}

test('nothing is applied while connections of a lost leadership are closed, nor before what is read back', async (t) => {
  for (const isEvicted of [false, true]) {
    const { applier, applied, host } = applierOf()
    let goOn: (() => void) | undefined
    const pause = (): void => {
      host.pause = new Promise((resolve) => (goOn = resolve))
    }
    if (isEvicted) host.onRead = pause
    else pause()
    applier.apply([entry(1, isEvicted ? undefined : new Uint8Array(8))])
    applier.apply([entry(2, new Uint8Array(8))])
    await until(() => goOn !== undefined)
    await turn()
    t.deepEqual(applied, [])
    goOn!()
    await until(() => !applier.isDraining)
    t.deepEqual(applied, [1, 2])
  }
})

test('more entries are read back at once than a call can have arguments', async (t) => {
  const indexes = Array.from({ length: 200_000 }, (_, i) => i + 1)
  const [sound, damaged] = [new Uint8Array(8), new Uint8Array()] // the second ends the test
  const { applier, applied } = applierOf(() => indexes.map((index) => entry(index, index === 1 ? sound : damaged)))
  applier.apply(indexes.map((index) => entry(index, undefined)))
  await until(() => !applier.isDraining)
  t.deepEqual(applied, [1])
})

test('a large entry is applied over several turns, and before the next', async (t) => {
  const { applier, applied } = applierOf()
  applier.apply([entry(1, new Uint8Array(16)), entry(2, new Uint8Array(8))])
  t.deepEqual(applied, [])
  await until(() => !applier.isDraining)
  t.deepEqual(applied, [1, 2])
})

test('an entry that cannot be applied stops the node, and nothing behind it is applied', async (t) => {
  for (const pause of [undefined, Promise.resolve()]) {
    const { applier, applied, failures, host } = applierOf()
    host.pause = pause
    applier.apply([entry(1, new Uint8Array()), entry(2, new Uint8Array(8))])
    await until(() => !applier.isDraining)
    t.deepEqual([applied, failures.length], [[], 1])
  }
})
