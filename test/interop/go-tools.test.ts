/**
 * `dqlite demo` and `dqlite benchmark` beside go-dqlite's: the same flags, answers and result files (client-protocol §14.2,
 * §14.3). What is expected here was recorded from go-dqlite v3.0.4; where that can be built, it is held to the same.
 */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import http from 'node:http'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { projectRoot } from '../../bench/machine.js'
import { cliPath } from '../../lib/cli/node-process.js'
import { freeAddresses, until } from '../app/support.js'
import { cgoEnvironment, go } from '../support/go-program.js'
import { temporaryDirectory } from '../support/temporary.js'

type Tool = 'demo' | 'benchmark'
/** The program and its first words. */
type Command = readonly [string, ...string[]]

/** Whatever nobody holds is collected, several times during a benchmark. */
const collecting = ['--expose-gc', '--import', 'data:text/javascript,setInterval(gc, 500).unref()']
const ours = (tool: Tool): Command => [process.execPath, ...collecting, cliPath, tool]

const built = mkdtempSync(path.join(tmpdir(), 'dqlite-go-tools-'))
process.on('exit', () => rmSync(built, { recursive: true, force: true }))
const modules = path.join(projectRoot, 'test/interop/go-v3')
const buildMs = 150_000

/** Builds both tools; says why that failed. */
function whyNot(): string | undefined {
  if (go === undefined) return 'Go is not installed'
  if (!existsSync('/usr/include/dqlite.h')) return 'libdqlite-dev is not installed'
  const packages = ['demo', 'benchmark'].map((tool) => `github.com/canonical/go-dqlite/v3/cmd/dqlite-${tool}`)
  const flags = ['-tags', 'libsqlite3', '-ldflags', '-s -w'] // symbols are half of the linker's work
  const { status, stderr, error } = spawnSync(go, ['build', ...flags, '-o', `${built}/`, ...packages], {
    cwd: modules,
    encoding: 'utf8',
    timeout: buildMs,
    env: { ...cgoEnvironment(), GO111MODULE: 'on', CPATH: path.join(modules, 'include') },
  })
  return status === 0 ? undefined : (error?.message ?? stderr.trim().split('\n').pop())
}

const missing = whyNot()
if (missing !== undefined) console.log(`go-dqlite's own demo and benchmark are skipped: ${missing}`)

function both(title: string, tool: Tool, check: (t: ExecutionContext, command: Command) => Promise<void>): void {
  test.serial(`${title}: ours`, check, ours(tool))
  const whereBuilt = missing === undefined ? test.serial : test.serial.skip
  whereBuilt(`${title}: go-dqlite's`, check, [path.join(built, `dqlite-${tool}`)])
}

// ------------------------------------------------------------------------------------------------------ demo

/** Request, status, answer; in this order. */
const conversation: readonly (readonly [method: string, path: string, body: string, status: number, text: string])[] = [
  ['GET', '/k', '', 500, 'sql: no rows in result set\n'],
  ['PUT', '/k', 'välue\n', 200, 'done'],
  ['GET', '/k', '', 200, 'välue\n'],
  ['PUT', '/k', 'another', 200, 'done'],
  ['GET', '/k?x=y', '', 200, 'another'],
  ['PUT', '/a/b%20c', '', 200, 'done'],
  ['GET', '/a/b%20c', '', 200, ''],
  ['GET', '/a', '', 500, 'sql: no rows in result set\n'],
  ['PUT', '/', 'no key is one, too', 200, 'done'],
  ['GET', '/', '', 200, 'no key is one, too'],
  ['POST', '/k', 'x', 500, 'unsupported method\n'],
  ['DELETE', '/k', '', 500, 'unsupported method\n'],
  ['HEAD', '/k', '', 500, ''],
]

async function ask(api: string, method: string, url: string, body: string): Promise<[number | undefined, string]> {
  const [host, port] = api.split(':')
  const request = http.request({ host, port, method, path: url, agent: false })
  request.end(body)
  const [response] = (await once(request, 'response')) as [http.IncomingMessage]
  let text = ''
  for await (const chunk of response.setEncoding('utf8')) text += chunk as string
  return [response.statusCode, text]
}

both('a demo answers, and ends with status 0 when asked to', 'demo', async (t, [program, ...words]) => {
  t.timeout(120_000)
  const [api, db] = (await freeAddresses(2)) as [string, string]
  const dir = temporaryDirectory(t)
  const child = spawn(program, [...words, '-a', api, '-d', db, '-D', dir], { stdio: ['ignore', 'pipe', 'pipe'] })
  t.teardown(() => child.kill('SIGKILL'))
  const isUp = (): Promise<boolean> =>
    ask(api, 'GET', '/', '').then(
      () => true,
      () => false,
    )
  await until(isUp, 'the demo listens')
  for (const [method, url, body, status, text] of conversation)
    t.deepEqual(await ask(api, method, url, body), [status, text], `${method} ${url}`)
  t.deepEqual(readdirSync(dir), [db])
  child.kill('SIGINT')
  t.deepEqual((await once(child, 'close')).slice(0, 2), [0, null])
})

// ------------------------------------------------------------------------------------------------------ benchmark

const resultFile =
  /^n (\d+)\nn_err (\d+)\navg \[ms\] \d+\.\d{6}\nmax \[ms\] \d+\.\d{6}\nmin \[ms\] \d+\.\d{6}\nmeasurements \[timestamp in ns\] \[ms\]\n((?:\d{19} \d+\.\d{6}\n)*)\nerrors\n((?:\d{19} .+\n)*)\n$/

both('a benchmark writes its results', 'benchmark', async (t, [program, ...words]) => {
  t.timeout(120_000)
  const [db] = (await freeAddresses(1)) as [string]
  const dir = temporaryDirectory(t)
  const flags = ['--driver', '-c', db, '--duration', '3', '--workers', '2', '-w', 'kvreadwrite', '--value-size', '100']
  const child = spawn(program, [...words, '-d', db, '-D', dir, ...flags], { stdio: ['ignore', 'pipe', 'pipe'] })
  t.teardown(() => child.kill('SIGKILL'))
  let stdout = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text))
  t.deepEqual((await once(child, 'close')).slice(0, 2), [0, null])
  const results = path.join(dir, db, 'results')
  t.true(stdout.endsWith(`Benchmark done. Results available here:\n${results}\n`), stdout)
  const files = readdirSync(results)
  t.true(files.length > 0)
  for (const name of files) {
    t.regex(name, /^[01]-(exec|query)-\d{10}$/)
    const [, count, errors, measurements, failures] = resultFile.exec(readFileSync(path.join(results, name), 'utf8'))!
    t.true(Number(count) > 0)
    t.is(measurements!.split('\n').length - 1, Number(count))
    t.is(failures!.split('\n').length - 1, Number(errors))
  }
})

// ------------------------------------------------------------------------------------------------------ flags

/** Hidden, because they change nothing here; said when they are given. */
const hidden = ['--block-size', '--disk']
const recorded: Readonly<Record<Tool, string>> = {
  demo: '--api -a --cert -c --db -d --dir -D --disk --help -h --join -j --key -k --verbose -v',
  benchmark:
    '--block-size --cluster -c --cluster-timeout --db -d --dir -D --disk --driver --duration --help -h --join -j --key-size --value-size --workers --workload -w',
}

function flagsOf([program, ...words]: Command): string[] {
  const { stdout } = spawnSync(program, [...words, '--help'], { encoding: 'utf8' })
  const lines = stdout.split('\n').flatMap((line) => /^ +(?:(-\w), )?(--[\w-]+)/.exec(line)?.slice(1) ?? [])
  return lines.filter((flag) => flag !== undefined)
}

for (const tool of ['demo', 'benchmark'] as const)
  test(`${tool} has the flags of go-dqlite's`, (t) => {
    const theirs = recorded[tool].split(' ').sort()
    if (missing === undefined) t.deepEqual(flagsOf([path.join(built, `dqlite-${tool}`)]).sort(), theirs)
    // Mutual TLS is ours: their benchmark has none.
    t.deepEqual(
      flagsOf(ours(tool))
        .filter((flag) => !flag.startsWith('--tls-'))
        .sort(),
      theirs.filter((flag) => !hidden.includes(flag)),
    )
  })
