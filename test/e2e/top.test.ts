/** `dqlite top` at a pseudo-terminal and in a pipe; a member that dies while it watches. */
import test from 'ava'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { encodeResponse } from '../../lib/codec/client-protocol.js'
import { cliPath } from '../../lib/cli/node-process.js'
import { dqlite, dqliteIn } from '../support/command.js'
import { startProcesses } from '../support/processes.js'
import { atTerminal, terminalMissing } from '../support/terminal.js'

test('in a pipe it is one table or JSON, and status 2 says that a member is missing', async (t) => {
  const cluster = await startProcesses(t, { networkLatencyMs: 500 })
  const follower = cluster.nodes.find((node) => node.options.id === 3n)!
  const flags = ['top', '-s', cluster.addresses[0]!, '--interval', '100']
  const healthy = await dqlite(...flags)
  t.is(healthy.status, 0, healthy.stderr)
  t.regex(healthy.stdout, /^127\.0\.0\.1:\d+ leads, 3 of 3 voters answer: healthy\n/)
  t.false(healthy.stdout.includes('\u001b'))
  await follower.kill('SIGKILL')
  const degraded = await dqlite(...flags, '--json')
  t.is(degraded.status, 2, degraded.stderr)
  const report = JSON.parse(degraded.stdout) as { members: { answers: boolean; metrics?: { term: number } }[] }
  t.deepEqual(
    report.members.map(({ answers, metrics }) => [answers, (metrics?.term ?? 0) > 0]),
    [
      [true, true],
      [true, true],
      [false, false],
    ],
  )
})

test('without any member it says so in a sentence', async (t) => {
  const elsewhere = await dqliteIn({ DQLITE_ADDRESSES: '127.0.0.1:2' }, 'top', '--servers', '127.0.0.1:1')
  t.regex(elsewhere.stderr, /^dqlite: no member answers: 127\.0\.0\.1:1: /, 'a flag comes before the environment')
  t.regex((await dqlite('top', '-s', '127.0.0.1:1', '--timeout', 'x')).stderr, /option --timeout is "x"; it must be/)
  const { status, stdout, stderr } = await dqlite('top', '-s', '127.0.0.1:1')
  t.is(status, 1)
  t.is(stdout, '')
  t.regex(stderr, /^dqlite: no member answers: 127\.0\.0\.1:1: .*\n$/)
  t.regex((await dqlite('top', '-s', '127.0.0.1:1', '--interval', '5')).stderr, /option --interval is "5"; it must be/)
})

test('--timeout is how long one member may take to answer', async (t) => {
  const silent = createServer((socket) => socket.on('error', () => undefined)).listen(0, '127.0.0.1')
  t.teardown(() => silent.close())
  await once(silent, 'listening')
  const address = `127.0.0.1:${(silent.address() as AddressInfo).port}`
  const { status, stderr } = await dqlite('top', '-s', address, '--timeout', '321')
  t.is(status, 1)
  t.regex(stderr, /321 ms/)
})

const atPty = terminalMissing === undefined ? test : test.skip
for (const [name, key] of [
  ['q', 'q'],
  ['Ctrl-C', '\u0003'],
] as const)
  atPty(`at a terminal ${name} ends it, also while nobody answers, and the terminal is as it was`, async (t) => {
    const run = await atTerminal(
      [process.execPath, cliPath, 'top', '-s', '127.0.0.1:1'],
      [['! no member answers', key]],
    )
    t.is(run.failure, null)
    t.is(run.status, 0)
    t.true(run.isSane)
    t.true(run.output.endsWith('\u001b[?25h\u001b[?1049l'), 'the cursor and the other screen are back')
  })

atPty('a terminal that does not know its size gets more than empty lines', async (t) => {
  const sizeless = ['sh', '-c', 'stty rows 0 cols 0; exec "$@"', 'sh', process.execPath, cliPath]
  const run = await atTerminal([...sizeless, 'top', '-s', '127.0.0.1:1'], [['\u001b[J', 'q']])
  t.regex(run.output, /q ends it.*asking the cluster/s)
  const { addresses } = await startProcesses(t, { networkLatencyMs: 500 })
  const shell = ['shell', '-s', addresses.join(), '-m', 'table', 'any', 'SELECT 12345 AS id']
  t.regex((await atTerminal([...sizeless, ...shell], [])).output, /│ 12345 │/)
})

atPty('what a member says instead of an answer does not steer the terminal', async (t) => {
  const refusal = encodeResponse.failure(1, 'in\u001b[35m\nviolet')
  const member = createServer((socket) => socket.on('error', () => undefined).once('data', () => socket.write(refusal)))
  t.teardown(() => member.close())
  await once(member.listen(0, '127.0.0.1'), 'listening')
  const address = `127.0.0.1:${(member.address() as AddressInfo).port}`
  const run = await atTerminal([process.execPath, cliPath, 'top', '-s', address], [['violet', 'q']])
  t.true(run.output.includes('in\\x1b[35m violet'), JSON.stringify(run.output))
})

/** Says, after eight looks, whether more promises are alive than after three. A look draws twice. */
const promiseCounter = `
  import { promiseHooks } from 'node:v8'
  const made = []
  promiseHooks.onInit((promise) => made.push(new WeakRef(promise)))
  const alive = () => (gc(), made.filter((each) => each.deref()).length)
  const write = process.stdout.write.bind(process.stdout)
  let draws = 0, before
  process.stdout.write = (text) => {
    if (text.includes('q ends it')) draws++
    if (draws === 7) before = alive()
    return write(draws === 17 ? (alive() - before < 5 ? 'steady' : 'growing') + ', counted' : text)
  }`

atPty('top keeps nothing of the looks before: it may be left running for weeks', async (t) => {
  const counter = `data:text/javascript,${encodeURIComponent(promiseCounter)}`
  const run = await atTerminal(
    [process.execPath, '--expose-gc', '--import', counter, cliPath, 'top', '-s', '127.0.0.1:1', '--interval', '100'],
    [['counted', 'q']],
  )
  t.is(/steady|growing/.exec(run.output)?.[0], 'steady')
})
