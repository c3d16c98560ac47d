/** `dqlite` with mutual TLS as operators meet it: flags, certificates that are replaced, SIGHUP. Real processes and files. */
import test, { type ExecutionContext } from 'ava'
import { execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import tls from 'node:tls'
import { promisify } from 'node:util'
import { cliPath, freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/index.js'
import { Authority } from '../support/certificates.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { temporaryDirectory } from '../support/temporary.js'
import { terminalMissing } from '../support/terminal.js'
import { until } from '../support/wire.js'

fewAtOnce()

const authority = new Authority()
const names = ['127.0.0.1']

function files(t: ExecutionContext): {
  dir: string
  flags: string[]
  write: (pem: Record<'cert' | 'key' | 'ca', string>) => void
} {
  const dir = temporaryDirectory(t)
  const each = ['cert', 'key', 'ca'] as const
  return {
    dir,
    flags: each.flatMap((name) => [`--tls-${name}`, path.join(dir, name)]),
    write: (pem) => {
      for (const name of each) writeFileSync(path.join(dir, name), pem[name], { mode: 0o600 })
    },
  }
}

/** Without blocking: the node that it asks may be in this process. */
async function dqlite(...args: string[]): Promise<{ status: number | null; output: string }> {
  const child = spawn(process.execPath, [cliPath, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  let output = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (output += text))
  const [status] = (await once(child, 'close')) as [number | null]
  return { status, output }
}

test('an address that cannot be is refused at once, and one that is listed keeps no command from the others', async (t) => {
  const { dir, flags, write } = files(t)
  write(authority.issue({ names }))
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const node = await NodeProcess.start({ id: 1n, address, dir: path.join(dir, 'data'), flags })
  t.teardown(() => node.stop())
  const listed = [address, '127.0.0.1:90044', '@nobody']
  const list = path.join(dir, 'cluster.yaml')
  writeFileSync(list, JSON.stringify(listed.map((each, i) => ({ Address: each, ID: i + 1, Role: 0 }))))
  const servers = ['-s', `file://${list}`, ...flags]
  const added = await dqlite('cluster', 'add', listed[1]!, '--id=2', ...servers)
  t.is(added.status, 1)
  t.regex(added.output, /there is no port 90044.*--force/)
  for (const command of [
    ['cluster', 'status', '-s'],
    ['doctor', '-s'],
    ['doctor', '--cluster'],
  ]) {
    const { status, output } = await dqlite(...command, ...servers.slice(1))
    t.is(status, 0, output)
  }
})

test('a benchmark is a member that speaks TLS', async (t) => {
  const { dir, flags, write } = files(t)
  write(authority.issue({ names }))
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const own = ['benchmark', '-D', dir, '-d', address, ...flags]
  const child = spawn(process.execPath, [cliPath, ...own], { stdio: ['ignore', 'pipe', 'inherit'] })
  t.teardown(() => child.kill('SIGKILL'))
  let said = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (said += text))
  await until(() => said.includes('ready'))
  const ask = ['shell', 'app', 'SELECT 1', '-s', address, '--timeout', '2000']
  t.is((await dqlite(...ask, ...flags)).status, 0)
  t.not((await dqlite(...ask)).status, 0, 'without a certificate nobody gets in')
  const gone = once(child, 'close')
  child.kill('SIGTERM')
  t.deepEqual((await gone).slice(0, 2), [0, null])
})

test('serve and all who ask it speak TLS, and SIGHUP reads certificates again while writes go on', async (t) => {
  const { dir, flags, write } = files(t)
  const first = authority.issue({ names })
  write(first)
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const node = await NodeProcess.start({ id: 1n, address, dir: path.join(dir, 'data'), flags })
  t.teardown(() => node.kill('SIGKILL'))

  const answer = await dqlite('shell', 'app', 'SELECT 40 + 2', '--addresses', address, ...flags)
  t.is(answer.status, 0, answer.output)
  t.regex(answer.output, /42/)
  t.regex((await dqlite('cluster', 'status', '--addresses', address, ...flags)).output, /leads/)
  t.is((await dqlite('shell', '-s', address, ...flags, 'app', 'CREATE TABLE s (x); .tables')).output, 's\n')
  const copy = path.join(dir, 'app.db')
  t.is((await dqlite('backup', '-s', address, ...flags, 'app', copy)).status, 0)
  t.is((await dqlite('restore', '-s', address, ...flags, copy, 'copy')).status, 0)
  t.regex((await dqlite('cluster', 'status', '--timeout', '500', '-s', address)).output, /this node speaks TLS only/)

  await using db = await connect({ addresses: [address], database: 'app', tls: first })
  await db.exec('CREATE TABLE t (x)')
  const shown = async (): Promise<string | undefined> => {
    const socket = tls.connect({ host: '127.0.0.1', port, ...first })
    await once(socket, 'secureConnect')
    const serial = socket.getPeerX509Certificate()?.serialNumber
    socket.destroy()
    return serial
  }
  const before = await shown()
  write(authority.issue({ names }))
  node.signal('SIGHUP')
  await until(() => node.lastWords.includes('the TLS files were read again'))
  t.not(await shown(), before)
  await db.exec('INSERT INTO t VALUES (1)')

  writeFileSync(path.join(dir, 'cert'), 'rubbish')
  node.signal('SIGHUP')
  await until(() => node.lastWords.includes('the TLS files are not used'))
  t.regex(node.lastWords, /tls\.cert holds no certificate/)
  t.false(node.lastWords.includes('PRIVATE'))
  await db.exec('INSERT INTO t VALUES (1)')
  t.is(await node.stop(), 'status 0')
})

/** Says what the program answers to SIGHUP; one more must end it when its terminal is gone. */
const hangUp = `
import os, pty, resource, signal, subprocess, sys
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
master, slave = pty.openpty()
child = subprocess.Popen(sys.argv[1:], stdin=slave, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
try:
    child.stdout.readline()
    child.send_signal(signal.SIGHUP)
    print(child.stderr.readline())
    os.close(master)
    child.send_signal(signal.SIGHUP)
    child.wait(60)
finally:
    child.kill()
`
const atPty = terminalMissing === undefined ? test : test.skip

atPty('at a terminal SIGHUP reads certificates again, too, until that terminal is gone', async (t) => {
  const { dir, flags, write } = files(t)
  write(authority.issue({ names }))
  const [port] = await freePorts(1)
  const serve = ['serve', '--id', '1', '--address', `127.0.0.1:${port}`, '--dir', path.join(dir, 'data'), ...flags]
  const { stdout } = await promisify(execFile)('python3', ['-c', hangUp, process.execPath, cliPath, ...serve])
  t.regex(stdout, /the TLS files were read again/)
})

const key = authority.issue().key
const bad: readonly (readonly [string, readonly string[], RegExp])[] = [
  ['a certificate alone', ['--tls-cert', 'x'], /--tls-cert, --tls-key and --tls-ca come together/],
  ['a name alone', ['--tls-server-name', 'x'], /come together/],
  ['an empty path', ['--tls-cert', '', '--tls-key', 'x', '--tls-ca', 'x'], /--tls-cert is ""/],
  ['a key itself', ['--tls-cert', 'x', '--tls-key', key, '--tls-ca', 'x'], /--tls-key must be the path of a PEM file/],
  ['a key behind a flag that there is not', [`--tls-secret=${key}`], /an argument looks like a key/],
  [
    'a file that is not there',
    ['--tls-cert', '/nowhere', '--tls-key', 'x', '--tls-ca', 'x'],
    /\/nowhere cannot be read \(ENOENT\)/,
  ],
]
test('nor is a key repeated that is the value of another flag', (t) => {
  const command = ['serve', '--id', '1', '--address', '127.0.0.1:1', '--dir', path.join(files(t).dir, 'data')]
  const { stderr } = spawnSync(process.execPath, [cliPath, ...command, '--set', `tls.key=${key}`], { encoding: 'utf8' })
  t.regex(stderr, /--set looks like a key; it must be name=value\n$/)
})

for (const [what, flags, words] of bad)
  test(`${what} is refused in one line, by every command`, (t) => {
    const data = path.join(files(t).dir, 'data')
    for (const command of [
      ['serve', '--id', '1', '--address', '127.0.0.1:1', '--dir', data],
      ['shell', 'app', 'SELECT 1', '--addresses', '127.0.0.1:1'],
      ['cluster', 'status', '--addresses', '127.0.0.1:1'],
    ]) {
      const { status, stderr, stdout } = spawnSync(process.execPath, [cliPath, ...command, ...flags], {
        encoding: 'utf8',
      })
      t.is(status, 1)
      t.is(stdout, '')
      t.regex(stderr, words)
      t.is(stderr.trimEnd().split('\n').length, 1, stderr)
      t.false(stderr.includes(key.split('\n')[1]!))
    }
    t.false(existsSync(data))
  })
