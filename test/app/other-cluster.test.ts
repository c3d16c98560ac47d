/** The directory of another cluster's founder, who had the same id and the same address (decision 36). */
import test, { type ExecutionContext } from 'ava'
import type { App } from '../../lib/app/app.js'
import { dqlite } from '../support/command.js'
import { freeAddresses, openApp, openApps, until } from './support.js'

const votersOf = (app: App): bigint[] => app.members.filter(({ role }) => role === 'voter').map(({ id }) => id)

/** Three voters have stopped, and as many others run at their addresses. */
async function foundedAnew(t: ExecutionContext, offlineAfterMs = 600_000) {
  const old = await openApps(t, 3, { handoverMs: 1 })
  await until(() => votersOf(old.apps[0]!).length === 3, 'three voters')
  await Promise.all(old.apps.map((app) => app.node.close()))
  await Promise.all(old.apps.map((app) => app.close()))
  const apps: App[] = []
  for (const { dir, address } of old.apps) {
    const joins = apps.length > 0 && { cluster: [apps[0]!.address] }
    apps.push(await openApp(t, { dir: `${dir}-anew`, address, handoverMs: 1, offlineAfterMs, ...joins }))
  }
  await until(() => apps.every((app) => votersOf(app).length === 3), 'three voters again')
  return { apps: apps as [App, App, App], oldDir: old.apps[0]!.dir }
}

test.serial('opened under a new address it neither removes its namesake, nor writes to that cluster', async (t) => {
  const { apps, oldDir } = await foundedAnew(t)
  const stranger = await openApp(t, { dir: oldDir, address: (await freeAddresses(1))[0]!, handoverMs: 1 })
  await t.throwsAsync(stranger.db('t').exec('CREATE TABLE k (v)', [], { timeoutMs: 3000 }), { code: 'NO_LEADER' })
  t.like(apps[1].members, [{ id: stranger.id, address: apps[0].address, role: 'voter' }])
})

test.serial('in the place of its namesake it loses the vote, and the status of the cluster tells', async (t) => {
  const { apps, oldDir } = await foundedAnew(t, 3000)
  const [founder, other] = apps
  const fourth = await openApp(t, {
    dir: `${oldDir}-4`,
    address: (await freeAddresses(1))[0]!,
    cluster: [other.address],
    offlineAfterMs: 3000,
    handoverMs: 1,
  })
  await fourth.ready()
  await founder.node.close()
  await founder.close()
  await openApp(t, { dir: oldDir, address: founder.address, handoverMs: 1 })
  await until(() => votersOf(other).includes(fourth.id) && !votersOf(other).includes(founder.id), 'it is replaced')
  const { status, stdout } = await dqlite('cluster', 'status', '-s', other.address)
  t.regex(stdout, /founded apart/)
  t.is(status, 2)
})

test.serial(
  'a founder that is back without its directory gets no write from who still takes it for its leader',
  async (t) => {
    const { apps } = await openApps(t, 2, { handoverMs: 1, limits: { electionTimeoutMs: 60_000 } })
    const [founder, survivor] = apps as [App, App]
    await until(() => survivor.node.cluster !== undefined && survivor.members.length === 2, 'it follows')
    await founder.node.close()
    await founder.close()
    await (await openApp(t, { dir: `${founder.dir}-anew`, address: founder.address, handoverMs: 1 })).ready()
    await t.throwsAsync(survivor.db('t').exec('CREATE TABLE k (v)', [], { timeoutMs: 2000 }), { code: 'NO_LEADER' })
  },
)

test.serial('nor from a spare, which has never heard the id of its cluster', async (t) => {
  const { apps } = await openApps(t, 3, { handoverMs: 1, standbys: 0 })
  await until(() => votersOf(apps[0]!).length === 3, 'three voters')
  const address = (await freeAddresses(1))[0]!
  const spare = await openApp(t, {
    dir: `${apps[0]!.dir}-4`,
    address,
    cluster: [apps[0]!.address],
    handoverMs: 1,
    standbys: 0,
  })
  await spare.ready()
  t.is(spare.node.cluster, undefined)
  await Promise.all(apps.map((app) => app.node.close()))
  await Promise.all(apps.map((app) => app.close()))
  await (await openApp(t, { dir: `${apps[0]!.dir}-anew`, address: apps[0]!.address, handoverMs: 1 })).ready()
  await t.throwsAsync(spare.db('t').exec('CREATE TABLE k (v)', [], { timeoutMs: 2000 }), { code: 'NO_LEADER' })
})
