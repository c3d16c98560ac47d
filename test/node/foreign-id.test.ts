/** A data directory that is started under an id that is not its own. */
import test, { type ExecutionContext } from 'ava'
import { cpSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { App } from '../../lib/app/app.js'
import { connect } from '../../lib/client/client.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { catchUpFileName, encodeCatchUp } from '../../lib/codec/data-directory.js'
import type { DqliteError } from '../../lib/errors.js'
import { Node } from '../../lib/node/node.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import { crc32 } from '../../lib/storage/addon-storage.js'
import { recover } from '../../lib/storage/offline.js'
import { repairDirectory } from '../../lib/storage/treatment.js'
import { removeDirectory, temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

/** Member 1 leads and runs; member 2, a stand-by that has its log, is stopped. Directories and addresses go by these numbers. */
async function twoMembers(t: ExecutionContext) {
  const root = temporaryDirectory(t)
  const addresses = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string]
  const warnings: string[] = []
  const start = (id: number, member: 1 | 2) =>
    Node.start({
      id,
      address: addresses[member - 1]!,
      dir: path.join(root, String(member)),
      onWarning: (text) => warnings.push(text),
    })
  const first = await start(1, 1)
  t.teardown(() => first.close())
  const second = await start(2, 2)
  const client = await connect({ addresses: [addresses[0]] })
  t.teardown(() => client.close())
  await client.add({ id: 2, address: addresses[1], role: 'standby' })
  await until(() => second.status.lastPersisted === first.status.lastIndex)
  await second.close()
  const marksOf = (member: 1 | 2) => readdirSync(path.join(root, String(member))).filter((name) => /member/.test(name))
  return { root, addresses, warnings, start, first, client, marksOf }
}

test('a founder that has started again behind a change of members does not pass for a recovered one', async (t) => {
  const { root, addresses, first, start } = await twoMembers(t)
  await first.close()
  await (await start(1, 1)).close()
  const swapped = { id: 2, address: addresses[1], dir: path.join(root, '1') }
  await t.throwsAsync(Node.start(swapped), { message: /is the directory of member 1/ })
})

test('the directory of one member is refused to another, whichever address that has, until its mark is deleted', async (t) => {
  const { root, addresses, first, marksOf } = await twoMembers(t)
  await first.close()
  const swapped = { id: 1, address: addresses[0], dir: path.join(root, '2') }
  await t.throwsAsync(Node.start(swapped), {
    code: 'BAD_OPTION',
    message: /has the id 1, but .* is the directory of member 2, .* delete dqlite-member-2 in it/,
  })
  t.deepEqual(marksOf(2), ['dqlite-member-2'])
  rmSync(path.join(swapped.dir, 'dqlite-member-2'))
  await (await Node.start(swapped)).close()
  t.deepEqual(marksOf(2), ['dqlite-member-1'])
})

test('the doctor does not call a directory healthy that was copied into another, where no member starts', async (t) => {
  const { root, addresses, first } = await twoMembers(t)
  await first.close()
  const dir = path.join(root, '2')
  cpSync(path.join(root, '1'), dir, { recursive: true })
  for (const id of [1, 2])
    await t.throwsAsync(Node.start({ id, address: addresses[id - 1]!, dir }), { message: /is the directory of member/ })
  t.like(await diagnoseDirectory(dir), { verdict: 'twoMembers', repair: undefined })
})

test('nor does another one set its log aside when that is damaged', async (t) => {
  const { root, addresses, first } = await twoMembers(t)
  await first.close()
  const dir = path.join(root, '1')
  const names = readdirSync(dir)
  const segment = path.join(
    dir,
    names.findLast((name) => /^\d+-\d+$/.test(name))!,
  )
  const bytes = readFileSync(segment)
  bytes[bytes.length - 20]! ^= 1
  writeFileSync(segment, bytes)
  await t.throwsAsync(Node.start({ id: 2, address: addresses[1], dir }), { code: 'DATA_CORRUPT' })
  t.deepEqual(readdirSync(dir), names)
})

test('a start that is warned of leaves no mark, which would keep the right member out', async (t) => {
  const { root, warnings, marksOf } = await twoMembers(t)
  const dir = path.join(root, '2')
  rmSync(path.join(dir, 'dqlite-member-2'))
  const onWarning = (text: string): void => void warnings.push(text)
  await (await Node.start({ id: 1, address: '127.0.0.1:1', bind: false, dir, onWarning })).close()
  t.regex(warnings.join('\n'), /knows member 1 as/)
  t.deepEqual(marksOf(2), [])
})

test('a copy of a recovered directory, and one in which nothing has happened, become their new member’s', async (t) => {
  const { root, addresses, start, first, marksOf } = await twoMembers(t)
  await first.close()
  const [survivor, copy] = [path.join(root, '1'), path.join(root, '2')]
  await removeDirectory(copy)
  await (await start(7, 2)).close()
  await (await start(2, 2)).close()
  t.deepEqual(marksOf(2), ['dqlite-member-2'])

  await recover(
    survivor,
    [1, 2].map((id) => ({ id, address: addresses[id - 1]!, role: 'voter' })),
  )
  // An App, or C dqlite, would leave it in a copy, and the member would be refused as a bare node later.
  t.deepEqual(marksOf(1), [])
  cpSync(survivor, copy, { recursive: true })
  writeFileSync(path.join(copy, 'dqlite-member-1'), '') // as after a recovery by C dqlite
  await (await start(2, 2)).close()
  t.deepEqual(marksOf(2), ['dqlite-member-2'])
})

test('one without a mark, as C dqlite leaves it, is not started as another member without a word at least', async (t) => {
  const { root, addresses, warnings, start, client, marksOf } = await twoMembers(t)
  const unmark = (): void => rmSync(path.join(root, '2', 'dqlite-member-2'))

  unmark()
  // It could be the successor of a member that was removed, and the log that it has got so far does not know that yet.
  const successor = await start(9, 2)
  await successor.close()
  t.deepEqual(marksOf(2), [])
  t.regex(warnings.splice(0).join('\n'), /as member 2, and this one is started as member 9/)

  // An app has made its id up where no file tells it: such a directory is somebody else's.
  const app = { dir: path.join(root, '2'), address: addresses[1], signals: [] }
  await t.throwsAsync(App.open(app), { code: 'BAD_OPTION', message: /directory of member 2, .*info\.yaml/ })

  const voter = await start(2, 2)
  await client.assign(2, 'voter')
  await client.transfer(2)
  await voter.close()
  unmark()
  const error = await t.throwsAsync<DqliteError>(start(9, 2))
  t.is(error.code, 'BAD_OPTION')
  t.regex(error.message, /option id is 9, but .* as member 2: start it with that id/)

  // The successor may have had the whole log, and fetch it again.
  const catchUp = path.join(root, '2', catchUpFileName)
  writeFileSync(catchUp, encodeCatchUp({ term: voter.status.term, index: 99 }, crc32))
  const forgetful = await start(9, 2)
  await forgetful.close()
  t.regex(warnings.splice(0).join('\n'), /as member 2, and this one is started as member 9/)
  rmSync(catchUp)

  // The addresses of members may have been exchanged.
  const mistaken = await start(1, 2)
  await mistaken.close()
  t.regex(warnings.join('\n'), /as member 2, and this one is started as member 1/)

  // A copy beside its original, or the volume of another cluster's member 2.
  const [port] = await freePorts(1)
  const onWarning = (text: string): void => void warnings.push(text)
  const copy = await Node.start({ id: 2, address: `127.0.0.1:${port}`, dir: path.join(root, '2'), onWarning })
  await copy.close()
  t.regex(warnings.join('\n'), new RegExp(`knows member 2 as ${addresses[1]}, and this one is started as .*:${port}`))

  const right = await start(2, 2)
  t.is(right.status.servers.length, 2)
  await right.close()
})

test('a client adds no node that has another id, or is of another cluster, unless it is forced to', async (t) => {
  const [ours, theirs] = await Promise.all([twoMembers(t), twoMembers(t)])
  await using removed = await ours.start(2, 2)
  await using foreign = await theirs.start(2, 2)
  await ours.client.remove(2)
  const mistaken = { id: 3, address: removed.address, role: 'spare' } as const
  await t.throwsAsync(ours.client.add(mistaken), { code: 'BAD_PARAMETER', message: /has the id 2, not 3/ })
  const refusal = await t.throwsAsync<DqliteError>(
    ours.client.add({ id: 2, address: foreign.address, role: 'standby' }),
    {
      message: /belongs to another cluster/,
    },
  )
  t.is(refusal.outcome, 'none')
  await t.throwsAsync(ours.client.add(mistaken, { timeoutMs: 5n as never }), { code: 'BAD_OPTION' })
  t.is(ours.first.status.servers.length, 1)
  await ours.client.add(mistaken, { force: true })
  t.is(ours.first.status.servers.length, 2)
})

test('the survivor of a cluster is not added to the one that its founder has founded anew', async (t) => {
  const { first, start, client, root } = await twoMembers(t)
  await first.close()
  await removeDirectory(path.join(root, '1'))
  await using founder = await start(1, 1)
  await using survivor = await start(2, 2)
  const adding = client.add({ id: 2, address: survivor.address })
  await t.throwsAsync(adding, { code: 'BAD_PARAMETER', message: /has a log already.*only copy/ })
  t.is(founder.status.servers.length, 1)
})

test('a founder whose directory the doctor has emptied does not found another cluster', async (t) => {
  const { root, client, first, start } = await twoMembers(t)
  const second = await start(2, 2)
  await client.assign(2, 'voter')
  await Promise.all([first.close(), second.close()])
  const dir = path.join(root, '1')
  for (const name of ['metadata1', 'metadata2']) rmSync(path.join(dir, name))
  t.regex((await repairDirectory(dir))!, /quarantine-/)
  await t.throwsAsync(start(1, 1), { code: 'BAD_OPTION', message: /member 1 has forgotten its vote/ })
  await (await start(3, 1)).close()
})
