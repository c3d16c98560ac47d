/** A member of ours whose log is damaged, in a cluster that a C node leads. */
import anyTest from 'ava'
import { readdirSync, readFileSync, watch, writeFileSync } from 'node:fs'
import path from 'node:path'
import { freePorts } from '../../lib/cli/node-process.js'
import { Client } from '../../lib/client/client.js'
import { cMissing, eventually, MemberProcess } from '../support/members.js'
import { temporaryDirectory } from '../support/temporary.js'

const test = cMissing === undefined ? anyTest : anyTest.skip

test('under a leader of C it fetches what it lost', async (t) => {
  const root = temporaryDirectory(t)
  const ports = await freePorts(3)
  const members: MemberProcess[] = []
  for (const id of [1, 2, 3]) {
    const options = { id, address: `127.0.0.1:${ports[id - 1]!}`, dir: path.join(root, String(id)) }
    const member = await MemberProcess.start(id === 3 ? 'ours' : 'C', options)
    t.teardown(() => member.kill())
    members.push(member)
  }
  const db = new Client({ addresses: members.map(({ address }) => address), database: 'app', timeoutMs: 20_000 })
  t.teardown(() => db.close({ timeoutMs: 1 }))
  for (const { id, address } of members.slice(1)) await db.add({ id, address })
  await db.exec('CREATE TABLE t (a INTEGER PRIMARY KEY)')
  for (let a = 0; a < 20; a++) await db.exec('INSERT INTO t VALUES (?)', [a])
  t.is((await db.leader()).id, 1n)
  const third = members[2]!
  await third.stop()

  const { dir } = third.options
  const segment = readdirSync(dir).findLast((name) => /^\d{16}-\d{16}$/.test(name))!
  const bytes = readFileSync(path.join(dir, segment))
  bytes[bytes.byteLength - 100]! ^= 1
  writeFileSync(path.join(dir, segment), bytes)
  // It may be gone again before anybody looks.
  let wasMarked = false
  const watcher = watch(dir, (_, name) => (wasMarked ||= name === 'catch-up'))
  t.teardown(() => watcher.close())
  await third.start()
  await eventually('the mark of a member that has lost entries', () => wasMarked)
  await db.exec('INSERT INTO t VALUES (20)')
  await eventually('all that was lost', () => !readdirSync(dir).includes('catch-up'))
  // Its disk is one of the majority again.
  await members[1]!.kill()
  await db.exec('INSERT INTO t VALUES (21)')
  t.is((await db.query('SELECT a FROM t')).length, 22)
})
