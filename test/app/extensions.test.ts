/** SQLite extensions by path: a small one, compiled here, in members and in `dqlite serve`. */
import test, { type ExecutionContext } from 'ava'
import { spawnSync } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { NodeProcess } from '../../lib/cli/node-process.js'
import { connect } from '../../lib/client/client.js'
import { dqlite } from '../support/command.js'
import { temporaryDirectory } from '../support/temporary.js'
import { allSee, freeAddresses, openApp, openApps } from './support.js'

const native = path.join(import.meta.dirname, '..', '..', '..', 'native')
const hasCompiler = spawnSync('cc', ['--version']).status === 0
if (!hasCompiler) console.log('skipped: there is no C compiler (cc) for the extension')
const compiled = hasCompiler ? test : test.skip

function compile(t: ExecutionContext): string {
  const file = path.join(temporaryDirectory(t), 'loud.so')
  const source = path.join(native, 'test_extension.c')
  const { status, stderr } = spawnSync(
    'cc',
    ['-shared', '-fPIC', '-I', path.join(native, 'vendor'), '-o', file, source],
    { encoding: 'utf8' },
  )
  t.is(status, 0, stderr)
  return file
}

compiled(
  'an extension is on every connection, on the loop and on workers, and what it makes is replicated',
  async (t) => {
    const file = compile(t)
    const extensions = [file, { path: file, entryPoint: 'quiet_init' }]
    const { apps } = await openApps(t, 3, { extensions, limits: { statementBudgetMs: 1 } })
    const [first, second] = apps
    await allSee(apps, 'voter,voter,voter')
    const db = first!.db('t')
    await db.exec('CREATE TABLE k (v); CREATE INDEX loud ON k (shout(v))')
    await db.exec(`INSERT INTO k WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 100000)
    SELECT whisper(shout('Ab' || i)) FROM n`)
    const find = "SELECT v FROM k INDEXED BY loud WHERE shout(v) = 'AB77777'"
    t.deepEqual([...(await db.query(find))], [{ v: 'ab77777' }])
    await first!.cluster.transfer(second!.id)
    t.deepEqual([...(await second!.db('t').query(find))], [{ v: 'ab77777' }])
    for (const sql of [`SELECT load_extension('${file}')`, `SELECT load_extension('${file}', 'quiet_init')`])
      await t.throwsAsync(db.query(sql), { message: 'not authorized: a replicated database refuses this statement' })
  },
)

compiled('what cannot be loaded is refused by name, before anything starts', async (t) => {
  const file = compile(t)
  const dir = temporaryDirectory(t)
  const foreign = path.join(dir, 'foreign.so')
  writeFileSync(foreign, 'not of this machine')
  const [address] = await freeAddresses(1)
  for (const [extension, message] of [
    ['/not/there.so', /cannot load \/not\/there\.so: .*No such file/],
    [foreign, /cannot load .*foreign\.so: the file is there, .*`ldd .*foreign\.so` tells$/],
    [{ path: file, entryPoint: 'no_such_init' }, /cannot load .*loud\.so: .*no_such_init/],
    [{ path: file, entryPoint: 'writing_init' }, /cannot load .*loud\.so: .*readonly/],
    [{ path: file, entrypoint: 'x' }, /did you mean entryPoint/],
    ['', /list of paths/],
  ] as const)
    await t.throwsAsync(openApp(t, { dir, address: address!, extensions: [extension as string] }), {
      code: 'BAD_OPTION',
      message,
    })

  const home = path.join(dir, 'served')
  const common = ['serve', '--id', '1', '--address', address!, '--dir', home]
  const refused = await dqlite(...common, '--extension', `${file}=no_such_init`)
  t.is(refused.status, 1)
  t.regex(refused.stderr, /^dqlite: option extensions: cannot load .*no_such_init.*\n$/)
  t.false(existsSync(home))
  const flags = ['--extension', file, '--extension', `${file}=quiet_init`]
  const node = await NodeProcess.start({ id: 1n, address: address!, dir: home, flags })
  t.teardown(() => node.kill('SIGKILL'))
  await using db = await connect({ addresses: [address!], database: 't' })
  t.deepEqual([...(await db.query("SELECT shout('a') || whisper('B') AS v"))], [{ v: 'Ab' }])
})
