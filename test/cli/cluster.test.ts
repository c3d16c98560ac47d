/** What `dqlite cluster`, `top` and flags say where something is missing: a majority, a reason, a letter. */
import test from 'ava'
import { freePorts } from '../../lib/cli/node-process.js'
import { Client } from '../../lib/client/client.js'
import { dial } from '../../lib/network/dial.js'
import { startOwnCluster } from '../support/cluster.js'
import { dqlite } from '../support/command.js'

test('the status of a cluster without a majority names the members, who answers, and what to do', async (t) => {
  const cluster = await startOwnCluster(3)
  t.teardown(() => cluster.stop())
  const [alive, ...others] = cluster.nodes
  await Promise.all(others.map((node) => node.kill()))
  const status = (...flags: string[]) =>
    dqlite('cluster', 'status', '-s', alive!.address, '--timeout', '3000', ...flags)
  const members = async () => JSON.parse((await status('--json')).stdout) as { answers: boolean; leads: boolean }[]
  // Who is left may have led, and does so until it has missed the others for an election timeout.
  let seen = await members()
  while (seen[0]!.leads) seen = await members()
  t.deepEqual(
    seen.map(({ answers, leads }) => [answers, leads]),
    [
      [true, false],
      [false, false],
      [false, false],
    ],
  )
  const { status: code, stdout, stderr } = await status()
  t.deepEqual([code, stderr], [2, ''])
  for (const { address } of others) t.regex(stdout, new RegExp(`│ ${address} │ voter │ +│ ! no `))
  t.regex(stdout, new RegExp(`│ ${alive!.address} │ voter │ +│ [\\d.]+ ms`))
  t.regex(stdout, /^! There is no leader because no majority is there: 1 of 3 voters answer/m)
  const { stdout: shown } = await dqlite('top', '-s', alive!.address, '--interval', '100')
  t.regex(shown, /^nobody leads, 1 of 3 voters answer: too few for a leader; dqlite doctor says what to do\n/)
})

test('what is so already succeeds, and what cannot be is said once and in words', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const [address] = cluster.addresses as [string]
  const run = (...args: string[]) => dqlite('cluster', ...args, '-s', address)
  t.deepEqual(await run('assign', '1', 'voter'), { status: 0, stdout: `${address} is voter now\n`, stderr: '' })
  t.deepEqual(await run('transfer', '1'), { status: 0, stdout: `${address} leads now\n`, stderr: '' })
  const nobody = await run('transfer')
  t.is(nobody.status, 1)
  t.regex(nobody.stderr, /nobody to hand over to/)
  const isLast = `dqlite: ${address} is the only voter, and a cluster needs one: make another member a voter first (of two Apps: close this one, which hands over, and ask the other)\n`
  t.is((await run('remove', '1')).stderr, isLast)
  t.is((await run('assign', '1', 'spare')).stderr, isLast)
  const [port] = await freePorts(1)
  const { stderr } = await run('add', `127.0.0.1:${port}`, '--id', '2', '--timeout', '100')
  t.is(stderr.match(/ECONNREFUSED/g)?.length, 1, stderr)
})

test('a node with another id, or of another cluster, is not added; one with a log is on request', async (t) => {
  const [ours, theirs] = await Promise.all([startOwnCluster(2), startOwnCluster(2)])
  t.teardown(() => Promise.all([ours.stop(), theirs.stop()]).then(() => undefined))
  await using client = new Client({ addresses: [ours.addresses[0]!] })
  await client.remove(2)
  const add = (address: string, id: string, role: string, ...more: string[]) =>
    dqlite('cluster', 'add', '-s', ours.addresses[0]!, address, '--id', id, '--role', role, ...more)
  const mistaken = await add(ours.addresses[1]!, '3', 'spare')
  t.regex(mistaken.stderr, /^dqlite: the node at .* has the id 2, not 3/)
  const foreign = await add(theirs.addresses[1]!, '2', 'standby')
  t.regex(foreign.stderr, /^dqlite: the node at .* belongs to another cluster/)
  t.regex((await add(ours.addresses[1]!, '2', 'standby')).stderr, /has a log already.*--force/)
  // Each of the two questions has its connection.
  for (const [lost, id, message] of [
    [1, 3, /has the id 2/],
    [2, 2, /has a log/],
  ] as const) {
    let dials = 0
    const address = ours.addresses[1]!
    const lossy: typeof dial = (to, options) =>
      to === address && ++dials === lost ? Promise.reject(new Error('lost')) : dial(to, options)
    await using unlucky = new Client({ addresses: [ours.addresses[0]!], dial: lossy })
    await t.throwsAsync(unlucky.add({ id, address, role: 'spare' }), { message })
  }
  t.is((await client.members()).length, 1)
  t.is((await add(ours.addresses[1]!, '2', 'standby', '--force')).status, 0)
})

test('an address that a client has added steers no terminal', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const run = (...args: string[]) => dqlite('cluster', ...args, '-s', cluster.addresses[0]!)
  await using client = new Client({ addresses: cluster.addresses })
  await client.add({ id: 2n, address: '@\u001b[2J', role: 'spare' })
  const shell = dqlite('shell', '-s', cluster.addresses[0]!, 'app', '.cluster')
  for (const { stdout, stderr } of await Promise.all([run('status'), run('remove', '3'), shell])) {
    t.true((stdout + stderr).includes(String.raw`@\x1b[2J`))
    t.false((stdout + stderr).includes('\u001b'))
  }
})

test('a misspelt option is named, with the one that was meant, though another one is missing for it', async (t) => {
  const misspelt = await dqlite('serve', '--id', '1', '--adress', '127.0.0.1:9001', '--dir', '/nowhere')
  t.is(misspelt.stderr, "dqlite: unknown option '--adress' (Did you mean --address?); see dqlite serve --help\n")
  const missing = await dqlite('serve', '--id', '1', '--dir', '/nowhere')
  t.regex(missing.stderr, /^dqlite: required option '--address <address>' not specified/)
  const flags = ['--id', '1', '--address', '127.0.0.1:9001', '--dir', '/nowhere']
  const many = await dqlite('shell', 'app', '.leader', 'more')
  t.regex(many.stderr, /^dqlite: too many arguments .* but got 3: app, \.leader, more; see dqlite shell --help\n$/)
  const limit = await dqlite('serve', ...flags, '--set', 'slowStatementMS=3')
  t.regex(limit.stderr, /did you mean slowStatementMs\?/)
})

test('a second value of a flag is refused where the first would be dropped to some harm', async (t) => {
  const cluster = await startOwnCluster(1)
  t.teardown(() => cluster.stop())
  const [alive, gone] = [cluster.addresses[0]!, `127.0.0.1:${(await freePorts(1))[0]}`]
  for (const [words, message] of [
    [['recover', '--dir', 'a', '--dir=b', '--cluster', '[]'], /option --dir is given twice/],
    [['doctor', '--dir', 'a', '--dir', 'b'], /option --dir is given twice/],
    [['cluster', 'add', gone, '--id', '2', '--id', '3', '-s', alive], /option --id is given twice/],
    [['backup', 'app', 'a', '--keep', '30', '--keep', '1', '-s', alive], /option --keep is given twice/],
    [['cluster', 'remove', '2', '-s', gone, '-s', alive], /option --addresses is given twice/],
    [['cluster', 'remove', '2', '--servers', gone, '-s', alive], /option --addresses is given twice/],
    [['doctor', '--cluster', gone, '-s', alive], /option --addresses is given twice/],
    [['demo', '--api', gone, '--db', alive, '--dir', ''], /option --dir is ""/],
  ] as const) {
    const { status, stderr } = await dqlite(...words)
    t.is(status, 1)
    t.regex(stderr, message)
  }
})
