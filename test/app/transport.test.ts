/** Apps over the application's own HTTPS server, and with TLS of their own. */
import https from 'node:https'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import type { AddressInfo, Socket } from 'node:net'
import path from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { App } from '../../lib/app/app.js'
import { Client } from '../../lib/client/client.js'
import type { NodeOptions } from '../../lib/node/node-options.js'
import { temporaryDirectory } from '../support/temporary.js'
import { testCertificate as cert, testKey as key } from '../support/test-certificate.js'
import { openApp, openApps, until } from './support.js'

const protocol = 'dqlite'

const dial: NonNullable<NodeOptions['dial']> = (address, { signal }) =>
  new Promise((resolve, reject) => {
    const [host, port] = address.split(':')
    const headers = { Connection: 'Upgrade', Upgrade: protocol }
    const options = {
      host,
      port,
      path: '/dqlite',
      agent: false,
      headers,
      ca: cert,
      servername: 'localhost',
      signal,
    }
    const request = https.request(options)
    request.once('upgrade', (_response, socket, head) => {
      if (head.length > 0) socket.unshift(head)
      resolve(socket)
    })
    request.once('response', (response) => reject(new Error(`HTTP ${response.statusCode}`)))
    request.once('error', reject)
    request.end()
  })

/** A daemon with its own listener, and an app behind it. */
async function startDaemon(t: ExecutionContext, dir: string, cluster: readonly string[]): Promise<App> {
  // eslint-disable-next-line prefer-const -- the server is there first
  let app: App | undefined
  const sockets = new Set<Socket>()
  const server = https.createServer({ cert, key }, (_request, response) => response.end('the daemon'))
  server.on('connection', (socket: Socket) => void sockets.add(socket))
  server.on('upgrade', (_request, socket, head: Buffer) => {
    if (app === undefined) {
      socket.destroy()
      return
    }
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nUpgrade: ${protocol}\r\nConnection: Upgrade\r\n\r\n`)
    app.accept(socket, head)
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  app = await openApp(t, { dir, address, cluster, bind: false, dial })
  return app
}

test('members are carried over the HTTPS servers of their daemons', async (t) => {
  const root = temporaryDirectory(t)
  const first = await startDaemon(t, path.join(root, '1'), [])
  const others = await Promise.all(['2', '3'].map((name) => startDaemon(t, path.join(root, name), [first.address])))
  const apps = [first, ...others]
  for (const app of apps) await app.ready()
  await until(() => first.members.filter(({ role }) => role === 'voter').length === 3, 'three voters')
  await others[0]!.db('t').exec('CREATE TABLE k (v)')
  await others[1]!.db('t').exec('INSERT INTO k VALUES (1)')
  t.deepEqual([...(await first.db('t').query('SELECT v FROM k'))], [{ v: 1 }])
})

test('members and their databases speak TLS with each other', async (t) => {
  const { apps, addresses } = await openApps(t, 2, { tls: { cert, key, ca: cert } })
  await apps[1]!.db('t').exec('CREATE TABLE k (v)')
  t.is(apps[0]!.members.length, 2)
  await using stranger = new Client({ addresses, database: 't', timeoutMs: 500 })
  await t.throwsAsync(stranger.query('SELECT v FROM k'), { code: 'NO_LEADER' })
})

test('a member whose address no certificate can be valid for is added only by force, and keeps nobody from opening', async (t) => {
  const tls = { cert, key, ca: cert }
  const { apps, addresses } = await openApps(t, 1, { tls })
  const [{ dir, cluster }] = apps as [App]
  for (const [address, message] of [
    ['@nobody', /tls\.serverName is missing.* force/],
    ['127.0.0.1:0', /for listening only/],
    ['@', /for listening only/],
    ['127.0.0.1:90044', /there is no port 90044.* force/],
  ] as const)
    await t.throwsAsync(cluster.add({ id: 8, address, role: 'spare' }), { code: 'BAD_PARAMETER', message })
  t.is((await cluster.members()).length, 1)
  await cluster.add({ id: 8, address: '@nobody', role: 'spare' }, { force: true })
  await until(() => readFileSync(path.join(dir, 'cluster.yaml'), 'utf8').includes('@nobody'), 'the new list')
  await apps[0]!.close()
  const again = await openApp(t, { dir, address: addresses[0]!, tls })
  await t.notThrowsAsync(again.cluster.remove(8))
})

test('while the files of tls are half replaced a database is opened with what was read before', async (t) => {
  const root = temporaryDirectory(t)
  const tls = { cert: path.join(root, 'cert'), key: path.join(root, 'key'), ca: cert }
  writeFileSync(tls.cert, cert)
  writeFileSync(tls.key, key)
  const { apps } = await openApps(t, 2, { tls })
  writeFileSync(tls.key, '')
  t.deepEqual(await apps[1]!.db('late').query('SELECT 1 AS one'), [{ one: 1 }])
})
