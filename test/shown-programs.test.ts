/**
 * Programs that the documentation only shows, since they need what a reader has: machines, certificates, files, other
 * packages. Each runs here, with something of ours in the place of that.
 */
import test, { type ExecutionContext } from 'ava'
import { spawn, spawnSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { text as textOf } from 'node:stream/consumers'
import { freePorts } from '../lib/cli/node-process.js'
import { Authority } from './support/certificates.js'
import { blocksOf } from './support/document-program.js'
import { fewAtOnce } from './support/few-at-once.js'
import { generatePrismaProject } from './support/prisma-project.js'
import { projectRoot } from './support/readme-tables.js'
import { temporaryDirectory } from './support/temporary.js'

fewAtOnce()

interface Place {
  /** Where it runs. */
  readonly cwd: string
  readonly address: string
  readonly other: string
}

interface Shown {
  readonly page: string
  /** Of the block that is meant. */
  readonly with: string
  /** What a reader has done before: files in `cwd`, and text in front of the block. */
  readonly before?: (place: Place) => string
  /** What stands for a reader's own. */
  readonly instead?: (place: Place) => readonly (readonly [string, string])[]
  /** Text behind the block; the program prints "→ held" if all is as the page says. */
  readonly after: string
  readonly needs?: 'cc'
}

const hold = (condition: string): string => `\nif (!(${condition})) throw new Error('not so')\nconsole.log('→ held')\n`
const certificates = ({ cwd }: Place): void => {
  const { cert, key, ca } = new Authority().issue({ names: ['127.0.0.1', 'localhost'] })
  for (const [name, text] of Object.entries({ 'node.crt': cert, 'node.key': key, 'ca.crt': ca }))
    writeFileSync(path.join(cwd, name), text, { mode: 0o600 })
}
const extension = (cwd: string): string => path.join(cwd, 'fuzzy.so')

const shown: readonly Shown[] = [
  {
    page: 'testing.md',
    with: 'function setUp',
    instead: () =>
      [
        "import type { Database, TortureStep } from 'dqlite'",
        '<{ id: number }>',
        ': Database',
        ': TortureStep[]',
        ': number',
      ].map((type) => [type, '']),
    before: ({ address }) => `import { App } from 'dqlite'
      const app = await App.open({ dir: 'data', address: '${address}' })\n`,
    after: `\nconst db = app.db('shop')
      await setUp(db)
      await step(db, 1)
      await check(db, [{ id: 1, outcome: 'done' }])
      const missed = await check(db, [{ id: 2, outcome: 'done' }]).catch(String)
      await app.close()${hold('/order 2 is lost/.test(missed)')}`,
  },
  {
    page: 'packaging.md',
    with: 'import { App, connect }',
    after: hold("typeof App.open === 'function' && typeof connect === 'function'"),
  },
  {
    page: 'packaging.md',
    with: "require('dqlite')",
    after: hold("typeof App.open === 'function' && typeof connect === 'function'"),
  },
  {
    page: 'adapters.md',
    with: 'migrationsFolder',
    before({ cwd, address }) {
      mkdirSync(path.join(cwd, 'drizzle', 'meta'), { recursive: true })
      writeFileSync(path.join(cwd, 'drizzle', '0000_first.sql'), 'CREATE TABLE person (name text)')
      const entries = [{ idx: 0, version: '6', when: 1_700_000_000_000, tag: '0000_first', breakpoints: true }]
      const journal = JSON.stringify({ version: '7', dialect: 'sqlite', entries })
      writeFileSync(path.join(cwd, 'drizzle', 'meta', '_journal.json'), journal)
      return `import { App } from 'dqlite'
        import { drizzle } from 'dqlite/drizzle'
        const app = await App.open({ dir: 'data', address: '${address}' })
        const orm = drizzle(app.db('shop'))\n`
    },
    after: `\nconst tables = await app.db('shop').query("SELECT name FROM sqlite_schema WHERE name = 'person'")
      await app.close()${hold('tables.length === 1')}`,
  },
  {
    page: 'adapters.md',
    with: 'PrismaDqlite',
    before: ({ address }) => `import { App } from 'dqlite'
      const app = await App.open({ dir: 'data', address: '${address}' })
      const db = app.db('shop')\n`,
    instead: ({ cwd }) => [['./prisma/generated/client.js', generatePrismaProject(cwd)]],
    after: `\nconst pets = await prisma.pet.count()
      await app.close()${hold('ada.id === 1 && pets === 1')}`,
  },
  {
    page: 'adapters.md',
    with: 'loadExtensions',
    // Once more as a module of its own, which Knex's command loads.
    before({ cwd, address }) {
      mkdirSync(path.join(cwd, 'migrations'))
      writeFileSync(
        path.join(cwd, 'migrations', '1_person.mjs'),
        `export const up = (knex) => knex.schema.createTable('person', (table) => table.increments())
         export const down = (knex) => knex.schema.dropTable('person')`,
      )
      const [text] = blocksOf(readFileSync(path.join(projectRoot, 'docs', 'adapters.md'), 'utf8'), 'ts').filter(
        (block) => block.includes('loadExtensions'),
      )
      const knexfile = path.join(insidePackage, `${path.basename(cwd)}-knexfile.mjs`)
      writeFileSync(knexfile, text!.replace('10.0.0.1:9001', address))
      return `import { execFile } from 'node:child_process'
        import { promisify } from 'node:util'
        import { App } from 'dqlite'
        const app = await App.open({ dir: 'data', address: '${address}' })
        await app.ready()
        const command = ['${path.join(projectRoot, 'node_modules/knex/bin/cli.js')}', 'migrate:latest', '--knexfile', '${knexfile}',
          '--migrations-directory', '${path.join(cwd, 'migrations')}']
        const { stdout } = await promisify(execFile)(process.execPath, command)\n`
    },
    instead: ({ address }) => [['10.0.0.1:9001', address]],
    after: `\nconst tables = await db.query("SELECT name FROM sqlite_schema WHERE name = 'person'")
      await db.close(); await app.close()${hold("stdout.includes('Batch 1 run: 1 migrations') && tables.length === 1")}`,
  },
  {
    page: 'monitoring.md',
    with: 'logger: pino()',
    before: ({ address }) =>
      `import { Node } from 'dqlite'; import pino from 'pino'; const address = '${address}', dir = 'data'\n`,
    after: `\nconst { state } = node.status; await node.close()${hold("state === 'leader'")}`,
  },
  {
    page: 'functions.md',
    with: 'sqliteVec',
    needs: 'cc',
    before({ cwd, address }) {
      const native = path.join(projectRoot, 'native')
      const source = readFileSync(path.join(native, 'test_extension.c'), 'utf8').replaceAll('quiet_init', 'fuzzy_init')
      writeFileSync(path.join(cwd, 'fuzzy.c'), source)
      const args = ['-shared', '-fPIC', '-I', path.join(native, 'vendor'), '-o', extension(cwd), 'fuzzy.c']
      const { status, stderr } = spawnSync('cc', args, { cwd, encoding: 'utf8' })
      if (status !== 0) throw new Error(stderr)
      return `import { App } from 'dqlite'; const address = '${address}', dir = 'data'
        const sqliteVec = { getLoadablePath: () => '${extension(cwd)}' }\n`
    },
    instead: ({ cwd }) => [
      ['/opt/ext/fuzzy.so', extension(cwd)],
      ['await App.open', 'const app = await App.open'],
    ],
    after: `\nconst [row] = await app.db('t').query("SELECT whisper(shout('a')) AS v"); await app.close()${hold("row.v === 'a'")}`,
  },
  {
    page: 'members.md',
    with: 'leaderDomain: 1',
    // It founds the cluster, and so leads until two more have come, of which one is in that domain.
    instead: ({ address }) => [["cluster: ['10.0.0.1:9001']", `address: '${address}', ...quick`]],
    before: () => `import { freeAddresses, until } from '../test/app/support.js'
      const quick = { rolesAdjustmentMs: 20, offlineAfterMs: 100, handoverMs: 1 }\n`,
    after: `\nconst join = (address, i) =>
        App.open({ ...quick, dir: 'data' + i, address, cluster: [app.address], failureDomain: i, leaderDomain: 1 })
      const [far, near] = await Promise.all((await freeAddresses(2)).map(join))
      await until(() => near.node.status.state === 'leader', 'the member in that domain leads')
      const { failureDomain } = await app.cluster.describe()
      for (const each of [app, far, near]) await each.close()${hold('failureDomain === 1n')}`,
  },
  {
    page: 'members.md',
    with: '/etc/dqlite/node.crt',
    before: (place) => (certificates(place), ''),
    instead: ({ cwd, address }) => [
      ['/etc/dqlite', cwd],
      ['one.example:9001', address],
    ],
    after: `\nawait app.ready(); await app.close()${hold("app.role === 'voter'")}`,
  },
  {
    page: 'members.md',
    with: "upgrade !== 'dqlite'",
    // Once more as a module of its own: a second member, which joins over the first one's listener.
    before(place) {
      const { cwd, address, other } = place
      certificates(place)
      const files = `import { readFileSync } from 'node:fs'
        const [cert, key, ca] = ['node.crt', 'node.key', 'ca.crt'].map((name) => readFileSync('${cwd}/' + name))
        const yourApi = (request, response) => response.end()\n`
      const [text] = blocksOf(readFileSync(path.join(projectRoot, 'docs', 'members.md'), 'utf8'), 'ts').filter(
        (block) => block.includes("upgrade !== 'dqlite'"),
      )
      const second = text!
        .replace("dir: 'data'", `dir: 'second', cluster: ['${address}']`)
        .replace('10.0.0.1:8443', other)
        .replace('8443', other.split(':')[1]!)
      writeFileSync(
        path.join(insidePackage, `${path.basename(cwd)}-second.mjs`),
        `${files}${second}\nexport { app, server }`,
      )
      return files
    },
    instead: ({ address }) => [
      ['10.0.0.1:8443', address],
      ['8443', address.split(':')[1]!],
    ],
    after: `\nconst second = await import(import.meta.url.replace('.mjs', '-second.mjs'))
      await second.app.ready()
      const members = await app.cluster.members()
      await second.app.close(); await app.close(); second.server.close(); server.close()${hold('members.length === 2')}`,
  },
  {
    page: 'members.md',
    with: 'lastEntry, recover',
    before: ({ address }) => `import { Node } from 'dqlite'
      const node = await Node.start({ id: 1n, address: '${address}', dir: 'data' })
      await node.close()
      await (await import('node:fs/promises')).cp('data', 'other', { recursive: true })\n`,
    instead: ({ address }) => [
      ['/copies/of/2', 'other'],
      ['/var/lib/dqlite/1', 'data'],
      ['10.0.0.1:9001', address],
    ],
    after: hold('irregularities.length === 0 && index > 0 && term === 1'),
  },
]

/** There the package's own name resolves to itself, through the same exports that an application sees. */
const insidePackage = path.join(projectRoot, 'dist', 'documentation')

async function runs(t: ExecutionContext, block: string, one: Shown): Promise<void> {
  const cwd = temporaryDirectory(t)
  const name = path.basename(cwd)
  mkdirSync(insidePackage, { recursive: true })
  t.teardown(() => {
    for (const file of readdirSync(insidePackage).filter((each) => each.startsWith(name)))
      rmSync(path.join(insidePackage, file))
  })
  const [address, other] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string]
  const place = { cwd, address, other }
  const before = one.before?.(place) ?? ''
  const text = (one.instead?.(place) ?? []).reduce((all, [theirs, ours]) => all.replaceAll(theirs, ours), block)
  const file = path.join(insidePackage, `${name}.${block.includes('require(') ? 'cjs' : 'mjs'}`)
  writeFileSync(file, before + text + one.after)
  const child = spawn(process.execPath, [file], { cwd, stdio: ['ignore', 'pipe', 'pipe'] })
  t.teardown(() => child.kill('SIGKILL'))
  const [stdout, stderr] = await Promise.all([textOf(child.stdout), textOf(child.stderr)])
  // Not the last line always: some loggers write later than they are told.
  t.true(stdout.split('\n').includes('→ held'), stdout + stderr)
}

const hasCompiler = spawnSync('cc', ['--version']).status === 0

for (const one of shown) {
  const run = one.needs === 'cc' && !hasCompiler ? test.skip : test
  run(`docs/${one.page}: the program with \`${one.with}\` runs`, async (t) => {
    const blocks = blocksOf(readFileSync(path.join(projectRoot, 'docs', one.page), 'utf8'), 'ts')
    const [block, ...more] = blocks.filter((text) => text.includes(one.with))
    t.true(block !== undefined && more.length === 0)
    await runs(t, block!, one)
  })
}

test('each program that is only shown is one of these', (t) => {
  for (const page of readdirSync(path.join(projectRoot, 'docs')).filter((name) => name.endsWith('.md')))
    for (const block of blocksOf(readFileSync(path.join(projectRoot, 'docs', page), 'utf8'), 'ts'))
      t.true(
        shown.some((one) => one.page === page && block.includes(one.with)),
        `${page}: ${block}`,
      )
})
