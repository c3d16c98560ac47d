#!/usr/bin/env node
/**
 * The command `dqlite`: flags, help, one line per failure, exit statuses. Does not know what a command does, and loads
 * only the one that was asked for.
 */
import '../node-version.js'
import { Command, CommanderError, Option } from 'commander'
import { readFileSync } from 'node:fs'
import { asLine } from '../logger.js'
import { mayHoldKey } from '../network/key-text.js'
import type { BackupFlags } from './backup.js'
import type { AddFlags, MembershipFlags } from './cluster.js'
import { addClusterFlags, addNameOfAddresses, timeoutMsDefault } from './cluster-flags.js'
import type { BenchmarkFlags } from './benchmark.js'
import type { DemoFlags } from './demo.js'
import type { DirectoryFlags, RecoverFlags } from './directory.js'
import type { DoctorFlags } from './doctor.js'
import type { ServeFlags } from './serve.js'
import { collectList } from './flag-values.js'
import { endOnSignalsAsFirstProcess } from './interruption.js'
import { addMemberFlags } from './member-flags.js'
import { writeOutputWhole } from './output.js'
import type { RestoreFlags } from './restore.js'
import type { ShellFlags } from './shell.js'
import type { SimFlags } from './sim.js'
import type { StartFlags } from './start.js'
import type { TortureFlags } from './torture.js'
import { addTlsFlags } from './tls-flags.js'
import type { TopFlags } from './top.js'

const { version } = JSON.parse(readFileSync(new URL('../../../package.json', import.meta.url), 'utf8')) as {
  version: string
}

const collect = (value: string, values: readonly string[] = []) => [...values, value]

const program = new Command('dqlite')
  .description('Distributed SQLite for Node.js')
  .version(version)
  .exitOverride()
  // Failures are said once, by the code at the end of this file.
  .configureOutput({ outputError: () => undefined, writeErr: () => undefined })

program.commandsGroup('Run members:')

addTlsFlags(
  program
    .command('serve')
    .description(
      'run one node until SIGTERM, or until the pipe on standard input closes; prints "ready ADDRESS" once it listens',
    )
    .requiredOption('--id <n>', 'id of this node; 1 and 3297041220608546238 start a new cluster in an empty directory')
    .requiredOption('--address <address>', 'the address that the cluster knows this node by')
    .requiredOption('--dir <dir>', 'data directory; created if it does not exist')
    .option('--bind <address>', 'where to listen: host:port, /path/of/a/socket or @name (default: the address)')
    .option(
      '--dial-proxy <path>',
      'reach other nodes through the Unix socket of a process that answers "ADDRESS" with "OK" and then carries the stream',
    )
    .option('--network-latency-ns <ns>', 'one-way latency L between nodes: heartbeat 1.5 L, election timeout 15 L')
    .option('--failure-domain <n>', 'a number that nodes sharing a fate have in common')
    .option('--snapshot-threshold <entries>', 'applied entries after which a snapshot is taken')
    .option('--snapshot-trailing <entries>', 'entries kept before a snapshot')
    .option(
      '--snapshot-strategy <strategy>',
      'static, or dynamic: keep entries only while they are smaller than the snapshot',
    )
    .option(
      '--read-consistency <kind>',
      'reads are linearizable by a lease (lease, the default) or by asking (readIndex), or may be old (local)',
    )
    .option(
      '--auto-recovery <0|1>',
      'at start set aside a damaged file whose content something else here holds (1, the default), or refuse (0)',
    )
    .option(
      '--metrics <address>',
      'serve GET /metrics for Prometheus there: host:port; needs the package @prometheus-io/client',
    )
    .option('--slow-log <ms>', 'write statements that take longer to standard error, without their values')
    .option(
      '--extension <path[=entry]>',
      'a SQLite extension for every connection, and its entry point; may be repeated',
      collect,
    )
    .option('--set <name=value>', 'set a limit, see docs/options.md; may be repeated', collect),
).action(async (flags: ServeFlags) => (await import('./serve.js')).serve(flags))

addMemberFlags(program.command('demo'), '/tmp/dqlite-demo')
  .description('a key-value store over HTTP in a member of a cluster: PUT and GET http://API/KEY')
  .requiredOption('-a, --api <address>', 'where to listen for HTTP, host:port')
  .option('-v, --verbose', 'say who leads and who comes and goes')
  .option('-c, --cert <file>', 'mutual TLS between members: a certificate that all share')
  .option('-k, --key <file>', 'its private key')
  .addHelpText(
    'after',
    `
A cluster of three:
  dqlite demo --api 127.0.0.1:8001 --db 127.0.0.1:9001 &
  dqlite demo --api 127.0.0.1:8002 --db 127.0.0.1:9002 --join 127.0.0.1:9001 &
  dqlite demo --api 127.0.0.1:8003 --db 127.0.0.1:9003 --join 127.0.0.1:9001 &
  curl -X PUT -d value http://127.0.0.1:8001/key
  curl http://127.0.0.1:8003/key`,
  )
  .action(async (flags: DemoFlags) => (await import('./demo.js')).demo(flags))

addTlsFlags(addMemberFlags(program.command('benchmark'), '/tmp/dqlite-benchmark'))
  .description('measure writes and reads of keys and values in a member of a cluster')
  .option('--driver', 'work here; one member does, the others only take part until a signal comes')
  .option('-c, --cluster <list>', 'the driver begins when all these members are there', collectList)
  .option('--cluster-timeout <s>', 'how long it waits for them', '120')
  .option('-w, --workload <name>', 'kvwrite, or kvreadwrite: half of it reads', 'kvwrite')
  .option('--duration <s>', 'how long to work', '60')
  .option('--workers <n>', 'requests at once', '1')
  .option('--key-size <bytes>', 'of each key', '32')
  .option('--value-size <bytes>', 'of each value', '1024')
  .addOption(new Option('--block-size <bytes>').hideHelp())
  .addHelpText(
    'after',
    `
One member:
  dqlite benchmark --db 127.0.0.1:9001 --driver --cluster 127.0.0.1:9001
Three:
  dqlite benchmark --db 127.0.0.1:9001 &
  dqlite benchmark --db 127.0.0.1:9002 --join 127.0.0.1:9001 &
  dqlite benchmark --db 127.0.0.1:9003 --join 127.0.0.1:9001 --driver --cluster 127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003

Results are in DIR/ADDRESS/results, files WORKER-exec-SECONDS and WORKER-query-SECONDS: every request and how long it took.`,
  )
  .action(async (flags: BenchmarkFlags) => (await import('./benchmark.js')).benchmark(flags))

program.commandsGroup('Ask a running cluster:')

addClusterFlags(program.command('shell <database> [command]'))
  .description('SQL and commands on the leader: at a terminal, from standard input, or those given as COMMAND')
  .option('-m, --mode <mode>', 'rows as table, json, csv, line or tabular (default: table at a terminal, else tabular)')
  .option('-f, --format <format>', '.cluster and .describe as tabular or json')
  .option('--json', 'rows, .cluster and .describe as JSON')
  .option('-c, --cert <file>', 'mutual TLS as in go-dqlite: a certificate that all members share')
  .option('-k, --key <file>', 'its private key')
  .addHelpText('after', '\nIn the shell, and as COMMAND, .help lists the commands.')
  .action(async (database: string, command: string | undefined, flags: ShellFlags) =>
    (await import('./shell.js')).shell(database, command, flags),
  )

addClusterFlags(program.command('backup <database> <file>'))
  .description('copy a database of a running cluster into a plain SQLite file, with its checksum beside it')
  .option('--from <address>', 'that member instead of the leader; it may lag')
  .option('--force', 'replace the file if there is one')
  .addOption(
    new Option(
      '--keep <n>',
      'FILE is a directory: write DATABASE-TIME.db there, then remove the oldest beyond so many',
    ).conflicts('force'),
  )
  .option('--json', 'as JSON')
  .action(async (database: string, file: string, flags: BackupFlags) =>
    (await import('./backup.js')).backup(database, file, flags),
  )

addClusterFlags(program.command('restore <file> <database>'))
  .description('fill an empty database of a running cluster from a plain SQLite file: all of it or nothing')
  .option('--sha256 <hex>', 'what the file must have (default: what FILE.sha256 says, if there is one)')
  .option('--json', 'as JSON')
  .action(async (file: string, database: string, flags: RestoreFlags) =>
    (await import('./restore.js')).restore(file, database, flags),
  )

const cluster = program
  .command('cluster')
  .description('members of a running cluster: status, add, remove, assign a role, transfer leadership')

addClusterFlags(
  cluster.command('status'),
  `how long a majority without a leader is asked again (default: ${timeoutMsDefault}); a member has 2 s to answer`,
)
  .description('the members, who leads, who answers; status 2 if one does not, 1 if none does')
  .option('--json', 'as JSON')
  .action(async (flags: MembershipFlags) => (await import('./cluster.js')).status(flags))

addClusterFlags(cluster.command('add <address>'))
  .description('make the node that runs there a member')
  .requiredOption('--id <n>', 'the id that it was started with')
  .option('--role <role>', 'voter, standby or spare', 'voter')
  .option(
    '--force',
    'without asking it who it is: for one that was removed from this cluster, and has kept its directory',
  )
  .option('--json', 'as JSON')
  .action(async (address: string, flags: AddFlags) => (await import('./cluster.js')).add(address, flags))

addClusterFlags(cluster.command('remove <member>'))
  .description('take a member out, by its id or address; it should be stopped afterwards')
  .option('--json', 'as JSON')
  .action(async (member: string, flags: MembershipFlags) => (await import('./cluster.js')).remove(member, flags))

addClusterFlags(cluster.command('assign <member> <role>'))
  .description('give a member, by its id or address, a role: voter, standby or spare')
  .option('--json', 'as JSON')
  .action(async (member: string, role: string, flags: MembershipFlags) =>
    (await import('./cluster.js')).assign(member, role, flags),
  )

addClusterFlags(cluster.command('transfer [member]'))
  .description('hand leadership to that voter, or to one that the leader picks')
  .option('--json', 'as JSON')
  .action(async (member: string | undefined, flags: MembershipFlags) =>
    (await import('./cluster.js')).transfer(member, flags),
  )

addClusterFlags(program.command('top'), 'time for one answer of one member (default: 1000)')
  .description('watch a running cluster: roles, lag, commits per second, durations, sizes; one table if nobody watches')
  .option('--interval <ms>', 'pause between two looks (default: 2000)')
  .option('--json', 'one table, as JSON')
  .action(async (flags: TopFlags) => (await import('./top.js')).top(flags))

program.commandsGroup('Look after data directories:')

/** Not for `recover`, which would take the second directory behind `--other` for the one to be rewritten. */
const takesDirectory = (command: Command): Command =>
  command.argument('[dir]', 'data directory').option('--dir <dir>', 'the same, as serve takes it')

function directoryGiven(command: Command): string | undefined {
  const [[argument], { dir }] = [command.args, command.opts<Partial<DirectoryFlags>>()]
  if (argument !== undefined && dir !== undefined) command.error('the data directory is given twice')
  return argument ?? dir
}

const withDirectory = (command: Command): DirectoryFlags => ({
  ...command.opts(),
  dir: directoryGiven(command) ?? command.error('the data directory is missing'),
})

takesDirectory(program.command('inspect'))
  .description('show what is in a data directory: files, configuration, rows, and everything odd; changes nothing')
  .option('--json', 'as JSON')
  .action(async (_dir, _flags, command: Command) => (await import('./directory.js')).inspect(withDirectory(command)))

takesDirectory(program.command('last-entry'))
  .description('print index and term of the last entry in the data directory of a stopped node')
  .action(async (_dir, _flags, command: Command) => (await import('./directory.js')).lastEntry(withDirectory(command)))

program
  .command('recover')
  .description('after a majority was lost for good: give the data directory of a stopped node a new configuration')
  .requiredOption('--dir <dir>', 'data directory')
  .requiredOption(
    '--cluster <json>',
    'the members, as [{"id":"1","address":"10.0.0.1:9001","role":0}, …]; role 0 voter, 1 stand-by, 2 spare',
  )
  .option(
    '--other <dir-or-entry>',
    'what another surviving member has: its directory, or what last-entry said there, as [NAME=]"INDEX TERM"; may be repeated',
    collect,
  )
  .option('--sole-survivor', 'no other directory of this cluster survives')
  .option('--all-survivors', 'beside those of --other no directory of this cluster survives')
  .option('--force', 'even if another member is better, or none was compared: what only the others have is lost')
  .action(async (flags: RecoverFlags) => (await import('./directory.js')).recover(flags))

addClusterFlags(
  addNameOfAddresses(takesDirectory(program.command('doctor')), 'cluster'),
  'time for one answer of one member (default: 2000)',
)
  .description('explain a data directory, or a running cluster, and what is safe to do; status 2 if something is wrong')
  .option('--seconds <s>', 'how long a majority without a leader is asked again (default: two election timeouts)')
  .option('--id <n>', 'id of the member whose directory it is')
  .option('--repair', 'do what is safe; damaged files are moved aside, never deleted')
  .option('--json', 'as JSON')
  .action(async (_dir, { addresses, ...flags }: DoctorFlags, command: Command) => {
    const dir = directoryGiven(command)
    // Who names a directory does not mean the cluster of DQLITE_ADDRESSES.
    const isMeant =
      addresses !== undefined && (dir === undefined || command.getOptionValueSource('addresses') !== 'env')
    await (await import('./doctor.js')).doctor(dir, { ...flags, ...(isMeant && { addresses }) })
  })

program.commandsGroup('See it work:')

program
  .command('start')
  .description('show it: three nodes as processes, a workload, the leader killed in the middle of it, the proof')
  .option('--once', 'end after the report; status 0 only if everything held')
  .option('--dir <dir>', 'keep the data there instead of a temporary directory')
  .option('--port <n>', 'first of three consecutive ports (default: free ones)')
  .option('--seconds <s>', 'how long to write', '6')
  .option('--clients <n>', 'concurrent writers', '8')
  .action(async (flags: StartFlags) => (await import('./start.js')).start(flags))

program
  .command('torture')
  .description(
    'a cluster on this machine under kills, partitions, full disks and wrong clocks; checks what clients saw',
  )
  .option('--seed <n>', 'repeats the choices of a run (default: a fresh one)')
  .option('--seconds <s>', 'how long, all phases together (default: 40, with --long 1800)')
  .option('--faults <n>', 'ends after so many faults instead, however long they take')
  .option('--nodes <n>', 'size of the cluster', '3')
  .option(
    '--workload <names>',
    'append, register, bank, set, ids, separated by commas; or the path of your own module, which exports setUp(db), step(db, id) and check(db, steps)',
    'all',
  )
  .option(
    '--nemesis <names>',
    'some of kill, pause, vanish, partition, one-way, delay, loss, reset, corrupt, full-disk, clock, membership, transfer, rolling-restart, separated by commas, or none',
    'all',
  )
  .option(
    '--network <names>',
    'namespaces (the kernel cuts), proxy (which also delays, loses and garbles), one after the other',
    'all',
  )
  .option('--read-consistency <kind>', 'of the nodes: lease, readIndex or local')
  .option('--dir <dir>', 'an empty directory for the data instead of a temporary one')
  .option('--long', 'half an hour')
  .action(async (flags: TortureFlags) => (await import('./torture.js')).torture(flags))

program
  .command('sim')
  .description(
    'whole clusters in this process under a virtual clock, with everything going wrong; checks every promise',
  )
  .option('--seeds <n>', 'so many fresh seeds, after those that failed in the past (default: 200, with --long 20000)')
  .option('--from <n>', 'the first of them, without those of the past (default: chosen by the clock)')
  .option('--minutes <n>', 'end after so many, whatever is left')
  .option('--seed <n>', 'only this one, with everything that happens in it')
  .option('--keep <numbers>', 'with --seed: of its faults only these, separated by commas')
  .option(
    '--without <habits>',
    'with --seed: leave out some of loss, splitting, refusal, corruption, drift, transactions, padding, tiny, timing, rivals, absence, ageing, narrow, compaction, duplication, reordering, followers, watcher, paging, crowds, ailments, shortage, direct, busy, stragglers, ambushes, separated by commas',
  )
  .option('--damage', 'disks lose logs and snapshots all the time')
  .option('--crowds', 'in every seed some faults meet many callers at once')
  .option('--apps', 'members join and give each other roles as apps do, and must replace those that are of no use')
  .option('--brief', 'each seed a sixth as long, with faults three times as often')
  .option('--window <size>', 'leaders have 1 entry in flight, or as many as the options allow: max')
  .option('--crash', 'start a node on everything that a power loss may leave, at every change of every disk')
  .option('--states <n>', 'with --crash: so many states (default: 20000, with --long 1000000)')
  .option('--long', 'more of everything, for 40 minutes at most')
  .action(async (flags: SimFlags) => (await import('./sim.js')).sim(flags))

/** Some flags collect their values, so people repeat others, too: `recover --dir a --dir b` would recover b alone, and end well. */
function refuseSecondValues(command: Command): void {
  for (const option of command.options.filter((each) => each.required && each.parseArg === undefined)) {
    let first: string | undefined
    command.on(`option:${option.name()}`, (value: string) => {
      if (value !== (first ??= value)) command.error(`option ${option.long} is given twice, and takes one value`)
    })
  }
  for (const each of command.commands) refuseSecondValues(each)
}
// Not where a later flag is the usual way to override an earlier one: for what runs members, or only looks.
for (const command of program.commands)
  if (/^(?:backup|restore|cluster|recover|doctor)$/.test(command.name())) refuseSecondValues(command)

/** Whoever has one of these as the cause has said it in better words. */
const saidByOthers: ReadonlySet<string> = new Set(['TIMEOUT', 'UNKNOWN_DATABASE', 'EADDRINUSE'])

/** One line: what went wrong, and after it what caused it, unless that has been said. */
function oneLine(error: unknown): string {
  let text = ''
  let cause = error
  for (let depth = 0; cause instanceof Error && depth < 5; cause = cause.cause, depth++) {
    const { code = '-' } = cause as NodeJS.ErrnoException
    const isSaid = text.includes(cause.message) || text.includes(`(${code})`) || saidByOthers.has(code)
    if (text === '') text = cause.message
    else if (!isSaid) text += `: ${cause.message}`
  }
  return asLine(text || 'no reason was given')
}

/** The command that was asked for, and its words. */
function asked(): { readonly command: Command; readonly name: string } {
  let [command, name] = [program, 'dqlite']
  for (const word of process.argv.slice(2)) {
    const next = command.commands.find((each) => each.name() === word)
    if (next === undefined) break
    command = next
    name += ` ${word}`
  }
  return { command, name }
}

/** `help cluster add` is `cluster help add`: commander's own `help` looks at one word only. */
function moveHelp(): void {
  const [first, group, ...words] = process.argv.slice(2)
  const hasCommands = program.commands.some((each) => each.name() === group && each.commands.length > 0)
  if (first === 'help' && group !== undefined && hasCommands && words.length > 0)
    process.argv.splice(2, Infinity, group, first, ...words)
}

/** An option may be missing because it was misspelt, which says more. Commander looks for the missing ones first. */
async function parse(): Promise<void> {
  try {
    await program.parseAsync()
  } catch (error) {
    if (!(error instanceof CommanderError) || error.code !== 'commander.missingMandatoryOptionValue') throw error
    const { command } = asked()
    for (const option of command.options) option.mandatory = false
    command.action(() => {
      throw error
    })
    await program.parseAsync()
  }
}

/** What was typed wrongly, and where it is written how it goes. */
function usageLine({ code, message }: CommanderError): string {
  const { name } = asked()
  const [first, ...rest] = process.argv.slice(1 + name.split(' ').length)
  const isHelpOf = first === 'help' && rest[0] !== undefined ? `there is no command ${rest[0]}` : 'a command is missing'
  // Commander repeats what it does not understand: a key, or the rest of one that a shell has cut into words.
  if (mayHoldKey(message) || (code === 'commander.excessArguments' && process.argv.some(mayHoldKey)))
    return `an argument looks like a key: give the path of its file; see ${name} --help`
  const text = code === 'commander.help' ? isHelpOf : message.replace(/^error: |\.$/g, '')
  return `${text.replaceAll(/\s*\n\s*/g, ' ')}; see ${name} --help`
}

endOnSignalsAsFirstProcess()
process.stderr.on('error', () => undefined) // nobody is left to be told
/** A member does not need to be heard: it serves, and stops, though its output has no reader or no room. */
const isMember = (): boolean => /^dqlite (?:serve|demo)$/.test(asked().name)
let hasOutputFailed = false
writeOutputWhole()
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (isMember()) return
  // Nobody reads on: `dqlite … | head`. It ends as by SIGPIPE, with work undone.
  if (error.code === 'EPIPE') process.exitCode ??= 141
  else {
    if (!hasOutputFailed) process.stderr.write(`dqlite: the output cannot be written: ${error.message}\n`)
    hasOutputFailed = true
    process.exitCode = 1
  }
  // These end by themselves, when they have taken away their processes, mounts and directory.
  if (!/^dqlite (?:start|torture)$/.test(asked().name)) process.exit()
})

try {
  moveHelp()
  await parse()
} catch (error) {
  // Help and version end with status 0, having printed what was asked for.
  if (!(error instanceof CommanderError && error.exitCode === 0)) {
    process.stderr.write(`dqlite: ${error instanceof CommanderError ? usageLine(error) : oneLine(error)}\n`)
    process.exitCode ??= 1
  }
}
// An output that could not be written is heard of in a later turn. After Ctrl-C nobody waits for a reader that rests.
if (process.exitCode !== 130 && !isMember()) await new Promise((resolve) => process.stdout.write('', resolve))
// A node that has stopped leaves nothing behind that could keep the process; what a dependency leaves must not either.
process.exit()
