/** `dqlite serve --metrics` and `--slow-log`: scraped over HTTP, and refused where it cannot be. */
import test from 'ava'
import { once } from 'node:events'
import { cpSync, mkdirSync } from 'node:fs'
import net from 'node:net'
import path from 'node:path'
import { cliPath, freePorts, NodeProcess } from '../../lib/cli/node-process.js'
import { Client } from '../../lib/client/client.js'
import { temporaryDirectory } from '../support/temporary.js'

test('Prometheus finds the node and its process there, and nothing else', async (t) => {
  const dir = temporaryDirectory(t)
  const [port, metricsPort] = await freePorts(2)
  const address = `127.0.0.1:${port}`
  const start = (id: bigint, more: string): Promise<NodeProcess> =>
    NodeProcess.start({ id, address, dir: path.join(dir, String(id)), flags: ['--metrics', more] })
  const node = await start(1n, `127.0.0.1:${metricsPort}`)
  t.teardown(() => node.kill('SIGKILL'))
  const url = `http://127.0.0.1:${metricsPort}`
  const response = await fetch(`${url}/metrics`)
  t.is(response.status, 200)
  t.regex(response.headers.get('content-type')!, /^text\/plain; version=0\.0\.4/)
  const text = await response.text()
  t.regex(text, /^dqlite_raft_state\{state="leader"\} 1$/m)
  t.regex(text, /^process_cpu_seconds_total /m)
  t.is((await fetch(url)).status, 404)
  for (const odd of ['//', '//[', '/%']) t.is((await fetch(`${url}${odd}`)).status, 404, odd)
  t.is((await fetch(`${url}/metrics`, { method: 'POST' })).status, 405)
  const ask = 'GET /metrics HTTP/1.1\r\nHost: a\r\n'
  const socket = net.connect(metricsPort!, '127.0.0.1')
  socket.write(`${ask}\r\n${ask}Connection: close\r\n\r\n`)
  t.deepEqual(await socket.toArray(), [], 'one packet does not order many scrapes, nor refusals')
  for (let i = 0; i < 100; i++) {
    const silent = net.connect(metricsPort!, '127.0.0.1').on('error', () => undefined)
    t.teardown(() => silent.destroy())
    await once(silent, 'connect')
  }
  const late = net.connect(metricsPort!, '127.0.0.1')
  late.write(`${ask}Connection: close\r\n\r\n`)
  t.regex((await late.toArray()).join(''), /^HTTP\/1\.1 200/, 'silent connections keep nobody out')
  await t.throwsAsync(start(2n, `127.0.0.1:${metricsPort}`), { message: /cannot serve metrics at .*EADDRINUSE/ })
  await t.throwsAsync(start(2n, path.join(dir, 'metrics.sock')), { message: /option --metrics .* must be host:port/ })
  t.is(await node.stop(), 'status 0')
})

test('without @prometheus-io/client it says what to install, and starts nothing', async (t) => {
  // The package as it is installed, with the packages that it depends on and no optional one.
  const root = temporaryDirectory(t)
  const project = path.resolve(path.dirname(cliPath), '..', '..', '..')
  const copy = (name: string): void => cpSync(path.join(project, name), path.join(root, name), { recursive: true })
  for (const name of ['package.json', 'dist/lib', 'build/Release/dqlite.node']) copy(name)
  for (const name of ['commander', 'node-gyp-build']) copy(path.join('node_modules', name))
  const dir = path.join(root, 'data')
  mkdirSync(dir)
  const main = path.join(root, path.relative(project, cliPath))
  const flags = ['--id', '1', '--address', '127.0.0.1:1', '--dir', dir, '--metrics', '127.0.0.1:1']
  const command = [process.execPath, main, 'serve', ...flags] as const
  await t.throwsAsync(NodeProcess.start({ id: 1n, address: '', dir, command: [...command] }), {
    message:
      /ended with status 1: dqlite: option --metrics needs the package @prometheus-io\/client: npm install @prometheus-io\/client$/,
  })
})

test('slow statements are on standard error, without their values', async (t) => {
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const node = await NodeProcess.start({ id: 1n, address, dir: temporaryDirectory(t), flags: ['--slow-log', '5'] })
  t.teardown(() => node.kill('SIGKILL'))
  await using client = new Client({ addresses: [address], database: 'app', timeoutMs: 30_000 })
  await client.query(
    'WITH RECURSIVE c (x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM c WHERE x < 300000) SELECT max(x) FROM c',
  )
  t.is(await node.stop(), 'status 0')
  t.regex(
    node.lastWords,
    /^dqlite: slow statement, \d+ ms, database app: WITH RECURSIVE c .* WHERE x < \?\) SELECT max\(x\) FROM c$/m,
  )
})
