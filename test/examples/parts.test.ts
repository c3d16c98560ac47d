/** Parts of the example daemon in this process, where a test can be in their way: a database that is busy, a member without a log. */
import test, { type ExecutionContext } from 'ava'
import { once } from 'node:events'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import path from 'node:path'
import { pathToFileURL } from 'node:url'
import type { App, Client, SlowCall } from '../../lib/index.js'
import { allSee, freeAddresses, openApp, openApps, until } from '../app/support.js'
import { projectRoot } from '../support/readme-tables.js'
import { temporaryDirectory } from '../support/temporary.js'

interface Instances {
  prepare(): Promise<void>
  create(name: string, key: string): Promise<unknown>
  events(after?: number): Promise<{ readonly id: number; readonly name: string }[]>
}
interface Watch {
  cluster(): Promise<{ readonly address: string; readonly role: string }[]>
  stream(request: http.IncomingMessage, response: http.ServerResponse): Promise<void>
}

const part = async <T>(name: string): Promise<T> =>
  (await import(pathToFileURL(path.join(projectRoot, 'examples', 'daemon', name)).href)) as T
const { Instances } = await part<{ Instances: new (database: Client) => Instances }>('instances.mjs')
const { Watch } = await part<{
  Watch: new (parts: { app: App; instances: Pick<Instances, 'events'>; tls: object }) => Watch
}>('watch.mjs')

/** One who watches: what he has got so far, and his hanging up. */
async function follow(t: ExecutionContext, watch: Watch): Promise<{ text: () => string; end: () => Promise<void> }> {
  let watching: Promise<void> | undefined
  const server = http.createServer((request, response) => void (watching = watch.stream(request, response)))
  t.teardown(() => server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const [response] = (await once(http.get(`http://127.0.0.1:${port}`), 'response')) as [http.IncomingMessage]
  let text = ''
  response.setEncoding('utf8').on('data', (chunk: string) => (text += chunk))
  const end = async (): Promise<void> => {
    response.destroy()
    await watching
  }
  t.teardown(end)
  return { text: () => text, end }
}

test('a member that starts while nothing can be written waits until it can', async (t) => {
  const [address] = await freeAddresses(1)
  const app = await openApp(t, { dir: temporaryDirectory(t), address: address!, slowMs: 50 })
  const instances = new Instances(app.db('service', { timeoutMs: 100 }))
  const hasFailed = new Promise<void>((resolve) =>
    app.on('slow', ({ error }: SlowCall) => {
      if (error !== undefined) resolve()
    }),
  )
  let preparing: Promise<void> | undefined
  await app.db('service').transaction(async (tx) => {
    await tx.exec('CREATE TABLE other (x)')
    preparing = instances.prepare()
    await Promise.race([preparing, hasFailed])
  })
  await preparing
  t.deepEqual([...(await instances.events())], [])
})

test('who watches before anything has happened misses nothing, however much happens between two looks', async (t) => {
  const [address] = await freeAddresses(1)
  const app = await openApp(t, { dir: temporaryDirectory(t), address: address! })
  const instances = new Instances(app.db('service'))
  await instances.prepare()
  const names = Array.from({ length: 25 }, (_, i) => `web${i}`)
  let creating: Promise<unknown> | undefined
  const events = async (after?: number): ReturnType<Instances['events']> => {
    const found = await instances.events(after)
    await (creating ??= Promise.all(names.map((name) => instances.create(name, name))))
    return found
  }
  const { text, end } = await follow(t, new Watch({ app, instances: { events }, tls: {} }))
  await until(() => text().includes(`id: ${names.length}\n`), 'the last event')
  t.is(text().match(/^id: /gm)!.length, names.length)
  await end()
})

test('a spare, to which no leader speaks, shows the members and what happens', async (t) => {
  const { apps, addresses, root } = await openApps(t, 3, { standbys: 0 })
  await allSee(apps, 'voter,voter,voter')
  const [address] = await freeAddresses(1)
  const spare = await openApp(t, { dir: path.join(root, '4'), address: address!, cluster: addresses, standbys: 0 })
  await spare.ready()
  t.is(spare.role, 'spare')
  const instances = new Instances(spare.db('service'))
  await instances.prepare()

  const looks: string[][] = []
  const events = async (after?: number): ReturnType<Instances['events']> => {
    const found = await instances.events(after)
    looks.push(found.map(({ name }) => name))
    return found
  }
  const watch = new Watch({ app: spare, instances: { events }, tls: {} })
  t.deepEqual((await watch.cluster()).map(({ address }) => address).sort(), [...addresses, address].sort())

  const { text, end } = await follow(t, watch)
  for (const name of ['first', 'second']) {
    await until(() => looks.at(-1)?.length === 0, 'a look that finds nothing')
    await instances.create(name, name)
    await until(() => text().includes(`"name":"${name}"`), `the event of ${name}`)
  }
  await end()
})
