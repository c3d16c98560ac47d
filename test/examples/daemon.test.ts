/** The example daemon does what its users rely on: real processes, a leader that is killed, wrong certificates. */
import test from 'ava'
import { once } from 'node:events'
import https from 'node:https'
import net from 'node:net'
import path from 'node:path'
import { text } from 'node:stream/consumers'
import tls from 'node:tls'
import { freePorts } from '../../lib/cli/node-process.js'
import { until } from '../app/support.js'
import { Authority } from '../support/certificates.js'
import { fewAtOnce } from '../support/few-at-once.js'
import {
  ask,
  client,
  Daemon,
  follow,
  makeFolder,
  member,
  startService,
  writeCertificates,
  type ServiceEvent,
} from './service.js'

fewAtOnce()

interface Instance {
  readonly name: string
  readonly status: string
}
interface MemberAnswer {
  readonly address: string
  readonly role: string
  readonly metrics?: { readonly state: string }
}

/** Also when it ends with an error. */
const closed = (socket: net.Socket): Promise<void> =>
  new Promise((resolve) => void (socket.closed ? resolve() : socket.once('close', () => resolve())))

const leads = ({ metrics }: MemberAnswer): boolean => metrics?.state === 'leader'
const clusterAt = async (address: string): Promise<MemberAnswer[]> =>
  (await ask(`https://${address}/1.0/cluster`)).value as MemberAnswer[]

test('when the leader is killed no request to the others fails, and who follows the events misses none', async (t) => {
  const { daemons, addresses } = await startService(t, 3)
  await until(async () => {
    const members = await clusterAt(addresses[0]!)
    return members.some(leads) && members.filter(({ role }) => role === 'voter').length === 3
  }, 'three voters and a leader')
  const leader = addresses.indexOf((await clusterAt(addresses[0]!)).find(leads)!.address)
  const others = addresses.filter((_, i) => i !== leader)

  const seen: ServiceEvent[] = []
  const note = (event: ServiceEvent): void => {
    if (event.type === 'instance') seen.push(event)
  }
  const following = follow(`https://${addresses[leader]!}/1.0/events`, note)

  const created: string[] = []
  let isOver = false
  const create = async (address: string, prefix: string): Promise<void> => {
    for (let i = 0; !isOver; i++) {
      const name = `${prefix}-${i}`
      const answer = await ask(`https://${address}/1.0/instances`, { method: 'POST', body: { name } })
      t.deepEqual(answer, { status: 201, value: { name, status: 'stopped' } })
      created.push(name)
    }
  }
  const creating = Promise.all(others.map((address, i) => create(address, `web${i}`)))
  await until(() => created.length > 10 && seen.length > 5, 'instances and events')

  // This one is on its way to the leader when it dies: whatever became of it, it may be sent again to another member.
  const last = { method: 'POST', body: { name: 'last' }, headers: { 'Idempotency-Key': 'the last one' } }
  const lost = ask(`https://${addresses[leader]!}/1.0/instances`, last).catch((error: unknown) => error)
  t.is(await daemons[leader]!.kill('SIGKILL'), 'SIGKILL')
  await Promise.all([lost, following])
  for (const address of others)
    t.deepEqual(await ask(`https://${address}/1.0/instances`, last), {
      status: 201,
      value: { name: 'last', status: 'stopped' },
    })
  const before = created.length
  await until(() => created.length > before + 10, 'instances without the leader')
  isOver = true
  await creating
  created.push('last')

  void follow(`https://${others[0]!}/1.0/events`, note, { 'Last-Event-ID': seen.at(-1)!.id! })
  await until(() => seen.length >= created.length, 'the events of all of them')
  t.deepEqual(seen.map(({ data }) => (data as Instance).name).sort(), [...created].sort())

  t.is(await daemons[leader]!.start(), 'ready', daemons[leader]!.output)
  const { value } = await ask(`https://${addresses[leader]!}/1.0/instances`)
  t.deepEqual(
    (value as Instance[]).map(({ name }) => name),
    [...created].sort(),
  )
  const watching = follow(`https://${addresses[leader]!}/1.0/events`, () => undefined)
  t.is(await daemons[leader]!.kill('SIGTERM'), 0, daemons[leader]!.output)
  await watching
  t.notRegex(daemons[leader]!.output, /^ +at /m, 'no stack trace')
})

test('an instance is created, started, stopped and deleted, and what cannot be is said so', async (t) => {
  const { daemons, addresses } = await startService(t, 1)
  const root = `https://${addresses[0]!}`
  const state = (action: string): Parameters<typeof ask>[1] => ({ method: 'PUT', body: { action } })
  const post = (body: unknown): Parameters<typeof ask>[1] => ({ method: 'POST', body })
  const web = (status: string): unknown => ({ name: 'web', status })
  const error = (text: string): unknown => ({ error: text })
  const badName = error('name must be 1 to 63 small letters, digits and hyphens, a letter first')
  const noObject = error('the body must be a JSON object')

  for (const [path, request, status, value] of [
    ['/1.0/instances', post({ name: 'web' }), 201, web('stopped')],
    ['/1.0/instances', post({ name: 'web' }), 409, error('there is an instance web already')],
    ['/1.0/instances', post({ name: 'Web' }), 400, badName],
    ['/1.0/instances', post({}), 400, badName],
    ['/1.0/instances', post('{"name": "we'), 400, noObject],
    ['/1.0/instances', post('null'), 400, noObject],
    ['/1.0/instances', post(''), 400, noObject],
    ['/1.0/instances', post(' '.repeat(70_000)), 413, error('a body has at most 65536 characters')],
    ['/1.0/instances/web/state', state('start'), 200, web('running')],
    ['/1.0/instances/web/state', state('start'), 409, error('web is running: it cannot be started')],
    ['/1.0/instances/web/state', state('delete'), 400, error('action must be start or stop')],
    ['/1.0/instances/web', { method: 'DELETE' }, 409, error('web is running: it cannot be deleted')],
    ['/1.0/instances/web', {}, 200, web('running')],
    ['/1.0/instances/web/state', state('stop'), 200, web('stopped')],
    ['/1.0/instances/web', { method: 'DELETE' }, 200, web('deleted')],
    ['/1.0/instances/web', {}, 404, error('there is no instance web')],
    ['/1.0/instances/web/state', state('start'), 404, error('there is no instance web')],
    ['/1.0/instances', {}, 200, []],
    ['/1.0/instances', { method: 'PATCH' }, 405, error('/1.0/instances takes GET and POST')],
    [
      '/1.0/instances?after=%00',
      {},
      400,
      error('parameter 1 is a text with NUL, which would be cut there; send a blob'),
    ],
    ['/1.0/events', { headers: { 'Last-Event-ID': 'x' } }, 400, error('Last-Event-ID is the id of an event')],
    ['/2.0', {}, 404, error('there is nothing at /2.0')],
  ] as const)
    t.deepEqual(await ask(root + path, request), { status, value }, `${path} ${JSON.stringify(request)?.slice(0, 80)}`)

  // The same key for three requests: it belongs to what is asked.
  const headers = { 'Idempotency-Key': 'mine' }
  const answers = await Promise.all(
    ['a', 'b', 'c'].map((name) => ask(`${root}/1.0/instances`, { ...post({ name }), headers })),
  )
  t.deepEqual(
    answers.map(({ status }) => status),
    [201, 201, 201],
  )
  t.deepEqual((await ask(`${root}/1.0/instances?after=a`)).value, [
    { name: 'b', status: 'stopped' },
    { name: 'c', status: 'stopped' },
  ])

  const upload = https.request(`${root}/1.0/instances`, {
    ...client,
    method: 'POST',
    headers: { Expect: '100-continue' },
  })
  await once(upload, 'continue')
  upload.once('error', () => undefined).destroy()
  t.is(await daemons[0]!.kill('SIGTERM'), 0)
  t.notRegex(daemons[0]!.output, /^ +at /m, 'no stack trace')
})

test('a certificate of the authority may do everything, the link of the page may look, nobody else gets in', async (t) => {
  const { daemons, addresses } = await startService(t, 1)
  const url = `https://${addresses[0]!}/1.0/instances`
  const create = { method: 'POST', body: { name: 'web' } }
  const stranger = new Authority().issue({ usages: ['client'] })
  const token = new URL(daemons[0]!.link).hash.slice(1)
  const refused = async (status: number, text: RegExp, ...request: Parameters<typeof ask>): Promise<void> => {
    const answer = await ask(...request)
    t.is(answer.status, status)
    t.regex((answer.value as { error: string }).error, text)
  }
  await refused(403, /needs a client certificate/, url, { as: {} })
  await refused(403, /needs a client certificate/, `${url}?token=${token}x`, { as: {} })
  await refused(403, /certificate does not count here: [A-Z_]+$/, url, { as: stranger })
  await refused(403, /may only look/, `${url}?token=${token}`, { ...create, as: {} })
  await refused(403, /not on behalf of/, url, { ...create, headers: { Origin: 'https://elsewhere.example' } })
  t.deepEqual(await ask(`${url}?token=${token}`, { as: {} }), { status: 200, value: [] })
  t.is((await ask(url, { ...create, headers: { Origin: `https://${addresses[0]!}` } })).status, 201)

  // What speaks to the databases themselves must be a member.
  for (const [as, expected] of [
    [member, 101],
    [client, 403],
    [stranger, 403],
    [{}, 403],
  ] as const) {
    const headers = { Connection: 'Upgrade', Upgrade: 'dqlite' }
    const request = https.get(url, { ...as, ca: member.ca, agent: false, headers })
    const [{ statusCode }, socket] = (await Promise.race([once(request, 'upgrade'), once(request, 'response')])) as [
      { statusCode: number },
      net.Socket?,
    ]
    t.is(statusCode, expected)
    socket?.destroy()
  }
})

test('who has shown no certificate, or another one, gains nothing by a resumed session or a renegotiation', async (t) => {
  const { addresses } = await startService(t, 1)
  const [host, port] = addresses[0]!.split(':')
  const where = { host: host!, port: Number(port), ca: member.ca }
  for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
    let session = undefined as Buffer | undefined
    for (const which of ['first', 'second']) {
      const socket = tls.connect({ ...where, maxVersion, ...(session && { session }) })
      socket.on('session', (each: Buffer) => (session = each))
      socket.write('GET /1.0/instances HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n')
      t.regex(await text(socket), /^HTTP\/1\.1 403 /, `${which} ${maxVersion}`)
    }
  }

  const socket = tls.connect({ ...where, ...client, maxVersion: 'TLSv1.2' })
  await once(socket, 'secureConnect')
  const outcome = await new Promise((resolve) => {
    socket.once('error', resolve)
    socket.renegotiate({}, () => resolve('a certificate can be replaced'))
  })
  socket.destroy()
  t.true(outcome instanceof Error, String(outcome))
})

test('who asks while the first one starts is told to try again, until there is an answer', async (t) => {
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const daemon = new Daemon(makeFolder(t), ['--dir', 'data', '--address', address])
  t.teardown(() => daemon.kill('SIGKILL'))
  const started = daemon.start()
  const statuses = new Set<number | string>()
  while (!statuses.has(200)) {
    const answer = await ask(`https://${address}/1.0/instances`).catch(({ code }: NodeJS.ErrnoException) => code!)
    statuses.add(typeof answer === 'string' ? answer : answer.status)
  }
  t.is(await started, 'ready')
  t.deepEqual(
    [...statuses].filter((each) => !['ECONNREFUSED', 503, 200].includes(each)),
    [],
  )
})

test('what it cannot start with it says in a line', async (t) => {
  const folder = makeFolder(t)
  const taken = net.createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  t.teardown(() => taken.close())
  const address = `127.0.0.1:${(taken.address() as net.AddressInfo).port}`
  const expired = new Authority().issue({ names: ['127.0.0.1'], notBefore: new Date(0), notAfter: new Date(1e12) })
  writeCertificates(path.join(folder, 'old'), expired)
  for (const [flags, status, says] of [
    [[], 2, /^--dir and --address are needed\nnode daemon\.mjs --dir .*\n$/],
    [['--dri', 'data'], 2, /^Unknown option '--dri'.*\nnode daemon\.mjs --dir .*\n$/],
    [['--dir', 'data', '--address', address], 1, /^listen EADDRINUSE: address already in use .*\n$/],
    [['--dir', 'data', '--address', address, '--certificates', 'none'], 1, /^ENOENT: no such file .*member\.crt.*\n$/],
    [
      ['--dir', 'data', '--address', address, '--certificates', 'old'],
      1,
      /^old\/member\.crt expired on .* 2001 GMT\n$/,
    ],
  ] as const) {
    const daemon = new Daemon(folder, flags)
    t.is(await daemon.start(), status)
    t.regex(daemon.output, says)
  }
})

test('strangers hold only so many connections, none once they are refused, and do not keep it from ending', async (t) => {
  const { daemons, addresses } = await startService(t, 1)
  t.timeout(180_000)
  const [host, port] = addresses[0]!.split(':')
  const where = { host: host!, port: Number(port) }
  // This one never ends its half of the connection.
  const refused = tls.connect({ ...where, ca: member.ca }).on('error', () => undefined)
  refused.allowHalfOpen = true
  refused.write('GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: dqlite\r\n\r\n')
  t.regex(String((await once(refused, 'data'))[0]), /^HTTP\/1\.1 403 /)
  const poke = setInterval(() => refused.write('x'), 10)
  await closed(refused)
  clearInterval(poke)

  const silent = Array.from({ length: 1001 }, () => net.connect(where).on('error', () => undefined))
  t.teardown(() => silent.forEach((socket) => socket.destroy()))
  await Promise.race(silent.map(closed))
  t.is(await daemons[0]!.kill('SIGTERM'), 0)
})

test('requests for events that wait behind another one end with their connection', async (t) => {
  const { addresses } = await startService(t, 1)
  const [host, port] = addresses[0]!.split(':')
  const events = 'GET /1.0/events HTTP/1.1\r\nHost: any\r\n\r\n'
  const watch = (times: number): tls.TLSSocket => {
    const socket = tls.connect({ ...client, host, port: Number(port) })
    t.teardown(() => socket.destroy())
    socket.write(events.repeat(times))
    return socket
  }
  // Who is let in fails for its header, and takes no place.
  const isFull = async (): Promise<boolean> =>
    (await ask(`https://${addresses[0]!}/1.0/events`, { headers: { 'Last-Event-ID': 'x' } })).status === 503
  const many = watch(99)
  watch(1)
  await until(isFull, 'a hundred watchers')
  many.destroy()
  const isLetIn = async (): Promise<boolean> => String(await once(watch(1), 'data')).startsWith('HTTP/1.1 200')
  await until(isLetIn, 'the place of the first')
  await t.notThrowsAsync(until(isLetIn, 'the place of one behind it'))
})
