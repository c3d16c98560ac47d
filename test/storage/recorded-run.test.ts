/**
 * Power losses at every step of a real run: real threads, sockets, files and log writer, whose order of calls no simulation
 * chooses. Both of two voters have all that a client was told is committed; a standby that joins late installs a snapshot.
 * At last it votes, too, and a leader that is cut off loses the end of its log.
 */
import fs from 'node:fs'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { freePorts } from '../../lib/cli/node-process.js'
import { Client } from '../../lib/client/client.js'
import { Engine } from '../../lib/engine/engine.js'
import { Node } from '../../lib/node/node.js'
import { CrashModel, type DiskState } from '../../lib/simulator/crash-model.js'
import { abandon, diskOf, restoreInto } from '../../lib/simulator/crash.js'
import { openDataDirectory, type OpenedDirectory } from '../../lib/storage/open.js'
import { query } from '../support/engine.js'
import { Firewall } from '../support/firewall.js'
import { recordedDir, RecordingDisk } from '../support/recording-disk.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until, WireClient } from '../support/wire.js'

const segmentBytes = 64 * 1024
const limits = { snapshotThreshold: 4, snapshotTrailing: 4, diskReserveBytes: 16 * 1024, statementBudgetMs: 10_000 }
/** Of the states in which the disk keeps no order, for each step. */
const variationsMax = 2
const databasesEvery = 16

interface Member {
  readonly dir: string
  readonly disk: RecordingDisk
  /** What clients had been told at the step that is being replayed. */
  readonly promised: { index: number; rows: number }
}

async function record(t: ExecutionContext): Promise<Member[]> {
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const members = addresses.map(() => ({
    dir: fs.realpathSync(temporaryDirectory(t)),
    disk: new RecordingDisk(),
    promised: { index: 0, rows: 0 },
  }))
  const firewalls = addresses.map(() => new Firewall())
  const start = async (at: number): Promise<Node> => {
    const [{ dir, disk }, { dial }] = [members[at]!, firewalls[at]!]
    const node = await Node.start({
      id: at + 1,
      address: addresses[at]!,
      dir,
      disk,
      dial,
      limits,
      seams: { segmentBytes },
    })
    t.teardown(() => node.close())
    return node
  }
  const nodes = [await start(0), await start(1), await start(2)]
  await using client = new Client({ addresses, database: 'app', timeoutMs: 60_000 })
  await client.add({ id: 2, address: addresses[1]!, role: 'voter' }, { force: true })
  await client.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, v)')
  let [begun, rows] = [0, 0]
  const write = async (bytes: number): Promise<void> => {
    await client.exec('REPLACE INTO t VALUES (?, randomblob(?))', [++begun, bytes], { idempotent: true })
    const told = { index: Math.max(nodes[0]!.status.commitIndex, nodes[1]!.status.commitIndex), rows: ++rows }
    for (const { disk, promised } of members.slice(0, 2)) disk.steps.push(() => Object.assign(promised, told))
  }
  const writeSome = async (): Promise<void> => {
    for (let round = 0; round < 3; round++) await Promise.all([100, 1000, 3000].map(write))
  }
  await writeSome()
  await nodes[1]!.close()
  nodes[1] = await start(1)
  // Until the first entries are gone.
  do await writeSome()
  while (nodes[0]!.metrics().snapshotsTaken < 3)
  await client.add({ id: 3, address: addresses[2]!, role: 'standby' })
  await until(() => nodes[2]!.metrics().snapshotsInstalled > 0)
  await writeSome()
  await write(2 * segmentBytes)
  await client.assign(3, 'voter')
  const old = addresses.indexOf((await client.leader()).address)
  await loseEntries(nodes[old]!, firewalls[old]!)
  t.deepEqual(await client.query('SELECT id FROM t WHERE id < 0'), [])
  for (const node of nodes.reverse()) await node.close()
  return members
}

/** The leader stores writes that nobody else gets, across the end of a segment, and then the next leader's entries in their place. */
async function loseEntries(leader: Node, firewall: Firewall): Promise<void> {
  const open = () => WireClient.open({ port: Number(leader.address.split(':')[1]) }, 'app')
  const writers = [await open(), await open()]
  firewall.shut()
  for (const [i, writer] of writers.entries()) {
    const { lastIndex } = leader.status
    writer.requestExec('INSERT INTO t VALUES (?, randomblob(40000))', -1 - i)
    await until(() => leader.status.lastPersisted > lastIndex)
  }
  const { lastTerm } = leader.status
  await until(() => leader.status.lastTerm > lastTerm)
  firewall.open()
  for (const writer of writers) await writer.end()
}

async function rowsOf(opened: OpenedDirectory): Promise<number> {
  const engine = Engine.create(limits)
  try {
    const { stateMachine, entries } = await restoreInto(engine, opened)
    for (const entry of entries) stateMachine.apply(entry)
    const connection = engine.database('app').connect()
    const [[verdict], [rows]] = ['PRAGMA integrity_check', 'SELECT count(*) FROM t'].flatMap((sql) =>
      query(connection, sql),
    ) as [[string], [bigint]]
    return verdict === 'ok' ? Number(rows) : -1
  } finally {
    await engine.close()
  }
}

/** Undefined: it starts, with all that was promised. */
async function problemOf(
  state: DiskState,
  promised: Member['promised'],
  countsRows: boolean,
): Promise<string | undefined> {
  const disk = diskOf(state)
  try {
    const options = { dir: recordedDir, disk, segmentBytes, autoRecovery: false, logCacheBytesMax: 2 ** 30 }
    const opened = await openDataDirectory(options)
    if (opened.log.lastIndex < promised.index) return `it ends at ${opened.log.lastIndex}, not at ${promised.index}`
    if (!countsRows || promised.rows === 0) return undefined
    const rows = await rowsOf(opened)
    return rows < promised.rows ? `it has ${rows} rows of ${promised.rows}` : undefined
  } catch (error) {
    return String(error)
  } finally {
    abandon(disk)
  }
}

test('whatever a power loss leaves of a real run starts, with every write that was acknowledged', async (t) => {
  let states = 0
  for (const [at, { dir, disk, promised }] of (await record(t)).entries()) {
    const model = new CrashModel()
    const seen = new Set<string>()
    const isNew = (digest: string): boolean => seen.size < seen.add(`${promised.index} ${digest}`).size
    for (const [number, step] of disk.steps.entries()) {
      step(model)
      const left = [...model.beginnings(isNew)]
      const beginnings = left.length
      for (const state of model.variations(isNew)) if (left.push(state) >= beginnings + variationsMax) break
      for (const state of left) {
        const problem = await problemOf(state, promised, ++states % databasesEvery === 0)
        if (problem !== undefined)
          return t.fail(`member ${at + 1}, step ${number}, ${[...state.keys()].join()}: ${problem}`)
      }
    }
    const [last] = model.beginnings(() => true)
    const names = fs.readdirSync(dir).filter((name) => name !== 'dqlite-lock')
    t.deepEqual([...last!.keys()].map((file) => path.basename(file)).sort(), names.sort(), 'the record lacks no file')
    for (const [file, image] of last!)
      t.true(image.toBuffer().equals(fs.readFileSync(path.join(dir, path.basename(file)))), `nor a byte of ${file}`)
  }
  t.log(`${states} states`)
  t.true(states > 500)
})
