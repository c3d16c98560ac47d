/**
 * `npm run bench`: its flags, what is on this machine to be measured, and where results go: tables, JSON, a chart.
 * Knows neither systems nor workloads.
 */
import { Command, CommanderError, InvalidArgumentError } from 'commander'
import { access, constants, mkdtemp, rm, statfs, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { makeDirectories } from '../lib/directories.js'
import { messageOf } from '../lib/errors.js'
import { check, checkable, type Checkable } from './check/check.js'
import { cleanUp } from './clean-up.js'
import { describeMachine, packageVersion, projectRoot } from './machine.js'
import { findCNode, findLightLoad, findLoadgen, findOther, findSqlite, type Found } from './peers.js'
import { chart } from './report/chart.js'
import { mergeReports, type Report } from './report/measurement.js'
import { readReport, recordReport } from './report/record.js'
import { terminalTable, yardstick } from './report/table.js'
import { furtherParts, parts, quickParts, Suite, type Part, type Systems } from './suite.js'

const systemNames = ['ours', 'c', 'etcd', 'rqlite', 'sqlite', 'disk'] as const
type SystemName = (typeof systemNames)[number]

/** Memory posing as a disk would make every figure a lie. */
const tmpfsType = 0x01021994

interface Flags {
  readonly quick?: boolean
  readonly only?: Part[]
  readonly systems?: SystemName[]
  readonly rounds?: number
  readonly seconds?: number
  readonly json?: string
  readonly chart?: string
  readonly record?: boolean
  readonly check?: true | Checkable[]
}

function wholeNumber(text: string): number {
  const value = Number(text)
  if (!Number.isInteger(value) || value < 1) throw new InvalidArgumentError('It must be a whole number from 1.')
  return value
}

const someOf =
  <T extends string>(all: readonly T[]) =>
  (text: string): T[] => {
    const names = text.split(',')
    if (!names.every((name) => (all as readonly string[]).includes(name)))
      throw new InvalidArgumentError(`It must be a list of ${all.join(', ')}.`)
    return names as T[]
  }

const command = new Command('npm run bench --')
  .description('How fast is it? Ours, and what is on this machine to compare it with, measured in turn.')
  .option('--quick', 'ours and C dqlite, fewer and shorter rounds, and what fits into three minutes')
  .option(
    '--only <parts>',
    `some of ${parts.join(', ')}, or ${furtherParts.join(', ')}, which are not measured otherwise`,
    someOf([...parts, ...furtherParts]),
  )
  .option('--systems <names>', `some of ${systemNames.join(', ')}`, someOf(systemNames))
  .option('--rounds <n>', 'rounds per figure (default: 3; with --quick up to 2, as time permits)', wholeNumber)
  .option('--seconds <n>', 'measured seconds per round (default: 4, with --quick 1)', wholeNumber)
  .option('--json <file>', 'where the figures go (default: bench/results/TIME.json)')
  .option('--chart <file>', 'draw the chart of this run there')
  .option(
    '--record',
    'replace docs/bench.json, docs/bench.svg and the tables of docs/performance.md; a part replaces its part',
  )
  .option(
    '--check [kinds]',
    `instead: counts that do not depend on the mood of the machine, compared with the recorded ones; some of ${checkable.join(', ')}`,
    someOf(checkable),
  )
  .addHelpText(
    'after',
    `
With --check, --record records the counts. What is not on this machine is left out, and the first lines say how to get it.
  npm run bench -- --quick
  npm run bench -- --only insert --systems ours,c,etcd --rounds 5
  npm run bench -- --check`,
  )
  .allowExcessArguments(false)
  .showSuggestionAfterError(false)
  .exitOverride()
  .configureOutput({ outputError: () => undefined, writeErr: () => undefined })

const say = (text = '') => process.stdout.write(`${text}\n`)

let lastProgress = ''
function progress(text: string): void {
  if (process.stderr.isTTY) {
    process.stderr.write(`\r\x1b[K${text}`)
    return
  }
  // One line per question where lines cannot be overwritten.
  const [question] = text.split(': ')
  if (question !== lastProgress) process.stderr.write(`${question!}\n`)
  lastProgress = question!
}

/** A folder on a real disk, removed at the end. */
async function dataDirectory(): Promise<string> {
  for (const parent of [tmpdir(), '/var/tmp', process.cwd()]) {
    if ((await statfs(parent)).type === tmpfsType) continue
    const dir = await mkdtemp(path.join(parent, 'dqlite-bench-'))
    cleanUp.add(() => rm(dir, { recursive: true, force: true }))
    return dir
  }
  throw new Error('every candidate for the data is in memory; set TMPDIR to a folder on a disk')
}

/** What was asked for and is there; what is not, in a line each. */
function findSystems(wanted: readonly SystemName[]) {
  const missing: string[] = []
  const versions: Record<string, string> = {}
  const take = <T>(name: SystemName, find: () => Found<T>): T | undefined => {
    if (!wanted.includes(name)) return undefined
    const found = find()
    if (!(typeof found === 'object' && found !== null && 'missing' in found)) return found
    missing.push(found.missing)
    return undefined
  }
  const cNode = take('c', () => findCNode(say))
  const etcd = take('etcd', () => findOther('etcd'))
  const rqlite = take('rqlite', () => findOther('rqlited'))
  const sqlite = take('sqlite', findSqlite)
  const ours = { name: 'dqlite for Node' }
  const dqlite = [
    ...(wanted.includes('ours') ? [ours] : []),
    ...(cNode === undefined ? [] : [{ name: yardstick, program: cNode }]),
  ]
  const systems: Systems = {
    dqlite,
    // Also for ours alone: a row has the same load whoever is measured beside it.
    loadgen: dqlite.length > 0 ? findLoadgen() : undefined,
    lightLoad: take('ours', findLightLoad),
    etcd,
    rqlite,
    sqlite: sqlite !== undefined,
    disk: wanted.includes('disk'),
  }
  const loadBy = `load by ${systems.loadgen === undefined ? 'our client' : 'go-dqlite'}`
  if (wanted.includes('ours')) versions[ours.name] = `three nodes; ${loadBy}`
  if (cNode !== undefined) versions[yardstick] = `three nodes, dialling with TCP_NODELAY; ${loadBy}`
  if (etcd) versions['etcd'] = 'three nodes; put, linearizable get, Txn of ten puts, by its Go client over gRPC'
  if (rqlite)
    versions['rqlite'] =
      'three nodes; JSON over HTTP by a Go client (scan, fill, failover: by fetch), reads with level=linearizable, a transaction is one request'
  if (sqlite)
    versions['SQLite alone'] =
      `better-sqlite3 ${sqlite.version}, WAL, synchronous=FULL, one connection in one process, no network`
  if (wanted.includes('disk')) versions['bare disk'] = '4 KiB O_DSYNC writes, one after the other, preallocated file'
  return { systems, missing, versions }
}

/** Before the minutes of measuring, not after them. */
async function makePlaceFor(flag: string, file: string): Promise<void> {
  const dir = path.dirname(path.resolve(file))
  try {
    await makeDirectories(dir)
    await access(dir, constants.W_OK)
  } catch (cause) {
    throw new InvalidArgumentError(`option ${flag}: cannot write ${file}: ${messageOf(cause)}`)
  }
}

async function bench(flags: Flags): Promise<void> {
  const beganAt = new Date()
  const file =
    flags.json ?? path.join(projectRoot, 'bench', 'results', `${beganAt.toISOString().replaceAll(':', '-')}.json`)
  await makePlaceFor('--json', file)
  if (flags.chart !== undefined) await makePlaceFor('--chart', flags.chart)
  const isQuick = flags.quick ?? false
  const wanted = flags.systems ?? (isQuick ? (['ours', 'c'] as const) : systemNames)
  const { systems, missing, versions } = findSystems(wanted)
  for (const line of missing) say(`not measured: ${line}`)
  const rounds = flags.rounds ?? (isQuick ? 2 : 3)
  const seconds = flags.seconds ?? (isQuick ? 1 : 4)
  const dir = await dataDirectory()
  const machine = await describeMachine(dir)
  say(Object.values(machine).join(', '))
  const suite = new Suite(systems, {
    dir,
    only: flags.only ?? (isQuick ? quickParts : parts),
    isQuick,
    rounds,
    seconds,
    progress,
  })
  const groups = await suite.run()
  if (process.stderr.isTTY) process.stderr.write('\r\x1b[K')
  const left = [...suite.notAsked, ...suite.leftOut.map((what) => `${what}: no time was left`)]
  if (groups.length === 0) throw new Error(`nothing was measured${left.map((line) => `; ${line}`).join('')}`)

  const report: Report = {
    version: await packageVersion(),
    beganAt: beganAt.toISOString(),
    tookSeconds: Math.round((Date.now() - beganAt.getTime()) / 1000),
    machine,
    conditions: { date: beganAt.toISOString().slice(0, 10), rounds, 'seconds per round': seconds },
    systems: versions,
    missing: [...missing, ...left],
    groups,
  }
  for (const group of groups) say(terminalTable(group))
  for (const line of left) say(`not measured: ${line}`)
  await writeFile(file, `${JSON.stringify(report, undefined, 2)}\n`)
  say(`figures: ${file}`)
  if (flags.chart !== undefined) await writeFile(flags.chart, chart(report))
  if (flags.record === true) {
    const isPart = flags.only !== undefined || flags.systems !== undefined
    const earlier = isPart ? await readReport() : undefined
    await recordReport(earlier === undefined ? report : mergeReports(earlier, report))
    say('recorded: docs/bench.json, docs/bench.svg, docs/performance.md')
  }
}

async function main(): Promise<number> {
  const flags = command.parse().opts<Flags>()
  if (flags.check !== undefined) {
    const only = flags.check === true ? checkable : flags.check
    return check({ only, dir: await dataDirectory(), record: flags.record ?? false, say, progress })
  }
  await bench(flags)
  return 0
}

function endEarly(status: number): void {
  if (!cleanUp.isEnding) void cleanUp.end().finally(() => process.exit(status))
}

for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => endEarly(130))
// Nobody reads on, as behind `| head`: the clusters and their data must not stay.
for (const output of [process.stdout, process.stderr])
  output.on('error', ({ code, message }: NodeJS.ErrnoException) => {
    if (code !== 'EPIPE' && output === process.stdout)
      process.stderr.write(`bench: the output cannot be written: ${message}\n`)
    process.exitCode = code === 'EPIPE' ? 141 : 1
    endEarly(process.exitCode)
  })

try {
  process.exitCode = await main()
} catch (error) {
  // After an interruption every failure is its consequence.
  if (!cleanUp.isEnding) {
    if (error instanceof CommanderError) {
      if (error.exitCode !== 0) process.stderr.write(`bench: ${error.message.replace(/^error: /, '')}\n`)
      process.exitCode = error.exitCode === 0 ? 0 : 2
    } else {
      process.stderr.write(`bench: ${error instanceof Error ? error.message : String(error)}\n`)
      process.exitCode = 1
    }
  }
}
if (!cleanUp.isEnding) await cleanUp.end()
