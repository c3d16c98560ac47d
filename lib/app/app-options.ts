/**
 * What an App may be told, what is refused by name, and which part of it is its node's. Does not know what is done with it.
 */
import os from 'node:os'
import type { ClientOptions } from '../client/client.js'
import { DqliteError } from '../errors.js'
import { checkLogger } from '../logger.js'
import { whyUnreachable } from '../network/dial.js'
import type { NodeOptions } from '../node/node-options.js'
import { extensionsFromOptions, functionsFromOptions } from '../node/sql-functions.js'
import { appLimits, checkDirectory, isUint64, shown, type AppLimits } from '../options.js'

type FromNode =
  | 'bind'
  | 'networkLatencyNs'
  | 'failureDomain'
  | 'snapshotStrategy'
  | 'readConsistency'
  | 'autoRecovery'
  | 'functions'
  | 'extensions'

/** An unknown name, or a value that cannot be, is refused with BAD_OPTION. Ranges are in docs/options.md. */
export interface AppOptions
  extends Partial<AppLimits>, Pick<NodeOptions, FromNode | 'limits' | 'dial' | 'tls' | 'logger'> {
  /** Everything this member keeps; made if it is missing. A directory of go-dqlite's app will do. */
  readonly dir: string
  /**
   * What the others and all clients call this member, `host:port`; the host may be a name. Default: the one it had, or
   * port 9000 of the first network interface. Another one than before is told to the cluster.
   */
  readonly address?: string
  /** Some members of the cluster to join. None at its first start: this member founds one. Later they only help to find it. */
  readonly cluster?: readonly string[]
  /** What is preferred in roles is the lighter member. Default 0. */
  readonly weight?: bigint | number
  /**
   * The `failureDomain` in which the leader should be; the same for all members. A leader elsewhere hands over to a member there
   * that has been well for `offlineAfterMs`. Default: none, leadership stays where it is.
   */
  readonly leaderDomain?: bigint | number
  /** On these the app closes, and the process ends as it would have. Default SIGTERM; an empty list: none. */
  readonly signals?: readonly NodeJS.Signals[]
}

/** What `connect` takes, without what the app knows: where the cluster is, and how to reach it. */
export type AppDatabaseOptions = Omit<
  ClientOptions,
  'addresses' | 'membersAgeMsMax' | 'database' | 'dial' | 'tls' | 'logger' | 'onSlow' | 'slowMs'
>

/** Every option there is; the compiler says when one is missing. */
export const appOptionNames: Readonly<Record<keyof AppOptions, true>> = {
  dir: true,
  address: true,
  cluster: true,
  bind: true,
  dial: true,
  tls: true,
  voters: true,
  standbys: true,
  failureDomain: true,
  weight: true,
  leaderDomain: true,
  rolesAdjustmentMs: true,
  offlineAfterMs: true,
  handoverMs: true,
  slowMs: true,
  signals: true,
  networkLatencyNs: true,
  snapshotStrategy: true,
  readConsistency: true,
  autoRecovery: true,
  functions: true,
  extensions: true,
  limits: true,
  logger: true,
}
export const databaseOptionNames: Readonly<Record<keyof AppDatabaseOptions, true>> = {
  integers: true,
  dates: true,
  retryBusy: true,
  readFrom: true,
  staleMsMax: true,
  timeoutMs: true,
  probeTimeoutMs: true,
  sessionsMax: true,
  waitersMax: true,
  transactionRunsMax: true,
  messageBytesMax: true,
}

const defaultPort = 9000

export function checkOptions(options: AppOptions): AppLimits {
  const { dir, address, cluster, signals, weight, leaderDomain } = options
  const bad = (text: string): DqliteError => new DqliteError('BAD_OPTION', text)
  checkDirectory('option dir', dir)
  if (address !== undefined) checkAddress('address', address, options)
  if (cluster !== undefined && !Array.isArray(cluster))
    throw bad('option cluster must be a list of addresses, host:port')
  for (const each of cluster ?? []) checkAddress('cluster', each, options)
  if (signals !== undefined && !(Array.isArray(signals) && signals.every((each) => each in os.constants.signals)))
    throw bad('option signals must be a list of names of signals, as SIGTERM')
  const unseen = (['SIGKILL', 'SIGSTOP'] as const).find((each) => signals?.includes(each))
  if (unseen !== undefined) throw bad(`option signals has ${unseen}, which no program is told of`)
  checkLogger(options.logger)
  for (const [name, value] of Object.entries({ weight, leaderDomain }))
    if (value !== undefined && !isUint64(value))
      throw bad(`option ${name} is ${shown(value)}; it must be a whole number from 0 to 2^64 - 1`)
  return appLimits(options)
}

/** As they are now: the node reads them later, when the caller may have changed them, or its working directory. Throws BAD_OPTION. */
export function ownAdditionsToSql({ functions, extensions }: AppOptions): Pick<AppOptions, 'functions' | 'extensions'> {
  functionsFromOptions(functions)
  return { functions: { ...functions }, extensions: extensionsFromOptions(extensions) }
}

function checkAddress(name: string, address: unknown, { dial }: AppOptions): void {
  if (typeof address !== 'string' || address === '')
    throw new DqliteError('BAD_OPTION', `option ${name} is ${shown(address)}; it must be host:port`)
  const why = whyUnreachable(address, { dial })
  if (why !== undefined) throw new DqliteError('BAD_OPTION', `option ${name}: ${why}`)
}

export function nodeOptions(options: AppOptions): Omit<NodeOptions, 'id' | 'address' | 'dir'> {
  const { bind, dial, networkLatencyNs, failureDomain, weight, snapshotStrategy, readConsistency } = options
  const { autoRecovery, functions, extensions, limits, tls, logger } = options
  return {
    ...(bind !== undefined && { bind }),
    ...(dial !== undefined && { dial }),
    ...(tls !== undefined && { tls }),
    ...(networkLatencyNs !== undefined && { networkLatencyNs }),
    ...(failureDomain !== undefined && { failureDomain }),
    ...(weight !== undefined && { weight }),
    ...(snapshotStrategy !== undefined && { snapshotStrategy }),
    ...(readConsistency !== undefined && { readConsistency }),
    ...(autoRecovery !== undefined && { autoRecovery }),
    ...(functions !== undefined && { functions }),
    ...(extensions !== undefined && { extensions }),
    ...(limits !== undefined && { limits }),
    ...(logger !== undefined && { logger }),
  }
}

/** A sandbox may forbid the question. */
function interfaces(): ReturnType<typeof os.networkInterfaces> {
  try {
    return os.networkInterfaces()
  } catch (cause) {
    throw new DqliteError('BAD_OPTION', 'option address is missing, and the system does not tell its addresses', {
      cause,
    })
  }
}

/** As go-dqlite: the first address of the first interface that others can reach (client-protocol §12.1). */
export function defaultAddress(): string {
  for (const addresses of Object.values(interfaces())) {
    const found = addresses?.find((each) => !each.internal)
    if (found === undefined) continue
    return found.family === 'IPv6' ? `[${found.address}]:${defaultPort}` : `${found.address}:${defaultPort}`
  }
  throw new DqliteError('BAD_OPTION', 'option address is missing, and there is no network interface to take one from')
}
