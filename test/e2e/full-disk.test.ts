/**
 * Processes on small disks that really are full (a tmpfs each): what the operating system says then is not what a test
 * double says. Skipped, with a line that says so, where mounting is not allowed.
 */
import test, { type ExecutionContext } from 'ava'
import { execFileSync } from 'node:child_process'
import {
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  rmSync,
  statfsSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { App } from '../../lib/app/app.js'
import { freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { surveyCluster } from '../../lib/cli/survey.js'
import { Client } from '../../lib/client/client.js'
import { DqliteError } from '../../lib/errors.js'
import { reserveFileName } from '../../lib/storage/room.js'
import { allSee, freeAddresses, openApp, quick } from '../app/support.js'
import { startOwnCluster } from '../support/cluster.js'
import { dqlite } from '../support/command.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'

const patience = { answerTimeoutMs: 10_000, electionMs: 60_000 }
const MiB = 1024 * 1024
/** Three segments and the reserve take 40 MiB. */
const diskMiB = 56
/**
 * The default timing: there the first request comes before the first tick. And beside a full voter, another that is silent for
 * an election timeout rightly has writes refused.
 */
const flags = ['--set', 'diskRetryMs=100']

/** A disk of its own, unmounted in the end. */
function mountDisk(dir: string): () => void {
  mkdirSync(dir)
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${diskMiB}m`, 'tmpfs', dir], { stdio: 'pipe' })
  return () => execFileSync('umount', ['-l', dir], { stdio: 'pipe' })
}

function whyNoMounts(): string | undefined {
  const root = mkdtempSync(path.join(tmpdir(), 'dqlite-mount-'))
  try {
    mountDisk(path.join(root, 'disk'))()
    return undefined
  } catch (error) {
    return error instanceof Error ? error.message.split('\n')[0] : String(error)
  } finally {
    rmSync(root, { recursive: true, force: true })
  }
}

const missing = whyNoMounts()
if (missing !== undefined) console.log(`skipped: a full disk needs a mount, which is refused here (${missing})`)
const mounted = missing === undefined ? test.serial : test.serial.skip

class Disk {
  readonly dir: string
  readonly #ballast: string

  constructor(dir: string) {
    this.dir = dir
    this.#ballast = path.join(dir, 'ballast')
  }

  /** So that there is room for a snapshot of all that a test writes, too. */
  enlarge(times = 3): void {
    execFileSync('mount', ['-o', `remount,size=${times * diskMiB}m`, this.dir], { stdio: 'pipe' })
  }

  /** To the last byte. */
  fill(): void {
    const file = openSync(this.#ballast, 'a')
    try {
      for (let bytes = MiB; bytes >= 1;) {
        try {
          writeSync(file, Buffer.alloc(bytes))
        } catch (error) {
          if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error
          bytes = Math.floor(bytes / 2)
        }
      }
    } finally {
      closeSync(file)
    }
  }

  /** Not even an empty file can be made. */
  fillNames(): void {
    const { files, ffree } = statfsSync(this.dir)
    this.#limitNames(files - ffree)
  }

  #limitNames(count: number): void {
    execFileSync('mount', ['-o', `remount,nr_inodes=${count}`, this.dir], { stdio: 'pipe' })
  }

  freeNames(): void {
    this.#limitNames(1000)
  }

  free(): void {
    this.freeNames()
    rmSync(this.#ballast)
  }

  get freeBytes(): number {
    const { bavail, bsize } = statfsSync(this.dir)
    return bavail * bsize
  }
}

async function cluster(t: ExecutionContext, size: number) {
  t.timeout(180_000)
  const root = temporaryDirectory(t)
  const addresses = (await freePorts(size)).map((port) => `127.0.0.1:${port}`)
  const members: { process: NodeProcess; readonly disk: Disk; restart: () => Promise<void> }[] = []
  for (const [i, address] of addresses.entries()) {
    const disk = new Disk(path.join(root, String(i + 1)))
    t.teardown(mountDisk(disk.dir))
    const start = () => NodeProcess.start({ id: BigInt(i + 1), address, dir: path.join(disk.dir, 'data'), flags })
    const member = {
      process: await start(),
      disk,
      restart: async () => {
        await member.process.kill('SIGKILL')
        member.process = await start()
      },
    }
    t.teardown(() => member.process.kill('SIGKILL'))
    members.push(member)
  }
  const client = new Client({ addresses, database: 'app', timeoutMs: 60_000 })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  for (const [i, address] of addresses.entries()) if (i > 0) await client.add({ id: BigInt(i + 1), address })
  await client.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)')
  // Whatever is prepared ahead is there, so that what is full stays full.
  for (const { disk } of members) await until(() => disk.freeBytes <= (diskMiB - 40) * MiB)
  return { members, client }
}

const insert = (client: Client, a: number) => client.exec('INSERT INTO t VALUES (?, randomblob(300000))', [a])
const rows = async (client: Client): Promise<number[]> =>
  (await client.query<{ a: number }>('SELECT a FROM t ORDER BY a')).map(({ a }) => a)

/** Writes until it is refused, after at most a disk. */
async function untilFull(t: ExecutionContext, client: Client, from: number): Promise<number[]> {
  const written: number[] = []
  for (let a = from; a < from + 300; a++) {
    try {
      await insert(client, a)
      written.push(a)
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error
      t.is(error.code, 'DATABASE_FULL', error.message)
      t.is(error.outcome, 'none')
      return written
    }
  }
  throw new Error('it was never full')
}

async function untilWritten(client: Client, a: number): Promise<void> {
  for (;;) {
    try {
      await insert(client, a)
      return
    } catch (error) {
      if (!(error instanceof DqliteError) || error.code !== 'DATABASE_FULL') throw error
    }
  }
}

mounted(
  'a process on a full disk refuses writes, reads on, survives a kill, and writes again when there is room',
  async (t) => {
    const { members, client } = await cluster(t, 1)
    const [member] = members
    await insert(client, 0)
    member!.disk.fill()
    const written = [0, ...(await untilFull(t, client, 1))]
    t.deepEqual(await rows(client), written)
    t.regex(member!.process.lastWords, /warning: the disk is full/)
    const asked = await surveyCluster({ addresses: [member!.process.options.address], ...patience })
    t.is(asked.diagnosis.verdict, 'diskFull', asked.diagnosis.advice)
    member!.disk.fill()
    await member!.restart()
    t.deepEqual(await rows(client), written, 'what was acknowledged is there after a kill on a full disk')
    member!.disk.free()
    await untilWritten(client, 5000)
    t.deepEqual(await rows(client), [...written, 5000])
    t.false(member!.process.hasEnded)
  },
)

mounted(
  'a leader on a full disk hands over: clients are refused nothing, and it catches up when there is room',
  async (t) => {
    const { members, client } = await cluster(t, 3)
    const [first, ...others] = members
    for (const { disk } of others) disk.enlarge()
    await insert(client, 0)
    first!.disk.fill()
    const written = [0]
    for (let a = 1; a < 45; a++) {
      await insert(client, a)
      written.push(a)
    }
    t.not((await client.leader())?.id, 1n)
    t.regex(first!.process.lastWords, /leadership is handed over/)
    const { diagnosis } = await surveyCluster({ addresses: [first!.process.options.address], ...patience })
    t.is(diagnosis.verdict, 'degraded', diagnosis.advice)
    t.regex(diagnosis.advice, /with a full disk: 1 \(.*One more that fails stops all writes/)
    t.deepEqual(await rows(client), written)
    first!.disk.free()
    await untilWritten(client, 5000)
    // Everything is there again: it can take over.
    for (let isLeader = false; !isLeader;) {
      await client.transfer(1n).catch((error: unknown) => {
        if (!(error instanceof DqliteError)) throw error
      })
      isLeader = (await client.leader())?.id === 1n
    }
    t.deepEqual(await rows(client), [...written, 5000])
    for (const { process } of members) t.false(process.hasEnded)
  },
)

for (const lacking of ['block', 'block and no name'])
  mounted(
    `a process that was stopped starts where no ${lacking} is free, reads, and writes when there is room`,
    async (t) => {
      const { members, client } = await cluster(t, 1)
      const member = members[0]!
      await insert(client, 0)
      await member.process.kill('SIGTERM')
      member.disk.fill()
      if (lacking !== 'block') member.disk.fillNames()
      await member.restart()
      t.deepEqual(await rows(client), [0])
      await until(() => member.process.lastWords.includes('the disk is full'))
      await t.throwsAsync(insert(client, 1), { code: 'DATABASE_FULL' })
      member.disk.free()
      await untilWritten(client, 5000)
      await member.restart()
      t.deepEqual(await rows(client), [0, 5000])
    },
  )

/** Its id is 1, and it is alone on a disk of its own. */
async function loneMember(t: ExecutionContext, more: readonly string[] = []) {
  t.timeout(180_000)
  const disk = new Disk(path.join(temporaryDirectory(t), 'disk'))
  t.teardown(mountDisk(disk.dir))
  const [address] = (await freeAddresses(1)) as [string]
  const start = async (): Promise<NodeProcess> => {
    const member = await NodeProcess.start({
      id: 1n,
      address,
      dir: path.join(disk.dir, 'data'),
      flags: [...flags, ...more],
    })
    t.teardown(() => member.kill('SIGKILL'))
    return member
  }
  const client = new Client({ addresses: [address], database: 'app', timeoutMs: 60_000 })
  t.teardown(() => client.close({ timeoutMs: 1 }))
  return { disk, start, client }
}

mounted(
  'where no name is free, the file of the pages gets that of the reserve; without one the start says so',
  async (t) => {
    const { disk, start, client } = await loneMember(t, ['--set', `databaseMemoryBytesMax=${MiB}`])
    const reserve = path.join(disk.dir, 'data', reserveFileName)
    const first = await start()
    await client.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)')
    await first.stop()
    disk.fillNames()
    await t.throwsAsync(start(), { message: /cannot create a file for pages .* \(df -i\)/ })
    disk.freeNames()
    writeFileSync(reserve, '') // as a kill leaves it
    disk.fillNames()
    await start()
    t.deepEqual(await rows(client), [1])
  },
)

mounted('a voter that was left alone in its last term serves reads where no block is free', async (t) => {
  const { disk, start, client } = await loneMember(t)
  const member = await start()
  const [address] = (await freeAddresses(1)) as [string]
  const other = await NodeProcess.start({ id: 2n, address, dir: temporaryDirectory(t), flags })
  t.teardown(() => other.kill('SIGKILL'))
  await client.add({ id: 2n, address })
  for (const id of [2n, 1n]) await client.transfer(id)
  await client.remove(2n)
  await client.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)')
  await member.stop()
  disk.fill()
  await start()
  t.deepEqual(await rows(client), [1])
})

mounted('a leader that has no room for the pages of its log says so, and serves when there is some', async (t) => {
  const { disk, start, client } = await loneMember(t, ['--set', 'databaseMemoryBytesMax=0'])
  disk.enlarge(8)
  const member = await start()
  await client.exec('CREATE TABLE t (a INTEGER PRIMARY KEY, b BLOB)')
  for (let a = 0; a < 300; a++) await insert(client, a)
  await member.stop()
  disk.fill()
  await start()
  for (const call of [() => rows(client), () => insert(client, 300)])
    await t.throwsAsync(call, { code: 'DATABASE_FULL', message: /no room for the pages.*databaseMemoryBytesMax/ })
  disk.free()
  await untilWritten(client, 300)
  t.is((await rows(client)).length, 301)
})

mounted('an app becomes ready where no block is free', async (t) => {
  const root = temporaryDirectory(t)
  const disk = new Disk(path.join(root, 'disk'))
  t.teardown(mountDisk(disk.dir))
  const [port] = await freePorts(1)
  const options = { ...quick, dir: path.join(disk.dir, 'data'), address: `127.0.0.1:${port}` }
  {
    await using app = await App.open(options)
    await app.ready()
    await app.db('app').exec('CREATE TABLE t AS SELECT 7 AS a')
  }
  disk.fill()
  await using app = await App.open(options)
  await app.ready()
  t.deepEqual(await app.db('app').query('SELECT a FROM t'), [{ a: 7 }])
})

mounted('an app whose disk stays full loses its vote to a stand-by, and stands by itself', async (t) => {
  const root = temporaryDirectory(t)
  const disk = new Disk(path.join(root, 'disk'))
  t.teardown(mountDisk(disk.dir))
  const addresses = await freeAddresses(4)
  const open = async (i: number, dir = path.join(root, String(i))): Promise<App> => {
    const cluster = i === 0 ? [] : [addresses[0]!]
    // No look at roles is due: the leader has to notice.
    const times = { rolesAdjustmentMs: 86_400_000, offlineAfterMs: 0, handoverMs: 1 }
    const app = await openApp(t, { dir, address: addresses[i]!, cluster, ...times })
    await app.ready()
    return app
  }
  const apps = [await open(0), await open(1, path.join(disk.dir, 'data')), await open(2), await open(3)]
  await allSee(apps, 'standby,voter,voter,voter')
  const [first, full, , standby] = apps as [App, App, App, App]
  await until(() => disk.freeBytes <= (diskMiB - 40) * MiB)
  disk.fill()
  const db = first.db('app')
  // A busy machine may cost the leader its office in the middle of a write, and make the full one lead for a moment.
  const write = (): Promise<unknown> =>
    db
      .exec('CREATE TABLE IF NOT EXISTS t (b); INSERT INTO t VALUES (randomblob(1000000))')
      .catch((error: DqliteError) => {
        if (error.outcome !== 'unknown' && error.code !== 'DATABASE_FULL') throw error
      })
  while (full.node.status.disk !== 'full') await write()
  await until(() => standby.members.find(({ id }) => id === full.id)?.role === 'standby')
  t.is(standby.role, 'voter')
})

mounted('a backup that has room for the file, but not for its checksum, fails and leaves nothing', async (t) => {
  const root = temporaryDirectory(t)
  const disk = new Disk(path.join(root, 'disk'))
  t.teardown(mountDisk(disk.dir))
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  await using db = new Client({ addresses: cluster.addresses, database: 'app' })
  await db.exec('CREATE TABLE t (x)')
  const file = path.join(disk.dir, 'app.db')
  writeFileSync(file, (await db.dump()).main)
  disk.fill()
  rmSync(file)
  t.regex((await dqlite('backup', '-s', cluster.addresses[0]!, 'app', file)).stderr, /cannot write .*ENOSPC/)
  t.deepEqual(readdirSync(disk.dir), ['ballast'])
})
