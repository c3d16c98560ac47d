/**
 * Mutual TLS around connections. Knows the handshakes that we begin, who is at the other end of any, and how to say why
 * one failed. Does not know what is said inside, nor where certificates come from.
 */
import type { X509Certificate } from 'node:crypto'
import type net from 'node:net'
import type { Duplex } from 'node:stream'
import type tls from 'node:tls'
import { DqliteError } from '../errors.js'
import type { Server } from '../raft/types.js'
import { mayServe, whyNot, type Credentials, type Shown } from './credentials.js'
import { nodeCrypto, nodeTls } from './openssl.js'
import { beyondLimits } from './tls-limits.js'

interface DialOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal
}

/** `X509Certificate` looks for PEM first, and would find one that the holder has had written into his subject. */
const fromDer = (der: Buffer): X509Certificate =>
  new (nodeCrypto().X509Certificate)(
    `-----BEGIN CERTIFICATE-----\n${der.toString('base64').replace(/.{64}(?!$)/g, '$&\n')}\n-----END CERTIFICATE-----\n`,
  )

/**
 * Before TLS is put on `raw`. If that is TLS itself, and what carries it closes first, Node's inner socket begins to wait for its
 * 'close' amid that very event, and never has one of its own (Node 26.15). So those who come to listen just then are told.
 */
export function passOnClose(raw: Duplex): void {
  if (!(raw instanceof nodeTls().TLSSocket)) return
  raw.prependOnceListener('close', () => {
    const told = raw.rawListeners('close')
    process.nextTick(() => {
      for (const listener of raw.rawListeners('close')) if (!told.includes(listener)) listener.call(raw, false)
    })
  })
}

// --------------------------------------------------------------------------------------------------------- dialling

/**
 * TLS on the connections that `dial` makes. Who answers must show a certificate from our authorities that is valid for
 * the address. Rejects as `dial` does, and with NO_CONNECTION when the handshake fails.
 */
export function tlsDial(
  dial: (address: string, options: DialOptions) => Promise<Duplex>,
  credentials: Shown,
): (address: string, options: DialOptions) => Promise<tls.TLSSocket> {
  return async (address, options) => {
    const name = credentials.nameOf(address)
    const endMs = performance.now() + options.timeoutMs
    const raw = await dial(address, options)
    return handshake(raw, address, name, credentials, { ...options, timeoutMs: endMs - performance.now() })
  }
}

function handshake(
  raw: Duplex,
  address: string,
  name: string,
  credentials: Shown,
  { timeoutMs, signal }: DialOptions,
): Promise<tls.TLSSocket> {
  return new Promise((resolve, reject) => {
    const fail = (why: string, cause?: Error): DqliteError => noTls(address, why, cause)
    // What ends the plain connection ends the TLS one, which says so.
    raw.on('error', () => undefined)
    passOnClose(raw)
    const socket = nodeTls().connect({
      socket: raw,
      secureContext: credentials.current.context,
      rejectUnauthorized: true, // else NODE_TLS_REJECT_UNAUTHORIZED decides
      // An IP address has no place there (RFC 6066 §3).
      ...(/[A-Za-z]/.test(name) && !name.includes(':') && { servername: name }),
      checkServerIdentity: (_, { raw: der }) => {
        const why = whyNot(fromDer(der), name)
        if (why === undefined) return undefined
        return Object.assign(new Error(`its certificate is not its own: ${why}`), { code: foreignName })
      },
    })
    const settle = (error?: DqliteError): void => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', onAbort)
      socket.off('secureConnect', onSecure).off('close', onClose)
      if (error === undefined) return resolve(socket)
      socket.destroy()
      raw.destroy()
      reject(error)
    }
    const onSecure = (): void => settle()
    const onClose = (): void => settle(fail('it closed the connection during the handshake; it may not speak TLS'))
    const onAbort = (): void =>
      settle(new DqliteError('ABORTED', `connecting to ${address} was aborted`, { cause: signal?.reason }))
    const timer = setTimeout(
      () => settle(fail('it did not finish the handshake in time; it may not speak TLS')),
      Math.max(0, timeoutMs),
    )
    socket.once('secureConnect', onSecure)
    socket.once('close', onClose)
    signal?.addEventListener('abort', onAbort, { once: true })
    // Stays, as dial's does: an error before the owner listens must not end the process.
    socket.on('error', (cause: Error) => settle(fail(explain(cause), cause)))
    if (signal?.aborted === true) onAbort()
  })
}

const noTls = (address: string, why: string, cause?: Error): DqliteError =>
  new DqliteError('NO_CONNECTION', `no TLS connection to ${address}: ${why}`, {
    cause,
    retry: cause !== undefined && isRefusal(cause) ? 'no' : 'safe',
  })

/** As Node's own check of names says it. */
const foreignName = 'ERR_TLS_CERT_ALTNAME_INVALID'

/** Certificates do not suit, or there is no TLS: trying again changes nothing. Who hangs up may only be restarting. */
function isRefusal(cause: Error): boolean {
  const { code = '' } = cause as NodeJS.ErrnoException
  return code !== 'ECONNRESET' && (code === foreignName || code in explanations || alertOf(cause) !== undefined)
}

const explanations: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CERT_NOT_YET_VALID: 'its certificate is not valid yet',
  CERT_REVOKED: 'its certificate is revoked',
  INVALID_PURPOSE:
    'its certificate is not meant for a TLS server, or for a client if it has dialled (see its key usage)',
  DEPTH_ZERO_SELF_SIGNED_CERT: 'its certificate is not from an authority in tls.ca',
  SELF_SIGNED_CERT_IN_CHAIN: 'its certificate is not from an authority in tls.ca',
  UNABLE_TO_GET_ISSUER_CERT: 'its certificate is not from an authority in tls.ca',
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: 'its certificate is not from an authority in tls.ca',
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: 'its certificate is not from an authority in tls.ca',
  CERT_SIGNATURE_FAILURE: 'its certificate is not from the authority in tls.ca that it names',
  ECONNRESET: 'it closed the connection during the handshake; it may not speak TLS',
  ERR_SSL_WRONG_VERSION_NUMBER: 'it does not speak TLS',
  ERR_SSL_PACKET_LENGTH_TOO_LONG: 'it does not speak TLS',
  ...beyondLimits,
}

/** In words, where we have any: OpenSSL's own have the addresses of its memory in them. */
export function explain(cause: Error): string {
  const { code = '' } = cause as NodeJS.ErrnoException
  return explanations[code] ?? explainBreak(cause)
}

/** As `explain`, for any connection that was made. With TLS 1.3 only then has the other end looked at our certificate. */
export function explainBreak(cause: Error): string {
  const { library, reason } = cause as { readonly library?: string; readonly reason?: string }
  return alertOf(cause) ?? (library !== undefined && reason !== undefined ? `TLS: ${reason}` : cause.message)
}

/** `ERR_SSL_TLSV1_ALERT_UNKNOWN_CA`: what the other end says of us. What stands before `ALERT` changes with OpenSSL's version. */
export function alertOf({ code = '' }: NodeJS.ErrnoException): string | undefined {
  const match = /^ERR_SSL_(?:SSL|TLS).*?_ALERT_(.*)$/.exec(code)
  return match === null ? undefined : `it refused us: ${match[1]!.toLowerCase().replaceAll('_', ' ')}`
}

/**
 * The end of a handshake that had seemed to succeed, as `tlsDial` would have told it: with TLS 1.3 the other end looks at our
 * certificate when we have begun to send, and reads nothing of that if it refuses. Undefined: any other break.
 */
export function lateRefusal(address: string, cause: NodeJS.ErrnoException): DqliteError | undefined {
  return alertsOfHandshakes.test(cause.code ?? '') ? noTls(address, explain(cause), cause) : undefined
}

/** RFC 8446 §6.2. `decrypt_error` is a wrong signature, as of another authority with the same name. */
const alertsOfHandshakes = /_ALERT_.*(?:CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR|ACCESS_DENIED|HANDSHAKE_FAILURE)/

// -------------------------------------------------------------------------------------------------------- who it is

/** Not by `getPeerX509Certificate`, which never frees the chain behind it: 400 KB for each connection, if somebody wants. */
function shownBy(socket: tls.TLSSocket): X509Certificate | undefined {
  const der = (socket.getPeerCertificate() as { readonly raw?: Buffer } | null)?.raw
  return der && fromDer(der)
}

/** Why whoever is at the other end may not be here; undefined: its certificate comes from our authorities. */
export function whyUnauthorized(socket: tls.TLSSocket): string | undefined {
  if (socket.authorized) return undefined
  const code = String(socket.authorizationError)
  // Node's word for none, too. What a stranger shows is not read without need.
  if (code === 'UNABLE_TO_GET_ISSUER_CERT' && shownBy(socket) === undefined)
    return 'a certificate is needed, and none was shown'
  return (explanations[code] ?? `its certificate is refused: ${code}`).replace(/^its certificate/, 'your certificate')
}

const authorizedOf = (socket: net.Socket): X509Certificate | undefined =>
  socket instanceof nodeTls().TLSSocket && socket.authorized ? shownBy(socket) : undefined

/** Why this is not the member at `address`; undefined: its certificate is valid for it. */
export function whyNotMember(
  socket: net.Socket,
  address: string,
  credentials: Credentials,
  certificate = authorizedOf(socket),
): string | undefined {
  if (certificate === undefined) return 'it has shown no certificate'
  let name: string
  try {
    name = credentials.nameOf(address)
  } catch (error) {
    return (error as Error).message
  }
  const why = whyNot(certificate, name)
  if (why !== undefined) return `its certificate is not that of ${address}: ${why}`
  return mayServe(certificate) ? undefined : 'its certificate is not meant for a TLS server, as that of a member is'
}

type Member = Pick<Server, 'id' | 'address'>
type Peer = Member & { readonly socket: net.Socket }

/** `whyNotPeer` by those who are `known` at each call. Who has passed is looked at again only when they have changed. */
export function judgeOfPeers(
  known: () => readonly Member[],
  credentials: Credentials,
): (peer: Peer) => string | undefined {
  const passed = new WeakMap<Peer, readonly Member[]>()
  return (peer) => {
    const members = known()
    const before = passed.get(peer)
    if (before !== undefined && areSame(before, members)) return undefined
    const why = whyNotPeer(peer, members, credentials)
    if (why === undefined) passed.set(peer, members)
    return why
  }
}

const areSame = (one: readonly Member[], other: readonly Member[]): boolean =>
  one.length === other.length && one.every(({ id, address }, i) => id === other[i]!.id && address === other[i]!.address)

/**
 * Why a peer is not who it says. It chooses the address that it announces, so its certificate must also be valid for one that
 * `known` has for its id; or, if there is none, for that of any of them. With nobody known its own word is all there is.
 */
function whyNotPeer(
  { id, address, socket }: Peer,
  known: readonly Member[],
  credentials: Credentials,
): string | undefined {
  const certificate = authorizedOf(socket)
  const why = whyNotMember(socket, address, credentials, certificate)
  if (why !== undefined || known.length === 0) return why
  const fits = (member: Member): boolean => whyNotMember(socket, member.address, credentials, certificate) === undefined
  const own = known.filter((member) => member.id === id)
  if (own.length === 0) return known.some(fits) ? undefined : 'its certificate is not that of any member'
  return own.some(fits) ? undefined : `its certificate is not that of ${own[0]!.address}, where that member is`
}
