/** Apps as processes: a program ends by itself when its app is closed, and a process that is asked to end hands over. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { spawn, spawnSync, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { cliPath } from '../../lib/cli/node-process.js'
import { Authority } from '../support/certificates.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { projectRoot } from '../support/readme-tables.js'
import { temporaryDirectory } from '../support/temporary.js'
import { freeAddresses, openApps, until } from './support.js'

fewAtOnce()

let programs = 0

/** Inside the package its own name resolves to itself, through the same exports that an application sees. */
function start(
  t: ExecutionContext,
  text: string,
  ...parameters: string[]
): { child: ChildProcess; output: () => string } {
  const folder = path.join(projectRoot, 'dist', 'app-programs')
  mkdirSync(folder, { recursive: true })
  const file = path.join(folder, `${process.pid}-${++programs}.mjs`)
  writeFileSync(file, text)
  const child = spawn(process.execPath, [file, ...parameters], { stdio: ['ignore', 'pipe', 'pipe'] })
  t.teardown(() => {
    child.kill('SIGKILL')
    rmSync(file)
  })
  let output = ''
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => (output += chunk))
  child.stderr.setEncoding('utf8').on('data', (chunk: string) => (output += chunk))
  return { child, output: () => output }
}

test('a program with one member, in plain JavaScript, runs and ends by itself', async (t) => {
  const [address] = await freeAddresses(1)
  const { child, output } = start(
    t,
    `import { App } from 'dqlite'
     const [dir, address] = process.argv.slice(2)
     const app = await App.open({ dir, address })
     await app.ready()
     const db = app.db('t')
     await db.exec('CREATE TABLE k(v)')
     await db.exec('INSERT INTO k VALUES (?)', [42])
     console.log(JSON.stringify(await db.query('SELECT v FROM k')))
     await app.close()`,
    path.join(temporaryDirectory(t), 'data'),
    address!,
  )
  const [status] = (await once(child, 'close')) as [number | null]
  t.deepEqual([status, output()], [0, '[{"v":42}]\n'])
})

test('a member stays in its directory when the program goes to another', async (t) => {
  const [address] = await freeAddresses(1)
  const { child, output } = start(
    t,
    `import { mkdirSync, readdirSync } from 'node:fs'
     import { App, Node } from 'dqlite'
     const [root, address] = process.argv.slice(2)
     mkdirSync(root + '/elsewhere/data', { recursive: true })
     for (const open of [() => App.open({ dir: 'data', address }), () => Node.start({ id: 3297041220608546238n, dir: 'data', address })]) {
       process.chdir(root)
       const opening = open()
       process.chdir('elsewhere')
       await (await opening).close()
     }
     console.log(readdirSync('data'))`,
    temporaryDirectory(t),
    address!,
  )
  const [status] = (await once(child, 'close')) as [number | null]
  t.deepEqual([status, output()], [0, '[]\n'])
})

test('it finds the files of tls there too, for a reload and for a database that it opens later', async (t) => {
  const [address] = await freeAddresses(1)
  const root = temporaryDirectory(t)
  for (const [name, pem] of Object.entries(new Authority().issue({ names: ['127.0.0.1'] })))
    writeFileSync(path.join(root, name), pem)
  const { child, output } = start(
    t,
    `import { App, Client } from 'dqlite'
     const [root, address] = process.argv.slice(2)
     const tls = { cert: 'cert', key: 'key', ca: 'ca' }
     process.chdir(root)
     const client = new Client({ addresses: [address], tls })
     const opening = App.open({ dir: 'data', address, tls })
     process.chdir('/')
     const app = await opening
     for (const each of [client, app.node, app.db('late')]) each.reloadTls()
     await client.close()
     await app.close()
     console.log('reloaded')`,
    root,
    address!,
  )
  const [status] = (await once(child, 'close')) as [number | null]
  t.deepEqual([status, output()], [0, 'reloaded\n'])
})

test('a program goes on when nobody reads its traces any more', async (t) => {
  const [address] = await freeAddresses(1)
  const { child, output } = start(
    t,
    `import { App } from 'dqlite'
     const [dir, address] = process.argv.slice(2)
     process.env.LIBDQLITE_TRACE = '1'
     const app = await App.open({ dir, address })
     await app.db('t').exec('CREATE TABLE k(v)')
     await app.close()
     console.log('closed')`,
    temporaryDirectory(t),
    address!,
  )
  child.stderr!.destroy()
  const [status] = (await once(child, 'close')) as [number | null]
  t.deepEqual([status, output()], [0, 'closed\n'])
})

const asFirstProcess = ['--map-root-user', '--pid', '--fork', '--kill-child']
const inContainer = spawnSync('unshare', [...asFirstProcess, 'true']).status === 0 ? test : test.skip

inContainer(
  'as the first process of a container, a program and a command end at SIGTERM (needs unshare)',
  async (t) => {
    const [address] = await freeAddresses(1)
    const begin = async (...words: string[]): Promise<() => Promise<unknown>> => {
      const tellingPid = ['sh', '-c', 'read pid rest </proc/self/stat; echo $pid >&2; exec "$@"', 'sh'] // as we know it
      const child = spawn('unshare', [...asFirstProcess, ...tellingPid, process.execPath, ...words], {
        cwd: projectRoot,
      })
      t.teardown(() => child.kill('SIGKILL'))
      const pid = Number.parseInt(String(await once(child.stderr, 'data')))
      await once(child.stdout, 'data')
      return async () => {
        process.kill(pid, 'SIGTERM')
        return (await once(child, 'close'))[0] as unknown
      }
    }
    const program = `import { App } from 'dqlite'
    await App.open({ dir: process.argv[1], address: process.argv[2] })
    console.log('open')
    setInterval(() => undefined, 1000)`
    const endProgram = await begin('--input-type=module', '-e', program, temporaryDirectory(t), address!)
    const endless = 'SELECT 1; WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) SELECT count(*) FROM c'
    const endShell = await begin(cliPath, 'shell', '-s', address!, '--timeout', '3600000', 'app', endless)
    t.deepEqual([await endShell(), await endProgram()], [143, 143])
  },
)

/** A handover is given up after an election timeout, and none of these needs an election. */
const patient = { networkLatencyNs: 400_000_000, offlineAfterMs: 6000 }

const member = `import { App } from 'dqlite'
  const [dir, address, cluster, listens] = process.argv.slice(2)
  const app = await App.open({ dir, address, cluster: [cluster], ...${JSON.stringify(patient)} })
  await app.ready()
  if (listens !== undefined) process.on('SIGTERM', () => app.close().then(() => console.log('closed')))
  console.log('ready')`

for (const [title, listens, end] of [
  ['ends by the signal after it has closed', [], [null, 'SIGTERM']],
  ['whose program listens to the signal itself ends when that is done', ['listens'], [0, null]],
] as const)
  test(`a member on SIGTERM hands over its leadership; a process ${title}`, async (t) => {
    const { apps, root, addresses } = await openApps(t, 2, patient)
    const [address] = await freeAddresses(1)
    const { child, output } = start(t, member, path.join(root, 'process'), address!, addresses[0]!, ...listens)
    await until(() => output().includes('ready'), 'the process is a member')
    await until(() => apps[0]!.members.filter(({ role }) => role === 'voter').length === 3, 'three voters')
    const { id } = apps[0]!.members.find((each) => each.address === address)!
    await apps[0]!.cluster.transfer(id)
    await apps[0]!.db('t').exec('CREATE TABLE k (v)')
    const closed = once(child, 'close')
    let writes = 0
    let isOver = false
    const writing = (async () => {
      while (!isOver) await apps[0]!.db('t').exec('INSERT INTO k VALUES (?)', [writes++])
    })()
    await until(() => writes > 5, 'writes')
    child.kill('SIGTERM')
    t.deepEqual((await closed).slice(0, 2), [...end], output())
    const before = writes
    await until(() => writes > before + 5, 'writes by another leader')
    isOver = true
    await writing // throws what failed
    t.is(output(), listens.length === 0 ? 'ready\n' : 'ready\nclosed\n')
  })

test('a program that writes all the time sees nothing of SIGTERM: it writes to the next leader until the process ends', async (t) => {
  const { apps, root, addresses } = await openApps(t, 2, patient)
  const [address] = await freeAddresses(1)
  const { child, output } = start(
    t,
    `${member}
     const db = app.db('t')
     await db.exec('CREATE TABLE k (v)')
     const write = async () => { for (let i = 0; ; i++) await db.exec('INSERT INTO k VALUES (?)', [i]) }
     // What fails ends the process with a stack.
     for (let i = 0; i < 8; i++) void write()
     console.log('writes')`,
    path.join(root, 'process'),
    address!,
    addresses[0]!,
  )
  await until(() => output().includes('writes'), 'the process writes')
  await until(() => apps[0]!.members.filter(({ role }) => role === 'voter').length === 3, 'three voters')
  await apps[0]!.cluster.transfer(apps[0]!.members.find((each) => each.address === address)!.id)
  const count = async (): Promise<number> =>
    (await apps[0]!.db('t').query<{ n: number }>('SELECT count(*) AS n FROM k'))[0]!.n
  const before = await count()
  while ((await count()) < before + 8) if (child.exitCode !== null) return t.fail(output())
  const closed = once(child, 'close')
  child.kill('SIGTERM')
  t.deepEqual((await closed).slice(0, 2), [null, 'SIGTERM'], output())
  t.is(output(), 'ready\nwrites\n')
})

for (const [title, act, printed] of [
  [
    'reads for longer than the others wait for it is told nothing',
    `const numbers = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c) SELECT i FROM c'
     for await (const { i } of app.db('t').stream(numbers)) if (i === 1) console.log('now')`,
    'now\n',
  ],
  [
    'closes already has closed before it ends',
    `app.db('t', { timeoutMs: 500 }).transaction(() => new Promise(() => undefined)).catch(({ code }) => console.log(code))
     const closing = app.close()
     console.log('now')
     await closing
     console.log('closed')
     setInterval(() => undefined, 1000)`,
    'now\nCLOSED\nclosed\n',
  ],
] as const)
  test(`a program that gets SIGTERM while it ${title}`, async (t) => {
    const [address] = await freeAddresses(1)
    const text = `import { App } from 'dqlite'
      const [dir, address] = process.argv.slice(2)
      const app = await App.open({ dir, address })
      await app.ready()
      ${act}`
    const { child, output } = start(t, text, path.join(temporaryDirectory(t), 'data'), address!)
    const closed = once(child, 'close')
    await until(() => output().includes('now'), 'the program is at work')
    child.kill('SIGTERM')
    t.deepEqual((await closed).slice(0, 2), [null, 'SIGTERM'], output())
    t.is(output(), printed)
  })

test('a listener that throws, in a program that goes on, keeps its member neither from joining nor from closing', async (t) => {
  const { apps, root, addresses } = await openApps(t, 2)
  await apps[1]!.close()
  const { child, output } = start(
    t,
    `import { App } from 'dqlite'
     process.on('uncaughtException', ({ message }) => console.log(message))
     const [dir, address, cluster] = process.argv.slice(2)
     const app = await App.open({ dir, address, cluster: [cluster] })
     app.on('warning', (text) => { throw new Error('thrown: ' + text) })
     app.on('role', (role) => { throw new Error('thrown: ' + role) })
     await app.ready()
     await app.close()
     console.log('closed')`,
    path.join(root, 'process'),
    addresses[1]!,
    addresses[0]!,
  )
  const closed = once(child, 'close')
  await until(() => /thrown: .* is the address of member/.test(output()), 'a warning')
  await apps[0]!.cluster.remove(apps[1]!.id)
  t.is((await closed)[0], 0)
  t.regex(output(), /thrown: (?:spare|standby)\n(?:thrown.*\n)*closed\n$/)
})

test('SIGTERM ends a program that waits for a cluster which is not there', async (t) => {
  const [address, nobody] = await freeAddresses(2)
  const text = member.replace('await app.ready()', "console.log('waits'); await app.ready()")
  const { child, output } = start(t, text, path.join(temporaryDirectory(t), 'data'), address!, nobody!)
  await until(() => output().includes('waits'), 'the program waits')
  const closed = once(child, 'close')
  child.kill('SIGTERM')
  t.deepEqual((await closed).slice(0, 2), [null, 'SIGTERM'], output())
  t.is(output(), 'waits\n')
})

for (const [title, listener, end] of [
  ['decides when it ends', 'app.close().then(() => setImmediate(() => process.exit(7)))', [7, null]],
  ['and sends it again ends by it', "process.kill(process.pid, 'SIGTERM')", [null, 'SIGTERM']],
] as const)
  test(`a program that listens to SIGTERM once ${title}`, async (t) => {
    const text = `import { App } from 'dqlite'
      const [dir, address] = process.argv.slice(2)
      process.once('SIGTERM', () => ${listener})
      const app = await App.open({ dir, address })
      setInterval(() => undefined, 1000)
      process.kill(process.pid, 'SIGTERM')`
    const { child, output } = start(t, text, temporaryDirectory(t), ...(await freeAddresses(1)))
    t.deepEqual((await once(child, 'close')).slice(0, 2), [...end], output())
  })

test('SIGTERM ends a program in which another app opens while the first one leaves', async (t) => {
  const text = `import { App } from 'dqlite'
    const [dir, first, second] = process.argv.slice(2)
    const app = await App.open({ dir: dir + '/1', address: first })
    // The first one waits for its transaction, and that for the second.
    await app.db('t').transaction(async () => {
      process.kill(process.pid, 'SIGTERM')
      await App.open({ dir: dir + '/2', address: second })
    })`
  const { child, output } = start(t, text, temporaryDirectory(t), ...(await freeAddresses(2)))
  t.deepEqual((await once(child, 'close')).slice(0, 2), [null, 'SIGTERM'], output())
})

test('SIGTERM ends a program in which signal-exit listens, which leaves the end to whoever else does', async (t) => {
  const text = `import { App } from 'dqlite'
    import { onExit } from 'signal-exit'
    const [dir, address] = process.argv.slice(2)
    onExit((_, signal) => console.log(signal))
    await App.open({ dir, address })
    setTimeout(() => process.exit(7), 20_000)
    process.kill(process.pid, 'SIGTERM')`
  const { child, output } = start(t, text, temporaryDirectory(t), ...(await freeAddresses(1)))
  t.deepEqual((await once(child, 'close')).slice(0, 2), [null, 'SIGTERM'], output())
  t.is(output(), 'SIGTERM\n')
})

test('a member stays in its directory when a link on the way to it is changed, as by a deployment', async (t) => {
  const text = `import { mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
    import { App, Node } from 'dqlite'
    const [root, address] = process.argv.slice(2)
    process.chdir(root)
    for (const each of ['old', 'new', 'new/data']) mkdirSync(each)
    const link = (target) => (rmSync('current', { force: true }), symlinkSync(target, 'current'))
    const options = { dir: 'current/data', address }
    for (const open of [() => App.open(options), () => Node.start({ id: 3297041220608546238n, ...options })]) {
      link('old')
      const opening = open()
      link('new')
      await (await opening).close()
    }
    console.log(readdirSync('new/data'))`
  const { child, output } = start(t, text, temporaryDirectory(t), ...(await freeAddresses(1)))
  t.deepEqual([(await once(child, 'close'))[0], output()], [0, '[]\n'])
})

test('a program may replace Promise, add to the prototype of objects, and freeze it', async (t) => {
  const text = `import { App } from 'dqlite'
    const [dir, address] = process.argv.slice(2)
    globalThis.Promise = class extends Promise {}
    Object.prototype.extend = () => {}
    const app = await App.open({ dir, address })
    Object.freeze(Object.prototype)
    const db = app.db('a', { readFrom: 'follower' })
    console.log(JSON.stringify(await db.query('SELECT 1 AS constructor', [], {})))
    await app.close()`
  const { child, output } = start(t, text, temporaryDirectory(t), ...(await freeAddresses(1)))
  t.deepEqual([(await once(child, 'close'))[0], output()], [0, '[{"constructor":1}]\n'])
})

test('with two copies of the package SIGTERM ends the process when the apps of both have left', async (t) => {
  const text = `setTimeout(() => process.exit(7), 20_000)
    for (const leaveMs of [1, 50]) {
      const { leaveOnSignals } = await import('${new URL('../../lib/app/signals.js', import.meta.url).href}?' + leaveMs)
      const leave = () => new Promise((resolve) => setTimeout(resolve, leaveMs)).then(() => console.log('left'))
      leaveOnSignals(['SIGTERM'], { leave, close: async () => console.log('closed') })
    }
    process.kill(process.pid, 'SIGTERM')`
  const { child, output } = start(t, text)
  t.deepEqual([(await once(child, 'close'))[1], output()], ['SIGTERM', 'left\nleft\n'])
})

test('a function is not ended for the time in which its process was stopped', async (t) => {
  const [address] = await freeAddresses(1)
  const { child, output } = start(
    t,
    `import { execSync } from 'node:child_process'
    import { App } from 'dqlite'
    // Long enough to be seen before the stop, and after it.
    const stopped = () => execSync('sleep 0.1; kill -STOP $PPID; sleep 3; kill -CONT $PPID; sleep 0.1').length
    const limits = { functionMsMax: 3000, statementBudgetMs: 10_000 }
    const app = await App.open({ dir: process.argv[2], address: process.argv[3], functions: { stopped }, limits })
    await app.ready()
    console.log(JSON.stringify(await app.db('t').query('SELECT stopped() AS n')))
    await app.close()`,
    temporaryDirectory(t),
    address!,
  )
  t.deepEqual(await once(child, 'close'), [0, null], output())
  t.true(output().includes('[{"n":0}]'))
})
