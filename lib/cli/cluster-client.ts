/**
 * The client that the flags of a command describe. Knows what each flag means and what is refused. Does not know what the
 * client is for.
 */
import { X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { Client, type ClientOptions } from '../client/client.js'
import type { InternalOptions } from '../client/client-options.js'
import { addressesToAsk } from '../client/discovery.js'
import { DqliteError } from '../errors.js'
import { parseAddress, whyUnreachable, type DialRules } from '../network/dial.js'
import { clientOptions } from '../options.js'
import { mayHoldKey } from '../network/key-text.js'
import { timeoutMsDefault, type ClusterFlags, type GoTlsFlags } from './cluster-flags.js'
import { wholeNumber } from './flag-values.js'
import { tlsFromFlags } from './tls-flags.js'

const timeoutMsMax = 86_400_000
/** No flag sets it: a row that the members take must not be too large for us. */
const messageBytesMax = clientOptions.messageBytesMax.max
const storePrefix = 'file://'

export async function clientFromFlags(
  flags: ClusterFlags & GoTlsFlags,
  more: Partial<ClientOptions> = {},
  internal: Pick<InternalOptions, 'onSession'> = {},
): Promise<Client> {
  const timeoutMs = millisecondsFrom(flags.timeout)
  const tls = (await tlsOfGo(flags)) ?? tlsFromFlags(flags)
  const addresses = await addressesFrom(flags, tls)
  // One person's, or one command's: a dump that begins with PRAGMA foreign_keys=OFF means all that follows, and a schema may be
  // from a time when texts stood in double quotes.
  return new Client(
    { addresses, timeoutMs, messageBytesMax, ...tls, ...more },
    { keepsSettings: true, allowsQuotedTexts: true, ...internal },
  )
}

/** Behind what failed. Whoever types a write again would have it twice. */
export const doubtAbout = (error: unknown): string =>
  error instanceof DqliteError && error.outcome === 'unknown'
    ? '; it may have happened all the same: look before you repeat it'
    : ''

/** For a command that runs once: Ctrl-C ends its calls, a second one the process; what is not known of them is said. */
export async function runOnce<T>(client: Client, act: (interrupted: AbortSignal) => Promise<T>): Promise<T> {
  const interruption = new AbortController()
  const onSigint = (): void => {
    interruption.abort()
    process.exitCode = 130 // as shells say it
    void client.close({ timeoutMs: 0 })
  }
  process.once('SIGINT', onSigint)
  try {
    return await act(interruption.signal)
  } catch (error) {
    const isInterrupted = interruption.signal.aborted
    if (!(error instanceof DqliteError) || !(isInterrupted || error.outcome === 'unknown')) throw error
    const text = `${isInterrupted ? 'ended by Ctrl-C' : error.message}${doubtAbout(error)}`
    throw new DqliteError(error.code, text, isInterrupted ? {} : { cause: error.cause })
  } finally {
    process.off('SIGINT', onSigint)
  }
}

/** Throws BAD_OPTION. */
export async function addressesFrom(flags: ClusterFlags, rules: DialRules = tlsFromFlags(flags)): Promise<string[]> {
  const list = flags.addresses
  if (list === undefined)
    throw new DqliteError(
      'BAD_OPTION',
      'option -s, --addresses is missing: HOST:PORT of some members, separated by commas',
    )
  if (!list.includes(storePrefix)) {
    const parts = list.split(',').map((address) => address.trim())
    if (parts.includes(''))
      throw new DqliteError('BAD_OPTION', `option --addresses is ${JSON.stringify(list)}; it must be HOST:PORT,…`)
    for (const part of parts) parseAddress(part)
    return parts
  }
  if (!list.startsWith(storePrefix) || list.includes(','))
    throw new DqliteError('BAD_OPTION', 'option --addresses is a list of addresses, or one file://FILE, not both')
  const file = list.slice(storePrefix.length)
  const { readMembersFile } = await import('../app/identity.js')
  const members = await readMembersFile(file).catch((cause: unknown) => {
    if (!(cause instanceof DqliteError) || cause.code !== 'DATA_CORRUPT') throw cause
    throw new DqliteError('BAD_OPTION', `${file} is no list of members, as a cluster.yaml is`, { cause })
  })
  if (members.length === 0)
    throw new DqliteError('BAD_OPTION', `${file} is missing or names no members; it should be a cluster.yaml`)
  // One member that nobody can reach must not keep from removing it. If all are such, the client says why.
  const all = addressesToAsk(members)
  const reachable = all.filter((address) => whyUnreachable(address, rules) === undefined)
  return reachable.length > 0 ? reachable : all
}

/** What `--timeout` says. */
export const millisecondsFrom = (text: string | undefined, fallback = timeoutMsDefault): number =>
  text === undefined ? fallback : wholeNumber('--timeout', text, 1, timeoutMsMax)

export async function tlsOfGo({
  cert,
  key,
  ...flags
}: ClusterFlags & GoTlsFlags): Promise<Pick<ClientOptions, 'tls'> | undefined> {
  if (cert === undefined && key === undefined) return undefined
  if (cert === undefined || key === undefined)
    throw new DqliteError('BAD_OPTION', 'options --cert and --key come together')
  const { tls } = tlsFromFlags({ tlsCert: cert, tlsKey: key, tlsCa: flags.tlsCa ?? cert })
  const serverName = flags.tlsServerName ?? (await firstNameOf(cert))
  return { tls: { ...tls!, ...(serverName !== undefined && { serverName }) } }
}

/** A certificate that all share names nobody's address: what it is valid for is what members must be. */
async function firstNameOf(file: string): Promise<string | undefined> {
  try {
    const { subjectAltName } = new X509Certificate(await readFile(file))
    return /DNS:([^,\s"]+)/.exec(subjectAltName ?? '')?.[1]
  } catch (cause) {
    if (mayHoldKey(file)) throw new DqliteError('BAD_OPTION', 'option --cert must be the path of a PEM file')
    throw new DqliteError('BAD_OPTION', `option --cert: ${file} cannot be used`, { cause })
  }
}
