import { fork, spawnSync } from 'node:child_process'
import { randomFillSync } from 'node:crypto'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { Worker } from 'node:worker_threads'
import test, { type ExecutionContext } from 'ava'
import { diskFailure } from '../../lib/node/disk-health.js'
import { storageAddon } from '../../lib/storage/addon-storage.js'
import { diagnoseDirectory } from '../../lib/storage/diagnosis.js'
import {
  NodeDisk,
  blockBytes,
  diskFailed,
  isNoRoom,
  logWriterMethods,
  readFully,
  systemError,
  type DiskFile,
} from '../../lib/storage/disk.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { isAllZero } from '../../lib/storage/segment.js'
import { usedFiles } from '../support/used-files.js'
import { configuration, configurationEntry, described, entriesBetween } from '../support/entries.js'
import { inChunks, noLog, snapshotContent } from '../support/snapshot-content.js'
import { removeDirectory, temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'
import { unless } from '../support/unless.js'

/** How often this process has it open. */
function descriptorsOf(file: string): number {
  const { ino, dev } = fs.statSync(file)
  const isOfFile = (fd: string): boolean => {
    const stats = fs.statSync(`/proc/self/fd/${fd}`, { throwIfNoEntry: false })
    return stats?.ino === ino && stats.dev === dev
  }
  return fs.readdirSync('/proc/self/fd').filter(isOfFile).length
}
const options = { autoRecovery: true, logCacheBytesMax: 1 << 20 }
const openModule = path.resolve(import.meta.dirname, '../../lib/storage/open.js')

/** Containers may forbid them; the thread is always there. */
const refusals = new Map<string, string>()
for (const logWriter of logWriterMethods.filter((method) => method !== 'thread')) {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dqlite-storage-'))
  try {
    await (await new NodeDisk({ logWriter }).appendWriter(dir)).close()
  } catch (error) {
    refusals.set(logWriter, String(error))
  }
  fs.rmSync(dir, { recursive: true })
}

for (const logWriter of logWriterMethods) {
  unless(refusals.get(logWriter))(`a log written by ${logWriter} is read back`, async (t) => {
    const dir = temporaryDirectory(t)
    const disk = new NodeDisk({ logWriter })
    const traces: string[] = []
    const opened = await openDataDirectory({ ...options, dir, disk, trace: (text) => traces.push(text) })
    t.regex(traces.join(), new RegExp(`log written by ${logWriter}`))
    await opened.metadata.save({ term: 1, votedFor: 2n })
    const entries = [
      ...entriesBetween(1, 100, 12_000),
      ...entriesBetween(101, 101, 9_000_000),
      ...entriesBetween(102, 103),
    ]
    await Promise.all(entries.slice(0, 50).map((entry) => opened.log.append([entry])))
    await opened.log.append(entries.slice(50))
    t.deepEqual((await opened.log.read(95, 103, 1e9)).map(described), entries.slice(94).map(described))
    await opened.log.truncateAfter(102)
    await opened.close()
    t.true(fs.readdirSync(dir).every((name) => !name.startsWith('open-') && !name.startsWith('tmp-')))
    for (const name of fs.readdirSync(dir)) t.is(fs.statSync(path.join(dir, name)).mode & 0o777, 0o600, name)
    const again = await openDataDirectory({ ...options, dir, logCacheBytesMax: 1e9 })
    t.deepEqual(again.restored.entries.map(described), entries.slice(0, 102).map(described))
    t.is(again.restored.votedFor, 2n)
    await again.close()
    await again.close() // twice is fine
  })
}

test('spare segments are preallocated at full size and zero', async (t) => {
  const dir = temporaryDirectory(t)
  const opened = await openDataDirectory({ ...options, dir })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append([configurationEntry(1)])
  await opened.log.append(entriesBetween(2, 3))
  const fullSize = 8 * 1024 * 1024
  const sizeOf = (name: string): number => fs.statSync(path.join(dir, name), { throwIfNoEntry: false })?.size ?? 0
  for (let i = 0; i < 500 && sizeOf('open-3') < fullSize; i++) await new Promise((resolve) => setTimeout(resolve, 10))
  for (const name of ['open-1', 'open-2', 'open-3']) t.is(sizeOf(name), fullSize)
  await opened.close()
})

const ext4Type = 0xef53
const seesPageCache = fs.statfsSync(os.tmpdir()).type === ext4Type && spawnSync('fincore', ['--version']).status === 0
const withPageCache = seesPageCache ? test : test.skip

withPageCache('a snapshot does not stay in the page cache (needs ext4 and fincore)', async (t) => {
  const dir = temporaryDirectory(t)
  const opened = await openDataDirectory({ dir, ...options })
  await opened.log.append([configurationEntry(1)])
  const content = randomFillSync(snapshotContent(6000), 8192)
  const description = { last: { index: 1, term: 1 }, configuration, configurationIndex: 1 }
  await opened.snapshots.take(description, content.length, inChunks(content, 256 * 1024), noLog)
  await opened.close()
  const file = fs.readdirSync(dir).find((name) => /^snapshot-[\d-]+$/.test(name))!
  const { stdout } = spawnSync('fincore', ['--bytes', '--noheadings', '--output=RES', path.join(dir, file)])
  t.true(Number.parseInt(String(stdout)) < content.length / 2, `${String(stdout)} bytes are there`)
})

test('an unknown log writer is refused', (t) => {
  t.throws(() => new NodeDisk({ logWriter: 'tape' as 'aio' }), { code: 'BAD_OPTION', message: /tape/ })
})

test('a directory is opened once at a time, in this process and others', async (t) => {
  const dir = temporaryDirectory(t)
  const first = await openDataDirectory({ ...options, dir })
  await t.throwsAsync(openDataDirectory({ ...options, dir }), { code: 'DIRECTORY_LOCKED' })
  const script = `import(${JSON.stringify(openModule)}).then((m) => m.openDataDirectory({ dir: ${JSON.stringify(dir)}, autoRecovery: true, logCacheBytesMax: 0 }))
    .then(() => console.log('opened'), (error) => console.log(error.code))`
  const tryElsewhere = () => spawnSync(process.execPath, ['-e', script], { encoding: 'utf8' }).stdout.trim()
  t.is(tryElsewhere(), 'DIRECTORY_LOCKED')
  await first.close()
  // The other process opens it and exits without closing: the lock goes with it, and the exit does not hang.
  t.is(tryElsewhere(), 'opened')
  const again = await openDataDirectory({ ...options, dir })
  await again.close()
})

test('a lock that is given up a moment later is waited for', async (t) => {
  const file = path.join(temporaryDirectory(t), 'lock')
  const disk = new NodeDisk()
  const first = await disk.lock(file)
  const second = disk.lock(file)
  await first?.release()
  await (await second)!.release()
  t.false(await disk.isLocked(file))
})

test('of many processes that want the directory one gets it', async (t) => {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'child.mjs')
  fs.writeFileSync(
    file,
    `import { openDataDirectory } from ${JSON.stringify(openModule)}
     const dir = ${JSON.stringify(path.join(dir, 'data'))}
     process.on('message', () => process.exit(0))
     await openDataDirectory({ dir, autoRecovery: true, logCacheBytesMax: 0 }).then(() => process.send('opened'), (e) => process.send(e.code))`,
  )
  const children = Array.from({ length: 3 }, () => fork(file))
  const answers = await Promise.all(
    children.map((child) => new Promise<unknown>((resolve) => child.once('message', resolve))),
  )
  t.is(answers.filter((answer) => answer === 'opened').length, 1)
  t.is(answers.filter((answer) => answer === 'DIRECTORY_LOCKED').length, 2)
  await Promise.all(children.map((child) => new Promise((resolve) => child.once('exit', resolve).send('end'))))
})

test('a path that is not a directory is refused', async (t) => {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'file')
  fs.writeFileSync(file, '')
  await t.throwsAsync(openDataDirectory({ ...options, dir: file }), { code: 'DISK_FAILED' })
})

const shm = '/dev/shm'
const withShm = unless(fs.existsSync(shm) ? undefined : `no ${shm} here`)
withShm('file systems without direct writes work too', async (t) => {
  const dir = fs.mkdtempSync(path.join(shm, 'dqlite-storage-'))
  t.teardown(() => removeDirectory(dir))
  const opened = await openDataDirectory({ ...options, dir })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  const entries = entriesBetween(1, 50, 4000)
  await opened.log.append(entries)
  await opened.close()
  const again = await openDataDirectory({ ...options, dir })
  t.deepEqual(again.restored.entries.map(described), entries.map(described))
  await again.close()
})

test('a write in flight does not outlive its worker thread', async (t) => {
  const dir = temporaryDirectory(t)
  const script = `
    const { workerData } = require('node:worker_threads')
    Promise.all([import(workerData.openModule), import(workerData.entriesModule)]).then(async ([m, e]) => {
      const opened = await m.openDataDirectory({ dir: workerData.dir, autoRecovery: true, logCacheBytesMax: 0 })
      await opened.metadata.save({ term: 1, votedFor: undefined })
      await opened.log.append([e.configurationEntry(1)])
      void opened.log.append(e.entriesBetween(2, 100, 10000))
      process.exit(0)
    })`
  const entriesModule = path.resolve(import.meta.dirname, '../support/entries.js')
  for (let i = 0; i < 5; i++) {
    const data = { dir: path.join(dir, String(i)), openModule, entriesModule }
    const worker = new Worker(script, { eval: true, workerData: data })
    const code = await new Promise((resolve, reject) => worker.once('exit', resolve).once('error', reject))
    t.is(code, 0)
    // The descriptors of a worker that ended are closed, the lock's among them; the files are sound.
    const opened = await openDataDirectory({ ...options, dir: data.dir })
    t.true(opened.log.lastIndex >= 1)
    t.deepEqual(opened.warnings, [])
    await opened.close()
  }
})

test('a worker thread that ends in the middle of its calls leaves no file open, and no lock', async (t) => {
  const dir = temporaryDirectory(t)
  // More calls than threads: some run, some wait, and nobody hears of the others.
  const script = `
    const { workerData: { dir, diskModule } } = require('node:worker_threads')
    import(diskModule).then(async ({ NodeDisk }) => {
      const disk = new NodeDisk()
      const lock = await disk.lock(dir + '/lock')
      const file = await disk.open(dir + '/zeros', 'create')
      for (let i = 0; i < 20; i++) void disk.open(dir + '/' + i, 'create')
      for (let i = 0; i < 20; i++) void file.write(disk.alignedBuffer(1 << 20), i << 20)
      void lock.release()
      process.exit(0)
    })`
  const worker = new Worker(script, {
    eval: true,
    workerData: { dir, diskModule: path.resolve(openModule, '../disk.js') },
  })
  await new Promise((resolve, reject) => worker.once('exit', resolve).once('error', reject))
  t.deepEqual(
    fs.readdirSync(dir).filter((name) => descriptorsOf(path.join(dir, name)) > 0),
    [],
  )
  t.true(isAllZero(fs.readFileSync(path.join(dir, 'zeros')), 0))
  t.false(await new NodeDisk().isLocked(path.join(dir, 'lock')))
})

test('what the system refuses is said as node:fs says it', async (t) => {
  const dir = temporaryDirectory(t)
  const [missing, other] = [path.join(dir, 'missing'), path.join(dir, 'other')]
  const disk = new NodeDisk()
  const [ours, theirs] = [await disk.open(dir, 'read'), await fs.promises.open(dir)]
  t.teardown(() => Promise.all([ours.close(), theirs.close()]))
  const bytes = Buffer.alloc(1)
  const refusal = (call: Promise<unknown>): Promise<unknown> =>
    call.then(
      () => t.fail(),
      ({ message, code, errno, syscall }: NodeJS.ErrnoException) => ({ message, code, errno, syscall }),
    )
  const same = async (one: Promise<unknown>, another: Promise<unknown>): Promise<void> =>
    void t.deepEqual(...(await Promise.all([refusal(one), refusal(another)])))
  await same(disk.open(missing, 'write'), fs.promises.open(missing, 'r+'))
  await same(disk.open(dir, 'create'), fs.promises.open(dir, 'wx'))
  await same(disk.rename(missing, other), fs.promises.rename(missing, other))
  await same(disk.unlink(missing), fs.promises.unlink(missing))
  await same(ours.read(bytes, 0), theirs.read(bytes, 0, 1, 0))
  await same(ours.write(bytes, 0), theirs.write(bytes, 0, 1, 0))
  await same(ours.truncate(0), theirs.truncate(0))
  await t.throwsAsync(disk.open(`${dir}\0more`, 'read'), { code: 'ENOENT' })
})

test('places beyond 4 GiB are written and read', async (t) => {
  const name = path.join(temporaryDirectory(t), 'sparse')
  fs.writeFileSync(name, '')
  const file = await new NodeDisk().open(name, 'write')
  t.teardown(() => file.close())
  const [far, back] = [2 ** 32 + 5, Buffer.alloc(6, '-')]
  t.is(await file.write(Buffer.from('..far').subarray(2), far), 3)
  t.is(await file.size(), far + 3)
  t.is(await file.read(back.subarray(1), far), 3)
  t.is(back.toString(), '-far--')
})

test('what is written to a log whose directory was removed is not durable', async (t) => {
  const dir = temporaryDirectory(t)
  const opened = await openDataDirectory({ ...options, dir })
  t.teardown(() => opened.close())
  // The last of those that are prepared.
  await until(() => fs.existsSync(path.join(dir, 'open-2')))
  fs.rmSync(dir, { recursive: true })
  const error = await t.throwsAsync(opened.log.append(entriesBetween(1, 1)), { code: 'DISK_FAILED' })
  t.regex(diskFailure(error, dir).message, /^cannot write to open-1: ENOENT.*removed or moved/)
})

async function openAndMove(t: ExecutionContext) {
  const root = temporaryDirectory(t)
  const [dir, moved] = [path.join(root, 'data'), path.join(root, 'moved')]
  const opened = await openDataDirectory({ ...options, dir, segmentBytes: 4 * blockBytes })
  t.teardown(() => opened.close())
  // One is prepared after the other: the first is ready.
  await until(() => fs.existsSync(path.join(dir, 'open-2')))
  fs.renameSync(dir, moved)
  return { dir, moved, append: () => opened.log.append(entriesBetween(1, 1)) }
}

test('what is written to a log whose directory was moved away is not durable', async (t) => {
  const { append } = await openAndMove(t)
  await t.throwsAsync(append(), { code: 'DISK_FAILED', message: /^cannot write to open-1: ENOENT/ })
})

test('nor is it if a copy has taken the place of the directory', async (t) => {
  const { dir, moved, append } = await openAndMove(t)
  fs.cpSync(moved, dir, { recursive: true })
  await t.throwsAsync(append(), { code: 'DISK_FAILED', message: /^cannot write to open-1: ENOENT/ })
})

test('nor if the segment alone was renamed', async (t) => {
  const { dir, moved, append } = await openAndMove(t)
  fs.renameSync(moved, dir)
  fs.renameSync(path.join(dir, 'open-1'), path.join(dir, 'open-1.1'))
  await t.throwsAsync(append(), { code: 'DISK_FAILED', message: /^cannot write to open-1: ENOENT/ })
})

test('it is if a link leads from the old place to the new one', async (t) => {
  const { dir, moved, append } = await openAndMove(t)
  fs.symlinkSync(moved, dir)
  await t.notThrowsAsync(append())
})

test('an old file that is also part of a copy by hard links is neither written again nor cut', async (t) => {
  const dir = temporaryDirectory(t)
  const [linked, own, copy] = [path.join(dir, 'linked'), path.join(dir, 'own'), path.join(dir, 'copy')]
  for (const file of [linked, own]) fs.writeFileSync(file, file)
  fs.linkSync(linked, copy)
  const used = usedFiles({ disk: new NodeDisk(), dir, kind: 'old', filesMax: 2, onWarning: (text) => t.fail(text) })
  await used.put([linked, own], () => true)
  t.is(fs.readFileSync(used.take()!, 'utf8'), own)
  t.is(used.take(), undefined)
  await used.close()
  t.like(fs.statSync(copy), { nlink: 1, size: linked.length })
})

test('nor is one to which only a symbolic link in the directory leads', async (t) => {
  const dir = temporaryDirectory(t)
  const [link, elsewhere] = [path.join(dir, 'link'), path.join(temporaryDirectory(t), 'file')]
  fs.writeFileSync(elsewhere, 'content')
  fs.symlinkSync(elsewhere, link)
  const used = usedFiles({ disk: new NodeDisk(), dir, kind: 'old', filesMax: 1, onWarning: (text) => t.fail(text) })
  await used.put([link], () => true)
  t.deepEqual([used.take(), fs.readdirSync(dir)], [undefined, []])
  await used.close()
  t.is(fs.readFileSync(elsewhere, 'utf8'), 'content')
})

test('an old file that may only be read is deleted, and not kept to be written again', (t) => {
  const modules = ['../disk.js', '../../../test/support/used-files.js'].map((name) => path.resolve(openModule, name))
  // In a process of its own: root may write everything.
  const script = `Promise.all(${JSON.stringify(modules)}.map((name) => import(name))).then(async ([d, u]) => {
    const dir = ${JSON.stringify(temporaryDirectory(t))}
    if (process.getuid() === 0) { fs.chownSync(dir, 65534, 65534); process.setuid(65534) }
    fs.writeFileSync(dir + '/file', 'content', { mode: 0o400 })
    const used = u.usedFiles({ disk: new d.NodeDisk(), dir, kind: 'old', filesMax: 1, onWarning: console.log })
    await used.put([dir + '/file'], () => true)
    console.log(String(used.take()), fs.readdirSync(dir))
  })`
  t.is(spawnSync(process.execPath, ['-e', script], { encoding: 'utf8' }).stdout, 'undefined []\n')
})

test('of a link that leads nowhere, a start and the doctor say that it may be one', async (t) => {
  const dir = temporaryDirectory(t)
  fs.symlinkSync(path.join(dir, 'not-mounted', 'open-1'), path.join(dir, 'open-1'))
  const message = /a symbolic link whose target is missing/
  await t.throwsAsync(openDataDirectory({ dir, ...options }), { code: 'DATA_CORRUPT', message })
  const { files, advice } = await diagnoseDirectory(dir)
  t.regex(files[0]!.means, message)
  t.regex(advice, message)
})

test('a process may exit with a write in flight', (t) => {
  const dir = temporaryDirectory(t)
  const entriesModule = path.resolve(import.meta.dirname, '../support/entries.js')
  for (const logWriter of ['', 'thread']) {
    const script = `
      Promise.all([import(${JSON.stringify(openModule)}), import(${JSON.stringify(entriesModule)})]).then(async ([m, e]) => {
        const opened = await m.openDataDirectory({ dir: ${JSON.stringify(path.join(dir, `x${logWriter}`))}, autoRecovery: true, logCacheBytesMax: 0 })
        await opened.metadata.save({ term: 1, votedFor: undefined })
        await opened.log.append([e.configurationEntry(1)])
        void opened.log.append(e.entriesBetween(2, 100, 10000))
        process.exit(7)
      })`
    const env = { ...process.env, DQLITE_LOG_WRITER: logWriter }
    const result = spawnSync(process.execPath, ['-e', script], { encoding: 'utf8', env, timeout: 20_000 })
    t.is(result.status, 7, result.stderr)
  }
})

test('the collector may run while a write is in flight', async (t) => {
  const dir = temporaryDirectory(t)
  const disk = new NodeDisk()
  const device = await disk.appendWriter(dir)
  const file = await device.create(path.join(dir, 'file'))
  for (let i = 0; i < 50; i++) {
    const result = await new Promise<number>((resolve) => {
      device.write(file, disk.alignedBuffer(blockBytes * 16).fill(i), blockBytes * 16, 0, resolve)
      globalThis.gc?.()
      Buffer.alloc(1_000_000)
    })
    t.is(result, blockBytes * 16)
    t.is(fs.readFileSync(path.join(dir, 'file'))[70], i)
  }
  await file.close()
  await device.close()
})

test('a probe whose file cannot be removed leaves no descriptor open', (t) => {
  const diskModule = path.resolve(openModule, '../disk.js')
  // In a process of its own: here other tests open descriptors meanwhile.
  const script = `import(${JSON.stringify(diskModule)}).then(async ({ NodeDisk, systemError }) => {
    const disk = new NodeDisk()
    disk.unlink = async (file) => { fs.unlinkSync(file); throw systemError(5, 'unlink') }
    const count = async () => {
      const code = await disk.appendWriter(${JSON.stringify(temporaryDirectory(t))}).catch((error) => error.code)
      // The loop gives the last one back at the end of its turn.
      await new Promise(setImmediate).then(() => new Promise(setImmediate))
      return [code, fs.readdirSync('/proc/self/fd').length]
    }
    const [[, before], [code, after]] = [await count(), await count()]
    console.log(code, String(after - before))
  })`
  t.is(spawnSync(process.execPath, ['-e', script], { encoding: 'utf8' }).stdout, 'EIO 0\n')
})

test('checksums of the addon are those of the format', (t) => {
  const bytes = Buffer.from('123456789')
  t.is(storageAddon.crc32(bytes, 0, 9, 0), 0x89a1897f)
  t.is(storageAddon.crc32(bytes, 4, 9, storageAddon.crc32(bytes, 0, 4, 0)), 0x89a1897f)
  t.is(storageAddon.crc32(bytes, 3, 3, 77), 77)
})

test('a quota that is used up is no room, though node:fs has no name for it', (t) => {
  const errno = -os.constants.errno.EDQUOT
  const code = `Unknown system error ${errno}`
  t.true(isNoRoom({ errno, code, syscall: 'write' }))
  t.false(isNoRoom({ errno, code, syscall: 'fsync' }))
})

test('a lock whose file its holder takes away is taken on a new file', async (t) => {
  const file = path.join(temporaryDirectory(t), 'lock')
  const disk = new NodeDisk()
  const first = await disk.lock(file)
  const second = disk.lock(file)
  while (descriptorsOf(file) < 2) await new Promise(setImmediate)
  fs.unlinkSync(file)
  await first!.release()
  const lock = await second
  t.true(await disk.isLocked(file))
  await lock!.release()
})

test('a long read is several calls, none of which would pass for one that hangs', async (t) => {
  const MiB = 1024 * 1024
  const calls: number[][] = []
  const read = (part: Uint8Array, position: number): Promise<number> => {
    calls.push([position, part.byteLength / MiB])
    return Promise.resolve(part.byteLength)
  }
  t.is(await readFully({ read } as DiskFile, new Uint8Array(5 * MiB), 5), 5 * MiB)
  t.deepEqual(calls, [
    [5, 2],
    [5 + 2 * MiB, 2],
    [5 + 4 * MiB, 1],
  ])
})

test('free room is that of the file system, and has no bound where that does not tell', async (t) => {
  const [disk, dir] = [new NodeDisk(), temporaryDirectory(t)]
  const { bavail, bsize } = fs.statfsSync(dir)
  const ratio = (await disk.freeBytes(dir)) / (bavail * bsize)
  t.true(ratio > 0.5 && ratio < 2, 'others write meanwhile')
  t.deepEqual([await disk.freeBytes('/proc'), await disk.freeBytes(path.join(dir, 'missing'))], [Infinity, Infinity])
})

test('a limit on the size of files is not blamed on the disk', (t) => {
  const error = diskFailed('write to open-1', systemError(os.constants.errno.EFBIG, 'write'))
  t.regex(diskFailure(error, '/data').message, /EFBIG.*\(ulimit -f, LimitFSIZE\)$/)
})

test('nor is an fsync that finds no room', (t) => {
  const error = diskFailed('sync /data', systemError(os.constants.errno.EDQUOT, 'fsync'))
  t.regex(diskFailure(error, '/data').message, /make room in \/data, and start it again$/)
})

test.serial('a lock is taken also where no file has a name', async (t) => {
  const file = path.join(temporaryDirectory(t), 'lock')
  const { fstat } = fs
  t.teardown(() => void (fs.fstat = fstat))
  let looks = 0
  Object.assign(fs, {
    fstat: (_: number, done: (...answer: unknown[]) => void) =>
      done(++looks > 100 ? new Error('no end') : null, { nlink: 0 }),
  })
  const disk = new NodeDisk()
  const lock = await disk.lock(file)
  t.true(await disk.isLocked(file))
  await lock!.release()
})

test('an allocation that the system calls invalid is one that it does not support', async (t) => {
  const file = await new NodeDisk().open(path.join(temporaryDirectory(t), 'file'), 'create')
  t.teardown(() => file.close())
  t.false(await file.allocate(0))
})
