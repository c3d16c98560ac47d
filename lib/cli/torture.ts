/**
 * `dqlite torture`, which is `npm run torture`: flags, the report, the exit status. Does not know what torture is.
 */
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { makeDirectories } from '../directories.js'
import { DqliteError } from '../errors.js'
import type { CampaignOptions, Report } from '../torture/campaign.js'
import { isInNamespaces, runInNamespaces, whyNoNamespaces } from '../torture/kernel-network.js'
import { isPossibleOn, nemesisNames, type NemesisName } from '../torture/nemeses.js'
import { networkNames, type NetworkName } from '../torture/network.js'
import { loadWorkload } from '../torture/own-workload.js'
import { workloadNames, workloads, type WorkloadName } from '../torture/workloads.js'
import { readConsistencies } from '../options.js'
import { chosen, wholeNumber } from './flag-values.js'
import { orAborted } from './interruption.js'
import { cliPath } from './node-process.js'
import { say } from './output.js'
import { whenAskedToEnd } from './serve.js'

export interface TortureFlags {
  readonly seed?: string
  readonly seconds?: string
  readonly faults?: string
  readonly nodes: string
  readonly workload: string
  readonly nemesis: string
  readonly network: string
  readonly readConsistency?: string
  readonly dir?: string
  readonly long?: boolean
}

const shortSeconds = 40
const longSeconds = 1800
/** No phase is longer, so that histories stay short enough to be judged. */
const phaseSecondsMax = 30
const phaseFaultsMax = 12
/** Sockets lie in the directory, and the kernel allows 108 characters for their paths. */
const dirCharactersMax = 80

interface Plan {
  readonly seed: number
  readonly length: CampaignOptions['length']
  readonly nodes: number
  readonly workloads: readonly WorkloadName[] | { readonly file: string }
  /** Undefined: whatever is possible here. */
  readonly nemeses: readonly NemesisName[] | undefined
  /** Those on which something of this can be done, each once and in the order of all. */
  readonly networks: readonly NetworkName[]
  /** Of `dqlite serve`. */
  readonly flags: readonly string[]
}

/** Checks every flag before anything is started. Throws BAD_OPTION that names the flag. */
export function planFromFlags(flags: TortureFlags): Plan {
  const { seed, seconds, faults, nodes, workload, nemesis, network, dir, readConsistency, long = false } = flags
  if (readConsistency !== undefined && !(readConsistencies as readonly string[]).includes(readConsistency))
    throw new DqliteError(
      'BAD_OPTION',
      `option --read-consistency is ${JSON.stringify(readConsistency)}; it must be ${readConsistencies.join(', ')}`,
    )
  if (dir === '') throw new DqliteError('BAD_OPTION', 'option --dir is ""; it must name a directory')
  if (dir !== undefined && path.resolve(dir).length > dirCharactersMax)
    throw new DqliteError(
      'BAD_OPTION',
      `option --dir is "${dir}"; its path must have at most ${dirCharactersMax} characters`,
    )
  if (faults !== undefined && (seconds !== undefined || long || nemesis === 'none'))
    throw new DqliteError('BAD_OPTION', 'option --faults does not go with --seconds, --long or --nemesis none')
  const nemeses =
    nemesis === 'all' ? undefined : nemesis === 'none' ? [] : chosen('--nemesis', nemesis, nemesisNames, 'none, ')
  const named = chosen('--network', network, networkNames)
  const lost = nemeses?.find((name) => !named.some((each) => isPossibleOn(each, name)))
  if (lost !== undefined)
    throw new DqliteError('BAD_OPTION', `option --nemesis ${lost} does not go with --network ${network}`)
  return {
    seed: seed === undefined ? Math.floor(Math.random() * 1_000_000) : wholeNumber('--seed', seed, 0, 2 ** 32 - 1),
    length:
      faults === undefined
        ? { seconds: wholeNumber('--seconds', seconds ?? String(long ? longSeconds : shortSeconds), 1, 1_000_000) }
        : { faults: wholeNumber('--faults', faults, 1, 1_000_000) },
    nodes: wholeNumber('--nodes', nodes, 1, 9),
    workloads: /[./]/.test(workload)
      ? { file: workload }
      : chosen('--workload', workload, workloadNames, 'the path of a module, '),
    nemeses,
    networks: networkNames.filter(
      (each) => named.includes(each) && (!nemeses?.length || nemeses.some((name) => isPossibleOn(each, name))),
    ),
    flags: readConsistency === undefined ? [] : ['--read-consistency', readConsistency],
  }
}

async function emptyDirectory(dir: string | undefined): Promise<string> {
  if (dir === undefined) {
    const prefix = path.join(tmpdir(), 'dqlite-torture-')
    if (`${prefix}XXXXXX`.length > dirCharactersMax)
      throw new DqliteError(
        'BAD_OPTION',
        `the directory for temporary files, ${tmpdir()}, has too long a path for sockets; name another place with --dir`,
      )
    return mkdtemp(prefix)
  }
  const whole = path.resolve(dir)
  let entries: string[]
  try {
    await makeDirectories(whole)
    entries = await readdir(whole)
  } catch (cause) {
    throw new DqliteError('BAD_OPTION', `option --dir: cannot use ${dir}`, { cause })
  }
  if (entries.length > 0) throw new DqliteError('BAD_OPTION', `option --dir: ${dir} is not empty`)
  return whole
}

export async function torture(flags: TortureFlags): Promise<void> {
  const plan = planFromFlags(flags)
  const { seed, length, nodes } = plan
  let { networks } = plan
  let whyNot: string | undefined
  // Also for a network that needs none: the kernel takes away what we leave behind when we are killed.
  if (!isInNamespaces()) {
    const why = await whyNoNamespaces()
    if (why === undefined) {
      process.exitCode = await runInNamespaces([cliPath, ...process.argv.slice(2)], { detached: true })
      return
    }
    if (networks.includes('namespaces')) {
      if (flags.network !== 'all')
        throw new DqliteError('BAD_OPTION', `option --network namespaces is not possible here: ${why}`)
      networks = ['proxy']
      whyNot = why
    }
  }
  // Before a user's module is loaded, which may wait for ever.
  const ending = new AbortController()
  const tooEarly = new DqliteError('ABORTED', 'asked to end before anything was tested')
  void whenAskedToEnd({ stdin: isInNamespaces() }).then(() => ending.abort(tooEarly))
  const played: CampaignOptions['workloads'] =
    'file' in plan.workloads
      ? new Map([['own', await orAborted(loadWorkload(plan.workloads.file), ending.signal)]])
      : new Map(plan.workloads.map((name) => [name, workloads[name]]))
  const dir = await emptyDirectory(flags.dir)
  // Only now: the process that waits outside of the namespaces needs no client.
  const { Campaign, findCapabilities, inWords } = await import('../torture/campaign.js')
  const capabilities = await findCapabilities(dir, plan.nemeses)
  const missing = new Map(capabilities.missing)
  if (whyNot !== undefined) missing.set('vanish', whyNot)
  if (nodes === 1) missing.set('transfer', 'it takes two nodes')
  const wanted = plan.nemeses?.find((name) => missing.has(name))
  if (wanted !== undefined) {
    if (flags.dir === undefined) await rm(dir, { recursive: true })
    throw new DqliteError('BAD_OPTION', `option --nemesis ${wanted} is not possible here: ${missing.get(wanted)!}`)
  }
  const able =
    plan.nemeses ??
    nemesisNames.filter((name) => !missing.has(name) && networks.some((each) => isPossibleOn(each, name)))
  const parts = 'seconds' in length ? length.seconds / phaseSecondsMax : length.faults / phaseFaultsMax
  // Each workload meets each network, and so each nemesis.
  const phases = Math.max(played.size * networks.length, Math.ceil(parts))
  const howLong = 'seconds' in length ? `${length.seconds} s` : `${length.faults} faults`
  say(`torture with seed ${seed}: ${nodes} nodes, ${phases} phases, ${howLong} under ${able.length} nemeses, in ${dir}`)
  if (whyNot !== undefined) say(`not here: a network of the kernel's, with namespaces: ${whyNot}`)
  for (const [name, why] of missing) if (plan.nemeses === undefined) say(`not here: ${name}: ${why}`)

  // Ctrl-C ends a `tee` behind us first, and a terminal that closes takes the output with it.
  process.stdout.on('error', () => ending.abort())
  const options = {
    dir,
    seed,
    nodes,
    length,
    phases,
    workloads: played,
    nemeses: able,
    networks,
    flags: plan.flags,
    say,
  }
  const report = await new Campaign({ ...options, signal: ending.signal }, capabilities).run()
  if (report.phases === 0 && report.anomalies.length === 0) {
    await rm(dir, { recursive: true, force: true })
    throw tooEarly
  }
  summarize(report, inWords(report.tally))
  if (ending.signal.aborted) say(`ended early, as asked: ${report.phases} of ${phases} phases were begun`)
  if (report.anomalies.length > 0) {
    const again = [
      `--seed ${seed} ${'seconds' in length ? `--seconds ${length.seconds}` : `--faults ${length.faults}`} --nodes ${nodes}`,
    ]
    if (flags.workload !== 'all') again.push(`--workload ${flags.workload}`)
    if (flags.readConsistency !== undefined) again.push(`--read-consistency ${flags.readConsistency}`)
    if (flags.nemesis !== 'all') again.push(`--nemesis ${flags.nemesis}`)
    if (flags.network !== 'all') again.push(`--network ${flags.network}`)
    say(`again, with the same choices at other moments: dqlite torture ${again.join(' ')}`)
    process.exitCode = 1
    return
  }
  await rm(dir, { recursive: true, force: true })
}

function summarize({ errors, faults, networks, anomalies, files }: Report, operations: string): void {
  const list = (counts: ReadonlyMap<string, number>) =>
    [...counts].sort(([, a], [, b]) => b - a).map(([name, count]) => `${name} ${count}`)
  const sum = (counts: ReadonlyMap<string, number>) => counts.values().reduce((a, b) => a + b, 0)
  const byName = new Map<string, number>()
  for (const { name } of anomalies) byName.set(name, (byName.get(name) ?? 0) + 1)
  say()
  say(`operations  ${operations}${errors.size === 0 ? '' : ` (${list(errors).join(', ')})`}`)
  say(`faults      ${sum(faults)}${faults.size === 0 ? '' : `: ${list(faults).join(', ')}`}`)
  for (const [name, summary] of networks) say(`${name.padEnd(11)} ${summary}`)
  say(`anomalies   ${anomalies.length === 0 ? 'none' : `${anomalies.length}: ${list(byName).join(', ')}`}`)
  for (const file of files) say(`history     ${file}`)
}
