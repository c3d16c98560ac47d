/**
 * FOR TESTS ONLY: authorities and certificates made on the spot, good and bad, without a program for it. X.509 as far as
 * tests need it (RFC 5280 §4.1). Does not know what they are tried on.
 */
import { createPublicKey, generateKeyPairSync, sign, type KeyObject } from 'node:crypto'
import net from 'node:net'
import type { TlsOptions } from '../../lib/options.js'

type Pem = Required<Omit<TlsOptions, 'serverName'>> & {
  readonly cert: string
  readonly key: string
  readonly ca: string
}

export interface CertificateOptions {
  readonly commonName?: string
  /** Host names and IPv4 addresses it is valid for. */
  readonly names?: readonly string[]
  readonly notBefore?: Date
  readonly notAfter?: Date
  /** Extended key usages; default: none listed, so everything. */
  readonly usages?: readonly ('server' | 'client')[]
  /** Of an authority. False: its certificate does not say that it is one. */
  readonly mayIssue?: boolean
  /** Its key is RSA of so many bits. Default: P-256. */
  readonly rsaBits?: number
  /** Of an authority, for certificates that are only shown: this stands in for its key (SubjectPublicKeyInfo). */
  readonly shownKey?: Uint8Array
  /** Of the signature. Default: sha256. */
  readonly digest?: 'sha1' | 'sha256'
  /** Further critical extensions: id and value, DER in hex. */
  readonly extensions?: Readonly<Record<string, string>>
}

// --------------------------------------------------------------------------------------------------------------- DER

function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const body = Buffer.concat(parts)
  const { length } = body
  const digits = [16, 8, 0].filter((bits) => length >> bits > 0).map((bits) => (length >> bits) & 0xff)
  const head = length < 128 ? [length] : [0x80 | digits.length, ...digits]
  return Buffer.concat([Buffer.from([tag, ...head]), body])
}
const sequence = (...parts: readonly Uint8Array[]): Buffer => der(0x30, ...parts)
const oid = (hex: string): Buffer => der(0x06, Buffer.from(hex, 'hex'))
const bits = (bytes: Uint8Array): Buffer => der(0x03, Buffer.from([0]), bytes)
/** GeneralizedTime would do for all years, but up to 2049 it must be UTCTime. */
const time = (date: Date): Buffer => {
  const digits = date.toISOString().replaceAll(/[-:T]|\.\d+/g, '')
  return date.getUTCFullYear() < 2050 ? der(0x17, Buffer.from(digits.slice(2))) : der(0x18, Buffer.from(digits))
}
const nameOf = (commonName: string): Buffer =>
  sequence(der(0x31, sequence(oid('550403'), der(0x0c, Buffer.from(commonName)))))
const algorithms = {
  ec: { sha1: sequence(oid('2a8648ce3d0401')), sha256: sequence(oid('2a8648ce3d040302')) },
  rsa: { sha1: sequence(oid('2a864886f70d010105'), der(0x05)), sha256: sequence(oid('2a864886f70d01010b'), der(0x05)) },
}
const extension = (id: string, value: Buffer): Buffer =>
  sequence(oid(id), der(0x01, Buffer.from([0xff])), der(0x04, value))
const usageIds = { server: '2b06010505070301', client: '2b06010505070302' } as const

const pem = (title: string, bytes: Uint8Array): string =>
  `-----BEGIN ${title}-----\n${Buffer.from(bytes)
    .toString('base64')
    .replaceAll(/(.{64})/g, '$1\n')
    .trim()}\n-----END ${title}-----\n`

const dayMs = 86_400_000
let serial = 1

function certificate(
  of: { commonName: string; publicKey: KeyObject },
  by: { commonName: string; privateKey: KeyObject },
  isAuthority: boolean,
  options: CertificateOptions,
): string {
  const {
    names = [],
    usages,
    digest = 'sha256',
    notBefore = new Date(Date.now() - dayMs),
    notAfter = new Date(Date.now() + dayMs),
  } = options
  const extensions = [extension('551d13', isAuthority ? sequence(der(0x01, Buffer.from([0xff]))) : sequence())]
  if (names.length > 0)
    extensions.push(
      extension(
        '551d11',
        sequence(
          ...names.map((name) =>
            net.isIPv4(name) ? der(0x87, Buffer.from(name.split('.').map(Number))) : der(0x82, Buffer.from(name)),
          ),
        ),
      ),
    )
  if (usages !== undefined)
    extensions.push(extension('551d25', sequence(...usages.map((usage) => oid(usageIds[usage])))))
  for (const [id, value] of Object.entries(options.extensions ?? {}))
    extensions.push(extension(id, Buffer.from(value, 'hex')))
  const algorithm = algorithms[by.privateKey.asymmetricKeyType as 'ec' | 'rsa'][digest]
  const body = sequence(
    der(0xa0, der(0x02, Buffer.from([2]))),
    der(0x02, Buffer.from([1, serial++ & 0xff])),
    algorithm,
    nameOf(by.commonName),
    sequence(time(notBefore), time(notAfter)),
    nameOf(of.commonName),
    options.shownKey ?? of.publicKey.export({ type: 'spki', format: 'der' }),
    der(0xa3, sequence(...extensions)),
  )
  return pem('CERTIFICATE', sequence(body, algorithm, bits(sign(digest, body, by.privateKey))))
}

// -------------------------------------------------------------------------------------------------------- authority

const newKeys = ({ rsaBits }: CertificateOptions) =>
  rsaBits === undefined
    ? generateKeyPairSync('ec', { namedCurve: 'P-256' })
    : generateKeyPairSync('rsa', { modulusLength: rsaBits })

export class Authority {
  readonly cert: string
  readonly #commonName: string
  readonly #privateKey: KeyObject

  /** Without `parent` it is a root. */
  constructor(commonName = 'tests only: authority', parent?: Authority, options: CertificateOptions = {}) {
    this.#commonName = commonName
    this.#privateKey = newKeys(options).privateKey
    const publicKey = createPublicKey(this.#privateKey)
    const signer = parent ?? this
    const by = { commonName: signer.#commonName, privateKey: signer.#privateKey }
    this.cert = certificate({ commonName, publicKey }, by, options.mayIssue ?? true, options)
  }

  /** A second certificate for the same name and key. */
  signedBy(other: Authority, options: CertificateOptions = {}): string {
    const own = { commonName: this.#commonName, publicKey: createPublicKey(this.#privateKey) }
    return certificate(own, { commonName: other.#commonName, privateKey: other.#privateKey }, true, options)
  }

  /** As the option `tls` takes it, with this authority as `ca`. */
  issue(options: CertificateOptions = {}): Pem {
    const { privateKey, publicKey } = newKeys(options)
    const by = { commonName: this.#commonName, privateKey: this.#privateKey }
    const cert = certificate({ commonName: options.commonName ?? 'tests only', publicKey }, by, false, options)
    return { cert, key: privateKey.export({ type: 'pkcs8', format: 'pem' }), ca: this.cert }
  }
}
