/** What an application gives us, and what we give it, is its own: it may change either, and nothing of ours changes with it. */
import test from 'ava'
import { once } from 'node:events'
import path from 'node:path'
import { App } from '../../lib/app/app.js'
import { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import { Node } from '../../lib/node/node.js'
import { temporaryDirectory } from '../support/temporary.js'
import { allSee, freeAddresses, openApp, openApps, quick } from './support.js'

const spoil = (member: object | undefined): unknown => Object.assign(member ?? {}, { address: 'spoilt' })

test('members and leaders that an app shows are not those that Raft goes by', async (t) => {
  const { apps, root, addresses } = await openApps(t, 2)
  for (const app of apps) app.on('member', ({ after }) => spoil(after)).on('leader', spoil)
  const formerAddresses: unknown[] = []
  apps[0]!.on('member', ({ before }) => formerAddresses.push(before?.address))
  const [address] = await freeAddresses(1)
  apps.push(await openApp(t, { dir: path.join(root, '3'), address: address!, cluster: addresses }))
  await allSee(apps, 'voter,voter,voter')
  for (const app of apps) {
    for (const member of (app.members as object[]).splice(1)) spoil(member)
    spoil(app.leader)
    t.deepEqual(
      app.members.map((each) => each.address),
      [...addresses, address],
    )
    t.not(app.leader?.address, 'spoilt')
  }
  t.false(formerAddresses.includes('spoilt'))
})

test('nor are those that a node tells of', async (t) => {
  const [address] = await freeAddresses(1)
  let onTold = (): void => undefined
  const told = new Promise<void>((resolve) => (onTold = resolve))
  const node = await Node.start({
    id: 1n,
    address: address!,
    dir: temporaryDirectory(t),
    onEvent: (event) => {
      if (event.type !== 'configuration' || event.servers.length < 2) return
      event.servers.forEach(spoil)
      onTold()
    },
  })
  t.teardown(() => node.close())
  const client = new Client({ addresses: [address!] })
  t.teardown(() => client.close())
  await client.add({ id: 2, address: '127.0.0.1:1', role: 'spare' }, { force: true })
  await told
  t.is(node.status.servers[0]!.address, address!)
})

test('a client finds the next leader whatever became of the members that it has listed', async (t) => {
  const { apps } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  const client = new Client({ addresses: [apps[0]!.address] })
  t.teardown(() => client.close())
  for (const member of await client.members()) spoil(member)
  await apps[0]!.close()
  await t.notThrowsAsync(client.leader())
})

test('one object of options opens several apps', async (t) => {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(2)
  const options = { ...quick, dir: '', address: '', cluster: [] as string[] }
  const opening = addresses.map((address, i) => {
    const app = App.open(Object.assign(options, { dir: path.join(root, String(i)), address }))
    t.teardown(async () => (await app).close())
    options.cluster.push(address)
    return app
  })
  const apps = await Promise.all(opening)
  t.deepEqual(
    apps.map((app) => app.address),
    addresses,
  )
  await Promise.all(apps.map((app) => app.ready()))
})

test('one object of options makes clients of several databases, also one that inherits some', async (t) => {
  const { apps, addresses } = await openApps(t, 1)
  const options = new (class {
    database = ''
    get addresses(): readonly string[] {
      return addresses
    }
  })()
  const [ada, bob] = ['ada', 'bob'].map((database) => new Client(Object.assign(options, { database })))
  t.teardown(async () => void (await Promise.all([ada!.close(), bob!.close()])))
  await ada!.exec('CREATE TABLE secrets (a)')
  t.is((await apps[0]!.db('ada').query('SELECT name FROM sqlite_schema')).length, 1)
  t.is((await bob!.query('SELECT name FROM sqlite_schema')).length, 0)
})

test('a call keeps the options and the values with which it was made', async (t) => {
  const db = (await openApps(t, 1)).apps[0]!.db('app')
  const rows = { rowMode: 'array' as 'array' | 'object' }
  const [query, batch, stream] = [
    db.query('SELECT 1', [], rows),
    db.batch(['SELECT 1'], rows),
    db.stream('SELECT 1', [], rows),
  ]
  const ending = { signal: new AbortController().signal }
  const transaction = db.transaction((tx) => tx.exec('CREATE TABLE t (a)'), ending)
  const [bytes, date] = [Buffer.of(1), new Date(0)]
  const template = db.sql`SELECT hex(${bytes}) AS bytes, unixepoch(${date}) AS seconds`
  rows.rowMode = 'object'
  ending.signal = AbortSignal.abort()
  bytes.fill(2)
  date.setFullYear(2000)
  await t.notThrowsAsync(transaction)
  t.deepEqual((await query)[0], [1])
  t.deepEqual((await batch)[0]!.rows[0], [1])
  for await (const row of stream) t.deepEqual(row, [1])
  t.deepEqual((await template)[0], { bytes: '01', seconds: 0 })
})

test('an app has the functions that were given when it was opened', async (t) => {
  const [address] = await freeAddresses(1)
  const functions = { who: () => 'ada' }
  const opening = App.open({ ...quick, dir: temporaryDirectory(t), address: address!, functions })
  functions.who = () => 'bob'
  await using app = await opening
  t.deepEqual((await app.db('app').query('SELECT who() AS who'))[0], { who: 'ada' })
})

test('an aggregate whose groups would share one object is refused', async (t) => {
  const functions = { all: { start: [], step: (group: unknown[], value: unknown) => void group.push(value) } }
  await t.throwsAsync(openApps(t, 1, { functions }), {
    code: 'BAD_OPTION',
    message: /start of all is an object.*\(\) => \[\]/,
  })
})

test('a transaction with a key does not take the unknown outcome of another call for its own', async (t) => {
  const db = (await openApps(t, 1)).apps[0]!.db('app')
  const foreign = new DqliteError('LEADERSHIP_LOST', 'of another database')
  t.is(foreign.outcome, 'unknown')
  const callback = (): Promise<void> => (runs++ === 0 ? Promise.reject(foreign) : Promise.resolve())
  let runs = 0
  await t.throwsAsync(db.transaction(callback, { key: 'k' }), { is: foreign })
})

test.serial('an onSlow that rejects is a warning', async (t) => {
  const { addresses } = await openApps(t, 1)
  const onSlow = (): unknown => Promise.reject(new Error('no collector'))
  const client = new Client({ addresses, database: 'app', slowMs: 0, onSlow })
  t.teardown(() => client.close())
  const warned = once(process, 'warning')
  await client.query('SELECT 1')
  t.regex(String((await warned)[0]), /onSlow .* no collector/)
})
