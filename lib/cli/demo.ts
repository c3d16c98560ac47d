/**
 * `dqlite demo`: a key-value store over HTTP in a process that is a member, with the flags and answers of go-dqlite's
 * (client-protocol §14.2). Knows HTTP and one table.
 *
 *   PUT /KEY, the value as body   200 done
 *   GET /KEY                      200 the value, 500 "sql: no rows in result set"
 */
import { once } from 'node:events'
import http from 'node:http'
import type { App } from '../app/app.js'
import type { Client } from '../client/client.js'
import { DqliteError, messageOf } from '../errors.js'
import { parseAddress } from '../network/dial.js'
import { tlsOfGo } from './cluster-client.js'
import type { GoTlsFlags } from './cluster-flags.js'
import type { MemberFlags } from './member-flags.js'
import { runAsMember, whenAborted } from './member-process.js'
import { say, tell } from './output.js'

export interface DemoFlags extends MemberFlags, GoTlsFlags {
  readonly api: string
  readonly verbose?: boolean
}

const findTable = "SELECT 1 FROM sqlite_master WHERE name = 'model'"
const createTable = 'CREATE TABLE IF NOT EXISTS model (key TEXT, value TEXT, UNIQUE(key))'
// Bytes both ways: a body need not be text that JavaScript can hold.
const select = 'SELECT CAST(value AS BLOB) FROM model WHERE key = ?'
const upsert = 'INSERT OR REPLACE INTO model(key, value) VALUES(?, CAST(? AS TEXT))'

/** A larger body is refused with status 413. */
const valueBytesMax = 16 * 1024 * 1024
/** For requests that run when the process is asked to end; then their connections are closed. */
const drainMs = 5000

export async function demo(flags: DemoFlags): Promise<void> {
  const { host, port } = apiAddress(flags.api)
  await runAsMember({
    flags,
    ...(await tlsOfGo(flags)),
    run: async (app, ending) => {
      if (flags.verbose === true) narrate(app)
      // A leader of C dqlite lets no writer wait.
      const db = app.db('demo', { retryBusy: true })
      // Asked first: a full disk refuses every write, also one that would change nothing, and reads are still served.
      if ((await db.query(findTable, [], { signal: ending })).length === 0)
        await db.exec(createTable, [], { signal: ending })
      const server = http.createServer((request, response) => void answer(db, request, response))
      // Nobody listens before the member is ready: who can connect can ask.
      server.listen({ host, port })
      await once(server, 'listening').catch((cause: NodeJS.ErrnoException) => {
        if (cause.code === 'EADDRINUSE')
          throw new DqliteError('ADDRESS_IN_USE', `somebody else listens at ${flags.api}; --api takes another address`)
        throw new DqliteError('BAD_OPTION', `cannot listen at ${flags.api}: ${cause.message}`, { cause })
      })
      say(`ready http://${flags.api}`)
      await whenAborted(ending)
      const closed = once(server, 'close')
      server.close()
      const timer = setTimeout(() => server.closeAllConnections(), drainMs)
      await closed
      clearTimeout(timer)
    },
  })
}

/** As Go takes it: without a host, every interface. */
function apiAddress(text: string): { readonly host?: string; readonly port: number } {
  const everywhere = text.startsWith(':')
  const parsed = parseAddress(everywhere ? `localhost${text}` : text)
  if (parsed.kind !== 'tcp')
    throw new DqliteError('BAD_OPTION', `option --api is ${JSON.stringify(text)}; it must be host:port`)
  return everywhere ? { port: parsed.port } : { host: parsed.host, port: parsed.port }
}

function narrate(app: App): void {
  const leads = (leader = app.leader): void => tell(leader === undefined ? 'nobody leads' : `${leader.address} leads`)
  leads()
  app.on('leader', leads)
  app.on('role', (role) => tell(role === undefined ? 'this is no member any more' : `this member is ${role} now`))
  app.on('member', ({ before, after }) => {
    if (after === undefined) tell(`${before?.address} is no member any more`)
    else if (after.id !== app.id) tell(`${after.address} is ${after.role}`)
  })
}

async function answer(db: Client, request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
  const respond = (status: number, body: string | Uint8Array): void => {
    response.statusCode = status
    response.setHeader('Content-Type', 'text/plain; charset=utf-8')
    response.setHeader('X-Content-Type-Options', 'nosniff') // a value is whatever somebody has put there
    response.end(body)
  }
  // It has none while an earlier answer is under way. This request would overtake that one, and each would keep a value in memory.
  if (response.socket === null) return respond(429, 'one request at a time\n')
  try {
    const key = keyOf(request)
    if (key === undefined) return respond(400, 'bad path\n')
    if (request.method === 'GET') {
      const [row] = await db.query<[Uint8Array | null]>(select, [key], { rowMode: 'array' })
      return row === undefined ? respond(500, 'sql: no rows in result set\n') : respond(200, row[0] ?? '')
    }
    if (request.method !== 'PUT') return respond(500, 'unsupported method\n')
    const value = await bodyOf(request)
    if (value === undefined) {
      response.setHeader('Connection', 'close') // what it still sends is not read
      return respond(413, `a value has at most ${valueBytesMax} bytes\n`)
    }
    await db.exec(upsert, [key, value])
    return respond(200, 'done')
  } catch (error) {
    // Who has gone hears nothing.
    if (!response.destroyed) respond(500, `${messageOf(error)}\n`)
  }
}

function keyOf({ url = '' }: http.IncomingMessage): string | undefined {
  try {
    return decodeURIComponent(url.replace(/\?.*$/s, '')).replace(/^\/+/, '')
  } catch {
    return undefined // %ff and the like: no text
  }
}

/** Undefined: too large. */
async function bodyOf(request: http.IncomingMessage): Promise<Buffer | undefined> {
  const chunks: Buffer[] = []
  let bytes = 0
  // Destroying the request would take the answer's connection with it.
  for await (const chunk of request.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > valueBytesMax) return undefined
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}
