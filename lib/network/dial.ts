/**
 * Addresses, and connections made to them. Knows the address grammar (client-protocol §1.1). Does not know what is
 * said on a connection, nor when to try again.
 */
import dns from 'node:dns'
import net from 'node:net'
import { DqliteError, messageOf } from '../errors.js'

export const defaultPort = 8080

export type ParsedAddress =
  | { readonly kind: 'tcp'; readonly host: string; readonly port: number }
  /** `path` as the system takes it: an abstract name begins with NUL. */
  | { readonly kind: 'unix'; readonly path: string }

/** A longer one is refused: Node would cut it, and reach whoever has the same beginning. */
const unixBytesMax = 107

/**
 * `host[:port]`, `[v6][:port]`, bare `v6`, `@abstract`, `/path`. Hosts may be names, which C dqlite does not resolve.
 * Throws BAD_OPTION. Port 0 and `@` alone are for binding only.
 */
export function parseAddress(address: string): ParsedAddress {
  if (address.includes('\0')) throw badAddress(address, 'it contains NUL')
  if (/^[/@]/.test(address) && Buffer.byteLength(address.replace(/^@/, '')) > unixBytesMax)
    throw badAddress(address, `that of a Unix socket has at most ${unixBytesMax} bytes`)
  if (address.startsWith('/')) return { kind: 'unix', path: address }
  if (address.startsWith('@')) return { kind: 'unix', path: `\0${address.slice(1)}` }
  if (net.isIPv6(address)) return { kind: 'tcp', host: address, port: defaultPort }
  const match = /^(?:\[([^[\]]+)\]|([^[\]:@/\s]+))(?::(\d{1,5}))?$/.exec(address)
  if (match === null) throw badAddress(address, 'it should be host:port, [IPv6]:port, @name or /path')
  const [, v6, name, digits] = match
  if (v6 !== undefined && !net.isIPv6(v6)) throw badAddress(address, `${v6} is not an IPv6 address`)
  const port = digits === undefined ? defaultPort : Number(digits)
  if (port > 65_535) throw badAddress(address, `there is no port ${port}`)
  return { kind: 'tcp', host: v6 ?? name!, port }
}

/** What decides which addresses there can be: own dials have their own grammar, and TLS needs a name to ask a certificate for. */
export interface DialRules {
  readonly dial?: unknown
  readonly tls?: { readonly serverName?: string | undefined } | undefined
}

/** Undefined: somebody may be reached there. A leader takes any text for the address of a member, so lists of them may have others. */
export function whyUnreachable(address: string, { dial, tls }: DialRules): string | undefined {
  const needsHost = tls !== undefined && tls.serverName === undefined
  if (dial !== undefined && !needsHost) return undefined
  try {
    const parsed = parseAddress(address)
    if (parsed.kind === 'tcp' ? parsed.port === 0 : address === '@')
      return badAddress(address, 'it is for listening only').message
    if (parsed.kind === 'tcp' || !needsHost) return undefined
    return badAddress(address, 'it has no host that a certificate could be valid for, and tls.serverName is missing')
      .message
  } catch (error) {
    if (error instanceof DqliteError) return error.message
    throw error
  }
}

/** Every address of this machine, in all its spellings: no name for it that others could use. */
const wildcard = /^(?:(?:\[[0:.]+\]|[0.]+)(?::\d+)?|[0:]+)$/

/** Throws BAD_OPTION for an address at which one can listen and not be found. */
export function refuseWildcard(address: string): void {
  if (wildcard.test(address))
    throw new DqliteError(
      'BAD_OPTION',
      `option address is ${address}; it must be one at which the others reach this machine. Where to listen is option bind`,
    )
}

const badAddress = (address: string, why: string): DqliteError =>
  new DqliteError('BAD_OPTION', `address ${JSON.stringify(address)} cannot be used: ${why}`)

/** What both ends of a conversation need of a connection: a socket has it, and so has a link within the process. */
export interface Wire {
  on(event: 'data', listener: (chunk: Uint8Array) => void): unknown
  on(event: 'error', listener: (error: Error) => void): unknown
  on(event: 'end' | 'close' | 'drain', listener: () => void): unknown
  off(event: 'data', listener: (chunk: Uint8Array) => void): unknown
  off(event: 'error' | 'end' | 'close' | 'drain', listener: () => void): unknown
  write(chunk: Uint8Array): boolean
  pause(): unknown
  resume(): unknown
  isPaused(): boolean
  destroy(): unknown
  readonly destroyed: boolean
}

/**
 * To be asked while it is open. Not so a tunnel, nor TLS through one: such a stream may fail a write that it has delivered, and Node.js
 * calls that EPIPE, too.
 */
export const isSystemSocket = (wire: Wire): boolean =>
  wire instanceof net.Socket && (!('encrypted' in wire) || wire.localPort !== undefined)

/** Of a socket of the system: that has not taken the end of what was written. */
export const isShortWrite = ({ syscall, code }: NodeJS.ErrnoException): boolean =>
  syscall === 'write' && (code === 'EPIPE' || code === 'ECONNRESET')

/** The server's end of one. */
export interface ServerWire extends Wire {
  readonly writableNeedDrain: boolean
  /** Bytes that `destroy` would throw away. */
  readonly writableLength: number
  /** `done`: the bytes are not needed any more, and may become others. */
  write(chunk: Uint8Array, done?: (error?: Error | null) => void): boolean
  cork(): void
  uncork(): void
  /** What was written still leaves. */
  destroySoon(): void
}

/**
 * With TLS Node takes a write for idle until all of it has left; only the handle below shows that it moves. Undefined without
 * TLS, or where that handle is not as we know it.
 */
export function unsentBelowTls(socket: Wire): number | undefined {
  type Handle = { readonly _parent?: { readonly writeQueueSize?: number } }
  return (socket as { readonly _handle?: Handle | null })._handle?._parent?.writeQueueSize
}

export interface DialOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal
  /**
   * So many of a name's addresses go to the end of its list. The system puts the nearest first each time, whatever the name server says:
   * a member that joins by a name for all members would only ever reach itself.
   */
  readonly rotation?: number
}

export type Dial = (address: string, options: DialOptions) => Promise<net.Socket>

/**
 * A connected socket. Rejects with BAD_OPTION (no address), NO_CONNECTION (refused, no route, too slow) or ABORTED.
 * An error of the connection later on reaches its owner as 'close', and as 'error' if the owner listens to it.
 * `localAddress`: which of this machine's addresses to come from; by default the system decides.
 */
export async function dial(address: string, options: DialOptions, localAddress?: string): Promise<net.Socket> {
  const parsed = parseAddress(address)
  const { timeoutMs, signal, rotation = 0 } = options
  if (parsed.kind === 'tcp' && parsed.port === 0) throw badAddress(address, 'port 0 is for listening')
  if (signal?.aborted === true) throw aborted(address, signal)
  const connect = (host?: string): net.Socket =>
    parsed.kind === 'tcp'
      ? net.connect({
          host: host ?? parsed.host,
          port: parsed.port,
          noDelay: true,
          lookup: rotation === 0 ? lookup : rotatedLookup(rotation),
          ...(localAddress && { localAddress }),
        })
      : net.connect({ path: parsed.path })
  let socket = connect()
  let slowTimer: NodeJS.Timeout | undefined
  return new Promise((resolve, reject) => {
    const settle = (error: DqliteError | undefined): void => {
      clearTimeout(timer)
      clearTimeout(slowTimer)
      signal?.removeEventListener('abort', onAbort)
      socket.off('connect', onConnect)
      if (error === undefined) return resolve(socket)
      socket.destroy()
      reject(error)
    }
    const onConnect = (): void => settle(undefined)
    const onAbort = (): void => settle(aborted(address, signal!))
    const timer = setTimeout(
      () => settle(new DqliteError('NO_CONNECTION', `${address} did not accept a connection within ${timeoutMs} ms`)),
      timeoutMs,
    )
    // Stays: an error before the owner listens must not end the process. 'close' follows it and cannot be missed,
    // because `socket.destroyed` tells.
    const onError = (cause: Error): void => {
      const error = new DqliteError('NO_CONNECTION', `cannot connect to ${address}: ${explain(cause)}`, { cause })
      const slow = slowAddress(cause)
      if (slow === undefined) return settle(error)
      socket = connect(slow).once('connect', onConnect).on('error', onError)
      slowTimer = setTimeout(settle, slowAddressMsMax, error)
    }
    socket.once('connect', onConnect).on('error', onError)
    signal?.addEventListener('abort', onAbort, { once: true })
  })
}

/** For the second attempt at such an address. Then the dial fails: it may be dead, and another one listen again by now. */
const slowAddressMsMax = 1000

/**
 * Node gives each address of a name but the last 500 ms, even if the system has connected by then. One that is far away, or was
 * dialled before a long turn of the loop, may be the only one that listens.
 */
function slowAddress(error: Error): string | undefined {
  const attempts = (error instanceof AggregateError ? error.errors : []) as { code?: string; address?: string }[]
  return attempts.find(({ code }) => code === 'ETIMEDOUT')?.address
}

/** Those that run, or have just ended. */
const lookups = new Map<string, Promise<Parameters<Parameters<net.LookupFunction>[2]>>>()

/**
 * One look-up of a name at a time. None can be ended, and a process runs two at once: those of attempts that were given up would
 * queue without end, and every other name behind them. An address is kept for as long as it took, so that one which comes too
 * late for each attempt serves the next.
 */
const lookup: net.LookupFunction = (host, options, done) => {
  const key = JSON.stringify([host, options])
  let answer = lookups.get(key)
  if (answer === undefined) {
    const startMs = performance.now()
    answer = new Promise((resolve) => dns.lookup(host, options, (...result) => resolve(result)))
    lookups.set(key, answer)
    void answer.then(([error]) => {
      if (error) lookups.delete(key)
      else setTimeout(() => lookups.delete(key), performance.now() - startMs).unref()
    })
  }
  void answer.then((result) => done(...result))
}

const rotatedLookup =
  (rotation: number): net.LookupFunction =>
  (host, options, done) =>
    lookup(host, options, (error, found, family) => {
      if (!Array.isArray(found)) return done(error, found, family)
      const first = rotation % found.length
      done(error, [...found.slice(first), ...found.slice(0, first)])
    })

export const whenClosed = (socket: net.Socket): Promise<void> =>
  socket.closed ? Promise.resolve() : new Promise((resolve) => void socket.once('close', () => resolve()))

const explanations: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'nobody listens there',
  ENOENT: 'there is no such socket',
  ENOTFOUND: 'there is no such host',
  EAI_AGAIN: 'nobody could be asked for the address of that host',
  EHOSTUNREACH: 'there is no way to that host',
  ENETUNREACH: 'there is no way to that network',
}

/** In words, where we have any, with the code that one can look for. */
function explain(cause: Error): string {
  if (cause instanceof AggregateError) return [...new Set((cause.errors as Error[]).map(explain))].join('; ')
  const { code = '' } = cause as NodeJS.ErrnoException
  const words = explanations[code]
  return words === undefined ? cause.message : `${words} (${code})`
}

/**
 * An application's own dial, held to what it promises: in time, or not at all, and a socket. One that comes too late is
 * closed.
 */
export function guarded(custom: Dial): Dial {
  return (address, { timeoutMs, signal }) =>
    new Promise((resolve, reject) => {
      if (signal?.aborted === true) return reject(aborted(address, signal))
      // Ends the attempt, if it listens, whoever gives up.
      const attempt = new AbortController()
      let isSettled = false
      const settle = (error: unknown, socket?: net.Socket): void => {
        if (isSettled) return
        isSettled = true
        clearTimeout(timer)
        signal?.removeEventListener('abort', onAbort)
        if (socket !== undefined) return resolve(socket)
        attempt.abort(error)
        reject(error instanceof Error ? error : new Error(messageOf(error)))
      }
      const onAbort = (): void => settle(aborted(address, signal!))
      const timer = setTimeout(
        () => settle(new DqliteError('NO_CONNECTION', `no connection to ${address} within ${timeoutMs} ms`)),
        timeoutMs,
      )
      signal?.addEventListener('abort', onAbort, { once: true })
      const dialled = async (): Promise<void> => {
        const socket: unknown = await custom(address, { timeoutMs, signal: attempt.signal })
        if (!(socket instanceof net.Socket))
          throw new DqliteError('BAD_OPTION', 'option dial gave something that is not a net.Socket or tls.TLSSocket')
        // As dial's own: an error before the owner listens must not end the process.
        socket.on('error', () => socket.destroy())
        // Its 'close' may be over, and would be waited for.
        if (socket.destroyed) throw new DqliteError('NO_CONNECTION', 'option dial gave a socket that is closed')
        socket.setTimeout(0).removeAllListeners('timeout') // that was for connecting, and the owner sets its own
        if (isSettled) socket.destroy()
        else settle(undefined, socket.setNoDelay(true)) // or a message may wait 40 ms for the receipt of the last
      }
      dialled().catch((error: unknown) => settle(error))
    })
}

const aborted = (address: string, signal: AbortSignal): DqliteError =>
  new DqliteError('ABORTED', `connecting to ${address} was aborted`, { cause: signal.reason })
