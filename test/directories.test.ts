/** Directories are made with their parents, or refused: also where Node's own way never ends. */
import test from 'ava'
import {
  chmodSync,
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  realpathSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import path from 'node:path'
import { fixedPath, makeDirectories } from '../lib/directories.js'
import { temporaryDirectory } from './support/temporary.js'

test('what is missing is made, for its owner alone, and its first part is told', async (t) => {
  const dir = temporaryDirectory(t)
  t.is(await makeDirectories(path.join(dir, 'a/b/c')), path.join(dir, 'a'))
  for (const each of ['a', 'a/b', 'a/b/c']) t.is(statSync(path.join(dir, each)).mode & 0o777, 0o700)
  t.is(await makeDirectories(path.join(dir, 'a/b/d')), path.join(dir, 'a/b/d'))
  t.is(await makeDirectories(path.join(dir, 'a/b/c')), undefined)
  symlinkSync(path.join(dir, 'a'), path.join(dir, 'link'))
  t.is(await makeDirectories(path.join(dir, 'link')), undefined)
})

test('several may make the same one at once', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'a/b/c')
  await Promise.all(Array.from({ length: 8 }, () => makeDirectories(dir)))
  t.true(existsSync(dir))
})

test('what cannot be a directory is refused', async (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'file'), '')
  symlinkSync(path.join(dir, 'nowhere'), path.join(dir, 'link'))
  await t.throwsAsync(makeDirectories(path.join(dir, 'file')), { code: 'ENOTDIR' })
  await t.throwsAsync(makeDirectories(path.join(dir, 'file/below')), { code: 'ENOTDIR' })
  await t.throwsAsync(makeDirectories(path.join(dir, 'link')), { code: 'ENOENT' })
})

test('a file system that refuses new names without a reason is not asked for ever', async (t) => {
  await t.throwsAsync(makeDirectories('/proc/no/such/place'), { code: 'ENOENT' })
})

test('each is synced before the next is made, and so is one whose maker may have been killed before that', async (t) => {
  const done: string[] = []
  const names = new Set(['/', '/a'])
  const calls = {
    exists: (dir: string) => names.has(dir),
    make: async (dir: string) => {
      done.push(`make ${dir}`)
    },
    syncName: async (dir: string) => {
      done.push(`sync ${dir}`)
    },
  }
  t.is(await makeDirectories('/a/b/c', calls), '/a/b')
  t.deepEqual(done, ['sync /a', 'make /a/b', 'sync /a/b', 'make /a/b/c', 'sync /a/b/c'])
})

test('a parent that cannot be read or synced is no obstacle', async (t) => {
  const dir = temporaryDirectory(t)
  mkdirSync(path.join(dir, 'closed'))
  chmodSync(path.join(dir, 'closed'), 0o300)
  t.is(await makeDirectories(path.join(dir, 'closed/new')), path.join(dir, 'closed/new'))
  chmodSync(path.join(dir, 'closed'), 0o700)
  t.is(await makeDirectories('/proc/self'), undefined)
})

test('a link stays in a path if what it leads to has no name, or another directory has that name', (t) => {
  const dir = path.join(realpathSync(temporaryDirectory(t)), 'data')
  mkdirSync(dir)
  const fd = openSync(dir, 'r')
  t.teardown(() => closeSync(fd))
  const link = `/proc/self/fd/${fd}`
  t.is(fixedPath(`${link}/new`), `${dir}/new`)
  rmSync(dir, { recursive: true })
  t.is(fixedPath(link), link)
  mkdirSync(`${dir} (deleted)`) // as the link reads now
  t.is(fixedPath(link), link)
})
