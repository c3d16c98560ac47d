/** `dqlite torture --workload FILE`: a user's invariants decide the run, and what is no workload is refused. */
import test, { type ExecutionContext } from 'ava'
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { dqliteIn } from '../support/command.js'
import { blocksOf } from '../support/document-program.js'
import { projectRoot } from '../support/readme-tables.js'
import { temporaryDirectory } from '../support/temporary.js'

async function torture(t: ExecutionContext, source: string | undefined, name = 'mine.mjs') {
  const dir = temporaryDirectory(t)
  const file = path.join(dir, name)
  if (source !== undefined) writeFileSync(file, source)
  const brief = '--seconds 1 --nodes 1 --nemesis none --network proxy'.split(' ')
  return dqliteIn({}, 'torture', '--workload', path.relative('.', file), '--dir', path.join(dir, 'run'), ...brief)
}

/** By the compiler of the build: the one that has an API takes seconds to load. */
function withoutTypes(t: ExecutionContext, source: string): string {
  const cwd = temporaryDirectory(t)
  writeFileSync(path.join(cwd, 'shown.mts'), source)
  const compiler = path.join(projectRoot, 'node_modules', 'typescript-7', 'bin', 'tsc')
  execFileSync(process.execPath, [compiler, '--noCheck', '--lib', 'ES5', '--target', 'ESNext', 'shown.mts'], { cwd })
  return readFileSync(path.join(cwd, 'shown.mjs'), 'utf8')
}

test('the workload that the documentation shows holds', async (t) => {
  const [shown] = blocksOf(readFileSync(path.join(projectRoot, 'docs/testing.md'), 'utf8'), 'ts')
  const { status, stdout, stderr } = await torture(t, withoutTypes(t, shown!))
  t.is(stderr, '')
  t.regex(stdout, /^ +1 own .*; holds$/m)
  t.is(status, 0)
})

test('an invariant that does not hold fails the run, which keeps what the steps returned', async (t) => {
  const { status, stdout } = await torture(
    t,
    `export const setUp = (db) => db.exec('CREATE TABLE t (a)')
     export function step(db, id) { if (id === 2) throw new Error('sold twice'); return 7n }
     export function check(db, [a, b]) { throw new Error([a.outcome, a.result, b.outcome].join()) }`,
  )
  t.regex(stdout, /^ +invariant: step 2: Error: sold twice\n.*mine\.mjs:2/m)
  t.regex(stdout, /^ +invariant: check: Error: done,7,unknown$/m)
  t.regex(stdout, /^again.* --workload \S+mine\.mjs /m)
  t.regex(readFileSync(/^history +(.*)$/m.exec(stdout)![1]!, 'utf8'), /"id":1,"result":"7"/)
  t.is(status, 1)
})

for (const no of ['false', '0'])
  test(`so does a check that returns ${no}, in CommonJS too`, async (t) => {
    const { status, stdout } = await torture(
      t,
      `module.exports = { setUp() {}, step() {}, check: () => ${no} }`,
      'a.cjs',
    )
    t.regex(stdout, new RegExp(`^ +invariant: check: it returned ${no}$`, 'm'))
    t.is(status, 1)
  })

for (const [what, source, words] of [
  ['is not there', undefined, /there is no file \S+mine\.mjs/],
  ['is no JavaScript', 'SELECT 1', /cannot load \S+mine\.mjs: Unexpected/],
  ['lacks a function', 'export function setUp() {}', /mine\.mjs has no function step; it must export/],
] as const)
  test(`a workload that ${what} is refused in one line`, async (t) => {
    const { status, stdout, stderr } = await torture(t, source)
    t.regex(stderr, /^dqlite: option --workload: [^\n]+\n$/)
    t.regex(stderr, words)
    t.is(stdout, '')
    t.is(status, 1)
  })

test('a step may write while it reads a stream, as with any client', async (t) => {
  const { status, stdout } = await torture(
    t,
    `export const setUp = (db) => db.exec('CREATE TABLE t (a)')
     export async function step(db) { for await (const _ of db.stream('SELECT 1')) await db.exec('INSERT INTO t VALUES (1)') }
     export const check = (db, steps) => steps.filter(({ outcome }) => outcome === 'done').length > 1`,
  )
  t.regex(stdout, /^ +1 own .*; holds$/m)
  t.is(status, 0)
})

test('an error that nobody waits for is an anomaly, and the run ends in order', async (t) => {
  // Only the first is reported. With the limit of an impatient worker that is a timeout, where the machine is busy.
  const { status, stdout, stderr } = await torture(
    t,
    `export function setUp() {}
     export function step(db) { db.exec('INSERT INTO nowhere VALUES (1)', [], { timeoutMs: 60_000 }) }
     export function check() {}`,
  )
  t.is(stderr, '')
  t.regex(stdout, /^ +1 own .*; DOES NOT HOLD: defect$/m)
  t.regex(stdout, /^ +defect: nobody has caught this; is an await missing\? .*no such table: nowhere/m)
  t.regex(stdout, /^anomalies +1: defect 1$/m)
  t.is(status, 1)
})
