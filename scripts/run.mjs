// What every npm script calls: installs and builds what is missing or stale, says so, then does the job.
// Nothing is done twice: each step compares the newest input with its output.
import { spawn, spawnSync } from 'node:child_process'
import { cpSync, existsSync, readdirSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import path from 'node:path'

if (Number.parseInt(process.versions.node) < 26) {
  console.error(`dqlite needs Node.js 26 or newer, and this is ${process.versions.node}.`)
  process.exit(1)
}

const root = path.resolve(import.meta.dirname, '..')
const at = (...parts) => path.join(root, ...parts)

function run(command, args) {
  const { status, signal, error } = spawnSync(command, args, { cwd: root, stdio: 'inherit' })
  endWith({ status, signal, error, command })
}
/** As it did, unless it went well. */
function endWith({ status, signal, error, command }) {
  if (error) {
    console.error(`dqlite: cannot run ${command}: ${error.message}`)
    process.exit(1)
  }
  if (signal) process.kill(process.pid, signal)
  if (status !== 0) process.exit(status ?? 1)
}
/** Side by side with what runs until its end is awaited. */
function beside(command, args) {
  const child = spawn(command, args, { cwd: root, stdio: 'inherit' })
  return new Promise((resolve) => {
    child.on('error', (error) => resolve({ error, command }))
    child.on('close', (status, signal) => resolve({ status, signal, command }))
  })
}
/** A step gives how its program has ended, or nothing if it had nothing to do. None is left running when one fails. */
async function all(...steps) {
  for (const end of await Promise.all(steps)) if (end !== undefined) endWith(end)
}

function newest(entry) {
  if (!existsSync(entry)) return 0
  const stat = statSync(entry)
  if (!stat.isDirectory()) return stat.mtimeMs
  return Math.max(
    0,
    ...readdirSync(entry)
      .filter((n) => n !== 'vendor')
      .map((n) => newest(path.join(entry, n))),
  )
}
const stale = (output, inputs) =>
  !existsSync(at(output)) || Math.max(...inputs.map((i) => newest(at(i)))) > statSync(at(output)).mtimeMs
/** With the time when its making began: what was saved since then may not be in it. */
function touch(output, began) {
  utimesSync(at(output), began, began)
}

async function installLocked(dir) {
  // npm would obey a NODE_ENV=production, or the --dry-run of an `npm pack` that runs us, and install nothing.
  const inAnyCase = ['--include=dev', '--no-dry-run']
  const quietly = ['--no-audit', '--no-fund', '--loglevel', 'error']
  const end = await beside('npm', ['ci', '--prefix', at(dir), ...inAnyCase, '--ignore-scripts', ...quietly])
  if (end.status === 0) writeFileSync(at(dir, 'node_modules/.dqlite-installed'), '')
  return end
}
function install() {
  if (!stale('node_modules/.dqlite-installed', ['package-lock.json'])) return
  console.log('dqlite: installing the development tools (npm ci)')
  return installLocked('.')
}
/** Apart from the other tools: it is larger than all of them together, and only its adapter's tests need it. */
function installPrisma() {
  const [project, copy] = ['test/adapters/prisma', 'build/prisma']
  if (!stale(`${copy}/node_modules/.dqlite-installed`, [`${project}/package-lock.json`])) return
  console.log('dqlite: installing Prisma for the tests of its adapter (npm ci)')
  for (const name of ['package.json', 'package-lock.json']) cpSync(at(project, name), at(copy, name))
  return installLocked(copy)
}
async function buildAddon() {
  if (!stale('build/Release/dqlite.node', ['native', 'CMakeLists.txt', 'scripts/build-native.mjs'])) return
  console.log('dqlite: compiling the native addon with SQLite (about a minute, once)')
  const began = new Date()
  const end = await beside(process.execPath, [at('scripts/build-native.mjs')])
  if (end.status === 0) touch('build/Release/dqlite.node', began)
  return end
}
const compiled = ['lib', 'test', 'bench']
/** What was compiled from a file that is gone: the compiler leaves it, ava would run it and npm pack ship it. */
function removeOrphans() {
  const orphans = compiled
    .filter((dir) => existsSync(at('dist', dir)))
    .flatMap((dir) => readdirSync(at('dist', dir), { recursive: true }).map((name) => path.join(dir, name)))
    .filter((name) => /\.(d\.ts|js|js\.map)$/.test(name))
    .filter((name) => !existsSync(at(name.replace(/\.(d\.ts|js|js\.map)$/, '.ts'))))
  for (const name of orphans) rmSync(at('dist', name), { force: true })
  return orphans.length > 0
}
async function buildTypeScript() {
  const installed = await install()
  if (installed !== undefined && installed.status !== 0) return installed
  // Who imported what is gone must hear of it.
  if (!removeOrphans() && !stale('dist/.built', [...compiled, 'tsconfig.json'])) return
  console.log('dqlite: compiling TypeScript')
  const began = new Date()
  const end = await beside(process.execPath, [at('node_modules/typescript-7/bin/tsc'), '-p', at('tsconfig.json')])
  // Not a file of the compiler's: it writes those after errors, too.
  if (end.status === 0) {
    writeFileSync(at('dist/.built'), '')
    touch('dist/.built', began)
  } else rmSync(at('dist/.built'), { force: true })
  return end
}
/** SQLite is one large file, which takes longest, and needs nothing that is installed. */
const build = () => all(buildAddon(), buildTypeScript())

// For a job that runs until it is told to end: signals reach it, and its end is ours.
function handOver(file, ...more) {
  const child = spawn(process.execPath, [at(file), ...more], { cwd: root, stdio: 'inherit' })
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal))
  child.on('close', (status) => process.exit(status ?? 1))
  // npm's shell dies of a signal without handing it on. Nothing tells us, except that we have another parent then.
  const parent = process.ppid
  const look = () => process.ppid !== parent && child.kill('SIGTERM')
  if (process.env.npm_lifecycle_event !== undefined) setInterval(look, 500)
}

const [job, ...args] = process.argv.slice(2)
const linted = ['lib', 'test', 'bench', 'examples']
const node = (file, ...more) => run(process.execPath, [at(file), ...more])
switch (job) {
  case 'build':
    await build()
    break
  case 'start':
    await build()
    handOver('dist/lib/cli/main.js', 'start', ...args)
    break
  case 'test':
    await build()
    await all(installPrisma())
    // Many processes load the same modules: this saves 5 to 10 % of the time.
    process.env.NODE_COMPILE_CACHE ??= at('build/compile-cache')
    // Many tests wait for processes of their own: twice as many files as processors keep these busy.
    node('node_modules/ava/entrypoints/cli.js', `--concurrency=${2 * availableParallelism()}`, ...args)
    break
  case 'install-prisma':
    await all(installPrisma())
    break
  case 'test-native':
    await all(install())
    node('scripts/build-native.mjs', '--test', ...args)
    break
  case 'test-sanitized':
    await build()
    node('scripts/build-native.mjs', '--test-addon', ...args)
    break
  case 'bench':
    await build()
    handOver('dist/bench/run.js', ...args)
    break
  case 'sim':
    await build()
    if (args[0] === '--core') node('dist/test/simulation/main.js', ...args.slice(1))
    else handOver('dist/lib/cli/main.js', 'sim', ...args)
    break
  case 'fuzz':
    await build()
    node('dist/test/fuzz/main.js', ...args)
    break
  case 'torture':
    await build()
    handOver('dist/lib/cli/main.js', 'torture', ...args)
    break
  case 'docs':
    await build()
    node('dist/test/support/readme-tables.js')
    node('dist/test/support/api-reference.js')
    break
  case 'mutants':
    await build()
    node('dist/test/mutants/main.js', ...args)
    break
  case 'lint':
    await all(install())
    node('node_modules/oxlint/bin/oxlint', '--max-warnings', '0', ...linted, ...args)
    node('node_modules/oxfmt/bin/oxfmt', '--check', ...linted, 'scripts')
    break
  case 'format':
    await all(install())
    node('node_modules/oxfmt/bin/oxfmt', ...linted, 'scripts')
    break
  default:
    console.error(`dqlite: no such job: ${job ?? ''}`)
    process.exit(2)
}
