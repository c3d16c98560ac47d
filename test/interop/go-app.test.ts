/**
 * Our app and go-dqlite's, which brings C dqlite with it: either takes over the other's directory, and both are members
 * of one cluster. The Go program (go-app/main.go) is built against Debian's packages; skipped where they are absent.
 */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { createInterface } from 'node:readline'
import { projectRoot } from '../../bench/machine.js'
import { App } from '../../lib/app/app.js'
import { freeAddresses, quick, until } from '../app/support.js'
import { cgoEnvironment, go } from '../support/go-program.js'
import { temporaryDirectory } from '../support/temporary.js'

const goPath = '/usr/share/gocode'
const program = path.join(mkdtempSync(path.join(tmpdir(), 'dqlite-go-app-')), 'go-app')
process.on('exit', () => rmSync(path.dirname(program), { recursive: true, force: true }))

function whyNot(): string | undefined {
  if (go === undefined) return 'Go is not installed'
  if (!existsSync(path.join(goPath, 'src/github.com/canonical/go-dqlite/app'))) return 'go-dqlite is not installed'
  if (!existsSync('/usr/include/dqlite.h')) return 'libdqlite-dev is not installed'
  return undefined
}

const missing = whyNot()
if (missing !== undefined) console.log(`interop with go-dqlite's app is skipped: ${missing}`)
const wherePossible = missing === undefined ? test.serial : test.serial.skip

function build(t: ExecutionContext): void {
  if (existsSync(program)) return
  const { status, stderr } = spawnSync(go!, ['build', '-tags', 'libsqlite3', '-o', program, 'main.go'], {
    cwd: path.join(projectRoot, 'test/interop/go-app'),
    encoding: 'utf8',
    env: { ...cgoEnvironment(), GO111MODULE: 'off', GOPATH: goPath },
  })
  t.is(status, 0, stderr)
}

interface GoApp {
  readonly id: bigint
  ask(sql: string): Promise<string>
  close(): Promise<void>
}

async function startGo(t: ExecutionContext, dir: string, address: string, ...members: string[]): Promise<GoApp> {
  mkdirSync(dir, { recursive: true }) // go-dqlite does not
  const child = spawn(program, [dir, address, ...members], { stdio: ['pipe', 'pipe', 'pipe'] })
  t.teardown(() => child.kill('SIGKILL'))
  let stderr = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]() as AsyncIterator<string, undefined>
  const next = async (): Promise<string> => {
    const line: IteratorResult<string, undefined> = await lines.next()
    if (line.value === undefined) throw new Error(`the Go program has ended: ${stderr}`)
    return line.value
  }
  const [, id] = (await next()).split(' ')
  return {
    id: BigInt(id!),
    ask: (sql) => {
      child.stdin.write(`${sql}\n`)
      return next()
    },
    close: async () => {
      child.stdin.end()
      t.is(await next(), 'closed', stderr)
      if (child.exitCode === null) await once(child, 'close')
    },
  }
}

wherePossible('a directory of go-dqlite’s app is opened by ours, and goes back', async (t) => {
  t.timeout(180_000)
  build(t)
  const dir = path.join(temporaryDirectory(t), 'data')
  const [address] = await freeAddresses(1)
  const first = await startGo(t, dir, address!)
  await first.ask('CREATE TABLE k (v TEXT)')
  await first.ask("INSERT INTO k VALUES ('by Go')")
  await first.close()
  const info = readFileSync(path.join(dir, 'info.yaml'), 'utf8')
  {
    await using app = await App.open({ ...quick, dir })
    t.deepEqual([app.id, app.address], [first.id, address!])
    await app.ready()
    t.deepEqual([...(await app.db('t').query('SELECT v FROM k'))], [{ v: 'by Go' }])
    await app.db('t').exec("INSERT INTO k VALUES ('by Node')")
  }
  t.is(readFileSync(path.join(dir, 'info.yaml'), 'utf8'), info)
  const again = await startGo(t, dir, '')
  t.is(again.id, first.id)
  t.is(await again.ask('SELECT group_concat(v) FROM k'), 'by Go,by Node')
  await again.close()
})

wherePossible('a directory of our app is opened by go-dqlite’s', async (t) => {
  t.timeout(180_000)
  build(t)
  const dir = path.join(temporaryDirectory(t), 'data')
  const [address] = await freeAddresses(1)
  const app = await App.open({ ...quick, dir, address: address! })
  await app.ready()
  await app.db('t').exec("CREATE TABLE k (v); INSERT INTO k VALUES ('by Node')")
  await app.close()
  const second = await startGo(t, dir, '')
  t.is(second.id, app.id)
  t.is(await second.ask('SELECT v FROM k'), 'by Node')
  await second.close()
})

wherePossible('apps of both kinds are members of one cluster and look after each other’s roles', async (t) => {
  t.timeout(180_000)
  build(t)
  const root = temporaryDirectory(t)
  const [a, b, c] = await freeAddresses(3)
  const theirs = await startGo(t, path.join(root, 'a'), a!)
  await theirs.ask('CREATE TABLE k (v)')
  const ours = await Promise.all(
    [b!, c!].map((address) => App.open({ ...quick, dir: path.join(root, address), address, cluster: [a!] })),
  )
  t.teardown(() => Promise.all(ours.map((app) => app.close())))
  for (const app of ours) await app.ready()
  await until(() => ours[0]!.members.filter(({ role }) => role === 'voter').length === 3, 'three voters')
  await ours[1]!.db('t').exec("INSERT INTO k VALUES ('by Node')")
  t.is(await theirs.ask('SELECT v FROM k'), 'by Node')
  await theirs.close()
  await ours[1]!.db('t').exec("INSERT INTO k VALUES ('without Go')")
  t.deepEqual([...(await ours[0]!.db('t').query('SELECT count(*) AS n FROM k'))], [{ n: 2 }])
})
