/**
 * Commands that the documentation shows for machines of a network, run line by line on this one: addresses and folders are
 * replaced, everything else is as a reader would type it. Does not know what a command is for, only that it must succeed.
 */
import test, { type ExecutionContext } from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { connect } from '../../lib/client/client.js'
import { freePorts } from '../../lib/cli/node-process.js'
import { blocksOf, withCommand } from '../support/document-program.js'
import { projectRoot } from '../support/readme-tables.js'
import { removeDirectory } from '../support/temporary.js'

interface Shown {
  readonly command: string
  /** What the comment behind it says. */
  readonly comment: string
}

/** Without what is for directories that only a reader has: `directory.test.ts` runs `recover`, `doctor.test.ts` a rescue. */
const shownIn = (page: string): Shown[] =>
  blocksOf(readFileSync(path.join(projectRoot, 'docs', page), 'utf8'), 'sh')
    .filter((block) => !/ DIR | rescued/.test(block))
    .flatMap((block) => block.trim().split('\n'))
    .map((line) => /^(.*?)\s*(?:#\s*(.*))?$/.exec(line)!)
    .map(([, command, comment = '']) => ({ command: command!, comment }))

class Machine {
  readonly folder = mkdtempSync(path.join(tmpdir(), 'dqlite-shown-'))
  readonly #env = withCommand(this.folder)
  readonly #running = new Set<ReturnType<typeof spawn>>()
  readonly #names: ReadonlyMap<string, string>

  /** `names`: of the page, and what they are here. */
  constructor(names: readonly (readonly [string, string])[]) {
    this.#names = new Map(names)
  }

  local(text: string): string {
    for (const [name, here] of this.#names) text = text.replaceAll(name, here)
    return text
  }

  #spawn(command: string) {
    const stdio: ['pipe', 'pipe', 'pipe'] = ['pipe', 'pipe', 'pipe']
    const child = spawn('bash', ['-c', `exec ${this.local(command)}`], { cwd: this.folder, env: this.#env, stdio })
    this.#running.add(child)
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', (text) => (output += text))
    return { child, output: () => output }
  }

  async run(command: string): Promise<{ status: number | null; output: string }> {
    const { child, output } = this.#spawn(command)
    child.stdin.end()
    const [status] = (await once(child, 'close')) as [number | null]
    this.#running.delete(child)
    return { status, output: output() }
  }

  /** Until it says that it is ready, or anything that matches. What it gives ends it. */
  async start(command: string, isReady = /ready /): Promise<() => Promise<void>> {
    const { child, output } = this.#spawn(command.replace(/\s*&$/, ''))
    while (!isReady.test(output())) {
      if (child.exitCode !== null) throw new Error(`${command} has ended: ${output()}`)
      await Promise.race([once(child.stdout, 'data'), once(child, 'close')])
    }
    return () => this.#end(child)
  }

  async #end(child: ReturnType<typeof spawn>): Promise<void> {
    this.#running.delete(child)
    if (child.exitCode !== null) return
    const ended = once(child, 'close')
    child.kill('SIGTERM')
    await ended
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#running].map((child) => this.#end(child)))
  }
}

async function machine(t: ExecutionContext, names: readonly string[]): Promise<Machine> {
  const ports = await freePorts(names.length)
  const addresses = names.map((name, i) => [name, `127.0.0.1:${ports[i]}`] as const)
  const here = new Machine([...addresses, ['/var/lib/dqlite/', './data/'], ['/var/backups/dqlite', '.']])
  t.teardown(async () => {
    await here.stop()
    await removeDirectory(here.folder)
  })
  return here
}

test('every command of the pages for operators succeeds on a cluster', async (t) => {
  const addresses = [1, 2, 3, 4].map((n) => `10.0.0.${n}:9001`)
  const here = await machine(t, addresses)
  const shown = [...shownIn('operations.md'), ...shownIn('monitoring.md')].map(({ command }) => command)
  const serve = shown.shift()!
  t.regex(serve, /^dqlite serve /)
  let stopFirst = await here.start(serve)
  for (const n of [2, 3, 4])
    await here.start(serve.replace('10.0.0.1', `10.0.0.${n}`).replace('--id 1', `--id ${n}`).replace(/1$/, `${n}`))
  await using client = await connect({ addresses: [here.local(addresses[0]!)], database: 'app' })
  for (const id of [2, 3]) await client.add({ id, address: here.local(addresses[id - 1]!) })
  await client.exec('CREATE TABLE a (b); INSERT INTO a VALUES (1)')
  for (const command of shown) {
    if (command.startsWith('dqlite restore')) await client.exec('DROP TABLE a')
    if (command.startsWith('dqlite serve')) {
      await stopFirst()
      stopFirst = await here.start(command)
      continue
    }
    const isForStopped = command.startsWith('dqlite last-entry')
    if (isForStopped) await stopFirst()
    const { status, output } = await here.run(command)
    if (isForStopped) stopFirst = await here.start(serve)
    t.is(status, 0, `${command}: ${output}`)
    t.not(output, '')
  }
  t.deepEqual([...(await client.query('SELECT * FROM a'))], [{ b: 1 }])
  t.true(shown.length > 10)
})

const hasCurl = spawnSync('curl', ['--version']).error === undefined
const withCurl = hasCurl ? test : test.skip
withCurl(
  `dqlite demo and dqlite benchmark do what their page shows${hasCurl ? '' : ', but there is no curl'}`,
  async (t) => {
    const names = [
      '127.0.0.1:9001',
      '127.0.0.1:9002',
      '127.0.0.1:9003',
      '127.0.0.1:8001',
      '127.0.0.1:8002',
      '127.0.0.1:8003',
    ]
    const shown = shownIn('cli.md')
    const isOf = (name: string) => (each: Shown) => each.command.startsWith(`dqlite ${name} `)
    const demo = await machine(t, names)
    for (const { command } of shown.filter(isOf('demo'))) await demo.start(command.replace('demo', 'demo --dir data'))
    const requests = shown.filter(({ command }) => command.startsWith('curl'))
    for (const { command, comment } of requests) t.is((await demo.run(`${command} -sS`)).output.trim(), comment)
    t.is(requests.length, 2)

    const benchmark = await machine(t, names)
    const members = shown
      .filter(isOf('benchmark'))
      .map(({ command }) => command.replace('benchmark', 'benchmark --dir data'))
    t.is(members.length, 3)
    for (const command of members.slice(0, 2)) await benchmark.start(command, /\S/)
    const { status, output } = await benchmark.run(members[2]!.replace('--duration 10', '--duration 1'))
    t.is(status, 0, output)
    t.regex(output, /\d+ done/)
  },
)
