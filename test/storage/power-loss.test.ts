/**
 * The real syncs, as the kernel honours them: an ext4 in a file, and a copy of that file, made while it is mounted, as what a
 * power loss leaves. Skipped, with a line that says so, where that cannot be mounted.
 */
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { NodeDisk, blockBytes, logWriterMethods, writeAll } from '../../lib/storage/disk.js'

const run = (command: string, ...words: string[]): void => void execFileSync(command, words, { stdio: 'pipe' })
const root = fs.mkdtempSync(path.join(os.tmpdir(), 'dqlite-power-loss-'))
process.once('exit', () => fs.rmSync(root, { recursive: true, force: true }))
const blank = path.join(root, 'blank')
const content = Buffer.alloc(blockBytes, 'durable')

/** On a copy of the image. Its journal is not committed unless somebody asks for that. */
async function onCopy<T>(original: string, act: (dir: string, image: string) => T | Promise<T>): Promise<T> {
  const dir = fs.mkdtempSync(path.join(root, 'disk-'))
  const image = `${dir}.image`
  fs.copyFileSync(original, image)
  run('mount', '-t', 'ext4', '-o', 'loop,commit=600', image, dir)
  try {
    return await act(dir, image)
  } finally {
    run('umount', '-l', dir)
    fs.rmSync(image)
  }
}

async function isOffered(what: string, attempt: () => Promise<void>): Promise<boolean> {
  try {
    await attempt()
    return true
  } catch (error) {
    console.log(`skipped: a real power loss needs ${what}, which is refused here (${String(error).split('\n')[0]})`)
    return false
  }
}

const canMount = await isOffered('ext4 on a loop device', () => {
  run('mkfs.ext4', '-q', '-b', String(blockBytes), '-E', 'lazy_itable_init=0', blank, '8M')
  return onCopy(blank, () => undefined)
})
const mounted = canMount ? test.serial : test.serial.skip

const survives = (t: ExecutionContext, image: string): Promise<void> =>
  onCopy(image, (dir) => {
    t.true(fs.readdirSync(dir).includes('file'), 'its name is on the disk')
    t.true(fs.readFileSync(path.join(dir, 'file')).equals(content), 'its content is on the disk')
  })

// Containers may forbid the others; the thread is always there.
const methods = new Set(['thread'])
if (canMount)
  await onCopy(blank, async (dir) => {
    for (const logWriter of logWriterMethods)
      if (await isOffered(logWriter, async () => (await new NodeDisk({ logWriter }).appendWriter(dir)).close()))
        methods.add(logWriter)
  })

async function writeLog(t: ExecutionContext, disk: NodeDisk, dir: string): Promise<void> {
  const device = await disk.appendWriter(dir)
  t.teardown(() => device.close())
  const file = await device.create(path.join(dir, 'file'))
  t.teardown(() => file.close())
  // As a segment is. Such blocks read as zeros, also after a direct write, until the journal says that they are written.
  await file.allocate(blockBytes)
  await file.sync()
  const block = disk.alignedBuffer(blockBytes).fill(content)
  t.is(await new Promise((resolve) => device.write(file, block, blockBytes, 0, resolve)), blockBytes)
}

for (const logWriter of logWriterMethods) {
  const offered = methods.has(logWriter) ? mounted : test.serial.skip
  offered(`a write of the log by ${logWriter} survives a power loss as soon as it is done`, (t) =>
    onCopy(blank, async (dir, image) => {
      await writeLog(t, new NodeDisk({ logWriter }), dir)
      await survives(t, image)
    }),
  )
}

/** The directory as a file system in user space shows it, past the page cache: it ignores what a write says about syncing. */
async function throughFuse(below: string, act: (dir: string) => Promise<void>): Promise<void> {
  const dir = fs.mkdtempSync(path.join(root, 'fuse-'))
  run('mergerfs', '-o', 'cache.files=off,minfreespace=0', below, dir)
  try {
    await act(dir)
  } finally {
    run('umount', '-l', dir)
  }
}
const hasFuse = await isOffered('mergerfs', () =>
  throughFuse(fs.mkdtempSync(path.join(root, 'below-')), async () => {}),
)
const withFuse = hasFuse ? mounted : test.serial.skip

withFuse('a write of the log survives a power loss also on a file system in user space', (t) =>
  onCopy(blank, (below, image) =>
    throughFuse(below, async (dir) => {
      await writeLog(t, new NodeDisk(), dir)
      await survives(t, image)
      await t.throwsAsync(new NodeDisk({ logWriter: 'io_uring' }).appendWriter(dir), { message: /not supported/i })
    }),
  ),
)

for (const sync of ['sync', 'dataSync'] as const)
  mounted(`a file survives a power loss after ${sync}`, (t) =>
    onCopy(blank, async (dir, image) => {
      const file = await new NodeDisk().open(path.join(dir, 'file'), 'create')
      t.teardown(() => file.close())
      await writeAll(file, content, 0)
      await file[sync]()
      await survives(t, image)
    }),
  )

mounted('a new name survives a power loss after syncDirectory', (t) =>
  onCopy(blank, async (dir, image) => {
    const disk = new NodeDisk()
    fs.writeFileSync(path.join(dir, 'before'), content, { flush: true })
    await disk.rename(path.join(dir, 'before'), path.join(dir, 'file'))
    await disk.syncDirectory(dir)
    await survives(t, image)
  }),
)
