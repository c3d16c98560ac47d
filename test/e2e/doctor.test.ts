/** `dqlite doctor` as operators meet it: processes, statuses, one line per refusal. */
import test from 'ava'
import { execFile, spawnSync } from 'node:child_process'
import {
  chmodSync,
  chownSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { readIdentity, readMembers, writeIdentity } from '../../lib/app/identity.js'
import { cliPath, freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { surveyCluster } from '../../lib/cli/survey.js'
import { closedSegmentName } from '../../lib/codec/data-directory.js'
import { connect, recover } from '../../lib/index.js'
import { openDataDirectory } from '../../lib/storage/open.js'
import { openApp, openApps, until } from '../app/support.js'
import { dqlite, dqliteIn, type CommandRun } from '../support/command.js'
import { blocksOf, withCommand } from '../support/document-program.js'
import { entriesBetween } from '../support/entries.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { projectRoot } from '../support/readme-tables.js'
import { temporaryDirectory } from '../support/temporary.js'
import { unless } from '../support/unless.js'

fewAtOnce()

const doctor = (...args: string[]): Promise<CommandRun> => dqlite('doctor', ...args)

test('a wrong directory, address or option is refused in one line, with status 1', async (t) => {
  const dir = temporaryDirectory(t)
  writeFileSync(path.join(dir, 'letter.txt'), 'x')
  const [port] = await freePorts(1)
  for (const [args, words] of [
    [[], /takes a data directory, or -s/],
    [['/nowhere/at/all'], /nowhere/],
    [[''], /must not be empty/],
    [[path.join(dir, 'letter.txt')], /letter\.txt/],
    [[dir], /not a data directory/],
    [[dir, '--id', 'x'], /--id is "x"/],
    [[dir, '--cluster', 'a:1'], /takes a data directory, or -s/],
    [['--cluster', 'nonsense'], /nonsense/],
    [['--cluster', `127.0.0.1:${port}`], /no member answers: 127\.0\.0\.1/],
    [['--cluster', '127.0.0.1:1', '--repair'], /--repair and --id/],
    [['-s', '127.0.0.1:1', '--seconds', 'x'], /--seconds/],
    [['-s', '127.0.0.1:1', '--timeout', 'x'], /--timeout/],
    [['-s', `file://${path.join(dir, 'letter.txt')}`], /letter\.txt is no list of members/],
  ] as const) {
    const { status, stdout, stderr } = await doctor(...args)
    t.is(status, 1, `${args.join(' ')}: ${stderr}`)
    t.is(stdout, '')
    t.regex(stderr, words)
    t.is(stderr.trimEnd().split('\n').length, 1, stderr)
  }
  t.deepEqual(readdirSync(dir), ['letter.txt'])
})

test('a cluster is well, loses a member, loses its majority; then a directory is damaged and made ready', async (t) => {
  const dir = temporaryDirectory(t)
  const ports = await freePorts(3)
  const nodes: NodeProcess[] = []
  for (const id of [1, 2, 3]) {
    const node = await NodeProcess.start({
      id: BigInt(id),
      address: `127.0.0.1:${ports[id - 1]}`,
      dir: path.join(dir, String(id)),
      // The verdicts below need the first to stay in office, also on a busy machine.
      flags: ['--network-latency-ns', '200000000'],
    })
    t.teardown(() => node.kill('SIGKILL'))
    nodes.push(node)
  }
  const addresses = nodes.map((node) => node.options.address)
  {
    await using db = await connect({ addresses: [addresses[0]!], database: 'app' })
    for (const id of [2, 3]) await db.add({ id: BigInt(id), address: addresses[id - 1]! })
    await db.exec('CREATE TABLE t (x)')
  }
  const ask = ['-s', addresses[0]!, '--seconds', '0']
  const well = await doctor('--cluster', addresses[0]!)
  t.is(well.status, 0, well.stdout)
  t.regex(well.stdout, /\nhealthy: .*Nothing to do/)
  for (const address of addresses) t.true(well.stdout.includes(address))
  const env = { DQLITE_ADDRESSES: addresses[0]! }
  t.regex((await dqliteIn(env, 'doctor')).stdout, /\nhealthy: /, 'without a directory it asks that cluster')
  const running = await dqliteIn(env, 'doctor', path.join(dir, '1'))
  t.is(running.status, 0, running.stdout)
  t.regex(running.stdout, /in use by a node[^]*A node runs here/)
  t.regex((await doctor(path.join(dir, '1'), '--repair')).stderr, /another process, or another node of this one, uses/)

  await nodes[2]!.kill('SIGKILL')
  const degraded = await doctor(...ask)
  t.is(degraded.status, 2)
  t.regex(degraded.stdout, /\ndegraded: .*2 of 3 voters answer, missing: 3 /)
  await nodes[1]!.kill('SIGKILL')
  // The leader still believes in itself for an election timeout.
  const survey = { addresses: [addresses[0]!], answerTimeoutMs: 10_000, electionMs: 0 }
  while ((await surveyCluster(survey)).diagnosis.verdict === 'degraded') await sleep(250)
  const lost = await doctor(...ask, '--json')
  t.is(lost.status, 2)
  t.like(JSON.parse(lost.stdout), { verdict: 'noMajority', voters: 3, votersAnswering: 1, majority: 2 })

  await nodes[0]!.stop()
  const data = path.join(dir, '1')
  t.is((await doctor(data)).status, 0)
  const segment = readdirSync(data).find((name) => /^\d{16}-\d{16}$/.test(name))!
  const bytes = readFileSync(path.join(data, segment))
  bytes[bytes.byteLength >> 1]! ^= 1
  writeFileSync(path.join(data, segment), bytes)
  const damaged = await doctor(data)
  t.is(damaged.status, 2)
  t.regex(damaged.stdout, new RegExp(`${segment} .*damaged`))
  t.regex(damaged.stdout, /\nrefetch: [^]*--repair would/)
  t.true(existsSync(path.join(data, segment)), 'only looked at')
  const repaired = await doctor(data, '--repair', '--id', '1', '--json')
  t.is(repaired.status, 0, repaired.stderr)
  t.like(JSON.parse(repaired.stdout), { verdict: 'catchingUp' })
  t.true(readdirSync(data).some((name) => name.startsWith('corrupt-') && name.endsWith(segment)))
  t.regex(repaired.stdout, /keep it until this member has caught up/)
  const { stderr } = await dqlite(
    'recover',
    '--dir',
    data,
    '--cluster',
    '[{"id":"1","address":"h:1","role":0}]',
    '--force',
  )
  t.regex(stderr, /holds no entries.*corrupt-… .*only copy/)

  // The guide's way back to it.
  const guide = readFileSync(path.join(projectRoot, 'docs/operations.md'), 'utf8')
  const rescue = blocksOf(guide, 'sh').find((block) => block.includes(' rescued'))!
  const aside = readdirSync(data)
    .find((name) => name.endsWith(segment))!
    .replace(segment, '')
  const script = rescue.replace(/dir=\S+ aside=\S+/, `dir=1 aside=${aside}`)
  const rescuing = promisify(execFile)('bash', ['-ec', script], { cwd: dir, env: withCommand(dir) })
  await t.throwsAsync(rescuing, { message: new RegExp(`dqlite: ${segment} is damaged`) })
  t.deepEqual(readFileSync(path.join(dir, 'rescued', segment)), bytes)
  t.regex(readdirSync(path.join(dir, 'rescued')).join(), /dqlite-cluster-/)
})

test('a recovery that leaves out the application whose directory it is says its id', async (t) => {
  const { apps, root } = await openApps(t, 1)
  const { id, address } = apps[0]!
  await apps[0]!.close()
  const recoverAs = (as: bigint) =>
    dqlite(
      'recover',
      '--dir',
      path.join(root, '1'),
      '--sole-survivor',
      '--cluster',
      JSON.stringify([{ id: String(as), address, role: 0 }]),
    )
  t.like(await recoverAs(id), { status: 0, stderr: '' })
  t.regex((await recoverAs(2n)).stderr, new RegExp(`warning: .* member ${id}, which is not in the list`))
})

test('an application of one member that has lost its log is told that nobody else has it', async (t) => {
  const { apps, root } = await openApps(t, 1)
  await apps[0]!.db('app').exec('CREATE TABLE t (x)')
  const dir = path.join(root, '1')
  await apps[0]!.close()
  t.is((await doctor(dir)).status, 0)
  for (const name of readdirSync(dir)) if (/^(?:open|snapshot|\d{16})-/.test(name)) rmSync(path.join(dir, name))
  const gone = await doctor(dir)
  t.is(gone.status, 2, gone.stdout)
  t.regex(
    gone.stdout,
    /\nonlyCopy: The log is empty, though this member took part in term \d+ and voted: .*restore a backup/,
  )
})

for (const [what, left] of [
  ['its yaml files', []],
  ['these and a snapshot without its .meta', ['snapshot-1-20-17']],
] as const)
  test(`an only member of which ${what} are left is neither called new nor told to join others`, async (t) => {
    const { apps, root } = await openApps(t, 1)
    const dir = path.join(root, '1')
    await apps[0]!.close()
    for (const name of readdirSync(dir)) if (!name.endsWith('.yaml')) rmSync(path.join(dir, name))
    for (const name of left) writeFileSync(path.join(dir, name), 'x')
    const { status, stdout } = await doctor(dir, '--repair')
    t.is(status, 2, stdout)
    t.regex(stdout, /\nonlyCopy: .*estore a backup/)
    t.notRegex(stdout, /not of dqlite|no cluster yet/)
    t.deepEqual(readdirSync(dir).sort(), ['cluster.yaml', 'info.yaml', ...left])
  })

test('a file whose name begins like a temporary one does not make a data directory', async (t) => {
  const dir = temporaryDirectory(t)
  for (const name of ['letter.txt', 'tmp-notes.txt']) writeFileSync(path.join(dir, name), 'x')
  t.regex((await doctor(dir)).stderr, /not a data directory/)
})

test('a directory whose name begins like a temporary file is left alone, and stands in nobody’s way', async (t) => {
  const { apps } = await openApps(t, 1)
  const { dir, id, address } = apps[0]!
  await apps[0]!.close()
  mkdirSync(path.join(dir, 'tmp-mine'))
  writeFileSync(path.join(dir, 'tmp-1'), '')
  t.regex((await doctor(dir, '--repair')).stdout, /\nhealthy: /)
  const cluster = JSON.stringify([{ id: String(id), address, role: 0 }])
  t.is((await dqlite('recover', '--dir', dir, '--cluster', cluster)).stderr, '')
  await (await openApp(t, { dir })).ready()
  t.true(existsSync(path.join(dir, 'tmp-mine')))
})

for (const file of ['info.yaml', 'cluster.yaml'])
  test(`a directory where a broken ${file} keeps an application from starting is not healthy`, async (t) => {
    const { apps } = await openApps(t, 1)
    const { dir } = apps[0]!
    await apps[0]!.close()
    writeFileSync(path.join(dir, file), 'ID: [')
    await t.throwsAsync(openApp(t, { dir }), { code: 'DATA_CORRUPT' })
    const { status, stdout } = await doctor(dir)
    t.is(status, 2, stdout)
    t.regex(stdout, new RegExp(`! . ${file} .*is not YAML[^]*\\nappFiles: .*${file} is damaged`))
  })

test('a repair that a broken info.yaml prevents is not offered', async (t) => {
  const dir = temporaryDirectory(t)
  const opened = await openDataDirectory({ dir, autoRecovery: true, logCacheBytesMax: 0 })
  await opened.metadata.save({ term: 1, votedFor: 2n })
  await opened.close()
  writeFileSync(path.join(dir, 'info.yaml'), 'ID: [')
  t.regex((await doctor(dir)).stdout, /\nrejoin: .* For --repair, info.yaml must be whole\..*\n$/)
})

test('a wrong ID in info.yaml is named, and with damage besides the only log is not set aside to be fetched', async (t) => {
  const { apps } = await openApps(t, 1)
  const { dir, id } = apps[0]!
  await apps[0]!.db('x').exec('CREATE TABLE t (a)')
  await apps[0]!.close()
  const file = path.join(dir, 'info.yaml')
  const info = readFileSync(file, 'utf8')
  writeFileSync(file, info.replace(String(id), '77'))
  await t.throwsAsync(openApp(t, { dir }), { message: /the ID in info.yaml is 77, but/ })
  t.regex((await doctor(dir)).stdout, new RegExp(`\\nappFiles: .* as member ${id}\\. Correct`))

  const names = readdirSync(dir)
  const segment = path.join(
    dir,
    names.findLast((name) => name.startsWith('0'))!,
  )
  writeFileSync(segment, readFileSync(segment).fill(7, 2000, 2008))
  await t.throwsAsync(openApp(t, { dir }), { code: 'DATA_CORRUPT' })
  await doctor(dir, '--repair')
  t.deepEqual(readdirSync(dir), names)
  writeFileSync(file, info)
  await t.throwsAsync(openApp(t, { dir }), { message: /nobody else has its entries/ })
})

test('a broken cluster.yaml does not hide whose directory it is: a stand-by has not the only copy', async (t) => {
  const dir = temporaryDirectory(t)
  const members = [
    { id: 1n, address: 'a:1', role: 'voter' },
    { id: 2n, address: 'a:2', role: 'standby' },
  ] as const
  const opened = await openDataDirectory({ dir, autoRecovery: true, logCacheBytesMax: 0 })
  await opened.metadata.save({ term: 1, votedFor: undefined })
  await opened.log.append(entriesBetween(1, 3, 400, 1))
  await opened.close()
  await recover(dir, members)
  const segment = path.join(dir, closedSegmentName(1, 3))
  writeFileSync(segment, readFileSync(segment).fill(0xff, 200, 208))
  await writeIdentity(dir, members[1])
  writeFileSync(path.join(dir, 'cluster.yaml'), 'ID: [')
  t.like(JSON.parse((await doctor(dir, '--json')).stdout), { verdict: 'refetch' })
})

test('where a member of an application must not come back, the next one there is another member', async (t) => {
  const { apps, root } = await openApps(t, 3)
  const known = await readIdentity(path.join(root, '3'))
  await apps[2]!.close()
  rmSync(path.join(root, '3', 'metadata1'))
  const repaired = await doctor(path.join(root, '3'), '--repair', '--json')
  t.is(repaired.status, 0, repaired.stderr)
  t.like(JSON.parse(repaired.stdout), { verdict: 'empty' })
  await apps[0]!.cluster.remove(known!.id)
  const app = await openApp(t, { dir: path.join(root, '3') })
  await app.ready()
  t.is(app.address, known!.address)
  t.not(app.id, known!.id)
})

for (const [who, at, what, message] of [
  ['founder', 0, 'founds no second cluster', /second cluster.*remove member/],
  ['voter', 2, 'does not vote again', /as a voter.*remove member/],
] as const)
  test(`a ${who} of which only the yaml files are left ${what}, and joins as another member`, async (t) => {
    const { apps, root } = await openApps(t, 3)
    const dir = path.join(root, String(at + 1))
    await until(
      async () => (await readMembers(dir)).filter(({ role }) => role === 'voter').length === 3,
      'three voters',
    )
    await apps[at]!.close()
    for (const name of readdirSync(dir)) if (!name.endsWith('.yaml')) rmSync(path.join(dir, name))
    const gone = await doctor(dir)
    await t.throwsAsync(openApp(t, { dir }), { code: 'DATA_CORRUPT', message })
    t.is(gone.status, 2, gone.stderr)
    t.regex(gone.stdout, /\nrejoin: /)
    t.notRegex(gone.stdout, /no cluster yet/)
    t.is((await doctor(dir, '--repair')).status, 0)
    await apps[1]!.cluster.remove(apps[at]!.id)
    const app = await openApp(t, { dir })
    await app.ready()
    t.is((await app.cluster.members()).length, 3)
  })

test('the root of a fresh volume is an empty directory', async (t) => {
  const dir = temporaryDirectory(t)
  mkdirSync(path.join(dir, 'lost+found'))
  const { status, stdout } = await doctor(dir)
  t.is(status, 0)
  t.regex(stdout, /^empty: /m)
})

const asRoot = unless(process.getuid?.() === 0 ? undefined : 'only root can give files away')
asRoot('root is told of the files that its recovery leaves among those of a user', async (t) => {
  const dir = temporaryDirectory(t)
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  await (await NodeProcess.start({ id: 1n, address, dir })).kill('SIGTERM')
  for (const name of readdirSync(dir)) chownSync(path.join(dir, name), 65534, 65534)
  t.is((await doctor(dir)).stderr, '')
  const cluster = JSON.stringify([{ id: 1, address, role: 0 }])
  for (const { stderr } of [await dqlite('recover', '--dir', dir, '--cluster', cluster), await doctor(dir)])
    t.regex(stderr, /belongs to root, .*\(chown -R 65534\)/)
  for (const name of readdirSync(dir)) chownSync(path.join(dir, name), 65534, 65534)
  writeFileSync(path.join(dir, 'join'), '')
  t.regex((await doctor(dir)).stderr, /join in .* belongs to root/)
})

test('a directory that its owner may not write, or whose lock it may not, needs attention', async (t) => {
  const dir = temporaryDirectory(t)
  const opened = await openDataDirectory({ dir, autoRecovery: true, logCacheBytesMax: 0, segmentBytes: 16_384 })
  await opened.close()
  const paths = [dir, path.join(dir, 'dqlite-lock')]
  // Root writes whatever the mode.
  if (process.getuid?.() === 0) for (const each of paths) chownSync(each, 65534, 65534)
  for (const each of paths) {
    chmodSync(each, 0o500)
    const { status, stdout } = await doctor(dir)
    chmodSync(each, 0o700)
    t.is(status, 2)
    t.true(stdout.includes(`\nreadOnly: A start may have to write ${each}, and its owner may not`), stdout)
  }
})

test('of the files of a killed member only those need be writable that a start writes', async (t) => {
  const [running, dir] = [temporaryDirectory(t), temporaryDirectory(t)]
  const opened = await openDataDirectory({
    dir: running,
    autoRecovery: true,
    logCacheBytesMax: 0,
    segmentBytes: 16_384,
  })
  for (const term of [1, 2]) await opened.metadata.save({ term, votedFor: undefined })
  await opened.log.append(entriesBetween(1, 3))
  for (const name of ['metadata1', 'metadata2', 'open-1']) copyFileSync(path.join(running, name), path.join(dir, name))
  await opened.close()
  writeFileSync(path.join(dir, 'open-2'), Buffer.alloc(16_384))
  const verdicts: Record<string, string> = {}
  for (const name of readdirSync(dir)) {
    const file = path.join(dir, name)
    if (process.getuid?.() === 0) chownSync(file, 65534, 65534)
    chmodSync(file, 0o400)
    verdicts[name] = (JSON.parse((await doctor(dir, '--json')).stdout) as { verdict: string }).verdict
    chmodSync(file, 0o600)
  }
  t.deepEqual(verdicts, {
    metadata1: 'startRepairs',
    metadata2: 'readOnly',
    'open-1': 'readOnly',
    'open-2': 'startRepairs',
  })
})

/** For `unshare`: the command that follows sees `dir` as read-only. */
const readOnly = (dir: string) => ['-rm', 'sh', '-c', 'mount --bind -o ro "$0" "$0" && exec "$@"', dir]
const mayMount = spawnSync('unshare', [...readOnly(tmpdir()), 'true']).status === 0

unless(mayMount ? undefined : 'nothing can be mounted here')('a read-only mount is not healthy', async (t) => {
  const dir = temporaryDirectory(t)
  await (await NodeProcess.start({ id: 1n, address: `127.0.0.1:${(await freePorts(1))[0]}`, dir })).kill('SIGTERM')
  const { code, stdout } = await t.throwsAsync<Error & { code: number; stdout: string }>(
    promisify(execFile)('unshare', [...readOnly(dir), process.execPath, cliPath, 'doctor', dir]),
  )
  t.is(code, 2)
  t.regex(stdout, /^readOnly: No node starts here, .* By its files alone it is healthy/m)
})

for (const code of ['EROFS', 'EIO'])
  test(`nor is a file system whose syncs fail with ${code}, though it is mounted for writes`, async (t) => {
    const dir = temporaryDirectory(t)
    const asExt4 = `data:text/javascript,
    import fs from 'node:fs'; import { syncBuiltinESMExports } from 'node:module';
    fs.fsync = (_, done) => done(Object.assign(new Error(), { code: '${code}' })); syncBuiltinESMExports()`
    const { stdout } = await t.throwsAsync<Error & { stdout: string }>(
      promisify(execFile)(process.execPath, ['--import', asExt4, cliPath, 'doctor', dir]),
    )
    t.regex(stdout, /^readOnly: /m)
  })
