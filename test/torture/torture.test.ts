/** The command `dqlite torture`: a short run of real processes, its report, and what it says to options that cannot be. */
import test, { type ExecutionContext } from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, readdir, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { cliPath } from '../../lib/cli/node-process.js'
import { planFromFlags } from '../../lib/cli/torture.js'
import { whyNoNamespaces } from '../../lib/torture/kernel-network.js'
import { nemesisNames } from '../../lib/torture/nemeses.js'
import { workloadNames } from '../../lib/torture/workloads.js'
import { until } from '../app/support.js'
import { dqliteIn } from '../support/command.js'
import { temporaryDirectory } from '../support/temporary.js'
import { unless } from '../support/unless.js'

const inNamespaces = unless(await whyNoNamespaces(), test.serial)

const torture = (...args: readonly string[]) =>
  spawnSync(process.execPath, [cliPath, 'torture', ...args], { encoding: 'utf8', timeout: 100_000 })

test('a short run reports each phase and a summary, and leaves nothing behind', async (t) => {
  const dir = await mkdtemp(path.join(tmpdir(), 'dqlite-short-'))
  const args = '--seed 7 --seconds 5 --nemesis kill,partition,reset,membership --network proxy'
  const run = torture(...args.split(' '), '--dir', dir)
  t.log(run.stdout)
  t.is(run.stderr, '')
  t.is(run.status, 0)
  for (const [i, name] of workloadNames.entries())
    t.regex(run.stdout, new RegExp(`^ +${i + 1} ${name} .*; holds$`, 'm'))
  const [, calls, ok] = /^operations +(\d+) calls: (\d+) ok, \d+ failed, \d+ unknown/m.exec(run.stdout)!
  t.true(Number(ok) > 0 && Number(calls) >= Number(ok))
  t.regex(run.stdout, /^faults +\d+: /m)
  t.regex(run.stdout, /^anomalies +none$/m)
  t.false(existsSync(dir))
})

test('without a compiler it says that clocks cannot be wrong, and what is missing', async (t) => {
  const empty = temporaryDirectory(t)
  const args = ['torture', '--nemesis', 'clock', '--network', 'proxy']
  const { status, stderr } = await dqliteIn({ PATH: empty }, ...args)
  t.is(status, 1)
  t.regex(stderr, /^dqlite: .*--nemesis clock is not possible here: .*no C compiler \(cc\); install gcc or clang\n$/)
})

/** The tool as a shell starts it: with a process group of its own. For tests that nothing else in this process holds up. */
function start(t: ExecutionContext, ...args: readonly string[]) {
  const child = spawn(process.execPath, [cliPath, 'torture', ...args], { detached: true, stdio: 'pipe' })
  const said = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const)
    child[name].setEncoding('utf8').on('data', (text: string) => (said[name] += text))
  const ended = once(child, 'close') as Promise<[number | null]>
  t.teardown(() => child.kill('SIGKILL'))
  return { pid: child.pid!, said, ended }
}

test.serial('Ctrl-C ends a run early, and nothing is wrong', async (t) => {
  const { pid, said, ended } = start(t, ...'--seconds 2 --workload ids,set --nemesis none --network proxy'.split(' '))
  await until(() => / 1 ids .*; holds\n/.test(said.stdout), 'the first phase')
  process.kill(-pid, 'SIGINT')
  const [status] = await ended
  t.log(said.stdout)
  t.is(said.stderr, '')
  t.regex(said.stdout, /^anomalies +none\nended early, as asked: [12] of 2 phases/m)
  t.is(status, 0)
})

test.serial('a run that has tested nothing says so', async (t) => {
  const { pid, said, ended } = start(t)
  await until(() => said.stdout.startsWith('torture with seed'), 'its first line')
  process.kill(pid, 'SIGTERM')
  t.is((await ended)[0], 1)
  t.is(said.stderr, 'dqlite: asked to end before anything was tested\n')
})

test.serial(
  'a run that nobody reads any more ends as if it had been asked to, and leaves nothing behind',
  async (t) => {
    const dir = temporaryDirectory(t)
    const args = ['torture', ...'--nodes 1 --nemesis none --network proxy --dir'.split(' '), dir]
    const child = spawn(process.execPath, [cliPath, ...args], { stdio: ['ignore', 'pipe', 'ignore'] })
    child.stdout.destroy()
    t.deepEqual(await once(child, 'close'), [141, null])
    t.false(existsSync(dir))
  },
)

test('networks come once, and in their own order', (t) => {
  const networks = (network: string) => planFromFlags({ nodes: '3', workload: 'all', nemesis: 'all', network }).networks
  t.deepEqual(networks('proxy,namespaces,proxy'), ['namespaces', 'proxy'])
  t.deepEqual(networks('proxy,proxy'), ['proxy'])
})

/** Of processes whose command line names the directory: what /proc says of each. */
const statesIn = (dir: string): string[] =>
  readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) => {
      try {
        if (!readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(dir)) return []
        return [/^State:\t(.)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]!]
      } catch {
        return [] // it has ended meanwhile
      }
    })

inNamespaces('a tool that is killed while a member is paused takes all processes with it', async (t) => {
  const dir = temporaryDirectory(t)
  const { pid } = start(t, ...'--workload ids --nemesis pause --network proxy --dir'.split(' '), dir)
  // A look at all processes is dear, and a pause lasts half a second at least.
  const seen = (isSo: (states: string[]) => boolean, what: string) =>
    until(() => sleep(100).then(() => isSo(statesIn(dir))), what)
  await seen((states) => states.includes('T'), 'a paused member')
  process.kill(pid, 'SIGKILL')
  await t.notThrowsAsync(seen((states) => states.length === 0, 'no process'))
})

/** A run of this module, once that has said `stuck`. */
async function stuckIn(t: ExecutionContext, source: string) {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, 'mine.mjs')
  await writeFile(file, source)
  const brief = '--nodes 1 --nemesis none --network proxy'.split(' ')
  const run = start(t, '--workload', file, '--dir', path.join(dir, 'run'), ...brief)
  await until(() => run.said.stdout.includes('stuck'), 'the module')
  return { ...run, dir }
}

test.serial('Ctrl-C ends a run whose module is still being loaded', async (t) => {
  const { pid, said, ended } = await stuckIn(
    t,
    "console.log('stuck'); await new Promise((go) => setTimeout(go, 20000))",
  )
  process.kill(-pid, 'SIGINT')
  t.is((await ended)[0], 1)
  t.is(said.stderr, 'dqlite: asked to end before anything was tested\n')
})

inNamespaces('Ctrl-C again ends a run whose module never yields, with all of its processes', async (t) => {
  const { pid, said, ended, dir } = await stuckIn(
    t,
    `export function setUp() {
       console.log('stuck')
       Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20000)
       console.log('free')
     }
     export function step() {}
     export function check() {}`,
  )
  const again = setInterval(() => process.kill(-pid, 'SIGINT'), 1500)
  const [status] = await ended.finally(() => clearInterval(again))
  t.notRegex(said.stdout, /free/)
  t.is(status, 1)
  await until(() => statesIn(dir).length === 0, 'no process')
})

test('the help names every nemesis and every workload', (t) => {
  const { stdout } = torture('--help')
  for (const name of [...workloadNames, ...nemesisNames])
    t.regex(stdout.replaceAll(/\s+/g, ' '), new RegExp(`\\b${name}\\b`))
})

const refused: readonly (readonly [readonly string[], RegExp])[] = [
  [['--seed', 'x'], /option --seed is "x"; it must be a whole number from 0 to 4294967295/],
  [['--seed', '-1'], /option --seed is "-1"/],
  [['--seconds', '0'], /option --seconds is "0"/],
  [['--faults', 'many'], /option --faults is "many"/],
  [['--faults', '5', '--seconds', '5'], /option --faults does not go with --seconds/],
  [['--nodes', '10'], /option --nodes is "10"; it must be a whole number from 1 to 9/],
  [
    ['--workload', 'append,money'],
    /option --workload is "money"; it must be all, the path of a module, or of append, register/,
  ],
  [['--nemesis', 'rain'], /option --nemesis is "rain"; it must be all, none, or of kill, pause/],
  [['--nemesis', ''], /option --nemesis is ""/],
  [['--network', 'moon'], /option --network is "moon"; it must be all, or of namespaces, proxy/],
  [['--network', 'proxy', '--nemesis', 'kill,vanish'], /option --nemesis vanish does not go with --network proxy/],
  [['--nodes', '1', '--nemesis', 'transfer'], /option --nemesis transfer is not possible here: it takes two nodes/],
  [['--read-consistency', 'maybe'], /option --read-consistency is "maybe"/],
  [['--dir', ''], /option --dir is ""/],
  [['--dir', '/proc/nowhere'], /option --dir: cannot use \/proc\/nowhere/],
  [['--dir', 'x'.repeat(200)], /option --dir is "x+"; its path must have at most/],
  [['--sceonds', '5'], /unknown option '--sceonds'/],
]
for (const [args, words] of refused)
  test(`refused in one line: torture ${args.join(' ').slice(0, 40)}`, (t) => {
    const { status, stdout, stderr } = torture(...args)
    t.is(status, 1)
    t.is(stdout, '')
    t.regex(stderr, words)
    t.regex(stderr, /^dqlite: [^\n]+\n$/)
  })

test('a place for temporary files that is too deep for sockets is refused in one line', async (t) => {
  const { status, stdout, stderr } = await dqliteIn({ TMPDIR: `/${'x'.repeat(70)}` }, 'torture')
  t.is(status, 1)
  t.is(stdout, '')
  t.regex(stderr, /^dqlite: the directory for temporary files, \/x+, has too long a path .* with --dir\n$/)
})

test('a directory that is not empty is left alone', async (t) => {
  const dir = temporaryDirectory(t)
  await writeFile(path.join(dir, 'mine'), '')
  const { status, stderr } = torture('--dir', dir)
  t.is(status, 1)
  t.regex(stderr, /option --dir: .* is not empty\n$/)
  t.deepEqual(await readdir(dir), ['mine'])
})
