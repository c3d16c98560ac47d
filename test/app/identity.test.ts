/** The files that say who a member is: byte for byte those of go-dqlite, and read whatever it may have written. */
import test from 'ava'
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { open, type FileHandle } from 'node:fs/promises'
import path from 'node:path'
import {
  generateId,
  isJoining,
  markJoining,
  readIdentity,
  readMembers,
  unmarkJoining,
  writeIdentity,
  writeMembers,
} from '../../lib/app/identity.js'
import { addressesFrom } from '../../lib/cli/cluster-client.js'
import { temporaryDirectory } from '../support/temporary.js'
import { freeAddresses, openApp } from './support.js'

test('an identity is three lines, its id 64 bits, its file nobody else’s business', async (t) => {
  const dir = temporaryDirectory(t)
  t.is(await readIdentity(dir), undefined)
  const identity = { id: 18446744073709551615n, address: '10.0.0.1:9000' }
  await writeIdentity(dir, identity)
  const file = path.join(dir, 'info.yaml')
  t.is(readFileSync(file, 'utf8'), 'ID: 18446744073709551615\nAddress: 10.0.0.1:9000\nRole: 0\n')
  t.is(statSync(file).mode & 0o777, 0o600)
  t.deepEqual(await readIdentity(dir), identity)
  t.deepEqual(readdirSync(dir), ['info.yaml'], 'no temporary file is left')
})

test('an identity is read in any order of its keys, with an address in quotes', async (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'info.yaml'), "Role: 0\nAddress: '@node'\nID: 3297041220608546238\n")
  t.deepEqual(await readIdentity(dir), { id: 3297041220608546238n, address: '@node' })
})

test('members are read as an editor of Windows saves them', async (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'cluster.yaml'), '\ufeff- ID: 7\r\n  Address: a:1\r\n  Role: 1\r\n')
  t.deepEqual(await readMembers(dir), [{ id: 7n, address: 'a:1', role: 'standby' }])
})

test('a CR alone ends a line of YAML, and a comment', async (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'cluster.yaml'), '- ID: 7\n  Address: a:1 # first\r- ID: 8\r  Address: b:1\r')
  t.deepEqual(
    (await readMembers(dir)).map(({ address }) => address),
    ['a:1', 'b:1'],
  )
})

test('a list of members that cannot be read says why, and only that of a directory that it may be deleted', async (t) => {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'cluster.yaml')
  const first = '- ID: 1\n  Address: a:1\n'
  for (const [content, why] of [
    [Buffer.from('- ID: 1\n  Address: /run/müller\n', 'latin1'), /save it as UTF-8/],
    [Buffer.from(first, 'utf16le'), /save it as UTF-8/],
    [`${first}- ID: "2"\n  Address: b:1\n`, /member 2 needs ID/],
    [`${first}- ID: 2\n  address: b:1\n`, /member 2 needs Address/],
    [`${first}  Role: voter\n`, /member 1 needs Role/],
    [`${first}\tRole: 0\n`, /not YAML.* line 3, column \d$/],
  ] as const) {
    writeFileSync(file, content)
    const { cause } = await t.throwsAsync(addressesFrom({ addresses: `file://${file}` }), { code: 'BAD_OPTION' })
    t.regex(String(cause), why)
    t.notRegex(String(cause), /deleted/)
    await t.throwsAsync(readMembers(dir), { code: 'DATA_CORRUPT', message: /may be deleted/ })
  }
})

test('members are a list with the numbers of go-dqlite for roles', async (t) => {
  const dir = temporaryDirectory(t)
  t.deepEqual(await readMembers(dir), [])
  const members = [
    { id: 3297041220608546238n, address: '10.0.0.1:9000', role: 'voter' },
    { id: 7n, address: 'db.example:9000', role: 'standby' },
    { id: 2n ** 63n + 1n, address: '[::1]:9000', role: 'spare' },
  ] as const
  await writeMembers(dir, members)
  t.is(
    readFileSync(path.join(dir, 'cluster.yaml'), 'utf8'),
    '- ID: 3297041220608546238\n  Address: 10.0.0.1:9000\n  Role: 0\n' +
      '- ID: 7\n  Address: db.example:9000\n  Role: 1\n' +
      '- ID: 9223372036854775809\n  Address: "[::1]:9000"\n  Role: 2\n',
  )
  t.deepEqual(await readMembers(dir), [...members])
})

for (const [title, file, text] of [
  ['no YAML', 'info.yaml', 'ID: [1'],
  ['no id', 'info.yaml', 'Address: 10.0.0.1:9000\n'],
  ['an id of 65 bits', 'info.yaml', 'ID: 18446744073709551616\nAddress: a:1\n'],
  ['an empty file', 'info.yaml', ''],
  ['no list', 'cluster.yaml', 'ID: 1\n'],
  ['a role that does not exist', 'cluster.yaml', '- ID: 1\n  Address: a:1\n  Role: 3\n'],
] as const)
  test(`a damaged file is named, with what to do: ${title} in ${file}`, async (t) => {
    const dir = temporaryDirectory(t)
    writeFileSync(path.join(dir, file), text)
    const error = await t.throwsAsync(file === 'info.yaml' ? readIdentity(dir) : readMembers(dir), {
      code: 'DATA_CORRUPT',
    })
    t.true(error.message.includes(path.join(dir, file)))
  })

test('the flag of a member that has yet to join is an empty file', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data')
  mkdirSync(dir)
  t.false(await isJoining(dir))
  await markJoining(dir)
  t.true(await isJoining(dir))
  t.is(readFileSync(path.join(dir, 'join'), 'utf8'), '')
  await unmarkJoining(dir)
  t.false(existsSync(path.join(dir, 'join')))
  await unmarkJoining(dir)
})

test('ids are those that go-dqlite generates for an address and a moment', (t) => {
  t.is(generateId('1', 0n), 3297041220608546238n, 'the id of a founder is made in this way')
  t.not(generateId('10.0.0.1:9000', 1n), generateId('10.0.0.1:9000', 2n))
  t.not(generateId('1', -1n), generateId('1', 2n ** 70n), 'a clock may say anything')
})

test('a directory that cannot be synced is a failure of the disk, as a file is', async (t) => {
  await t.throwsAsync(unmarkJoining(path.join(temporaryDirectory(t), 'gone')), { code: 'DISK_FAILED' })
})

test('what a crash has left of these files is removed by the next app, and nothing of anybody else', async (t) => {
  const dir = temporaryDirectory(t)
  const [address] = await freeAddresses(1)
  const others = ['cluster.yaml.old.tmp', 'my-info.yaml.17.tmp', 'notes.17.tmp']
  for (const name of ['info.yaml.17.tmp', 'cluster.yaml.18.tmp', 'join.19.tmp', ...others])
    writeFileSync(path.join(dir, name), '')
  await (await openApp(t, { dir, address: address! })).close()
  const left = readdirSync(dir).filter((name) => name.endsWith('.tmp'))
  t.deepEqual(left.sort(), others)
})

test.serial('a member starts where file handles cannot sync, as under Yarn’s Plug’n’Play', async (t) => {
  const dir = temporaryDirectory(t)
  const handle = await open(dir)
  await handle.close()
  const prototype = Object.getPrototypeOf(handle) as FileHandle
  const methods = Object.getOwnPropertyDescriptors(prototype)
  t.teardown(() => void Object.defineProperties(prototype, methods))
  prototype.sync = prototype.datasync = () => Promise.reject(new Error('Method not implemented.'))
  const [address] = await freeAddresses(1)
  await t.notThrowsAsync(openApp(t, { dir: path.join(dir, 'new'), address: address! }))
})
