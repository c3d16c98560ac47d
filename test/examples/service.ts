/** The daemons of examples/daemon as processes, and what their clients do: requests, and events as they come. */
import type { ExecutionContext } from 'ava'
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import path from 'node:path'
import { text } from 'node:stream/consumers'
import { freePorts } from '../../lib/cli/node-process.js'
import { Authority } from '../support/certificates.js'
import { projectRoot } from '../support/readme-tables.js'
import { temporaryDirectory } from '../support/temporary.js'

const authority = new Authority()
/** As the example's `certificates.sh` makes them. */
export const member = authority.issue({ names: ['127.0.0.1'], usages: ['server', 'client'] })
export const client = authority.issue({ usages: ['client'] })

const program = path.join(projectRoot, 'examples', 'daemon', 'daemon.mjs')
/** A test that is killed cannot end them: they notice. */
const endWithUs = 'data:text/javascript,process.stdin.on("end",()=>process.exit()).resume()'

/** One daemon: it can be started again, as it was. */
export class Daemon {
  readonly #cwd: string
  readonly #flags: readonly string[]
  #child: ChildProcess | undefined
  /** Of both kinds, since it was started last. */
  output = ''

  constructor(cwd: string, flags: readonly string[]) {
    this.#cwd = cwd
    this.#flags = flags
  }

  /** Resolves when it says `ready`, or has ended: then with its status or signal. */
  async start(): Promise<number | NodeJS.Signals | 'ready'> {
    const args = ['--import', endWithUs, program, ...this.#flags]
    const child = spawn(process.execPath, args, { cwd: this.#cwd, stdio: ['pipe', 'pipe', 'pipe'] })
    this.#child = child
    this.output = ''
    const isReady = new Promise<'ready'>((resolve) => {
      for (const stream of [child.stdout, child.stderr])
        stream.setEncoding('utf8').on('data', (chunk: string) => {
          this.output += chunk
          if (/^ready$/m.test(this.output)) resolve('ready')
        })
    })
    return Promise.race([isReady, this.#end(child)])
  }

  async #end(child: ChildProcess): Promise<number | NodeJS.Signals> {
    const [status, signal] = (await once(child, 'close')) as [number | null, NodeJS.Signals | null]
    return status ?? signal!
  }

  /** Resolves with its status or signal. */
  async kill(signal: NodeJS.Signals): Promise<number | NodeJS.Signals | undefined> {
    const child = this.#child
    if (child === undefined || (child.exitCode ?? child.signalCode) !== null) return undefined
    const ended = this.#end(child)
    child.kill(signal)
    return ended
  }

  /** What it prints for a browser. */
  get link(): string {
    return /^https:\S+/m.exec(this.output)![0]
  }
}

/** A folder with certificates and nothing else. */
export function makeFolder(t: ExecutionContext): string {
  const folder = temporaryDirectory(t)
  writeCertificates(path.join(folder, 'certificates'), member)
  return folder
}

export function writeCertificates(folder: string, { cert, key, ca }: typeof member): void {
  mkdirSync(folder)
  for (const [name, pem] of Object.entries({ 'member.crt': cert, 'member.key': key, 'ca.crt': ca }))
    writeFileSync(path.join(folder, name), pem)
}

export interface Service {
  readonly daemons: readonly Daemon[]
  readonly addresses: readonly string[]
}

/** The first founds the cluster; all are ready, and their places in the cluster are given out. */
export async function startService(t: ExecutionContext, count: number): Promise<Service> {
  t.timeout(180_000)
  const folder = makeFolder(t)
  const addresses = (await freePorts(count)).map((port) => `127.0.0.1:${port}`)
  const daemons = addresses.map((address, i) => {
    const join = i === 0 ? [] : ['--join', addresses[0]!]
    const daemon = new Daemon(folder, ['--dir', `data/${i + 1}`, '--address', address, ...join])
    t.teardown(() => daemon.kill('SIGKILL'))
    return daemon
  })
  for (const daemon of daemons) {
    const how = await daemon.start()
    if (how !== 'ready') throw new Error(`a daemon ended with ${how}: ${daemon.output}`)
  }
  return { daemons, addresses }
}

// ------------------------------------------------------------------------------------------------------- clients

export interface Request {
  readonly method?: string
  /** An object is sent as JSON, a text as it is. */
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
  /** Default: the client's certificate. */
  readonly as?: { readonly cert?: string; readonly key?: string }
}

function send(url: string, { method = 'GET', body, headers = {}, as = client }: Request): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const { cert, key } = as
    const options = {
      method,
      headers,
      ca: member.ca,
      agent: false,
      ...(cert && { cert }),
      ...(key && { key }),
    } as const
    const request = https.request(url, options, resolve)
    request.once('error', reject)
    request.end(body === undefined || typeof body === 'string' ? body : JSON.stringify(body))
  })
}

export async function ask(url: string, request: Request = {}): Promise<{ status: number; value: unknown }> {
  const response = await send(url, request)
  return { status: response.statusCode!, value: JSON.parse(await text(response)) }
}

export interface ServiceEvent {
  readonly type: string
  readonly id: string | undefined
  readonly data: unknown
}

/** Hands over each event until the stream ends; resolves then, also when the daemon died. */
export async function follow(
  url: string,
  onEvent: (event: ServiceEvent) => void,
  headers: Request['headers'] = {},
): Promise<void> {
  const response = await send(url, { headers })
  let rest = ''
  try {
    for await (const chunk of response.setEncoding('utf8') as AsyncIterable<string>) {
      const events = (rest + chunk).split('\n\n')
      rest = events.pop()!
      for (const event of events) {
        const fields = new Map(event.split('\n').map((line) => line.split(/: (.*)/s) as [string, string]))
        onEvent({ type: fields.get('event')!, id: fields.get('id'), data: JSON.parse(fields.get('data')!) })
      }
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ECONNRESET') throw error
  }
}
