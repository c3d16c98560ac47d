/**
 * `dqlite serve`: one node as a process. Knows flags, the ready line and when a process ends. Does not know what a
 * node does.
 *
 * The process lives as long as the pipe that is its standard input: a parent that dies takes its nodes with it, without a
 * pid file.
 */
import { fstatSync } from 'node:fs'
import { rmdir } from 'node:fs/promises'
import path from 'node:path'
import { subscribe } from 'node:diagnostics_channel'
import { isatty } from 'node:tty'
import v8 from 'node:v8'
import { runInNewContext } from 'node:vm'
import { makeDirectories } from '../directories.js'
import { collectYoungBy } from '../engine/reclaimer.js'
import { DqliteError } from '../errors.js'
import type { NodeMessages } from '../channels.js'
import { asLine } from '../logger.js'
import type { MetricsServer } from '../monitoring/metrics-server.js'
import { parseAddress } from '../network/dial.js'
import { dialThroughProxy } from '../network/dial-proxy.js'
import type { NodeOptions } from '../node/node-options.js'
import type { Node } from '../node/node.js'
import { errorWithoutValues } from '../redact.js'
import {
  nodeLimitNames,
  type NodeLimits,
  nodeOptions as limitRanges,
  readConsistencies,
  type ReadConsistency,
  refuseUnknown,
  snapshotStrategies,
  type SnapshotStrategy,
} from '../options.js'
import { badFlag, memberId, uint64, wholeNumber } from './flag-values.js'
import { adaptHeapGrowth } from './heap-growth.js'
import { tlsFromFlags, type TlsFlags } from './tls-flags.js'

/** Flags as commander hands them over: text, checked here. */
export interface ServeFlags extends TlsFlags {
  readonly id: string
  readonly address: string
  readonly dir: string
  readonly bind?: string
  readonly dialProxy?: string
  readonly networkLatencyNs?: string
  readonly failureDomain?: string
  readonly snapshotThreshold?: string
  readonly snapshotTrailing?: string
  readonly snapshotStrategy?: string
  readonly readConsistency?: string
  readonly autoRecovery?: string
  readonly metrics?: string
  readonly slowLog?: string
  readonly extension?: readonly string[]
  readonly set?: readonly string[]
}

/** `--set name=value`, any limit of lib/options.ts. */
function limitOverrides(pairs: readonly string[]): Partial<Record<keyof NodeLimits, number>> {
  const overrides: Partial<Record<keyof NodeLimits, number>> = {}
  for (const pair of pairs) {
    const [, name, value] = /^([A-Za-z]+)=(.*)$/.exec(pair) ?? []
    if (name === undefined || value === undefined) throw badFlag('--set', pair, 'name=value')
    refuseUnknown('--set', { [name]: value }, nodeLimitNames)
    overrides[name as keyof NodeLimits] = wholeNumber(`--set ${name}`, value, 0)
  }
  return overrides
}

/** `--extension path=entry`. A path may have a `=` too, but ends in more than a name of C. */
function extensionOf(flag: string): { path: string; entryPoint?: string } {
  const [, file, entryPoint] = /^(.+)=([A-Za-z_]\w*)$/.exec(flag) ?? []
  return file === undefined || entryPoint === undefined ? { path: flag } : { path: file, entryPoint }
}

/** Checks every flag before anything is opened. Throws BAD_OPTION that names the flag. */
function nodeOptionsFromFlags(flags: ServeFlags): NodeOptions {
  const id = memberId('--id', flags.id)
  for (const [flag, value] of [
    ['--address', flags.address],
    ['--dir', flags.dir],
    ['--bind', flags.bind],
    ['--dial-proxy', flags.dialProxy],
    ['--metrics', flags.metrics],
    ...(flags.extension ?? []).map((each) => ['--extension', each] as const),
  ] as const)
    if (value === '') throw badFlag(flag, value, 'not empty')

  const { snapshotThreshold: threshold, snapshotTrailing: trailing, snapshotStrategy: strategy } = flags
  if ((threshold === undefined) !== (trailing === undefined))
    throw new DqliteError('BAD_OPTION', 'options --snapshot-threshold and --snapshot-trailing come together')
  if (strategy !== undefined && threshold === undefined)
    throw new DqliteError('BAD_OPTION', 'option --snapshot-strategy needs --snapshot-threshold and --snapshot-trailing')
  if (strategy !== undefined && !(snapshotStrategies as readonly string[]).includes(strategy))
    throw badFlag('--snapshot-strategy', strategy, snapshotStrategies.join(' or '))
  const { readConsistency } = flags
  if (readConsistency !== undefined && !(readConsistencies as readonly string[]).includes(readConsistency))
    throw badFlag('--read-consistency', readConsistency, readConsistencies.join(', '))
  if (flags.autoRecovery !== undefined && !/^[01]$/.test(flags.autoRecovery))
    throw badFlag('--auto-recovery', flags.autoRecovery, '0 or 1')

  const limits = limitOverrides(flags.set ?? [])
  for (const [flag, name, value] of [
    ['--snapshot-threshold', 'snapshotThreshold', threshold],
    ['--snapshot-trailing', 'snapshotTrailing', trailing],
    ['--slow-log', 'slowStatementMs', flags.slowLog],
  ] as const) {
    // Here, so that the sentence names the flag, and not the limit that it sets.
    const { min, max } = limitRanges[name]
    if (value !== undefined) limits[name] = wholeNumber(flag, value, min, max)
  }

  return {
    id,
    address: flags.address,
    dir: flags.dir,
    limits,
    extensions: (flags.extension ?? []).map(extensionOf),
    ...tlsFromFlags(flags),
    ...(flags.bind !== undefined && { bind: flags.bind }),
    ...(flags.dialProxy !== undefined && { dial: dialThroughProxy(flags.dialProxy) }),
    // 1 ms to 1 h, as the C library's call takes it (raft-wire §6.1).
    ...(flags.networkLatencyNs !== undefined && {
      networkLatencyNs: Number(uint64('--network-latency-ns', flags.networkLatencyNs, 1_000_000n, 3_600_000_000_000n)),
    }),
    ...(flags.failureDomain !== undefined && { failureDomain: uint64('--failure-domain', flags.failureDomain) }),
    ...(strategy !== undefined && { snapshotStrategy: strategy as SnapshotStrategy }),
    ...(readConsistency !== undefined && { readConsistency: readConsistency as ReadConsistency }),
    ...(flags.autoRecovery !== undefined && { autoRecovery: flags.autoRecovery === '1' }),
  }
}

/** Does somebody hold the other end of standard input? Nobody does of a file, a terminal or /dev/null. */
function hasParentOnStdin(): boolean {
  const stdin = fstatSync(0) // open always: Node.js puts /dev/null where it was closed
  return stdin.isFIFO() || stdin.isSocket()
}

/**
 * Resolves when the operator or the parent wants the process to end. With `stdin` also when standard input closes, if it
 * is a pipe or a socket: the /dev/null of service managers and containers says nothing, and a terminal is not read, since
 * it belongs to whoever is in the foreground, and says good-bye with SIGHUP. Signals often come twice (from the terminal,
 * and from npm): the first counts. `onHangUp`: what SIGHUP means unless a terminal has gone.
 */
export function whenAskedToEnd({
  stdin,
  onHangUp,
}: {
  readonly stdin: boolean
  readonly onHangUp?: (() => void) | undefined
}): Promise<undefined> {
  return new Promise((resolve) => {
    for (const signal of ['SIGTERM', 'SIGINT', 'SIGQUIT', 'SIGPWR'] as const)
      process.on(signal, () => resolve(undefined))
    const hadTerminal = isatty(0)
    process.on('SIGHUP', () =>
      onHangUp === undefined || (hadTerminal && !isatty(0)) ? resolve(undefined) : onHangUp(),
    )
    if (!stdin || !hasParentOnStdin()) return
    for (const event of ['end', 'close', 'error'] as const) process.stdin.once(event, () => resolve(undefined))
    process.stdin.resume()
  })
}

/** The first directory that had to be made, if any. */
async function makeDirectory(dir: string): Promise<string | undefined> {
  try {
    return await makeDirectories(dir)
  } catch (cause) {
    throw new DqliteError('DISK_FAILED', `cannot make the data directory ${dir}`, { cause })
  }
}

/** A node that was refused leaves nothing behind: the directories made for it go, unless somebody has put something in. */
async function unmakeDirectory(dir: string, created: string | undefined): Promise<void> {
  if (created === undefined) return
  try {
    for (let each = path.resolve(dir); each.length >= created.length; each = path.dirname(each)) await rmdir(each)
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && error.code === 'ENOTEMPTY')) throw error
  }
}

/** This process is the node's alone. */
function tuneCollector(): void {
  // engine/reclaimer.ts knows when to collect.
  v8.setFlagsFromString('--expose-gc')
  collectYoungBy(runInNewContext('gc') as NodeJS.GCFunction)
  adaptHeapGrowth()
  // Young objects are few. Where processors are busy, a collection would take longest waiting for its helpers to get one.
  v8.setFlagsFromString('--no-parallel-scavenge')
  // Or it marks all the same at 64 MB of buffers, as one large transaction has. Another V8 may not know the flag, and would complain.
  if (process.versions.v8.startsWith('14.')) v8.setFlagsFromString('--external-memory-accounted-in-global-limit')
}

/**
 * V8 compiles a function when it is first called, and forgets what is not called for long. For a follower that is all a leader does, and
 * clients would wait for it when it takes over: a quarter of that time. This costs 2 MB.
 *
 * All that is loaded stays, which V8 would take for a reason to make more room for young objects: 4 MB that requests do not need.
 */
async function compiledAtOnce<T>(load: () => Promise<T>): Promise<T> {
  for (const flag of ['--no-flush-bytecode', '--no-lazy', '--semi-space-growth-factor=1']) v8.setFlagsFromString(flag)
  const loaded = await load()
  for (const flag of ['--lazy', '--semi-space-growth-factor=2']) v8.setFlagsFromString(flag)
  return loaded
}

/** Listens at once, so that a taken port is refused before the node starts. */
async function listenForMetrics(address: string): Promise<MetricsServer> {
  const where = parseAddress(address)
  if (where.kind !== 'tcp') throw new DqliteError('BAD_OPTION', `option --metrics is ${address}; it must be host:port`)
  const { MetricsServer } = await import('../monitoring/metrics-server.js').catch((cause: unknown) => {
    if ((cause as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') throw cause
    throw new DqliteError(
      'BAD_OPTION',
      'option --metrics needs the package @prometheus-io/client: npm install @prometheus-io/client',
    )
  })
  return MetricsServer.listen(where)
}

/** As that of output.ts, whose tables a node need not load. */
const tell = (text: string): void => void process.stderr.write(`dqlite: ${asLine(text)}\n`)

function sayWhatIsSlow(): void {
  subscribe('dqlite:slow', (message) => {
    const { database, sqlWithoutValues, durationMs, error } = message as NodeMessages['dqlite:slow']
    const outcome = error === undefined ? '' : ` (${errorWithoutValues(error, sqlWithoutValues)})`
    tell(`slow statement, ${Math.round(durationMs)} ms, database ${database}: ${sqlWithoutValues}${outcome}`)
  })
}

/** After so long a start says what it has found so far, and who asks it to end no longer waits for it. */
const quietStartMsMax = 10_000

/** Runs a node until the process is asked to end. Rejects if it cannot start, or fails while it runs. */
export async function serve(flags: ServeFlags): Promise<void> {
  const options = nodeOptionsFromFlags(flags)
  // Listened to from the beginning: who asks while the node starts is answered as soon as it has started.
  let reload = (): void => undefined // while it starts the files are read anyway
  const asked = whenAskedToEnd({ stdin: true, onHangUp: options.tls && (() => reload()) })
  const warnings: string[] = []
  let warn = (text: string): void => void warnings.push(text)
  const sayWarnings = (): void => {
    warn = (text) => tell(`warning: ${text}`)
    for (const text of warnings.splice(0)) warn(text)
  }
  const { promise: failed, resolve: fail } = Promise.withResolvers<DqliteError>()

  // Half of the start of a process, for which neither a wrong flag waits nor a command that needs only `whenAskedToEnd`.
  const { Node } = await compiledAtOnce(() => import('../node/node.js'))
  const metrics = flags.metrics === undefined ? undefined : await listenForMetrics(flags.metrics)
  const created = await makeDirectory(options.dir)
  let node: Node | undefined
  const late = setTimeout(() => {
    sayWarnings()
    // A start may be cut off anywhere, as by a loss of power.
    void asked.then(() => node === undefined && process.exit())
  }, quietStartMsMax)
  try {
    tuneCollector()
    node = await Node.start({ ...options, onWarning: (text) => warn(text), onFailure: fail })
  } catch (error) {
    await unmakeDirectory(options.dir, created)
    throw error
  } finally {
    clearTimeout(late)
  }
  metrics?.show(node)
  if (flags.slowLog !== undefined) sayWhatIsSlow()
  // A start that fails says one thing; what was odd about one that succeeds is said after it.
  process.stdout.write(`ready ${node.bindAddress ?? options.address}\n`)
  sayWarnings()
  reload = () => {
    try {
      node.reloadTls()
      process.stderr.write('dqlite: the TLS files were read again\n')
    } catch (error) {
      warn(`the TLS files are not used, those read before are: ${(error as Error).message}`)
    }
  }

  const failure = await Promise.race([asked, failed])
  await metrics?.close()
  await node.close()
  if (failure !== undefined) throw failure
}
