/** What builds, installs and loads the package, each in a small project of its own, with programs that stand for npm and the compilers. */
import test, { type ExecutionContext } from 'ava'
import { execFileSync, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { pathToFileURL } from 'node:url'
import { removeDirectory } from './support/temporary.js'

const ours = path.resolve(import.meta.dirname, '../..')

class Project {
  readonly root = realpathSync(mkdtempSync(path.join(tmpdir(), 'dqlite-scripts-')))

  constructor(t: ExecutionContext, ...copied: string[]) {
    t.teardown(() => removeDirectory(this.root))
    for (const name of copied) cpSync(path.join(ours, name), this.at(name), { recursive: true })
  }

  at(name: string): string {
    return path.join(this.root, name)
  }

  write(name: string, text = ''): void {
    mkdirSync(path.dirname(this.at(name)), { recursive: true })
    writeFileSync(this.at(name), text, { mode: 0o755 })
  }

  /** In the place of the program of that name. */
  program(name: string, script: string): void {
    this.write(`bin/${name}`, `#!/bin/sh\n${script}\n`)
  }

  node(args: string[], more: Record<string, string> = {}): { status: number | null; said: string } {
    const env = { PATH: `${this.at('bin')}:${process.env.PATH}`, ...more }
    const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: this.root, env, encoding: 'utf8' })
    return { status, said: stdout + stderr }
  }
}

test('the C sources are fetched whatever npm prints, which changes with its version', (t) => {
  const project = new Project(t, 'scripts')
  project.write('package/c.c', 'int c;')
  const tarball = project.at('c-1.0.0.tgz')
  execFileSync('tar', ['czf', tarball, '-C', project.root, 'package'])
  const integrity = `sha512-${createHash('sha512').update(readFileSync(tarball)).digest('base64')}`
  const tarballs = [{ package: 'c@1.0.0', integrity, files: { 'package/c.c': 'c.c' } }]
  project.write('native/sqlite/sources.json', JSON.stringify({ tarballs }))
  project.program('npm', `cp '${tarball}' . && echo 'neither a name nor JSON'`)
  const { status, said } = project.node(['scripts/fetch-sources.mjs'])
  t.is(status, 0, said)
  t.is(readFileSync(project.at('native/vendor/c.c'), 'utf8'), 'int c;')
})

for (const [what, source] of [
  ['TypeScript', 'lib/a.ts'],
  ['the native addon', 'native/a.cc'],
] as const)
  test(`${what} is compiled again if a file was saved while the compiler ran`, (t) => {
    const project = new Project(t, 'scripts/run.mjs')
    for (const name of [source, 'node_modules/.dqlite-installed', 'dist/.built', 'build/Release/dqlite.node'])
      project.write(name)
    const isNative = source.startsWith('native')
    project.write(
      isNative ? 'scripts/build-native.mjs' : 'node_modules/typescript-7/bin/tsc',
      `import('node:fs').then((fs) => {
        fs.writeFileSync('${source}', 'saved')
        fs.writeFileSync('build/Release/dqlite.node', '')
      })`,
    )
    rmSync(project.at(isNative ? 'build/Release/dqlite.node' : 'dist/.built'))
    for (const time of ['first', 'second'])
      t.regex(project.node(['scripts/run.mjs', 'build']).said, new RegExp(`compiling ${what}`), time)
  })

test('npm run prebuilds does not take a binary of earlier sources for this machine’s', (t) => {
  const project = new Project(t, 'scripts', 'CMakeLists.txt')
  project.write('native/sqlite/sqlite.c')
  project.write('native/sqlite/sources.json', '{"tarballs":[]}')
  project.write('native/vendor/.sources')
  project.write('build/Release/dqlite.node', 'earlier')
  project.write('scripts/run.mjs', "(await import('node:fs')).writeFileSync('build/Release/dqlite.node', 'present')")
  const { scripts } = JSON.parse(readFileSync(path.join(ours, 'package.json'), 'utf8')) as {
    scripts: { prebuilds: string }
  }
  spawnSync('sh', ['-c', `${scripts.prebuilds} another-machine`], { cwd: project.root })
  const folder = project.at(`prebuilds/linux-${process.arch}`)
  t.deepEqual(
    readdirSync(folder).map((name) => readFileSync(path.join(folder, name), 'utf8')),
    ['present'],
  )
})

test('an installation compiles anew where it finds what CMake left in another place', (t) => {
  const project = new Project(t, 'scripts', 'node_modules/node-gyp-build')
  const addon = path.join(ours, 'build/Release/dqlite.node')
  project.write(
    'CMakeLists.txt',
    `cmake_minimum_required(VERSION 4.4)\nproject(small NONE)\nfile(COPY "${addon}" DESTINATION Release)\n`,
  )
  project.write('native/sqlite/sources.json', '{"tarballs":[]}')
  project.write('native/vendor/.sources')
  execFileSync('cmake', ['-S', project.root, '-B', project.at('elsewhere')])
  renameSync(project.at('elsewhere'), project.at('build'))
  project.write('build/Release/dqlite.node', 'for another machine')
  const { status, said } = project.node(['scripts/install.mjs'])
  t.is(status, 0, said)
})

test('a checkout that was moved builds, and one that was not keeps what CMake has made', (t) => {
  const project = new Project(t, 'scripts')
  project.write('CMakeLists.txt', 'cmake_minimum_required(VERSION 4.4)\nproject(small NONE)\n')
  project.write('native/sqlite/sources.json', '{"tarballs":[]}')
  project.write('native/vendor/.sources')
  execFileSync('cmake', ['-S', project.root, '-B', project.at('elsewhere')])
  renameSync(project.at('elsewhere'), project.at('build'))
  const { status, said } = project.node(['scripts/build-native.mjs'])
  t.is(status, 0, said)
  project.write('build/CMakeFiles/object', 'compiled')
  t.is(project.node(['scripts/build-native.mjs']).status, 0)
  t.is(readFileSync(project.at('build/CMakeFiles/object'), 'utf8'), 'compiled')
})

test('a compiler that was refused is not remembered, so that another one can be named', (t) => {
  const project = new Project(t, 'scripts')
  project.write(
    'CMakeLists.txt',
    `cmake_minimum_required(VERSION 4.4)
    project(small NONE)
    set(COMPILER $ENV{CXX} CACHE STRING "as CMake keeps the real one")
    if(COMPILER STREQUAL "old")
      message(FATAL_ERROR "too old")
    endif()`,
  )
  project.write('native/sqlite/sources.json', '{"tarballs":[]}')
  project.write('native/vendor/.sources')
  t.regex(project.node(['scripts/build-native.mjs'], { CXX: 'old' }).said, /too old/)
  const { status, said } = project.node(['scripts/build-native.mjs'], { CXX: 'new' })
  t.is(status, 0, said)
})

test('without a binary the error names a command that compiles it, also where npm runs no install scripts', (t) => {
  const project = new Project(t, 'package.json', 'dist/lib/addon.js', 'node_modules/node-gyp-build')
  const { said } = project.node(['dist/lib/addon.js'])
  t.true(said.includes(`node "${project.at('scripts/install.mjs')}"`), said)
})

test("under Node's permission model the error says what to allow, and not to compile", (t) => {
  const project = new Project(t)
  for (const readable of ['*', path.join(ours, '*')]) {
    const { said } = project.node(['--permission', `--allow-fs-read=${readable}`, path.join(ours, 'dist/lib/addon.js')])
    t.regex(said, /^Error: dqlite may not load its native addon .*--allow-addons/m)
  }
})

test('Deno is told that it will not do, before the addon can crash it', (t) => {
  const program = `process.versions.deno = '2.9.6'; import(${JSON.stringify(path.join(ours, 'dist/lib/addon.js'))})`
  t.regex(new Project(t).node(['-e', program]).said, /^Error: dqlite does not run on Deno/m)
})

test('so is Bun, for a member', (t) => {
  const program = `process.versions.bun = '1.5.0'
    import(${JSON.stringify(path.join(ours, 'dist/lib/index.js'))})
      .then(({ App }) => App.open({ dir: 'data', address: '127.0.0.1:1' }))
      .then((app) => app.close())`
  t.regex(new Project(t).node(['-e', program]).said, /a member of dqlite does not run on Bun/)
})

for (const file of ['dist/lib/index.js', 'dist/lib/cli/main.js', 'scripts/run.mjs'])
  test(`${file} refuses the last version of Node before those of \`engines\``, (t) => {
    const { engines } = JSON.parse(readFileSync(path.join(ours, 'package.json'), 'utf8')) as {
      engines: { node: string }
    }
    const oldest = Number(engines.node.replace('>=', ''))
    const saidBy = (node: string): string => {
      const pretence = `Object.defineProperty(process.versions, 'node', { value: '${node}' })`
      return new Project(t).node(['-e', `${pretence}; import(${JSON.stringify(path.join(ours, file))})`]).said
    }
    t.regex(
      saidBy(`${oldest - 1}.9.0`),
      new RegExp(`dqlite needs Node.js ${oldest} or newer, and this is ${oldest - 1}.9.0`),
    )
    t.notRegex(saidBy(`${oldest}.0.0`), /needs Node/)
  })

test('in a bundle the error says to leave the package out of it', (t) => {
  const project = new Project(t)
  const text = readFileSync(path.join(ours, 'dist/lib/addon.js'), 'utf8')
  project.write('module.mjs', text)
  project.write('commonjs.mjs', text.replaceAll('import.meta', '({})')) // as esbuild does for that format
  for (const bundle of ['module.mjs', 'commonjs.mjs'])
    t.regex(project.node([bundle]).said, /^Error: dqlite cannot be bundled/m)
})

test('the development tools are installed also under NODE_ENV=production and npm pack --dry-run', (t) => {
  const project = new Project(t, 'scripts/run.mjs')
  project.program('npm', 'echo "$@"; exit 1')
  const { said } = project.node(['scripts/run.mjs', 'build'])
  // Only flags count for more than the environment.
  t.regex(said, /^ci .*--include=dev/m)
  t.regex(said, /^ci .*--no-dry-run/m)
})

test('a prebuilt binary is refused for symbols that would fail on other machines', async (t) => {
  const { faultsOfSymbols } = (await import(path.join(ours, 'scripts/symbols.mjs'))) as {
    faultsOfSymbols: (text: string, libc: string) => string[]
  }
  const sound = [
    '                 w __cxa_finalize',
    '                 U exp@GLIBC_2.17',
    '                 U memcpy@GLIBC_2.17',
    '                 U napi_throw',
    '00000000000a1c30 T napi_register_module_v1',
    '                 U strlen@GLIBC_2.17',
    '                 U uv_close',
  ].join('\n')
  t.deepEqual(faultsOfSymbols(sound, 'glibc'), [])
  t.deepEqual(faultsOfSymbols(`${sound}\n00000000000a1c30 W _Znwm`, 'glibc'), ['it exports _Znwm'])
  t.deepEqual(faultsOfSymbols(`${sound}\n                 U gettid`, 'glibc'), ['its glibc lacks gettid'])
  t.deepEqual(faultsOfSymbols(`${sound}\n                 U gettid`, 'musl'), [])
  t.deepEqual(faultsOfSymbols(sound.replace('U exp', 'U pow'), 'glibc'), ['it does not take from libc exp'])
})

test("of TSan's reports those count in which the addon has made an access, or had Node make one", async (t) => {
  const script = pathToFileURL(path.join(ours, 'scripts/build-native.mjs')).href
  const { racesOf } = (await import(script)) as { racesOf: (binary: string, reports: string[]) => string[] }
  const [addon, node, tsan] = ['dqlite.node', 'node', 'libtsan.so'].map(
    (file) => (name: string) => `${name} <null> (${file}+0x1234)`,
  ) as [(name: string) => string, (name: string) => string, (name: string) => string]
  const stack = (frames: string[]): string => frames.map((frame, i) => `    #${i} ${frame}`).join('\n')
  const race = (one: string[], other: string[], rest = "Thread T4 'node-V8Worker' (tid=2, running)"): string =>
    `WARNING: ThreadSanitizer: data race (pid=1)\n  Write of size 8 by main thread:\n${stack(one)}\n\n` +
    `  Previous write of size 8 by thread T4:\n${stack(other)}\n\n  ${rest}\n`
  const zone = [tsan('free'), node('v8::internal::Zone::~Zone()'), addon('Tell')]
  const compiler = [tsan('malloc'), node('v8::internal::AllocAtLeastWithRetry(unsigned long)')]
  const store = [tsan('memcpy'), addon('MemoryPageStore::Add')]
  const header = race([tsan('memcpy'), addon('walIndexWriteHdr')], store)
  for (const [what, counts, report] of [
    ['two threads of the addon', true, race(store, [addon('MemoryPageStore::Read')], "Thread T9 'dqlite'")],
    ['the addon beside a thread of V8', true, race(store, compiler)],
    [
      'Node-API for the addon',
      true,
      race([tsan('memcpy'), node('napi_get_value_string_utf8'), addon('Call')], compiler),
    ],
    ['a buffer that V8 frees', true, race(zone, [tsan('free'), node('v8::internal::BackingStore::~BackingStore()')])],
    ['V8 beside another thread than its own', true, race(zone, compiler, "Thread T9 'dqlite'")],
    ['V8 with itself, below the addon', false, race(zone, compiler)],
    ['Node with itself', false, race([node('uv_run')], [node('uv_async_send')], `created by:\n${stack(store)}`)],
    ['a number that is used again', false, race([tsan('open'), addon('Open')], [tsan('pipe2'), node('uv_pipe')])],
    ['the header of a wal-index', false, race([tsan('memcpy'), addon('walIndexTryHdr')], store)],
    ['two who write that header', true, header],
    ['who reads the end of the log there', false, header.replace('write of size 8', 'atomic read of size 4')],
  ] as const)
    t.is(racesOf('/nowhere/dqlite.node', [report]).length, Number(counts), what)
})
