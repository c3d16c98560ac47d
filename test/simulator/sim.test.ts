/** The command `dqlite sim`: one seed, a few, power losses, and what it says to options that cannot be. */
import test from 'ava'
import { spawnSync } from 'node:child_process'
import { cliPath } from '../../lib/cli/node-process.js'
import { drawPlan, habits } from '../../lib/simulator/plan.js'

const sim = (...args: readonly string[]) =>
  spawnSync(process.execPath, [cliPath, 'sim', ...args], { encoding: 'utf8', timeout: 300_000 })

test('one seed tells everything that happens in it, and what it was', (t) => {
  t.timeout(300_000)
  const { status, stdout, stderr } = sim('--seed=5', '--keep=0,1', '--without=loss,drift')
  t.is(stderr, '')
  t.regex(stdout, /^1 seeds, \d+\.\d+ virtual hours in /m)
  t.regex(stdout, /^passed, trace [0-9a-f]+$/m)
  t.regex(stdout, /^ +\d+\.\d{3} {2}n1 starts$/m)
  t.is(status, 0)
})

test('who names the first seed gets no others', (t) => {
  t.timeout(300_000)
  const { status, stdout } = sim('--brief', '--seeds=2', '--from=5')
  t.is(status, 0)
  t.regex(stdout, /^seeds 5 to 6, after 0 that failed in the past/)
  t.regex(stdout, /none of 2 seeds failed/)
})

test('power losses are enumerated, and counted', (t) => {
  t.timeout(300_000)
  const { status, stdout } = sim('--crash', '--states=200')
  t.regex(stdout, /^\d+ changes of disks, \d+ states/m)
  t.regex(stdout, /^every state opened, with everything that was acknowledged$/m)
  t.is(status, 0)
})

test('the help names every habit', (t) => {
  const { stdout, status } = sim('--help')
  t.regex(stdout.replaceAll(/\s+/g, ' '), new RegExp(`some of ${habits.join(', ')}, separated`))
  t.is(status, 0)
})

let faultless = 0
while (drawPlan(faultless).faults.length > 0) faultless++

const refused: readonly (readonly [readonly string[], RegExp])[] = [
  [['--seed', 'x'], /option --seed is "x"; it must be a whole number from 0 to 4294967295/],
  [['--seed', '4294967296'], /option --seed is "4294967296"/],
  [['--seeds', '0'], /option --seeds is "0"; it must be a whole number from 1 to/],
  [['--minutes', 'two'], /option --minutes is "two"/],
  [['--window', '2'], /option --window is "2"; it must be 1 or max/],
  [['--seed', '1', '--keep', '1,,2'], /option --keep is ""/],
  [['--seed', '1', '--keep', '9999'], /option --keep is "9999"; it must be a whole number from 0 to \d+\n/],
  [['--seed', `${faultless}`, '--keep', '0'], /option --keep is "0"; it must be empty: this seed has no faults\n/],
  [['--seed', '1', '--without', 'rain'], /option --without is "rain"; it must be all, or of loss, splitting/],
  [
    ['--from', '4294967295', '--seeds', '3'],
    /option --from is "4294967295"; it must be at most 4294967293 for 3 seeds/,
  ],
  [['--keep', '1'], /option --keep does not go with many seeds/],
  [['--crash', '--seed', '1'], /option --seed does not go with --crash/],
  [['--sedes', '5'], /unknown option '--sedes'/],
]
for (const [args, words] of refused)
  test(`refused in one line: sim ${args.join(' ')}`, (t) => {
    const { status, stdout, stderr } = sim(...args)
    t.is(status, 1)
    t.is(stdout, '')
    t.regex(stderr, words)
    t.regex(stderr, /^dqlite: [^\n]+\n$/)
  })
