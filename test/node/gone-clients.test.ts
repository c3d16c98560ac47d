/** A request that waits for the cluster counts towards no limit once its client has gone: nothing of it may be kept. */
import test from 'ava'
import assert from 'node:assert/strict'
import type { Request } from '../../lib/codec/client-protocol.js'
import { Handlers, type Client } from '../../lib/node/handlers.js'
import { isKept } from '../support/garbage.js'
import { startServer, until, WireClient, type TestServer } from '../support/wire.js'

interface Wait {
  readonly request: Exclude<Request, { type: 'connect' }>
  readonly cause: (server: TestServer) => unknown
}

const waits: Record<string, Wait> = {
  'a handover': { request: { type: 'leader' }, cause: ({ replicator }) => replicator.beginHandover() },
  'a majority': {
    request: { type: 'dump', name: 'test', isForLeader: true },
    cause: ({ replicator }) => (replicator.mayAnswerRead = false),
  },
  'a commit': {
    request: { type: 'watch', version: 0, waitMs: 0 },
    async cause(server) {
      server.replicator.auto = false
      const writer = await WireClient.open(server)
      writer.requestExec('CREATE TABLE a (x)')
      await until(() => server.replicator.commands.length === 1)
    },
  },
}

const never = (): never => assert.fail('nobody asks for that')
const handlersOf = ({ engine, replicator, executor }: TestServer): Handlers =>
  new Handlers({
    engine,
    replicator,
    executor,
    metadata: { failureDomain: 0, weight: 0 },
    metrics: never,
    limits: { oldPagesBytesMax: 0 },
    findBrokenWays: never,
  })

test("a watcher is told in the clients' share of the loop, and not if it has left by then", async (t) => {
  const server = await startServer()
  t.teardown(() => server.close())
  const handle = server.executor.open('test', false)
  t.teardown(() => handle.close())
  const [line, told]: [(() => void)[], string[]] = [[], []]
  const [, leaving] = ['stays', 'leaves'].map((name) => {
    const client = {
      handle,
      later: (work) => void line.push(work),
      answer: () => void told.push(name),
    } as Partial<Client> as Client
    handlersOf(server).handle(client, { type: 'watch', version: 0, waitMs: 0 }, new Uint8Array(8))
    return client
  })
  t.deepEqual(told, [])
  leaving!.onGone!()
  for (const work of line) work()
  t.deepEqual(told, ['stays'])
})

for (const [what, { request, cause }] of Object.entries(waits))
  test(`nothing is kept of a client that leaves while it waits for ${what}`, async (t) => {
    const server = await startServer()
    t.teardown(() => server.close())
    await cause(server)
    const handlers = handlersOf(server)
    const handle = server.executor.open('test', false)
    t.teardown(() => handle.close())
    const askAndLeave = (): WeakRef<object>[] => {
      const [client, asked, body] = [{ handle } as Client, { ...request }, new Uint8Array(8)]
      handlers.handle(client, asked, body)
      client.onGone?.()
      return [client, asked, body].map((each) => new WeakRef(each))
    }
    for (const reference of askAndLeave()) t.false(await isKept(reference))
  })
