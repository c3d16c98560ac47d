/** Clusters of two, in which one votes and the other stands by. Real nodes, in this process. */
import test, { type ExecutionContext } from 'ava'
import { readdirSync, rmSync } from 'node:fs'
import path from 'node:path'
import { readMembers } from '../../lib/app/identity.js'
import { connect, Node } from '../../lib/index.js'
import { temporaryDirectory } from '../support/temporary.js'
import { allSee, freeAddresses, openApps, quick, until } from './support.js'

for (const who of ['leader', 'follower'])
  test(`the ${who} that closes right after the removal of the third leaves one that can write`, async (t) => {
    const { apps } = await openApps(t, 3, { networkLatencyNs: 200_000_000, offlineAfterMs: 60_000 })
    await allSee(apps, 'voter,voter,voter')
    const [leader, follower, third] = apps
    const [leaving, staying] = who === 'leader' ? [leader!, follower!] : [follower!, leader!]
    await leaving.cluster.remove(third!.id)
    await leaving.close()
    await t.notThrowsAsync(staying.db('t').exec('CREATE TABLE t (a)'))
  })

test('the voter that hands over notes that it is not the only one any more', async (t) => {
  const { apps, root } = await openApps(t, 2, { networkLatencyNs: 200_000_000 })
  await apps[0]!.close()
  const members = await readMembers(path.join(root, '1'))
  t.like(
    members.find(({ id }) => id === apps[1]!.id),
    { role: 'voter' },
  )
})

/** The standby has applied the row 'lost', which the voter's disk has lost; then 'later' was acknowledged. */
async function afterLostEnd(t: ExecutionContext, readFrom: 'leader' | 'follower') {
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(2)
  const warnings: string[] = []
  const start = async (id: number): Promise<Node> => {
    const node = await Node.start({
      id,
      address: addresses[id - 1]!,
      dir: path.join(root, String(id)),
      networkLatencyNs: quick.networkLatencyNs,
      onWarning: (text) => warnings.push(text),
    })
    t.teardown(() => node.close())
    return node
  }
  const standby = await start(2)
  for (const sql of ['CREATE TABLE t (a)', "INSERT INTO t VALUES ('lost')"]) {
    const voter = await start(1)
    await using db = await connect({ addresses, database: 't' })
    if (standby.status.lastApplied === 0) await db.add({ id: 2, address: addresses[1]!, role: 'standby' })
    await db.exec(sql)
    await until(() => standby.status.lastApplied === voter.status.lastApplied, 'the standby has it')
    await voter.close()
  }
  const segments = readdirSync(path.join(root, '1')).filter((name) => /^\d+-\d+$/.test(name))
  rmSync(path.join(root, '1', segments.sort().at(-1)!))
  await start(1)
  const db = await connect({ addresses, database: 't', readFrom })
  t.teardown(() => db.close())
  await db.exec("INSERT INTO t VALUES ('later')")
  return { db, standby, start, warnings }
}

test('what the only voter acknowledges after it has lost the end of its log is there when its standby leads', async (t) => {
  const { db, standby, start } = await afterLostEnd(t, 'leader')
  await standby.close()
  await start(2)
  await db.assign(2, 'voter')
  await db.transfer(2)
  t.deepEqual([...(await db.query('SELECT a FROM t'))], [{ a: 'later' }])
})

test('a standby that runs on says that it differs, and its lost row is not read', async (t) => {
  const { db, warnings } = await afterLostEnd(t, 'follower')
  await until(() => warnings.some((text) => text.includes('contradicts the committed entry')), 'the warning')
  t.deepEqual([...(await db.query('SELECT a FROM t'))], [{ a: 'later' }])
})
