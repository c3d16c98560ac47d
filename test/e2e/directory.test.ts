/** `dqlite inspect`, `last-entry` and `recover` as operators meet them: processes, statuses, one line per refusal. */
import test, { type ExecutionContext } from 'ava'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, readdirSync, symlinkSync } from 'node:fs'
import path from 'node:path'
import { cliPath, freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/index.js'
import { temporaryDirectory } from '../support/temporary.js'

async function dqlite(...args: string[]): Promise<{ status: number | null; stdout: string; stderr: string }> {
  const child = spawn(process.execPath, [cliPath, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  const [status] = (await once(child, 'close')) as [number | null]
  return { status, stdout, stderr }
}

async function refuses(t: ExecutionContext, args: string[], words: RegExp): Promise<void> {
  const { status, stdout, stderr } = await dqlite(...args)
  t.is(status, 1, args.join(' '))
  t.is(stdout, '')
  t.regex(stderr, words)
  t.is(stderr.trimEnd().split('\n').length, 1, stderr)
}

/** No stall of a busy machine is taken for a dead leader: the term stays 1. */
const patient = ['--network-latency-ns', '500000000']
/** Elections within a second. */
const quick = ['--network-latency-ns', '20000000']

test('a cluster that lost two of three voters goes on from one directory, and from copies of it', async (t) => {
  const dir = temporaryDirectory(t)
  const ports = await freePorts(4)
  const nodes: NodeProcess[] = []
  const startNode = async (
    n: number,
    flags: string[],
    at = path.join(dir, String(n)),
    id = BigInt(n),
  ): Promise<NodeProcess> => {
    const address = `127.0.0.1:${ports[n - 1]}`
    const node = await NodeProcess.start({ id, address, dir: at, flags })
    t.teardown(() => node.kill('SIGKILL'))
    return node
  }
  for (const id of [1, 2, 3]) nodes.push(await startNode(id, patient))
  const addresses = nodes.map((node) => node.options.address)
  {
    await using db = await connect({ addresses: [addresses[0]!], database: 'app' })
    for (const id of [2, 3]) await db.add({ id: BigInt(id), address: addresses[id - 1]! })
    await db.exec('CREATE TABLE t (x)')
    for (let i = 0; i < 10; i++) await db.exec('INSERT INTO t VALUES (?)', [i])
  }
  const foreign = path.join(dir, 'foreign')
  await (await startNode(4, quick, foreign, 1n)).stop()
  const data = path.join(dir, '1')
  const cluster = (ids: readonly number[]) =>
    JSON.stringify(ids.map((id, i) => ({ id: i === 0 ? String(id) : id, address: addresses[id - 1], role: 0 })))
  for (const node of nodes.slice(1)) await node.kill('SIGKILL')

  // The survivor still runs.
  await refuses(
    t,
    ['recover', '--dir', data, '--cluster', cluster([1])],
    new RegExp(`another process, or another node of this one, uses ${data}`),
  )
  await refuses(t, ['last-entry', '--dir', data], /another process, or another node of this one, uses/)
  const running = await dqlite('inspect', '--dir', data)
  t.is(running.status, 0)
  t.regex(running.stdout, /in use by a node/)
  await nodes[0]!.kill('SIGKILL')

  const before = await dqlite('last-entry', '--dir', data)
  t.regex(before.stdout, /^\d+ \d+\n$/)
  const last = Number(before.stdout.split(' ')[0])
  const names = readdirSync(data)
  for (const [json, words] of [
    ['', /--cluster/],
    ['[{"id":1,"address":"a:1","role":1}]', /there is no voter/],
  ] as const)
    await refuses(t, ['recover', '--dir', data, '--cluster', json], words)
  t.deepEqual(readdirSync(data), names, 'nothing was written')

  // Not without a look at the others; and not where another one has more.
  await refuses(t, ['recover', '--dir', data, '--cluster', cluster([1, 2])], /was not compared with the other members/)
  const better = ['--other', `n2=${last + 1} 1000`]
  await refuses(t, ['recover', '--dir', data, '--cluster', cluster([1, 2]), ...better], /n2 is the better choice/)
  // Nor where one directory is given twice, or not all are given and nobody says that the rest is lost.
  const recover = ['recover', '--dir', data, '--cluster', cluster([1, 2])]
  const second = path.join(dir, '2')
  const link = path.join(dir, 'link')
  symlinkSync(second, link)
  await refuses(t, [...recover, '--other', data], /is the same directory as/)
  await refuses(t, [...recover, '--other', 'b=1 1', '--other', 'b=1 1'], /--other b is given twice/)
  await refuses(
    t,
    [...recover, '--other', foreign],
    /foreign is not of the same cluster as .*its entry 1 of term 1 is another one/,
  )
  await refuses(t, [...recover, '--other', second, '--other', link], /link is the same directory as .*\/2:/)
  await refuses(t, [...recover, '--other', second], /compared with 1 of 2 other members .* say --all-survivors/)
  await refuses(t, [...recover, '--all-survivors'], /--all-survivors needs --other/)
  const others = ['--other', second, '--other', '1 1']
  const recovered = await dqlite('recover', '--dir', data, '--cluster', cluster([1, 2]), ...others)
  t.is(recovered.status, 0, recovered.stderr)
  t.is(recovered.stdout, `${last + 1} 1\n`)
  t.is((await dqlite('last-entry', '--dir', data)).stdout, `${last + 1} 1\n`)
  const inspection = JSON.parse((await dqlite('inspect', '--dir', data, '--json')).stdout) as {
    configuration: unknown
    databases: { name: string; tables: Record<string, number> }[]
    irregularities: string[]
  }
  t.deepEqual(inspection.configuration, {
    index: last + 1,
    servers: [1, 2].map((id) => ({ id: String(id), address: addresses[id - 1], role: 'voter' })),
  })
  t.like(inspection.databases[0], { name: 'app', tables: { t: 10 } })
  t.deepEqual(inspection.irregularities, [])

  // The second member starts with a copy.
  const copy = path.join(dir, 'copy')
  cpSync(data, copy, { recursive: true })
  await startNode(1, quick)
  await startNode(2, quick, copy)
  await using db = await connect({ addresses: addresses.slice(0, 2), database: 'app' })
  t.is((await db.query('SELECT x FROM t')).length, 10)
  await db.exec('INSERT INTO t VALUES (10)')
  t.deepEqual(
    (await db.members()).map(({ id, role }) => [id, role]),
    [
      [1n, 'voter'],
      [2n, 'voter'],
    ],
  )
})

test('a directory that is not there, or holds nothing, is refused and not made', async (t) => {
  const empty = temporaryDirectory(t)
  const missing = path.join(empty, 'missing')
  const cluster = '[{"id":1,"address":"a:1","role":0}]'
  await refuses(t, ['last-entry', '--dir', missing], /missing/)
  await refuses(t, ['inspect', '--dir', missing], /missing/)
  const foreign = path.dirname(cliPath)
  await refuses(t, ['last-entry', '--dir', foreign], /not a data directory/)
  await refuses(t, ['inspect', '--dir', foreign], /not a data directory/)
  await refuses(t, ['recover', '--dir', missing, '--cluster', cluster], /missing/)
  t.false(existsSync(missing))
  await refuses(t, ['recover', '--dir', empty, '--cluster', cluster], /holds no entries/)
  await refuses(t, ['last-entry', '--dir', empty], /is empty/)
  t.regex((await dqlite('inspect', '--dir', empty)).stdout, /nothing irregular/)
  t.deepEqual(readdirSync(empty), [])
})

test('what only looks takes its directory as an argument or as --dir, and recover only by name', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  await (await NodeProcess.start({ id: 1n, address: `127.0.0.1:${port}`, dir })).stop()
  for (const command of [['inspect', '--json'], ['last-entry'], ['doctor']]) {
    const [plain, named] = [await dqlite(...command, dir), await dqlite(...command, '--dir', dir)]
    t.like(plain, { status: 0, stderr: '' })
    t.like(named, { status: 0, stderr: '', stdout: plain.stdout })
    await refuses(t, [...command, dir, '--dir', dir], /given twice/)
    await refuses(t, command, /data directory/)
  }
  await refuses(t, ['recover', '--cluster', '[]', '--other', dir, dir], /too many arguments|required option '--dir/)
})

test('recover compares with nothing but data directories, and warns of an address that cannot be dialled', async (t) => {
  const dir = temporaryDirectory(t)
  const [port] = await freePorts(1)
  await (await NodeProcess.start({ id: 1n, address: `127.0.0.1:${port}`, dir })).stop()
  const cluster = '[{"id":1,"address":"127.0.0.1:90001","role":0}]'
  const beside = ['recover', '--dir', dir, '--cluster', cluster, '--other']
  await refuses(t, [...beside, path.dirname(cliPath)], /not a data directory/)
  await refuses(t, [...beside, temporaryDirectory(t)], /is empty/)
  await refuses(t, [...beside, '/nowhere/at/all'], /nowhere.*ENOENT/)
  const { status, stderr } = await dqlite('recover', '--dir', dir, '--cluster', cluster)
  t.is(status, 0)
  t.regex(stderr, /^.*warning: address "127.0.0.1:90001" cannot be used: there is no port 90001; .*\n$/)
})
