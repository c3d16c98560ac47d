/** A member for life: founding, joining, changing its address, handing over, leaving. Real nodes, in this process. */
import test from 'ava'
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { mock } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { AppOptions } from '../../lib/app/app-options.js'
import { App, type MemberChange } from '../../lib/app/app.js'
import { founderId, readMembers, writeIdentity, writeMembers } from '../../lib/app/identity.js'
import type { Client } from '../../lib/client/client.js'
import { catchUpFileName, encodeCatchUp } from '../../lib/codec/data-directory.js'
import { DqliteError } from '../../lib/errors.js'
import { dial } from '../../lib/network/dial.js'
import { Node } from '../../lib/node/node.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { recover } from '../../lib/storage/offline.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { abortedCall, isKept } from '../support/garbage.js'
import { temporaryDirectory } from '../support/temporary.js'
import { allSee, freeAddresses, openApp, openApps, quick, until } from './support.js'

fewAtOnce(8)

test('a single member is ready at once, and finds its data again', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'not', 'there', 'yet')
  const [address] = await freeAddresses(1)
  {
    const app = await openApp(t, { dir, address: address! })
    await app.ready()
    t.is(app.id, 3297041220608546238n)
    t.is(app.role, 'voter')
    t.deepEqual(app.leader, { id: app.id, address: address! })
    const db = app.db('t')
    t.is(app.db('t'), db, 'the same name is the same database')
    await db.exec('CREATE TABLE k (v)')
    await db.exec('INSERT INTO k VALUES (?)', [42])
    await app.close()
    t.throws(() => app.db('t'), { code: 'CLOSED' })
    await t.throwsAsync(db.query('SELECT 1'), { code: 'CLOSED' })
    await t.throwsAsync(
      app.ready().then(() => app.db('t').query('SELECT 1')),
      { code: 'CLOSED' },
    )
  }
  await using app = await App.open({ ...quick, dir })
  t.is(app.address, address!, 'its address is in its directory')
  await app.ready()
  t.deepEqual([...(await app.db('t').query('SELECT v FROM k'))], [{ v: 42 }])
})

test('two apps cannot share a directory, and the one that came too late leaves it alone', async (t) => {
  const dir = temporaryDirectory(t)
  const [first, second] = await freeAddresses(2)
  const app = await openApp(t, { dir, address: first! })
  await app.ready()
  await t.throwsAsync(App.open({ ...quick, dir, address: second!, cluster: [first!] }), { code: 'DIRECTORY_LOCKED' })
  t.true(readFileSync(path.join(dir, 'info.yaml'), 'utf8').includes(first!))
})

test('three members that are opened at once become three voters, and say so in events and files', async (t) => {
  const { apps, addresses, root } = await openApps(t, 3)
  const events: MemberChange[] = []
  apps[0]!.on('member', (change) => events.push(change))
  await allSee(apps, 'voter,voter,voter')
  t.is(new Set(apps.map(({ id }) => id)).size, 3)
  await apps[1]!.db('t').exec('CREATE TABLE k (v)')
  for (const app of apps) t.deepEqual([...(await app.db('t').query('SELECT count(*) AS n FROM k'))], [{ n: 0 }])
  await until(async () => {
    const members = await readMembers(path.join(root, '3'))
    return (
      members
        .map(({ address }) => address)
        .sort()
        .join() === addresses.toSorted().join()
    )
  }, 'cluster.yaml of the third lists all three')
  await apps[0]!.cluster.assign(apps[2]!.id, 'spare')
  await until(() => events.some(({ id, after }) => id === apps[2]!.id && after?.role === 'spare'), 'an event')
})

test("with readFrom follower each program's own member answers its queries, whether it leads or not", async (t) => {
  const { apps } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  await apps[1]!.db('t').exec('CREATE TABLE k (v); INSERT INTO k VALUES (1)')
  for (const [i, app] of apps.entries()) {
    const db = app.db('t', { readFrom: 'follower' })
    const sql = `SELECT v AS v${i} FROM k`
    await until(async () => {
      t.deepEqual([...(await db.query(sql))], [{ [`v${i}`]: 1 }])
      return app.node.metrics().statements!.some((statement) => statement.sql === sql)
    }, `member ${i} has run its query`)
  }
  // Also after a query was cut there, which makes a client doubt its leader.
  const leading = (): App | undefined => apps.find((app) => app.node.status.state === 'leader')
  let leader: App | undefined
  await until(() => (leader = leading()) !== undefined, 'somebody leads')
  const db = leader!.db('t', { readFrom: 'follower' })
  await db.query('SELECT 1')
  const endless = 'WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n'
  await until(async () => {
    const { code } = await t.throwsAsync(db.query(endless, [], { timeoutMs: 20 }), { instanceOf: DqliteError })
    // If leadership moves meanwhile, a call whose time is over says what it was waiting for.
    t.regex(code, /^(?:TIMEOUT|NO_LEADER|NOT_LEADER|LEADERSHIP_LOST)$/)
    return code === 'TIMEOUT'
  }, 'a query was cut')
  await until(async () => {
    await db.query('SELECT 1 AS here')
    return leader!.node.metrics().statements!.some(({ sql }) => sql.includes('here'))
  }, 'it has run its query')
})

/** A handover has one election timeout: the usual three seconds, for a disk may take one. */
const unhurried = { networkLatencyNs: 200_000_000 }

test('no request fails while the leader closes', async (t) => {
  const { apps } = await openApps(t, 3, unhurried)
  await allSee(apps, 'voter,voter,voter')
  const leader = apps.find((app) => app.node.status.state === 'leader')!
  const db = apps.find((app) => app !== leader)!.db('t')
  await db.exec('CREATE TABLE k (v INTEGER PRIMARY KEY)')
  let written = 0
  let isOver = false
  const writers = Array.from({ length: 8 }, async () => {
    while (!isOver) await db.exec('INSERT INTO k VALUES (?)', [written++])
  })
  await until(() => written > 50, 'writes')
  await leader.close()
  const before = written
  await until(() => written > before + 50, 'more writes')
  isOver = true
  await Promise.all(writers) // throws what failed
  t.deepEqual([...(await db.query('SELECT count(*) AS n FROM k'))], [{ n: written }])
})

// Alone: ten transactions are a hundred turns of the loop, and beside fifty other tests a writer would wait longer than it may.
test.serial('a leader that closes first ends the calls that its own program has made', async (t) => {
  const { apps } = await openApps(t, 3, unhurried)
  await allSee(apps, 'voter,voter,voter')
  const leader = apps.find((app) => app.node.status.state === 'leader')!
  const db = leader.db('t')
  await db.exec('CREATE TABLE k (v)')
  const calls = [
    ...Array.from({ length: 30 }, () => db.exec('INSERT INTO k VALUES (1)')),
    ...Array.from({ length: 10 }, () => db.transaction((tx) => tx.exec('INSERT INTO k VALUES (2)'))),
  ]
  await Promise.all([leader.close(), ...calls]) // throws what failed
  const other = apps.find((app) => app !== leader)!
  t.deepEqual([...(await other.db('t').query('SELECT count(*) AS n FROM k'))], [{ n: 40 }])
})

test('a transaction that does not end does not keep a leader in office that closes', async (t) => {
  const { apps } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  const leader = apps.find((app) => app.node.status.state === 'leader')!
  let end: () => void
  let isClosed = false
  const isOpen = new Promise<void>((opened) => {
    const transaction = leader.db('t').transaction(() => {
      opened()
      return new Promise<void>((resolve) => (end = resolve))
    })
    transaction.catch(() => undefined) // its leader goes
  })
  await isOpen
  const closing = leader.close().then(() => (isClosed = true))
  await until(() => apps.some((app) => app !== leader && app.node.status.state === 'leader'), 'another leader')
  t.false(isClosed)
  end!()
  await closing
})

test('close cuts calls after its own timeoutMs, and what it refuses closes nothing', async (t) => {
  const [app] = (await openApps(t, 1)).apps as [App]
  const db = app.db('t', { timeoutMs: 3_600_000 })
  await t.throwsAsync(app.close({ timeout: 0 } as never), { code: 'BAD_OPTION', message: /timeoutMs/ })
  await t.throwsAsync(app.close({ timeoutMs: -1 }), { code: 'BAD_OPTION' })
  const [opened, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const cut = t.throwsAsync(
    db.transaction(() => {
      opened.resolve()
      return ended.promise
    }),
    { code: 'CLOSED' },
  )
  await opened.promise
  await app.close({ timeoutMs: 0 })
  ended.resolve()
  await cut
})

test('when the leader is gone without a word, another member leads, and its app says so', async (t) => {
  const { apps } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  const leader = apps.find((app) => app.node.status.state === 'leader')!
  const other = apps.find((app) => app !== leader)!
  const leaders: (bigint | undefined)[] = []
  other.on('leader', (each) => leaders.push(each?.id))
  await leader.node.close()
  await until(() => leaders.some((id) => id !== undefined && id !== leader.id), 'another leader')
  await other.db('t').exec('CREATE TABLE k (v)')
  t.pass()
})

test('a leader that closes without a successor says that it leads no more', async (t) => {
  const [app] = (await openApps(t, 1)).apps as [App]
  const leaders: unknown[] = []
  app.on('leader', (each) => leaders.push(each?.id ?? 'none'))
  await app.close()
  t.deepEqual([leaders.at(-1), app.leader], ['none', undefined])
})

test('a spare tells of a new leader, too', async (t) => {
  const { apps } = await openApps(t, 4, { standbys: 0, rolesAdjustmentMs: 100 })
  await until(() => apps.filter((app) => app.role === 'voter').length === 3, 'three voters')
  const spare = apps.find((app) => app.role === 'spare')!
  const next = apps.find((app) => app !== spare && app.node.status.state !== 'leader')!
  const leaders: unknown[] = []
  spare.on('leader', (each) => leaders.push(each?.id))
  await next.cluster.transfer(next.id)
  await until(() => leaders.includes(next.id), 'the event')
  t.true(leaders.every((id, i) => i === 0 || id !== leaders[i - 1]))
})

// Serial: the leader waits for the one that is gone by its ticks, which are slow beside the clusters of all other tests.
for (const when of ['before', 'after'])
  test.serial(`a voter that closes does not leave its vote with one that stops just ${when} it gets it`, async (t) => {
    const { apps } = await openApps(t, 5, { offlineAfterMs: 600_000, handoverMs: 60_000 })
    await allSee(apps, 'standby,standby,voter,voter,voter')
    const leader = apps.find((app) => app.node.status.state === 'leader')!
    const leaving = apps.find((app) => app.role === 'voter' && app !== leader)!
    // Or it would take the surplus vote from whom it likes.
    leader.cluster.assign = () => Promise.reject(new DqliteError('BUSY', 'planted'))
    const assign = leaving.cluster.assign.bind(leaving.cluster)
    let gone: App | undefined
    leaving.cluster.assign = async (...args) => {
      gone ??= apps.find(({ id }) => id === args[0])!
      if (when === 'before') await gone.node.close()
      await assign(...args)
      await gone.node.close()
    }
    await leaving.close()
    const voters = leader.members.filter(({ role }) => role === 'voter')
    const staying = apps.filter((app) => app !== leaving && app !== gone)
    t.deepEqual(voters.map(({ id }) => id).sort(), staying.map(({ id }) => id).sort())
  })

test.serial('a spare that has been promoted is not called a spare again while it catches up', async (t) => {
  const { apps, root, addresses } = await openApps(t, 4, { standbys: 1, offlineAfterMs: 600_000 })
  await allSee(apps, 'standby,voter,voter,voter')
  const [voter, standby] = ['voter', 'standby'].map((role) => apps.find((app) => app.role === role)) as [App, App]
  const [address] = await freeAddresses(1)
  const spare = await openApp(t, { dir: path.join(root, 'spare'), address: address!, cluster: addresses, standbys: 1 })
  await spare.ready()
  for (let i = 0; i < 20; i++) await voter.db('app').exec(`CREATE TABLE t${i} AS SELECT zeroblob(500000)`)
  const roles: unknown[] = []
  spare.on('role', (role) => roles.push(role))
  await voter.cluster.remove(standby.id)
  await until(() => spare.members.some(({ id, role }) => id === spare.id && role === 'standby'), 'it has caught up')
  t.deepEqual(roles, ['standby'])
})

test('a fourth member becomes a stand-by and takes the place of a voter that is lost', async (t) => {
  const { apps } = await openApps(t, 4)
  await allSee(apps, 'standby,voter,voter,voter')
  const lost = apps.find((app) => app.role === 'voter' && app.node.status.state !== 'leader')!
  const standby = apps.find((app) => app.role === 'standby')!
  const roles: unknown[] = []
  standby.on('role', (role) => roles.push(role))
  await lost.node.close()
  await until(() => standby.role === 'voter', 'the stand-by votes')
  await until(() => standby.members.find(({ id }) => id === lost.id)?.role === 'spare', 'the lost one does not')
  t.is(roles.at(-1), 'voter')
})

test('a lost voter is replaced also when its replacement comes only later', async (t) => {
  const { apps, addresses, root } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  const lost = apps.find((app) => app.node.status.state !== 'leader')!
  const leader = apps.find((app) => app.node.status.state === 'leader')!
  await lost.node.close()
  const [address] = await freeAddresses(1)
  const late = await openApp(t, { dir: path.join(root, 'late'), address: address!, cluster: addresses })
  await late.ready()
  await until(() => late.role === 'voter', 'the late one votes')
  await until(() => leader.members.find(({ id }) => id === lost.id)?.role === 'spare', 'the lost one does not')
  t.pass()
})

test('a voter that is lost while all is well is missed at once, not at the next look at roles', async (t) => {
  const { apps } = await openApps(t, 4, { rolesAdjustmentMs: 86_400_000 })
  await allSee(apps, 'standby,voter,voter,voter')
  const lost = apps.find((app) => app.role === 'voter' && app.node.status.state !== 'leader')!
  const standby = apps.find((app) => app.role === 'standby')!
  await pause(2000) // The last look at roles has ended then, which nothing tells.
  await lost.node.close()
  await until(() => standby.role === 'voter', 'the stand-by votes')
  t.pass()
})

test('a second member has the data, and knows its role', async (t) => {
  const { apps } = await openApps(t, 2)
  await allSee(apps, 'standby,voter')
  t.is(apps[1]!.role, 'standby')
})

test('a member joins through a stand-by, which names no leader', async (t) => {
  const { apps, addresses, root } = await openApps(t, 2)
  await allSee(apps, 'standby,voter')
  const [address] = await freeAddresses(1)
  const third = await openApp(t, { dir: path.join(root, '3'), address: address!, cluster: [addresses[1]!] })
  await third.ready({ timeoutMs: 30_000 })
  t.is(third.role, 'voter')
})

test('a voter that closes gives its vote to another member', async (t) => {
  const { apps } = await openApps(t, 4)
  await allSee(apps, 'standby,voter,voter,voter')
  const leaving = apps.find((app) => app.node.status.state === 'leader')!
  const standby = apps.find((app) => app.role === 'standby')!
  await leaving.close()
  await until(() => standby.role === 'voter', 'the stand-by votes')
  await until(() => standby.members.find(({ id }) => id === leaving.id)?.role === 'spare', 'the other one does not')
  t.pass()
})

test('leadership goes to leaderDomain, whose only member has to get a vote first', async (t) => {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(4)
  const apps: App[] = []
  for (const [i, address] of addresses.entries()) {
    const cluster = addresses.slice(0, i)
    // The heaviest: of four voters it would be the surplus.
    const place = { failureDomain: i, weight: i, leaderDomain: 3, rolesAdjustmentMs: 20, offlineAfterMs: 100 }
    apps.push(await openApp(t, { dir: path.join(root, String(i)), address, cluster, ...place, handoverMs: 1 }))
    await apps[i]!.ready()
  }
  await until(() => apps[3]!.node.status.state === 'leader', 'the fourth leads')
  await allSee([apps[3]!], 'standby,voter,voter,voter')
  t.pass()
})

test('a voter that closes does not get its vote back, though nobody else is in its failure domain', async (t) => {
  const looks = new Map<string, number>()
  const options: Partial<AppOptions> = {
    rolesAdjustmentMs: 10,
    dial: (address, options) => {
      looks.set(address, (looks.get(address) ?? 0) + 1)
      return dial(address, options)
    },
  }
  const { apps, addresses, root } = await openApps(t, 3, options)
  const [address] = (await freeAddresses(1)) as [string]
  const dir = path.join(root, '4')
  const leaving = await openApp(t, { ...options, dir, address, cluster: addresses, failureDomain: 1 })
  await leaving.ready()
  await allSee([leaving], 'standby,voter,voter,voter')
  await until(() => leaving.role === 'voter', 'its failure domain has a voter')
  const roles: unknown[] = []
  for (const app of apps)
    app.on('member', ({ id, before, after }) => {
      if (id === leaving.id && before?.role === 'spare') roles.push(after?.role)
    })
  const isSpare = (): boolean => apps.some((app) => app.members.find(({ id }) => id === leaving.id)?.role === 'spare')
  let closing: Promise<void> | undefined
  // Its node runs as long as this transaction.
  const transaction = leaving.db('t').transaction(async () => {
    if (closing !== undefined) return
    closing = leaving.close()
    await until(() => isSpare() || roles.length > 0, 'the handover')
    looks.clear()
    await until(() => (looks.get(address) ?? 0) >= 10, 'ten looks at it')
  })
  await Promise.allSettled([transaction]) // its leader may go
  await closing
  t.deepEqual(roles, [])
  t.true(isSpare())
})

test('a member comes back under another address, as a name, and the cluster follows', async (t) => {
  const { apps, root } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  await apps[1]!.db('t').exec('CREATE TABLE k (v)')
  await apps[2]!.close()
  const [, port] = (await freeAddresses(1))[0]!.split(':')
  const address = `localhost:${port}`
  const moved = await openApp(t, { dir: path.join(root, '3'), address })
  t.is(moved.id, apps[2]!.id)
  await moved.ready()
  await until(
    () => apps[0]!.members.some((each) => each.id === moved.id && each.address === address),
    'its new address',
  )
  await until(() => moved.role === 'voter', 'it votes again')
  await moved.db('t').exec('INSERT INTO k VALUES (1)')
  t.true(readFileSync(path.join(root, '3', 'info.yaml'), 'utf8').includes(address))
})

// By itself: a member that does not answer within two seconds is taken to have left.
test.serial('a copy of a directory does not take the place of its member while that runs', async (t) => {
  const { apps, root } = await openApps(t, 2)
  const [first, second] = apps as [App, App]
  const [address, elsewhere] = await freeAddresses(2)
  const dir = path.join(root, 'copy')
  await second.close()
  cpSync(second.dir, dir, { recursive: true })
  const original = await openApp(t, { dir: second.dir })

  await t.throwsAsync(openApp(t, { dir, address: address! }), {
    code: 'DIRECTORY_LOCKED',
    message: new RegExp(`^member ${second.id} still runs at ${second.address}: `),
  })
  t.true(readFileSync(path.join(dir, 'info.yaml'), 'utf8').includes(second.address))

  // Whoever else has got its address is no reason to refuse.
  await original.close()
  await openApp(t, { dir: path.join(root, 'stranger'), address: second.address })
  const moved = await openApp(t, { dir, address: elsewhere! })
  await moved.ready()
  t.is((await first.cluster.members()).find(({ id }) => id === second.id)?.address, elsewhere!)
})

// By itself: a member that does not answer within a second is not heard.
test.serial(
  'an old copy of an only voter does not lead over a member that has gone on, wherever it starts',
  async (t) => {
    const { apps, root } = await openApps(t, 2)
    const [founder, second] = apps as [App, App]
    await allSee(apps, 'standby,voter')
    await founder.db('t').exec('CREATE TABLE t (v)')
    await until(() => /Role: 1/.test(readFileSync(path.join(founder.dir, 'cluster.yaml'), 'utf8')), 'its list')
    await founder.node.close() // as by a kill: it keeps its vote
    await founder.close()
    const dir = path.join(root, 'copy')
    cpSync(founder.dir, dir, { recursive: true })
    // Its own directory is no old one, though the other runs.
    const again = await openApp(t, { dir: founder.dir })
    await again.db('t').exec('INSERT INTO t VALUES (1)')
    await again.close()
    await second.db('t').exec('INSERT INTO t VALUES (2)')
    for (const address of [founder.address, ...(await freeAddresses(1))])
      await t.throwsAsync(openApp(t, { dir, address }), { code: 'BAD_OPTION', message: /is an old copy/ })
    t.deepEqual([...(await second.db('t').query('SELECT v FROM t'))], [{ v: 1 }, { v: 2 }])
  },
)

// By itself: a member that does not answer within two seconds is taken to have left.
test.serial('a founder is told from that of another cluster, who has the same id, by its members', async (t) => {
  const { apps, root } = await openApps(t, 2)
  const [founder] = apps as [App]
  await until(() => readFileSync(path.join(founder.dir, 'cluster.yaml'), 'utf8').includes(apps[1]!.address), 'its list')
  const [address] = (await freeAddresses(1)) as [string]
  await t.throwsAsync(openApp(t, { dir: founder.dir, address }), { message: /^member \d+ still runs at / })
  await founder.close()
  await openApp(t, { dir: path.join(root, 'stranger'), address: founder.address })
  await t.notThrowsAsync(openApp(t, { dir: founder.dir, address }))
})

test('without a leader of its own an app does not write to another cluster that has got an address of its', async (t) => {
  const [{ apps }, other] = await Promise.all([openApps(t, 3, { handoverMs: 1 }), openApps(t, 1)])
  await allSee(apps, 'voter,voter,voter')
  const [first, alone, gone] = apps as [App, App, App]
  await Promise.all([first, gone].map((app) => app.node.close()))
  await until(() => alone.node.status.leader === undefined, 'nobody leads')
  await other.apps[0]!.close()
  const stranger = await openApp(t, { dir: other.apps[0]!.dir, address: gone.address })
  await stranger.ready()

  await t.throwsAsync(alone.db('t').exec('CREATE TABLE k (v)', [], { timeoutMs: 2000 }), {
    code: 'NO_LEADER',
    message: new RegExp(`${gone.address}: leads another cluster`),
  })
})

test('nor to an old majority that a recovery has left out', async (t) => {
  const { apps } = await openApps(t, 3, { handoverMs: 1 })
  await allSee(apps, 'voter,voter,voter')
  const [{ id, address, dir }, ...old] = apps as [App, App, App]
  const listed = (): string => readFileSync(path.join(dir, 'cluster.yaml'), 'utf8')
  await until(() => old.every((app) => listed().includes(app.address)), 'its list')
  await apps[0]!.close()
  await old[0].db('t').exec('CREATE TABLE old (v)')
  const [unstarted] = (await freeAddresses(1)) as [string]
  await recover(dir, [
    { id, address, role: 'voter' },
    { id: 9, address: unstarted, role: 'voter' },
  ])

  const recovered = await openApp(t, { dir, handoverMs: 1 })
  await t.throwsAsync(recovered.db('t').exec('CREATE TABLE k (v)', [], { timeoutMs: 2000 }), {
    code: 'NO_LEADER',
    message: /: leads, but a recovery has left it out/,
  })
})

test('a voter that is elected under an address which the cluster does not have yet is found, and tells it', async (t) => {
  const { apps } = await openApps(t, 3, { handoverMs: 1 })
  await allSee(apps, 'voter,voter,voter')
  // All at once, as in a power cut: nobody gives his vote away.
  await Promise.all(apps.map(({ node }) => node.close()))
  await Promise.all(apps.map((app) => app.close()))
  const newest = apps.toSorted((a, b) => b.node.status.lastIndex - a.node.status.lastIndex)[0]!
  const [address] = await freeAddresses(1)
  const slow = apps.filter((app) => app !== newest).map(({ dir }) => openApp(t, { dir, networkLatencyNs: 200_000_000 }))
  const others = await Promise.all(slow)
  const moved = await openApp(t, { dir: newest.dir, address: address! })
  await moved.ready({ timeoutMs: 30_000 })
  await others[0]!.db('t').exec('CREATE TABLE k (v)')
  t.is((await moved.cluster.members()).find(({ id }) => id === moved.id)?.address, address!)
})

test('a founder that has moved is not taken for the only voter while it fetches its log again', async (t) => {
  const dir = temporaryDirectory(t)
  const [before, address] = (await freeAddresses(2)) as [string, string]
  await (await openApp(t, { dir, address: before })).close()
  writeFileSync(path.join(dir, catchUpFileName), encodeCatchUp({ term: 1, index: 1000 }, crc32))
  const app = await openApp(t, { dir, address })
  t.like(app.node.status, { state: 'follower', isCatchingUp: true })
})

test('a spare without a log that has lost its info.yaml is not told to remove the founder', async (t) => {
  const dir = temporaryDirectory(t)
  const [other, address] = (await freeAddresses(2)) as [string, string]
  await writeMembers(dir, [
    { id: founderId, address: other, role: 'voter' },
    { id: 7n, address, role: 'spare' },
  ])
  await t.throwsAsync(openApp(t, { dir, address }), { message: /is the directory of member 7, but has no info.yaml/ })
})

test('an app waits for the calls of a client that is closing, also when its database was asked for again', async (t) => {
  const { apps } = await openApps(t, 1, { limits: { drainMsMax: 0 } })
  const app = apps[0]!
  const db = app.db('app')
  await db.exec('CREATE TABLE t(x)')
  let closed: Promise<unknown> | undefined
  await db.transaction(async (tx) => {
    const closing = db.close()
    app.db('app')
    closed = Promise.all([closing, app.close()])
    for (let i = 0; i < 200; i++) await tx.exec('INSERT INTO t VALUES (1)')
  })
  await t.notThrowsAsync(closed!)
})

test.serial('where the system does not tell its addresses, an app asks for one', async (t) => {
  const refused = mock.method(os, 'networkInterfaces', () => {
    throw new Error('Unknown system error 97')
  })
  t.teardown(() => refused.mock.restore())
  await t.throwsAsync(App.open({ dir: temporaryDirectory(t) }), { code: 'BAD_OPTION', message: /address is missing/ })
})

test('the directory of a Node is said to lack an info.yaml, not to have a wrong one', async (t) => {
  const dir = temporaryDirectory(t)
  const [address] = (await freeAddresses(1)) as [string]
  await (await Node.start({ id: 1, address, dir })).close()
  await t.throwsAsync(openApp(t, { dir, address }), { message: /is the directory of member 1, but has no info.yaml/ })
})

test('a joiner without info.yaml does not pass for the founder by the beginning of the log', async (t) => {
  const dir = temporaryDirectory(t)
  const [other, address] = (await freeAddresses(2)) as [string, string]
  await (await openApp(t, { dir, address: other })).close()
  rmSync(path.join(dir, 'info.yaml'))
  await writeMembers(dir, [
    { id: founderId, address: other, role: 'voter' },
    { id: 7n, address, role: 'voter' },
  ])
  await t.throwsAsync(openApp(t, { dir, address }), { message: /is the directory of member 7, but has no info.yaml/ })
})

test('a member that was added under what is no address keeps nobody from opening', async (t) => {
  const { apps, addresses } = await openApps(t, 1)
  const [{ dir }] = apps as [App]
  await apps[0]!.close()
  await writeMembers(dir, [...(await readMembers(dir)), { id: 8n, address: 'tcp://127.0.0.9:9000', role: 'spare' }])
  const again = await openApp(t, { dir, address: addresses[0]! })
  await t.notThrowsAsync(again.db('app').exec('CREATE TABLE t (a)'))
})

test('an only voter with more members than a recovery can name is told how to move', async (t) => {
  const { apps, addresses } = await openApps(t, 1)
  const [{ dir, cluster }] = apps as [App]
  for (let id = 100; id < 145; id++)
    await cluster.add({ id, address: `@${'gone'.repeat(24)}${id}`, role: 'spare' }, { force: true })
  await apps[0]!.close()
  const [address] = (await freeAddresses(1)) as [string]
  const message = /^the only voter cannot move to .*: open it at its old address and remove members/
  await t.throwsAsync(openApp(t, { dir, address }), { code: 'BAD_OPTION', message })
  const old = await openApp(t, { dir, address: addresses[0]! })
  for (let id = 100; id < 120; id++) await old.cluster.remove(id)
  await old.close()
  await t.notThrowsAsync((await openApp(t, { dir, address })).ready())
})

test('a directory that has lost its info.yaml is not taken for the founder’s, whatever the address', async (t) => {
  const { apps, addresses } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  const { dir } = apps[2]!
  await apps[2]!.close()
  rmSync(path.join(dir, 'info.yaml'))
  const [address] = await freeAddresses(1)
  const refusal = { code: 'BAD_OPTION', message: /has no info\.yaml/ }
  await t.throwsAsync(openApp(t, { dir, address: address! }), refusal)
  await t.throwsAsync(openApp(t, { dir, address: address!, cluster: [addresses[0]!] }), refusal)
  t.false(existsSync(path.join(dir, 'info.yaml')))
})

test('a founder that got no further than its log starts, also under another address', async (t) => {
  const { apps } = await openApps(t, 1)
  const { dir } = apps[0]!
  await apps[0]!.close()
  for (const file of ['info.yaml', 'cluster.yaml']) rmSync(path.join(dir, file))
  const [address] = await freeAddresses(1)
  const again = await openApp(t, { dir, address: address! })
  await again.ready()
  t.deepEqual(again.members, [{ id: founderId, address: address!, role: 'voter' }])
})

test('an only member of which the yaml files are left does not begin anew unasked', async (t) => {
  const { apps } = await openApps(t, 1)
  const { dir } = apps[0]!
  await apps[0]!.close()
  for (const name of readdirSync(dir)) if (!name.endsWith('.yaml')) rmSync(path.join(dir, name))
  const refusal = { code: 'DATA_CORRUPT', message: /only member.*delete info\.yaml and cluster\.yaml/ }
  await t.throwsAsync(openApp(t, { dir }), refusal)
  t.false(existsSync(path.join(dir, 'metadata1')))
  // One that has outlived its founder.
  await writeIdentity(dir, { id: 7n, address: apps[0]!.address })
  await writeMembers(dir, [{ id: 7n, address: apps[0]!.address, role: 'voter' }])
  await t.throwsAsync(openApp(t, { dir }), refusal)
})

test('a founder of go-dqlite that got no further than its yaml files starts, and says that it has nothing', async (t) => {
  const dir = temporaryDirectory(t)
  const [address] = (await freeAddresses(1)) as [string]
  await writeIdentity(dir, { id: founderId, address })
  await writeMembers(dir, [{ id: 0n, address, role: 'voter' }])
  const app = await openApp(t, { dir })
  const warnings: string[] = []
  app.on('warning', (text) => warnings.push(text))
  await app.ready()
  t.regex(warnings.join(), /has info\.yaml but no log: a new cluster is founded/)
})

test('a spare finds its databases when the member that it joined by is gone', async (t) => {
  // Nobody is replaced: it stays a spare.
  const options = { standbys: 0, offlineAfterMs: 600_000, handoverMs: 1 }
  const { apps, addresses, root } = await openApps(t, 3, options)
  await allSee(apps, 'voter,voter,voter')
  const [address] = await freeAddresses(1)
  const spare = await openApp(t, { ...options, dir: path.join(root, '4'), address: address!, cluster: [addresses[0]!] })
  const early = spare.db('early')
  await spare.ready()
  await apps[0]!.node.close()
  for (const db of [early, spare.db('late')]) await db.exec('CREATE TABLE k (v)')
  t.is(spare.role, 'spare')
})

test('a spare keeps up with its cluster, however seldom roles are looked at', async (t) => {
  const options = { standbys: 0, rolesAdjustmentMs: 86_400_000 }
  const { apps, addresses, root } = await openApps(t, 3, options)
  await allSee(apps, 'voter,voter,voter')
  const [address] = await freeAddresses(1)
  const spare = await openApp(t, { ...options, dir: path.join(root, '4'), address: address!, cluster: [addresses[0]!] })
  await spare.ready()
  // Twice: a look that its start has made due may see the first.
  for (const [i, added] of (await freeAddresses(2)).entries()) {
    await apps[0]!.cluster.add({ id: 100 + i, address: added, role: 'spare' }, { force: true })
    await until(() => readFileSync(path.join(root, '4', 'cluster.yaml'), 'utf8').includes(added), 'the spare knows it')
  }
  t.is(spare.role, 'spare')
})

test('a member that was removed is not among those that are not reached', async (t) => {
  const { apps } = await openApps(t, 3, { offlineAfterMs: 600_000, handoverMs: 1 })
  await allSee(apps, 'voter,voter,voter')
  const [gone, ...others] = apps.toReversed()
  const isMissed = (): boolean => others.some(({ node }) => node.metrics().unreached.includes(String(gone!.id)))
  await gone!.node.close()
  await until(isMissed, 'it is missed')
  await others[0]!.cluster.remove(gone!.id)
  await t.notThrowsAsync(until(() => !isMissed(), 'it is forgotten'))
})

test('the only member may change its address', async (t) => {
  const dir = temporaryDirectory(t)
  const [first, second] = await freeAddresses(2)
  const app = await openApp(t, { dir, address: first! })
  await app.ready()
  await app.db('t').exec('CREATE TABLE k (v)')
  await app.close()
  const moved = await openApp(t, { dir, address: second! })
  await moved.ready()
  t.is(moved.leader?.address, second!)
  t.deepEqual([...(await moved.db('t').query('SELECT * FROM k'))], [])
})

test('an ADD whose answer was lost is recognised', async (t) => {
  const { apps, addresses, root } = await openApps(t, 1)
  const dir = path.join(root, 'second')
  const [address] = await freeAddresses(1)
  const first = await openApp(t, { dir, address: address!, cluster: addresses })
  await first.ready()
  await first.close()
  writeFileSync(path.join(dir, 'join'), '') // as if the answer had never come
  const again = await openApp(t, { dir })
  await again.ready()
  t.deepEqual(
    apps[0]!.members.map(({ id }) => id),
    [apps[0]!.id, first.id],
  )
})

test('a founder that was interrupted while it changed its address comes back', async (t) => {
  const { apps, addresses, root } = await openApps(t, 3)
  await allSee(apps, 'voter,voter,voter')
  const dir = path.join(root, '1')
  // With the removal done, and before it.
  for (const isRemoved of [true, false]) {
    await apps[0]!.close()
    if (isRemoved) await apps[1]!.cluster.remove(apps[0]!.id)
    writeFileSync(path.join(dir, 'join'), '')
    apps[0] = await openApp(t, { dir, address: addresses[0]! })
    await apps[0].ready()
    await allSee(apps, 'voter,voter,voter')
    t.false(existsSync(path.join(dir, 'join')))
  }
})

test('a member that was removed does not come back by itself, and says what to do', async (t) => {
  const { apps, root } = await openApps(t, 3)
  await apps[2]!.close()
  await apps[0]!.cluster.remove(apps[2]!.id)
  const removed = await openApp(t, { dir: path.join(root, '3') })
  const warnings: string[] = []
  removed.on('warning', (text) => warnings.push(text))
  await until(() => warnings.some((text) => text.includes('is unknown to the cluster')), 'a warning')
  t.is(apps[0]!.members.length, 2)
  await until(() => removed.role === undefined, 'no role any more')
  await t.throwsAsync(removed.ready({ timeoutMs: 1 }), { code: 'TIMEOUT' })
})

test('a running member that its cluster does not know says so, and keeps the members that it knew', async (t) => {
  const { apps, root } = await openApps(t, 2, { rolesAdjustmentMs: 100 })
  const [founder, spare] = apps as [App, App]
  const warnings: string[] = []
  spare.on('warning', (text) => warnings.push(text))
  await founder.cluster.remove(spare.id)
  await until(() => warnings.some((text) => text.includes('is unknown to the cluster')), 'a warning')
  await spare.close()
  t.is((await readMembers(path.join(root, '2'))).length, 2)
})

test('a founder that has lost its directory and founds again is stopped by the others, who go on', async (t) => {
  const { apps, addresses, root } = await openApps(t, 3, { handoverMs: 1 })
  await allSee(apps, 'voter,voter,voter')
  await apps[0]!.db('t').exec('CREATE TABLE old (v)')
  // All at once, as in a power cut: nobody gives his vote away.
  for (const { node } of apps) await node.close()
  const founder = await openApp(t, { dir: path.join(root, 'wiped'), address: addresses[0]! })
  const failure = new Promise<DqliteError>((resolve) => founder.once('failure', resolve))
  await founder.db('t').exec('CREATE TABLE young (v)')
  let isToldOfNone = false
  founder.on('leader', (leader) => (isToldOfNone = leader === undefined))
  const others = await Promise.all(['2', '3'].map((dir) => openApp(t, { dir: path.join(root, dir) })))
  t.is((await failure).code, 'OTHER_CLUSTER')
  t.is(founder.leader, undefined)
  await until(() => isToldOfNone, 'the end of its leadership')
  const tables = await others[0]!.db('t').query<{ name: string }>('SELECT name FROM sqlite_schema')
  t.deepEqual([...tables], [{ name: 'old' }])
  await t.throwsAsync(founder.db('t').query('SELECT 1', [], { timeoutMs: 1000 }), { code: 'NO_LEADER' })
  await founder.close()
  // What was acknowledged there is still there, for whoever needs it.
  const kept = await openApp(t, { dir: path.join(root, 'wiped'), address: (await freeAddresses(1))[0]! })
  t.deepEqual([...(await kept.db('t').query('SELECT name FROM sqlite_schema'))], [{ name: 'young' }])
})

test('a voter that has failed is replaced, though its process goes on', async (t) => {
  const { apps, addresses, root } = await openApps(t, 3, { offlineAfterMs: 600_000, handoverMs: 1 })
  await allSee(apps, 'voter,voter,voter')
  for (const { node } of apps) await node.close()
  const founder = await openApp(t, { dir: path.join(root, 'wiped'), address: addresses[0]! })
  const failure = new Promise((resolve) => founder.once('failure', resolve))
  await founder.db('t').exec('CREATE TABLE young (v)')
  await Promise.all(['2', '3'].map((dir) => openApp(t, { dir: path.join(root, dir) })))
  await failure
  const [address] = await freeAddresses(1)
  const fourth = await openApp(t, { dir: path.join(root, '4'), address: address!, cluster: addresses.slice(1) })
  await until(() => fourth.members.some(({ id, role }) => id === founder.id && role === 'spare'), 'its vote is gone')
  t.is(fourth.role, 'voter')
})

test('a member that is ready knows who leads, whatever its role', async (t) => {
  const { apps, root } = await openApps(t, 4, { voters: 3, standbys: 0 })
  const roles = (): string[] => apps.map(({ role }) => String(role)).sort()
  await until(() => roles().join() === 'spare,voter,voter,voter', 'three voters and a spare')
  const knowsAnother = (app: App): boolean => app.leader !== undefined && app.leader.id !== app.id
  const spare = apps.find((app) => app.role === 'spare')!
  await until(() => knowsAnother(spare), 'a leader that nobody tells a spare of')
  const follower = apps.findIndex((app) => app.role === 'voter' && app.node.status.state !== 'leader')
  await apps[follower]!.close()
  const again = await openApp(t, { dir: path.join(root, String(follower + 1)) })
  await again.ready()
  await until(() => knowsAnother(again), 'a leader')
  t.pass()
})

test('who tries new, as for a Client, is told what opens an App and starts a Node', (t) => {
  for (const given of [[], [{ dir: 'data', address: '127.0.0.1:9001' }]]) {
    t.throws(() => Reflect.construct(App, given) as App, { code: 'BAD_OPTION', message: /await App\.open/ })
    t.throws(() => Reflect.construct(Node, given) as Node, { code: 'BAD_OPTION', message: /await Node\.start/ })
  }
})

test('an option that no member can be reached by, or joined by, is refused', async (t) => {
  const dir = temporaryDirectory(t)
  const [own] = await freeAddresses(1)
  await t.throwsAsync(App.open({ ...quick, dir, address: own!, cluster: [own!] }), { code: 'BAD_OPTION' })
  await t.throwsAsync(App.open({ ...quick, dir, address: '127.0.0.1:0' }), { code: 'BAD_OPTION' })
})

test('a member that has founded a cluster, and is opened with `cluster` later, says that it has not joined', async (t) => {
  const root = temporaryDirectory(t)
  const [first, second] = (await freeAddresses(2)) as [string, string]
  await openApp(t, { dir: path.join(root, '1'), address: first })
  const options = { dir: path.join(root, '2'), address: second }
  await (await openApp(t, options)).close()
  const late = await openApp(t, { ...options, cluster: [first, second] })
  const warnings: string[] = []
  late.on('warning', (text) => warnings.push(text))
  await until(() => warnings.length > 0, 'a warning')
  t.regex(warnings[0]!, new RegExp(`^this member is a cluster of its own, and ${first} of option cluster belongs to`))
})

test('two members that have got each other’s address are followed', async (t) => {
  const { apps } = await openApps(t, 5)
  const two = apps.slice(3)
  for (const app of two) await app.close()
  const moved = await Promise.all(two.map(({ dir }, i) => openApp(t, { dir, address: two[1 - i]!.address })))
  for (const app of moved) await app.ready()
  const members = await apps[0]!.cluster.members()
  t.deepEqual(
    two.map(({ address }) => members.find((each) => each.address === address)?.id),
    [two[1]!.id, two[0]!.id],
  )
})

test('a member that is stopped half-way through its move knows its cluster again, though that has moved, too', async (t) => {
  const { apps } = await openApps(t, 2)
  await until(() => apps[1]!.node.status.servers.length === 2, 'the standby has the log')
  for (const app of apps.toReversed()) await app.close()
  const [first, second] = await freeAddresses(2)
  await (await openApp(t, { dir: apps[0]!.dir, address: first! })).ready()
  const options = { dir: apps[1]!.dir, address: second!, cluster: [first!] }
  const stopped = await openApp(t, options)
  await new Promise((resolve) => {
    stopped.cluster.add = () => {
      resolve(stopped.close())
      return Promise.reject(new Error('stopped'))
    }
  })
  await t.notThrowsAsync((await openApp(t, options)).ready({ timeoutMs: 30_000 }))
})

test('the only voter that has got the address of its standby is told what to do', async (t) => {
  const { apps } = await openApps(t, 2)
  for (const app of apps.toReversed()) await app.close()
  await t.throwsAsync(openApp(t, { dir: apps[0]!.dir, address: apps[1]!.address }), {
    code: 'BAD_OPTION',
    message: /the only voter: open this one under another/,
  })
})

test('a member whose address belongs to another one is told so', async (t) => {
  const { apps, addresses, root } = await openApps(t, 2)
  await apps[1]!.close()
  const wiped = await openApp(t, { dir: path.join(root, 'wiped'), address: addresses[1]!, cluster: [addresses[0]!] })
  const warnings: string[] = []
  wiped.on('warning', (text) => warnings.push(text))
  await until(() => warnings.some((text) => text.includes(`the address of member ${apps[1]!.id}`)), 'a warning')
  await apps[0]!.cluster.remove(apps[1]!.id)
  await wiped.ready()
  t.deepEqual(
    apps[0]!.members.map(({ id }) => id),
    [apps[0]!.id, wiped.id],
  )
})

test('a voter that has lost its directory is replaced, though another app answers at its address', async (t) => {
  const { apps, addresses, root } = await openApps(t, 4)
  await allSee(apps, 'standby,voter,voter,voter')
  const lost = apps.find((app) => app.role === 'voter' && app.node.status.state !== 'leader')!
  const others = apps.filter((app) => app !== lost)
  await lost.node.close()
  const wiped = await openApp(t, { dir: path.join(root, 'wiped'), address: lost.address, cluster: addresses })
  await until(() => others.every(({ role }) => role === 'voter'), 'the stand-by votes')
  await allSee(others, 'spare,voter,voter,voter')
  await others[0]!.cluster.remove(lost.id)
  await wiped.ready()
  await allSee(others, 'standby,voter,voter,voter')
  t.is((await wiped.cluster.describe({ address: wiped.address })).weight, 0n)
})

test('closing does not wait for a cluster that is not there', async (t) => {
  const dir = temporaryDirectory(t)
  const [address, nobody] = await freeAddresses(2)
  const app = await openApp(t, { dir, address: address!, cluster: [nobody!] })
  const refused = t.throwsAsync(app.ready(), { code: 'CLOSED' })
  await app.close()
  await refused
})

test('an app that is not ready keeps nothing of those who have stopped waiting for that', async (t) => {
  const [address, nobody] = await freeAddresses(2)
  const app = await openApp(t, { dir: temporaryDirectory(t), address: address!, cluster: [nobody!] })
  t.false(await isKept(await abortedCall((signal) => app.ready({ signal }))))
})

test('an app does not keep the databases that were closed, however many names there have been', async (t) => {
  const app = (await openApps(t, 1)).apps[0]!
  const closed = async (db: Client): Promise<WeakRef<Client>> => {
    await db.close()
    return new WeakRef(db)
  }
  const gone = [await closed(app.db('one')), await closed(app.db('two', { integers: 'bigint' }))]
  const closing = app.db('again').close()
  const again = app.db('again')
  await closing
  t.is(app.db('again'), again)
  await new Promise(setImmediate) // a WeakRef keeps what it has until the end of the turn
  setFlagsFromString('--expose-gc')
  ;(runInNewContext('gc') as () => void)()
  t.deepEqual(
    gone.map((each) => each.deref() === undefined),
    [true, true],
  )
})

test('only so many databases of an app look for the leader at once; the others follow', async (t) => {
  const [address, silent] = await freeAddresses(2)
  const dialled: AbortSignal[] = []
  const app = await openApp(t, {
    dir: temporaryDirectory(t),
    address: address!,
    cluster: [silent!],
    dial: (_address, { signal }) => new Promise(() => dialled.push(signal!)),
  })
  await until(() => dialled.length > 0, 'the app tries to join')
  const begin = async (count: number, timeoutMs = 60_000) => {
    const end = new AbortController()
    const calls = Array.from({ length: count }, (_, i) =>
      t.throwsAsync(
        app.db(`t${i}`, { probeTimeoutMs: 60_000 }).query('SELECT 1', [], { signal: end.signal, timeoutMs }),
      ),
    )
    await new Promise(setImmediate)
    return { calls: Promise.all(calls), end: () => end.abort() }
  }
  const dialling = (): number => dialled.filter(({ aborted }) => !aborted).length
  const first = await begin(64)
  const second = await begin(10)
  t.true(dialling() >= 64 && dialling() <= 65, 'beside that of the app itself')
  const [late] = await (await begin(1, 1)).calls
  t.regex(late!.message, /^no leader found within 1 ms \(other databases of this app were looking/)
  first.end()
  await first.calls
  await until(() => dialling() >= 10, 'the others look')
  t.true(dialling() <= 11)
  second.end()
  await second.calls
})

test('an app whose node was closed before it does not look for a leader to hand over to', async (t) => {
  const app = (await openApps(t, 1)).apps[0]!
  await app.node.close()
  const warnings: string[] = []
  app.on('warning', (text) => warnings.push(text))
  t.like(app.node.status, { state: 'follower', leader: undefined }, 'so its app gives no roles either')
  await app.close()
  t.deepEqual(warnings, [])
})

test('events tell of snapshots and of slow statements', async (t) => {
  const { apps } = await openApps(t, 1, { slowMs: 0, limits: { snapshotThreshold: 4, snapshotTrailing: 4 } })
  const slow: unknown[] = []
  const snapshots: number[] = []
  apps[0]!.on('slow', ({ sql }) => slow.push(sql))
  apps[0]!.on('snapshot', ({ index }) => snapshots.push(index))
  const db = apps[0]!.db('t')
  await db.exec('CREATE TABLE k (v)')
  for (let i = 0; snapshots.length === 0; i++) await db.exec('INSERT INTO k VALUES (?)', [i])
  t.deepEqual(slow.slice(0, 2), ['CREATE TABLE k (v)', 'INSERT INTO k VALUES (?)'])
})

const refusals: [options: Record<string, unknown>, text: string][] = [
  [{}, 'option dir is missing'],
  [{ dir: 'd', adress: 'a:1' }, 'did you mean address?'],
  [{ dir: 'd', voters: 4 }, 'it must be odd'],
  [{ dir: 'd', voters: '3' }, 'option voters is "3"'],
  [{ dir: 'd', address: 'no port:x' }, 'no port:x'],
  [{ dir: 'd', cluster: 'a:1' }, 'must be a list'],
  [{ dir: 'd', cluster: [1] }, 'option cluster is 1'],
  [{ dir: 'd', signals: ['SIGNONE'] }, 'names of signals'],
  [{ dir: 'd', signals: ['SIGTERM', 'SIGKILL'] }, 'option signals has SIGKILL'],
  ...['0.0.0.0:9000', '0.0.0.0', '[::]:9000', '::'].map((address): [Record<string, unknown>, string] => [
    { dir: 'd', address },
    'Where to listen is option bind',
  ]),
  [{ dir: 'd', weight: -1 }, 'option weight is -1'],
  [{ dir: 'd', address: '@' }, 'option address: address "@" cannot be used: it is for listening only'],
  [{ dir: 'd', leaderDomain: 'west' }, 'option leaderDomain is "west"'],
  [{ dir: 'd', busyTimeoutMs: 1 }, 'busyTimeoutMs of an app belongs into limits'],
  [{ dir: 'd', limits: { busyTimeout: 1 } }, 'limits has no option busyTimeout; did you mean busyTimeoutMs?'],
  [{ dir: 'd', functions: { f: 1 } }, 'function f'],
  [{ dir: 'd', extensions: [''] }, 'option extensions must be'],
  [{ dir: 'd', address: 'a:1', readConsistency: 'some' }, 'option readConsistency is "some"'],
  [{ dir: 'd', totallyDifferent: 1 }, 'has no option totallyDifferent; there are dir,'],
]
for (const [options, text] of refusals)
  test(`refused before anything is made: ${JSON.stringify(options)}`, async (t) => {
    const dir = path.join(temporaryDirectory(t), 'd')
    const given = { ...options, ...('dir' in options && { dir }) }
    const error = await t.throwsAsync<DqliteError>(App.open(given as AppOptions), { code: 'BAD_OPTION' })
    t.true(error.message.includes(text), error.message)
    t.false(existsSync(dir))
  })

test('a founder of go-dqlite that got no further than its yaml files starts', async (t) => {
  const dir = temporaryDirectory(t)
  const address = (await freeAddresses(1))[0]!
  await writeIdentity(dir, { id: founderId, address })
  await writeMembers(dir, [{ id: 0n, address, role: 'voter' }])
  const app = await openApp(t, { dir })
  await app.ready()
  t.is(app.role, 'voter')
})

test('a member that follows keeps its role, though no new connection gets through to it', async (t) => {
  const crowded = new Set<string>()
  let failures = 0
  const { apps } = await openApps(t, 4, {
    networkLatencyNs: 200_000_000,
    rolesAdjustmentMs: 10,
    offlineAfterMs: 0,
    dial: (address, options) => {
      if (!crowded.has(address)) return dial(address, options)
      failures++
      return Promise.reject(new Error('the link is full'))
    },
  })
  await allSee(apps, 'standby,voter,voter,voter')
  const standby = apps.find(({ role }) => role === 'standby')!
  crowded.add(standby.address)
  await until(() => failures >= 5, 'five looks at it')
  const members = await apps[0]!.cluster.members()
  crowded.clear()
  t.is(members.find(({ id }) => id === standby.id)?.role, 'standby')
})

test.serial('what has happened while an app opened is told before what happens next', async (t) => {
  const [address, other] = (await freeAddresses(2)) as [string, string]
  const dir = temporaryDirectory(t)
  const immediates = mock.method(globalThis, 'setImmediate')
  const app = await App.open({ ...quick, dir, address }).finally(() => immediates.mock.restore())
  t.teardown(() => app.close())
  // The turn in which it tells them comes behind one of the node's.
  const replay = immediates.mock.calls.find((call) => String(call.arguments[0]).includes('of early'))!
  clearImmediate(replay.result)
  const changes: string[] = []
  app.on('member', ({ after }) => changes.push(after?.role ?? 'gone'))
  await app.cluster.add({ id: 2, address: other, role: 'spare' })
  await new Promise((resolve) => setImmediate(resolve))
  await Promise.resolve().then(replay.arguments[0])
  t.deepEqual(changes, ['voter', 'spare'])
})

test.serial('without a limit the wait for being ready outlasts the longest timer', async (t) => {
  const [address, nobody] = (await freeAddresses(2)) as [string, string]
  const app = await openApp(t, { dir: temporaryDirectory(t), address, cluster: [nobody] })
  mock.timers.enable({ apis: ['setTimeout'] })
  const ready = app.ready()
  mock.timers.tick(2 ** 31)
  mock.timers.reset()
  await Promise.all([t.throwsAsync(ready, { code: 'CLOSED' }), app.close()])
})
