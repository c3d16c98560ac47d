/**
 * `dqlite serve` as operators meet it: real processes, their exit statuses and their last words. What a node does while it
 * runs is tested elsewhere.
 */
import test, { type ExecutionContext } from 'ava'
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, constants, existsSync, mkdirSync, openSync, readdirSync, writeFileSync, writeSync } from 'node:fs'
import net from 'node:net'
import path from 'node:path'
import { freePorts } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/index.js'
import { dialThroughProxy } from '../../lib/network/dial-proxy.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { temporaryDirectory } from '../support/temporary.js'

fewAtOnce()

const cli = path.join(import.meta.dirname, '..', '..', 'lib', 'cli', 'main.js')

interface Run {
  readonly child: ChildProcess
  readonly ended: Promise<{ status: number | null; stdout: string; stderr: string }>
  /** The line `ready …`, or undefined if it ended before. */
  readonly ready: Promise<string | undefined>
}

function dqlite(
  t: ExecutionContext,
  args: readonly string[],
  stdin: 'pipe' | 'ignore' = 'pipe',
  ofNode: readonly string[] = [],
): Run {
  const child = spawn(process.execPath, [...ofNode, cli, ...args], { stdio: [stdin, 'pipe', 'pipe'] })
  t.teardown(() => child.kill('SIGKILL'))
  let stdout = ''
  let stderr = ''
  const { promise: ready, resolve: onReady } = Promise.withResolvers<string | undefined>()
  child.stdout!.setEncoding('utf8').on('data', (text: string) => {
    stdout += text
    const line = /^ready .*$/m.exec(stdout)?.[0]
    if (line !== undefined) onReady(line)
  })
  child.stderr!.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  const ended = once(child, 'close').then((closed) => {
    const [status] = closed as [number | null]
    onReady(undefined)
    return { status, stdout, stderr }
  })
  return { child, ended, ready }
}

const serve = (t: ExecutionContext, options: Readonly<Record<string, string>>, stdin?: 'pipe' | 'ignore') =>
  dqlite(t, ['serve', ...Object.entries(options).flatMap(([name, value]) => [`--${name}`, value])], stdin)

async function freeAddress(): Promise<string> {
  const [port] = await freePorts(1)
  return `127.0.0.1:${port}`
}

/** As that to a collector of logs that stands still. */
function fullPipe(name: string): number {
  execFileSync('mkfifo', [name])
  const pipe = openSync(name, constants.O_RDWR | constants.O_NONBLOCK)
  writeSync(pipe, Buffer.alloc(4 * 1024 * 1024)) // takes what fits
  return pipe
}

/** Ends with status 1 after one line on standard error that matches, and nothing on standard output. */
async function refuses(t: ExecutionContext, run: Run, words: RegExp): Promise<void> {
  const { status, stdout, stderr } = await run.ended
  t.is(status, 1, stderr)
  t.regex(stderr, words)
  t.is(stderr.trimEnd().split('\n').length, 1, `one line, but: ${stderr}`)
  t.is(stdout, '')
}

test('a member lives on when nobody reads what it says any more', async (t) => {
  const address = await freeAddress()
  const run = serve(t, { id: '1', address, dir: temporaryDirectory(t), 'slow-log': '5' })
  t.truthy(await run.ready)
  run.child.stdout!.destroy()
  run.child.stderr!.destroy()
  // A worker has what other programs leave of the processors.
  await using client = await connect({ addresses: [address], database: 'app', timeoutMs: 120_000 })
  const slow =
    'WITH RECURSIVE c (x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM c WHERE x < 300000) SELECT max(x) FROM c'
  for (let i = 0; i < 3; i++) t.is((await client.query(slow)).length, 1)
  run.child.kill('SIGTERM')
  t.is((await run.ended).status, 0)
})

for (const [what, open] of Object.entries({ 'a full disk': () => openSync('/dev/full', 'w'), 'a full pipe': fullPipe }))
  test(`a member whose output goes to ${what} serves, and ends on SIGTERM`, async (t) => {
    const address = await freeAddress()
    const dir = temporaryDirectory(t)
    const output = open(path.join(dir, 'pipe'))
    t.teardown(() => closeSync(output))
    const args = ['serve', '--id', '1', '--address', address, '--dir', path.join(dir, 'data')]
    const child = spawn(process.execPath, [cli, ...args], { stdio: ['pipe', output, 'ignore'] })
    t.teardown(() => child.kill('SIGKILL'))
    const ended = once(child, 'close')
    await using client = await connect({ addresses: [address], database: 'app', timeoutMs: 30_000 })
    await client.exec('CREATE TABLE t (a)')
    child.kill('SIGTERM')
    t.deepEqual(await ended, [0, null])
  })

test('it says where it listens, and ends with status 0 on SIGTERM', async (t) => {
  const address = await freeAddress()
  const run = serve(t, { id: '1', address, dir: temporaryDirectory(t) })
  t.is(await run.ready, `ready ${address}`)
  run.child.kill('SIGTERM')
  const { status, stderr } = await run.ended
  t.is(status, 0)
  t.is(stderr, '')
})

/** Founds a cluster, writes and ends in a process that has run `first`. */
async function liveAfter(t: ExecutionContext, first: string): Promise<{ dir: string; stderr: string }> {
  const [address, dir] = [await freeAddress(), temporaryDirectory(t)]
  const preload = `--import=data:text/javascript,${encodeURIComponent(first)}`
  const run = dqlite(t, ['serve', '--id=1', `--address=${address}`, `--dir=${dir}`], 'pipe', [preload])
  t.is(await run.ready, `ready ${address}`)
  {
    await using db = await connect({ addresses: [address], database: 'test' })
    await db.exec('CREATE TABLE t (n)')
  }
  run.child.kill('SIGTERM')
  return { dir, stderr: (await run.ended).stderr }
}

test('without TLS it does not load OpenSSL', async (t) => {
  const { stderr } = await liveAfter(t, "process.on('exit', () => console.error(process.moduleLoadList.join('\\n')))")
  const loaded = stderr.split('\n')
  t.true(loaded.includes('NativeModule net'))
  t.deepEqual(
    loaded.filter((name) => /crypto|tls/.test(name)),
    [],
  )
})

test('in a small container it lets little garbage wait', async (t) => {
  const first = `import v8 from 'node:v8'
    const { setFlagsFromString } = v8
    v8.setFlagsFromString = (flag) => (console.error(flag), setFlagsFromString(flag))
    process.constrainedMemory = () => 2 ** 29`
  t.regex((await liveAfter(t, first)).stderr, /^--heap-growing-percent=150$/m)
})

test('clusters have different ids, also where Math.random gives the same', async (t) => {
  const lives = await Promise.all([1, 2].map(() => liveAfter(t, 'Math.random = () => 0.5')))
  const marks = lives.flatMap(({ dir }) => readdirSync(dir).filter((name) => name.includes('cluster')))
  t.is(new Set(marks).size, 2, marks.join())
})

test('it ends with status 0 when its standard input closes', async (t) => {
  const run = serve(t, { id: '1', address: await freeAddress(), dir: temporaryDirectory(t) })
  t.truthy(await run.ready)
  run.child.stdin!.end()
  t.is((await run.ended).status, 0)
})

test('with /dev/null as standard input it runs until a signal comes', async (t) => {
  const address = await freeAddress()
  const run = serve(t, { id: '1', address, dir: temporaryDirectory(t) }, 'ignore')
  t.is(await run.ready, `ready ${address}`)
  // Work enough for an end of input to have been noticed.
  await using db = await connect({ addresses: [address], database: 'app' })
  await db.exec('CREATE TABLE t (x)')
  for (let i = 0; i < 50; i++) await db.exec('INSERT INTO t VALUES (?)', [i])
  t.is(run.child.exitCode, null)
  run.child.kill('SIGTERM')
  t.is((await run.ended).status, 0)
})

test('it listens on a Unix socket, leaves no file behind, and ends like any other', async (t) => {
  const dir = temporaryDirectory(t)
  const bind = path.join(dir, 'socket')
  const run = serve(t, { id: '1', address: 'node-one', dir: path.join(dir, 'data'), bind })
  t.is(await run.ready, `ready ${bind}`)
  const socket = net.connect(bind)
  await once(socket, 'connect')
  socket.destroy()
  run.child.stdin!.end()
  t.is((await run.ended).status, 0)
  t.false(existsSync(bind))
})

test('it listens on an abstract socket', async (t) => {
  const bind = `@dqlite-serve-test-${process.pid}`
  const run = serve(t, { id: '1', address: 'node-one', dir: temporaryDirectory(t), bind })
  t.is(await run.ready, `ready ${bind}`)
  run.child.kill('SIGTERM')
  t.is((await run.ended).status, 0)
})

test('a node with an id of 64 bits bootstraps', async (t) => {
  const run = serve(t, { id: '3297041220608546238', address: await freeAddress(), dir: temporaryDirectory(t) })
  t.truthy(await run.ready)
  run.child.kill('SIGTERM')
  t.is((await run.ended).status, 0)
})

const badOptions: readonly (readonly [string, Readonly<Record<string, string>>, RegExp])[] = [
  ['an id that is no number', { id: 'x' }, /--id is "x"; it must be a whole number from 1 to 18446744073709551615/],
  ['the id 0', { id: '0' }, /--id is "0"/],
  ['an id beyond 64 bits', { id: '18446744073709551616' }, /--id is "18446744073709551616"/],
  ['an empty address', { address: '' }, /--address is ""/],
  ['an address nobody can listen on', { address: 'one:two:three' }, /one:two:three/],
  ['a latency below a millisecond', { 'network-latency-ns': '999999' }, /--network-latency-ns is "999999"/],
  ['a negative failure domain', { 'failure-domain': '-1' }, /--failure-domain is "-1"/],
  ['a threshold without trailing', { 'snapshot-threshold': '8' }, /--snapshot-threshold and --snapshot-trailing/],
  ['trailing below the threshold', { 'snapshot-threshold': '8', 'snapshot-trailing': '4' }, /snapshotTrailing is 4/],
  [
    'an unknown strategy',
    { 'snapshot-threshold': '8', 'snapshot-trailing': '8', 'snapshot-strategy': 'bold' },
    /--snapshot-strategy is "bold"; it must be static or dynamic/,
  ],
  ['auto recovery that is neither', { 'auto-recovery': 'yes' }, /--auto-recovery is "yes"; it must be 0 or 1/],
  ['a limit for slow statements below what is measured', { 'slow-log': '0' }, /option --slow-log is "0"; .* from 5 to/],
  ['an unknown limit', { set: 'speed=11' }, /--set has no option speed/],
  ['a limit out of its range', { set: 'heartbeatMs=0' }, /heartbeatMs is 0; it must be a whole number of ms from 1/],
  ['an unknown flag', { fast: '1' }, /unknown option '--fast'/],
]
for (const [what, options, words] of badOptions)
  test(`${what} is refused in one line, and nothing is written`, async (t) => {
    const dir = path.join(temporaryDirectory(t), 'data')
    await refuses(t, serve(t, { id: '1', address: await freeAddress(), dir, ...options }), words)
    t.false(existsSync(dir))
  })

test('a missing flag is refused in one line', async (t) => {
  await refuses(t, dqlite(t, ['serve', '--id', '1']), /--address/)
})

test('a missing or unknown command is refused in one line', async (t) => {
  await refuses(t, dqlite(t, []), /command/)
  await refuses(t, dqlite(t, ['swerve']), /swerve/)
})

test('a busy address is refused in one line, and nothing is written', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data')
  const other = net.createServer().listen(0, '127.0.0.1')
  await once(other, 'listening')
  t.teardown(() => other.close())
  const address = `127.0.0.1:${(other.address() as net.AddressInfo).port}`
  await refuses(t, serve(t, { id: '1', address, dir }), new RegExp(`${address}: the address is in use$`, 'm'))
  t.true(!existsSync(dir) || readdirSync(dir).length === 0)
})

test('a directory that another node uses is refused in one line that names it', async (t) => {
  const dir = temporaryDirectory(t)
  const first = serve(t, { id: '1', address: await freeAddress(), dir })
  t.truthy(await first.ready)
  await refuses(t, serve(t, { id: '1', address: await freeAddress(), dir }), new RegExp(dir))
  first.child.kill('SIGTERM')
  t.is((await first.ended).status, 0)
})

test('a directory where a file is, is refused in one line that names it', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data')
  writeFileSync(dir, 'not a directory')
  await refuses(t, serve(t, { id: '1', address: await freeAddress(), dir }), new RegExp(dir))
})

test('a directory that cannot be made is refused in one line that names it', async (t) => {
  const dir = '/proc/nowhere/data'
  await refuses(t, serve(t, { id: '1', address: await freeAddress(), dir }), new RegExp(dir))
})

test('a data directory of a newer format is refused in one line that names the file', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data')
  mkdirSync(dir)
  const metadata = Buffer.alloc(32)
  for (const [i, word] of [2n, 1n, 1n, 0n].entries()) metadata.writeBigUInt64LE(word, i * 8) // format 2
  writeFileSync(path.join(dir, 'metadata1'), metadata)
  const before = readdirSync(dir)
  await refuses(t, serve(t, { id: '1', address: await freeAddress(), dir }), /metadata1/)
  t.deepEqual(
    readdirSync(dir).filter((name) => name !== 'dqlite-lock'),
    before,
  )
})

test('a node comes back on its directory with its address and its data', async (t) => {
  const dir = temporaryDirectory(t)
  const address = await freeAddress()
  for (let round = 0; round < 3; round++) {
    const run = serve(t, { id: '1', address, dir })
    t.is(await run.ready, `ready ${address}`)
    run.child.kill(round === 1 ? 'SIGKILL' : 'SIGTERM')
    t.is((await run.ended).status, round === 1 ? null : 0)
  }
})

test('help and version end with status 0', async (t) => {
  const help = await dqlite(t, ['serve', '--help']).ended
  t.is(help.status, 0)
  t.regex(help.stdout, /--network-latency-ns/)
  const version = await dqlite(t, ['--version']).ended
  t.is(version.status, 0)
  t.regex(version.stdout, /^\d+\.\d+\.\d+\n$/)
})

test('nodes whose connections a dial proxy makes form a cluster, and go on without one of them', async (t) => {
  const dir = temporaryDirectory(t)
  const ids = [1, 2, 3]
  const socketOf = (id: number) => path.join(dir, `node-${id}`)
  const proxy = path.join(dir, 'proxy')
  const program = path.join(import.meta.dirname, '..', 'support', 'dial-proxy.js')
  const child = spawn(process.execPath, [program, proxy, ...ids.map((id) => `member-${id}=${socketOf(id)}`)], {
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  t.teardown(() => child.kill('SIGKILL'))
  await once(child.stdout, 'data')
  // Their addresses are names that mean something to the proxy only.
  const runs = ids.map((id) =>
    serve(t, {
      id: String(id),
      address: `member-${id}`,
      dir: path.join(dir, `data-${id}`),
      bind: socketOf(id),
      'dial-proxy': proxy,
      'network-latency-ns': '20000000',
    }),
  )
  for (const [i, run] of runs.entries()) t.is(await run.ready, `ready ${socketOf(ids[i]!)}`)
  const dial = dialThroughProxy(proxy)
  await using db = await connect({ addresses: ids.map((id) => `member-${id}`), database: 'app', dial })
  for (const id of [2, 3]) await db.add({ id: BigInt(id), address: `member-${id}` })
  await db.exec('CREATE TABLE t (x)')
  await db.exec('INSERT INTO t VALUES (randomblob(3000000))')
  const leader = Number((await db.leader()).id)
  runs[leader - 1]!.child.kill('SIGKILL')
  await db.exec('INSERT INTO t VALUES (1)', [], { idempotent: true })
  t.true((await db.query<{ n: number }>('SELECT count(*) AS n FROM t'))[0]!.n >= 2)
  for (const [i, run] of runs.entries()) {
    if (i === leader - 1) continue
    run.child.stdin!.end()
    t.is((await run.ended).status, 0)
  }
})

test('a dial proxy that cannot be one is refused in one line', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data')
  const options = { id: '1', address: await freeAddress(), dir, 'dial-proxy': '127.0.0.1:9' }
  await refuses(t, serve(t, options), /dial proxy "127\.0\.0\.1:9" must be/)
  t.false(existsSync(dir))
})

test('a start that takes long says why, and can be ended', async (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'vote-silence'), '3600000 ms\n')
  const { child, ended } = serve(t, { id: '1', address: await freeAddress(), dir })
  await once(child.stderr!, 'data')
  child.kill('SIGTERM')
  t.like(await ended, { status: 0, stdout: '' })
  t.regex((await ended).stderr, /takes part in 3600000 ms/)
})
