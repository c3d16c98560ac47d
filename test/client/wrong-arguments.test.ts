/** What JavaScript callers get wrong, of everything but SQL: named at once, and nothing is worse afterwards. */
import test from 'ava'
import { PassThrough } from 'node:stream'
import { runInNewContext } from 'node:vm'
import { DqliteDialect } from '../../lib/adapters/kysely.js'
import { drizzle } from '../../lib/adapters/drizzle.js'
import { dqlite } from '../../lib/adapters/knex.js'
import type { App } from '../../lib/app/app.js'
import { Client, connect } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import { instrument } from '../../lib/monitoring/opentelemetry.js'
import { collectMetrics } from '../../lib/monitoring/prometheus.js'
import { Node } from '../../lib/node/node.js'
import { freeAddresses, openApp, quick } from '../app/support.js'
import { clientOf, startNodes } from '../support/nodes.js'
import { temporaryDirectory } from '../support/temporary.js'

/** As somebody without types would write it. */
const any = (value: unknown): never => value as never

test('options that do not exist are refused by the calls about the cluster, which change nothing', async (t) => {
  const nodes = await startNodes(t, 1)
  const client = clientOf(t, nodes)
  const { address } = nodes[0]!
  const cases: [string, () => Promise<unknown>][] = [
    ['did you mean address', () => client.weight(7, any({ adress: address }))],
    ['did you mean role', () => client.add(any({ id: 2, address, rol: 'spare' }))],
    ['did you mean timeoutMs', () => client.members(any({ timeout: 5 }))],
    ['did you mean timeoutMs', () => client.leader(any({ timeout: 5 }))],
    ['transfer has no option address', () => client.transfer(undefined, any({ address }))],
    ['did you mean address', () => client.metrics(any({ adress: address }))],
    ['did you mean address', () => client.dump('app', any({ adress: address }))],
    ['did you mean timeoutMs', () => client.connect(any({ timeout: 5 }))],
    ['the options of members must be an object', () => client.members(any(5000))],
  ]
  for (const [text, act] of cases) {
    const error = await t.throwsAsync<DqliteError>(act, undefined, text)
    t.is(error.code, 'BAD_OPTION')
    t.regex(error.message, new RegExp(text))
  }
  t.is((await client.describe()).weight, 0n)
  t.is((await client.members()).length, 1)
})

test('ids, weights and names that cannot be are refused as such', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  for (const act of [
    () => client.remove(any('abc')),
    () => client.remove(any(undefined)),
    () => client.remove(0),
    () => client.weight(-1),
    () => client.weight(any('2')),
  ])
    t.is((await t.throwsAsync<DqliteError>(act)).code, 'BAD_PARAMETER')
  t.is((await t.throwsAsync<DqliteError>(() => client.dump(any(5)))).code, 'BAD_OPTION')
})

test('what a leader refuses in few words is said in more', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  const messageOf = async (act: () => Promise<unknown>) => (await t.throwsAsync<DqliteError>(act)).message
  t.regex(await messageOf(() => client.transfer()), /nobody to hand over to/)
  t.regex(await messageOf(() => client.transfer(5)), /5 leads already, or no voter has that id/)
  t.is(await messageOf(() => client.remove(5)), 'no member has the id 5')
  t.regex(await messageOf(() => client.assign(5, 'spare')), /no member has the id 5/)
  const [nobody] = await freeAddresses(1)
  await t.throwsAsync(client.add({ id: 5, address: nobody! }, { timeoutMs: 1000 }))
  // The client asks again until the time is up: if that is while a request is under way, it cannot know what came of it.
  let refusal: string
  do refusal = await messageOf(() => client.add({ id: 6, address: 'another' }, { timeoutMs: 1000, force: true }))
  while (refusal.endsWith('the request had been sent'))
  t.regex(refusal, /in progress: a member is being added/)
  await client.remove(5)
})

test('a dial that gives no stream fails the call that needed it, and names dial', async (t) => {
  const [address] = await freeAddresses(1)
  for (const wrong of [undefined, null, 'socket', {}]) {
    const dial = any(() => Promise.resolve(wrong))
    const error = await t.throwsAsync<DqliteError>(connect({ addresses: [address!], timeoutMs: 300, dial }))
    t.regex(error.message, /option dial gave something that is not/)
  }
  const dial = any(() => undefined)
  await t.throwsAsync(connect({ addresses: [address!], timeoutMs: 300, dial }), { message: /option dial gave/ })
  const ended = () => Promise.resolve(new PassThrough().destroy())
  await t.throwsAsync(connect({ addresses: [address!], timeoutMs: 300, dial: ended }), { message: /has ended already/ })
})

test('a close that was refused can be said again', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  for (const options of [{ timeoutMs: '5s' }, { timeout: 5 }])
    t.is((await t.throwsAsync<DqliteError>(client.close(any(options)))).code, 'BAD_OPTION')
  t.false(client.isClosed)
  await client.exec('CREATE TABLE a (b)')
  await client.close()
  t.true(client.isClosed)
})

test('an app that cannot join says to who waits what is in its way', async (t) => {
  const root = temporaryDirectory(t)
  const [own, other] = (await freeAddresses(2)) as [string, string]
  const app = await openApp(t, { dir: root, address: own, cluster: [other], ...quick })
  t.is((await t.throwsAsync<DqliteError>(app.ready(any({ timeout: 5 })))).code, 'BAD_OPTION')
  await new Promise<void>((resolve) => app.once('warning', () => resolve()))
  const error = await t.throwsAsync<DqliteError>(app.ready({ timeoutMs: 1 }))
  t.is(error.code, 'TIMEOUT')
  t.true(error.message.includes(other), error.message)
})

test('adapters and monitoring take what they need, and say at once when it is something else', async (t) => {
  const [address] = (await freeAddresses(1)) as [string]
  const app: App = await openApp(t, { dir: temporaryDirectory(t), address })
  const database: Client = app.db('app')
  const cases: [RegExp, () => unknown][] = [
    [/did you mean database|has no option db/, () => new DqliteDialect(any({ db: database }))],
    [/give \{ database: db \}/, () => new DqliteDialect(any(database))],
    [/must be an object/, () => new DqliteDialect(any(undefined))],
    [/app\.db\(name\).*App, which has many/, () => new DqliteDialect({ database: any(app) })],
    [/App, which has many/, () => drizzle(any(app))],
    [/drizzle has no option shema; did you mean schema/, () => drizzle(database, any({ shema: {} }))],
    [/App, which has many/, () => dqlite(any(app))],
    [/needs a database/, () => dqlite(any(undefined))],
    [/needs a node/, () => collectMetrics(any(app))],
    [/needs a node/, () => collectMetrics(any(database))],
    [/a client has no option signal/, () => new Client(any({ addresses: [address], signal: AbortSignal.abort() }))],
    [/instrument has no option trace/, () => instrument(any({ trace: 1 }))],
  ]
  for (const [message, act] of cases) t.throws(act, { message, code: 'BAD_OPTION' })
  await t.throwsAsync(
    drizzle(database).transaction(async () => 1, any({ mode: 'deferred' })),
    { message: /transaction has no option mode; there are behavior/, code: 'BAD_OPTION' },
  )
})

test('what has no names does not pass for no options: a key would be lost', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.exec('CREATE TABLE t (n)')
  for (const [options, kind] of [
    [Promise.resolve({ key: 'one' }), 'a Promise'],
    [new Map([['key', 'one']]), 'a Map'],
    [new Date(), 'a Date'],
    [Temporal.Duration.from({ seconds: 1 }), 'a Temporal.Duration'],
    [AbortSignal.abort(), 'an AbortSignal'],
    [null, 'null'],
  ] as const) {
    const refusal = { code: 'BAD_OPTION', message: new RegExp(`must be an object, not ${kind}$`) }
    await t.throwsAsync(client.exec('INSERT INTO t VALUES (1)', [], any(options)), refusal)
    await t.throwsAsync(client.assign(1, 'standby', any(options)), refusal)
    if (options === null) continue
    const dir = temporaryDirectory(t)
    await t.throwsAsync(Node.start({ id: 1, address: 'a:1', dir, bind: false, limits: any(options) }), refusal)
  }
  t.is((await client.query('SELECT * FROM t', [], any(runInNewContext('({ rowMode: "array" })')))).length, 0)
})

test('options count that are inherited, or given by getters', async (t) => {
  const inherited = (options: object): never => any(Object.create(options))
  const [address] = (await freeAddresses(1)) as [string]
  const app = await openApp(t, { dir: temporaryDirectory(t), address })
  const bigints = inherited({ integers: 'bigint' })
  t.deepEqual([...(await app.db('app', bigints).query('SELECT 1 AS n'))], [{ n: 1n }])
  await using watch = app.db('app').watch('SELECT 1 AS n', [], bigints)
  t.deepEqual([...(await watch.next()).value!], [{ n: 1n }])
  const signal = AbortSignal.abort()
  await t.throwsAsync(app.cluster.assign(5, 'spare', inherited({ signal })), { code: 'ABORTED' })
  await t.throwsAsync(app.cluster.add({ id: 5, address }, inherited({ signal, force: true })), { code: 'ABORTED' })
  const limits = inherited({ heartbeatMs: -1 })
  await t.throwsAsync(Node.start({ id: 1, address, dir: temporaryDirectory(t), limits }), {
    message: /heartbeatMs is -1/,
  })
})

test('a value of the wrong type is shown with its type', async (t) => {
  const [address] = (await freeAddresses(1)) as [string]
  const open = (options: object) => () => openApp(t, { dir: temporaryDirectory(t), address, ...options })
  const client = clientOf(t, await startNodes(t, 1))
  for (const [act, message] of [
    [open({ voters: '3' }), /voters is "3"; it must be a whole number/],
    [open({ autoRecovery: 'true' }), /autoRecovery is "true"; it must be true or false/],
    [open({ weight: '2' }), /weight is "2"/],
    [open({ dir: new URL('file:///data') }), /dir is a URL; it must name a directory, as a text/],
    [open({ networkLatencyNs: 20_000_000n }), /networkLatencyNs is 20000000n; it must be a number/],
    [open({ networkLatencyNs: Temporal.Duration.from({ seconds: 1 }) }), /networkLatencyNs is a Temporal.Duration/],
    [open({ readConsistency: 1n }), /readConsistency is 1n/],
    [() => client.query('SELECT 1', [], any({ timeoutMs: '5000' })), /timeoutMs is "5000"/],
    [() => client.remove(any('5')), /server id "5" is no whole number/],
  ] as const)
    await t.throwsAsync(act, { instanceOf: DqliteError, message })
})

test('a generator is no transaction, and a write with a key no batch', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  async function* steps(): AsyncGenerator {
    yield await client.exec('CREATE TABLE t (n)')
  }
  await t.throwsAsync(client.transaction(any(steps)), { code: 'BAD_PARAMETER' })
  const options = { key: 'one', signal: AbortSignal.abort() }
  await t.throwsAsync(client.exec('CREATE TABLE t (n)', [], options), { message: /^the statement was aborted/ })
})

test('a batch drops nothing of what it is given', async (t) => {
  const client = clientOf(t, await startNodes(t, 1))
  await client.exec('CREATE TABLE t (n)')
  const sql = 'INSERT INTO t VALUES (?)'
  for (const [item, message] of [
    [[sql, [1], [2], [3]], /statement 2 has 4 parts/],
    [[sql, [1], { key: 'one' }], /statement 2 has 3 parts/],
    [{ sql, parameters: [1], key: 'one' }, /statement 2 has the option key/],
    [{ sql, parameters: [1], rowMode: 'array' }, /statement 2 has the option rowMode/],
  ] as const)
    await t.throwsAsync(client.batch([[sql, [0]], any(item)]), { code: 'BAD_PARAMETER', message })
  await client.batch([any({ sql, parameters: [4], queryId: 'of a query builder' })])
  t.deepEqual([...(await client.query('SELECT n FROM t'))], [{ n: 4 }])
})
