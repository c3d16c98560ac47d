/** `dqlite shell` at a terminal: what a person types, and how the shell comes back from whatever happens meanwhile. */
import test, { type ExecutionContext } from 'ava'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import os, { tmpdir } from 'node:os'
import path from 'node:path'
import { mock } from 'node:test'
import { cliPath } from '../../lib/cli/node-process.js'
import { History } from '../../lib/cli/shell-history.js'
import { connect } from '../../lib/client/client.js'
import { startOwnCluster, type TestCluster } from '../support/cluster.js'
import { fewAtOnce } from '../support/few-at-once.js'
import { atTerminal, terminalMissing } from '../support/terminal.js'

fewAtOnce()

if (terminalMissing !== undefined) test.skip(`skipped at a terminal: ${terminalMissing}`, (t) => t.pass())
const atPty = terminalMissing === undefined ? test : test.skip

const ctrlC = '\u0003'
const ctrlD = '\u0004'
const ctrlU = '\u0015'
const ctrlZ = '\u001a'
const arrowUp = '\u001b[A'
const arrowLeft = '\u001b[D'

let cluster: TestCluster
let dir: string
test.before(async () => {
  dir = mkdtempSync(path.join(tmpdir(), 'dqlite-terminal-'))
  cluster = await startOwnCluster(1)
})
test.after.always(async () => {
  await cluster.stop()
  rmSync(dir, { recursive: true, force: true })
})

/** Types into a shell, which then ends well; gives all that it has shown. */
async function converse(t: ExecutionContext, ...steps: [shown: string, typed: string][]): Promise<string> {
  const argv = [process.execPath, cliPath, 'shell', '-s', cluster.addresses[0]!, 'pty']
  const run = await atTerminal(argv, steps, { DQLITE_HISTORY: path.join(dir, t.title.replaceAll(/\W/g, '')) })
  t.is(run.failure, null, run.output)
  t.deepEqual([run.status, run.isSane], [0, true])
  return run.output
}

atPty('the shell listens again after Ctrl-Z and fg', async (t) => {
  const program = [process.execPath, cliPath, 'shell', '-s', cluster.addresses[0]!, 'pty'].join(' ')
  const run = await atTerminal(
    ['bash', '--norc', '--noprofile', '-i'],
    [
      ['bash-', `${program}\r`],
      ['dqlite> ', ctrlZ],
      ['Stopped', 'fg\r'],
      ['dqlite> ', "SELECT 'heard' || ' you';\r"],
      ['heard you', ''],
      ['dqlite> ', ctrlD],
      ['bash-', 'exit\r'],
    ],
    { DQLITE_HISTORY: path.join(dir, 'stopped') },
  )
  t.is(run.failure, null, run.output)
})

atPty('Ctrl-C is heard while rows that have come are being written', async (t) => {
  const rows = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5000) SELECT i FROM n;\r'
  const output = await converse(t, ['dqlite> ', rows], ['│ 1 ', ctrlC], ['ended by Ctrl-C', ''], ['dqlite> ', ctrlD])
  t.notRegex(output, /│ 5000 │/)
})

atPty("Unicode's separators of lines are letters, to a text and to who edits it", async (t) => {
  const erased = `erased;\u2028${ctrlU}`
  const intoQuotes = `SELECT 'it' || ' is ' || hex('');${arrowLeft.repeat(3)}a\u2028b\u2029c\r`
  const output = await converse(t, ['dqlite> ', erased + intoQuotes], ['it is', ''], ['dqlite> ', ctrlD])
  t.regex(output, /it is 61E280A862E280A963/)
  t.notRegex(output, /Error/)
})

atPty('at a dumb terminal Ctrl-C forgets the line too, Backspace erases, and a separator is one letter', async (t) => {
  const argv = [process.execPath, cliPath, 'shell', '-s', cluster.addresses[0]!, 'pty']
  const steps: [string, string][] = [
    ['dqlite> ', "SELECT 'has' || ' run';"],
    ["run';", ctrlC],
    ['dqlite> ', "\u007fSELECT 'it' || ' is ' || hex('a\u2028x\u{1f600}\u007f\u007fb') || '.';\r"],
    ['it is', ''],
    ['dqlite> ', ctrlD],
  ]
  const run = await atTerminal(argv, steps, { DQLITE_HISTORY: path.join(dir, 'dumb'), TERM: 'dumb' })
  t.is(run.failure, null, run.output)
  t.regex(run.output, /it is 61E280A862\./)
  t.notRegex(run.output, /has run|Error/)
})

atPty('the pasted rest of a transaction that is gone is not run', async (t) => {
  const output = await converse(
    t,
    ['dqlite> ', 'CREATE TABLE pasted (a NOT NULL ON CONFLICT ROLLBACK);\r'],
    ['dqlite> ', 'BEGIN;\rINSERT INTO pasted VALUES (NULL);\rINSERT INTO pasted VALUES (1);\rCOMMIT;\r'],
    ['was rolled back', ''],
    ['dqlite> ', "SELECT count(*) || ' are' || ' there' FROM pasted;\r"],
    ['are there', ''],
    ['dqlite> ', ctrlD],
  )
  t.regex(output, /0 are there/)
})

atPty('what is pasted for a temporary table that is gone is not run', async (t) => {
  const output = await converse(
    t,
    ['dqlite> ', 'CREATE TABLE hidden AS SELECT 1 AS a; CREATE TEMP TABLE hidden (a); BEGIN;\r'],
    ['dqlite(transaction)> ', 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT i FROM n;\r'],
    ['│ 1 ', ctrlC],
    ['was rolled back', ''],
    ['dqlite> ', 'SELECT 1;\rDELETE FROM hidden;\r'],
    ['lacks what was temporary', ''],
    ['dqlite> ', "SELECT count(*) || ' are' || ' there' FROM hidden;\r"],
    ['are there', ''],
    ['dqlite> ', ctrlD],
  )
  t.regex(output, /1 are there/)
})

atPty('the pasted rest of what began behind a failure, in its line, is not run', async (t) => {
  const output = await converse(
    t,
    ['dqlite> ', 'CREATE TABLE spared AS SELECT 1 AS a;\r'],
    ['dqlite> ', 'DROP TRIGGER x; CREATE TRIGGER x AFTER INSERT ON spared BEGIN\rDELETE FROM spared;\rEND;\r'],
    ['no such trigger', ''],
    ['dqlite> ', 'DROP TABLE none; BEGIN;\rINSERT INTO spared VALUES (2), (3);\rROLLBACK;\r'],
    ['no such table', ''],
    ['dqlite> ', "SELECT count(*) || ' are' || ' there' FROM spared;\r"],
    ['are there', ''],
    ['dqlite> ', ctrlD],
  )
  t.regex(output, /1 are there/)
})

atPty('a transaction that is gone with its connection is over for the shell, too', async (t) => {
  await converse(
    t,
    ['dqlite> ', 'BEGIN;\r'],
    ['dqlite(transaction)> ', 'SELEC;\r'],
    ['syntax error', ''],
    ['dqlite(transaction)> ', 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n;\r'],
    ['FROM n;', ctrlC],
    ['ended by Ctrl-C; the transaction was rolled back', ''],
    ['dqlite> ', "SELECT 'still' || ' here';\r"],
    ['still here', ''],
    ['dqlite> ', ctrlD],
  )
})

atPty('Ctrl-C ends a BEGIN that waits for the lock of another', async (t) => {
  await using other = await connect({ addresses: cluster.addresses, database: 'locked' })
  const argv = [process.execPath, cliPath, 'shell', '-s', cluster.addresses[0]!, '--timeout', '3600000', 'locked']
  const steps: [string, string][] = [
    ['dqlite> ', 'SELECT 1; BEGIN IMMEDIATE;\r'],
    ['└', ctrlC],
    ['ended by Ctrl-C', ''],
    ['dqlite> ', ctrlD],
  ]
  const run = await other.transaction(() => atTerminal(argv, steps, { DQLITE_HISTORY: path.join(dir, 'locked') }))
  t.is(run.failure, null, run.output)
})

atPty('the results of statements that are pasted together begin on lines of their own', async (t) => {
  const output = await converse(
    t,
    ['dqlite> ', 'SELECT 1 AS one;\rSELECT 2 AS two;\rSELECT 3 AS three;\r'],
    ['│ 3 ', ''],
    ['dqlite> ', ctrlD],
  )
  t.is(output.match(/^┌/gm)?.length, 3, output)
})

atPty('a statement over several lines comes back as one', async (t) => {
  await converse(
    t,
    ['dqlite> ', 'SELECT 6 -- six\r'],
    ['...> ', '* 7;\r'],
    ['42', ''],
    ['dqlite> ', arrowUp],
    ['SELECT 6 * 7;', '\r'],
    ['42', ''],
    ['dqlite> ', ctrlD],
  )
})

atPty('a table is not wider than the terminal, and no value steers it', async (t) => {
  const output = await converse(
    t,
    ['dqlite> ', "SELECT 1 AS id, printf('%.500c', 'x') AS long;\r"],
    ['.mode line shows all', ''],
    ['dqlite> ', '.mode csv\r'],
    ['dqlite> ', "SELECT char(27) || '[35mviolet';\r"],
    ['\\x1b[35mviolet', ''],
    ['dqlite> ', ctrlD],
  )
  t.regex(output, /^│ 1 {2}│ x{100,}… │\r$/m)
  t.deepEqual(
    output.split('\r\n').filter((line) => /^[┌│└]/.test(line) && line.length > 200),
    [],
  )
})

atPty('no name that Tab offers steers the terminal', async (t) => {
  await using client = await connect({ addresses: cluster.addresses, database: 'pty' })
  await client.exec('CREATE TABLE offered ("violet_t\u001b[35m", violet_too, violet_two)')
  const output = await converse(t, ['dqlite> ', 'SELECT vio\t'], ['let_t', '\t'], ['violet_two', ctrlC], ['^C', ctrlD])
  t.false(output.includes('\u001b[35m'))
})

function keepHistoryIn(t: ExecutionContext, file: string): void {
  const before = process.env.DQLITE_HISTORY
  process.env.DQLITE_HISTORY = file
  t.teardown(() => {
    if (before === undefined) delete process.env.DQLITE_HISTORY
    else process.env.DQLITE_HISTORY = before
  })
}

test.serial('no file for the history: it ends with the shell, without a word', (t) => {
  keepHistoryIn(t, '')
  const history = new History()
  history.add('SELECT 1;')
  t.deepEqual(history.lines, ['SELECT 1;'])
  t.is(history.save(), undefined)
})

test.serial('a user without a home has no history, and is told so', (t) => {
  keepHistoryIn(t, '')
  delete process.env.DQLITE_HISTORY
  const homedir = mock.method(os, 'homedir', () => {
    throw new Error('no such user')
  })
  t.teardown(() => homedir.mock.restore())
  t.is(new History().save(), 'the history was not kept: no such user')
})

test.serial('two shells that are open at once keep the lines of both', (t) => {
  const file = path.join(dir, 'both')
  keepHistoryIn(t, file)
  const [one, other] = [new History(), new History()]
  one.add('SELECT 1;')
  other.add('SELECT 2;')
  other.add("SELECT 'a\nb';")
  t.is(one.save(), undefined)
  t.is(other.save(), undefined)
  t.is(readFileSync(file, 'utf8'), "SELECT 1;\nSELECT 2;\nSELECT 'a\nb';\n")
})
