/** A directory of C dqlite, recovered by us: C dqlite starts on it, and so do we. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync } from 'node:fs'
import path from 'node:path'
import anyTest from 'ava'
import { connect, inspect, lastEntry, Node, recover } from '../../lib/index.js'
import { freeAddresses } from '../app/support.js'
import { cNodeProgram, freeAddress, startCCluster } from '../support/cluster.js'
import { cMissing, MemberProcess } from '../support/members.js'
import { temporaryDirectory } from '../support/temporary.js'

const test = cMissing === undefined ? anyTest : anyTest.skip

test('after the loss of two of three C nodes the third goes on alone, in C and in Node', async (t) => {
  t.timeout(120_000)
  const root = temporaryDirectory(t)
  const cluster = await startCCluster(3)
  const survivor = path.join(root, 'survivor')
  try {
    await using db = await connect({ addresses: cluster.addresses, database: 'app.db' })
    await db.exec('CREATE TABLE t (x)')
    for (let i = 0; i < 10; i++) await db.exec('INSERT INTO t VALUES (?)', [i])
    for (const node of cluster.nodes) await node.kill()
    cpSync(path.join(cluster.root, '1'), survivor, { recursive: true })
  } finally {
    await cluster.stop()
  }
  const address = await freeAddress()
  const { index } = await lastEntry(survivor)
  t.deepEqual(await recover(survivor, [{ id: 1n, address, role: 'voter' }]), { index: index + 1, term: 1 })
  const ours = path.join(root, 'ours')
  cpSync(survivor, ours, { recursive: true })

  const check = async (): Promise<void> => {
    await using db = await connect({ addresses: [address], database: 'app.db' })
    t.deepEqual(await db.members(), [{ id: 1n, address, role: 'voter' }])
    t.is((await db.query('SELECT x FROM t')).length, 10)
    await db.exec('INSERT INTO t VALUES (10)')
    t.is((await db.query('SELECT x FROM t')).length, 11)
  }
  const c = spawn(cNodeProgram, ['1', address, survivor], { stdio: 'ignore' })
  const ended = once(c, 'exit')
  try {
    await check()
  } finally {
    c.kill('SIGKILL')
    await ended
  }
  const node = await Node.start({ id: 1n, address, dir: ours })
  try {
    await check()
  } finally {
    await node.close()
  }
  // What C wrote behind the recovery is read by us as well.
  const again = await Node.start({ id: 1n, address, dir: survivor })
  try {
    await using db = await connect({ addresses: [address], database: 'app.db' })
    t.is((await db.query('SELECT x FROM t')).length, 11)
  } finally {
    await again.close()
  }
})

test('a member of ours that was recovered by itself gets from a leader of C the entry in the place of its recovery', async (t) => {
  t.timeout(120_000)
  const root = temporaryDirectory(t)
  const addresses = await freeAddresses(3)
  const members: MemberProcess[] = []
  for (const [i, address] of addresses.entries()) {
    const member = await MemberProcess.start(i === 1 ? 'ours' : 'C', {
      id: i + 1,
      address,
      dir: path.join(root, `${i}`),
    })
    t.teardown(() => member.kill())
    members.push(member)
  }
  const [ahead, behind, lost] = members as [MemberProcess, MemberProcess, MemberProcess]
  {
    await using db = await connect({ addresses, database: 'app' })
    for (const { id, address } of [behind, lost]) {
      await db.add({ id, address })
      await db.exec(`CREATE TABLE t${id} (n)`)
    }
    await behind.stop()
    await db.exec('INSERT INTO t2 VALUES (1)')
  }
  await lost.kill()
  await ahead.kill()
  const list = [ahead, behind].map(({ id, address }) => ({ id, address, role: 'voter' as const }))
  for (const { options } of [ahead, behind]) await recover(options.dir, list)
  for (const member of [ahead, behind]) await member.start()

  await using db = await connect({ addresses, database: 'app', timeoutMs: 60_000 })
  await db.exec('CREATE TABLE other (n)')
  await behind.stop()
  const { databases } = await inspect(behind.options.dir)
  t.deepEqual(databases?.[0]?.tables, { t2: 1, t3: 0, other: 0 })
})
