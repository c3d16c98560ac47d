/** `dqlite demo` and `dqlite benchmark` as clusters of processes: members come and go, answers stay. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { cliPath, NodeProcess } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/index.js'
import { findCapabilities } from '../../lib/torture/campaign.js'
import { SmallDisk } from '../../lib/torture/surroundings.js'
import { freeAddresses, openApps, until } from '../app/support.js'
import { dqlite } from '../support/command.js'
import { temporaryDirectory } from '../support/temporary.js'
import { unless } from '../support/unless.js'

const probed = mkdtempSync(path.join(tmpdir(), 'dqlite-demo-'))
const { missing } = await findCapabilities(probed, ['full-disk']).finally(() => rmSync(probed, { recursive: true }))

/** Resolves once it has said that it is ready. */
async function start(t: ExecutionContext, tool: string, dir: string, ...flags: string[]): Promise<NodeProcess> {
  const command = [process.execPath, cliPath, tool, '-D', dir, ...flags] as const
  const child = await NodeProcess.start({ id: 0n, address: '', dir, command: [...command] })
  t.teardown(() => child.kill('SIGKILL'))
  return child
}

const ask = async (api: string, key: string, init?: RequestInit): Promise<[number, string]> => {
  const response = await fetch(`http://${api}/${key}`, init)
  return [response.status, await response.text()]
}

async function refused(t: ExecutionContext, words: RegExp, ...args: string[]): Promise<void> {
  const { status, stdout, stderr } = await dqlite(...args)
  t.is(status, 1, stderr)
  t.is(stdout, '')
  t.regex(stderr, words)
  t.is(stderr.trimEnd().split('\n').length, 1, stderr)
}

test('three demos: what one was told the others answer, also after the leader was asked to end', async (t) => {
  t.timeout(180_000)
  const dir = temporaryDirectory(t)
  const apis = await freeAddresses(3)
  const members = await freeAddresses(3)
  const demos: NodeProcess[] = []
  for (const [i, api] of apis.entries())
    demos.push(await start(t, 'demo', dir, '-a', api, '-d', members[i]!, ...(i > 0 ? ['-j', members[0]!] : [])))
  t.deepEqual(await ask(apis[2]!, 'k', { method: 'PUT', body: 'v' }), [200, 'done'])
  t.deepEqual(await ask(apis[1]!, 'k'), [200, 'v'])
  const [status, text] = await ask(apis[1]!, 'k', { method: 'PUT', body: 'x'.repeat(17 * 1024 * 1024) })
  t.deepEqual([status, text], [413, 'a value has at most 16777216 bytes\n'])
  const socket = net.connect(Number(apis[0]!.split(':')[1]), apis[0]!.split(':')[0])
  const request = (method: string, rest: string): string => `${method} /line HTTP/1.1\r\nHost: a\r\n${rest}`
  socket.write(request('PUT', 'Content-Length: 5\r\n\r\nfirst') + request('GET', 'Connection: close\r\n\r\n'))
  t.regex((await socket.toArray()).join(''), /doneHTTP\/1\.1 429 /, 'no request overtakes the one before it')

  interface Member {
    readonly address: string
    readonly role: string
    readonly leads: boolean
  }
  const cluster = async (): Promise<Member[]> =>
    JSON.parse((await dqlite('cluster', 'status', '--json', '-s', members.join())).stdout) as Member[]
  await until(async () => (await cluster()).every(({ role }) => role === 'voter'), 'three voters')
  const leader = members.indexOf((await cluster()).find(({ leads }) => leads)!.address)
  t.is(await demos[leader]!.kill('SIGTERM'), 'status 0', demos[leader]!.lastWords)
  const left = apis.filter((_, i) => i !== leader)
  t.deepEqual(await ask(left[0]!, 'k', { method: 'PUT', body: 'w' }), [200, 'done'])
  t.deepEqual(await ask(left[1]!, 'k'), [200, 'w'])

  const [fresh] = await freeAddresses(1)
  await refused(t, /somebody else listens at/, 'demo', '-D', dir, '-a', left[0]!, '-d', fresh!)
})

unless(missing.get('full-disk'))('a demo starts on a full disk, and answers what it has', async (t) => {
  const disk = await SmallDisk.mount(temporaryDirectory(t))
  t.teardown(() => disk.unmount())
  const [api, own] = (await freeAddresses(2)) as [string, string]
  const demo = () => start(t, 'demo', disk.dir, '-a', api, '-d', own)
  const first = await demo()
  await ask(api, 'k', { method: 'PUT', body: 'v' })
  await first.stop()
  await disk.fill()
  await demo()
  t.deepEqual(await ask(api, 'k'), [200, 'v'])
  t.regex((await ask(api, 'k', { method: 'PUT', body: 'w' })).join(), /^500,.*full/)
})

test('a demo that is told BUSY, as a leader of C dqlite does at once, tries again', async (t) => {
  const { apps, addresses } = await openApps(t, 1, { limits: { busyTimeoutMs: 200 } })
  const db = apps[0]!.db('demo')
  const [api, own] = (await freeAddresses(2)) as [string, string]
  const starting = start(t, 'demo', temporaryDirectory(t), '-a', api, '-d', own, '-j', addresses[0]!)
  await db.transaction(async (tx) => {
    await tx.exec('CREATE TABLE other (v)')
    await until(() => apps[0]!.node.metrics().writersQueued > 0, 'the demo waits')
    // In line behind the demo, so refused after it.
    await using late = await connect({ addresses, database: 'demo' })
    await t.throwsAsync(late.exec('CREATE TABLE late (v)'), { code: 'BUSY' })
  })
  await starting
  t.deepEqual(await ask(api, 'k', { method: 'PUT', body: 'v' }), [200, 'done'])
})

test('a demo that finds nobody to join says which flag founds a cluster', async (t) => {
  const [api, own, nobody] = (await freeAddresses(3)) as [string, string, string]
  const child = spawn(process.execPath, [
    cliPath,
    'demo',
    '-D',
    temporaryDirectory(t),
    '-a',
    api,
    '-d',
    own,
    '-j',
    nobody,
  ])
  t.teardown(() => child.kill('SIGKILL'))
  let said = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (said += text))
  await until(() => said.includes('started without'), 'it warns')
  t.regex(said, /started without --join/)
  const gone = once(child, 'close')
  child.kill('SIGTERM')
  await gone
})

test('a benchmark waits for its members, and writes what it has when it is interrupted', async (t) => {
  t.timeout(180_000)
  const dir = temporaryDirectory(t)
  const [first, second, nobody] = (await freeAddresses(3)) as [string, string, string]
  const benchmark = (...flags: string[]): { child: ChildProcess; output: () => string } => {
    const child = spawn(process.execPath, [cliPath, 'benchmark', '-D', dir, ...flags], { stdio: ['ignore', 'pipe', 2] })
    t.teardown(() => child.kill('SIGKILL'))
    let output = ''
    child.stdout!.setEncoding('utf8').on('data', (text: string) => (output += text))
    return { child, output: () => output }
  }
  const member = benchmark('-d', first)
  await until(() => member.output().includes('ready'), 'the member is ready')
  const driver = ['-d', second, '-j', first, '--driver', '-c']
  await refused(
    t,
    new RegExp(`${nobody} did not join within 5 s`),
    ...['benchmark', '-D', dir, ...driver, `${first},${nobody}`, '--cluster-timeout', '5'],
  )
  const running = benchmark(...driver, `${first},${second}`)
  await using db = await connect({ addresses: [first], database: 'benchmark' })
  const rows = (): Promise<boolean> =>
    db.query<[number]>('SELECT count(*) FROM model', [], { rowMode: 'array' }).then(
      ([row]) => row![0] > 5,
      () => false, // no table yet
    )
  await until(rows, 'the driver writes')
  const ended = once(running.child, 'close')
  running.child.kill('SIGINT')
  t.deepEqual((await ended).slice(0, 2), [0, null])
  t.regex(running.output(), /^exec: \d+ done, \d+ failed/)
  const results = path.join(dir, second, 'results')
  const written = readdirSync(results).join()
  t.regex(written, /^0-exec-\d+$/)
  t.is(statSync(path.join(results, written)).mode & 0o777, 0o600)
  const gone = once(member.child, 'close')
  member.child.kill('SIGTERM')
  t.deepEqual((await gone).slice(0, 2), [0, null])
})

test('a benchmark whose member fails ends with the reason, long before its time is over', async (t) => {
  t.timeout(180_000)
  const dir = temporaryDirectory(t)
  const [address] = (await freeAddresses(1)) as [string]
  const flags = ['-D', dir, '-d', address, '--driver', '-c', address, '--duration', '3600', '--workers', '4']
  const child = spawn(process.execPath, [cliPath, 'benchmark', ...flags], { stdio: ['ignore', 'ignore', 'pipe'] })
  t.teardown(() => child.kill('SIGKILL'))
  const [ended, said] = [once(child, 'close'), child.stderr.toArray()]
  await using db = await connect({ addresses: [address], database: 'benchmark', timeoutMs: 120_000 })
  await until(
    async () => (await db.query('SELECT 1 FROM model LIMIT 1').catch(() => [])).length > 0,
    'the driver writes',
  )
  renameSync(path.join(dir, address), path.join(dir, 'moved'))
  t.deepEqual(await ended, [1, null])
  t.regex((await said).join(''), /This node takes no part any more/)
})
