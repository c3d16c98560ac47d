/**
 * Who we are and whom we trust: the option `tls` as certificates that were checked, read again when their files have
 * changed. Knows what makes a certificate somebody's. Does not know connections. Never says what is in a key.
 */
import assert from 'node:assert/strict'
import type { KeyObject, X509Certificate } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import net from 'node:net'
import { isAbsolute, resolve } from 'node:path'
import type tls from 'node:tls'
import { DqliteError } from '../errors.js'
import { tlsOptions, type TlsOptions } from '../options.js'
import { parseAddress } from './dial.js'
import { beginInBase64, mayHoldKey } from './key-text.js'
import { nodeCrypto, nodeTls } from './openssl.js'
import { limitHandshakes } from './tls-limits.js'

/** What `tls.createServer` and `tls.createSecureContext` take. */
export interface Pem {
  readonly cert: Buffer
  readonly key: Buffer
  readonly ca: Buffer
}

/** What a handshake needs. */
export type Shown = Pick<Credentials, 'current' | 'nameOf'>

/** Why a member at this address would not be accepted by its like; undefined: it would. */
export type Trial = (shown: Shown, address: string) => Promise<string | undefined>

export interface CredentialsOptions {
  /** Of a member: what others know it by. Its certificate must be valid for that. */
  readonly address?: string
  /** Files have changed and cannot be used, and what was read before goes on being used; or its time is nearly over. */
  readonly onWarning?: (text: string) => void
}

const materials = ['cert', 'key', 'ca'] as const
type Material = (typeof materials)[number]

/** RFC 5280 §4.2.1.12. A certificate that lists no usage may be used for everything. */
const serverUsage = '1.3.6.1.5.5.7.3.1'
const clientUsage = '1.3.6.1.5.5.7.3.2'
/** Files are looked at when a connection needs them, and at most this often. */
const lookPauseMs = 1000
/** Of RSA, at the level of security that Node sets for OpenSSL. */
const keyBitsMin = 2048
const pemBytesMax = 1024 * 1024
/** A certificate is ending in the last tenth of its life, by when whoever renews it should have; a long one in its last 30 days. */
const endingFraction = 0.1
const endingMsMax = 30 * 86_400_000
/** Certificates that were issued together end within this time of each other. No more: meanwhile a busy leader finds no heir either. */
const nearlyOverMs = 3_600_000
const watchPauseMs = 60_000

const bad = (text: string): DqliteError => new DqliteError('BAD_OPTION', text)

interface Loaded {
  readonly pem: Pem
  readonly context: tls.SecureContext
  /** Of what was read. */
  readonly digest: string
  readonly chain: X509Certificate[]
  readonly authorities: X509Certificate[]
  /** Once somebody has asked: among many authorities it is dear to find, and clients never do. */
  firstToEnd?: X509Certificate
}

/** `outOfTime`: it has expired, or is not valid yet. */
export type Validity = 'good' | 'nearlyOver' | 'outOfTime'

export class Credentials {
  readonly #options: TlsOptions
  readonly #address: string | undefined
  readonly #warn: (text: string) => void
  readonly #hasFiles: boolean
  #loaded: Loaded
  /** From `prove` on. */
  #onLoaded: ((loaded: Loaded) => void) | undefined
  #marks: string
  #lookedAtMs: number
  #warned = ''

  /** Throws BAD_OPTION that names the option of `tls` and why it cannot be used. */
  constructor(options: TlsOptions, { address, onWarning = () => undefined }: CredentialsOptions = {}) {
    this.#options = forRereading(options)
    this.#address = address
    this.#warn = onWarning
    this.#hasFiles = materials.some((name) => pathOf(this.#options[name]) !== undefined)
    // Before the contents: a file that changes in between is read again.
    this.#marks = this.#marksOfFiles()
    this.#loaded = this.#load()
    this.#lookedAtMs = performance.now()
  }

  /** For the next connection. The same objects as before while nothing has changed. */
  get current(): { readonly pem: Pem; readonly context: tls.SecureContext } {
    this.#lookIfDue()
    return this.#loaded
  }

  /** For how long others will accept the certificate; less than 0: they do not any more. */
  get time(): { readonly leftMs: number; readonly isEnding: boolean } {
    this.#lookIfDue()
    return timeOf(this.#loaded)
  }

  /** By this machine's clock. While it is good no file is looked at: this is asked many times a second. */
  get validity(): Validity {
    if (validityOf(this.#loaded) === 'good') return 'good'
    this.#lookIfDue()
    return validityOf(this.#loaded)
  }

  /**
   * Warns when the certificate is ending, again whenever half of what was left has passed, and when it is over: connections
   * that exist go on, so nothing else shows it before the next restart. Until the function that it returns is called.
   */
  watch(): () => void {
    let warned: { readonly validTo: string; readonly againBelowMs: number } | undefined
    const look = (): void => {
      const { leftMs, isEnding } = this.time
      const { subject, validTo } = firstToEnd(this.#loaded)
      if (!isEnding) warned = undefined // the clock may have been ahead
      if (!isEnding || (warned?.validTo === validTo && leftMs >= warned.againBelowMs)) return
      warned = { validTo, againBelowMs: leftMs < 0 ? -Infinity : leftMs / 2 }
      this.#warn(
        `the certificate "${oneLine(subject)}" ${leftMs < 0 ? 'expired' : 'expires'} on ${validTo}; ` +
          'after that no new connection of this member is accepted: renew it',
      )
    }
    look()
    const timer = setInterval(look, watchPauseMs).unref()
    return () => clearInterval(timer)
  }

  #lookIfDue(): void {
    if (!this.#hasFiles || performance.now() - this.#lookedAtMs < lookPauseMs) return
    this.#lookedAtMs = performance.now()
    if (this.#marksOfFiles() === this.#marks) return
    try {
      this.reload()
    } catch (error) {
      // Half of them may have been replaced so far: the next connection looks again.
      this.#warnOfUnused(error)
    }
  }

  #warnOfUnused(error: unknown): void {
    const text = `the changed TLS files are not used: ${(error as Error).message}`
    if (text !== this.#warned) this.#warn(text)
    this.#warned = text
  }

  /**
   * Of a member. Rejects with BAD_OPTION if what was read fails the trial. What is read later is tried, too, which takes some
   * milliseconds: if it fails there is a warning, and the last that has passed is used again.
   */
  async prove(trial: Trial): Promise<void> {
    let passed = this.#loaded
    await this.#try(trial, passed)
    // One after the other: a refusal comes sooner than a success, and would go back behind files that are about to pass.
    let trials = Promise.resolve()
    this.#onLoaded = (loaded) => {
      trials = trials
        .then(() => this.#try(trial, loaded))
        .then(
          () => void (passed = loaded),
          (error: unknown) => {
            if (this.#loaded !== loaded) return // a later one has its own trial
            this.#loaded = passed
            this.#warnOfUnused(error)
          },
        )
    }
    if (this.#loaded !== passed) this.#onLoaded(this.#loaded)
  }

  async #try(trial: Trial, current: Loaded): Promise<void> {
    assert(this.#address !== undefined)
    const why = await trial({ current, nameOf: (address) => this.nameOf(address) }, this.#address)
    if (why !== undefined) throw this.#refused(`it, or one of its authorities, fails a handshake with itself (${why})`)
  }

  #refused(why: string): DqliteError {
    return bad(`option tls.cert: other members would refuse the certificate of ${this.#address}: ${why}`)
  }

  /** Reads the files now. Throws BAD_OPTION, and goes on with what there is, if they cannot be used. */
  reload(): void {
    const marks = this.#marksOfFiles()
    const loaded = this.#load()
    this.#marks = marks
    this.#warned = ''
    if (loaded.digest === this.#loaded.digest) return
    this.#loaded = loaded
    this.#onLoaded?.(loaded)
  }

  /** What the certificate of whoever is at this address must be valid for. Throws BAD_OPTION: nothing says. */
  nameOf(address: string): string {
    if (this.#options.serverName !== undefined) return this.#options.serverName
    const parsed = parseAddress(address)
    if (parsed.kind === 'tcp') return parsed.host
    throw bad(`option tls.serverName is missing: ${address} has no host that a certificate could be valid for`)
  }

  #load(): Loaded {
    const pem = {
      cert: read('cert', this.#options.cert),
      key: read('key', this.#options.key),
      ca: read('ca', this.#options.ca),
    }
    const chain = parseCertificates('cert', pem.cert)
    const authorities = parseCertificates('ca', pem.ca)
    const certificate = chain[0]!
    if (!certificate.checkPrivateKey(parseKey(pem.key)))
      throw bad('option tls.key is not the key of the certificate in tls.cert')
    const whyNotNow = whyOutOfTime(certificate)
    if (whyNotNow !== undefined) throw bad(`option tls.cert: the certificate ${whyNotNow}`)
    checkUsage(certificate, clientUsage, 'client')
    if (this.#address !== undefined) {
      checkUsage(certificate, serverUsage, 'server')
      const why =
        whyNot(certificate, this.nameOf(this.#address)) ??
        whyNotFrom(authorities, chain, pem.ca) ??
        whyLapsed(authorities, chain, pem.ca) ??
        whyNoAuthority(authorities, chain, pem.ca) ??
        whyWeak(authorities, chain, pem.ca)
      if (why !== undefined) throw this.#refused(why)
    }
    const hash = nodeCrypto().createHash('sha256')
    for (const name of materials) hash.update(`${pem[name].byteLength} `).update(pem[name])
    return { pem, context: createContext(pem), digest: hash.digest('hex'), chain, authorities }
  }

  #marksOfFiles(): string {
    return materials
      .map((name) => {
        const path = pathOf(this.#options[name])
        return path === undefined ? '' : markOf(path)
      })
      .join('\n')
  }
}

/** Differs once the file has been replaced or written; a link counts as what it leads to. */
function markOf(path: string): string {
  try {
    const { dev, ino, size, mtimeMs, ctimeMs } = statSync(path)
    return [dev, ino, size, mtimeMs, ctimeMs].join(' ')
  } catch (cause) {
    // Reading it says what is wrong.
    return (cause as NodeJS.ErrnoException).code ?? 'unknown'
  }
}

// ------------------------------------------------------------------------------------------------ certificates

/** Why a certificate is not one of this host or address; undefined: it is. Its common name says nothing (RFC 6125). */
export function whyNot(certificate: X509Certificate, name: string): string | undefined {
  // A zone (`fe80::1%eth0`) is in no certificate, and `checkIP` throws for it.
  const valid =
    net.isIP(name) === 0
      ? certificate.checkHost(name, { subject: 'never' })
      : certificate.checkIP(name.replace(/%.*/, ''))
  if (valid !== undefined) return undefined
  return `it is not valid for ${name}, but for ${certificate.subjectAltName ?? 'no name at all'}`
}

/** Not behind a `#`, by which people take one out of a file. */
const certificateStart = /-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----(?<!#.*)/g
const lineFeed = 0x0a

/** All of them, one at least. Of authorities TLS would take those before a damaged one, or none of DER, and say nothing. */
function parseCertificates(name: Material, pem: Buffer): X509Certificate[] {
  const starts = [...pem.toString('latin1').matchAll(certificateStart)]
  if (starts.length === 0) throw bad(`option tls.${name} holds no certificate in PEM form`)
  return starts.map(({ index }, i) => {
    const damaged = `option tls.${name}: certificate ${i + 1} is damaged: cut off, indented, or not on lines of its own`
    if (index > 0 && pem[index - 1] !== lineFeed) throw bad(damaged) // TLS would pass over it
    try {
      return new (nodeCrypto().X509Certificate)(pem.subarray(index))
    } catch {
      throw bad(damaged)
    }
  })
}

/** TLS follows a chain up to who has issued his own certificate, unless `openssl x509 -addtrust` has marked one before. */
function whyNotFrom(authorities: X509Certificate[], chain: X509Certificate[], ca: Buffer): string | undefined {
  if (!isFrom(authorities, chain)) return 'it is not from an authority in tls.ca'
  const roots = authorities.filter(({ subject, issuer }) => subject === issuer)
  if (ca.includes('BEGIN TRUSTED') || isFrom(roots, [...chain, ...authorities])) return undefined
  return 'tls.ca lacks the root, the self-signed certificate that its authority comes from'
}

/** The end of a sentence about it; undefined: it is valid now. */
function whyOutOfTime({ validFrom, validTo }: X509Certificate): string | undefined {
  if (Date.now() > Date.parse(validTo)) return `expired on ${validTo}`
  return Date.now() < Date.parse(validFrom) ? `is not valid before ${validFrom}` : undefined
}

/** Files keep authorities whose time is over, beside their successors: only one that the chain cannot do without counts. */
function whyLapsed(authorities: X509Certificate[], chain: X509Certificate[], ca: Buffer): string | undefined {
  const lapsed = [...chain.slice(1), ...authorities].filter((each) => whyOutOfTime(each) !== undefined)
  const missed = firstMissed(lapsed, authorities, chain, ca)
  return missed && `its authority ${oneLine(missed.subject)} ${whyOutOfTime(missed)}`
}

/** Of the end of a chain TLS asks less: an old root has no extensions, and one that is marked as trusted may be anybody's. */
function whyNoAuthority(authorities: X509Certificate[], chain: X509Certificate[], ca: Buffer): string | undefined {
  if (ca.includes('BEGIN TRUSTED')) return undefined
  const unfit = [...chain.slice(1), ...authorities].filter((each) => !each.ca && each.subject !== each.issuer)
  const missed = firstMissed(unfit, authorities, chain, ca)
  return missed && `its issuer ${oneLine(missed.subject)} is no authority: it lacks basicConstraints=CA:TRUE`
}

/** TLS finds that out only in a handshake, but for the member's own key. Nobody looks at the signature of a root. */
function whyWeak(authorities: X509Certificate[], chain: X509Certificate[], ca: Buffer): string | undefined {
  if (nodeTls().DEFAULT_CIPHERS.includes('@SECLEVEL=0')) return undefined
  const mayBeRoot = (each: X509Certificate): boolean =>
    each.subject === each.issuer ||
    (ca.includes('BEGIN TRUSTED') && authorities.some(({ raw }) => raw.equals(each.raw)))
  const isSignedWeakly = (each: X509Certificate): boolean =>
    /sha1|md5/i.test(each.signatureAlgorithm ?? '') && !mayBeRoot(each)
  const ofSignature = (each: X509Certificate): string =>
    `is signed by ${each.signatureAlgorithm}; replace it by one with SHA-256`
  if (isSignedWeakly(chain[0]!)) return `it ${ofSignature(chain[0]!)}`
  const weak = [...chain.slice(1), ...authorities].filter((each) => isSignedWeakly(each) || hasShortKey(each))
  const missed = firstMissed(weak, authorities, chain, ca)
  if (missed === undefined) return undefined
  const weakness = isSignedWeakly(missed)
    ? ofSignature(missed)
    : `has too short a key; replace it by one of ${keyBitsMin} bits or more`
  return `its authority ${oneLine(missed.subject)} ${weakness}`
}

/** By OpenSSL's own verdict, whose level may have been lowered. That takes a millisecond, and there may be hundreds. */
function hasShortKey(certificate: X509Certificate): boolean {
  try {
    const { modulusLength = Infinity } = certificate.publicKey.asymmetricKeyDetails ?? {}
    if (modulusLength < keyBitsMin) nodeTls().createSecureContext({ cert: certificate.toString() })
    return false
  } catch (error) {
    // Or it is of a kind that Node does not know: that matters only to whom it has signed for.
    return (error as NodeJS.ErrnoException).code === 'ERR_SSL_EE_KEY_TOO_SMALL'
  }
}

const endOf = ({ validTo }: X509Certificate): number => Date.parse(validTo)

const isValidAt = (certificate: X509Certificate, atMs: number): boolean =>
  Date.parse(certificate.validFrom) <= atMs && atMs <= endOf(certificate)

/** Ours, or that of an authority which it cannot do without: the one that expires first. */
function firstToEnd(loaded: Loaded): X509Certificate {
  return (loaded.firstToEnd ??= lastOf(loaded, wayUp(loaded, Date.now()) ?? [loaded.chain[0]!]))
}

function timeOf(loaded: Loaded): Credentials['time'] {
  const { validFrom, validTo } = firstToEnd(loaded)
  const leftMs = Date.parse(validTo) - Date.now()
  const lifeMs = Date.parse(validTo) - Date.parse(validFrom)
  return { leftMs, isEnding: leftMs < Math.min(lifeMs * endingFraction, endingMsMax) }
}

function validityOf(loaded: Loaded): Validity {
  const { leftMs, isEnding } = timeOf(loaded)
  if (leftMs < 0 || whyOutOfTime(loaded.chain[0]!) !== undefined) return 'outOfTime'
  return isEnding && leftMs < nearlyOverMs ? 'nearlyOver' : 'good'
}

/** A way ends with the first of its certificates. Another one may be taken then, if an authority was signed twice. */
function lastOf(loaded: Loaded, way: readonly X509Certificate[]): X509Certificate {
  const ending = way.reduce((first, each) => (endOf(each) < endOf(first) ? each : first))
  const afterMs = endOf(ending) + 1
  const next = wayUp(loaded, afterMs)
  return next?.every((each) => isValidAt(each, afterMs)) === true ? lastOf(loaded, next) : ending
}

/**
 * From our certificate to a root, as OpenSSL goes at that time. It tries one way only, also where an authority was signed by two: to an
 * issuer in `ca` if there is any, and among several to the first that is valid. Undefined: that leads to no root.
 */
function wayUp({ chain, authorities, pem }: Loaded, atMs: number): X509Certificate[] | undefined {
  const way = [chain[0]!]
  for (let child = chain[0]!; ; way.push(child)) {
    const isTrusted = authorities.some(({ raw }) => raw.equals(child.raw))
    if (isTrusted && (child.subject === child.issuer || pem.ca.includes('BEGIN TRUSTED'))) return way
    const issuerIn = (all: X509Certificate[]): X509Certificate | undefined => {
      const issuers = all.filter((each) => !way.includes(each) && isIssuedBy(child, each))
      return issuers.find((each) => isValidAt(each, atMs)) ?? issuers[0]
    }
    const issuer = issuerIn(authorities) ?? (isTrusted ? undefined : issuerIn(chain))
    if (issuer === undefined) return undefined
    child = issuer
  }
}

/** If these go one after the other: with which of them the chain stops leading to a root. */
function firstMissed(
  going: X509Certificate[],
  authorities: X509Certificate[],
  chain: X509Certificate[],
  ca: Buffer,
): X509Certificate | undefined {
  return going.find((_, i) => {
    const left = (all: X509Certificate[]): X509Certificate[] =>
      all.filter((each) => !going.slice(0, i + 1).includes(each))
    return whyNotFrom(left(authorities), left(chain), ca) !== undefined
  })
}

/** Node has no subject for a certificate that has only alternative names. */
const oneLine = (subject: string | undefined): string => subject?.replaceAll('\n', ', ') ?? 'no subject'

const isIssuedBy = (child: X509Certificate, parent: X509Certificate): boolean =>
  child.checkIssued(parent) && child.verify(parent.publicKey)

/** One of the authorities has issued the first certificate of the chain, or an authority that follows in the chain. */
function isFrom(trusted: readonly X509Certificate[], [first, ...others]: readonly X509Certificate[]): boolean {
  // Every way up: an authority may have been signed by two.
  const reached = new Set([first!])
  for (const child of reached) {
    if (trusted.some((each) => each.raw.equals(child.raw) || isIssuedBy(child, each))) return true
    for (const each of others) if (isIssuedBy(child, each)) reached.add(each)
  }
  return false
}

function parseKey(pem: Buffer): KeyObject {
  try {
    return nodeCrypto().createPrivateKey(pem)
  } catch {
    throw bad('option tls.key holds no private key in PEM form, or one with a passphrase')
  }
}

/** For dialling. */
function createContext(pem: Pem): tls.SecureContext {
  // With DHE who answers chooses the numbers that we compute with. Neither Go nor we offer it as a server.
  const { DEFAULT_CIPHERS: usual } = nodeTls()
  const isOnlyOfTls13 = usual.split(':').every((name) => /^(?:!?TLS_|$)/.test(name))
  const ciphers = isOnlyOfTls13 ? usual : `${usual}:!kDHE`
  try {
    const context = nodeTls().createSecureContext({ ...pem, minVersion: minimumVersion, ciphers })
    limitHandshakes(context, 'dialling')
    return context
  } catch (cause) {
    throw bad(`option tls cannot be used: ${(cause as Error).message}`)
  }
}

/** As go-dqlite's (client-protocol §12.6). */
export const minimumVersion = 'TLSv1.2'

const allows = (certificate: X509Certificate, usage: string): boolean =>
  (certificate.keyUsage as string[] | undefined)?.includes(usage) ?? true

/** A member is dialled too: a certificate that is for clients only is no member's. */
export const mayServe = (certificate: X509Certificate): boolean => allows(certificate, serverUsage)

function checkUsage(certificate: X509Certificate, usage: string, role: string): void {
  if (!allows(certificate, usage))
    throw bad(`option tls.cert: the certificate may not be used by a TLS ${role} (its extended key usage)`)
}

// ----------------------------------------------------------------------------------------------------- options

/**
 * Files are read again: their paths become absolute, as the application may change its working directory, and a pipe becomes its
 * content, as opening it again would hold the loop until somebody writes. Throws BAD_OPTION for what is no option `tls`.
 */
export function forRereading(options: TlsOptions): TlsOptions {
  checkShape(options)
  const lasting = (name: Material): string | Uint8Array => {
    const path = pathOf(options[name])
    if (path === undefined) return options[name]
    if (isPipe(path)) return bytesOf(name, path)
    return isAbsolute(path) ? path : resolve(path)
  }
  return { ...options, cert: lasting('cert'), key: lasting('key'), ca: lasting('ca') }
}

function isPipe(path: string): boolean {
  try {
    return statSync(path).isFIFO()
  } catch {
    // Reading it says what is wrong.
    return false
  }
}

function checkShape(options: unknown): asserts options is TlsOptions {
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw bad('option tls must be an object with cert, key and ca')
  for (const name of Object.keys(options))
    if (!Object.hasOwn(tlsOptions, name))
      throw bad(`there is no option tls.${name}; there are ${Object.keys(tlsOptions).join(', ')}`)
  const values = options as Record<string, unknown>
  for (const name of materials) {
    const value = values[name]
    if ((typeof value !== 'string' && !(value instanceof Uint8Array)) || value.length === 0)
      throw bad(`option tls.${name} is missing; it must be PEM or the path of a PEM file`)
    if (typeof value === 'string' && value.startsWith(beginInBase64))
      throw bad(`option tls.${name} is PEM in base64; it must be decoded first`)
  }
  const { serverName } = values
  if (serverName !== undefined && (typeof serverName !== 'string' || !/^[A-Za-z0-9.:_-]+$/.test(serverName)))
    throw bad('option tls.serverName must be a host name or an IP address')
}

function pathOf(value: string | Uint8Array): string | undefined {
  return typeof value === 'string' && !value.includes('-----BEGIN') ? value : undefined
}

/** In either order of bytes: a blank follows. */
const beginInUtf16 = Buffer.from('-----BEGIN', 'utf16le')

/** Without byte order marks: where files were joined TLS may not see the certificate behind one, and says nothing. */
function read(name: Material, value: string | Uint8Array): Buffer {
  const bytes = bytesOf(name, value)
  if (bytes.includes(beginInUtf16))
    throw bad(`option tls.${name}: ${saySource(name, value)} is in UTF-16, which iconv -f UTF-16 -t UTF-8 converts`)
  return Buffer.from(bytes.toString('latin1').replaceAll('\xef\xbb\xbf', ''), 'latin1')
}

function bytesOf(name: Material, value: string | Uint8Array): Buffer {
  const path = pathOf(value)
  if (path === undefined) return typeof value === 'string' ? Buffer.from(value, 'utf8') : Buffer.from(value)
  try {
    const { size } = statSync(path)
    if (size > pemBytesMax) throw Object.assign(new Error(), { code: `it has ${size} bytes` })
    return readFileSync(path)
  } catch (cause) {
    const code = (cause as NodeJS.ErrnoException).code ?? 'unknown error'
    // Without the cause, which says the path.
    throw bad(`option tls.${name}: ${saySource(name, path)} cannot be read (${code})`)
  }
}

/** What should name a file may be a key that was passed by mistake, also in the place of a certificate. */
function saySource(name: Material, value: string | Uint8Array): string {
  const path = pathOf(value)
  if (path === undefined) return 'its text'
  return name === 'key' || mayHoldKey(path) ? 'the file' : path
}
