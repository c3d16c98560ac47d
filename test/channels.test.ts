/** What a process tells on its channels, beside what it has done; and that a listener that throws is not the caller's trouble. */
import test, { type ExecutionContext } from 'ava'
import { spawn } from 'node:child_process'
import { subscribe, tracingChannel, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { Client, type NodeMessages, type QueryTrace, type TransactionTrace } from '../lib/index.js'
import { fakeServer } from './support/client-setup.js'
import { clientOf, startNodes } from './support/nodes.js'
import { until } from './support/wire.js'

/** Channels belong to the process, and these tests run side by side: each looks at its own database or node. */
function traces(t: ExecutionContext, database: string): { readonly events: string[]; readonly ended: QueryTrace[] } {
  const events: string[] = []
  const ended: QueryTrace[] = []
  const on = (event: string) => (message: unknown) => {
    const trace = message as QueryTrace
    if (trace.database !== database) return
    events.push(`${event} ${trace.sql}`)
    if (event === 'asyncEnd') ended.push(trace)
  }
  const listeners = {
    start: on('start'),
    end: () => undefined,
    asyncStart: () => undefined,
    asyncEnd: on('asyncEnd'),
    error: on('error'),
  }
  const channel = tracingChannel('dqlite:query')
  channel.subscribe(listeners)
  t.teardown(() => channel.unsubscribe(listeners))
  return { events, ended }
}

test('calls tell their text, database, member, duration and outcome', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'calls' })
  const { events, ended } = traces(t, 'calls')
  await client.exec('CREATE TABLE a (x UNIQUE)')
  await client.exec('INSERT INTO a VALUES (?)', ['secret'])
  await client.query('SELECT x FROM a')
  const error = await t.throwsAsync(client.exec('INSERT INTO a VALUES (?)', ['secret']))
  await client.batch(['DELETE FROM a', 'SELECT 1'])
  t.deepEqual(events, [
    'start CREATE TABLE a (x UNIQUE)',
    'asyncEnd CREATE TABLE a (x UNIQUE)',
    'start INSERT INTO a VALUES (?)',
    'asyncEnd INSERT INTO a VALUES (?)',
    'start SELECT x FROM a',
    'asyncEnd SELECT x FROM a',
    'start INSERT INTO a VALUES (?)',
    'error INSERT INTO a VALUES (?)',
    'asyncEnd INSERT INTO a VALUES (?)',
    'start DELETE FROM a; SELECT 1',
    'asyncEnd DELETE FROM a; SELECT 1',
  ])
  t.true(ended.every(({ durationMs, address }) => durationMs! > 0 && address === node!.address))
  t.deepEqual(ended[2]!.result, [{ x: 'secret' }])
  t.is(ended[3]!.error, error)
  t.is(ended[4]!.batchSize, 2)
})

test('a batch that C dqlite gets one by one is one call, and no failure', async (t) => {
  await using client = new Client({ addresses: [(await fakeServer(t)).address], database: 'of C' })
  const { events } = traces(t, 'of C')
  await client.batch(['INSERT', 'UPDATE'])
  t.deepEqual(events, ['start INSERT; UPDATE', 'asyncEnd INSERT; UPDATE'])
})

test('a stream ends when its reader does, a prepared statement tells its text', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'streams' })
  const { events } = traces(t, 'streams')
  const rows = client.stream('SELECT 1 UNION SELECT 2')
  t.deepEqual(events, [], 'nothing was asked yet')
  await rows.next()
  t.deepEqual(events, ['start SELECT 1 UNION SELECT 2'])
  await rows.return()
  await new Promise(setImmediate)
  t.deepEqual(events.splice(0), ['start SELECT 1 UNION SELECT 2', 'asyncEnd SELECT 1 UNION SELECT 2'])
  await t.throwsAsync(client.stream('SELECT nothing').next())
  await new Promise(setImmediate)
  t.deepEqual(events.splice(0), ['start SELECT nothing', 'error SELECT nothing', 'asyncEnd SELECT nothing'])
  const statement = await client.prepare('SELECT 3')
  await statement.query()
  t.deepEqual(events, ['start SELECT 3', 'asyncEnd SELECT 3'])
})

test('a transaction is told as a whole, and its calls', async (t) => {
  const [node] = await startNodes(t, 1)
  const client = clientOf(t, [node!], { database: 'transactions' })
  const { events } = traces(t, 'transactions')
  const ended: TransactionTrace[] = []
  const onEnd = (message: unknown): void => {
    const trace = message as TransactionTrace
    if (trace.database === 'transactions') ended.push(trace)
  }
  subscribe('tracing:dqlite:transaction:asyncEnd', onEnd)
  t.teardown(() => unsubscribe('tracing:dqlite:transaction:asyncEnd', onEnd))
  await client.transaction(async (tx) => tx.exec('CREATE TABLE a (x)'))
  await t.throwsAsync(
    client.transaction(() => Promise.reject(new Error('no'))),
    { message: 'no' },
  )
  t.deepEqual(events, ['start CREATE TABLE a (x)', 'asyncEnd CREATE TABLE a (x)'])
  t.is(ended.length, 2)
  t.is(ended[0]!.mode, 'immediate')
  t.true(ended[0]!.durationMs! > 0)
  t.is((ended[1]!.error as Error).message, 'no')
  await client.transaction(async () => undefined, { mode: 'deferred' })
  await client.transaction(async () => undefined, { mode: 'deferred', key: 'k' })
  t.is(ended[2]!.mode, 'deferred')
  t.is(ended[3]!.mode, 'immediate', 'as it was begun')
})

test('nodes tell who leads, who the members are, and what is written, committed and kept', async (t) => {
  const told: { [Name in keyof NodeMessages]?: NodeMessages[Name][] } = {}
  const names = [
    'dqlite:raft:leader',
    'dqlite:raft:configuration',
    'dqlite:raft:append',
    'dqlite:raft:commit',
    'dqlite:raft:snapshot',
  ] as const
  const listener = (message: unknown, name: string | symbol): void =>
    void ((told as Record<string, unknown[]>)[name as string] ??= []).push(message)
  for (const name of names) subscribe(name, listener)
  t.teardown(() => {
    for (const name of names) unsubscribe(name, listener)
  })
  const limits = { snapshotThreshold: 8, snapshotTrailing: 8 }
  const [node] = await startNodes(t, 1, { limits })
  const mine = <Name extends (typeof names)[number]>(name: Name): NodeMessages[Name][] =>
    told[name]?.filter((each) => each.node.address === node!.address) ?? []
  const client = clientOf(t, [node!])
  await client.exec('CREATE TABLE a (x)')
  for (let i = 0; i < 10; i++) await client.exec('INSERT INTO a VALUES (1)')
  await until(() => mine('dqlite:raft:snapshot').length > 0)
  const self = { id: '1', address: node!.address }
  t.deepEqual(mine('dqlite:raft:leader')[0], { node: self, term: 1, leader: self })
  t.deepEqual(mine('dqlite:raft:configuration')[0]?.servers, [{ ...self, role: 'voter' }])
  t.true(mine('dqlite:raft:append').every(({ entries, durationMs }) => entries > 0 && durationMs > 0))
  t.is(mine('dqlite:raft:commit').at(-1)?.index, node!.status.lastApplied)
  t.true(mine('dqlite:raft:snapshot')[0]!.contentBytes > 0)
})

test('a listener that throws is reported to the process, and the call knows nothing of it', async (t) => {
  const [node] = await startNodes(t, 1)
  const program = `
    import { subscribe } from 'node:diagnostics_channel'
    import { connect } from ${JSON.stringify(new URL('../lib/index.js', import.meta.url).href)}
    process.on('uncaughtException', (error) => console.log('process:', error.message))
    subscribe('tracing:dqlite:query:start', () => { throw new Error('listener') })
    const db = await connect({ addresses: [${JSON.stringify(node!.address)}], database: 'app' })
    console.log('call:', (await db.query('SELECT 1 AS one'))[0].one)
    await db.close()
  `
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let text = ''
  child.stdout.setEncoding('utf8').on('data', (part: string) => (text += part))
  const [status] = (await once(child, 'close')) as [number]
  t.is(status, 0)
  t.is(text, 'process: listener\ncall: 1\n')
})
